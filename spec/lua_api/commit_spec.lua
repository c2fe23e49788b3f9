local helper = require "spec.support.helper"
local task = require "mycorrizal.task"

-- A transaction must be atomic, must not commit after a conflicting change, and must reject keys of several shards.
describe("transactions", function()
  local folder, node, septum

  setup(function()
    folder = helper.new_folder()
    node = helper.open_node(folder)
    septum = assert(node.mycel:septum("accounts", { kind = "durable", hyphae = 16 }))
  end)

  teardown(function()
    node:close()
    helper.remove(folder)
  end)

  it("write several keys that share a {hash tag}, and give the keys the same version number", function()
    local version, results = septum:commit {
      { "put", "{u:7}.cart", { items = 3 } }, { "incr", "{u:7}.total", 12 }, { "del", "{u:7}.nothing" },
      { "append", "{u:7}.log", "ab" },
    }
    assert.equal("integer", math.type(version), results)
    assert.equal(12, results[2])
    assert.is_nil(results[3])
    assert.equal(2, results[4])
    assert.same({ { items = 3 }, version }, { septum:get("{u:7}.cart") })
    assert.same({ "12", version }, { septum:get("{u:7}.total") })
  end)

  it("write nothing if a condition fails, and report which operation failed", function()
    assert(septum:put("{u:8}.a", "1"))
    local done, message, code = septum:commit {
      { "put", "{u:8}.a", "2" }, { "put", "{u:8}.b", "2" }, { "check", "{u:8}.a", { if_absent = true } },
    }
    assert.is_nil(done)
    assert.equal("ECONFLICT", code)
    assert.equal("change 3 of 3: the key already exists", message)
    assert.equal("1", (septum:get("{u:8}.a")))
    assert.is_nil(septum:get("{u:8}.b"))
    assert.equal("ECONFLICT", select(3, septum:commit { { "touch", "{u:8}.b", { if_present = true } } }))
    assert.equal("EINVAL", select(3, septum:commit { { "put", "{u:8}.a", 1 }, { "incr", "{u:8}.a" } }))
  end)

  it("reject keys of several shards", function()
    local done, message, code = septum:commit { { "put", "a", 1 }, { "put", "b", 1 }, { "put", "c", 1 } }
    assert.is_nil(done)
    assert.equal("EINVAL", code)
    assert.matches("give them the same {tag}", message, 1, true)
  end)

  it("read several keys in one commit", function()
    assert(septum:commit { { "put", "{r}1", "x" }, { "put", "{r}2", { 2 } } })
    local _, results = septum:commit { { "get", "{r}1" }, { "get", "{r}2" }, { "get", "{r}3" } }
    assert.same({ "x", { 2 } }, results)
  end)

  it("are retried until there is no conflict", function()
    assert(septum:commit { { "put", "{bank}a", 100 }, { "put", "{bank}b", 100 } })
    local runs, movers = 0, {}
    for i = 1, 8 do
      movers[i] = task.spawn(function()
        for _ = 1, 5 do
          assert(septum:transaction("{bank}", function(tx)
            runs = runs + 1
            local a, b = tx:get("{bank}a"), tx:get("{bank}b")
            tx:put("{bank}a", a - i)
            tx:put("{bank}b", b + i)
            assert.equal(a - i, tx:get("{bank}a"))
          end))
        end
      end)
    end
    for _, mover in ipairs(movers) do mover:join() end
    assert.equal(100 - 5 * 36, (septum:get("{bank}a")))
    assert.equal(100 + 5 * 36, (septum:get("{bank}b")))
    assert.is_true(runs > 40, "nobody ever came between: this showed nothing")
  end)

  it("return their function's result, and write nothing if the function returns false", function()
    assert.equal("x", septum:transaction("{t}", function(tx) tx:put("{t}1", 1) return "x" end))
    assert.same({ false, "no" }, { septum:transaction("{t}", function(tx)
      tx:put("{t}1", 2)
      return false, "no"
    end) })
    assert.equal(1, (septum:get("{t}1")))
    assert.equal("integer", math.type(septum:transaction("{t}", function(tx) tx:del("{t}1") end)))
    assert.is_nil(septum:get("{t}1"))
  end)

  for name, abort in pairs {
    ["returns false"] = function() return false, "no booking" end,
    ["returns nil and a message"] = function() return nil, "no booking" end,
    ["raises an error"] = function() error("no booking", 0) end,
    ["has a child task that raises"] = function() task.spawn(error, "no booking", 0) end,
  } do
    local function find_booking(between_reads)
      return pcall(septum.transaction, septum, "{b}", function(tx)
        local sold <const> = tx:get "{b}sold"
        if between_reads then between_reads = between_reads() end
        local owner <const> = sold or tx:get "{b}held"
        if owner then return owner end
        tx:put("{b}half", 1)
        return abort()
      end)
    end

    it(("are repeated if their function %s after inconsistent reads"):format(name), function()
      assert(septum:commit { { "put", "{b}held", "ann" }, { "del", "{b}sold" } })
      assert.same({ true, "ann" }, { find_booking(function()
        assert(septum:commit { { "del", "{b}held" }, { "put", "{b}sold", "ann" } })
      end) })
      assert(septum:del "{b}sold")
      local ok <const>, result <const>, message <const> = find_booking()
      assert.equal("no booking", ok and message or result)
      assert.is_nil(septum:get "{b}half")
    end)

    it(("report a failed read if their function then %s"):format(name), function()
      assert(septum:put("{b}fenced", 1, { fence = "door:2" }))
      local ok <const>, result <const>, message <const> = pcall(septum.transaction, septum, "{b}", function(tx)
        if tx:get "{b}held" == nil then return abort() end
      end, { fence = "door:1" })
      assert.matches(select(2, septum:get("{b}held", { fence = "door:1" })), ok and message or result, 1, true)
    end)
  end

  it("can abort after they have read keys of several shards, or too many keys for a commit", function()
    assert.same({ false, "enough" }, { septum:transaction("{m}", function(tx)
      for i = 1, 20 do tx:get("spread" .. i) end
      return false, "enough"
    end) })
    assert.is_false(septum:transaction("{m}", function(tx)
      for i = 1, 1100 do tx:get("{m}" .. i) end
      return false
    end))
  end)

  it("are repeated if a key that they have read is deleted before they abort", function()
    assert(septum:commit { { "put", "{d}a", 1 }, { "put", "{d}b", 1 } })
    assert.is_true(septum:transaction("{d}", function(tx)
      local a <const> = tx:get "{d}a"
      if a then assert(septum:commit { { "del", "{d}a" }, { "del", "{d}b" } }) end
      return a == tx:get "{d}b"
    end))
  end)

  it("include the writes of child tasks", function()
    assert(septum:transaction("{c}", function(tx)
      tx:put("{c}from", 70)
      task.spawn(function()
        task.spawn(function() tx:put("{c}to", (tx:get "{c}to" or 0) + 30) end)
      end)
    end))
    assert.same({ ["{c}from"] = 70, ["{c}to"] = 30 }, (septum:get_many { "{c}from", "{c}to" }))
  end)

  it("let child tasks that read one key at the same time see each other's writes", function()
    assert(septum:transaction("{c}", function(tx)
      local function add() tx:put("{c}sum", (tx:get "{c}sum" or 0) + 1) end
      for _, child in ipairs { task.spawn(add), task.spawn(add), task.spawn(add) } do child:join() end
    end, { timeout = "30s" })) -- With options, each read yields, so the child tasks interleave.
    assert.equal(3, (septum:get "{c}sum"))
  end)

  it("write nothing if a child task fails or the caller is cancelled", function()
    local failed = task.try(septum.transaction, septum, "{c}", function(tx)
      tx:put("{c}half", 1)
      task.spawn(error, "no funds", 0)
    end)
    assert.equal("no funds", failed.error)
    assert.same({ nil, "timed out", "ETIMEDOUT" }, { task.deadline("20ms", septum.transaction, septum, "{c}",
      function(tx)
        tx:put("{c}half", 1)
        task.spawn(task.sleep, "1h")
      end) })
    assert.is_nil(septum:get "{c}half")
  end)

  it("still commit if the caller is cancelled while task.shield() protects them", function()
    task.spawn(function()
      local caller = assert(task.current())
      task.shield(septum.transaction, septum, "{c}", function(tx)
        task.spawn(function() tx:put("{c}shielded", (tx:get "{c}shielded" or 0) + 1) end)
        caller:cancel()
        tx:get "{c}other"
      end)
    end):join()
    assert.equal(1, (septum:get "{c}shielded"))
  end)

  it("raise an error when they are used after they have finished", function()
    for _, ending in ipairs { function() end, function() return false end, error } do
      local kept
      pcall(septum.transaction, septum, "{c}", function(tx)
        kept = tx
        return ending()
      end)
      for _, method in ipairs { "get", "put", "del" } do
        local _, message = pcall(function() kept[method](kept, "{c}late", method == "put" and 1 or nil) end)
        assert.matches("commit_spec.lua:%d+: cannot .* '{c}late': the transaction has already finished", message)
      end
    end
  end)

  it("return from tx:get the table as it was at tx:put, even if the caller has modified it since", function()
    assert.same({ n = 1 }, septum:transaction("{c}", function(tx)
      local cart = { n = 1 }
      tx:put("{c}cart", cart)
      cart.n = 2
      return tx:get "{c}cart"
    end))
  end)

  it("that update() runs return the stored table, without changes that were never stored", function()
    local version = assert(septum:put("cart", { n = 1 }))
    assert.same({ { n = 1 }, version }, { septum:update("cart", function(cart) cart.n = 2 end) })
    local returned = septum:update("cart", function(cart)
      cart.n = 3
      task.spawn(function() cart.n = 4 end)
      return cart
    end)
    assert.same({ { n = 3 }, { n = 3 } }, { returned, (septum:get "cart") })
  end)

  it("raise an error with the item's index if an item of a commit or put_many list is not a table", function()
    assert.error_matches(function() septum:put_many { "a", "b" } end, "put_many: item 1 of the list is a string")
    assert.error_matches(function() septum:commit { "put", "a", 1 } end, "commit: item 1 of the list is a string")
  end)

  it("reject two writes to one key in a commit, and name the key", function()
    local _, message, code = septum:commit { { "incr", "twice", 1 }, { "get", "twice" }, { "incr", "twice", 2 } }
    assert.equal("EINVAL", code)
    assert.matches("more than one operation writes the key 'twice'", message)
  end)

  it("use the options of a write as they were at its call", function()
    local stale <const> = assert(septum:put("{o}.a", 1))
    assert(septum:transaction("{o}", function(tx)
      local options <const> = { ttl = 60 }
      tx:put("{o}.a", 2, options)
      options.ttl = 86400
    end))
    assert.is_true(select(3, septum:get "{o}.a") <= 60000)
    assert.equal("ECONFLICT", select(3, septum:transaction("{o}", function(tx)
      local options <const> = { if_version = stale }
      tx:put("{o}.a", 3, options)
      options.if_version = nil
    end)))
  end)

  it("apply keep_ttl to their own earlier write of the key", function()
    assert(septum:put("{t}.deleted", 1, { ttl = 60 }))
    assert(septum:put("{t}.kept", 1, { ttl = 60 }))
    assert(septum:transaction("{t}", function(tx)
      tx:put("{t}.new", 1, { ttl = 60 })
      tx:del "{t}.deleted"
      tx:put("{t}.kept", 1, { keep_ttl = true })
      for _, key in ipairs { "{t}.new", "{t}.deleted", "{t}.kept" } do tx:put(key, 2, { keep_ttl = true }) end
    end))
    local function expires(key) return select(3, septum:get(key)) ~= nil end
    assert.same({ true, false, true }, { expires "{t}.new", expires "{t}.deleted", expires "{t}.kept" })
  end)
end)
