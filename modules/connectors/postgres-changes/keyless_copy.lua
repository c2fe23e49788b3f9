-- Copies a table that has no key. Applying a change twice would duplicate a row of such a table, and there is no key to
-- resume from. The copy therefore reads all rows in one snapshot, through a cursor, while the stream is paused.
--
--     before the copy   The decoder skips the table's changes. The snapshot must contain all of them.
--     after the copy    The final position contains the snapshot, and the decoder skips the changes that it has seen.
--     after a failure   The copy starts again, with a truncate record.

local core <const> = require "mycorrizal.core"
local errors <const> = require "connectors.postgres.errors"
local initial_copy <const> = require "connectors.postgres-changes.initial_copy"
local schema_changes <const> = require "connectors.postgres-changes.schema_changes"
local tables <const> = require "connectors.postgres-changes.tables"

local M <const> = {}

local CHUNK_ROWS_INITIAL <const>, ROWS_MAX <const> = 16, 10000

---@class connectors.changes.cursor
---@field session connectors.postgres.session
---@field snapshot string
---@field count integer? The number of rows that were fetched into the decoder but not yet added to a batch.

local function abort_copy(handle, message, code)
  local session = handle.cursor.session
  handle.cursor = nil
  handle.decoder:drop_rows()
  session:execute("rollback")
  return nil, message, code
end

-- Fetches rows into the decoder, and returns their count. False if the snapshot predates a commit already streamed.
local function fetch_rows(handle, copy)
  local session = handle.cursor.session
  session:send(("fetch %d from mycorrizal_copy"):format(copy.chunk_rows))
  local kind, err = session:next_result(true)
  if kind ~= "rows" then
    session:discard_results()
    return abort_copy(handle, tables.explain_read_error(err or { message = "the database connection was closed" }))
  end
  local row_count = handle.decoder:hold(session.pq, copy.table, handle.cursor.snapshot, "", true)
  session:discard_results()
  handle.cursor.count = row_count or nil
  return row_count
end

-- Returns the DECLARE CURSOR statement. It skips partitions not in the stored schema, as the change decoder does.
local function cursor_sql(handle, relation)
  local sql = "declare mycorrizal_copy no scroll cursor for "
    .. initial_copy.unordered_select_sql(handle.control, relation)
  if not relation.leaves then return sql end
  local partition_oids = {}
  for oid in pairs(handle.state.schemas[relation.name].partitions) do partition_oids[#partition_oids + 1] = oid end
  return ("%s and tableoid = any (%s::oid[])"):format(sql,
    handle.control:quote_text("{" .. table.concat(partition_oids, ",") .. "}"))
end

-- Saves that the copy has begun, before it delivers rows. If it was interrupted earlier, restarts it with a truncate.
local function record_copy_start(handle, copy)
  local state, name = handle.state, copy.table.name
  if state.begun[name] == state.copy[name] or copy.position.offset > 0 or copy.stops[1] then
    handle.context.log("info", name .. " has no key, so its interrupted copy starts again")
    initial_copy.schedule_copy(state, name, true)
    state.round = state.round + 1
    copy.part, copy.position = initial_copy.position_key(state, name), { offset = 0 }
    copy.stops, copy.must_empty = {}, true
  end
  state.begun[name], handle.is_unsaved = state.copy[name], true
  return schema_changes.save_state(handle)
end

--- Takes the snapshot and sets `handle.cursor`. Returns false if the caller must retry later.
---@param handle connectors.changes.handle
---@param copy connectors.changes.copy
---@return boolean?
---@return string? message
---@return string? code
function M.open_snapshot_cursor(handle, copy)
  local session = handle.control
  local rows, err = session:execute(initial_copy.snapshot_sql(copy.table) .. cursor_sql(handle, copy.table))
  if not rows then
    session:execute("rollback")
    return nil, tables.explain_read_error(err)
  end
  handle.cursor, copy.chunk_rows = { session = session, snapshot = rows[1][1] }, CHUNK_ROWS_INITIAL
  local ok, message, code = fetch_rows(handle, copy)
  if ok == nil then return nil, message, code end
  if not ok then
    abort_copy(handle)
    return false
  end
  ok, message, code = record_copy_start(handle, copy)
  if not ok then return abort_copy(handle, message, code) end
  return true
end

-- Ends the copy's transaction. Returns the final position, whose LSN is after every transaction that the copy saw.
local function finish_copy(handle, offset)
  local cursor = handle.cursor
  local ok, err = cursor.session:execute("commit")
  if not ok then return abort_copy(handle, errors.explain(err)) end
  local lsn, message, code = schema_changes.emit_wal_marker(cursor.session)
  if not lsn then return abort_copy(handle, message, code) end
  handle.cursor = nil
  return { offset = offset, done = true, snapshot = cursor.snapshot, lsn = lsn, timeline = handle.system.timeline }
end

--- Adds the next rows to the empty batch, and updates `copy.position`.
---@param handle connectors.changes.handle
---@param copy connectors.changes.copy
---@return true?
---@return string? message
---@return string? code
function M.read_next_rows(handle, copy)
  local row_count, message, code = handle.cursor.count, nil, nil
  if not row_count then row_count, message, code = fetch_rows(handle, copy) end
  if not row_count then return nil, message, code end
  handle.cursor.count = nil
  core.fault "changes.piece"
  local position = { offset = copy.position.offset + row_count }
  if row_count < copy.chunk_rows then position, message, code = finish_copy(handle, position.offset) end
  if not position then return nil, message, code end
  if copy.must_empty then handle.decoder:truncate(handle.batch, copy.table) end
  handle.decoder:rows(handle.batch)
  local rows_per_batch = row_count * handle.context.batch_size // math.max(1, handle.batch:used())
  copy.position, copy.must_empty = position, false
  copy.chunk_rows = math.max(1, math.min(ROWS_MAX, 4 * row_count, rows_per_batch))
  return true
end

return M
