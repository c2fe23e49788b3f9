-- The list collection. Positions start at 1, as in Lua, and -1 is the last element.

local list_argument <const> = require "mycorrizal.util.list_argument"
local paging <const> = require "mycorrizal.mycel.collections.paging"
local shared <const> = require "mycorrizal.mycel.collections.shared"
local value <const> = require "mycorrizal.util.value"
local warn_once <const> = require "mycorrizal.util.warn_once"

local TRUNCATED <const> = "list:remove() returns only the first 1 MiB of the values: to get all, remove fewer at a time"

--- A list of values, as `septum:list()` returns it.
---@class myco.list: myco.container
local List <const> = setmetatable({}, { __index = shared.Container })

local function insert_all(self, items, position, options)
  local edits = {}
  for i, item in ipairs(items) do
    local bytes, message, code = value.encode(item)
    if not bytes then return nil, message, code end
    edits[i] = { kind = "insert", place = position, value = bytes }
  end
  local elements, message, code = shared.edit(self, edits, options)
  if not elements then return nil, message, code end
  return elements.total
end

local function insert_one(self, item, position, options)
  if item == nil then warn_once "a list cannot hold nil, so nothing was added" end
  return insert_all(self, { item }, position, options)
end

--- Appends a value to the list. Returns the new length.
---@param item any The value to store.
---@param options myco.change.options? Options of the write: see `change.options`.
---@return integer?
---@return string? message
---@return string? code
function List:push(item, options) return insert_one(self, item, -1, options) end

--- Appends several values atomically. Returns the new length.
---@param items any[] The values to append, in order.
---@param options myco.change.options? Options of the write: see `change.options`.
---@return integer?
---@return string? message
---@return string? code
function List:push_all(items, options) return insert_all(self, list_argument.check("push_all", items), -1, options) end

--- Prepends a value to the list.
---@param item any The value to store.
---@param options myco.change.options? Options of the write: see `change.options`.
---@return integer? length the new length of the list
---@return string? message
---@return string? code
function List:push_first(item, options) return insert_one(self, item, 0, options) end

--- Inserts a value at the given position. Position 1 is the start of the list, and -1 is the end.
---@param position integer A position in the list. 1 is the first, and -1 is the last.
---@param item any The value to store.
---@param options myco.change.options? Options of the write: see `change.options`.
---@return integer? length the new length of the list
---@return string? message
---@return string? code
function List:insert(position, item, options) return insert_one(self, item, shared.to_index(position), options) end

local function remove_range(self, position, count, options)
  local elements, message, code = shared.edit(self, { { kind = "remove", place = position, count = count } }, options)
  if not elements then return nil, message, code end
  for i, bytes in ipairs(elements) do elements[i] = value.decode(bytes) end
  local items <const> = table.move(elements, 1, #elements, 1, {})
  local removed_count <const> = elements.before - elements.total
  if #items == removed_count then return items end
  -- A program that only trims the list must not fail, so the error is raised when it asks for a missing value.
  warn_once(TRUNCATED)
  return setmetatable(items, {
    __len = function() return removed_count end,
    __pairs = ipairs,
    __index = function(_, i)
      if math.type(i) == "integer" and i >= 1 and i <= removed_count then error(TRUNCATED, 2) end
    end,
  })
end

local function remove_at_position(self, position, options)
  local items, message, code = remove_range(self, position, 1, options)
  if not items then return nil, message, code end
  return items[1]
end

--- Removes and returns the last value. Returns nil, with no error message, if the list is empty.
---@param options myco.change.options? Options of the write: see `change.options`.
---@return any
---@return string? message
---@return string? code
function List:pop(options) return remove_at_position(self, -1, options) end

--- Removes and returns the first value. Returns nil, with no error message, if the list is empty.
---@param options myco.change.options? Options of the write: see `change.options`.
---@return any
---@return string? message
---@return string? code
function List:pop_first(options) return remove_at_position(self, 0, options) end

--- Removes `count` values, starting at a position. A negative position counts from the end of the list. With a negative
--- position, the removed range ends at that position instead of starting there. The result has only the first 1 MiB of
--- the values. If there were more, the call logs a warning, and reading one of them raises an error.
---@param position integer A position in the list. 1 is the first, and -1 is the last.
---@param count integer? Number of values to remove. (default: 1)
---@param options myco.change.options? Options of the write: see `change.options`.
---@return any[]? removed the removed values
---@return string? message
---@return string? code
function List:remove(position, count, options)
  return remove_range(self, shared.to_index(position), count or 1, options)
end

--- Replaces the value at a position. Returns false if the position is out of range.
---@param position integer A position in the list. 1 is the first, and -1 is the last.
---@param item any The value to store.
---@param options myco.change.options? Options of the write: see `change.options`.
---@return boolean?
---@return string? message
---@return string? code
function List:set(position, item, options)
  local bytes, message, code = value.encode(item)
  if not bytes then return nil, message, code end
  local edits <const> = { { kind = "set", place = shared.to_index(position), value = bytes } }
  local elements, edit_error, edit_code = shared.edit(self, edits, options)
  if not elements then return nil, edit_error, edit_code end
  return (position > 0 and position or -position) <= elements.total
end

--- Returns the value at a position, or nil (with no error message) if the position is out of range.
---@param position integer A position in the list. 1 is the first, and -1 is the last.
---@param options table? Options of the read. `timeout` is the time limit of the call. `fence` is a fencing token: see
--- the section `fence`.
---@return any
---@return string? message
---@return string? code
function List:get(position, options)
  shared.to_index(position)
  local items, message, code = self:range(position, position, options)
  if not items then return nil, message, code end
  return items[1]
end

--- Returns the values at positions `first` to `last`, or all values by default.
---@param first integer? The position of the first element to return.
---@param last integer? The position of the last element to return.
---@param options table? Options of the read. `timeout` is the time limit of the call. `fence` is a fencing token: see
--- the section `fence`.
---@return any[]?
---@return string? message
---@return string? code
function List:range(first, last, options)
  local items, message, code = paging.read_range(self, first or 1, last or -1, options)
  if not items then return nil, message, code end
  for i, bytes in ipairs(items) do items[i] = value.decode(bytes) end
  return items
end

--- Returns all values of the list, in order.
List.all = function(self, options) return self:range(1, -1, options) end

return List
