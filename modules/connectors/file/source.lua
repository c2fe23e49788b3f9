-- The file source reads files as they grow. It takes turns among the queued files, and schedules the directory scans.

local completeness <const> = require "connectors.file.completeness"
local compressed_tail <const> = require "connectors.file.compressed_tail"
local confinement <const> = require "mycorrizal.connector.confinement"
local directory_watch <const> = require "mycorrizal.io.directory_watch"
local discovery <const> = require "connectors.file.discovery"
local format_detection <const> = require "mycorrizal.connector.format_detection"
local input_format <const> = require "connectors.file.input_format"
local listing <const> = require "connectors.file.listing"
local listing_failures <const> = require "connectors.file.listing_failures"
local locks <const> = require "connectors.file.locks"
local loop <const> = require "mycorrizal.io.loop"
local own_outputs <const> = require "connectors.file.own_outputs"
local parquet_spool <const> = require "mycorrizal.connector.parquet_spool"
local record <const> = require "mycorrizal.record"
local tracked_files <const> = require "connectors.file.tracked_files"
local whole_files <const> = require "connectors.file.whole_files"

local M <const> = {}

local SCAN_PAUSE_FACTOR <const> = 10 -- The pause between scans, as a multiple of the duration of the last scan.
local SCAN_PAUSE_MAX_MS <const> = 1000 -- The longest pause between scans.
local BUSY_PAUSE_FACTOR <const> = 2 -- The shortest pause after a scan that was slower than a log's rotation.
local IDLE_SCAN_PAUSE_FACTOR <const> = 50 -- Replaces SCAN_PAUSE_FACTOR while no change has been reported.
local TIME_SLICE_MS <const> = 250 -- A file with a backlog lets the other files be read after this time.
local PENDING_SCAN_INTERVAL_MS <const> = 50 -- the delay between scans while a rotation or an upload is in progress
local READ_RETRY_MS <const> = 5000 -- the delay between attempts to read a file that has failed
local READ_DEFERRALS_MAX <const> = 3 -- how many scans may postpone the first read of a file that keeps changing

---@class connectors.file.settings The settings that all files of a source share.
---@field confinement myco.confinement
---@field record_max integer bytes
---@field sheet any the settings of the workbook reader
---@field is_whole_mode boolean the option `mode` is "whole"
---@field is_parquet boolean the option `format` is "parquet"
---@field column_types string? the encoded column types of the last compressed file read, if it is a Parquet file
---@field has_dated_names boolean? rotated files are ordered by their names, not by their modification times
---@field compressed_class table the metatable of a compressed file

---@class connectors.file.source
---@field private context table
---@field private tracked connectors.file.tracked_files
---@field private finder connectors.file.finder|connectors.file.whole_finder
---@field private partial_lines table<connectors.file.tail, true> the files whose last line has no newline
---@field private failures table<connectors.file.tail, { reason: string, retry_ms: number }>
---@field private listing connectors.file.listing
---@field private listing_failures connectors.file.listing_failures
---@field private decompressing connectors.file.tail? the compressed file that was paused to let other files be read
---@field private current connectors.file.tail? the file that is currently being read
---@field private deferred table<connectors.file.tail, true> the files whose next read waits for the next scan
---@field private has_stale boolean some file cannot be read further until the next scan has identified it again
---@field private slice_end_ms number when the current file's time slice ends
---@field private format_options table the user's options that describe the format of the files
---@field private previous_format myco.record.found? the detected format of the last new file
---@field private batch table
---@field private schemas table? the column types of the last batch, if it came from a Parquet file
---@field private watch myco.io.watch
---@field private needs_scan boolean the directories must be listed again
---@field private next_scan_ms number the earliest time of the next scan after a change
---@field private idle_scan_ms number the earliest time of the next scan without a reported change
---@field private patterns string the configured patterns, for messages

