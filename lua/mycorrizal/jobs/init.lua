-- Job queues. A job is stored until it is done. It runs at least once, on one worker at a time.

local handlers <const> = require "mycorrizal.util.handler"
local known <const> = require "mycorrizal.util.unknown_options"
local requests <const> = require "mycorrizal.jobs.delayed_and_cron"
local text <const> = require "mycorrizal.text"
local value <const> = require "mycorrizal.util.value"
local workers <const> = require "mycorrizal.jobs.worker"

local M <const> = {}

local check_push <const> = known("push", {
  "delay", "at", "unique", "retries", "fence", "key", "successor",
}, { "priority", "timeout", "backoff" }, {})
local check_work <const> = known("work", {}, { "concurrency", "limit", "drain" })
local check_cron <const> = known("jobs:cron", {
  "data", "missed", "retries", "fence", "key", "skip_overlap",
}, { "priority", "timeout", "backoff" }, {})

--- Job queues, available as `node.jobs`.
---@class myco.jobs
---@field private node myco.node
---@field private workers table<myco.worker, true> The workers that accept jobs or are still running some.
local Jobs <const> = {}
Jobs.__index = Jobs
Jobs.__tostring = function() return "jobs" end

--- Starts a worker that calls handler(job) for each job of a queue. Up to `concurrency` handlers run at the same time.
--- The job is complete when the handler and its child tasks have finished. If the handler or a child task raises an
--- error, the job is retried later. The job is also retried if the handler returns nil and an error message. A queue's
--- jobs are distributed among its workers on all nodes. By default, a handler has no time limit. Another worker takes
--- over the job only if this node is unreachable or stalled for longer than the job's timeout. If you set the option
--- `limit`, such as "10m", the handler is cancelled after that time and the attempt fails. When the node closes, it
--- waits for running handlers to finish. The option `drain` limits how long a closing node waits for running handlers
--- (default: "5s"). Handlers that are still running at the end of the wait are cancelled, and their jobs return to the
--- queue. An attempt that is cancelled because the node closes does not use up one of the job's retries. That applies
--- to the jobs of C programs too, once the cluster feature `job_control` is active. If a closing node cannot reach the
--- queue within two seconds, other workers must wait for the job's timeout.
---@param queue string The name of the job queue.
---@param options { concurrency: integer?, limit: any, drain: any }|(fun(job: myco.job): any, string?)|nil Options of
--- the worker, which are described above. If you need no options, pass the handler as this argument.
---@param handler (fun(job: myco.job): any, string?)? The function that runs each job.
---@return myco.worker?
---@return string? message
---@return string? code
function Jobs:work(queue, options, handler)
  if handlers.is_callable(options) then options, handler = nil, options end
  if not handlers.is_callable(handler) then error("jobs:work: the handler must be a function", 2) end
  check_work(options)
  return workers.start(self.node, self.workers, queue, options or {}, handler)
end

-- ── Queues ──

local function with_job_options(fields, options)
  fields.priority, fields.retries = options.priority, options.retries == 0 and -1 or options.retries
  fields.job_timeout_ms, fields.backoff_ms = text.optional_ms(options, "timeout"), text.optional_ms(options, "backoff")
  fields.key = options.key
  return fields
end

--- The options of `jobs:push()`.
---@class myco.job.options
---@field priority integer? Jobs with a higher priority run first, and equal ones in push order. (default: 0)
---@field delay number|string? Minimum delay before the job runs.
---@field at number? Earliest time at which the job runs, in seconds since 1970.
---@field unique string? ID of the job. If a job with this ID is waiting or running, no new job is added.
---@field successor boolean? If the job with the ID `unique` has started, adds the new job once the old one has ended.
--- A job has at most one successor, and cancelling the job also cancels its successor.
---@field key string? A key of up to 255 bytes, such as a tenant, for the limits per key of jobs:limit().
---@field retries integer? Number of retries after the first attempt. (default: 5)
---@field timeout number|string? An attempt fails if its worker is unresponsive for this long. (default: 60 s)
---@field backoff number|string? Delay before the first retry. It doubles up to an hour. (default: 1 s)
---@field fence any A fencing token, which makes the operation fail if the caller has lost its lock or leadership. Pass
--- a lock, an election's `duty` object, a table with `name` and `epoch`, or the string "NAME:EPOCH".

