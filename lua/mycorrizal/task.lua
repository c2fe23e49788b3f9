-- Tasks: code that waits reads as straight lines, and nothing that was started is forgotten.
--
-- A task is a coroutine. A parent ends after its children; one that is cancelled, or that raises,
-- cancels them. Waiting is a checkpoint: there, a cancelled task is unwound by an error (its
-- <close> variables are closed). A task is resumed on a later turn of the loop, never inside the
-- callback that it waits for.

local belongings <const> = require "mycorrizal.util.session_resources"
local cooldown <const> = require "mycorrizal.util.cooldown"
local core <const> = require "mycorrizal.core"
local loop <const> = require "mycorrizal.io.loop"
local text <const> = require "mycorrizal.text"

--- A task is a coroutine that the event loop runs. A task can wait, for example for I/O, without blocking other tasks.
---@class myco.task
---@field status "running"|"done"|"failed"|"cancelled" The current state.
---@field results table? Return values of the task's function, in the format of table.pack().
---@field error any Error that the task raised.
---@field traceback string? Stack trace of a task that failed.
---@field span myco.span? Current tracing span. See mycorrizal.traces.
---@field private co thread
---@field package belongs_to table? See util/session_resources.lua.
---@field private parent myco.task?
---@field children myco.task[] The child tasks that are still running. Do not modify the list.
---@field private guard { ends_ms: number }?
---@field private on_end fun()[]
---@field private on_cancel fun()?
---@field private cancelled string? why
---@field private joined boolean?
---@field private aborted string? The message of the abort that ended it, or a task that it waited for.
---@field private shields integer
---@field private token table? of what it waits for
---@field private started_ms number? When the task was created, for `pulse tasks`.
local Task <const> = {}
Task.__index = Task

local M <const> = {}

local SLICE_MS <const> = 10
local WAIT <const> = {}
local CANCELED <const> = setmetatable({}, { __tostring = function() return "the task was cancelled" end })

local current

--- Handles the error of a task that has no parent. The default handler logs the error.
---@param message string Error message with a traceback.
function M.on_error(message)
  core.report(message)
  local owner <const> = belongings.owner_of()
  if owner and owner.on_error then owner.on_error(message) end
end

-- ── Turns ──

local resume, end_hard

local function schedule(task, ...) loop.defer(resume, task, ...) end

-- A task in a guard is suspended when its slice of time is over, and ended after its deadline, or
-- when it was cancelled and does not come to a checkpoint.
local function arm(task)
  local guard = task.guard
  if not guard then return end
  local left_ms = task.cancelled and task.shields == 0 and SLICE_MS or guard.ends_ms - loop.now_ms()
  core.guard(task.co, SLICE_MS, left_ms)
end

function resume(task, ...)
  if coroutine.status(task.co) ~= "suspended" then return end
  if next(cooldown.calls_by_owner) and cooldown.postpone(resume, task, ...) then return end
  local before = current
  current = task
  arm(task)
  local ok, what = coroutine.resume(task.co, ...)
  if task.guard then core.guard(task.co) end
  task, current = current, before -- With try(), another task of the same coroutine may have stopped last.
  if not ok then return end_hard(task, what) end
  if what ~= WAIT and coroutine.status(task.co) == "suspended" then schedule(task) end
end

-- ── Waiting ──

local function check_cancelled(task)
  if task.cancelled and task.shields == 0 then error(CANCELED, 0) end
end

local function wake(task, token, ...)
  if task.token ~= token then return end -- woken already, or cancelled
  task.token = nil
  schedule(task, ...)
end

local function woken(task, ...)
  task.token = nil
  check_cancelled(task)
  return ...
end

local function running_task()
  local task = current
  if not task or coroutine.running() ~= task.co then
    error("this call blocks, so it must be made inside a task (see mycorrizal.task)", 3)
  end
  return task
end

--- Calls start(…, callback), waits for the callback, and returns the callback's arguments. If `start` returns nil or
--- false, task.await() does not wait for the callback. If `start` fails, task.await() immediately returns nil with the
--- error message and code from `start`. The task resumes in a later event-loop iteration, not inside the callback.
---@param start fun(...): any, string?, string? Starts the operation, and returns true (or nil, message and code).
---@param ... any The arguments to pass to `start`, before the callback.
---@return any ... the arguments of the callback
function M.await(start, ...)
  local task = running_task()
  check_cancelled(task)
  local token = {}
  task.token = token
  local arguments = table.pack(...)
  arguments[arguments.n + 1] = function(...) wake(task, token, ...) end
  local started, message, code = start(table.unpack(arguments, 1, arguments.n + 1))
  if not started then
    task.token = nil
    return nil, message, code
  end
  return woken(task, coroutine.yield(WAIT))
end

--- Suspends the running task for a duration.
---@param duration number|string How long to sleep, in seconds or as a string such as "200ms".
function M.sleep(duration)
  local ms = text.duration_ms(duration)
  local stop
  local task = running_task()
  task.on_cancel = function() stop() end
  M.await(function(callback)
    stop = loop.after(ms, callback)
    return true
  end)
  task.on_cancel = nil
end

--- Suspends this task until all other ready tasks have run.
function M.yield()
  local task = running_task()
  check_cancelled(task)
  coroutine.yield()
  check_cancelled(task)
end

-- ── Life ──

local function on_raised(raised)
  if raised == CANCELED then return { cancelled = true } end
  return { message = raised, traceback = debug.traceback(tostring(raised), 2) }
end

