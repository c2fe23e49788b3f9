-- Reads the files in a ZIP archive (PKWARE's APPNOTE.TXT, 4.3). An entry is decoded as gzip, which checks its CRC:
-- it gets a gzip header and trailer, and the chunks of an uncompressed entry become stored deflate blocks.

local core <const> = require "mycorrizal.core"
local file <const> = require "mycorrizal.io.file"

local M <const> = {}

local END_SIGNATURE <const>, ENTRY_SIGNATURE <const>, LOCAL_SIGNATURE <const> = "PK\5\6", "PK\1\2", "PK\3\4"
local ZIP64_END_SIGNATURE <const>, ZIP64_LOCATOR <const>, SIGNATURE_RECORD <const> = "PK\6\6", "PK\6\7", "PK\5\5"
local END_OF_CENTRAL_DIR_SIZE <const>, COMMENT_MAX <const> = 22, 65535
local CENTRAL_DIR_SIZE_MAX <const> = 16 << 20
local METHOD_STORED <const>, METHOD_DEFLATED <const> = 0, 8
local GZIP_HEADER <const> = "\31\139\8\0\0\0\0\0\0\3"
local LAST_STORED_BLOCK <const> = "\1\0\0\xff\xff"
local READ_CHUNK_BYTES <const> = 0xFFFF -- the largest stored deflate block
local METHOD_NAMES <const> = {
  [9] = "Deflate64", [12] = "bzip2", [14] = "LZMA", [93] = "Zstandard", [95] = "xz", [98] = "PPMd", [99] = "AES",
}

---@class myco.io.zip
---@field private descriptor integer
---@field private entries table<string, { method: integer, crc: integer, packed: integer, size: integer, at: integer }>
local ZipReader <const> = {}
ZipReader.__index = ZipReader

local function corrupt_error(message) return nil, message, "ECORRUPT" end

local function corrupt_directory_error()
  return corrupt_error "the directory of the ZIP archive (its list of files) is corrupt"
end

---@return { offset: integer, size: integer }?
---@return string? message
---@return string? code
local function find_central_directory(descriptor, size)
  local tail_size <const> = math.min(size, END_OF_CENTRAL_DIR_SIZE + COMMENT_MAX)
  local tail_bytes, message, code = file.read(descriptor, tail_size, size - tail_size)
  if not tail_bytes then return nil, message, code end
  for at = #tail_bytes - END_OF_CENTRAL_DIR_SIZE + 1, 1, -1 do
    if tail_bytes:sub(at, at + 3) == END_SIGNATURE then
      if at > 20 and tail_bytes:sub(at - 20, at - 17) == ZIP64_LOCATOR then
        local offset <const> = ("<i8"):unpack(tail_bytes, at - 12)
        local zip64_end_record <const> = offset >= 0 and file.read(descriptor, 56, offset) or ""
        if #zip64_end_record == 56 and zip64_end_record:sub(1, 4) == ZIP64_END_SIGNATURE then
          return { size = ("<i8"):unpack(zip64_end_record, 41), offset = ("<i8"):unpack(zip64_end_record, 49) }
        end
      end
      local directory_size, directory_offset = ("<I4I4"):unpack(tail_bytes, at + 12)
      return { offset = directory_offset, size = directory_size }
    end
  end
  return nil, "the file is not a ZIP archive, or it is truncated", "EUNAVAILABLE"
end

-- Normalises an entry name. Like the parts of an Office document, entries match in any case and with either slash.
local function normalize_name(name) return (name:lower():gsub("\\", "/"):gsub("^/", "")) end

-- Replaces the fields that ZIP64 has moved into the extra data (APPNOTE.TXT, 4.5.3).
local function apply_zip64_fields(entry, extra)
  local field_at = 1
  while field_at + 3 <= #extra do
    local id <const>, size, from = ("<I2I2"):unpack(extra, field_at)
    for _, field in ipairs(id == 1 and { "size", "packed", "at" } or {}) do
      if entry[field] == 0xFFFFFFFF and from + 7 <= #extra then
        entry[field], from = ("<i8"):unpack(extra, from) & (1 << 52) - 1, from + 8
      end
    end
    field_at = field_at + 4 + size
  end
  return entry
end

--- Reads the directory of the archive in an open file. The caller closes the file. The code is EUNAVAILABLE if the file
--- has no directory yet.
---@param descriptor integer
---@return myco.io.zip?
---@return string? message
---@return string? code
function M.open(descriptor)
  local stat <const> = assert(file.stat_open(descriptor))
  local extent, message, code = find_central_directory(descriptor, stat.size)
  if not extent then return nil, message, code end
  local directory_offset <const>, size <const> = extent.offset, extent.size
  if size < 0 or directory_offset < 0 or size > CENTRAL_DIR_SIZE_MAX or directory_offset > stat.size - size then
    return corrupt_directory_error()
  end
  local directory
  directory, message, code = file.read(descriptor, size, directory_offset)
  if not directory then return nil, message, code end
  local entries, at = {}, 1
  while directory:sub(at, at + 3) == ENTRY_SIGNATURE and at + 46 <= #directory + 1 do
    local method = ("<I2"):unpack(directory, at + 10)
    local crc, packed, uncompressed, name_size, extra_size, comment_size = ("<I4I4I4I2I2I2"):unpack(directory, at + 16)
    entries[normalize_name(directory:sub(at + 46, at + 45 + name_size))] = apply_zip64_fields({
      method = method, crc = crc, packed = packed, size = uncompressed, at = ("<I4"):unpack(directory, at + 42),
    }, directory:sub(at + 46 + name_size, at + 45 + name_size + extra_size))
    at = at + 46 + name_size + extra_size + comment_size
  end
  if at <= #directory and directory:sub(at, at + 3) ~= SIGNATURE_RECORD then return corrupt_directory_error() end
  local self = setmetatable({ descriptor = descriptor, entries = entries }, ZipReader)
  return self
end

--- Returns the uncompressed size of an entry, or nil if there is no entry with that name.
---@param name string
---@return integer?
---@return integer? packed Its compressed size.
function ZipReader:size(name)
  local entry <const> = self.entries[normalize_name(name)]
  if entry then return entry.size, entry.packed end
end

--- Returns a function that reads an entry: each call returns some bytes, and "" at the end.
---@param name string
---@return (fun(): string?, string?, string?)?
---@return string? message
---@return string? code
function ZipReader:read(name)
  local entry <const> = self.entries[normalize_name(name)]
  if not entry then return corrupt_error(("the ZIP archive does not contain %s"):format(name)) end
  local header, message, code = file.read(self.descriptor, 30, entry.at)
  if not header then return nil, message, code end
  if #header < 30 or header:sub(1, 4) ~= LOCAL_SIGNATURE then
    return corrupt_error(("the ZIP entry %s is corrupt"):format(name))
  end
  local name_size, extra_size = ("<I2I2"):unpack(header, 27)
  local read_offset, remaining = entry.at + 30 + name_size + extra_size, entry.packed
  local is_stored <const> = entry.method == METHOD_STORED
  local function read_deflated_chunk()
    local bytes, err, err_code = file.read(self.descriptor, math.min(READ_CHUNK_BYTES, remaining), read_offset)
    if not bytes then return nil, err, err_code end
    if remaining > 0 and bytes == "" then return corrupt_error "the ZIP archive is truncated" end
    read_offset, remaining = read_offset + #bytes, remaining - #bytes
    return is_stored and ("<BI2I2"):pack(0, #bytes, #bytes ~ 0xFFFF) .. bytes or bytes
  end
  if not is_stored and entry.method ~= METHOD_DEFLATED then
    return nil, ("the ZIP entry %s uses the unsupported compression method %s; only Deflate is supported")
      :format(name, METHOD_NAMES[entry.method] or entry.method), "ENOTSUP"
  end
  local gzip_trailer <const> = (is_stored and LAST_STORED_BLOCK or "")
    .. ("<I4I4"):pack(entry.crc, entry.size & 0xFFFFFFFF)
  local decoder <const> = core.unpack_open "gzip"
  local chunk, from, input_ended, output_size = GZIP_HEADER, 1, false, 0
  return function()
    while true do
      local bytes, next_from, is_whole_or_code = core.unpack_next(decoder, chunk, from, READ_CHUNK_BYTES)
      if not bytes then return nil, ("%s: %s"):format(name, next_from), is_whole_or_code end
      from, output_size = next_from, output_size + #bytes
      if output_size > entry.size then
        return corrupt_error(("the ZIP entry %s is larger than its declared size"):format(name))
      end
      if bytes ~= "" then return bytes end
      if input_ended then
        core.unpack_close(decoder)
        if not is_whole_or_code then return corrupt_error(("the ZIP entry %s is truncated"):format(name)) end
        return ""
      end
      if from > #chunk then
        input_ended = remaining == 0
        local next_chunk, err, err_code
        if input_ended then next_chunk = gzip_trailer else next_chunk, err, err_code = read_deflated_chunk() end
        if not next_chunk then return nil, err, err_code end
        chunk, from = next_chunk, 1
      end
    end
  end
end

return M
