-- Tests the listings and metrics of queues, schedules and delayed messages, with more items than one shard reply holds.

local helper <const> = require "spec.support.helper"
local task <const> = require "mycorrizal.task"
local testing <const> = require "mycorrizal.testing"

local CONCURRENCY <const> = 100

local function in_parallel(count, action)
  local tasks <const> = {}
  for first = 1, CONCURRENCY do
    tasks[first] = task.spawn(function()
      for i = first, count, CONCURRENCY do assert(action(i)) end
    end)
  end
  for _, one in ipairs(tasks) do one:join() end
end

local function count_distinct(field, ...)
  local seen, count = {}, 0
  for _, list in ipairs { ... } do
    for _, item in ipairs(list) do
      assert.is_nil(seen[item[field]])
      seen[item[field]], count = true, count + 1
    end
  end
  return count
end

describe("the scheduler's listing", function()
  local node

  before_each(function() node = testing.node() end)

  it("of queues includes all of 2,000 queues", function()
    in_parallel(2000, function(i) return node.jobs:limit("tenant" .. i, { rate = 1 }) end)
    assert.equal(2000, count_distinct("queue", assert(node.jobs:queues())))
  end)

  it("of cron schedules includes all 2,501 schedules, and one whose name is a prefix of the rest is found", function()
    in_parallel(2500, function(i) return node.cytoplasm:cron("1" .. i, "@hourly", "tick") end)
    assert(node.cytoplasm:cron("1", "@hourly", "first"))
    assert.equal(2501, count_distinct("id", assert(node.cytoplasm:crons())))
    assert.equal("first", node.cytoplasm:scheduled_subject("1", true))
  end)

  it("of delayed messages returns 10,000 per page, with a cursor for the next page", function()
    in_parallel(10500, function(i) return node.cytoplasm:publish("later", i, { delay = "1h" }) end)
    local first <const>, after <const> = assert(node.cytoplasm:delayed())
    local rest <const>, last <const> = assert(node.cytoplasm:delayed(after))
    assert.same({ 10000, 500 }, { #first, #rest, last })
    assert.equal(10500, count_distinct("id", first, rest))
  end)

  it("of queue metrics counts completed and failed attempts, and excludes delays from the waiting time", function()
    local worker <const> = assert(node.jobs:work("q", function(job) return job.data == "good" or nil, "bad" end))
    for _, data in ipairs { "good", "good", "bad" } do assert(node.jobs:push("q", data, { retries = 2 })) end
    testing.advance(node, "1m")
    worker:close()
    for _, delay in ipairs { "5m", "10m", "1h" } do assert(node.jobs:push("q", "", { delay = delay })) end
    testing.advance(node, "20m")
    assert(node.jobs:push("q", "", { at = 1, priority = 1 }))
    local queue <const> = assert(node:inspect "job_queues")[1]
    assert.near(15 * 60000, queue.wait_ms, 60000)
    queue.wait_ms = nil
    assert.same({ queue = "q", waiting = 4, running = 0, dead = 1, completed = 2, failed = 3 }, queue)
  end)

  it("of queue metrics has at most 200 queues and one total for the rest, and drops unused queues", function()
    in_parallel(300, function(i) return node.jobs:push("q" .. i, "", { unique = "a" }) end)
    local queues <const> = assert(node:inspect "job_queues")
    assert.same({ 201, "*", 100 }, { #queues, queues[201].queue, queues[201].waiting })
    in_parallel(300, function(i) return node.jobs:cancel("q" .. i, "a") end)
    testing.advance(node, "2h")
    assert.same({}, node:inspect "job_queues")
  end)

  it("of dead jobs truncates a long error message at a UTF-8 character boundary", function()
    local _ <close> = assert(node.jobs:work("q", function(job) return nil, job.data .. ("€"):rep(100) end))
    for _, prefix in ipairs { "", "a", "ab" } do assert(node.jobs:push("q", prefix, { retries = 0 })) end
    helper.wait_until("dead jobs", 20, function() return #node.jobs:list("q", "dead") == 3 end)
    for _, job in ipairs(node.jobs:list "q") do
      assert.equal(job.data .. ("€"):rep((255 - #job.data) // 3), job.note)
    end
  end)
end)
