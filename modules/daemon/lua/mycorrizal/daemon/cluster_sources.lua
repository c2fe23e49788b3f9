-- Lets a workflow on a daemon read the cluster's streams and septa. Its sources get proxy objects instead of the
-- daemon's local ones. cluster_read_relay.lua relays their requests, and fleet/serve_reads.lua serves them.
--
--     workflow ── request ── the daemon's link ── POST /daemons/NAME/reads/streams/orders ── a control node

local compat <const> = require "mycorrizal.compat"
local value <const> = require "mycorrizal.util.value"

local M <const> = {}

--- The subject on which cluster_read_relay.lua receives the read requests that it passes to the control plane.
M.SUBJECT = "_daemon.reads"

local REQUEST_TIMEOUT <const> = "70s"

---@class myco.daemon.proxy A stream or septum of the control plane's cluster.
---@field node myco.node the daemon's node
---@field part string the resource, such as "streams/orders"

local function call_cluster(self, request)
  local reply, message, code = self.node.cytoplasm:request(M.SUBJECT, { part = self.part, what = request },
    { timeout = REQUEST_TIMEOUT })
  if not reply then
    if code == "ENORESPONDERS" then
      message, code = "the daemon is not connected to its control plane yet", "ENOTCONN"
    end
    return nil, message, code
  end
  if reply.message then return nil, ("%s: %s"):format(self.part, reply.message), reply.code end
  return reply.value
end

---@class myco.daemon.stream_proxy: myco.daemon.proxy Its methods behave like those of myco.stream.
local StreamProxy <const> = {}
StreamProxy.__index = StreamProxy

function StreamProxy:info() return call_cluster(self, { verb = "look" }) end

---@param options { partition: integer, from: integer, count: integer, wait: any, bytes: boolean? }
---@return myco.delivery[]?
---@return string? message
---@return string? code
function StreamProxy:read(options)
  local page, message, code = call_cluster(self, {
    verb = "read", partition = options.partition, from = options.from, count = options.count,
    waits = options.wait ~= nil,
  })
  if not page then return nil, message, code end
  for _, message_entry in ipairs(options.bytes and {} or page.messages) do
    message_entry.data = value.decode(message_entry.data)
  end
  page.messages.next = page.next
  return page.messages
end

---@param reader string
---@param offset integer
---@param partition integer
---@return true?
---@return string? message
---@return string? code
function StreamProxy:commit_offset(reader, offset, partition)
  return call_cluster(self, { verb = "reached", reader = reader, offset = offset, partition = partition })
end

compat.add_function_aliases("stream:", StreamProxy)

---@class myco.daemon.septum_proxy: myco.daemon.proxy
local SeptumProxy <const> = {}
SeptumProxy.__index = SeptumProxy

---@param keys string[]
---@param options { raw: boolean? }
---@return table<string, any>?
---@return string? message
---@return string? code
function SeptumProxy:get_many(keys, options)
  return call_cluster(self, { verb = "values", keys = keys, raw = options.raw })
end

local function proxy_node(node)
  local function open(kind, class)
    return function(_, name) return setmetatable({ node = node, part = kind .. name }, class) end
  end
  return {
    cytoplasm = { stream = open("streams/", StreamProxy) }, mycel = { septum = open("septa/", SeptumProxy) },
    inspect = function() return nil end, -- Only the control plane knows the cluster's state, and checks each request.
  }
end

local function redirect_to_cluster(connector, options)
  if not connector or not connector.reads or options.here then return connector end
  return setmetatable({
    open = function(open_options, context, ...)
      return connector.open(open_options, setmetatable({ node = proxy_node(context.node) }, { __index = context }), ...)
    end,
  }, { __index = connector })
end

--- Makes a workflow's sources and lookups read from the control plane's cluster, unless they set the option `here`.
---@param plan myco.workflow.plan
function M.use_remote_cluster(plan)
  for _, step in ipairs(plan.steps) do
    if step.role == "source" then step.side = redirect_to_cluster(step.side, step.options) end
    for name, option in pairs(step.transform and step.transform.options or {}) do
      local lookup <const> = option.is_source and step.options[name]
      if lookup then lookup.side = redirect_to_cluster(lookup.side, lookup.options) end
    end
  end
end

return M
