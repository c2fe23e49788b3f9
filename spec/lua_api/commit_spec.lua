local helper = require "spec.support.helper"
local task = require "mycorrizal.task"

-- Catches: half of a transaction; one that commits on what changed meanwhile; keys of several hyphae taken as one.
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

  it("write all keys of a tag with one version", function()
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

  it("do nothing when one condition fails, and say which", function()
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

  it("refuse keys of several hyphae", function()
    local done, message, code = septum:commit { { "put", "a", 1 }, { "put", "b", 1 }, { "put", "c", 1 } }
    assert.is_nil(done)
    assert.equal("EINVAL", code)
    assert.matches("give them the same {tag}", message, 1, true)
  end)

  it("read what is there, in one turn", function()
    assert(septum:commit { { "put", "{r}1", "x" }, { "put", "{r}2", { 2 } } })
    local _, results = septum:commit { { "get", "{r}1" }, { "get", "{r}2" }, { "get", "{r}3" } }
    assert.same({ "x", { 2 } }, results)
  end)

  it("run again until nothing came between", function()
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

  it("give what the body returned, and write nothing after false", function()
    assert.equal("x", septum:transaction("{t}", function(tx) tx:put("{t}1", 1) return "x" end))
    assert.same({ false, "no" }, { septum:transaction("{t}", function(tx)
      tx:put("{t}1", 2)
      return false, "no"
    end) })
    assert.equal(1, (septum:get("{t}1")))
    assert.equal("integer", math.type(septum:transaction("{t}", function(tx) tx:del("{t}1") end)))
    assert.is_nil(septum:get("{t}1"))
  end)
end)
