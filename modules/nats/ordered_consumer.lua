-- What a consumer of a stream gets that is not durable and acknowledges nothing, as an ordered one: it only reads.

local Stream <const> = require "nats.stream"
local Tally <const> = require "nats.pending_count"
local wire <const> = require "nats.wire"

---@class nats.reader: nats.feed
---@field private stream nats.stream
---@field private filters string[]
---@field private tally nats.tally
---@field private offset integer
local Reader <const> = {}
Reader.__index = Reader

function Reader:take(count, wait_ms)
  local entries <const>, offset = {}, self.offset
  repeat
    local page <const> = self.stream:read(offset + 1, not self.filters[1] and count or nil, wait_ms)
    for _, msg in ipairs(page) do
      if wire.wants(self.filters, msg.subject) then entries[#entries + 1] = Stream.entry_of(msg) end
    end
    offset = page.next - 1
  until entries[1] or not page[1] or wait_ms > 0
  self.tally:count(entries)
  self.offset = offset
  return entries
end

function Reader:reached() return self.offset end

function Reader.close() end

---@param stream nats.stream
---@param consumer nats.consumer
---@return nats.reader
function Reader.open(stream, consumer)
  return setmetatable({
    stream = stream, filters = consumer.filters, tally = Tally.new(stream, consumer.filters), offset = consumer.offset,
  }, Reader)
end

return Reader
