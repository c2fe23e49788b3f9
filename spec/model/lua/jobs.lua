-- The verbs on jobs and their queues.

local convert <const> = require "spec.model.lua.convert"
local task <const> = require "mycorrizal.task"

local M <const> = {}

local duration <const>, number <const>, result <const> = convert.duration, convert.number, convert.result

local OUTCOMES <const> = { f = "fail", r = "retry", k = "dead", p = "postpone" }
local SLEEPS <const> = { s = "40ms", o = "600ms", N = "600ms" }
local RETRY_DELAY <const> = "5m"

--- Returns the options of a job. Transactions and schedules use this function too.
function M.job_options(args, call)
  return {
    priority = number(args.priority), delay = duration(args.delay), at = args.at and call.node:now() + args.at / 1000,
    unique = args.id, successor = convert.flag(args.successor), key = args.job_key, retries = number(args.retries),
    timeout = duration(args.job_timeout), backoff = duration(args.backoff),
  }
end

function M.push(args, _, call)
  local options <const> = M.job_options(args, call)
  options.fence = args.fence or nil
  local id <const>, is_added <const>, code <const> = call.jobs:push(args.queue, convert.value(args.job), options)
  if not id then return nil, is_added, code end
  return { value = id, count = is_added and 1 or 0 }
end

local function push_successor(driver, call, job)
  local value <const> = ("%sn%d"):format(job.data:match "^%w+", driver:count "successor")
  driver:event(call, "successor", { id = job.id, value = value, parent = job.data })
  local id <const>, is_added <const>, code <const> =
    call.jobs:push(job.queue, value, { unique = job.id, successor = true })
  driver:event(call, "pushed", { value = value, status = id and "OK" or code, count = id and (is_added and 1 or 0) })
end

local function handle(driver, call, job)
  local action <const> = driver:action(job.queue, job.data)
  local fields <const> = { id = job.id, value = job.data, attempt = job.attempts }
  local function finish(outcome)
    if fields.outcome then return end
    fields.outcome, fields.kind = outcome, "end"
    driver:record("event", call.id, fields)
  end
  local _ <close> = setmetatable({}, { __close = function() finish "cancelled" end })
  driver:event(call, "begin", fields)
  if SLEEPS[action] then task.sleep(SLEEPS[action]) end
  local api <const> = driver:api("job", job)
  if action == "g" then driver:event(call, "progress", { status = select(3, api:progress(50, "half")) or "OK" }) end
  if action == "n" or action == "N" then push_successor(driver, call, job) end
  finish(OUTCOMES[action] or "ok")
  if action == "f" then return nil, "planned failure" end
  if action == "r" or action == "k" then api:fail("planned failure", action == "r" and RETRY_DELAY) end
  if action == "p" then api:postpone(RETRY_DELAY) end
end

function M.work(args, driver, call)
  return driver:keep(
    call,
    "worker",
    call.jobs:work(args.queue, {
      concurrency = number(args.concurrency), limit = duration(args.limit), drain = args.form == 0 and "2s" or nil,
    }, function(job) return handle(driver, call, job) end)
  )
end

function M.limit(args, _, call)
  return result(
    nil,
    call.jobs:limit(args.queue, {
      concurrency = number(args.concurrency), rate = number(args.rate), key_concurrency = number(args.key_concurrency),
      key_rate = number(args.key_rate),
    })
  )
end

function M.pause(args, _, call) return result(nil, call.jobs:pause(args.queue)) end

function M.resume(args, _, call) return result(nil, call.jobs:resume(args.queue)) end

function M.cancel_job(args, _, call) return result(nil, call.jobs:cancel(args.queue, args.id)) end

function M.retry_job(args, _, call) return result(nil, call.jobs:retry(args.queue, args.id)) end

return M
