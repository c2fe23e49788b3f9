-- Tests the commands that span two databases (SWAPDB, MOVE, COPY and FLUSHALL) on three nodes.

local cluster_module <const> = require "spec.support.cluster"
local door <const> = require "spec.support.redis_nodes"
local helper <const> = require "spec.support.helper"
local resp <const> = require "spec.support.resp"
local task <const> = require "mycorrizal.task"

describe("two Redis databases on three nodes", function()
  local cluster, addresses, zero, one
  local opened = {}

  local function connect(name, database)
    local client <const> = resp.connect(addresses[name])
    opened[#opened + 1] = client
    assert.equal("+OK", client:ask("select", database))
    return client
  end

  local function pulse(...)
    local ended <const> = cluster:pulse("a", ...)
    assert.equal(0, ended.status, ended.err)
    return ended.out
  end

  local function options(name) return ('listen = "%s", timeout = "30s", events = "KEg"'):format(addresses[name]) end

  local function until_listening(name)
    helper.wait_until("the listener", 60, function() return pcall(connect, name, 0) end)
  end

  local function start_cluster()
    cluster, addresses = cluster_module.new({ "a", "b", "c" }, { expect = 3 }), {}
    for i, port in ipairs(cluster_module.free_ports(3)) do addresses[cluster.names[i]] = "127.0.0.1:" .. port end
    door.start_all(cluster, options)
  end

  local function close_cluster()
    if cluster then cluster:close() end
    cluster = nil
  end

  before_each(function()
    if not cluster then start_cluster() end
    zero, one = connect("a", 0), connect("b", 1)
    assert.equal("+OK", zero:ask "flushall")
  end)

  after_each(function()
    while opened[1] do table.remove(opened):close() end
  end)

  teardown(close_cluster)

  it("are swapped for every node as soon as SWAPDB replies", function()
    zero:ask("set", "k", 0)
    one:ask("set", "k", 1)
    local clients <const> = { connect("a", 0), connect("b", 0), connect("c", 0) }
    for round = 1, 21 do
      assert.equal("+OK", clients[round % 3 + 1]:ask("swapdb", 0, 1))
      for _, client in ipairs(clients) do client:send(resp.command { "get", "k" }:rep(5)) end
      for _, client in ipairs(clients) do
        for _ = 1, 5 do assert.equal(('"%d"'):format(round % 2), client:read()) end
      end
    end
    assert.equal("1", pulse("get", "redis0", "k"))
  end)

  it("appear swapped to a node that was paused during SWAPDB, as soon as it resumes", function()
    zero:ask("set", "k", "old")
    one:ask("set", "k", "new")
    local primaries <const> = door.primary(cluster, "a", "redis0") .. door.primary(cluster, "a", "redis1")
    local paused <const> = ("abc"):match("[^" .. primaries .. "]")
    local stale <const>, other <const> = connect(paused, 0), connect(primaries:sub(1, 1), 0)
    assert.equal('"old"', stale:ask("get", "k"))
    helper.pause(cluster.nodes[paused].process)
    local command <const> = resp.command { "get", "k" }
    -- Send one byte now, so that the resumed node reads this socket before it reads the Raft log.
    stale:send(command:sub(1, 1))
    local is_answered <const>, replied <const> = pcall(other.ask, other, "swapdb", 0, 1)
    stale:send(command:sub(2))
    cluster.nodes[paused].process:kill "sigcont"
    assert.same({ true, "+OK" }, { is_answered, replied })
    assert.equal('"new"', stale:read())
  end)

  it("apply each INCR exactly once while SWAPDB runs concurrently", function()
    local writer <const> = task.spawn(function()
      for _ = 1, 100 do assert.matches("^:", one:ask("incr", "n")) end
    end)
    for _ = 1, 20 do assert.equal("+OK", zero:ask("swapdb", 0, 1)) end
    writer:join()
    assert.equal(100, zero:ask("incrby", "n", 0):sub(2) + one:ask("incrby", "n", 0):sub(2))
  end)

  it("wake blocked clients and invalidate client-side caches after SWAPDB", function()
    local worker <const>, cache <const> = connect("c", 0), connect("b", 0)
    one:ask("rpush", "jobs", "first")
    worker:send(resp.command { "blpop", "jobs", "0" })
    door.until_blocked(connect("c", 0), 1)
    cache:ask("hello", 3)
    cache:ask("client", "tracking", "on", "bcast", "prefix", "k")
    assert.equal("+OK", zero:ask("swapdb", 0, 1))
    assert.equal('*["jobs" "first"]', worker:read())
    assert.equal('>["invalidate" _]', cache:read())
    helper.wait_until("a broadcast after the full invalidations of both databases", 30, function()
      zero:ask("set", "k", "v")
      return cache:read() == '>["invalidate" *["k"]]'
    end)
  end)

  it("abort a transaction on SWAPDB if a watched key exists in either database", function()
    for _, case in ipairs { { "in0", "*-1", zero }, { "in1", "*-1", one }, { "nowhere", "*[+PONG]" } } do
      if case[3] then case[3]:ask("set", case[1], "v") end
      zero:ask("watch", case[1])
      assert.equal("+OK", one:ask("swapdb", 0, 1))
      zero:ask "multi"
      zero:ask "ping"
      assert.equal(case[2], zero:ask "exec", case[1])
    end
  end)

  it("reject a transaction that has a command after SWAPDB", function()
    zero:ask "multi"
    assert.equal("+QUEUED", zero:ask("swapdb", 0, 1))
    assert.matches("not allowed after SWAPDB", zero:ask("get", "k"))
    assert.matches("EXECABORT", zero:ask "exec")
  end)

  it("cannot be swapped if their septa have different options", function()
    pulse("septum", "create", "redis5", "--hyphae", "1")
    assert.matches("^%-ERR .*different options", zero:ask("swapdb", 0, 5))
  end)

  it("transfer a key with its TTL in MOVE and COPY, and send keyspace notifications", function()
    local listener <const> = connect("c", 0)
    zero:ask("zadd", "z", 1, "a")
    zero:ask("pexpireat", "z", 4000000000123)
    listener:ask("psubscribe", "__keyevent@*_[tf]*")
    assert.equal(":1", zero:ask("copy", "z", "copy", "db", 1))
    assert.equal(":1", zero:ask("move", "z", 1))
    assert.equal(":0", zero:ask("exists", "z"))
    assert.equal(":4000000000123", one:ask("pexpiretime", "z"))
    local events <const> = {}
    for i = 1, 3 do events[i] = listener:read():match '@(%d__:[%l_]+)"' end
    table.sort(events)
    assert.same({ "0__:move_from", "1__:copy_to", "1__:move_to" }, events)
  end)

  it("reject MOVE for a key above 12 MiB, and leave the key in place", function()
    local words <const> = {}
    for i = 1, 1 << 17 do words[i] = string.pack("j", math.random(0)) end
    local megabyte <const> = table.concat(words)
    for _ = 1, 13 do zero:ask("rpush", "large", megabyte) end
    assert.matches("^%-ERR .*12 MiB", zero:ask("move", "large", 1))
    assert.same({ ":13", ":0" }, { zero:ask("llen", "large"), one:ask("exists", "large") })
  end)

  it("neither lose nor repeat a write that races with MOVE", function()
    local writer <const> = connect("c", 0)
    for round = 1, 30 do
      local key <const> = "n" .. round
      writer:ask("incr", key)
      zero:send(resp.command { "move", key, "1" })
      for _ = 1, 4 do writer:ask("incr", key) end
      assert.equal(":1", zero:read())
      assert.equal(5, zero:ask("incrby", key, 0):sub(2) + one:ask("incrby", key, 0):sub(2))
    end
  end)

  it("allow MOVE of a hash while its fields are expiring", function()
    one:ask("set", "x", 1)
    zero:ask("eval", "for i = 1, 10000 do redis.call('hsetex', 'h', 'px', i * 4, 'fields', 1, i, 1) end", 0)
    zero:ask("hset", "h", "stays", 1)
    for _ = 1, 2 do
      assert.same({ ":1", ":0" }, { zero:ask("move", "h", 1), zero:ask("exists", "h") })
      assert.same({ ":1", ":0" }, { one:ask("move", "h", 0), one:ask("exists", "h") })
    end
    assert.equal('"1"', zero:ask("hget", "h", "stays"))
    for round = 1, 60 do
      zero:ask("hsetex", round, "px", round % 15 + 1, "fields", 1, "last", 1)
      assert.matches("^:[01]$", zero:ask("move", round, 1))
    end
  end)

  it("lose no write to a hash with field TTLs that races with MOVE", function()
    local writer <const> = connect("c", 0)
    for key = 1, 20 do
      writer:ask("hsetex", key, "ex", 3600, "fields", 1, key % 2 == 0 and "n" or "other", 0)
      zero:send(resp.command { "move", tostring(key), "1" })
      for _ = 1, 4 do writer:ask("hincrby", key, "n", 1) end
      assert.equal(":1", zero:read())
      assert.equal(4, zero:ask("hincrby", key, "n", 0):sub(2) + one:ask("hincrby", key, "n", 0):sub(2))
    end
  end)

  it("stay distinct as the source and destination of a COPY that races with SWAPDB", function()
    for round = 1, 100 do
      zero:ask("set", "k", "A")
      one:ask("set", "k", "B")
      one:send(resp.command { "swapdb", "0", "1" })
      for _ = 1, round % 10 do zero:ask("get", "k") end
      assert.same({ ":1", "+OK" }, { zero:ask("copy", "k", "k", "db", 1, "replace"), one:read() })
      assert.equal(zero:ask("get", "k"), one:ask("get", "k"))
    end
  end)

  it("are both emptied by a FLUSHALL that races with SWAPDB", function()
    zero:ask("eval", "for i = 1, 20000 do redis.call('set', i, 1) end", 0)
    one:ask("set", "k", "v")
    zero:send(resp.command { "flushall" })
    assert.same({ "+OK", "+OK" }, { one:ask("swapdb", 0, 1), zero:read() })
    assert.same({ ":0", ":0" }, { zero:ask "dbsize", one:ask "dbsize" })
  end)

  for _, septum in ipairs { "redis0", "redis1" } do
    it("lose no key if the primary of " .. septum .. " dies during MOVE", function()
      finally(close_cluster)
      local CLIENTS <const>, KEYS <const> = 12, 240
      for key = 1, KEYS do zero:send(resp.command { "set", tostring(key), "v" }) end
      for _ = 1, KEYS do assert.equal("+OK", zero:read()) end
      one:ask "dbsize"
      local primaries <const>, movers <const> = {}, {}
      for _, name in ipairs { "redis0", "redis1" } do primaries[name] = door.primary(cluster, "a", name) end
      for i = 1, CLIENTS do movers[i] = connect(cluster.names[i % 3 + 1], 0) end
      for key = 1, KEYS do movers[key % CLIENTS + 1]:send(resp.command { "move", tostring(key), "1" }) end
      assert.equal(":1", movers[1]:read())
      cluster:stop(primaries[septum], "sigkill")
      local survivor <const> = primaries[septum] == "a" and "b" or "a"
      zero, one = connect(survivor, 0), connect(survivor, 1)
      for _, mover in ipairs(movers) do
        mover:send(resp.command { "quit" })
        helper.wait_until("the moves to end", 120, function() return mover:is_over() end)
      end
      for key = 1, KEYS do assert(zero:ask("get", key) == '"v"' or one:ask("get", key) == '"v"', key) end
    end)
  end

  it("stay swapped after all nodes have crashed", function()
    zero:ask("set", "k", "v")
    assert.equal("+OK", zero:ask("swapdb", 0, 2))
    for _, name in ipairs(cluster.names) do cluster:stop(name, "sigkill") end
    door.start_all(cluster, options)
    for _, name in ipairs(cluster.names) do
      until_listening(name)
      assert.equal("$-1", connect(name, 0):ask("get", "k"))
      assert.equal('"v"', connect(name, 2):ask("get", "k"))
    end
  end)

  it("deny SWAPDB, MOVE and COPY to a user with access to only one of them, "
    .. "and do not swap permissions in SWAPDB", function()
    finally(close_cluster)
    one:ask("set", "k", "v")
    pulse("role", "set", "first", "--", "mycel:read:redis0", "mycel:write:redis0")
    local admin <const> = connect("a", 0)
    assert.equal("+OK", admin:ask("auth", "root", pulse("user", "set", "root", "--role", "admin"):match "root:(%S+)"))
    assert.equal("+OK", zero:ask("auth", "ada", pulse("user", "set", "ada", "--role", "first"):match "ada:(%S+)"))
    assert.matches("^%-NOPERM", zero:ask("swapdb", 0, 1))
    assert.matches("^%-NOPERM", zero:ask("move", "k", 1))
    assert.matches("^%-NOPERM", zero:ask("copy", "k", "k", "db", 1))
    assert.equal("+OK", admin:ask("swapdb", 0, 1))
    assert.equal('"v"', zero:ask("get", "k"))
    zero:ask("select", 1)
    assert.matches("^%-NOPERM", zero:ask("get", "k"))
  end)
end)
