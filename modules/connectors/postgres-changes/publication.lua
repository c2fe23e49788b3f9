-- Which tables the server tells of: a publication has their names. Ours has just those of the definition; one that
-- somebody else made stays as it is.

local json <const> = require "mycorrizal.json"
local tables <const> = require "connectors.postgres-changes.tables"
local trouble <const> = require "connectors.postgres.errors"

local M <const> = {}

local FOUND <const> = [[select t.schemaname || '.' || t.tablename from pg_publication p
  left join pg_publication_tables t on t.pubname = p.pubname where p.pubname = %s order by 1]]

-- The names of its tables; false: there is no such publication.
local function list(session, name)
  local rows, failed = session:ask(FOUND:format(session:text(name)))
  if not rows then return nil, trouble.explain(failed) end
  local names = {}
  for i, row in ipairs(rows) do names[i] = row[1] end
  return rows[1] ~= nil and names
end

-- A publication may leave out columns and rows, from PostgreSQL 15 on: the first copy leaves them out, too.
local function narrow(session, name, found)
  if session:version() < 150000 then return found end
  local rows, failed = session:ask(("select schemaname || '.' || tablename, array_to_json(attnames), rowfilter "
    .. "from pg_publication_tables where pubname = %s"):format(session:text(name)))
  if not rows then return nil, trouble.explain(failed) end
  local by_name = {}
  for _, row in ipairs(rows) do by_name[row[1]] = row end
  for _, each in ipairs(found) do
    local row, told, columns = by_name[each.name] or {}, {}, {}
    for _, column in ipairs(json.decode(row[2] or "[]")) do told[column] = true end
    for _, column in ipairs(each.columns) do columns[#columns + 1] = told[column.name] and column or nil end
    each.columns, each.filter = columns, row[3]
  end
  return found
end

-- Those of the options, or those of the user's publication.
local function names_of(session, options)
  local names, publication = options.tables, options.publication
  if not publication then
    if names and names[1] then return names end
    return nil, 'tables is missing: list the tables to read, such as tables = { "orders" }', "EINVAL"
  end
  if names then
    return nil, "publication and tables cannot both be set: the publication determines which tables are read", "EINVAL"
  end
  local found, message, code = list(session, publication)
  if found == nil then return nil, message, code end
  if found and found[1] then return found end
  return nil, ("the publication '%s' does not exist or contains no tables"):format(publication), "ENOTFOUND"
end

--- The tables that are read, as they are now.
---@param session connectors.postgres.session
---@param options table
---@return connectors.changes.table[]?
---@return string? message
---@return string? code
function M.tables(session, options)
  local names, message, code = names_of(session, options)
  if not names then return nil, message, code end
  local found
  found, message, code = tables.find_all(session, names)
  if not found or not options.publication then return found, message, code end
  return narrow(session, options.publication, found)
end

-- One that is in the first list and not in the second.
local function find_missing(wanted, names)
  local known = {}
  for _, name in ipairs(names) do known[name] = true end
  for _, name in ipairs(wanted) do
    if not known[name] then return name end
  end
end

--- A table of which changes were read, and of which the server tells no more: it was dropped, perhaps to be made anew.
---@param session connectors.postgres.session
---@param name string
---@param wanted string[] names of tables
---@return string? missing
function M.lacks(session, name, wanted)
  local names = list(session, name)
  return names ~= nil and find_missing(wanted, names or {}) or nil
end

local function run_or_say(session, sql)
  local done, failed = session:ask(sql)
  if done or failed.state == "42710" then return true end -- another one made it just now
  local message, code = trouble.explain(failed)
  if failed.state == "42501" then message = ("%s; ask a privileged user to run: %s"):format(message, sql) end
  return nil, message, code
end

--- Makes the publication, or changes its tables.
---@param session connectors.postgres.session
---@param options table
---@param name string
---@param found connectors.changes.table[]
---@return true?
---@return string? message
---@return string? code
function M.make(session, options, name, found)
  local names, message, code = list(session, name)
  if names == nil then return nil, message, code end
  if options.publication then return true end
  local wanted = {}
  for i, each in ipairs(found) do wanted[i] = each.name end
  if names and #names == #wanted and not find_missing(wanted, names) then return true end
  local quoted = {}
  for i, each in ipairs(found) do quoted[i] = each.sql end
  local all = table.concat(quoted, ", ")
  if names then return run_or_say(session, ("alter publication %s set table %s"):format(session:name(name), all)) end
  return run_or_say(session, ("create publication %s for table %s with (publish_via_partition_root = true)"):format(
    session:name(name), all))
end

return M
