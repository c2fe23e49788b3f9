-- The objects that were read, in that order: a hash of key and ETag for each. A listing is sorted by key, and a long
-- upload shows up with the time at which it began; so what is new is known only by what was read. Older ones than a
-- window are forgotten, since nothing that old is read any more. All of it stands in each position:
--
--     { { newest, "hash hash hash …" }, … }     pieces never change but for the last, and leave in their order

local core <const> = require "mycorrizal.core"

local M <const> = {}

local SIZE <const> = 16       -- of a hash, as text
local PIECE <const> = 512     -- hashes

---@class connectors.s3.seen
---@field private pieces { [1]: integer, [2]: string }[]
---@field private set table<string, true>
---@field private kept table[]? the list for positions, while nothing changes
local Seen <const> = {}
Seen.__index = Seen

--- What tells an object, as it is now, from all others.
---@param object { key: string, etag: string }
---@return string
function M.hash(object)
  return core.hash(object.key .. "\0" .. object.etag)
end

--- All hashes of a position, in the order in which they were read.
---@param pieces { [1]: integer, [2]: string }[]
---@return fun(): string?
function M.each(pieces)
  return coroutine.wrap(function()
    for _, piece in ipairs(pieces) do
      for at = 1, #piece[2], SIZE do coroutine.yield(piece[2]:sub(at, at + SIZE - 1)) end
    end
  end)
end

--- As a position has it.
---@param pieces { [1]: integer, [2]: string }[]?
---@return connectors.s3.seen
function M.new(pieces)
  local self = setmetatable({ pieces = table.move(pieces or {}, 1, #(pieces or {}), 1, {}), set = {} }, Seen)
  for hash in M.each(self.pieces) do self.set[hash] = true end
  return self
end

---@param hash string
---@return boolean
function Seen:has(hash)
  return self.set[hash] ~= nil
end

---@param hash string
---@param modified integer
function Seen:add(hash, modified)
  local count = #self.pieces
  local last = self.pieces[count]
  if last and #last[2] < SIZE * PIECE then
    self.pieces[count] = { math.max(last[1], modified), last[2] .. hash }
  else
    self.pieces[count + 1] = { modified, hash }
  end
  self.set[hash], self.kept = true, nil
end

--- Forgets pieces in which all are older.
---@param since integer
function Seen:forget(since)
  while self.pieces[1] and self.pieces[1][1] < since do
    for hash in M.each { self.pieces[1] } do self.set[hash] = nil end
    table.remove(self.pieces, 1)
    self.kept = nil
  end
end

--- For a position: it never changes.
---@return { [1]: integer, [2]: string }[]
function Seen:list()
  self.kept = self.kept or table.move(self.pieces, 1, #self.pieces, 1, {})
  return self.kept
end

return M
