-- A consumer at a node that has clients of it. No node owns a consumer: each takes from a feed of its own what its
-- clients have room for, so one that goes to another node goes on there.
--
--     durable_consumer.lua, ordered_consumer.lua, kv_watch.lua  →  here  →  pull_consumer.lua, push_consumer.lua

local Changes <const> = require "nats.kv_watch"
local Group <const> = require "nats.durable_consumer"
local Pull <const> = require "nats.pull_consumer"
local Push <const> = require "nats.push_consumer"
local Reader <const> = require "nats.ordered_consumer"
local core <const> = require "mycorrizal.core"
local loop <const> = require "mycorrizal.io.loop"
local refusal <const> = require "nats.api_errors"
local task <const> = require "mycorrizal.task"
local wire <const> = require "nats.wire"

local finally <const> = refusal.finally

local TAKEN_MAX <const> = 256           -- at once
local UNREAD_MAX <const> = 1024 * 1024  -- bytes that a client has not taken: then it gets no more
local WAIT_MS <const> = 1000            -- for messages, before it is seen whether somebody still wants them
local RESTS_MS <const> = 5000           -- nobody wanted anything for so long: it is closed here

---@class nats.feed
---@field take fun(self: any, count: integer, wait_ms: number): nats.entry[] perhaps more, perhaps none
---@field given fun(self: any, entry: nats.entry)?
---@field put_back fun(self: any, entry: nats.entry)? without it what was taken waits here
---@field reached (fun(self: any): integer?)? an offset up to which all was taken
---@field close fun(self: any)

---@class nats.takers
---@field room fun(self: any): integer, number for how many messages, and for how many milliseconds
---@field give fun(self: any, message: table): boolean
---@field drained fun(self: any) there is nothing now
---@field tidy fun(self: any) lets go of who is gone
---@field count fun(self: any): integer
---@field close fun(self: any, status: string?)

---@class nats.listener a subscription of a client
---@field client integer
---@field sid string
---@field subject string
---@field who myco.who

---@class nats.serving
---@field jetstream nats.jetstream
---@field source nats.stream|nats.bucket
---@field consumer nats.consumer with `offset` and `sequence` as they are here
---@field takers nats.pull|nats.push
---@field is_unsaved boolean?
---@field used_ms number
---@field saved_ms number
---@field is_saving boolean?
---@field private feed nats.feed?
---@field private taken nats.entry[] the next is the last
---@field private is_working boolean?
---@field private is_waiting boolean? for messages
---@field private is_stale boolean? its feed
---@field private trouble string?
local Serving <const> = {}
Serving.__index = Serving

-- ── To clients ──

--- Bytes that its client has not taken; nil: it is gone, or may not have these messages.
---@param listener nats.listener
---@return integer?
function Serving:unread(listener)
  return self.jetstream:may_consume(listener.who, self.source, self.consumer)
    and self.jetstream.server:unread(listener.client, listener.sid) or nil
end

--- A status.
---@param listener nats.listener
---@param headers string
---@param reply string?
function Serving:say(listener, headers, reply)
  self.jetstream.server:send(listener.client, listener.sid, listener.subject, reply, headers)
end

--- A message, if it has room.
---@param listener nats.listener
---@param message table
---@return boolean
function Serving:send(listener, message)
  return (self:unread(listener) or UNREAD_MAX) < UNREAD_MAX and self.jetstream.server:send(
    listener.client, listener.sid, message.subject, message.reply, message.headers, message.data)
end

---@return string headers
function Serving:heartbeat()
  local consumer <const> = self.consumer
  return wire.status("100 Idle Heartbeat", "Nats-Last-Consumer", consumer.sequence, "Nats-Last-Stream", consumer.offset)
end

