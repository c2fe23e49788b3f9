-- Lua code in a node cannot hang it or exhaust its memory (runtime/bridge/time_limit.c and lua_memory.c).

local helper <const> = require "spec.support.helper"
local task <const> = require "mycorrizal.task"

local PRELUDE <const> = [[
local task = require "mycorrizal.task"
local function spin() while true do end end
local function closing(fn) return setmetatable({}, { __close = fn }) end
]]

-- A script that runs the payload of each request on the subject "run" as Lua code.
local SCRIPT <const> = [[
return { start = function(node)
  assert(node:ready())
  assert(node.cytoplasm:subscribe("run", function(msg) return assert(load(msg.data, "=handler"))(node) end))
  return { stop = function() end }
end }
]]

local folder, node

local function start(...)
  folder = helper.new_folder()
  node = helper.start_node(folder, "--lease", "30s", "--script", helper.write(folder .. "/app.lua", SCRIPT), ...)
end

local function start_with_module()
  folder = helper.new_folder()
  assert(require("luv").fs_mkdir(folder .. "/app", 493))
  helper.write(folder .. "/app/init.lua", (SCRIPT:gsub("^return {", "%0 name = 'app', doc = 'Runs code.',")))
  local config <const> = helper.write(folder .. "/node.lua", ("return { modules = { %q } }"):format(folder .. "/app"))
  node = helper.start_node(folder, "--lease", "30s", "--config", config)
end

local function stop()
  node.process:kill "sigkill"
  node.process:wait_end()
  helper.remove(folder)
end

local function log() return helper.read(folder .. "/api-1.log") end

local function evaluate(code)
  local ran <const> = helper.pulse(node, { "-e", code })
  return ran.out .. ran.err
end

local function request(code)
  return evaluate(([[
    local reply, message = cytoplasm:request("run", %q, { timeout = "40s" })
    print(reply or message)]]):format(PRELUDE .. code))
end

local function wait_for_script()
  helper.wait_until("the script", 30, function() return request "return 'running'":find "^running" end, "50ms")
end

