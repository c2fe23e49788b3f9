-- The subscribers of a push consumer on several nodes must not take messages away from each other.

local Client <const> = require "spec.nats.requests"
local cluster_module <const> = require "spec.support.cluster"
local helper <const> = require "spec.support.helper"

local HOUR <const> = 3600 * 1000000000

describe("a JetStream push consumer in a cluster", function()
  local cluster, ports, client, stream

  local function connect(node) return Client.connect("127.0.0.1:" .. ports[node]) end

  local function subscribe(node, queue)
    local subscriber <const> = connect(node)
    subscriber.talk:send(("SUB out.%s %s 9\r\n"):format(stream, queue or ""))
    return subscriber
  end

  local function add(config)
    config.name, config.deliver_subject, config.inactive_threshold = "c", "out." .. stream, HOUR
    config.ack_policy = "none"
    assert.is_nil(client:add_consumer(stream, config).error)
  end

  local function await_bound(expected)
    helper.wait_until("push_bound to change", 20, function()
      local info <const> = client:api(("CONSUMER.INFO.%s.c"):format(stream))
      return not info.error and info.push_bound == expected
    end)
  end

  local function expect_all_to_receive(subscribers)
    for _, subscriber in ipairs(subscribers) do
      helper.wait_until("the subscriber to connect", 20, function()
        client:publish(stream, "probe")
        return subscriber.talk:ask(""):find "probe"
      end)
    end
    for i = 1, 20 do client:publish(stream, tostring(i)) end
    for _, subscriber in ipairs(subscribers) do
      local seen <const> = {}
      for i = 1, 20 do
        while not seen[tostring(i)] do seen[subscriber:receive().data] = true end
      end
    end
  end

  setup(function()
    cluster, ports = cluster_module.new({ "a", "b", "c" }, { expect = 3 }), cluster_module.free_ports(3)
    for i, name in ipairs(cluster.names) do
      local config <const> = ('return { modules = { { "nats", listen = "127.0.0.1:%d" } } }'):format(ports[i])
      cluster:spawn(name, { args = { "--config", helper.write(("%s/%s.lua"):format(cluster.folder, name), config) } })
    end
    for _, name in ipairs(cluster.names) do
      cluster:wait_ready(name)
      helper.wait_until("the NATS listener", 60, function() return cluster:log(name):find "nats: listening" end)
    end
  end)

  teardown(function() cluster:close() end)

  before_each(function()
    client, stream = connect(1), ("s%x"):format(math.random(0))
    helper.wait_until("the stream exists", 60, function() return not client:api("STREAM.CREATE." .. stream).error end)
  end)

  after_each(function() client:close() end)

  it("delivers nothing until its deliver_group has a member, "
    .. "and then also delivers to subscribers outside the group", function()
    local observer <close> = subscribe(1)
    local outsider <close> = subscribe(2, "other")
    add { durable_name = "c", deliver_group = "workers" }
    for _ = 1, 9 do client:publish(stream, "early") end
    assert.equal("PONG\r\n", observer.talk:ask "")
    await_bound(nil)
    local worker <close> = subscribe(2, "workers")
    for seq = 1, 9 do assert.equal(seq, worker:receive().seq) end
    expect_all_to_receive { worker, observer, outsider }
  end)

  it("delivers to a subscriber on the same node before it confirms the request that created the consumer", function()
    local worker <close> = subscribe(1)
    worker.talk:ask ""
    client:publish(stream, "early")
    add { durable_name = "c" }
    assert.matches("early", worker.talk:ask "UNSUB 9\r\n")
  end)

  it("reports push_bound (it has a subscriber) while a subscriber on another node is connected", function()
    add { durable_name = "c" }
    local worker <const> = subscribe(2)
    await_bound(true)
    local moved <const> = { name = "c", deliver_subject = "elsewhere", inactive_threshold = HOUR }
    assert.equal(10013, client:add_consumer(stream, moved).error.err_code)
    worker:close()
    await_bound(nil)
  end)

  it("with a short inactive_threshold expires when its last subscriber leaves, despite messages in flight", function()
    local function await_expiry(name)
      helper.wait_until(name .. " expires", 30, function()
        return (client:api(("CONSUMER.INFO.%s.%s"):format(stream, name)).error or {}).err_code == 10014
      end)
    end
    local first <const>, second <const> = subscribe(1), subscribe(2)
    assert.is_nil(client:add_consumer(stream, {
      name = "c", deliver_subject = "out." .. stream, ack_policy = "explicit", ack_wait = HOUR,
      inactive_threshold = 50000000,
    }).error)
    expect_all_to_receive { first, second }
    first:close()
    client:add_consumer(stream, { name = "unused", inactive_threshold = 50000000 })
    await_expiry "unused"
    expect_all_to_receive { second }
    second:close()
    await_expiry "c"
  end)

  for kind, config in pairs { durable = { durable_name = "c" }, ephemeral = {} } do
    it("delivers to all non-queue subscribers, even after the first one disconnects: " .. kind, function()
      add(config)
      local first <const> = subscribe(1)
      expect_all_to_receive { first }
      local second <close> = subscribe(2)
      local third <close> = subscribe(3)
      expect_all_to_receive { first, second, third }
      first:close()
      expect_all_to_receive { second, third }
    end)
  end
end)
