local helper = require "spec.support.helper"
local loop = require "mycorrizal.io.loop"
local task = require "mycorrizal.task"
local uv = require "luv"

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

describe("a task with a time limit (task.start_guarded)", function()
  local turns -- How often another task has run meanwhile.

  local function run(fn, limit)
    local guarded = task.start_guarded(limit or "60ms", fn)
    guarded.joined, turns = true, 0
    while guarded.status == "running" do
      task.sleep("5ms")
      turns = turns + 1
    end
    return guarded
  end

  it("is preempted, so that other tasks run while it loops", function()
    local guarded = run(function() while turns < 2 do end end, "20s")
    assert.equal("done", guarded.status)
  end)

  it("is aborted at its deadline", function()
    local guarded = run(function() while true do end end)
    assert.equal("cancelled", guarded.status)
    assert.equal("ETIMEDOUT", guarded.cancelled)
  end)

  it("cannot catch its abort with pcall", function()
    local guarded = run(function()
      while true do pcall(function() while true do end end) end
    end)
    assert.not_equal("done", guarded.status)
  end)

  it("cannot evade its deadline inside a sort", function()
    local guarded = run(function()
      while true do table.sort({ 3, 2, 1 }, function() while true do end end) end
    end)
    assert.not_equal("done", guarded.status)
  end)

  it("fails before its deadline if it loops in a callback that cannot yield", function()
    local guarded = run(function() table.sort({ 2, 1 }, function() while true do end end) end, "60s")
    assert.equal("failed", guarded.status)
  end)

  it("is not aborted by a long garbage collection in a callback that cannot yield", function()
    local heap <const> = {} -- luacheck: ignore 241
    -- A large heap makes each collection one slow step, instead of thousands of fast steps.
    for i = 1, 200000 do heap[i] = {} end
    local guarded = run(function()
      string.gsub("x", ".", function()
        local started = os.clock()
        repeat collectgarbage() until os.clock() - started > 0.5
        for _ = 1, 30000 do end
      end)
    end, "60s")
    assert.equal("done", guarded.status)
  end)

  it("is never suspended inside the scheduler", function()
    local suspensions = 0
    local guarded = task.start_guarded(60, function()
      while suspensions < 20 do task.current() end
    end)
    while guarded.status == "running" do
      task.sleep("1ms")
      local frame = debug.getinfo(guarded.co, 0, "S")
      suspensions = suspensions + 1
      if frame and frame.what ~= "C" then assert.not_matches("mycorrizal/task.lua", frame.source, 1, true) end
    end
  end)

  local function as_library(source) return assert(load(source, "@mycorrizal/example.lua")) end

  it("is not suspended inside a short call of the library", function()
    local increment <const> = as_library [[local pair = ...; pair[1] = pair[1] + 1
      string.gsub("x", ".", function(c) return c end); for _ = 1, 20 do end; pair[2] = pair[2] + 1]]
    local pair, suspensions = { 0, 0 }, 0
    local guarded <const> = task.start_guarded(60, function() while suspensions < 30 do increment(pair) end end)
    while guarded.status == "running" do
      task.yield()
      suspensions = suspensions + 1
      assert.equal(pair[1], pair[2])
    end
  end)

  it("misses no bytes of a stream, wherever it is suspended in the library", function()
    local read_all <const> = as_library [[
      local buffer, instructions, sleep = ...
      local received = ""
      sleep(11)
      for _ = 1, instructions do end
      while #received < 2 do received = received .. buffer:read() end
      return received]]
    for instructions = 14860, 14960 do -- The suspension is due after 15,000 instructions.
      local buffer <const> = require("mycorrizal.util.byte_reader").new()
      buffer:put "a"
      local guarded <const> = task.start_guarded(60, read_all, buffer, instructions, uv.sleep)
      loop.defer(buffer.put, buffer, "b")
      local received <const> = task.deadline(10, guarded.join, guarded)
      guarded:cancel()
      assert.equal("ab", received, instructions)
    end
  end)

  it("is suspended inside a long call of the library, also if most of it runs in callbacks of C", function()
    for _, work in ipairs { "", "string.gsub(('x'):rep(13), '.', function(c) return c end)" } do
      local state <const> = { suspensions = 0 }
      local source <const> = ("local state = ...; while state.suspensions < 5 do %s end"):format(work)
      local guarded <const> = task.start_guarded(60, as_library(source), state)
      guarded.joined = true
      while guarded.status == "running" do
        task.yield()
        state.suspensions = state.suspensions + 1
      end
      assert.equal("done", guarded.status, guarded.error)
    end
  end)

  it("does not break the task scheduler, no matter at which instruction it is aborted", function()
    local instructions = 0
    repeat
      instructions = instructions + 1
      local starter = coroutine.create(task.start)
      debug.sethook(starter, function() error "aborted" end, "", instructions)
      local finished = coroutine.resume(starter, function() end)
      task.sleep("1ms") -- never returns if the ready queue is stuck
    until finished
    assert.is_true(instructions > 20)
  end)

  it("is aborted promptly if it is cancelled while it computes", function()
    local guarded = task.start_guarded(60, function() while true do end end)
    guarded.joined = true
    task.sleep("20ms")
    local start = loop.now_ms()
    guarded:cancel()
    while guarded.status == "running" do task.sleep("1ms") end
    assert.equal("cancelled", guarded.status)
    assert.is_true(loop.now_ms() - start < 1000)
  end)

  it("does not apply its deadline to independent tasks that it starts", function()
    local started
    run(function()
      started = task.start(function()
        task.sleep("300ms")
        local n = 0
        for _ = 1, 1000000 do n = n + 1 end
        return n
      end)
    end)
    assert.equal(1000000, started:join())
  end)

  it("computes the correct result across time slices", function()
    local guarded = run(function()
      local n = 0
      for i = 1, 3000000 do n = n + i % 7 end
      return n
    end, 20)
    assert.equal("done", guarded.status)
    assert.equal(8999997, guarded.results[1])
  end)
end)
