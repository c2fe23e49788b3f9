-- Ends one run of a script or module: lets it finish its work, calls its stop(), and closes what it owns.

local cooldown <const> = require "mycorrizal.util.cooldown"
local core <const> = require "mycorrizal.core"
local deferred_replies <const> = require "mycorrizal.cytoplasm.deferred_replies"
local handovers <const> = require "mycorrizal.cytoplasm.handover"
local loop <const> = require "mycorrizal.io.loop"
local session_resources <const> = require "mycorrizal.util.session_resources"
local task <const> = require "mycorrizal.task"

local M <const> = {}

--- The longest wait for jobs and stream messages in progress, then for queued messages, and then for watches.
M.DRAIN_MS = 3000

local STOP_LIMIT <const> = "1s"
local LAST_HANDLERS_MS <const> = 250 -- The next run waits this long for handlers that outlast stop().
local LAST_LOCKS_MS <const> = 1000 -- After on_lost, it waits this long for the locks, which are released last.

--- Closes everything that an owner still has.
---@param owner myco.owner
---@param grace_ms number?
function M.close_owner(owner, grace_ms)
  owner.loss_handlers = owner.loss_handlers or {}
  session_resources.close_owned_by(owner, function(object, raised)
    session_resources.run_as(owner, task.on_error, ("%s: cannot close %s: %s"):format(owner, object, raised))
  end, grace_ms)
end

local function call_stop(name, handle)
  local state -- It counts even if the limit cancels a task that stop() has spawned.
  local ok <const>, raised <const>, _, code <const> =
    pcall(task.deadline, STOP_LIMIT, function() state = handle:stop() end)
  if ok and code ~= "ETIMEDOUT" then return state end
  task.on_error(ok and ("module %s did not stop in time during its shutdown"):format(name)
    or ("module %s failed to stop: %s"):format(name, raised))
  if ok then return state end
end

--- Calls the stop() of a run that has started, unless that was done, and returns its result.
---@param running myco.supervised_module
---@param run myco.module_run
---@return any state
function M.stop(running, run)
  running.handle = nil
  run.stopping = run.stopping or session_resources.move(task.start(call_stop, running.name, run.handle), run.owner)
  return (run.stopping:join())
end

-- Returns the owners' workers and consumers, their subscriptions and their watches, except those that a call is using.
local function sources_of_work(...)
  local workers <const>, subscriptions <const>, watches <const> = {}, {}, {}
  for _, owner in ipairs { ... } do
    for _, object in ipairs(session_resources.list(owner)) do
      if object.is_busy and not session_resources.user_of(object) then
        object.opened_by = nil
        table.insert(object.feed and subscriptions or object.pauses_last and watches or workers, object)
      end
    end
  end
  return workers, subscriptions, watches
end

local function pause_all(objects)
  for _, object in ipairs(objects) do object:pause() end
  return objects
end

local function wait_until_idle(objects)
  local deadline_ms <const> = loop.now_ms() + M.DRAIN_MS
  local at = 1
  while objects[at] and loop.now_ms() < deadline_ms do
    if objects[at]:is_busy() then
      task.sleep "1ms"
      at = 1
    else
      at = at + 1
    end
  end
end

local function begin_handover(running, run)
  running.handover = running.handover or handovers.new()
  run.owner.handover = running.handover
  return running.handover
end

