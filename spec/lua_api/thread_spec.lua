-- Tests a node that runs on its own thread. Results must reach Lua unchanged and on the program's thread, a busy
-- program must not cost the node a lease, and stopping either side must not deadlock.

local helper = require "spec.support.helper"
local myco = require "mycorrizal"
local task = require "mycorrizal.task"
local uv = require "luv"

describe("a node with its own thread", function()
  local folder

  before_each(function() folder = helper.new_folder() end)
  after_each(function() helper.remove(folder) end)

  local function open(options)
    local given = { thread = true }
    for name, value in pairs(options or {}) do given[name] = value end
    return helper.open_node(folder, given)
  end

  it("stores and returns values of every type", function()
    local node <close> = open()
    local septum = assert(node.mycel:septum("values", { kind = "durable", hyphae = 4 }))
    local bytes = {}
    for i = 0, 255 do bytes[#bytes + 1] = string.char(i) end
    local values = {
      text = "Grüße", empty = "", zero = "a\0b", bytes = table.concat(bytes), number = 1 << 62, float = 0.1,
      list = { 1, "two", { three = { 3 } } }, large = ("x"):rep(3 << 20), flag = false,
    }
    for key, value in pairs(values) do assert(septum:put(key, value)) end
    for key, value in pairs(values) do assert.same(value, (septum:get(key))) end
    assert.same({ n = 3 }, table.pack(septum:get("nobody")))
    assert.equal(7, septum:incr("sum", 7))
    local names = {}
    for key in septum:scan() do names[#names + 1] = key end
    assert.equal(10, #names)
    local _, message, code = septum:put("text", "x", { if_absent = true })
    assert.same({ "version does not match", "ECONFLICT" }, { message, code })
  end)

  it("serves messages, watches, streams and elections", function()
    local node <close> = open()
    assert(node.cytoplasm:subscribe("double", function(msg) return msg.data * 2 end))
    assert.equal(42, assert(node.cytoplasm:request("double", 21)))

    local septum = assert(node.mycel:septum("watched", { kind = "cache", hyphae = 2 }))
    local seen = {}
    local watch = assert(septum:watch("", function(event) seen[#seen + 1] = event.key end))
    for i = 1, 500 do assert(septum:put("k" .. i, i)) end
    helper.wait_until("the changes", 20, function() return #seen == 500 end)
    watch:close()

    local stream = assert(node.cytoplasm:stream("orders", { subjects = "orders.*" }))
    for i = 1, 20 do assert(stream:publish("orders.new", { id = i })) end
    local got = {}
    local consumer = assert(stream:consume("billing", function(msg) got[#got + 1] = msg.data.id end))
    helper.wait_until("the messages", 20, function() return #got == 20 end)
    consumer:close()

    local epoch
    local candidacy = assert(node.nodosum:campaign("worker", { on_gained = function(duty) epoch = duty.epoch end }))
    helper.wait_until("the election", 20, function() return epoch end)
    candidacy:resign()
  end)

  it("stays the leader of an election while the host program blocks for longer than the lease", function()
    local node <close> = open { lease = "3s" }
    local heard = {}
    assert(node.nodosum:campaign("worker", {
      on_gained = function(duty) heard[#heard + 1] = duty.epoch end,
      on_lost = function() heard[#heard + 1] = "lost" end,
    }))
    helper.wait_until("the election", 20, function() return heard[1] end)
    uv.sleep(4000) -- Blocks the program's loop, as a long computation does.
    local later
    assert(node.nodosum:campaign("next", { on_gained = function() later = true end }))
    helper.wait_until("what comes after", 20, function() return later end)
    assert.equal(1, #heard)
    for _, leader in ipairs(assert(node.nodosum:leaders())) do
      if leader.subsystem == "worker" then assert.equal(heard[1], leader.epoch) end
    end
  end)

  it("fails the calls in flight when it closes, and leaks no handles", function()
    local before = helper.open_handles()
    local node = open()
    local go_on = {}
    assert(node.cytoplasm:subscribe("slow", function()
      task.await(function(callback)
        go_on[#go_on + 1] = callback
        return true
      end)
    end))
    local asking = {}
    for i = 1, 100 do
      asking[i] = task.spawn(function() return node.cytoplasm:request("slow", i, { timeout = 30 }) end)
    end
    helper.wait_until("the first request", 20, function() return go_on[1] end)
    assert.is_true(node:close())
    for _, one in ipairs(asking) do
      local answer, message = one:join()
      assert.is_nil(answer)
      assert.is_string(message)
    end
    for _, callback in ipairs(go_on) do callback() end
    assert.is_true(node:close())
    assert.is_false(node:is_ready())
    assert.has_error(function() node:inspect("members") end, "the node is closed")
    assert.same({}, helper.new_handles(before))
  end)

  it("keeps the order of large stream messages while the program is busy", function()
    local node <close> = open()
    local stream <const>, ids <const> = assert(node.cytoplasm:stream("large", {})), {}
    for id = 1, 300 do assert(stream:publish("a", { id = id, padding = ("x"):rep(100000) })) end
    local _ <close> = assert(stream:consume("one", { from = "start" }, function(msg)
      ids[#ids + 1] = msg.data.id
      uv.sleep(math.random(0, 12))
    end))
    helper.wait_until("all messages", 60, function() return #ids >= 300 end)
    for i, id in ipairs(ids) do assert.equal(i, id) end
  end)

  for name, source in pairs {
    ["myco.run"] = "myco.run(function() assert(assert(myco.open(options)):ready()) end)",
    ["the interpreter"] = "node = assert(myco.open(options))",
  } do
    it("is closed by " .. name .. " if the program leaves it open", function()
      local header <const> = 'local myco, options = require "mycorrizal", { name = "a", data = arg[1], thread = true } '
      local ran <const> = helper.run_program {
        "env", ("LUA_CPATH=%s/lib/lua/5.4/?.so;;"):format(helper.build), "timeout", "-s", "KILL", "30", "lua5.4",
        helper.write(folder .. "/open.lua", header .. source), folder .. "/a",
      }
      assert.equal(0, ran.status, ran.err)
    end)
  end

  it("rejects expose, loader, write_behind and similar calls, whose callbacks could block the node", function()
    local node <close> = open()
    local septum = assert(node.mycel:septum("pages", { kind = "cache", hyphae = 2 }))
    for what, call in pairs {
      expose = function() return node.hypha:expose("f", print) end,
      call = function() return node.hypha:call("f") end,
      functions = function() return node.hypha:functions() end,
      loader = function() return septum:loader(print) end,
      write_behind = function() return septum:write_behind("search", print) end,
    } do
      local done, message, code = call()
      assert.is_nil(done)
      assert.matches("^" .. what .. " is not supported when the node runs on its own thread", message)
      assert.equal("ENOTSUP", code)
    end
  end)

  it("fails to open with EADDRINUSE if its address is in use", function()
    local first <close> = open()
    local second, message, code = myco.open {
      name = "second", data = folder .. "/second.myco", listen = first.listen, thread = true,
    }
    assert.is_nil(second)
    assert.matches(first.listen:gsub("%.", "%%."), message)
    assert.equal("EADDRINUSE", code)
  end)
end)
