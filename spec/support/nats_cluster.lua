-- Starts three nodes with the NATS module.

local Client <const> = require "spec.nats.requests"
local cluster_module <const> = require "spec.support.cluster"
local helper <const> = require "spec.support.helper"
local socket <const> = require "mycorrizal.io.socket"

local M <const> = {}

local function config_path(cluster, name) return ("%s/%s.lua"):format(cluster.folder, name) end

--- Starts or restarts a node, and does not wait for it.
---@param cluster table
---@param name string
function M.spawn(cluster, name) cluster:spawn(name, { args = { "--config", config_path(cluster, name) } }) end

--- Waits until a node is ready, and accepts NATS clients.
---@param cluster table
---@param name string
function M.await(cluster, name)
  cluster:wait_ready(name)
  helper.wait_until("nats listens", 60, function()
    local connection <const> = socket.connect(cluster.nodes[name].nats)
    if connection then connection:close() end
    return connection
  end)
end

--- Returns the cluster, with the nodes a, b and c, and a function that connects a client to the node of a name.
---@return table cluster
---@return fun(name: string): table connect
function M.start()
  local cluster <const> = cluster_module.new({ "a", "b", "c" }, { expect = 3 })
  for i, port in ipairs(cluster_module.free_ports(3)) do
    local name <const>, address <const> = cluster.names[i], "127.0.0.1:" .. port
    cluster.nodes[name].nats = address
    helper.write(config_path(cluster, name), ('return { modules = { { "nats", listen = "%s" } } }'):format(address))
    M.spawn(cluster, name)
  end
  for _, name in ipairs(cluster.names) do M.await(cluster, name) end
  return cluster, function(name) return Client.connect(cluster.nodes[name].nats) end
end

return M
