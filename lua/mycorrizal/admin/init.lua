-- The admin server, to which pulse connects. Requests and responses are frames (see io/admin_frame.lua).
--
--     → {id, op = "login", credential}                     ← {id, done = true, name}
--     → {id, op = "hello"}                                 ← {id, done = true, version, name, cluster, node, …}
--     → {id, op = "eval", code, limit?}                    ← {id, out = text}…, {id, done = true, text, count}
--       with name, arguments (of a script)                   The reply may also have `failure` and `shortened`.
--       with conversation, lost (names of variables)         Locals and `_` are kept, and the reply has `variables`.
--     → {id, op = "complete", text}                        ← {id, done = true, start, names}
--     → {id, op = "inspect", topic}                        ← {id, done = true, document}
--     → {id, op = "vitals"}                                ← {id, done = true, status, metrics, memory, cpu_ms, now_ms}
--     → {id, op = "checkup"}                               ← the same, with time_ms, disk_free, files_open, listen, …
--     → {id, op = "events", from?, follow?}                ← {id, events}…, {id, all = true}, {id, events}…
--     → {id, op = "log", from?, follow?}                   ← the same, of lines of the log
--     → {id, op = "command", name, args, flags}            ← {id, item}…, {id, done = true, result}
--       with `confirms`                                    ← also {id, confirm = true}: send a feed after the items
--       inspect or command of a long list, with `paged`    ← {id, page}… first: rows that precede those of the reply
--       such a command, with `paged = "rows"`              ← also {id, table_page}…: the same for result.rows
--     → {id, op = "load", septum, records}                 ← {id, done = true, stored}
--     → {id, op = "campaign", name}                        ← {id, duty}… until it is cancelled
--     → {id, op = "lock", name, permits?}                  ← {id, duty} until it is cancelled
--       either of these, with `heartbeats`                 ← also {id, silence_ms} every second
--     → {id, op = "transfer", to}                          ← {id, done = true}
--     → {id, op = "tunnel", to = node id}                  ← {id, open = true}, {id, bytes}… of that node's server
--     → {id, op = "feed", bytes}                           (for the other end of that tunnel, or for a command)
--     → {id, op = "cancel"}                                (ends the request of that id)
--     ← {id, error = message, code, traceback?}            instead of done
--
-- The protocol is not encrypted, so the server listens only on loopback addresses, and on a Unix socket that only the
-- node's user may open. A client of the socket may do everything. So may a TCP client, until the cluster has
-- certificates or a user. From then on, it must log in first, within limits of time and size, and may do what its roles
-- allow (mycorrizal.access). The server also serves other nodes on behalf of their clients. Garbage gets an error, and
-- closes the connection.

local audit <const> = require "mycorrizal.admin.audit"
local core <const> = require "mycorrizal.core"
local frame <const> = require "mycorrizal.io.admin_frame"
local gate <const> = require "mycorrizal.admin.authorize"
local hints <const> = require "mycorrizal.admin.did_you_mean"
local loop <const> = require "mycorrizal.io.loop"
local limits <const> = require "mycorrizal.admin.limits"
local manifests <const> = require "mycorrizal.modules.manifests"
local requests <const> = require "mycorrizal.admin.requests"
local required_rights <const> = require "mycorrizal.admin.required_rights"
local session <const> = require "mycorrizal.admin.repl_session"
local stream <const> = require "mycorrizal.io.socket"
local task <const> = require "mycorrizal.task"
local tunnel <const> = require "mycorrizal.admin.tunnel"

local M <const> = {}

M.STRANGERS = limits.STRANGERS -- Specs lower these.
local LIMIT_MAX_S <const> = 3600
local LIMIT_S <const> = 30

---@class myco.admin
---@field node myco.node
---@field listeners myco.listener[]
---@field private connections table<table, true>
---@field private count integer
---@field private tunnels myco.tunnels?
---@field audit myco.audit?
---@field private stop_detecting fun()? Ends the detection of stalls, which only clients of a TCP port need.
---@field private closing boolean?
local Admin <const> = {}
Admin.__index = Admin

-- ── Responses ──

local function close(connection)
  if connection.closed then return end
  connection.closed = true
  connection.stream:close()
  connection.admin.connections[connection] = nil
  connection.admin.count = connection.admin.count - 1
  if connection.stop then connection.stop() end
  if connection.eval_hold then connection.eval_hold.close() end
  for _, running in pairs(connection.running) do running:cancel() end
  local ended = connection.session
  if ended then task.start(ended.finish, ended) end -- after the cancelled tasks have run
end

