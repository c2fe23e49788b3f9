-- Reads the changes of MySQL and MariaDB tables from the row-based binary log, after copying their existing rows.
-- reader.lua has the main loop. The decoder is in mysql/binlog*.c.

local connection_options <const> = require "connectors.mysql.connection_options"
local failure <const> = require "connectors.mysql-changes.failure"
local gtid <const> = require "connectors.mysql-changes.gtid"
local initial_copy <const> = require "connectors.mysql-changes.initial_copy"
local loop <const> = require "mycorrizal.io.loop"
local positions <const> = require "connectors.mysql-changes.positions"
local reader <const> = require "connectors.mysql-changes.reader"
local server_status <const> = require "connectors.mysql-changes.server_status"
local setup <const> = require "connectors.mysql-changes.setup"
local sql_cascade <const> = require "mycorrizal.connector.sql_cascade"
local table_errors <const> = require "mycorrizal.connector.table_errors"
local table_patterns <const> = require "mycorrizal.connector.table_patterns"
local table_schema <const> = require "mycorrizal.connector.table_schema"

local BATCH_BYTES_MAX <const> = 1 << 30
local DRY_RUN_SAMPLE_ROWS <const> = 100 -- The number of rows of each table that a dry run shows.

local OPTIONS <const> = {
  tables = {
    type = "list", required = true,
    doc = 'names or patterns of the tables to capture, such as { "orders", "shop.items" } or "shop.*"',
  },
  exclude = table_patterns.EXCLUDE_OPTION, table_errors = table_errors.OPTION,
  copy = { type = "boolean", default = true, doc = "copy the existing rows before reading changes" },
}
for name, option in pairs(connection_options.OPTIONS) do OPTIONS[name] = option end

---@class connectors.binlog.handle
---@field options table
---@field context table
---@field address connectors.mysql.server
---@field batch any
---@field control connectors.mysql.session The session for queries. It is nil while the source is disconnected.
---@field server connectors.binlog.server
---@field stream connectors.binlog.stream It is nil while the source is disconnected.
---@field registry connectors.binlog.registry The stored list of known tables and copy requests: stored_state.lua.
---@field is_unsaved boolean? The registry has changed since it was stored.
---@field tables table<string, connectors.binlog.table> The selected tables that exist now.
---@field sequences table<string, true> Selected names that belong to MariaDB sequences.
---@field cascades table<string, connectors.binlog.cascade[]> The unlogged foreign key actions, by parent table.
---@field destinations table<string, true>? The kinds of the destinations, if all of them can repeat those actions.
---@field charsets table<integer|string, connectors.binlog.charset> By collation and by name.
---@field schemas table<string, myco.table_schema>?
---@field position connectors.binlog.position The position after the last batch that was returned.
---@field stops connectors.binlog.position[] Later positions that some destinations stored before a restart, in order.
---@field copies connectors.binlog.copy[] The unfinished table copies, for the next position.
---@field applied_request integer The sequence number of the last stored copy request that `copies` includes.
---@field prepared_xids string[] The IDs of the prepared XA transactions, for the next position.
---@field copied_gtids string? The server's GTIDs at the latest copy step. Copied rows may include their changes.
---@field ahead table<string, true> The tables of those rows.
---@field unfinished table<string, string> The copy states other than "done" at the start of the batch.
---@field copy_states table<string, string>? The copy states of the last batch that was returned.
---@field read_until integer? The log location to reach before the next step of a copy.
---@field snapshot connectors.binlog.snapshot?
---@field copy_end { table: connectors.binlog.table, key: string[]? }? The key at which the current copy ends.
---@field overwrites_rows boolean? The rows that were copied last may replace outdated ones in the destinations.
---@field chunk_rows integer? The row limit of the next chunk.
---@field copy_wait { since_ms: number, is_reported: boolean? }? Set while the current table copy has to wait.
---@field copied_ms table<string, number> When each table's last copy finished.
---@field is_past_end boolean? The source has read everything that the log contained when the source started.
---@field postponed table<string, true> Tables that cascades changed after a --once run began. The next run copies them.
---@field warned table<string, true> The warnings that have been logged.
---@field delivered_ms number When the last batch was returned.
---@field delivered_schemas table? The value of `schemas` when the last batch was returned.
---@field has_changes boolean? Records were delivered since the AUTO_INCREMENT values were read.
---@field counters_read_ms number When the AUTO_INCREMENT values were last read.
---@field is_reading boolean? A call of read() has not returned a batch, so the stream may be ahead of `position`.
---@field is_finished boolean?
---@field samples connectors.binlog.table[]? The tables that a dry run has yet to show.

