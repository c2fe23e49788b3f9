-- Runs the Node.js programs of spec/oidc.

local helper <const> = require "spec.support.helper"
local task <const> = require "mycorrizal.task"

local M <const> = {}

-- The lock keeps specs that run in parallel from installing the packages twice.
local RUN <const> = [[. scripts/lib.sh && install_node_tools spec/oidc &&
  exec node "spec/oidc/$1" "${@:2}"]]

--- Starts a program, and waits until its output matches a pattern.
---@param pattern string
---@param ... string The file's name and its arguments.
---@return string match
---@return myco.process
function M.start(pattern, ...)
  local process <const> = helper.spawn { "bash", "-c", RUN, "-", ... }
  task.deadline(180, function()
    while not process.out:find(pattern) and not process.status do process:wait_event() end
  end)
  local match <const> = process.out:match(pattern)
  if not match and not process.status then process:kill "sigkill" end
  return assert(match, process.err), process
end

return M
