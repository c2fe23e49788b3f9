-- Decides which tables the source reads, and maintains the publication that contains them. The source never changes a
-- publication that the user created. Tables are identified by their OIDs, so a renamed table keeps its first name.

local catalog <const> = require "connectors.postgres-changes.catalog"
local errors <const> = require "connectors.postgres.errors"
local json <const> = require "mycorrizal.json"
local matched_tables <const> = require "connectors.postgres-changes.matched_tables"
local replica_identity <const> = require "connectors.postgres-changes.replica_identity"
local table_errors <const> = require "mycorrizal.connector.table_errors"
local table_patterns <const> = require "mycorrizal.connector.table_patterns"
local tables <const> = require "connectors.postgres-changes.tables"

local M <const> = {}

local PUBLISHED_TABLES_SQL <const> = [[select c.oid from pg_publication p
  left join pg_publication_tables t on t.pubname = p.pubname
  left join pg_namespace n on n.nspname = t.schemaname
  left join pg_class c on c.relnamespace = n.oid and c.relname = t.tablename
  where p.pubname = %s order by t.schemaname || '.' || t.tablename]]

local PUBLICATION_TABLES_SQL <const> = [[select c.oid, format('%%I.%%I', n.nspname, c.relname) from pg_publication p
  join pg_publication_rel r on r.prpubid = p.oid join pg_class c on c.oid = r.prrelid
  join pg_namespace n on n.oid = c.relnamespace where p.pubname = %s]]

-- Selects a table's column list and row filter. pg_publication_tables is slow, so it is read only if there is one.
local TABLE_FILTERS_SQL <const> = [[select array_to_json(t.attnames), t.rowfilter from pg_class c
  join pg_namespace n on n.oid = c.relnamespace
  join pg_publication_tables t on t.schemaname = n.nspname and t.tablename = c.relname
  where t.pubname = %s and c.oid = %d
    and exists (select from pg_publication_rel where prrelid = %d and (prattrs is not null or prqual is not null))]]

local CHILD_TABLES_SQL <const> = [[select c.oid from pg_inherits i join pg_class c on c.oid = i.inhrelid
  where i.inhparent = %d and not c.relispartition and c.relpersistence <> 't' order by c.oid]]

local function query_oids(session, sql)
  local rows, err = session:execute(sql)
  if not rows then return nil, errors.explain(err) end
  local oids = {}
  for i, row in ipairs(rows) do oids[i] = math.tointeger(tonumber(row[1])) end
  return oids, #rows
end

-- Returns the OIDs of a publication's tables, or false if the publication does not exist.
local function published_oids(session, name)
  local oids, count, code = query_oids(session, PUBLISHED_TABLES_SQL:format(session:quote_text(name)))
  if not oids then return nil, count, code end
  return count > 0 and oids
end

