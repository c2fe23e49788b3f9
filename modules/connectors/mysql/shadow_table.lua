-- MySQL's statements for shadow tables. Implements myco.shadow_tables.dialect.

local create_table <const> = require "connectors.mysql.create_table"
local mysql_session <const> = require "connectors.mysql.session"
local target_table <const> = require "connectors.mysql.target_table"
local triggers <const> = require "connectors.mysql.triggers"

local quote_name <const> = mysql_session.quote_name

local M <const> = {
  delete = "delete t from $table t",
  update = "update $table t join $shadow s on $same set $assignments where $differs",
  assignment = "t.$name = s.$name",
  insert = "insert into $table ($names)",
  before_copies = triggers.check_first_batch,
}

function M.quote_name(_, name) return quote_name(name) end

function M.quote_text(session, text) return session:quote_text(text) end

function M.is_equal(column)
  if column.collation or column.kind == "json" then return "cast(t.$name as binary) <=> cast(s.$name as binary)" end
  return "t.$name <=> s.$name"
end

-- Selects each index of a table, whether it is unique, and its columns.
local INDEXES_SQL <const> = [[select index_name, non_unique = 0, column_name from information_schema.statistics
  where table_schema = database() and table_name = '%s' order by index_name, seq_in_index]]

local function column_sql(column)
  return ("%s %s%s"):format(quote_name(column.name), column.full_type,
    column.collation and " collate " .. column.collation or "")
end

-- A deleted row has only its key, so all columns are nullable.
local function create_deleted_sql(target, name)
  local columns <const> = {}
  for i, column in ipairs(target.columns) do columns[i] = column_sql(column) .. " null" end
  return ("create table %s (mycorrizal_row bigint auto_increment primary key, %s) engine = InnoDB"):format(
    name, table.concat(columns, ", "))
end

-- Returns the clauses that drop the indexes of a shadow, except those for its key. A counter needs an index of its own.
local function drop_index_clauses(rows, target)
  local is_key <const>, indexes <const>, clauses <const> = {}, {}, {}
  for _, name in ipairs(target.keys) do is_key[name] = true end
  for _, row in ipairs(rows) do
    local index <const> = indexes[row[1]] or { is_for_key = row[2] == "1", count = 0 }
    indexes[row[1]], index.is_for_key, index.count = index, index.is_for_key and is_key[row[3]], index.count + 1
  end
  indexes[target_table.KEY_HASH_INDEX], indexes[target_table.KEY_PREFIX_INDEX] = nil, nil
  for name, index in pairs(indexes) do
    if not (index.is_for_key and index.count == #target.keys) then
      clauses[#clauses + 1] = "drop index " .. quote_name(name)
    end
  end
  if clauses[1] and target.counter and target.counter ~= target.keys[1] then
    clauses[#clauses + 1] = ("add key (%s)"):format(quote_name(target.counter))
  end
  return clauses
end

---@param adapter myco.table_adapter
---@param shadow myco.shadow
---@return any ok
---@return string? message
---@return string? code
function M.create(adapter, shadow)
  local session <const>, target <const> = adapter.session(), adapter.target --[[@as connectors.mysql.target]]
  local rows <const>, message, code =
    session:query(("create table %s like %s; "):format(shadow.name, target.sql) .. INDEXES_SQL:format(shadow.name))
  if not rows then return nil, message, code end
  local clauses <const> = drop_index_clauses(rows, target)
  for _, column in ipairs(target.columns) do -- A shadow stores the values of a generated key as it receives them.
    clauses[#clauses + 1] = column.is_computed and ("modify %s not null"):format(column_sql(column)) or nil
  end
  if shadow.adds_key then
    clauses[#clauses + 1] = create_table.add_key_clauses(adapter, assert(adapter.description))
  end
  return session:query(("alter table %s %s; %s"):format(shadow.name, table.concat(clauses, ", "),
    shadow.deleted and create_deleted_sql(target, shadow.deleted) or "do 0"))
end

return M
