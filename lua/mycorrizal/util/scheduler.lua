-- Suspends and resumes the coroutines of tasks (task.lua).
--
-- A task is resumed in a later iteration of the event loop, and never inside the callback that it waits for. Each wait
-- has its own number, so a late callback, or a resume by other code, cannot end a different wait. The time limit never
-- interrupts this file (runtime/bridge/library_files.c).

local call_site <const> = require "mycorrizal.util.call_site"
local cooldown <const> = require "mycorrizal.util.cooldown"
local core <const> = require "mycorrizal.core"
local loop <const> = require "mycorrizal.io.loop"
local warn_once <const> = require "mycorrizal.util.warn_once"

local M <const> = {}

local isyieldable <const>, running <const>, status <const>, yield <const> =
  coroutine.isyieldable, coroutine.running, coroutine.status, coroutine.yield
local pack <const>, unpack <const> = table.pack, table.unpack

local SLICE_MS <const> = 10
local CATCHES_MAX <const> = 100 -- A task that catches its cancellation this often is ended by force.
local CATCH_PAUSE_MS <const> = 10 -- If that is impossible, each further catch pauses it.

-- A task yields one of these to the scheduler. WAIT is also the first value of each resume that ends a wait.
local WAIT <const>, CLOSE <const> = {}, {}

--- The error that unwinds a cancelled task.
M.CANCELED = setmetatable({}, { __tostring = function() return "the task was cancelled" end })

--- `current` is the running task.
---@type { current: any }
local state <const> = { current = nil }
M.state = state

--- Ends a task whose coroutine has died with an error. task.lua sets this function.
---@type fun(task: any, message: any)
M.on_crash = nil

--- Ends a task whose coroutine was closed, given the results of coroutine.close(). task.lua sets this function.
---@type fun(task: any, is_clean: boolean, raised: any)
M.on_closed = nil

local last_wait = 0

-- ── Resuming ──

-- A task in a guard is suspended when its slice of time is over, and ended after its deadline, or when it was cancelled
-- and does not reach a checkpoint.
local function arm(task)
  local left_ms <const> = task.cancelled and task.shields == 0 and SLICE_MS or task.guard.ends_ms - loop.now_ms()
  core.guard(task.co, SLICE_MS, left_ms)
end

-- With `wait`, resumes the task only if it is suspended in that wait.
local function resume(task, wait, ...)
  if task.suspended_in ~= wait or status(task.co) ~= "suspended" then return end
  if next(cooldown.calls_by_owner) and cooldown.postpone(resume, task, wait, ...) then return end
  local before <const> = state.current
  state.current, task.suspended_in = task, nil
  local guard <const> = task.guard
  if guard then arm(task) end
  local ok <const>, what <const> = coroutine.resume(task.co, ...)
  if guard then core.guard(task.co) end
  task = state.current -- With try(), another task of the same coroutine may have stopped last.
  if what == CLOSE then M.on_closed(task, coroutine.close(task.co)) end
  state.current = before
  if not ok then return M.on_crash(task, what) end
  if what ~= WAIT and what ~= CLOSE and status(task.co) == "suspended" then loop.defer(resume, task) end
end

--- Schedules the first resume of a task's coroutine, with these arguments.
---@param task any
function M.start(task, ...) loop.defer(resume, task, nil, ...) end

local function wake(task, wait, ...)
  if task.awaited ~= wait then return end
  task.awaited = false
  loop.defer(resume, task, wait, WAIT, ...)
end

--- Ends the wait of a cancelled task, unless that wait is not a checkpoint.
---@param task any
function M.interrupt(task)
  if not task.awaited or task.awaited == task.uninterruptible then return end
  if task.on_cancel then task.on_cancel() end
  task.on_cancel = nil
  wake(task, task.awaited)
end

-- ── Suspending ──

local function suspend(task, wait)
  task.suspended_in = wait
  repeat until yield(WAIT) == WAIT
end

--- Suspends the running task until the next iteration of the event loop.
---@param task any
function M.pass(task)
  last_wait = last_wait + 1
  loop.defer(resume, task, last_wait, WAIT)
  suspend(task, last_wait)
end

--- Calls start(callback), and waits for the callback, even if the task is cancelled.
---@param task any
---@param start fun(callback: fun())
function M.await_uncancelled(task, start)
  last_wait = last_wait + 1
  local wait <const> = last_wait
  task.awaited, task.uninterruptible = wait, wait
  start(function() wake(task, wait) end)
  suspend(task, wait)
end

-- Closing a coroutine also ends the tasks that have called try() in it.
local function may_close(task)
  while task.cancelled and task.shields == 0 do
    if not task.parent or task.parent.co ~= task.co then return true end
    task = task.parent
  end
  return false
end

local function report_once(what) if call_site() ~= "?" then warn_once(what) end end

-- The task has continued after its cancellation, so it could be in a loop that catches the error each time.
local function on_repeated_cancellation(task)
  if task.raised then
    report_once "a <close> handler of a cancelled task cannot wait, and was cut short: use task.shield() in it"
  end
  if task.catches == 0 or not isyieldable() then return end
  if task.catches < CATCHES_MAX then return M.pass(task) end
  report_once "a cancelled task keeps catching its cancellation: after pcall(), raise errors that you do not handle"
  if may_close(task) then yield(CLOSE) end
  M.await_uncancelled(task, function(callback) loop.after(CATCH_PAUSE_MS, callback) end)
