-- Detects that a partition no longer continues at the offset that the workflow has reached.
--
-- Offsets alone do not show this, because a recreated or truncated partition can grow past the stored offset, and
-- librdkafka 2.0 reports neither topic IDs nor leader epochs. A position therefore includes a mark of the last message
-- that was read. A second client fetches that message again when the source starts, and before the source delivers
-- messages if the previous comparison is more than a second old.

local clients <const> = require "connectors.kafka.client"
local loop <const> = require "mycorrizal.io.loop"
local same <const> = require "mycorrizal.deep_equal"

local M <const> = {}

local VERIFY_EVERY_MS <const> = 1000
local OLDEST <const> = -2 -- RD_KAFKA_OFFSET_BEGINNING
local SETTINGS <const> = {
  ["enable.partition.eof"] = "true", ["auto.offset.reset"] = "error", ["fetch.wait.max.ms"] = 10,
  ["queued.min.messages"] = 1, ["max.partition.fetch.bytes"] = 16384,
}
local EXPIRED <const> = "%s: messages %d to %d were deleted before they were read, by retention or by an "
  .. "administrator. Use --from start to continue with the oldest remaining message, or --from now to read only new "
  .. "messages"
local REPLACED <const> = "%s: the topic was recreated, or the brokers truncated its log after losing data. Use --from "
  .. "start to read all of its messages, or --from now to read only new messages"

---@class connectors.kafka.mark identifies a message
---@field offset integer
---@field time integer its timestamp, in milliseconds
---@field hash integer of its key and value

---@class connectors.kafka.gaps
---@field private server connectors.kafka.server
---@field private log fun(level: string, message: string)
---@field private client connectors.kafka.client?
---@field private has_warned boolean?
local Gaps <const> = {}
Gaps.__index = Gaps

---@param server connectors.kafka.server
---@param log fun(level: string, message: string)
---@return connectors.kafka.gaps
function M.new(server, log) return setmetatable({ server = server, log = log }, Gaps) end

--- Describes the gap if a topic has lost partitions.
---@param topic string
---@param count integer
---@param known integer? the number of partitions that the topic had before
---@return string?
function M.in_count(topic, count, known)
  if not known or count >= known then return nil end
  return REPLACED:format(("the number of partitions of %s fell from %d to %d"):format(topic, known, count))
end

--- Describes the gap if the next offset to read is outside the partition's log.
---@param part connectors.kafka.part
---@param first integer
---@param last integer
---@return string?
function M.in_range(part, first, last)
  if part.at < first then return EXPIRED:format(part.name, part.at, first - 1) end
  if part.at <= last then return nil end
  return REPLACED:format(("%s ends at offset %d, but the workflow has read up to offset %d")
    :format(part.name, last, part.at))
end

--- Describes the gap after the broker has rejected a fetch as out of range.
---@param part connectors.kafka.part
---@param listed integer[][] the number, first offset and end of each partition
---@return string
function M.out_of_range(part, listed)
  for _, each in ipairs(listed) do
    local gap <const> = each[1] == part.number and M.in_range(part, each[2], each[3])
    if gap then return gap end
  end
  return REPLACED:format(("%s did not contain offset %d, which the workflow had reached"):format(part.name, part.at))
end

--- Returns whether a partition must be verified before more of its messages are delivered.
---@param part connectors.kafka.part
---@return boolean
function M.is_due(part)
  return part.last ~= nil and (not part.verified_ms or loop.now_ms() - part.verified_ms >= VERIFY_EVERY_MS)
end

local function ask(self, ...)
  if self.client and not self.client:is_idle() then self:close() end
  local message, code
  if not self.client then self.client, message, code = clients.open(self.server, false, SETTINGS) end
  if not self.client then return nil, message, code end
  return self.client:ask(...)
end

-- Waits for the first message of a started partition. Returns its mark, "end" or "out of range".
local function first_message(self, place, name)
  local began_ms <const> = loop.now_ms()
  while loop.now_ms() - began_ms < self.server.patience_ms do
    local mark <const>, failed = self.client.handle:peek(place)
    if mark then return mark end
    if failed and failed.name == "_PARTITION_EOF" then return "end" end
    if failed and failed.name == "_AUTO_OFFSET_RESET" then return "out of range" end
    if failed then return nil, ("%s: %s"):format(name, failed.message), "EIO" end
    local done <const>, message, code = self.client:wait(1000)
    if not done then return nil, message, code end
  end
  return nil, ("%s: the broker did not return a message within the timeout"):format(name), "ENOTCONN"
end

