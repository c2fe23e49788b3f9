-- Tests an ordered consumer that closes while its handler is running.

local helper <const> = require "spec.support.helper"
local task <const> = require "mycorrizal.task"

describe("a consumer group that is ordered by key", function()
  for what, close in pairs {
    consumer = function(consumer) consumer:close() end,
    node = function(_, node) assert(node:close()) end,
  } do
    it("delivers a key's next message only after the running handler of a closed " .. what .. " ends", function()
      local folder <const> = helper.new_folder()
      local _ <close> = setmetatable({}, { __close = function() helper.remove(folder) end })
      local a <close> = helper.open_node(folder, { name = "a", data = folder .. "/a", lease = "5s" })
      local b <close> = helper.open_node(folder, { name = "b", data = folder .. "/b", lease = "5s", join = a.listen })
      local handled <const>, has_begun = {}, false
      local function consume(node, handler)
        return assert(assert(node.cytoplasm:stream("orders", {})):consume("billing", { order = "key" }, handler))
      end
      local slow <const> = consume(b, function(msg)
        has_begun = true
        task.sleep "300ms"
        handled[#handled + 1] = msg.data
      end)
      for version = 1, 2 do assert(assert(a.cytoplasm:stream "orders"):publish("key", version)) end
      helper.wait_until("the first handler", 20, function() return has_begun end)
      local closing <const> = task.spawn(close, slow, b)
      local _ <close> = consume(a, function(msg) handled[#handled + 1] = msg.data end)
      helper.wait_until("both messages", 20, function() return handled[2] end)
      closing:join()
      task.sleep "400ms"
      assert.same({ 1, 2 }, handled)
    end)
  end
end)
