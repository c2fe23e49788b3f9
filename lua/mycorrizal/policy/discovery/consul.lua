-- Discovery through a Consul agent (HTTP API v1). The node registers itself with a TTL check that it must renew, and
-- queries the instances whose checks pass.
--
--     PUT /v1/agent/service/register                    if the registration is missing or outdated
--     PUT /v1/agent/check/pass/service:ID               each run
--     GET /v1/health/service/SERVICE?passing=1          each run
--     PUT /v1/agent/service/deregister/ID               when the node closes

local function fields_of(kit, options)
  if options.token_file == "" then return {} end
  local token, message, code = kit.read_file(options.token_file)
  if not token then return nil, "cannot read token_file: " .. message, code end
  return { ["X-Consul-Token"] = token:match("^%s*(.-)%s*$") }
end

local function split(world)
  return world.address:match("^(https?://[^/]+)/(.+)$")
end

local function service_id(world)
  return "mycorrizal-" .. world.own.id
end

local function put(kit, options, url, body, fields)
  local response, message, code = kit.http_put(url, body, fields, options.ca)
  if not response then return nil, message, code end
  if response.status == 200 then return true end
  return nil, ("%s: %d %s"):format(url:gsub("^https?://[^/]+", ""), response.status, response.body:sub(1, 120)),
    response.status == 403 and "EDENIED" or response.status == 404 and "ENOTFOUND" or "EIO"
end

local function own_address(world, options)
  local address = options.address ~= "" and options.address or world.own.address
  local host, port = address:match("^%[?(.-)%]?:(%d+)$")
  return host, math.tointeger(tonumber(port))
end

-- The check's TTL covers three runs.
local function ttl_seconds(world) return math.ceil(math.max(10, world.every_ms * 3 / 1000)) end

-- The agent deregisters a node that is unreachable for much longer than the TTL.
local function register(world, options, base, service, fields)
  local host, port = own_address(world, options)
  local seconds = ttl_seconds(world)
  return put(world.kit, options, base .. "/v1/agent/service/register", world.kit.json.encode({
    ID = service_id(world), Name = service, Address = host, Port = port,
    Tags = options.tag ~= "" and { options.tag } or {},
    Meta = { mycorrizal_cluster = world.own.cluster, mycorrizal_id = world.own.id, mycorrizal_ttl = seconds .. "s" },
    Check = {
      TTL = seconds .. "s", Status = "passing", DeregisterCriticalServiceAfter = math.max(60, seconds * 10) .. "s",
    },
  }), fields)
end

-- An agent that has restarted, or has deregistered this node, no longer has its check, so the node registers again.
local function renew(world, options, base, service, fields)
  local ok, message, code = put(
    world.kit, options, ("%s/v1/agent/check/pass/service:%s"):format(base, service_id(world)), "", fields)
  if ok or code == "EDENIED" then return ok, message, code end
  return register(world, options, base, service, fields)
end

