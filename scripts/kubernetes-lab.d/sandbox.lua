-- The container runtime of the lab: a pod's network and volumes, and containers with a read-only root.

local host = require "host"
local process = require "mycorrizal.io.process"
local task = require "mycorrizal.task"
local uv = require "luv"

local Sandbox = {}
Sandbox.__index = Sandbox

-- An ordinary user's namespace has a single user ID, so runAsUser cannot apply there.
local HAS_USERS <const> = not host.read("/proc/self/uid_map"):find "^%s*0%s+%d+%s+1%s*$"
local taken, previous = {}, {}

-- A pod never gets its predecessor's address, and often gets the former address of a peer.
local function allocate_address(name)
  local number = 2
  while taken[number] or number == previous[name] do number = number + 1 end
  taken[number], previous[name] = true, number
  return number
end

-- Like a kubelet, this waits for an object that does not exist yet.
local function fetch(pod, resource, name, body)
  while true do
    local object = host.api(body and "POST" or "GET", host.path(pod, resource, name), body)
    if object then return object end
    task.sleep "300ms"
  end
end

local function project(pod, source, directory)
  if source.serviceAccountToken then
    local name = pod.spec.serviceAccountName .. "/token"
    local request = fetch(pod, "serviceaccounts", name, { spec = { expirationSeconds = 3600 } })
    return host.write(directory .. "/" .. source.serviceAccountToken.path, request.status.token)
  end
  local reference = assert(source.secret or source.configMap, "the lab does not support this type of volume")
  local data = fetch(pod, source.secret and "secrets" or "configmaps", reference.secretName or reference.name).data
  local files = reference.items and {} or data
  for _, item in ipairs(reference.items or {}) do files[item.path] = assert(data[item.key], item.key) end
  for name, text in pairs(files) do
    local path = directory .. "/" .. name
    if source.secret then host.shell("base64 -d <<<%s >%s", text, path) else host.write(path, text) end
  end
end

function Sandbox:create_volume(volume)
  local pod, claim, directory = self.pod, volume.persistentVolumeClaim, self.directory .. "/volumes/" .. volume.name
  if claim then directory = "volumes/" .. fetch(pod, "persistentvolumeclaims", claim.claimName).metadata.uid end
  if volume.hostPath then directory = pod.spec.nodeName .. volume.hostPath.path end
  host.shell("mkdir -p -m %s %s", volume.emptyDir and "777" or "755", directory)
  local group = HAS_USERS and pod.spec.securityContext.fsGroup
  if claim and group then host.shell("chgrp %d %s; chmod g+ws %s", group, directory, directory) end
  if claim or volume.hostPath or volume.emptyDir then return directory end
  for _, source in ipairs(volume.projected and volume.projected.sources or { volume }) do
    project(pod, source, directory)
  end
  return directory
end

function Sandbox:create_volumes()
  for _, volume in ipairs(self.pod.spec.volumes) do self.volumes[volume.name] = self:create_volume(volume) end
  self.has_volumes = true
end

function Sandbox.new(pod, image)
  local name = pod.metadata.name
  local self = setmetatable({ pod = pod, image = image, directory = "pods/" .. name, volumes = {} }, Sandbox)
  self.number = allocate_address(name)
  self.ip = "10.244.0." .. self.number
  host.shell([[
    mkdir -p %s/root
    name=pod%d
    ip netns add $name
    ip link add name $name up master pods type veth peer name eth0 address 02:00:00:00:00:%02x netns $name
    nsenter --net=/run/netns/$name sh -ec 'ip address add %s/24 dev eth0; ip link set eth0 up; ip link set lo up'
  ]], self.directory, self.number, self.number, self.ip)
  return self
end

function Sandbox:close()
  host.shell("ip link delete pod%d; ip netns delete pod%d; rm -r %s", self.number, self.number, self.directory)
  taken[self.number] = nil
end

