-- A step whose Lua code does not return. Would catch: a workflow that hangs without a report, that blocks the other
-- workflows of its thread or cannot be stopped, records that are lost when it is ended, and a slow step that is ended.

local fleets = require "spec.support.fleet"
local helper = require "spec.support.helper"
local json = require "mycorrizal.json"
local task = require "mycorrizal.task"
local uv = require "luv"

local RECORD_COUNT <const> = 1000
local CONNECTOR <const> = [[
local function work()
  %s
end
return { name = "own", doc = "Runs the code of a test.", destination = {
  options = {}, open = function() return {} end, write = function() %s return true end, close = function() %s end,
} }]]
local FLOW <const> = 'return { { "file", path = "%s-in.jsonl" },\n%s { "file", path = "%s-out.jsonl" } }'
local OWN_FLOW <const> = [[return { { "file", name = "in", path = "orders-in.jsonl" }, { "own", after = "in" },
  { "file", name = "out", path = "orders-out.jsonl", after = "in" } }]]
local ENDLESS_FUNCTION <const> = "function() while true do end end,"

describe("a workflow step that does not return", function()
  local folder, process

  local function write(name, text, ...) return helper.write(folder .. "/" .. name, text:format(...)) end

  local function read(name)
    local file <close> = io.open(folder .. "/" .. name, "rb")
    return file and file:read("a") or ""
  end

  local function write_connector(code, caller)
    write("connectors/own/init.lua", CONNECTOR, code, caller == "close" and "" or "work()",
      caller == "close" and "work()" or "")
    write("orders.lua", OWN_FLOW)
  end

  before_each(function()
    folder = helper.new_folder()
    assert(uv.fs_mkdir(folder .. "/connectors", 448))
    assert(uv.fs_mkdir(folder .. "/connectors/own", 448))
    assert(uv.os_setenv("MYCORRIZAL_MODULE_PATH", folder))
    local lines = {}
    for id = 1, RECORD_COUNT do lines[id] = ('{"id":%d}\n'):format(id) end
    write("orders-in.jsonl", table.concat(lines))
  end)

  after_each(function()
    if process and not process.status then process:kill "sigkill" end
    assert(uv.os_unsetenv "MYCORRIZAL_MODULE_PATH")
    helper.remove(folder)
  end)

  local function wait_for_lines(name, count)
    helper.wait_until(("%d records in %s"):format(count, name), 40, function()
      return select(2, read(name):gsub("\n", "")) == count
    end, "100ms")
  end

  local function start_node()
    write("other.lua", FLOW, "other", "", "other")
    local node = helper.start_node(folder, "--config",
      write("node.lua", 'return { workflows = { "%s/orders.lua", "%s/other.lua" } }', folder, folder))
    process = node.process
    return node
  end

  local function wait_for_state(node, state)
    return helper.wait_until("a workflow that is " .. state, 30, function()
      local answer = helper.pulse(node, { "workflow", "list", "--json" }).out
      local found = json.decode(answer:match "^[^\n]*") or {}
      found = found[1] or found
      return found.state == state and found, answer
    end, "1s")
  end

  local function assert_reported(node, location)
    assert.matches(location, wait_for_state(node, "stalled").message, 1, true)
    assert.matches(location, read "api-1.log", 1, true)
    local findings = helper.pulse(node, { "doctor" }).out
    assert.matches(location, findings, 1, true)
    assert.matches("If it is in an endless loop", findings:gsub("%s+", " "), 1, true)
    write("other-in.jsonl", '{"id":1}\n')
    wait_for_lines("other-out.jsonl", 1)
  end

  local function run_standalone(...)
    process = helper.spawn({ helper.build .. "/bin/mycorrizal", "workflow", "run", folder .. "/orders.lua",
      "--data", folder .. "/data", ... }, { log = folder .. "/run.log" })
  end

  local function wait_for_exit() return task.deadline(40, function() return process:wait_end() end) end

  it("is reported if it is a connector, and a new version ends it and delivers every record", function()
    write_connector "while true do pcall(require('mycorrizal.text').duration_ms, '1s') end"
    local node = start_node()
    assert_reported(node, "own/init.lua:2:")
    write("orders.lua", FLOW, "orders", "", "new")
    wait_for_lines("new-out.jsonl", RECORD_COUNT)
    wait_for_state(node, "running")
    assert.equal(0, helper.stop_node(node))
  end)

  it("is reported if it is a function, and after a stop the next version delivers every record", function()
    write("orders.lua", FLOW, "orders", ENDLESS_FUNCTION, "orders")
    local node = start_node()
    assert_reported(node, "orders.lua:2:")
    assert.equal(0, helper.pulse(node, { "workflow", "stop", "orders" }).status)
    wait_for_state(node, "stopped")
    assert.equal(0, helper.stop_node(node))
    write("orders.lua", FLOW, "orders", "", "orders")
    node = start_node()
    wait_for_lines("orders-out.jsonl", RECORD_COUNT)
    assert.equal(0, helper.stop_node(node))
  end)

  it("is reported on a daemon, and a published version ends it and delivers every record", function()
    local fleet = fleets.new {}
    finally(function() fleet:close() end)
    fleet:start_daemon("d1", fleet:pulse("daemon", "invite", "--labels", "site=a"):match "%x+", "",
      ('orders = { "file", path = "%s/orders-in.jsonl" }, copy = { "file", path = "%s/orders-out.jsonl" },')
        :format(folder, folder))
    local function publish(step)
      fleet:pulse("workflow", "apply", write("orders.lua", [[return { on = { site = "a" },
        { "file", connection = "orders" }, %s { "file", connection = "copy" } }]], step))
    end
    publish(ENDLESS_FUNCTION)
    helper.wait_until("doctor's finding", 40, function()
      local findings = helper.pulse(fleet.control, { "doctor" }).out
      return findings:find("orders.lua:2:", 1, true), findings
    end, "1s")
    publish ""
    wait_for_lines("orders-out.jsonl", RECORD_COUNT)
  end)

  it("is reported if it blocks its thread in a C function, until that function returns", function()
    write_connector "os.execute 'sleep 20'"
    local node = start_node()
    assert.matches("has not responded", wait_for_state(node, "stalled").message)
    wait_for_lines("orders-out.jsonl", RECORD_COUNT)
    wait_for_state(node, "running")
    assert.equal(0, helper.stop_node(node))
  end)

  it("is logged by `workflow run`, and a signal ends it even in a connector's close()", function()
    write_connector("while true do end", "close")
    run_standalone "--once"
    helper.wait_until("the report", 30, function() return read("run.log"):find("own/init.lua:2:", 1, true) end, "250ms")
    process:kill "sigterm"
    assert.equal(1, wait_for_exit())
  end)

  it("is not ended if it is only slow", function()
    write_connector "local ends = os.time() + 13 while os.time() < ends do end"
    run_standalone "--once"
    assert.equal(0, wait_for_exit(), read "run.log")
    wait_for_lines("orders-out.jsonl", RECORD_COUNT)
  end)
end)
