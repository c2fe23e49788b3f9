-- A durable buffer for sources whose senders cannot wait or do not resend. Records are written to a stream on the node
-- before they are acknowledged to the sender, and the workflow reads them from that stream.
--
--     sender ── listen() ── context.keep(lines) ── stream ── read() ── steps ── destinations
--                               │                    └ trimmed once all destinations have the records
--                               └ "EFULL": the buffer is full, and the sender must retain the records

local buffer_codec <const> = require "mycorrizal.workflow.engine.buffer_codec"
local buffer_writer <const> = require "mycorrizal.workflow.engine.buffer_writer"
local core <const> = require "mycorrizal.core"
local loop <const> = require "mycorrizal.io.loop"
local task <const> = require "mycorrizal.task"
local wait_for_wake <const> = require "mycorrizal.util.wait_for_wake"

local M <const> = {}

local PARTITION_NAME <const> = "buffer"
local BUFFER_MEMORY_LIMIT <const> = "512KiB" -- A buffer's memory limit; the remainder is in the object store.
local MESSAGES_PER_READ_MAX <const> = 1000
local USAGE_POLL_INTERVAL <const>, LOSS_LOG_MS <const> = "1s", 10000
local READ_WAIT <const> = "10s"
local STREAM_NAME_MAX <const> = 63

local BUFFER_OPTION <const> = {
  type = "size", default = "1GiB", min = 1 << 20,
  doc = "maximum size of the buffer that holds received records until they are delivered. While the buffer is full, "
    .. "new records from senders are rejected",
}

---@class myco.workflow.source_buffer
---@field lost integer The number of records that were lost before they reached the buffer.
---@field used integer The bytes in the buffer at the last poll.
---@field limit integer
---@field private side myco.workflow.side
---@field private context table
---@field private stream myco.stream
---@field private codec myco.workflow.buffer_codec
---@field private pending { lines: string, callback: fun(...) }[] The writes that wait for the next group commit.
---@field private pending_size integer
---@field private working integer
---@field private partition string The partition name. It names the daemon, as the buffer does not move with a workflow.
---@field private listen_offset integer The offset of the first message received since the source began to listen.
---@field private offset integer The offset of the next message to read.
---@field private page myco.delivery[] The messages that were read ahead.
---@field private page_at integer
---@field private message_size integer An estimate of the message size in bytes, from the last page.
---@field private trimming { working: integer, from: integer, to: integer }
---@field private listener any The handle that listen() returned.
---@field private poll_task myco.task?
---@field private is_full boolean
local SourceBuffer <const> = {}
SourceBuffer.__index = SourceBuffer

-- Counts lost records. The first loss is logged immediately, and further losses periodically.
local function count_lost_records(self, count)
  self.lost = self.lost + count
  if self.cancel_loss_log then return end
  local function log_losses()
    local new_losses = self.lost - self.lost_logged
    self.cancel_loss_log = new_losses > 0 and not self.is_closed and loop.after(LOSS_LOG_MS, log_losses) or nil
    if new_losses == 0 then return end
    self.lost_logged = self.lost
    self.context.log("warn", ("%d records were lost before they reached the buffer (%d in total)")
      :format(new_losses, self.lost))
  end
  log_losses()
end

local function refresh_usage(self)
  local partitions, message, code = self.stream:info()
  if not partitions then return nil, message, code end
  local partition_info = partitions[1]
  self.used = partition_info.last >= partition_info.first and partition_info.bytes + partition_info.stored or 0
  return partition_info
end

local function poll_usage(self)
  while true do
    task.sleep(USAGE_POLL_INTERVAL)
    if self.is_changed then
      self.is_changed = false
      refresh_usage(self) -- After an error, `used` keeps its previous value.
    end
  end
end

local function has_delivered_messages(trimming) return trimming.from < trimming.to end

local function delete_delivered_messages(trimming)
  local delete_up_to = trimming.to
  local ok, message = trimming.stream:trim(delete_up_to)
  if ok then
    trimming.from = delete_up_to
  else
    trimming.to = trimming.from -- The next acknowledgement retries the deletion.
    trimming.log("warn", "cannot remove delivered records from the buffer: " .. message)
  end
end

local function on_delivered(self, _, position)
  self.trimming.to, self.is_changed = position.offset, true
  task.serve(self.trimming, has_delivered_messages, delete_delivered_messages)
end

