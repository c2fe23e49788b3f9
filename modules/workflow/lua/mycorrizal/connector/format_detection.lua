-- Detects the encoding, format and header of a file from its first bytes. A source does this once per file, and stores
-- the result with the position, so that it reads the file in the same way after a restart.

local merge_tables <const> = require "mycorrizal.connector.merge_tables"
local record <const> = require "mycorrizal.record"

local M <const> = {}

local CHUNK_BYTES <const> = 1 << 16

--- The options with which a user specifies the format instead of having it detected.
M.options = {
  format = {
    type = "string",
    doc = "input format: jsonl, json, csv, tsv, logfmt, syslog, access, pattern or lines (default: detected "
      .. "automatically)",
  },
  encoding = {
    type = "string",
    doc = "character encoding, such as utf-8, utf-16le, utf-16be, windows-1252, windows-1251, koi8-r or cp850 "
      .. "(default: detected automatically)",
  },
  separator = {
    type = "string",
    doc = "CSV column separator, such as a comma, semicolon, | or tab (default: detected automatically)",
  },
  quote = { type = "string", doc = "character that encloses CSV values (default: detected automatically)" },
  escape = {
    type = "string",
    doc = "character that escapes a quote inside a quoted CSV value, for files that do not escape a quote by writing "
      .. "it twice",
  },
  header = {
    type = "any",
    doc = "header row of a table: the number of the row that contains the column names (counted from 1), true if there "
      .. "is a header row, or false if there is none (default: detected automatically)",
  },
  types = {
    type = "table",
    doc = 'types of columns by name, such as { zip = "text", total = "number" }; the types are text, integer, number, '
      .. "boolean, date, time, timestamp and uuid",
  },
  columns = { type = "list", doc = "column names for CSV input (default: the names in the header row)" },
  dates = {
    type = "string", choices = { "dmy", "mdy", "text" },
    doc = "how to interpret dates such as 05/02/2023: dmy (day first), mdy (month first) or text (leave as strings)",
  },
  decimal = {
    type = "string", choices = { ".", "," }, doc = "decimal separator of numbers (default: detected automatically)",
  },
  pattern = {
    type = "string",
    doc = "regular expression that parses each line, with a named group for each field, such as (?<time>\\S+) "
      .. "(?<text>.*)",
  },
  records = { type = "string", doc = "path to the list of records in a JSON document, such as data.items" },
}

--- The option `format` of the sources that also read Parquet.
M.FORMAT_WITH_PARQUET = { type = "string", doc = (M.options.format.doc:gsub("tsv,", "tsv, parquet,")) }

--- Returns the format options that the user has set, with `records` renamed to `path` for the parser. The field
--- `declared` has the types that the workflow's `schema` gives to the source's columns.
---@param options table
---@return table
function M.format_options(options)
  local format_options = { declared = options.declared }
  for name in pairs(M.options) do format_options[name] = options[name] end
  format_options.path, format_options.records = format_options.records, nil
  return format_options
end

--- Like format_options(), for a source that also reads Parquet. Fails if Parquet is chosen and its library is missing.
---@param options table
---@return table?
---@return string? message
---@return string? code
function M.format_options_with_parquet(options)
  local format_options <const> = M.format_options(options)
  if format_options.format ~= "parquet" then return format_options end
  local library <const>, message, code = require("mycorrizal.io.parquet").load_native_module()
  if not library then return nil, message, code end
  format_options.format = "jsonl" -- The Parquet reader yields JSON Lines.
  return format_options
end

--- The number of leading bytes that M.packing() needs to recognise a compressed or container format.
M.PACKING_BYTES = 10

local MAGIC_PATTERN_BY_FORMAT <const> = {
  gzip = "^\x1f\x8b\x08", zstd = "^%(\xb5\x2f\xfd", xz = "^\xfd7zXZ\0", xlsx = "^PK\3\4", parquet = "^PAR1\x15",
  bzip2 = "^BZh[1-9][1\x17][Ar][YE][&8][SP][Y\x90]", -- Ends with the magic number of a block or of the stream's end.
}
local ZSTD_SKIPPABLE_FRAME_PATTERN <const> = "^[P-_]%*M\x18" -- A zstd frame with which pzstd starts its output.
local FILE_FORMAT_BY_EXTENSION <const> = {
  gz = "gzip", zst = "zstd", xz = "xz", bz2 = "bzip2", xlsx = "xlsx", xlsm = "xlsx", parquet = "parquet",
}

--- Returns a file's compression or container format, detected from its first bytes, or nil for plain text. The file
--- extension decides only if there are too few bytes, or if all are zero (which can happen after a crash). Every zip
--- archive is reported as "xlsx"; the Excel reader rejects those that are not workbooks.
---@param head string The first PACKING_BYTES bytes, or all bytes if there are fewer.
---@param name string?
---@return myco.io.decompressor.kind?
function M.packing(head, name)
  for kind, signature in pairs(MAGIC_PATTERN_BY_FORMAT) do
    if head:find(signature) then return kind end
  end
  if head:find(ZSTD_SKIPPABLE_FRAME_PATTERN) then return "zstd" end
  local is_text <const> = #head >= M.PACKING_BYTES and head:find "[^\0]" or head:find("\n", 1, true)
  if not name or is_text then return nil end
  return FILE_FORMAT_BY_EXTENSION[name:lower():match("%.(%w+)$")]
