-- Which files there are, and which of them is which: after each change in their folders names are looked at anew.
--
--     a file that is known (device, inode)       its name may be a new one
--     that a position belongs to                 is read on from there
--     a copy of one that was emptied since       is read on from there, too (copytruncate, compressing)
--     a copy of one that is still there          waits: that one is likely to be emptied next
--     all else                                   begins

local lanes <const> = require "connectors.file.position_slots"
local listing <const> = require "connectors.file.listing"
local loop <const> = require "mycorrizal.io.loop"
local names <const> = require "connectors.file.rotated_names"
local packed <const> = require "connectors.file.compressed_tail"
local tail <const> = require "connectors.file.tail"

local M <const> = {}

local OPEN_MAX <const> = 256    -- files; open ones stay readable when they are deleted
local ALIKE_MAX <const> = 16    -- files of one name in other folders that are compared with a new one
local FORGET_MS <const> = 60000 -- a rotated file is kept open for those who still write to it
local COPIED_MS <const> = 5000  -- a copy that is silent for so long, and whose original is whole, is a file of its own

---@class connectors.file.finder
---@field lanes connectors.file.lanes
---@field held integer files that wait for what comes of their originals
---@field private known connectors.file.known
---@field private patterns string[]
---@field private record_max integer
---@field confinement myco.confinement
---@field sheet string? of workbooks
---@field private watch myco.io.watch
---@field private at_end boolean files that are there already begin at their end
---@field private log fun(level: string, sentence: string)
local Finder <const> = {}
Finder.__index = Finder

---@param known connectors.file.known what it finds
---@param patterns string[] absolute
---@param record_max integer bytes
---@param context table of the connector
---@param watch myco.io.watch
---@return connectors.file.finder
function M.new(known, patterns, record_max, context, watch)
  return setmetatable({
    known = known, patterns = patterns, watch = watch, held = 0, log = context.log, at_end = context.start == "now",
    record_max = record_max, lanes = lanes.new(context.positions, context.stops),
  }, Finder)
end

-- ── Who is who ──

local function new_tail(self, listed)
  local path, stat = listed.path, listed.stat
  local kind = names.packing(path)
  local made = kind and packed.new(path, stat, kind) or tail.new(path, stat)
  made.record_max, made.sheet, made.confinement = self.record_max, self.sheet, self.confinement
  return made
end

local function add(self, found, part, turn)
  found.part, found.turn = part, turn
  self.known:add(found)
  if #self.known.tails <= OPEN_MAX then found:open() else found:close() end
  return true
end

-- It was there when this source ended last.
local function recall_file(self, found)
  local lane = self.lanes:of_file(found.device, found.inode)
  local position = lane and lane.position
  if position and found:resume(position) then
    self.lanes:take(lane)
    return add(self, found, lane.part, position.turn)
  end
  for _, stop in ipairs(lane and lane.stops or {}) do
    -- One destination has some of it already, another has nothing.
    if found:resume(stop) then
      self.lanes:take(lane)
      found:rewind()
      return add(self, found, lane.part, stop.turn)
    end
  end
  return false
end

-- It has what another file had that is gone now.
local function recall_content(self, found)
  for _, name in ipairs(names.originals(names.base(found.path))) do
    for _, lane in ipairs(self.lanes:named(name)) do
      local position = lane.position
      if position.offset > 0 and found:resume(position) then
        self.lanes:take(lane)
        return add(self, found, lane.part, position.turn)
      end
    end
  end
  return false
end

