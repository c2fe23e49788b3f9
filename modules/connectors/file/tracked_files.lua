-- The files that are read, found by what one knows of them; and whose turn it is. They take turns in the order in which
-- something new was seen, each until it has nothing more: so what was written first comes first.

local names <const> = require "connectors.file.rotated_names"

local M <const> = {}

---@class connectors.file.known
---@field tails connectors.file.tail[]
---@field private files table<string, connectors.file.tail> by device and inode
---@field private paths table<string, connectors.file.tail>
---@field private names table<string, table<connectors.file.tail, true>> without their folders
---@field private queue connectors.file.tail[] those that may have something new
local Known <const> = {}
Known.__index = Known

--- None yet.
---@return connectors.file.known
function M.new()
  return setmetatable({ tails = {}, files = {}, paths = {}, names = {}, queue = {} }, Known)
end

local function enter(self, tail)
  local name = names.base(tail.path)
  self.paths[tail.path] = tail
  self.names[name] = self.names[name] or {}
  self.names[name][tail] = true
end

local function strike(self, tail)
  local name = names.base(tail.path)
  if self.paths[tail.path] == tail then self.paths[tail.path] = nil end
  self.names[name][tail] = nil
  if not next(self.names[name]) then self.names[name] = nil end
end

---@param tail connectors.file.tail
function Known:add(tail)
  self.tails[#self.tails + 1] = tail
  self.files[names.key(tail.device, tail.inode)] = tail
  enter(self, tail)
  self:touch(tail)
end

---@param tail connectors.file.tail
function Known:remove(tail)
  for i, other in ipairs(self.tails) do
    if other == tail then table.remove(self.tails, i) end
  end
  self.files[names.key(tail.device, tail.inode)] = nil
  strike(self, tail)
  tail.is_left = true
end

--- What was seen of one: its turn comes when that is something new.
---@param tail connectors.file.tail
---@param path string
---@param stat myco.io.stat
function Known:look(tail, path, stat)
  if path ~= tail.path or self.paths[path] ~= tail then
    strike(self, tail)
    tail.path = path
    enter(self, tail)
  end
  if tail:look(path, stat) then self:touch(tail) end
end

---@param device integer
---@param inode integer
---@return connectors.file.tail?
function Known:find(device, inode)
  return self.files[names.key(device, inode)]
end

--- Those of a name, in whatever folder.
---@param name string
---@return table<connectors.file.tail, true>
function Known:named(name)
  return self.names[name] or {}
end

---@param part string
---@return string?
function Known:path_of(part)
  for _, tail in ipairs(self.tails) do
    if tail.part == part then return tail.path end
  end
end

--- Bytes that nobody has read yet.
---@return integer
function Known:lag()
  local bytes = 0
  for _, tail in ipairs(self.tails) do bytes = bytes + tail:lag() end
  return bytes
end

function Known:close()
  for _, tail in ipairs(self.tails) do tail:close() end
end

-- ── Turns ──

--- There may be something new in it.
---@param tail connectors.file.tail
function Known:touch(tail)
  if tail.is_queued then return end
  tail.is_queued = true
  self.queue[#self.queue + 1] = tail
end

--- The same of a path that changed.
---@param path string
function Known:touch_path(path)
  if self.paths[path] then self:touch(self.paths[path]) end
end

--- Whose turn it is.
---@return connectors.file.tail?
function Known:first()
  while self.queue[1] and self.queue[1].is_left do self:done() end
  return self.queue[1]
end

--- That one has nothing more for now.
---@return connectors.file.tail
function Known:done()
  local tail = table.remove(self.queue, 1)
  tail.is_queued = false
  return tail
end

return M
