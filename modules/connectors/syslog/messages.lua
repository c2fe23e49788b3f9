-- Converts syslog messages to records, with the same fields as syslog lines that are read from files. An RFC 3164
-- timestamp gets the receiver's year and time zone. Bytes that are not valid UTF-8 are read as Windows-1252.

local core <const> = require "mycorrizal.core"
local frames <const> = require "connectors.syslog.frames"

local M <const> = {}

local HEADER_SCAN_BYTES <const> = 40 -- enough for the priority, the time, a year and a zone

-- The code points of the bytes 0x80 to 0x9F in Windows-1252. The other bytes are the same as in Latin-1.
local CODE_POINT_BY_WINDOWS_1252_BYTE <const> = {}
for i, code in ipairs {
  0x20AC, 0x81, 0x201A, 0x192, 0x201E, 0x2026, 0x2020, 0x2021, 0x2C6, 0x2030, 0x160, 0x2039, 0x152, 0x8D, 0x17D, 0x8F,
  0x90, 0x2018, 0x2019, 0x201C, 0x201D, 0x2022, 0x2013, 0x2014, 0x2DC, 0x2122, 0x161, 0x203A, 0x153, 0x9D, 0x17E, 0x178,
} do
  CODE_POINT_BY_WINDOWS_1252_BYTE[0x7F + i] = code
end

-- Returns whether `text` is UTF-8 that was truncated in the middle of its last character.
local function is_truncated_utf8(text, invalid_at)
  local ends_mid_character = #text - invalid_at < 3 and text:find("^[\xC2-\xF4][\x80-\xBF]*$", invalid_at)
  return ends_mid_character and text:sub(1, invalid_at - 1):find "[\x80-\xFF]"
end

local convert_invalid_bytes <const> = core.escaper(function(char)
  local byte <const> = char:byte()
  return #char == 1 and byte > 127 and utf8.char(CODE_POINT_BY_WINDOWS_1252_BYTE[byte] or byte)
end, "utf8")

--- Converts text to UTF-8. Invalid bytes are interpreted as Windows-1252, which old devices send.
---@param text string
---@return string
function M.repair_utf8(text)
  local length <const>, invalid_at <const> = utf8.len(text)
  if not length and is_truncated_utf8(text, invalid_at) then return text:sub(1, invalid_at - 1) end
  return convert_invalid_bytes(text)
end

---@class connectors.syslog.now
---@field year integer
---@field month integer
---@field zone string

--- Returns the local year, month and UTC offset at a Unix time (default: now).
---@param seconds integer?
---@return connectors.syslog.now
function M.local_date_and_zone(seconds)
  seconds = seconds or os.time()
  local here <const>, utc <const> = os.date("*t", seconds), os.date("!*t", seconds) -- "%z" is a name on Windows.
  local days_ahead <const> = here.year ~= utc.year and here.year - utc.year or here.yday - utc.yday
  local offset_minutes <const> = (days_ahead * 24 + here.hour - utc.hour) * 60 + here.min - utc.min
  local sign <const>, minutes <const> = offset_minutes < 0 and "-" or "+", math.abs(offset_minutes)
  return { year = here.year, month = here.month, zone = ("%s%02d:%02d"):format(sign, minutes // 60, minutes % 60) }
end

--- Adds the nearest year to a timestamp that has none. A date that does not exist in that year is left unchanged.
---@param text string
---@param now connectors.syslog.now
---@return string
function M.add_year_to_timestamp(text, now)
  local header_text <const> = text:sub(1, HEADER_SCAN_BYTES):match "^<%d+>%u%l%l [ -~]*"
  if not header_text then return text end
  return frames.complete_timestamp(header_text, now) .. text:sub(#header_text + 1)
end

---@class connectors.syslog.reader
---@field private sender string? the field in which to store the sender's address
---@field private engine myco.record.engine
---@field private parse_steps any the steps that parse the field `line` as one message
---@field private parser myco.record.parser parses one message per line
---@field private batch myco.record.batch
---@field private setters table<string, any> the steps that set the sender field, by sender address
---@field private setter_count integer
local MessageConverter <const> = {}
MessageConverter.__index = MessageConverter

local CACHED_SENDERS_MAX <const> = 1000

--- Creates a reader, which converts messages to records.
---@param engine myco.record.engine
---@param sender string? The field in which to store the sender's address.
---@return connectors.syslog.reader
function M.new_reader(engine, sender)
  return setmetatable({
    sender = sender, engine = engine, batch = engine:batch(), parser = assert(engine:parser "syslog"),
    parse_steps = assert(engine:steps { { "parse", field = "line", as = "syslog", otherwise = "keep" } }),
    setters = {}, setter_count = 0,
  }, MessageConverter)
end

--- Converts messages to JSON lines. Each string is one message, even if it contains line feeds.
---@param texts string[]
---@param sender_of fun(i: integer): string Returns the address that sent message `i`.
---@return string
function MessageConverter:convert_messages(texts, sender_of)
  local rows, now = {}, M.local_date_and_zone()
  for i, text in ipairs(texts) do
    if text:byte(-1) and text:byte(-1) < 32 then text = text:match "^.*[^\r\n%z]" or "" end
    if not utf8.len(text) then text = M.repair_utf8(text) end
    if text:find "[^ \t]" then
      local row = { line = M.add_year_to_timestamp(text, now) }
      if self.sender then row[self.sender] = sender_of(i) end
      rows[#rows + 1] = row
    end
  end
  local batch = self.engine:rows(rows)
  self.parse_steps:run(batch)
  return batch:json()
end

-- Returns the steps that set the sender field to `address`. The cache is bounded, because there may be many senders.
local function steps_to_set_sender(self, address)
  if not self.setters[address] then
    if self.setter_count == CACHED_SENDERS_MAX then self.setters, self.setter_count = {}, 0 end
    self.setters[address] = assert(self.engine:steps { { "set", fields = { [self.sender] = address } } })
    self.setter_count = self.setter_count + 1
  end
  return self.setters[address]
end

--- Converts the result of frames:feed_fast_path() to JSON lines.
---@param text string
---@param from string The sender's address.
---@return string
function MessageConverter:convert_lines(text, from)
  if text == "" then return "" end
  local batch = self.batch
  batch:turn()
  assert(batch:fill(text))
  assert(self.parser:parse(batch, true))
  if self.sender then steps_to_set_sender(self, from):run(batch) end
  return batch:json()
end

return M
