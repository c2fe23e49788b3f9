-- Tests backpressure across workflows. Catches workflows that each hold two large batches while all destinations are
-- slow, a workflow that waits although little data is in flight, and a workflow that resumes before its own write has
-- finished.

local crowd <const> = require "mycorrizal.workflow.engine.read_ahead_limit"

local SMALL <const>, LARGE <const> = 32 << 10, 512 << 10

local function new_edge(joined)
  return { in_flight_bytes = 0, await_write = function(self)
    joined[#joined + 1] = self
    return true
  end }
end

describe("a workflow source with a slow destination", function()
  it("keeps reading, unless other destinations have too much data in flight", function()
    local joined, shrunk = {}, 0
    local edges = { new_edge(joined), new_edge(joined), new_edge(joined) }
    local batch = { shrink = function() shrunk = shrunk + 1 end }
    crowd.set_in_flight(edges[1], LARGE)
    crowd.set_in_flight(edges[2], SMALL)
    assert.is_true(crowd.wait_if_over_limit({ edges[1] }, batch))
    assert.same({ 0, {} }, { shrunk, joined })
    crowd.set_in_flight(edges[3], LARGE)
    assert.is_true(crowd.wait_if_over_limit({ edges[1] }, batch))
    assert.same(1, shrunk)
    assert.equal(edges[1], joined[1])
    crowd.set_in_flight(edges[3], 0)
    assert.is_true(crowd.wait_if_over_limit({ edges[1] }, batch))
    assert.same({ 1, 1 }, { shrunk, #joined })
  end)
end)

describe("workflow sources that have a backlog of input", function()
  it("divide the maximum batch size among themselves until their backlog ends", function()
    local one <const>, two <const>, quiet <const> = {}, {}, {}
    assert.equal(LARGE, crowd.next_batch_size(one, LARGE, LARGE))
    assert.equal(LARGE // 2, crowd.next_batch_size(quiet, LARGE, 100))
    assert.equal(LARGE, crowd.next_batch_size(one, LARGE, LARGE))
    assert.equal(LARGE // 2, crowd.next_batch_size(two, LARGE, LARGE))
    assert.equal(LARGE // 2, crowd.next_batch_size(one, LARGE, LARGE))
    assert.equal(2 * SMALL, crowd.next_batch_size(quiet, 3 * SMALL, 100))
    crowd.release_memory(two)
    assert.equal(LARGE, crowd.next_batch_size(one, LARGE, LARGE // 2))
    crowd.release_memory(one)
  end)
end)
