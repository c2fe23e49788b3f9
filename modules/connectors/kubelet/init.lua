-- Reads the container logs of a Kubernetes node. The kubelet stores them as
--
--     DIRECTORY/NAMESPACE_POD_UID/CONTAINER/RESTART.log
--
-- It rotates a log by appending a timestamp to the name, and later compresses it through a temporary file.

local confinement <const> = require "mycorrizal.connector.confinement"
local file_init <const> = require "connectors.file.init"
local file_source <const> = require "connectors.file.source"
local json <const> = require "mycorrizal.json"
local merge_tables <const> = require "mycorrizal.connector.merge_tables"
local moved_positions <const> = require "connectors.file.moved_positions"
local multiline <const> = require "mycorrizal.connector.multiline"
local paths <const> = require "mycorrizal.io.path"

local LOG_FILE_PATTERNS <const> = { "*.log", "*.log.*[0-9]", "*.log.*.gz" }

-- Returns a log's namespace, pod and container as JSON fields. Names cannot contain "_", so splitting at it is safe.
local function pod_fields_from_path(path)
  local namespace <const>, pod, uid, container = path:match "([^/_]*)_([^/_]*)_([^/]*)/([^/]+)/[^/]+$"
  if not namespace then return "" end
  return ('"namespace":%s,"pod":%s,"pod_uid":%s,"container":%s,'):format(
    json.encode(namespace), json.encode(pod), json.encode(uid), json.encode(container))
end

local function to_file_options(options)
  local file_options <const> = {}
  for name, option in pairs(file_init.source.options) do file_options[name] = option.default end
  for name, value in pairs(options) do file_options[name] = value end
  file_options.container, file_options.path, file_options.exclude = true, {}, { "*.tmp" }
  file_options.has_dated_names = true -- Order by name, as the kubelet's compression resets the modification time.
  local directory <const> = paths.normalize(options.path):gsub("/+$", ""):gsub("[*?[{]", "[%0]")
  for i, name in ipairs(LOG_FILE_PATTERNS) do file_options.path[i] = ("%s/*_*_*/*/%s"):format(directory, name) end
  for _, pod in ipairs(options.exclude or {}) do
    local namespace <const>, name = pod:match "^([^/]+)/([^/]+)$"
    table.insert(file_options.exclude, ("%s/%s_%s_*/*/*"):format(directory, namespace or pod, name or "*"))
  end
  return file_options
end

local function open_logs(options, context)
  return file_source.open(options, moved_positions.translate(options.path, context))
end

local source <const> = multiline.wrap(merge_tables(file_source, { open = open_logs }), pod_fields_from_path)
local open_files <const>, files_since <const>, check_files <const> = source.open, source.since, source.check

function source.check(step)
  for _, pod in ipairs(step.options.exclude or {}) do
    if type(pod) ~= "string" or not pod:find "^[^/_]+$" and not pod:find "^[^/_]+/[^/_]+$" then
      return "exclude", ("'%s' must have the form NAMESPACE or NAMESPACE/POD"):format(tostring(pod))
    end
  end
  return check_files(step)
end

function source.open(options, context) return open_files(to_file_options(options), context) end

function source.since(options, context, time_ms) return files_since(to_file_options(options), context, time_ms) end

source.name, source.title, source.kind, source.near = "kubelet", "Kubernetes logs", "source", "machine"
source.doc = "Reads the container logs of a Kubernetes node, with the namespace, pod and container as fields."
source.options = {
  path = {
    type = "string", default = "/var/log/pods", address = true, essential = true,
    doc = "directory in which the kubelet stores the logs of pods",
  },
  exclude = { type = "list", doc = "glob patterns of the pods whose logs are not read, as NAMESPACE or NAMESPACE/POD" },
  follow_links = confinement.OPTION,
}
for name, option in pairs(multiline.options) do source.options[name] = option end

return source
