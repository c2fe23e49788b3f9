-- Checks that the history checker of scripts/diskless-chaos finds each kind of injected violation.

local model <const> = dofile "scripts/diskless-chaos.d/diskless_model.lua"

local function at(ms, value) return { began_ms = ms, ended_ms = ms + 1, value = value } end

-- Returns the first violation in a history, assuming that no key exists at its end.
local function first_violation(history)
  return model.check(setmetatable(history, { __index = function() return {} end }), function() return false end)[1]
end

describe("the history checker for diskless mode", function()
  it("detects split brain from duplicate increments or a counter that decreases", function()
    assert.equal("two increments returned 1", first_violation { increment = { at(0, "1"), at(0, "1") } })
    assert.equal("a read of the counter went back from 2 to 1",
      first_violation { increment = { at(0, "2") }, read = { at(5, "1") } })
  end)

  it("reports a leader epoch that decreases", function()
    assert.equal("the epoch went back from 9 to 8", first_violation { epoch = { at(0, "9"), at(5, "8") } })
  end)

  it("reports a lost write that was acknowledged as stored in the object store, even after a crash", function()
    assert.equal("kept k is lost at level=object",
      first_violation { kept = { at(0, "k") }, crash = { at(5) }, loss = { at(9) } })
  end)

  it("reports a lost message, a lost job, and a stream offset that is assigned twice", function()
    assert.equal("message m is lost at level=object", first_violation { message = { at(0, "m") } })
    assert.equal("job j is lost without a cause or a report", first_violation { job = { at(0, "j") } })
    assert.equal("two appends returned 7", first_violation { offset = { at(0, "a@7"), at(5, "b@7") } })
  end)

  it("reports a node that discards its data when only the object store is down", function()
    assert.matches("i1 discarded", first_violation { reset = { at(0, "i1") }, outage = { at(0) } })
  end)

  it("accepts a lost write only if it was shortly before a crash and the loss was reported", function()
    assert.is_nil(first_violation { plain = { at(0, "k") }, crash = { at(5) }, loss = { at(9) } })
    assert.is_string(first_violation { plain = { at(0, "k") }, crash = { at(5) } })
    assert.is_string(first_violation { plain = { at(0, "k") }, crash = { at(20000) }, loss = { at(30000) } })
  end)
end)
