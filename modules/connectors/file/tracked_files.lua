-- The files that a source reads, and the queue of those that may have new records. So that older lines arrive first, a
-- log's rotated files are linked from oldest to newest. A file enters the queue only once its predecessor has been read
-- up to the size that it had when they were linked.

local file_tail <const> = require "connectors.file.tail"
local identity <const> = require "connectors.file.identity"
local merge_tables <const> = require "mycorrizal.connector.merge_tables"
local platform <const> = require "mycorrizal.io.platform"
local position_slots <const> = require "connectors.file.position_slots"

local M <const> = {}

local ALWAYS_OPEN_MAX <const> = 256 -- A source with no more files than this leaves them all open, with their parsers.

-- Returns the limit on open source files: half the descriptor limit. An open file stays readable after its deletion.
local function open_files_limit()
  return (select(2, platform.open_files()) or (2 * ALWAYS_OPEN_MAX)) // 2
end

---@class connectors.file.tracked_files
---@field tails table<string, connectors.file.tail> by device and inode
---@field count integer the number of tracked files
---@field slots connectors.file.slots
---@field private deleted connectors.file.slot[] the slots of deleted files, whose positions must be stored
---@field private renamed table<connectors.file.tail, true> rotated files whose stored position has an earlier name
---@field open_max integer the limit on open files
---@field private log fun(level: string, message: string)? logs the warning that `open_max` was reached; then set to nil
---@field private stops table<string, connectors.file.position[]> later positions that only some destinations stored
---@field private parts table<string, connectors.file.tail>
---@field private paths table<string, connectors.file.tail>
---@field private queue table<integer, connectors.file.tail>
---@field private front integer the index of the first entry of `queue`
---@field private back integer the index of the last entry of `queue`
local TrackedFiles <const> = {}
TrackedFiles.__index = TrackedFiles

---@param context table the connector's context
---@return connectors.file.tracked_files
function M.new(context)
  return setmetatable({
    tails = {}, count = 0, slots = position_slots.new(context.positions, context.stops), stops = context.stops,
    parts = {}, deleted = {}, paths = {}, queue = {}, front = 1, back = 0, open_max = open_files_limit(),
    renamed = {}, log = not context.once and context.log or nil,
  }, TrackedFiles)
end

local function unindex_paths(self, tail)
  if self.paths[tail.path] == tail then self.paths[tail.path] = nil end
  if self.paths[tail.file] == tail then self.paths[tail.file] = nil end
end

-- A rotation renames every rotated file. Storing each new name takes a batch, and if those batches preceded the log's
-- new lines, frequent rotations would leave no time for the lines. They therefore wait until the source is idle.
local function save_new_name(self, tail, former_file)
  if former_file ~= tail.origin and tail.offset > 0 and not tail.settings.is_whole_mode then
    self.renamed[tail] = true
  else
    tail.is_unsaved = true
  end
end

--- Returns a rotated file whose new name must be stored. Call it only when no file is queued.
---@return connectors.file.tail?
function TrackedFiles:take_renamed()
  for tail in pairs(self.renamed) do
    self.renamed[tail] = nil
    if not tail.predecessor and not tail.is_stale and not tail.is_unsaved then return tail end
    tail.is_unsaved = true
  end
end

--- Records a file's current path, which changes when the file is renamed.
---@param tail connectors.file.tail
---@param path string
---@param real_path string
function TrackedFiles:update_path(tail, path, real_path)
  if real_path ~= tail.file or path ~= tail.path then
    unindex_paths(self, tail)
    save_new_name(self, tail, tail.file)
    tail.path, tail.file = path, real_path
    self:enqueue(tail)
  end
  self.paths[real_path] = tail
  if not tail.is_unmatched then self.paths[path] = tail end
end

local function is_at_open_limit(self)
  local is_few <const> = self.count <= math.min(ALWAYS_OPEN_MAX, self.open_max)
  if is_few or file_tail.open_count < self.open_max then return false end
  if self.log then
    self.log("warn", ("the source can hold only %d files open, so it loses the last lines of any other file that is "
      .. "deleted before they are read. Raise the limit on open files (ulimit -n, or LimitNOFILE in systemd) to twice "
      .. "the number of files"):format(self.open_max))
    self.log = nil
  end
  return true
end

