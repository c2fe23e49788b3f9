-- What pulse top shows: tables of a look at the cluster (node_stats.lua), as lines of text that fit the screen.

local text <const> = require "mycorrizal.text"

local M <const> = {}

local INDENT <const> = 2 -- of the further lines of a row
local REVERSE <const>, BOLD <const>, RED <const>, PLAIN <const> = "\27[7m", "\27[1m", "\27[31m", "\27[0m"

local function count(value) return text.show_count(value) end
local function bytes(value) return text.show_count(value, 1024) end
local function percent(value) return ("%.1f%%"):format(value) end
local function ms(value) return ("%dms"):format(value) end
local function names(list) return #list > 0 and table.concat(list, ",") or "-" end

local function leaders(look)
  local rows = {}
  for i, election in ipairs(look.leaders) do
    rows[i] = {
      name = election.subsystem, leader = election.leader, epoch = election.epoch, candidates = election.candidates,
      reason = election.reason, node = election.leader,
      since = election.since_ms > 0 and os.time() * 1000 - election.since_ms or nil,
    }
  end
  return rows
end

local function septa(look)
  local rows, by_name = {}, {}
  for i, septum in ipairs(look.septa) do
    rows[i] = {
      name = septum.name, kind = septum.kind, level = septum.level, hyphae = septum.hyphae,
      replicas = septum.replicas, unserved = 0, joining = 0, septum = septum.name,
    }
    by_name[septum.name] = rows[i]
  end
  for _, hypha in ipairs(look.hyphae) do
    local row = by_name[hypha.septum]
    if row and not hypha.primary then row.unserved = row.unserved + 1 end
    if row then row.joining = row.joining + #hypha.joining end
  end
  return rows
end

local function hyphae(look)
  local rows = {}
  for i, hypha in ipairs(look.hyphae) do
    rows[i] = {
      name = ("%s/%d"):format(hypha.septum, hypha.hypha), primary = hypha.primary, in_sync = hypha.in_sync,
      joining = hypha.joining, keys = hypha.keys, offset = hypha.offset, persisted = hypha.persisted,
      septum = hypha.septum, node = hypha.primary,
    }
  end
  return rows
end

