-- The main loop of the source. It reads batches from the binary log, and advances a table copy whenever the log has
-- been read up to `handle.read_until`.

local cascades <const> = require "connectors.mysql-changes.cascades"
local catalog <const> = require "connectors.mysql-changes.catalog"
local charsets <const> = require "connectors.mysql-changes.charsets"
local copy_states <const> = require "connectors.mysql-changes.copy_states"
local failure <const> = require "connectors.mysql-changes.failure"
local gtid <const> = require "connectors.mysql-changes.gtid"
local initial_copy <const> = require "connectors.mysql-changes.initial_copy"
local loop <const> = require "mycorrizal.io.loop"
local merge_tables <const> = require "mycorrizal.connector.merge_tables"
local origins <const> = require "connectors.mysql-changes.origins"
local plain_text <const> = require "connectors.mysql-changes.plain_text"
local positions <const> = require "connectors.mysql-changes.positions"
local recopies <const> = require "connectors.mysql-changes.recopies"
local row_layout <const> = require "connectors.mysql-changes.row_layout"
local stored_state <const> = require "connectors.mysql-changes.stored_state"
local schema_changes <const> = require "connectors.mysql-changes.schema_changes"
local server_status <const> = require "connectors.mysql-changes.server_status"
local setup <const> = require "connectors.mysql-changes.setup"

local M <const> = {}

local RECEIVE_TIMEOUT_MS <const> = 500
local IDLE_ADVANCE_INTERVAL_MS <const> = 5000 -- How often the position is advanced while only unselected tables change.
local AUTO_INCREMENT_POLL_MS <const> = 10000

-- The cause and the remedy for each kind of event that stops the decoder.
local UNREADABLE_EVENTS <const> = {
  corrupt = { "the binary log contains an invalid event" },
  unknown = { "the binary log contains an event of the unknown type %s" },
  incident = { "the server has reported that changes are missing from its binary log" },
  no_gtid = { "the binary log contains a transaction without a GTID", "set gtid_mode = 'ON'" },
  compressed = {
    "the binary log contains compressed events",
    "turn off binlog_transaction_compression (MySQL) or log_bin_compress (MariaDB) in all sessions",
  },
  partial_row = {
    "the binary log has changes of %s that lack columns", "make sure that all sessions use binlog_row_image = 'FULL'",
  },
  partial_json = {
    "the binary log has partial JSON updates of %s", "make sure that all sessions use binlog_row_value_options = ''",
  },
  xa = {
    "an XA transaction changed %s, and the source cannot hold changes back until they are committed",
    "stop using XA transactions for the table or exclude it",
  },
}

