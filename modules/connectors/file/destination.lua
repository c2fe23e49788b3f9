-- The file destination writes each record exactly once, even if the process crashes.
--
--     write … write → flush: fsync → the checkpoint is stored with the positions → write …
--
-- After a crash, the file is truncated to the checkpoint (`context.place`), and the later records are delivered again.
-- The option `whole` gives a file a hidden name until a checkpoint lists it as finished, so no reader sees part of it.

local compressed_output <const> = require "connectors.file.compressed_output"
local confinement <const> = require "mycorrizal.connector.confinement"
local external_rotation <const> = require "connectors.file.external_rotation"
local file <const> = require "mycorrizal.io.file"
local loop <const> = require "mycorrizal.io.loop"
local output <const> = require "connectors.file.output"
local output_claims <const> = require "connectors.file.output_claims"
local output_format <const> = require "connectors.file.output_format"
local output_journal <const> = require "connectors.file.output_journal"
local output_paths <const> = require "connectors.file.output_paths"
local output_recovery <const> = require "connectors.file.output_recovery"
local parquet <const> = require "mycorrizal.io.parquet"
local parquet_output <const> = require "connectors.file.parquet_output"
local parquet_spool <const> = require "mycorrizal.connector.parquet_spool"
local relative_path <const> = require "mycorrizal.connector.relative_path"
local writable_path <const> = require "mycorrizal.connector.writable_path"
local xlsx_output <const> = require "connectors.file.xlsx_output"

local M <const> = {}

---@class connectors.file.destination
---@field private options table
---@field private context table
---@field private path string
---@field private directory string
---@field private confinement myco.confinement
---@field private journal connectors.file.journal
---@field private layout connectors.file.layout
---@field private compressor connectors.file.compressor?
---@field private output connectors.file.output?
---@field private workbook connectors.file.workbook? The workbook that is being written to `output`.
---@field data_set { name: string, root: string, pattern: string }? See FieldTemplate:data_set_of().
---@field private series myco.parquet_series
---@field private mark connectors.file.mark? The identity and size of the output file at its last fsync.
---@field private finished string[] Complete files that keep a hidden name until the checkpoint is stored.
---@field private unconfirmed connectors.file.unconfirmed? Records to write again, as the file was rotated meanwhile.
---@field private unstored "written"|"flushed"|nil The state of the records that no stored checkpoint includes.
---@field prepare_path (fun(): true?, string?, string?)? Prepares the path for each file after the first.

-- Renames a finished hidden file to its final, visible name.
local function rename_to_final_name(self, path, start_time)
  if not file.stat(path) then return true end -- It was already published before a crash.
  local ok, message, code = parquet_output.convert_spool(path, self.path, self.context.log)
  if not ok then return nil, message, code end
  local is_single_file = self.options.size == 0 and self.options.every == 0 and not file.stat(self.path)
  ok, message, code = file.rename(path, is_single_file and self.path or output_paths.dated_path(self.path, start_time))
  if ok then return file.sync_directory(self.directory) end
  return nil, message, code
end

-- Returns a new record writer, because each file has its own header. Returns nil for JSON Lines, which has no header.
local function new_writer(self, columns, has_header)
  local options <const>, format <const> = self.options, self.layout.format
  if format == "jsonl" then return nil end
  if format == "parquet" then return self.series:encoder() end
  local writer_options = { columns = columns or options.columns }
  if columns then writer_options.header, writer_options.strict = has_header or false, not options.columns end
  if format == "csv" then
    writer_options.separator, writer_options.guard_formulas = options.separator or self.layout.separator,
      options.guard_formulas
  end
  return self.context.engine:writer(format == "csv" and "csv" or "sheet", writer_options)
end

-- Returns the record writer for a file. The format of a non-empty file is used for it and for all later files. Set
-- `is_resumed` to skip the encoding check for a file that this destination has already checked.
local function record_writer_for(self, path, size, is_resumed)
  if size == 0 or self.layout.format == "parquet" then return new_writer(self) end
  if self.workbook then return new_writer(self, self.workbook.columns) end
  local layout <const>, columns, code = output_format.detect_existing_layout(path, self.options)
  if not layout then return nil, columns, code end
  if layout.format == "csv" and not layout.packing and not is_resumed then
    local ok <const>, message, err_code = output_format.check_csv_encoding(path)
    if not ok then return nil, message, err_code end
  end
  self.layout = layout
  return new_writer(self, columns)
end

