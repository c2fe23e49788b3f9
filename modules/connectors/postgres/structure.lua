-- Reads the structure of PostgreSQL tables for `mycorrizal workflow finish`. See workflow/finish/structure.lua.

local describe <const> = require "connectors.postgres.describe"
local json <const> = require "mycorrizal.json"

local M <const> = {}

-- With this setting, the server qualifies every name that it prints.
local QUALIFIED <const> = "set local search_path = pg_catalog; "

local FIND_SQL <const> = [[
select c.oid, case when pg_table_is_visible(c.oid) then array_position(current_schemas(false), nspname) end
from pg_class c join pg_namespace n on n.oid = relnamespace where c.oid = %s::regclass]]

local TABLE_SQL <const> = QUALIFIED .. [[
select oid::regclass, (select nspname from pg_namespace n where n.oid = relnamespace), relname, relkind = 'p',
  relrowsecurity, exists (select from pg_inherits where inhrelid = c.oid and not relispartition)
from pg_class c where oid = %s::oid]]

local COLUMNS_SQL <const> = QUALIFIED .. [[
select attname, format_type(atttypid, atttypmod), attnotnull, pg_get_expr(adbin, adrelid), attidentity, attgenerated,
  case when attcollation <> typcollation then attcollation::regcollation end,
  case when not collisdeterministic then 'can equate different strings'
    when coalesce(nullif(collname, 'default'), datcollate) !~ '^(C|POSIX|ucs_basic)(\.|$)' then 'sorts by language' end,
  format_type(atttypid, null), typnamespace <> 'pg_catalog'::regnamespace
from pg_attribute join pg_type t on t.oid = atttypid left join pg_attrdef on adrelid = attrelid and adnum = attnum
  left join pg_collation l on l.oid = attcollation
  left join pg_database on datname = current_database() and l.oid is not null
where attrelid = %s::oid and attnum > 0 and not attisdropped order by attnum]]

local INDEXES_SQL <const> = QUALIFIED .. [[
select relname, indisprimary, indisunique, pg_get_constraintdef(k.oid),
  substr(pg_get_indexdef(indexrelid), strpos(pg_get_indexdef(indexrelid), indrelid::regclass || ' USING ')
    + length(indrelid::regclass::text) + 1),
  pg_get_expr(indpred, indrelid), amname, indisexclusion,
  (select json_agg(json_build_array(coalesce(attname::text, ''), pg_get_indexdef(indexrelid, n, false),
      indoption[n - 1] & 1 = 1) order by n)
    from generate_series(1, indnkeyatts) n left join pg_attribute on attrelid = indrelid and attnum = indkey[n - 1])
from pg_index join pg_class c on c.oid = indexrelid join pg_am a on a.oid = relam
  left join pg_constraint k on conindid = indexrelid and conrelid = indrelid and contype in ('p', 'u', 'x')
where indrelid = %s::oid and indisvalid order by not indisprimary, k.oid is null, relname]]

local CONSTRAINTS_SQL <const> = QUALIFIED .. [[
select conname, contype, pg_get_constraintdef(oid), pg_get_expr(conbin, conrelid), not convalidated,
  confrelid::regclass, confdeltype, confupdtype, condeferrable,
  (select json_agg(attname order by n) from unnest(conkey) with ordinality k(number, n)
    join pg_attribute on attrelid = conrelid and attnum = number),
  (select json_agg(attname order by n) from unnest(confkey) with ordinality k(number, n)
    join pg_attribute on attrelid = confrelid and attnum = number)
from pg_constraint where conrelid = %s::oid and contype in ('c', 'f') and conparentid = 0 order by conname]]

local ACTIONS <const> = { c = "cascade", n = "set null", d = "set default" }
local PORTABLE_METHODS <const> = { btree = true, hash = true, brin = true }

local function read_columns(db, oid)
  local columns <const> = {}
  for i, row in ipairs(db:query(COLUMNS_SQL, oid)) do
    columns[i] = {
      name = row[1], type = row[2], not_null = row[3] == "t", default = row[6] == "" and row[4] or nil,
      generated = row[6] ~= "" and row[4] or nil, identity = row[5] ~= "" and row[5] or nil, is_counter = row[5] ~= "",
      collation = row[7] or nil, comparison = row[8] or nil, unsized_type = row[9], is_custom = row[10] == "t",
    }
  end
  return columns
