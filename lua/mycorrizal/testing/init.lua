-- Temporary nodes, clusters and workflows for busted specs. Requiring this module at the top of a spec file runs each
-- of its tests and hooks in a task, and makes an error in a handler fail the test. See docs/testing.md.

local clusters <const> = require "mycorrizal.testing.cluster"
local core <const> = require "mycorrizal.core"
local manifests <const> = require "mycorrizal.modules.manifests"
local myco <const> = require "mycorrizal"
local script_errors <const> = require "mycorrizal.testing.script_errors"
local task <const> = require "mycorrizal.task"
local temporary_directory <const> = require "mycorrizal.io.temporary_directory"
local testing_scope <const> = require "mycorrizal.testing.scope"
local text <const> = require "mycorrizal.text"

local M <const> = {}

local function new_directory(scope)
  local path <const> = temporary_directory.create()
  table.insert(scope.directories, path)
  return path
end

--- Creates a temporary directory. It is removed after the test or, if created in `setup`, after the `describe` block.
---@param files table<string, string>? Files to create in the directory, as their contents by name.
---@return string path
function M.directory(files)
  local path <const> = new_directory(testing_scope.require_active "directory")
  for name, content in pairs(files or {}) do
    local file <const> = assert(io.open(path .. "/" .. name, "wb"))
    assert(file:write(content))
    assert(file:close())
  end
  return path
end

--- Calls `condition` every 10 ms until it returns a true value, and returns that value. If `condition` raises an error,
--- it is called again. If the time limit expires first, raises an error that shows the last result of `condition`.
---@param condition fun(): any, any The function to poll.
---@param timeout number|string? Time limit. (default: "10s")
---@return any
function M.eventually(condition, timeout)
  local last_result = "the condition function has not returned yet"
  local value <const> = task.deadline(timeout or "10s", function()
    while true do
      local attempt_task <const> = task.try(condition)
      local ok <const>, result <const>, reason <const> = pcall(attempt_task.result, attempt_task)
      if ok and result then return result end
      last_result = (ok and "it last returned " or "it last raised: ") .. tostring(result)
      if reason ~= nil then last_result = ("%s, %s"):format(last_result, tostring(reason)) end
      task.sleep "10ms"
    end
  end)
  if value then return value end
  error(("the condition did not return a true value within %g s; %s")
    :format(text.duration_ms(timeout or "10s") / 1000, last_result), 2)
end

-- A node gets its own thread, so that a test that blocks (in os.execute(), say) does not make it lose its lease.
local function node_options(defaults, overrides)
  defaults.thread, defaults.cluster = true, "default"
  for name, value in pairs(overrides or {}) do defaults[name] = value end
  return defaults
end

local function adopt_node(scope, name, node, message)
  if not node then error(("cannot open the node %s: %s"):format(name, message), 0) end
  table.insert(scope.nodes, node)
  script_errors.follow(node)
  return node
end

local function open_nodes(scope, options)
  local nodes, addresses, has_threads = {}, {}, true
  for _, given in ipairs(options) do has_threads = has_threads and given.thread end
  local cluster <const> = has_threads and clusters.new(scope, options)
  for i, given in ipairs(options) do
    if cluster then
      nodes[i] = adopt_node(scope, given.name, cluster:start(i))
    else
      given.data, given.join = given.data or new_directory(scope) .. "/data", given.join or i > 1 and addresses or nil
      nodes[i] = adopt_node(scope, given.name, myco.open(given))
      addresses[i] = nodes[i].listen
    end
  end
  for _, node in ipairs(nodes) do
    local is_ready <const>, message <const> = node:ready()
    if not is_ready then error(("cannot start the node %s: %s"):format(node.name, message), 3) end
    script_errors.await_start(node)
  end
  return nodes
end

--- Opens a node with a temporary data directory, and waits until it is ready. The node is closed automatically after
--- the test (or after the `describe` block, if you call this function in `setup`).
---@param options myco.options? Options for `myco.open()`. (default: the name "test", and `thread = true`)
---@return myco.node
function M.node(options)
  return open_nodes(testing_scope.require_active "node", { node_options({ name = "test" }, options) })[1]
end

--- Opens a cluster of nodes named n1, n2 and so on, and waits until all are ready. The nodes are closed automatically
--- after the test (or after the `describe` block, if you call this function in `setup`).
---@param count integer Number of nodes.
---@param options myco.options|(fun(index: integer): myco.options)|nil Options for every node, or a function that
--- returns the options of one node.
---@return myco.node[]
function M.cluster(count, options)
  local scope <const> = testing_scope.require_active "cluster"
  if math.type(count) ~= "integer" or count < 1 then
    error(("cannot open a cluster of %s nodes: the count must be a positive integer"):format(tostring(count)), 2)
  end
  local all_options <const> = {}
  for i = 1, count do
    local given <const> = type(options) == "function" and options(i) or options
    all_options[i] = node_options({ name = "n" .. i, expect = count }, given)
  end
  return (open_nodes(scope, all_options))
