-- Fails a transaction in which the actions of foreign keys have changed more rows than the source's changes explain,
-- for a user who cannot bypass them (replica_role.lua). The source sends a change for each row that its own actions
-- change, so a surplus means that it lacks the foreign key, or that those changes are in the next batch. The error
-- names the constraints, so that constraints.lua suspends them.

local json <const> = require "mycorrizal.json"

local M <const> = {}

-- The server's counters can include earlier transactions of the session, so they are also read at the start.
local COUNTS_SQL <const> = [[lateral (select sum(pg_stat_get_xact_tuples_deleted(part)) as deleted,
    sum(pg_stat_get_xact_tuples_updated(part) + pg_stat_get_xact_tuples_inserted(part)) as written,
    (select string_agg(quote_ident(conname), ', ') from pg_constraint
      where conrelid = any (parts) and contype = 'f' and conparentid = 0
        and has_table_privilege(confrelid, 'references')
        and not (confdeltype in ('a', 'r') and confupdtype in ('a', 'r'))) as keys
  from (select array(select id union select relid from pg_partition_tree(id))) family(parts), unnest(parts) part
  group by parts) counts]]

local START_SQL <const> = [[begin perform set_config('mycorrizal.row_counts', (select coalesce(json_agg(child), '[]')
  from (select id, deleted, written from (select oid from pg_class
      where oid = any (array[%s]::oid[]) and pg_has_role(relowner, 'usage')) copied(id), ]] .. COUNTS_SQL .. [[
    where keys is not null) child)::text, true); end]]

-- An action and the source's change can each write a row, but only one of them can delete it.
local CHECK_SQL <const> = [[declare child record; begin
  for child in select id::regclass, keys
    from json_to_recordset(current_setting('mycorrizal.row_counts')::json) start(id oid, deleted int8, written int8)
      left join json_to_recordset(%s) batch(id oid, deletes int8, writes int8, is_emptied bool) using (id), ]]
  .. COUNTS_SQL .. [[
    where keys is not null and is_emptied is not true and (counts.deleted - start.deleted > coalesce(deletes, 0)
      or counts.written - start.written > 2 * coalesce(writes, 0))
  loop
    raise integrity_constraint_violation using message = format(
      'a foreign key of table %%s (%%s) would change rows that the source has not changed. If the source has dropped '
      'or changed the constraint, do that in the destination too', child.id, child.keys);
  end loop; end]]

local function count_changes(groups)
  local list <const>, by_id <const> = {}, {}
  for _, group in ipairs(groups) do
    local id <const>, rows <const> = group.part.target.id, group.what == "truncate" and 0 or group.to - group.from + 1
    local counts <const> = by_id[id] or { id = id, deletes = 0, writes = 0 }
    if not by_id[id] then by_id[id], list[#list + 1] = counts, counts end
    if group.what == "truncate" then counts.is_emptied = true end
    if group.what ~= "delete" then counts.writes = counts.writes + rows end
    if group.what == "delete" or group.what == "move" then counts.deletes = counts.deletes + rows end
  end
  return list
end

--- Returns whether a batch can start an action, unless its source leaves the cascades to the destination.
---@param groups myco.workflow.tables.group[]
---@return boolean
function M.is_needed(groups)
  local is_needed = false
  for _, group in ipairs(groups) do
    if group.what == "cascade" then return false end
    is_needed = is_needed or group.what ~= "put" and group.what ~= "update" and group.part.target.has_cascades
  end
  return is_needed
end

--- Returns the SQL for the start of a transaction, and the SQL for its end.
---@param session connectors.postgres.session
---@param table_ids string[] An expression for the OID of each table that the source copies.
---@param groups myco.workflow.tables.group[]
---@return string before_sql
---@return string after_sql
function M.sql(session, table_ids, groups)
  local function block(body) return ("do %s; "):format(session:quote_text(body)) end
  return block(START_SQL:format(table.concat(table_ids, ", "))),
    block(CHECK_SQL:format(session:quote_text(json.encode(count_changes(groups)))))
end

return M
