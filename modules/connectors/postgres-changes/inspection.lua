-- Describes the source's tables and positions for `mycorrizal workflow verify`. It changes nothing on the server.

local initial_copy <const> = require "connectors.postgres-changes.initial_copy"
local publication <const> = require "connectors.postgres-changes.publication"
local setup <const> = require "connectors.postgres-changes.setup"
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
  local descriptions = {}
  for i, relation in ipairs(relations) do
    descriptions[i] = {
      name = relation.name, from = tables.from_sql(relation), filter = relation.filter,
      columns = column_names(relation.columns), keys = column_names(relation.keys),
    }
  end
  return {
    engine = "postgres", session = session, tables = descriptions, mark = current_lsn, has_passed = has_reached_lsn,
    is_copying = function(positions, name)
      local position = initial_copy.latest_position(positions, name)
      if position then return not position.done end
      return options.copy and not (positions[setup.PART] or {}).skips_copies
    end,
  }
end

return M