end

local function read_indexes(db, oid)
  local indexes <const> = {}
  for i, row in ipairs(db:query(INDEXES_SQL, oid)) do
    local parts <const> = json.decode(row[9])
    for n, part in ipairs(parts) do
      parts[n] = { column = part[1] ~= "" and part[1] or nil, is_descending = part[3] }
      parts[n].expression = not parts[n].column and part[2] or nil
    end
    indexes[i] = {
      name = row[1], is_primary = row[2] == "t", is_unique = row[3] == "t", is_constraint = row[4] and true,
      definition = row[4] or (row[3] == "t" and "UNIQUE " or "") .. row[5], where = row[6] or nil, parts = parts,
      special = row[8] == "t" and "exclusion constraints" or not PORTABLE_METHODS[row[7]] and row[7] .. " indexes"
        or row[5]:find(") NULLS NOT DISTINCT", 1, true) and "NULLS NOT DISTINCT" or nil,
    }
  end
  return indexes
end

local function read_constraints(db, oid, result)
  for _, row in ipairs(db:query(CONSTRAINTS_SQL, oid)) do
    local object <const> = { name = row[1], definition = row[3], is_unvalidated = row[5] == "t" }
    if row[2] == "c" then
      object.expression = row[4]
    else
      local _, parent_end = row[3]:find(" REFERENCES " .. row[6], 1, true)
      object.parent, object.columns, object.referenced = row[6], json.decode(row[10]), json.decode(row[11])
      object.options, object.is_deferrable = row[3]:match("^%b()(.*)", parent_end + 1), row[9] == "t"
      object.actions = (ACTIONS[row[7]] and " on delete " .. ACTIONS[row[7]] or "")
        .. (ACTIONS[row[8]] and " on update " .. ACTIONS[row[8]] or "")
    end
    table.insert(row[2] == "c" and result.check or result.foreign_key, object)
  end
end

