-- PostgreSQL's statements for shadow tables. Implements myco.shadow_tables.dialect.

local constraints <const> = require "connectors.postgres.constraints"
local replica_role <const> = require "connectors.postgres.replica_role"

local M <const> = {
  delete = "delete from $only t",
  update = "update $only t set $assignments from $shadow s where $same and $differs",
  assignment = "$name = s.$name",
  insert = "insert into $table ($names) overriding system value",
  before_copies = constraints.suspend_during_copies,
}

function M.quote_name(session, name) return session:quote_name(name) end

function M.quote_text(session, text) return session:quote_text(text) end

-- Values are compared as text, because some types have no equality, and others equate 1.0 and 1.00.
function M.is_equal() return 'row(t.$name)::text collate "C" = row(s.$name)::text collate "C"' end

---@param handle myco.sql_writer.handle
---@param target connectors.postgres.target
---@param shadow myco.shadow
---@return string before_sql
---@return string after_sql
---@return boolean? has_cascades
function M.around_merge(handle, target, shadow)
  local before_sql <const>, after_sql <const> = replica_role.bypass_triggers_sql(handle, { target })
  return ("%sanalyze %s; "):format(before_sql, shadow.name), "set constraints all immediate; " .. after_sql,
    target.has_cascades and not replica_role.is_used(handle)
end

--- A foreign key that still applies, because the user may not suspend it, would reject the merge of either table.
---@param handle myco.sql_writer.handle
---@param target connectors.postgres.target
---@param is_partial boolean
---@return string|false|nil obstacle
---@return string? message
---@return string? code
function M.obstacle(handle, target, is_partial)
  if not (target.is_referenced or target.parents[1]) or replica_role.is_used(handle) then return false end
  local reason <const> = "the user may neither bypass nor suspend its foreign keys. Make the user the owner of the "
    .. "tables or, " .. replica_role.REMEDY .. "USER"
  if not (target.has_cascades and is_partial) then return reason end
  return nil, ("copying table %s again would change other tables, because %s. Or restart the workflow with --from "
    .. "start"):format(target.table, reason), "EDENIED"
end

-- The replica identity allows deletes from a table without a key, even if a publication includes all tables.
local CREATE_TABLE_SQL <const> = [[create table $name as select $columns from $table with no data;
  alter table $name replica identity full$clauses;]]

---@param adapter myco.table_adapter
---@param shadow myco.shadow
---@return any ok
---@return string? message
---@return string? code
function M.create(adapter, shadow)
  local session <const>, target <const> = adapter.session(), adapter.target --[[@as connectors.postgres.target]]
  local names <const>, clauses <const>, statements <const> = {}, { "" }, {}
  for i, column in ipairs(target.columns) do
    names[i] = session:quote_name(column.name)
    if column.default and not column.is_counter then
      clauses[#clauses + 1] = ("alter %s set default %s"):format(names[i], column.default)
    end
  end
  if target.keys[1] then clauses[#clauses + 1] = ("add primary key (%s)"):format(table.concat(target.keys, ", ")) end
  for i, name in ipairs { shadow.name, shadow.deleted } do
    statements[i] = CREATE_TABLE_SQL:gsub("%$(%l+)", {
      name = name, columns = table.concat(names, ", "), table = target.sql, clauses = table.concat(clauses, ", "),
    })
  end
  return session:query(table.concat(statements))
end

return M
