-- Maintains the table schemas (see table_schema.lua) from which destinations create tables and advance sequences.

local deep_equal <const> = require "mycorrizal.util.deep_equal"
local describe <const> = require "connectors.postgres.describe"
local key_changes <const> = require "connectors.postgres-changes.key_changes"
local loop <const> = require "mycorrizal.io.loop"
local lost_identity <const> = require "connectors.postgres-changes.lost_identity"
local publication <const> = require "connectors.postgres-changes.publication"
local schema_changes <const> = require "connectors.postgres-changes.schema_changes"
local table_schema <const> = require "mycorrizal.connector.table_schema"
local tables <const> = require "connectors.postgres-changes.tables"

local M <const> = {}

local REFRESH_INTERVAL_MS <const> = 10000 -- How often to poll sequence values, which the replication stream omits.

-- Returns the set of columns that records may contain. With columns = "add", it includes new columns found in the
-- catalog, which the replication stream announces only with the table's next change.
local function accepted_columns(handle, relation)
  local known_columns <const> = handle.state and handle.state.known[relation.name] or tables.column_types(relation)
  local schema <const> = handle.options.columns == "add" and handle.state and handle.state.schemas[relation.name]
  if not schema then return known_columns end
  local is_accepted_column <const> = {}
  for name in pairs(known_columns) do is_accepted_column[name] = true end
  for _, column in ipairs(relation.columns) do
    local checked_column <const> = schema.columns[column.name]
    if checked_column and not checked_column.is_gone then is_accepted_column[column.name] = true end
  end
  return is_accepted_column
end

-- Reduces a table's schema to the columns that records may contain (see accepted_columns()). If that drops an ordinary
-- column, it drops the generated columns too, because their expressions may need it.
local function restrict_to_accepted_columns(handle, relation, description)
  local known_columns, wanted, has_all = accepted_columns(handle, relation), {}, true
  for _, column in ipairs(description.columns) do
    if not known_columns[column.name] and not column.generated then has_all = false end
  end
  for _, column in ipairs(description.columns) do wanted[column.name] = has_all or known_columns[column.name] end
  -- Always keep the key columns, even a newly renamed one. Otherwise the table would appear to have no key.
  for _, name in ipairs(relation.keyless and {} or description.key) do wanted[name] = true end
  local result = table_schema.only(description, wanted)
  if result.schema .. "." .. result.table ~= relation.name then -- Records keep a renamed table's original name.
    result.schema, result.table = relation.name:match "^(.-)%.(.*)$"
  end
  return result
end

-- Repairs a table's replica identity if its key has changed, before a destination stops the workflow over that change.
local function repair_changed_key(handle, relation, description, before)
  local has_key_changed <const> = before and not deep_equal(description.key, before.key)
  if not (has_key_changed or relation.keyless and description.key[1]) or handle.context.dry then return true end
  local current_table <const>, message, code = publication.find_table(handle.control, handle.options, handle.state,
    relation.oid)
  if not current_table then return nil, message, code == "ENOTFOUND" and "ECONFLICT" or code end
  if current_table.keyless then
    description.key, description.unused_key = {}, description.key[1] and description.key
  end
  if not before or deep_equal(description.key, before.key) then return true end
  return lost_identity.ensure_replica_identity(handle, { current_table })
end

-- Returns, by name, the tables in the stream that have no schema in `schemas` yet. If names repeat, the latest wins.
local function find_undescribed(handle, schemas)
  local by_name <const> = {}
  for _, relation in pairs(handle.streamed or {}) do
    local same_name_table <const> = by_name[relation.name]
    local is_latest <const> = not same_name_table or relation.commit > same_name_table.commit
      or relation.commit == same_name_table.commit and relation.oid > same_name_table.oid
    local is_described <const> = schemas[relation.name] or key_changes.is_pending(handle, relation.name)
    if is_latest and not relation.ignore and not relation.root and not is_described then
      by_name[relation.name] = relation
    end
  end
  return by_name
end

-- Adds schemas for tables created after the source started. A user's own publication can send changes of such tables.
local function add_streamed_tables(handle, schemas, before)
  local undescribed_tables <const>, oids <const> = find_undescribed(handle, schemas), {}
  for _, relation in pairs(undescribed_tables) do oids[#oids + 1] = not relation.description and relation.oid or nil end
  local catalog_tables, message, code = describe.describe_tables(handle.control, oids, true)
  if not catalog_tables then return nil, message, code == "ENOTFOUND" and "ECONFLICT" or code end
  for name, relation in pairs(undescribed_tables) do
    if not catalog_tables[relation.oid] and not relation.description then
      relation.description, message, code = describe.describe_streamed_table(handle.control, relation)
      if not relation.description then return nil, message, code end
      -- Remember the name, so that if a new table gets this name, its destination is truncated before the copy.
      handle.state.earlier[name], handle.is_unsaved = true, true
    end
    local description <const> = restrict_to_accepted_columns(handle, relation,
      catalog_tables[relation.oid] or relation.description)
    schemas[name] = deep_equal(description, before[name]) and before[name] or description
  end
  if not oids[1] then return true end
  return schema_changes.save_state(handle)
end

-- Restores the earlier schema, if any, of each table whose new key must wait for its copy.
local function withhold_new_keys(handle, schemas, before)
  local stored_schemas <const> = {}
  for name, description in pairs(handle.state and schemas or {}) do
    local is_same_key <const> = before[name] and deep_equal(description.key, before[name].key)
    if not is_same_key then stored_schemas[#stored_schemas + 1] = handle.state.schemas[name] end
  end
  local ok <const>, message, code = key_changes.compare_with_catalog(handle, stored_schemas)
  for name in pairs(schemas) do
    if key_changes.is_pending(handle, name) then schemas[name] = before[name] end
  end
  return ok, message, code
end

--- Updates `handle.schemas` if that is due. Set `handle.next_description_ms` to 0 after a table may have changed.
---@param handle connectors.changes.handle
---@return true?
---@return string? message
---@return string? code
function M.refresh_if_due(handle)
  if loop.now_ms() < handle.next_description_ms then return true end
  local oids, schemas, before = {}, {}, handle.schemas or {}
  for i, relation in ipairs(handle.tables) do oids[i] = relation.oid end
  local descriptions, message, code = describe.describe_tables(handle.control, oids, true)
  -- Report ENOTFOUND as a conflict: it can mean that a sequence was dropped between two of the catalog queries.
  if not descriptions then return nil, message, code == "ENOTFOUND" and "ECONFLICT" or code end
  for _, relation in ipairs(handle.tables) do
    local description = descriptions[relation.oid]
      and restrict_to_accepted_columns(handle, relation, descriptions[relation.oid])
    if description then
      local ok <const>, reason, err_code = repair_changed_key(handle, relation, description, before[relation.name])
      if not ok then return nil, reason, err_code end
    end
    schemas[relation.name] = description and not deep_equal(description, before[relation.name]) and description
      or before[relation.name]
  end
  local ok, reason, err_code = withhold_new_keys(handle, schemas, before)
  if ok then ok, reason, err_code = add_streamed_tables(handle, schemas, before) end
  if not ok then return nil, reason, err_code end
  if not deep_equal(schemas, handle.schemas) then handle.schemas = schemas end
  handle.next_description_ms = loop.now_ms() + REFRESH_INTERVAL_MS
  return true
end

return M
