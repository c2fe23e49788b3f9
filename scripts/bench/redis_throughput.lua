-- The sections of scripts/bench/redis that use valkey-benchmark as their load.

local helper <const> = require "spec.support.helper"
local report <const> = require "redis_report"
local servers <const> = require "redis_server"
local workloads <const> = require "redis_workloads"

local M <const> = {}

local KEYS <const>, CLIENTS <const>, PIPELINE <const> = 100000, 50, 16

local function load(server, workload, options)
  local before_ns <const> = server:cpu_ns()
  local process <const> = helper.spawn {
    servers.VALKEY_BIN .. "valkey-benchmark", "-p", server.port, "--csv", "-r", tostring(KEYS),
    "-c", tostring(options.clients or CLIENTS), "-P", tostring(options.pipeline or 1), "-n", tostring(options.count),
    table.unpack(workload.words),
  }
  assert(process:wait_end() == 0, ("%s failed: %s"):format(workload.name, process.err))
  local cpu_ns <const> = server:cpu_ns() - before_ns
  -- The last seven columns are: requests per second, and the mean, minimum, p50, p95, p99 and maximum latency.
  local columns <const> = '"([%d.]+)"' .. (',"[%d.]+"'):rep(4) .. ',"([%d.]+)","[%d.]+"%s*$'
  local rate <const>, p99_ms <const> = process.out:match(columns)
  assert(rate, "unexpected output of valkey-benchmark: " .. process.out)
  return { rate = tonumber(rate), p99_ms = tonumber(p99_ms), cpu_us = cpu_ns / options.count / 1000 }
end

local function header(caption, rounds)
  report.header(caption, rounds, "Command", "Throughput ratio", "p99 ratio", "CPU, µs", "Valkey's CPU, µs",
    "CPU ratio", "Goal")
end

-- Prints one row, and returns its CPU ratio. `goal` is the highest CPU ratio, or a function that judges all ratios.
local function compare(rounds, node, valkey, workload, options)
  local function measure(server) return load(server, workload, options) end
  local result <const> = report.compare(rounds, node, valkey, measure)
  local ratio <const>, goal <const> = result.ratio, options.goal
  report.row(("`%s`%s"):format(workload.name, options.note or ""), ratio.rate, ratio.p99_ms, result.ours.cpu_us,
    result.theirs.cpu_us, ratio.cpu_us, type(goal) == "number" and report.at_most(ratio.cpu_us, goal) or goal(ratio))
  return ratio.cpu_us
end

--- GET and SET on a cache that holds all keys. These rows also have goals for throughput and p99.
---@param rounds integer
function M.getset(rounds)
  local node <close> = servers.node "cache"
  local valkey <close> = servers.valkey "cache"
  for _, server in ipairs { node, valkey } do
    load(server, workloads.named "SET", { count = 10 * KEYS, pipeline = PIPELINE })
  end
  header("GET and SET on a cache", rounds)
  local rows <const> = { { "GET", 1, 0.95 }, { "SET", 1, 0.95 }, { "GET", PIPELINE, 0.6 }, { "SET", PIPELINE, 0.7 } }
  for _, row in ipairs(rows) do
    local name <const>, pipeline <const>, cpu_max <const> = table.unpack(row)
    compare(rounds, node, valkey, workloads.named(name), {
      pipeline = pipeline, count = pipeline > 1 and 300000 or 30000, note = pipeline > 1 and ", pipelined" or nil,
      goal = function(ratio)
        return report.verdict(("CPU ≤ %g, throughput ≥ 0.95, p99 ≤ 1"):format(cpu_max),
          ratio.cpu_us <= cpu_max and ratio.rate >= 0.95 and ratio.p99_ms <= 1)
      end,
    })
  end
end

--- The 15 common commands on a cache, pipelined.
---@param rounds integer
function M.commands(rounds)
  local node <close> = servers.node "cache"
  local valkey <close> = servers.valkey "cache"
  header("Common commands on a cache, pipelined", rounds)
  local options <const> = { count = 64000, pipeline = PIPELINE, goal = 1.25 }
  local product = 1
  for _, workload in ipairs(workloads.COMMANDS) do
    product = product * compare(rounds, node, valkey, workload, options)
  end
  local mean <const> = product ^ (1 / #workloads.COMMANDS)
  report.row("Geometric mean", "", "", "", "", mean, report.at_most(mean, 0.85))
end

--- Small edits of a string of 1 MB.
---@param rounds integer
function M.strings(rounds)
  local node <close> = servers.node "cache"
  local valkey <close> = servers.valkey "cache"
  for _, server in ipairs { node, valkey } do server:ask(table.unpack(workloads.CREATE_LARGE_STRING)) end
  header("Edits of a string of 1 MB, pipelined", rounds)
  for _, workload in ipairs(workloads.LARGE_STRING) do
    compare(rounds, node, valkey, workload, { count = 16000, pipeline = PIPELINE, goal = 2 })
  end
end

--- The default durable database beside `appendfsync always`.
---@param rounds integer
function M.durable(rounds)
  local node <close> = servers.node "durable"
  local valkey <close> = servers.valkey "durable"
  header("The default durable database beside `appendfsync always`, not pipelined", rounds)
  for _, name in ipairs { "SET", "GET", "HSET", "LPUSH", "ZADD", "XADD", "EVAL" } do
    compare(rounds, node, valkey, workloads.named(name), { count = 20000, goal = 1 })
  end
  local one_client <const> = { count = 1500, clients = 1, goal = 1, note = ", one client" }
  compare(rounds, node, valkey, workloads.named "SET", one_client)
end

return M
