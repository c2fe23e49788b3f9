-- Reads a Redis stream, and detects entries that were trimmed before they were read. Entry IDs are not consecutive, so
-- a position holds both the last ID read and `count`: how many of all entries ever added are accounted for. After each
-- read, XINFO STREAM tells how many entries were ever added and how many remain. `count` is nil on Redis 6.2, which
-- does not report the number added, and in positions that earlier releases stored. `hash` identifies the last entry
-- read, because a producer may assign its ID again after the server has lost data.

local core <const> = require "mycorrizal.core"
local gaps <const> = require "mycorrizal.connector.gaps"
local record_encoding <const> = require "mycorrizal.connector.record_encoding"
local redis <const> = require "mycorrizal.io.redis"

local M <const> = {}

local XREAD_BLOCK_MS <const> = 5000
local ZERO_ID <const> = "0-0"

---@class connectors.redis.stream_state
---@field exists boolean
---@field first string? ID of the oldest entry
---@field last string the highest ID that was ever assigned
---@field added integer? entries ever added
---@field length integer
---@field deleted string? the highest ID that was deleted individually

-- Returns the two numbers of an ID such as "1735027200000-12".
local function parse_id(text)
  local time_ms, sequence = text:match "^(%d+)%-(%d+)$"
  return tonumber(time_ms), tonumber(sequence)
end

--- Returns whether one entry ID precedes another.
---@param a string
---@param b string
---@return boolean
function M.precedes(a, b)
  local a_time, a_sequence = parse_id(a)
  local b_time, b_sequence = parse_id(b)
  return a_time < b_time or a_time == b_time and a_sequence < b_sequence
end

--- Converts the fields of an entry or a hash to a record: a table, or the JSON text of the only field `json`.
---@param entry any[] alternating names and values
---@return table|string
function M.entry_to_record(entry)
  local fields = {}
  for i = 1, #entry, 2 do fields[entry[i]] = entry[i + 1] end
  return entry[1] == "json" and #entry == 2 and entry[2] or fields
end

local function hash_entry(entry) return core.hash(table.concat(entry[2], "\0")) end

-- Interprets the reply to XINFO STREAM. Returns false if the user may not run that command.
---@return connectors.redis.stream_state|false|nil
---@return string? message
---@return string? code
local function parse_stream_info(self, reply)
  local message <const>, code = redis.reply_error(reply)
  if not message then
    local info <const> = M.entry_to_record(reply)
    return {
      exists = true, first = info["first-entry"] and info["first-entry"][1] or nil, last = info["last-generated-id"],
      added = info["entries-added"], length = info["length"], deleted = info["max-deleted-entry-id"],
    }
  end
  -- Match the message text, because Redis has no specific error code for a missing key.
  if reply.err:find "^ERR no such key" then return { exists = false, last = ZERO_ID, added = 0, length = 0 } end
  if reply.err:match "^%u+" ~= "NOPERM" then return nil, message, code end
  if not self.is_xinfo_denied then
    self.context.log("warn", "cannot detect trimmed entries, because the Redis user may not run XINFO STREAM")
  end
  self.is_xinfo_denied = true
  return false
end

-- Returns the commands whose replies check_for_missing_entries() needs: for the last entry read, and for the stream.
local function gap_check_commands(self)
  local id <const> = self.position.id or ZERO_ID
  return { "XRANGE", self.options.stream, id, id }, { "XINFO", "STREAM", self.options.stream }
end

-- Checks that no entry is missing between the position and `entries`. `previous` is the XRANGE reply for the last entry
-- read. Returns `position.count` plus any missing entries that the options tolerate, or false if it is unknown.
local function check_for_missing_entries(self, state, previous, entries)
  local name <const>, position <const> = self.options.stream, self.position
  if state.exists and M.precedes(state.last, position.id) then
    return gaps.replaced(("the Redis stream %s ends at ID %s, but the workflow has read up to %s: the stream was "
      .. "recreated, or the server lost data"):format(name, state.last, position.id))
  end
  if position.hash and previous[1] and hash_entry(previous[1]) ~= position.hash then
    return gaps.replaced(("the entry %s of the Redis stream %s has changed since the workflow read it: the stream was "
      .. "recreated, or the server lost data"):format(position.id, name))
  end
  local count <const> = state.added and position.count
  if state.first and not M.precedes(position.id, state.first) then
    if previous[1] or previous.err or not state.deleted or not M.precedes(state.deleted, position.id) then
      return count or false
    end
    return gaps.replaced(("the Redis stream %s has never had the entry %s, which the workflow has read: the stream was "
      .. "deleted and created again"):format(name, position.id))
  end
  -- Redis has trimmed past our position. Count the trimmed entries, except those that this read returned.
  local removed = state.added and state.added - state.length
  for _, entry in ipairs(removed and entries or {}) do
    if state.first and not M.precedes(entry[1], state.first) then break end
    removed = removed - 1
  end
  local was_recreated <const> = state.added and self.added and state.added < self.added
  local cause
  if count and removed > count then
    cause = ("%d entries of the Redis stream %s were deleted before they were read"):format(removed - count, name)
  elseif was_recreated or position.id ~= ZERO_ID and (not state.exists and count ~= 0 or count and removed < count) then
    cause = ("the Redis stream %s was deleted, possibly with entries that had not been read"):format(name)
  elseif not count and position.id ~= ZERO_ID and state.last ~= position.id and self.accepted_gap_id ~= position.id then
    cause = ("the Redis stream %s was trimmed past the last entry read (%s), so unread entries may have been deleted")
      :format(name, position.id)
  end
  if cause then
    local ok <const>, message, code = gaps.report(self.options, self.context, cause)
    if not ok then return nil, message, code end
    self.accepted_gap_id = position.id
  end
  return removed or false
