-- The rules for the contents of streams (docs/guarantees.md, docs/streams.md and mycorrizal_streams.h).
--
-- Results and deliveries show where each message is stored. This file adds `model.streams`, in which a stream has its
-- `messages`. A message has its `origin`, is stored by the instant `stored`, and has a `partition` and an `offset`
-- unless nobody has seen it.

local documents <const> = require("spec.model.history").document

local NEVER <const> = math.huge
local DEDUPE_MS <const> = 120000

local function new_stream(model, name)
  local options <const> = model:options_of(name)
  return {
    name = name,
    options = options,
    partitions = options.shards or 1,
    messages = {},
    by_position = {},
    by_origin = {},
    ttl_ms = options.ttl and 3600000 or NEVER,
    dead_letters = {},
  }
end

local function place(model, witness, stream, origin, partition, offset, instant)
  local position <const> = partition .. ":" .. offset
  local message = stream.by_position[position] or origin.via ~= "cron" and stream.by_origin[origin]
  if not message then
    message = { origin = origin, stream = stream, partition = partition, offset = offset, stored = instant }
    stream.by_position[position], stream.by_origin[origin], stream.messages[#stream.messages + 1] =
      message, message, message
  elseif message.origin ~= origin then
    return model.report(
      "offset-reused",
      witness,
      "%s and %s have the position %s",
      message.origin.value,
      origin.value,
      position
    )
  elseif message.partition ~= partition or message.offset ~= offset then
    return model.report(
      "stored-twice",
      witness,
      "%s is at %d:%d and at %s",
      origin.value,
      message.partition,
      message.offset,
      position
    )
  end
  message.stored = math.min(message.stored, instant)
  return message
end

local function observe(model, witness, name, record, instant, ms)
  local origin <const>, stream <const> = model.origins[record.value], model.streams[name]
  if origin and name == "dead" then
    stream.dead_letters[origin] = true
  elseif model.trace(witness, record, instant, ms) then
    if origin.stream == name then
      return place(model, witness, stream, origin, record.partition, record.offset, instant)
    end
    model.report("message-invented", witness, "the message %s does not belong to %s", record.value, name)
  end
end

local function collect_positions(model)
  for _, origin in ipairs(model.origins) do
    local call <const> = origin.call
    if origin.is_certain and (call.verb == "stream_publish" or call.verb == "stream_batch") then
      place(
        model,
        call,
        model.streams[origin.stream],
        origin,
        call.result.count,
        call.result.version + (origin.rank or 1) - 1,
        call.finish
      )
    end
  end
  for call in model:calls "read select" do
    call.messages = {}
    for _, item in ipairs(call.status == "OK" and call.result.items or {}) do
      local record <const> = {
        partition = tonumber(item[1]), offset = tonumber(item[2]), subject = item[3], value = item[4],
        header = item[5],
      }
      call.messages[#call.messages + 1] = observe(model, call, call.args.stream, record, call.finish, call.finish_ms)
    end
  end
  for consumer in model:calls "consume" do
    for _, event in ipairs(consumer.events) do
      if event.offset then
        event.message = observe(model, consumer, consumer.args.stream, event, event.index, event.ms)
      end
    end
  end
  for _, origin in ipairs(model.origins) do
    local stream <const> = origin.stream and model.streams[origin.stream]
    local message <const> = stream and stream.by_origin[origin]
    if message and origin.is_certain then message.stored = math.min(message.stored, origin.done) end
    if stream and not message then
      table.insert(
        stream.messages,
        { origin = origin, stream = stream, stored = origin.is_certain and origin.done or NEVER }
      )
    end
  end
end

local function is_in_query(model, args, message)
  return (not message.partition or message.partition == tonumber(args.partition))
    and (not args.filter or model.matches(args.filter, message.origin.subject))
    and (
      not message.offset
      or message.offset >= tonumber(args.first or 0) and message.offset <= (tonumber(args.last) or NEVER)
    )
end

local function is_targeted(model, call, message)
  local offset <const> = tonumber(call.args.offset)
  return call.args.stream == message.stream.name
    and is_in_query(model, call.args, message)
    and (
      call.verb == "purge"
      or not message.offset
      or call.verb == "trim" and message.offset < offset
      or call.verb == "delete_message" and message.offset == offset
    )
end

-- Counts the later messages of the partition, and of the subject, for which `counts` holds.
local function count_later(message, counts)
  local all, same_subject, is_rolled_up = 0, 0, false
  for _, other in ipairs(message.stream.messages) do
    local is_later <const> = not (other.offset and message.offset)
      or other.partition == message.partition and other.offset > message.offset
    if other ~= message and is_later and counts(other) then
      local rollup <const>, is_same <const> =
        other.origin.call.args.rollup, other.origin.subject == message.origin.subject
      local copies <const> = other.origin.via == "cron" and 10 or 1
      all, same_subject = all + copies, same_subject + (is_same and copies or 0)
      is_rolled_up = is_rolled_up or rollup == "all" or rollup and is_same
    end
  end
  return all, same_subject, is_rolled_up
end

-- Returns whether a call or a limit may have deleted a message by an instant, regardless of consumers.
local function may_be_deleted(model, message, instant)
  local stream <const>, origin <const> = message.stream, message.origin
  local all <const>, same_subject <const>, is_rolled_up <const> = count_later(
    message,
    function(other) return other.origin.start < instant end
  )
  local ms <const> = model.history.times[instant] or NEVER
  return is_rolled_up
    or stream.options.eviction ~= "none" and all >= (stream.options.entries or NEVER) // stream.partitions
    or same_subject >= (stream.options.per_subject or NEVER)
    or ms > origin.due_ms + math.min(origin.ttl or NEVER, stream.ttl_ms) - model.SLACK_MS
    or model:find("trim delete_message purge", function(call)
        -- These calls can delete a part before they time out.
        return call.start < instant
          and call.status ~= "ENOTFOUND"
          and model.effective_until(call) > origin.start
          and is_targeted(model, call, message)
      end)
      ~= nil
end

local function is_deleted(model, message, instant)
  local origin <const> = message.origin
  local _, same_subject <const>, is_rolled_up <const> = count_later(
    message,
    function(other) return other.offset and other.stored < instant and other.origin.via ~= "cron" end
  )
  local lifetime <const> = math.min(origin.ttl or NEVER, message.stream.ttl_ms)
  local stored_ms <const> = model.history.times[message.stored] or NEVER
  return is_rolled_up
    or model:settled(message.stored, stored_ms + lifetime + model.SLACK_MS) < instant
    or same_subject >= (message.stream.options.per_subject or NEVER) and not model:find(
      "trim delete_message purge",
      function(call) return call.args.stream == message.stream.name and call.start < instant end
    ) and not model:find("stream_publish", function(call) return call.args.ttl end)
    or model:find(
        "trim delete_message purge",
        function(call)
          return call.status == "OK"
            and call.finish < instant
            and message.stored < call.start
            and not call.args.keep
            and is_targeted(model, call, message)
        end
      )
      ~= nil
end

local function must_exist(model, message, call)
  return message.stored < call.start
    and not message.stream.options.keep
    and not may_be_deleted(model, message, call.finish)
end

-- Returns the range of offsets about which a page is complete.
local function covered_range(call)
  local args <const>, last <const> = call.args, call.messages[#call.messages]
  if args.from == "end" or args.keep or args.latest_at then return NEVER, 0 end
  if args.reverse then return last and last.offset or 0, NEVER end
  local first <const> = tonumber(args.from) or 0
  if not last and call.result.next then return first, NEVER end
  return first, math.max(last and last.offset or 0, (call.result.next or 0) - 1)
end

local function check_page(model, call)
  local args <const>, returned <const> = call.args, {}
  for i, message in ipairs(call.messages) do
    local previous <const> = call.messages[i - 1]
    returned[message] = true
    if
      not is_in_query(model, args, message)
      or message.offset < (tonumber(args.from) or 0)
      or i > tonumber(args.count or i)
      or previous and (previous.offset == message.offset or (previous.offset > message.offset) ~= (args.reverse ~= nil))
      or args.from == "end" and message.stored < call.start
    then
      model.report("page", call, "the message %s is not selected, or is out of order", message.origin.value)
    elseif is_deleted(model, message, call.start) then
      model.report("deleted-message-read", call, "the message %s was deleted before", message.origin.value)
    end
  end
  local first <const>, last <const> = covered_range(call)
  for _, message in ipairs(model.streams[args.stream].messages) do
    if
      message.offset
      and message.offset >= first
      and message.offset <= last
      and not returned[message]
      and is_in_query(model, args, message)
      and must_exist(model, message, call)
    then
      model.report(
        "message-lost",
        call,
        "the page lacks the message %s at offset %d",
        message.origin.value,
        message.offset
      )
    end
  end
end

local function check_count(model, call)
  local count, low, high = call.result.count, 0, 0
  if call.verb == "subject_counts" then
    count = 0
    for _, number in pairs(documents(call.result)) do
      count = count + number
    end
  end
  for _, message in ipairs(model.streams[call.args.stream].messages) do
    if message.origin.start < call.finish and is_in_query(model, call.args, message) then
      if message.offset and must_exist(model, message, call) and call.verb ~= "purge" then low = low + 1 end
      if not (message.offset and is_deleted(model, message, call.start)) then
        high = high + (message.origin.via == "cron" and 10 or 1)
      end
    end
  end
  local keep <const> = tonumber(call.args.keep or 0)
  if count < low - keep or count > math.max(high - keep, 0) then
    model.report("stream-count", call, "the count is %d, but %d to %d messages match", count, low, high)
  end
end

local function is_ordered(model, first, second)
  if first.call == second.call then return (first.rank or 0) < (second.rank or 0) end
  if first.via == "delay" or first.via == "cron" or first.call.status ~= "OK" or second.start < second.call.start then
    return false
  end
  if first.done < second.start then return true end
  if first.via == "outbox" then -- Items of one shard leave the outbox in commit order.
    return second.via == "outbox"
      and first.call.finish < second.start
      and first.call.args.key:match "^%b{}" == second.call.args.key:match "^%b{}"
  end
  return first.via == second.via and model.precedes(first.call, second.call)
end

local function check_pair(model, a, b)
  local first <const>, second <const> = a.origin, b.origin
  if (first.key or first.subject) == (second.key or second.subject) and a.partition < b.partition then
    model.report(
      "partition",
      second.call,
      "%s and %s have one key, but different partitions",
      first.value,
      second.value
    )
  elseif a.partition == b.partition and a.offset > b.offset and is_ordered(model, first, second) then
    model.report("stream-order", second.call, "%s was stored before the earlier %s", second.value, first.value)
  elseif
    a.partition == b.partition
    and a.offset < b.offset
    and first.id
    and first.id == second.id
    and model.history.times[b.stored] < first.call.start_ms + DEDUPE_MS - model.SLACK_MS
  then
    model.report(
      "duplicate-id",
      second.call,
      "%s and %s have the same ID, and both were stored",
      first.value,
      second.value
    )
  end
end

local function check_append(model, call)
  local args <const> = call.args
  if call.status == "OK" and args.if_next and not args.id and call.result.version ~= tonumber(args.if_next) then
    model.report("append-condition", call, "the message got the offset %d", call.result.version)
  elseif
    call.status == "ECONFLICT"
    and call.verb ~= "stream_sequenced"
    and not (args.if_next or args.if_subject_last or args.if_last_id)
  then
    model.report("append-condition", call, "an append without a condition was rejected")
  elseif
    call.status == "ECONFLICT"
    and call.verb == "stream_sequenced"
    and (
      args.after == "0"
      or model:find(
        call.verb,
        function(other)
          return other.status == "OK"
            and other.finish < call.start
            and other.args.upto == args.after
            and other.args.producer == args.producer
            and other.args.stream == args.stream
        end
      )
    )
  then
    model.report("append-condition", call, "the stream has the producer's earlier messages")
  elseif call.status == "ENOSPC" and model.streams[args.stream].options.eviction ~= "none" then
    model.report("append-condition", call, "the stream is not full")
  end
end

return function(model)
  model.streams = setmetatable({}, {
    __index = function(streams, name)
      streams[name] = new_stream(model, name)
      return streams[name]
    end,
  })
  model.may_be_deleted = may_be_deleted
  collect_positions(model)
  for _, stream in pairs(model.streams) do
    for _, a in ipairs(stream.messages) do
      for _, b in ipairs(a.offset and stream.messages or {}) do
        if b.offset and a ~= b then check_pair(model, a, b) end
      end
    end
  end
  for call in model:calls "stream_publish stream_batch stream_sequenced" do
    check_append(model, call)
  end
  for call in model:calls "read select stream_count subject_counts purge" do
    if call.status == "OK" then (call.messages and check_page or check_count)(model, call) end
  end
end
