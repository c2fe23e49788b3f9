-- Bounds a long wait, such as for a reply or a stream's next message, by the connection of the client that waits.

local loop <const> = require "mycorrizal.io.loop"
local task <const> = require "mycorrizal.task"

local GRACE_MS <const> = 250 -- Lets the wait send its request, even if the client has already left.

--- Returns the results of wait(…), or fails with ETIMEDOUT soon after the client has left.
---@param request myco.http.request
---@param wait fun(...): ... It must be safe to cancel.
---@return any ...
return function(request, wait, ...)
  local waiting_task <const> = task.spawn(wait, ...)
  function request.left() loop.after(GRACE_MS, function() waiting_task:cancel "ETIMEDOUT" end) end
  return waiting_task:join()
end
