-- The thread on which a node performs dry runs. node_requests.lua starts it, and exchanges these messages with it:
--
--     receives   a myco.workflow.dry_run_request, or { verb = "leave" }
--     sends      { id =, answer = { records =, messages =, errors =, ok = } } or { id =, message =, code = }

local authorize <const> = require "mycorrizal.workflow.dry_run.authorize"
local definition_load <const> = require "mycorrizal.workflow.definition.load"
local definition_plan <const> = require "mycorrizal.workflow.definition.plan"
local dry_run_limits <const> = require "mycorrizal.workflow.dry_run.limits"
local named_connections <const> = require "mycorrizal.workflow.definition.named_connections"
local node_module <const> = require "mycorrizal.node"
local redact <const> = require "mycorrizal.util.redact"
local run <const> = require "mycorrizal.workflow.dry_run.run"
local task <const> = require "mycorrizal.task"

local function read_plan(request)
  local definition, message, code = definition_load.parse(request.file, request.source, request.directory)
  if not definition then return nil, message, code end
  -- Test records replace the sources and destinations, so any connection name is accepted.
  local connections <const> = request.given and named_connections.UNKNOWN or request.connections
  local plan, problems = definition_plan.build(definition, connections, request.given and "any" or request.reach)
  if plan then return plan end
  return nil, definition_plan.format_problems(problems --[[@as myco.workflow.problem[] ]]), "EINVAL"
end

local function perform_dry_run(node, request)
  local plan, message, code = read_plan(request)
  if not plan then return nil, message, code end
  local is_allowed <const>, refusal, refusal_code = authorize(node, plan, request)
  if not is_allowed then return nil, refusal, refusal_code end
  local records, messages, errors, has_source = {}, {}, {}, false
  local options <const> = {
    records = request.records, size_max = request.size_max, given = request.given, failed = request.failed,
    limits = { batch_ms = dry_run_limits.LUA_BATCH_MS_MAX }, node = node,
    log = function(line) messages[#messages + 1] = redact.text(line) end,
  }
  for _, step in ipairs(plan.steps) do
    if step.role == "source" and (not request.failed or request.failed.source == step.name) then
      local traces, err = run.run_source(plan, step, options)
      has_source, err = true, redact.text(err)
      table.move(traces or {}, 1, #(traces or {}), #records + 1, records)
      messages[#messages + 1], errors[#errors + 1] = err, err
    end
  end
  if request.failed and not has_source then
    return nil, ("the workflow no longer has a source named %s"):format(request.failed.source), "ENOTFOUND"
  end
  return { records = records, messages = messages, errors = errors, ok = errors[1] == nil }
end

return function(handle, send, finish)
  local node <const> = node_module.new(handle, false)
  return function(request)
    if request.verb == "leave" then return finish() end
    task.start(function()
      local ok, result, message, code = xpcall(perform_dry_run, debug.traceback, node, request)
      if not ok then result, message, code = nil, result, "ELUA" end
      send { id = request.id, answer = result, message = redact.text(message), code = code }
    end)
  end
end
