-- The Redis server module. Each database is a septum with a single shard, and every node serves all keys.

local authentication <const> = require "redis.authentication"
local cluster <const> = require "redis.cluster"
local config_command <const> = require "redis.config_command"
local core <const> = require "mycorrizal.core"
local database_septum <const> = require "mycorrizal.redis.database_septum"
local databases <const> = require "redis.databases"
local health <const> = require "redis.health"
local keyspace_event_setting <const> = require "redis.keyspace_event_setting"
local loop <const> = require "mycorrizal.io.loop"
local native <const> = require "mycorrizal.modules.native"
local reply <const> = require "redis.reply"
local sentinel <const> = require "redis.sentinel"
local server_commands <const> = require "redis.server_commands"
local task <const> = require "mycorrizal.task"
local text <const> = require "mycorrizal.text"

local DATABASES_MAX <const> = 64
local VALUE_BYTES_MAX <const> = 8 * 1024 * 1024
local TIMEOUT_MS_MAX <const> = 1000000000 -- About 11 days, the longest timeout of the core's Lua API.

---@class redis.server
---@field node myco.node
---@field options table
---@field server any The server object of the C module.
---@field native any
---@field commands table[] The command table of the C module.
---@field septa string[] The septum of each database. Index 1 is database 0.
---@field auth redis.authentication
---@field address string
---@field started_ms number
---@field value_max integer
---@field events string The setting notify-keyspace-events.
---@field cluster_nodes table<integer, redis.cluster_node>? By node ID. It is set only on the Redis Cluster listener.
---@field has_cluster_peers boolean? whether another node is known to have a cluster listener
---@field discovery_ends_ms number? Until this time, topology commands wait for another listener to be discovered.
---@field id integer? This node's key in `cluster_nodes`.
---@field advertised string? The address that the Redis Cluster listener advertises.
---@field timeout_ms integer
---@field run_id string
---@field is_closed boolean?
---@field settings table<string, integer> The values that CONFIG SET can change: see config_command.lua.
---@field sentinel_address string?
---@field masters table<string, string>? node IDs by "HOST PORT": the masters that Sentinel clients may be using
---@field unhealthy_until_ms number? Set after a failed health check. Until then, checks do not wait for recovery.
---@field baselines table? the databases' counters at CONFIG RESETSTAT
---@field last_stats table? the databases' statistics at the last INFO
---@field sample table? The previous sample for the command rate in INFO.
---@field peak_bytes integer?

