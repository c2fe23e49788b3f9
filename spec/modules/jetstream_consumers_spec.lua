-- Delivery, acknowledgements, resets and priority groups of JetStream consumers.

local Client <const> = require "spec.nats.requests"
local helper <const> = require "spec.support.helper"
local json <const> = require "mycorrizal.json"
local loop <const> = require "mycorrizal.io.loop"
local plain <const> = require "spec.nats.plain"
local task <const> = require "mycorrizal.task"

local HOUR <const> = 3600 * 1000000000

describe("a JetStream consumer", function()
  local folder, node, address, client, stream, NEXT

  local function add(config)
    config.name, config.ack_policy, config.ack_wait = "c", config.ack_policy or "explicit", HOUR
    config.inactive_threshold = HOUR
    assert.is_nil(client:add_consumer(stream, config).error)
  end

  local function publish(count, data)
    for i = 1, count do client:send(stream, data or tostring(i)) end
    for _ = 1, count do client:receive() end
  end

  local function api(verb, data) return client:api(("CONSUMER.%s.%s.c"):format(verb, stream), data) end

  local function await_waiting(count)
    helper.wait_until("the pull requests wait", 20, function() return api("INFO").num_waiting == count end)
  end

  local function without_reply(subject, data) return ("PUB %s %d\r\n%s\r\n"):format(subject, #data, data) end

  setup(function()
    folder = helper.new_folder()
    node, address = plain.start(folder)
  end)

  teardown(function()
    assert.equal(0, helper.stop_node(node))
    helper.remove(folder)
  end)

  before_each(function()
    client, stream = Client.connect(address), ("s%x"):format(math.random(0))
    NEXT = ("$JS.API.CONSUMER.MSG.NEXT.%s.c"):format(stream)
    assert.is_nil(client:api("STREAM.CREATE." .. stream).error)
  end)

  after_each(function() client:close() end)

  it("serves pulls and ACKs without running Lua, and an invalid ACK does not affect the rest of its batch", function()
    add {}
    publish(600)
    local acks <const> = { without_reply(("$JS.ACK.%s.c.1.9999.1.0.0"):format(stream), "") }
    local first <const> = client:request(NEXT)
    local requests <const> = client:api("INFO").api.total
    for i, msg in ipairs(client:fetch(stream, "c", 599)) do
      assert.same({ i + 1, 599 - i }, { msg.seq, msg.pending })
      acks[#acks + 1] = without_reply(msg.reply, "+ACK")
    end
    client.talk:send(table.concat(acks))
    assert.equal("", client:request(first.reply, "+ACK").headers)
    assert.equal(requests + 1, client:api("INFO").api.total)
    assert.same({ stream_seq = 600, consumer_seq = 600 }, api("INFO").ack_floor)
  end)

  local function recreate_stream(config)
    assert.is_true(client:api("STREAM.DELETE." .. stream).success)
    assert.is_nil(client:api("STREAM.CREATE." .. stream, config).error)
  end

  for _, case in ipairs {
    { "explicit", "reset" }, { "explicit", "new consumer" }, { "explicit", "new stream", "workqueue" },
    { "all", "reset" }, { "all", "new consumer" }, { "all", "new stream", "interest" },
  } do
    local policy <const>, event <const>, retention <const> = table.unpack(case)
    it(("with ack_policy %s ignores a late acknowledgement after a %s"):format(policy, event), function()
      add { ack_policy = policy }
      publish(4)
      local old <const> = client:fetch(stream, "c", 4)
      if event == "reset" then
        assert.is_nil(api("RESET", { seq = 1 }).error)
      else
        if retention then recreate_stream { retention = retention } else assert.is_true(api("DELETE").success) end
        add { ack_policy = policy }
        if retention then publish(4) end
      end
      client:request(old[2].reply, "+ACK")
      client:request(old[3].reply, "+TERM")
      for seq = 1, 4 do assert.equal(seq, client:request(NEXT).seq) end
    end)
  end

  for _, policy in ipairs { "explicit", "none" } do
    it(("with ack_policy %s supports pulse stream browse and seek while a pull waits"):format(policy), function()
      add { ack_policy = policy, durable_name = "c" }
      publish(4)
      assert.equal(4, #client:fetch(stream, "c", 4))
      assert.matches(stream .. "%s+%-%s+4\n$", helper.pulse(node, { "stream", "browse", stream }).out)
      client:send(NEXT, "1")
      await_waiting(1)
      assert.equal(0, helper.pulse(node, { "stream", "seek", stream, "c", "2" }).status)
      assert.equal(2, client:receive().seq)
      assert.equal(2, api("INFO").num_pending)
      for seq = 3, 4 do assert.equal(seq, client:request(NEXT).seq) end
    end)
  end

  it("on a recreated work queue ignores an old ACK whose sequence number is now outside its filter", function()
    add {}
    publish(1)
    local old <const>, own <const> = client:request(NEXT), stream .. ".own"
    recreate_stream { retention = "workqueue", subjects = { stream, own } }
    add { filter_subject = own }
    publish(1)
    client:publish(own, "2")
    local new <const> = client:request(NEXT)
    client:request(old.reply, "+ACK")
    client:request(new.reply, "+ACK")
    assert.is_nil(client:api("STREAM.MSG.GET." .. stream, { seq = 1 }).error)
  end)

  it("leaves messages that exceed a pull request's max_bytes pending, and delivers them in order", function()
    add {}
    publish(12, ("x"):rep(1000))
    for seq = 1, 6 do
      local msg <const> = client:request(NEXT, { batch = seq == 1 and 12 or 3, max_bytes = 1500 })
      assert.same({ seq, 1 }, { msg.seq, msg.attempt })
      assert.matches("409 Message Size Exceeds MaxBytes", client:receive().headers)
    end
    local info <const> = api "INFO"
    assert.same({ 6, 6, 6 }, { info.delivered.stream_seq, info.num_ack_pending, info.num_pending })
  end)

  it("redelivers a NAKed message before newer messages, and only then counts it as redelivered", function()
    add {}
    publish(2)
    client.talk:send(without_reply(client:request(NEXT).reply, "-NAK"))
    assert.equal(0, api("INFO").num_redelivered)
    local again <const> = client:request(NEXT)
    assert.same({ 1, 2, 1 }, { again.seq, again.attempt, api("INFO").num_redelivered })
  end)

  it("rejects a malformed pull request with status 400 and the reason", function()
    add {}
    for data, reason in pairs {
      ["{"] = "expected a JSON", ['{"batch":1}x'] = "expected a JSON", ['{"a\r\n":1}'] = "expected a JSON",
      ['{"batch":"1"}'] = "batch must be an integer", ['{"expires":9223372036854775808}'] = "expires must be",
      ['{"group":"' .. ("x"):rep(32) .. '"}'] = "group must be a string", ['{"min_pending":1}'] = "policy overflow",
    } do
      assert.matches("^NATS/1.0 400 .*" .. reason, client:request(NEXT, data).headers)
    end
    assert.matches("404 No Messages", client:request(NEXT, ' { "no_wait" : true, "other": null } ').headers)
  end)

  it("pushes each message to all plain subscribers of deliver_subject, and to one per queue group", function()
    local other <close> = Client.connect(address)
    other.talk:ask "SUB out 11\r\nSUB out 12\r\nSUB out workers 13\r\nSUB out workers 14\r\n"
    add { deliver_subject = "out" }
    publish(4)
    local counts <const> = { 0, 0, 0, 0 }
    for _ = 1, 12 do
      local index <const> = other.talk:read("MSG.-\r\n.-\r\n"):match "MSG %S+ (%d+)" - 10
      counts[index] = counts[index] + 1
    end
    assert.same({ 4, 4, 4 }, { counts[1], counts[2], counts[3] + counts[4] })
  end)

  it("stays durable if an update leaves out durable_name", function()
    add { durable_name = "c" }
    add { max_ack_pending = 7 }
    local config <const> = api("INFO").config
    assert.same({ "c", 7 }, { config.durable_name, config.max_ack_pending })
  end)

  for _, policy in ipairs { "explicit", "none" } do
    it("can be reset to a sequence number, with ack_policy " .. policy, function()
      publish(9)
      add { ack_policy = policy, deliver_policy = "by_start_sequence", opt_start_seq = 2 }
      for _, msg in ipairs(client:fetch(stream, "c", 4)) do client:request(msg.reply, "+ACK") end
      assert.equal(6, api("RESET").reset_seq)
      assert.equal(10204, api("RESET", { seq = 1 }).error.err_code)
      for _, seq in ipairs { 3, 3, 8 } do
        assert.equal(10 - seq, api("RESET", { seq = seq }).num_pending)
        assert.matches((".c.1.%d.1."):format(seq), client:request(NEXT).reply, 1, true)
      end
    end)
  end

  it("replays messages at their original intervals, and publishes ACK metrics as sample_freq specifies", function()
    local other <close> = Client.connect(address)
    other:subscribe(("$JS.EVENT.METRIC.CONSUMER.ACK.%s.c"):format(stream))
    publish(1)
    task.sleep "400ms" -- This is the interval to replay.
    publish(1)
    add { replay_policy = "original", sample_freq = "50%" }
    local started_ms <const> = loop.now_ms()
    local messages <const> = client:fetch(stream, "c", 2)
    assert.is_true(loop.now_ms() - started_ms >= 200)
    for _, msg in ipairs(messages) do client:request(msg.reply, "+ACK") end
    local sample <const> = json.decode(other:receive().data)
    assert.same({ 2, 1, true }, { sample.stream_seq, sample.deliveries, sample.ack_time > 0 })
  end)

  it("serves a pull request with min_pending or min_ack_pending only while that threshold is reached", function()
    local other <close> = Client.connect(address)
    add { priority_policy = "overflow", priority_groups = { "g" } }
    other:send(NEXT, { group = "g", batch = 10, min_pending = 4 })
    publish(5)
    assert.same({ 1, 2 }, { other:receive().seq, other:receive().seq })
    assert.equal(3, client:request(NEXT, { group = "g", min_ack_pending = 2 }).seq)
  end)

  it("serves the pull request with the lowest priority number first", function()
    local low <close> = Client.connect(address)
    local high <close> = Client.connect(address)
    add { priority_policy = "prioritized", priority_groups = { "g" } }
    low:send(NEXT, { group = "g", priority = 5 })
    high:send(NEXT, { group = "g", priority = 1, batch = 2 })
    await_waiting(2)
    publish(3)
    assert.same({ 1, 2, 3 }, { high:receive().seq, high:receive().seq, low:receive().seq })
  end)
end)
