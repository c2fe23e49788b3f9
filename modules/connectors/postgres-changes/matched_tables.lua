-- Finds the tables that the patterns in `tables` match. These tables are identified by name: a renamed table counts as
-- new, and a table that takes the name of another one replaces that table's rows in the destinations.

local errors <const> = require "connectors.postgres.errors"
local json <const> = require "mycorrizal.json"
local table_errors <const> = require "mycorrizal.connector.table_errors"
local table_patterns <const> = require "mycorrizal.connector.table_patterns"
local tables <const> = require "connectors.postgres-changes.tables"

local M <const> = {}

-- Selects the tables that a pattern can match. The last column lists the tables that their foreign keys refer to.
local CANDIDATE_TABLES_SQL <const> = [[select c.oid, n.nspname, c.relname, pg_table_is_visible(c.oid),
  to_json(array(select confrelid::int8 from pg_constraint where conrelid = c.oid and contype = 'f' order by 1))
from pg_class c join pg_namespace n on n.oid = c.relnamespace
where c.relkind in ('r', 'p') and not c.relispartition and c.relpersistence <> 't'
  and n.nspname not in ('pg_catalog', 'information_schema') and c.relname !~ '^mycorrizal_(positions$|shadow_)'
  and not exists (select from pg_depend where classid = 'pg_class'::regclass and objid = c.oid and deptype = 'e')
order by n.nspname, c.relname]]

-- Sorts each table after the tables that it refers to, so that a destination with foreign keys accepts the copies.
local function sort_by_references(matches, matches_by_oid)
  local sorted_matches, is_visited = {}, {}
  local function visit_match(match)
    if not match or is_visited[match] then return end
    is_visited[match] = true
    for _, oid in ipairs(json.decode(match.references)) do visit_match(matches_by_oid[oid]) end
    sorted_matches[#sorted_matches + 1] = match
  end
  for _, match in ipairs(matches) do visit_match(match) end
  return sorted_matches
end

local function find_matches(session, options)
  if not table_patterns.has_pattern(options) then return {} end
  local rows, err = session:execute(CANDIDATE_TABLES_SQL)
  if not rows then return nil, errors.explain(err) end
  local matches, matches_by_oid = {}, {}
  for _, row in ipairs(rows) do
    local match = {
      oid = math.tointeger(tonumber(row[1])), schema = row[2], table = row[3], is_default = row[4] == "t",
      name = row[2] .. "." .. row[3], references = row[5],
    }
    if table_patterns.selects(options, match) then matches[#matches + 1], matches_by_oid[match.oid] = match, match end
  end
  return sort_by_references(matches, matches_by_oid)
end

--- Appends the matching tables that the list does not contain yet, and returns the list.
---@param session connectors.postgres.session
---@param options table
---@param relations connectors.changes.table[]
---@return connectors.changes.table[]?
---@return string? message
---@return string? code
function M.add_matching_tables(session, options, relations)
  local matches, message, code = find_matches(session, options)
  if not matches then return nil, message, code end
  local is_listed, tables_by_name = {}, {}
  for _, relation in ipairs(relations) do is_listed[relation.oid], tables_by_name[relation.name] = true, relation end
  for _, match in ipairs(matches) do
    if not is_listed[match.oid] then
      local relation, reason, err_code = tables.read_definition(session, match.oid)
      if not relation and err_code ~= "ENOTFOUND" then return nil, reason, err_code end
      if relation and relation.name == match.name then -- Otherwise, it was dropped or renamed just now.
        if tables_by_name[relation.name] then
          return nil, ("the records of %s and %s would both have the name %s: rename or exclude one of them"):format(
            tables_by_name[relation.name].sql, relation.sql, relation.name), "EINVAL"
        end
        relation.is_matched = true
        relations[#relations + 1], tables_by_name[relation.name] = tables.drop_included_keys(relation), relation
      end
    end
  end
  return relations
end

--- Logs the table patterns that match nothing, as they may be misspelled. Fails if no table is selected at all.
---@param session connectors.postgres.session
---@param options table
---@param relations connectors.changes.table[]
---@param log fun(level: string, text: string)
---@return true?
---@return string? message
---@return string? code
function M.check_patterns(session, options, relations, log)
  local matches, message, code = find_matches(session, options)
  if not matches then return nil, message, code end
  for _, entry in ipairs(options.tables or {}) do
    local is_unused = table_patterns.is_pattern(entry)
    for _, match in ipairs(matches) do is_unused = is_unused and not table_patterns.matches(entry, match) end
    local text = ("no table matches '%s'%s"):format(entry, options.exclude and " and is not excluded" or "")
    if is_unused and not relations[1] then return nil, text .. ": check the pattern and the database", "ENOTFOUND" end
    if is_unused then log("warn", text) end
  end
  return true
end

--- Returns the text to append to an error about a table that cannot be published.
---@param options table
---@param code string?
---@return string
function M.exclusion_hint(options, code)
  return code == "EINVAL" and table_patterns.has_pattern(options) and " (to skip a table, add it to `exclude`)" or ""
end

--- Returns whether the patterns now match other tables than those that the workflow reads.
---@param session connectors.postgres.session
---@param options table
---@param state connectors.changes.state
---@param context table
---@return boolean?
---@return string? message
---@return string? code
function M.have_matches_changed(session, options, state, context)
  local matches, message, code = find_matches(session, options)
  if not matches then return nil, message, code end
  local is_captured, names = {}, {}
  for _, schema in pairs(state.schemas) do is_captured[schema.oid] = true end
  for _, match in ipairs(matches) do
    if not is_captured[match.oid] and not table_errors.is_paused(context, match.name) then return true end
    names[match.oid] = match.name
  end
  for name, schema in pairs(state.schemas) do
    if schema.is_matched and names[schema.oid] ~= name then return true end
  end
  return false
end

--- Removes from `state` the tables that a pattern matched but whose names no longer exist, or belong to other tables.
---@param state connectors.changes.state
---@param relations connectors.changes.table[]
---@param context table
---@return table[] log A list of { level, text }.
function M.forget_missing(state, relations, context)
  local tables_by_name, remaining_names, log = {}, {}, {}
  for _, relation in ipairs(relations) do tables_by_name[relation.name] = relation end
  for _, name in ipairs(state.tables) do
    local schema, current_table = state.schemas[name], tables_by_name[name]
    local log_entry = schema and schema.is_matched and not current_table and not table_errors.is_paused(context, name)
      and { "warn", name .. " was dropped, renamed or excluded; its rows remain in the destinations" }
      or schema and current_table and current_table.is_matched and current_table.oid ~= schema.oid
      and { "info", name .. " was replaced by another table, whose rows replace those in the destinations" }
    if log_entry then
      log[#log + 1], state.earlier[name], state.schemas[name] = log_entry, true, nil
    else
      remaining_names[#remaining_names + 1] = name
    end
  end
  state.tables = remaining_names
  return log
end

--- Returns a placeholder for a table dropped before its definition was read. The next catalog check removes the table.
---@param relation connectors.changes.table
---@return connectors.changes.schema
function M.dropped_placeholder(relation)
  return {
    oid = relation.oid, sql = relation.sql, name = relation.name, lsn = math.maxinteger, file = "", key = "", width = 0,
    last_dropped = 0, columns = {}, children = "",
  }
end

return M
