-- Reads a sheet of a workbook (.xlsx, ECMA-376 part 1, section 18) as JSON Lines. Values keep the types of their cells.
-- Dates are written as 2026-12-24, durations as 38:30:00, and errors as their text, such as #N/A.
-- Stored positions refer to these bytes, so the types of dates are passed separately, by restore_types().

local json <const> = require "mycorrizal.json"
local text_format <const> = require "mycorrizal.text"
local xlsx_header <const> = require "mycorrizal.io.xlsx_header"
local xlsx_package <const> = require "mycorrizal.io.xlsx_package"

local M <const> = {}

local ROW_SIZE_MAX <const> = 16 << 20
local COLUMNS_MAX <const> = 16384
local HEADER_SEARCH_ROWS <const> = 200 -- Header detection examines this many rows.
local EMPTY_COLUMNS_MAX <const> = 256 -- If more trailing columns than this are formatted but empty, they are ignored.
local NO_TYPES <const> = {}
local TYPES_WINDOW_BYTES <const> = 4 << 20 -- The types of at least this many bytes of output are retained.
local DAY_SECONDS <const> = 86400
local SERIAL_DATE_MAX <const> = 2958466 -- The day after 9999-12-31.
local EPOCH_1900 <const>, EPOCH_1904 <const> = -25569, -24107 -- Days from 1970 to day 0 of the two date systems.

---@class myco.io.workbook.settings
---@field sheet string? (default: the first visible sheet)
---@field header integer|boolean|nil The number of the header row, or whether there is one.
---@field columns string[]? Names that replace those of the header.
---@field types table<string, string>? Each of these columns must exist.
---@field declared table<string, string>? The types from the workflow's `schema`, whose columns need not exist.
---@field decimal "."|","|nil The decimal separator of text cells in the columns that have a numeric type.
---@field log fun(level: string, message: string, template: string)? Similar messages have the same template.

---@class myco.io.workbook A stream like those of decompress.lua.
---@field at integer The number of bytes that were returned.
---@field private package myco.io.xlsx_package
---@field private settings myco.io.workbook.settings
---@field private rows myco.io.xlsx_row[] Parsed rows. Those from `next_row` on have not been returned.
---@field private next_row integer
---@field private row myco.io.xlsx_row? The row that is being parsed.
---@field private row_number integer
---@field private column integer
---@field private cell table<string, string>? The attributes of the cell that is being parsed.
---@field private value string?
---@field private pieces string[]? The pieces of an inline string.
---@field private has_formula boolean?
---@field private is_phonetic boolean?
---@field private is_in_data boolean? Nil until the element that holds the rows has begun.
---@field private has_warned boolean?
---@field private names string[]?
---@field private keys string[] The names as JSON, each with its colon.
---@field private fields string[] The names, including those of the columns to the right of the header.
---@field private types table<integer, table<string, string>> The types of each line's dates, by the line's offset.
---@field private types_start integer The offset from which `types` applies.
---@field private earlier_types table<integer, table<string, string>> The same for the preceding lines.
---@field private output string JSON lines that are ready to be returned.
---@field private output_at integer The first byte of `output` that has not been returned.
---@field private numbers table<integer, integer> The row number of each line in `types`' range, by the line's offset.
---@field private earlier_numbers table<integer, integer>
---@field private is_finished boolean?
---@field private failure { message: string, code: string? }?
local WorkbookReader <const> = {}
WorkbookReader.__index = WorkbookReader

local function log(self, level, message, ...)
  if self.settings.log then self.settings.log(level, message:format(...), message) end
end

