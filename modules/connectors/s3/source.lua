-- The S3 source reads each object once, in the version that was listed. Its position records the current object (`key`,
-- nil between objects), the offset in it, and which objects have already been read:
--     { turn = 17, key =, etag =, offset =, lines =, found =, …, since =, seen = }

local address <const> = require "connectors.s3.address"
local content <const> = require "connectors.s3.content"
local discovery <const> = require "connectors.s3.discovery"
local format_detection <const> = require "mycorrizal.connector.format_detection"
local loop <const> = require "mycorrizal.io.loop"
local merge_tables <const> = require "mycorrizal.connector.merge_tables"
local parquet_spool <const> = require "mycorrizal.connector.parquet_spool"
local ranged_reads <const> = require "connectors.s3.ranged_reads"
local record <const> = require "mycorrizal.record"
local s3_client <const> = require "connectors.s3.client"
local task <const> = require "mycorrizal.task"

local M <const> = {}

local PARTITION_NAME <const> = "objects"
local CHUNK_BYTES <const> = 1 << 16
local WORKBOOK_FORMAT <const> = { format = "jsonl", encoding = "utf-8" } -- The workbook reader yields JSON lines.

---@class connectors.s3.source
---@field private options table
---@field private context table
---@field private client connectors.s3.client
---@field private finder connectors.s3.finder
---@field private prefetcher connectors.s3.prefetcher
---@field private format_options table The user's options that describe the format of the objects.
---@field private previous_format myco.record.found? The detected format of the previous object.
---@field private batch myco.record.batch
---@field private turn integer The sequence number of the current object.
---@field private object connectors.s3.object? The object that is being read.
---@field private content connectors.s3.content? The reader of that object's content.
---@field private found myco.record.found? The detected format of that object.
---@field private parser myco.record.parser?
---@field private cast table? Applies the option `types` to the rows of workbooks.
---@field private schemas table? Represents the column types of the last batch, if that came from a Parquet file.
---@field private offset integer The offset in that object up to which records have been delivered.
---@field private lines integer The number of lines before that offset.
---@field private position table? The position after the latest batch.
---@field private stop table? The nearest later position that a destination has stored.
---@field private prefix string
---@field private pending string? Bytes that have been read, but not yet added to the batch.
---@field private listed_ms number When the bucket was last listed.
---@field private last_key string? The key of the object that was read last.

local function start_object(self, object, position)
  self.object, self.content = object, content.new(object, self.prefetcher, self.options, self.context.log)
  self.turn = position and position.turn or object.turn or self.turn + 1
  self.offset, self.lines = position and position.offset or 0, position and position.lines or 0
  self.found, self.parser, self.pending = position and position.found, nil, nil
end

-- Continues at a position. The objects up to the next position that a destination has stored are read first.
local function resume_at(self, position)
  self.position, self.turn, self.listed_ms, self.stop = position, position and position.turn or 0, -math.huge, nil
  self.finder = discovery.new(self.client, self.prefix, self.options, position, self.context.log)
  for _, stop in ipairs(self.context.stops[PARTITION_NAME] or {}) do
    local is_ahead <const> = stop.turn and (not position or M.before(position, stop))
    if is_ahead and (not self.stop or M.before(stop, self.stop)) then self.stop = stop end
  end
  if self.stop then self.finder:queue_redeliveries(self.stop) end
  if position and position.key then start_object(self, position, position) end
end

function M.open(options, context)
  local format_options <const>, library_error, err_code = format_detection.format_options_with_parquet(options)
  if not format_options then return nil, library_error, err_code end
  local format_detector, message, code = record.sniff { options = format_options }
  if not format_detector then return nil, message, code end
  local cast_steps
  if options.types and next(options.types) then
    cast_steps, message, code = context.engine:steps { { "cast", fields = options.types } }
    if not cast_steps then return nil, "types: " .. message, code end
  end
  local bucket_address
  bucket_address, message, code = address.from_options(options, context.base)
  if not bucket_address then return nil, message, code end
  local client
  client, message, code = s3_client.open(bucket_address, options, context.log)
  if not client then return nil, message, code end
  local self = {
    options = options, context = context, client = client, format_options = format_options, cast = cast_steps,
    batch = context.engine:batch(), prefix = options.prefix or bucket_address.prefix,
  }
  self.prefetcher = ranged_reads.new(client, function(object) return self.finder:object_after(object) end)
  resume_at(self, context.positions[PARTITION_NAME])
  self.is_skipping = context.start == "now" and not self.position
  return self
end

local function finish_object(self)
  self.finder:mark_read(self.object)
  self.content:close()
  self.object, self.content, self.pending = nil, nil, nil
end

-- Returns a batch with one failed record, for input that could not be parsed into a record.
local function failed_batch(self, reason)
  local batch = self.context.engine:rows { self.object and { key = self.object.key, offset = self.offset } or {} }
  batch:fail(1, reason)
  return batch
