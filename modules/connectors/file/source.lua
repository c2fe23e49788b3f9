-- Files as a source, read as they grow.

local confinement <const> = require "mycorrizal.connector.confinement"
local form <const> = require "mycorrizal.connector.format_detection"
local finder <const> = require "connectors.file.discovery"
local known <const> = require "connectors.file.tracked_files"
local loop <const> = require "mycorrizal.io.loop"
local record <const> = require "mycorrizal.record"
local watch <const> = require "mycorrizal.io.directory_watch"

local M <const> = {}

local LAST_LINE_MS <const> = 1000 -- a last line without an end is whole when nothing came for so long
local LOOK_SHARE <const> = 10     -- looking at names takes at most this part of the time,
local LOOK_MS <const> = 1000      -- and waits no longer than so;
local QUIET_SHARE <const> = 50    -- where nothing is known to have happened, this part

---@class connectors.file.source
---@field private context table
---@field private known connectors.file.known
---@field private finder connectors.file.finder
---@field private said table options that say what the files are
---@field private before myco.record.found? what the last new file was
---@field private batch table
---@field private watch myco.io.watch
---@field private is_listed boolean names have to be looked at
---@field private look_ms number when that may be next
---@field private quiet_ms number and without a reason
---@field private path string of what was read last

local function look(self)
  local began = loop.now_ms()
  self.finder:look()
  local now_ms = loop.now_ms()
  self.is_listed, self.look_ms = false, now_ms + math.min(LOOK_MS, LOOK_SHARE * (now_ms - began))
  self.quiet_ms = now_ms + QUIET_SHARE * (now_ms - began)
end

local function notice(self, changed, listed, ticked)
  for path in pairs(changed) do self.known:touch_path(path) end
  self.is_listed = self.is_listed or listed
  if self.is_listed and loop.now_ms() >= self.look_ms or ticked and loop.now_ms() >= self.quiet_ms then look(self) end
end

function M.open(options, context)
  local said = form.said(options)
  local sniff, message, code = record.sniff { options = said }
  if not sniff then return nil, message, code end
  local patterns, watching, files = {}, watch.new(), known.new()
  for i, pattern in ipairs(options.path) do
    patterns[i] = pattern:sub(1, 1) == "/" and pattern or context.base .. "/" .. pattern
  end
  local self = {
    context = context, said = said, batch = context.engine:batch(), watch = watching, look_ms = 0,
    patterns = table.concat(options.path, " or "), known = files,
    finder = finder.new(files, patterns, options.record_max, context, watching),
  }
  self.finder.sheet = options.sheet
  self.finder.confinement = confinement.new(patterns, options.follow_links, context)
  look(self)
  return self
end

function M.waits_for(self)
  if self.known.tails[1] or self.finder.held > 0 then return nil end
  return "a file that matches " .. self.patterns
end

-- Whether nothing is going to follow what is there.
local function is_last(self, tail)
  return (self.context.once or tail.is_away or tail.is_packed) and loop.wall_ms() - tail.changed * 1000 > LAST_LINE_MS
end

-- Last lines without an end that have waited long enough; whether others go on waiting.
local function touch_rests(self)
  local waits = false
  for _, tail in ipairs(self.known.tails) do
    if tail.has_rest and is_last(self, tail) then
      self.known:touch(tail)
    elseif tail.has_rest and self.context.once then
      waits = true
    end
  end
  return waits
end

-- A file that can't be opened: rotation took it meanwhile, or it may not be read.
local function on_closed(self, tail, message, code)
  self.finder:rest(self.known:done())
  if code == "ENOTFOUND" then return look(self) end
  if self.context.once then return nil, message, code end
  if not tail.is_refused then self.context.log("warn", message .. "; skipping the file until it becomes readable") end
  tail.is_refused = true
end

local function on_emptied(self, tail)
  self.finder:rest(self.known:done())
  self.finder:emptied(tail)
  look(self)
  self.known:touch(tail)
end

-- A record that failed before it was one.
local function failed(self, about)
  local reason = about.reason
  about.reason = nil
  local batch = self.context.engine:rows { about }
  batch:fail(1, reason)
  return batch
end

local function said_of(self, tail)
  return tail.kind == "xlsx" and { format = "jsonl", encoding = "utf-8" } or self.said -- as workbook.lua gives it