local function clone_nonempty(list) return list[1] and table.move(list, 1, #list, 1, {}) or nil end

local function table_name_in(map_event) return catalog.full_name(row_layout.table_name_of(map_event)) end

local function deliver_with_position(handle, position)
  stored_state.save_registry(handle)
  copy_states.end_batch(handle)
  handle.position, handle.delivered_ms, handle.delivered_schemas = position, loop.now_ms(), handle.schemas
  return handle.batch, setup.PART, position
end

local function deliver_batch(handle)
  local delivered_gtids <const>, previous <const> = handle.stream:gtids(), handle.position
  local event_count <const>, _, location <const>, file_time <const> = handle.stream.decoder:progress()
  plain_text.check_batch(handle)
  copy_states.catch_up(handle)
  local position <const> = {
    gtid = gtid.format(delivered_gtids), events = event_count > 0 and event_count or nil, copied = handle.copied_gtids,
    server = handle.server.id, requests = handle.applied_request, copies = clone_nonempty(handle.copies),
    prepared = clone_nonempty(handle.prepared_xids), ahead = next(handle.ahead) and merge_tables(handle.ahead),
    origins = origins.format(handle.stream.origins),
  }
  if file_time > 0 then
    position.file, position.file_time = location >> server_status.FILE_SHIFT, file_time
  elseif previous.server == position.server then
    position.file, position.file_time = previous.file, previous.file_time
  end
  handle.has_changes = handle.has_changes or handle.batch:count() > 0
  positions.assign_offset(position, previous, handle.stops[1])
  return deliver_with_position(handle, position)
end

local function has_unreported_progress(handle)
  local last_position <const> = handle.position
  return handle.schemas ~= handle.delivered_schemas or gtid.format(handle.stream:gtids()) ~= last_position.gtid
    or #handle.copies ~= #(last_position.copies or {}) or handle.applied_request ~= last_position.requests
end

local function refresh_auto_increments(handle)
  setup.ensure_query_session(handle)
  catalog.read_auto_increments(handle)
  handle.has_changes, handle.counters_read_ms = false, loop.now_ms()
end

-- ── Destinations that are ahead ──

local function has_reached(handle, stop_position)
  local delivered_gtids <const>, stop_gtids <const> = handle.stream:gtids(), gtid.parse(stop_position.gtid)
  if not gtid.contains(delivered_gtids, stop_gtids) then return false end
  return stop_position.server ~= handle.server.id or handle.stream.decoder:progress() >= (stop_position.events or 0)
    or not gtid.contains(stop_gtids, delivered_gtids)
end

-- Advances the table copies to their state at `stop`, a position stored by a destination, once the log reaches it.
local function catch_up_copies(handle, stop)
  local lagging_copy <const> = initial_copy.find_lagging_copy(handle, stop)
  if lagging_copy then
    setup.ensure_query_session(handle)
    if handle.batch:count() > 0 or initial_copy.replay_to_stop(handle, lagging_copy, stop) then
      return deliver_batch(handle)
    end
    return nil
  end
  stored_state.save_registry(handle)
  table.remove(handle.stops, 1)
  handle.copies = clone_nonempty(stop.copies or {}) or {}
  handle.prepared_xids = clone_nonempty(stop.prepared or {}) or {}
  handle.copy_end = nil
  copy_states.include(handle, stop)
  handle.stream.decoder:undefine()
  return deliver_with_position(handle, stop)
end

-- ── The decoder's results ──

-- The handler for each result of the decoder. A handler returns true if the batch is to be delivered.
local DECODER_RESULT_HANDLERS <const> = {}

function DECODER_RESULT_HANDLERS.full() return true end

function DECODER_RESULT_HANDLERS.step(handle)
  handle.stream:gtids()
  initial_copy.update_snapshot_state(handle)
end

function DECODER_RESULT_HANDLERS.empty(handle)
  local _, in_transaction = handle.stream.decoder:progress()
  if handle.stream:receive_events(0) then return false end
  if not in_transaction and handle.batch:count() > 0 then return true end
  if not in_transaction and not handle.read_until and not handle.stops[1] then
    local is_idle <const> = loop.now_ms() - handle.delivered_ms >= IDLE_ADVANCE_INTERVAL_MS
    if (is_idle or handle.schemas ~= handle.delivered_schemas) and has_unreported_progress(handle) then return true end
    if copy_states.has_changed(handle) then return true end
  end
  handle.stream:receive_events(RECEIVE_TIMEOUT_MS)
end

function DECODER_RESULT_HANDLERS.mark(handle)
  if handle.batch:count() > 0 then return true end
  if not handle.is_past_end then -- The definitions that were read from the catalog at the start now apply.
    setup.ensure_query_session(handle)
    cascades.find_foreign_keys(handle)
    handle.stream.decoder:undefine()
  end
  handle.is_past_end = true
  local next_copy <const> = initial_copy.next_runnable_copy(handle)
  if next_copy then
    setup.ensure_query_session(handle)
    return initial_copy.run_next_step(handle, next_copy)
  end
  recopies.discard_snapshot(handle)
  if not handle.context.once then
    handle.read_until = nil
    return false
  end
  if handle.has_changes then refresh_auto_increments(handle) end
  handle.is_finished = not has_unreported_progress(handle) and not copy_states.has_changed(handle)
  return not handle.is_finished
end

-- Detects a reset of the binary log, after which the log can have other transactions with the same GTIDs.
function DECODER_RESULT_HANDLERS.file(handle)
  local _, _, location, file_time = handle.stream.decoder:progress()
  local last_position <const>, file <const> = handle.position, location >> server_status.FILE_SHIFT
  if last_position.server == handle.server.id and last_position.file
    and (file < last_position.file or file == last_position.file and file_time ~= last_position.file_time) then
    failure.raise_gap("the server's binary log is not the one that the workflow has read: it was reset, or the server "
      .. "was replaced")
  end
end

function DECODER_RESULT_HANDLERS.statement(handle, sql, database, variables)
  if handle.batch:count() > 0 then return true end -- Deliver the batch first: the statement may stop the workflow.
  setup.ensure_query_session(handle)
  schema_changes.apply_statement(handle, sql, database, variables)
  handle.stream.decoder:accept()
  initial_copy.update_snapshot_state(handle)
end

function DECODER_RESULT_HANDLERS.table(handle, map_event)
  setup.ensure_query_session(handle)
  local definition <const>, message, code = failure.catch(row_layout.build_definition, handle, map_event)
  if not definition and code == "EINVAL" and handle.batch:count() > 0 then return true end
  handle.stream.decoder:define(handle.batch, failure.check(definition, message, code))
end

function DECODER_RESULT_HANDLERS.changed(handle, map_event)
  if handle.snapshot and handle.snapshot.is_exact then
    recopies.discard_snapshot(handle, table_name_in(map_event))
  end
end

function DECODER_RESULT_HANDLERS.deleted(handle, map_event) row_layout.schedule_cascades(handle, map_event, true) end

function DECODER_RESULT_HANDLERS.updated(handle, map_event) row_layout.schedule_cascades(handle, map_event, false) end

function DECODER_RESULT_HANDLERS.no_character(handle, map_event, column)
  local name <const> = table_name_in(map_event)
  failure.for_table(handle, name, charsets.raise_no_character, name, row_layout.column_name(handle, map_event, column),
    "a changed row")
end

local function stop_at_unreadable_event(handle, result, detail)
  if result ~= "corrupt" and handle.batch:count() > 0 then return true end -- A corrupt event may have added bad rows.
  local name <const>, event <const> = type(detail) == "string" and table_name_in(detail), UNREADABLE_EVENTS[result]
  local cause <const> = ("%s (after '%s')"):format(event[1]:format(name or detail), gtid.format(handle.stream:gtids()))
  if handle.tables[name] then failure.for_table(handle, name, failure.raise_gap, cause, event[2]) end
  failure.raise_gap(cause, event[2])
end

local function decode_next_binlog_events(handle)
  local next_stop <const>, snapshot <const> = handle.stops[1], handle.snapshot
  if not handle.read_until and not next_stop and initial_copy.next_runnable_copy(handle) then
    setup.ensure_query_session(handle)
    handle.read_until = server_status.binlog_end_location(handle.control)
  end
  local result, detail, database, variables = handle.stream.decoder:take(handle.batch, handle.context.batch_size,
    not next_stop and handle.read_until or nil, next_stop ~= nil or snapshot ~= nil and snapshot.visible_gtids ~= nil)
  if UNREADABLE_EVENTS[result] then return stop_at_unreadable_event(handle, result, detail) end
  return DECODER_RESULT_HANDLERS[result](handle, detail, database, variables)
end

--- Returns the next batch, its part and its position, or nil at the end of a run with --once.
---@param handle connectors.binlog.handle
---@return any batch
---@return string? part
---@return connectors.binlog.position? position
function M.read(handle)
  handle.batch:turn()
  if not handle.stream then setup.start_stream(handle) end
  if handle.snapshot and handle.snapshot.is_reading then
    setup.ensure_query_session(handle)
    failure.for_table(handle, handle.snapshot.table.name, initial_copy.read_snapshot, handle)
    return deliver_batch(handle)
  end
  handle.is_finished = false
  while not handle.is_finished do
    if handle.has_changes and loop.now_ms() - handle.counters_read_ms >= AUTO_INCREMENT_POLL_MS then
      refresh_auto_increments(handle)
    end
    stored_state.apply_copy_requests(handle)
    local next_stored_position <const> = handle.stops[1]
    if next_stored_position and has_reached(handle, next_stored_position) then
      local batch, part, position = catch_up_copies(handle, next_stored_position)
      if batch then return batch, part, position end
    elseif decode_next_binlog_events(handle) then
      return deliver_batch(handle)
    end
  end
  return nil
end

return M
