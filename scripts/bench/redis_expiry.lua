-- The section of scripts/bench/redis that measures how late `expired` notifications arrive, and what expiry costs.

local loop <const> = require "mycorrizal.io.loop"
local report <const> = require "redis_report"
local resp <const> = require "spec.support.resp"
local servers <const> = require "redis_server"
local task <const> = require "mycorrizal.task"

local M <const> = {}

local OTHER_KEYS <const>, PROBES <const>, WAIT_S <const> = 1000000, 50, 2
local DELAY_MS_MAX <const> = 250

-- Name, and the arguments of SET that follow the value of key i.
local OTHERS <const> = {
  { "No TTL", function() end },
  { "A TTL of one day", function() return "ex", "86400" end },
  { "10,000 expire each second", function(i) return "px", tostring(1000 + i // 10) end },
}

local function write_commands(path, ttl_arguments)
  local file <close> = assert(io.open(path, "wb"))
  for i = 1, OTHER_KEYS do assert(file:write(resp.command { "set", "key:" .. i, "v", ttl_arguments(i) })) end
end

--- Sets keys that expire 20 ms apart. A notification that takes longer than WAIT_S counts as taking that long.
---@param server bench.server
---@return bench.sample
local function measure(server)
  local subscriber <close> = resp.connect("127.0.0.1:" .. server.port)
  server:ask("config", "set", "notify-keyspace-events", "Kx")
  subscriber:ask("psubscribe", "__keyspace@0__:probe:*")
  local due_ms <const>, delays <const> = {}, {}
  local cpu_before <const>, started_ms <const> = server:cpu_ns(), loop.now_ms()
  for i = 1, PROBES do
    due_ms[i] = loop.now_ms() + 500 + 20 * i
    server:ask("set", "probe:" .. i, "v", "px", 500 + 20 * i)
  end
  task.deadline(1.5 + WAIT_S, function()
    while #delays < PROBES do
      local i <const> = tonumber(subscriber:read():match "probe:(%d+)")
      delays[#delays + 1] = math.max(loop.now_ms() - due_ms[i], 1)
    end
  end)
  local cpu_percent <const> = (server:cpu_ns() - cpu_before) / (loop.now_ms() - started_ms) / 1e4
  for i = #delays + 1, PROBES do delays[i] = WAIT_S * 1000 end
  table.sort(delays)
  return { median = delays[PROBES // 2], highest = delays[PROBES], cpu = cpu_percent }
end

---@param rounds integer
function M.run(rounds)
  local commands <const> = os.tmpname()
  local _ <close> = setmetatable({}, { __close = function() os.remove(commands) end })
  report.header("Delay of `expired` among a million keys, up to 2,000 ms", rounds,
    "The other keys", "Median, ms", "Highest, ms", "CPU, %", "Valkey's median, ms", "Valkey's CPU, %", "Goal")
  for _, others in ipairs(OTHERS) do
    write_commands(commands, others[2])
    local result <const> = report.compare(rounds, servers.node, servers.valkey, function(start)
      local server <close> = start "cache"
      server:pipe(commands)
      task.sleep "1s"
      return measure(server)
    end)
    report.row(others[1], result.ours.median, result.ours.highest, result.ours.cpu, result.theirs.median,
      result.theirs.cpu, report.at_most(result.ours.highest, DELAY_MS_MAX))
  end
end

return M
