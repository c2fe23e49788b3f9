-- Reads the columns and keys of a PostgreSQL destination table. Also creates tables, and adds and widens columns.

local described_table <const> = require "mycorrizal.connector.described_table"
local errors <const> = require "connectors.postgres.errors"
local schema <const> = require "mycorrizal.connector.schema"
local sql_destination <const> = require "mycorrizal.connector.sql_destination"
local table_name <const> = require "connectors.postgres.table_name"
local type_trees <const> = require "connectors.postgres.type_trees"

local M <const> = {}

---@class connectors.postgres.column
---@field name string
---@field kind string How the native module encodes the column's values.
---@field parts connectors.postgres.type_tree[]?
---@field size integer? The width, length, scale or precision, depending on `kind`.
---@field type string The type as format_type() returns it.
---@field base string The name of the base type in pg_type if it is built in or citext, such as "int4", or else "".
---@field key boolean?
---@field empty "missing"|"reject"|nil How an empty string is treated. See sql/rows_private.h.
---@field identity boolean? The column is GENERATED ALWAYS AS IDENTITY.
---@field is_identity boolean The column is an identity column of either kind.
---@field default string? The expression of its default.
---@field declared string The type in the form that create_table.lua generates, so that the two can be compared.
---@field not_null boolean NOT NULL, and not an identity column.
---@field is_required boolean NOT NULL without a default.
---@field is_counter boolean A serial column.
---@field sequence string? The sequence of a serial column, if the workflow created the table.
---@field is_created boolean The workflow created the table to mirror a source table. See sql/rows.h.

---@class connectors.postgres.target: myco.table_adapter.target
---@field table string The name as written in the workflow.
---@field sql string The quoted name.
---@field columns connectors.postgres.column[]
---@field keys string[] The quoted names of the key columns.
---@field staging string The temporary table that receives rows before they are applied by key.
---@field id string The table's OID.
---@field parents string[] The OIDs of the tables that its foreign keys refer to.
---@field only_sql string The table in UPDATE, DELETE and TRUNCATE, without the tables that inherit from it.
---@field origin string? The source table that this table was created to mirror.
---@field generated table<string, { declared: string, expression: string, comment: string? }>
---@field is_referenced boolean? Foreign keys of other tables refer to it, so the server rejects TRUNCATE.
---@field has_cascades boolean A foreign key changes other rows when one of its rows is deleted or gets another key.
---@field follows_deletes boolean Its foreign keys delete its rows with their parents, and have no other action.
---@field has_triggers boolean The table or one of its partitions has a trigger.

-- Types for which "" is not a valid value, by pg_type.typcategory (arrays, booleans, composites, dates, shapes, network
-- addresses, numbers, ranges and intervals), and then by name.
local CATEGORIES_WITHOUT_EMPTY_VALUE <const> = "[ABCDGINRT]"
local EMPTY_STRING_RULES <const> = {
  uuid = "reject", macaddr = "reject", macaddr8 = "reject", bit = "reject", json = "missing", jsonb = "missing",
}

local SQL_TYPE_BY_VALUE_TYPE <const> = {
  integer = "bigint", decimal = "numeric", string = "text", boolean = "boolean", bytes = "bytea", uuid = "uuid",
  date = "date", time = "time", timestamp = "timestamptz", map = "jsonb", list = "jsonb",
}
local NEXT_WIDER_TYPE <const> = {
  int2 = "bigint", int4 = "bigint", int8 = "numeric", numeric = "numeric", float4 = "double precision",
  float8 = "numeric", varchar = "text", bpchar = "text",
}

local COLUMNS_SQL <const> = [[
select a.attname, a.atttypid, a.atttypmod,
  a.attidentity, format_type(a.atttypid, a.atttypmod),
  a.attrelid, exists (select from pg_constraint where confrelid = a.attrelid and conrelid <> a.attrelid),
  (select string_agg(confrelid::text, ' ') from pg_constraint where conrelid = a.attrelid and contype = 'f'),
  (select relkind = 'r' from pg_class where oid = a.attrelid), obj_description(a.attrelid, 'pg_class'),
  a.attnotnull and not a.atthasdef and a.attidentity = '', a.attgenerated <> '',
  (select format('"%%s"."%%s"%%s', replace(nspname, '"', '""'), replace(typname, '"', '""'),
      case when e.oid <> t.oid then '[]' end)
    from pg_type e join pg_namespace n on n.oid = typnamespace where e.oid in (t.oid, t.typelem) and typtype = 'e'),
  (select s from pg_get_serial_sequence(a.attrelid::regclass::text, a.attname) s
    where has_sequence_privilege(s, 'update') and has_sequence_privilege(s, 'usage, select')),
  a.atthasdef and pg_get_serial_sequence(a.attrelid::regclass::text, a.attname) is not null,
  (select pg_get_expr(adbin, adrelid) from pg_attrdef where adrelid = a.attrelid and adnum = a.attnum),
  col_description(a.attrelid, a.attnum), a.attnotnull and a.attidentity = ''
from pg_attribute a join pg_type t on t.oid = a.atttypid
where a.attrelid = to_regclass(%s) and a.attnum > 0 and not a.attisdropped order by a.attnum]]

