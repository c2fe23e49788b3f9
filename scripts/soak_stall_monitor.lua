-- Watches the machine, not us: a timer that is due every few milliseconds, at a priority above all else, on one
-- processor. How late it comes is how long that processor stood still (a host that took it away, an interrupt, memory
-- that was cleared). Writes a line for each time: when it began, in ms of today as logs.now_ms(), how long it was, and
-- how much of it the kernel charged to the process PID, which ran there and was as still as all else.
-- Run by scripts/soak.lua: soak_stall_monitor.lua MS PID

package.path = "scripts/?.lua;" .. package.path

local logs <const> = require "node_logs"
local uv <const> = require "luv"

local PERIOD_MS <const>, LEAST_MS <const>, THREADS <const> = 5, tonumber(arg[1]), "/proc/" .. arg[2] .. "/task"

local usages <const> = {} -- one file for each of its threads
for thread in uv.fs_scandir_next, assert(uv.fs_scandir(THREADS)) do
  usages[#usages + 1] = uv.fs_open(("%s/%s/schedstat"):format(THREADS, thread), "r", 0)
end

--- The time that was charged to it so far; a thread that has ended counts no more.
local function charged_ms()
  local ns = 0
  for _, file in ipairs(usages) do ns = ns + tonumber((uv.fs_read(file, 64, 0) or "0"):match("%d+")) end
  return ns / 1e6
end

local timer <const> = uv.new_timer()
local before, charged_before = uv.hrtime(), charged_ms()
timer:start(PERIOD_MS, PERIOD_MS, function()
  local now, charged = uv.hrtime(), charged_ms()
  local late_ms, mine_ms = (now - before) / 1e6 - PERIOD_MS, math.max(0, charged - charged_before)
  before, charged_before = now, charged
  if late_ms < LEAST_MS then return end
  io.stdout:write(("%.0f %.0f %.0f\n"):format(logs.now_ms() - late_ms, late_ms, math.min(late_ms, mine_ms)))
  io.stdout:flush()
end)
uv.run()
