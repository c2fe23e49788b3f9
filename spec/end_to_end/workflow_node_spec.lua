-- A node runs its workflows on separate threads (runners), and stops them gracefully. Would catch: a slow workflow that
-- makes its node lose a lease, records that are lost or duplicated when a node stops, a file changes or another node
-- takes over, and a node that waits forever for a workflow that hangs.

local clusters = require "spec.support.cluster"
local helper = require "spec.support.helper"
local json = require "mycorrizal.json"

describe("a node with workflows", function()
  local folder, last

  before_each(function() folder = helper.new_folder() end)
  after_each(function()
    -- A failed test may have left its node running.
    if last and not last.process.status then last.process:kill("sigkill") end
    last = nil
    helper.remove(folder)
  end)

  local function write(name, text, ...) return helper.write(folder .. "/" .. name, text:format(...)) end

  local function start(more, ...)
    local config = write("node.lua", 'return { workflows = { "%s/orders.lua"%s } }', folder, more or "")
    last = helper.start_node(folder, "--config", config, ...)
    return last
  end

  local function lines_of(name)
    local file <close> = io.open(folder .. "/" .. name, "rb")
    local lines = {}
    for line in (file and file:read("a") or ""):gmatch("[^\n]+") do lines[#lines + 1] = line end
    return lines
  end

  local function append(name, from, to)
    local file <close> = assert(io.open(folder .. "/" .. name, "ab"))
    for id = from, to do file:write(('{"id":%d}\n'):format(id)) end
  end

  -- Checks that each ID appears once, in order.
  local function assert_ids(lines, count)
    assert.equal(count, #lines)
    for id, line in ipairs(lines) do assert.equal(id, json.decode(line).id) end
  end

  local function workflow(node)
    local answer = helper.pulse(node, { "workflow", "list", "--json" })
    return json.decode(answer.out:match("^[^\n]*") or "null") or {}
  end

  local function wait_for(node, state)
    return helper.wait_until("a workflow that is " .. state, 15, function()
      local found = workflow(node)
      found = found[1] or found
      return found.state == state and found
    end)
  end

  local ORDERS <const> = 'return { doc = "%s", { "file", path = "in.jsonl" }, %s { "file", path = "out.jsonl" } }'

  it("stops gracefully, and resumes a workflow after a restart without losing or repeating a record", function()
    write("orders.lua", ORDERS, "first", "")
    append("in.jsonl", 1, 1000)
    local node = start()
    helper.wait_until("the records", 15, function() return #lines_of("out.jsonl") == 1000 end)
    append("in.jsonl", 1001, 1500)
    assert.equal(0, helper.stop_node(node))
    append("in.jsonl", 1501, 2000)
    node = start()
    helper.wait_until("the rest", 15, function() return #lines_of("out.jsonl") >= 2000 end)
    assert.equal(0, helper.stop_node(node))
    assert_ids(lines_of("out.jsonl"), 2000)
  end)

  it("lets pulse show, stop, start and pause a workflow", function()
    write("orders.lua", ORDERS, "Orders of the shop.", "")
    append("in.jsonl", 1, 10)
    local node = start()
    wait_for(node, "running")
    helper.wait_until("the records", 15, function() return #lines_of("out.jsonl") == 10 end)
    local shown = helper.pulse(node, { "workflow", "show", "orders" }).out
    assert.matches("^orders is running\nOrders of the shop%.\n", shown)
    assert.matches("\nsource +file ", shown)

    assert.equal(0, helper.pulse(node, { "workflow", "stop", "orders" }).status)
    wait_for(node, "stopped")
    append("in.jsonl", 11, 20)
    assert.equal(0, helper.pulse(node, { "workflow", "start", "orders" }).status)
    wait_for(node, "running")
    helper.wait_until("the records", 15, function() return #lines_of("out.jsonl") == 20 end)

    assert.matches('workflow%.stopped +workflow orders stopped\n.*workflow%.started +workflow orders started\n',
      helper.pulse(node, { "events", "--kind", "workflow" }).out)

    assert.equal(0, helper.pulse(node, { "workflow", "pause", "orders" }).status)
    wait_for(node, "paused")
    helper.stop_node(node)
    node = start()
    wait_for(node, "paused") -- the workflow is still paused after the restart
    append("in.jsonl", 21, 30)
    helper.pulse(node, { "workflow", "start", "orders" })
    helper.wait_until("the records", 15, function() return #lines_of("out.jsonl") == 30 end)
    assert.matches("info  running\n", helper.pulse(node, { "workflow", "log", "orders" }).out)
    assert.equal(1, helper.pulse(node, { "workflow", "show", "nobody" }).status)
    helper.stop_node(node)
    assert_ids(lines_of("out.jsonl"), 30)
  end)

  it("reports how many records each workflow step has received, sent and failed", function()
    write("orders.lua", [[return {
      { "file", path = "in.jsonl" }, { "filter", where = "id > 10" },
      function(order) if order.id == 20 then error("not this one") end end,
      { "file", name = "out", path = "out.jsonl" },
    }]])
    append("in.jsonl", 1, 100)
    local file <close> = assert(io.open(folder .. "/in.jsonl", "ab"))
    file:write("this is no record\n")
    file:flush()
    local node = start()
    local found = helper.wait_until("the records", 15, function()
      local status = workflow(node)[1]
      return status and status.written == 89 and status.failed == 2 and status
    end)
    local counts = {}
    for i, step in ipairs(found.steps) do counts[i] = { step.name, step.received, step.sent, step.failed } end
    assert.same({
      { "file", 0, 100, 1 }, { "filter", 100, 90, 0 }, { "function", 90, 89, 1 }, { "out", 89, 89, 0 },
    }, counts)
    assert.is_true(found.steps[3].took_ms > 0 and found.steps[4].took_ms > 0)
    local shown = helper.pulse(node, { "workflow", "show", "orders" }).out
    assert.matches("\n +step +in +out +failed +time\nsource +file +%- +100 +1 +%d+%a+\n", shown)
    assert.matches("\ntransform +filter +100 +90 +0 +%d+ms\n", shown)
    helper.stop_node(node)
  end)

  it("reloads a changed workflow file without losing a record, and ignores an invalid version", function()
    write("orders.lua", ORDERS, "first", "")
    append("in.jsonl", 1, 100)
    local node = start()
    helper.wait_until("the records", 15, function() return #lines_of("out.jsonl") == 100 end)
    write("orders.lua", "return { { 'fiel' } }")
    helper.wait_until("the error message", 10, function()
      return helper.pulse(node, { "workflow", "log", "orders" }).out:find("did you mean file?", 1, true)
    end)
    append("in.jsonl", 101, 200)
    helper.wait_until("the old version to continue", 15, function() return #lines_of("out.jsonl") == 200 end)
    write("orders.lua", ORDERS, "second", "function(order) order.version = 2 end,")
    helper.wait_until("the new version", 15, function()
      append("in.jsonl", #lines_of("in.jsonl") + 1, #lines_of("in.jsonl") + 1)
      local lines = lines_of("out.jsonl")
      return #lines > 0 and json.decode(lines[#lines]).version == 2
    end)
    helper.stop_node(node)
    node = start()
    helper.wait_until("all records", 15, function() return #lines_of("out.jsonl") == #lines_of("in.jsonl") end)
    helper.stop_node(node)
    assert_ids(lines_of("out.jsonl"), #lines_of("in.jsonl"))
  end)

  it("runs a scheduled workflow on request, and catches up on several missed runs with a single run", function()
    write("orders.lua", [[return {
      schedule = "0 3 * * *", { "file", path = "in.jsonl" }, { "file", path = "out.jsonl" },
    }]])
    append("in.jsonl", 1, 100)
    local node = start()
    assert.equal("0 3 * * *", wait_for(node, "waiting").message)
    assert.same({}, lines_of("out.jsonl"))
    helper.pulse(node, { "workflow", "start", "orders" })
    helper.wait_until("the records", 15, function() return #lines_of("out.jsonl") == 100 end)
    wait_for(node, "waiting")
    local forgotten = helper.pulse(node, { "-e", [[return mycel:septum("positions"):update("@runs/orders@api-1",
      function(runs) runs[1].due_ms = runs[1].due_ms - 4 * 86400000 return runs end)]] })
    assert.equal("", forgotten.err)
    helper.stop_node(node)
    append("in.jsonl", 101, 200)
    node = start()
    helper.wait_until("the rest", 15, function() return #lines_of("out.jsonl") == 200 end)
    wait_for(node, "waiting")
    assert.equal(2, select(2, helper.pulse(node, { "workflow", "log", "orders" }).out:gsub("info  waiting", "")))
    helper.stop_node(node)
  end)

  it("stays responsive, and can still be stopped, while a workflow is in an infinite loop", function()
    write("orders.lua", "while true do end")
    local node = start(', stop = "500ms"', "--lease", "5s")
    helper.wait_until("the runner to use CPU time", 60, function()
      return tonumber(helper.pulse(node, { "-e", "return require('mycorrizal.io.loop').cpu_ms()" }).out) > 500
    end)
    local events = helper.pulse(node, { "events", "--json" }).out
    assert.is_nil(events:find("lease.lost", 1, true))
    assert.is_nil(events:find("node.slow", 1, true))
    assert.equal(0, helper.stop_node(node))
  end)

  it("does not start if the workflows section of its configuration is invalid", function()
    for declared, why in pairs {
      ['"a/orders.lua", "b/orders.lua"'] = "a/orders.lua and b/orders.lua define workflows with the same name",
      ['"orders.lua", runner = 2'] = "unknown option runner",
      ["runners = 0"] = "runners must be an integer from 1 to 64", ['stop = "soon"'] = "stop: ",
    } do
      local config = write("node.lua", "return { workflows = { %s } }", declared)
      local answer = helper.run { "run", "--name", "n", "--data", folder .. "/n.myco", "--config", config }
      assert.equal(1, answer.status)
      assert.matches("workflows: " .. why, answer.err, 1, true)
    end
  end)
end)

describe("a cluster with a workflow that may run on any node", function()
  local NAMES <const> = { "n1", "n2", "n3" }
  local cluster

  before_each(function()
    cluster = clusters.new(NAMES, { expect = 3 })
    helper.write(cluster.folder .. "/made.lua", [[return {
      { "generate", rate = 300, fields = { id = "number" } }, { "stream", stream = "made" },
    }]])
    local config = helper.write(cluster.folder .. "/node.lua",
      ('return { workflows = { "%s/made.lua" } }'):format(cluster.folder))
    cluster.options.args = { "--config", config, "--lease", "2s" }
  end)
  after_each(function() cluster:close() end)

  local READ <const> = [[
    local stream, at, count, wrong = assert(cytoplasm:stream "made"), 0, 0, nil
    repeat
      local page = assert(stream:read { from = at, count = 1000 })
      for _, msg in ipairs(page) do
        count = count + 1
        if msg.data.id ~= count then wrong = wrong or ("%d at %d"):format(msg.data.id, count) end
      end
      at = page.next
    until #page == 0
    return ("%s, %d"):format(wrong or "all right", count)]]

  -- Returns the number of records, and checks that each appears once, in order.
  local function made(name)
    local answer = cluster:pulse(name, "-e", READ)
    local count = answer.out:match('^"all right, (%d+)"\n$')
    assert.is_string(count, answer.out .. answer.err)
    return tonumber(count)
  end

  -- Waits until the first node in `names` reports the workflow as running, and returns the node that runs it.
  local function runner_of(names)
    return helper.wait_until("a node that runs it", 20, function()
      local list = cluster:ask(names[1], "workflow", "list")
      local found = list and #list == 1 and list[1]
      return found and found.state == "running" and found.written > 0 and found.node
    end)
  end

  local function without(names, name)
    local left = {}
    for _, other in ipairs(names) do left[#left + 1] = other ~= name and other or nil end
    return left
  end

  it("runs it on one node, and delivers each record once if that node is killed or leaves", function()
    cluster:start(NAMES)
    local first = helper.wait_until("all nodes to name the same runner", 60, function() -- The workflow may still move.
      local runner = runner_of(NAMES)
      for _, name in ipairs(NAMES) do
        if runner_of { name } ~= runner then return false end
        local shown = cluster:pulse(name, "workflow", "show", "made").out
        if not shown:find("^made is running\n.*\nnode +" .. runner .. "\n") then return false, shown end
      end
      return runner
    end)
    cluster:stop(first, "sigkill")
    local left = without(NAMES, first)
    local second = runner_of(left)
    local before = made(second)
    cluster:spawn(first)
    cluster:wait_ready(first)
    assert.equal(0, cluster:stop(second))
    local third <const> = runner_of(without(NAMES, second))
    helper.wait_until("more records", 20, function() return made(third) > before end)
  end)
end)
