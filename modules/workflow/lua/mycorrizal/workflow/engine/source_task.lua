-- The task that drives one source of a run. It reads a batch, routes it through the steps to the destinations, and
-- only then advances the source's position.

local batch_routing <const> = require "mycorrizal.workflow.engine.batch_routing"
local connector_contract <const> = require "mycorrizal.workflow.connector_contract"
local copy_progress <const> = require "mycorrizal.workflow.engine.copy_progress"
local dead_letter_queue <const> = require "mycorrizal.workflow.failures.dead_letter_queue"
local loop <const> = require "mycorrizal.io.loop"
local read_ahead_limit <const> = require "mycorrizal.workflow.engine.read_ahead_limit"
local replay_route <const> = require "mycorrizal.workflow.failures.replay_route"
local retry_failed_records <const> = require "mycorrizal.workflow.failures.retry_failed_records"
local row_order <const> = require "mycorrizal.workflow.failures.row_order"
local task <const> = require "mycorrizal.task"

local M <const> = {}

local COMMIT_INTERVAL <const>, CHECK_INTERVAL_MS <const> = "1s", 900
local TIME_SLICE_MS <const> = 5 -- A source yields to other tasks after running this long.

-- Tells the source how much of a partition is durable in all destinations. Returns true if everything read so far is.
local function ack_partition(source, partition)
  local acknowledge = source.step.side.settled
  if not acknowledge then return true end
  local lowest_position
  for _, edge in ipairs(source.edges) do
    local durable_position = edge.durable[partition]
    if not durable_position then return end
    if not lowest_position or edge.before(durable_position, lowest_position) then lowest_position = durable_position end
  end
  acknowledge(source.handle, partition, lowest_position)
  return lowest_position == source.positions[partition]
end

local function commit_positions(source, force, is_end)
  for _, edge in ipairs(source.edges) do
    local ok, message, code = edge:commit(force, is_end)
    if not ok then return nil, ("%s: %s"):format(edge.step.name, message), code end
  end
  for partition in pairs(source.unacked) do
    if ack_partition(source, partition) then source.unacked[partition] = nil end
  end
  return true
end

-- A reason must fit on one line of a log or status, so that access/record_quotes.lua can hide all of it.
local function one_line(reason) return (reason:gsub("\n", " ")) end

