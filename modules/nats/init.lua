-- Speaks with NATS' clients: subjects, queue groups, requests and headers are those of the cluster, on every node.
-- JetStream's streams and buckets are its streams and septa (jetstream.lua).

local JetStream <const> = require "nats.jetstream"
local core <const> = require "mycorrizal.core"
local json <const> = require "mycorrizal.json"
local native <const> = require "mycorrizal.native_module"
local task <const> = require "mycorrizal.task"
local text <const> = require "mycorrizal.text"

local VERSION <const> = "2.10.0"             -- whose protocol it is: clients ask for features by it
local PAYLOAD_MAX <const> = 8 * 1024 * 1024 -- of any message here
local SERVICE <const> = "nats"

---@class nats.server
---@field node myco.node
---@field options table
---@field limits table
---@field server any of the module in C
---@field jetstream nats.jetstream
---@field address string
---@field port integer
---@field others string[] addresses of the other nodes' servers
---@field slow integer clients that were too slow, as it was said last
---@field dropped integer

local function read_limits(options)
  local limits = {}
  for _, name in ipairs { "patience", "ping", "stall" } do
    local ms <const>, message, code = text.parse_duration(options[name])
    if not ms then return nil, ("option %s: %s"):format(name, message), code end
    limits[name] = ms
  end
  for _, name in ipairs { "payload", "unread" } do
    local size <const>, message = core.size(options[name])
    if not size then return nil, ("option %s: %s"):format(name, message), "EINVAL" end
    limits[name] = size
  end
  if limits.payload > PAYLOAD_MAX then return nil, "option 'payload' must be at most 8MiB", "EINVAL" end
  if limits.unread < 2 * limits.payload then
    return nil, "option 'unread' must be at least twice as large as option 'payload'", "EINVAL"
  end
  if options.connections < 1 then return nil, "option 'connections' must be at least 1", "EINVAL" end
  return limits
end

-- ── Who a client is ──

local function who_of(name, since) return { name = name, since = since ~= 0 and since or nil, from = "nats" } end

-- Whether there is nothing to be asked for each subject.
local function may_all(self, who)
  local access <const> = self.node.access
  return access:may(who, "cytoplasm", "write", "*") ~= nil and access:may(who, "cytoplasm", "read", "*") ~= nil
end

-- A token of `mycorrizal token`, or NAME:SECRET, comes as the one or as the two.
local function credential_of(given)
  if given.auth_token then return given.auth_token end
  if given.user and given.pass then return ("%s:%s"):format(given.user, given.pass) end
end

local function login(self, id, given, is_far, address)
  local access <const> = self.node.access
  if not access:is_secured() then
    if is_far and not self.options.everybody then return self.server:refuse(id, "Authorization Violation") end
    return self.server:admit(id, "", 0, true, given)
  end
  local credential <const> = credential_of(given)
  local name = credential and access:login(tostring(credential), "nats " .. address, given.auth_token ~= nil)
  if not name then return self.server:refuse(id, "Authorization Violation") end
  local since <const> = access:since(name) or 0
  self.server:admit(id, name, since, may_all(self, who_of(name, since)), given)
end

local function connect(self, id, options, is_far, address)
  local given <const> = json.decode(options)
  if type(given) ~= "table" then return self.server:refuse(id, "Parser Error") end
  login(self, id, given, is_far, address)
end

