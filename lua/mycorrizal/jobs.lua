-- Jobs: work that is kept until somebody did it, at least once, by one worker at a time.

local belongings <const> = require "mycorrizal.belongings"
local core <const> = require "mycorrizal.core"
local known <const> = require "mycorrizal.known"
local later <const> = require "mycorrizal.later"
local loop <const> = require "mycorrizal.io.loop"
local task <const> = require "mycorrizal.task"
local text <const> = require "mycorrizal.text"
local value <const> = require "mycorrizal.value"

local M <const> = {}

local check_push <const> = known("push", {
  "delay", "at", "unique", "retries", "fence",
}, { "priority", "timeout", "backoff" })
local check_work <const> = known("work", {}, { "concurrency", "limit" })

local POLL_MS <const> = 5000 -- for a job that nobody told us of: its message was lost
local AGAIN <const> = 0.5 -- after a failure to ask
local KEEP_SHARE <const> = 4 -- of a job's time-out: how often its worker says that it lives

--- Job queues, available as `node.jobs`.
---@class myco.jobs
---@field private node myco.node
local Jobs <const> = {}
Jobs.__index = Jobs
Jobs.__tostring = function() return "jobs" end

--- One attempt at a job, as a worker's handler receives it.
---@class myco.job
---@field id string ID of the job.
---@field queue string Name of its queue.
---@field data any The payload.
---@field attempts integer Number of this attempt, starting at 1.
---@field note string Last progress note or failure reason of the previous attempt.
---@field epoch integer Increases with each attempt. Use { name = …, epoch = job.epoch } as a fencing token.
---@field private node myco.node
---@field private timeout_ms integer
---@field private percent integer? as it was last said
---@field private ended boolean?
local Job <const> = {}
Job.__index = Job
Job.__tostring = function(self) return ("job %s of %s"):format(self.id, self.queue) end

--- A worker that runs the jobs of a queue, as `jobs:work()` returns it.
---@class myco.worker
---@field queue string Name of the queue.
---@field stopped boolean True once the worker has been stopped.
---@field private node myco.node
---@field private handler fun(job: myco.job): any, string?
---@field private limit (number|string)? how long a handler may take
---@field private subscription myco.subscription
---@field private idle fun()[] of its tasks that wait
---@field private hints integer how often a job was announced
local Worker <const> = {}
Worker.__index = Worker
Worker.__tostring = function(self) return "worker on " .. self.queue end

local function told(done, message, code)
  if not done then return nil, message, code end
  return true
end

-- ── A job, for who works on it ──

local function report(job, verb, fields)
  fields.verb, fields.queue, fields.id, fields.fence = verb, job.queue, job.id, job.epoch
  return told(later.ask(job.node, fields))
end

--- Reports the job's progress. If the call fails with EFENCED or ENOTFOUND, stop working on the job. These errors mean
--- that the job was cancelled, or that this attempt expired because its node was unreachable for too long.
---@param percent integer
---@param note string?
---@return true?
---@return string? message
---@return string? code
function Job:progress(percent, note)
  self.percent = percent // 1
  return report(self, "progress", { progress = self.percent, text = note })
end

--- Marks the attempt as failed. If `retry` is false, the job is not retried. If it is a duration, the job is retried
--- after that delay.
---@param reason string
---@param retry (number|string|false)?
function Job:fail(reason, retry)
  self.ended = true
  return report(self, "fail", {
    text = tostring(reason):sub(1, 255), final = retry == false, delay_ms = retry and text.duration_ms(retry),
  })
end

-- ── Workers ──

local function take(worker)
  local bytes, message, code = later.ask(worker.node, { verb = "take", queue = worker.queue })
  if not bytes then return nil, message, code end
  local job = setmetatable(core.job(bytes), Job)
  job.data, job.node, job.queue = value.decode(job.data), worker.node, worker.queue
  return job
end

