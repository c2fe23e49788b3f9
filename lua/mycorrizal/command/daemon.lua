-- Commands about daemons: machines elsewhere that run workflows of this cluster.

local fleets <const> = require "mycorrizal.daemon.fleet"
local json <const> = require "mycorrizal.json"
local loop <const> = require "mycorrizal.io.loop"
local logs <const> = require "mycorrizal.daemon.log"
local task <const> = require "mycorrizal.task"
local text <const> = require "mycorrizal.text"
local there <const> = require "mycorrizal.command.there"

local JSON <const> = require("mycorrizal.command.flags").json
local LINES <const>, LINES_MAX <const> = 50, 1000
local LOG_EVERY <const>, LOOK_EVERY <const> = "200ms", "100ms"
local MISSING <const> = "there is no such daemon"

-- Calls act(fleet, args, flags); what is not there is said by exit status 1.
local function with(act)
  return function(context, args, flags)
    local fleet, message, code = fleets.open(context.node)
    local result
    if fleet then result, message, code = act(fleet, args, flags) end
    if not result and code == "ENOTFOUND" then return { missing = message } end
    return result, message, code
  end
end

local function time_text(ms) return os.date("!%Y-%m-%dT%H:%M:%SZ", ms // 1000) end

-- Until when it is let in by what it has; it renews that before.
local function ticket_text(daemon)
  if daemon.state == "revoked" then return "-" end
  return daemon.ticket_ends_ms and time_text(daemon.ticket_ends_ms) or "no end"
end

local function labels_text(labels)
  local words = {}
  for name, value in pairs(labels or {}) do words[#words + 1] = ("%s=%s"):format(name, value) end
  table.sort(words)
  return table.concat(words, ",")
end

-- What waits on a daemon for streams and septa of the cluster: how many records, and for how long the oldest has.
local function backlog_text(forwards)
  local records, oldest_ms = 0, nil
  for _, way in ipairs(forwards) do
    records = records + way.records
    if way.oldest_ms then oldest_ms = math.min(oldest_ms or way.oldest_ms, way.oldest_ms) end
  end
  if not oldest_ms then return "0" end
  local age = text.show_duration(math.max(0, loop.wall_ms() - oldest_ms))
  return ("%s, %s"):format(text.show_count(records), age)
end

local function list(fleet)
  local found, rows = fleet:list(), {}
  for i, daemon in ipairs(found) do
    local failed, to_come = 0, 0
    for _, workflow in ipairs(daemon.workflows) do
      failed, to_come = failed + (workflow.failed or 0), to_come + (workflow.lag or 0)
    end
    rows[i] = {
      daemon = daemon.name, state = daemon.state, seen = time_text(daemon.seen_ms),
      version = (daemon.version or "-") .. (daemon.is_older and " (old)" or ""), labels = labels_text(daemon.labels),
      workflows = #daemon.workflows,
      failed = failed, ["to come"] = text.show_count(to_come), backlog = backlog_text(daemon.forwards),
      ["ticket until"] = ticket_text(daemon),
    }
  end
  local columns = {
    "daemon", "state", "seen", "version", "labels", "workflows", "failed", "to come", "backlog", "ticket until",
  }
  return { value = found, rows = rows, columns = columns }
end

-- A line for each part of the cluster that it writes to, in columns.
local function forwards_text(forwards)
  local rows, widths, lines = { { "into", "records", "size", "oldest", "a second", "room", "" } }, {}, {}
  for i, way in ipairs(forwards) do
    local age_ms = way.oldest_ms and math.max(0, loop.wall_ms() - way.oldest_ms)
    rows[i + 1] = {
      way.into, text.show_count(way.records), text.show_count(way.bytes, 1024) .. "B",
      age_ms and text.show_duration(age_ms) or "-", text.show_count(way.rate), text.show_count(way.room, 1024) .. "B",
      way.message or "",
    }
  end
  for _, row in ipairs(rows) do
    for i, cell in ipairs(row) do widths[i] = math.max(widths[i] or 0, utf8.len(cell) or #cell) end
  end
  for i, row in ipairs(rows) do
    for column, cell in ipairs(row) do row[column] = text.pad(cell, widths[column]) end
    lines[i] = table.concat(row, "  "):gsub(" +$", "")
  end
  return table.concat(lines, "\n")
end

local function show(fleet, args)
  for _, daemon in ipairs(fleet:list()) do
    if daemon.name == args.name then
      local lines = {
        ("%s is %s"):format(daemon.name, daemon.state), ("seen       %s"):format(time_text(daemon.seen_ms)),
        ("version    %s"):format(daemon.version or "-"), ("labels     %s"):format(labels_text(daemon.labels)),
        ("ticket     until %s"):format(ticket_text(daemon)), ("calls      %s"):format(daemon.node or "-"),
      }
      for _, workflow in ipairs(daemon.workflows) do
        lines[#lines + 1] = ("workflow   %s, %s%s"):format(workflow.name, workflow.state,
          workflow.message and ": " .. workflow.message or "")
      end
      if daemon.forwards[1] then lines[#lines + 1] = forwards_text(daemon.forwards) end
      return { value = daemon, text = table.concat(lines, "\n") .. "\n" }
    end
  end
  return nil, ("there is no daemon %s"):format(args.name), "ENOTFOUND"
end

local function invite(fleet, _, flags)
  local labels = {}
  for word in (flags.labels or ""):gmatch "[^,]+" do
    local name, value = word:match "^([%w_.-]+)=(.+)$"
    if not name then return nil, ("'%s' is not a label: write KEY=VALUE"):format(word), "EINVAL" end
    labels[name] = value
  end
  local token, message, code = fleet:invite(labels, flags.uses or 1, flags.ttl or "1d")
  if not token then return nil, message, code end
  return { value = { token = token }, text = token .. "\n" }
end

local function revoke(fleet, args)
  local done, message, code = fleet:revoke(args.name)
  if not done then return nil, message, code end
  return { value = { revoked = args.name }, text = "" }
end

local function move(fleet, args, flags)
  local owner, message, code = fleet:move(args.name, args.daemon, flags.force)
  if not owner then return nil, message, code end
  local note = owner.to and ("%s goes to %s as soon as %s says how far it is\n"):format(
    args.name, owner.to, owner.daemon) or ""
  return { value = { name = args.name, daemon = args.daemon, has_moved = owner.daemon == args.daemon }, text = note }
end

-- ── As it goes ──

local function line_of(about)
  local records, failed, rate, to_come = 0, 0, 0, 0
  for _, workflow in ipairs(about.workflows) do
    records, failed = records + (workflow.records or 0), failed + (workflow.failed or 0)
    rate, to_come = rate + (workflow.rate or 0), to_come + (workflow.lag or 0)
  end
  return ("%s  %d workflows, %s records, %s/s, %d failed, %s to come"):format(time_text(loop.wall_ms()),
    #about.workflows, text.show_count(records), text.show_count(rate), failed, text.show_count(to_come))
end

-- The daemon's own part. Of what changes all the time, as its memory does, each word has the newest.
local function follow_here(context, flags)
  local link <const> = context.node.modules.daemon.handle --[[@as myco.daemon.link]]
  local ends_ms <const> = flags["for"] and loop.now_ms() + text.duration_ms(flags["for"]) or math.huge
  local last
  repeat
    local about <const> = link:about()
    local said <const> = json.encode { about.workflows, about.failed }
    if said ~= last then context.emit(about) end
    last = said
    task.sleep(LOOK_EVERY)
  until loop.now_ms() >= ends_ms
  return { items = true }
end

local function follow(context, args, flags)
  if context.node.modules.daemon then return follow_here(context, flags) end
  return there.ask_daemon(context, args.name, { what = "daemon follow", args = args, flags = flags })
end

local function show_following(context, args, flags)
  return there.ask(context.client, { name = "daemon follow", args = args, flags = flags, limit = 0 }, function(about)
    context.show(about, line_of(about))
  end)
end

-- ── Its log ──

-- The daemon's own part.
local function log_here(context, flags)
  local found, from = logs.last(context.node, math.min(flags.lines or LINES, LINES_MAX))
  for _, line in ipairs(found) do context.emit(line) end
  while flags.follow do
    task.sleep(LOG_EVERY)
    for _, line in ipairs(context.node:inspect(("log:%d"):format(from)) or {}) do
      from = line.sequence + 1
      context.emit(line)
    end
  end
  return { items = true }
end

local function log(context, args, flags)
  if context.node.modules.daemon then return log_here(context, flags) end
  return there.ask_daemon(context, args.name, { what = "daemon log", args = args, flags = flags })
end

local function log_text(line)
  return ("%s.%03d  %-5s  %s: %s  %s"):format(os.date("!%Y-%m-%dT%H:%M:%S", line.time_ms // 1000), line.time_ms % 1000,
    line.level, line.kind, line.text, line.fields)
end

local function show_log(context, args, flags)
  local request = { name = "daemon log", args = args, flags = flags, limit = flags.follow and 0 or 60 }
  return there.ask(context.client, request, function(line) context.show(line, log_text(line)) end)
end

---@type myco.command[]
return {
  {
    name = "daemon list", summary = "Machines elsewhere that run workflows of this cluster, and how they are.",
    args = {}, flags = { json = JSON }, run = with(list),
  },
  {
    name = "daemon show", summary = "How a daemon is, what it runs, and what waits there for the cluster.",
    doc = "As it said itself last: when it is away, that was before.",
    args = { { "name", names = "daemons" } }, flags = { json = JSON }, missing = MISSING, run = with(show),
  },
  {
    name = "daemon invite", summary = "Writes a token by which a machine becomes a daemon of this cluster.",
    doc = "There: mycorrizal run --control https://NODE --token TOKEN", secret = "token", args = {},
    flags = {
      json = JSON, labels = { "KEY=VALUE,…", "that it gets: workflows say by them where they run" },
      uses = { "N", "for how many machines; default: 1", integer = true },
      ttl = { "DURATION", "how long it is good; default: 1d", duration = true },
    },
    run = with(invite),
  },
  {
    name = "daemon log", summary = "The last lines that a daemon wrote, also those of its workflows.",
    doc = "Its owner may keep them there. Ctrl-C ends --follow.",
    args = { { "name", names = "daemons" } }, missing = MISSING,
    flags = {
      json = { false, "as JSON, a line each" }, lines = { "COUNT", "how many; default: 50", integer = true },
      follow = { false, "goes on with what comes" },
    },
    limit = 0, client = show_log, run = log,
  },
  {
    name = "daemon follow", summary = "How a daemon is, and its workflows, again whenever that changes.",
    doc = "Ctrl-C ends it.", args = { { "name", names = "daemons" } }, missing = MISSING,
    flags = {
      json = { false, "as JSON, a line each" }, ["for"] = { "TIME", "until then; default: on and on", duration = true },
    },
    limit = 0, client = show_following, run = follow,
  },
  {
    name = "daemon revoke", summary = "Lets a daemon in no more.",
    doc = "What it runs goes on there until somebody ends it on that machine.",
    args = { { "name", names = "daemons" } }, flags = { json = JSON }, missing = MISSING, run = with(revoke),
  },
  {
    name = "workflow move", summary = "Gives a workflow that only one daemon runs to another one.",
    doc = "Who has it ends it, and says how far it is; by force it goes on where that one was when it said so last.",
    args = { { "name", names = "workflows" }, { "daemon" } }, missing = MISSING, run = with(move),
    flags = { json = JSON, force = { false, "without waiting for who has it: that one is lost" } },
  },
}
