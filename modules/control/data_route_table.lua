-- The routes (see routes.lua and docs/http.md) that give raw access to the cluster's keys, messages and streams.

local key_change_feed <const> = require "control.key_change_feed"
local key_value_routes <const> = require "control.key_value_routes"
local message_routes <const> = require "control.message_routes"
local server_sent_events <const> = require "control.server_sent_events"
local stream_feed <const> = require "control.stream_feed"

local M <const> = {}

local OCTET_STREAM <const>, EVENT_STREAM <const> = "application/octet-stream", "text/event-stream"
local READ_REQUEST_LIMITS <const> = { body = "4KiB", patience = "70s" } -- the long timeout allows for long polling
local WRITE_REQUEST_LIMITS <const> = { body = "8MiB", patience = "70s" }

local WAIT_DOC <const> = "Long polling: waits up to this duration, such as 30s, for the data to change. A change means "
  .. "that the data no longer has the ETag given in If-None-Match."
local IF_NONE_MATCH_DOC <const> = "The ETag of an earlier response. The status is 304 if the data has not changed."
local IF_MATCH_DOC <const> = "The ETag of an earlier response. The request fails with 412 if the value has changed."
local LAST_EVENT_ID_DOC <const> = "The ID of the last event received. The stream resumes after that event."

local function raw_value_routes(node)
  local handlers <const> = key_value_routes.new(node)
  return {
    {
      "GET", "/values/:septum/*key", "Returns the raw value of a key.", function(user, request)
        return handlers:get(user, request)
      end,
      auth = "user", limits = READ_REQUEST_LIMITS, response_type = OCTET_STREAM, query = { wait = WAIT_DOC },
      headers = { ["If-None-Match"] = IF_NONE_MATCH_DOC },
    },
    {
      "PUT", "/values/:septum/*key", "Stores the request body as the value of a key.", function(user, request)
        return handlers:put(user, request)
      end,
      auth = "user", limits = WRITE_REQUEST_LIMITS, body = "bytes",
      query = { ttl = "The key's TTL, in seconds or as a duration such as 10m or 30d. 0 means no expiry." },
      headers = {
        ["If-Match"] = IF_MATCH_DOC, ["If-None-Match"] = "Set to * to write only if the key does not exist.",
      },
    },
    {
      "DELETE", "/values/:septum/*key", "Deletes a key.",
      function(user, request) return handlers:del(user, request) end,
      auth = "user", limits = READ_REQUEST_LIMITS, headers = { ["If-Match"] = IF_MATCH_DOC },
    },
    {
      "GET", "/values/:septum", "Lists the keys that begin with a prefix, and their values.", function(user, request)
        return handlers:list(user, request)
      end,
      auth = "user", limits = READ_REQUEST_LIMITS, headers = { ["If-None-Match"] = IF_NONE_MATCH_DOC }, query = {
        prefix = "The key prefix (default: all keys).",
        limit = "The maximum number of keys to return, up to 1000 (default: 100).",
        after = "The cursor at which this page starts: the value of `next` in the previous response.",
        keys = "Set to true to return keys without their values.",
        start = "Selects this key and greater keys. It implies `sorted`.",
        stop = "Selects the keys that are less than this key. It implies `sorted`.",
        sorted = "Set to true to sort the keys across all shards, in ascending byte order.",
        reverse = "Set to true to sort the keys in descending order.",
        wait = WAIT_DOC,
      },
    },
  }
end

--- Returns all data routes.
---@param node myco.node
---@return control.route[]
function M.routes(node)
  local event_feeds <const>, routes = server_sent_events.new(), raw_value_routes(node)
  local messaging_routes <const> = {
    {
      "GET", "/changes/:septum", "Streams changes to keys as server-sent events. Each change is sent once.",
      function(user, request)
        return key_change_feed.serve_changes(node, event_feeds, user, request)
      end,
      auth = "user", response_type = EVENT_STREAM, headers = { ["Last-Event-ID"] = LAST_EVENT_ID_DOC },
      query = {
        prefix = "The key prefix (default: all keys).", after = "The ID of the last event received, after which the "
          .. "stream resumes. It is an alternative to the Last-Event-ID header.",
      },
    },
    {
      "POST", "/subjects/*subject", "Publishes the request body as a message.", function(user, request)
        return message_routes.publish(node, user, request)
      end,
      auth = "user", limits = WRITE_REQUEST_LIMITS, body = "bytes", response_type = OCTET_STREAM, query = {
        wait = "Waits up to this duration, such as 5s, for the first reply from a subscriber, and returns that reply.",
        id = "A message ID for deduplication. If several messages have the same ID, each subscriber receives only one "
          .. "of them.",
      },
    },
    {
      "GET", "/subjects/*subject", "Subscribes to a subject, and streams its messages as server-sent events.",
      function(user, request)
        return message_routes.serve_subscription(node, event_feeds, user, request)
      end,
      auth = "user", response_type = EVENT_STREAM,
      query = { queue = "The queue group to join. Each message goes to one member of the group." },
    },
    {
      "GET", "/streams/:stream/follow",
        "Sends a stream's stored messages, and then its new messages, as server-sent events.",
      function(user, request)
        return stream_feed.serve_messages(node, event_feeds, user, request)
      end,
      auth = "user", response_type = EVENT_STREAM, headers = { ["Last-Event-ID"] = LAST_EVENT_ID_DOC },
      query = { from = "The position to read from: start, end, an offset or a time (default: end)." },
    },
  }
  return table.move(messaging_routes, 1, #messaging_routes, #routes + 1, routes)
end

return M
