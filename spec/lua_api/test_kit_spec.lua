local myco = require "mycorrizal"
local task = require "mycorrizal.task"
local testing = require "mycorrizal.testing"

local HOUR = 3600

local function durable(node, name, options)
  options = options or {}
  options.kind, options.hyphae = "durable", 2
  return assert(node.mycel:septum(name, options))
end

local function leader_of(node, election)
  for _, row in ipairs(assert(node.nodosum:leaders())) do
    if row.name == election then return row.leader, row.epoch end
  end
end

-- Splits the nodes into the one with this name, and the others.
local function pick(nodes, name)
  local picked, others = nil, {}
  for _, node in ipairs(nodes) do
    if node.name == name then picked = node else table.insert(others, node) end
  end
  return picked, others
end

describe("testing.advance(), which moves a test cluster's clock forward,", function()
  it("runs each hourly retry of a job at its due time when it skips a whole day", function()
    local node, times = testing.node(), {}
    assert(node.jobs:work("mail", {}, function()
      table.insert(times, node:now())
      return nil, "the server is down"
    end))
    assert(node.jobs:push("mail", "hello", { retries = 24, backoff = "1h" }))
    testing.advance(node, 24.5 * HOUR)
    assert.equal(25, #times)
    for i = 2, #times do assert.near(HOUR, times[i] - times[i - 1], 60) end
    assert.equal(1, #assert(node.jobs:list("mail", "dead")))
  end)

  it("waits for slow handlers on all nodes, and for the jobs that they push", function()
    local nodes, runs, mails = testing.cluster(3), {}, 0
    testing.advance(nodes[1], HOUR - nodes[1]:now() % HOUR + 60)
    assert(nodes[1].cytoplasm:subscribe("tick", function()
      task.sleep "5ms"
      table.insert(runs, nodes[1]:now() // HOUR)
      assert(nodes[1].jobs:push("mail", "", { delay = "10m" }))
    end))
    assert(nodes[2].jobs:work("mail", {}, function()
      task.sleep "5ms"
      mails = mails + 1
    end))
    assert(nodes[3].cytoplasm:cron("hourly", "0 * * * * UTC", "tick"))
    testing.advance(nodes[1], 6.5 * HOUR)
    assert.equal(6, #runs)
    for i = 2, #runs do assert.equal(1, runs[i] - runs[i - 1]) end
    assert.equal(6, mails)
  end)

  it("expires keys on every node, and notifies watches", function()
    local nodes, expired = testing.cluster(3), {}
    for _, read in ipairs { "primary", "local", "near" } do
      local septum = durable(nodes[1], read, { read = read, replicas = 0 })
      assert(septum:watch("", function(event)
        task.sleep "5ms"
        if event.kind ~= "put" then table.insert(expired, read) end
      end))
      assert(septum:put("k", "v", { ttl = "1h" }))
    end
    local function read_all(expected)
      for _, node in ipairs(nodes) do
        for _, name in ipairs { "primary", "local", "near" } do
          for _ = 1, 4 do assert.equal(expected, (assert(node.mycel:septum(name)):get "k")) end
        end
      end
    end
    testing.advance(nodes[1], "50m")
    read_all "v"
    assert.near(600, select(3, assert(nodes[2].mycel:septum "primary"):get "k") / 1000, 60)
    testing.advance(nodes[1], "10m")
    read_all(nil)
    assert.equal(3, #expired)
  end)

  it("expires idle keys", function()
    local node = testing.node()
    local sessions = durable(node, "sessions", { idle = "1h" })
    assert(sessions:put("used", 1))
    assert(sessions:put("unused", 1))
    testing.advance(node, "40m")
    assert(sessions:get "used")
    testing.advance(node, "40m")
    assert.same({ 1 }, { sessions:get "used", (sessions:get "unused") })
  end)

  it("applies a stream's deduplication window and retention", function()
    local node = testing.node()
    local stream = assert(node.cytoplasm:stream("events", { ttl = "1d", dedupe = "1h" }))
    local first = assert(stream:publish("events.a", 1, { id = "same" }))
    testing.advance(node, "50m")
    assert.equal(first, (stream:publish("events.a", 1, { id = "same" })))
    testing.advance(node, "20m")
    assert.equal(first + 1, (stream:publish("events.a", 2, { id = "same" })))
    assert.equal(1, #assert(stream:read { since = "10m" }))
    testing.advance(node, "23h")
    local page = assert(stream:read {})
    assert.same({ 1, 2 }, { #page, page[1].data })
  end)

  it("redelivers messages after their backoff and their timeout", function()
    local node, attempts = testing.node(), 0
    local stream = assert(node.cytoplasm:stream("events", {}))
    local options = { backoff = "1h", backoff_max = "1h", retries = 3, dead_letters = "failed" }
    assert(stream:consume("failing", options, function()
      task.sleep "5ms"
      attempts = attempts + 1
      return nil, "no"
    end))
    local manual = assert(stream:consume("manual", { ack = "10m" }))
    assert(stream:publish("events.a", 1))
    assert.equal(1, assert(manual:fetch(1, { wait = "20s" }))[1].attempt)
    testing.advance(node, "90m")
    assert.equal(2, attempts)
    assert.equal(2, assert(manual:fetch(1, { wait = "20s" }))[1].attempt)
    testing.advance(node, "10h")
    assert.equal(4, attempts)
    assert.equal(1, #assert(assert(node.cytoplasm:stream "failed"):read {}))
  end)

  it("has a variant, testing.settle(), that waits for a consumer with in_flight = 1 to read every partition", function()
    local nodes, count = testing.cluster(2), 0
    local stream = assert(nodes[1].cytoplasm:stream("events", { partitions = 4 }))
    assert(stream:consume("narrow", { in_flight = 1 }, function() count = count + 1 end))
    for round = 1, 2 do
      for i = 1, 4 do assert(stream:publish(("events.%d.%d"):format(round, i), i)) end
      testing.settle(nodes[1])
      assert.equal(4 * round, count)
    end
  end)

  it("waits for the start and the handlers of a node's script, also after a restart", function()
    local directory = testing.directory { ["worker.lua"] = [[
      local task = require "mycorrizal.task"
      return { start = function(node)
        assert(node:ready())
        task.sleep "300ms"
        assert(node.jobs:work("count", {}, function()
          task.sleep "20ms"
          assert(assert(node.mycel:septum "results"):put("done", true))
        end))
        return { stop = function() end }
      end }]] }
    local node = testing.node { config = ("return { modules = { %q } }"):format(directory .. "/worker.lua") }
    durable(node, "results")
    assert(node.jobs:push("count", "", { delay = "1h" }))
    testing.crash(node)
    node = testing.restart(node)
    testing.advance(node, "1h")
    assert.is_true((durable(node, "results"):get "done"))
  end)

  it("changes only its own cluster's clock, and fails if a node outside the test kit has joined", function()
    local node, other = testing.node(), testing.node()
    local normal <close> = assert(myco.open { name = "normal", data = testing.directory(), thread = true })
    testing.advance(node, "1d")
    assert.near(os.time() + 24 * HOUR, node:now(), 60)
    assert.near(os.time(), other:now(), 60)
    assert.near(os.time(), normal:now(), 60)
    assert.error_matches(function() testing.advance(normal, 1) end, "pass a node from testing.node")

    local guest <close> = assert(myco.open { name = "guest", client = true, join = { other.listen }, thread = true })
    assert(guest:ready())
    assert.error_matches(function() testing.advance(other, "1d") end, "did not start")
    assert.near(os.time(), other:now(), 60)
  end)
end)

describe("a test cluster with injected faults", function()
  it("elects another leader after the leader crashes", function()
    local nodes = testing.cluster(3)
    for _, node in ipairs(nodes) do assert(node.nodosum:campaign("boss", {})) end
    testing.settle(nodes[1])
    local name, epoch = leader_of(nodes[1], "boss")
    local leader, others = pick(nodes, name)
    testing.crash(leader)
    testing.settle(leader)
    local new_name, new_epoch = leader_of(others[1], "boss")
    assert.truthy(pick(others, new_name))
    assert.is_true(new_epoch > epoch)
  end)

  it("retains its data and its simulated clock across a restart of all nodes", function()
    local nodes = testing.cluster(3)
    local carts = durable(nodes[1], "carts")
    assert(carts:put("long", 1, { ttl = "3h" }))
    assert(carts:put("short", 1, { ttl = "90m" }))
    testing.advance(nodes[1], "1h")
    for _, node in ipairs(nodes) do testing.crash(node) end
    assert.error_matches(function() testing.crash(nodes[1]) end, "not running")
    testing.advance(nodes[1], "1h")
    for i, node in ipairs(nodes) do nodes[i] = testing.restart(node) end
    assert.error_matches(function() testing.restart(nodes[1]) end, "it is running")
    testing.settle(nodes[1])
    carts = assert(nodes[3].mycel:septum "carts")
    assert.is_nil((carts:get "short"))
    assert.near(HOUR, select(3, carts:get "long") / 1000, 60)
  end)

  it("retries the job of a crashed worker after the job's timeout", function()
    local nodes, started, attempt = testing.cluster(3), false, nil
    assert(nodes[1].jobs:work("slow", {}, function()
      started = true
      task.sleep "1h"
    end))
    assert(nodes[1].jobs:push("slow", "", { timeout = "1h" }))
    testing.eventually(function() return started end)
    testing.crash(nodes[1])
    assert(nodes[2].jobs:work("slow", {}, function(job) attempt = job.attempts end))
    testing.advance(nodes[2], "50m")
    assert.is_nil(attempt)
    testing.advance(nodes[2], "20m")
    assert.equal(2, attempt)
  end)

  it("can advance its clock although a watched shard has lost all replicas", function()
    local nodes = testing.cluster(3)
    assert(assert(nodes[1].mycel:septum("carts", { kind = "durable", hyphae = 6, replicas = 0 })):watch("", print))
    testing.settle(nodes[1])
    testing.crash(nodes[2])
    testing.advance(nodes[1], "1h")
    assert.near(os.time() + HOUR, nodes[1]:now(), 60)
  end)

  it("isolates a node after testing.cut(), until testing.heal() ends the network partition", function()
    local nodes = testing.cluster(3)
    local carts = durable(nodes[1], "carts", { replicas = 2 })
    testing.cut(nodes[1], nodes[2])
    testing.settle(nodes[1])
    assert(carts:put("k", "relayed"))
    testing.cut(nodes[1])
    testing.settle(nodes[1])
    assert(assert(nodes[2].mycel:septum "carts"):put("k", "new"))
    assert.is_nil((carts:get("k", { timeout = "50ms" })))
    testing.heal(nodes[1])
    testing.settle(nodes[1])
    assert.equal("new", carts:get "k")
  end)

  it("fails backups while its object store is set to unavailable", function()
    local node = testing.node { store = true }
    local carts = durable(node, "carts")
    testing.set_store_available(node, false)
    assert(carts:put("k", "v"))
    assert.is_nil((node.mycel:backup_now { timeout = "200ms" }))
    testing.set_store_available(node, true)
    assert(node.mycel:backup_now { timeout = "30s" })
    assert.error_matches(function() testing.set_store_available(testing.node(), false) end, "no temporary object store")
  end)
end)
