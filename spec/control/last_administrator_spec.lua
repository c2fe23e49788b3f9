-- No change to users or roles may leave a cluster without an administrator, and creating a user must not replace an
-- existing user.

local cluster_module <const> = require "spec.support.cluster"
local helper <const> = require "spec.support.helper"
local sites <const> = require "spec.support.access"

describe("on a node with one administrator,", function()
  local site

  before_each(function()
    site = sites.start()
    site:user("guest", "hypha:read:status")
  end)
  after_each(function() site:close() end)

  it("neither the HTTP API nor pulse can demote or remove that administrator", function()
    for _, request in ipairs {
      { "PUT", "/users/keeper", { role = "reader" } }, { "DELETE", "/users/keeper", { yes = true } },
    } do
      local status <const>, problem = site.admin:ask(table.unpack(request))
      assert.equal(409, status)
      assert.matches("keeper is the last administrator", problem.detail)
    end
    for _, words in ipairs { { "user", "set", "keeper", "--role", "" }, { "user", "remove", "keeper", "--yes" } } do
      assert.matches("keeper is the last administrator", helper.pulse(site.node, words).err)
    end
    assert.equal("admin", select(2, site.admin:ask("GET", "/users/keeper")).roles)
  end)

  it("a create-only request for an existing user or role fails, and changes nothing", function()
    local status <const>, problem = site.admin:ask("PUT", "/users/guest", { role = "admin" }, "-H", "If-None-Match: *")
    assert.same({ 412, "the user guest already exists: choose another name" }, { status, problem.detail })
    assert.matches("the role of%-guest already exists",
      helper.pulse(site.node, { "role", "set", "of-guest", "--if-version", "0", "--", "*:*:*" }).err)
    assert.equal("of-guest", select(2, site.admin:ask("GET", "/users/guest")).roles)
  end)

  it("that administrator can be removed once a second administrator exists, who retains access", function()
    local heir <const> = site:client(site:pulse("user", "set", "heir", "--role", "admin"):match "%S+")
    assert.equal(200, (site.admin:ask("DELETE", "/users/keeper")))
    assert.equal(200, (heir:ask("GET", "/users")))
  end)
end)

describe("in a three-node cluster,", function()
  local cluster

  local function pulse(...)
    assert.equal(0, cluster:pulse("a", "-e", "nodosum:sync()").status)
    return cluster:pulse("a", ...)
  end

  before_each(function()
    cluster = cluster_module.new({ "a", "b", "c" }, { expect = 3 })
    cluster:start(cluster.names)
    helper.wait_until("the first user", 30, function()
      return pulse("user", "set", "guest", "--no-secret").status == 0
    end)
  end)
  after_each(function() cluster:close() end)

  it("a role cannot be edited or removed if that would leave no user who can manage users", function()
    assert.equal(0, pulse("role", "set", "boss", "--", "admin:manage:*").status)
    assert.equal(0, pulse("user", "set", "guest", "--role", "boss").status)
    for _, words in ipairs { { "role", "set", "boss", "--", "mycel:*:*" }, { "role", "remove", "boss" } } do
      assert.matches("guest is the last user who may manage users", pulse(table.unpack(words)).err)
    end
    assert.equal(0, pulse("role", "set", "boss", "--", "admin:*:users").status)
  end)

  it("of two concurrent demotions of the last administrators, one succeeds and one gets EBUSY", function()
    for _, name in ipairs { "ada", "bo" } do
      assert.equal(0, pulse("user", "set", name, "--role", "admin", "--no-secret").status)
    end
    local ended <const> = pulse("-e", [[
      local user_set = require("mycorrizal.command").find "user set"
      local function demote(name)
        return select(3, user_set.run({ node = node, who = { all = true } }, { name = name }, { role = "" })) or "done"
      end
      local first, second = task.spawn(demote, "ada"), task.spawn(demote, "bo")
      local results = { first:join(), (second:join()) }
      table.sort(results)
      return table.concat(results, " ")]])
    assert.matches("EBUSY done", ended.out .. ended.err)
  end)

  it("concurrent demotions of the last two administrators, on any nodes, leave at least one", function()
    for _, second_node in ipairs { "a", "b", "c" } do
      for _, name in ipairs { "ada", "bo" } do
        assert.equal(0, pulse("user", "set", name, "--role", "admin", "--no-secret").status)
      end
      -- On one node, both changes are certain to start before either is committed.
      local demote <const> = [[
        local function demote(name) return node.access:set("user", name, { roles = {} }) end
        nodosum:sync()
        for _, name in ipairs { %s } do task.spawn(demote, name) end]]
      local scripts <const> = second_node == "a" and { a = '"ada", "bo"' } or { a = '"ada"', [second_node] = '"bo"' }
      local processes <const> = {}
      for name, users in pairs(scripts) do
        processes[#processes + 1] = helper.spawn {
          helper.build .. "/bin/pulse", "--connect", cluster.nodes[name].socket, "-e", demote:format(users),
        }
      end
      for _, process in ipairs(processes) do assert.equal(0, process:wait_end(), process.err) end
      assert.matches("admin", pulse("user", "list").out)
    end
  end)
end)
