-- What a consumer of a stream gets that is not durable and acknowledges nothing, as an ordered one: it only reads.

local Stream <const> = require "nats.stream"
local wire <const> = require "nats.wire"

---@class nats.reader: nats.feed
---@field private stream nats.stream
---@field private consumer nats.consumer
---@field private offset integer
local Reader <const> = {}
Reader.__index = Reader

function Reader:take(count, wait_ms)
  local entries <const>, query <const> = {}, Stream.query_after(self.consumer, self.offset)
  query.count, query.wait = count, wire.duration(wait_ms)
  local page <const> = self.stream:select(query)
  for i, msg in ipairs(page) do entries[i] = Stream.entry_of(msg) end
  self.stream:set_pending(self.consumer, entries)
  self.offset = page.next - 1
  return entries
end

function Reader:reached() return self.offset end

function Reader.close() end

---@param stream nats.stream
---@param consumer nats.consumer
---@return nats.reader
function Reader.open(stream, consumer)
  return setmetatable({ stream = stream, consumer = consumer, offset = consumer.offset }, Reader)
end

return Reader
