-- The `documents` source delivers each file as one record, once the file has been unchanged for a moment, and again
-- after each change. A file's stored position counts its deliveries, and holds its size and modification time to
-- recognise the delivered version. A hash of the content reveals a replacement with the same size and time.

local backlog_gc <const> = require "mycorrizal.connector.backlog_gc"
local confinement <const> = require "mycorrizal.connector.confinement"
local directory_watch <const> = require "mycorrizal.io.directory_watch"
local file <const> = require "mycorrizal.io.file"
local glob <const> = require "mycorrizal.glob"
local input_paths <const> = require "mycorrizal.connector.input_paths"
local loop <const> = require "mycorrizal.io.loop"
local partitions <const> = require "connectors.documents.partitions"
local record <const> = require "mycorrizal.record" --[[@as any]] -- Its file functions are not in the public API.
local relative_path <const> = require "mycorrizal.connector.relative_path"
local task <const> = require "mycorrizal.task"
local text <const> = require "mycorrizal.text"
local unreadable_paths <const> = require "mycorrizal.connector.unreadable_paths"
local unrepeatable_source <const> = require "mycorrizal.connector.unrepeatable_source"

local M <const> = {}

local FILE_SETTLE_TIME_MS <const> = 1000
local FILE_RETRY_DELAY_MS <const> = 5000 -- the delay between attempts to read a file that has failed

M.near = "machine"
M.options = {
  path = {
    type = "list", required = true, address = true,
    doc = "directory, file or glob pattern (* ? [a-z] ** {a,b}) to read, or a list of these",
  },
  size_max = {
    type = "size", default = "32MiB", max = 48 << 20, doc = "maximum file size; a larger file becomes a failed record",
  },
  content = {
    type = "boolean", default = true,
    doc = "include the file's content in the record; with false, the record has only metadata",
  },
  follow_links = confinement.OPTION,
}

---@class connectors.documents.position
---@field offset integer the number of records delivered for this path, including failed records
---@field size integer? absent if the file has never been read
---@field changed number? the file's modification time
---@field touched number? the file's ctime; absent in positions stored by earlier releases
---@field hash string? the content's hash; absent if the content was not read, or if stored by an earlier release
---@field is_too_large boolean? the file exceeded `size_max`

---@class connectors.documents.entry
---@field path string
---@field name string?
---@field stat myco.io.stat? absent if the path cannot be examined
---@field reason string? why the path cannot be examined

---@class connectors.documents.source
---@field private options table
---@field private context table
---@field private patterns string[]
---@field private confinement myco.confinement
---@field private partitions connectors.documents.partitions
---@field private watch myco.io.watch
---@field private positions_by_path table<string, connectors.documents.position> the latest position of each path
---@field private changing table<string, { stat: myco.io.stat, seen_ms: number }> files that may still be changing
---@field private failures table<string, { reason: string, touched: number?, retry_ms: number }> read errors, by path
---@field private queue connectors.documents.entry[] the new and changed files; the last is read next
---@field private needs_scan boolean the directories must be listed again
---@field private deleted string[] the partitions of deleted files that gone() has not returned yet
---@field private caught_up table<string, true> paths already moved to the latest position that any destination stored
---@field private batch myco.record.batch the record of the current file
---@field private hash myco.record.steps

