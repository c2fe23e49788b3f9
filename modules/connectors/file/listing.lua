-- Lists the files that match the patterns of a source, and the files that rotation may have made of them.

local file <const> = require "mycorrizal.io.file"
local glob <const> = require "mycorrizal.glob"
local loop <const> = require "mycorrizal.io.loop"
local paths <const> = require "mycorrizal.io.path"
local platform <const> = require "mycorrizal.io.platform"
local relative_path <const> = require "mycorrizal.connector.relative_path"
local rotated_names <const> = require "connectors.file.rotated_names"
local task <const> = require "mycorrizal.task"
local unreadable_paths <const> = require "mycorrizal.connector.unreadable_paths"

local M <const> = {}

local FILES_PER_YIELD <const> = 500 -- the number of files to list before other tasks may run
local CACHE_MIN_AGE_SECONDS <const> = 3 -- Directories changed more recently are not cached: ctime is too coarse.

---@class connectors.file.listed
---@field path string the path as it matched a pattern
---@field file string the path without symbolic links
---@field key string device and inode
---@field stat myco.io.stat

---@class connectors.file.directory
---@field touched number? the directory's ctime; this listing is reused until it changes (nil: never reused)
---@field rotated table<string, string[]> maps a log's name to the paths here that may be rotated files of that log
---@field children string[] subdirectories
---@field problem string? why the directory cannot be listed
---@field rotated_in_subdirs table<string, string[]>? like `rotated`, for all subdirectories

---@class connectors.file.listing
---@field private patterns string[]
---@field private excludes (fun(path: string): boolean)[]
---@field private is_output fun(path: string): boolean
---@field private watch myco.io.watch
---@field private confinement myco.confinement
---@field private directories table<string, connectors.file.directory> listings made since the last find_matches()
---@field private previous_dirs table<string, connectors.file.directory> the listings of the previous scan, for reuse
---@field unreadable myco.unreadable_paths the paths that could not be read since the last find_matches()
---@field is_unstable boolean a file disappeared while its directory was being listed
local Listing <const> = {}
Listing.__index = Listing

-- Excel creates such a file beside each workbook that is open. It holds only the name of the user.
local function is_excel_lock_file(path) return path:find "/~%$[^/]*%.[xX][lL]%a+$" ~= nil end

local function remove_dot_segments(path) return (path:gsub("/%.%f[/]", "")) end

--- Resolves the paths or patterns of an option against the workflow's directory.
---@param patterns string[]?
---@param context table the connector's context
---@param keep_bare_names boolean? leave a pattern without a directory unchanged
---@return string[]
function M.absolute_paths(patterns, context, keep_bare_names)
  local resolved_paths <const> = {}
  for i, path in ipairs(patterns or {}) do
    resolved_paths[i] = keep_bare_names and paths.name(path) == path and path or relative_path(path, context)
  end
  return resolved_paths
end

---@param patterns string[] absolute
---@param excludes string[] names, or absolute patterns
---@param watch myco.io.watch
---@param confinement myco.confinement
---@param is_output fun(path: string): boolean whether the source's own records are written to this file
---@return connectors.file.listing
function M.new(patterns, excludes, watch, confinement, is_output)
  local matchers <const> = {}
  for i, pattern in ipairs(excludes) do
    matchers[i] = glob.path_matcher(remove_dot_segments(pattern):gsub("/%*%*$", "/**/*"), paths)
  end
  return setmetatable({
    patterns = patterns, excludes = matchers, watch = watch, confinement = confinement, directories = {},
    previous_dirs = {}, is_unstable = false, is_output = is_output, unreadable = unreadable_paths.new(),
  }, Listing)
end

local function is_excluded(self, path)
  for _, matches in ipairs(self.excludes) do
    if matches(remove_dot_segments(path)) then return true end
  end
  return is_excel_lock_file(path)
end

--- Returns the regular file at a path, if the source may read it.
---@param path string
---@return connectors.file.listed?
function Listing:stat_file(path)
  local stat <const>, _, code = self.unreadable:stat(path)
  if code == "ENOTFOUND" and not file.is_link(path) then self.is_unstable = true end
  if not stat or stat.type ~= "file" or self.is_output(path) or not self.confinement:admits(path) then return nil end
  if platform.is_windows and (stat.ino == 0 or stat.ino == -1) then -- All such files would count as one.
    self.unreadable.reasons[path] = ("cannot follow %s, because its file system has no file IDs. Move the file to an "
      .. "NTFS volume or share, or use the `documents` source"):format(path)
    return nil
  end
  return { path = path, file = path, stat = stat, key = rotated_names.file_key(stat.dev, stat.ino) }
end

