-- The NATS server module. NATS subjects, queue groups, requests and headers map to those of the cluster, on every node.
-- JetStream's streams and buckets map to the cluster's streams and septa (jetstream.lua).

local authentication <const> = require "nats.authentication"
local core <const> = require "mycorrizal.core"
local endpoints <const> = require "nats.endpoints"
local jetstream <const> = require "nats.jetstream"
local json <const> = require "mycorrizal.json"
local loop <const> = require "mycorrizal.io.loop"
local native <const> = require "mycorrizal.modules.native"
local task <const> = require "mycorrizal.task"
local text <const> = require "mycorrizal.text"
local version <const> = require "nats.version"

local identity_of <const> = authentication.identity_of

local PAYLOAD_BYTES_MAX <const> = 8 * 1024 * 1024 -- the cluster's limit for any message
local DRAIN_TIMEOUT_MS <const> = 5000 -- time for requests in flight to finish at the end of a graceful shutdown

---@class nats.server
---@field node myco.node
---@field options table
---@field limits table
---@field server any The server object of the C module.
---@field jetstream nats.jetstream
---@field endpoints nats.endpoint[] for TCP and, optionally, for WebSocket
---@field info table the INFO for TCP clients
---@field monitor myco.http.server?
---@field is_lame_duck true?
---@field slow integer The count of slow clients when it was last logged.
---@field dropped integer The count of dropped messages when it was last logged.

--- Disconnects all clients, and returns when none is left. The server must have stopped listening. The clients get half
--- of the time to leave on their own. The rest are disconnected evenly over the second half, so that they do not all
--- reconnect to the other nodes at once.
---@param server any The server object of the C module.
---@param duration_ms integer
---@param on_halfway fun() Called between the two halves, or earlier if all clients have left.
local function disconnect_clients(server, duration_ms, on_halfway)
  local deadline_ms <const>, client_count <const> = loop.now_ms() + duration_ms, server:counts().open
  while loop.now_ms() < deadline_ms - duration_ms / 2 and server:counts().open > 0 do task.sleep "20ms" end
  on_halfway()
  while true do
    local remaining_ms <const> = deadline_ms - loop.now_ms()
    local clients_to_keep <const> = remaining_ms > 0 and math.floor(client_count * 2 * remaining_ms / duration_ms) or 0
    if server:dismiss(clients_to_keep) == 0 then return end
    task.sleep "20ms"
  end
end

local function read_limits(options)
  local limits = {}
  for _, name in ipairs { "patience", "ping", "stall", "lame_duck" } do
    local duration_ms <const>, message, code = text.parse_duration(options[name])
    if not duration_ms then return nil, ("option %s: %s"):format(name, message), code end
    limits[name] = math.ceil(duration_ms)
  end
  for _, name in ipairs { "payload", "unread" } do
    local size_bytes <const>, message = core.size(options[name])
    if not size_bytes then return nil, ("option %s: %s"):format(name, message), "EINVAL" end
    limits[name] = size_bytes
  end
  if limits.payload > PAYLOAD_BYTES_MAX then return nil, "option 'payload' must be at most 8MiB", "EINVAL" end
  if limits.unread < 2 * limits.payload then
    return nil, "option 'unread' must be at least twice as large as option 'payload'", "EINVAL"
  end
  if options.connections < 1 then return nil, "option 'connections' must be at least 1", "EINVAL" end
  if options.buckets ~= "auto" and options.buckets ~= "septum" and options.buckets ~= "stream" then
    return nil, "option 'buckets' must be 'auto', 'septum' or 'stream'", "EINVAL"
  end
  return limits
end

-- Returns the INFO message. It lists the other nodes in connect_urls, so that clients can fail over.
local function server_info(self, endpoint)
  local node <const>, is_secured <const> = self.node, self.node.access:is_secured()
  local has_tls <const> = self.options.certificate ~= ""
  return {
    server_id = tostring(node.id), server_name = node.name, version = version.SERVER, proto = 1, go = "none",
    host = endpoint.host, port = endpoint.port, headers = true, max_payload = self.limits.payload, jetstream = true,
    api_lvl = version.API_LEVEL, auth_required = is_secured, ldm = self.is_lame_duck,
    tls_required = has_tls, tls_verify = self.options.clients ~= "", connect_urls = endpoint.others,
  }
end

local function update_server_info(self)
  self.info = server_info(self, self.endpoints[1])
  for i, endpoint in ipairs(self.endpoints) do
    self.server:set_info(json.encode(server_info(self, endpoint)):sub(1, -2), self.info.auth_required, i > 1)
  end
