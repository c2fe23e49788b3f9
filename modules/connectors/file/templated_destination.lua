-- Writes each record to the file that its fields select. Every open file is an ordinary file destination with a number
-- and a journal of its own. The checkpoint lists the open files, and the highest number so far.
--
-- After a crash, the number of a journal determines the recovery:
--
--     in the checkpoint       The file is truncated to its stored offset, and continued.
--     above the highest       The file was opened later, so everything that it received is discarded.
--     any other               The file was closed, and all its records are committed.

local confinement <const> = require "mycorrizal.connector.confinement"
local destination <const> = require "connectors.file.destination"
local directory <const> = require "mycorrizal.io.directory"
local field_template <const> = require "mycorrizal.connector.field_template"
local file <const> = require "mycorrizal.io.file"
local json <const> = require "mycorrizal.json"
local moved_outputs <const> = require "connectors.file.moved_outputs"
local output_format <const> = require "connectors.file.output_format"
local output_names <const> = require "mycorrizal.connector.output_names"
local own_outputs <const> = require "connectors.file.own_outputs"
local parquet_spool <const> = require "mycorrizal.connector.parquet_spool"
local paths <const> = require "mycorrizal.io.path"
local platform <const> = require "mycorrizal.io.platform"
local relative_path <const> = require "mycorrizal.connector.relative_path"
local writable_path <const> = require "mycorrizal.connector.writable_path"

local M <const> = {}

---@class connectors.file.target
---@field number integer The number of the file's journal.
---@field path string
---@field handle connectors.file.destination
---@field place table? The file's checkpoint, as of its latest flush.
---@field is_dirty boolean? It has records that were not flushed.
---@field last_used integer When it last received records, for closing the least recently used file.

-- Creates the part of the destination's state that a dry run also needs.
local function new_destination(options, context)
  local path_template <const>, message, code =
    field_template.compile(paths.normalize(options.path), "path", context.engine, nil, options)
  if not path_template then return nil, "path: " .. message, code end
  local _, problem <const> = output_format.layout_from_name(options.path, options)
  if problem then return nil, problem, "EINVAL" end
  local fixed_dir <const> = path_template.prefix:match "^.*/" or ""
  local root_dir <const> = relative_path(fixed_dir, context):sub(1, -2)
  if (file.stat(root_dir .. "/") or {}).type ~= "directory" then
    return nil, ("the directory %s does not exist: create it, or change `path`"):format(root_dir), "ENOTFOUND"
  end
  return {
    options = options, context = context, template = path_template, root = root_dir, fixed_size = #fixed_dir,
    confinement = confinement.new({ root_dir .. "/" }, options.follow_links, context, true),
    check_loop = own_outputs.new_feedback_check(options, context),
    open = {}, open_count = 0, closed = {}, unsynced_dirs = {}, last_number = 0, sequence = 0, use_counter = 0,
  }
end

local function relative_name(self, row_group) return row_group.text:sub(self.fixed_size + 1) end
local function path_of(self, row_group) return self.root .. "/" .. relative_name(self, row_group) end
local function journal_path(self, number) return ("%s/begun-%d"):format(self.context.folder, number) end

local function check_group_path(self, row_group)
  local path <const> = path_of(self, row_group)
  return output_names.problem(self.root, relative_name(self, row_group)) or select(2, self.confinement:check(path))
    or output_format.name_problem(path, self.options) or self.check_loop(path)
end

