-- The delivery state of a JetStream consumer on a node that has clients for it. consumer.c sends the messages and
-- receives the acknowledgements. This file configures that code, supplies it with messages, and applies changes.

local api_errors <const> = require "nats.api_errors"
local consumer_pin_state <const> = require "nats.consumer_pin_state"
local core <const> = require "mycorrizal.core"
local durable_consumer <const> = require "nats.durable_consumer"
local kv_watch <const> = require "nats.kv_watch"
local loop <const> = require "mycorrizal.io.loop"
local push_consumer_leases <const> = require "nats.push_consumer_leases"
local unindexed <const> = require "nats.unindexed"
local wire <const> = require "nats.wire"

local IDLE_TIMEOUT_MS <const> = 5000 -- A consumer without local clients is closed on this node after this time.
local SHUTDOWN_PAUSE_MS <const> = 24 * 3600 * 1000 -- Longer than any shutdown takes.

---@class nats.consumer_delivery
---@field jetstream nats.jetstream
---@field source nats.stream|nats.bucket
---@field key string The key of the consumer's metadata.
---@field consumer nats.consumer Its metadata, with this node's `offset` and `sequence` as of sync_from_handle().
---@field handle any The object from consumer_binding.c, or nil after close().
---@field receivers integer the number of waiting pull requests or push subscriptions
---@field is_bound boolean whether a subscriber on this node is attached to the consumer; see nats_push_is_bound()
---@field used_ms number
---@field pinned_ms integer the time until the pinned client loses its exclusive right to the messages
---@field saved_ms number
---@field saved_sequence integer
---@field is_saving boolean?
---@field private is_halted boolean?
---@field is_coordinating boolean? whether a task of consumer_pin_state.lua or push_consumer_leases.lua is running
---@field private feed { member: myco.consumer?, changes: nats.kv_watch?, has_failed: boolean? }
---@field private needs_seek boolean? A consumer group was just created for it, and must move to this node's position.
---@field private last_error string? The last failure that was logged.
local ConsumerDelivery <const> = {}
ConsumerDelivery.__index = ConsumerDelivery

local function close_reader(reader)
  if reader.member then reader.member:close() end
  if reader.changes then reader.changes:close() end
end

local function reset_reader(self)
  self.handle:detach()
  close_reader(self.feed)
  self.feed = {}
end

-- Runs a fetch or count for the C handle, and reports any failure to it. If `reader` is no longer current, closes it.
local function run_step(self, reader, operation, ...)
  local api_error
  local _ <close> = api_errors.finally(function(raised)
    if reader ~= self.feed then return close_reader(reader) end
    if raised or api_error then self.handle:fail(tostring(raised or api_error)) end
  end)
  if reader == self.feed then api_error = api_errors.catch(operation, self, reader, ...) end
end

local function pointer_of(member) return member and core.consumer_pointer(member.handle) end

local function attach_stream(self, reader)
  local consumer <const>, is_unindexed <const> = self.consumer, unindexed.lacks_subject_index(self.source.node)
  reader.member = consumer.is_group and durable_consumer.open(self.jetstream.catalog, self.source, consumer) or nil
  if reader == self.feed and self.needs_seek then
    local is_ahead_of_group <const> = consumer.offset > durable_consumer.delivery_progress(self.source, consumer).offset
    if is_ahead_of_group then durable_consumer.seek(self.source, consumer, consumer.offset + 1) end
    self.needs_seek = nil
  end
  if reader ~= self.feed then return end
  self.handle:attach(pointer_of(reader.member), table.concat(consumer.filters, " "), consumer.latest_at, is_unindexed)
end

