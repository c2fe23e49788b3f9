-- Decides which objects the source reads next. They are read in order of modification time, although S3 lists them by
-- key. An object that appears only after newer ones were read is still read, when it is found.

local glob <const> = require "mycorrizal.glob"
local loop <const> = require "mycorrizal.io.loop"
local processed_objects <const> = require "connectors.s3.processed_objects"

local M <const> = {}

local QUEUE_MAX <const> = 20000 -- the number of objects that are queued from one listing; the rest are listed again
local DAY_MS <const> = 86400000
local ARCHIVE_CLASSES <const> = { GLACIER = true, DEEP_ARCHIVE = true }

---@class connectors.s3.finder
---@field since integer objects that were modified before this time are no longer read
---@field bytes integer the total size of the queued objects
---@field day_counts table<string, integer>? how many objects of each date the last listing had
---@field missed string? describes the objects that were new in the last listing, but too old to be read
---@field private client connectors.s3.client
---@field private prefix string
---@field private matches_key fun(key: string): boolean
---@field private late_ms integer the option `late`
---@field private seen connectors.s3.processed_objects
---@field private newest_ms integer the latest modification time of any listed object
---@field private queue connectors.s3.object[]
---@field private cursor integer the queue index of the object that was returned last
---@field private is_truncated boolean? the listing had more objects than the queue holds
---@field private replay_order table<string, integer>? the sequence number of each object that a destination already has
---@field private replay_since integer? that destination also has all objects that are older than this time
---@field private has_archived boolean?
---@field private log fun(level: string, message: string)
local ObjectFinder <const> = {}
ObjectFinder.__index = ObjectFinder

---@param client connectors.s3.client
---@param prefix string
---@param options { match: string?, late: number }
---@param position table? the position at which the source resumes
---@param log fun(level: string, message: string)
---@return connectors.s3.finder
function M.new(client, prefix, options, position, log)
  return setmetatable({
    client = client, prefix = prefix, late_ms = options.late * 1000 // 1, log = log, queue = {}, cursor = 0, bytes = 0,
    matches_key = options.match and glob.path_matcher(options.match) or function() return true end,
    since = position and position.since or 0, newest_ms = 0, seen = processed_objects.new(position and position.seen),
    day_counts = position and position.day_counts,
  }, ObjectFinder)
end