describe("the time limit on a node's Lua code", function()
  lazy_setup(function()
    start("--lua-time", "400ms")
    wait_for_script()
    evaluate [[
      require("mycorrizal.modules.supervisor").ABORTS_MAX = math.huge
      require("mycorrizal.util.cooldown").COOLDOWN_MS = 1]]
  end)
  lazy_teardown(stop)

  for name, code in pairs {
    ["a plain loop"] = "spin()",
    ["pcall"] = "while true do pcall(spin) end",
    ["a tail call of pcall"] = "return pcall(spin)",
    ["a recursion through pcall"] = "local function again() while true do pcall(again) end end again()",
    ["an xpcall message handler"] = "while true do xpcall(spin, spin) end",
    ["coroutine.resume"] = "while true do coroutine.resume(coroutine.create(spin)) end",
    ["two coroutines that alternate"] =
      "local next = coroutine.wrap(function() while true do coroutine.yield() end end) while true do next() end",
    ["__close in coroutine.wrap"] =
      "while true do pcall(coroutine.wrap(function() local _ <close> = closing(spin) spin() end)) end",
    ["coroutine.close"] = [[
      local co = coroutine.create(function() local _ <close> = closing(spin) coroutine.yield() end)
      coroutine.resume(co) coroutine.close(co) return "survived"]],
    ["finalizers"] = "for _ = 1, 3 do setmetatable({}, { __gc = spin }) end while true do local _ = {} end",
    ["a callback from C"] = "table.sort({ 1, 2 }, spin)",
    ["task.try"] = "while true do task.try(spin) end",
    ["a task whose child is waiting"] = "while true do task.try(function() task.spawn(task.sleep, 60) spin() end) end",
    ["calls of the scheduler"] = "while true do task.current() end",
    ["a loop in the library"] =
      "local t = {} for _ = 1, 60 do t = { t, t } end return require('mycorrizal.json').encode(t)",
  } do
    it("aborts endless code that uses " .. name, function()
      assert.matches("blocked the event loop for too long", request(code))
      assert.matches("^next", request "return 'next'")
    end)
  end

  it("aborts a looping __gc finalizer, but not the code that the finalizer interrupted", function()
    assert.matches("^survived", request [[
      local meta = { __gc = true }
      setmetatable({}, meta)
      local has_run
      meta.__gc = function() has_run = true spin() end
      repeat local _ = {} until has_run
      return "survived"]])
  end)

  it("aborts a looping timer callback and deferred call, and still runs the next deferred call", function()
    assert.matches("^true", evaluate [[
      local timer, done = require("luv").new_timer(), false
      timer:start(0, 0, function() timer:close() while true do end end)
      local loop = require "mycorrizal.io.loop"
      loop.defer(function() while true do end end)
      loop.defer(function() done = true end)
      repeat task.sleep "10ms" until timer:is_closing()
      return done]])
  end)

  it("releases a lock that the aborted code held in a to-be-closed variable", function()
    assert.matches("too long", request [[local lock <close> = assert((...).nodosum:lock "door") spin()]])
    assert.matches("^true", evaluate [[return nodosum:lock("door", { wait = "20s" }) ~= nil]])
  end)

  it("counts each abort of a job handler as a failed attempt, until the job has no retries left", function()
    assert.matches("too long", request [[
      local jobs, attempts = (...).jobs, 0
      local worker <close> = assert(jobs:work("poison", function() attempts = attempts + 1 spin() end))
      assert(jobs:push("poison", "1", { retries = 1, backoff = "1ms" }))
      while not assert(jobs:list("poison", "dead"))[1] do task.sleep "10ms" end
      return attempts == 2 and jobs:list("poison", "dead")[1].note]])
  end)

  it("applies to each handler call separately, and not to the total of consecutive calls", function()
    assert.matches("^finished", request [[
      local cytoplasm, count = (...).cytoplasm, 0
      local _ <close> = assert(cytoplasm:subscribe("slow", function()
        local start = os.clock()
        repeat until os.clock() - start > 0.02
        count = count + 1
      end))
      for _ = 1, 40 do assert(cytoplasm:publish("slow", "1")) end
      assert(task.deadline(20, function() repeat task.sleep "10ms" until count == 40 return true end))
      return "finished"]])
  end)

  it("does not abort tasks that endlessly yield or start tasks, and timers still fire", function()
    assert.matches("^woken", request [[
      local is_done
      local function chain() if not is_done then task.start(chain) end end
      chain()
      task.spawn(function() repeat task.yield() until is_done end)
      task.sleep "50ms"
      is_done = true
      return "woken"]])
  end)

  it("logs a long-running C function without aborting it #unix_tools", function()
    assert.matches("^survived", request [[os.execute "sleep 1.8" for _ = 1, 1000 do end return "survived"]])
    assert.matches("blocking the event loop in a C function", log())
    assert.matches("handler:4: Lua code has blocked the event loop for half a second[^\n]*traceback=", log())
  end)

  it("does not count the time during which the process is stopped with SIGSTOP #unix_tools", function()
    local paused <const>, resumed <const> = folder .. "/paused", folder .. "/resumed"
    local running <const> = task.spawn(request, ([[
      assert(io.open(%q, "w")):close()
      repeat until io.open(%q)
      return "survived"]]):format(paused, resumed))
    helper.wait_until("the handler", 30, function() return io.open(paused) end, "1ms")
    node.process:kill "sigstop"
    task.sleep "1s"
    helper.write(resumed, "")
    node.process:kill "sigcont"
    assert.matches("^survived", running:join())
  end)

  it("does not change the behaviour of pcall, xpcall, coroutines or setmetatable", function()
    local code <const> = [[
      local seen = {}
      local function note(...) for i = 1, select("#", ...) do seen[#seen + 1] = tostring((select(i, ...))) end end
      note(pcall(error, "a")) note(pcall(math.max, 1, 2)) note(pcall(pcall)) note(pcall(xpcall, print))
      note(xpcall(error, string.upper, "b")) note(xpcall(select, error, 2, "c", "d", nil))
      local resume = coroutine.wrap(function(...)
        note(pcall(coroutine.yield, ...)) note(xpcall(function() error(coroutine.yield(), 0) end, string.upper))
        local _ <close> = closing(function(_, raised) error(raised .. "!", 0) end)
        error("e", 0)
      end)
      note(resume(1, 2)) note(resume(3)) note(pcall(resume, "f")) note(pcall(resume))
      note(pcall(coroutine.close, coroutine.running())) note(coroutine.close(coroutine.create(print)))
      note(coroutine.resume((coroutine.running()))) note(pcall(coroutine.resume, 1))
      note(pcall(setmetatable, setmetatable({}, { __metatable = 1 }), { __gc = print })) note(pcall(setmetatable, {}))
      local calls, meta = 0, {}
      meta.__gc = function(object) calls = calls + 1 if calls == 1 then setmetatable(object, meta) end end
      setmetatable(setmetatable({}, meta), meta)
      repeat local _ = ("x"):rep(1000) until calls >= 2
      return table.concat(seen, " ") .. calls]]
    assert.equal(assert(load(PRELUDE .. code, "=handler"))() .. "\n", request(code))
  end)
end)

describe("an endless recursion", function()
  lazy_setup(function()
    start("--lua-time", "1m")
    wait_for_script()
  end)
  lazy_teardown(stop)

  it("raises a stack overflow without losing pending finalizers, and the collector continues afterwards", function()
    assert.matches("^10 finalized after .*stack overflow", request [[
      local function descend() return 1 + descend() end
      local finalized = 0
      collectgarbage()
      for _ = 1, 10 do setmetatable({}, { __gc = function() finalized = finalized + 1 end }) end
      local _, message = pcall(descend)
      task.sleep "1ms"
      for _ = 1, 200 do local _ = finalized < 10 and ("x"):rep(1 << 20) end
      return ("%d finalized after %s"):format(finalized, message)]])
  end)
end)

describe("a script that loops forever", function()
  lazy_setup(function()
    start("--lua-time", "400ms")
    wait_for_script()
  end)
  lazy_teardown(stop)

  local function deploy(source, condition)
    helper.write(folder .. "/app.lua", PRELUDE .. source)
    helper.wait_until(condition, 20, function() return evaluate(condition):find "^true" end, "50ms")
  end

  for place, source in pairs {
    ["while it is loaded"] = "spin()",
    ["in check()"] = "return { check = spin, start = print }",
    ["in start()"] = "return { start = function(node) node.cytoplasm:subscribe('run', print) spin() end }",
    ["in stop()"] = "return { start = function() task.spawn(error, 'too long') return { stop = spin } end }",
    ["in a task"] = "return { start = function() task.spawn(spin) return { stop = print } end }",
  } do
    it(place .. " is reported as failed, and can be replaced by a fixed version", function()
      deploy(source, "(node.modules.app.error or ''):find 'too long' ~= nil")
      deploy(SCRIPT, "node.modules.app.error == nil")
      assert.matches("^next", request "return 'next'")
    end)
  end
end)

describe("a node whose message handlers loop forever", function()
  after_each(stop)

  it("exits on SIGTERM #unix_tools", function()
    start("--lua-time", "400ms")
    wait_for_script()
    task.spawn(evaluate, "for _ = 1, 1000 do cytoplasm:publish('run', 'while true do end') end")
    helper.wait_until("an abort", 30, function() return log():find "too long" end)
    assert.equal(0, helper.stop_node(node))
  end)
end)

describe("the memory of a node's Lua state", function()
  after_each(stop)

  it("is garbage-collected when the process approaches its memory limit", function()
    start("--memory", "128MiB")
    wait_for_script()
    assert.matches("^60", evaluate [[
      collectgarbage "stop"
      local blocks = {}
      for i = 1, 60 do blocks[i] = ("x"):rep(1000000) .. i task.yield() end
      return #blocks]])
    helper.wait_until("the collection", 30, function()
      return tonumber(evaluate "collectgarbage 'count' // 1") < 20000
    end)
  end)

  for kind, start_node in pairs { script = start, module = start_with_module } do
    it(("is freed by restarting a %s whose handler has exhausted it"):format(kind), function()
      start_node()
      wait_for_script()
      -- The library allocates these strings, so the limit is not reached in the script's own code.
      assert.matches("not enough memory", request [[
        leak = {}
        local encode, bytes = require("mycorrizal.util.value").encode, { ("x"):rep(500000) }
        while true do leak[#leak + 1] = encode(bytes) end]])
      helper.wait_until("the restart", 30, function() return request "return leak == nil":find "^true" end, "200ms")
      assert.is_true(tonumber(evaluate "collectgarbage() return collectgarbage 'count' // 1") < 20000)
    end)
  end

  it("is freed by restarting a script whose background task has exhausted it", function()
    start()
    wait_for_script()
    helper.write(folder .. "/app.lua", PRELUDE .. [[
      local leak, is_filling = {}, false
      local function fill()
        repeat task.sleep "10ms" until is_filling
        while true do leak[#leak + 1] = ("x"):rep(500000) end
      end
      return { start = function(node)
        task.spawn(fill)
        assert(node.cytoplasm:subscribe("fill", function() is_filling = true end))
        return { stop = function() end }
      end }]])
    local function await(condition)
      helper.wait_until(condition, 15, function() return evaluate(condition):find "^true" end, "100ms")
    end
    await "node.modules.app.loads == 2 and node.modules.app.status == 'running'"
    evaluate "cytoplasm:publish('fill', '')"
    await "node.modules.app.error and node.modules.app.status == 'running'"
    await "collectgarbage() return collectgarbage 'count' < 20000"
  end)

  it("is sufficient for 40 parallel consumer handlers that each hold a 500 kB message", function()
    start()
    wait_for_script()
    assert.matches("^40", evaluate [[
      local stream, running = assert(cytoplasm:stream("large", { partitions = 1 })), 0
      for _ = 1, 40 do assert(stream:publish("large", ("x"):rep(500000))) end
      assert(stream:consume("group", { parallel = 40 }, function() running = running + 1 task.sleep "1h" end))
      task.deadline(10, function() repeat task.sleep "10ms" until running == 40 end)
      return running]])
  end)

  it("stays bounded while large messages queue up for blocked handlers, and no message is lost", function()
    start()
    wait_for_script()
    local most_mib <const>, handled <const> = evaluate [[
      local is_open, handled, payload = false, 0, ("x"):rep(500000)
      local function handle() repeat task.sleep "10ms" until is_open handled = handled + 1 end
      local stream = assert(cytoplasm:stream("large", { partitions = 1 }))
      assert(cytoplasm:subscribe("wide", handle))
      for _ = 1, 90 do assert(cytoplasm:publish("wide", payload)) assert(stream:publish("large", payload)) end
      assert(stream:consume("group", { from = "start" }, handle))
      local used, before
      repeat
        task.sleep "200ms"
        collectgarbage()
        before, used = used, collectgarbage "count" // 1024
      until used == before
      is_open = true
      task.deadline(20, function() repeat task.sleep "10ms" until handled == 180 end)
      print(("%d %d"):format(used, handled))]]:match "^(%d+) (%d+)"
    assert.equal("180", handled)
    assert.is_true(tonumber(most_mib) < 30, most_mib)
  end)
end)

describe("the memory of a program's Lua state", function()
  it("is too small for the results of many concurrent calls, but each call ends", function()
    folder = helper.new_folder()
    finally(function() helper.remove(folder) end)
    local program <const> = helper.write(folder .. "/reads.lua", [[
      local task, node = require "mycorrizal.task", assert(require("mycorrizal").open { data = ... })
      local stream = assert(node.cytoplasm:stream("large", { partitions = 1 }))
      assert(stream:publish("large", ("x"):rep(1000000)))
      local ballast, calls = {}, {}
      for i = 1, 250 do ballast[i] = ("x"):rep(1000000) end
      for i = 1, 100 do calls[i] = task.spawn(pcall, stream.read, stream, { from = 1, count = 1 }) end
      local failed = 0
      assert(task.deadline(20, function()
        for _, call in ipairs(calls) do failed = failed + (select(2, call:join()) == nil and 1 or 0) end
        return true
      end))
      print(failed > 0 and "all ended" or "none failed")]])
    assert.equal("all ended\n", helper.run { "lua", program, folder .. "/data" }.out)
  end)

  it("is full, and a failed sync of a file is still reported as a failure", function()
    folder = helper.new_folder()
    finally(function() helper.remove(folder) end)
    local program <const> = helper.write(folder .. "/sync.lua", [[
      local file, ballast = require "mycorrizal.io.file", {}
      for i = 1, 258 do ballast[i] = ("x"):rep(1 << 20) end
      print((file.sync(9999)), #ballast)]])
    assert.equal("nil\t258\n", helper.run { "lua", program }.out)
  end)
end)
