local helper = require "spec.support.helper"
local task = require "mycorrizal.task"

describe("a stream", function()
  local folder, node, cytoplasm

  setup(function()
    folder = helper.new_folder()
    node = helper.open_node(folder)
    cytoplasm = node.cytoplasm
  end)

  teardown(function()
    node:close()
    helper.remove(folder)
  end)

  it("assigns offsets to messages, and returns them unchanged", function()
    local stream = assert(cytoplasm:stream("orders", { retain = "7d" }))
    assert.equal(1, (assert(stream:publish("orders.7", { id = 7 }, { headers = { trace = "t1" } }))))
    assert.equal(2, (assert(stream:publish("orders.8", "eight"))))
    local page = assert(stream:read())
    assert.equal(2, #page)
    assert.equal(3, page.next)
    assert.same({ 7, "orders.7", "t1", 1 }, { page[1].data.id, page[1].subject, page[1].headers.trace, page[1].offset })
    assert.equal("eight", page[2].data)
    assert.same({ "eight" }, { assert(stream:read { from = 2 })[1].data })
    assert.equal(0, #assert(stream:read { from = "end" }))
  end)

  it("with the largest possible retention time retains its messages, without an integer overflow", function()
    local long = assert(cytoplasm:stream("long", { retain = "18446744073709551615ms", partitions = 1 }))
    local brief = assert(cytoplasm:stream("brief", { retain = "1ms", partitions = 1 }))
    for i = 1, 2 do assert(long:publish("a", i)) end
    for i = 1, 3 do -- Each expiry here shows that retention has also run for the other stream.
      assert(brief:publish("a", i))
      helper.wait_until("what is old to go", 10, function() return brief:info()[1].first > i end)
    end
    assert.equal(1, long:info()[1].first)
    assert.equal(2, #assert(long:read()))
  end)

  it("deduplicates messages by ID, and appends only at the expected offset", function()
    local stream = assert(cytoplasm:stream("once", {}))
    assert.equal(1, (stream:publish("a", "x", { id = "m1" })))
    assert.equal(1, (stream:publish("a", "x", { id = "m1" })))
    assert.equal(2, (stream:publish("a", "y", { if_next = 2 })))
    local offset, _, code = stream:publish("a", "z", { if_next = 2 })
    assert.same({ nil, "ECONFLICT" }, { offset, code })
    assert.equal(2, #assert(stream:read()))
  end)

  -- The token must be checked both by stream:publish() and by cytoplasm:publish() on one of the stream's subjects.
  it("rejects a fencing token that is older than one that it has seen", function()
    local stream = assert(cytoplasm:stream("fenced", { subjects = "fenced.>" }))
    assert.equal(1, (assert(stream:publish("a", "new", { fence = { name = "boss", epoch = 7 } }))))
    local offset, message, code = stream:publish("a", "old", { fence = "boss:6" })
    assert.same({ nil, "EFENCED" }, { offset, code })
    assert.equal("fenced: epoch 6 of 'boss' has ended; the latest known epoch is 7", message)
    offset, message, code = cytoplasm:publish("fenced.a", "old", { fence = "boss:6" })
    assert.same({ nil, "EFENCED" }, { offset, code })
    assert.equal("fenced: epoch 6 of 'boss' has ended; the latest known epoch is 7", message)
    assert.equal(2, (assert(cytoplasm:publish("fenced.a", "newer", { fence = "boss:8" }))))
    assert.equal("EFENCED", (select(3, stream:publish("a", "old", { fence = "boss:7" }))))
    assert.equal(2, #assert(stream:read()))
  end)

  it("blocks a read with the wait option until the first message arrives", function()
    local stream = assert(cytoplasm:stream("late", {}))
    local reader = task.start(function() return stream:read { wait = "20s" } end)
    helper.wait_until("the question", 20, function() return stream:info()[1].asked == 1 end)
    stream:publish("a", "now")
    assert.equal("now", reader:join()[1].data)
  end)

  it("delivers every message to each group, and redelivers it until it is acknowledged", function()
    local stream = assert(cytoplasm:stream("jobs", {}))
    for i = 1, 20 do stream:publish("jobs." .. i, i) end
    local seen, failed = {}, 0
    local options = { backoff = "20ms" }
    local billing <close> = assert(stream:consume("billing", options, function(msg)
      if msg.data == 3 and msg.attempt < 3 then
        failed = failed + 1
        error("not yet")
      end
      seen[#seen + 1] = msg.data
    end))
    local all = 0
    local _ <close> = assert(stream:consume(nil, nil, function() all = all + 1 end))
    helper.wait_until("all in both groups", 10, function() return #seen == 20 and all == 20 end)
    assert.equal(2, failed)
    assert.equal(3, seen[20])
    helper.wait_until("no lag", 20, function() return stream:info()[1].groups[1].lag == 0 end)
    billing:close()
    local again = 0
    local _ <close> = assert(stream:consume("billing", options, function() again = again + 1 end))
    stream:publish("jobs.21", 21)
    helper.wait_until("the new one", 20, function() return again > 0 end)
    assert.equal(1, again)
  end)

  -- The time that a message spends queued behind other messages must not count against its acknowledgement timeout.
  it("starts the ack timeout when a handler starts, and reassigns messages queued behind a stuck handler", function()
    local stream = assert(cytoplasm:stream("slow", {}))
    for i = 1, 12 do stream:publish("slow", i) end
    local done, attempts = 0, 0
    local slow = assert(stream:consume("slow", { ack = "2s" }, function(msg)
      task.sleep "250ms"
      done, attempts = done + 1, attempts + msg.attempt
    end))
    helper.wait_until("all were handled", 20, function() return done >= 12 end)
    assert.same({ 12, 12 }, { done, attempts })
    slow:close()

    local stuck <close> = assert(stream:consume("stuck", { ack = "2s", backoff = "10ms" }, function()
      task.sleep "1h"
    end))
    helper.wait_until("it has them all", 20, function() return stuck.last == 12 end)
    local seen = {}
    local _ <close> = assert(stream:consume("stuck", { ack = "2s", backoff = "10ms" }, function(msg)
      seen[msg.data] = seen[msg.data] or msg.attempt
    end))
    helper.wait_until("the other one got all", 10, function()
      for i = 1, 12 do
        if not seen[i] then return false end
      end
      return true
    end)
    assert.same({ 2, 1, 1, 1, 1, 1, 1, 1, 1, 1, 1, 1 }, seen)
  end)

  -- A fetch must return at most the requested number of messages, redeliver a nacked message, and wait only if there
  -- are no messages.
  it("serves fetches from all partitions, and gives each message to one member of the group", function()
    local stream = assert(cytoplasm:stream("fetched", { partitions = 3 }))
    for i = 1, 30 do stream:publish("f." .. i, i) end
    local one <close> = assert(stream:consume "work")
    local two <close> = assert(stream:consume "work")
    local seen, count = {}, 0
    local function take(consumer, wanted, options)
      local page = assert(consumer:fetch(wanted, options))
      for _, msg in ipairs(page) do
        assert.is_nil(seen[msg.data])
        seen[msg.data], count = true, count + 1
        msg:ack()
      end
      return #page
    end
    assert.equal(7, take(one, 7))
    assert.equal(10, take(two, 10))
    local back = assert(one:fetch())
    assert.equal(1, #back)
    back[1]:nack(0)
    while count < 30 do take(count % 2 == 0 and one or two, 5, { wait = "2s" }) end
    assert.equal(0, take(one, 5, { wait = "10ms" }))
    local waiting = task.start(function() return take(two, 5, { wait = "20s" }) end)
    assert.equal("EBUSY", helper.wait_until("the fetch is under way", 20, function()
      return select(3, two:fetch(1, { wait = "1ms" }))
    end))
    stream:publish("f.31", 31)
    assert.equal(1, waiting:join())
    helper.wait_until("no lag", 20, function()
      local lag = 0
      for _, part in ipairs(stream:info()) do lag = lag + part.groups[1].lag end
      return lag == 0
    end)
  end)

  it("starts a new consumer group at the start, the end, an offset or a time", function()
    local stream = assert(cytoplasm:stream("begun", {}))
    for i = 1, 6 do stream:publish("b", i) end
    stream:delete_message(2)
    local page = assert(stream:read())
    local at, wanted = page[4].time_ms, page[4].data
    for i = 3, 1, -1 do
      if page[i].time_ms == at then wanted = page[i].data end
    end
    local function first(options)
      local consumer <close> = assert(stream:consume(nil, options))
      if options.from == "end" then stream:publish("b", 7) end
      return assert(consumer:fetch(1, { wait = "20s" }))[1].data
    end
    assert.equal(1, first { from = "start" })
    assert.equal(5, first { from = 5 })
    assert.equal(wanted, first { at = at })
    assert.equal(1, first { since = "1h" }) -- The search by time copes with the deleted message.
    assert.equal(7, first { from = "end" })
  end)

  it("moves a message that fails too often to the dead-letter stream, with the reason in its headers", function()
    local stream = assert(cytoplasm:stream("hard", {}))
    stream:publish("hard.1", { id = 1 }, { headers = { trace = "t" } })
    local options = { retries = 1, backoff = "10ms", dead_letters = "hard-dead" }
    local _ <close> = assert(stream:consume("work", options, function() error("no way", 0) end))
    local dead = helper.wait_until("the dead letter", 10, function()
      local letters = cytoplasm:stream("hard-dead")
      return letters and assert(letters:read())[1]
    end)
    assert.same({ 1, "hard.1", "t" }, { dead.data.id, dead.subject, dead.headers.trace })
    assert.same({ "no way", "2", "work", "1" }, { dead.headers["Dead-Reason"], dead.headers["Dead-Attempts"],
      dead.headers["Dead-Group"], dead.headers["Dead-Offset"] })
  end)

  it("truncates the reason of a dead letter between UTF-8 characters", function()
    local stream, letters = assert(cytoplasm:stream("wordy", {})), assert(cytoplasm:stream("wordy-dead", {}))
    assert(stream:publish("wordy.1", 1))
    local options = { retries = 0, dead_letters = letters.name }
    local _ <close> = assert(stream:consume("work", options, function() error(("é"):rep(100), 0) end))
    assert.equal(("é"):rep(63), assert(letters:read { wait = "10s" })[1].headers["Dead-Reason"])
  end)

  it("still delivers a message to a consumer that sets parallel = 0", function()
    local stream, handled = assert(cytoplasm:stream("serial", {})), nil
    assert(stream:publish("serial.1", 1))
    local _ <close> = assert(stream:consume("work", { parallel = 0 }, function() handled = true end))
    helper.wait_until("the handler", 10, function() return handled end)
  end)

  it("moves hundreds of messages to the dead-letter stream without blocking later messages", function()
    local stream, batch, has_good = assert(cytoplasm:stream("poison", {})), {}, false
    for i = 1, 300 do batch[i] = { "poison.x", i } end
    assert(stream:publish_many(batch))
    local options = { retries = 0, pending = 10, dead_letters = "poison-dead" }
    local _ <close> = assert(stream:consume("work", options, function(msg)
      if msg.data < 300 then msg:nack() else has_good = true end
    end))
    helper.wait_until("the last message", 40, function() return has_good end)
    helper.wait_until("the dead letters", 10, function() return cytoplasm:stream("poison-dead"):count() == 299 end)
  end)

  it("delivers from every partition, even if in_flight is lower than the number of partitions", function()
    for partitions, in_flight in pairs { [8] = 256, [6] = 2 } do
      local stream, count = assert(cytoplasm:stream("wide" .. partitions, { partitions = partitions })), 0
      for i = 1, 60 do assert(stream:publish("wide", i, { key = "k" .. i })) end
      local _ <close> = assert(stream:consume("all", { in_flight = in_flight }, function() count = count + 1 end))
      helper.wait_until("all messages", 20, function() return count == 60 end)
    end
  end)

  it("preserves the order of each key with several concurrent consumers", function()
    local stream = assert(cytoplasm:stream("keys", { partitions = 2 }))
    for i = 1, 40 do stream:publish("k", i, { key = "k" .. i % 4 }) end
    local last, wrong, count = {}, 0, 0
    local function handler(msg)
      task.sleep("1ms")
      if (last[msg.key] or 0) > msg.data then wrong = wrong + 1 end
      last[msg.key] = msg.data
      count = count + 1
    end
    local one <close> = assert(stream:consume("g", { order = "key", parallel = 4 }, handler))
    local two <close> = assert(stream:consume("g", { order = "key", parallel = 4 }, handler))
    helper.wait_until("all", 10, function() return count == 40 end)
    assert.equal(0, wrong)
    assert.is_not_nil(one and two)
  end)

  -- The consumer fails between writing its result and acknowledging, so the message is redelivered. The sum must not
  -- count that message twice.
  it("gives exactly-once processing if the offset and the result are written atomically", function()
    local stream = assert(cytoplasm:stream("payments", {}))
    local sums = assert(node.mycel:septum("sums", { kind = "durable", hyphae = 4 }))
    for i = 1, 10 do stream:publish("payments", i) end
    local died = 0
    local _ <close> = assert(stream:consume("sum", { order = "all", backoff = "5ms" }, function(msg)
      assert(sums:transaction("{sum}", function(tx)
        if msg.offset <= (tx:get("{sum}.offset") or 0) then return true end
        tx:put("{sum}.offset", msg.offset)
        tx:put("{sum}.total", (tx:get("{sum}.total") or 0) + msg.data)
        return true
      end))
      if msg.attempt == 1 and msg.data % 3 == 0 then
        died = died + 1
        error("died before its acknowledgement", 0)
      end
    end))
    helper.wait_until("everything settled", 10, function() return stream:info()[1].groups[1].lag == 0 end)
    assert.same({ 3, 55 }, { died, (sums:get("{sum}.total")) })
  end)

  -- A publish must reach both the stream and the subscribers, and two streams must not claim the same subject.
  it("stores the messages on its subjects before subscribers receive them", function()
    local options, heard = { subjects = { "bound.>", "other.*.paid" } }, {}
    local stream = assert(cytoplasm:stream("bound", options))
    local _ <close> = assert(cytoplasm:subscribe("bound.*", function(msg) heard[#heard + 1] = msg.data end))
    assert.equal(1, (assert(cytoplasm:publish("bound.a", { id = 1 }, { headers = { trace = "t" } }))))
    assert.equal(2, (assert(cytoplasm:publish("other.7.paid", "x"))))
    assert.is_true((assert(cytoplasm:publish("other.7.sent", "y"))))
    local page = assert(stream:read())
    assert.same({ 2, 1, "t", "other.7.paid" }, { #page, page[1].data.id, page[1].headers.trace, page[2].subject })
    helper.wait_until("the subscriber", 20, function() return heard[1] and heard[1].id == 1 end)
    assert(cytoplasm:publish("bound.b", "later", { delay = "20ms" }))
    assert.equal("later", assert(stream:read { from = 3, wait = "20s" })[1].data)
    assert(cytoplasm:stream("bound", options))
    assert.equal("EEXISTS", (select(3, cytoplasm:stream("greedy", { subjects = ">" }))))
  end)

  it("receives the subjects that are currently configured for it, as streams are added, changed and deleted", function()
    local function stores(subject) return math.type(assert(cytoplasm:publish(subject, "x"))) ~= nil end
    assert(cytoplasm:stream("older", {}))
    for _, name in ipairs { "newer", "newest", "older" } do
      assert.is_false(stores("moved." .. name))
      assert(cytoplasm:stream(name, { subjects = "moved." .. name }))
      assert.is_true(stores("moved." .. name))
    end
    assert(cytoplasm:stream("newest", { subjects = "moved.away" }))
    assert.same({ false, true }, { stores "moved.newest", stores "moved.away" })
    assert(cytoplasm:delete_stream "newer")
    assert.same({ false, true }, { stores "moved.newer", stores "moved.older" })
  end)

  -- The stream must have the policy's options: messages are partitioned by the second subject token, and oversized
  -- messages are rejected.
  it("is created by the topics policy, with its subjects, key and limits", function()
    assert(node.nodosum:apply_policy("topics", "shop", [[
      return {
        kind = "topics", doc = "Keeps what is said in the shop.",
        topic = function()
          local options = "hyphae=8 value_size=1KiB ttl=1d key=2"
          return { streams = { { name = "shop", subjects = "shop.>", options = options } } }
        end,
        examples = { { given = { streams = {} }, expect = function(a) return #a.streams == 1 end } },
      }
    ]]))
    local stream = helper.wait_until("the stream", 10, function() return cytoplasm:stream "shop" end)
    helper.wait_until("its subjects", 10, function() return math.type(cytoplasm:publish("shop.0", "x")) end)
    local places = {}
    for key = 1, 5 do
      for _, what in ipairs { "created", "paid" } do
        local offset, partition = cytoplasm:publish(("shop.%d.%s"):format(key, what), what)
        assert(offset, partition)
      end
    end
    for partition = 0, 7 do
      for _, msg in ipairs(assert(stream:read { partition = partition })) do
        local key = msg.subject:match "shop%.(%d)%."
        if key then assert.equal(places[key] or partition, partition) end
        places[key or ""] = partition
        assert.equal(key or "0", msg.key)
      end
    end
    assert.equal("ETOOBIG", (select(3, cytoplasm:publish("shop.1", ("x"):rep(2000)))))
    assert.equal("EPOLICY", (select(3, node.nodosum:apply_policy("topics", "wrong", [[
      return {
        kind = "topics", doc = "Wrong.",
        topic = function() return { streams = { { name = "a", options = "hyphae=x" } } } end,
        examples = { { given = { streams = {} }, expect = function() return true end } },
      }
    ]]))))
    assert(node.nodosum:rollback_policy "topics")
  end)

  it("lets any caller acknowledge a message that a group member has fetched", function()
    local stream = assert(cytoplasm:stream("handed", {}))
    for i = 1, 2 do stream:publish("h", i) end
    local member <close> = assert(stream:consume("all", {}))
    assert.equal(2, #assert(member:fetch(2, { wait = "20s" })))
    assert(stream:ack("all", 1, "ack"))
    assert.equal(1, stream:info()[1].groups[1].floor)
    assert(stream:ack("all", 2, "nack", { after = 0 }))
    local again = assert(member:fetch(2, { wait = "20s" }))[1]
    assert.same({ 2, 2 }, { again.offset, again.attempt })
    assert.equal("ENOTFOUND", (select(3, stream:ack("none", 1, "ack"))))
  end)

  it("deletes a single message permanently", function()
    local stream = assert(cytoplasm:stream("holes", {}))
    for i = 1, 3 do stream:publish("h", i) end
    assert(stream:delete_message(2))
    assert.equal("ENOTFOUND", (select(3, stream:delete_message(2))))
    local page = assert(stream:read())
    assert.same({ 1, 3 }, { page[1].data, page[2].data })
    assert.equal(2, #page)
  end)

  it("drops the oldest messages when it exceeds its limits", function()
    local stream = assert(cytoplasm:stream("short", { messages = 5 }))
    for i = 1, 12 do stream:publish("s", i) end
    helper.wait_until("five", 20, function() return stream:info()[1].first == 8 end)
    assert.equal(8, assert(stream:read())[1].data)
    assert.equal(13, (stream:publish("s", 13)))
  end)

  it("cannot be opened by an unknown name or a septum's name, "
    .. "and rejects put() and invalid subjects or groups", function()
    assert(node.mycel:septum("plain", { kind = "durable" }))
    assert.equal("EEXISTS", (select(3, cytoplasm:stream("plain"))))
    assert.equal("ENOTFOUND", (select(3, cytoplasm:stream("absent"))))
    assert(cytoplasm:stream("messages", {}))
    assert.equal("ENOTSUP", (select(3, node.mycel.messages:put("a", "b"))))
    local stream = assert(cytoplasm:stream("right", {}))
    assert.equal("EINVAL", (select(3, stream:publish("a b", "x"))))
    assert.equal("EINVAL", (select(3, stream:consume("a b", nil, function() end))))
  end)
end)
