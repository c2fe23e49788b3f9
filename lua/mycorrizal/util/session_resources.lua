-- The rules of ownership. An owner is a pulse session, a test, or one run of a script or module.
--
--  1. A resource, such as a subscription, a lock or a task, belongs to the owner of the code that opened it, if any.
--  2. A handler belongs to the resource that calls it, a child task to its parent, and a callback to its waiting task.
--  3. A *call* is one run of a handler. It lasts until the handler has ended and its request, if any, is answered.
--  4. What a call opens, also through its tasks and timers, is *in use* until the call ends (the field `opened_by`).
--  5. When an owner ends, it closes all that is not in use. That stops new work, and cancels its background tasks.
--  6. A background task that has just acquired a lock is first allowed to release it.
--  7. Locks and connections close last, when none of the owner's tasks is left.
--  8. The grace period ends all of these waits, except those for a job.
--  9. What is reachable from a script's `state` passes to the next run, and with it what its calls have in use.
-- 10. The next run continues the subscriptions and watches that it opens again, and may replace inherited routes.

local backoff <const> = require "mycorrizal.backoff"
local loop <const> = require "mycorrizal.io.loop"

local M <const> = {}

--- How long a running handler may continue after its session or script has ended.
M.GRACE_MS = 5000

local RECHECK_FIRST_MS <const>, RECHECK_MAX_MS <const> = 2, 500

---@class myco.owner
---@field name string
---@field on_error fun(message: string)? Receives the errors of its tasks and handlers.
---@field handover myco.handover? Holds the subscriptions and watches of a script's previous version.
---@field inherited myco.owner? Owns what earlier runs of its script have passed on.
---@field parked_watches table[]? On `inherited`: the watches that wait for the next run.
---@field interrupted_watches table<string, table>? On `inherited`: the watches that a new one cannot continue.
---@field has_ended boolean?
---@field loss_handlers myco.task[]? If set, its end reports its leaderships as lost, and lists the handlers.
---@field unreported_aborts integer? Counts the aborts of its code whose error has not reached `on_error`.
local Owner <const> = { __tostring = function(self) return self.name end }

local sequence_by_object <const> = setmetatable({}, { __mode = "k" }) -- All open resources, with or without an owner.
-- Keeps owned resources from being collected before they are closed.
local pinned <const> = {} -- luacheck: ignore 241
local is_resource_class <const> = setmetatable({}, { __mode = "k" }) -- A script's data can have any field name.
local last_sequence = 0
local acting_for ---@type table? Replaces the running task during run_as().

--- Returns the running task. mycorrizal.task, which requires this file, sets this function.
---@return table?
function M.running_task() end

---@param name string Identifies the owner in `pulse tasks`.
---@return myco.owner
function M.new_owner(name)
  return setmetatable({ name = name }, Owner)
end

--- Returns the owner of an object, or of the running code if no object is given.
---@param object table?
---@return myco.owner?
function M.owner_of(object)
  object = object or acting_for or M.running_task()
  while object and getmetatable(object) ~= Owner do object = rawget(object, "belongs_to") end
  return object or nil
end

local Restore <const> = { __close = function(saved) acting_for = saved[1] end }

--- Calls fn(…), which must not wait. What it opens belongs to the owner of `holder`, which is an owner or a resource.
---@param holder table
---@param fn function
---@return any ...
function M.run_as(holder, fn, ...)
  local _ <close> = setmetatable({ acting_for }, Restore)
  acting_for = holder
  return fn(...)
end

--- Returns whether track() was called for a value, even if it has been closed since.
---@param value any
---@return boolean
function M.is_resource(value)
  return type(value) == "table" and is_resource_class[getmetatable(value)] ~= nil and rawget(value, "belongs_to") ~= nil
end

--- Gives a resource to another owner, or makes it a part of another resource. With nil, it has no owner.
---@generic T: table
---@param object T
---@param holder table?
---@return T
function M.transfer(object, holder)
  rawset(object, "belongs_to", holder or false)
  local class <const> = getmetatable(object)
  is_resource_class[class] = true
  pinned[object] = holder and sequence_by_object[object] and not class.__gc or nil
  return object
end

--- Like transfer(), and also ends the resource's use by the call that opened it.
---@generic T: table
---@param object T
---@param holder table?
---@return T
function M.move(object, holder)
  rawset(object, "opened_by", nil)
  return M.transfer(object, holder)