-- Selects the key columns: those of the replica identity index, which change records use, or else of the primary key.
local KEY_COLUMNS_SQL <const> = [[
select a.attname from (select * from pg_index where indrelid = to_regclass(%s) and (indisprimary or indisreplident)
    and indisunique and indimmediate and indisvalid order by indisreplident desc limit 1) i,
  unnest(i.indkey::int2[]) with ordinality k(number, place) join pg_attribute a on a.attnum = k.number
where a.attrelid = i.indrelid and k.place <= i.indnkeyatts order by k.place]]

-- Selects the most unique indexes of a table or one of its partitions, its triggers, and the actions of foreign keys.
local CONSTRAINTS_SQL <const> = [[
with tables(id) as (select $1::oid union select relid from pg_partition_tree($1))
select coalesce((select count(*) from pg_index where indrelid in (table tables) and (indisunique or indisexclusion)
    group by indrelid order by 1 desc limit 1), 0),
  exists (select from pg_constraint where confrelid in (table tables)
    and not (confdeltype in ('a', 'r') and confupdtype in ('a', 'r'))),
  exists (select from pg_trigger where tgrelid in (table tables) and not tgisinternal),
  (select bool_or(confdeltype = 'c') and bool_and(confdeltype in ('a', 'r', 'c') and confupdtype in ('a', 'r'))
    from pg_constraint where conrelid = $1 and contype = 'f')]]

local TABLE_NAMES_SQL <const> = [[select relname from pg_class where relkind in ('r', 'p', 'v', 'f')
  and pg_table_is_visible(oid) and relnamespace <> 'pg_catalog'::regnamespace limit 255]]

