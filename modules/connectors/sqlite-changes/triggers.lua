-- Captures a table's changes inside the database: three triggers write the keys of changed rows to a change table.
--
--     mycorrizal_changes_WORKFLOW.orders           number │ op     │ k1
--                                                  17     │ insert │ 4
--                                                  21     │ delete │ 2
--
-- Each key appears once, with its latest number, so the change table has no more rows than the table has had keys. A
-- row's values are read from the table when its change is delivered, so a new column needs no change to the triggers.

local sqlite_session <const> = require "connectors.sqlite.session"
local target_table <const> = require "connectors.sqlite.target_table"

local M <const> = {}

local NAME_PREFIX <const> = "mycorrizal_changes_"
local OPERATIONS <const> = { "insert", "update", "delete" }

---@class connectors.sqlite.captured_table A table whose changes the triggers capture.
---@field name string
---@field change_table string The quoted name of its change table.
---@field keys string[]
---@field has_other_unique boolean?

--- Returns the prefix of the names of a workflow's triggers and change tables, which no other workflow's names have.
---@param slot_name string
---@return string
function M.name_prefix(slot_name) return NAME_PREFIX .. slot_name:gsub("[^%w]", "_") .. "." end

-- Joins one copy of `format` per key column, with "N" replaced by its name and "K" by its name in the change table.
local function join_key_columns(keys, format, separator)
  local parts = {}
  for i, key in ipairs(keys) do
    local substitutions <const> = { N = sqlite_session.quote_name(key), K = "k" .. i }
    parts[i] = format:gsub("[NK]", substitutions)
  end
  return table.concat(parts, separator or ", ")
end

--- Returns the condition that joins the table, `r`, with its change table, `c`.
---@param keys string[]
---@return string
function M.join_condition(keys) return join_key_columns(keys, "r.N = c.K", " and ") end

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
  local key_changed_where_sql <const> = " where not (" .. join_key_columns(keys, "old.N is new.N", " and ") .. ")"
  return { delete_sql "old", delete_sql "new", insert_sql("old", key_changed_where_sql), insert_sql "new" }
end

local function trigger_name(slot_name, name, op) return ("%s%s.%s"):format(M.name_prefix(slot_name), name, op) end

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
  local names = { sqlite_session.quote_text(M.name_prefix(slot) .. name) }
  for i, op in ipairs(OPERATIONS) do names[i + 1] = sqlite_session.quote_text(trigger_name(slot, name, op)) end
  local rows
  rows, message, code = session:query(("select count(*) from sqlite_schema where name in (%s)"):format(
    table.concat(names, ", ")))
  if not rows then return nil, message, code end
  return {
    name = name, keys = target.keys, change_table = sqlite_session.quote_name(M.name_prefix(slot) .. name),
    has_other_unique = target.has_other_unique,
  }, rows[1][1] == #names
end

local function drop_sql(slot, name)
  local sql <const> = {}
  for i, op in ipairs(OPERATIONS) do
    sql[i] = "drop trigger if exists " .. sqlite_session.quote_name(trigger_name(slot, name, op))
  end
  sql[#sql + 1] = "drop table if exists " .. sqlite_session.quote_name(M.name_prefix(slot) .. name)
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
  for _, op in ipairs(OPERATIONS) do
    sql[#sql + 1] = ("create trigger %s after %s on %s begin %s; end"):format(
      sqlite_session.quote_name(trigger_name(slot, captured.name, op)), op, sqlite_session.quote_name(captured.name),
      table.concat(trigger_statements(captured, op), "; "))
  end
  sql[#sql + 1] = "commit"
  local ok, message, code = session:query(table.concat(sql, ";\n"))
  if not ok then session:query "rollback" end
  return ok, message, code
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
