-- Tests the API with common Lua idioms, such as gsub callbacks, __pairs and binary strings.

local helper <const> = require "spec.support.helper"
local task <const> = require "mycorrizal.task"

describe("the Lua API", function()
  local folder, node, septum, stream

  setup(function()
    folder = helper.new_folder()
    node = helper.open_node(folder)
    septum = assert(node.mycel:septum("keys", { kind = "durable", hyphae = 1 }))
    stream = assert(node.cytoplasm:stream("events", { subjects = { "stored" } }))
  end)
  teardown(function()
    node:close()
    helper.remove(folder)
  end)

  local function in_gsub(fn)
    local results
    string.gsub("x", ".", function() results = table.pack(pcall(fn)) end)
    return table.unpack(results, 1, results.n)
  end

  it("rejects a blocking call inside a string.gsub callback before the call has any effect", function()
    local lock <close> = assert(node.nodosum:lock "door")
    local subscription <close> = assert(node.cytoplasm:subscribe("plain", function() return "reply" end))
    local offset <const> = assert(stream:publish("stored", "x"))
    local function fail() error "this handler must not run" end
    for _, call in ipairs {
      function() septum:put("effect", "x") end,
      function() septum:watch("", fail) end,
      function() stream:publish("stored", "x") end,
      function() stream:consume("group", fail) end,
      function() lock:release() end,
      function() subscription:drain() end,
      function() node:close() end,
      function() task.deadline(1, fail) end,
      function() task.try(task.spawn, fail):result() end,
    } do
      assert.matches("ordinary_lua_spec.lua:%d+: this call blocks", select(2, in_gsub(call)))
    end
    assert.is_nil((septum:get("effect", {})))
    assert(septum:put("other", "x"))
    assert.equal(offset + 1, (stream:publish("stored", "x")))
    assert.equal("reply", (node.cytoplasm:request("plain", "")))
    assert.is_true(lock.held)
  end)

  it("allows any number of local reads inside a string.gsub callback, where it cannot yield", function()
    assert(septum:put("k", "v"))
    local function get(key) return (septum:get(key)) end
    helper.wait_until("a valid lease, which local reads need", 20, function()
      return septum:get "k" and select(2, pcall(string.gsub, ("k"):rep(500), ".", get)) == ("v"):rep(500)
    end)
  end)

  it("stores the entries of a table with __pairs", function()
    local proxy <const> = setmetatable({}, { __pairs = function() return next, { a = 1, b = { 2 } } end })
    assert(septum:put("proxy", { proxy }))
    assert.same({ { a = 1, b = { 2 } } }, (septum:get "proxy"))
  end)

  it("sends a binary string unchanged, even if it begins with the marker byte of encoded values", function()
    local offset <const> = assert(stream:publish("stored", "\xC1raw"))
    assert.equal("\xC1raw", assert(stream:read { from = offset, bytes = true })[1].data)
    local _ <close> = assert(node.cytoplasm:subscribe("echo", function(msg) return msg.data end))
    assert.equal("\xC1M\1", (node.cytoplasm:request("echo", "\xC1M\1")))
  end)

  it("passes the error of an exposed function to its caller", function()
    local _ <close> = assert(node.hypha:expose("fail", function() error "out of coffee" end))
    assert.matches("^fail: .*out of coffee", select(2, node.hypha:call "fail"))
  end)

  it("makes a leader resign and run again if its on_gained callback fails, and pulse doctor reports it", function()
    local on_error <const>, runs = task.on_error, ""
    local _ <close> = setmetatable({}, { __close = function() rawset(task, "on_error", on_error) end })
    rawset(task, "on_error", function() end)
    local _ <close> = assert(node.nodosum:campaign("reports", { on_gained = function()
      runs = runs .. "gained "
      if runs == "gained " then error "out of coffee" end
    end, on_lost = function() runs = runs .. "lost " end }))
    helper.wait_until("the second run", 20, function() return runs == "gained lost gained " end)
    assert.matches("leader of reports has failed: .*out of coffee", helper.pulse(node, { "doctor" }).out)
  end)
end)