-- Returns the result of first_message() for each partition, from the offset that `offset_of` returns for it.
local function fetch(self, parts, offset_of)
  local found <const>, is_stopped = {}, false
  local _ <close> = setmetatable({}, { __close = function()
    if not is_stopped then self:close() end
  end })
  for i, part in ipairs(parts) do
    local done, message, code = true, nil, nil
    local is_new <const> = not self.client or i > 1 and parts[i - 1].topic ~= part.topic
    -- Without this request, the metadata arrives a second later.
    if is_new then done, message, code = ask(self, "look", part.topic) end
    if done then done, message, code = ask(self, "start", part.topic, { { part.number, offset_of(part) } }) end
    if not done then return nil, message, code end
  end
  for place, part in ipairs(parts) do
    local mark <const>, message, code = first_message(self, place, part.name)
    if not mark then return nil, message, code end
    found[place] = mark
  end
  self.client:is_well()
  is_stopped = ask(self, "stop") ~= nil
  return found
end

local function replaced(part)
  return nil, REPLACED:format(("%s no longer has the message that the workflow read at offset %d")
    :format(part.name, part.last.offset)), "ENOTSUP"
end

-- The marked message is outside the log. It is not a gap if only messages that were read have expired.
local function judge_outside(self, part)
  local listed <const>, message, code = ask(self, "look", part.topic)
  if not listed then return nil, message, code end
  for _, each in ipairs(listed) do
    if each[1] == part.number and each[2] > part.last.offset then return true end
  end
  return nil, M.out_of_range(part, listed), "ENOTSUP"
end

-- The log skips the marked offset, which only compaction explains. Even then, a message that precedes the mark and
-- is newer than it shows that the log was replaced.
local function judge_missing(self, part)
  local policy, message, code = ask(self, "judge", part.topic)
  if not policy and code ~= "EDENIED" then return nil, message, code end
  if policy and policy[1] and policy[1][1] & 1 == 0 then return replaced(part) end
  local found
  found, message, code = fetch(self, { part }, function() return OLDEST end)
  if not found then return nil, message, code end
  local oldest <const> = found[1]
  if type(oldest) == "table" and oldest.offset < part.last.offset and oldest.time > part.last.time then
    return replaced(part)
  end
  if not self.has_warned then
    self.log("info", ("%s: compaction removed the last message that the workflow read, so only timestamps show that "
      .. "the topic was not recreated"):format(part.name))
  end
  self.has_warned = true
  return true
end

local function judge(self, part, found)
  if found == "out of range" then return judge_outside(self, part) end
  if found == "end" or found.offset >= part.at then return judge_missing(self, part) end
  if same(found, part.last) then return true end
  return replaced(part)
end

--- Checks that each partition still has the last message that was read from it.
---@param parts connectors.kafka.part[] partitions that have a mark
---@return true?
---@return string? message
---@return string? code ENOTSUP for a gap
function Gaps:verify(parts)
  if not parts[1] then return true end
  local found, message, code = fetch(self, parts, function(part) return part.last.offset end)
  if not found then return nil, message, code end
  for i, part in ipairs(parts) do
    local done
    done, message, code = judge(self, part, found[i])
    if not done then return nil, message, code end
  end
  for _, part in ipairs(parts) do part.verified_ms = loop.now_ms() end
  return true
end

-- Gives a mark to partitions that start in the middle of their log without one, as after `--from now`. The last offset
-- can be the marker that ends a transaction, so the one before it is tried too.
local function mark_starts(self, parts)
  for back = 1, 2 do
    local unmarked <const> = {}
    for _, part in ipairs(parts) do
      if part.needs_position and not part.last and part.at >= back then unmarked[#unmarked + 1] = part end
    end
    if not unmarked[1] then break end
    local found <const>, message, code = fetch(self, unmarked, function(part) return part.at - back end)
    if not found then return nil, message, code end
    for i, part in ipairs(unmarked) do
      if type(found[i]) == "table" and found[i].offset < part.at then part.last = found[i] end
    end
  end
  return true
end

--- Verifies partitions that are about to be read: at their start, and at the position of the destination that is
--- furthest ahead, which would otherwise skip the new messages.
---@param parts connectors.kafka.part[]
---@param stops table<string, table[]> as in the source's context
---@return true?
---@return string? message
---@return string? code ENOTSUP for a gap
function Gaps:open(parts, stops)
  local marked <const>, ahead <const> = {}, {}
  for _, part in ipairs(parts) do
    local furthest
    for _, stop in ipairs(stops[part.name] or {}) do
      if stop.last and stop.offset > (furthest and furthest.offset or part.at) then furthest = stop end
    end
    if part.last then marked[#marked + 1] = part end
    if furthest then
      ahead[#ahead + 1] =
        { name = part.name, topic = part.topic, number = part.number, at = furthest.offset, last = furthest.last }
    end
  end
  local done, message, code = self:verify(marked)
  if done then done, message, code = self:verify(ahead) end
  if not done then return nil, message, code end
  return mark_starts(self, parts)
end

function Gaps:close()
  local client <const> = self.client
  self.client = nil
  if client then client:close() end
end

return M
