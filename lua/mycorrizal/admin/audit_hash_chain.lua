-- The chain of hashes in a node's audit log: read, gone on with, and held against what was written. The node knows how
-- far it wrote; so that a cut is seen after a restart, too, the replicated log knows it as the document audit/ID,
-- {n =, hash =, start =}: a second later at most, and once a second however much is refused.

local core <const> = require "mycorrizal.core"
local json <const> = require "mycorrizal.json"
local lines <const> = require "mycorrizal.io.rotating_log"
local loop <const> = require "mycorrizal.io.loop"
local task <const> = require "mycorrizal.task"

local M <const> = { KEEP = 8 } -- files beside the one that is written

local FIRST <const> = ("0"):rep(64)
local AGREE_MS <const> = 1000
local SETTLE_S <const> = 5

---@class myco.audit.chain
---@field n integer of the last entry
---@field hash string of its line
---@field private start integer of the first entry that is kept
---@field private node myco.node
---@field private path string
---@field private file myco.lines
---@field private stop fun()?
---@field private compared boolean?
---@field private told string? why it is not agreed on
local Chain <const> = {}
Chain.__index = Chain

local function split(line)
  local hash, text = line:match("^(%x+) (.*)$")
  if not hash or core.digest(text) ~= hash then return nil end
  return hash, json.decode(text)
end

--- All entries, the oldest first: function(entry, hash), entry nil for a line that is damaged. It may yield.
---@param path string
---@param each fun(entry: table?, hash: string?, place: string)
function M.read(path, each)
  for _, name in ipairs(lines.files(path, M.KEEP)) do
    local number = 0
    for line in io.lines(name) do
      number = number + 1
      local hash, entry = split(line)
      each(entry, hash, ("%s, line %d"):format(name, number))
    end
  end
end

-- The last one that is there: the chain goes on from it.
local function last_of(path)
  for _, name in ipairs({ path, path .. ".1" }) do
    local line = lines.last(name)
    if line then
      local hash, entry = split(line)
      if entry then return hash, entry.n end
      core.report(("the end of the audit log is corrupt (%s); check it with `pulse audit --verify`"):format(name))
      break
    end
  end
  return FIRST, 0
end

-- The number of the first one that is there.
local function first_of(path)
  for _, name in ipairs(lines.files(path, M.KEEP)) do
    local file <close> = io.open(name, "rb")
    local _, entry = split(file and file:read("l") or "")
    if entry then return entry.n end
  end
end

local function has(path, hash)
  local files = lines.files(path, M.KEEP)
  for at = #files, 1, -1 do
    local file <close> = io.open(files[at], "rb")
    if file and file:read("a"):find(hash .. " ", 1, true) then return true end
  end
  return false
end

-- ── What the cluster knows ──

-- Of the run before. What is missing now stays missing: the chain goes on from what was there.
local function compare(self, known)
  if known.start < self.start and #lines.files(self.path, M.KEEP) <= M.KEEP then self.start = known.start end
  if has(self.path, known.hash) then return end
  core.report(("the audit log was truncated while this node was stopped: it had %d entries before the "
    .. "stop"):format(known.n))
  self.n, self.hash = math.max(self.n, known.n), known.hash
end

-- Those of nodes that are gone for ever go, too.
local function forget_others(self, access)
  local there = {}
  for _, member in ipairs(self.node:inspect "members" or {}) do there["audit/" .. member.id] = true end
  for name in pairs(access:notes "audit/") do
    if not there[name] then access:note(name, nil) end
  end
end

local function agree(self)
  local access, name = self.node.access, "audit/" .. self.node.id
  if not access:is_known() then return self:agree_soon() end
  local known = access:notes("audit/")[name]
  if known and not self.compared then compare(self, known) end
  self.compared = true
  if self.n == 0 or known and known.hash == self.hash and known.start == self.start then return end
  local version, message = access:note(name, { n = self.n, hash = self.hash, start = self.start })
  if version then
    self.told = nil
    return forget_others(self, access)
  end
  if message ~= self.told then core.report("cannot record the audit log's latest hash in the cluster: " .. message) end
  self.told = message
  self:agree_soon()
end

--- Within a second, unless it was asked for already.
function Chain:agree_soon()
  if self.stop or self.closed then return end
  self.stop = loop.after(AGREE_MS, function()
    self.stop = nil
    if not self.closed then task.start(agree, self) end
  end)
end

-- ── Going on ──

--- An entry was added.
---@param n integer
---@param hash string
function Chain:grew(n, hash)
  self.n, self.hash = n, hash
  self:agree_soon()
end

--- The chain of a log that is open.
---@param node myco.node
---@param path string
---@param file myco.lines
---@return myco.audit.chain
function M.new(node, path, file)
  local self = setmetatable({ node = node, path = path, file = file }, Chain)
  self.hash, self.n = last_of(path)
  self.start = first_of(path) or self.n + 1
  file:on_turn(function() self.start = first_of(path) or self.n + 1 end)
  self:agree_soon()
  return self
end

function Chain:close()
  self.closed = true
  if self.stop then self.stop() end
end

--- A request is answered before its entry is in the file: who reads that waits for it first. False: the disk is slow.
---@return boolean
function Chain:settle()
  local end_ms <const> = loop.now_ms() + SETTLE_S * 1000
  while not self.file:is_idle() and loop.now_ms() < end_ms do task.sleep "10ms" end
  return self.file:is_idle()
end

--- Whether all that was written is there, unchanged: how many entries, and the last hash; or nil and where it is
--- broken.
---@return { entries: integer, hash: string }?
---@return string? message
---@return string? code
function Chain:verify()
  if not self:settle() then
    return nil, ("cannot verify the audit log: the newest entries were not "
      .. "written to disk within %d s; retry later"):format(SETTLE_S), "ETIMEDOUT"
  end
  local n, newest, start = self.n, self.hash, self.start
  local count, last, broken, ends = 0, nil, nil, n == 0
  M.read(self.path, function(entry, hash, place)
    if broken then return end
    if not entry then
      broken = place .. ": the audit entry was modified"
    elseif not last and entry.n ~= start then
      broken = ("%s: the start of the audit log is missing: it begins at entry "
        .. "%d, but should begin at entry %d"):format(place, entry.n, start)
    elseif last and entry.previous ~= last then
      broken = place .. ": the preceding audit entry is missing"
    end
    count, last, ends = count + 1, hash, ends or hash == newest
  end)
  if not broken and not ends then
    broken = ("the end of the audit log is missing: %d entries were written, but the log has fewer"):format(n)
  end
  if broken then return nil, broken, "ECORRUPT" end
  return { entries = count, hash = last or FIRST }
end

return M
