-- Checks that a scan has seen one consistent state of a log's files. Normally, none of them may be renamed before the
-- scan has compared their content. If that takes longer than the time between rotations, no scan would ever succeed,
-- so a repeated scan opens ("pins") the files as soon as it has listed them. Later renames then do not affect it.

local file <const> = require "mycorrizal.io.file"
local file_tail <const> = require "connectors.file.tail"

local M <const> = {}

local function files_of(family)
  local tails <const> = {}
  for _, list in ipairs { family.unidentified, family.tails } do
    for _, tail in ipairs(list) do
      if not tail.is_dropped and not tail:is_deleted() then tails[#tails + 1] = tail end
    end
  end
  return tails
end

local function is_as_listed(tail)
  if tail.is_unmatched and tail.turn and tail.descriptor then return true end
  local stat, code, _
  if tail.is_pinned then stat = file.stat_open(tail.descriptor) else stat, _, code = file.stat(tail.file) end
  return code == "EDENIED" or stat ~= nil and stat.ino == tail.inode and stat.size >= tail.size
end

--- Returns whether none of a log's files was truncated, or renamed without being pinned, since they were listed.
---@param family connectors.file.family
---@return boolean
function M.is_valid(family)
  for _, tail in ipairs(files_of(family)) do
    if not is_as_listed(tail) then return false end
    if tail.file == family.origin and tail.offset > 0 and tail:open() and not tail:is_intact() then
      tail.is_stale = true
      return false
    end
  end
  return true
end

---@class connectors.file.pins The files that one scan holds open. Closing it releases them.
---@field private tracked connectors.file.tracked_files
---@field private tails table<connectors.file.tail, true>
local Pins <const> = {}
Pins.__index = Pins

---@param tracked connectors.file.tracked_files
---@return connectors.file.pins
function M.new_pins(tracked) return setmetatable({ tracked = tracked, tails = {} }, Pins) end

--- Holds a file open. Fails if too many files are open, and with ENOTFOUND if the file has moved since it was listed.
---@param tail connectors.file.tail
---@return true?
---@return string? code
function Pins:add(tail)
  if not tail.descriptor then
    if file_tail.open_count >= self.tracked.open_max then return nil end
    local is_open <const>, _, code = tail:open_descriptor()
    if not is_open then return nil, code end
  end
  tail.is_pinned, self.tails[tail] = true, true
  return true
end

---@param tail connectors.file.tail
function Pins:release(tail)
  if not self.tails[tail] then return end
  tail.is_pinned, self.tails[tail] = nil, nil
  if not tail.turn or tail.is_dropped then tail:close() else self.tracked:release_idle(tail) end
end

function Pins:__close()
  for tail in pairs(self.tails) do self:release(tail) end
end

--- Returns whether a file's path still leads to it.
---@param tail connectors.file.tail
---@return boolean
function M.is_in_place(tail)
  local stat <const> = file.stat(tail.file)
  return stat ~= nil and stat.ino == tail.inode
end

--- Pins all files of a log if they are still where they were listed, and otherwise none.
---@param family connectors.file.family
---@param is_complete boolean no file vanished while the directory was being listed
function Pins:add_all_or_none(family, is_complete)
  local tails <const> = files_of(family)
  for _, tail in ipairs(tails) do is_complete = is_complete and self:add(tail) == true end
  for _, tail in ipairs(tails) do
    is_complete = is_complete and (tail.is_unmatched and tail.turn ~= nil or M.is_in_place(tail))
  end
  for _, tail in ipairs(is_complete and {} or tails) do self:release(tail) end
end

return M
