-- Identifies the new files of one log after a rotation. A file continues a position only if its content matches and
-- rotation can have moved that content to its name, because unrelated files often begin with the same banner or header.
--
--     1. It has the inode and the content of a position.          It continues there (rename).
--     2. It is a copy of a file that still has that content.      It is ignored for as long as that holds.
--     3. It has the content of a position whose file is gone.     It continues there (compression, copytruncate).
--     4. It is a copy that ends before such a position.           All of it has been read already.
--     5. It matches the patterns, or is a generation that was written after the latest position.   It is new.

local copytruncate_detection <const> = require "connectors.file.copytruncate_detection"
local core <const> = require "mycorrizal.core"
local identity <const> = require "connectors.file.identity"
local inode_matching <const> = require "connectors.file.inode_matching"
local input_format <const> = require "connectors.file.input_format"
local missing_generations <const> = require "connectors.file.missing_generations"
local rotated_names <const> = require "connectors.file.rotated_names"
local snapshot <const> = require "connectors.file.snapshot"
local task <const> = require "mycorrizal.task"

local M <const> = {}

local basename <const> = rotated_names.basename

local WINDOW_BYTES <const> = identity.WINDOW_BYTES
local FILES_PER_YIELD <const> = 500 -- the number of files to compare before other tasks may run
local SLOTS_TO_INDEX_MIN <const> = 16 -- A log with this many stored positions or more gets a hash index of them.
local LISTING_RETRIES <const> = 5 -- maximum rescans because a file vanished while the directory was being listed
local COPY_WINDOW_SECONDS <const> = 60 -- the longest expected time between a copy and the truncation of its original

---@class connectors.file.family A log and its generations (rotated files).
---@field origin string the real path of the current file
---@field name string the last component of `origin`
---@field path string? the path under which the current file matches the patterns
---@field tails connectors.file.tail[] the files that are being read
---@field slots connectors.file.slot[] the stored positions for which no file has been found
---@field unidentified connectors.file.tail[] the files without a position
---@field dirs table<string, true> directories in which any file that is named like a rotated file belongs to this log
---@field has_gap boolean? a rotated file, or a directory of rotated files, cannot be read
---@field refilled table<connectors.file.tail, true> copies whose lines were written again after the log was truncated

---@class connectors.file.ignore_reason Why a file is not read. It is valid until the file changes.
---@field size integer
---@field changed number the file's modification time
---@field original connectors.file.tail? the file that it is a copy of
---@field length integer? the length of the content that it shares with that file

local function name_relation(family, path) return rotated_names.relation(basename(path), family.name) end

-- Returns whether a file such as worker-2.log may be another process's log. Equal first lines then prove no rotation.
local function may_be_other_log(family, tail)
  local name <const> = basename(tail.file)
  return rotated_names.may_be_instance(name, family.name)
    and (tail.is_unmatched or rotated_names.uncompressed_name(name) == name)
end

-- If a file has all the content of a deleted file that is still open, resumes it at the deleted file's position.
local function resume_from_deleted(tracked, family, tail, deleted_tails)
  for _, deleted_tail in ipairs(deleted_tails) do
    if not deleted_tail.is_dropped and deleted_tail.size > 0
      and rotated_names.may_rotate_to(basename(deleted_tail.file), basename(tail.file), family.name)
      and (deleted_tail.size >= WINDOW_BYTES or not may_be_other_log(family, tail)
        and not (tail.is_unmatched and name_relation(family, tail.file) == "numbered")) then
      local prefix_digest <const> = identity.verify_prefix(tail, deleted_tail:position())
      if prefix_digest and (deleted_tail.is_compressed
          or tail:bytes_before(deleted_tail.size) == deleted_tail:bytes_before(deleted_tail.size)) then
        tracked:track_from_position(tail, tracked:remove(deleted_tail), prefix_digest)
        return true
      end
    end
  end
  return false
end

local function may_match_position(family, tail, slot, latest)
  local position <const>, name <const> = slot.position, basename(tail.file)
  if position.offset == 0 or not rotated_names.may_rotate_to(basename(slot.file), name, family.name) then
    return false
  end
  if tail.file == family.origin then return slot == latest end
  if position.offset < WINDOW_BYTES and slot.file ~= tail.file and may_be_other_log(family, tail) then return false end
  if not tail.is_unmatched then return true end
  -- Compare times, as an older rotated file may start with the same text. Some compressors round the mtime down.
  -- logrotate gives a compressed copy the mtime of the log, which is earlier than that of the copy itself.
  local is_compressed_copy <const> = slot.file ~= family.origin and not position.file_size
    and rotated_names.uncompressed_name(name) ~= name and position.offset >= WINDOW_BYTES
  local slack_seconds <const> = (position.size > position.offset or is_compressed_copy) and COPY_WINDOW_SECONDS
    or tail.changed % 1 == 0 and 1 or 0
  return not identity.is_earlier(tail.changed + slack_seconds, position.changed)
