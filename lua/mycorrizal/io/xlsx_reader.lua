-- A sheet of a workbook (.xlsx, ECMA-376 part 1, 18) as lines of JSON, with the values that its cells have; dates are
-- written as 2026-12-24. Where the header is, and what are titles above it, is found out as in any other table.

local json <const> = require "mycorrizal.json"
local record <const> = require "mycorrizal.record"
local zips <const> = require "mycorrizal.io.zip_reader"

local M <const> = {}

local PART_MAX <const> = 64 << 20 -- of what has to lie in memory: texts that cells share, styles
local ROW_MAX <const> = 16 << 20
local COLUMNS_MAX <const> = 16384
local HEAD_ROWS <const> = 200 -- that are looked at for the header
local DAY_SECONDS <const> = 86400
local SINCE_1900 <const>, SINCE_1904 <const> = -25569, -24107 -- days from 1970 to day 0, of the two ways to count

---@class myco.io.workbook as one of decompress.lua
---@field at integer bytes that were given
---@field private read_sheet fun(): string?, string?, string?
---@field private texts string[] that cells share
---@field private dates table<integer, boolean|"ms"> styles that show a date or a time
---@field private epoch integer days from 1970 to its day 0
---@field private rest string XML that was read, and is no whole row yet
---@field private head { [1]: string[], [2]: string[] }[]? the first rows, until the header is known: JSON, and text
---@field private names string[] of the columns, as JSON
---@field private ready string lines to be given
---@field private is_over boolean?
local Workbook <const> = {}
Workbook.__index = Workbook

-- ── XML ──

local ENTITIES <const> = { amp = "&", lt = "<", gt = ">", quot = '"', apos = "'" }

local function plain(text)
  text = text:gsub("&(#?x?)(%w+);", function(kind, name)
    if kind == "" then return ENTITIES[name] end
    local code <const> = tonumber(name, kind == "#x" and 16 or 10)
    return code and code <= 0x10FFFF and utf8.char(code) or nil
  end)
  return (text:gsub("_x(%x%x%x%x)_", function(code) return utf8.char(tonumber(code, 16)) end))
end

-- Names of elements without the prefix that some programs give all of them.
local function without_prefix(xml)
  return xml:find("^[^<]*<%?[^>]*>%s*<%w+:") and xml:gsub("<(/?)%w+:", "<%1") or xml
end