-- Calls `prepare` with a connected handle, and closes the handle if that fails or is cancelled.
local function with_connected_handle(options, context, prepare)
  failure.check(table_patterns.check(options))
  local handle <const> = {
    options = options, context = context, address = failure.check(connection_options.read(options, context)),
    tables = {}, sequences = {}, cascades = {}, charsets = {}, stops = {}, copies = {}, copied_ms = {}, postponed = {},
    warned = {}, delivered_ms = loop.now_ms(), counters_read_ms = loop.now_ms(),
  }
  local result
  local _ <close> = setmetatable({}, { __close = function()
    if not result then setup.disconnect(handle) end
  end })
  setup.ensure_query_session(handle)
  server_status.check_settings(handle.control, handle.server)
  result = prepare(handle)
  return result
end

local function prepare_handle(handle)
  handle.batch = handle.context.engine:batch(BATCH_BYTES_MAX)
  handle.destinations = sql_cascade.find_destinations(handle.context)
  if handle.context.dry then handle.samples = setup.find_tables(handle, true) else setup.load_start_state(handle) end
  return handle
end

local function read_sample(handle)
  local tbl <const> = table.remove(handle.samples, 1)
  if not tbl then return nil end
  handle.batch:turn()
  handle.schemas = table_schema.with(handle.schemas, tbl.name, tbl.description)
  initial_copy.read_sample(handle, tbl, DRY_RUN_SAMPLE_ROWS)
  return handle.batch, setup.PART, {}
end

local function read(handle)
  if handle.samples then return read_sample(handle) end
  if handle.is_reading then setup.disconnect(handle) end
  handle.is_reading = true
  local batch, part, position = reader.read(handle)
  handle.is_reading = false
  return batch, part, position
end

-- Describes the tables for `mycorrizal workflow verify`, which runs in another process.
local function inspect(handle)
  local tables <const> = {}
  for i, tbl in ipairs(setup.find_tables(handle, true)) do
    local columns <const> = {}
    for n, column in ipairs(tbl.columns) do columns[n] = column.name end
    tables[i] = {
      name = tbl.name, from = tbl.sql, columns = columns, keys = tbl.description.key, description = tbl.description,
    }
  end
  return {
    engine = "mysql", session = handle.control, tables = tables,
    mark = function(session) return failure.catch(server_status.executed_gtids, session) end,
    has_passed = function(stored, mark)
      return stored[setup.PART] ~= nil and gtid.contains(gtid.parse(stored[setup.PART].gtid), gtid.parse(mark))
    end,
    is_copying = function(stored_positions, name)
      local position <const> = stored_positions[setup.PART]
      if not position then return handle.options.copy end
      return positions.find_copy(position.copies, name) ~= nil or (position.ahead or {})[name] ~= nil
    end,
  }
end

local function list_copies(handle)
  local copy_statuses <const> = {}
  for i, table_copy in ipairs(handle.copies) do
    local tbl <const> = handle.tables[table_copy.name]
    copy_statuses[i] = { table = table_copy.name, rows = table_copy.rows or 0, estimate = tbl and tbl.estimate }
  end
  return copy_statuses
end

return {
  name = "mysql-changes", title = "MySQL changes (CDC)", native = "mysql",
  kind = "source",
  tells_changes = true,
  connection = "mysql",
  doc = "Reads inserts, updates and deletes from MySQL and MariaDB tables as they are committed (change data capture).",
  options = OPTIONS,
  remembers = true,
  resyncs = true,
  forgets = "the source addresses the binary log by GTID, not by time",
  before = positions.is_before,
  open = function(options, context) return failure.catch(with_connected_handle, options, context, prepare_handle) end,
  read = function(handle) return failure.catch(read, handle) end,
  close = setup.disconnect,
  inspect = function(options, context) return failure.catch(with_connected_handle, options, context, inspect) end,
  schemas = function(handle) return handle.schemas end,
  copies = list_copies,
  replaces = function(handle) return handle.overwrites_rows and "copy" or nil end,
  copy_states = function(handle) return handle.copy_states end,
  -- A table that awaits a copy after a cascade can count as done, although it lacks a part of that transaction.
  splits_transaction = function(handle)
    return handle.position ~= nil and (handle.position.events or handle.position.copies) ~= nil
  end,
}