--- Adds a job to a queue, and returns the job's ID once the job is stored durably. If a job with this ID is
--- waiting or running, no job is added, and the second result is false. If a job with this ID has failed permanently (a
--- dead job), the new job replaces the dead job and its data, and the cluster logs a warning. A push to a full queue
--- fails with ENOSPC. Other queues, delayed messages and schedules are not affected.
---@param queue string The name of the job queue.
---@param data any The job's data, which the worker receives.
---@param options myco.job.options? Options of the job: see `job.options`.
---@return string? id the job's ID
---@return string|boolean|nil pushed whether the job was added, or the error message
---@return string? code
function Jobs:push(queue, data, options)
  local bytes, message, code = value.encode_message(data == nil and "" or data)
  if not bytes then return nil, message, code end
  options = options or {}
  check_push(options)
  local fields <const> =
    { verb = "push", queue = queue, data = bytes, id = options.unique, successor = options.successor }
  fields.fence = options.successor and workers.current_epoch(queue, options.unique) or nil
  local id, count
  id, count, code = requests.ask(self.node, requests.when(with_job_options(fields, options), options))
  if not id then return nil, count, code end
  return id, count > 0
end

--- Creates a schedule that pushes a job to `queue` at each time that the cron expression `line` matches. One worker in
--- the cluster runs each job. Each job has the ID "NAME@INSTANT", where NAME is the schedule's name, and INSTANT is the
--- scheduled time in milliseconds since 1970. For the options `data` and `missed`, see cytoplasm:cron(). For the other
--- options, see jobs:push().
---@param name string The name of the schedule, of at most 80 bytes.
---@param line string A cron expression, such as "30 3 * * mon-fri".
---@param queue string The name of the job queue.
---@param options { data: any, missed: "once"|"skip"|"all"?, priority: integer?, retries: integer?,
--- timeout: number|string?, backoff: number|string?, key: string?, skip_overlap: boolean?, fence: any }? `data` is the
--- payload of each job. `missed` selects what happens to missed runs. `skip_overlap` skips a run while an earlier job
--- of the schedule is waiting or running. It makes `name` the key of the jobs, so it excludes `key`. For the other
--- options, see `job.options`.
---@return myco.schedule?
---@return string? message
---@return string? code
function Jobs:cron(name, line, queue, options)
  check_cron(options)
  if type(queue) ~= "string" then error("jobs:cron: the queue name must be a string", 2) end
  options = options or {}
  local fields <const> = { id = name, line = line, queue = queue, skip_overlap = options.skip_overlap }
  return requests.define_schedule(self.node, with_job_options(fields, options), options)
end

--- The limits of a queue, for all its workers in the cluster together. An omitted limit, or 0, means no limit.
---@class myco.job.limits
---@field concurrency integer? Maximum number of jobs that run at once.
---@field rate integer? Maximum number of jobs that start per second, including retries. They are evenly spaced.
---@field key_concurrency integer? Like `concurrency`, for the jobs of each key. With 1, they run in push order.
---@field key_rate integer? Like `rate`, for the jobs of each key.

local LIMITS <const> = { concurrency = true, rate = true, key_concurrency = true, key_rate = true }
local LIMIT_MAX <const> = 0xffffffff

