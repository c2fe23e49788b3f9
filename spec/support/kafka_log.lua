-- What a broker of Kafka remembers: partitions, and transactions over them, as
-- https://kafka.apache.org/documentation/#semantics and KIP-98 have it. No network.

local M <const> = {}

---@class spec.kafka.batch
---@field base integer offset of its first message
---@field last integer
---@field bytes string
---@field time integer ms, of its newest message

---@class spec.kafka.partition
---@field batches spec.kafka.batch[]
---@field first integer
---@field next integer
---@field open table<integer, integer> by producer: the first offset of its transaction
---@field aborted { producer: integer, first: integer, last: integer }[]
---@field seen table<integer, { epoch: integer, sequence: integer, base: integer }> by producer: its newest batch

---@class spec.kafka.producer
---@field id integer
---@field epoch integer
---@field parts table<spec.kafka.partition, true> of its transaction

M.ERRORS = {
  OUT_OF_RANGE = 1, NO_TOPIC = 3, OUT_OF_ORDER = 45, OLD_EPOCH = 47, NO_TRANSACTION = 48, EXISTS = 36, TOO_LARGE = 10,
  STORAGE = 56,
}

---@return spec.kafka.partition
function M.partition() return { batches = {}, first = 0, next = 0, open = {}, aborted = {}, seen = {} } end

-- ── CRC-32C, of the batches that a broker writes itself ──

local TABLE <const> = {}
for byte = 0, 255 do
  local value = byte
  for _ = 1, 8 do value = value & 1 == 1 and value >> 1 ~ 0x82F63B78 or value >> 1 end
  TABLE[byte] = value
end

local function crc(bytes)
  local value = 0xFFFFFFFF
  for i = 1, #bytes do value = TABLE[(value ~ bytes:byte(i)) & 0xFF] ~ value >> 8 end
  return value ~ 0xFFFFFFFF
end

-- ── Partitions ──

-- Base offset │ size │ leader's epoch │ magic │ CRC │ attributes │ last offset's delta │ first time │ newest time │
-- producer │ its epoch │ its first sequence │ count │ records
local HEAD <const> = ">i8i4i4i1I4i2i4i8i8i8i2i4i4"

local function append(part, bytes, delta, time)
  local base <const> = part.next
  part.batches[#part.batches + 1] = {
    base = base, last = base + delta, bytes = (">i8"):pack(base) .. bytes:sub(9), time = time,
  }
  part.next = base + delta + 1
  return base
end

-- Says in a partition how a transaction ended.
local function mark(part, producer, is_committed)
  -- a record: its size, attributes, deltas of time and offset, key, value, no headers; sizes as zigzag
  local key <const>, value <const> = (">i2i2"):pack(0, is_committed and 1 or 0), (">i2i4"):pack(0, 0)
  local record <const> = ("\0\0\0\8%s\12%s\0"):format(key, value)
  local now_ms <const> = os.time() * 1000
  local rest <const> = (">i2i4i8i8i8i2i4i4"):pack(0x30, 0, now_ms, now_ms, producer.id, producer.epoch, -1, 1)
    .. string.char(#record * 2) .. record
  append(part, (">i8i4i4i1I4"):pack(0, #rest + 9, 0, 2, crc(rest)) .. rest, 0, now_ms)
end

--- Takes what a producer sent. Its first offset; nil, an error.
---@param part spec.kafka.partition
---@param bytes string one batch
---@param producer spec.kafka.producer? of a transaction
---@return integer?
---@return integer? error
function M.append(part, bytes, producer)
  local _, _, _, _, _, _, delta, _, time, id, epoch, sequence, count = HEAD:unpack(bytes)
  if producer and epoch ~= producer.epoch then return nil, M.ERRORS.OLD_EPOCH end
  if producer and not producer.parts[part] then return nil, M.ERRORS.NO_TRANSACTION end
  local seen <const> = part.seen[id]
  if id >= 0 and seen and seen.epoch == epoch then
    if seen.sequence == sequence then return seen.base end -- its answer was lost
    if seen.next ~= sequence then return nil, M.ERRORS.OUT_OF_ORDER end
  end
  local base <const> = append(part, bytes, delta, time)
  if id >= 0 then part.seen[id] = { epoch = epoch, sequence = sequence, next = sequence + count, base = base } end
  if producer then part.open[id] = part.open[id] or base end
  return base
end

--- Behind what is decided.
---@param part spec.kafka.partition
---@return integer
function M.stable(part)
  local stable = part.next
  for _, first in pairs(part.open) do stable = math.min(stable, first) end
  return stable
end

--- Batches from an offset on.
---@param part spec.kafka.partition
---@param from integer
---@param to integer
---@param size integer at least one comes, however large
---@return string bytes
---@return { producer: integer, first: integer }[] aborted what of it nobody is to see
function M.read(part, from, to, size)
  local low, high = 1, #part.batches + 1
  while low < high do
    local middle <const> = (low + high) // 2
    if part.batches[middle].last < from then low = middle + 1 else high = middle end
  end
  local pieces, sum, last = {}, 0, from
  for i = low, #part.batches do
    local batch <const> = part.batches[i]
    if batch.base >= to or pieces[1] and sum + #batch.bytes > size then break end
    pieces[#pieces + 1], sum, last = batch.bytes, sum + #batch.bytes, batch.last
  end
  local aborted = {}
  for _, each in ipairs(part.aborted) do
    if each.last >= from and each.first <= last then aborted[#aborted + 1] = each end
  end
  return table.concat(pieces), aborted
end

--- The first offset since then; -1: there is none.
---@param part spec.kafka.partition
---@param time integer ms
---@return integer
function M.since(part, time)
  for _, batch in ipairs(part.batches) do
    if batch.time >= time then return math.max(batch.base, part.first) end
  end
  return -1
end

--- Forgets what lies before an offset.
---@param part spec.kafka.partition
---@param offset integer
function M.trim(part, offset)
  part.first = math.min(offset, part.next)
  while part.batches[1] and part.batches[1].last < part.first do table.remove(part.batches, 1) end
end

-- ── Transactions ──

--- Ends what a producer has open.
---@param producer spec.kafka.producer
---@param is_committed boolean
function M.finish(producer, is_committed)
  for part in pairs(producer.parts) do
    local first <const> = part.open[producer.id]
    mark(part, producer, is_committed)
    part.open[producer.id] = nil
    if first and not is_committed then
      part.aborted[#part.aborted + 1] = { producer = producer.id, first = first, last = part.next - 1 }
    end
  end
  producer.parts = {}
end

return M
