-- Messages of a stream as records, in the order of each partition. The stream knows how far we are, as it does of its
-- other readers: one that keeps what is unread keeps it for us, too.

local inside <const> = require "mycorrizal.connector.cluster_data"
local items <const> = require "mycorrizal.connector.record_encoding"
local loop <const> = require "mycorrizal.io.loop"
local task <const> = require "mycorrizal.task"

local M <const> = {}

local PAGE <const> = 1000
local WAIT <const> = "10s"
local LOOK_MS <const> = 1000 -- between two looks at how much there is

---@class connectors.stream.source
---@field private stream myco.stream
---@field private options table
---@field private context table
---@field private parts { number: integer, at: integer, ends: integer?, page: myco.kept[], taken: integer }[]
---@field private found { last: integer }[] what the partitions held,
---@field private looked_ms number when it looked last
---@field private last integer the place of the one that was read last
---@field private watching table<integer, myco.task> by partition: waits for its next message
---@field private wake fun()?
---@field private batch myco.record.batch
---@field private parser myco.record.parser
---@field private reader string our name there
---@field private floors table<integer, integer> by partition: what all destinations have, to be said
---@field private telling myco.task?

M.is_inside = true
M.reads = function(options) return "streams/" .. options.stream end
M.options = {
  stream = { type = "string", required = true, doc = "name of the stream to read" },
  here = inside.HERE,
  subject = { type = "string", doc = "field in which to store the message's subject" },
  time = { type = "string", doc = "field in which to store the time at which the message was published" },
}

-- Where a partition begins for us.
local function find_start(context, part, found)
  local position = context.positions[part]
  if not position then return context.start == "now" and found.last + 1 or found.first end
  if position.offset < found.first then
    local sentence = "%d messages of partition %s were deleted before they were read"
    context.log("warn", sentence:format(found.first - position.offset, part))
  end
  return math.max(position.offset, found.first)
end

function M.open(options, context)
  local stream, message, code = context.node.cytoplasm:stream(options.stream)
  if not stream then return nil, message, code end
  local found
  found, message, code = stream:look()
  if not found then return nil, message, code end
  local parts = {}
  for i, part in ipairs(found) do
    parts[i] = {
      number = part.partition, at = find_start(context, tostring(part.partition), part), page = {}, taken = 0,
      ends = context.once and part.last + 1 or nil,
    }
  end
  return {
    stream = stream, options = options, context = context, parts = parts, last = 0, watching = {}, floors = {},
    batch = context.engine:batch(), parser = assert(context.engine:parser "jsonl"),
    reader = ("workflow:%s:%s"):format(context.name, context.step), found = found, looked_ms = loop.now_ms(),
  }
end

-- Reports the positions in `floors` to the stream. Those that cannot be reported stay there for the next attempt.
local function tell(self)
  local unreported <const> = {}
  while next(self.floors) do
    local number, offset = next(self.floors)
    self.floors[number] = nil
    local done, message = self.stream:reached(self.reader, offset - 1, number)
    unreported[number] = not done and offset or nil
    if not done then
      self.context.log("warn", "cannot report the workflow's read position to the stream: " .. message)
    end
  end
  self.floors, self.telling = unreported, nil
end

-- ── Reading ──

local function more_of(self, message)
  local options <const> = self.options
  if not options.subject and not options.time then return nil end
  local more = {}
  if options.subject then more[options.subject] = message.subject end
  if options.time then
    local second <const> = os.date("!%Y-%m-%dT%H:%M:%S", message.time_ms // 1000)
    more[options.time] = ("%s.%03dZ"):format(second, message.time_ms % 1000)
  end
  return more
end

-- Where a batch of a partition has to end at the latest.
local function stop_of(self, part)
  local nearest = part.ends or math.maxinteger
  for _, stop in ipairs(self.context.stops[tostring(part.number)] or {}) do
    if stop.offset > part.at then nearest = math.min(nearest, stop.offset) end
  end
  return nearest
end

-- The next message of a partition; false: there is none now.
local function next_message(self, part)
  if part.taken == #part.page then
    local page, message, code = self.stream:read { partition = part.number, from = part.at, count = PAGE }
    if not page then return nil, message, code end
    part.page, part.taken = page, 0
    if not page[1] then part.at = math.max(part.at, page.next) end
  end
  return part.page[part.taken + 1] or false
end

-- What is there of one partition, as far as a batch goes; false: nothing.
-- The workflow reads again after an error, so an error must not leave `part.at` past a message that was not returned.
local function read_part(self, part)
  local lines, size, stop, from = {}, 0, stop_of(self, part), part.at
  while part.at < stop and size < self.context.batch_size do
    local found, message, code = next_message(self, part)
    -- Messages that were already taken are returned first. If the error persists, the next read reports it.
    if found == nil and not lines[1] then return nil, message, code end
    if not found or found.offset >= stop then break end
    lines[#lines + 1] = items.line(found.data, more_of(self, found)) .. "\n"
    size, part.at, part.taken = size + #lines[#lines], found.offset + 1, part.taken + 1
  end
  if not lines[1] then return false end
  self.batch:turn()
  self.batch:seek(0, 0)
  local done, message, code = self.batch:fill(table.concat(lines))
  if done then done, message, code = self.parser:parse(self.batch, true) end
  if done then return self.batch end
  part.at, part.page, part.taken = from, {}, 0
  return nil, message, code
end

-- Until some partition has a message.
local function wait(self)
  for _, part in ipairs(self.parts) do
    if not self.watching[part.number] then
      self.watching[part.number] = task.start(function()
        self.stream:read { partition = part.number, from = part.at, count = 1, wait = WAIT }
        self.watching[part.number] = nil
        if self.wake then self.wake() end
      end)
    end
  end
  task.await(function(callback)
    self.wake = function()
      self.wake = nil
      callback()
    end
    return true
  end)
end

local function look(self)
  if loop.now_ms() - self.looked_ms < LOOK_MS then return true end
  local found, message, code = self.stream:look()
  if not found then return nil, message, code end
  self.found, self.looked_ms = found, loop.now_ms()
  return true
end

function M.read(self)
  while true do
    local done, why, kind = look(self)
    if not done then return nil, why, kind end
    for _ = 1, #self.parts do
      self.last = self.last % #self.parts + 1
      local part <const> = self.parts[self.last]
      local batch, message, code = read_part(self, part)
      if batch == nil then return nil, message, code end
      if batch then return batch, tostring(part.number), { offset = part.at } end
    end
    if self.context.once then return nil end
    if next(self.floors) then self.telling = self.telling or task.start(tell, self) end
    wait(self)
  end
end

-- ── How far we are ──

function M.lag(self)
  local count = 0
  for i, part in ipairs(self.parts) do count = count + math.max(0, self.found[i].last + 1 - part.at) end
  return count
end

function M.settled(self, part, position)
  self.floors[math.tointeger(tonumber(part))] = position.offset
  self.telling = self.telling or task.start(tell, self)
end

function M.leaves(self)
  local sentence = "the workflow's read position remains stored in the stream %s. To remove it, run: pulse stream "
    .. "forget %s '%s'"
  return sentence:format(self.options.stream, self.options.stream, self.reader)
end

function M.close(self)
  if self.telling then self.telling:join() end
  for _, watching in pairs(self.watching) do watching:cancel() end
end

return M
