-- Connects the Redis and JetStream data of a release fixture to a cluster: node arguments, clients and credentials.

local helper <const> = require "spec.support.helper"
local jetstream_data <const> = require "spec.released.jetstream_data"
local json <const> = require "mycorrizal.json"
local plain <const> = require "spec.nats.plain"
local redis_data <const> = require "spec.released.redis_data"
local resp <const> = require "spec.support.resp"

local M <const> = {}

local CONFIG <const> = [[return { modules = {
  { "redis", listen = "127.0.0.1:0", septum = "kind=durable types=yes replicas=1" }, { "nats", listen = "127.0.0.1:0" },
} }]]

--- Returns the node arguments for the fixture's object store and both protocol modules.
---@param cluster spec.cluster
---@param ... string further arguments
---@return string[]
function M.arguments(cluster, ...)
  local config <const> = helper.write(cluster.folder .. "/modules.lua", CONFIG)
  return { "--store", "file:" .. cluster.folder .. "/store", "--config", config, ... }
end

local function address(cluster, name, module)
  local code <const> = ("local it = node.modules.%s.handle return it and it.address or false"):format(module)
  return helper.wait_until(module .. " to listen", 20, function() return (cluster:ask(name, "-e", code)) end)
end

local function connect(cluster, name, user, secret)
  local redis <const> = resp.connect(address(cluster, name, "redis"))
  if user then assert(redis:ask("auth", user, secret) == "+OK") end
  local nats <const> = plain.talk(address(cluster, name, "nats"),
    json.encode { headers = true, user = user, pass = secret })
  assert(nats:ask "SUB _INBOX.fixture 1\r\n" == "PONG\r\n")
  return redis, nats
end

--- Runs one phase of writes. The cluster must not have users yet.
---@param cluster spec.cluster
---@param name string a node
---@param phase "create"|"edit"
function M.write(cluster, name, phase)
  local redis <close>, nats = connect(cluster, name)
  local _ <close> = nats
  redis_data[phase](redis)
  jetstream_data[phase](nats)
end

local function as_temporary_user(cluster, name, use)
  local user <const> = assert(cluster:ask(name, "user", "set", "fixture", "--role", "operator"))
  local redis <close>, nats = connect(cluster, name, "fixture", user.credential:match ":(.*)")
  local _ <close> = nats
  local found <const> = use(redis, nats)
  local removed <const> = cluster:pulse(name, "user", "remove", "fixture")
  assert(removed.status == 0, removed.err)
  return found
end

--- Reads the data.
---@param cluster spec.cluster
---@param name string a node
---@return { redis: table, jetstream: table }
function M.read(cluster, name)
  return as_temporary_user(cluster, name, function(redis, nats)
    return { redis = redis_data.read(redis), jetstream = jetstream_data.read(nats) }
  end)
end

--- Checks that a bucket that a NATS client creates after the upgrade has the same form as in the release: the septum of
--- its name in version 0.1.0, and a stream since then.
---@param cluster spec.cluster
---@param name string a node
---@param is_septum boolean
function M.check_new_bucket(cluster, name, is_septum)
  helper.wait_until("the upgrade to finish", 60, function()
    return cluster:pulse(name, "features").out:find "subject_index%s+true"
  end)
  as_temporary_user(cluster, name, function(_, nats) jetstream_data.add_bucket(nats) end)
  local got <const> = is_septum and cluster:pulse(name, "get", "later", "key")
    or cluster:pulse(name, "-e", 'cytoplasm:stream("KV_later"):read({ from = 1 })[1].data')
  assert(got.out:find '^"?shared', got.err)
end

return M
