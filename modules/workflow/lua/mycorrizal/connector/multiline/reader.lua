-- Reads batches of lines from an underlying source, and returns batches of joined events.

local container_lines <const> = require "mycorrizal.connector.multiline.container_lines"
local continuation <const> = require "mycorrizal.connector.multiline.continuation"
local core <const> = require "mycorrizal.core"
local json <const> = require "mycorrizal.json"
local loop <const> = require "mycorrizal.io.loop"
local multiline_part <const> = require "mycorrizal.connector.multiline.part"
local record <const> = require "mycorrizal.record"
local task <const> = require "mycorrizal.task"

local M <const> = {}

local BATCH_BYTES_MAX <const> = 256 << 20 -- Large, because JSON escapes can make a line six times as long.
local TIMEOUT_CHECK_INTERVAL_MS <const> = 50 -- the interval between checks for events that have timed out
-- The most blank lines inserted between two events of a batch to preserve their line numbers.
local PADDING_LINES_MAX <const> = 1 << 20

---@class myco.multiline.reader
---@field input any the handle of the underlying source
---@field private inner table the underlying source
---@field private context table
---@field private settings myco.multiline.settings
---@field private timeout_ms number
---@field private decode fun(line: myco.multiline.line)?
---@field private fields_of (fun(path: string): string)?
---@field private parts table<string, myco.multiline.part>
---@field private latest table<string, myco.multiline.part> the newest file of each rotating log, by the log's path
---@field private markers table<string, myco.multiline.marker> the markers of the stored positions, by their `file`
---@field private current myco.multiline.part? the part whose lines were read last
---@field private pending table<myco.multiline.part, true>
---@field private ready table[] batches to return, in order; the input is read only while this list is empty
---@field private next_ready integer
---@field private next_check_ms number
---@field private read_task myco.task? the underlying read() that is in progress
---@field private has_ended boolean?
---@field private batch myco.record.batch
---@field private parser myco.record.parser
---@field private line_batch myco.record.batch
---@field private line_parser myco.record.parser
local Reader <const> = {}
Reader.__index = Reader

local function get_or_add_part(self, name, stored, stops)
  self.parts[name] = self.parts[name] or multiline_part.new(name, self.settings, stored, stops)
  for _, position in ipairs { stored or {}, table.unpack(stops or {}) } do
    local first <const> = position.continued
    for _, marker in ipairs { first, table.unpack(first and first.later or {}) } do
      self.markers[marker.file] = marker
    end
  end
  return self.parts[name]
end

