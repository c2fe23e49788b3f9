-- Reads the current definitions of the selected tables. They can be newer than the part of the log that is being read.

local charsets <const> = require "connectors.mysql-changes.charsets"
local describe <const> = require "connectors.mysql.describe"
local failure <const> = require "connectors.mysql-changes.failure"
local mysql_session <const> = require "connectors.mysql.session"
local table_definition <const> = require "connectors.mysql-changes.table_definition"
local table_errors <const> = require "mycorrizal.connector.table_errors"
local table_patterns <const> = require "mycorrizal.connector.table_patterns"
local table_schema <const> = require "mycorrizal.connector.table_schema"

local M <const> = {}

local query_or_raise <const> = failure.query

local SYSTEM_DATABASES <const> = { mysql = true, sys = true, information_schema = true, performance_schema = true }
local NO_TABLE_ERRORS <const> = { [1049] = true, [1146] = true }
local ER_ACCESS_DENIED <const> = 1142
local TABLES_SQL <const> = [[select table_schema, table_name from information_schema.tables
  where table_type in ('BASE TABLE', 'SYSTEM VERSIONED')
    and table_schema not in ('information_schema', 'performance_schema') order by 1, 2]]
local TABLE_DETAILS_SQL <const> = [[select table_type, engine, table_rows from information_schema.tables
  where table_schema = %s and table_name = %s]]
local COLUMN_STORAGE_SQL <const> = [[select column_name, character_set_name, column_type, collation_name
  from information_schema.columns where table_schema = %s and table_name = %s]]
local AUTO_INCREMENTS_SQL <const> = [[
select table_name, cast(auto_increment as decimal(20)) - 1 from information_schema.tables
  where table_schema = %s and auto_increment is not null]]

---@class connectors.binlog.name
---@field database string
---@field table string

---@class connectors.binlog.table: connectors.binlog.name
---@field name string The name as DATABASE.TABLE, which records have in the field `_table`.
---@field sql string The quoted name.
---@field definition string The output of SHOW CREATE TABLE.
---@field description myco.table_schema
---@field columns { name: string, float: boolean, word: boolean, json: boolean }[]
---@field collations table<string, string> The collation of each text column.
---@field estimate integer? The approximate number of rows.

---@param name connectors.binlog.name
---@return string
function M.full_name(name) return ("%s.%s"):format(name.database, name.table) end

local function quote_table(name)
  return ("%s.%s"):format(mysql_session.quote_name(name.database), mysql_session.quote_name(name.table))
end

local function to_matchable_name(handle, name)
  return { schema = name.database, table = name.table, is_default = name.database == handle.address.database }
end

local function find_explicit_table_option(handle, name)
  for _, entry in ipairs(handle.options.tables) do
    if not table_patterns.is_pattern(entry) and table_patterns.matches(entry, to_matchable_name(handle, name)) then
      return entry
    end
  end
end

local function is_in_options(handle, name)
  if find_explicit_table_option(handle, name) then return true end
  if SYSTEM_DATABASES[name.database] or name.table:find "^mycorrizal_" then return false end
  return table_patterns.selects(handle.options, to_matchable_name(handle, name)) ~= nil
end

--- Returns whether the options select a table, and the table is not paused.
---@param handle connectors.binlog.handle
---@param name connectors.binlog.name
---@return boolean
function M.is_selected(handle, name)
  return is_in_options(handle, name) and not table_errors.is_paused(handle.context, M.full_name(name))
end

--- Returns the output of SHOW CREATE TABLE, or nil if the table does not exist. The statement waits for DDL that is in
--- the log but has not finished, and it needs no other privilege than SELECT.
---@param session connectors.mysql.session
---@param name connectors.binlog.name
---@return string?
function M.show_create_table(session, name)
  local rows <const>, err <const> = session:execute("show create table " .. quote_table(name))
  if not rows and NO_TABLE_ERRORS[err.code] then return nil end
  if not rows and err.code == ER_ACCESS_DENIED then
    failure.raise(("the user cannot read %s: grant SELECT on it. If a pattern selects it and no selected table refers "
      .. "to it, you can add it to `exclude` instead"):format(quote_table(name)), "EDENIED")
  end
  return (failure.check_sql_result(rows, err)[1][2]:gsub(" AUTO_INCREMENT=%d+", ""))
