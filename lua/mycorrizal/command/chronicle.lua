-- pulse events and pulse log: what one node, or each of them, remembers of what happened.

local text <const> = require "mycorrizal.text"

-- As in runtime/core/look/chronicle.h (a spec compares).
local KINDS <const> = {
  "member.joined", "member.suspected", "member.refuted", "member.dead", "member.left",
  "election.gained", "election.moved", "election.lost", "leader.changed",
  "voter.added", "voter.changed", "voter.removed", "quorum.lost", "quorum.regained",
  "snapshot.taken", "snapshot.installed", "lease.lost", "lease.regained",
  "lease.changed", "disk.hung", "disk.recovered",
  "node.slow", "node.recovered", "node.rejoined", "hyphae.moved", "hyphae.loss_accepted", "septum.created",
  "septum.deleted", "septum.differs",
  "policy.applied", "policy.rolled_back", "policy.failed", "feature.activated", "store.away", "store.back",
  "keys.rotated", "workflow.started", "workflow.stopped", "workflow.failed",
  "workflow.returned", "workflow.moved",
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
      return nil, ("there is no kind of event '%s': %s"):format(word, table.concat(KINDS, ", ")), "EINVAL"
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
  return require("pulse.merge").run {
    context = context, op = "events", all = flags.all, follow = flags.follow,
    together = not flags.json and require("pulse.moves").together or nil,
    wanted = function(event) return (not kinds or kinds[event.kind]) and event.time_ms >= from_ms end,
    line = function(event) return ("%-18s  %s"):format(event.kind, event.text) end,
  }
end

-- ── The log ──

local LEVELS <const> = { trace = 0, debug = 1, info = 2, warn = 3, error = 4 }

local function log(context, _, flags)
  local level, from_ms = LEVELS[flags.level or "info"], since_ms(flags)
  if not level then return nil, ("there is no level '%s': info, warn, error"):format(flags.level), "EINVAL" end
  return require("pulse.merge").run {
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
    name = "events", summary = "What happened to the cluster, as the node saw it: a line each.",
    doc = [[
A node keeps its last 4,096 events in memory (option events-max), from its start on. Hyphae that moved for one cause are
one line; --json has them one by one. KIND is one of
]] .. "  " .. table.concat(KINDS, " ", 1, 5) .. "\n  " .. table.concat(KINDS, " ", 6, 9) .. "\n  "
      .. table.concat(KINDS, " ", 10, 14) .. "\n  " .. table.concat(KINDS, " ", 15, 20) .. "\n  "
      .. table.concat(KINDS, " ", 21, 27) .. "\n  "
      .. table.concat(KINDS, " ", 28) .. "\nor the word before the dot. Ctrl-C ends --follow.",
    args = {}, missing = "not all nodes could be asked",
    flags = {
      json = { false, "as JSON, a line each, with the name of the node" },
      follow = { false, "goes on with what happens, also while a node is away" },
      kind = { "KIND,…", "only of these kinds", values = KINDS },
      since = { "TIME", "only of the last 10m, 2h, …", duration = true },
      all = { false, "of all nodes, in the order of time" },
    },
    client = events, kinds = KINDS,
  },
  {
    name = "log", summary = "The last lines of the log, of the node or of all nodes.",
    doc = "A node keeps 1,024 lines in memory, from level info on, whatever it writes elsewhere. Ctrl-C ends --follow.",
    args = {}, missing = "not all nodes could be asked",
    flags = {
      json = { false, "as JSON, a line each, with the name of the node" },
      follow = { false, "goes on with what comes, also while a node is away" },
      level = { "info|warn|error", "only from this one on" },
      grep = { "TEXT", "only lines with this text" },
      since = { "TIME", "only of the last 10m, 2h, …", duration = true },
      all = { false, "of all nodes, in the order of time" },
    },
    client = log,
  },
}
