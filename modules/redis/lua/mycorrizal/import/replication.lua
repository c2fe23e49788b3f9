-- Verifies that a source server has all the writes that its master has accepted. A replica's own status is not enough:
-- it reports a dead link as up for a minute, and knows nothing about the links further up a chain of replicas. So the
-- import compares replication offsets with the master at the top. If it cannot query that master, it waits for the
-- offset to advance, which the master's periodic PING causes on every replica in the chain.

local fatal_error <const> = require "mycorrizal.import.fatal_error"
local loop <const> = require "mycorrizal.io.loop"
local redis_source <const> = require "mycorrizal.import.redis_source"
local task <const> = require "mycorrizal.task"

local M <const> = {}

local CHAIN_LENGTH_MAX <const> = 16
local POLL_INTERVAL <const> = "10ms"
local MASTER_TIMEOUT_S <const> = 10 -- for the master's replies, and for a replica that is behind to make progress
local PING_TIMEOUT_S <const> = 25 -- A master sends PING every 10 seconds by default.

---@class myco.import.replication
---@field private source myco.import.source
---@field private first table<string, string> The source's replication status when the import began.
---@field private master myco.import.source? The master at the top of the chain, if it can be queried.
---@field private replicas table<string, string> The replication ID of each replica that the master has had, by address.
local Replication <const> = {}
Replication.__index = Replication

local function raise(problem)
  fatal_error.raise(problem .. ", so writes may be missing. Import from the current master, or repair the replication "
    .. "first. Use --replace if keys were already copied", "ECANCELED")
end

local function is_replica(status) return status.role == "slave" end

--- Raises a fatal error if the source has changed its role or its master, or has lost its link. Returns its status.
---@return table<string, string>
function Replication:check()
  local status <const>, address <const> = self.source:info_section "replication", self.source.address
  if status.role ~= self.first.role then
    raise(("%s has become a %s (failover)"):format(address, is_replica(status) and "replica" or "master"))
  elseif is_replica(status) and status.master_link_status ~= "up" then
    raise(("%s is a replica %s its master %s:%s"):format(address,
      status.master_sync_in_progress == "1" and "that is resynchronizing with" or "whose link is down to",
      status.master_host, status.master_port))
  elseif is_replica(status) and status.master_replid ~= self.first.master_replid then
    raise(("the master of the replica %s has restarted or failed over"):format(address))
  end
  return status
end

local function offset_of(status) return tonumber(status.slave_repl_offset or status.master_repl_offset) end

local function wait_for_offset(self, wanted, timeout_s)
  local offset, advanced_ms
  while true do
    local current <const> = offset_of(self:check())
    if current >= wanted then return end
    if current ~= offset then offset, advanced_ms = current, loop.now_ms() end
    if loop.now_ms() - advanced_ms > timeout_s * 1000 then
      raise(("the replica %s has received nothing from the master for %d seconds"):format(self.source.address,
        timeout_s))
    end
    task.sleep(POLL_INTERVAL)
  end
end

local function open_other_server(self, host, port)
  return redis_source.open(setmetatable({ host = host, port = tonumber(port), timeout = MASTER_TIMEOUT_S },
    { __index = self.source.settings }))
end

local function read_status_at(self, address)
  local server <close> = open_other_server(self, address:match "^ip=(.*),port=(%d+)")
  return server:info_section "replication"
end

-- Sentinel promotes a replica some seconds before it demotes the old master, which meanwhile sees only that the replica
-- has left. A promoted replica names its former history in master_replid2. One that is unreachable has just stopped.
local function check_replicas(self, master_status)
  local departed <const> = self.replicas
  self.replicas = {}
  for name, value in pairs(master_status) do
    local address <const> = name:find "^slave%d+$" and value:match "^ip=.-,port=%d+"
    if address then self.replicas[address], departed[address] = master_status.master_replid, nil end
  end
  for address, replication_id in pairs(departed) do
    local status <const> = fatal_error.catch(read_status_at, self, address)
    if status and not is_replica(status) and status.master_replid2 == replication_id then
      raise(("the replica %s:%s has become a master (failover)"):format(address:match "^ip=(.*),port=(%d+)"))
    end
  end
end

--- Like check(), and waits until a replica has the writes that preceded this call.
---@param is_required boolean? Whether to wait even if that takes until the master's next PING.
function Replication:synchronize(is_required)
  local status <const> = self:check()
  if self.master then
    local master_status <const>, message = fatal_error.catch(self.master.info_section, self.master, "replication")
    if not master_status then raise("cannot query the replica's master: " .. message) end
    if is_replica(master_status) or master_status.master_replid ~= status.master_replid then
      raise(("the replica's master %s has failed over"):format(self.master.address))
    end
    check_replicas(self, master_status)
    wait_for_offset(self, offset_of(master_status), MASTER_TIMEOUT_S)
  elseif not is_replica(status) then
    check_replicas(self, status)
  elseif is_required then
    wait_for_offset(self, offset_of(status) + 1, PING_TIMEOUT_S)
  end
end

function Replication:close()
  if self.master then self.master:close() end
end

local function connect_to_master(self)
  local status = self.first
  for _ = 1, CHAIN_LENGTH_MAX do
    self:close()
    self.master = open_other_server(self, status.master_host, status.master_port)
    status = self.master:info_section "replication"
    if status.master_replid ~= self.first.master_replid then break end
    if not is_replica(status) then return true end
    if status.master_link_status ~= "up" then
      raise(("the source replicates %s, a replica whose link is down"):format(self.master.address))
    end
  end
  fatal_error.raise(("%s has other data"):format(self.master.address), "ENOTFOUND")
end

--- Starts watching a source, and checks it.
---@param source myco.import.source
---@param note fun(message: string)
---@return myco.import.replication
function M.open(source, note)
  local self <const> =
    setmetatable({ source = source, first = source:info_section "replication", replicas = {} }, Replication)
  if not is_replica(self:check()) then return self end
  local is_connected <const>, message, code = fatal_error.catch(connect_to_master, self)
  if is_connected then return self end
  self:close()
  self.master = nil
  if code == "ECANCELED" then fatal_error.raise(message, code) end
  note(("cannot query the replica's master (%s). Before it exits, the import will wait for two pings from the master, "
    .. "which usually takes up to 20 seconds"):format(message))
  return self
end

return M
