-- Reads a compressed file, workbook or Parquet file, as a subclass of tail.lua. Offsets count decompressed bytes. Such
-- a file can only be read from its start, so the data before a position is decompressed again after a restart.

local core <const> = require "mycorrizal.core"
local decompress <const> = require "mycorrizal.io.decompress"
local identity <const> = require "connectors.file.identity"
local parquet <const> = require "mycorrizal.io.parquet"
local tail <const> = require "connectors.file.tail"

local WINDOW_BYTES <const> = identity.WINDOW_BYTES
local CHUNK_BYTES <const> = 1 << 16
local BAD_DATA_CODES <const> = { EUNAVAILABLE = true, ECORRUPT = true } -- the file is truncated, corrupt or unfinished

---@class connectors.file.compressed_tail: connectors.file.tail
---@field private stream myco.io.decompressor?
---@field private read_error { [1]: string, [2]: string }? the message and code if the last read_bytes() met bad data
---@field private partial_record string? the decompressed start of a record that has not been delivered
---@field private recent string? a cache of the last identity.BLOCK_BYTES bytes before the offset `recent_end`
---@field private recent_end integer?
local CompressedTail <const> = setmetatable({}, { __index = tail.Tail })
CompressedTail.__index = CompressedTail

local function close_stream(self)
  if self.stream then self.stream:close() end
  self.stream, self.partial_record, self.recent, self.recent_end = nil, nil, nil, nil
end

--- Loads the Parquet library if the file needs it. If that fails, the file is not opened, and keeps its position.
---@return true?
---@return string? message
---@return string? code
function CompressedTail:load_library()
  if self.kind ~= "parquet" then return true end
  local parquet_library <const>, message, code = parquet.load_native_module()
  self.is_probed = parquet_library and self.is_probed
  return parquet_library and true, message, code
end

function CompressedTail:close()
  tail.Tail.close(self)
  close_stream(self)
end

-- Returns the decompression stream, positioned at `offset`.
local function seek(self, offset)
  local ok, message, code = self:open()
  if ok and (not self.stream or self.stream.at > offset) then
    if self.stream then self.stream:close() end
    self.stream, message, code = decompress.new(self.descriptor, self.kind, self.settings.sheet)
  end
  if not ok or not self.stream then return nil, message, code end
  while self.stream.at < offset do
    local bytes
    bytes, message, code = self.stream:read(math.min(CHUNK_BYTES, offset - self.stream.at))
    if not bytes then return nil, message, code end
    if bytes == "" then
      return nil, "the compressed file is shorter than expected: its content ends before the position to read", "ERANGE"
    end
  end
  return self.stream
end

