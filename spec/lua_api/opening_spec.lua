-- Tests opening and creating septa and streams. Only the options that the caller gives, and no defaults, may be
-- compared with an existing septum. A rejected creation must leave no septum or stream behind.

local command <const> = require "mycorrizal.command"
local helper <const> = require "spec.support.helper"
local myco <const> = require "mycorrizal"
local task <const> = require "mycorrizal.task"

describe("opening a septum or stream", function()
  local folder, nodes, node

  setup(function()
    folder, nodes = helper.new_folder(), {}
    for i, name in ipairs { "a", "b" } do
      nodes[i] = assert(myco.open {
        name = name, data = folder .. "/" .. name, expect = 2, join = i > 1 and nodes[1].listen or nil, timeout = "30s",
      })
    end
    for _, each in ipairs(nodes) do assert(each:ready()) end
    node = nodes[1]
  end)

  teardown(function()
    for _, each in ipairs(nodes) do each:close() end
    helper.remove(folder)
  end)

  local function exists(name)
    assert(node.nodosum:sync())
    return node:inspect("septa/" .. name) ~= nil
  end

  -- Calls open(node, i) on both nodes at once, and returns the error code or "ok" of each.
  local function race(open)
    local tasks <const>, outcomes <const> = {}, {}
    for i, each in ipairs(nodes) do tasks[i] = task.spawn(open, each, i) end
    for i, running in ipairs(tasks) do outcomes[i] = select(3, running:join()) or "ok" end
    return outcomes
  end

  it("compares only explicit options, not defaults, with those of an existing septum", function()
    assert(node.mycel:septum("carts", "kind=durable hyphae=2 replicas=2"))
    for _, spec in ipairs { "", "kind=durable", "hyphae=2", "ttl=1h", "level=disk", "min_in_sync=3" } do
      assert.same({ "ok", "ok" }, race(function(each) return each.mycel:septum("carts", spec) end), spec)
    end
    for _, spec in ipairs { "kind=cache", "hyphae=64", "level=object", "types=yes" } do
      assert.equal("EEXISTS", select(3, node.mycel:septum("carts", spec)), spec)
    end
    assert.equal("EINVAL", select(3, node.mycel:septum("carts", "tll=1h")))
  end)

  it("compares only explicit options, not defaults, with those of an existing stream", function()
    assert(node.cytoplasm:stream("wide", { partitions = 4 }))
    assert(nodes[2].cytoplasm:stream("wide", {}))
    assert(node.cytoplasm:stream("wide", { kind = "durable", retain = "1h", subjects = { "wide.a,b", 'wide."c' } }))
    assert.equal('wide.a,b wide."c', node:inspect("septa/wide").subjects)
    assert.equal("EEXISTS", select(3, node.cytoplasm:stream("wide", { partitions = 1 })))
    assert.equal("EEXISTS", select(3, node.mycel:septum("wide", {})))
  end)

  it("with different subjects replaces the stream's subjects, and records an event", function()
    for _, subjects in ipairs { "sale.> refund.>", "sale.> refund.>", "sale.>" } do
      assert(node.cytoplasm:stream("sales", { subjects = subjects }))
    end
    local texts <const> = {}
    for event in node.hypha:events() do
      if event.text:find "^sales was opened" then texts[#texts + 1] = event.text end
    end
    assert.same({ "sales was opened with different subjects: 'sale.>' replaces 'sale.> refund.>'" }, texts)
  end)

  it("with `pulse septum create` accepts an existing septum of any kind if no kind is given", function()
    local run <const> = command.find("septum create").run
    local function create(flags) return run({ node = node }, { name = "pages" }, flags) end
    assert(create { kind = "cache", hyphae = 2 })
    assert(create {})
    assert(create { eviction = "lru" })
    assert.equal("EEXISTS", select(3, create { kind = "durable" }))
  end)

  it("compares only explicit options, not defaults, when two nodes create the same septum concurrently", function()
    for round = 1, 5 do
      local name <const>, specs <const> = "both" .. round, { "kind=durable hyphae=2", "ttl=1h" }
      local outcomes <const> = race(function(each, i) return each.mycel:septum(name, specs[i]) end)
      local kind <const> = assert(node:inspect("septa/" .. name)).kind
      assert.same({ kind == "durable" and "ok" or "EEXISTS", "ok" }, outcomes)
    end
  end)

  it("accepts `shards` as a synonym of the option `hyphae`, and reports the value under both names", function()
    assert(node.mycel:septum("three", { shards = 3 }))
    assert(node.cytoplasm:stream("two", { shards = 2 }))
    assert(command.find("septum create").run({ node = node }, { name = "five" }, { shards = 5 }))
    for name, count in pairs { three = 3, two = 2, five = 5 } do
      local septum <const>, last <const> = node:inspect("septa/" .. name), node:inspect("shards/" .. name)[count]
      assert.same({ count, count, count - 1, count - 1 }, { septum.shards, septum.hyphae, last.shard, last.hypha })
    end
    assert.matches("given twice", select(2, node.mycel:septum("twice", "shards=2 hyphae=4")))
  end)

  it("for a Redis database defaults to one shard #modules", function()
    local database_septum <const> = require "mycorrizal.redis.database_septum"
    for i, spec in ipairs { "", "shards=1", "hyphae=1" } do -- values of the Redis module's `septum` option
      assert(node.mycel:septum("db" .. i, database_septum.default_to_one_shard(spec)))
      assert.equal(1, node:inspect("septa/db" .. i).shards)
      assert(database_septum.open(node.mycel, "db" .. i, spec)) -- The septum already exists as a cache.
    end
  end)

  it("leaves no partly created septum or stream if the creation is rejected", function()
    assert(node.cytoplasm:stream("taken", { subjects = "taken.>" }))
    assert(node.mycel:septum("bucket", { hyphae = 1 }))
    for i, case in ipairs {
      { "EEXISTS", { subjects = { "free.>", "taken.one" } } }, { "EINVAL", { subjects = "a..b" } },
      { "ETOOBIG", { subjects = ("long.subject "):rep(6000) } }, { "EINVAL", { keep = "unread", retain = "1h" } },
      { "EINVAL", { level = "object" } }, { "EINVAL", { memory = "1MiB" } }, { "EINVAL", { partitions = 5000 } },
      { "EINVAL", { stream = "no" } }, { "EINVAL", { kind = "cache" } }, { "EINVAL", { compression = "zstd" } },
      { "EEXISTS", { bucket = "yes" } },
    } do
      local name <const> = ("S%d_bucket"):format(i)
      assert.equal(case[1], select(3, node.cytoplasm:stream(name, case[2])), name)
      assert.is_false(exists(name), name)
    end
    for _, spec in ipairs { "level=disk", "kind=durable eviction=lru", "min_in_sync=3", "keep=queue", "replicas=99" } do
      assert.equal("EINVAL", select(3, node.mycel:septum("rejected", spec)), spec)
      assert.is_false(exists "rejected", spec)
    end
  end)

  it("creates nothing if a topics policy requests overlapping subjects, or a sharding policy fails", function()
    assert(node.cytoplasm:stream("first", { subjects = "shop.>" }))
    assert.is_nil((node.nodosum:apply_policy("topics", "overlapping", [[return {
      kind = "topics", doc = "Claims the subjects of another stream.",
      topic = function()
        return { streams = { { name = "second", subjects = "shop.*" }, { name = "third", subjects = "depot.*" } } }
      end,
      examples = { { given = { streams = {} }, expect = function(result) return #result.streams == 2 end } },
    }]])))
    assert.is_false(exists "second" or exists "third")

    assert(node.nodosum:apply_policy("sharding", "picky", [[return {
      kind = "sharding", doc = "Fails for one name.",
      shard = function(world) return { strategy = world.septum ~= "unsharded" and "hash" or error "no" } end,
      examples = { { given = { septum = "a", kind = "cache", hyphae = 2 }, expect = { strategy = "hash" } } },
    }]]))
    assert.equal("EPOLICY", select(3, node.mycel:septum("unsharded", { hyphae = 2 })))
    assert.is_false(exists "unsharded")
    assert(node.nodosum:rollback_policy "sharding")
  end)

  it("creates only one stream when two nodes concurrently create streams for the same subjects", function()
    for round = 1, 5 do
      local function name(i) return ("claim%d-%d"):format(round, i) end
      local outcomes <const> = race(function(each, i)
        return each.cytoplasm:stream(name(i), { subjects = ("claim%d.>"):format(round) })
      end)
      for i, outcome in ipairs(outcomes) do assert.equal(outcome == "ok", exists(name(i)), name(i)) end
      table.sort(outcomes)
      assert.same({ "EEXISTS", "ok" }, outcomes)
    end
  end)
end)
