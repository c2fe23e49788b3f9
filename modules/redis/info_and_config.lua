-- INFO and CONFIG GET: what clients look at before they begin. Some go by the version, or wait for loading:0.

local databases <const> = require "redis.databases"
local loop <const> = require "mycorrizal.io.loop"
local mycorrizal <const> = require "mycorrizal"
local reply <const> = require "redis.reply"

local M <const> = {}

M.VERSION = "7.2.4" -- whose commands and replies these are

local SECTIONS <const> = {
  "server", "clients", "memory", "persistence", "stats", "replication", "cluster", "keyspace",
}

-- The options of the septum of a database; none while nobody used that.
local function options_of(self, database)
  local options = {}
  local septum <const> = self.node:inspect("septa/" .. self.septa[database + 1])
  for _, option in ipairs(septum and septum.options or {}) do options[option.option] = option.value end
  return options
end

local POLICIES <const> = { lru = "allkeys-lru", none = "noeviction" }

-- Only caches drop what is not asked for.
local function policy_of(self)
  local options <const> = options_of(self, 0)
  if options.kind ~= "cache" then return "noeviction" end
  return POLICIES[options.eviction] or "allkeys-lfu"
end

-- How many keys are in a database; nil: nobody used it here.
local function count_keys(self, database)
  return tonumber(databases.ask(self, database, "DBSIZE"):match "^:(%d+)")
end

local facts <const> = {}

---@param self redis.server
function facts.server(self)
  return {
    { "redis_version", M.VERSION }, { "redis_mode", self.doors and "cluster" or "standalone" },
    { "mycorrizal_version", mycorrizal.version },
    { "node", self.node.name }, { "arch_bits", 64 }, { "tcp_port", self.address:match "%d+$" },
    { "uptime_in_seconds", (loop.now_ms() - self.since_ms) // 1000 | 0 },
  }
end

---@param self redis.server
function facts.clients(self)
  local counts <const> = self.server:counts()
  return {
    { "connected_clients", counts.open }, { "blocked_clients", counts.waiting },
    { "maxclients", counts.most },
  }
end

-- The node's metrics, by name.
local function metrics_of(self)
  local metrics = {}
  for _, metric in ipairs(self.node:inspect "metrics" or {}) do metrics[metric.name] = metric.value end
  return metrics
end

---@param self redis.server
function facts.memory(self)
  local metrics <const> = metrics_of(self)
  return {
    { "used_memory", metrics.mycorrizal_memory_used_bytes }, { "used_memory_rss", loop.memory() },
    { "used_memory_dataset", metrics.mycorrizal_data_bytes }, { "maxmemory", metrics.mycorrizal_memory_limit_bytes },
    { "maxmemory_policy", policy_of(self) },
  }
end

function facts.persistence() return { { "loading", 0 } } end

---@param self redis.server
function facts.stats(self)
  local counts <const> = self.server:counts()
  return {
    { "total_connections_received", counts.connections }, { "total_commands_processed", counts.commands },
    { "rejected_connections", counts.refused }, { "pubsub_channels", counts.channels },
    { "pubsub_patterns", counts.patterns }, { "tracking_total_keys", counts.cached },
    { "client_output_buffer_limit_disconnections", counts.slow }, { "total_gatherings", counts.gathered },
  }
end

function facts.replication() return { { "role", "master" }, { "connected_slaves", 0 } } end

---@param self redis.server
function facts.cluster(self) return { { "cluster_enabled", self.doors and 1 or 0 } } end

---@param self redis.server
function facts.keyspace(self)
  local lines, counts = {}, {}
  for database = 0, #self.septa - 1 do
    local shown <const> = self.doors and 0 or database
    local is_own <const> = not self.doors or self.server:place(database) == self.id
    counts[shown] = (counts[shown] or 0) + (is_own and count_keys(self, database) or 0)
  end
  for database = 0, #counts do
    local count <const> = counts[database]
    if count > 0 then lines[#lines + 1] = { "db" .. database, ("keys=%d"):format(count) } end
  end
  return lines
end

--- Answers INFO with these sections; none: all.
---@param self redis.server
---@param wanted string[]
---@return string
function M.info(self, wanted)
  local is_wanted, lines = {}, {}
  for _, name in ipairs(wanted) do is_wanted[name:lower()] = true end
  local all <const> = not next(is_wanted) or is_wanted.all or is_wanted.default or is_wanted.everything
  for _, name in ipairs(SECTIONS) do
    if all or is_wanted[name] then
      if lines[1] then lines[#lines + 1] = "" end
      lines[#lines + 1] = ("# %s%s"):format(name:sub(1, 1):upper(), name:sub(2))
      for _, fact in ipairs(facts[name](self)) do lines[#lines + 1] = ("%s:%s"):format(fact[1], fact[2]) end
    end
  end
  lines[#lines + 1] = ""
  return table.concat(lines, "\r\n")
end

-- By the names that Redis has for it.
local function settings(self)
  local host <const>, port <const> = self.address:match "^%[?(.-)%]?:(%d+)$"
  return {
    { "appendonly", options_of(self, 0).kind == "cache" and "no" or "yes" }, { "bind", host },
    { "databases", self.doors and 1 or #self.septa },
    { "maxclients", self.server:counts().most }, { "maxmemory", metrics_of(self).mycorrizal_memory_limit_bytes },
    { "maxmemory-policy", policy_of(self) }, { "notify-keyspace-events", self.events }, { "port", port },
    { "proto-max-bulk-len", self.value_max }, { "save", "" }, { "timeout", 0 },
  }
end

--- Answers CONFIG GET; what there is not is not in it.
---@param self redis.server
---@param protocol integer
---@param patterns string[]
---@return string
function M.config(self, protocol, patterns)
  local items = {}
  for _, setting in ipairs(settings(self)) do
    for _, pattern in ipairs(patterns) do
      if self.native.fits(pattern:lower(), setting[1]) then
        items[#items + 1], items[#items + 2] = reply.bytes(setting[1]), reply.bytes(tostring(setting[2]))
        break
      end
    end
  end
  return reply.map(protocol, items)
end

return M