-- Returns the files that match the patterns, without duplicates, and watches their directories.
local function list_files(patterns, watcher, allowed_paths)
  local files, seen, unreadable, watched = {}, {}, unreadable_paths.new(), {}
  local function watch(directory)
    watched[directory] = true
    watcher:add(directory)
  end
  for _, pattern in ipairs(patterns) do
    local pattern_stat <const> = file.stat(pattern)
    if pattern_stat and pattern_stat.type == "directory" then pattern = pattern .. "/**/*" end
    local glob_root <const> = glob.base_directory(pattern)
    watch(glob_root)
    for _, path in ipairs(unreadable:find(pattern)) do
      local stat = not seen[path] and unreadable:stat(path)
      if stat and stat.type == "file" and allowed_paths:admits(path) then
        seen[path], files[#files + 1] = true, { path = path, name = path:sub(#glob_root + 2), stat = stat }
        watch(path:match "^(.*)/")
      end
    end
  end
  watcher:unwatch_all_except(watched)
  return files, unreadable
end

function M.open(options, context)
  input_paths.warn_of_mistakes(options.path, context, true)
  local patterns = {}
  for i, pattern in ipairs(options.path) do
    patterns[i] = relative_path(pattern, context)
  end
  local self = {
    options = options, context = context, patterns = patterns, watch = directory_watch.new(), positions_by_path = {},
    queue = {}, changing = {}, failures = {}, needs_scan = true, deleted = {}, caught_up = {},
    confinement = confinement.new(patterns, options.follow_links, context),
    partitions = partitions.new(options.path, context),
    batch = context.engine:batch(),
    hash = assert(context.engine:steps {
      { "compute", fields = { hash = "content" } }, { "hash", fields = { "hash" } },
    }),
  }
  for name, position in pairs(context.positions) do self.positions_by_path[self.partitions:path_of(name)] = position end
  if context.start == "now" and next(self.positions_by_path) == nil then
    for _, entry in ipairs((list_files(patterns, self.watch, self.confinement))) do
      self.positions_by_path[entry.path] = { offset = 0, size = entry.stat.size, changed = entry.stat.changed }
    end
  end
  return self
end

local function has_same_metadata(position, stat)
  return position ~= nil and stat ~= nil and position.size == stat.size and position.changed == stat.changed
end

-- Returns whether a file is certain to be unchanged, without reading it.
local function is_unchanged(self, entry)
  local stored_position <const> = self.positions_by_path[entry.path]
  if not has_same_metadata(stored_position, entry.stat) then return false end
  if not self.options.content or entry.stat.size > self.options.size_max then return true end
  return not stored_position.is_too_large and stored_position.touched == entry.stat.touched
end

-- Returns whether a file has been unchanged for FILE_SETTLE_TIME_MS, judged by its modification time. As that time may
-- be in the future, it is also enough that this source has seen the same size and time for that long.
local function has_stopped_changing(self, entry, changing_files)
  local last_seen = self.changing[entry.path]
  if not last_seen or not has_same_metadata(last_seen.stat, entry.stat) then
    last_seen = { stat = entry.stat, seen_ms = loop.now_ms() }
  end
  changing_files[entry.path] = last_seen
  return math.max(loop.wall_ms() - entry.stat.changed * 1000, loop.now_ms() - last_seen.seen_ms) >= FILE_SETTLE_TIME_MS
end

local function must_wait_for_retry(self, entry)
  local failure <const> = self.failures[entry.path]
  return failure and failure.touched == entry.stat.touched and (self.context.once or loop.now_ms() < failure.retry_ms)
end

-- Lists the files, queues the new and changed ones, and requests another scan if a file is still being written.
local function scan_files(self)
  local listed_paths, any_changing, queue, changing_files = {}, false, {}, {}
  local files <const>, unreadable <const> = list_files(self.patterns, self.watch, self.confinement)
  for _, entry in ipairs(files) do
    listed_paths[entry.path] = true
    if is_unchanged(self, entry) then
      self.failures[entry.path] = nil
    elseif not has_stopped_changing(self, entry, changing_files) then
      any_changing = true
    elseif not must_wait_for_retry(self, entry) then
      queue[#queue + 1] = entry
    end
  end
  for path in pairs(self.positions_by_path) do
    if not listed_paths[path] and not unreadable:hides(path) then
      self.deleted[#self.deleted + 1] = self.partitions:name_of(path)
      self.positions_by_path[path], self.failures[path] = nil, nil
    end
  end
  table.sort(queue, function(a, b)
    if a.stat.changed ~= b.stat.changed then return a.stat.changed > b.stat.changed end
    return a.path > b.path
  end)
  for path, reason in pairs(unreadable.reasons) do
    if not self.failures[path] then queue[#queue + 1] = { path = path, reason = reason } end
  end
  self.queue, self.needs_scan, self.changing = queue, any_changing, changing_files
end

-- Makes the batch hold the record of a file. With `has_content`, it has room for the fields that read_content() sets.
local function start_record(self, entry, has_content)
  local stat <const>, placeholder <const> = entry.stat, has_content and "" or nil
  self.context.engine:rows { {
    path = entry.path, name = entry.name, size = stat and stat.size, content = placeholder, hash = placeholder,
    changed = stat and text.show_time(stat.changed // 1 * 1000),
  } }:copy(self.batch)
end

-- Reads a file into the batch, and returns a hash of its content, or nil and the reason why it cannot be read.
local function read_content(self, entry)
  if entry.stat.size > self.options.size_max then
    return nil, ("the file has %d bytes, which exceeds size_max (%d bytes)")
      :format(entry.stat.size, self.options.size_max)
  end
  local is_inside <const>, escape_error = self.confinement:check(entry.path) -- A link may have replaced the file.
  if not is_inside then return nil, escape_error end
  local descriptor <const>, message = file.open(entry.path, "r")
  if not descriptor then return nil, message end
  local _ <close> = setmetatable({}, { __close = function() file.close(descriptor) end })
  start_record(self, entry, true)
  return task.shield(task.await, record.read_file, self.batch, 1, "content", descriptor, entry.stat.size)
end

-- Returns the batch for a file that read_content() has just read, or else for one without content.
local function finish_record(self, entry, has_content, reason)
  if has_content then self.hash:run(self.batch) else start_record(self, entry) end
  if reason then self.batch:fail(1, reason) end
  return self.batch
end

-- Reads a file, and returns its position (without `offset`; nil if unreadable) and any reason for failure.
local function read_file_version(self, entry)
  local stat <const> = entry.stat
  if not stat then return nil, entry.reason end
  local position <const> = { size = stat.size, changed = stat.changed }
  if not self.options.content then return position end
  local hash <const>, reason = read_content(self, entry)
  if not hash and stat.size <= self.options.size_max then return nil, reason or "the file cannot be read" end
  position.touched, position.hash, position.is_too_large = stat.touched, hash, reason and true
  return position, reason
end

-- Returns whether two positions describe the same version of a file. Hashes are compared only if both have one.
local function is_same_version(stored, current)
  return has_same_metadata(stored, current) and (not stored.is_too_large or current.is_too_large)
    and (not stored.hash or not current.hash or stored.hash == current.hash)
end

-- Returns a failed record for an unreadable file, once per error. Its position keeps the last delivered size and hash.
local function report_failure(self, entry, reason)
  local path <const>, previous_failure <const> = entry.path, self.failures[entry.path]
  self.failures[path] = {
    reason = reason, touched = entry.stat and entry.stat.touched, retry_ms = loop.now_ms() + FILE_RETRY_DELAY_MS,
  }
  if previous_failure and previous_failure.reason == reason then return nil end
  local position <const> = { offset = 0 }
  for name, value in pairs(self.positions_by_path[path] or {}) do position[name] = value end
  self.positions_by_path[path], position.offset = position, position.offset + 1
  return finish_record(self, entry, false, reason), path, position
end

-- Returns the batch, path and position for a file. If a restart left one destination's stored position ahead of the
-- others, that position is returned first, as that destination already has this or an earlier version of the file.
local function deliver_file(self, entry)
  local path <const>, previous <const> = entry.path, self.positions_by_path[entry.path]
  local offset <const> = previous and previous.offset or 0
  local furthest_position <const> = not self.caught_up[path]
    and unrepeatable_source.furthest(self.context, self.partitions:name_of(path))
  local position <const>, reason = read_file_version(self, entry)
  local is_new <const> = position and not is_same_version(previous, position)
  if furthest_position and furthest_position.offset > offset then
    -- For an unreadable file, store only the offset, so that destinations that lack the file still get it later.
    self.positions_by_path[path], self.caught_up[path] = position and furthest_position
      or { offset = furthest_position.offset }, true
    if is_new and is_same_version(furthest_position, position) then
      return finish_record(self, entry, position.hash, reason), path, furthest_position
    end
    self.queue[#self.queue + 1] = entry
    return self.context.engine:batch(), path, furthest_position
  end
  if not position then return report_failure(self, entry, reason) end
  self.positions_by_path[path], self.failures[path], position.offset = position, nil, is_new and offset + 1 or offset
  if not is_new then return self.context.engine:batch(), path, position end
  return finish_record(self, entry, position.hash, reason), path, position
end

--- Returns the next queued file, without waiting for a change.
function M.at_hand(self)
  while self.queue[1] do
    local batch <const>, path, position = deliver_file(self, table.remove(self.queue))
    backlog_gc.set(self, self.queue[1])
    if batch then return batch, self.partitions:name_of(path), position end
  end
end

function M.read(self)
  while true do
    local batch <const>, partition, position = M.at_hand(self)
    if batch then return batch, partition, position end
    local changed_paths, needs_listing, is_tick = self.watch:take_changes()
    if self.needs_scan or needs_listing or is_tick or next(changed_paths) then
      scan_files(self)
    elseif self.context.once then
      return nil
    end
    if not self.queue[1] then
      if self.context.once and not self.needs_scan then return nil end
      self.batch:shrink()
      self.watch:wait_for_change()
    end
  end
end

function M.gone(self)
  local deleted <const> = self.deleted
  self.deleted = {}
  return deleted
end

function M.place(self, partition) return self.partitions:path_of(partition) end

function M.waits_for(self)
  local reason
  for _, failure in pairs(self.failures) do reason = reason and reason < failure.reason and reason or failure.reason end
  return reason and ("a path that cannot be read (%s)"):format(reason), true
end

function M.lag(self) return #self.queue end

function M.close(self)
  backlog_gc.set(self, false)
  self.watch:close()
end

return M
