-- Serves the reads of daemons' workflows (see cluster_sources.lua): stream messages, offset commits and septum lookups.
-- The caller first checks, with receive_records.lua, that a workflow of the daemon names the stream or septum.

local cluster_data <const> = require "mycorrizal.connector.cluster_data"

local M <const> = {}

local READ_ITEMS_MAX <const>, RESPONSE_BYTES_MAX <const> = 1000, 1 << 20 -- a message above the size limit is sent alone
local LONG_POLL_TIMEOUT <const> = "10s"
local CONSUMER_NAME_PATTERN <const> = "^workflow:" -- a daemon may commit offsets only for workflows' consumers

local function is_nonnegative_integer(value) return math.type(value) == "integer" and value >= 0 end

-- Reads messages up to RESPONSE_BYTES_MAX in total, but always at least one if there is any.
local function read_messages(stream, request)
  if not is_nonnegative_integer(request.partition) or not is_nonnegative_integer(request.from) then
    return nil, "invalid read request: partition and from must be non-negative integers", "EPROTO"
  end
  local page, message, code = stream:read {
    partition = request.partition, from = request.from, wait = request.waits and LONG_POLL_TIMEOUT or nil, bytes = true,
    count = is_nonnegative_integer(request.count) and math.min(request.count, READ_ITEMS_MAX) or READ_ITEMS_MAX,
  }
  if not page then return nil, message, code end
  local messages, size = {}, 0
  for i, stored in ipairs(page) do
    size = size + #stored.data
    if i > 1 and size > RESPONSE_BYTES_MAX then break end
    messages[i] = { offset = stored.offset, subject = stored.subject, data = stored.data, time_ms = stored.time_ms }
  end
  local last_message <const> = messages[#messages]
  return { messages = messages, next = #messages < #page and last_message.offset + 1 or page.next }
end

local function commit_offset(stream, request)
  if type(request.reader) ~= "string" or not request.reader:find(CONSUMER_NAME_PATTERN)
    or not is_nonnegative_integer(request.offset) or not is_nonnegative_integer(request.partition) then
    return nil, "invalid progress report from a daemon: the reader, partition or offset is missing or invalid", "EPROTO"
  end
  return stream:commit_offset(request.reader, request.offset, request.partition)
end

local function get_values(septum, request)
  if type(request.keys) ~= "table" or #request.keys > READ_ITEMS_MAX then
    return nil, "invalid lookup request: keys is missing or has too many entries", "EPROTO"
  end
  for _, key in ipairs(request.keys) do
    if type(key) ~= "string" then return nil, "invalid lookup request: each key must be a string", "EPROTO" end
  end
  return septum:get_many(request.keys, { raw = request.raw == true })
end

local HANDLERS_BY_KIND <const> = {
  streams = { look = function(stream) return stream:info() end, read = read_messages, reached = commit_offset },
  septa = { values = get_values },
}

--- Executes the read request of an authorized daemon.
---@param node myco.node
---@param resource string For example "streams/orders".
---@param request table
---@return any
---@return string? message
---@return string? code
function M.execute_read(node, resource, request)
  local kind <const>, name <const> = resource:match "^(%l+)/(.+)$"
  local handler <const> = (HANDLERS_BY_KIND[kind] or {})[request.verb]
  if not handler then
    return nil, ("the operation '%s' is not supported on %s"):format(tostring(request.verb), resource), "ENOTSUP"
  end
  local stream_or_septum, message, code
  if kind == "streams" then
    stream_or_septum, message, code = node.cytoplasm:stream(name)
  else
    stream_or_septum, message, code = cluster_data.existing_septum(node, name)
  end
  if not stream_or_septum then return nil, message, code end
  return handler(stream_or_septum, request)
end

return M
