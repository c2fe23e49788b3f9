-- Prepares the source's handle for reading: the tables, the publication, the slot and the copies.

local copy_states <const> = require "connectors.postgres-changes.copy_states"
local deep_equal <const> = require "mycorrizal.util.deep_equal"
local descriptions <const> = require "connectors.postgres-changes.descriptions"
local initial_copy <const> = require "connectors.postgres-changes.initial_copy"
local key_changes <const> = require "connectors.postgres-changes.key_changes"
local keyless_changes <const> = require "connectors.postgres-changes.keyless_changes"
local matched_tables <const> = require "connectors.postgres-changes.matched_tables"
local publication <const> = require "connectors.postgres-changes.publication"
local replica_identity <const> = require "connectors.postgres-changes.replica_identity"
local replication_slot <const> = require "connectors.postgres-changes.replication_slot"
local replication_stream <const> = require "connectors.postgres-changes.replication_stream"
local schema_changes <const> = require "connectors.postgres-changes.schema_changes"
local stored_state <const> = require "connectors.postgres-changes.stored_state"
local table_errors <const> = require "mycorrizal.connector.table_errors"
local timeline <const> = require "connectors.postgres-changes.timeline"

local M <const> = {}

M.PART = "changes"

-- Attributes a failed check of the replica identities to the tables that fail it alone.
local function blame_identities(handle, relations, message, code)
  local context <const>, final_code = handle.context, code
  for _, relation in ipairs(code == "EINVAL" and context.pauses and relations or {}) do
    local ok <const>, reason, err_code =
      replica_identity.check(handle.control, { relation }, handle.options.keyless == "alter")
    if not ok and err_code == code then
      final_code = select(3, table_errors.check(context, relation.name, nil, reason, code))
      if final_code == code then return table_errors.check(context, relation.name, nil, message, code) end
    end
  end
  return nil, message, final_code
end

