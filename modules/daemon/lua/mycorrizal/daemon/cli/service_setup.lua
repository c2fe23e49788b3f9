-- What `mycorrizal daemon install` shares with its code for each service manager.

local directory <const> = require "mycorrizal.io.directory"
local uv <const> = require "luv"

local M <const> = {}

M.SERVICE_NAME = "mycorrizal-daemon"

---@class myco.daemon.service_layout
---@field config string
---@field data string
---@field restart string the command that restarts the service
---@field example_logs string a path for the example in the configuration file

---@class myco.daemon.service_manager
---@field layout fun(user: string?): myco.daemon.service_layout
---@field describe fun(layout: any): string Returns the service's definition, for --print.
---@field install fun(layout: any, config: string) Writes the configuration file, and creates and starts the service.
---@field uninstall fun(layout: any): string? Returns what else remains on this machine.

--- Aborts the command with a message for the user.
---@param message string a format
---@param ... any
function M.raise_error(message, ...)
  error({ message = message:format(...) }, 0)
end

local function make_parent_directories(path)
  local parent_path = path:match "^(.+)/[^/]*$"
  if not parent_path or directory.exists(parent_path) then return end
  make_parent_directories(parent_path)
  local ok, message = uv.fs_mkdir(parent_path, 493) -- 0755
  if not ok then M.raise_error("cannot create the directory: %s", message) end
end

--- Writes a file, and creates its missing parent directories.
---@param path string
---@param content string
---@param mode integer
function M.write_atomically(path, content, mode)
  make_parent_directories(path)
  local descriptor, message = uv.fs_open(path .. ".new", "w", mode)
  if not descriptor then M.raise_error("cannot write the file: %s", message) end
  local written_bytes = uv.fs_write(descriptor, content)
  uv.fs_fsync(descriptor)
  uv.fs_close(descriptor)
  if written_bytes ~= #content or not uv.fs_rename(path .. ".new", path) then
    M.raise_error("cannot write %s: check that the disk is not full", path)
  end
end

return M
