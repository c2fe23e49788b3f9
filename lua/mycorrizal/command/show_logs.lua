-- pulse events and pulse log: the recent events and log lines of one node, or of all nodes.

local text <const> = require "mycorrizal.text"

-- The event kinds of runtime/core/common/event_log.h. A spec checks that the two lists match.
local KINDS <const> = {
  "member.joined", "member.suspected", "member.refuted", "member.dead", "member.left",
  "election.gained", "election.moved", "election.lost", "leader.changed",
  "voter.added", "voter.changed", "voter.removed", "quorum.lost", "quorum.regained",
  "snapshot.taken", "snapshot.installed", "lease.lost", "lease.regained",
  "lease.changed", "disk.hung", "disk.recovered", "control.stalled", "control.resumed",
  "node.slow", "node.recovered", "node.rejoined", "hyphae.moved", "hyphae.loss_accepted", "septum.created",
  "septum.deleted", "septum.differs", "septum.renamed",
  "policy.applied", "policy.rolled_back", "policy.failed", "feature.activated", "store.away", "store.back",
  "store.restored", "node.reset", "keys.rotated",
  "module.starting", "module.started", "module.failed", "module.reload_failed", "module.error", "election.failed",
  "workflow.started", "workflow.stopped", "workflow.failed", "workflow.returned", "workflow.moved",
}

-- ── Which events ──

local function read_kinds(list)
  local wanted = {}
  for word in list:gmatch("[^,%s]+") do
    local known = false
    for _, kind in ipairs(KINDS) do
      if kind == word or kind:match("^[^.]+") == word then
        wanted[kind], known = true, true
      end
    end
    if not known then
      return nil, ("unknown event kind '%s'; the kinds are: %s"):format(word, table.concat(KINDS, ", ")), "EINVAL"
    end
  end
  return wanted
end

local function since_ms(flags)
  return flags.since and os.time() * 1000 - text.duration_ms(flags.since) or 0
end

local function events(context, _, flags)
  local kinds, message, code
  if flags.kind then
    kinds, message, code = read_kinds(flags.kind)
    if not kinds then return nil, message, code end
  end
  local from_ms = since_ms(flags)
  return require("pulse.merge_by_time").run {
    context = context, op = "events", all = flags.all, follow = flags.follow,
    together = not flags.json and require("pulse.group_shard_moves").merge_by_cause or nil,
    wanted = function(event) return (not kinds or kinds[event.kind]) and event.time_ms >= from_ms end,
    line = function(event) return ("%-18s  %s"):format(event.kind, event.text) end,
  }
end

-- ── The log ──

local LEVELS <const> = { trace = 0, debug = 1, info = 2, warn = 3, error = 4 }

local function log(context, _, flags)
  local level, from_ms = LEVELS[flags.level or "info"], since_ms(flags)
  if not level then return nil, ("unknown log level '%s'; use info, warn or error"):format(flags.level), "EINVAL" end
  return require("pulse.merge_by_time").run {
    context = context, op = "log", all = flags.all, follow = flags.follow,
    wanted = function(line)
      if LEVELS[line.level] < level or line.time_ms < from_ms then return false end
      return not flags.grep or (line.kind .. ": " .. line.text .. " " .. line.fields):find(flags.grep, 1, true) ~= nil
    end,
    line = function(line) return ("%-5s  %s: %s  %s"):format(line.level, line.kind, line.text, line.fields) end,
  }
end

---@type myco.command[]
return {
  {
    name = "events", summary = "Prints the cluster events that the node recorded, one per line.",
    doc = [[
Each node holds its last 4,096 events in memory (option events-max), until it
restarts. Shard moves with the same cause are combined into one line; --json
prints them separately. KIND is one of:
]] .. "  " .. text.wrap(table.concat(KINDS, " "), 2)
      .. "\nA prefix, such as 'member', selects all event kinds that begin with it. Press Ctrl-C to stop --follow.",
    args = {}, missing = "some nodes did not respond",
    flags = {
      json = { false, "Print one JSON object per line, including the node name." },
      follow = { false, "Keep printing new events, and reconnect to nodes that become unreachable." },
      kind = { "KIND,…", "Show only events of these kinds.", values = KINDS },
      since = { "TIME", "Show only entries from this recent period, such as 10m or 2h.", duration = true },
      all = { false, "Query all nodes, and merge the results by time." },
    },
    client = events, kinds = KINDS,
  },
  {
    name = "log", summary = "Prints the recent log lines of one node or of all nodes.",
    doc = "Each node holds its last 1,024 log lines of level info or higher in memory, regardless of its log settings. "
      .. "Press Ctrl-C to stop --follow.",
    args = {}, missing = "some nodes did not respond",
    flags = {
      json = { false, "Print one JSON object per line, including the node name." },
      follow = { false, "Keep printing new lines, and reconnect to nodes that become unreachable." },
      level = { "info|warn|error", "Minimum log level to show. (default: info)" },
      grep = { "TEXT", "Show only lines that contain this text." },
      since = { "TIME", "Show only entries from this recent period, such as 10m or 2h.", duration = true },
      all = { false, "Query all nodes, and merge the results by time." },
    },
    client = log,
  },
}
