-- Checks the control module's oidc_ options.

local http <const> = require "mycorrizal.io.http"
local native <const> = require "mycorrizal.modules.native"
local text_file <const> = require "mycorrizal.io.text_file"

local M <const> = {}

---@class control.oidc.settings
---@field issuer string
---@field client_id string
---@field client_secret string? nil for a public OAuth client, which has no secret.
---@field ca string?
---@field scopes string
---@field groups_claim string
---@field roles table<string, string[]> The cluster roles that members of each of the provider's groups get.
---@field public_url string
---@field api_path string The path of the API, as browsers see it.
---@field redirect_uri string

--- Returns whether secrets may be sent to a URL: it uses TLS, or it stays on this machine.
---@param url any
---@return boolean
function M.is_secure_url(url)
  local address <const> = type(url) == "string" and http.parse_url(url)
  if not address then return false end
  return address.tls or address.host == "localhost" or address.host == "::1"
    or address.host:find "^127%.%d+%.%d+%.%d+$" ~= nil
end

local function parse_roles(text)
  local roles_by_group <const> = {}
  for pair in text:gmatch "[^,]+" do
    local group <const>, role = pair:match "^%s*(%S.-)%s*=%s*([%w._-]+)%s*$"
    if not group then return nil end
    roles_by_group[group] = roles_by_group[group] or {}
    table.insert(roles_by_group[group], role)
  end
  return next(roles_by_group) and roles_by_group
end

local function read_secret(path)
  local content <const>, message = text_file.read(path)
  if not content then -- The message omits the path, in case the option holds the secret itself.
    return nil, "oidc_client_secret must name a readable file: " .. tostring(message):sub(#path + 3)
  end
  local secret <const> = content:match "^%s*(%S.-)%s*$"
  return secret, "the file that oidc_client_secret names is empty: write the client secret into it"
end

local function find_option_error(options, proxy)
  if not M.is_secure_url(options.oidc_issuer) then
    return "oidc_issuer must be an https:// URL; http:// is allowed only for a loopback address"
  end
  if options.oidc_client_id == "" then return "oidc_client_id is missing: set it to the client's ID at the provider" end
  if not proxy.url then
    return "public_url is missing: set it to the URL of the web page, to which the provider sends users back"
  end
  if not (" " .. options.oidc_scopes .. " "):find " openid " then return "oidc_scopes must include openid" end
  return nil
end

--- Returns the settings, or false if single sign-on is not configured.
---@param options table The module's options.
---@param proxy control.proxy
---@return control.oidc.settings|false|nil
---@return string? message
---@return string? code
function M.from_options(options, proxy)
  if options.oidc_issuer .. options.oidc_client_id .. options.oidc_roles == "" then return false end
  local function fail(reason, code) return nil, "cannot enable single sign-on: " .. reason, code or "EINVAL" end
  local option_error <const> = find_option_error(options, proxy)
  if option_error then return fail(option_error) end
  local roles <const> = parse_roles(options.oidc_roles)
  if not roles then return fail 'oidc_roles must map groups to roles, such as "platform=admin, developers=reader"' end
  local secret, message
  if options.oidc_client_secret ~= "" then
    secret, message = read_secret(options.oidc_client_secret)
    if not secret then return fail(message) end
  end
  local jose <const>, load_error, code = native.load "jose"
  if not jose then return fail(load_error, code) end
  return {
    issuer = options.oidc_issuer, client_id = options.oidc_client_id, client_secret = secret,
    ca = options.oidc_ca ~= "" and options.oidc_ca or nil, scopes = options.oidc_scopes,
    groups_claim = options.oidc_groups_claim, roles = roles, public_url = proxy.url,
    api_path = proxy.path .. "/api/v1", redirect_uri = proxy.url .. "/api/v1/session/oidc/callback",
  }
end

return M
