-- The rules for pub/sub, requests and channels (docs/guarantees.md, docs/messages.md and mycorrizal_events.h).

local NEVER <const> = math.huge

-- Returns the instant from which a call's node knows a subscription.
local function known_from(model, subscription, call, is_local)
  local start <const> = model.starts[call.node .. "/" .. call.run]
  local both_exist <const> = math.max(subscription.finish, start and start.finish or 0)
  if is_local and call.node == subscription.node and call.run == subscription.run then return subscription.finish end
  local flush <const> = model:find(
    "flush",
    function(other) return other.status == "OK" and other.start > both_exist and other.node == subscription.node end
  )
  return math.min(model:settled(both_exist), flush and flush.finish or NEVER)
end

--- Returns whether a blocking subscriber can have delayed the first message, but not the second.
local function may_overtake(model, first, second)
  return first.call.finish > second.call.start
    and model:find(
      "subscribe",
      function(call)
        return call.args.slow == "block"
          and call.args.waiting
          and call.status == "OK"
          and call.start < first.call.finish
          and model:settled(model:closing(call)) > first.call.start
          and model.matches(call.args.subject, first.subject)
          and not model.matches(call.args.subject, second.subject)
      end
    )
end

local function check_order(model, subscription, origin, previous)
  for _, later in ipairs(origin.via == "publish" and previous or {}) do
    local first <const>, second <const> = origin.call, later.call
    -- Messages that a stream stores first keep their order only within a subject.
    local is_one_path <const> = origin.subject == later.subject or not origin.stream and not later.stream
    if
      later.via == "publish"
      and first.status == "OK"
      and first.node == second.node
      and first.run == second.run
      and (first.finish < second.start or is_one_path and model.precedes(first, second))
      and not may_overtake(model, origin, later)
    then
      return model.report("publish-order", subscription, "%s arrived after the later %s", origin.value, later.value)
    end
  end
end

