-- Validates a definition and turns it into a plan: a graph of steps with validated options.

local catalog <const> = require "mycorrizal.workflow.catalog"
local cluster_data <const> = require "mycorrizal.connector.cluster_data"
local core <const> = require "mycorrizal.core"
local cron_schedule <const> = require "mycorrizal.workflow.supervisor.cron_schedule"
local declared_types <const> = require "mycorrizal.connector.declared_types"
local definition_load <const> = require "mycorrizal.workflow.definition.load"
local external_step <const> = require "mycorrizal.workflow.engine.external_step"
local format_detection <const> = require "mycorrizal.connector.format_detection"
local named_connections <const> = require "mycorrizal.workflow.definition.named_connections"
local nested_source <const> = require "mycorrizal.workflow.definition.nested_source"
local option_validation <const> = require "mycorrizal.workflow.definition.option_validation"
local record <const> = require "mycorrizal.record"
local schema_flow <const> = require "mycorrizal.workflow.engine.schema_flow"
local step_graph <const> = require "mycorrizal.workflow.definition.step_graph"
local text <const> = require "mycorrizal.text"

local M <const> = {}

---@class myco.workflow.step
---@field index integer The step's index in the definition.
---@field name string
---@field role "source"|"transform"|"destination"
---@field kind string The name of the connector or the transform, or "function".
---@field given table The step as the definition has it.
---@field options table
---@field connector myco.workflow.connector?
---@field side myco.workflow.side? The side of the connector that matches `role`.
---@field transform myco.workflow.transform?
---@field fn function?
---@field after myco.workflow.step[] The steps from which it receives records.
---@field next myco.workflow.step[] The steps to which it sends records.
---@field origin myco.workflow.step? Set in the stand-in source or destination of an aggregating step: the real step.

---@class myco.workflow.plan
---@field name string
---@field doc string?
---@field schedule string?
---@field examples table[]?
---@field failures "keep"|"stop"
---@field schema table<string, myco.table_schema.column>? The declared columns, by field name.
---@field on table<string, any>? The labels of the daemons that run the workflow.
---@field definition myco.workflow.definition
---@field steps myco.workflow.step[]
---@field version integer? The published version. For this field, `epoch` and `home`, see origin.lua.
---@field epoch integer?
---@field home string?

---@class myco.workflow.problem
---@field where string The file and line.
---@field message string

local WORKFLOW_FIELDS <const> = {
  doc = { type = "string", doc = "description of the workflow" },
  name = { type = "string", doc = "workflow name, which identifies its saved positions (default: the file's name)" },
  schedule = { type = "string", doc = 'cron expression for running a workflow whose input ends, such as "0 3 * * *"' },
  examples = { type = "list", doc = "test cases, each with input records and the expected output" },
  failures = {
    type = "string", choices = { "keep", "stop" }, default = "keep",
    doc = "what to do when a record fails: 'keep' stores it as a failed record and continues, and 'stop' stops the "
      .. "workflow",
  },
  schema = {
    type = "table",
    doc = 'types of fields for all destinations, such as { id = "integer", price = "decimal(12,2)" }',
  },
  on = { type = "table", doc = 'labels of the daemons that run the published workflow, such as { site = "berlin" }' },
  steps = { type = "list", doc = "list of steps; you can also write the steps directly in the workflow definition" },
}
local COMMON_STEP_KEYS <const> = { [1] = true, use = true, name = true, after = true, doc = true }

---@class myco.workflow.plan_builder
---@field definition myco.workflow.definition
---@field problems myco.workflow.problem[]
---@field steps myco.workflow.step[]
---@field by_name table<string, myco.workflow.step>
---@field connections myco.workflow.connections
---@field reach "connections"|"any"|nil What a published workflow may access: only named connections, or anything.
---@field root (string|integer)[] The key path of the list of steps within the definition.
local PlanBuilder <const> = {}
PlanBuilder.__index = PlanBuilder

