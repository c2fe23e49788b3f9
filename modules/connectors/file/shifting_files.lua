-- Lists the rotated files of a log while rotations rename them: app.log.1 to app.log.2, and so on. These files only
-- move to higher numbers, so a walk up the numbers meets each of them, however many rotations occur meanwhile.

local file <const> = require "mycorrizal.io.file"
local rotated_names <const> = require "connectors.file.rotated_names"

local M <const> = {}

local RELISTINGS_MAX <const> = 8 -- how often the walk continues because files have moved beyond its end

-- Returns the text before and after the number, and the highest number, if the paths differ in nothing else.
local function find_numbering(paths)
  local prefix, suffix, highest = nil, nil, 0
  for _, path in ipairs(paths) do
    local before <const>, number, after = path:match "^(.*%D)([1-9]%d?%d?%d?)([^%d/]*)$"
    prefix, suffix = prefix or before, suffix or after
    if not before or before ~= prefix or after ~= suffix or rotated_names.uncompressed_name(path) ~= path then
      return nil
    end
    highest = math.max(highest, tonumber(number))
  end
  return prefix, suffix, highest
end

-- Lists a log's rotated files again. Returns nil if that fails.
local function list_again(directory, log_name)
  local paths <const>, has_failed = {}, false
  for name in file.entries(directory .. "/", function() has_failed = true end) do
    if rotated_names.relation(name, log_name) then paths[#paths + 1] = directory .. "/" .. name end
  end
  return not has_failed and paths or nil
end

--- Returns whether rotated files are uncompressed, and have names that differ only in a number.
---@param paths string[]
---@return boolean
function M.are_numbered(paths) return find_numbering(paths) ~= nil end

--- Visits each number in turn. Returns true if no file can have been missed. That includes a check that higher numbers
--- are older, because some loggers rename their files in the other direction.
---@param paths string[] the log's rotated files; see are_numbered()
---@param log_name string
---@param visit fun(path: string): number? returns the modification time of a file that it has not seen before
---@return boolean
function M.walk(paths, log_name, visit)
  local prefix <const>, suffix, highest = find_numbering(paths)
  local visited, newest, oldest, is_ordered = 0, nil, math.huge, true
  for _ = 1, RELISTINGS_MAX do
    for number = visited + 1, highest do
      local changed <const> = visit(prefix .. number .. suffix)
      if changed then newest, oldest, is_ordered = newest or changed, changed, is_ordered and changed <= oldest end
    end
    visited = highest
    local new_prefix, new_suffix
    new_prefix, new_suffix, highest = find_numbering(list_again(rotated_names.dirname(prefix), log_name) or {})
    if new_prefix ~= prefix or new_suffix ~= suffix then return false end
    if highest <= visited then return is_ordered and newest ~= nil and newest > oldest end
  end
  return false
end

return M
