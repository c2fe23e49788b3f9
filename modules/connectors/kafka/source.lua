-- Reads messages from Kafka topics as records, in order within each partition. The workflow stores its own offsets. It
-- can also commit them to a consumer group, but only for monitoring.

local added_partitions <const> = require "connectors.kafka.added_partitions"
local client <const> = require "connectors.kafka.client"
local compaction <const> = require "connectors.kafka.compaction"
local connection_options <const> = require "connectors.kafka.connection_options"
local gaps <const> = require "connectors.kafka.gaps"
local consumer_group_offsets <const> = require "connectors.kafka.consumer_group_offsets"
local loop <const> = require "mycorrizal.io.loop"
local topics <const> = require "connectors.kafka.topics"

local M <const> = {}

local DISCOVERY_INTERVAL_MS <const> = 10000 -- How often the source checks for new topics and partitions.
local LAG_WAIT_MIN_MS <const>, LAG_WAIT_MAX_MS <const> = 5, 1000
local CONSUMER_SETTINGS <const> = {
  ["enable.partition.eof"] = "true", ["auto.offset.reset"] = "error", ["queued.max.messages.kbytes"] = 2048,
  ["enable.auto.commit"] = "false",
}

M.options = {
  topic = {
    type = "list", required = true,
    doc = 'topic to read, or a list of topics such as { "orders", "shop.*" }, in which * matches any characters',
  },
  exclude = { type = "list", doc = "names and patterns of topics that the patterns in `topic` do not include" },
  key = { type = "string", doc = "field in which to store the message key, unless the message already has that field" },
  headers = { type = "string", doc = "field in which to store the message headers, as a map" },
  time = { type = "string", doc = "field in which to store the message timestamp" },
  from = { type = "string", doc = "field in which to store the topic name" },
  partition = { type = "string", doc = "field in which to store the partition number" },
  offset = { type = "string", doc = "field in which to store the message offset" },
  as = {
    type = "string", choices = { "json", "text", "debezium" }, default = "json",
    doc = "message format. 'json' parses each message into the record's fields; a message that is not JSON is stored "
      .. "in the field `value`. 'text' stores every message in `value`. 'debezium' turns Debezium's JSON "
      .. "envelope into change records",
  },
  invalid = {
    type = "string", choices = { "stop", "keep" }, default = "stop",
    doc = "what to do with a message that as = 'debezium' cannot turn into a change: 'stop' stops the workflow, and "
      .. "'keep' stores the message as a failed record",
  },
  group = { type = "string", doc = "consumer group to commit offsets to, so that monitoring tools can show the lag" },
}
for name, option in pairs(connection_options.OPTIONS) do M.options[name] = option end

---@class connectors.kafka.partition
---@field name string
---@field topic string
---@field number integer
---@field offset integer The offset of the next message to read.
---@field last connectors.kafka.mark? The fingerprint of the last message that was read.
---@field end_offset integer? With --once: the offset at which reading stops.
---@field is_finished boolean? With --once: reading has reached `end_offset`.
---@field is_at_end boolean? the last read reached the partition's end
---@field current_ms integer No unread tombstone is older than this time. See compaction.lua.
---@field retention_ms integer? delete.retention.ms, if the topic is compacted and the messages may be changes
---@field barrier table<integer, integer>? Offsets that lower-numbered partitions must reach before this one starts.
---@field debezium table? The state of the Debezium parser in debezium_read.c.
---@field needs_position boolean The partition starts at its end and has no stored position, so one must be stored now.

---@class connectors.kafka.source
---@field private options table
---@field private context table
---@field private server connectors.kafka.server
---@field private client connectors.kafka.client
---@field private partitions connectors.kafka.partition[] In the order in which the client started them.
---@field private gaps connectors.kafka.gaps
---@field private by_name table<string, connectors.kafka.partition>
---@field private partition_counts table<string, integer> the number of partitions of each topic
---@field private topics string[] the topics that are being read
---@field private unsaved connectors.kafka.partition[] Partitions whose start position must be stored first.
---@field private read_index integer The index of the partition that was read last.
---@field private lag_wait_ms number How long to wait for messages that the broker has but has not sent yet.
---@field private discovered_ms number When the topics and partitions were last listed.
---@field private field_names table<string, string> The record field for the key, the value and each metadata item.
---@field private batch myco.record.batch
---@field private steps any? The record engine's steps that parse the value and rename the metadata fields.
---@field private group connectors.kafka.group?
---@field private is_keyed boolean The messages may be change records, whose order and deletes matter.

