-- Code shared by all collection types. Edits and queries are both sent as atomic updates of the collection's key.

local atomic_updates <const> = require "mycorrizal.mycel.atomic_updates"
local core <const> = require "mycorrizal.core"
local fence <const> = require "mycorrizal.nodosum.fence"
local list_argument <const> = require "mycorrizal.util.list_argument"
local task <const> = require "mycorrizal.task"
local text <const> = require "mycorrizal.text"
local warn_once <const> = require "mycorrizal.util.warn_once"

local M <const> = {}

local FULL_REPLY_SIZE <const> = 1024 * 1024 -- The primary adds no element to a reply of this size.

--- The fields and methods that hashes, lists, sets and sorted sets have in common. A collection is created with its
--- first element, and deleted with its last. The septum's `del`, `expire` and `put` work on its key as usual, but `get`
--- fails with EINVAL, and `scan` returns an empty value. `pulse get` prints a collection as JSON, in which an infinite
--- score is "inf" or "-inf", and a hash with a field that is not UTF-8 is a list of `[field, value]`.
--- A read of more than 1 MiB, or of a range of stream entries, fails with ECONFLICT if writes keep moving the elements.
---@class myco.container
---@field key string The key that holds the collection.
---@field kind string The type of the collection.
---@field private septum myco.septum
local Container <const> = {}
M.Container = Container

-- Sends an edit or a query. Returns the elements, their values and the key's version, or false if the key is missing.
function M.send_atomic_update(self, kind, bytes, options)
  local atomic_update = atomic_updates.of(kind, self.key, bytes, options)
  local timeout_ms = text.optional_ms(options, "timeout")
  local name, epoch = fence.of(options)
  local reply, version, code, count = task.await(core.change, self.septum.handle, atomic_update, timeout_ms, name,
    epoch)
  if not reply then return reply, version, code end
  local elements, values = core.elements(reply, count)
  if not elements then return nil, values, "EPROTO" end
  elements.expires_ms, elements.is_full = code ~= 0 and code or nil, #reply >= FULL_REPLY_SIZE
  return elements, values, version
end

local function check_element_name(self, name)
  if type(name) == "string" then return end
  local description = self.kind == "hash" and "a field of the hash" or self.kind == "set" and "a member of the set"
    or "a member of the sorted set"
  error(("%s '%s' must be a string, not a %s: convert it with tostring()"):format(description, self.key, type(name)), 0)
end

-- Applies the edits atomically. Returns the removed elements, their values and the key's version.
function M.edit(self, edits, options)
  for _, edit in ipairs(edits) do
    if edit.key ~= nil then check_element_name(self, edit.key) end
  end
  local bytes, message, code = core.edits(self.kind, edits)
  if not bytes then return nil, message, code end
  local elements, values, version = M.send_atomic_update(self, "edit", bytes, options)
  if elements == false then return nil, "not found", "ENOTFOUND" end
  return elements, values, version
end

-- Returns the elements that match a query, their values and the key's version. A missing key has no elements.
function M.query(self, query, options)
  for _, name in ipairs(query.keys or {}) do check_element_name(self, name) end
  local elements, values, version = M.send_atomic_update(self, "elements", core.query(query), options)
  if elements == false then return { total = 0, place = 0 }, {} end
  if elements and elements.type ~= self.kind then
    return nil, ("the key holds a %s, not a %s"):format(elements.type, self.kind), "EINVAL"
  end
  return elements, values, version
end

-- Validates a 1-based position, and converts it to a 0-based index. Negative positions are unchanged.
function M.to_index(position)
  if math.type(position) ~= "integer" or position == 0 then
    error("a list position must be an integer: 1, 2, … counts from the start, and -1, -2, … counts from the end", 3)
  end
  return position > 0 and position - 1 or position
end

-- Accepts one name or a list of names, and returns a list.
function M.as_list(keys)
  if keys == nil then warn_once "nil is not a member or a field, so nothing was changed" end
  return type(keys) == "table" and list_argument.check("members or fields", keys) or { keys }
end

--- Returns the number of elements, or 0 if the key does not exist.
---@param options table? Options of the read. `timeout` is the time limit of the call. `fence` is a fencing token: see
--- the section `fence`.
---@return integer?
---@return string? message
---@return string? code
function Container:count(options)
  local elements, message, code = M.query(self, { max = 1 }, options)
  if not elements then return nil, message, code end
  return elements.total
end

-- Applies "put" edits to a collection, and returns the number of elements that did not exist before.
function M.put_elements(self, edits, options)
  local elements, message, code = M.edit(self, edits, options)
  if not elements then return nil, message, code end
  return elements.total - elements.before
end

-- Deletes the given fields or members, and returns how many of them existed.
function M.del(self, keys, options)
  local edits = {}
  for i, key in ipairs(M.as_list(keys)) do edits[i] = { kind = "drop", key = key } end
  local elements, message, code = M.edit(self, edits, options)
  if not elements then return nil, message, code end
  return elements.before - elements.total
end

return M
