-- `pulse backup` and `pulse restore` behave like the same commands of `mycorrizal`, but use the node's object store
-- settings. Catches output that differs between the programs, a store or key that is not detected, a restore that
-- overwrites a running but idle cluster, and a missing permission check.

local helper = require "spec.support.helper"
local json = require "mycorrizal.json"

describe("a backup that is managed with pulse", function()
  local folder, store, key, node

  setup(function()
    folder = helper.new_folder()
    store, key = "file:" .. folder .. "/store", folder .. "/store.key"
    helper.write_private(key, helper.run({ "keygen" }).out)
    node = helper.start_node(folder, "--store", store, "--store-key", key)
    helper.wait_until("the septum", 10, function()
      return helper.pulse(node, { "septum", "create", "carts", "--level", "object", "--hyphae", "4" }).status == 0
    end)
  end)

  teardown(function()
    helper.stop_node(node)
    helper.remove(folder)
  end)

  local function pulse(...)
    local ran = helper.pulse(node, { ... })
    assert.equal(0, ran.status, ran.err)
    return ran.out
  end

  local function newest_time()
    local last
    for line in pulse("backup", "list", "--json"):gmatch("[^\n]+") do last = json.decode(line) end
    return last.time
  end

  -- Starts a new cluster from the store at `url`, and returns the result of `pulse get` for the key `name`.
  local function get_from(url, name)
    local below = helper.new_folder()
    local other = helper.start_node(below, "--store", url, "--store-key", key)
    local ran = helper.pulse(other, { "get", "carts", name })
    helper.stop_node(other)
    helper.remove(below)
    return ran
  end

  it("gives the same list and verify output as the mycorrizal program", function()
    pulse("put", "carts", "listed", "x")
    local at = newest_time()
    local known = { "--store", store, "--store-key", key }
    local list = helper.run { "backup", "list", table.unpack(known) }.out
    assert.equal(list, pulse("backup", "list"):sub(1, #list))
    assert.matches("^TIME +INCARNATION.*\n%d+%-%d+%-%d+T", list)
    local verdict = helper.run { "backup", "verify", "--at", at, table.unpack(known) }.out
    assert.equal(verdict, pulse("backup", "verify", "--at", at))
    local as_json = helper.run { "backup", "verify", "--at", at, "--json", table.unpack(known) }.out
    assert.same(json.decode(as_json), json.decode(pulse("backup", "verify", "--at", at, "--json")))
    local other = helper.pulse(node, { "backup", "list", "--store", store })
    assert.equal(0, other.status, other.err) -- This is the node's own store, so pulse uses the node's key.
  end)

  it("is restored to another store while the cluster runs, but not to its own store without --force", function()
    pulse("put", "carts", "k", "first")
    local time = newest_time()
    pulse("put", "carts", "k", "second")
    for _, words in ipairs { {}, { "--store", store } } do
      local refused = helper.pulse(node, { "restore", "--at", time, table.unpack(words) })
      assert.equal(2, refused.status)
      assert.matches("the cluster of node api%-1 is using this object store.*%(EBUSY%)", refused.err)
    end
    assert.equal("second", pulse("get", "carts", "k"))

    local copy = "file:" .. folder .. "/copy"
    assert.same({ restored = time }, json.decode(pulse("restore", "--at", time, "--to", copy, "--json")))
    assert.matches("already contains a cluster's data", helper.pulse(node, { "restore", "--at", time, "--to",
      copy }).err)
    assert.same({ out = "first", err = "", status = 0 }, get_from(copy, "k"))
    pulse("put", "carts", "k", "third") -- The original cluster still accepts writes.
  end)

  it("fails verification if it is corrupt, and a missing or invalid --at is rejected #unix_tools", function()
    pulse("put", "carts", "damaged", "x")
    local broken = folder .. "/broken"
    helper.pause(node.process) -- cp fails if a file disappears.
    assert(os.execute(("cp -r %s/store %s"):format(folder, broken)))
    node.process:kill "sigcont"
    assert(os.execute(("find %s/d -type f | while read -r file; do printf x > $file; done"):format(broken)))
    local ran = helper.pulse(node, { "backup", "verify", "--store", "file:" .. broken, "--store-key", key })
    assert.equal(1, ran.status)
    assert.matches("damaged: d/", ran.err)
    assert.matches("[1-9]%d* damaged\n$", ran.out)
    assert.matches("%-%-at TIME is required", helper.pulse(node, { "restore" }).err)
    local bad = helper.pulse(node, { "backup", "verify", "--at", "yesterday" })
    assert.equal(2, bad.status)
    assert.matches("^pulse: invalid %-%-at yesterday: use a UTC time such as 2026.*90m %(EINVAL%)", bad.err)
  end)

  it("can be listed by readers, and restored only by administrators", function()
    local token = helper.write(folder .. "/bob.token", pulse("user", "set", "bob", "--role", "reader"))
    local function as_bob(...)
      return helper.pulse({ socket = node.admin }, { "--token", token, ... })
    end
    assert.equal(0, as_bob("backup", "list").status)
    for _, words in ipairs {
      { "backup", "verify" }, { "restore", "--at", "1h", "--force" }, { "backup", "list", "--store", "file:/tmp" },
    } do
      assert.matches("permission denied %(EDENIED%)", as_bob(table.unpack(words)).err)
    end
    pulse("user", "remove", "bob", "--yes")
  end)

  it("is restored to the cluster's own store with --force, after which the running cluster rejects writes", function()
    pulse("put", "carts", "again", "first")
    local time = newest_time()
    pulse("put", "carts", "again", "second")
    assert.matches("^restored the state of " .. time:gsub("%p", "%%%0"), pulse("restore", "--at", time, "--force"))
    assert.not_equal(0, helper.pulse(node, { "put", "carts", "again", "third" }).status)
    node.process:kill("sigkill")
    node.process:wait_end()
    helper.remove(folder .. "/api-1.myco")
    node = helper.start_node(folder, "--store", store, "--store-key", key)
    assert.equal("first", pulse("get", "carts", "again"))
  end)
end)

it("pulse backup fails with a clear error if the node has no object store", function()
  local folder = helper.new_folder()
  local node = helper.start_node(folder)
  assert.matches("this node has no object store; specify one with %-%-store URL",
    helper.pulse(node, { "backup", "list" }).err)
  helper.stop_node(node)
  helper.remove(folder)
end)