local function scan_files(self)
  local start_ms = loop.now_ms()
  local deferred <const> = self.deferred
  self.has_stale, self.deferred = false, {}
  self.finder:scan()
  for tail in pairs(deferred) do
    if tail.locked_since_ms then self.tracked:enqueue(tail) end
  end
  self.listing_failures:record_unreadable(self.listing.unreadable.reasons)
  local now_ms = loop.now_ms()
  self.needs_scan = self.finder.is_pending
  local busy_pause_ms <const> = next(self.finder.busy_logs or {}) and BUSY_PAUSE_FACTOR * (now_ms - start_ms) or 0
  local pause_ms <const> = math.min(SCAN_PAUSE_MAX_MS, SCAN_PAUSE_FACTOR * (now_ms - start_ms))
  self.next_scan_ms = now_ms + math.max(pause_ms, self.needs_scan and PENDING_SCAN_INTERVAL_MS or busy_pause_ms)
  self.idle_scan_ms = now_ms + IDLE_SCAN_PAUSE_FACTOR * (now_ms - start_ms)
end

local function on_watch_events(self, changed_paths, needs_listing, is_tick)
  for path in pairs(changed_paths) do self.tracked:enqueue_path(path) end
  self.needs_scan = self.needs_scan or needs_listing
  if self.needs_scan and loop.now_ms() >= self.next_scan_ms or is_tick and loop.now_ms() >= self.idle_scan_ms then
    scan_files(self)
  end
  for tail, failure in pairs(is_tick and not self.context.once and self.failures or {}) do
    if tail.is_dropped then self.failures[tail] = nil end
    if loop.now_ms() >= failure.retry_ms then self.tracked:enqueue(tail) end
  end
end

