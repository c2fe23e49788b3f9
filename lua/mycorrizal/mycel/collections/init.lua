-- Collections (hashes, lists, sets and sorted sets) are values whose elements can be changed individually. They need a
-- septum with types=yes. Fields and members are strings. Hashes and lists store any value that `put` accepts.

local core <const> = require "mycorrizal.core"
local list_argument <const> = require "mycorrizal.util.list_argument"
local shared <const> = require "mycorrizal.mycel.collections.shared"
local value <const> = require "mycorrizal.util.value"

local EDITS_PER_WRITE <const> = 1000 -- put_collection() splits larger collections into several writes
local INFINITE_SCORES <const> = { inf = math.huge, ["-inf"] = -math.huge } -- as `pulse scan` prints them

local CLASS_BY_COLLECTION_KIND <const> = {
  hash = require "mycorrizal.mycel.collections.hash",
  list = require "mycorrizal.mycel.collections.list",
  set = require "mycorrizal.mycel.collections.set",
  sorted = require "mycorrizal.mycel.collections.sorted",
  stream = require "mycorrizal.mycel.collections.stream",
}
local METATABLES <const> = {}
for kind, methods in pairs(CLASS_BY_COLLECTION_KIND) do
  METATABLES[kind] = { __index = methods, __tostring = function(self) return ("%s '%s'"):format(kind, self.key) end }
end

local function new_handle(septum, kind, key)
  if type(key) ~= "string" then error("the key must be a string", 3) end
  return setmetatable({ septum = septum, kind = kind, key = key }, METATABLES[kind])
end

-- Returns the edits that replace a key's current value with `items`.
local function replacement_edits(kind, items)
  local edits <const> = { { kind = "clear" } }
  if kind == "stream" then return CLASS_BY_COLLECTION_KIND.stream.append_restore_edits(items, edits) end
  if kind == "hash" then
    for field, item in pairs(items) do
      local bytes, message, code = value.encode(item)
      if not bytes then return nil, message, code end
      edits[#edits + 1] = { kind = "put", key = tostring(field), value = bytes }
    end
    return edits
  end
  local problem <const> = list_argument.find_list_error(items)
  if problem then return nil, "put_collection: " .. problem, "EINVAL" end
  for i, item in ipairs(items) do
    if kind == "list" then
      local bytes, message, code = value.encode(item)
      if not bytes then return nil, message, code end
      edits[i + 1] = { kind = "insert", place = -1, value = bytes }
    elseif kind == "set" then
      edits[i + 1] = { kind = "put", key = tostring(item) }
    elseif type(item) == "table" and (type(item[2]) == "number" or INFINITE_SCORES[item[2]]) then
      edits[i + 1] = { kind = "put", key = tostring(item[1]), score = INFINITE_SCORES[item[2]] or item[2] }
    else
      return nil, "a sorted set must be a list of [member, score]", "EINVAL"
    end
  end
  return edits
end

--- Adds the collection methods to the septum class.
---@param methods table The method table of septa.
return function(methods)
  ---@class myco.septum
  local Septum <const> = methods

  --- Returns a handle for the hash at a key. The hash is created with its first field, and deleted with its last.
  --- Operations fail with EINVAL if the key has another type, or if the septum was created without types=yes.
  ---@param key string The key that holds the collection.
  ---@return myco.hash
  function Septum:hash(key) return new_handle(self, "hash", key) end

  --- Returns a handle for the list at a key.
  ---@param key string The key that holds the collection.
  ---@return myco.list
  function Septum:list(key) return new_handle(self, "list", key) end

  --- Returns a handle for the set at a key.
  ---@param key string The key that holds the collection.
  ---@return myco.set
  function Septum:set(key) return new_handle(self, "set", key) end

  --- Returns a handle for the sorted set at a key.
  ---@param key string The key that holds the collection.
  ---@return myco.sorted
  function Septum:sorted(key) return new_handle(self, "sorted", key) end

  --- Returns a handle for the Redis stream at a key. Redis clients create such streams with XADD.
  ---@param key string The key that holds the collection.
  ---@return myco.entries
  function Septum:entries(key) return new_handle(self, "stream", key) end

  --- Replaces a key's value with a whole collection. Pass a table from field names to values for a hash, an array for a
  --- list or set, or an array of { member, score } for a sorted set. A large collection takes several requests.
  ---@param key string The key that holds the collection.
  ---@param kind string The type of the collection: "hash", "list", "set", "sorted" (a sorted set) or "stream" (a Redis
  --- stream). For "stream", `items` must be a value that septum:get_collection() returned.
  ---@param items table The contents of the collection, in the form that `kind` requires.
  ---@param options myco.change.options? Options of the write, such as a TTL or a condition: see `change.options`.
  ---@return true?
  ---@return string? message
  ---@return string? code
  function Septum:put_collection(key, kind, items, options)
    if not CLASS_BY_COLLECTION_KIND[kind] or type(items) ~= "table" then
      return nil, ("cannot store '%s': the value is not a valid %s"):format(key, kind), "EINVAL"
    end
    local edits, message, code = replacement_edits(kind, items)
    if not edits then return nil, message, code end
    for first = 1, #edits, EDITS_PER_WRITE do
      local batch = table.move(edits, first, math.min(first + EDITS_PER_WRITE - 1, #edits), 1, {})
      local ok
      ok, message, code = shared.edit(new_handle(self, kind, key), batch, options)
      if not ok then return nil, message, code end
      -- Later batches omit the conditions (such as if_version): they refer to the value that the first batch replaced.
      options = options
        and { ttl = options.ttl, keep_ttl = options.keep_ttl, fence = options.fence, timeout = options.timeout }
    end
    return true
  end

  --- Returns the whole contents of a key, and the key's type. A hash is returned as a table of fields, and a list or
  --- set as a Lua array. A sorted set is returned as a list of { member, score }. A Redis stream is returned as a table
  --- with the fields `entries` and `state`.
  ---@param key string The key that holds the collection.
  ---@param options table? Options of the read. `timeout` is the time limit of the call. `fence` is a fencing token: see
  --- the section `fence`.
  ---@return any contents the contents
  ---@return string? type the name of the key's type, or the error message
  ---@return string? code
  function Septum:get_collection(key, options)
    local elements, message, code =
      shared.send_atomic_update(new_handle(self, "hash", key), "elements", core.query { max = 1 }, options)
    if elements == false then return nil end
    if not elements then return nil, message, code end
    local collection_type <const> = elements.type
    local items, scores, error_code = new_handle(self, collection_type, key):all(options)
    if not items then return nil, scores, error_code end
    if collection_type ~= "sorted" then return items, collection_type end
    for i, member in ipairs(items) do items[i] = { member, scores[i] } end
    return items, collection_type
  end
end
