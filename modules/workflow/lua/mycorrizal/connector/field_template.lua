-- Templates that put record fields into a file path, an object key, a URL or a header, such as "logs/{service}.jsonl".
-- Each value is escaped for its position, so a record cannot choose another directory, host, parameter or header.
--
-- Braces are legal in paths, URLs and headers. An option that also accepts plain text must therefore be treated as a
-- template only if the step sets `template = true` (see M.OPTION).

local paths <const> = require "mycorrizal.io.path"
local platform <const> = require "mycorrizal.io.platform"
local time_options <const> = require "mycorrizal.connector.time_options"

local M <const> = {}

--- The option `template`. `address = true` stops a step from making a named connection's address a template.
M.OPTION = {
  type = "boolean", address = true,
  doc = "allow record fields in the destination's path or URL: {name} is replaced with the field of that name, and "
    .. "{name:%Y-%m-%d} with a formatted time field; write {{ and }} for literal braces (default: false)",
}

--- The options `zone` and `unit`, for the time fields of a template.
M.ZONE_OPTION, M.UNIT_OPTION = time_options.zone("in which the template formats time fields", "UTC"), time_options.UNIT

local NAME_MAX <const> = 220 -- File systems allow 255 bytes. The rest is for the suffixes of rotated and hidden files.
local KEY_MAX <const> = 900 -- S3 allows 1024 bytes. The rest is for the placeholders that the connector fills in.
local HEADER_BYTES_MAX <const> = 8192
local SELECTION_BYTES_MAX <const> = 1 << 30 -- In bytes; ample for any subset of a batch's records.
local TIME_FIELD <const> = "formatted time" -- Temporary field that receives a formatted time, in a copy of the batch.

---@alias myco.field_template.kind "path"|"key"|"url"|"header"|"text"

---@class myco.field_template.field
---@field name string
---@field index integer The field's index among the pieces of the template.
---@field time myco.record.steps? Formats the field, if the template gives a time pattern.
---@field is_in_query boolean The field follows the `?` of a URL.

---@class myco.field_template
---@field is_constant boolean The template contains no field.
---@field prefix string The text before the first field. For a constant template, this is the whole text.
---@field private kind myco.field_template.kind
---@field private pieces string[]
---@field private fields myco.field_template.field[]
---@field private scratch myco.record.batch? A copy of the batch, in which time fields are formatted.
---@field private engine myco.record.engine
---@field private selection myco.record.batch? The batch that select() reuses.
---@field private parser myco.record.parser?
local FieldTemplate <const> = {}
FieldTemplate.__index = FieldTemplate

local PERCENT_ESCAPE_BY_CHAR <const> = {}
for byte = 0, 255 do PERCENT_ESCAPE_BY_CHAR[string.char(byte)] = ("%%%02X"):format(byte) end

local function escape_path_segment(value, field)
  if value == "" then return nil, "is empty" end
  if field.time then return value end -- Slashes in a formatted time come from the template, so they are safe.
  local escaped <const> = value:gsub("[%c%%/\\{}]", PERCENT_ESCAPE_BY_CHAR):gsub("^%.", PERCENT_ESCAPE_BY_CHAR)
  return utf8.len(escaped) and escaped or (escaped:gsub("[\128-\255]", PERCENT_ESCAPE_BY_CHAR))
end

-- Also escapes the characters that Windows forbids, a final dot or space, and the first letter of a name such as NUL.
local function escape_windows_name(value, field)
  local escaped, problem = escape_path_segment(value, field)
  if not escaped then return nil, problem end
  escaped = escaped:gsub('[<>:"|?*]', PERCENT_ESCAPE_BY_CHAR):gsub("[. ]$", PERCENT_ESCAPE_BY_CHAR)
  return (field.time or paths.is_valid_name(escaped)) and escaped or (escaped:gsub("^.", PERCENT_ESCAPE_BY_CHAR))
end

-- Each function returns the escaped value, or nil and a phrase for the error message, such as "is empty".
---@type table<string, fun(value: string, field: myco.field_template.field): string?, string?>
local ESCAPERS_BY_KIND <const> = {
  path = platform.is_windows and escape_windows_name or escape_path_segment,
  key = escape_path_segment,
  url = function(value, field)
    -- Reject "", "." and "..": servers and proxies remove such path segments, even if percent-encoded.
    if not field.is_in_query and value:find "^%.?%.?$" then
      return nil, value == "" and "is empty" or ("is '%s'"):format(value)
    end
    return (value:gsub(field.time and "[^A-Za-z0-9._~/-]" or "[^A-Za-z0-9._~-]", PERCENT_ESCAPE_BY_CHAR))
  end,
  header = function(value)
    if value:find "[%z\1-\8\10-\31\127]" then return nil, "contains a line break or another control character" end
    return value
  end,
  text = function(value) return value end,
}

