-- Authenticates API requests. A program sends a credential with each request (Authorization: Bearer …). A browser sends
-- it once and receives a session cookie, which scripts cannot read and other sites cannot use.
--
-- The cluster stores each session's user and the hash of its cookie. A session is therefore valid on every node, and a
-- backup contains nothing to sign in with. Until the cluster has users, the node prints a token for the first sign-in.

local access <const> = require "mycorrizal.access"
local core <const> = require "mycorrizal.core"
local error_response <const> = require "control.error_response"
local json <const> = require "mycorrizal.json"
local loop <const> = require "mycorrizal.io.loop"
local sign_in_lockout <const> = require "control.sign_in_lockout"

local M <const> = {}

local COOKIE_NAME <const> = "mycorrizal"
local SESSION_SEPTUM <const>, SESSION_TTL_S <const> = "_sessions", 12 * 3600
local FIRST_TOKEN_TTL <const> = "1d"
local LOGIN_CACHE_TTL_MS <const>, LOGIN_CACHE_MAX <const> = 60000, 1000

---@class control.sessions
---@field single_sign_on control.oidc? It is set if OpenID Connect is configured.
---@field lockout control.lockout
---@field private node myco.node
---@field private public_origin string? The origin of the option public_url.
---@field private septum myco.septum?
---@field private login_cache table<string, { name: string, since: integer?, until_ms: number }> by credential hash
---@field private login_cache_size integer
local SessionStore <const> = {}
SessionStore.__index = SessionStore

local function open_septum(self)
  if self.septum then return self.septum end
  local message, code
  self.septum, message, code =
    self.node.mycel:septum(SESSION_SEPTUM, { kind = "durable", ttl = SESSION_TTL_S, hyphae = 4 })
  return self.septum, message, code
end

local function unauthorized_response(message, code)
  local status = code == "EDENIED" and 401 or nil
  return error_response.new(code, message, status, { ["WWW-Authenticate"] = "Bearer" })
end

-- Verification is deliberately slow, so each client's success (but not its permissions) is cached for a minute. A
-- client locked out for failed attempts is rejected first, or a cache hit would confirm a guess at no cost.
local function verify_credential(self, credential, client, is_sign_in)
  local lockout_response = self.lockout:lockout_response(client)
  if lockout_response then return nil, lockout_response end
  local hash, now = core.digest(client .. " " .. credential), loop.now_ms()
  local cached = self.login_cache[hash]
  if cached and cached.until_ms > now and cached.since == self.node.access:since(cached.name) then
    if is_sign_in then self.node.audit:sign_in(cached.name, client, true) end
    return cached
  end
  local name, message, code = self.node.access:login(credential, client)
  lockout_response = self.lockout:lockout_response(client) -- concurrent attempts may have reached the limit by now
  if lockout_response then return nil, lockout_response end
  if not name then
    if code == "EDENIED" then self.lockout:count_failure(client) end
    return nil, unauthorized_response(message, code)
  end
  if self.login_cache_size >= LOGIN_CACHE_MAX then self.login_cache, self.login_cache_size = {}, 0 end
  cached = { name = name, since = self.node.access:since(name), until_ms = now + LOGIN_CACHE_TTL_MS }
  self.login_cache[hash], self.login_cache_size = cached, self.login_cache_size + 1
  return cached
end

--- Creates a single-use token for signing in at any control node. Returns nil if the cluster already has users.
---@return string?
---@return string? message
---@return string? code
function SessionStore:create_bootstrap_token()
  if self.node.access:has_users() then return nil end
  local septum, message, code = open_septum(self)
  if not septum then return nil, message, code end
  local token = access.new_secret()
  local version
  version, message, code = septum:put("first/" .. self.node.name, core.digest(token), { ttl = FIRST_TOKEN_TTL })
  if not version then return nil, message, code end
  return token
end

local function redeem_initial_admin_token(self, credential)
  if self.node.access:has_users() then return nil end
  local septum <const>, digest <const> = open_septum(self), core.digest(credential)
  if not septum then return nil end
  for _, member in ipairs(self.node:inspect "members" or {}) do
    local key <const> = "first/" .. member.name
    if septum:get(key) == digest then
      return septum:take(key) == digest and { name = "admin", is_first = true } or nil
    end
  end
end

local function session_cookie(request)
  return (request.headers.cookie or ""):match("%f[%w]" .. COOKIE_NAME .. "=(%x+)")
end

-- Formats a Set-Cookie value. If `path` is nil, browsers scope the cookie to the directory of the URL that set it,
-- including any proxy prefix. Other applications behind the same proxy then never receive it.
local function format_set_cookie(value, ttl_s, is_https, path)
  return ("%s=%s; Max-Age=%d; HttpOnly; SameSite=Strict%s%s"):format(
    COOKIE_NAME, value, ttl_s, path and "; Path=" .. path or "", is_https and "; Secure" or "")
end

-- Returns whether the client uses HTTPS. A browser's Origin header shows that, whatever a proxy uses to connect.
local function uses_https(request)
  local scheme <const> = (request.headers.origin or ""):match "^(https?)://"
  if scheme then return scheme == "https" end
  return request.is_https