local function answer(connection, id, message)
  message.id = id
  local bytes, why, code = frame.encode(message)
  if not bytes then bytes = frame.encode({ id = id, error = why, code = code }) end
  local queued = connection.stream:send(bytes)
  if not queued or limits.has_too_much_unread(connection, queued, #bytes) then close(connection) end
  return queued
end

local function fail(connection, id, message, code)
  answer(connection, id, { error = tostring(message), code = code or "ELUA" })
end

-- ── Requests ──

local function is_stranger(connection)
  local who = connection.who
  return not who.name and not who.all and connection.admin.node.access:is_secured()
end

local function log_in(connection, name)
  local access = connection.admin.node.access
  connection.who = { name = name, from = connection.who.from, since = access:since(name) }
  connection.reader.size_max = frame.SIZE_MAX
end

-- Code that eval has started can run until the connection closes, so the eval permission is tracked until then.
local function hold_eval(connection)
  if connection.eval_hold or connection.closed then return end
  local node <const> = connection.admin.node
  connection.eval_hold = node.access.revocation:track_request(connection.who, function() close(connection) end)
  gate.authorize(node, connection.eval_hold.who, { op = "eval" })
end

local function run(connection, request, handler, hold)
  local running = connection.running[request.id]
  local reply, message, code = gate.run(connection.admin.node, { who = hold.who }, request, function()
    if request.op == "eval" then hold_eval(connection) end
    return handler({
      node = connection.admin.node,
      who = hold.who,
      log_in = function(name) log_in(connection, name) end,
      session = connection.session,
      tunnels = connection.admin.tunnels,
      tell = function(part) return answer(connection, request.id, part) end,
      on_feed = function(callback) running.feed = callback end,
    }, request)
  end)
  if reply then
    reply.done = true
    answer(connection, request.id, reply)
  else
    fail(connection, request.id, message, code)
    if request.op == "login" then connection.refused = connection.refused + 1 end
    if connection.refused >= M.STRANGERS.refused_max then close(connection) end
  end
  running.has_replied = true -- Not earlier, because the task can be aborted while it sends the reply.
end

-- Prefer a suggestion, because the place in our own code that noticed the mistake does not help the user.
local function tell_failure(connection, id, running)
  local node <const>, code <const> = connection.admin.node, running.request.op == "eval" and running.request.code
  local hint <const> = code
    and (hints.missing_colon_hint(connection.session.env, code)
      or hints.for_misspelled_septum(node, connection.who, code))
  local message <const> = hints.add_suggestion(node, connection.who, session.error_text(running.error))
  answer(connection, id, {
    error = (hint and hint .. "\n" or "") .. message, code = "ELUA",
    traceback = not hint and session.traceback(running.traceback) or nil,
  })
end

local function on_end(connection, id, running)
  if connection.running[id] == running then -- If an abort interrupts this function, it is called again.
    connection.running[id], connection.running_count = nil, connection.running_count - 1
  end
  if connection.closed then return end
  if running.status == "failed" then
    task.start(tell_failure, connection, id, running)
  elseif running.status == "cancelled" and not running.has_replied then
    local timed_out = running.cancelled == "ETIMEDOUT"
    fail(connection, id, timed_out and "the request exceeded its time limit and was cancelled"
      or "cancelled", running.cancelled)
  end
end

local FOR_EVER_S <const> = 10 * 365 * 86400

local function limit_of(request)
  if request.limit == 0 or required_rights.is_endless(request.op) and not request.limit then return FOR_EVER_S end
  local limit = type(request.limit) == "number" and request.limit or LIMIT_S
  return math.max(0.01, math.min(limit, LIMIT_MAX_S))
end

---@class myco.task
---@field private request table? The request that the task handles.
---@field private has_replied boolean? Only tasks that the request has spawned remain.

local function start(connection, request)
  connection.asked = true
  local handler = requests[request.op]
  if not handler then
    local message <const> = manifests.add_install_hint(("unknown request '%s'"):format(tostring(request.op)))
    return fail(connection, request.id, message, "ENOTSUP")
  end
  if connection.running_count >= limits.REQUESTS_MAX then
    return fail(connection, request.id, "too many concurrent requests on this connection", "EFULL")
  end
  local hold <const> = connection.admin.node.access.revocation:track_request(connection.who, function(message, code)
    fail(connection, request.id, message, code)
    close(connection)
  end)
  local running = task.start_guarded(limit_of(request), run, connection, request, handler, hold)
  running.on_end[#running.on_end + 1] = hold.close
  running.joined = true -- its error is sent to the client, and not logged
  running.request = request
  connection.running[request.id] = running
  connection.running_count = connection.running_count + 1
  running.on_end[#running.on_end + 1] = function() on_end(connection, request.id, running) end
end

local function dispatch(connection, request)
  local id = request.id
  if math.type(id) ~= "integer" then return nil, "invalid request: the id is missing", "EPROTO" end
  local running = connection.running[id]
  if request.op == "cancel" then
    if running then running:cancel() end
  elseif request.op == "feed" then
    if running and running.feed then running.feed(tostring(request.bytes)) end
  elseif running then
    return nil, "invalid request: its id is already in use", "EPROTO"
  else
    start(connection, request)
  end
  return true
end

-- ── Connections ──

-- Handles a client that keeps sending requests without logging in.
local function is_chatty(connection, bytes)
  local stranger = is_stranger(connection) -- this may have changed since it connected
  connection.reader.size_max = stranger and M.STRANGERS.frame_size_max or frame.SIZE_MAX
  if not stranger then return false end
  connection.early = (connection.early or 0) + #bytes
  return connection.early > M.STRANGERS.size_max
end

local function serve(connection)
  local reader = connection.reader
  while not connection.closed do
    local bytes = connection.stream:read()
    if not bytes then break end
    connection.heard_ms = loop.now_ms()
    if is_chatty(connection, bytes) then
      core.refused("closed an admin connection: the client sent too much data before logging in", "chatty")
      fail(connection, 0, "the client sent too much data before logging in", "EDENIED")
      break
    end
    reader:feed(bytes)
    local request, message, code = reader:next()
    while request do
      local ok
      ok, message, code = dispatch(connection, request)
      if not ok then break end
      request, message, code = reader:next()
    end
    if message then
      core.refused("closed an admin connection after a protocol error: " .. message)
      fail(connection, 0, message, code)
      break
    end
  end
  close(connection)
end

-- The client must log in soon, or soon after the cluster begins to require authentication.
local function time_stranger(connection)
  connection.stop = loop.after(M.STRANGERS.time_ms, function()
    connection.stop = nil
    if is_stranger(connection) then
      core.refused("closed an admin connection: the client did not log in in time", "late")
      close(connection)
    elseif not connection.who.name then
      time_stranger(connection)
    end
  end)
end

local function send_rejection(admin, accepted)
  fail({ stream = accepted, admin = admin, running = {}, closed = true }, 0, "too many connections", "EFULL")
end

local function on_stream(admin, accepted)
  local here = accepted.from == "socket"
  local who = accepted.who or { from = accepted.from, name = here and "local" or nil, all = here }
  local connection = {
    admin = admin, stream = accepted, who = who, running = {}, running_count = 0, refused = 0, asked = false,
    heard_ms = loop.now_ms(),
  }
  local stranger = is_stranger(connection)
  connection.reader = frame.reader(stranger and M.STRANGERS.frame_size_max or nil)
  if not limits.admit_connection(admin, who, stranger and M.STRANGERS or nil, is_stranger, close) then
    send_rejection(admin, accepted)
    return accepted:close()
  end
  admin.connections[connection] = true
  admin.count = admin.count + 1
  connection.session = session.new(admin.node)
  if not who.name and not who.all then time_stranger(connection) end
  task.start(serve, connection)
end

local function is_private(address)
  return address.path or address.host:match("^127%.") or address.host == "::1"
end

--- Listens on these addresses (HOST:PORT or the path of a socket). Does not wait.
---@param node myco.node
---@param addresses string[]
---@return myco.admin?
---@return string? message
---@return string? code
function M.start(node, addresses)
  local admin = setmetatable({ node = node, listeners = {}, connections = {}, count = 0 }, Admin)
  for _, text in ipairs(addresses) do
    local address, message, code = stream.parse_address(text)
    local listener
    if address and not is_private(address) then
      message, code = (
        "cannot listen on admin address %s: only loopback addresses and Unix sockets are allowed"):format(text),
          "EDENIED"
    elseif address then
      listener, message, code = stream.listen(text, function(accepted) on_stream(admin, accepted) end, {
        use = address.path and "admin_socket" or "admin_port",
        on_rejected = function(rejected) send_rejection(admin, rejected) end,
      })
    end
    if not listener then
      admin:close()
      return nil, message, code
    end
    admin.listeners[#admin.listeners + 1] = listener
    if not address.path then admin.stop_detecting = admin.stop_detecting or node.access.revocation:detect_stalls() end
  end
  local tunnels, message, code = tunnel.start(node, function(accepted) on_stream(admin, accepted) end)
  if not tunnels then
    admin:close()
    return nil, message, code
  end
  admin.tunnels, node.tunnels = tunnels, tunnels
  admin.audit = audit.start(node)
  return admin
end

--- Closes listeners and connections, and cancels their requests. The audit log stays open.
function Admin:close()
  self.closing = true
  if self.stop_detecting then self.stop_detecting() end
  for _, listener in ipairs(self.listeners) do listener:close() end
  local open = {}
  for connection in pairs(self.connections) do open[#open + 1] = connection end
  for _, connection in ipairs(open) do close(connection) end
  if self.node.connection_pool then self.node.connection_pool:close() end
  if self.tunnels then self.tunnels:close() end
  if self.audit then self.audit:stop_checkpoints() end
end

return M
