-- Handles the JetStream API requests that create, change, delete and use consumers ($JS.API.CONSUMER.*).

local advisories <const> = require "nats.advisories"
local api_errors <const> = require "nats.api_errors"
local consumer_config <const> = require "nats.consumer_config"
local consumer_info <const> = require "nats.consumer_info"
local consumer_pin_state <const> = require "nats.consumer_pin_state"
local durable_consumer <const> = require "nats.durable_consumer"
local json <const> = require "mycorrizal.json"
local loop <const> = require "mycorrizal.io.loop"
local pedantic <const> = require "nats.pedantic"
local request_fields <const> = require "nats.request_fields"
local shard_listing <const> = require "mycorrizal.mycel.shard_listing"
local task <const> = require "mycorrizal.task"
local unindexed <const> = require "nats.unindexed"
local wire <const> = require "nats.wire"

local check <const>, must <const>, raise <const> = consumer_config.check, api_errors.must, api_errors.raise
local describe <const>, load_consumer <const> = consumer_info.describe, consumer_info.load_metadata

local M <const> = {}

local FIRST_DELIVERY_POLL_COUNT_MAX <const> = 500
local IMMUTABLE_FIELDS <const> = {
  "deliver_policy", "opt_start_seq", "opt_start_time", "ack_policy", "durable_name", "flow_control", "idle_heartbeat",
  "replay_policy",
}

---@class nats.consumer A consumer's metadata, as stored in the septum _nats.
---@field stream string
---@field config table
---@field filters string[]
---@field made string A random ID that distinguishes it from earlier consumers with the same name.
---@field edition integer The number of times that the consumer has been updated.
---@field resets integer? The number of resets.
---@field pin nats.pin?
---@field leases nats.lease[]? In order of acquisition.
---@field created_ms integer
---@field is_group boolean It is backed by a consumer group (durable_consumer.lua).
---@field before integer The offset just before the consumer's starting point.
---@field latest_at integer? Up to this offset, it delivers only the newest message of each subject.
---@field offset integer The last offset that it delivered.
---@field sequence integer The number of deliveries.

local function random_id() return ("%016x"):format(math.random(0)) end

local function authorize_consume(request, consumer)
  if not request.jetstream:may_consume(request.who, request.source, consumer) then
    request:authorize "read"
    request:authorize "write"
  end
end

-- Returns the consumer's subject filters, or an empty list if one matches every subject, to skip the cost of filtering.
local function filters_of(source, config)
  local filters <const>, subjects <const> = config.filter_subjects or { config.filter_subject }, source.config.subjects
  for _, filter in ipairs(filters) do
    if filter == ">" or #subjects == 1 and filter == subjects[1] and source.system == "mycel" then return {} end
  end
  return filters
end

-- Checks a consumer of a work queue. An acknowledgement deletes the message, so no two consumers may share a subject.
local function check_work_queue(request, consumer)
  local source <const>, filters <const> = request.source, consumer.filters
  if source.config.retention ~= "workqueue" then return end
  if consumer.config.ack_policy ~= "explicit" then raise "queue_ack" end
  if consumer.config.deliver_policy ~= "all" then raise "queue_deliver" end
  check(source.options.keep == "queue" or not filters[1] or json.encode(filters) == json.encode(source.config.subjects),
    "this work queue does not support filters yet: drain it, and run pulse septum alter %s keep=queue",
    source.record.name)
  for _, name in ipairs(consumer_info.names_of(request.jetstream.catalog, source)) do
    local other <const> = name ~= consumer.config.name and load_consumer(request, name)
    if other then
      if not filters[1] then raise "queue_unfiltered" end
      for _, filter in ipairs(filters) do
        if wire.matches_filters(other.filters, filter) then raise("queue_overlap", "see the consumer %s", name) end
      end
    end
  end
end

local function publish_advisory(request, kind, name, event)
  event = event or {}
  event.stream, event.consumer = request.name, name
  advisories.publish(request.jetstream, "CONSUMER." .. kind, event)
end

