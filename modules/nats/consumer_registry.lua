-- Tracks the consumers that this node serves, and watches the metadata of all consumers. The progress of a served
-- consumer is saved to its metadata once a second. These writes also show consumer_expiry.lua that it is active.

local api_errors <const> = require "nats.api_errors"
local consumer_delivery <const> = require "nats.consumer_delivery"
local consumer_expiry <const> = require "nats.consumer_expiry"
local consumer_pin_state <const> = require "nats.consumer_pin_state"
local core <const> = require "mycorrizal.core"
local durable_consumer <const> = require "nats.durable_consumer"
local loop <const> = require "mycorrizal.io.loop"
local push_consumer_leases <const> = require "nats.push_consumer_leases"
local task <const> = require "mycorrizal.task"
local value <const> = require "mycorrizal.util.value"
local wire <const> = require "nats.wire"

local finally <const>, must <const> = api_errors.finally, api_errors.must

local CONSUMERS_MAX <const> = 16384 -- per stream or bucket
local SHUTDOWN_SAVE_MS <const> = 3000 -- The longest time for which saving positions delays a shutdown.

---@class nats.consumer_registry
---@field private jetstream nats.jetstream
---@field private expiry nats.expiry
---@field private metadata table<string, table> The latest known contents of the septum _nats, by key.
---@field private push_by_subject table<string, table<string, true>> The keys of push consumers, by deliver_subject.
---@field private deliveries table<string, nats.consumer_delivery> The consumers that are open on this node, by key.
---@field private unconnected table<string, true> The keys of push consumers that failed to connect, to be retried.
---@field private changed_during_scan table<string, true>
---@field private is_scanning true?
---@field is_halted true? The node is shutting down.
---@field private watch myco.watch?
local ConsumerRegistry <const> = {}
ConsumerRegistry.__index = ConsumerRegistry

--- Edits a consumer's metadata atomically. Returns the new metadata, or nil if the consumer was deleted.
---@param key string
---@param consumer nats.consumer
---@param edit fun(meta: nats.consumer)
---@return nats.consumer?
function ConsumerRegistry:update_metadata(key, consumer, edit)
  local stored_meta <const> = must(self.jetstream.catalog:metadata():update(key, function(meta)
    if not meta or meta.made ~= consumer.made then return nil end
    edit(meta)
    return meta
  end, { ttl = false }))
  return stored_meta and stored_meta.made == consumer.made and stored_meta or nil
end

--- Returns the consumer's delivery state if the consumer is open on this node.
---@param key string
---@return nats.consumer_delivery?
function ConsumerRegistry:find_open(key) return self.deliveries[key] end

--- Returns the consumer's delivery state, and opens the consumer on this node if necessary.
---@param source nats.stream|nats.bucket
---@param name string
---@return nats.consumer_delivery
function ConsumerRegistry:get_or_open(source, name)
  local key <const> = source.key .. name
  local consumer <const> = not self.deliveries[key] and must(self.jetstream.catalog:metadata():get(key))
  if consumer and not self.deliveries[key] then
    self.deliveries[key] = consumer_delivery.new(self.jetstream, source, consumer)
    if self.is_halted then self.deliveries[key]:pause_for_shutdown() end
  end
  return self.deliveries[key] or api_errors.raise "no_consumer"
end

--- Returns the number of consumers of the stream or bucket with this septum ID.
---@param id integer
---@return integer
function ConsumerRegistry:count_consumers(id)
  local consumer_count, pattern <const> = 0, ("^%d/."):format(id)
  for key in pairs(self.metadata) do consumer_count = consumer_count + (key:find(pattern) and 1 or 0) end
  return consumer_count
end

--- Returns whether a stream or bucket with `count` consumers has reached its `max_consumers` or the fixed limit.
---@type fun(count: integer, limit: integer): boolean
function ConsumerRegistry.is_full(count, limit) return count >= CONSUMERS_MAX or limit > 0 and count >= limit end

--- Returns the name of the consumer that owns a consumer group.
---@param stream string
---@param group string
---@return string
function ConsumerRegistry:consumer_name(stream, group)
  if not group:find "%.%x+$" then return group end
  for _, meta in pairs(self.metadata) do
    if meta.stream == stream and wire.stored_name(meta.config.name) == group then return meta.config.name end
  end
  return group
end

local function close_delivery(self, key, status)
  local delivery <const> = self.deliveries[key]
  self.deliveries[key] = nil
  if delivery then delivery:close(status) end
end

