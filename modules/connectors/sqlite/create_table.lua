-- Creates and alters SQLite tables to match a source table's schema. Implements myco.described_table.dialect.

local described_table <const> = require "mycorrizal.connector.described_table"
local sql_syntax <const> = require "mycorrizal.connector.sql_syntax"
local sqlite_session <const> = require "connectors.sqlite.session"

local M <const> = {}

local quote <const> = sqlite_session.quote_name

local DOUBLE_EXACT_DIGITS <const> = 15 -- A double holds any decimal number of up to this many digits without loss.

local SQLITE_TYPE_BY_SIMPLE_TYPE <const> = {
  boolean = "boolean", float = "real", bytes = "blob", json = "json text", array = "json text",
}

--- Returns a column's SQLite type. An unsigned 64-bit integer gets no type, so that values above 2^63 can remain text.
---@param column myco.table_schema.column
---@return string?
function M.type_of(column)
  if column.generated then return nil end
  if column.type == "integer" then return column.unsigned and column.bits == 64 and "" or "integer" end
  if column.type == "decimal" and (column.precision or math.huge) <= DOUBLE_EXACT_DIGITS then return "numeric" end
  return SQLITE_TYPE_BY_SIMPLE_TYPE[column.type] or "text"
end

local PORTABLE_TYPE_BY_SQL_TYPE <const> = {
  integer = { type = "integer", bits = 64 }, [""] = { type = "decimal", precision = 20, scale = 0 },
  numeric = { type = "decimal", precision = 19 + DOUBLE_EXACT_DIGITS, scale = DOUBLE_EXACT_DIGITS },
  real = { type = "float", bits = 64 }, blob = { type = "bytes" }, text = { type = "text" },
}

---@param sql string
---@return myco.described_table.type
function M.parse(sql) return PORTABLE_TYPE_BY_SQL_TYPE[sql] or { type = "text", is_special = true } end

local function create_table_sql(name, comment, parts, key, constraints)
  local keys <const> = {}
  for i, column in ipairs(key) do keys[i] = quote(column) end
  return ("create table if not exists %s (/* %s */ %s%s%s);"):format(quote(name), comment, table.concat(parts, ", "),
    keys[1] and (", primary key (%s)"):format(table.concat(keys, ", ")) or "", constraints or "")
end