---@param db myco.finish.database
---@param from string The table as it follows FROM.
---@param is_source boolean?
---@return myco.finish.table
function M.read_table(db, from, is_source)
  local oid <const>, search_rank <const> = table.unpack(db:query(FIND_SQL, (from:gsub("^only ", "")))[1])
  local row <const>, special <const> = db:query(TABLE_SQL, oid)[1], {}
  for i, property in ipairs { "partitioning", "row-level security", "inheritance" } do
    special[#special + 1] = row[3 + i] == "t" and property or nil
  end
  local result <const> = {
    id = row[1], schema = row[2], name = row[3], special = special, columns = read_columns(db, oid),
    index = read_indexes(db, oid), check = {}, foreign_key = {}, search_rank = search_rank and tonumber(search_rank),
  }
  read_constraints(db, oid, result)
  if is_source then
    local number <const> = math.tointeger(tonumber(oid))
    result.description = db.check(describe.describe_tables(db.session, { number }, true))[number]
  end
  return result
end

local SEQUENCES_SQL <const> = QUALIFIED .. [[
select seqrelid::regclass, nspname, relname, seqtypid::regtype,
  concat('increment by ', seqincrement, ' minvalue ', seqmin, ' maxvalue ', seqmax, ' start with ', seqstart,
    ' cache ', seqcache, case when seqcycle then ' cycle' else ' no cycle' end),
  seqincrement < 0, d.refobjid::regclass, attname, deptype = 'i',
  to_json(array(select adrelid::regclass::text from pg_depend u join pg_attrdef a on a.oid = u.objid
    where u.classid = 'pg_attrdef'::regclass and u.refclassid = 'pg_class'::regclass and u.refobjid = seqrelid))
from pg_sequence join pg_class c on c.oid = seqrelid join pg_namespace n on n.oid = relnamespace
  left join pg_depend d on classid = 'pg_class'::regclass and objid = seqrelid and refclassid = 'pg_class'::regclass
    and deptype in ('a', 'i')
  left join pg_attribute on attrelid = d.refobjid and attnum = refobjsubid
where relpersistence <> 't' order by nspname, relname]]

--- Returns all sequences, without their positions.
---@param db myco.finish.database
---@return myco.finish.sequence[]
function M.list_sequences(db)
  local sequences <const> = {}
  for i, row in ipairs(db:query(SEQUENCES_SQL)) do
    sequences[i] = {
      id = row[1], schema = row[2], name = row[3], type = row[4], options = row[5], is_descending = row[6] == "t",
      table = row[7] or nil, column = row[8] or nil, is_identity = row[9] == "t", users = json.decode(row[10]),
    }
  end
  return sequences
end

--- Returns the sequences that some tables own or use, and those in their schemas that no table owns.
---@param db myco.finish.database
---@param schemas string[]
---@param tables table<string, any> By their IDs.
---@return myco.finish.sequence[]
function M.read_sequences(db, schemas, tables)
  local sequences <const>, has_schema <const> = {}, {}
  for _, schema in ipairs(schemas) do has_schema[schema] = true end
  for _, sequence in ipairs(M.list_sequences(db)) do
    local is_needed = tables[sequence.table] or not sequence.table and has_schema[sequence.schema]
    for _, id in ipairs(sequence.users) do is_needed = is_needed or tables[id] end
    if is_needed then
      local row <const> = db:query("select last_value, is_called from " .. sequence.id)[1]
      sequence.last_value, sequence.is_called, sequences[#sequences + 1] = row[1], row[2] == "t", sequence
    end
  end
  return sequences
end

local OTHER_OBJECTS_SQL <const> = QUALIFIED .. [[
with objects(kind, class, id, schema, name) as (
  select case relkind when 'v' then 'view' when 'm' then 'materialized view' when 'f' then 'foreign table'
      else 'table' end, tableoid, oid, relnamespace, relname::text
    from pg_class where relkind in ('v', 'm', 'f', 'r', 'p') and not relispartition and relname !~ '^mycorrizal_'
  union all select 'trigger', t.tableoid, t.oid, relnamespace, relname || '.' || tgname
    from pg_trigger t join pg_class c on c.oid = tgrelid where not tgisinternal and not relispartition
  union all select 'rule', r.tableoid, r.oid, relnamespace, relname || '.' || rulename
    from pg_rewrite r join pg_class c on c.oid = ev_class where rulename <> '_RETURN'
  union all select 'policy', p.tableoid, p.oid, relnamespace, relname || '.' || polname
    from pg_policy p join pg_class c on c.oid = polrelid
  union all select case prokind when 'p' then 'procedure' else 'function' end, tableoid, oid, pronamespace, proname
    from pg_proc
  union all select 'domain', tableoid, oid, typnamespace, typname from pg_type where typtype = 'd'
  union all select 'extension', tableoid, oid, extnamespace, extname from pg_extension)
select distinct kind, nspname, name, case kind when 'table' then id::regclass::text end
from objects join pg_namespace n on n.oid = schema
where nspname in (select json_array_elements_text(%s))
  and not exists (select from pg_depend where classid = class and objid = id and deptype = 'e') order by 1, 2, 3]]

--- Returns the kind, the schema and the name of everything that is not part of a table, and the ID of each table.
---@param db myco.finish.database
---@param schemas string[]
---@return string[][]
function M.list_other_objects(db, schemas) return db:query(OTHER_OBJECTS_SQL, json.encode(schemas)) end

local NAMES_SQL <const> = QUALIFIED .. [[
with schemas as (select oid, nspname from pg_namespace where nspname in (select json_array_elements_text(%s)))
select 'schema ' || nspname, relname from pg_class join schemas s on s.oid = relnamespace
union all select 'table ' || conrelid::regclass, conname from pg_constraint join schemas s on s.oid = connamespace]]

--- Returns the names that are in use, each after its namespace. See namespaces() in finish.lua.
---@param db myco.finish.database
---@param schemas string[]
---@return string[][]
function M.list_names(db, schemas) return db:query(NAMES_SQL, json.encode(schemas)) end

return M
