-- JetStream's requests about consumers, and what clients say to them: pulls, acknowledgements, flow control.

local Group <const> = require "nats.durable_consumer"
local Served <const> = require "nats.consumer_registry"
local advisories <const> = require "nats.advisories"
local fields <const> = require "nats.request_fields"
local json <const> = require "mycorrizal.json"
local loop <const> = require "mycorrizal.io.loop"
local refusal <const> = require "nats.api_errors"
local wire <const> = require "nats.wire"

local must <const>, raise <const> = refusal.must, refusal.raise

local M <const> = {}

local CONSUMERS_MAX <const> = 16384 -- of a stream or bucket
local LISTED_MAX <const> = 256
local FIXED <const> = {
  "deliver_policy", "opt_start_seq", "opt_start_time", "ack_policy", "durable_name", "flow_control", "idle_heartbeat",
}

---@class nats.consumer its note
---@field stream string
---@field config table
---@field filters string[]
---@field made string tells it from others that had its name
---@field edition integer how often it was updated
---@field created_ms integer
---@field is_group boolean
---@field before integer the offset behind which it began
---@field latest_at integer? up to this offset, it delivers only the newest message of each subject
---@field offset integer up to which it has delivered
---@field sequence integer how many it has delivered

local function new_name() return ("%016x"):format(math.random(0)) end

local function need(request, consumer)
  if not request.jetstream:may_consume(request.who, request.source, consumer) then
    request:need "read"
    request:need "write"
  end
end

local function noted(request, name)
  if not fields.is_name(name) then raise "no_consumer" end
  return must(request.jetstream.catalog:notes():get(request.source.key .. name))
end

--- The names of those of a stream or bucket, in their order.
---@param catalog nats.catalog
---@param source nats.source
---@return string[]
function M.names_of(catalog, source)
  local names <const>, cursor = {}, nil
  repeat
    local page
    page, cursor = must(catalog:notes():page(source.key, cursor, { keys_only = true }))
    for i = 1, #page, 3 do names[#names + 1] = page[i]:match "/(.+)" end
  until cursor == ""
  table.sort(names)
  return names
end

-- ── How far one is ──

local function add_progress(info, source, consumer)
  local part <const> = consumer.is_group and source:look() or nil
  local group <const> = part and Group.find(part, consumer.config.name)
  local offset, floor, open = consumer.offset, consumer.offset, 0
  if part and group then
    open = group.open or group.given + group.waiting + group.held + group.dead -- Older nodes report less.
    offset, floor = group.reached or part.last - (group.lag - open), group.floor
    info.num_ack_pending, info.num_redelivered = open, group.retried or group.waiting
  end
  info.delivered = { consumer_seq = consumer.sequence, stream_seq = offset }
  info.ack_floor = { consumer_seq = math.max(consumer.sequence - open, 0), stream_seq = floor }
  info.num_pending = source:pending(consumer, offset)
end

