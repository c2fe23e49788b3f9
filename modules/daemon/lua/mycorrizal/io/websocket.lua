-- A WebSocket client (RFC 6455). It uses a connection from io/http.lua, and so supports TLS, custom CAs and proxies.

local base64 <const> = require "mycorrizal.util.base64"
local core <const> = require "mycorrizal.core"
local http <const> = require "mycorrizal.io.http"
local loop <const> = require "mycorrizal.io.loop"
local task <const> = require "mycorrizal.task"

local M <const> = {}

local ACCEPT_GUID <const> = "258EAFA5-E914-47DA-95CA-C5AB0DC85B11" -- RFC 6455, section 1.3
local MESSAGE_SIZE_MAX <const> = 1 << 20
local SHORT_PAYLOAD_MAX <const> = 125
local HANDSHAKE_TIMEOUT <const> = "10s"
local CONTINUATION_OPCODE <const>, BINARY <const>, CLOSE <const>, PING <const>, PONG <const> = 0, 2, 8, 9, 10

---@class myco.io.websocket
---@field private session myco.http.session
local Socket <const> = {}
Socket.__index = Socket

-- RFC 6455 requires clients to XOR a payload with a random key, so that no proxy mistakes it for other traffic.
local function write_frame(self, opcode, bytes)
  local payload_size <const>, key <const> = #bytes, loop.random_bytes(4)
  local length = (">I1I8"):pack(0x80 | 127, payload_size)
  if payload_size <= SHORT_PAYLOAD_MAX then
    length = (">I1"):pack(0x80 | payload_size)
  elseif payload_size < 1 << 16 then
    length = (">I1I2"):pack(0x80 | 126, payload_size)
  end
  return self.session:write(string.char(0x80 | opcode) .. length .. key .. core.xor(bytes, key))
end

---@return integer? opcode
---@return string bytes The payload, or the error message.
---@return any is_last The FIN bit, or the error code.
local function read_frame(self)
  local header, message, code = self.session:read(2)
  if not header then return nil, message, code end
  local first_byte <const>, second_byte <const> = header:byte(1, 2)
  local payload_size = second_byte
  if payload_size >= 126 then
    local length_field_bytes <const> = payload_size == 126 and 2 or 8
    local length
    length, message, code = self.session:read(length_field_bytes)
    if not length then return nil, message, code end
    payload_size = (">I" .. length_field_bytes):unpack(length)
  end
  if second_byte > 127 or first_byte & 0x70 ~= 0 then
    return nil, "the server sent an invalid WebSocket frame", "EPROTO"
  end
  if payload_size < 0 or payload_size > MESSAGE_SIZE_MAX then
    return nil, "the server sent a WebSocket message that is too large", "ETOOBIG"
  end
  local bytes
  bytes, message, code = self.session:read(payload_size)
  if not bytes then return nil, message, code end
  return first_byte & 0x0f, bytes, first_byte >= 0x80
end

--- Sends a binary message. Returns once the operating system has accepted it.
---@param bytes string
---@return true?
---@return string? message
---@return string? code
function Socket:send(bytes) return write_frame(self, BINARY, bytes) end

--- Waits for the next message, and replies to pings meanwhile.
---@return string? bytes
---@return string? message
---@return string? code
function Socket:receive()
  local parts, size = {}, 0
  while true do
    local opcode, bytes, is_last = read_frame(self)
    if not opcode then return nil, bytes, is_last end
    if opcode == CLOSE then return nil, "the peer closed the WebSocket connection", "ECLOSED" end
    if opcode == PING then
      local ok, message, code = write_frame(self, PONG, bytes)
      if not ok then return nil, message, code end
    elseif opcode ~= PONG then
      if opcode > BINARY or (opcode == CONTINUATION_OPCODE) ~= (parts[1] ~= nil) then
        return nil, "the server sent WebSocket frames in an invalid order", "EPROTO"
      end
      parts[#parts + 1], size = bytes, size + #bytes
      if size > MESSAGE_SIZE_MAX then return nil, "the server sent a WebSocket message that is too large", "ETOOBIG" end
      if is_last then return table.concat(parts) end
    end
  end
end

function Socket:close()
  self.session:close()
end
Socket.__close = Socket.close

local function perform_handshake(self, target, credential)
  local key <const> = base64.encode(loop.random_bytes(16))
  local headers <const> = {
    Connection = "Upgrade", Upgrade = "websocket", ["Sec-WebSocket-Version"] = "13", ["Sec-WebSocket-Key"] = key,
    Authorization = "Bearer " .. credential,
  }
  local session <const> = self.session
  local response <const>, message, code = task.deadline(HANDSHAKE_TIMEOUT, session.request, session, "GET", target, nil,
    headers)
  if not response then return nil, message, code end
  if response.status ~= 101 then
    return nil, ("the server rejected the WebSocket upgrade with status %d"):format(response.status), "ENOTSUP"
  end
  if response.fields["sec-websocket-accept"] ~= base64.encode(core.sha1(key .. ACCEPT_GUID)) then
    return nil, "the server sent an invalid WebSocket handshake", "EPROTO"
  end
  return true
end

--- Connects, through the proxy that the environment specifies.
---@param url string http://… or https://…
---@param target string The path and query.
---@param credential string
---@param ca string? A file of CA certificates to trust instead of the system's.
---@return myco.io.websocket?
---@return string? message
---@return string? code
---@return boolean? is_reachable The connection was accepted, but the upgrade failed.
function M.open(url, target, credential, ca)
  local http_session <const>, message, code, is_rejected = http.dial(url, ca, true)
  if not http_session then return nil, message, code, is_rejected end
  local self <const> = setmetatable({ session = http_session }, Socket)
  local is_open = false
  local _ <close> = setmetatable({}, { __close = function() -- also runs if the task is cancelled
    if not is_open then self:close() end
  end })
  local ok, handshake_error, handshake_code = perform_handshake(self, target, credential)
  if not ok then return nil, handshake_error, handshake_code, true end
  is_open = true
  return self
end

return M
