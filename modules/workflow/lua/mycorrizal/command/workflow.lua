-- The `pulse workflow` commands that list, inspect, start and stop workflows.

local loop <const> = require "mycorrizal.io.loop"
local run_on_node <const> = require "mycorrizal.command.run_on_node"
local text <const> = require "mycorrizal.text"
local workflow_location <const> = require "mycorrizal.command.workflow_location"

local JSON <const> = require("mycorrizal.command.flags").json
local NAME_ARGS <const> = { { "name", names = "workflows" } }
local NOT_FOUND_MESSAGE <const> = "the workflow does not exist"

local function workflow_not_found_error(name)
  local error_format <const> = "workflow %s does not exist; publish it with `pulse workflow apply`, or list it in the "
    .. "node's configuration, as in workflows = { \"orders.lua\" }"
  return nil, error_format:format(name), "ENOTFOUND"
end

local function format_lag(lag)
  return lag and text.show_count(lag) or "-"
end

-- Returns the text of the `reason` column. While a workflow waits for its schedule, its message is the cron expression.
local function state_reason(item)
  if item.waiting_for ~= "schedule" then return item.message or "" end
  return ("waiting for the next scheduled run (%s)"):format(item.message)
end

-- ── Client side: all nodes ──

-- Lists one row per workflow, including workflows that run on daemons or do not run yet.
local function list_cluster_wide(context, flags)
  local result, message, code = run_on_node(context.client, { name = "workflow list", args = {}, flags = flags })
  if not result then return nil, message, code end
  local rows = {}
  for i, item in ipairs(result.value) do
    local host_names = table.move(item.daemons, 1, #item.daemons, #item.nodes + 1, { table.unpack(item.nodes) })
    rows[i] = {
      workflow = item.name, state = item.state, on = host_names[1] and table.concat(host_names, ",") or "-",
      version = item.version or "-", records = item.records, failed = item.failed,
      ["records/s"] = text.show_count(item.rate or 0), ["lag"] = format_lag(item.lag), reason = state_reason(item),
    }
  end
  return {
    value = result.value, rows = rows,
    columns = { "workflow", "state", "on", "version", "records", "failed", "records/s", "lag", "reason" },
  }
end

-- Appends one entry for each workflow that runs on daemons, or is published and runs nowhere.
local function add_unlisted_workflows(context, items)
  local result, message, code = run_on_node(context.client, {
    name = "workflow list", args = {}, flags = { all = true },
  })
  if not result then return nil, message, code end
  for _, row in ipairs(result.value) do
    if row.daemons[1] or not row.nodes[1] then
      local item = { node = table.concat(row.daemons, ",") }
      for name, value in pairs(row) do item[name] = value end
      items[#items + 1] = item
    end
  end
  return true
end

local function list_workflows(context, _, flags)
  if flags.all then return list_cluster_wide(context, flags) end
  local targets <close> = require("pulse.node_targets").new(context.client)
  local workflow_entries, unreachable, code = workflow_location.list_on_all_nodes(targets)
  if not workflow_entries then return nil, unreachable, code end
  local items, rows = {}, {}
  for i, entry in ipairs(workflow_entries) do items[i] = entry.item end
  local notes = { unreachable[1] and "no response from: " .. table.concat(unreachable, ", ") or nil }
  local ok, message = add_unlisted_workflows(context, items)
  if not ok then notes[#notes + 1] = "cannot list the workflows of daemons: " .. message end
  for i, item in ipairs(items) do
    rows[i] = {
      workflow = item.name, state = item.state, node = item.node ~= "" and item.node or "-", records = item.records,
      written = item.written, failed = item.failed, ["lag"] = format_lag(item.lag), reason = state_reason(item),
    }
  end
  return {
    value = items, rows = rows,
    columns = { "workflow", "state", "node", "records", "written", "failed", "lag", "reason" },
    head = notes[1] and table.concat(notes, "\n"),
  }
end

local function list_workflows_on_node(context, _, flags)
  if not flags.all then return { value = context.node.workflows and context.node.workflows:list() or {} } end
  -- The module is loaded here, on first use, because it is rarely needed.
  local cluster_listing = require("mycorrizal.workflow.cli.list_all").for_node(context.node)
  local rows, message, code = cluster_listing:current_rows(context.stays)
  if not rows then return nil, message, code end
  return { value = rows }
end

local function new_supervisor_command_handler(verb, argument)
  return function(context, args)
    if not context.node.workflows then return workflow_not_found_error(args.name) end
    local reply, message, code = context.node.workflows:send_command(verb, args.name, argument)
    if code == "ENOTFOUND" then return { missing = message } end
    if not reply then return nil, message, code end
    return { value = type(reply) == "table" and reply or { done = true }, text = "" }
  end
end

local FROM_DESCRIPTIONS <const> = { start = "from the beginning", now = "with new records only" }

-- Parses --from. Returns "start", "now", a time in ms, or nil to resume from the saved position.
local function parse_from_flag(from)
  if from == nil or FROM_DESCRIPTIONS[from] then return from end
  local time_ms, message, code = text.parse_time(from, loop.wall_ms())
  if time_ms then return time_ms end
  return nil, ("--from must be start, now or a time: %s"):format(message), code
end

local function restart_workflow(context, args, flags)
  local start_from, message, code = parse_from_flag(flags.from)
  if message then return nil, message, code end
  if flags.resync and start_from then return nil, "--resync cannot be combined with --from", "EINVAL" end
  if flags.resync then return new_supervisor_command_handler("resync", flags.resync)(context, args) end
  return new_supervisor_command_handler("restart", start_from)(context, args)
end

local restart_on_owner_node <const> = workflow_location.route_to_workflow_node "workflow restart"

local function restart_if_confirmed(context, args, flags)
  local start_from, message, code = parse_from_flag(flags.from)
  if message then return nil, message, code end
  if not start_from or flags.yes then return restart_on_owner_node(context, args, flags) end
  local from_description = FROM_DESCRIPTIONS[start_from]
    or ("from its position at %s"):format(text.show_time(start_from --[[@as integer]]))
  return nil, ("this discards the saved position of workflow %s, and restarts it %s. Pass --yes to confirm"):format(
    args.name, from_description), "EBUSY"
end

local fetch_status <const> = new_supervisor_command_handler "show"

local function format_log(lines)
  local log_lines = {}
  for i, line in ipairs(lines) do
    log_lines[i] = ("%s %-5s %s\n"):format(text.show_time(line.time_ms), line.level, line.text)
  end
  return table.concat(log_lines)
end

-- Formats a table with one row per step: records received, sent and failed, and the time spent.
local function format_steps(steps)
  local rows, widths, lines = { { "", "step", "in", "out", "failed", "time" } }, {}, {}
  for i, step in ipairs(steps) do
    rows[i + 1] = {
      step.role, step.name == step.kind and step.name or ("%s (%s)"):format(step.name, step.kind),
      step.role == "source" and "-" or tostring(step.received), tostring(step.sent), tostring(step.failed),
      text.show_duration(step.took_ms),
    }
  end
  for _, row in ipairs(rows) do
    for i, cell in ipairs(row) do widths[i] = math.max(widths[i] or 0, utf8.len(cell) or #cell) end
  end
  widths[1] = 9 -- aligns with the lines that show_workflow() prints above
  for i, row in ipairs(rows) do
    for column, cell in ipairs(row) do row[column] = text.pad(cell, widths[column]) end
    lines[i] = table.concat(row, "  "):gsub(" +$", "")
  end
  return table.concat(lines, "\n")
end

local function show_workflow(context, args)
  local reply, message, code = fetch_status(context, args)
  if not reply or reply.missing then return reply, message, code end
  local status = reply.value
  local lines = {
    status.waiting_for and ("%s is %s"):format(status.name, state_reason(status))
      or ("%s is %s%s"):format(status.name, status.state, status.message and ": " .. status.message or ""),
    status.doc,
    ("file       %s"):format(status.file),
    ("node       %s"):format(status.node ~= "" and status.node or "none"),
    ("records    %d read, %d written, %d failed, lag %s"):format(
      status.records, status.written, status.failed, format_lag(status.lag)),
  }
  local buffer = status.buffer
  if buffer then
    lines[#lines + 1] = ("buffer     %sB used, %sB free; %d records were lost before they reached the buffer"):format(
      text.show_count(buffer.used, 1024), text.show_count(math.max(buffer.limit - buffer.used, 0), 1024), buffer.lost)
  end
  for _, external_resource in ipairs(status.leaves or {}) do lines[#lines + 1] = "cleanup    " .. external_resource end
  if not status.doc then table.remove(lines, 2) end
  if status.steps[1] then lines[#lines + 1] = format_steps(status.steps) end
  reply.text = table.concat(lines, "\n") .. "\n"
  return reply
end

local function show_log(context, args, flags)
  local reply, message, code = fetch_status(context, args)
  if not reply or reply.missing then return reply, message, code end
  local log_entries = reply.value.log
  local line_count = flags.lines or 50
  local last_lines = table.move(log_entries, math.max(1, #log_entries - line_count + 1), #log_entries, 1, {})
  return { value = last_lines, text = format_log(last_lines) }
end

---@type myco.command[]
return {
  {
    name = "workflow list", summary = "Lists the workflows, where they run, and their progress.",
    doc = "A workflow that runs on cluster nodes has one row per node. A workflow that runs elsewhere, or is not "
      .. "running, has a single row. The column LAG is the input that has not been delivered yet, in records or bytes, "
      .. "depending on the source.",
    args = {}, client = list_workflows, run = list_workflows_on_node,
    flags = {
      json = JSON,
      all = { false, "Print one row per workflow, with its version and its totals over all nodes and daemons." },
    },
    quotes_records = true,
  },
  {
    name = "workflow show", summary = "Shows the state of a workflow and the statistics of each step.",
    doc = "The time column shows the time spent in each step. For a source, this time includes waiting for records to "
      .. "arrive. For a destination, this time includes waiting for writes to be confirmed.",
    args = NAME_ARGS, flags = { json = JSON, daemon = workflow_location.DAEMON_FLAG }, missing = NOT_FOUND_MESSAGE,
    client = workflow_location.route_to_workflow_node "workflow show",
    run = workflow_location.with_daemon_fallback("workflow show", show_workflow),
    quotes_records = "name",
  },
  {
    name = "workflow start", summary = "Starts a workflow that is stopped, paused or finished.",
    args = NAME_ARGS, flags = { json = JSON }, missing = NOT_FOUND_MESSAGE,
    client = workflow_location.route_to_workflow_node "workflow start",
    run = workflow_location.with_daemon_fan_out("workflow start", new_supervisor_command_handler "start"),
  },
  {
    name = "workflow restart", summary = "Restarts a workflow, optionally from another position.",
    doc = "The workflow resumes from its saved position, unless you pass --from. If you choose an earlier position, "
      .. "the records after that position are delivered again. With `--from now`, all unread records are skipped. To "
      .. "list the times of the saved positions, to which you can rewind exactly, run `pulse workflow positions`.",
    args = NAME_ARGS, missing = NOT_FOUND_MESSAGE, client = restart_if_confirmed,
    run = workflow_location.with_daemon_fan_out("workflow restart", restart_workflow),
    flags = {
      json = JSON, from = {
        "start|now|TIME",
        "Position to restart from: the beginning (start), new records only (now), a time such as 2026-12-24T10:00:00Z, "
          .. "or an age such as 90m.",
      },
      resync = { "TABLE", "Copy this table of a synced database again. If the table is paused, it continues." },
      yes = { false, "Discard the saved position without asking for confirmation." },
    },
  },
  {
    name = "workflow stop", summary = "Stops a workflow on this node until you start it or the node restarts.",
    doc = "Records that were already read are delivered first, and the workflow's read position is saved. If another "
      .. "node is configured with the same workflow, that node takes over.",
    args = NAME_ARGS, flags = { json = JSON }, missing = NOT_FOUND_MESSAGE,
    run = workflow_location.without_daemon_fallback("workflow pause", new_supervisor_command_handler "stop"),
  },
  {
    name = "workflow pause", summary = "Pauses a workflow on all nodes, until it is started again.",
    doc = "A workflow that runs on daemons is paused on all connected daemons.",
    args = NAME_ARGS, flags = { json = JSON }, missing = NOT_FOUND_MESSAGE,
    client = workflow_location.route_to_workflow_node "workflow pause",
    run = workflow_location.with_daemon_fan_out("workflow pause", new_supervisor_command_handler "pause"),
  },
  {
    name = "workflow log", summary = "Prints the recent log lines of a workflow.",
    args = NAME_ARGS, missing = NOT_FOUND_MESSAGE, client = workflow_location.route_to_workflow_node "workflow log",
    run = workflow_location.with_daemon_fallback("workflow log", show_log),
    flags = {
      json = JSON, daemon = workflow_location.DAEMON_FLAG,
      lines = { "COUNT", "Number of lines to print. (default: 50)", integer = true },
    },
    quotes_records = "name",
  },
}
