-- Reports and pauses a step that blocks its thread. It may only be slow, so it is aborted only after a stop.

local loop <const> = require "mycorrizal.io.loop"
local scheduler <const> = require "mycorrizal.util.scheduler"
local task <const> = require "mycorrizal.task"

local M <const> = {}

local BLOCKED_MS_MAX <const>, PAUSE_MS <const>, REPORT_MS <const> = 10000, 50, 5000
local UNPAUSABLE_MS_MAX <const> = 60000 -- No stop can reach code outside a run, or code that cannot yield.
local is_resumed = false -- The running task has not waited since it was paused.

--- Reports that a step of the current task's run blocks the thread. Returns that run, if there is one.
---@type fun(step: string, reason: string): myco.workflow.run?
function M.report(step, reason)
  local root = task.current() ---@type any
  while root.parent do root = root.parent end
  local run <const> = root.workflow_run
  if not run then return nil end
  reason = reason .. ". If it is in an endless loop, fix it, and then restart the workflow"
  if not run.blocked or run.blocked.until_ms < loop.now_ms() then run.options.log("warn", reason) end
  run.blocked = { step = step, reason = reason, for_ms = 0, is_stalled = true, until_ms = loop.now_ms() + REPORT_MS }
  return run
end

--- The function for core.watch_code(). The watchdog's hook calls it inside a user's code.
---@type fun(blocked_ms: integer, can_yield: boolean): must_pause: boolean, must_abort: boolean?
function M.on_overdue(blocked_ms, can_yield)
  if blocked_ms < BLOCKED_MS_MAX and not is_resumed then return false end
  local current <const>, frame <const> = task.current(), debug.getinfo(2, "Sl") ---@type any, any
  local run <const> = can_yield and current and current.co == coroutine.running()
    and M.report("lua", ("%s:%d: the code has not returned"):format(frame.short_src, frame.currentline))
  if not run then return false, blocked_ms >= UNPAUSABLE_MS_MAX end
  if run.abort_at_ms and loop.now_ms() >= run.abort_at_ms then return false, true end
  current.suspended_in = M -- The scheduler would otherwise resume the task without a pause.
  loop.after(PAUSE_MS, function()
    is_resumed = true
    scheduler.resume(current, M)
    is_resumed = false
  end)
  return true
end

return M
