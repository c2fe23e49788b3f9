-- Buffers a daemon's records for a stream or septum of its cluster. The outbox is a durable stream on the daemon, which
-- rejects writes when it is full. In a workflow that the control plane has published, it replaces such a destination,
-- and forward_records.lua sends its records to the cluster.
--
--     workflow ─ write() ─ daemon's stream ── forward_records.lua ── the cluster's "streams/orders" or "septa/users"
--
-- Records are numbered per part of the source (such as a file), and the stream discards repeated numbers, so each is
-- stored once. The septum `_daemon` maps each target to its outbox: "to streams/orders" = { stream = local name }.

local cluster_data <const> = require "mycorrizal.connector.cluster_data"
local core <const> = require "mycorrizal.core"
local keyed_changes <const> = require "mycorrizal.connector.keyed_changes"
local stored_records <const> = require "mycorrizal.connector.stored_records"

local M <const> = {}

local OUTBOX_KEY_PREFIX <const> = "to "
local PUBLISH_COUNT_MAX <const>, PUBLISH_BYTES_MAX <const> = 1000, 256 << 10 -- the limits of one publish call
local VALUE_BYTES_MAX <const>, KEY_MAX <const> = 4 << 20, 255
local OUTBOX_MEMORY_LIMIT <const> = "1MiB" -- Applies only if older records can move to an object store.
local STREAM_NAME_MAX <const> = 63

--- The destinations' option `buffer`, which limits the size of an outbox.
M.BUFFER = {
  type = "size", default = "64MiB", min = 1 << 20,
  doc = "maximum size of the records that a daemon buffers while it forwards them to the cluster; the workflow pauses "
    .. "while the buffer is full",
}

--- The destinations' option `here`, which selects a stream or septum on the daemon itself.
M.HERE = cluster_data.HERE

---@class myco.daemon.outbox
---@field private stream myco.stream
---@field private destination myco.workflow.side the destination that the outbox replaces
---@field private options table
---@field private counts table<string, integer> the number of records written so far, by part of the source
---@field private instance_id string Random. It changes on a workflow reset, so reused numbers are not duplicates.
---@field private edge_name string
local Outbox <const> = {}
Outbox.__index = Outbox

---@param node myco.node
---@return myco.septum?
---@return string? message
---@return string? code
function M.registry(node) return node.mycel:septum("_daemon", { kind = "durable", hyphae = 1 }) end

local function local_stream_name(target)
  local name = "to:" .. target:gsub("/", ":")
  return #name <= STREAM_NAME_MAX and name or ("%s:%s"):format(name:sub(1, STREAM_NAME_MAX - 17), core.hash(name))
end

-- Opens or creates the stream of an outbox, sets its size limit, and records it in the septum `_daemon`.
local function open_stream(node, target, limit, workflow)
  local name, options = local_stream_name(target), { size = limit, keep = "unread" }
  local status, message, code = node:inspect "status"
  if not status then return nil, message, code end
  options.memory = status.store and OUTBOX_MEMORY_LIMIT or 0
  local stream
  stream, message, code = node.cytoplasm:stream(name, options)
  if not stream then return nil, message, code end
  local ok
  ok, message, code = node.mycel:alter(name, options)
  if ok == nil then return nil, message, code end
  local registry
  registry, message, code = M.registry(node)
  if not registry then return nil, message, code end
  local registration <const> = registry:get(OUTBOX_KEY_PREFIX .. target)
  if registration and registration.workflow == workflow and registration.limit == limit then return stream end
  ok, message, code = registry:put(OUTBOX_KEY_PREFIX .. target, { stream = name, limit = limit, workflow = workflow })
  if not ok then return nil, message, code end
  return stream
end

local function open_outbox(destination, options, context)
  local workflow <const> = context.name:match "^[^@]*"
  local stream, message, code = open_stream(context.node, destination.into(options), options.buffer, workflow)
  if not stream then return nil, message, code end
  local checkpoint = context.place or {}
  local self = setmetatable({
    stream = stream, destination = destination, options = options, counts = checkpoint.counts or {},
    instance_id = checkpoint.born or ("%x"):format(math.random(0)),
    edge_name = ("%s/%s"):format(context.name, context.edge),
  }, Outbox)
  return self, not context.place and self:place() or nil
end

function Outbox:producer(part) return ("%s/%s"):format(self.instance_id, core.hash(self.edge_name .. "\0" .. part)) end

