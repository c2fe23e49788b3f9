-- Checks that a destination can write to a path, and that no other destination of this process is writing to it. A
-- second writer is refused, because its recovery would truncate the file.

local file <const> = require "mycorrizal.io.file"
local glob <const> = require "mycorrizal.glob"
local paths <const> = require "mycorrizal.io.path"

local M <const> = {}

local contexts_by_path <const> = {}

--- Records that the destination with this context writes to a path.
---@param path string
---@param context table
function M.claim(path, context) contexts_by_path[paths.fold_case(path)] = context end

---@param path string
---@param context table
function M.release(path, context)
  local key <const> = paths.fold_case(path)
  if contexts_by_path[key] == context then contexts_by_path[key] = nil end
end

---@param path string
---@param directory string
---@param allows_wildcards boolean?
---@return true?
---@return string? message
---@return string? code
function M.check(path, directory, allows_wildcards)
  local other_writer, stat = contexts_by_path[paths.fold_case(path)], file.stat(directory)
  if other_writer then
    return nil, ("%s is already being written by workflow %s: give each destination its own file")
      :format(path, other_writer.name), "EINVAL"
  end
  if not allows_wildcards and glob.is_pattern(path) and not file.stat(path) then
    return nil, path .. " is a glob pattern, but a destination needs a single file name. To use this step as a second "
      .. "source, set `after = {}`. To put fields into the path, set `template = true`", "EINVAL"
  end
  local existing_stat <const> = file.stat(path)
  if not (existing_stat and existing_stat.type == "directory") and not paths.is_valid_name(paths.name(path)) then
    return nil, path .. " is not a valid file name on this system: change `path`", "EINVAL"
  end
  if existing_stat and existing_stat.type ~= "file" and existing_stat.type ~= "directory" then
    return nil, ("cannot write to %s, because it is a device, pipe or socket: set `path` to a regular file, or use the "
      .. "`stdout` destination"):format(path), "EINVAL"
  end
  if stat and stat.type == "directory" then return true end
  return nil, ("the directory %s does not exist: create it, or change `path`"):format(directory), "ENOTFOUND"
end

return M
