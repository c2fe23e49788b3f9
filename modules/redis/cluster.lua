-- The Redis Cluster listener: its shards, the discovery of the other nodes' listeners, and the topology commands. The
-- handlers have the signature that server_commands.lua describes. cluster_redirects.c routes the commands that have
-- keys.

local databases <const> = require "redis.databases"
local health <const> = require "redis.health"
local loop <const> = require "mycorrizal.io.loop"
local reply <const> = require "redis.reply"
local task <const> = require "mycorrizal.task"

local SLOT_COUNT <const> = 16384
local ADVERTISED_SERVICE_NAME <const> = "redis-cluster"
local SEPTUM_PREFIX <const> = "redis-slots-"
-- A SCAN cursor packs a topology version, a shard and that shard's cursor into 53 bits, to fit a JavaScript number.
local TOPOLOGY_TAG_BITS <const>, SHARD_BITS <const>, CURSOR_BITS <const> = 7, 6, 40
local TOPOLOGY_POLL_INTERVAL <const> = "250ms"
-- Time to find peers, which advertise every 3 s and are looked up every second.
local DISCOVERY_DURATION_MS <const> = 5000
local OK_REPLY <const> = reply.text "OK"

local M <const> = { commands = {} }

local function slot_range(shard, count)
  return -(-shard * SLOT_COUNT // count), -(-(shard + 1) * SLOT_COUNT // count) - 1
end

--- Returns the septum names for `count` shards. Each name includes the shard's range of hash slots. Fails if the
--- existing septa were created for a different count.
---@param node myco.node
---@param count integer
---@return string[]? septa
---@return string? message
function M.septum_names(node, count)
  local names, is_expected = {}, {}
  for shard = 0, count - 1 do
    names[shard + 1] = ("%s%d-%d"):format(SEPTUM_PREFIX, slot_range(shard, count))
    is_expected[names[shard + 1]] = true
  end
  for _, septum in ipairs(node:inspect "septum_names" or {}) do
    if septum.name:sub(1, #SEPTUM_PREFIX) == SEPTUM_PREFIX and not is_expected[septum.name] then
      return nil, ("cannot change the option 'shards' after the first start: the existing septum %s was not created "
        .. "with shards = %d"):format(septum.name, count)
    end
  end
  return names
end

---@class redis.cluster_node A node that has a Redis Cluster listener.
---@field id integer
---@field address string

local function update_cluster_nodes(self, services)
  self.id = self.server:counts().node -- It can change in diskless mode.
  self.cluster_nodes = { [self.id] = { id = self.id, address = self.advertised } }
  self.has_cluster_peers, self.discovery_ends_ms = false, nil
  for _, service in ipairs(services) do
    local id <const> = tonumber(service.id, 16)
    self.cluster_nodes[id] = self.cluster_nodes[id] or { id = id, address = service.address }
    if id ~= self.id then self.has_cluster_peers = true end
  end
  self.server:set_listeners(self.cluster_nodes)
end

local function has_live_peer(node)
  for _, member in ipairs(node:inspect "members" or {}) do
    if not member.self and (member.state == "alive" or member.state == "suspect") then return true end
  end
  return false
end

-- Returns whether commands such as CLUSTER SLOTS must wait for the discovery of other nodes' listeners. Clients replace
-- their address list with the reply, so one that lists only this node would prevent failover. The wait has a time
-- limit, which starts once this node can serve.
---@param self redis.server
---@return boolean
local function is_discovering(self)
  if self.has_cluster_peers then return false end
  if not self.discovery_ends_ms and has_live_peer(self.node) and health.is_healthy(self) then
    self.discovery_ends_ms = loop.now_ms() + DISCOVERY_DURATION_MS
  end
  return loop.now_ms() < (self.discovery_ends_ms or 0)
end

-- Polls the topology, to notice shards that move away and back while no client queries this node.
local function poll_topology(self)
  while true do
    self.server:topology_version()
    is_discovering(self) -- Starts the timeout for finding other nodes now, so later clients need not wait for it.
    task.sleep(TOPOLOGY_POLL_INTERVAL)
  end
end

--- Opens all shards, and advertises this listener to the other nodes until the returned function is called.
---@param self redis.server
---@return fun() stop
function M.start(self)
  self.advertised = self.options.advertise
  if self.advertised == "" then self.advertised = self.address end
  update_cluster_nodes(self, {})
  for shard = 0, #self.septa - 1 do databases.open_for_server(self, shard, true) end
  local service <const> = assert(self.node.hypha:advertise(ADVERTISED_SERVICE_NAME, { address = self.advertised }))
  local function on_services(services) update_cluster_nodes(self, services) end
  local service_watch <const> = assert(self.node.hypha:watch_services(ADVERTISED_SERVICE_NAME, on_services))
  local poll_task <const> = task.start(poll_topology, self)
  return function()
    poll_task:cancel()
    service_watch:close()
    service:close()
  end
end

-- Reports each node without hash slots as a replica, because clients ignore masters without slots. They would then know
-- no other node if the only master with slots failed. Sets each master's `group` to itself and its replicas.
local function assign_replicas(nodes)
  local master
  for _, node in ipairs(nodes) do
    if node.ranges[1] then master, node.group = node, { node } end
  end
  for _, node in ipairs(nodes) do
    if not node.group then
      node.master = master
      table.insert(master.group, node)
    end
  end
end

-- Returns a 40-digit node name. The ID comes first, because tools abbreviate the name to its first digits.
local function redis_node_id(id) return ("%016x%024x"):format(id, 0) end

-- Returns every node that has a listener, with its slot ranges, sorted by ID.
local function describe_topology(self)
  local nodes, by_id = {}, {}
  for id, cluster_node in pairs(self.cluster_nodes) do
    local host <const>, port <const> = cluster_node.address:match "^%[?(.-)%]?:(%d+)$"
    by_id[id] = { name = redis_node_id(id), host = host, port = tonumber(port), ranges = {}, is_me = id == self.id }
    nodes[#nodes + 1] = by_id[id]
  end
  table.sort(nodes, function(a, b) return a.name < b.name end)
  for shard = 0, #self.septa - 1 do
    table.insert(by_id[self.server:placement(shard)].ranges, { slot_range(shard, #self.septa) })
  end
  assign_replicas(nodes)
  return nodes
end

local subcommand_handlers <const> = {}

function subcommand_handlers.slots(self)
  local items = {}
  for _, node in ipairs(describe_topology(self)) do
    local member_replies = {}
    for i, member in ipairs(node.group or {}) do
      member_replies[i] = reply.array { reply.bytes(member.host), reply.integer(member.port), reply.bytes(member.name) }
    end
    for _, range in ipairs(node.ranges) do
      items[#items + 1] = reply.array { reply.integer(range[1]), reply.integer(range[2]), table.unpack(member_replies) }
    end
  end
  return reply.array(items)
end

local function describe_shard(self, client, master)
  local slot_bounds, node_replies = {}, {}
  for i, range in ipairs(master.ranges) do
    slot_bounds[2 * i - 1], slot_bounds[2 * i] = reply.integer(range[1]), reply.integer(range[2])
  end
  for i, node in ipairs(master.group) do
    node_replies[i] = reply.map(client.protocol, {
      reply.bytes "id", reply.bytes(node.name), reply.bytes(self.options.certificate == "" and "port" or "tls-port"),
      reply.integer(node.port), reply.bytes "ip", reply.bytes(node.host), reply.bytes "endpoint",
      reply.bytes(node.host), reply.bytes "role", reply.bytes(node.master and "replica" or "master"),
      reply.bytes "replication-offset", reply.integer(0), reply.bytes "health", reply.bytes "online",
    })
  end
  return reply.map(client.protocol,
    { reply.bytes "slots", reply.array(slot_bounds), reply.bytes "nodes", reply.array(node_replies) })
end

function subcommand_handlers.shards(self, client)
  local items = {}
  for _, node in ipairs(describe_topology(self)) do
    if node.group then items[#items + 1] = describe_shard(self, client, node) end
  end
  return reply.array(items)
end

function subcommand_handlers.nodes(self)
  local lines = {}
  for i, node in ipairs(describe_topology(self)) do
    local line_fields = {
      ("%s %s:%d@0 %s%s 0 0 %d connected"):format(node.name, node.host, node.port, node.is_me and "myself," or "",
        node.master and "slave " .. node.master.name or "master -", i),
    }
    for _, range in ipairs(node.ranges) do line_fields[#line_fields + 1] = ("%d-%d"):format(range[1], range[2]) end
    lines[i] = table.concat(line_fields, " ") .. "\n"
  end
  return reply.bytes(table.concat(lines))
end

-- An unhealthy node may have an outdated view of the cluster, so these commands fail there. Clients try another node.
for _, name in ipairs { "slots", "shards", "nodes" } do
  local describe_cluster <const> = subcommand_handlers[name]
  subcommand_handlers[name] = function(self, client)
    local problem = health.check_readiness(self)
    while not problem and is_discovering(self) do
      task.sleep "20ms"
      problem = self.is_closed and "it is shutting down" or health.check_readiness(self)
    end
    if problem then return reply.error("CLUSTERDOWN this node cannot serve: " .. problem) end
    self.server:topology_version(client.id)
    return describe_cluster(self, client)
  end
end

function subcommand_handlers.info(self)
  local failed_slots <const> = health.check_readiness(self) and SLOT_COUNT or 0
  local nodes <const> = describe_topology(self)
  local master_count = 0
  for _, node in ipairs(nodes) do master_count = master_count + (node.ranges[1] and 1 or 0) end
  return reply.bytes(("cluster_state:%s\r\ncluster_slots_assigned:%d\r\ncluster_slots_ok:%d\r\n"
    .. "cluster_slots_pfail:0\r\ncluster_slots_fail:%d\r\ncluster_known_nodes:%d\r\ncluster_size:%d\r\n"):format(
    failed_slots == 0 and "ok" or "fail", SLOT_COUNT, SLOT_COUNT - failed_slots, failed_slots, #nodes, master_count))
end

function subcommand_handlers.myid(self) return reply.bytes(redis_node_id(self.id)) end

function subcommand_handlers.keyslot(self, _, key)
  if not key then return reply.error "ERR wrong number of arguments for 'cluster|keyslot' command" end
  return reply.integer(self.native.slot(key))
end

function M.commands.cluster(self, client, subcommand, ...)
  if not self.cluster_nodes then return reply.error "ERR This instance has cluster support disabled" end
  local handler <const> = subcommand_handlers[subcommand:lower()]
  return handler and handler(self, client, ...)
    or reply.error("ERR CLUSTER supports only INFO, KEYSLOT, MYID, NODES, SHARDS and SLOTS, because shards are moved "
      .. "automatically")
end

-- These commands do nothing, because clients cannot read from replicas, and a hash slot is never partly migrated.
for _, name in ipairs { "asking", "readonly", "readwrite" } do
  M.commands[name] = function(self)
    return self.cluster_nodes and OK_REPLY or reply.error "ERR This instance has cluster support disabled"
  end
end

-- Returns the shards that the client may read: by default local ones, as cluster clients send DBSIZE to every node.

local function readable_shards(self, client, include_remote)
  local shards = {}
  for shard = 0, #self.septa - 1 do
    local is_included <const> = include_remote or self.server:placement(shard) == self.id
    if is_included and client.reads >> shard & 1 == 1 then shards[#shards + 1] = shard end
  end
  return shards
end

-- Returns whether a reply is a Redis error. An empty reply is not: it means that the shard's septum has been deleted.
local function is_error(response) return response:find "^%-" end

function M.commands.dbsize(self, client)
  local key_count = 0
  for _, shard in ipairs(readable_shards(self, client)) do
    local response <const> = databases.query(self, shard, "DBSIZE")
    if is_error(response) then return response end
    key_count = key_count + (tonumber(response:match "%d+") or 0)
  end
  return reply.integer(key_count)
end

function M.commands.randomkey(self, client)
  local shards <const> = readable_shards(self, client)
  while shards[1] do
    local response <const> = databases.query(self, table.remove(shards, math.random(#shards)), "RANDOMKEY")
    if response ~= "" and response ~= "$-1\r\n" then return response end
  end
  return reply.null(client.protocol)
end

-- Returns a number from 1 to 127 that changes when shards move or this node restarts. SCAN cursors include it.
local function current_topology_tag(self)
  return 1 + (math.floor(self.started_ms) + self.server:topology_version()) % ((1 << TOPOLOGY_TAG_BITS) - 1)
end

-- Implements SCAN over this node's shards. If shards move meanwhile, it continues over the remaining shards of all
-- nodes, so it misses no key but may return duplicates. The topology tag 0 in the cursor marks this mode.
function M.commands.scan(self, client, cursor_text, ...)
  local cursor = cursor_text:find "^%d+$" and math.tointeger(tonumber(cursor_text))
  if not cursor then return reply.error "ERR invalid cursor" end
  local topology_tag = current_topology_tag(self)
  if cursor ~= 0 and cursor >> (SHARD_BITS + CURSOR_BITS) ~= topology_tag then topology_tag = 0 end
  cursor = cursor % (1 << (SHARD_BITS + CURSOR_BITS))
  local shards <const> = readable_shards(self, client, topology_tag == 0)
  while shards[1] and shards[1] < cursor >> CURSOR_BITS do table.remove(shards, 1) end
  if not shards[1] then return reply.array { reply.bytes "0", reply.array {} } end
  local shard_cursor <const> = shards[1] == cursor >> CURSOR_BITS and cursor % (1 << CURSOR_BITS) or 0
  local response <const> = databases.query(self, shards[1], "SCAN", tostring(shard_cursor), ...)
  if is_error(response) then return response end
  local reply_cursor <const>, keys <const> = response:match "^%*2\r\n%$%d+\r\n(%d+)\r\n(.*)"
  local next_cursor = (shards[2] or 0) << CURSOR_BITS
  if reply_cursor and reply_cursor ~= "0" then next_cursor = shards[1] << CURSOR_BITS | tonumber(reply_cursor) end
  if next_cursor ~= 0 then next_cursor = topology_tag << (SHARD_BITS + CURSOR_BITS) | next_cursor end
  return reply.array { reply.bytes(tostring(next_cursor)), keys or reply.array {} }
end

return M
