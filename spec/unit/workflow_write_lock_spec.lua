-- Tests the lock that keeps a delete which a step has made apart from the writes of other branches.

local replica_write_lock <const> = require "mycorrizal.workflow.engine.replica_write_lock"
local task <const> = require "mycorrizal.task"

describe("the writes of several branches to one database", function()
  local step, events
  before_each(function() step, events = { side = { positions = true } }, {} end)

  local function start_write(name, makes_deletes)
    local replica <const> = { is_shared = true, findings = function() return { { makes_deletes = makes_deletes } } end }
    return task.spawn(function()
      local lock <close> = assert(replica_write_lock.request({ step = step, replica = replica }, {}))
      lock:wait()
      events[#events + 1] = "+" .. name
      task.sleep "20ms"
      events[#events + 1] = "-" .. name
    end)
  end

  it("overlap unless a step has made deletes, and start in order", function()
    local writes <const> = { start_write "a", start_write "b", start_write("c", true), start_write "d" }
    for _, write in ipairs(writes) do write:join() end
    assert.matches("^%+a%+b%-[ab]%-[ab]%+c%-c%+d%-d$", table.concat(events))
  end)

  it("continue after a waiting write is cancelled", function()
    local first <const>, cancelled <const> = start_write("a", true), start_write("b", true)
    local last <const> = start_write "c"
    task.yield()
    cancelled:cancel()
    for _, write in ipairs { first, cancelled, last } do write:join() end
    assert.equal("+a-a+c-c", table.concat(events))
  end)
end)
