-- Publishes JetStream's advisories (event notifications) on $JS.EVENT.ADVISORY.>. A stream can store them.

local api_errors <const> = require "nats.api_errors"
local json <const> = require "mycorrizal.json"
local loop <const> = require "mycorrizal.io.loop"
local wire <const> = require "nats.wire"

local must <const> = api_errors.must

local M <const> = {}

-- The type and action of each advisory, by the part of its subject that precedes the stream's name.
local ADVISORY_KINDS <const> = {
  ["STREAM.CREATED"] = { "stream_action", "create" }, ["STREAM.UPDATED"] = { "stream_action", "modify" },
  ["STREAM.DELETED"] = { "stream_action", "delete" }, ["CONSUMER.CREATED"] = { "consumer_action", "create" },
  ["CONSUMER.DELETED"] = { "consumer_action", "delete" }, ["CONSUMER.MAX_DELIVERIES"] = { "max_deliver" },
  ["CONSUMER.MSG_NAKED"] = { "nak" }, ["CONSUMER.MSG_TERMINATED"] = { "terminated" },
  ["CONSUMER.PAUSE"] = { "consumer_pause" },
}

--- Publishes an advisory in the background. A failure is logged.
---@param jetstream nats.jetstream
---@param kind string
---@param event table The fields `stream` and optionally `consumer`, plus those that are specific to the kind.
function M.publish(jetstream, kind, event)
  local subject <const> = table.concat({ "$JS.EVENT.ADVISORY", kind, event.stream, event.consumer }, ".")
  event.type, event.action = "io.nats.jetstream.advisory.v1." .. ADVISORY_KINDS[kind][1], ADVISORY_KINDS[kind][2]
  event.id, event.timestamp = ("%016x"):format(math.random(0)), wire.format_time(math.floor(loop.wall_ms()))
  jetstream:start_logged_task(function() must(jetstream.node.cytoplasm:publish(subject, must(json.encode(event)))) end)
end

--- Publishes an advisory for each message that reaches max_deliver. The stream's primary announces such messages
--- internally, and a queue group ensures that only one node translates each announcement.
---@param jetstream nats.jetstream
---@return myco.subscription
function M.start_max_deliver_advisories(jetstream)
  return must(jetstream.node.cytoplasm:subscribe("_stream.exhausted", function(msg)
    local headers <const> = msg.headers or {}
    if not headers["Dead-Stream"] or headers["Dead-Stream"]:find "^_" then return end
    local stream <const> = jetstream.catalog:stream_name(headers["Dead-Stream"])
    M.publish(jetstream, "CONSUMER.MAX_DELIVERIES", {
      stream = stream, consumer = jetstream.registry:consumer_name(stream, headers["Dead-Group"] or ""),
      stream_seq = tonumber(headers["Dead-Offset"]), deliveries = tonumber(headers["Dead-Attempts"]),
    })
  end, { queue = "nats" }))
end

return M
