-- Reads the password from the file that a connector's option `password_file` names.

local relative_path <const> = require "mycorrizal.connector.relative_path"
local text_file <const> = require "mycorrizal.io.text_file"

local M <const> = {}

--- Returns the content of the file without trailing line breaks.
---@param path string relative to the directory of the workflow file
---@param context { base: string? }
---@return string?
---@return string? message
---@return string? code
function M.read(path, context)
  local full_path <const> = relative_path(path, context) --[[@as string]]
  local text <const>, message = text_file.read(full_path)
  if not text then return nil, "password_file: " .. message, "EINVAL" end
  return (text:gsub("[\r\n]+$", ""))
end

return M
