-- The sorted set collection: unique members, ordered by their scores.

local paging <const> = require "mycorrizal.mycel.collections.paging"
local shared <const> = require "mycorrizal.mycel.collections.shared"
local warn_once <const> = require "mycorrizal.util.warn_once"

--- A set whose members are ordered by score, as `septum:sorted()` returns it.
---@class myco.sorted: myco.container
local Sorted <const> = setmetatable({}, { __index = shared.Container })

--- Sets the score of a member. Returns true if the member is new.
---@param member string The member of the sorted set.
---@param score number The number by which the member is sorted.
---@param options myco.change.options? Options of the write: see `change.options`.
---@return boolean? new
---@return string? message
---@return string? code
function Sorted:put(member, score, options)
  if score == nil then warn_once "sorted:put() ignores a score of nil: to delete the member, call del()" end
  local added_count, message, code = self:put_all({ [member] = score }, options)
  if not added_count then return nil, message, code end
  return added_count > 0
end

--- Sets the scores of several members atomically. Returns the number of new members.
---@param scores table<string, number> The score of each member.
---@param options myco.change.options? Options of the write: see `change.options`.
---@return integer? new
---@return string? message
---@return string? code
function Sorted:put_all(scores, options)
  local edits = {}
  for member, score in pairs(scores) do edits[#edits + 1] = { kind = "put", key = member, score = score } end
  return shared.put_elements(self, edits, options)
end

--- Deletes a member or a list of members. Returns the number of members that were deleted.
---@param members string|string[] One member, or a list of members.
---@param options myco.change.options? Options of the write: see `change.options`.
---@return integer?
---@return string? message
---@return string? code
function Sorted:del(members, options) return shared.del(self, members, options) end

--- Returns the score and the position of a member, or nil (with no error message) if the member does not exist.
---@param member string The member of the sorted set.
---@param options table? Options of the read. `timeout` is the time limit of the call. `fence` is a fencing token: see
--- the section `fence`.
---@return number? score the member's score
---@return integer|string? position the member's position, or the error message
---@return string? code
function Sorted:score(member, options)
  local elements, scores, code = shared.query(self, { keys = { member } }, options)
  if not elements then return nil, scores, code end
  if not elements[1] then return nil end
  return scores[1], elements.place + 1
end

--- Returns two lists: the members at positions `first` to `last` (default: all) by ascending score, and their scores.
---@param first integer? The position of the first element to return.
---@param last integer? The position of the last element to return.
---@param options table? Options of the read. `timeout` is the time limit of the call. `fence` is a fencing token: see
--- the section `fence`.
---@return string[]? members the members
---@return number[]|string scores their scores, or the error message
---@return string? code
function Sorted:range(first, last, options) return paging.read_range(self, first or 1, last or -1, options) end

--- Returns all members and their scores as two lists, like `range()`.
function Sorted:all(options) return self:range(1, -1, options) end

--- Returns the members with scores from `low` to `high`, and a list of their scores.
---@param low number The lower bound of the scores.
---@param high number The upper bound of the scores.
---@param limit integer? Maximum number of members to return.
---@param options table? Options of the read. `timeout` is the time limit of the call. `fence` is a fencing token: see
--- the section `fence`.
---@return string[]? members the members
---@return number[]|string scores their scores, or the error message
---@return string? code
function Sorted:between(low, high, limit, options)
  if limit == -1 or limit == 0 then limit = nil end -- -1 is as in Redis.
  if high == nil then low, high = low or -math.huge, math.huge end -- With only `high`, the range starts at 0.
  return paging.select(self, { low = low, high = tonumber(high) or high, max = limit }, function(page)
    local count_max <const> = page.is_full and (tonumber(limit) or page.total) or #page
    return page.place, page.place + math.min(count_max, page.total - page.place)
  end, options)
end

local function pop_at_index(self, index, options)
  local elements, scores, code = shared.edit(self, { { kind = "remove", place = index, count = 1 } }, options)
  if not elements then return nil, scores, code end
  return elements[1], scores[1]
end

--- Removes and returns the member with the lowest score. Returns nil, with no error message, if the set is empty.
---@param options myco.change.options? Options of the write: see `change.options`.
---@return string? member the member
---@return number|string? score its score, or the error message
---@return string? code
function Sorted:pop_first(options) return pop_at_index(self, 0, options) end

--- Removes and returns the member with the highest score. Returns nil, with no error message, if the set is empty.
---@param options myco.change.options? Options of the write: see `change.options`.
---@return string? member the member
---@return number|string? score its score, or the error message
---@return string? code
function Sorted:pop(options) return pop_at_index(self, -1, options) end

return Sorted
