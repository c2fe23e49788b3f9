-- A stream of server-sent events to one client, with backpressure: producers wait while the client is slow. The stream
-- ends when the client disconnects or loses its permission, or when the producer finishes.

local json <const> = require "mycorrizal.json"
local task <const> = require "mycorrizal.task"
local wait_for_wake <const> = require "mycorrizal.util.wait_for_wake"

local M <const> = {}

local OPEN_EVENT_STREAMS_MAX <const> = 1000 -- open event streams per node
local QUEUED_BYTES_MAX <const> = 256 * 1024 -- unsent bytes per event stream, above which producers wait
local KEEP_ALIVE_MS <const> = 10000

---@class control.feeds Limits the number of open event streams (feeds) on a node.
---@field private count integer
local EventStreamLimiter <const> = {}
EventStreamLimiter.__index = EventStreamLimiter

---@class control.feed A stream of server-sent events to one client.
---@field private feeds control.feeds
---@field private queue string[] encoded events that have not been sent yet
---@field private size integer total bytes in `queue`
---@field private wake fun()? resumes the task that sends
---@field private blocked_producers fun()[] callbacks of the producers that wait for capacity
---@field private is_streaming boolean? the response has started; until then, queue_event() does not wait
---@field private is_finished boolean?
local Feed <const> = {}
Feed.__index = Feed

---@return control.feeds
function M.new() return (setmetatable({ count = 0 }, EventStreamLimiter)) end

--- Opens an event stream for one client. Fails with EFULL if the node has too many.
---@return control.feed?
---@return string? message
---@return string? code
function EventStreamLimiter:open()
  if self.count >= OPEN_EVENT_STREAMS_MAX then
    return nil, ("this node already has %d open event streams: use another node or retry later"):format(self.count),
      "EFULL"
  end
  self.count = self.count + 1
  return (setmetatable({ feeds = self, queue = {}, size = 0, blocked_producers = {} }, Feed))
end

local function wake_producers(self)
  local wake_callbacks <const> = self.blocked_producers
  self.blocked_producers = {}
  for _, callback in ipairs(wake_callbacks) do callback() end
end

--- Queues an event, waiting for capacity if necessary. Call it in a task.
---@param kind string? The event's name, such as "put".
---@param value any
---@param id string|nil|fun(): string? The ID after which a client can resume. A function is called after the wait.
---@return true? nil if the feed has ended
function Feed:queue_event(kind, value, id)
  while self.is_streaming and self.size >= QUEUED_BYTES_MAX and not self.is_finished do
    task.await(function(callback)
      self.blocked_producers[#self.blocked_producers + 1] = callback
      return true
    end)
  end
  if self.is_finished then return nil end
  if type(id) == "function" then id = id() end
  local event_text <const> = ("%s%sdata: %s\n\n"):format(
    id and ("id: %s\n"):format(id) or "", kind and ("event: %s\n"):format(kind) or "", json.encode_exact(value))
  self.queue[#self.queue + 1], self.size = event_text, self.size + #event_text
  if self.wake then self.wake() end
  return true
end

--- Ends the event stream. Events that are already queued are still sent.
function Feed:finish()
  if self.is_finished then return end
  self.is_finished = true
  self.feeds.count = self.feeds.count - 1
  if self.wake then self.wake() end
  wake_producers(self)
end

-- Waits for events and returns them concatenated. Returns "" if there are none within KEEP_ALIVE_MS.
local function wait_for_events(self)
  if not self.queue[1] and not self.is_finished then wait_for_wake(self, KEEP_ALIVE_MS) end
  local event_text <const> = table.concat(self.queue)
  self.queue, self.size = {}, 0
  wake_producers(self)
  return event_text
end

--- Returns the HTTP response that sends the events. `close` is called at the end, and must stop the producer.
---@param close fun()
---@return myco.http.answer
function Feed:streaming_response(close)
  return {
    headers = { ["Content-Type"] = "text/event-stream", ["Cache-Control"] = "no-store" },
    body = function(send)
      local _ <close> = setmetatable({}, { __close = function()
        self:finish()
        close()
      end })
      self.is_streaming = true
      if not send "" then return end -- The response to HEAD has already ended.
      while true do
        local event_text <const> = wait_for_events(self)
        if event_text == "" and self.is_finished then return end
        if not send(event_text ~= "" and event_text or ":\n\n") then return end
      end
    end,
  }
end

return M
