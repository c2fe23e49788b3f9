-- Queries, limits and conditions by subject, and streams that delete single messages.

local helper <const> = require "spec.support.helper"

package.path = package.path:find("./modules/?.lua", 1, true) and package.path
  or "./modules/?.lua;./modules/?/init.lua;" .. package.path

describe("a stream", function()
  local folder, node

  setup(function()
    folder = helper.new_folder()
    node = helper.open_node(folder, { timeout = "60s" })
  end)

  teardown(function()
    node:close()
    helper.remove(folder)
  end)

  local function offsets(page)
    local found <const> = {}
    for i, msg in ipairs(page) do found[i] = msg.offset end
    return found
  end

  local function fill(stream, thousands, subject_of)
    for batch = 0, thousands - 1 do
      local messages <const> = {}
      for i = 1, 1000 do messages[i] = { subject_of(batch * 1000 + i), "" } end
      assert(stream:publish_many(messages))
    end
  end

  local function wait_for_count(stream, count)
    helper.wait_until(count .. " messages", 60, function() return stream:count() == count end)
  end

  it("selects, counts and purges by subject filter across 10,000 messages", function()
    local stream <const> = assert(node.cytoplasm:stream("wide", {}))
    fill(stream, 10, function(n) return ("%s.%d"):format(n % 2 == 0 and "even" or "odd", n % 5000) end)
    local counts <const>, total <const> = assert(stream:count_subjects { filter = "even.*" })
    assert.same({ 2, 2, nil, 5000 }, { counts["even.2"], counts["even.0"], counts["odd.1"], total })
    local page <const> = stream:select { filter = { "odd.1", "even.2" }, reverse = true, count = 3 }
    assert.same({ { 5002, 5001, 2 }, 1 }, { offsets(page), page.next })
    assert.equal(4998, stream:purge { filter = "even.*", keep = 2 })
    assert.same({ 9998, 10000 }, offsets(stream:select { filter = "even.*" }))
    assert.equal(5002, stream:info()[1].messages)
  end)

  it("returns the same query results with its subject index as with a scan of all messages", function()
    local unindexed <const>, stream <const> = require "nats.unindexed", assert(node.cytoplasm:stream("scanned", {}))
    fill(stream, 3, function(n) return "n." .. n % 1400 end)
    stream:delete_message(2807)
    for _, filter in ipairs { { "n.7" }, { "n.8", "n.0" }, { "absent" } } do
      local rest <const> = { filter = filter, first = 8 }
      local newest <const> = { filter = filter, reverse = true, count = 1 }
      assert.equal(stream:count(rest), unindexed.count(stream, rest))
      assert.same(offsets(stream:select(rest)), offsets(unindexed.select(stream, rest)))
      assert.same(offsets(stream:select(newest)), offsets(unindexed.select(stream, newest)))
    end
  end)

  it("purges nothing if the options are misspelt or invalid, or select no message", function()
    local stream <const> = assert(node.cytoplasm:stream("safe", {}))
    stream:publish("a", 1)
    assert.error_matches(function() stream:purge { subject = "b" } end, "no option subject")
    assert.equal("EINVAL", select(3, stream:purge { filter = {} }))
    assert.equal("EINVAL", select(3, stream:purge { filter = "a..b" }))
    assert.equal(0, stream:purge { last = 0 })
    assert.matches("rollup=yes", (select(2, stream:publish("a", 2, { rollup = "all" }))))
    assert.equal(1, stream:count())
  end)

  it("with per_subject = 1 evicts no other subject's message when one subject is written repeatedly", function()
    local stream <const> = assert(node.cytoplasm:stream("full", { per_subject = 1, messages = 3 }))
    for _, subject in ipairs { "a", "b", "c" } do assert(stream:publish(subject, 0)) end
    fill(stream, 3, function() return "c" end)
    helper.wait_until("the replaced messages are removed", 60, function() return stream:count() <= 3 end)
    assert.same({ 1, 2, 3003 }, offsets(stream:select {}))
  end)

  it("applies its per_subject limit within a batch, and checks the if_subject_last condition", function()
    local stream <const> = assert(node.cytoplasm:stream("latest", { per_subject = 2 }))
    fill(stream, 1, function(n) return n == 1 and "rare" or "busy" end)
    wait_for_count(stream, 3)
    assert.same({ 1, 999, 1000 }, offsets(stream:read()))
    assert.equal("ECONFLICT", select(3, stream:publish("rare", 1, { if_subject_last = 0 })))
    assert.equal(1001, (stream:publish("rare", 1, { if_subject_last = 1 })))
  end)

  it("with keep = queue is not blocked by an old unacknowledged message, "
    .. "and deduplicates an acknowledged one", function()
    local stream <const> = assert(node.cytoplasm:stream("jobs", { keep = "queue" }))
    local worker <close> = assert(stream:consume("mail", { filter = "mail", ack = "1h" }))
    stream:publish("mail", "open")
    assert.same({ 1 }, offsets(worker:fetch(1, { wait = "10s" })))
    fill(stream, 66, function() return "other" end)
    stream:publish("mail", "quick", { id = "once" })
    worker:fetch(1, { wait = "30s" })[1]:ack()
    wait_for_count(stream, 66001)
    assert.equal(66002, (stream:publish("mail", "quick", { id = "once" })))
    assert.same({ 1 }, offsets(stream:select { filter = "mail" }))
  end)

  it("with keep = queue moves a message that has no retries left to its dead-letter stream", function()
    local stream <const> = assert(node.cytoplasm:stream("failing", { keep = "queue" }))
    local _ <close> = assert(stream:consume("w", { retries = 0, dead_letters = "dead" }, function(msg) msg:nack() end))
    stream:publish("a", 1)
    wait_for_count(stream, 0)
    assert.equal(1, node.cytoplasm:stream("dead"):count())
  end)
end)
