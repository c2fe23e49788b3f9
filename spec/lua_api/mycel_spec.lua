local helper = require "spec.support.helper"
local task = require "mycorrizal.task"

describe("a septum", function()
  local folder, node, septum

  setup(function()
    folder = helper.new_folder()
    node = helper.open_node(folder)
    septum = assert(node.mycel:septum("carts", { kind = "durable", hyphae = 4 }))
  end)

  teardown(function()
    node:close()
    helper.remove(folder)
  end)

  it("returns the stored value with its version", function()
    local version = assert(septum:put("u:7", { items = 3 }))
    local value, found = septum:get("u:7")
    assert.same({ items = 3 }, value)
    assert.equal(version, found)
  end)

  it("lists a frequently read key among the hot keys, and counts reads that bypass the event loop", function()
    assert(septum:put("hottest", 1))
    for _ = 1, 20000 do assert(septum:get("hottest")) end
    helper.wait_until("the key", 20, function()
      for _, hot in ipairs(node:inspect("hot")) do
        -- Expect about 2,000 per second. Only about 30 per second use the event loop.
        if hot.key == "hottest" then return hot.per_second > 500 end
      end
    end)
  end)

  it("excludes an expired key from count() when many other keys have a TTL", function()
    local many <const>, items <const> = assert(node.mycel:septum("many", { hyphae = 1 })), {}
    for i = 1, 5000 do items["k" .. i] = 1 end
    assert(many:put_many(items, { ttl = "1h" }))
    assert.equal(5000, many:count())
    assert(many:put("brief", 1, { ttl = "1ms" }))
    helper.wait_until("the key to expire", 20, function() return many:get "brief" == nil end)
    assert.equal(5000, many:count())
  end)

  it("returns nil without an error message for a missing key", function()
    local value, message = septum:get("nobody")
    assert.is_nil(value)
    assert.is_nil(message)
  end)

  it("stores keys and values that contain all 256 byte values", function()
    local all = {}
    for i = 0, 255 do all[#all + 1] = string.char(i) end
    local bytes = table.concat(all)
    assert(septum:put(bytes, bytes))
    assert.equal(bytes, (septum:get(bytes)))
  end)

  it("supports puts that require an absent key or a specific version", function()
    assert(septum:del("cond") ~= nil)
    local version = assert(septum:put("cond", "1", { if_absent = true }))
    local again, _, code = septum:put("cond", "2", { if_absent = true })
    assert.has_error(function() septum:put("cond", "2", { ifabsent = true }) end)
    assert.is_nil(again)
    assert.equal("ECONFLICT", code)
    assert(septum:put("cond", "3", { if_version = version }))
    again, _, code = septum:put("cond", "4", { if_version = version })
    assert.is_nil(again)
    assert.equal("ECONFLICT", code)
    assert.equal("3", (septum:get("cond")))
  end)

  it("rejects a fencing token that is older than one that it has seen", function()
    assert(septum:put("job", 1, { fence = { name = "import", epoch = 7 } }))
    local done, message, code = septum:put("job", 2, { fence = "import:6" })
    assert.is_nil(done)
    assert.equal("EFENCED", code)
    assert.equal("fenced: epoch 6 of 'import' has ended; the latest known epoch is 7", message)
    assert.equal(1, (septum:get("job", { fence = "import:9" })))
    done, message, code = septum:del("job", { fence = "import:8" })
    assert.is_nil(done)
    assert.equal("EFENCED", code)
    assert.equal("fenced: epoch 8 of 'import' has ended; the latest known epoch is 9", message)
    assert.equal(1, (septum:get("job")))
  end)

  it("of the kind cache rejects writes with a fencing token, because a cache could forget the token", function()
    local cache = assert(node.mycel:septum("pages", { kind = "cache", hyphae = 1 }))
    local done, message, code = cache:put("k", 1, { fence = "import:7" })
    assert.is_nil(done)
    assert.equal("ENOTSUP", code)
    assert.matches("pages is a cache", message)
  end)

  it("reports whether a deleted key existed", function()
    assert(septum:put("gone", "x"))
    assert.is_true(septum:del("gone"))
    assert.is_false(septum:del("gone"))
  end)

  it("loses no update under concurrent updates", function()
    assert(septum:put("counter", 0))
    local writers = {}
    for i = 1, 8 do
      writers[i] = task.spawn(function()
        for _ = 1, 5 do assert(septum:update("counter", function(n) return n + 1 end)) end
      end)
    end
    for _, writer in ipairs(writers) do writer:join() end
    assert.equal(40, (septum:get("counter")))
  end)

  it("keeps the TTL of an updated key unless the update sets one", function()
    local timed = assert(node.mycel:septum("update-ttl", { kind = "cache", hyphae = 1, ttl = "10h" }))
    local function hours_after_update(key, options)
      assert(timed:update(key, function(n) return (n or 0) + 1 end, options))
      local left_ms = select(3, timed:get(key))
      return math.ceil((left_ms or 0) / 3600000)
    end
    assert(timed:put("own", 1, { ttl = "1h" }))
    assert(timed:put("permanent", 1, { ttl = false }))
    assert.equal(1, hours_after_update("own"))
    assert.equal(0, hours_after_update("permanent"))
    assert.equal(10, hours_after_update("new"))
    assert.equal(3, hours_after_update("own", { ttl = "3h" }))
    assert.equal(3, hours_after_update("own", { ttl = "5h", keep_ttl = true }))
    assert.equal(5, hours_after_update("other", { ttl = "5h", keep_ttl = true }))
    assert.equal(10, hours_after_update("own", { keep_ttl = false }))
    assert.equal(0, hours_after_update("own", { ttl = false }))
  end)

  it("leaves a value and its version unchanged if the update function returns nil", function()
    local version = assert(septum:put("same", "x"))
    local value, found = septum:update("same", function() return nil end)
    assert.equal("x", value)
    assert.equal(version, found)
  end)

  it("can be scanned by key range, in ascending or descending order", function()
    local ordered = assert(node.mycel:septum("ordered", { hyphae = 8, types = "yes" }))
    assert(ordered:put_many { a = 1, b1 = 1, ["b1\0"] = 1, b3 = 1, c = 1 })
    assert(ordered:hash("b2"):put("field", "1"))
    local function keys(prefix, options)
      local found = {}
      for key in ordered:scan(prefix, options) do found[#found + 1] = key end
      return found
    end
    assert.same({ "a", "b1", "b1\0", "b2", "b3", "c" }, keys(nil, { sorted = true, limit = 2 }))
    assert.same({ "b3", "b2", "b1\0", "b1" }, keys("b", { reverse = true, limit = 3 }))
    assert.same({ "b1\0", "b2" }, keys(nil, { start = "b1\0", stop = "b3" }))
    assert.same({}, keys("b", { start = "c" }))
    assert.same({ b2 = "hash" }, (select(4, ordered:page("b", nil, { sorted = true }))))
    assert(ordered:del "b2")
    assert.equal(3, ordered:count "b")
  end)

  it("can be scanned by prefix, in pages of a limited size", function()
    local scanned = assert(node.mycel:septum("scanned", { kind = "durable", hyphae = 4 }))
    local put = {}
    for i = 1, 30 do
      put[i] = task.spawn(function() assert(scanned:put(("k:%02d"):format(i), { n = i })) end)
    end
    for _, one in ipairs(put) do one:join() end
    assert(scanned:put("other", "x"))
    local sum, count = 0, 0
    for key, value, version in scanned:scan("k:", { limit = 7 }) do
      assert.matches("^k:", key)
      assert.equal("integer", math.type(version))
      sum, count = sum + value.n, count + 1
    end
    assert.same({ 465, 30 }, { sum, count })
    assert.equal(31, assert(scanned:count()))
    for _, value in scanned:scan("k:", { keys_only = true }) do assert.is_nil(value) end
  end)

  it("reports a key's remaining TTL, and expires the key after it", function()
    assert(septum:put("short", "x", { ttl = "1m" }))
    local _, _, expires = septum:get("short")
    assert.is_true(expires > 0 and expires <= 60000)
    assert(septum:put("short", "x", { ttl = "50ms" }))
    helper.wait_until("its end", 20, function() return septum:get("short") == nil end)
  end)

  it("can be looked up by name, and an unknown name gives nil or ENOTFOUND", function()
    assert.equal(septum, node.mycel.carts)
    assert.is_nil(node.mycel.nothing)
    local none, message, code = node.mycel:septum("nothing")
    assert.is_nil(none)
    assert.is_string(message)
    assert.equal("ENOTFOUND", code)
  end)

  it("cannot be created again with another kind", function()
    local none, message, code = node.mycel:septum("carts", { kind = "cache" })
    assert.is_nil(none)
    assert.is_string(message)
    assert.equal("EEXISTS", code)
  end)

  it("rejects oversized or invalid keys and values", function()
    local _, _, code = septum:put(("k"):rep(65 * 1024), "x")
    assert.equal("ETOOBIG", code)
    _, _, code = septum:put("", "x")
    assert.equal("EINVAL", code)
    _, _, code = septum:put("nil", nil)
    assert.equal("EINVAL", code)
    assert.has_error(function() septum:put("k", "v", { ttl = "soon" }) end)
    assert.has_error(function() septum:put({}, "v") end)
  end)
end)
