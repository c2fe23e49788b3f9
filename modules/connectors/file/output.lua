-- One open output file: its identity on disk, and the size up to which its content is valid. Consecutive large batches
-- are written in bulk, bypassing the page cache. Small batches are written immediately.

local core <const> = require "mycorrizal.core"
local file <const> = require "mycorrizal.io.file"
local identity <const> = require "connectors.file.identity"
local loop <const> = require "mycorrizal.io.loop"
local record <const> = require "mycorrizal.record"
local task <const> = require "mycorrizal.task"

local M <const> = {}

local LARGE_BATCH_BYTES <const> = 1 << 18 -- the encoded size from which a batch counts as large
local SLOW_WRITE_MS <const> = 50 -- A write that takes longer than this has waited for the disk.
local THREADED_WRITES_AFTER_SLOW_WRITE <const> = 10 -- The number of writes that use the thread pool after a slow write.
local BULK_WRITER_BLOCK_BYTES <const> = 4096 -- The bulk writer may hold back a last partial block of this size.

---@class connectors.file.output
---@field path string The path at which the file was opened.
---@field began integer When the file was started, in seconds since 1970.
---@field size integer The number of valid bytes.
---@field device integer
---@field inode integer
---@field born number? When the file was created.
---@field entry string? The ID of the file's entry in the recovery journal (output_journal.lua).
---@field confirmed integer Up to this offset, records are known to have been written before any external rotation.
---@field change "moved"|"deleted"|"truncated"|nil What another program did to the file.
---@field private batch_start integer The offset at which the latest batch starts.
---@field private descriptor integer
---@field private sync_error string?
---@field private bulk myco.record.bulk? The writer that bypasses the page cache. It is used while batches are large.
---@field private was_large boolean?
---@field private threaded_writes integer How many more writes use the thread pool.
---@field private is_torn boolean? A failed write has left bytes after `size`.
local Output <const> = {}
Output.__index = Output

--- Opens or creates a file for appending.
---@param path string
---@param start_time integer
---@return connectors.file.output?
---@return string? message
---@return string? code
function M.open(path, start_time)
  local descriptor, message, code = file.open(path, "a+")
  if not descriptor then return nil, message, code end
  local stat <const>, stat_error, stat_code = file.stat_open(descriptor)
  if not stat then
    file.close(descriptor)
    return nil, ("%s: %s"):format(path, stat_error), stat_code
  end
  local self = {
    path = path, began = start_time, size = stat.size, device = stat.dev, inode = stat.ino, descriptor = descriptor,
    born = stat.born, confirmed = stat.size, batch_start = stat.size, threaded_writes = 0,
  }
  return (setmetatable(self, Output))
end

local function format_write_error(self, message, code)
  return nil, ("%s: %s"):format(self.path, code == "ENOSPC" and "the disk is full" or message), code
end

-- Writes on the event loop, which is usually fast. After a slow write, the next writes use the thread pool.
local function write_buffered(self, records, writer, write_in_thread)
  if self.threaded_writes > 0 then
    self.threaded_writes = self.threaded_writes - 1
    return write_in_thread(records, self.descriptor, writer)
  end
  local start_ms = loop.now_ms()
  local written_bytes, message, code = records:write_now(self.descriptor, writer)
  if loop.now_ms() - start_ms > SLOW_WRITE_MS then self.threaded_writes = THREADED_WRITES_AFTER_SLOW_WRITE end
  return written_bytes, message, code
end

local function await_batch_write(batch, descriptor, writer)
  return task.await(batch.write_fd, batch, descriptor, writer)
end

local function append_bytes(descriptor, bytes)
  local ok, message, code = file.append(descriptor, bytes)
  return ok and #bytes, message, code
end

local function await_buffer_write(buffer, descriptor) return append_bytes(descriptor, buffer:text()) end

-- Calls `write` to append to the file. If that fails, truncates the file to remove the partial write.
local function append_or_roll_back(self, write)
  if self.is_torn then
    local ok, message, code = file.truncate(self.descriptor, self.size)
    if not ok then return nil, message, code end
    self.is_torn = false
  end
  local written_bytes, message, code = write()
  if written_bytes then return written_bytes end
  self.is_torn = not file.truncate(self.descriptor, self.size)
  return nil, message, code
