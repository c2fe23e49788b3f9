-- An HTTP/1.1 server. A separate thread (modules/http) handles sockets, TLS and parsing. Each complete request is
-- passed to a handler that runs in its own task, and may wait:
--
--     local http = require "mycorrizal.http"
--     local server = assert(http.serve { listen = "127.0.0.1:8080" })
--     server:route("GET", "/hello/:name", function(request)
--       return { body = ("Hello, %s\n"):format(request.params.name) }
--     end)
--
-- Several Lua states in one process can serve different paths on the same address, if their options are the same.

local core <const> = require "mycorrizal.core"
local departure <const> = require "mycorrizal.http.departure"
local io_socket <const> = require "mycorrizal.io.socket"
local native <const> = require "mycorrizal.modules.native"
local poll <const> = require "mycorrizal.io.poll"
local responses <const> = require "mycorrizal.http.responses"
local session_resources <const> = require "mycorrizal.util.session_resources"
local task <const> = require "mycorrizal.task"
local text <const> = require "mycorrizal.text"
local unknown_options <const> = require "mycorrizal.util.unknown_options"
local util_handler <const> = require "mycorrizal.util.handler"

local M <const> = {}

local check_serve_options <const> = unknown_options("serve", { "listen", "certificate", "key", "clients" }, {
  "connections", "requests", "head", "held", "patience", "idle",
})
local check_route_options <const> = unknown_options("route", {}, { "body", "patience" })

--- The options of `http.serve()`.
---@class myco.http.options
---@field listen string IP address and port to listen on, as ADDRESS:PORT. Port 0 selects a free port.
---@field certificate string? PEM file with the certificate chain. Without it, the server does not use TLS.
---@field key string? PEM file with the private key.
---@field clients string? File of CA certificates. Clients must present a certificate signed by one of these CAs.
---@field connections integer? Maximum number of open connections. Further connections get status 503.
---@field requests integer? Maximum number of concurrent requests. Further requests get status 503.
---@field head string|integer? Maximum size of a request's headers. Larger headers get status 431.
---@field held string|integer? Maximum total size of all requests in progress. Further requests get status 503.
---@field patience string|number? Time limit for receiving a request's headers. Clients that transfer less than 1 KB per
--- second also time out after this duration.
---@field idle string|number? Maximum idle time between two requests on a connection. (default: "75s")

local DEFAULT_OPTIONS <const> = {
  connections = 1000, requests = 256, head = "16KiB", held = "64MiB", patience = "10s", idle = "75s",
}

--- An HTTP request, as the handler of a route receives it.
---@class myco.http.request
---@field method string The method, such as "GET".
---@field path string Request path, as the client sent it.
---@field query table<string, string> Decoded query parameters. If a name is repeated, the last value is used.
---@field query_string string? The query as the client sent it, without the question mark.
---@field headers table<string, string> Headers by lowercase name. Repeated headers are joined with ", ".
---@field params table<string, string> Path parameters of the route, such as { name = "Ada" }.
---@field body string The request body.
---@field client string Address of the client.
---@field left fun()? A callback that your handler can set, to stop waiting. It is called once if the client disconnects
--- before the response ends, even if that happened before you set it. A client that has closed only its sending side
--- is still connected.

--- The HTTP response that the handler of a route returns.
---@class myco.http.answer
---@field status integer? HTTP status, from 200 to 999. (default: 200, or 204 without a body)
---@field headers table<string, string|string[]>? The response headers. To send a header several times, give it a list
--- of values. The server ignores Content-Length and Transfer-Encoding, and sets them itself.
---@field body string|fun(send: fun(bytes: string): true?)|nil Response body. To stream the body at the client's pace,
--- pass a function that calls send() for each part. send() returns nil after the client has disconnected, after HEAD,
--- and with status 204 or 304. The response ends when the function returns, so join its tasks first. If the function
--- raises or returns an error, the connection is aborted.
---@field later (fun(reply: fun(give: fun(): myco.http.answer)): fun())? A function that defers the response. If you set
--- `later`, set no other field. The server calls your `later` function with a callback, `reply`. When the response is
--- ready, call `reply` with a function that returns the response. The server does not keep the request in memory while
--- it waits for the response. The `later` function must return a cancellation callback, which the server calls if it
--- gives up waiting for the response.
---@field socket fun(socket: myco.http.socket)? A function that accepts a WebSocket upgrade. If you set `socket`, set no
--- other field. Your function then uses its `socket` argument to send and receive messages. The socket is closed when
--- the function returns.
---@field listener (fun(socket: myco.http.socket): myco.http.listener)? Accepts a WebSocket upgrade like `socket`, but
--- uses callbacks instead of one task per connection. Prefer `listener` to `socket` if the server has thousands of
--- connections.

--- The limits of one route.
---@class myco.http.route_options
---@field body string|integer? Maximum size of a request body. Larger requests get 413. (default: 10MiB)
---@field patience string|number? Time limit for the handler to start its response. If the limit expires, the client
--- gets 503. (default: 30s)

