-- The server side of a WebSocket: exchanges messages until either side closes the connection.

local task <const> = require "mycorrizal.task"
local util_handler <const> = require "mycorrizal.util.handler"
local wait_for_wake <const> = require "mycorrizal.util.wait_for_wake"

--- The callbacks of a WebSocket connection. While `take` waits, the connection's later messages wait too. If it
--- raises an error, the error is logged, and the connection is closed. `over` must not wait.
---@class myco.http.listener
---@field take fun(listener: myco.http.listener, bytes: string, is_text: boolean) Called when a message arrives.
---@field over fun(listener: myco.http.listener) Called when the connection has closed.

--- The server side of a WebSocket connection.
---@class myco.http.socket
---@field private exchange any
---@field private server { remove_websocket: function, wait_for_capacity: fun(server: any, key: any): true? }
---@field private key any identifies this connection's HTTP request in the server
---@field private queue { bytes: string, is_text: boolean }[]? unread messages; a long queue applies backpressure
---@field private first integer
---@field private last integer
---@field private wake fun()? resumes the task that waits in receive()
---@field closed boolean? True after the connection has closed.
---@field private listener myco.http.listener? if set, it receives the messages instead of receive()
---@field private is_delivering boolean? a task is passing the queued messages to the listener
---@field private has_client_left boolean?
---@field private has_failed boolean?
local Socket <const> = {}
Socket.__index = Socket

local M <const> = {}

---@param exchange any
---@param server any
---@param key any
---@return myco.http.socket
function M.new(exchange, server, key)
  return (setmetatable({ exchange = exchange, server = server, key = key, first = 1, last = 0 }, Socket))
end

-- The listener runs in a task of its own, so that it cannot stop the server. An idle connection has no task.
local function deliver_messages(self)
  local _ <close> = setmetatable({}, { __close = function(_, raised)
    self.is_delivering, self.has_failed = nil, raised ~= nil
    if raised then self.exchange:fail() end
    if raised or self.has_client_left then self:finish() end
  end })
  while self.first <= self.last and not self.closed do self.listener:take(self:receive()) end
end

local function notify_listener(self)
  if self.is_delivering or self.closed then return end
  self.is_delivering = true
  util_handler.start(self.server, deliver_messages, self)
end

--- Passes a message that arrived from the client to this socket object. The server calls this method.
---@param bytes string The content of the message.
---@param is_text boolean True for a text message, and false for a binary message.
function Socket:put(bytes, is_text)
  self.queue, self.last = self.queue or {}, self.last + 1
  self.queue[self.last] = { bytes = bytes, is_text = is_text }
  if self.listener then return notify_listener(self) end
  if self.wake then self.wake() end
end

--- Ends the socket after the client has left. A listener first receives the queued messages.
---@private
function Socket:on_disconnect()
  self.has_client_left = true
  if self.listener then return notify_listener(self) end
  self:finish()
end

--- Marks the socket as closed, and notifies the listener or the task that is waiting for a message.
function Socket:finish()
  if self.listener and not self.closed then
    self.closed = true
    local ok <const>, message <const> = xpcall(self.listener.over, debug.traceback, self.listener)
    if not ok then task.on_error("http: " .. tostring(message)) end
    if not self.has_failed then self.exchange:finish() end
    self.server:remove_websocket(self.key)
  end
  self.closed = true
  if self.wake then self.wake() end
end

--- Sets the listener that receives messages until the socket closes. The server calls this method.
---@param listener myco.http.listener The object that receives the messages.
function Socket:listen(listener)
  self.listener = listener
  if self.has_client_left then self.closed = nil end -- The listener has not been notified yet.
  if self.has_client_left or self.first <= self.last then notify_listener(self) end
end

--- Waits for the next message and returns it.
---@return string? bytes the content of the message
---@return boolean|string is_text whether it is a text message, or the error message
---@return string? code
function Socket:receive()
  while self.first > self.last do
    if self.closed then return nil, "the peer closed the WebSocket connection", "ECLOSED" end
    wait_for_wake(self)
  end
  local message = self.queue[self.first]
  self.queue[self.first], self.first = nil, self.first + 1
  self.exchange:took(#message.bytes)
  return message.bytes, message.is_text
end

--- Sends a message. Waits if the client is not reading fast enough.
---@param bytes string The content of the message.
---@param is_text boolean? Send a text message instead of a binary message.
---@return true?
---@return string? message
---@return string? code
function Socket:send(bytes, is_text)
  local has_capacity = not self.closed and self.exchange:send(bytes, is_text)
  if has_capacity == false and not self.closed then has_capacity = self.server:wait_for_capacity(self.key) end
  if has_capacity then return true end
  return nil, "the peer closed the WebSocket connection", "ECLOSED"
end

return M
