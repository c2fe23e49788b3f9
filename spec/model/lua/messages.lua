-- The verbs of pub/sub, requests, delayed messages, schedules and channels.

local convert <const> = require "spec.model.lua.convert"
local json <const> = require "mycorrizal.json"
local task <const> = require "mycorrizal.task"

local M <const> = {}

local result <const> = convert.result

local HOURLY <const> = "0 * * * *"

function M.subscribe(args, driver, call)
  return driver:keep(
    call,
    "subscription",
    call.cytoplasm:subscribe(args.subject, function(message)
      driver:event(call, "message", {
        subject = message.subject, value = message.data, header = convert.header_of(message), id = message.id,
      })
      if args.pause and driver:count("message" .. call.id) == 1 then task.sleep(convert.duration(args.pause)) end
      if not message.reply then return end
      if args.form % 2 == 0 then return "r" .. message.data end
      return nil, select(2, driver:api("message", message):respond("r" .. message.data, { headers = { Trace = "h" } }))
    end, {
      queue = args.queue,
      slow = args.slow,
      waiting = convert.number(args.waiting),
      on_gap = function(missed, ended)
        driver:record("event", call.id, { kind = "gap", missed = missed, ended = ended or nil })
      end,
    })
  )
end

function M.sub_drain(args, driver, call)
  driver.handles[tonumber(args.handle)] = nil
  return result(nil, call.handle.api:drain { timeout = args.timeout })
end

function M.flush(args, _, call) return result(nil, call.cytoplasm:flush { timeout = args.timeout }) end

function M.publish(args, _, call)
  local offset <const>, message <const>, code <const> =
    call.cytoplasm:publish(args.subject, convert.value(args.value), {
      id = args.id, fence = args.fence or nil, headers = convert.headers(args), reply = args.reply,
    })
  return offset and { version = offset ~= true and offset or nil }, message, code
end

function M.request(args, _, call)
  return result(
    "value",
    call.cytoplasm:request(args.subject, args.value, {
      timeout = args.timeout,
      headers = convert.headers(args),
    })
  )
end

function M.gather(args, _, call)
  local replies <const>, message <const>, code <const> = call.cytoplasm:gather(args.subject, args.value, {
    count = tonumber(args.count), timeout = args.timeout, headers = convert.headers(args),
  })
  local items <const> = {}
  for i, reply in ipairs(replies or {}) do
    items[i] = { reply.data }
  end
  return replies and { items = items }, message, code
end

function M.publish_later(args, _, call)
  local publish <const> = call.cytoplasm[args.form % 3 == 0 and "publish_delayed" or "publish"]
  return result(
    "value",
    publish(call.cytoplasm, args.subject, args.value, {
      id = args.id, fence = args.fence or nil, timeout = args.timeout, delay = convert.duration(args.delay),
      at = args.at and call.node:now() + args.at / 1000,
    })
  )
end

function M.cancel_later(args, _, call) return result(nil, call.cytoplasm:cancel(args.id)) end

function M.cron_message(args, _, call)
  local schedule <const>, message <const>, code <const> = call.cytoplasm:cron(args.name, HOURLY, args.subject, {
    data = args.value, missed = args.missed, fence = args.fence or nil, timeout = args.timeout,
  })
  return schedule and {}, message, code
end

function M.cron_job(args, driver, call)
  local options <const> = driver.verbs.job_options(args, call)
  options.data, options.missed, options.skip_overlap = args.job, args.missed, convert.flag(args.skip_overlap)
  options.fence = args.fence or nil
  local schedule <const>, message <const>, code <const> = call.jobs:cron(args.name, HOURLY, args.queue, options)
  return schedule and {}, message, code
end

local SCHEDULE_METHODS <const> =
  { cron_pause = "pause", cron_resume = "resume", cron_fire = "fire", cron_delete = "remove" }

for verb, method in pairs(SCHEDULE_METHODS) do
  M[verb] = function(args, driver, call)
    local schedule <const>, message <const>, code <const> = call.cytoplasm:cron(args.name)
    if not schedule then return nil, message, code end
    return result(nil, driver:api("schedule", schedule)[method]())
  end
end

function M.list(args, _, call)
  local entries, message, code
  if args.what == "jobs" then
    entries, message, code = call.jobs:list(args.queue, args.state, args.prefix, args.after)
  elseif args.what == "queues" then
    entries, message, code = call.jobs:queues()
  else
    entries, message, code = call.cytoplasm[args.what == "delayed" and "delayed" or "crons"](call.cytoplasm)
  end
  local summary <const> = {}
  for i, entry in ipairs(entries or {}) do
    summary[i] = { id = entry.id, state = entry.state, queue = entry.queue }
  end
  return entries and { json = json.encode(summary) }, message, code
end

function M.channel(args, driver, call)
  return driver:keep(
    call,
    "channel",
    call.hypha:channel(args.name, function(value) driver:event(call, "message", { value = value }) end)
  )
end

function M.send(args, _, call) return result(nil, call.handle.api:send(args.value)) end

function M.channel_nodes(_, _, call)
  local nodes <const>, message <const>, code <const> = call.handle.api:nodes()
  local entries <const> = {}
  for i, name in ipairs(nodes or {}) do
    entries[i] = { node = name }
  end
  return nodes and { json = json.encode(entries) }, message, code
end

return M