end

local function newest_id(self, client)
  local newest_entries <const>, message, code = client:call("XREVRANGE", self.options.stream, "+", "-", "COUNT", 1)
  if not newest_entries then return nil, message, code end
  return newest_entries[1] and newest_entries[1][1] or ZERO_ID
end

--- Checks that reading can resume at the stored position, or chooses a start position if there is none.
---@param self table the source's handle
---@param client myco.io.redis
---@return true?
---@return string? message
---@return string? code
function M.begin(self, client)
  local replies, message, code = client:pipeline { gap_check_commands(self) }
  if not replies then return nil, message, code end
  local state, last_id
  state, message, code = parse_stream_info(self, replies[2])
  if state then last_id = state.last elseif state == false then last_id, message, code = newest_id(self, client) end
  if not last_id then return nil, message, code end
  local added_count <const> = state and state.added or nil
  self.last, self.added = self.context.once and last_id or nil, added_count
  if not self.position.id then
    self.position = self.context.start == "now" and { id = last_id, count = added_count }
      or { id = ZERO_ID, count = state and added_count and added_count - state.length or nil }
    self.is_new = not (self.context.stops[self.part] or {})[1]
  elseif state then
    local read_count
    read_count, message, code = check_for_missing_entries(self, state, replies[1], {})
    if read_count == nil then return nil, message, code end
    self.position.count = self.position.id == last_id and added_count or read_count or nil
  end
  return true
end

-- Returns the position at which the next batch must end, if any, and whether a destination has already stored it.
local function batch_end_position(self)
  local nearest_position
  for _, stop in ipairs(self.context.stops[self.part] or {}) do
    if M.precedes(self.position.id, stop.id) and (not nearest_position or M.precedes(stop.id, nearest_position.id)) then
      nearest_position = stop
    end
  end
  if nearest_position then return nearest_position, true end
  return self.last and { id = self.last }, false
end

-- Returns the number of unread entries. If Redis gives no count, extrapolates from the rate of the entries just read.
local function estimate_lag(self, state, entries)
  if #entries < self.page_size then return 0 end
  if not state then return nil end
  if state.added and self.position.count then return state.added - self.position.count end
  local first_ms <const>, last_ms <const>, last_sequence <const> = parse_id(entries[1][1]),
    parse_id(entries[#entries][1])
  local newest_ms <const>, sequence <const> = parse_id(state.last)
  if newest_ms == last_ms then return math.tointeger(sequence - last_sequence) end
  return math.tointeger(math.max(1, #entries * ((newest_ms - last_ms) / (last_ms - first_ms + 1)) // 1))
end

--- Returns the next entries as JSON lines, or false at the end of the input. The second result is true if the new
--- position must be stored even without entries.
---@param self table the source's handle
---@param client myco.io.redis
---@return string[]|false|nil
---@return string|boolean? message
---@return string? code
function M.read(self, client)
  if self.is_new then -- Store a first position now. Without one, the next run could not detect missed entries.
    self.is_new = false
    return {}, true
  end
  local name <const>, stop, is_end_stored = self.options.stream, batch_end_position(self)
  if stop and not M.precedes(self.position.id, stop.id) then return false end
  local replies, message, code = client:pipeline {
    stop and { "XRANGE", name, "(" .. self.position.id, stop.id, "COUNT", self.page_size }
      or { "XREAD", "COUNT", self.page_size, "BLOCK", XREAD_BLOCK_MS, "STREAMS", name, self.position.id },
    gap_check_commands(self),
  }
  if replies then message, code = redis.reply_error(replies[1]) end
  if not replies or message then return nil, message, code end
  local entries <const> = stop and replies[1] or replies[1] and replies[1][1][2] or {}
  local count = false
  local state
  state, message, code = parse_stream_info(self, replies[3])
  if state then count, message, code = check_for_missing_entries(self, state, replies[2], entries) end
  if state == nil or count == nil then return nil, message, code end
  local lines <const> = {}
  for i, entry in ipairs(entries) do
    lines[i] = record_encoding.line(M.entry_to_record(entry[2]), self.options.id and { [self.options.id] = entry[1] })
  end
  local id = entries[1] and entries[#entries][1] or self.position.id
  if stop and #entries < self.page_size then id = stop.id end -- A short page reached `stop.id`, even if it was deleted.
  local has_reached_end <const> = stop and id == stop.id
  if has_reached_end and is_end_stored then
    self.position = stop
  else
    local last_entry <const> = entries[#entries] or replies[2][1]
    self.position = {
      id = id, count = state and id == state.last and state.added or count and count + #entries or nil,
      hash = last_entry and last_entry[1] == id and hash_entry(last_entry) or nil,
    }
  end
  self.lag, self.added = estimate_lag(self, state, entries), state and state.added or nil
  return lines, has_reached_end
end

return M
