-- Handles schema changes: either the destinations stay equal to the source tables, or the source stops. The source
-- reads the catalog at startup and periodically. If a table's definition differs from the stored one, the source writes
-- a message to the WAL, and acts when the stream reaches that message. By then it has delivered all earlier changes,
-- and knows whether the stream explains the difference.

local catalog <const> = require "connectors.postgres-changes.catalog"
local deep_equal <const> = require "mycorrizal.util.deep_equal"
local initial_copy <const> = require "connectors.postgres-changes.initial_copy"
local json <const> = require "mycorrizal.json"
local key_changes <const> = require "connectors.postgres-changes.key_changes"
local keyless_changes <const> = require "connectors.postgres-changes.keyless_changes"
local loop <const> = require "mycorrizal.io.loop"
local matched_tables <const> = require "connectors.postgres-changes.matched_tables"
local publication <const> = require "connectors.postgres-changes.publication"
local replication_slot <const> = require "connectors.postgres-changes.replication_slot"
local table_errors <const> = require "mycorrizal.connector.table_errors"
local tables <const> = require "connectors.postgres-changes.tables"

local M <const> = {}

M.interval_ms = 10000

local TRUNCATES_MAX <const> = 16 -- How many recent TRUNCATE transactions are remembered for each partitioned table.

M.OPTIONS = {
  columns = {
    type = "string", default = "stop", choices = { "stop", "add", "ignore" },
    doc = "what to do when a table gains a column, or a column changes its name or type",
  },
  partitions = {
    type = "string", default = "stop", choices = { "stop", "copy", "ignore" },
    doc = "what to do when a partition is truncated, dropped, detached, or attached with rows. PostgreSQL sends no "
      .. "changes for these statements. 'copy' copies the partitioned table again",
  },
}

---@class connectors.changes.check Changed definitions from the catalog, which apply once the stream reaches `lsn`.
---@field schemas table<integer, connectors.changes.schema>
---@field since integer A WAL location from before the catalog was read.
---@field lsn integer A WAL location from after the catalog was read.

---@class connectors.changes.inspection The result of the latest check of one table's definition.
---@field since integer A WAL location from before the catalog was read.
---@field differs boolean The definition changed, so destinations may lack rows until a catalog check has handled it.

--- Commits an empty message, which makes the stream advance beyond the returned WAL location.
---@param session connectors.postgres.session
---@return integer?
---@return string? message
---@return string? code
function M.emit_wal_marker(session) return session:query_lsn("pg_logical_emit_message(true, 'mycorrizal', '')") end

--- Returns a function that tells whether the `columns` option ignores a column of the table `name`.
function M.ignored_column_filter(handle, name)
  local known_columns = handle.state.known[name]
  return function(column) return handle.options.columns == "ignore" and not known_columns[column] end
end

--- Saves `handle.state` if it has changed, including the TRUNCATEs seen in the stream. Call it before delivering them.
---@param handle connectors.changes.handle
---@return true?
---@return string? message
---@return string? code
function M.save_state(handle)
  for _, truncate in ipairs(handle.decoder:truncates()) do
    local schema = handle.state.schemas[publication.table_name_of(handle.state, truncate.oid)]
    if schema and schema.partitions then
      schema.truncates = schema.truncates or {}
      table.insert(schema.truncates, tostring(truncate.transaction))
      if #schema.truncates > TRUNCATES_MAX then table.remove(schema.truncates, 1) end
      handle.is_unsaved, handle.next_check_ms = true, 0
    end
  end
  if not handle.is_unsaved then return true end
  local ok, message, code = handle.context.remember(handle.state)
  if ok then handle.is_unsaved = false end
  return ok, message, code
end

