-- Rules of `pulse doctor` for slow and hung disks, long round trips, lost leases and stalled control loops.

local text <const> = require "mycorrizal.text"

---@type pulse.rules
local M <const> = { node = {}, cluster = {} }

local DISK_HUNG_MS <const> = 3000
local SLOW_FSYNC_US <const> = 250000
local LEASE_MAX_MS <const> = 60000
local ROUND_TRIPS_PER_LEASE <const> = 7

local ADVICE_BY_STALLED_CONTROL_LOOP <const> = {
  placement = "check that the placement policy allows enough nodes, and gives the same result when it is evaluated "
    .. "again: pulse policy status",
  handover = "check the CPU, the disk and the network of the shard's nodes: pulse events --all --kind hyphae,node,disk",
  moves = "check the network, the disk and the memory of the nodes that receive replicas: pulse hyphae",
  in_sync = "check the disk and the network of that node, which keeps falling behind, or drain it",
  resharding = "resolve the other findings, or write less until the resharding has finished. To give up, run: pulse "
    .. "septum reshard SEPTUM --cancel",
  drain = "add a node that the placement policy allows and that has space for the shards, or undo the drain",
  voters = "compare `pulse voters` with the voters policy, and check the nodes that should become voters",
  elections = "check that the election policy keeps a leader that it has chosen, and that the preferred candidate "
    .. "stays up: pulse events --all --kind election",
  raft_leader = "check the CPU and the disks of the voters: pulse events --all --kind leader,node,disk",
  topology = "find the node that keeps leaving and joining: pulse events --all --kind member",
  lease = "the load or the latency keeps changing. Keep the longer lease with: pulse lease set DURATION",
}

---@param node pulse.examined
---@return table? timing nil if the node did not respond, or runs an older version
local function timing_stats(node) return node.checkup and node.checkup.timing end

function M.node.disk_error(report, node)
  local timing = timing_stats(node)
  if not timing or not timing.disk_error then return end
  report("problem", "the node " .. timing.disk_error,
    "remove the cause. The node retries every second, and needs no restart")
end

function M.node.disk_hung(report, node)
  local timing = timing_stats(node)
  if not timing then return end
  if timing.disk_wait_ms >= DISK_HUNG_MS then
    report("problem", ("the node's disk has not completed a write for %s")
      :format(text.show_duration(timing.disk_wait_ms)),
      "repair or reattach the volume that holds the node's data directory. If that is not possible, kill the node and "
        .. "replace it")
  elseif timing.disk_hung then
    report("warning", "the node's disk hung a few seconds ago, so it leaves leader roles to any other node",
      "check the volume that holds the node's data directory, and the kernel log. The node can be a leader again once "
        .. "its disk has worked for 10 s")
  end
end

function M.node.disk_slow(report, node)
  local timing = timing_stats(node)
  if not timing or timing.fsync_us < SLOW_FSYNC_US or timing.disk_hung then return end
  report("warning", ("an fsync takes %d ms on the node's disk, which slows down durable writes and failover"):format(
    timing.fsync_us // 1000), "move the node's data directory to a faster volume, or reduce other I/O on that volume")
end

function M.node.lease_lost(report, node)
  local timing = timing_stats(node)
  local lost_count = timing and timing.leases_lost or node.checkup and node.checkup.metrics.mycorrizal_lease_lost_total
    or 0
  if lost_count == 0 then return end
  local advice = "run `pulse events --all --kind lease,node` to see when it happened, then check the machine's load "
    .. "and network at those times"
  if timing and timing.lease_ms < LEASE_MAX_MS then
    advice = ("%s; to tolerate longer pauses: pulse lease set %dms"):format(
      advice, math.min(2 * timing.lease_ms, LEASE_MAX_MS))
  end
  report("warning", ("the node has lost its lease %s %s"):format(
    lost_count == 1 and "once" or lost_count .. " times", timing and "recently" or "since it started"), advice)
end

function M.node.control_loop_stalled(report, node)
  for _, stall in ipairs(node.health and node.health.stalled_loops or {}) do
    report("warning", stall.message, ADVICE_BY_STALLED_CONTROL_LOOP[stall.loop] or "see pulse events --all")
  end
end

-- Warns if network latency has made the cluster lengthen its lease beyond the configured one. It does not warn while
-- any node has event-loop pauses, because round-trip times then do not reflect the network.
function M.cluster.network_slow(report, facts)
  local slowest
  for _, node in ipairs(facts.nodes) do
    local timing = timing_stats(node)
    if timing and (timing.pause_ms or 0) > 0 then return end
    for _, peer in ipairs(timing and timing.lease_ms > timing.lease_minimum_ms and timing.peers or {}) do
      if not slowest or peer.round_trip_us > slowest.peer.round_trip_us then
        slowest = { name = node.member.name, peer = peer, timing = timing }
      end
    end
  end
  if not slowest or ROUND_TRIPS_PER_LEASE * slowest.peer.round_trip_us < 1000 * slowest.timing.lease_minimum_ms then
    return
  end
  report("warning", ("network latency has raised the lease from %d ms to %d ms, which slows down failover. The longest "
    .. "round trip is now %d ms, between %s and %s"):format(slowest.timing.lease_minimum_ms, slowest.timing.lease_ms,
    slowest.peer.round_trip_us // 1000, slowest.name, slowest.peer.name),
    ("check the network. If this latency is expected, accept the longer lease with: pulse lease set %dms")
      :format(slowest.timing.lease_ms))
end

return M