local function format_clock_time(milliseconds)
  local seconds <const>, fraction_ms <const> = milliseconds // 1000, milliseconds % 1000
  local clock_text <const> = ("%02d:%02d:%02d"):format(seconds // 3600, seconds // 60 % 60, seconds % 60)
  return fraction_ms > 0 and (("%s.%03d"):format(clock_text, fraction_ms):gsub("0+$", "")) or clock_text
end

-- Formats an Excel date (a count of days), or returns nil if invalid. Keeps milliseconds even if the cell hides them.
local function format_date(serial_days, format, is_1904)
  if math.abs(serial_days) >= SERIAL_DATE_MAX then return nil end
  local day_ms <const> = DAY_SECONDS * 1000
  local total_ms <const> = math.floor(math.abs(serial_days) * day_ms + 0.5)
  -- With a time format, a value below 366 days is taken to be a duration, such as a total of hours, not a date.
  if format.kind == "duration" or format.kind == "time" and serial_days < 366 then
    return (serial_days < 0 and total_ms > 0 and "-" or "") .. format_clock_time(total_ms)
  end
  if serial_days < 0 then return nil end
  local days, time_ms = total_ms // day_ms, total_ms % day_ms
  if days == 0 then return format_clock_time(time_ms) end
  if days < 60 and not is_1904 then days = days + 1 end -- Excel counts 29 February 1900, which did not exist.
  local date_text <const> = text_format.show_time((days + (is_1904 and EPOCH_1904 or EPOCH_1900)) * day_ms):sub(1, -11)
  return time_ms == 0 and date_text or ("%sT%s"):format(date_text, format_clock_time(time_ms))
end

-- Formats a number as JSON. Integers keep all their digits, and fractions get the 15 digits that a spreadsheet shows.
local function format_number(text, number)
  if text:find "^%-?[1-9]%d*$" or text == "0" then return text end
  local integer_part <const>, fraction = text:match "^%-?(%d+)%.(%d+)$"
  if integer_part and #integer_part + #fraction <= 15 and not integer_part:find "^0%d" then return text end
  return ("%.15g"):format(number)
end

local BOOLEAN_LITERALS <const> = { ["1"] = "true", ["true"] = "true", ["0"] = "false", ["false"] = "false" }

local function date_kind(text, format_kind)
  if not text:find "^%d%d%d%d%-" then return "time" end
  return (#text > #"2026-12-24" or format_kind ~= "date") and "timestamp" or "date"
end

-- Returns the value of the current cell and its kind, nil for an empty cell, or false for a missing shared string.
local function cell_value(self)
  local cell_type <const>, value <const> = self.cell.t or "n", self.value
  if self.pieces and (cell_type == "inlineStr" or not value) then return table.concat(self.pieces), "text" end
  if not value or value == "" then return nil end
  if cell_type == "s" then return self.package.strings[(tonumber(value) or -1) + 1] or false, "text" end
  if cell_type == "b" and BOOLEAN_LITERALS[value] then return BOOLEAN_LITERALS[value], "literal" end
  local format <const> = self.package.formats[tonumber(self.cell.s or "0")]
  if cell_type == "d" then return value, date_kind(value, format and format.kind or "date") end
  local number <const> = cell_type == "n" and not value:find "[xX]" and tonumber(value)
  if not number or math.abs(number) == math.huge then return xlsx_package.unescape(value), "text" end
  local date_text <const> = format and format_date(number + 0.0, format, self.package.is_1904)
  if date_text then return date_text, date_kind(date_text, format.kind) end
  return format_number(value, number), "literal"
end

local column_cache <const> = {}

-- Returns the column number of a cell reference, such as 28 for "AB12".
local function column_number(reference)
  local column_letters <const> = reference:match "^%$?(%a%a?%a?)%$?%d*$"
  if not column_letters or column_cache[column_letters] then return column_cache[column_letters] end
  local column = 0
  for letter in column_letters:upper():gmatch "." do column = column * 26 + letter:byte() - 64 end
  column_cache[column_letters] = column
  return column
end

-- Stores the current cell in its row. Returns an error message if the cell cannot be read.
local function store_cell(self, row)
  local column <const> = not self.cell.r and self.column + 1 or column_number(self.cell.r)
  if not column or column > COLUMNS_MAX then
    return ("the workbook is corrupt: row %d has a cell outside the columns A to XFD"):format(row.number)
  end
  local value <const>, kind = cell_value(self)
  if value == false then
    return ("the workbook is corrupt: a cell in row %d refers to a shared string that is missing from the file")
      :format(row.number)
  end
  if not value and self.has_formula and self.cell.t ~= "str" and not self.has_warned then
    self.has_warned = true
    log(self, "warn", "a formula in row %d has no stored result, so it is read as null. To calculate the formulas, "
      .. "open the workbook in a spreadsheet program and save it", row.number)
  end
  self.column, self.cell, row.last = column, nil, math.max(row.last, column)
  if not value then return nil end
  row.values[column], row.kinds[column], row.size = value, kind, row.size + #value
end

local function on_element_start(self, name, attributes)
  if name == "c" then
    self.cell, self.value, self.pieces, self.has_formula = self.row and attributes, nil, nil, false
  elseif name == "row" and self.is_in_data then
    self.row_number, self.column = math.tointeger(tonumber(attributes.r or "")) or self.row_number + 1, 0
    self.row = { number = self.row_number, values = {}, kinds = {}, last = 0, size = 0 }
  elseif name == "is" then
    self.pieces = {}
  elseif name == "f" then
    self.has_formula = true
  elseif name == "rPh" then
    self.is_phonetic = true
  elseif name == "sheetData" then
    self.is_in_data = true
  end
end

-- Handles the end of an XML element. Returns an error message if the sheet cannot be read.
local function on_element_end(self, name, text)
  local row <const> = self.row
  if not row then
    if name == "sheetData" then self.is_in_data = false end
    return nil
  elseif name == "v" then
    self.value = text
  elseif name == "c" and self.cell then
    local problem <const> = store_cell(self, row)
    if problem then return problem end
  elseif name == "t" and self.pieces and not self.is_phonetic then
    self.pieces[#self.pieces + 1] = xlsx_package.unescape(text)
    if #self.pieces > 1 then row.size = row.size + #text end
  elseif name == "rPh" then
    self.is_phonetic = false
  elseif name == "row" then
    if next(row.values) then self.rows[#self.rows + 1] = row end
    self.row, self.cell = nil, nil
  end
  if row.size > ROW_SIZE_MAX then return ("row %d of the workbook exceeds the limit of 16 MiB"):format(row.number) end
end

local function set_failure(self, message, code)
  self.is_finished, self.failure = true, { message = message, code = code or "ECORRUPT" }
end

local function parse_next_xml_events(self)
  local xml_events <const>, message, code = self.package.read_events()
  if xml_events == nil then return set_failure(self, message, code) end
  if not xml_events and self.is_in_data == nil then
    return set_failure(self, "the workbook is corrupt: the sheet has no element sheetData")
  end
  self.is_finished = not xml_events
  for i = 1, xml_events and #xml_events or 0, 2 do
    local name <const>, detail <const> = xml_events[i], xml_events[i + 1]
    if type(detail) == "table" then
      on_element_start(self, name, detail)
    else
      local problem <const> = on_element_end(self, name, detail)
      if problem then return set_failure(self, problem) end
    end
  end
end

-- Parses the first rows, for header detection. Drops the rows above row number `header`, and returns their count.
local function read_first_rows(self)
  local header_row <const>, dropped_count = math.type(self.settings.header) and self.settings.header or 1, 0
  local first_rows, size = {}, 0
  while not self.is_finished and #first_rows < HEADER_SEARCH_ROWS and size < ROW_SIZE_MAX do
    parse_next_xml_events(self)
    for _, row in ipairs(self.rows) do
      if row.number < header_row and not first_rows[1] and header_row > 1 then
        dropped_count = dropped_count + 1
      else
        first_rows[#first_rows + 1], size = row, size + row.size
      end
    end
    self.rows = {}
  end
  self.rows = first_rows
  return dropped_count
end

local function table_width(rows, first)
  local used_width, formatted_width = 0, 0
  for i = first, #rows do
    formatted_width = math.max(formatted_width, rows[i].last)
    for column in pairs(rows[i].values) do used_width = math.max(used_width, column) end
  end
  return formatted_width - used_width > EMPTY_COLUMNS_MAX and used_width or formatted_width
end

local function find_column_names(self)
  local dropped_rows <const> = read_first_rows(self)
  local sheet <const>, others <const> = self.package.sheet_name, table.concat(self.package.other_sheets, ", ")
  if self.package.has_larger_sheet and self.is_finished and not self.failure and xlsx_header.is_cover(self.rows) then
    self.names, self.rows = {}, {}
    return set_failure(self, ("the sheet '%s' looks like a cover: set `sheet` to it, or to one of these: %s")
      :format(sheet, others))
  end
  if others ~= "" then log(self, "info", "reading the sheet '%s'. To read another, set `sheet`: %s", sheet, others) end
  local settings <const>, head <const> = self.settings, table.move(self.rows, 1, HEADER_SEARCH_ROWS, 1, {})
  local header_index
  self.names = {}
  if math.type(settings.header) and (head[1] or dropped_rows > 0) then
    header_index = head[1] and head[1].number == settings.header and 1 or nil
    if not header_index then
      self.rows = {}
      return self.failure or set_failure(self, ("row %d of the sheet is empty: set `header` to the row that contains "
        .. "the column names"):format(settings.header))
    end
  elseif settings.header ~= false and head[1] then
    local has_data_above
    header_index, has_data_above = xlsx_header.find_header_row(head, settings.header == true)
    if header_index and has_data_above then
      self.rows = {}
      return set_failure(self, ("the rows above the header in row %d may be another table: set header = %d to skip "
        .. "them, or move each table to its own sheet"):format(head[header_index].number, head[header_index].number))
    elseif header_index == #head and not settings.header then
      log(self, "info", "the header has no rows below it. If it is a record, set header = false")
    elseif header_index and header_index > 1 then
      log(self, "info", "the header is in row %d, and the rows above it are skipped. To choose another row, set "
        .. "`header`", head[header_index].number)
    end
  end
  local given_names <const> = settings.columns or header_index and head[header_index].values or {}
  self.names = xlsx_header.names(given_names, math.max(table_width(head, header_index or 1), #(settings.columns or {})))
  self.next_row = (header_index or 0) + 1
  self.fields = self.names
  local is_column <const> = {}
  for column, name in ipairs(self.names) do self.keys[column], is_column[name] = json.encode(name) .. ":", true end
  for name in pairs(head[1] and settings.types or {}) do
    if not is_column[name] then
      self.rows = {}
      return set_failure(self, ("`types` names the column '%s', but the sheet has only these columns: %s")
        :format(name, table.concat(self.names, ", ")))
    end
  end
end

-- Returns the JSON key for a cell that is to the right of all named columns.
local function unnamed_column_key(self, column)
  if self.keys[column] then return self.keys[column] end
  self.fields = xlsx_header.names(self.names, column)
  for i = #self.keys + 1, column do self.keys[i] = json.encode(self.fields[i]) .. ":" end
  return self.keys[column]
end

-- Rewrites a text cell that will be converted to a number, so that it has a decimal point and no other separator.
-- Returns nil if the text is ambiguous.
local function normalize_number(text, decimal)
  if not decimal then return not text:find "^%s*[+-]?[1-9]%d?%d?%.%d%d%d%s*$" and text or nil end
  local group <const> = decimal == "," and "%." or ","
  local whole <const>, fraction <const> = text:match(("^%%s*([+-]?%%d[%%d%s]*)(.-)%%s*$"):format(group))
  if not whole or whole:gsub(group .. "%d%d%d%f[%D]", ""):find(group) then return text end
  return whole:gsub(group, "") .. fraction:gsub("^%" .. decimal, ".")
end

-- Returns a row as the line of JSON that will be at `offset`, or nil after it has set a failure.
local function encode_row(self, row, offset)
  local types <const>, declared <const> = self.settings.types or NO_TYPES, self.settings.declared or NO_TYPES
  local parts <const>, named_count <const> = {}, #self.names
  for column = 1, math.max(named_count, row.last) do
    local value, name <const> = row.values[column], self.names[column]
    local column_type <const> = row.kinds[column] == "text" and (types[name] or declared[name])
    if column_type == "number" or column_type == "integer" then
      value = normalize_number(value, self.settings.decimal)
      if not value then
        self.rows = {}
        return set_failure(self, ('column %s, row %d: the text %s is ambiguous, because its separator could mark '
          .. 'decimals or thousands; set decimal = "." or ","'):format(name, row.number, row.values[column]), "EINVAL")
      end
    end
    if value and row.kinds[column] ~= "literal" then value = json.encode(value) end
    if column <= named_count then
      parts[column] = self.keys[column] .. (value or "null")
    elseif value then
      parts[#parts + 1] = unnamed_column_key(self, column) .. value
    end
    if row.kinds[column] == "date" or row.kinds[column] == "timestamp" then
      self.types[offset] = self.types[offset] or {}
      self.types[offset][self.fields[column]] = row.kinds[column]
    end
  end
  return "{" .. table.concat(parts, ",") .. "}\n"
end

-- Converts rows to JSON lines, and stops at `size` bytes, which bounds memory use however much the rows expand.
local function next_lines(self, size)
  if not self.names then find_column_names(self) end
  while not self.rows[self.next_row] and not self.is_finished do
    self.rows, self.next_row = {}, 1
    parse_next_xml_events(self)
  end
  if self.at - self.types_start > math.max(TYPES_WINDOW_BYTES, 2 * size) then
    self.earlier_types, self.types, self.types_start = self.types, {}, self.at
    self.earlier_numbers, self.numbers = self.numbers, {}
  end
  local lines <const>, offset = {}, self.at
  while offset - self.at < size and self.rows[self.next_row] do
    self.numbers[offset] = self.rows[self.next_row].number
    lines[#lines + 1], self.next_row = encode_row(self, self.rows[self.next_row], offset) or "", self.next_row + 1
    offset = offset + #lines[#lines]
  end
  return table.concat(lines)
end

--- Returns the next bytes, or an empty string at the end.
---@param size integer The maximum number of bytes.
---@return string? bytes
---@return string? message
---@return string? code
function WorkbookReader:read(size)
  if self.output_at > #self.output then self.output, self.output_at = next_lines(self, math.max(size, 1)), 1 end
  if self.output == "" and self.failure then return nil, self.failure.message, self.failure.code end
  local bytes <const> = self.output:sub(self.output_at, self.output_at + size - 1)
  self.output_at, self.at = self.output_at + #bytes, self.at + #bytes
  return bytes
end

--- Gives dates their types and records their row numbers, in a batch that was parsed from the latest bytes.
---@param batch myco.record.batch
function WorkbookReader:restore_types(batch)
  batch:restore_types(self.earlier_types)
  batch:restore_types(self.types)
  local numbers <const>, earlier_numbers <const> = self.numbers, self.earlier_numbers
  batch:renumber(function(offset) return numbers[offset] or earlier_numbers[offset] end)
end

function WorkbookReader.close() end

--- Opens a sheet of the workbook in an open file. The caller closes the file.
---@param descriptor integer
---@param settings myco.io.workbook.settings|string|nil A string is the name of the sheet.
---@return myco.io.workbook?
---@return string? message
---@return string? code
function M.new(descriptor, settings)
  local options <const> = type(settings) == "table" and settings or { sheet = settings }
  local workbook <const>, message, code = xlsx_package.open(descriptor, options.sheet --[[@as string?]])
  if not workbook then return nil, message, code end
  return (setmetatable({
    package = workbook, settings = options, at = 0, rows = {}, next_row = 1, row_number = 0, column = 0, keys = {},
    output = "", output_at = 1, types = {}, types_start = 0, earlier_types = {}, numbers = {}, earlier_numbers = {},
  }, WorkbookReader))
end

return M
