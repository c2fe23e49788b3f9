-- Catches a control node that never offers a first sign-in, because one write failed while the node was starting.

local helper = require "spec.support.helper"

describe("the token for the first sign-in", function()
  it("is issued after a slow disk has recovered", function()
    local folder <const>, node = helper.new_folder(), nil
    finally(function()
      if node then
        node:kill "sigkill"
        node:wait_end()
      end
      helper.remove(folder)
    end)
    local library <const>, delay <const> = folder .. "/slow_sync.so", helper.write(folder .. "/delay", "350")
    local compiler <const> = helper.spawn { "cc", "-shared", "-fPIC", "-o", library, "spec/support/slow_sync.c" }
    assert.equal(0, compiler:wait_end(), compiler.err)
    node = helper.spawn {
      "env", "LD_PRELOAD=" .. library, "SLOW_SYNC_FILE=" .. delay, "ASAN_OPTIONS=verify_asan_link_order=0",
      helper.build .. "/bin/mycorrizal", "run", "--name", "a", "--data", folder .. "/a.myco", "--timeout", "300ms",
      "--config", helper.write(folder .. "/node.lua", 'return { modules = { { "control", listen = "127.0.0.1:0" } } }'),
    }
    -- A paused node can see the result of the write before the timeout, and then issues the token immediately.
    helper.wait_until("the first attempt", 60, function() return node.err:find "the token", node.err end)
    assert(os.remove(delay))
    helper.wait_until("the token", 180, function() return node.err:find "with the token %x+", node.err end)
  end)
end)
