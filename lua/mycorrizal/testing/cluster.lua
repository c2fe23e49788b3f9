-- Binds test nodes to the library's test kit (mycorrizal_testing.h), which controls their clock and their failures.

local core <const> = require "mycorrizal.core"
local node_module <const> = require "mycorrizal.node"
local node_options <const> = require "mycorrizal.node.options"
local session_resources <const> = require "mycorrizal.util.session_resources"
local task <const> = require "mycorrizal.task"

local M <const> = {}

---@class myco.testing.cluster
---@field handle userdata
---@field scope myco.testing.scope
---@field options myco.options[]
---@field nodes myco.node[] The latest run of each node.
---@field is_controlled boolean? The test has used the kit, so the nodes need no graceful shutdown.
local Cluster <const> = {}
Cluster.__index = Cluster

local cluster_by_node <const> = setmetatable({}, { __mode = "k" })
local index_by_node <const> = setmetatable({}, { __mode = "k" })

--- Creates a cluster without running nodes. The option `store = true` selects a temporary object store.
---@param scope myco.testing.scope
---@param options myco.options[]
---@return myco.testing.cluster
function M.new(scope, options)
  local has_store = false
  for _, given in ipairs(options) do
    if given.store == true then has_store, given.store = true, nil end
  end
  local handle <const> = assert(core.test_open(#options, has_store))
  local cluster <const> = setmetatable({ handle = handle, scope = scope, options = options, nodes = {} }, Cluster)
  table.insert(scope.clusters, cluster)
  return cluster
end

--- Starts or restarts a node.
---@param index integer
---@return myco.node?
---@return string? message
function Cluster:start(index)
  local options <const> = node_options.for_open(self.options[index])
  options.test, options.test_index = self.handle, index
  local handle <const>, message <const> = core.open(options)
  if not handle then return nil, message end
  local node <const> = node_module.new(handle, true)
  self.nodes[index], cluster_by_node[node], index_by_node[node] = node, self, index
  return node
end

--- Returns the cluster and the index of a test node, or raises an error at the caller of `testing.<operation>()`.
---@param node myco.node
---@param operation string
---@return myco.testing.cluster
---@return integer
function M.of(node, operation)
  local cluster <const> = cluster_by_node[node]
  if not cluster then
    error(("testing.%s: pass a node from testing.node() or testing.cluster() that runs on its own thread")
      :format(operation), 3)
  end
  cluster.is_controlled = true
  return cluster, index_by_node[node]
end

--- Advances the clock. The handlers of this Lua state run between the steps.
---@param ms integer
---@return true?
---@return string? message
function Cluster:advance(ms)
  local until_ms <const> = core.test_time_ms(self.handle) + ms
  repeat
    task.yield()
    local remaining <const>, message <const> = core.test_step(self.handle, until_ms)
    if not remaining then return nil, message end
  until remaining == 0
  return true
end

--- Crashes a node, and cancels its running handlers, which would have ended with its process.
---@param index integer
---@return true?
---@return string? message
function Cluster:crash(index)
  local ok <const>, message <const> = core.test_crash(self.handle, index)
  if not ok then return nil, message end
  local node <const> = self.nodes[index]
  for worker in pairs(node.jobs.workers) do worker.drain_ms = 0 end
  for _, object in ipairs(session_resources.list_on_node(node)) do
    if not object.on_node_close then object:close() end
  end
  return node:close()
end

--- Cuts or heals the links between a node and others, which default to all.
---@param index integer
---@param others myco.node[]
---@param is_up boolean
---@return true?
---@return string? message
function Cluster:set_links(index, others, is_up)
  for _, other in ipairs(#others > 0 and others or self.nodes) do
    if cluster_by_node[other] ~= self then return nil, "the nodes must belong to the same test cluster" end
    if #others > 0 or index_by_node[other] ~= index then
      local ok <const>, message <const> = core.test_set_link(self.handle, index, index_by_node[other], is_up)
      if not ok then return nil, message end
    end
  end
  return true
end

--- Crashes the nodes if the test has controlled them, since a graceful shutdown could wait for missing nodes.
function Cluster:stop()
  if not self.is_controlled then return end
  for index in ipairs(self.nodes) do self:crash(index) end -- This fails only for a node that is not running.
end

--- Deletes the cluster. Close its nodes first.
function Cluster:close() core.test_close(self.handle) end

return M