--- Returns the tables to read, after checking that they are safe to publish.
---@param handle connectors.changes.handle
---@param state connectors.changes.state?
---@param only_known boolean? Omit the tables that were added to the user's publication since the source started.
---@return connectors.changes.table[]?
---@return string? message
---@return string? code
function M.find_tables(handle, state, only_known)
  local published_tables, message, code = publication.list_tables(handle.control, handle.options, state, handle.context)
  if not published_tables then return nil, message, code end
  local relations = {}
  for _, relation in ipairs(published_tables) do
    local is_wanted <const> = not only_known or publication.table_name_of(state, relation.oid)
    if is_wanted and not table_errors.is_paused(handle.context, relation.name) then
      relations[#relations + 1] = relation
    end
  end
  if not state then
    local are_patterns_ok, reason, err_code = matched_tables.check_patterns(handle.control, handle.options, relations,
      handle.context.log)
    if not are_patterns_ok then return nil, reason, err_code end
  end
  local warnings, keyless_tables, failure_code = replica_identity.check(handle.control, relations,
    handle.options.keyless == "alter")
  if not warnings then
    return blame_identities(handle, relations,
      keyless_tables .. matched_tables.exclusion_hint(handle.options, failure_code), failure_code)
  end
  if not handle.context.dry then
    local ok, reason, err_code = replica_identity.set_identity_full(handle.control, keyless_tables, handle.context)
    if not ok then return nil, reason, err_code end
  end
  for _, warning in ipairs(handle.state and {} or warnings) do handle.context.log("warn", warning) end
  return relations
end

--- Fails if the server has lost changes or rows that any destination has received.
---@param handle connectors.changes.handle
---@return true?
---@return string? message
---@return string? code
function M.check_no_lost_changes(handle)
  local positions = {}
  for _, position in pairs(handle.delivered) do positions[#positions + 1] = position end
  for _, stops in pairs(handle.context.stops) do table.move(stops, 1, #stops, #positions + 1, positions) end
  for _, position in ipairs(positions) do
    local divergence_reason = timeline.find_divergence(position, handle.system)
    if divergence_reason then return replication_slot.gap_error(divergence_reason) end
  end
  return true
end

local function list_copies(handle)
  handle.copies = initial_copy.list_unfinished_copies(handle.tables, handle.state, handle.delivered,
    handle.context.stops)
  for _, copy in ipairs(handle.copies) do copy.is_outdated = true end
end

--- Creates the publication and the slot, or checks that the source can resume.
---@param handle connectors.changes.handle
---@return true?
---@return string? message
---@return string? code
function M.prepare_replication(handle)
  local context = handle.context
  local session, system, code = replication_stream.open(handle.parameters, handle.options.patience)
  if not session then return nil, system, code end
  session:close()
  local relations, message
  relations, message, code = M.find_tables(handle, not context.start and stored_state.load(context) or nil)
  if not relations then return nil, message, code end
  handle.system, handle.tables, handle.delivered, handle.stored = system, relations, {}, {}
  local state, start_position, failure_code = replication_slot.create_or_resume(
    handle.control, handle.options, context, context.positions[M.PART], system, relations)
  if not state then return nil, tostring(start_position), failure_code end
  handle.state, handle.position = state, start_position
  handle.stored_lsn, handle.next_check_ms, handle.inspections, handle.streamed = handle.position.offset, 0, {}, {}
  for part, position in pairs(context.positions) do handle.delivered[part], handle.stored[part] = position, position end
  local stops = context.stops[M.PART] or {}
  handle.stops, handle.copy_states = table.move(stops, 1, #stops, 1, {}), copy_states.new(handle)
  list_copies(handle)
  local ok
  ok, message, code = M.check_no_lost_changes(handle)
  if ok then ok, message, code = schema_changes.start_tracking(handle) end
  if not ok or not context.once then return ok, message, code end
  handle.end_lsn, message, code = schema_changes.emit_wal_marker(handle.control)
  return handle.end_lsn and true, message, code
end

--- Reloads the definition of a table that is being copied. Returns false while a schema change is being checked.
---@param handle connectors.changes.handle
---@param copy connectors.changes.copy
---@return boolean?
---@return string? message
---@return string? code
function M.reload_copied_table(handle, copy)
  local relation, message, code = publication.find_table(handle.control, handle.options, handle.state, copy.table.oid)
  if not relation and code ~= "ENOTFOUND" then return nil, message, code end
  if not relation or relation.sql ~= copy.table.sql or not deep_equal(relation.columns, copy.table.columns)
    or key_changes.is_pending(handle, relation.name) then
    handle.next_check_ms = 0
    local ok, reason, err_code = schema_changes.poll_catalog(handle)
    if not ok then return nil, reason, err_code end
    if handle.check then return false end
  end
  if not relation then return nil, message, code end
  local ok, reason, err_code = schema_changes.check_columns(handle, relation)
  if not ok then return nil, reason, err_code end
  copy.table, copy.is_outdated = relation, false
  keyless_changes.register_again(handle, relation.oid)
  return descriptions.refresh_if_due(handle)
end

local function tracked_tables(state, relations)
  local tracked = {}
  for _, relation in ipairs(relations) do tracked[#tracked + 1] = state.schemas[relation.name] and relation or nil end
  return tracked
end

-- Reloads the tables, including new child tables and partitions, and updates the publication and the stored state.
local function update_tables(handle, state, log)
  local relations, message, code = M.find_tables(handle, state, handle.options.publication ~= nil)
  if not relations then return nil, message, code end
  local removal_messages = matched_tables.forget_missing(state, relations, handle.context)
  table.move(removal_messages, 1, #removal_messages, #log + 1, log)
  local ok
  ok, message, code = replication_slot.check_same_tables(handle.control, handle.state, tracked_tables(state, relations),
    handle.context)
  if not ok then return nil, message, code end
  stored_state.set_tables(state, relations, handle.options.copy, log)
  ok, message, code = publication.create_or_update(handle.control, handle.options, state.publication, relations,
    handle.context)
  if ok then
    ok, message, code =
      stored_state.record_unpublished_tables(handle.control, state, handle.state.tables, handle.position)
  end
  if ok then ok, message, code = keyless_changes.accept_partition_changes(handle, state, relations, log) end
  if ok then ok, message, code = handle.context.remember(state) end
  return ok and relations, message, code
end

--- Applies the table definition changes in `handle.check`. Closes the stream if tables must be copied.
---@param handle connectors.changes.handle
---@return true?
---@return string? message
---@return string? code
function M.apply_ddl(handle)
  local state, log, code = schema_changes.apply_definition_changes(handle)
  if not state then return nil, log, code end
  local relations, message
  relations, message, code = update_tables(handle, state, log)
  if not relations then return nil, message, code end
  for _, log_entry in ipairs(log) do handle.context.log(log_entry[1], log_entry[2]) end
  local must_restart_stream = #state.tables ~= #handle.state.tables
  for _, name in ipairs(state.tables) do
    must_restart_stream = must_restart_stream or not state.schemas[name] or state.copy[name] ~= handle.state.copy[name]
      or keyless_changes.has_changed_partitions(handle.state.schemas[name], state.schemas[name])
  end
  schema_changes.clear_copying_flags(handle, handle.check.since)
  handle.state, handle.tables, handle.check, handle.next_description_ms = state, relations, nil, 0
  for _, copy in ipairs(handle.copies) do copy.is_outdated = true end
  if not must_restart_stream then return true end
  if handle.stream then handle.stream:close() end
  list_copies(handle)
  return true
end

return M