end

-- Returns the call for which the running code works, if any. A call is a child of the task from serve_resource().
local function running_call()
  if acting_for then return rawget(acting_for, "opened_by") end
  local call = M.running_task()
  while call and call.parent and call.parent.parent do call = call.parent end
  local root <const> = call and (call.parent or call)
  return root and (root.opened_by == root and call or root.opened_by)
end

local function is_ongoing(call)
  return call and not call.cancelled and (call.status == "running" or call.is_prolonged and call.is_prolonged())
end

--- Returns whether the running code works for a call that has not ended. A change of leader is not such a request.
---@return boolean
function M.is_serving_request()
  local call <const> = running_call()
  return is_ongoing(call) and not (call.parent or call).serves.reports_leaders or false
end

--- Makes the running call last for as long as is_unanswered() returns true.
---@param is_unanswered fun(): boolean
function M.prolong_call(is_unanswered)
  local call <const> = running_call()
  if call then call.is_prolonged = is_unanswered end
end

--- Registers an object with a close() method, which the current owner calls when it ends. If the class has the field
--- `closes_first`, that method may wait, and may use the owner's other resources. With `closes_last`, the object
--- stays open until the owner's tasks have ended.
---@generic T: table
---@param object T
---@param ... table The object's parts: resources that stay with it if it moves to another owner.
---@return T
function M.track(object, ...)
  last_sequence = last_sequence + 1
  sequence_by_object[object] = last_sequence
  local owner <const> = M.owner_of()
  M.transfer(object, owner)
  if owner then rawset(object, "opened_by", running_call()) end
  for i = 1, select("#", ...) do M.move((select(i, ...)), object) end
  return object
end

local acquisitions <const> = setmetatable({}, { __mode = "k" }) -- By lock: which task acquired it, and when.

--- Returns false if the running task outlasts its owner only for a critical section that it, or a relative, was in.
--- It is then about to be cancelled.
---@return boolean
function M.may_begin_critical_section()
  local task, outlasts_owner = M.running_task(), false
  while task do
    if task.shields > 0 or task.last_lock and sequence_by_object[task.last_lock] then return true end
    task, outlasts_owner = task.parent, outlasts_owner or task.outlasts_owner
  end
  return not outlasts_owner
end

--- Like track(), for a lock that the running task has just acquired.
---@generic T: table
---@param lock T
---@return T
function M.track_lock(lock)
  acquisitions[lock] = { task = M.running_task(), time_ms = loop.now_ms() }
  return M.track(lock)
end

--- Returns the task that has acquired a lock.
---@param lock table
---@return table
function M.acquirer_of(lock) return acquisitions[lock].task end

--- Stops tracking a resource that was closed. Its running handlers keep their owner.
---@param object table
function M.untrack(object)
  sequence_by_object[object], pinned[object] = nil, nil
  local served <const> = rawget(object, "serves") -- An idle resource must not keep the coroutine of its last task.
  if served and M.worker_of(served) == object then rawset(served, "oldest_worker", nil) end
end

--- Marks a new task as one that runs the handlers of `resource`. When the owner ends, such a task and what its handler
--- has opened get a grace period, which is unlimited if the resource's class has the field `runs_to_completion`.
---@param task any
---@param resource table? Ignored unless it is a resource.
---@return any task
function M.serve_resource(task, resource)
  if not resource or not M.is_resource(resource) then return task end
  task.belongs_to, task.serves, task.opened_by = resource, resource, task
  if not M.worker_of(resource) then rawset(resource, "oldest_worker", task) end
  return task
end

--- Returns how many resources have been opened so far.
---@return integer
function M.opened_count() return last_sequence end