-- All texts within an element, but for how they are pronounced.
local function texts_in(xml)
  local parts = {}
  for text in xml:gsub("<rPh.-</rPh>", ""):gmatch "<t[^>]*>([^<]*)</t>" do parts[#parts + 1] = plain(text) end
  return table.concat(parts)
end

-- ── What all sheets share ──

local function read_texts(zip)
  if not zip:size "xl/sharedStrings.xml" then return {} end
  local xml, message, code = zip:content("xl/sharedStrings.xml", PART_MAX)
  if not xml then return nil, message, code end
  local texts = {}
  for item in without_prefix(xml):gsub("<si/>", "<si></si>"):gmatch "<si[^>]*>(.-)</si>" do
    texts[#texts + 1] = texts_in(item)
  end
  return texts
end

-- Whether a format shows a date or a time, and "ms" when to the millisecond.
local function date_format(code)
  local shown <const> = code:gsub('"[^"]*"', ""):gsub("\\.", ""):gsub("%[[^%]hms][^%]]*%]", ""):lower()
  if shown == "general" or not shown:find "[dmyhs]" then return false end
  return shown:find("s.000", 1, true) and "ms" or true
end

local BUILT_IN <const> = { { 14, 22 }, { 27, 36 }, { 45, 47 }, { 50, 58 } } -- 18.8.30

local function read_dates(zip)
  local dates = {}
  if not zip:size "xl/styles.xml" then return dates end
  local xml, message, code = zip:content("xl/styles.xml", PART_MAX)
  if not xml then return nil, message, code end
  xml = without_prefix(xml)
  local formats = {}
  for _, range in ipairs(BUILT_IN) do
    for id = range[1], range[2] do formats[id] = true end
  end
  for tag in xml:gmatch "<numFmt [^>]*>" do
    local id <const>, format = tonumber(tag:match 'numFmtId="(%d+)"'), tag:match 'formatCode="([^"]*)"'
    if id and format then formats[id] = date_format(plain(format)) end
  end
  local number = 0
  for tag in (xml:match "<cellXfs.->(.-)</cellXfs>" or ""):gmatch "<xf[^>]*>" do
    dates[number] = formats[tonumber(tag:match 'numFmtId="(%d+)"') or 0] or false
    number = number + 1
  end
  return dates
end

-- The file of a sheet: that of this name, or the first that is shown.
local function find_sheet(zip, wanted)
  local xml, message, code = zip:content("xl/workbook.xml", PART_MAX)
  if not xml then return nil, message, code end
  xml = without_prefix(xml)
  local names, id = {}, nil
  for tag in xml:gmatch "<sheet [^>]*>" do
    local name <const> = plain(tag:match 'name="([^"]*)"' or "")
    names[#names + 1] = name
    if not id and (name == wanted or not wanted and not tag:find 'state="[^"]*[hH]idden"') then
      id = tag:match '%w+:id="([^"]*)"'
    end
  end
  if not id then
    return nil, wanted and ("the workbook has no sheet '%s'; available sheets: %s")
      :format(wanted, table.concat(names, ", "))
      or "the workbook has no visible sheet", "ECORRUPT"
  end
  local relations
  relations, message, code = zip:content("xl/_rels/workbook.xml.rels", PART_MAX)
  if not relations then return nil, message, code end
  for tag in relations:gmatch "<%w*:?Relationship [^>]*>" do
    if tag:match 'Id="([^"]*)"' == id then
      local target <const> = tag:match 'Target="([^"]*)"'
      return target:sub(1, 1) == "/" and target:sub(2) or "xl/" .. target, xml:find 'date1904="[1t]' ~= nil
    end
  end
  return nil, "the workbook is corrupt: it refers to a sheet that is missing", "ECORRUPT"
end

-- ── Cells ──

-- The day of the 29th of February 1900, which there never was, is counted, too.
local function date_of(self, serial, unit)
  local days = math.floor(serial)
  local units = math.floor((serial - days) * DAY_SECONDS * unit + 0.5)
  if units == DAY_SECONDS * unit then days, units = days + 1, 0 end
  local seconds <const>, rest <const> = units // unit, units % unit
  local clock = ("%02d:%02d:%02d"):format(seconds // 3600, seconds // 60 % 60, seconds % 60)
  if rest > 0 then clock = (("%s.%03d"):format(clock, rest):gsub("0+$", "")) end
  if days == 0 then return clock end
  if days < 60 and self.epoch == SINCE_1900 then days = days + 1 end
  local day <const> = os.date("!%Y-%m-%d", (days + self.epoch) * DAY_SECONDS)
  return units == 0 and day or ("%sT%s"):format(day, clock)
end

-- As people saw it: of a binary fraction fifteen digits.
local function number_of(text)
  if #text:gsub("[^%d]", "") <= 15 and not text:find "[eE]" then return text end
  local number <const> = tonumber(text)
  return number and ("%.15g"):format(number) or text
end

-- What a cell holds: a text; or a number, true or false, as JSON has it. nil: nothing, or an error.
local function value_of(self, tag, inner)
  local kind <const> = tag:match ' t="(%a+)"' or "n"
  if kind == "inlineStr" then return texts_in(inner) end
  local value <const> = inner:match "<v[^>]*>([^<]*)</v>"
  if not value or value == "" or kind == "e" then return nil end
  if kind == "s" then return self.texts[(tonumber(value) or -1) + 1] end
  if kind == "b" then return nil, value == "1" and "true" or "false" end
  if kind ~= "n" then return plain(value) end
  local style <const> = tonumber(tag:match ' s="(%d+)"')
  local serial <const> = style and self.dates[style] and tonumber(value)
  if serial and serial >= 0 then return date_of(self, serial, self.dates[style] == "ms" and 1000 or 1) end
  return nil, number_of(value)
end

-- "AB12" is in column 28.
local function column_of(reference)
  local column = 0
  for letter in reference:gmatch "%u" do column = column * 26 + letter:byte() - 64 end
  return column
end

-- Its cells by their columns, as JSON and as text; nil: nothing is in the row.
local function read_row(self, row)
  local cells, texts, last = {}, {}, 0
  for tag, slash, at in row:gmatch "<c([^>]-)(/?)>()" do
    local reference <const> = tag:match ' r="(%u+)%d+"'
    last = reference and column_of(reference) or last + 1
    if last > COLUMNS_MAX then break end
    if slash == "" then
      local text, other = value_of(self, tag, row:sub(at, (row:find("</c>", at, true) or #row) - 1))
      cells[last], texts[last] = other or text and json.encode(text), other or text
    end
  end
  if next(cells) == nil then return nil end
  return { cells, texts, last = last }
end

-- ── Rows ──

local function line_of(self, row)
  local parts = {}
  for column = 1, math.max(#self.names, row.last) do
    local name <const> = self.names[column] or ('"column_%d"'):format(column)
    if self.names[column] or row[1][column] then parts[#parts + 1] = name .. ":" .. (row[1][column] or "null") end
  end
  return ("{%s}\n"):format(table.concat(parts, ","))
end

-- The names of the columns, and the first row behind the header.
local function find_header(head)
  local lines, begins, size, widest = {}, {}, 0, 0
  for _, row in ipairs(head) do widest = math.max(widest, row.last) end
  for i, row in ipairs(head) do
    local cells = {}
    for column = 1, i > 1 and widest or row.last do
      cells[column] = '"' .. (row[2][column] or ""):gsub('"', '""') .. '"'
    end
    lines[i], begins[i] = table.concat(cells, ",") .. "\n", size
    size = size + #lines[i]
  end
  local said <const> = { format = "csv", separator = ",", dates = "text", decimal = "." }
  local sniff <const> = assert(record.sniff { options = said, once = true })
  sniff:feed(table.concat(lines), true)
  local found <const>, names, first = sniff:found(), {}, 1
  if not found then return names, first end
  for column, name in ipairs(found.options.columns or {}) do names[column] = json.encode(name) end
  while begins[first] and begins[first] < found.begin do first = first + 1 end
  return names, first
end

-- Lines of what was held back until the header was known.
local function settle(self, lines)
  local head <const> = self.head or {}
  self.head = nil
  if not head[1] then return end
  local first
  self.names, first = find_header(head)
  for i = first, #head do lines[#lines + 1] = line_of(self, head[i]) end
end

-- ── Reading ──

-- Some programs give all elements a prefix.
local function take(self, bytes)
  if self.prefix == nil and (self.rest .. bytes):find "<%w*:?worksheet" then
    self.rest, bytes = "", self.rest .. bytes
    self.prefix = bytes:match "<(%w+):worksheet" or false
  end
  self.rest = self.rest .. (self.prefix and bytes:gsub("<(/?)" .. self.prefix .. ":", "<%1") or bytes)
end

-- Lines of the next rows.
local function more(self)
  local bytes, message, code = self.read_sheet()
  if not bytes then return nil, message, code end
  take(self, bytes)
  self.is_over = bytes == "" or self.rest:find("</sheetData>", 1, true) ~= nil -- what follows are no rows
  local lines, from = {}, 1
  for text, stop in self.rest:gmatch "<row[ >](.-)</row>()" do
    local row <const> = read_row(self, text)
    if row and self.head then self.head[#self.head + 1] = row
    elseif row then lines[#lines + 1] = line_of(self, row) end
    from = stop
  end
  if self.head and (self.is_over or #self.head >= HEAD_ROWS) then settle(self, lines) end
  self.rest = self.rest:sub(from)
  if #self.rest > ROW_MAX then return nil, "a row of the workbook is too long", "ECORRUPT" end
  self.ready = self.ready .. table.concat(lines)
  return true
end

--- The next bytes, at least one; an empty string at the end.
---@param size integer at most
---@return string? bytes
---@return string? message
---@return string? code
function Workbook:read(size)
  while self.ready == "" and not self.is_over do
    local done, message, code = more(self)
    if not done then return nil, message, code end
  end
  local bytes <const> = self.ready:sub(1, size)
  self.ready, self.at = self.ready:sub(size + 1), self.at + #bytes
  return bytes
end

function Workbook.close() end

--- A sheet of the workbook in an open file, which it borrows.
---@param descriptor integer
---@param sheet string? its name; the first that is shown
---@return myco.io.workbook?
---@return string? message
---@return string? code
function M.new(descriptor, sheet)
  local zip <const>, _, wrong = zips.open(descriptor)
  if not zip then
    return nil, "the file is not an .xlsx workbook: it may be password-protected, or in the old .xls format", wrong
  end
  local name, is_1904, code = find_sheet(zip, sheet)
  if not name then return nil, is_1904, code end
  local message
  local self = { at = 0, rest = "", ready = "", head = {}, names = {}, epoch = is_1904 and SINCE_1904 or SINCE_1900 }
  self.texts, message, code = read_texts(zip)
  if self.texts then self.dates, message, code = read_dates(zip) end
  if self.dates then self.read_sheet, message, code = zip:read(name) end
  if not self.read_sheet then return nil, message, code end
  return (setmetatable(self, Workbook))
end

return M
