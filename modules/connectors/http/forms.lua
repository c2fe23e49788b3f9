-- Reads HTML forms, both URL-encoded and multipart (RFC 7578). A form is a list of fields, because names can repeat.

local base64 <const> = require "mycorrizal.util.base64"
local core <const> = require "mycorrizal.core"
local json <const> = require "mycorrizal.json"

local M <const> = {}

local HEAD_MAX <const> = 8192 -- The maximum size of the headers of one part, in bytes.

---@class connectors.http.form_field
---@field name string
---@field value string|table The text of the field, or a table that describes an uploaded file.
---@field charset string? The charset that a part declares.

--- Parses a query string or a URL-encoded body.
---@param text string
---@return connectors.http.form_field[]
function M.parse_form(text)
  local fields <const> = {}
  for name, value in text:gmatch "([^&=]+)=?([^&]*)" do
    fields[#fields + 1] = { name = core.percent_decode(name, true), value = core.percent_decode(value, true) }
  end
  return fields
end

-- Returns the parameters of a header value such as `form-data; name="a"`, by lowercase name.
local function parse_parameters(header)
  local parameters <const> = {}
  local name, pos = header:match ";%s*([^%s;=]+)%s*=%s*()"
  while name do
    -- Some senders escape a quote with a backslash. Others write "%22", and leave backslashes as they are.
    local value, next_pos = header:match('^"(.-)"%s*()%f[;\0]', pos)
    if not value then value, next_pos = header:match("^([^;%s]*)%s*()", pos) end
    parameters[name:lower()] = value:gsub('\\"', '"'):gsub("%%22", '"')
    name, pos = header:match("^;%s*([^%s;=]+)%s*=%s*()", next_pos)
  end
  return parameters
end

-- Parses one part of a multipart body. A part begins with the line break that ends its boundary.
local function read_part(part)
  local head_end <const> = part:find("\r\n\r\n", 1, true)
  if not head_end or head_end > HEAD_MAX then return nil, "the headers of a form part are incomplete or too long" end
  local headers <const> = {}
  for name, value in part:sub(1, head_end):gmatch "\n([^:\r\n]+):[ \t]*([^\r\n]*)" do headers[name:lower()] = value end
  local disposition <const> = parse_parameters(headers["content-disposition"] or "")
  if not disposition.name then return nil, "a form part has no field name in its Content-Disposition header" end
  local content <const> = part:sub(head_end + 4)
  if not disposition.filename then
    local charset <const> = parse_parameters(headers["content-type"] or "").charset
    return { name = disposition.name, value = content, charset = charset and charset:lower() }
  end
  local file <const> = { filename = disposition.filename, type = headers["content-type"] }
  if utf8.len(content) then file.text = content else file.base64 = base64.encode(content) end
  return { name = disposition.name, value = file }
end

---@param body string
---@param content_type string The Content-Type header, which contains the boundary.
---@return connectors.http.form_field[]?
---@return string? reason
function M.parse_multipart(body, content_type)
  local boundary <const> = parse_parameters(content_type).boundary
  if not boundary or boundary == "" then return nil, "the Content-Type header has no multipart `boundary` parameter" end
  local text <const>, delimiter <const>, fields <const> = "\r\n" .. body, "\r\n--" .. boundary, {}
  local delimiter_at = text:find(delimiter, 1, true)
  while delimiter_at do
    local part_start <const> = delimiter_at + #delimiter
    if text:sub(part_start, part_start + 1) == "--" then return fields end
    delimiter_at = text:find(delimiter, part_start, true)
    if delimiter_at then
      local field <const>, reason <const> = read_part(text:sub(part_start, delimiter_at - 1))
      if not field then return nil, reason end
      fields[#fields + 1] = field
    end
  end
  return nil, "the closing boundary of the multipart body is missing"
end

--- Encodes a form as one JSON object. The values of a repeated name become a list.
---@param fields connectors.http.form_field[]
---@return string
function M.to_json(fields)
  local values_by_name <const> = {}
  for _, field in ipairs(fields) do
    values_by_name[field.name] = values_by_name[field.name] or {}
    table.insert(values_by_name[field.name], field.value)
  end
  for name, list in pairs(values_by_name) do
    if #list == 1 then values_by_name[name] = list[1] end
  end
  return json.encode(values_by_name)
end

return M
