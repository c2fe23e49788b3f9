local helper = require "spec.support.helper"
local loop = require "mycorrizal.io.loop"
local task = require "mycorrizal.task"

describe("a Lua task", function()
  it("returns what its function returned, nils included", function()
    local child = task.spawn(function() return 1, nil, 3 end)
    assert.same({ 1, nil, 3, n = 3 }, table.pack(child:join()))
  end)

  it("raises its error in the task that joins it", function()
    local child = task.spawn(function() error({ mine = true }) end)
    local ok, raised = pcall(child.join, child)
    assert.is_false(ok)
    assert.same({ mine = true }, raised)
  end)

  -- Runs body(cancel_soon) in a task. cancel_soon() cancels it after the caller has ended, and before a joiner resumes.
  local function run_and_cancel(body)
    local parent
    parent = task.start(body, function() loop.defer(parent.cancel, parent) end)
    parent.joined = true
    pcall(parent.join, parent)
    return parent
  end

  it("reports the error of a joined child that failed just before the cancellation", function()
    for _, has_slow_child in ipairs { false, true } do
      local parent <const> = run_and_cancel(function(cancel_soon)
        task.deadline("1h", task.deadline, "1h", function()
          if has_slow_child then task.spawn(task.shield, task.sleep, "5ms") end
          task.yield()
          cancel_soon()
          error("boom", 0)
        end)
      end)
      assert.same({ "failed", "boom" }, { parent.status, parent.error })
    end
  end)

  it("stays cancelled if the cancellation makes a joined child fail", function()
    assert.equal("cancelled", run_and_cancel(function(cancel_soon)
      task.deadline("1h", function()
        cancel_soon()
        error(tostring(select(2, pcall(task.sleep, "1h"))))
      end)
    end).status)
  end)

  it("receives a resource, but no other result, from a child that ended just before the cancellation", function()
    local is_closed, has_continued
    local parent <const> = run_and_cancel(function(cancel_soon)
      local _ <close> = task.try(task.deadline, "1h", task.deadline, "1h", function()
        cancel_soon()
        return setmetatable({}, { __close = function() is_closed = true end })
      end):result()
      task.sleep "1h"
    end)
    run_and_cancel(function(cancel_soon)
      task.deadline("1h", cancel_soon)
      has_continued = true
    end)
    assert.same({ "cancelled", true, nil }, { parent.status, is_closed, has_continued })
  end)

  it("raises an out-of-memory error in the task that joins it", function()
    local large = task.spawn(string.rep, "x", 1 << 30)
    assert.same({ false, "not enough memory" }, { pcall(large.join, large) })
  end)

  it("resumes only after the awaited function has returned, even if the callback runs immediately", function()
    local order = {}
    task.await(function(callback)
      callback(true)
      order[#order + 1] = "started"
      return true
    end)
    order[#order + 1] = "resumed"
    assert.same({ "started", "resumed" }, order)
  end)

  it("does not wait for the callback of an operation that failed to start", function()
    local function start() return nil, "no", "EFULL" end
    assert.same({ nil, "no", "EFULL", n = 3 }, table.pack(task.await(start)))
  end)

  it("uses the first result if an awaited callback is called several times", function()
    local got = task.await(function(callback)
      callback("first")
      callback("second")
      return true
    end)
    assert.equal("first", got)
    task.sleep("1ms")
  end)

  it("ends only after its child tasks have ended", function()
    local ended = false
    local parent = task.spawn(function()
      task.spawn(function()
        task.sleep("5ms")
        ended = true
      end)
    end)
    parent:join()
    assert.is_true(ended)
  end)

  it("cancels its child tasks when it raises an error", function()
    local child
    local parent = task.spawn(function()
      child = task.spawn(task.sleep, "1h")
      task.yield()
      error("boom")
    end)
    assert.is_false(pcall(parent.join, parent))
    assert.equal("cancelled", child.status)
  end)

  it("fails with the error of a child that nobody joined", function()
    local parent = task.spawn(function()
      task.spawn(function() error("of the child", 0) end)
      task.sleep("1h")
    end)
    local ok, raised = pcall(parent.join, parent)
    assert.is_false(ok)
    assert.matches("of the child", tostring(raised))
  end)

  it("closes its to-be-closed variables when it is cancelled", function()
    local closed = false
    local child = task.spawn(function()
      local _ <close> = setmetatable({}, { __close = function() closed = true end })
      task.sleep("1h")
    end)
    task.yield()
    child:cancel()
    assert.same({ nil, "cancelled", "ECANCELED", n = 3 }, table.pack(child:join()))
    assert.is_true(closed)
  end)

  it("does not start if it was already cancelled", function()
    local ran = false
    local child = task.spawn(function() ran = true end)
    child:cancel()
    child:join()
    assert.is_false(ran)
  end)

  it("finishes a task.shield() section before a cancellation takes effect", function()
    local steps = {}
    local child = task.spawn(function()
      task.shield(function()
        task.sleep("5ms")
        steps[#steps + 1] = "shielded"
      end)
      task.sleep("1h")
      steps[#steps + 1] = "never"
    end)
    task.yield()
    child:cancel()
    child:join()
    assert.same({ "shielded" }, steps)
  end)

  it("raises an error if a blocking call is made from a plain coroutine", function()
    local co = coroutine.create(function() task.sleep(0) end)
    local ok, message = coroutine.resume(co)
    assert.is_false(ok)
    assert.matches("must be made inside a task", message)
  end)

  it("without a parent passes its error to task.on_error", function()
    local told
    local before = task.on_error
    task.on_error = function(message) told = message end -- luacheck: ignore 122
    task.start(function() error("lonely") end)
    helper.wait_until("the error", 2, function() return told end)
    task.on_error = before -- luacheck: ignore 122
    assert.matches("lonely", told)
    assert.matches("stack traceback", told)
  end)
end)

describe("a deadline", function()
  it("cancels work that takes too long, and leaves no handle open", function()
    local before = helper.open_handles()
    assert.same({ nil, "timed out", "ETIMEDOUT", n = 3 }, table.pack(task.deadline("5ms", task.sleep, "1h")))
    assert.same({}, helper.new_handles(before))
  end)

  it("fails with ETIMEDOUT if the function has returned but its child task is still running", function()
    assert.same({ nil, "timed out", "ETIMEDOUT" }, { task.deadline("5ms", function()
      task.spawn(function() task.spawn(task.sleep, "1h") end)
      return true
    end) })
  end)

  it("expires if it cancels a child for which only an unrelated task waits", function()
    for _, shielded_wait in ipairs { "1ms", "60ms" } do
      assert.same({ nil, "timed out", "ETIMEDOUT" }, { task.deadline("20ms", function()
        local child <const> = task.spawn(task.sleep, "1h")
        task.start(child.join, child)
        task.shield(task.sleep, shielded_wait)
        return true
      end) })
    end
  end)

  it("returns the result of a function that catches its cancellation while it joins a child", function()
    assert.equal("partial", task.deadline("200ms", function()
      pcall(task.deadline, "1h", task.sleep, "1h")
      return "partial"
    end))
  end)

  it("returns the function's results if it expires when no work is left to cancel", function()
    assert.is_true(task.deadline("1h", function()
      local parent <const> = assert(task.current())
      local helper_task <const> = task.spawn(function()
        pcall(task.sleep, "1h")
        parent:cancel "ETIMEDOUT"
        task.yield()
      end)
      task.yield()
      helper_task:cancel()
      return true
    end))
  end)

  it("returns the results of work that finishes in time", function()
    assert.equal(7, task.deadline(1, function() return 7 end))
  end)
end)
