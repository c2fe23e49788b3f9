-- The `pulse daemon` commands and `pulse workflow move`. Daemons are remote machines that run the cluster's workflows.

local daemon_registry <const> = require "mycorrizal.fleet.daemon_registry"
local enrolment <const> = require "mycorrizal.fleet.enrolment"
local invitations <const> = require "mycorrizal.fleet.invitations"
local json <const> = require "mycorrizal.json"
local log <const> = require "mycorrizal.daemon.log"
local loop <const> = require "mycorrizal.io.loop"
local run_on_node <const> = require "mycorrizal.command.run_on_node"
local task <const> = require "mycorrizal.task"
local text <const> = require "mycorrizal.text"
local workflow_location <const> = require "mycorrizal.command.workflow_location"

local JSON_FLAG <const> = require("mycorrizal.command.flags").json
local DEFAULT_LOG_LINES <const>, LOG_LINES_MAX <const> = 50, 1000
local LOG_POLL_INTERVAL <const>, STATUS_POLL_INTERVAL <const> = "200ms", "100ms"
local NOT_FOUND_MESSAGE <const> = "the daemon does not exist"

-- Returns a command handler that calls `operation` with the daemon registry. ENOTFOUND makes `pulse` exit with 1.
local function with_registry(operation)
  return function(context, args, flags)
    local fleet, message, code = daemon_registry.open(context.node)
    local result
    if fleet then result, message, code = operation(fleet, args, flags) end
    if not result and code == "ENOTFOUND" then return { missing = message } end
    return result, message, code
  end
end

-- Formats the expiry time of a daemon's ticket (its credential). The daemon renews the ticket before then.
local function format_ticket_expiry(daemon)
  if daemon.state == "revoked" then return "-" end
  return daemon.ticket_ends_ms and text.show_time(daemon.ticket_ends_ms) or "no expiry"
end