local function message_of(self, entry)
  local config <const>, sequence <const> = self.consumer.config, self.consumer.sequence + 1
  local headers, data = entry.headers, entry.data
  if config.headers_only then headers, data = wire.with(headers, "Nats-Msg-Size", #data), "" end
  local reply <const> = ("$JS.ACK.%s.%s.%d.%d.%d.%d.%d"):format(
    self.source.name, config.name, entry.attempt or 1, entry.offset, sequence, entry.time_ms * 1000000, entry.pending)
  return {
    subject = entry.subject, reply = reply, headers = headers, data = data, sequence = sequence,
    size = #entry.subject + #reply + #(headers or "") + #data,
  }
end

-- ── From the feed ──

local function put_back(self)
  if not self.feed or not self.feed.put_back then return end
  while self.taken[1] do self.feed:put_back(table.remove(self.taken)) end
end

local function close_feed(self)
  put_back(self)
  if self.feed then self.feed:close() end
  self.feed, self.taken, self.is_stale = nil, {}, false
end

local function take(self, wait_ms)
  local count <const>, left_ms <const> = self.takers:room()
  if count == 0 then return end
  local entries <const> = self.feed:take(math.min(count, TAKEN_MAX), math.min(wait_ms, math.max(left_ms, 1)))
  for i = #entries, 1, -1 do self.taken[#self.taken + 1] = entries[i] end
end

local function fill(self)
  take(self, 0)
  if self.taken[1] then return end
  self.takers:drained()
  self.is_waiting = true
  take(self, WAIT_MS)
end

local function hand_over(self)
  local consumer <const> = self.consumer
  while self.taken[1] and self.takers:give(message_of(self, self.taken[#self.taken])) do
    local entry <const> = table.remove(self.taken)
    consumer.sequence, consumer.offset = consumer.sequence + 1, math.max(consumer.offset, entry.offset)
    self.is_unsaved, self.used_ms = true, loop.now_ms()
    if self.feed.given then self.feed:given(entry) end
  end
end

local function step(self)
  local kind <const> = self.source.septum and Changes or self.consumer.is_group and Group or Reader
  self.feed = self.feed or kind.open(self.source --[[@as any]], self.consumer)
  if not self.taken[1] then fill(self) end
  if self.is_stale then return end
  hand_over(self)
  self.takers:tidy()
  if self.taken[1] and self.takers:room() > 0 then task.sleep "5ms" end -- a client is behind
end

local function note_trouble(self, refused)
  local trouble <const> = refused and not self.is_stale and refused.description or nil
  if trouble and trouble ~= self.trouble then
    core.note("nats", ("consumer %s of stream %s: %s"):format(self.consumer.config.name, self.source.name, trouble))
  end
  self.trouble = trouble
  if trouble then task.sleep "200ms" end
end

-- The registry wakes a paused consumer once a second, as long as it has clients.
local function is_paused(self) return wire.ms_until(self.consumer.config.pause_until) > 0 end

local function work(self)
  local _ <close> = finally(function(raised)
    self.is_working = false
    if raised or self.is_stale then close_feed(self) else put_back(self) end
  end)
  while self.takers:room() > 0 and not is_paused(self) do
    if self.is_stale then close_feed(self) end
    local refused <const> = refusal.catch(step, self)
    self.is_waiting = false
    note_trouble(self, refused)
  end
end

--- Somebody has room, or has done something.
function Serving:wake()
  self.used_ms = loop.now_ms()
  if self.is_waiting or is_paused(self) then self.takers:drained() end
  if self.is_working or self.takers:room() == 0 then return end
  self.is_working = true
  self.jetstream:start(work, self)
end

-- ── Its life ──

local function renew_feed(self)
  self.is_stale = true
  if not self.is_working then return close_feed(self) end
  put_back(self)
  if self.feed then self.feed:close() end -- which ends its waiting
end

--- Its note has changed: by an update, or because another node has delivered, too.
---@param noted nats.consumer
function Serving:follow(noted)
  local own <const> = self.consumer
  local is_updated <const>, is_passed <const> = noted.edition > own.edition, noted.sequence > own.sequence
  if is_updated then own.config, own.filters, own.edition = noted.config, noted.filters, noted.edition end
  if is_passed then own.sequence, own.offset = noted.sequence, math.max(own.offset, noted.offset) end
  if is_updated or is_passed and not own.is_group then renew_feed(self) end
end

--- The offset behind which another node would go on.
---@return integer
function Serving:reached()
  local feed <const> = not self.taken[1] and not self.is_stale and self.feed
  return math.max(self.consumer.offset, feed and feed.reached and feed:reached() or 0)
end

--- Whether nobody here needs it. A member that left would give back what its clients may still be at.
---@return boolean
function Serving:rests()
  local config <const> = self.consumer.config
  local for_ms <const> = math.max(RESTS_MS, config.ack_policy ~= "none" and wire.ms(config.ack_wait) + WAIT_MS or 0)
  return self.takers:count() == 0 and not self.is_unsaved and loop.now_ms() >= self.used_ms + for_ms
end

---@param status string? that its clients hear
function Serving:close(status)
  self.takers:close(status)
  renew_feed(self)
end

---@param jetstream nats.jetstream
---@param source nats.stream|nats.bucket
---@param consumer nats.consumer
---@return nats.serving
function Serving.new(jetstream, source, consumer)
  local self <const> = setmetatable({
    jetstream = jetstream, source = source, consumer = consumer, taken = {}, used_ms = loop.now_ms(), saved_ms = 0,
  }, Serving)
  self.takers = (consumer.config.deliver_subject and Push or Pull).new(self)
  return self
end

return Serving
