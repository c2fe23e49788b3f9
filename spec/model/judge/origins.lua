-- Adds `model.origins`: every message that a call may have sent, also by its value, which is unique.
--
-- An origin has its `call`, `value`, `subject`, `header`, `id`, partition `key`, the `stream` that stores it, and
-- `via`, which is "stream", "publish", "request", "outbox", "delay" or "cron". If it `is_certain`, it was or will be
-- sent. It cannot be sent before `due_ms`, and has been stored or published at the instant `done`.

local programs <const> = require "spec.model.program"

local SENDING_VERBS <const> =
  "stream_publish stream_batch stream_sequenced publish publish_later cron_message request gather transact"

local function stream_for(model, subject)
  local creation <const> = model:find(
    "stream",
    function(call) return call.args.subjects and model.matches(call.args.subjects, subject) end
  )
  return creation and creation.args.name
end

local function add(model, call, origin)
  local earlier <const> = model.origins[origin.value]
  if not model.is_possible(call) and origin.via ~= "request" or earlier and earlier.is_certain then return end
  origin.call, origin.subject, origin.header = call, call.args.subject, call.args.header and "h"
  origin.stream = call.args.stream or stream_for(model, origin.subject)
  origin.is_certain = call.status == "OK" and origin.via ~= "request" and origin.via ~= "cron"
  origin.start, origin.due_ms = earlier and earlier.start or call.start, call.start_ms + (origin.delay or 0)
  if origin.delay then
    origin.done = model:settled(call.finish, call.finish_ms + origin.delay + model.SLACK_MS)
  else
    origin.done = origin.via == "outbox" and model:settled(call.finish) or model.effective_until(call)
  end
  model.origins[earlier and earlier.position or #model.origins + 1], model.origins[origin.value] = origin, origin
  origin.position = earlier and earlier.position or #model.origins
end

local function add_call(model, call)
  local verb <const>, args <const> = call.verb, call.args
  if verb == "stream_batch" or verb == "stream_sequenced" then
    for rank, value in ipairs(programs.split(args.values, ",")) do
      add(model, call, { via = "stream", value = value, key = args.key, rank = rank })
    end
  elseif verb == "transact" then
    local delay <const> = tonumber(args.message_delay)
    if not args.subject then return end
    add(model, call, {
      via = delay and "delay" or "outbox", value = args.message, key = args.message_key, id = args.message_id,
      delay = delay,
    })
  else
    local via <const> = ({
      stream_publish = "stream", publish_later = "delay", cron_message = "cron", gather = "request",
    })[verb]
    add(model, call, {
      via = via or verb, value = args.value, key = args.key, id = verb ~= "publish_later" and args.id or nil,
      delay = tonumber(args.delay or args.at), ttl = tonumber(args.ttl),
    })
  end
end

local function check_cancellation(model, cancel)
  for _, origin in ipairs(model.origins) do
    if origin.call.verb == "publish_later" and origin.call.args.id == cancel.args.id then
      if model.is_possible(cancel) then origin.is_certain = false end
      origin.is_cancelled = origin.is_cancelled or cancel.status == "OK"
      if
        cancel.status == "ENOTFOUND"
        and origin.is_certain
        and origin.done > cancel.finish
        and origin.call.finish < cancel.start
        and cancel.finish_ms < origin.due_ms - model.SLACK_MS
        and not model:find(
          "cancel_later",
          function(other) return other.args.id == cancel.args.id and model.is_possible(other) end
        )
      then
        model.report("delayed-message", cancel, "the pending message of line %d was not found", origin.call.id)
      end
    end
  end
end

return function(model)
  model.origins = {}
  for call in
    model:calls(SENDING_VERBS)
  do
    add_call(model, call)
  end
  for cancel in model:calls "cancel_later" do
    check_cancellation(model, cancel)
  end
  -- A message may be discarded as the duplicate of an earlier one with its ID.
  for _, origin in ipairs(model.origins) do
    for _, other in ipairs(origin.id and model.origins or {}) do
      if other ~= origin and other.id == origin.id and other.start < origin.done then origin.is_certain = false end
    end
  end

  --- Returns the origin of a message that a handle or call received at an instant, or reports that it has none.
  function model.trace(receiver, message, instant, ms)
    local origin <const> = model.origins[message.value]
    if not origin or origin.is_cancelled or origin.start > instant then
      return model.report("message-invented", receiver, "nobody has sent the message %s", message.value)
    elseif origin.subject ~= message.subject or origin.header ~= (message.header ~= "" and message.header or nil) then
      return model.report("message-altered", receiver, "the message %s has another subject or header", message.value)
    elseif ms < origin.due_ms - model.SLACK_MS then
      return model.report("message-early", receiver, "the message %s arrived before it was due", message.value)
    end
    return origin
  end
end
