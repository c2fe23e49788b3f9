-- The Redis source: reads the entries of a stream, the elements of a list, or the values of matching keys.
--
-- List elements are moved to a processing list, where they stay until all destinations have acknowledged them. The
-- offset of that list's first element is stored too, so no element is lost and no acknowledged one is repeated:
--
--     orders ──move──→ orders:taken:WORKFLOW ──LTRIM, once acknowledged──→

local backlog_gc <const> = require "mycorrizal.connector.backlog_gc"
local connection <const> = require "connectors.redis.connection"
local gaps <const> = require "mycorrizal.connector.gaps"
local read_stream <const> = require "connectors.redis.read_stream"
local record <const> = require "mycorrizal.record" --[[@as any]] -- resp_lines() is not part of the public API.
local record_encoding <const> = require "mycorrizal.connector.record_encoding"
local redis <const> = require "mycorrizal.io.redis"
local unrepeatable_source <const> = require "mycorrizal.connector.unrepeatable_source"

local M <const> = {}

local RECORD_SIZE_ESTIMATE <const>, PAGE_SIZE_MAX <const> = 128, 1000
local LIST_PAGE_SIZE_MAX <const> = 4096 -- A script can pass a command fewer than 8,000 arguments.
local BLMOVE_WAIT_S <const> = 5 -- how long BLMOVE waits for a new element

