-- Reads standard input, which may be a file, a pipe, a socket or a terminal.

local byte_reader <const> = require "mycorrizal.util.byte_reader"
local file <const> = require "mycorrizal.io.file"
local uv <const> = require "luv"

local M <const> = {}

local BUFFERED_BYTES_MAX <const> = 1 << 20 -- Reading pauses while this many bytes are buffered.

---@class myco.io.input
---@field private handle uv.uv_stream_t? nil if the input is a file.
---@field private descriptor integer
---@field private offset integer The next offset to read, if the input is a file.
---@field private buffer myco.intake
---@field private is_paused boolean
local InputReader <const> = {}
InputReader.__index = InputReader

local function start_reading(self)
  self.is_paused = false
  self.handle:read_start(function(message, chunk)
    if not chunk then return self.buffer:finish(message or "the input has ended", not message) end
    self.buffer:put(chunk)
    if self.buffer.size < BUFFERED_BYTES_MAX or self.handle:is_closing() then return end
    self.is_paused = true
    self.handle:read_stop()
  end)
end

--- Opens standard input, or another descriptor.
---@param descriptor integer? (default: 0)
---@return myco.io.input?
---@return string? message
function M.open(descriptor)
  descriptor = descriptor or 0
  local handle_type = uv.guess_handle(descriptor)
  local self = setmetatable({ descriptor = descriptor, offset = 0, buffer = byte_reader.new() }, InputReader)
  local message
  if handle_type == "tty" then
    self.handle, message = uv.new_tty(descriptor, true)
  elseif handle_type == "pipe" or handle_type == "tcp" then
    local handle <const> = handle_type == "pipe" and uv.new_pipe(false) or uv.new_tcp() ---@type any
    self.handle, message = handle, select(2, handle:open(descriptor))
  end
  if message then
    self:close()
    return nil, message
  end
  if self.handle then start_reading(self) end
  return self
end

--- Waits for input and returns at least one byte, or "" at the end.
---@return string? bytes
---@return string? message
---@return string? code
function InputReader:read()
  if not self.handle then
    local bytes, message, code = file.read(self.descriptor, 1 << 16, self.offset)
    self.offset = self.offset + #(bytes or "")
    return bytes, message, code
  end
  local bytes, message, code = self.buffer:read()
  if self.is_paused then start_reading(self) end
  if not bytes and self.buffer.is_complete then return "" end
  return bytes, message, code
end

--- Returns true if read() would return without waiting.
---@return boolean
function InputReader:is_ready()
  return not self.handle or self.buffer.size > 0 or self.buffer.ended ~= nil
end

function InputReader:close()
  if self.handle and not self.handle:is_closing() then self.handle:close() end
  self.buffer:finish("closed")
end

return M
