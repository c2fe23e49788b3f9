-- Database-independent descriptions of a source's tables. A source reads them from its catalog when it opens (they are
-- never stored), and returns them from `schemas(handle)`. Destinations receive them with each batch, in `at.schemas`. A
-- map of descriptions is an immutable snapshot, so a destination detects a change by comparing references. A
-- description may be newer than the records of its batch, but never older.
--
-- A partial description gives only the types of some columns, and the name "" stands for records without a table.
-- `at.types` has all descriptions, and `at.schemas` the complete ones. See workflow/engine/schema_flow.lua.

local deep_equal <const> = require "mycorrizal.util.deep_equal"
local merge_tables <const> = require "mycorrizal.connector.merge_tables"

local M <const> = {}

---@alias myco.table_schema.time_type "date"|"time"|"duration"|"timestamp"
---@alias myco.table_schema.scalar_type "boolean"|"integer"|"decimal"|"float"|"text"|"bytes"|"uuid"|"enum"
---@alias myco.table_schema.type myco.table_schema.scalar_type|myco.table_schema.time_type|"json"|"array"

---@class myco.table_schema.column
---@field name string? The column's name; nil for an array's element. M.field() gives its name in change records.
---@field type myco.table_schema.type Source types that match none of these are described as "text".
---@field native string? The type in the source's SQL, if every server of that engine has it.
---@field custom string? The name of the source's domain, composite or extension type.
---@field is_cast boolean? The type is from the option `casts`.
---@field is_parsed boolean? The cast turns text into a value of another type.
---@field postgres string? The type in PostgreSQL, for a cast to a type that only PostgreSQL has.
---@field not_null boolean?
---@field bits integer? The size of an integer or a float.
---@field unsigned boolean?
---@field precision integer? The digits of a decimal (nil: unlimited), or the fractional digits of a time.
---@field scale integer?
---@field length integer? The maximum number of characters or bytes.
---@field ignores_case boolean? Unequal strings can compare as equal. It is not set for MySQL, where that is usual.
---@field zone boolean? True for a timestamp with a time zone.
---@field values string[]? The labels of an enum.
---@field enum { schema: string, name: string }? The name of a PostgreSQL enum type.
---@field element myco.table_schema.column? The element type of an array.
---@field identity boolean? The source generates the values: serial, identity or auto_increment.
---@field generated string? The SQL expression of a generated column that records do not contain.
---@field last_value string? The highest generated value, in decimal digits, if the source can read it.
---@field is_loose boolean? The values decide the details of the type, such as a timestamp's zone.
---@field is_optional boolean? The type applies only if records have the field.
---@field is_preferred boolean? A step may have changed the values, so the type applies only as far as they fit it.
---@field is_declared boolean? The type is from the workflow's `schema`.
---@field parquet myco.parquet_type? The type in the source's Parquet file. See parquet_types.lua.

---@class myco.table_schema
---@field is_partial boolean? Records may have further fields, and the key and the constraints do not apply.
---@field engine "postgres"|"mysql"|"mariadb"|"sqlite"|nil
---@field schema string? The PostgreSQL schema or the MySQL database.
---@field table string? It is nil for records that are not change records.
---@field omitted table<string, true>? The fields of change records that a step may have removed or changed.
---@field key string[] The key columns in order. The list is empty for a table without a key.
---@field source_key string[]? The key in the source, if a partial description has no `key`.
---@field unused_key string[]? The primary key of a table whose records are nevertheless those of a table without one.
---@field columns myco.table_schema.column[]
---@field member_types table<string, myco.parquet_type>? Overrides types in Parquet. See engine/member_types.lua.

local META_FIELDS <const> = { _op = true, _table = true, _time = true, _old = true, _unchanged = true, _copying = true }

--- Returns a column's name in change records. Names that clash with `_op` etc. get a trailing "_" (change_fields.h).
---@param column string
---@return string
function M.field(column) return META_FIELDS[(column:gsub("_+$", ""))] and column .. "_" or column end

