-- How many messages of a stream a consumer has still to get. With a filter they have to be looked at: each once, and
-- only so far ahead; what lies beyond counts as wanted.

local wire <const> = require "nats.wire"

local PAGES_MAX <const> = 64 -- for one question
local KNOWN_MAX <const> = 65536

---@class nats.tally
---@field private stream nats.stream
---@field private filters string[]
---@field private wanted integer[] offsets, from `first` to `last`
---@field private first integer
---@field private last integer
---@field private seen integer the offset up to which it has looked
---@field private part table as it was last seen
local Tally <const> = {}
Tally.__index = Tally

local function pass(self, offset)
  while self.first <= self.last and self.wanted[self.first] <= offset do
    self.wanted[self.first], self.first = nil, self.first + 1
  end
  self.seen = math.max(self.seen, offset, self.part.first - 1)
end

--- Sees how the stream is now, for a consumer that is at this offset.
---@param offset integer
---@param part table? as stream:look() just gave it
function Tally:look(offset, part)
  self.part = part or self.stream:look()
  pass(self, math.max(offset, self.part.first - 1))
  local has_gaps <const> = self.stream.note and self.stream.note.deleted
  for _ = 1, (self.filters[1] or has_gaps) and PAGES_MAX or 0 do
    if self.seen >= self.part.last or self.last - self.first >= KNOWN_MAX then return end
    local page <const> = self.stream:read(self.seen + 1)
    for _, msg in ipairs(page) do
      if wire.wants(self.filters, msg.subject) then
        self.last = self.last + 1
        self.wanted[self.last] = msg.offset
      end
    end
    self.seen = page.next - 1
  end
end

--- Those behind an offset, or behind a higher one that it was asked for before.
---@param offset integer
---@return integer
function Tally:behind(offset)
  pass(self, offset)
  return self.last + 1 - self.first + math.max(self.part.last - self.seen, 0)
end

--- Says in each of these how many follow it.
---@param entries nats.entry[]
---@return nats.entry[]
function Tally:count(entries)
  if entries[1] then self:look(entries[1].offset) end
  for _, entry in ipairs(entries) do entry.pending = self:behind(entry.offset) end
  return entries
end

---@param stream nats.stream
---@param filters string[]
---@return nats.tally
function Tally.new(stream, filters)
  return setmetatable({ stream = stream, filters = filters, wanted = {}, first = 1, last = 0, seen = 0 }, Tally)
end

return Tally
