-- Converts headers, times and subjects to and from the formats of the NATS protocol.

local loop <const> = require "mycorrizal.io.loop"
local native <const> = require "mycorrizal.modules.native"
local text <const> = require "mycorrizal.text"

local M <const> = {}

local HEADER_VERSION <const> = "NATS/1.0"

---@class nats.entry A message of a stream, or a value of a bucket.
---@field subject string
---@field data string
---@field headers string? In the NATS wire format.
---@field offset integer Its sequence number or revision.
---@field time_ms integer
---@field pending integer? The number of later entries that the consumer of this entry has yet to receive.

--- Appends headers, given as alternating names and values, to an encoded header block. With nil, it starts a new block.
---@param headers string?
---@param ... string|integer
---@return string
function M.add_headers(headers, ...)
  local lines <const>, pairs_list <const> = { headers and headers:sub(1, -5) or HEADER_VERSION }, { ... }
  for i = 1, #pairs_list, 2 do lines[#lines + 1] = ("%s: %s"):format(pairs_list[i], pairs_list[i + 1]) end
  return table.concat(lines, "\r\n") .. "\r\n\r\n"
end

--- Returns a header block with a status line such as "404 No Messages", followed by any further headers.
---@param status string
---@param ... string|integer
---@return string
function M.status_headers(status, ...)
  return M.add_headers(("%s %s\r\n\r\n"):format(HEADER_VERSION, status:gsub("%c", " ")), ...)
end

--- Encodes the headers of a stored message in the NATS wire format, as headers.c does.
---@param headers table<string, string>?
---@return string?
function M.encode_headers(headers)
  if not headers or headers["Nats-Headers"] then return headers and headers["Nats-Headers"] end
  local ttl_ms <const> = tonumber(headers["Expiry-Marker"] or "", 10)
  if ttl_ms then
    return M.add_headers(nil, "Nats-Marker-Reason", "MaxAge", "Nats-TTL", ttl_ms // 1000 .. "s", "Nats-Rollup", "sub")
  end
  local lines <const> = {}
  for name, value in pairs(headers) do
    if name ~= "Nats-From" then lines[#lines + 1] = ("%s: %s\r\n"):format(name, (value:gsub("[\r\n]", " "))) end
  end
  table.sort(lines)
  return lines[1] and ("%s\r\n%s\r\n"):format(HEADER_VERSION, table.concat(lines)) or nil
end

--- Parses a header block into a table by name.
---@param headers string
---@return table<string, string>
function M.parse_headers(headers)
  local value_by_name <const> = {}
  for name, value in headers:gmatch "\n([^:\r\n]+):[ \t]*([^\r\n]*)" do value_by_name[name] = value end
  return value_by_name
end

--- The timestamp of a message whose time is unknown. Clients do not accept 0.
M.UNKNOWN_TIME_MS = 1

---@param ms integer Unix time in milliseconds.
---@return string
function M.format_time(ms) return ("%s.%03dZ"):format(os.date("!%Y-%m-%dT%H:%M:%S", ms // 1000), ms % 1000) end

--- Returns the milliseconds until an RFC 3339 time, or 0 if it has passed or is nil.
---@param time string?
---@return integer
function M.ms_until(time) return time and math.max(math.ceil((text.read_time(time) or 0) - loop.wall_ms()), 0) or 0 end

--- Converts nanoseconds to milliseconds, rounding up.
---@param ns integer
---@return integer
function M.ns_to_ms(ns) return -(-ns // 1000000) end

--- Converts a duration for a client. One that is too long for JetStream becomes its longest, about 292 years.
---@param ms integer
---@return integer ns
function M.ms_to_ns(ms) return ms > math.maxinteger // 1000000 and math.maxinteger or ms * 1000000 end

--- Converts a limit option to JetStream's form, in which "no limit" is -1 instead of 0.
---@param number integer?
---@return integer
function M.to_jetstream_limit(number) return number and number > 0 and number or -1 end

--- Formats a duration for a septum or stream option, such as "1500ms".
---@param ms number
---@return string
function M.format_ms(ms) return ("%dms"):format(math.ceil(ms)) end

---@param subject any
---@param has_wildcards boolean?
---@return boolean
function M.is_subject(subject, has_wildcards)
  return type(subject) == "string" and native.load("nats").is_subject(subject, has_wildcards)
end

--- Returns the name of the stream or consumer group behind a JetStream stream or consumer. It is the same name, unless
--- that exceeds 63 bytes. It then contains a dot, which no JetStream name does.
---@param name string
---@return string
function M.stored_name(name) return native.load("nats").stored_name(name) end

--- Returns whether the header Nats-Required-Api-Level is invalid or above this node's level.
---@param headers string
---@return boolean
function M.requires_newer_api(headers) return headers ~= "" and native.load("nats").requires_newer_api(headers) end

--- Converts a value of Nats-Msg-Id to the ID that the stream uses for deduplication.
---@param value string?
---@return string?
function M.to_dedup_id(value) return value and native.load("nats").message_id(value) end

--- Returns whether any of the patterns overlaps `subject`, which may itself have wildcards.
---@param patterns string[]
---@param subject string
---@return boolean
function M.overlaps_any(patterns, subject)
  local subjects_overlap <const> = native.load("nats").overlap
  for _, pattern in ipairs(patterns) do
    if subjects_overlap(pattern, subject) then return true end
  end
  return false
end

--- Returns whether a subject matches a consumer's filters. An empty list matches every subject.
---@param filters string[]
---@param subject string
---@return boolean
function M.matches_filters(filters, subject) return not filters[1] or M.overlaps_any(filters, subject) end

return M
