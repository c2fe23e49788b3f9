-- Deletes consumers that were inactive for their inactive_threshold. An active consumer's node rewrites its metadata
-- regularly, and every node measures how long that has been unchanged. A TTL would not work, because it would also run
-- during an outage, when no client can be active. That takes a few seconds, so a push consumer with a threshold below
-- one second is deleted by the node of its last subscriber instead.

local advisories <const> = require "nats.advisories"
local api_errors <const> = require "nats.api_errors"
local core <const> = require "mycorrizal.core"
local durable_consumer <const> = require "nats.durable_consumer"
local loop <const> = require "mycorrizal.io.loop"
local push_consumer_leases <const> = require "nats.push_consumer_leases"
local task <const> = require "mycorrizal.task"
local unindexed <const> = require "nats.unindexed"
local wire <const> = require "nats.wire"

local finally <const>, must <const> = api_errors.finally, api_errors.must

local GRACE_DELAY_MS <const> = 2000 -- Extra wait before deleting, because news of recent activity arrives with a delay.
local COUNTED_TICK_MS_MAX <const> = 1500 -- Cap on the inactivity counted per tick, as a longer gap means an outage.
local TICK_NS <const> = 1000000000
local POLLS_PER_THRESHOLD <const>, POLL_MS_MIN <const> = 4, 10

---@class nats.countdown
---@field consumer nats.consumer
---@field left_ms number
---@field version integer? The metadata's version when the countdown expired. A later write prevents the deletion.
---@field was_busy boolean? whether the last check found messages in progress
---@field is_checking boolean?

---@class nats.expiry
---@field private jetstream nats.jetstream
---@field private countdowns table<string, nats.countdown> By metadata key.
---@field private polled table<nats.consumer_delivery, true> The consumers for which poll_subscribers() is running.
---@field private ticked_ms number
---@field private is_ticking boolean?
local ConsumerExpiry <const> = {}
ConsumerExpiry.__index = ConsumerExpiry

--- Restarts the countdown to an inactive consumer's deletion, or ends it if the consumer no longer exists.
---@param key string
---@param consumer nats.consumer?
function ConsumerExpiry:reset_countdown(key, consumer)
  local inactive_ns <const> = consumer and consumer.made and consumer.config.inactive_threshold
  self.countdowns[key] = inactive_ns and { consumer = consumer, left_ms = wire.ns_to_ms(inactive_ns) } or nil
end

-- Returns whether any message still awaits its acknowledgement, or a delayed redelivery that a client requested.
local function has_pending_messages(source, consumer)
  local group <const> = consumer.is_group and durable_consumer.get_group(source, consumer.config.name)
  return group and group.given + (group.delayed or 0) > 0
end

local function delete_consumer(self, key, source, consumer, version)
  local metadata_septum <const>, config <const> = self.jetstream.catalog:metadata(), consumer.config
  local deleted <const>, message <const>, code <const> = metadata_septum:del(key, { if_version = version })
  if code == "ECONFLICT" or not must(deleted, message, code) then return end
  advisories.publish(self.jetstream, "CONSUMER.DELETED", { stream = source.name, consumer = config.name })
  if not consumer.is_group then return end
  core.note("nats", ("deleted the consumer %s of stream %s: it was unused for its inactive_threshold of %s")
    :format(config.name, source.name, wire.format_ms(wire.ns_to_ms(config.inactive_threshold))))
  if not must(metadata_septum:get(key)) then durable_consumer.delete(source, consumer) end
end

-- Deletes a consumer that reached its inactivity limit, after a grace period. Activity or an error restarts the timer.
local function delete_if_still_expired(self, key, countdown)
  local catalog <const>, consumer <const> = self.jetstream.catalog, countdown.consumer
  local _ <close> = finally(function()
    if countdown.is_checking and self.countdowns[key] == countdown then self:reset_countdown(key, consumer) end
  end)
  local nats_stream <const> = catalog:find_cached(consumer.stream)
  if not nats_stream or nats_stream.key .. consumer.config.name ~= key then return end
  if has_pending_messages(nats_stream, consumer) then
    countdown.was_busy, countdown.is_checking = true, false
  elseif countdown.was_busy or self.countdowns[key] ~= countdown then
    return
  elseif countdown.version then
    delete_consumer(self, key, nats_stream, consumer, countdown.version)
  else
    countdown.version = select(2, must(catalog:metadata():get(key)))
    countdown.left_ms, countdown.is_checking = GRACE_DELAY_MS, false
  end
