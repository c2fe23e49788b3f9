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

-- The JSON text of a list that fits an array, by element type. A server would round the elements of other types.
local STRING_LIST <const> = '^%[%s*["n]'
local LIST_PATTERNS <const> = {
  text = STRING_LIST, bytes = STRING_LIST, uuid = STRING_LIST, integer = "^%[[][%d%s,nul-]*$",
  boolean = "^%[[][%a%s,]*$",
}
local IS_NONFINITE <const> = { ['"NaN"'] = true, ['"Infinity"'] = true, ['"-Infinity"'] = true }

local function is_number(json) return json:find "^[%d-]" or IS_NONFINITE[json] end

local function all_values(batch, column, fits)
  for _, json in pairs(batch:column(column.name, true)) do
    if json and not fits(json) then return false end
  end
  return true
end

-- Returns whether a column can be created for the batch's values. A number may need it to be widened afterwards.
local function suits_values(column, value_type, found_type, batch)
  if column.type == "array" then
    local pattern <const> = LIST_PATTERNS[column.element.type]
    return pattern and all_values(batch, column, function(json) return json == "[]" or json:find(pattern) end)
  end
  if found_type == "null" or column.type == "json" then return true end
  if value_type == "decimal" then return all_values(batch, column, is_number) end
  if found_type ~= value_type or column.type == "duration" then return false end
  return column.zone or not (value_type == "timestamp" or value_type == "time")
    or all_values(batch, column, function(json) return not json:find ":.*[Z+-]" end)
end

-- Returns a preferred column without the restrictions that widening cannot lift, such as the syntax of an inet.
local function portable(column)
  local result <const> = merge_tables(column, { element = column.element and portable(column.element) })
  result.native, result.custom = nil, nil
  if column.type == "timestamp" or column.type == "time" then result.precision = 6 end
  return result
end

--- Completes the types that were inferred from records, and returns the SQL types of the columns that have one.
---@param types table<string|integer, string> Lists the fields and maps each to its type. It is changed.
---@param adapter myco.table_adapter
---@param batch myco.record.batch The records.
---@param is_new_table boolean? The table also gets the columns for which the records have no field.
---@return table<string, string>
function M.apply_known_types(types, adapter, batch, is_new_table)
  local description <const>, sql_types <const> = adapter.types, {}
  local keyless <const> = description and merge_tables(description, { key = {} })
  for _, column in ipairs(description and description.columns or {}) do
    local name <const>, value_type <const> = column.name, VALUE_TYPE_BY_COLUMN_TYPE[column.type] or column.type
    local is_required <const> = not column.is_optional and not column.generated and table_schema.field(name) == name
    if not types[name] and is_new_table and is_required then types[#types + 1], types[name] = name, "null" end
    local is_loose <const> = column.is_loose or column.type == "decimal" and not column.precision
    local applies <const> = types[name]
      and (not column.is_preferred or adapter:may_alter() and suits_values(column, value_type, types[name], batch))
    if applies and not is_loose then
      local wanted <const> = unrestricted(column.is_preferred and portable(column) or column)
      types[name], sql_types[name] = value_type, adapter.dialect.type_of(wanted, keyless)
    elseif applies and (types[name] == "null" or types[name] == "integer" and value_type == "decimal") then
      types[name] = value_type
    end
  end
  return sql_types
end

return M
