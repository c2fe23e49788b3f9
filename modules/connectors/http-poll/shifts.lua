-- Detects that the pages of http-poll have shifted. If an API counts pages or records, a record that leaves an earlier
-- page moves all later records forward, and some of them cross into a page that was already read.
--
-- The position therefore holds a fingerprint of the previous page (`seen`): a hash of its `by` values, followed by the
-- hashes of its last records. No record was skipped if the next page contains one of those records, or if the previous
-- page still ends with one of them after the next page has been read.

local core <const> = require "mycorrizal.core"

local M <const> = {}

local HASH_SIZE <const> = 8
local TAIL_SIZE <const> = 8
local NO_VALUES <const> = ("-"):rep(HASH_SIZE)

-- Query parameters that count pages or records, in lower case and without punctuation.
local COUNTERS <const> = {
  p = true, page = true, pagenumber = true, pagenum = true, pageno = true, pageindex = true, pageoffset = true,
  offset = true, skip = true, start = true, startat = true, startindex = true, from = true,
}

local function short_hash(value) return core.hash(value):sub(1, HASH_SIZE) end

local function is_counted(options, url)
  if options.paging then return true end
  for name in url:gmatch "[?&]([^?&=]+)=%d+%f[&\0]" do
    if COUNTERS[name:gsub("%%%x%x", ""):gsub("%A", ""):lower()] then return true end
  end
  return false
end

-- Returns the rows in order, a function that hashes a row, and a hash of all `by` values unless they are all equal.
-- A row's hash includes its `by` value, because a record for which that value has changed has moved.
local function index(options, batch)
  local values <const>, ids <const> = batch:column(options.by), batch:column(options.unique or "id")
  local rows <const>, list <const>, varies = {}, {}, false
  for row in pairs(values) do rows[#rows + 1] = row end
  table.sort(rows)
  for i, row in ipairs(rows) do
    list[i] = values[row] or ""
    varies = varies or list[i] ~= list[1]
  end
  local function hash_of(row)
    return short_hash(ids[row] and ("%s\n%s"):format(values[row], ids[row]) or batch:sample(row, 1)[row])
  end
  return rows, hash_of, varies and short_hash(table.concat(list, "\n")) or NO_VALUES
end

--- Returns the fingerprint of a page, or nil if a shift after this page cannot lose records.
---@param options table
---@param batch myco.record.batch
---@param following string? The URL of the next page.
---@return string?
function M.fingerprint(options, batch, following)
  if not options.by or not following or batch:count() == 0 or not is_counted(options, following) then return nil end
  local rows <const>, hash_of <const>, values <const> = index(options, batch)
  local hashes <const> = { values }
  for i = math.max(1, #rows - TAIL_SIZE + 1), #rows do hashes[#hashes + 1] = hash_of(rows[i]) end
  return table.concat(hashes)
end

--- Finds the last record of a page that a fingerprint contains. Returns nil if there is none.
---@param options table
---@param batch myco.record.batch
---@param seen string
---@return integer[]? rows The rows up to and including that record.
function M.read_rows(options, batch, seen)
  local rows <const>, hash_of <const>, values <const> = index(options, batch)
  local tail <const> = {}
  for hash in seen:sub(HASH_SIZE + 1):gmatch(("."):rep(HASH_SIZE)) do tail[hash] = true end
  for i = #rows, 1, -1 do
    if tail[hash_of(rows[i])] then return table.move(rows, 1, i, 1, {}) end
  end
  -- Records without an ID are not recognisable if they have a field that differs in every response.
  return values ~= NO_VALUES and values == seen:sub(1, HASH_SIZE) and rows or nil
end

return M
