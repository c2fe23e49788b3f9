-- Accepts the TCP connections of a listening source, up to a limit. Runs a task for each, and closes idle connections.

local io_tls <const> = require "mycorrizal.io.tls"
local loop <const> = require "mycorrizal.io.loop"
local read_budget <const> = require "mycorrizal.io.read_budget"
local relative_path <const> = require "mycorrizal.connector.relative_path"
local socket <const> = require "mycorrizal.io.socket"
local task <const> = require "mycorrizal.task"

local M <const> = {}

local UNREAD_BYTES_MAX <const> = 64 * 1024 -- the unread bytes per connection, above which the sender gets backpressure
local TOTAL_UNREAD_MAX <const> = 2 << 20 -- The limit on unread bytes of all connections, including bytes being stored.
local KEEPALIVE_SECONDS <const> = 60 -- the idle time after which the kernel sends TCP keepalive probes
local WARN_INTERVAL_MS <const> = 60000
local HANDSHAKE_TIMEOUT <const> = "10s"
local CLOSE_TIMEOUT <const> = "2s" -- how long a closing source waits for received records to be stored
local CLOSING_READ_TIME_MS <const> = 3000        -- How long a closing source reads what its senders have already sent.
local CLOSING_ACCEPT_TIME_MS <const> = 500 -- How long a closing source still accepts connections queued in the kernel.
local DRAIN_POLL_INTERVAL <const> = "10ms"
local DRAIN_IDLE_TICKS <const> = 20 -- At close, reading ends after this many DRAIN_TICK intervals without data.

--- The options of a source that accepts connections.
M.options = {
  connections = { type = "integer", default = 1000, min = 1, doc = "maximum number of concurrent connections" },
  idle = {
    type = "duration", default = 0, doc = "close a connection after it has been idle for this long; 0 means no timeout",
  },
  certificate = {
    type = "string", address = true,
    doc = "TLS certificate file (PEM); a renewed certificate is used for new connections",
  },
  key = { type = "string", address = true, doc = "private key file for `certificate`" },
  clients = {
    type = "string", address = true,
    doc = "file of CA certificates for mTLS; senders must present a client certificate signed by one of them",
  },
}

---@class myco.tcp_clients.client
---@field from string The client's IP address.
---@field is_aborted boolean? True if the server closed the connection, so the last record may be incomplete.
---@field private task myco.task
---@field private connection myco.io.stream|myco.io.tls
---@field private stream myco.io.stream The TCP socket below any TLS layer.
---@field private idle_since_ms number? When the current read() started to wait.
---@field private is_established boolean? The TLS handshake, if any, is complete.
---@field private has_read boolean? True if data has arrived since drain_clients() last checked this client.
---@field private is_finished boolean? Our side of the connection is shut down.

---@class myco.tcp_clients.server
---@field address string The address that the listener is bound to.
---@field private options table
---@field private context table
---@field private tls myco.io.tls.server?
---@field private handler fun(client: myco.tcp_clients.client)
---@field private listener myco.listener
---@field private open table<myco.tcp_clients.client, true>
---@field private count integer The number of open connections.
---@field private has_accepted boolean?
---@field private idle_task myco.task?
---@field private warned_ms table<string, number> When each kind of warning was last logged.
local Server <const>, Client <const> = {}, {}
Server.__index, Client.__index = Server, Client

--- Waits for data, and returns at least one byte. At the end of the connection, returns nil, a message and a code.
---@return string? bytes
---@return string? message
---@return string? code
function Client:read()
  self.idle_since_ms = loop.now_ms()
  local bytes, message, code = self.connection:read()
  self.idle_since_ms, self.has_read = nil, true
  return bytes, message, code
end

--- Returns whether read() would return without waiting.
---@return boolean
function Client:is_ready() return self.connection:is_ready() end

-- Logs a warning at most once a minute for each kind, because many clients can cause the same one.
local function warn_rate_limited(self, kind, message, ...)
  local now_ms = loop.now_ms()
  if now_ms - (self.warned_ms[kind] or -WARN_INTERVAL_MS) < WARN_INTERVAL_MS then return end
  self.warned_ms[kind] = now_ms
  self.context.log("warn", message:format(...))
end

local function serve_client(self, client)
  local _ <close> = setmetatable({}, { __close = function()
    client.connection:close()
    self.open[client], self.count = nil, self.count - 1
  end })
  if self.tls then
    local connection, message = task.deadline(HANDSHAKE_TIMEOUT, self.tls.accept, self.tls, client.connection)
    if not connection then return warn_rate_limited(self, message, "%s: %s", client.from, message) end
    client.connection = connection
  end
  client.is_established = true
  self.handler(client)
end

local function on_connection(self, connection)
  self.has_accepted = true
  if self.count < self.options.connections then
    local client = setmetatable({ from = connection.from, connection = connection, stream = connection }, Client)
    self.open[client], self.count = true, self.count + 1
    client.task = task.start(serve_client, self, client)
    return
  end
  connection:close()
  warn_rate_limited(self, "full", "the limit of %d connections is reached: rejected a connection from %s", self.count,
    connection.from)
