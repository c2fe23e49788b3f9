-- Reads the columns and keys of the captured tables from the catalog, and compares them with the accepted columns.

local core <const> = require "mycorrizal.core"
local errors <const> = require "connectors.postgres.errors"
local replica_identity <const> = require "connectors.postgres-changes.replica_identity"
local table_name <const> = require "connectors.postgres.table_name"

local M <const> = {}

---@class connectors.changes.column
---@field name string
---@field type string The type's name as format_type() returns it.
---@field type_oid integer? Only in a table that the stream has described.
---@field modifier integer? The type modifier, such as a length. Only in a table that the stream has described.
---@field form string How the decoder converts the column's text to a value. See changes_table.c.
---@field list boolean? The column is an array, and `form` applies to its elements.
---@field key integer? The column's position in the key.
---@field is_included boolean? The key's index has the column only in its INCLUDE clause.
---@field ignore boolean? Records omit the column.

---@class connectors.changes.table
---@field oid integer
---@field name string The name as SCHEMA.TABLE.
---@field schema string? Only in a table that the stream has described.
---@field sql string The quoted name.
---@field columns connectors.changes.column[]
---@field keys connectors.changes.column[] The key columns, in key order.
---@field is_partitioned boolean?
---@field can_lock boolean? False if the user may only select some columns, which does not allow LOCK TABLE.
---@field listed string? The table's name in the `tables` option.
---@field is_matched boolean? The table is only read because a pattern in `tables` matches its name.
---@field full boolean? The table has replica identity full.
---@field keyless boolean? The table has no key, so all values of a row identify it.
---@field estimate integer? The number of rows according to the planner's statistics.
---@field leaves { oid: integer, sql: string }[]? The partitions, if they are published instead of the table.
---@field root integer? For a published partition in the stream: the OID of the partitioned table.
---@field awaits_copy boolean? The decoder skips the changes of this keyless table until it is copied.
---@field copied table? The snapshot in which the table was copied. The decoder skips the changes that it includes.
---@field ignore boolean? The decoder skips the table's changes.
---@field after integer? For a table in the stream: the OID of the table that the previous message described, or 0.
---@field commit integer? For a table in the stream: the WAL location of the transaction's commit.
---@field description myco.table_schema? Set for a table in the stream that no longer exists.
---@field copying boolean? The destinations may lack some of the table's rows.
---@field filter string? The publication's row filter, as an SQL condition.

local VALUE_FORM_BY_TYPE <const> = {
  int2 = "number", int4 = "number", int8 = "number", float4 = "number", float8 = "number", numeric = "decimal",
  bool = "boolean", bytea = "bytes", json = "json", jsonb = "json", date = "date", time = "time",
  timestamp = "timestamp", timestamptz = "timestamp", uuid = "uuid",
}

local TABLE_SQL <const> = [[select c.oid, n.nspname || '.' || c.relname, format('%%I.%%I', n.nspname, c.relname),
    c.relkind, has_table_privilege(c.oid, 'select'), nullif(c.reltuples, -1)::int8, c.relreplident
  from pg_class c join pg_namespace n on n.oid = c.relnamespace where c.oid = %s]]

local LEAF_PARTITIONS_SQL <const> = [[with recursive tree(oid) as (
  select %d::oid union all select i.inhrelid from tree join pg_inherits i on i.inhparent = tree.oid)
select c.oid, format('%%I.%%I', n.nspname, c.relname), nullif(c.reltuples, -1)::int8
from tree join pg_class c on c.oid = tree.oid and c.relkind <> 'p' join pg_namespace n on n.oid = c.relnamespace
order by c.oid]]

-- Selects a table's columns. The key is the replica identity: the primary key, or the index chosen for that purpose.
local COLUMNS_SQL <const> = [[
select a.attname, format_type(a.atttypid, null), coalesce(b.typname, t.typname), e.typname,
  array_position(i.indkey::int2[], a.attnum), array_position(i.indkey::int2[], a.attnum) >= i.indnkeyatts
from pg_attribute a join pg_class c on c.oid = a.attrelid join pg_type t on t.oid = a.atttypid
  left join pg_type b on t.typtype = 'd' and b.oid = t.typbasetype
  left join pg_type e on e.oid = coalesce(b.typelem, t.typelem) and coalesce(b.typcategory, t.typcategory) = 'A'
  left join pg_index i on i.indrelid = c.oid
    and case c.relreplident when 'i' then i.indisreplident else i.indisprimary end
    and ]] .. replica_identity.IS_PUBLISHED_INDEX .. [[

where a.attrelid = %d and a.attnum > 0 and not a.attisdropped and a.attgenerated = '' order by a.attnum]]

