-- The connection options of the Redis connector, and a connection that is reopened after it breaks. Its users close
-- it after a transient error reply (EBUSY), such as READONLY, because the address may then lead to a new primary.

local password_file <const> = require "mycorrizal.connector.password_file"
local redis <const> = require "mycorrizal.io.redis"
local relative_path <const> = require "mycorrizal.connector.relative_path"

local M <const> = {}

M.options = {
  url = {
    type = "string", default = "redis://127.0.0.1", address = true,
    doc = "server URL: redis://USER@HOST:PORT/DATABASE, or rediss://… for TLS",
  },
  password_file = { type = "string", address = true, doc = "file that contains the password" },
  ca = {
    type = "string", address = true, doc = "file of CA certificates to trust (default: the system's CA certificates)",
  },
  timeout = { type = "duration", default = "30s", min = 0.001, doc = "maximum time to wait for a response" },
}

---@class connectors.redis.server
---@field private settings table
---@field private client myco.io.redis?
local ServerConnection <const> = {}
ServerConnection.__index = ServerConnection

---@param options table
---@param context table
---@return connectors.redis.server?
---@return string? message
---@return string? code
function M.new(options, context)
  local url_settings, message, code = redis.parse_url(options.url, "password_file")
  if not url_settings then return nil, message, code end
  if options.password_file then
    url_settings.password, message, code = password_file.read(options.password_file, context)
    if not url_settings.password then return nil, message, code end
  end
  url_settings.ca, url_settings.timeout = relative_path(options.ca, context), options.timeout
  return (setmetatable({ settings = url_settings }, ServerConnection))
end

--- Returns an open connection, reconnecting if necessary.
---@return myco.io.redis?
---@return string? message
---@return string? code
function ServerConnection:ensure_connected()
  if self.client and self.client:is_open() then return self.client end
  local message, code
  self.client, message, code = redis.open(self.settings)
  return self.client, message, code
end

function ServerConnection:close()
  if self.client then self.client:close() end
  self.client = nil
end

--- Returns whether an error code can mean that a command is denied, renamed or unknown.
---@param code string?
---@return boolean
function M.is_unavailable(code) return code == "EDENIED" or code == "EINVAL" end

--- Passes on the results of a pipeline, but fails if one of its replies is an error.
---@param replies any[]?
---@param ... string? the message and the code
---@return any[]?
---@return string? message
---@return string? code
function M.checked(replies, ...)
  for _, reply in ipairs(replies or {}) do
    if redis.reply_error(reply) then return nil, redis.reply_error(reply) end
  end
  return replies, ...
end

return M
