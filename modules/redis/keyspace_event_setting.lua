-- The setting notify-keyspace-events, which selects the keyspace notifications that this node sends to its clients.

local task <const> = require "mycorrizal.task"

local M <const> = {}

local ALL_CLASSES <const> = "g$lshzxetd" -- the event classes that the alias A stands for
local CHANNEL_TYPE_FLAGS <const> = "KE"

--- Expands the alias A, and returns the event classes without duplicates, in canonical order.
---@param setting string
---@return string? classes
---@return string? message
function M.parse(setting)
  if setting:find "[mn]" then return nil, "key-miss (m) and new-key (n) events are not supported" end
  if setting:find("[^A" .. ALL_CLASSES .. CHANNEL_TYPE_FLAGS .. "]") then
    return nil, "Invalid event class character. Use 'Ag$lshzxeKEtd'."
  end
  local class_letters <const> = setting:gsub("A", ALL_CLASSES)
  local function keep_if_enabled(letter) return class_letters:find(letter, 1, true) and letter or "" end
  return ((ALL_CLASSES .. CHANNEL_TYPE_FLAGS):gsub(".", keep_if_enabled))
end

--- Returns whether a result of parse() selects any notification, which takes both an event class and a channel type.
---@param classes string
---@return boolean
function M.sends_events(classes)
  return classes:find("[" .. ALL_CLASSES .. "][" .. CHANNEL_TYPE_FLAGS .. "]") ~= nil
end

--- Enables the given event classes. They take effect before this function returns.
---@param self redis.server
---@param setting string
---@return true?
---@return string? message
function M.enable_classes(self, setting)
  local classes <const>, message = M.parse(setting)
  if not classes then return nil, message end
  local ok <const>, err = self.server:events(classes)
  if not ok then return nil, err end
  self.events = classes:sub(1, #ALL_CLASSES) == ALL_CLASSES and "A" .. classes:sub(#ALL_CLASSES + 1) or classes
  -- Wait for the primaries to learn of the subscription. A timeout is harmless: a live primary will learn of it soon.
  if classes ~= "" then task.deadline("5s", function() return self.node.cytoplasm:flush() end) end
  return true
end

return M
