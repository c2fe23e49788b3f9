-- Protects the application when the workflow stops. A published table can lose its replica identity, for example when
-- its primary key is dropped, and PostgreSQL then rejects the application's updates and deletes. A stopped workflow
-- would leave the table in that state, so the source removes the table from its own publication.

local errors <const> = require "connectors.postgres.errors"
local publication <const> = require "connectors.postgres-changes.publication"
local replica_identity <const> = require "connectors.postgres-changes.replica_identity"
local stored_state <const> = require "connectors.postgres-changes.stored_state"

local M <const> = {}

-- Selects the publication's members that lack a replica identity, each with the partitioned table that it belongs to.
local WITHOUT_IDENTITY_SQL <const> = [[select m.oid, coalesce(pg_partition_root(m.oid)::oid, m.oid),
  format('%%I.%%I', n.nspname, m.relname)
from pg_publication p join pg_publication_rel r on r.prpubid = p.oid join pg_class m on m.oid = r.prrelid
  join pg_namespace n on n.oid = m.relnamespace
where p.pubname = %s and exists (
  select from (select m.oid union select relid from pg_partition_tree(m.oid)) tree join pg_class c on c.oid = tree.oid
  where c.relkind = 'r' and c.relreplident <> 'f' and not exists (
    select from pg_index i where i.indrelid = c.oid and i.indisvalid and i.indimmediate
      and case c.relreplident when 'd' then i.indisprimary when 'i' then i.indisreplident end))
order by m.oid]]

-- Adds the tables to `state.unpublished`. Their changes are lost, so the next start copies them instead of failing.
local function store_unpublished_tables(handle, state, rows)
  if not handle.options.copy then return true end
  for _, row in ipairs(rows) do
    local name = publication.table_name_of(state, tonumber(row[1]))
      or publication.table_name_of(state, tonumber(row[2]))
    if name then state.unpublished[name] = true end
  end
  return handle.context.remember(state)
end

--- Checks that tables still have a replica identity, and sets it if the `keyless` option allows that.
---@param handle connectors.changes.handle
---@param relations connectors.changes.table[]
---@return true?
---@return string? message
---@return string? code
function M.ensure_replica_identity(handle, relations)
  local warnings, keyless, code = replica_identity.check(handle.control, relations, handle.options.keyless == "alter")
  if not warnings then return nil, keyless, code end
  return replica_identity.set_identity_full(handle.control, keyless, { log = handle.context.log })
end

local function unpublish_tables(handle, state)
  local session = handle.control
  local sql <const> = WITHOUT_IDENTITY_SQL:format(session:quote_text(state.publication))
  local rows, err = session:execute(sql)
  if rows and rows[1] and handle.options.keyless == "alter" and handle.tables then
    local is_repaired <const>, message = M.ensure_replica_identity(handle, handle.tables)
    if not is_repaired then handle.context.log("warn", message) end
    rows, err = session:execute(sql)
  end
  if not rows then return nil, errors.explain(err) end
  if not rows[1] then return true end
  local ok, message = store_unpublished_tables(handle, state, rows)
  if not ok then return nil, message end
  for _, row in ipairs(rows) do
    ok, err = session:execute(("alter publication %s drop table only %s"):format(
      session:quote_name(state.publication), row[3]))
    if not ok then return nil, errors.explain(err) end
    handle.context.log("warn", ("%s has lost its replica identity, so it was removed from the publication %s to let "
      .. "the application update it"):format(row[3], state.publication))
  end
  return true
end

--- Repairs or unpublishes the tables without a replica identity. Call this function when the workflow stops.
---@param handle connectors.changes.handle
function M.repair_or_unpublish(handle)
  if handle.context.dry or handle.options.publication then return end
  local state = handle.state or stored_state.load(handle.context)
  if not state or state.publication ~= state.slot or not (handle.control and handle.control:is_alive()) then return end
  local ok, message = unpublish_tables(handle, state)
  if ok then return end
  handle.context.log("warn", ("cannot remove tables without a replica identity from the publication %s: %s"):format(
    state.publication, message))
end

--- Repairs or unpublishes the tables that lack a replica identity, if `code` is an error that stops the workflow.
---@param handle connectors.changes.handle
---@param code string?
function M.repair_if_fatal(handle, code)
  if code == "EINVAL" or code == "ENOTSUP" then M.repair_or_unpublish(handle) end
end

return M
