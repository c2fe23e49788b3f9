-- Reads the files ("parts") in a workbook's ZIP archive that all sheets share: relationships, shared strings and number
-- formats (ECMA-376, parts 1 and 2). Parts are located through the relationships, because their names vary.

local native <const> = require "mycorrizal.modules.native"
local task <const> = require "mycorrizal.task"
local zip_reader <const> = require "mycorrizal.io.zip_reader"

local M <const> = {}

local XML_PART_BYTES_MAX <const> = 256 << 20 -- The size limit for an XML file in the workbook that is held in memory.
-- Against ZIP bombs: the highest compression ratio allowed, and the size up to which a file is exempt from it.
local EXPANSION_RATIO_MAX <const>, UNCHECKED_SIZE_MAX <const> = 200, 16 << 20

---@class myco.io.xlsx_format A number format that shows a date, a time or a duration.
---@field kind "date"|"timestamp"|"time"|"duration"

---@class myco.io.xlsx_package
---@field strings string[]
---@field formats table<integer, myco.io.xlsx_format> By the index of the cell style.
---@field is_1904 boolean
---@field sheet_name string
---@field other_sheets string[] Unless a sheet was named: the other visible sheets that have cells.
---@field has_larger_sheet boolean? One of these is larger than this sheet.
---@field read_events fun(): (any[]|false)?, string?, string? Returns the sheet's next XML events, or false at its end.

local function corrupt_error(message, ...) return nil, message:format(...), "ECORRUPT" end

--- Decodes the escapes such as _x000D_, with which workbooks store characters that XML does not allow.
---@param text string
---@return string
function M.unescape(text)
  if not text:find("_x", 1, true) then return text end
  return (text:gsub("_x([Dd][89ABab]%x%x)__x([Dd][C-Fc-f]%x%x)_", function(high, low)
    return utf8.char(0x10000 + ((tonumber(high, 16) & 0x3FF) << 10 | tonumber(low, 16) & 0x3FF))
  end):gsub("_x(%x%x%x%x)_", function(digits)
    local code_point <const> = tonumber(digits, 16)
    return utf8.char(code_point & 0xF800 == 0xD800 and 0xFFFD or code_point)
  end))
end

-- Returns an iterator over batches of a part's XML events. modules/xml/module.c describes the events.
local function open_part(zip, name)
  local part_size <const>, compressed_size = zip:size(name)
  if not part_size then return corrupt_error("the workbook is corrupt: its part %s is missing", name) end
  if part_size > UNCHECKED_SIZE_MAX and part_size > compressed_size * EXPANSION_RATIO_MAX then
    return corrupt_error("the workbook's part %s expands from %d to %d bytes, which exceeds the limit of %d times its "
      .. "compressed size. Save the sheet as CSV", name, compressed_size, part_size, EXPANSION_RATIO_MAX)
  end
  local xml <const>, load_error = native.load "xml"
  if not xml then return nil, load_error, "ENOTSUP" end
  local read_chunk <const>, reason, err_code = zip:read(name)
  if not read_chunk then return nil, reason, err_code == "ENOTSUP" and "ECORRUPT" or err_code end
  local parser <const>, is_finished = xml.parser(), false
  return function()
    if is_finished then return false end
    task.yield()
    local bytes <const>, message, code = read_chunk()
    if not bytes then return nil, message, code end
    local xml_events <const>, problem = parser:feed(bytes)
    if not xml_events then return corrupt_error("the workbook's part %s is not valid XML: %s", name, problem) end
    is_finished = bytes == ""
    if is_finished then parser:close() end
    return xml_events
  end
end

-- Calls on_start(name, attributes) and on_end(name, text) for each XML element of the file `name` in the workbook.
local function walk_elements(zip, name, on_start, on_end)
  if (zip:size(name) or 0) > XML_PART_BYTES_MAX then
    return corrupt_error("the workbook's part %s exceeds the limit of %d MiB. Save the sheet as CSV", name,
      XML_PART_BYTES_MAX >> 20)
  end
  local read_events <const>, reason, err_code = open_part(zip, name)
  if not read_events then return nil, reason, err_code end
  while true do
    local xml_events <const>, message, code = read_events()
    if not xml_events then return xml_events == false or nil, message, code end
    for i = 1, #xml_events, 2 do
      local handler <const> = type(xml_events[i + 1]) == "table" and on_start or on_end
      if handler then handler(xml_events[i], xml_events[i + 1]) end
    end
  end
