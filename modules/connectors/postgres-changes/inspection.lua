-- Describes the source's tables and positions for `mycorrizal workflow verify`. It changes nothing on the server.

local describe <const> = require "connectors.postgres.describe"
local initial_copy <const> = require "connectors.postgres-changes.initial_copy"
local publication <const> = require "connectors.postgres-changes.publication"
local setup <const> = require "connectors.postgres-changes.setup"
local stored_state <const> = require "connectors.postgres-changes.stored_state"
local tables <const> = require "connectors.postgres-changes.tables"

local M <const> = {}

local function column_names(columns)
  local names = {}
  for i, column in ipairs(columns) do names[i] = column.name end
  return names
end

local function current_lsn(session) return session:query_lsn "pg_current_wal_lsn()" end

local function has_reached_lsn(positions, lsn)
  return positions[setup.PART] ~= nil and positions[setup.PART].offset >= lsn
end

local OLDEST_LSN_SQL <const> = [[select pg_wal_lsn_diff(min(confirmed_flush_lsn), '0/0') from pg_replication_slots
  where database = current_database() and wal_status <> 'lost' and %s]]

-- Reads the slots first, because a running workflow advances its slot after its positions. The end of a default slot
-- name depends on the workflow's stored state, which is not available here.
local function has_gap(session, options, context, read_positions)
  local rows <const>, message = session:query(OLDEST_LSN_SQL:format(
    options.slot and "slot_name = " .. session:quote_text(options.slot)
      or ("starts_with(slot_name, %s)"):format(session:quote_text(stored_state.slot_prefix(context)))))
  if not rows then return nil, message end
  local position <const> = read_positions()[setup.PART]
  return position ~= nil and (not rows[1][1] or tonumber(rows[1][1]) > position.offset)
end

--- Describes the source's tables and positions, for its inspect() function. The caller closes the session.
---@param session connectors.postgres.session
---@param options table
---@param context table
---@return table?
---@return string? message
---@return string? code
function M.new(session, options, context)
  local relations, message, code = publication.list_tables(session, options, nil, context)
  if not relations then return nil, message, code end
  local descriptions, oids = {}, {}
  for i, relation in ipairs(relations) do oids[i] = relation.oid end
  local schemas
  schemas, message, code = describe.describe_tables(session, oids, true)
  if not schemas then return nil, message, code end
  for i, relation in ipairs(relations) do
    descriptions[i] = {
      name = relation.name, from = tables.from_sql(relation), filter = relation.filter,
      columns = column_names(relation.columns), keys = column_names(relation.keys), description = schemas[relation.oid],
    }
  end
  return {
    engine = "postgres", session = session, tables = descriptions, mark = current_lsn, has_passed = has_reached_lsn,
    has_gap = function(read_positions) return has_gap(session, options, context, read_positions) end,
    is_copying = function(positions, name)
      local position = initial_copy.latest_position(positions, name)
      if position then return not position.done end
      return options.copy and not (positions[setup.PART] or {}).skips_copies
    end,
  }
end

return M
