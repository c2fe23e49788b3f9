-- Integrates tasks with the test framework busted. Each test and hook runs in a task, and belongs to a scope that owns
-- what it opens. A test shares its scope with its before_each and after_each hooks. setup and teardown use the scope of
-- their describe block or file. The event loop runs only during a test, a hook or the closing of a scope, so every
-- error of a handler is attributed to one of these.

local loop <const> = require "mycorrizal.io.loop"
local script_errors <const> = require "mycorrizal.testing.script_errors"
local session_resources <const> = require "mycorrizal.util.session_resources"
local task <const> = require "mycorrizal.task"
local temporary_directory <const> = require "mycorrizal.io.temporary_directory"
local text <const> = require "mycorrizal.text"
local wait_for_wake <const> = require "mycorrizal.util.wait_for_wake"

local busted <const> = package.loaded.busted
if type(busted) ~= "table" or not busted.subscribe then
  error("cannot load mycorrizal.testing outside busted: run the spec with `mycorrizal lua $(which busted) FILE`", 0)
end

---@class myco.testing.scope
---@field workflows myco.workflow.run[]
---@field resources myco.owner Owns subscriptions, workers, locks and tasks.
---@field nodes myco.node[]
---@field clusters myco.testing.cluster[]
---@field directories string[]
---@field expected { text: string, seen: boolean?, wake: fun()? }[] Errors that do not fail a test.
---@field awaited string? The expected error that the test is waiting for.
---@field timeout number|string? Time limit of each test and hook.

local M <const> = {}

local DEFAULT_TIMEOUT <const> = "60s"

local function new_scope()
  local resources <const> = session_resources.new_owner "test"
  return { workflows = {}, resources = resources, nodes = {}, clusters = {}, directories = {}, expected = {} }
end

local scope_stack <const> = { new_scope() } -- The innermost scope is last.
local test_scope ---@type myco.testing.scope?
local active_scope ---@type myco.testing.scope? The scope of the running test or hook.

--- Returns the scope of the running test or hook.
---@param caller string The function's name, for the error message.
---@return myco.testing.scope
function M.require_active(caller)
  return active_scope
    or error(("cannot call testing.%s() here: call it inside a test, or inside a hook such as setup()")
    :format(caller), 3)
end

