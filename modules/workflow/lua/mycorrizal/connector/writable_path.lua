-- Checks for a dry run whether this process could write to a path, without creating or opening anything.

local file <const> = require "mycorrizal.io.file"
local paths <const> = require "mycorrizal.io.path"

local M <const> = {}

local function check_access(path, mode)
  if file.has_access(path, mode) then return true end
  return nil, ("cannot write to %s: this user lacks the permission, or the file system is read-only"):format(path)
end

--- Checks that files can be created in a directory.
---@param path string
---@param is_created boolean? The destination creates the directory and its parents if they are missing.
---@return true?
---@return string? message
function M.check_directory(path, is_created)
  local stat <const> = file.stat(path)
  if not stat and is_created and paths.parent(path) ~= path then return M.check_directory(paths.parent(path), true) end
  if not stat then return nil, ("the directory %s does not exist: create it, or change `path`"):format(path) end
  if stat.type ~= "directory" then return nil, ("%s is not a directory: change `path`"):format(path) end
  return check_access(path, "WX")
end

--- Checks that a file can be written, or created if it is missing.
---@param path string
---@param needs_directory boolean? The destination also creates or renames files in the same directory.
---@return true?
---@return string? message
function M.check_file(path, needs_directory)
  local stat <const> = file.stat(path)
  if stat and stat.type == "directory" then
    return nil, ("%s is a directory: set `path` to the name of a file"):format(path)
  end
  if not stat or needs_directory then
    local is_writable <const>, message = M.check_directory(paths.parent(file.real_path(path) or path))
    if not is_writable or not stat then return is_writable, message end
  end
  return check_access(path, "RW")
end

return M
