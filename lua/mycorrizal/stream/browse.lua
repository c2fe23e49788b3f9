-- Reads one page of a stream, forwards or backwards, with the partitions merged by time. A search stops after a fixed
-- amount of work, and its cursor lets the caller continue. It does not use the subject index, because building that
-- reads the whole stream.

local json <const> = require "mycorrizal.json"
local subject_matches <const> = require "mycorrizal.util.subject_matches"
local value <const> = require "mycorrizal.util.value"

local M <const> = {}

local EXAMINED_MAX <const>, EXAMINED_BYTES_MAX <const> = 10000, 16 * 1024 * 1024
local PAGE_BYTES_MAX <const> = 1024 * 1024 -- The message that exceeds this is the page's last.
local READ_COUNT_MAX <const> = 1024

---@class myco.browse.query
---@field from integer[] For each partition, the offset before which the page starts.
---@field stop integer[]? The same for the point at which reading stops. (default: the end, or in reverse the start)
---@field reverse boolean?
---@field count integer
---@field subject string? A valid subject pattern.
---@field contains string?

local function contains_text(msg, data, wanted)
  local parts <const> = { type(data) == "string" and data or json.encode_exact(data), msg.subject }
  parts[#parts + 1] = msg.key
  parts[#parts + 1] = msg.id
  for name, header in pairs(msg.headers or {}) do parts[#parts + 1] = name .. ": " .. header end
  return table.concat(parts, "\n"):lower():find(wanted, 1, true) ~= nil
end

-- Returns the row for a message, or nil if the query's filters exclude it.
local function to_row(msg, query)
  if query.subject and not subject_matches(query.subject, msg.subject) then return nil end
  local data <const> = value.decode(msg.data)
  if query.contains and not contains_text(msg, data, query.contains:lower()) then return nil end
  return {
    partition = msg.partition, offset = msg.offset, time_ms = msg.time_ms, subject = msg.subject, key = msg.key,
    id = msg.id, headers = msg.headers, data = data, type = type(data), size = #msg.data,
  }
end

-- A reader has the offsets `first` to `last` of one partition left. `page[index]` is its next message, if that is read.
local function new_reader(info, from, stop, query, count)
  local reader <const> = { partition = info.partition, page = {}, index = 1, count = count }
  if query.reverse then
    reader.first, reader.last = math.max(info.first, stop or 0), from - 1
  else
    reader.first, reader.last = from, math.min(info.last, (stop or math.maxinteger) - 1)
  end
  return reader
end

-- Reads the reader's next messages if it has none. Each read is twice as large, so that a short page reads little.
local function refill(stream, reader, reverse)
  if reader.page[reader.index] or reader.first > reader.last then return true end
  local page <const>, message <const>, code <const> = stream:select {
    partition = reader.partition, first = reader.first, last = reader.last, reverse = reverse, count = reader.count,
    bytes = true,
  }
  if not page then return nil, message, code end
  reader.page, reader.index, reader.count = page, 1, math.min(2 * reader.count, READ_COUNT_MAX)
  if page[1] then return true end
  if reverse then reader.last = reader.first - 1 else reader.first = reader.last + 1 end
  return true
end

-- Returns the reader with the oldest next message, or in reverse the newest. The partition number breaks ties.
local function next_reader(readers, reverse)
  local best, best_ms
  for _, reader in ipairs(readers) do
    local msg <const> = reader.page[reader.index]
    if msg and (not best or (msg.time_ms < best_ms) ~= reverse) then best, best_ms = reader, msg.time_ms end
  end
  return best
end

local function take(reader, reverse)
  local msg <const> = reader.page[reader.index]
  reader.index = reader.index + 1
  if reverse then reader.last = msg.offset - 1 else reader.first = msg.offset + 1 end
  return msg
end

---@class myco.browse.page
---@field messages table[]
---@field start string
---@field next string
---@field more boolean
---@field examined integer
---@field stream_id integer? Set by `pulse stream browse`.

--- Returns a page. `start` is the cursor at which it began, and `next` the one at which it ended. `more` is whether
--- further messages follow, and `examined` counts the messages that were compared with the filters.
---@param stream myco.stream
---@param infos table[] The partitions to read, from positions.select_partitions().
---@param query myco.browse.query
---@return myco.browse.page?
---@return string? message
---@return string? code
function M.read_page(stream, infos, query)
  local reverse <const>, readers <const> = query.reverse == true, {}
  for i, info in ipairs(infos) do
    readers[i] = new_reader(info, query.from[i], query.stop and query.stop[i], query, query.count // #infos + 1)
    local ok <const>, message <const>, code <const> = refill(stream, readers[i], reverse)
    if not ok then return nil, message, code end
  end
  local rows <const> = {}
  local reader, examined, examined_bytes, page_bytes = next_reader(readers, reverse), 0, 0, 0
  while reader and #rows < query.count and page_bytes < PAGE_BYTES_MAX
    and examined < EXAMINED_MAX and examined_bytes < EXAMINED_BYTES_MAX do
    local msg <const> = take(reader, reverse)
    local row <const> = to_row(msg, query)
    if row then rows[#rows + 1], page_bytes = row, page_bytes + row.size end
    examined, examined_bytes = examined + 1, examined_bytes + #msg.data
    local ok <const>, message <const>, code <const> = refill(stream, reader, reverse)
    if not ok then return nil, message, code end
    reader = next_reader(readers, reverse)
  end
  local next_offsets <const> = {}
  for i, each in ipairs(readers) do next_offsets[i] = reverse and each.last + 1 or each.first end
  return {
    messages = rows, start = table.concat(query.from, ","), next = table.concat(next_offsets, ","),
    more = reader ~= nil, examined = examined,
  }
end

return M
