-- Catches stale live status for the daemons that a user is viewing because other daemons hold all slots, a status
-- report that wakes no waiting task, and a throughput figure that is a second out of date.

local helper = require "spec.support.helper"
local loop = require "mycorrizal.io.loop"
local paces = require "mycorrizal.workflow.engine.throughput"
local task = require "mycorrizal.task"
local watcheds = require "mycorrizal.fleet.live_status"

describe("daemons whose live status is requested", function()
  local MOST <const> = 256
  local fleet, watched, real_now, passed_ms

  before_each(function()
    real_now, passed_ms = loop.now_ms, 0
    loop.now_ms = function() return real_now() + passed_ms end
    fleet = { node = {}, tells = {}, asking = {} }
    function fleet:call_daemon(name, _, on_item)
      self.tells[name], self.asking[task.current()] = on_item, true
      on_item { name = name }
      task.sleep "1h"
    end
    watched = watcheds.for_fleet(fleet)
  end)
  after_each(function()
    for asking in pairs(fleet.asking) do asking:cancel() end
    loop.now_ms = real_now
  end)

  local function names(from, to)
    local found = {}
    for i = from, to do found[#found + 1] = "d" .. i end
    return found
  end
  local function wait_for(name)
    helper.wait_until(name, 10, function() return watched:latest_report(name) ~= nil end)
  end

  it("get a limited number of status streams, which go to the daemons that were requested first", function()
    watched:watch_daemons(names(1, MOST + 40))
    wait_for("d" .. MOST)
    assert.is_nil(watched:latest_report("d" .. MOST + 1))
    passed_ms = 2000 -- The user has scrolled to other daemons.
    local others = names(MOST + 1, MOST + 40)
    helper.wait_until("places", 10, function()
      watched:watch_daemons(others)
      return watched:latest_report(others[1]) and watched:latest_report(others[#others])
    end)
  end)

  it("wake all tasks that wait for status when one daemon sends a report", function()
    watched:watch_daemons { "d1" }
    wait_for "d1"
    local heard, woken = watched.report_count, 0
    for _ = 1, 2 do
      task.start(function()
        watched:wait(heard, 3600000)
        woken = woken + 1
      end)
    end
    fleet.tells.d1 { name = "d1", failed = 1 }
    helper.wait_until("both", 10, function() return woken == 2 end)
    assert.equal(1, watched:latest_report("d1").failed)
  end)
end)

describe("the throughput of a workflow step", function()
  it("is measured over the second before it is read", function()
    local real_now, now_ms = loop.now_ms, 5000
    loop.now_ms = function() return now_ms end
    local _ <close> = setmetatable({}, { __close = function() loop.now_ms = real_now end })
    local pace, step = paces.new(), { name = "file", role = "source", sent = 0 }
    local function pass(ms, count)
      now_ms, step.sent = now_ms + ms, step.sent + count
      return pace:update_step_rates { step }
    end
    for _ = 1, 20 do pass(200, 20) end
    assert.equal(100, pass(200, 20))
    for _ = 1, 4 do pass(200, 40) end
    assert.equal(200, pass(200, 40))
    assert.equal(0, pass(1000, 0))
    step.sent = 0 -- The counter restarts with a new run.
    assert.equal(50, pass(1000, 50))
    assert.is_true(#pace:last_minute "file" <= 8)
  end)
end)