--- Records a problem in the definition. `...` is the path of keys from the list of steps to the faulty entry.
---@param message string
function PlanBuilder:add_problem(message, ...)
  local path = table.move({ ... }, 1, select("#", ...), #self.root + 1, { table.unpack(self.root) })
  self.problems[#self.problems + 1] = {
    where = definition_load.format_location(self.definition, table.unpack(path)), message = message,
  }
end

local function unknown_kind_message(kind)
  local connector_names, transform_names = catalog.list_installed_names()
  local names = table.move(transform_names, 1, #transform_names, #connector_names + 1, connector_names)
  table.sort(names)
  local closest_name = core.nearest(names, tostring(kind))
  return ("unknown connector or transform '%s': %s"):format(tostring(kind),
    closest_name and ("did you mean %s?"):format(closest_name) or "valid names: " .. table.concat(names, ", "))
end

local function resolve_kind(builder, step, kind)
  if type(kind) ~= "string" then
    return builder:add_problem("a step must be a function, or a table that starts with a connector or transform "
      .. 'name, such as { "filter", … }', step.index)
  end
  step.kind, step.name = kind, kind
  local ok, message = pcall(function()
    step.connector, step.transform = catalog.connector(kind), catalog.find_transform(kind)
  end)
  if not ok then return builder:add_problem(tostring(message), step.index) end
  if not step.connector and not step.transform then
    return builder:add_problem(unknown_kind_message(kind), step.index)
  end
  return true
end

local function read_step(builder, index, given)
  local step = { index = index, after = {}, next = {}, given = given, options = {} }
  if type(given) == "function" then
    step.kind, step.name, step.role, step.fn, step.given = "function", "function", "transform", given, {}
    return step
  end
  if type(given) ~= "table" then
    builder:add_problem(("a step must be a function or a table, not a %s"):format(type(given)), index)
    return nil
  end
  if not resolve_kind(builder, step, given[1] or given.use) then return nil end
  if given.name ~= nil and (type(given.name) ~= "string" or given.name == "") then
    builder:add_problem("name must be a string", index, "name")
  elseif given.name then
    step.name = given.name
  end
  return step
end

-- Gives a step a unique name. Unnamed steps of the same kind get a numeric suffix.
local function assign_unique_name(builder, step)
  local is_taken = builder.by_name[step.name]
  if is_taken and step.given.name then
    builder:add_problem(("two steps have the name '%s'"):format(step.name), step.index, "name")
  end
  local base_name, suffix_number = step.name, 1
  while builder.by_name[step.name] do
    suffix_number = suffix_number + 1
    step.name = ("%s-%d"):format(base_name, suffix_number)
  end
  builder.by_name[step.name] = step
end

-- Returns a transform step in the form that the record engine compiles, such as { "rename", fields = … }.
function M.to_engine_step(step)
  if step.fn then return step.fn end
  local step_spec = { step.kind }
  for name, value in pairs(step.options) do step_spec[name] = value end
  return step_spec
end

-- Wraps a transform that starts a program as a connector step, so the rules for named connections also cover it.
local function as_connector_step(step)
  local transform = step.transform
  if step.side or not transform or not transform.reaches then return step end
  return { kind = step.kind, side = transform, connector = { source = transform } }
end

-- Resolves the options that declare a source, such as `from` of `enrich`.
local function resolve_nested_sources(builder, options, given, on_problem)
  for name, option in pairs(options) do
    if option.is_source and given[name] then
      given[name] = nested_source.resolve_source(builder.connections, builder.reach, given[name], function(message)
        on_problem(name, ("%s: %s"):format(name, message))
      end)
    end
  end
end

local function resolve_step_options(builder, step)
  if step.fn then return end
  local problems_before = #builder.problems
  local declaration = step.side or step.transform
  local given = {}
  for name, value in pairs(step.given) do
    if not COMMON_STEP_KEYS[name] or (declaration.options or {})[name] then given[name] = value end
  end
  given[1] = nil
  local function on_problem(option, message)
    builder:add_problem(("%s: %s"):format(step.name, message), step.index, option)
  end
  local options = declaration.options or {}
  local is_conn_unknown
  given, is_conn_unknown = named_connections.merge(builder.connections, as_connector_step(step), given, builder.reach,
    on_problem)
  if #builder.problems > problems_before then return end
  if is_conn_unknown then options = option_validation.without_required(options) end
  step.options = option_validation.resolve_options(options, given, on_problem)
  resolve_nested_sources(builder, options, step.options, on_problem)
  if step.role ~= "transform" or #builder.problems > problems_before then return end
  if not external_step.is_native(step) then
    local message = step.transform.check and step.transform.check(step.options)
    return message and on_problem(nil, message)
  end
  local compiled_steps, message = record.engine():steps { M.to_engine_step(step) }
  if not compiled_steps then builder:add_problem((message:gsub("^step 1, ", "")), step.index) end
end

local function resolve_workflow_fields(builder, content)
  local given_fields = {}
  for name, value in pairs(content) do
    if type(name) ~= "number" then given_fields[name] = value end
  end
  builder.root = {}
  return option_validation.resolve_options(WORKFLOW_FIELDS, given_fields,
    function(option, message) builder:add_problem(message, option) end)
end

-- Passes the declared types to the sources that detect the format of text, or the text 1.250 could arrive as "1250".
-- `exec` needs them so that a program does not calculate with a decimal as a float.
local function declare_step_types(steps, schema)
  for _, step in ipairs(steps) do
    if step.role == "source" and (step.side.options or {}).types == format_detection.options.types then
      local types <const> = {}
      for field, column in pairs(schema_flow.declarations_at(step, steps, schema)) do
        types[field] = declared_types.cast_type(column) or "text"
      end
      step.options.declared = types
    elseif step.kind == "exec" then
      step.options.declared = schema_flow.declarations_at(step, steps, schema)
    end
  end
end

--- Builds the plan of a definition. It reports all problems, not just the first.
---@param definition myco.workflow.definition
---@param connections myco.workflow.connections? The connections that the workflow may use.
---@param access_level "connections"|"any"|nil What a published workflow may access: named connections, or anything.
---@return myco.workflow.plan? plan
---@return myco.workflow.problem[]? problems Sorted by line.
---@return myco.workflow.step[]? steps If there are problems, the steps that could be read.
function M.build(definition, connections, access_level)
  local content = definition.content
  local builder = setmetatable({
    definition = definition, problems = {}, steps = {}, by_name = {}, root = {}, connections = connections or {},
    reach = access_level,
  }, PlanBuilder)
  local fields = resolve_workflow_fields(builder, content)
  local schema <const> = fields.schema and declared_types.read_schema(fields.schema, function(key, message)
    builder:add_problem("schema: " .. message, "schema", key)
  end)
  if fields.steps then builder.root = { "steps" } end
  for index, given in ipairs(fields.steps or content) do
    local step = read_step(builder, index, given)
    if step then
      assign_unique_name(builder, step)
      builder.steps[#builder.steps + 1] = step
    end
  end
  if #builder.problems == 0 or #builder.steps > 0 then step_graph.link_steps(builder) end
  for _, step in ipairs(builder.steps) do resolve_step_options(builder, step) end
  local function add_step_problem(step, message) builder:add_problem(message, step.index) end
  if fields.on then cluster_data.check_for_daemons(builder.steps, add_step_problem) end
  if not definition.is_unchecked then cluster_data.check_system_state(builder.steps, add_step_problem) end
  if #builder.problems == 0 then step_graph.report_problems(builder) end
  for _, step in ipairs(#builder.problems == 0 and builder.steps or {}) do
    local invalid_option, problem = nil, nil
    if step.side and step.side.check then invalid_option, problem = step.side.check(step) end
    if problem then builder:add_problem(("%s: %s"):format(step.name, problem), step.index, invalid_option) end
  end
  local is_valid, message = cron_schedule.check(fields.schedule)
  if not is_valid then builder:add_problem("schedule: " .. message, "schedule") end
  if #builder.problems > 0 then return nil, definition_load.sort_problems(builder.problems), builder.steps end
  if schema then declare_step_types(builder.steps, schema) end
  return {
    name = fields.name or definition.name, doc = fields.doc, schedule = fields.schedule, examples = fields.examples,
    failures = fields.failures, on = fields.on, schema = schema, definition = definition, steps = builder.steps,
  }
end

--- Returns "machine" if a source reads machine-local data, or "program" and the step if a source belongs to the host.
---@param plan myco.workflow.plan
---@return "machine"|"program"|nil
---@return myco.workflow.step?
function M.source_locality(plan)
  local locality
  for _, step in ipairs(plan.steps) do
    local source_locality = step.role == "source" and step.side.near
    if source_locality == "program" then return source_locality, step end
    locality = source_locality or locality
  end
  return locality
end

--- Returns true if a plan has a source that listens for incoming data. Such a source needs a buffer.
---@param plan myco.workflow.plan
---@return boolean
function M.has_listening_source(plan)
  for _, step in ipairs(plan.steps) do
    if step.role == "source" and step.side.listens then return true end
  end
  return false
end

--- Lists the streams and septa that a plan writes ("streams/orders", "septa/users") and reads ("from streams/orders").
---@param plan myco.workflow.plan
---@return string[]
function M.cluster_resources(plan)
  local resources = {}
  for _, step in ipairs(plan.steps) do
    local side = step.role == "destination" and step.side
    if side and side.into and not step.options.here then resources[#resources + 1] = side.into(step.options) end
  end
  return cluster_data.add_read(plan.steps, resources)
end

--- Returns the plan of a file, or prints its problems to standard error and returns nil.
---@param file string
---@param connections myco.workflow.connections? The connections that the workflow may use.
---@return myco.workflow.plan?
function M.load_or_print_errors(file, connections)
  local definition, message = definition_load.read(file)
  local plan, problems
  if definition then plan, problems = M.build(definition, connections) end
  for _, problem in ipairs(problems or {}) do
    io.stderr:write(text.printable(("%s: %s"):format(problem.where, problem.message)), "\n")
  end
  if message then io.stderr:write("mycorrizal: ", text.printable(message), "\n") end
  return plan
end

---@class myco.workflow.validation
---@field plan myco.workflow.plan? nil if there are problems.
---@field problems { where: string, line: integer?, message: string }[] Sorted by line.
---@field definition myco.workflow.definition? nil if the text cannot be evaluated.
---@field steps myco.workflow.step[] The steps that could be read.

-- Builds a problem, and extracts the line number from a location such as "orders.lua:3" if it has one.
local function new_problem(where, message)
  return { where = where, line = math.tointeger(tonumber(where:match ":(%d+)$")), message = message }
end

-- Converts an error from evaluating the definition into a problem. Lua's own messages start with the location.
local function problem_from_error(file, message)
  local location, detail = message:match "^(.-:%d+): (.*)$"
  if location and location:sub(1, #file) == file then return new_problem(location, detail) end
  return new_problem(file, message:sub(1, #file + 2) == file .. ": " and message:sub(#file + 3) or message)
end

--- Validates a definition before it is published, independently of any node's connections.
---@param file string The file name.
---@param source string
---@return myco.workflow.validation
function M.check_source(file, source)
  local definition, message = definition_load.parse(file, source)
  if not definition then return { problems = { problem_from_error(file, message --[[@as string]]) }, steps = {} } end
  local plan, problems, steps = M.build(definition, named_connections.UNKNOWN, "any")
  if plan then return { plan = plan, problems = {}, definition = definition, steps = plan.steps } end
  local located_problems = {}
  for i, problem in ipairs(problems --[[@as myco.workflow.problem[] ]]) do
    located_problems[i] = new_problem(problem.where, problem.message)
  end
  return { problems = located_problems, definition = definition, steps = steps }
end

---@param problems { where: string, message: string }[]
---@return string
function M.format_problems(problems)
  local lines = {}
  for i, problem in ipairs(problems) do lines[i] = ("%s: %s"):format(problem.where, problem.message) end
  return table.concat(lines, "\n")
end

return M
