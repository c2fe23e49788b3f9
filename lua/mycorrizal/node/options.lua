-- Options of a node as Lua writes them (durations, lists, tables of labels), and as C reads them.

local core <const> = require "mycorrizal.core"
local lists <const> = require "mycorrizal.util.list_argument"
local sorted_keys <const> = require "mycorrizal.util.sorted_keys"
local text <const> = require "mycorrizal.text"

local M <const> = {}

--- The options of `myco.open()`.
---@class myco.options
---@field name string? Name of this node, unique in the cluster. (default: the host name)
---@field cluster string? Name of the cluster. (default: "default")
---@field listen string? TCP and UDP address for connections from other nodes. (default: "127.0.0.1:0")
---@field advertise string? Address that other nodes connect to, if it differs from `listen`.
---@field admin string? TCP address at which the `pulse` command-line client can connect to this node, in addition to
--- the Unix socket in the data directory.
---@field join string|table? Where to find the cluster: "HOST:PORT", { dns = "shop.internal" }, or a list of these.
---@field data string? Directory in which this node stores its data. (default: "NAME.myco")
---@field store string|true? Object store for backups, such as "file:DIR". In a test node, true selects a temporary one.
---@field labels table<string,string>|string? Labels that describe this node to policies, such as { zone = "a" }.
---@field tls string? Directory that contains ca.pem, node.pem and node.key.
---@field tls_mode "require"|"prefer"|"accept"? Whether peers must use TLS. The modes "prefer" and "accept" also admit
--- peers without TLS. (default: "require")
---@field insecure_network boolean? Allow listening without TLS on an address that other machines can reach.
---@field key string? File of the keys that encrypt gossip (membership) messages. Create a key with `mycorrizal keygen`.
---@field store_key string? File of the keys that encrypt backups in the object store, or "env:NAME" to read the keys
--- from the environment variable NAME.
---@field expect integer? Number of new nodes that must find each other before they bootstrap a cluster.
---@field client boolean? Start a client node, which has the whole API, but stores no data, has no vote and creates no
--- file. The options `data`, `expect`, `admin` and `config` must not be set.
---@field timeout number|string? Timeout for calls that do not specify one.
---@field lease number|string? Minimum duration of a lease, which is a node's time-limited permission to act as a leader
--- or primary. The option applies only when a new cluster is created.
---@field value_size_max integer|string? Maximum size of a value. (default: "8MiB")
---@field disk_reserve integer|string? Free disk space below which streams reject new messages. (default: "64MiB")
---@field diskless boolean? For instances that never keep their data directory: restore from `store` automatically after
--- a crash, and serve only while the cluster can renew its lease on the store.
---@field store_lease number|string? In diskless mode, the period of the lease on the object store. (default: "10s")
---@field shutdown_upload number|string? Maximum time for which a closing node uploads to the object store.
--- (default: "50s")
---@field feature_hold string? How long an upgraded cluster holds back new features, so that the upgrade can be undone:
--- a duration, "0s" for no hold, or "manual". (default: "24h")
---@field memory integer|string? Memory limit of the process. When memory use nears this limit, caches evict entries,
--- and writes to anything other than a cache fail.
---@field script_time number|string? CPU time limit for one Redis script. (default: "5s")
---@field script_memory integer|string? Memory limit for all Redis scripts together. (default: "128MiB")
---@field lua_time number|string? How long the Lua code in the node's own state may block the event loop before it is
--- aborted. (default: "10s")
---@field events_max integer? Number of events to retain in memory for hypha:events(). (default: 4096)
---@field log "text"|"json"? Format of the log lines on standard error.
---@field log_level string? Minimum log level: trace, debug, info, warn or error. (default: warn)
---@field config string? Configuration, as Lua source code. The node applies the configuration once it is ready.
---@field no_nap boolean? Disable idle mode, so that nodes keep renewing their leases even when the cluster has no work.
---@field no_rejoin boolean? If the data directory is corrupt, fail to start. Without this option, the node renames the
--- corrupt directory and rejoins the cluster as a new member.
---@field no_lua boolean? Run the node without its own Lua state. `pulse` cannot connect to a node that has no Lua
--- state.
---@field thread boolean? Run the node on its own thread. With its own thread, the node keeps renewing its lease even
--- while your program runs a long computation.

