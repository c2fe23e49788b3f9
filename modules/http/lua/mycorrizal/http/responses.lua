-- Runs the handlers of mycorrizal.http, and sends each kind of response. `self` is the server, and `key` identifies the
-- request in it.

local departure <const> = require "mycorrizal.http.departure"
local session_resources <const> = require "mycorrizal.util.session_resources"
local util_handler <const> = require "mycorrizal.util.handler"
local websocket <const> = require "mycorrizal.http.websocket"

-- Only the server may specify where a body ends.
local FRAMING_HEADERS <const> = { ["content-length"] = true, ["transfer-encoding"] = true }

--- Formats the headers that a handler returns as lines of a response.
---@param headers table<string, string|string[]>?
---@return string
local function format_headers(headers)
  local lines = {}
  for name, values in pairs(headers or {}) do
    for _, value in ipairs(type(values) == "table" and values or { values }) do
      if not name:find("^[%w_-]+$") or tostring(value):find("[%z\1-\8\10-\31\127]") then
        error(("the header '%s' has an invalid name, or control characters in its value"):format(name), 0)
      end
      if not FRAMING_HEADERS[name:lower()] then lines[#lines + 1] = ("%s: %s\r\n"):format(name, value) end
    end
  end
  table.sort(lines)
  return table.concat(lines)
end

local function wake_senders(self, key, is_connected)
  local callbacks <const> = self.blocked_senders[key]
  self.blocked_senders[key] = nil
  for _, callback in ipairs(callbacks or {}) do callback(is_connected) end
end

-- Returns whether a response is an event stream to which the server can add a comment.
local function is_event_stream(response)
  local headers <const> = {}
  for name, value in pairs(response.headers or {}) do
    headers[name:lower()] = tostring(type(value) == "table" and value[1] or value):lower()
  end
  return not headers["content-encoding"] and (headers["content-type"] or ""):find "^text/event%-stream" ~= nil
end

-- The error aborts the connection, so that the response does not look complete.
local function raise_returned_error(...)
  local message <const> = util_handler.returned_error(...)
  if message then error(message, 0) end
end

local function stream_response(self, key, exchange, response)
  -- Without this header, nginx holds the parts back until its buffer is full.
  local buffering_header <const> = (response.headers or {})["X-Accel-Buffering"] and "" or "X-Accel-Buffering: no\r\n"
  local headers <const> = format_headers(response.headers) .. buffering_header
  local has_body <const> = exchange:begin(response.status or 200, headers, is_event_stream(response))
  if not has_body then return response.body(function() return nil end) end -- It may have resources to release.
  raise_returned_error(response.body(function(bytes)
    local has_capacity = exchange:send(bytes)
    if has_capacity == false then return self:wait_for_capacity(key) end
    return has_capacity
  end))
  exchange:finish()
end

local function upgrade_to_websocket(self, key, exchange)
  local socket = websocket.new(exchange, self, key)
  if not exchange:upgrade() then
    exchange:answer(426, "Upgrade: websocket\r\n", "this endpoint requires WebSocket version 13\n")
    return nil
  end
  self.sockets[key] = socket
  return socket
end

local function run_socket_handler(self, key, exchange, fn)
  local socket = upgrade_to_websocket(self, key, exchange)
  if not socket then return end
  local _ <close> = setmetatable({}, { __close = function() self.sockets[key] = nil end })
  local result <const>, message <const>, code <const> = fn(socket)
  if code ~= "ECLOSED" then raise_returned_error(result, message) end
  exchange:finish()
end

local respond

-- Lets the handler respond later. No task or request stays in memory meanwhile, so thousands of clients can wait.
local function defer_response(self, key, exchange, defer_fn, label)
  local pending_response = {}
  self.pending[key] = pending_response
  local cancel <const> = defer_fn(function(build_response)
    if self.pending[key] ~= pending_response then return end -- The client is gone, or already has a response.
    self.pending[key] = nil
    util_handler.start(self, respond, self, key, exchange, build_response, label)
  end)
  if self.pending[key] ~= pending_response then return end
  session_resources.prolong_call(function() return self.pending[key] == pending_response end)
  function pending_response.left()
    self.pending[key] = nil
    exchange:abandon()
    if cancel then cancel() end
  end
  exchange:watch()
  if exchange:has_left() then departure.notify(pending_response) end
end

local function send_response(self, key, exchange, response, label)
  if response == nil then response = {} end
  if type(response) ~= "table" then
    error("an HTTP handler must return a table with the fields status, headers and body", 0)
  end
  if response.later then return defer_response(self, key, exchange, response.later, label) end
  if response.socket then return run_socket_handler(self, key, exchange, response.socket) end
  if response.listener then
    local socket = upgrade_to_websocket(self, key, exchange)
    return socket and socket:listen(response.listener(socket))
  end
  if type(response.body) == "function" then return stream_response(self, key, exchange, response) end
  local status = response.status or response.body and 200 or 204
  exchange:answer(status, format_headers(response.headers), response.body)
end

-- Runs a handler. A streamed, deferred or WebSocket response starts at once, because it may depend on the handler's
-- child tasks. Any other response is returned, so that it is sent only if those tasks succeed.
local function run_handler(self, key, exchange, build_response, label)
  local response <const>, message <const>, code <const> = build_response()
  if not response and util_handler.is_failure(message) then return nil, message, code end
  local is_long_lived <const> = type(response) == "table"
    and (response.later or response.socket or response.listener or type(response.body) == "function")
  if not is_long_lived then return { response } end
  send_response(self, key, exchange, response, label)
end

-- Runs the handler and sends its response. A failure is logged, and the client gets status 500 without the reason.
function respond(self, key, exchange, build_response, label)
  local name <const> = "http: " .. label
  local ok, unsent = util_handler.notify(name, run_handler, self, key, exchange, build_response, label)
  if ok and unsent then ok = util_handler.notify(name, send_response, self, key, exchange, unsent[1], label) end
  if not ok then exchange:fail() end
end

return { respond = respond, wake_senders = wake_senders }
