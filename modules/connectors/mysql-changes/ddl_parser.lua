-- Determines what a statement in the binary log does to the rows and the definitions of tables.

local alter_parser <const> = require "connectors.mysql-changes.alter_parser"
local sql_tokens <const> = require "connectors.mysql-changes.sql_tokens"
local table_definition <const> = require "connectors.mysql-changes.table_definition"
local written_tables <const> = require "connectors.mysql-changes.written_tables"

local M <const> = {}

---@alias connectors.binlog.op "create"|"drop"|"arrive"|"truncate"|"alter"|"drop_database"|"write"|"rollback"
---|"xa_end"|"xa_commit"|"xa_rollback"

---@class connectors.binlog.action
---@field op connectors.binlog.op
--- op "arrive": a table with rows is given this name. op "write": a statement may have changed rows in this database.
---@field database string?
---@field table string?
---@field may_exist boolean? CREATE TABLE IF NOT EXISTS, which is also logged if it has no effect.
---@field definition connectors.binlog.definition? The definition of a created table, if it is known.
---@field to connectors.binlog.name? The new name of a table whose old name is dropped.
---@field is_repair boolean? The statement is REPAIR TABLE, which InnoDB ignores.
---@field xid string? The ID of an XA transaction.

---@class connectors.binlog.settings The settings of the session that ran a statement.
---@field ansi_quotes boolean?
---@field no_backslash_escapes boolean?
---@field no_auto_value_on_zero boolean?
---@field is_strict boolean?
---@field folds_case boolean?
---@field collation integer?

--- Returns a table's definition before the statement, if it is known.
---@alias connectors.binlog.find_definition fun(name: connectors.binlog.name): connectors.binlog.definition?

local WRITE_KEYWORDS <const> = sql_tokens.word_set "insert update delete replace load select with do call ("
local SQL_MODE_BITS <const> = {
  ansi_quotes = 1 << 2, no_auto_value_on_zero = 1 << 19, no_backslash_escapes = 1 << 20, is_strict = 3 << 21,
}

local function new_action(op, name)
  name.op = op
  return name
end

local function parse_create(tokens, database, _, find_definition)
  local has_or_replace <const> = tokens:accept("or", "replace")
  if has_or_replace and (tokens:accept "database" or tokens:accept "schema") then
    return { { op = "drop_database", database = tokens:read_name() } }
  end
  if not tokens:accept "table" then return {} end
  local has_if_not_exists <const> = tokens:accept("if", "not", "exists")
  local create_action <const> = new_action("create", tokens:read_table_name(database))
  create_action.may_exist = has_if_not_exists
  -- Row-based logging records CREATE TABLE … SELECT as rows. So a SELECT here means that the new rows were not logged.
  if tokens:contains "select" then
    create_action.op = "arrive"
  elseif tokens:accept "like" or tokens:accept("(", "like") then
    local original <const> = find_definition(tokens:read_table_name(database))
    create_action.definition = original and { columns = original.columns, foreign_keys = {} }
  else
    create_action.definition = table_definition.parse_body(tokens, create_action.database)
  end
  if not has_or_replace then return { create_action } end
  return { { op = "drop", database = create_action.database, table = create_action.table }, create_action }
end

local function parse_drop(tokens, database)
  if tokens:accept "database" or tokens:accept "schema" then
    tokens:accept("if", "exists")
    return { { op = "drop_database", database = tokens:read_name() } }
  end
  if tokens:accept "index" then
    tokens:accept("if", "exists")
    if tokens:read_name():lower() ~= "primary" or not tokens:skip_past "on" then return {} end
    return { alter_parser.new(tokens:read_table_name(database), true) }
  end
  local actions <const> = {}
  if not (tokens:accept "table" or tokens:accept "tables") then return actions end
  tokens:accept("if", "exists")
  for i, clause in ipairs(tokens:split_clauses()) do
    actions[i] = new_action("drop", clause:read_table_name(database))
  end
  return actions
end

local function parse_rename(tokens, database)
  local actions <const> = {}
  if not (tokens:accept "table" or tokens:accept "tables") then return actions end
  tokens:accept("if", "exists")
  for _, clause in ipairs(tokens:split_clauses()) do
    local drop_action <const> = new_action("drop", clause:read_table_name(database))
    clause:skip_past "to"
    drop_action.to = clause:read_table_name(database)
    table.insert(actions, drop_action)
    table.insert(actions, { op = "arrive", database = drop_action.to.database, table = drop_action.to.table })
  end
  return actions
end

local function parse_repair(tokens, database, _, find_definition)
  local actions <const> = {}
  if not (tokens:skip_past "table" or tokens:skip_past "tables") then return actions end
  for i, clause in ipairs(tokens:split_clauses()) do
    actions[i] = alter_parser.new(clause:read_table_name(database), true)
    actions[i].is_repair, actions[i].definition = true, find_definition(actions[i])
  end
  return actions
end

local function parse_truncate(tokens, database)
  tokens:accept "table"
  return { new_action("truncate", tokens:read_table_name(database)) }
end

local PARSER_BY_VERB <const> = {
  alter = alter_parser.parse, create = parse_create, drop = parse_drop, rename = parse_rename, repair = parse_repair,
  truncate = parse_truncate, rollback = function() return { { op = "rollback" } } end,
}

--- Parses the SQL mode and the collation from a query event's status variables, where they come first in a fixed order.
---@param variables string
---@return connectors.binlog.settings
function M.parse_settings(variables)
  local settings <const> = {}
  local index = variables:match "^\0....()" or 1
  local sql_mode_bytes <const> = variables:match("^\1(........)", index)
  if sql_mode_bytes then
    local bits <const> = ("<i8"):unpack(sql_mode_bytes)
    for name, mask in pairs(SQL_MODE_BITS) do settings[name] = bits & mask ~= 0 end
    index = index + 9
  end
  local catalog_size <const> = variables:match("^\6(.)", index)
  if catalog_size then index = index + 2 + catalog_size:byte() end
  local collation <const> = variables:match("^\4(..)", variables:match("^\3....()", index) or index)
  settings.collation = collation and ("<I2"):unpack(collation)
  return settings
end

--- Parses a statement, and returns the list of its effects on tables, in order.
---@param sql string
---@param database string The session's default database.
---@param settings connectors.binlog.settings
---@param find_definition connectors.binlog.find_definition
---@return connectors.binlog.action[]
function M.parse(sql, database, settings, find_definition)
  local verb, xid = sql:match "^XA (%u+) (.*)$"
  if verb then return { { op = "xa_" .. verb:lower(), xid = xid } } end
  local tokens <const> = sql_tokens.tokenize(sql, settings)
  if tokens:accept("set", "statement") then tokens:skip_past "for" end
  verb = tokens:peek()
  if WRITE_KEYWORDS[verb] then return written_tables.parse(tokens, database) end
  tokens:read_name()
  return PARSER_BY_VERB[verb] and PARSER_BY_VERB[verb](tokens, database, settings, find_definition) or {}
end

return M
