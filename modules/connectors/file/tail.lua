-- Reads one file as it grows.
--
--     0 ──────────── offset ────────────── size
--         delivered          not read yet
--
-- Each read checks that the bytes before the offset are unchanged. Nothing else reveals a file that was truncated and
-- then written again beyond the offset.

local core <const> = require "mycorrizal.core"
local file <const> = require "mycorrizal.io.file"
local format_detection <const> = require "mycorrizal.connector.format_detection"
local identity <const> = require "connectors.file.identity"
local locks <const> = require "connectors.file.locks"
local task <const> = require "mycorrizal.task"

local M <const> = {}

--- The number of files that all sources of this Lua state have open.
M.open_count = 0

local FINGERPRINT_BYTES <const> = identity.WINDOW_BYTES
local CHUNK_BYTES <const> = 1 << 20
local LONG_LINE_HEAD_BYTES <const> = 4096 -- how much of an overlong line its failed record includes
local ZERO_RUN <const> = ("\0"):rep(16) -- Marks a hole in a file. UTF-16 text has no such run of zeros.

---@class connectors.file.tail
---@field path string the name under which the source reports the file
---@field file string the file's real path; differs from `path` for a link, or once rotated to a name no pattern matches
---@field origin string the real path of the log that this file belongs to, as its current or a rotated file
---@field settings connectors.file.settings
---@field key string device and inode
---@field device integer
---@field inode integer
---@field born number? the file's creation time
---@field size integer the size at the last stat
---@field changed number the modification time at the last stat, in seconds since 1970
---@field touched number the ctime at the last stat
---@field since number the file's modification time when the source first saw it
---@field offset integer
---@field lines integer the number of lines before the offset
---@field head string hash of the first bytes before the offset
---@field tail_hash string hash of the last bytes before the offset
---@field digest string? the hash of the bytes before the offset; see identity.lua
---@field content string? with mode = "whole": a hash of the entire file
---@field read_size integer the size when the offset last moved
---@field read_mtime number the modification time when the offset last moved
---@field floor number? rotated files of this log modified after this time may be unread; each scan sets it
---@field deferrals integer? how often the first read was deferred until the next scan
---@field locked_since_ms number? since when another program's lock has prevented reading (Windows only)
---@field private verified_mtime number? the modification time at which its digest was last compared
---@field is_probed boolean? enough bytes were seen to know whether the file is compressed
---@field descriptor integer?
---@field is_pinned boolean? close() leaves the descriptor open, because a scan is comparing the file with others
---@field was_idle boolean? the file was closed because it had been read to its end
---@field inode_match { slot: connectors.file.slot, digest: string }? a position that another file may match better
---@field part string the key under which the file's position is stored
---@field turn integer the file's sequence number within the source
---@field private had_records boolean? the last read returned records
---@field private searched_offset integer? a line that is too long has no newline before this offset
---@field found myco.record.found? the detected format
---@field former myco.record.found? the detected format before the file was copied and truncated
---@field skipped_size integer? the file's size when `--from now` started mid-line; nil once that line has been read
---@field blank_size integer? its size when it was found to have no records yet, as with only a CSV header
---@field gap number? set if a rotated file was unreadable: rotated files modified after this time may be unread
---@field parser myco.record.parser? the parser for the detected format
---@field kind myco.io.decompressor.kind? the compression or container format
---@field is_compressed boolean?
---@field is_read boolean? the file is compressed, and has been read to its end
---@field has_partial_line boolean? the last line has no newline yet
---@field lacks_end boolean? the file's format shows that the file is incomplete
---@field is_queued boolean? the file is in the read queue, because it may have new data
---@field is_unmatched boolean? after a rotation, the file no longer matches the patterns
---@field is_rotated boolean? it is not the current file of its log
---@field is_stale boolean? the bytes before the offset have changed, so the next scan must identify the file again
---@field is_dropped boolean? the source no longer reads the file
---@field is_unsaved boolean? the position has changed and must be stored, even if there are no new records
---@field is_skipped boolean? an empty batch with the current position must be delivered before any records
---@field predecessor connectors.file.tail? an older file of the same log that must be read first
---@field successor connectors.file.tail? the next newer file of the same log, which waits until this one is read
---@field handover_offset integer? the offset at which the successor stops waiting
local Tail <const> = {}
M.Tail = Tail
Tail.__index = Tail

