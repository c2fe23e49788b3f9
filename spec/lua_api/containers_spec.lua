-- Tests hashes, lists, sets and sorted sets through the Lua API: their operations and indexes, large collections that
-- are transferred in parts, restarts, and the errors of string operations on a collection.

local helper = require "spec.support.helper"

describe("collections in a septum", function()
  local folder, node, septum

  local function open()
    node = helper.open_node(folder)
    septum = helper.wait_until("all to know types", 10, function()
      return node.mycel:septum("boxes", { kind = "durable", hyphae = 2, types = "yes" })
    end)
  end

  setup(function()
    folder = helper.new_folder()
    open()
  end)

  teardown(function()
    node:close()
    helper.remove(folder)
  end)

  it("raise a clear error if a member or a field name is not a string", function()
    local set, hash, sorted = septum:set("typed-set"), septum:hash("typed-hash"), septum:sorted("typed-sorted")
    local function rejects(subject, call)
      assert.error_matches(call, subject .. " must be a string, not a number: convert it with tostring()", 1, true)
    end
    rejects("a member of the set 'typed-set'", function() set:add { "a", 1 } end)
    rejects("a member of the set 'typed-set'", function() set:has(1) end)
    rejects("a member of the set 'typed-set'", function() set:del(1) end)
    rejects("a field of the hash 'typed-hash'", function() hash:put(1, "x") end)
    rejects("a member of the sorted set 'typed-sorted'", function() sorted:put(1, 2) end)
    assert.equal(0, set:count())
  end)

  local function count_warnings(fn)
    local core <const> = require "mycorrizal.core"
    local report, count = core.report, 0
    local _ <close> = setmetatable({}, { __close = function() core.report = report end })
    core.report = function() count = count + 1 end
    for _ = 1, 2 do fn() end
    return count
  end

  it("warn once of nil as a value or a score, and as the result of a transaction", function()
    assert.equal(5, count_warnings(function()
      septum:hash("nil-hash"):put("a", nil)
      septum:sorted("nil-sorted"):put("a", nil)
      septum:list("nil-list"):push(nil)
      septum:list("nil-list"):insert(1, nil)
      assert.is_number(septum:transaction("nil-key", function(tx) return tx:get "nil-key" end))
      assert.is_number(septum:transaction("nil-key", function() end))
    end))
  end)

  it("make a deadline time out with EUNKNOWN after a write, and with ETIMEDOUT after reads", function()
    local task <const> = require "mycorrizal.task"
    local function code_after(fn)
      return select(3, task.deadline("1h", function()
        task.spawn(fn):join()
        task.current():cancel "ETIMEDOUT"
        task.yield()
      end))
    end
    for _, write in ipairs {
      function() septum:put("late", 1) end, function() septum:incr "late" end,
      function() septum:del_many { "late" } end,
      function() septum:list("late-list"):push(1) end, function() septum.node.jobs:push("late", 1) end,
      function() septum:transaction("late", function(tx) tx:push("late", 1) end) end,
    } do
      assert.equal("EUNKNOWN", code_after(write))
    end
    assert.equal("ETIMEDOUT", code_after(function()
      assert(septum:get_many { "late" } and septum:list("late-list"):all() and septum.node.jobs:list "late")
      assert(septum:transaction("late", function(tx) tx:get "late" end))
    end))
  end)

  it("ignore nil as a value or a score", function()
    assert.is_false(septum:hash("nil-hash"):put("a", nil))
    assert.is_false(septum:sorted("nil-sorted"):put("a", nil))
    assert.equal(0, septum:list("nil-list"):push(nil))
    assert.equal(0, septum:count("nil-"))
  end)

  it("of type hash reject an increment that exceeds 64 bits", function()
    local counters = septum:hash("counters")
    assert(counters:put_all { high = math.maxinteger, low = math.mininteger })
    assert.equal("ERANGE", select(3, counters:incr("high")))
    assert.equal("ERANGE", select(3, counters:incr("low", -1)))
    assert.equal(math.maxinteger, counters:incr("high", 0))
    assert.equal(-1, counters:incr("low", math.maxinteger))
    assert.equal(-3, counters:incr("low", "-2"))
    assert.equal(-2.5, counters:incr("low", 0.5))
  end)

  it("of type hash support get, put, incr and del of fields", function()
    local cart = septum:hash("cart")
    assert.equal(0, cart:count())
    assert.is_nil(cart:get("tea"))
    assert.is_true(cart:put("tea", 2))
    assert.is_false(cart:put("tea", 3))
    assert.equal(2, cart:put_all { milk = { fat = 3.5 }, open = false, tea = 1 })
    assert.same({ tea = 1, milk = { fat = 3.5 }, open = false }, cart:all())
    assert.is_false(cart:get("open"))
    assert.same({ tea = 1 }, cart:get_many { "tea", "nobody" })
    assert.equal(6, cart:incr("tea", 5))
    assert.equal(1, cart:incr("sugar"))
    assert.equal("EINVAL", select(3, cart:incr("milk")))
    assert.equal(2, cart:del { "tea", "nobody", "milk" })
    assert.equal(2, cart:count())
    assert.equal(2, cart:del { "open", "sugar" })
    assert.is_nil(septum:get_collection("cart"))
    assert.equal(0, septum:count("cart"))
  end)

  it("of type list support push, pop, insert, range and negative indexes", function()
    local line = septum:list("line")
    assert.is_nil(line:pop())
    assert.equal(3, line:push_all { "a", "b", { 3 } })
    assert.equal(4, line:push_first("z"))
    assert.equal(5, line:insert(2, "y"))
    assert.same({ "z", "y", "a", "b", { 3 } }, line:range())
    assert.same({ "y", "a" }, line:range(2, 3))
    assert.same({ "b", { 3 } }, line:range(-2, -1))
    assert.same({ 3 }, line:get(-1))
    assert.is_nil(line:get(6))
    assert.is_true(line:set(-1, "c"))
    assert.is_false(line:set(6, "d"))
    assert.equal("c", line:pop())
    assert.equal("z", line:pop_first())
    assert.same({ "a", "b" }, line:remove(2, 9))
    assert.same({ "y" }, line:remove(-1, 9))
    assert.equal(0, line:count())
    assert.matches("a list position must be an integer", select(2, pcall(line.get, line, 0)), 1, true)
  end)

  it("of type set support add, del and membership tests", function()
    local tags = septum:set("tags")
    assert.equal(3, tags:add { "a", "b", "c", "a" })
    assert.equal(0, tags:add("a"))
    assert.is_true(tags:has("b"))
    assert.is_false(tags:has("x"))
    assert.equal(1, tags:del { "a", "x" })
    local all = tags:all()
    table.sort(all)
    assert.same({ "b", "c" }, all)
  end)

  it("of type sorted set support ranges by rank and by score, and pops at both ends", function()
    local best = septum:sorted("best")
    assert.is_true(best:put("ann", 7))
    assert.equal(3, best:put_all { bob = 2.5, cid = 7, dan = -1, ann = 8 })
    assert.same({ "dan", "bob", "cid", "ann" }, (best:range()))
    assert.same({ -1, 2.5, 7, 8 }, select(2, best:range()))
    assert.same({ 8.0, 4 }, { best:score("ann") })
    assert.is_nil(best:score("eve"))
    assert.same({ "bob", "cid" }, (best:between(0, 7)))
    assert.same({ "bob" }, (best:between(0, 7, 1)))
    assert.same({ "dan", -1.0 }, { best:pop_first() })
    assert.same({ "ann", 8.0 }, { best:pop() })
    assert.equal(1, best:del("bob"))
    assert.same({ { "cid", 7.0 } }, (septum:get_collection("best")))
    assert.equal("EINVAL", select(3, best:put("x", 0 / 0)))
  end)

  it("of type Redis stream can be stored whole and read by range", function()
    local entries <const> = { { id = "1-0", fields = { "a", "1" } }, { id = "2-5", fields = { "b", ("x"):rep(300) } } }
    assert(septum:put_collection("events", "stream", { entries = entries, state = "020001" }))
    local events <const> = septum:entries("events")
    assert.equal(2, events:count())
    assert.same(entries, events:range(1, 9))
    assert.same({ entries[2] }, events:range(-1, -1))
    assert.same({}, events:range(3, -1))
    assert.same({}, septum:entries("nothing"):range(1, -1))
    assert.same({ { entries = entries, state = "020001" }, "stream" }, { septum:get_collection("events") })
    assert.equal("the key holds a stream value: read it with XRANGE or XREAD", select(2, septum:get("events")))
    assert.equal("EINVAL",
      select(3, septum:put_collection("events", "stream", { entries = { { id = "x" } }, state = "" })))
  end)

  it("are transferred in parts if they are large, and survive a restart", function()
    local fields, items = {}, {}
    for i = 1, 40000 do fields[("field %d"):format(i)] = ("value %d"):format(i) end
    for i = 1, 3000 do items[i] = ("item %d "):format(i) .. ("x"):rep(1000) end
    assert(septum:put_collection("large", "hash", fields))
    assert(septum:put_collection("long", "list", items))
    assert.equal(40000, septum:hash("large"):count())
    node:close()
    open()
    assert.same(fields, septum:hash("large"):all())
    assert.same(items, septum:list("long"):all())
    assert.equal("value 7", septum:hash("large"):get("field 7"))
    assert(septum:del("large"))
    assert.equal(0, septum:hash("large"):count())
  end)

  it("can expire and be overwritten like other keys, but reject operations of another type", function()
    assert(septum:hash("k"):put("a", 1))
    local _, message, code = septum:get("k")
    assert.equal("EINVAL", code)
    assert.equal("the key holds a hash: read it with the hash operations", message)
    assert.equal("EINVAL", select(3, septum:append("k", "x")))
    assert.equal("the key holds a hash, not a list", select(2, septum:list("k"):push("x")))
    assert.is_true(septum:expire("k", "1h"))
    assert.equal(1, septum:hash("k"):get("a"))
    local _, _, expires = septum:page("k")
    assert.is_true(expires.k > 3500000)
    assert(septum:put("k", "plain"))
    assert.equal("the key holds a string, not a hash", select(2, septum:hash("k"):put("a", 1)))
    assert.equal("the key holds a plain value: read it with get", select(2, septum:hash("k"):get("a")))
    assert.equal("plain", (septum:get("k")))
  end)

  it("support conditional writes, and require a septum with types=yes", function()
    local hash = septum:hash("{t}h")
    assert(hash:put("a", 1, { if_absent = true }))
    assert.equal("ECONFLICT", select(3, hash:put("b", 1, { if_absent = true })))
    local plain = assert(node.mycel:septum("plain", { kind = "durable", hyphae = 1 }))
    assert.matches("types=yes", select(2, plain:hash("h"):put("a", 1)), 1, true)
  end)

  it("report edits and deletions to a watch", function()
    local seen = {}
    local watch <close> = assert(septum:watch("w", function(event) seen[#seen + 1] = event.kind end))
    assert(watch)
    assert(septum:set("w"):add("x"))
    assert(septum:del("w"))
    helper.wait_until("both events", 10, function() return #seen == 2 end)
    assert.same({ "edit", "del" }, seen)
  end)
end)
