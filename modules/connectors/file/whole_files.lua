-- Finds files for mode = "whole". A file is read once it stops changing, and read again in full after any change.

local core <const> = require "mycorrizal.core"
local discovery <const> = require "connectors.file.discovery"
local file <const> = require "mycorrizal.io.file"
local file_tail <const> = require "connectors.file.tail"
local identity <const> = require "connectors.file.identity"
local locks <const> = require "connectors.file.locks"
local loop <const> = require "mycorrizal.io.loop"
local rotated_names <const> = require "connectors.file.rotated_names"

local M <const> = {}

local READ_CHUNK_BYTES <const> = 1 << 20

---@class connectors.file.whole_finder
---@field is_pending boolean a file is waiting for its minimum age
---@field private tracked connectors.file.tracked_files
---@field private listing connectors.file.listing
---@field private settings connectors.file.settings
---@field private log fun(level: string, message: string)
---@field private min_age number in seconds
---@field private starts_at_end boolean the files that exist at the start are skipped
---@field private missing_since table<connectors.file.slot, number>? when each file vanished; nil before the first scan
---@field private changing table<string, { size: integer, changed: number, seen_ms: number }> by device and inode
local WholeFileFinder <const> = {}
WholeFileFinder.__index = WholeFileFinder

---@param tracked connectors.file.tracked_files
---@param listing connectors.file.listing
---@param settings connectors.file.settings
---@param context table the connector's context
---@param min_age number in seconds
---@return connectors.file.whole_finder
function M.new(tracked, listing, settings, context, min_age)
  return setmetatable({
    tracked = tracked, listing = listing, settings = settings, log = context.log, min_age = min_age,
    starts_at_end = context.start == "now", changing = {}, is_pending = false,
  }, WholeFileFinder)
end

-- Returns a hash of the file as it is stored, or nil if the file cannot be read.
local function hash_file(tail)
  if not tail:open() then return nil end
  local hash = identity.EMPTY_HASH
  for offset = 0, tail.size - 1, READ_CHUNK_BYTES do
    local bytes <const> = locks.read(tail, math.min(READ_CHUNK_BYTES, tail.size - offset), offset)
    if not bytes then return nil end
    hash = core.hash(hash .. core.hash(bytes))
  end
  return hash
end

-- Returns whether a file has been unchanged for `min_age`, by its mtime or (as that may be in the future) as observed.
local function is_old_enough(self, tail, changing_files)
  local last_seen = self.changing[tail.key]
  if not last_seen or last_seen.size ~= tail.size or last_seen.changed ~= tail.changed then
    last_seen = { size = tail.size, changed = tail.changed, seen_ms = loop.now_ms() }
  end
  local age_ms <const> = math.max(loop.wall_ms() - tail.changed * 1000, loop.now_ms() - last_seen.seen_ms)
  if age_ms >= self.min_age * 1000 then return true end
  changing_files[tail.key] = last_seen
  return false
end

-- Returns the stored position of the same file (by inode or path) with the same content, if there is one.
local function find_stored_position_slot(self, tail, latest_by_path)
  local inode_slot = self.tracked.slots:find_by_file(tail.key)
  if inode_slot
      and (inode_slot.position.is_deleted or not identity.is_same_time(inode_slot.position.born, tail.born)) then
    inode_slot = nil
  end
  local position <const> = inode_slot and inode_slot.position ---@type connectors.file.position?
  local is_unchanged <const> = inode_slot and identity.is_unchanged(inode_slot, tail)
    and identity.is_same_time(inode_slot.position.touched, tail.touched)
  tail.content = is_unchanged and position and position.content or hash_file(tail)
  if position and not position.content then -- No content hash: stored in follow mode, or the file was unreadable.
    return is_unchanged and inode_slot or nil
  end
  if position and position.content == tail.content then return inode_slot end
  local path_slot <const> = latest_by_path[tail.path]
  return path_slot and tail.content and path_slot.position.content == tail.content
    and self.tracked.slots:is_free(path_slot) and not path_slot.position.is_deleted and path_slot or nil
end

