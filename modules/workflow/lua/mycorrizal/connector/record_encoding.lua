-- Converts between records and the values of a septum or the messages of a stream.

local json <const> = require "mycorrizal.json"

local M <const> = {}

M.OPTION = {
  type = "string", choices = { "table", "json" }, default = "table",
  doc = "how each record is stored: 'table' stores it as a Lua table, and 'json' stores its JSON text. A "
    .. "workflow reads a table back without loss. For a Lua program, null is nil, and a number that Lua cannot "
    .. "represent exactly is a string",
}

--- The option `guard_formulas` of destinations that write CSV.
M.GUARD_OPTION = {
  type = "boolean",
  doc = "in CSV output, put an apostrophe before text that a spreadsheet would run as a formula (default: false)",
}

--- Iterates over a batch. Each step returns a record's fields, its row number, and the value to store or send.
---@param batch myco.record.batch
---@param value_format "table"|"json"
---@return fun(): table?, integer?, any
function M.each(batch, value_format)
  local rows <const> = batch:rows()
  local lines <const> = value_format ~= "table" and batch:json():gmatch "[^\n]+"
  return function()
    local fields <const>, row <const> = rows()
    return fields, row, fields and (lines and lines() or fields)
  end
end

--- Converts a value to a record. A table with named keys, or a string with a JSON object, becomes the record itself.
--- Any other value becomes the field `value`.
---@param value any
---@param extra_fields table<string, string|number>? fields to insert before the value's own fields
---@return string line JSON, without a newline
function M.line(value, extra_fields)
  local line
  if type(value) == "string" and value:find "^%s*{" then
    line = (value:find("\n", 1, true) or value:find("\r", 1, true)) and value:gsub("[\r\n]", " ") or value
  elseif type(value) == "table" and (next(value) == nil or not json.is_array(value)) then
    line = next(value) == nil and "{}" or json.encode(value)
  else
    line = json.encode { value = value }
  end
  if not extra_fields or next(extra_fields) == nil then return line end
  local members <const> = line:match "^%s*{%s*(.*)$"
  return json.encode(extra_fields):sub(1, -2) .. (members:sub(1, 1) == "}" and "" or ",") .. members
end

return M
