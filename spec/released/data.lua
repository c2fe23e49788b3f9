-- What a version is asked to keep for those after it: something of every subsystem, written by `write` and read back by
-- `read`, both on a cluster of three nodes that are processes of their own.

local helper <const> = require "spec.support.helper"
local json <const> = require "mycorrizal.json"
local protocols <const> = require "spec.released.protocols"

local M <const> = {}

--- What a cluster that starts from the object store alone does not have.
M.STORE_LACKS = {}

-- Evaluated on a node. Values are read whole, so that a key more or less is a difference, too.
local WRITE <const> = [[
local function septum(name, replicas, hyphae)
  return assert(mycel:septum(name, { kind = "durable", replicas = replicas, hyphae = hyphae }))
end
local carts, pages, odd, ttl = septum("carts", 2), septum("pages", 1), septum("odd", 1, 4), septum("ttl", 1)
for i = 0, 399 do
  local cart = { name = ("Käse "):rep(i % 5), items = i, list = { i, i / 2, i % 2 == 0, "x" .. i } }
  assert(carts:put("u:" .. i, cart))
end
for i = 0, 59 do assert(pages:put("p/" .. i, ("<p>%d</p>"):format(i):rep(10 + i * 3))) end
local strange = {
  empty = "", float = 0.1, [("long"):rep(300)] = "k", nested = { a = { 1, { 2, { 3 } } }, b = {} },
  number = 12345678901234567, ["tab\tand\nline"] = "v", ["true"] = true, zeros = "\0\0\0", ["ключ"] = "юникод",
}
for key, value in pairs(strange) do assert(odd:put(key, value)) end
assert(ttl:put("stays", "1", { ttl = "3000d" }))
assert(ttl:put("goes", "1", { ttl = "1s" }))
assert(ttl:incr("visits", 7))

local orders = assert(cytoplasm:stream("orders", { partitions = 2, replicas = 2 }))
for i = 0, 59 do assert(orders:publish(("orders.%d.created"):format(i % 7), { n = i })) end
local consumer = assert(orders:consume("billing", {}))
local settled = 0
while settled < 25 do
  for _, msg in ipairs(assert(consumer:fetch(25 - settled, { wait = "1s" }))) do
    msg:ack()
    settled = settled + 1
  end
end
assert(cytoplasm:cron("nightly", "0 3 * * * Europe/Berlin", "reports.run", "all"))
assert(cytoplasm:publish("later.on", "kept", { delay = "3000d", id = "later-1" }))
for i = 1, 5 do assert(node.jobs:push("resize", { image = i })) end
while ttl:get "goes" do require("mycorrizal.task").sleep "50ms" end
return settled
]]

local READ <const> = [[
local septa, messages = {}, {}
for _, name in ipairs { "carts", "odd", "pages", "ttl" } do
  septa[name] = {}
  for key, value in assert(mycel:septum(name)):scan "" do septa[name][key] = value end
end
local orders = assert(cytoplasm:stream "orders")
for partition = 0, 1 do
  local from = 1
  repeat
    local page = assert(orders:read { partition = partition, from = from })
    for _, msg in ipairs(page) do messages[#messages + 1], from = { msg.subject, msg.data }, msg.offset + 1 end
  until #page == 0
end
return { septa, messages }
]]

---@param cluster spec.cluster
---@param name string a node
---@param code string
---@return any
local function evaluate(cluster, name, code)
  local ended = cluster:pulse(name, "-e", code, "--json")
  assert(ended.status == 0, ended.err)
  return json.decode(ended.out)
end

---@param cluster spec.cluster
---@param name string
---@param ... string
local function pulse(cluster, name, ...)
  local ended = cluster:pulse(name, ...)
  assert(ended.status == 0, ended.err)
end

-- A node writes snapshots of what it restores from the object store. The alternative is 64 MiB of journal.
local function restart_from_store(cluster)
  for _, name in ipairs(cluster.names) do cluster.nodes[name].process:kill "sigterm" end
  for _, name in ipairs(cluster.names) do
    assert(cluster:wait_end(name) == 0, cluster:log(name))
    helper.remove(cluster.nodes[name].data)
  end
  cluster:start(cluster.names)
end

--- Fills a cluster by way of one of its nodes.
---@param cluster spec.cluster
---@param name string
function M.write(cluster, name)
  pulse(cluster, name, "policy", "apply", "scripts/examples/persistence-1s.lua")
  protocols.write(cluster, name, "create")
  restart_from_store(cluster)
  protocols.write(cluster, name, "edit")
  pulse(cluster, name, "role", "set", "buyer", "--", "mycel:write:carts")
  pulse(cluster, name, "user", "set", "alice", "--role", "buyer")
  assert(evaluate(cluster, name, WRITE) == 25)
end

---@param rows table[]
---@param field string
local function column(rows, field)
  local found = {}
  for i, row in ipairs(rows) do found[i] = row[field] end
  table.sort(found)
  return found
end

--- What a cluster has of it, in the shape of expected.json.
---@param cluster spec.cluster
---@param name string
---@return table
function M.read(cluster, name)
  local septa, messages = table.unpack(evaluate(cluster, name, READ))
  local ttl = septa.ttl
  septa.ttl = nil
  local orders = {}
  for i, message in ipairs(messages) do
    local data = type(message[2]) == "string" and json.decode(message[2]) or message[2]
    orders[i] = ("%s %d"):format(message[1], data.n)
  end
  table.sort(orders)
  local lag, waiting, policy = 0, 0, nil
  for _, group in ipairs(assert(cluster:ask(name, "consumers", "orders"))) do lag = lag + group.lag end
  for _, queue in ipairs(assert(cluster:ask(name, "jobs"))) do waiting = waiting + queue.waiting end
  for _, row in ipairs(assert(cluster:ask(name, "policy", "list"))) do
    if row.kind == "persistence" and row.in_force then policy = row.name end
  end
  return {
    septa = septa, ttl = { stays = ttl.stays, goes = ttl.goes }, visits = math.tointeger(ttl.visits),
    streams = { orders = orders }, settled = #orders - lag, jobs = waiting, policy = policy,
    cron = column(assert(cluster:ask(name, "cron", "list")), "id"),
    delayed = column(assert(cluster:ask(name, "delayed")), "id"),
    users = column(assert(cluster:ask(name, "user", "list")), "name"),
  }
end

return M
