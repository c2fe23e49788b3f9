-- Files within a ZIP archive, read one by one (PKWARE's APPNOTE.TXT, 4.3). What is deflated there is what gzip has
-- between its head and its end, and the archive says both: so that is read as a file of gzip.

local core <const> = require "mycorrizal.core"
local file <const> = require "mycorrizal.io.file"

local M <const> = {}

local END <const>, ENTRY <const>, LOCAL <const> = "PK\5\6", "PK\1\2", "PK\3\4"
local END_SIZE <const>, COMMENT_MAX <const> = 22, 65535
local DIRECTORY_MAX <const> = 16 << 20
local STORED <const>, DEFLATED <const> = 0, 8
local GZIP_HEAD <const> = "\31\139\8\0\0\0\0\0\0\3"
local PIECE <const> = 1 << 16

---@class myco.io.zip
---@field private descriptor integer
---@field private entries table<string, { method: integer, crc: integer, packed: integer, size: integer, at: integer }>
local Zip <const> = {}
Zip.__index = Zip

local function corrupt(sentence) return nil, sentence, "ECORRUPT" end

-- Where the directory begins, and its size.
local function find_directory(descriptor, size)
  local tail_size <const> = math.min(size, END_SIZE + COMMENT_MAX)
  local tail, message, code = file.read(descriptor, tail_size, size - tail_size)
  if not tail then return nil, message, code end
  for at = #tail - END_SIZE + 1, 1, -1 do
    if tail:sub(at, at + 3) == END then
      local bytes, begin = ("<I4I4"):unpack(tail, at + 12)
      return begin, bytes
    end
  end
  return corrupt "the file is not a ZIP archive, or it is truncated"
end

--- The archive in an open file, which it borrows.
---@param descriptor integer
---@return myco.io.zip?
---@return string? message
---@return string? code
function M.open(descriptor)
  local stat <const> = assert(file.stat_open(descriptor))
  local begin, size, code = find_directory(descriptor, stat.size)
  if not begin then return nil, size, code end
  if size > DIRECTORY_MAX or begin + size > stat.size then
    return corrupt "the directory of the ZIP archive is corrupt"
  end
  local directory, message
  directory, message, code = file.read(descriptor, size, begin)
  if not directory then return nil, message, code end
  local entries, at = {}, 1
  while directory:sub(at, at + 3) == ENTRY and at + 46 <= #directory + 1 do
    local method = ("<I2"):unpack(directory, at + 10)
    local crc, packed, unpacked, name, extra, comment = ("<I4I4I4I2I2I2"):unpack(directory, at + 16)
    entries[directory:sub(at + 46, at + 45 + name)] = {
      method = method, crc = crc, packed = packed, size = unpacked, at = ("<I4"):unpack(directory, at + 42),
    }
    at = at + 46 + name + extra + comment
  end
  local self = setmetatable({ descriptor = descriptor, entries = entries }, Zip)
  return self
end

--- Whether there is a file of this name; and its size.
---@param name string
---@return integer?
function Zip:size(name) return self.entries[name] and self.entries[name].size end

--- A file, piece by piece: each call gives some bytes, and "" at the end.
---@param name string
---@return (fun(): string?, string?, string?)?
---@return string? message
---@return string? code
function Zip:read(name)
  local entry <const> = self.entries[name]
  if not entry then return corrupt(("the ZIP archive does not contain %s"):format(name)) end
  local head, message, code = file.read(self.descriptor, 30, entry.at)
  if not head then return nil, message, code end
  if #head < 30 or head:sub(1, 4) ~= LOCAL then return corrupt(("the ZIP entry %s is corrupt"):format(name)) end
  local name_size, extra = ("<I2I2"):unpack(head, 27)
  local at, left = entry.at + 30 + name_size + extra, entry.packed
  local function raw()
    local bytes, why, which = file.read(self.descriptor, math.min(PIECE, left), at)
    if not bytes then return nil, why, which end
    if left > 0 and bytes == "" then return corrupt "the ZIP archive is truncated" end
    at, left = at + #bytes, left - #bytes
    return bytes
  end
  if entry.method == STORED then return raw end
  if entry.method ~= DEFLATED then
    return nil, ("the ZIP entry %s uses an unsupported compression method"):format(name), "ENOTSUP"
  end
  local unpack <const> = core.unpack_open "gzip"
  local chunk, from, is_over = GZIP_HEAD, 1, false
  return function()
    while true do
      local bytes, next_from, which = core.unpack_next(unpack, chunk, from, PIECE)
      if not bytes then return nil, ("%s: %s"):format(name, next_from), which end
      from = next_from
      if bytes ~= "" then return bytes end
      if is_over then
        core.unpack_close(unpack)
        return ""
      end
      if from > #chunk then
        is_over = left == 0
        local more, why
        if is_over then more = ("<I4I4"):pack(entry.crc, entry.size) else more, why, which = raw() end
        if not more then return nil, why, which end
        chunk, from = more, 1
      end
    end
  end
end

--- A whole file, of at most so many bytes.
---@param name string
---@param size_max integer
---@return string?
---@return string? message
---@return string? code
function Zip:content(name, size_max)
  if (self:size(name) or 0) > size_max then
    return nil, ("%s is larger than %d bytes"):format(name, size_max), "ETOOBIG"
  end
  local read, message, code = self:read(name)
  if not read then return nil, message, code end
  local pieces, size = {}, 0
  repeat
    local piece
    piece, message, code = read()
    if not piece then return nil, message, code end
    pieces[#pieces + 1], size = piece, size + #piece
    if size > size_max then return corrupt(("the ZIP entry %s is larger than its declared size"):format(name)) end
  until piece == ""
  return table.concat(pieces)
end

return M