function M.open(options, context)
  local format_options <const>, library_error, err_code = format_detection.format_options_with_parquet(options)
  if not format_options then return nil, library_error, err_code end
  local detector, message, code = record.sniff { options = format_options }
  if not detector then return nil, message, code end
  local patterns <const> = listing.absolute_paths(options.path, context)
  local rotation_directories <const> = listing.absolute_paths(options.rotated_to, context)
  local is_output <const>, problem = own_outputs.new_output_matcher(patterns, context)
  if not is_output then return nil, problem, "EINVAL" end
  local allowed_patterns <const> = table.move(patterns, 1, #patterns, 1, {})
  for _, directory in ipairs(rotation_directories) do allowed_patterns[#allowed_patterns + 1] = directory .. "/*" end
  local settings <const> = {
    confinement = confinement.new(allowed_patterns, options.follow_links, context), record_max = options.record_max,
    has_dated_names = options.has_dated_names, is_parquet = options.format == "parquet",
    sheet = options.sheet, is_whole_mode = options.mode == "whole", compressed_class = compressed_tail,
  }
  local watcher <const>, tracked <const> = directory_watch.new(), tracked_files.new(context)
  local excludes <const> = listing.absolute_paths(options.exclude, context, true)
  local file_lister <const> = listing.new(patterns, excludes, watcher, settings.confinement, is_output)
  local self = {
    context = context, format_options = format_options, batch = context.engine:batch(), watch = watcher,
    next_scan_ms = 0, slice_end_ms = 0, patterns = table.concat(options.path, " or "), tracked = tracked,
    partial_lines = {}, failures = {}, listing = file_lister, listing_failures = listing_failures.new(context),
    deferred = {},
    finder = settings.is_whole_mode and whole_files.new(tracked, file_lister, settings, context, options.min_age)
      or discovery.new(tracked, file_lister, settings, context, rotation_directories),
  }
  scan_files(self)
  return self
end

function M.waits_for(self)
  local reason, count = nil, 0
  for tail, failure in pairs(self.failures) do
    if not tail.is_dropped then
      reason, count = reason and reason < failure.reason and reason or failure.reason, count + 1
    end
  end
  if reason then
    return ("%s that cannot be read (%s)"):format(count == 1 and "a file" or count .. " files", reason), true
  end
  for _, path_reason in pairs(self.listing_failures.reasons) do
    reason = reason and reason < path_reason and reason or path_reason
  end
  if reason then return ("a path that cannot be read (%s)"):format(reason), true end
  if self.tracked.count > 0 or self.finder.is_pending then return nil end
  return "a file that matches " .. self.patterns
end

-- Queues files whose unterminated last line now counts as complete. Returns whether --once must wait for other ones.
local function queue_partial_lines(self)
  local is_waiting = false
  for tail in pairs(self.partial_lines) do
    if tail.is_dropped or not tail.has_partial_line then
      self.partial_lines[tail] = nil
    elseif completeness.is_finished(tail, self.context.once)
        and not (tail.lacks_end and completeness.may_be_copying(tail, self.context.once)) then
      self.tracked:enqueue(tail)
    elseif self.context.once then
      is_waiting = true
    end
  end
  return is_waiting
end

-- Returns a batch with one failed record, for input that could not be parsed into a record.
local function failed_batch(self, failure)
  local reason = failure.reason
  failure.reason = nil
  local batch = self.context.engine:rows { failure }
  batch:fail(1, reason)
  return batch
end

local function format_options_of(self, tail)
  local is_xlsx_or_parquet <const> = tail.kind == "xlsx" or tail.kind == "parquet" -- Their readers yield JSON Lines.
  return is_xlsx_or_parquet and { format = "jsonl", encoding = "utf-8" } or self.format_options
end

-- Returns the format of a file. Returns nil without a message if the file is still too short for detection.
local function detect_format(self, tail, is_file_complete)
  if tail.found and not input_format.is_format_provisional(tail) then return tail.found end
  local detection, message, code =
    input_format.detect(tail, format_options_of(self, tail), is_file_complete, self.context.once, self.context.log)
  if not detection then return nil, message, code end
  if not self.previous_format or self.previous_format.says ~= detection.says then
    self.context.log("info", ("%s: %s"):format(tail.path, detection.says))
  end
  self.previous_format = detection
  tail:set_format(detection)
  return detection
end

local function get_parser(self, tail, is_file_complete)
  if tail.parser and not input_format.is_format_provisional(tail) then return tail.parser end
  local detection, message, code = detect_format(self, tail, is_file_complete)
  if not detection then return nil, message, code end
  tail.parser, message, code = format_detection.new_parser(self.context.engine, detection, self.format_options)
  return tail.parser, message, code
end

-- Reads the next batch of a file. The results are those of Tail:read().
local function read_batch(self, tail)
  if tail.is_read then return "end" end
  -- If `--from now` began inside an unfinished line, wait until the file grows before reading that line.
  if tail.skipped_size and tail:lag() == 0 and tail:is_intact() then return "end" end
  local is_file_complete <const> = completeness.is_finished(tail, self.context.once)
  local is_end_overdue <const> = is_file_complete and not completeness.may_be_copying(tail, self.context.once)
  tail.lacks_end = false
  local parser, message, code = get_parser(self, tail, is_file_complete)
  if not parser and tail.is_compressed and tail:is_damaged() then return tail:report_damage(is_end_overdue) end
  if not parser and message then return nil, message, code end
  if not parser then
    tail.has_partial_line = tail.size > 0 and not is_file_complete
    local is_blank <const> = tail.size > 0
      and (is_file_complete or not tail.is_compressed and tail:read_bytes(1, tail.size - 1) == "\n")
    tail.blank_size = is_blank and tail.size or nil
    return "end"
  end
  tail.blank_size = nil
  self.batch:encoding(tail.found.encoding)
  self.batch:name(tail.path)
  local function read(is_last)
    return tail:read(self.batch, parser, self.context.batch_size, is_last, self.tracked:next_batch_boundary(tail))
  end
  local is_document <const> = tail.found.format == "json" -- Its parser shows whether the file is complete.
  local status, detail, err_code = read(is_end_overdue or not tail.is_compressed and (is_file_complete or is_document))
  if not status and is_document and not is_end_overdue then -- The document may only lack its end.
    status, detail, err_code = read(false)
    tail.lacks_end, tail.has_partial_line = true, status == "end"
  end
  tail.found.encoding = self.batch:encoding() -- The first non-ASCII character decides the encoding.
  return status, detail, err_code
end

-- Returns a batch without records, whose only purpose is to store the file's position.
local function empty_batch(self, tail)
  self.batch:seek(tail.offset, tail.lines)
  return self.batch
end

-- Reports an unreadable file as one failed record. Its position does not move, so reading resumes once it is readable.
local function report_read_error(self, tail, message)
  local reason <const> = message:find(tail.path, 1, true) and message or ("%s: %s"):format(tail.file, message)
  local previous_failure <const> = self.failures[tail]
  self.failures[tail], tail.has_partial_line = { reason = reason, retry_ms = loop.now_ms() + READ_RETRY_MS }, false
  self.tracked:dequeue_exhausted()
  if tail.is_compressed then tail:close() end
  if previous_failure and previous_failure.reason == reason then return nil end
  return failed_batch(self, { file = tail.file, offset = tail.offset, reason = reason })
end

-- Returns whether to pause reading this file so that other files get a turn. With --once or mode = "whole", files are
-- never paused. At most one compressed file is paused at a time, because its decompressor stays in memory.
local function must_yield_to_other_files(self, tail)
  if self.context.once or tail.settings.is_whole_mode then return false end
  local other_tail <const> = self.decompressing
  if tail.is_compressed and other_tail and other_tail ~= tail and other_tail.is_queued and not other_tail.is_dropped
      and not other_tail.predecessor then
    return not tail.is_read
  end
  if self.current ~= tail then self.current, self.slice_end_ms = tail, math.huge end
  if loop.now_ms() < self.slice_end_ms then return false end
  self.current, self.decompressing = nil, tail.is_compressed and tail or other_tail
  return true
end

-- Returns whether to delay a changing, unread file until the next scan, which may find a rotated copy to read first.
local function must_wait_for_scan(self, tail)
  if self.deferred[tail] then return true end
  if tail.offset > 0 or tail.is_compressed or tail.settings.is_whole_mode or tail.deferrals == READ_DEFERRALS_MAX then
    return false
  end
  if not tail:has_changed() then return false end
  tail.deferrals, self.deferred[tail] = (tail.deferrals or 0) + 1, true
  return true
end

-- Takes the first file off the read queue until the next directory scan. The log's newer files are not read before it.
local function wait_for_scan(self)
  self.needs_scan, self.has_stale = true, true
  self.tracked:release_idle(self.tracked:pop_queued())
end

-- Reads once from `tail`, the first file of the queue. Returns a batch, nothing, or nil with a message and a code.
local function read_next_batch(self, tail)
  if tail.is_skipped then
    tail.is_skipped = false
    return empty_batch(self, tail)
  end
  if must_yield_to_other_files(self, tail) then return self.tracked:requeue_first() end
  local is_open, message, code = true, nil, nil
  if not tail.is_read then is_open, message, code = tail:open() end
  if is_open and not self.context.once and must_wait_for_scan(self, tail) then return wait_for_scan(self) end
  local status
  if is_open and not tail.is_stale then status, message, code = read_batch(self, tail) end
  if status then self.failures[tail], tail.locked_since_ms = nil, nil end
  if status == "records" or status == "failed" then
    self.slice_end_ms = math.min(self.slice_end_ms, loop.now_ms() + TIME_SLICE_MS)
    return status == "records" and self.batch or failed_batch(self, message)
  elseif status == "end" then
    self.partial_lines[tail], self.current = tail.has_partial_line or nil, nil
    self.tracked:dequeue_exhausted()
    return tail.is_unsaved and empty_batch(self, tail) or nil
  elseif status == "emptied" or tail.is_stale or not is_open and code == "ENOTFOUND" then
    tail.is_stale = true -- The next scan finds out where the content is now.
    return wait_for_scan(self)
  elseif code == "EBUSY" then -- The process has too many open files, which is not a fault of this file.
    return nil, message, code
  elseif locks.is_recent(tail) then
    self.deferred[tail], self.next_scan_ms = true, math.max(self.next_scan_ms, loop.now_ms() + PENDING_SCAN_INTERVAL_MS)
    return wait_for_scan(self)
  end
  return report_read_error(self, tail, message)
end

local function tail_position(self, tail)
  local position <const> = tail:position()
  position.horizon = self.tracked.slots.horizon
  return position
end

local function with_position(self, tail, batch)
  tail.is_unsaved = false
  self.schemas = parquet_spool.schemas_of(tail.is_compressed and tail.settings.column_types or nil, self.schemas)
  return batch, tail.part, tail_position(self, tail)
end

function M.at_hand(self)
  on_watch_events(self, self.watch:take_changes())
  local failure <const>, position = self.listing_failures:pop_failure()
  if failure then return failed_batch(self, failure), listing_failures.PART, position end
  local deleted_slot <const> = self.tracked:take_deleted()
  if deleted_slot then
    self.batch:seek(deleted_slot.position.offset, deleted_slot.position.lines)
    return self.batch, deleted_slot.part, deleted_slot.position
  end
  for tail in self.tracked.peek_queued, self.tracked do
    local batch <const>, message, code = read_next_batch(self, tail)
    if message then return nil, message, code end
    if batch then return with_position(self, tail, batch) end
  end
  local renamed <const> = self.tracked:take_renamed()
  if renamed then return with_position(self, renamed, empty_batch(self, renamed)) end
end

function M.read(self)
  while true do
    local batch, part, position = M.at_hand(self)
    if batch or part then return batch, part, position end
    local has_partial_lines = queue_partial_lines(self)
    local needs_rescan <const> = self.finder.is_pending or self.has_stale
    if self.context.once and not has_partial_lines and not needs_rescan and not self.tracked:peek_queued() then
      return nil
    end
    if not self.tracked:peek_queued() then
      self.watch:wait_for_change(self.needs_scan and math.max(1, self.next_scan_ms - loop.now_ms()) or nil)
    end
  end
end

--- Returns start positions that skip the files modified before `time_ms`. Newer files are read from their start.
function M.since(options, context, time_ms)
  local self, message, code = M.open(options, context)
  if not self then return nil, message, code end
  local positions = {}
  for _, tail in pairs(self.tracked.tails) do
    if tail.changed * 1000 < time_ms then positions[tail.part] = tail_position(self, tail) end
  end
  M.close(self)
  return positions
end

function M.schemas(self) return self.schemas end

function M.settled(self, part, position)
  self.tracked.slots:acknowledge(part, position)
end

function M.gone(self) return self.tracked.slots:evict_retired() end

--- Returns the path of the file whose position is stored under the key `part`, for display to users.
function M.place(self, part)
  local unreadable_path <const> = part == listing_failures.PART and self.listing_failures.path
  local path, base = unreadable_path or self.tracked:path_of(part) or part, self.context.base .. "/"
  return path:sub(1, #base) == base and path:sub(#base + 1) or path
end

function M.end_of(self, part) return self.tracked:readable_end_offset(part) end

function M.before(a, b)
  if a.turn ~= b.turn then return a.turn < b.turn end
  return a.offset < b.offset
end

function M.backlog(self)
  if self.context.once and (self.finder.is_pending or self.has_stale) then return nil end
  return self.tracked:unread_parts { self.deferred, self.context.once and self.partial_lines or nil }
end

function M.lag(self) return self.tracked:lag() end

function M.close(self)
  self.watch:close()
  self.tracked:close()
end

return M