-- Builds a record's stream message, or returns nil and the reason. Checks size limits now, before the cluster would.
local function build_message(self, fields, bytes, sequence, is_delete)
  local subject, key = self.destination.address(self.options, fields)
  if not subject then return nil, key end
  if #bytes > VALUE_BYTES_MAX then return nil, "the record exceeds the limit of 4 MiB" end
  if key and #key > KEY_MAX then return nil, "the record's key exceeds the limit of 255 bytes" end
  return { number = sequence, subject = is_delete and "delete" or subject, key = key, data = bytes }
end

-- Publishes messages with their sequence numbers. The stream skips those that it has stored before.
local function publish_messages(self, producer, messages)
  if not messages[1] then return true end
  local published, message, code = self.stream:publish_sequenced(producer, 0, messages, { bytes = true })
  if not published then return nil, message, code end
  return true
end

--- Stores the records of a batch, in order.
---@param batch myco.record.batch
---@param at { part: string }
---@return true?
---@return { row: integer, reason: string }[]|string|nil failures or a message
---@return string? code
function Outbox:write(batch, at)
  local producer, sequence = self:producer(at.part), self.counts[at.part] or 0
  local changes <const>, problem, problem_code =
    keyed_changes.read_or_stop(batch, self.options.changes and self.options.key, at)
  if not changes then return nil, problem, problem_code end
  local messages, size, failures = {}, 0, {}
  local function add_message(row, fields, item, is_delete)
    sequence = sequence + 1
    local outbox_message, err = build_message(self, fields, item, sequence, is_delete)
    if outbox_message then
      messages[#messages + 1], size = outbox_message, size + #outbox_message.data
    else
      failures[#failures + 1] = { row = row, reason = err }
    end
  end
  for fields, row, item in stored_records.each(batch, self.options.as) do
    if changes.old_keys[row] then add_message(row, fields._old, item, true) end
    add_message(row, fields, item, changes.deletes[row])
    if #messages >= PUBLISH_COUNT_MAX - 1 or size >= PUBLISH_BYTES_MAX then
      local ok, message, code = publish_messages(self, producer, messages)
      if not ok then return nil, message, code end
      messages, size = {}, 0
    end
  end
  local ok, message, code = publish_messages(self, producer, messages)
  if not ok then return nil, message, code end
  self.counts[at.part] = sequence
  return true, failures
end

--- Returns the outbox's state (record counts and instance ID), which the workflow saves with its source positions.
---@return { counts: table<string, integer>, born: string }
function Outbox:place() return { counts = self.counts, born = self.instance_id } end

--- Deletes the stream's deduplication state for source parts (such as files) that will deliver no more records.
---@param parts string[]
---@return true?
---@return string? message
---@return string? code
function Outbox:forget(parts)
  for _, part in ipairs(parts) do
    local ok, message, code = self.stream:delete_producer(self:producer(part))
    if not ok then return nil, message, code end
    self.counts[part] = nil
  end
  return true
end

--- Replaces every destination that writes to a stream or septum of the cluster with an outbox on this daemon.
---@param plan myco.workflow.plan
function M.divert(plan)
  for _, step in ipairs(plan.steps) do
    local destination = step.side
    if step.role == "destination" and destination and destination.into and not step.options.here then
      local diverted = {} ---@type any
      diverted.options, diverted.open = destination.options, function(...) return open_outbox(destination, ...) end
      diverted.write, diverted.flush, diverted.forget = Outbox.write, Outbox.place, Outbox.forget
      diverted.outbox = destination.into(step.options)
      step.side = diverted
    end
  end
end

--- Calls `on_outbox` for each outbox of a node, now and whenever the set of outboxes changes.
---@param node myco.node
---@param on_outbox fun(target: string, outbox: { stream: string, limit: integer, workflow: string? })
---@return true?
---@return string? message
---@return string? code
function M.follow(node, on_outbox)
  local registry, message, code = M.registry(node)
  if not registry then return nil, message, code end
  local registry_watch
  local function report_outboxes()
    for key, outbox in registry:scan(OUTBOX_KEY_PREFIX) do on_outbox(key:sub(#OUTBOX_KEY_PREFIX + 1), outbox) end
  end
  registry_watch, message, code = registry:watch(OUTBOX_KEY_PREFIX, report_outboxes)
  if not registry_watch then return nil, message, code end
  report_outboxes()
  return true
end

return M
