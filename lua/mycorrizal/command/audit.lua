-- The command that looks at the audit log.

local audit <const> = require "mycorrizal.admin.audit"
local text <const> = require "mycorrizal.text"
local loop <const> = require "mycorrizal.io.loop"

local LIMIT <const> = 50

local function describe(on)
  local words, names = {}, {}
  for name in pairs(on or {}) do names[#names + 1] = name end
  table.sort(names)
  for _, name in ipairs(names) do words[#words + 1] = ("%s=%s"):format(name, on[name]) end
  return table.concat(words, " ")
end

local function outcome(entry)
  if not entry.allowed then return "refused" end
  local changed = entry.before ~= entry.after
  return (entry.code or "done")
    .. (changed and (": %s → %s"):format(entry.before or "-", entry.after or "-") or "")
end

local function row_of(entry)
  return {
    n = entry.n, time = os.date("!%Y-%m-%dT%H:%M:%SZ", entry.time_ms // 1000), who = entry.who or "-",
    from = entry.from, what = entry.what, on = describe(entry.on), outcome = outcome(entry),
  }
end

local function show(context, _, flags)
  if flags.verify then
    local found, message, code = audit.verify(context.node)
    if not found then return nil, message, code end
    return {
      value = found,
      text = ("verified %d entries, none modified; the last hash is %s\n"):format(found.entries, found.hash),
    }
  end
  local since = flags.since and loop.wall_ms() - text.duration_ms(flags.since) or 0
  local limit, rows = math.max(1, flags.limit or LIMIT), {}
  audit.read(context.node, function(entry)
    local fits = entry and entry.time_ms >= since and (not flags.user or entry.who == flags.user)
      and not (flags.refused and entry.allowed)
    if not fits then return end
    rows[#rows + 1] = row_of(entry)
    if #rows > 2 * limit then rows = table.move(rows, #rows - limit + 1, #rows, 1, {}) end
  end)
  if #rows > limit then rows = table.move(rows, #rows - limit + 1, #rows, 1, {}) end
  return {
    value = rows, columns = { "time", "who", "from", "what", "on", "outcome" },
    headings = { who = "user", what = "operation", on = "object" },
  }
end

---@type myco.command[]
return {
  {
    name = "audit", summary = "Shows this node's audit log: changes and denied requests.",
    doc = "The log does not record reads or stored values. Entries are also published as JSON on the subject _audit.",
    args = {},
    flags = {
      json = { false, "Print JSON." }, user = { "NAME", "Show only the requests of this user.", names = "users" },
      refused = { false, "Show only denied requests." },
      since = { "TIME", "Show only entries newer than this duration, such as 10m or 7d.", duration = true },
      limit = { "N", "Number of most recent entries to show. (default: 50)", integer = true },
      verify = { false, "Check that no entry was modified or removed, and print the last hash." },
    },
    run = show,
  },
}
