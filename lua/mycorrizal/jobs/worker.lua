-- Job workers take jobs from a queue, run a handler for each and report the result. They stop when the node closes.

local core <const> = require "mycorrizal.core"
local loop <const> = require "mycorrizal.io.loop"
local scheduling <const> = require "mycorrizal.cytoplasm.scheduling"
local session_resources <const> = require "mycorrizal.util.session_resources"
local task <const> = require "mycorrizal.task"
local text <const> = require "mycorrizal.text"
local util_handler <const> = require "mycorrizal.util.handler"
local value <const> = require "mycorrizal.util.value"

local M <const> = {}

local POLL_INTERVAL_MS <const> = 5000 -- Polling finds a job if the message that announced it was lost.
local JOB_REQUEST_RETRY_DELAY_S <const> = 0.5 -- Delay after a failed request for a job.
local HEARTBEATS_PER_TIMEOUT <const> = 4 -- Number of heartbeats that a worker sends per job timeout.
local DEFAULT_DRAIN_TIMEOUT_MS <const> = 5000 -- Default time for running jobs to finish when the node closes.
local CLEANUP_TIMEOUT_MS <const> = 1000 -- Time for a cancelled handler to clean up before the node closes.
local CANCEL_GRACE_MS <const> = 250 -- Delay before a handler is cancelled, so job:progress() can first return an error.
local POSTPONE_MS_MAX <const> = 3660 * 24 * 3600 * 1000 -- The longest delay of a job.

--- One attempt at a job, as a worker's handler receives it.
---@class myco.job
---@field id string ID of the job.
---@field queue string Name of the job's queue.
---@field data any The payload.
---@field attempts integer Number of this attempt, starting at 1.
---@field note string Last progress note or failure reason of the previous attempt.
---@field epoch integer A number that increases with each attempt. To reject writes from earlier attempts, use it as the
--- `epoch` of a fencing token with a name of your choice.
---@field private node myco.node
---@field private timeout_ms integer
---@field private percent integer? The last reported progress.
---@field private ended boolean? The attempt has ended, so its result must not be reported.
---@field private cancelled boolean? The worker has cancelled the handler, so its result does not count.
---@field private postpone_ms number? The delay that the handler passed to postpone().
---@field private task myco.task? The handler's task.
local Job <const> = {}
Job.__index = Job
Job.__tostring = function(self) return ("job %s of %s"):format(self.id, self.queue) end

--- A worker that runs the jobs of a queue, as `jobs:work()` returns it.
---@class myco.worker
---@field queue string Name of the queue.
---@field stopped boolean True once the worker has been stopped.
---@field private node myco.node
---@field private handler fun(job: myco.job): any, string?
---@field private limit_ms number? The handler's time limit.
---@field private drain_ms number
---@field private running table<myco.job, true>
---@field private closing boolean? The node is closing.
---@field private on_idle fun()[] Callbacks to run once the worker is stopped and has no running job left.
---@field private subscription myco.subscription
---@field private idle fun()[] Callbacks that wake the worker's idle tasks.
---@field private announcements integer How many "a job is available" notifications have been received.
---@field private loops integer The number of its tasks that have not ended.
---@field private paused boolean? A reload keeps it from taking jobs.
local Worker <const> = { runs_to_completion = true }
Worker.__index = Worker
Worker.__tostring = function(self) return "worker on " .. self.queue end

local function update_job(job, verb, fields)
  fields.verb, fields.queue, fields.id, fields.fence = verb, job.queue, job.id, job.epoch
  return scheduling.change(job.node, fields)
end

--- Reports the job's progress. The call fails with ENOTFOUND or EFENCED if the job was cancelled, or if this attempt
--- expired because its node was unreachable for too long. After ENOTFOUND or EFENCED, the job's handler is cancelled
--- shortly.
---@param percent integer How much of the job is complete, in percent.
---@param note string? A description of the progress.
---@return true?
---@return string? message
---@return string? code
function Job:progress(percent, note)
  if not (percent >= 0 and percent < 101) then error("job:progress: the percentage must be from 0 to 100", 2) end
  self.percent = percent // 1
  return update_job(self, "progress", { progress = self.percent, text = note })
end

--- Marks the attempt as failed. `retry` sets the delay before the job is retried, or prevents the retry if false.
--- The job stops counting against the limits of its queue immediately, so return from the handler after this call.
---@param reason string Why the attempt failed.
---@param retry (number|string|false)? The delay before the next attempt, or false to fail the job permanently.
function Job:fail(reason, retry)
  local delay_ms <const> = retry and text.duration_ms(retry, "retry") or nil
  self.ended = true
  return update_job(self, "fail", { text = tostring(reason):sub(1, 255), final = retry == false, delay_ms = delay_ms })
