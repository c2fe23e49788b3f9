-- Which objects come next: a listing has them by key, and here they are by the time at which they came, late ones when
-- they are found.

local glob <const> = require "mycorrizal.glob"
local seen <const> = require "connectors.s3.processed_objects"

local M <const> = {}

local QUEUE_MAX <const> = 20000 -- objects that are remembered of a listing; then it is listed anew
local ARCHIVED <const> = { GLACIER = true, DEEP_ARCHIVE = true }

---@class connectors.s3.finder
---@field since integer what is older than that is not read any more
---@field bytes integer of all that waits
---@field private client connectors.s3.client
---@field private prefix string
---@field private fits fun(key: string): boolean
---@field private late integer ms
---@field private seen connectors.s3.seen
---@field private newest integer of all that was ever listed
---@field private queue connectors.s3.object[]
---@field private at integer
---@field private is_cut boolean? the listing had more
---@field private turns table<string, integer>? what another destination has already, in its order
---@field private settled integer? and what is older than that, it has, too
---@field private has_archived boolean?
---@field private log fun(level: string, sentence: string)
local Finder <const> = {}
Finder.__index = Finder

---@param client connectors.s3.client
---@param prefix string
---@param options { match: string?, late: number }
---@param position table? where it goes on
---@param log fun(level: string, sentence: string)
---@return connectors.s3.finder
function M.new(client, prefix, options, position, log)
  return setmetatable({
    client = client, prefix = prefix, late = options.late * 1000 // 1, log = log, queue = {}, at = 0, bytes = 0,
    fits = options.match and glob.path_matcher(options.match) or function() return true end,
    since = position and position.since or 0, newest = 0, seen = seen.new(position and position.seen),
  }, Finder)
end

-- ── What another destination has already ──

--- It comes first, in the order in which it was read then: a batch has to end where that destination goes on.
---@param stop table its position
function Finder:repeat_until(stop)
  local hashes = {}
  for hash in seen.each(stop.seen) do
    if not self.seen:has(hash) then hashes[#hashes + 1] = hash end
  end
  if stop.key then hashes[#hashes + 1] = seen.hash(stop) end
  self.turns, self.settled = {}, stop.since
  for i, hash in ipairs(hashes) do self.turns[hash] = stop.turn - #hashes + i end
end

-- Behind what comes again stands what nobody has; before it, what is so old that its hash is forgotten.
local function order_of(self, object, hash)
  if not self.turns then return 0 end
  object.turn = self.turns[hash]
  return object.turn or object.modified < self.settled and 0 or math.huge
end

-- ── Looking ──

local function is_earlier(a, b)
  if a.order ~= b.order then return a.order < b.order end
  if a.modified ~= b.modified then return a.modified < b.modified end
  return a.key < b.key
end

-- The first ones are enough: the others are listed again.
local function cut(self, found)
  table.sort(found, is_earlier)
  if #found <= QUEUE_MAX then return end
  for i = #found, QUEUE_MAX + 1, -1 do found[i] = nil end
  self.is_cut = true
end

local function is_wanted(self, object)
  if object.size == 0 or object.modified < self.since or not self.fits(object.key) then return false end
  if not ARCHIVED[object.class] then return true end
  if not self.has_archived then
    self.log("warn", ("skipping %s and any other archived objects (storage class %s)"):format(object.key, object.class))
  end
  self.has_archived = true
  return false
end

local function add(self, found, object)
  self.newest = math.max(self.newest, object.modified)
  if not is_wanted(self, object) then return end
  local hash = seen.hash(object)
  if self.seen:has(hash) then return end
  object.order = order_of(self, object, hash)
  found[#found + 1] = object
  if #found >= 2 * QUEUE_MAX then cut(self, found) end
end

--- Lists what there is.
---@return true?
---@return string? message
---@return string? code
function Finder:look()
  local found, token = {}, nil
  self.is_cut = false
  repeat
    local objects, next_token, code = self.client:list(self.prefix, token)
    if not objects then return nil, next_token, code end
    for _, object in ipairs(objects) do add(self, found, object) end
    token = next_token
  until not token
  cut(self, found)
  self.queue, self.at, self.bytes = found, 0, 0
  for i, object in ipairs(found) do
    object.index, self.bytes = i, self.bytes + object.size
  end
  if not found[1] or not found[1].turn and found[1].order > 0 then self.turns = nil end -- nothing comes again
  return true
end

--- What there is counts as read.
---@return true?
---@return string? message
---@return string? code
function Finder:skip()
  repeat
    local done, message, code = self:look()
    if not done then return nil, message, code end
    for _, object in ipairs(self.queue) do self:done(object) end
    self.at = #self.queue
  until not self.is_cut
  self:forget()
  return true
end

-- ── Reading ──

--- The next one; nil: there is none that is known.
---@return connectors.s3.object?
function Finder:next()
  local object = self.queue[self.at + 1]
  if not object then return nil end
  self.at = self.at + 1
  self.bytes = self.bytes - object.size
  return object
end

---@param object connectors.s3.object
---@return connectors.s3.object?
function Finder:following(object)
  return self.queue[(object.index or 0) + 1]
end

--- Whether the last listing had more than is remembered.
---@return boolean
function Finder:has_more()
  return self.is_cut == true
end

--- That one was read.
---@param object connectors.s3.object
function Finder:done(object)
  self.seen:add(seen.hash(object), object.modified)
end

--- What a position keeps of all this. `object` is under way.
---@param object connectors.s3.object?
---@return integer since
---@return table seen
function Finder:forget(object)
  local first, last = object or self.queue[self.at + 1], self.queue[#self.queue]
  local since = self.newest - self.late
  if first then since = math.min(since, first.modified) end
  if self.is_cut and last then since = math.min(since, last.modified) end
  if not self.turns then self.since = math.max(self.since, since) end
  self.seen:forget(self.since)
  return self.since, self.seen:list()
end

return M
