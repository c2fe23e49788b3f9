-- Runs the initial copies of tables, one table at a time, in steps between the batches of the replication stream.

local backoff <const> = require "mycorrizal.backoff"
local initial_copy <const> = require "connectors.postgres-changes.initial_copy"
local keyless_changes <const> = require "connectors.postgres-changes.keyless_changes"
local keyless_copy <const> = require "connectors.postgres-changes.keyless_copy"
local loop <const> = require "mycorrizal.io.loop"
local setup <const> = require "connectors.postgres-changes.setup"
local table_errors <const> = require "mycorrizal.connector.table_errors"

local M <const> = {}

local WAIT_MAX_MS <const> = 1000 -- The longest wait for replication data, and the longest retry delay.
local RETRY_MIN_MS <const> = 10 -- The first delay before a chunk is retried.
local WAIT_LOG_THRESHOLD_MS <const> = 10000 -- A copy that has waited for this long is logged.

--- Returns the next rows of the current table copy as `batch, part, position`, like the source's read().
---@param handle connectors.changes.handle
---@return any batch
---@return string? part
---@return any position
function M.deliver_chunk(handle)
  local table_copy = handle.copies[1]
  handle.batch:turn()
  if handle.cursor then
    local ok, message, code = keyless_copy.read_next_rows(handle, table_copy)
    if not ok then return table_errors.check(handle.context, table_copy.table.name, nil, message, code) end
  else
    handle.decoder:rows(handle.batch)
    handle.pending_copy, handle.is_chunk_ready = nil, nil
    initial_copy.advance_position(table_copy, handle.system.timeline, (handle.decoder:at()))
  end
  handle.delivered[table_copy.part] = table_copy.position
  if table_copy.position.done then
    local inspection = handle.inspections[table_copy.table.oid]
    table.remove(handle.copies, 1)
    keyless_changes.register_again(handle, table_copy.table.oid)
    handle.decoder:copying(table_copy.table.oid, inspection and inspection.differs)
    handle.decoder:watch(handle.copies[1] ~= nil)
  end
  return handle.batch, table_copy.part, table_copy.position
end

--- Returns the next truncate record for a table copy, or nothing. Truncates precede all rows, as tables can share a
--- destination table. They run in reverse list order, so that a table is emptied before the tables it references.
---@param handle connectors.changes.handle
---@return any batch
---@return string? part
---@return table? position
function M.deliver_truncate(handle)
  for i = #handle.copies, 1, -1 do
    local table_copy = handle.copies[i]
    if table_copy.must_empty then
      handle.batch:turn()
      handle.decoder:truncate(handle.batch, table_copy.table)
      table_copy.must_empty, table_copy.position = false, { offset = 0, change = 1 }
      handle.delivered[table_copy.part] = table_copy.position
      return handle.batch, table_copy.part, table_copy.position
    end
  end
end

-- Begins the next chunk of the first unfinished copy. Reloads the table's definition first if its columns have changed.
local function begin_chunk(handle, can_pause)
  local table_copy = handle.copies[1]
  local function try_begin_chunk()
    if table_copy.table.keyless and not can_pause then return false end
    if table_copy.table.keyless then return keyless_copy.open_snapshot_cursor(handle, table_copy) end
    table_copy.is_filtered = handle.context.selects_rows and handle.context.selects_rows()
    local ok, message, code = initial_copy.begin_chunk(handle.control, handle.decoder, table_copy,
      handle.context.batch_size)
    if ok then handle.pending_copy = table_copy end
    return ok, message, code
  end
  local ok, message, code
  if not table_copy.is_outdated then ok, message, code = try_begin_chunk() end
  if table_copy.is_outdated or code == "ENOTFOUND" then
    ok, message, code = setup.reload_copied_table(handle, table_copy)
    if ok then ok, message, code = try_begin_chunk() end
  end
  if ok then handle.retry = nil end
  if code == "ENOTFOUND" then return ok, message, code end -- The next catalog check handles the altered table.
  return table_errors.check(handle.context, table_copy.table.name, ok, message, code)
end

-- Retries a chunk of the initial copy later, because its snapshot would miss a commit that the replication stream has
-- already delivered. With a synchronous standby, a commit can stay invisible to queries for a long time.
local function schedule_retry(handle)
  local now_ms <const> = loop.now_ms()
  local retry_state = handle.retry or { since_ms = now_ms, delays = backoff.new(RETRY_MIN_MS, WAIT_MAX_MS) }
  retry_state.next_ms = now_ms + retry_state.delays:next()
  handle.retry = retry_state
  if retry_state.is_reported or now_ms - retry_state.since_ms < WAIT_LOG_THRESHOLD_MS then return end
  retry_state.is_reported = true
  handle.context.log("info", ("the initial copy of %s is waiting for older transactions to end; they may be "
    .. "long-running, or waiting for a standby server"):format(handle.copies[1].table.name))
end

--- Starts to copy the next chunk of rows, if one is due. For a table without a key, it sets `handle.cursor`, and the
--- caller must then call deliver_chunk() instead of reading the replication stream.
---@param handle connectors.changes.handle
---@param can_pause boolean The batch contains no changes that have yet to be delivered.
---@return number? ms How long the caller may wait for the stream.
---@return string? message
---@return string? code
function M.begin_chunk_if_due(handle, can_pause)
  if not handle.copies[1] or handle.pending_copy or handle.stops[1] or handle.check then return WAIT_MAX_MS end
  local wait_ms = handle.retry and handle.retry.next_ms - loop.now_ms() or 0
  if wait_ms > 0 then return wait_ms end
  local ok, message, code = begin_chunk(handle, can_pause)
  if ok == nil then return nil, message, code end
  if ok or handle.check then return WAIT_MAX_MS end
  schedule_retry(handle)
  return handle.retry.next_ms - loop.now_ms()
end

return M
