-- A client that connects as soon as `mycorrizal` prints its ready line must find the modules listening.

local helper <const> = require "spec.support.helper"

describe("the ready line", function()
  local folder, node

  before_each(function() folder = helper.new_folder() end)
  after_each(function()
    assert.equal(0, helper.stop_node(node))
    helper.remove(folder)
  end)

  -- Starts a node with a module that runs this code once the node is ready, like the Redis and NATS modules.
  local function start(code)
    helper.write(folder .. "/late.lua", ([[return { name = "late", doc = "Starts late.", start = function(node)
      assert(node:ready "1h")
      %s
      return { stop = function() end }
    end }]]):format(code))
    helper.write(folder .. "/node.lua", ("return { modules = { %q } }"):format(folder .. "/late.lua"))
    node = helper.start_node(folder, "--config", folder .. "/node.lua")
  end

  it("follows the start of a module that waits for the node", function()
    start(('require("mycorrizal.task").sleep "100ms" assert(io.open(%q, "w")):close()'):format(folder .. "/started"))
    assert(io.open(folder .. "/started")):close()
  end)

  it("is printed even if the start of a module does not end", function()
    start 'require("mycorrizal.task").sleep "1h"'
  end)
end)