--- Closes a file if there are too many files to leave open. On Windows, only files that wait to be read stay open,
--- because a writer can neither open such a file exclusively nor rename another file over it.
---@param tail connectors.file.tail
function TrackedFiles:release_idle(tail)
  local is_in_the_way <const> = platform.is_windows and not tail.is_queued and not tail.predecessor
  tail.was_idle = is_in_the_way and tail.turn ~= nil or nil
  if tail.is_read or is_in_the_way or is_at_open_limit(self) then return tail:close() end
  if self.count > ALWAYS_OPEN_MAX then tail.parser = nil end
end

local function start_tracking(self, tail)
  self.tails[tail.key], self.parts[tail.part], self.count = tail, tail, self.count + 1
  self:update_path(tail, tail.path, tail.file)
  self:enqueue(tail)
  -- An error from open() is ignored here. The source opens the file again to read it, and reports the error then.
  if tail.is_compressed or is_at_open_limit(self) then tail:close() elseif not tail.is_read then tail:open() end
end

--- Adds a file that has no position yet.
---@param tail connectors.file.tail
function TrackedFiles:add(tail)
  tail.part, tail.turn = self.slots:allocate()
  tail.is_unsaved = true
  start_tracking(self, tail)
end

--- Starts to track a file, which continues at the stored position in `slot`.
---@param tail connectors.file.tail
---@param slot connectors.file.slot
---@param digest string? the digest of the file's bytes before that position
function TrackedFiles:track_from_position(tail, slot, digest)
  local position <const> = slot.position
  self.slots:mark_in_use(slot)
  tail.part, tail.turn, tail.floor = slot.part, position.turn, position.floor or position.changed
  if not slot.from_start then tail:resume(position, digest) end
  tail.is_unsaved = position.inode ~= tail.inode or position.digest ~= digest
    or not identity.is_same_time(position.touched, tail.touched)
  local former_file <const> = position.file or position.path
  if former_file ~= tail.file then save_new_name(self, tail, former_file) end
  -- A destination that is ahead skips batches until one ends at its position. If that is here, send an empty batch.
  for _, stop in ipairs(slot.has_stops and self.stops[slot.part] or {}) do
    if stop.turn == tail.turn and stop.offset == tail.offset then tail.is_skipped = true end
  end
  start_tracking(self, tail)
end

local function is_being_compressed(tail) return tail.is_compressed and tail.lacks_end and tail.has_partial_line end

local function unblock_next_file(self, tail)
  local successor <const> = tail.successor
  tail.successor = nil
  if not successor or successor.predecessor ~= tail then return end
  successor.predecessor = nil
  self:enqueue(successor)
end

--- Returns the nearest offset at which a batch must end, because a destination already has the records before it.
---@param tail connectors.file.tail
---@return integer?
function TrackedFiles:next_batch_boundary(tail)
  local nearest_offset
  for _, stop in ipairs(self.stops[tail.part] or {}) do
    if stop.turn == tail.turn and stop.offset > tail.offset then
      nearest_offset = math.min(nearest_offset or stop.offset, stop.offset)
    end
  end
  return nearest_offset
end

--- Stops reading a file. Returns the entry (slot) that keeps the file's read position.
---@param tail connectors.file.tail
---@return connectors.file.slot
function TrackedFiles:remove(tail)
  tail:close()
  self.tails[tail.key], self.parts[tail.part], self.count, tail.is_dropped = nil, nil, self.count - 1, true
  self.renamed[tail] = nil
  unindex_paths(self, tail)
  unblock_next_file(self, tail)
  local slot <const> = self.slots:release(tail.part, tail:position())
  slot.origin, slot.file, slot.is_stale, slot.deferrals = tail.origin, tail.file, tail.is_stale, tail.deferrals
  slot.has_stops = self:next_batch_boundary(tail) and true
  return slot
end

