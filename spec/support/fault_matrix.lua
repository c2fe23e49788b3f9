-- Runs the fault injection tests of `pulse doctor`. Each starts a healthy cluster and injects one fault. It checks that
-- doctor names the cause within 30 s, that a metric shows the fault, and that following doctor's advice resolves it.

local cluster_module <const> = require "spec.support.cluster"
local helper <const> = require "spec.support.helper"
local http <const> = require "mycorrizal.io.http"
local json <const> = require "mycorrizal.json"
local prometheus <const> = require "spec.support.prometheus"

local M <const> = {}

local DETECT_S <const>, RECOVER_S <const> = 30, 60
local POLL <const> = "250ms"

-- These findings depend on the machine that runs the specs, so they are ignored unless a test expects them.
local AMBIENT <const> = {
  open_files = true, disk_space = true, lease_lost = true, event_loop_lag = true, disk_slow = true, network_slow = true,
}

---@class spec.fault
---@field name string
---@field nodes string[]? the cluster's nodes (default: a, b, c)
---@field observer string? the node on which doctor runs (default: the first)
---@field options table? for spec.support.cluster
---@field start fun(cluster: spec.cluster)? replaces the start of all nodes, for example to give them their own options
---@field prepare fun(cluster: spec.cluster)? creates data; afterwards doctor must report nothing
---@field inject fun(cluster: spec.cluster)
---@field code string the code of the expected finding
---@field finding string? a Lua pattern for the finding's text
---@field metric spec.fault_metric
---@field repair fun(cluster: spec.cluster, finding: pulse.finding) follows the finding's advice
---@field recover_s? integer how long the finding may outlast the repair (default: 60)
---@field verify fun(cluster: spec.cluster)? checks the data after doctor reports nothing again
---@field cleanup fun(cluster: spec.cluster)? runs before the cluster is closed, also after a failure

--- `shows` must be false before the fault and true during it. The default is "greater than 0".
---@class spec.fault_metric
---@field name string
---@field labels table<string, string>?
---@field node string? the node whose metrics are read (default: the observer)
---@field on_any_node boolean? whether any node may show the fault
---@field shows (fun(value: number): boolean)?

-- Starts the metrics module from a script, because a test may need --config for its own configuration.
local METRICS_SCRIPT <const> = [[
local options = { listen = %q, refresh = "0s", connections = 16, patience = "10s" }
local metrics = assert(require("mycorrizal.modules.loader").load "metrics")
return { start = function(node) return metrics.start(node, options) end }
]]

