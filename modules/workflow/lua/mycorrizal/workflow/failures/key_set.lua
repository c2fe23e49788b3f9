-- Finds the failed records that concern the same rows as another record. A key is a path whose components end with a
-- line feed. It overlaps each key that it begins with, and each key that begins with it:
--
--     ""  all tables      "orders\n"  all rows of a table      "orders\nHASH\n"  one row

local M <const> = {}

---@class myco.workflow.key_set
---@field keys table<any, string[]> The keys of each record, by its ID.
---@field private at table<string, table<any, true>> The records that have a key.
---@field private below table<string, table<any, true>> The records that have a longer key with this beginning.
local KeySet <const> = {}
KeySet.__index = KeySet

---@return myco.workflow.key_set
function M.new() return setmetatable({ keys = {}, at = {}, below = {} }, KeySet) end

local function parents_of(key)
  local parents <const> = {}
  for position in key:gmatch "()[^\n]*\n" do parents[#parents + 1] = key:sub(1, position - 1) end
  return parents
end

local function set_member(sets, key, id, is_member)
  local set <const> = sets[key] or {}
  set[id] = is_member
  sets[key] = next(set) and set or nil
end

local function set_keys(self, id, keys, is_member)
  for _, key in ipairs(keys) do
    set_member(self.at, key, id, is_member)
    for _, parent in ipairs(parents_of(key)) do set_member(self.below, parent, id, is_member) end
  end
end

--- Replaces the keys of a record.
---@param id any
---@param keys string[]? Without keys, the record is removed.
function KeySet:put(id, keys)
  set_keys(self, id, self.keys[id] or {}, nil)
  set_keys(self, id, keys or {}, true)
  self.keys[id] = keys
end

--- Returns whether each of `keys` is a key of some record.
---@param keys string[]
---@return boolean
function KeySet:has_all(keys)
  for _, key in ipairs(keys) do
    if not self.at[key] then return false end
  end
  return true
end

--- Returns the sets of the records that have a key which overlaps one of `keys`. No set is empty.
---@param keys string[]
---@return table<any, true>[]
function KeySet:overlapping(keys)
  local sets <const> = {}
  for _, key in ipairs(keys) do
    sets[#sets + 1] = self.at[key]
    sets[#sets + 1] = self.below[key]
    for _, parent in ipairs(parents_of(key)) do sets[#sets + 1] = self.at[parent] end
  end
  return sets
end

return M