--- Puts objects that a destination received before a restart at the front of the queue, in their original order.
---@param stored_position table the position that this destination has stored
function ObjectFinder:queue_redeliveries(stored_position)
  local unseen_hashes = {}
  for hash in processed_objects.each_hash(stored_position.seen) do
    if not self.seen:has(hash) then unseen_hashes[#unseen_hashes + 1] = hash end
  end
  if stored_position.key then unseen_hashes[#unseen_hashes + 1] = processed_objects.hash(stored_position) end
  self.replay_order, self.replay_since = {}, stored_position.since
  for i, hash in ipairs(unseen_hashes) do self.replay_order[hash] = stored_position.turn - #unseen_hashes + i end
end

-- Returns a sort key that puts already delivered objects first: those too old to track, then the rest in read order.
local function sort_key(self, object, hash)
  if not self.replay_order then return 0 end
  object.turn = self.replay_order[hash]
  return object.turn or object.modified < self.replay_since and 0 or math.huge
end

local function is_earlier_object(a, b)
  if a.order ~= b.order then return a.order < b.order end
  if a.modified ~= b.modified then return a.modified < b.modified end
  return a.key < b.key
end

-- Sorts the objects, and truncates the list to QUEUE_MAX. The others are found again by the next listing.
local function sort_and_truncate(self, candidates)
  table.sort(candidates, is_earlier_object)
  if #candidates <= QUEUE_MAX then return end
  for i = #candidates, QUEUE_MAX + 1, -1 do candidates[i] = nil end
  self.is_truncated = true
end

local function should_read_object(self, object)
  if object.size == 0 or not self.matches_key(object.key) then return false end
  if not ARCHIVE_CLASSES[object.class] then return true end
  if not self.has_archived then
    self.log("warn", ("skipping %s and any other archived objects (storage class %s)"):format(object.key, object.class))
  end
  self.has_archived = true
  return false
end

local function add_if_unread(self, candidates, days, object)
  self.newest_ms = math.max(self.newest_ms, object.modified)
  local is_old <const> = object.modified < self.since
  if is_old and ARCHIVE_CLASSES[object.class] or not should_read_object(self, object) then return end
  local hash <const>, day_number <const> = processed_objects.hash(object), object.modified // DAY_MS
  local day <const> = days[day_number] or { seen = 0, old = 0, unread = 0 }
  local kind <const> = self.seen:has(hash) and "seen" or is_old and "old" or "unread"
  days[day_number], day[kind] = day, day[kind] + 1
  if kind ~= "unread" then return end
  object.order = sort_key(self, object, hash)
  candidates[#candidates + 1] = object
  if #candidates >= 2 * QUEUE_MAX then sort_and_truncate(self, candidates) end
end

-- Objects can arrive with an old date, as in a replicated bucket. Only their number tells them from those already read.
-- Each day has its own count, so that objects which expire do not hide new ones.
local function check_old_objects(self, days)
  local day_counts <const>, missed <const> = {}, {}
  for day_number, day in pairs(days) do
    local date <const> = os.date("!%Y-%m-%d", day_number * DAY_MS // 1000)
    local new_count <const> = self.day_counts and math.min(day.old, day.old + day.seen - (self.day_counts[date] or 0))
    if new_count and new_count > 0 then table.insert(missed, ("%d of %s"):format(new_count, date)) end
    day_counts[date] = day.old + day.seen + day.unread
  end
  table.sort(missed)
  self.day_counts = day_counts
  self.missed = missed[1] and ("new objects were skipped, because their dates precede the period `late`: %s. Upload "
    .. "them again, so that they get a new date, and raise `late`"):format(table.concat(missed, ", "))
end

--- Lists the bucket, and fills the queue with the unread objects.
---@return true?
---@return string? message
---@return string? code
function ObjectFinder:refill_queue()
  local candidates, days, page_token = {}, {}, nil
  self.is_truncated = false
  repeat
    local objects, next_page_token, code = self.client:list_objects(self.prefix, page_token)
    if not objects then return nil, next_page_token, code end
    for _, object in ipairs(objects) do add_if_unread(self, candidates, days, object) end
    page_token = next_page_token
  until not page_token
  check_old_objects(self, days)
  sort_and_truncate(self, candidates)
  self.queue, self.cursor, self.bytes = candidates, 0, 0
  for i, object in ipairs(candidates) do
    object.index, self.bytes = i, self.bytes + object.size
  end
  return true
end

--- Marks all existing objects as read.
---@return true?
---@return string? message
---@return string? code
function ObjectFinder:skip_existing()
  repeat
    local ok, message, code = self:refill_queue()
    if not ok then return nil, message, code end
    for _, object in ipairs(self.queue) do self:mark_read(object) end
    self.cursor = #self.queue
  until not self.is_truncated
  self:prune_and_snapshot()
  return true
end

--- Removes the next object from the queue and returns it, or returns nil if the queue is empty.
---@return connectors.s3.object?
function ObjectFinder:pop_object()
  local object = self.queue[self.cursor + 1]
  if object then self.cursor, self.bytes = self.cursor + 1, self.bytes - object.size end
  return object
end

---@param object connectors.s3.object
---@return connectors.s3.object?
function ObjectFinder:object_after(object)
  return self.queue[(object.index or 0) + 1]
end

--- Returns whether the last listing had more objects than the queue holds.
---@return boolean
function ObjectFinder:has_more()
  return self.is_truncated == true
end

---@param object connectors.s3.object
function ObjectFinder:mark_read(object)
  self.seen:add(processed_objects.hash(object), object.modified)
end

--- Forgets old objects. Returns the cutoff time, and the hashes of newer objects already read. `object` is being read.
---@param object connectors.s3.object?
---@return integer since
---@return table seen
function ObjectFinder:prune_and_snapshot(object)
  local first_object, last_object = object or self.queue[self.cursor + 1], self.queue[#self.queue]
  local since_ms = math.min(self.newest_ms, loop.wall_ms()) - self.late_ms
  if first_object then since_ms = math.min(since_ms, first_object.modified) end
  if self.is_truncated and last_object then since_ms = math.min(since_ms, last_object.modified) end
  if not self.replay_order then self.since = math.max(self.since, self.seen:drop_older_than(since_ms)) end
  return self.since, self.seen:snapshot()
end

return M
