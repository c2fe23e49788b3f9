-- One run of a workflow: opens its sources and destinations, starts a task for each source (source_task.lua), and
-- closes everything when the input ends, a step fails or the run is stopped.

local aggregating_step <const> = require "mycorrizal.workflow.engine.aggregating_step"
local batch_routing <const> = require "mycorrizal.workflow.engine.batch_routing"
local connector_context <const> = require "mycorrizal.workflow.engine.connector_context"
local external_step <const> = require "mycorrizal.workflow.engine.external_step"
local loop <const> = require "mycorrizal.io.loop"
local paused_tables <const> = require "mycorrizal.workflow.engine.paused_tables"
local record <const> = require "mycorrizal.record"
local resume_position <const> = require "mycorrizal.workflow.engine.resume_position"
local resync <const> = require "mycorrizal.workflow.resync"
local source_buffer <const> = require "mycorrizal.workflow.engine.source_buffer"
local source_task <const> = require "mycorrizal.workflow.engine.source_task"
local state_store <const> = require "mycorrizal.workflow.engine.state_store"
local task <const> = require "mycorrizal.task"
local text <const> = require "mycorrizal.text"
local retry_with_backoff <const> = require "mycorrizal.workflow.failures.retry_with_backoff"

local M <const> = {}

local DEFAULT_BATCH_SIZE <const> = 64 * 1024
local STOP_GRACE_PERIOD_MS <const> = 5000 -- How long a stopping run waits for records in flight.

---@class myco.workflow.run
---@field name string
---@field plan myco.workflow.plan
---@field node myco.node
---@field engine any
---@field store myco.workflow.store
---@field retrier myco.workflow.retrier
---@field edges myco.workflow.edge[]
---@field compiled table
---@field status "running"|"reopening"|"stopping"|"done"|"failed"
---@field pauses table<myco.workflow.step, myco.workflow.pauses> The paused tables of each source that has tables.
---@field seen_resyncs table<string, integer> The versions of the resync requests that the run has read.
---@field private written_before integer The number of records written before the steps were last reopened.
---@field message string? Why the run failed.
---@field counts { read: integer, failed: integer, bytes: integer }
---@field epoch integer?
---@field sources table[]
---@field ahead table<myco.workflow.step, any> Handles of sources that already listen while destinations are opened.
---@field private source_states table<myco.workflow.step, table> What sources store in addition to their positions.
---@field options table
---@field private task myco.task
---@field private work myco.task? The child of `task` that does everything except closing.
---@field private cancel_stop_timer fun()? Cancels the timer that limits a graceful stop.
local Run <const> = {}
Run.__index = Run

local function is_before_by_offset(a, b) return (a.offset or 0) < (b.offset or 0) end

