-- Decides which tables the source reads, and maintains the publication that contains them. The source never changes a
-- publication that the user created. Tables are identified by their OIDs, so a renamed table keeps its first name.

local errors <const> = require "connectors.postgres.errors"
local json <const> = require "mycorrizal.json"
local tables <const> = require "connectors.postgres-changes.tables"

local M <const> = {}

local PUBLISHED <const> = [[select c.oid from pg_publication p
  left join pg_publication_tables t on t.pubname = p.pubname
  left join pg_namespace n on n.nspname = t.schemaname
  left join pg_class c on c.relnamespace = n.oid and c.relname = t.tablename
  where p.pubname = %s order by t.schemaname || '.' || t.tablename]]

-- The view is expensive, so it is only read for a table that has a column list or a row filter.
local LIMITS <const> = [[select array_to_json(t.attnames), t.rowfilter from pg_class c
  join pg_namespace n on n.oid = c.relnamespace
  join pg_publication_tables t on t.schemaname = n.nspname and t.tablename = c.relname
  where t.pubname = %s and c.oid = %d
    and exists (select from pg_publication_rel where prrelid = %d and (prattrs is not null or prqual is not null))]]

local CHILDREN <const> = [[select c.oid from pg_inherits i join pg_class c on c.oid = i.inhrelid
  where i.inhparent = %d and not c.relispartition and c.relpersistence <> 't' order by c.oid]]

local function ask_oids(session, sql)
  local rows, failed = session:ask(sql)
  if not rows then return nil, errors.explain(failed) end
  local oids = {}
  for i, row in ipairs(rows) do oids[i] = math.tointeger(tonumber(row[1])) end
  return oids, #rows
end

-- Returns the OIDs of a publication's tables, or false if the publication does not exist.
local function list(session, name)
  local oids, count, code = ask_oids(session, PUBLISHED:format(session:text(name)))
  if not oids then return nil, count, code end
  return count > 0 and oids
end

