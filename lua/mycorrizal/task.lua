-- Tasks: coroutines that the event loop runs, under the rules of structured concurrency.
--
-- A parent ends after its children, and cancels them if it fails or is cancelled. Every wait is a checkpoint, at which
-- an error unwinds a cancelled task. util/scheduler.lua suspends and resumes tasks; this file has their life cycle.

local resources <const> = require "mycorrizal.util.session_resources"
local cooldown <const> = require "mycorrizal.util.cooldown"
local core <const> = require "mycorrizal.core"
local loop <const> = require "mycorrizal.io.loop"
local scheduler <const> = require "mycorrizal.util.scheduler"
local text <const> = require "mycorrizal.text"

--- A task is a coroutine that the event loop runs. A task can wait, for example for I/O, without blocking other tasks.
---@class myco.task
---@field status "running"|"done"|"failed"|"cancelled" The current state.
---@field results table? Return values of the task's function, in the format of table.pack().
---@field error any Error that the task raised.
---@field traceback string? Stack trace of a task that failed.
---@field span myco.span? Current tracing span. See mycorrizal.traces.
---@field package co thread
---@field package belongs_to table? See util/session_resources.lua.
---@field package parent myco.task?
---@field children myco.task[] The child tasks that are still running, in no particular order. Do not modify the list.
---@field private position integer? Its index in its parent's `children`.
---@field private guard { ends_ms: number }?
---@field private on_end fun()[]
---@field private on_cancel fun()?
---@field private cancelled string? The reason.
---@field private is_cancelled_by_parent boolean?
---@field private parent_joiners integer? How many of its joiners are its parent, or descend from that.
---@field private cancelled_joiners integer? How many of its joiners have left after its cancellation.
---@field private has_lost_child boolean? Its cancellation has ended a child that it did not wait for.
---@field private joined boolean? Its error is not reported, because other code handles it.
---@field private fails_by_itself boolean? Its error is not the result of a cancellation.
---@field private aborted string? The message of the abort that ended it, or a task that it waited for.
---@field private shields integer
---@field private shield_id table? Identifies the outermost shield() that it is in.
---@field private shielded_by table? Its parent's `shield_id` when it was created.
---@field private cannot_wait boolean? It runs where Lua cannot yield.
---@field private runs_start boolean? It runs the start() of a script or module.
---@field private attempt myco.job? The job whose handler it runs.
---@field private started_ms number? When the task was created, for `pulse tasks`.
local Task <const> = {}
Task.__index = Task

local M <const> = {}

local CANCELED <const> = scheduler.CANCELED
local check_cancelled <const>, running_task <const>, waiting_task <const> =
  scheduler.check_cancelled, scheduler.running_task, scheduler.waiting_task
local state <const> = scheduler.state

--- Handles the error of a task that has no parent. The default handler logs the error.
---@param message string Error message with a traceback.
function M.on_error(message)
  core.report(message)
  local owner <const> = resources.owner_of()
  if owner and owner.on_error then owner.on_error(message) end
end

-- ── Waiting ──

--- Calls start(…, callback), waits for the callback, and returns the callback's arguments. If `start` returns nil or
--- false, task.await() does not wait for the callback. If `start` fails, task.await() immediately returns nil with the
--- error message and code from `start`. The task resumes in a later event-loop iteration, not inside the callback.
---@param start fun(...): any, string?, string? Starts the operation, and returns true (or nil, message and code).
---@param ... any The arguments to pass to `start`, before the callback.
---@return any ... the arguments of the callback
function M.await(start, ...) return scheduler.await(start, ...) end

--- Suspends the running task for a duration.
---@param duration number|string How long to sleep, in seconds or as a string such as "200ms".
function M.sleep(duration)
  local ms = text.duration_ms(duration)
  local task, stop = waiting_task(), nil
  scheduler.await(function(callback)
    stop = loop.after(ms, callback)
    task.on_cancel = stop
    return true
  end)
  task.on_cancel = nil
end

