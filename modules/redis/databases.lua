-- The septa of databases: opened when they are needed, and asked by the server itself.

local core <const> = require "mycorrizal.core"
local loop <const> = require "mycorrizal.io.loop"
local reply <const> = require "redis.reply"
local task <const> = require "mycorrizal.task"

local M <const> = {}

--- Returns the options with which a database's septum is created.
---@param given string the module's option `septum`
---@return string
function M.septum_options(given) return given:find "%f[%w]hyphae=" and given or given .. " hyphae=1" end

--- Opens a database, and tells the server. A septum of several hyphae can't be one: what is to be atomic has to lie
--- together.
---@param self redis.server
---@param database integer
---@param makes boolean else only one that is there
function M.open(self, database, makes)
  local name <const> = self.septa[database + 1]
  local is_there <const>, reason <const>, code <const> = self.node:inspect("septa/" .. name)
  if code == "EUNAVAILABLE" and not makes then return self.server:opened(database, nil, reason) end
  if not is_there and not makes then return self.server:opened(database, nil, "", "absent") end
  local options <const> = not is_there and M.septum_options(self.options.septum) or nil
  local septum, message, failure = self.node.mycel:septum(name, options)
  for _, option in ipairs(is_there and is_there.options or {}) do
    if option.option == "hyphae" and tostring(option.value) ~= "1" then
      failure, septum, message = "EINVAL", nil, ("the septum %s has hyphae=%s, but a Redis database requires "
        .. "hyphae=1 (a single shard)"):format(name, option.value)
    elseif option.option == "stream" and option.value == "yes" then
      failure, septum, message = "EINVAL", nil,
        ("%s is a stream, so it cannot be used as a Redis database"):format(name)
    end
  end
  if not septum then return self.server:opened(database, nil, message, failure == "EINVAL" and "invalid" or nil) end
  self.server:opened(database, core.septum_pointer(septum.handle))
end

--- The reply to a command that only reads; "" of a database that is not open.
---@param self redis.server
---@param database integer
---@param ... string
---@return string
function M.ask(self, database, ...)
  local command <const> = reply.strings { ... }
  return (task.await(function(callback)
    local now <const> = self.server:ask(database, command, callback)
    if now then loop.defer(function() callback(now) end) end
    return true
  end))
end

return M
