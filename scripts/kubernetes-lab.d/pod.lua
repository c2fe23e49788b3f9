-- The life cycle of a pod with one container: init containers, probes, restarts, the preStop hook and the grace period.

local Sandbox = require "sandbox"
local host = require "host"
local http_client = require "mycorrizal.io.http_client"
local task = require "mycorrizal.task"
local uv = require "luv"

local Pod = {}
Pod.__index = Pod

local prober = assert(http_client.new())

local function now() return os.date "!%Y-%m-%dT%H:%M:%SZ" end

function Pod:record(what, status, detail)
  host.write("events", ("%s %s status=%d %s\n"):format(self.object.metadata.name, what, status, detail or ""), "a")
end

function Pod:report(phase, is_ready)
  local container = self.object.spec.containers[1]
  host.api("PATCH", host.path(self.object) .. "/status", {
    metadata = { uid = self.object.metadata.uid },
    status = {
      phase = phase, podIP = self.sandbox.ip,
      conditions = { { type = "Ready", status = is_ready and "True" or "False", lastTransitionTime = now() } },
      containerStatuses = phase == "Running" and { {
        name = container.name, image = container.image, ready = is_ready or false, restartCount = self.restarts,
        state = { running = { startedAt = self.started_at } },
      } } or nil,
    },
  })
end

function Pod:passes(probe)
  return task.deadline(probe.timeoutSeconds, function()
    if probe.exec then return self.sandbox:exec(probe.exec.command) == 0 end
    local url = ("http://%s:%d%s"):format(self.sandbox.ip, probe.httpGet.port, probe.httpGet.path)
    local response = prober:request { url = url, headers = { Connection = "close" } }
    return response and response.status < 400
  end)
end

-- Repeats a probe until it has passed (true), or has failed as often as it may (false).
function Pod:probe(probe)
  for _ = 1, probe.failureThreshold do
    if self:passes(probe) then return true end
    task.sleep(probe.periodSeconds)
  end
  return false
end

function Pod:watch_readiness(probe)
  local was_ready = false
  while true do
    local is_ready = self:probe(probe)
    if is_ready ~= was_ready then self:report("Running", is_ready) end
    if is_ready then task.sleep(probe.periodSeconds) end
    was_ready = is_ready
  end
end

function Pod:watch_health(container, pid)
  local liveness = container.livenessProbe
  if not container.startupProbe or self:probe(container.startupProbe) then
    if container.readinessProbe then task.spawn(self.watch_readiness, self, container.readinessProbe) end
    if not liveness then return end
    while self:probe(liveness) do task.sleep(liveness.periodSeconds) end
  end
  uv.kill(pid, "sigkill")
end

function Pod:is_deleted() return self.is_gone or self.object.metadata.deletionTimestamp end

-- A forced deletion kills the container immediately, as the failure of a machine would.
function Pod:watch_deletion(container, pid)
  while not self:is_deleted() do task.sleep "50ms" end
  task.deadline(math.max(self.object.metadata.deletionGracePeriodSeconds or 0, 0.001), function()
    if self.is_gone then return end
    if container.lifecycle then
      local status, errors = self.sandbox:exec(container.lifecycle.preStop.exec.command)
      self:record("preStop", status, errors:match "([^\n]*)\n$")
    end
    uv.kill(pid, "sigterm")
    while not self.is_gone do task.sleep "50ms" end
  end)
  uv.kill(pid, "sigkill")
end

-- Stores a container's output in the layout and the format of a kubelet, until the container exits.
function Pod:store_log(container, running)
  local metadata, offset = self.object.metadata, running.out:find "\n" + 1
  local directory = ("%s/var/log/pods/%s_%s_%s/%s")
    :format(self.object.spec.nodeName, metadata.namespace, metadata.name, metadata.uid, container.name)
  host.shell("mkdir -p %s", directory)
  while true do
    local status = running.status and running:wait_end()
    for line, after in running.out:gmatch("([^\n]*)\n()", offset) do
      host.write(directory .. "/0.log", ("%s stdout F %s\n"):format(now(), line), "a")
      offset = after
    end
    if status then return status end
    running:wait_event()
  end
end

function Pod:run_container(container)
  local running, pid = self.sandbox:start(container)
  local health = task.spawn(self.watch_health, self, container, pid)
  local deletion = task.spawn(self.watch_deletion, self, container, pid)
  local status = self:store_log(container, running)
  health:cancel()
  deletion:cancel()
  self:record(container.name, status, status ~= 0 and running.out:match "([^\n]*)\n$")
  return status
end

function Pod:run(image)
  local spec = self.object.spec
  self.sandbox = Sandbox.new(self.object, image)
  local mounting = task.spawn(self.sandbox.create_volumes, self.sandbox)
  while not self.sandbox.has_volumes and not self:is_deleted() do task.sleep "50ms" end
  mounting:cancel()
  mounting:join()
  self:report "Pending"
  for _, container in ipairs(spec.initContainers or {}) do
    while not self:is_deleted() and self:run_container(container) ~= 0 do task.sleep(1) end
  end
  while not self:is_deleted() do
    self.started_at = now()
    self:report "Running"
    self:run_container(spec.containers[1])
    self.restarts = self.restarts + 1
    if not self:is_deleted() then task.sleep(1) end
  end
  self.sandbox:close()
  local preconditions = { uid = self.object.metadata.uid }
  host.api("DELETE", host.path(self.object), { gracePeriodSeconds = 0, preconditions = preconditions })
  self.has_stopped = true
end

return function(object, image)
  local self = setmetatable({ object = object, restarts = 0 }, Pod)
  task.spawn(self.run, self, image)
  return self
end
