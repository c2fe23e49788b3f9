-- Parses the body of a page for http-poll. A broken page is an error. It must never count as the last page, because
-- the records on the pages after it would be skipped.

local content_encoding <const> = require "mycorrizal.io.content_encoding"
local content_type <const> = require "mycorrizal.connector.content_type"
local core <const> = require "mycorrizal.core"
local format_detection <const> = require "mycorrizal.connector.format_detection"
local json_object <const> = require "connectors.http-poll.json_object"
local record <const> = require "mycorrizal.record"

local M <const> = {}

local BODY_HEAD_BYTES <const> = 4096
local SHAPE_ARRAY <const>, SHAPE_OBJECT <const> = "a JSON array", "a JSON object"
local SHAPE_CSV <const>, SHAPE_TEXT <const> = "CSV", "plain text"
local HTML_TAGS <const> = { ["!doctype"] = true, html = true, head = true, body = true }

---@class connectors.http_poll.body
---@field batch myco.record.batch
---@field shape string? The kind of content, such as a JSON array or CSV, which the following pages must also have.
---@field header string? A hash of the first line of a CSV page.
---@field encoding string?
---@field is_array boolean? The body is a JSON array.
---@field is_object boolean? The body may be a single JSON object.
---@field path string? The path of the list of records within that object.
---@field is_omitted boolean? The object has no value at `path`.

-- Returns the start of a body without a byte order mark, leading spaces and the zero bytes of UTF-16.
local function body_head(body)
  return (body:sub(1, BODY_HEAD_BYTES):gsub("\0", ""):gsub("^[%s\xef\xbb\xbf\xfe\xff]+", ""))
end

-- Returns whether a body is an HTML page. Some servers declare JSON as HTML, so the media type alone is not enough.
local function is_html(media_type, body_start)
  local first_tag <const> = body_start:match "^<([!?]?[%a-]+)"
  return first_tag ~= nil and (HTML_TAGS[first_tag:lower()] or media_type:find "html" ~= nil)
end

-- Returns whether an empty body counts as a page without records, and not as an error.
local function is_empty_body_valid(self, media_type)
  local options <const> = self.options
  if not self.position.next then return true end
  if options.records or self.position.shape == SHAPE_ARRAY or media_type:find "html" then return false end
  local format <const> = options.format or content_type.format(media_type)
  return (options.paging or options.cursor) ~= nil or format ~= nil and format ~= "json"
end

-- Marks every record as modified, so that it is encoded again on output, without the server's JSON whitespace.
local function compact_json(batch)
  local rows <const>, copy <const> = {}, batch:copy()
  for row in pairs(batch:sample(1, batch:count())) do rows[row] = row end
  batch:take(copy, rows, true)
  copy:shrink()
end

local function detect_format(self, body, declared_format, charset)
  local format_options <const> = format_detection.format_options(self.options)
  -- If the option `path` is set, default to JSON, because a one-line document could be mistaken for JSON Lines.
  if format_options.path then format_options.format = format_options.format or "json" end
  if not format_options.encoding then
    local encoding <const>, message = content_type.encoding(charset, body)
    if encoding == nil then return nil, message, "EINVAL" end
    format_options.encoding = encoding or nil
  end
  local name <const> = (declared_format == "csv" or declared_format == "tsv") and "page." .. declared_format or nil
  local detector <const>, message, code = record.sniff { options = format_options, name = name, once = true }
  if not detector then return nil, message, code end
  detector:feed(body, true)
  local detected_format
  detected_format, message, code = detector:found()
  if not detected_format then return nil, "cannot detect the format of the response: " .. message, code end
  return detected_format
end

local function detect_body_shape(detection, body_start)
  if detection.format == "json" or detection.format == "jsonl" then
    return body_start:find "^%[" and SHAPE_ARRAY or SHAPE_OBJECT
  end
  return (detection.format == "csv" or not detection.format) and SHAPE_CSV or SHAPE_TEXT
end

-- Returns an error message if a page's format contradicts its declared type or the previous page.
local function check_page_format(self, detection, page, declared_format)
  local options <const>, previous_kind <const> = self.options, self.position.next and self.position.shape
  if detection.format == "lines" and not options.format
      and (declared_format == "json" or declared_format == "jsonl") then
    return "the response is declared as JSON, but does not contain JSON records"
  end
  if previous_kind and previous_kind ~= SHAPE_TEXT and page.shape ~= previous_kind then
    return ("the format changed between pages: the response is %s, but the previous page was %s")
      :format(page.shape, previous_kind)
  end
  if previous_kind == SHAPE_CSV and not detection.format and page.header ~= self.position.header then
    return "expected another page of CSV, but the response has neither rows nor the header of the previous page"
  end
  return nil
end

