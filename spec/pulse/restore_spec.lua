-- Tests restores that leave the running cluster in place: of one septum, and into another store for a new cluster.
-- Catches an unencrypted copy, a copy that only a cluster with the original name can use, and a restored septum that
-- harms other septa or is not backed up.

local helper = require "spec.support.helper"
local json = require "mycorrizal.json"

describe("pulse restore", function()
  local folder, key, node, time

  local function pulse(...)
    local ran = helper.pulse(node, { ... })
    assert.equal(0, ran.status, ran.err)
    return ran.out
  end

  local function rejection(...)
    local ran = helper.pulse(node, { "restore", "--at", time, ... })
    assert.not_equal(0, ran.status)
    return ran.err
  end

  local function has_plain_text(directory)
    return os.execute(("grep -rq secret-before %s/%s"):format(folder, directory)) == true
  end

  -- Reads the key k from the newest restore point, without letting the node upload anything first.
  local function backed_up(septum)
    local below = helper.new_folder()
    pulse("restore", "--at", "0s", "--to", "file:" .. below .. "/store")
    local other = helper.start_node(below, "--store", "file:" .. below .. "/store", "--store-key", key)
    local value = helper.pulse(other, { "get", septum, "k" }).out
    helper.stop_node(other)
    helper.remove(below)
    return value
  end

  before_each(function()
    folder = helper.new_folder()
    key = helper.write(folder .. "/store.key", helper.run({ "keygen" }).out)
    assert(os.execute("chmod 600 " .. key))
    node = helper.start_node(folder, "--store", "file:" .. folder .. "/store", "--store-key", key)
    pulse("septum", "create", "sessions", "--kind", "cache")
    for _, septum in ipairs { "orders", "carts" } do
      pulse("septum", "create", septum, "--level", "object", "--hyphae", "4")
      pulse("put", septum, "k", "secret-before")
    end
    time = json.decode(pulse("backup", "verify", "--json")).time
    for _, septum in ipairs { "orders", "carts" } do
      pulse("put", septum, "k", "after")
      pulse("put", septum, "later", "x")
    end
  end)

  after_each(function()
    helper.stop_node(node)
    helper.remove(folder)
  end)

  it("restores one septum under another name, and backs it up", function()
    pulse("restore", "--at", time, "--septum", "orders", "--as", "old")
    assert.same({ "secret-before", "1\n" }, { pulse("get", "old", "k"), pulse("count", "old") })
    assert.equal("after", pulse("get", "orders", "k"))
    assert.same({ "secret-before", "after" }, { backed_up("old"), backed_up("orders") })
  end)

  it("can restore a time before `backup claim` took the object store back, and the claim makes a backup", function()
    pulse("restore", "--at", "0s", "--force")
    pulse("backup", "claim")
    assert.equal("after", backed_up("orders"))
    pulse("backup", "now")
    pulse("restore", "--at", time, "--septum", "orders", "--as", "old")
    assert.equal("secret-before", pulse("get", "old", "k"))
  end)

  it("replaces an existing septum only with --force, and restores a deleted septum", function()
    assert.matches("septum orders exists", rejection("--septum", "orders"))
    pulse("restore", "--at", time, "--septum", "orders", "--force")
    assert.same({ "secret-before", "after" }, { pulse("get", "orders", "k"), pulse("get", "carts", "k") })
    pulse("put", "orders", "k", "again")
    pulse("septum", "delete", "carts", "--yes")
    pulse("restore", "--at", time, "--septum", "carts")
    assert.equal("secret-before", pulse("get", "carts", "k"))
  end)

  it("does not replace the cluster's internal septa", function()
    pulse("jobs", "push", "mail", "1")
    assert.matches("_timed is reserved", rejection("--septum", "orders", "--as", "_timed", "--force"))
    assert.matches("_new is reserved", rejection("--septum", "orders", "--as", "_new"))
    assert.matches("mail", pulse("jobs"))
  end)

  it("accepts a time with a UTC offset, and rejects impossible times", function()
    local ms = assert(require("mycorrizal.text").read_time(time))
    for zone, ahead_s in pairs { ["+09:00"] = 9 * 3600, ["-03:30"] = -3.5 * 3600 } do
      local at = ("%s.%03d999%s"):format(os.date("!%Y-%m-%dT%H:%M:%S", ms // 1000 + ahead_s), ms % 1000, zone)
      assert.equal(time, json.decode(pulse("backup", "verify", "--json", "--at", at)).time)
    end
    for _, at in ipairs { "2099-02-31T00:00:00Z", "2099-01-01T00:00:00+25:00", "2099-01-01T00:00:00" } do
      assert.matches("invalid %-%-at", helper.pulse(node, { "backup", "verify", "--at", at }).err)
    end
  end)

  it("replaces a Redis database so that a connected client's next command succeeds", function()
    local below = helper.new_folder()
    local config = helper.write(below .. "/config.lua", 'return { modules = { { "redis", listen = "127.0.0.1:0" } } }')
    local server = helper.start_node(below, "--store", "file:" .. below .. "/store", "--config", config)
    finally(function()
      helper.stop_node(server)
      helper.remove(below)
    end)
    local address = helper.wait_until("the module to listen", 20, function()
      local log <close> = assert(io.open(below .. "/api-1.log"))
      return log:read("a"):match "listening on redis://(%S+)"
    end)
    local client <close> = require("spec.support.resp").connect(address)
    assert.equal("+OK", client:ask("set", "k", 1))
    assert.equal(0, helper.pulse(server, { "backup", "now" }).status)
    assert.equal(0, helper.pulse(server, { "restore", "--at", "0s", "--septum", "redis0", "--force" }).status)
    assert.equal(":1", client:ask("dbsize"))
  end)

  it("rejects a septum that is missing from the backup, is a cache, or has corrupt objects", function()
    assert.matches("has no septum missing", rejection("--septum", "missing"))
    assert.matches("caches are not backed up", rejection("--septum", "sessions", "--as", "old"))
    assert.matches("%-%-as needs %-%-septum", rejection("--as", "old"))
    assert(os.execute(("find %s/store/d -type f -exec truncate -s 1 {} +"):format(folder)))
    assert.matches("nothing was restored", rejection("--septum", "orders", "--force"))
    assert.equal("after", pulse("get", "orders", "k"))
  end)

  it("marks an interrupted copy, so that no cluster starts from it until the restore is repeated", function()
    local copy = "file:" .. folder .. "/copy"
    -- A stray file under m/ makes the restore fail after it has claimed the store, but before it copies any data.
    assert(os.execute(("mkdir -p %s/copy/m && touch %s/copy/m/0002000000000001"):format(folder, folder)))
    rejection("--to", copy)
    assert(os.remove(folder .. "/copy/m/0002000000000001"))
    local cluster = require("spec.support.cluster").new({ "s" },
      { expect = 1, args = { "--store", copy, "--store-key", key } })
    finally(function() cluster:close() end)
    cluster:spawn("s")
    helper.wait_until("the refusal", 30, function() return cluster:log("s"):find("repeat the interrupted") end)
    cluster:stop("s")
    pulse("restore", "--at", time, "--to", copy)
    assert.is_nil(io.open(folder .. "/copy/d/restored/incomplete"))
    cluster:start { "s" }
    assert.equal("secret-before", cluster:pulse("s", "get", "orders", "k").out)
  end)

  it("makes an encrypted copy of the store, from which a cluster with another name can start", function()
    pulse("restore", "--at", time, "--to", "file:" .. folder .. "/plain", "--to-plain")
    pulse("restore", "--at", time, "--to", "file:" .. folder .. "/copy")
    assert.same({ true, false }, { has_plain_text("plain"), has_plain_text("copy") })
    local cluster = require("spec.support.cluster").new({ "s" },
      { cluster = "staging", expect = 1, args = { "--store", "file:" .. folder .. "/copy", "--store-key", key } })
    finally(function() cluster:close() end)
    cluster:start { "s" }
    assert.equal("secret-before", cluster:pulse("s", "get", "orders", "k").out)
  end)
end)
