-- Checks and prepares the paths of files whose names come from records. A bad name must fail only its own record.

local file <const> = require "mycorrizal.io.file"
local name_on_disk <const> = require "mycorrizal.io.name_on_disk"
local paths <const> = require "mycorrizal.io.path"
local platform <const> = require "mycorrizal.io.platform"
local uv <const> = require "luv"

local M <const> = {}

local NAME_MAX <const>, PATH_MAX <const> = 255, 4000

--- Returns why no file can be created under this name, or nil. Ignores faults unrelated to the name, like a full disk.
---@param root string The destination's directory.
---@param name string The path below `root`.
---@return string?
function M.problem(root, name)
  if #root + #name > PATH_MAX then return ("the path is longer than %d bytes"):format(PATH_MAX) end
  local path = root
  for component, component_end in name:gmatch "([^/]+)()" do
    if #component > NAME_MAX then return ("a name in the path is longer than %d bytes"):format(NAME_MAX) end
    if platform.is_windows and component ~= "." and not paths.is_valid_name(component) then
      return ("Windows does not allow the file name '%s'"):format(component)
    end
    path = path .. "/" .. component
    local stat <const>, _, _, errno = file.stat(path)
    local is_last_component <const> = component_end > #name
    if errno == "ENAMETOOLONG" then return "a name in the path is too long for the file system" end
    if stat and is_last_component and stat.type == "directory" and not file.is_link(path) then
      return ("cannot write the file %s, because a directory has that name"):format(path)
    elseif stat and not is_last_component and stat.type ~= "directory" then
      return ("cannot create the directory %s, because a file has that name"):format(path)
    end
  end
end

--- Returns why a file would replace one with another name, on a file system that ignores case, or nil.
---@param root string The destination's directory.
---@param name string The path below `root`.
---@return string?
function M.case_conflict(root, name)
  local directory = root
  for component in name:gmatch "[^/]+" do
    local existing <const> = name_on_disk(directory .. "/" .. component)
    if existing ~= component then
      return ("the file system does not distinguish '%s' from the existing %s/%s. Rename one of them, or write to a "
        .. "case-sensitive directory"):format(component, directory, existing)
    end
    directory = directory .. "/" .. component
  end
end

--- Creates a directory and its missing parents.
---@param path string
---@param unsynced_dirs table<string, true> Receives the directories that got a new entry, which the caller must sync.
---@return true?
---@return string? message
---@return string? code
function M.make_directory(path, unsynced_dirs)
  if path == "" or file.stat(path) then return true end
  local parent_dir <const> = path:match "^(.*)/" or "."
  local ok <const>, reason, err_code = M.make_directory(parent_dir, unsynced_dirs)
  if not ok then return nil, reason, err_code end
  local _, message, code = uv.fs_mkdir(paths.for_system(path), tonumber("755", 8))
  if code and code ~= "EEXIST" then
    local is_denied <const> = code == "EACCES" or code == "EPERM" or code == "EROFS"
    return nil, ("cannot create the directory %s: %s"):format(path, message), is_denied and "EDENIED" or "EIO"
  end
  unsynced_dirs[parent_dir .. "/"] = true
  return true
end

--- Syncs the directories that make_directory() or the caller has listed, and removes them from the list.
---@param unsynced_dirs table<string, true>
---@return true?
---@return string? message
---@return string? code
function M.sync_directories(unsynced_dirs)
  for directory in pairs(unsynced_dirs) do
    local ok <const>, message, code = file.sync_directory(directory)
    if not ok then return nil, message, code end
    unsynced_dirs[directory] = nil
  end
  return true
end

return M
