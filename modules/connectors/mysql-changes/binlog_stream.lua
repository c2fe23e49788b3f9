-- A connection that receives the binary log as a replica does, and the decoder of its events (mysql/binlog_module.c).
-- The connection reads at most one buffer of events ahead of the decoder.

local failure <const> = require "connectors.mysql-changes.failure"
local gtid <const> = require "connectors.mysql-changes.gtid"
local native <const> = require "mycorrizal.modules.native"
local origins <const> = require "connectors.mysql-changes.origins"
local server_status <const> = require "connectors.mysql-changes.server_status"
local task <const> = require "mycorrizal.task"

local M <const> = {}

local RECEIVE_BUFFER_BYTES <const> = 256 << 10
local PROBE_WAIT_MS <const> = 500
local COM_BINLOG_DUMP <const>, COM_BINLOG_DUMP_GTID <const>, THROUGH_GTID_FLAG <const> = 0x12, 0x1e, 4
local ER_CANNOT_READ_LOG <const> = 1236

-- Heartbeats (every 250 ms) report an idle log's position. A one-day timeout survives pauses in our reading.
local SETTINGS_SQL <const> = [[set @master_binlog_checksum = 'NONE', @source_binlog_checksum = 'NONE',
  @master_heartbeat_period = 250000000, @source_heartbeat_period = 250000000, net_write_timeout = 86400]]
local MARIADB_SETTINGS_SQL <const> =
  ", @mariadb_slave_capability = 4, @slave_gtid_strict_mode = 1, @slave_connect_state = "

---@class connectors.binlog.decoder
---@field feed fun(self, events: string) Replaces the input, after take() has returned "empty".
---@field take fun(self, batch: any, size: integer, mark: integer?, is_stepping: boolean?): string, any, string, string
--- Returns the name of an `enum binlog_result`, then a table map, or a statement with its database and variables.
---@field accept fun(self) Moves past the statement that take() has returned.
---@field define fun(self, batch: any, definition: table) Supplies the table definition that take() has requested.
---@field undefine fun(self) Makes take() request the definition of each table again.
---@field runs fun(self): table[] Returns and clears the finished transactions' GTIDs: { source, first, last, server }.
---@field progress fun(self): integer, boolean, integer, integer Returns the number of events read of the current
--- transaction, whether one is in progress, the location in the log, and the creation time of the log file.
---@field changed fun(self): string[] Returns the table maps of the current transaction.
---@field truncate fun(self, batch: any, name: string, has_time: boolean?) Adds a truncate record.
---@field special_text fun(self, batch: any): table<string, table<string, true>>, table<string, boolean> Returns the
--- fields with special text (plain_text.lua) by table, and whether the cascades' values are plain by their `actions`.
---@field close fun(self)

---@class connectors.binlog.stream
---@field decoder connectors.binlog.decoder
---@field server connectors.binlog.server
---@field origins connectors.binlog.origins Those of the log when the stream began, and of what gtids() has returned.
---@field private session connectors.mysql.session
---@field private executed connectors.binlog.gtids The transactions that have been read completely.
local Stream <const> = {}
Stream.__index = Stream

--- Connects to the server. The caller then calls request_events().
---@param address connectors.mysql.server
---@return connectors.binlog.stream
function M.connect(address)
  local session <const>, server <const> = server_status.connect(address)
  return setmetatable({ session = session, server = server }, Stream)
end

--- Requests a stream of all transactions that are not in the GTID set `gtid_text`.
---@param gtid_text string
---@param skipped_events integer The number of events of the first transaction that have been delivered.
function Stream:request_events(gtid_text, skipped_events)
  local session <const> = self.session
  local replica_id <const> = math.random(1 << 30, (1 << 31) - 1) -- Must be unique: the server drops a duplicate ID.
  self.executed, self.decoder = gtid.parse(gtid_text), native.load("mysql").binlog(skipped_events)
  self.origins = origins.parse(server_status.origins(session) or "")
  failure.query(session,
    session.is_mariadb and SETTINGS_SQL .. MARIADB_SETTINGS_SQL .. session:quote_text(gtid_text) or SETTINGS_SQL)
  session.handle:request_events(session.is_mariadb and ("<BI4I2I4"):pack(COM_BINLOG_DUMP, 4, 0, replica_id)
    or ("<BI2I4s4I8s4"):pack(COM_BINLOG_DUMP_GTID, THROUGH_GTID_FLAG, replica_id, "", 4, gtid.encode(self.executed)),
      RECEIVE_BUFFER_BYTES)
end

-- Returns the next events, or false if none arrive in time.
local function take_events(self, wait_ms)
  local connection <const> = self.session.handle
  local events, err = connection:take_events()
  if events then task.yield() end
  if events == false and wait_ms > 0 and self.session.poll:wait(wait_ms) then
    events, err = connection:take_events()
  end
  if events == false then return false end
  if not events and err.code == ER_CANNOT_READ_LOG then
    failure.raise_gap(("the server cannot send the changes after '%s': its binary log was purged or reset, or it is a "
      .. "different server. The server reported: %s"):format(gtid.format(self:gtids()), err.message:gsub("%.$", "")))
  end
  failure.check_sql_result(events, err)
  connection:request_events("", RECEIVE_BUFFER_BYTES)
  return events
end

--- Passes the next events to the decoder. Returns false if none arrive in time.
---@param wait_ms integer
---@return boolean
function Stream:receive_events(wait_ms)
  local events <const> = take_events(self, wait_ms)
  if events then self.decoder:feed(events) end
  return events ~= false
end

--- Returns the transactions that have been read completely. The set changes with later calls.
---@return connectors.binlog.gtids
function Stream:gtids()
  for _, range in ipairs(self.decoder:runs()) do
    gtid.add(self.executed, table.unpack(range))
    if self.session.is_mariadb then origins.add(self.origins, ("<I4"):unpack(range[1]), range[4], range[3]) end
  end
  return self.executed
end

function Stream:close()
  self.session:close()
  if self.decoder then self.decoder:close() end
end

--- Fails if a MariaDB server would omit transactions that the position's server did not have.
---@param address connectors.mysql.server
---@param position connectors.binlog.position
function M.check_no_errant_transactions(address, position)
  local stream <const> = M.connect(address)
  local _ <close> = setmetatable({}, { __close = function() stream:close() end })
  stream:request_events(position.gtid, 0)
  local errant <const> = origins.find_errant(position, function() return take_events(stream, PROBE_WAIT_MS) or "" end)
  if not errant then return end
  failure.raise_gap(("the server has changed, and cannot send the transactions up to '%s', which the previous server "
    .. "did not have: they were probably made directly on a replica before it was promoted"):format(errant))
end

return M
