-- Implements a NATS consumer that is durable or uses acknowledgements as a consumer group of the same name. Each node
-- with clients for it is one member. The partition thus tracks the acks, and C and Lua programs can share the work.
--
-- The group's owner ID is derived from the consumer's random ID, `made`. This protects a new consumer from the late
-- requests and the leftover group of a deleted consumer with the same name.

local api_errors <const> = require "nats.api_errors"
local core <const> = require "mycorrizal.core"
local loop <const> = require "mycorrizal.io.loop"
local task <const> = require "mycorrizal.task"
local unindexed <const> = require "nats.unindexed"
local wire <const> = require "nats.wire"

local must <const> = api_errors.must

local PENDING_MAX <const> = 65536
local REDELIVERIES_MAX <const> = 65533
local INACTIVE_THRESHOLD_MAX_MS <const> = 30 * 86400000
local GROUP_LEAVE_TIMEOUT_MS <const> = 2000 -- Time for the other nodes to learn of a deletion and leave the group.

local M <const> = {}

-- Returns the owner ID of a consumer's group. It has 53 bits, so that it is exact in JSON.
local function owner_id(consumer) return tonumber(consumer.made, 16) >> 11 | 1 end

local function delete_group(stream, name, owner)
  local ok <const>, message <const>, code <const> =
    task.await(core.stream_forget_owned, stream.stream.handle, wire.stored_name(name), 0, owner, 0)
  if code ~= "ENOTFOUND" and code ~= "ECONFLICT" then must(ok, message, code) end
end

local function join_group(stream, consumer)
  local config <const>, filters <const> = consumer.config, consumer.filters
  local inactivity_timeout_ms <const> = not config.pause_until and config.inactive_threshold
    and wire.ns_to_ms(config.inactive_threshold)
  local is_upgraded <const>, backoff_delays <const> = not unindexed.lacks_subject_index(stream.node), {}
  local must_filter_locally <const> = filters[2] and not is_upgraded -- Older nodes support only one filter.
  for i, ns in ipairs(config.backoff or {}) do backoff_delays[i] = wire.format_ms(wire.ns_to_ms(ns)) end
  return stream.stream:consume(wire.stored_name(config.name), {
    owner = is_upgraded and owner_id(consumer) or nil,
    from = consumer.before + 1, filter = filters[1] and not must_filter_locally and filters or nil,
    latest_at = consumer.latest_at, relayed = is_upgraded and config.ack_policy ~= "none", ack_steps = backoff_delays,
    ack = wire.format_ms(wire.ns_to_ms(config.ack_wait)), backoff = "1ms", backoff_max = "1ms",
    retries = config.max_deliver > 0 and config.max_deliver - 1 <= REDELIVERIES_MAX and config.max_deliver - 1 or nil,
    pending = config.max_ack_pending > 0 and math.min(config.max_ack_pending, PENDING_MAX) or PENDING_MAX,
    -- The consumer group expires a while after its JetStream consumer, in case no node notices and deletes it.
    idle = inactivity_timeout_ms and inactivity_timeout_ms <= INACTIVE_THRESHOLD_MAX_MS
      and wire.format_ms(inactivity_timeout_ms + wire.ns_to_ms(config.ack_wait) // 2 + 3600000) or nil,
  })
end

local function check_consumer_exists(metadata_septum, stream, consumer)
  local stored_consumer <const> = must(metadata_septum:get(stream.key .. consumer.config.name))
  if stored_consumer and stored_consumer.made == consumer.made then return end
  if not stored_consumer or not unindexed.lacks_subject_index(stream.node) then
    delete_group(stream, consumer.config.name, owner_id(consumer))
  end
  api_errors.raise "no_consumer"
end

--- Joins the consumer group that backs a consumer, creating it if necessary. Raises if the consumer was deleted.
---@param catalog nats.catalog
---@param stream nats.stream
---@param consumer nats.consumer
---@return myco.consumer
function M.open(catalog, stream, consumer)
  local metadata_septum <const> = catalog:metadata()
  local group_member, message, code = join_group(stream, consumer)
  if code == "ECONFLICT" then
    local other <const> = M.get_group(stream, consumer.config.name)
    check_consumer_exists(metadata_septum, stream, consumer) -- If ours exists, a deleted consumer left `other` behind.
    if other and other.owner ~= owner_id(consumer) then delete_group(stream, other.name, other.owner) end
    group_member, message, code = join_group(stream, consumer)
  end
  local joined_member <const> = must(group_member, message, code)
  local _ <close> = api_errors.finally(function(raised)
    if raised then joined_member:close() end
  end)
  check_consumer_exists(metadata_septum, stream, consumer)
  return joined_member
end

--- Returns a group as stream:info() describes it, and its partition.
---@param stream nats.stream
---@param name string
---@return table? group
---@return table partition
function M.get_group(stream, name)
  name = wire.stored_name(name)
  local partition <const> = stream:partition_info(name)
  for _, group in ipairs(partition.groups) do
    if group.name == name then return group, partition end
  end
  return nil, partition
end

--- Returns whether the consumer's name is already used by a native consumer group, one that JetStream did not create.
---@param source nats.stream|nats.bucket
---@param consumer nats.consumer
---@return boolean
function M.is_name_taken(source, consumer)
  if consumer.is_group then return false end
  local group <const> = M.get_group(source --[[@as nats.stream]], consumer.config.name)
  return group ~= nil and group.owner == 0
end

--- Returns how far a consumer has delivered, and what is unacknowledged.
---@param source nats.stream|nats.bucket
---@param consumer nats.consumer
---@return { offset: integer, floor: integer, open: integer, retried: integer }
function M.delivery_progress(source, consumer)
  local group, partition
  if consumer.is_group then group, partition = M.get_group(source --[[@as nats.stream]], consumer.config.name) end
  if not group then return { offset = consumer.offset, floor = consumer.offset, open = 0, retried = 0 } end
  local unacked_count <const> = group.open or group.given + group.waiting + group.held + group.dead -- old nodes: sum
  local offset <const> = group.reached or partition.last - (group.lag - unacked_count)
  if consumer.config.ack_policy == "none" then return { offset = offset, floor = offset, open = 0, retried = 0 } end
  return { offset = offset, floor = group.floor, open = unacked_count, retried = group.retried or group.waiting }
end

--- Discards the group's delivery state, and makes it continue at an offset.
---@param stream nats.stream
---@param consumer nats.consumer
---@param offset integer
function M.seek(stream, consumer, offset)
  must(task.await(core.stream_seek, stream.stream.handle, wire.stored_name(consumer.config.name), 0, offset, 0))
end

--- Deletes the group of a deleted consumer, once the other nodes have stopped serving it.
---@param stream nats.stream
---@param consumer nats.consumer
function M.delete(stream, consumer)
  local name <const>, deadline_ms <const> = consumer.config.name, loop.now_ms() + GROUP_LEAVE_TIMEOUT_MS
  while loop.now_ms() < deadline_ms and (M.get_group(stream, name) or { members = {} }).members[1] do
    task.sleep "10ms"
  end
  delete_group(stream, name, owner_id(consumer))
end

return M
