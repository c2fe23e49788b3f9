-- Asking servers over HTTP/1.1, in the clear or over TLS, also by way of a proxy. What comes back is bounded.

local base64 <const> = require "mycorrizal.base64"
local hosts <const> = require "mycorrizal.io.connect"
local loop <const> = require "mycorrizal.io.loop"
local redact <const> = require "mycorrizal.redact"
local secured <const> = require "mycorrizal.io.tls"
local task <const> = require "mycorrizal.task"
local text <const> = require "mycorrizal.text"

local M <const> = {}

local HEAD_MAX <const> = 16 << 10
local BODY_MAX <const> = 1 << 20
local TIMEOUT <const> = "5s"
local WAIT_MAX <const> = 3600 -- seconds that a server may ask for

---@class myco.http.response
---@field status integer
---@field fields table<string, string> by their names in lower case
---@field body string
---@field private is_old boolean HTTP/1.0

-- A URL that cannot be parsed cannot be redacted reliably either, so all that may be a login or a query is left out.
local function invalid_url(url)
  local shown <const> = redact.text((url:gsub("^([^@]-//).*@", "%1"):gsub("^[^/]*@", ""):gsub("%?.*", "?…")))
  return ("'%s' is not a valid URL: use http://HOST:PORT/…"):format(shown), "EINVAL"
end

local function basic_authorization(login)
  login = login:gsub("%%(%x%x)", function(digits) return string.char(tonumber(digits, 16)) end)
  return "Basic " .. base64.encode(login:find(":", 1, true) and login or login .. ":")
end

--- Host, port and target of an address. `authorization` is the header for a user and password in the URL.
---@param url string
---@return { host: string, port: integer, target: string, host_field: string, tls: boolean, authorization: string? }?
---@return string? message
---@return string? code
function M.parse_url(url)
  local secure, authority, target = url:match("^http(s?)://([^/?#]+)([^#]*)$")
  if not authority then return nil, invalid_url(url) end
  local login <const>, place = authority:match "^(.*)@(.*)$"
  authority = place or authority
  local host, port = authority:match("^(.-):(%d+)$")
  host = (host or authority):gsub("^%[(.*)%]$", "%1")
  port = math.tointeger(tonumber(port or secure == "s" and 443 or 80))
  if target:sub(1, 1) ~= "/" then target = "/" .. target end
  if host == "" or port < 1 or port > 65535 or url:find("[%c%s]") or not authority:find "^%[" and host:find ":" then
    return nil, invalid_url(url)
  end
  return {
    host = host, port = port, target = target, host_field = authority, tls = secure == "s",
    authorization = login and basic_authorization(login),
  }
end

-- ── Reading ── a reader is {stream, bytes}, and `most` where an answer's body may be larger

local function most_of(reader) return reader.most or BODY_MAX end

local function more(reader)
  local bytes, message, code = reader.stream:read()
  if not bytes then return nil, message, code end
  reader.bytes = reader.bytes .. bytes
  return true
end

-- Up to and with `mark`, which must come within `limit` bytes.
local function read_until(reader, mark, limit)
  while true do
    local _, stop = reader.bytes:find(mark, 1, true)
    if stop and stop <= limit then
      local found = reader.bytes:sub(1, stop)
      reader.bytes = reader.bytes:sub(stop + 1)
      return found
    end
    if #reader.bytes >= limit then return nil, "the HTTP response is too large", "ETOOBIG" end
    local ok, message, code = more(reader)
    if not ok then return nil, message, code end
  end
end

local function read_size(reader, size)
  if size > most_of(reader) then return nil, "the HTTP response is too large", "ETOOBIG" end
  while #reader.bytes < size do
    local ok, message, code = more(reader)
    if not ok then return nil, message, code end
  end
  local found = reader.bytes:sub(1, size)
  reader.bytes = reader.bytes:sub(size + 1)
  return found
end

-- Consumes the end of a chunked body, so that the next response on the connection begins with its status line.
local function skip_trailer(reader)
  local left = HEAD_MAX
  repeat
    local line, message, code = read_until(reader, "\r\n", left)
    if not line then return nil, message, code end
    left = left - #line
  until line == "\r\n"
  return true
end