end

local function disconnect_client(client)
  client.is_aborted = true
  client.connection:close()
end

local function close_idle_clients(self)
  local idle_max_ms = self.options.idle * 1000
  while true do
    task.sleep(math.min(self.options.idle / 4, 10))
    for client in pairs(self.open) do
      -- A client under backpressure is not idle.
      if client.idle_since_ms and client.stream:is_held() then client.idle_since_ms = loop.now_ms() end
      if client.idle_since_ms and loop.now_ms() - client.idle_since_ms > idle_max_ms then disconnect_client(client) end
    end
  end
end

local function open_tls(options, context)
  if not options.certificate then
    if not options.key and not options.clients then return false end
    return nil, "the TLS options `key` and `clients` require the option `certificate`", "EINVAL"
  end
  local tls_files <const> = {
    certificate = relative_path(options.certificate, context), key = relative_path(options.key, context),
    ca = relative_path(options.clients, context),
  }
  return io_tls.new_server(tls_files)
end

--- Starts to listen. `handler` runs in a separate task for each client, whose connection is closed when it returns.
---@param options table The options of M.options, and `listen` as HOST:PORT.
---@param context table
---@param handler fun(client: myco.tcp_clients.client)
---@return myco.tcp_clients.server?
---@return string? message
---@return string? code
function M.listen(options, context, handler)
  local tls, message, code = open_tls(options, context)
  if tls == nil then return nil, message, code end
  local self = setmetatable({
    options = options, context = context, handler = handler, tls = tls or nil, open = {}, count = 0, warned_ms = {},
  }, Server)
  self.listener, message, code = socket.listen(options.listen, function(connection) on_connection(self, connection) end,
    {
      unread_max = UNREAD_BYTES_MAX, alive = KEEPALIVE_SECONDS, room = read_budget.new(TOTAL_UNREAD_MAX),
      on_rejected = function(connection)
        warn_rate_limited(self, "descriptors",
          "rejected a connection from %s for lack of file descriptors: raise the limit (ulimit -n)", connection.from)
      end,
    })
  if not self.listener then
    if tls then tls:close() end
    return nil, message, code
  end
  self.address = self.listener.address
  if options.idle > 0 then self.idle_task = task.start(close_idle_clients, self) end
  return self
end

-- Accepts the connections in the kernel's queue. They can already hold data, which closing the listener would discard.
local function accept_queued_connections(self)
  local deadline_ms <const>, quiet_ticks = loop.now_ms() + CLOSING_ACCEPT_TIME_MS, 0
  repeat
    self.has_accepted = false
    task.sleep(DRAIN_POLL_INTERVAL)
    quiet_ticks = self.has_accepted and 0 or quiet_ticks + 1
  until quiet_ticks == 2 or loop.now_ms() >= deadline_ms
end

-- Reads until every sender has closed its connection or gone quiet, and returns those still busy at the time limit.
-- Quiet time is counted in timer ticks, not by the clock, because a blocked event loop would look like quiet senders.
local function drain_clients(self)
  local deadline_ms <const>, quiet_ticks, busy_clients = loop.now_ms() + CLOSING_READ_TIME_MS, 0, {}
  while self.count > 0 and quiet_ticks < DRAIN_IDLE_TICKS and (not busy_clients[1] or loop.now_ms() < deadline_ms) do
    task.sleep(DRAIN_POLL_INTERVAL)
    busy_clients = {}
    for client in pairs(self.open) do
      if client.is_established and not client.is_finished then -- A half-close tells the sender to stop.
        client.is_finished = true
        client.stream:finish()
      end
      local is_storing <const> = client.is_established and not client.idle_since_ms
      if client.has_read or is_storing or client.stream:is_held() then busy_clients[#busy_clients + 1] = client end
      client.has_read = false
    end
    quiet_ticks = busy_clients[1] and 0 or quiet_ticks + 1
  end
  return busy_clients
end

--- Stops listening, stores what the senders have already sent, and closes all connections.
function Server:close()
  accept_queued_connections(self)
  self.listener:close()
  local busy_clients <const> = drain_clients(self)
  if busy_clients[1] then
    self.context.lost(#busy_clients)
    self.context.log("warn", ("closed %d connections that still had data after %d s, including one from %s; their "
      .. "unread records are lost, and each connection counts as one lost record")
      :format(#busy_clients, CLOSING_READ_TIME_MS // 1000, busy_clients[1].from))
  end
  if self.idle_task then self.idle_task:cancel() end
  local client_tasks <const> = {}
  for client in pairs(self.open) do
    client_tasks[#client_tasks + 1] = client.task
    disconnect_client(client)
  end
  task.deadline(CLOSE_TIMEOUT, function()
    for _, client_task in ipairs(client_tasks) do client_task:join() end
  end)
  if self.tls then self.tls:close() end
end
Server.__close = Server.close

return M
