-- Looks up consumers and reports their state, for the requests $JS.API.CONSUMER.INFO, NAMES and LIST.

local api_errors <const> = require "nats.api_errors"
local consumer_config <const> = require "nats.consumer_config"
local consumer_pin_state <const> = require "nats.consumer_pin_state"
local durable_consumer <const> = require "nats.durable_consumer"
local loop <const> = require "mycorrizal.io.loop"
local push_consumer_leases <const> = require "nats.push_consumer_leases"
local request_fields <const> = require "nats.request_fields"
local wire <const> = require "nats.wire"

local must <const>, raise <const> = api_errors.must, api_errors.raise

local M <const> = {}

local CONSUMERS_PER_PAGE <const> = 256

--- Returns the stored metadata of a consumer of the request's stream, or nil if it does not exist.
---@return nats.consumer?
function M.load_metadata(request, name)
  if not request_fields.is_name(name) then raise "no_consumer" end
  return must(request.jetstream.catalog:metadata():get(request.source.key .. name))
end

--- Returns the sorted names of the consumers of a stream or bucket.
---@param catalog nats.catalog
---@param source nats.source
---@return string[]
function M.names_of(catalog, source)
  local names <const>, cursor = {}, nil
  repeat
    local page
    page, cursor = must(catalog:metadata():page(source.key, cursor, { keys_only = true }))
    for i = 1, #page, 3 do names[#names + 1] = page[i]:match "/(.+)" end
  until cursor == ""
  table.sort(names)
  return names
end

local function add_delivery_counts(info, source, consumer, delivery)
  local progress <const> = durable_consumer.delivery_progress(source, consumer)
  if delivery and delivery.handle then delivery:sync_from_handle() end
  info.num_ack_pending, info.num_redelivered = progress.open, progress.retried
  info.delivered = { consumer_seq = consumer.sequence, stream_seq = progress.offset }
  info.num_pending = source:count_pending(consumer, progress.offset)
  local count_past_ack_floor <const> =
    progress.open > 0 and source:count_pending(consumer, progress.floor) - info.num_pending or 0
  info.ack_floor = {
    consumer_seq = progress.floor > consumer.before and math.max(consumer.sequence - count_past_ack_floor, 0) or 0,
    stream_seq = progress.floor,
  }
end

local function priority_groups_of(consumer)
  local names <const> = consumer.config.priority_groups
  local pin <const> = consumer_pin_state.pin_remaining_ms(consumer.pin) > 0 and consumer.pin
  if not pin then return names and { { group = names[1] } } end
  return { { group = names[1], pinned_client_id = pin.id, pinned_ts = wire.format_time(pin.since_ms) } }
end

--- Adds the fields `paused` and `pause_remaining` to a response, and returns it.
function M.add_pause_state(response, config)
  local remaining_ms <const> = math.min(wire.ms_until(config.pause_until), math.maxinteger // 1000000)
  response.paused, response.pause_remaining = remaining_ms > 0, remaining_ms > 0 and remaining_ms * 1000000 or nil
  return response
end

--- Returns the response to CONSUMER.INFO. If this node delivers for `consumer`, first refreshes its delivery settings.
function M.describe(request, consumer)
  local source <const>, config <const> = request.source, consumer.config
  local delivery = request.jetstream.registry:find_open(source.key .. config.name)
  if delivery and delivery.consumer.made ~= consumer.made then delivery = nil end
  if delivery then delivery:apply_metadata(consumer, true) end
  local receiver_count <const> = delivery and delivery.receivers or 0
  local is_bound <const> = delivery and delivery.is_bound
    or push_consumer_leases.is_bound_elsewhere(consumer, request.jetstream.node.id)
    -- A subscriber that is about to be connected also counts, so that two clients cannot both take the consumer.
    or config.deliver_subject and not config.deliver_group
      and request.jetstream.server:has_subscriber(config.deliver_subject)
  local info <const> = {
    stream_name = source.name, name = config.name, created = wire.format_time(consumer.created_ms),
    config = consumer_config.client_view(config), cluster = request.jetstream.catalog:cluster_info(source),
    num_waiting = config.deliver_subject and 0 or receiver_count, priority_groups = priority_groups_of(consumer),
    push_bound = is_bound or nil, ts = wire.format_time(math.floor(loop.wall_ms())),
  }
  add_delivery_counts(info, source, delivery and delivery.consumer or consumer, delivery)
  return M.add_pause_state(info, config)
end

function M.info(request, name) return M.describe(request, M.load_metadata(request, name) or raise "no_consumer") end

local function consumer_names_page(request, limit)
  local offset <const> = request_fields.parse(request_fields.LIST, request.data).offset
  local names <const> = M.names_of(request.jetstream.catalog, request.source)
  local page_names <const> = table.move(names, offset + 1, offset + limit, 1, {})
  return { total = #names, offset = offset, limit = limit, consumers = page_names }
end

function M.names(request) return consumer_names_page(request, 4 * CONSUMERS_PER_PAGE) end

function M.list(request)
  local page <const>, infos <const> = consumer_names_page(request, CONSUMERS_PER_PAGE), {}
  for _, name in ipairs(page.consumers) do
    local consumer <const> = M.load_metadata(request, name)
    infos[#infos + 1] = consumer and M.describe(request, consumer)
  end
  page.consumers = infos
  return page
end

return M