local SCHEMES <const> = { "static", "dns", "srv", "multicast", "consul", "store", "policy" }

local function escape(value)
  return (tostring(value):gsub("[^%w._~:/%[%]-]", function(char) return ("%%%02X"):format(char:byte()) end))
end

local function find_scheme(place)
  local found
  for _, scheme in ipairs(SCHEMES) do
    if place[scheme] ~= nil and found then
      error(("join: one discovery source cannot be both '%s' and '%s'; list them as separate sources")
        :format(found, scheme), 0)
    end
    if place[scheme] ~= nil then found = scheme end
  end
  return found or error("join: a discovery source must have one of these fields: " .. table.concat(SCHEMES, ", "), 0)
end

local function add_words(words, given, skipped)
  local names = {}
  for name in pairs(given) do
    if type(name) == "string" and name ~= skipped then names[#names + 1] = name end
  end
  table.sort(names)
  for _, name in ipairs(names) do words[#words + 1] = name .. "=" .. escape(given[name]) end
end

-- "dns:shop.internal?every=10s" of { dns = "shop.internal", every = "10s" }, as in a configuration file.
local function place_text(place)
  if type(place) == "string" then return place end
  if type(place) ~= "table" then error(("join: %s is not a valid discovery source"):format(tostring(place)), 0) end
  local scheme, words = find_scheme(place), {}
  local value = place[scheme]
  if type(value) == "table" then
    add_words(words, value)
    value = value[1]
  end
  add_words(words, place, scheme)
  local address = (value == nil or value == true) and "" or escape(value)
  return scheme .. ":" .. address .. (#words > 0 and "?" .. table.concat(words, "&") or "")
end

local function join_text(value)
  if type(value) ~= "table" then return value end
  if #value == 0 then return place_text(value) end
  local out = {}
  for i, place in ipairs(lists.check("join", value)) do out[i] = place_text(place) end
  return table.concat(out, ",")
end

--- "rack=7,zone=a" of a table.
local function labels(value)
  if type(value) ~= "table" then return value end
  local out = {}
  for key, label in pairs(value) do out[#out + 1] = ("%s=%s"):format(key, label) end
  table.sort(out)
  return table.concat(out, ",")
end

local PLAIN <const> = {
  "name", "cluster", "listen", "advertise", "admin", "data", "store", "tls", "key", "store_key", "lua_path", "config",
  "expect", "events_max", "log", "log_level", "tls_mode", "feature_hold",
}

local KNOWN <const> = {
  join = true, labels = true, timeout = true, lease = true, value_size_max = true, disk_reserve = true, no_lua = true,
  insecure_network = true, no_rejoin = true, thread = true, script_time = true, script_memory = true, lua_time = true,
  no_nap = true, memory = true, shutdown_upload = true, client = true, diskless = true, store_lease = true,
}
for _, name in ipairs(PLAIN) do KNOWN[name] = true end

-- What to say of one that is none.
local function unknown(name)
  local meant = core.nearest(sorted_keys(KNOWN), tostring(name))
  return ("unknown node option '%s'%s"):format(tostring(name), meant and (": did you mean %s?"):format(meant) or "")
end

local DURATIONS <const> = { "timeout", "lease", "shutdown_upload", "lua_time", "script_time", "store_lease" }
local SIZES <const> = { "value_size_max", "disk_reserve", "memory", "script_memory" }

--- The table that mycorrizal.core.open takes. Raises for what is not an option.
---@param given myco.options
---@return table
function M.for_open(given)
  for name in pairs(given) do
    if not KNOWN[name] then error(unknown(name), 3) end
  end
  local out = {}
  for _, name in ipairs(PLAIN) do out[name] = given[name] end
  out.join = join_text(given.join)
  out.labels = labels(given.labels)
  for _, name in ipairs(DURATIONS) do out[name] = given[name] and math.ceil(text.duration_ms(given[name], name)) end
  for _, name in ipairs(SIZES) do out[name] = given[name] and text.size_bytes(given[name], name) end
  out.client = given.client and 1 or nil
  out.no_lua = given.no_lua and 1 or nil
  out.diskless = given.diskless and 1 or nil
  out.no_nap = given.no_nap and 1 or nil
  out.no_rejoin = given.no_rejoin and 1 or nil
  out.thread = given.thread and 1 or nil
  out.insecure_network = given.insecure_network and 1 or nil
  return out
end

return M
