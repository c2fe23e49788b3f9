-- notify-keyspace-events: which of the things that happen to keys this node tells its clients.

local task <const> = require "mycorrizal.task"

local M <const> = {}

local ALL <const> = "g$lshzxetd" -- the classes that A stands for
local OTHERS <const> = "KE"

--- The letters that are meant, each once and in their order.
---@param given string
---@return string? classes
---@return string? message
function M.read(given)
  if given:find "[mn]" then return nil, "key-miss (m) and new-key (n) events are not supported" end
  if given:find("[^A" .. ALL .. OTHERS .. "]") then
    return nil, "Invalid event class character. Use 'Ag$lshzxeKEtd'."
  end
  local meant <const> = given:gsub("A", ALL)
  return ((ALL .. OTHERS):gsub(".", function(letter) return meant:find(letter, 1, true) and letter or "" end))
end

--- From when it returns on, these are told.
---@param self redis.server
---@param given string
---@return true?
---@return string? message
function M.choose(self, given)
  local classes <const>, message = M.read(given)
  if not classes then return nil, message end
  local listens <const>, why = self.server:events(classes)
  if not listens then return nil, why end
  self.events = classes:sub(1, #ALL) == ALL and "A" .. classes:sub(#ALL + 1) or classes
  -- Primaries that do not say in time that they know of it will soon, or are gone.
  if classes ~= "" then task.deadline("5s", function() return self.node.cytoplasm:flush() end) end
  return true
end

return M
