-- When a workflow with a schedule runs.

local clock <const> = require "mycorrizal.workflow.supervisor.cron_schedule"
local loop <const> = require "mycorrizal.io.loop"

local HOUR_MS <const> = 3600000

describe("a workflow's clock", function()
  it("knows the next time, where its zone says what time it is", function()
    local noon = os.time { year = 2026, month = 7, day = 1, hour = 12 } * 1000 // HOUR_MS // 24 * HOUR_MS * 24
    assert.equal(noon + 3 * HOUR_MS, clock.next("0 3 * * *", noon))
    assert.equal(noon + 1 * HOUR_MS, clock.next("0 3 * * * Europe/Berlin", noon))
  end)

  it("says what is wrong with a line", function()
    local known, message = clock.check("0 25 * * *")
    assert.is_false(known)
    assert.matches("hour", message)
    assert.is_false((clock.check("0 3 * * * Europe/Nowhere")))
  end)

  it("makes up for a time that was missed at once, and once", function()
    local now = loop.wall_ms() // 1
    local due = clock.wait("0 * * * *", now - 50 * HOUR_MS, function() return false end)
    assert.is_true(due <= now)
    assert.is_nil((clock.wait("0 0 1 1 *", now, function() return true end)), "it is over meanwhile")
  end)
end)
