-- The option `casts` of SQL destinations: rules that give the columns of a source table another type. The rules change
-- the table's description (table_schema.lua), and the database converts the values when it stores them.
--
--     casts = { ["tinyint(1)"] = "boolean", datetime = "timestamptz", ["orders.id"] = "uuid", ["orders.n"] = false }

local declared_types <const> = require "mycorrizal.connector.declared_types"
local find_named <const> = require "mycorrizal.connector.find_named"
local merge_tables <const> = require "mycorrizal.connector.merge_tables"

local M <const> = {}

M.OPTION = {
  type = "table",
  doc = "map from a source column type or TABLE.COLUMN to the column's type in the destination, for change records "
    .. '(CDC), such as { ["tinyint(1)"] = "boolean", ["orders.token"] = "uuid" }',
}

local TYPE_NAMES <const> = "integer, float, decimal(P,S), boolean, text, bytes, json, date, time, timestamp, "
  .. "timestamptz, uuid, interval, inet"
local IS_TEXT <const> = { text = true, enum = true }
local POSTGRES_TYPES <const> = { interval = { type = "duration", precision = 6 }, inet = { type = "text" } }

local function column_of_type(name, type_name)
  local postgres_type <const> = POSTGRES_TYPES[type_name]
  if postgres_type then return merge_tables(postgres_type, { name = name, postgres = type_name }) end
  return declared_types.column(name, type_name)
end

--- Returns the first mistake in the rules of a destination, or nil.
---@param rules table?
---@param engine string
---@return string?
function M.check(rules, engine)
  for key, type_name in pairs(rules or {}) do
    if type(key) ~= "string" then return 'casts must be a map, such as { ["tinyint(1)"] = "boolean" }' end
    if type_name and not column_of_type(key, type_name) then
      return ("casts: %s: unknown type '%s'; valid types: %s"):format(key, tostring(type_name), TYPE_NAMES)
    elseif POSTGRES_TYPES[type_name] and engine ~= "postgres" then
      return ("casts: %s: only PostgreSQL has the type %s"):format(key, type_name)
    elseif type_name == "interval" and not key:find(".", 1, true) then
      return ("casts: %s: a rule for the type interval must name a column, as TABLE.COLUMN"):format(key)
    end
  end
end

local function find_column_rule(rules, source, name)
  local key <const> = ("%s.%s"):format(source, name)
  return rules[key] == nil and key:match "^[^.]*%.(.*%..*)$" or key
end

--- Returns the key of the rule for a column, or nil. A rule for the column precedes one for its exact type, such as
--- "datetime(6)", which precedes one for its type without a size.
---@param rules table<string, string|false>
---@param source string The name of the source table.
---@param column { name: string, native: string? }
---@return string?
function M.find_rule(rules, source, column)
  local native <const> = column.native
  for _, key in ipairs { find_column_rule(rules, source, column.name), native, native and (native:gsub("%b()", "")) } do
    if rules[key] ~= nil then return key end
  end
end

--- Returns whether a rule stores a column's integers as a duration. They are microseconds.
---@param rules table<string, string|false>?
---@param source string?
---@param name string
---@return boolean
function M.is_microseconds(rules, source, name)
  return rules ~= nil and source ~= nil and rules[find_column_rule(rules, source, name)] == "interval"
end

--- Returns a table's description with the types that the rules give to its columns.
---@param rules table<string, string|false>?
---@param source string
---@param description myco.table_schema
---@return myco.table_schema
function M.apply(rules, source, description)
  if not rules then return description end
  local columns <const> = {}
  for i, column in ipairs(description.columns) do
    local type_name <const> = not column.generated and rules[M.find_rule(rules, source, column)]
    local cast <const> = type_name and column_of_type(column.name, type_name)
    if cast then
      cast.is_cast, cast.is_loose, cast.not_null, cast.is_optional = true, nil, column.not_null, column.is_optional
      cast.is_parsed = IS_TEXT[column.type] and type_name ~= "text" and type_name ~= "bytes" or nil
      if cast.type == "integer" then cast.identity, cast.last_value = column.identity, column.last_value end
    end
    columns[i] = cast or column
  end
  return merge_tables(description, { columns = columns })
end

--- Fails if a cast could give different rows the same key, as the texts "1" and "01" are the same integer.
---@param source string
---@param description myco.table_schema With the rules applied.
---@param key string[]
---@return true?
---@return string? message
---@return string? code
function M.check_key(source, description, key)
  for _, name in ipairs(key) do
    local column <const> = find_named(description.columns, name)
    if column and column.is_parsed and column.type ~= "uuid" then
      return nil, ("casts: the text column %s is part of the key of %s, and different texts can become the same %s "
        .. "value, which would merge their rows: add the rule [%q] = false, and convert the column after the cut-over")
        :format(name, source, column.postgres or column.type, source .. "." .. name), "EINVAL"
    end
  end
  return true
end

--- Returns a function that applies the rules to a map of descriptions. For a description or a map that it has seen
--- before, it returns the same result, because destinations detect changes by comparing references.
---@param rules table<string, string|false>?
---@return fun(schemas: table<string, myco.table_schema>?): table<string, myco.table_schema>?
function M.new_converter(rules)
  local results <const> = setmetatable({}, { __mode = "k" })
  return function(schemas)
    if not (rules and schemas) then return schemas end
    if results[schemas] then return results[schemas] end
    local result <const> = {}
    for name, description in pairs(schemas) do
      result[name] = results[description] or M.apply(rules, name, description)
      results[description] = result[name]
    end
    results[schemas] = result
    return result
  end
end

return M
