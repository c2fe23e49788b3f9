-- Pub/sub over HTTP, with the body as the message's raw data.
--
--     POST /subjects/orders.7              publishes the body. "Message-Trace: 7f3a" becomes the header `trace`, and
--                                          the W3C trace context (traceparent, tracestate) is passed on
--     POST /subjects/price.get?wait=5s     sends a request, and returns the first reply
--     GET  /subjects/orders.*              subscribes (server-sent events); ?queue=NAME joins a queue group

local json <const> = require "mycorrizal.json"
local json_response <const> = require "control.json_response"
local route_authorization <const> = require "control.route_authorization"
local text <const> = require "mycorrizal.text"
local wait_while_connected <const> = require "control.wait_while_connected"

local M <const> = {}

local REPLY_TIMEOUT_MAX <const> = "60s"
local TRACE_HEADERS <const> = { traceparent = true, tracestate = true }

local function message_headers(request)
  local headers = {}
  for name, value in pairs(request.headers) do
    local header_name <const> = TRACE_HEADERS[name] and name or name:match "^message%-(.+)$"
    if header_name then headers[header_name] = value end
  end
  return next(headers) and headers or nil
end

-- Converts message headers to response headers, omitting those that HTTP cannot represent.
local function response_headers(headers)
  local result <const> = { ["Cache-Control"] = "no-store", ["X-Content-Type-Options"] = "nosniff" }
  for name, value in pairs(headers or {}) do
    local is_valid_in_http <const> = name:find "^[%w_-]+$" and not value:find "[%z\1-\8\10-\31\127]"
    if is_valid_in_http then result[TRACE_HEADERS[name] and name or "Message-" .. name] = value end
  end
  return result
end

local function send_request(node, request, wait_text)
  local wait_ms, message, code = text.parse_duration(wait_text)
  if not wait_ms then return nil, "wait: " .. message, code end
  local timeout_ms <const> = math.max(1, math.min(wait_ms, text.duration_ms(REPLY_TIMEOUT_MAX)))
  local replies
  replies, message, code = wait_while_connected(request, node.cytoplasm.gather, node.cytoplasm, request.params.subject,
    request.body, { count = 1, timeout = timeout_ms / 1000, headers = message_headers(request) })
  if not replies then return nil, message, code end
  local data <const>, headers = replies[1].data, response_headers(replies[1].headers)
  local is_text <const> = type(data) == "string"
  headers["Content-Type"] = is_text and "application/octet-stream" or "application/json"
  return { headers = headers, body = is_text and data or json.encode_exact(data) .. "\n" }
end

local function publish_message(node, request)
  local was_published <const>, message, code = node.cytoplasm:publish(request.params.subject, request.body,
    { id = request.query.id, headers = message_headers(request) })
  if not was_published then return nil, message, code end
  return json_response { published = 1, offset = math.tointeger(was_published) }
end

---@param node myco.node
---@param user myco.who
---@param request myco.http.request
---@return myco.http.answer
function M.publish(node, user, request)
  local wait_text <const> = request.query.wait
  local args <const> = { subject = request.params.subject }
  return route_authorization.run_authorized(node, user, wait_text and "request" or "pub", args, function()
    if wait_text then return send_request(node, request, wait_text) end
    return publish_message(node, request)
  end)
end

---@param node myco.node
---@param event_streams control.feeds
---@param user myco.who
---@param request myco.http.request
---@return myco.http.answer
function M.serve_subscription(node, event_streams, user, request)
  local subject <const>, queue <const> = request.params.subject, request.query.queue
  local args <const> = { subject = subject }
  return route_authorization.run_authorized(node, user, "sub", args, function()
    -- A queue group member takes messages away from the other members, so read permission is not enough.
    if queue and not route_authorization.may_run(node, user, "pub", args) then
      return nil, "joining a queue group requires permission to publish to the subject", "EDENIED"
    end
    local event_stream <const>, message, code = event_streams:open()
    if not event_stream then return nil, message, code end
    local subscription <const>, subscribe_error, subscribe_code = node.cytoplasm:subscribe(subject, function(msg)
      event_stream:queue_event(nil, { subject = msg.subject, data = msg.data, headers = msg.headers, id = msg.id })
    end, { queue = queue, on_gap = function(missed) event_stream:queue_event("missed", { missed = missed }) end })
    if not subscription then
      event_stream:finish()
      return nil, subscribe_error, subscribe_code
    end
    node.cytoplasm:flush()
    event_stream:queue_event("ready", { subject = subject })
    return event_stream:streaming_response(function() subscription:close() end)
  end)
end

return M