-- A client that can't be let in for a fault of ours hears that.
local function start_connect(self, id, ...)
  local started <const> = task.start(connect, self, id, ...)
  started.on_end[#started.on_end + 1] = function()
    if started.status == "failed" then self.server:refuse(id, "Internal Error") end
  end
end

-- ── What the server says of itself ──

-- Clients go to another node when this one goes.
local function inform(self)
  local node <const>, secured <const> = self.node, self.node.access:is_secured()
  local is_safe <const> = self.options.certificate ~= ""
  local info <const> = {
    server_id = tostring(node.id), server_name = node.name, version = VERSION, proto = 1,
    host = self.host, port = self.port, headers = true, max_payload = self.limits.payload, jetstream = true,
    auth_required = secured,
    tls_required = is_safe, tls_verify = self.options.clients ~= "", connect_urls = self.others,
  }
  self.server:inform(json.encode(info):sub(1, -2), secured)
end

local function note_others(self, offers)
  self.others = {}
  for _, offer in ipairs(offers) do
    if offer.address ~= self.address then self.others[#self.others + 1] = offer.address end
  end
  table.sort(self.others)
  inform(self)
end

-- Rights that were taken back end, and so does who was removed.
local function judge(self)
  inform(self)
  local access <const> = self.node.access
  for _, client in ipairs(self.server:clients()) do
    local who <const> = who_of(client.user, client.since)
    if client.is_connected and access:is_secured() and not access:may(who) then
      self.server:refuse(client.id, "User Authentication Revoked")
    elseif client.is_connected then
      self.server:judge(client.id, not access:is_secured() or may_all(self, who))
    end
  end
  self.jetstream.served:review()
end

local function report(self)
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

local function watch(self)
  while true do
    task.sleep "1s"
    report(self)
  end
end

-- ── The module ──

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
    septum_buckets = {
      type = "boolean", default = false,
      doc = "Creates key-value buckets as septa, which C and Lua programs can open by name, instead of as streams.",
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
    local host <const>, port <const> = options.listen:match "^%[?(.-)%]?:(%d+)$"
    if not host then return nil, ("option 'listen' must be HOST:PORT, but is '%s'"):format(options.listen), "EINVAL" end
    local module <const>, missing, missing_code = native.load "nats"
    if not module then return nil, missing, missing_code end
    assert(node:ready "1h")
    local calls <const>, itself, ours = core.nats_calls(node.handle)
    if not calls then return nil, itself, ours end
    local self = { node = node, options = options, limits = limits, host = host, others = {}, slow = 0, dropped = 0 }
    local function given(name) return options[name] ~= "" and options[name] or nil end
    local on_closed
    local server, why, why_code = module.open {
      calls = calls, node = itself, loop = ours, host = host, port = math.tointeger(tonumber(port)),
      certificate = given "certificate", key = given "key", authorities = given "clients",
      clients = options.connections, patience = limits.patience, payload = limits.payload, unread = limits.unread,
      subscriptions = options.subscriptions, ping = limits.ping, stall = limits.stall, everybody = options.everybody,
      on_connect = function(...) start_connect(self, ...) end,
      may = function(user, since, writes, name, is_bucket)
        local system <const> = is_bucket and "mycel" or "cytoplasm"
        return node.access:may(who_of(user, since), system, writes and "write" or "read", name)
      end,
      on_request = function(...) self.jetstream:request(...) end,
      on_subscribed = function(subject) self.jetstream.served:subscribed(subject) end,
      on_closed = function() if on_closed then on_closed() end end,
      on_trouble = function(trouble) core.report("nats: " .. trouble) end,
    }
    if not server then return nil, why, why_code end
    self.server, self.jetstream = server, JetStream.open(node, server, who_of, options.septum_buckets)
    self.address, self.port = server:address()
    self.address = given "advertise" or self.address
    inform(self)
    local offer <const> = assert(node.hypha:advertise(SERVICE, { address = self.address }))
    local others <const> = assert(node.hypha:watch_services(SERVICE, function(offers) note_others(self, offers) end))
    local watching <const> = task.start(watch, self)
    local stop_judging <const> = node.access.revocation:watch(function() judge(self) end)
    judge(self) -- permissions may have changed while the service was being advertised
    core.note("nats", ("listening on %s://%s"):format(given "certificate" and "tls" or "nats", self.address))
    return {
      address = self.address,
      counts = function() return server:counts() end,
      stop = function()
        watching:cancel()
        stop_judging()
        self.jetstream:close()
        others:close()
        offer:close()
        task.await(function(callback)
          on_closed = callback
          server:close()
          return true
        end)
      end,
    }
  end,
}
