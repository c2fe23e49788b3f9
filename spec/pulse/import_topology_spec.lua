-- Tests `pulse import` from Redis replicas, from a Redis Cluster and from Redis 8, and into the septa of the Redis
-- Cluster listener.

local clusters = require "spec.support.cluster"
local helper = require "spec.support.helper"
local json = require "mycorrizal.json"
local rdb = require "spec.support.rdb"
local servers = require "spec.support.redis"
local task = require "mycorrizal.task"

describe("pulse import", function()
  local cluster, ours, sharded, started, running

  local function start(...)
    started[#started + 1] = servers.start("--save", "", "--repl-diskless-sync-delay", "0", ...)
    return started[#started]
  end

  local function wait_for_link(replica, status)
    helper.wait_until("the link to be " .. status, 60, function()
      return replica:ask("info", "replication"):find("master_link_status:" .. status)
    end)
  end

  local function start_replica(master, ...)
    local replica <const> = start("--replicaof", "127.0.0.1", master.port, ...)
    wait_for_link(replica, "up")
    return replica
  end

  local function break_link(replica, master)
    replica:ask("config", "set", "masterauth", "outdated")
    master:ask("client", "kill", "type", "replica")
    wait_for_link(replica, "down")
  end

  local function spawn(...)
    running = helper.spawn { helper.build .. "/bin/pulse", "--connect", cluster.nodes.n1.socket, "import", ... }
  end

  local function finish(status, signal)
    if signal then running:kill(signal) end
    assert.equal(status, task.deadline(120, running.wait_end, running), running.out .. running.err)
    return running
  end

  local function import(status, ...)
    spawn(...)
    return finish(status)
  end

  local function follow(...)
    spawn("--follow", "--replace", ...)
    helper.wait_until("the import to catch up", 60, function()
      assert.is_nil(running.status, running.err)
      return running.out:find "caught up"
    end)
  end

  lazy_setup(function()
    cluster = rdb.start_nodes { "n1" }
    ours, sharded = rdb.connect(cluster.nodes.n1.port), rdb.connect(cluster.nodes.n1.cluster_port)
  end)
  lazy_teardown(function()
    ours:close()
    sharded:close()
    cluster:close()
  end)
  before_each(function()
    started = {}
    ours "FLUSHALL"
    sharded "FLUSHALL"
  end)
  after_each(function()
    if running and not running.status then running:kill "sigkill" end
    for _, server in ipairs(started) do server:stop() end
  end)

  describe("from a Redis replica", function()
    it("follows a replica of a replica, and fails if any replication link is down", function()
      local master <const> = start()
      local middle <const> = start_replica(master)
      local last <const> = start_replica(middle)
      follow(last.url)
      master:ask("set", "k", 1)
      finish(0, "sigterm")
      assert.equal("1", ours("GET", "k"))
      follow(last.url)
      break_link(middle, master)
      master:ask("set", "k", 2)
      assert.matches("received nothing from the master", finish(2, "sigterm").err)
      for _, replica in ipairs { middle, last } do
        assert.matches("link is down", import(2, replica.url, "--replace").err)
      end
    end)

    it("fails if the source changes between master and replica", function()
      local master <const> = start()
      local replica <const> = start_replica(master)
      follow(master.url)
      master:ask "failover"
      assert.matches("has become a replica", finish(2).err)
      wait_for_link(master, "up")
      follow(master.url)
      master:ask("replicaof", "no", "one")
      replica:ask("set", "k", 1)
      assert.matches("has become a master", finish(2, "sigterm").err)
    end)

    it("fails if another replica is promoted, even before the master learns of it", function()
      local master <const> = start()
      for _, source in ipairs { master, start_replica(master) } do
        local other <const> = start_replica(master)
        follow(source.url)
        other:ask("replicaof", "no", "one")
        assert.matches(other.port .. " has become a master", finish(2, "sigterm").err)
      end
    end)

    it("retains the copied keys if the master restarts without its data", function()
      local master <const> = start()
      master:ask("set", "k", 1)
      local replica <const> = start_replica(master)
      follow(replica.url)
      running:kill "sigstop"
      master:kill()
      os.remove(master.folder .. "/dump.rdb")
      master:go_on()
      helper.wait_until("the resynchronization", 60, function() return replica:ask "dbsize" == "0" end)
      running:kill "sigcont"
      finish(2)
      assert.equal("1", ours("GET", "k"))
    end)

    it("reports a timeout if the replica's master stops responding", function()
      local master <const> = start()
      follow(start_replica(master).url)
      master.process:kill "sigstop"
      assert.matches("the server is unreachable: timed out", finish(2, "sigterm").err)
    end)

    it("detects a live master from its replication pings if it may not run INFO on the master", function()
      local master <const> = start("--repl-ping-replica-period", "1")
      local replica <const> = start_replica(master)
      master:ask("acl", "setuser", "default", "-info")
      master:ask("set", "k", 1)
      assert.matches("cannot query the replica's master", import(0, replica.url).err)
      assert.equal("1", ours("GET", "k"))
      follow(replica.url)
      master.process:kill "sigstop"
      assert.matches("received nothing from the master", finish(2, "sigterm").err)
    end)
  end)

  describe("from a Redis Cluster", function()
    local masters, replica

    local function start_member()
      local bus_port <const> = tostring(clusters.free_ports(1)[1])
      local member <const> = start("--cluster-enabled", "yes", "--cluster-port", bus_port)
      if started[2] then started[1]:ask("cluster", "meet", "127.0.0.1", member.port, bus_port) end
      return member
    end

    local function wait_for_all(what, pattern, ...)
      for _, member in ipairs(started) do
        local command <const> = { ... }
        helper.wait_until(what, 60, function() return member:ask(table.unpack(command)):find(pattern) end)
      end
    end

    before_each(function()
      masters, replica = { start_member(), start_member() }, start_member()
      masters[1]:ask("cluster", "addslotsrange", 0, 5000, 16383, 16383)
      masters[2]:ask("cluster", "addslotsrange", 5001, 16382)
      wait_for_all("the cluster", "cluster_state:ok.*known_nodes:3", "cluster", "info")
      replica:ask("cluster", "replicate", masters[1]:ask("cluster", "myid"))
      wait_for_all("the replica", "slave", "cluster", "nodes")
      wait_for_link(replica, "up")
      for i = 1, 20 do masters[1]:ask("-c", "set", "k" .. i, i) end
    end)

    it("reports how many old keys remain in all shards after --replace from an empty source", function()
      for _, tag in ipairs { "{a}", "{b}" } do sharded("SET", tag, 1) end
      assert.matches("redis-slots-* still has 2 keys", import(1, start().url, "--cluster", "--replace").out, 1, true)
    end)

    it("copies and follows all masters, into one database or, with --cluster, into the sharded keyspace", function()
      assert.matches("redis0: 20 keys", import(0, replica.url).out)
      assert.equal("7", ours("GET", "k7"))
      for i = 1, 5 do sharded("SET", "old" .. i, i) end
      assert.matches("already has 5 keys", import(2, masters[1].url, "--cluster").err)
      follow(masters[2].url, "--cluster")
      for _, tag in ipairs { "{a}", "{b}" } do -- They are on different masters, and in different shards.
        masters[1]:ask("-c", "mset", tag .. 1, 1, tag .. 2, 2)
        masters[1]:ask("-c", "eval", "redis.call('rename', KEYS[1], KEYS[2])", 2, tag .. 1, tag .. 3)
        masters[1]:ask("-c", "xgroup", "create", tag .. "s", "g", 0, "mkstream")
        masters[1]:ask("-c", "xadd", tag .. "s", "1-1", "f", "v")
        masters[1]:ask("-c", "xreadgroup", "group", "g", "ada", "streams", tag .. "s", ">")
      end
      masters[2]:tell "MULTI\nDEL {a}2\nRPUSH {a}2 x\nEXEC\n"
      assert.matches("redis-slots-*: 26 keys", finish(0, "sigterm").out, 1, true)
      for i = 1, 20 do assert.equal(tostring(i), sharded("GET", "k" .. i)) end
      assert.same({ false, "2", "1" }, sharded("MGET", "{b}1", "{b}2", "{b}3"))
      assert.same({ "x" }, sharded("LRANGE", "{a}2", 0, -1))
      assert.same({ 1, 1 }, { sharded("XPENDING", "{a}s", "g")[1], sharded("XPENDING", "{b}s", "g")[1] })
    end)

    it("fails if a slot migration or a failover occurs in the source", function()
      follow(masters[2].url)
      masters[1]:ask("cluster", "setslot", 7, "migrating", masters[2]:ask("cluster", "myid"))
      assert.matches("slot 7 .* is being migrated", finish(2).err)
      assert.matches("slot 7 .* is being migrated", import(2, masters[2].url, "--replace").err)
      masters[1]:ask("cluster", "setslot", 7, "stable")
      follow(masters[2].url)
      replica:ask("cluster", "failover")
      assert.matches("failover", finish(2).err)
    end)
  end)

  it("copies every data type into the Redis Cluster listener, from a server and from an RDB file", function()
    local server <const> = start()
    local source <close> = rdb.connect(server.port)
    rdb.fill(source)
    source "SAVE"
    import(0, server.url, "--cluster")
    assert.same({ source "DBSIZE", 0 }, { sharded "DBSIZE", ours "DBSIZE" })
    sharded("SET", "old", "v")
    import(0, server.folder .. "/dump.rdb", "--cluster", "--replace")
    rdb.assert_same(source, sharded)
  end)

  it("reports Redis 8 arrays and idempotency IDs as unsupported, and imports the rest", function()
    local server <close> = servers.start_program "build/redis8/bin/redis-server"
    local source <close> = rdb.connect(server.port)
    source("XADD", "orders", "IDMP", "shop", "order-1", "*", "f", "v")
    source("XADD", "plain", "*", "f", "v")
    for i = 1, 5 do
      source("ARSET", "array" .. i, i * 100000, 7, "1.5", "s", ("x"):rep(100))
      if i % 2 == 0 then source("ARINSERT", "array" .. i, "v") end
      source("EXPIRE", "array" .. i, 1000)
      source("SET", i, i)
    end
    source "SAVE"
    for _, from in ipairs { server.url, server.folder .. "/dump.rdb" } do
      local done <const>, named <const> = import(1, from, "--replace", "--json"), {}
      for i, item in ipairs(json.decode(done.out).not_taken) do named[i] = item.key end
      table.sort(named)
      assert.same({ "array1", "array2", "array3", "array4", "array5", "orders" }, named)
      assert.matches("data of key 'orders'[^\n]*XADD IDMP", done.err)
      assert.same({ 7, 1 }, { ours "DBSIZE", ours("XLEN", "orders") })
      for i = 1, 5 do assert.equal(-1, ours("TTL", i)) end
    end
  end)
end)
