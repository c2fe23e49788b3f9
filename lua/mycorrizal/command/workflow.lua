-- Commands about the workflows of a node.

local loop <const> = require "mycorrizal.io.loop"
local text <const> = require "mycorrizal.text"
local there <const> = require "mycorrizal.command.there"

local JSON <const> = require("mycorrizal.command.flags").json
local NAME <const> = { { "name", names = "workflows" } }
local MISSING <const> = "no workflow is called so"

local function no_workflow(name)
  local sentence <const> = "no workflow is called %s: `workflow apply` publishes one, or a configuration names it, as "
    .. 'in workflows = { "orders.lua" }'
  return nil, sentence:format(name), "ENOTFOUND"
end

local function to_come(lag)
  return lag and text.show_count(lag) or "-"
end

-- ── Of all nodes ──

-- Also those of daemons, and those that nobody runs yet.
local function list_all(context, flags)
  local result, message, code = there.ask(context.client, { name = "workflow list", args = {}, flags = flags })
  if not result then return nil, message, code end
  local rows = {}
  for i, item in ipairs(result.value) do
    local places = table.move(item.daemons, 1, #item.daemons, #item.nodes + 1, { table.unpack(item.nodes) })
    rows[i] = {
      workflow = item.name, state = item.state, on = places[1] and table.concat(places, ",") or "-",
      version = item.version or "-", records = item.records, failed = item.failed,
      ["a second"] = text.show_count(item.rate or 0), ["to come"] = to_come(item.lag), why = item.message or "",
    }
  end
  return {
    value = result.value, rows = rows,
    columns = { "workflow", "state", "on", "version", "records", "failed", "a second", "to come", "why" },
  }
end

local function list(context, _, flags)
  if flags.all then return list_all(context, flags) end
  local to <close> = require("pulse.targets").new(context.client)
  local found, silent, code = there.find_all(to)
  if not found then return nil, silent, code end
  local all, rows = {}, {}
  for i, each in ipairs(found) do
    local item = each.item
    all[i] = item
    rows[i] = {
      workflow = item.name, state = item.state, node = item.node ~= "" and item.node or "-", records = item.records,
      written = item.written, failed = item.failed, ["to come"] = to_come(item.lag), why = item.message or "",
    }
  end
  return {
    value = all, rows = rows,
    columns = { "workflow", "state", "node", "records", "written", "failed", "to come", "why" },
    head = silent[1] and "no answer: " .. table.concat(silent, ", ") or nil,
  }
end

-- ── Of this node ──

local function list_here(context, _, flags)
  if not flags.all then return { value = context.node.workflows and context.node.workflows:list() or {} } end
  local everywhere = require("mycorrizal.workflow.everywhere").of(context.node) -- now: few are asked
  local rows, message, code = everywhere:list(context.stays)
  if not rows then return nil, message, code end
  return { value = rows }
end

local function ask(verb, with)
  return function(context, args)
    if not context.node.workflows then return no_workflow(args.name) end
    local answer, message, code = context.node.workflows:ask(verb, args.name, with)
    if code == "ENOTFOUND" then return { missing = message } end
    if not answer then return nil, message, code end
    return { value = type(answer) == "table" and answer or { done = true }, text = "" }
  end
end

local BEGINS <const> = { start = "at the start", now = "with what comes from now on" }

-- "start", "now", or a time in ms; nil: where it was.
local function read_from(from)
  if from == nil or BEGINS[from] then return from end
  local time_ms, message, code = text.parse_time(from, loop.wall_ms())
  if time_ms then return time_ms end
  return nil, ("--from is start, now or a time; %s"):format(message), code
end

local function restart(context, args, flags)
  local from, message, code = read_from(flags.from)
  if message then return nil, message, code end
  return ask("restart", from)(context, args)
end

local restart_there <const> = there.run "workflow restart"

local function restart_if_so(context, args, flags)
  local from, message, code = read_from(flags.from)
  if message then return nil, message, code end
  if not from or flags.yes then return restart_there(context, args, flags) end
  local begins = BEGINS[from] or ("where it was at %s"):format(text.show_time(from --[[@as integer]]))
  return nil, ("that forgets where %s is, and begins %s. If so: --yes"):format(args.name, begins), "EBUSY"
end

local show_one <const> = ask "show"

local function log_text(lines)
  local out = {}
  for i, line in ipairs(lines) do
    out[i] = ("%s %-5s %s\n"):format(os.date("!%Y-%m-%dT%H:%M:%SZ", line.time_ms // 1000), line.level, line.text)
  end
  return table.concat(out)
end

-- A line for each step, in columns: what came to it, what left it, what failed there, and the time it took.
local function steps_text(steps)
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
  widths[1] = 9 -- as the lines above
  for i, row in ipairs(rows) do
    for column, cell in ipairs(row) do row[column] = text.pad(cell, widths[column]) end
    lines[i] = table.concat(row, "  "):gsub(" +$", "")
  end
  return table.concat(lines, "\n")
end

local function show(context, args)
  local answer, message, code = show_one(context, args)
  if not answer or answer.missing then return answer, message, code end
  local found = answer.value
  local lines = {
    ("%s is %s%s"):format(found.name, found.state, found.message and ": " .. found.message or ""), found.doc,
    ("file       %s"):format(found.file),
    ("node       %s"):format(found.node ~= "" and found.node or "none"),
    ("records    %d read, %d written, %d failed, %s to come"):format(
      found.records, found.written, found.failed, to_come(found.lag)),
  }
  local buffer = found.buffer
  if buffer then
    lines[#lines + 1] = ("buffer     %sB used, %sB left; %d records were lost before they came there"):format(
      text.show_count(buffer.used, 1024), text.show_count(math.max(buffer.limit - buffer.used, 0), 1024), buffer.lost)
  end
  for _, thing in ipairs(found.leaves or {}) do lines[#lines + 1] = "leaves     " .. thing end
  if not found.doc then table.remove(lines, 2) end
  if found.steps[1] then lines[#lines + 1] = steps_text(found.steps) end
  answer.text = table.concat(lines, "\n") .. "\n"
  return answer
end

local function log(context, args, flags)
  local answer, message, code = show_one(context, args)
  if not answer or answer.missing then return answer, message, code end
  local lines = answer.value.log
  local wanted = flags.lines or 50
  local last = table.move(lines, math.max(1, #lines - wanted + 1), #lines, 1, {})
  return { value = last, text = log_text(last) }
end

---@type myco.command[]
return {
  {
    name = "workflow list", summary = "Workflows of the cluster: where they run, and how far they are.",
    doc = "Nodes name them in their configurations. All nodes are asked.",
    args = {}, client = list, run = list_here,
    flags = { json = JSON, all = { false, "a row each, also of those that daemons run, or nobody yet" } },
  },
  {
    name = "workflow show", summary = "One workflow: how it is, and what each step did.",
    doc = "The time is what a step took: a source until its next records were there, a destination until it had them.",
    args = NAME, flags = { json = JSON, daemon = there.DAEMON }, missing = MISSING,
    client = there.run "workflow show", run = there.or_daemon("workflow show", show),
  },
  {
    name = "workflow start", summary = "Starts a workflow that was stopped, paused or has ended.",
    args = NAME, flags = { json = JSON }, missing = MISSING, client = there.run "workflow start",
    run = there.or_daemons("workflow start", ask "start"),
  },
  {
    name = "workflow restart", summary = "Ends a workflow where it runs, and starts it again.",
    doc = "It goes on where it was, unless --from says where to begin: then what it has read since comes again, or "
      .. "what came until now is left out. `workflow positions` has the times that are known exactly.",
    args = NAME, missing = MISSING, client = restart_if_so, run = there.or_daemons("workflow restart", restart),
    flags = {
      json = JSON, from = {
        "start|now|TIME", "at the start of its sources, with what comes from now on, or where it was then: "
          .. "2026-12-24T10:00:00Z, or how long ago: 90m",
      },
      yes = { false, "forget where it is" },
    },
  },
  {
    name = "workflow stop", summary = "Ends a workflow on this node, until it or the node is started.",
    doc = "What is under way arrives, and its position is stored. Another node that has it goes on.",
    args = NAME, flags = { json = JSON }, missing = MISSING, run = there.not_of_daemons("workflow pause", ask "stop"),
  },
  {
    name = "workflow pause", summary = "Ends a workflow on all nodes, until it is started.",
    doc = "One of daemons ends on all of them that are there.",
    args = NAME, flags = { json = JSON }, missing = MISSING, client = there.run "workflow pause",
    run = there.or_daemons("workflow pause", ask "pause"),
  },
  {
    name = "workflow log", summary = "The last lines that a workflow wrote.",
    args = NAME, missing = MISSING, client = there.run "workflow log", run = there.or_daemon("workflow log", log),
    flags = {
      json = JSON, daemon = there.DAEMON, lines = { "COUNT", "how many; default: 50", integer = true },
    },
  },
}
