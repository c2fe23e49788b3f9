-- Applies known column types to the columns that a SQL destination creates or adds for the fields of its records.

local merge_tables <const> = require "mycorrizal.connector.merge_tables"
local table_schema <const> = require "mycorrizal.connector.table_schema"

local M <const> = {}

-- The type of a record's value, as rows:take() names it, for each column type that has another name.
local VALUE_TYPE_BY_COLUMN_TYPE <const> = {
  float = "decimal", text = "string", enum = "string", duration = "string", json = "map", array = "list",
}

-- Returns a column without what restricts its values more than its type does, or needs objects in the database.
local function unrestricted(column)
  local result <const> = merge_tables(column, { element = column.element and unrestricted(column.element) })
  result.length, result.enum, result.generated = nil, nil, nil
  if column.type == "enum" then result.type = "text" end
  return result
end

--- Completes the types that were inferred from records, and returns the SQL types of the columns that have one.
---@param types table<string|integer, string> Lists the fields and maps each to its type. It is changed.
---@param adapter myco.table_adapter
---@param is_new_table boolean? The table also gets the columns for which the records have no field.
---@return table<string, string>
function M.apply_known_types(types, adapter, is_new_table)
  local description <const>, sql_types <const> = adapter.types, {}
  local keyless <const> = description and merge_tables(description, { key = {} })
  for _, column in ipairs(description and description.columns or {}) do
    local name <const>, value_type <const> = column.name, VALUE_TYPE_BY_COLUMN_TYPE[column.type] or column.type
    local is_required <const> = not column.is_optional and not column.generated and table_schema.field(name) == name
    if not types[name] and is_new_table and is_required then types[#types + 1], types[name] = name, "null" end
    local is_loose <const> = column.is_loose or column.type == "decimal" and not column.precision
    if types[name] and not is_loose then
      types[name], sql_types[name] = value_type, adapter.dialect.type_of(unrestricted(column), keyless)
    elseif types[name] == "null" or types[name] == "integer" and value_type == "decimal" then
      types[name] = value_type
    end
  end
  return sql_types
end

return M