end

--- Returns whether `bytes` start a JSON document that the option `records` selects from, and so need no newline.
---@param bytes string
---@param format_options table
---@return boolean
function M.starts_document(bytes, format_options)
  return format_options.path ~= nil and bytes:find '^[%s\xef\xbb\xbf]*{%s*"' ~= nil
end

-- Returns the bytes up to the last newline, because the rest of an unfinished line could change the detected format.
local function drop_unfinished_line(bytes)
  if bytes:find("\0", 1, true) then return bytes end -- Probably UTF-16, whose newline has two bytes.
  return bytes:match("^.*\n") or ""
end

-- Fails if the input has fewer rows than the row number `header`. Otherwise it would silently yield no records.
local function check_header_row(name, read, header)
  local line_count, offset = 1, 0
  while line_count < header do
    local bytes <const>, message, code = read(CHUNK_BYTES, offset)
    if not bytes then return nil, message, code end
    if bytes == "" then
      if offset == 0 then return nil end
      return nil, ("the option header = %d names a row that does not exist: %s has fewer rows")
        :format(header, name), "EINVAL"
    end
    local _, line_feeds = bytes:gsub("\n", "")
    local _, carriage_returns = bytes:gsub("\r", "")
    offset, line_count = offset + #bytes, line_count + math.max(line_feeds, carriage_returns)
  end
end

-- Returns whether a file that is named like a Parquet file or a workbook holds other text, such as the error page of a
-- download. Earlier releases wrote JSON Lines and CSV to such names.
local function is_misnamed(name, format)
  local kind <const> = FILE_FORMAT_BY_EXTENSION[name:lower():match "%.(%w+)$"]
  return (kind == "parquet" or kind == "xlsx") and format ~= nil and format ~= "jsonl" and format ~= "csv"
end

--- Detects the format of a file, reading only as much from its start as is necessary.
---@param name string
---@param read fun(size: integer, offset: integer): string?, string?, string?
---@param format_options table the user's format options
---@param _ any ignored; earlier releases took the format of the previous file
---@param is_complete boolean no more data is expected in the file
---@param waits_for_newline boolean wait until the last line has its newline
---@param log fun(level: string, text: string)? reports a complete file whose only row may not be a header
---@return myco.record.found? detected nil without a message if the file is still too short
---@return string? message
---@return string? code
function M.detect(name, read, format_options, _, is_complete, waits_for_newline, log)
  local detector, message, code = record.sniff { name = name, options = format_options }
  if not detector then return nil, message, code end
  local offset, needs_more_bytes, requires_csv = 0, true, false
  while needs_more_bytes do
    local bytes, err, err_code = read(CHUNK_BYTES, offset)
    if not bytes then return nil, err or name .. " cannot be read", err_code or "EIO" end
    local at_eof = #bytes < CHUNK_BYTES
    if at_eof and not is_complete and offset == 0 and M.starts_document(bytes, format_options) then
      bytes = bytes:match "^.*[\0-\127]" -- The last character may be incomplete.
    elseif at_eof and not is_complete then
      local whole_lines = drop_unfinished_line(bytes)
      if offset + #whole_lines == 0 and not waits_for_newline then
        -- Accept CR as a line end, but only for CSV. In a log, a CR without an LF is part of an unfinished line.
        whole_lines, requires_csv = bytes:match("^.*\r") or "", true
      end
      if offset + #whole_lines == 0 or waits_for_newline and #whole_lines < #bytes then return nil end
      bytes = whole_lines
    end
    offset = offset + #bytes
    needs_more_bytes = detector:feed(bytes, at_eof) and not at_eof
  end
  local detection
  detection, message, code = detector:found()
  if not detection then return nil, ("cannot detect the format of %s: %s"):format(name, message), code end
  if not format_options.format and is_misnamed(name, detection.format) then
    return nil, ("%s contains text, not the format that its extension indicates. To read the text, set `format`")
      :format(name), "ECORRUPT"
  end
  if requires_csv and detection.format ~= "csv" then return nil end
  if not detection.format and is_complete and type(format_options.header) == "number" then
    return check_header_row(name, read, format_options.header)
  end
  if log and is_complete and not detection.format and detection.says then
    log("info", ("%s: %s"):format(name, detection.says))
  end
  return detection.format and detection
end

--- Creates the parser for a detected format. The format may come from a stored position, so the user's current options
--- `dates`, `decimal` and `types` take precedence: they are the remedy for an ambiguous value in the middle of a file.
---@param engine myco.record.engine
---@param detection myco.record.found
---@param format_options table
---@return myco.record.parser?
---@return string? message
---@return string? code
function M.new_parser(engine, detection, format_options)
  if detection.format ~= "csv" then return engine:parser(detection.format, detection.options) end
  local types <const> = merge_tables(detection.options.types)
  for _, name in ipairs(format_options.types and detection.options.columns or {}) do
    types[name] = format_options.types[name]
  end
  local current <const> = {
    dates = format_options.dates, decimal = format_options.decimal, types = next(types) and types,
  }
  return engine:parser("csv", merge_tables(detection.options, current))
end

-- Aliases for names from earlier releases, which third-party connectors may still use.
M.said, M.said_with_parquet, M.find_out = M.format_options, M.format_options_with_parquet, M.detect

return M
