-- Decides which records of http-poll are new, from the field that the option `by` names.
--
-- A mark is the highest value so far, together with the hashes of the delivered records that have this value (`ties`).
-- A record with the same value and another hash is new. Positions of earlier versions have no hashes.

local core <const> = require "mycorrizal.core"
local order <const> = require "connectors.http-poll.order"

local M <const> = {}

local HASH_SIZE <const> = 12

M.TIES_MAX = 1000
M.ALL_TIES = "*" -- There were too many hashes to store, so every record with the value counts as delivered.

local function open_mark(value, ties, dates)
  local mark <const> = {
    key = order.key(value, dates), hashes = {}, has = {}, has_all = ties == M.ALL_TIES, is_old = not ties,
  }
  for hash in (ties or ""):gmatch(("."):rep(HASH_SIZE)) do
    mark.hashes[#mark.hashes + 1], mark.has[hash] = hash, true
  end
  return mark
end

---@alias connectors.http_poll.doubts table<"date"|"string", string[]> Two values for each doubt. See order.lua.

-- A wrong order of strings loses a record only if it puts the record before the mark.
local function compare(key, mark, doubts)
  local relation <const>, doubt <const> = order.compare(key, mark.key)
  if doubt == "date" or doubt and relation < 0 then doubts[doubt] = doubts[doubt] or { key.text, mark.key.text } end
  return relation
end

local function is_covered(mark, key, hash_of, row, doubts)
  local relation <const> = compare(key, mark, doubts)
  return relation < 0 or relation == 0 and (mark.has_all or mark.is_old or mark.has[hash_of(row)] == true)
end

-- Returns the mark that a position will have at the end of its poll.
local function pending_mark(at, dates)
  if at.high then return open_mark(at.high, at.high_ties, dates) end
  return open_mark(at.value, at.ties, dates)
end

local function hasher(batch, options)
  local field <const> = options.unique or options.by == "id" and "id"
  local values <const> = field and batch:column(field) or {}
  return function(row) return core.hash(values[row] or batch:sample(row, 1)[row]):sub(1, HASH_SIZE) end
end

--- Drops the records that were delivered before the current poll, and returns the new pending mark.
---@param batch myco.record.batch
---@param options table
---@param at connectors.http_poll.at
---@param limit connectors.http_poll.at? Records that this position does not cover are dropped too.
---@param doubts connectors.http_poll.doubts Receives the values whose order is not certain.
---@return string? high
---@return string? high_ties
function M.keep_new(batch, options, at, limit, doubts)
  if not options.by then return nil end
  local dates <const>, as_json <const> = options.dates, batch:column(options.by, true)
  local done <const>, most <const> = open_mark(at.value, at.ties, dates), limit and pending_mark(limit, dates)
  local high, tied_rows = pending_mark(at, dates), {}
  local hash_of <const>, dropped <const> = hasher(batch, options), {}
  for row, value in pairs(batch:column(options.by)) do
    local key <const> = order.key(value, dates, value == as_json[row])
    local is_beyond <const> = key and most and most.key and not is_covered(most, key, hash_of, row, doubts)
    if is_beyond or key and is_covered(done, key, hash_of, row, doubts) then dropped[#dropped + 1] = row end
    local relation <const> = key and not is_beyond and compare(key, high, doubts) or -1
    if relation > 0 then high, tied_rows = { key = key, hashes = {}, has = {} }, {} end
    if relation >= 0 then tied_rows[#tied_rows + 1] = row end
  end
  for _, row in ipairs(tied_rows) do
    if high.has_all then break end
    local hash <const> = hash_of(row)
    if not high.has[hash] then high.hashes[#high.hashes + 1], high.has[hash] = hash, true end
    high.has_all = #high.hashes > M.TIES_MAX
  end
  for _, row in ipairs(dropped) do batch:drop(row) end
  -- The hashes for an old mark are collected only by a poll that began at its first page.
  if not high.key or high.is_old and (not tied_rows[1] or at.next and not at.page) then
    return high.key and high.key.text
  end
  return high.key.text, high.has_all and M.ALL_TIES or table.concat(high.hashes)
end

return M
