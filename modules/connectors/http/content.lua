-- Converts a request body (JSON, CSV, a form or lines of text) to JSON Lines. Its headers and bytes decide the format.

local content_encoding <const> = require "mycorrizal.io.content_encoding"
local content_type <const> = require "mycorrizal.connector.content_type"
local core <const> = require "mycorrizal.core"
local forms <const> = require "connectors.http.forms"
local record <const> = require "mycorrizal.record"

local M <const> = {}

local REPORTED_FAILURES_MAX <const> = 10 -- the number of failed records that a response lists

local escape_for_json <const> =
  core.escaper(function(char) return char:find '^[\0-\31"\\]$' and ("\\u%04x"):format(char:byte()) end)
local FORM_TYPE <const> = "application/x-www-form-urlencoded"
local MULTIPART_TYPE <const> = "multipart/form-data"
-- Media types that do not reveal the format, because senders use them for any content.
local GENERIC_MEDIA_TYPES <const> = { [""] = true, ["text/plain"] = true, [FORM_TYPE] = true }

---@class connectors.http.reader
---@field private format_options table the user's options that describe the format
---@field private size_max integer the maximum size of a body after decompression
---@field private engine myco.record.engine
---@field private batch myco.record.batch
---@field private parser myco.record.parser? the cached JSON parser
local Reader <const> = {}
Reader.__index = Reader

---@param format_options table
---@param size_max integer
---@return connectors.http.reader
function M.new(format_options, size_max)
  local engine = record.engine()
  return (setmetatable({
    format_options = format_options, size_max = size_max, engine = engine,
    batch = engine:batch(4 * size_max + (1 << 20)),
  }, Reader))
end

local function decompress_body(self, request)
  local encoding = (request.headers["content-encoding"] or "identity"):lower()
  if encoding == "identity" then return request.body end
  local compression <const> = content_encoding.KINDS[encoding]
  if not compression then return nil, "unsupported Content-Encoding: use gzip, deflate or zstd", 415 end
  local body <const>, message, code =
    content_encoding.decompress(compression, request.body, self.size_max, "the request body")
  if body then return body end
  return nil, message, code == "ETOOBIG" and 413 or 400
end

local function begins_as_json(body) return body:find("^[%s\xef\xbb\xbf]*[{%[]") ~= nil end

-- Returns whether a body that begins with "[" may be plain text, such as "[INFO] started", and not a JSON array.
local function may_be_plain_text_not_json(body)
  local first_item_at <const> = body:match "^[%s\xef\xbb\xbf]*%[%s*()"
  return first_item_at ~= nil and body:sub(first_item_at, first_item_at) ~= "{"
end

-- Returns the format for a media type, false if it must be detected from the body, or nil if the type is unsupported.
local function choose_format(media_type, body)
  local declared_format <const> = content_type.format(media_type)
  if declared_format then return declared_format == "jsonl" and "json" or declared_format end
  if GENERIC_MEDIA_TYPES[media_type] then return begins_as_json(body) and "json" end
  return nil
end

-- Detects the format of a body. Returns the parser and the offset of the first record.
local function detect_parser(self, format, encoding, body)
  local format_options = { format = format or nil }
  for name, value in pairs(self.format_options) do format_options[name] = value end
  format_options.encoding = encoding or nil
  local detector, message = record.sniff { options = format_options, once = true }
  if not detector then return nil, message end
  detector:feed(body, true)
  local detected_format
  detected_format, message = detector:found()
  if not detected_format or not detected_format.format then return nil, message or "the request body is empty" end
  self.batch:encoding(detected_format.encoding)
  self.batch:seek(detected_format.begin, detected_format.lines)
  return self.engine:parser(detected_format.format, detected_format.options), detected_format.begin
end

-- Returns the parser and the offset of the first record. Plain JSON needs no detection, and its parser is reused.
local function choose_parser(self, format, encoding, body)
  local is_utf16 <const> = body:sub(1, 4):find "[\0\xfe\xff]"
  if format ~= "json" or self.format_options.format or encoding or is_utf16 then
    return detect_parser(self, format, encoding, body)
  end
  self.batch:encoding "utf-8"
  self.batch:seek(0, 0)
  self.parser = self.parser or assert(self.engine:parser("json", { path = self.format_options.path }))
  return self.parser, 0
end