local function connect_push_consumer(self, key)
  local stored_meta <const> = self.metadata[key]
  local deliver_subject <const> = stored_meta and stored_meta.config.deliver_subject
  if not deliver_subject or not self.deliveries[key] and not self.jetstream.server:has_subscriber(deliver_subject) then
    return
  end
  local stream_source <const> = self.jetstream.catalog:find_cached(stored_meta.stream)
  if not stream_source or stream_source.key .. stored_meta.config.name ~= key then return end
  local delivery <const> = self:get_or_open(stream_source, stored_meta.config.name)
  delivery:connect_subscribers()
  self.expiry:watch_subscribers(delivery)
end

-- Connects a push consumer in the background. A failure is retried on the next tick, because clients do not retry.
local function start_connect(self, key)
  self.jetstream:start(function()
    local api_error <const> = api_errors.catch(connect_push_consumer, self, key)
    self.unconnected[key] = api_error and api_error.cause and true or nil
  end)
end

--- Connects the push consumers that deliver to a subject to which a client has just subscribed.
---@param subject string
function ConsumerRegistry:on_subscribe(subject)
  if not self.push_by_subject[subject] then return end
  for key in pairs(self.push_by_subject[subject]) do start_connect(self, key) end
end

local function deliver_subject_of(meta) return meta and meta.made and meta.config.deliver_subject end

local function update_subject_index(self, key, old_subject, new_subject)
  if old_subject then self.push_by_subject[old_subject][key] = nil end
  if old_subject and not next(self.push_by_subject[old_subject]) then self.push_by_subject[old_subject] = nil end
  if not new_subject then return end
  self.push_by_subject[new_subject] = self.push_by_subject[new_subject] or {}
  self.push_by_subject[new_subject][key] = true
end

--- Applies a change of the septum _nats. `meta` is nil if the key was deleted.
---@param key string
---@param meta table?
function ConsumerRegistry:on_metadata_change(key, meta)
  local old_meta <const>, delivery <const> = self.metadata[key], self.deliveries[key]
  if meta and old_meta and meta.made and meta.made == old_meta.made and meta.edition < old_meta.edition then return end
  self.metadata[key] = meta
  if key:find "/$" then return self.jetstream.catalog:evict(key) end
  self.expiry:reset_countdown(key, meta)
  update_subject_index(self, key, deliver_subject_of(old_meta), deliver_subject_of(meta))
  if meta and meta.made and not old_meta and not delivery then -- Drop the route of a deleted consumer of this name.
    self.jetstream.server:unroute(("%s.%s"):format(meta.stream, meta.config.name))
  end
  if delivery and meta and meta.made == delivery.consumer.made then
    delivery:apply_metadata(meta)
  elseif delivery and (not old_meta or old_meta.made == delivery.consumer.made) then
    close_delivery(self, key, "409 Consumer Deleted")
  end
  local is_unchanged <const> = old_meta and meta and old_meta.made == meta.made and old_meta.edition == meta.edition
  if deliver_subject_of(meta) and not is_unchanged then start_connect(self, key) end
end

local function delete_expired_group(self, key, consumer)
  local source <const> = self.jetstream.catalog:find_cached(consumer.stream) --[[@as nats.stream?]]
  if not source or source.key .. consumer.config.name ~= key then return end
  if not must(self.jetstream.catalog:metadata():get(key)) then durable_consumer.delete(source, consumer) end
end

local function stop_watching(self)
  if self.watch then self.watch:close() end
  self.watch = nil
end

local function on_metadata_watch_event(self, event)
  if not event.key then return stop_watching(self) end -- Changes were missed, so the next tick scans again.
  local old_meta <const> = self.metadata[event.key]
  self.changed_during_scan[event.key] = self.is_scanning
  self:on_metadata_change(event.key, event.value)
  if event.kind == "expire" and old_meta and old_meta.is_group then -- Older nodes let consumers expire by TTL.
    self.jetstream:start_logged_task(delete_expired_group, self, event.key, old_meta)
  end
end

-- Starts watching the septum _nats, and then scans it. Changes that the watch reports during the scan take precedence.
local function watch_and_scan_metadata(self)
  local septum <const>, scanned <const>, cursor = self.jetstream.catalog:metadata(), {}, nil
  local _ <close> = finally(function(raised)
    if raised then stop_watching(self) end
    self.changed_during_scan, self.is_scanning = {}, nil
  end)
  self.is_scanning = true
  self.watch = must(septum:watch("", function(event) on_metadata_watch_event(self, event) end))
  repeat
    local page
    page, cursor = must(septum:page("", cursor))
    for i = 1, #page, 3 do scanned[page[i]] = value.decode(page[i + 1]) end
  until cursor == ""
  for key in pairs(self.metadata) do scanned[key] = scanned[key] or false end
  for key, meta in pairs(scanned) do
    if not self.changed_during_scan[key] then self:on_metadata_change(key, meta or nil) end
  end
end

