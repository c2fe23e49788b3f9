-- Entries of a stream, elements of a list, or values under their keys.
--
-- What is taken from a list lies in another one beside it until all destinations have it, with the number of its first
-- element, so that none is lost, and none comes again that is known to have arrived:
--
--     orders ──LMOVE──→ orders:taken:WORKFLOW ──LTRIM, once settled──→

local ahead <const> = require "mycorrizal.connector.unrepeatable_source"
local clients <const> = require "mycorrizal.io.redis"
local gaps <const> = require "mycorrizal.connector.gaps"
local items <const> = require "mycorrizal.connector.record_encoding"
local servers <const> = require "connectors.redis.connection"
local stream <const> = require "connectors.redis.read_stream"

local M <const> = {}

local EACH <const>, MANY <const> = 128, 1000 -- bytes that one may take; at once, at most
local BLOCK <const> = 5 -- seconds that the server waits for something new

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
for name, option in pairs(servers.options) do M.options[name] = option end

---@class connectors.redis.source
---@field private options table
---@field private context table
---@field private server connectors.redis.server
---@field private part string
---@field private count integer records at once
---@field private at table the position
---@field private last string? of a stream, with context.once: where it ends
---@field private is_new boolean? of a stream: the first position has not been returned yet
---@field private is_unchecked boolean? of a stream: the server refuses XINFO
---@field private added integer? of a stream: how many entries had been added at the last read
---@field private skipped string? of a stream: the ID after which a gap was last accepted
---@field private taken string of a list: the key of what was taken
---@field private first integer and the number of the first of these, less one
---@field private floor integer? what is to be taken out there
---@field private client myco.io.redis? by which it was asked last
---@field private unsure integer? what had come before that one stood: the server may have forgotten who has it
---@field private furthest table? of keys: where a destination is already; what it has since comes again
---@field private behind integer? what is still to come; nil: it does not know

function M.before(a, b)
  if not a.id or not b.id then return (a.offset or 0) < (b.offset or 0) end
  return stream.precedes(a.id, b.id)
end

-- ── A list ──

local function read_first(self, client)
  local first, message, code = client:call("GET", self.taken .. ":first")
  if first == nil then return nil, message, code end
  self.first, self.client = math.tointeger(tonumber(first or 0)) or 0, client
  return true
end

local function begin_list(self, client)
  local found, message, code = read_first(self, client)
  if not found then return nil, message, code end
  self.floor = self.at.offset -- all destinations have that, and the last run may have been killed before it let go
  self.at.offset = math.max(self.at.offset or 0, self.first)
  return true
end

-- What all destinations have goes.
local function trim(self, client)
  local floor <const> = self.floor
  if not floor or floor <= self.first then return true end
  local replies, message, code = client:ask {
    { "MULTI" }, { "LTRIM", self.taken, floor - self.first, -1 }, { "SET", self.taken .. ":first", floor }, { "EXEC" },
  }
  if replies then message, code = clients.trouble(replies[4]) end
  if message then return nil, message, code end
  self.first = floor
  return true
end

-- How many may come before a place where some destination is already.
local function room_of(self)
  local most = self.count
  for _, stop in ipairs(self.context.stops[self.part] or {}) do
    if stop.offset > self.at.offset then most = math.min(most, stop.offset - self.at.offset) end
  end
  return most
end

-- A server that was killed may have forgotten its last second: what destinations have there, and what was taken out. So
-- nothing is taken out that came before, until they have taken what came since: they look whether anything is missing.
local function look_again(self, client)
  if client == self.client then return true end
  self.unsure, self.floor = self.at.offset, nil
  return read_first(self, client)
end