local function edit_consumer(request, consumer, edit)
  local key <const> = request.source.key .. consumer.config.name
  return request.jetstream.registry:update_metadata(key, consumer, edit) or raise "no_consumer"
end

local function update_consumer(request, old, new)
  if json.encode(old.config) == json.encode(new.config) then return old end
  local immutable_field <const> = request_fields.first_difference(old.config, new.config, IMMUTABLE_FIELDS)
  check(not immutable_field, "the field %s cannot be updated", immutable_field)
  check((old.config.deliver_subject == nil) == (new.config.deliver_subject == nil),
    "a consumer cannot be changed between pull and push")
  if old.config.deliver_subject ~= new.config.deliver_subject and describe(request, old).push_bound then
    raise("consumer_bound", "deliver_subject cannot be updated while it has a subscriber")
  end
  check_work_queue(request, new)
  new.before, new.latest_at, new.made = old.before, old.latest_at, old.made
  -- Apply the new filter to the consumer group now, because it decides which messages the stream retains.
  if old.is_group then durable_consumer.open(request.jetstream.catalog, request.source, new):close() end
  return edit_consumer(request, new, function(consumer)
    consumer.config, consumer.filters, consumer.edition = new.config, new.filters, consumer.edition + 1
    if new.config.priority_policy ~= "pinned_client" then consumer_pin_state.unpin_client(consumer) end
  end)
end

local function undo_add_consumer(request, consumer, septum)
  local current <const> = load_consumer(request, consumer.config.name)
  if current and current.made == consumer.made then must(septum:del(request.source.key .. consumer.config.name)) end
end

-- Creates the consumer group at once, so that the stream retains the messages that the consumer has not received yet.
local function add_consumer_group(request, consumer, septum)
  local nats_stream <const> = request.source
  local api_error <const> = api_errors.catch(function()
    check_work_queue(request, consumer) -- Check again, in case another consumer was added concurrently.
    durable_consumer.open(request.jetstream.catalog, nats_stream, consumer):close()
  end)
  if not api_error then return end
  undo_add_consumer(request, consumer, septum)
  error(api_error.cause == "ETOOBIG" and api_errors.new("consumers",
    "a stream can have at most 4,096 consumers, counting those that are durable or use acknowledgements") or api_error)
end

local function ensure_consumer_group(request, old)
  local consumer <const> = old.is_group and old or edit_consumer(request, old, function(meta)
    if not meta.is_group then meta.is_group, meta.before, meta.edition = true, meta.offset, meta.edition + 1 end
  end)
  durable_consumer.open(request.jetstream.catalog, request.source, consumer):close()
  return consumer
end

--- Gives each JetStream consumer a consumer group, because interest retention keeps messages only for groups.
---@param request nats.request
function M.ensure_groups(request)
  local names <const> = consumer_info.names_of(request.jetstream.catalog, request.source)
  for _, name in ipairs(names) do
    local consumer <const> = load_consumer(request, name)
    if consumer and durable_consumer.is_name_taken(request.source, consumer) then
      raise("stream_config", "retention: delete the consumer %s first, because a consumer group has its name", name)
    end
  end
  for _, name in ipairs(names) do
    local consumer <const> = load_consumer(request, name)
    local api_error <const> = consumer and api_errors.catch(ensure_consumer_group, request, consumer)
    if api_error and load_consumer(request, name) then error(api_error) end
  end
end

-- Returns whether the stream has interest retention now, since it may have been updated after the request began.
local function has_interest_retention(request)
  local record <const> = request.jetstream.catalog:find_septum_info(request.source.name)
  return record and shard_listing.options_of(record).keep == "interest"
end

