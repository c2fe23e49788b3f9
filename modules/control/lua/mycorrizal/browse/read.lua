-- Reads a bounded part of a value of any type, for `pulse value show`.

local content <const> = require "mycorrizal.browse.content"
local core <const> = require "mycorrizal.core"
local entries <const> = require "mycorrizal.mycel.collections.stream"
local number <const> = require "mycorrizal.util.format_number"
local redis_only <const> = require "mycorrizal.browse.redis_only"
local shard_listing <const> = require "mycorrizal.mycel.shard_listing"
local shared <const> = require "mycorrizal.mycel.collections.shared"

local M <const> = {}

local PAGE_SIZE <const>, PAGE_SIZE_MAX <const> = 50, 1000
local SHOWN_BYTES_MAX <const> = 256 << 10 -- shared by the values of one response
local STREAM_FIELDS_MAX <const> = 1000 -- shared by the entries of one response

--- Selects the element that --element or --index names, or else a page. Returns false if the key does not exist.
---@param septum myco.septum
---@param key string
---@param flags table
---@return table|false|nil elements
---@return any values or the error message
---@return any version or the error code
function M.select(septum, key, flags)
  local query <const> = flags.element and { keys = { flags.element } } or {
    from = math.max(flags.index or flags.from or 0, 0),
    max = flags.index and 1 or math.max(1, math.min(flags.limit or PAGE_SIZE, PAGE_SIZE_MAX)),
  }
  local collection <const> = { septum = septum, key = key }
  local elements <const>, values, version = shared.send_atomic_update(collection, "elements", core.query(query))
  local entry_key <const> = elements and elements.type == "stream" and entries.key_of(flags.element)
  if not entry_key then return elements, values, version end
  return shared.send_atomic_update(collection, "elements", core.query { keys = { entry_key } })
end

--- Returns the text with which the tags of a septum begin. A version alone does not identify a value, because the
--- septum's name can pass to another one, by SWAPDB or when the septum is deleted and created again.
---@param node myco.node
---@param septum myco.septum
---@return string
function M.tag_prefix(node, septum)
  return ("%s-"):format((shard_listing.inspect_septum(node, septum.name) or {}).id)
end

--- Returns a digest that changes when the element does.
---@param name string The field or member, or the value of a list's element.
---@param item string|number The field's value, or the member's score.
---@return string
function M.digest(name, item)
  return core.digest(string.pack("s8", name) .. (math.type(item) and string.pack("d", item) or item)):sub(1, 32)
end

local function describe_entry(name, bytes, count)
  local entry <const> = entries.decode(name, bytes)
  if not entry then return nil end
  local fields <const> = table.move(entry.fields, 1, math.min(#entry.fields, STREAM_FIELDS_MAX // count * 2), 1, {})
  local is_partial, bytes_left = #fields < #entry.fields, SHOWN_BYTES_MAX // count
  for i, word in ipairs(fields) do
    fields[i] = content.truncate(word, bytes_left)
    is_partial, bytes_left = is_partial or #fields[i] < #word, bytes_left - #fields[i]
  end
  return { name = entry.id, fields = fields, size = #bytes, is_partial = is_partial or nil }
end

---@class myco.browse.element: myco.browse.content
---@field name string? The field, the member of a sorted set, or the ID of a stream's entry.
---@field is_name_partial boolean?
---@field index integer?
---@field tag string?
---@field expires_ms integer?

---@return myco.browse.element?
local function describe_element(kind, name, item, count, is_whole)
  if kind == "stream" then return describe_entry(name, item, count) end
  local size_max <const> = is_whole and math.maxinteger or SHOWN_BYTES_MAX // count
  if kind == "list" then return content.describe(name, size_max) --[[@as myco.browse.element]] end
  if kind == "set" then
    return { value = content.truncate(name, size_max), size = #name, is_partial = #name > size_max or nil }
  end
  local row <const> = kind == "hash" and content.describe(item, size_max) --[[@as myco.browse.element]]
    or { value = number.to_shortest_string(item):gsub("%.0$", ""), size = #name }
  row.name, row.is_name_partial = content.truncate(name, size_max), #name > size_max or nil
  return row
end

local function describe_collection(node, septum, key, flags, prefix)
  local elements <const>, values, version = M.select(septum, key, flags)
  if not elements then return elements, values, version end
  local kind <const>, rows <const>, ttls = elements.type, {}, {}
  local count, message, code = elements.total, nil, nil
  if kind == "stream" then
    count, message, code = septum:entries(key):count()
  elseif kind == "hash" and elements[1] and redis_only.is_database(node, septum.name) then
    ttls, message, code = redis_only.field_ttls(septum, key, elements)
  end
  if not count or not ttls then return nil, message, code end
  for i, name in ipairs(elements) do
    local row <const> = describe_element(kind, name, values[i], #elements, flags.whole and #elements == 1)
    if row then
      row.index, row.tag = elements.place + i - 1, prefix .. M.digest(name, values[i])
      row.expires_ms = (ttls[i] or -1) >= 0 and ttls[i] or nil
      rows[#rows + 1] = row
    end
  end
  return {
    type = kind, version = version, tag = prefix .. version, expires_ms = elements.expires_ms, count = count,
    elements = rows,
  }
end

--- Returns a key's type, version and TTL, with its value or some of its elements. Returns false if it does not exist.
---@param node myco.node
---@param septum myco.septum
---@param key string
---@param flags table
---@return table|false|nil
---@return string? message
---@return string? code
function M.describe(node, septum, key, flags)
  local prefix <const> = M.tag_prefix(node, septum)
  local bytes <const>, version, expires_ms = septum:get_bytes(key)
  if not bytes and expires_ms == "EINVAL" and key ~= "" then
    return describe_collection(node, septum, key, flags, prefix)
  end
  if not bytes and version then return nil, version --[[@as string]], expires_ms --[[@as string]] end
  if not bytes then return false end
  local result <const> = content.describe(bytes, flags.whole and math.maxinteger or SHOWN_BYTES_MAX) --[[@as table]]
  result.type, result.version, result.tag, result.expires_ms = "string", version, prefix .. version, expires_ms
  return result
end

return M