--- Returns the open resources of an owner, or all open resources, oldest first.
---@param owner myco.owner?
---@return table[]
function M.list(owner)
  local found <const>, sequences <const> = {}, {} -- A copy, because a finalizer can close a resource at any time.
  for object, sequence in pairs(sequence_by_object) do
    if not owner or M.owner_of(object) == owner then found[#found + 1], sequences[object] = object, sequence end
  end
  table.sort(found, function(a, b) return sequences[a] < sequences[b] end)
  return found
end

--- Returns the oldest task that runs the handlers of a resource, if any.
---@param resource table
---@return table?
function M.worker_of(resource) return rawget(resource, "oldest_worker") end

--- Returns the open resources whose field `node` is this node, and the tasks that run their handlers, oldest first.
---@param node myco.node
---@return table[]
function M.list_on_node(node)
  local found <const> = {}
  for _, object in ipairs(M.list()) do
    if rawget(rawget(object, "serves") or object, "node") == node then found[#found + 1] = object end
  end
  return found
end

--- If the object is a running handler or is in use by a call, returns the resource whose handler that is.
---@param object table
---@return table?
function M.user_of(object)
  local call <const> = rawget(object, "opened_by")
  return is_ongoing(call) and (call.parent or call).serves or nil
end

--- If the object is a timer or a request whose callback a task is waiting for, returns that task.
---@param object table
---@return table?
function M.waiter_of(object)
  local waiter <const> = rawget(object, "waiter")
  return waiter and waiter.awaited == object.wait and waiter or nil
end

-- Returns the tasks that were in a critical section when the owner ended and still are, and their ancestors. An old
-- lock, or one of a script's start(), is held for as long as its owner runs.
local function tasks_in_critical_sections(objects, ending)
  local found <const> = {}
  for _, object in ipairs(objects) do
    local acquired <const> = acquisitions[object]
    local age_ms <const>, holder = acquired and ending.began_ms - acquired.time_ms, acquired and acquired.task
    if holder and holder.status == "running" and not holder.runs_start and age_ms >= 0 and age_ms < M.GRACE_MS
      and not M.user_of(object) then
      holder.last_lock, found[holder] = holder.last_lock or object, "holder"
      while holder.parent do holder, found[holder.parent] = holder.parent, found[holder.parent] or "ancestor" end
    end
  end
  for ancestor, role in pairs(found) do
    ancestor.outlasts_owner = true
    for _, child in ipairs(role == "ancestor" and ancestor.children or {}) do
      if not found[child] then child:cancel() end
    end
  end
  return found
end

-- Closes everything that is not needed, newest first. Returns whether anything remains open.
local function close_unused(owner, ending)
  local has_grace <const> = loop.now_ms() < ending.deadline_ms
  local objects, has_closed, critical_tasks, has_work
  local function is_in_use(object)
    local user <const> = M.user_of(object)
    return user and user.runs_to_completion or has_grace and (user or critical_tasks[M.waiter_of(object) or object])
  end
  local function is_needed(object) return is_in_use(object) or object.closes_last and has_work end
  local function close(object)
    if ending.closed[object] or is_needed(object) then return end
    ending.closed[object], has_closed = true, true -- A cancelled task stays open until it has ended.
    -- Reporting the loss of what an on_lost handler has acquired again would repeat that handler.
    if owner.loss_handlers and object.report_lost and (sequence_by_object[object] or 0) <= ending.last_sequence then
      for _, handler in pairs { object:report_lost() } do table.insert(owner.loss_handlers, handler) end
    end
    local ok <const>, raised <const> = pcall(object.close, object)
    if ok then return end
    M.untrack(object)
    ending.on_error(object, raised)
  end
  repeat
    objects, has_closed, has_work = M.list(owner), false, false
    critical_tasks = tasks_in_critical_sections(objects, ending)
    for _, object in ipairs(objects) do -- Closing an election can start a handler.
      has_work = has_work or is_in_use(object) or has_grace and (object.co or object.reports_leaders)
    end
    for _, object in ipairs(objects) do
      if object.closes_first then close(object) end
    end
    for i = #objects, 1, -1 do close(objects[i]) end
  until not has_closed
  return objects[1] ~= nil
end

--- Closes all resources of an owner. Running handlers, and whatever they or cancelled tasks still open, follow later.
---@param owner myco.owner
---@param on_error fun(object: table, raised: any) Called for each object whose close() raises an error.
---@param grace_ms number? How long running handlers may continue. (default: GRACE_MS)
function M.close_owned_by(owner, on_error, grace_ms)
  local ending <const> = {
    began_ms = loop.now_ms(), deadline_ms = loop.now_ms() + (grace_ms or M.GRACE_MS), on_error = on_error,
    closed = setmetatable({}, { __mode = "k" }), last_sequence = last_sequence,
  }
  owner.has_ended = true
  local delays <const> = backoff.new(RECHECK_FIRST_MS, RECHECK_MAX_MS)
  local function check()
    if close_unused(owner, ending) then loop.after(delays:next(), check) end
  end
  check()
end

return M