--- Records in the position of a slot that its file no longer exists.
---@param slot connectors.file.slot
function TrackedFiles:mark_deleted(slot)
  slot.position = merge_tables(slot.position, { is_deleted = true })
  if not slot.has_stops then self.deleted[#self.deleted + 1] = slot end
end

--- Returns a slot that mark_deleted() has changed, so that its position can be stored.
---@return connectors.file.slot?
function TrackedFiles:take_deleted()
  local slot = table.remove(self.deleted)
  while slot and not self.slots:is_free(slot) do slot = table.remove(self.deleted) end
  return slot
end

---@param part string
---@return string?
function TrackedFiles:path_of(part)
  return self.parts[part] and self.parts[part].path
end

--- Returns the total number of unread bytes.
---@return integer
function TrackedFiles:lag()
  local unread_bytes = 0
  for _, tail in pairs(self.tails) do unread_bytes = unread_bytes + tail:lag() end
  return unread_bytes
end

--- Returns the parts of the queued files and of `waiting`. Returns nil if one of them has not been started, or has a
--- newer generation that is waiting for it.
---@param waiting table<connectors.file.tail, true>[] sets of files that have unread data but are not queued
---@return string[]?
function TrackedFiles:unread_parts(waiting)
  local parts <const> = {}
  local function add(tail)
    if not tail.is_dropped and tail:lag() > 0 then
      if tail.offset == 0 then return false end
      parts[#parts + 1] = tail.part
    end
    return tail.is_dropped or not tail.successor
  end
  for i = self.front, self.back do
    if not add(self.queue[i]) then return nil end
  end
  for _, tails in ipairs(waiting) do
    for tail in pairs(tails) do
      if not add(tail) then return nil end
    end
  end
  return parts
end

--- Returns the offset up to which the file `part` can be read now. Returns math.huge if unknown, or nil if it is gone.
---@param part string
---@return number?
function TrackedFiles:readable_end_offset(part)
  local tail <const>, slot <const> = self.parts[part], self.slots.free[part]
  if not tail then return slot and not slot.is_retired and math.huge or nil end
  if tail.is_stale or tail.is_compressed and not tail.is_read then return math.huge end
  return tail.offset + (tail.has_partial_line and not tail.is_queued and 0 or tail:lag())
end

function TrackedFiles:close()
  for _, tail in pairs(self.tails) do tail:close() end
end

--- Queues a file that may have new data, unless it is waiting for an older file of the same log.
---@param tail connectors.file.tail
function TrackedFiles:enqueue(tail)
  if tail.is_queued or tail.predecessor or tail.is_dropped then return end
  self.back, tail.is_queued = self.back + 1, true
  self.queue[self.back] = tail
end

---@param path string
function TrackedFiles:enqueue_path(path)
  if self.paths[path] then self:enqueue(self.paths[path]) end
end

--- Makes each of a log's files wait until the one before it has been read, so that older lines are delivered first.
---@param tails connectors.file.tail[] the oldest first
function TrackedFiles:order_rotated_files(tails)
  local previous_tail
  for i, tail in ipairs(tails) do
    -- Queue open files and the newest one too, as lines that the source has not noticed yet may be appended to them.
    local may_grow <const> = tail.descriptor or is_being_compressed(tail) or i == #tails and not tail.is_compressed
    if tail.is_queued or tail.predecessor or tail.successor or may_grow then
      tail.predecessor, tail.successor, tail.handover_offset = previous_tail, nil, tail.size
      if previous_tail then previous_tail.successor = tail else self:enqueue(tail) end
      previous_tail = tail
    end
  end
end

--- Removes the first file from the queue. Its successor in a rotated log stays blocked until that file is read.
---@return connectors.file.tail
function TrackedFiles:pop_queued()
  local tail <const> = self.queue[self.front]
  self.queue[self.front], self.front, tail.is_queued = nil, self.front + 1, false
  return tail
end

--- Returns the file that is read next.
---@return connectors.file.tail?
function TrackedFiles:peek_queued()
  local tail = self.queue[self.front]
  while tail and (tail.is_dropped or tail.predecessor) do
    self:pop_queued()
    tail = self.queue[self.front]
  end
  return tail
end

--- Dequeues the first file, which has no more data for now, and queues the next newer file of the same rotated log.
--- That file continues to wait while a compressor is still writing this one.
function TrackedFiles:dequeue_exhausted()
  local tail <const> = self:pop_queued()
  if not is_being_compressed(tail) then unblock_next_file(self, tail) end
  self:release_idle(tail)
end

function TrackedFiles:requeue_first()
  local tail <const> = self:pop_queued()
  if tail.successor and not tail.is_compressed and tail.offset >= tail.handover_offset and not tail.is_unsaved then
    unblock_next_file(self, tail)
  end
  self:enqueue(tail)
  if not tail.is_compressed then self:release_idle(tail) end
end

return M