local function query(service, options)
  local words = { ("/v1/health/service/%s?passing=1"):format(service) }
  for _, name in ipairs { "dc", "tag" } do
    local value = options[name]:gsub("[^%w._~-]", function(char) return ("%%%02X"):format(char:byte()) end)
    if value ~= "" then words[#words + 1] = name .. "=" .. value end
  end
  return table.concat(words, "&")
end

-- Returns the address in one item of the response, or nil if the item belongs to another cluster or has no address.
local function read(item, world)
  local service, node = item.Service, item.Node
  if type(service) ~= "table" then return nil end
  local meta = type(service.Meta) == "table" and service.Meta or {}
  if meta.mycorrizal_cluster and meta.mycorrizal_cluster ~= world.own.cluster then return nil end
  local host = service.Address
  if (host == nil or host == "") and type(node) == "table" then host = node.Address end
  local port = math.tointeger(service.Port)
  if type(host) ~= "string" or host == "" or not port or port < 1 then return nil end
  return { host = host, port = port, id = meta.mycorrizal_id }
end

-- The service ID outlives a crash, so the check of an earlier address, tag or TTL may be the one that was renewed.
local function is_registered(items, world, options)
  local host, port = own_address(world, options)
  for _, item in ipairs(items) do
    local service = type(item) == "table" and item.Service
    if type(service) == "table" and service.ID == service_id(world) and service.Address == host and service.Port == port
      and type(service.Meta) == "table" and service.Meta.mycorrizal_ttl == ttl_seconds(world) .. "s" then
      return true
    end
  end
  return false
end

local function addresses(items, world)
  local found = {}
  for i = 1, math.min(#items, 64) do
    local said = type(items[i]) == "table" and read(items[i], world)
    for _, address in ipairs(said and world.kit.addresses(said.host, said.port) or {}) do
      found[#found + 1] = { address = address, id = said.id }
    end
  end
  return found
end

return {
  kind = "discovery",
  doc = "Registers this node with Consul, and finds the other healthy nodes there. Give the Consul address as "
    .. "http://AGENT:8500/SERVICE, or with https://.",
  options = {
    address = { type = "string", default = "", doc = "HOST:PORT to register with Consul; if empty, the node's "
      .. "advertised address is used" },
    ca = { type = "string", default = "", doc = "file of CA certificates to trust instead of the system's" },
    dc = { type = "string", default = "", doc = "Consul datacenter; if empty, the Consul agent's datacenter is used" },
    tag = { type = "string", default = "", doc = "Consul service tag; this node registers with the tag, and finds only "
      .. "nodes that have it" },
    token_file = { type = "string", default = "", doc = "file that holds the ACL token" },
  },

  discover = function(world, options)
    local base, service = split(world)
    local fields, message, code = fields_of(world.kit, options)
    if not fields then return nil, message, code end
    local ok
    ok, message, code = renew(world, options, base, service, fields)
    if not ok then return nil, message, code end
    local response
    response, message, code = world.kit.http_get(base .. query(service, options), fields, options.ca)
    if not response then return nil, message, code end
    local items = response.status == 200 and world.kit.json.decode(response.body)
    if type(items) ~= "table" then
      return nil, ("/v1/health/service: %d %s"):format(response.status, response.body:sub(1, 120)), "EIO"
    end
    if #items == 0 and (response.fields or {})["x-consul-results-filtered-by-acls"] == "true" then
      return nil, ("the Consul token cannot list the instances of '%s': grant service:read and node:read")
        :format(service), "EDENIED"
    end
    if not is_registered(items, world, options) then
      ok, message, code = register(world, options, base, service, fields)
      if not ok then return nil, message, code end
    end
    return addresses(items, world)
  end,

  leave = function(world, options)
    local base = split(world)
    local fields = fields_of(world.kit, options) or {}
    return put(world.kit, options, ("%s/v1/agent/service/deregister/%s"):format(base, service_id(world)), "", fields)
  end,

  examples = {
    {
      given = {
        address = "http://127.0.0.1:8500/shop", every_ms = 30000,
        own = { id = "0a", cluster = "c0", address = "10.0.0.1:7946" },
        answers = {
          ["http_put http://127.0.0.1:8500/v1/agent/check/pass/service:mycorrizal-0a"] = { status = 200, body = "" },
          ["http_get http://127.0.0.1:8500/v1/health/service/shop?passing=1"] = {
            status = 200,
            body = '[{"Node":{"Address":"10.0.0.2"},"Service":{"Address":"","Port":7946,'
              .. '"Meta":{"mycorrizal_id":"0b"}}},'
              .. '{"Service":{"ID":"mycorrizal-0a","Address":"10.0.0.1","Port":7946,"Meta":{"mycorrizal_ttl":"90s"}}},'
              .. '{"Service":{"Address":"10.0.0.9","Port":7946,"Meta":{"mycorrizal_cluster":"other"}}}]',
          },
        },
      },
      expect = { { address = "10.0.0.2:7946", id = "0b" }, { address = "10.0.0.1:7946" } },
    },
  },
}
