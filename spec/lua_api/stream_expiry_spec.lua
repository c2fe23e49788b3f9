-- Tests message TTLs, expiry markers, first_offset, if_last_id, and the message limit that each append enforces.

local helper <const> = require "spec.support.helper"
local task <const> = require "mycorrizal.task"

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

  local function contents(stream)
    local found <const> = {}
    for i, msg in ipairs(assert(stream:select { bytes = true })) do
      found[i] = msg.subject .. (msg.headers and msg.headers["Expiry-Marker"] and "!" or "")
    end
    return table.concat(found, " ")
  end

  local function wait_for(stream, expected)
    helper.wait_until("the messages " .. expected, 60, function() return contents(stream) == expected end)
  end

  it("applies per-message TTLs across a restart, and frees the TTL metadata of deleted messages", function()
    local stream = assert(node.cytoplasm:stream("ttl", { first_offset = 100 }))
    assert.equal(100, (stream:publish("stays", 1)))
    assert(stream:publish("late", 1, { ttl = "1h" }))
    assert(stream:publish("soon", 1, { ttl = "1s" }))
    node:close()
    node = helper.open_node(folder, { timeout = "60s" })
    stream = assert(node.cytoplasm:stream "ttl")
    wait_for(stream, "stays late")
    local bytes <const> = stream:info()[1].bytes
    for _ = 1, 20 do assert(stream:delete_message((assert(stream:publish("gone", 1, { ttl = "never" }))))) end
    helper.wait_until("the deadlines are deleted", 60, function() return stream:info()[1].bytes <= bytes end)
  end)

  it("appends a marker message (a tombstone) when the last message of a subject expires", function()
    local stream <const> = assert(node.cytoplasm:stream("marked", { marker_ttl = "1h" }))
    assert(stream:publish("a", 1))
    assert(stream:publish("a", 2, { ttl = "10ms" }))
    assert(stream:publish("b", 1, { ttl = "10ms" }))
    wait_for(stream, "a b!")
  end)

  it("expires all messages except those with ttl = never, and adds no tombstone for an expired tombstone", function()
    local stream <const> = assert(node.cytoplasm:stream("aged", { retain = "50ms", marker_ttl = "50ms" }))
    assert(stream:publish("permanent", 1, { ttl = "never" }))
    for batch = 1, 3 do
      local messages <const> = {}
      for i = 1, 1000 do messages[i] = { ("key.%d.%d"):format(batch, i % 900), i } end
      assert(stream:publish_many(messages))
    end
    wait_for(stream, "permanent")
    assert.equal(1 + 3000 + 2700, stream:info()[1].last)
  end)

  it("deletes even a message with ttl = never to stay within its size or message limit", function()
    for name, options in pairs { counted = { messages = 3 }, sized = { size = "1MiB" } } do
      local stream <const> = assert(node.cytoplasm:stream(name, options))
      assert(stream:publish("permanent", 1, { ttl = "never" }))
      for _ = 1, 40 do assert(stream:publish("filler", ("x"):rep(50000))) end
      helper.wait_until("the deletion", 60, function() return stream:info()[1].first > 1 end)
    end
  end)

  it("never exceeds its message limit during concurrent appends", function()
    local stream <const>, counts <const> = assert(node.cytoplasm:stream("ring", { messages = 3, per_subject = 2 })), {}
    for _, subject in ipairs { "a", "b", "c" } do assert(stream:publish(subject, 0)) end
    for i = 1, 100 do
      task.start(function()
        assert(stream:publish("key." .. i // 3, i))
        table.insert(counts, (assert(stream:count {})))
      end)
    end
    helper.wait_until("all appends", 60, function() return #counts == 100 end)
    assert.equal(("3"):rep(100), table.concat(counts))
    assert.equal(103, stream:select({})[3].offset)
  end)

  it("compares if_last_id with the ID of the last message, even if that message was deleted", function()
    local stream <const> = assert(node.cytoplasm:stream("chain", {}))
    assert.equal("ECONFLICT", select(3, stream:publish("a", 1, { if_last_id = "one" })))
    assert(stream:delete_message((assert(stream:publish("a", 1, { id = "one" })))))
    assert.equal(2, (stream:publish("a", 2, { if_last_id = "one" })))
    assert.equal("ECONFLICT", select(3, stream:publish("a", 3, { if_last_id = "one" })))
  end)
end)
