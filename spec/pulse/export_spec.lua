-- Tests that `pulse export` writes a point-in-time snapshot, in an RDB format that the target server loads. RDB_SERVERS
-- may list the paths of further server programs to test.

local export_command = require("mycorrizal.command.export")[1]
local helper = require "spec.support.helper"
local pulse_client = require "pulse.client"
local rdb = require "spec.support.rdb"
local servers = require "spec.support.redis"
local task = require "mycorrizal.task"

local ACCOUNTS <const> = 3000
local PROGRAMS <const> = "Redis build/redis8/bin/redis-server build/valkey/bin/valkey-server "
  .. (os.getenv "RDB_SERVERS" or "")

describe("pulse export", function()
  local cluster, ours

  local function spawn(node, ...)
    return helper.spawn { helper.build .. "/bin/pulse", "--connect", node.socket, "export", ... }
  end

  local function finish(process, status)
    assert.equal(status, task.deadline(120, process.wait_end, process), process.err)
    return process
  end

  local function export(status, ...) return finish(spawn(cluster.nodes.n1, ...), status) end

  local function start(program)
    local options <const> = { "--save", "", "--sanitize-dump-payload", "yes" }
    return program == "Redis" and servers.start(table.unpack(options))
      or servers.start_program(program, table.unpack(options))
  end

  -- Restarts a server so that it loads the exported dump.rdb, and returns a client.
  local function load(server)
    server:kill()
    server:go_on()
    return rdb.connect(server.port)
  end

  -- Starts an export, and suspends pulse with SIGSTOP once it has written the first keys.
  local function start_and_suspend(node, server)
    local process <const> = spawn(node, server.folder .. "/dump.rdb")
    local script <const> = 'until [ -n "$(find "$1" -name "*.tmp" -size +1)" ]; do :; done; kill -STOP "$2"'
    helper.run_program { "sh", "-c", script, "sh", server.folder, tostring(process.pid) }
    finally(function() if not process.status then process:kill "sigkill" end end)
    return process
  end

  local function fill_large(client, count, byte)
    for i = 1, count do client("SET", i, byte:rep(1 << 20)) end
  end

  lazy_setup(function()
    cluster = rdb.start_nodes { "n1" }
    ours = rdb.connect(cluster.nodes.n1.port)
  end)
  lazy_teardown(function()
    ours:close()
    cluster:close()
  end)
  before_each(function()
    ours "FLUSHALL"
    ours("SELECT", 0)
    ours("FUNCTION", "FLUSH")
  end)

  it("writes no partial transaction, and loses no key that is renamed or moved during the export", function()
    local server <close> = start "Redis"
    ours("EVAL", "for i = 1, ARGV[1] do redis.call('SET', i, 100) redis.call('HSET', 'h' .. i, 'n', 0) end", 0,
      ACCOUNTS)
    ours("MSET", "name0", "v", "moved", "v")
    local round = 0
    for _ = 1, 3 do
      local process <const> = spawn(cluster.nodes.n1, server.folder .. "/dump.rdb")
      while not process.status do
        local a <const>, b <const> = round * 7 % ACCOUNTS + 1, round * 131 % ACCOUNTS + 1
        assert(ours.connection:pipeline {
          { "MULTI" }, { "DECRBY", a, 3 }, { "HINCRBY", "h" .. b, "n", 3 },
          { "RENAME", "name" .. round, "name" .. round + 1 }, { "EXEC" },
          { "SELECT", round % 2 }, { "MOVE", "moved", 1 - round % 2 }, { "SELECT", 0 },
        })
        round = round + 1
      end
      finish(process, 0)
      local judge <close> = load(server)
      assert.equal(100 * ACCOUNTS, judge("EVAL", [[local sum = 0
        for i = 1, ARGV[1] do sum = sum + redis.call("GET", i) + redis.call("HGET", "h" .. i, "n") end
        return sum]], 0, ACCOUNTS))
      assert.equal(1, #judge("KEYS", "name*"))
      local in_first <const> = judge("EXISTS", "moved")
      judge("SELECT", 1)
      assert(in_first + judge("EXISTS", "moved") > 0)
    end
  end)

  it("writes the values as of its start, or fails if too much data is overwritten meanwhile", function()
    local server <close> = start "Redis"
    fill_large(ours, 120, "a")
    ours("SELECT", 1)
    ours("RPUSH", "list", "old")
    local process = start_and_suspend(cluster.nodes.n1, server)
    ours("RPUSH", "list", "new")
    ours("SELECT", 0)
    fill_large(ours, 20, "b")
    ours("DEL", 21, 22, 23)
    ours("SET", "later", "v")
    process:kill "sigcont"
    finish(process, 0)
    local judge <close> = load(server)
    assert.equal(120, judge "DBSIZE")
    for i = 1, 23 do assert.equal("a", judge("GETRANGE", i, 0, 0)) end
    judge("SELECT", 1)
    assert.same({ "old" }, judge("LRANGE", "list", 0, -1))
    process = start_and_suspend(cluster.nodes.n1, server)
    ours "FLUSHALL"
    process:kill "sigcont"
    assert.matches("faster than the export reads", finish(process, 2).err)
  end)

  it("writes large collections in parts, from the snapshot and with little memory", function()
    local server <close> = start "build/valkey/bin/valkey-server"
    for database = 1, 0, -1 do
      ours("SELECT", database)
      ours("EVAL", [[for i = 1, 300 do
        local value = i .. string.rep("x", 9000)
        redis.call("HSET", "hash", i, value) redis.call("SADD", "set", value) redis.call("ZADD", "zset", i, value)
        redis.call("XADD", "stream", i, "f", i % 3 == 0 and value or i)
        redis.call("XADD", "stream", i .. "-1", i, value)
      end
      redis.call("HPEXPIREAT", "hash", ARGV[1], "FIELDS", 2, 12, 127) redis.call("PEXPIREAT", "set", ARGV[1])
      redis.call("XGROUP", "CREATE", "stream", "g", 0)]], 0, rdb.LATER_MS)
      ours("XREADGROUP", "GROUP", "g", "c", "COUNT", 3, "STREAMS", "stream", ">")
    end
    export(0, server.folder .. "/dump.rdb")
    local judge <close> = load(server)
    for database = 1, 0, -1 do
      for _, client in ipairs { ours, judge } do client("SELECT", database) end
      rdb.assert_same(judge, ours)
    end
    ours "FLUSHALL"
    for _ = 1, 64 do ours("RPUSH", "list", ("x"):rep(1 << 20)) end
    local function used_bytes() return tonumber(ours("INFO", "memory"):match "used_memory:(%d+)") end
    local before <const> = used_bytes()
    local process <const> = start_and_suspend(cluster.nodes.n1, server)
    assert(used_bytes() < before + (32 << 20))
    ours("LPOP", "list", 3)
    process:kill "sigcont"
    finish(process, 0)
    local later <close> = load(server)
    assert.equal(64, later("LLEN", "list"))
  end)

  it("fails if the snapshot's old values exceed the node's memory limit, and the node stays writable", function()
    local small <const> = rdb.start_nodes({ "small" }, nil, "200MiB")
    local _ <close> = setmetatable({}, { __close = function() small:close() end })
    local server <close> = start "Redis"
    local client <close> = rdb.connect(small.nodes.small.port)
    for _ = 1, 110 do client("RPUSH", "list", ("a"):rep(1 << 20)) end
    local process <const> = start_and_suspend(small.nodes.small, server)
    for i = 0, 109 do client("LSET", "list", i, ("b"):rep(1 << 20)) end
    process:kill "sigcont"
    assert.matches("too much memory", finish(process, 2).err)
    assert.equal(1, client("DEL", "list"))
  end)

  it("fails and advises a retry if a database is deleted during the export", function()
    local one <const> = rdb.start_nodes { "a" }
    local _ <close> = setmetatable({}, { __close = function() one:close() end })
    local server <close> = start "Redis"
    local client <close> = rdb.connect(one.nodes.a.port)
    fill_large(client, 30, "a")
    local process <const> = start_and_suspend(one.nodes.a, server)
    finish(helper.spawn {
      helper.build .. "/bin/pulse", "--connect", one.nodes.a.socket, "septum", "delete", "redis0", "--yes",
    }, 0)
    process:kill "sigcont"
    assert.matches("septum redis0: it was deleted or restored.*Run the export again", finish(process, 2).err)
  end)

  it("restarts and completes if the primary fails during the export", function()
    local three <const> = rdb.start_nodes { "a", "b", "c" }
    local _ <close> = setmetatable({}, { __close = function() three:close() end })
    local server <close> = start "Redis"
    local first <close> = rdb.connect(three.nodes.a.port)
    fill_large(first, 30, "a")
    local primary <const> = helper.wait_until("a replicated shard", 60, function()
      for _, shard in ipairs(three:ask("a", "hyphae") or {}) do
        if shard.septum == "redis0" and #shard.in_sync > 1 then return shard.primary end
      end
    end)
    local process <const> = start_and_suspend(three.nodes[primary == "a" and "b" or "a"], server)
    three:stop(primary, "sigkill")
    process:kill "sigcont"
    assert.matches("starting again", finish(process, 0).err)
    local judge <close> = load(server)
    assert.equal(30, judge "DBSIZE")
  end)

  for old, code in pairs { node = "ENOTSUP", primary = "EVERSION" } do
    it("warns and reads key by key, without a snapshot, if the " .. old .. " is of an earlier release", function()
      local server <close> = start "Redis"
      local client <const>, notes <const> = assert(pulse_client.connect(cluster.nodes.n1.socket)), {}
      local _ <close> = setmetatable({}, { __close = function() client:close() end })
      local talk <const> = client.talk
      function client.talk(_, request)
        if request.op == "export_snapshot" then return nil, "no snapshots", code end
        return talk(client, request)
      end
      local function run(flags)
        local context <const> = { client = client, note = function(note) notes[#notes + 1] = note end }
        return export_command.client(context, { file = server.folder .. "/dump.rdb" }, flags)
      end
      ours("EVAL", "for i = 1, ARGV[1] do redis.call('SET', i, i, 'PXAT', ARGV[2]) end", 0, ACCOUNTS, rdb.LATER_MS)
      ours("SELECT", 1)
      for _ = 1, 20 do ours("RPUSH", "large", ("x"):rep(1 << 20)) end
      assert.is_false(assert(run { target = "redis-7.0" }).value.is_snapshot)
      assert.matches("will not be a snapshot", table.concat(notes))
      local judge <close> = load(server)
      assert.equal(ACCOUNTS, judge "DBSIZE")
      judge("SELECT", 1)
      assert.equal(20, judge("LLEN", "large"))
      ours("XADD", "stream", "*", "f", "v")
      assert.matches("redis1: it has streams.*omit %-%-target", select(2, run { target = "redis-7.0" }))
      assert.equal(10, assert(run {}).value.version)
    end)
  end

  for program in PROGRAMS:gmatch "%S+" do
    it("writes a file that " .. program .. " loads, or names the data that it does not support", function()
      local server <close> = start(program)
      local model <close> = rdb.connect(server.port)
      local info <const>, path <const> = model("INFO", "server"), server.folder .. "/dump.rdb"
      local valkey_version <const> = info:match "valkey_version:([%d.]+)"
      local target <const> = valkey_version and "valkey-" .. valkey_version
        or "redis-" .. info:match "redis_version:([%d.]+)"
      rdb.fill(ours)
      ours("FUNCTION", "LOAD", "#!lua name=lib\nredis.register_function('seven', function() return 7 end)")
      if not model:has "function" then
        assert.matches("FUNCTION FLUSH", export(2, path, "--target", target).err)
        ours("FUNCTION", "FLUSH")
      end
      if not model:has "hpexpireat" then
        assert.matches("hash' has fields with TTLs.*HPERSIST", export(2, path, "--target", target).err)
        for _, key in ipairs { "hash", "big hash" } do ours("HPERSIST", key, "FIELDS", 2, 12, 13) end
      end
      export(0, path, "--target", target)
      local judge <close> = load(server)
      rdb.assert_same(judge, ours)
      assert.equal(#ours("XRANGE", "long stream", "-", "+"), #judge("XREVRANGE", "long stream", "+", "-"))
      if judge:has "function" then assert.equal(7, judge("FCALL", "seven", 0)) end
    end)
  end

  it("rejects an unknown --target, and a hash field TTL beyond the range of Redis", function()
    local path <const> = cluster.folder .. "/out.rdb"
    for _, target in ipairs { "redis", "redis-8", "redis-5.0", "memcached-1.6" } do
      assert.matches("such as redis%-7.0", export(2, path, "--target", target).err)
    end
    ours("HSETEX", "h", "PXAT", 1 << 48, "FIELDS", 1, "f", "v")
    assert.matches("hash 'h' expires after", export(2, path, "--target", "redis-7.4").err)
    assert.matches("needs Valkey 9", export(0, path).err)
  end)
end)