function Sandbox:environment(container)
  local pod = self.pod
  local fields = {
    ["metadata.name"] = pod.metadata.name, ["spec.nodeName"] = pod.spec.nodeName, ["status.podIP"] = self.ip,
  }
  local variables = {
    PATH = "/opt/mycorrizal/bin:/usr/bin", KUBERNETES_SERVICE_HOST = host.GATEWAY, KUBERNETES_SERVICE_PORT = "6443",
  }
  for _, variable in ipairs(container.env or {}) do
    variables[variable.name] = variable.value or assert(fields[variable.valueFrom.fieldRef.fieldPath])
  end
  return variables
end

-- Returns the start of a shell command that runs its arguments in the container's root, as the pod's user.
function Sandbox:entry(variables)
  local user, words = self.pod.spec.securityContext, {}
  for name, value in pairs(variables) do words[#words + 1] = name .. "=" .. value end
  return ("/usr/sbin/chroot %s /usr/bin/env -i %s setpriv --no-new-privs --inh-caps=-all --bounding-set=-all %s")
    :format(host.quote { uv.fs_realpath(self.directory .. "/root") }, host.quote(words),
      HAS_USERS and ("--reuid=%d --regid=%d --clear-groups"):format(user.runAsUser, user.runAsGroup) or "")
end

local LAUNCH <const> = [[
  exec 2>&1
  read -r pid _ </proc/self/stat
  root=@directory/root
  bind() { mount --rbind -o "X-mount.mkdir,$3" "$1" "$root$2"; }
  mount -t tmpfs -o mode=755 tmpfs $root
  mkdir $root/{etc,proc}
  ln -s usr/{bin,lib,lib64} $root
  bind /usr /usr rw
  bind /dev /dev rw
  for part in bin lib share; do bind @image/$part /opt/mycorrizal/$part ro; done
  cp /etc/ld.so.cache $root/etc
  printf 'nameserver @gateway\nsearch svc.cluster.local cluster.local\noptions ndots:5\n' >$root/etc/resolv.conf
  @mounts
  mount -t proc proc $root/proc
  mount -o remount,bind,ro $root
  echo "pid $pid"
  exec @entry @command
]]

-- Starts a container. Returns its process, whose output starts with one extra line, and the ID of its process 1.
function Sandbox:start(container)
  local variables, command, mounts = self:environment(container), {}, {}
  for i, word in ipairs(container.command) do command[i] = word:gsub("%$%(([%w_]+)%)", variables) end
  for i, mount in ipairs(container.volumeMounts) do
    mounts[i] = "bind " .. host.quote { self.volumes[mount.name], mount.mountPath, mount.readOnly and "ro" or "rw" }
  end
  local entry = self:entry(variables)
  local script = LAUNCH:gsub("@(%l+)", {
    directory = self.directory, image = host.quote { self.image }, gateway = host.GATEWAY, entry = entry,
    mounts = table.concat(mounts, "\n"), command = host.quote(command),
  })
  local running = assert(process.spawn {
    "nsenter", "--net=/run/netns/pod" .. self.number, "unshare", "--mount", "--pid", "--fork",
    "bash", "--norc", "-ec", script,
  })
  while not running.out:find "\n" and running.err == "" do running:wait_event() end
  local pid = assert(tonumber(running.out:match "^pid (%d+)"), running.out .. running.err)
  -- The script is replaced atomically, because an empty one would make `kubectl exec` succeed without running anything.
  local path = self.directory .. "/exec"
  host.write(path .. ".new", ('exec nsenter -t %d --net --mount --pid %s "$@"\n'):format(pid, entry))
  assert(os.rename(path .. ".new", path))
  return running, pid
end

-- Runs a command in the current container, and returns its exit status and its error output.
function Sandbox:exec(command)
  local running = assert(process.spawn { "bash", self.directory .. "/exec", table.unpack(command) })
  return running:wait_end(), running.err
end

return Sandbox
