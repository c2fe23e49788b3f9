-- The API routes that are not `pulse` commands: sign-in, event streams, raw data access and the daemons' endpoints.
-- Each route is both served and described in the OpenAPI document.

local allowed_commands <const> = require "control.allowed_commands"
local call_result_feed <const> = require "control.call_result_feed"
local cluster_event_feed <const> = require "control.cluster_event_feed"
local daemon_endpoints <const> = require "control.daemon_endpoints"
local daemon_record_routes <const> = require "control.daemon_record_routes"
local daemon_replies <const> = require "control.daemon_replies"
local daemon_websocket <const> = require "control.daemon_websocket"
local data_route_table <const> = require "control.data_route_table"
local json_response <const> = require "control.json_response"
local status_report <const> = require "mycorrizal.daemon.status_report"
local workflow_tap_feed <const> = require "control.workflow_tap_feed"

local M <const> = {}

---@class control.route
---@field [1] string the HTTP method
---@field [2] string the path pattern, below /api/v1
---@field [3] string the summary
---@field [4] fun(...): myco.http.answer the handler: handle(user, request) for users, otherwise handle(request)
---@field auth "user"|"daemon"|nil who may call the route; nil means anyone
---@field limits myco.http.route_options?
---@field query table<string, string>? descriptions of the query parameters, by name
---@field body table<string, string>|"bytes"|nil descriptions of the JSON body's fields, or "bytes" for a raw body
---@field headers table<string, string>? descriptions of the request headers, by name
---@field response_type string? the media type of the response, if it is not JSON
---@field status integer? 204 if a successful response has no body
---@field is_websocket boolean?
---@field redirects boolean? It responds with status 303, and is meant for a browser's navigation.

local EVENT_STREAM <const> = "text/event-stream"

local function user_routes(node, sessions, calls)
  local function describe_session(user)
    return json_response {
      name = user.name, node = node.name, cluster = (node:inspect "status" or {}).cluster,
      may = allowed_commands.list_for_user(node, user),
    }
  end
  local function sign_in_state(request)
    local user, error_reply = sessions:authenticate(request)
    if error_reply and error_reply.status ~= 401 then return error_reply end
    local has_users <const> = node.access:has_users()
    return json_response {
      signed_in = user ~= nil, has_users = has_users, node = not has_users and node.name or nil,
      oidc_url = sessions.single_sign_on and sessions.single_sign_on.url,
    }
  end
  return {
    { "GET", "/sign-in", "Reports whether the client is signed in, and whether the cluster has users.", sign_in_state },
    {
      "GET", "/events", "Streams cluster events as they occur.",
      function(user, request) return cluster_event_feed.serve_events(node, user, request) end,
      auth = "user", response_type = EVENT_STREAM,
      query = { after = "The ID of the last event received. It is an alternative to the header Last-Event-ID." },
    },
    {
      "GET", "/watch", "Streams the responses of up to 16 GET routes as server-sent events. Sends each route's "
        .. "current response first, and then every change to that response.",
      function(user, request) return call_result_feed.handle(node, user, calls, request) end,
      auth = "user", response_type = EVENT_STREAM,
      query = { calls = "1 to 16 paths separated by spaces, such as: /nodes /workflows" },
    },
    {
      "GET", "/workflows/:name/tap", "Streams a live sample of the records that pass through a workflow.",
      function(user, request) return workflow_tap_feed.serve_samples(node, user, request) end,
      auth = "user", response_type = EVENT_STREAM,
      query = {
        step = "Shows only the input and output of this workflow step.", daemon = "The daemon that runs the workflow.",
      },
    },
    {
      "GET", "/session", "Returns the authenticated user and the commands that the user may run.", describe_session,
      auth = "user",
    },
    {
      "POST", "/session", "Signs in and sets a session cookie.", function(request) return sessions:sign_in(request) end,
      limits = { body = "4KiB" },
      body = { token = "A user's credential, or the token that was logged at the first start." },
    },
    { "DELETE", "/session", "Signs out.", function(request) return sessions:sign_out(request) end, status = 204 },
  }
end

local function daemon_routes(node)
  local handlers, record_routes = daemon_endpoints.new(node), daemon_record_routes.new(node)
  local routes <const> = {
    {
      "POST", "/daemons", "Registers a machine as a daemon.",
      function(request) return handlers:handle_enrolment(request) end, limits = { body = "4KiB" },
      body = { token = "The token from `pulse daemon invite`.", name = "The name of the daemon." },
    },
    {
      "POST", "/daemons/:name/link",
      "Reports a daemon's status, and waits for changes to its assignments (long polling).",
      function(request) return handlers:handle_poll(request) end, auth = "daemon",
      limits = { body = status_report.SIZE_MAX, patience = "50s" },
    },
    {
      "POST", "/daemons/:name/asks/:id",
      "Submits a daemon's reply to a request that the daemon received from the control plane.",
      function(request) return daemon_replies.handle(node, request) end, auth = "daemon", limits = { body = "1MiB" },
    },
    {
      "POST", "/daemons/:name/receipts",
      "Stores a workflow's checkpoint, so that another daemon can resume the workflow.",
      function(request) return handlers:handle_receipt(request) end, auth = "daemon", limits = { body = "4MiB" },
    },
    {
      "POST", "/daemons/:name/failed", "Transfers a workflow's failed records when the workflow moves to another "
        .. "daemon.",
      function(request) return handlers:handle_failed_records(request) end, auth = "daemon", limits = { body = "1MiB" },
    },
  }
  for _, kind in ipairs { "streams", "septa" } do
    routes[#routes + 1] = {
      "POST", ("/daemons/:name/%s/*part"):format(kind),
        ("Accepts records that a daemon forwards, and writes them to one of the cluster's %s."):format(kind),
      function(request) return record_routes:handle_write(kind, request) end, auth = "daemon",
      limits = { body = "5MiB" },
    }
  end
  routes[#routes + 1] = {
    "POST", "/daemons/:name/reads/*part", "Reads data from the cluster for a daemon's workflows.",
    function(request) return record_routes:handle_read(request) end, auth = "daemon",
    limits = { body = "1MiB", patience = "30s" }, response_type = "application/msgpack",
  }
  local websocket_server <const> = daemon_websocket.new(table.move(routes, 1, #routes, 1, {}), function(name, secret)
    return handlers:is_valid_secret(name, secret)
  end)
  routes[#routes + 1] = {
    "GET", "/daemons/:name/link", "Opens a WebSocket that carries all requests of a daemon.",
    function(request) return websocket_server:serve(request) end, auth = "daemon", is_websocket = true,
  }
  return routes
end

---@param node myco.node
---@param sessions control.sessions
---@param calls control.call[]
---@return control.route[]
function M.non_command_routes(node, sessions, calls)
  local routes = user_routes(node, sessions, calls)
  for _, group in ipairs { data_route_table.routes(node), daemon_routes(node) } do
    table.move(group, 1, #group, #routes + 1, routes)
  end
  return routes
end

return M