--- Creates a reader that joins the lines of an open source into multi-line records.
---@param inner table
---@param input any the source's handle
---@param context table
---@param options table
---@param rules myco.multiline.rules?
---@param fields_of (fun(path: string): string)? Returns more members for the records of a file, each ending in a comma.
---@return myco.multiline.reader
function M.new(inner, input, context, options, rules, fields_of)
  local ready <const> = {}
  local self <const> = setmetatable({
    inner = inner, input = input, context = context, timeout_ms = options.multiline_timeout * 1000,
    fields_of = fields_of, decode = options.container and container_lines.decoder(context.engine) or nil, parts = {},
    pending = {}, ready = ready, next_ready = 1, next_check_ms = 0, latest = setmetatable({}, { __mode = "v" }),
    markers = {}, batch = context.engine:batch(BATCH_BYTES_MAX), parser = assert(context.engine:parser "jsonl"),
    line_batch = context.engine:batch(BATCH_BYTES_MAX), line_parser = assert(context.engine:parser "lines"),
    settings = {
      rules = rules, size_max = options.multiline_max, before = inner.before, log = context.log,
      deliver = function(part, events, to) ready[#ready + 1] = { part = part, events = events, to = to } end,
    },
  }, Reader)
  for name, stored in pairs(context.positions) do get_or_add_part(self, name, stored, context.stops[name]) end
  for name, stops in pairs(context.stops) do get_or_add_part(self, name, nil, stops):deliver_reached_stops() end
  for _, part in pairs(self.parts) do self.pending[part] = part:is_pending() or nil end
  return self
end

local function deliver_part_events(self, part)
  part:publish()
  self.pending[part] = part:is_pending() or nil
end

-- Converts a line to UTF-8 with the ordinary line parser, so the result is the same as without multiline joining.
local function convert_to_utf8(self, raw_line, encoding)
  local batch <const> = self.line_batch
  batch:turn()
  batch:seek(0, 0)
  batch:encoding(encoding)
  local row <const> = batch:fill(raw_line .. "\n") and self.line_parser:parse(batch, true) and batch:rows()()
  return row and row.line or raw_line
end

-- Adds a batch's lines to `part` from the raw input, because parsing drops blank lines and cut-off characters.
local function add_lines(self, part, batch)
  local text <const>, lines <const> = record.input(batch), {}
  local is_terminated <const>, is_text <const> = text:byte(-1) == 10, self.decode or utf8.len(text)
  for line in (is_terminated and text or text .. "\n"):gmatch "([^\n]*)\n" do lines[#lines + 1] = line end
  local base_number <const>, now_ms <const> = batch:lines() - #lines + (is_terminated and 0 or 1), loop.now_ms()
  for i, raw_line in ipairs(lines) do
    local line <const> = { text = raw_line, stream = "", number = base_number + i, from = part.input, read_ms = now_ms }
    if self.decode then self.decode(line) end
    if not is_text and not utf8.len(raw_line) then line.text = convert_to_utf8(self, raw_line, batch:encoding()) end
    if not line.is_partial and line.text:byte(-1) == 13 then line.text = line.text:sub(1, -2) end
    if not line.failure or raw_line:find "%S" then part:add(line) end
  end
end

local function is_fully_read(self, part) return (self.inner.end_of(self.input, part.name) or 0) <= part.input.offset end

-- Ends the last event of a file that has been read to its end, so that it precedes the events of the next file.
local function flush_if_fully_read(self, part)
  if not part or not self.pending[part] or part:is_replaying() or part.newer or not is_fully_read(self, part) then
    return
  end
  part:end_continuation()
  part:flush()
  deliver_part_events(self, part)
end

-- Lets the first lines of a container's log file complete the last line of the previous file.
local function begin_continuation(self, part, older_part, origin, batch)
  local file <const> = core.hash(origin:match "[^/]*/?[^/]*/?[^/]*$" .. record.input(batch):match "^[^\n]*")
  local previous <const> = older_part and is_fully_read(self, older_part) and older_part or nil
  if previous and previous.continuation and previous.continuation.older then
    part.continuation = previous.continuation:pass_on(previous, file, self.markers[file])
  else
    if older_part then older_part:end_continuation() end
    part.continuation = continuation.new(file, previous, self.markers[file], self.settings.size_max)
  end
  if part.continuation and part.continuation.older then older_part.newer = part end
end

local function process_lines(self, part, batch, to)
  local origin <const>, input <const>, current <const> = to.origin or to.path, part.input, self.current
  local older_part <const> = self.latest[origin]
  local is_newest <const> = older_part ~= part and not (older_part and older_part.input.turn > to.turn)
  if self.decode and batch:begin() == 0 then begin_continuation(self, part, is_newest and older_part, origin, batch) end
  if self.context.once and current ~= part and not (current and current:has_open_line()) then
    flush_if_fully_read(self, current)
  end
  if is_newest then
    if not input or input.offset == 0 or input.turn ~= to.turn then flush_if_fully_read(self, older_part) end
    self.latest[origin] = part
  end
  if batch:begin() ~= part.next_offset then part:flush() end
  self.current, part.path, part.next_offset = part, batch:name(), batch:begin() + batch:used()
  add_lines(self, part, batch)
end

local function process_batch(self, batch, name, to)
  local part <const> = get_or_add_part(self, name)
  part:begin(to)
  if batch:used() > 0 then
    process_lines(self, part, batch, to)
  else -- No lines: the source may have rejected one that is too long, or have failed to read the file.
    local has_advanced <const> = to.offset > (part.input and part.input.turn == to.turn and part.input.offset or 0)
    for _, failure in ipairs(batch:failures()) do
      local line <const> = {
        text = "", stream = "", number = to.lines, read_ms = 0, failure = failure.reason, json = failure.line,
      }
      if has_advanced then part:add(line) else part:report(line) end
    end
  end
  part.input = to
  deliver_part_events(self, part)
end

-- Returns whether the rest of a file's last line may be in a file that has not been read yet.
local function may_be_continued(self, part)
  return part.newer or part:has_open_line() and not self.inner.backlog(self.input)
end

-- Delivers the multi-line events that have timed out. Abandons the replay of events whose file no longer exists.
local function flush_timed_out(self)
  local now_ms <const> = loop.now_ms()
  self.next_check_ms = now_ms + TIMEOUT_CHECK_INTERVAL_MS
  for part in pairs(self.pending) do
    if part:is_replaying() then
      if not self.inner.end_of(self.input, part.name) then
        part:abandon()
        deliver_part_events(self, part)
      end
    elseif not part:is_pending() then
      self.pending[part] = nil
    elseif not self.context.once and part:has_event_idle_since(now_ms - self.timeout_ms)
        and not may_be_continued(self, part) then
      part:observe(self.inner.end_of(self.input, part.name) or 0, now_ms)
      local flush_cutoff_ms <const> = part.read_until_ms - self.timeout_ms
      local waiting <const> = part.continuation and part.continuation.lines[1]
      if waiting and waiting.read_ms <= flush_cutoff_ms then part:end_continuation() end
      part:flush(function(line) return line.read_ms <= flush_cutoff_ms end)
      deliver_part_events(self, part)
    end
  end
end

local function finish_input(self)
  self.has_ended = true
  flush_timed_out(self)
  for part in pairs(self.pending) do part:end_continuation() end
  for part in pairs(self.pending) do flush_if_fully_read(self, part) end
end

-- Returns an event as a line of JSON, and the reason if it is a failed record.
local function encode_event(self, event, fields)
  if event.json then return event.json .. "\n", event.failure end
  local engine <const>, is_text <const> = self.context.engine, utf8.len(event.text)
  local text <const> = is_text and record.quote(engine, event.text) or json.encode(event.text)
  local failure <const> = event.failure or not is_text and "the text is not valid UTF-8, and is stored as base64" or nil
  local partial_json <const> = event.is_partial and ',"partial":true' or ""
  if not event.time then return "{" .. fields .. '"line":' .. text .. partial_json .. "}\n", failure end
  local attrs_json <const> = event.attrs and ',"attrs":' .. json.encode(event.attrs) or ""
  return '{"time":' .. record.quote(engine, event.time) .. "," .. fields .. '"stream":"' .. event.stream
    .. '","message":' .. text .. attrs_json .. partial_json .. "}\n", failure
end

-- Sorts events by line number, because the streams of a container complete their events independently of each other.
local function sort_by_line(events)
  for i = 2, #events do
    if events[i].number < events[i - 1].number then
      local row_by_event <const> = {}
      for row, event in ipairs(events) do row_by_event[event] = row end
      return table.sort(events, function(a, b)
        return a.number < b.number or a.number == b.number and row_by_event[a] < row_by_event[b]
      end)
    end
  end
end

local function next_ready_batch(self)
  local ready_entry <const> = self.ready[self.next_ready]
  if not ready_entry then return nil end
  self.next_ready = self.next_ready + 1
  if not self.ready[self.next_ready] then
    for i = #self.ready, 1, -1 do self.ready[i] = nil end
    self.next_ready = 1
  end
  local batch <const>, path <const>, lines, failures = self.batch, ready_entry.part.path, {}, {}
  local fields <const> = path and self.fields_of and self.fields_of(path) or ""
  sort_by_line(ready_entry.events)
  local first_line <const> = math.max(1, ready_entry.events[1] and ready_entry.events[1].number or 1)
  local line_number = first_line
  for row, event in ipairs(ready_entry.events) do
    -- Pads with blank lines, so that the parser gives each record the line number of its event in the file.
    local padding_line_count <const> = math.max(0, math.min(event.number - line_number, PADDING_LINES_MAX))
    lines[row], failures[row] = encode_event(self, event, fields)
    if padding_line_count > 0 then lines[row] = ("\n"):rep(padding_line_count) .. lines[row] end
    line_number = line_number + padding_line_count + 1
  end
  batch:turn()
  batch:seek(0, first_line - 1)
  batch:name(path or "")
  local ok, message = batch:fill(table.concat(lines))
  if ok then ok, message = self.parser:parse(batch, true) end
  if not ok then
    return nil, ("cannot build records from the multi-line events of %s: %s. Lower the option record_max")
      :format(path, message), "EINVAL"
  end
  for row, reason in pairs(failures) do batch:fail(row, reason) end
  return batch, ready_entry.part.name, ready_entry.to
end

-- Returns the next result of the underlying source, without waiting.
local function poll_input(self)
  local read_task <const> = self.read_task
  if not read_task then return self.inner.at_hand(self.input) end
  if read_task.status == "running" then return nil end
  self.read_task = nil
  return read_task:join()
end

--- Returns the next batch, or nil if that would require waiting.
---@return myco.record.batch?
---@return string? part the part, or an error message
---@return any position the position, or an error code
function Reader:at_hand()
  while not self.ready[1] and not self.has_ended do
    local had_pending_read <const> = self.read_task ~= nil
    local batch <const>, name, to = poll_input(self)
    if batch then
      process_batch(self, batch, name, to)
      if loop.now_ms() >= self.next_check_ms then flush_timed_out(self) end
      if not self.ready[1] then task.yield() end
    elseif name then
      return nil, name, to
    elseif had_pending_read and not self.read_task then
      finish_input(self)
    else
      if loop.now_ms() >= self.next_check_ms then flush_timed_out(self) end
      break
    end
  end
  return next_ready_batch(self)
end

--- Waits for the next batch. Returns nil at the end of the input.
---@return myco.record.batch?
---@return string? part the part, or an error message
---@return any position the position, or an error code
function Reader:read()
  while true do
    local batch <const>, name, to = self:at_hand()
    if batch or name or self.has_ended then return batch, name, to end
    -- The underlying read runs in its own task and survives a timeout, because cancelling it could discard a batch.
    local read_task <const> = self.read_task or task.start(self.inner.read, self.input)
    self.read_task = read_task
    if next(self.pending) then
      task.deadline(TIMEOUT_CHECK_INTERVAL_MS / 1000, read_task.join, read_task)
    else
      read_task:join()
    end
  end
end

--- Adds the files whose events have not all been returned to `parts`, and returns that list.
---@param parts string[]
---@return string[]?
function Reader:add_backlog(parts)
  if self.read_task and self.read_task.status ~= "running" then return nil end
  for part in pairs(self.pending) do parts[#parts + 1] = part.name end
  for i = self.next_ready, #self.ready do parts[#parts + 1] = self.ready[i].part.name end
  return parts
end

--- Drops the state of files that no longer exist.
---@param names string[]
function Reader:forget(names)
  for _, name in ipairs(names) do
    if not self.pending[self.parts[name]] then self.parts[name] = nil end
  end
end

--- Cancels the underlying read. Pending events are read again at the next start.
function Reader:close()
  if self.read_task then self.read_task:cancel() end
end

return M
