-- Those who ask a pull consumer at this node for messages: each request in its turn, until it has its batch or expires.

local loop <const> = require "mycorrizal.io.loop"
local wire <const> = require "nats.wire"

---@class nats.pulled: nats.listener
---@field batch integer what it still wants
---@field max_bytes integer?
---@field no_wait boolean?
---@field until_ms number?
---@field has_some boolean?
---@field stop_expiry fun()?
---@field stop_heartbeat fun()?

---@class nats.pull: nats.takers
---@field private serving nats.serving
---@field private requests nats.pulled[]
local Pull <const> = {}
Pull.__index = Pull

local TIMEOUT <const> = "408 Request Timeout"

local function finish(self, request, status)
  for i, other in ipairs(self.requests) do
    if other == request then table.remove(self.requests, i) end
  end
  if request.stop_expiry then request.stop_expiry() end
  if request.stop_heartbeat then request.stop_heartbeat() end
  if not status then return end
  local counts <const> = { "Nats-Pending-Messages", request.batch, "Nats-Pending-Bytes", request.max_bytes or 0 }
  self.serving:say(request, wire.status(status, table.unpack(status:find "^40[89]" and counts or {})))
end

local function beat(self, request, every_ms)
  request.stop_heartbeat = loop.after(every_ms, function()
    self.serving:say(request, self.serving:heartbeat())
    beat(self, request, every_ms)
  end)
end

local function excess_of(self, asked)
  local config <const> = self.serving.consumer.config
  if #self.requests >= config.max_waiting then return "MaxWaiting" end
  if asked.batch > (config.max_batch or math.huge) then return ("MaxRequestBatch of %d"):format(config.max_batch) end
  if (asked.expires or 0) > (config.max_expires or math.huge) then
    return ("MaxRequestExpires of %s"):format(wire.duration(wire.ms(config.max_expires)))
  end
  if (asked.max_bytes or 0) > (config.max_bytes or math.huge) then
    return ("MaxRequestMaxBytes of %d"):format(config.max_bytes)
  end
end

--- One more request.
---@param listener nats.listener
---@param asked table
function Pull:add(listener, asked)
  self:tidy()
  local request <const>, excess <const> = listener --[[@as nats.pulled]], excess_of(self, asked)
  request.batch, request.max_bytes, request.no_wait = asked.batch, asked.max_bytes, asked.no_wait
  if excess then return finish(self, request, "409 Exceeded " .. excess) end
  if asked.expires then
    request.until_ms = loop.now_ms() + wire.ms(asked.expires)
    request.stop_expiry = loop.after(wire.ms(asked.expires), function() finish(self, request, TIMEOUT) end)
  end
  if asked.idle_heartbeat then beat(self, request, wire.ms(asked.idle_heartbeat)) end
  self.requests[#self.requests + 1] = request
end

function Pull:tidy()
  for i = #self.requests, 1, -1 do
    local request <const> = self.requests[i]
    if not self.serving:unread(request) then finish(self, request, "403 Permissions Violation") end
  end
end

function Pull:count() return #self.requests end

function Pull:room()
  local count, until_ms = 0, 0
  for _, request in ipairs(self.requests) do
    count, until_ms = count + math.min(request.batch, 1 << 20), math.max(until_ms, request.until_ms or math.huge)
  end
  return count, until_ms - loop.now_ms()
end

function Pull:give(message)
  for _ = 1, #self.requests do
    local request <const> = table.remove(self.requests, 1)
    self.requests[#self.requests + 1] = request
    if message.size > (request.max_bytes or math.huge) then
      finish(self, request, "409 Message Size Exceeds MaxBytes")
    elseif self.serving:send(request, message) then
      request.batch, request.has_some = request.batch - 1, true
      request.max_bytes = request.max_bytes and request.max_bytes - message.size
      if request.batch == 0 then
        finish(self, request, (request.max_bytes or 0) > 0 and "409 Batch Completed" or nil)
      end
      return true
    end
  end
  return false
end

function Pull:drained()
  for i = #self.requests, 1, -1 do
    local request <const> = self.requests[i]
    if request.no_wait and (request.has_some or not request.until_ms) then
      finish(self, request, request.has_some and TIMEOUT or "404 No Messages")
    end
  end
end

function Pull:close(status)
  while self.requests[1] do finish(self, self.requests[1], status) end
end

---@param serving nats.serving
---@return nats.pull
function Pull.new(serving) return setmetatable({ serving = serving, requests = {} }, Pull) end

return Pull
