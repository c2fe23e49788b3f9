-- Parts of this source: each is a lane that one file has at a time. Positions are stored by part, so their number must
-- not grow with every rotation: a new file gets the lane of the one that vanished longest ago.
--
--     part "1"   app.log (turn 1) ── gone ──→ app.log (turn 3)
--     part "2"              app.log (turn 2)
--
-- Vanished files are remembered for a while: they come again compressed, or as a copy.

local names <const> = require "connectors.file.rotated_names"

local M <const> = {}

local REMEMBERED <const> = 64

---@class connectors.file.lane
---@field part string
---@field position connectors.file.position? where the file was left that had it last
---@field stops connectors.file.position[] where some destination is already
---@field left integer which file vanished first
---@field is_known boolean? nothing of it is left to be looked for

---@class connectors.file.lanes
---@field private free table<string, connectors.file.lane> those whose file is not there, by part
---@field private files table<string, connectors.file.lane> the same, by device and inode
---@field private names table<string, table<connectors.file.lane, true>> and by name, without the folder
---@field private free_count integer
---@field private count integer
---@field private turn integer
---@field private settled table<string, connectors.file.position>
local Lanes <const> = {}
Lanes.__index = Lanes

-- The files that it speaks of.
local function keys_of(lane)
  local keys = { lane.position and names.key(lane.position.device, lane.position.inode) }
  for _, stop in ipairs(lane.stops) do keys[#keys + 1] = names.key(stop.device, stop.inode) end
  return keys
end

local function put(self, lane)
  self.free[lane.part] = lane
  self.free_count = self.free_count + 1
  if lane.position then
    local name = names.base(lane.position.path)
    self.names[name] = self.names[name] or {}
    self.names[name][lane] = true
  end
  for _, key in ipairs(keys_of(lane)) do self.files[key] = lane end
end

local function last_turn(lane)
  local turn = lane.position and lane.position.turn or 0
  for _, stop in ipairs(lane.stops) do turn = math.max(turn, stop.turn) end
  return turn
end

--- The lanes that there were when the source ended last.
---@param positions table<string, connectors.file.position>
---@param stops table<string, connectors.file.position[]>
---@return connectors.file.lanes
function M.new(positions, stops)
  local self = setmetatable({
    free = {}, files = {}, names = {}, free_count = 0, count = 0, turn = 0, settled = {},
  }, Lanes)
  local parts = {}
  for part in pairs(positions) do parts[part] = true end
  for part in pairs(stops) do parts[part] = true end
  for part in pairs(parts) do
    local lane = { part = part, position = positions[part], stops = stops[part] or {} }
    lane.left = last_turn(lane)
    put(self, lane)
    self.settled[part] = lane.position
    self.count = math.max(self.count, math.tointeger(tonumber(part)) or 0)
    self.turn = math.max(self.turn, lane.left)
  end
  return self
end

--- Those whose file is not there, the last that left in front.
---@return connectors.file.lane[]
function Lanes:vanished()
  local found = {}
  for _, lane in pairs(self.free) do found[#found + 1] = lane end
  table.sort(found, function(a, b) return a.left > b.left end)
  return found
end

--- Those whose file had this name, the last that left in front.
---@param name string without its folder
---@return connectors.file.lane[]
function Lanes:named(name)
  local found = {}
  for lane in pairs(self.names[name] or {}) do found[#found + 1] = lane end
  table.sort(found, function(a, b) return a.left > b.left end)
  return found
end

--- Whether no file has this lane.
---@param lane connectors.file.lane
---@return boolean
function Lanes:is_free(lane)
  return self.free[lane.part] == lane
end

--- The lane that a file of this device and inode had.
---@param device integer
---@param inode integer
---@return connectors.file.lane?
function Lanes:of_file(device, inode)
  return self.files[names.key(device, inode)]
end

--- A file has this lane now.
---@param lane connectors.file.lane
function Lanes:take(lane)
  self.free[lane.part] = nil
  self.free_count = self.free_count - 1
  if lane.position then
    local name = names.base(lane.position.path)
    self.names[name][lane] = nil
    if not next(self.names[name]) then self.names[name] = nil end
  end
  for _, key in ipairs(keys_of(lane)) do
    if self.files[key] == lane then self.files[key] = nil end
  end
end

local function is_settled(self, lane)
  local position, settled = lane.position, self.settled[lane.part]
  if not position or #lane.stops > 0 then return false end
  return settled ~= nil and settled.turn == position.turn and settled.offset >= position.offset
end

local function oldest(self)
  local found
  for _, lane in pairs(self.free) do
    if is_settled(self, lane) and (not found or lane.left < found.left) then found = lane end
  end
  return found
end

--- A lane for a file that was never seen.
---@return string part
---@return integer turn
function Lanes:fresh()
  self.turn = self.turn + 1
  local lane = self.free_count > REMEMBERED and oldest(self)
  if lane then
    self:take(lane)
    return lane.part, self.turn
  end
  self.count = self.count + 1
  return tostring(self.count), self.turn
end

--- The lane's file is gone; it may come again.
---@param part string
---@param position connectors.file.position
---@param is_known boolean? nothing of it is left to be looked for
function Lanes:leave(part, position, is_known)
  self.turn = self.turn + 1
  put(self, { part = part, position = position, stops = {}, left = self.turn, is_known = is_known })
end

--- Gives up the lanes of those that vanished before all that are remembered, and says which.
---@return string[] parts
function Lanes:forget()
  local parts = {}
  if self.free_count <= REMEMBERED then return parts end
  local gone = self:vanished()
  for i = REMEMBERED + 1, #gone do
    local lane = gone[i]
    if is_settled(self, lane) then
      self:take(lane)
      self.settled[lane.part], parts[#parts + 1] = nil, lane.part
    end
  end
  return parts
end

--- All destinations have what lies before this position.
---@param part string
---@param position connectors.file.position
function Lanes:settle(part, position)
  self.settled[part] = position
end

return M
