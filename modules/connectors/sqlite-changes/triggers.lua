-- Captures a table's changes inside the database: three triggers write the keys of changed rows to a change table.
--
--     mycorrizal_changes_WORKFLOW.orders           number │ op     │ k1
--                                                  17     │ insert │ 4
--                                                  21     │ delete │ 2
--
-- Each key appears once, with its latest number, so the change table has no more rows than the table has had keys. A
-- row's values are read from the table when its change is delivered, so a new column needs no change to the triggers.
-- If a row can conflict with one that has another key, two more triggers record that row before an insert or update.

local sqlite_session <const> = require "connectors.sqlite.session"
local target_table <const> = require "connectors.sqlite.target_table"
local unique_indexes <const> = require "connectors.sqlite-changes.unique_indexes"

local M <const> = {}

local NAME_PREFIX <const> = "mycorrizal_changes_"
local OPERATIONS <const> = { "insert", "update", "delete" }
local CONFLICT_OPERATIONS <const> = { "insert", "update" }

local COLUMNS_SQL <const> = [[select c.name, c.type, c.dflt_value, c."notnull", c.hidden, s.sql, s.rowid, c.pk,
    (select lower(t.coll) from pragma_index_list(s.name) i, pragma_index_xinfo(i.name) t
      where i.origin = 'pk' and t.key and t.cid = c.cid),
    (select 1 from pragma_index_list(s.name) i, pragma_index_xinfo(i.name) t where i.origin = 'pk' and t.cid = -1)
  from pragma_table_xinfo(%s) c left join sqlite_schema s on s.type = 'table' and s.name = %s collate nocase]]

---@class connectors.sqlite.captured_column
---@field name string
---@field type string
---@field default string?
---@field not_null boolean
---@field is_generated boolean

---@class connectors.sqlite.captured_table A table whose changes the triggers capture.
---@field name string
---@field change_table string The quoted name of its change table.
---@field digest_table string The quoted name of its table of digests.
---@field has_digests boolean? That table exists, with the current key.
---@field schema_row integer? Its rowid in sqlite_schema, which a rebuild changes.
---@field keys string[]
---@field key_collations string[] The collations of the primary key's index.
---@field has_hidden_rowid boolean?
---@field has_collated_key boolean?
---@field binary_keys table<string, true> The collated columns that the primary key compares with BINARY.
---@field has_other_unique boolean?
---@field columns connectors.sqlite.captured_column[]
---@field indexes connectors.sqlite.unique_index[]
---@field installed table<string, string> The SQL of the table's triggers, by name.
---@field has_uncovered_index boolean? REPLACE can delete rows that the installed triggers do not record.

--- Returns the prefix of the names of a workflow's triggers and change tables, which no other workflow's names have.
---@param slot_name string
---@return string
function M.name_prefix(slot_name) return NAME_PREFIX .. slot_name:gsub("[^%w]", "_") .. "." end

-- Joins one copy of `format` per key column, with "N" replaced by its name and "K" by its name in the change table.
-- "C" becomes a COLLATE clause for the columns in `binary_keys`.
local function join_key_columns(keys, format, separator, binary_keys)
  local parts = {}
  for i, key in ipairs(keys) do
    local substitutions <const> = { N = sqlite_session.quote_name(key), K = "k" .. i }
    substitutions.C = binary_keys and binary_keys[key] and " collate binary" or ""
    parts[i] = format:gsub("[NKC]", substitutions)
  end
  return table.concat(parts, separator or ", ")
end
M.join_key_columns = join_key_columns

--- Returns the condition that joins the table, `r`, with its change table, `c`. An earlier spelling of a collated key
--- is read as a delete, but only if the row follows, because a destination may treat both spellings as one key.
---@param captured connectors.sqlite.captured_table
---@return string
function M.join_condition(captured)
  local keys <const> = captured.keys
  local condition <const> = join_key_columns(keys, "r.N = c.KC", " and ", captured.binary_keys)
  if not captured.has_collated_key then return condition end
  return ("%s and not exists (select 1 from %s as later where %s and later.number > c.number)"):format(
    condition, captured.change_table, join_key_columns(keys, "later.K = +r.N", " and "))
