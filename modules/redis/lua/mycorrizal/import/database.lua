-- Copies one database of the source to its target. The only operation is to replace a key with its current value
-- in the source, which is idempotent, and so is repeated if its outcome is unknown. Small keys are read in batches,
-- each key atomically. Large hashes, sets and streams are read in pages, so that the server is not blocked. A list is
-- read whole, because its elements shift between pages when it changes.

local fatal_error <const> = require "mycorrizal.import.fatal_error"
local redis_source <const> = require "mycorrizal.import.redis_source"
local streams <const> = require "mycorrizal.import.streams"
local text <const> = require "mycorrizal.text"

local M <const> = {}

local SMALL_KEY_BYTES_MAX <const> = 256 << 10 -- keys up to this size (by MEMORY USAGE) are read in batches
local BATCH_BYTES_MAX <const> = 4 << 20 -- the total size of the small keys that are read together
local PAGE_SIZE <const> = 1000 -- keys or elements per request
local COMMAND_TARGET_BYTES <const> = 256 << 10 -- A collection is written with several commands of about this size.
local VALUE_BYTES_MAX <const> = 8 << 20
local COPY_ATTEMPTS_MAX <const> = 20 -- A copy is retried after a failover, or if a key changes its type meanwhile.
local EXPIRY_MARGIN_MS <const> = 2000
local KEY_BYTES_SHOWN_MAX <const> = 200

-- For each type: the commands that read it whole, scan it and write it, and the arguments per element (arity).
local KEY_TYPES <const> = {
  string = { read = { "GET" } },
  list = { read = { "LRANGE", 0, -1 }, write = "RPUSH", arity = 1 },
  set = { read = { "SMEMBERS" }, scan = "SSCAN", write = "SADD", arity = 1 },
  hash = { read = { "HGETALL" }, scan = "HSCAN", write = "HSET", arity = 2 },
  zset = { read = { "ZRANGE", 0, -1, "WITHSCORES" }, scan = "ZSCAN", write = "ZADD", arity = 2, swaps_pair = true },
  stream = {},
}

---@class myco.import.database
---@field number integer
---@field target myco.import.target
---@field fields_expire boolean Some hash in the database has field TTLs.
---@field streams table<string, any> The copied streams, with a fingerprint of their consumer groups.
---@field skipped table<string, string> The keys that could not be imported, with the reasons.
---@field dropped table<string, string> The keys of the current batch that lose some of their data, with the reasons.
---@field private sources myco.import.sources
---@field private source myco.import.source The server that holds the keys that are being read.
---@field private note fun(message: string) Shows a message to the user.
---@field private changed table<string, true> The keys that changed their type or disappeared while they were read.
local DatabaseImporter <const> = {}
DatabaseImporter.__index = DatabaseImporter

--- Runs commands in this database on the source server, and returns their replies.
---@param commands (string|number)[][]
---@return any[]
function DatabaseImporter:pipeline(commands) return self.source:pipeline(self.number, commands) end

--- Skips a key because the source server returned an error for it.
---@param key string
---@param message string
function DatabaseImporter:reject_key(key, message)
  if message:find "^WRONGTYPE" or message:find "^ERR no such key" then self.changed[key] = true end
  self.target:reject_key(key, "the Redis server returned an error: " .. message)
end

