-- Polls the lab's API server, assigns pods to machines, runs them, and publishes the endpoints of Services in DNS.

local sources, image, dns_pid = ...
package.path = sources .. "/?.lua;" .. package.path

local host = require "host"
local start_pod = require "pod"
local task = require "mycorrizal.task"
local uv = require "luv"

local ZONES <const> = { "a", "b", "c" }
local pods = {}

local function schedule(pod)
  local affinity, name = (pod.spec.affinity or {}).nodeAffinity, pod.metadata.name
  local machine = affinity -- The pod of a DaemonSet names its machine.
    and affinity.requiredDuringSchedulingIgnoredDuringExecution.nodeSelectorTerms[1].matchFields[1].values[1]
    or "machine-" .. ZONES[tonumber(name:match "%d+$") % #ZONES + 1]
  host.api("POST", host.path(pod) .. "/binding", { metadata = { name = name }, target = { name = machine } })
end

local function sync_pods()
  local objects, by_uid = host.api("GET", "/api/v1/pods").items, {}
  for _, object in ipairs(objects) do by_uid[object.metadata.uid] = object end
  for name, pod in pairs(pods) do
    local object = by_uid[pod.object.metadata.uid]
    pod.object, pod.is_gone = object or pod.object, not object
    if pod.is_gone and pod.has_stopped then pods[name] = nil end
  end
  for _, object in ipairs(objects) do
    local name = object.metadata.name
    if object.spec.nodeName then pods[name] = pods[name] or start_pod(object, image) else schedule(object) end
  end
end

-- There is no kube-proxy, so every Service resolves to its ready pods, as a headless one does.
local function sync_dns()
  local lines = {}
  for _, slice in ipairs(host.api("GET", "/apis/discovery.k8s.io/v1/endpointslices").items) do
    local name = slice.metadata.labels["kubernetes.io/service-name"]
    local service = ("%s.%s.svc.cluster.local"):format(name, slice.metadata.namespace)
    for _, endpoint in ipairs(slice.endpoints or {}) do
      local names = endpoint.hostname and ("%s %s.%s"):format(service, endpoint.hostname, service) or service
      if endpoint.conditions.ready then lines[#lines + 1] = ("%s %s\n"):format(endpoint.addresses[1], names) end
    end
  end
  local text = table.concat(lines)
  if text == host.read "hosts" then return end
  host.write("hosts", text)
  assert(uv.kill(tonumber(dns_pid), "sighup"))
end

for _, zone in ipairs(ZONES) do
  local labels = { ["topology.kubernetes.io/zone"] = zone }
  assert(host.api("POST", "/api/v1/nodes", { metadata = { name = "machine-" .. zone, labels = labels } }))
end
while not host.api("GET", "/api/v1/namespaces/default/serviceaccounts/default") do task.sleep "200ms" end
host.write("events", "")
host.write("ready", "")
while true do
  sync_pods()
  sync_dns()
  task.sleep "300ms"
end
