-- Changes a value of any type, or one of its elements, for `pulse value set` and `pulse value delete`.
--
-- A change to an element reads it, checks the caller's conditions, and writes if the key still has the version that was
-- read. It starts again otherwise, so changes to other elements do not cause a conflict.

local atomic_updates <const> = require "mycorrizal.mycel.atomic_updates"
local content <const> = require "mycorrizal.browse.content"
local entries <const> = require "mycorrizal.mycel.collections.stream"
local native <const> = require "mycorrizal.modules.native"
local read <const> = require "mycorrizal.browse.read"
local redis_only <const> = require "mycorrizal.browse.redis_only"
local shared <const> = require "mycorrizal.mycel.collections.shared"

local M <const> = {}

local ATTEMPTS_MAX <const> = 32
local INFINITE_SCORES <const> = { inf = math.huge, ["+inf"] = math.huge, ["-inf"] = -math.huge }

---@class myco.browse.change
---@field septum myco.septum
---@field key string
---@field flags table
---@field words string[] The values to store.
---@field is_database boolean
---@field tag_prefix string
---@field kind string? The type of the collection.
---@field name string? The element's field or member.
---@field version integer? The version that was read, or 0 if the key does not exist.

local function conflict(message) return nil, message, "ECONFLICT" end

local function ttl_ms_of(ttl)
  return ttl and not atomic_updates.is_for_ever(ttl) and atomic_updates.ttl_ms(ttl) or nil
end

---@param change myco.browse.change
local function apply_edits(change, edits)
  local options <const> = { if_version = change.version, if_absent = change.version == 0, ttl = change.flags.ttl }
  return shared.edit({ septum = change.septum, key = change.key, kind = change.kind }, edits, options)
end

---@param change myco.browse.change
local function run_redis(change, name, ...)
  if not change.is_database then
    return nil, "Redis streams and the TTLs of hash fields need a septum with a single shard", "EINVAL"
  end
  return redis_only.write(change.septum, { name, change.key, ... }, change.version, ttl_ms_of(change.flags.ttl))
end

---@type table<string, fun(change: myco.browse.change, bytes: string): any, string?, string?>
local SETTERS <const> = {}

function SETTERS.hash(change, bytes)
  local field_ttl <const> = change.flags["element-ttl"]
  if not field_ttl and (change.version == 0 or not change.is_database) then
    return apply_edits(change, { { kind = "put", key = change.name, value = bytes } })
  end
  local ttl_ms <const> = ttl_ms_of(field_ttl)
  if ttl_ms then return run_redis(change, "hsetex", "px", ttl_ms, "fields", 1, change.name, bytes) end
  if field_ttl then return run_redis(change, "hset", change.name, bytes) end
  return run_redis(change, "hsetex", "keepttl", "fields", 1, change.name, bytes)
end

function SETTERS.list(change, bytes)
  local index <const> = change.flags.index
  local place <const> = index or change.flags.first and 0 or -1
  return apply_edits(change, { { kind = index and "set" or "insert", place = place, value = bytes } })
end

function SETTERS.set(change)
  local member <const> = change.words[1]
  local exists <const>, message, code = change.septum:set(change.key):has(member)
  if exists == nil then return nil, message, code end
  if exists and member ~= change.name then return nil, "the set already has this member", "EEXISTS" end
  local is_renamed <const> = change.name and change.name ~= member
  local removal <const> = is_renamed and { kind = "drop", key = change.name } or nil
  return apply_edits(change, { { kind = "put", key = member }, removal })
end

function SETTERS.sorted(change)
  local typed <const> = change.words[1]
  local score <const> = INFINITE_SCORES[typed] or not typed:find "[xX]" and tonumber(typed)
  if not score or math.abs(score) == math.huge and not INFINITE_SCORES[typed] then
    return nil, "the score must be a number, inf or -inf", "EINVAL"
  elseif not typed:find "[^%d-]" and ("%.0f"):format(score):gsub("^-?0*", "") ~= typed:gsub("^-?0*", "") then
    return nil, ("a score is a 64-bit floating-point number, which would round %s"):format(typed), "EINVAL"
  end
  return apply_edits(change, { { kind = "put", key = change.name, score = score } })
end

function SETTERS.stream(change)
  local id <const> = change.flags.element or "*"
  if change.flags.index then return nil, "the entries of a stream cannot be changed", "EINVAL" end
  if not id:find "^[%d*][%d*-]*$" then return nil, "an entry's ID must look like 1700-0", "EINVAL" end
  return run_redis(change, "xadd", id, table.unpack(change.words))
end

---@param change myco.browse.change
local function set_element(change)
  if not change.name and (change.kind == "hash" or change.kind == "sorted") then
    return nil, "specify the field or member with --element", "EINVAL"
  end
  local bytes <const>, message, code = content.encode(change.words[1], change.flags.lua)
  if not bytes then return nil, message, code end
  return SETTERS[change.kind](change, bytes)
end

