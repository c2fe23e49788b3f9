-- Converts the JSON text of a record to OTLP values (opentelemetry/proto/common/v1/common.proto). It reads the text and
-- not a Lua table, so that nulls, the order of fields and all digits are preserved. The record engine has already
-- validated the text.

local json <const> = require "mycorrizal.json"
local protobuf <const> = require "mycorrizal.protobuf"

local M <const> = {}

local bytes_field <const> = protobuf.bytes_field

local DEPTH_MAX <const> = 30 -- Each level takes three nested messages, and common decoders allow 100.
local QUOTE <const> = ('"'):byte()
local OPEN_LIST <const>, CLOSE_LIST <const>, OPEN_MAP <const>, CLOSE_MAP <const> = ("[]{}"):byte(1, 4)
local WORDS <const> = { ["true"] = "\16\1", ["false"] = "\16\0", null = "" }

--- Encodes a string as an AnyValue.
---@param value string
---@return string
function M.string(value) return bytes_field(1, value) end

--- Encodes a KeyValue as a field of another message.
---@param field integer
---@param name string
---@param value string An encoded AnyValue.
---@return string
function M.attribute(field, name, value) return bytes_field(field, bytes_field(1, name) .. bytes_field(2, value)) end

local function significant_digits(number)
  return number:match "^-?([%d.]+)":gsub("%.", ""):match "^0*(.*)$":match "^(.*[1-9])" or ""
end

-- A number that neither an int64 nor a double can hold becomes a string.
local function number_value(written)
  local number <const> = tonumber(written)
  if math.type(number) == "integer" then return "\24" .. protobuf.varint(number --[[@as integer]]) end
  local digits <const> = significant_digits(written)
  local is_exact <const> = written:find "[.eE]" and #digits <= 17 and math.abs(number or math.huge) < math.huge
    and significant_digits(("%." .. math.max(#digits - 1, 0) .. "e"):format(number)) == digits
  return is_exact and string.pack("<Bd", 4 << 3 | 1, number) or bytes_field(1, written)
end

-- The readers return a value and the position after it, or nil and the reason why the record cannot be converted.
local function read_string(source, at)
  local stop = source:find('["\\]', at + 1)
  if source:byte(stop) == QUOTE then return source:sub(at + 1, stop - 1), stop + 1 end
  repeat stop = source:find('["\\]', stop + 2) until source:byte(stop) == QUOTE
  local value <const> = json.decode(source:sub(at, stop))
  if value and utf8.len(value) then return value, stop + 1 end
  return nil, "the record contains a string that is not valid Unicode"
end

local read_value

-- Calls add(name, value) for each member of the object at `at`.
local function read_members(source, at, depth, add)
  at = source:find("%S", at + 1)
  while source:byte(at) ~= CLOSE_MAP do
    local name <const>, after_name <const> = read_string(source, at)
    if not name then return nil, after_name end
    local value <const>, after <const> = read_value(source, source:find("[^%s:]", after_name), depth)
    if not value then return nil, after end
    add(name, value)
    at = source:find("[^%s,]", after)
  end
  return true, at + 1
end

local function read_map(source, at, depth)
  local members <const> = {}
  local done <const>, after <const> = read_members(source, at, depth, function(name, value)
    members[#members + 1] = M.attribute(1, name, value)
  end)
  return done and bytes_field(6, table.concat(members)), after
end

local function read_list(source, at, depth)
  local items <const> = {}
  at = source:find("%S", at + 1)
  while source:byte(at) ~= CLOSE_LIST do
    local value <const>, after <const> = read_value(source, at, depth)
    if not value then return nil, after end
    items[#items + 1] = bytes_field(1, value)
    at = source:find("[^%s,]", after)
  end
  return bytes_field(5, table.concat(items)), at + 1
end

function read_value(source, at, depth)
  local first <const> = source:byte(at)
  if first == QUOTE then
    local value <const>, after <const> = read_string(source, at)
    return value and bytes_field(1, value), after
  elseif first == OPEN_MAP or first == OPEN_LIST then
    if depth == DEPTH_MAX then return nil, ("the record is nested more than %d levels deep"):format(DEPTH_MAX) end
    return (first == OPEN_MAP and read_map or read_list)(source, at, depth + 1)
  end
  local word <const>, after <const> = source:match("^([%w.+-]+)()", at)
  return WORDS[word] or number_value(word), after
end

--- Calls add(name, value) for each field of a record, with the value as an encoded AnyValue.
---@param line string The record as a JSON object.
---@param add fun(name: string, value: string)
---@return true?
---@return string? reason
function M.each_field(line, add)
  local done <const>, reason <const> = read_members(line, 1, 0, add)
  if done then return true end
  return nil, reason
end

return M