end

-- Detects the format of the current object. Returns nil without a message if the object has no records.
local function detect_format(self)
  local read_error, read_code
  local function remember_error(result, message, code)
    read_error, read_code = message, code
    return result
  end
  local function read_range(size, offset)
    local chunks = {}
    if not remember_error(self.content:seek(offset)) then return nil end
    while size > 0 do
      local bytes = remember_error(self.content:read(size))
      if not bytes then return nil end
      if bytes == "" then break end
      chunks[#chunks + 1], size = bytes, size - #bytes
    end
    return table.concat(chunks)
  end
  if not remember_error(self.content:seek(0)) then return nil, read_error, read_code end
  local format_options <const> = self.content:is_xlsx_or_parquet() and WORKBOOK_FORMAT or self.format_options
  local detected, message, code =
    format_detection.detect(self.object.key, read_range, format_options, nil, true, true, self.context.log)
  if read_error then return nil, read_error, read_code end
  if not detected then return nil, message, code end
  if self.content:is_xlsx_or_parquet() then detected.says = self.content:parquet_reader() and "parquet" or "xlsx" end
  if not self.previous_format or self.previous_format.says ~= detected.says then
    self.context.log("info", ("%s: %s"):format(self.object.key, detected.says))
  end
  self.previous_format, self.found, self.offset, self.lines = detected, detected, detected.begin, detected.lines
  return true
end

-- Creates the parser, and positions the content and the batch at the offset where reading continues.
local function prepare_parser(self)
  local ok, message, code = true, nil, nil
  if not self.found then ok, message, code = detect_format(self) end
  if ok then ok, message, code = self.content:seek(self.offset) end
  if not ok then return nil, message, code end
  self.parser, message, code = format_detection.new_parser(self.context.engine, self.found, self.format_options)
  if not self.parser then return nil, message, code end
  self.batch:seek(self.offset, self.lines)
  self.batch:encoding(self.found.encoding)
  self.batch:name(self.object.key)
  return true
end

-- Returns the object's next bytes. Stops at each offset that a destination has stored, so that a batch ends there.
local function read_chunk(self)
  local bytes, size = self.pending, self.context.batch_size
  self.pending = nil
  if bytes then return bytes end
  for _, stored_position in ipairs(self.context.stops[PARTITION_NAME] or {}) do
    if stored_position.turn == self.turn and stored_position.offset > self.content.offset then
      size = math.min(size, stored_position.offset - self.content.offset)
    end
  end
  return self.content:read(size)
end

-- Stores the text encoding that the batch has detected, which is only known after the first non-ASCII character.
local function update_encoding(self)
  local encoding = self.batch:encoding()
  if encoding == self.found.encoding then return end
  self.found = merge_tables(self.found, { encoding = encoding }) -- Copy it: earlier positions share the table.
end

-- Skips a line that exceeds `record_max`, and returns it as a failed record.
local function skip_long_line(self)
  local bytes_after_newline
  repeat
    local bytes, message, code = self.content:read(CHUNK_BYTES)
    if not bytes then return nil, message, code end
    bytes_after_newline = bytes == "" and bytes or bytes:match("\n(.*)$")
  until bytes_after_newline
  local batch = failed_batch(self, ("line %d of %s is longer than record_max allows"):format(
    self.lines + 1, self.object.key))
  self.pending = bytes_after_newline ~= "" and bytes_after_newline or nil
  self.offset, self.lines = self.content.offset - #bytes_after_newline, self.lines + 1
  self.batch:seek(self.offset, self.lines)
  return batch
end

-- Returns the next batch of the current object, or false at its end.
local function read_records(self)
  self.batch:turn()
  while true do
    local bytes, message, code = read_chunk(self)
    if not bytes then return nil, message, code end
    local ok
    ok, message, code = self.batch:fill(bytes)
    if ok then ok, message, code = self.parser:parse(self.batch, bytes == "") end
    if not ok then return nil, message, code end
    if self.batch:used() > 0 then
      self.offset, self.lines = self.batch:begin() + self.batch:used(), self.batch:lines()
      update_encoding(self)
      local reader <const> = self.content:parquet_reader()
      self.content:restore_types(self.batch)
      self.schemas = parquet_spool.schemas_of(reader and reader.types, self.schemas)
      if self.cast and self.content:is_xlsx_or_parquet() then self.cast:run(self.batch) end
      if self.batch:left() == 0 then self.pending = read_chunk(self) end -- Read ahead, to find the object's end early.
      if self.pending == "" and self.found.format == "json" then -- Only now can a document turn out to be truncated.
        ok, message, code = self.parser:parse(self.batch, true)
        if not ok then return nil, message, code end
      end
      if self.pending == "" then finish_object(self) end
      return self.batch
    end
    if bytes == "" then return false end
    if self.content.offset - self.offset > self.options.record_max then return skip_long_line(self) end
  end
end

-- Skips a corrupt, archived, overwritten or deleted object. Returns a batch with a failed record if data was lost.
local function abandon_object(self, message, code)
  if code ~= "ECONFLICT" and code ~= "ECORRUPT" then return nil, message, code end
  local has_lost_data = self.offset > 0 or code == "ECORRUPT"
  local full_message <const> = message:find(self.object.key, 1, true) and message or self.object.key .. ": " .. message
  if not has_lost_data then self.context.log("warn", full_message .. " before it could be read") end
  local batch = has_lost_data and failed_batch(self, code == "ECORRUPT" and full_message
    or ("%s while it was being read: the data after byte %d is lost"):format(message, self.offset))
  finish_object(self)
  return batch
end

local function read_object(self)
  local batch, message, code = true, nil, nil
  self.last_key = self.object.key
  if not self.parser then batch, message, code = prepare_parser(self) end
  if batch then batch, message, code = read_records(self) end
  if batch then return batch end
  if message then
    self.parser, self.pending = nil, nil -- The next call creates a new parser, which resumes at the current offset.
    return abandon_object(self, message, code)
  end
  finish_object(self)
  return false
end

local function list_bucket_when_due(self)
  local wait_ms = self.listed_ms + self.options.every * 1000 - loop.now_ms()
  if wait_ms > 0 and not self.finder:has_more() then task.sleep(wait_ms / 1000) end
  local ok, message, code = self.finder:refill_queue()
  if ok then self.listed_ms = loop.now_ms() end
  return ok, message, code
end

local function current_position(self)
  local since_ms, seen = self.finder:prune_and_snapshot(self.object)
  local result = {
    turn = self.turn, offset = self.offset, lines = self.lines, found = self.found, since = since_ms, seen = seen,
    day_counts = self.finder.day_counts,
  }
  for _, name in ipairs { "key", "etag", "size", "modified" } do result[name] = self.object and self.object[name] end
  self.position = result
  return result
end

-- The report keeps the place of the latest batch. Rereading may end no batch at any later place, and a destination that
-- had stored one would then skip a batch.
local function report_missed_objects(self)
  local batch <const>, report <const> = failed_batch(self, self.finder.missed), (self.position.report or 0) + 1
  self.position = merge_tables(self.position, { day_counts = self.finder.day_counts, report = report })
  self.finder.missed = nil
  return batch, PARTITION_NAME, self.position
end

-- A destination skips all batches up to its position, so one must end there even if its object no longer exists.
local function skip_to_stop(self)
  self.context.log("warn", "objects were deleted or overwritten before all destinations had received them")
  resume_at(self, self.stop)
  return self.context.engine:rows {}, PARTITION_NAME, self.position
end

-- Skips the existing objects (--from now), and returns an empty batch whose position records that.
local function skip_existing_objects(self)
  local ok, message, code = self.finder:skip_existing()
  if not ok then return nil, message, code end
  self.is_skipping, self.listed_ms, self.offset, self.lines = false, loop.now_ms(), 0, 0
  return self.context.engine:rows {}, PARTITION_NAME, current_position(self)
end

function M.read(self)
  if self.is_skipping then return skip_existing_objects(self) end
  while true do
    while self.object do
      local batch <const>, message, code = read_object(self)
      if batch then return batch, PARTITION_NAME, current_position(self) end
      if message then return nil, message, code end
    end
    if self.finder.missed then return report_missed_objects(self) end
    local object <const> = self.finder:pop_object()
    local is_at_end <const> = not object and self.listed_ms > 0 and not self.finder:has_more()
    if self.stop and (is_at_end or object and object.order == math.huge) then
      if not self.position or M.before(self.position, self.stop) then return skip_to_stop(self) end
      resume_at(self, self.position)
    elseif object then
      start_object(self, object)
    elseif is_at_end and self.context.once then
      return nil
    else
      local ok <const>, message, code = list_bucket_when_due(self)
      if not ok then return nil, message, code end
    end
  end
end

--- Returns the positions from which only the objects that were modified since `time_ms` are read.
function M.since(_, _, time_ms)
  return { [PARTITION_NAME] = { turn = 0, offset = 0, lines = 0, since = time_ms, seen = {} } }
end

--- Returns the key of the object that was read last.
function M.place(self) return self.last_key end

function M.schemas(self) return self.schemas end

function M.before(a, b)
  if a.turn ~= b.turn then return a.turn < b.turn end
  return a.offset < b.offset
end

--- Returns the total size of the listed objects that have not been started yet.
function M.lag(self) return self.finder.bytes end

function M.backlog(self)
  if self.listed_ms < 0 or self.finder.bytes > 0 or self.finder:has_more() then return nil end
  return { self.object and PARTITION_NAME }
end

function M.close(self)
  if self.content then self.content:close() end
  self.client:close()
end

return M
