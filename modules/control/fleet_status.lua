-- Reads the state of all daemons and rollouts for the metrics module.

local fleets <const> = require "mycorrizal.fleet.daemon_registry"
local task <const> = require "mycorrizal.task"

local M <const> = {}

local function read(node)
  local names <const>, failure = node:inspect "septum_names"
  if not names then return nil, failure end
  local exists = false
  for _, septum in ipairs(names) do exists = exists or septum.name == "_fleet" end
  if not exists then return { daemons = {}, rollouts = {} } end -- A scrape must not create the septum.
  local fleet <const>, message = fleets.open(node)
  if not fleet then return nil, message end
  local rollouts <const> = {}
  for i, found in ipairs(fleet:rollouts()) do rollouts[i] = { name = found.name, state = found.rollout.state } end
  return { daemons = fleet:list(), rollouts = rollouts }
end

--- Returns the daemons and rollouts, or nil and the reason. Call it in a task.
---@param node myco.node
---@return metrics.fleet?
---@return string? message
function M.read(node)
  local ok <const>, found <const>, message <const> = pcall(read, node) -- A scan raises when a shard is unavailable.
  if ok then return found, message end
  task.yield() -- A cancelled task ends here.
  return nil, tostring(found)
end

return M