--- Suspends this task until all other ready tasks have run.
function M.yield()
  local task = waiting_task()
  check_cancelled(task)
  scheduler.pass(task)
  check_cancelled(task)
end

-- ── Life cycle ──

-- Runs before the <close> variables are closed. If one of those raises the cancellation, it must not hide an error.
local function on_raised(raised)
  local task <const> = state.current and state.current.co == coroutine.running() and state.current or {}
  if raised ~= CANCELED then task.raised = { message = raised, traceback = debug.traceback(tostring(raised), 2) } end
  task.raised = task.raised or { cancelled = true }
  return task.raised
end

local function wait_for_children(task)
  if not task.children[1] then return end
  scheduler.await_uncancelled(task, function(callback) task.on_childless = callback end)
end

local function forget_child(parent, child)
  local children <const> = parent.children
  local last <const> = children[#children]
  children[child.position], last.position = last, child.position
  children[#children] = nil
  if parent.on_childless and not children[1] then parent.on_childless() end
end

local function report_unfinished(task)
  local parent = task.parent
  if task.joined then return end
  if task.status == "cancelled" then
    if task.is_cancelled_by_parent and (task.parent_joiners or 0) == 0 then parent.has_lost_child = true end
  elseif (task.joiners or 0) > (task.fails_by_itself and task.cancelled_joiners or 0) then
    return
  elseif parent then
    parent.failure = parent.failure or task
    parent.fails_by_itself = parent.fails_by_itself or task.fails_by_itself or not parent.cancelled
    parent:cancel()
  else
    resources.run_as(task, M.on_error, task.traceback or tostring(task.error))
  end
end

-- A guarded task that was ended by force counts as cancelled, whatever was raised in it.
local function note_overrun(task)
  local guard = task.guard
  if guard and not task.cancelled and loop.now_ms() >= guard.ends_ms then task.cancelled = "ETIMEDOUT" end
  return guard and task.cancelled
end

local function take_outcome(task, results)
  local raised = not results[1] and results[2] ---@type any
  if type(raised) == "string" then raised = { message = raised } end -- no memory was left for on_raised()
  local failure = task.failure
  if failure then
    task.status, task.error, task.traceback = "failed", failure.error, failure.traceback
    task.aborted = task.aborted or failure.aborted
  elseif not raised and not task.has_lost_child then
    task.status, task.results = "done", table.pack(table.unpack(results, 2, results.n))
  elseif not raised or raised.cancelled or note_overrun(task) then
    task.status = "cancelled"
  else
    task.status, task.error, task.traceback = "failed", raised.message, raised.traceback
  end
end

local function tell_end(task)
  resources.untrack(task)
  if task.parent then forget_child(task.parent, task) end
  if task.status ~= "done" then report_unfinished(task) end
  for _, callback in ipairs(task.on_end) do callback() end
end

local function cancel_children(task, reason)
  for _, child in ipairs(task.children) do
    if not child.cancelled and (not task.shield_id or child.shielded_by ~= task.shield_id) then
      child.is_cancelled_by_parent = true
      child:cancel(reason)
    end
  end
end

local function begin(task, fn, ...)
  check_cancelled(task)
  return fn(...)
end

local function finish(task, results)
  wait_for_children(task)
  take_outcome(task, results)
  tell_end(task)
end

local function body(task, fn, ...)
  local results = table.pack(xpcall(begin, on_raised, task, fn, ...))
  local aborted <const> = core.aborted[task.co]
  if aborted then
    if not task.aborted and not task.guard then cooldown.begin() end
    task.aborted, results = aborted, { false, { message = aborted:match "[^\n]*", traceback = aborted } }
  end
  if not results[1] then
    task.fails_by_itself = task.fails_by_itself or not task.cancelled
    cancel_children(task)
  end
  -- Yielding ends an abort, and keeps a series of handlers from holding the event loop.
  if (aborted or task.joined and core.is_loop_held()) and coroutine.isyieldable() then scheduler.pass(task) end
  finish(task, results)
end

local function is_inline(task) return task.parent and task.parent.co == task.co end

-- Ends a task after an error outside its function, for example because no memory was left.
local function end_crashed(task, message)
  task.status, task.error = note_overrun(task) and "cancelled" or "failed", message
  task.traceback = debug.traceback(task.co, tostring(message))
  cancel_children(task)
  tell_end(task)
  if is_inline(task) then end_crashed(task.parent, message) end
end

-- The coroutine is closed, so the tasks that shared it wait for their children in a new one.
local function end_closed(task, is_clean, raised)
  local tasks <const> = { task }
  while is_inline(tasks[#tasks]) do tasks[#tasks + 1] = tasks[#tasks].parent end
  local outcome <const> = (is_clean or raised == CANCELED) and { cancelled = true } or { message = raised }
  local co <const> = coroutine.create(function()
    for i, ending in ipairs(tasks) do
      state.current = ending
      cancel_children(ending)
      finish(ending, { false, i == #tasks and outcome or { cancelled = true } })
    end
  end)
  for _, ending in ipairs(tasks) do ending.co = co end
  scheduler.start(task)
end

scheduler.on_crash, scheduler.on_closed = end_crashed, end_closed

local function inherit_abort(ended)
  local task <const> = state.current
  if task and ended.status == "failed" and core.abort_caller(ended.aborted) then task.aborted = ended.aborted end
end

local function create(parent, guard, co)
  local task <const> = setmetatable({
    status = "running", parent = parent, guard = guard, children = {}, on_end = {}, shields = 0, belongs_to = parent,
    co = co, position = parent and #parent.children + 1,
  }, Task)
  if parent then parent.children[task.position], task.span, task.shielded_by = task, parent.span, parent.shield_id end
  return task
end

local function new(parent, guard, fn, ...)
  local task = create(parent, guard, coroutine.create(body))
  task.started_ms = loop.now_ms()
  scheduler.start(task, task, fn, ...)
  return parent and task or resources.track(task)
end

--- Starts a child of the running task. If the child task raises an error and no task waits for it with join(), the
--- error also terminates the parent task.
---@param fn fun(...): ... The function to run. It receives the remaining arguments (`...`).
---@return myco.task
function M.spawn(fn, ...)
  local parent = running_task()
  check_cancelled(parent)
  if parent.cannot_wait then scheduler.refuse_wait() end -- It could not wait for the child.
  return new(parent, parent.guard, fn, ...)
end

--- Runs fn(…) immediately as a child task, waits until it and its own children have finished, and returns that task.
--- Unlike pcall(), task.try() also catches errors in tasks that `fn` spawns. If the calling task is cancelled,
--- task.try() does not catch the cancellation.
---@param fn fun(...): ... The function to run. It receives the remaining arguments (`...`).
---@return myco.task
function M.try(fn, ...)
  local parent = running_task()
  check_cancelled(parent)
  local child = create(parent, parent.guard, parent.co) -- Sharing the coroutine keeps this cheap for every message.
  child.joined, child.cannot_wait, state.current = true, not coroutine.isyieldable(), child
  body(child, fn, ...)
  state.current = parent
  if child.aborted then inherit_abort(child) end
  -- A cancellation must not hide an error or a resource.
  if parent.cancelled and child.status ~= "failed" and not scheduler.has_resource(child) then
    check_cancelled(parent)
  end
  return child
end

--- Starts a task without a parent. You can call task.start() outside a task.
---@param fn fun(...): ... The function to run. It receives the remaining arguments (`...`).
---@return myco.task
function M.start(fn, ...) return new(nil, nil, fn, ...) end

--- Calls work(owner) repeatedly for as long as has_work(owner) returns true. The calls run in tasks that have no
--- parent. Call task.serve() whenever new work arrives. The number of running tasks is stored in `owner.working`.
---@generic T: { working: integer }
---@param owner T The value to pass to `has_work` and `work`.
---@param has_work fun(owner: T): boolean A function that returns true while work remains.
---@param work fun(owner: T) A function that does the next piece of work.
---@param parallel integer? Maximum number of concurrent tasks. (default: 1)
function M.serve(owner, has_work, work, parallel)
  if owner.working >= (parallel or 1) or not has_work(owner) then return end
  owner.working = owner.working + 1
  local worker = resources.serve_resource(M.start(work, owner), owner)
  worker.on_end[#worker.on_end + 1] = function()
    owner.working = owner.working - 1
    if not worker.cancelled then M.serve(owner, has_work, work, parallel) end
  end
end

--- Starts a task that has no parent, and suspends it regularly so that it cannot block the event loop. Use it for
--- long-running code, such as REPL input. The task is suspended after every 10 ms of execution. If the task runs for
--- longer than `limit`, it is stopped with an error. Checking the time limit makes the task run more slowly.
---@param limit number|string The task's time limit, in seconds or as a string such as "5s".
---@param fn fun(...): ... The function to run. It receives the remaining arguments (`...`).
---@return myco.task
function M.start_guarded(limit, fn, ...)
  local ms = text.duration_ms(limit)
  local task = new(nil, { ends_ms = loop.now_ms() + ms }, fn, ...)
  local stop = loop.after(ms, function() task:cancel("ETIMEDOUT") end)
  task.on_end[1] = stop
  return task
end

--- Cancels the task and its children. A waiting task stops immediately, and a running task stops the next time that it
--- waits.
---@param reason string? Why the task is cancelled.
function Task:cancel(reason)
  if self.status ~= "running" or self.cancelled then return end
  self.cancelled = reason or "ECANCELED"
  cancel_children(self, reason)
  if self.shields == 0 then scheduler.interrupt(self) end
end

--- An alias of `task:cancel()`.
Task.close = Task.cancel

--- Returns the results of a finished task, or raises its error. Returns nil, a message and a code if the task was
--- cancelled.
---@return any ... the results of the task's function
function Task:result()
  if self.status == "failed" then error(self.error, 0) end
  if self.status == "cancelled" then
    if self.cancelled == "ETIMEDOUT" then return nil, "timed out", "ETIMEDOUT" end
    return nil, "cancelled", "ECANCELED"
  end
  return table.unpack(self.results, 1, self.results.n)
end

--- Waits until the task has finished, and returns the same results as task:result(). If the caller is cancelled just
--- after that, it still receives an error or a closable result such as a lock, and stops at its next wait.
---@return any ... the results of the task's function
function Task:join()
  if self.status == "running" then scheduler.join(self) end
  if self.aborted then inherit_abort(self) end
  return self:result()
end

--- Runs fn(…). After `limit`, cancels it and returns nil, "timed out", "ETIMEDOUT". Writes that `fn` had started may
--- have been applied, so a retry can repeat them.
---@param limit number|string The time limit, in seconds or as a string such as "5s".
---@param fn fun(...): ... The function to run. It receives the remaining arguments (`...`).
---@return any ... the results of `fn`
function M.deadline(limit, fn, ...)
  local ms <const> = text.duration_ms(limit)
  waiting_task()
  local child = M.spawn(fn, ...)
  child.on_end[1] = loop.after(ms, function() child:cancel("ETIMEDOUT") end)
  return child:join()
end

--- Runs fn(…) to completion, even if the task is cancelled meanwhile. Use it for cleanup code that needs to wait.
---@param fn fun(...): ... The function to run. It receives the remaining arguments (`...`).
---@return any ... the results of `fn`
function M.shield(fn, ...)
  local task = running_task()
  task.shields, task.shield_id = task.shields + 1, task.shield_id or {}
  local results = table.pack(pcall(fn, ...))
  task.shields = task.shields - 1
  if task.shields == 0 then
    task.shield_id = nil
    if task.cancelled then cancel_children(task, task.cancelled) end
  end
  if not results[1] then error(results[2], 0) end
  return table.unpack(results, 2, results.n)
end

--- Returns the running task, or nil outside a task.
---@return myco.task?
function M.current() return state.current end

resources.running_task = M.current

return M