---@param dest myco.table_adapter
---@param description myco.table_schema
---@param comment string
---@return true?
---@return string? message
---@return string? code
function M.create(dest, description, comment)
  local parts <const> = {}
  for _, column in ipairs(description.columns) do
    local type <const> = M.type_of(column)
    parts[#parts + 1] = type and ("%s %s%s"):format(quote(column.name), type, column.not_null and " not null" or "")
  end
  local ok <const>, message, code = dest.session():query(
    create_table_sql(dest.options.table, comment, parts, description.key))
  if ok then return true end
  return nil, message, code
end

local COLUMNS_SQL <const> = [[select name, type, "notnull", dflt_value, pk, hidden from pragma_table_xinfo(%s)]]
local INDEXES_AND_TRIGGERS_SQL <const> = [[select sql from sqlite_schema where tbl_name = %s collate nocase
  and type in ('index', 'trigger') and sql is not null]]

local DEFINITION_SQL <const> = "select sql from sqlite_schema where type = 'table' and name = %s collate nocase"

local function uses_retyped_column(tokens, changes)
  for _, token in ipairs(tokens) do
    local change <const> = (token.kind == "name" or token.kind == "word") and changes[token.text]
    if change and change.type or uses_retyped_column(token, changes) then return true end
  end
  return false
end

-- Returns the clauses of the constraints that `finish` has added, without the checks that a new type may contradict.
local function constraints_sql(dest, changes)
  local rows <const>, message, code =
    dest.session():query(DEFINITION_SQL:format(sqlite_session.quote_text(dest.target.table)))
  if not rows then return nil, message, code end
  local definition <const>, clauses <const> = sql_syntax.parse(rows[1][1]), {}
  for _, item in ipairs(sql_syntax.split(definition[#definition])) do
    local is_constraint <const>, body <const> = item[1].sql:lower() == "constraint", (item[3] or {}).text
    if is_constraint and body == "check" and uses_retyped_column(item[4], changes) then
      dest.log("warn",
        described_table.dropped("constraint " .. item[2].text, dest.target.table, sql_syntax.format(item, 3)))
    elseif is_constraint and body ~= "primary" then
      clauses[#clauses + 1] = ", " .. sql_syntax.format(item)
    end
  end
  return table.concat(clauses)
end

-- Returns the SQL that recreates a table with all that depends on it, because SQLite cannot alter a column.
local function rebuild_table_sql(dest, changes, new_key)
  local session <const>, target <const> = dest.session(), dest.target
  local name <const> = quote(target.table)
  local columns, message, code = session:query(COLUMNS_SQL:format(sqlite_session.quote_text(target.table)))
  if not columns then return nil, message, code end
  local parts <const>, key <const>, values <const> = {}, {}, {}
  for i, row in ipairs(columns) do
    if row[6] ~= 0 then
      return nil, ("the table must be rebuilt, which would lose its generated column %s: drop that column"):format(
        row[1]), "EINVAL"
    end
    local change <const> = changes[row[1]] or {}
    parts[i] = ("%s %s%s%s"):format(quote(row[1]), change.type or row[2],
      row[3] == 1 and not change.drops_not_null and " not null" or "", row[4] and " default (" .. row[4] .. ")" or "")
    -- Convert reals with quote(), because SQLite's own conversion to text keeps only 15 digits.
    local value <const> = change.type == "text" and "iif(typeof(N) = 'real', quote(N), N)" or "N"
    values[i] = value:gsub("N", { N = quote(row[1]) })
    if row[5] > 0 then key[row[5]] = row[1] end
  end
  local dependent_ddl
  dependent_ddl, message, code = session:query(INDEXES_AND_TRIGGERS_SQL:format(sqlite_session.quote_text(target.table)))
  if not dependent_ddl then return nil, message, code end
  local constraints
  constraints, message, code = constraints_sql(dest, changes)
  if not constraints then return nil, message, code end
  local statements <const> = {
    ("create table mycorrizal_rebuilt as select * from %s; drop table %s;"):format(name, name),
    create_table_sql(target.table, described_table.comment(target.origin), parts, new_key or key, constraints),
    ("insert into %s select %s from mycorrizal_rebuilt;"):format(name, table.concat(values, ", ")),
    "drop table mycorrizal_rebuilt;",
  }
  for _, row in ipairs(dependent_ddl) do statements[#statements + 1] = row[1] .. "\n;" end
  return table.concat(statements)
end

---@param dest myco.table_adapter
---@param changes myco.described_table.change[]
---@param new_key string[]?
---@return true?
---@return string? message
---@return string? code
function M.alter(dest, changes, new_key)
  local session <const>, add_column_sql <const>, changes_by_column <const> = dest.session(), {}, {}
  for _, change in ipairs(changes) do
    if change.column then
      changes_by_column[change.name] = change
    else
      add_column_sql[#add_column_sql + 1] = ("alter table %s add %s %s;"):format(
        quote(dest.target.table), quote(change.name), change.type)
    end
  end
  local sql, message, code = session:query "begin immediate"
  if sql and (new_key or next(changes_by_column)) then
    sql, message, code = rebuild_table_sql(dest, changes_by_column, new_key)
  elseif sql then
    sql = ""
  end
  if sql then sql, message, code = session:query(sql .. table.concat(add_column_sql) .. "commit") end
  if sql then return true end
  session:query "rollback"
  return nil, message, code
end

function M.set_key(dest, key) return M.alter(dest, {}, key) end

--- Changes a column's type to text after it rejected a value. Only text can store more digits than a double has.
---@param dest myco.table_adapter
---@param column table
---@return boolean?
---@return string? message
---@return string? code
function M.relax(dest, column)
  if column.key or column.kind == "text" or column.kind == "json" or column.kind == "blob" then return false end
  return M.alter(dest, { { name = column.name, column = column, type = "text" } })
end

return M
