-- The commands that show real records: `workflow tap` for a running workflow, and `workflow try` for a dry run.

local daemon_registry <const> = require "mycorrizal.fleet.daemon_registry"
local definition_load <const> = require "mycorrizal.workflow.definition.load"
local dry_run_limits <const> = require "mycorrizal.workflow.dry_run.limits"
local run_on_node <const> = require "mycorrizal.command.run_on_node"
local wait_for_wake <const> = require "mycorrizal.util.wait_for_wake"
local workflow_dry_run <const> = require "mycorrizal.command.workflow_dry_run"
local workflow_location <const> = require "mycorrizal.command.workflow_location"
local format_record_trace <const> = require("mycorrizal.workflow.cli.try").format_trace

local JSON <const> = require("mycorrizal.command.flags").json
local RECORDS_DEFAULT <const> = 10
local COUNTERS_INTERVAL_MS <const> = 1000

local function find_step(status, name_or_number)
  local names = {}
  for i, step in ipairs(status.steps) do
    if name_or_number == step.name or tonumber(name_or_number) == i then return step.name end
    names[i] = step.name
  end
  return nil, ("workflow %s has no step '%s'; its steps are %s")
    :format(status.name, name_or_number, table.concat(names, ", ")), "EINVAL"
end

-- Reduces a record's trace to the input and output of one step. Returns nil if the record did not reach that step.
local function trace_of_step(trace, step)
  for i, snapshot in ipairs(trace.steps) do
    if snapshot.step == step then
      local before_and_after = { trace.steps[i - 1] or snapshot, i > 1 and snapshot or nil }
      return { source = trace.source, record = trace.record, steps = before_and_after }
    end
  end
end

-- Returns the workflow's state and step counters, or nil if the workflow is no longer on this node.
local function read_step_counters(node, name)
  local status = workflow_location.local_status(node, name)
  return status and { numbers = { state = status.state, steps = status.steps, connections = status.connections } }
end

local function tap_workflow(context, args, flags)
  local node, name = context.node, args.name
  local status = workflow_location.local_status(node, name)
  if not status then return { missing = ("workflow %s does not exist"):format(name) } end
  local step, message, code
  if flags.step then
    step, message, code = find_step(status, flags.step)
    if not step then return nil, message, code end
  end
  local records_left, waiter <const> = flags.records or math.huge, {}
  local subscription <close>, err, err_code = node.workflows:sample_records(name, function(trace)
    trace = step and trace_of_step(trace, step) or not step and trace or nil
    if not trace or records_left == 0 then return end
    records_left = records_left - 1
    context.emit(trace)
    if records_left == 0 and waiter.wake then waiter.wake() end
  end)
  if not subscription then return nil, err, err_code end
  while records_left > 0 do
    local counters = read_step_counters(node, name)
    if not counters then return { missing = name .. " is no longer running on this node" } end
    if flags.numbers then context.emit(counters) end
    wait_for_wake(waiter, COUNTERS_INTERVAL_MS)
  end
  return { items = true }
end

local function format_tap_item(item)
  if not item.numbers then return format_record_trace(item) end
  local count_texts = {}
  for i, step in ipairs(item.numbers.steps) do count_texts[i] = ("%s %d"):format(step.name, step.sent) end
  return ("%s: %s"):format(item.numbers.state, table.concat(count_texts, ", "))
end

local function try_workflow(context, args, flags)
  local request, message, code = workflow_dry_run.request_for_target(context.node, args.path)
  if not request then return code == "ENOTFOUND" and { missing = message } or nil, message, code end
  request.given = flags.given
  request.records = math.max(1, math.min(flags.records or RECORDS_DEFAULT, dry_run_limits.RECORDS_MAX))
  return workflow_dry_run.run(context, request)
end

-- Performs a dry run on this node, or on a matching daemon if the definition selects daemons by label (`on`).
local function try_on_node_or_daemon(context, args, flags)
  local file, source = args.path:match "^([^\n/]+%.%a+)\n(.*)$"
  if not flags.daemon and not flags.given and source and not context.node.modules.daemon then
    local definition = definition_load.parse(file, source)
    local labels = definition and definition.content.on
    local registry, message, code = nil, nil, nil
    if type(labels) == "table" then registry, message, code = daemon_registry.open(context.node) end
    if message then return nil, message, code end
    flags.daemon = registry and registry:find_daemon(labels)
    if registry and not flags.daemon then
      return nil, "cannot test the workflow: no daemon has the labels that it requires", "EUNAVAILABLE"
    end
  end
  return workflow_location.with_daemon_fallback("workflow try", try_workflow)(context, args, flags)
end

-- Sends a dry run of a definition to the connected node, or else to the first other node that permits dry runs.
local function try_on_any_node(context, args, flags)
  if not args.path:find("\n", 1, true) then
    return workflow_location.route_to_workflow_node "workflow try" (context, args, flags)
  end
  local request = { name = "workflow try", args = args, flags = flags, limit = 75 }
  local result, message, code = run_on_node(context.client, request)
  if code ~= "ENOTSUP" then return result, message, code end
  local targets <close> = require("pulse.node_targets").new(context.client)
  for _, member in ipairs(targets:find "all" or {}) do
    local client = not member.self and targets:connect(member)
    local err, err_code
    if client then result, err, err_code = run_on_node(client, request) end
    if client and err_code ~= "ENOTSUP" then return result, err, err_code end
  end
  return nil, message, code
end

---@type myco.command[]
return {
  {
    name = "workflow tap", summary = "Shows a live sample of a workflow's records after each step.",
    doc = "The command shows at most ten records per second, and does not slow "
      .. "down the workflow. Press Ctrl-C to stop.",
    args = { { "name", names = "workflows" } },
    flags = {
      json = { false, "Print one JSON object per line." },
      records = { "N", "Exit after this many records.", integer = true },
      step = { "STEP", "Show only the input and output of this step, given by name or number." },
      daemon = workflow_location.DAEMON_FLAG,
      numbers = { false, "Also print the record count of each step, once per second." },
    },
    missing = "the workflow does not exist", limit = 0,
    client = workflow_location.route_to_workflow_node("workflow tap", format_tap_item, 0),
    run = workflow_location.with_daemon_fallback("workflow tap", tap_workflow),
  },
  {
    name = "workflow try", summary = "Tests a workflow on real records, without writing anything.",
    doc = "The command shows each record before and after each step. The test runs on the node or daemon that would "
      .. "run the workflow. It reads the sources from the beginning, and does not change their stored positions. The "
      .. "exit status is 1 if a source cannot be read, or if a destination is unavailable or would reject every "
      .. "record.",
    args = { { "path", "Name of a workflow, or a workflow definition file.", names = "workflows", definition = true } },
    flags = {
      json = JSON, records = { "N", "Number of records to read from each source. (default: 10)", integer = true },
      daemon = workflow_location.DAEMON_FLAG,
      given = {
        "FILE", "Records to use as the test input instead of reading the workflow's sources. On the command line, name "
          .. "a JSON Lines file. In the HTTP API, pass an array of records.", lines = true,
      },
    },
    missing = "the workflow does not exist", limit = 75, client = try_on_any_node, run = try_on_node_or_daemon,
  },
}