---@param change myco.browse.change
local function delete_element(change, item)
  if not item then return nil, "the element does not exist", "ENOTFOUND" end
  if change.kind == "list" then
    return apply_edits(change, { { kind = "remove", place = change.flags.index, count = 1 } })
  elseif change.kind ~= "stream" then
    return apply_edits(change, { { kind = "drop", key = change.name } })
  end
  local entry <const> = entries.decode(change.name, item)
  if not entry then return nil, "the entry does not exist", "ENOTFOUND" end
  return run_redis(change, "xdel", entry.id)
end

-- Reads the element, and checks the conditions. Completes `change`, and returns true and the element's value, if any.
---@param change myco.browse.change
local function read_and_check(change)
  local flags <const> = change.flags
  local is_selected <const> = flags.element or flags.index
  local elements, values, version = read.select(change.septum, change.key, is_selected and flags or { limit = 1 })
  if flags["if-version"] == 0 and (elements or version == "EINVAL" and change.septum:get_bytes(change.key)) then
    return conflict "the key already exists"
  elseif elements == nil then
    return nil, values, version
  end
  change.kind, change.version = flags.type or elements and elements.type or "hash", elements and version or 0
  if elements and elements.type ~= change.kind then
    return nil, ("the key holds a %s, not a %s"):format(elements.type, change.kind), "EINVAL"
  end
  if (flags["if-version"] or change.version) ~= change.version then return conflict "the key has changed" end
  if change.kind == "list" and flags.element then return nil, "select a list's element with --index", "EINVAL" end
  local name <const> = is_selected and elements and elements[1] or nil
  if name and flags["if-absent"] then return nil, "the element already exists", "EEXISTS" end
  if flags["if-tag"] and not (name and change.tag_prefix .. read.digest(name, values[1]) == flags["if-tag"]) then
    return conflict "the element has been changed, moved or deleted"
  end
  if flags.index and not name then return nil, "no element has this index", "ENOTFOUND" end
  change.name = name or flags.element
  return true, name and values[1]
end

local function change_element(node, septum, args, flags, write)
  ---@type myco.browse.change
  local change <const> = {
    septum = septum, key = args.key, flags = flags, words = args.value,
    is_database = redis_only.is_database(node, septum.name), tag_prefix = read.tag_prefix(node, septum),
  }
  for _ = 1, ATTEMPTS_MAX do
    local ok, item, code = read_and_check(change)
    if not ok then return nil, item, code end
    local done, message, write_code = write(change, item)
    if write_code ~= "ECONFLICT" then return done, message, write_code end
  end
  return nil, "other clients keep changing the key: retry later", "EBUSY"
end

-- Returns the version that --if-version or a key's --if-tag requires, or false if no version can meet them.
local function required_version(node, septum, flags)
  if not flags["if-tag"] then return flags["if-version"] end
  local prefix <const>, digits <const> = flags["if-tag"]:match "^(.*%-)([1-9]%d*)$"
  local version <const> = prefix == read.tag_prefix(node, septum) and math.tointeger(tonumber(digits)) or false
  return (flags["if-version"] or version) == version and version
end

-- Clients of the Redis Cluster listener look for a key only in the septum whose name includes the key's hash slot.
local function find_slot_error(septum, key)
  local first <const>, last <const> = septum.name:match "^redis%-slots%-(%d+)%-(%d+)$"
  local rdb <const> = first and native.load "rdb"
  local slot <const> = rdb and rdb.slot(key)
  if not slot or slot >= tonumber(first) and slot <= tonumber(last) then return nil end
  return ("the key has the hash slot %d: store it in the septum whose range of slots includes that"):format(slot)
end

--- Stores a string, or adds or replaces an element. The key keeps its TTL, unless --ttl is given.
---@param node myco.node
---@param septum myco.septum
---@param args { key: string, value: string[] }
---@param flags table
---@return any done
---@return string? message
---@return string? code
function M.set(node, septum, args, flags)
  local count <const> = #(args.value or {})
  if flags.type == "stream" and (count == 0 or count % 2 == 1) or flags.type ~= "stream" and count ~= 1 then
    return nil, "specify one value, or pairs of a field and a value for a stream", "EINVAL"
  end
  local slot_error <const> = find_slot_error(septum, args.key)
  if slot_error then return nil, slot_error, "EINVAL" end
  if (flags.type or "string") ~= "string" then return change_element(node, septum, args, flags, set_element) end
  if flags.element or flags.index then return nil, "specify the collection's --type", "EINVAL" end
  local version <const> = required_version(node, septum, flags)
  if version == false then return conflict "the key has changed" end
  local bytes <const>, message, code = content.encode(args.value[1], flags.lua)
  if not bytes then return nil, message, code end
  return septum:put_bytes(args.key, bytes, {
    ttl = flags.ttl, keep_ttl = not flags.ttl, if_version = version, if_absent = version == 0 or flags["if-absent"],
  })
end

--- Deletes an element, or else the key. Returns false if the key does not exist.
---@param node myco.node
---@param septum myco.septum
---@param args { key: string }
---@param flags table
---@return any done
---@return string? message
---@return string? code
function M.delete(node, septum, args, flags)
  if flags.element or flags.index then return change_element(node, septum, args, flags, delete_element) end
  local version <const> = required_version(node, septum, flags)
  if version == false then return conflict "the key has changed" end
  if version == 0 then return conflict "an existing key never has version 0" end
  return septum:del(args.key, { if_version = version })
end

return M