local TEMPLATE_KIND_LABELS <const> = {
  path = "the file path", key = "the object key", url = "the URL", header = "the header", text = "the template",
}

local function check_length(kind, text)
  if kind == "key" and #text > KEY_MAX then return ("the object key would be longer than %d bytes"):format(KEY_MAX) end
  if kind == "header" and #text > HEADER_BYTES_MAX then
    return ("the header would be longer than %d bytes"):format(HEADER_BYTES_MAX)
  end
  if kind ~= "path" or #text <= NAME_MAX then return nil end
  for name in text:gmatch "[^/]+" do
    if #name > NAME_MAX then return ("a name in the file path would be longer than %d bytes"):format(NAME_MAX) end
  end
end

-- Returns a field's escaped value for each row. If a row's value is missing or invalid, stores why in `reasons[row]`.
---@param field myco.field_template.field
---@param batch myco.record.batch
---@param reasons table<integer, string>
---@return table<integer, string>
function FieldTemplate:values_of(field, batch, reasons)
  local values <const>, escape <const>, escape_cache <const> = batch:column(field.name), ESCAPERS_BY_KIND[self.kind], {}
  local time_column
  if field.time then
    self.scratch = batch:copy(self.scratch)
    field.time:run(self.scratch)
    time_column = self.scratch:column(TIME_FIELD)
  end
  local values_by_row <const> = {}
  for row, raw_value in pairs(values) do
    local value, problem = raw_value, "is missing or null"
    if raw_value and time_column then value, problem = time_column[row], "is not a valid time" end
    local escaped = value and escape_cache[value] or nil
    if value and not escaped then
      local reason
      escaped, reason = escape(value, field)
      escape_cache[value], problem = escaped, reason or problem
    end
    values_by_row[row] = escaped
    if not escaped and not reasons[row] then
      reasons[row] = ("%s needs the field %s, which %s"):format(TEMPLATE_KIND_LABELS[self.kind], field.name, problem)
    end
  end
  return values_by_row
end

