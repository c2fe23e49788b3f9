-- Tests the rollout of a new workflow version to daemons. Catches a version that reaches other daemons before the
-- canary has run it, a version with more failures that is not rolled back, and a canary period that ends without any
-- status report.

local declare = require "mycorrizal.node.apply_config"
local policies = require "mycorrizal.policies"
local rollouts = require "mycorrizal.fleet.rollout"

local SOURCE = declare.find_policy("rollout", "one-first")

describe("the rollout of a workflow version", function()
  local now_ms, daemons, rollout, old, new

  local function report(name, version, counts)
    local status = { version = version, state = "running", records = 0, failed = 0 }
    for field, value in pairs(counts or {}) do status[field] = value end
    daemons[name] = { name = name, labels = {}, seen_ms = now_ms, workflows = { orders = status } }
  end

  -- Advances the rollout until nothing changes, and returns its state.
  local function look(options)
    for _ = 1, 10 do
      local after = rollouts.next_state(rollout, {
        publication = new, daemons = daemons, now_ms = now_ms, is_alone = options and options.is_alone or false,
        may_run = function(daemon) return not options or not options.only or daemon.name == options.only end,
        judge = function(world) return assert(policies.ask("rollout", "one-first", SOURCE, world)) end,
      })
      if not after then return rollout.state end
      rollout = after
    end
    error "it does not come to rest"
  end

  local function runs(name) return rollouts.version_for_daemon(new, rollout, name).version end

  before_each(function()
    now_ms, daemons = 1000000, {}
    old = { name = "orders", version = 4, on = { site = "berlin" }, near = true }
    new = { name = "orders", version = 5, on = { site = "berlin" }, near = true }
    for _, name in ipairs { "d1", "d2", "d3" } do report(name, 4, { records = 10000, failed = 10 }) end
    rollout = rollouts.new(old, nil, new, { now_ms = now_ms })
  end)

  it("starts on one canary daemon, and then continues to all daemons", function()
    -- The rollout is stored before the version becomes active.
    assert.equal(4, rollouts.version_for_daemon(old, rollout, "d1").version)
    assert.equal("trying", look())
    assert.same({ 5, 4, 4 }, { runs "d1", runs "d2", runs "d3" })
    report("d1", 5)
    look()
    now_ms = now_ms + 59000
    report("d1", 5, { records = 1000, failed = 1 })
    assert.equal("trying", look())
    now_ms = now_ms + 1000
    report("d1", 5, { records = 1000, failed = 1 })
    assert.equal("spreading", look())
    assert.same({ 5, 5 }, { runs "d2", runs "d3" })
    now_ms = now_ms + 60000
    assert.equal("spreading", look()) -- no daemon has reported on the new version yet
    for name in pairs(daemons) do report(name, 5, { records = 1000, failed = 1 }) end
    assert.equal("done", look())
  end)

  it("is rolled back if its record failure rate rises, "
    .. "and the next rollout starts from the last good version", function()
    look()
    report("d1", 5, { records = 1000, failed = 120 })
    assert.equal("back", look())
    assert.equal("12 % of the records failed, compared with 0.1 % in the previous version", rollout.reason)
    assert.same({ 4, 4 }, { runs "d1", runs "d2" })
    local third = rollouts.new(new, rollout, new, { now_ms = now_ms })
    assert.same({ 6, 4, "d1" }, { third.version, third.before.version, third.by })
  end)

  it("is rolled back if the version fails on another daemon after the canary has passed", function()
    look()
    report("d1", 5)
    look()
    now_ms = now_ms + 60000
    report("d1", 5)
    assert.equal("spreading", look())
    report("d2", 5, { state = "failed" })
    report("d3", 5)
    assert.equal("back", look())
    assert.equal("the new version stopped with an error on 1 of 3 daemons", rollout.reason)
    assert.equal(4, runs "d3")
  end)

  -- Runs the whole canary period, ends it with this status report, and returns the rollout's state.
  local function after_trial(status)
    look()
    report("d1", 5)
    look()
    now_ms = now_ms + 60000
    report("d1", 5, status)
    return look()
  end

  it("waits, and is not rolled back, while the thread of the new version is blocked", function()
    assert.equal("trying", after_trial { state = "stalled", stall = { since_ms = 1 }, records = 5, written = 5 })
  end)

  it("is rolled back if the new version stalls", function()
    assert.equal("back", after_trial { state = "stalled", message = "http-send: 401", records = 5, written = 0 })
    assert.equal("the new version stalled on 1 of 1 daemons: http-send: 401", rollout.reason)
  end)

  for what, status in pairs {
    ["is retrying"] = { is_retrying = true, records = 5, written = 3 },
    ["is paused"] = { state = "paused" },
    ["drops every record"] = { records = 50, written = 0 },
    ["rejects its few records"] = { records = 5, failed = 5, written = 0 },
  } do
    it("does not advance past the canary while the new version " .. what, function()
      for name in pairs(daemons) do report(name, 4, { records = 10000, written = 9990, failed = 10 }) end
      assert.equal("trying", after_trial(status))
      assert.matches("^waiting for the new version to ", rollout.waiting)
      report("d1", 5, { records = 60, written = 10 })
      assert.equal("spreading", look())
      assert.is_nil(rollout.waiting)
    end)
  end

  it("does not advance past the canary if the new version reads nothing but the old one was busy", function()
    report("d1", 4, { records = 100, written = 100, is_busy = true })
    assert.equal("trying", after_trial {})
  end)

  it("does not advance past the canary while both the new and the old version are stalled", function()
    for name in pairs(daemons) do report(name, 4, { state = "stalled", message = "down" }) end
    assert.equal("trying", after_trial { state = "stalled", message = "down" })
  end)

  it("is rolled back if the new version cannot run on the canary", function()
    look()
    report("d1", 4, { refused = { version = 5, message = "there is no connection warehouse" } })
    assert.equal("back", look())
    assert.equal("the daemon d1 cannot run this version: there is no connection warehouse", rollout.reason)
  end)

  it("chooses another canary if the first is offline, unless the first was named explicitly", function()
    look()
    now_ms = now_ms + 60000
    report("d2", 4)
    assert.equal("trying", look())
    assert.same({ 4, 5 }, { runs "d1", runs "d2" })
    rollout = rollouts.retry(rollout, new, { to = "d1", now_ms = now_ms })
    look()
    assert.same({ 5, 4 }, { runs "d1", runs "d2" })
  end)

  it("is complete when the canary has passed, if no other daemon is eligible", function()
    look { only = "d2", is_alone = true }
    assert.equal("d2", rollout.by)
    report("d2", 5)
    look { only = "d2", is_alone = true }
    now_ms = now_ms + 60000
    report("d2", 5)
    assert.equal("done", look { only = "d2", is_alone = true })
  end)

  it("skips the canary with --at-once", function()
    assert.equal("done", rollouts.new(old, nil, new, { at_once = true, now_ms = now_ms }).state)
  end)

  it("uses a canary when the workflow changes between running on one daemon and on every daemon", function()
    for _, near in ipairs { true, false } do
      old.near, new.near = near, not near
      assert.equal("trying", rollouts.new(old, nil, new, { now_ms = now_ms }).state)
    end
  end)

  it("is rolled back if the version moves to daemons with other labels and stalls there", function()
    new.near, new.on = false, { site = "rome" }
    rollout = rollouts.new(old, nil, new, { now_ms = now_ms })
    now_ms = now_ms + 60000
    report("d1", 4)
    assert.same({ "spreading", 5 }, { look { is_alone = true }, runs "d4" })
    report("d4", 5, { state = "stalled", message = "http-send: 401" })
    assert.equal("back", look { is_alone = true })
    assert.equal("spreading", rollouts.retry(rollout, new, { now_ms = now_ms }).state)
  end)
end)