--- Keeps a run that has not started from taking any more work. It does not wait.
---@param running myco.supervised_module
---@param run myco.module_run
---@return table[] suspended its workers, consumers, watches and subscriptions
function M.suspend(running, run)
  local workers <const>, subscriptions <const>, watches <const> = sources_of_work(run.owner)
  pause_all(table.move(watches, 1, #watches, #workers + 1, workers))
  begin_handover(running, run):pause(subscriptions, false)
  return table.move(subscriptions, 1, #subscriptions, #workers + 1, workers)
end

-- Jobs may send requests to the subscriptions, and any handler may wait for what a watch does. A subscription may only
-- observe requests, so nothing is paused for a reply unless that subscription has replied late before.
local function drain(running, run)
  local function replies(before_ms)
    return { is_busy = function() return deferred_replies.are_expected(run.owner, before_ms) end }
  end
  if not replies(0).is_busy() then wait_until_idle { replies(loop.now_ms()) } end
  wait_until_idle(pause_all((sources_of_work(run.owner, running.state_owner))))
  local _, subscriptions <const> = sources_of_work(run.owner, running.state_owner)
  running.state_owner.handover = begin_handover(running, run)
  running.handover:pause(subscriptions, not run.blocks_loop)
  wait_until_idle(table.move(subscriptions, 1, #subscriptions, 2, { replies(0) }))
  wait_until_idle(pause_all(select(3, sources_of_work(run.owner, running.state_owner))))
end

-- The script's code is paused meanwhile, because a table that changes during a traversal can hide entries from it.
local function search_from(root, running, run, replaceable)
  if root == nil then return function() return false end end
  local _ <close>, search <const> = cooldown.pause(run.owner), require "mycorrizal.modules.state_resources"
  local _ <close> = cooldown.pause(running.state_owner)
  local is_reachable <const>, add_classes <const> = search(root, running.node, run.version, replaceable)
  return function(object)
    local user <const> = session_resources.user_of(object) or session_resources.waiter_of(object)
    return object ~= run.task and (is_reachable(object.luv_handle or object) or user and is_reachable(user))
  end, add_classes
end

-- The resources in the state get an owner that outlasts the runs, so that a failed start does not close them.
local function keep_state_resources(running, run)
  local handlers <const>, used_by_handlers <const> = {}, {}
  local is_in_state <const>, add_classes <const> = search_from(running.state, running, run, handlers)
  local is_in_handlers <const> = search_from(handlers[1] and handlers, running, run)
  for _, owner in ipairs { running.state_owner, run.owner } do
    for _, object in ipairs(session_resources.list(owner)) do
      local is_kept = is_in_state(object)
      if not is_kept and is_in_handlers(object) then is_kept, used_by_handlers[object] = true, true end
      local new_owner <const> = is_kept and running.state_owner or run.owner
      if object.belongs_to == owner and new_owner ~= owner then session_resources.transfer(object, new_owner) end
    end
  end
  running.replaceable = next(used_by_handlers) and { handlers = handlers, resources = used_by_handlers }
  for _, object in ipairs(session_resources.list(running.state_owner)) do
    if object.is_busy then object:resume() end
    if object.blocks_next_run then session_resources.transfer(object, run.owner) end -- The run's end cancels it.
  end
  if not add_classes then return end
  local _ <close> = cooldown.pause(run.owner)
  add_classes()
  for _, object in ipairs(session_resources.list(run.owner)) do
    if object.belongs_to == run.owner and not object.blocks_next_run and is_in_state(object) then
      core.report(("module %s: closing %s, which its state reaches only through a metatable; to keep it open, put it "
        .. "in a field of the state"):format(running.name, object))
    end
  end
end

--- Closes the inherited resources that only replaced handlers used. Those that a running request may need stay open
--- until the next reload. Call it in the supervisor's task, after a successful start.
---@param running myco.supervised_module
---@param run myco.module_run
function M.close_replaced(running, run)
  local replaceable <const> = assert(running.replaceable)
  running.replaceable = nil
  local is_used <const> = search_from(replaceable.handlers, running, run)
  local owner <const> = session_resources.new_owner(run.owner.name)
  local _ <close> = setmetatable({}, { __close = function() M.close_owner(owner) end })
  for _, object in ipairs(session_resources.list(running.state_owner)) do
    local is_unused <const> = replaceable.resources[object] and not object.closes_last and not is_used(object)
    if is_unused and object.belongs_to == running.state_owner then session_resources.transfer(object, owner) end
  end
  local workers <const>, subscriptions <const>, watches <const> = sources_of_work(owner)
  pause_all(table.move(watches, 1, #watches, #workers + 1, workers))
  for i, subscription in ipairs(subscriptions) do
    subscriptions[i] = task.spawn(subscription.drain, subscription, { timeout = M.DRAIN_MS / 1000 })
  end
  wait_until_idle(workers)
  for _, draining in ipairs(subscriptions) do draining:join() end
end

local function wait_until_closed(owner, limit_ms)
  local deadline_ms <const> = loop.now_ms() + limit_ms
  while session_resources.list(owner)[1] and loop.now_ms() < deadline_ms do task.sleep "1ms" end
end

--- Ends the module's current run, if any. Its subscriptions wait in `running.handover`. Call it in a task.
---@param running myco.supervised_module
function M.retire(running)
  local run <const> = running.run
  if not run then return end
  run.is_ending = true
  if run.handle then
    drain(running, run)
    running.state = M.stop(running, run)
    keep_state_resources(running, run)
    M.close_owner(run.owner)
  else
    local suspended <const> = M.suspend(running, run)
    M.close_owner(run.owner)
    wait_until_idle(suspended)
  end
  wait_until_closed(run.owner, LAST_HANDLERS_MS)
  for _, handler in ipairs(run.owner.loss_handlers) do -- A late on_lost could undo what the next run has done.
    task.deadline(session_resources.GRACE_MS / 1000, handler.join, handler)
  end
  if run.owner.loss_handlers[1] then wait_until_closed(run.owner, LAST_LOCKS_MS) end
  running.run = nil
end

return M
