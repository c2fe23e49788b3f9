-- Temporary nodes, clusters and workflows for busted specs. Requiring this module at the top of a spec file runs each
-- of its tests and hooks in a task, and makes an error in a handler fail the test. See docs/testing.md.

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

-- Opens a node on its own thread, so that a test that blocks (in os.execute(), say) does not make it lose its lease.
local function open_node(scope, options, overrides)
  options.thread = true
  for name, value in pairs(overrides or {}) do options[name] = value end
  options.data = options.data or new_directory(scope) .. "/data"
  local node <const>, message <const> = myco.open(options)
  if not node then error(("cannot open the node %s: %s"):format(options.name, message), 3) end
  table.insert(scope.nodes, node)
  script_errors.follow(node)
  return node
end

local function await_ready(node)
  local is_ready <const>, message <const> = node:ready()
  if not is_ready then error(("cannot start the node %s: %s"):format(node.name, message), 3) end
  script_errors.await_start(node)
end

--- Opens a node with a temporary data directory, and waits until it is ready. The node is closed automatically after
--- the test (or after the `describe` block, if you call this function in `setup`).
---@param options myco.options? Options for `myco.open()`. (default: the name "test", and `thread = true`)
---@return myco.node
function M.node(options)
  local node <const> = open_node(testing_scope.require_active "node", { name = "test" }, options)
  await_ready(node)
  return node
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
  local nodes <const>, addresses <const> = {}, {}
  for i = 1, count do
    local default_options <const> = { name = "n" .. i, expect = count, join = i > 1 and addresses or nil }
    nodes[i] = open_node(scope, default_options, type(options) == "function" and options(i) or options)
    addresses[i] = nodes[i].listen
  end
  for _, node in ipairs(nodes) do await_ready(node) end
  return nodes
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