local function identify_file(self, tail, latest_by_path)
  local slot <const> = find_stored_position_slot(self, tail, latest_by_path)
  if select(2, tail:refresh_stat()) then
    self.is_pending = true
    return tail:close()
  end
  -- Without its hash, a workbook that Excel has merely opened would look changed, and be delivered again.
  if not tail.content and tail.locked_since_ms then
    self.listing.unreadable.reasons[tail.path] =
      ("cannot open %s: another program has locked the file"):format(tail.file)
    return tail:close()
  end
  if not slot then
    if self.starts_at_end and tail:open() then
      tail:skip_to_end(true)
      tail.is_skipped = true
    end
    return self.tracked:add(tail)
  end
  if slot.position.is_read and not slot.from_start and tail:open() then tail.is_read = true end
  self.tracked:track_from_position(tail, slot, slot.position.digest)
  tail.read_mtime = tail.changed
end

-- Updates the files that are already tracked, and returns the listed files that are new or have changed.
local function find_unidentified_files(self)
  local tracked_files <const>, unidentified <const>, seen <const> = self.tracked, {}, {}
  for _, listed in ipairs(self.listing:find_matches()) do
    local tail <const> = tracked_files.tails[listed.key]
    seen[listed.key] = true
    if tail and not tail.is_stale and tail.touched == listed.stat.touched and not tail:update_stat(listed.stat) then
      tracked_files:update_path(tail, listed.path, listed.file)
    else
      if tail then tracked_files:remove(tail) end
      unidentified[#unidentified + 1] = file_tail.new(listed, self.settings)
    end
  end
  for key, tail in pairs(tracked_files.tails) do
    if not seen[key] and not (tail.descriptor and tail.is_queued) and not self.listing.unreadable:hides(tail.path) then
      tracked_files:remove(tail)
    end
  end
  table.sort(unidentified, discovery.is_older)
  return unidentified
end

-- Marks vanished files as deleted, so that a later file at the same path is read from its start, whatever its content.
-- Except at startup, a file must be missing for `min_age`, because editors briefly remove a file when saving it.
local function mark_vanished_files_deleted(self, listed_paths, changing_files)
  local missing_since <const>, now_ms <const> = {}, loop.now_ms()
  for _, slot in pairs(self.tracked.slots.free) do
    local position <const> = slot.position
    if not position.is_deleted and not listed_paths[position.path]
      and not changing_files[rotated_names.file_key(position.device, position.inode)]
      and not file.stat(position.path) and not self.listing.unreadable:hides(position.path) then
      missing_since[slot] = self.missing_since and (self.missing_since[slot] or now_ms) or -math.huge
      -- If the directory is missing too, the file does not count as deleted: the directory may only be unmounted.
      if now_ms - missing_since[slot] >= self.min_age * 1000
          and file.stat(rotated_names.dirname(position.path) .. "/") then
        self.tracked:mark_deleted(slot)
      end
    end
  end
  self.missing_since = missing_since
end

--- Lists the files, and detects which are new, changed or deleted.
function WholeFileFinder:scan()
  local new_tails <const>, slots <const> = find_unidentified_files(self), self.tracked.slots
  local latest_slots <const>, changing <const>, listed_paths <const> = {}, {}, {}
  for _, slot in pairs(slots.free) do
    local other_slot <const> = latest_slots[slot.position.path]
    if not other_slot or other_slot.position.turn < slot.position.turn then latest_slots[slot.position.path] = slot end
  end
  self.is_pending = false
  for _, tail in ipairs(new_tails) do
    listed_paths[tail.path] = true
    if self.starts_at_end or is_old_enough(self, tail, changing) then identify_file(self, tail, latest_slots) end
  end
  self.changing, self.starts_at_end, self.is_pending = changing, false, self.is_pending or next(changing) ~= nil
  mark_vanished_files_deleted(self, listed_paths, changing)
  for _, slot in pairs(slots.free) do
    local position <const> = slot.position
    local may_exist <const> = listed_paths[position.path] or self.listing.unreadable:hides(position.path)
    if not slot.is_retired and not (may_exist and latest_slots[position.path] == slot) then
      slots:mark_reusable(slot)
      if position.size > position.offset and not position.is_blank then
        self.log("warn", ("%s was changed or deleted before it was read to its end"):format(position.path))
      end
    end
  end
end

return M
