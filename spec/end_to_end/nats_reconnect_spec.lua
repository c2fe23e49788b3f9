-- After a client reconnects, its pending pull request must continue or end with a status message. It must not hang.

local helper <const> = require "spec.support.helper"
local nats_cluster <const> = require "spec.support.nats_cluster"

local SECOND <const> = 1000000000

describe("a JetStream pull request whose client reconnects", function()
  local cluster, connect, admin, stream

  local function subscribe(node)
    local worker <const> = connect(node)
    worker.talk:send(("SUB _INBOX.%s.* 9\r\n"):format(stream))
    return worker
  end

  local function pull(node, request)
    local worker <const> = subscribe(node)
    worker.inbox = ("_INBOX.%s.1"):format(stream)
    worker.talk:ask(worker:command(("$JS.API.CONSUMER.MSG.NEXT.%s.c"):format(stream), request))
    return worker
  end

  -- Sends a pull request, and waits until `other_node` knows of it. A request is announced only after it has been
  -- pending for a while, and a later message that reaches the other node proves that the announcement arrived.
  local function pull_until_listed(node, other_node)
    local worker <const> = pull(node, { batch = 5, idle_heartbeat = SECOND // 10 })
    local witness <close> = connect(other_node)
    for _ = 1, 2 do assert.matches("100 Idle Heartbeat", worker:receive().headers) end
    witness:subscribe "witness"
    helper.wait_until("the other node to receive the message", 20, function()
      worker.talk:send "PUB witness 0\r\n\r\n"
      return witness.talk:ask(""):find "MSG witness"
    end)
    return worker
  end

  local function next_other_than_heartbeat(worker)
    local msg <const> = worker:receive()
    return msg.headers:find "100 Idle Heartbeat" and next_other_than_heartbeat(worker) or msg
  end

  local function disconnect(worker, node)
    local observer <close> = connect(node)
    worker:close()
    helper.wait_until("the node to notice the disconnect", 20, function()
      return observer:api(("CONSUMER.INFO.%s.c"):format(stream)).num_waiting == 0
    end)
  end

  setup(function() cluster, connect = nats_cluster.start() end)

  teardown(function() cluster:close() end)

  before_each(function()
    admin, stream = connect "a", ("s%x"):format(math.random(0))
    helper.wait_until("the stream exists", 60, function() return not admin:api("STREAM.CREATE." .. stream).error end)
    assert.is_nil(admin:add_consumer(stream, { name = "c", durable_name = "c", ack_policy = "explicit" }).error)
  end)

  after_each(function() admin:close() end)

  for name, request in pairs {
    ["with an expiry"] = { batch = 3, expires = 60 * SECOND }, ["without an expiry"] = { batch = 3 },
    ["with heartbeats"] = { batch = 3, expires = 60 * SECOND, idle_heartbeat = 30 * SECOND },
  } do
    it("receives the rest of its batch exactly once, " .. name, function()
      local first <const> = pull("b", request)
      admin:publish(stream, "1")
      assert.equal("1", first:receive().data)
      disconnect(first, "b")
      admin:publish(stream, "2")
      local second <const> = subscribe "b"
      assert.equal("2", second:receive().data)
      disconnect(second, "b")
      local third <close> = subscribe "b"
      for i = 3, 4 do admin:publish(stream, tostring(i)) end
      assert.equal("3", third:receive().data)
      assert.equal("4", admin:fetch(stream, "c", 1)[1].data)
    end)
  end

  it("continues on another node, or ends with status 408 if that node has not yet seen the disconnect", function()
    disconnect(pull("b", { batch = 3, expires = 60 * SECOND }), "b")
    local worker <close> = subscribe "c"
    admin:publish(stream, "1")
    local msg <const> = worker:receive()
    assert.is_truthy(msg.data == "1" or msg.headers:find "408")
  end)

  it("expires at its original time", function()
    pull("b", { batch = 3, expires = SECOND // 2 }):close()
    local worker <close> = subscribe "c"
    assert.matches("408 Request Timeout\r\nNats%-Pending%-Messages: 3", worker:receive().headers)
  end)

  it("is not resumed for another client that subscribes to _INBOX.>", function()
    local observer <close> = connect "b"
    observer:subscribe "_INBOX.>"
    disconnect(pull("b", { batch = 1 }), "b")
    local worker <close> = subscribe "b"
    admin:publish(stream, "1")
    assert.equal("1", worker:receive().data)
  end)

  for _, node in ipairs { "b", "c" } do
    it("gets status 408 on the new connection to node " .. node .. ", "
      .. "and delivery to the old connection pauses until that answers a PING", function()
      local old <close> = pull_until_listed("b", "c")
      local new <close> = subscribe(node)
      assert.matches("408", new:receive().headers)
      assert(old.talk:read "PING\r\n")
      admin:publish(stream, "1")
      assert.equal("1", admin:fetch(stream, "c", 1)[1].data)
      old.talk:send "PONG\r\n"
      admin:publish(stream, "2")
      assert.equal("2", next_other_than_heartbeat(old).data)
    end)
  end

  it("ends with status 408 if its node was killed and restarted", function()
    local _ <close> = pull_until_listed("c", "b")
    cluster:stop("c", "sigkill")
    nats_cluster.spawn(cluster, "c")
    nats_cluster.await(cluster, "c")
    local worker <close> = subscribe "c"
    assert.matches("408", worker:receive().headers)
  end)

  it("ends with status 408 on another node if its original node was killed", function()
    local _ <close> = pull_until_listed("c", "b")
    cluster:stop("c", "sigkill")
    local worker <close> = subscribe "b"
    local headers <const> = worker:receive().headers
    nats_cluster.spawn(cluster, "c")
    nats_cluster.await(cluster, "c")
    assert.matches("408", headers)
  end)
end)