local function rejection_for_failures(failures)
  local reasons = {}
  for i = 1, math.min(#failures, REPORTED_FAILURES_MAX) do
    local failure = failures[i]
    local reason <const> = failure.reason
    reasons[i] = reason:find "^line " and reason or ("line %d: %s"):format(failure.number, reason)
  end
  return nil, reasons[1], 400, reasons
end

-- Returns the body's encoding. The option `encoding` overrides `charset`, unless a JSON or form body is valid UTF-8.
local function choose_encoding(self, charset, text, is_utf8_by_default)
  if not self.format_options.encoding then return content_type.encoding(charset, text) end
  if is_utf8_by_default and utf8.len(text) and not text:find("\0", 1, true) then return false end
  return self.format_options.encoding
end

local function parse_body(self, format, charset, body)
  self.batch:turn()
  local encoding <const>, charset_error <const> =
    choose_encoding(self, charset, body, format == "json" and not self.format_options.format)
  if encoding == nil then return nil, charset_error, 415 end
  local parser, start_offset = choose_parser(self, format, encoding, body)
  if not parser then return nil, start_offset, 400 end
  local records, message = self.batch:fill(start_offset > 0 and body:sub(start_offset + 1) or body)
  if records then records, message = parser:parse(self.batch, true) end
  if not records then return nil, message, 400 end
  local failures = self.batch:failures()
  if #failures > 0 then return rejection_for_failures(failures) end
  return self.batch:json(), records
end

-- Converts a name or value of a form to UTF-8.
local function to_utf8(self, charset, text)
  if type(text) ~= "string" then return text end
  local encoding <const>, message = choose_encoding(self, charset, text, true)
  if encoding == nil then return nil, message end
  if not encoding or encoding:lower():find "^utf" then return text end
  self.batch:turn()
  self.batch:encoding(encoding)
  self.batch:seek(0, 0)
  local ok, reason = self.batch:fill('{"text":"' .. escape_for_json(text) .. '"}')
  if ok then ok, reason = assert(self.engine:parser("json", {})):parse(self.batch, true) end
  return ok and self.batch:column("text")[1], reason
end

-- Converts a form to one record. If its only field contains JSON, as GitHub's `payload` does, that is read instead.
local function parse_form(self, fields, charset)
  if not fields[1] then return "", 0 end
  for _, field in ipairs(fields) do
    local name <const>, name_error <const> = to_utf8(self, charset, field.name)
    local value <const>, value_error <const> = to_utf8(self, field.charset or charset, field.value)
    if not name or not value then return nil, name_error or value_error, 415 end
    field.name, field.value = name, value
  end
  local only_value <const> = not fields[2] and fields[1].value
  if type(only_value) == "string" and begins_as_json(only_value) then
    local lines, count, status, reasons = parse_body(self, "json", nil, only_value)
    if lines or not may_be_plain_text_not_json(only_value) then return lines, count, status, reasons end
  end
  return parse_body(self, "json", nil, forms.to_json(fields))
end

-- Parses a body that looked like JSON but is not. Treats it as a form if possible, and otherwise as lines of text.
local function parse_as_form_or_lines(self, media_type, charset, body)
  if media_type == FORM_TYPE and body:find "^[^%s=]+=" then return parse_form(self, forms.parse_form(body), charset) end
  return parse_body(self, "lines", charset, body)
end

--- Returns the records of a request as JSON Lines.
---@param request myco.http.request
---@return string? lines may be empty
---@return integer|string count the number of records, or an error message
---@return integer? status the HTTP status with which to reject the request
---@return string[]? reasons the error of each record that cannot be parsed
function Reader:read(request)
  if request.method == "GET" then return parse_form(self, forms.parse_form(request.query_string or "")) end
  local body, message, status = decompress_body(self, request)
  if not body then return nil, message, status end
  if not body:find "%S" then return "", 0 end
  local media_type <const>, charset <const> = content_type.parse(request.headers["content-type"])
  local format <const> = choose_format(media_type, body)
  if self.format_options.format then return parse_body(self, format, charset, body) end
  if media_type == FORM_TYPE and not format then return parse_form(self, forms.parse_form(body), charset) end
  if media_type == MULTIPART_TYPE then
    local fields, reason = forms.parse_multipart(body, request.headers["content-type"])
    if not fields then return nil, "cannot read the multipart form: " .. reason, 400 end
    return parse_form(self, fields, charset)
  end
  if format == nil then
    return nil, ("the content type %s is not supported: send JSON, CSV, form data or lines of text")
      :format(media_type), 415
  end
  local lines, count, error_status, reasons = parse_body(self, format, charset, body)
  if not lines and GENERIC_MEDIA_TYPES[media_type] and may_be_plain_text_not_json(body) then
    return parse_as_form_or_lines(self, media_type, charset, body)
  end
  return lines, count, error_status, reasons
end

return M