end

local function reject_table(handle, tbl, problem)
  failure.raise(("cannot read the changes of %s: %s%s"):format(tbl.name, problem,
    find_explicit_table_option(handle, tbl) and "" or ", or add the table to `exclude`"), "EINVAL")
end

-- Storage engines whose rows can differ from the log, because they vanish at a restart or are stored elsewhere.
local UNLOGGED_ENGINES <const> = {
  MEMORY = true, BLACKHOLE = true, FEDERATED = true, MRG_MYISAM = true, CONNECT = true, SPIDER = true,
}

local function check_storage(handle, tbl, details)
  local session <const> = handle.control
  if details[1] == "SYSTEM VERSIONED" then
    reject_table(handle, tbl, "it is system-versioned. Remove the versioning")
  end
  if UNLOGGED_ENGINES[(details[2] or ""):upper()] then
    reject_table(handle, tbl, ("the binary log does not record every change of a %s table. Convert it to InnoDB")
      :format(details[2]))
  end
  if details[2] ~= "InnoDB" and not tbl.description.key[1] then
    reject_table(handle, tbl, "a table without a primary key must use InnoDB. Add a primary key")
  end
  for _, row in ipairs(query_or_raise(session,
      COLUMN_STORAGE_SQL:format(session:quote_text(tbl.database), session:quote_text(tbl.table)))) do
    tbl.collations[row[1]] = row[4]
    if row[2] and not charsets.is_supported(row[2]) then
      reject_table(handle, tbl,
        ("the column %s has the character set %s. Convert it to utf8mb4"):format(row[1], row[2]))
    elseif row[3]:find "COMPRESSED%*/$" then
      reject_table(handle, tbl, ("the column %s is COMPRESSED. Remove that attribute"):format(row[1]))
    elseif row[3]:find "/%* [^']* %*/$" then
      reject_table(handle, tbl, ("the column %s has an old storage format. Run ALTER TABLE … FORCE"):format(row[1]))
    end
  end
end

local function read_table_details(handle, tbl)
  local session <const> = handle.control
  local table_details <const> = query_or_raise(session,
    TABLE_DETAILS_SQL:format(session:quote_text(tbl.database), session:quote_text(tbl.table)))[1]
  if not table_details or table_details[1] == "VIEW" or table_details[1] == "SEQUENCE" then return false end
  tbl.description = failure.check(describe.describe_table(session, tbl.database, tbl.table))
  tbl.estimate = math.tointeger(tonumber(table_details[3]))
  local names <const> = {}
  for i, column in ipairs(tbl.description.columns) do names[i] = mysql_session.quote_name(column.name) end
  tbl.columns = failure.check_sql_result(
    session:columns(("select %s from %s"):format(table.concat(names, ", "), tbl.sql)))
  for i, column in ipairs(tbl.description.columns) do -- MariaDB's catalog hides the JSON type from SELECT-only users.
    if tbl.columns[i].json then column.type, column.native = "json", "json" end
  end
  check_storage(handle, tbl, table_details)
  return true
end

local function read_stable_definition(handle, name)
  local create_sql = M.show_create_table(handle.control, name)
  while create_sql do
    local tbl <const> = {
      database = name.database, table = name.table, name = M.full_name(name), sql = quote_table(name),
      definition = create_sql, collations = {},
    }
    local is_table <const>, message, code = failure.catch(read_table_details, handle, tbl)
    if message and code ~= "ENOTFOUND" then failure.raise(message, code) end
    create_sql = M.show_create_table(handle.control, name)
    if create_sql == tbl.definition then
      if message then failure.raise(message, code) end
      return is_table and tbl
    end
  end
  return nil
end