--- Replaces all limits of a queue. Repeating the same call changes nothing, so every instance of your program can set
--- the limits at startup. Running jobs are not interrupted. An unknown or invalid limit raises an error.
---@param queue string The name of the job queue.
---@param limits myco.job.limits The new limits: see `job.limits`. An empty table removes all limits.
---@return true?
---@return string? message
---@return string? code
function Jobs:limit(queue, limits)
  if type(limits) ~= "table" then error("jobs:limit: the limits must be a table, such as { concurrency = 10 }", 2) end
  local fields <const> = { verb = "limit", queue = queue }
  for name, limit in pairs(limits) do
    if not LIMITS[name] then
      error(("jobs:limit has no limit %s: use concurrency, rate, key_concurrency or key_rate"):format(name), 2)
    elseif type(limit) ~= "number" or limit % 1 ~= 0 or limit < 0 or limit > LIMIT_MAX then
      error(("jobs:limit: %s must be an integer from 0 (no limit) to %d, not %s"):format(name, LIMIT_MAX, limit), 2)
    end
    fields[name] = limit
  end
  return requests.change(self.node, fields)
end

--- Pauses a queue on all nodes. It still accepts jobs and lets running ones finish, but starts none.
---@param queue string The name of the job queue.
---@return true?
---@return string? message
---@return string? code
function Jobs:pause(queue)
  return requests.change(self.node, { verb = "pause", queue = queue })
end

--- Resumes a paused queue.
---@param queue string The name of the job queue.
---@return true?
---@return string? message
---@return string? code
function Jobs:resume(queue)
  return requests.change(self.node, { verb = "resume", queue = queue })
end

--- Cancels a job. After about 250 ms, a running handler stops at its next call that waits.
---@param queue string The name of the job queue.
---@param id string The job's ID.
---@return true?
---@return string? message
---@return string? code
function Jobs:cancel(queue, id)
  return requests.change(self.node, { verb = "cancel", queue = queue, id = id })
end

--- Restarts a dead job (one that has failed permanently), or runs a delayed job immediately.
---@param queue string The name of the job queue.
---@param id string The job's ID.
---@return true?
---@return string? message
---@return string? code
function Jobs:retry(queue, id)
  return requests.change(self.node, { verb = "now", queue = queue, id = id })
end

local STATES <const> = requests.JOB_STATES

--- Returns up to 1,000 jobs of a queue, or a sample of all queues if `queue` is nil. If you pass `state`, only jobs in
--- that state are returned. For the fields of a job, see MYCO_SCHEDULE_LIST in the C API reference.
---@param queue string? The name of the job queue. (default: all queues)
---@param state "waiting"|"running"|"dead"|nil The state of the jobs to list. (default: all states)
---@param id string? Lists only the jobs of `queue` whose ID starts with this text. The job with exactly this ID
--- includes its data, whatever its size.
---@param after string? Lists only the jobs of `queue` whose ID is greater than this one, in byte order. A list of one
--- queue has the jobs with the smallest IDs, so pass its greatest ID to get the next 1,000.
---@return table[]?
---@return string? message
---@return string? code
function Jobs:list(queue, state, id, after)
  if state and state ~= "all" and not STATES[state] then
    return nil, ("cannot list jobs: invalid state '%s'; use 'waiting', 'running' or 'dead'"):format(state), "EINVAL"
  end
  if (id or after) and not queue then
    return nil, "cannot list jobs by ID without the name of their queue", "EINVAL"
  end
  return requests.list(self.node, { verb = "list", queue = queue, id = id, text = after, states = STATES[state] or 7 })
end

--- Returns a list with one table per job queue. The field `queue` is the queue's name. The fields `waiting`, `running`
--- and `dead` count the jobs that are waiting, are running and have failed permanently. Each table also has the flag
--- `paused`, and the fields of `job.limits`.
---@return table[]?
---@return string? message
---@return string? code
function Jobs:queues()
  return requests.list(self.node, { verb = "queues" })
end

--- Creates `node.jobs`.
---@param node myco.node
---@return myco.jobs
function M.new(node)
  return setmetatable({ node = node, workers = {} }, Jobs)
end

return M
