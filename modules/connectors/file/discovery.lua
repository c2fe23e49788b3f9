-- Scans for the files of a source in follow mode. log_families.lua groups each log with its rotated files
-- ("generations"), and rotation_matching.lua then finds the stored position that each new file of a group continues.

local copytruncate_detection <const> = require "connectors.file.copytruncate_detection"
local file <const> = require "mycorrizal.io.file"
local file_tail <const> = require "connectors.file.tail"
local identity <const> = require "connectors.file.identity"
local inode_matching <const> = require "connectors.file.inode_matching"
local link_targets <const> = require "connectors.file.link_targets"
local log_families <const> = require "connectors.file.log_families"
local loop <const> = require "mycorrizal.io.loop"
local rotation_matching <const> = require "connectors.file.rotation_matching"
local rotated_names <const> = require "connectors.file.rotated_names"
local shifting_files <const> = require "connectors.file.shifting_files"
local snapshot <const> = require "connectors.file.snapshot"
local task <const> = require "mycorrizal.task"

local M <const> = {}

local basename <const>, dirname <const> = rotated_names.basename, rotated_names.dirname

local ROTATED_IDLE_CLOSE_MS <const> = 60000 -- how long a rotated file stays open, in case programs still write to it
local LOGS_PER_YIELD <const> = 500 -- the number of logs to scan before other tasks may run
local RETRIES_BEFORE_WARNING <const> = 20 -- the number of consecutive scans that may meet a rotation in progress
local WARNED_FILES_MAX <const> = 10000 -- the number of files for which a warning is remembered

---@class connectors.file.finder
---@field tracked connectors.file.tracked_files
---@field listing connectors.file.listing
---@field log fun(level: string, message: string)
---@field retries integer the number of consecutive scans that met a rotation in progress
---@field busy_logs table<string, true> real paths of the logs that were rotated during the last scan
---@field is_pending boolean a rotation was in progress, so the input is not complete until another scan
---@field is_starting boolean no scan has been completed yet
---@field is_first_run boolean no scan has been completed yet, and there are no stored positions
---@field pending_copies table<string, true> real paths of logs whose rotated copy the next scan must compare again
---@field private settings connectors.file.settings
---@field private warned table<string, true> the files that have had a warning, by device, inode and creation time
---@field private warned_count integer
---@field private rotated_to string[]
---@field starts_at_end boolean files that already exist are read from their end (`--from now`)
---@field private ignored table<string, connectors.file.ignore_reason> the ignored files, by device and inode
---@field private previously_ignored table<string, connectors.file.ignore_reason> the same, from the previous scan
local LogFileFinder <const> = {}
LogFileFinder.__index = LogFileFinder

---@param tracked connectors.file.tracked_files receives the files that are found
---@param listing connectors.file.listing
---@param settings connectors.file.settings
---@param context table the connector's context
---@param rotated_to string[] absolute paths of directories
---@return connectors.file.finder
function M.new(tracked, listing, settings, context, rotated_to)
  return setmetatable({
    tracked = tracked, listing = listing, settings = settings, rotated_to = rotated_to, log = context.log, retries = 0,
    starts_at_end = context.start == "now", is_starting = true, is_pending = false, pending_copies = {}, ignored = {},
    previously_ignored = {}, is_first_run = next(tracked.slots.free) == nil, warned = {}, warned_count = 0,
    busy_logs = {},
  }, LogFileFinder)
end

--- Logs a warning, unless one has been logged about the same file.
---@param tail connectors.file.tail? nil for a warning about the whole source
---@param message string
function LogFileFinder:warn(tail, message)
  local key <const> = tail and ("%s %s"):format(tail.key, tail.born) or ""
  if self.warned[key] then return end
  if self.warned_count == WARNED_FILES_MAX then self.warned, self.warned_count = {}, 0 end
  self.warned[key], self.warned_count = true, self.warned_count + 1
  self.log("warn", message)
end

--- Records that a file must not be read for as long as its size and modification time stay the same.
---@param tail connectors.file.tail
---@param original connectors.file.tail? the file that it is a copy of
---@param length integer? the length of the copy's content
function LogFileFinder:ignore_until_changed(tail, original, length)
  self.ignored[tail.key] = { size = tail.size, changed = tail.changed, original = original, length = length }
end

--- Returns why a file was ignored, or nil if it was not ignored or has changed since.
---@param tail connectors.file.tail
---@return connectors.file.ignore_reason?
function LogFileFinder:ignore_reason(tail)
  local ignored <const> = self.previously_ignored[tail.key]
  if ignored and ignored.length
      and copytruncate_detection.is_refilled_to_same_size(tail, ignored.original, ignored.length) then
    return nil
  end
  return ignored and ignored.size == tail.size and ignored.changed == tail.changed and ignored or nil
