-- Tests which failures a soak test attributes to stalls of the machine (scripts/bench/soak_verdict.lua). Catches a
-- false failure detection that is excused by a stall that was too short or at another time.

local verdict = dofile("scripts/bench/soak_verdict.lua")

describe("the verdict of a soak test", function()
  local function why(trouble, stalls, lags, held)
    local unexplained = verdict.judge({ trouble }, stalls or {}, lags or {}, held)
    return unexplained == 0 and trouble.why or nil
  end
  local function lost() return { at_ms = 100000, what = "lost" } end
  local function dead() return { at_ms = 100000, what = "dead" } end

  it("does not excuse a lost lease or a dead node if no stall of the machine was recorded", function()
    assert.is_nil(why(lost()))
    assert.is_nil(why(dead()))
  end)

  it("attributes a lost lease to a machine stall only if the stall was long and recent enough", function()
    assert.equal("core 1 stood still for 250 ms from 00:01:39.700",
      why(lost(), { { at_ms = 99700, ms = 250, core = 1 } }))
    assert.is_nil(why(lost(), { { at_ms = 99700, ms = 199, core = 1 } }))
    assert.is_nil(why(lost(), { { at_ms = 99400, ms = 250, core = 1 } }))
    assert.is_nil(why(lost(), { { at_ms = 100001, ms = 250, core = 1 } }))
  end)

  it("attributes a node that was declared dead to a long machine stall shortly before", function()
    assert.is_truthy(why(dead(), { { at_ms = 96000, ms = 900, core = 0 } }))
    assert.is_nil(why(dead(), { { at_ms = 96000, ms = 700, core = 0 } }))
  end)

  it("attributes a dead node to CPU starvation if its event-loop lag exceeded the limit", function()
    assert.equal("the starved node was late by 801 ms", why(dead(), nil, { { at_ms = 104000, max_ms = 801 } }))
    assert.is_nil(why(dead(), nil, { { at_ms = 104000, max_ms = 800 } }))
    assert.is_nil(why(dead(), nil, { { at_ms = 111000, max_ms = 801 } }))
  end)

  it("attributes a lost lease to CPU throttling only if a stall used up that same node's CPU quota", function()
    local held = { who = "n1", percent = 5 }
    local function of(who, charged_ms, at_ms, what)
      local stall = { at_ms = at_ms or 99500, ms = 20, charged_ms = charged_ms, core = 0 }
      return why({ at_ms = 100000, what = what or "lost", who = who }, { stall }, nil, held)
    end
    assert.equal("core 0 stood still for 20 ms from 00:01:39.500; n1 was charged for it, and held back for 400 ms",
      of("n1", 20))
    assert.is_nil(of("n1", 9))
    assert.is_nil(of("n2", 20))
    assert.is_nil(of("n1", 50, nil, "dead"))
    assert.is_nil(of("n1", 20, 99200))
    held.percent = nil -- The node is throttled by signals, so it has no CPU quota.
    assert.is_nil(of("n1", 20))
  end)

  it("reports the event-loop lag of a CPU-starved node even if the failure is unexplained", function()
    local trouble, lags = lost(), { { at_ms = 101000, max_ms = 412 }, { at_ms = 99000, max_ms = 700 } }
    assert.equal(1, verdict.judge({ trouble }, {}, lags))
    assert.equal(412, trouble.lag_ms)
  end)
end)
