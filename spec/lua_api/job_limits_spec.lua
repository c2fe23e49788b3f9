-- Tests the limits, keys, pauses, postponements and successors of jobs, through the Lua API and its worker.

local helper <const> = require "spec.support.helper"
local scheduling <const> = require "mycorrizal.jobs.delayed_and_cron"
local task <const> = require "mycorrizal.task"

local BEFORE_POLL_S <const> = 4 -- An idle worker polls after 5 s, which would hide a missing notification.

describe("a job queue", function()
  local folder, node, jobs

  before_each(function()
    folder = helper.new_folder()
    node = helper.open_node(folder, { lease = "10s" })
    jobs = node.jobs
  end)

  after_each(function()
    node:close()
    helper.remove(folder)
  end)

  local function wait_until_empty()
    helper.wait_until("the queue to be empty", 20, function() return #jobs:list "q" == 0 end)
  end

  local function can_take_job() return scheduling.ask(node, { verb = "take", queue = "q" }) ~= nil end

  it("replaces all its limits with jobs:limit(), which rejects invalid values", function()
    assert(jobs:limit("q", { concurrency = 1, rate = 2, key_concurrency = 3, key_rate = 4.0 }))
    for _, limit in ipairs { 0.5, -1, 2 ^ 32, 0 / 0, math.huge, "5", false } do
      assert.error_matches(function() jobs:limit("q", { rate = limit }) end, "rate must be an integer from 0")
    end
    assert.error_matches(function() jobs:limit("q", { max = 1 }) end, "has no limit max")
    assert.error_matches(function() jobs:limit("q", 5) end, "must be a table")
    assert.same({ {
      queue = "q", waiting = 0, running = 0, dead = 0, paused = false,
      concurrency = 1, rate = 2, key_concurrency = 3, key_rate = 4,
    } }, jobs:queues())
    assert(jobs:limit("q", {}))
    assert.same({}, jobs:queues())
  end)

  it("starts no job while it is paused, and wakes all of a worker's tasks when it is resumed", function()
    local started = 0
    assert(jobs:pause "q")
    for i = 1, 4 do assert(jobs:push("q", i)) end
    local _ <close> = assert(jobs:work("q", { concurrency = 4 }, function()
      started = started + 1
      helper.wait_until("the other handlers", 20, function() return started == 4 end)
    end))
    task.yield()
    assert.is_false(can_take_job()) -- The node processes the worker's requests before this call.
    assert.equal(0, started)
    assert(jobs:resume "q")
    helper.wait_until("four handlers", BEFORE_POLL_S, function() return started == 4 end)
    wait_until_empty()
  end)

  it("with key_concurrency = 1 runs each key's jobs in push order, also those from a transaction", function()
    local seen <const> = { a = {}, b = {} }
    assert(jobs:limit("q", { key_concurrency = 1 }))
    for i = 1, 3 do assert(jobs:push("q", { "a", i }, { key = "a", priority = i })) end
    assert(assert(node.mycel:septum("s", { kind = "durable" })):transaction("k", function(tx)
      for i = 1, 3 do tx:push("q", { "b", i }, { key = "b", priority = i }) end
    end))
    helper.wait_until("the outbox", 20, function() return #jobs:list "q" == 6 end)
    local _ <close> = assert(jobs:work("q", { concurrency = 4 }, function(job)
      table.insert(seen[job.data[1]], job.data[2])
    end))
    wait_until_empty()
    assert.same({ a = { 1, 2, 3 }, b = { 1, 2, 3 } }, seen)
    assert.matches("the limit is 255", select(2, jobs:push("q", 1, { key = ("k"):rep(256) })))
    assert.error_matches(function() jobs:push("q", 1, { key = 7 }) end, "key must be a string")
  end)

  it("lets a running unique job push a follow-up job with the same ID, directly or in a transaction", function()
    local seen <const>, septum <const> = {}, assert(node.mycel:septum("s", { kind = "durable" }))
    local options <const> = { unique = "poll", successor = true }
    local _ <close> = assert(jobs:work("q", function(job)
      seen[#seen + 1] = job.data
      if job.data == 1 then assert(jobs:push("q", 2, options)) end
      if job.data ~= 2 then return end
      assert(septum:transaction("k", function(tx) tx:push("q", 3, options) end))
      helper.wait_until("the outbox", 20, function() return jobs:list("q")[1].has_successor end)
    end))
    assert(jobs:push("q", 1, { unique = "poll" }))
    wait_until_empty()
    assert.same({ 1, 2, 3 }, seen)
  end)

  it("gives a cron job its schedule's key, and with skip_overlap skips a run until the last job ends", function()
    assert(assert(jobs:cron("keyed", "@yearly", "other", { key = "acme" })):fire())
    assert.equal("acme", helper.wait_until("its job", 20, function() return jobs:list("other")[1] end).key)
    assert(node.cytoplasm:cron("keyed"):remove())
    local schedule <const> = assert(jobs:cron("scan", "@yearly", "q", { skip_overlap = true }))
    for _ = 1, 2 do assert(schedule:fire()) end
    helper.wait_until("a skipped run", 20, function() return node.cytoplasm:crons()[1].skipped == 1 end)
    assert.equal(1, #jobs:list "q")
  end)

  it("applies job:postpone() only after the handler returns, and does not count the run as an attempt", function()
    local postponed, was_slot_free
    assert(jobs:limit("q", { concurrency = 1 }))
    assert(jobs:push("q", 1, { unique = "a", retries = 0 }))
    assert(jobs:push("q", 2, { unique = "b" }))
    local _ <close> = assert(jobs:work("q", function(job)
      if job.id == "b" then return end
      assert.error_matches(function() job:postpone "9999d" end, "at most ten years")
      assert(job:postpone "1h")
      postponed, was_slot_free = job, can_take_job()
    end))
    helper.wait_until("b to end", 20, function() return #jobs:list "q" == 1 end)
    local job <const> = jobs:list("q")[1]
    assert.same({ false, "a", "waiting", 0 }, { was_slot_free, job.id, job.state, job.attempts })
    assert.near(3600, job.due_ms / 1000 - os.time(), 60)
    assert.error_matches(function() postponed:postpone(1) end, "already ended")
  end)

  it("counts a failed attempt if a handler postpones its job and then fails", function()
    local _ <close> = assert(jobs:work("q", function(job)
      job:postpone "1h"
      return nil, "broken"
    end))
    assert(jobs:push("q", 1, { retries = 0 }))
    assert.equal("broken", helper.wait_until("its death", 20, function() return jobs:list("q", "dead")[1] end).note)
  end)

  local function assert_only_valid_attempt_pushes(push)
    local results <const>, options <const> = {}, { unique = "a", successor = true, delay = "1h" }
    assert(jobs:push("q", "lost", { unique = "a" }))
    local _ <close> = assert(jobs:work("q", { concurrency = 2 }, function(job)
      task.shield(function()
        if job.data == "lost" then
          assert(jobs:cancel("q", "a"))
          assert(jobs:push("q", "valid", { unique = "a" }))
          helper.wait_until("the other handler's push", 20, function() return results.valid end)
        end
        results[job.data] = push("after " .. job.data, options) ~= nil
        helper.wait_until("both pushes", 20, function() return results.lost ~= nil end)
      end)
    end))
    helper.wait_until("the successor", 20, function() return results.lost ~= nil and jobs:list("q", "waiting")[1] end)
    assert.same({ valid = true, lost = false }, results)
    assert.equal("after valid", jobs:list("q")[1].data)
  end

  it("rejects a follow-up job from a cancelled attempt, even if the new attempt runs on the same node", function()
    assert_only_valid_attempt_pushes(function(data, options) return jobs:push("q", data, options) end)
  end)

  it("rejects a follow-up job that a cancelled attempt pushes in a transaction", function()
    local septum <const> = assert(node.mycel:septum("s", { kind = "durable" }))
    assert_only_valid_attempt_pushes(function(data, options)
      return septum:transaction("k", function(tx) tx:push("q", data, options) end)
    end)
  end)

  for name, handler in pairs {
    ["whose error message has a zero byte"] = function(job) job:fail "a\0b" end,
    ["that calls job:fail() after its time limit"] = function(job) job:fail(select(2, pcall(task.sleep, "1h"))) end,
  } do
    it("retries a failed attempt " .. name, function()
      assert(jobs:push("q", "", { retries = 1, backoff = "1ms" }))
      local _ <close> = assert(jobs:work("q", { limit = "100ms" }, function(job)
        if job.attempts == 1 then return handler(job) end
        job:fail "again"
      end))
      local dead <const> = helper.wait_until("the last attempt", 10, function() return jobs:list("q", "dead")[1] end)
      assert.equal(2, dead.attempts)
    end)
  end

  it("retries a job without its backoff after job:fail() with a delay of 0", function()
    assert(jobs:push("q", "", { backoff = "1h" }))
    local _ <close> = assert(jobs:work("q", function(job)
      if job.attempts == 1 then job:fail("busy", 0) end
    end))
    wait_until_empty()
  end)

  -- The handler of the job "slow" waits until it is cancelled, and then cleans up until `may_end` is set.
  local function start_slow_job(options)
    local state <const> = {}
    assert(jobs:limit("q", { concurrency = 1 }))
    assert(jobs:push("q", 1, { unique = "slow", backoff = "1h" }))
    assert(jobs:push("q", 2))
    state.worker = assert(jobs:work("q", options, function(job)
      if job.id ~= "slow" then return end
      local _ <close> = setmetatable({}, { __close = function()
        state.is_stopping = true
        task.shield(helper.wait_until, "the end of the cleanup", 20, function() return state.may_end end)
      end })
      state.is_running = true
      task.sleep "1h"
    end))
    helper.wait_until("the handler", 20, function() return state.is_running end)
    return state
  end

  local function assert_slot_is_kept(state)
    helper.wait_until("the cancellation", 20, function() return state.is_stopping end)
    assert.is_false(can_take_job())
    state.may_end = true
  end

  it("counts a cancelled job against its concurrency limit until the handler has ended", function()
    local state <const> = start_slow_job {}
    assert(jobs:cancel("q", "slow"))
    assert_slot_is_kept(state)
    wait_until_empty() -- The slot is freed long before the job's timeout of 60 s.
  end)

  it("counts a timed-out job against its concurrency limit until the handler has ended", function()
    assert_slot_is_kept(start_slow_job { limit = "50ms" })
    helper.wait_until("the other job", 20, function() return #jobs:list "q" == 1 end)
    assert.equal("timed out", jobs:list("q")[1].note)
  end)

  it("counts a job as running until a closing node has stopped its handler, and then requeues the job", function()
    local state <const> = start_slow_job { drain = "10ms" }
    local closing <const> = task.start(node.close, node)
    assert_slot_is_kept(state)
    assert(closing:join())
    node = helper.open_node(folder, { lease = "10s" })
    local job <const> = node.jobs:list("q", nil, "slow")[1]
    assert.same({ "waiting", 0 }, { job.state, job.attempts })
  end)
end)