-- Waits until a job is announced, or until it is time to poll.
local function wait(worker)
  local stop
  task.await(function(callback)
    worker.idle[#worker.idle + 1] = callback
    stop = loop.after(POLL_MS, function()
      for i, waiting in ipairs(worker.idle) do
        if waiting == callback then table.remove(worker.idle, i) end
      end
      callback()
    end)
    return true
  end)
  stop()
end

local function wake_one(worker)
  worker.hints = worker.hints + 1
  local callback = table.remove(worker.idle)
  if callback then callback() end
end

-- What the handler returned: nothing or something true is done; nil or false with a message is not.
local function conclude(job, ok, done, message)
  if job.ended then return end
  if ok and (done or message == nil) then return report(job, "done", {}) end
  return job:fail(ok and tostring(message) or tostring(done))
end

-- While its handler runs: a job's time-out is for workers that are gone.
local function keep_alive(job)
  local every_ms = job.timeout_ms / KEEP_SHARE
  repeat
    task.sleep(every_ms / 1000)
    local _, _, code = report(job, "progress", { progress = job.percent, timeout_ms = math.ceil(every_ms) })
  until code == "ENOTFOUND" or code == "EFENCED" or code == "ECLOSED"
end

local function handle(worker, job)
  if worker.limit then return task.deadline(worker.limit, worker.handler, job) end
  return worker.handler(job)
end

local function run(worker, job)
  local keeper = belongings.remove(task.start(keep_alive, job))
  local results = table.pack(xpcall(handle, function(raised)
    if type(raised) == "string" then core.report(debug.traceback(("%s: %s"):format(job, raised), 2)) end
    return raised
  end, worker, job))
  keeper:cancel()
  if not results[1] and type(results[2]) == "table" then error(results[2], 0) end -- the task was cancelled
  local _, message, code = conclude(job, table.unpack(results, 1, 3))
  if code and code ~= "ENOTFOUND" and code ~= "EFENCED" then
    core.report(("%s: cannot record the result, so the job will run again: %s"):format(job, message))
  end
end

local function work(worker)
  while not worker.stopped do
    local hints = worker.hints
    local job, _, code = take(worker)
    if job then
      run(worker, job)
    elseif code == "ECLOSED" then
      return
    elseif code ~= "ENOTFOUND" then
      task.sleep(AGAIN)
    elseif hints == worker.hints then
      wait(worker)
    end
  end
end

--- Stops accepting jobs. Jobs in progress run to completion.
function Worker:stop()
  belongings.remove(self)
  self.stopped = true
  self.subscription:unsubscribe()
  while self.idle[1] do table.remove(self.idle)() end
end

--- An alias of `worker:stop()`.
Worker.close = Worker.stop
Worker.__close = Worker.stop

--- Starts a worker that calls handler(job) for each job of a queue, in up to `concurrency` tasks. If the handler
--- returns normally, the job is complete. If it raises an error, or returns nil and a message, the job is retried
--- later. The workers of a queue on all nodes share its jobs. By default, a handler has no time limit. Another worker
--- takes over the job only if this node is unreachable or stalled for longer than the job's timeout. With `limit`, such
--- as "10m", the handler is cancelled after that time and the attempt fails.
---@param queue string
---@param options { concurrency: integer?, limit: any }|(fun(job: myco.job): any, string?)|nil Optional settings.
---@param handler (fun(job: myco.job): any, string?)?
---@return myco.worker?
---@return string? message
---@return string? code
function Jobs:work(queue, options, handler)
  if type(options) == "function" then options, handler = nil, options end
  check_work(options)
  local worker = setmetatable({
    node = self.node, queue = queue, handler = handler, idle = {}, hints = 0, stopped = false,
    limit = options and options.limit,
  }, Worker)
  local message, code
  worker.subscription, message, code = self.node.cytoplasm:subscribe("_jobs." .. queue, function()
    wake_one(worker)
  end)
  if not worker.subscription then return nil, message, code end
  for _ = 1, options and options.concurrency or 1 do belongings.remove(task.start(work, worker)) end
  return belongings.add(worker, worker.subscription)
end

-- ── Queues ──

--- The options of `jobs:push()`.
---@class myco.job.options
---@field priority integer? Jobs with a higher priority run first.
---@field delay number|string? Minimum delay before the job runs.
---@field at number? Earliest time at which the job runs, in seconds since 1970.
---@field unique string? ID of the job. The job is not added if a job with this ID already exists.
---@field retries integer? Number of retries after the first attempt. (default: 5)
---@field timeout number|string? An attempt fails if its worker is unresponsive for this long. (default: 60 s)
---@field backoff number|string? Delay before the first retry, doubled for each further retry. (default: 1 s)
---@field fence any Fencing token: a duty, a lock, { name =, epoch = } or "NAME:EPOCH".

--- Adds a job to a queue, and returns its ID once it is stored durably. If a job with this ID already exists, no job is
--- added, and the second result is false.
---@param queue string
---@param data any
---@param options myco.job.options?
---@return string? id
---@return string|boolean|nil pushed or message
---@return string? code
function Jobs:push(queue, data, options)
  local bytes, message, code = value.encode(data == nil and "" or data)
  if not bytes then return nil, message, code end
  options = options or {}
  check_push(options)
  local retries = options.retries
  local id, count
  id, count, code = later.ask(self.node, later.when({
    verb = "push", queue = queue, data = bytes, id = options.unique, priority = options.priority,
    retries = retries == 0 and -1 or retries, job_timeout_ms = text.optional_ms(options, "timeout"),
    backoff_ms = text.optional_ms(options, "backoff"),
  }, options))
  if not id then return nil, count, code end
  return id, count > 0
end

--- Cancels a job, even if it is running. The worker learns of the cancellation when it next reports the job's progress
--- or result.
---@param queue string
---@param id string
---@return true?
---@return string? message
---@return string? code
function Jobs:cancel(queue, id)
  return told(later.ask(self.node, { verb = "cancel", queue = queue, id = id }))
end

--- Restarts a dead job, or runs a delayed job immediately.
---@param queue string
---@param id string
---@return true?
---@return string? message
---@return string? code
function Jobs:retry(queue, id)
  return told(later.ask(self.node, { verb = "now", queue = queue, id = id }))
end

local STATES <const> = { waiting = 1, running = 2, dead = 4 }

--- Returns up to 1,000 jobs of a queue, or of all queues if `queue` is nil. `state` optionally filters the jobs.
---@param queue string?
---@param state "waiting"|"running"|"dead"|nil
---@return table[]?
---@return string? message
---@return string? code
function Jobs:list(queue, state)
  return later.list(self.node, { verb = "list", queue = queue, states = STATES[state] or 7 })
end

--- Returns the job counts of each queue, as a list of {queue, waiting, running, dead}.
---@return table[]?
---@return string? message
---@return string? code
function Jobs:queues()
  return later.list(self.node, { verb = "queues" })
end

--- The jobs of a node.
---@param node myco.node
---@return myco.jobs
function M.new(node)
  return setmetatable({ node = node }, Jobs)
end

return M
