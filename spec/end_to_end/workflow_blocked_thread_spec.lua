-- Lua code that blocks a workflow's thread. Would catch: a hang without a report, a process that cannot be stopped or
-- loses records then, slow code that is aborted or re-entered, and a false stall.
--
-- The limits of 10 s and 15 s are fixed, so all processes start together. Their code blocks until a test releases it.

local helper = require "spec.support.helper"
local json = require "mycorrizal.json"
local loop = require "mycorrizal.io.loop"
local task = require "mycorrizal.task"
local uv = require "luv"

local RECORD_COUNT <const>, PAUSE_MS <const> = 1000, 17000
local WAIT <const> = 'while not io.open "FOLDER/released" do os.execute "sleep 0.2" end'
local CONNECTOR <const> = [[
local function wait() ]] .. WAIT .. [[ end
local function generate() for _ in coroutine.wrap(function() wait() coroutine.yield(1) end) do end end
return { name = "own", doc = "Runs the code of a test.", destination = {
  options = {}, open = function() return {} end, write = function() %s return true end,
  close = function() %s io.open("FOLDER/closed", "w"):close() end,
} }]]
local OWN_FLOW <const> = [[return { { "file", name = "in", path = "in.jsonl" }, { "own", after = "in" },
  { "file", name = "out", path = "out.jsonl", after = "in" } }]]
local FLOW <const> = 'return { { "file", path = "in.jsonl" },\n%s { "file", path = "%s.jsonl" } }'