-- Moves a page of elements atomically, at a fraction of the cost of one LMOVE each. It copies them before it removes
-- them, because Redis does not undo a script that fails halfway.
local MOVE_SCRIPT <const> = [[
local elements = redis.call("LRANGE", KEYS[1], 0, ARGV[1] - 1)
if #elements > 0 then
  redis.call("RPUSH", KEYS[2], unpack(elements))
  redis.call("LTRIM", KEYS[1], #elements, -1)
end
return #elements]]

M.options = {
  stream = {
    type = "string",
    doc = "Redis stream to read. Each entry's fields become a record; if the only field is `json`, its value is parsed "
      .. "as the record",
  },
  list = { type = "string", doc = "Redis list to read; elements are removed from the list as they are read" },
  keys = {
    type = "string", doc = "pattern of the keys to read, such as user:*; each run of the workflow reads the values of "
      .. "all matching keys",
  },
  id = { type = "string", doc = "field in which to store the ID of the Redis stream entry, or the name of the Redis "
    .. "key" },
  gaps = gaps.OPTION,
}
for name, option in pairs(connection.options) do M.options[name] = option end

---@class connectors.redis.source
---@field private options table
---@field private context table
---@field private server connectors.redis.server
---@field private part string the partition name: the stream, list or key pattern
---@field private page_size integer records per read
---@field private position table how far the source has read
---@field private last string? streams, with context.once: the ID of the last entry to read
---@field private is_new boolean? streams: the first position has not been returned yet
---@field private is_xinfo_denied boolean? streams: the server rejects XINFO
---@field private added integer? streams: how many entries had been added at the last read
---@field private accepted_gap_id string? streams: the ID after which a gap was last accepted
---@field private processing_key string lists: the key of the processing list
---@field private trimmed_offset integer lists: how many elements have been trimmed from the processing list
---@field private acked_offset integer? lists: the offset up to which the processing list may be trimmed
---@field private client myco.io.redis? lists: the connection of the previous read, to detect a reconnect
---@field private is_script_rejected boolean? lists: the server does not run MOVE_SCRIPT for this user
---@field private reconnect_offset integer? lists: the offset at the last reconnect; see recheck_after_reconnect()
---@field private furthest table? keys: the position of the destination that is furthest ahead
---@field private overflow string? why the current page does not fit in the batch
---@field private lag integer? records that remain to be read; nil if unknown

function M.before(a, b)
  if not a.id or not b.id then return (a.offset or 0) < (b.offset or 0) end
  return read_stream.precedes(a.id, b.id)
end

local function load_trimmed_offset(self, client)
  local stored_offset, message, code = client:call("GET", self.processing_key .. ":first")
  if stored_offset == nil then return nil, message, code end
  self.trimmed_offset, self.client = math.tointeger(tonumber(stored_offset or 0)) or 0, client
  return true
end

local function init_list_position(self, client)
  local ok, message, code = load_trimmed_offset(self, client)
  if not ok then return nil, message, code end
  self.acked_offset = self.position.offset -- the previous run may have crashed before removing these elements
  self.position.offset = math.max(self.position.offset or 0, self.trimmed_offset)
  return true
end

-- Once all destinations have acknowledged elements, removes them from the processing list.
local function trim_acknowledged(self, client)
  local acked_offset <const> = self.acked_offset
  if not acked_offset or acked_offset <= self.trimmed_offset then return true end
  local replies, message, code = client:pipeline {
    { "MULTI" }, { "LTRIM", self.processing_key, acked_offset - self.trimmed_offset, -1 },
    { "SET", self.processing_key .. ":first", acked_offset }, { "EXEC" },
  }
  if replies then message, code = redis.reply_error(replies[4]) end
  if message then return nil, message, code end
  self.trimmed_offset = acked_offset
  return true
end

-- Returns the next batch's maximum size, so that it ends at any later position that a destination has already stored.
local function next_batch_element_limit(self)
  local max_elements = self.page_size
  for _, stored_position in ipairs(self.context.stops[self.part] or {}) do
    if stored_position.offset > self.position.offset then
      max_elements = math.min(max_elements, stored_position.offset - self.position.offset)
    end
  end
  return max_elements
end

-- A crashed server may have lost its last second of writes, including our LTRIMs and any from destinations.
-- Destinations detect such losses, so after a reconnect, remove no elements until they have acknowledged a new one.
local function reset_acks_on_reconnect(self, client)
  if client == self.client then return true end
  self.reconnect_offset, self.acked_offset = self.position.offset, nil
  return load_trimmed_offset(self, client)
end

local function move_one_by_one(self, client, limit)
  local commands <const>, count = {}, 0
  for i = 1, limit do commands[i] = { "LMOVE", self.options.list, self.processing_key, "LEFT", "RIGHT" } end
  local replies <const>, message, code = client:pipeline(commands)
  if not replies then return nil, message, code end
  for _, reply in ipairs(replies) do count = count + (type(reply) == "string" and 1 or 0) end
  if count == 0 and replies[1] then return nil, redis.reply_error(replies[1]) end
  return count
end

-- Moves up to `limit` elements to the end of the processing list, and returns their number.
local function move_elements(self, client, limit)
  if not self.is_script_rejected then
    local count <const>, message, code =
      client:call("EVAL", MOVE_SCRIPT, 2, self.options.list, self.processing_key, limit)
    if code ~= "EDENIED" and code ~= "EINVAL" then return count, message, code end
    self.is_script_rejected = true -- If the cause is not the script, LMOVE reports it.
  end
  return move_one_by_one(self, client, limit)
end

local function clear_batch(self)
  self.batch:turn()
  self.batch:seek(0, 0)
  self.overflow = nil
end

-- Appends JSON Lines to the batch. If they do not fit, the page is read again later.
local function add_lines(self, lines)
  local ok <const>, message = self.batch:fill(lines)
  if not ok then self.overflow = message end
end

-- Reads a range of a list (default: the processing list) into the batch, and returns the number of elements.
local function read_elements(self, client, first, last, key)
  return client:call_into({
    take = function(...) return record.resp_lines(self.batch, ...) end,
    add = function(element) add_lines(self, record_encoding.line(element) .. "\n") end,
  }, "LRANGE", key or self.processing_key, first, last)
end

local function read_list(self, client)
  local ok, message, code = reset_acks_on_reconnect(self, client)
  if ok then ok, message, code = trim_acknowledged(self, client) end
  if not ok then return nil, message, code end
  local first_index <const>, limit = self.position.offset - self.trimmed_offset, next_batch_element_limit(self)
  local count
  count, message, code = read_elements(self, client, first_index, first_index + limit - 1)
  if count == 0 and self.context.dry then -- A dry run reads once, and must leave the elements in their list.
    count, message, code = read_elements(self, client, 0, limit - 1, self.options.list)
  elseif count == 0 then
    count, message, code = move_elements(self, client, limit)
    if count and count > 0 then count, message, code = read_elements(self, client, -count, -1) end
  end
  if not count then return nil, message, code end
  self.lag = count < limit and 0 or client:call("LLEN", self.options.list) -- errors surface at the next read
  if count > 0 then
    self.position = { offset = self.position.offset + count }
    local fitting_count <const> = self.context.batch_size * count // math.max(1, self.batch:left())
    if not self.overflow then self.page_size = math.max(1, math.min(fitting_count, LIST_PAGE_SIZE_MAX)) end
    return {}, true
  end
  if self.context.once then return false end
  local moved -- Wait for an element. If one arrives, the next read returns it.
  moved, message, code = client:call("BLMOVE", self.options.list, self.processing_key, "LEFT", "RIGHT", BLMOVE_WAIT_S)
  if moved == nil then return nil, message, code end
  return {}
end

-- Returns the values and the types of the keys, in two round trips. Only strings and hashes are fetched.
local function fetch_values(client, keys)
  local commands = {}
  for i, key in ipairs(keys) do commands[i] = { "TYPE", key } end
  local types, message, code = client:pipeline(commands)
  if not types then return nil, message, code end
  for i, key in ipairs(keys) do
    commands[i] = types[i] == "string" and { "GET", key } or types[i] == "hash" and { "HGETALL", key } or { "ECHO", "" }
  end
  local values
  values, message, code = client:pipeline(commands)
  return values, values and types or message, code
end

local function read_keys(self, client)
  if self.position.cursor == "0" then return false end
  local scan_reply, message, code = client:call("SCAN", self.position.cursor or 0, "MATCH", self.options.keys, "COUNT",
    self.page_size)
  if not scan_reply then return nil, message, code end
  local values, types
  values, types, code = fetch_values(client, scan_reply[2])
  if not values then return nil, types, code end
  local encoded = {}
  for i, key in ipairs(scan_reply[2]) do
    local value = values[i]
    if types[i] == "hash" then value = read_stream.entry_to_record(value) end
    if value and (types[i] == "string" or types[i] == "hash") then
      encoded[#encoded + 1] = record_encoding.line(value, self.options.id and { [self.options.id] = key })
    end
  end
  self.position = { offset = (self.position.offset or 0) + 1, cursor = scan_reply[1] }
  return encoded
end

local READ_MODES <const> = {
  stream = read_stream,
  list = { begin = init_list_position, read = read_list },
  keys = { begin = function() return true end, read = read_keys },
}

function M.open(options, context)
  local mode, mode_count = nil, 0
  for name in pairs(READ_MODES) do
    if options[name] then mode, mode_count = name, mode_count + 1 end
  end
  if mode_count ~= 1 then return nil, "set exactly one of the options `stream`, `list` and `keys`", "EINVAL" end
  local server <const>, message, code = connection.new(options, context)
  if not server then return nil, message, code end
  local self = {
    options = options, context = context, server = server, part = options[mode], mode = READ_MODES[mode], position = {},
    page_size = math.max(1, math.min(PAGE_SIZE_MAX, context.batch_size // RECORD_SIZE_ESTIMATE)),
    batch = context.engine:batch(), parser = assert(context.engine:parser "jsonl"), trimmed_offset = 0,
    processing_key = ("%s:taken:%s"):format(options.list or "", context.name),
  }
  for name, value in pairs(context.positions[self.part] or {}) do self.position[name] = value end
  -- A stored cursor of "0" means that the previous SCAN has finished, so start a new one.
  if mode == "keys" and self.position.cursor == "0" then self.position.cursor = nil end
  self.furthest = mode == "keys" and unrepeatable_source.furthest(context, self.part) or nil
  local client
  client, message, code = server:ensure_connected()
  local ok = client
  if client then ok, message, code = self.mode.begin(self, client) end
  if ok then return self end
  server:close()
  return nil, message, code
end

function M.read(self)
  if self.furthest then
    self.position, self.furthest = { offset = self.furthest.offset, cursor = self.position.cursor }, nil
    return self.batch, self.part, self.position
  end
  while true do
    local client, message, code = self.server:ensure_connected()
    if not client then return nil, message, code end
    local previous_position <const> = self.position
    local lines
    clear_batch(self)
    lines, message, code = self.mode.read(self, client)
    backlog_gc.set(self, lines and (self.lag or 0) > 0)
    if lines == nil then return nil, message, code end
    if not lines then return nil end
    if lines[1] or message then -- Here `message` is not an error: if true, the batch is returned even without lines.
      if lines[1] then add_lines(self, table.concat(lines, "\n") .. "\n") end
      local ok = nil
      message, code = self.overflow, "ENOMEM"
      if not self.overflow then ok, message, code = self.parser:parse(self.batch, true) end
      if not ok then -- The page is too large, so it is read again with half the size.
        self.position, self.page_size = previous_position, math.max(1, self.page_size // 2)
        return nil, message, code
      end
      return self.batch, self.part, self.position
    end
  end
end

function M.lag(self) return self.lag end

function M.settled(self, _, position)
  if self.options.list and position.offset > (self.reconnect_offset or -1) then self.acked_offset = position.offset end
end

function M.close(self)
  backlog_gc.set(self, false)
  -- Trim on a new connection, as the current one may be blocked. If that fails, the next run trims instead.
  self.server:close()
  local client <const> = self.options.list and self.server:ensure_connected()
  if client then trim_acknowledged(self, client) end
  self.server:close()
end

return M
