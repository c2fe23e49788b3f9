-- Tests a node's memory limit. The node must stay under the limit, accept commands that free memory, release memory
-- after deletions, respect the limits of its replicas, and restart within the limit.

local cluster_of <const> = require "spec.support.cluster"
local helper <const> = require "spec.support.helper"
local resp <const> = require "spec.support.resp"

local MIB <const> = 1 << 20
local LIMIT <const> = 64 * MIB
local VALUE <const> = ("x"):rep(400000)
local COUNT <const> = 2 * LIMIT // #VALUE -- more values than fit under the limit

-- Skip under a sanitizer, whose overhead counts towards the node's memory and is not released when the node frees data.
local it <const> = (helper.build:find "asan" or helper.build:find "tsan") and pending or it

local function spawn(cluster, name, limit)
  local config <const> = 'return { modules = { { "redis", listen = "127.0.0.1:0", timeout = "20s" } } }'
  local path <const> = helper.write(("%s/%s.lua"):format(cluster.folder, name), config)
  helper.write(cluster.nodes[name].log, "")
  cluster:spawn(name, { args = { "--config", path, "--memory", tostring(limit or LIMIT), "--lease", "2s" } })
end

local function connect(cluster, name)
  cluster:wait_ready(name)
  return resp.connect(helper.wait_until("the module to listen", 60, function()
    return cluster:log(name):match "listening on redis://(%S+)"
  end))
end