--- An HTTP server, as `http.serve()` returns it.
---@class myco.http.server
---@field address string Address to which the server is bound.
---@field private native any the server's handle in the C module
---@field private poll myco.io.poll
---@field private routes { handler: function, names: string[], pattern: string, params_pattern: string }[]
---@field private route_ids table<string, integer> by method and pattern
---@field private blocked_senders table<any, fun(is_connected: boolean)[]> by request: senders waiting for buffer space
---@field private sockets table<any, any> open WebSockets, by the key of their request
---@field private pending table<any, { left: fun()? }> by request: the object to notify if the client leaves
---@field private closed boolean?
---@field private event_task myco.task
local Server <const> = { replaceable_field = "routes" } -- See mycorrizal.modules.state_resources.
Server.__index = Server
Server.__tostring = function(self) return "HTTP server on " .. self.address end

local Route <const> = {}
Route.__index = Route

local function install_route(route)
  local server <const>, id <const> = route.server, route.id
  if not server.native:route(id, route.method, route.path, route.body_size, route.patience_ms) then return false end
  server.routes[id], server.route_ids[route.method .. route.pattern] = route, id
  return true
end

--- Removes the route, or restores the one that it has replaced.
---@private
function Route:close()
  session_resources.untrack(self)
  if self.server.closed or self.server.routes[self.id] ~= self then return end
  if self.replaced then return install_route(self.replaced) end
  self.server.native:unroute(self.id)
  self.server.route_ids[self.method .. self.pattern] = nil
end

-- Returns the route if an earlier version of the running script has added it.
local function find_inherited_route(server, method, pattern)
  local route <const> = server.routes[server.route_ids[method .. pattern]]
  local owner <const> = session_resources.owner_of()
  if not route or not owner or owner == owner.inherited then return nil end
  local holder <const> = session_resources.is_resource(route) and route or server
  return owner.inherited and session_resources.owner_of(holder) == owner.inherited and route or nil
end

-- Requests

--- Parses a URL query string or URL-encoded form data into a table.
---@param query string? The URL-encoded text, such as "a=1&b=2".
---@return table<string, string>
function M.parse_query(query)
  local fields = {}
  for name, value in (query or ""):gmatch("([^&=]+)=?([^&]*)") do
    fields[core.percent_decode(name, true)] = core.percent_decode(value, true)
  end
  return fields
end

