-- Tells the decoder a table's row layout. It comes from the binary log's table map event, as the table may have been
-- altered since. The server's catalog is used only to tell apart types that look the same in that event.

local cascades <const> = require "connectors.mysql-changes.cascades"
local catalog <const> = require "connectors.mysql-changes.catalog"
local charsets <const> = require "connectors.mysql-changes.charsets"
local copy_states <const> = require "connectors.mysql-changes.copy_states"
local failure <const> = require "connectors.mysql-changes.failure"
local json <const> = require "mycorrizal.json"
local logged_description <const> = require "connectors.mysql-changes.logged_description"
local recopies <const> = require "connectors.mysql-changes.recopies"
local stored_state <const> = require "connectors.mysql-changes.stored_state"
local table_map <const> = require "connectors.mysql-changes.table_map"
local table_schema <const> = require "mycorrizal.connector.table_schema"

local M <const> = {}

local BINARY_COLLATION <const> = 63
local FIXED_SIZE_BY_SQL_TYPE <const> = { uuid = 16, inet6 = 16, inet4 = 4 }
local INVALID_MAP_MESSAGE <const> = "the binary log contains an invalid table map"

--- Returns the database and the table that a table map event describes.
---@param map_event string
---@return connectors.binlog.name
function M.table_name_of(map_event)
  local database <const>, name <const> = table_map.parse_names(map_event)
  if not database then failure.raise_gap(INVALID_MAP_MESSAGE) end
  return { database = database, table = name }
end

local function read_columns(handle, name, map_event)
  local columns <const> = table_map.parse_columns(map_event, handle.control.is_mariadb)
    or failure.raise_gap(INVALID_MAP_MESSAGE)
  for _, column in ipairs(columns) do
    if not column.name then
      failure.raise_gap(("the binary log has changes of %s without column names"):format(name),
        "set binlog_row_metadata = 'FULL'")
    elseif not column.kind then
      failure.for_table(handle, name, failure.raise_gap,
        ("the binary log has the column %s of %s in a format that the source cannot read (type %d)")
          :format(column.name, name, column.type), "change the column's type or run ALTER TABLE … FORCE")
    end
  end
  return columns
end

local function add_type_details(handle, name, column, sql_type)
  if column.kind == "text" and column.collation == BINARY_COLLATION then
    local is_fixed_size_type <const> = column.length and FIXED_SIZE_BY_SQL_TYPE[sql_type] == column.length
    column.kind, column.size = is_fixed_size_type and sql_type or "bytes", column.length
  elseif column.kind == "double" then
    column.scale = tonumber(sql_type:match ",(%d+)%)$")
  elseif column.collation and column.kind ~= "bytes" then
    local charset <const> = charsets.find_by_collation(handle, column.collation)
    if not charset.encoding then
      failure.raise_gap(("the source cannot convert the character set %s of the column %s of %s"):format(
        charset.name, column.name, name), "convert the column to utf8mb4")
    end
    column.encoding, column.characters = charset.encoding, charset.characters
    if column.kind == "text" and sql_type == "json" then column.kind = "json_text" end
  end
end

