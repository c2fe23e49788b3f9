-- Creates and alters MySQL and MariaDB tables to match a source table's schema. See myco.described_table.dialect.

local describe <const> = require "connectors.mysql.describe"
local described_table <const> = require "mycorrizal.connector.described_table"
local errors <const> = require "connectors.mysql.errors"
local mysql_session <const> = require "connectors.mysql.session"
local statement <const> = require "connectors.mysql.statement"
local target_table <const> = require "connectors.mysql.target_table"
local type_mapping <const> = require "connectors.mysql.type_mapping"

local M <const> = {
  type_of = type_mapping.type_of, parse = type_mapping.parse, engines = { mysql = true, mariadb = true },
}

local quote <const> = mysql_session.quote_name

local ER_TABLE_EXISTS <const>, ER_DUPLICATE_COLUMN <const> = 1050, 1060
local ER_ROW_TOO_LARGE <const>, ER_LOCK_TIMEOUT <const> = 1118, 1205
-- Errors for a name that is too long or invalid, or for a table with too many columns or key columns.
local UNSTORABLE_TABLE_ERRORS <const> = {
  [1059] = true, [1070] = true, [1103] = true, [1117] = true, [ER_ROW_TOO_LARGE] = true, [1166] = true, [1300] = true,
}
-- Errors for a column or an index that a foreign key needs. MariaDB reports some as a failure to rename the table.
local FOREIGN_KEY_ERRORS <const> = { [1025] = true, [1553] = true, [1832] = true, [1833] = true, [3780] = true }

local function is_string_type(sql) return sql:find "^var" or sql:find "^long" end

-- Replaces VARCHAR by LONGTEXT and VARBINARY by LONGBLOB, which count only a few bytes toward the row size limit.
local function to_unbounded_type(sql) return (sql:gsub("^varchar%b()", "longtext"):gsub("^varbinary.*", "longblob")) end

-- Runs the statement `build_sql(false)`, or `build_sql(true)` if a row would be too large. Sets
-- explicit_defaults_for_timestamp, or older servers would overwrite the first TIMESTAMP column on every update.
local function run_ddl(session, build_sql)
  local sql <const> = build_sql(false)
  local ok, err = true, nil
  if sql:find "` timestamp" then
    ok, err = session:execute "select @@explicit_defaults_for_timestamp"
    if ok and ok[1][1] == "0" then ok, err = session:execute "set session explicit_defaults_for_timestamp = 1" end
  end
  if ok then ok, err = session:execute(sql) end
  if not ok and err.code == ER_ROW_TOO_LARGE then ok, err = session:execute(build_sql(true)) end
  if ok or err.code == ER_TABLE_EXISTS then return true end -- Another process has just created the table.
  if err.code == ER_DUPLICATE_COLUMN then return nil, errors.message_of(err), "EEXIST" end
  if UNSTORABLE_TABLE_ERRORS[err.code] then
    return nil, errors.message_of(err) .. ". MySQL cannot store this definition: change the source table", "EINVAL"
  end
  local message <const>, code = errors.explain(err)
  return nil, message, code, err
end

---@param dest myco.table_adapter
---@return connectors.mysql.target
local function get_target(dest) return dest.target --[[@as connectors.mysql.target]] end

-- Returns the AUTO_INCREMENT column, if any. Never one in a key with strings, as M.relax() may replace that key.
local function auto_increment_column(description)
  local candidate, has_strings
  for _, column in ipairs(description.columns) do
    local is_key <const> = described_table.is_key(description, column.name)
    has_strings = has_strings or is_key and is_string_type(M.type_of(column, description) or "")
    if column.identity and column.not_null and (not candidate or column.name == description.key[1]) then
      candidate = column
    end
  end
  return candidate and not (has_strings and described_table.is_key(description, candidate.name)) and candidate.name
    or nil
end

