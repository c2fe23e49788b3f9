-- Warns of a source's paths that match no file because of a likely mistake. They are not errors, as a directory may be
-- created or mounted later.

local file <const> = require "mycorrizal.io.file"
local glob <const> = require "mycorrizal.glob"
local relative_path <const> = require "mycorrizal.connector.relative_path"

local M <const> = {}

local function find_problem(pattern, reads_directories)
  local stat <const>, directory <const> = file.stat(pattern), glob.base_directory(pattern)
  if not stat and select(3, file.stat(directory .. "/")) == "ENOTFOUND" then
    return ("the directory %s does not exist. Create it, or change `path`"):format(directory)
  end
  if not reads_directories and (stat and stat.type == "directory" or pattern:find "/%*%*$") then
    return ("it names a directory. To read the files in it, set `path` to %s/*"):format((pattern:gsub("/$", "")))
  end
end

--- Logs a warning for each pattern in which every alternative is a directory, or is in a missing directory.
---@param patterns string[] The option `path`.
---@param context table
---@param reads_directories boolean? The source reads the files of a directory that a pattern names.
function M.warn_of_mistakes(patterns, context, reads_directories)
  for _, pattern in ipairs(patterns) do
    local problem
    for _, alternative in ipairs(glob.expand(relative_path(pattern, context) --[[@as string]])) do
      problem = find_problem(alternative, reads_directories)
      if not problem then break end
    end
    if problem then context.log("warn", ("%s matches no file, because %s"):format(pattern, problem)) end
  end
end

return M
