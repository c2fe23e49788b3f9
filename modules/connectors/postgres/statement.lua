-- Builds the SQL that writes a group of rows. Without a key, COPY writes directly to the table. With a key, COPY writes
-- numbered rows to a temporary staging table, and one statement applies them to the destination table:
--
--     put       insert … on conflict … do update
--     update    updates rows that must exist, because the change does not contain all of their columns
--     move      like update, with two rows for each change: the first has the old key
--     delete    stages only the keys, or whole rows if the table has no key

local create_table <const> = require "connectors.postgres.create_table"
local described_table <const> = require "mycorrizal.connector.described_table"
local sql_destination <const> = require "mycorrizal.connector.sql_destination"

local M <const> = {}

local ROW_NUMBER <const> = "mycorrizal_row"
local IDENTITY_CHANGED_MARKER <const> = "mycorrizal_identity_changed"

-- The server reports no error for an update of a missing row, so EXPECT_COUNT_SQL divides by zero to cause one.
local SQLSTATE_DIVISION_BY_ZERO <const> = "22012"
local EXPECT_COUNT_SQL <const> = "with found as (%s returning 1) select 1 / (count(*) = %d)::int from found;"

local function with_row_count_check(group, count, sql)
  return group.may_miss and sql .. ";" or EXPECT_COUNT_SQL:format(sql, count)
end

local function column_names(session, group, prefix)
  local quoted_names = {}
  for i, column in ipairs(group.columns) do
    quoted_names[i] = (prefix or "") .. session:quote_name(group.part.target.columns[column].name)
  end
  return quoted_names
end

