-- Commands for streams: listing them, showing consumer lag, and replaying messages.

local consumer_api <const> = require "mycorrizal.stream.consumer"
local read_all <const> = require "mycorrizal.command.read_stream"
local system_state <const> = require "mycorrizal.access.system_state"
local task <const> = require "mycorrizal.task"

local FENCE <const> = require("mycorrizal.command.flags").fence
local JSON <const> = require("mycorrizal.command.flags").json
local PAGE_MAX <const> = 1024 -- the most messages that one read returns
local UNSENT_MAX <const> = 1 << 20 -- bytes; above this, a command waits for its client
local FOLLOW_MS <const> = 1000

-- ── Listing ──

-- Calls each(name, partition) for the partitions of one stream, or of all.
---@param each fun(name: string, part: table, stream: myco.stream)
local function each_part(context, name, each)
  local names, message, code = name and { name } or nil, nil, nil
  if not names then names, message, code = context.node.cytoplasm:streams() end
  if not names then return nil, message, code end
  for _, known in ipairs(names) do
    local stream, parts
    stream, message, code = context.node.cytoplasm:stream(known)
    if stream then parts, message, code = stream:info() end
    if not parts then return nil, message, code end
    for _, part in ipairs(parts) do each(known, part, stream) end
  end
  return true
end