--- Fills in the template for each record of a batch. The batch is not changed.
---@param batch myco.record.batch
---@return table<integer, string> texts The result for each row that has one.
---@return { row: integer, reason: string }[] failures The rows that failed, in order, as write() must return them.
---@return integer[] rows The rows of `texts` in order.
---@return table<integer, string>[] values The values of each field, by row.
function FieldTemplate:render(batch)
  local failure_reasons <const>, columns <const> = {}, {}
  for i, field in ipairs(self.fields) do columns[i] = self:values_of(field, batch, failure_reasons) end
  local present_rows <const> = columns[1] or batch:column(TIME_FIELD)
  local _, last_row <const> = batch:sample(1, 0)
  local rendered_texts <const>, failures <const>, rows <const> = {}, {}, {}
  for row = 1, last_row do
    local reason = failure_reasons[row]
    if not reason and present_rows[row] ~= nil then
      for i, field in ipairs(self.fields) do self.pieces[field.index] = columns[i][row] end
      local text <const> = table.concat(self.pieces)
      reason = not self.is_constant and check_length(self.kind, text) or nil
      if not reason then rendered_texts[row], rows[#rows + 1] = text, row end
    end
    if reason then failures[#failures + 1] = { row = row, reason = reason } end
  end
  return rendered_texts, failures, rows, columns
end

--- Groups the records of a batch by the result of the template, in the order of first appearance.
---@param batch myco.record.batch
---@return { text: string, rows: integer[] }[] groups
---@return { row: integer, reason: string }[] failures
function FieldTemplate:group(batch)
  local rendered_texts <const>, failures <const>, rows <const>, columns <const> = self:render(batch)
  local groups <const>, by_text <const> = {}, {}
  for _, row in ipairs(rows) do
    local group = by_text[rendered_texts[row]]
    if not group then
      group = { text = rendered_texts[row], rows = {}, columns = columns }
      groups[#groups + 1], by_text[group.text] = group, group
    end
    group.rows[#group.rows + 1] = row
  end
  return groups, failures
end

--- Describes the data set to which a group's file belongs: its directory, except for its formatted times.
---@param group { rows: integer[], columns: table<integer, string>[] } A result of group().
---@return string name The values that select the data set, apart from `_table`. Each begins with a slash.
---@return string pattern The group's text, with `{}` in place of the values that vary within the data set.
function FieldTemplate:data_set_of(group)
  local name, pieces <const> = "", table.move(self.pieces, 1, #self.pieces, 1, {})
  local is_in_directory = false
  for i = #self.fields, 1, -1 do
    local field <const>, value <const> = self.fields[i], group.columns[i][group.rows[1]]
    is_in_directory = is_in_directory or pieces[field.index + 1]:find("/", 1, true) ~= nil
    local selects <const> = is_in_directory and not field.time
    pieces[field.index] = (selects or field.name == "_table") and value or value:gsub("[^/]+", "{}")
    if selects and field.name ~= "_table" then name = "/" .. value .. name end
  end
  return name, table.concat(pieces)
end

--- Returns a batch with only these rows, numbered from 1. The result is valid until the next call.
---@param batch myco.record.batch
---@param rows integer[]
---@return myco.record.batch
function FieldTemplate:select(batch, rows)
  local selected_batch <const> = self.selection or self.engine:batch(SELECTION_BYTES_MAX)
  local parser <const> = self.parser or assert(self.engine:parser "jsonl")
  self.selection, self.parser = selected_batch, parser
  selected_batch:turn()
  assert(selected_batch:fill(("{}\n"):rep(#rows)))
  assert(parser:parse(selected_batch, true))
  selected_batch:take(batch, rows, true)
  return selected_batch
end

-- Parses a placeholder, which is the text between two braces. `text_before` is the template's literal text before it.
local function parse_field(placeholder, text_before, kind, engine, options)
  local name <const>, pattern <const> = placeholder:match "^%.?([^:]*):?(.*)$"
  if name == "" then return nil, ("the placeholder {%s} does not name a field"):format(placeholder) end
  if kind == "url" and not text_before:find "^%a[%w+.-]*://[^/?#]+[/?]" then
    return nil,
      ("the placeholder {%s} is part of the URL's host or port. Fields are allowed only in the path and the query")
      :format(placeholder)
  end
  local field <const> = { name = name, is_in_query = text_before:find("?", 1, true) ~= nil }
  if pattern == "" then return field end
  if not pattern:find("%", 1, true) then
    return nil, ("the text after the colon in {%s} must be a time pattern, such as %%Y-%%m-%%d"):format(placeholder)
  end
  local message
  field.time, message = engine:steps {
    {
      "format", zone = options.zone or "UTC", unit = options.unit,
      fields = { [TIME_FIELD] = ("{%s:%s}"):format(name, pattern) },
    },
  }
  return field.time and field, message
end

--- Compiles a template. `{name}` and `{customer.city}` are fields, `{at:%Y-%m-%d}` is a time field, and `{{` and
--- `}}` are literal braces. The kind "text" escapes nothing, and is for values that the caller encodes itself.
---@param text string
---@param kind myco.field_template.kind
---@param engine myco.record.engine The engine of the batches, which is `context.engine`.
---@param reserved table<string, any>? Placeholders that stay in the result, for the caller to fill in. A field with
--- such a name is written with a leading dot, as in `{.date}`.
---@param options { zone: string?, unit: string? }? The step's options.
---@return myco.field_template?
---@return string? message
---@return string? code
function M.compile(text, kind, engine, reserved, options)
  assert(ESCAPERS_BY_KIND[kind], "internal error: an unknown kind of template was passed to compile()")
  local pieces <const>, fields <const> = { "" }, {}
  local pos = 1
  while pos <= #text do
    local literal, next_pos = text:match("^([^{}]+)()", pos)
    local next_two <const> = text:sub(pos, pos + 1)
    if next_two == "{{" or next_two == "}}" then
      literal, next_pos = reserved and PERCENT_ESCAPE_BY_CHAR[next_two:sub(2)] or next_two:sub(2), pos + 2
    elseif not literal then
      local placeholder
      placeholder, next_pos = text:match("^{([^{}]*)}()", pos)
      if not placeholder then
        return nil, ("the template has an unmatched %s at byte %d. Write it twice for a literal brace")
          :format(next_two:sub(1, 1), pos), "EINVAL"
      elseif reserved and reserved[placeholder] then
        literal = "{" .. placeholder .. "}"
      else
        local field <const>, message = parse_field(placeholder, table.concat(pieces), kind, engine, options or {})
        if not field then return nil, message, "EINVAL" end
        field.index, fields[#fields + 1] = #pieces + 1, field
        pieces[field.index], pieces[field.index + 1] = "", ""
      end
    end
    pieces[#pieces], pos = pieces[#pieces] .. (literal or ""), next_pos
  end
  return (setmetatable({
    kind = kind, pieces = pieces, fields = fields, is_constant = #fields == 0, prefix = pieces[1], engine = engine,
  }, FieldTemplate))
end

return M
