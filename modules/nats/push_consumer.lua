-- Those who subscribe at this node to the subject of a push consumer: they get its messages in turn. With flow control
-- they are asked after each window whether they have come so far, and get no more until they answer.

local loop <const> = require "mycorrizal.io.loop"
local wire <const> = require "nats.wire"

local WINDOW <const>, WINDOW_SIZE <const> = 8192, 2 * 1024 * 1024

---@class nats.push: nats.takers
---@field private serving nats.serving
---@field private listeners nats.listener[]
---@field private turn integer
---@field private sent integer of this window
---@field private sent_size integer
---@field private stalled string? the subject on which the answer is waited for
---@field private said_ms number
---@field private stop_heartbeat fun()?
local Push <const> = {}
Push.__index = Push

local function beat(self)
  local every <const> = self.serving.consumer.config.idle_heartbeat
  self.stop_heartbeat = nil
  if not every or not self.listeners[1] then return end
  if loop.now_ms() >= self.said_ms + wire.ms(every) then
    local headers = self.serving:heartbeat()
    if self.stalled then headers = wire.with(headers, "Nats-Consumer-Stalled", self.stalled) end
    for _, listener in ipairs(self.listeners) do self.serving:say(listener, headers) end
    self.said_ms = loop.now_ms()
  end
  self.stop_heartbeat = loop.after(self.said_ms + wire.ms(every) - loop.now_ms(), function() beat(self) end)
end

--- These subscribe now.
---@param listeners nats.listener[]
function Push:set(listeners)
  self:tidy()
  self:close()
  self.said_ms = loop.now_ms()
  for _, listener in ipairs(listeners) do
    if self.serving:unread(listener) then self.listeners[#self.listeners + 1] = listener end
  end
  self:go_on()
  beat(self)
end

--- They have come so far.
function Push:go_on() self.stalled, self.sent, self.sent_size = nil, 0, 0 end

--- Drops the subscriptions that have ended, and sends an error to those whose user has lost the permission.
function Push:tidy()
  for i = #self.listeners, 1, -1 do
    local listener <const> = self.listeners[i]
    if not self.serving:unread(listener) then
      table.remove(self.listeners, i)
      self.serving.jetstream.server:deny_subscription(listener.client, listener.sid)
    end
  end
end

function Push:count() return #self.listeners end

function Push:room() return self.listeners[1] and not self.stalled and WINDOW or 0, math.huge end

local function control_flow(self, listener, message)
  local serving <const> = self.serving
  self.sent, self.sent_size = self.sent + 1, self.sent_size + message.size
  if self.sent < WINDOW and self.sent_size < WINDOW_SIZE then return end
  self.stalled = ("$JS.FC.%s.%s.%d"):format(serving.source.name, serving.consumer.config.name, message.sequence)
  serving:say(listener, wire.status "100 FlowControl Request", self.stalled)
end

function Push:give(message)
  for _ = 1, self.stalled and 0 or #self.listeners do
    self.turn = self.turn % #self.listeners + 1
    local listener <const> = self.listeners[self.turn]
    if self.serving:send(listener, message) then
      self.said_ms = loop.now_ms()
      if self.serving.consumer.config.flow_control then control_flow(self, listener, message) end
      return true
    end
  end
  return false
end

function Push.drained() end

--- Sends no status, because clients would pass it to the application as an empty message.
function Push:close()
  if self.stop_heartbeat then self.stop_heartbeat() end
  self.listeners = {}
end

---@param serving nats.serving
---@return nats.push
function Push.new(serving) return setmetatable({ serving = serving, listeners = {}, turn = 0 }, Push) end

return Push