end

-- What it is; nil without a message: there is too little yet.
local function find_out(self, tail)
  if tail.found then return tail.found end
  local function read(size, offset) return tail:bytes(size, offset) end
  local found, message, code = form.find_out(
    tail.path, read, said_of(self, tail), self.before, is_last(self, tail), self.context.once)
  if not found then return nil, message, code end
  if not self.before or self.before.says ~= found.says then
    self.context.log("info", ("%s: %s"):format(tail.path, found.says))
  end
  self.before = found
  tail:begin(found)
  return found
end

-- A parser for what it is.
local function prepare(self, tail)
  if tail.parser then return tail.parser end
  local found, message, code = find_out(self, tail)
  if not found then return nil, message, code end
  tail.parser, message, code = self.context.engine:parser(found.format, found.options)
  return tail.parser, message, code
end

-- Where the next batch has to end at the latest: some destination has what comes before that.
local function stop_of(self, tail)
  local nearest
  for _, stop in ipairs(self.context.stops[tail.part] or {}) do
    if stop.turn == tail.turn and stop.offset > tail.offset then
      nearest = math.min(nearest or stop.offset, stop.offset)
    end
  end
  return nearest
end

-- "records", "end", "emptied" or "failed" as of a tail; nil, message, code.
local function read_one(self, tail)
  local last = is_last(self, tail)
  local parser, message, code = prepare(self, tail)
  if not parser and message then return nil, message, code end
  if not parser then
    local got, about
    if tail.is_packed then got, about = tail:refuse(last) end
    if got then return got, about end
    tail.has_rest = tail.size > 0 and not last
    return "end"
  end
  self.batch:encoding(tail.found.encoding)
  self.batch:name(tail.path)
  local got, what, which = tail:read(self.batch, parser, self.context.batch_size, last, stop_of(self, tail))
  tail.found.encoding = self.batch:encoding() -- ASCII shows what it is with its first other letter
  return got, what, which
end

-- Reads on in the first file that has something: whose records these are, and the records; nil when none has.
local function read_first(self)
  for tail in self.known.first, self.known do
    if tail.is_skipped then
      tail.is_skipped = false
      self.batch:seek(tail.offset, 0)
      return tail, self.batch
    end
    local ok, message, code = tail:open()
    local got
    if ok then got, message, code = read_one(self, tail) end
    if got == "records" then return tail, self.batch end
    if got == "failed" then return tail, failed(self, message) end
    if got == "end" then
      self.finder:rest(self.known:done())
    elseif got == "emptied" then
      on_emptied(self, tail)
    elseif ok then
      return nil, message, code
    else
      local _, why, which = on_closed(self, tail, message, code)
      if why then return nil, why, which end
    end
  end
end

function M.at_hand(self)
  notice(self, self.watch:take())
  local tail, message, code = read_first(self)
  if tail then return message, tail.part, tail:position() end
  return nil, message, code
end

function M.read(self)
  while true do
    local batch, part, to = M.at_hand(self)
    if batch or part then return batch, part, to end
    local waits = touch_rests(self)
    if self.context.once and not waits and self.finder.held == 0 and not self.known:first() then return nil end
    if not self.known:first() then
      self.watch:wait(self.is_listed and math.max(1, self.look_ms - loop.now_ms()) or nil)
    end
  end
end

--- Files that were written to since then are read, from their start on.
function M.since(options, context, time_ms)
  local self, message, code = M.open(options, context)
  if not self then return nil, message, code end
  local positions = {}
  for _, tail in ipairs(self.known.tails) do
    if tail.changed * 1000 < time_ms then positions[tail.part] = tail:position() end
  end
  M.close(self)
  return positions
end

function M.settled(self, part, position)
  self.finder.lanes:settle(part, position)
end

function M.gone(self)
  return self.finder.lanes:forget()
end

--- The file that has this part now, as people call it.
function M.place(self, part)
  local path, base = self.known:path_of(part) or part, self.context.base .. "/"
  return path:sub(1, #base) == base and path:sub(#base + 1) or path
end

function M.before(a, b)
  if a.turn ~= b.turn then return a.turn < b.turn end
  return a.offset < b.offset
end

function M.lag(self)
  return self.known:lag()
end

function M.close(self)
  self.watch:close()
  self.known:close()
end

return M
