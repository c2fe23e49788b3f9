-- Temporary directories. These calls block the event loop, so they are only for tests.

local platform <const> = require "mycorrizal.io.platform"
local uv <const> = require "luv"

local M <const> = {}

--- Creates an empty directory in the system's directory for temporary files.
---@return string path
function M.create()
  local path <const>, message <const> = uv.fs_mkdtemp(platform.temporary_directory() .. "/mycorrizal-XXXXXX")
  return path or error("cannot create a temporary directory: " .. message, 0)
end

local function raise_unless_missing(ok, message, code)
  if not ok and code ~= "ENOENT" then error("cannot remove a temporary directory: " .. message, 0) end
  return ok
end

--- Removes a directory and its contents. Symbolic links are not followed.
---@param path string
function M.remove(path)
  local stat <const> = raise_unless_missing(uv.fs_lstat(path))
  if not stat then return end
  if stat.type == "directory" then
    for name in uv.fs_scandir_next, raise_unless_missing(uv.fs_scandir(path)) do M.remove(path .. "/" .. name) end
    raise_unless_missing(uv.fs_rmdir(path))
  else
    raise_unless_missing(uv.fs_unlink(path))
  end
end

return M
