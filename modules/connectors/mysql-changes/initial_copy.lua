-- Copies the existing rows of tables without locking them.
--
-- A table with a key is read in chunks, between the batches of the log. Each chunk's query sees at least the changes
-- that have been delivered. It may also see later ones, but those follow with complete rows, so the result is the same.
--
-- A table without a key is read in one snapshot, at the exact log location that the snapshot reflects. MariaDB reports
-- that location. In MySQL, it lies between the GTIDs before the snapshot and the end of the log after it, so the source
-- uses a snapshot only if the table has no change in that range. A table with a key is also read like this after a
-- foreign key's action has disturbed its chunks, because steady writes would disturb every further copy in chunks.

local catalog <const> = require "connectors.mysql-changes.catalog"
local charsets <const> = require "connectors.mysql-changes.charsets"
local columns <const> = require "connectors.mysql.columns"
local copy_states <const> = require "connectors.mysql-changes.copy_states"
local core <const> = require "mycorrizal.core"
local deep_equal <const> = require "mycorrizal.util.deep_equal"
local failure <const> = require "connectors.mysql-changes.failure"
local gtid <const> = require "connectors.mysql-changes.gtid"
local loop <const> = require "mycorrizal.io.loop"
local merge_tables <const> = require "mycorrizal.connector.merge_tables"
local mysql_session <const> = require "connectors.mysql.session"
local positions <const> = require "connectors.mysql-changes.positions"
local recopies <const> = require "connectors.mysql-changes.recopies"
local stored_state <const> = require "connectors.mysql-changes.stored_state"
local server_status <const> = require "connectors.mysql-changes.server_status"
local table_errors <const> = require "mycorrizal.connector.table_errors"
local table_schema <const> = require "mycorrizal.connector.table_schema"
local task <const> = require "mycorrizal.task"

local M <const> = {}

local ROWS_INITIAL <const>, ROWS_MAX <const> = 64, 50000
local RECOPY_PAUSE_MS <const> = 5000 -- Minimum pause before a foreign key cascade causes another copy of a table.
local RETRY_DELAY_MS <const>, REPORT_AFTER_MS <const> = 5, 10000
local TABLE_CHANGED_ERRORS <const> = failure.TABLE_CHANGED_ERRORS

---@class connectors.binlog.snapshot
---@field session connectors.mysql.session
---@field table connectors.binlog.table
---@field visible_gtids connectors.binlog.gtids? The transactions in MySQL's snapshot, until the log is read that far.
---@field is_exact boolean? The log is read up to the snapshot, so a further change of the table invalidates it.
---@field is_reading boolean?

