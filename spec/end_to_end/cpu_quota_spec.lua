-- Runs three nodes under full load, each with a CPU quota of 0.2 cores. Would catch: leases that are lost and requests
-- that fail after the nodes have measured the throttling pauses, and timeouts that remain long after the quota is
-- lifted.

local helper = require "spec.support.helper"
local lab_module = require "spec.support.lab"
local task = require "mycorrizal.task"

local ADAPT_S <const>, MEASURE_S <const> = 8, 15

-- The load script, which runs inside a node. Each writer also uses CPU time on the event loop, like a busy application.
local LOAD <const> = [[
local stream, writers, counts, is_over = assert(cytoplasm:stream "events"), {}, { succeeded = 0, failed = 0 }, false
local function count(result, message)
  local outcome = result and "succeeded" or "failed"
  counts[outcome], counts.message = counts[outcome] + 1, not result and message or counts.message
end
for i = 1, 32 do
  writers[i] = task.spawn(function()
    while not is_over do
      count(mycel.things:put("key" .. i, ("x"):rep(1000)))
      count(stream:publish("events", i))
      for _ = 1, 100000 do end
    end
  end)
end
task.sleep "%ds"
is_over = true
for _, writer in ipairs(writers) do writer:join() end
return counts
]]

describe("nodes with a CPU quota of 0.2 cores (scripts/testing/lab)", function()
  local why_not = lab_module.why_not "quota"
  local lab

  local function evaluate(name, ...)
    local run, close = lab:session(name)
    local value = run(...)
    close()
    return value
  end

  local function load(seconds)
    local running, total = {}, { succeeded = 0, failed = 0 }
    for i, name in ipairs(lab.names) do running[i] = task.start(evaluate, name, LOAD, seconds) end
    for _, one in ipairs(running) do
      local counts = assert(one:join())
      total.succeeded, total.failed = total.succeeded + counts.succeeded, total.failed + counts.failed
      total.message = counts.message or total.message
    end
    return total
  end

  local function leases_lost()
    local lost = 0
    for _, name in ipairs(lab.names) do lost = lost + select(2, lab:log(name):gsub("event=lease%.lost", "")) end
    return lost
  end

  local function lease_ms() return assert(lab:ask("n1", "lease")).lease_ms end

  teardown(function()
    if lab then lab:down() end
  end)

  it("lengthen their leases (failure timeouts) so that no request fails, "
    .. "and shorten them when the quota is lifted", function()
    if why_not then return pending(why_not) end
    lab = lab_module.up(3)
    assert(lab:ask("n1", "septum create", { name = "things" }, { kind = "durable", hyphae = 6, replicas = 2 }))
    evaluate("n1", [[return assert(cytoplasm:stream("events", { partitions = 3 })) ~= nil]])
    lab:run("quota", "all", "0.2")
    load(ADAPT_S)
    local lost = leases_lost()
    local counts = load(MEASURE_S)
    assert.equal(0, counts.failed, counts.message)
    assert.is_true(counts.succeeded > 0)
    assert.equal(lost, leases_lost())
    assert.is_true(lease_ms() > 300, "the quota has not extended the lease")

    lab:run("quota", "all", "off")
    helper.wait_until("the lease to return to its minimum", 120, function() return lease_ms() == 300 end)
  end)
end)
