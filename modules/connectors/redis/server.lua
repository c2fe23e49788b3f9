-- How a server is named, and a connection to it that is made again when it broke.

local beside <const> = require "mycorrizal.workflow.beside"
local clients <const> = require "connectors.redis.client"
local passwords <const> = require "mycorrizal.workflow.password"

local M <const> = {}

M.options = {
  url = {
    type = "string", default = "redis://127.0.0.1", address = true,
    doc = "redis://USER@HOST:PORT/DATABASE, or rediss:// for TLS",
  },
  password_file = { type = "string", address = true, doc = "a file with the password" },
  ca = { type = "string", address = true, doc = "a file of certificates to trust instead of the system's" },
  timeout = { type = "duration", default = "30s", min = 0.001, doc = "for an answer" },
}

---@class connectors.redis.server
---@field private settings table
---@field private client connectors.redis.client?
local Server <const> = {}
Server.__index = Server

---@param options table
---@param context table
---@return connectors.redis.server?
---@return string? message
---@return string? code
function M.new(options, context)
  local secure, rest = options.url:match "^redis(s?)://(.*)$"
  local authority, database = (rest or ""):match "^([^/]*)/?(%d*)$"
  local user, place = (authority or ""):match "^([^@]*)@(.*)$"
  local host, port = (place or authority or ""):match "^(.-):?(%d*)$"
  if not authority or host == "" or (user or ""):find(":", 1, true) then
    return nil, ("'%s' is not redis://USER@HOST:PORT/DATABASE; a password belongs into password_file"):format(
      options.url:gsub(":[^:@/]*@", ":…@")), "EINVAL"
  end
  local password, message, code
  if options.password_file then
    password, message, code = passwords.read(options.password_file, context)
    if not password then return nil, message, code end
  end
  local self = setmetatable({ settings = {
    host = host:gsub("^%[(.*)%]$", "%1"), port = tonumber(port) or 6379, tls = secure == "s",
    ca = beside(options.ca, context),
    user = user ~= "" and user or nil, password = password, database = tonumber(database) or 0,
    timeout = options.timeout,
  } }, Server)
  return self
end

--- A connection that stands.
---@return connectors.redis.client?
---@return string? message
---@return string? code
function Server:get()
  if self.client and self.client:is_open() then return self.client end
  local message, code
  self.client, message, code = clients.open(self.settings)
  return self.client, message, code
end

function Server:close()
  if self.client then self.client:close() end
  self.client = nil
end

return M