--- Creates a reader (a "tail") that follows a file from its start.
---@param listed connectors.file.listed
---@param settings connectors.file.settings
---@return connectors.file.tail
function M.new(listed, settings)
  local stat <const> = listed.stat
  return setmetatable({
    path = listed.path, file = listed.file, origin = listed.file, key = listed.key, settings = settings,
    device = stat.dev, inode = stat.ino, born = stat.born, size = stat.size, changed = stat.changed,
    touched = stat.touched, since = stat.changed, read_size = stat.size, read_mtime = stat.changed,
    offset = 0, lines = 0, head = identity.EMPTY_HASH, tail_hash = identity.EMPTY_HASH, digest = identity.EMPTY_DIGEST,
  }, Tail)
end

--- Stores a new stat result, and returns whether the size or the modification time has changed.
---@param stat myco.io.stat
---@return boolean changed
function Tail:update_stat(stat)
  local is_unchanged = stat.size == self.size and stat.changed == self.changed
  -- The content is new if the file was truncated, or changed at all when fully decompressed or with mode = "whole".
  if not is_unchanged and (self.is_read or self.settings.is_whole_mode)
      or not self.is_compressed and stat.size < self.offset then
    self.is_stale = true
  end
  self.size, self.changed, self.touched = stat.size, stat.changed, stat.touched
  return not is_unchanged
end

--- Like update_stat(), but uses the open descriptor, so it also works after the file was renamed or deleted.
---@return boolean is_open
---@return boolean changed
function Tail:refresh_stat()
  local stat = self.descriptor and file.stat_open(self.descriptor)
  return stat ~= nil, stat ~= nil and self:update_stat(stat)
end

--- Returns whether the open file has been modified since the last stat.
---@return boolean
function Tail:has_changed()
  local stat <const> = file.stat_open(self.descriptor)
  return stat ~= nil and (stat.size ~= self.size or stat.changed ~= self.changed)
end

---@return boolean
function Tail:is_deleted()
  local stat = self.descriptor and file.stat_open(self.descriptor)
  return stat ~= nil and stat.links == 0
end

--- Like open(), but reads nothing. The file must be closed.
function Tail:open_descriptor()
  -- Checks the path again, because a link that leads outside the allowed directories may have replaced the file.
  local is_path_allowed <const>, escape_error, escape_code = self.settings.confinement:check(self.file)
  if not is_path_allowed then return nil, escape_error, escape_code end
  local descriptor, message, code = locks.open(self)
  if not descriptor then return nil, message, code end
  local stat <const> = file.stat_open(descriptor)
  if not stat or not identity.is_same_file(self, stat) then
    file.close(descriptor)
    return nil, self.file .. " was replaced", "ENOTFOUND"
  end
  self.descriptor, self.was_idle, M.open_count = descriptor, nil, M.open_count + 1
  return true
end

-- Detects compression from the file's first bytes. If found, changes the class of `self` to compressed_tail.lua's.
local function detect_compression(self)
  local head <const>, message, code = locks.read(self, format_detection.PACKING_BYTES, 0)
  if not head then return nil, message, code end
  self.kind = self.settings.is_parquet and head ~= "" and "parquet" or format_detection.packing(head, self.file)
  self.is_probed, self.is_compressed = #head == format_detection.PACKING_BYTES or self.offset > 0, self.kind ~= nil
  setmetatable(self, self.kind and self.settings.compressed_class or Tail)
  return self.settings.compressed_class.load_library(self)
end

--- Opens the file. It then stays readable even if it is deleted.
---@return true?
---@return string? message
---@return string? code ENOTFOUND: the path no longer leads to this file
function Tail:open()
  if not self.descriptor then
    local ok <const>, message, code = self:open_descriptor()
    if not ok then return nil, message, code end
  end
  if self.is_probed then return true end
  return detect_compression(self)
end

function Tail:close()
  if self.descriptor and not self.is_pinned then
    file.close(self.descriptor)
    self.descriptor, M.open_count = nil, M.open_count - 1
  end
  -- Only the parser of a JSON document knows whether the document is still open at the offset.
  self.parser = self.found and self.found.format == "json" and self.parser or nil
end

--- Returns up to `size` bytes at an offset, or nil and an error.
---@param size integer
---@param offset integer
---@return string?
---@return string? message
---@return string? code
function Tail:read_bytes(size, offset)
  local ok <const>, message, code = self:open()
  if not ok then return nil, message, code end
  if self.is_compressed then return self:read_bytes(size, offset) end -- open() has replaced this method: no recursion.
  return locks.read(self, size, offset)
end

--- Returns the bytes that end at an offset, up to identity.WINDOW_BYTES of them.
---@param offset integer
---@return string?
function Tail:bytes_before(offset)
  local window_size <const> = math.min(offset, FINGERPRINT_BYTES)
  return (self:read_bytes(window_size, offset - window_size))
end

