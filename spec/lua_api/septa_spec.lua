-- Tests the options and limits of septa through Lua. A change must take effect without resetting other options, and a
-- change to an immutable option must be rejected.
local command = require "mycorrizal.command"
local helper = require "spec.support.helper"

describe("the options of a septum", function()
  local folder, node

  setup(function()
    folder = helper.new_folder()
    node = helper.open_node(folder)
    assert(node.mycel:septum("carts", { kind = "durable", hyphae = 4, ttl = "1d" }))
    helper.wait_until("the feature is active", 10, function()
      return node.mycel:alter("carts", "ttl=1d")
    end)
  end)

  teardown(function()
    node:close()
    helper.remove(folder)
  end)

  local function run(name, args)
    return command.find(name).run({ node = node }, args, {})
  end

  local function shown(option)
    local answer = assert(run("septum", { name = "carts" }))
    for _, row in ipairs(answer.rows) do
      if row.option == option then return row.value, row.changes end
    end
  end

  it("can be changed individually after its creation", function()
    assert(node.mycel:alter("carts", { ttl = "1d" }))
    assert(node.mycel:alter("carts", { size = "64MiB", idle = "90s" }))
    assert.equal("64MiB", (shown("size")))
    assert.equal("90s", (shown("idle")))
    assert.equal("1d", (shown("ttl")))
  end)

  it("stay unchanged if it is opened with different options, and one event reports the difference", function()
    local function told()
      local found = {}
      for event in assert(node.hypha:events()) do
        if event.kind == "septum.differs" then found[#found + 1] = event.fields.differences end
      end
      return found
    end
    for _ = 1, 2 do assert(node.mycel:septum("told", { kind = "durable", hyphae = 2, ttl = "1d", replicas = 1 })) end
    assert.same({}, told())
    for _ = 1, 2 do assert(node.mycel:septum("told", { kind = "durable", hyphae = 2, ttl = "2d", size = "1MiB" })) end
    assert.same({ "ttl=1d, not 2d; size=0, not 1MiB" }, told())
    assert(node.cytoplasm:stream("line", { size = "2GiB" }))
    assert(node.cytoplasm:stream("line", { retain = "0" })) -- This call gives no size, so no difference is reported.
    assert.equal(1, #told())
  end)

  it("cause EEXISTS if they conflict with the immutable options of the existing septum", function()
    assert(node.mycel:septum("light", { kind = "durable", level = "replicated", hyphae = 2 }))
    for spec, message in pairs {
      ["kind=cache hyphae=2"] = "light already exists with kind=durable, not cache",
      ["shards=64"] = "light already exists with hyphae=2, not 64",
      ["kind=durable hyphae=2 level=disk"] = "light already exists with level=replicated, not disk",
    } do
      local opened, said, code = node.mycel:septum("light", spec)
      assert.is_nil(opened)
      assert.equal("EEXISTS", code)
      assert.equal(message, said)
    end
  end)

  it("are deleted with the septum, whose name can then be reused for a new, empty septum", function()
    local old = assert(node.mycel:septum("short", { kind = "durable", hyphae = 2 }))
    assert(old:put("k", 1))
    assert(node.mycel:delete_septum("short"))
    local version, _, code = old:put("k", 2)
    assert.is_nil(version)
    assert.equal("ECLOSED", code)
    assert.equal("ENOTFOUND", select(3, node.mycel:delete_septum("short")))
    local new = assert(node.mycel:septum("short", { kind = "durable", hyphae = 4 }))
    assert.equal(0, new:count())
    assert(new:put("k", 3))
    assert.equal(3, (node.mycel.short:get("k")))
    assert(node.cytoplasm:stream("brief", { replicas = 0 }))
    assert.equal("EINVAL", select(3, node.mycel:delete_septum("brief")))
    assert.equal("EINVAL", select(3, node.cytoplasm:delete_stream("short")))
    assert(node.cytoplasm:delete_stream("brief"))
    assert.equal("ENOTFOUND", select(3, node.cytoplasm:stream("brief")))
  end)

  it("can be passed to a new cluster that is not ready yet, and the septum is still created", function()
    local fresh <close> = assert(require("mycorrizal").open { name = "fresh", data = folder .. "/fresh.myco" })
    assert(fresh.mycel:septum("early", { read = "near" }))
  end)

  it("can be changed with pulse septum alter", function()
    assert(run("septum alter", { name = "carts", options = { "ttl=2d", "entries=500" } }))
    assert.equal("2d", (shown("ttl")))
    assert.equal("500", (shown("entries")))
  end)

  it("cannot be changed if they are immutable, like the shard count, and the error gives the reason", function()
    local done, message, code = node.mycel:alter("carts", { hyphae = 8 })
    assert.is_nil(done)
    assert.truthy(message:find("existing keys would map to different shards", 1, true))
    assert.equal("EINVAL", code)
    local _, changes = shown("hyphae")
    assert.truthy(changes:find("^no: "))
  end)

  it("cannot be changed or shown if the septum does not exist", function()
    local _, _, code = node.mycel:alter("nothing", { ttl = "1d" })
    assert.equal("ENOTFOUND", code)
    assert.truthy(assert(run("septum", { name = "nothing" })).missing)
  end)
end)

describe("the limits of a septum", function()
  local folder, node

  setup(function()
    folder = helper.new_folder()
    node = helper.open_node(folder)
    helper.wait_until("the feature is active", 10, function()
      return node.mycel:septum("first", { entries = 1, hyphae = 1 })
    end)
  end)

  teardown(function()
    node:close()
    helper.remove(folder)
  end)

  local function use(name)
    for _, septum in ipairs(node.mycel:septa()) do
      if septum.name == name then return septum.here end
    end
  end

  it("make a full cache evict its least frequently used keys", function()
    local cache = assert(node.mycel:septum("lfu", { entries = 40, hyphae = 1 }))
    for i = 1, 20 do assert(cache:put("hot" .. i, i)) end
    for _ = 1, 20 do
      for i = 1, 20 do assert(cache:get("hot" .. i)) end
    end
    for i = 1, 200 do assert(cache:put("cold" .. i, i)) end
    local kept = 0
    for i = 1, 20 do kept = kept + (cache:get("hot" .. i) and 1 or 0) end
    assert.is_true(kept >= 16, ("only %d of 20 that are used often are left"):format(kept))
    assert.is_true(use("lfu").entries <= 40)
    assert.equal(180, use("lfu").evictions)
    assert.equal(20 * 20 + kept, use("lfu").hits)
  end)

  it("bound a cache's size in bytes, and cause evictions when they are lowered", function()
    local cache = assert(node.mycel:septum("bytes", { size = "64KiB", hyphae = 1, eviction = "lru" }))
    for i = 1, 200 do assert(cache:put("k" .. i, ("x"):rep(1000))) end
    assert.is_true(use("bytes").bytes <= 65536)
    assert.is_true(use("bytes").entries > 50)
    assert(node.mycel:alter("bytes", "size=16KiB"))
    helper.wait_until("what is too much is gone", 20, function() return use("bytes").bytes <= 16384 end)
    local done, message, code = cache:put("large", ("x"):rep(20000))
    assert.is_nil(done)
    assert.equal("ETOOBIG", code)
    assert.truthy(message:find("too large for the septum bytes", 1, true))
  end)

  it("allow 1,024 but not 1,025 puts in a transaction, and reject a stream message above 8 MiB", function()
    local septum = assert(node.mycel:septum("wide", { hyphae = 1 }))
    local function put_keys(count)
      return septum:transaction("anchor", function(tx) for i = 1, count do tx:put("k" .. i, "v") end end)
    end
    assert(put_keys(1024))
    assert.equal("ETOOBIG", select(3, put_keys(1025)))
    local stream = assert(node.cytoplasm:stream("large", {}))
    assert.matches("8 MiB with the subject", (select(2, stream:publish("s", ("x"):rep(8 << 20)))))
  end)

  it("make a full durable septum reject writes until it has space", function()
    local septum = assert(node.mycel:septum("durable", { kind = "durable", entries = 3, hyphae = 1 }))
    for i = 1, 3 do assert(septum:put("k" .. i, i)) end
    local done, message, code = septum:put("k4", 4)
    assert.is_nil(done)
    assert.equal("ENOSPC", code)
    assert.truthy(message:find("the septum durable is full", 1, true))
    assert(septum:put("k3", "another value"))
    assert(septum:del("k1"))
    assert(septum:put("k4", 4))
    assert.equal(0, use("durable").evictions)
    assert.equal(1, use("durable").refused)
    assert(node.mycel:alter("durable", "entries=4"))
    assert(septum:put("k5", 5))
  end)

  it("make a full cache without eviction reject writes", function()
    local cache = assert(node.mycel:septum("refuses", { entries = 1, hyphae = 1, eviction = "none" }))
    assert(cache:put("a", 1))
    local _, _, code = cache:put("b", 1)
    assert.equal("ENOSPC", code)
  end)

  it("are enforced with the cluster's eviction policy if the septum has no eviction option", function()
    local cache = assert(node.mycel:septum("open", { entries = 4, hyphae = 1 }))
    assert(node.nodosum:apply_policy("eviction", "never", [[
      return {
        kind = "eviction", doc = "Refuses.", evict = function() return { algorithm = "none" } end,
        examples = { { given = { septum = "s" }, expect = { algorithm = "none" } } },
      }
    ]]))
    local count = 0
    local function refuses()
      count = count + 1
      return select(3, cache:put("more" .. count, 1)) == "ENOSPC"
    end
    for i = 1, 4 do assert(cache:put("k" .. i, i)) end
    helper.wait_until("the policy is asked", 20, refuses)
    assert.equal("EPOLICY", select(3, node.nodosum:apply_policy("eviction", "wrong", [[
      return {
        kind = "eviction", doc = "Wrong.", evict = function() return { algorithm = "best" } end,
        examples = { { given = { septum = "s" }, expect = function() end } },
      }
    ]])))
    assert(node.nodosum:rollback_policy("eviction"))
    helper.wait_until("the default is back", 20, function() return not refuses() end)
  end)

  it("reject a put or an append that exceeds value_size", function()
    local septum = assert(node.mycel:septum("small", { value_size = 100 }))
    assert(septum:put("a", ("x"):rep(100)))
    local _, message, code = septum:put("a", ("x"):rep(101))
    assert.equal("ETOOBIG", code)
    assert.truthy(message:find("value_size", 1, true))
    _, _, code = septum:append("a", "x")
    assert.equal("ETOOBIG", code)
  end)

  it("expire a key that is unused for the idle time, but not a key that is read", function()
    local cache = assert(node.mycel:septum("idle", { idle = "3s", hyphae = 1 }))
    assert(cache:put("read", 1))
    assert(cache:put("left", 1))
    helper.wait_until("it is forgotten", 20, function()
      assert(cache:get("read"))
      return use("idle").entries == 1
    end)
    assert.is_nil(cache:get("left"))
    assert.equal(1, use("idle").expirations)
  end)
end)
