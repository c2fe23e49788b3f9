-- Libraries as FUNCTION DUMP gives them, in the format of Redis' files: so they move from there to here, and back.
--
--     of each: u8 245 │ its code as a string        at the end: u16 version │ u64 CRC of all before

local task <const> = require "mycorrizal.task"

local M <const> = {}

local LIBRARY <const>, PACKED <const> = 245, 0xc3
local VERSION <const> = 10 -- the first that has functions
local SIZE_MAX <const> = 8 * 1024 * 1024 -- of all libraries
local TURN <const> = 64 * 1024 -- bytes, before others have theirs
local POLYNOMIAL <const> = 0x95ac9329ac4bc9b5 -- Jones', reflected

local function crc_of(bytes, size)
  local crcs, crc = {}, 0
  for byte = 0, 255 do
    local bits = byte
    for _ = 1, 8 do bits = bits >> 1 ~ (bits & 1) * POLYNOMIAL end
    crcs[byte] = bits
  end
  for at = 1, size do
    crc = crcs[(crc ~ bytes:byte(at)) & 255] ~ crc >> 8
    if at % TURN == 0 then task.yield() end
  end
  return crc
end

---@param codes string[]
---@return string
function M.write(codes)
  local parts = {}
  for i, code in ipairs(codes) do parts[i] = (">BBs4"):pack(LIBRARY, 0x80, code) end
  local bytes <const> = table.concat(parts) .. ("<I2"):pack(VERSION)
  return bytes .. ("<i8"):pack(crc_of(bytes, #bytes))
end

-- And where it ends; nil: it is none.
local function read_size(bytes, at)
  local first <const> = bytes:byte(at)
  if not first or first > 0x80 or at + (first == 0x80 and 4 or first >> 6) > #bytes then return nil, at end
  if first < 0x40 then return first, at + 1 end
  if first < 0x80 then return (">I2"):unpack(bytes, at) & 0x3fff, at + 2 end
  return (">I4"):unpack(bytes, at + 1)
end

-- LZF: bytes as they stand, and bytes that came before. nil: it does not come to that size.
local function unpacked(bytes, size)
  local out, count, at = {}, 0, 1
  while at < #bytes and count <= size do
    local head <const>, before = bytes:byte(at), count
    if head < 32 then
      for i = at + 1, math.min(at + 1 + head, #bytes) do out[count + 1], count = bytes:sub(i, i), count + 1 end
      at = at + head + 2
    else
      local length = head >> 5
      if length == 7 then length, at = length + bytes:byte(at + 1), at + 1 end
      local back <const> = ((head & 31) << 8) + (bytes:byte(at + 1) or count) + 1
      if back > count then return nil end
      for _ = 1, length + 2 do out[count + 1], count = out[count + 1 - back], count + 1 end
      at = at + 2
    end
    if count // TURN ~= before // TURN then task.yield() end
  end
  return count == size and table.concat(out) or nil
end

-- And where it ends; nil: it is none, or longer than that.
local function read_string(bytes, at, size_max)
  local is_packed <const> = bytes:byte(at) == PACKED
  local size, plain_size
  size, at = read_size(bytes, is_packed and at + 1 or at)
  plain_size = size
  if is_packed then plain_size, at = read_size(bytes, at) end
  if not size or not plain_size or plain_size > size_max or at + size - 1 > #bytes then return nil, at end
  local text <const> = bytes:sub(at, at + size - 1)
  if is_packed then return unpacked(text, plain_size), at + size end
  return text, at + size
end

--- The code of each library; nil: it is no such payload.
---@param payload string
---@return string[]?
function M.read(payload)
  if #payload < 10 or ("<i8"):unpack(payload, #payload - 7) ~= crc_of(payload, #payload - 8) then return nil end
  local bytes <const>, codes = payload:sub(1, -11), {}
  local at, left = 1, SIZE_MAX
  while at <= #bytes do
    local code <const>, next_at = read_string(bytes, at + 1, left)
    if bytes:byte(at) ~= LIBRARY or not code then return nil end
    codes[#codes + 1], at, left = code, next_at, left - #code
  end
  return codes
end

return M
