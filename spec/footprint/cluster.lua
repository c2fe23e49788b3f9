-- The nodes of a scenario, and the measurements of their process and directories.

local myco <const> = require "mycorrizal"
local probe <const> = require "spec.footprint.probe_api"
local task <const> = require "mycorrizal.task"
local uv <const> = require "luv"

local M <const> = {}

local RETAIN_MS <const> = 10000
local MEMORY_LIMIT <const> = 4 << 30 -- Without a limit, an embedded node leaves freed memory to the C library.
-- In a long wait, timers fire only this often. Several nodes must still exchange their heartbeats in time.
local WAIT_STEP_MS <const>, SINGLE_NODE_WAIT_STEP_MS <const> = 50, 250

local wait_step_ms

---@class footprint.settings
---@field directory string
---@field ports integer[] Two for each node.
---@field nodes integer
---@field has_store boolean?
---@field modules string[]? "redis" and "nats"
---@field memory integer?
---@field plant string?

---@class footprint.cluster
---@field nodes myco.node[]
---@field addresses table<string, string>[] For each node, by the name of the module.
---@field store string
local Cluster <const> = {}
Cluster.__index = Cluster

local function configuration(settings, addresses)
  local modules <const> = {}
  for name, address in pairs(addresses) do modules[#modules + 1] = ("{ %q, listen = %q }"):format(name, address) end
  table.sort(modules)
  local policy <const> = settings.has_store and ('persistence = { "steady", retain_ms = %d }'):format(RETAIN_MS) or ""
  return ("return { policies = { %s }, modules = { %s } }"):format(policy, table.concat(modules, ", "))
end

---@param settings footprint.settings
---@return footprint.cluster
function M.open(settings)
  local self <const> = setmetatable({ nodes = {}, addresses = {}, store = settings.directory .. "/all.store" }, Cluster)
  wait_step_ms = settings.nodes == 1 and SINGLE_NODE_WAIT_STEP_MS or WAIT_STEP_MS
  for i = 1, settings.nodes do
    self.addresses[i] = {}
    for j, name in ipairs(settings.modules or {}) do
      self.addresses[i][name] = ("127.0.0.1:%d"):format(settings.ports[2 * (i - 1) + j])
    end
    self.nodes[i] = assert(myco.open {
      name = "n" .. i, data = ("%s/n%d.myco"):format(settings.directory, i), expect = math.tointeger(settings.nodes),
      join = i > 1 and self.nodes[1].listen or nil, store = settings.has_store and "file:" .. self.store or nil,
      memory = math.tointeger(settings.memory or MEMORY_LIMIT), config = configuration(settings, self.addresses[i]),
    })
  end
  for _, node in ipairs(self.nodes) do assert(node:ready(60)) end
  task.sleep "2s" -- The configuration is applied, and the modules start.
  return self
end

--- Lets virtual time pass.
---@param seconds number
---@param step_ms integer?
function M.wait(seconds, step_ms)
  probe.set_time_step(step_ms or wait_step_ms)
  task.sleep(seconds)
  probe.set_time_step(1)
end

local function read_status()
  local file <close> = assert(io.open "/proc/self/status")
  local sizes <const> = {}
  for name, kib in file:read("a"):gmatch "(%w+):%s*(%d+) kB" do sizes[name] = tonumber(kib) << 10 end
  return sizes
end

--- Returns the resident memory of the process without mapped files, as a memory limit counts it.
---@return integer
function M.memory() return read_status().RssAnon end

---@return integer
function M.peak_memory()
  local status <const> = read_status()
  return status.VmHWM - status.RssFile
end

--- Returns the size of each file below a directory, by path, and their total.
---@param directory string
---@return table<string, integer>
---@return integer
function M.files(directory)
  local sizes <const>, total = {}, 0
  local function add(path)
    local status <const> = uv.fs_lstat(path) -- A thread of the node may have deleted it.
    if status and status.type == "file" then sizes[path], total = status.size, total + status.size end
    local entries <const> = status and status.type == "directory" and uv.fs_scandir(path)
    for name in entries and uv.fs_scandir_next or next, entries or {} do add(path .. "/" .. name) end
  end
  add(directory)
  return sizes, total
end

--- Returns the sum of a metric over all nodes.
---@param name string
---@return integer
function Cluster:metric(name)
  local total = 0
  for _, node in ipairs(self.nodes) do
    local values <const> = {}
    for _, metric in ipairs(assert(node.hypha:metrics())) do values[metric.name] = metric.value end
    total = total + assert(values["mycorrizal_" .. name], name)
  end
  return total
end

return M
