-- What lies in folders: the files under patterns, and those beside one that rotation may have made of it.

local file <const> = require "mycorrizal.io.file"
local glob <const> = require "mycorrizal.glob"
local names <const> = require "connectors.file.rotated_names"

local M <const> = {}

---@class connectors.file.listed
---@field path string
---@field stat myco.io.stat

local function look_at(path, confinement)
  local stat = file.stat(path)
  if stat and stat.type == "file" and confinement:admits(path) then return { path = path, stat = stat } end
end

--- The files under patterns; one with two names counts once. All folders in which one may come are watched.
---@param patterns string[]
---@param watch myco.io.watch
---@param confinement myco.confinement
---@return connectors.file.listed[]
---@return table<string, true> seen by names.key()
function M.under(patterns, watch, confinement)
  local found, seen = {}, {}
  for _, pattern in ipairs(patterns) do
    watch:add(glob.root(pattern))
    for _, path in ipairs(glob.find(file, pattern)) do
      local each = look_at(path, confinement)
      local key = each and names.key(each.stat.dev, each.stat.ino)
      if key and not seen[key] then
        seen[key] = true
        found[#found + 1] = each
        watch:add(names.folder(path))
      end
    end
  end
  return found, seen
end

--- Files in the folder of `path` that rotation may have made of it.
---@param path string
---@param confinement myco.confinement
---@return connectors.file.listed[]
function M.beside(path, confinement)
  local found, folder, original = {}, names.folder(path), names.base(path)
  for name in file.entries(folder) do
    found[#found + 1] = names.is_rotated(name, original) and look_at(folder .. "/" .. name, confinement) or nil
  end
  return found
end

return M
