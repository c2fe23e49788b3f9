-- The servers from which a live import reads: one server, or all masters of a Redis Cluster.

local changes <const> = require "mycorrizal.import.changes"
local cluster_layout <const> = require "mycorrizal.import.cluster_layout"
local fatal_error <const> = require "mycorrizal.import.fatal_error"
local rdb <const> = assert(require("mycorrizal.modules.native").load "rdb")
local redis_source <const> = require "mycorrizal.import.redis_source"
local replication <const> = require "mycorrizal.import.replication"

local M <const> = {}

---@class myco.import.sources
---@field servers myco.import.source[]
---@field masters myco.import.master[]? The layout of a Redis Cluster.
---@field private owners table<integer, myco.import.source> by hash slot
---@field private replications myco.import.replication[]
---@field private trackers myco.import.changes[]
local Sources <const> = {}
Sources.__index = Sources

--- Returns the server that holds a key.
---@param key string
---@return myco.import.source
function Sources:owner_of(key)
  if not self.masters then return self.servers[1] end
  local slot <const> = rdb.slot(key)
  return self.owners[slot] or fatal_error.raise(("no master of the Redis Cluster serves slot %d"):format(slot))
end

--- Groups keys by the server that holds them.
---@param keys string[]
---@return table<myco.import.source, string[]>
function Sources:split(keys)
  local groups <const> = {}
  for _, key in ipairs(keys) do
    local owner <const> = self:owner_of(key)
    groups[owner] = groups[owner] or {}
    table.insert(groups[owner], key)
  end
  return groups
end

--- Raises a fatal error if the servers may no longer have all the data.
function Sources:check()
  for i, server in ipairs(self.servers) do
    if self.masters then cluster_layout.check(server, self.masters) end
    self.replications[i]:check()
  end
end

--- Waits until the servers have the writes that preceded this call. See Replication:synchronize().
---@param is_required boolean?
function Sources:synchronize(is_required)
  for _, watched in ipairs(self.replications) do watched:synchronize(is_required) end
end

--- Returns each non-empty database's key count, and whether any hash field in it has a TTL.
---@return table<integer, { count: integer, fields_expire: boolean }>
function Sources:database_stats()
  local totals <const> = {}
  for _, server in ipairs(self.servers) do
    for number, stats in pairs(server:database_stats()) do
      local total <const> = totals[number] or { count = 0 }
      totals[number] = { count = total.count + stats.count, fields_expire = total.fields_expire or stats.fields_expire }
    end
  end
  return totals
end

--- Starts tracking changes. Returns nil, message, code if a server does not allow that.
---@return true?
---@return string? message
---@return string? code
function Sources:track_changes()
  for i, server in ipairs(self.servers) do
    local tracker <const>, message, code = changes.open(server, server.settings)
    if not tracker then return nil, message, code end
    self.trackers[i] = tracker
  end
  return true
end

--- Returns the changes on all servers since the previous call, after it has checked the servers.
---@return myco.import.change_set
function Sources:take_changed_keys()
  local all <const> = { keys = {} }
  for _, tracker in ipairs(self.trackers) do
    local change_set <const> = tracker:take_changed_keys()
    all.all, all.groups = all.all or change_set.all, all.groups or change_set.groups
    for key in pairs(change_set.keys) do all.keys[key] = true end
  end
  self:check()
  return all
end

--- Connects to the server and, if it is a node of a Redis Cluster, to the masters instead.
---@param settings myco.io.redis.settings
---@param note fun(message: string)
function Sources:connect(settings, note)
  self.servers[1] = redis_source.open(settings)
  if self.servers[1]:info_section "cluster".cluster_enabled == "1" then
    local seed <close> = table.remove(self.servers)
    self.masters = cluster_layout.read(seed)
    for i, master in ipairs(self.masters) do
      local address <const> = master.is_myself and {}
        or { host = settings.tls and master.hostname or master.host, port = master.port }
      self.servers[i] = redis_source.open(setmetatable(address, { __index = settings }))
      cluster_layout.assign_slots(master, self.owners, self.servers[i])
    end
  end
  for i, server in ipairs(self.servers) do self.replications[i] = replication.open(server, note) end
  self:check()
end

function Sources:__close()
  for _, list in ipairs { self.trackers, self.replications, self.servers } do
    for _, item in ipairs(list) do item:close() end
  end
end

---@return myco.import.sources
function M.new() return setmetatable({ servers = {}, owners = {}, replications = {}, trackers = {} }, Sources) end

return M
