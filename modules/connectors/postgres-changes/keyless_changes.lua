-- Tells the decoder which changes of tables without a key to deliver (see also keyless_copy.lua). If such a table is
-- partitioned, its partitions are published instead (publication.lua), and their changes get the table's name here. A
-- new partition's changes are ignored until the source has published and accepted it.

local errors <const> = require "connectors.postgres.errors"
local initial_copy <const> = require "connectors.postgres-changes.initial_copy"
local key_changes <const> = require "connectors.postgres-changes.key_changes"
local replica_identity <const> = require "connectors.postgres-changes.replica_identity"
local superseded_changes <const> = require "connectors.postgres-changes.superseded_changes"
local table_errors <const> = require "mycorrizal.connector.table_errors"

local M <const> = {}

--- Tells the decoder about a table that the replication stream has described, and which of its changes to skip.
---@param handle connectors.changes.handle
---@param relation connectors.changes.table
function M.register_table(handle, relation)
  local part_name = initial_copy.position_key(handle.state, relation.name)
  local position = part_name and handle.delivered[part_name]
  relation.copied = position and position.snapshot and position or superseded_changes.snapshot_of(handle, relation.name)
  relation.awaits_copy = key_changes.skips_changes(handle, relation.name)
  for _, copy in ipairs(handle.copies) do
    if copy.table.oid == (relation.root or relation.oid) and copy.table.keyless then relation.awaits_copy = true end
  end
  handle.streamed[relation.oid] = relation
  handle.decoder:define(handle.batch, relation)
end

--- Registers a table with the decoder again. Call it when the table's copy has finished or its key may have changed.
---@param handle connectors.changes.handle
---@param oid integer
function M.register_again(handle, oid)
  for _, relation in pairs(handle.streamed) do
    if (relation.root or relation.oid) == oid then M.register_table(handle, relation) end
  end
end

--- If `relation` is a known partition of a keyless table, links it to that table and returns the table's name.
---@param handle connectors.changes.handle
---@param relation connectors.changes.table
---@return string?
function M.link_partition(handle, relation)
  if handle.options.publication then return nil end
  for name, schema in pairs(handle.state.schemas) do
    if schema.partitions and schema.partitions[tostring(relation.oid)] then
      -- If the parent table is published, changes carry its OID, so this partition needs no link to it.
      if relation.after == schema.oid then return nil end
      relation.root, relation.keyless = schema.oid, schema.key == ""
      for i, column in ipairs(relation.keyless and relation.columns or {}) do column.key = i end
      return name
    end
  end
end

--- Removes from `schema` the partitions that are not in the publication yet, so that the next check sees them as new.
---@param schema connectors.changes.schema
---@param relation connectors.changes.table
function M.omit_unpublished(schema, relation)
  if not relation.leaves then return end
  local is_published = {}
  for _, leaf_partition in ipairs(relation.leaves) do is_published[tostring(leaf_partition.oid)] = true end
  for oid, partition in pairs(schema.partitions or {}) do
    if partition.file ~= "0" and not is_published[oid] then schema.partitions[oid] = nil end
  end
end

--- Returns whether a keyless table has gained or lost partitions. If so, the change decoder needs the new list.
---@param before connectors.changes.schema
---@param current connectors.changes.schema
---@return boolean
function M.has_changed_partitions(before, current)
  if current.key ~= "" or not current.partitions then return false end
  for oid in pairs(current.partitions) do
    if not before.partitions[oid] then return true end
  end
  for oid in pairs(before.partitions) do
    if not current.partitions[oid] then return true end
  end
  return false
end

-- Returns whether a partition may have rows, judging by its file size. Locks it first, to wait for pending commits.
local function has_rows(session, leaf_partition)
  local rows, err = session:execute(("%slock table only %s in share mode; select pg_relation_size(%d::oid) > 0"):format(
    replica_identity.SHORT_LOCK_TIMEOUT_SQL, leaf_partition.sql, leaf_partition.oid))
  if rows then return rows[1][1] ~= "f" end
  if err.state == "55P03" or err.state == "42P01" then return true end
  return nil, errors.explain(err)
end

--- Schedules a copy of each keyless table that has a new partition with rows. Call it after publishing the partitions.
---@param handle connectors.changes.handle
---@param state connectors.changes.state The next version of `handle.state`.
---@param relations connectors.changes.table[]
---@param log table[] Receives { level, text }.
---@return true?
---@return string? message
---@return string? code
function M.accept_partition_changes(handle, state, relations, log)
  for _, relation in ipairs(relations) do
    local old_schema, new_schema = handle.state.schemas[relation.name], state.schemas[relation.name]
    if new_schema then M.omit_unpublished(new_schema, relation) end
    for _, leaf_partition in ipairs(new_schema and relation.leaves or {}) do
      local oid = tostring(leaf_partition.oid)
      local is_new = new_schema.partitions[oid] and not (old_schema.partitions[oid] and old_schema.partitions[oid].file)
      local is_ignored = new_schema.partitions[oid] and handle.options.partitions == "ignore"
      local may_have_rows, message, code = false, nil, nil
      if is_new then may_have_rows, message, code = has_rows(handle.control, leaf_partition) end
      if may_have_rows == nil then return nil, message, code end
      local reason = ("the new partition %s of %s received rows before it was published")
        :format(leaf_partition.sql, relation.name)
      if may_have_rows and is_ignored then
        return table_errors.check(handle.context, relation.name, nil, reason .. ". The table has no key, so only a "
          .. 'complete copy can add them: set partitions = "copy". The copy removes the rows of dropped partitions '
          .. "from the destinations", "EINVAL")
      elseif may_have_rows then
        initial_copy.schedule_copy(state, relation.name, true)
        state.round = state.round + 1
        table.insert(log, { "info", reason .. "; the table is copied again" })
        break
      end
    end
  end
  return true
end

return M