-- Returns the next offset at which a batch must end, because a destination that has the earlier records resumes there.
local function next_batch_boundary(self)
  local nearest_stop_offset = math.maxinteger
  for _, stop in ipairs(self.context.stops[self.partition] or {}) do
    if stop.offset > self.offset then nearest_stop_offset = math.min(nearest_stop_offset, stop.offset) end
  end
  return nearest_stop_offset
end

-- Returns the buffer's next message, or false if there is none yet. Prefetches about `free_bytes` of messages.
local function next_message(self, wait, free_bytes)
  if self.page_at > #self.page then
    local message_count <const> = math.min(MESSAGES_PER_READ_MAX, free_bytes // self.message_size + 1)
    local page, message, code = self.stream:read {
      from = self.offset, count = message_count, wait = wait, bytes = true,
    }
    if not page then return nil, message, code end
    self.page, self.page_at = page, 1
    if page[1] then
      self.message_size = math.max(1, (#page[1].data + #page[#page].data) // 2)
    else
      self.offset = page.next
    end
  end
  return self.page[self.page_at] or false
end

local function read_batch(self)
  local batch, size, stop, is_once = self.batch, 0, next_batch_boundary(self), self.context.once
  local size_max <const>, start_offset <const> = self.context.batch_size, self.offset
  batch:turn()
  batch:seek(0, 0)
  while self.offset < stop and size < size_max do
    local stored_message, message, code = next_message(self, (size > 0 or is_once) and 0 or READ_WAIT, size_max - size)
    if stored_message == nil then return nil, message, code end
    if not stored_message and (size > 0 or is_once) or stored_message and stored_message.offset >= stop then break end
    if stored_message and size > 0 and size + buffer_codec.decoded_size_max(stored_message) > size_max then break end
    if stored_message then
      local added_bytes
      added_bytes, message, code = self.codec:decode_into(stored_message, batch)
      if not added_bytes then
        self.offset, self.page, self.page_at = start_offset, {}, 1 -- A retry reads the whole batch again.
        return nil, message, code
      end
      self.offset, self.page_at, size = stored_message.offset + 1, self.page_at + 1, size + added_bytes
    end
  end
  if size == 0 then return nil end
  local records, message, code = self.parser:parse(batch, true)
  if not records then return nil, message, code end
  batch:restore_types() -- A source may keep records with types (connector/typed_json.lua).
  return batch, self.partition, { offset = self.offset }
end

-- Replaces the stream in a dry run. It returns the first message that arrives, and stores nothing.
local DryRunStream <const> = {}
DryRunStream.__index = DryRunStream

function DryRunStream:publish_many(messages)
  self.lines = self.lines or messages[1][2]
  if self.wake then self.wake() end
  return nil, "this is a trial run: the records are displayed but not stored, so the sender should send them again "
    .. "later", "EFULL"
end

function DryRunStream:read()
  if self.is_shown then return { next = 2 } end
  if not self.lines then wait_for_wake(self) end
  self.is_shown = true
  return { { data = self.lines, offset = 1 }, next = 2 }
end

function DryRunStream.info() return { { first = 1, last = 0, bytes = 0, stored = 0 } } end

local function stream_name(context)
  local name = ("workflow:%s:%s"):format(context.name, context.step):gsub('[%c%s/"]', "_")
  return #name <= STREAM_NAME_MAX and name or ("%s:%s"):format(name:sub(1, STREAM_NAME_MAX - 17), core.hash(name))
end

local function open_stream(context, limit)
  if context.dry then return setmetatable({}, DryRunStream) end
  local name = stream_name(context)
  local status, message, code = context.node:inspect "status"
  if not status then return nil, message, code end
  local options = { size = limit, eviction = "none", memory = status.store and BUFFER_MEMORY_LIMIT or 0 }
  local stream
  stream, message, code = context.node.cytoplasm:stream(name, options)
  if not stream then return nil, message, code end
  local ok
  -- The definition or the node's object store may have changed since the stream was created.
  ok, message, code = context.node.mycel:alter(name, options)
  if ok == nil then return nil, message, code end
  return stream
end

-- Returns the offset at which reading resumes. Fails if that is past the stream's end, as messages must have been lost.
local function find_resume_offset(self)
  local partition_info, message, code = refresh_usage(self)
  if not partition_info then return nil, message, code end
  local position = self.context.positions[self.partition]
  if not position then return self.context.start == "now" and self.listen_offset or partition_info.first end
  if position.offset < partition_info.first then
    self.context.log("warn", "a destination lacks records that have left the source's buffer, because it lost them in "
      .. "a failover, or was not in the workflow for a while. Their senders must send them again")
  end
  if position.offset <= partition_info.last + 1 then return math.max(position.offset, partition_info.first) end
  return nil, ("the source's buffer is out of date, probably because it was restored from an older copy: the "
    .. "destinations have received %d messages, but the buffer has only %d. Restart with --from start")
    :format(position.offset - 1, partition_info.last), "EINVAL"
end

local function start_listener(self, options)
  local context = setmetatable({
    keep = function(lines) return buffer_writer.append(self, lines) end,
    lost = function(count) count_lost_records(self, count) end,
  }, { __index = self.context })
  local listener, message, code = self.side.listen(options, context)
  self.listener = listener
  if not listener then return nil, message, code end
  return true
end

-- Closes the listener first, so that it can still store the records that it has received.
local function close_buffer(self)
  if self.listener and self.side.close then self.side.close(self.listener) end
  self.is_closed, self.listener = true, nil
  if self.poll_task then self.poll_task:cancel() end
  if self.cancel_loss_log then self.cancel_loss_log() end
  self.cancel_loss_log = nil
  count_lost_records(self, 0) -- Logs the losses since the last warning.
end

-- Opens the buffer and starts to accept senders. With `once`, it does not listen, and only buffered records are read.
local function open_buffer(side, options, context)
  local stream, message, code = open_stream(context, options.buffer)
  if not stream then return nil, message, code end
  local self = setmetatable({
    partition = context.machine and ("%s@%s"):format(PARTITION_NAME, context.machine) or PARTITION_NAME,
    side = side, context = context, limit = options.buffer, stream = stream, page = {}, page_at = 1, message_size = 1,
    pending = {}, pending_size = 0, working = 0, used = 0, lost = 0, lost_logged = 0, is_full = false,
    batch = context.engine:batch(), parser = assert(context.engine:parser "jsonl"),
    codec = buffer_codec.new(not context.dry and context.node or nil),
  }, SourceBuffer)
  local info
  info, message, code = refresh_usage(self)
  if not info then return nil, message, code end
  self.listen_offset = info.last + 1
  self.trimming = { working = 0, from = info.first, to = info.first, stream = stream, log = context.log }
  local ok = true
  if context.dry or not context.once then ok, message, code = start_listener(self, options) end
  if not ok then return nil, message, code end
  self.poll_task = task.start(poll_usage, self)
  return self
end

local function open_buffer_reader(side, options, context)
  local self, message, code = context.ahead, nil, nil
  if not self then self, message, code = open_buffer(side, options, context) end
  if not self then return nil, message, code end
  self.context = context
  self.offset, message, code = find_resume_offset(self)
  if self.offset then return self end
  if not context.ahead then close_buffer(self) end
  return nil, message, code
end

--- Wraps a source that has listen() instead of read(), so that the engine can read it like any other source.
---@param side myco.workflow.side
---@return myco.workflow.side
function M.wrap_source(side)
  local buffered_source = {}
  for name, value in pairs(side) do buffered_source[name] = value end
  buffered_source.options = { buffer = BUFFER_OPTION }
  for name, option in pairs(side.options or {}) do buffered_source.options[name] = option end
  buffered_source.listen, buffered_source.listens = nil, true
  buffered_source.forgets = "this source deletes records after delivery, so they cannot be read again"
  buffered_source.ahead = function(...) return open_buffer(side, ...) end
  buffered_source.open = function(...) return open_buffer_reader(side, ...) end
  buffered_source.read, buffered_source.settled, buffered_source.close = read_batch, on_delivered, close_buffer
  buffered_source.lag = function(self) return self.used end
  buffered_source.buffer = function(self) return self end
  return buffered_source
end

--- Starts all listening sources of a run early, so that they accept senders even while a destination is unreachable.
---@param run myco.workflow.run
---@return true?
---@return string? message
---@return string? code
function M.start_listeners(run)
  for _, step in ipairs(run.plan.steps) do
    if step.role == "source" and step.side.ahead then
      local context_fields, handle = {}, nil
      local ok, message, code = run:load_source_state(step, context_fields)
      if ok then
        local context = run:context(step, context_fields)
        handle, message, code = run.retrier:retry(step.name, step.side.ahead, step.options, context)
      end
      if not handle then return nil, ("%s: %s"):format(step.name, message), code end
      run.ahead[step] = handle
    end
  end
  return true
end

return M
