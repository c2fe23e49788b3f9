-- Server-sent events of one listener. Whoever tells something waits while the listener is slow. It ends when nobody
-- hears it any more, when who listens may not do so any more, or when there is nothing more to tell.

local json <const> = require "mycorrizal.json"
local loop <const> = require "mycorrizal.io.loop"
local task <const> = require "mycorrizal.task"

local M <const> = {}

local LISTENERS_MAX <const> = 1000 -- of a node
local WAITING_MAX <const> = 256 * 1024 -- bytes that are told and not sent yet
local LOOK_EVERY_MS <const> = 10000 -- between two keep-alive comments

---@class control.feeds those of a node
---@field private count integer
local Feeds <const> = {}
Feeds.__index = Feeds

---@class control.feed
---@field private feeds control.feeds
---@field private waiting string[]
---@field private size integer of these
---@field private wake fun()? who sends
---@field private full fun()[] who waits for room
---@field private is_begun boolean? before that nobody waits, since nothing is sent
---@field private is_over boolean?
local Feed <const> = {}
Feed.__index = Feed

---@return control.feeds
function M.new() return (setmetatable({ count = 0 }, Feeds)) end

--- One more, unless there are too many.
---@return control.feed?
---@return string? message
---@return string? code
function Feeds:open()
  if self.count >= LISTENERS_MAX then
    return nil, ("this node already has %d open event streams: use another node or retry later"):format(self.count),
      "EFULL"
  end
  self.count = self.count + 1
  return (setmetatable({ feeds = self, waiting = {}, size = 0, full = {} }, Feed))
end

local function tell_of_room(self)
  local full <const> = self.full
  self.full = {}
  for _, callback in ipairs(full) do callback() end
end

--- Tells something; waits for room. In a task.
---@param kind string? "put"; nil: it has no name
---@param value any
---@param id string|nil|fun(): string? by which a listener can go on behind it; a function is asked once there is room
---@return true? nil: nobody hears it any more
function Feed:put(kind, value, id)
  while self.is_begun and self.size >= WAITING_MAX and not self.is_over do
    task.await(function(callback)
      self.full[#self.full + 1] = callback
      return true
    end)
  end
  if self.is_over then return nil end
  if type(id) == "function" then id = id() end
  local event <const> = ("%s%sdata: %s\n\n"):format(
    id and ("id: %s\n"):format(id) or "", kind and ("event: %s\n"):format(kind) or "", json.encode(value))
  self.waiting[#self.waiting + 1], self.size = event, self.size + #event
  if self.wake then self.wake() end
  return true
end

--- Nothing more comes: what was told is still sent.
function Feed:finish()
  if self.is_over then return end
  self.is_over = true
  self.feeds.count = self.feeds.count - 1
  if self.wake then self.wake() end
  tell_of_room(self)
end

-- What there is to send; "" after a while without anything.
local function take(self)
  if not self.waiting[1] and not self.is_over then
    local stop
    task.await(function(callback)
      self.wake, stop = callback, loop.after(LOOK_EVERY_MS, callback)
      return true
    end)
    stop()
    self.wake = nil
  end
  local events <const> = table.concat(self.waiting)
  self.waiting, self.size = {}, 0
  tell_of_room(self)
  return events
end

--- The answer to who listens. `close` ends what tells.
---@param close fun()
---@return myco.http.answer
function Feed:answer(close)
  return {
    headers = { ["Content-Type"] = "text/event-stream", ["Cache-Control"] = "no-store" },
    body = function(send)
      local _ <close> = setmetatable({}, { __close = function()
        self:finish()
        close()
      end })
      self.is_begun = true
      while true do
        local events <const> = take(self)
        if events == "" and self.is_over then return end
        if not send(events ~= "" and events or ":\n\n") then return end
      end
    end,
  }
end

return M
