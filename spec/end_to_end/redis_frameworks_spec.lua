-- Runs some scenarios of `scripts/interop redis`: frameworks must continue after the database's primary and then the
-- node that they are connected to are killed.

local failover <const> = require "spec.support.redis_failover"
local helper <const> = require "spec.support.helper"

describe("with Redis Sentinel, while two nodes fail in turn,", function()
  it("BullMQ completes every acknowledged job", function()
    local run <close> = failover.new "sentinel"
    run:exercise(failover.node_program "failover_bullmq.js")
    run:check_jobs(0)
  end)

  it("Socket.IO resumes broadcasting to the clients of all its servers", function()
    local run <close> = failover.new "sentinel"
    run:exercise(failover.node_program "failover_socketio.js")
  end)
end)

describe("the Redis Cluster listener", function()
  it("reports nodes that own no hash slots as replicas, so that clients keep them in their list of nodes", function()
    local run <close> = failover.new("cluster", 1)
    local function count(subcommand, pattern) return (select(2, run:ask("cluster", subcommand):gsub(pattern, ""))) end
    run:start(run.cluster.names)
    helper.wait_until("all nodes to be known", 60, function() return count("nodes", "connected") == 3 end)
    assert.equal(3, count("slots", "127.0.0.1"))
    assert.equal(1, count("shards", '"slots"'))
    assert.equal(2, count("shards", '"role" "replica"'))
    local nodes <const> = run:ask("cluster", "nodes")
    assert.equal(2, select(2, nodes:gsub("slave " .. nodes:match "(%x+) %S+ %S*master", "")))
  end)
end)