--- Returns the name of a described column in the records.
---@param description myco.table_schema
---@param column string
---@return string
function M.field_in(description, column) return description.table and M.field(column) or column end

--- Describes the fields that a table's change records have, but the records of its copy lack.
---@param description myco.table_schema
---@return myco.table_schema.column[]
function M.change_columns(description)
  local columns <const>, omitted <const> = {}, description.omitted or {}
  if not description.table or not description.engine or description.engine == "sqlite" then return columns end
  if not omitted._time then columns[1] = { name = "_time", type = "timestamp", zone = true } end
  if description.engine == "postgres" and not omitted._unchanged then
    columns[#columns + 1] = { name = "_unchanged", type = "array", element = { type = "text" } }
  end
  return columns
end

--- Returns a copy of a list or a map of columns, in which each type applies only if records have the field.
---@param columns table<any, myco.table_schema.column>
---@return table<any, myco.table_schema.column>
function M.as_optional(columns)
  local result <const> = {}
  for key, column in pairs(columns) do result[key] = merge_tables(column, { is_optional = true }) end
  return result
end

local fallbacks <const> = setmetatable({}, { __mode = "k" })

--- Returns the description that gives the column types for records of a table, or of none (""). A table without a
--- description gets the types of "", but only for the fields that it has.
---@param types table<string, myco.table_schema>?
---@param name string
---@return myco.table_schema?
function M.types_of(types, name)
  if not types or types[name] or not types[""] then return types and types[name] end
  local common <const> = types[""]
  fallbacks[common] = fallbacks[common] or merge_tables(common, { columns = M.as_optional(common.columns) })
  return fallbacks[common]
end

--- Returns the result of `schemas()` for a source whose records are not change records.
---@param engine "postgres"|"mysql"|"mariadb"|"sqlite"|nil
---@param columns myco.table_schema.column[]
---@return table<string, myco.table_schema>
function M.of_columns(engine, columns)
  return { [""] = { engine = engine, key = {}, columns = columns, is_partial = true } }
end

--- Returns a copy of `schemas` with the entry `name` set to `description`, or `schemas` itself if nothing would change.
---@param schemas table<string, myco.table_schema>?
---@param name string The table's name in the field `_table`.
---@param description myco.table_schema?
---@return table<string, myco.table_schema>
function M.with(schemas, name, description)
  if schemas and deep_equal(schemas[name], description) then return schemas end
  local result <const> = merge_tables(schemas)
  result[name] = description
  return result
end

--- Returns a copy of a description with only the columns in `column_set`. Its key is empty if a key column is omitted.
---@param description myco.table_schema
---@param column_set table<string, any>
---@return myco.table_schema
function M.only(description, column_set)
  local result <const> = merge_tables(description)
  result.columns = {}
  for _, column in ipairs(description.columns) do
    if column_set[column.name] then result.columns[#result.columns + 1] = column end
  end
  for _, name in ipairs(description.key) do
    if not column_set[name] then result.key = {} end
  end
  return result
end

local IS_FILTER <const> = { filter = true, route = true, sample = true, deduplicate = true }

-- Returns "all" or "some" if a source's records reach a step unchanged, "changed" if a transform may change their
-- fields, and nil if they do not reach it.
local function arrival(step, source)
  if step.name == source then return "all" end
  local found
  for _, previous in ipairs(step.after) do
    local how = arrival(previous, source)
    if how and how ~= "changed" and previous.role == "transform" then
      how = IS_FILTER[previous.kind] and "some" or "changed"
    end
    if how == "changed" then return how end
    if found ~= "all" then found = how or found end
  end
  return found
end

--- Returns a source's descriptions if no step between the source and a destination changes the records' fields.
---@param destination myco.workflow.step
---@param source string? The name of the source's step.
---@param schemas table<string, myco.table_schema>?
---@return table<string, myco.table_schema>? schemas
---@return boolean? is_filtered The records of some tables may never arrive.
function M.reaching(destination, source, schemas)
  local how <const> = schemas and arrival(destination, source)
  if not how or how == "changed" then return nil end
  return schemas, how == "some"
end

return M