end

-- Returns a trigger's statements. An update that changes the key also records the old key, which is read as a delete.
-- INSERT OR REPLACE is not used, because the conflict clause of the outer statement would override it.
local function trigger_statements(captured_table, op)
  local change_table <const>, keys <const> = captured_table.change_table, captured_table.keys
  -- Unary + removes the key's type affinity, which would keep SQLite from using the index of the untyped change table.
  local function delete_sql(row)
    return ("delete from %s where %s"):format(change_table, join_key_columns(keys, ("K = +%s.N"):format(row), " and "))
  end
  local function insert_sql(row, condition)
    return ("insert into %s (op, %s) select '%s', %s%s"):format(
      change_table, join_key_columns(keys, "K"), op, join_key_columns(keys, row .. ".N"), condition or "")
  end
  if op == "insert" then return { delete_sql "new", insert_sql "new" } end
  if op == "delete" then return { delete_sql "old", insert_sql "old" } end
  local is_same <const> = captured_table.has_collated_key and "old.N is new.N collate binary" or "old.N is new.N"
  local key_changed_where_sql <const> = " where not (" .. join_key_columns(keys, is_same, " and ") .. ")"
  return { delete_sql "old", delete_sql "new", insert_sql("old", key_changed_where_sql), insert_sql "new" }
end

local function trigger_name(slot_name, name, op) return ("%s%s.%s"):format(M.name_prefix(slot_name), name, op) end

local function digest_name(slot, name) return ("%s%s.digests"):format(M.name_prefix(slot), name) end

local function digest_table_sql(captured)
  local keys <const> = join_key_columns(captured.keys, "K")
  return ("CREATE TABLE %s (%s, digest, primary key (%s)) without rowid"):format(captured.digest_table, keys, keys)
end

local function trigger_sql(slot, captured, op)
  return ("CREATE TRIGGER %s after %s on %s begin %s; end"):format(
    sqlite_session.quote_name(trigger_name(slot, captured.name, op)), op, sqlite_session.quote_name(captured.name),
    table.concat(trigger_statements(captured, op), "; "))
end

-- Returns the end of a subquery for the row that conflicts in an index, unless that is the updated row.
local function conflict_search(captured, op, index)
  local is_updated_row <const> = join_key_columns(captured.keys, "N is old.NC", " and ", captured.binary_keys)
  return (" from %s where %s%s)"):format(sqlite_session.quote_name(captured.name), index.condition,
    op == "update" and (" and not (%s)"):format(is_updated_row) or "")
end

-- Returns a CASE branch that searches only while the index exists. Without the index, each write would scan the table.
local function conflict_branch(captured, op, index)
  return ("exists (select 1 from sqlite_master where name = %s) then exists (select 1%s"):format(
    sqlite_session.quote_text(index.name), conflict_search(captured, op, index))
end

-- Records the row that conflicts in an index. It is read as a delete if the statement then replaces it. The lookup by
-- rowid usually avoids the scan of the schema.
local function conflict_statements(captured, op, index)
  local values <const> = {}
  for i, key in ipairs(captured.keys) do
    values[i] = "(select +" .. sqlite_session.quote_name(key) .. conflict_search(captured, op, index)
  end
  local is_found <const> = not index.name and "exists (select 1" .. conflict_search(captured, op, index)
    or ("case when (select name from sqlite_master where rowid = %d) = %s or %s end"):format(
      index.schema_row, sqlite_session.quote_text(index.name), conflict_branch(captured, op, index))
  local row <const> = ("%s from %s where %s"):format(
    table.concat(values, ", "), unique_indexes.fallback_row(captured.columns, index.condition), is_found)
  local change_table <const>, key_columns <const> = captured.change_table, join_key_columns(captured.keys, "K")
  return ("delete from %s where (%s) in (select %s); insert into %s (op, %s) select 'update', %s;"):format(
    change_table, key_columns, row, change_table, key_columns, row)
end

