-- INFO and MEMORY STATS. Clients call INFO when they connect, for example to check the version or wait for loading:0.

local databases <const> = require "redis.databases"
local health <const> = require "redis.health"
local loop <const> = require "mycorrizal.io.loop"
local mycorrizal <const> = require "mycorrizal"
local platform <const> = require "mycorrizal.io.platform"
local reply <const> = require "redis.reply"
local shard_listing <const> = require "mycorrizal.mycel.shard_listing"
local task <const> = require "mycorrizal.task"

local M <const> = {}

local OS_NAMES <const> = { linux = "Linux", macos = "Darwin", windows = "Windows" }

local SECTION_NAMES <const> = {
  "server", "clients", "memory", "persistence", "stats", "replication", "cpu", "commandstats", "errorstats", "cluster",
  "keyspace",
}
local SECTION_TITLES <const> = { cpu = "CPU" }
local COUNTER_NAMES <const> = { "keyspace_hits", "keyspace_misses", "expired_keys", "evicted_keys" }

--- Returns the options of a database's septum, or an empty table if the septum does not exist yet.
function M.septum_options(self, database)
  return shard_listing.options_of(self.node:inspect("septa/" .. self.septa[database + 1]))
end

local POLICY_BY_EVICTION <const> = { lru = "allkeys-lru", none = "noeviction" }

--- Returns the value of maxmemory-policy. Only a cache evicts keys.
function M.eviction_policy(self)
  local options <const> = M.septum_options(self, 0)
  if options.kind ~= "cache" then return "noeviction" end
  return POLICY_BY_EVICTION[options.eviction] or "allkeys-lfu"
end

