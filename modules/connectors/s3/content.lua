-- What is in an object, from the front on: its bytes, or what they unpack to. Offsets count what is given. Names say
-- little: what is compressed shows by its first bytes.

local packed <const> = require "mycorrizal.io.decompress"

local M <const> = {}

local PIECE <const> = 1 << 16
local BEGINNINGS <const> = { ["\x1f\x8b\x08"] = "gzip", ["\x28\xb5\x2f"] = "zstd" }

---@class connectors.s3.content
---@field at integer offset of what read() gives next
---@field private object connectors.s3.object
---@field private ahead connectors.s3.ahead
---@field private kind "gzip"|"zstd"|false|nil false: it is not compressed; nil: nobody has looked yet
---@field private stream myco.io.packed?
---@field private is_end boolean? all of it was asked for
local Content <const> = {}
Content.__index = Content

---@param object connectors.s3.object
---@param ahead connectors.s3.ahead
---@return connectors.s3.content
function M.new(object, ahead)
  return setmetatable({ object = object, ahead = ahead, at = 0 }, Content)
end

local function look(self)
  if self.kind ~= nil then return true end
  local bytes, message, code = self.ahead:bytes(self.object, 3, 0)
  if not bytes then return nil, message, code end
  self.kind = BEGINNINGS[bytes] or false
  return true
end

--- The next bytes; an empty string at the end. EUNAVAILABLE, ECORRUPT: it is cut off, or damaged.
---@param size integer
---@return string?
---@return string? message
---@return string? code
function Content:read(size)
  local known, message, code = look(self)
  if not known then return nil, message, code end
  local bytes
  if self.kind then
    local function source(most, offset)
      self.is_end = offset >= self.object.size
      return self.ahead:bytes(self.object, most, offset)
    end
    if not self.stream then self.stream, message, code = packed.new(source, self.kind) end
    if not self.stream then return nil, message, code end
    bytes, message, code = self.stream:read(size)
    if not bytes and self.is_end then code = "ECORRUPT" end -- nothing is going to follow
  else
    bytes, message, code = self.ahead:bytes(self.object, size, self.at)
  end
  if not bytes then return nil, message, code end
  self.at = self.at + #bytes
  return bytes
end

--- Goes on there. What is compressed can only be read from the front on.
---@param offset integer
---@return true?
---@return string? message
---@return string? code
function Content:seek(offset)
  local known, why, which = look(self)
  if not known then return nil, why, which end
  if not self.kind then self.at = offset end
  if self.at > offset then self.at, self.stream = 0, nil end
  while self.at < offset do
    local bytes, message, code = self:read(math.min(PIECE, offset - self.at))
    if not bytes then return nil, message, code end
    if bytes == "" then return nil, self.object.key .. " is shorter than its listed size", "ECORRUPT" end
  end
  return true
end

return M