local function read_list(self, client)
  local found, message, code = look_again(self, client)
  if found then found, message, code = trim(self, client) end
  if not found then return nil, message, code end
  local from <const>, most = self.at.offset - self.first, room_of(self)
  found, message, code = client:call("LRANGE", self.taken, from, from + most - 1)
  if not found then return nil, message, code end
  if not found[1] then
    local moves = {}
    for i = 1, most do moves[i] = { "LMOVE", self.options.list, self.taken, "LEFT", "RIGHT" } end
    local replies, why, which = client:ask(moves)
    if replies then why, which = clients.trouble(replies[1]) end
    if why then return nil, why, which end
    for _, reply in ipairs(replies) do found[#found + 1] = reply or nil end
  end
  self.behind = #found < most and 0 or client:call("LLEN", self.options.list) -- what is wrong the next page tells
  if not found[1] and self.context.once then return false end
  if not found[1] then -- it may come while we wait: then it lies with the others, and is read the next time
    local moved
    moved, message, code = client:call("BLMOVE", self.options.list, self.taken, "LEFT", "RIGHT", BLOCK)
    if moved == nil then return nil, message, code end
    return {}
  end
  for i, value in ipairs(found) do found[i] = items.line(value) end
  self.at = { offset = self.at.offset + #found }
  return found
end

-- ── Keys ──

-- Values of one kind are asked for together; what has no record in it is left out.
local function values_of(client, keys)
  local commands = {}
  for i, key in ipairs(keys) do commands[i] = { "TYPE", key } end
  local types, message, code = client:ask(commands)
  if not types then return nil, message, code end
  for i, key in ipairs(keys) do
    commands[i] = types[i] == "string" and { "GET", key } or types[i] == "hash" and { "HGETALL", key } or { "ECHO", "" }
  end
  local values
  values, message, code = client:ask(commands)
  return values, values and types or message, code
end

local function read_keys(self, client)
  if self.at.cursor == "0" then return false end
  local page, message, code = client:call("SCAN", self.at.cursor or 0, "MATCH", self.options.keys, "COUNT", self.count)
  if not page then return nil, message, code end
  local values, types
  values, types, code = values_of(client, page[2])
  if not values then return nil, types, code end
  local lines = {}
  for i, key in ipairs(page[2]) do
    local value = values[i]
    if types[i] == "hash" then value = stream.fields_of(value) end
    if value and (types[i] == "string" or types[i] == "hash") then
      lines[#lines + 1] = items.line(value, self.options.id and { [self.options.id] = key })
    end
  end
  self.at = { offset = (self.at.offset or 0) + 1, cursor = page[1] }
  return lines
end

-- ── All of them ──

local WAYS <const> = {
  stream = stream,
  list = { begin = begin_list, read = read_list },
  keys = { begin = function() return true end, read = read_keys },
}

function M.open(options, context)
  local way
  for name in pairs(WAYS) do
    if options[name] and way then return nil, "set exactly one of the options `stream`, `list` and `keys`", "EINVAL" end
    way = options[name] and name or way
  end
  if not way then return nil, "set exactly one of the options `stream`, `list` and `keys`", "EINVAL" end
  local server <const>, message, code = servers.new(options, context)
  if not server then return nil, message, code end
  local self = {
    options = options, context = context, server = server, part = options[way], way = WAYS[way], at = {},
    count = math.max(1, math.min(MANY, context.batch_size // EACH)), batch = context.engine:batch(),
    parser = assert(context.engine:parser "jsonl"), first = 0,
    taken = ("%s:taken:%s"):format(options.list or "", context.name),
  }
  for name, value in pairs(context.positions[self.part] or {}) do self.at[name] = value end
  if way == "keys" and self.at.cursor == "0" then self.at.cursor = nil end -- all of them anew
  self.furthest = way == "keys" and ahead.furthest(context, self.part) or nil
  local client
  client, message, code = server:get()
  local done = client
  if client then done, message, code = self.way.begin(self, client) end
  if done then return self end
  server:close()
  return nil, message, code
end

function M.read(self)
  if self.furthest then
    self.at, self.furthest = { offset = self.furthest.offset, cursor = self.at.cursor }, nil
    return self.batch, self.part, self.at
  end
  while true do
    local client, message, code = self.server:get()
    if not client then return nil, message, code end
    local before <const> = self.at
    local lines
    lines, message, code = self.way.read(self, client)
    if lines == nil then return nil, message, code end
    if not lines then return nil end
    if lines[1] or message then -- Without an error, `message` says that the position has to be stored.
      self.batch:turn()
      self.batch:seek(0, 0)
      if not lines[1] then return self.batch, self.part, self.at end
      local done
      done, message, code = self.batch:fill(table.concat(lines, "\n") .. "\n")
      if done then done, message, code = self.parser:parse(self.batch, true) end
      if not done then -- too much at once: the same comes again, in smaller parts
        self.at, self.count = before, math.max(1, self.count // 2)
        return nil, message, code
      end
      return self.batch, self.part, self.at
    end
  end
end

function M.lag(self) return self.behind end

function M.settled(self, _, position)
  if self.options.list and position.offset > (self.unsure or -1) then self.floor = position.offset end
end

function M.close(self)
  -- Not by the connection that waits for something new. What can't be done now, the next start does.
  self.server:close()
  local client <const> = self.options.list and self.server:get()
  if client then trim(self, client) end
  self.server:close()
end

return M
