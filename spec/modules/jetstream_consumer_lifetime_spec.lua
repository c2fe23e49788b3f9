-- Tests where a JetStream consumer starts, how updates affect its messages in flight, and when it expires.

local Client <const> = require "spec.nats.requests"
local helper <const> = require "spec.support.helper"
local plain <const> = require "spec.nats.plain"
local task <const> = require "mycorrizal.task"

local SECOND <const> = 1000000000
local HOUR <const> = 3600 * SECOND

describe("a JetStream consumer", function()
  local folder, node, address, client, stream

  local function set(name, config)
    config.name, config.durable_name, config.ack_policy = name, name, "explicit"
    config.ack_wait = config.ack_wait or HOUR
    assert.is_nil(client:add_consumer(stream, config).error)
  end

  local function publish() client:request(stream .. ".a", "x") end

  local function exists(name) return not client:api(("CONSUMER.INFO.%s.%s"):format(stream, name)).error end

  local function await_expiry(name)
    helper.wait_until("the consumer expires", 60, function() return not exists(name) end, 0.1)
  end

  local function take(name, seq, attempt)
    local msg <const> = assert(client:fetch(stream, name, 1)[1])
    assert.same({ seq, attempt }, { msg.seq, msg.attempt })
    return msg
  end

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
    assert.is_nil(client:api("STREAM.CREATE." .. stream, { name = stream, subjects = { stream .. ".*" } }).error)
    publish()
  end)

  after_each(function() client:close() end)

  it("can start at a sequence number that the stream has not reached yet", function()
    set("c", { deliver_policy = "by_start_sequence", opt_start_seq = 4 })
    for _ = 2, 4 do publish() end
    take("c", 4, 1)
  end)

  it("applies a shorter ack_wait to a message in flight", function()
    set("c", {})
    take("c", 1, 1)
    set("c", { ack_wait = SECOND })
    take("c", 1, 2)
  end)

  it("redelivers a NAKed message even if its updated filter no longer matches the message", function()
    set("c", { filter_subject = stream .. ".a" })
    local msg <const> = take("c", 1, 1)
    set("c", { filter_subject = stream .. ".b" })
    client:request(msg.reply, "-NAK")
    take("c", 1, 2)
  end)

  it("applies a lower max_deliver to a message that awaits redelivery", function()
    set("c", {})
    client:request(take("c", 1, 1).reply, "-NAK")
    set("c", { max_deliver = 1 })
    publish()
    take("c", 2, 1)
  end)

  it("blocks a change to interest retention while it has the name of a group created outside JetStream", function()
    local function update()
      return client:api("STREAM.UPDATE." .. stream, { subjects = { stream .. ".*" }, retention = "interest" })
    end
    local function count_groups()
      return tonumber(helper.pulse(node, { "-e", ("#cytoplasm:stream(%q):info()[1].groups"):format(stream) }).out)
    end
    assert.equal(0, helper.pulse(node, { "fetch", stream, "native" }).status)
    for _, name in ipairs { "first", "native" } do
      assert.is_nil(client:add_consumer(stream, { name = name, inactive_threshold = HOUR }).error)
    end
    assert.matches("delete the consumer native", assert(update().error).description)
    assert.equal("limits", client:api("STREAM.INFO." .. stream).config.retention)
    assert.is_true(client:api(("CONSUMER.DELETE.%s.native"):format(stream)).success)
    assert.equal(1, count_groups())
    assert.is_nil(update().error)
    assert.equal(2, count_groups())
  end)

  it("drops a pull request whose subscription ID is reused for another subject", function()
    set("c", {})
    take("c", 1, 1)
    local other <close> = Client.connect(address)
    local function waiting() return client:api(("CONSUMER.INFO.%s.c"):format(stream)).num_waiting end
    other:send(("$JS.API.CONSUMER.MSG.NEXT.%s.c"):format(stream), "1")
    helper.wait_until("the request waits", 60, function() return waiting() == 1 end)
    other.talk:ask "UNSUB 1\r\nSUB other 1\r\n"
    publish()
    take("c", 2, 1)
  end)

  it("stops pushing to a subscription ID that is reused for another subject", function()
    local other <close> = Client.connect(address)
    set("c", { deliver_subject = other.inbox })
    assert.equal(1, other:receive().seq)
    other.talk:ask "UNSUB 1\r\nSUB other 1\r\n"
    assert.is_nil(client:api(("CONSUMER.INFO.%s.c"):format(stream)).push_bound)
  end)

  it("does not expire while a message awaits its ACK or a delayed redelivery", function()
    set("held", {})
    set("delayed", {})
    local held <const> = take("held", 1, 1)
    client:request(take("delayed", 1, 1).reply, ('-NAK {"delay":%d}'):format(HOUR))
    set("held", { inactive_threshold = SECOND })
    set("delayed", { inactive_threshold = SECOND })
    set("unused", { inactive_threshold = 3 * SECOND })
    await_expiry "unused"
    assert.same({ true, true }, { exists "held", exists "delayed" })
    client:request(held.reply, "+ACK")
    await_expiry "held"
  end)

  it("does not count the time that the node was paused towards inactive_threshold", function()
    set("c", { inactive_threshold = 6 * SECOND })
    helper.pause(node.process)
    task.sleep "9s" -- The node stays paused for longer than inactive_threshold.
    node.process:kill "sigcont"
    take("c", 1, 1)
  end)
end)