describe("a workflow whose thread is blocked", function()
  local root, paused_ms
  local cases <const> = {}

  local function write(case, name, text)
    return helper.write(case.folder .. "/" .. name, (text:gsub("FOLDER", case.folder)))
  end

  local function read(case, name)
    local file <close> = io.open(case.folder .. "/" .. name, "rb")
    return file and file:read("a")
  end

  -- Creates a directory with the input, and the workflow `orders`, whose connector runs this code.
  local function new_case(name, in_write, in_close)
    local case <const>, lines <const> = { folder = root .. "/" .. name }, {}
    for _, path in ipairs { "", "/connectors", "/connectors/own" } do assert(uv.fs_mkdir(case.folder .. path, 448)) end
    for id = 1, RECORD_COUNT do lines[id] = ('{"id":%d}\n'):format(id) end
    write(case, "in.jsonl", table.concat(lines))
    write(case, "connectors/own/init.lua", CONNECTOR:format(in_write or "", in_close or ""))
    write(case, "orders.lua", OWN_FLOW)
    cases[name] = case
    return case
  end

  local function start_node(case, workflows)
    assert(uv.os_setenv("MYCORRIZAL_MODULE_PATH", case.folder))
    local config <const> = write(case, "node.lua", ("return { workflows = { %s } }"):format(workflows))
    case.node = helper.start_node(case.folder, "--config", config)
    case.process, case.log = case.node.process, "api-1.log"
  end

  local function start_standalone(case)
    assert(uv.os_setenv("MYCORRIZAL_MODULE_PATH", case.folder))
    case.log = "run.log"
    case.process = helper.spawn({ helper.build .. "/bin/mycorrizal", "workflow", "run", case.folder .. "/orders.lua",
      "--once" }, { log = case.folder .. "/run.log" })
  end

  local function wait_for_log(case, pattern)
    helper.wait_until(pattern, 40, function() return read(case, case.log):find(pattern), read(case, case.log) end)
  end

  local function wait_for_exit(case) return assert(task.deadline(60, case.process.wait_end, case.process)) end

  local function wait_for_output(case, name, count)
    helper.wait_until("every record once", 60, function()
      local _, found = (read(case, name) or ""):gsub("\n", "")
      return found == count, found
    end)
  end

  local function wait_for_state(case, name, state)
    return helper.wait_until(("%s to be %s"):format(name, state), 40, function()
      local answer <const> = helper.pulse(case.node, { "workflow", "list", "--json" }).out
      for _, status in ipairs(json.decode(answer:match "^[^\n]*") or {}) do
        if status.name == name and status.state == state then return status end
      end
      return nil, answer
    end, "1s")
  end

  local function sleep_until(ms) task.sleep(math.max(0, ms - loop.now_ms()) / 1000) end

  setup(function()
    root = helper.new_folder()
    local endless <const> = new_case("endless", "wait()")
    write(endless, "neighbour.lua", FLOW:format("", "neighbour"))
    write(endless, "loading.lua", 'return { { "file", path = "in.jsonl" }, { "unloadable" } }')
    assert(uv.fs_mkdir(endless.folder .. "/connectors/unloadable", 448))
    write(endless, "connectors/unloadable/init.lua", WAIT)
    start_node(endless, '"FOLDER/orders.lua", "FOLDER/loading.lua", "FOLDER/neighbour.lua", runners = 2, stop = "1s"')
    start_node(new_case("coroutine", "generate()"), '"FOLDER/orders.lua"')
    start_node(new_case("patient", "wait()"), '"FOLDER/orders.lua", stalled_after = "1h"')
    start_node(new_case("close", nil, "wait()"), '"FOLDER/orders.lua", stop = "1h"')
    start_node(new_case "paused", '"FOLDER/orders.lua", stalled_after = "14s"')
    start_standalone(new_case("standalone_coroutine", "generate()"))
    start_standalone(new_case("standalone_close", nil, "wait()"))
    start_standalone(new_case("c_function", 'os.execute "exec >&-; while [ -d FOLDER ]; do sleep 0.2; done"'))
    write(new_case "step", "orders.lua", FLOW:format("function() while true do end end,", "out"))
    start_standalone(cases.step)
    for _, case in ipairs { cases.close, cases.paused } do wait_for_output(case, "out.jsonl", RECORD_COUNT) end
    cases.close.process:kill "sigterm"
    helper.pause(cases.paused.process)
    paused_ms = loop.now_ms()
  end)

  teardown(function()
    for _, case in pairs(cases) do
      if case.process and not case.process.status then
        case.process:kill "sigkill"
        wait_for_exit(case)
      end
    end
    assert(uv.os_unsetenv "MYCORRIZAL_MODULE_PATH")
    helper.remove(root)
  end)

  it("is stalled like its neighbours, is named by a stop that times out, and then loses no record", function()
    local case <const> = cases.endless
    for name, connector in pairs { orders = "own", neighbour = "own", loading = "unloadable" } do
      assert.matches(connector .. "/init.lua:1. If that code does not", wait_for_state(case, name, "stalled").message)
    end
    wait_for_log(case, "own/init.lua:1: Lua code has blocked the thread of orders, neighbour for 10 s")
    local findings <const> = helper.pulse(case.node, { "doctor" }).out:gsub("%s+", " ")
    assert.matches("the workflow orders is stalled: [^ ]* thread [^;]*init.lua:1[^;]*restart the process", findings)
    assert.equal(0, helper.stop_node(case.node))
    wait_for_log(case, "error [^\n]*the thread of orders, neighbour did not stop within 1s")
    wait_for_log(case, "error [^\n]*the thread of loading did not stop within 1s")
    write(case, "released", "")
    start_node(case, '"FOLDER/orders.lua", "FOLDER/neighbour.lua"')
    for _, name in ipairs { "out.jsonl", "neighbour.jsonl" } do wait_for_output(case, name, RECORD_COUNT) end
  end)

  it("runs again when a slow connector with its own coroutine returns", function()
    local case <const> = cases.coroutine
    assert.matches("own/init.lua:1", wait_for_state(case, "orders", "stalled").message)
    write(case, "released", "")
    wait_for_output(case, "out.jsonl", RECORD_COUNT)
    assert.equal(0, wait_for_state(case, "orders", "running").failed)
  end)

  it("is logged with the line of a loop in the connector's own coroutine under `workflow run`", function()
    wait_for_log(cases.standalone_coroutine, "own/init.lua:1: Lua code has blocked")
  end)

  it("is only logged until stalled_after has passed", function()
    wait_for_log(cases.patient, "own/init.lua:1: Lua code has blocked")
    sleep_until(paused_ms + PAUSE_MS)
    wait_for_state(cases.patient, "orders", "running")
  end)

  for name, what in pairs { close = "a node stops", standalone_close = "`workflow run` ends" } do
    it("finishes a slow close() when " .. what, function()
      local case <const> = cases[name]
      wait_for_log(case, "own/init.lua:1: Lua code has blocked the thread of orders")
      write(case, "released", "")
      assert.equal(0, wait_for_exit(case))
      assert.equal("", read(case, "closed"))
    end)
  end

  it("is not stalled if the whole process was paused", function()
    local case <const> = cases.paused
    sleep_until(paused_ms + PAUSE_MS)
    case.process:kill "sigcont"
    assert(assert(io.open(case.folder .. "/in.jsonl", "ab")):write '{"id":0}\n'):close()
    wait_for_output(case, "out.jsonl", RECORD_COUNT + 1)
    assert.equal(0, helper.stop_node(case.node))
    assert.not_matches("workflow: [^\n]*stalled", read(case, case.log))
    assert.not_matches("has blocked [%a ]*thread", read(case, case.log))
  end)

  for name, report in pairs {
    step = "orders.lua:2: Lua code has blocked the thread of orders", c_function = "its thread [^\n]* in a C function",
  } do
    it(("is logged by `workflow run`, which a second signal ends without losing records (%s)"):format(name), function()
      local case <const> = cases[name]
      wait_for_log(case, report)
      helper.wait_until("the process to end", 60, function()
        return case.process.status or case.process:kill(name == "step" and "sigterm" or "sigint") and nil
      end, "250ms")
      wait_for_log(case, "a second signal ended the workflow orders")
      write(case, "orders.lua", FLOW:format("", "again"))
      start_standalone(case)
      assert.equal(0, wait_for_exit(case))
      wait_for_output(case, "again.jsonl", RECORD_COUNT)
    end)
  end
end)
