local session_resources <const> = require "mycorrizal.util.session_resources"
local task <const> = require "mycorrizal.task"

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

describe("an idle resource", function()
  it("does not keep the task that last ran its handler", function()
    local resource <const> = session_resources.track(setmetatable({ working = 0, has_work = true }, {}))
    local workers <const> = setmetatable({}, { __mode = "v" })
    task.serve(resource, function() return resource.has_work end, function()
      workers[1], resource.has_work = task.current(), false
    end)
    while resource.working > 0 do task.yield() end
    task.sleep "1ms"
    collectgarbage()
    assert.is_false(resource.has_work)
    assert.is_nil(workers[1])
  end)
end)