-- Stores a new consumer. Returns nil if another request has created one with that name first.
local function add_consumer(request, consumer)
  local source <const>, septum <const> = request.source, request.jetstream.catalog:metadata()
  local consumer_count <const> = must(septum:count(source.key)) - (source.metadata and 1 or 0)
  if request.jetstream.registry.is_full(consumer_count, source.config.max_consumers) then raise "consumers" end
  check_work_queue(request, consumer)
  local is_ephemeral_group <const> = consumer.is_group and not consumer.config.durable_name
  -- Deleting an ephemeral consumer deletes its group, so adopting an existing group needs the permission `manage`.
  if is_ephemeral_group and durable_consumer.get_group(source, consumer.config.name) then request:authorize "manage" end
  consumer.before, consumer.latest_at = source:offset_before_start(consumer.config, consumer.filters)
  consumer.offset = consumer.before
  local key <const> = source.key .. consumer.config.name
  local ok, message, code = septum:put(key, consumer, { if_absent = true })
  if code == "ECONFLICT" then return nil end
  must(ok, message, code)
  if consumer.is_group then add_consumer_group(request, consumer, septum) end
  if not consumer.is_group and has_interest_retention(request) then
    if durable_consumer.is_name_taken(request.source, consumer) then
      undo_add_consumer(request, consumer, septum)
      raise("consumer_exists", "a consumer group has this name: choose another")
    end
    consumer = ensure_consumer_group(request, consumer)
  end
  publish_advisory(request, "CREATED", consumer.config.name)
  return consumer
end

local function consumer_name_or_random(config)
  return config.name ~= "" and config.name or config.durable_name ~= "" and config.durable_name or random_id()
end

-- Waits until a new push consumer has begun to deliver. Otherwise, a client that overwrites a watched key or drains its
-- subscription right after the response would miss messages. The wait is limited, because they may have been removed.
local function await_first_delivery(request, consumer)
  local jetstream <const>, config <const> = request.jetstream, consumer.config
  for _ = 1, FIRST_DELIVERY_POLL_COUNT_MAX do
    local delivery <const> = jetstream.registry:find_open(request.source.key .. config.name)
    if delivery then delivery:sync_from_handle() end
    if delivery and delivery.consumer.sequence > 0 then return end
    if not jetstream.server:has_subscriber(config.deliver_subject) then return end
    task.sleep "1ms"
  end
end

local function create_consumer(request, name, is_durable)
  local params <const>, source <const> = request_fields.parse(request_fields.CREATE, request.data), request.source
  if params.stream_name ~= source.name then raise "other_name" end
  local requested <const> = params.config or {}
  name = name or consumer_name_or_random(requested)
  check(request_fields.is_name(name), "the consumer name must be %s", request_fields.CONSUMER.name.expected)
  check(wire.stored_name(name) == name or not unindexed.lacks_subject_index(source.node),
    "a name of over 63 bytes: upgrade all nodes first")
  local old = load_consumer(request, name)
  if old and (requested.durable_name or "") == "" then requested.durable_name = old.config.durable_name end
  local config <const> = consumer_config.validate_and_fill(requested, name, source)
  if params.pedantic then pedantic.check_consumer(requested, config, source.config.consumer_limits or {}) end
  check(config.durable_name or not is_durable, "durable_name is missing")
  local new_consumer <const> = {
    stream = source.name, config = config, filters = filters_of(source, config), made = random_id(), edition = 0,
    created_ms = math.floor(loop.wall_ms()), sequence = 0,
    is_group = source.stream ~= nil
      and (config.ack_policy ~= "none" or config.durable_name ~= nil or source.options.keep == "interest"),
  }
  authorize_consume(request, new_consumer)
  -- The deliver subject needs write permission, because every subscriber of that subject receives the messages.
  local deliver_subject <const> = config.deliver_subject
  if deliver_subject and not deliver_subject:find "^_INBOX%.[^*>]" then
    request:authorize("write", deliver_subject, "cytoplasm")
  end
  if not old and params.action == "update" then raise "consumer_absent" end
  local consumer = not old and add_consumer(request, new_consumer)
  if not consumer then
    old = old or load_consumer(request, config.name) or raise("unavailable",
      "the consumer was deleted while it was being created")
    config.pause_until = old.config.pause_until -- Only a pause request changes it.
    if params.action == "create" and json.encode(old.config) ~= json.encode(config) then raise "consumer_exists" end
    consumer = update_consumer(request, old, new_consumer)
  end
  local info <const> = describe(request, consumer)
  local has_messages_due <const> = info.num_pending > 0 and info.push_bound and not info.paused
  if not old and has_messages_due then await_first_delivery(request, consumer) end
  return info
