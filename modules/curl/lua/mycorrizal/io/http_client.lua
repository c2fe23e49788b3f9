-- The HTTP client for all modules, built on libcurl (modules/curl). A request suspends only the calling task.

local content_encoding <const> = require "mycorrizal.io.content_encoding"
local core <const> = require "mycorrizal.core"
local http <const> = require "mycorrizal.io.http"
local native <const> = require "mycorrizal.modules.native"
local poll <const> = require "mycorrizal.io.poll"
local redact <const> = require "mycorrizal.util.redact"
local text <const> = require "mycorrizal.text"

local M <const> = {}

local DEFAULT_TIMEOUT_S <const> = 30
local DEFAULT_RESPONSE_BYTES_MAX <const> = 1 << 20
local PARTIAL_BYTES_MIN <const> = 4096 -- Read at least this many bytes, because fewer may not decompress to anything.
local IDLE_SESSIONS_MAX <const> = 8
local REDIRECTS_MAX <const> = 10
local EXCERPT_BYTES_MAX <const> = 200
local REDIRECT_STATUSES <const> = { [301] = true, [302] = true, [303] = true, [307] = true, [308] = true }

---@class myco.io.http_client.options
---@field ca string? PEM file of the CA certificates to trust instead of the system's.
---@field certificate string? PEM file of a client certificate.
---@field key string? PEM file of the client certificate's private key.
---@field proxy string|false|nil URL of a proxy, or false for none. (default: from the environment)
---@field timeout number|string|nil Time limit for a request, including its response. (default: 30 s)
---@field response_max integer? Maximum size of a response body after decompression, in bytes. (default: 1 MiB)

---@class myco.io.http_client.request
---@field url string
---@field method string? (default: POST with a body, otherwise GET)
---@field headers table<string, string>?
---@field body string?
---@field timeout number|string|nil Overrides the client's option.
---@field response_max integer? Overrides the client's option.
---@field partial boolean? Returns the response even if its body is too large or breaks off.
---@field follow boolean? Follows redirects.

---@class myco.io.http_client.response
---@field status integer
---@field fields table<string, string> Headers by lowercase name. Repeated headers are joined with ", ".
---@field body string
---@field url string URL of the last request, after redirects.
---@field is_partial boolean Whether the body is incomplete. See the request's `partial`.

---@class myco.io.http_client
---@field private options myco.io.http_client.options
---@field private curl table
---@field private idle { native: any, poll: myco.io.poll }[] Sessions that have no request in progress.
---@field private is_closed boolean?
local Client <const> = {}
Client.__index = Client

--- Creates a client, which keeps its connections open between requests. Several tasks can use it concurrently.
---@param options myco.io.http_client.options?
---@return myco.io.http_client?
---@return string? message
---@return string? code
function M.new(options)
  options = options or {}
  if options.key and not options.certificate then
    return nil, "the option `key` is the private key of a client certificate: set `certificate` too", "EINVAL"
  end
  local curl <const>, message, code = native.load "curl"
  if not curl then return nil, message, code end
  local client <const> = setmetatable({ options = options, curl = curl, idle = {} }, Client)
  return client
end

local function percent_encode(char) return ("%%%02X"):format(char:byte()) end

local escape <const> = core.escaper(function(char) return char:find "^[^%w%-._~]$" and percent_encode(char) end)

--- Percent-encodes a value for a path segment, a query parameter or a form.
---@param value string
---@return string
function M.escape(value) return escape(value) end

--- Resolves a link against a URL. Returns nil unless the result is a valid HTTP or HTTPS URL.
---@param url string
---@param link string?
---@return string? url
---@return string? origin Scheme, host and port.
function Client:resolve(url, link)
  link = link and link:match "^[^#]*":gsub("[%c \128-\255]", percent_encode)
  local resolved_url <const>, origin <const> = self.curl.resolve(url, link ~= "" and link or nil)
  if not resolved_url or not origin:find "^https?:" then return nil end
  return resolved_url, origin:lower()
end

