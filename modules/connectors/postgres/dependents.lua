-- Drops the constraints and indexes that prevent a change of a table which the workflow has created. They are those of
-- the source's earlier schema, and `mycorrizal workflow finish` creates the current ones.

local described_table <const> = require "mycorrizal.connector.described_table"

local M <const> = {}

-- Each query selects an object's name, its table, the table's comment, its definition, and the SQL that drops it.
local CONSTRAINTS_SQL <const> = [[select 'constraint ' || conname, conrelid::regclass,
  obj_description(conrelid, 'pg_class'), pg_get_constraintdef(oid),
  format('alter table %%s drop constraint %%I; ', conrelid::regclass, conname) from pg_constraint where %s]]

local USES_COLUMN <const> = [[(select objid from pg_depend join pg_attribute on attrelid = refobjid
  and attnum = refobjsubid where classid = '%s'::regclass and refclassid = 'pg_class'::regclass and refobjid = %s
  and attname = %s)]]

-- The server rebuilds a plain B-tree index for the new type.
local INDEXES_SQL <const> = [[select 'index ' || relname, indrelid::regclass, obj_description(indrelid, 'pg_class'),
  pg_get_indexdef(indexrelid), format('drop index %%s; ', indexrelid::regclass)
from pg_index join pg_class c on c.oid = indexrelid join pg_am a on a.oid = relam
where (indexprs is not null or indpred is not null or amname <> 'btree') and indexrelid in %s]]

local function execute_without(dest, dependents_sql, sql)
  local rows <const>, err = dest.session():execute(dependents_sql)
  if not rows then return nil, err end
  local dropped <const>, statements <const> = {}, {}
  for _, row in ipairs(rows) do
    if described_table.origin(row[3] or nil) then dropped[#dropped + 1], statements[#statements + 1] = row, row[5] end
  end
  local ok <const>, alter_error = dest.session():execute(table.concat(statements) .. sql)
  for _, row in ipairs(ok and dropped or {}) do dest.log("warn", described_table.dropped(row[1], row[2], row[4])) end
  return ok, alter_error
end

--- Runs the SQL that changes a column's type, in one transaction with dropping what depends on the old type.
---@param dest myco.table_adapter
---@param table_id string
---@param column string
---@param sql string
---@return any ok
---@return table? err
function M.change_type(dest, table_id, column, sql)
  local name <const> = dest.session():quote_text(column)
  local function users(catalog) return USES_COLUMN:format(catalog, table_id, name) end
  return execute_without(dest, CONSTRAINTS_SQL:format("contype in ('c', 'f', 'x') and oid in " .. users "pg_constraint")
    .. " union all " .. INDEXES_SQL:format(users "pg_class"), sql)
end

--- Runs the SQL that drops a primary key, in one transaction with dropping the foreign keys that refer to it.
---@param dest myco.table_adapter
---@param table_id string
---@param sql string
---@return any ok
---@return table? err
function M.drop_key(dest, table_id, sql)
  return execute_without(dest, CONSTRAINTS_SQL:format(("contype = 'f' and conindid in (select indexrelid from pg_index "
    .. "where indrelid = %s and indisprimary)"):format(table_id)), sql)
end

return M
