-- Deletes any number of rows from a table without a key in two scans, matching rows by a hash of their values. MySQL
-- has no row IDs, so one statement cannot delete only some of several identical rows. The caller handles those rows,
-- and any that were not found, one by one.

local errors <const> = require "connectors.mysql.errors"
local mysql_session <const> = require "connectors.mysql.session"
local statement <const> = require "connectors.mysql.statement"

local M <const> = {}

local BULK_DELETE_ROWS_MIN <const> = 3

local CREATE_TEMP_TABLES_SQL <const> = [[
drop temporary table if exists mycorrizal_old_rows, mycorrizal_wanted, mycorrizal_matched;
  create temporary table mycorrizal_old_rows (mycorrizal_row bigint auto_increment primary key)
    select %s from %s where false;
  create temporary table mycorrizal_wanted (hash binary(32) primary key, copies bigint);
  create temporary table mycorrizal_matched (hash binary(32) primary key, copies bigint);
  savepoint keyless]]

local MATCH_ROWS_SQL <const> = [[
insert into mycorrizal_wanted select $hash, count(*) from mycorrizal_old_rows t group by 1;
  insert into mycorrizal_matched select w.hash, w.copies from $table t straight_join mycorrizal_wanted w
    on w.hash = $hash group by w.hash, w.copies having count(*) = w.copies;
  select m.copies from mycorrizal_old_rows t left join mycorrizal_matched m on m.hash = $hash
    order by t.mycorrizal_row]]

local DELETE_MATCHED_SQL <const> = "delete t from $table t straight_join mycorrizal_matched m on m.hash = $hash"

-- SQL for a column's part of the row hash, for types with exact, short, comma-free text. Other types use their SHA-2.
local HASH_INPUT_BY_TYPE <const> = {
  tinyint = "%s", smallint = "%s", mediumint = "%s", int = "%s", bigint = "%s", decimal = "%s", date = "%s",
  time = "%s", datetime = "%s", timestamp = "%s", float = "%s + 0e0", double = "%s + 0e0",
}

local function sql_template_values(group)
  local target <const>, names <const>, values <const> = group.part.target, {}, {}
  for i, index in ipairs(group.columns) do
    local column <const> = target.columns[index]
    names[i] = mysql_session.quote_name(column.name)
    values[i] = ("coalesce(concat(%s), '-')")
      :format((HASH_INPUT_BY_TYPE[column.type] or "sha2(%s, 256)"):format("t." .. names[i]))
  end
  return table.concat(names, ", "),
    { table = target.sql, hash = ("unhex(sha2(concat_ws(',', %s), 256))"):format(table.concat(values, ", ")) }
end

-- Deletes matching rows. Returns the indexes of unmatched ones, or false if another session changed rows meanwhile.
local function delete_matching_rows(session, group, names, substitutions)
  local parts <const>, from = { ("insert into mycorrizal_old_rows (%s) values "):format(names), "(", ",", ")", "" },
    group.from
  while from <= group.to do
    local next_row <const>, err = session:write(parts, group.part.rows, from, group.to, 1)
    if not next_row then return nil, err end
    from = next_row
  end
  local match_rows <const>, err = session:execute((MATCH_ROWS_SQL:gsub("%$(%l+)", substitutions)))
  if not match_rows then return nil, err end
  local remaining_rows <const> = {}
  for i, match in ipairs(match_rows) do
    if not match[1] then remaining_rows[#remaining_rows + 1] = group.from + i - 1 end
  end
  if #remaining_rows == #match_rows then return remaining_rows end
  local ok <const>, count = session:execute((DELETE_MATCHED_SQL:gsub("%$(%l+)", substitutions)))
  if not ok then return nil, count end
  return count == #match_rows - #remaining_rows and remaining_rows
end

--- Deletes those rows of a group that can be deleted in bulk. If the server rejects a row, nothing is deleted.
---@param session connectors.mysql.session
---@param group myco.workflow.tables.group
---@return integer[]? remaining The numbers of the group's other rows, in order.
---@return table? error
function M.bulk_delete(session, group)
  if group.to - group.from + 1 >= BULK_DELETE_ROWS_MIN then
    local names <const>, substitutions <const> = sql_template_values(group)
    local ok, err =
      session:execute(CREATE_TEMP_TABLES_SQL:format(statement.temporary_columns_sql(group), substitutions.table))
    if not ok then return nil, err end
    local remaining_rows <const>, delete_error = delete_matching_rows(session, group, names, substitutions)
    if remaining_rows then return remaining_rows end
    if delete_error and not errors.is_data_error(delete_error) then return nil, delete_error end
    ok, err = session:execute "rollback to keyless"
    if not ok then return nil, err end
  end
  local row_numbers <const> = {}
  for number = group.from, group.to do row_numbers[#row_numbers + 1] = number end
  return row_numbers
end

return M