end

-- Waits until the bulk writer has written everything except its last partial block.
local function wait_for_bulk_writer(self)
  if self.bulk:is_ready() then return true end
  return task.await(self.bulk.wait, self.bulk)
end

-- Writes everything that the bulk writer holds. Closes the bulk writer if the last batch was small.
local function flush_bulk_writer(self)
  if not self.bulk then return true end
  local ok, message, code = wait_for_bulk_writer(self)
  if not ok then return nil, message, code end
  self.bulk:finish()
  ok, message, code = wait_for_bulk_writer(self)
  if not ok then return nil, message, code end
  if self.was_large then return true end
  self.bulk:close()
  self.bulk = nil
  return true
end

local function write_batch(self, batch, writer)
  local ok, message, code
  if not self.was_large then
    ok, message, code = flush_bulk_writer(self)
    if not ok then return nil, message, code end
    return append_or_roll_back(self, function() return write_buffered(self, batch, writer, await_batch_write) end)
  end
  if not self.bulk then self.bulk, message, code = record.bulk(self.descriptor, self.size) end
  if not self.bulk then return nil, message, code end
  ok, message, code = wait_for_bulk_writer(self)
  if not ok then return nil, message, code end
  return batch:write_bulk(self.bulk, writer)
end

--- Appends the records of a batch. After an error, none of them remain in the file.
---@param batch myco.record.batch
---@param writer myco.record.writer?
---@return true?
---@return string? message
---@return string? code
function Output:write(batch, writer)
  local written_bytes, message, code = write_batch(self, batch, writer)
  if not written_bytes then return format_write_error(self, message, code) end
  self.batch_start, self.size, self.was_large = self.size, self.size + written_bytes, written_bytes >= LARGE_BATCH_BYTES
  return true
end

--- Appends bytes. After an error, none of them remain in the file.
---@param bytes string|myco.parquet_spool.buffer
---@return true?
---@return string? message
---@return string? code
function Output:add(bytes)
  local written_bytes, message, code = append_or_roll_back(self, function()
    if type(bytes) == "string" then return append_bytes(self.descriptor, bytes) end
    return write_buffered(self, bytes, nil, await_buffer_write)
  end)
  if not written_bytes then return format_write_error(self, message, code) end
  self.size = self.size + written_bytes
  return true
end

--- Adds a line break if the file's last line has none, so that the next record starts on its own line.
---@return true?
---@return string? message
---@return string? code
function Output:end_line()
  if self.size == 0 then return true end
  local last_byte <const>, message, code = file.read(self.descriptor, 1, self.size - 1)
  if not last_byte then return nil, message, code end
  if last_byte == "\n" then return true end
  return self:add "\n"
end

---@param size integer
---@return true?
---@return string? message
---@return string? code
function Output:truncate(size)
  local ok, message, code = file.truncate(self.descriptor, size)
  if not ok then return nil, message, code end
  self.size, self.confirmed = size, math.min(size, self.confirmed)
  return true
end

---@class connectors.file.mark The identity and the valid size of an output file, as stored in a checkpoint.
---@field path string
---@field began integer When the file was started, in seconds since 1970.
---@field device integer
---@field inode integer
---@field offset integer
---@field head string The hash of the file's first bytes.
---@field tail string The hash of the bytes just before `offset`.
---@field born number? When the file was created.
---@field entry string? The ID of the file's entry in the journal.

--- Syncs the file to disk, and returns its identity, size and hashes, to find and verify it after a crash.
---@return connectors.file.mark?
---@return string? message
---@return string? code
function Output:sync()
  local ok, message, code = flush_bulk_writer(self)
  if not ok then return format_write_error(self, message, code) end
  -- The kernel reports lost writes only once, so a later sync would succeed without them.
  self.sync_error = self.sync_error or select(2, file.sync(self.descriptor))
  if self.sync_error then -- With the whole path in the message, templated_destination.lua would only fail records.
    return nil, ("%s: %s. Check the disk, and restart the workflow, which then writes the latest records again")
      :format(self.path:match "[^/]*$", self.sync_error), "EINVAL"
  end
  local window_size = math.min(self.size, identity.WINDOW_BYTES)
  local head_bytes = window_size == 0 and "" or file.read(self.descriptor, window_size, 0)
  local tail_bytes = window_size == 0 and "" or file.read(self.descriptor, window_size, self.size - window_size)
  if not head_bytes or not tail_bytes then return nil, self.path .. " cannot be read", "EIO" end
  return {
    path = self.path, began = self.began, device = self.device, inode = self.inode, offset = self.size,
    head = core.hash(head_bytes), tail = core.hash(tail_bytes), born = self.born, entry = self.entry,
  }
