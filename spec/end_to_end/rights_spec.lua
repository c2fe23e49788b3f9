-- Checks what users with limited permissions cannot do, not even indirectly.

local access <const> = require "mycorrizal.access"
local client <const> = require "pulse.client"
local cluster_module <const> = require "spec.support.cluster"
local commands <const> = require "mycorrizal.command"
local helper <const> = require "spec.support.helper"
local manifests <const> = require "mycorrizal.modules.manifests"
local rights <const> = require "mycorrizal.admin.required_rights"

describe("a user with limited permissions", function()
  local cluster, address

  -- Runs pulse as the node's owner, through its socket.
  local function pulse(...)
    local ended = cluster:pulse("a", ...)
    assert.equal(0, ended.status, ended.err)
    return ended.out
  end

  -- Runs pulse with the token of a user that user() has created.
  local function as(name, ...)
    return helper.pulse({ socket = address }, { "--token", cluster.folder .. "/" .. name, ... })
  end

  local function user(name, texts)
    pulse("role", "set", "of-" .. name, "--", table.unpack(texts))
    helper.write(cluster.folder .. "/" .. name, pulse("user", "set", name, "--role", "of-" .. name))
  end

  setup(function()
    cluster = cluster_module.new({ "a", "b" }, { expect = 2 })
    cluster:start({ "a", "b" }, { args = { "--admin", "127.0.0.1:0", "--lease", "3s" } })
    helper.wait_until("users to be there", 10, function() return cluster:log("a"):find("activated the features") end)
    for _, member in ipairs(cluster:ask("a", "members")) do
      if member.name == "a" then address = member.admin end
    end
    pulse("septum", "create", "carts")
    pulse("user", "set", "keeper", "--role", "admin")
  end)

  teardown(function() cluster:close() end)

  it("cannot block a leader's writes by sending a made-up, higher fencing token", function()
    user("looker", { "mycel:read:*" })
    -- The made-up token is accepted here, because the election does not exist yet.
    pulse("put", "carts", "fenced", "1", "--fence", "nightly:9000000000000000000")
    local command = ([[export PATH=%s/bin:$PATH PULSE_CONNECT=%s
      pulse --connect %s --token %s/looker get carts fenced --fence nightly:9000000000000000000
      pulse put carts fenced 2 --fence nightly:$MYCO_EPOCH && echo written]]):format(
      helper.build, cluster.nodes.a.socket, address, cluster.folder)
    assert.equal("1written\n", pulse("campaign", "nightly", "--exec", command))
    local made = cluster:pulse("a", "put", "carts", "fenced", "3", "--fence", "nightly:9000000000000000000")
    assert.matches("this node knows of no epoch", made.err, 1, true)
    assert.equal("2", pulse("get", "carts", "fenced"))
  end)

  it("cannot replace another user's schedule or delayed message by reusing its name", function()
    user("shop", { "cytoplasm:*:orders.>" })
    pulse("cron", "add", "nightly", "0 3 * * *", "reports.run")
    pulse("pub", "bills.due", "pay", "--delay", "1h", "--id", "bill:7")
    pulse("pub", "orders.late", "old", "--delay", "1h", "--id", "order:7")
    assert.equal(2, as("shop", "cron", "add", "nightly", "0 0 1 1 *", "orders.x").status)
    assert.equal(2, as("shop", "pub", "orders.x", "junk", "--delay", "9h", "--id", "bill:7").status)
    local own = as("shop", "pub", "orders.x", "new", "--delay", "9h", "--id", "order:7")
    assert.equal(0, own.status, own.err)
    assert.matches("reports.run", pulse("cron", "list"), 1, true)
    local waiting = pulse("delayed")
    assert.matches("bills.due", waiting, 1, true)
    assert.matches("orders.x", waiting, 1, true)
  end)

  it("can pause, resume and rate-limit a job queue only with the manage permission for it", function()
    user("mailer", { "cytoplasm:manage:mail", "cytoplasm:write:bills" })
    for _, words in ipairs { { "pause" }, { "limit", "--rate=5" }, { "resume" } } do
      assert.matches("EDENIED", as("mailer", "jobs", words[1], "bills", words[2]).err, 1, true)
      assert.same({ status = 0, out = "", err = "" }, as("mailer", "jobs", words[1], "mail", words[2]))
    end
  end)

  it("cannot read or trim a stream through the key-value API", function()
    user("keys", { "mycel:*:*" })
    pulse("stream", "create", "bills")
    pulse("stream", "publish", "bills", "bills.a", "secret")
    for _, words in ipairs {
      { "scan", "bills" }, { "count", "bills" }, { "septum", "bills" }, { "septum", "alter", "bills", "entries=1" },
    } do
      local ended = as("keys", table.unpack(words))
      assert.same({ 2, "" }, { ended.status, ended.out }, words[1])
    end
    assert.equal(0, as("keys", "scan", "carts").status)
    assert.matches("secret", pulse("replay", "bills"), 1, true)
  end)

  it("does not see the value returned by incr, touch or take with only write permission", function()
    user("pusher", { "mycel:write:carts" })
    pulse("put", "carts", "count", "41")
    for _, command in ipairs { "incr", "touch", "take" } do
      local ended = as("pusher", command, "carts", "count")
      assert.same({ 0, "" }, { ended.status, ended.out }, ended.err)
    end
    assert.equal(1, cluster:pulse("a", "get", "carts", "count").status) -- the writes were applied
  end)

  it("who may write Redis functions can import them from an RDB file, "
    .. "but cannot store them with `pulse put`", function()
    local source <const> = "#!lua name=lib\nredis.register_function('f', function() end)"
    local file <const> =
      helper.write(cluster.folder .. "/lib.rdb", "REDIS0010\xf5" .. ("s1"):pack(source) .. "\xff" .. ("\0"):rep(8))
    user("lister", { "mycel:read:septa" })
    user("importer", { "mycel:read:septa", "mycel:write:_redis-functions" })
    assert.matches("permission denied", as("lister", "import", file).err, 1, true)
    local ended <const> = as("importer", "import", file)
    assert.equal(0, ended.status, ended.err)
    assert.matches("permission denied", as("importer", "put", "_redis-functions", "lib", "x").err, 1, true)
  end)

  it("is denied top, doctor, nodes, events and log with only a permission for one septum", function()
    user("narrow", { "mycel:read:carts" })
    for _, words in ipairs { { "top", "--once" }, { "doctor" }, { "nodes" }, { "events" }, { "log" } } do
      local ended = as("narrow", table.unpack(words))
      assert.same({ 2, "" }, { ended.status, ended.out }, words[1])
      assert.matches("permission denied", ended.err, 1, true)
    end
  end)

  -- Returns dummy arguments, with which a permitted command either does no harm or fails for another reason.
  local function dummy(definition)
    local args = {}
    for _, argument in ipairs(definition.args) do args[argument[1]] = argument.rest and { "x" } or "x" end
    return { op = "command", name = definition.name, args = args, flags = {}, limit = 0.1 }
  end

  local function requests()
    local list = {}
    for _, definition in ipairs(commands.all()) do
      if definition.run then list[#list + 1] = dummy(definition) end
    end
    local function add(operations)
      for op in pairs(operations) do list[#list + 1] = { op = op, name = "x", to = "x", limit = 0.1 } end
    end
    add(rights.REQUESTS)
    for _, manifest in ipairs(manifests.all()) do add(manifest.requests or {}) end
    for topic in pairs(rights.TOPICS) do list[#list + 1] = { op = "inspect", topic = topic } end
    return list
  end

  local function allowed(compiled, needs)
    for _, need in ipairs(needs) do
      if not access.covers(compiled, table.unpack(need)) then return false end
    end
    return true
  end

  it("can run exactly the requests that the permission table allows, directly and through another node", function()
    local roles <const> = {
      operator = access.built_in().operator, writer = access.built_in().writer, reader = access.built_in().reader,
      ["narrow-keys"] = { "mycel:read:x", "mycel:write:x" }, ["narrow-orders"] = { "cytoplasm:*:orders.>" },
    }
    for role, texts in pairs(roles) do
      local name <const> = "as-" .. role
      user(name, texts)
      local compiled = {}
      for i, text in ipairs(texts) do compiled[i] = access.parse(text) end
      assert(client.use_token(cluster.folder .. "/" .. name))
      local here <const> = assert(client.connect(address))
      helper.wait_until("node b to know all users", 30, function()
        return #cluster:ask("b", "user", "list") == #cluster:ask("a", "user", "list")
      end)
      local there <const> = assert(here:through(cluster.nodes.b.id))
      for _, request in ipairs(requests()) do
        for way, asked in pairs { directly = here, ["by way of a"] = there } do
          local _, _, code = asked:request(request)
          local what = ("%s: %s %s %s"):format(name, request.op, request.name or request.topic, way)
          assert.equal(allowed(compiled, rights.of(request)), code ~= "EDENIED", what)
        end
      end
      there:close()
      here:close()
      client.forget_token()
    end
  end)

  it("cannot find out which files exist on the node's machine", function()
    local reader = helper.write(cluster.folder .. "/reader", pulse("user", "set", "reader", "--role", "reader"))
    local function ask(file)
      return helper.pulse({ socket = address }, { "--token", reader, "backup", "list", "--store-key", file }).err
    end
    assert.equal(ask "/etc/passwd", ask "/no/such/file")
    assert.matches("permission denied", ask "/etc/passwd", 1, true)
  end)

  it("is disconnected from subscriptions and leader elections when the permission for them is revoked", function()
    user("listener", { "cytoplasm:read:*", "nodosum:write:*" })
    local function start(...)
      return helper.spawn {
        helper.build .. "/bin/pulse", "--connect", address, "--token", cluster.folder .. "/listener", ...,
      }
    end
    local heard <const>, held <const> = start("sub", "news"), start("campaign", "throne")
    helper.wait_until("the subscription and the leadership", 10, function()
      return heard.err:find "subscribed" and held.out:find "gained"
    end)
    pulse("role", "set", "of-listener", "--", "nodosum:write:*")
    assert.equal(2, heard:wait_end())
    assert.is_nil(held.status)
    pulse("user", "remove", "listener")
    assert.equal(2, held:wait_end())
    pulse("user", "set", "listener", "--role", "of-listener")
    -- The recreated user does not accept the removed user's credential.
    assert.equal(3, as("listener", "leaders").status)
  end)
end)
