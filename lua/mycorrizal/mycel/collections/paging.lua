-- Reads that can need several replies, or pages. A write between two pages shifts the positions, so the pages overlap.
-- If they do not provably fit together, the read starts again, and finally fails with ECONFLICT.

local shared <const> = require "mycorrizal.mycel.collections.shared"
local task <const> = require "mycorrizal.task"

local M <const> = {}

local POSITION_MAX <const>, PAGE_OVERLAP <const>, GROWTH_MARGIN <const> = 1 << 53, 16, 1024
local REREADS_MAX <const>, ATTEMPTS_MAX <const>, QUERIES_AT_ONCE_MAX <const> = 32, 10, 32

local function read_page(self, query, options)
  local page <const>, values <const>, version <const> = shared.query(self, query, options)
  if not page then return nil, values, version end
  page.values, page.version = values, version
  return page
end

-- Sends the queries at once, so that the primary is likely to answer them from one state. Returns a function that
-- returns the next of those pages, or sends `query` if that page would begin after `position`.
local function prefetch(self, queries, options)
  local readers <const>, at = {}, 1
  for i = 1, queries[2] and math.min(#queries, QUERIES_AT_ONCE_MAX) or 0 do
    readers[i] = task.spawn(read_page, self, queries[i], options)
  end
  for _, reader in ipairs(readers) do reader:join() end
  return function(query, position)
    if not readers[at] or position and queries[at].from > position then return read_page(self, query, options) end
    at = at + 1
    return readers[at - 1]:result()
  end
end

-- After a write, the common elements of two pages must be the same, and the first of them must identify its position.
-- That proves nothing for a sorted set, whose members can move from one side of it to the other.
local function continues(self, previous, page)
  if page.version == previous.version then return true end
  local offset <const> = page.place - previous.place
  if self.kind == "sorted" or offset < 0 or offset >= #previous then return false end
  for i, element in ipairs(previous) do
    if i > offset and element ~= page[i - offset] or i ~= offset + 1 and element == page[1] then return false end
  end
  return true
end

-- Makes one attempt of select(). If the pages do not fit together, returns false and the queries for the next attempt.
local function read_pages(self, queries, locate, options)
  local next_page <const> = prefetch(self, queries, options)
  local page, message, code = next_page(queries[1])
  if not page then return nil, message, code end
  local elements <const>, values <const>, needed <const>, high <const> = {}, {}, { queries[1] }, queries[1].high
  local is_consistent, position, stop = true, locate(page)
  while position < stop do
    local first, last, overlap = position - page.place + 1, math.min(#page, stop - page.place), 0
    while high and last >= first and page.values[last] > high do last, stop = last - 1, page.place + last - 1 end
    if first >= 1 and last >= first then
      table.move(page, first, last, #elements + 1, elements)
      table.move(page.values, first, last, #values + 1, values)
      position, overlap = page.place + last, (#page + 6) // 8
    elseif not needed[2] then
      overlap = PAGE_OVERLAP
    end
    if position >= stop then break end
    local previous <const>, from <const> = page, math.max(position - overlap, 0)
    needed[#needed + 1] = { from = from, max = stop - from + GROWTH_MARGIN }
    page, message, code = next_page({ from = from, max = stop - from }, position)
    if not page then return nil, message, code end
    if page.total <= position then return false, needed end
    is_consistent = is_consistent and continues(self, previous, page)
  end
  if not is_consistent then return false, needed end
  return elements, values
end

-- Returns a range of elements, and their values. locate(reply to `query`) returns the index of the range's first
-- element, and the index after its last. If `query` has the field `high`, the range also ends at that score.
function M.select(self, query, locate, options)
  local queries = { query }
  for _ = 1, ATTEMPTS_MAX do
    local elements <const>, values <const>, code <const> = read_pages(self, queries, locate, options)
    if elements ~= false then return elements, values, code end
    queries = values
  end
  return nil, ("cannot read '%s': it changed during each of %d attempts; read a smaller range, or retry later")
    :format(self.key, ATTEMPTS_MAX), "ECONFLICT"
end

-- Returns the elements at positions `first` to `last`, and their values. Position 0 follows -1, so it is past the end.
-- The primary resolves a negative position, so a range that fits one reply shows one state of the collection.
function M.read_range(self, first, last, options)
  first = first == 0 and POSITION_MAX or math.max(math.min(first, POSITION_MAX), -POSITION_MAX)
  last = last == 0 and -1 or math.min(last, POSITION_MAX)
  local count_max <const> = (first < 0) == (last < 0) and last - first + 1 or first < 0 and last
  local query <const> = { from = first > 0 and first - 1 or first, max = count_max and math.max(count_max, 1) or 0 }
  return M.select(self, query, function(page)
    return page.place, last < 0 and page.total + last + 1 or math.min(last, page.total)
  end, options)
end

-- Calls callback(element, value) once for each element of a collection that is ordered by name. A page that does not
-- begin with a known element is read again from further back, so this normally succeeds at any size and write rate.
function M.for_each(self, options, callback)
  local from_index, overlap, is_known, rereads, version = 0, 0, {}, 0, nil
  local function visit(elements, values)
    for i, element in ipairs(elements) do
      if not is_known[element] then callback(element, values[i]) end
      is_known[element] = true
    end
  end
  while rereads < REREADS_MAX do
    local page, message, code = read_page(self, { from = from_index }, options)
    if not page then return nil, message, code end
    if page.place > 0 and page.version ~= version and not is_known[page[1]] then
      from_index, overlap, rereads = math.max(page.place - math.max(overlap, 1), 0), 2 * overlap, rereads + 1
    else
      visit(page, page.values)
      if #page == 0 or page.place + #page >= page.total then return true end
      overlap, version = math.min(#page // 2, PAGE_OVERLAP), page.version
      from_index = page.place + #page - overlap
    end
  end
  local elements <const>, values <const>, code <const> = M.read_range(self, 1, -1, options)
  if not elements then return nil, values, code end
  visit(elements, values)
  return true
end

return M