local function definitions_sql(description, uses_long_types)
  local parts <const>, keys <const>, counter <const> = {}, {}, auto_increment_column(description)
  for _, column in ipairs(description.columns) do
    local type <const> = M.type_of(column, description)
    local is_key <const> = described_table.is_key(description, column.name)
    parts[#parts + 1] = type and ("%s %s %s%s"):format(
      quote(column.name), uses_long_types and not is_key and to_unbounded_type(type) or type,
      (column.not_null or is_key) and "not null" or "null", column.name == counter and " auto_increment" or "")
  end
  for i, key in ipairs(description.key) do keys[i] = quote(key) end
  if keys[1] then parts[#parts + 1] = ("primary key (%s)"):format(table.concat(keys, ", ")) end
  if counter and counter ~= description.key[1] then parts[#parts + 1] = ("key (%s)"):format(quote(counter)) end
  return table.concat(parts, ", ")
end

---@param dest myco.table_adapter
---@param description myco.table_schema
---@param comment string
---@return true?
---@return string? message
---@return string? code
function M.create(dest, description, comment)
  local session <const> = dest.session()
  local resolved_name <const>, message, code = target_table.resolve(session, dest.options.table)
  if not resolved_name then return nil, message, code end
  return run_ddl(session, function(uses_long_types)
    return ("create table %s (%s) %s comment %s"):format(
      resolved_name.sql, definitions_sql(description, uses_long_types), target_table.table_options(session),
      session:quote_text(comment))
  end)
end

-- Selects the foreign keys from or to some columns: the name, the database and the table, its comment, and the columns.
local FOREIGN_KEYS_SQL <const> = [[select constraint_name, k.table_schema, k.table_name, max(table_comment),
  concat('foreign key (', group_concat(column_name order by ordinal_position), ') references ',
    max(referenced_table_name), ' (', group_concat(referenced_column_name order by ordinal_position), ')')
from information_schema.key_column_usage k
  join information_schema.tables t on t.table_schema = k.table_schema and t.table_name = k.table_name
where referenced_table_name is not null and k.table_schema = $schema group by 1, 2, 3
having max(k.table_name = $table and column_name in ($columns)
  or referenced_table_schema = $schema and referenced_table_name = $table and referenced_column_name in ($columns))]]

-- Runs run_ddl(). If a foreign key prevents that, drops those that created tables have from or to `columns` first.
local function alter_despite_foreign_keys(dest, columns, build_sql)
  local session <const>, resolved <const>, names <const> = dest.session(), get_target(dest).resolved, {}
  local ok <const>, message, code, err = run_ddl(session, build_sql)
  if ok or not (err and FOREIGN_KEY_ERRORS[err.code] and columns[1]) then return ok, message, code end
  for i, column in ipairs(columns) do names[i] = session:quote_text(column) end
  local rows, reason, err_code = session:query((FOREIGN_KEYS_SQL:gsub("%$(%l+)",
    { schema = resolved.database, table = resolved.table, columns = table.concat(names, ", ") })))
  for _, row in ipairs(rows or {}) do
    if rows and described_table.origin(row[4]) then
      rows, reason, err_code =
        session:query(("alter table %s.%s drop foreign key %s"):format(quote(row[2]), quote(row[3]), quote(row[1])))
      if rows then dest.log("warn", described_table.dropped("constraint " .. row[1], row[3], row[5])) end
    end
  end
  if not rows then return nil, reason, err_code end
  return run_ddl(session, build_sql)
end

local function modify_clause(column, type, drops_not_null)
  local keeps_auto_increment <const> = column.is_counter and not drops_not_null and type:find "^%a*int"
  return ("modify %s %s %s%s"):format(quote(column.name), type,
    column.not_null and not drops_not_null and "not null" or "null", keeps_auto_increment and " auto_increment" or "")
end

-- Returns SQL for the shortest decimal number that converts back to a FLOAT's value. Nine digits are always enough.
local function shortest_float_sql(name)
  local when_clauses <const> = {}
  for digits = 6, 9 do
    local scale_sql <const> = ("cast(%d - floor(log10(abs(%s))) as signed)"):format(digits - 1, name)
    local number_sql <const> = ("concat(cast(round(%s * pow(10, %s)) as signed), 'e', -%s) + 0e0"):format(
      name, scale_sql, scale_sql)
    when_clauses[#when_clauses + 1] = ("when %s = %s then %s"):format(statement.to_float_sql(number_sql), name,
      number_sql)
  end
  return ("case %s else %s end"):format(table.concat(when_clauses, " "), name)
end

-- Converts a FLOAT column to DOUBLE as a step towards text, because the server's FLOAT-to-text conversion keeps only
-- six digits. A DOUBLE holds the exact value, so no digit is lost if the conversion is interrupted.
local function convert_float_to_double(dest, column)
  if column.type ~= "float" then return true end
  local sql <const>, name <const> = get_target(dest).sql, quote(column.name)
  return run_ddl(dest.session(), function()
    return ("alter table %s %s; update %s set %s = %s where %s <> 0"):format(
      sql, modify_clause(column, "double"), sql, name, shortest_float_sql(name), name)
  end)
end

---@param dest myco.table_adapter
---@param changes myco.described_table.change[]
---@return true?
---@return string? message
---@return string? code
function M.alter(dest, changes)
  local names <const> = {}
  for i, change in ipairs(changes) do
    names[i] = change.name
    if change.column and change.type and (is_string_type(change.type) or change.type:find "^decimal") then
      local ok <const>, message, code = convert_float_to_double(dest, change.column)
      if not ok then return nil, message, code end
    end
  end
  return alter_despite_foreign_keys(dest, names, function(uses_long_types)
    local parts <const> = {}
    for i, change in ipairs(changes) do
      local column <const> = change.column
      local type = change.type or column.declared
      if uses_long_types and not (column and column.key) then type = to_unbounded_type(type) end
      parts[i] = column and modify_clause(column, type, change.drops_not_null)
        or ("add %s %s null"):format(quote(change.name), type)
    end
    return ("alter table %s %s"):format(get_target(dest).sql, table.concat(parts, ", "))
  end)
end

--- Returns the clauses that add a primary key. A string column gets the type that create() gives to a key column.
---@param dest myco.table_adapter
---@param description myco.table_schema
---@return string
function M.add_key_clauses(dest, description)
  local clauses <const>, names <const>, is_string <const> = {}, {}, {}
  for _, column in ipairs(dest.target.columns) do is_string[column.name] = is_string_type(column.declared) end
  for _, column in ipairs(description.columns) do
    if is_string[column.name] and described_table.is_key(description, column.name) then
      clauses[#clauses + 1] = ("modify %s %s not null, "):format(quote(column.name), M.type_of(column, description))
    end
  end
  for i, name in ipairs(description.key) do names[i] = quote(name) end
  return ("%sadd primary key (%s)"):format(table.concat(clauses), table.concat(names, ", "))
end

local function drop_key_clauses(target)
  if target.computed[target_table.KEY_HASH_INDEX] then
    return ("drop %s, drop index %s"):format(target_table.KEY_HASH_INDEX, target_table.KEY_PREFIX_INDEX)
  end
  for _, column in ipairs(target.columns) do -- AUTO_INCREMENT needs an index.
    if column.is_counter then return "drop primary key, " .. modify_clause(column, column.declared, true) end
  end
  return "drop primary key"
end

---@param dest myco.table_adapter
---@param key string[]
---@param description myco.table_schema
---@return true?
---@return string? message
---@return string? code
function M.set_key(dest, key, description)
  local clauses <const> = key[1] and M.add_key_clauses(dest, description) or drop_key_clauses(get_target(dest))
  return alter_despite_foreign_keys(dest, key[1] and key or get_target(dest).keys,
    function() return ("alter table %s %s"):format(get_target(dest).sql, clauses) end)
end

local HAS_NULLS_AND_IS_INDEXED_SQL <const> = [[select exists (select 1 from %s where %s is null),
  exists (select 1 from information_schema.statistics
    where table_schema = %s and table_name = %s and column_name = %s and seq_in_index = 1)]]

--- Makes a column AUTO_INCREMENT and indexes it. Returns false if that is impossible or would overwrite NULLs.
---@param dest myco.table_adapter
---@param column table
---@param description myco.table_schema
---@return boolean?
---@return string? message
---@return string? code
function M.add_counter(dest, column, description)
  local session <const>, target <const>, name <const> = dest.session(), get_target(dest), quote(column.name)
  if target.counter or auto_increment_column(description) ~= column.name then
    return false, "a table can have only one AUTO_INCREMENT column, and none in a key that contains strings"
  end
  if not column.declared:find "^%a*int" then return false, ("its type is %s"):format(column.declared) end
  local rows <const>, err = session:execute(HAS_NULLS_AND_IS_INDEXED_SQL:format(
    target.sql, name, target.resolved.database, target.resolved.table, session:quote_text(column.name)))
  if not rows then return nil, errors.explain(err) end
  if rows[1][1] == "1" then
    return false, "some rows have no value for it yet. Run the workflow again after it has copied the table"
  end
  local ok <const>, alter_error = session:execute(("alter table %s modify %s %s not null auto_increment%s"):format(
    target.sql, name, column.declared, rows[1][2] == "1" and "" or (", add key (%s)"):format(name)))
  if ok then return true end
  if FOREIGN_KEY_ERRORS[alter_error.code] then return false, "a foreign key uses it" end
  return nil, errors.explain(alter_error)
end

-- Selects the source's last value plus 1, if AUTO_INCREMENT is below that. It is NULL if the table never had a row.
local NEXT_AUTO_INCREMENT_SQL <const> = [[%s select cast(%s as decimal(20)) + 1 from information_schema.tables
  where table_schema = %s and table_name = %s
    and cast(coalesce(auto_increment, 1) as decimal(20)) <= cast(%s as decimal(20))]]

--- Raises AUTO_INCREMENT above the source's last value, unless inserted rows have already done so. The lock timeout is
--- short, because an ALTER TABLE that waits for its lock blocks all other sessions.
---@param dest myco.table_adapter
---@param source myco.table_schema.column
---@return true?
---@return string? message
---@return string? code
function M.advance(dest, source)
  local session <const>, target <const> = dest.session(), get_target(dest)
  if target.counter ~= source.name then return true end
  local value <const> = session:quote_text(source.last_value)
  local rows, err = session:execute(NEXT_AUTO_INCREMENT_SQL:format(
    session.is_mariadb and "" or describe.NO_STATS_CACHE_SQL, value,
    target.resolved.database, target.resolved.table, value))
  if not rows then return nil, errors.explain(err) end
  if not rows[1] then return true end
  local ok <const>, alter_error = session:execute(([[set @patience = @@lock_wait_timeout, lock_wait_timeout = 1;
    alter table %s auto_increment = %s]]):format(target.sql, rows[1][1]))
  rows, err = session:execute "set lock_wait_timeout = @patience"
  if not rows or not ok and alter_error.code ~= ER_LOCK_TIMEOUT then return nil, errors.explain(err or alter_error) end
  if not ok then
    dest.log("warn", ("AUTO_INCREMENT of table %s remains below the source's value %s for now, because another session "
      .. "has locked the table"):format(target.table, source.last_value))
  end
  return true
end

-- Returns the clauses that replace the primary key by a unique index on its hash, and a prefix index for lookups.
local function hashed_key_clauses(target)
  local parts <const>, hashes <const>, prefixes <const>, by_name <const> = { "drop primary key" }, {}, {}, {}
  for _, column in ipairs(target.columns) do by_name[column.name] = column end
  for i, key in ipairs(target.keys) do
    local column <const> = by_name[key]
    hashes[i] = ("sha2(%s%s, 256)"):format(quote(key), column.type == "float" and " + 0e0" or "")
    prefixes[i] = quote(key)
    if is_string_type(column.declared) then
      parts[#parts + 1] = modify_clause(column, to_unbounded_type(column.declared))
      prefixes[i] = ("%s(%d)"):format(quote(key), target_table.KEY_SIZE_MAX // 4 // #target.keys)
    end
  end
  local hash_index <const> = target_table.KEY_HASH_INDEX
  return ([[%s, add %s binary(32) as (unhex(sha2(concat(%s), 256))) stored invisible, add unique %s (%s),
    add key %s (%s)]]):format(table.concat(parts, ", "), hash_index, table.concat(hashes, ", "), hash_index,
    hash_index, target_table.KEY_PREFIX_INDEX, table.concat(prefixes, ", "))
end

--- Widens a column that has rejected a value to a long string, which can store even NaN, infinity or a year BC. If the
--- column is a string in the table's key, that key is replaced by an index on its hash, which has no length limit.
---@param dest myco.table_adapter
---@param column connectors.mysql.column
---@return boolean?
---@return string? message
---@return string? code
function M.relax(dest, column)
  local declared_type <const> = column.declared
  if declared_type:find "^long" or column.key and not is_string_type(declared_type) then return false end
  if not column.key then
    local type <const> = M.parse(declared_type).type
    local wider_type <const> = type == "bytes" and "longblob"
      or type == "json" and "longtext" .. type_mapping.JSON_COMMENT
      or "longtext"
    return M.alter(dest, { { name = column.name, column = column, type = wider_type } })
  end
  local target <const> = get_target(dest)
  return run_ddl(dest.session(),
    function() return ("alter table %s %s"):format(target.sql, hashed_key_clauses(target)) end)
end

return M