local function reject_group(row_group, reason, failures)
  for _, row in ipairs(row_group.rows) do failures[#failures + 1] = { row = row, reason = reason } end
end

-- Returns whether an error concerns only this file (such as content in another format), so other files can be written.
local function is_file_error(path, message, code) return code == "EINVAL" and message:find(path, 1, true) ~= nil end

local function make_parent_directory(self, path)
  local ok <const>, message, code = output_names.make_directory(path:match "^(.*)/", self.unsynced_dirs)
  if not ok then return nil, message, code end
  return output_names.sync_directories(self.unsynced_dirs)
end

local function open_output_file(self, number, path, checkpoint)
  local handle <const>, message, code =
    destination.open_at_path(path, journal_path(self, number), checkpoint, self.options, self.context, self.series)
  if not handle then return nil, message, code end
  function handle.prepare_path() -- Another program may have deleted or replaced the directory since the last file.
    local is_inside <const>, escape_error, escape_code = self.confinement:check(path)
    if not is_inside then return nil, escape_error, escape_code end
    return make_parent_directory(self, path)
  end
  local target <const> = { number = number, path = path, handle = handle, place = checkpoint, last_used = 0 }
  self.open[path], self.open_count = target, self.open_count + 1
  return target
end

local function flush_output_file(target, is_end)
  local checkpoint <const>, message, code = destination.flush(target.handle, is_end)
  if message then return nil, message, code end
  target.place, target.is_dirty = checkpoint, false
  return true
end

local function close_least_recent(self)
  local oldest_target
  for _, target in pairs(self.open) do
    if not oldest_target or target.last_used < oldest_target.last_used then oldest_target = target end
  end
  local ok <const>, message, code = flush_output_file(oldest_target, true)
  if not ok then return nil, message, code end
  destination.close(oldest_target.handle)
  self.open[oldest_target.path], self.open_count = nil, self.open_count - 1
  local finished <const> = oldest_target.place and oldest_target.place.finished or {}
  self.closed[#self.closed + 1] = { number = oldest_target.number, path = oldest_target.path, finished = finished }
  return true
end

local function output_file_for(self, path)
  if self.open[path] then return self.open[path] end
  local ok, message, code = true, nil, nil
  while ok and self.open_count >= self.options.max_open do ok, message, code = close_least_recent(self) end
  if ok then ok, message, code = make_parent_directory(self, path) end
  if not ok then return nil, message, code end
  self.last_number = self.last_number + 1
  return open_output_file(self, self.last_number, path)
end

local function latest_checkpoint_path(self) return self.context.folder .. "/latest-place" end

-- Returns the checkpoint to recover to. After a rewind it uses the latest one, because closed files must not change.
local function initial_checkpoint(self)
  local checkpoint <const> = self.context.place and self.context.place.open and self.context.place or nil
  local checkpoint_file <close> = self.context.start and io.open(latest_checkpoint_path(self), "rb") or nil
  local latest <const> = checkpoint_file and json.decode(checkpoint_file:read "a")
  if type(latest) == "table" and (not checkpoint or latest.sequence > checkpoint.sequence) then return latest end
  return checkpoint
end

local function publish_closed_files(self, closed)
  for _, stored_entry in ipairs(closed) do
    local entry <const> = moved_outputs.relocate(self, stored_entry)
    local ok <const>, message, code =
      destination.publish_finished(entry.path, entry.finished, self.options, self.context)
    if not ok then return nil, message, code end
  end
  return true
end

local function recover_output_files(self, checkpoint)
  local journal_numbers <const>, is_in_checkpoint <const> = {}, {}
  for _, entry in ipairs(checkpoint.open) do is_in_checkpoint[entry.number] = true end
  for _, name in ipairs(directory.list(self.context.folder) or {}) do
    journal_numbers[#journal_numbers + 1] = tonumber(name:match "^begun%-(%d+)$" or "")
  end
  table.sort(journal_numbers, function(a, b) return a > b end) -- Undo newest first: journals can share a path.
  for _, number in ipairs(journal_numbers) do
    local ok, message, code = true, nil, nil
    if number > checkpoint.last_number then
      ok, message, code = moved_outputs.roll_back(self, journal_path(self, number))
    end
    if ok and not is_in_checkpoint[number] then ok, message, code = file.remove(journal_path(self, number)) end
    if ok and number > checkpoint.last_number then ok, message, code = file.sync_directory(self.context.folder) end
    if not ok then return nil, message, code end
  end
  self.last_number, self.sequence = checkpoint.last_number, checkpoint.sequence
  local ok, message, code = publish_closed_files(self, checkpoint.closed)
  for _, stored_entry in ipairs(checkpoint.open) do
    local entry <const> = moved_outputs.relocate(self, stored_entry)
    if ok and file.stat(entry.path:match "^.*/") then
      ok, message, code = open_output_file(self, entry.number, entry.path, entry.place)
    end
  end
  return ok, message, code
end

function M.open(options, context)
  local self <const>, reason, err_code = new_destination(options, context)
  if not self then return nil, reason, err_code end
  local checkpoint <const> = initial_checkpoint(self)
  self.series = parquet_spool.series(options, context, checkpoint and checkpoint.series)
  local ok <const>, message, code =
    recover_output_files(self, checkpoint or { open = {}, closed = {}, last_number = 0, sequence = 0 })
  if ok then return self, checkpoint ~= context.place and checkpoint or nil end
  M.close(self)
  return nil, message, code
end

function M.would(options, context, batch)
  local self <const>, reason = new_destination(options, context)
  if not self then return nil, reason end
  local row_groups <const>, failures <const> = self.template:group(batch)
  for _, row_group in ipairs(row_groups) do
    local problem <const> = check_group_path(self, row_group)
    if problem then
      reject_group(row_group, problem, failures)
    else
      local path <const> = path_of(self, row_group)
      local is_writable, message = writable_path.check_directory(path:match "^(.*)/", true)
      if not is_writable then return nil, message end
      local group_batch <const> = self.template:select(batch, row_group.rows)
      local rows <const>, err, code = destination.check_records(path, options, context, group_batch)
      if not rows and not is_file_error(path, err, code) then return nil, err end
      if not rows then reject_group(row_group, err, failures) end
      for _, entry in ipairs(rows or {}) do
        failures[#failures + 1] = { row = row_group.rows[entry.row], reason = entry.reason }
      end
    end
  end
  return failures
end

local function write_rows(self, path, row_group, rows)
  local target <const>, message, code = output_file_for(self, path)
  if not target then return nil, message, code end
  if not target.handle.data_set then
    local name <const>, pattern <const> = self.template:data_set_of(row_group)
    target.handle.data_set = { name = name, root = self.root .. "/", pattern = pattern:sub(self.fixed_size + 1) }
  end
  self.use_counter = self.use_counter + 1
  target.last_used, target.is_dirty = self.use_counter, true
  return destination.write(target.handle, rows, self.pending.at)
end

-- Windows and macOS ignore case, so the values "EU" and "eu" select the same file, which must have only one writer.
local function path_of_open_file(self, path)
  if platform.name == "linux" then return path end
  local stat <const> = file.stat(path)
  for open_path, target in pairs(stat and self.open or {}) do
    if destination.is_writing(target.handle, stat) then return open_path end
  end
  for open_path in pairs(self.open) do
    if paths.fold_case(open_path) == paths.fold_case(path) then return open_path end
  end
  return path
end

local function write_group(self, batch, row_group, failures)
  local path <const> = path_of_open_file(self, path_of(self, row_group))
  local problem <const> = not self.open[path] and check_group_path(self, row_group)
  if problem then
    reject_group(row_group, problem, failures)
    return true
  end
  local ok <const>, rejected, code = write_rows(self, path, row_group, self.template:select(batch, row_group.rows))
  if not ok and is_file_error(path, rejected, code) then
    reject_group(row_group, rejected, failures)
    return true
  end
  if not ok then return nil, rejected, code end
  for _, entry in ipairs(rejected or {}) do
    failures[#failures + 1] = { row = row_group.rows[entry.row], reason = entry.reason }
  end
  return true
end

function M.write(self, batch, batch_position)
  -- Groups the rows by output file, unless this is a retry, which continues with the group that failed.
  if not self.pending or self.pending.at ~= batch_position then
    local row_groups <const>, failures <const> = self.template:group(batch)
    local ordered_groups <const> = {} -- Open files go first, so that none is closed just before it is needed.
    for _, wants_open in ipairs { true, false } do
      for _, group in ipairs(row_groups) do
        if (self.open[path_of(self, group)] ~= nil) == wants_open then ordered_groups[#ordered_groups + 1] = group end
      end
    end
    self.pending = { at = batch_position, groups = ordered_groups, failures = failures, done_count = 0 }
  end
  local pending_write <const> = self.pending
  while pending_write.done_count < #pending_write.groups do
    local ok <const>, message, code = write_group(self, batch, pending_write.groups[pending_write.done_count + 1],
      pending_write.failures)
    if not ok then return nil, message, code end
    pending_write.done_count = pending_write.done_count + 1
    if batch_position.progress then batch_position.progress() end
  end
  self.pending = nil
  table.sort(pending_write.failures, function(a, b) return a.row < b.row end)
  return true, pending_write.failures
end

---@param self table
function M.flush(self, is_end)
  local open_targets <const>, closed_targets <const> = {}, {}
  for _, target in pairs(self.open) do
    if target.is_dirty or is_end or destination.due(target.handle) then
      local ok <const>, message, code = flush_output_file(target, is_end)
      if not ok then return nil, message, code end
    end
    open_targets[#open_targets + 1] = { number = target.number, path = target.path, place = target.place }
  end
  for _, entry in ipairs(self.closed) do closed_targets[#closed_targets + 1] = entry.finished[1] and entry or nil end
  self.sequence = self.sequence + 1
  return {
    open = open_targets, closed = closed_targets, last_number = self.last_number, sequence = self.sequence,
    series = self.series:state(),
  }
end

---@param self table
function M.due(self)
  for _, target in pairs(self.open) do
    if destination.due(target.handle) then return true end
  end
  return false
end

-- Requests an early flush after many files were closed. The next checkpoint lists each of them, and must stay small.
function M.urgent(self) return #self.closed >= self.options.max_open end

local function save_checkpoint(self, checkpoint)
  local path <const> = latest_checkpoint_path(self)
  local descriptor <const>, reason, err_code = file.open(path .. ".new", "w")
  if not descriptor then return nil, reason, err_code end
  local ok, message, code = file.append(descriptor, assert(json.encode(checkpoint)))
  if ok then ok, message, code = file.sync(descriptor) end
  file.close(descriptor)
  if not ok then return nil, message, code end
  return file.rename(path .. ".new", path)
end

---@param self table
function M.stored(self, checkpoint)
  local ok, message, code = save_checkpoint(self, checkpoint)
  if ok then ok, message, code = publish_closed_files(self, self.closed) end
  if not ok then return nil, message, code end
  -- If a journal cannot be removed here, recovery removes it.
  for _, entry in ipairs(self.closed) do os.remove(journal_path(self, entry.number)) end
  self.closed = {}
  for _, target in pairs(self.open) do
    if target.place then ok, message, code = destination.stored(target.handle, target.place) end
    if not ok then return nil, message, code end
  end
  return true
end

---@param self table
function M.close(self)
  for _, target in pairs(self.open) do destination.close(target.handle) end
end

return M