local TYPES_SQL <const> = [[select t.oid, format_type(t.oid, null), coalesce(b.typname, t.typname), e.typname
from pg_type t left join pg_type b on t.typtype = 'd' and b.oid = t.typbasetype
  left join pg_type e on e.oid = coalesce(b.typelem, t.typelem) and coalesce(b.typcategory, t.typcategory) = 'A'
where t.oid in (%s)]]

-- Arrays of these types remain text: a JSON null would be indistinguishable from NULL, and boxes contain commas.
local TEXT_ARRAY_TYPES <const> = { json = true, jsonb = true, box = true }

local function set_column_value_format(column, base, element_type)
  local is_list = element_type ~= nil and not TEXT_ARRAY_TYPES[element_type]
  column.form = not element_type and VALUE_FORM_BY_TYPE[base] or is_list and VALUE_FORM_BY_TYPE[element_type] or "text"
  column.list = is_list or nil
  return column
end

local function set_key_columns(relation)
  relation.keys = {}
  for _, column in ipairs(relation.columns) do
    if column.key then relation.keys[#relation.keys + 1] = column end
  end
  table.sort(relation.keys, function(a, b) return a.key < b.key end)
  relation.keyless = not relation.keys[1]
  return relation
end

local function add_leaf_partitions(session, relation)
  local rows, err = session:execute(LEAF_PARTITIONS_SQL:format(relation.oid))
  if not rows then return nil, errors.explain(err) end
  relation.estimate, relation.leaves = nil, relation.keyless and {} or nil
  for i, row in ipairs(rows) do
    if relation.leaves then relation.leaves[i] = { oid = math.tointeger(tonumber(row[1])), sql = row[2] } end
    if row[3] then relation.estimate = (relation.estimate or 0) + math.tointeger(tonumber(row[3])) end
  end
  return relation
end

local function missing_table_error(session, name)
  local rows = session:execute("select relname from pg_class where relkind in ('r', 'p') and pg_table_is_visible(oid) "
    .. "and relnamespace <> 'pg_catalog'::regnamespace limit 255")
  local names = {}
  for i, row in ipairs(rows or {}) do names[i] = row[1] end
  local suggestion = core.nearest(names, tostring(name))
  local hint = suggestion and (": did you mean '%s'?"):format(suggestion) or ""
  return nil, ("there is no table '%s'%s"):format(name, hint), "ENOTFOUND"
end

--- Reads a table's current definition from the catalog.
---@param session connectors.postgres.session
---@param name string|integer A name, such as "orders" or "shop.orders", or an OID.
---@return connectors.changes.table?
---@return string? message
---@return string? code
function M.read_definition(session, name)
  local oid_sql = tostring(name)
  if type(name) == "string" then
    local resolved_name, message, code = table_name.resolve(session, name)
    if not resolved_name then return nil, message, code end
    oid_sql = ("to_regclass(%s)"):format(session:quote_text(resolved_name.sql))
  end
  local rows, err = session:execute(TABLE_SQL:format(oid_sql))
  if not rows then return nil, errors.explain(err) end
  local row = rows[1]
  if not row then return missing_table_error(session, name) end
  if row[4] ~= "r" and row[4] ~= "p" then
    return nil, ("%s is not a table: to capture changes of a view, list its underlying tables"):format(row[2]), "EINVAL"
  end
  local relation = {
    oid = math.tointeger(tonumber(row[1])), name = row[2], sql = row[3], is_partitioned = row[4] == "p", columns = {},
    full = row[4] == "r" and row[7] == "f",
    can_lock = row[5] == "t", estimate = row[6] and math.tointeger(tonumber(row[6])) or nil,
  }
  rows, err = session:execute(COLUMNS_SQL:format(relation.oid))
  if not rows then return nil, errors.explain(err) end
  for i, column in ipairs(rows) do
    relation.columns[i] = set_column_value_format(
      { name = column[1], type = column[2], key = math.tointeger(tonumber(column[5])) }, column[3], column[4])
    relation.columns[i].is_included = column[6] == "t" or nil
  end
  set_key_columns(relation)
  if relation.is_partitioned then return add_leaf_partitions(session, relation) end
  return relation
end

--- Removes an index's INCLUDE columns from a table's key, as logical replication does not treat them as key columns.
---@param relation connectors.changes.table
---@return connectors.changes.table
function M.drop_included_keys(relation)
  for _, column in ipairs(relation.columns) do
    if column.is_included then column.key = nil end
  end
  return set_key_columns(relation)
end

--- Makes the source treat a table as if it had no key.
---@param relation connectors.changes.table
function M.treat_as_keyless(relation)
  for _, column in ipairs(relation.columns) do column.key = nil end
  set_key_columns(relation)
end

--- Returns the FROM item for a table, which includes its partitions but not the tables that inherit from it.
---@param relation connectors.changes.table
---@return string
function M.from_sql(relation) return relation.is_partitioned and relation.sql or "only " .. relation.sql end

--- Explains an error of a query that reads a table's rows.
---@param err table
---@return string message
---@return string code
function M.explain_read_error(err)
  local message, code = errors.explain(err)
  if err.state ~= "42501" then return message, code end
  return message .. ". The copy needs all rows: grant SELECT on the table, and if it has row-level security, ask a "
    .. "superuser to run: alter role ROLE_NAME bypassrls", code
end

--- Returns the type of each column of a table, by column name.
---@param relation connectors.changes.table
---@return table<string, string>
function M.column_types(relation)
  local columns = {}
  for _, column in ipairs(relation.columns) do columns[column.name] = column.type end
  return columns
end

local function display_type(name) return (name:gsub("^type (%d+)$", "OID %1 (dropped)")) end

--- Handles new columns and type changes: "stop" fails, "ignore" omits new columns, and "add" updates `accepted_types`.
---@param relation connectors.changes.table
---@param accepted_types table<string, string>
---@param policy "stop"|"add"|"ignore"
---@return string[]? messages A log message for each change that was added to `accepted_types`.
---@return string? message
---@return string? code
function M.check_column_changes(relation, accepted_types, policy)
  local messages = {}
  for _, column in ipairs(relation.columns) do
    local name, type, old_type = column.name, column.type, accepted_types[column.name]
    local change_message = not old_type
      and ("%s has a new column %s (%s)"):format(relation.name, name, display_type(type))
      or ("column %s.%s now has type %s instead of %s"):format(relation.name, name, display_type(type),
        display_type(old_type))
    if old_type ~= type and policy == "stop" then
      return nil, ('%s: set columns = "add" to accept the change, or "ignore"%s. No changes were skipped'):format(
        change_message, old_type and "" or " to omit the column"), "EINVAL"
    elseif not old_type and policy == "ignore" then
      column.ignore = true
    elseif old_type ~= type then
      accepted_types[name], messages[#messages + 1] = type, change_message
    end
  end
  return messages
end

-- Finds the key of a table with REPLICA IDENTITY FULL in the catalog, as the stream marks every column as a key. A
-- table known as keyless stays so, because its changes may predate a new primary key.
local function resolve_key_columns(session, relation, is_keyless)
  if not relation.full then return true end
  if is_keyless then
    for _, column in ipairs(relation.columns) do column.key = true end
    relation.keyless = true
    return true
  end
  local current, message, code = M.read_definition(session, relation.oid)
  if not current and code ~= "ENOTFOUND" then return nil, message, code end
  local keys = {}
  for _, column in ipairs(current and M.drop_included_keys(current).keys or {}) do keys[column.name] = true end
  for _, column in ipairs(relation.columns) do column.key = keys[column.name] or next(keys) == nil end
  relation.keyless = next(keys) == nil
  return true
end

--- Adds the key and the type names to a table that the stream has described.
---@param session connectors.postgres.session
---@param relation table { oid =, name =, full =, columns = {{name =, type = oid, key =}, …} }
---@param is_keyless boolean? The stored definition has no key.
---@return connectors.changes.table?
---@return string? message
---@return string? code
function M.resolve_columns(session, relation, is_keyless)
  local ok, message, code = resolve_key_columns(session, relation, is_keyless)
  if not ok then return nil, message, code end
  local type_oids = {}
  for i, column in ipairs(relation.columns) do type_oids[i] = tostring(column.type) end
  local rows, err = session:execute(TYPES_SQL:format(table.concat(type_oids, ", ")))
  if not rows then return nil, errors.explain(err) end
  local types_by_oid = {}
  for _, row in ipairs(rows) do types_by_oid[row[1]] = row end
  for i, column in ipairs(relation.columns) do
    local type_row = types_by_oid[type_oids[i]] or { nil, "type " .. type_oids[i] } -- The type has been dropped since.
    column.type_oid, column.type = column.type, type_row[2]
    set_column_value_format(column, type_row[3], type_row[4])
  end
  return relation
end

return M