end

local function advance_expiry_countdowns(self, any_key)
  local _ <close> = finally(function(raised)
    self.is_ticking, self.ticked_ms = false, loop.now_ms()
    for key, countdown in pairs(raised and self.countdowns or {}) do self:reset_countdown(key, countdown.consumer) end
  end)
  must(self.jetstream.catalog:metadata():get(any_key)) -- Probes the store. An error restarts all countdowns.
  local elapsed_ms <const>, expired <const> = math.min(loop.now_ms() - self.ticked_ms, COUNTED_TICK_MS_MAX), {}
  for key, countdown in pairs(self.countdowns) do
    if not countdown.is_checking and wire.ms_until(countdown.consumer.config.pause_until) <= 0 then
      countdown.left_ms = countdown.left_ms - elapsed_ms
      if countdown.left_ms <= 0 then expired[key], countdown.is_checking = countdown, true end
    end
  end
  for key, countdown in pairs(expired) do
    self.jetstream:start_logged_task(delete_if_still_expired, self, key, countdown)
  end
end

-- Returns the inactive_threshold of an open consumer in milliseconds, if it is shorter than a tick.
local function short_threshold_ms(delivery)
  local inactive_ns <const> = delivery.handle and delivery.consumer.config.inactive_threshold
  return inactive_ns and inactive_ns < TICK_NS and wire.ns_to_ms(inactive_ns)
end

-- Returns whether a push consumer is paused, has a subscriber on any node, or was used here in the last `idle_ms`.
local function is_in_use(delivery, stored, idle_ms)
  if not delivery.handle then return true end
  delivery:sync_from_handle()
  return delivery.receivers > 0 or loop.now_ms() - delivery.used_ms < idle_ms
    or wire.ms_until(stored.config.pause_until) > 0
    or push_consumer_leases.is_bound_elsewhere(stored, delivery.jetstream.node.id)
end

-- Only the time between two polls that both find no subscriber counts as inactivity, and at most one interval of it.
local function poll_subscribers(self, delivery)
  local _ <close> = finally(function() self.polled[delivery] = nil end)
  local idle_ms = 0
  while short_threshold_ms(delivery) and not self.jetstream.registry.is_halted do
    local threshold_ms <const> = short_threshold_ms(delivery)
    local interval_ms <const> = math.max(threshold_ms // POLLS_PER_THRESHOLD, POLL_MS_MIN)
    if is_in_use(delivery, delivery.consumer, idle_ms) then
      idle_ms = 0
    elseif idle_ms < threshold_ms then
      idle_ms = idle_ms + interval_ms
    else
      local stored <const>, version <const> = must(self.jetstream.catalog:metadata():get(delivery.key))
      if not stored or stored.made ~= delivery.consumer.made then return end
      if stored.edition == delivery.consumer.edition and not is_in_use(delivery, stored, idle_ms) then
        delete_consumer(self, delivery.key, delivery.source, stored, version)
      end
    end
    task.sleep(wire.format_ms(interval_ms))
  end
end

--- If a push consumer's inactive_threshold is below one tick, deletes it that long after its last subscriber left.
---@param delivery nats.consumer_delivery
function ConsumerExpiry:watch_subscribers(delivery)
  if self.polled[delivery] or not short_threshold_ms(delivery) then return end
  if unindexed.lacks_subject_index(self.jetstream.node) then return end -- Older nodes hold no leases.
  self.polled[delivery] = true
  self.jetstream:start_logged_task(poll_subscribers, self, delivery)
end

--- Advances each consumer's inactivity timer. Call it once a second while this node watches consumer metadata.
function ConsumerExpiry:tick_countdowns()
  local first_countdown_key <const> = next(self.countdowns)
  if self.is_ticking or not first_countdown_key then return end
  self.is_ticking = true
  self.jetstream:start_logged_task(advance_expiry_countdowns, self, first_countdown_key)
end

---@param jetstream nats.jetstream
---@return nats.expiry
function ConsumerExpiry.new(jetstream)
  local self <const> = { jetstream = jetstream, countdowns = {}, polled = {}, ticked_ms = loop.now_ms() }
  return setmetatable(self, ConsumerExpiry)
end

return ConsumerExpiry
