-- Tests what operators and Lua programs see of diskless mode: the report of a restore, a channel that outlives one, and
-- scaling to zero. The simulator checks the guarantees.

local cluster_module <const> = require "spec.support.cluster"
local helper <const> = require "spec.support.helper"
local matrix <const> = require "spec.support.fault_matrix"
local myco <const> = require "mycorrizal"
local socket <const> = require "mycorrizal.io.socket"
local task <const> = require "mycorrizal.task"

describe("a cluster in diskless mode", function()
  local cluster, store

  before_each(function()
    cluster = cluster_module.new { "a", "b", "c" }
    store = ("file:%s/bucket"):format(cluster.folder)
    cluster.options.args = { "--diskless", "--store", store, "--store-lease", "2s" }
  end)
  after_each(function() cluster:close() end)

  local function finding_with(name, words)
    for _, finding in ipairs(assert(matrix.findings(cluster, name))) do
      if finding.finding:find(words, 1, true) then return finding end
    end
  end

  local function loss_finding(name) return finding_with(name, "restored from the object store") end

  local function put_order()
    matrix.pulse(cluster, "a", "septum", "create", "orders", "--level", "object", "--shards", "2")
    matrix.pulse(cluster, "a", "put", "orders", "o:1", "paid")
  end

  it("restores itself from the object store after it loses a majority, and reports the possible data loss", function()
    cluster:start { "a", "b", "c" }
    put_order()
    assert.is_nil(loss_finding "c")
    cluster:stop("a", "sigkill")
    cluster:stop("b", "sigkill")
    helper.wait_until("the restore", 30, function() return cluster:log("c"):find("event=store.restored", 1, true) end)
    cluster:start { "a", "b" }
    assert.matches("paid", cluster:pulse("c", "get", "orders", "o:1").out)
    local loss <const> = loss_finding "a"
    assert.equal("note", loss.level)
    -- Shards upload at different times, so the time of the newest upload would understate the loss.
    assert.matches("each shard lost the writes since its own last upload.*level=object$", loss.finding)
  end)

  it("resumes its backups automatically when the object store's missing directory returns", function()
    cluster:start { "a", "b", "c" }
    put_order()
    local bucket <const> = cluster.folder .. "/bucket"
    assert(os.rename(bucket, bucket .. ".away"))
    helper.wait_until("doctor", 60, function() return finding_with("a", "backups fail") end)
    assert.not_matches("backup claim", finding_with("a", "backups fail").advice)
    assert(os.rename(bucket .. ".away", bucket))
    helper.wait_until("the recovery", 30, function() return not finding_with("a", "backups fail") end)
    matrix.pulse(cluster, "a", "put", "orders", "o:1", "shipped")
  end)

  it("reports no data loss after all nodes stop gracefully and one starts again", function()
    cluster:start { "a", "b", "c" }
    put_order()
    for _, node in pairs(cluster.nodes) do node.process:kill "sigterm" end
    for name in pairs(cluster.nodes) do assert.equal(0, cluster:wait_end(name)) end
    cluster:start { "b" }
    assert.matches("paid", cluster:pulse("b", "get", "orders", "o:1").out)
    assert.is_nil(loss_finding "b")
  end)

  it("accepts a new node after all objects in its bucket were deleted", function()
    cluster:start { "a" }
    put_order()
    local removal <const> = helper.spawn { "find", cluster.folder .. "/bucket", "-type", "f", "-delete" }
    removal:wait_end() -- It can fail for a lease object that the node has just deleted.
    matrix.pulse(cluster, "a", "backup", "now")
    cluster:start { "b" }
    assert.matches("paid", cluster:pulse("b", "get", "orders", "o:1").out)
  end)

  it("shuts down if the object store shows that a second cluster is running with the same incarnation "
    .. "(restore count)", function()
    cluster:start { "a" }
    helper.write(cluster.folder .. "/bucket/cluster/live-1-0000000000000001", "")
    assert.not_equal(0, cluster:wait_end "a")
    assert.matches("another cluster has the same incarnation", cluster:log "a")
  end)

  it("still delivers messages on an open Lua channel after a restore gives the node a new ID", function()
    cluster:start { "a" }
    local node <close> = assert(myco.open { name = "app", cluster = "shop", data = cluster.folder .. "/app",
      diskless = true, store = store, store_lease = "2s" })
    assert(node:ready "30s")
    local received <const> = {}
    local channel <close> = assert(node.hypha:channel("app", function(data) received[#received + 1] = data end))
    cluster:stop("a", "sigkill")
    for event in node.hypha:events { follow = true } do
      if event.kind == "store.restored" then break end
    end
    assert(node:ready "30s")
    assert(channel:send "to the others")
    assert(channel:send("to this node", "app"))
    helper.wait_until("the message", 30, function() return received[1] end)
    assert.same({ "to this node" }, received)
  end)

  describe("that is being restored from the object store", function()
    local function open_node()
      return assert(myco.open { name = "app", cluster = "shop", data = cluster.folder .. "/app", diskless = true,
        store = store, store_lease = "2s", timeout = "30s" })
    end

    -- Forces a restore: writes the ownership record of a competing node that never forms its cluster.
    local function claim_store() helper.write(cluster.folder .. "/bucket/cluster/2", "corrupt") end

    it("makes Lua calls wait until its streams and septa are available again", function()
      local node <close> = open_node()
      assert(node:ready "30s")
      local orders <const> = assert(node.cytoplasm:stream("orders",
        { level = "object", hyphae = 4, subjects = { "o.*" } }))
      local users <const> = assert(node.mycel:septum("users", { kind = "durable", level = "object", hyphae = 16 }))
      local key = "k"
      while users:hypha_of(key) == 0 do key = key .. "k" end
      local shard <const> = users:hypha_of(key)
      assert(orders:commit_offset("billing", 0, 3))
      assert(users:put(key, 1))
      claim_store()
      helper.wait_until("the reset", 30, function() return not node:is_ready() end)
      local published <const> = task.spawn(function() return node.cytoplasm:publish("o.b", 2) end)
      local located <const> = task.spawn(function() return users:hypha_of(key) end)
      local deleted <const> = orders:delete_group "billing"
      assert.same({ deleted = true, shard = shard, published = "integer" },
        { deleted = deleted, shard = located:join(), published = type(published:join()) == "number" and "integer" })
    end)

    it("does not answer a NATS PING before the stream has processed the preceding publishes", function()
      local address <const> = "127.0.0.1:" .. cluster_module.free_ports(1)[1]
      local config <const> = cluster.folder .. "/a.lua"
      helper.write(config, ('return { modules = { { "nats", listen = "%s" } } }'):format(address))
      table.move({ "--config", config }, 1, 2, #cluster.options.args + 1, cluster.options.args)
      cluster:start { "a" }
      local connection <const> = helper.wait_until("NATS", 30, function() return socket.connect(address) end)
      local client <const> = require("spec.nats.requests").connect(address)
      assert.is_nil(client:api("STREAM.CREATE.orders", '{"name":"orders","subjects":["o.*"]}').error)
      client:close()
      assert(connection:read())
      assert(connection:write 'CONNECT {"verbose":false}\r\nSUB reply 1\r\n')
      claim_store()
      local publisher <const> = task.spawn(function()
        while connection:write "PUB o.a reply 1\r\nx\r\nPING\r\n" do task.sleep "5ms" end
      end)
      local replies = ""
      repeat replies = replies .. assert(connection:read()) until replies:find "Stale Connection"
      publisher:cancel()
      connection:close()
      local pongs <const> = select(2, replies:gsub("PONG", ""))
      local results <const> = select(2, replies:gsub("MSG reply", ""))
      assert.is_true(pongs > 0 and results >= pongs, ("%d of %d messages reached the stream"):format(results, pongs))
    end)
  end)

  describe("with a client node", function()
    local function open_client()
      local node <const> = assert(myco.open { client = true, cluster = "shop", join = cluster.nodes.a.listen })
      assert(node:ready "30s")
      return node, assert(node.mycel:septum "orders")
    end

    -- Replaces instance "a" by `successor`. The new cluster changes a value that the client nodes have read.
    local function check_restore(successor)
      cluster:start { "a" }
      put_order()
      local node <close>, orders <const> = open_client()
      local sibling <close> = open_client()
      assert.equal("paid", orders:get "o:1")
      cluster:stop("a", "sigkill")
      cluster:start { successor }
      matrix.pulse(cluster, successor, "put", "orders", "o:1", "shipped")
      helper.wait_until("the client nodes to stop", 20, function()
        assert.is_nil((orders:get("o:1", { timeout = "500ms" })))
        return node:failure() and sibling:failure()
      end)
      assert.equal("EDENIED", node:failure().code)
      assert.matches("open a new one", select(2, orders:get "o:1"))
      assert.matches("open a new one", select(2, node:ready "1s"))
      local reopened <close> = assert(myco.open {
        client = true, cluster = "shop", join = cluster.nodes[successor].listen })
      assert(reopened:ready "30s")
      assert.equal("shipped", assert(reopened.mycel:septum "orders"):get "o:1")
    end

    it("can be discovered by the client through the object store", function()
      cluster:start { "a" }
      local node <close> = assert(myco.open { client = true, cluster = "shop", store = store, join = "store:" })
      assert(node:ready "10s")
    end)

    it("makes the client node fail with EDENIED after the cluster is restored at the "
      .. "same address", function() check_restore "a" end)
    it("makes the client node fail with EDENIED after the cluster is restored at a "
      .. "different address", function() check_restore "b" end)
  end)
end)