end

-- Stores a new session, and returns its secret.
local function store_session(self, user)
  local septum, message, code = open_septum(self)
  if not septum then return nil, message, code end
  local session_secret <const> = access.new_secret()
  local version
  version, message, code = septum:put("session/" .. core.digest(session_secret),
    { name = user.name, since = user.since, is_first = user.is_first })
  return version and session_secret, message, code
end

-- Returns whether another site's page sent the request. Checks Sec-Fetch-Site first, but browsers send it only to HTTPS
-- and loopback addresses. Then accepts X-Requested-With, which another site could send only after a CORS preflight that
-- this server never approves. Compares Origin with Host last, because a proxy may rewrite Host.
local function is_cross_site(self, request)
  local origin, fetch_site = request.headers.origin, request.headers["sec-fetch-site"]
  if fetch_site then return fetch_site ~= "same-origin" and fetch_site ~= "none" end
  if not origin or origin == self.public_origin or request.headers["x-requested-with"] == "mycorrizal" then
    return false
  end
  return origin:match("^%a+://(.*)$") ~= (request.public_host or request.headers.host)
end

local function authenticate_session(self, request, client)
  local session_secret = session_cookie(request)
  if not session_secret then return nil, unauthorized_response(self.node.access.STRANGER, "EDENIED") end
  if request.method ~= "GET" and is_cross_site(self, request) then
    return nil, error_response.new("EDENIED", "cross-site request rejected: the request came from another site's page")
  end
  local septum, message, code = open_septum(self)
  if not septum then return nil, error_response.new(code, message) end
  local session
  session, message, code = septum:get("session/" .. core.digest(session_secret))
  if not session and code then return nil, error_response.new(code, message) end
  local access_control = self.node.access
  if not session or session.is_first and access_control:has_users()
      or session.since ~= access_control:since(session.name) then
    return nil, unauthorized_response("the session has expired or was revoked: sign in again", "EDENIED")
  end
  return { name = session.name, since = session.since, from = client, all = session.is_first }
end

--- Returns the user who sent a request, or nil and the error response.
---@param request control.request
---@return myco.who?
---@return myco.http.answer? refusal
function SessionStore:authenticate(request)
  self.node.access.revocation:wait_after_stall()
  local credential = (request.headers.authorization or ""):match("^[Bb]earer +(%S+)$")
  if not credential then return authenticate_session(self, request, request.client) end
  local user, error_reply = verify_credential(self, credential, request.client)
  if not user then return nil, error_reply end
  return { name = user.name, since = user.since, from = request.client }
end

--- Handles POST /session {"token": "…"}, which starts a session.
---@param request control.request
---@return myco.http.answer
function SessionStore:sign_in(request)
  local body = json.decode(request.body)
  if type(body) ~= "table" or type(body.token) ~= "string" then
    return error_response.new("EINVAL", 'the request body must contain a token: {"token": "…"}')
  end
  if is_cross_site(self, request) then
    return error_response.new("EDENIED", "cross-site request rejected: the request came from another site's page")
  end
  local user, error_reply = redeem_initial_admin_token(self, body.token), nil
  if user then self.node.audit:sign_in(user.name, request.client, true) end
  if not user then user, error_reply = verify_credential(self, body.token, request.client, true) end
  if not user then return error_reply --[[@as myco.http.answer]] end
  local session_secret <const>, message, code = store_session(self, user)
  if not session_secret then return error_response.new(code, message) end
  local cookie <const> = format_set_cookie(session_secret, SESSION_TTL_S, uses_https(request))
  return {
    headers = { ["Set-Cookie"] = cookie, ["Content-Type"] = "application/json" },
    body = json.encode { name = user.name } .. "\n",
  }
end

--- Begins a session for a user whom single sign-on has authenticated, and returns the Set-Cookie header.
---@param name string
---@param path string The path of the API, as the browser sees it.
---@param is_https boolean
---@return string?
---@return string? message
---@return string? code
function SessionStore:create_sso_session(name, path, is_https)
  local secret <const>, message, code = store_session(self, { name = name, since = self.node.access:since(name) })
  if not secret then return nil, message, code end
  return format_set_cookie(secret, SESSION_TTL_S, is_https, path)
end

--- Handles DELETE /session, which ends the session.
---@param request control.request
---@return myco.http.answer
function SessionStore:sign_out(request)
  local session_secret, septum = session_cookie(request), open_septum(self)
  if session_secret and septum then
    local was_deleted, message, code = septum:del("session/" .. core.digest(session_secret))
    if was_deleted == nil then return error_response.new(code, message) end
  end
  return { headers = { ["Set-Cookie"] = format_set_cookie("", 0, uses_https(request)) } }
end

---@param node myco.node
---@param public_origin string?
---@return control.sessions
function M.new(node, public_origin)
  return setmetatable({
    node = node, public_origin = public_origin, login_cache = {}, login_cache_size = 0, lockout = sign_in_lockout.new(),
  }, SessionStore)
end

return M
