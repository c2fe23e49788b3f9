-- What nodes write in their logs, as it comes: which member is in which state, and when.

local uv <const> = require "luv"

local M <const> = {}

--- Milliseconds of today, UTC, of the clock that logs have.
---@return number
function M.now_ms()
  local seconds, micros = uv.gettimeofday()
  return seconds % 86400 * 1000 + micros / 1000
end

--- Reads the log of a node from where it was read to before, and gives each line to `fn`.
---@param node { log: string, log_at: integer? }
---@param fn fun(at_ms: number, line: string) at_ms: of today, see now_ms
function M.lines(node, fn)
  local file <close> = assert(io.open(node.log, "rb"))
  file:seek("set", node.log_at or 0)
  local text = file:read("a")
  local whole = text:match("^(.*\n)") or ""
  node.log_at = (node.log_at or 0) + #whole
  for line in whole:gmatch("[^\n]+") do
    local h, m, s = line:match("^%S+T(%d+):(%d+):([%d.]+)Z ")
    if h then fn((h * 60 + m) * 60000 + s * 1000, line) end
  end
end

--- The member that a line says has changed, and its state; nil: it says something else.
---@param line string
---@return string? name
---@return string? state
function M.member(line)
  return line:match("gossip: member changed name=(%S+) .*state=(%a+)")
end

---@class log_change
---@field at_ms number of today, see now_ms
---@field name string of the member
---@field state string

--- The same for changes of members alone.
---@param node { log: string, log_at: integer? }
---@param fn fun(change: log_change)
function M.changes(node, fn)
  M.lines(node, function(at_ms, line)
    local name, state = M.member(line)
    if name then fn({ at_ms = at_ms, name = name, state = state }) end
  end)
end

return M
