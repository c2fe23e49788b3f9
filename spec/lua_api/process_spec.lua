local helper = require "spec.support.helper"
local task = require "mycorrizal.task"

local SOURCE = [[
local function add_item(cart, item)
  cart = cart or { items = {}, total = 0 }
  cart.items[#cart.items + 1] = item.name
  cart.total = cart.total + item.price
  return cart, cart.total
end

return {
  kind = "processor",
  doc = "Carts.",
  process = {
    add_item = add_item,
    drop = function() return nil, "dropped" end,
    look = function(value, _, entry) return value, entry.key end,
    set = function(value, change) value[change.key] = change.value return value end,
    double = function(value) return { value, value } end,
    loop = function() while true do end end,
  },
  examples = {
    { given = { name = "add_item", args = { name = "tea", price = 3 } },
      expect = function(answer) return answer.result == 3 and answer.value.items[1] == "tea" end },
  },
}
]]

-- A processor must run atomically on its key, its changes must be stored, and it must not be able to hang the node.
describe("entry processors (server-side Lua functions that update a key)", function()
  local folder, node, septum

  setup(function()
    folder = helper.new_folder()
    node = helper.open_node(folder)
    septum = assert(node.mycel:septum("carts", { kind = "durable", hyphae = 4 }))
    assert(node.nodosum:apply_policy("processor", "carts", SOURCE))
  end)

  teardown(function()
    node:close()
    helper.remove(folder)
  end)

  it("modify a value atomically on the primary replica, so concurrent calls lose no update", function()
    local workers = {}
    for i = 1, 10 do
      workers[i] = task.spawn(function()
        assert(septum:process("u:7", "add_item", { name = "n" .. i, price = i }))
      end)
    end
    for _, worker in ipairs(workers) do worker:join() end
    local cart = septum:get("u:7")
    assert.equal(55, cart.total)
    assert.equal(10, #cart.items)
  end)

  it("delete the key if they return nil, and write nothing if the value is unchanged", function()
    assert(septum:put("u:8", { total = 1 }))
    local _, before = septum:get("u:8")
    assert.equal("u:8", (assert(septum:process("u:8", "look"))))
    assert.equal(before, select(2, septum:get("u:8")))
    assert.equal("dropped", (septum:process("u:8", "drop")))
    assert.is_nil(septum:get("u:8"))
  end)

  it("treat a change from 1 to 1.0 as a write, and do not re-encode an unchanged value", function()
    local unsorted <const> = "\xC1M\x82\xA1b\x01\xA1a\x02"
    assert(septum:put_bytes("u:10", unsorted))
    septum:process("u:10", "set", { key = "b", value = 1 })
    assert.equal(unsorted, (septum:get_bytes "u:10"))
    septum:process("u:10", "set", { key = "b", value = 1.0 })
    assert.equal("float", math.type(septum:get("u:10").b))
  end)

  it("write a new version if and only if a nested value has changed", function()
    local function is_changed(old, new)
      local version <const> = assert(septum:put("u:12", { a = old }))
      septum:process("u:12", "set", { key = "a", value = new })
      return select(2, septum:get "u:12") ~= version
    end
    local values <const> = { 0, 0.0, -0.0, 0 / 0, "0", false, {}, { 1 }, { 1, 2 }, { 2, 1 }, { b = 1 }, { { 1 } } }
    for i, old in ipairs(values) do
      for j, new in ipairs(values) do assert.equal(i ~= j, is_changed(old, new), i .. " to " .. j) end
    end
    assert.is_true(is_changed(1, nil))
    -- These two values have the same hash: myco_hash_mix() of their bits and their Lua type.
    assert.is_true(is_changed(1.5, 3927710267213090446))
  end)

  it("fail if a value or a result has too many elements to convert quickly", function()
    local function process(count, name)
      local members <const> = {}
      for i = 1, count do members["player" .. i] = true end
      assert(septum:put("u:11", members))
      return septum:process("u:11", name)
    end
    assert.equal("u:11", (process(30000, "look")))
    assert.matches("cannot encode the result: .*too many elements", select(2, process(30000, "double")))
    assert.matches("cannot decode .*too many elements", select(2, process(60000, "look")))
  end)

  it("accept a value of many megabytes that has few elements", function()
    local lines <const> = {}
    for i = 1, 5000 do lines[i] = ("x"):rep(1000) end
    assert(septum:put("u:13", lines))
    assert.equal("u:13", (septum:process("u:13", "look")))
  end)

  it("can run as an operation of a transaction", function()
    assert(septum:put("{x}cart", { items = {}, total = 0 }))
    local version = assert(septum:commit {
      { "process", "{x}cart", "add_item", { name = "tea", price = 3 } }, { "put", "{x}last", "tea" },
    })
    assert.same({ { items = { "tea" }, total = 3 }, version }, { septum:get("{x}cart") })
  end)

  it("are aborted if they run too long, and rejected if they are unknown", function()
    local _, message, code = septum:process("u:9", "loop")
    assert.equal("EPOLICY", code)
    assert.is_truthy(message:find("took more than") or message:find("budget"), message)
    _, message, code = septum:process("u:9", "nobody")
    assert.equal("EPOLICY", code)
    assert.matches("unknown processor 'nobody'", message, 1, true)
    assert.is_nil(septum:get("u:9"))
  end)
end)