local function put_elements(target, key, type_info, elements)
  local command, size
  for position = 1, #elements, type_info.arity do
    local first, second = elements[position], type_info.arity == 2 and elements[position + 1] or nil
    if type_info.swaps_pair then first, second = second, first end
    if not command then command, size = { type_info.write, key }, 0 end
    command[#command + 1] = first
    command[#command + 1] = second
    size = size + #first + #(second or "")
    if size >= COMMAND_TARGET_BYTES or #command >= PAGE_SIZE or position + type_info.arity > #elements then
      target:put(key, command)
      command = nil
    end
  end
end

-- Applies a key's TTL. `expiry` is the reply of PEXPIRETIME after the read: -2 if the key is gone, -1 if it has no TTL.
local function put_expiry(self, key, expiry)
  if redis_source.error_text(expiry) then return self:reject_key(key, expiry.err) end
  if expiry == -2 then return self.target:put(key, { "DEL", key }) end
  if expiry ~= -1 then self.target:expire(key, expiry) end
end

local function put_whole_value(self, key, type_info, value, expiry)
  local target <const> = self.target
  if redis_source.error_text(value) then return self:reject_key(key, value.err) end
  if not type_info.write and value then
    if #value > VALUE_BYTES_MAX then return target:reject_key(key, "the value exceeds the limit of 8 MiB") end
    target:put(key, { "SET", key, value })
  else
    target:put(key, { "DEL", key })
    if value then put_elements(target, key, type_info, value) end
  end
  put_expiry(self, key, expiry)
end

local function build_read_command(key, type_info) return { type_info.read[1], key, table.unpack(type_info.read, 2) } end

local function copy_batch(self, keys, type_infos)
  if not keys[1] then return end
  local commands <const> = {}
  for i, key in ipairs(keys) do commands[i] = build_read_command(key, type_infos[i]) end
  local values <const>, expiries <const> = self.source:pipeline_with_expiries(self.number, commands, keys)
  for i, key in ipairs(keys) do put_whole_value(self, key, type_infos[i], values[i], expiries[i]) end
end

local function put_field_expiries(self, key, elements)
  local command <const> = { "HPEXPIRETIME", key, "FIELDS", #elements // 2 }
  for position = 1, #elements, 2 do command[#command + 1] = elements[position] end
  local field_expiries <const> = self:pipeline { command }[1]
  if redis_source.error_text(field_expiries) then return self:reject_key(key, field_expiries.err) end
  for i, at_ms in ipairs(field_expiries) do -- A deleted field (-2) gets a past expiry time, which removes it.
    if at_ms ~= -1 then
      self.target:put(key, { "HPEXPIREAT", key, math.max(at_ms, 1), "FIELDS", 1, elements[2 * i - 1] })
    end
  end
end

local function copy_key_in_pages(self, key, type_info)
  local cursor = "0"
  repeat
    local page <const> = self:pipeline { { type_info.scan, key, cursor, "COUNT", PAGE_SIZE } }[1]
    if redis_source.error_text(page) then return self:reject_key(key, page.err) end
    put_elements(self.target, key, type_info, page[2])
    if type_info == KEY_TYPES.hash and self.fields_expire and page[2][1] then put_field_expiries(self, key, page[2]) end
    cursor = page[1]
  until cursor == "0" or self.target.rejected[key]
end

local function copy_large_key(self, key, type_info)
  if type_info == KEY_TYPES.string then -- Reads only enough to detect a value that is too long.
    return copy_batch(self, { key }, { { read = { "GETRANGE", 0, VALUE_BYTES_MAX } } })
  elseif type_info == KEY_TYPES.list then
    return copy_batch(self, { key }, { type_info })
  end
  self.target:put(key, { "DEL", key })
  if type_info == KEY_TYPES.stream then streams.copy_stream(self, key) else copy_key_in_pages(self, key, type_info) end
  local _, expiries <const> = self.source:pipeline_with_expiries(self.number, {}, { key })
  put_expiry(self, key, expiries[1])
end

-- Deletes keys from the target. Returns how many of them existed there and were not about to expire anyway.
local function delete_keys(self, keys)
  local ttl_commands <const>, count = {}, 0
  for i, key in ipairs(keys) do ttl_commands[i] = { "PTTL", key } end
  for i, ttl_ms in ipairs(keys[1] and self.target:pipeline(ttl_commands, keys) or {}) do
    if ttl_ms ~= -2 then self.target:put(keys[i], { "DEL", keys[i] }) end
    if ttl_ms == -1 or math.type(ttl_ms) and ttl_ms > EXPIRY_MARGIN_MS then count = count + 1 end
  end
  return count
end

-- Returns whether a key can be read in a batch. A key whose size the server does not report counts as large.
local function fits_in_batch(self, type_info, size)
  if type_info == KEY_TYPES.stream or type_info == KEY_TYPES.hash and self.fields_expire then return false end
  return math.type(size) and size <= SMALL_KEY_BYTES_MAX
end

local function try_copy_keys(self, keys)
  local commands <const>, absent_keys <const> = {}, {}
  for i, key in ipairs(keys) do commands[2 * i - 1], commands[2 * i] = { "TYPE", key }, { "MEMORY", "USAGE", key } end
  local replies <const>, small_keys, type_infos, batch_bytes = self:pipeline(commands), {}, {}, 0
  self.target:clear_buffers()
  self.changed, self.dropped = {}, {}
  for i, key in ipairs(keys) do
    local name <const>, size <const> = replies[2 * i - 1], replies[2 * i]
    local type_info <const> = KEY_TYPES[name]
    self.streams[key] = nil
    if name == "none" then
      absent_keys[#absent_keys + 1] = key
    elseif redis_source.error_text(name) then
      self:reject_key(key, name.err)
    elseif not type_info then
      self.target:reject_key(key, ("the type %s is not supported"):format(name))
    elseif fits_in_batch(self, type_info, size) then
      small_keys[#small_keys + 1], type_infos[#type_infos + 1], batch_bytes = key, type_info, batch_bytes + size
    else
      copy_large_key(self, key, type_info)
    end
    if batch_bytes >= BATCH_BYTES_MAX or i == #keys then
      copy_batch(self, small_keys, type_infos)
      small_keys, type_infos, batch_bytes = {}, {}, 0
    end
  end
  self.target:flush()
  local rejected_keys <const> = {}
  for key in pairs(self.target.rejected) do rejected_keys[#rejected_keys + 1] = key end
  delete_keys(self, rejected_keys) -- Removes partial copies and earlier values of the skipped keys.
  local deleted_count <const> = delete_keys(self, absent_keys)
  self.target:flush()
  return #keys - #absent_keys + deleted_count
end

local function copy_keys_from(self, source, keys)
  if not keys[1] then return 0 end
  self.source = source
  local key_count, message, code
  for _ = 1, COPY_ATTEMPTS_MAX do
    key_count, message, code = fatal_error.catch(try_copy_keys, self, keys)
    if not key_count and code ~= "EUNKNOWN" or key_count and not next(self.changed) then break end
    if not key_count then self.note(("%s; copying %d keys again"):format(message, #keys)) end
  end
  fatal_error.check(key_count, message, code)
  for _, key in ipairs(keys) do
    local reason <const> = self.target.rejected[key] or self.dropped[key]
    if reason and not self.skipped[key] then
      local printable_key <const> = text.printable(key:sub(1, KEY_BYTES_SHOWN_MAX), true)
      self.note(("skipped %s '%s' in database %d: %s"):format(self.target.rejected[key] and "key" or "data of key",
        printable_key, self.number, reason))
    end
    self.skipped[key] = reason
  end
  return key_count
end

--- Replaces these keys in the target with their current values in the source.
---@param keys string[] At most about a thousand.
---@return integer count the number of keys that were copied or deleted
function DatabaseImporter:copy_keys(keys)
  local count = 0
  for source, its_keys in pairs(self.sources:split(keys)) do count = count + copy_keys_from(self, source, its_keys) end
  return count
end

local function copy_all_from(self, source, on_page)
  local cursor = "0"
  repeat
    local scan_page <const> = source:call(self.number, "SCAN", cursor, "COUNT", PAGE_SIZE)
    local keys <const>, seen <const> = {}, {}
    for _, key in ipairs(scan_page[2]) do
      if not seen[key] then keys[#keys + 1], seen[key] = key, true end
    end
    self:copy_keys(keys)
    on_page(#keys)
    cursor = scan_page[1]
  until cursor == "0"
end

--- Copies all keys of the database, and calls on_page(count) after each page.
---@param on_page fun(count: integer)
function DatabaseImporter:copy_all(on_page)
  self.skipped, self.streams = {}, {}
  for _, source in ipairs(self.sources.servers) do copy_all_from(self, source, on_page) end
end

--- Deletes the keys of the target that do not exist in the source.
---@param on_page fun(count: integer) Called with 0 after each page.
function DatabaseImporter:delete_stale_keys(on_page)
  self.target:scan(PAGE_SIZE, function(page)
    for source, keys in pairs(self.sources:split(page)) do
      local commands <const>, absent <const> = {}, {}
      for i, key in ipairs(keys) do commands[i] = { "TYPE", key } end
      for i, name in ipairs(source:pipeline(self.number, commands)) do
        if name == "none" then absent[#absent + 1] = keys[i] end
      end
      copy_keys_from(self, source, absent)
    end
    on_page(0)
  end)
end

--- Returns the streams whose consumer groups have changed since they were copied.
---@return string[]
function DatabaseImporter:changed_streams()
  local keys <const> = {}
  for key in pairs(self.streams) do
    self.source = self.sources:owner_of(key)
    if streams.has_changed(self, key) then keys[#keys + 1] = key end
  end
  return keys
end

---@param sources myco.import.sources
---@param number integer
---@param target myco.import.target
---@param note fun(message: string)
---@return myco.import.database
function M.new(sources, number, target, note)
  return setmetatable({
    sources = sources, number = number, target = target, note = note, fields_expire = false, streams = {}, skipped = {},
    changed = {}, dropped = {},
  }, DatabaseImporter)
end

return M
