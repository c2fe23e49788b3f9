local loop = require "mycorrizal.io.loop"
local task = require "mycorrizal.task"
local uv = require "luv"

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

  it("is aborted at the first check after its deadline, also in a callback or a coroutine", function()
    local function in_callback(fn) string.gsub("x", ".", fn) end
    local function in_coroutine(fn) coroutine.wrap(fn)() end
    for _, call in ipairs { in_callback, in_coroutine } do
      local iterations = 0
      local guarded <const> = run(function()
        call(function()
          uv.sleep(100)
          for i = 1, math.maxinteger do iterations = i end
        end)
      end)
      assert.not_equal("done", guarded.status)
      assert.is_true(iterations <= 5000, iterations) -- A check is due after 10,000 instructions, 2 per iteration.
    end
  end)

  it("is not aborted in a callback that cannot yield merely because its stack is deep", function()
    local function descend(depth)
      if depth > 0 then return (descend(depth - 1)) end
      uv.sleep(11) -- The time slice ends.
      return string.gsub(("x"):rep(300000), ".", function(c) return c end)
    end
    local guarded <const> = run(function() return descend(50000) end, "60s")
    assert.equal("done", guarded.status, guarded.error)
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
    local function generate()
      while true do
        for _ = 1, 100 do end
        coroutine.yield()
      end
    end
    for _, uses_generator in ipairs { false, true } do
      local pair, suspensions, splits = { 0, 0 }, 0, 0
      local guarded <const> = task.start_guarded(60, function()
        local generator <const> = coroutine.wrap(generate) -- It inherits the hook of this task.
        while suspensions < 30 do
          increment(pair)
          if uses_generator then generator() end
        end
      end)
      while guarded.status == "running" do
        task.yield()
        suspensions, splits = suspensions + 1, splits + pair[1] - pair[2]
      end
      assert.same({ "done", 0 }, { guarded.status, splits })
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
