-- Handles the descriptions of tables in the replication stream: matches them with the workflow's tables, and detects
-- renamed columns, new partitions and changed definitions. See schema_changes.lua.

local catalog <const> = require "connectors.postgres-changes.catalog"
local deep_equal <const> = require "mycorrizal.util.deep_equal"
local initial_copy <const> = require "connectors.postgres-changes.initial_copy"
local key_changes <const> = require "connectors.postgres-changes.key_changes"
local keyless_changes <const> = require "connectors.postgres-changes.keyless_changes"
local publication <const> = require "connectors.postgres-changes.publication"
local replication_slot <const> = require "connectors.postgres-changes.replication_slot"
local schema_changes <const> = require "connectors.postgres-changes.schema_changes"
local table_errors <const> = require "mycorrizal.connector.table_errors"
local table_schema <const> = require "mycorrizal.connector.table_schema"
local tables <const> = require "connectors.postgres-changes.tables"

local M <const> = {}

-- Detects renamed columns: the change stream no longer has their name, but the catalog still has their number.
local function detect_renames(handle, schema, streamed_table)
  local columns, missing_columns = tables.column_types(streamed_table), {}
  for name, column in pairs(schema.columns) do
    if not column.is_gone and not columns[name] then missing_columns[#missing_columns + 1] = name end
  end
  if not missing_columns[1] then return true end
  table.sort(missing_columns)
  local schemas, message, code = catalog.read_definitions(handle.control, handle.state.publication, { schema })
  if not schemas then return nil, message, code end
  for _, name in ipairs(schemas[schema.oid] and missing_columns or {}) do
    local current_name = catalog.column_name(schemas[schema.oid], schema.columns[name].number)
    if current_name then
      local reason = ("column %s.%s was renamed %s"):format(
        streamed_table.name, name, current_name == name and "temporarily" or "to " .. current_name)
      if handle.options.columns ~= "add" then
        return table_errors.check(handle.context, streamed_table.name, schema_changes.column_change_error(reason))
      end
      schema.renamed, handle.is_unsaved, handle.next_check_ms = reason, true, 0
    end
  end
  return true
end

-- If the replication stream described this table right after its parent, records it as a partition and returns true.
-- Only this detects a partition that is created, filled and dropped between two reads of the catalog.
local function register_if_partition(handle, streamed_table)
  local root_schema = handle.state.schemas[publication.table_name_of(handle.state, streamed_table.after)]
  if not root_schema or not root_schema.partitions then return false end
  local oid = tostring(streamed_table.oid)
  if not root_schema.partitions[oid] and streamed_table.commit >= root_schema.lsn then
    root_schema.partitions[oid] = { name = streamed_table.name, streamed = streamed_table.commit }
    handle.is_unsaved, handle.next_check_ms = true, 0
    local last_inspection = handle.inspections[root_schema.oid]
    handle.inspections[root_schema.oid] = {
      since = math.max(streamed_table.commit, last_inspection and last_inspection.since or 0), differs = true,
    }
    handle.decoder:copying(root_schema.oid, true)
  end
  return true
end

-- Compares a table with its stored definition when replication describes the table again, as after DDL. DDL may add
-- rows that the destinations lack, so if the two differ, later changes are treated as during the table's initial copy.
local function compare_definition(handle, schema, streamed_table)
  local latest = handle.inspections[schema.oid]
  if latest and streamed_table.commit < latest.since then return true end
  local since_lsn, message, code = handle.control:query_lsn("pg_current_wal_insert_lsn()")
  if not since_lsn then return nil, message, code end
  local schemas
  schemas, message, code = catalog.read_definitions(handle.control, handle.state.publication, { schema })
  if not schemas then return nil, message, code end
  local current_schema, name = schemas[schema.oid], streamed_table.name
  key_changes.compare(handle, schema, current_schema)
  if current_schema then
    local ok, reason, err_code = catalog.mark_attached_with_rows(handle.control, schema, current_schema)
    if not ok then return nil, reason, err_code end
  end
  local is_different = not current_schema or handle.state.unpublished[name]
    or catalog.find_differences(name, schema, current_schema, since_lsn,
      schema_changes.ignored_column_filter(handle, name))[1] ~= nil
  handle.inspections[schema.oid] = { since = since_lsn, differs = is_different or latest ~= nil and latest.differs }
  if is_different then handle.next_check_ms = 0 end
  return true
end

-- Finds the workflow's table for a table in the replication stream. Sets `streamed.name`, or else `streamed.ignore`.
local function identify_table(handle, streamed)
  local state = handle.state
  local name = publication.table_name_of(state, streamed.oid) or keyless_changes.link_partition(handle, streamed)
  local schema = state.schemas[name or streamed.name]
  if name then
    streamed.name = name
    if streamed.commit < schema.lsn then return true end
    handle.next_description_ms = 0
    local ok, message, code = compare_definition(handle, schema, streamed)
    if not ok then return nil, message, code end
    streamed.copying = handle.inspections[schema.oid].differs
    return detect_renames(handle, schema, streamed)
  end
  streamed.copying = true
  streamed.ignore = register_if_partition(handle, streamed) or not handle.options.publication
    or table_errors.is_paused(handle.context, streamed.name)
  if not streamed.ignore and schema and streamed.commit >= schema.lsn then
    return table_errors.check(handle.context, streamed.name, replication_slot.table_replaced_error(streamed.name))
  elseif not streamed.ignore and schema then
    handle.context.log("warn", ("the stream has changes of an earlier table named %s, whose rows may remain in the "
      .. "destinations. To remove them, run `mycorrizal workflow resync` for this table"):format(streamed.name))
  end
  return true
end

--- Passes a table to the decoder after the stream has described it, for the first time or after a change.
---@param handle connectors.changes.handle
---@param streamed_table table
---@return true?
---@return string? message
---@return string? code
function M.register_with_decoder(handle, streamed_table)
  local schema <const> = handle.state.schemas[publication.table_name_of(handle.state, streamed_table.oid)]
  local relation, message, code = tables.resolve_columns(handle.control, streamed_table, schema and schema.key == "")
  if not relation then return nil, message, code end
  local ok
  ok, message, code = identify_table(handle, relation)
  if ok and not relation.ignore then
    if not handle.state.known[relation.name] then -- The user has added the table to their own publication.
      handle.context.log("warn", relation.name
        .. " was added to the publication; its existing rows will be copied when the workflow next starts")
    end
    if not publication.table_name_of(handle.state, relation.root or relation.oid) then
      handle.next_description_ms = 0
    end
    ok, message, code = schema_changes.check_columns(handle, relation)
  end
  if not ok then return nil, message, code end
  for _, copy in ipairs(handle.copies) do
    if copy.table.oid == (relation.root or relation.oid) then
      relation.copying = true
      -- Copied rows stand in for streamed changes, so a copy whose columns differ from the stream's is outdated.
      copy.is_outdated = copy.is_outdated
        or not deep_equal(tables.column_types(relation), tables.column_types(copy.table))
      if copy.is_outdated and handle.pending_copy == copy then initial_copy.drop_chunk(handle) end
    end
  end
  for _, column in ipairs(handle.context.needs_value and relation.columns or {}) do
    column.needed = handle.context.needs_value(table_schema.field(column.name))
  end
  keyless_changes.register_table(handle, relation)
  return true
end

return M