-- Applies a publication's column list and row filter (PostgreSQL 15 and later) to a table, so that the copy obeys them.
local function apply_publication_filters(session, publication, relation)
  if session:version() < 150000 then return relation end
  local rows, err = session:execute(
    TABLE_FILTERS_SQL:format(session:quote_text(publication), relation.oid, relation.oid))
  if not rows then return nil, errors.explain(err) end
  if not rows[1] then return relation end
  local is_published, columns = {}, {}
  for _, name in ipairs(json.decode(rows[1][1] or "[]")) do is_published[name] = true end
  for _, column in ipairs(relation.columns) do columns[#columns + 1] = is_published[column.name] and column or nil end
  relation.columns, relation.filter = columns, rows[1][2]
  return relation
end

--- Returns the name under which the workflow reads the table with this OID, or nil if it does not read the table.
---@param state connectors.changes.state?
---@param oid integer
---@return string?
function M.table_name_of(state, oid)
  if not state then return nil end
  for _, name in ipairs(state.tables) do
    if state.schemas[name] and state.schemas[name].oid == oid then return name end
  end
end

local function ignore_added_primary_key(state, relation)
  local schema <const> = relation.full and state and state.schemas[M.table_name_of(state, relation.oid)]
  if schema and catalog.stays_keyless(schema) then tables.treat_as_keyless(relation) end
end

--- Returns the current definition of a table, limited to the columns and rows that the publication includes.
---@param session connectors.postgres.session
---@param options table
---@param state connectors.changes.state?
---@param name string|integer A name or an OID.
---@return connectors.changes.table?
---@return string? message
---@return string? code
function M.find_table(session, options, state, name)
  local relation, message, code = tables.read_definition(session, name)
  if not relation then return nil, message, code end
  if type(name) ~= "string" then relation.name = M.table_name_of(state, relation.oid) or relation.name end
  tables.drop_included_keys(relation)
  ignore_added_primary_key(state, relation)
  if not options.publication then return relation end
  relation.leaves = nil
  return apply_publication_filters(session, options.publication, relation)
end

-- Finds a table that the option `tables` lists. If no table has that name now, finds the table that had it before.
-- Returns false if that table was dropped, and the source can continue without it.
local function find_listed_table(session, options, state, name, context)
  local relation, message, code = M.find_table(session, options, state, name)
  if relation or code ~= "ENOTFOUND" and code ~= "EINVAL" then return relation, message, code end
  if table_errors.set_aside(context, name, message, code) then return false end
  for known_name in pairs(state and state.known or {}) do
    local is_same <const> = known_name == name or known_name:sub(-#name - 1) == "." .. name
    if is_same and table_errors.is_paused(context, known_name) then return false end
  end
  for _, known_name in ipairs(state and state.tables or {}) do
    local schema = state.schemas[known_name]
    if schema and schema.listed == name then
      local renamed_table, reason, err_code = M.find_table(session, options, state, schema.oid)
      if err_code ~= "ENOTFOUND" then return renamed_table, reason, err_code end
      return table_errors.check(context, known_name, nil, message, code)
    end
  end
  return nil, message, code
end

-- Returns the tables that the option `tables` selects, and those that inherit from them, each under its own name.
local function listed_tables(session, options, state, context)
  local relations, seen = {}, {}
  local function add_once(relation)
    if not seen[relation.oid] then relations[#relations + 1], seen[relation.oid] = relation, true end
  end
  for _, name in ipairs(options.tables) do
    if not table_patterns.is_pattern(name) then
      local relation, message, code = find_listed_table(session, options, state, name, context)
      if relation == nil then return nil, message, code end
      if relation then
        relation.listed = name
        add_once(relation)
      end
    end
  end
  for _, parent in ipairs(relations) do -- The loop also visits the tables that it adds.
    local child_oids, message, code = query_oids(session, CHILD_TABLES_SQL:format(parent.oid))
    if not child_oids then return nil, message, code end
    for _, oid in ipairs(child_oids) do
      local child_table, reason, err_code = M.find_table(session, options, state, oid)
      if not child_table then return nil, ("%s (it inherits from %s)"):format(reason, parent.name), err_code end
      add_once(child_table)
    end
  end
  local all_tables <const>, message, code = matched_tables.add_matching_tables(session, options, relations)
  for _, relation in ipairs(all_tables or {}) do ignore_added_primary_key(state, relation) end
  return all_tables, message, code
end

local function published_tables(session, options, state)
  local oids, message, code = published_oids(session, options.publication)
  if oids == nil then return nil, message, code end
  if not oids or not oids[1] then
    return nil, ("the publication '%s' does not exist or contains no tables"):format(options.publication), "ENOTFOUND"
  end
  local relations = {}
  for i, oid in ipairs(oids) do
    relations[i], message, code = M.find_table(session, options, state, oid)
    if not relations[i] then return nil, message, code end
  end
  return relations
end

--- Returns the current definitions of the tables that the source reads.
---@param session connectors.postgres.session
---@param options table
---@param state connectors.changes.state? The stored state from earlier runs.
---@param context table?
---@return connectors.changes.table[]?
---@return string? message
---@return string? code
function M.list_tables(session, options, state, context)
  local is_valid, message, code = table_patterns.check(options)
  if not is_valid then return nil, message, code end
  if options.publication and options.tables then
    return nil, "publication and tables cannot both be set: the publication determines which tables are read", "EINVAL"
  end
  if options.publication then return published_tables(session, options, state) end
  if options.tables and options.tables[1] then return listed_tables(session, options, state, context) end
  return nil, 'tables is missing: list the tables to read, such as tables = { "orders" }', "EINVAL"
end

local function oid_set(oids)
  local is_listed = {}
  for _, oid in ipairs(oids) do is_listed[oid] = true end
  return is_listed
end

-- Returns whether a table is published, directly or through its partitions. Ignores partitions not yet in `schema`.
local function is_fully_published(relation, schema, is_published)
  if is_published[relation.oid] then return true end
  if not relation.is_partitioned then return false end
  local partitions = schema and schema.partitions or {}
  for _, leaf in ipairs(relation.leaves or {}) do
    if partitions[tostring(leaf.oid)] and not is_published[leaf.oid] then return false end
  end
  if relation.leaves then return true end
  for oid in pairs(partitions) do
    if is_published[tonumber(oid)] then return true end
  end
  return false
end

-- Returns a table's definition without the partitions that were dropped since they were listed, or false if the table
-- itself was dropped.
local function without_dropped(session, relation)
  local listed <const>, leaves <const> = { relation.oid }, relation.leaves and {}
  for i, leaf in ipairs(relation.leaves or {}) do listed[i + 1] = leaf.oid end
  local oids <const>, message <const>, code <const> =
    query_oids(session, ("select oid from pg_class where oid = any ('{%s}')"):format(table.concat(listed, ",")))
  if not oids then return nil, message, code end
  local exists <const> = oid_set(oids)
  for _, leaf in ipairs(relation.leaves or {}) do leaves[#leaves + 1] = exists[leaf.oid] and leaf or nil end
  return exists[relation.oid] and { oid = relation.oid, is_partitioned = relation.is_partitioned, leaves = leaves }
    or false
end

--- Returns the name of a wanted table that the publication does not contain, or false if it contains all of them. A
--- table that was dropped since it was listed is left to the next check of the catalog.
---@param session connectors.postgres.session
---@param state connectors.changes.state
---@param wanted_tables connectors.changes.table[]
---@return string|false|nil missing
---@return string? message
---@return string? code
function M.find_unpublished(session, state, wanted_tables)
  local oids, message, code = published_oids(session, state.publication)
  if oids == nil then return nil, message, code end
  local is_published = oid_set(oids or {})
  for _, relation in ipairs(wanted_tables) do
    local schema <const> = state.schemas[relation.name]
    if not is_fully_published(relation, schema, is_published) then
      local current <const>, failure <const>, failure_code <const> = without_dropped(session, relation)
      if current == nil then return nil, failure, failure_code end
      if current and not is_fully_published(current, schema, is_published) then return relation.name end
    end
  end
  return false
end

-- Returns the tables to publish. A keyless partitioned table is replaced by its partitions. If it were published
-- itself, a new partition would be too, but without REPLICA IDENTITY FULL, so PostgreSQL would reject updates to it.
local function tables_to_publish(relations)
  local members = {}
  for _, relation in ipairs(relations) do
    for _, member in ipairs(relation.leaves or { relation }) do members[#members + 1] = member end
  end
  return members
end

local function has_same_tables(oids, members)
  local is_published = oid_set(oids)
  for _, member in ipairs(members) do
    if not is_published[member.oid] then return false end
  end
  return #oids == #members
end

-- Returns the SQL that makes `members` the publication's only tables. It locks only the tables that it adds or drops.
local function publication_change_sql(session, name, members, exists)
  local rows, err = session:execute(PUBLICATION_TABLES_SQL:format(session:quote_text(name)))
  if not rows then return nil, errors.explain(err) end
  local old_members, added, dropped, sql = {}, {}, {}, {}
  for _, row in ipairs(rows) do old_members[tonumber(row[1])] = row[2] end
  for _, member in ipairs(members) do
    -- ONLY leaves out the child tables, which are checked separately.
    if not old_members[member.oid] then added[#added + 1] = "only " .. member.sql end
    old_members[member.oid] = nil
  end
  for _, quoted_name in pairs(old_members) do dropped[#dropped + 1] = "only " .. quoted_name end
  local quoted, added_list = session:quote_name(name), table.concat(added, ", ")
  if not exists then
    return ("create publication %s %swith (publish_via_partition_root = true)"):format(
      quoted, added[1] and ("for table %s "):format(added_list) or "")
  end
  if dropped[1] then sql[1] = ("alter publication %s drop table %s"):format(quoted, table.concat(dropped, ", ")) end
  if added[1] then sql[#sql + 1] = ("alter publication %s add table %s"):format(quoted, added_list) end
  return table.concat(sql, "; ")
end

-- Rolls back a denied change, and returns the SQL that a privileged user should run. It prefers a GRANT to having that
-- user create the publication, because only a publication's owner can add tables to it later.
local function roll_back_and_suggest_sql(session, sql)
  session:execute("rollback")
  local rows <const> = sql:find "^create" and session:execute [[select format('grant create on database %I to %I',
    current_database(), current_user) where not has_database_privilege(current_database(), 'create')]]
  return rows and rows[1] and rows[1][1] or sql
end

-- Changes the publication in a transaction. A table can be altered or replaced before the statements lock it, so the
-- result is checked again before it is committed.
local function change_publication(session, name, sql, relations)
  local ok, err = session:execute("begin; " .. sql)
  if not ok then
    local message, code = errors.explain(err)
    if err.state == "42501" then
      message = ("%s; ask a privileged user to run: %s"):format(message, roll_back_and_suggest_sql(session, sql))
    end
    local is_concurrent_change = err.state == "42710" or err.state == "42P01" or err.state == "42704"
    return nil, message, is_concurrent_change and "ECONFLICT" or code
  end
  local oids, message, code = published_oids(session, name)
  if oids == nil then return nil, message, code end
  ok, message, code = replica_identity.check(session, relations)
  if not ok and code ~= "EINVAL" then return nil, message, code end
  if not ok or not has_same_tables(oids or {}, tables_to_publish(relations)) then
    return nil, ("the tables changed while the publication %s was being updated"):format(name), "ECONFLICT"
  end
  return session:query("commit")
end

-- Attributes a denied change to a new table that the user does not own, unless the user owns none of the tables.
local function blame_foreign_table(session, context, relations, published, message)
  local owned <const> = query_oids(session, "select oid from pg_class where pg_has_role(relowner, 'usage') "
    .. "and relkind in ('r', 'p')")
  local is_owned <const>, is_published <const>, owns_any = oid_set(owned or {}), oid_set(published), false
  local culprit ---@type string?
  for _, relation in ipairs(relations) do
    owns_any = owns_any or is_owned[relation.oid]
    if not is_owned[relation.oid] and not is_published[relation.oid] then culprit = culprit or relation.name end
  end
  if not (owns_any and culprit) then return nil, message, "EDENIED" end
  return table_errors.check(context, culprit, nil, message, "EDENIED")
end

--- Creates the publication, or updates its list of tables.
---@param session connectors.postgres.session
---@param options table
---@param name string
---@param relations connectors.changes.table[] Tables that have passed the check in replica_identity.lua.
---@param context table?
---@return true?
---@return string? message
---@return string? code
function M.create_or_update(session, options, name, relations, context)
  if options.publication then return true end
  local oids, message, code = published_oids(session, name)
  if oids == nil then return nil, message, code end
  local publication_tables = tables_to_publish(relations)
  if oids and has_same_tables(oids, publication_tables) then return true end
  local sql, ok
  sql, message, code = publication_change_sql(session, name, publication_tables, oids)
  if not sql then return nil, message, code end
  ok, message, code = change_publication(session, name, sql, relations)
  if not ok then session:execute("rollback") end
  if code == "EDENIED" then return blame_foreign_table(session, context, relations, oids or {}, message) end
  return ok, message, code
end

return M