-- Adds the fields `received`, `missed` and `ended` to a subscription.
local function read_events(model, subscription)
  local order <const>, args <const> = {}, subscription.args
  subscription.received, subscription.missed, subscription.ended = {}, 0, model:closing(subscription)
  for _, event in ipairs(subscription.events) do
    -- Wildcards also match the reserved subjects of the cluster's own messages.
    local origin <const> = event.kind == "message"
      and not event.subject:find "^_"
      and model.trace(subscription, event, event.index, event.ms)
    if event.kind == "ended" then subscription.ended = math.min(subscription.ended, event.index) end
    if event.kind == "gap" then
      subscription.missed = subscription.missed + event.missed
      if event.ended then subscription.ended = math.min(subscription.ended, event.index) end
      local may_overflow <const> = args.waiting and args.slow ~= "block"
      if not may_overflow and model:is_still(event.index) and event.index < model:closing(subscription) then
        model.report("subscriber-gap", subscription, "%d messages were lost without a reason", event.missed)
      end
    elseif origin then
      local identity <const> = origin.via == "cron" and (event.id or event.index) or origin.id or origin
      if not model.matches(args.subject, event.subject) or subscription.received[identity] then
        model.report("at-most-once", subscription, "the message %s is a duplicate, or does not match", event.value)
      end
      check_order(model, subscription, origin, order)
      subscription.received[identity], subscription.received[origin], order[#order + 1] = true, true, origin
    end
  end
end

local function is_published(origin)
  return origin.is_certain and origin.via ~= "stream" and not origin.call.args.fence
end

-- Returns whether a subscription existed from before a message was sent until the message must have arrived.
local function is_owed(model, subscription, origin)
  local call <const>, close <const> = origin.call, model.closes[subscription.id]
  local is_direct <const> = origin.via == "publish"
  local arrived <const> = is_direct and model:settled(origin.done) or origin.done
  if
    subscription.status ~= "OK"
    or not model.matches(subscription.args.subject, origin.subject)
    or (is_direct and known_from(model, subscription, call, true) or model:settled(subscription.finish))
      > origin.start
  then
    return false
  end
  if
    close
    and close.verb == "sub_drain"
    and close.status == "OK"
    and subscription.ended == close.start
    and is_direct
    and not origin.stream
    and origin.done < close.start
    and close.finish < model:node_stopping(subscription)
  then
    return model:is_calm(close.finish)
  end
  return arrived < subscription.ended and model:is_calm(arrived)
end

local function check_losses(model, members)
  local lost <const>, missed = {}, 0
  for _, member in ipairs(members) do
    missed = missed + member.missed
  end
  for _, origin in ipairs(model.origins) do
    local receivers, is_due, may_be_discarded = 0, false, false
    for _, member in ipairs(members) do
      receivers = receivers + (member.received[origin] and 1 or 0)
      local is_member_due <const> = is_published(origin) and is_owed(model, member, origin)
      is_due = is_due or is_member_due
      -- A member of a queue group that closes discards the messages that were routed to it.
      may_be_discarded = may_be_discarded
        or not is_member_due
          and member.ended < model:settled(origin.done)
          and model:settled(member.ended) > origin.start
    end
    if receivers > 1 and origin.via ~= "delay" and origin.via ~= "cron" then
      model.report("at-most-once", members[1], "%d members of the queue group received %s", receivers, origin.value)
    end
    if receivers == 0 and is_due and not may_be_discarded then lost[#lost + 1] = origin.value end
  end
  if #lost > missed then
    model.report(
      "unreported-loss",
      members[1],
      "%s did not arrive, and gaps report only %d",
      table.concat(lost, ", "),
      missed
    )
  end
end

local function check_request(model, call)
  local replies <const> = call.result.items or { call.result.value and { call.result.value } }
  for _, reply in ipairs(call.status == "OK" and replies or {}) do
    if reply[1] ~= "r" .. call.args.value then model.report("reply", call, "the reply is %s", reply[1]) end
  end
  if call.status ~= "ENORESPONDERS" or not model:is_calm(call.finish) or model:node_stopping(call) < call.finish then
    return
  end
  local responder <const> = model:find(
    "subscribe",
    function(subscription)
      return subscription.status == "OK"
        and model.matches(subscription.args.subject, call.args.subject)
        and not subscription.args.waiting
        and not subscription.args.queue
        and known_from(model, subscription, call, true) < call.start
        and subscription.ended > call.finish
    end
  )
  if responder then model.report("no-responders", call, "the subscription of line %d exists", responder.id) end
end

local function check_channel(model, channel)
  local received <const> = {}
  for _, event in ipairs(channel.events) do
    local send <const> = model:find(
      "send",
      function(call) return call.args.value == event.value and call.start < event.index end
    )
    local sender <const> = send and model.history.by_id[tonumber(send.args.handle)]
    if not sender or sender.args.name ~= channel.args.name or received[event.value] then
      model.report("channel", channel, "the message %s is a duplicate, or was not sent to this channel", event.value)
    end
    received[event.value] = true
  end
  for send in model:calls "send" do
    local sender <const>, arrived <const> = model.history.by_id[tonumber(send.args.handle)], model:settled(send.finish)
    if
      send.status == "OK"
      and sender.args.name == channel.args.name
      and sender.node ~= channel.node
      and not received[send.args.value]
      and model:is_still(arrived)
      and model:is_open_during(channel, send.start, arrived)
      and model:settled(channel.finish) < send.start
    then
      model.report("channel", channel, "the message %s did not arrive", send.args.value)
    end
  end
end

return function(model)
  local groups <const> = {}
  for subscription in model:calls "subscribe" do
    read_events(model, subscription)
    local group <const> = subscription.args.queue or subscription
    groups[group] = groups[group] or {}
    table.insert(groups[group], subscription)
  end
  for _, members in pairs(groups) do
    check_losses(model, members)
  end
  for call in model:calls "request gather" do
    check_request(model, call)
  end
  for channel in model:calls "channel" do
    check_channel(model, channel)
  end
end
