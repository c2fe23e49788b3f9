-- A connection whose input is read by Lua patterns.

local socket <const> = require "mycorrizal.io.socket"

local M <const> = {}

---@class cost.wire
---@field inbox string? The reply subject of a NATS client.
---@field private stream myco.io.stream
---@field private buffer string
local Wire <const> = {}
Wire.__index = Wire

function Wire:close() self.stream:close() end
Wire.__close = Wire.close

---@param bytes string
function Wire:send(bytes) assert(self.stream:write(bytes)) end

--- Waits for a match, discards the input up to the end of the match, and returns its first capture.
---@param pattern string
---@return string
function Wire:expect(pattern)
  while true do
    local _, last <const>, capture <const> = self.buffer:find(pattern)
    if last then
      self.buffer = self.buffer:sub(last + 1)
      return capture
    end
    self.buffer = self.buffer .. assert(self.stream:read())
  end
end

---@param size integer
---@return string
function Wire:take(size)
  while #self.buffer < size do self.buffer = self.buffer .. assert(self.stream:read()) end
  local bytes <const> = self.buffer:sub(1, size)
  self.buffer = self.buffer:sub(size + 1)
  return bytes
end

---@param stream myco.io.stream
---@return cost.wire
function M.over(stream) return setmetatable({ stream = stream, buffer = "" }, Wire) end

---@param address string
---@return cost.wire
function M.connect(address) return M.over(assert(socket.connect(address))) end

return M
