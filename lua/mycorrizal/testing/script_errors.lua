-- Makes the errors of a test node's scripts and modules fail the running test. They run in the node's own Lua state,
-- so their errors arrive as events.

local loop <const> = require "mycorrizal.io.loop"
local task <const> = require "mycorrizal.task"

local M <const> = {}

local START_WAIT_MS <const> = 2000 -- A start() may also wait for the test, or never return.
local FAILURES <const> = { ["module.failed"] = true, ["module.reload_failed"] = true, ["module.error"] = true }

local next_sequence_by_node <const> = setmetatable({}, { __mode = "k" })

local function report(node, event)
  if event.sequence < (next_sequence_by_node[node] or 0) then return end
  next_sequence_by_node[node] = event.sequence + 1
  if FAILURES[event.kind] then
    task.on_error(("module %s on the node %s: %s"):format(event.subject, node.name, event.fields.reason or "error"))
  end
end

--- Reports the node's errors as they occur, until the current scope ends.
---@param node myco.node
function M.follow(node)
  local next_event <const> = assert(node.hypha:events { follow = true })
  task.start(function()
    for event in next_event do report(node, event) end
  end)
end

--- Reports the errors that have occurred on an open node. Returns whether a module is still starting.
---@param node myco.node
---@return boolean
function M.check(node)
  local starting <const> = {}
  for _, event in ipairs(node:is_ready() and node:inspect "events" or {}) do
    report(node, event)
    if event.kind:find "^module%." and event.kind ~= "module.error" then
      starting[event.subject] = event.kind == "module.starting" or nil
    end
  end
  return next(starting) ~= nil
end

--- Waits until the scripts and modules of a node that is ready have started or failed.
---@param node myco.node
function M.await_start(node)
  local deadline_ms <const> = loop.now_ms() + START_WAIT_MS
  while M.check(node) and loop.now_ms() < deadline_ms do task.sleep "2ms" end
end

return M
