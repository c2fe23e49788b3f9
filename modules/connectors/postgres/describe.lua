-- Reads the schemas of PostgreSQL tables, in the database-independent form of connector.table_schema.

local errors <const> = require "connectors.postgres.errors"
local json <const> = require "mycorrizal.json"

local M <const> = {}

local TABLES_SQL <const> = [[select c.oid, n.nspname, c.relname, (select json_agg(a.attname order by k.place)
    from (select * from pg_index where indrelid = c.oid and (indisprimary or indisreplident)
        order by indisreplident desc limit 1) i,
      unnest(i.indkey::int2[]) with ordinality k(number, place), pg_attribute a
    where a.attrelid = c.oid and a.attnum = k.number and k.place <= i.indnkeyatts and i.indimmediate)
  from pg_class c join pg_namespace n on n.oid = c.relnamespace where c.oid in (%s)]]

-- Selects the columns of tables. `b` is the column's type, or a domain's base type. `e` is the element type if `b` is
-- an array. `s` is the sequence of an identity column, or of a default that is only nextval().
local COLUMNS_SQL <const> = [[
select a.attrelid, a.attname, a.attnotnull, e.typname, e.typtype, n.nspname, m.modifier, e.oid <> b.oid,
  format_type(e.oid, m.modifier),
  (select json_agg(enumlabel order by enumsortorder) from pg_enum where enumtypid = e.oid),
  s.seqrelid::regclass, has_sequence_privilege(s.seqrelid, 'select'),
  (select pg_get_expr(adbin, adrelid) from pg_attrdef
    where adrelid = a.attrelid and adnum = a.attnum and a.attgenerated <> ''),
  format_type(a.atttypid, a.atttypmod),
  e.typname = 'citext' or exists (select from pg_collation where oid = a.attcollation and not collisdeterministic)
from %s a join pg_type t on t.oid = a.atttypid
  join pg_type b on b.oid = case t.typtype when 'd' then t.typbasetype else t.oid end
  join pg_type e on e.oid = coalesce((select oid from pg_type where oid = b.typelem and typarray = b.oid), b.oid)
  join pg_namespace n on n.oid = e.typnamespace
  cross join lateral (select case t.typtype when 'd' then t.typtypmod else a.atttypmod end as modifier) m
  left join lateral (select seqrelid from (
      select objid as id from pg_depend where classid = 'pg_class'::regclass and refclassid = 'pg_class'::regclass
        and refobjid = a.attrelid and refobjsubid = a.attnum and deptype = 'i'
      union all
      select refobjid from pg_attrdef d join pg_depend on classid = 'pg_attrdef'::regclass and objid = d.oid
      where adrelid = a.attrelid and adnum = a.attnum and refclassid = 'pg_class'::regclass
        and adbin::text like '%%:funcid 1574 %%' and adbin::text not like '%%OPEXPR%%') used
    join pg_sequence on seqrelid = id and seqincrement > 0 limit 1) s on true
where a.attrelid in (%s) and a.attnum > 0 and not a.attisdropped and (%s or a.attgenerated = '')
order by a.attrelid, a.attnum]]

-- Stands in for pg_attribute when the table was dropped. A column whose type was also dropped is described as text.
local STREAMED_COLUMNS_SQL <const> = [[(select 0::oid as attrelid, attnum, attname, attnotnull, false as attisdropped,
    '' as attgenerated, 0::oid as attcollation, coalesce(t.oid, 'text'::regtype) as atttypid, atttypmod
  from (values %s) v(attnum, attname, attnotnull, type, atttypmod) left join pg_type t on t.oid = v.type::oid)]]

local SEQUENCE_VALUE_SQL <const> = "select %d, last_value::numeric - (not is_called)::int from %s"
local SEQUENCES_PER_QUERY <const> = 200 -- Limited, because a query locks every sequence that it reads.

local PORTABLE_TYPE_BY_NAME <const> = {
  bool = "boolean", bytea = "bytes", date = "date", uuid = "uuid", json = "json", jsonb = "json",
}
local INTEGER_BITS <const> = { int2 = 16, int4 = 32, int8 = 64 }
local BITS_BY_FLOAT_TYPE <const> = { float4 = 32, float8 = 64 }
-- Arrays of these types are represented in records as strings, not as lists.
local ARRAY_AS_STRING_TYPES <const> = { json = true, jsonb = true, box = true }

