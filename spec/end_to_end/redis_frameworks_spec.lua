-- A sample of `scripts/interop redis`: frameworks keep working when the primary and then their own node is killed.

local failover <const> = require "spec.support.redis_failover"

describe("through two node failures, with Sentinel,", function()
  it("BullMQ completes every acknowledged job", function()
    local run <close> = failover.new "sentinel"
    run:exercise(failover.node_program "failover_bullmq.js")
    run:check_jobs(0)
  end)

  it("Socket.IO reaches the sockets of all servers", function()
    local run <close> = failover.new "sentinel"
    run:exercise(failover.node_program "failover_socketio.js")
  end)
end)