-- Returns the headers, plus any missing default headers, as a flat list: name, value, name, value.
local function flatten_headers_with_defaults(headers, address)
  local list <const> = {}
  local default_headers <const> = {
    ["User-Agent"] = "mycorrizal", ["Accept-Encoding"] = content_encoding.ACCEPTED,
    Authorization = address.authorization,
  }
  for name, value in pairs(headers or {}) do
    if not tostring(name):find "^[%w!#$%%&'*+.^_`|~-]+$" then
      return nil, ("%q is not a valid name for an HTTP header"):format(tostring(name))
    elseif value:find "[\0-\8\10-\31\127]" then
      return nil, ("the HTTP header %s contains a control character"):format(name)
    end
    for default in pairs(default_headers) do
      if default:lower() == name:lower() then default_headers[default] = nil end
    end
    list[#list + 1], list[#list + 2] = name, value
  end
  for name, value in pairs(default_headers) do list[#list + 1], list[#list + 2] = name, value end
  return list
end

local function close_session(session)
  session.poll:close()
  session.native:close()
end

local function acquire_session(self)
  if self.idle[1] then return table.remove(self.idle) end
  local session <const>, descriptor_or_message <const>, code <const> = self.curl.open()
  if not session then return nil, descriptor_or_message, code end
  return { native = session, poll = poll.open(descriptor_or_message) }
end

local function run_transfer(self, settings, headers)
  local session, message, code = acquire_session(self)
  if not session then return { message = message, code = code } end
  local result, wait_ms
  local _ <close> = setmetatable({}, { __close = function() -- `result` is nil if the task was cancelled.
    if not result or self.is_closed or #self.idle >= IDLE_SESSIONS_MAX then return close_session(session) end
    self.idle[#self.idle + 1] = session
  end })
  local is_started
  is_started, message, code = session.native:start(settings, headers)
  if not is_started then return { message = message, code = code } end
  while true do
    result, wait_ms = session.native:step()
    if result then return result end
    session.poll:wait(wait_ms)
  end
end

local function transfer_settings(self, request, address, is_cross_origin)
  local options <const> = self.options
  local settings <const> = {
    url = ("%s://%s%s"):format(address.tls and "https" or "http", address.host_field, address.target),
    method = request.method or request.body and "POST" or "GET", body = request.body,
    timeout_ms = math.max(1, math.ceil(text.duration_ms(request.timeout or options.timeout or DEFAULT_TIMEOUT_S))),
    response_max = request.response_max or options.response_max or DEFAULT_RESPONSE_BYTES_MAX,
    proxy = options.proxy == false and "" or options.proxy, ca = options.ca,
  }
  if not is_cross_origin then settings.certificate, settings.key = options.certificate, options.key end
  return settings
end

-- Decompresses the body. An empty body is returned as it is, unless one was expected (status 200 for a GET).
local function decode_body(result, encoding, settings)
  local expects_body <const> = settings.method == "GET" and result.status == 200
  if not encoding or result.body == "" and not expects_body then return result.body end
  return content_encoding.decode(encoding, result.body, settings.response_max)
end

local function send_once(self, request, is_cross_origin)
  local address, message, code = http.parse_url(request.url)
  if not address then return nil, message, code end
  local settings <const> = transfer_settings(self, request, address, is_cross_origin)
  local headers <const>, problem <const> = flatten_headers_with_defaults(request.headers, address)
  if not headers then return nil, problem, "EINVAL" end
  local size_max <const> = settings.response_max
  if request.partial then settings.response_max = math.max(size_max, PARTIAL_BYTES_MIN) end
  local result <const> = run_transfer(self, settings, headers)
  if result.code and not (request.partial and result.status) then
    return nil, redact.text(("%s: %s"):format(request.url, result.message)), result.code
  end
  local fields <const> = {}
  for i = 1, #result, 2 do
    local name <const>, value <const> = result[i]:lower(), result[i + 1]:gsub("[\r\n]", "")
    fields[name] = fields[name] and ("%s, %s"):format(fields[name], value) or value
  end
  local body, prefix
  body, message, code, prefix = decode_body(result, fields["content-encoding"], settings)
  if not body and not request.partial then return nil, redact.text(("%s: %s"):format(request.url, message)), code end
  return { status = result.status, fields = fields, body = (body or prefix or ""):sub(1, size_max), url = request.url,
    is_partial = result.code ~= nil or not body or #body > size_max }
end

--- Returns a copy of `headers` with the header `name` added, unless it is already present.
---@param headers table<string, string>?
---@param name string
---@param value string?
---@return table<string, string>
function M.with_default(headers, name, value)
  local headers_copy <const> = {}
  for header_name, header_value in pairs(headers or {}) do
    headers_copy[header_name] = header_value
    if tostring(header_name):lower() == name:lower() then value = nil end
  end
  if value then headers_copy[name] = value end
  return headers_copy
end

-- Sends a request and follows redirects. Headers and the client certificate are not sent to another origin. For a
-- request other than GET, only a 307 or 308 redirect within the same origin is followed.
local function follow_redirects(self, request)
  local is_get <const> = not request.body and (request.method or "GET") == "GET"
  local current_request, is_anonymous = request, false
  for _ = 0, REDIRECTS_MAX do
    local response <const>, message, code = send_once(self, current_request, is_anonymous)
    if not response or not REDIRECT_STATUSES[response.status] or not response.fields.location then
      return response, message, code
    end
    local url <const>, origin <const> = self:resolve(current_request.url, response.fields.location)
    is_anonymous = is_anonymous or origin ~= select(2, self:resolve(request.url))
    if not is_get and (is_anonymous or response.status < 307) then return response end
    if not url or not http.parse_url(url) or current_request.url:find "^https:" and not url:find "^https:" then
      local reason <const> = url and http.parse_url(url) and "not encrypted" or "not a valid HTTP URL"
      return nil, redact.text(("%s redirects to %s, which is not followed because it is %s")
        :format(current_request.url, text.printable(response.fields.location), reason)), "EDENIED"
    end
    local authorization <const> = assert(http.parse_url(request.url)).authorization
    current_request = {
      url = url, headers = not is_anonymous and M.with_default(request.headers, "Authorization", authorization) or nil,
      method = request.method, body = request.body, timeout = request.timeout, response_max = request.response_max,
      partial = request.partial,
    }
  end
  return nil, ("%s redirects more than %d times"):format(redact.text(request.url), REDIRECTS_MAX), "EDENIED"
end

--- Sends a request and waits for the response, whatever its status. An error message names the URL without its secrets.
---@param request myco.io.http_client.request
---@return myco.io.http_client.response?
---@return string? message
---@return string? code
function Client:request(request)
  if request.follow then return follow_redirects(self, request) end
  return send_once(self, request, false)
end

--- Closes the connections. A request that is in progress finishes first.
function Client:close()
  self.is_closed = true
  while self.idle[1] do close_session(table.remove(self.idle)) end
end
Client.__close = Client.close

--- Sends one request on a connection of its own. See Client:request().
---@param request myco.io.http_client.request
---@param options myco.io.http_client.options?
---@return myco.io.http_client.response?
---@return string? message
---@return string? code
function M.request(request, options)
  local client <close>, message, code = M.new(options)
  if not client then return nil, message, code end
  return client:request(request)
end

--- Returns the status and the start of the body for an error message, without the secrets of the request.
---@param response myco.io.http_client.response
---@param request myco.io.http_client.request
---@param secrets string[]? Further values to mask.
---@return string
function M.describe(response, request, secrets)
  local body <const> = redact.text(redact.text(response.body:sub(1, 1 << 16), secrets),
    http.secrets_of(request.url, request.headers or {}))
  local excerpt <const> = text.printable((body:gsub("%s+", " "):sub(1, EXCERPT_BYTES_MAX)))
  return excerpt ~= "" and ("%d: %s"):format(response.status, excerpt) or tostring(response.status)
end

--- Returns the seconds in the response's Retry-After header, at most one hour, or nil.
---@type fun(response: { fields: table<string, string> }): number?
M.retry_after = http.retry_after

--- Returns whether the same request may succeed later, given the status of its response or the code of its failure.
---@type fun(status_or_code: integer|string): boolean
M.is_transient = http.is_transient

return M