-- Returns whether the key that the binlog reports is the table's primary key, and not a unique index standing in for
-- one. If not, the table counts as keyless: records then have all previous values, which suits any destination.
local function has_primary_key(columns, tbl, table_history)
  local expected_keys, count = table_history.keys, 0
  if tbl then
    expected_keys = {}
    for _, name in ipairs(tbl.description.key) do expected_keys[name:lower()] = true end
  end
  for _, column in ipairs(columns) do
    if column.is_key and expected_keys and not expected_keys[column.name:lower()] then return false end
    if column.is_key then count = count + 1 end
  end
  return count > 0 and (not tbl or count == #tbl.description.key)
end

-- Returns whether the server added a column for a functional index or a long unique key. Queries cannot read those.
local function is_internal_column(column, tbl)
  if not column.name:find "^DB_ROW_HASH_%d+$" and not column.name:find "^!hidden!" then return false end
  for _, known_column in ipairs(tbl and tbl.columns or {}) do
    if known_column.name == column.name then return false end
  end
  return true
end

-- Registers a table when the log first mentions it. Returns false for a sequence, whose state MariaDB logs as rows.
local function register_table(handle, table_name, name)
  if handle.registry.tables[name] then return true end
  if handle.sequences[name] then return false end
  handle.sequences[name] = stored_state.reload_table(handle, table_name) == false or nil
  if handle.sequences[name] then return false end
  stored_state.ensure_table_history(handle, table_name)
  stored_state.request_copies(handle, { name }, { mode = "refresh", reason = "the binary log lacks its CREATE TABLE" })
  return true
end

local function configure_record_fields(handle, definition, table_history)
  local name <const>, columns <const> = definition.name, definition.columns
  local tbl <const> = handle.tables[name]
  definition.is_keyless = not has_primary_key(columns, tbl, table_history)
  for _, column in ipairs(columns) do
    add_type_details(handle, name, column, table_history.types and table_history.types[column.name] or "")
    column.field, column.is_hidden = table_schema.field(column.name), is_internal_column(column, tbl)
    column.is_key = column.is_key or definition.is_keyless
  end
  if tbl and tbl.description.key[1] and definition.is_keyless and handle.options.copy
    and not copy_states.awaits_copy(handle, name, true) then
    recopies.schedule(handle, name,
      { mode = "replace", is_resync = true, reason = "it has changes that are older than its primary key" })
    handle.stream.decoder:undefine()
  end
  if not tbl then
    handle.schemas = table_schema.with(handle.schemas, name, logged_description.new(handle, table_history, definition))
  end
  -- Skip changes while a table copy is pending in two cases. Without a key, they cannot be applied on top of the copy.
  -- In a resync, the truncate record supersedes them, and they may be too old for the destination's table.
  definition.is_delivered = not copy_states.awaits_copy(handle, name, not definition.is_keyless)
  definition.reports_change = handle.snapshot and handle.snapshot.table.name == name
end

-- Marks the columns that cascading foreign keys reference, and returns their names. If the logged row layout lacks a
-- referenced column, that column was renamed and could be any of them, so all count as referenced.
local function mark_referenced_columns(handle, name, columns)
  local missing <const>, names <const> = cascades.referenced_columns(handle, name), {}
  for _, column in ipairs(columns) do
    local sql_type <const> = missing[column.name:lower()]
    if sql_type then
      if not column.field then add_type_details(handle, name, column, sql_type) end
      column.is_referenced, missing[column.name:lower()], names[#names + 1] = true, nil, column.name:lower()
    end
  end
  for _, column in ipairs(next(missing) and columns or {}) do column.is_referenced = true end
  return names
end

-- Gives the decoder the actions that the destinations repeat, and makes it report a change that requires a copy.
local function configure_cascades(handle, definition)
  local names <const> = mark_referenced_columns(handle, definition.name, definition.columns)
  for _, change in ipairs { "delete", "update" } do
    local actions <const>, tables <const> = cascades.plan(handle, definition.name, change == "delete", names)
    definition[change .. "_actions"] = actions and json.encode(actions)
    definition["reports_" .. change] = recopies.needs_scheduling(handle, tables)
  end
end

--- Schedules the copies that a delete or an update in a parent table requires.
---@param handle connectors.binlog.handle
---@param map_event string
---@param is_delete boolean
function M.schedule_cascades(handle, map_event, is_delete)
  local name <const> = catalog.full_name(M.table_name_of(map_event))
  local names <const> = mark_referenced_columns(handle, name, read_columns(handle, name, map_event))
  recopies.schedule_cascades(handle, select(2, cascades.plan(handle, name, is_delete, names)))
end

--- Returns the name of a column of a table map event.
---@param handle connectors.binlog.handle
---@param map_event string
---@param index integer
---@return string
function M.column_name(handle, map_event, index)
  return read_columns(handle, catalog.full_name(M.table_name_of(map_event)), map_event)[index].name
end

--- Builds the decoder's table definition (`struct binlog_table` in mysql/binlog.h) from a table map event.
---@param handle connectors.binlog.handle
---@param map_event string
---@return table
function M.build_definition(handle, map_event)
  local table_name <const> = M.table_name_of(map_event)
  local name <const> = catalog.full_name(table_name)
  local is_selected <const> = catalog.is_selected(handle, table_name) and register_table(handle, table_name, name)
  if not is_selected and not handle.cascades[name] then return {} end
  local definition <const> = { name = name, columns = read_columns(handle, name, map_event) }
  if is_selected then
    failure.for_table(handle, name, configure_record_fields, handle, definition, handle.registry.tables[name])
  end
  if handle.cascades[name] then configure_cascades(handle, definition) end
  return definition
end

return M
