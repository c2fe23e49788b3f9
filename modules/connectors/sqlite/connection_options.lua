-- The options that all SQLite connectors have.

local relative_path <const> = require "mycorrizal.connector.relative_path"

local M <const> = {}

M.OPTIONS = {
  path = { type = "string", address = true, required = true, doc = "path of the SQLite database file" },
  patience = {
    type = "duration", default = "10s", doc = "maximum time to wait while another writer has locked the database",
  },
}

--- Returns the path of the database file.
---@param options table
---@param context table
---@return string?
function M.read(options, context) return relative_path(options.path, context) end

return M
