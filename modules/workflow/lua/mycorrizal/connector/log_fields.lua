-- Reads the fields that log stores treat specially: the time of a record, and the labels that identify its origin.

local loop <const> = require "mycorrizal.io.loop"
local text <const> = require "mycorrizal.text"

local M <const> = {}

local UNIX_SECONDS_MAX <const> = math.maxinteger // 1000000000 - 1 -- The year 2262, the limit for 64-bit nanoseconds.
local TIME_FIELDS <const> = { "time", "timestamp", "@timestamp" }
local UNIX_TIME_LENGTHS <const> = { [10] = true, [13] = true, [16] = true, [19] = true } -- Unix time in s, ms, µs, ns

--- Declares the option `time_field`, which the log connectors share.
M.TIME_OPTION = {
  type = "string",
  doc = 'field that holds the time of the event; set it to "" to use the time at which the record is sent (default: '
    .. "time, timestamp or @timestamp)",
}

local function to_nanoseconds(seconds, fraction)
  if seconds <= 0 or seconds > UNIX_SECONDS_MAX then return nil end
  return seconds * 1000000000 + tonumber((fraction .. "000000000"):sub(1, 9))
end

-- Caches the last result of parse_seconds(), because consecutive records are usually from the same second.
local cached_time_text, cached_seconds
local function parse_epoch_seconds(date_time, zone)
  if date_time .. zone == cached_time_text then return cached_seconds end
  local utc_ms <const> = text.read_time(date_time)
  local is_valid <const> = utc_ms and text.show_time(utc_ms) == date_time:gsub(" ", "T") .. "Z"
  local epoch_ms <const> = is_valid
    and (zone:find "^Z?$" or zone:find "^[+-][01]%d:?[0-5]%d$" or zone:find "^[+-][01]%d$")
    and text.read_time(date_time .. zone)
  cached_time_text, cached_seconds = date_time .. zone, epoch_ms and epoch_ms // 1000 or nil
  return cached_seconds
end

--- Converts an ISO 8601 time (UTC if it has no zone), or a Unix time in s, ms, µs or ns, to ns since 1970; else nil.
---@param value string
---@return integer?
function M.parse_time(value)
  local date_time <const>, rest <const> = value:match "^(%d%d%d%d%-%d%d%-%d%d[T ]%d%d:%d%d:%d%d)(.*)$"
  if date_time then
    local fraction <const>, zone <const> = rest:match "^[.,](%d+)(.*)$"
    local seconds <const> = parse_epoch_seconds(date_time, zone or rest)
    return seconds and to_nanoseconds(seconds, fraction or "")
  end
  local integer_part <const>, fraction <const> = value:match "^([1-9]%d*)%.?(%d*)$"
  if not integer_part or not UNIX_TIME_LENGTHS[#integer_part] then return nil end
  return to_nanoseconds(tonumber(integer_part:sub(1, 10)), integer_part:sub(11) .. fraction)
end

local last_reserved_ns = 0

--- Reserves `count` consecutive nanosecond timestamps from now on, and returns the first. None is ever reserved twice.
---@param count integer
---@return integer
function M.reserve_now(count)
  local first_ns <const> = math.max(math.floor(loop.wall_ms() * 1000) * 1000, last_reserved_ns + 1)
  last_reserved_ns = first_ns + count
  return first_ns
end

--- Returns a function that gives the time of a row in nanoseconds, or nil if the row has no time. If `field` is given
--- and its value is not a time, that function returns nil and the reason.
---@param batch myco.record.batch
---@param field string? The option `time_field`.
---@return fun(row: integer): integer?, string?
function M.times(batch, field)
  local columns <const> = {}
  if field ~= "" then
    for i, name in ipairs(field and { field } or TIME_FIELDS) do columns[i] = batch:column(name) end
  end
  return function(row)
    for _, column in ipairs(columns) do
      local time_ns <const> = column[row] and M.parse_time(column[row])
      if time_ns then return time_ns end
      if column[row] and field then
        return nil, ("the field %s is not an ISO 8601 time or a Unix time between 1970 and 2262: convert it with the "
          .. "`cast` transform"):format(field)
      end
    end
  end
end

---@class myco.log_fields.label
---@field name string
---@field value string? The constant value. It applies if the record lacks `field`.
---@field field string? The field that holds the value.

--- Merges two options into one list of labels. `constants_option` names the option with constant labels, and
--- `fields_option` the one that takes labels from records: a list of fields, a map from labels to fields, or both.
---@param options table
---@param constants_option string
---@param fields_option string
---@return myco.log_fields.label[]? labels Sorted by name.
---@return string? option The option that is wrong.
---@return string? message
function M.labels(options, constants_option, fields_option)
  local by_name <const>, labels <const> = {}, {}
  for name, value in pairs(options[constants_option] or {}) do
    if type(name) ~= "string" or type(value) == "table" or type(value) == "function" or not utf8.len(name)
      or not utf8.len(tostring(value)) then
      return nil, constants_option, ('%s must map names to strings, as in { site = "berlin" }. To take values from the '
        .. "records, use the option %s"):format(constants_option, fields_option)
    end
    by_name[name] = { name = name, value = tostring(value) }
  end
  for key, field in pairs(options[fields_option] or {}) do
    if type(field) ~= "string" or field == "" then
      return nil, fields_option, ('%s must name fields, as in { "host", app = "kubernetes.app" }'):format(fields_option)
    end
    local name <const> = type(key) == "string" and key or field
    by_name[name] = by_name[name] or { name = name }
    if by_name[name].field then return nil, fields_option, ("%s lists %s twice"):format(fields_option, name) end
    by_name[name].field = field
  end
  for _, label in pairs(by_name) do labels[#labels + 1] = label end
  table.sort(labels, function(a, b) return a.name < b.name end)
  return labels
end

--- Sets the constant value of the label `name`, unless it already has one. Adds the label if it is missing.
---@param labels myco.log_fields.label[]
---@param name string
---@param value string
function M.set_default(labels, name, value)
  for _, label in ipairs(labels) do
    if label.name == name then
      label.value = label.value or value
      return
    end
  end
  labels[#labels + 1] = { name = name, value = value }
end

--- Returns a function that gives the encoded labels of a row. Labels without a value are omitted. The function returns
--- nil and the reason if a value is not UTF-8.
---@param batch myco.record.batch
---@param labels myco.log_fields.label[]
---@param encode fun(name: string, value: string): string Encodes one label.
---@param separator string
---@return fun(row: integer): string?, string?
function M.label_encoder(batch, labels, encode, separator)
  local columns <const>, encoded <const> = {}, {}
  for i, label in ipairs(labels) do columns[i], encoded[i] = label.field and batch:column(label.field) or {}, {} end
  return function(row)
    local label_parts <const> = {}
    for i, label in ipairs(labels) do
      local value = columns[i][row]
      if not value or value == "" then value = label.value end
      if value and not encoded[i][value] then
        if not utf8.len(value) then return nil, ("the field %s is not valid UTF-8"):format(label.field) end
        encoded[i][value] = encode(label.name, value)
      end
      if value then label_parts[#label_parts + 1] = encoded[i][value] end
    end
    return table.concat(label_parts, separator)
  end
end

return M
