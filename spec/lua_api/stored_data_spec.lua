local helper = require "spec.support.helper"
local task = require "mycorrizal.task"

local PROCESSORS = [[
return {
  kind = "processor",
  doc = "Looks at values, and extends them.",
  process = {
    look = function(value) return value, true end,
    extend = function(value) return value .. "!" end,
    count = function(value) value.n = value.n + 1 return value end,
  },
  examples = { { given = { name = "look", value = 1 }, expect = { value = 1, result = true } } },
}
]]

-- Values that another program could store, but that Lua would not re-encode to the same bytes.
local FOREIGN = {
  "\xC1zz", "\xC1M", "\xC1M\xCF" .. ("\xFF"):rep(8), "\xC1M\x82\xA1n\x01\xA1z\xC0", "\xC1M\xCA\x3F\x80\0\0",
  "\xC1M\x82\xA1b\x01\xA1a\x02", "\xC1M\xC4\x02\xC1z",
}

-- Tests cases in which data could be lost or altered silently, although every call reports success.
describe("stored data", function()
  local folder, node, septum

  setup(function()
    folder = helper.new_folder()
    node = helper.open_node(folder)
    septum = assert(node.mycel:septum("values", { kind = "durable", hyphae = 1 }))
    assert(node.nodosum:apply_policy("processor", "values", PROCESSORS))
  end)

  teardown(function()
    node:close()
    helper.remove(folder)
  end)

  local function wait_for_log(pattern)
    helper.wait_until(pattern, 10, function()
      for _, line in ipairs(assert(node:inspect("log:0"))) do
        if ("%s %s"):format(line.text, line.fields):find(pattern) then return true end
      end
    end)
  end

  it("does not reach its idle timeout while collection reads, entry processors or transactions use it", function()
    local used = assert(node.mycel:septum("used", { kind = "durable", hyphae = 1, idle = "4s", types = "yes" }))
    assert(used:hash("hash"):put("user", "ann"))
    assert(used:list("list"):push("x"))
    assert(used:set("set"):add { "x" })
    assert(used:sorted("sorted"):put("x", 1))
    for _, key in ipairs { "processed", "committed" } do assert(used:put(key, 1)) end
    task.sleep("1s") -- Access times have a resolution of 1 s. Without the reads, the other keys would expire first.
    assert(used:put("unused", 1))
    local expired = {}
    local _ <close> = assert(used:watch("", function(event)
      if event.kind == "expire" then expired[#expired + 1] = event.key end
    end))
    helper.wait_until("an expiry", 20, function()
      used:hash("hash"):get("user")
      used:list("list"):get(1)
      used:set("set"):has("x")
      used:sorted("sorted"):score("x")
      used:process("processed", "look")
      used:commit { { "get", "committed" } }
      return #expired > 0
    end)
    assert.same({ "unused" }, expired)
    assert.equal(6, used:count())
  end)

  it("keeps its bytes and version if an entry processor returns it unchanged", function()
    for _, bytes in ipairs(FOREIGN) do
      local version = assert(septum:put_bytes("k", bytes))
      assert(septum:process("k", "look"))
      local found, found_version = septum:get_bytes("k")
      assert.same({ bytes, version }, { found, found_version })
    end
  end)

  it("reflects an entry processor's append to a raw string, and its in-place edit of a table", function()
    assert(septum:put_bytes("k", "\xC1zz"))
    septum:process("k", "extend")
    assert.equal("\xC1zz!", (septum:get_bytes("k")))
    assert(septum:put("k", { n = 1 }))
    septum:process("k", "count")
    assert.same({ n = 2 }, (septum:get("k")))
  end)

  it("keeps its exact bytes if update() returns it unchanged", function()
    for _, bytes in ipairs(FOREIGN) do
      assert(septum:put_bytes("k", bytes))
      assert(septum:update("k", function(value) return value end))
      assert.equal(bytes, (septum:get_bytes("k")))
    end
    assert(septum:put_bytes("k", "\xC1zz"))
    assert(septum:update("k", function(value) return value .. "!" end))
    assert.equal("\xC1zz!", (septum:get_bytes("k")))
    assert(septum:update("k", function() return "\xC1M\x01" end))
    assert.equal("\xC1M\x01", (septum:get("k")))
  end)

  it("is the exact concatenation after an append, even if it resembles an encoded Lua value", function()
    for _, parts in ipairs { { "\xC1abc", "d" }, { "\xC1M", "\x01" }, { "", "\xC1M\x01" }, { "\xC1M\x01", "x" } } do
      local whole = parts[1] .. parts[2]
      assert(septum:put("k", parts[1]))
      assert.equal(#whole, (septum:append("k", parts[2])))
      assert.equal(whole, (septum:get("k")))
      assert(septum:put("k", parts[1]))
      assert(septum:commit { { "append", "k", parts[2] } })
      assert.equal(whole, (septum:get("k")))
    end
  end)

  it("is unchanged by a failed append to a value that is not a string", function()
    for _, value in ipairs { { n = 1 }, 7, true } do
      assert(septum:put("k", value))
      local size, message, code = septum:append("k", "x")
      assert.same({ nil, "EINVAL", value }, { size, code, (septum:get("k")) })
      assert.matches("not a string", message)
    end
  end)

  it("cannot get a second write-behind handler with the same name but another key prefix", function()
    local function open(prefix) return septum:write_behind("db", function() end, { prefix = prefix }) end
    local first = assert(open("order:"))
    local second, message, code = open("user:")
    assert.same({ nil, "ECONFLICT" }, { second, code })
    assert.matches("different prefix", message)
    first:close()
    assert(open("user:")):close()
  end)

  it("causes a log message if a write-behind handler is registered again with a narrower key prefix", function()
    local seen = false
    local _ <close> = assert(septum:write_behind("all", function() seen = true end, { every = "10ms" }))
    assert(septum:put("k", 1))
    helper.wait_until("a batch", 10, function() return seen end)
    local _ <close> = assert(septum:write_behind("all", function() end, { prefix = "order:" }))
    wait_for_log("no longer receives all changes.*name=all")
  end)

  it("that a write-behind handler is writing is complete before writer:close() returns", function()
    local state
    local writer = assert(septum:write_behind("slow", function()
      state = "writing"
      task.sleep("100ms")
      state = "written"
    end, { every = "10ms" }))
    assert(septum:put("k", 1))
    helper.wait_until("a batch", 10, function() return state end)
    writer:close()
    assert.equal("written", state)
  end)

  it("of a permanently failed job is replaced by a push with the same unique ID, and this is logged", function()
    local worker = assert(node.jobs:work("pay", nil, function(job) job:fail("card declined", false) end))
    assert(node.jobs:push("pay", "first", { unique = "o1" }))
    helper.wait_until("a dead job", 10, function() return #node.jobs:list("pay", "dead") == 1 end)
    worker:stop()
    assert.same({ "o1", true }, { node.jobs:push("pay", "second", { unique = "o1" }) })
    wait_for_log("replaced a dead job.*queue=pay id=o1 .*card declined")
  end)
end)