end

--- Makes the job run again after a delay, without using up an attempt. This takes effect when the handler finishes,
--- unless the handler fails. Until the cluster feature `job_limits` is active, the attempt fails instead, with the same
--- delay, and the node logs the reason.
---@param delay number|string The time from the end of the handler until the job can start again.
---@return true
function Job:postpone(delay)
  local delay_ms <const> = text.duration_ms(delay, "delay")
  if delay_ms > POSTPONE_MS_MAX then error("job:postpone: the delay must be at most ten years", 2) end
  if self.ended or self.task.status ~= "running" then error("job:postpone: the attempt has already ended", 2) end
  self.postpone_ms = delay_ms
  return true
end

local function take_job(worker)
  local bytes, message, code = scheduling.ask(worker.node, { verb = "take", queue = worker.queue })
  if not bytes then return nil, message, code end
  local job = setmetatable(core.job(bytes), Job)
  job.data, job.node, job.queue = value.decode(job.data), worker.node, worker.queue
  return job
end

local function wait_for_job(worker)
  local stop_timer
  task.await(function(callback)
    worker.idle[#worker.idle + 1] = callback
    stop_timer = loop.after(POLL_INTERVAL_MS, function()
      for i, idle_callback in ipairs(worker.idle) do
        if idle_callback == callback then table.remove(worker.idle, i) end
      end
      callback()
    end)
    return true
  end)
  stop_timer()
end

local function wake_idle_task(worker)
  local callback = table.remove(worker.idle)
  if callback then callback() end
end

-- Cancels the handler. Once it has ended, report_result() releases the job.
local function cancel_handler(job)
  if job.task.status ~= "running" then return end
  job.cancelled = true
  job.task:cancel()
end

-- Restarts the attempt's timeout. If the queue has ended the attempt, cancels the handler and returns false.
local function renew_attempt(job)
  local timeout_ms <const> = math.ceil(job.timeout_ms / HEARTBEATS_PER_TIMEOUT)
  local _, _, code = update_job(job, "progress", { progress = job.percent, timeout_ms = timeout_ms })
  if job.ended then return false end
  if code ~= "ENOTFOUND" and code ~= "EFENCED" and code ~= "ECLOSED" then return true end
  task.sleep(CANCEL_GRACE_MS / 1000)
  cancel_handler(job)
  return false
end

-- Sends heartbeats while the handler runs, so that the job times out only if its worker has failed.
local function send_heartbeats(job)
  repeat task.sleep(job.timeout_ms / HEARTBEATS_PER_TIMEOUT / 1000) until not renew_attempt(job)
end

-- Confirms a cancellation notice with the queue before cancelling the handler, since a newer job may have the same ID.
local function recheck_job_cancellation(worker, id)
  for job in pairs(worker.running) do
    if job.id == id then util_handler.start(worker, renew_attempt, job) end
  end
end

local function call_handler(worker, job)
  job.task = task.current()
  if worker.limit_ms then
    job.task.on_end[1] = loop.after(worker.limit_ms, function() job.task:cancel("ETIMEDOUT") end)
  end
  return worker.handler(job)
end

local function send_result(job, ok, reason)
  if job.cancelled then return update_job(job, "release", {}) end -- This frees its slot of a concurrency limit.
  if not ok then return job:fail(reason) end
  if not job.postpone_ms then return update_job(job, "done", {}) end
  local postponed <const>, message <const>, code <const> = update_job(job, "postpone", { delay_ms = job.postpone_ms })
  if code ~= "EVERSION" then return postponed, message, code end
  core.report(("%s: cannot postpone the job, so the attempt fails: %s"):format(job, message))
  return job:fail("cannot postpone the job: " .. message, job.postpone_ms / 1000)
end

local function report_result(job, ok, reason)
  if job.ended or job.cancelled and not core.is_open(job.node.handle) then return end
  local _, message <const>, code <const> = send_result(job, ok, reason)
  -- A closing node returns the job itself, and a cluster that cannot release jobs has no limits.
  if job.cancelled and (code == "ECLOSED" or code == "EVERSION") then return end
  if code and code ~= "ENOTFOUND" and code ~= "EFENCED" then
    core.report(("%s: cannot record the job's result, so the job will run again: %s"):format(job, message))
  end
end

-- Unsubscribes a stopped worker once no job is running. Until then, it must receive notifications of cancelled jobs.
local function unsubscribe_if_idle(worker)
  if not worker.stopped or next(worker.running) then return end
  worker.subscription:unsubscribe()
  while worker.on_idle[1] do table.remove(worker.on_idle)() end
end

local function run_job(worker, job)
  worker.running[job] = true
  local _ <close> = setmetatable({}, { __close = function()
    worker.running[job] = nil
    unsubscribe_if_idle(worker)
  end })
  local heartbeat_task = util_handler.start(worker, send_heartbeats, job)
  local ok, reason = util_handler.call(job, call_handler, worker, job)
  heartbeat_task:cancel()
  report_result(job, ok, reason)
end

local function worker_loop(worker)
  while not worker.stopped do
    while worker.paused and not worker.stopped do wait_for_job(worker) end
    if worker.stopped then return end
    local seen_announcements = worker.announcements
    local job, _, code = take_job(worker)
    if worker.closing or code == "ECLOSED" then
      return -- The closing node requeues any job that this worker has just taken.
    elseif job then
      wake_idle_task(worker) -- A queue that was paused or at a limit announces all its jobs with one message.
      run_job(worker, job)
    elseif code ~= "ENOTFOUND" then
      task.sleep(JOB_REQUEST_RETRY_DELAY_S)
    elseif seen_announcements == worker.announcements and not worker.stopped then
      wait_for_job(worker)
    end
  end
end

--- Stops accepting jobs. Jobs in progress run to completion.
function Worker:stop()
  session_resources.untrack(self)
  self.stopped = true
  unsubscribe_if_idle(self)
  while self.idle[1] do table.remove(self.idle)() end
end

--- Takes no more jobs until resume() is called.
---@private
function Worker:pause() self.paused = true end

---@private
function Worker:resume()
  self.paused = false
  while self.idle[1] do table.remove(self.idle)() end
end

--- Returns whether the worker is running or requesting a job.
---@private
function Worker:is_busy() return #self.idle < self.loops end

--- An alias of `worker:stop()`.
Worker.close = Worker.stop
Worker.__close = Worker.stop

--- Starts a worker: see Jobs:work().
---@param node myco.node
---@param registry table<myco.worker, true> Holds the worker until it has stopped and its jobs have finished.
---@param queue string
---@param options table
---@param handler fun(job: myco.job): any, string?
---@return myco.worker?
---@return string? message
---@return string? code
function M.start(node, registry, queue, options, handler)
  local worker = setmetatable({
    node = node, queue = queue, handler = handler, idle = {}, announcements = 0, stopped = false,
    limit_ms = options.limit and text.duration_ms(options.limit, "limit"), running = {}, on_idle = {},
    drain_ms = options.drain and text.duration_ms(options.drain, "drain") or DEFAULT_DRAIN_TIMEOUT_MS,
  }, Worker)
  local message, code
  worker.subscription, message, code = node.cytoplasm:subscribe("_jobs." .. queue, function(msg)
    if msg.data ~= "" then return recheck_job_cancellation(worker, msg.data) end
    worker.announcements = worker.announcements + 1
    wake_idle_task(worker)
  end)
  if not worker.subscription then return nil, message, code end
  worker.loops = options.concurrency or 1
  registry[worker] = true
  session_resources.track(worker, worker.subscription)
  session_resources.untrack(worker.subscription) -- It stays open until the last job has ended.
  for _ = 1, worker.loops do
    util_handler.start(worker, worker_loop, worker).on_end[1] = function()
      worker.loops = worker.loops - 1
      if worker.loops == 0 then registry[worker] = nil end
    end
  end
  return worker
end

-- Calls `callback` when the worker's jobs have finished. Jobs that still run after `drain_ms` are cancelled.
local function drain_worker(worker, callback)
  local stop_timer
  local function finish_drain()
    if not stop_timer then return end
    stop_timer()
    stop_timer = nil
    callback()
  end
  worker.on_idle[#worker.on_idle + 1] = finish_drain
  stop_timer = loop.after(worker.drain_ms, function()
    for job in pairs(worker.running) do cancel_handler(job) end
    stop_timer = loop.after(CLEANUP_TIMEOUT_MS, finish_drain)
  end)
end

--- Stops all workers of a node that is about to close, and lets their running jobs finish. The node returns the jobs
--- that did not finish to their queues when it closes.
---@param jobs myco.jobs
---@param callback fun()
---@return boolean waiting false if no job is running; the callback is then not called
function M.drain(jobs, callback)
  local busy_worker_count = 0
  for worker in pairs(jobs.workers) do
    worker.closing = true
    worker:stop()
    if next(worker.running) then
      busy_worker_count = busy_worker_count + 1
      drain_worker(worker, function()
        busy_worker_count = busy_worker_count - 1
        if busy_worker_count == 0 then callback() end
      end)
    end
  end
  return busy_worker_count > 0
end

return M