end

local function recheck_permissions(self)
  update_server_info(self)
  authentication.recheck_permissions(self)
end

local function log_slow_and_dropped(self)
  local counts <const> = self.server:counts()
  if counts.slow > self.slow then
    core.note("nats", ("disconnected %d slow clients that did not read their messages"):format(counts.slow - self.slow))
  end
  if counts.dropped > self.dropped then
    core.note("nats",
      ("dropped %d published messages that the cluster could not queue or store"):format(counts.dropped - self.dropped))
  end
  self.slow, self.dropped = counts.slow, counts.dropped
end

local function log_dropped_messages_loop(self)
  while true do
    task.sleep "1s"
    log_slow_and_dropped(self)
  end
end

local function add_endpoint(self, service, host, advertised_address, bound_address, port)
  local address <const> = advertised_address ~= "" and advertised_address or bound_address
  table.insert(self.endpoints, { service = service, host = host, port = port, address = address, others = {} })
  update_server_info(self)
end

local function open_optional_listeners(self)
  local options <const> = self.options
  if options.websocket_listen ~= "" then
    local listen_address <const>, message = endpoints.parse_listen_option(options, "websocket_listen")
    if not listen_address then return nil, message, "EINVAL" end
    local bound_address <const>, port, code = self.server:listen_websocket(listen_address.host, listen_address.port)
    if not bound_address then return nil, "option 'websocket_listen': " .. port, code end
    add_endpoint(self, "nats-websocket", listen_address.host, options.websocket_advertise, bound_address, port)
    core.note("nats", ("WebSocket listener on %s://%s"):format(self.info.tls_required and "wss" or "ws", bound_address))
  end
  if options.monitor_listen ~= "" then
    local monitor <const>, message, code = require("nats.monitoring").serve(self)
    if not monitor then return nil, message, code end
    self.monitor = monitor
    core.note("nats", ("monitoring on http://%s/varz"):format(monitor.address))
  end
  return true
end

local function enter_lame_duck_mode(self)
  self.is_lame_duck = true
  self.server:stop_listening()
  update_server_info(self)
  endpoints.stop_advertising(self.endpoints)
  disconnect_clients(self.server, self.limits.lame_duck,
    function() self.jetstream.registry:prepare_shutdown() end)
  self.jetstream.registry:prepare_shutdown() -- Releases the leases of push consumers, whose subscribers have now left.
end