--- Adds the metrics module to each node that the cluster starts.
local function enable_metrics(cluster)
  local ports, spawn = cluster_module.free_ports(#cluster.names), cluster.spawn
  for i, name in ipairs(cluster.names) do cluster.nodes[name].metrics = "127.0.0.1:" .. ports[i] end
  cluster.spawn = function(_, name, options)
    local given = {}
    for key, value in pairs(options or {}) do given[key] = value end
    given.args = { table.unpack(given.args or cluster.options.args or {}) }
    given.args[#given.args + 1] = "--script"
    given.args[#given.args + 1] = helper.write(
      ("%s/metrics_%s.lua"):format(cluster.folder, name), METRICS_SCRIPT:format(cluster.nodes[name].metrics))
    return spawn(cluster, name, given)
  end
end

local function scrape(cluster, name)
  local response, message = http.request("GET", ("http://%s/metrics"):format(cluster.nodes[name].metrics))
  if not response or response.status ~= 200 then return nil, response and response.body or message end
  return prometheus.parse(response.body)
end

---@param metric spec.fault_metric
local function node_shows_fault(cluster, metric, name)
  local samples, message = scrape(cluster, name)
  if not samples then return false, message end
  local value = prometheus.value(samples, metric.name, metric.labels)
  if not value then return false, "no such sample" end
  if metric.shows then return metric.shows(value), value end
  return value > 0, value
end

---@param metric spec.fault_metric
local function metric_shows_fault(cluster, metric, observer)
  local shows, value
  for _, name in ipairs(metric.on_any_node and cluster.names or { metric.node or observer }) do
    shows, value = node_shows_fault(cluster, metric, name)
    if shows then break end
  end
  return shows, value
end

--- Returns doctor's findings, or nil and its error output.
---@param cluster spec.cluster
---@param name string
---@return pulse.finding[]?
---@return string
function M.findings(cluster, name)
  local ran = cluster:pulse(name, "doctor", "--json")
  return ran.status <= 1 and json.decode(ran.out) or nil, ran.out .. ran.err
end

--- Runs pulse, and raises unless it succeeds.
---@param cluster spec.cluster
---@param name string
---@param ... string
---@return string output
function M.pulse(cluster, name, ...)
  local ran = cluster:pulse(name, ...)
  if ran.status ~= 0 then error(("pulse %s: %s"):format(table.concat({ ... }, " "), ran.err), 2) end
  return ran.out
end

--- Writes the keys k1 to kCOUNT, each with the value "v".
---@param cluster spec.cluster
---@param name string
---@param septum string
---@param count integer
function M.fill(cluster, name, septum, count)
  local lines = {}
  for i = 1, count do lines[i] = ('{"key":"k%d","value":"v"}\n'):format(i) end
  local ran = helper.pulse(cluster.nodes[name], { "load", septum, "-" }, table.concat(lines))
  if ran.status ~= 0 then error(ran.err, 2) end
end

--- Waits until a node is the primary of a shard of the septum. A node that was briefly suspected when the septum was
--- created gets its shards later.
---@param cluster spec.cluster
---@param name string
---@param septum string
function M.wait_primary(cluster, name, septum)
  helper.wait_until(("%s to hold a shard of %s"):format(name, septum), RECOVER_S, function()
    for _, shard in ipairs(assert(cluster:ask(name, "hyphae"))) do
      if shard.septum == septum and shard.primary == name then return true end
    end
  end, POLL)
end

local function wait_healthy(cluster, observer, code, what, seconds)
  helper.wait_until(what, seconds or RECOVER_S, function()
    local findings, output = M.findings(cluster, observer)
    for _, finding in ipairs(findings or {}) do
      if finding.code == code or not AMBIENT[finding.code] then return false, output end
    end
    return findings ~= nil, output
  end, POLL)
end

local function wait_finding(cluster, observer, fault)
  return helper.wait_until("doctor to report " .. fault.code, DETECT_S, function()
    local findings, output = M.findings(cluster, observer)
    for _, finding in ipairs(findings or {}) do
      if finding.code == fault.code and finding.finding:find(fault.finding or "") then return finding end
    end
    return nil, output
  end, POLL)
end

--- Runs the test for one fault. Raises if any step fails.
---@param fault spec.fault
function M.run(fault)
  local names = fault.nodes or { "a", "b", "c" }
  local observer = fault.observer or names[1]
  local cluster = cluster_module.new(names, fault.options or { expect = math.min(#names, 3) })
  local _ <close> = setmetatable({}, { __close = function() cluster:close() end })
  local _ <close> = fault.cleanup and setmetatable({}, { __close = function() fault.cleanup(cluster) end })
  enable_metrics(cluster)
  if fault.start then fault.start(cluster) else cluster:start(names) end
  if fault.prepare then fault.prepare(cluster) end
  wait_healthy(cluster, observer, fault.code, "a healthy cluster before the fault")
  helper.wait_until("the metrics endpoint", DETECT_S, function()
    return scrape(cluster, fault.metric.node or observer)
  end, POLL)
  helper.wait_until(fault.metric.name .. " to show no fault yet", DETECT_S, function()
    local shows, value = metric_shows_fault(cluster, fault.metric, observer)
    return not shows, value
  end, POLL)

  fault.inject(cluster)
  local finding = wait_finding(cluster, observer, fault)
  helper.wait_until(fault.metric.name .. " to show the fault", DETECT_S, function()
    return metric_shows_fault(cluster, fault.metric, observer)
  end, POLL)

  fault.repair(cluster, finding)
  wait_healthy(cluster, observer, fault.code, "a healthy cluster after the repair", fault.recover_s)
  if fault.verify then fault.verify(cluster) end
end

return M
