-- When a workflow counts as stalled, and when a daemon counts as offline.

local loop <const> = require "mycorrizal.io.loop"
local remote_commands <const> = require "mycorrizal.fleet.remote_commands"
local stall_detector <const> = require "mycorrizal.workflow.engine.stall_detector"
local view <const> = require "mycorrizal.fleet.daemon_view"
local waiting_reason <const> = require "mycorrizal.fleet.waiting_reason"

local LIMIT_MS <const> = 15000

describe("a running workflow", function()
  local run
  before_each(function() run = stall_detector.new() end)

  local function state(now_ms)
    local obstacle <const> = run:worst_problem(now_ms, LIMIT_MS)
    return obstacle and (obstacle.is_stalled and "stalled" or "retrying") or "fine"
  end

  it("counts as stalled once a write has been failing for the time limit, and until the write ends", function()
    do
      local call <close> = run:begin_call("out", false, 0)
      call:record_failure("401", 10)
      assert.same({ "retrying", "stalled" }, { state(14999), state(15000) })
      call:record_retry(20000)
      assert.equal("401", run:worst_problem(50000, LIMIT_MS).reason)
    end
    assert.equal("fine", state(50000))
  end)

  it("remains stalled after a restart until the stalled step accepts a record", function()
    run:inherit_stall({ step = "out", reason = "401", since_ms = 1 }, 0)
    local _ <close> = run:begin_call("out", false, 0)
    assert.same({ "stalled", "stalled" }, { state(0), state(2 * LIMIT_MS) })
    run:record_counts("out", 1, 0, 2 * LIMIT_MS)
    assert.equal("fine", state(2 * LIMIT_MS))
  end)

  it("that is idle after a restart no longer counts as stalled, unless a step was rejecting every record", function()
    run:inherit_stall({ step = "out", reason = "401", since_ms = 1 }, 0)
    assert.same({ "stalled", "fine" }, { state(LIMIT_MS - 1), state(LIMIT_MS) })
    run:inherit_stall({ step = "out", reason = "400", since_ms = 1, is_rejecting = true }, 0)
    assert.equal("stalled", state(1e9))
  end)

  it("is stalled when a write hangs, but not when a source has no input", function()
    local _ <close> = run:begin_call("in", true, 0)
    assert.equal("fine", state(1e9))
    local _ <close> = run:begin_call("out", false, 0)
    assert.same({ "fine", "stalled" }, { state(59999), state(60000) })
  end)

  it("is not stalled while a slow write completes parts of its batch", function()
    local call <close> = run:begin_call("out", false, 0)
    for now_ms = 10000, 200000, 10000 do
      call:record_failure("429", now_ms - 5000)
      call:record_retry(now_ms - 1)
      assert.equal("retrying", state(now_ms))
      run:record_progress("out", now_ms)
    end
    assert.equal("fine", state(210000))
  end)

  it("is stalled while a step rejects every record, but not for a few bad records", function()
    run:record_rejection("out", "400")
    run:record_counts("out", 0, 9, 0)
    assert.equal("fine", state(1e6))
    run:record_counts("out", 1, 50, 1e6)
    run:record_counts("out", 1, 60, 2e6)
    assert.same({ "fine", "stalled" }, { state(2e6 + 14999), state(2e6 + 15000) })
    run:record_counts("out", 2, 70, 3e6)
    assert.equal("fine", state(4e6))
  end)

  it("counts as stalled some time after a source's first error, and recovers when the source reconnects", function()
    local call <close> = run:begin_call("in", true, 0)
    call:record_failure("connection lost", 1e6)
    assert.same({ "retrying", "stalled" }, { state(1e6 + 1), state(1e6 + 15000) })
    call:record_retry(1e6 + 20000)
    assert.equal("fine", state(1e6 + 26000))
  end)

  it("remains stalled while each retry of a source times out", function()
    local call <close> = run:begin_call("in", true, 0)
    call:record_failure("timeout", 30000)
    call:record_retry(30000)
    call:record_failure("timeout", 60000)
    call:record_retry(61000)
    assert.equal("stalled", state(90000))
  end)
end)

describe("a daemon whose live status is requested", function()
  local function state(live_age_ms, poll_age_ms)
    local now_ms <const> = loop.wall_ms()
    local watched <const> = { latest_report = function() return {}, now_ms - live_age_ms end }
    local fleet <const> = { node = { live_status = watched } }
    return select(2, view.workflows_and_state(fleet, { name = "d1", seen_ms = now_ms - poll_age_ms }))
  end

  it("counts as connected if either its last poll or its last status report is recent", function()
    assert.same({ "connected", "connected", "away" }, { state(600000, 1000), state(1000, 600000), state(1e6, 1e6) })
  end)
end)

describe("a request to a daemon that is not polling", function()
  it("reports that the daemon is offline only after a minute without contact", function()
    local handler
    local asks <const> = assert(remote_commands.for_node { id = "a1", cytoplasm = {
      subscribe = function(_, _, given) handler = given return {} end, flush = function() end,
      request = function(_, subject, data)
        if subject ~= "_asks.a1.ask" then return nil, "no responders", "ENORESPONDERS" end
        return handler { subject = subject, data = data }
      end,
    } })
    local function refusal(at, silent_ms)
      asks.mailboxes.d1 = { responded_ms = loop.now_ms() - silent_ms }
      return (select(2, asks:run_on_daemon({ name = "d1", at = at, seen_ms = loop.wall_ms() - silent_ms }, {}, error)))
    end
    assert.matches("has not polled for requests", refusal("a1", 8000))
    assert.matches("the control node that it was connected to is unavailable", refusal("b2", 8000))
    for _, at in ipairs { "a1", "b2" } do assert.equal("the daemon d1 is offline", refusal(at, 61000)) end
  end)
end)

describe("a workflow that no node or daemon is running", function()
  it("reports whether it is waiting for a node, for matching labels or for an offline daemon", function()
    local daemons <const> = { { name = "d1", labels = { site = "a" }, seen_ms = 0 } }
    assert.equal("node", (waiting_reason.explain(nil, daemons, 0)))
    assert.matches("with the labels site=b;", select(2, waiting_reason.explain({ site = "b" }, daemons, 0)))
    assert.matches("a connected daemon", select(2, waiting_reason.explain({ site = "a" }, daemons, 0)))
    assert.matches("d1, which is offline", select(2, waiting_reason.explain({ site = "a" }, daemons, 1e6)))
  end)
end)