end

---@param tail connectors.file.tail
---@param was_read boolean? the file's content has already been read from another file
function LogFileFinder:start_reading(tail, was_read)
  if (was_read or self.starts_at_end) and tail:open() then
    tail:skip_to_end(was_read)
    tail.is_skipped = true
  end
  self.tracked:add(tail)
end

-- Returns whether a listed file is certain to be the tracked file that has its inode.
local function is_tracked_file(tail, real_path, stat)
  if not identity.may_be_replaced(tail, stat) then return identity.is_same_time(tail.born, stat.born) end
  return real_path == tail.file and not tail.is_compressed and not identity.may_be_header(tail.offset)
    and (not tail:open() or tail:is_intact())
end

-- Updates the path and metadata of a tracked file. Returns false if its inode now holds another file or other content.
local function update_tracked_file(self, tail, listed)
  if is_tracked_file(tail, listed.file, listed.stat) then
    self.tracked:update_path(tail, tail.is_unmatched and tail.path or listed.path, listed.file)
    if tail:update_stat(listed.stat) then self.tracked:enqueue(tail) end
    if not tail.is_stale then return true end
  end
  self.tracked:remove(tail)
  return false
end

-- Refreshes the state of the files being read. Returns a new reader for each other file that matches the patterns.
local function scan_matches(self, scan)
  local new_tails <const> = {}
  for _, listed in ipairs(self.listing:find_matches()) do
    scan.listed[listed.file], scan.links[listed.path], scan.seen[listed.key] = listed, listed.file, true
    local tail = self.tracked.tails[listed.key]
    if tail then tail.is_unmatched = false end
    if not tail or not update_tracked_file(self, tail, listed) then
      tail = file_tail.new(listed, self.settings)
      new_tails[#new_tails + 1] = tail
    end
    if scan.busy_logs[listed.file] and scan.pins:add(tail) then scan.pinned_logs[listed.file] = tail end
  end
  for key, tail in pairs(self.tracked.tails) do
    if not scan.seen[key] and self.listing.unreadable:hides(tail.path) then
      if select(2, tail:refresh_stat()) then self.tracked:enqueue(tail) end
    elseif not scan.seen[key] then
      local is_open <const>, is_changed = tail:refresh_stat()
      if is_changed or is_open and not tail.is_unmatched then self.tracked:enqueue(tail) end
      local is_idle <const> = tail.is_unmatched and not tail.is_queued and not tail.predecessor
        and not tail.has_partial_line
        and loop.wall_ms() - math.max(tail.changed, tail.touched) * 1000 > ROTATED_IDLE_CLOSE_MS
      local stat <const> = not is_open and tail.is_unmatched and file.stat(tail.file)
      local is_in_place <const> = stat and stat.ino == tail.inode and is_tracked_file(tail, tail.file, stat)
      tail.is_unmatched = true
      if tail.is_stale or not is_open and not is_in_place then
        self.tracked:remove(tail)
      elseif is_idle then
        self.tracked.slots:mark_reusable(self.tracked:remove(tail))
        self.previously_ignored[key] = { size = tail.size, changed = tail.changed }
      end
    end
  end
  return new_tails
end

-- Returns whether a log is still followed: its current file matches the patterns, or did until rotation removed it.
local function is_log_followed(scan, family)
  if scan.listed[family.origin] then return true end
  local was_followed = false
  for _, member in ipairs(family.tails) do was_followed = was_followed or member.is_unmatched end
  for _, slot in ipairs(family.slots) do
    local position <const> = slot.position
    if scan.links[position.path] and position.file then return true end -- A symlink to the log has a new target.
    was_followed = was_followed or slot.file == family.origin or basename(position.path) == family.name
  end
  return was_followed and (family.tails[1] ~= nil or not file.stat(family.origin))
end

-- Returns the paths at which rotated files of a log may be. Subdirectories are searched only if `is_changed`.
local function rotated_paths(self, scan, family, is_changed)
  local log_dir <const>, paths <const> = dirname(family.origin), {}
  local real_dirs <const> = { [log_dir] = true }
  family.dirs[log_dir] = true
  for _, directory in ipairs(self.rotated_to) do
    local real_dir <const> = (file.real_path(directory) or directory):gsub("/$", "")
    family.has_gap = not self.listing:check_readable(real_dir) or family.has_gap
    real_dirs[real_dir], family.dirs[real_dir] = true, family.dirs[real_dir] or not scan.by_name[family.name][2] or nil
  end
  for _, members in ipairs { family.tails, family.slots } do
    for _, member in ipairs(members) do real_dirs[dirname(member.file)] = true end
  end
  local function add_paths(more_paths) table.move(more_paths, 1, #more_paths, #paths + 1, paths) end
  for directory in pairs(real_dirs) do add_paths(self.listing:find_rotated(directory, family.name)) end
  for _, path in ipairs(is_changed and self.listing:find_rotated_in_subdirs(log_dir, family.name) or {}) do
    local directory <const> = dirname(path)
    if not real_dirs[directory] and not file.stat(directory .. "/" .. family.name) then paths[#paths + 1] = path end
  end
  if not scan.listed[family.origin] and file.stat(family.origin) then paths[#paths + 1] = family.origin end
  return paths
end

-- Returns the tracked file that has been listed under a rotated name, or else a new reader for it.
local function rotated_tail(self, family, listed)
  local tail = self.tracked.tails[listed.key]
  if tail and update_tracked_file(self, tail, listed) then return tail end
  if tail and tail.origin == family.origin then table.insert(family.slots, self.tracked.slots.free[tail.part]) end
  tail = file_tail.new(listed, self.settings)
  tail.is_unmatched, tail.origin, tail.path = true, family.origin, family.path or family.origin
  return tail
end

-- Finds and pins a log's numbered files. Returns true if they are complete although `current` has been rotated.
local function scan_shifting_files(self, scan, family, paths, current)
  local was_unstable <const>, is_visited <const>, found <const> = self.listing.is_unstable, {}, {}
  local is_complete <const> = shifting_files.walk(paths, family.name, function(path)
    local listed <const> = self.listing:stat_file(path)
    if not listed or is_visited[listed.key] then return nil end
    local tail <const> = not scan.seen[listed.key] and rotated_tail(self, family, listed)
    if tail and select(2, scan.pins:add(tail)) == "ENOTFOUND" then return nil end -- It has moved to the next number.
    if tail and not tail.turn then found[#found + 1] = tail end
    is_visited[listed.key] = true
    return listed.stat.changed
  end)
  local stat <const> = is_complete and not snapshot.is_in_place(current) and file.stat_open(current.descriptor)
  local is_rotated <const> = stat and stat.links > 0
  for _, tail in ipairs(found) do
    -- Files that were written after `current` are left for the next scan, which sees the log's new current file.
    if not (is_rotated and tail.changed > stat.changed) then table.insert(family.unidentified, tail) end
  end
  if is_complete then self.listing.is_unstable = was_unstable end
  return is_rotated
end

-- Finds a log's rotated files. Returns true if it has also pinned them.
local function scan_rotated_files(self, scan, family, is_changed)
  local paths <const>, current <const> = rotated_paths(self, scan, family, is_changed), scan.pinned_logs[family.origin]
  local function is_other_log(path) return scan.listed[path] or path ~= family.origin and scan.families[path] end
  local may_walk = current and shifting_files.are_numbered(paths)
  for _, path in ipairs(may_walk and paths or {}) do may_walk = may_walk and not is_other_log(path) end
  if may_walk then return scan_shifting_files(self, scan, family, paths, current) end
  for _, path in ipairs(paths) do
    local listed <const> = not is_other_log(path) and self.listing:stat_file(path)
    local tail <const> = listed and not scan.seen[listed.key] and rotated_tail(self, family, listed)
    if tail and not tail.turn then table.insert(family.unidentified, tail) end
  end
end

local function has_unmatched_slot(self, family)
  for _, slot in ipairs(family.slots) do
    if not slot.is_retired and self.tracked.slots:is_free(slot) then return true end
  end
  return false
end

-- Returns whether a log's directory cannot be read, in which case the scan cannot tell what happened to its files.
local function is_log_dir_unreadable(self, family)
  local member <const> = family.tails[1] or family.slots[1] and family.slots[1].position
  return member and not family.path and not family.unidentified[1] and self.listing.unreadable:hides(member.path)
end

-- Updates the state of one log and its rotated files. Returns false if the log must be scanned again.
local function scan_log_family(self, scan, family)
  local current_file <const> = scan.listed[family.origin]
  family.path = current_file and current_file.path
  if is_log_dir_unreadable(self, family) then return true end
  local is_changed, is_first_read, had_unreadable = has_unmatched_slot(self, family), self.is_starting, false
  for _, tail in ipairs(family.tails) do
    if (self.is_starting or tail.offset == 0 and tail.is_queued) and tail.changed ~= tail.read_mtime then
      is_changed, is_first_read = true, true
    end
    had_unreadable = had_unreadable or tail.gap ~= nil
  end
  is_changed = is_changed or had_unreadable
    or family.unidentified[1] ~= nil and (family.tails[1] ~= nil or not self.is_first_run)
  local is_pinned <const> = is_log_followed(scan, family) and scan_rotated_files(self, scan, family, is_changed)
  if scan.busy_logs[family.origin] and not is_pinned then
    scan.pins:add_all_or_none(family, not self.listing.is_unstable)
  end

  local unidentified <const>, must_identify = family.unidentified, has_unmatched_slot(self, family) or had_unreadable
  local is_searching <const> = must_identify
  family.unidentified = {}
  for _, tail in ipairs(unidentified) do
    local ignored_entry <const> = self:ignore_reason(tail)
    if ignored_entry and not is_searching and not (ignored_entry.original and ignored_entry.original.is_dropped) then
      self.ignored[tail.key] = ignored_entry
    elseif tail.is_unmatched
      and (self.tracked.tails[tail.key] or inode_matching.resume(self.tracked, tail)) then
      if tail.turn then family.tails[#family.tails + 1], must_identify = tail, true end
    else
      family.unidentified[#family.unidentified + 1], must_identify = tail, true
    end
  end
  -- Before a log's new file is first read, check its rotated files again: the writer may have just added lines to them.
  local must_match <const> = must_identify or is_first_read and family.tails[2]
  if must_match and not rotation_matching.match_rotated_files(self, family) then return false end
  for _, tail in ipairs(family.tails) do
    -- Rotated files modified after the time `tail.floor` count as unread, so keep it fixed during a possible rotation.
    if not (tail.floor and (self.pending_copies[family.origin] or self.listing.is_unstable)) then
      -- If nothing was read yet, subtract 1 ms, so that a compressed copy with the same mtime also counts as unread.
      tail.floor = tail.read_mtime - (tail.offset == 0 and tail.read_size > 0 and 0.001 or 0)
    end
    tail.is_rotated = tail.is_unmatched
      or tail.file ~= family.origin and rotated_names.relation(basename(tail.file), family.name) == "generation"
  end
  return true
end

--- Lists the files again, and updates the tracked files.
function LogFileFinder:scan()
  local pins <close> = snapshot.new_pins(self.tracked)
  ---@type connectors.file.scan
  local scan_state <const> = {
    families = {}, order = {}, by_name = {}, aliases = {}, listed = {}, links = {}, seen = {}, dirs = {},
    busy_logs = self.busy_logs, pins = pins, pinned_logs = {},
  }
  self.previously_ignored, self.ignored, self.pending_copies, self.busy_logs = self.ignored, {}, {}, {}
  local new_tails <const> = scan_matches(self, scan_state)
  for _, listed in ipairs(link_targets.find_skipped_targets(self, new_tails)) do
    if not scan_state.seen[listed.key] and not self.tracked.tails[listed.key] then
      scan_state.listed[listed.file], scan_state.seen[listed.key] = listed, true
      new_tails[#new_tails + 1] = file_tail.new(listed, self.settings)
    end
  end
  table.sort(new_tails, M.is_older)
  log_families.group_by_log(self, scan_state, new_tails)

  -- Scan the logs without new files first, and then the others, starting with the log whose new file is oldest.
  local ordered_families <const>, is_ordered <const> = {}, {}
  for _, family in ipairs(scan_state.order) do
    if not family.unidentified[1] then ordered_families[#ordered_families + 1], is_ordered[family] = family, true end
  end
  for _, tail in ipairs(new_tails) do
    local family <const> = scan_state.families[tail.origin]
    if not is_ordered[family] then ordered_families[#ordered_families + 1], is_ordered[family] = family, true end
  end
  local are_all_logs_settled = true
  for i, family in ipairs(ordered_families) do
    local is_settled <const> = scan_log_family(self, scan_state, family)
    local pinned <const> = scan_state.pinned_logs[family.origin]
    self.busy_logs[family.origin] = (not is_settled or pinned and not snapshot.is_in_place(pinned)) or nil
    are_all_logs_settled = is_settled and are_all_logs_settled
    if i % LOGS_PER_YIELD == 0 then task.yield() end
  end
  self.retries, self.is_pending = are_all_logs_settled and 0 or self.retries + 1, not are_all_logs_settled
  if self.retries == RETRIES_BEFORE_WARNING then
    self.log("warn", ("a log was rotated during each of the last %d scans, so its new files have not been read yet. "
      .. "Rotate it less often, or retain fewer rotated files"):format(self.retries))
  end
  if are_all_logs_settled then self.is_starting, self.is_first_run, self.starts_at_end = false, false, false end
end

--- Orders files by their modification times, and then by their paths.
---@param a connectors.file.tail
---@param b connectors.file.tail
---@return boolean
function M.is_older(a, b)
  if a.changed ~= b.changed then return a.changed < b.changed end
  local key_a <const>, key_b <const> = rotated_names.sort_key(a.path), rotated_names.sort_key(b.path)
  if key_a ~= key_b then return key_a < key_b end
  return a.file < b.file
end

return M