--- Stores the definitions of the tables that are new to the workflow.
---@param handle connectors.changes.handle
---@return true?
---@return string? message
---@return string? code
function M.start_tracking(handle)
  local state, untracked_tables = handle.state, {}
  for _, relation in ipairs(handle.tables) do
    local schema = state.schemas[relation.name]
    if not schema then
      untracked_tables[#untracked_tables + 1] = relation
    elseif schema.listed ~= relation.listed or schema.is_matched ~= relation.is_matched then
      schema.listed, schema.is_matched, handle.is_unsaved = relation.listed, relation.is_matched, true
    end
  end
  local schemas, message, code = catalog.read_definitions(handle.control, state.publication, untracked_tables)
  if not schemas then return nil, message, code end
  for _, relation in ipairs(untracked_tables) do
    local known_columns = state.known[relation.name]
    local current_schema = schemas[relation.oid] or relation.is_matched and matched_tables.dropped_placeholder(relation)
    if not current_schema then return nil, ("the table %s was dropped"):format(relation.name), "ENOTFOUND" end
    local schema = catalog.merge_definitions(nil, current_schema, 0, known_columns,
      function(column) return not known_columns[column] end)
    schema.listed, schema.is_matched = relation.listed, relation.is_matched
    keyless_changes.omit_unpublished(schema, relation)
    state.schemas[relation.name], handle.is_unsaved = schema, true
  end
  return M.save_state(handle)
end

--- Checks a table's columns against the known ones, as the option `columns` directs, and stores those it accepts.
---@param handle connectors.changes.handle
---@param relation connectors.changes.table
---@return true?
---@return string? message
---@return string? code
function M.check_columns(handle, relation)
  local state = handle.state
  if not state.known[relation.name] then
    state.known[relation.name], handle.is_unsaved = tables.column_types(relation), true
  end
  local log_lines, message, code = tables.check_column_changes(relation, state.known[relation.name],
    handle.options.columns)
  if not log_lines then return table_errors.check(handle.context, relation.name, nil, message, code) end
  for _, text in ipairs(log_lines) do handle.context.log("info", text) end
  if log_lines[1] then handle.is_unsaved, handle.next_check_ms, handle.next_description_ms = true, 0, 0 end
  local schema = state.schemas[relation.name]
  for _, column in ipairs(relation.columns) do
    if column.ignore and schema and not (schema.omitted and schema.omitted[column.name]) then
      schema.omitted = schema.omitted or {}
      schema.omitted[column.name], handle.is_unsaved = true, true
    end
  end
  return M.save_state(handle)
end

function M.column_change_error(reason)
  return nil, reason .. ': set columns = "add" to accept the change and copy the table again. No changes were skipped',
    "EINVAL"
end

--- Once a table's schema change is handled, resets its decoder flag "copying", which means destinations may lack rows.
---@param handle connectors.changes.handle
---@param since integer A WAL location from before that check.
function M.clear_copying_flags(handle, since)
  local is_copying = {}
  for _, copy in ipairs(handle.copies) do is_copying[copy.table.oid] = true end
  for oid, inspection in pairs(handle.inspections) do
    if inspection.differs and inspection.since <= since then
      inspection.differs = false
      handle.decoder:copying(oid, is_copying[oid])
    end
  end
end

local function has_schema_changed(handle, name, current, since)
  local old_schema = handle.state.schemas[name]
  if not current or current.successor or handle.state.unpublished[name] then return true end
  local merged_schema = catalog.merge_definitions(old_schema, current, since, handle.state.known[name],
    M.ignored_column_filter(handle, name))
  merged_schema.lsn = old_schema.lsn
  return not deep_equal(merged_schema, old_schema)
end

--- Reads the catalog if that is due, and sets `handle.check` if a definition has changed.
---@param handle connectors.changes.handle
---@return true?
---@return string? message
---@return string? code
function M.poll_catalog(handle)
  if handle.check or loop.now_ms() < handle.next_check_ms then return true end
  local state, stored_schemas = handle.state, {}
  for i, name in ipairs(state.tables) do stored_schemas[i] = state.schemas[name] end
  local since_lsn, message, code = handle.control:query_lsn("pg_current_wal_insert_lsn()")
  if not since_lsn then return nil, message, code end
  local is_changed, reason, reason_code =
    matched_tables.have_matches_changed(handle.control, handle.options, state, handle.context)
  if is_changed == nil then return nil, reason, reason_code end
  -- If the check was requested early, compare all table definitions instead of only their fingerprint.
  local last_fingerprint = not is_changed and handle.next_check_ms > 0 and handle.fingerprint or nil
  local schemas, fingerprint, read_code = catalog.read_definitions(handle.control, state.publication, stored_schemas,
    last_fingerprint)
  if schemas == nil then return nil, fingerprint, read_code end
  handle.next_check_ms = schemas and 0 or loop.now_ms() + M.interval_ms
  if not schemas then return true end
  for i, name in ipairs(state.tables) do
    local current_schema = schemas[stored_schemas[i].oid]
    is_changed = is_changed or has_schema_changed(handle, name, current_schema, since_lsn)
    if current_schema then
      local ok, error_message, err_code = catalog.mark_attached_with_rows(handle.control, stored_schemas[i],
        current_schema)
      if not ok then return nil, error_message, err_code end
    end
  end
  if is_changed then
    local lsn, error_message, err_code = M.emit_wal_marker(handle.control)
    if not lsn then return nil, error_message, err_code end
    handle.check = { schemas = schemas, since = since_lsn, lsn = lsn }
  else
    M.clear_copying_flags(handle, since_lsn)
  end
  handle.fingerprint = not is_changed and fingerprint or nil
  handle.next_check_ms = loop.now_ms() + M.interval_ms
  return true
end

-- Returns whether a change to a table's definition requires a new copy, or nil and an error if the source must stop.
local function requires_new_copy(options, difference, can_copy)
  if difference.option == "columns" then
    local is_change_allowed = options.columns == "add" or options.columns == "ignore" and not difference.is_rename
    if not is_change_allowed then return M.column_change_error(difference.reason) end
    return can_copy
  end
  if difference.is_truncate then return true end
  if options.partitions == "ignore" then return false end
  if options.partitions == "copy" and can_copy then return true end
  return nil, ('%s, and PostgreSQL sends no changes for that: set partitions = "copy" to copy the table again%s, or '
    .. '"ignore" to leave the destinations as they are. No changes were skipped'):format(
    difference.reason, can_copy and "" or " (this requires copy = true)"), "EINVAL"
end

-- Applies one table's checked definition to `state`, schedules a copy if necessary, and adds messages to `log`.
local function apply_table_definition(handle, state, name, log)
  local old_schema, check = state.schemas[name], handle.check
  local new_schema = check.schemas[old_schema.oid]
  -- Skip a table that was selected by a pattern and is now dropped or renamed: see matched_tables.forget_missing().
  if old_schema.is_matched and (not new_schema or new_schema.name ~= name) then return true end
  if not new_schema and old_schema.listed then
    return replication_slot.gap_error(("the table %s was dropped"):format(name))
  end
  if not new_schema then
    table.insert(log, { "warn", ("the table %s was dropped; its rows remain in the destinations"):format(name) })
    state.known[name] = nil
    return true
  end
  if new_schema.successor then return replication_slot.table_replaced_error(name) end
  if new_schema.name ~= old_schema.name then
    table.insert(log, { "info", ("%s was renamed to %s; its records keep the name %s"):format(
      old_schema.name, new_schema.name, name) })
  end
  local is_ignored, must_copy, must_empty = M.ignored_column_filter(handle, name), false, new_schema.key == ""
  for _, difference in ipairs(catalog.find_differences(name, old_schema, new_schema, check.since, is_ignored)) do
    local needs_copy, message, code = requires_new_copy(handle.options, difference, handle.options.copy)
    if needs_copy == nil then return nil, message, code end
    must_copy, must_empty = must_copy or needs_copy, must_empty or needs_copy and difference.must_empty == true
    table.insert(log, needs_copy and { "info", difference.reason .. "; the table is copied again" }
      or { "warn", difference.reason .. "; the table is not copied again, so the destinations may differ from it" })
  end
  if state.unpublished[name] then
    must_copy, must_empty, state.unpublished[name] = true, true, nil
    table.insert(log, { "info", name .. " was not published for a while; the table is copied again" })
  end
  if key_changes.skips_changes(handle, name) then state.superseded[name] = true end
  if must_copy then
    initial_copy.schedule_copy(state, name, must_empty or initial_copy.awaits_truncate(state, name, handle.stored))
  end
  state.schemas[name] = catalog.merge_definitions(old_schema, new_schema, check.since, state.known[name], is_ignored)
  return true
end

--- Applies the changed table definitions in `handle.check`, once the stream has reached their WAL location. Returns a
--- new version of `handle.state`, which the caller must store, and the messages to log afterwards.
---@param handle connectors.changes.handle
---@return connectors.changes.state?
---@return any log A list of { level, text }, or an error message.
---@return string? code
function M.apply_definition_changes(handle)
  local new_state, log = json.decode(json.encode(handle.state)), {}
  for _, name in ipairs(new_state.tables) do
    local ok, message, code = apply_table_definition(handle, new_state, name, log)
    if not ok then return table_errors.check(handle.context, name, nil, message, code) end
  end
  new_state.round = new_state.round + 1
  return new_state, log
end

return M