local function start(names, limits)
  local cluster <const> = cluster_of.new(names, { expect = #names })
  for _, name in ipairs(names) do spawn(cluster, name, limits and limits[name]) end
  for _, name in ipairs(names) do cluster:wait_ready(name) end
  return cluster
end

local function pulse(cluster, ...)
  local ended <const> = cluster:pulse("a", ...)
  assert(ended.status == 0, ended.err)
  return ended.out
end

-- Returns a node's peak resident memory, minus the file mappings that are currently resident.
local function peak(cluster, name)
  local file <close> = assert(io.open(("/proc/%d/status"):format(cluster.nodes[name].process.pid)))
  local status <const> = file:read "a"
  return (status:match "VmHWM:%s*(%d+)" - status:match "RssFile:%s*(%d+)") * 1024
end

local function info(client, field) return tonumber(client:ask("info", "memory"):match(field .. ":(%d+)")) end

-- Writes until one write is rejected. Returns how many were accepted, and the error.
local function fill(write)
  for i = 1, COUNT * 2 do
    local reply <const> = write(i)
    if reply:find "^%-" then return i - 1, reply end
  end
  error "no write was rejected"
end

local function fill_keys(client) return fill(function(i) return client:ask("set", "key:" .. i, VALUE) end) end

-- Returns database 0's shard once this many of its replicas are in sync.
local function in_sync(cluster, asked, count)
  return helper.wait_until(count .. " copies in sync", 30, function()
    for _, hypha in ipairs(cluster:ask(asked, "hyphae") or {}) do
      if hypha.septum == "redis0" and #hypha.in_sync == count then return hypha end
    end
  end)
end

local function create_database(cluster, ...)
  pulse(cluster, "septum", "create", "redis0", "--hyphae", "1", "--types", "yes", ...)
end

describe("a node with a memory limit", function()
  it("rejects writes with OOM, reports its usage in INFO and doctor, and frees memory after deletions", function()
    local cluster <const> = start { "a" }
    finally(function() cluster:close() end)
    local client <close> = connect(cluster, "a")
    local stored <const>, reply <const> = fill_keys(client)
    assert.matches("OOM .*%-%-memory", reply)
    assert.is_true(stored * #VALUE > LIMIT // 3)
    assert.equal(LIMIT, info(client, "maxmemory"))
    assert.matches(tostring(LIMIT), client:ask("config", "get", "maxmemory"))
    assert.is_true(info(client, "used_memory") > LIMIT // 2)
    assert.matches("of its memory limit of 64", cluster:pulse("a", "doctor").out)
    assert.equal(":" .. #VALUE, client:ask("strlen", "key:1"))
    for i = 1, stored do assert.equal(":1", client:ask("del", "key:" .. i)) end
    helper.wait_until("the memory to return", 20, function() return info(client, "used_memory") < LIMIT // 4 end)
    assert.equal("+OK", client:ask("set", "again", VALUE))
  end)

  it("counts each COPY of a collection at its full size, although the copies share memory until a restart", function()
    local cluster <const> = start { "a" }
    finally(function() cluster:close() end)
    local client <close> = connect(cluster, "a")
    for i = 1, 10 do client:ask("hset", "hash", i, VALUE) end
    local copies = 0
    local reply
    repeat
      copies, reply = copies + 1, client:ask("copy", "hash", "copy:" .. copies)
    until reply ~= ":1" or copies > 40
    assert.matches("^%-OOM", reply)
    assert.is_true(copies > 3 and copies * 10 * #VALUE < LIMIT)
    assert.equal("+OK", client:ask("rename", "hash", "renamed"))
  end)

  it("rejects additions to collections, streams and job queues when full, but accepts removals", function()
    local cluster <const> = start { "a" }
    finally(function() cluster:close() end)
    local client <close> = connect(cluster, "a")
    client:ask("hset", "hash", "a", 1, "b", 2)
    client:ask("zadd", "scores", 1, "a", 2, "b")
    client:ask("xadd", "events", "1-1", "n", 1)
    client:ask("xadd", "events", "1-2", "n", 2)
    client:ask("xgroup", "create", "events", "workers", 0)
    pulse(cluster, "stream", "create", "orders")
    pulse(cluster, "stream", "publish", "orders", "orders.1", "first")
    pulse(cluster, "-e", 'assert(jobs:push("mails", "first"))')
    local _, reply <const> = fill(function() return client:ask("rpush", "list", VALUE) end)
    assert.matches("OOM", reply)

    -- Temporary buffers make the usage fluctuate, so refill the node to its limit before each write under test.
    local round = 0
    local function when_full(act, ...)
      round = round + 1
      fill(function(i) return client:ask("set", ("filler:%d:%d"):format(round, i), VALUE) end)
      return act(...)
    end
    local function ask(...) return when_full(client.ask, client, ...) end
    local function rejects(act, ...)
      for _ = 1, 5 do
        local result <const> = when_full(act, ...)
        if (result.err or result):find "memory limit" then return true end
      end
      return false
    end
    -- Each attempt adds a field, because overwriting the field of an accepted attempt would not grow the hash.
    assert.is_true(rejects(function() return client:ask("hset", "hash", "field:" .. round, VALUE) end))
    assert.is_true(rejects(client.ask, client, "xadd", "events", "*", "n", 3))
    assert.is_true(rejects(cluster.pulse, cluster, "a", "stream", "publish", "orders", "orders.2", "second"))
    assert.is_true(rejects(cluster.pulse, cluster, "a", "-e", 'assert(jobs:push("mails", "second"))'))

    assert.equal(":1", ask("hdel", "hash", "a"))
    assert.matches('"a"', ask("zpopmin", "scores"))
    assert.equal("+OK", ask("rename", "hash", "a much longer name"))
    assert.equal(":1", ask("expire", "scores", 1000))
    assert.matches("1%-1", ask("xreadgroup", "group", "workers", "w", "count", 1, "streams", "events", ">"))
    assert.equal(":1", ask("xack", "events", "workers", "1-1"))
    assert.equal(":1", ask("xdel", "events", "1-1"))
    assert.matches("first", when_full(pulse, cluster, "fetch", "orders", "billing"))
    when_full(pulse, cluster, "-e", [[
      local worker = jobs:work("mails", function() end)
      repeat task.sleep("10ms") until #jobs:list("mails") == 0
      worker:close()]])
    assert.equal("+OK", ask("ltrim", "list", 0, 0))
  end)

  it("evicts from a cache that has no size limit, but retains a frequently read key", function()
    local cluster <const> = start { "a" }
    finally(function() cluster:close() end)
    create_database(cluster, "--kind", "cache")
    local client <close> = connect(cluster, "a")
    for i = 1, COUNT do
      assert.equal("+OK", client:ask("set", "key:" .. i, VALUE))
      assert.equal(":" .. #VALUE, client:ask("strlen", "key:1"))
    end
    assert.is_true(tonumber(client:ask("dbsize"):sub(2)) * #VALUE > LIMIT // 4)
    assert.is_true(peak(cluster, "a") < LIMIT)

    assert.matches("maxmemory_policy:allkeys%-lfu", client:ask("info", "memory"))

    -- The node also evicts cache entries to make room for durable data.
    assert.equal("+OK", client:ask("select", 1))
    for i = 1, LIMIT // 4 // #VALUE do
      helper.wait_until("the cache to shrink", 20, function() return client:ask("set", "key:" .. i, VALUE) == "+OK" end)
    end
  end)

  it("stops counting the data of a deleted septum", function()
    local cluster <const> = start { "a" }
    finally(function() cluster:close() end)
    local client <close> = connect(cluster, "a")
    pulse(cluster, "septum", "create", "pages")
    pulse(cluster, "-e", 'assert(assert(mycel:septum("pages")):put("key", ("x"):rep(1000000)))')
    helper.wait_until("the data to count", 20, function() return info(client, "used_memory_dataset") > 1000000 end)
    pulse(cluster, "-e", 'task.sleep("3s")') -- Wait until the septum's shards are idle.
    pulse(cluster, "septum", "delete", "pages", "--yes")
    helper.wait_until("the data to go", 20, function() return info(client, "used_memory_dataset") < 1000000 end)
  end)

  it("evicts cache entries so that a replica with a lower limit stays under that limit", function()
    local cluster <const> = start({ "a", "b" }, { a = 16 * LIMIT, b = 16 * LIMIT })
    finally(function() cluster:close() end)
    create_database(cluster, "--kind", "cache", "--replicas", "1")
    local primary <const> = in_sync(cluster, "a", 2).primary
    local replica <const> = primary == "a" and "b" or "a"
    cluster:stop(replica, "sigkill")
    spawn(cluster, replica, LIMIT)
    cluster:wait_ready(replica)
    in_sync(cluster, primary, 2)
    local client <close> = connect(cluster, primary)
    for i = 1, COUNT do assert.equal("+OK", client:ask("set", "key:" .. i, VALUE)) end
    assert.is_true(peak(cluster, replica) < LIMIT)
  end)

  it("rejects writes that a replica with a lower limit cannot store, "
    .. "and stays under its limit after a failover", function()
    local limits <const> = { a = 2 * LIMIT, b = 2 * LIMIT, c = 2 * LIMIT }
    local cluster <const> = start({ "a", "b", "c" }, limits)
    finally(function() cluster:close() end)
    create_database(cluster, "--replicas", "2")
    local primary <const> = in_sync(cluster, "a", 3).primary
    local small <const> = primary == "c" and "b" or "c"
    limits[small] = LIMIT * 3 // 2
    cluster:stop(small, "sigkill")
    spawn(cluster, small, limits[small])
    local client <close> = connect(cluster, small)
    in_sync(cluster, primary, 3)
    local stored <const>, reply <const> = fill_keys(client)
    assert.matches("OOM .*the replica on " .. small, reply)

    assert.is_true(peak(cluster, primary) < limits[primary])
    cluster:stop(primary, "sigkill")
    helper.wait_until("a new primary", 30, function() return client:ask("dbsize") == ":" .. stored end)
    -- Write more than the log retains, so that the old primary needs a full snapshot to catch up.
    for i = 1, stored // 2 do assert.equal("+OK", client:ask("set", "key:" .. i, VALUE)) end
    -- The data fills the small node, so an equal limit might not admit a new replica. Two copies still do not fit.
    limits[primary] = limits[small] + 4 * MIB
    spawn(cluster, primary, limits[primary])
    local restarted <close> = connect(cluster, primary)
    in_sync(cluster, small, 3)
    assert.equal(":" .. stored, restarted:ask "dbsize")
    assert.is_true(peak(cluster, primary) < limits[primary])
    assert.is_true(peak(cluster, small) < limits[small])
  end)
end)

describe("a Redis database with a size limit", function()
  it("rejects COPY when it is full, but accepts RENAME and LPOP", function()
    local cluster <const> = start { "a" }
    finally(function() cluster:close() end)
    create_database(cluster, "--size", "2MiB")
    local client <close> = connect(cluster, "a")
    local stored <const>, reply <const> = fill(function() return client:ask("rpush", "list", VALUE) end)
    assert.matches("OOM .*is full", reply)
    assert.matches("^%-", client:ask("copy", "list", "second"))
    assert.equal("+OK", client:ask("rename", "list", "renamed"))
    pulse(cluster, "septum", "alter", "redis0", "size=1MiB")
    client:ask("lpop", "renamed")
    assert.equal(":" .. stored - 1, client:ask("llen", "renamed"))
  end)

  it("evicts as many keys as one large write needs, but not the list that the write appends to", function()
    local cluster <const> = start { "a" }
    finally(function() cluster:close() end)
    create_database(cluster, "--kind", "cache", "--size", "512KiB", "--eviction", "lru")
    local client <close> = connect(cluster, "a")
    assert.equal(":1", client:ask("rpush", "list", "first"))
    for i = 1, 1000 do client:ask("set", "key:" .. i, VALUE:sub(1, 400)) end
    assert.equal(":2", client:ask("rpush", "list", VALUE))
    assert.equal('"first"', client:ask("lindex", "list", 0))
  end)
end)
