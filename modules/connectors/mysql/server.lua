-- Where a server is, and who logs in there: the same options for a source and a destination.

local beside <const> = require "mycorrizal.workflow.beside"
local passwords <const> = require "mycorrizal.workflow.password"

local M <const> = {}

M.OPTIONS = {
  url = {
    type = "string", address = true, secret = true,
    doc = "mysql://USER@HOST:PORT/DATABASE; or these by themselves, as below",
  },
  host = { address = true, type = "string", doc = "name, address, or path of a Unix socket; default: 127.0.0.1" },
  port = { address = true, type = "integer", min = 1, max = 65535, doc = "of the server; default: 3306" },
  database = { address = true, type = "string", doc = "its name" },
  user = { address = true, type = "string", doc = "who logs in" },
  password_file = { address = true, type = "string", doc = "a file with the password" },
  tls = {
    address = true, type = "string", choices = { "prefer", "require", "off" },
    doc = "prefer: where the server has it; require: always, and by a certificate that is good. Default: require "
      .. "where there is a `ca`, else prefer",
  },
  ca = { address = true, type = "string", doc = "a file of certificates to trust instead of the system's" },
  certificate = {
    address = true, type = "string", doc = "file in PEM, by which this client shows who it is, with the key behind it",
  },
  patience = { type = "duration", default = "5m", doc = "how long the server may work on one statement" },
}

---@class connectors.mysql.server as the module in C takes it
---@field host string?
---@field socket string?
---@field port integer
---@field user string?
---@field password string?
---@field database string?
---@field plain boolean
---@field verified boolean
---@field patience integer seconds

local WANTED <const> = "url: write mysql://USER@HOST:PORT/DATABASE; all else stands beside it, as tls and ca"

local function decode(text)
  return text and text ~= "" and (text:gsub("%%(%x%x)", function(digits) return string.char(tonumber(digits, 16)) end))
    or nil
end

-- What a URL says; {} without one. Its words are in no error: a password may be among them.
local function parse(url)
  if not url then return {} end
  local login, place, database = url:match "^m[%a]+://([^/?#]*)@([^/@?#]*)/?([^/?#]*)$"
  if not login then place, database = url:match "^m[%a]+://([^/@?#]*)/?([^/?#]*)$" end
  if not place or not (url:find "^mysql:" or url:find "^mariadb:") then return nil end
  local host, port = place:match "^%[([%x:.]+)%]:?(%d*)$"
  if not host then host, port = place:match "^([^:]*):?(%d*)$" end
  if not host then return nil end
  local user, password = (login or ""):match "^([^:]*):?(.*)$"
  return {
    host = decode(host), port = math.tointeger(tonumber(port)), user = decode(user), password = decode(password),
    database = decode(database),
  }
end

--- What a session is told.
---@param options table
---@param context table
---@return connectors.mysql.server?
---@return string? message
---@return string? code
function M.read(options, context)
  local said <const> = parse(options.url)
  if not said then return nil, WANTED, "EINVAL" end
  local host <const>, tls <const> = options.host or said.host, options.tls or options.ca and "require" or "prefer"
  local server <const> = {
    host = host or "127.0.0.1", port = options.port or said.port or 3306, user = options.user or said.user,
    password = said.password, database = options.database or said.database, plain = tls == "off",
    verified = tls == "require", ca = beside(options.ca, context),
    certificate = beside(options.certificate, context), patience = math.max(1, math.ceil(options.patience)),
  }
  if not server.database then return nil, "say `database`: its name", "EINVAL" end
  if host and host:find "^/" then server.host, server.socket = nil, host end
  if options.password_file then
    local message, code
    server.password, message, code = passwords.read(options.password_file, context)
    if not server.password then return nil, message, code end
  end
  return server
end

return M
