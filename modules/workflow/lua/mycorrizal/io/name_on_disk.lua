-- Finds how a file's name is spelled on a file system that ignores case, as those of Windows and macOS usually do.

local file <const> = require "mycorrizal.io.file"
local paths <const> = require "mycorrizal.io.path"
local platform <const> = require "mycorrizal.io.platform"

local function search_directory(directory, name)
  local lower <const>, upper <const> = name:lower(), name:upper()
  local other_case <const> = name == lower and upper or lower
  if other_case == name or not file.stat(paths.join(directory, other_case)) then return name end
  local found = name
  for entry in file.entries(directory) do
    if entry == name then return name end
    if entry:lower() == lower then found = entry end
  end
  return found
end

--- Returns the last name of a path as its directory lists it, or as it is given if nothing exists there.
---@param path string
---@return string
return function(path)
  if not file.stat(path) then return paths.name(path) end
  -- A real path has the spelling on disk, except on Linux. That of a link has the name of the target.
  if platform.name == "linux" or file.is_link(path) then
    return search_directory(paths.parent(path), paths.name(path))
  end
  return paths.name(file.real_path(path) or path)
end
