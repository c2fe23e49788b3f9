-- Finds the files that a symbolic link pointed to between two scans. If a link has moved from app-20261224.log to
-- app-20261226.log, app-20261225.log is such a file.

local file <const> = require "mycorrizal.io.file"
local glob <const> = require "mycorrizal.glob"
local identity <const> = require "connectors.file.identity"
local rotated_names <const> = require "connectors.file.rotated_names"

local M <const> = {}

local function mask_numbers(path) return (path:gsub("%d+", "0")) end

-- Returns the path with its numbers zero-padded, so that comparing such strings orders the numbers by value.
local function natural_sort_key(path)
  return (path:gsub("%d+", function(digits) return ("0"):rep(20 - #digits) .. digits end))
end

-- Returns a glob that matches both paths: every number, from the first one that differs, becomes a wildcard.
local function glob_matching_both(old_path, new_path)
  local next_old_number <const>, differs = old_path:gmatch "%d+", false
  return (new_path:gsub("[*?[{]", "[%0]"):gsub("%d+", function(digits)
    differs = differs or digits ~= next_old_number()
    return differs and "[0-9]*" or digits
  end))
end

-- Returns a map from each symbolic link's path to the log file that it pointed to most recently.
local function last_symlink_targets(tracked)
  local target_by_link <const> = {}
  local function record_target(entry, mtime)
    local path <const>, origin <const> = entry.path, entry.origin
    if origin and origin ~= path and (not target_by_link[path] or target_by_link[path].turn < entry.turn) then
      target_by_link[path] = { origin = origin, file = entry.file, turn = entry.turn, changed = mtime }
    end
  end
  for _, tail in pairs(tracked.tails) do record_target(tail, tail.read_mtime) end
  for _, slot in pairs(tracked.slots.free) do record_target(slot.position, slot.position.changed) end
  return target_by_link
end

local function add_skipped_link_targets(finder, tail, old_target, skipped)
  local name_pattern <const> = mask_numbers(tail.file)
  local first_key <const>, last_key <const> = natural_sort_key(old_target.origin), natural_sort_key(tail.file)
  for _, path in ipairs(glob.find(file, glob_matching_both(old_target.origin, tail.file):gsub("%*$", "") .. "*")) do
    local plain_path <const> = rotated_names.uncompressed_name(path)
    local listed_file <const> = mask_numbers(plain_path) == name_pattern and first_key < natural_sort_key(plain_path)
      and natural_sort_key(plain_path) < last_key and finder.listing:stat_file(path)
    if listed_file and not identity.is_earlier(listed_file.stat.changed, old_target.changed // 1) then
      listed_file.path, skipped[#skipped + 1] = tail.path, listed_file
    end
  end
end

--- Returns the log files that a symbolic link may have skipped: those named between its old and its new target.
---@param finder connectors.file.finder
---@param unidentified connectors.file.tail[] the files that match the patterns and are not being read
---@return connectors.file.listed[]
function M.find_skipped_targets(finder, unidentified)
  local skipped_files <const>, targets = {}, nil
  for _, tail in ipairs(unidentified) do
    if tail.path ~= tail.file then
      targets = targets or last_symlink_targets(finder.tracked)
      local old_target <const> = targets[tail.path]
      local has_new_target <const> = old_target and old_target.origin ~= tail.file and old_target.file ~= tail.file
      if has_new_target and mask_numbers(old_target.origin) == mask_numbers(tail.file) then
        add_skipped_link_targets(finder, tail, old_target, skipped_files)
      elseif has_new_target and finder.is_starting and not finder.tracked.slots:find_by_file(tail.key) then
        finder:warn(tail, ("%s changed from %s to %s while the workflow was stopped. If it led to other files in "
          .. "between, they are not read. To read them, set path to a pattern that matches the link's targets"):format(
          tail.path, old_target.origin, tail.file))
      end
    end
  end
  return skipped_files
end

return M
