-- Cytoplasm, events: publish, subscribe, request.

local core <const> = require "mycorrizal.core"
local fence <const> = require "mycorrizal.fence"
local known <const> = require "mycorrizal.known"
local later <const> = require "mycorrizal.later"
local subscription <const> = require "mycorrizal.subscription"
local task <const> = require "mycorrizal.task"
local text <const> = require "mycorrizal.text"
local traces <const> = require "mycorrizal.traces"
local value <const> = require "mycorrizal.value"

local M <const> = {}

local check_publish <const> = known("publish", { "reply", "fence", "id", "headers", "delay", "at" }, { "timeout" })
local check_request <const> = known("a request", { "headers" }, { "timeout", "count" })
local check_flush <const> = known("flush", {}, { "timeout" })

--- Messaging, available as `node.cytoplasm`: publish/subscribe, requests, streams and schedules.
---@class myco.cytoplasm
---@field private node myco.node
local Cytoplasm <const> = {}
Cytoplasm.__index = Cytoplasm
Cytoplasm.__tostring = function() return "cytoplasm" end

--- The options of `cytoplasm:publish()`.
---@class myco.publish.options
---@field reply string? subject where an answer is waited for
---@field fence any a duty, a lock, { name =, epoch = } or "NAME:EPOCH"
---@field id string? Message ID for deduplication.
---@field headers table<string, string>? Headers of the message.
---@field delay number|string? kept durably, and published so much later
---@field at number? the same, at this time: seconds since 1970
---@field timeout number|string? of one that is published later

--- A message that a subscription received.
---@class myco.message
---@field subject string The subject on which it was published.
---@field data any The payload.
---@field reply string? where an answer is waited for
---@field publisher integer node id
---@field fence myco.fence? that the publisher showed
---@field headers table<string, string>? that the publisher gave it
---@field id string? that the publisher gave it; of a timed message "cron/NAME/INSTANT" or its own
---@field private cytoplasm myco.cytoplasm
local Message <const> = {}
Message.__index = Message

--- Answers a request.
---@param item any
---@param options { headers: table<string, string>? }?
---@return true?
---@return string? message
---@return string? code
function Message:respond(item, options)
  if not self.reply then return nil, "no answer is wanted", "EINVAL" end
  return self.cytoplasm:publish(self.reply, item, options)
end

-- ── Subscribing ──

--- Calls handler(msg) for each message, one after the other, in a task: it may wait. What it
--- returns answers a request. An error of the handler is logged, and the next message is handled.
--- In subjects `*` stands for one token, `>` for the rest. When its messages take more than `waiting`
--- (16 MiB), `slow` says what happens: "block" (who publishes has to wait), "drop_oldest", "drop_newest",
--- "disconnect"; without it the policy does. on_gap is called where some were dropped.
---@param subject string
---@param handler fun(msg: myco.message): any
---@param options myco.subscription.options?
---@return myco.subscription?
---@return string? message
---@return string? code
function Cytoplasm:subscribe(subject, handler, options)
  return subscription.new(self.node, subject, handler, options, function(msg) return self:message(msg) end)
end

--- What C gives, as a message.
---@private
function Cytoplasm:message(msg)
  msg.data, msg.cytoplasm = value.decode(msg.data), self
  return setmetatable(msg, Message)
end

-- ── Publishing ──

--- At most once, to all who subscribe now. While a subscriber that may not miss anything has no room, a
--- task waits (ETIMEDOUT after the node's default deadline); outside of tasks: EFULL. With a fence (a
--- duty, a lock, { name =, epoch = } or "NAME:EPOCH") EFENCED once a newer epoch is known here; nodes
--- that know one drop the message. With an id (and no fence) it may be published again: a node hands
--- it over once. Headers are strings by name, such as { trace = "7f3a" }. What a stream keeps (its
--- `subjects`) is acknowledged by that first, and gives its offset.
---@param subject string
---@param item any
---@param options myco.publish.options?
---@return true|integer|string? done the offset in a stream; the id of one that is published later
---@return string? message
---@return string? code
function Cytoplasm:publish(subject, item, options)
  check_publish(options)
  local bytes, message, code = value.encode(item)
  if not bytes then return nil, message, code end
  if options and (options.delay or options.at) then return self:publish_later(subject, bytes, options) end
  local name, epoch = fence.of(options)
  local reply, id, headers = options and options.reply, options and options.id, options and options.headers
  local traced, begun = self.node.traces.on, nil
  if traced then begun, headers = traced:send("publish", subject, bytes, options) end
  local span <close> = begun
  local done
  done, message, code = core.publish(self.node.handle, subject, bytes, reply, name, epoch, id, headers)
  local waits = code == "EFULL" or code == "EBUSY" -- there is no room yet, or a stream keeps it first
  if not done and waits and task.current() then
    return traces.outcome(
      span, task.await(core.publish_async, self.node.handle, subject, bytes, reply, name, epoch, id, headers))
  end
  if span and not done then span:fail(message, code) end
  return done, message, code
end

--- Asks all who subscribe, and returns their answers as messages, in the order in which they come:
--- `count` of them, or all that come in time. ENORESPONDERS at once when nobody subscribes, ETIMEDOUT
--- when nobody answered.
---@param subject string
---@param item any
---@param options { count: integer?, timeout: number|string?, headers: table<string, string>? }?
---@return myco.message[]? answers
---@return string? message
---@return string? code
function Cytoplasm:gather(subject, item, options)
  check_request(options)
  local bytes, message, code = value.encode(item)
  if not bytes then return nil, message, code end
  local answers, headers = {}, options and options.headers
  local traced, begun = self.node.traces.on, nil
  if traced then begun, headers = traced:send("request", subject, bytes, options) end
  local span <close> = begun
  local done
  done, message, code = task.await(core.gather, self.node.handle, subject, bytes, text.optional_ms(options, "timeout"),
    options and options.count, headers, function(msg)
      answers[#answers + 1] = self:message(msg)
    end)
  if not done then return traces.outcome(span, nil, message, code) end
  return answers
end

--- The first answer (gather() with a count of 1 also gives its headers). Errors as of gather().
---@param subject string
---@param item any
---@param options { timeout: number|string?, headers: table<string, string>? }?
---@return any answer
---@return string? message
---@return string? code
function Cytoplasm:request(subject, item, options)
  check_request(options)
  local answers, message, code = self:gather(
    subject, item, { count = 1, timeout = options and options.timeout, headers = options and options.headers })
  if not answers then return nil, message, code end
  return answers[1].data
end

--- Waits until all connected nodes know this node's subscriptions.
---@param options { timeout: number|string? }?
---@return true?
---@return string? message
---@return string? code
function Cytoplasm:flush(options)
  check_flush(options)
  return task.await(core.flush, self.node.handle, text.optional_ms(options, "timeout"))
end

later.install(Cytoplasm)
require "mycorrizal.stream"(Cytoplasm)

--- The cytoplasm of a node.
---@param node myco.node
---@return myco.cytoplasm
function M.new(node)
  return setmetatable({ node = node }, Cytoplasm)
end

return M