--- Reads a destination table's columns and keys from the catalog.
---@param session connectors.postgres.session
---@param name string
---@param keys string[]? The key columns (default: the replica identity or the primary key).
---@return connectors.postgres.target?
---@return string? message
---@return string? code
---@return boolean? is_missing
function M.find(session, name, keys)
  local resolved_name <const>, message, code = table_name.resolve(session, name)
  if not resolved_name then return nil, message, code end
  local sql = resolved_name.sql
  local rows, err = session:execute(COLUMNS_SQL:format(session:quote_text(sql)))
  if not rows then return nil, errors.explain(err) end
  if #rows == 0 then return sql_destination.missing_table(session:execute(TABLE_NAMES_SQL), name) end
  local target = {
    table = name, sql = sql, columns = {}, keys = {}, staging = "pg_temp.mycorrizal_rows_" .. rows[1][6],
    only_sql = rows[1][9] == "t" and "only " .. sql or sql,
    is_referenced = rows[1][7] == "t", id = rows[1][6], parents = {}, origin = described_table.origin(rows[1][10]),
    generated = {},
  }
  for id in (rows[1][8] or ""):gmatch("%d+") do table.insert(target.parents, id) end
  local types <const>, reason, err_code = type_trees.read(session, rows)
  if not types then return nil, reason, err_code end
  local columns_by_name = {}
  for i, row in ipairs(rows) do
    local type <const> = types[i]
    local column <const> = {
      name = row[1], kind = type.kind, size = type.size, parts = type.parts, base = type.name, type = row[5],
      empty = type.category:find(CATEGORIES_WITHOUT_EMPTY_VALUE) and "reject" or EMPTY_STRING_RULES[type.name],
      declared = row[13] or row[5], is_required = row[11] == "t", is_created = target.origin ~= nil,
      sequence = target.origin and type.category == "N" and row[14] or nil, is_counter = row[15] == "t",
      identity = row[4] == "a", is_identity = row[4] ~= "", default = row[16], not_null = row[18] == "t",
    }
    if row[12] == "t" then
      target.generated[row[1]] = { declared = column.declared, expression = row[16], comment = row[17] }
    else
      target.columns[#target.columns + 1], columns_by_name[row[1]] = column, column
    end
  end
  if not keys then
    keys, err = session:execute(KEY_COLUMNS_SQL:format(session:quote_text(sql)))
    if not keys then return nil, errors.explain(err) end
    for i, row in ipairs(keys) do
      keys[i], target.computed_key = row[1], target.computed_key or target.generated[row[1]] and row[1]
    end
    if target.computed_key then keys = {} end
  end
  for i, key in ipairs(keys) do
    if not columns_by_name[key] then return nil, schema.no_column(target, key), "ENOTFOUND" end
    columns_by_name[key].key, target.keys[i] = true, session:quote_name(key)
  end
  rows, err = session:execute((CONSTRAINTS_SQL:gsub("%$1", target.id)))
  if not rows then return nil, errors.explain(err) end
  target.has_other_unique, target.has_cascades = tonumber(rows[1][1]) > (keys[1] and 1 or 0), rows[1][2] == "t"
  target.has_triggers, target.follows_deletes = rows[1][3] == "t", rows[1][4] == "t"
  target.computed = target.generated
  return target
end

local function run_ddl(session, sql)
  local ok, err = session:execute(sql)
  if ok or err.state == "42P07" or err.state == "42701" then return true end -- Another process did it first.
  return nil, errors.explain(err)
end

--- Creates a table for records whose fields have the given types.
---@param session connectors.postgres.session
---@param name string
---@param keys string[]
---@param types table<string|integer, string>
---@param sql_types table<string, string> The SQL types that replace the default for a field's type.
---@return true?
---@return string? message
---@return string? code
function M.create(session, name, keys, types, sql_types)
  local parts, is_key, quoted_keys = {}, {}, {}
  for i, key in ipairs(keys) do
    if not SQL_TYPE_BY_VALUE_TYPE[types[key]] then
      return nil, ("cannot create the table: no record has a value for the key column %s"):format(key), "EINVAL"
    end
    is_key[key], quoted_keys[i] = true, session:quote_name(key)
    parts[i] = ("%s %s"):format(quoted_keys[i], sql_types[key] or SQL_TYPE_BY_VALUE_TYPE[types[key]])
  end
  for _, field in ipairs(schema.typed(types)) do
    if not is_key[field] then
      parts[#parts + 1] = ("%s %s"):format(session:quote_name(field),
        sql_types[field] or SQL_TYPE_BY_VALUE_TYPE[types[field]])
    end
  end
  if #quoted_keys > 0 then parts[#parts + 1] = ("primary key (%s)"):format(table.concat(quoted_keys, ", ")) end
  local resolved_name <const>, message, code = table_name.resolve(session, name)
  if not resolved_name then return nil, message, code end
  return run_ddl(session, ("create table %s (%s)"):format(resolved_name.sql, table.concat(parts, ", ")))
end

--- Adds a column for each field in `types`.
---@param session connectors.postgres.session
---@param target connectors.postgres.target
---@param types table<string|integer, string>
---@param sql_types table<string, string> The SQL types that replace the default for a field's type.
---@return true?
---@return string? message
---@return string? code
function M.add(session, target, types, sql_types)
  for _, field in ipairs(schema.typed(types)) do
    local ok, message, code = run_ddl(session, ("alter table %s add column %s %s"):format(
      target.sql, session:quote_name(field), sql_types[field] or SQL_TYPE_BY_VALUE_TYPE[types[field]]))
    if not ok then return nil, message, code end
  end
  return true
end

--- Changes a column to the next wider type. Returns false if there is none.
---@param session connectors.postgres.session
---@param target connectors.postgres.target
---@param name string
---@return boolean?
---@return string? message
---@return string? code
function M.widen(session, target, name)
  for _, column in ipairs(target.columns) do
    if column.name == name then
      if not NEXT_WIDER_TYPE[column.base] then return false end
      local quoted <const>, type <const> = session:quote_name(name), NEXT_WIDER_TYPE[column.base]
      -- A direct cast would turn the real 0.1 into 0.10000000149, and round a double to 15 digits.
      local using <const> = column.kind == "float" and (" using %s::text::%s"):format(quoted, type) or ""
      return run_ddl(session, ("alter table %s alter column %s type %s%s"):format(target.sql, quoted, type, using))
    end
  end
  return false
end

return M
