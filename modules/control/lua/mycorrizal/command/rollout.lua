-- The commands that show and retry rollouts of new workflow versions to daemons.

local daemon_registry <const> = require "mycorrizal.fleet.daemon_registry"

local command_flags <const> = require "mycorrizal.command.flags"
local rollout_flags <const> = require "mycorrizal.command.rollout_flags"

local function summarize_rollout(name, rollout)
  return {
    name = name, version = rollout.version, before = rollout.before.version, state = rollout.state, by = rollout.by,
    since_ms = rollout.since_ms, reason = rollout.reason, waiting = rollout.waiting,
  }
end

local function list_rollouts(context)
  local fleet, message, code = daemon_registry.open(context.node)
  if not fleet then return nil, message, code end
  local value, rows = {}, {}
  for i, entry in ipairs(fleet:rollouts()) do
    local summary = summarize_rollout(entry.name, entry.rollout)
    value[i] = summary
    rows[i] = {
      workflow = summary.name, version = summary.version, before = summary.before, state = summary.state,
      ["canary"] = summary.by or "-",
      since = os.date("!%Y-%m-%dT%H:%M:%SZ", summary.since_ms // 1000), why = summary.reason or summary.waiting or "",
    }
  end
  return {
    value = value, rows = rows, columns = { "workflow", "version", "before", "state", "canary", "since", "why" },
    headings = { before = "previous", why = "reason" },
  }
end

local function retry_rollout(context, args, flags)
  local fleet, message, code = daemon_registry.open(context.node)
  local rollout
  if fleet then
    rollout, message, code = fleet:retry_rollout(args.name, { to = flags.to, at_once = flags["at-once"] })
  end
  if code == "ENOTFOUND" then return { missing = message } end
  if not rollout then return nil, message, code end
  return { value = summarize_rollout(args.name, rollout), text = "" }
end

---@type myco.command[]
return {
  {
    name = "workflow rollouts", summary = "Shows the progress of rolling out new workflow versions to daemons.",
    doc = "The column STATE shows 'trying' while the version runs on one daemon (the canary), and 'spreading' while it "
      .. "runs on all daemons but is still monitored. A rollout ends in the state 'done' if it succeeded, or in the "
      .. "state 'back' if it was rolled back. The rollout policy decides when a rollout moves to its next state.",
    args = {}, flags = { json = command_flags.json }, run = list_rollouts,
    quotes_records = true,
  },
  {
    name = "workflow rollout", summary = "Retries the rollout of a workflow's newest version to the daemons.",
    args = { { "name", names = "workflows" } }, missing = "the workflow has no rollout",
    flags = { json = command_flags.json, to = rollout_flags.first, ["at-once"] = rollout_flags.at_once },
    run = retry_rollout,
  },
}
