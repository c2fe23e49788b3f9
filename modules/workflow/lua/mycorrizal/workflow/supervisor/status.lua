-- Builds a workflow's status on this node for `pulse workflow list`. It adds the state `stalled`, which lifecycle.lua
-- does not distinguish from `running`.

local copy_progress <const> = require "mycorrizal.workflow.engine.copy_progress"
local loop <const> = require "mycorrizal.io.loop"
local paused_tables <const> = require "mycorrizal.workflow.engine.paused_tables"
local row_order <const> = require "mycorrizal.workflow.failures.row_order"
local step_counters <const> = require "mycorrizal.workflow.engine.step_counters"

local M <const> = {}

-- A workflow counts as busy if it wrote in at least this many seconds of the last minute. A single burst is not enough.
local BUSY_SECONDS_PER_MINUTE_MIN <const> = 3

local function is_delivering_steadily(supervisor, steps)
  for _, step in ipairs(steps) do
    local seconds = 0
    if step.role == "destination" then
      for _, rate in ipairs(supervisor.meter:last_minute(step.name)) do seconds = seconds + (rate > 0 and 1 or 0) end
    end
    if seconds >= BUSY_SECONDS_PER_MINUTE_MIN then return true end
  end
  return nil
end

-- Returns a message about the input that the sources wait for, and the code "unreadable" or "absent".
local function describe_missing_input(run)
  local messages <const>, code = {}, "absent"
  for _, source in ipairs(run.sources) do
    local awaited_input, is_unreadable
    if source.step.side.waits_for then awaited_input, is_unreadable = source.step.side.waits_for(source.handle) end
    if awaited_input then messages[#messages + 1] = ("%s: waiting for %s"):format(source.step.name, awaited_input) end
    if awaited_input and is_unreadable then code = "unreadable" end
  end
  if messages[1] then return table.concat(messages, "; "), code end
end

-- Returns the destinations whose records this daemon buffers and forwards to its cluster, or nil if there are none.
local function list_outboxes(plan)
  local outboxes = {}
  for _, step in ipairs(plan and plan.steps or {}) do
    if step.side and step.side.outbox then outboxes[#outboxes + 1] = { step = step.name, into = step.side.outbox } end
  end
  return outboxes[1] and outboxes
end

local function is_run_starting(supervisor, run)
  for _, edge in ipairs(run.edges) do
    if not edge.handle then return true end
  end
  return not supervisor.stall_store.is_loaded or not run.sources[1] or nil
end

-- Adds to `status` whether the workflow is stalled or retrying. Stores the stall's start time for later reports.
local function add_stall_state(supervisor, status)
  ---@type myco.workflow.run?
  local run <const> = supervisor.state == "running" and supervisor.run or nil
  if run then
    for _, step in ipairs(status.steps or {}) do
      local accepted_count <const> = step.role == "source" and step.sent or step.received - step.failed
      run.retrier.progress:record_counts(step.name, accepted_count, step.failed, loop.now_ms())
    end
  end
  local problem <const> = run and run.retrier.progress:worst_problem(loop.now_ms(), supervisor.stalled_after_ms)
  local message <const> = problem and ("%s: %s"):format(problem.step, problem.reason:match "^[^\n]*")
  if problem and problem.is_stalled then
    if not supervisor.stalled_ms then
      supervisor.stalled_ms = supervisor.stall_store.since_ms or math.floor(loop.wall_ms() - problem.for_ms)
      supervisor:log("warn", "stalled: " .. message)
    end
    status.state, status.message, status.since_ms = "stalled", message, supervisor.stalled_ms
    status.stall = { step = problem.step, since_ms = supervisor.stalled_ms }
    supervisor.stall_store:set {
      step = problem.step, reason = problem.reason, since_ms = supervisor.stalled_ms,
      is_rejecting = problem.is_rejecting, version = status.version,
    }
    return
  end
  supervisor.stalled_ms = nil
  if supervisor.stall_store and (run or supervisor.state == "done" or supervisor.state == "waiting") then
    supervisor.stall_store.since_ms = nil
    supervisor.stall_store:set(nil)
  end
  status.is_opening = run and is_run_starting(supervisor, run)
  if problem then
    status.is_retrying, status.message = true, message .. "; retrying"
  elseif run and not status.message then
    status.message, status.missing_input = describe_missing_input(run)
    status.message = status.message or status.paused_tables and paused_tables.summarize(status.paused_tables)
      or status.copy and copy_progress.format_progress(status.copy)
  end
end

--- Returns the status of the workflow that a supervisor (lifecycle.lua) manages.
---@param supervisor table
---@return table
function M.build(supervisor)
  local run <const> = supervisor.run or supervisor.last_run
  local plan <const> = run and run.plan or supervisor.plan
  local past_run_counts <const> = supervisor.ended_counts
  local run_counts <const> = supervisor.run and supervisor.run.counts or { read = 0, failed = 0 }
  local active_plan <const> = supervisor.run and supervisor.run.plan or supervisor.plan or supervisor.origin
  local status <const> = {
    name = supervisor.name, file = supervisor.origin.file, version = active_plan.version,
    of_version = {
      records = past_run_counts.records + run_counts.read, failed = past_run_counts.failed + run_counts.failed,
      written = past_run_counts.written + (supervisor.run and supervisor.run:written_count() or 0),
    },
    refused = supervisor.refused, given = active_plan.epoch and { epoch = active_plan.epoch, home = active_plan.home },
    state = supervisor.state, message = supervisor.message, since_ms = supervisor.since_ms,
    waiting_for = supervisor.state == "waiting" and "schedule" or nil,
    records = 0, written = 0, failed = 0, bytes = 0, failed_total = supervisor.ended_failed + run_counts.failed,
    node = supervisor.state == "elsewhere" and supervisor.leadership and supervisor.leadership.leader
      or supervisor.node.name,
    steps = plan and step_counters.collect(plan, run) or {},
  }
  status.rate = supervisor.meter:update_step_rates(status.steps)
  status.is_busy, status.outboxes = is_delivering_steadily(supervisor, status.steps), list_outboxes(plan)
  status.connections = plan and step_counters.link_counters(plan, status.steps) or {}
  if run then
    status.records, status.failed, status.bytes = run.counts.read, run.counts.failed, run.counts.bytes
    status.written, status.lag, status.epoch = run:written_count(), supervisor.run and run:lag(), run.epoch
    status.buffer, status.leaves = step_counters.buffer_usage(run), step_counters.describe_leftovers(run)
    status.paused_tables = supervisor.state ~= "elsewhere" and paused_tables.list(run) or nil
    status.unapplied = supervisor.state ~= "elsewhere" and row_order.count_unapplied(run) or nil
    status.copy = supervisor.run and copy_progress.active_progress(run)
  end
  add_stall_state(supervisor, status)
  return status
end

return M