--- The views: rows of a look (`sizes`: one with the hyphae's), and columns {title, field, format}; the first is the
--- name, on the left.
M.all = {
  {
    name = "nodes", rows = function(look) return look.nodes end, opens = "hyphae",
    columns = {
      { "NODE", "name" }, { "STATE", "state" }, { "ROLE", "role" }, { "CPU", "cpu", percent },
      { "MEMORY", "memory", bytes }, { "LAG", "lag_ms", ms }, { "LEADS", "leads" }, { "PRIM", "primaries" },
      { "KEYS", "keys", count }, { "GET/S", "gets", count }, { "PUT/S", "puts", count },
      { "PUB/S", "published", count }, { "DLV/S", "delivered", count }, { "IN/S", "received", bytes },
      { "OUT/S", "sent", bytes }, { "BEHIND", "behind", bytes }, { "UP", "uptime_ms", text.show_duration },
    },
  },
  {
    name = "leaders", rows = leaders,
    columns = {
      { "ELECTION", "name" }, { "LEADER", "leader" }, { "EPOCH", "epoch" }, { "SINCE", "since", text.show_duration },
      { "CANDIDATES", "candidates" }, { "REASON", "reason" },
    },
  },
  {
    name = "septa", rows = septa, opens = "hyphae",
    columns = {
      { "SEPTUM", "name" }, { "KIND", "kind" }, { "LEVEL", "level" }, { "HYPHAE", "hyphae" },
      { "REPLICAS", "replicas" }, { "UNAVAILABLE", "unserved" }, { "JOINING", "joining" },
    },
  },
  {
    name = "hyphae", rows = hyphae, sizes = true,
    columns = {
      { "HYPHA", "name" }, { "PRIMARY", "primary" }, { "IN SYNC", "in_sync", names }, { "JOINING", "joining", names },
      { "KEYS", "keys", count }, { "OFFSET", "offset" }, { "PERSISTED", "persisted" },
    },
  },
}

--- The view of that name, and its place.
---@param name string
---@return table view
---@return integer index
function M.find(name)
  for i, view in ipairs(M.all) do
    if view.name == name then return view, i end
  end
  error("unknown view " .. name)
end

-- ── Rows ──

local function cell(column, row)
  local value = row[column[2]]
  if value == nil or value == "" then return "-" end
  return text.printable(column[3] and column[3](value) or tostring(value), true)
end

local function fits(state, row, cells)
  if state.node and row.node ~= state.node then return false end
  if state.septum and row.septum ~= state.septum then return false end
  return not state.filter or table.concat(cells, " "):lower():find(state.filter:lower(), 1, true) ~= nil
end

local function before(a, b)
  if type(a) == type(b) and (type(a) == "number" or type(a) == "string") then return a < b end
  return a ~= nil and b == nil
end

-- Numbers go from the largest on; names break ties, so that rows don't jump.
local function sort(view, state, shown)
  local field = view.columns[state.sort or 1][2]
  table.sort(shown, function(x, y)
    if state.reverse then x, y = y, x end
    local a, b = x.row[field], y.row[field]
    if type(a) == "table" then a, b = #a, type(b) == "table" and #b or 0 end
    if a ~= b then
      if type(a or b) == "number" then return before(-(a or -math.huge), -(b or -math.huge)) end
      return before(a, b)
    end
    return tostring(x.row.name) < tostring(y.row.name)
  end)
end

--- The rows that the state lets through, in its order: {row, cells} each.
---@param view table
---@param look table
---@param state { sort: integer?, filter: string?, node: string?, septum: string? }
---@return table[]
function M.rows(view, look, state)
  local shown = {}
  for _, row in ipairs(view.rows(look)) do
    local cells = {}
    for i, column in ipairs(view.columns) do cells[i] = cell(column, row) end
    if fits(state, row, cells) then shown[#shown + 1] = { row = row, cells = cells } end
  end
  sort(view, state, shown)
  return shown
end

-- ── Lines ──

local function length(value) return utf8.len(value) or #value end

local function widths_of(view, shown)
  local widths = {}
  for i, column in ipairs(view.columns) do
    widths[i] = length(column[1])
    for _, item in ipairs(shown) do widths[i] = math.max(widths[i], length(item.cells[i])) end
  end
  return widths
end

local function cut(line, width)
  if length(line) <= width then return line end
  return line:sub(1, (utf8.offset(line, width + 1) or width + 1) - 1)
end

-- Which columns hold numbers: they stand on the right.
local function find_numbers(view, shown)
  local numbers = {}
  for i, column in ipairs(view.columns) do
    for _, item in ipairs(shown) do
      numbers[i] = numbers[i] or (i > 1 and type(item.row[column[2]]) == "number")
    end
  end
  return numbers
end

-- The columns on each line of a row, so that none is cut: what does not fit goes on below, a little to the right.
local function lay_out(widths, width)
  local groups, used = { {} }, 0
  for i, size in ipairs(widths) do
    if i > 1 and used + size > width then
      groups[#groups + 1], used = {}, INDENT
    end
    table.insert(groups[#groups], i)
    used = used + size + 2
  end
  return groups
end

local function join(cells, widths, numbers, group)
  local parts = {}
  for at, i in ipairs(group) do
    local value = cells[i]
    local space = (" "):rep(widths[i] - length(value))
    parts[at] = numbers[i] and space .. value or value .. space
  end
  return (" "):rep(group[1] > 1 and INDENT or 0) .. table.concat(parts, "  "):gsub("%s+$", "")
end

--- The table as plain lines: titles, then each row, in as many lines as it takes.
---@param view table
---@param shown table
---@param state table? marks the column by which it is sorted
---@param width integer? of the terminal; nil: a line each
---@return string[]
---@return integer each lines of titles and of a row
function M.lines(view, shown, state, width)
  local widths, numbers, titles = widths_of(view, shown), find_numbers(view, shown), {}
  for i, column in ipairs(view.columns) do titles[i] = column[1] end
  if state then
    local at = state.sort or 1
    titles[at] = titles[at] .. (state.reverse and "^" or "v")
    widths[at] = math.max(widths[at], length(titles[at]))
  end
  local lines, groups = {}, lay_out(widths, width or math.huge)
  for _, group in ipairs(groups) do lines[#lines + 1] = join(titles, widths, numbers, group) end
  for _, item in ipairs(shown) do
    for _, group in ipairs(groups) do lines[#lines + 1] = join(item.cells, widths, numbers, group) end
  end
  return lines, #groups
end

local KEYS <const> = "< > sort   r reverse   / filter   Enter open   Esc back   p pause   q quit"
local BAD <const> = { dead = true, suspect = true, slow = true }

local function head(look, state, width)
  local alive = 0
  for _, node in ipairs(look.nodes) do
    if node.state == "alive" or node.state == "slow" then alive = alive + 1 end
  end
  local leader, now = look.leader ~= "" and look.leader or "none", state.paused and "PAUSED" or os.date "%H:%M:%S"
  local line = ("%s: %d of %d nodes alive, seen by %s; Raft leader: %s; %s"):format(
    look.cluster, alive, #look.nodes, look.from, leader, now)
  return length(line) <= width and line or ("%s  %d/%d alive  leader %s  %s"):format(
    now, alive, #look.nodes, leader, look.cluster)
end

local function foot(view, state)
  if state.typing then return "filter: " .. (state.filter or "") .. "_" end
  local tabs = {}
  for i, other in ipairs(M.all) do
    tabs[i] = ("%d %s"):format(i, other == view and "[" .. other.name .. "]" or other.name)
  end
  local only = state.node and " of " .. state.node or state.septum and " of " .. state.septum or ""
  if state.filter then only = only .. (" matching '%s'"):format(state.filter) end
  return table.concat(tabs, " ") .. only
end

--- The whole screen. `state` has also: selected, a place in the list; top, the first on the screen; typing, paused.
---@param look table
---@param state table
---@param width integer
---@param height integer
---@return string[]
function M.screen(look, state, width, height)
  local view = M.all[state.view]
  local shown = M.rows(view, look, state)
  local lines, each = M.lines(view, shown, state, width - 1)
  local room = math.max(1, (height - 3 - each) // each)
  for i, item in ipairs(state.kept and shown or {}) do
    if item.row.name == state.kept then state.selected = i end
  end
  state.room, state.selected = room, math.max(1, math.min(state.selected, #shown))
  state.top = math.max(1, math.min(state.top, state.selected), state.selected - room + 1)
  state.row = shown[state.selected] and shown[state.selected].row
  state.kept = state.row and state.row.name
  local screen = { BOLD .. cut(head(look, state, width), width) .. PLAIN, cut(KEYS, width) }
  for i = 1, each do
    screen[#screen + 1] = REVERSE .. cut(" " .. lines[i] .. (" "):rep(width), width) .. PLAIN
  end
  for i = state.top, math.min(#shown, state.top + room - 1) do
    local selected = i == state.selected
    local color = (BAD[shown[i].row.state] and RED or "") .. (selected and BOLD or "")
    for line = i * each + 1, (i + 1) * each do
      local mark = selected and line == i * each + 1 and ">" or " "
      screen[#screen + 1] = color .. cut(mark .. lines[line], width) .. PLAIN
    end
  end
  screen = table.move(screen, 1, height - 1, 1, {}) -- of a terminal with hardly any rows
  while #screen < height - 1 do screen[#screen + 1] = "" end
  screen[#screen + 1] = cut(foot(view, state), width)
  return table.move(screen, 1, height, 1, {}) -- of a terminal with hardly any rows
end

return M
