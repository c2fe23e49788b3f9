-- Plans the search_path of a PostgreSQL destination for `mycorrizal workflow finish`, so that a table or an enum
-- type which is found without its schema in the source is also found here. Schemas are only appended, so no name
-- changes its meaning.

local json <const> = require "mycorrizal.json"
local sql_syntax <const> = require "mycorrizal.connector.sql_syntax"

local M <const> = {}

local SETTINGS_SQL <const> = [[
with settings as (select setrole, setdatabase, substr(entry, 13) as path
  from pg_db_role_setting left join pg_database d on d.oid = setdatabase, unnest(setconfig) entry
  where left(entry, 12) = 'search_path=' and (setdatabase = 0 or datname = current_database()))
]]
local DATABASE_SQL <const> = SETTINGS_SQL .. [[
select datname, session_user, pg_has_role(datdba, 'usage'),
  coalesce((select path from settings where setrole = 0 order by setdatabase desc limit 1),
    (select case when source in ('user', 'database user', 'client') then boot_val else setting end
      from pg_settings where name = 'search_path'))
from pg_database where datname = current_database()]]
local ROLES_SQL <const> = SETTINGS_SQL .. [[
select distinct on (rolname) rolname, path from settings join pg_roles r on r.oid = setrole
where rolcanlogin and has_database_privilege(r.oid, current_database(), 'connect') order by rolname, setdatabase desc]]
local SAME_NAME_SQL <const> = [[
with objects(schema, kind, name) as (
  select relnamespace, 'table', relname from pg_class
    where relkind in ('r', 'p', 'v', 'm', 'f') and relname in (select json_array_elements_text(%s))
  union all select typnamespace, 'type', typname from pg_type where typname in (select json_array_elements_text(%s)))
select nspname, kind, name from objects join pg_namespace n on n.oid = schema
where nspname in (select json_array_elements_text(%s)) order by 1, 2, 3 limit 1]]
local ENUMS_SQL <const> = [[
select distinct nspname, typname from pg_attribute join pg_type t on atttypid in (t.oid, typarray)
  join pg_namespace n on n.oid = typnamespace
where typtype = 'e' and attrelid in (select json_array_elements_text(%s)::regclass)]]
local IS_TYPE_VISIBLE_SQL <const> = [[
select 1 from pg_type t join pg_namespace n on n.oid = typnamespace
where nspname = %s and typname = %s and pg_type_is_visible(t.oid)]]

-- Returns the destination's schemas that have such tables, in the order in which the source searches them. An enum type
-- keeps its schema when its tables are mapped to another. Such a schema is last, so that it hides no table.
local function list_wanted(plan)
  local wanted <const>, by_name <const>, table_ids <const> = {}, {}, {}
  local function want(name, rank)
    if not by_name[name] then
      by_name[name] = { name = name, rank = rank, tables = {}, types = {} }
      wanted[#wanted + 1] = by_name[name]
    end
    return by_name[name]
  end
  for i, pair in ipairs(plan.pairs) do
    local rank <const> = pair.source.search_rank
    if rank then table.insert(want(pair.target.schema, rank).tables, pair.target.name) end
    table_ids[i] = pair.target.id
  end
  for _, row in ipairs(plan.is_same_engine and plan.destination:query(ENUMS_SQL, json.encode(table_ids)) or {}) do
    local is_visible <const> = plan.source:query(IS_TYPE_VISIBLE_SQL, row[1], row[2])[1]
    if is_visible then table.insert(want(row[1], math.huge).types, row[2]) end
  end
  table.sort(wanted, function(a, b) return a.rank < b.rank or a.rank == b.rank and a.name < b.name end)
  return wanted
end

-- Returns the schemas that are already searched before this one, and those that have an equal claim to be.
local function list_rivals(schema, path, wanted)
  local earlier <const>, claimants <const> = { "pg_catalog" }, {}
  for _, name in ipairs(path) do
    if name == schema.name then return earlier, claimants end
    earlier[#earlier + 1] = name
  end
  for _, other in ipairs(wanted) do
    if other ~= schema and other.rank <= schema.rank then claimants[#claimants + 1] = other.name end
  end
  return earlier, claimants
end

-- Leaves out a schema if an application of another one would then get a wrong table, without an error. A table that is
-- already in the path hides one of the same name either way.
local function choose_schemas(plan)
  local db <const>, wanted <const>, chosen <const> = plan.destination, list_wanted(plan), {}
  local path <const> = json.decode(db:query("select to_json(current_schemas(false))")[1][1])
  for _, schema in ipairs(wanted) do
    local function find_same_name(schemas)
      return schemas[1]
        and db:query(SAME_NAME_SQL, json.encode(schema.tables), json.encode(schema.types), json.encode(schemas))[1]
    end
    local earlier <const>, claimants <const> = list_rivals(schema, path, wanted)
    local claimed <const> = find_same_name(claimants)
    local other <const> = claimed or find_same_name(earlier)
    if other then
      plan:note(nil, "search_path", schema.name, ("the schema %s also has a %s %s, so the application needs a role "
        .. "whose search_path starts with %s"):format(other[1], other[2], other[3], db:quote_name(schema.name)))
    end
    if not claimed then chosen[#chosen + 1] = schema.name end
  end
  return chosen
end

-- Returns the statement that appends the missing schemas to a database's or a role's path, or nil if none is missing.
local function append_sql(db, owner_sql, path, schemas)
  local names <const>, is_listed <const> = {}, {}
  for _, item in ipairs(sql_syntax.split(sql_syntax.parse(path))) do
    local name <const> = #item == 1 and item[1].text or sql_syntax.format(item):lower()
    names[#names + 1], is_listed[name] = name ~= "" and name or nil, true
  end
  local old_count <const> = #names
  for _, name in ipairs(schemas) do names[#names + 1] = not is_listed[name] and name or nil end
  return names[old_count + 1] and ("alter %s set search_path = %s"):format(owner_sql, db:quote_names(names))
end

--- Changes the setting of the database if the user owns it, and that of the user. A role's setting overrides the other.
---@param plan myco.finish.plan
function M.plan(plan)
  local db <const>, schemas <const> = plan.destination, choose_schemas(plan)
  local database <const>, user <const>, is_owner <const>, default_path <const> = table.unpack(db:query(DATABASE_SQL)[1])
  local database_sql <const>, for_others <const> = "database " .. db:quote_name(database), {}
  local function role_sql(role, path)
    return append_sql(db, ("role %s in %s"):format(db:quote_name(role), database_sql), path, schemas)
  end
  local sql <const>, user_path = append_sql(db, database_sql, default_path, schemas), nil
  if is_owner ~= "t" then
    for_others[1], user_path = sql, default_path
  elseif sql then
    plan:add("position", nil, "set the search_path of the database " .. database, sql)
  end
  for _, row in ipairs(db:query(ROLES_SQL)) do
    if row[1] == user then user_path = row[2] else for_others[#for_others + 1] = role_sql(row[1], row[2]) end
  end
  local user_sql <const> = user_path and role_sql(user, user_path)
  if user_sql then plan:add("position", nil, "set the search_path of the role " .. user, user_sql) end
  if for_others[1] then
    plan:note(nil, "search_path", nil, "some other roles must name the schema of each table. If the application uses "
      .. "one, run as an administrator: " .. table.concat(for_others, "; "))
  end
end

return M