---@param position connectors.file.position
---@param digest string?
function Tail:resume(position, digest)
  self.offset, self.lines, self.found = position.offset, position.lines, position.found
  self.head, self.tail_hash, self.digest = position.head, position.tail, digest
  self.since, self.read_mtime = position.since or position.changed, position.changed
  self.former, self.skipped_size, self.gap = position.former, position.skipped_size, position.gap
end

--- Returns whether the bytes that were delivered are still in the file. The file must be open.
---@return boolean
function Tail:is_intact()
  local window_size <const> = math.min(self.offset, FINGERPRINT_BYTES)
  if window_size == 0 then return true end
  local head_bytes <const> = file.read_blocking(self.descriptor, window_size, 0)
  local last_bytes <const> = self.offset == window_size and head_bytes
    or file.read_blocking(self.descriptor, window_size, self.offset - window_size)
  return head_bytes ~= nil and last_bytes ~= nil and core.hash(head_bytes) == self.head
    and core.hash(last_bytes) == self.tail_hash
end

-- Advances the offset, and updates the hashes that identify the file. They need the raw bytes, which are reread.
-- Returns false if the file was truncated or changed. That is checked last, to cover all earlier reads.
local function advance_offset(self, offset, lines)
  local function peek_bytes(size, pos) return file.read_blocking(self.descriptor, size, pos) end
  local window_size <const>, stat <const> = math.min(offset, FINGERPRINT_BYTES), file.stat_open(self.descriptor)
  local digest <const> = self.digest and identity.extend_digest(self.digest, self.offset, offset, peek_bytes)
  local head_bytes <const>, last_bytes <const> = peek_bytes(window_size, 0),
    peek_bytes(window_size, offset - window_size)
  if not stat or not head_bytes or not last_bytes or #last_bytes < window_size or self.digest and not digest then
    return false
  end
  if self.settings.is_whole_mode and (stat.size ~= self.size or stat.changed ~= self.changed) then return false end
  if not self:is_intact() then return false end
  self.offset, self.lines, self.digest = offset, lines, digest
  self.head, self.tail_hash = core.hash(head_bytes), core.hash(last_bytes)
  self.read_size, self.read_mtime, self.skipped_size = stat.size, stat.changed, nil
  return true
end

--- Moves the offset past the last complete line. The file must be open.
---@param is_complete boolean? Also skips a last line without a newline.
function Tail:skip_to_end(is_complete)
  local scan_offset = self.size
  while scan_offset > 0 and not is_complete do
    local read_size = math.min(scan_offset, 1 << 16)
    local bytes = self:read_bytes(read_size, scan_offset - read_size) or ""
    local line_end = bytes:match("^.*()\n")
    scan_offset = scan_offset - read_size + (line_end or 0)
    if line_end or bytes == "" then break end
  end
  self.digest = nil -- The file's content hash is now unknown: computing it would mean reading the skipped bytes.
  advance_offset(self, scan_offset, 0)
  self.skipped_size = scan_offset < self.size and self.size or nil
end

--- Returns the number of bytes that have not been delivered yet.
---@return integer
function Tail:lag()
  local stat = self.descriptor and file.stat_open(self.descriptor)
  local file_size <const> = stat and stat.size or self.size
  return (file_size == self.skipped_size or file_size == self.blank_size) and 0 or math.max(0, file_size - self.offset)
end

--- Parses a batch. If an earlier run's batch ended here (`is_batch_boundary`), the last line needs no newline.
---@param batch myco.record.batch
---@param parser myco.record.parser
---@param is_end boolean
---@param is_batch_boundary boolean
---@return integer? records
---@return string? message
---@return string? code
function M.parse(batch, parser, is_end, is_batch_boundary)
  local records, message, code = parser:parse(batch, is_end)
  if records and batch:used() == 0 and is_batch_boundary then return parser:parse(batch, true) end
  return records, message, code
end