-- Bad data ends the bytes early, so that the records before it can be read. Any other failure is an error.
function CompressedTail:read_bytes(size, offset)
  local stream, message, code = seek(self, offset)
  self.read_error = nil
  if code == "ERANGE" then return "" end
  local chunks = {}
  while stream and size > 0 do
    local bytes
    bytes, message, code = stream:read(size)
    if not bytes or bytes == "" then break end
    chunks[#chunks + 1], size = bytes, size - #bytes
  end
  if message and self.kind == "parquet" then close_stream(self) end -- It would repeat the error even if the file grows.
  if message and not BAD_DATA_CODES[code] then return nil, message, code end
  self.read_error = message and { message, code }
  return table.concat(chunks)
end

-- Returns the bytes before an offset. They are cached, because the stream cannot move backwards.
local function recent_bytes(self, offset)
  if self.recent_end ~= offset then
    local recent_size <const> = math.min(offset, identity.BLOCK_BYTES)
    local bytes <const> = recent_size == 0 and "" or self:read_bytes(recent_size, offset - recent_size)
    if not bytes or #bytes < recent_size then return nil end
    self.recent, self.recent_end = bytes, offset
  end
  return self.recent
end

function CompressedTail:bytes_before(offset)
  local bytes <const> = recent_bytes(self, offset)
  return bytes and bytes:sub(-WINDOW_BYTES)
end

function CompressedTail.is_intact() return true end

function CompressedTail:lag()
  return (self.is_read or self.size == self.blank_size) and 0 or self.size
end

function CompressedTail:skip_to_end()
  self.is_read = true
end

-- Moves the offset past `bytes`, and updates the hashes. `preceding` holds the bytes before the current offset.
local function advance_offset(self, preceding, bytes, lines)
  local data <const>, start <const>, offset <const> = preceding .. bytes, self.offset - #preceding, self.offset + #bytes
  self.digest = self.digest and identity.extend_digest(self.digest, self.offset, offset, function(size, pos)
    return data:sub(pos - start + 1, pos - start + size)
  end)
  if self.offset < WINDOW_BYTES then self.head = core.hash(data:sub(1, WINDOW_BYTES)) end
  self.tail_hash = core.hash(data:sub(-WINDOW_BYTES))
  self.recent, self.recent_end = data:sub(-identity.BLOCK_BYTES), offset
  self.offset, self.lines, self.read_mtime = offset, lines, self.changed
end

function CompressedTail:set_format(detected_format)
  self.found = detected_format
  if self.offset == 0 and detected_format.begin > 0 then
    advance_offset(self, "", self:read_bytes(detected_format.begin, 0) or "", detected_format.lines)
  end
end

function CompressedTail:position()
  local position = tail.Tail.position(self)
  -- A workbook's records depend on options like `sheet`, so do not store it as fully read: compare it on each start.
  position.is_read = self.is_read and (self.kind ~= "xlsx" or self.settings.is_whole_mode) or nil
  position.size = self.is_read and self.offset or self.offset + 1 -- a lower bound of the decompressed size
  return position
end

local function mark_fully_read(self)
  self.is_read, self.is_unsaved, self.has_partial_line = true, true, false
  self.read_size, self.read_mtime = self.size, self.changed
  close_stream(self)
end

local function handle_read_error(self, message, code, is_last)
  if not BAD_DATA_CODES[code] then return nil, message, code end
  self.has_partial_line = code == "EUNAVAILABLE" and not is_last
  self.lacks_end = self.has_partial_line
  if self.lacks_end then return "end" end
  if select(2, self:refresh_stat()) then return "emptied" end -- The file changed, so it was still being written.
  mark_fully_read(self)
  return "failed", { file = self.file, offset = self.offset, reason = ("%s: %s"):format(self.file, message) }
end

--- Returns whether the last read_bytes() ended early, because the file is incomplete or corrupt.
---@return boolean
function CompressedTail:is_damaged() return self.read_error ~= nil end

--- Reports the damage that prevented format detection. The results are those of read().
---@param is_last boolean
function CompressedTail:report_damage(is_last)
  return handle_read_error(self, self.read_error[1], self.read_error[2], is_last)
end

-- Skips a line longer than `record_max`. `line_start` is the part already read. The offset moves only at its end.
local function skip_line(self, bytes_before, line_start, is_last)
  local new_state <const> = { offset = self.offset, digest = self.digest, head = self.head }
  advance_offset(new_state, bytes_before, line_start)
  local bytes, line_end
  repeat
    local message, code
    bytes, message, code = self.stream:read(CHUNK_BYTES)
    if not bytes then return handle_read_error(self, message, code, is_last) end
    line_end = bytes:find("\n", 1, true)
    advance_offset(new_state, new_state.recent, bytes:sub(1, line_end), self.lines + 1)
  until line_end or bytes == ""
  local failure <const> = self:describe_long_line(new_state.offset - self.offset - (line_end and 1 or 0), line_start)
  for name, value in pairs(new_state) do self[name] = value end
  self.partial_record, self.read_mtime = line_end and bytes:sub(line_end + 1), self.changed
  return "failed", failure
end

function CompressedTail:read(batch, parser, size, is_last, stop_offset)
  if self.is_read then return "end" end
  if self.settings.is_whole_mode and select(2, self:refresh_stat()) then return "emptied" end
  batch:seek(self.offset, self.lines)
  local preceding_bytes <const>, partial_record <const> = recent_bytes(self, self.offset), self.partial_record or ""
  if not preceding_bytes then return "emptied" end
  local chunks = { partial_record }
  local stream, message, code = seek(self, self.offset + #partial_record)
  if not stream then return handle_read_error(self, message, code, is_last) end
  if partial_record ~= "" then batch:fill(partial_record) end
  while true do
    local bytes
    bytes, message, code = stream:read(stop_offset and math.min(size, stop_offset - stream.at) or size)
    if not bytes then return handle_read_error(self, message, code, is_last) end
    chunks[#chunks + 1] = bytes
    if bytes ~= "" then batch:fill(bytes) end
    local records
    records, message, code = tail.parse(batch, parser, bytes == "", stream.at == stop_offset)
    if not records then return nil, message, code end
    local used_bytes = batch:used()
    if used_bytes > 0 then
      local data = table.concat(chunks)
      local parquet_reader <const> = self.kind == "parquet" and stream --[[@as myco.io.parquet.reader]]
      local is_fully_read <const> = parquet_reader and used_bytes == #data and parquet_reader:is_at_end()
      if stream.restore_types then stream:restore_types(batch) end
      self.settings.column_types = parquet_reader and parquet_reader.types or nil
      self.partial_record = data:sub(used_bytes + 1)
      advance_offset(self, preceding_bytes, data:sub(1, used_bytes), batch:lines())
      if is_fully_read and not self:has_changed() then mark_fully_read(self) end
      return "records"
    end
    if bytes == "" then
      if select(2, self:refresh_stat()) then return "emptied" end
      mark_fully_read(self)
      return "end"
    end
    if stream.at - self.offset > self.settings.record_max and self.kind ~= "xlsx" then
      return skip_line(self, preceding_bytes, table.concat(chunks), is_last)
    end
  end
end

return CompressedTail