local function parse_database_septa(list)
  local names <const> = database_septum.expand_names(list)
  if not names[1] or #names > DATABASES_MAX then
    return nil, ("option 'databases' lists %d septa, but must list 1 to %d"):format(#names, DATABASES_MAX), "EINVAL"
  end
  return names
end

local function read_limits(options)
  local listener_limits = {}
  for _, name in ipairs { "timeout", "patience" } do
    local duration_ms <const>, message, code = text.parse_duration(options[name])
    if not duration_ms then return nil, ("option %s: %s"):format(name, message), code end
    listener_limits[name] = math.ceil(duration_ms)
  end
  listener_limits.timeout = math.min(listener_limits.timeout, TIMEOUT_MS_MAX)
  local unread_bytes_max <const>, message = core.size(options.unread)
  if not unread_bytes_max then return nil, "option unread: " .. message, "EINVAL" end
  if options.connections < 1 then return nil, "option 'connections' must be at least 1", "EINVAL" end
  listener_limits.unread = unread_bytes_max
  return listener_limits
end

local function check_addresses(options)
  for _, name in ipairs { "listen", "cluster_listen", "sentinel_address" } do
    local port <const> = tonumber(options[name]:match "^.+:(%d+)$")
    if (options[name] ~= "" or name == "listen") and (not port or port > 65535) then
      return ("option %s must be HOST:PORT, but is '%s'"):format(name, options[name])
    end
  end
  if options.cluster_listen == "" then return nil end
  local address <const> = options.advertise ~= "" and options.advertise or options.cluster_listen
  if not address:find ":%d+$" or address:find "^0%.0%.0%.0:" or address:find "^%[::%]:" then
    return
      ("option 'advertise': Redis Cluster clients cannot connect to '%s': set a reachable HOST:PORT"):format(address)
  end
end

local function check_options(options)
  local septa <const>, message = parse_database_septa(options.databases)
  if not septa then return nil, message end
  for _, name in ipairs(septa) do
    local problem <const> = core.redis_check_septum(name, "hyphae=1")
    if problem then return nil, ("option 'databases': '%s': %s"):format(name, problem) end
  end
  local septum_error <const> = core.redis_check_septum(septa[1], database_septum.default_to_one_shard(options.septum))
  if septum_error then return nil, "option 'septum': " .. septum_error end
  local listener_limits <const>, limit_error = read_limits(options)
  if not listener_limits then return nil, limit_error end
  local event_classes <const>, classes_error = keyspace_event_setting.parse(options.events)
  if not event_classes then return nil, "option events: " .. classes_error end
  if options.shards < 1 or options.shards > DATABASES_MAX then return nil, "option 'shards' must be from 1 to 64" end
  if not options.sentinel_name:find "^%S+$" then return nil, "option 'sentinel_name' must be one word" end
  local address_error <const> = check_addresses(options)
  return not address_error or nil, address_error
end

local function run_command(self, id, name, ...)
  local client <const> = self.server:clients(id)
  local replies <const> = client and server_commands[name:lower()](self, client, ...)
  if not client or self.is_closed then return end
  if health.should_disconnect(self, name, replies) then self.server:stop_reading(id) end
  self.server:answer(id, replies)
end

-- Runs a command in a task. If its handler raises an error, the client gets an error reply and stays connected.
local function start_command_task(self, id, ...)
  local job_task <const> = task.start(run_command, self, id, ...)
  job_task.on_end[#job_task.on_end + 1] = function()
    if job_task.status == "failed" then self.server:answer(id, reply.error "ERR internal error: see the node's log") end
  end
end

-- Opens the listener at the address in the option `listen_option`. Returns the server and a function that stops it.
local function open_listener(node, options, limits, listen_option, septa)
  local host <const>, port <const> = options[listen_option]:match "^%[?(.-)%]?:(%d+)$"
  local native_module <const>, load_error, load_code = native.load "redis"
  if not native_module then return nil, load_error, load_code end
  local module_calls <const>, handle, loop_pointer = core.module_calls(node.handle, "redis")
  if not module_calls then return nil, handle end
  local self = {
    node = node, options = options, native = native_module, commands = native_module.names(), septa = septa,
    started_ms = loop.now_ms(), value_max = VALUE_BYTES_MAX, timeout_ms = limits.timeout, settings = {},
    run_id = ("%s%024x"):format(node.id, loop.wall_ms() // 1 | 0),
  }
  local is_cluster <const> = listen_option == "cluster_listen"
  local function nonempty_option(name) return options[name] ~= "" and options[name] or nil end
  local on_closed, message, code
  self.server, message, code = native_module.open {
    calls = module_calls, node = handle, loop = loop_pointer, host = host, port = math.tointeger(tonumber(port)),
    certificate = nonempty_option "certificate", key = nonempty_option "key", clients = nonempty_option "clients",
    everybody = options.everybody, cluster = is_cluster, connections = options.connections, databases = #septa,
    value = VALUE_BYTES_MAX, timeout = limits.timeout, patience = limits.patience, unread = limits.unread,
    gather = options.gather,
    on_command = function(...) start_command_task(self, ...) end,
    on_open = function(database, create) task.start(databases.open_for_server, self, database, create) end,
    on_closed = function() if on_closed then on_closed() end end,
    on_trouble = function(error_message) core.report("redis: " .. error_message) end,
  }
  if not self.server then return nil, message, code end
  for i, name in ipairs(septa) do self.server:database(i - 1, name) end
  self.address, self.events = self.server:address(), ""
  self.auth = authentication.new(node, self.server, septa, self.commands)
  config_command.apply_settings(self, {})
  local stop_advertising <const> = (is_cluster and cluster or sentinel).start(self)
  assert(keyspace_event_setting.enable_classes(self, options.events))
  local stop_watching <const> = node.access.revocation:watch_permissions(function() self.auth:sync_permissions() end,
    function(deadline_ms) self.server:extend_input_deadline(deadline_ms) end)
  local reopen_task <const> = task.start(databases.reopen_on_change, self)
  local monitor_task <const> = task.start(health.disconnect_while_unhealthy, self)
  local connections_max <const> = self.server:counts().most
  if connections_max < options.connections then
    core.note("redis",
      ("accepting at most %d connections because of the open file limit (ulimit -Hn)"):format(connections_max))
  end
  core.note("redis", ("listening %son %s://%s"):format(is_cluster and "as a cluster " or "",
    nonempty_option "certificate" and "rediss" or "redis", self.address))
  return self, function()
    monitor_task:cancel()
    reopen_task:cancel()
    stop_watching()
    stop_advertising()
    self.is_closed = true
    task.await(function(callback)
      on_closed = callback
      self.server:close()
      return true
    end)
  end
end

-- Waits until the commands in flight have completed. The node's shutdown timeout limits the wait.
---@param listeners redis.server[]
local function drain_commands(listeners)
  repeat
    local is_drained = true
    for _, listener in ipairs(listeners) do is_drained = listener.server:drain() and is_drained end
    if not is_drained then task.sleep "5ms" end
  until is_drained
end

return {
  name = "redis",
  doc = "A Redis protocol server. Each database is a septum (bucket), and every node serves all keys.",
  options = {
    listen = {
      type = "string", default = "127.0.0.1:6379",
      doc = "Listen address, as numeric HOST:PORT. Port 0 selects a free port, which is logged.",
    },
    cluster_listen = {
      type = "string", default = "",
      doc = "Listen address for Redis Cluster clients, as numeric HOST:PORT. Empty disables this listener.",
    },
    advertise = {
      type = "string", default = "",
      doc = "HOST:PORT that is advertised to Redis Cluster clients. If empty, the cluster_listen address is used.",
    },
    sentinel_name = {
      type = "string", default = "mymaster", doc = "Master name that Sentinel clients must ask for.",
    },
    sentinel_address = {
      type = "string", default = "",
      doc = "HOST:PORT of this node that is reported to Sentinel clients. If empty, the listen address is used.",
    },
    shards = {
      type = "integer", default = 16,
      doc = "Number of septa (buckets) across which the Redis Cluster keys are distributed, from 1 to 64. It cannot be "
        .. "changed later.",
    },
    databases = {
      type = "string", default = "redis*",
      doc = "Comma-separated names of the septa (buckets) that store Redis databases 0, 1 and so on. NAME* is short "
        .. "for NAME0 to NAME15.",
    },
    septum = {
      type = "string", default = "kind=durable types=yes", doc = "Options for the septum (bucket) that is created when "
        .. "a Redis database is first used. Without `kind`, it is durable, unless the options set `size` or "
        .. "`entries`, or are valid only for a cache.",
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
    events = {
      type = "string", default = "",
      doc = "Keyspace notifications to send, in the format of notify-keyspace-events, such as KEA.",
    },
    connections = { type = "integer", default = 10000, doc = "Maximum number of open connections." },
    gather = {
      type = "boolean", default = true,
      doc = "Under heavy load, delays each command by up to 50 µs so that commands can be batched.",
    },
    timeout = {
      type = "string", default = "5s", doc = "Maximum time that a command waits for its shard to have a primary node. "
        .. "After that, the command fails.",
    },
    unread = {
      type = "string", default = "32MiB",
      doc = "Maximum size of the replies that a client has not read yet. Above this size, the server stops reading "
        .. "that client's commands.",
    },
    patience = {
      type = "string", default = "60s",
      doc = "Timeout after which a client is disconnected if it reads none of its pending replies.",
    },
  },

  check = check_options,

  start = function(node, options)
    local septa <const>, limits <const> = assert(parse_database_septa(options.databases)), assert(read_limits(options))
    assert(node:ready "1h")
    local shards, message
    if options.cluster_listen ~= "" then shards, message = cluster.septum_names(node, options.shards) end
    if message then return nil, message, "EINVAL" end
    local standalone <const>, stop, error_code = open_listener(node, options, limits, "listen", septa)
    if not standalone then return nil, stop, error_code end
    if not shards then
      return { address = standalone.address, before_close = function() drain_commands { standalone } end, stop = stop }
    end
    local sharded <const>, stop_sharded, sharded_code = open_listener(node, options, limits, "cluster_listen", shards)
    if not sharded then
      stop()
      return nil, stop_sharded, sharded_code
    end
    return {
      address = standalone.address, cluster_address = sharded.address,
      before_close = function() drain_commands { standalone, sharded } end,
      stop = function()
        stop_sharded()
        stop()
      end,
    }
  end,
}