local function list(context)
  local rows, by_name = {}, {}
  local ok, message, code = each_part(context, nil, function(name, part)
    local row = by_name[name]
    if not row then
      row = { name = name, partitions = 0, messages = 0, bytes = 0, stored = 0, last = 0, groups = #part.groups }
      row.internal = system_state.is_internal(name)
      by_name[name], rows[#rows + 1] = row, row
    end
    row.partitions = row.partitions + 1
    row.messages = row.messages + (part.messages or part.last + 1 - part.first)
    row.bytes, row.last = row.bytes + part.bytes, math.max(row.last, part.last)
    row.stored = row.stored + part.stored
    if part.first_ms > 0 and part.last >= part.first then
      row.since_ms = math.min(row.since_ms or part.first_ms, part.first_ms)
    end
  end)
  if not ok then return nil, message, code end
  return { value = rows, columns = { "name", "partitions", "messages", "bytes", "stored", "groups" } }
end

local INDEXED_MESSAGES_MAX <const> = 1000000 -- Counting by subject builds an index of the partition in memory.

-- Removes from a group's lag the messages that its filter will skip. If they cannot be counted, sets `is_upper_bound`.
local function apply_filter_to_lag(stream, part, group)
  if (group.filter or "") == "" or group.lag == group.open then return end
  local query <const> = { partition = part.partition, filter = {}, first = group.reached + 1, last = part.last }
  for pattern in group.filter:gmatch "%S+" do query.filter[#query.filter + 1] = pattern end
  local unread <const> = part.messages <= INDEXED_MESSAGES_MAX and stream:count(query)
  if unread then group.lag = math.min(group.lag, group.open + unread) else group.is_upper_bound = true end
end

local function consumers(context, args)
  local rows, total_lags = {}, {}
  local ok, message, code = each_part(context, args.stream, function(name, part, stream)
    for _, group in ipairs(part.groups) do ---@cast group table<string, any>
      apply_filter_to_lag(stream, part, group)
      group.stream, group.partition, group.group = name, part.partition, group.name
      group.id = ("%s/%s/%d"):format(name, group.name, part.partition)
      group.last, group.internal = part.last, system_state.is_internal(name)
      group.members = table.concat(group.members, ",")
      rows[#rows + 1] = group
      total_lags[name .. "/" .. group.name] = (total_lags[name .. "/" .. group.name] or 0) + group.lag
    end
  end)
  if not ok then return nil, message, code end
  for _, row in ipairs(rows) do row.total_lag = total_lags[row.stream .. "/" .. row.name] end
  return {
    value = rows,
    columns = { "stream", "group", "partition", "floor", "lag", "given", "waiting", "dead", "failures", "members" },
    headings = { floor = "acked_up_to", given = "in_flight" },
  }
end

-- ── Lag ──

local function sum_lag(context, name)
  local rows, by_key = {}, {}
  local ok, message, code = each_part(context, name, function(stream, part, handle)
    for _, group in ipairs(part.groups) do
      apply_filter_to_lag(handle, part, group)
      local key = stream .. "\0" .. group.name
      local row = by_key[key]
      if not row then
        row = { stream = stream, group = group.name, lag = 0, settled = 0, appended = 0 }
        by_key[key], rows[#rows + 1] = row, row
      end
      row.lag = row.lag + group.lag
      row.settled = row.settled + part.last - group.lag
      row.appended = row.appended + part.last
    end
  end)
  if not ok then return nil, message, code end
  return rows, by_key
end

-- Reports the changes once a second.
local function follow(context, name)
  local before = {}
  while true do
    local rows, by_key, code = sum_lag(context, name)
    if not rows then return nil, by_key, code end
    for key, row in pairs(by_key) do
      local former = before[key] or row
      row.per_second, row.new_per_second = row.settled - former.settled, row.appended - former.appended
    end
    for _, row in ipairs(rows) do
      row.data = ("%s\t%s\tlag %d\t%d/s in\t%d/s done"):format(
        row.stream, row.group, row.lag, row.new_per_second, row.per_second)
      context.emit(row)
    end
    before = by_key
    task.sleep(FOLLOW_MS / 1000)
  end
end

local function lag(context, args, flags)
  if flags.follow then
    local _, message, code = task.deadline(flags.timeout or "3650d", follow, context, args.stream)
    if code ~= "ETIMEDOUT" then return nil, message, code end
    return { items = true }
  end
  local rows, message, code = sum_lag(context, args.stream)
  if not rows then return nil, message, code end
  return { value = rows, columns = { "stream", "group", "lag" } }
end

-- ── Replaying ──

local function show(context, msg)
  local unsent <const> = context.emit {
    partition = msg.partition, offset = msg.offset, time_ms = msg.time_ms, subject = msg.subject, key = msg.key,
    id = msg.id, headers = msg.headers, data = msg.data,
  }
  if (unsent or 0) > UNSENT_MAX then context.flush() end
end

local function replay(context, args, flags)
  if flags.to then
    local allowed, why, denied = context.may("cytoplasm", "write", flags.to)
    if not allowed then return nil, why, denied end
  end
  local seen, failure = 0, nil
  local options = { from = flags.from, since = flags.since, bytes = flags.to ~= nil }
  -- The message after the last one ends the replay.
  if flags.count and flags.count < PAGE_MAX then options.page = math.max(flags.count, 0) + 1 end
  local ok, message, code = read_all(context, args.stream, options, function(msg)
    if flags.count and seen >= flags.count then return false end
    seen = seen + 1
    if not flags.to then return show(context, msg) end
    local published, why, failed = context.node.cytoplasm:publish(flags.to, msg.data)
    if published then return end
    failure = { why, failed }
    return false
  end)
  if failure then return nil, failure[1], failure[2] end
  if not ok then return nil, message, code end
  return flags.to and { value = { published = seen }, text = ("published %d messages\n"):format(seen) }
    or { items = true }
end

-- ── Fetching ── The command is a member of the group while it runs.

local function fetch(context, args, flags)
  local stream, message, code = context.node.cytoplasm:stream(args.stream)
  if not stream then return nil, message, code end
  local start <const> = { from = flags.from, since = flags.since }
  local consumer <close>, failure, failed = consumer_api.open(stream, args.group, start, nil, true)
  if not consumer then return nil, failure, failed end
  local page
  page, message, code = consumer:fetch(flags.count or 1, { wait = flags.wait })
  if not page then return nil, message, code end
  if #page == 0 then
    return { missing = ("stream %s has no new messages for group %s"):format(args.stream, args.group) }
  end
  for _, msg in ipairs(page) do show(context, msg) end
  if flags.keep then return { items = true } end
  context.flush()
  for _, msg in ipairs(page) do msg:ack() end
  return { items = true }
end

-- ── Dead letters ──

local FLAGS <const> = {
  subjects = {
    "PATTERNS", "Comma-separated subjects whose messages the stream stores, such as 'orders.>'. They replace those of "
      .. "an existing stream. (default: none)",
  },
  retain = {
    "TIME", "How long to retain messages, such as 7d. (default: until the size limit is reached)", duration = true,
  },
  size = { "BYTES", "Maximum total size of the retained messages. (default: 1GiB)" },
  memory = {
    "BYTES", "Maximum total size of the messages that the nodes store themselves. Above this size, the oldest messages "
      .. "move to the object store. (default: no limit)",
  },
  messages = { "N", "Maximum number of retained messages. (default: no limit)", integer = true },
  replicas = { "N", "Number of replicas in addition to the primary. (default: 1)", integer = true },
  partitions = { "N", "Number of partitions. (default: 1)", integer = true },
  keep = {
    "MODE", "'unread' retains each message until all readers have read it, and a full stream rejects new messages. "
      .. "'queue' deletes a message when it is acknowledged, and 'interest' when no consumer group needs it.",
  },
  level = {
    "replicated|disk|object",
      "Durability level: where a message must be stored before it is acknowledged. (default: disk)",
  },
}

local function create(context, args, flags)
  local options = {}
  for name in pairs(FLAGS) do options[name] = flags[name] end
  if type(flags.subjects or "") ~= "string" then return nil, "subjects must be a comma-separated string", "EINVAL" end
  options.subjects = flags.subjects and {}
  for subject in (flags.subjects or ""):gmatch "[^,%s]+" do
    -- Every reader of the stream will see the messages on this subject.
    local is_allowed <const>, denial <const>, denied_code <const> = context.may("cytoplasm", "read", subject)
    if not is_allowed then return nil, denial, denied_code end
    table.insert(options.subjects, subject)
  end
  local stream, message, code = context.node.cytoplasm:stream(args.name, options)
  if not stream then return nil, message, code end
  return { value = { name = args.name }, text = "" }
end

local function delete(context, args, flags)
  local stream = context.node.cytoplasm:stream(args.name)
  if stream and not flags.yes then
    return nil, ("this permanently deletes stream %s on all nodes, with its messages and consumer groups. Pass --yes "
      .. "to confirm"):format(
      args.name), "EBUSY"
  end
  local done, message, code = context.node.cytoplasm:delete_stream(args.name)
  if code == "ENOTFOUND" then return { missing = message } end
  if not done then return nil, message, code end
  return { value = { deleted = args.name }, text = "" }
end

local function trim(context, args, flags)
  local offset = math.tointeger(tonumber(args.offset))
  if not offset then return nil, ("invalid offset '%s': expected an integer"):format(args.offset), "EINVAL" end
  local stream, message, code = context.node.cytoplasm:stream(args.stream)
  if not stream then return nil, message, code end
  local first
  first, message, code = stream:trim(offset, flags.partition)
  if not first then return nil, message, code end
  return { value = { first = first }, text = ("%d\n"):format(first) }
end

local function forget(context, args)
  local stream, message, code = context.node.cytoplasm:stream(args.stream)
  if not stream then return nil, message, code end
  local done
  done, message, code = stream:delete_group(args.reader)
  if code == "ENOTFOUND" then return { missing = message } end
  if not done then return nil, message, code end
  return { value = { forgotten = args.reader }, text = "" }
end

local function publish(context, args, flags)
  local stream, message, code = context.node.cytoplasm:stream(args.stream)
  if not stream then return nil, message, code end
  local options = { key = flags.key, id = flags.id, fence = flags.fence }
  local offset, partition, failed = stream:publish(args.subject, args.data, options)
  if not offset then return nil, partition, failed end
  return { value = { offset = offset, partition = partition }, text = ("%d\n"):format(offset) }
end

---@type myco.command[]
return {
  {
    name = "streams", summary = "Lists the streams.", args = {}, flags = { json = JSON }, run = list,
  },
  {
    name = "stream create", summary = "Creates a stream.",
    args = { { "name", "Name of the new stream." } },
    flags = FLAGS, run = create,
  },
  {
    name = "stream publish", summary = "Appends a message to a stream and prints its offset.",
    args = { { "stream" }, { "subject" }, { "data", "Data of the message." } },
    flags = {
      json = JSON, key = { "KEY", "Partition key. Messages with the same key stay in order. (default: the subject)" },
      id = { "ID", "Message ID for deduplication. A message that is sent again with this ID is stored only once." },
      fence = FENCE,
    },
    run = publish,
  },
  {
    name = "stream delete", summary = "Deletes a stream, its messages and its consumer groups on all nodes.",
    args = { { "name", "Name of the stream." } },
    flags = { json = JSON, yes = { false, "Delete without asking for confirmation." } },
    missing = "the stream does not exist", run = delete,
  },
  {
    name = "stream trim", summary = "Deletes the messages before an offset, and prints the new first offset.",
    args = { { "stream" }, { "offset", "Offset of the first message to retain." } },
    flags = { json = JSON, partition = { "N",
      "Partition from which to delete messages. (default: 0)", integer = true } }, run = trim,
  },
  {
    name = "stream forget", summary = "Deletes a stream's reader or consumer group, and its saved offset.",
    args = { { "stream" }, { "reader", "Name of the reader or consumer group." } },
    flags = { json = JSON }, missing = "the stream has no named reader or consumer group with that name",
    run = forget,
  },
  {
    name = "consumers", summary = "Lists the consumer groups and their progress in each partition.",
    args = { { "stream", optional = true } }, flags = { json = JSON }, run = consumers,
  },
  {
    name = "lag", summary = "Shows how many messages each consumer group has yet to acknowledge.",
    args = { { "stream", optional = true } },
    flags = {
      json = JSON, follow = { false, "Print the lag every second, with the rates of new and acknowledged messages." },
      timeout = { "TIME", "With --follow, stop after this duration.", duration = true },
    },
    limit = 0, run = lag,
  },
  {
    name = "replay", summary = "Prints the stored messages of a stream, or republishes them.",
    args = { { "stream" } },
    flags = {
      json = {
        false, 'Print one JSON object per message, with "partition", "offset", "time_ms", "subject", "data" and more.',
      },
      from = { "OFFSET", "Start at this offset.", integer = true },
      since = { "TIME", "Start with the messages that were stored this long ago, such as 10m.", duration = true },
      count = { "N", "Stop after this many messages.", integer = true },
      to = { "SUBJECT", "Publish the messages to this subject instead of printing them." },
    },
    limit = 3600, run = replay,
  },
  {
    name = "fetch", summary = "Prints and acknowledges the next messages of a consumer group.",
    doc = "The messages are acknowledged once all of them are written. If that fails, they are delivered again. "
      .. "Writing for longer than the group's ack timeout counts as a failed attempt, which can repeat them or make "
      .. "them dead letters.",
    args = { { "stream" }, { "group", "Name of the consumer group. It is created if it does not exist." } },
    flags = {
      json = {
        false, 'Print one JSON object per message, with "partition", "offset", "time_ms", "subject", "data" and more.',
      },
      count = { "N", "Maximum number of messages to fetch. (default: 1)", integer = true },
      wait = { "TIME", "Time to wait if no message is available. (default: do not wait)", duration = true },
      from = { "OFFSET", "Offset at which a new group starts. (default: the start of the stream)", integer = true },
      since = { "TIME", "If the consumer group is new, start with the messages that were stored this long ago, such as "
        .. "10m.", duration = true },
      keep = { false, "Do not acknowledge the messages, so that they are delivered to the group again." },
    },
    missing = "no message was available", limit = 3600, run = fetch,
  },
}
