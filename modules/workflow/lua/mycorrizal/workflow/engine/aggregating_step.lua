-- Support for steps that combine many records into one, such as `aggregate`. To the steps before it, such a step is a
-- destination, which stores its unfinished groups with the positions. To the steps after it, it is a source. Both
-- halves therefore have the usual delivery guarantees, and the workflow runs like two workflows in sequence.

local loop <const> = require "mycorrizal.io.loop"

local M <const> = {}

local QUIET_AFTER_MS <const> = 500 -- A source that has waited this long for input may have none.

---@class myco.workflow.aggregator
---@field destination myco.workflow.side
---@field source myco.workflow.side
---@field result fun(handle: any): string For dry runs: returns the aggregates of all input so far, as JSON lines.

---@param step myco.workflow.step
---@return boolean
function M.is_aggregating(step) return step.transform ~= nil and step.transform.gathers ~= nil end

local function step_view_with_role(step, role, view)
  view.role, view.side, view.origin = role, step.transform.gathers[role], step
  return setmetatable(view, { __index = step })
end

--- Returns the step as a destination, which is how the preceding steps see it.
---@param step myco.workflow.step
---@return myco.workflow.step
function M.as_destination(step) return step_view_with_role(step, "destination", { next = {} }) end

--- Returns the step as a source, which is how the following steps see it.
---@param step myco.workflow.step
---@return myco.workflow.step
function M.as_source(step) return step_view_with_role(step, "source", { after = {} }) end

--- Returns the steps that produce records: a plan's sources, and then its aggregating steps, presented as sources.
---@param plan myco.workflow.plan
---@return myco.workflow.step[]
function M.list_source_steps(plan)
  local source_steps, aggregations = {}, {}
  for _, step in ipairs(plan.steps) do
    if step.role == "source" then source_steps[#source_steps + 1] = step end
    if M.is_aggregating(step) then aggregations[#aggregations + 1] = M.as_source(step) end
  end
  return table.move(aggregations, 1, #aggregations, #source_steps + 1, source_steps)
end

--- Returns the number of paths that lead to a step from sources or aggregating steps.
---@param step myco.workflow.step
---@return integer
function M.count_input_paths(step)
  local path_count = #step.after == 0 and 1 or 0
  for _, input in ipairs(step.after) do
    path_count = path_count + (M.is_aggregating(input) and 1 or M.count_input_paths(input))
  end
  return path_count
end

-- Returns the partitions of a source that may have unread records, or nil if it cannot name them all.
local function unread_partitions(source)
  local side <const>, since_ms <const> = source.step.side, source.waiting_since_ms
  if source.has_ended then return {} end
  local is_quiet <const> = since_ms and loop.now_ms() - since_ms >= QUIET_AFTER_MS
    and (side.backlog or not side.lag or (side.lag(source.handle) or 0) == 0)
  local partitions = {}
  if side.backlog then partitions = side.backlog(source.handle) end
  if is_quiet or not partitions then return partitions end
  -- The batch that was read last may still be in an earlier step.
  partitions[#partitions + 1] = source.last_partition
  return source.last_partition and partitions
end

--- Returns whether a source or transform before a step is retrying, so that records may be waiting behind it.
---@param run myco.workflow.run
---@param step myco.workflow.step
---@return boolean
function M.is_input_failing(run, step)
  for _, input in ipairs(step.after) do
    if run.retrier.progress:is_failing(input.name, loop.now_ms()) or M.is_input_failing(run, input) then return true end
  end
  return false
end

--- Returns the inputs of an aggregating step that may have unread records, as "SOURCE/PLACE", or nil if some are not
--- known.
---@param run myco.workflow.run
---@param step myco.workflow.step The step as a destination.
---@return string[]?
function M.backlog(run, step)
  if M.is_input_failing(run, step) then return nil end
  local inputs <const> = {}
  for _, source in ipairs(run.sources) do
    local is_input = false
    for _, edge in ipairs(source.edges) do is_input = is_input or edge.step.origin == step.origin end
    local partitions <const>, place <const> = not is_input and {} or unread_partitions(source), source.step.side.place
    if not partitions then return nil end
    for _, partition in ipairs(partitions) do
      inputs[#inputs + 1] = source.step.name .. "/" .. (place and place(source.handle, partition) or partition)
    end
  end
  return inputs
end

---@class myco.workflow.aggregation
---@field step myco.workflow.step
---@field handle any

--- For dry runs and tests: opens the aggregating steps on `edges` with in-memory state. Returns steps and handles.
---@param edges myco.workflow.edge[]
---@param new_context fun(run: any, step: myco.workflow.step): table
---@param on_rejected fun(step: string, failures: table[])
---@return myco.workflow.aggregation[]
function M.aggregate_in_memory(edges, new_context, on_rejected)
  local aggregations = {}
  for _, edge in ipairs(edges) do
    local step <const> = edge.step.origin
    if step then
      local connector_side <const> = edge.step.side
      local handle <const> = assert(connector_side.open(step.options, new_context(nil, step)))
      aggregations[#aggregations + 1] = { step = step, handle = handle }
      function edge.write(_, batch)
        local ok, failures, code = connector_side.write(handle, batch, {})
        if not ok then return nil, failures, code end
        on_rejected(step.name, failures)
        return true
      end
    end
  end
  return aggregations
end

--- Returns the aggregates that a step has computed in a dry run.
---@param aggregation myco.workflow.aggregation
---@return string lines JSON lines.
function M.result_lines(aggregation) return aggregation.step.transform.gathers.result(aggregation.handle) end

return M
