-- Commands about the cluster: nodes, hyphae, status, metrics.

local listing <const> = require "mycorrizal.listing"
local there <const> = require "mycorrizal.command.there"

local JSON <const> = require("mycorrizal.command.flags").json

local function rows(value, columns)
  return { value = value, columns = columns }
end

local function inspect(topic, columns)
  return function(context)
    local document, message, code = listing.inspect(context.node, topic)
    if not document then return nil, message, code end
    return rows(document, columns)
  end
end

local function nodes(context)
  local members, message, code = context.node:inspect("members")
  if not members then return nil, message, code end
  table.sort(members, function(a, b) return a.name == b.name and a.id < b.id or a.name < b.name end)
  local shown = {}
  for i, member in ipairs(members) do
    local state = member.draining and member.state ~= "left" and member.state .. ",draining" or member.state
    shown[i] = { name = member.name, addr = member.addr, state = state, role = member.role, id = member.id }
  end
  return { value = members, rows = shown, columns = { "name", "addr", "state", "role", "id" } }
end

-- One line a lock: its holders with their epochs.
local function locks(context)
  local list, message, code = context.node.nodosum:locks()
  if not list then return nil, message, code end
  for _, lock in ipairs(list) do
    lock.epochs = {}
    for i, holder in ipairs(lock.holders) do
      lock.holders[i], lock.epochs[i] = holder.node, holder.epoch
    end
  end
  return rows(list, { "kind", "name", "permits", "holders", "epochs", "waiters" })
end

-- "n3 45%, n4 waits": to whom this node copies the hypha.
local function moving(hypha)
  local words = {}
  for i, move in ipairs(hypha.moving or {}) do
    words[i] = move.size == 0 and move.to .. " waits" or ("%s %d%%"):format(move.to, 100 * move.sent // move.size)
  end
  return table.concat(words, ", ")
end

local function of_septum(list, name)
  local found = {}
  for _, hypha in ipairs(list) do
    if hypha.septum == name then found[#found + 1] = hypha end
  end
  return found
end

local function hyphae(context, _, flags)
  local to <close> = require("pulse.targets").new(context.client)
  local list, silent, code = require("pulse.copies").ask(to)
  if not list then return nil, silent, code end
  if flags.septum then list = of_septum(list, flags.septum) end
  local shown = {}
  for i, hypha in ipairs(list) do
    shown[i] = {
      septum = hypha.septum, hypha = hypha.hypha, primary = hypha.primary, in_sync = hypha.in_sync,
      joining = hypha.joining, keys = hypha.keys, bytes = hypha.bytes, moving = moving(hypha),
    }
  end
  return {
    value = list, rows = shown,
    columns = { "septum", "hypha", "primary", "in_sync", "joining", "keys", "bytes", "moving" },
    head = silent[1] and "no answer: " .. table.concat(silent, ", ") or nil,
  }
end

local function status(context)
  local document, message, code = context.node:inspect("status")
  if not document then return nil, message, code end
  return { value = document, fields = true }
end

-- Prometheus' text format.
local function metrics(context, args, flags)
  if flags.daemon then
    return there.ask_daemon(context, flags.daemon, { what = "metrics", args = args, flags = flags })
  end
  local list, message, code = context.node:inspect("metrics")
  if not list then return nil, message, code end
  local lines = {}
  for _, metric in ipairs(list) do
    lines[#lines + 1] = ("# HELP %s %s"):format(metric.name, metric.help)
    lines[#lines + 1] = ("# TYPE %s %s"):format(metric.name, metric.kind)
    lines[#lines + 1] = ("%s %s"):format(metric.name, tostring(metric.value))
  end
  return { value = list, text = table.concat(lines, "\n") .. "\n" }
end

local function remove(context, args, flags)
  local done, message, code = context.node.nodosum:remove(args.member, { force = flags.force })
  if not done then return nil, message, code end
  return { value = { removed = args.member }, text = "" }
end

local function history(context)
  local known = context.node.history
  if not known then return nil, "this node keeps none: those with the module control do", "ENOTSUP" end
  local shown = {}
  for i, row in ipairs(known) do
    shown[i] = {
      time = os.date("!%Y-%m-%dT%H:%M:%SZ", row.time_ms // 1000), records = row.records, failed = row.failed,
      delivered = row.delivered, uses = row.uses,
    }
  end
  return { value = known, rows = shown, columns = { "time", "records", "failed", "delivered", "uses" } }
end

---@type myco.command[]
return {
  {
    name = "nodes", summary = "The members of the cluster, as this node knows them.",
    args = {}, flags = { json = JSON }, run = nodes,
  },
  {
    name = "locks", summary = "The locks and barriers in use: who holds them, and who waits.",
    args = {}, flags = { json = JSON }, run = locks,
  },
  {
    name = "hyphae", summary = "The shards of all septa: who holds them, and where they move.",
    doc = "All nodes are asked: KEYS and BYTES are the word of the primary, while it answers. "
      .. "MOVING: to whom it sends the whole hypha, and how far it is.",
    args = {}, flags = { json = JSON, septum = { "SEPTUM", "only those of this one", names = "septa" } },
    client = hyphae, run = inspect("hyphae"),
  },
  {
    name = "features", summary = "What this version can do, and whether the whole cluster does it.",
    doc = "A feature is active once every member has it: the nodes under LACKING are of an older version.",
    args = {}, flags = { json = JSON }, run = inspect("features", { "feature", "active", "lacking", "doc" }),
  },
  {
    name = "remove", summary = "Removes a member for ever: with its old data folder it is refused.",
    doc = "MEMBER is a name or an id. Stop the node first, so that it hands over what it holds. The removal is "
      .. "rejected while the node runs or holds the last copy of durable data. The last 1,024 removed ids are known.",
    args = { { "member" } }, run = remove,
    flags = { json = JSON, force = { false, "Remove it even if it runs or holds a last copy, which is lost." } },
  },
  { name = "status", summary = "How this node does.", args = {}, flags = { json = JSON }, run = status },
  {
    name = "metrics", summary = "The node's metrics, in Prometheus' format.",
    args = {}, flags = { json = JSON, daemon = { "DAEMON", "those of this one", names = "daemons" } }, run = metrics,
  },
  {
    name = "metrics history", summary = "What the cluster did within the last hour, by ten seconds.",
    doc = "A second: records that workflows moved, messages delivered, reads and writes of keys. FAILED is how many "
      .. "records did within the ten seconds. A control node knows it since it runs.",
    args = {}, flags = { json = JSON }, run = history,
  },
}
