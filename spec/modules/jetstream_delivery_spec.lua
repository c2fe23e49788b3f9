-- Tests redelivery, updates, pauses and advisories of JetStream consumers, and key-value buckets stored as streams.

local Client <const> = require "spec.nats.requests"
local helper <const> = require "spec.support.helper"
local json <const> = require "mycorrizal.json"
local loop <const> = require "mycorrizal.io.loop"
local plain <const> = require "spec.nats.plain"

local SECOND <const> = 1000000000

describe("JetStream", function()
  local folder, node, address, client

  local function start()
    node, address = plain.start(folder)
    client = Client.connect(address)
  end

  local function stop()
    client:close()
    assert.equal(0, helper.stop_node(node))
  end

  local function create(name, config) assert.is_nil(client:api("STREAM.CREATE." .. name, config).error) end

  local function add_worker(stream, config)
    config.name, config.durable_name, config.ack_policy = "worker", "worker", "explicit"
    assert.is_nil(client:add_consumer(stream, config).error)
  end

  local function next_of(stream, seconds) return client:fetch(stream, "worker", 1, seconds)[1] end

  setup(function()
    folder = helper.new_folder()
    start()
  end)

  teardown(function()
    stop()
    helper.remove(folder)
  end)

  for _, retention in ipairs { "workqueue", "interest" } do
    it(("retains a message that has reached max_deliver, and publishes an advisory (%s)"):format(retention), function()
      create(retention, { retention = retention })
      create(retention .. "-dlq", { subjects = { "$JS.EVENT.ADVISORY.CONSUMER.MAX_DELIVERIES." .. retention .. ".*" } })
      add_worker(retention .. "-dlq", {})
      add_worker(retention, { max_deliver = 2 })
      client:publish(retention, "job")
      for _ = 1, 2 do client:request(next_of(retention).reply, "-NAK") end
      local advisory <const> = json.decode(next_of(retention .. "-dlq").data)
      assert.same({ "worker", 1, 2 }, { advisory.consumer, advisory.stream_seq, advisory.deliveries })
      stop()
      start()
      client:publish(retention, "next job")
      client:request(next_of(retention).reply, "+ACK")
      local state <const> = client:api("STREAM.INFO." .. retention).state
      assert.same({ 1, 1 }, { state.messages, state.first_seq })
    end)
  end

  it("applies a consumer's backoff, and does not redeliver early after an update or a restart", function()
    local backoff <const> = { SECOND // 10, 3600 * SECOND }
    create "slow"
    add_worker("slow", { backoff = backoff })
    client:publish("slow", "first")
    assert.equal(1, next_of("slow").attempt)
    local second <const> = next_of "slow"
    add_worker("slow", { backoff = backoff, description = "updated" })
    assert.is_nil(next_of("slow", 0.5))
    stop()
    start()
    assert.is_nil(next_of("slow", 0.5))
    client:request(second.reply, "-NAK")
    assert.equal(3, next_of("slow").attempt)
  end)

  it("pauses a consumer until it is resumed, or until the deadline", function()
    create "paused"
    add_worker("paused", { pause_until = "2100-01-01T00:00:00Z" })
    add_worker("paused", { description = "An update does not end the pause." })
    for i = 1, 2 do client:publish("paused", tostring(i)) end
    assert.is_true(client:api("CONSUMER.INFO.paused.worker").paused)
    assert.is_nil(next_of("paused", 0.3))
    assert.is_false(client:api("CONSUMER.PAUSE.paused.worker").paused)
    assert.equal("1", next_of("paused").data)
    local deadline <const> = os.time() + 2
    client:api("CONSUMER.PAUSE.paused.worker", { pause_until = os.date("!%Y-%m-%dT%H:%M:%SZ", deadline) })
    assert.equal("2", next_of("paused").data)
    assert.is_true(loop.wall_ms() >= deadline * 1000)
  end)

  it("delivers to core NATS subscribers a message that a full stream rejects, "
    .. "but no 'consumer deleted' status", function()
    local other <close> = Client.connect(address)
    create("full", { max_msgs = 1, discard = "new" })
    client:publish("full", "stored")
    other:subscribe "full"
    other:subscribe "pushed"
    add_worker("full", { deliver_subject = "pushed" })
    assert.equal("stored", other:receive().data)
    client:api "CONSUMER.DELETE.full.worker"
    assert.equal(10077, client:publish("full", "rejected").error.err_code)
    assert.equal("rejected", other:receive().data)
  end)

  it("treats * and > within a token as ordinary characters", function()
    local other <close> = Client.connect(address)
    create("search", { subjects = { "search.*" } })
    other:subscribe "search.a*>"
    for _, term in ipairs { "abc", "a*>", "ab>" } do assert.is_nil(client:publish("search." .. term, term).error) end
    assert.equal("a*>", other:receive().data)
    assert.equal(2, client:api("STREAM.MSG.GET.search", { last_by_subj = "search.a*>" }).message.seq)
  end)

  local function count_accepted(subject, count)
    local accepted = 0
    client.talk:send(client:command(subject, ("x"):rep(1000)):rep(count))
    for _ = 1, count do
      local failure <const> = json.decode(client:receive().data).error
      if failure then assert.equal(10077, failure.err_code) else accepted = accepted + 1 end
    end
    return accepted
  end

  it("counts pipelined messages against max_bytes, and has the same capacity after a purge", function()
    create("bounded", { discard = "new", max_bytes = 5000 })
    assert.equal(5, count_accepted("bounded", 50))
    assert.equal(5, client:api("STREAM.PURGE.bounded").purged)
    assert.equal(5, count_accepted("bounded", 50))
  end)

  it("frees the max_bytes quota of messages that newer pipelined messages on the same subject replace", function()
    create("latest", { subjects = { "latest.*" }, discard = "new", max_bytes = 5000, max_msgs_per_subject = 1 })
    for key = 1, 5 do client.talk:send(client:command("latest." .. key, ("x"):rep(1000)):rep(10)) end
    for seq = 1, 50 do assert.equal(seq, json.decode(client:receive().data).seq) end
    assert.equal(0, count_accepted("latest.6", 1))
  end)

  it("redelivers nothing to a consumer with ack_policy none after a graceful restart", function()
    create "unacked"
    assert.equal(3, count_accepted("unacked", 3))
    client:add_consumer("unacked", { name = "worker", ack_policy = "none", inactive_threshold = 600 * SECOND })
    for seq = 1, 2 do
      assert.equal(seq, next_of("unacked").seq)
      if seq == 1 then client:close() end -- The second time, the node disconnects the client.
      assert.equal(0, helper.stop_node(node))
      client:close()
      start()
    end
    assert.equal(3, next_of("unacked").seq)
  end)

  it("delivers a key's deletion to a watch after a restart, even if a stream and the bucket share a name", function()
    create "flags"
    create("KV_flags", { subjects = { "$KV.flags.>" }, max_msgs_per_subject = 1, discard = "new", max_bytes = 300 })
    assert.equal(1, client:publish("$KV.flags.gone", ("x"):rep(400)).seq)
    assert.equal(10077, client:publish("$KV.flags.other", "The bucket is full.").error.err_code)
    assert.equal(2, client:publish("$KV.flags.gone", "", { "KV-Operation: DEL" }).seq)
    stop()
    start()
    client:add_consumer("KV_flags", { name = "worker", deliver_policy = "by_start_sequence", opt_start_seq = 2 })
    assert.matches("KV%-Operation: DEL", next_of("KV_flags").headers)
  end)
end)
