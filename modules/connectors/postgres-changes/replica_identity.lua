-- Checks that tables are safe to publish. PostgreSQL accepts a table without a usable replica identity in a
-- publication, and then rejects every UPDATE and DELETE that the application runs on it.

local errors <const> = require "connectors.postgres.errors"
local json <const> = require "mycorrizal.json"
local table_errors <const> = require "mycorrizal.connector.table_errors"

local M <const> = {}

M.OPTIONS = {
  keyless = {
    type = "string", default = "stop", choices = { "stop", "alter" },
    doc = "what to do with a table that has neither a primary key nor another replica identity. 'alter' runs ALTER "
      .. "TABLE … REPLICA IDENTITY FULL on the table",
  },
}

--- Sets a short lock timeout, because the application's queries wait behind a lock request. The source retries later.
M.SHORT_LOCK_TIMEOUT_SQL = "set local lock_timeout = '200ms'; "

--- The condition that the index `i` of the table `c` has no generated column, which PostgreSQL would not publish.
M.IS_PUBLISHED_INDEX = [[not exists (select from pg_attribute g
  where g.attrelid = c.oid and g.attgenerated <> '' and g.attnum = any ((i.indkey::int2[])[0:i.indnkeyatts - 1]))]]

-- Selects each table and then all its partitions, with the columns of the index that identifies their rows.
local TABLES_AND_PARTITIONS_SQL <const> = [[
with recursive tree(root, oid) as (
  select oid, oid from unnest('{%s}'::oid[]) oid union all
  select tree.root, i.inhrelid from tree join pg_inherits i on i.inhparent = tree.oid
    join pg_class c on c.oid = i.inhrelid and c.relispartition)
select tree.root, json_strip_nulls(json_build_object('oid', c.oid::int8, 'name', n.nspname || '.' || c.relname,
  'sql', format('%%I.%%I', n.nspname, c.relname), 'kind', c.relkind, 'identity', c.relreplident,
  'is_logged', c.relpersistence = 'p', 'is_deferrable', not i.indimmediate,
  'key', array(select attname from pg_attribute
    where attrelid = c.oid and attnum = any ((i.indkey::int2[])[0:i.indnkeyatts - 1])),
  'generated', array(select attname from pg_attribute
    where attrelid = c.oid and attgenerated <> '' and not attisdropped)))
from tree join pg_class c on c.oid = tree.oid join pg_namespace n on n.oid = c.relnamespace
  left join pg_index i on i.indrelid = c.oid and i.indisvalid
    and case c.relreplident when 'i' then i.indisreplident else i.indisprimary end and ]] .. M.IS_PUBLISHED_INDEX .. [[

order by c.oid <> tree.root, c.oid]]

local OTHER_INDEX_ADVICE <const> = "create a unique index on other NOT NULL columns and run: alter table %s replica "
  .. "identity using index INDEX_NAME"

local function contains(list, value)
  for _, item in ipairs(list) do
    if item == value then return true end
  end
  return false
end

local function deferrable_key_message(member)
  return ("the primary key of %s is deferrable, so it does not identify a row while a transaction runs. Make the key "
    .. "not deferrable, or " .. OTHER_INDEX_ADVICE):format(member.name, member.sql)
end

local function generated_column_problem(member, version)
  if member.identity ~= "f" and not member.needs_full or not member.generated[1] or version < 180000 then return nil end
  return ("%s uses replica identity full and has the generated column %s: PostgreSQL rejects updates and deletes on "
    .. "such a table once it is published. Give the table a primary key without generated columns, and run: alter "
    .. "table %s replica identity default"):format(member.name, member.generated[1], member.sql)
end

local function find_storage_problem(member)
  if member.kind == "f" then
    return ("the partition %s is a foreign table, whose changes PostgreSQL does not publish: list the other partitions "
      .. "instead of the partitioned table"):format(member.name)
  end
  if member.is_logged or member.kind == "p" then return nil end
  return ("%s is unlogged, so PostgreSQL does not publish its changes. Run: alter table %s set logged"):format(
    member.name, member.sql)
end

-- Returns an error message if a partition's replica identity lacks a key column of its parent, which the records need.
local function find_partition_key_problem(member, root)
  if member.identity == "f" or not member.key[1] then return nil end
  for _, name in ipairs(root.key) do
    if not contains(member.key, name) then
      return ("the replica identity of the partition %s lacks the key column %s of %s. Run: alter table %s replica "
        .. "identity full"):format(member.name, name, root.name, member.sql)
    end
  end
end

