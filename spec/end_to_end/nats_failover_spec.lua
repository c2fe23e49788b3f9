-- A sample of `scripts/interop nats`.

local failover <const> = require "spec.support.nats_failover"

describe("when the primary and then its own node is killed, the JavaScript NATS client over WebSocket", function()
  it("loses no acknowledged job, key, deletion or object", function()
    local run <close> = failover.new "ws"
    run:begin(failover.javascript())
    run:kill_primary "JOBS"
    run:kill_client_node()
    run:check_writes()
  end)
end)
