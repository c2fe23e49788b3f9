-- Finds and checks the streams and septa that a workflow reads and writes, and creates missing ones for destinations.
-- On a daemon, the option `here` selects the daemon's own stream or septum instead of the cluster's.

local shard_listing <const> = require "mycorrizal.mycel.shard_listing"
local system_state <const> = require "mycorrizal.access.system_state"

local M <const> = {}

--- The option `here`, which selects a stream or septum on the daemon itself.
M.HERE = {
  type = "boolean", default = false,
  doc = "set to true to use a stream or septum (key-value bucket) that is stored on the daemon that runs the workflow, "
    .. "instead of one in the cluster",
}

--- Returns every connector through which a workflow reads: its sources, and the lookups of its transforms.
---@param steps myco.workflow.step[]
---@return { step: myco.workflow.step, side: table, options: table }[]
local function find_data_readers(steps)
  local readers = {}
  for _, step in ipairs(steps) do
    if step.role == "source" then readers[#readers + 1] = { step = step, side = step.side, options = step.options } end
    for name, option in pairs(step.transform and step.transform.options or {}) do
      local lookup_source <const> = option.is_source and (step.options or {})[name]
      if lookup_source then
        readers[#readers + 1] = { step = step, side = lookup_source.side, options = lookup_source.options }
      end
    end
  end
  return readers
end

--- Appends to `parts` a string such as "from streams/orders" for each cluster stream or septum that the steps read.
---@param steps myco.workflow.step[]
---@param parts string[]
---@return string[]
function M.add_read(steps, parts)
  for _, reader in ipairs(find_data_readers(steps)) do
    local describe_input <const> = reader.side.reads
    if describe_input and not reader.options.here then parts[#parts + 1] = "from " .. describe_input(reader.options) end
  end
  return parts
end

---@class myco.workflow.data_access
---@field step myco.workflow.step
---@field method "read"|"write"
---@field kind "stream"|"septum"
---@field name string
---@field is_internal boolean The name is reserved for the system's own state.

--- Returns every stream and septum that the steps name, including lookups and the local ones of a daemon.
---@param steps myco.workflow.step[]
---@return myco.workflow.data_access[]
function M.uses(steps)
  local resource_uses <const> = {}
  local function add_use(step, method, connector, options)
    for _, kind in ipairs(connector and connector.is_inside and { "stream", "septum" } or {}) do
      local name <const> = options[kind]
      if type(name) == "string" then
        resource_uses[#resource_uses + 1] = {
          step = step, method = method, kind = kind, name = name, is_internal = system_state.is_internal(name),
        }
      end
    end
  end
  for _, reader in ipairs(find_data_readers(steps)) do add_use(reader.step, "read", reader.side, reader.options) end
  for _, step in ipairs(steps) do
    if step.role == "destination" then add_use(step, "write", step.side, step.options) end
  end
  return resource_uses
end

--- Calls `report` for each step that names a stream or septum that is reserved for the system's internal state.
---@param steps myco.workflow.step[]
---@param report fun(step: myco.workflow.step, message: string)
function M.check_system_state(steps, report)
  for _, use in ipairs(M.uses(steps)) do
    if use.is_internal then
      report(use.step, ("%s: a workflow cannot use the %s %s, because that name is reserved for the system's own "
        .. "state. Choose another name"):format(use.step.name, use.kind, use.name))
    end
  end
end

--- Calls `report` for each step that watches a septum in the cluster, which a workflow on a daemon cannot do.
---@param steps myco.workflow.step[]
---@param report fun(step: myco.workflow.step, message: string)
function M.check_for_daemons(steps, report)
  for _, reader in ipairs(find_data_readers(steps)) do
    if reader.side and reader.side.is_followed and not (reader.options or {}).here then
      local message_format <const> = "%s: a workflow on a daemon cannot watch a septum (bucket) in the cluster. Look "
        .. "up the values with an `enrich` step, or read them from a stream. If you meant a septum that is stored on "
        .. "the daemon itself, set here = true in this source"
      report(reader.step, message_format:format(reader.step.name))
    end
  end
end

---@param node myco.node
---@param name string
---@return myco.stream?
---@return string? message
---@return string? code
function M.stream(node, name)
  local stream, message, code = node.cytoplasm:stream(name)
  if stream or code ~= "ENOTFOUND" then return stream, message, code end
  return node.cytoplasm:stream(name, {})
end

local checked_septa <const> = setmetatable({}, { __mode = "k" })

--- Returns the septum that has this name now. Call it for each batch, because a swap or a deletion ends the old handle.
--- Rejects a stream: the workflow's permissions were checked for a septum, and a stream may have taken its name since.
---@param node myco.node
---@param name string
---@return myco.septum?
---@return string? message
---@return string? code
function M.existing_septum(node, name)
  local septum <const>, message, code = node.mycel:septum(name)
  if not septum or checked_septa[septum] then return septum, message, code end
  if shard_listing.is_stream(node, name) then
    return nil, ("%s is a stream, not a septum (key-value bucket): use the connector `stream`"):format(name), "EINVAL"
  end
  checked_septa[septum] = true
  return septum
end

--- Like existing_septum(), but creates a missing septum.
---@param node myco.node
---@param name string
---@return myco.septum?
---@return string? message
---@return string? code
function M.septum(node, name)
  local septum, message, code = M.existing_septum(node, name)
  if septum or code ~= "ENOTFOUND" then return septum, message, code end
  return node.mycel:septum(name, { kind = "durable" })
end

return M
