-- Adds `model.jobs`: every job that may have been added, with its attempts, also by its value. A handler prints the
-- event `end` before it reports its outcome.

local NEVER <const> = math.huge
local DEFAULT_RETRIES <const> = 5
local SHORT_TIMEOUT_MS <const> = 10000

-- `pushed` is the instant by which the job is in its queue, if it `is_certain` to be added.
local function add_job(model, call, value, fields)
  local args <const> = fields.args or call.args
  local job <const> = {
    call = call,
    value = value,
    args = args,
    queue = fields.queue or args.queue,
    id = fields.id or args.id,
    attempts = {},
    start = fields.start or call.start,
    pushed = fields.pushed or model.effective_until(call),
    is_certain = fields.is_certain,
    due_ms = fields.due_ms or call.start_ms + tonumber(args.delay or args.at or 0),
    parent = fields.parent,
    retries = tonumber(args.retries or DEFAULT_RETRIES),
    may_time_out = tonumber(args.job_timeout or SHORT_TIMEOUT_MS) < SHORT_TIMEOUT_MS,
  }
  model.jobs[#model.jobs + 1], model.jobs[value] = job, job
  return job
end

local function add_pushes(model)
  for call in model:calls "push transact" do
    local is_discarded <const> = call.verb == "push" and call.status == "OK" and call.result.count == 0
    if call.args.queue and model.is_possible(call) and not is_discarded then
      local job <const> = add_job(model, call, call.args.job, {
        is_certain = call.status == "OK",
        id = call.verb == "push" and call.status == "OK" and call.result.value or nil,
        pushed = call.verb == "transact" and model:settled(call.finish) or nil,
      })
      job.is_added = call.verb == "push" and call.result.count == 1
    end
  end
end

local function job_of(model, worker, event)
  local schedule <const> = model:find(
    "cron_job",
    function(call) return call.args.job == event.value and model.is_possible(call) end
  )
  if not schedule then return model.jobs[event.value] end
  local instant <const> = tonumber(event.id:match "@(%d+)$")
  if not instant then return model.report("schedule", worker, "the job of a schedule has the ID %s", event.id) end
  return model.jobs[event.id]
    or add_job(model, schedule, event.id, { id = event.id, due_ms = instant, pushed = event.index })
end

-- Without faults, only a cancellation or the stop of the worker's node keeps an outcome from being stored.
local function check_report(model, worker, event)
  if
    event.status ~= "ENOTFOUND"
    and model:is_calm(event.index)
    and event.index < model:node_stopping(worker)
    and not model:find("crash cut", function() return true end)
  then
    model.report("job-report", worker, "the report of an outcome failed with %s", event.status)
  end
end

local function read_events(model)
  local running <const> = {}
  for _, event in ipairs(model.history.events) do
    local worker <const> = event.handle
    local key <const> = (worker.verb == "work" or worker.verb == "take_job")
      and ("%d/%s/%s"):format(worker.id, event.id, event.parent or event.value)
    if key and event.kind == "begin" then
      local job <const> = job_of(model, worker, event)
      running[key] = running[key] or {}
      table.insert(
        running[key],
        { job = job, worker = worker, number = event.attempt, start = event.index, start_ms = event.ms, finish = NEVER }
      )
      if job and job.queue == worker.args.queue and job.start < event.index and (job.id or event.id) == event.id then
        job.id, job.attempts[#job.attempts + 1] = event.id, running[key][#running[key]]
      else
        model.report(
          "job-invented",
          worker,
          "nobody has added the job %s with the ID %s to this queue",
          event.value,
          event.id
        )
      end
    elseif key and event.kind == "end" then
      local attempt <const> = table.remove(running[key], 1)
      attempt.finish, attempt.finish_ms, attempt.outcome = event.index, event.ms, event.outcome
      -- A call inside the handler can make it exceed the worker's time limit, which starts before the event `begin`.
      if attempt.job and worker.args.limit and event.ms - attempt.start_ms >= tonumber(worker.args.limit) / 2 then
        attempt.job.may_time_out = true
      end
      if event.may_return and event.outcome ~= "ok" and model:closing(worker) < model:settled(event.index) then
        attempt.is_uncertain = true
      end
    elseif key and event.kind == "reported" and event.status ~= "OK" then
      check_report(model, worker, event)
    elseif key and event.kind == "successor" then
      add_job(model, worker, event.value, {
        args = {},
        queue = worker.args.queue,
        id = event.id,
        start = event.index,
        due_ms = event.ms,
        pushed = NEVER,
        parent = running[key][1],
      })
    elseif key and event.kind == "pushed" then
      local job <const> = model.jobs[event.value]
      job.pushed, job.is_added = event.status == "OK" and event.index or NEVER, event.count == 1
      job.is_certain = event.status == "OK" and event.count ~= 0
    end
  end
end

return function(model)
  model.jobs = {}
  add_pushes(model)
  read_events(model)
end