-- Compiles a route such as "/hooks/:name/*rest" to a Lua pattern, and returns the names of its parameters too.
local function compile_route(path)
  local names = {}
  local pattern = path:gsub("[^%w/:*_]", "%%%0"):gsub("/([:*])([%w_]*)", function(kind, name)
    names[#names + 1] = name
    return kind == ":" and "/([^/]+)" or "/(.*)"
  end)
  return "^" .. pattern .. "$", names
end

local function path_params(pattern, names, path)
  local params = {}
  for i, value in ipairs { path:match(pattern) } do
    if names[i] then params[names[i]] = core.percent_decode(value) end
  end
  return params
end

local compiled_routes <const> = {} -- cache by route path; it needs no limit, because routes are few

--- Matches a path against a route. Returns the path parameters, or nil if the path does not match.
---@param route string Route pattern, such as "/hooks/:name".
---@param path string Request path as the client sent it, such as "/hooks/ada".
---@return table<string, string>?
function M.match(route, path)
  compiled_routes[route] = compiled_routes[route] or { compile_route(route) }
  local pattern <const>, names <const> = table.unpack(compiled_routes[route])
  return path:find(pattern) and path_params(pattern, names, path) or nil
end

-- Responses

--- Waits until the client has read most of what was sent. Returns nil if the client has disconnected.
---@param key any
---@return true?
---@private
function Server:wait_for_capacity(key)
  local is_connected = task.await(function(callback)
    if self.closed then return nil end
    local callbacks <const> = self.blocked_senders[key] or {}
    self.blocked_senders[key], callbacks[#callbacks + 1] = callbacks, callback
    return true
  end)
  return is_connected or nil
end

--- Removes a WebSocket that has closed.
---@param key any
---@private
function Server:remove_websocket(key) self.sockets[key] = nil end

local function serve_request(self, key, exchange)
  local request = exchange:request() ---@type any
  local route = self.routes[request.route]
  request.params, request.route = path_params(route.params_pattern, route.names, request.path), nil
  request.query_string = request.query
  request.query = M.parse_query(request.query_string --[[@as string?]])
  local _ <close> = departure.watch(self.pending, key, exchange, request)
  local label <const> = request.method .. " " .. request.path
  responses.respond(self, key, exchange, function() return route.handler(request) end, label)
end

-- The server

local function handle_next_event(self)
  local kind, key, payload, is_text = self.native:take()
  if not kind then return nil end
  local socket, pending = self.sockets[key], self.pending[key]
  if kind == "request" then
    util_handler.start(self, serve_request, self, key, payload)
  elseif kind == "trouble" then
    core.report("http: " .. key)
  elseif kind == "message" then
    if socket then socket:put(payload, is_text) end
  elseif kind == "room" then
    responses.wake_senders(self, key, true)
  else
    responses.wake_senders(self, key, false)
    if socket then socket:on_disconnect() end
    if pending then departure.notify(pending) end
  end
  return kind
end

local function event_loop(self)
  self.native:accept()
  while true do
    self.poll:wait()
    while handle_next_event(self) do end
  end
end

local function resolve_options(given)
  check_serve_options(given)
  local options = setmetatable({}, { __index = DEFAULT_OPTIONS })
  for name, value in pairs(given) do options[name] = value end
  local address, message, code = io_socket.parse_address(options.listen or "")
  if not address then return nil, "listen: " .. message, code end
  if address.path then return nil, "listen: the address must be HOST:PORT, not a socket path", "EINVAL" end
  if not options.certificate ~= not options.key or options.clients and not options.key then
    return nil, "TLS needs both a certificate and its key: set both, or neither", "EINVAL"
  end
  return {
    host = address.host, port = address.port, certificate = options.certificate, key = options.key,
    clients = options.clients, connections = options.connections, requests = options.requests,
    head = text.size_bytes(options.head, "head"), held = text.size_bytes(options.held, "held"),
    patience = text.duration_ms(options.patience, "patience") // 1, idle = text.duration_ms(options.idle, "idle") // 1,
  }
end

--- Starts an HTTP server and returns immediately. The server has no routes until you add them. Unless it shares its
--- address, it accepts no connection before the calling task is suspended, so add the routes first.
---@param given myco.http.options The server's options.
---@return myco.http.server?
---@return string? message
---@return string? code
function M.serve(given)
  local options, message, code = resolve_options(given)
  if not options then return nil, message, code end
  local native_lib
  native_lib, message, code = native.load("http")
  if not native_lib then return nil, message, code end
  local native_server
  native_server, message, code = native_lib.open(options)
  if not native_server then return nil, message, code end
  local self = setmetatable({
    address = native_server:address(), native = native_server, poll = poll.open(native_server:event()), routes = {},
    route_ids = {}, blocked_senders = {}, sockets = {}, pending = {},
  }, Server)
  self.event_task = task.start(event_loop, self)
  return session_resources.track(self, self.event_task)
end

--- Adds a route. Each request runs handler(request) in its own task. HEAD and OPTIONS requests need no route of their
--- own. In a server that a script has inherited through its `state`, the route replaces one of an earlier version.
---@param method string HTTP method, such as "GET".
---@param path string Pattern such as "/hooks/:name". ":name" matches one segment; a final "*name" matches the rest.
---@param options myco.http.route_options|fun(request: myco.http.request): myco.http.answer? Limits for this route: see
--- `http.route_options`. If you need none, pass the handler here.
---@param handler (fun(request: myco.http.request): myco.http.answer?)? The function that handles each request.
---@return true?
---@return string? message
---@return string? code The error code is EEXISTS if the route already exists.
function Server:route(method, path, options, handler)
  local route_options = options
  if type(options) == "function" then route_options, handler = {}, options end
  check_route_options(route_options)
  if not path:find("^/[^%s?#]*$") then error(("'%s' is not a valid route path"):format(path), 2) end
  if not method:find("^%u+$") then error(("'%s' is not a valid HTTP method"):format(method), 2) end
  local pattern, names = compile_route(path)
  -- The C module has already compared the fixed segments, which a client may percent-encode.
  local params_pattern <const> = compile_route((path:gsub("/[^/:*][^/]*", "/_"))):gsub("/_", "/[^/]+")
  local replaced <const> = find_inherited_route(self, method, pattern)
  local route <const> = setmetatable({
    server = self, id = replaced and replaced.id or #self.routes + 1, method = method, path = path, handler = handler,
    pattern = pattern, names = names, body_size = text.size_bytes(route_options.body or "10MiB"),
    patience_ms = text.duration_ms(route_options.patience or "30s") // 1 | 0, replaced = replaced,
    params_pattern = params_pattern,
  }, Route)
  if not install_route(route) then return nil, ("the route %s %s already exists"):format(method, path), "EEXISTS" end
  if replaced then replaced.replaced = nil end
  -- A route that a script adds to an earlier version's server must not outlast a failed start.
  if session_resources.owner_of() ~= session_resources.owner_of(self) then session_resources.track(route) end
  return true
end

--- Returns the server's current statistics. The field `answered` counts the responses for each HTTP status. If several
--- server objects share one address, the statistics cover all of them. `connections` is the number of open connections,
--- and `requests` is the total number of requests. `refused` counts the connections that were rejected because of the
--- connection limit. The field `held` is the total size in bytes of the requests in progress.
---@return { connections: integer, requests: integer, refused: integer, held: integer, answered: table } counts the
--- statistics
function Server:counts()
  return self.native:counts()
end

--- Stops listening, unless another server object uses the same address. Queued requests get 503. Handlers that are
--- already running can still respond.
function Server:close()
  if self.closed then return end
  self.closed = true
  session_resources.untrack(self)
  self.event_task:cancel()
  self.poll:close()
  self.native:close()
  for key in pairs(self.blocked_senders) do responses.wake_senders(self, key, false) end
  for _, socket in pairs(self.sockets) do socket:finish() end
end
Server.__close = Server.close

return M
