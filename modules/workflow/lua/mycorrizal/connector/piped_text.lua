-- Parses text that arrives in chunks and cannot be read again, as from a pipe. Its first bytes determine the format.

local format_detection <const> = require "mycorrizal.connector.format_detection"
local loop <const> = require "mycorrizal.io.loop"
local record <const> = require "mycorrizal.record"
local task <const> = require "mycorrizal.task"

local M <const> = {}

local DETECTION_BYTES <const> = 1 << 16
local PAUSE_MS <const> = 100 -- how long format detection waits for more input
local SAMPLE_BYTES_MAX <const>, SAMPLE_MS_MAX <const> = 16 << 20, 3000 -- limits of the search for a column's format

---@class myco.piped_text
---@field batch myco.record.batch
---@field private name string the name of the input, for messages
---@field private input table
---@field private format_options table the user's format options
---@field private engine myco.record.engine
---@field private record_max integer?
---@field private can_stop boolean?
---@field private log fun(level: string, message: string)
---@field private spare myco.record.batch? a batch whose memory all idle inputs share
---@field private parser myco.record.parser? nil until the format has been detected
---@field private head string the first bytes, collected for format detection
---@field private sampled string[] the chunks after `head` that format detection has read ahead
---@field private is_done boolean?
local PipedText <const> = {}
PipedText.__index = PipedText

--- Creates a parser for `input`. input:read() must return at least one byte, or "" at the end, and input:is_ready()
--- whether read() would return at once. For `format_options`, see format_detection.lua. A record longer than
--- `record_max` is an error. An ambiguous date or number after the first rows is an error only with `can_stop`.
--- Otherwise its row fails, because a sender that keeps running would lose all later rows.
--- To save memory, many inputs can share one `spare` batch. Then call rest() after consuming each read()'s records.
---@param engine myco.record.engine
---@param input table
---@param options { name: string, format_options: table, log: function, record_max: integer?,
---can_stop: boolean?, spare: myco.record.batch? }
---@return myco.piped_text?
---@return string? message
---@return string? code
function M.open(engine, input, options)
  local detector, message, code = record.sniff { options = options.format_options }
  if not detector then return nil, message, code end
  local self = setmetatable({
    name = options.name, input = input, format_options = options.format_options, log = options.log,
    record_max = options.record_max, spare = options.spare, engine = engine, batch = engine:batch(), head = "",
    sampled = {}, can_stop = options.can_stop,
  }, PipedText)
  return self
end

local function read_chunk(self)
  if self.sampled[1] then return table.remove(self.sampled, 1) end
  return self.input:read()
end

-- Waits briefly for the input, and returns whether it has paused.
local function has_paused(self)
  for _ = 1, PAUSE_MS // 10 do
    if self.input:is_ready() then return false end
    task.sleep "10ms"
  end
  return not self.input:is_ready()
end

-- Buffers input in `head` for format detection, up to DETECTION_BYTES or until the input pauses or ends.
local function read_head(self)
  repeat
    local bytes, message, code = read_chunk(self)
    if not bytes then return nil, message, code end
    self.is_done = bytes == ""
    self.head = self.head .. bytes
  until self.is_done or #self.head >= DETECTION_BYTES or has_paused(self)
  return true
end

-- Gives the detector the complete `lines` of `head`, and later ones while it needs them and they keep arriving.
-- Inputs that share a spare batch are too numerous to read ahead.
local function feed_sample(self, detector, lines)
  local rest, size, count = self.head:sub(#lines + 1), #self.head, 0
  local deadline_ms <const> = loop.now_ms() + SAMPLE_MS_MAX
  local has_more = not self.spare and not self.is_done and size >= DETECTION_BYTES
  while has_more and detector:feed(lines) do
    count, lines = count + 1, ""
    if size >= SAMPLE_BYTES_MAX or loop.now_ms() > deadline_ms or has_paused(self) then break end
    local bytes, message, code = self.sampled[count], nil, nil
    if not bytes then bytes, message, code = self.input:read() end
    if not bytes then return nil, message, code end
    self.sampled[count], size, rest, has_more = bytes, size + #bytes, rest .. bytes, bytes ~= ""
    lines = not has_more and rest or bytes:find("\n", 1, true) and rest:match "^.*\n" or ""
    rest = rest:sub(#lines + 1)
  end
  detector:feed(lines, true)
  return true
end

local function exceeds_record_max(self, size)
  return self.record_max and size > self.record_max
end

local function too_long_error(self)
  return nil, ("%s: a record is longer than %d bytes"):format(self.name, self.record_max), "ETOOBIG"
end

-- Detects the format once a whole record has arrived. Returns nil without a message if the input has no records.
local function detect_format(self)
  while not self.is_done do
    local ok, message, code = read_head(self)
    if not ok then return nil, message, code end
    local complete_lines = self.is_done and self.head or self.head:match("^.*\n")
    if not complete_lines and format_detection.starts_document(self.head, self.format_options) then
      complete_lines = self.head:match "^.*[\0-\127]" -- The last character may be incomplete.
    end
    if complete_lines then
      local detector = assert(record.sniff { options = self.format_options })
      ok, message, code = feed_sample(self, detector, complete_lines)
      if not ok then return nil, message, code end
      local detection
      detection, message, code = detector:found()
      if not detection then return nil, ("cannot detect the format of %s: %s"):format(self.name, message), code end
      if detection.format then return detection end
      if self.is_done and detection.says then self.log("info", ("%s: %s"):format(self.name, detection.says)) end
    elseif exceeds_record_max(self, #self.head) then
      return too_long_error(self)
    end
  end
end

--- Lends the batch's memory to the shared `spare` batch, if any. Parsed records are discarded; a partial one is kept.
function PipedText:rest()
  if self.spare then self.batch:lend(self.spare) end
end

local function fill_batch(self, bytes)
  if self.spare then self.batch:borrow(self.spare) end
  return self.batch:fill(bytes)
end

-- Creates the parser, and fills the batch with the bytes that were collected for format detection.
local function start_parsing(self)
  local detection, message, code = detect_format(self)
  if not detection then return nil, message, code end
  self.log("info", ("%s: %s"):format(self.name, detection.says))
  if detection.format == "csv" then detection.options.fail_ambiguous = not self.can_stop end
  self.parser, message, code = self.engine:parser(detection.format, detection.options)
  if not self.parser then return nil, message, code end
  self.batch:encoding(detection.encoding)
  self.batch:seek(detection.begin, detection.lines)
  while #self.head < detection.begin do self.head = self.head .. read_chunk(self) end
  local head_bytes = self.head:sub(detection.begin + 1)
  self.head = ""
  return fill_batch(self, head_bytes)
end

--- Waits for at least one complete record, and returns a batch of all complete records. Returns nil at the end.
---@return myco.record.batch?
---@return string? message
---@return string? code
function PipedText:read()
  self.batch:turn()
  local filled, message, code = true, nil, nil
  if not self.parser then filled, message, code = start_parsing(self) end
  while filled do
    local records
    records, message, code = self.parser:parse(self.batch, self.is_done)
    if not records then return nil, message, code end
    if self.batch:used() > 0 then return self.batch end
    if self.is_done then return nil end
    if exceeds_record_max(self, self.batch:left()) then return too_long_error(self) end
    if not self.input:is_ready() then self:rest() end
    local bytes
    bytes, message, code = read_chunk(self)
    if not bytes then return nil, message, code end
    self.is_done = bytes == ""
    filled, message, code = fill_batch(self, bytes)
  end
  return nil, message, code
end

return M
