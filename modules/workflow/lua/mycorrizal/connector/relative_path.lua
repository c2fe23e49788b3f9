-- Resolves a path option against the directory of the workflow file.

local paths <const> = require "mycorrizal.io.path"

--- Returns the resolved path with "/" as its separator, or nil if `path` is nil.
---@param path string?
---@param context { base: string? }
---@return string?
return function(path, context)
  return path and (paths.is_absolute(path) and paths.normalize(path)
    or ("%s/%s"):format(context.base or ".", paths.normalize(path))) or nil
end