-- Returns nil if the table needs no such trigger. Implicit conflicts are rare, so a WHEN clause saves their statements.
local function conflict_trigger_sql(name, captured, op)
  local body <const>, searches <const> = {}, {}
  for i, index in ipairs(unique_indexes.list_implicit(captured)) do
    body[i] = conflict_statements(captured, op, index)
    searches[i] = "exists (select 1" .. conflict_search(captured, op, index)
  end
  for _, index in ipairs(captured.indexes) do body[#body + 1] = conflict_statements(captured, op, index) end
  local when <const> = captured.indexes[1] and ""
    or (" when (select %s from %s)"):format(table.concat(searches, " or "), unique_indexes.fallback_row({}, ""))
  return body[1] and ("CREATE TRIGGER %s before %s on %s%s begin %s end"):format(
    sqlite_session.quote_name(name), op, sqlite_session.quote_name(captured.name), when, table.concat(body, " "))
end

local function contains(installed_sql, statement) return (installed_sql or ""):find(statement, 1, true) ~= nil end

-- Reads the columns, the unique indexes and the triggers. Triggers stay with a table that is renamed.
local function read_definition(session, slot, captured)
  local name <const> = sqlite_session.quote_text(captured.name)
  local rows, message, code = session:query(COLUMNS_SQL:format(name, name))
  if not rows then return nil, message, code end
  local is_collated <const> = unique_indexes.find_collated_columns(rows[1] and rows[1][6] or "")
  for i, row in ipairs(rows) do
    captured.schema_row, captured.has_hidden_rowid = row[7] or nil, row[10] == 1
    captured.columns[i] =
      { name = row[1], type = row[2], default = row[3] or nil, not_null = row[4] == 1, is_generated = row[5] > 1 }
    if row[8] > 0 then captured.keys[row[8]], captured.key_collations[row[8]] = row[1], row[9] or "binary" end
    if is_collated[i] and row[8] > 0 then
      captured.has_collated_key, captured.binary_keys[row[1]] = true, row[9] == "binary" or nil
    end
  end
  captured.indexes, message, code = unique_indexes.list(session, captured.name, captured.columns)
  if not captured.indexes then return nil, message, code end
  rows, message, code = session:query(([[select name, sql from sqlite_schema
    where tbl_name collate nocase in (%s, %s, %s)]]):format(name,
    sqlite_session.quote_text(M.name_prefix(slot) .. captured.name),
    sqlite_session.quote_text(digest_name(slot, captured.name))))
  for _, row in ipairs(rows or {}) do captured.installed[row[1]] = row[2] end
  return rows, message, code
end

--- Describes a table, and checks whether its triggers and its change table exist.
---@param session connectors.sqlite.session
---@param slot string
---@param name string
---@return connectors.sqlite.captured_table?
---@return boolean|string? is_installed Or an error message.
---@return string? code
function M.inspect_table(session, slot, name)
  local target, message, code = target_table.find(session, name)
  if not target then return nil, message, code end
  if not target.keys[1] then
    return nil, ('%s has no primary key, which capturing changes requires; to read only new rows, use the sqlite '
      .. 'connector with by = "rowid"'):format(name), "EINVAL"
  end
  local captured <const> = {
    name = name, keys = {}, change_table = sqlite_session.quote_name(M.name_prefix(slot) .. name),
    has_other_unique = target.has_other_unique, columns = {}, indexes = {}, installed = {}, binary_keys = {},
    digest_table = sqlite_session.quote_name(digest_name(slot, name)), key_collations = {},
  }
  local ok
  ok, message, code = session:query "savepoint inspection" -- A migration may run meanwhile.
  if ok then ok, message, code = read_definition(session, slot, captured) end
  if ok then ok, message, code = session:query "release inspection" end
  if not ok then return nil, message, code end
  local installed <const> = captured.installed
  captured.has_digests = installed[digest_name(slot, name)] == digest_table_sql(captured)
  for _, op in ipairs(CONFLICT_OPERATIONS) do
    for _, index in ipairs(captured.indexes) do
      captured.has_uncovered_index = captured.has_uncovered_index
        or not contains(installed[trigger_name(slot, name, "before_" .. op)], conflict_branch(captured, op, index))
    end
  end
  local is_installed = installed[M.name_prefix(slot) .. name] ~= nil
    and contains(installed[trigger_name(slot, name, "insert")], trigger_statements(captured, "insert")[2] .. ";")
  for _, op in ipairs(OPERATIONS) do is_installed = is_installed and installed[trigger_name(slot, name, op)] ~= nil end
  return captured, is_installed
end

local function drop_sql(slot, name)
  local sql <const> = {}
  for i, op in ipairs(OPERATIONS) do
    sql[i] = "drop trigger if exists " .. sqlite_session.quote_name(trigger_name(slot, name, op))
  end
  for _, op in ipairs(CONFLICT_OPERATIONS) do
    sql[#sql + 1] = "drop trigger if exists " .. sqlite_session.quote_name(trigger_name(slot, name, "before_" .. op))
  end
  sql[#sql + 1] = "drop table if exists " .. sqlite_session.quote_name(M.name_prefix(slot) .. name)
  sql[#sql + 1] = "drop table if exists " .. sqlite_session.quote_name(digest_name(slot, name))
  return table.concat(sql, ";\n")
end

--- Stops capturing a table's changes, and discards those that were captured.
---@param session connectors.sqlite.session
---@param slot string
---@param name string
---@return any done
---@return string? message
---@return string? code
function M.drop_triggers(session, slot, name) return session:query(drop_sql(slot, name)) end

--- Creates a table's change table and triggers in one transaction, replacing any existing ones.
---@param session connectors.sqlite.session
---@param slot string
---@param captured connectors.sqlite.captured_table
---@return any done
---@return string? message
---@return string? code
function M.create_triggers(session, slot, captured)
  local sql = { "begin immediate", drop_sql(slot, captured.name) }
  local key_columns_sql <const> = join_key_columns(captured.keys, "K")
  sql[#sql + 1] = ("create table %s (number integer primary key autoincrement, op text not null, %s, unique (%s))")
    :format(captured.change_table, key_columns_sql, key_columns_sql)
  for _, op in ipairs(OPERATIONS) do sql[#sql + 1] = trigger_sql(slot, captured, op) end
  sql[#sql + 1] = "commit"
  local ok, message, code = session:query(table.concat(sql, ";\n"))
  if not ok then session:query "rollback" end
  return ok, message, code
end

--- Returns the statements that make the triggers match the table's unique indexes and the collation of its key, and
--- that create the table of digests.
---@param slot string
---@param captured connectors.sqlite.captured_table
---@return string[]
function M.trigger_updates(slot, captured)
  local sql <const> = {}
  if not captured.has_digests then -- Release 0.4.0 leaves the table behind, even if the key changes.
    sql[1], sql[2] = "drop table if exists " .. captured.digest_table, digest_table_sql(captured)
  end
  local function replace(name, wanted)
    if wanted == captured.installed[name] then return end
    sql[#sql + 1] = "drop trigger if exists " .. sqlite_session.quote_name(name)
    sql[#sql + 1] = wanted
  end
  local update_name <const> = trigger_name(slot, captured.name, "update")
  if captured.has_collated_key and captured.installed[update_name] then
    replace(update_name, trigger_sql(slot, captured, "update"))
  end
  for _, op in ipairs(CONFLICT_OPERATIONS) do
    local name <const> = trigger_name(slot, captured.name, "before_" .. op)
    replace(name, conflict_trigger_sql(name, captured, op))
  end
  return sql
end

--- Returns the number of a table's latest captured change, or 0 if there is none.
---@param session connectors.sqlite.session
---@param captured_table connectors.sqlite.captured_table
---@return integer?
---@return string? message
---@return string? code
function M.latest_number(session, captured_table)
  local rows, message, code = session:query(("select max(seq) from sqlite_sequence where name = %s"):format(
    sqlite_session.quote_text((captured_table.change_table:sub(2, -2):gsub('""', '"')))))
  if not rows then return nil, message, code end
  return rows[1][1] or 0
end

--- Returns a shell command that removes all triggers and change tables of a workflow.
---@param slot_name string
---@param path string
---@return string
function M.removal_command(slot_name, path)
  return ([[sqlite3 %s "select 'drop '||type||' '||quote(name)||';' from sqlite_schema where name glob '%s*' ]]
    .. [[order by type desc" | sqlite3 %s]]):format(path, M.name_prefix(slot_name), path)
end

return M