local function save_progress(self, key, delivery)
  local _ <close> = finally(function() delivery.is_saving = false end)
  if not delivery.handle then return end
  delivery:sync_from_handle()
  local consumer <const>, pin <const> = delivery.consumer, consumer_pin_state.extended_pin(delivery)
  local sequence <const>, offset <const>, resets <const> = consumer.sequence, delivery:resume_offset(), consumer.resets
  local stored_meta <const> = self:update_metadata(key, consumer, function(meta)
    if pin and pin.term == meta.pin.term then meta.pin.until_ms = math.max(meta.pin.until_ms, pin.until_ms) end
    if sequence < meta.sequence or resets ~= meta.resets then return end
    meta.sequence, meta.offset = sequence, math.max(offset, meta.offset)
  end)
  delivery.saved_ms, delivery.saved_sequence = loop.now_ms(), sequence
  if not stored_meta and self.deliveries[key] == delivery then close_delivery(self, key, "409 Consumer Deleted") end
end

local function maintain_delivery(self, key, delivery)
  if delivery.source.septum and core.redis_swapped(delivery.source.septum.handle) then -- SWAPDB renamed its bucket.
    self.jetstream.catalog:evict(delivery.source.key)
    return close_delivery(self, key, "409 Consumer Deleted")
  end
  local inactive_ns <const> = delivery.consumer.config.inactive_threshold
  delivery:sync_from_handle()
  delivery:rejoin_if_failed()
  push_consumer_leases.update_own_lease(delivery)
  local needs_keepalive <const> = inactive_ns and delivery.used_ms > delivery.saved_ms
    and loop.now_ms() >= delivery.saved_ms + wire.ns_to_ms(inactive_ns) / 3
  if delivery.is_saving then return end
  if delivery.consumer.sequence ~= delivery.saved_sequence or needs_keepalive
      or consumer_pin_state.extended_pin(delivery) then
    delivery.is_saving = true
    self.jetstream:start_logged_task(save_progress, self, key, delivery)
  elseif delivery:is_idle() and not (inactive_ns and delivery.used_ms > delivery.saved_ms) then
    close_delivery(self, key)
  end
end

--- Stops delivery, and saves the positions of consumers without a consumer group, so that no other node redelivers.
function ConsumerRegistry:prepare_shutdown()
  local deadline_ms <const> = loop.now_ms() + SHUTDOWN_SAVE_MS
  self.is_halted = true
  for _, delivery in pairs(self.deliveries) do delivery:pause_for_shutdown() end
  while loop.now_ms() < deadline_ms do
    local is_saved = true
    for key, delivery in pairs(self.deliveries) do
      maintain_delivery(self, key, delivery)
      is_saved = is_saved and (delivery.consumer.is_group or delivery.consumer.sequence == delivery.saved_sequence)
    end
    if is_saved then return end
    task.sleep "20ms"
  end
  core.note("nats", "could not save the positions of all consumers before the shutdown: they may repeat messages")
end

--- Ends the pending pulls and the push deliveries of clients that have lost a permission.
function ConsumerRegistry:recheck_permissions()
  for _, delivery in pairs(self.deliveries) do delivery:sync_from_handle() end
end

--- Saves progress, closes idle consumers and retries failed steps. Call it once a second.
function ConsumerRegistry:run_maintenance()
  for key, delivery in pairs(self.deliveries) do maintain_delivery(self, key, delivery) end
  for key in pairs(self.unconnected) do start_connect(self, key) end
  if not self.watch then watch_and_scan_metadata(self) end
  self.expiry:tick_countdowns()
end

local function find_orphaned_keys(self, keys)
  local is_live_prefix <const>, orphans <const> = {}, {}
  local septa <const> = must(self.jetstream.node:inspect "septum_names")
  for _, record in ipairs(septa) do is_live_prefix[("%d/"):format(record.id)] = true end
  for key in pairs(keys) do orphans[key] = not is_live_prefix[key:match "^%d+/"] or nil end
  return orphans
end

--- Removes the metadata of streams and buckets that were deleted.
function ConsumerRegistry:delete_orphans()
  local orphans <const> = find_orphaned_keys(self, self.metadata)
  if not next(orphans) then return end
  must(self.jetstream.node.nodosum:sync())
  for key in pairs(find_orphaned_keys(self, orphans)) do must(self.jetstream.catalog:metadata():del(key)) end
end

function ConsumerRegistry:close()
  stop_watching(self)
  for key in pairs(self.deliveries) do close_delivery(self, key) end
end

---@param jetstream nats.jetstream
---@return nats.consumer_registry
function ConsumerRegistry.new(jetstream)
  return setmetatable({
    jetstream = jetstream, metadata = {}, push_by_subject = {}, deliveries = {}, unconnected = {},
    changed_during_scan = {}, expiry = consumer_expiry.new(jetstream),
  }, ConsumerRegistry)
end

return ConsumerRegistry