end

local function resolve_target(zip, directory, target)
  local names <const> = {}
  for name in (target:find "^[/\\]" and target or directory .. target):gmatch "[^/\\]+" do
    if name == ".." then table.remove(names) elseif name ~= "." then names[#names + 1] = name end
  end
  local path <const> = table.concat(names, "/")
  if zip:size(path) then return path end
  return (path:gsub("%%(%x%x)", function(digits) return string.char(tonumber(digits, 16)) end))
end

-- Returns the relationships of a part ("" for the package) by ID, and the first target of each type.
local function read_relationships(zip, part)
  local directory <const>, base = part:match "^(.-)([^/]*)$"
  local name <const>, relationships <const> = ("%s_rels/%s.rels"):format(directory, base), { by_id = {}, by_type = {} }
  if not zip:size(name) then return relationships end
  local ok <const>, message, code = walk_elements(zip, name, function(element, attributes)
    if element ~= "Relationship" or not attributes.Target then return end
    local kind <const>, target <const> = (attributes.Type or ""):match "[^/]*$", attributes.Target
    local path <const> = resolve_target(zip, directory, target)
    relationships.by_id[attributes.Id or ""] = { kind = kind, path = path }
    relationships.by_type[kind] = relationships.by_type[kind] or path
  end)
  return ok and relationships, message, code
end

local function read_shared_strings(zip, name)
  local shared_strings <const>, pieces, is_phonetic = {}, {}, false
  if not zip:size(name) then return shared_strings end
  local ok <const>, message, code = walk_elements(zip, name, function(element)
    if element == "rPh" then is_phonetic = true end
  end, function(element, text)
    if element == "t" and not is_phonetic then
      pieces[#pieces + 1] = M.unescape(text)
    elseif element == "rPh" then
      is_phonetic = false
    elseif element == "si" then
      shared_strings[#shared_strings + 1], pieces = table.concat(pieces), {}
    end
  end)
  return ok and shared_strings, message, code
end

---@return myco.io.xlsx_format|false
local function parse_date_format(code)
  local symbols = code:gsub('"[^"]*"', ""):gsub("[\\_*].", ""):match("^[^;]*"):lower()
  if symbols:find "%[hh?%]" or symbols:find "%[mm?%]" or symbols:find "%[ss?%]" then return { kind = "duration" } end
  symbols = symbols:gsub("%[[^%]]*%]", "")
  if not symbols:find "[dmyhs]" then return false end
  return { kind = not symbols:find "[hs]" and "date" or symbols:find "[dy]" and "timestamp" or "time" }
end

local BUILT_IN_DATE_FORMATS <const> = {} -- The built-in date and time formats (ECMA-376 part 1, section 18.8.30).
for _, range in ipairs {
  { 14, 17, "d" }, { 18, 21, "h" }, { 22, 22, "d h" }, { 27, 31, "d" }, { 32, 33, "h" }, { 34, 36, "d" },
  { 45, 45, "s" }, { 46, 46, "[h]" }, { 47, 47, "s.0" }, { 50, 58, "d" },
} do
  for id = range[1], range[2] do BUILT_IN_DATE_FORMATS[tostring(id)] = parse_date_format(range[3]) end
end

-- A style table that the workbook refers to must exist: without it, dates would be read as numbers.
local function read_cell_formats(zip, declared_name)
  local cell_formats <const>, by_id <const> = {}, setmetatable({}, { __index = BUILT_IN_DATE_FORMATS })
  local name <const> = declared_name or "xl/styles.xml"
  if not declared_name and not zip:size(name) then return cell_formats end
  local section, style_index = nil, 0
  local ok <const>, message, code = walk_elements(zip, name, function(element, attributes)
    if element == "numFmts" or element == "cellXfs" then
      section = element
    elseif element == "numFmt" and section == "numFmts" and attributes.numFmtId then
      by_id[attributes.numFmtId] = parse_date_format((attributes.formatCode or ""):sub(1, 1024))
    elseif element == "xf" and section == "cellXfs" then
      cell_formats[style_index], style_index = by_id[attributes.numFmtId or "0"] or nil, style_index + 1
    end
  end, function(element)
    if element == section then section = nil end
  end)
  return ok and cell_formats, message, code
end

-- Returns the path in the ZIP archive of the named sheet, or of the first visible sheet that has cells.
local function choose_sheet(self, zip, sheets, relationships, sheet_name)
  local names <const>, path = {}, nil
  for i, sheet in ipairs(sheets) do
    names[i] = M.unescape(sheet.name or "")
    local target <const> = relationships.by_id[sheet.id or ""]
    local has_cells <const> = not target or target.kind ~= "chartsheet" and target.kind ~= "dialogsheet"
    local is_default <const> = not sheet_name and has_cells and not (sheet.state or ""):find "[hH]idden"
    if path and is_default and target then
      table.insert(self.other_sheets, names[i])
      self.has_larger_sheet = self.has_larger_sheet or (zip:size(target.path) or 0) > (zip:size(path) or 0)
    elseif not path and (is_default or names[i] == sheet_name) then
      if not target then return corrupt_error "the workbook is corrupt: it refers to a sheet that is missing" end
      if not has_cells then
        return corrupt_error("the sheet '%s' is a chart or a dialog, and has no cells", sheet_name)
      end
      path, self.sheet_name = target.path, names[i]
    end
  end
  if path then return path end
  if not sheet_name then return corrupt_error "the workbook has no visible sheet" end
  return corrupt_error("the workbook has no sheet '%s'; available sheets: %s", sheet_name, table.concat(names, ", "))
end

local function find_workbook_part(zip)
  local relationships <const>, message, code = read_relationships(zip, "")
  if not relationships then return nil, message, code end
  local workbook_part <const> = relationships.by_type.officeDocument or "xl/workbook.xml"
  if workbook_part:find "%.bin$" then return corrupt_error "the file is a binary .xlsb workbook. Save it as .xlsx" end
  if zip:size(workbook_part) then return workbook_part end
  return corrupt_error "the file is a ZIP archive, but not an .xlsx workbook. Extract its files, or save it as .xlsx"
end

--- Opens one sheet of the workbook in an open file.
---@param descriptor integer
---@param sheet_name string? The name of the sheet. (default: the first visible sheet)
---@return myco.io.xlsx_package?
---@return string? message
---@return string? code
function M.open(descriptor, sheet_name)
  local zip <const>, zip_error, zip_code = zip_reader.open(descriptor)
  if zip_code == "EUNAVAILABLE" then
    zip_error = "the file is not an .xlsx workbook: it may be truncated, password-protected, or in the old .xls format"
  end
  if not zip then return nil, zip_error, zip_code end
  local workbook_part <const>, reason, err_code = find_workbook_part(zip)
  if not workbook_part then return nil, reason, err_code end
  local self <const>, sheets <const>, root = { is_1904 = false, other_sheets = {} }, {}, nil
  local ok, message, code = walk_elements(zip, workbook_part, function(element, attributes)
    root = root or element
    if element == "sheet" then sheets[#sheets + 1] = attributes end
    if element == "workbookPr" and (attributes.date1904 or ""):find "^[1t]" then self.is_1904 = true end
  end)
  if not ok then return nil, message, code end
  if root ~= "workbook" then return corrupt_error "the file is an Office document, but not an .xlsx workbook" end
  local relationships, sheet
  relationships, message, code = read_relationships(zip, workbook_part)
  if not relationships then return nil, message, code end
  sheet, message, code = choose_sheet(self, zip, sheets, relationships, sheet_name)
  if not sheet then return nil, message, code end
  self.strings, message, code = read_shared_strings(zip, relationships.by_type.sharedStrings or "xl/sharedStrings.xml")
  if self.strings then
    self.formats, message, code = read_cell_formats(zip, relationships.by_type.styles)
  end
  if self.formats then self.read_events, message, code = open_part(zip, sheet) end
  if not self.read_events then return nil, message, code end
  return self
end

return M
