-- Tells a table's definition at the point of the binary log that is being read. The server's catalog can be newer, and
-- a run can resume from an older position than the stored state, so the registry holds the last few versions of each
-- definition. A version was either read from the catalog, or derived from a statement in the log.

local catalog <const> = require "connectors.mysql-changes.catalog"
local deep_equal <const> = require "mycorrizal.util.deep_equal"
local gtid <const> = require "connectors.mysql-changes.gtid"
local merge_tables <const> = require "mycorrizal.connector.merge_tables"
local server_status <const> = require "connectors.mysql-changes.server_status"
local table_definition <const> = require "connectors.mysql-changes.table_definition"

local M <const> = {}

local VERSIONS_MAX <const> = 4

---@class connectors.binlog.version
---@field gtid string The transactions that precede the version.
---@field is_derived boolean? The version results from the statement that follows those transactions.
---@field definition connectors.binlog.definition? It is nil if the statement's result is unknown.

local function delivered_gtids(handle)
  return handle.stream and handle.stream:gtids() or gtid.parse(handle.position.gtid)
end

local function add_version(handle, name, version)
  local versions <const> = handle.registry.definitions[name] or {}
  table.insert(versions, version)
  if #versions > VERSIONS_MAX then table.remove(versions, 1) end
  handle.registry.definitions[name], handle.is_unsaved = versions, true
end

-- Returns the latest version that the log has reached, and the latest version from the catalog.
local function find_versions(handle, name)
  local delivered <const>, current, current_gtids, newest = delivered_gtids(handle), nil, {}, nil
  for _, version in ipairs(handle.registry.definitions[name] or {}) do
    local gtids <const> = gtid.parse(version.gtid)
    local is_superseded <const> = current and current.is_derived and not version.is_derived
      and gtid.contains(current_gtids, gtids)
    if gtid.contains(delivered, gtids) and gtid.contains(gtids, current_gtids) and not is_superseded then
      current, current_gtids = version, gtids
    end
    if not version.is_derived then newest = version end
  end
  return current, newest
end

--- Returns a table's definition, and whether it is exact. If not, it is a later one. Returns nil for a table that the
--- source does not follow.
---@param handle connectors.binlog.handle
---@param name string
---@return connectors.binlog.definition?
---@return boolean is_exact
function M.find(handle, name)
  local current <const>, newest <const> = find_versions(handle, name)
  if current and current.definition then return current.definition, true end
  return newest and newest.definition, false
end

--- Records the result of the statement that is being read.
---@param handle connectors.binlog.handle
---@param name string
---@param definition connectors.binlog.definition? Nil if it is unknown.
function M.derive(handle, name, definition)
  local current <const> = find_versions(handle, name)
  if current and definition and deep_equal(current.definition, definition) then return end
  add_version(handle, name, { gtid = gtid.format(handle.stream:gtids()), is_derived = true, definition = definition })
end

--- Records the definition that the catalog has now.
---@param handle connectors.binlog.handle
---@param name connectors.binlog.name|connectors.binlog.table
---@param create_sql string? The table's SHOW CREATE TABLE, if the caller has read it.
function M.read(handle, name, create_sql)
  local full_name <const> = catalog.full_name(name)
  local sql <const> = create_sql or catalog.show_create_table(handle.control, name)
  local definition <const> = merge_tables(table_definition.parse(sql, name.database), { collations = name.collations })
  local current <const>, newest <const> = find_versions(handle, full_name)
  local is_pending <const> = newest and not gtid.contains(delivered_gtids(handle), gtid.parse(newest.gtid))
  local latest <const> = is_pending and newest or current
  if latest and deep_equal(latest.definition, definition) then return end
  local gtids <const> = server_status.executed_gtids(handle.control)
  -- The version applies from `gtids` on, so they must not include a statement that has changed the table again.
  if catalog.show_create_table(handle.control, name) ~= sql then return M.read(handle, name) end
  add_version(handle, full_name, { gtid = gtids, definition = definition })
end

--- Removes the versions that result from statements after a position, which the source is about to read again.
---@param handle connectors.binlog.handle
---@param position connectors.binlog.position
function M.rewind(handle, position)
  local delivered <const> = gtid.parse(position.gtid)
  for _, versions in pairs(handle.registry.definitions) do
    for i = #versions, 1, -1 do
      local has_passed <const> = gtid.contains(delivered, gtid.parse(versions[i].gtid))
        and (position.events or versions[i].gtid ~= position.gtid)
      if versions[i].is_derived and not has_passed then table.remove(versions, i) end
    end
  end
end

return M
