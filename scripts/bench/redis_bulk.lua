-- The section of scripts/bench/redis for single commands on large values. The CPU time includes the background work
-- that follows a command, so that freeing memory later does not count as a saving.

local report <const> = require "redis_report"
local servers <const> = require "redis_server"
local uv <const> = require "luv"
local workloads <const> = require "redis_workloads"

local M <const> = {}

local RENAMES_MAX <const>, RENAME_NS_MAX <const> = 2000, 500000000 -- per round, whichever is reached first
local SMALL <const>, LARGE <const> = 1000, 200000
local MEMBERS <const>, REMOVED <const> = 300000, 280000

local function rename(server)
  local before_ns <const>, until_ns <const> = server:quiet_cpu_ns(), uv.hrtime() + RENAME_NS_MAX
  local count = 0
  repeat
    server:ask("rename", "z", "renamed")
    server:ask("rename", "renamed", "z")
    count = count + 2
  until count == RENAMES_MAX or uv.hrtime() > until_ns
  return { cpu_us = (server:quiet_cpu_ns() - before_ns) / count / 1000 }
end

local function remove_range(server)
  workloads.create_sorted_set(server, "z", MEMBERS)
  local before_ns <const> = server:quiet_cpu_ns()
  assert(server:ask("zremrangebyscore", "z", 10001, 10000 + REMOVED) == ":" .. REMOVED)
  return { cpu_us = (server:quiet_cpu_ns() - before_ns) / 1000 }
end

-- Each row has new servers, so that it does not pay for the garbage of the row before it.
local function compare(rounds, measure, members)
  local node <close> = servers.node "cache"
  local valkey <close> = servers.valkey "cache"
  if members then
    for _, server in ipairs { node, valkey } do workloads.create_sorted_set(server, "z", members) end
  end
  return report.compare(rounds, node, valkey, measure)
end

local function row(name, result, verdict)
  report.row(name, result.ours.cpu_us, result.theirs.cpu_us, result.ratio.cpu_us, verdict)
end

---@param rounds integer
function M.run(rounds)
  report.header("Single commands on a sorted set", rounds, "Command", "CPU, µs", "Valkey's CPU, µs", "CPU ratio",
    "Goal")
  local small <const> = compare(rounds, rename, SMALL)
  row("`RENAME`, 1,000 members", small, "")
  local large <const> = compare(rounds, rename, LARGE)
  row("`RENAME`, 200,000 members", large,
    report.verdict("≤ twice the CPU of the row above", large.ours.cpu_us <= 2 * small.ours.cpu_us))
  local removed <const> = compare(rounds, remove_range)
  row("`ZREMRANGEBYSCORE`, 280,000 of 300,000 members", removed, report.at_most(removed.ratio.cpu_us, 2))
end

return M
