-- Finds the processes that a child process has started. A process group would be simpler, but would take the terminal
-- from them. On Windows, process.lua uses a job object instead, and this module finds nothing.

local directory <const> = require "mycorrizal.io.directory"
local platform <const> = require "mycorrizal.io.platform"
local process <const> = require "mycorrizal.io.process"
local uv <const> = require "luv"

local M <const> = {}

-- Returns the lines "PID STATE PARENT" of all processes.
local function list_processes()
  if platform.is_windows then return "" end
  if platform.name ~= "linux" then
    local ps <const> = assert(process.spawn { "/bin/ps", "-A", "-o", "pid=", "-o", "stat=", "-o", "ppid=" })
    ps:wait_end()
    return ps.out
  end
  local lines <const> = {}
  for _, name in ipairs(directory.list "/proc" or {}) do
    local file <close> = name:find "^%d+$" and io.open(("/proc/%s/stat"):format(name)) or nil
    local fields <const> = file and (file:read "a" or ""):match "^.*%) (%S+ %d+)" -- The process may have exited.
    lines[#lines + 1] = fields and name .. " " .. fields or nil
  end
  return table.concat(lines, "\n")
end

--- Returns those of the given processes that still run, and all their descendants.
---@param pids integer[]
---@return integer[]
function M.of(pids)
  local children <const>, is_unseen <const>, found <const> = {}, {}, {}
  for pid_text, state, parent_text in list_processes():gmatch "(%d+) +(%S+) +(%d+)" do
    local pid <const>, parent <const> = math.tointeger(pid_text) or 0, math.tointeger(parent_text) or 0
    children[parent] = children[parent] or {}
    table.insert(children[parent], pid)
    is_unseen[pid] = not state:find "^Z"
  end
  local function add(list)
    for _, pid in ipairs(list) do
      if is_unseen[pid] then
        found[#found + 1], is_unseen[pid] = pid, false
        add(children[pid] or {})
      end
    end
  end
  add(pids)
  return found
end

--- Sends a signal to those of the processes that still exist, and that this user may signal.
---@param pids integer[]
---@param signal string such as "sigterm"
---@param except_pid integer?
function M.kill(pids, signal, except_pid)
  for _, pid in ipairs(pids) do
    if pid ~= except_pid then uv.kill(pid, signal) end
  end
end

return M
