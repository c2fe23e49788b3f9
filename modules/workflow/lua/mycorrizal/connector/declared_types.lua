-- Converts the type names of a workflow's `schema`, the source option `types` and the transform `cast` to column
-- descriptions (table_schema.lua).

local merge_tables <const> = require "mycorrizal.connector.merge_tables"

local M <const> = {}

local DECIMAL_PRECISION_MAX <const> = 38
local TYPE_NAMES <const> =
  "integer, number, float, decimal(P,S), boolean, text, bytes, json, date, time, timestamp, timestamptz, uuid"

local COLUMN_BY_NAME <const> = {
  integer = { type = "integer", bits = 64 }, number = { type = "float", bits = 64, is_loose = true },
  float = { type = "float", bits = 64 }, boolean = { type = "boolean" }, text = { type = "text" },
  bytes = { type = "bytes" }, json = { type = "json" }, date = { type = "date" }, uuid = { type = "uuid" },
  time = { type = "time", precision = 6 }, timestamp = { type = "timestamp", precision = 6, is_loose = true },
  timestamptz = { type = "timestamp", precision = 6, zone = true },
}
local CAST_BY_TYPE <const> = { float = "number", decimal = "number", bytes = false, json = false }

--- Describes a column by the name of its type. Returns nil if there is no such type.
---@param name string
---@param type_name any
---@return myco.table_schema.column?
function M.column(name, type_name)
  if COLUMN_BY_NAME[type_name] then return merge_tables(COLUMN_BY_NAME[type_name], { name = name }) end
  local digits <const>, places <const> = tostring(type_name):match "^decimal%((%d%d?), ?(%d%d?)%)$"
  local precision <const>, scale <const> = tonumber(digits or 0), tonumber(places or 0)
  if precision < 1 or precision > DECIMAL_PRECISION_MAX or scale > precision then return nil end
  return { name = name, type = "decimal", precision = precision, scale = scale }
end

--- Returns the type to which the transform `cast` converts the values of a column, or false if it has none.
---@param column myco.table_schema.column
---@return string|false
function M.cast_type(column)
  if CAST_BY_TYPE[column.type] == nil then return column.type end
  return CAST_BY_TYPE[column.type]
end

--- Returns the columns of a workflow's `schema` by name, and reports each invalid entry.
---@param schema table
---@param on_problem fun(key: any, message: string)
---@return table<string, myco.table_schema.column>
function M.read_schema(schema, on_problem)
  local columns <const> = {}
  for name, type_name in pairs(schema) do
    local column <const> = M.column(name, type_name)
    if type(name) ~= "string" or name == "" then
      on_problem(name, 'map each field name to a type, such as { id = "integer" }')
    elseif not column then
      on_problem(name, ("%s: unknown type '%s'; valid types: %s, where P is at most %d"):format(
        name, tostring(type_name), TYPE_NAMES, DECIMAL_PRECISION_MAX))
    else
      columns[name], column.is_declared = column, true
    end
  end
  return columns
end

return M