local function read_chunks(reader)
  local parts, total = {}, 0
  while true do
    local line, message, code = read_until(reader, "\r\n", 256)
    local size = line and tonumber(line:match("^%s*(%x+)"), 16)
    if not size then return nil, message or "invalid HTTP response: a chunk has no size", code or "EPROTO" end
    if size == 0 then
      local ok
      ok, message, code = skip_trailer(reader)
      return ok and table.concat(parts), message, code
    end
    total = total + size
    if total > most_of(reader) then return nil, "the HTTP response is too large", "ETOOBIG" end
    local chunk
    chunk, message, code = read_size(reader, size + 2)
    if not chunk then return nil, message, code end
    parts[#parts + 1] = chunk:sub(1, size)
  end
end

local function read_rest(reader)
  while #reader.bytes <= most_of(reader) do
    if not more(reader) then return reader.bytes end
  end
  return nil, "the HTTP response is too large", "ETOOBIG"
end

local function read_response(reader)
  local head, message, code = read_until(reader, "\r\n\r\n", HEAD_MAX)
  if not head then return nil, message, code end
  local status = math.tointeger(tonumber(head:match("^HTTP/1%.%d (%d%d%d)")))
  if not status then return nil, "the server's response is not valid HTTP", "EPROTO" end
  local response = { status = status, fields = {}, is_old = head:find("^HTTP/1%.0") ~= nil }
  for name, value in head:gmatch("\n([^:\r\n]+):[ \t]*([^\r\n]-)[ \t]*\r") do response.fields[name:lower()] = value end
  local size = tonumber(response.fields["content-length"])
  if (response.fields["transfer-encoding"] or ""):lower() == "chunked" then
    response.body, message, code = read_chunks(reader)
  elseif size then
    response.body, message, code = read_size(reader, math.tointeger(size) or most_of(reader) + 1)
  elseif status == 101 or status == 204 or status == 304 then
    response.body = ""
  else
    response.body, message, code = read_rest(reader)
  end
  if not response.body then return nil, message, code end
  return response
end

-- Whether the other side closes the connection behind this answer: HTTP/1.0 does, unless it says otherwise.
local function is_last(response)
  local said = (response.fields.connection or ""):lower()
  return said:find("close", 1, true) ~= nil or response.is_old and not said:find("keep-alive", 1, true)
end

-- "Wed, 21 Oct 2026 07:28:00 GMT" as ms since 1970; nil: it is no date.
local function read_date(said)
  local day, month, year, clock = said:match "^%a+, (%d%d) (%a%a%a) (%d%d%d%d) (%d%d:%d%d:%d%d) GMT$"
  local place = month and ("JanFebMarAprMayJunJulAugSepOctNovDec"):find(month, 1, true)
  return place and text.read_time(("%s-%02d-%sT%sZ"):format(year, (place + 2) // 3, day, clock))
end

--- Returns the secrets that a request carries, which a server may quote in its response.
---@param url string
---@param fields table<string, string> header fields
---@return string[]
function M.secrets_of(url, fields)
  local secrets <const> = redact.secrets_in(url)
  for name, value in pairs(fields) do
    if redact.is_secret_name(name) then secrets[#secrets + 1] = value:match "^%a+ (%S+)$" or value end
  end
  local address <const> = M.parse_url(url)
  secrets[#secrets + 1] = address and address.authorization and address.authorization:match "%S+$"
  return secrets
end

--- Seconds that a server asks to be left alone for, in numbers or as a date; nil: it does not.
---@param response { fields: table<string, string> }
---@return number?
function M.retry_after(response)
  local said <const> = response.fields["retry-after"]
  if not said then return nil end
  local seconds = tonumber(said)
  if not seconds then
    local at_ms <const> = read_date(said)
    seconds = at_ms and (at_ms - loop.wall_ms()) / 1000
  end
  return seconds and math.max(0, math.min(seconds, WAIT_MAX))
end

-- ── Proxies ──

local function host_matches(host, list)
  for name in list:gmatch("[^,%s]+") do
    name = name:gsub("^%*?%.", "")
    if name == "*" or host == name or host:sub(-#name - 1) == "." .. name then return true end
  end
  return false
end

-- As other programs find it: HTTPS_PROXY, HTTP_PROXY, NO_PROXY, in either case.
local function proxy_for(address)
  local function variable(name) return os.getenv(name:lower()) or os.getenv(name) end
  local url = variable(address.tls and "HTTPS_PROXY" or "HTTP_PROXY")
  if not url or url == "" or host_matches(address.host, variable("NO_PROXY") or "") then return nil end
  return url:find("://", 1, true) and url or "http://" .. url
end

local function proxy_login(url)
  local login = url:match("^http://([^/@]+)@")
  return login and basic_authorization(login)
end

-- Has the proxy connect to the address: what follows goes there.
local function open_tunnel(connection, address, url)
  local login = proxy_login(url)
  local target = ("%s:%d"):format(address.host, address.port)
  local ok, message, code = connection:write(("CONNECT %s HTTP/1.1\r\nHost: %s\r\n%s\r\n"):format(
    target, target, login and ("Proxy-Authorization: %s\r\n"):format(login) or ""))
  if not ok then return nil, message, code end
  local head
  head, message, code = read_until({ stream = connection, bytes = "" }, "\r\n\r\n", HEAD_MAX)
  if not head then return nil, "cannot use the proxy: " .. message, code end
  if head:match("^HTTP/1%.%d 2%d%d") then return true end
  return nil, "the proxy rejected the connection: " .. head:match("^[^\r]*"), "EDENIED"
end

-- ── Asking ──

---@class myco.http.session a connection that is kept for several requests; through a proxy without a tunnel, and where
--- the other side keeps none, each has its own
---@field private address table
---@field private again fun(): myco.http.session?, string?, string? another connection to the same
---@field private is_over boolean? the other side closes this one
---@field private reader table
---@field private plain myco.io.stream
---@field private prefix string? of targets, for a proxy without a tunnel
---@field private fields string of the proxy
local Session <const> = {}
Session.__index = Session

local function dial(address, url, ca, proxy, has_tunnel)
  local first, message, code = address, nil, nil
  if proxy then first, message, code = M.parse_url((proxy:gsub("//[^/@]*@", "//"))) end
  if not first then return nil, "cannot use the proxy: " .. message, code end
  local plain
  plain, message, code = hosts.connect(first.host, first.port)
  if not plain then return nil, message, code end
  local self = setmetatable({ address = address, plain = plain, fields = "" }, Session)
  local connection, ok = plain, true ---@type any, any
  if proxy and not address.tls and not has_tunnel then
    local login = proxy_login(proxy)
    self.prefix = "http://" .. address.host_field
    self.fields = login and ("Proxy-Authorization: %s\r\n"):format(login) or ""
    self.fields = self.fields .. "Connection: close\r\n" -- some close it without a word
  elseif proxy then
    ok, message, code = open_tunnel(plain, address, proxy)
  end
  if ok and address.tls then
    connection, message, code = secured.connect(plain, address.host, type(ca) == "table" and ca or { ca = ca })
  end
  if not ok or not connection then
    plain:close()
    return nil, message, code
  end
  self.reader = { stream = connection, bytes = "" }
  self.again = function() return dial(address, url, ca, proxy, has_tunnel) end
  return self
end

local function renew(self)
  self.plain:close()
  local fresh, message, code = self.again()
  if not fresh then return nil, message, code end
  fresh.reader.most = self.reader.most
  self.plain, self.reader, self.is_over = fresh.plain, fresh.reader, nil
  return true
end

--- Sends a request and waits for the response.
---@param method string
---@param target string from "/" on
---@param body string?
---@param fields table<string, string>? header fields
---@return myco.http.response?
---@return string? message
---@return string? code
function Session:request(method, target, body, fields)
  local lines = { ("%s %s HTTP/1.1"):format(method, (self.prefix or "") .. target),
    "Host: " .. self.address.host_field, "User-Agent: mycorrizal" }
  if body then
    lines[#lines + 1] = "Content-Length: " .. #body
    if not (fields or {})["Content-Type"] then lines[#lines + 1] = "Content-Type: application/json" end
  end
  local authorization = self.address.authorization
  for name, value in pairs(fields or {}) do
    if name:lower() == "authorization" then authorization = nil end
    if (name .. value):find("[%c]") then return nil, "an HTTP header contains a control character", "EINVAL" end
    lines[#lines + 1] = name .. ": " .. value
  end
  lines[#lines + 1] = authorization and "Authorization: " .. authorization
  local head = table.concat(lines, "\r\n") .. "\r\n" .. self.fields .. "\r\n"
  local ok, message, code = true, nil, nil
  if self.is_over then ok, message, code = renew(self) end
  if ok then ok, message, code = self.reader.stream:write(head .. (body or "")) end
  if not ok then return nil, message, code end
  local response
  response, message, code = read_response(self.reader)
  self.is_over = response and (self.prefix ~= nil or is_last(response))
  return response, message, code
end

--- Makes the next request open a new connection.
function Session:expire() self.is_over = true end

--- Has it take larger bodies.
---@param size integer bytes
function Session:allow(size) self.reader.most = size end

--- So many bytes of what comes behind an answer that changed the protocol; waits for them.
---@param size integer
---@return string?
---@return string? message
---@return string? code
function Session:read(size) return read_size(self.reader, size) end

--- Writes there.
---@param bytes string
---@return true?
---@return string? message
---@return string? code
function Session:write(bytes) return self.reader.stream:write(bytes) end

function Session:close() self.plain:close() end
Session.__close = Session.close

--- Connects, by way of the proxy that the environment names.
---@param url string
---@param ca string|myco.io.secured.files|nil file of certificates to trust instead of the system's; or that file
--- together with a client certificate and its key
---@param has_tunnel boolean? also without TLS a proxy is to pass on whatever comes
---@return myco.http.session?
---@return string? message
---@return string? code EDENIED: the proxy refuses
function M.dial(url, ca, has_tunnel)
  local address, message, code = M.parse_url(url)
  if not address then return nil, message, code end
  return dial(address, url, ca, proxy_for(address), has_tunnel)
end

local function exchange(method, address, url, body, fields, ca)
  local session <close>, message, code = dial(address, url, ca)
  if not session then return nil, message, code end
  local all = { Connection = "close" }
  for name, value in pairs(fields or {}) do all[name] = value end
  return session:request(method, address.target, body, all)
end

--- Sends a request and waits for the response, 5 s at most; never by a proxy, since it is for neighbours.
---@param method string
---@param url string
---@param body string?
---@param fields table<string, string>? header fields
---@param ca string? file of certificates to trust instead of the system's
---@return myco.http.response?
---@return string? message
---@return string? code
function M.request(method, url, body, fields, ca)
  local address, message, code = M.parse_url(url)
  if not address then return nil, message, code end
  local response
  response, message, code = task.deadline(TIMEOUT, exchange, method, address, url, body, fields, ca)
  if not response then return nil, ("%s %s: %s"):format(method, redact.text((url:gsub("%?.*", ""))), message), code end
  return response
end

return M