end

function M.create(request, name) return create_consumer(request, name, false) end

function M.create_durable(request, name) return create_consumer(request, name, true) end

function M.pause(request, name)
  local pause_until <const> = request_fields.parse(request_fields.PAUSE, request.data).pause_until
  local old_consumer <const> = load_consumer(request, name) or raise "no_consumer"
  local config <const> = request_fields.validate(request_fields.CONSUMER, old_consumer.config, "consumer_config")
  config.pause_until = pause_until
  local updated <const> = update_consumer(request, old_consumer, { config = config, filters = old_consumer.filters })
  local is_paused <const> = describe(request, updated).paused -- describe() also applies the change on this node.
  publish_advisory(request, "PAUSE", name, { paused = is_paused, pause_until = pause_until })
  return consumer_info.add_pause_state({ pause_until = pause_until or "0001-01-01T00:00:00Z" }, config)
end

-- Checks that a consumer may be reset to `offset`: its deliver policy must include that message.
local function check_reset_offset(source, consumer, offset)
  local config <const>, policy <const> = consumer.config, consumer.config.deliver_policy
  local lowest_sequence <const> = policy == "all" and 1 or config.opt_start_seq
    or policy == "by_start_time" and source:offset_before_start(config, consumer.filters) + 1
  if not lowest_sequence then raise("invalid_reset", "the deliver_policy %s does not allow a sequence", policy) end
  if offset < lowest_sequence then raise("invalid_reset", "the consumer starts at sequence %d", lowest_sequence) end
end

--- Discards a consumer's delivery state, so that it continues at a given sequence or after its acknowledged messages.
function M.reset(request, name)
  local source <const>, offset = request.source, request_fields.parse(request_fields.RESET, request.data).seq
  local consumer <const> = load_consumer(request, name) or raise "no_consumer"
  if not source.stream then raise("invalid_reset", "the bucket is a septum: create a new consumer instead") end
  if unindexed.lacks_subject_index(source.node) then raise("invalid_reset", "upgrade all nodes first") end
  if offset then check_reset_offset(source, consumer, offset) end
  offset = math.min(offset or describe(request, consumer).ack_floor.stream_seq + 1, source:partition_info().last + 1)
  if consumer.is_group then durable_consumer.seek(source, consumer, offset) end
  local info <const> = describe(request, edit_consumer(request, consumer, function(meta)
    meta.sequence, meta.offset, meta.edition, meta.resets = 0, offset - 1, meta.edition + 1, (meta.resets or 0) + 1
  end))
  info.reset_seq = offset
  return info
end

--- Unpins the client that currently receives all of a consumer's messages, so that another one can take its place.
function M.unpin(request, name)
  local group <const> = request_fields.parse(request_fields.UNPIN, request.data).group
  local old <const> = load_consumer(request, name) or raise "no_consumer"
  local is_known = false
  for _, name_of_group in ipairs(old.config.priority_groups or {}) do is_known = is_known or name_of_group == group end
  if not is_known then raise "no_priority_group" end
  -- Called to apply the change on this node.
  describe(request, edit_consumer(request, old, consumer_pin_state.unpin_client))
  return {}
end

function M.delete(request, name)
  local consumer <const>, key <const> = load_consumer(request, name) or raise "no_consumer", request.source.key .. name
  if consumer.config.durable_name then request:authorize "manage" else authorize_consume(request, consumer) end
  must(request.jetstream.catalog:metadata():del(key))
  if consumer.is_group then durable_consumer.delete(request.source, consumer) end
  publish_advisory(request, "DELETED", name)
  return { success = true }
end

--- Opens the consumer on this node, and passes it a pull request, an acknowledgement or a flow-control response. Later
--- messages for the consumer go directly to consumer_request.c.
function M.forward_to_consumer(request, name)
  if not request_fields.is_name(name) then raise "no_consumer" end
  local delivery <const> = request.jetstream.registry:get_or_open(request.source, name)
  authorize_consume(request, delivery.consumer)
  delivery.handle:request(request.client, request.subject, request.reply, request.data)
end

return M