-- Skips the hole of zero bytes that appears when a file is truncated and its writer, lacking O_APPEND, continues at its
-- old offset. Such a hole can only start where the previous read found no records.
local function skip_zero_bytes(self)
  if self.had_records or file.read_blocking(self.descriptor, #ZERO_RUN, self.offset) ~= ZERO_RUN then return true end
  local offset, message, code = file.skip_zeros(self.descriptor, self.offset)
  if not offset then return nil, message, code end
  advance_offset(self, offset, self.lines)
  return true
end

--- Describes the line at the offset as a failed record, because it is longer than `record_max`.
---@param size integer
---@param line_start string? the first bytes of the line
---@return table
function Tail:describe_long_line(size, line_start)
  return {
    file = self.file, offset = self.offset, size = size, begin = line_start and line_start:sub(1, LONG_LINE_HEAD_BYTES),
    reason = ("line %d of %s has %d bytes, which exceeds record_max (%d bytes)"):format(
      self.lines + 1, self.file, size, self.settings.record_max),
  }
end

-- Skips a line that exceeds `record_max`, and returns it as a failure. Returns "end" if its newline has not arrived.
local function skip_long_line(self, pos, is_file_complete)
  pos = math.max(pos, self.searched_offset or 0)
  while true do
    local bytes, message, code = file.read(self.descriptor, CHUNK_BYTES, pos)
    if not bytes then return nil, message, code end
    local line_end = bytes:find("\n", 1, true)
    if not line_end and (#bytes > 0 or not is_file_complete) then
      pos = pos + #bytes
      self.searched_offset, self.has_partial_line = pos, true
      if #bytes == 0 then return "end" end
    else
      local line_start <const> = file.read(self.descriptor, LONG_LINE_HEAD_BYTES, self.offset)
      local failure <const> = self:describe_long_line(pos + (line_end or 1) - 1 - self.offset, line_start)
      self.searched_offset = nil
      return advance_offset(self, pos + (line_end or 0), self.lines + 1) and "failed" or "emptied", failure
    end
  end
end

-- Returns whether a file that was modified without growing has been overwritten in the middle.
local function is_overwritten(self)
  local stat <const> = file.stat_open(self.descriptor)
  if not stat or stat.size ~= self.offset or stat.changed == (self.verified_mtime or self.read_mtime) then
    return false
  end
  self.verified_mtime = stat.changed
  self:update_stat(stat)
  return not identity.verify_prefix(self, self:position())
end

--- Reads the next records into a batch. An incomplete record at the end is left for the next call.
---@param batch table
---@param parser table
---@param size integer the number of bytes per read
---@param is_last boolean no more data is expected in the file
---@param stop_offset integer? an offset at which a batch has to end
---@return "records"|"end"|"emptied"|"failed"|nil status With "failed", the second result describes the failed record.
---@return any message
---@return string? code
function Tail:read(batch, parser, size, is_last, stop_offset)
  local ok, message, code = skip_zero_bytes(self)
  if not ok then return nil, message, code end
  batch:seek(self.offset, self.lines)
  local read_offset = self.offset
  while true do
    local read_size = stop_offset and math.min(size, stop_offset - read_offset) or size
    local bytes_read = batch:read_now(self.descriptor, read_offset, read_size)
    if not bytes_read then
      bytes_read, message, code = task.shield(task.await, batch.read, batch, self.descriptor, read_offset, read_size)
    end
    if not bytes_read then return nil, message, code end
    if bytes_read == 0 and is_last and read_offset > self.offset and select(2, self:refresh_stat()) then
      if self.is_stale then return "emptied" end
      return self:read(batch, parser, size, false, stop_offset) -- The file has grown since the last stat.
    end
    read_offset = read_offset + bytes_read
    local records
    records, message, code = M.parse(batch, parser, is_last and bytes_read == 0, read_offset == stop_offset)
    if records and batch:used() > 0 then
      self.had_records = advance_offset(self, self.offset + batch:used(), batch:lines())
      return self.had_records and "records" or "emptied"
    end
    self.had_records = false
    if not self:is_intact() then return "emptied" end
    if not records then return nil, message, code end
    if read_offset - self.offset > self.settings.record_max then return skip_long_line(self, read_offset, is_last) end
    if bytes_read == 0 then -- A short read is not the end: it may have returned only the cached bytes.
      if is_overwritten(self) then return "emptied" end
      self.has_partial_line = read_offset > self.offset and not is_last
      return "end"
    end
  end
end

--- Stores the detected format, and moves the offset to the first record.
---@param detected myco.record.found
function Tail:set_format(detected)
  self.found = detected
  if self.offset < detected.begin then advance_offset(self, detected.begin, detected.lines) end
end

--- Returns the position at which the next record starts.
---@return connectors.file.position
function Tail:position()
  return {
    path = self.path, file = self.file ~= self.path and self.file or nil,
    origin = self.origin ~= self.path and self.origin or nil, device = self.device, inode = self.inode,
    born = self.born, head = self.head, tail = self.tail_hash, digest = self.digest, offset = self.offset,
    lines = self.lines, size = self.read_size, changed = self.read_mtime, since = self.since, turn = self.turn,
    former = not self.found and self.former or nil, skipped_size = self.skipped_size, gap = self.gap,
    found = self.found, content = self.content, touched = self.content and self.touched,
    is_blank = self.blank_size == self.size or nil, file_size = (self.is_compressed or self.content) and self.read_size,
    floor = not self.settings.is_whole_mode and self.floor ~= self.read_mtime and self.floor or nil,
  }
end

return M