-- Makes a file the current output. With `saved_state` (from a checkpoint), resumes the file. Otherwise adds it to
-- the recovery journal, but only if its format is accepted, so that recovery never truncates a rejected file.
local function set_output(self, opened, saved_state, existed)
  self.workbook = self.layout.format == "xlsx" and xlsx_output.new(saved_state and saved_state.book) or nil
  local writer, message, code = record_writer_for(self, opened.path, opened.size, saved_state ~= nil)
  if not message and not saved_state then message, code = select(2, self.journal:add(opened, existed, self.path)) end
  local is_text_format <const> = not self.workbook and not self.layout.packing and self.layout.format ~= "parquet"
  if not message and is_text_format then message, code = select(2, opened:end_line()) end
  if message then
    opened:close()
    return nil, message, code
  end
  opened.confirmed = opened.size
  if saved_state then opened.entry = saved_state.entry end
  if saved_state and saved_state.group then writer = self.series:encoder(saved_state.group) end
  self.output, self.writer = opened, writer
  self.compressor = self.layout.packing and compressed_output.new(opened, self.layout.packing)
  return true
end

local function open_next_file(self)
  if self.mark and self.prepare_path then
    local is_ready <const>, problem, err_code = self.prepare_path()
    if not is_ready then return nil, problem, err_code end
  end
  local start_time = math.floor(loop.wall_ms() / 1000)
  local path <const>, failure, err_code = self.journal:reserve_next_path(self.path, self.is_hidden)
  if not path then return nil, failure, err_code end
  local is_path_allowed <const>, escape_error, escape_code = self.confinement:check(path)
  if not is_path_allowed then return nil, escape_error, escape_code end
  local did_exist <const> = not self.is_hidden and file.stat(path) ~= nil
  local new_output, message, code = output.open(path, start_time)
  if not new_output then return nil, message, code end
  local ok
  ok, message, code = file.sync_directory(self.directory)
  if not ok then
    new_output:close()
    return nil, message, code
  end
  return set_output(self, new_output, nil, did_exist)
end

-- Returns whether the file must be rotated because of its size or age, or because `row_count` more rows do not fit.
local function is_full(self, row_count)
  local size_max, interval_s = self.options.size, self.options.every
  if self.output.size == 0 then return false end
  if self.workbook and self.workbook:is_full(row_count or 0) then return true end
  return size_max > 0 and self.output.size >= size_max
    or interval_s > 0 and loop.wall_ms() / 1000 - self.output.began >= interval_s
end

local function follow_rotation(self) return external_rotation.follow_rotation(self, open_next_file, new_writer) end

-- Syncs all records to disk, and stores the file's state in self.mark. Closes the file if another program rotated it.
local function sync_output(self)
  repeat
    local ok, message, code = follow_rotation(self)
    if not ok or not self.output then return ok, message, code end
    if self.compressor then ok, message, code = self.compressor:compress_and_write() end
    local synced_state
    if ok then synced_state, message, code = self.output:sync() end
    if synced_state then ok, message, code = self.output:detect_rotation() end
    if not synced_state or not ok then return nil, message, code end
    if self.workbook then synced_state.book = self.workbook:checkpoint_state() end
    if self.layout.format == "parquet" then synced_state.group = self.writer.group end
    if not self.output.change then self.mark = synced_state end
  until not self.output.change
  if not self.output:has_other_writer() then return true end
  return output_recovery.report_other_writer(self.journal, self.mark, self.context.log)
end

