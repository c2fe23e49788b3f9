-- Tells destinations how far each table's copy had got at the start of a batch (see connector/shadow_tables.lua). A
-- copy is done when its last rows have been delivered, and the stream has reached the WAL location at which they were
-- current. For a table with a key, the stream is there first. A table without a key is ahead of it for a while.

local deep_equal <const> = require "mycorrizal.util.deep_equal"
local initial_copy <const> = require "connectors.postgres-changes.initial_copy"
local merge_tables <const> = require "mycorrizal.connector.merge_tables"

local M <const> = {}

---@class connectors.changes.copy_states
---@field reported table<string, myco.copy_state>? The states that were returned with the last batch.
---@field positions table<string, table> The positions of the table copies after that batch.
---@field stream table The position of the stream after that batch.
---@field idle_round integer? The value of `state.round` for which all copies are done.

---@param handle connectors.changes.handle
---@return connectors.changes.copy_states
function M.new(handle) return { positions = merge_tables(handle.delivered), stream = handle.position } end

local function state_of(handle, name)
  local states <const>, part <const> = handle.copy_states, initial_copy.position_key(handle.state, name)
  if not part then return "done" end
  local position <const> = states.positions[part] or { offset = 0 }
  if not position.done then
    for _, stop in ipairs(handle.context.stops[part] or {}) do
      if stop.done or stop.offset > 0 then return "begun" end
    end
    return position.offset > 0 and "begun" or "new"
  end
  if states.stream.offset < (position.lsn or 0) then return "begun" end
  local was_unfinished <const> = states.reported and states.reported[name] ~= "done"
  return was_unfinished and (states.stream.change or 0) > 0 and "begun" or "done" -- It must not split a transaction.
end

local function current_states(handle)
  local states <const>, result <const>, is_idle = handle.copy_states, {}, true
  if states.idle_round == handle.state.round then return states.reported, true end
  for _, name in ipairs(handle.state.tables) do
    result[name] = state_of(handle, name)
    is_idle = is_idle and result[name] == "done"
  end
  return deep_equal(result, states.reported) and states.reported or result, is_idle
end

--- Determines the states for a batch that is about to be returned.
---@param handle connectors.changes.handle
---@param part string
function M.update(handle, part)
  local states <const> = handle.copy_states
  local reported <const>, is_idle <const> = current_states(handle)
  states.reported, states.idle_round = reported, is_idle and handle.state.round or nil
  states.positions[part], states.stream = handle.delivered[part], handle.position
end

--- Returns whether destinations have been told that all copies are done.
---@param handle connectors.changes.handle
---@return boolean
function M.are_all_done(handle) return handle.copy_states.idle_round == handle.state.round end

--- Returns whether the next batch would report other states, or that all are done.
---@param handle connectors.changes.handle
---@return boolean
function M.have_changed(handle)
  local states <const>, is_idle <const> = current_states(handle)
  return states ~= handle.copy_states.reported or is_idle and not M.are_all_done(handle)
end

return M
