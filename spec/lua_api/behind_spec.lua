local helper = require "spec.support.helper"
local task = require "mycorrizal.task"

-- Write-behind must not lose changes when its handler fails or its writer closes, or repeat a completed batch.
describe("write-behind", function()
  local folder, node, septum

  setup(function()
    folder = helper.new_folder()
    node = helper.open_node(folder)
    septum = assert(node.mycel:septum("users", { kind = "durable", hyphae = 4 }))
  end)

  teardown(function()
    node:close()
    helper.remove(folder)
  end)

  local function wait_until(holds)
    assert(task.deadline("10s", function()
      while not holds() do task.sleep("10ms") end
      return true
    end))
  end

  it("retries changes after its handler fails, and resumes where it stopped when it is reopened", function()
    local mirror, calls, failures = {}, 0, 0
    local function handler(batch)
      calls = calls + 1
      if calls == 2 then
        failures = failures + 1
        error("the other system is away")
      end
      for _, event in ipairs(batch) do mirror[event.key] = event.kind == "put" and event.value or nil end
    end
    local behind = assert(septum:write_behind("mirror", handler, { prefix = "u:", every = "20ms" }))
    local positions = assert(node.mycel:septum("write-behind", { kind = "durable", hyphae = 1 }))
    wait_until(function() return positions:get("users.mirror") ~= nil end)
    assert(septum:put("u:1", { n = 1 }))
    wait_until(function() return mirror["u:1"] end)
    for i = 1, 50 do assert(septum:put("u:2", i)) end
    assert(septum:del("u:1"))
    assert(septum:put("other", 1))
    wait_until(function() return mirror["u:2"] == 50 and not mirror["u:1"] end)
    assert.equal(1, failures)
    assert.is_nil(mirror.other)
    behind:close()

    assert(septum:put("u:3", "while nobody looked"))
    local seen = {}
    local again <close> = assert(septum:write_behind("mirror", function(batch)
      for _, event in ipairs(batch) do seen[#seen + 1] = event.key end
    end, { prefix = "u:", every = "20ms" }))
    wait_until(function() return #seen > 0 end)
    assert.equal("u:3", seen[#seen])
    assert.is_true(#seen <= 2, "what was done came again")
    assert.matches("users.mirror", tostring(again), 1, true)
  end)

  --- Starts a writer, and returns it with the list of "KIND KEY" that it receives.
  local function record(source)
    local seen = {}
    return assert(source:write_behind("record", function(batch)
      for _, change in ipairs(batch) do seen[#seen + 1] = change.kind .. " " .. change.key end
    end, { every = "20ms" })), seen
  end

  it("delivers the expiry of a durable key after that key's put", function()
    local events = assert(node.mycel:septum("events", { kind = "durable", hyphae = 1 }))
    local _ <close>, seen = record(events)
    assert(events:put("a", 1, { ttl = "1ms" }))
    wait_until(function() return #seen == 2 end)
    assert.same({ "put a", "expire a" }, seen)
  end)

  it("receives deletions of uncached keys, but unlike a watch, no cache loads or invalidations", function()
    local cache = assert(node.mycel:septum("rows", { kind = "cache", hyphae = 1 }))
    local watched = {}
    local _ <close> = assert(cache:watch("", function(event)
      watched[#watched + 1] = event.kind .. " " .. event.key
    end))
    local _ <close>, seen = record(cache)
    local loader <close> = assert(cache:loader(function() return "row" end))
    assert.is_false(cache:del("a"))
    assert.equal(0, cache:del_many { "b" })
    assert(cache:commit { { "del", "c" } })
    assert.equal("row", (loader:get("d")))
    assert.is_true(cache:invalidate("d"))
    assert.is_false(cache:invalidate("d"))
    wait_until(function() return #seen == 3 end)
    assert.equal(0, cache:count())
    assert(cache:put("e", 1))
    wait_until(function() return #seen >= 4 and #watched >= 6 end)
    assert.same({ "del a", "del b", "del c", "put e" }, seen)
    assert.same({ "del a", "del b", "del c", "put d", "del d", "put e" }, watched)
  end)

  it("delivers the removal of a set's last member as a deletion, and can be unregistered", function()
    local sets = assert(node.mycel:septum("sets", { kind = "cache", hyphae = 2, types = "yes" }))
    local writer, seen = record(sets)
    assert(sets:set("s"):add("x"))
    wait_until(function() return #seen == 1 end)
    assert(sets:set("s"):del("x"))
    wait_until(function() return #seen == 2 end)
    assert.same({ "edit s", "del s" }, seen)
    writer:close()
    assert.is_true(sets:remove_write_behind("record"))
    assert.is_false(sets:remove_write_behind("record"))
  end)
end)

describe("closing a node whose cache has pending write-behind changes", function()
  local folder, node, cache, rows

  local function write(batch)
    for _, change in ipairs(batch) do rows[change.key] = change.value end
  end

  before_each(function()
    folder, rows = helper.new_folder(), {}
    node = helper.open_node(folder)
    cache = assert(node.mycel:septum("users", { kind = "cache", hyphae = 2 }))
  end)

  after_each(function()
    node:close()
    helper.remove(folder)
  end)

  it("flushes the changes to the write-behind handler first", function()
    assert(cache:write_behind("db", write, { every = "1h" }))
    assert(cache:put("ann", "Oslo"))
    assert(node:close())
    assert.same({ ann = "Oslo" }, rows)
  end)

  it("fails with EUNAVAILABLE if the write-behind handler was already closed", function()
    local writer = assert(cache:write_behind("db", write, { every = "1h" }))
    assert(cache:put("ann", "Oslo"))
    writer:close()
    assert(cache:put("bob", "Lima"))
    local closed, message, code = node:close()
    assert.same({ nil, "EUNAVAILABLE", { ann = "Oslo" } }, { closed, code, rows })
    assert.matches("the cache users has changes that write-behind has not written", message, 1, true)
  end)
end)
