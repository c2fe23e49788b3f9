-- The control module: serves the `pulse` commands as an HTTP API and a web page. Any node can run it, and all control
-- nodes are interchangeable, because their state is stored in the cluster.
--
-- These routes are not part of the API, and need no authentication:
--
--     GET /                     Returns the web page of the control plane.
--     GET /page/*file           Returns a script, style sheet or other file of the web page.
--     GET /api/v1/openapi.json  Returns the OpenAPI 3.1 description of the API.

local alert_webhook <const> = require "control.alert_webhook"
local command_routes <const> = require "control.command_routes"
local authentication <const> = require "control.authentication"
local backoff <const> = require "mycorrizal.backoff"
local command <const> = require "mycorrizal.command"
local core <const> = require "mycorrizal.core"
local daemon_endpoints <const> = require "control.daemon_endpoints"
local error_response <const> = require "control.error_response"
local fleet_upkeep <const> = require "control.fleet_upkeep"
local handle_call <const> = require "control.handle_call"
local http <const> = require "mycorrizal.http"
local idempotency <const> = require "control.idempotency"
local ip_address <const> = require "control.ip_address"
local json <const> = require "mycorrizal.json"
local metrics_history <const> = require "control.metrics_history"
local oidc_routes <const> = require "control.oidc.routes"
local oidc_settings <const> = require "control.oidc.settings"
local openapi <const> = require "control.openapi"
local page <const> = require "control.page"
local rate_limit <const> = require "control.rate_limit"
local reverse_proxy <const> = require "control.reverse_proxy"
local end_revoked_requests <const> = require "control.end_revoked_requests"
local route_authorization <const> = require "control.route_authorization"
local routes <const> = require "control.routes"
local sign_in <const> = require "control.oidc.sign_in"
local task <const> = require "mycorrizal.task"
local tracing <const> = require "control.tracing"
local zero_bytes <const> = require "control.zero_bytes"

local API_PREFIX <const> = "/api/v1"

local WRITE_OPTIONS <const> = { cas = true, ["dry-run"] = true, ttl = true, version = true }

-- A write must not ignore a condition or an argument in its query string. It ignores names that mean nothing to it.
local function find_query_error(request, route)
  for name in pairs(request.method ~= "GET" and request.query or {}) do
    local option <const> = name:lower():gsub("_", "-")
    local is_meaningful <const> = option:find "^if%-" or WRITE_OPTIONS[option] or (route.arguments or {})[option]
    if is_meaningful and not (route.query or {})[name] then
      return ("this %s route has no query parameter '%s', so nothing was changed: pass arguments in the JSON body, "
        .. "and a condition in the header If-Match or If-None-Match"):format(request.method, name)
    end
  end
  return zero_bytes.find_field_error(request.query)
end

local function register_routes(node, server, proxy, session_store, rate_limiter)
  ---@param route { limits: myco.http.route_options?, query: table?, arguments: table?, response_type: string? }
  local function add_user_route(method, path, route, handle)
    local is_stream <const> = route.response_type == "text/event-stream"
    local handler <const> = tracing.wrap_handler(node.traces, API_PREFIX .. path, function(request)
      request.method = method -- HEAD runs as GET, and the server omits the body.
      local user, error_reply = session_store:authenticate(request)
      if user then error_reply = rate_limiter:reject_if_over_limit(user) end
      local url_error <const> = not error_reply
        and (zero_bytes.find_field_error(request.params) or find_query_error(request, route))
      if url_error then error_reply = error_response.new("EINVAL", url_error) end
      return error_reply or end_revoked_requests.run_revocable(node, session_store, user, request, handle, is_stream)
    end)
    server:route(method, API_PREFIX .. path, route.limits or { body = "1MiB" }, handler)
  end
  for _, call in ipairs(command_routes) do
    local has_secret = assert(command.find(call[3])).secret ~= nil
    add_user_route(call[1], call[2], { arguments = handle_call.accepted_parameters(call) }, function(user, request)
      return idempotency.run_once(node, user, request, has_secret,
        function() return handle_call.run_command(node, user, call, request) end)
    end)
  end
  local extra_routes <const> = routes.non_command_routes(node, session_store, command_routes)
  for _, row in ipairs(oidc_routes.routes(session_store.single_sign_on)) do extra_routes[#extra_routes + 1] = row end
  for _, extra_route in ipairs(extra_routes) do
    local method, path, _, handle = table.unpack(extra_route)
    if extra_route.auth == "user" then
      add_user_route(method, path, extra_route, route_authorization.with_permission_check(node, method, path, handle))
    else
      server:route(method, API_PREFIX .. path, extra_route.limits or {}, handle)
    end
  end
  server:route("GET", "/", function(request) return page.serve_static_file("index.html", request) end)
  server:route("GET", "/page/*file", function(request) return page.serve_static_file(request.params.file, request) end)
  local openapi_document
  server:route("GET", API_PREFIX .. "/openapi.json", function()
    if not openapi_document then
      local description <const> = openapi.build_document(command_routes, extra_routes, require("mycorrizal").version)
      description.servers = { { url = proxy.path .. API_PREFIX } }
      openapi_document = json.encode(description) .. "\n"
    end
    return { headers = { ["Content-Type"] = "application/json" }, body = openapi_document }
  end)
end

local function warn_if_exposed_without_tls(address)
  local host <const> = ip_address.parse(address:match "^%[?(.-)%]?:%d+$" or "")
  for _, loopback in ipairs { "127.0.0.0/8", "::1" } do
    if host and ip_address.contains(assert(ip_address.parse_range(loopback)), host) then return end
  end
  core.warned("control", ("%s is reachable from other machines and does not use TLS, so credentials and data cross the "
    .. "network unencrypted. Set the options `certificate` and `key`, or let only a reverse proxy with TLS reach this "
    .. "address"):format(address))
end

-- Logs a single-use sign-in token if the cluster has no users yet.
local function log_first_token(node, address, session_store)
  node:ready("1h")
  local retry_backoff <const> = backoff.new(0.1, 5)
  local token, message = session_store:create_bootstrap_token()
  if message then
    core.note("control", ("cannot store the token for the first sign-in: %s; retrying"):format(message))
  end
  while message do
    task.sleep(retry_backoff:next())
    token, message = session_store:create_bootstrap_token()
  end
  if token then
    local page_address = address:sub(1, -#API_PREFIX) -- keeps the trailing "/"
    page_address = page_address:gsub("//0%.0%.0%.0:", "//localhost:"):gsub("//%[::%]:", "//localhost:")
    core.note("control", ("no users exist yet: you can sign in once at %s with the token %s"):format(
      page_address, token))
  end
end

return {
  name = "control",
  doc = "The control plane: a web page, and an HTTP API for the pulse commands.",
  options = {
    listen = {
      type = "string", default = "127.0.0.1:7949",
      doc = "Listen address, as numeric HOST:PORT. Port 0 selects a free port, which is logged.",
    },
    advertise = {
      type = "string", default = "",
      doc = 'URL of this node that daemons use for failover if their current control node fails. Use "none" to exclude '
        .. "this node. (default: public_url, or else the listen address)",
    },
    certificate = { type = "string", default = "", doc = "TLS certificate file (PEM). Without it, TLS is disabled." },
    key = { type = "string", default = "", doc = "TLS private key file (PEM)." },
    trusted_proxies = {
      type = "string", default = "",
      doc = "IP addresses or CIDR ranges of reverse proxies, separated by commas. Only these proxies are trusted to "
        .. "identify the original client with the headers X-Forwarded-For, X-Forwarded-Proto and X-Forwarded-Host.",
    },
    public_url = {
      type = "string", default = "",
      doc = "URL at which users reach the web page through a reverse proxy, such as https://example.com/myco.",
    },
    oidc_issuer = {
      type = "string", default = "", doc = "Issuer URL of an OpenID Connect provider. It enables single sign-on.",
    },
    oidc_client_id = { type = "string", default = "", doc = "Client ID of the control plane at the provider." },
    oidc_client_secret = {
      type = "string", default = "",
      doc = "File that contains the client secret. Omit it for a public OpenID Connect client, which has no secret.",
    },
    oidc_roles = {
      type = "string", default = "",
      doc = "Maps the identity provider's groups to roles, as comma-separated GROUP=ROLE pairs. Only users who belong "
        .. "to one of these groups can use single sign-on.",
    },
    oidc_groups_claim = {
      type = "string", default = "groups",
      doc = "Name of the OpenID Connect claim that lists a user's groups. Use dots for a nested claim, such as "
        .. "realm_access.roles.",
    },
    oidc_scopes = {
      type = "string", default = "openid profile email",
      doc = "Scopes to request, separated by spaces. Some providers report a user's groups only if you request the "
        .. "scope `groups`.",
    },
    oidc_ca = {
      type = "string", default = "",
      doc = "File of CA certificates (PEM) to trust for the provider, instead of the system's.",
    },
    webhook = {
      type = "string", default = "",
      doc = "URL to notify when a health check finds a problem, and when the problem is resolved.",
    },
    webhook_secret = {
      type = "string", default = "", doc = "File with the base64 secret that signs webhook requests.",
    },
    webhook_every = {
      type = "string", default = "15s",
      doc = "Interval between health checks for the webhook. A new or resolved problem is reported only after two "
        .. "consecutive checks confirm it.",
    },
    rate = {
      type = "integer", default = 100,
      doc = "Rate limit per user, in requests per second. Short bursts of up to 4 times this number of requests are "
        .. "allowed. 0 disables the limit.",
    },
  },

  start = function(node, options)
    local has_tls = options.certificate ~= ""
    local ok, option_error, option_code = alert_webhook.check_options(options)
    if ok then ok, option_error, option_code = fleet_upkeep.check_advertise_option(options.advertise) end
    if not ok then return nil, option_error, option_code end
    local proxy
    proxy, option_error, option_code = reverse_proxy.new(options)
    if not proxy then return nil, option_error, option_code end
    local sso_settings
    sso_settings, option_error, option_code = oidc_settings.from_options(options, proxy)
    if sso_settings == nil then return nil, option_error, option_code end
    local server, message, code = http.serve {
      connections = daemon_endpoints.DAEMONS_MAX, requests = daemon_endpoints.DAEMONS_MAX,
      listen = options.listen, certificate = has_tls and options.certificate or nil,
      key = has_tls and options.key or nil,
    }
    if not server then return nil, message, code end
    local session_store = authentication.new(node, proxy.origin)
    session_store.single_sign_on = sso_settings and sign_in.new(node, session_store, sso_settings) or nil
    local scheme <const> = has_tls and "https" or "http"
    register_routes(node, proxy:wrap_server(server), proxy, session_store, rate_limit.new(options.rate))
    local address = ("%s://%s%s"):format(scheme, server.address, API_PREFIX)
    core.note("control", "listening on " .. address)
    if not has_tls then warn_if_exposed_without_tls(server.address) end
    local stop_detecting_stalls <const> = node.access.revocation:detect_stalls()
    local background_tasks <const> = {
      task.start(log_first_token, node, proxy.url and proxy.url .. API_PREFIX or address, session_store),
      task.start(alert_webhook.run_webhook_notifier, node, options), task.start(metrics_history.run_recorder, node),
      task.start(fleet_upkeep.run_maintenance, node, options.advertise ~= "" and options.advertise or proxy.url, scheme,
        server.address),
    }
    return {
      address = server.address,
      fleet_status = function() return require("control.fleet_status").read(node) end,
      stop = function()
        for _, background_task in ipairs(background_tasks) do background_task:cancel() end
        stop_detecting_stalls()
        server:close()
      end,
    }
  end,
}