end

-- Orders stored positions by descending offset, so that a file is first compared with the longest known content.
local function has_greater_offset(a, b)
  if a.position.offset ~= b.position.offset then return a.position.offset > b.position.offset end
  return a.position.turn > b.position.turn
end

-- Returns a function that lists the stored positions whose hash may match a file's first bytes, highest offset first.
local function index_by_head_hash(slots)
  table.sort(slots, has_greater_offset)
  if #slots < SLOTS_TO_INDEX_MIN then return function() return slots end end
  local index <const> = {}
  for _, slot in ipairs(slots) do
    local head_size <const>, head_hash <const> = math.min(slot.position.offset, WINDOW_BYTES), slot.position.head
    index[head_size] = index[head_size] or {}
    index[head_size][head_hash] = index[head_size][head_hash] or {}
    table.insert(index[head_size][head_hash], slot)
  end
  return function(tail)
    local head_bytes <const>, candidates <const> = tail:read_bytes(WINDOW_BYTES, 0) or "", {}
    for size, by_hash in pairs(index) do
      local same_head_slots <const> = size > 0 and size <= #head_bytes and by_hash[core.hash(head_bytes:sub(1, size))]
      if same_head_slots then table.move(same_head_slots, 1, #same_head_slots, #candidates + 1, candidates) end
    end
    table.sort(candidates, has_greater_offset)
    return candidates
  end
end

local function resume_by_content(tracked, family, tail, latest, slots)
  local inode_slot <const> = inode_matching.possible_slot(tracked, tail)
  for _, slot in ipairs(slots) do
    if inode_slot and slot.position.offset <= inode_slot.position.offset then break end
    local prefix_digest <const> = tracked.slots:is_free(slot) and may_match_position(family, tail, slot, latest)
      and identity.verify_prefix(tail, slot.position)
    if prefix_digest then
      tracked:track_from_position(tail, slot, prefix_digest)
      return true
    end
  end
  if inode_slot then tracked:track_from_position(tail, inode_slot, tail.inode_match.digest) end
  return inode_slot ~= nil
end

-- Returns whether a file is a copytruncate copy of a log whose lines the source has all read from the original.
local function is_already_read_copy(tracked, family, tail, truncated_slots)
  for _, slot in ipairs(truncated_slots) do
    local position <const> = slot.position
    if tracked.slots:is_free(slot) and not slot.from_start and position.offset > 0
      and not identity.is_earlier(position.changed, tail.changed)
      and not identity.is_earlier(tail.changed, position.born or 0) then
      local head_bytes <const> = tail:read_bytes(WINDOW_BYTES, 0)
      local has_same_head <const> = head_bytes
        and (#head_bytes == WINDOW_BYTES and core.hash(head_bytes) == position.head
        or #head_bytes < WINDOW_BYTES and name_relation(family, tail.file) == "generation")
      if has_same_head and tail:read_bytes(1, position.offset - 1) == "" then
        if not slot.is_retired then tracked.slots:mark_reusable(slot) end
        return true
      end
    end
  end
  return false
end

-- Returns a log's newest file or position, the time after which rotated files are unread, and the file's creation time.
local function find_newest_file(tracked, family)
  local latest_file, latest_sequence, unread_after, created = nil, 0, math.huge, nil
  local oldest_unread_mtime, mtime, gap = math.huge, 0, nil
  for _, tail in ipairs(family.tails) do
    if tail.turn > latest_sequence then
      latest_file, latest_sequence, unread_after = tail, tail.turn, tail.floor or tail.changed
      created, mtime, gap = tail.born, tail.changed, tail.gap
    end
  end
  for _, slot in ipairs(family.slots) do
    local position <const> = slot.position
    if position.turn > latest_sequence then
      latest_file, latest_sequence, unread_after = slot, position.turn, position.floor or position.changed
      created, mtime, gap = position.born, position.changed, position.gap
    end
    -- An unread file has no hash to recognise it by. Lower the cutoff time, so it is still read after a rotation.
    if position.offset == 0 and position.size > 0 and not slot.is_retired and tracked.slots:is_free(slot) then
      oldest_unread_mtime = math.min(oldest_unread_mtime, position.changed - 0.001)
    end
  end
  if gap then return latest_file, math.min(unread_after, oldest_unread_mtime, gap), nil end
  -- Ignore a creation time that is after the last write. Compression causes this, and it would misorder the files.
  local is_creation_valid <const> = created ~= nil and not identity.is_earlier(mtime, created)
  return latest_file, math.min(unread_after, oldest_unread_mtime),
    oldest_unread_mtime == math.huge and is_creation_valid and created or nil
end

-- Returns the name patterns (digits replaced by 0) of a log's known files, and its newest rotated file.
local function find_naming_schemes(family)
  local naming_schemes <const>, newest = {}, nil
  for _, slot in ipairs(family.slots) do naming_schemes[rotated_names.naming_scheme(slot.file)] = true end
  for _, tail in ipairs(family.tails) do
    naming_schemes[rotated_names.naming_scheme(tail.file)] = true
    if not tail.is_dropped and tail.file ~= family.origin and (not newest or tail.turn > newest.turn) then
      newest = tail
    end
  end
  return naming_schemes, newest
end

local function is_rotated_file(family, tail, history)
  local relation <const> = name_relation(family, tail.file)
  return tail.inode_match
    or relation == "generation" and (family.dirs[rotated_names.dirname(tail.file)] or history.is_unread)
    or relation and relation ~= "renamed" and history.schemes[rotated_names.naming_scheme(tail.file)]
end

local function is_new_file(family, tail, history)
  if family.refilled[tail] then return true end -- Check this before the times: compression can keep an old mtime.
  if tail.inode_match and identity.is_earlier(tail.inode_match.slot.position.changed, tail.changed) then return true end
  if tail.born and identity.is_earlier(tail.born, history.created or 0) then return false end
  if not identity.is_same_time(tail.changed, history.unread_after) then return tail.changed > history.unread_after end
  return history.newest ~= nil
    and rotated_names.is_older(basename(history.newest.file), basename(tail.file), family.name)
end

local function sort_by_age(family, tails)
  local is_log_active <const> = not rotated_names.is_superseded(family.origin, tails)
  table.sort(tails, function(a, b)
    if is_log_active and (a.file == family.origin) ~= (b.file == family.origin) then return b.file == family.origin end
    if a.changed ~= b.changed and not a.settings.has_dated_names then return a.changed < b.changed end
    local name_a <const>, name_b <const> = basename(a.file), basename(b.file)
    if rotated_names.is_older(name_a, name_b, family.name) then return true end
    return not rotated_names.is_older(name_b, name_a, family.name) and a.file < b.file
  end)
end

-- Resumes files whose content matches a stored position, ignoring copies. Returns the other files and the current one.
local function resume_files_by_content(finder, family, latest)
  local tracked_files <const> = finder.tracked
  local tails_by_path <const>, possible_originals <const>, deleted_tails <const>, remaining <const> = {}, {}, {}, {}
  local find_candidate_slots <const>, files_at_log_path <const> = index_by_head_hash(family.slots), {}
  local current
  for _, list in ipairs { family.tails, family.unidentified } do
    for _, tail in ipairs(list) do
      local is_deleted <const> = tail:is_deleted()
      if is_deleted and tail.turn then deleted_tails[#deleted_tails + 1] = tail end
      if not is_deleted then tails_by_path[tail.file] = tail end
      if tail.file == family.origin and not is_deleted and not (current and tail.is_unmatched) then current = tail end
      if tail.file == family.origin then files_at_log_path[#files_at_log_path + 1] = tail end
      if tail.file == family.origin or is_deleted or name_relation(family, tail.file) == "renamed" then
        possible_originals[#possible_originals + 1] = tail
      end
    end
  end
  for i, tail in ipairs(family.unidentified) do
    if i % FILES_PER_YIELD == 0 then task.yield() end
    local is_empty <const> = tail.size == 0 and tail ~= current
    local is_resumed = not is_empty and resume_from_deleted(tracked_files, family, tail, deleted_tails)
    local original_file, read_length
    if not is_resumed and not is_empty and not inode_matching.possible_slot(tracked_files, tail) then
      local is_renamed <const> = name_relation(family, tail.file) == "renamed"
      original_file, read_length = copytruncate_detection.find_original(finder, family, tail, tails_by_path,
        is_renamed and files_at_log_path or possible_originals)
    end
    if is_empty or read_length then
      finder:ignore_until_changed(tail, original_file, read_length)
    elseif original_file then
      finder.pending_copies[family.origin] = true -- The next scan compares the copy again.
    elseif not is_resumed then
      is_resumed = resume_by_content(tracked_files, family, tail, latest, find_candidate_slots(tail))
      if not is_resumed then remaining[#remaining + 1] = tail end
    end
    if is_resumed then family.tails[#family.tails + 1] = tail elseif tail ~= current then tail:close() end
  end
  return remaining, current
end

-- Warns about a file that is skipped although it may be a rotated file of the log.
local function warn_of_skipped_file(finder, family, tail, history)
  local name <const> = basename(tail.file)
  if history.unread_after == math.huge then
    if finder.starts_at_end or not is_rotated_file(family, tail, history) then return end
    finder:warn(nil, ("rotated files such as %s are not read, because they were rotated before the workflow first "
      .. "found a file. To read them, use a path such as %s*"):format(tail.file, family.name))
  elseif is_new_file(family, tail, history) and name_relation(family, tail.file) ~= "renamed"
    and (history.is_rotated or rotated_names.uncompressed_name(name) ~= name
        or name_relation(family, tail.file) == "stamped") then
    finder:warn(tail, ("%s is not read, because its name does not prove that it is a rotated file of %s. If it is "
      .. "one, add a pattern for it to path"):format(tail.file, family.origin))
  end
end

-- Returns whether a file may hold the unread remainder of a file that has vanished.
local function may_hold_unread_remainder(tracked, family, tail)
  for _, slot in ipairs(family.slots) do
    if tracked.slots:is_free(slot) and not slot.is_retired and slot.position.size > slot.position.offset
      and may_match_position(family, tail, slot) then return true end
  end
  return false
end

-- Handles files that match no stored position: skips copies of files already read, and starts to read the others.
local function add_new_files(finder, family, remaining, current, history)
  local truncated_slots <const>, has_new_generation = {}, false
  for _, slot in ipairs(current and family.slots or {}) do
    if slot.position.inode == current.inode then truncated_slots[#truncated_slots + 1] = slot end
  end
  for _, tail in ipairs(remaining) do
    local ignore_reason <const> = finder:ignore_reason(tail)
    local is_read <const> = ignore_reason and ignore_reason.original
      or tail ~= current and is_already_read_copy(finder.tracked, family, tail, truncated_slots)
    local is_new <const> = not is_read and is_rotated_file(family, tail, history) and is_new_file(family, tail, history)
    if not is_read and not has_new_generation and inode_matching.resume_in_order(finder.tracked, family, tail) then
      family.tails[#family.tails + 1] = tail
    elseif tail.is_unmatched and not is_new then
      if not is_read then warn_of_skipped_file(finder, family, tail, history) end
      if not (may_hold_unread_remainder(finder.tracked, family, tail)
        and missing_generations.defer_if_unreadable(finder, family, tail)) then
        finder:ignore_until_changed(tail)
      end
      tail:close()
    elseif is_read or tail == current or history.unread_after == math.huge
        or not missing_generations.defer_if_unreadable(finder, family, tail) then
      if tail.is_unmatched then
        finder.log("info", ("%s was rotated before the workflow read it; reading the rotated file now"):format(
          tail.file))
      end
      finder:start_reading(tail, is_read and true)
      family.tails[#family.tails + 1] = tail
      has_new_generation = has_new_generation or tail ~= current or tail.inode_match ~= nil
    end
  end
  missing_generations.record_unreadable_gap(finder.tracked, family, history.unread_after)
  if not family.has_gap then missing_generations.report_lost_files(finder, family, has_new_generation) end
end

--- Matches a log's remaining files to stored positions. Call it after trying inode_matching.resume() on each file.
---@param finder connectors.file.finder
---@param family connectors.file.family
---@return boolean is_done false: a rotation is in progress, and the files must be listed again
function M.match_rotated_files(finder, family)
  local tracked_files <const> = finder.tracked
  local latest_file <const>, unread_after, created = find_newest_file(tracked_files, family)
  -- If nothing of this log has been read, there is no content to recognise its rotated files by, so use their names.
  local nothing_read = latest_file ~= nil and (latest_file.offset or latest_file.position.offset) == 0
  if not latest_file and not finder.is_first_run then unread_after, nothing_read = tracked_files.slots.horizon, true end
  sort_by_age(family, family.unidentified)
  local unmatched_tails <const>, current = resume_files_by_content(finder, family, latest_file)
  local is_settled <const> = snapshot.is_valid(family)
    and not (finder.listing.is_unstable and finder.retries < LISTING_RETRIES)
  if is_settled then
    local schemes <const>, newest = find_naming_schemes(family)
    add_new_files(finder, family, unmatched_tails, current, {
      unread_after = unread_after, created = created, schemes = schemes, newest = newest, is_unread = nothing_read,
      is_rotated = current ~= nil and not current.turn,
    })
    input_format.inherit_format(family, current)
  end
  for _, tail in ipairs(family.unidentified) do
    if not tail.turn or tail.is_dropped then tail:close() end
  end
  local ordered_tails <const> = {}
  for _, tail in ipairs(family.tails) do
    if not tail.is_dropped then
      ordered_tails[#ordered_tails + 1] = tail
      if not tail.is_queued or not tail.is_compressed then tracked_files:release_idle(tail) end
    end
  end
  if rotated_names.is_superseded(family.origin, ordered_tails) then current = nil end
  table.sort(ordered_tails, function(a, b)
    if (a == current) ~= (b == current) then return b == current end
    return a.turn < b.turn
  end)
  if ordered_tails[2] then tracked_files:order_rotated_files(ordered_tails) end
  return is_settled
end

return M