end

--- Raises the cancellation if the running task is cancelled and not shielded.
---@param task any
function M.check_cancelled(task)
  if not task.cancelled or task.shields > 0 then return end
  task.catches = task.catches and task.catches + 1 or 0
  if task.catches > 0 or task.raised then on_repeated_cancellation(task) end
  error(M.CANCELED, 0)
end

local function raise_outside_task()
  error("this call blocks, so it must be made inside a task (see mycorrizal.task)", select(2, call_site()))
end

--- Returns the running task, or raises an error outside a task.
---@return any
function M.running_task()
  local task <const> = state.current
  if not task or running() ~= task.co then raise_outside_task() end
  return task
end

--- Raises the error of a call that would have to wait where Lua cannot yield.
function M.refuse_wait()
  error("this call blocks, which is impossible in a function that C code calls, such as a callback of gsub() or "
    .. "sort(), or a file that require() loads: make the call before or after that", select(2, call_site()))
end

--- Returns whether the running code can wait.
---@return boolean
function M.can_wait()
  local task <const> = state.current
  return task ~= nil and running() == task.co and isyieldable()
end

--- Returns the running task, or raises an error if it cannot wait here. Call it before an effect that a wait follows.
---@return any
function M.waiting_task()
  local task <const> = state.current
  if not task or running() ~= task.co then raise_outside_task() end
  if not isyieldable() then
    M.check_cancelled(task)
    M.refuse_wait()
  end
  return task
end

--- Notes on a resource which wait it will end, if it is opened by the `start` function of await().
---@generic T: table
---@param object T
---@return T
function M.note_waiter(object)
  local fields = object --[[@as table]]
  fields.waiter, fields.wait = state.current, last_wait
  return object
end

local function finish_wait(task, mark, ...)
  if mark ~= WAIT then return finish_wait(task, yield(WAIT)) end
  if task.cancelled then M.check_cancelled(task) end
  return ...
end

--- See task.await().
---@param start function
---@return any ...
function M.await(start, ...)
  local task <const> = state.current
  if not task or running() ~= task.co or not isyieldable() or task.cancelled then
    M.check_cancelled(M.waiting_task())
  end
  last_wait = last_wait + 1
  local wait <const>, arguments <const> = last_wait, pack(...)
  local early_results -- Set if the callback runs before `start` has returned.
  arguments[arguments.n + 1] = function(...)
    if task.awaited == wait then
      task.awaited = false
      return loop.defer(resume, task, wait, WAIT, ...)
    end
    early_results = early_results or pack(...)
  end
  local started <const>, message <const>, code <const> = start(unpack(arguments, 1, arguments.n + 1))
  if not started then return nil, message, code end
  task.awaited = wait
  if early_results then wake(task, wait, unpack(early_results, 1, early_results.n)) end
  if task.cancelled and task.shields == 0 then M.interrupt(task) end
  task.suspended_in = wait
  return finish_wait(task, yield(WAIT))
end

-- ── Joining ──

-- If the joiner is cancelled, nobody waits for the task any longer. So an error must be reported, unless the task's
-- own cancellation has caused it.
local Join <const> = {
  __close = function(join)
    local task <const> = join.task
    if task.status ~= "running" then return end
    if task.cancelled then
      task.cancelled_joiners = (task.cancelled_joiners or 0) + 1
      return
    end
    task.joiners = task.joiners - 1
    if join.is_by_parent then task.parent_joiners = task.parent_joiners - 1 end
    for i = #task.on_end, 1, -1 do
      if task.on_end[i] == join.callback then return table.remove(task.on_end, i) end
    end
  end,
}

local function start_join(join, callback)
  join.callback = callback
  table.insert(join.task.on_end, callback)
  return true
end

--- Returns whether a task has returned a value that its receiver must close.
---@param task any
---@return boolean
function M.has_resource(task)
  for i = 1, task.results and task.results.n or 0 do
    local class <const> = debug.getmetatable(task.results[i])
    if class and rawget(class, "__close") then return true end
  end
  return false
end

--- Waits for the end of a running task. A cancellation is left to the next wait if it would drop the task's own error
--- or a resource.
---@param task any
function M.join(task)
  local joiner = M.waiting_task() -- The parent may join through a child of its own, as in deadline().
  while joiner and joiner ~= task.parent do joiner = joiner.parent end
  if joiner then task.parent_joiners = (task.parent_joiners or 0) + 1 end
  task.joiners = (task.joiners or 0) + 1
  local join <close> = setmetatable({ task = task, is_by_parent = joiner ~= nil }, Join)
  local ok <const>, raised <const> = pcall(M.await, start_join, join)
  if ok or raised == M.CANCELED and M.has_resource(task) then return end
  if raised ~= M.CANCELED or task.status ~= "failed" or not task.fails_by_itself then error(raised, 0) end
  state.current.fails_by_itself = true
end

return M