-- Queries the primary of a database for its statistics. Returns nil if the database does not exist. An unavailable
-- database retains its last statistics, because monitoring tools treat a missing database as empty.
local function read_database_stats(self, database)
  local response = databases.query(self, database, "keystats")
  if response == "" then -- The database is not open on this node yet.
    databases.open_for_server(self, database, false)
    response = databases.query(self, database, "keystats")
  end
  -- A primary that runs an older release lacks `keystats`, so only the keys are counted.
  if response:find "^%-ERR unknown command" then response = databases.query(self, database, "dbsize") end
  if response == "" then return nil end
  if not response:find "^[*:]" then return (self.last_stats or {})[database] end
  local reply_integers = {}
  for digits in response:gmatch ":(%d+)" do reply_integers[#reply_integers + 1] = math.tointeger(tonumber(digits)) end
  local stats = { keys = reply_integers[1], expires = reply_integers[2] or 0, average_ttl = reply_integers[3] or 0 }
  for i, name in ipairs(COUNTER_NAMES) do stats[name] = reply_integers[3 + i] or 0 end
  return stats
end

-- Returns the statistics of the databases, by number. They are read concurrently, and only once for each INFO.
local function all_database_stats(self, request)
  if request.databases then return request.databases end
  if request.problem then return self.last_stats or {} end
  local stats_by_database, readers = {}, {}
  for database = 0, #self.septa - 1 do
    if not self.cluster_nodes or self.server:placement(database) == self.id then
      readers[#readers + 1] =
        task.spawn(function() stats_by_database[database] = read_database_stats(self, database) end)
    end
  end
  for _, reader in ipairs(readers) do reader:join() end
  request.databases, self.last_stats = stats_by_database, stats_by_database
  return stats_by_database
end

local function format_bytes(bytes)
  if bytes < 1024 then return bytes .. "B" end
  local value, unit = bytes / 1024, 1
  while value >= 1024 and unit < 5 do value, unit = value / 1024, unit + 1 end
  return ("%.2f%s"):format(value, ("KMGTP"):sub(unit, unit))
end

local info_sections <const> = {}

---@param self redis.server
function info_sections.server(self)
  local uptime_s <const> = (loop.now_ms() - self.started_ms) // 1000 | 0
  return {
    { "redis_version", self.native.version }, { "redis_mode", self.cluster_nodes and "cluster" or "standalone" },
    { "mycorrizal_version", mycorrizal.version },
    { "node", self.node.name }, { "arch_bits", string.packsize "T" * 8 }, { "tcp_port", self.address:match "%d+$" },
    { "uptime_in_seconds", uptime_s }, { "uptime_in_days", uptime_s // 86400 }, { "run_id", self.run_id },
    { "process_id", self.native.process_id }, { "os", OS_NAMES[platform.name] or platform.name },
    { "server_time_usec", loop.wall_ms() * 1000 // 1 | 0 },
  }
end

---@param self redis.server
function info_sections.clients(self)
  local counts <const> = self.server:counts()
  return {
    { "connected_clients", counts.open }, { "blocked_clients", counts.waiting }, { "maxclients", counts.most },
    { "pubsub_clients", counts.subscribers }, { "tracking_clients", counts.tracking },
    { "total_blocking_keys", counts.awaited }, { "total_blocking_keys_on_nokey", counts.awaited_by_groups },
  }
end

function M.node_metrics(self)
  local metrics = {}
  for _, metric in ipairs(self.node:inspect "metrics" or {}) do metrics[metric.name] = metric.value end
  return metrics
end

---@param self redis.server
function info_sections.memory(self)
  local metrics <const> = M.node_metrics(self)
  local used_bytes <const>, limit <const> = metrics.mycorrizal_memory_used_bytes, metrics.mycorrizal_memory_limit_bytes
  local resident_bytes <const> = loop.memory()
  self.peak_bytes = math.max(self.peak_bytes or 0, used_bytes) -- the peak among the samples that INFO has taken
  return {
    { "used_memory", used_bytes }, { "used_memory_human", format_bytes(used_bytes) },
    { "used_memory_rss", resident_bytes }, { "used_memory_rss_human", format_bytes(resident_bytes) },
    { "used_memory_peak", self.peak_bytes }, { "used_memory_peak_human", format_bytes(self.peak_bytes) },
    { "used_memory_peak_perc", ("%.2f%%"):format(100 * used_bytes / math.max(self.peak_bytes, 1)) },
    { "used_memory_dataset", metrics.mycorrizal_data_bytes }, { "maxmemory", limit },
    { "maxmemory_human", format_bytes(limit) }, { "maxmemory_policy", M.eviction_policy(self) },
    { "mem_fragmentation_ratio", ("%.2f"):format(resident_bytes / math.max(used_bytes, 1)) },
  }
end

function info_sections.persistence(self, request)
  return {
    { "loading", request.problem and 1 or 0 }, { "aof_enabled", M.septum_options(self, 0).kind == "cache" and 0 or 1 },
    { "rdb_bgsave_in_progress", 0 }, { "aof_rewrite_in_progress", 0 },
  }
end

-- Returns the average rate since the previous sample. INFO takes at most one sample per second.
local function commands_per_second(self, command_count)
  local now_ms <const> = loop.now_ms()
  local last_sample <const> = self.sample or { ms = self.started_ms, commands = 0 }
  if now_ms - last_sample.ms < 1000 and last_sample.rate then return last_sample.rate end
  local rate <const> = (command_count - last_sample.commands) * 1000 // math.max(now_ms - last_sample.ms, 1) // 1 | 0
  self.sample = { ms = now_ms, commands = command_count, rate = rate }
  return rate
end

-- Sums a counter over all databases, minus its values at the last CONFIG RESETSTAT. If a counter is now below that
-- value, a new primary has started counting from zero, so nothing is subtracted.
local function sum_counter(self, stats_by_database, name)
  local sum = 0
  for database, stats in pairs(stats_by_database) do
    local baseline <const> = self.baselines and self.baselines[database]
    if baseline and baseline[name] > stats[name] then baseline[name] = 0 end
    sum = sum + stats[name] - (baseline and baseline[name] or 0)
  end
  return sum
end

---@param self redis.server
function info_sections.stats(self, request)
  local stats_by_database <const> = all_database_stats(self, request)
  local counts <const> = self.server:counts()
  local lines <const> = {
    { "total_connections_received", counts.connections }, { "total_commands_processed", counts.commands },
    { "instantaneous_ops_per_sec", commands_per_second(self, counts.commands) },
    { "total_net_input_bytes", counts.bytes_in }, { "total_net_output_bytes", counts.bytes_out },
    { "rejected_connections", counts.refused }, { "pubsub_channels", counts.channels },
    { "pubsub_patterns", counts.patterns }, { "pubsubshard_channels", counts.shards },
    { "tracking_total_keys", counts.cached }, { "tracking_total_items", counts.cached_items },
    { "tracking_total_prefixes", counts.prefixes }, { "total_error_replies", counts.errors },
    { "client_output_buffer_limit_disconnections", counts.slow }, { "total_gatherings", counts.gathered },
  }
  for _, name in ipairs(COUNTER_NAMES) do lines[#lines + 1] = { name, sum_counter(self, stats_by_database, name) } end
  return lines
end

function info_sections.replication(_, request)
  if not request.problem then return { { "role", "master" }, { "connected_slaves", 0 } } end
  return { { "role", "slave" }, { "master_link_status", "down" }, { "connected_slaves", 0 } }
end

---@param self redis.server
function info_sections.cpu(self)
  local system_s <const>, user_s <const> = self.native.cpu_seconds()
  return { { "used_cpu_sys", ("%.6f"):format(system_s) }, { "used_cpu_user", ("%.6f"):format(user_s) } }
end

---@param self redis.server
function info_sections.commandstats(self)
  local lines = {}
  for i, stats in ipairs(self.server:command_stats()) do
    lines[i] = {
      "cmdstat_" .. stats.name,
      ("calls=%d,usec=%d,usec_per_call=%.2f,rejected_calls=%d,failed_calls=%d"):format(stats.calls, stats.total_us,
        stats.total_us / math.max(stats.calls, 1), stats.rejected, stats.failed),
    }
  end
  return lines
end

---@param self redis.server
function info_sections.errorstats(self)
  local lines = {}
  for code, count in pairs(self.server:error_stats()) do
    lines[#lines + 1] = { "errorstat_" .. code, "count=" .. count }
  end
  table.sort(lines, function(a, b) return a[1] < b[1] end)
  return lines
end

---@param self redis.server
function info_sections.cluster(self) return { { "cluster_enabled", self.cluster_nodes and 1 or 0 } } end

---@param self redis.server
function info_sections.keyspace(self, request)
  local lines, sums = {}, {}
  for database, stats in pairs(all_database_stats(self, request)) do
    local reported_database <const> = self.cluster_nodes and 0 or database
    local sum <const> = sums[reported_database] or { keys = 0, expires = 0, ttl = 0.0 }
    sum.keys, sum.expires = sum.keys + stats.keys, sum.expires + stats.expires
    sums[reported_database], sum.ttl = sum, sum.ttl + (stats.average_ttl + 0.0) * stats.expires
  end
  for database = 0, #self.septa - 1 do
    local sum <const> = sums[database]
    if sum and sum.keys > 0 then
      lines[#lines + 1] = {
        "db" .. database,
        ("keys=%d,expires=%d,avg_ttl=%.0f"):format(sum.keys, sum.expires, sum.ttl / math.max(sum.expires, 1)),
      }
    end
  end
  return lines
end

--- Returns the reply to MEMORY STATS, with those fields of Redis that the node measures.
---@param self redis.server
---@param protocol integer
---@return string
function M.memory_stats(self, protocol)
  local memory_fields <const> = {}
  for _, field in ipairs(info_sections.memory(self)) do memory_fields[field[1]] = field[2] end
  local used_bytes <const>, peak_bytes <const> = memory_fields.used_memory, memory_fields.used_memory_peak
  local function ratio_reply(part, whole)
    local text <const> = ("%.4f"):format(part / math.max(whole, 1))
    return protocol == 3 and (",%s\r\n"):format(text) or reply.bytes(text)
  end
  return reply.map(protocol, {
    reply.bytes "peak.allocated", reply.integer(peak_bytes),
    reply.bytes "total.allocated", reply.integer(used_bytes),
    reply.bytes "dataset.bytes", reply.integer(memory_fields.used_memory_dataset),
    reply.bytes "peak.percentage", ratio_reply(100 * used_bytes, peak_bytes),
    reply.bytes "fragmentation", ratio_reply(memory_fields.used_memory_rss, used_bytes),
    reply.bytes "fragmentation.bytes", reply.integer(memory_fields.used_memory_rss - used_bytes),
  })
end

--- Runs CONFIG RESETSTAT.
---@param self redis.server
function M.reset_statistics(self)
  self.baselines = all_database_stats(self, {})
  self.sample, self.peak_bytes = { ms = loop.now_ms(), commands = 0 }, nil
  self.server:reset "statistics"
end

--- Returns the text of INFO with the given sections, or with the default sections if the list is empty.
---@param self redis.server
---@param sections string[]
---@return string
function M.format_sections(self, sections)
  local is_wanted, lines = {}, {}
  for _, name in ipairs(sections) do is_wanted[name:lower()] = true end
  local is_default <const> = not next(is_wanted) or is_wanted.default
  local info_context <const> = { problem = health.check_readiness(self) }
  for _, name in ipairs(SECTION_NAMES) do
    if is_wanted.all or is_wanted.everything or is_wanted[name] or is_default and name ~= "commandstats" then
      if lines[1] then lines[#lines + 1] = "" end
      lines[#lines + 1] = "# " .. (SECTION_TITLES[name] or name:sub(1, 1):upper() .. name:sub(2))
      for _, field in ipairs(info_sections[name](self, info_context)) do
        lines[#lines + 1] = ("%s:%s"):format(field[1], field[2])
      end
    end
  end
  lines[#lines + 1] = ""
  return table.concat(lines, "\r\n")
end

return M
