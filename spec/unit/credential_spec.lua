-- Tests the ticket with which a daemon authenticates, on a simulated clock. Catches a daemon that is locked out after a
-- lost response or months offline, a cloned daemon that is undetected because it renewed first, and an expired ticket
-- that still grants access.

local credentials = require "mycorrizal.daemon.credential"

describe("a daemon's authentication ticket", function()
  local DAY <const> = 24 * 3600 * 1000
  local daemon

  -- Presents a ticket on the given day and returns its status. If `fresh` is given, issues it as the next ticket.
  local function show(ticket, day, fresh)
    local state, message, code = credentials.validate_ticket(daemon, ticket, day * DAY)
    if not state then return code, message end
    credentials.mark_presented(daemon, ticket)
    if fresh then credentials.record_issued_ticket(daemon, fresh, day * DAY + credentials.LIFETIME_MS) end
    return state
  end

  before_each(function() daemon = { name = "d1", ticket = "a", ends = { a = credentials.LIFETIME_MS } } end)

  it("stays valid after a renewal until the daemon first uses the new ticket", function()
    assert.equal("good", show("a", 0, "b"))
    assert.equal("good", show("a", 0, "c")) -- The response with ticket b was lost.
    assert.equal("good", show("c", 0))
    assert.equal("EFENCED", show("a", 0))
    assert.equal("EFENCED", show("b", 0))
  end)

  it("expires, and can then still be exchanged for a new one", function()
    assert.equal("good", show("a", 29))
    assert.equal("ended", show("a", 400, "b"))
    assert.equal("ended", show("a", 400, "c"))
    assert.equal("good", show("c", 400))
    assert.equal(430 * DAY, credentials.expires_ms(daemon))
    assert.equal("ended", show("c", 430))
  end)

  it("is due for renewal before it expires, and renewal extends its lifetime", function()
    local renews_ms = credentials.renewal_time_ms(7 * DAY, credentials.LIFETIME_MS)
    assert.equal(27 * DAY, renews_ms)
    assert.equal("good", show("a", 20, "b"))
    assert.equal(50 * DAY, credentials.expires_ms(daemon))
  end)

  it("is rejected after a clone of the daemon has renewed it, and the error mentions the copy", function()
    assert.equal("good", show("a", 20, "b")) -- The daemon and its clone both have ticket a.
    assert.equal("good", show("b", 20))
    local code, message = show("a", 21, "c")
    assert.equal("EFENCED", code)
    assert.matches("another machine is using a copy of this daemon's data directory", message, 1, true)
    assert.equal("EFENCED", show("a", 400, "c"))
  end)

  it("never expires if an earlier release issued it without an expiry time", function()
    daemon = { name = "d1", ticket = "a", next = "b" }
    assert.equal("good", show("b", 9999))
    assert.is_nil(credentials.expires_ms(daemon))
    show("b", 9999, "c")
    assert.equal(10029 * DAY, credentials.expires_ms(daemon))
  end)

  it("is invalid once it is revoked", function()
    daemon.revoked = true
    assert.equal("EDENIED", show("a", 0, "b"))
    daemon = nil
    assert.equal("EDENIED", show("a", 0, "b"))
  end)
end)