-- Returns the parse error if it suggests a truncated response: an unfinished JSON document or last line. Else nil.
local function find_truncation_error(detection, batch, body)
  local failures <const> = batch:failures()
  local reason <const> = failures[1] and failures[#failures].reason or ""
  if detection.format == "json" and reason:find "^line %d+, column %d+: .-expected" then return reason end
  return detection.format == "jsonl" and body:byte(-1) ~= 10 and reason:find "found the end$" and reason or nil
end

local function parse_into_batch(self, batch, detection, body)
  -- Only the CSV parser accepts `dates`. For other formats, that option merely tells how to read the field `by`.
  if self.options.by and detection.format ~= "csv" and detection.format ~= "tsv" then detection.options.dates = nil end
  local parser <const>, message, code = self.context.engine:parser(detection.format, detection.options)
  if not parser then return nil, message, code end
  batch:encoding(detection.encoding)
  local ok
  ok, message, code = batch:fill(body:sub(detection.begin + 1))
  if ok then ok, message, code = parser:parse(batch, true) end
  if not ok then return nil, message, code end
  local reason <const> = find_truncation_error(detection, batch, body)
  if reason then return nil, "the response is not complete JSON: " .. reason, "EPROTO" end
  if detection.format == "json" and body:find('": ', 1, true) then compact_json(batch) end
  return true
end

-- Returns a page without records if the body is an object whose list is missing, null or {}, as idle APIs send it.
local function page_without_list(self, batch, body, body_start, encoding)
  local path <const> = self.options.records
  local is_omitted <const> = path and body_start:find "^{" and json_object.with(self.context.engine, body, encoding,
    function(object)
      local value <const> = json_object.value(object, path)
      return value == "null" or value:find "^{%s*}$" ~= nil
    end)
  if not is_omitted then return nil end
  batch:turn()
  batch:seek(0, 0)
  return { batch = batch, shape = SHAPE_OBJECT, encoding = encoding, path = path, is_object = true, is_omitted = true }
end

-- Decompresses a body such as orders.jsonl.gz. It has no Content-Encoding, so its first bytes identify it.
local function decompress_file(response, size_max)
  local compression <const> = format_detection.packing(response.body:sub(1, format_detection.PACKING_BYTES))
  if not compression or compression == "xlsx" or compression == "parquet" then return true end
  local body <const>, message, code = content_encoding.decompress(compression, response.body, size_max)
  if not body then return nil, code == "ETOOBIG" and message .. ": raise `page_max`" or message, code end
  response.body = body
  return true
end

--- Parses a response into a batch. If the body is a compressed file, it is replaced by the file's content.
---@param self connectors.http_poll
---@param response myco.io.http_client.response
---@param batch myco.record.batch
---@return connectors.http_poll.body?
---@return string? message
---@return string? code
function M.parse(self, response, batch)
  local is_readable <const>, problem, problem_code = decompress_file(response, self.options.page_max)
  if not is_readable then return nil, problem, problem_code end
  local options <const>, body <const>, body_start <const> = self.options, response.body, body_head(response.body)
  local media_type <const>, charset <const> = content_type.parse(response.fields["content-type"])
  batch:turn()
  batch:seek(0, 0)
  if body_start == "" and #body <= BODY_HEAD_BYTES or not body:find "%S" then
    if is_empty_body_valid(self, media_type) then return { batch = batch } end
    return nil, "the response has an empty body instead of a page of records", "EPROTO"
  end
  if is_html(media_type, body_start) and options.format ~= "lines" and not options.pattern then
    return nil, 'the response is an HTML page instead of records; to read HTML as text, set format = "lines"', "EPROTO"
  end
  local declared_format = content_type.format(media_type)
  if declared_format == "json" and body:find "^%s*null%s*$" or options.records and body:find "^%s*%[%s*%]%s*$" then
    return { batch = batch }
  end
  local first_line_hash <const> = core.hash(body_start:match "^[^\r\n]*")
  if self.position.next and first_line_hash == self.position.header then declared_format = declared_format or "csv" end
  local detection <const>, message, code = detect_format(self, body, declared_format, charset)
  if not detection then return nil, message, code end
  local content_kind <const> = detect_body_shape(detection, body_start)
  local page <const> = {
    batch = batch, shape = content_kind, header = content_kind == SHAPE_CSV and first_line_hash or nil,
    encoding = detection.encoding,
  }
  local reason <const> = check_page_format(self, detection, page, declared_format)
  if reason then return nil, reason, "EPROTO" end
  if not detection.format then return page end
  local ok
  ok, message, code = parse_into_batch(self, batch, detection, body)
  local idle_page <const> = (batch:count() == 0 or batch:count() == 1 and not batch:names()[1])
    and page_without_list(self, batch, body, body_start, detection.encoding)
  if idle_page then return idle_page end
  page.path = detection.options.path
  page.is_array = content_kind == SHAPE_ARRAY
  page.is_object = content_kind == SHAPE_OBJECT and (page.path ~= nil or batch:count() == 1)
  return ok and page, message, code
end

return M