local function wait_for_children(task)
  while task.children[1] do
    task.token = {}
    local token = task.token
    task.children[1].on_end[#task.children[1].on_end + 1] = function() wake(task, token) end
    coroutine.yield(WAIT) -- no checkpoint: a cancelled parent waits too
  end
end

local function forget_child(parent, child)
  for i, other in ipairs(parent.children) do
    if other == child then return table.remove(parent.children, i) end
  end
end

local function report_failure(task)
  local parent = task.parent
  if task.joined then return end
  if parent then
    parent.failure = parent.failure or task
    parent:cancel()
  else
    belongings.run_as(task, M.on_error, task.traceback or tostring(task.error))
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
  elseif not raised then
    task.status, task.results = "done", table.pack(table.unpack(results, 2, results.n))
  elseif raised.cancelled or note_overrun(task) then
    task.status = "cancelled"
  else
    task.status, task.error, task.traceback = "failed", raised.message, raised.traceback
  end
end

local function tell_end(task)
  belongings.untrack(task)
  if task.parent then forget_child(task.parent, task) end
  if task.status == "failed" then report_failure(task) end
  for _, callback in ipairs(task.on_end) do callback() end
end

local function cancel_children(task)
  for _, child in ipairs({ table.unpack(task.children) }) do child:cancel() end
end

local function begin(task, fn, ...)
  check_cancelled(task)
  return fn(...)
end

local function body(task, fn, ...)
  local results = table.pack(xpcall(begin, on_raised, task, fn, ...))
  local aborted <const> = core.aborted[task.co]
  if aborted then
    if not task.aborted and not task.guard then cooldown.begin() end
    task.aborted, results = aborted, { false, { message = aborted:match "[^\n]*", traceback = aborted } }
  end
  if not results[1] then cancel_children(task) end
  -- Yielding ends an abort, and keeps a series of handlers from holding the event loop.
  if (aborted or task.joined and core.is_loop_held()) and coroutine.isyieldable() then coroutine.yield() end
  wait_for_children(task)
  take_outcome(task, results)
  tell_end(task)
  return WAIT
end

-- Ends a task whose error struck outside its function, for example because no memory was left.
function end_hard(task, message)
  task.status, task.error = note_overrun(task) and "cancelled" or "failed", message
  task.traceback = debug.traceback(task.co, tostring(message))
  cancel_children(task)
  tell_end(task)
  if task.parent and task.parent.co == task.co then end_hard(task.parent, message) end
end

local function inherit_abort(ended)
  if current and ended.status == "failed" and core.abort_caller(ended.aborted) then current.aborted = ended.aborted end
end

local function create(parent, guard, co)
  local task = setmetatable(
    { status = "running", parent = parent, guard = guard, children = {}, on_end = {}, shields = 0 }, Task)
  task.belongs_to, task.co = parent, co
  if parent then parent.children[#parent.children + 1], task.span = task, parent.span end
  return task
end

local function new(parent, guard, fn, ...)
  local task = create(parent, guard, coroutine.create(body))
  task.started_ms = loop.now_ms()
  schedule(task, task, fn, ...)
  return parent and task or belongings.track(task)
end

--- Starts a child of the running task. If the child task raises an error and no task waits for it with join(), the
--- error also terminates the parent task.
---@param fn fun(...): ... The function to run. It receives the remaining arguments (`...`).
---@return myco.task
function M.spawn(fn, ...)
  local parent = running_task()
  check_cancelled(parent)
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
  if parent.shields > 0 then forget_child(parent, child) end -- Inside shield(), a cancellation must not reach it.
  child.joined, current = true, child
  body(child, fn, ...)
  current = parent
  if child.aborted then inherit_abort(child) end
  if child.status ~= "failed" then check_cancelled(parent) end -- A cancellation must not hide an error.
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
  local worker = belongings.serve_resource(M.start(work, owner), owner)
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
  for _, child in ipairs({ table.unpack(self.children) }) do child:cancel(reason) end
  if self.shields > 0 or not self.token then return end
  if self.on_cancel then self.on_cancel() end
  self.on_cancel = nil
  wake(self, self.token)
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

--- Waits until the task has finished, and returns the same results as task:result().
---@return any ... the results of the task's function
function Task:join()
  self.joined = true
  if self.status == "running" then
    M.await(function(callback)
      self.on_end[#self.on_end + 1] = callback
      return true
    end)
  end
  if self.aborted then inherit_abort(self) end
  return self:result()
end

--- Runs fn(…) with a time limit. If `limit` expires, the call returns nil, "timed out", "ETIMEDOUT".
---@param limit number|string The time limit, in seconds or as a string such as "5s".
---@param fn fun(...): ... The function to run. It receives the remaining arguments (`...`).
---@return any ... the results of `fn`
function M.deadline(limit, fn, ...)
  local child = M.spawn(fn, ...)
  child.on_end[1] = loop.after(text.duration_ms(limit), function() child:cancel("ETIMEDOUT") end)
  return child:join()
end

--- Runs fn(…) to completion, even if the task is cancelled meanwhile. Use it for cleanup code that needs to wait.
---@param fn fun(...): ... The function to run. It receives the remaining arguments (`...`).
---@return any ... the results of `fn`
function M.shield(fn, ...)
  local task = running_task()
  task.shields = task.shields + 1
  local results = table.pack(pcall(fn, ...))
  task.shields = task.shields - 1
  if not results[1] then error(results[2], 0) end
  return table.unpack(results, 2, results.n)
end

--- Returns the running task, or nil outside a task.
---@return myco.task?
function M.current() return current end

belongings.running_task = M.current

return M
