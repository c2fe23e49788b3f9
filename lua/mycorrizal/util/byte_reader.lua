-- A buffer for bytes that arrive in pieces, and that a task reads.

local loop <const> = require "mycorrizal.io.loop"
local task <const> = require "mycorrizal.task"
local text <const> = require "mycorrizal.text"

local M <const> = {}

---@class myco.intake
---@field size integer The number of unread bytes.
---@field ended string? The reason why the input has ended.
---@field is_complete boolean? The sender has ended the stream normally, so no data is missing.
local Intake <const> = {}
Intake.__index = Intake

local PIECE_SIZE <const> = 1 << 20

--- Splits bytes into pieces of at most 1 MiB, so that a large message does not delay all others.
---@param bytes string
---@return fun(): string?
function M.pieces(bytes)
  local at = 1
  return function()
    if at > #bytes then return nil end
    local piece = bytes:sub(at, at + PIECE_SIZE - 1)
    at = at + PIECE_SIZE
    return piece
  end
end

--- Returns an empty buffer.
---@return myco.intake
function M.new()
  return setmetatable({ chunks = {}, size = 0 }, Intake)
end

local function wake(self)
  local waiting = self.waiting
  self.waiting = nil
  if waiting then loop.defer(function() waiting(true) end) end
end

--- Adds received bytes.
---@param bytes string
function Intake:put(bytes)
  self.chunks[#self.chunks + 1] = bytes
  self.size = self.size + #bytes
  wake(self)
end

--- Marks the end of the input. Buffered bytes can still be read.
---@param why string
---@param is_complete boolean? The sender has ended the stream normally.
function Intake:finish(why, is_complete)
  if not self.ended then self.ended, self.is_complete = why, is_complete end
  wake(self)
end

--- Returns the received bytes, at least one. Returns nil, message, code at the end of the stream.
---@param is_unjoined boolean? Returns only the oldest chunk, which saves copying the bytes.
---@return string? bytes
---@return string? message
---@return string? code
function Intake:read(is_unjoined)
  while #self.chunks == 0 do
    if self.ended then return nil, self.ended, "ECLOSED" end
    task.await(function(callback)
      self.waiting = callback
      return true
    end)
  end
  if is_unjoined then
    self.size = self.size - #self.chunks[1]
    return table.remove(self.chunks, 1)
  end
  local chunks <const> = self.chunks
  self.chunks, self.size = {}, 0
  return text.join(chunks) -- Last, because a task with time slices can be suspended in another file.
end

return M
