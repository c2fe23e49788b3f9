-- Decides which records of http-poll are new, from the field that the option `by` names.
--
-- A mark is the highest value so far, together with the hashes of the delivered records that have this value (`ties`).
-- A record with the same value and another hash is new. Positions of earlier versions have no hashes.

local core <const> = require "mycorrizal.core"
local text <const> = require "mycorrizal.text"

local M <const> = {}

local HASH_SIZE <const> = 12
local MONTHS <const> = "JanFebMarAprMayJunJulAugSepOctNovDec"

M.TIES_MAX = 1000
M.ALL_TIES = "*" -- There were too many hashes to store, so every record with the value counts as delivered.

-- Converts the date format of HTTP and e-mail, such as "Wed, 21 Oct 2026 07:28:00 GMT", to RFC 3339.
local function from_http_date(value)
  local day, month, year, rest = value:match "^%a+, (%d%d?) (%a%a%a) (%d%d%d%d) (.*)$"
  local index <const> = month and MONTHS:find(month, 1, true)
  return index and ("%s-%02d-%02dT%s"):format(year, (index + 2) // 3, tonumber(day), rest) or value
end

-- Returns the whole seconds as milliseconds since 1970, and the fraction of a second.
local function read_time(value)
  local minute, second, fraction, zone =
    from_http_date(value):upper():match "^(%d%d%d%d%-%d%d%-%d%d[T ]%d%d:%d%d)(:?%d*)[.,]?(%d*) ?(.*)$"
  if not minute then return text.read_time(value), 0 end
  if zone == "UTC" or zone == "GMT" then zone = "Z" end
  return text.read_time(minute .. (second == "" and ":00" or second) .. zone), tonumber("0." .. fraction)
end

local function sort_key(value)
  if not value then return nil end
  local key <const> = { text = value, number = tonumber(value) }
  if key.number then key.digits = value:match "^0*(%d+)$" else key.time, key.fraction = read_time(value) end
  return key
end

local function order(a, b) return a == b and 0 or a < b and -1 or 1 end

-- Returns -1, 0 or 1. Every value is greater than a missing mark.
local function compare(a, b)
  if not b then return 1 end
  if a.digits and b.digits then -- IDs can have more digits than a Lua number.
    return #a.digits == #b.digits and order(a.digits, b.digits) or order(#a.digits, #b.digits)
  end
  if a.number and b.number then return order(a.number, b.number) end
  if a.time and b.time then return a.time == b.time and order(a.fraction, b.fraction) or order(a.time, b.time) end
  return order(a.text, b.text)
end

local function open_mark(value, ties)
  local mark <const> = { key = sort_key(value), hashes = {}, has = {}, has_all = ties == M.ALL_TIES, is_old = not ties }
  for hash in (ties or ""):gmatch(("."):rep(HASH_SIZE)) do
    mark.hashes[#mark.hashes + 1], mark.has[hash] = hash, true
  end
  return mark
end

local function is_covered(mark, key, hash_of, row)
  local relation <const> = compare(key, mark.key)
  return relation < 0 or relation == 0 and (mark.has_all or mark.is_old or mark.has[hash_of(row)] == true)
end

-- Returns the mark that a position will have at the end of its poll.
local function pending_mark(at)
  if at.high then return open_mark(at.high, at.high_ties) end
  return open_mark(at.value, at.ties)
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
---@return string? high
---@return string? high_ties
function M.keep_new(batch, options, at, limit)
  if not options.by then return nil end
  local done <const>, most <const> = open_mark(at.value, at.ties), limit and pending_mark(limit)
  local high, tied_rows = pending_mark(at), {}
  local hash_of <const>, dropped <const> = hasher(batch, options), {}
  for row, value in pairs(batch:column(options.by)) do
    local key <const> = sort_key(value)
    local is_beyond <const> = key and most and most.key and not is_covered(most, key, hash_of, row)
    if is_beyond or key and is_covered(done, key, hash_of, row) then dropped[#dropped + 1] = row end
    local relation <const> = key and not is_beyond and compare(key, high.key) or -1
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
