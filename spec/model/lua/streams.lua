-- The verbs on streams and consumer groups.

local convert <const> = require "spec.model.lua.convert"
local json <const> = require "mycorrizal.json"
local programs <const> = require "spec.model.program"
local task <const> = require "mycorrizal.task"

local M <const> = {}

local duration <const>, flag <const>, number <const>, result <const> =
  convert.duration, convert.flag, convert.number, convert.result

local function position(offset, partition, code)
  if not offset then return nil, partition, code end
  return { version = offset, count = partition }
end

local function document(entries, message, code) return entries and { json = json.encode(entries) }, message, code end

local function page(messages, message, code)
  local items <const> = {}
  for i, item in ipairs(messages or {}) do
    items[i] = { item.partition, item.offset, item.subject, item.data, convert.header_of(item) }
  end
  return messages and { items = items, next = messages.next }, message, code
end

local function set_start(options, args, node)
  if args.from ~= "time" then
    options.from = number(args.from) or args.from
  elseif args.form % 2 == 0 then
    options.since = "24h"
  else
    options.at = node:now() - 86400
  end
  return options
end

function M.stream(args, _, call)
  local options <const> = programs.spec_options(args.spec)
  options.subjects = args.subjects and { args.subjects }
  local stream <const>, message <const>, code <const> = call.cytoplasm:stream(args.name, options)
  return stream and {}, message, code
end

function M.stream_delete(args, _, call)
  return result(nil, call.cytoplasm:delete_stream(args.name, { timeout = args.timeout }))
end

local function publish_options(args)
  return {
    key = args.key, id = args.id, if_next = number(args.if_next), timeout = args.timeout, fence = args.fence or nil,
  }
end

function M.stream_publish(args, _, call)
  local options <const> = publish_options(args)
  options.headers, options.bytes, options.ttl = convert.headers(args), args.form % 2 == 0 or nil, duration(args.ttl)
  options.if_subject_last, options.rollup, options.if_last_id =
    number(args.if_subject_last), args.rollup, args.if_last_id
  options.if_subject = args.form < 3 and args.if_subject_last and args.subject or nil
  return position(call.stream:publish(args.subject, convert.value(args.value), options))
end

function M.stream_batch(args, _, call)
  local messages <const> = {}
  for i, value in ipairs(programs.split(args.values, ",")) do
    messages[i] = { args.subject, convert.value(value), convert.headers(args) }
  end
  return position(call.stream:publish_many(messages, publish_options(args)))
end

function M.stream_sequenced(args, _, call)
  local messages <const>, after <const> = {}, tonumber(args.after)
  for i, value in ipairs(programs.split(args.values, ",")) do
    messages[i] = {
      number = after + i, subject = args.subject, data = convert.value(value), key = args.key,
      headers = convert.headers(args),
    }
  end
  return result(
    "version",
    call.stream:publish_sequenced(args.producer, after, messages, {
      upto = tonumber(args.upto), bytes = args.form % 2 == 0 or nil, timeout = args.timeout,
    })
  )
end

function M.producer_info(args, _, call) return document(call.stream:producer_info(args.producer)) end

function M.delete_producer(args, _, call) return result(nil, call.stream:delete_producer(args.producer)) end

function M.read(args, _, call)
  return page(call.stream:read(set_start({
    partition = tonumber(args.partition), count = tonumber(args.count), wait = duration(args.wait),
    bytes = args.form % 2 == 0 or nil,
  }, args, call.node)))
end

local function query(args)
  return {
    partition = tonumber(args.partition), filter = args.filter, first = number(args.first), last = number(args.last),
    keep = number(args.keep), latest_at = number(args.latest_at), count = number(args.count),
    reverse = flag(args.reverse), wait = duration(args.wait), timeout = args.timeout,
  }
end

function M.select(args, _, call)
  local options <const> = query(args)
  options.bytes = args.form % 2 == 0 or nil
  return page(call.stream:select(options))
end

function M.stream_count(args, _, call) return result("count", call.stream:count(query(args))) end

function M.subject_counts(args, _, call) return document(call.stream:count_subjects(query(args))) end

function M.purge(args, _, call) return result("count", call.stream:purge(query(args))) end

function M.trim(args, _, call)
  return result("version", call.stream:trim(tonumber(args.offset), tonumber(args.partition)))
end

function M.delete_message(args, _, call)
  return result(nil, call.stream:delete_message(tonumber(args.offset), tonumber(args.partition)))
end

function M.commit_offset(args, _, call)
  return result(nil, call.stream:commit_offset(args.name, tonumber(args.offset), tonumber(args.partition)))
end

function M.delete_group(args, _, call) return result(nil, call.stream:delete_group(args.name)) end

function M.stream_info(_, _, call)
  local partitions <const>, message <const>, code <const> = call.stream:info()
  local summary <const> = {}
  for i, info in ipairs(partitions or {}) do
    summary[i] = { partition = info.partition, last = info.last }
  end
  return document(partitions and summary, message, code)
end

-- Handles a message as its payload asks. Returns whether it has failed.
local function handle(driver, call, message)
  local args <const>, delivery <const> = call.args, driver:api("delivery", message)
  local fields <const> = {
    partition = message.partition, offset = message.offset, subject = message.subject, value = message.data,
    header = convert.header_of(message), attempt = message.attempt,
  }
  local action <const> = not args.plain and driver:action(args.stream .. "/" .. (args.name or call.id), message.data)
  driver:event(call, "begin", fields)
  if action == "s" or action == "o" then task.sleep(action == "s" and "40ms" or "600ms") end
  if action == "g" then delivery:extend_ack() end
  fields.outcome = action == "f" and "fail" or action == "p" and "requeue" or "ok"
  driver:event(call, "end", fields)
  if action == "p" then
    delivery:requeue()
  elseif args.pull or args.form % 2 == 0 then
    if action == "f" then
      delivery:nack(nil, "planned failure")
    else
      delivery:ack()
    end
  else
    return action == "f"
  end
end

function M.consume(args, driver, call)
  local options <const> = set_start({
    filter = args.filter,
    retries = args.attempts and args.attempts - 1,
    dead_letters = args.dead_letters,
    order = args.order,
    latest_at = number(args.latest_at),
    relayed = flag(args.relayed),
    owner = number(args.owner),
    ack = duration(args.ack),
    ack_steps = args.ack_steps and { duration(args.ack_steps) },
    backoff = duration(args.backoff),
    backoff_max = duration(args.backoff_max),
    parallel = number(args.parallel),
    in_flight = number(args.in_flight),
    pending = number(args.pending),
    idle = duration(args.idle),
  }, args, call.node)
  local fields <const>, message <const>, code <const> = driver:keep(
    call,
    "consumer",
    call.stream:consume(args.name, options, not args.pull and function(delivery)
      if handle(driver, call, delivery) then return nil, "planned failure" end
    end or nil)
  )
  if fields then driver.handles[call.id].call = call end
  return fields, message, code
end

function M.fetch(args, driver, call)
  local messages <const>, message <const>, code <const> = call.handle.api:fetch(tonumber(args.count), {
    wait = duration(args.wait),
    bytes = args.form % 2 == 0 or nil,
  })
  for _, delivery in ipairs(messages or {}) do
    if driver.handles[tonumber(args.handle)] then handle(driver, call.handle.call, delivery) end
  end
  return messages and { count = #messages }, message, code
end

return M