local function fetch_changes(self, reader, count, wait_ms)
  reader.changes = reader.changes or kv_watch.open(self.source, self.consumer)
  local entries <const> = reader.changes:take_entries(count, wait_ms)
  if reader ~= self.feed then return end
  for _, entry in ipairs(entries) do
    self.handle:add(entry.subject, entry.headers, entry.data, entry.offset, entry.time_ms)
  end
  self.handle:ready(entries[1] and entries[#entries].pending)
end

local function count_pending(self, reader, offset)
  local pending_count <const> = self.source:count_pending(self.consumer, offset)
  if reader == self.feed then self.handle:ready(pending_count) end
end

-- This and the following methods are callbacks from the C handle: see struct nats_consumer_events.

---@param user string
---@param since integer
---@return boolean
function ConsumerDelivery:may(user, since)
  return self.jetstream:may_consume(self.jetstream.identity_of(user, since), self.source, self.consumer)
end

---@param count integer
---@param wait_ms integer
function ConsumerDelivery:on_starved(count, wait_ms)
  local operation <const> = self.source.septum and fetch_changes or attach_stream
  self.jetstream:start(run_step, self, self.feed, operation, count, wait_ms)
end

---@param offset integer
function ConsumerDelivery:on_count(offset) self.jetstream:start(run_step, self, self.feed, count_pending, offset) end

---@param message string
function ConsumerDelivery:on_failed(message)
  self.feed.has_failed = self.feed.member ~= nil
  if message == self.last_error then return end
  self.last_error = message
  core.note("nats", ("consumer %s of stream %s: %s"):format(self.consumer.config.name, self.source.name, message))
end

ConsumerDelivery.on_unpinned = consumer_pin_state.try_win_pin
ConsumerDelivery.on_measure = consumer_pin_state.report_backlog

--- Copies the C consumer's state into this object. Reading it also drops clients that left or lost their permission.
function ConsumerDelivery:sync_from_handle()
  local consumer <const>, previous_sequence <const> = self.consumer, self.consumer.sequence
  local idle_ms
  consumer.sequence, consumer.offset, self.receivers, idle_ms, self.pinned_ms, self.is_bound = self.handle:state()
  self.used_ms = loop.now_ms() - idle_ms
  if consumer.sequence ~= previous_sequence then self.last_error, self.feed.has_failed = nil, nil end
end

--- Rejoins the consumer group after a failure, which recreates the group if it was deleted outside JetStream.
function ConsumerDelivery:rejoin_if_failed()
  if self.feed.has_failed then reset_reader(self) end
end

local function configure_handle(self)
  local config <const> = self.consumer.config
  local pause_ms <const> = self.is_halted and SHUTDOWN_PAUSE_MS or wire.ms_until(config.pause_until)
  self.handle:configure(config, table.concat(config.priority_groups or {}, " "), pause_ms,
    math.max(self.source.config.max_msg_size, 0))
end

--- Pauses delivery from this node before a shutdown, unless the consumer is backed by a consumer group.
function ConsumerDelivery:pause_for_shutdown()
  self.is_halted = not self.consumer.is_group
  configure_handle(self)
end

local function set_position(self, sequence, offset)
  self.consumer.sequence, self.consumer.offset, self.saved_sequence = sequence, offset, sequence
  self.handle:set_position(sequence, offset)
end

--- Applies a change of the stored metadata: an update, a reset, a newly pinned client, or another node's progress.
---@param meta nats.consumer
---@param may_be_stale boolean? `meta` may predate the current leases, which are therefore kept.
function ConsumerDelivery:apply_metadata(meta, may_be_stale)
  local state <const> = self.consumer
  self:sync_from_handle()
  if meta.edition < state.edition then return end
  local is_updated <const>, is_behind <const> = meta.edition > state.edition, meta.sequence > state.sequence
  if meta.resets ~= state.resets then
    set_position(self, meta.sequence, meta.offset)
  elseif is_behind then
    set_position(self, meta.sequence, math.max(state.offset, meta.offset))
  end
  state.config, state.filters, state.edition, state.resets = meta.config, meta.filters, meta.edition, meta.resets
  if meta.is_group and not state.is_group then
    state.is_group, state.before, self.needs_seek = true, meta.before, true
  end
  if is_updated then configure_handle(self) end
  if is_updated or is_behind and not state.is_group then reset_reader(self) end
  consumer_pin_state.apply_pin(self, meta.pin)
  push_consumer_leases.update_sending_state(self, (may_be_stale and state or meta).leases)
end

--- Connects this node's subscribers to a push consumer.
function ConsumerDelivery:connect_subscribers()
  local subject <const>, group <const> = self.consumer.config.deliver_subject, self.consumer.config.deliver_group or ""
  if not subject then return end
  self.handle:connect(subject, group, ("%s %s %s"):format(self.consumer.made, subject, group))
  self:sync_from_handle()
  push_consumer_leases.update_own_lease(self)
end

--- Returns the offset after which another node would resume if it took over this consumer.
---@return integer
function ConsumerDelivery:resume_offset()
  local scanned_offset <const>, changes <const> = self.handle:reached(), self.feed.changes
  return math.max(self.consumer.offset,
    scanned_offset and changes and changes:consumed_version() or scanned_offset or 0)
end

--- Returns whether this node may close the consumer. Closing earlier could requeue messages still being processed.
---@return boolean
function ConsumerDelivery:is_idle()
  local config <const> = self.consumer.config
  local ack_wait_ms <const> = config.ack_policy ~= "none" and wire.ns_to_ms(config.ack_wait) + 1000 or 0
  return self.receivers == 0 and loop.now_ms() >= self.used_ms + math.max(IDLE_TIMEOUT_MS, ack_wait_ms)
end

---@param status string? The status to send to the waiting pull requests.
function ConsumerDelivery:close(status)
  self.handle:close(status)
  close_reader(self.feed)
  self.handle, self.feed = nil, {}
end

---@param jetstream nats.jetstream
---@param source nats.stream|nats.bucket
---@param consumer nats.consumer
---@return nats.consumer_delivery
function ConsumerDelivery.new(jetstream, source, consumer)
  local name <const> = consumer.config.name
  local self <const> = setmetatable({
    jetstream = jetstream, source = source, consumer = consumer, key = source.key .. name, feed = {}, saved_ms = 0,
  }, ConsumerDelivery)
  local stream <const> = source.stream and core.stream_pointer(source.stream.handle)
  self.handle = jetstream.server:open_consumer(self, stream, source.name, name)
  configure_handle(self)
  set_position(self, consumer.sequence, consumer.offset)
  self:apply_metadata(consumer)
  return self
end

return ConsumerDelivery
