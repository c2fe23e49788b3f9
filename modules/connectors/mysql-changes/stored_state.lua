-- State that the source stores besides its positions (the "registry"): the tables seen so far, and copy requests that
-- are not in the binary log. A run may resume from an older position than this state, so nothing is ever removed.

local cascades <const> = require "connectors.mysql-changes.cascades"
local catalog <const> = require "connectors.mysql-changes.catalog"
local definition_history <const> = require "connectors.mysql-changes.definition_history"
local failure <const> = require "connectors.mysql-changes.failure"
local merge_tables <const> = require "mycorrizal.connector.merge_tables"
local positions <const> = require "connectors.mysql-changes.positions"
local table_schema <const> = require "mycorrizal.connector.table_schema"

local M <const> = {}

---@class connectors.binlog.registry
---@field start connectors.binlog.position? The first position, until the destinations have stored one.
---@field tables table<string, connectors.binlog.table_history>
---@field definitions table<string, connectors.binlog.version[]> See definition_history.lua.
---@field requests (connectors.binlog.copy_request|{ number: integer, names: string[] })[]
---@field last_request integer

---@class connectors.binlog.table_history: connectors.binlog.name
---@field keys table<string, true>? The columns that have been in its primary key, in lower case.
---@field key string? The columns of its current primary key.
---@field types table<string, string>? The SQL types that the log does not reveal, by column.
---@field was_dropped boolean? The destinations may have rows of an earlier table with this name.
---@field lost_columns string[]? Columns that were dropped or renamed, whose values the destinations may have.
---@field lost_column boolean? There may be such columns with unknown names.
---@field special_fields table<string, true>? In lower case, or nil if they are unknown: see plain_text.lua.
---@field is_deselected boolean? The options stopped selecting the table, so the destinations have missed changes.

--- Sets a value in the registry, and marks the registry as unsaved if the value has changed.
---@param handle connectors.binlog.handle
---@param owner table A table within the registry.
---@param name string
---@param value any
function M.set_in_registry(handle, owner, name, value)
  if owner[name] ~= value then owner[name], handle.is_unsaved = value, true end
end

--- Stores the known tables and copy requests if they have changed. Call it before delivering each batch.
---@param handle connectors.binlog.handle
function M.save_registry(handle)
  if handle.is_unsaved then failure.check(handle.context.remember(handle.registry)) end
  handle.is_unsaved = false
end

--- Returns the stored history of a table, and creates it if the table is new.
---@param handle connectors.binlog.handle
---@param name connectors.binlog.name
---@return connectors.binlog.table_history
function M.ensure_table_history(handle, name)
  local tables <const>, full_name <const> = handle.registry.tables, catalog.full_name(name)
  local starts_empty <const> = handle.options.copy and handle.context.start ~= "now"
  M.set_in_registry(handle, tables, full_name,
    tables[full_name] or { database = name.database, table = name.table, special_fields = starts_empty and {} or nil })
  return tables[full_name]
end

--- Records a table's current definition in the registry and in the handle.
---@param handle connectors.binlog.handle
---@param tbl connectors.binlog.table
function M.add_table(handle, tbl)
  local registry_entry <const> = M.ensure_table_history(handle, tbl)
  registry_entry.keys, registry_entry.types = registry_entry.keys or {}, registry_entry.types or {}
  for _, name in ipairs(tbl.description.key) do M.set_in_registry(handle, registry_entry.keys, name:lower(), true) end
  for _, column in ipairs(tbl.description.columns) do
    local sql_type <const> = column.native or ""
    M.set_in_registry(handle, registry_entry.types, column.name, sql_type:match "^json$" or sql_type:match "^uuid$"
      or sql_type:match "^inet%d$" or sql_type:match "^double%(%d+,%d+%)")
  end
  -- Destinations can only change a table's key with a copy, and they learn the key before the log has its statement.
  local key <const> = table.concat(tbl.description.key, ", "):lower()
  if registry_entry.key and registry_entry.key ~= key and handle.options.copy then
    M.request_copies(handle, { tbl.name }, { mode = "replace", is_resync = true, reason = "its primary key changed" })
  end
  M.set_in_registry(handle, registry_entry, "key", key)
  definition_history.read(handle, tbl, tbl.definition)
  handle.tables[tbl.name] = tbl
  handle.schemas = table_schema.with(handle.schemas, tbl.name, tbl.description)
end

--- Reads a selected table's definition again, and returns the result of catalog.read_table().
---@param handle connectors.binlog.handle
---@param name connectors.binlog.name
---@return connectors.binlog.table|false|nil
function M.reload_table(handle, name)
  local reloaded_table <const> = catalog.read_table(handle, name)
  if reloaded_table then M.add_table(handle, reloaded_table) else handle.tables[catalog.full_name(name)] = nil end
  cascades.find_foreign_keys(handle)
  handle.stream.decoder:undefine()
  return reloaded_table
end

--- Requests copies of tables.
---@param handle connectors.binlog.handle
---@param names string[]
---@param request connectors.binlog.copy_request
function M.request_copies(handle, names, request)
  if not names[1] then return end
  local registry <const> = handle.registry
  M.set_in_registry(handle, registry, "last_request", registry.last_request + 1)
  table.insert(registry.requests, merge_tables(request, { number = registry.last_request, names = names }))
  -- No action is repeated in these tables until they are emptied, even if a run resumes from an older position.
  for _, name in ipairs(request.is_resync and names or {}) do registry.tables[name].special_fields = {} end
end

--- Schedules the requested table copies. While replaying to a destination's position, applies only those it included.
---@param handle connectors.binlog.handle
function M.apply_copy_requests(handle)
  local last_request_number <const> = handle.stops[1] and handle.stops[1].requests or handle.registry.last_request
  if last_request_number <= handle.applied_request then return end
  for _, request in ipairs(handle.registry.requests) do
    if request.number > handle.applied_request and request.number <= last_request_number then
      for _, name in ipairs(request.names) do positions.schedule_copy(handle.copies, name, request) end
    end
  end
  handle.applied_request = last_request_number
  handle.stream.decoder:undefine()
end

return M