local function describe_builtin_type(name, modifier)
  if INTEGER_BITS[name] then return { type = "integer", bits = INTEGER_BITS[name] } end
  if BITS_BY_FLOAT_TYPE[name] then return { type = "float", bits = BITS_BY_FLOAT_TYPE[name] } end
  if name == "numeric" then
    if modifier < 4 then return { type = "decimal" } end
    local precision <const>, scale <const> = (modifier - 4) >> 16, (((modifier - 4) & 0x7ff) ~ 1024) - 1024
    if scale < 0 then return { type = "decimal", precision = precision - scale, scale = 0 } end
    return { type = "decimal", precision = math.max(precision, scale), scale = scale }
  end
  if name == "time" or name == "timestamp" or name == "timestamptz" then
    return {
      type = name == "time" and "time" or "timestamp", precision = modifier < 0 and 6 or modifier,
      zone = name == "timestamptz" or nil,
    }
  end
  if (name == "varchar" or name == "bpchar") and modifier >= 4 then return { type = "text", length = modifier - 4 } end
  return { type = PORTABLE_TYPE_BY_NAME[name] or "text" }
end

local function describe_column(row)
  local name <const>, schema <const> = row[4], row[6]
  local column = { type = "text" }
  if row[5] == "e" then
    column = { type = "enum", values = json.decode(row[10] or "[]"), enum = { schema = schema, name = name } }
  elseif schema == "pg_catalog" then
    column = describe_builtin_type(name, math.tointeger(tonumber(row[7])))
    -- Types such as regclass become text, because their values name objects that another database may lack.
    column.native = not name:find "^reg" and row[9] or nil
  end
  if row[8] == "t" then
    local array_type <const> = column.native and column.native .. "[]"
    column = ARRAY_AS_STRING_TYPES[name] and { type = "text" } or { type = "array", element = column }
    column.native = array_type
  end
  column.name, column.not_null = row[2], row[3] == "t" or nil
  column.generated, column.ignores_case = row[13] or nil, row[15] == "t" or nil
  column.custom = row[14] ~= column.native and not (column.element or column).enum and row[14] or nil
  column.identity = row[11] and column.type == "integer" or nil
  return column
end

local function read_sequences(session, columns, names)
  for first = 1, #names, SEQUENCES_PER_QUERY do
    local queries <const> = {}
    for i = first, math.min(#names, first + SEQUENCES_PER_QUERY - 1) do
      queries[#queries + 1] = SEQUENCE_VALUE_SQL:format(i, names[i])
    end
    local rows <const>, err = session:execute(table.concat(queries, " union all "))
    if not rows then return nil, errors.explain(err) end
    for _, row in ipairs(rows) do columns[tonumber(row[1])].last_value = row[2] end
  end
  return true
end

--- Describes tables as they are now. A table that does not exist is missing from the result.
---@param session connectors.postgres.session
---@param oids integer[]
---@param with_generated boolean? Include generated columns.
---@return table<integer, myco.table_schema>? descriptions By OID.
---@return string? message
---@return string? code
function M.describe_tables(session, oids, with_generated)
  if not oids[1] then return {} end
  local oid_list <const>, descriptions <const> = table.concat(oids, ", "), {}
  local rows, err = session:execute(TABLES_SQL:format(oid_list))
  if not rows then return nil, errors.explain(err) end
  for _, row in ipairs(rows) do
    descriptions[tonumber(row[1])] = {
      engine = "postgres", schema = row[2], table = row[3], key = json.decode(row[4] or "[]"), columns = {},
    }
  end
  rows, err = session:execute(COLUMNS_SQL:format("pg_attribute", oid_list, with_generated and "true" or "false"))
  if not rows then return nil, errors.explain(err) end
  local identity_columns <const>, sequences <const> = {}, {}
  for _, row in ipairs(rows) do
    local description <const>, column <const> = descriptions[tonumber(row[1])], describe_column(row)
    if description then table.insert(description.columns, column) end
    if column.identity and row[12] == "t" then
      identity_columns[#identity_columns + 1], sequences[#sequences + 1] = column, row[11]
    end
  end
  local ok <const>, message, code = read_sequences(session, identity_columns, sequences)
  if not ok then return nil, message, code end
  return descriptions
end

--- Describes a table from a Relation message of the replication stream, which has no constraints except the key.
---@param session connectors.postgres.session
---@param streamed connectors.changes.table
---@return myco.table_schema?
---@return string? message
---@return string? code
function M.describe_streamed_table(session, streamed)
  local description <const>, values <const> = { engine = "postgres", key = {}, columns = {} }, {}
  description.schema, description.table = streamed.schema, streamed.name:sub(#streamed.schema + 2)
  for i, column in ipairs(streamed.columns) do
    local is_key <const> = column.key and not streamed.keyless or false
    if is_key then table.insert(description.key, column.name) end
    values[i] = ("(%d, %s, %s, %d, %d)"):format(i, session:quote_text(column.name), is_key, column.type_oid,
      column.modifier)
  end
  if not values[1] then return description end
  local rows <const>, err = session:execute(
    COLUMNS_SQL:format(STREAMED_COLUMNS_SQL:format(table.concat(values, ", ")), "0", "true"))
  if not rows then return nil, errors.explain(err) end
  for i, row in ipairs(rows) do description.columns[i] = describe_column(row) end
  return description
end

return M
