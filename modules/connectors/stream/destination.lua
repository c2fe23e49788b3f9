-- Publishes records to a stream exactly once. The headers of each message identify its sender and sequence number:
--
--     From: orders/stream   Part: /var/log/orders.log   Number: 4711
--
-- Each checkpoint includes the end offsets of the stream. After a restart, the messages beyond those offsets show which
-- records have already been published, and those records are skipped.

local cluster_data <const> = require "mycorrizal.connector.cluster_data"
local core <const> = require "mycorrizal.core"
local outbox <const> = require "mycorrizal.connector.outbox"
local record_encoding <const> = require "mycorrizal.connector.record_encoding"
local stored_records <const> = require "mycorrizal.connector.stored_records"
local task <const> = require "mycorrizal.task"

local PUBLISHES_IN_FLIGHT_MAX <const> = 256
local MESSAGES_PER_PAGE <const> = 1000

local OPTIONS <const> = {
  stream = {
    type = "string", required = true, doc = "name of the stream to write to; it is created if it does not exist",
  },
  subject = { type = "string", doc = "subject of the messages (default: the stream's name)" },
  key = { type = "string", doc = "field to use as the message key; messages with the same key stay in order" },
  as = record_encoding.OPTION,
  here = outbox.HERE,
  buffer = outbox.BUFFER,
}

---@class connectors.stream.handle
---@field stream myco.stream
---@field from string the sender, as WORKFLOW/STEP
---@field fence { name: string, epoch: integer }
---@field counts table<string, integer> the number of records before the current batch, by source partition
---@field ends table<string, integer> the next offset, by stream partition
---@field published table<string, table<integer, boolean>> record numbers already in the stream, by source partition
---@field born string a random ID that changes when the workflow is reset, so that message IDs stay unique

-- Finds the records that were published after the last checkpoint.
local function find_published_records(handle)
  local partition_infos <const>, info_error <const>, info_code <const> = handle.stream:info()
  if not partition_infos then return nil, info_error, info_code end
  for partition, from in pairs(handle.ends) do
    local partition_info <const> = partition_infos[tonumber(partition) + 1]
    -- The stream may have been recreated with fewer messages, so do not start beyond its end.
    local offset = partition_info and math.min(from, partition_info.last + 1) or from
    repeat
      local page, message, code = handle.stream:read {
        partition = math.tointeger(tonumber(partition)), from = offset, count = MESSAGES_PER_PAGE, bytes = true,
      }
      if not page then return nil, message, code end
      for _, msg in ipairs(page) do
        local headers = msg.headers or {}
        if headers.From == handle.from and headers.Born == handle.born then
          local published_set = handle.published[headers.Part] or {}
          handle.published[headers.Part], published_set[math.tointeger(tonumber(headers.Number))] = published_set, true
        end
      end
      local has_advanced = page.next ~= offset
      offset = page.next
    until #page == 0 or not has_advanced
    handle.ends[partition] = offset
  end
  return true
end

local function end_offsets(stream)
  local partitions, message, code = stream:info()
  if not partitions then return nil, message, code end
  local offset_by_partition = {}
  for _, partition in ipairs(partitions) do offset_by_partition[tostring(partition.partition)] = partition.last + 1 end
  return offset_by_partition
end

local function checkpoint_state(handle)
  return { counts = handle.counts, ends = handle.ends, born = handle.born }
end

local function open_destination(options, context)
  local stream, message, code = cluster_data.stream(context.node, options.stream)
  if not stream then return nil, message, code end
  local sender_name = ("%s/%s"):format(context.name, context.edge or context.step)
  local checkpoint = context.place or {}
  local handle = {
    stream = stream, options = options, from = sender_name, fence = {
      name = "workflow/" .. sender_name, epoch = context.epoch,
    },
    counts = checkpoint.counts or {}, ends = checkpoint.ends, published = {},
    born = checkpoint.born or tostring(math.random(1 << 53)),
  }
  local ok = true
  if handle.ends then
    ok, message, code = find_published_records(handle)
  else
    handle.ends, message, code = end_offsets(stream)
  end
  if not ok or not handle.ends then return nil, message, code end
  return handle, not context.place and checkpoint_state(handle) or nil
end

local function subject_and_key(options, fields)
  local key = options.key and fields[options.key]
  return options.subject or options.stream, key ~= nil and tostring(key) or nil
end

local function publish_record(handle, source_partition, record_number, fields, item)
  local subject, key = subject_and_key(handle.options, fields)
  local offset, partition, code = handle.stream:publish(subject, item, {
    key = key, fence = handle.fence, bytes = true,
    id = ("%s/%s/%d"):format(handle.born, core.hash(source_partition), record_number),
    headers = { From = handle.from, Born = handle.born, Part = source_partition, Number = tostring(record_number) },
  })
  if not offset then return nil, partition, code end
  partition = tostring(partition)
  handle.ends[partition] = math.max(handle.ends[partition] or 0, offset + 1)
  return true
end

-- Waits for the publishes in flight. A message that is too large becomes a failed record.
local function await_publishes(in_flight, is_published, failures)
  local message, code
  for _, pending in ipairs(in_flight) do
    local ok, publish_error, publish_code = pending.task:join()
    if ok then
      is_published[pending.number] = true
    elseif publish_code == "ETOOBIG" then
      failures[#failures + 1] = { row = pending.row, reason = publish_error }
    else
      message, code = message or publish_error, code or publish_code
    end
  end
  return not message or nil, message, code
end

local function write_batch(handle, batch, batch_position)
  local source_partition, in_flight, failures = batch_position.part, {}, {}
  local published_numbers, number = handle.published[source_partition] or {}, handle.counts[source_partition] or 0
  handle.published[source_partition] = published_numbers
  for fields, row, item in stored_records.each(batch, handle.options.as) do
    number = number + 1
    if not published_numbers[number] then
      in_flight[#in_flight + 1] = {
        number = number, row = row, task = task.spawn(publish_record, handle, source_partition, number, fields, item),
      }
    end
    if #in_flight == PUBLISHES_IN_FLIGHT_MAX then
      local ok, message, code = await_publishes(in_flight, published_numbers, failures)
      if not ok then return nil, message, code end
      in_flight = {}
    end
  end
  local ok, message, code = await_publishes(in_flight, published_numbers, failures)
  if not ok then return nil, message, code end
  for published_number in pairs(published_numbers) do
    if published_number <= number then published_numbers[published_number] = nil end
  end
  handle.counts[source_partition] = number
  return true, failures
end

local function dry_run(options)
  local subject <const> = subject_and_key(options, {})
  local is_valid <const>, reason = core.check_subject(subject)
  if is_valid then return {} end
  return nil, ("cannot publish on the subject '%s': %s. Set `subject` to a valid subject"):format(subject, reason)
end

return {
  is_inside = true,
  options = OPTIONS,
  open = open_destination,
  write = write_batch,
  would = dry_run,
  unchecked = "whether the stream can be created or is full, or the size limit for messages",
  flush = checkpoint_state,
  into = function(options) return "streams/" .. options.stream end,
  address = subject_and_key,
}
