-- Parses the parts of a table's definition that the binary log's row events lack: the SQL types of its columns, and its
-- foreign keys. The input is a CREATE TABLE statement, or a clause of ALTER TABLE.

local sql_tokens <const> = require "connectors.mysql-changes.sql_tokens"

local M <const> = {}

---@class connectors.binlog.foreign_key
---@field name string? In lower case. It is nil if the server chose the name.
---@field columns string[] The child's columns, in lower case.
---@field parent connectors.binlog.name
---@field referenced string[] The parent's columns, in lower case.
---@field on_delete "cascade"|"set"|nil
---@field on_update "cascade"|"set"|nil

---@class connectors.binlog.definition Definitions are shared, so they are immutable.
---@field columns table<string, string> The results of M.parse_column(), by the column's name in lower case.
---@field foreign_keys connectors.binlog.foreign_key[]
---@field collations table<string, string>? From the catalog. A statement that redefines a column removes its entry.
---@field is_dropped boolean? No table has this name.

---@type connectors.binlog.definition
M.DROPPED = { columns = {}, foreign_keys = {}, is_dropped = true }

--- The words that begin a clause for an index or a constraint.
M.INDEX_KEYWORDS = sql_tokens.word_set "index key unique fulltext spatial check constraint foreign primary"

local TYPE_BY_ALIAS <const> = { integer = "int", bool = "tinyint", boolean = "tinyint", numeric = "decimal" }
local INTEGER_BITS <const> = { tinyint = 8, smallint = 16, mediumint = 24, int = 32, bigint = 64 }
local TEXT_BYTES <const> = { tinytext = 1 << 8, text = 1 << 16, mediumtext = 1 << 24, longtext = 1 << 32 }
local TYPES_WITH_CHARSET <const> = sql_tokens.word_set "char varchar tinytext text mediumtext longtext enum set"

--- Parses a column's type and attributes into the form TYPE(ARGUMENTS);FLAGS, such as "int(); unsigned required".
---@param clause connectors.binlog.tokens The tokens after the column's name.
---@return string
function M.parse_column(clause)
  local type, arguments <const>, flags = clause:read_name():lower(), {}, ""
  type = TYPE_BY_ALIAS[type] or type
  for i, argument in ipairs(clause:accept "(" and clause:split_clauses() or {}) do
    arguments[i] = argument[1] and (argument[1].word or argument[1].text) or ""
  end
  if type == "longtext" and clause:contains "json_valid" then type = "json" end -- MariaDB shows JSON like this.
  if clause:contains "unsigned" or clause:contains "zerofill" then flags = flags .. " unsigned" end
  if clause:contains("not", "null") or clause:contains("primary", "key") then flags = flags .. " required" end
  if clause:contains "auto_increment" then flags = flags .. " counter" end
  if clause:contains("as", "(") or clause:contains("set", "binary") or clause:contains("charset", "binary")
    or clause:contains("collate", "binary") or clause:contains "byte" then
    flags = flags .. " opaque" -- Its type alone does not determine its values.
  end
  return ("%s(%s);%s"):format(type, INTEGER_BITS[type] and "" or table.concat(arguments, ","), flags)
end

local function split_column(column)
  local type <const>, arguments <const>, flags <const> = column:match "^(.-)%((.*)%);(.*)$"
  local result <const> = sql_tokens.word_set(flags)
  result.type, result.arguments = type, arguments
  return result
end

local function is_widening(old, new)
  if INTEGER_BITS[old.type] and INTEGER_BITS[new.type] then
    return old.unsigned == new.unsigned and INTEGER_BITS[new.type] >= INTEGER_BITS[old.type]
      or old.unsigned and INTEGER_BITS[new.type] > INTEGER_BITS[old.type]
  end
  if old.type == new.type and old.arguments == new.arguments then return old.unsigned == new.unsigned end
  if old.type == "enum" and new.type == "enum" then return new.arguments:find(old.arguments .. ",", 1, true) == 1 end
  if old.type == "varchar" and new.type == "varchar" then return tonumber(new.arguments) > tonumber(old.arguments) end
  local old_bytes <const> = old.type == "varchar" and 4 * tonumber(old.arguments) or TEXT_BYTES[old.type]
  return old_bytes and (TEXT_BYTES[new.type] or 0) > old_bytes
