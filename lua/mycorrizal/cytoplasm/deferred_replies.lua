-- Tracks the requests whose handlers have returned without a reply, so that a reload can wait for them. Other code may
-- answer such a request for as long as it can reach it.

local loop <const> = require "mycorrizal.io.loop"
local session_resources <const> = require "mycorrizal.util.session_resources"

local M <const> = {}

local COLLECTION_STEP_KIB <const> = 256

--- The requests by reply subject. Whoever publishes on such a subject removes its entry.
---@type table<string, myco.message>
M.by_subject = setmetatable({}, { __mode = "v" })

---@type table<myco.message, { owner: myco.owner, since_ms: number }>
local origins <const> = setmetatable({}, { __mode = "k" })

--- Call this in the handler's task.
---@param request myco.message
function M.add(request)
  local owner <const>, subject <const> = session_resources.owner_of(), request.reply --[[@as string]]
  if not owner then return end
  M.by_subject[subject], origins[request] = request, { owner = owner, since_ms = loop.now_ms() }
  session_resources.prolong_call(function() return M.by_subject[subject] == request end)
end

--- Returns whether a recent request of the owner may still be answered. Each call advances the garbage collector, which
--- removes the requests that were ignored.
---@param owner myco.owner
---@return boolean
function M.are_expected(owner)
  if next(M.by_subject) then collectgarbage("step", COLLECTION_STEP_KIB) end
  local oldest_ms <const> = loop.now_ms() - session_resources.GRACE_MS
  for _, request in pairs(M.by_subject) do
    if origins[request].owner == owner and origins[request].since_ms > oldest_ms then return true end
  end
  return false
end

return M
