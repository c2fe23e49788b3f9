local helper = require "spec.support.helper"
local json = require "mycorrizal.json"
local task = require "mycorrizal.task"

describe("the pulse CLI for jobs and schedules", function()
  local folder, node

  setup(function()
    folder = helper.new_folder()
    node = helper.start_node(folder)
  end)

  teardown(function()
    assert.equal(0, helper.stop_node(node))
    helper.remove(folder)
  end)

  local function pulse(...)
    return helper.pulse(node, { ... })
  end

  local function ask(...)
    local ran = pulse(...)
    assert.equal(0, ran.status, ran.err)
    return json.decode(ran.out)
  end

  it("stores, shows and cancels a delayed message", function()
    local ran = pulse("pub", "a.b", "hello", "--delay", "2h", "--id", "mine")
    assert.same({ out = "mine\n", err = "", status = 0 }, ran)
    assert.matches("mine +a.b +in 2h +5", pulse("delayed").out)
    assert.same({ "mine", "hello" }, { ask("delayed", "--json")[1].id, ask("delayed", "--json")[1].data })
    assert.equal(0, pulse("delayed", "cancel", "mine").status)
    assert.equal(1, pulse("delayed", "cancel", "mine").status)
  end)

  it("adds a cron schedule that pushes a job when it fires", function()
    assert.equal(0, pulse("cron", "add", "report", "0 3 * * FRI-MON", "reports", "--job", "--data", "all").status)
    assert.equal("reports", ask("cron", "list", "--json")[1].queue)
    assert.equal(0, pulse("cron", "fire", "report").status)
    local job = helper.wait_until("the job", 10, function() return ask("jobs", "list", "reports", "--json")[1] end)
    assert.equal("all", job.data)
    assert.equal(0, pulse("cron", "remove", "report").status)
    assert.equal(0, pulse("jobs", "cancel", "reports", job.id).status)
  end)

  it("adds, lists, pauses and removes a cron schedule, and rejects an invalid expression", function()
    assert.equal(0, pulse("cron", "add", "nightly", "0 3 * * * Europe/Berlin", "reports.run").status)
    assert.matches("nightly +0 3 %* %* %* Europe/Berlin +reports.run +in ", pulse("cron", "list").out)
    assert.equal(0, pulse("cron", "pause", "nightly").status)
    assert.matches("reports.run +paused", pulse("cron", "list").out)
    assert.equal(0, pulse("cron", "remove", "nightly").status)
    assert.equal(1, pulse("cron", "remove", "nightly").status)
    local ran = pulse("cron", "add", "bad", "61 * * * *", "x")
    assert.equal(2, ran.status)
    assert.matches("minute", ran.err)
  end)

  local function await_dead_jobs(queue, count)
    helper.wait_until("dead jobs", 60, function() return pulse("jobs").out:find(queue .. " +0 +0 +" .. count) end)
  end

  it("retries 1,100 failed (dead) jobs, and they run in their original order for each key", function()
    local worker <const> = task.start(pulse, "-e", [[
      local has_failed, remaining, last_by_key, misplaced = {}, 1100, {}, 0
      assert(jobs:limit("ordered", { key_concurrency = 1 }))
      for i = 1, remaining do task.spawn(jobs.push, jobs, "ordered", i, { key = "k" .. i % 50, retries = 0 }) end
      local _ <close> = assert(jobs:work("ordered", { concurrency = 50 }, function(job)
        if not has_failed[job.data] then
          has_failed[job.data] = true
          return nil, "the service is down"
        end
        if job.data < (last_by_key[job.data % 50] or 0) then misplaced = misplaced + 1 end
        last_by_key[job.data % 50], remaining = job.data, remaining - 1
      end))
      repeat task.sleep "20ms" until remaining == 0
      return misplaced]])
    await_dead_jobs("ordered", 1100)
    local after <const> = pulse("jobs", "list", "ordered").out:match "continue with %-%-after%-id (%x+)"
    assert.equal(100, #ask("jobs", "list", "ordered", "--after-id", after, "--json"))
    assert.matches("more jobs may follow", pulse("jobs", "list").out)
    assert.equal(1100, ask("jobs", "retry", "ordered", "--json").retried)
    assert.equal("0\n", worker:join().out)
  end)

  it("purges the failed (dead) jobs of a queue, but not its waiting jobs", function()
    assert.equal(0, pulse("-e", [[
      local remaining = 1010
      for i = 1, remaining do task.spawn(jobs.push, jobs, "purged", i, { retries = 0 }) end
      local _ <close> = assert(jobs:work("purged", { concurrency = 64 }, function(job)
        assert(job:fail "rejected")
        remaining = remaining - 1
      end))
      repeat task.sleep "20ms" until remaining == 0]]).status)
    await_dead_jobs("purged", 1010)
    assert.equal(0, pulse("jobs", "push", "purged", "1", "--unique", "alive").status)
    assert.matches("--yes", pulse("jobs", "purge", "purged").err, 1, true)
    assert.equal(1010, ask("jobs", "purge", "purged", "--yes", "--json").deleted)
    assert.matches("ECONFLICT", pulse("-e", [[return select(3, require("mycorrizal.jobs.delayed_and_cron")
      .ask(node, { verb = "cancel", queue = "purged", id = "alive", states = 4 }))]]).out)
    assert.matches("purged +1 +0 +0", pulse("jobs").out)
  end)

  it("pushes, lists and cancels a job, and rejects a duplicate unique ID", function()
    assert.equal("img:7\n", pulse("jobs", "push", "resize", "7", "--unique", "img:7").out)
    assert.equal(1, pulse("jobs", "push", "resize", "7", "--unique", "img:7").status)
    assert.matches("resize +1 +0 +0", pulse("jobs").out)
    assert.matches("resize +img:7 +waiting +now", pulse("jobs", "list", "resize").out)
    assert.equal(0, pulse("jobs", "cancel", "resize", "img:7").status)
    assert.same({}, ask("jobs", "list", "resize", "--json"))
  end)

  it("pauses a queue and sets its limits, without changing the limits that are not specified", function()
    assert.equal(0, pulse("jobs", "limit", "sync", "--key-concurrency", "1", "--rate", "9").status)
    assert.equal(0, pulse("jobs", "limit", "sync", "--concurrency", "4", "--rate", "0").status)
    assert.equal(0, pulse("jobs", "pause", "sync").status)
    for message, flags in pairs {
      ["--rate must be from 0"] = { "--rate", "-1" }, ["not an integer"] = { "--key-rate", "0.5" }, specify = {},
    } do
      local ran <const> = pulse("jobs", "limit", "sync", table.unpack(flags))
      assert.equal(2, ran.status)
      assert.matches(message, ran.err, 1, true)
    end
    assert.matches("sync +0 +0 +0 +true +4 +%- +1 +%-\n", pulse("jobs").out)
    assert.equal(0, pulse("jobs", "resume", "sync").status)
    assert.matches("sync +0 +0 +0 +false +4", pulse("jobs").out)
  end)

  it("lists a running job with its key, and shows whether a follow-up job is queued or it was cancelled", function()
    assert.equal(0, pulse("jobs", "limit", "poll", "--concurrency", "1").status)
    assert.equal(0, pulse("jobs", "push", "poll", "1", "--unique", "a", "--key", "acme").status)
    local take <const> =
      'assert(require("mycorrizal.jobs.delayed_and_cron").ask(node, { verb = "take", queue = "poll" }))'
    assert.equal(0, pulse("-e", take).status)
    assert.equal(0, pulse("jobs", "push", "poll", "2", "--unique", "a", "--successor").status)
    assert.matches("a +running%+successor .* acme", pulse("jobs", "list", "poll").out)
    assert.equal(0, pulse("jobs", "cancel", "poll", "a").status)
    assert.matches("a +cancelled ", pulse("jobs", "list", "poll").out)
  end)

  it("adds a schedule that skips overlapping runs", function()
    assert.matches("add --job", pulse("cron", "add", "scan", "@yearly", "scans", "--skip-overlap").err, 1, true)
    assert.equal(0, pulse("cron", "add", "scan", "@yearly", "scans", "--skip-overlap", "--job").status)
    assert.matches("scan .* 0 +0 +skip\n", pulse("cron", "list").out)
    assert.equal(0, pulse("cron", "remove", "scan").status)
  end)

  it("does not cancel a job whose state differs from --if-state", function()
    assert.equal(0, pulse("jobs", "push", "again", "1", "--unique", "a").status)
    local function cancel(state) return pulse("jobs", "cancel", "again", "a", "--if-state", state) end
    assert.matches("because it is now waiting", cancel("dead").err)
    assert.equal(0, cancel("waiting").status)
    assert.equal(1, cancel("waiting").status)
  end)

  it("does not cancel a job whose state changes just after the --if-state check", function()
    assert.equal(0, pulse("jobs", "push", "racing", "1", "--unique", "a").status)
    assert.equal(0, pulse("-e", [[
      rawset(jobs, "list", function(self, ...)
        rawset(self, "list", nil)
        local list <const> = self:list(...)
        assert(require("mycorrizal.jobs.delayed_and_cron").ask(node, { verb = "take", queue = "racing" }))
        return list
      end)]]).status)
    assert.matches("expected state", pulse("jobs", "cancel", "racing", "a", "--if-state", "waiting").err)
    assert.matches("racing +0 +1 +0", pulse("jobs").out)
  end)

  it("hides the internal septum _timed unless --all is given", function()
    assert.equal(0, pulse("jobs", "push", "other", "1").status)
    assert.is_nil(pulse("septa").out:find("_timed", 1, true))
    assert.matches("_timed +durable", pulse("septa", "--all").out)
  end)
end)
