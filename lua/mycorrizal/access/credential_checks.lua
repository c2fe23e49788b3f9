-- Checks credentials. A password check is slow, and the node queues only a few, so concurrent logins with the same
-- credential share one check. A connection pool can then open all of its connections at once.

local core <const> = require "mycorrizal.core"

local M <const> = {}

---@type table<string, function[]> The callbacks that wait for each running check.
local callbacks_by_check <const> = {}

--- Starts a check, or joins a running one. Call it through task.await().
---@param node myco.node
---@param credential string
---@param since integer? The user's Access:since(), so that a login joins no check from before the user changed.
---@param callback function
---@return true?
---@return string? message
---@return string? code
function M.start(node, credential, since, callback)
  local check <const> = core.digest(("%p %s "):format(node, since) .. credential)
  local callbacks <const> = callbacks_by_check[check] or {}
  if not callbacks[1] then
    local is_started <const>, message, code = core.login(node.handle, credential, function(...)
      callbacks_by_check[check] = nil
      for _, on_checked in ipairs(callbacks) do on_checked(...) end
    end)
    if not is_started then return nil, message, code end
  end
  callbacks[#callbacks + 1] = callback
  callbacks_by_check[check] = callbacks
  return true
end

return M
