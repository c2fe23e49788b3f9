local session_resources <const> = require "mycorrizal.util.session_resources"

describe("the list of a session's open resources", function()
  it("is complete and ordered while the garbage collector closes unreferenced resources", function()
    local Collectable <const> = { __gc = session_resources.untrack }
    local owner <const>, kept <const> = session_resources.new_owner "test", {}
    local function open() return session_resources.track(setmetatable({}, Collectable)) end
    for round = 1, 200 do
      kept[round] = session_resources.run_as(owner, open)
      for _ = 1, 200 do session_resources.run_as(owner, open) end
      local found = 0
      for _, object in ipairs(session_resources.list(owner)) do
        if object == kept[found + 1] then found = found + 1 end
      end
      assert.equal(round, found)
    end
  end)
end)
