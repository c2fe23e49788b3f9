-- A compressed file as a tail: offsets count what is in it. It can only be read from the front on, so what is behind a
-- position is unpacked once more after a restart.

local identity <const> = require "connectors.file.identity"
local packed <const> = require "mycorrizal.io.decompress"
local tail <const> = require "connectors.file.tail"

local M <const> = {}

local WINDOW <const> = identity.WINDOW
local PIECE <const> = 1 << 16
local IN_IT <const> = { EUNAVAILABLE = true, ECORRUPT = true } -- it is cut off, damaged, or still being written

---@class connectors.file.packed_tail: connectors.file.tail
---@field kind myco.io.packed.kind
---@field sheet string? of a workbook
---@field private stream myco.io.packed?
---@field is_read boolean nothing more is in there
---@field private trouble { [1]: string, [2]: string }? with its first bytes
---@field private rest string unpacked, and not given away: the begin of a record
local Packed <const> = setmetatable({}, { __index = tail.Tail })
Packed.__index = Packed

--- A compressed file from its start on.
---@param path string
---@param stat myco.io.stat
---@param kind myco.io.packed.kind
---@return connectors.file.packed_tail
function M.new(path, stat, kind)
  local self = setmetatable(tail.new(path, stat), Packed)
  self.kind, self.is_packed, self.rest = kind, true, ""
  return self
end

local function drop(self)
  if self.stream then self.stream:close() end
  self.stream, self.rest = nil, ""
end

function Packed:rewind()
  tail.Tail.rewind(self)
  drop(self)
  self.is_read = false
end

function Packed:close()
  tail.Tail.close(self)
  drop(self)
end

-- The stream, with `offset` before it.
local function seek(self, offset)
  local ok, message, code = self:open()
  if ok and (not self.stream or self.stream.at > offset) then
    if self.stream then self.stream:close() end
    self.stream, message, code = packed.new(self.descriptor, self.kind, self.sheet)
  end
  if not ok or not self.stream then return nil, message, code end
  while self.stream.at < offset do
    local bytes
    bytes, message, code = self.stream:read(math.min(PIECE, offset - self.stream.at))
    if not bytes then return nil, message, code end
    if bytes == "" then return nil, "the file was truncated while it was being read", "ENOTFOUND" end
  end
  return self.stream
end

function Packed:bytes(size, offset)
  local stream, message, code = seek(self, offset)
  if not stream and not IN_IT[code] then return nil, message, code end
  local parts = {}
  while stream and size > 0 do
    local bytes
    bytes, message, code = stream:read(size)
    if not bytes or bytes == "" then break end
    parts[#parts + 1], size = bytes, size - #bytes
  end
  self.trouble = code and { message, code }
  return table.concat(parts)
end

-- Its size is not known before its end.
function Packed:resume(position)
  if position.is_read and position.inode == self.inode and position.device == self.device then
    self.is_read = true
    return true
  end
  local size <const> = self.size
  self.size = math.maxinteger
  local same = tail.Tail.resume(self, position)
  self.size = size
  return same
end

function Packed.is_whole() return true end

function Packed:lag()
  return self.is_read and 0 or self.size
end

function Packed:skip()
  self.is_read = true
end

local function remember(self, bytes)
  if #self.head < WINDOW then self.head = (self.head .. bytes:sub(1, WINDOW)):sub(1, WINDOW) end
  self.last = (self.last .. bytes:sub(-WINDOW)):sub(-WINDOW)
end

function Packed:begin(found)
  self.found = found
  if self.offset >= found.begin then return end
  remember(self, self:bytes(found.begin, 0))
  self.offset, self.lines = found.begin, found.lines
end

function Packed:position()
  local position = tail.Tail.position(self)
  position.is_read = self.is_read or nil
  position.size = self.is_read and self.offset or self.offset + 1 -- of what is in it, at least
  return position
end

local function refuse(self, message, code, is_last)
  if not IN_IT[code] then return nil, message, code end
  self.has_rest = code == "EUNAVAILABLE" and not is_last
  if self.has_rest then return "end" end
  self.is_read = true
  drop(self)
  return "failed", { file = self.path, offset = self.offset, reason = ("%s: %s"):format(self.path, message) }
end

--- Why nothing could be found out about it; nil: there is nothing in it.
---@param is_last boolean
---@return "end"|"failed"|nil
---@return table?
function Packed:refuse(is_last)
  if self.trouble and not self.is_read then return refuse(self, self.trouble[1], self.trouble[2], is_last) end
end

function Packed:read(batch, parser, size, is_last, stop)
  if self.is_read then return "end" end
  batch:seek(self.offset, self.lines)
  local parts = { self.rest }
  local stream, message, code = seek(self, self.offset + #self.rest)
  if not stream then return refuse(self, message, code, is_last) end
  if self.rest ~= "" then batch:fill(self.rest) end
  while true do
    local bytes
    bytes, message, code = stream:read(stop and math.min(size, stop - stream.at) or size)
    if not bytes then return refuse(self, message, code, is_last) end
    parts[#parts + 1] = bytes
    if bytes ~= "" then batch:fill(bytes) end
    local records
    records, message, code = tail.parse(batch, parser, bytes == "", stream.at == stop)
    if not records then return nil, message, code end
    local used = batch:used()
    if used > 0 then
      local all = table.concat(parts)
      self.rest = all:sub(used + 1)
      remember(self, all:sub(1, used))
      self.offset, self.lines = self.offset + used, batch:lines()
      return "records"
    end
    if bytes == "" then
      self.is_read = true
      drop(self)
      return "end"
    end
  end
end

return M
