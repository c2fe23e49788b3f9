-- Remembers which objects have been read, as hashes of key and ETag. A listing alone cannot show which are new: it is
-- sorted by key, and a slow upload is dated by its start. Objects too old for the source to read are forgotten.
-- Each position contains the whole set, in chunks. Only the last chunk changes, and the oldest expires first:
--     { { newest time, "hash hash hash …" }, … }

local core <const> = require "mycorrizal.core"

local M <const> = {}

local HASH_LENGTH <const> = 16 -- the length of a hash in characters
local HASHES_PER_CHUNK <const> = 512

---@class connectors.s3.processed_objects
---@field private chunks { [1]: integer, [2]: string }[]
---@field private set table<string, true>
---@field private cached_snapshot table[]? the cached result of snapshot()
local ProcessedObjects <const> = {}
ProcessedObjects.__index = ProcessedObjects

--- Returns the hash that identifies the current version of an object.
---@param object { key: string, etag: string }
---@return string
function M.hash(object)
  return core.hash(object.key .. "\0" .. object.etag)
end

--- Iterates over the object hashes that a stored position lists, in the order in which the objects were read.
---@param chunks { [1]: integer, [2]: string }[]
---@return fun(): string?
function M.each_hash(chunks)
  return coroutine.wrap(function()
    for _, chunk in ipairs(chunks) do
      for pos = 1, #chunk[2], HASH_LENGTH do coroutine.yield(chunk[2]:sub(pos, pos + HASH_LENGTH - 1)) end
    end
  end)
end

---@param chunks { [1]: integer, [2]: string }[]?
---@return connectors.s3.processed_objects
function M.new(chunks)
  local self =
    setmetatable({ chunks = table.move(chunks or {}, 1, #(chunks or {}), 1, {}), set = {} }, ProcessedObjects)
  for hash in M.each_hash(self.chunks) do self.set[hash] = true end
  return self
end

---@param hash string
---@return boolean
function ProcessedObjects:has(hash)
  return self.set[hash] ~= nil
end

---@param hash string
---@param modified integer
function ProcessedObjects:add(hash, modified)
  local chunk_count = #self.chunks
  local last_chunk = self.chunks[chunk_count]
  if last_chunk and #last_chunk[2] < HASH_LENGTH * HASHES_PER_CHUNK then
    self.chunks[chunk_count] = { math.max(last_chunk[1], modified), last_chunk[2] .. hash }
  else
    self.chunks[chunk_count + 1] = { modified, hash }
  end
  self.set[hash], self.cached_snapshot = true, nil
end

--- Drops the leading chunks whose objects are all older than `since`.
---@param since number
---@return integer time_ms No dropped object was modified at or after this time.
function ProcessedObjects:drop_older_than(since)
  local time_ms = 0
  while self.chunks[1] and self.chunks[1][1] < since do
    for hash in M.each_hash { self.chunks[1] } do self.set[hash] = nil end
    time_ms = math.max(time_ms, table.remove(self.chunks, 1)[1] + 1)
    self.cached_snapshot = nil
  end
  return time_ms
end

--- Returns an immutable list of the chunks of object hashes, to be stored in a position.
---@return { [1]: integer, [2]: string }[]
function ProcessedObjects:snapshot()
  self.cached_snapshot = self.cached_snapshot or table.move(self.chunks, 1, #self.chunks, 1, {})
  return self.cached_snapshot
end

return M
