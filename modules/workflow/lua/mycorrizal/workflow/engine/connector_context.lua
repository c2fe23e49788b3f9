-- Builds the context that a run passes to a connector's open().

local aggregating_step <const> = require "mycorrizal.workflow.engine.aggregating_step"
local directory <const> = require "mycorrizal.io.directory"
local name_on_disk <const> = require "mycorrizal.io.name_on_disk"
local replica_paths <const> = require "mycorrizal.workflow.engine.replica_paths"
local unchanged_columns <const> = require "mycorrizal.workflow.engine.unchanged_columns"

local M <const> = {}

local DEFAULT_BATCH_BYTES <const> = 64 * 1024

local function directory_name(name)
  return (name:gsub("[^%w._-]", function(char) return ("%%%02X"):format(char:byte()) end))
end

--- Fails if a workflow or step whose name differs only in case has left its files where this step's would be. Its
--- positions are stored under the other name, so this step would undo its output.
---@param run myco.workflow.run
---@param step string
---@return true?
---@return string? message
---@return string? code
function M.check_step_directory(run, step)
  local path = run.node.data .. "/workflows"
  for _, name in ipairs { directory_name(run.name), directory_name(step) } do
    path = path .. "/" .. name
    local existing <const> = name_on_disk(path)
    if existing ~= name then
      return nil, ("%s holds the state of '%s', which this file system does not distinguish from '%s'. Set `name` to "
        .. "the earlier spelling to continue, or to another name to start afresh")
        :format(path, existing, name), "EINVAL"
    end
  end
  return true
end

--- Returns the directory for a step's own files, and creates it if necessary.
---@param run myco.workflow.run
---@param step string
---@return string
function M.step_directory(run, step)
  local path = run.node.data
  for _, name in ipairs { "workflows", run.name, step } do
    path = ("%s/%s"):format(path, directory_name(name))
    directory.make_directory(path)
  end
  return path
end

--- Returns the destinations that the records of a source reach, or the sources whose records reach a destination.
---@param step myco.workflow.step
---@return myco.workflow.step[]
function M.reachable_endpoints(step)
  if step.role == "transform" then return {} end -- Used to find feedback loops, which a transform cannot cause.
  local link_field <const>, linked_steps, seen = step.role == "source" and "next" or "after", {}, {}
  local function visit_step(from)
    for _, other in ipairs(from[link_field]) do
      if not seen[other] then
        seen[other] = true
        if other.role ~= "transform" then linked_steps[#linked_steps + 1] = other end
        visit_step(other)
      end
    end
  end
  visit_step(step)
  return linked_steps
end

-- Returns whether a record that is delivered again only overwrites its earlier version.
local function upserts(step)
  if step.role == "destination" then return step.side.options.tables ~= nil and step.options.key ~= nil end
  for _, successor in ipairs(step.next) do
    if aggregating_step.is_aggregating(successor) or not upserts(successor) then return false end
  end
  return true
end

--- Returns a step's context. Its field `machine` names this daemon if the workflow can move between daemons.
---@param run myco.workflow.run
---@param step myco.workflow.step
---@param overrides table
---@return table
function M.new(run, step, overrides)
  local options <const> = run.options
  local context = {
    engine = run.engine, node = run.node, name = run.name, step = step.name, once = options.once or false,
    dry = false, base = run.plan.definition.directory, positions = {}, stops = {},
    batch_size = DEFAULT_BATCH_BYTES, machine = options.home and run.node.name or nil, drains = options.drains or false,
    linked = function() return M.reachable_endpoints(step) end,
    lag = function() return run:lag() end, -- the unread input of all sources
    backlog = step.origin and function() return aggregating_step.backlog(run, step) end,
    is_input_failing = step.origin and function() return aggregating_step.is_input_failing(run, step) end,
    needs_value = function(field) return unchanged_columns.is_needed(step, field) end,
    selects_rows = function() return replica_paths.any_transform_from(step, unchanged_columns.selects_rows) end,
    upserts = function() return upserts(step) end,
    is_running = function() return run.status == "running" end,
    reopen = function() return run:request_reopening() end, -- The source must then fail.
    log = function(level, message) options.log(level, ("%s: %s"):format(step.name, message)) end,
  }
  for name, value in pairs(overrides) do context[name] = value end
  return context
end

--- Returns the connector context for a dry run, in which a step reads its input once and writes nothing.
---@param plan myco.workflow.plan
---@param step myco.workflow.step
---@param engine myco.record.engine
---@param options { node: myco.node?, log: fun(message: string) }
---@return table
function M.new_dry(plan, step, engine, options)
  return {
    engine = engine, node = options.node, name = plan.name, step = step.name, once = true, dry = true,
    base = plan.definition.directory, positions = {}, stops = {}, batch_size = DEFAULT_BATCH_BYTES,
    linked = function() return M.reachable_endpoints(step) end,
    log = function(_, message) options.log(("%s: %s"):format(step.name, message)) end,
  }
end

return M
