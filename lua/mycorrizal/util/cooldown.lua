-- Pauses the tasks and timers of an owner whose code was aborted for blocking the event loop, so that the node can
-- renew its leases and answer requests before that code runs again.

local loop <const> = require "mycorrizal.io.loop"
local session_resources <const> = require "mycorrizal.util.session_resources"

local M <const> = {}

M.COOLDOWN_MS = 1000

--- The postponed calls of each owner that is paused.
---@type table<myco.owner, { pauses: integer, [integer]: table }>
M.calls_by_owner = {}

local Pause <const> = {}

function Pause:__close()
  local calls <const> = M.calls_by_owner[self.owner]
  calls.pauses = calls.pauses - 1
  if calls.pauses > 0 then return end
  M.calls_by_owner[self.owner] = nil
  for _, call in ipairs(calls) do loop.defer(table.unpack(call, 1, call.n)) end
end

--- Pauses the tasks and timers of an owner, until the result is closed.
---@param owner myco.owner
---@return table pause
function M.pause(owner)
  local calls <const> = M.calls_by_owner[owner] or { pauses = 0 }
  M.calls_by_owner[owner], calls.pauses = calls, calls.pauses + 1
  return setmetatable({ owner = owner }, Pause)
end

--- Pauses the owner of the running code, if it has one, for the cooldown.
function M.begin()
  local owner <const> = session_resources.owner_of()
  if not owner or M.calls_by_owner[owner] then return end
  owner.unreported_aborts = (owner.unreported_aborts or 0) + 1
  local pause <const> = M.pause(owner)
  loop.after(M.COOLDOWN_MS, function() Pause.__close(pause) end)
end

--- If the owner of `object` is paused, arranges to call fn(object, …) after the pause, and returns true.
---@param fn function
---@param object table A task or a resource.
---@return boolean
function M.postpone(fn, object, ...)
  local calls <const> = M.calls_by_owner[session_resources.owner_of(object)]
  if calls then calls[#calls + 1] = table.pack(fn, object, ...) end
  return calls ~= nil
end

return M
