-- Reads the messages of a stream as records, in order within each partition. The source commits its offsets to the
-- stream like any other consumer, so a stream that retains unread messages also retains them for the workflow.

local cluster_data <const> = require "mycorrizal.connector.cluster_data"
local gaps <const> = require "mycorrizal.connector.gaps"
local loop <const> = require "mycorrizal.io.loop"
local stored_records <const> = require "mycorrizal.connector.stored_records"
local task <const> = require "mycorrizal.task"
local wait_for_wake <const> = require "mycorrizal.util.wait_for_wake"

local M <const> = {}

local MESSAGES_PER_PAGE <const> = 1000
local WAIT_TIMEOUT <const> = "10s"
local STREAM_INFO_INTERVAL_MS <const> = 1000

---@class connectors.stream.partition
---@field number integer
---@field next_offset integer
---@field position_offset integer the offset of the last position that was stored or returned, or 0
---@field time_ms integer? when the message before `next_offset` was appended; it detects a recreated stream
---@field is_new boolean? no position is stored yet
---@field end_offset integer? where reading stops, with context.once
---@field page myco.delivery[]
---@field consumed_count integer messages of `page` that have been returned

---@class connectors.stream.source
---@field private stream myco.stream
---@field private options table
---@field private context table
---@field private partitions connectors.stream.partition[]
---@field private stream_info { last: integer }[] the latest result of stream:info()
---@field private info_fetched_ms number
---@field private last_index integer the index of the partition that was read last
---@field private wait_tasks table<integer, myco.task> for each partition, the task that waits for its next message
---@field private wake fun()?
---@field private batch myco.record.batch
---@field private parser myco.record.parser
---@field private consumer_name string the name under which offsets are committed
---@field private acked_offsets table<integer, integer> by partition: acknowledged, but not yet committed
---@field private commit_task myco.task?

M.is_inside = true
M.reads = function(options) return "streams/" .. options.stream end
M.options = {
  stream = { type = "string", required = true, doc = "name of the stream to read" },
  here = cluster_data.HERE,
  subject = { type = "string", doc = "field in which to store the message's subject" },
  time = { type = "string", doc = "field in which to store the time at which the message was published" },
  gaps = gaps.OPTION,
}

local function recreated_error(self, partition)
  return gaps.replaced(("partition %d of the stream %s no longer has the messages that the workflow has read: the "
    .. "stream was deleted and created again"):format(partition.number, self.options.stream))
end

local function check_offset_in_range(self, partition, info)
  if not info or partition.next_offset > info.last + 1 then return recreated_error(self, partition) end
  if partition.next_offset > (info.trimmed or info.first - 1) then return true end
  local ok <const>, message, code = gaps.report(self.options, self.context,
    ("%d messages of partition %d of the stream %s were deleted before they were read")
      :format(info.first - partition.next_offset, partition.number, self.options.stream))
  if ok then partition.next_offset, partition.time_ms = info.first, nil end
  return ok, message, code
end

-- Detects a recreated stream by checking the timestamp of the last message read, unless that message was deleted.
local function check_not_recreated(self, partition)
  if not partition.time_ms then return true end
  local page <const>, message, code = self.stream:read {
    partition = partition.number, from = partition.next_offset - 1, count = 1,
  }
  if not page then return nil, message, code end
  local previous <const> = page[1]
  if previous and previous.offset == partition.next_offset - 1 and previous.time_ms ~= partition.time_ms then
    return recreated_error(self, partition)
  end
  return true
end

-- Creates the read state for a partition, and validates the positions that the destinations have stored for it.
local function open_partition(self, info)
  local context <const>, name <const> = self.context, tostring(info.partition)
  local stops <const> = context.stops[name] or {}
  local partition <const> = {
    number = info.partition, next_offset = context.start == "now" and info.last + 1 or info.first, page = {},
    consumed_count = 0, position_offset = context.positions[name] and context.positions[name].offset or 0,
    end_offset = context.once and info.last + 1 or nil, is_new = not context.positions[name] and not stops[1],
  }
  if context.positions[name] then
    partition.next_offset, partition.time_ms = context.positions[name].offset, context.positions[name].time_ms
  end
  local stored_positions <const> = { partition }
  for i, stop in ipairs(stops) do
    stored_positions[i + 1] = { number = partition.number, next_offset = stop.offset, time_ms = stop.time_ms }
  end
  for _, position in ipairs(stored_positions) do
    local ok, message, code = check_offset_in_range(self, position, info)
    if ok then ok, message, code = check_not_recreated(self, position) end
    if not ok then return nil, message, code end
  end
  return partition
end