-- Returns how many partitions the topic had when the workflow last read it; nil if that is not known.
local function previous_partition_count(self, topic)
  local partition_count = self.partition_counts[topic]
  for name, position in pairs(self.context.positions) do
    if position.partitions and name:match "^(.*)/" == topic then
      partition_count = math.max(partition_count or 0, position.partitions)
    end
  end
  return partition_count
end

-- Returns the initial state of a partition. `range` is its { number, first offset, end offset }.
local function new_partition(self, topic, range, count)
  local partition_number <const>, first_offset <const>, end_offset <const> = table.unpack(range)
  local name <const> = ("%s/%d"):format(topic, partition_number)
  local position <const> = self.context.positions[name]
  local starts_at_end <const> = self.context.start == "now" and not self.is_open
  local is_added <const> = count and partition_number >= count -- A newly added partition is read from offset 0.
  local offset <const> = position and position.offset or starts_at_end and end_offset or is_added and 0 or first_offset
  return {
    name = name, topic = topic, number = partition_number, offset = offset, last = position and position.last,
    end_offset = self.context.once and end_offset or nil, is_finished = self.context.once and offset >= end_offset,
    -- Store the start offset even with nothing to read, so the next run can detect messages that expired unread.
    needs_position = not position and offset == end_offset, current_ms = compaction.initial_caught_up_ms(position),
    debezium = self.options.as == "debezium" and { keeps_invalid = self.options.invalid == "keep" } or nil,
  }
end

