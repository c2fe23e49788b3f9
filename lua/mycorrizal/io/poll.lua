-- Waits until a native module's descriptor is readable. The descriptor is that of a wakeup or a socket set (see
-- runtime/platform/). Those can be polled on every system, and report no poll errors, which luv would print.

local core <const> = require "mycorrizal.core"
local loop <const> = require "mycorrizal.io.loop"
local task <const> = require "mycorrizal.task"
local uv <const> = require "luv"

local M <const> = {}

---@class myco.io.poll
---@field private copy integer
---@field private handle uv.uv_poll_t
local Poll <const> = {}
Poll.__index = Poll

--- Polls a copy of a descriptor. The module can thus close its own before or after close() is called.
---@param descriptor integer
---@return myco.io.poll
function M.open(descriptor)
  local copy <const> = assert(core.duplicate_socket(descriptor))
  return setmetatable({ copy = copy, handle = assert(uv.new_socket_poll(copy)) }, Poll)
end

--- Waits until the descriptor is readable, or fails with ETIMEDOUT.
---@param timeout_ms number?
---@return true?
---@return string? message
---@return string? code
function Poll:wait(timeout_ms)
  local stop_timer = function() end
  local _ <close> = setmetatable({}, { __close = function() -- also runs when the task is cancelled
    stop_timer()
    if not self.handle:is_closing() then self.handle:stop() end
  end })
  local is_readable = task.await(function(callback)
    assert(self.handle:start("r", function() callback(true) end))
    if timeout_ms then stop_timer = loop.after(timeout_ms, function() callback(false) end) end
    return true
  end)
  if not is_readable then return nil, "timed out", "ETIMEDOUT" end
  return true
end

--- Calls `fn` whenever the descriptor is readable, until close().
---@param fn fun()
function Poll:on_readable(fn)
  assert(self.handle:start("r", function() fn() end))
end

function Poll:close()
  if self.handle:is_closing() then return end
  self.handle:close()
  core.close_socket(self.copy)
end
Poll.__close = Poll.close

return M
