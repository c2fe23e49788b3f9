-- Notifies an observer, such as a request, that its client has left, by calling the observer's field `left` once.

local core <const> = require "mycorrizal.core"
local loop <const> = require "mycorrizal.io.loop"

local M <const> = {}

local function call(left)
  local ok <const>, message <const> = pcall(left)
  if not ok then core.report("http: the callback for a disconnected client failed: " .. tostring(message)) end
end

-- The client may leave before its handler has set `left`.
local HAS_LEFT <const> = {
  __newindex = function(observer, name, value)
    rawset(observer, name, value)
    if name == "left" and value then loop.defer(call, value) end
  end,
}

---@param observer { left: fun()? }
function M.notify(observer)
  if getmetatable(observer) == HAS_LEFT then return end
  setmetatable(observer, HAS_LEFT)
  if observer.left then call(observer.left) end
end

local function watch_once_set(observer, name, value)
  rawset(observer, name, value)
  if name == "left" then getmetatable(observer).exchange:watch() end
end

local Watch <const> = {
  __close = function(watch)
    if watch.observers[watch.key] == watch.observer then watch.observers[watch.key] = nil end
  end,
}

--- Makes `observer` the observer of a request, until the result is closed. Notifies it if the client has already left.
---@param observers table<any, { left: fun()? }> The server's observers, by the key of their request.
---@param key any
---@param exchange any
---@param observer { left: fun()? }
---@return table watch
function M.watch(observers, key, exchange, observer)
  local watch <const> = { observers = observers, key = key, observer = observer, exchange = exchange }
  watch.__newindex = watch_once_set
  observers[key] = setmetatable(observer, watch)
  if exchange:has_left() then M.notify(observer) end
  return setmetatable(watch, Watch)
end

return M