-- Syncs and closes the current file. A visible file is renamed with its date; a hidden one is listed as finished.
local function finish_file(self)
  self.unstored = "written"
  local ok, message, code = true, nil, nil
  if self.workbook and not self.workbook.is_finished then ok, message, code = self.workbook:finish(self.output) end
  if self.layout.format == "parquet" then ok, message, code = parquet_output.finish(self.writer, self.output) end
  if ok then ok, message, code = sync_output(self) end
  if not ok or not self.output then return ok, message, code end
  local synced_state <const> = self.mark
  if self.is_hidden then
    self.finished[#self.finished + 1] = { path = synced_state.path, began = synced_state.began }
  elseif self.output:is_at_path() then
    ok, message, code = file.rename(self.path, output_paths.dated_path(self.path, synced_state.began))
  end
  if not ok then return nil, message, code end
  self.output:close()
  self.output = nil
  return true
end

local function is_last_file_finished(checkpoint)
  for _, entry in ipairs(checkpoint.finished) do
    if entry.path == checkpoint.file.path then return true end
  end
  return false
end

-- Resumes from a checkpoint: publishes its finished files, and reopens its current file, cut to the stored offset.
local function resume_output(self, checkpoint)
  for _, entry in ipairs(checkpoint.finished) do
    local ok, message, code = rename_to_final_name(self, entry.path, entry.began)
    if not ok then return nil, message, code end
  end
  self.mark = checkpoint.file
  if checkpoint.is_closed or is_last_file_finished(checkpoint) then return true end
  local path =
    output_paths.find_by_inode(self.path, checkpoint.file.device, checkpoint.file.inode, checkpoint.file.path)
  local opened, message, code
  if path then
    opened, message, code = output.open(path, checkpoint.file.began)
    if not opened then return nil, message, code end
  end
  if not opened or not opened:matches_mark(checkpoint.file) then
    if opened then opened:close() end
    self.context.log("warn", checkpoint.file.path .. " was deleted or modified by another program; starting a new file")
    return true
  end
  local ok
  ok, message, code = output_recovery.cut_to_mark(opened, self.journal, checkpoint.file, self.context.log)
  local is_same_format <const> = ((checkpoint.layout or {}).format == "parquet") == (self.layout.format == "parquet")
  if ok and is_same_format and path == checkpoint.file.path then return set_output(self, opened, checkpoint.file) end
  opened:close()
  if ok and not is_same_format and path ~= self.path and path == checkpoint.file.path then
    return nil, ("cannot continue %s in another format: restore `format` until that file is finished"):format(path),
      "EINVAL"
  end
  return ok, message, code
end

-- Restores the output files to the state of the checkpoint after a crash.
local function recover_output(self, checkpoint)
  checkpoint = output_recovery.relocate(checkpoint, self.journal, self.directory)
  local ok, message, code = output_recovery.roll_back_files(self.journal, checkpoint and checkpoint.file, self.path)
  if ok and checkpoint then ok, message, code = resume_output(self, checkpoint) end
  if ok then ok, message, code = self.journal:finish_recovery(self.mark) end
  if not ok and self.output then self.output:close() end
  return ok, message, code
end

local function resolve_path(options, context)
  local path = relative_path(options.path, context) --[[@as string]]
  return path, path:match("^(.*)/[^/]*$")
end

--- For a dry run: returns the records that do not fit the columns of a CSV file, or that Parquet cannot hold.
function M.check_records(path, options, context, batch)
  local layout <const>, problem = output_format.choose_layout(path, options)
  if not layout then return nil, problem end
  if layout.format == "parquet" then
    local parquet_library <const>, message, code = parquet.load_native_module()
    if not parquet_library then return nil, message, code end
  end
  if layout.format == "xlsx" then
    context.log("info", "the dry run does not check whether the records fit within the limits of an Excel sheet")
    return {}
  end
  local stat <const> = not options.whole and file.stat(path)
  local writer <const>, reason, code = record_writer_for(
    { layout = layout, options = options, context = context, series = parquet_spool.series(options, context) },
    path, stat and stat.size or 0)
  if not writer then return not reason and {} or nil, reason, code end
  local prior_failures <const> = #batch:failures()
  if layout.format == "parquet" then writer:encode(batch, context.types, true) else batch:write(writer) end
  local failures <const> = batch:failures()
  return table.move(failures, prior_failures + 1, #failures, 1, {})
end

--- For a dry run: checks the path and the records. Creates nothing.
function M.would(options, context, batch)
  local path <const>, directory <const> = resolve_path(options, context)
  local is_hidden <const> = options.whole
    or output_format.is_hidden_until_finished(output_format.layout_from_name(path, options))
  local ok, message = output_claims.check(path, directory)
  if ok then ok, message = confinement.new({ directory .. "/" }, options.follow_links, context, true):check(path) end
  if ok then ok, message = writable_path.check_file(path, is_hidden or options.size > 0 or options.every > 0) end
  if not ok then return nil, message end
  return M.check_records(path, options, context, batch)
end

--- Opens the destination for an absolute path, with its own journal and checkpoint. The caller stores `series`.
function M.open_at_path(path, journal_path, checkpoint, options, context, series)
  local directory <const> = path:match("^(.*)/[^/]*$")
  local ok, message, code = output_claims.check(path, directory, options.template)
  if not ok then return nil, message, code end
  local layout <const>, problem = output_format.choose_layout(path, options, checkpoint)
  if not layout then return nil, problem, "EINVAL" end
  if layout.format == "parquet" then
    local parquet_library <const>, reason, err_code = parquet.load_native_module()
    if not parquet_library then return nil, reason, err_code end
  end
  local self = {
    options = options, context = context, path = path, directory = directory, finished = {}, layout = layout,
    -- With `template`, links are not checked here: templated_destination.lua checks each path against its root.
    confinement = confinement.new({ directory .. "/" }, options.template or options.follow_links, context, true),
    journal = output_journal.open(journal_path), series = series,
    is_hidden = options.whole or output_format.is_hidden_until_finished(layout),
  }
  ok, message, code = recover_output(self, checkpoint)
  if not ok then return nil, message, code end
  output_claims.claim(path, context)
  return self
end

function M.open(options, context)
  -- Ignore a checkpoint without `file`: it was stored while the option `template` was set.
  local checkpoint <const> = context.place and context.place.file and context.place or nil
  return M.open_at_path(resolve_path(options, context), context.folder .. "/begun", checkpoint, options, context,
    parquet_spool.series(options, context, checkpoint and checkpoint.series))
end

--- Makes the finished files of a closed destination visible.
function M.publish_finished(path, finished, options, context)
  local closed_handle <const> = { path = path, directory = path:match "^.*/", options = options, context = context }
  for _, entry in ipairs(finished) do
    local ok <const>, message, code = rename_to_final_name(closed_handle, entry.path, entry.began)
    if not ok then return nil, message, code end
  end
  return true
end

-- Calls `write`, and returns the records that the output format rejected, in this attempt or in an earlier failed
-- attempt at the same batch. Records that had failed before the first attempt are not returned.
local function write_and_collect_rejected(self, batch, write)
  local prior_failures = self.retried_batch == batch and self.prior_failures or #batch:failures()
  local ok, message, code = write()
  self.retried_batch, self.prior_failures = not ok and batch or nil, prior_failures
  if not ok then return nil, message, code end
  local failures = batch:failures()
  return true, #failures > prior_failures and table.move(failures, prior_failures + 1, #failures, 1, {}) or nil
end

function M.write(self, batch, at)
  self.unstored = "written"
  local ok, message, code = follow_rotation(self)
  if ok and self.output and is_full(self, batch:count()) then ok, message, code = finish_file(self) end
  if ok and not self.output then ok, message, code = open_next_file(self) end
  if not ok then return nil, message, code end
  local sheet_options <const> =
    self.workbook and self.workbook:options_for_types(batch, at and at.types, self.options.columns)
  if sheet_options then self.writer, message, code = self.context.engine:writer("sheet", sheet_options) end
  if sheet_options and not self.writer then return nil, message, code end
  local failures
  ok, failures, code = write_and_collect_rejected(self, batch, function()
    if self.workbook then return self.workbook:append(batch, self.writer, self.output) end
    if self.layout.format == "parquet" then return parquet_output.write(self, batch, at and at.types) end
    return (self.compressor or self.output):write(batch, self.writer)
  end)
  -- If the first write to a file failed, its header is missing too. A new writer emits the header again.
  if not ok and self.output.size == 0 and not self.compressor then self.writer = new_writer(self) end
  if ok then self.output:check_after_write() end
  return ok, failures, code
end

-- Syncs the output, and returns the checkpoint. At the last record (`is_end`), also finishes a hidden temporary file.
function M.flush(self, is_end)
  local ok, message, code = sync_output(self)
  if ok and self.output and (is_full(self) or is_end and self.is_hidden) then ok, message, code = finish_file(self) end
  if not ok then return nil, message, code end
  self.unstored = self.unstored and "flushed"
  local finished_files <const> = table.move(self.finished, 1, #self.finished, 1, {})
  return self.mark and {
    file = self.mark, finished = finished_files, layout = self.layout, path = self.path,
    series = not self.options.template and self.series:state() or nil,
    is_closed = self.is_hidden and not self.output or nil,
  }
end

--- Returns whether the destination's current file is the one that `stat` describes.
function M.is_writing(self, stat)
  return self.output ~= nil and self.output.inode == stat.ino and self.output.device == stat.dev
end

-- Returns whether a flush is needed to rotate the file, usually because of its age.
function M.due(self)
  return self.output ~= nil and is_full(self)
end

function M.stored(self, checkpoint)
  self.journal:trim(checkpoint.file)
  if self.unstored == "flushed" then self.unstored = nil end
  for _, entry in ipairs(checkpoint.finished) do
    if self.finished[1] and self.finished[1].path == entry.path then -- If not, it was published earlier.
      local ok, message, code = rename_to_final_name(self, entry.path, entry.began)
      if not ok then return nil, message, code end
      table.remove(self.finished, 1)
    end
  end
  return true
end

function M.close(self)
  output_claims.release(self.path, self.context)
  if self.output then self.output:close() end
  local _, message <const> = self.journal:record_clean_stop(not self.unstored and self.mark or nil)
  if message then self.context.log("warn", "cannot record that the output is complete: " .. message) end
end

return M