end

--- Returns whether this is the file that a checkpoint describes, and still has the content up to the stored offset.
---@param mark connectors.file.mark
---@return boolean
function Output:matches_mark(mark)
  if self.device ~= mark.device or self.inode ~= mark.inode or self.size < mark.offset then return false end
  if not identity.is_same_time(self.born, mark.born) then return false end
  return (identity.matches_hashes(mark, function(size, offset) return (file.read(self.descriptor, size, offset)) end))
end

--- Returns whether another program has appended to the file since it was opened. Call it only after sync().
---@return boolean
function Output:has_other_writer()
  local stat <const> = not self.is_torn and file.stat_open(self.descriptor)
  return stat and stat.size > self.size or false
end

---@return boolean
function Output:is_at_path()
  local stat = file.stat(self.path)
  return stat ~= nil and stat.ino == self.inode and stat.dev == self.device
end

--- Checks that no other program has moved, deleted or truncated the file. If one has, sets `change`.
---@return true?
---@return string? message
---@return string? code
function Output:detect_rotation()
  if self.change then return true end
  if self.bulk then
    local ok <const>, message, code = wait_for_bulk_writer(self)
    if not ok then return format_write_error(self, message, code) end
  end
  local stat = file.stat(self.path)
  if not stat or stat.ino ~= self.inode or stat.dev ~= self.device then
    stat = assert(file.stat_open(self.descriptor))
    self.change = stat.links == 0 and "deleted" or "moved"
  elseif stat.size >= self.size then
    self.confirmed = self.size
  elseif self.bulk and stat.size > self.size - BULK_WRITER_BLOCK_BYTES then
    self.confirmed = math.max(self.confirmed, self.batch_start)
  else
    self.change = "truncated"
  end
  return true
end

--- Checks whether the file was rotated. With a bulk writer, that is left to the next call of detect_rotation().
function Output:check_after_write()
  if not self.bulk then self:detect_rotation() end
end

--- Cuts the bytes after offset `confirmed` from a file that another program has rotated, and returns them for the next
--- file. They must move because that program may have finished reading the file before they were written.
---@return string? bytes
---@return string? message
---@return string? code
function Output:take_unconfirmed_bytes()
  local ok, message, code = flush_bulk_writer(self)
  if not ok then return format_write_error(self, message, code) end
  local file_size <const> = assert(file.stat_open(self.descriptor)).size
  local unconfirmed_bytes <const> = self.size - self.confirmed
  -- If the file was truncated, it holds only our later writes, unless it is larger: then another program wrote it.
  local is_truncated <const> = file_size < self.size
  local read_offset <const> = is_truncated and 0 or self.confirmed
  local read_size <const> = not is_truncated and unconfirmed_bytes or file_size <= unconfirmed_bytes and file_size or 0
  local unconfirmed_data = "" ---@type string?
  if read_size > 0 then
    unconfirmed_data, message, code = file.read(self.descriptor, read_size, read_offset)
    if unconfirmed_data then ok, message, code = file.truncate(self.descriptor, read_offset) end
    if not unconfirmed_data or not ok then return format_write_error(self, message, code) end
    -- Another program truncated the file and cut off the start of the first line, so drop that line.
    if read_size < unconfirmed_bytes then unconfirmed_data = unconfirmed_data:match "\n(.*)" or "" end
  end
  self.size = self.confirmed
  return unconfirmed_data
end

function Output:close()
  if self.bulk then self.bulk:close() end
  self.bulk = nil
  if self.descriptor then file.close(self.descriptor) end
  self.descriptor = nil
end

Output.__close = Output.close

return M
