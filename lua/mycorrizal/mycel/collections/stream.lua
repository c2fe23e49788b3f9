-- Reads the Redis streams that clients create with XADD. modules/redis/engine/stream_storage.h describes their storage.

local paging <const> = require "mycorrizal.mycel.collections.paging"
local shared <const> = require "mycorrizal.mycel.collections.shared"
local text <const> = require "mycorrizal.text"

local ENTRY_PREFIX <const>, ID_FORMAT <const>, HEAD_KEY <const> = "\0", ">I8I8", "\1"

--- A Redis stream that is stored under one key, as `septum:entries()` returns it.
---@class myco.entries: myco.container
local Entries <const> = setmetatable({}, { __index = shared.Container })

--- One entry of a Redis stream.
---@class myco.entries.entry
---@field id string ID of the entry, such as "1700000000000-0".
---@field fields string[] Flat list of alternating field names and values.

--- The complete contents of a Redis stream.
---@class myco.entries.collection
---@field entries myco.entries.entry[] All entries, in ID order.
---@field state string The stream's last ID and consumer groups, encoded in hexadecimal.

local function format_uint64(number)
  local quotient <const> = (number >> 1) // 5
  return quotient == 0 and tostring(number) or ("%d%d"):format(quotient, number - quotient * 10)
end

local function parse_uint64(digits)
  local number = 0
  for digit in digits:gmatch "." do number = number * 10 + tonumber(digit) end
  return number
end

local function read_varint(bytes, pos)
  local decoded_size, shift = 0, 0
  repeat
    local byte <const> = bytes:byte(pos) or 0
    decoded_size, shift, pos = decoded_size | (byte & 127) << shift, shift + 7, pos + 1
  until byte < 128
  return decoded_size, pos
end

local function encode_varint(size)
  return size < 128 and string.char(size) or string.char(size & 127 | 128) .. encode_varint(size >> 7)
end

-- Decodes a string of length-prefixed key-value pairs into a flat list: key, value, key, value, ...
local function unpack_pairs(bytes)
  local flat_pairs, pos = {}, 1
  while pos <= #bytes do
    local key_size, value_size
    key_size, pos = read_varint(bytes, pos)
    value_size, pos = read_varint(bytes, pos)
    if key_size < 0 or value_size < 0 or value_size > #bytes - pos + 1 - key_size // 2 then break end
    for _, size in ipairs { key_size // 2, value_size } do
      flat_pairs[#flat_pairs + 1], pos = bytes:sub(pos, pos + size - 1), pos + size
    end
  end
  return flat_pairs
end

local function pack_pairs(flat_pairs)
  local parts <const> = {}
  for i = 2, #flat_pairs, 2 do
    local key <const>, value <const> = tostring(flat_pairs[i - 1]), tostring(flat_pairs[i])
    parts[#parts + 1] = encode_varint(#key * 2) .. encode_varint(#value) .. key .. value
  end
  return table.concat(parts)
end

-- Decodes an element as a stream entry. Returns nil for other elements, which hold the stream's state.
local function decode_entry(key, bytes)
  if #key ~= 1 + ID_FORMAT:packsize() or key:sub(1, 1) ~= ENTRY_PREFIX then return nil end
  local time_ms <const>, sequence <const> = ID_FORMAT:unpack(key, 2)
  return { id = format_uint64(time_ms) .. "-" .. format_uint64(sequence), fields = unpack_pairs(bytes) }
end
--- Decodes a stored element as an entry. Returns nil for an element that holds the stream's state.
---@param key string The key of the element.
---@param bytes string The value of the element.
---@return myco.entries.entry?
function Entries.decode(key, bytes) return decode_entry(key, bytes) end

--- Returns the key of the element that stores the entry with this ID, or nil if the ID is invalid.
---@param id string? The ID of the entry, such as "1700000000000-0".
---@return string?
function Entries.key_of(id)
  local time_ms <const>, sequence <const> = tostring(id):match "^(%d+)%-(%d+)$"
  return time_ms and ENTRY_PREFIX .. ID_FORMAT:pack(parse_uint64(time_ms), parse_uint64(sequence))
end

--- Returns the number of entries.
---@param options table? Options of the read. `timeout` is the time limit of the call. `fence` is a fencing token: see
--- the section `fence`.
---@return integer?
---@return string? message
---@return string? code
function Entries:count(options)
  local elements, message, code = shared.query(self, { keys = { HEAD_KEY } }, options)
  if not elements then return nil, message, code end
  return elements.place
end

--- Returns the entries at positions `first` to `last`. Position 1 is the oldest entry, and -1 is the newest.
---@param first integer The position of the first element to return.
---@param last integer The position of the last element to return.
---@param options table? Options of the read. `timeout` is the time limit of the call. `fence` is a fencing token: see
--- the section `fence`.
---@return myco.entries.entry[]?
---@return string? message
---@return string? code
function Entries:range(first, last, options)
  local keys, values, error_code = paging.select(self, { keys = { HEAD_KEY } }, function(head)
    local count <const> = head.place
    return math.max(first > 0 and first - 1 or count + first, 0), math.min(last > 0 and last or count + last + 1, count)
  end, options)
  if not keys then return nil, values, error_code end
  local entries <const> = {}
  for i, key in ipairs(keys) do entries[#entries + 1] = decode_entry(key, values[i]) end
  return entries
end

--- Returns the whole stream, in the form that `put_collection` accepts.
---@param options table? Options of the read. `timeout` is the time limit of the call. `fence` is a fencing token: see
--- the section `fence`.
---@return myco.entries.collection?
---@return string? message
---@return string? code
function Entries:all(options)
  local entries <const>, state <const> = {}, {}
  local ok, message, code = paging.for_each(self, options, function(key, bytes)
    local entry <const> = decode_entry(key, bytes)
    if entry then entries[#entries + 1] = entry else table.move({ key, bytes }, 1, 2, #state + 1, state) end
  end)
  if not ok then return nil, message, code end
  return { entries = entries, state = text.to_hex(pack_pairs(state)) }
end

--- Appends to `edits` the edits that recreate a stream from the result of `all()`.
---@param collection myco.entries.collection
---@param edits table[]
---@return table[]?
---@return string? message
---@return string? code
---@private
function Entries.append_restore_edits(collection, edits)
  local packed_state <const> = type(collection.state) == "string" and text.from_hex(collection.state)
  if not packed_state or type(collection.entries) ~= "table" then
    return nil, "a Redis stream value must have the fields 'entries' and 'state'", "EINVAL"
  end
  local items <const> = unpack_pairs(packed_state)
  for i = 2, #items, 2 do edits[#edits + 1] = { kind = "put", key = items[i - 1], value = items[i] } end
  for _, entry in ipairs(collection.entries) do
    local key <const> = type(entry) == "table" and Entries.key_of(entry.id)
    if not key or type(entry.fields) ~= "table" then
      return nil, "each stream entry must have 'id' and 'fields'", "EINVAL"
    end
    edits[#edits + 1] = { kind = "put", key = key, value = pack_pairs(entry.fields) }
  end
  return edits
end

return Entries
