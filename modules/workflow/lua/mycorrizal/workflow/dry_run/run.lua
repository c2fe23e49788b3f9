-- Performs a dry run: sends the first records of a source through the steps without writing anything. The source is
-- opened without a position and read once, unless test records or a failed record replace it. A destination that
-- supports dry runs reports the records that it would reject.

local aggregating_step <const> = require "mycorrizal.workflow.engine.aggregating_step"
local batch_routing <const> = require "mycorrizal.workflow.engine.batch_routing"
local connector_context <const> = require "mycorrizal.workflow.engine.connector_context"
local record <const> = require "mycorrizal.record"
local replay_route <const> = require "mycorrizal.workflow.failures.replay_route"
local retry_failed_records <const> = require "mycorrizal.workflow.failures.retry_failed_records"
local step_samples <const> = require "mycorrizal.workflow.engine.step_samples"
local task <const> = require "mycorrizal.task"

local M <const> = {}

local CALL_TIMEOUT <const> = "5s" -- The timeout for reading from an idle source, and for any other call to a step.
local LISTENER_READ_TIMEOUT <const> = "1m"

---@class myco.workflow.dry_run_options
---@field records integer The number of records to show for each source.
---@field size_max integer? The most bytes of a record that are shown.
---@field given string? JSON lines that replace the source's records. Destinations are then not contacted.
---@field is_real boolean? True if `given` was computed from real records. Destinations are then checked after all.
---@field failed table? A stored failed record that replaces the source's records.
---@field limits { memory: integer?, batch_ms: integer? }? The limits for Lua steps.
---@field node myco.node? The node on which the dry run takes place.
---@field log fun(message: string)

local function read_first_batch(plan, engine, step, options)
  local context = connector_context.new_dry(plan, step, engine, options)
  local handle <const>, message = step.side.open(step.options, context)
  if not handle then return nil, message end
  if step.side.listens then
    context.log("info", "listening for one minute; received records are displayed but not stored")
  end
  local batch, err = task.deadline(step.side.listens and LISTENER_READ_TIMEOUT or CALL_TIMEOUT, step.side.read, handle)
  local schemas <const> = step.side.schemas and step.side.schemas(handle)
  if step.side.close then step.side.close(handle) end
  return batch, err or "the source returned no records", schemas
end

--- Parses test records into a batch.
---@param engine myco.record.engine
---@param lines string JSON lines.
---@return myco.record.batch?
---@return string? message
function M.parse_records(engine, lines)
  local parser, batch = assert(engine:parser "jsonl"), engine:batch()
  local is_filled, message = batch:fill(lines)
  if not is_filled then return nil, message end
  local record_count, err = parser:parse(batch, true)
  return record_count and batch or nil, err
end

local function get_input_batch(plan, engine, source, options)
  if options.given then return M.parse_records(engine, options.given) end
  if options.failed then return retry_failed_records.parse_record(engine, options.failed) end
  return read_first_batch(plan, engine, source, options)
end

local function checks_destinations(options) return options.is_real or not options.given end

-- Records what a destination would reject. Fails if the destination is unavailable or would reject every record.
local function check_destination(plan, engine, edge, batch, range, samples, options)
  local step <const> = edge.step
  local check_batch <const> = step.side.would
  local context <const> = connector_context.new_dry(plan, step, engine, options)
  if not check_batch then
    context.log("info", "the dry run does not check this destination, because its connector does not support dry runs")
    return true
  end
  local schemas <const>, _, types <const> = edge.schema_flow:apply(range.schemas)
  context.schemas, context.types = schemas, types
  local rejections, message = task.deadline(CALL_TIMEOUT, check_batch, step.options, context, batch)
  if not rejections then return nil, ("%s: %s"):format(step.name, message) end
  if step.side.unchecked then context.log("info", "the dry run does not check " .. step.side.unchecked) end
  local is_rejected, rejected_count = {}, 0
  for _, rejection in ipairs(rejections) do
    samples:add_rejection(step.name, rejection.row, rejection.reason)
    if not is_rejected[rejection.row] then rejected_count = rejected_count + 1 end
    is_rejected[rejection.row] = true
  end
  if rejected_count > 0 and rejected_count >= batch:count() then
    return nil, ("%s: the destination would reject every record: %s"):format(step.name, rejections[1].reason)
  end
  return true
end

--- Returns a minimal stand-in for a run, to build steps that write nothing. Close those with batch_routing.close().
---@param plan myco.workflow.plan
---@param engine myco.record.engine
---@param options { node: myco.node?, log: fun(message: string) }
---@return table
function M.new_stub_run(plan, engine, options)
  return {
    name = plan.name, plan = plan, engine = engine, compiled = {}, edges = {},
    retrier = { retry = function(_, _, fn, ...) return task.deadline(CALL_TIMEOUT, fn, ...) end },
    context = function(_, step) return connector_context.new_dry(plan, step, engine, options) end,
  }
end

-- Builds the routing tree of a source, in which destinations check records instead of writing them.
local function build_route(plan, engine, source, samples, options)
  local run <const> = M.new_stub_run(plan, engine, options)
  local route, message = batch_routing.build_tree(run, source)
  if not route then return nil, message, run end
  local target_edges <const> = options.failed and replay_route.target_edges(run, options.failed)
  batch_routing.each_edge(route, function(edge)
    function edge.write(_, batch, range)
      if not checks_destinations(options) or target_edges and not target_edges[edge] then return true end
      return check_destination(plan, engine, edge, batch, range, samples, options)
    end
  end)
  return route, nil, run
end

--- Dry-runs the steps that follow one source.
---@param plan myco.workflow.plan
---@param source myco.workflow.step
---@param options myco.workflow.dry_run_options
---@return myco.workflow.record_trace[]? records
---@return string? message It is also set, together with the records, if only a destination's check failed.
function M.run_source(plan, source, options)
  local engine <const> = record.engine(options.limits)
  local batch <const>, err, schemas = get_input_batch(plan, engine, source, options)
  if not batch then return nil, ("%s: %s"):format(source.name, err) end
  local samples <const> = step_samples.new(options.records, options.size_max)
  local route <const>, build_error, run = build_route(plan, engine, source, samples, options)
  local _ <close> = setmetatable({}, { __close = function() batch_routing.close(run) end })
  if not route then return nil, build_error end
  local function ignore_failures() return true end
  local batch_range <const> = {
    part = "trial", from = {}, to = {}, identity = source.name, samples = samples, schemas = schemas,
  }
  local aggregations <const> = aggregating_step.aggregate_in_memory(run.edges, run.context, function(step, failures)
    for _, failure in ipairs(failures) do samples:add_rejection(step, failure.row, failure.reason) end
  end)
  local ok, message = batch_routing.route_batch(route, batch, batch_range, ignore_failures, 0,
    samples:sample_source_batch(source.name, batch))
  local traces <const> = samples:list_traces()
  for _, aggregation in ipairs(ok and aggregations or {}) do
    local next_options <const> = setmetatable(
      { given = aggregating_step.result_lines(aggregation), is_real = checks_destinations(options) },
      { __index = options })
    local later_traces <const>, failure = M.run_source(plan, aggregating_step.as_source(aggregation.step), next_options)
    table.move(later_traces or {}, 1, options.records, #traces + 1, traces)
    if later_traces and failure then return traces, failure end
  end
  return traces, not ok and message or nil
end

return M