--- Returns the SQL that creates a target's staging table. Each commit empties the table, or drops it if the session is
--- pooled or the target has no key.
---@param session connectors.postgres.session
---@param target connectors.postgres.target
---@return string sql
function M.create_staging_sql(session, target)
  local columns = {}
  for i, column in ipairs(target.columns) do columns[i] = session:quote_name(column.name) end
  local on_commit <const> = (session.is_pooled or #target.keys == 0) and "drop" or "delete rows"
  return ([[drop table if exists %s; create temporary table %s on commit %s as select 0 as %s, %s from %s
    with no data;]]):format(target.staging, target.staging, on_commit, ROW_NUMBER, table.concat(columns, ", "),
    target.sql)
end

--- Returns the COPY statement for a group of changes, or nil if the group is a truncate, which has no rows.
---@param session connectors.postgres.session
---@param group myco.workflow.tables.group
---@return string? sql
function M.copy_sql(session, group)
  if group.what == "truncate" then return nil end
  local target, columns = group.part.target, table.concat(column_names(session, group), ", ")
  if #target.keys == 0 and group.what == "put" then return ("copy %s (%s) from stdin"):format(target.sql, columns) end
  return ("copy %s (%s, %s) from stdin"):format(target.staging, ROW_NUMBER, columns)
end

-- Returns "a = ALIAS.a" for each updatable (not GENERATED ALWAYS) column. Key columns are included only if `with_key`.
local function join_assignments(session, group, alias, with_key)
  local set_list = {}
  for i, name in ipairs(column_names(session, group)) do
    local column <const> = group.part.target.columns[group.columns[i]]
    if (with_key or not column.key) and not column.identity then
      set_list[#set_list + 1] = ("%s = %s.%s"):format(name, alias, name)
    end
  end
  for _, column in ipairs(group.resets or {}) do
    set_list[#set_list + 1] = session:quote_name(column.name) .. " = default"
  end
  return table.concat(set_list, ", ")
end

-- Returns the SET list of an UPDATE, which needs at least one assignment even if it changes nothing.
local function update_set_list(session, group, alias, with_key)
  local set_list <const> = join_assignments(session, group, alias, with_key)
  if set_list ~= "" then return set_list end
  for _, column in ipairs(group.part.target.columns) do
    local name <const> = session:quote_name(column.name)
    if not column.identity then return ("%s = t.%s"):format(name, name) end
  end
  return set_list
end

local function key_join_condition(target, alias)
  local parts = {}
  for i, key in ipairs(target.keys) do parts[i] = ("t.%s = %s.%s"):format(key, alias, key) end
  return table.concat(parts, " and ")
end

-- Returns SQL that fails if a staged row (alias `r`) would change an identity column. `rows` joins the table with the
-- staged rows. The SQL fails by an invalid cast, whose error message contains IDENTITY_CHANGED_MARKER.
local function identity_check_sql(session, group, rows)
  local distinct_tests <const> = {}
  for i, name in ipairs(column_names(session, group)) do
    local column <const> = group.part.target.columns[group.columns[i]]
    if column.identity and (not column.key or group.what == "move") then
      distinct_tests[#distinct_tests + 1] = ("t.%s is distinct from r.%s"):format(name, name)
    end
  end
  if not distinct_tests[1] then return "" end
  return ("select ('%s' || r.%s)::int from %s t, %s and (%s) limit 1;"):format(
    IDENTITY_CHANGED_MARKER, ROW_NUMBER, group.part.target.only_sql, rows, table.concat(distinct_tests, " or "))
end

local function matching_rows_sql(target, from, to)
  return ("%s r where %s and r.%s between %d and %d"):format(target.staging, key_join_condition(target, "r"),
    ROW_NUMBER, from, to)
end

local apply_sql_builders <const> = {}

function apply_sql_builders.truncate(_, group)
  local target = group.part.target
  return (target.is_referenced and "delete from %s;" or "truncate %s;"):format(target.only_sql)
end

-- Deletes rows by value. They are compared as text, as some types have no equality, and others equate 1.0 and 1.00.
local DELETE_BY_VALUE_SQL <const> = [[delete from %s where (tableoid, ctid) in (select tableoid, ctid from (
  select t.tableoid, t.ctid, wanted.count, row_number() over (partition by wanted.value) as number from %s t
  join (select row(%s)::text collate "C" as value, count(*) from %s where %s between %d and %d group by 1) wanted
    on wanted.value = row(%s)::text collate "C") equal where number <= count)]]

-- Normalises a timestamp in a column that was converted to text: the server formats it differently than records do.
local NORMALIZE_TIMESTAMP_SQL <const> = [[regexp_replace(replace(%s, 'T', ' '), '[.]0*$|(?<=[.][0-9]*[1-9])0+$', '')]]

local function comparison_sql(session, group, prefix)
  local value_exprs <const> = column_names(session, group, prefix)
  for i, index in ipairs(group.columns) do
    local column <const> = group.part.target.columns[index]
    local source <const> = column.base == "text" and described_table.source_column(group.part, column.name)
    if source and source.type == "timestamp" then value_exprs[i] = NORMALIZE_TIMESTAMP_SQL:format(value_exprs[i]) end
  end
  return table.concat(value_exprs, ", ")
end

function apply_sql_builders.delete(session, group, from, to)
  local target = group.part.target
  if sql_destination.deletes_by_value(group) then
    return with_row_count_check(group, to - from + 1, DELETE_BY_VALUE_SQL:format(target.only_sql, target.only_sql,
      comparison_sql(session, group), target.staging, ROW_NUMBER, from, to, comparison_sql(session, group, "t.")))
  end
  return ("delete from %s t using %s;"):format(target.only_sql, matching_rows_sql(target, from, to))
end

function apply_sql_builders.update(session, group, from, to)
  local target = group.part.target
  local rows <const> = matching_rows_sql(target, from, to)
  return identity_check_sql(session, group, rows) .. with_row_count_check(group, to - from + 1,
    ("update %s t set %s from %s"):format(target.only_sql, update_set_list(session, group, "r"), rows))
end

function apply_sql_builders.move(session, group, from, to)
  local target = group.part.target
  local rows <const> = ([[%s old join %s r on r.%s = old.%s + 1
    where %s and old.%s between %d and %d and (old.%s - %d) %% 2 = 0]]):format(
    target.staging, target.staging, ROW_NUMBER, ROW_NUMBER, key_join_condition(target, "old"), ROW_NUMBER, from, to,
    ROW_NUMBER, from)
  return identity_check_sql(session, group, rows) .. with_row_count_check(group, (to - from + 1) // 2,
    ("update %s t set %s from %s"):format(target.only_sql, update_set_list(session, group, "r", true), rows))
end

-- Returns SQL that advances a workflow-created table's sequences past the new rows, as the source's may be unreadable.
local function advance_sequences_sql(session, group)
  local target <const>, parts <const> = group.part.target, {}
  for _, index in ipairs(group.columns) do
    local column <const> = target.columns[index]
    parts[#parts + 1] = column.sequence and create_table.raise_sequence_sql(session, column,
      ("(select max(%s) from %s)"):format(session:quote_name(column.name), target.staging))
  end
  return table.concat(parts)
end

-- Upserts the last row of each key. Change records have unique keys already (see connectors/sql/merge_changes.c).
function apply_sql_builders.put(session, group, from, to)
  local target, columns, overriding = group.part.target, column_names(session, group), ""
  if #target.keys == 0 then return "" end
  local set_list <const> = join_assignments(session, group, "excluded")
  for _, column in ipairs(group.columns) do
    if target.columns[column].identity then overriding = "overriding system value " end
  end
  local keys, column_list = table.concat(target.keys, ", "), table.concat(columns, ", ")
  local distinct, order = ("distinct on (%s) "):format(keys), ("%s, %s desc"):format(keys, ROW_NUMBER)
  if group.stage > 0 then distinct, order = "", ROW_NUMBER end
  local check_sql <const> = identity_check_sql(session, group, matching_rows_sql(target, from, to))
    .. advance_sequences_sql(session, group)
  return check_sql .. ([[insert into %s (%s) %sselect %s%s from %s where %s between %d and %d order by %s
    on conflict (%s) do %s;]]):format(
    target.sql, column_list, overriding, distinct, column_list, target.staging, ROW_NUMBER, from, to, order, keys,
    set_list == "" and "nothing" or "update set " .. set_list)
end

--- Returns the SQL that applies the staged rows `from` to `to` to the table, or "" if COPY wrote them there directly.
---@param session connectors.postgres.session
---@param group myco.workflow.tables.group
---@param from integer
---@param to integer
---@return string sql
function M.apply_staged_sql(session, group, from, to)
  return apply_sql_builders[group.what](session, group, from, to)
end

--- Returns the reason for a rejected row if the error comes from one of this file's own checks, or else nil.
---@param group myco.workflow.tables.group
---@param err table
---@return string?
function M.rejection_reason(group, err)
  if err.message:find(IDENTITY_CHANGED_MARKER, 1, true) then
    return ("cannot update a column that is GENERATED ALWAYS AS IDENTITY. Run: alter table %s alter column COLUMN set "
      .. "generated by default"):format(group.part.target.sql)
  end
  if err.state == SQLSTATE_DIVISION_BY_ZERO and sql_destination.deletes_by_value(group) then
    return sql_destination.NO_EQUAL_ROW
  end
  if err.state ~= SQLSTATE_DIVISION_BY_ZERO or group.what ~= "update" and group.what ~= "move" then return nil end
  return "cannot apply the update: the row does not exist, and the change record lacks the columns needed to insert "
    .. "it: set `replica identity full` on the source table, and copy the table again"
end

return M