local function add_pause(response, config)
  local left_ms <const> = math.min(wire.ms_until(config.pause_until), math.maxinteger // 1000000)
  response.paused, response.pause_remaining = left_ms > 0, left_ms > 0 and left_ms * 1000000 or nil
  return response
end

local function info_of(request, consumer)
  local source <const>, config <const> = request.source, consumer.config
  local serving = request.jetstream.served:peek(source.key .. config.name)
  if serving and serving.consumer.made ~= consumer.made then serving = nil end
  if serving then
    serving:follow(consumer)
    serving.takers:tidy()
  end
  local takers <const> = serving and serving.takers:count() or 0
  local info <const> = {
    stream_name = source.name, name = config.name, created = wire.time(consumer.created_ms), config = config,
    num_ack_pending = 0, num_redelivered = 0, num_waiting = config.deliver_subject and 0 or takers,
    push_bound = config.deliver_subject and takers > 0 or nil,
  }
  add_progress(info, source, serving and serving.consumer or consumer)
  return add_pause(info, config)
end

function M.info(request, name) return info_of(request, noted(request, name) or raise "no_consumer") end

local function page_of(request, most)
  local offset <const> = fields.read(fields.LIST, request.data).offset
  local names <const> = M.names_of(request.jetstream.catalog, request.source)
  local shown <const> = table.move(names, offset + 1, offset + most, 1, {})
  return { total = #names, offset = offset, limit = most, consumers = shown }
end

function M.names(request) return page_of(request, 4 * LISTED_MAX) end

function M.list(request)
  local page <const>, infos <const> = page_of(request, LISTED_MAX), {}
  for _, name in ipairs(page.consumers) do
    local consumer <const> = noted(request, name)
    infos[#infos + 1] = consumer and info_of(request, consumer)
  end
  page.consumers = infos
  return page
end

-- ── Making one ──

local function check(condition, ...)
  if not condition then raise("consumer_config", ...) end
end

local function check_together(config)
  local policy <const> = config.deliver_policy
  check((policy == "by_start_sequence") == (config.opt_start_seq ~= nil),
    "opt_start_seq and deliver_policy by_start_sequence must be used together")
  check((policy == "by_start_time") == (config.opt_start_time ~= nil),
    "opt_start_time and deliver_policy by_start_time must be used together")
  check(not (config.filter_subject and config.filter_subjects),
    "filter_subject and filter_subjects cannot be used together")
  check(config.idle_heartbeat or not config.flow_control, "flow_control requires idle_heartbeat")
  check(#table.concat(config.filter_subjects or {}, " ") < 4096, "filter_subjects must not exceed 4,095 bytes in total")
  if config.backoff and config.max_deliver > 0 and config.max_deliver < #config.backoff then raise "backoff" end
  local is_push <const> = config.deliver_subject ~= nil
  for _, name in ipairs(is_push and { "max_waiting", "max_batch", "max_expires", "max_bytes" }
    or { "deliver_group", "flow_control", "idle_heartbeat" }) do
    check(not config[name], "the field %s is not valid for a %s consumer", name, is_push and "push" or "pull")
  end
end

local function config_of(given, name, is_durable)
  local config <const> = fields.check(fields.CONSUMER, given, "consumer_config")
  name = name or config.name or config.durable_name or new_name()
  check(fields.is_name(name), "the consumer name must be %s", fields.CONSUMER.name.is)
  check((config.name or name) == name and (config.durable_name or name) == name,
    "the consumer name in the subject, 'name' and 'durable_name' must match")
  check(config.durable_name or not is_durable, "durable_name is missing")
  check_together(config)
  config.name, config.ack_wait = name, config.backoff and config.backoff[1] or config.ack_wait
  if not config.deliver_subject then config.max_waiting = config.max_waiting or 512 end
  if not config.durable_name then config.inactive_threshold = config.inactive_threshold or 5000000000 end
  return config
end

-- A filter that takes all is none: it costs nothing then.
local function filters_of(source, config)
  local filters <const>, subjects <const> = config.filter_subjects or { config.filter_subject }, source.config.subjects
  for _, filter in ipairs(filters) do
    if filter == ">" or #subjects == 1 and filter == subjects[1] and source.system == "mycel" then return {} end
  end
  return filters
end

-- An acknowledgement deletes a message from a work queue, so no two consumers may want the same subject.
local function check_work_queue(request, consumer)
  local source <const>, filters <const> = request.source, consumer.filters
  if source.config.retention ~= "workqueue" then return end
  if consumer.config.ack_policy ~= "explicit" then raise "queue_ack" end
  if consumer.config.deliver_policy ~= "all" then raise "queue_deliver" end
  check(source.options.keep == "queue" or not filters[1] or json.encode(filters) == json.encode(source.config.subjects),
    "this work queue does not support filters yet: drain it, and run pulse septum alter %s keep=queue", source.name)
  for _, name in ipairs(M.names_of(request.jetstream.catalog, source)) do
    local other <const> = name ~= consumer.config.name and noted(request, name)
    if other and not filters[1] then raise "queue_unfiltered" end
    for _, filter in ipairs(other and filters or {}) do
      if wire.wants(other.filters, filter) then raise("queue_overlap", "see the consumer %s", name) end
    end
  end
end

local function advise(request, kind, name, event)
  event = event or {}
  event.stream, event.consumer = request.name, name
  advisories.publish(request.jetstream, "CONSUMER." .. kind, event)
end

local function update(request, old, new)
  if json.encode(old.config) == json.encode(new.config) then return old end
  local fixed <const> = fields.differing(old.config, new.config, FIXED)
  check(not fixed, "the field %s cannot be updated", fixed)
  check((old.config.deliver_subject == nil) == (new.config.deliver_subject == nil),
    "a consumer cannot be changed between pull and push")
  check_work_queue(request, new)
  new.before, new.latest_at = old.before, old.latest_at
  if old.is_group then Group.open(request.source, new):close() end -- The group's filter decides what is retained.
  return must(request.jetstream.catalog:notes():update(request.source.key .. new.config.name, function(consumer)
    if not consumer or consumer.made ~= old.made then raise "no_consumer" end
    consumer.config, consumer.filters, consumer.edition = new.config, new.filters, consumer.edition + 1
    return consumer
  end, { ttl = Served.ttl_of(new.config) }))
end

-- At once, so that it holds back what it has not got.
local function add_group(request, consumer, notes)
  local source <const> = request.source
  local refused <const> = refusal.catch(function()
    check_work_queue(request, consumer) -- Another consumer may have been added at the same time.
    Group.open(source, consumer):close()
  end)
  if not refused then return end
  must(notes:del(source.key .. consumer.config.name))
  error(refused.cause == "ETOOBIG" and refusal.new("consumers",
    "a stream can have at most 256 consumers, counting those that are durable or use acknowledgements") or refused)
end

-- nil: another was quicker.
local function add(request, consumer)
  local source <const>, notes <const> = request.source, request.jetstream.catalog:notes()
  local others <const> = must(notes:count(source.key)) - (source.note and 1 or 0)
  local most <const> = source.config.max_consumers
  if others >= math.min(most > 0 and most or CONSUMERS_MAX, CONSUMERS_MAX) then raise "consumers" end
  check_work_queue(request, consumer)
  local goes <const> = consumer.is_group and not consumer.config.durable_name
  if goes and Group.find(source:look(), consumer.config.name) then request:need "manage" end -- it takes that along
  consumer.before, consumer.latest_at = source:before(consumer.config, consumer.filters)
  consumer.offset = consumer.before
  local key <const> = source.key .. consumer.config.name
  local done, message, code = notes:put(key, consumer, { if_absent = true, ttl = Served.ttl_of(consumer.config) })
  if code == "ECONFLICT" then return nil end
  must(done, message, code)
  if consumer.is_group then add_group(request, consumer, notes) end
  advise(request, "CREATED", consumer.config.name)
  return consumer
end

local function create(request, name, is_durable)
  local asked <const>, source <const> = fields.read(fields.CREATE, request.data), request.source
  if asked.stream_name ~= source.name then raise "other_name" end
  local config <const> = config_of(asked.config or {}, name, is_durable)
  local new <const> = {
    stream = source.name, config = config, filters = filters_of(source, config), made = new_name(), edition = 0,
    created_ms = math.floor(loop.wall_ms()), sequence = 0,
    is_group = source.stream ~= nil
      and (config.ack_policy ~= "none" or config.durable_name ~= nil or source.options.keep == "interest"),
  }
  need(request, new)
  -- Delivering is publishing, because every NATS subscriber of the subject receives the messages.
  local target <const> = config.deliver_subject
  if target and not target:find "^_INBOX%.[^*>]" then request:need("write", target, "cytoplasm") end
  local old = noted(request, config.name)
  if not old and asked.action == "update" then raise "consumer_absent" end
  local consumer = not old and add(request, new)
  if not consumer then
    old = old or noted(request, config.name) or raise("unavailable",
      "the consumer was deleted while it was being created")
    config.pause_until = old.config.pause_until -- Only a pause request changes it.
    if asked.action == "create" and json.encode(old.config) ~= json.encode(config) then raise "consumer_exists" end
    consumer = update(request, old, new)
  end
  return info_of(request, consumer)
end

function M.create(request, name) return create(request, name, false) end

function M.create_durable(request, name) return create(request, name, true) end

function M.pause(request, name)
  local time <const> = fields.read(fields.PAUSE, request.data).pause_until
  local old <const> = noted(request, name) or raise "no_consumer"
  local new <const> = { config = fields.check(fields.CONSUMER, old.config, "consumer_config"), filters = old.filters }
  new.config.pause_until = time
  local is_paused <const> = info_of(request, update(request, old, new)).paused -- This node obeys before it responds.
  advise(request, "PAUSE", name, { paused = is_paused, pause_until = time })
  return add_pause({ pause_until = time or "0001-01-01T00:00:00Z" }, new.config)
end

function M.delete(request, name)
  local consumer <const>, key <const> = noted(request, name) or raise "no_consumer", request.source.key .. name
  if consumer.config.durable_name then request:need "manage" else need(request, consumer) end
  must(request.jetstream.catalog:notes():del(key))
  if consumer.is_group then Group.forget(request.source, name) end
  advise(request, "DELETED", name)
  return { success = true }
end

-- ── What is said to one ──

local function serving_of(request, name)
  if not fields.is_name(name) then raise "no_consumer" end
  local serving <const> = request.jetstream.served:get(request.source, name)
  need(request, serving.consumer)
  return serving
end

local function pull(request, serving, bytes)
  local listener <const> = request:listener()
  if not listener then return end
  if serving.consumer.config.deliver_subject then
    return serving:say(listener, wire.status "409 Consumer is push based")
  end
  serving.takers:add(listener, fields.read(fields.PULL, bytes:find "^%d+$" and ('{"batch":%s}'):format(bytes) or bytes))
  serving:wake()
end

function M.next(request, name) pull(request, serving_of(request, name), request.data) end

local VERDICTS <const> = {
  [""] = "ack", ["+ACK"] = "ack", ["+NXT"] = "ack", ["+TERM"] = "ack", ["-NAK"] = "nack", ["+WPI"] = "working",
}
local ADVISORIES <const> = { ["-NAK"] = "MSG_NAKED", ["+TERM"] = "MSG_TERMINATED" }

--- $JS.ACK.STREAM.CONSUMER.ATTEMPT.OFFSET.…; who asks hears once it is committed.
function M.acknowledge(request, name, attempt, digits, sequence)
  local serving <const>, stream <const> = serving_of(request, name), request.source.stream
  local word <const>, rest <const> = request.data:match "^(%S*)%s*(.*)$"
  local offset <const>, policy <const> = math.tointeger(tonumber(digits or "")), serving.consumer.config.ack_policy
  if not VERDICTS[word] or not offset or offset < 1 then raise("bad_request", "invalid acknowledgement") end
  serving:wake()
  if policy == "all" and VERDICTS[word] == "ack" and word ~= "+TERM" then
    must(stream:reached(name, offset))
  elseif policy ~= "none" then
    local delay <const> = word == "-NAK" and fields.read(fields.NAK, rest).delay or 0
    must(stream:settle(name, offset, VERDICTS[word], { after = wire.duration(wire.ms(delay)) }))
    if ADVISORIES[word] then
      advise(request, ADVISORIES[word], name, {
        stream_seq = offset, consumer_seq = math.tointeger(sequence), deliveries = math.tointeger(attempt),
        reason = word == "+TERM" and rest ~= "" and utf8.len(rest) and rest or nil,
      })
    end
  end
  if word == "+NXT" then return pull(request, serving, rest) end
  request:answer ""
end

function M.go_on(request, name)
  local serving <const> = serving_of(request, name)
  if serving.consumer.config.deliver_subject then serving.takers:go_on() end
  serving:wake()
end

return M
