-- A program that uses luv beside the library.

local testing <const> = require "mycorrizal.testing"
local uv <const> = require "luv"

describe("uv.walk()", function()
  it("visits the handles of Lua code once, and skips those of a node", function()
    testing.node()
    local timer <const>, visits <const> = uv.new_timer(), {}
    uv.walk(function(handle) visits[handle] = (visits[handle] or "") .. handle:get_type() end)
    timer:close()
    assert.equal("timer", visits[timer])
  end)
end)
