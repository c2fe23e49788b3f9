-- The structure of a database's tables, as `workflow finish` reads it from the source and from the destination. The
-- connectors' files structure.lua read it, and their files finish.lua return the statements that change it.

local failure <const> = require "mycorrizal.workflow.verify.failure"
local loader <const> = require "mycorrizal.modules.loader"
local sql_syntax <const> = require "mycorrizal.connector.sql_syntax"

local M <const> = {}

---@class myco.finish.column Expressions are in the SQL of the column's database.
---@field name string
---@field type string
---@field not_null boolean
---@field default string?
---@field implicit_default string? The value that MySQL gives a NOT NULL enum column without a default.
---@field is_unsigned boolean?
---@field collation string?
---@field comparison string? How the collation differs from a comparison of bytes, such as "ignores case".
---@field is_counter boolean? An identity or AUTO_INCREMENT column.
---@field generated string?
---@field on_update string?
---@field [string] any The fields of one database.

---@class myco.finish.index_part
---@field column string?
---@field expression string?
---@field prefix integer?
---@field is_descending boolean?

---@class myco.finish.object An index, a check constraint or a foreign key.
---@field name string
---@field definition string The object without its name and its table, for comparisons within one engine.
---@field special string? What only this engine has, such as "FULLTEXT indexes".
---@field is_primary boolean?
---@field is_unique boolean?
---@field is_constraint boolean? PostgreSQL has the index as a constraint.
---@field parts myco.finish.index_part[]?
---@field where string?
---@field expression string? The condition of a check constraint.
---@field remark string? How the translated condition differs from that of the source.
---@field is_unvalidated boolean? Existing rows may violate the constraint.
---@field columns string[]?
---@field parent string? The ID of the table that a foreign key refers to.
---@field referenced string[]?
---@field actions string? Such as " on delete cascade".
---@field options string? The rest of a foreign key's definition in its own engine, including the actions.
---@field [string] any The fields of one database.

---@class myco.finish.table
---@field id string The qualified and quoted name.
---@field schema string
---@field name string
---@field columns myco.finish.column[]
---@field index myco.finish.object[]
---@field check myco.finish.object[]
---@field foreign_key myco.finish.object[]
---@field special string[] Properties that are never translated, such as "partitioning".
---@field search_rank integer? If the table is found without its schema: the rank of the schema in that search.
---@field description myco.table_schema? It is read only in the source.
---@field [string] any The fields of one database.

---@class myco.finish.sequence Numbers are in decimal digits.
---@field id string
---@field schema string
---@field name string
---@field type string?
---@field options string The clauses of CREATE SEQUENCE that PostgreSQL and MariaDB share.
---@field last_value string
---@field is_called boolean False if `last_value` is also the next value.
---@field is_descending boolean
---@field table string? The ID of the table that owns it.
---@field column string?
---@field is_identity boolean?
---@field users string[]? The ID of the table of each column whose default uses it.

---@class myco.finish.database
---@field engine "postgres"|"mysql"|"mariadb"|"sqlite"
---@field connector string
---@field session any
---@field reader table The connector's structure.lua.
local Database <const> = {}
Database.__index = Database

---@param connector string
---@param session any
---@return myco.finish.database
function M.new(connector, session)
  return setmetatable({
    connector = connector, engine = session.is_mariadb and "mariadb" or connector, session = session,
    reader = loader.load_file("connectors." .. connector, "structure"),
  }, Database)
end

--- Runs a query in which each %s stands for a string. It must run inside failure.catch().
---@param sql string
---@param ... string
---@return any[] rows
function Database:query(sql, ...)
  local literals <const> = { ... }
  for i, text in ipairs(literals) do literals[i] = self:quote_text(text) end
  return failure.check(self.session:query(literals[1] and sql:format(table.unpack(literals)) or sql))
end

--- Returns its first argument. If that is nil, it abandons the command with the message that follows.
Database.check = failure.check

---@param text string
---@return string
function Database:quote_text(text)
  return self.connector == "mysql" and self.session:quote_text(text) or sql_syntax.quote_text(text)
end

---@param name string
---@return string
function Database:quote_name(name)
  local quote <const> = self.connector == "mysql" and "`" or '"'
  return quote .. name:gsub(quote, quote .. quote) .. quote
end

---@param names string[]
---@return string
function Database:quote_names(names)
  local quoted <const> = {}
  for i, name in ipairs(names) do quoted[i] = self:quote_name(name) end
  return table.concat(quoted, ", ")
end

return M