--- Sets the time limit of the tests and hooks that start in the innermost scope from now on.
---@param limit number|string
function M.set_timeout(limit)
  text.duration_ms(limit) -- Raises if the duration is invalid.
  scope_stack[#scope_stack].timeout = limit
end

local function current_timeout()
  local timeout = DEFAULT_TIMEOUT ---@type number|string
  for _, scope in ipairs(scope_stack) do timeout = scope.timeout or timeout end
  return timeout
end

local function match_expected_error(message)
  local has_match = false
  for _, scope in ipairs(scope_stack) do
    for _, expected in ipairs(scope.expected) do
      if message:find(expected.text, 1, true) then
        expected.seen, has_match = true, true
        if expected.wake then expected.wake() end
      end
    end
  end
  return has_match
end

-- Runs fn as a task until it ends. Raises its error, or else the first unexpected error of any event handler. When a
-- handler fails, calls on_failure(task).
local function run_task(owner, fn, on_failure)
  local running_task <const> = session_resources.move(task.start(fn), owner)
  running_task.joined = true
  local on_error <const> = task.on_error
  local first_error
  task.on_error = function(message) ---@diagnostic disable-line: duplicate-set-field
    if match_expected_error(message) then return end
    first_error = first_error or message
    if on_failure then on_failure(running_task) end
  end
  if task.current() then pcall(running_task.join, running_task) end -- The error is raised below.
  while running_task.status == "running" do loop.turn() end
  task.on_error = on_error
  if first_error then busted.fail(first_error, 0) end
  if running_task.status == "failed" then error(running_task.error, 0) end
end

-- Waits until every expected error has occurred. The test's time limit ends the wait.
local function await_expected_errors(scope)
  for _, expected in ipairs(scope.expected) do
    scope.awaited = expected.text
    if not expected.seen then wait_for_wake(expected) end
  end
  scope.awaited = nil
end

-- Runs fn, and fails the test if fn cancels its own task, because that skips its remaining assertions.
local function run_and_fail_if_cancelled(fn)
  local finished_task <const> = task.try(fn)
  finished_task:result()
  if finished_task.status == "cancelled" then busted.fail("the test or hook was cancelled before it finished", 0) end
end

local function run_block(scope, fn)
  active_scope = scope
  local _ <close> = setmetatable({}, { __close = function() active_scope = nil end })
  run_task(scope.resources, function()
    local timeout <const> = current_timeout()
    local has_finished <const> = task.deadline(timeout, function()
      run_and_fail_if_cancelled(fn)
      return true
    end)
    if has_finished then return end
    local awaited <const> = scope.awaited
    if awaited then busted.fail(("expected an error that contains %q, but none occurred"):format(awaited), 0) end
    busted.fail(("the test or hook did not finish within %g s; testing.timeout() changes this limit")
      :format(text.duration_ms(timeout) / 1000), 0)
  end, function(running) running:cancel() end)
end

local function release_resources(scope)
  for _, workflow in ipairs(scope.workflows) do workflow:stop() end
  for _, workflow in ipairs(scope.workflows) do workflow:wait() end
  session_resources.close_owned_by(scope.resources, function(object, raised_error)
    task.on_error(("cannot close %s: %s"):format(tostring(object), tostring(raised_error)))
  end, 0)
  for _, cluster in ipairs(scope.clusters) do cluster:stop() end
  -- Ignore errors of close(). It can fail because no node remains to take over the data, which is removed anyway.
  local close_tasks <const> = {}
  for i, node in ipairs(scope.nodes) do close_tasks[i] = task.spawn(node.close, node) end
  for _, close_task in ipairs(close_tasks) do close_task:join() end
  for _, cluster in ipairs(scope.clusters) do cluster:close() end
  for _, directory in ipairs(scope.directories) do temporary_directory.remove(directory) end
end

local function close_innermost_scope()
  local scope <const> = scope_stack[#scope_stack]
  local _ <close> = setmetatable({}, {
    __close = function()
      scope_stack[#scope_stack], test_scope = nil, nil
      scope_stack[1] = scope_stack[1] or new_scope()
    end,
  })
  run_task(nil, function() release_resources(scope) end)
end

local function close_test_scope()
  if test_scope then close_innermost_scope() end
end

local function enter_test()
  if not test_scope then
    test_scope = new_scope()
    scope_stack[#scope_stack + 1] = test_scope
  end
  return test_scope
end

-- Subscribes to a busted event. `fn` stops being called once busted reloads this module, which it does for each file.
local function subscribe_to_busted_event(channel, fn)
  busted.subscribe(channel, fn, {
    priority = 1, predicate = function() return package.loaded["mycorrizal.testing.scope"] == M end,
  })
end

local is_registering_hook = false

local function register_hook(publish, ...)
  is_registering_hook = true
  publish(...)
  is_registering_hook = false
end

-- The busted framework has no event after a test's last after_each hook, so an extra hook closes the test's scope. To
-- run last, it is registered again after each top-level after_each hook. Only this, the newest copy, has any effect.
local latest_close_hook
local function register_close_hook()
  local function close_if_latest()
    if latest_close_hook == close_if_latest then close_test_scope() end
  end
  latest_close_hook = close_if_latest
  register_hook(busted.after_each, close_if_latest)
end

-- Makes each hook run in a task. busted's registration event cannot be edited, so it is replaced with a new event.
for _, hook in ipairs {
  "before_each", "after_each", "strict_setup", "strict_teardown", "lazy_setup", "lazy_teardown",
} do
  subscribe_to_busted_event({ "register", hook }, function(name, fn, ...)
    if is_registering_hook then return nil, true end
    local block_scope <const> = not hook:find "_each$" and scope_stack[#scope_stack]
    register_hook(busted.publish, { "register", hook }, name, function() run_block(block_scope or enter_test(), fn) end,
      ...)
    if hook == "after_each" and #scope_stack == 1 then register_close_hook() end
    return nil, false
  end)
end

subscribe_to_busted_event({ "test", "start" }, function(element)
  if element.descriptor ~= "it" then return nil, true end
  local scope <const>, test <const>, finally <const> = enter_test(), element.run, element.env.finally
  element.env.finally = function(fn)
    finally(function() run_block(scope, fn) end)
  end
  element.run = function()
    run_block(scope, function()
      run_and_fail_if_cancelled(test)
      await_expected_errors(scope)
      for _, open_scope in ipairs(scope_stack) do
        for _, node in ipairs(open_scope.nodes) do script_errors.check(node) end
      end
    end)
  end
  return nil, true
end)

for _, block in ipairs { "file", "describe" } do
  subscribe_to_busted_event({ block, "start" }, function()
    scope_stack[#scope_stack + 1] = new_scope()
    return nil, true
  end)
end

-- Closes a block's scope when the block ends. An error is published, not raised, so that busted reports it.
for _, block in ipairs { "suite", "file", "describe" } do
  subscribe_to_busted_event({ block, "end" }, function(element, parent)
    close_test_scope()
    local ok <const>, raised_error <const> = pcall(close_innermost_scope)
    if not ok then busted.publish({ "error", block }, element, parent, tostring(raised_error), { traceback = "" }) end
    return nil, true
  end)
end

register_close_hook()

return M
