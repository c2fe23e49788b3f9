-- Locates the bundled Python library for programs that `exec` runs. The library is installed next to this file.

local file <const> = require "mycorrizal.io.file"
local paths <const> = require "mycorrizal.io.path"
local platform <const> = require "mycorrizal.io.platform"

local _, THIS_FILE <const> = ...

local M <const> = {}

--- Returns PYTHONPATH for a child process: the inherited directories, followed by that of the bundled Python library.
---@return string
function M.search_path()
  local directory <const> = paths.join(paths.parent(THIS_FILE), "python")
  local bundled_dir <const>, inherited <const> = file.real_path(directory) or directory, os.getenv "PYTHONPATH" or ""
  return inherited == "" and bundled_dir or inherited .. (platform.is_windows and ";" or ":") .. bundled_dir
end

return M