-- Lists a topic's partitions, checks them for missing messages, and starts to read those that are new.
local function discover_partitions(self, topic)
  local offset_ranges, message, code = self.client:call("list_partitions", topic)
  if not offset_ranges then return nil, message, code end
  local previous_count <const>, starts <const>, new_partitions <const> = previous_partition_count(self, topic), {}, {}
  local gap_message, has_backlog = gaps.check_partition_count(topic, #offset_ranges, previous_count), false
  for _, range in ipairs(offset_ranges) do
    local known_partition <const> = self.by_name[("%s/%d"):format(topic, range[1])]
    local partition <const> = known_partition or new_partition(self, topic, range, previous_count)
    -- Skip the check for expired messages if the partition is already being read: the client may have fetched them.
    gap_message = gap_message or gaps.check_offset_range(partition, known_partition and 0 or range[2], range[3])
    has_backlog = has_backlog or partition.number < (previous_count or 0) and partition.offset < range[3]
    if not known_partition then
      starts[#starts + 1], new_partitions[#new_partitions + 1] = { partition.number, partition.offset }, partition
    end
  end
  local needs_order <const> = has_backlog and self.options.as == "debezium" and self.options.invalid ~= "keep"
  gap_message = gap_message or self.is_keyed
    and added_partitions.check_key_moves(topic, offset_ranges, previous_count, needs_order, self.context.log) or nil
  if gap_message then return nil, gap_message, "ENOTSUP" end
  if not new_partitions[1] then return true end
  offset_ranges, message, code = self.gaps:verify_start_positions(new_partitions, self.context.stops)
  if offset_ranges and self.is_keyed then
    offset_ranges, message, code = compaction.load_retention(new_partitions, self.client, self.context.log)
  end
  if offset_ranges then offset_ranges, message, code = self.client:call("start", topic, starts) end
  if not offset_ranges then return nil, message, code end
  for _, partition in ipairs(new_partitions) do
    self.by_name[partition.name], self.partitions[#self.partitions + 1] = partition, partition
    if partition.needs_position then self.unsaved[#self.unsaved + 1] = partition end
  end
  self.partition_counts[topic] = (self.partition_counts[topic] or 0) + #new_partitions
  return true
end

local function discover_topics(self)
  self.discovered_ms = loop.now_ms()
  local ok, message, code = topics.add_selected(self.topics, self.options, self.context, self.client)
  if not ok then return nil, message, code end
  for _, topic in ipairs(self.topics) do
    ok, message, code = discover_partitions(self, topic)
    if not ok then return nil, message, code end
  end
  return true
end

-- Sets the field names and the parsing steps. Metadata fields have a temporary "\1" prefix until the message has been
-- parsed, so that a producer cannot forge them with JSON fields of the same name.
local function prepare_fields(self)
  local names <const>, metadata_fields <const>, renames <const> = { key = self.options.key, value = "value" }, {}, {}
  for _, option in ipairs { "headers", "time", "partition", "offset", "from" } do
    local name <const> = self.options[option]
    if name then
      names[option == "from" and "topic" or option] = "\1" .. name
      renames["\1" .. name], metadata_fields[#metadata_fields + 1] = name, name
    end
  end
  self.field_names = names
  local field_steps <const> = {}
  if self.options.as == "json" then field_steps[1] = { "parse", field = "value", as = "json", otherwise = "keep" } end
  if metadata_fields[1] then
    field_steps[#field_steps + 1] = { "drop", fields = metadata_fields }
    field_steps[#field_steps + 1] = { "rename", fields = renames }
  end
  if not field_steps[1] then return true end
  local message, code
  self.steps, message, code = self.context.engine:steps(field_steps)
  return self.steps, message, code
end

function M.open(options, context)
  if options.key and options.as == "debezium" then
    return nil, "the option `key` does not apply with as = \"debezium\": the record has the key's columns", "EINVAL"
  end
  local server <const>, message, code = connection_options.read(options, context)
  if not server then return nil, message, code end
  local self <const> = {
    options = options, context = context, server = server, partitions = {}, by_name = {}, unsaved = {}, read_index = 0,
    batch = context.engine:batch(), lag_wait_ms = LAG_WAIT_MIN_MS, partition_counts = {},
    gaps = gaps.new(server, context.log), topics = {}, is_keyed = options.as == "debezium" or options.key ~= nil,
    group = options.group and consumer_group_offsets.new(server, options.group, context.log),
  }
  local ok
  ok, message, code = prepare_fields(self)
  if ok then self.client, message, code = client.open(server, false, CONSUMER_SETTINGS) end
  if not self.client then return nil, message, code end
  local _ <close> = setmetatable({}, { __close = function()
    if self.is_open then return end
    self.gaps:close()
    self.client:close()
  end })
  ok, message, code = discover_topics(self)
  if not ok then return nil, message, code end
  self.is_open = true
  return self
end

-- Returns the offset at which a batch must end: the nearest later position that a destination stored, or `end_offset`.
local function batch_end_offset(self, partition)
  local nearest_offset = partition.end_offset or math.maxinteger
  for _, stop in ipairs(self.context.stops[partition.name] or {}) do
    if stop.offset > partition.offset then nearest_offset = math.min(nearest_offset, stop.offset) end
  end
  return nearest_offset
end

local function explain_read_error(self, partition, err)
  if err.name == "_VALUE_DESERIALIZATION" then
    return nil, ('%s, %s. Set invalid = "keep" to store such messages as failed records and continue')
      :format(partition.name, err.message), "ENOTSUP"
  end
  if err.name == "_NOENT" then return nil, compaction.explain_loss(partition), "ENOTSUP" end
  if err.name ~= "_AUTO_OFFSET_RESET" then return nil, ("%s: %s"):format(partition.name, err.message), "EIO" end
  return nil, gaps.explain_out_of_range(partition, self.client:call("list_partitions", partition.topic) or {}),
    "ENOTSUP"
end

-- Reads one batch of the fetched messages of a partition. Returns false if there are none.
local function read_partition(self, index)
  local partition <const>, batch <const> = self.partitions[index], self.batch
  local next_message <const> = not partition.is_finished and self.client.handle:peek(index)
  if next_message == false then
    compaction.update_caught_up_ms(partition)
    return false
  elseif next_message and self.is_keyed then
    local is_ready <const>, message, code = added_partitions.may_read_next(partition, self.partitions, self.client)
    if not is_ready then return is_ready, message, code end
  end
  local has_no_gaps <const>, message, code = self.gaps:verify_if_due(self.partitions)
  if not has_no_gaps then return nil, message, code end
  batch:turn()
  batch:seek(0, 0)
  local stop_offset <const> = batch_end_offset(self, partition)
  if partition.debezium then partition.debezium.has_many_partitions = self.partition_counts[partition.topic] > 1 end
  local next_offset, is_end, last_message = self.client.handle:read(index, batch, self.field_names,
    self.context.batch_size, stop_offset, partition.debezium,
    compaction.may_have_lost_deletes(partition) and partition.offset or nil)
  if not next_offset then return explain_read_error(self, partition, is_end) end
  if partition.end_offset and (is_end or next_offset >= partition.end_offset) then partition.is_finished = true end
  if last_message then
    self.client:clear_error()
    self.lag_wait_ms, partition.last = LAG_WAIT_MIN_MS, last_message
  end
  partition.is_at_end = is_end
  compaction.update_caught_up_ms(partition)
  if next_offset <= partition.offset then return false end
  partition.offset = next_offset
  if self.steps then self.steps:run(batch) end
  return batch
end

local function is_finished(self)
  if not self.context.once then return false end
  for _, partition in ipairs(self.partitions) do
    if not partition.is_finished then return false end
  end
  return true
end

-- Tries the partitions round-robin. Returns a batch and its partition, or false if no partition has messages.
local function read_next_partition(self)
  for _ = 1, #self.partitions do
    self.read_index = self.read_index % #self.partitions + 1
    local batch <const>, message, code = read_partition(self, self.read_index)
    if batch == nil then return nil, message, code end
    if batch then return batch, self.partitions[self.read_index] end
  end
  return false
end

local function find_lagging_partition(self)
  for index, partition in ipairs(self.partitions) do
    if not partition.is_finished and self.client.handle:behind(index, partition.offset) > 0 then return index end
  end
end

-- Waits until messages may have arrived. If the broker has unread messages but none arrive, makes librdkafka refetch.
local function wait_for_messages(self)
  local lagging_partition <const> = find_lagging_partition(self)
  local result, message, code = self.client:wait(lagging_partition and self.lag_wait_ms or DISCOVERY_INTERVAL_MS)
  if not result or self.client:is_failing() then self.gaps:reset_interval() end
  if result == "late" and lagging_partition then
    self.lag_wait_ms = math.min(2 * self.lag_wait_ms, LAG_WAIT_MAX_MS)
    result, message, code = self.client:call("wake_fetcher", lagging_partition)
  end
  return result, message, code
end

-- Returns a partition's position. Reuses a destination's stored position at the same offset, so the two compare equal.
local function partition_position(self, partition)
  for _, later_position in ipairs(self.context.stops[partition.name] or {}) do
    if later_position.offset == partition.offset then return later_position end
  end
  local current_ms <const> = self.is_keyed and partition.current_ms or nil
  return {
    offset = partition.offset, last = partition.last, partitions = self.partition_counts[partition.topic],
    current = current_ms,
  }
end

function M.read(self)
  while true do
    if not self.context.once and loop.now_ms() - self.discovered_ms >= DISCOVERY_INTERVAL_MS then
      local ok <const>, message, code = discover_topics(self)
      if not ok then return nil, message, code end
    end
    local partition = table.remove(self.unsaved)
    local batch, result, code = self.batch, partition, nil
    if partition then batch:turn() end
    if not partition then batch, result, code = read_next_partition(self) end
    if batch == nil then return nil, result, code end
    if batch then return batch, result.name, partition_position(self, result) end
    if is_finished(self) then return nil end
    local ok, message
    ok, message, code = wait_for_messages(self)
    if not ok then return nil, message, code end
  end
end

-- Returns the position of each partition at the time `time_ms`, for a workflow that starts from that time.
function M.since(options, context, time_ms)
  local self, message, code = M.open(options, context)
  if not self then return nil, message, code end
  local positions <const> = {}
  for _, partition in ipairs(self.partitions) do positions[partition.name] = { offset = partition.offset } end
  for _, topic in ipairs(self.topics) do
    local offsets
    offsets, message, code = self.client:call("find", topic, time_ms)
    if not offsets then break end
    for _, entry in ipairs(offsets) do
      if entry[2] >= 0 then positions[("%s/%d"):format(topic, entry[1])] = { offset = entry[2] } end
    end
  end
  M.close(self)
  if message then return nil, message, code end
  return positions
end

--- Returns the number of messages that have not been read yet.
-- The client's lag is unknown until a partition's first fetch, so only its end-of-partition event counts.
function M.backlog(self)
  local parts <const> = {}
  for _, partition in ipairs(self.partitions) do
    if not partition.is_finished and not partition.is_at_end then parts[#parts + 1] = partition.name end
  end
  return parts
end

function M.lag(self)
  if not self.client:is_idle() then return self.lag end
  self.lag = 0
  for index, partition in ipairs(self.partitions) do
    self.lag = self.lag + self.client.handle:behind(index, partition.offset)
  end
  return self.lag
end

function M.settled(self, name, position)
  if self.group then self.group:schedule_commit(name, position.offset) end
end

function M.close(self)
  if self.group then self.group:close() end
  self.gaps:close()
  self.client:close()
end

return M
