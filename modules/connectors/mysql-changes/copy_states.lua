-- Tracks which tables are consistent in the destinations. A chunk of a copy can include changes that the log delivers
-- only later, so its table is *ahead* until the log has been read that far.

local deep_equal <const> = require "mycorrizal.util.deep_equal"
local gtid <const> = require "connectors.mysql-changes.gtid"
local positions <const> = require "connectors.mysql-changes.positions"
local server_status <const> = require "connectors.mysql-changes.server_status"

local M <const> = {}

--- Returns whether a copy of a table is unfinished or requested.
---@param handle connectors.binlog.handle
---@param name string
---@param only_resync boolean? Consider only a resync whose truncate record has not been delivered.
---@return boolean
function M.awaits_copy(handle, name, only_resync)
  for _, request in ipairs(handle.registry.requests) do
    for _, requested in ipairs(request.number > handle.applied_request and request.names or {}) do
      if requested == name and (request.is_resync or not only_resync) then return true end
    end
  end
  local table_copy <const> = positions.find_copy(handle.copies, name)
  return table_copy ~= nil and (table_copy.is_resync or not only_resync)
end

--- Notes that no table is ahead any more, if the log has been read far enough.
---@param handle connectors.binlog.handle
function M.catch_up(handle)
  if handle.copied_gtids and handle.stream.decoder:progress() == 0
    and gtid.contains(handle.stream:gtids(), gtid.parse(handle.copied_gtids)) then
    handle.copied_gtids, handle.ahead = nil, {}
  end
end

--- Notes that the batch has received rows of a copy.
---@param handle connectors.binlog.handle
---@param copy connectors.binlog.copy The copy before those rows.
---@param is_exact boolean The rows are those at the current point of the log.
function M.add_chunk(handle, copy, is_exact)
  M.catch_up(handle)
  handle.unfinished[copy.name] = copy.rows and "begun" or "new"
  if is_exact then return end
  handle.copied_gtids, handle.ahead[copy.name] = server_status.executed_gtids(handle.control), true
end

-- Returns whether a table's rows are usable although a cascade has made another copy necessary. Frequent cascades could
-- otherwise prevent each copy from becoming visible. Outdated rows could violate a unique index, however.
local function is_usable_until_copied(handle, copy)
  local tbl <const> = handle.tables[copy.name]
  return copy.is_cascade and copy.must_empty and tbl and not tbl.definition:find "\n  UNIQUE KEY "
end

-- Returns the states of the tables that are not "done" now.
local function find_unfinished(handle)
  local states <const> = {}
  for name in pairs(handle.ahead) do states[name] = "begun" end
  for _, copy in ipairs(handle.copies) do
    if copy.rows or not is_usable_until_copied(handle, copy) then states[copy.name] = copy.rows and "begun" or "new" end
  end
  for _, request in ipairs(handle.registry.requests) do
    for _, name in ipairs(request.number > handle.applied_request and request.names or {}) do states[name] = "new" end
  end
  return states
end

local function states_of_batch(handle, at_start, at_end)
  local states <const> = {}
  for name in pairs(handle.tables) do states[name] = at_start[name] or "done" end
  for _, copy in ipairs(handle.copies) do states[copy.name] = at_start[copy.name] or "done" end
  for name, state in pairs(at_end) do
    if state == "new" or states[name] == "done" then states[name] = state end
  end
  return deep_equal(states, handle.copy_states) and handle.copy_states or states
end

--- Begins the first batch after a position.
---@param handle connectors.binlog.handle
---@param position connectors.binlog.position
function M.start(handle, position)
  handle.copied_gtids, handle.ahead = nil, {}
  M.include(handle, position)
  handle.unfinished = find_unfinished(handle)
end

--- Adds the tables that are ahead at a position.
---@param handle connectors.binlog.handle
---@param position connectors.binlog.position
function M.include(handle, position)
  handle.copied_gtids = handle.copied_gtids or position.copied
  for name in pairs(position.ahead or {}) do handle.ahead[name] = true end
end

--- Sets `handle.copy_states` for the batch that is about to be delivered, and begins the next batch.
---@param handle connectors.binlog.handle
function M.end_batch(handle)
  local unfinished <const> = find_unfinished(handle)
  handle.copy_states, handle.unfinished = states_of_batch(handle, handle.unfinished, unfinished), unfinished
end

--- Returns whether the destinations need a batch, even an empty one, to learn the current states.
---@param handle connectors.binlog.handle
---@return boolean
function M.has_changed(handle)
  M.catch_up(handle)
  local unfinished <const> = find_unfinished(handle)
  return states_of_batch(handle, unfinished, unfinished) ~= handle.copy_states
end

return M