-- For a source that saves its own state, such as what it has created in an external system, adds these context fields:
-- `place` (the stored state), `home` (the installation's ID) and remember(), which stores a new state.
function Run:load_source_state(step, fields)
  if not step.side.remembers then return true end
  local source_state, message, code = self.source_states[step], nil, nil
  if not source_state then
    source_state, message, code = self.store:take_ownership("@sources/" .. self.name, step.name, self.epoch,
      self.options.home)
  end
  if not source_state then return nil, message, code end
  self.source_states[step], fields.place, fields.home = source_state, source_state.place, source_state.home
  self.pauses[step] = self.pauses[step] or step.side.resyncs and paused_tables.new(self, step, source_state) or nil
  fields.pauses = self.pauses[step]
  fields.remember = function(new_state)
    source_state.place = new_state
    local ok, err, err_code = self.store:put(source_state)
    if not ok then return nil, err, err_code end
    return true
  end
  return true
end

function Run:open_source(step)
  local is_position_before = step.side.before or is_before_by_offset
  local route, message, code = batch_routing.build_tree(self, step)
  if not route then return nil, message, code end
  local source = {
    step = step, route = route, edges = {}, positions = {}, unacked = {}, checked_ms = -math.huge, yielded_ms = 0,
    count = 0, failed = 0, took_ms = 0,
  }
  batch_routing.each_edge(route, function(edge)
    edge.before = is_position_before
    source.edges[#source.edges + 1] = edge
  end)
  local batch_size = DEFAULT_BATCH_SIZE
  for _, edge in ipairs(source.edges) do
    local ok
    ok, message, code = edge:open()
    if not ok then return nil, ("%s: %s"):format(edge.step.name, message), code end
    batch_size = math.max(batch_size, text.size_bytes(edge.step.side.batch or DEFAULT_BATCH_SIZE))
  end
  local start_positions, stops = resume_position.find_resume_positions(source.edges, is_position_before,
    step.side.tells_changes and step.options.copy)
  source.positions = start_positions
  local context_fields = {
    positions = start_positions, stops = stops, start = self.options.from, batch_size = batch_size,
    ahead = self.ahead[step],
  }
  local ok
  ok, message, code = self:load_source_state(step, context_fields)
  if not ok then return nil, ("%s: %s"):format(step.name, message), code end
  local context = self:context(step, context_fields)
  source.context, source.batch_size = context, batch_size
  source.handle, message, code = self.retrier:retry(step.name, resync.open_source, self, step, context)
  if not source.handle then return nil, ("%s: %s"):format(step.name, message), code end
  self.ahead[step] = nil
  self.sources[#self.sources + 1] = source
  return source
end

Run.step_directory, Run.context = connector_context.step_directory, connector_context.new

function Run:fail(message, code)
  if self.status == "failed" then return end
  if self.status == "reopening" and code ~= "ELUA" then return self:interrupt() end
  if self.status == "stopping" then -- Only a warning, because unwritten records are read again at the next start.
    return self.options.log("warn", message)
  end
  self.status, self.message, self.code = "failed", message, code
  self:interrupt()
end

--- Makes the run close its steps and open them again, unless it is ending. The caller must then fail.
---@return boolean will_reopen
function Run:request_reopening()
  if self.status == "running" then self.status = "reopening" end
  return self.status == "reopening"
end

function Run:interrupt()
  self.retrier:wake()
  for _, source in ipairs(self.sources) do
    if source.reader then source.reader:cancel() end
  end
end

local function run_sources(self)
  local message, code
  self.store, message, code = state_store.open(self.node)
  if not self.store then return self:fail(message, code) end
  if self.options.from then
    local ok
    ok, message, code = self.store:reset_positions(self.name, self.options.start_points)
    if not ok then return self:fail(message, code) end
  end
  local source_tasks = {}
  local is_listening
  is_listening, message, code = source_buffer.start_listeners(self)
  if not is_listening then return self:fail(message, code) end
  for _, step in ipairs(aggregating_step.list_source_steps(self.plan)) do
    if step.side.listens or step.origin or not self.options.drains then
      local source
      source, message, code = self:open_source(step)
      if not source then return self:fail(message, code) end
    end
  end
  self.options.from = nil
  for i, source in ipairs(self.sources) do
    source_tasks[i] = task.spawn(function()
      local ok, err, err_code = source_task.run(self, source)
      if not ok or self.status == "reopening" then self:fail(err, err_code) end
    end)
  end
  for _, child in ipairs(source_tasks) do child:join() end
end

local function close_steps(self)
  for _, source in ipairs(self.sources) do
    if source.step.side.close then source.step.side.close(source.handle) end
  end
  for step, handle in pairs(self.ahead) do step.side.close(handle) end
  for _, edge in ipairs(self.edges) do edge:close() end
  if self.status ~= "failed" then
    -- Report a failed check even if the run is stopping, because the affected records will not be read again.
    local ok, message, code = external_step.run_final_checks(self)
    if not ok then self.status, self.message, self.code = "failed", message, code end
  end
  batch_routing.close(self)
end

local function store_pauses(self)
  for _, pauses in pairs(self.pauses) do
    local ok <const>, message, code = pauses:store()
    if not ok then self.status, self.message, self.code = "failed", message, code end
  end
end

local function run_to_end(self)
  local work_task <const> = task.spawn(run_sources, self)
  self.work = work_task
  local ok, raised = pcall(work_task.join, work_task)
  if not ok then self:fail(work_task.traceback or tostring(raised), "ELUA") end
  if self.cancel_stop_timer then self.cancel_stop_timer() end
  close_steps(self)
  store_pauses(self)
  if self.status == "reopening" then
    self.written_before = self:written_count()
    self.status, self.edges, self.sources, self.ahead, self.compiled = "running", {}, {}, {}, {}
    return run_to_end(self)
  end
  local paused <const> = self.status == "running" and paused_tables.list(self)
  if paused then self:fail(paused_tables.summarize(paused), "EINVAL") end
  if self.status ~= "failed" then self.status = "done" end
end

---@class myco.workflow.run.options
---@field node myco.node Stores the positions and the failed records.
---@field once boolean? Stops at the end of the input.
---@field from "start"|"now"|integer|nil Discards the stored positions and starts here. An integer is a time in ms.
---@field start_points table? The start points that rewind.lua has found for `from`.
---@field retry_timeout_ms number? How long to retry a failing call; nil means no timeout.
---@field epoch integer? The epoch of the election that this node has won for the workflow.
---@field tap myco.workflow.tap? Samples the run's records.
---@field home string? The ID under which destinations store the positions, on any machine.
---@field drains boolean? Only delivers the buffered records, because another daemon has taken over the workflow.
---@field log fun(level: string, message: string)
---@field on_failure fun(step: myco.workflow.step, part: string, failure: table)

--- Creates a run without starting it.
---@param plan myco.workflow.plan
---@param options table
---@return myco.workflow.run
function M.new(plan, options)
  return setmetatable({
    name = plan.name, plan = plan, node = options.node, options = options, epoch = options.epoch,
    engine = record.engine(), edges = {}, sources = {}, ahead = {}, source_states = {}, compiled = {},
    status = "running", counts = { read = 0, failed = 0, bytes = 0 }, pauses = {}, seen_resyncs = {},
    written_before = 0,
  }, Run)
end

--- Starts a run in its own task.
---@param plan myco.workflow.plan
---@param options myco.workflow.run.options
---@return myco.workflow.run
function M.start(plan, options)
  local self = M.new(plan, options)
  self.retrier = retry_with_backoff.new(options.log, options.retry_timeout_ms,
    function() return self.status ~= "running" end)
  self.task = task.start(run_to_end, self)
  return self
end

--- Stops the run after delivering the records in flight. If that times out, they are read again at the next start.
function Run:stop()
  if self.status ~= "running" and self.status ~= "reopening" then return end
  self.status = "stopping"
  self:interrupt()
  self.cancel_stop_timer = loop.after(STOP_GRACE_PERIOD_MS, function()
    if not self.work or self.work.status ~= "running" then return end
    self.options.log("warn", "in-flight records were not delivered before the shutdown timeout; they will be read "
      .. "again at the next start")
    self.work:cancel()
  end)
end

--- Waits until the run has ended.
---@return "done"|"failed" status
---@return string? message
function Run:wait()
  self.task:join()
  return self.status, self.message
end

--- Returns the unread input of all sources, in bytes or records depending on the source, or nil if it is unknown.
---@return number?
function Run:lag()
  local total_lag
  for _, source in ipairs(self.sources) do
    local source_lag = source.step.side.lag and source.step.side.lag(source.handle)
    total_lag = source_lag and (total_lag or 0) + source_lag or total_lag
  end
  return total_lag
end

--- Returns the number of records written, summed over all destinations.
---@return integer
function Run:written_count()
  local written_count = self.written_before
  for _, edge in ipairs(self.edges) do written_count = written_count + (edge.step.origin and 0 or edge.count) end
  return written_count
end

return M
