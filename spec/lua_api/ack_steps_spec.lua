-- Tests a consumer whose messages wait for its handler for longer than their ack timeout.

local helper <const> = require "spec.support.helper"
local task <const> = require "mycorrizal.task"

describe("a consumer with the option ack_steps", function()
  it("does not count a message's wait for a handler against its timeout", function()
    local folder <const> = helper.new_folder()
    local _ <close> = setmetatable({}, { __close = function() helper.remove(folder) end })
    local node <close> = helper.open_node(folder)
    local stream <const>, handled_count = assert(node.cytoplasm:stream("stepped", {})), 0
    for i = 1, 30 do assert(stream:publish("step", i)) end
    local _ <close> = assert(stream:consume("g", { ack_steps = { "2s", "1m" } }, function()
      task.sleep "100ms"
      handled_count = handled_count + 1
    end))
    helper.wait_until("all messages", 30, function() return handled_count >= 30 end)
    assert.equal(0, assert(stream:info())[1].groups[1].failures)
  end)

  it("extends a waiting message before its first handler has started", function()
    local folder <const> = helper.new_folder()
    local _ <close> = setmetatable({}, { __close = function() helper.remove(folder) end })
    local node <close> = helper.open_node(folder)
    local stream <const> = assert(node.cytoplasm:stream("stepped", {}))
    local consumer <close> = assert(stream:consume("g", { ack_steps = { "2s" } }, function() end))
    consumer:pause() ---@diagnostic disable-line: invisible
    assert(stream:publish("step", 1))
    task.sleep "3s"
    assert.equal(0, assert(stream:info())[1].groups[1].failures)
  end)
end)