-- Since PostgreSQL 15, a publication can omit columns and rows. The copy omits them too.
local function narrow(session, publication, found)
  if session:version() < 150000 then return found end
  local rows, failed = session:ask(LIMITS:format(session:text(publication), found.oid, found.oid))
  if not rows then return nil, errors.explain(failed) end
  if not rows[1] then return found end
  local is_published, columns = {}, {}
  for _, name in ipairs(json.decode(rows[1][1] or "[]")) do is_published[name] = true end
  for _, column in ipairs(found.columns) do columns[#columns + 1] = is_published[column.name] and column or nil end
  found.columns, found.filter = columns, rows[1][2]
  return found
end

--- Returns the name under which the workflow reads the table with this OID, or nil if it does not read the table.
---@param place connectors.changes.place?
---@param oid integer
---@return string?
function M.name_of(place, oid)
  if not place then return nil end
  for _, name in ipairs(place.tables) do
    if place.schemas[name] and place.schemas[name].oid == oid then return name end
  end
end

--- Returns the current definition of a table, as far as it is published.
---@param session connectors.postgres.session
---@param options table
---@param place connectors.changes.place?
---@param name string|integer A name or an OID.
---@return connectors.changes.table?
---@return string? message
---@return string? code
function M.find_table(session, options, place, name)
  local found, message, code = tables.find(session, name)
  if not found then return nil, message, code end
  if type(name) ~= "string" then found.name = M.name_of(place, found.oid) or found.name end
  tables.drop_included_keys(found)
  if not options.publication then return found end
  return narrow(session, options.publication, found)
end

-- A name in the `tables` option that no longer refers to a table can belong to a table that was renamed.
local function find_listed(session, options, place, name)
  local found, message, code = M.find_table(session, options, place, name)
  if found or not place or code ~= "ENOTFOUND" and code ~= "EINVAL" then return found, message, code end
  for _, known in ipairs(place.tables) do
    local schema = place.schemas[known]
    if schema and schema.listed == name then
      local renamed, why, which = M.find_table(session, options, place, schema.oid)
      if which ~= "ENOTFOUND" then return renamed, why, which end
    end
  end
  return nil, message, code
end

-- As in PostgreSQL, a table includes the tables that inherit from it. Each of them is read under its own name.
local function listed_tables(session, options, place)
  local found, seen = {}, {}
  local function add(each)
    if not seen[each.oid] then found[#found + 1], seen[each.oid] = each, true end
  end
  for _, name in ipairs(options.tables) do
    local each, message, code = find_listed(session, options, place, name)
    if not each then return nil, message, code end
    each.listed = name
    add(each)
  end
  for _, parent in ipairs(found) do -- The loop also visits the tables that it adds.
    local children, message, code = ask_oids(session, CHILDREN:format(parent.oid))
    if not children then return nil, message, code end
    for _, oid in ipairs(children) do
      local child, why, which = M.find_table(session, options, place, oid)
      if not child then return nil, ("%s (it inherits from %s)"):format(why, parent.name), which end
      add(child)
    end
  end
  return found
end

local function published_tables(session, options, place)
  local oids, message, code = list(session, options.publication)
  if oids == nil then return nil, message, code end
  if not oids or not oids[1] then
    return nil, ("the publication '%s' does not exist or contains no tables"):format(options.publication), "ENOTFOUND"
  end
  local found = {}
  for i, oid in ipairs(oids) do
    found[i], message, code = M.find_table(session, options, place, oid)
    if not found[i] then return nil, message, code end
  end
  return found
end

--- Returns the current definitions of the tables that the source reads.
---@param session connectors.postgres.session
---@param options table
---@param place connectors.changes.place? What the workflow remembers from earlier runs.
---@return connectors.changes.table[]?
---@return string? message
---@return string? code
function M.tables(session, options, place)
  if options.publication and options.tables then
    return nil, "publication and tables cannot both be set: the publication determines which tables are read", "EINVAL"
  end
  if options.publication then return published_tables(session, options, place) end
  if options.tables and options.tables[1] then return listed_tables(session, options, place) end
  return nil, 'tables is missing: list the tables to read, such as tables = { "orders" }', "EINVAL"
end

local function find_missing(wanted, oids)
  local is_published = {}
  for _, oid in ipairs(oids) do is_published[oid] = true end
  for _, each in ipairs(wanted) do
    if not is_published[each.oid] then return each.name end
  end
end

--- Returns the name of a wanted table that the publication does not contain, or false if it contains all of them.
---@param session connectors.postgres.session
---@param name string
---@param wanted connectors.changes.table[]
---@return string|false|nil missing
---@return string? message
---@return string? code
function M.lacks(session, name, wanted)
  local oids, message, code = list(session, name)
  if oids == nil then return nil, message, code end
  return find_missing(wanted, oids or {}) or false
end

local function run_or_say(session, sql)
  local done, failed = session:ask(sql)
  if done or failed.state == "42710" then return true end -- another one made it just now
  local message, code = errors.explain(failed)
  if failed.state == "42501" then message = ("%s; ask a privileged user to run: %s"):format(message, sql) end
  return nil, message, code
end

--- Makes the publication, or changes its tables.
---@param session connectors.postgres.session
---@param options table
---@param name string
---@param found connectors.changes.table[] Tables that have passed the check in replica_identity.lua.
---@return true?
---@return string? message
---@return string? code
function M.make(session, options, name, found)
  if options.publication then return true end
  local oids, message, code = list(session, name)
  if oids == nil then return nil, message, code end
  if oids and #oids == #found and not find_missing(found, oids) then return true end
  local quoted = {}
  for i, each in ipairs(found) do quoted[i] = "only " .. each.sql end -- An unchecked child must not be published.
  local all = table.concat(quoted, ", ")
  if oids then return run_or_say(session, ("alter publication %s set table %s"):format(session:name(name), all)) end
  return run_or_say(session, ("create publication %s for table %s with (publish_via_partition_root = true)"):format(
    session:name(name), all))
end

return M
