-- Assigns each file of a source to a slot, which is a key ("part") under which a position is stored. To keep their
-- number from growing with every rotation, a new file reuses the slot of the file that vanished longest ago.
--
--     part "1"   app.log (turn 1) ── gone ──→ app.log (turn 3)
--     part "2"              app.log (turn 2)
--
-- The positions of vanished files are retained for a while, because the files may reappear compressed or as a copy.

local listing_failures <const> = require "connectors.file.listing_failures"
local loop <const> = require "mycorrizal.io.loop"
local rotated_names <const> = require "connectors.file.rotated_names"

local M <const> = {}

local RETIRED_SLOTS_KEPT <const> = 64
local FILE_TIME_LAG_SECONDS <const> = 0.02 -- File times can lag behind the wall clock by this much.

---@class connectors.file.slot
---@field part string
---@field position connectors.file.position identifies the file that last used the slot
---@field from_start boolean? read the file from its start, because some destinations have none of its records
---@field has_stops boolean? a destination has stored a later position for this slot than the others
---@field origin string? the real path of the log that the file belongs to
---@field file string? the real path that the file had last
---@field is_stale boolean? the file's content is known to have changed
---@field deferrals integer? how often the file's first read was deferred until the next scan
---@field is_retired boolean? the source has given up looking for the file, so the slot may be reused

---@class connectors.file.slots
---@field free table<string, connectors.file.slot> the slots whose file is missing, by part
---@field horizon number a Unix time; files without a stored position that were modified after it have never been read
---@field private by_file table<string, connectors.file.slot> the free slots, by device and inode
---@field private retired table<integer, connectors.file.slot> the slots that may be reused, as a queue, oldest first
---@field private retired_first integer the index of the oldest entry of `retired`
---@field private retired_last integer the index of the newest entry of `retired`
---@field private count integer the highest number used as a position key so far
---@field private turn integer the highest sequence number that a file has received
---@field private acked table<string, connectors.file.position> the position that all destinations have, by part
local Slots <const> = {}
Slots.__index = Slots

local function slot_file_key(slot) return rotated_names.file_key(slot.position.device, slot.position.inode) end

local function add_free_slot(self, slot)
  local other_slot <const> = self.by_file[slot_file_key(slot)]
  self.free[slot.part] = slot
  if not other_slot or other_slot.position.turn < slot.position.turn then self.by_file[slot_file_key(slot)] = slot end
end

-- Returns the time after which a file with no stored position counts as new. Estimates that time if none is stored.
local function find_new_file_cutoff_time(slots)
  local stored_unread_after, latest_mtime
  for _, slot in pairs(slots) do
    local position <const> = slot.position
    if position.horizon then stored_unread_after = math.max(stored_unread_after or 0, position.horizon) end
    latest_mtime = math.max(latest_mtime or 0, position.changed)
  end
  return stored_unread_after or latest_mtime or loop.wall_ms() / 1000 - FILE_TIME_LAG_SECONDS
end

--- Restores the slots from the stored positions. `stops` has the later positions that only some destinations stored.
---@param positions table<string, connectors.file.position>
---@param stops table<string, connectors.file.position[]>
---@return connectors.file.slots
function M.new(positions, stops)
  local self = setmetatable({
    free = {}, by_file = {}, retired = {}, retired_first = 1, retired_last = 0, count = 0, turn = 0, acked = {},
  }, Slots)
  local position_keys = {}
  for part in pairs(positions) do position_keys[part] = true end
  for part in pairs(stops) do position_keys[part] = true end
  position_keys[listing_failures.PART] = nil
  for part in pairs(position_keys) do
    local slot <const> = { part = part, position = positions[part], has_stops = stops[part] ~= nil }
    for _, stop in ipairs(stops[part] or {}) do
      if not slot.position or stop.turn > slot.position.turn then slot.position, slot.from_start = stop, true end
    end
    if slot.position then
      add_free_slot(self, slot)
      self.turn = math.max(self.turn, slot.position.turn)
    end
    self.acked[part] = positions[part]
    self.count = math.max(self.count, math.tointeger(tonumber(part)) or 0)
  end
  self.horizon = find_new_file_cutoff_time(self.free)
  return self
end

---@param slot connectors.file.slot
---@return boolean
function Slots:is_free(slot)
  return self.free[slot.part] == slot
end

--- Returns the unused position slot that last belonged to the file with this `key` (device and inode), or nil.
---@param key string
---@return connectors.file.slot?
function Slots:find_by_file(key)
  return self.by_file[key]
end

--- Marks a slot as used by a file.
---@param slot connectors.file.slot
function Slots:mark_in_use(slot)
  self.free[slot.part] = nil
  if self.by_file[slot_file_key(slot)] == slot then self.by_file[slot_file_key(slot)] = nil end
end

local function is_acknowledged(self, slot)
  local position, acked = slot.position, self.acked[slot.part]
  if position.offset == 0 then return true end
  return acked ~= nil and acked.turn == position.turn and acked.offset >= position.offset
end

--- Records that the source has stopped looking for a slot's file. This allows the slot to be reused or evicted.
---@param slot connectors.file.slot
function Slots:mark_reusable(slot)
  slot.is_retired = true
  if slot.has_stops then return end -- No reuse: a destination's later position would hide a new file's first batch.
  self.retired_last = self.retired_last + 1
  self.retired[self.retired_last] = slot
end

-- Reuses the oldest retired position slot. Returns nil if only RETIRED_SLOTS_KEPT remain, or if a destination has not
-- yet stored all records of the slot's former file.
local function take_reusable_slot(self)
  while self.retired_last - self.retired_first >= RETIRED_SLOTS_KEPT do
    local slot <const> = self.retired[self.retired_first]
    local is_free <const> = self:is_free(slot)
    if is_free and not is_acknowledged(self, slot) then return nil end
    self.retired[self.retired_first], self.retired_first = nil, self.retired_first + 1
    if is_free then
      self:mark_in_use(slot)
      self.horizon = math.max(self.horizon, math.min(slot.position.changed or 0, loop.wall_ms() / 1000))
      return slot
    end
  end
end

--- Returns the key under which to store a new file's position, and the file's sequence number.
---@return string part
---@return integer turn
function Slots:allocate()
  self.turn = self.turn + 1
  local slot <const> = take_reusable_slot(self)
  if slot then return slot.part, self.turn end
  self.count = self.count + 1
  return tostring(self.count), self.turn
end

--- Frees a slot (a key for storing a position) whose file is gone. Keeps the position, because the file may reappear.
---@param part string
---@param position connectors.file.position
---@return connectors.file.slot
function Slots:release(part, position)
  local slot <const> = { part = part, position = position }
  add_free_slot(self, slot)
  return slot
end

--- Forgets all but the newest RETIRED_SLOTS_KEPT vanished files, and returns the keys of the positions to delete.
---@return string[] parts
function Slots:evict_retired()
  local position_keys = {}
  for slot in take_reusable_slot, self do self.acked[slot.part], position_keys[#position_keys + 1] = nil, slot.part end
  return position_keys
end

--- Records that all destinations have the records before this position.
---@param part string
---@param position connectors.file.position
function Slots:acknowledge(part, position)
  self.acked[part] = position
end

return M
