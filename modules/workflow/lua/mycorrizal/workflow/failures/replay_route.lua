-- Tells through which steps, and to which destinations, a failed record is replayed. That depends on the step in which
-- it has failed or, if a retry has failed in an earlier one, on its `furthest_step`.

local M <const> = {}

-- Returns the steps from the one in which a record has failed, following the links "next" or "after", as a set.
local function steps_from(run, record, link)
  local steps <const> = {}
  local function visit_step(step)
    steps[step] = true
    for _, neighbor in ipairs(step[link] or {}) do visit_step(neighbor) end
  end
  for _, step in ipairs(run.plan.steps) do
    if step.name == (record.furthest_step or record.step) then visit_step(step) end
  end
  return steps
end

--- Returns the destinations to replay a failed record to: the one that rejected it, or all after the step that failed.
---@param run { plan: myco.workflow.plan, edges: myco.workflow.edge[] }
---@param record table
---@return table<myco.workflow.edge, true>
function M.target_edges(run, record)
  local reached_steps <const>, edges <const> = steps_from(run, record, "next"), {}
  for _, edge in ipairs(run.edges) do
    local step <const> = edge.step.origin or edge.step.shared and edge.step.shared.step or edge.step
    edges[edge] = record.edge == edge.id or not record.edge and (not next(reached_steps) or reached_steps[step]) or nil
  end
  return edges
end

--- Returns the `furthest_step` that a record gets if it fails again, by the name of the step in which it does.
---@param run table
---@param record table
---@return table<string, string>
function M.furthest_steps(run, record)
  local furthest <const>, by_name <const> = record.furthest_step or record.step, {}
  for step in pairs(steps_from(run, record, "after")) do by_name[step.name] = furthest end
  return by_name
end

--- Returns whether a record has become several, so that only a part of it may have failed.
---@param run table
---@param record table
---@return boolean
function M.was_split(run, record)
  for step in pairs(steps_from(run, record, "after")) do
    if step.kind == "split" then return true end
  end
  return record.was_split == true
end

--- Returns what replaces the steps that use a record's place in the input, which a replayed record no longer has.
---@param run table
---@param record table
---@return table<string, any> substitutes See batch_routing.route_batch().
function M.substitutes(run, record)
  local substitutes <const>, passed <const> = {}, steps_from(run, record, "after")
  for _, step in ipairs(run.plan.steps) do
    local fields <const> = {}
    for option, value in pairs { input = record.input, line = record.number, offset = record.offset } do
      if step.kind == "tag" and step.options[option] and value ~= "" then fields[step.options[option]] = value end
    end
    if step.kind == "tag" then
      substitutes[step.name] = next(fields) ~= nil and assert(run.engine:steps { { "set", fields = fields } })
    elseif passed[step] and (step.kind == "deduplicate" or step.kind == "sample" and not step.options.by) then
      substitutes[step.name] = false
    end
  end
  return substitutes
end

return M
