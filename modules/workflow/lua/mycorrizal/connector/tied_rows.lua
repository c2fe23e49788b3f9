-- Summarizes the rows that a SQL source has read with its last `by` value. A row that gets this value later sorts
-- before the position unless its key is higher, so the source compares the summary with the table.

local M <const> = {}

local LISTED_ROWS_MAX <const> = 256 -- Each takes 16 bytes of the stored position.
local SUM_MASK <const> = (1 << 48) - 1

---@class myco.tied_rows
---@field count integer
---@field keys integer The sum of the hashes of the rows' keys.
---@field values integer The sum of the hashes of the whole rows.
---@field list string? Both hashes of each row in hexadecimal, unless there are too many rows.

---@type myco.tied_rows
M.NONE = { count = 0, keys = 0, values = 0, list = "" }

--- Returns a summary that also has the rows `first` to `last` of a batch.
---@param summary myco.tied_rows
---@param batch myco.record.batch|any
---@param first integer
---@param last integer
---@param key_fields string[]
---@return myco.tied_rows
function M.add(summary, batch, first, last, key_fields)
  local count <const>, keys, values = summary.count + last - first + 1, summary.keys, summary.values
  local list <const> = count <= LISTED_ROWS_MAX and { summary.list } or nil
  for row = first, last do
    local key_hash <const>, row_hash <const> = batch:hashes(row, key_fields)
    keys, values = (keys + key_hash) & SUM_MASK, (values + row_hash) & SUM_MASK
    if list then list[#list + 1] = ("%08x%08x"):format(key_hash, row_hash) end
  end
  return { count = count, keys = keys, values = values, list = list and table.concat(list) }
end

-- Counts the entries of `current` that `read` lacks, comparing the part that `pattern` captures.
local function count_unread(read, current, pattern)
  local remaining <const>, unread = {}, 0
  for hash in read.list:gmatch(pattern) do remaining[hash] = (remaining[hash] or 0) + 1 end
  for hash in current.list:gmatch(pattern) do
    remaining[hash] = (remaining[hash] or 0) - 1
    if remaining[hash] < 0 then unread = unread + 1 end
  end
  return unread
end

--- Returns how the current rows differ from those that were read, or nil if at most some have left. If many rows were
--- read and some have left, the result is "unsure".
---@param read myco.tied_rows
---@param current myco.tied_rows
---@return "new"|"changed"|"unsure"|nil
---@return integer? count The least number of new rows.
function M.compare(read, current)
  if read.list and current.list then
    local new_count <const> = count_unread(read, current, "(........)........")
    if new_count > 0 then return "new", new_count end
    return count_unread(read, current, ("."):rep(16)) > 0 and "changed" or nil
  end
  if current.count < read.count then return current.count > 0 and "unsure" or nil end
  if current.keys ~= read.keys or current.count > read.count then
    return "new", math.max(1, current.count - read.count)
  end
  return current.values ~= read.values and "changed" or nil
end

return M