end

--- Returns whether redefining a column is certain to leave its values unchanged.
---@param old_column string?
---@param new_column string
---@param settings connectors.binlog.settings
---@return boolean
function M.preserves_values(old_column, new_column, settings)
  if not old_column then return false end
  local old <const>, new <const> = split_column(old_column), split_column(new_column)
  if old.opaque or new.opaque or not is_widening(old, new) then return false end
  if new.counter and not old.counter and not (old.required and settings.no_auto_value_on_zero) then return false end
  -- In strict mode, the statement fails instead of replacing a NULL, or a character that a new character set lacks.
  if new.required and not old.required then return settings.is_strict == true and new.type ~= "timestamp" end
  return settings.is_strict or not TYPES_WITH_CHARSET[new.type]
end

local function parse_column_list(clause)
  local names <const> = {}
  clause:skip_past "("
  for i, item in ipairs(clause:split_clauses()) do names[i] = item:read_name():lower() end
  return names
end

--- Parses a clause that defines a foreign key. Returns nil for any other constraint or index.
---@param clause connectors.binlog.tokens
---@param database string The database of the child table.
---@return connectors.binlog.foreign_key?
function M.parse_foreign_key(clause, database)
  local name = clause:accept "constraint" and clause:peek() ~= "foreign" and clause:read_name():lower() or nil
  if not clause:accept("foreign", "key") then return nil end
  clause:accept("if", "not", "exists")
  if clause:peek() ~= "(" then name = name or clause:read_name():lower() end
  local key <const> = { name = name, columns = parse_column_list(clause) }
  clause:accept "references"
  key.parent = clause:read_table_name(database)
  key.referenced = clause:peek() == "(" and parse_column_list(clause) or {}
  while clause:skip_past "on" do
    local rule_field <const> = "on_" .. clause:read_name():lower()
    key[rule_field] = clause:accept "cascade" and "cascade" or clause:accept("set", "null") and "set" or nil
  end
  return key
end

--- Parses what follows the table's name in CREATE TABLE. Returns nil if only the server can tell the result.
---@param tokens connectors.binlog.tokens
---@param database string
---@return connectors.binlog.definition?
function M.parse_body(tokens, database)
  if not tokens:accept "(" then return nil end
  local definition <const> = { columns = {}, foreign_keys = {} }
  for _, clause in ipairs(tokens:split_clauses()) do
    if M.INDEX_KEYWORDS[clause:peek()] then
      local key <const> = M.parse_foreign_key(clause, database)
      if key and not key.referenced[1] then return nil end
      definition.foreign_keys[#definition.foreign_keys + 1] = key
    elseif clause:peek() == "like" or clause:contains "references" then -- Some servers ignore an inline REFERENCES.
      return nil
    else
      local name <const> = clause:read_name():lower()
      definition.columns[name] = M.parse_column(clause)
    end
  end
  if tokens:skip_past "engine" then
    tokens:accept "="
    if tokens:read_name():lower() ~= "innodb" then definition.foreign_keys = {} end
  end
  return definition
end

--- Parses the output of SHOW CREATE TABLE, which is nil if the table does not exist.
---@param sql string?
---@param database string
---@return connectors.binlog.definition
function M.parse(sql, database)
  local tokens <const> = sql_tokens.tokenize(sql or "", {})
  if not tokens:accept("create", "table") then return M.DROPPED end
  tokens:read_table_name(database)
  return M.parse_body(tokens, database) or M.DROPPED
end

return M