-- Returns the query that selects a table's rows as "copy" records, followed by any `extra_columns` expressions.
local function select_sql(session, tbl, extra_columns)
  local fields <const>, is_float <const> = { "'copy' as _op", session:quote_text(tbl.name) .. " as _table" }, {}
  for _, column in ipairs(tbl.columns) do
    fields[#fields + 1] = ("%s as %s"):format(columns.column_sql(column),
      mysql_session.quote_name(table_schema.field(column.name)))
    is_float[#fields] = column.float
  end
  fields[#fields + 1] = extra_columns
  return ("select %s from %s as r"):format(table.concat(fields, ", "), tbl.sql), is_float
end

--- Adds the first rows of a table to the batch, for a dry run.
---@param handle connectors.binlog.handle
---@param tbl connectors.binlog.table
---@param count integer
function M.read_sample(handle, tbl, count)
  local sql <const>, is_float <const> = select_sql(handle.control, tbl)
  failure.check_sql_result(handle.control:page(("%s limit %d"):format(sql, count), 1 << 20, handle.batch, 0, is_float))
end

-- ── The list of copies ──

local function can_copy_now(handle, copy)
  if copy.rows or not copy.is_cascade then return true end
  if handle.context.once then return not handle.postponed[copy.name] end
  return loop.now_ms() >= (handle.copied_ms[copy.name] or -RECOPY_PAUSE_MS) + RECOPY_PAUSE_MS
end

--- Returns the first table copy that may run now, if any.
---@param handle connectors.binlog.handle
---@return connectors.binlog.copy?
function M.next_runnable_copy(handle)
  for _, copy in ipairs(handle.copies) do
    if can_copy_now(handle, copy) then return copy end
  end
end

local function finish_copy(handle, copy)
  positions.set_copy(handle.copies, copy.name, nil)
  if copy.again then positions.schedule_cascade(handle.copies, copy.name, copy.again, copy.needs_snapshot) end
  handle.copied_ms[copy.name], handle.chunk_rows = loop.now_ms(), nil
end

local function add_truncate(handle, copy)
  handle.stream.decoder:truncate(handle.batch, copy.name)
  positions.set_copy(handle.copies, copy.name, { name = copy.name, is_cascade = copy.is_cascade, reason = copy.reason })
  handle.stream.decoder:undefine() -- Makes the decoder reload its table definitions, and stop skipping this table.
end

-- Adds the pending truncate records to the batch, child tables first. They precede the rows of all tables, or else one
-- could delete the rows of another table that shares its destination table.
local function add_truncate_records(handle, current)
  for i = #handle.copies, 1, -1 do
    local table_copy <const> = handle.copies[i]
    local may_truncate_early <const> = not table_copy.is_cascade and not handle.stops[1]
      and handle.tables[table_copy.name]
    if table_copy.must_empty and (table_copy == current or may_truncate_early) then add_truncate(handle, table_copy) end
  end
end

local function record_copy_progress(handle, copy, count, key, order)
  handle.overwrites_rows = copy.is_stale
  core.fault "changes.piece"
  if not copy.rows then
    handle.context.log("info", ("copying %s, because %s"):format(copy.name, copy.reason or "an earlier run planned it"))
  end
  copy_states.add_chunk(handle, copy, not order)
  handle.copy_wait = nil
  handle.stream.decoder:undefine() -- What a foreign key's action requires depends on the progress of the copy.
  positions.set_copy(handle.copies, copy.name, merge_tables(positions.find_copy(handle.copies, copy.name),
    { rows = (copy.rows or 0) + count, key = key, order = order }))
end

local function restart_copy(handle, name, reason)
  positions.schedule_copy(handle.copies, name, { mode = "replace", reason = reason })
end

local function wait_to_retry(handle, name, reason)
  local wait_state <const> = handle.copy_wait or { since_ms = loop.now_ms() }
  if not wait_state.is_reported and loop.now_ms() - wait_state.since_ms >= REPORT_AFTER_MS then
    handle.context.log("info", ("the copy of %s is waiting for %s"):format(name, reason))
    wait_state.is_reported = true
  end
  handle.copy_wait = wait_state
  task.sleep((wait_state.is_reported and 20 * RETRY_DELAY_MS or RETRY_DELAY_MS) / 1000)
end

-- Returns whether the table's definition is still the known one after a query. If not, the caller discards the rows.
local function is_definition_unchanged(handle, tbl, count, err)
  if not count and not TABLE_CHANGED_ERRORS[err.code] then failure.check_sql_result(count, err) end
  if count and catalog.show_create_table(handle.control, tbl) == tbl.definition then return true end
  stored_state.reload_table(handle, tbl)
  return false
end

-- Discards the batch, and restores the list of copies to its state before the truncate records were added.
local function discard_batch(handle, copies)
  handle.batch:turn()
  handle.copies = copies
end

-- ── Chunks ──

-- Returns whether queries see all transactions read from the log. The server streams a commit before it is visible.
local function are_commits_visible(handle)
  if not handle.control.is_mariadb then
    return gtid.contains(gtid.parse(server_status.executed_gtids(handle.control)), handle.stream:gtids())
  end
  return server_status.snapshot_location(handle.control) >= select(3, handle.stream.decoder:progress())
end

local function key_order_by_terms(tbl)
  local order_terms <const> = {}
  for i, name in ipairs(tbl.description.key) do
    for n, column in ipairs(tbl.columns) do
      local is_bit <const> = tbl.description.columns[n].native:find "^bit"
      if column.name == name then order_terms[i] = columns.column_sql(column, true) .. (is_bit and " + 0" or "") end
    end
  end
  return order_terms
end

-- Returns the key at which a copy ends. Rows with higher keys arrive through the log, so inserts cannot prolong a copy.
local function copy_end_key(handle, tbl, order)
  if handle.copy_end and handle.copy_end.table == tbl then return handle.copy_end.key end
  local row_count, key = handle.control:page(("select %s from %s as r order by %s desc limit 1"):format(
    table.concat(order, ", "), tbl.sql, table.concat(order, " desc, ")), 1, handle.context.engine:batch(), #order, {},
    { from = tbl.sql .. " as r", order = order })
  if not row_count and not TABLE_CHANGED_ERRORS[key.code] then failure.check_sql_result(row_count, key) end
  handle.copy_end = { table = tbl, key = row_count == 1 and key or nil }
  return handle.copy_end.key
end

-- Reads the next chunk, up to the key `last_key` at most. Returns whether it read a chunk, and whether more follow.
local function read_chunk(handle, copy, tbl, last_key)
  if not copy.rows then handle.copy_end = nil end
  if not are_commits_visible(handle) then
    return wait_to_retry(handle, copy.name, "a transaction to finish its commit")
  end
  local order_terms <const>, where <const> = key_order_by_terms(tbl), { "true" }
  local order_sql <const>, limit <const> = table.concat(order_terms, ", "), handle.chunk_rows or ROWS_INITIAL
  if copy.rows and copy.order ~= order_sql then
    return restart_copy(handle, copy.name, copy.order and "its primary key changed" or "its snapshot was interrupted")
  end
  last_key = last_key or copy_end_key(handle, tbl, order_terms)
  if copy.key then table.insert(where, columns.key_condition(order_terms, ">", copy.key)) end
  if last_key then table.insert(where, columns.key_condition(order_terms, "<=", last_key)) end
  local sql <const>, is_float <const> = select_sql(handle.control, tbl, order_sql)
  local saved_copies <const> = table.move(handle.copies, 1, #handle.copies, 1, {})
  local sort_length <const> = handle.control.sort_length -- Raising it removes the truncate records from the batch.
  add_truncate_records(handle, copy)
  local row_count, key, has_more = handle.control:page(
    ("%s where %s order by %s limit %d"):format(sql, table.concat(where, " and "), order_sql, limit),
    handle.context.batch_size, handle.batch, #order_terms, is_float, { from = tbl.sql .. " as r", order = order_terms })
  if handle.control.sort_length ~= sort_length then return discard_batch(handle, saved_copies) end
  if not is_definition_unchanged(handle, tbl, row_count, key) then return discard_batch(handle, saved_copies) end
  if row_count > 0 then
    table.insert(where, columns.key_condition(order_terms, "<=", key))
    charsets.check_rows(handle.control, tbl, table.concat(where, " and "))
  end
  record_copy_progress(handle, copy, row_count, row_count > 0 and key or copy.key, order_sql)
  handle.chunk_rows = math.min(ROWS_MAX,
    math.max(ROWS_INITIAL, has_more and row_count + row_count // 8 or 8 * row_count))
  return true, has_more or row_count == limit
end

-- ── Snapshots ──

local function open_table_snapshot(handle, tbl)
  if handle.copy_wait then
    wait_to_retry(handle, tbl.name, "a moment without commits to it, to take a snapshot")
  end
  handle.copy_wait = handle.copy_wait or { since_ms = loop.now_ms() }
  local session <const>, server <const> = server_status.connect(handle.address)
  handle.snapshot = { session = session, table = tbl }
  if server.id ~= handle.server.id then failure.raise("the address now leads to another server", "ENOTCONN") end
  failure.query(session, ("set wait_timeout = 86400, net_write_timeout = 86400, %s = 0; "
    .. "set session transaction isolation level repeatable read")
    :format(session.is_mariadb and "max_statement_time" or "max_execution_time"))
  local begin_sql <const> = "start transaction with consistent snapshot"
  if session.is_mariadb then
    failure.query(session, begin_sql)
    handle.read_until = server_status.snapshot_location(session)
    if handle.read_until < select(3, handle.stream.decoder:progress()) then recopies.discard_snapshot(handle) end
  else
    handle.snapshot.visible_gtids =
      gtid.parse(failure.query(session, "select @@global.gtid_executed; " .. begin_sql)[1][1])
    handle.read_until = server_status.binlog_end_location(session)
    M.update_snapshot_state(handle)
  end
  handle.stream.decoder:undefine()
end

--- Call after each transaction. Marks the copy's snapshot exact when the binlog reaches it; discards it once passed.
---@param handle connectors.binlog.handle
function M.update_snapshot_state(handle)
  local snapshot <const>, delivered <const> = handle.snapshot, handle.stream:gtids()
  if not snapshot or not snapshot.visible_gtids then return end
  if not gtid.contains(snapshot.visible_gtids, delivered) then return recopies.discard_snapshot(handle) end
  if not gtid.contains(delivered, snapshot.visible_gtids) then return end
  snapshot.visible_gtids, snapshot.is_exact = nil, true
  handle.stream.decoder:undefine()
end

--- Adds the next rows of the snapshot to the batch. Returns false if the snapshot had to be discarded.
---@param handle connectors.binlog.handle
---@return boolean
function M.read_snapshot(handle)
  local snapshot <const> = assert(handle.snapshot)
  local tbl <const>, is_first <const> = snapshot.table, not snapshot.is_reading
  local table_copy <const> = assert(positions.find_copy(handle.copies, tbl.name))
  local sql <const>, is_float <const> = select_sql(snapshot.session, tbl)
  local saved_copies <const> = table.move(handle.copies, 1, #handle.copies, 1, {})
  if is_first then
    charsets.check_rows(snapshot.session, tbl, "true")
    add_truncate_records(handle, table_copy)
  end
  local row_count, err, has_more = snapshot.session:read_cursor_page(
    is_first and sql or nil, handle.context.batch_size, handle.batch, is_float)
  if is_first and not is_definition_unchanged(handle, tbl, row_count, err) then
    discard_batch(handle, saved_copies)
    recopies.discard_snapshot(handle)
    return false
  end
  record_copy_progress(handle, table_copy, failure.check_sql_result(row_count, err))
  snapshot.is_reading = true
  if has_more then return true end
  recopies.discard_snapshot(handle)
  finish_copy(handle, table_copy)
  return true
end

-- ── Advancing a copy ──

---@return connectors.binlog.table?
local function find_table(handle, name)
  local known_table <const> = handle.registry.tables[name]
  return handle.tables[name]
    or known_table and not known_table.is_deselected and stored_state.reload_table(handle, known_table) or nil
end

--- Advances a table's initial copy by one step, and returns whether to deliver the batch. The batch must be empty, and
--- the binary log must have been read up to `handle.read_until`, which this function updates.
---@param handle connectors.binlog.handle
---@param copy connectors.binlog.copy
---@return boolean
function M.run_next_step(handle, copy)
  local snapshot <const> = handle.snapshot
  if snapshot and not snapshot.visible_gtids and snapshot.table == handle.tables[copy.name] then
    return (failure.for_table(handle, copy.name, M.read_snapshot, handle))
  end
  recopies.discard_snapshot(handle)
  local tbl <const> = find_table(handle, copy.name)
  if not tbl then -- The table is gone, and the log contains the statement that removed it.
    if not table_errors.is_paused(handle.context, copy.name) then
      handle.context.log("warn", ("cannot copy %s: the table does not exist"):format(copy.name))
    end
    positions.set_copy(handle.copies, copy.name, nil)
    handle.read_until = server_status.binlog_end_location(handle.control)
    return false
  end
  if copy.again and copy.needs_snapshot then -- The remaining chunks would be wasted.
    positions.set_copy(handle.copies, copy.name, {
      name = copy.name, must_empty = copy.again == "replace" or nil, is_stale = true, needs_snapshot = true,
      reason = "a foreign key has changed its rows during its copy",
    })
    handle.stream.decoder:undefine()
    return false
  end
  if not tbl.description.key[1] or copy.needs_snapshot and not copy.rows then
    if copy.rows then restart_copy(handle, copy.name, "its copy was interrupted, and it has no primary key") end
    open_table_snapshot(handle, tbl)
    return false
  end
  local has_read <const>, has_more <const> = failure.for_table(handle, copy.name, read_chunk, handle, copy, tbl)
  if has_read and not has_more then finish_copy(handle, copy) end
  if has_read then handle.read_until = server_status.binlog_end_location(handle.control) end
  return has_read == true
end

--- Returns a table copy that has not reached `stop_position` (a position that one destination already stored), or nil.
---@param handle connectors.binlog.handle
---@param stop_position connectors.binlog.position
---@return connectors.binlog.copy?
function M.find_lagging_copy(handle, stop_position)
  local copies_at_stop <const> = {}
  for _, stop_copy in ipairs(stop_position.copies or {}) do copies_at_stop[stop_copy.name] = stop_copy end
  for _, copy in ipairs(handle.copies) do
    if not deep_equal(copy, copies_at_stop[copy.name]) then return copy end
  end
end

--- Advances a table copy to the progress that `stop_position` records for it. If that is impossible, schedules another
--- copy. Returns whether to deliver the batch.
---@param handle connectors.binlog.handle
---@param copy connectors.binlog.copy
---@param stop_position connectors.binlog.position
---@return boolean
function M.replay_to_stop(handle, copy, stop_position)
  local copy_at_stop <const> = positions.find_copy(stop_position.copies, copy.name)
  local tbl <const> = find_table(handle, copy.name)
  if not tbl or copy_at_stop and copy_at_stop.must_empty then
    positions.set_copy(handle.copies, copy.name, copy_at_stop)
    return false
  end
  if not tbl.description.key[1]
      or copy_at_stop and copy_at_stop.rows and copy_at_stop.order ~= table.concat(key_order_by_terms(tbl), ", ") then
    stored_state.request_copies(handle, { copy.name },
      { mode = "replace", reason = "the destinations stopped at different points of its copy" })
  elseif copy.again and copy.again ~= (copy_at_stop and copy_at_stop.again) then
    positions.schedule_copy(handle.copies, copy.name,
      { mode = copy.again, is_stale = true, reason = "a foreign key may have changed its rows" })
    return false
  elseif not copy_at_stop or copy_at_stop.key then
    local has_read_chunk <const>, has_more <const> =
      failure.for_table(handle, copy.name, read_chunk, handle, copy, tbl, copy_at_stop and copy_at_stop.key)
    if has_read_chunk and not has_more then positions.set_copy(handle.copies, copy.name, copy_at_stop) end
    return has_read_chunk == true
  elseif copy.must_empty then
    add_truncate(handle, copy)
  end
  positions.set_copy(handle.copies, copy.name, copy_at_stop)
  return handle.batch:count() > 0
end

return M