local function format_labels(labels)
  local label_pairs = {}
  for name, value in pairs(labels or {}) do label_pairs[#label_pairs + 1] = ("%s=%s"):format(name, value) end
  table.sort(label_pairs)
  return table.concat(label_pairs, ",")
end

-- Formats a daemon's backlog for the cluster's streams and septa: the number of records, and the age of the oldest.
local function format_backlog(outboxes)
  local record_count, oldest_ms = 0, nil
  for _, outbox in ipairs(outboxes) do
    record_count = record_count + outbox.records
    if outbox.oldest_ms then oldest_ms = math.min(oldest_ms or outbox.oldest_ms, outbox.oldest_ms) end
  end
  if not oldest_ms then return "0" end
  local age_text = text.show_duration(math.max(0, loop.wall_ms() - oldest_ms))
  return ("%s, %s"):format(text.show_count(record_count), age_text)
end

local function list_daemons(fleet)
  local daemons, rows = fleet:list_daemons(), {}
  for i, daemon in ipairs(daemons) do
    local failed_records, lag = 0, 0
    for _, workflow in ipairs(daemon.workflows) do
      failed_records, lag = failed_records + (workflow.failed or 0), lag + (workflow.lag or 0)
    end
    rows[i] = {
      daemon = daemon.name, state = daemon.state, seen = text.show_time(daemon.seen_ms),
      version = (daemon.version or "-") .. (daemon.is_older and " (old)" or ""), labels = format_labels(daemon.labels),
      workflows = #daemon.workflows,
      failed = failed_records, ["lag"] = text.show_count(lag), backlog = format_backlog(daemon.forwards),
      ["ticket expires"] = format_ticket_expiry(daemon),
    }
  end
  local columns = {
    "daemon", "state", "seen", "version", "labels", "workflows", "failed", "lag", "backlog", "ticket expires",
  }
  return {
    value = daemons, rows = rows, columns = columns,
    headings = { seen = "last seen" },
  }
end

-- Formats a table with one line for each stream or septum that the daemon writes to.
local function format_outboxes(outboxes)
  local rows, widths, lines = { { "destination", "records", "size", "oldest", "records/s", "free", "" } }, {}, {}
  for i, outbox in ipairs(outboxes) do
    local age_ms = outbox.oldest_ms and math.max(0, loop.wall_ms() - outbox.oldest_ms)
    rows[i + 1] = {
      outbox.into, text.show_count(outbox.records), text.show_count(outbox.bytes, 1024) .. "B",
      age_ms and text.show_duration(age_ms) or "-", text.show_count(outbox.rate),
      text.show_count(outbox.room, 1024) .. "B",
      outbox.message or "",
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

local function show_daemon(fleet, args)
  for _, daemon in ipairs(fleet:list_daemons()) do
    if daemon.name == args.name then
      local lines = {
        ("%s is %s%s"):format(daemon.name, daemon.state, daemon.ephemeral and " (ephemeral)" or ""),
        ("last seen  %s"):format(text.show_time(daemon.seen_ms)),
        ("version    %s"):format(daemon.version or "-"), ("labels     %s"):format(format_labels(daemon.labels)),
        ("ticket     expires: %s"):format(format_ticket_expiry(daemon)), ("via node   %s"):format(daemon.node or "-"),
      }
      for _, workflow in ipairs(daemon.workflows) do
        lines[#lines + 1] = ("workflow   %s, %s%s"):format(workflow.name, workflow.state,
          workflow.message and ": " .. workflow.message or "")
      end
      if daemon.forwards[1] then lines[#lines + 1] = format_outboxes(daemon.forwards) end
      return { value = daemon, text = table.concat(lines, "\n") .. "\n" }
    end
  end
  return nil, ("daemon %s does not exist; see `pulse daemon list`"):format(args.name), "ENOTFOUND"
end

local function parse_labels(words)
  local labels = {}
  for word in (words or ""):gmatch "[^,]+" do
    local name, value = word:match "^([%w_.-]+)=(.+)$"
    if not name then return nil, ("invalid label '%s': expected KEY=VALUE"):format(word), "EINVAL" end
    labels[name] = value
  end
  return labels
end

local function invite_daemon(fleet, _, flags)
  local labels, message, code = parse_labels(flags.labels)
  if not labels then return nil, message, code end
  if flags.uses and flags.uses < 1 then return nil, "--uses must be at least 1", "EINVAL" end
  local invitation
  invitation, message, code = invitations.create(fleet.septum,
    { labels = labels, uses = flags.uses or 1, ephemeral = flags.ephemeral }, flags.ttl or "1d")
  if not invitation then return nil, message, code end
  return { value = invitation, text = invitation.token .. "\n" }
end

local function list_invitations(fleet)
  local usable_invitations, message, code = invitations.list(fleet.septum)
  if not usable_invitations then return nil, message, code end
  local rows = {}
  for i, invitation in ipairs(usable_invitations) do
    rows[i] = {
      id = invitation.id, labels = format_labels(invitation.labels), uses = invitation.uses,
      ephemeral = invitation.ephemeral,
      expires = invitation.expires_ms and text.show_time(invitation.expires_ms) or "never",
    }
  end
  return {
    value = usable_invitations, rows = rows, columns = { "id", "labels", "uses", "ephemeral", "expires" },
    headings = { uses = "uses left" },
  }
end

local function withdraw_invitation(fleet, args)
  local ok, message, code = invitations.withdraw(fleet.septum, args.id)
  if not ok then return nil, message, code end
  return { value = { withdrawn = args.id }, text = "" }
end

local function relabel_daemon(fleet, args, flags)
  if not (flags.set or flags.unset or flags.replace) then
    return nil, "no label changes were given: use --set KEY=VALUE or --unset KEY", "EINVAL"
  end
  local labels_to_set, message, code = parse_labels(flags.set)
  if not labels_to_set then return nil, message, code end
  local labels_to_unset = {}
  for key in (flags.unset or ""):gmatch "[^,]+" do
    if not key:find "^[%w_.-]+$" then return nil, ("invalid label '%s': --unset expects KEY"):format(key), "EINVAL" end
    labels_to_unset[#labels_to_unset + 1] = key
  end
  local labels
  labels, message, code =
    enrolment.relabel(fleet, args.name, { set = labels_to_set, unset = labels_to_unset, replace = flags.replace })
  if not labels then return nil, message, code end
  return { value = { name = args.name, labels = labels }, text = format_labels(labels) .. "\n" }
end

local function remove_daemon(fleet, args, flags)
  local ok, message, code = enrolment.remove(fleet, args.name, flags.force)
  if not ok then return nil, message, code end
  return { value = { removed = args.name }, text = "" }
end

local function revoke_daemon(fleet, args)
  local ok, message, code = fleet:revoke(args.name)
  if not ok then return nil, message, code end
  return { value = { revoked = args.name }, text = "" }
end

local function move_workflow(fleet, args, flags)
  local owner, message, code = fleet:move_workflow(args.name, args.daemon, flags.force)
  if not owner then return nil, message, code end
  local note = owner.to and ("workflow %s will move to daemon %s as soon as daemon %s, which runs it now, reports the "
    .. "workflow's position\n"):format(
    args.name, owner.to, owner.daemon) or ""
  return { value = { name = args.name, daemon = args.daemon, has_moved = owner.daemon == args.daemon }, text = note }
end

local function format_status_line(status)
  local records, failed, rate, lag = 0, 0, 0, 0
  for _, workflow in ipairs(status.workflows) do
    records, failed = records + (workflow.records or 0), failed + (workflow.failed or 0)
    rate, lag = rate + (workflow.rate or 0), lag + (workflow.lag or 0)
  end
  return ("%s  %d workflows, %s records, %s/s, %d failed, lag %s"):format(text.show_time(loop.wall_ms()),
    #status.workflows, text.show_count(records), text.show_count(rate), failed, text.show_count(lag))
end

-- Runs on the daemon: emits its status whenever its workflows change. A change in memory usage alone is not emitted.
local function follow_local_status(context, flags)
  local link <const> = context.node.modules.daemon.handle --[[@as myco.daemon.link]]
  local deadline_ms <const> = flags["for"] and loop.now_ms() + text.duration_ms(flags["for"]) or math.huge
  local last_snapshot
  repeat
    local status <const> = link:status_report()
    local snapshot <const> = json.encode { status.workflows, status.failed }
    if snapshot ~= last_snapshot then context.emit(status) end
    last_snapshot = snapshot
    task.sleep(STATUS_POLL_INTERVAL)
  until loop.now_ms() >= deadline_ms
  return { items = true }
end

local function follow_status(context, args, flags)
  if context.node.modules.daemon then return follow_local_status(context, flags) end
  return workflow_location.run_on_daemon(context, args.name, { what = "daemon follow", args = args, flags = flags })
end

local function print_status_updates(context, args, flags)
  return run_on_node(context.client, { name = "daemon follow", args = args, flags = flags, limit = 0 }, function(status)
    context.show(status, format_status_line(status))
  end)
end

-- Runs on the daemon: emits its recent log lines, and with --follow the new ones.
local function emit_local_log(context, flags)
  local recent_lines, from = log.last_lines(context.node, math.min(flags.lines or DEFAULT_LOG_LINES, LOG_LINES_MAX))
  for _, line in ipairs(recent_lines) do context.emit(line) end
  while flags.follow do
    task.sleep(LOG_POLL_INTERVAL)
    for _, line in ipairs(context.node:inspect(("log:%d"):format(from)) or {}) do
      from = line.sequence + 1
      context.emit(line)
    end
  end
  return { items = true }
end

local function emit_log(context, args, flags)
  if context.node.modules.daemon then return emit_local_log(context, flags) end
  return workflow_location.run_on_daemon(context, args.name, { what = "daemon log", args = args, flags = flags })
end

local function format_log_line(line)
  return ("%s.%03d  %-5s  %s: %s  %s"):format(os.date("!%Y-%m-%dT%H:%M:%S", line.time_ms // 1000), line.time_ms % 1000,
    line.level, line.kind, line.text, line.fields)
end

local function print_log(context, args, flags)
  local request = { name = "daemon log", args = args, flags = flags, limit = flags.follow and 0 or 60 }
  return run_on_node(context.client, request, function(line) context.show(line, format_log_line(line)) end)
end

---@type myco.command[]
return {
  {
    name = "daemon list", summary = "Lists the daemons (remote machines that run workflows) and their state.",
    args = {}, flags = { json = JSON_FLAG }, run = with_registry(list_daemons),
    quotes_records = true,
  },
  {
    name = "daemon show", summary = "Shows a daemon's state, its workflows, and its backlog of records for the "
      .. "cluster.",
    doc = "The output is the daemon's last report, which may be out of date if the daemon is offline.",
    args = { { "name", names = "daemons" } }, flags = { json = JSON_FLAG }, missing = NOT_FOUND_MESSAGE,
    run = with_registry(show_daemon),
    quotes_records = true,
  },
  {
    name = "daemon invite", summary = "Prints a token that enrols a machine as a daemon of this cluster.",
    doc = "On that machine, run:\n  mycorrizal run --control https://NODE --token TOKEN",
    secret = "token", args = {},
    flags = {
      json = JSON_FLAG,
      labels = { "KEY=VALUE,…",
        "Labels to give the daemon. A workflow uses these labels to select the daemons on which it runs." },
      uses = { "N", "Number of machines that can use the token. (default: 1)", integer = true },
      ttl = { "DURATION", "Time for which the token is valid. (default: 1d)", duration = true },
      ephemeral = {
        false, "Make daemons that enrol with this token temporary: each is removed after it has been offline for 10 "
          .. "minutes.",
      },
    },
    run = with_registry(invite_daemon),
  },
  {
    name = "daemon invitations", summary = "Lists the invitations that machines can still use to enrol as daemons.",
    doc = "The cluster does not store the tokens, so the list identifies each invitation by an ID.",
    args = {}, flags = { json = JSON_FLAG }, run = with_registry(list_invitations),
  },
  {
    name = "daemon withdraw", summary = "Withdraws an invitation, so that its token can no longer be used.",
    doc = "Daemons that have already enrolled with the token are not affected.",
    args = { { "id", "ID of the invitation, from `pulse daemon invitations`." } }, flags = { json = JSON_FLAG },
    missing = "the invitation does not exist", run = with_registry(withdraw_invitation),
  },
  {
    name = "daemon label", summary = "Changes a daemon's labels, and prints the resulting labels.",
    doc = "The daemon stops the workflows that no longer match its labels, and starts those that now match.",
    args = { { "name", names = "daemons" } }, missing = NOT_FOUND_MESSAGE, run = with_registry(relabel_daemon),
    flags = {
      json = JSON_FLAG, set = { "KEY=VALUE,…", "Labels to add or change." }, unset = { "KEY,…", "Labels to remove." },
      replace = { false, "Replace the daemon's labels: remove all labels that are not given with --set." },
    },
  },
  {
    name = "daemon log", summary = "Prints the recent log lines of a daemon and its workflows.",
    doc = "The daemon's configuration can disable remote access to its log. Press Ctrl-C to stop --follow.",
    args = { { "name", names = "daemons" } }, missing = NOT_FOUND_MESSAGE,
    flags = {
      json = { false, "Print one JSON object per line." },
      lines = { "COUNT", "Number of lines to print. (default: 50)", integer = true },
      follow = { false, "Keep printing new lines." },
    },
    limit = 0, client = print_log, run = emit_log,
    quotes_records = true,
  },
  {
    name = "daemon follow", summary = "Prints the status of a daemon's workflows whenever it changes.",
    doc = "Press Ctrl-C to stop.", args = { { "name", names = "daemons" } }, missing = NOT_FOUND_MESSAGE,
    flags = {
      json = { false, "Print one JSON object per line." },
      ["for"] = { "TIME", "Stop after this duration. (default: no limit)", duration = true },
    },
    limit = 0, client = print_status_updates, run = follow_status,
    quotes_records = true,
  },
  {
    name = "daemon revoke", summary = "Revokes a daemon's access to the cluster.",
    doc = "The daemon's workflows keep running until you stop the daemon on its machine.",
    args = { { "name", names = "daemons" } }, flags = { json = JSON_FLAG }, missing = NOT_FOUND_MESSAGE,
    run = with_registry(revoke_daemon),
  },
  {
    name = "daemon remove", summary = "Removes a daemon from the cluster's list, and ends its access.",
    doc = "Workflows that ran only on this daemon move to other daemons. To enrol again, the daemon needs a new token.",
    args = { { "name", names = "daemons" } }, missing = NOT_FOUND_MESSAGE, run = with_registry(remove_daemon),
    flags = { json = JSON_FLAG, force = { false, "Remove the daemon even if it is connected." } },
  },
  {
    name = "workflow move", summary = "Moves a workflow that runs on a single daemon to another daemon.",
    doc = "The current daemon stops the workflow and reports its position, and the new daemon resumes from there. With "
      .. "--force, the new daemon does not wait, and resumes from the last position that the old daemon reported.",
    args = {
      { "name", names = "workflows" },
      { "daemon", "Name of the daemon that takes over the workflow.", names = "daemons" },
    },
    missing = NOT_FOUND_MESSAGE, run = with_registry(move_workflow),
    flags = { json = JSON_FLAG, force = { false, "Move the workflow without waiting for its current daemon. Use this "
      .. "option if the current daemon is permanently gone." } },
  },
}