local function find_replication_problem(member, root, version, members_by_oid)
  local problem = find_storage_problem(member) or generated_column_problem(member, version)
  if problem then return problem end
  if member.is_deferrable and member.identity ~= "f" then return deferrable_key_message(member) end
  if member == root then return nil end
  if members_by_oid[member.oid] then
    return ("%s is a partition of %s, whose changes include it: list only one of them"):format(member.name, root.name)
  end
  return find_partition_key_problem(member, root)
end

-- Returns a map from each table's OID to a list of the table and its partitions.
local function read_tables_and_partitions(session, relations)
  local oids, members = {}, {}
  for i, relation in ipairs(relations) do oids[i], members[relation.oid] = relation.oid, {} end
  local rows, err = session:execute(TABLES_AND_PARTITIONS_SQL:format(table.concat(oids, ",")))
  if not rows then return nil, errors.explain(err) end
  for _, row in ipairs(rows) do table.insert(members[tonumber(row[1])], (json.decode(row[2]))) end
  return members
end

local function reject_keyless(members)
  local names, statements = {}, {}
  for i, member in ipairs(members) do
    names[i], statements[i] = member.name, ("alter table %s replica identity full;"):format(member.sql)
  end
  return nil, ("there is no primary key in %s that serves as the replica identity: PostgreSQL rejects updates and "
    .. 'deletes on a published table without one. Add a primary key, or set keyless = "alter" to let the workflow '
    .. "run: %s"):format(
    table.concat(names, ", "), table.concat(statements, " ")), "EINVAL"
end

-- Returns a warning if a table with REPLICA IDENTITY FULL has a deferrable key, or is partitioned and has no key.
local function find_identity_warning(root, relation)
  if root.identity ~= "f" then return nil end
  if root.is_deferrable then
    return deferrable_key_message(root) .. ". Until then, a transaction that gives two rows the same key can lose one "
      .. "of them in the destinations"
  end
  if root.kind ~= "p" or root.key[1] or relation.leaves then return nil end
  return ("%s has no primary key, and new partitions do not inherit replica identity full. Set it on each new "
    .. "partition, or PostgreSQL rejects updates and deletes there"):format(root.name)
end

-- Returns whether a table needs replica identity full. All partitions of a keyless table do, even if they have keys.
local function needs_full_identity(member, root)
  return member.identity == "n" or member.identity ~= "f" and not (member.key[1] and root.key[1])
end

--- Checks the tables' replica identity. Without one, a published table rejects updates, or its changes identify no row.
---@param session connectors.postgres.session
---@param relations connectors.changes.table[]
---@param may_alter boolean? Accept the tables that only lack replica identity full.
---@return string[]? warnings
---@return any keyless The tables for set_full(), or an error message.
---@return string? code
function M.check(session, relations, may_alter)
  local members_by_oid, message, code = read_tables_and_partitions(session, relations)
  if not members_by_oid then return nil, message, code end
  local keyless_tables, warnings = {}, {}
  for _, relation in ipairs(relations) do
    local members = members_by_oid[relation.oid]
    for _, member in ipairs(members) do
      local is_intermediate = member.kind == "p" and (member ~= members[1] and not members_by_oid[member.oid]
        or member == members[1] and relation.leaves)
      if not is_intermediate then
        member.needs_full, member.root = needs_full_identity(member, members[1]), relation.name
        local problem = find_replication_problem(member, members[1], session:version(), members_by_oid)
        if problem then return nil, problem, "EINVAL" end
        if member.needs_full then table.insert(keyless_tables, member) end
      end
    end
    warnings[#warnings + 1] = members[1] and find_identity_warning(members[1], relation)
  end
  if keyless_tables[1] and not may_alter then return reject_keyless(keyless_tables) end
  return warnings, keyless_tables
end

--- Sets replica identity full on the tables that check() has returned, each in its own transaction.
---@param session connectors.postgres.session
---@param keyless { name: string, sql: string, root: string }[]
---@param context table
---@return true?
---@return string? message
---@return string? code
function M.set_identity_full(session, keyless, context)
  for _, member in ipairs(keyless) do
    local ok, err = session:execute(
      ("%salter table only %s replica identity full"):format(M.SHORT_LOCK_TIMEOUT_SQL, member.sql))
    if not ok then
      local message, code = errors.explain(err)
      return table_errors.check(context, member.root, nil,
        ("cannot set replica identity full on %s: %s"):format(member.name, message),
        code == "ENOTFOUND" and "ECONFLICT" or code)
    end
    context.log("info", ("set replica identity full on %s"):format(member.name))
  end
  return true
end

return M
