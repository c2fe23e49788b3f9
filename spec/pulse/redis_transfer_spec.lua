-- Tests imports, exports and restores of Redis data while the source or the target changes.

local helper = require "spec.support.helper"
local rdb = require "spec.support.rdb"
local servers = require "spec.support.redis"
local task = require "mycorrizal.task"

local LIBRARY <const> = "#!lua name=lib\nredis.register_function('seven', function() return 7 end)"

describe("Redis data", function()
  local folder, node, ours, server, source, running

  local function start_node(name)
    local home <const>, port <const> = folder .. "/" .. name, require("spec.support.cluster").free_ports(1)[1]
    assert(os.execute("mkdir " .. home))
    local config <const> = ('return { modules = { { "redis", listen = "127.0.0.1:%d", timeout = "60s" } } }')
    node = helper.start_node(home, "--config", helper.write(home .. "/config.lua", config:format(port)),
      "--store", ("file:%s/%s-store"):format(folder, name), "--store-key", folder .. "/key")
    ours = helper.wait_until("the listener", 60, function()
      local is_open <const>, client <const> = pcall(rdb.connect, port)
      return is_open and client
    end)
  end

  local function stop_node()
    ours:close()
    helper.stop_node(node)
  end

  local function spawn(...) running = helper.spawn { helper.build .. "/bin/pulse", "--connect", node.socket, ... } end

  local function finish(status, signal)
    if signal then running:kill(signal) end
    assert.equal(status, task.deadline(120, running.wait_end, running), running.out .. running.err)
    return running
  end

  local function pulse(status, ...)
    spawn(...)
    return finish(status)
  end

  local function follow()
    spawn("import", server.url, "--follow")
    helper.wait_until("the import to catch up", 60, function() return running.out:find "caught up" end)
  end

  local function fill(client)
    for database = 1, 0, -1 do
      client("SELECT", database)
      client("SET", "k", database)
    end
  end

  before_each(function()
    folder, server = helper.new_folder(), servers.start_valkey()
    assert(os.execute("chmod 600 " .. helper.write(folder .. "/key", helper.run({ "keygen" }).out)))
    source = rdb.connect(server.port)
    start_node "first"
    fill(source)
  end)

  after_each(function()
    if running and not running.status then running:kill "sigkill" end
    source:close()
    server:stop()
    stop_node()
    helper.remove(folder)
  end)

  it("is imported even if CONFIG RESETSTAT hides a change from the source's command statistics", function()
    source("XADD", "s", "1-1", "a", "b")
    source("XGROUP", "CREATE", "s", "g", 0)
    source("XREADGROUP", "GROUP", "g", "ada", "STREAMS", "s", ">")
    source("CONFIG", "RESETSTAT")
    follow()
    assert(source.connection:pipeline { { "XACK", "s", "g", "1-1" }, { "CONFIG", "RESETSTAT" } })
    helper.wait_until("the XACK", 30, function() return ours:try("XPENDING", "s", "g")[1] == 0 end)
    assert(source.connection:pipeline { { "SWAPDB", 0, 1 }, { "CONFIG", "RESETSTAT" } })
    helper.wait_until("the SWAPDB", 30, function() return ours("GET", "k") == "1" end)
    for round = 1, 3 do -- A signal during a full copy would cancel the import.
      source("SET", round, "v")
      helper.wait_until("another round", 30, function() return ours("GET", round) end)
    end
    finish(0, "sigint")
  end)

  it("is imported with exact expiry times", function()
    for _, at in ipairs { rdb.LATER_MS, math.maxinteger } do
      source("SET", at, "v", "PXAT", at)
      source("HSETEX", "h", "PXAT", at, "FIELDS", 1, at, "v")
    end
    pulse(0, "import", server.url)
    for _, at in ipairs { rdb.LATER_MS, math.maxinteger } do
      assert.same({ at, { at } }, { ours("PEXPIRETIME", at), ours("HPEXPIRETIME", "h", "FIELDS", 1, at) })
    end
  end)

  it("is imported with its TTLs from a server without PEXPIRETIME", function()
    source("PEXPIREAT", "k", rdb.LATER_MS)
    source("ACL", "SETUSER", "default", "-pexpiretime")
    pulse(0, "import", server.url)
    assert.near(rdb.LATER_MS, ours("PEXPIRETIME", "k"), 60000)
  end)

  it("is imported with the function libraries that exist when --follow is stopped", function()
    follow()
    source("FUNCTION", "LOAD", LIBRARY)
    finish(0, "sigint")
    assert.equal(7, ours("FCALL", "seven", 0))
    source("ACL", "SETUSER", "default", "-function")
    assert.matches("must allow FUNCTION LIST", pulse(1, "import", server.url, "--replace").err)
  end)

  it("that remains after --replace, because the source's database is empty, is reported by pulse import", function()
    source "FLUSHDB"
    source "SAVE"
    for _, from in ipairs { server.url, server.folder .. "/dump.rdb" } do
      fill(ours)
      assert.matches("--database 0 --replace", pulse(1, "import", from, "--replace").out, 1, true)
      assert.equal(1, ours "DBSIZE")
      pulse(0, "import", from, "--database", "0", "--replace")
      assert.equal(0, ours "DBSIZE")
      pulse(0, "import", from, "--replace")
    end
  end)

  it("fails to import if SWAPDB swaps the target databases during --follow", function()
    follow()
    ours("SWAPDB", 0, 1)
    assert.matches("SWAPDB", finish(2, "sigint").err)
  end)

  it("is exported consistently during SWAPDB, or the export fails", function()
    fill(ours)
    ours("EVAL", "for i = 1, 3000 do redis.call('SET', i, 1) end", 0)
    pulse(0, "export", folder .. "/out.rdb")
    for _ = 1, 10 do
      spawn("export", folder .. "/out.rdb")
      while not running.status do ours("SWAPDB", 0, 1) end
      running:wait_end()
      if running.status == 0 then
        assert(running.out:find ": 3001 keys" and running.out:find ": 1 keys", running.out)
      else
        assert.matches("SWAPDB", running.err)
      end
    end
  end)

  it("is restored from a backup into the swapped databases if SWAPDB ran before the backup", function()
    fill(ours)
    pulse(0, "backup", "now")
    ours("SWAPDB", 0, 1)
    pulse(0, "backup", "now")
    pulse(0, "restore", "--at", "0s", "--to", ("file:%s/second-store"):format(folder))
    pulse(0, "restore", "--at", "0s", "--septum", "redis0", "--as", "single")
    assert.equal("1", pulse(0, "get", "single", "k").out)
    stop_node()
    start_node "second"
    assert.same({ "1", "OK", "0" }, { ours("GET", "k"), ours("SELECT", 1), ours("GET", "k") })
  end)
end)