-- Returns the failures that one stored record can represent for all destinations. The edges store the others.
local function shared_failures(run, source, range, failures)
  local by_step <const>, shared <const> = {}, {}
  if run.plan.failures == "stop" or failures[1].edge then return failures end
  for _, failure in ipairs(failures) do
    local step <const> = failure.step ~= source.step.name and failure.step -- A reader's failure may name no step.
    if step then by_step[step] = by_step[step] or {} end
    table.insert(step and by_step[step] or shared, failure)
  end
  for step, list in pairs(by_step) do
    local edges <const> = replay_route.target_edges({ plan = run.plan, edges = source.edges }, { step = step })
    for _, failure in ipairs(row_order.defer_failures(edges, range, list)) do shared[#shared + 1] = failure end
  end
  table.sort(shared, function(a, b) return a.row < b.row end)
  return shared
end

local function store_failures(run, source, range, failures)
  failures = shared_failures(run, source, range, failures)
  if not failures[1] then return true end
  run.counts.failed = run.counts.failed + #failures
  for _, failure in ipairs(failures) do
    if failure.step == source.step.name then source.failed = source.failed + 1 end
    run.retrier.progress:record_rejection(failure.step or source.step.name, one_line(failure.reason))
    run.options.on_failure(source.step, range.place, failure)
  end
  if run.plan.failures == "stop" then
    return nil, ("%s: a record failed: %s"):format(failures[1].step, one_line(failures[1].reason)), "EINVAL"
  end
  return run.retrier:retry("failed", dead_letter_queue.add_failures, run.store, run.name, range, failures)
end

local function process_batch(run, source, batch, partition, to)
  local name, side = source.step.name, source.step.side
  local range = { part = partition, from = source.positions[partition] or {}, to = to, identity = name, source = name }
  range.place = side.place and side.place(source.handle, partition) or partition -- a readable name, such as a path
  range.input = batch:name()
  range.came_once = side.listens and true or nil -- The sender will not send these records again.
  range.schemas = side.schemas and side.schemas(source.handle)
  range.copy_states, range.pauses = side.copy_states and side.copy_states(source.handle), source.context.pauses
  if range.pauses then range.copy_states = range.pauses:add_to_copy_states(range.copy_states) end
  range.splits_transaction = side.splits_transaction and side.splits_transaction(source.handle)
  range.replaces = side.replaces and side.replaces(source.handle, partition)
  local sampling_cursor = run.options.tap and run.options.tap:begin_sampling(range, name, batch)
  local ok, message, code = batch_routing.route_batch(source.route, batch, range, function(failures)
    return store_failures(run, source, range, failures)
  end, 0, sampling_cursor)
  if sampling_cursor then run.options.tap:send_to_viewers(range.samples) end
  if not ok then return nil, message, code end
  source.positions[partition], source.unacked[partition] = to, true
  if side.copy_states then source.last_range = range end
  return commit_positions(source)
end

-- Deletes the positions of partitions that no longer exist, such as deleted files.
local function forget_deleted_partitions(source)
  local gone_partitions = source.step.side.gone and source.step.side.gone(source.handle) or {}
  if not gone_partitions[1] then return true end
  for _, partition in ipairs(gone_partitions) do source.positions[partition], source.unacked[partition] = nil, nil end
  for _, edge in ipairs(source.edges) do
    local ok, message, code = edge:forget_partitions(gone_partitions)
    if not ok then return nil, ("%s: %s"):format(edge.step.name, message), code end
  end
  return true
end

-- Runs between batches. Logs table copy progress; once a second, forgets deleted partitions and retries failed records.
local function run_periodic_work(run, source)
  copy_progress.log_progress(source)
  local now_ms = loop.now_ms()
  if now_ms - source.checked_ms < CHECK_INTERVAL_MS then return true end
  -- A retried change may belong in a shadow table, and only the first batch tells which copies are unfinished.
  if source.step.side.copy_states and not source.last_range then return true end
  source.checked_ms = now_ms
  local ok, message, code = forget_deleted_partitions(source)
  if not ok then return nil, message, code end
  return run.retrier:retry("failed", retry_failed_records.replay_marked, run, source)
end

-- Returns a batch only if the source has one without waiting. That saves starting a task for the read.
local function read_without_waiting(run, source)
  local read_nowait = source.step.side.at_hand
  if not read_nowait then return nil end
  local started_ms = loop.now_ms()
  if started_ms - source.yielded_ms >= TIME_SLICE_MS then
    task.yield()
    started_ms = loop.now_ms()
    source.yielded_ms = started_ms
  end
  local batch, partition, to = run.retrier:read(source.step.name, read_nowait, source.handle)
  source.took_ms = source.took_ms + loop.now_ms() - started_ms
  return batch, partition, to
end

-- Tracks which partition has delivered records last, and since when none have arrived, for aggregating_step.backlog().
local function note_batch(source, batch, partition)
  if batch and batch:count() > 0 then source.last_partition, source.waiting_since_ms = partition, nil end
end

-- Returns the next batch. The wait for input ends immediately when the run stops.
local function read_batch(run, source)
  local batch, partition, to = read_without_waiting(run, source)
  note_batch(source, batch, partition)
  if batch or partition then return batch, partition, to end
  if run.status ~= "running" then return nil end -- Stopping has already cancelled the readers, so start no new one.
  local started_ms = loop.now_ms()
  source.waiting_since_ms = source.waiting_since_ms or started_ms
  source.reader = task.spawn(function()
    batch, partition, to = run.retrier:read(source.step.name, source.step.side.read, source.handle)
    note_batch(source, batch, partition)
    return batch, partition, to
  end)
  while source.reader.status == "running" do -- While waiting for input, keep committing positions periodically.
    task.deadline(COMMIT_INTERVAL, source.reader.join, source.reader)
    local ok, message, code = commit_positions(source)
    if ok then ok, message, code = run_periodic_work(run, source) end
    if not ok then return nil, message, code end
    if source.reader.status == "running" then read_ahead_limit.release_memory(source.edges) end
  end
  batch, partition, to = source.reader:join()
  source.reader, source.took_ms = nil, source.took_ms + loop.now_ms() - started_ms
  if run.status ~= "running" then return nil end
  if not batch and partition then partition = ("%s: %s"):format(source.step.name, partition) end
  return batch, partition, to
end

--- Moves a source's records until its input ends or the run stops, and then stores the final positions.
---@param run myco.workflow.run
---@param source table A source that the run has opened.
---@return true?
---@return string? message
---@return string? code
function M.run(run, source)
  local _ <close> = setmetatable({}, { __close = function() read_ahead_limit.release_memory(source.edges) end })
  local side <const> = source.step.side
  if side.driver then source.last_range = { schemas = side.schemas(source.handle) } end -- For the retry of SQL rows.
  local is_ready, err, err_code = run_periodic_work(run, source)
  if not is_ready then return nil, err, err_code end
  while run.status == "running" do
    local batch, partition, to = read_batch(run, source)
    if not batch and partition then return nil, partition, to end
    if not batch then break end
    local problem <const> = connector_contract.position_problem(partition, to)
    if problem then return nil, ("%s: %s"):format(source.step.name, problem), "EINVAL" end
    local record_count = batch:count()
    source.count, run.counts.read = source.count + record_count,
      run.counts.read + (source.step.origin and 0 or record_count)
    run.counts.bytes = run.counts.bytes + batch:used()
    source.context.batch_size = read_ahead_limit.next_batch_size(source.edges, source.batch_size, batch:used())
    local ok, message, code = process_batch(run, source, batch, partition, to)
    if ok then ok, message, code = read_ahead_limit.wait_if_over_limit(source.edges, batch) end
    if ok then ok, message, code = run_periodic_work(run, source) end
    if not ok then return nil, message, code end
  end
  source.has_ended = run.status == "running"
  local ok, message, code = commit_positions(source, true, run.status == "running")
  for _, edge in ipairs(source.edges) do
    if ok then ok, message, code = edge:record_final_positions() end
  end
  return ok, message, code
end

return M