return {
  name = "nats",
  doc = "A NATS protocol server. NATS clients can connect to any node, and publish and subscribe on the same subjects "
    .. "as the rest of the cluster.",
  options = {
    listen = {
      type = "string", default = "127.0.0.1:4222",
      doc = "Listen address, as numeric HOST:PORT. Port 0 selects a free port, which is logged.",
    },
    advertise = {
      type = "string", default = "",
      doc = "Address (HOST:PORT) at which clients can reach this NATS server. The other nodes announce this address to "
        .. "their NATS clients.",
    },
    websocket_listen = {
      type = "string", default = "",
      doc = "Listen address for WebSocket clients, as numeric HOST:PORT. Without it, WebSocket is disabled.",
    },
    websocket_advertise = {
      type = "string", default = "",
      doc = "Address (HOST:PORT) of this node that the other nodes announce to their WebSocket clients.",
    },
    websocket_origins = {
      type = "string", default = "",
      doc = "Comma-separated origins of the web pages that may connect, such as https://example.com, or * for all.",
    },
    monitor_listen = {
      type = "string", default = "",
      doc = "Listen address for /healthz, /varz and /jsz, as numeric HOST:PORT. They have no authentication or TLS.",
    },
    lame_duck = {
      type = "string", default = "1s", doc = "Time over which a graceful shutdown disconnects the clients.",
    },
    certificate = { type = "string", default = "", doc = "TLS certificate file (PEM). Without it, TLS is disabled." },
    key = { type = "string", default = "", doc = "TLS private key file (PEM)." },
    clients = {
      type = "string", default = "",
      doc = "CA certificate file for mTLS. Clients must present a certificate that one of these CAs signed.",
    },
    everybody = {
      type = "boolean", default = false,
      doc = "As long as the cluster has no users, gives clients on other machines full access without logging in.",
    },
    buckets = {
      type = "string", default = "auto",
      doc = "How new key-value buckets are stored: 'stream', as in nats-server, or 'septum', which C and Lua programs "
        .. "can open by name. 'auto' means 'septum' only in a cluster that ran this module in version 0.1.0.",
    },
    connections = { type = "integer", default = 10000, doc = "Maximum number of open connections." },
    subscriptions = { type = "integer", default = 65536, doc = "Maximum number of subscriptions per client." },
    payload = { type = "string", default = "1MiB", doc = "Maximum size of a message, up to 8MiB." },
    unread = {
      type = "string", default = "64MiB",
      doc = "Maximum size of a client's unread messages. Above this size, the client is disconnected.",
    },
    patience = {
      type = "string", default = "10s",
      doc = "Timeout after which a client that does not read its messages is disconnected.",
    },
    stall = {
      type = "string", default = "100ms",
      doc = "Maximum time for which a publisher is paused to let a slow subscriber catch up.",
    },
    ping = { type = "string", default = "2m", doc = "Idle time after which the server pings a client." },
  },

  start = function(node, options)
    local limits <const>, message, code = read_limits(options)
    if not limits then return nil, message, code end
    local listen <const>, address_error = endpoints.parse_listen_option(options, "listen")
    local allows_origin <const>, origin_error = endpoints.parse_origin_filter(options.websocket_origins)
    if not listen or not allows_origin then return nil, address_error or origin_error, "EINVAL" end
    local native_lib <const>, load_error, load_code = native.load "nats"
    if not native_lib then return nil, load_error, load_code end
    assert(node:ready "1h")
    local core_calls <const>, node_pointer, loop_pointer = core.module_calls(node.handle, "nats")
    if not core_calls then return nil, node_pointer, loop_pointer end
    local self = { node = node, options = options, limits = limits, endpoints = {}, slow = 0, dropped = 0 }
    local function option_or_nil(name) return options[name] ~= "" and options[name] or nil end
    local on_closed
    local server, open_error, open_code = native_lib.open {
      calls = core_calls, node = node_pointer, loop = loop_pointer, host = listen.host, port = listen.port,
      allows_origin = allows_origin, certificate = option_or_nil "certificate", key = option_or_nil "key",
      authorities = option_or_nil "clients", clients = options.connections, patience = limits.patience,
      payload = limits.payload, unread = limits.unread, subscriptions = options.subscriptions, ping = limits.ping,
      stall = limits.stall, everybody = options.everybody,
      on_connect = function(...) authentication.start_login(self, ...) end,
      may = function(user, user_since, writes, name, is_bucket)
        local subsystem <const> = is_bucket and "bucket" or "cytoplasm"
        return node.access:may(identity_of(user, user_since), subsystem, writes and "write" or "read", name)
      end,
      on_request = function(...) self.jetstream:on_request(...) end,
      on_subscribed = function(subject) self.jetstream.registry:on_subscribe(subject) end,
      on_closed = function() if on_closed then on_closed() end end,
      on_trouble = function(error_message) core.report("nats: " .. error_message) end,
    }
    if not server then return nil, open_error, open_code end
    self.server, self.jetstream = server, jetstream.open(node, server, identity_of, options.buckets, limits.unread)
    local function close_server()
      if self.monitor then self.monitor:close() end
      self.jetstream:close()
      endpoints.stop_advertising(self.endpoints)
      task.await(function(callback)
        on_closed = callback
        server:close()
        return true
      end)
    end
    add_endpoint(self, "nats", listen.host, options.advertise, server:address())
    local is_open <const>, failure, failure_code = open_optional_listeners(self)
    if not is_open then
      close_server()
      return nil, failure, failure_code
    end
    local function on_endpoint_change() update_server_info(self) end
    for _, endpoint in ipairs(self.endpoints) do endpoints.advertise(node, endpoint, on_endpoint_change) end
    local address <const> = self.endpoints[1].address
    local log_task <const> = task.start(log_dropped_messages_loop, self)
    local stop_permission_watch <const> =
      node.access.revocation:watch_permissions(function() recheck_permissions(self) end,
        function(deadline_ms) server:extend_input_deadline(deadline_ms) end)
    recheck_permissions(self) -- permissions may have changed while the service was being advertised
    core.note("nats", ("listening on %s://%s"):format(option_or_nil "certificate" and "tls" or "nats", address))
    return {
      address = address, websocket_address = self.endpoints[2] and self.endpoints[2].address,
      before_close = function() enter_lame_duck_mode(self) end,
      before_close_timeout = ("%dms"):format(limits.lame_duck + DRAIN_TIMEOUT_MS),
      counts = function() return server:counts() end,
      stop = function()
        log_task:cancel()
        stop_permission_watch()
        close_server()
      end,
    }
  end,
}
