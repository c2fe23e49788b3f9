-- The set collection: unique string members, stored under one key.

local paging <const> = require "mycorrizal.mycel.collections.paging"
local shared <const> = require "mycorrizal.mycel.collections.shared"

--- A set of unique members, as `septum:set()` returns it.
---@class myco.set: myco.container
local Set <const> = setmetatable({}, { __index = shared.Container })

--- Adds a member or a list of members. Returns the number of new members.
---@param members string|string[] One member, or a list of members.
---@param options myco.change.options? Options of the write: see `change.options`.
---@return integer?
---@return string? message
---@return string? code
function Set:add(members, options)
  local edits = {}
  for i, member in ipairs(shared.as_list(members)) do edits[i] = { kind = "put", key = member } end
  return shared.put_elements(self, edits, options)
end

--- Deletes a member or a list of members. Returns the number of members that were deleted.
---@param members string|string[] One member, or a list of members.
---@param options myco.change.options? Options of the write: see `change.options`.
---@return integer?
---@return string? message
---@return string? code
function Set:del(members, options) return shared.del(self, members, options) end

--- Returns whether the set contains a member.
---@param member string The member to look for.
---@param options table? Options of the read. `timeout` is the time limit of the call. `fence` is a fencing token: see
--- the section `fence`.
---@return boolean?
---@return string? message
---@return string? code
function Set:has(member, options)
  local elements, message, code = shared.query(self, { keys = { member } }, options)
  if not elements then return nil, message, code end
  return elements[1] ~= nil
end

--- Returns all members, in no particular order.
---@param options table? Options of the read. `timeout` is the time limit of the call. `fence` is a fencing token: see
--- the section `fence`.
---@return string[]?
---@return string? message
---@return string? code
function Set:all(options)
  local members = {}
  local ok, message, code = paging.for_each(self, options, function(member) members[#members + 1] = member end)
  if not ok then return nil, message, code end
  return members
end

return Set
