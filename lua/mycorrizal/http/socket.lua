-- A WebSocket, at the side of the server: messages both ways, until one side closes it.

local task <const> = require "mycorrizal.task"

---@class myco.http.listener neither function may wait
---@field take fun(listener: myco.http.listener, bytes: string, is_text: boolean) a message came
---@field over fun(listener: myco.http.listener) nothing more comes

---@class myco.http.socket thousands may be open, and hear little: so they are small
---@field private exchange any
---@field private server { forget: fun(server: any, key: any), wait_for_room: fun(server: any, key: any): true? }
---@field private key any by which the server knows it
---@field private queue { bytes: string, is_text: boolean }[]? not received yet; the client waits when they are many
---@field private first integer
---@field private last integer
---@field private callback fun(came: boolean)? of who receives
---@field closed boolean? nothing more comes
---@field private listener myco.http.listener? who hears what comes, in place of receive()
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

--- For the server: a message came.
---@param bytes string
---@param is_text boolean
function Socket:put(bytes, is_text)
  if self.listener then
    self.exchange:took(#bytes)
    return self.listener:take(bytes, is_text)
  end
  self.queue, self.last = self.queue or {}, self.last + 1
  self.queue[self.last] = { bytes = bytes, is_text = is_text }
  if self.callback then self.callback(true) end
end

--- Nothing more comes: who receives hears it.
function Socket:finish()
  if self.listener and not self.closed then
    self.closed = true
    self.listener:over()
    self.exchange:finish()
    self.server:forget(self.key)
  end
  self.closed = true
  if self.callback then self.callback(false) end
end

--- For the server: has somebody hear what comes, until it ends.
---@param listener myco.http.listener
function Socket:listen(listener) self.listener = listener end

--- The next message; waits for it.
---@return string? bytes
---@return boolean|string is_text or why nothing comes any more
---@return string? code
function Socket:receive()
  while self.first > self.last do
    if self.closed then return nil, "the other side closed it", "ECLOSED" end
    task.await(function(callback)
      self.callback = callback
      return true
    end)
    self.callback = nil
  end
  local message = self.queue[self.first]
  self.queue[self.first], self.first = nil, self.first + 1
  self.exchange:took(#message.bytes)
  return message.bytes, message.is_text
end

--- Sends a message; waits while the client is slow.
---@param bytes string
---@param is_text boolean? else it is binary
---@return true?
---@return string? message
---@return string? code
function Socket:send(bytes, is_text)
  local is_free = not self.closed and self.exchange:send(bytes, is_text)
  if is_free == false and not self.closed then is_free = self.server:wait_for_room(self.key) end
  if is_free then return true end
  return nil, "the other side closed it", "ECLOSED"
end

return M
