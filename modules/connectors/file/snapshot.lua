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

--- Pins the files of a log that has unidentified files, if all can be opened and are still where they were listed.
---@param tracked connectors.file.tracked_files
---@param family connectors.file.family
---@return table? guard releases the files when it is closed
function M.pin(tracked, family)
  local tails <const> = family.unidentified[1] and files_of(family)
  if not tails or file_tail.open_count + #tails > tracked.open_max then return nil end
  local function release()
    for _, tail in ipairs(tails) do
      tail.is_pinned = nil
      if not tail.turn or tail.is_dropped then tail:close() else tracked:release_idle(tail) end
    end
  end
  for _, tail in ipairs(tails) do
    tail.is_pinned = tail.descriptor ~= nil or tail:open_descriptor()
    if not tail.is_pinned then return release() end
  end
  for _, tail in ipairs(tails) do
    local stat <const> = file.stat(tail.file)
    if not (stat and stat.ino == tail.inode or tail.is_unmatched and tail.turn) then return release() end
  end
  return setmetatable({}, { __close = release })
end

return M
