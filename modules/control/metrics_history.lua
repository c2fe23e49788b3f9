-- What the cluster did within the last hour, by ten seconds: so that a chart is full as soon as somebody looks. Each
-- control node keeps its own; after a restart it knows from then on. In node.history: 360 rows, and no more.

local command <const> = require "mycorrizal.command"
local inside <const> = require "mycorrizal.admin.local_client"
local loop <const> = require "mycorrizal.io.loop"
local task <const> = require "mycorrizal.task"

local M <const> = {}

local EVERY_MS <const>, ROWS_MAX <const> = 10000, 360

---@class control.history.row
---@field time_ms integer
---@field records number that workflows moved, a second
---@field failed integer of them, within these ten seconds
---@field delivered number messages a second
---@field uses number reads and writes of keys, a second

local function ask(node, name, flags)
  flags.json = true
  local result = inside.new(node, { all = true, from = "control" }):run(assert(command.find(name)), {}, flags)
  return result and result.value
end

-- How many more failed than before: a workflow that begins anew counts from 0.
local function failures(rows, known)
  local more, now = 0, {}
  for _, row in ipairs(rows) do
    local name, failed = row.name .. " " .. (row.node or ""), row.failed
    if known[name] then more = more + (failed >= known[name] and failed - known[name] or failed) end
    now[name] = failed
  end
  return more, now
end

-- nil: nobody knows.
local function look(node, known)
  local at_ms = math.floor(loop.wall_ms() / EVERY_MS + 0.5) * EVERY_MS
  local is_published = node.mycel:septum "definitions" ~= nil -- before the first one daemons run none
  local workflows = ask(node, "workflow list", { all = is_published or nil })
  local nodes = workflows and ask(node, "top", {})
  if not nodes then return nil end
  local failed, now = failures(workflows, known)
  local row = { time_ms = at_ms, records = 0, failed = failed, delivered = 0, uses = 0 }
  for _, workflow in ipairs(workflows) do row.records = row.records + (workflow.rate or 0) end
  for _, one in ipairs(nodes) do
    row.delivered = row.delivered + (one.delivered or 0)
    row.uses = row.uses + (one.gets or 0) + (one.puts or 0)
  end
  for _, name in ipairs { "records", "delivered", "uses" } do row[name] = math.floor(row[name] * 10 + 0.5) / 10 end
  return row, now
end

--- Keeps it, as long as the task runs.
---@param node myco.node
function M.keep(node)
  node.history = {}
  node:ready "1h"
  local known = {}
  while true do
    task.sleep((EVERY_MS - loop.wall_ms() % EVERY_MS) / 1000) -- all nodes have the same times
    local row, now = look(node, known)
    if row then
      known = now
      if #node.history == ROWS_MAX then table.remove(node.history, 1) end
      node.history[#node.history + 1] = row
    end
  end
end

return M
