-- Tests watches, waits, locks and replies that are in progress in tasks and callbacks when a script reloads or fails.

local helper <const> = require "spec.support.helper"
local task <const> = require "mycorrizal.task"

local script

describe("a reloaded script", function()
  before_each(function() script = require("spec.support.script").new() end)
  after_each(function() script:close() end)

  local WATCH <const> = [[
    node.seen = node.seen or {}
    local keys = assert(node.mycel:septum("keys", { kind = "durable", hyphae = 1 }))
    local function watch()
      repeat task.sleep "2ms" until not node.holds_watch
      local opened = assert(keys:watch("", function(event) table.insert(node.seen, event.key or event.kind) end))
      node.watching = (node.watching or 0) + 1
      return opened
    end
  ]]

  local function check_change_between_runs(body, end_run)
    script:open(WATCH .. body)
    script:await "node.watching == 1"
    script:eval "node.holds_watch = true"
    end_run()
    assert(assert(script.node.mycel:septum "keys"):put("between", ""))
    script:eval "node.holds_watch = false"
    assert.equal("between", script:await "node.seen[1]")
  end

  it("resumes a watch without missing a change after an error in the watch's task has closed it", function()
    check_change_between_runs([[task.spawn(function()
      local _ <close> = watch()
      repeat task.sleep "2ms" until node.holds_watch
      error "out of coffee"
    end)]], function() script:await "node.modules.app.error" end)
  end)

  it("resumes a watch that an election callback opened, without missing a change", function()
    local body <const> = [[node.nodosum:campaign("e", { on_change = function(now) if now.held then watch() end end })]]
    check_change_between_runs(body, function() script:reload(WATCH .. body) end)
  end)

  it("receives the state that stop() returns, even if a task that stop() spawned had to be cancelled", function()
    script:open("", "task.spawn(task.sleep, '1h') return 'kept'")
    script:reload "node.inherited = state"
    assert.equal("kept", script:eval "node.inherited")
  end)

  it("gets a `resync` event on its watch if the old version's handler was cancelled during a change", function()
    script:open [[
      assert(assert(node.mycel:septum("keys", { kind = "durable", hyphae = 1 })):watch("", function()
        node.is_handling = true
        task.sleep "1h"
      end))]]
    script:eval [[
      require("mycorrizal.modules.retire").DRAIN_MS = 20
      require("mycorrizal.util.session_resources").GRACE_MS = 500]]
    local keys <const> = assert(script.node.mycel:septum "keys")
    assert(keys:put("unfinished", ""))
    script:await "node.is_handling"
    script:reload(WATCH .. "watch()")
    script:await "node.seen[1]"
    assert(keys:put("next", ""))
    assert.same({ "resync", "next" }, script:await "node.seen[2] and node.seen")
  end)

  it("delivers the pending messages of two subscriptions to the same subject to the right subscription", function()
    local body <const> = [[
      node.counts = node.counts or { 0, 0 }
      for i = 1, 2 do
        assert(node.cytoplasm:subscribe("bids", function()
          node.counts[i] = node.counts[i] + 1
          while i == 1 and node.modules.app.loads == 1 do task.sleep "1ms" end
        end))
      end]]
    script:open(body)
    script:eval [[require("mycorrizal.modules.retire").DRAIN_MS = 20]]
    for i = 1, 10 do assert(script.node.cytoplasm:publish("bids", i)) end
    script:await "node.counts[2] == 10"
    script:reload(body)
    assert.same({ 10, 10 }, script:await "node.counts[1] + node.counts[2] == 20 and node.counts")
  end)

  it("lets a running handler finish a cache read that is waiting for a read-through loader", function()
    script:open [[
      local prices = assert(assert(node.mycel:septum("prices", { kind = "cache" })):loader(function()
        node.is_loading = true
        while node.modules.app.loads == 1 do task.sleep "1ms" end
        return "42"
      end, { timeout = "20s" }))
      assert(node.cytoplasm:subscribe("price", function() return prices:get "tea" end))]]
    script:eval [[require("mycorrizal.modules.retire").DRAIN_MS = 20]]
    local call <const> = task.spawn(script.ask, script, "price")
    script:await "node.is_loading"
    script:reload ""
    assert.equal("42", (assert(call:join())))
  end)

  for name, wait in pairs {
    timer = [[require("mycorrizal.io.loop").after(500, callback)]],
    ["process #unix_tools"] = [[require("luv").spawn("sleep", { args = { "0.5" } }, callback)]],
  } do
    local work <const> = ([[
      node.is_waiting = true
      task.await(function(callback) return %s end)
      node.has_finished = true]]):format(wait)
    for holder, body in pairs {
      ["stored in the script's state"] = "state = task.start(function() %s end)",
      ["that holds a lock"] = "task.spawn(function() local _ <close> = assert(node.nodosum:lock 'a') %s end)",
    } do
      it(("lets a task %s finish its wait for a %s"):format(holder, name), function()
        script:open(body:format(work), "return state")
        script:await "node.is_waiting"
        script:reload("", "return state")
        assert.is_true(script:await "node.has_finished")
      end)
    end
  end

  it("lets the old version finish its critical section, but not start another in a new child task", function()
    script:open [[
      node.counts = { begun = 0, finished = 0 }
      task.spawn(function()
        while true do
          task.try(function()
            local _ <close> = assert(node.nodosum:lock "account")
            node.counts.begun = node.counts.begun + 1
            repeat task.sleep "1ms" until node.may_finish == node.counts.begun
            node.counts.finished = node.counts.finished + 1
          end)
        end
      end)
      node.first_run = task.current()]]
    script:await "node.counts.begun == 1"
    script:reload ""
    script:eval "node.may_finish = 1"
    script:await "node.first_run.status ~= 'running'"
    assert.same({ begun = 1, finished = 1 }, script:eval "node.counts")
  end)

  it("keeps serving other requests while the reload waits for a request that is never answered", function()
    script:open [[
      node.cytoplasm:subscribe("audited", function(msg) node.last = msg end)
      node.cytoplasm:subscribe("served", function() return true end)]]
    script:eval [[require("mycorrizal.modules.retire").DRAIN_MS = 60000]]
    task.spawn(script.node.cytoplasm.request, script.node.cytoplasm, "audited", "", { timeout = "100ms" })
    script:await "node.last ~= nil"
    script:write ""
    script:await "node.modules.app.run.is_ending"
    task.sleep "20ms"
    assert.is_true((script:ask "served"))
    assert.equal(1, script:eval "node.modules.app.loads")
    script:eval "node.last = nil"
    helper.wait_until("the reload", 30, function() return script:eval "node.modules.app.loads" == 2 end)
  end)

  local CAMPAIGN <const> = [[
    node.steps = node.steps or {}
    table.insert(node.steps, "start")
    local function on_lost()
      task.sleep "400ms" -- This is longer than a reload waits for other handlers.
      table.insert(node.steps, "lost")
    end
    local role = assert(node.nodosum:campaign("role", { on_lost = on_lost }))
    repeat task.sleep "1ms" until role.state.held]]

  local LOCK <const> = [[
    if not node.nodosum:lock("work", { wait = 0 }) then table.insert(node.steps, "locked out") end
  ]]

  it("starts only after on_lost has run for the leadership of the old version", function()
    script:open(CAMPAIGN)
    script:reload(CAMPAIGN)
    assert.same({ "start", "lost", "start" }, script:eval "node.steps")
  end)

  it("starts only after the old version has released its locks, which it holds during on_lost", function()
    local body <const> = LOCK .. CAMPAIGN
    script:open(body)
    script:reload(body)
    assert.same({ "start", "lost", "start" }, script:eval "node.steps")
  end)

  it("starts only after on_change has reported the old version's loss, and its locks are released", function()
    local body <const> = LOCK .. "local has_led " .. CAMPAIGN:gsub(
      "on_lost = on_lost", "on_change = function(now) if has_led then on_lost() end has_led = now.held end")
    script:open(body)
    script:reload(body)
    assert.same({ "start", "lost", "start" }, script:eval "node.steps")
  end)

  it("gets a resync on its lasting watch if start() has opened and closed others before it", function()
    script:open(WATCH .. "watch()")
    script:reload(WATCH .. [[
      assert(keys:put("between", ""))
      for _ = 1, 30 do assert(keys:watch("", function() end)):close() end
      watch()]])
    assert.equal("resync", script:await "node.seen[1]")
  end)

  it("finishes a start() that reopens an added watch until it gets no resync", function()
    script:open(WATCH .. "watch()")
    script:reload(WATCH .. [[
      watch()
      node.rounds = 0
      repeat
        local kind
        local _ <close> = assert(keys:watch("", function(event) kind = kind or event.kind end))
        assert(keys:put("k", ""))
        repeat task.sleep "1ms" until kind
        node.rounds = node.rounds + 1
      until kind ~= "resync" or node.rounds == 50]])
    assert.is_true(script:eval "node.rounds < 50")
  end)

  it("gets no on_lost call for a leadership that stop() releases or returns", function()
    script:open(CAMPAIGN, "role:close()")
    script:reload(CAMPAIGN, "return role")
    script:reload "node.is_held = state.state.held"
    assert.same({ { "start", "start" }, true }, script:eval "{ node.steps, node.is_held }")
  end)

  it("does not get a resync each time if it reopens a watch after each event", function()
    local body <const> = [[
      local septum = assert(node.mycel:septum("reopened", { kind = "durable" }))
      node.resyncs, node.opens = 0, 0
      task.spawn(function()
        while true do
          local watch <close> = assert(septum:watch("", function(event)
            if event.kind == "resync" then node.resyncs = node.resyncs + 1 end
          end))
          node.opens = node.opens + 1
          task.sleep "20ms"
        end
      end)]]
    script:open(body)
    script:await "node.opens > 1"
    script:reload(body)
    script:await "node.opens > 10"
    assert.is_true(script:eval "node.resyncs < 5") -- A watch that a stall keeps open for a second gets one too.
  end)

  -- Each source calls on_value() with the values that send() has sent.
  local SOURCES <const> = {
    watch = [[assert(assert(node.mycel:septum("keys", { kind = "durable", hyphae = 1 })):watch("", function(event)
      on_value(event.value or event.kind)
    end))
    ]],
    subscription = [[assert(node.cytoplasm:subscribe("values", function(msg) on_value(msg.data) end, {
      on_gap = function(missed) on_value("missed " .. missed) end,
    }))
    ]],
  }

  local function send(source, value)
    if source == "watch" then return assert(assert(script.node.mycel:septum "keys"):put("key", value)) end
    assert(script.node.cytoplasm:publish("values", value))
  end

  for source, open in pairs(SOURCES) do
    local body <const> = [[
      node.seen = node.seen or {}
      local function on_value(value)
        node.is_handling = true
        while value == "old" and not node.may_finish do task.sleep "1ms" end
        table.insert(node.seen, value)
      end
    ]] .. open

    local function reload_during_handler(grace_ms)
      script:open(body)
      script:eval(([[require("mycorrizal.modules.retire").DRAIN_MS = 20
        require("mycorrizal.util.session_resources").GRACE_MS = %d]]):format(grace_ms))
      send(source, "old")
      script:await "node.is_handling"
      send(source, "new")
      script:reload(body)
    end

    it(("continues a %s only after the old handler has returned, even after two reloads"):format(source), function()
      reload_during_handler(60000)
      script:reload(body .. " ")
      script:eval "node.may_finish = true"
      assert.same({ "old", "new" }, script:await "node.seen[2] and node.seen")
    end)

    it(("continues a %s after the old handler was cancelled"):format(source), function()
      reload_during_handler(500)
      assert.equal("new", script:await "node.seen[1]")
    end)

    it(("cancels the old handler of a %s that was in its state until stop() closed it"):format(source), function()
      script:open((body:gsub("\n%s*assert", " state = assert", 1)), "return state")
      script:reload("", "state:close()")
      script:eval [[require("mycorrizal.modules.retire").DRAIN_MS = 20
        require("mycorrizal.util.session_resources").GRACE_MS = 500]]
      send(source, "old")
      script:await "node.is_handling"
      send(source, "new")
      script:reload(body)
      assert.equal("new", script:await "node.seen[1]")
    end)
  end

  for source, expected in pairs { watch = "resync", subscription = "missed 2" } do
    it(("reports a gap to each %s whose backlog went to one that the new version has added"):format(source), function()
      local open <const> = SOURCES[source]
      script:open("local on_value = print " .. open)
      script:write(([[
        node.seen, node.is_starting = { {}, {}, {}, {} }, true
        repeat task.sleep "1ms" until node.may_start
        function node.open_source(i)
          local function on_value(value) table.insert(node.seen[i], value) end
          %s
        end
        node.open_source(1)
        repeat task.sleep "1ms" until node.seen[1][2]
        node.open_source(2)
        node.open_source(3)
        task.spawn(function()
          repeat task.sleep "1ms" until node.may_open_late
          node.open_source(4)
          node.has_opened_late = true
        end)]]):format(open))
      script:await "node.is_starting"
      script:eval [[require("mycorrizal.util.session_resources").GRACE_MS = 0]]
      send(source, "a")
      script:eval "node.may_start = true"
      script:await "node.seen[1][1]"
      send(source, "b")
      script:await "node.modules.app.status == 'running' and not node.modules.app.handover"
      script:eval "node.may_open_late = true"
      script:await "node.has_opened_late"
      send(source, "c")
      script:await "for _, seen in ipairs(node.seen) do if seen[#seen] ~= 'c' then return false end end return true"
      assert.same({ { "a", "b", "c" }, { expected, "c" }, { expected, "c" }, { "c" } }, script:eval "node.seen")
    end)
  end

  it("closes a resource that its state reaches only through a class, and logs that", function()
    script:open([[
      local core, Class = require "mycorrizal.core", { method = print }
      local report = core.report
      core.report = function(line) node.reported, core.report = line, report end
      Class.__index, Class.subscription = Class, assert(node.cytoplasm:subscribe("old", function() return true end))]],
      "return setmetatable({}, Class)")
    script:reload ""
    assert.matches("closing .*old.* only through a metatable", script:eval "node.reported")
    assert.is_nil((script:ask "old"))
  end)

  it("does not run the stopped version's tasks while it searches a large class", function()
    script:open([[
      local Class, turns = { method = print }, 0
      for i = 1, 300000 do Class[i] = i end
      task.spawn(function()
        repeat task.yield() until node.is_stopped
        while true do
          turns = turns + 1
          node.late_turns = turns
          task.yield()
        end
      end)]],
      "node.is_stopped = true return setmetatable({}, Class)")
    script:reload ""
    assert.is_true(script:eval "(node.late_turns or 0) < 8")
  end)

  for how, state in pairs {
    ["inherited fields"] = "setmetatable({}, { __index = setmetatable({}, { __index = { kept = kept } }) })",
    ["a field named belongs_to"] = "{ belongs_to = kept }",
    ["a row with the field names of a task"] = "{ { belongs_to = 'acme', co = 'DE', waiter = kept } }",
    ["a strict object"] = "setmetatable({ kept, belongs_to = false }, { __index = function() error 'no field' end })",
  } do
    it("keeps a resource open that its state reaches through " .. how, function()
      script:open([[local kept = assert(node.cytoplasm:subscribe("kept", function() return true end))]],
        "return " .. state)
      script:write "node.has_state = state ~= nil"
      assert.is_true(script:await "node.modules.app.error or node.has_state")
      assert.is_true((script:ask "kept"))
    end)
  end
end)