--- Reads a table's definition. Returns nil if it does not exist, and false if it is a view or a sequence.
---@param handle connectors.binlog.handle
---@param name connectors.binlog.name
---@return connectors.binlog.table|false|nil
function M.read_table(handle, name)
  local tbl <const>, message, code = failure.catch(read_stable_definition, handle, name)
  if not code or table_errors.set_aside(handle.context, M.full_name(name), message, code) then return tbl end
  return failure.check(table_errors.check(handle.context, M.full_name(name), nil, message, code))
end

-- Sorts tables so that each comes after the tables that its foreign keys refer to.
local function sort_parents_first(tables)
  local ordered_tables <const>, unvisited <const> = {}, {}
  for _, tbl in ipairs(tables) do unvisited[tbl.name] = tbl end
  local function visit_table(tbl)
    if not tbl or not unvisited[tbl.name] then return end
    unvisited[tbl.name] = nil
    for _, key in ipairs(table_definition.parse(tbl.definition, tbl.database).foreign_keys) do
      visit_table(unvisited[M.full_name(key.parent)])
    end
    ordered_tables[#ordered_tables + 1] = tbl
  end
  for _, tbl in ipairs(tables) do visit_table(tbl) end
  return ordered_tables
end

--- Reads the definitions of all selected tables. Also returns the entries of the option `tables` that match no table.
---@param handle connectors.binlog.handle
---@return connectors.binlog.table[]
---@return string[] unmatched
function M.read_selected_tables(handle)
  local tables <const>, by_name <const>, existing <const> = {}, {}, {}
  for _, row in ipairs(query_or_raise(handle.control, TABLES_SQL)) do
    local name <const> = { database = row[1], table = row[2] }
    local tbl <const> = M.is_selected(handle, name) and M.read_table(handle, name)
    if tbl or is_in_options(handle, name) and (table_errors.is_paused(handle.context, M.full_name(name))
        or (handle.context.unreadable or {})[M.full_name(name)]) then
      existing[#existing + 1] = name
    end
    if tbl and by_name[tbl.name] then
      reject_table(handle, tbl, ("%s and %s have the same name in records. Rename one"):format(by_name[tbl.name].sql,
        tbl.sql))
    end
    if tbl then tables[#tables + 1], by_name[tbl.name] = tbl, tbl end
  end
  local unmatched_entries <const> = {}
  for _, entry in ipairs(handle.options.tables) do
    local is_matched = false
    for _, name in ipairs(existing) do
      is_matched = is_matched or table_patterns.matches(entry, to_matchable_name(handle, name))
    end
    if not is_matched then unmatched_entries[#unmatched_entries + 1] = entry end
  end
  return sort_parents_first(tables), unmatched_entries
end

local function with_auto_increment(description, last_value)
  local new_description <const> = {}
  for name, value in pairs(description) do new_description[name] = value end
  new_description.columns = {}
  for i, column in ipairs(description.columns) do
    new_description.columns[i] = column
    if column.identity then
      new_description.columns[i] = {}
      for name, value in pairs(column) do new_description.columns[i][name] = value end
      new_description.columns[i].last_value = last_value
    end
  end
  return new_description
end

--- Updates the AUTO_INCREMENT values in `handle.schemas`.
---@param handle connectors.binlog.handle
function M.read_auto_increments(handle)
  local session <const>, last_values <const> = handle.control, {}
  if not session.is_mariadb then query_or_raise(session, "set session information_schema_stats_expiry = 0") end
  for name, tbl in pairs(handle.tables) do
    if not last_values[tbl.database] then
      last_values[tbl.database] = {}
      for _, row in ipairs(query_or_raise(session, AUTO_INCREMENTS_SQL:format(session:quote_text(tbl.database)))) do
        last_values[tbl.database][row[1]] = row[2]
      end
    end
    local last_value <const> = last_values[tbl.database][tbl.table]
    if last_value then
      handle.schemas = table_schema.with(handle.schemas, name, with_auto_increment(tbl.description, last_value))
    end
  end
end

return M
