-- Builds the statement that writes a group of rows, as the fragments that session:write() joins with the values:
--
--     put       insert into t (a, b) values (1,'x'),(2,'y') on duplicate key update b = values(b)
--     delete    delete from t where (a) in ((1),(2))
--     update    update t join (… union all select 1,'x' union all select 2,'y') r on t.a = r.c1 set t.b = r.c2
--     move      like update, with two rows for each change: the first has the old key
--
-- ON DUPLICATE KEY UPDATE fires for a conflict in any unique index. If the table has other unique indexes than the key,
-- the statement checks that the key matches, because it would otherwise overwrite an unrelated row.

local described_table <const> = require "mycorrizal.connector.described_table"
local session <const> = require "connectors.mysql.session"
local sql_destination <const> = require "mycorrizal.connector.sql_destination"

local M <const> = {}

-- Expands `format` for each column of a group, replacing N with the column's name and P with its index, and joins the
-- results. `is_key` selects the key columns (true), the other columns (false), the writable ones ("writable") or all.
local function format_columns(group, is_key, format, separator, index_offset)
  local column_sqls <const> = {}
  for i, index in ipairs(group.columns) do
    local column = group.part.target.columns[index]
    local substitutions <const> = { N = session.quote_name(column.name), P = tostring(i + (index_offset or 0)) }
    if is_key == nil or (column.key or false) == is_key or is_key == "writable" and not column.is_computed then
      column_sqls[#column_sqls + 1] = format:gsub("%f[%u][NP]%f[%U]", substitutions)
    end
  end
  return table.concat(column_sqls, separator or ", ")
end

-- Appends the assignments for the columns that a group resets.
local function with_resets(group, assignments, prefix)
  local list <const> = { assignments ~= "" and assignments or nil }
  for _, column in ipairs(group.resets or {}) do
    list[#list + 1] = ("%s%s = default"):format(prefix, session.quote_name(column.name))
  end
  return table.concat(list, ", ")
end

local sql_builders <const> = {}

-- Returns the condition that an inserted row has the key of the existing one, and whether a key column has a prefix.
local function same_key_sql(target)
  local conditions <const>, has_prefix = {}, false
  for _, column in ipairs(target.columns) do
    local name <const> = session.quote_name(column.name)
    has_prefix = has_prefix or column.prefix ~= nil
    conditions[#conditions + 1] = column.prefix
      and ("left(%s, %d) <=> left(values(%s), %d)"):format(name, column.prefix, name, column.prefix)
      or column.key and ("%s <=> values(%s)"):format(name, name) or nil
  end
  return table.concat(conditions, " and "), has_prefix
end

-- Returns a column that a statement without any other assignment can set to its own value.
local function writable_column(target)
  for _, column in ipairs(target.columns) do
    if not column.is_computed then return session.quote_name(column.name) end
  end
end

function sql_builders.put(group)
  local target <const>, tail = group.part.target, ""
  if #target.keys > 0 then
    local column <const> = writable_column(target)
    local same_key <const>, has_prefix <const> = same_key_sql(target)
    local assignments = format_columns(group, false, "N = values(N)")
    if has_prefix then assignments = format_columns(group, "writable", "N = values(N)") end
    assignments = with_resets(group, assignments, "")
    if target.has_other_unique then
      assignments = ("%s = if(%s, %s, 1 / 0)%s"):format(
        column, same_key, column, assignments ~= "" and ", " .. assignments or "")
    end
    tail = " on duplicate key update " .. (assignments ~= "" and assignments or ("%s = %s"):format(column, column))
  end
  local names <const> = format_columns(group, "writable", "N")
  local insert <const> = ("insert into %s (%s) "):format(target.sql, names)
  if names == format_columns(group, nil, "N") then return { insert .. "values ", "(", ",", ")", tail } end
  return {
    ("%sselect %s from (select %s from %s where false union all "):format(insert,
      format_columns(group, "writable", "mycorrizal_P"), format_columns(group, nil, "N as mycorrizal_P"), target.sql),
    "select ", " union all ", "", ") r" .. tail,
  }
end

-- Temporary table for the row to delete, so that its values are compared in the types of their columns. Its one row is
-- replaced in place: InnoDB would retain deleted rows until the commit, and scan them for each comparison.
local OLD_ROW_TABLE <const> = "mycorrizal_old_row"

--- Returns the select list that defines a temporary table for a group's rows. An enum column becomes text, because it
--- would reject the empty string that stands for an invalid value.
---@param group myco.workflow.tables.group
---@return string
function M.temporary_columns_sql(group)
  local parts <const> = {}
  for i, index in ipairs(group.columns) do
    local column <const> = group.part.target.columns[index]
    local name <const> = session.quote_name(column.name)
    parts[i] = column.type == "enum" and ("concat(%s) as %s"):format(name, name) or name
  end
  return table.concat(parts, ", ")
end

--- Returns the SQL that creates the temporary table for a group that deletes rows by value.
---@param group myco.workflow.tables.group
---@return string
function M.old_row_table_sql(group)
  return ([[drop temporary table if exists %s;
    create temporary table %s (mycorrizal_row int default 1 primary key) select %s from %s where false]]):format(
    OLD_ROW_TABLE, OLD_ROW_TABLE, M.temporary_columns_sql(group), group.part.target.sql)
end

--- Returns an expression that rounds a number to a FLOAT. A cast alone fails for 3.4028235e38, the largest FLOAT.
---@param number string An SQL expression.
---@return string
function M.to_float_sql(number)
  return ("cast(greatest(least(%s, 3.4028234663852886e38), -3.4028234663852886e38) as float)"):format(number)
end

local function trim_zeros_sql(text)
  return ("if(locate('.', %s), trim(trailing '.' from trim(trailing '0' from %s)), %s)"):format(text, text, text)
end

-- Returns SQL that normalises a value in a column that was converted to text, so that 1.500 equals 1.5, for example.
-- The SQL yields NULL for a word such as NaN.
local function normalize_sql(text, source)
  local type <const> = source.type
  if type == "decimal" then return trim_zeros_sql(text) end
  if type == "timestamp" or type == "time" or type == "duration" then
    return trim_zeros_sql(("replace(trim(trailing 'Z' from %s), 'T', ' ')"):format(text))
  end
  if type == "json" or type == "array" then
    return ("json_extract(if(json_valid(%s), %s, null), '$')"):format(text, text)
  end
  if type ~= "float" then return nil end
  local number_sql <const> = ("if(%s regexp '^-?[0-9.]+(e[-+]?[0-9]+)?$', %s, null) + 0e0"):format(text, text)
  return source.bits == 32 and M.to_float_sql(number_sql) or number_sql
end

-- Returns the statement that deletes one row by its values. Strings are compared as bytes, to bypass collations.
local function delete_by_value_sql(group, is_normalized)
  local target <const>, conditions <const> = group.part.target, {}
  for i, index in ipairs(group.columns) do
    local column <const> = target.columns[index]
    local name <const> = session.quote_name(column.name)
    local format <const> = column.collation and "cast(%s.%s as binary) <=> cast(%s.%s as binary)" or "%s.%s <=> %s.%s"
    conditions[i] = format:format(target.sql, name, OLD_ROW_TABLE, name)
    local source_column <const> = is_normalized and column.type == "longtext"
      and described_table.source_column(group.part, column.name)
    local stored_sql <const> = source_column and normalize_sql(("%s.%s"):format(target.sql, name), source_column)
    if stored_sql then
      conditions[i] = ("(%s or %s = %s)"):format(conditions[i], stored_sql,
        normalize_sql(OLD_ROW_TABLE .. "." .. name, source_column))
    end
  end
  return {
    ("replace into %s (%s) values "):format(OLD_ROW_TABLE, format_columns(group, nil, "N")),
    "(", ",", ")",
    ("; delete from %s where exists (select 1 from %s where %s) limit 1"):format(
      target.sql, OLD_ROW_TABLE, table.concat(conditions, " and ")),
  }
end

--- Returns a fallback DELETE for a row that the ordinary one has not found. It also matches values that were stored
--- before their column was converted to text, and are therefore spelled differently.
---@param group myco.workflow.tables.group
---@return string[]? parts Nil if the table has no such column.
function M.build_fallback_delete(group)
  local converted_parts <const> = delete_by_value_sql(group, true)
  return converted_parts[#converted_parts] ~= delete_by_value_sql(group)[#converted_parts] and converted_parts or nil
end

-- Returns whether the key has a FLOAT(M,D) or DOUBLE(M,D) column. Such rounded values match with =, but not with IN.
local function has_rounded_float_key(target)
  for _, column in ipairs(target.columns) do
    if column.key and column.kind == "decimal" and column.type ~= "decimal" then return true end
  end
  return false
end

function sql_builders.delete(group)
  if sql_destination.deletes_by_value(group) then return delete_by_value_sql(group) end
  if has_rounded_float_key(group.part.target) then
    local sql <const> = group.part.target.sql
    return {
      ("delete t from %s t join (select %s from %s where false union all "):format(
        sql, format_columns(group, true, "N as cP"), sql),
      "select ", " union all ", "", ") r on " .. format_columns(group, true, "t.N = r.cP", " and "),
    }
  end
  return {
    ("delete from %s where (%s) in ("):format(group.part.target.sql, format_columns(group, true, "N")),
    "(", ",", ")", ")",
  }
end

-- Returns an UPDATE that joins the table with the new rows. A UNION with an empty SELECT gives them its column types.
local function update_join_sql_fragments(group, columns, assignments)
  local sql <const> = group.part.target.sql
  return {
    ("update %s t join (select %s from %s where false union all "):format(sql, columns, sql),
    "select ", " union all ", "",
    (") r on %s set %s"):format(format_columns(group, true, "t.N = r.cP", " and "),
      with_resets(group, assignments, "t.")),
  }
end

function sql_builders.update(group)
  local assignments <const> = format_columns(group, false, "t.N = r.cP")
  return update_join_sql_fragments(group, format_columns(group, nil, "N as cP"),
    assignments ~= "" and assignments or format_columns(group, true, "t.N = r.cP"))
end

function sql_builders.move(group)
  local column_count <const> = #group.columns
  return update_join_sql_fragments(group,
    format_columns(group, nil, "N as cP") .. ", " .. format_columns(group, nil, "N as cP", nil, column_count),
    format_columns(group, "writable", "t.N = r.cP", nil, column_count))
end

--- Returns the fragments of the statement that writes a group of rows.
---@param group myco.workflow.tables.group
---@return string[] parts
function M.build_sql_fragments(group) return sql_builders[group.what](group) end

return M
