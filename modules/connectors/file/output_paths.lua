-- Builds and recognises the names of rotated and hidden output files.

local file <const> = require "mycorrizal.io.file"
local loop <const> = require "mycorrizal.io.loop"

local M <const> = {}

-- Returns the first of NAME, NAME-2, NAME-3, … that does not exist yet.
local function unused_path(name, extension)
  local path, number = name .. extension, 2
  while file.stat(path) do
    path, number = ("%s-%d%s"):format(name, number, extension), number + 1
  end
  return path
end

-- Splits a path into its stem and its extension: orders.csv.gz → orders, .csv.gz
local function split_name(path)
  local stem <const>, extension = path:match("^(.*[^/])(%.%w+)$")
  if not stem then return path, "" end
  local inner_stem <const>, inner_extension = stem:match("^(.*[^/])(%.%a+)$")
  if inner_extension and (extension == ".gz" or extension == ".zst") then
    return inner_stem, inner_extension .. extension
  end
  return stem, extension
end

-- Returns an unused path with a timestamp: orders.jsonl → orders-20261224T183000.jsonl
function M.dated_path(path, start_time)
  local stem, extension = split_name(path)
  return unused_path(stem .. os.date("!-%Y%m%dT%H%M%S", start_time), extension)
end

-- Returns a hidden path for an unfinished file. It is always new, because a checkpoint may still list an earlier one.
function M.new_hidden_part_path(path)
  local directory, name = path:match("^(.*/)([^/]*)$")
  return ("%s.%s.%x-%x.part"):format(directory, name, math.floor(loop.wall_ms()), math.random(1 << 32))
end

--- Returns whether `path` is a name that dated_path() or hidden_path() makes for `target`.
---@param path string
---@param target string
---@return boolean
function M.is_derived_from(path, target)
  local stem <const>, extension = split_name(target)
  if path:sub(1, #stem) == stem and path:sub(#path - #extension + 1) == extension then
    local time_suffix <const> = path:sub(#stem + 1, #path - #extension)
    if time_suffix:find "^%-%d%d%d%d%d%d%d%d[Tt]%d%d%d%d%d%d%-?%d*$" then return true end
  end
  path = path:gsub("%.part%.new$", ".part") -- A Parquet file has this name while it is converted.
  return path:sub(-5) == ".part" and path:gsub("/%.([^/]*)%.%x+%-%x+%.part$", "/%1") == target
end

-- Returns whether `name` could be the name of the file at `path` after rotation, by this destination or by logrotate.
local function is_rotated_name(name, path)
  local base_name <const> = path:match "[^/]*$"
  local stem <const> = split_name(base_name)
  if name == base_name or name:sub(1, #stem) ~= stem then return false end
  return name:find("^[-._]?%d", #stem + 1)
    or name:sub(1, #base_name) == base_name and name:find("^[-._~]", #base_name + 1)
end

-- Returns the current path of the file with this device and inode, which rotation may have renamed.
function M.find_by_inode(target, device, inode, path)
  local candidate_paths, directory = { path }, target:match "^.*/"
  local stat_at_path <const> = file.stat(path)
  if stat_at_path and stat_at_path.ino == inode and stat_at_path.dev == device then return path end
  for name in file.entries(directory) do
    if is_rotated_name(name, target) then candidate_paths[#candidate_paths + 1] = directory .. name end
  end
  for _, candidate in ipairs(candidate_paths) do
    local stat = file.stat(candidate)
    if stat and stat.ino == inode and stat.dev == device then return candidate end
  end
end

return M