function M.open(options, context)
  local stream, message, code = context.node.cytoplasm:stream(options.stream)
  if not stream then return nil, message, code end
  local partition_infos
  partition_infos, message, code = stream:info()
  if not partition_infos then return nil, message, code end
  local self <const> = {
    stream = stream, options = options, context = context, partitions = {}, last_index = 0, wait_tasks = {},
    acked_offsets = {}, batch = context.engine:batch(), parser = assert(context.engine:parser "jsonl"),
    consumer_name = ("workflow:%s:%s"):format(context.name, context.step), stream_info = partition_infos,
    info_fetched_ms = loop.now_ms(),
  }
  if context.positions[tostring(#partition_infos)] then return recreated_error(self, { number = #partition_infos }) end
  for i, partition_info in ipairs(partition_infos) do
    self.partitions[i], message, code = open_partition(self, partition_info)
    if not self.partitions[i] then return nil, message, code end
  end
  return self
end

-- Commits `acked_offsets` to the stream. An offset whose commit fails remains there for the next attempt.
local function commit_offsets(self)
  local failed_offsets <const> = {}
  while next(self.acked_offsets) do
    local partition_number, offset = next(self.acked_offsets)
    self.acked_offsets[partition_number] = nil
    local ok, message = self.stream:commit_offset(self.consumer_name, offset - 1, partition_number)
    failed_offsets[partition_number] = not ok and offset or nil
    if not ok then
      self.context.log("warn", "cannot report the workflow's read position to the stream: " .. message)
    end
  end
  self.acked_offsets, self.commit_task = failed_offsets, nil
end

local function metadata_fields(self, message)
  local options <const> = self.options
  if not options.subject and not options.time then return nil end
  local fields = {}
  if options.subject then fields[options.subject] = message.subject end
  if options.time then
    local formatted_time <const> = os.date("!%Y-%m-%dT%H:%M:%S", message.time_ms // 1000)
    fields[options.time] = ("%s.%03dZ"):format(formatted_time, message.time_ms % 1000)
  end
  return fields
end

-- Returns the offset at which the next batch of a partition must end.
local function batch_end_offset(self, partition)
  local nearest_offset = partition.end_offset or math.maxinteger
  for _, stop in ipairs(self.context.stops[tostring(partition.number)] or {}) do
    if stop.offset > partition.position_offset then nearest_offset = math.min(nearest_offset, stop.offset) end
  end
  return nearest_offset
end

-- Checks that no messages were lost before this page. A gap in the offsets counts as a loss only if retention has
-- removed all messages up to the gap. Other gaps are individually dropped messages, which are harmless.
local function check_page_for_gap(self, partition, page)
  if not page[1] or page[1].offset ~= partition.next_offset then
    local partition_infos, message, code = self.stream:info()
    if not partition_infos then return nil, message, code end
    partition_infos, message, code = check_offset_in_range(self, partition, partition_infos[partition.number + 1])
    if not partition_infos then return nil, message, code end
  end
  if not page[1] then return true end
  return check_not_recreated(self, partition)
end

-- Returns the next message of a partition without consuming it, or false if there is none yet.
local function peek_message(self, partition)
  if partition.consumed_count == #partition.page then
    local page, message, code = self.stream:read {
      partition = partition.number, from = partition.next_offset, count = MESSAGES_PER_PAGE, bytes = true,
    }
    local ok = page ~= nil
    if page then ok, message, code = check_page_for_gap(self, partition, page) end
    if not (page and ok) then return nil, message, code end
    partition.page, partition.consumed_count = page, 0
    if not page[1] and page.next > partition.next_offset then
      partition.next_offset, partition.time_ms = page.next, nil
    end
  end
  return partition.page[partition.consumed_count + 1] or false
end

-- Returns a position. Prefers a stored one at this offset, which may lack `time_ms` and would then compare unequal.
local function position_at(self, partition, offset, time_ms)
  for _, stop in ipairs(self.context.stops[tostring(partition.number)] or {}) do
    if stop.offset == offset then return stop end
  end
  return { offset = offset, time_ms = time_ms }
end

-- Returns an empty batch that advances the position over missing offsets, or false if it is at `offset` already.
local function advance_position(self, partition, offset)
  if offset <= partition.position_offset then return false end
  if offset > partition.next_offset then partition.next_offset, partition.time_ms = offset, nil end
  partition.position_offset = offset
  self.batch:turn()
  return self.batch, position_at(self, partition, offset)
end

-- Returns the next batch of a partition and its position, or false if there are no messages. The workflow reads again
-- after an error, so an error must not leave `next_offset` past a message that was not returned.
local function read_partition(self, partition)
  if partition.is_new then -- Store the start position now, so that the next run can detect missed messages.
    partition.is_new = false
    return advance_position(self, partition, partition.next_offset)
  end
  local lines, size, stop, last_delivery = {}, 0, batch_end_offset(self, partition), nil
  local start_offset, from_ms = partition.next_offset, partition.time_ms
  while partition.next_offset < stop and size < self.context.batch_size do
    local delivery, message, code = peek_message(self, partition)
    -- On an error, first return any messages already read. If the error persists, the next read reports it.
    if delivery == nil and not lines[1] then return nil, message, code end
    if not delivery then break end
    if delivery.offset >= stop then
      if last_delivery then break end
      return advance_position(self, partition, stop)
    end
    lines[#lines + 1] = stored_records.line(self.context.engine, delivery.data, metadata_fields(self, delivery)) .. "\n"
    size, partition.consumed_count, last_delivery = size + #lines[#lines], partition.consumed_count + 1, delivery
    partition.next_offset, partition.time_ms = delivery.offset + 1, delivery.time_ms
  end
  if not last_delivery then return advance_position(self, partition, math.min(stop, partition.next_offset)) end
  self.batch:turn()
  self.batch:seek(0, 0)
  local ok, message, code = self.batch:fill(table.concat(lines))
  if ok then ok, message, code = self.parser:parse(self.batch, true) end
  if ok then
    self.batch:restore_types()
    partition.position_offset = last_delivery.offset + 1
    return self.batch, position_at(self, partition, partition.position_offset, last_delivery.time_ms)
  end
  partition.next_offset, partition.time_ms, partition.page, partition.consumed_count = start_offset, from_ms, {}, 0
  return nil, message, code
end

-- Waits until any partition has a message, or WAIT_TIMEOUT expires.
local function wait_for_message(self)
  for _, partition in ipairs(self.partitions) do
    if not self.wait_tasks[partition.number] then
      self.wait_tasks[partition.number] = task.start(function()
        self.stream:read { partition = partition.number, from = partition.next_offset, count = 1, wait = WAIT_TIMEOUT }
        self.wait_tasks[partition.number] = nil
        if self.wake then self.wake() end
      end)
    end
  end
  wait_for_wake(self)
end

local function refresh_stream_info(self)
  if loop.now_ms() - self.info_fetched_ms < STREAM_INFO_INTERVAL_MS then return true end
  local partition_infos, message, code = self.stream:info()
  if not partition_infos then return nil, message, code end
  for i, partition in ipairs(self.partitions) do
    if not partition_infos[i] or partition.next_offset > partition_infos[i].last + 1 then
      return recreated_error(self, partition)
    end
  end
  self.stream_info, self.info_fetched_ms = partition_infos, loop.now_ms()
  return true
end

local function read_next_partition(self)
  while true do
    local ok, info_error, info_code = refresh_stream_info(self)
    if not ok then return nil, info_error, info_code end
    for _ = 1, #self.partitions do
      self.last_index = self.last_index % #self.partitions + 1
      local partition <const> = self.partitions[self.last_index]
      local batch, position, code = read_partition(self, partition)
      if batch == nil then return nil, position, code end
      if batch then return batch, tostring(partition.number), position end
    end
    if self.context.once then return nil end
    if next(self.acked_offsets) then self.commit_task = self.commit_task or task.start(commit_offsets, self) end
    wait_for_message(self)
  end
end

function M.read(self)
  local batch <const>, partition, position = read_next_partition(self)
  if not batch and position == "ECLOSED" and tostring(partition):find("was deleted", 1, true) then
    return gaps.replaced(("the stream %s was deleted while the workflow was reading it"):format(self.options.stream))
  end
  return batch, partition, position
end

function M.backlog(self)
  local parts <const> = {}
  for i, partition in ipairs(self.partitions) do
    local end_offset <const> = partition.end_offset or self.stream_info[i].last + 1
    if partition.next_offset < end_offset then parts[#parts + 1] = tostring(partition.number) end
  end
  return parts
end

function M.lag(self)
  local unread_count = 0
  for i, partition in ipairs(self.partitions) do
    unread_count = unread_count + math.max(0, self.stream_info[i].last + 1 - partition.next_offset)
  end
  return unread_count
end

function M.settled(self, partition, position)
  self.acked_offsets[math.tointeger(tonumber(partition))] = position.offset
  self.commit_task = self.commit_task or task.start(commit_offsets, self)
end

function M.leaves(self)
  local notice_format = "the workflow's read position remains stored in the stream %s. To remove it, run: pulse stream "
    .. "forget %s '%s'"
  return notice_format:format(self.options.stream, self.options.stream, self.consumer_name)
end

function M.close(self)
  if self.commit_task then self.commit_task:join() end
  for _, wait_task in pairs(self.wait_tasks) do wait_task:cancel() end
end

return M