--- Returns a path without symbolic links, and spelled as on disk where case is ignored. The file need not exist.
---@param path string
---@param real_dirs table<string, string> caches the real paths of directories
---@return string
function M.real_path(path, real_dirs)
  local resolved <const> = (platform.name ~= "linux" or file.is_link(path)) and file.real_path(path)
  if resolved then return resolved end
  local dir_path <const> = rotated_names.dirname(path)
  real_dirs[dir_path] = real_dirs[dir_path] or (file.real_path(dir_path) or dir_path):gsub("/$", "")
  return real_dirs[dir_path] .. "/" .. rotated_names.basename(path)
end

--- Returns the files that match the patterns, and watches their directories. A file with two names is returned once.
---@return connectors.file.listed[]
function Listing:find_matches()
  self.directories, self.previous_dirs, self.is_unstable = {}, self.directories, false
  self.unreadable = unreadable_paths.new(function(path) return is_excluded(self, path) end)
  local matched_files <const>, seen <const>, real_dirs <const>, watched <const> = {}, {}, {}, {}
  local function watch_directory(dir_path)
    watched[dir_path] = true
    self.watch:add(dir_path)
  end
  for _, pattern in ipairs(self.patterns) do
    watch_directory(glob.base_directory(pattern))
    for i, path in ipairs(self.unreadable:find(pattern)) do
      local listed_file <const> = not is_excluded(self, path) and self:stat_file(path)
      if listed_file then listed_file.file = M.real_path(path, real_dirs) end
      if listed_file and not seen[listed_file.key] and not self.is_output(listed_file.file) then
        seen[listed_file.key], matched_files[#matched_files + 1] = true, listed_file
        watch_directory(rotated_names.dirname(path))
        watch_directory(rotated_names.dirname(listed_file.file))
      end
      if i % FILES_PER_YIELD == 0 then task.yield() end
    end
  end
  self.watch:unwatch_all_except(watched)
  return matched_files
end

local function append_path_by_name(index, name, path)
  index[name] = index[name] or {}
  table.insert(index[name], path)
end

local function read_directory(self, dir_path)
  if self.directories[dir_path] then return self.directories[dir_path] end
  local cached_dir <const>, stat <const>, problem, code = self.previous_dirs[dir_path], file.stat(dir_path .. "/")
  local directory <const> = { rotated = {}, children = {}, problem = code ~= "ENOTFOUND" and problem or nil }
  if stat and cached_dir and cached_dir.touched == stat.touched then
    directory.touched, directory.rotated, directory.children = cached_dir.touched, cached_dir.rotated,
      cached_dir.children
  elseif stat then
    local is_cacheable <const> = not platform.is_windows -- FAT volumes do not update the times of a directory.
      and loop.wall_ms() / 1000 - stat.touched > CACHE_MIN_AGE_SECONDS
    directory.touched = is_cacheable and stat.touched or nil
    local entry_count = 0
    local function on_error(message) directory.problem, directory.touched = message, nil end
    for name, kind in file.entries(dir_path .. "/", on_error) do
      local path <const> = dir_path .. "/" .. name
      if kind == "directory" then
        table.insert(directory.children, path)
      else
        for _, log_name in ipairs((rotated_names.possible_log_names(name))) do
          append_path_by_name(directory.rotated, log_name, path)
        end
      end
      entry_count = entry_count + 1
      if entry_count % FILES_PER_YIELD == 0 then task.yield() end
    end
  end
  self.directories[dir_path] = directory
  return directory
end

--- Returns the paths in a directory that may be rotated files of the log called `name`.
---@param dir_path string
---@param name string
---@return string[]
function Listing:find_rotated(dir_path, name) return read_directory(self, dir_path).rotated[name] or {} end

--- Returns whether a directory can be listed or does not exist. Otherwise, it is recorded as unreadable.
---@param dir_path string
---@return boolean
function Listing:check_readable(dir_path)
  local problem <const> = read_directory(self, dir_path).problem
  if problem then self.unreadable.reasons[dir_path] = problem end
  return not problem
end

--- Returns the paths in a directory's subdirectories that may be rotated files of the log called `name`.
---@param dir_path string
---@param name string
---@return string[]
function Listing:find_rotated_in_subdirs(dir_path, name)
  local directory <const> = read_directory(self, dir_path)
  if not directory.rotated_in_subdirs then
    directory.rotated_in_subdirs = {}
    for _, child in ipairs(directory.children) do
      for log_name, rotated in pairs(read_directory(self, child).rotated) do
        for _, path in ipairs(rotated) do append_path_by_name(directory.rotated_in_subdirs, log_name, path) end
      end
    end
  end
  return directory.rotated_in_subdirs[name] or {}
end

return M