-- Files that are read, and that this one may be a copy of: of one of their names, and most likely from the same folder.
local function originals(self, found)
  local likely, folder = {}, names.folder(found.path)
  for _, name in ipairs(names.originals(names.base(found.path))) do
    local count = 0
    for other in pairs(self.known:named(name)) do
      count = count + 1
      if count <= ALIKE_MAX or names.folder(other.path) == folder then likely[#likely + 1] = other end
    end
  end
  return likely
end

local function silent_ms(found)
  return loop.wall_ms() - found.changed * 1000
end

-- Whether it has to wait, since its original may be emptied or deleted next.
local function is_copying(self, found)
  for _, other in ipairs(originals(self, found)) do
    if other:is_deleted() then
      if other.offset > 0 and found:resume(other:position()) then self:leave(other) end
    elseif (found.is_packed or silent_ms(found) < COPIED_MS) and other:begins_like(found) then
      return true
    elseif not other:is_whole() then
      self:emptied(other) -- since somebody looked
    end
    self.known:touch(other) -- what comes late there is read before this one
  end
  return false
end

local function identify(self, found)
  if is_copying(self, found) then
    if found.size > 0 and not found.is_packed then self.held = self.held + 1 end
    return found:close()
  end
  if recall_content(self, found) then return end
  local part, turn = self.lanes:fresh()
  add(self, found, part, turn)
  if self.at_end then
    found:skip()
    found.is_skipped = true -- so its position is to be stored without any record
  end
end

-- The oldest first; of two that are as old the one that was rotated.
local function is_older(a, b)
  if a.changed ~= b.changed then return a.changed < b.changed end
  return a.path > b.path
end

-- Those that were there before go on; the others are returned, the oldest first.
local function recall(self, strangers)
  local others, rest = {}, {}
  table.sort(strangers, is_older)
  for _, found in ipairs(strangers) do
    if not recall_file(self, found) then others[#others + 1] = found end
  end
  for _, found in ipairs(others) do
    if not recall_content(self, found) then rest[#rest + 1] = found end
  end
  return rest
end

-- A file that rotation took out of the patterns is looked for beside the place where it was. With it come those that
-- were written and rotated since, and that nobody has seen.
local function look_beside(self, path, since, seen)
  local strangers = {}
  for _, listed in ipairs(listing.beside(path, self.confinement)) do
    local device, inode = listed.stat.dev, listed.stat.ino
    if not seen[names.key(device, inode)] and not self.known:find(device, inode) then
      strangers[#strangers + 1] = new_tail(self, listed)
    end
  end
  for _, found in ipairs(recall(self, strangers)) do
    if found.changed > since and names.is_generation(names.base(found.path), names.base(path)) then
      self.log("info", ("%s was rotated before the workflow read it; reading the rotated file now"):format(found.path))
      identify(self, found)
    else
      found:close()
    end
  end
end

local function look_for_vanished(self, seen)
  for _, lane in ipairs(self.lanes:vanished()) do
    if lane.position and not lane.is_known then
      local position <const> = lane.position
      lane.is_known = true
      look_beside(self, position.path, position.changed, seen)
      if self.lanes:is_free(lane) and position.size > position.offset then
        self.log("warn", ("%s no longer exists, and at least %d bytes of it were never read"):format(
          position.path, position.size - position.offset))
      end
    end
  end
end

-- ── Looking ──

--- A file has other content than before: it begins anew, and what it had may lie in a copy.
---@param emptied connectors.file.tail
function Finder:emptied(emptied)
  if emptied.offset > 0 then
    self.lanes:leave(emptied.part, emptied:position())
    emptied.part, emptied.turn = self.lanes:fresh()
  end
  emptied:rewind()
end

--- Nobody reads this file any more.
---@param gone connectors.file.tail
---@param is_known boolean? it still lies where it was rotated to, and has nothing new
function Finder:leave(gone, is_known)
  gone:close()
  self.known:remove(gone)
  self.lanes:leave(gone.part, gone:position(), is_known)
end

-- A known file that is not under the patterns any more; whether it just left them.
local function look_away(self, known)
  local is_open, is_changed = known:look_open()
  if not is_open then return self:leave(known) end
  if is_changed then self.known:touch(known) end
  if known.is_away and not known.is_queued and silent_ms(known) > FORGET_MS then return self:leave(known, true) end
  local is_moved = not known.is_away
  known.is_away = true
  return is_moved
end

-- Looks at those that are known. Returns the others, and those that left the patterns.
local function look_at(self, listed, seen)
  local strangers, moved = {}, {}
  for _, each in ipairs(listed) do
    local known = self.known:find(each.stat.dev, each.stat.ino)
    if known then
      self.known:look(known, each.path, each.stat)
      known.is_away = false
    else
      strangers[#strangers + 1] = new_tail(self, each)
    end
  end
  for i = #self.known.tails, 1, -1 do
    local known = self.known.tails[i]
    if not seen[names.key(known.device, known.inode)] and look_away(self, known) then moved[#moved + 1] = known end
  end
  return strangers, moved
end

--- Looks anew which files there are.
function Finder:look()
  local listed, seen = listing.under(self.patterns, self.watch, self.confinement)
  local strangers, moved = look_at(self, listed, seen)
  self.held = 0
  strangers = recall(self, strangers)
  for _, known in ipairs(moved) do look_beside(self, known.path, known.changed, seen) end
  look_for_vanished(self, seen)
  for _, stranger in ipairs(strangers) do identify(self, stranger) end
  look_for_vanished(self, seen) -- one may have shown that it was emptied
  self.at_end = false
end

--- A file has nothing more for now: one of very many is not kept open.
---@param read connectors.file.tail
function Finder:rest(read)
  if #self.known.tails > OPEN_MAX then read:close() end
end

return M