end

local function check(operation, ok, message)
  if not ok then error(("testing.%s: %s"):format(operation, message), 3) end
end

--- Waits until a node's cluster is at rest: all nodes are ready, failovers are complete, all work that is due has been
--- done, and the handlers of workers, consumers, subscriptions and watches have finished. Nodes without a quorum are
--- ignored. After 20 s, raises an error that names the unfinished work.
---@param node myco.node Any node of the cluster, even a crashed one.
function M.settle(node)
  check("settle", clusters.of(node, "settle"):advance(0))
end

--- Advances the clock of a node's cluster. It stops at each deadline on the way, such as a TTL, a retry or a schedule,
--- and waits there as `testing.settle()` does. Leases, `task.sleep()` and `os.time()` stay on real time.
---@param node myco.node Any node of the cluster, even a crashed one.
---@param duration number|string How far to advance, in seconds or as a string such as "24h".
function M.advance(node, duration)
  check("advance", clusters.of(node, "advance"):advance(math.ceil(text.duration_ms(duration))))
end

--- Stops a node as if its process were killed: it flushes nothing, and hands nothing over. The other nodes take over
--- when its lease has expired, which `testing.settle()` waits for.
---@param node myco.node The node to crash.
function M.crash(node)
  local cluster <const>, index <const> = clusters.of(node, "crash")
  check("crash", cluster:crash(index))
end

--- Starts a crashed or closed node again, with its data and options. The call does not wait until the node is ready.
---@param node myco.node The node that has stopped.
---@return myco.node restarted the new node, which has none of the old one's subscriptions and workers
function M.restart(node)
  local cluster <const>, index <const> = clusters.of(node, "restart")
  return adopt_node(cluster.scope, node.name, cluster:start(index))
end

--- Cuts the links between a node and others, in both directions. Nodes relay messages around a single cut link.
---@param node myco.node One end of the links.
---@param ... myco.node The other ends. (default: all other nodes of the cluster)
function M.cut(node, ...)
  local cluster <const>, index <const> = clusters.of(node, "cut")
  check("cut", cluster:set_links(index, { ... }, false))
end

--- Restores links that `testing.cut()` has cut.
---@param node myco.node One end of the links.
---@param ... myco.node The other ends. (default: all other nodes of the cluster)
function M.heal(node, ...)
  local cluster <const>, index <const> = clusters.of(node, "heal")
  check("heal", cluster:set_links(index, { ... }, true))
end

--- Takes a cluster's temporary object store away, or gives it back. Open the nodes with the option `store = true`.
---@param node myco.node Any node of the cluster.
---@param is_available boolean If false, all requests to the store fail.
function M.set_store_available(node, is_available)
  check("set_store_available", core.test_set_store(clusters.of(node, "set_store_available").handle, is_available))
end

--- The options of `testing.workflow()`.
---@class myco.testing.workflow_options
---@field directory string? Base directory of the workflow's relative paths. (default: the directory of the workflow
--- file, or the working directory for a list of steps)
---@field connections table? Named connections, as in a node's configuration.
---@field follow boolean? If true, testing.workflow() returns immediately, and the workflow keeps running until the test
--- ends. If you call it in `setup`, the workflow runs until the `describe` block ends.

--- Runs a workflow on a node until the end of its input. A failed record or a failure of the workflow fails the test.
---@param node myco.node The node that stores the workflow's read positions, and whose septa and streams the workflow
--- uses.
---@param workflow string|table Path of a workflow file, or a list of steps.
---@param options myco.testing.workflow_options? Options of the run: see `testing.workflow_options`.
---@return { read: integer, written: integer, failed: integer }? counts the numbers of records that were read, were
--- written and failed, or nil if the option `follow` is set
function M.workflow(node, workflow, options)
  local run_workflow <const>, message <const> = manifests.find_hook("test_workflow", "run the workflow")
  if not run_workflow then error(message, 2) end
  return run_workflow(node, workflow, options)
end

--- Declares that a handler or workflow will fail with an error that contains `message`. An error that contains this
--- text does not fail the test. The test waits for a matching error, and fails if none occurs within its time limit. If
--- you call testing.expect_error() in a `setup` hook, matching errors are tolerated, but no test fails if none occurs.
---@param message string Text that the error message must contain. It is matched literally, not as a Lua pattern.
function M.expect_error(message)
  if type(message) ~= "string" then
    error("cannot check for an expected error: pass part of the error message as the argument", 2)
  end
  table.insert(testing_scope.require_active("expect_error").expected, { text = message })
end

--- Sets the time limit of each test and hook in the enclosing `describe` block or file. Call it outside tests.
---@param limit number|string The time limit, in seconds or as a string such as "5m". (default: "60s")
function M.timeout(limit)
  testing_scope.set_timeout(limit)
end

return M
