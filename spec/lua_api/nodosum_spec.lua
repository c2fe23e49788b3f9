local declare = require "mycorrizal.node.apply_config"
local helper = require "spec.support.helper"
local task = require "mycorrizal.task"

describe("the Nodosum coordination API", function()
  local folder, node

  setup(function()
    folder = helper.new_folder()
    node = helper.open_node(folder, { lease = "10s" })
  end)

  teardown(function()
    node:close()
    helper.remove(folder)
  end)

  it("reports the leader and the epoch of each election", function()
    local found = helper.wait_until("a leader of mycel", 20, function()
      for _, leader in ipairs(node.nodosum:leaders()) do
        if leader.name == "mycel" and leader.leader == "here" then return leader end
      end
    end)
    assert.is_true(found.held_here)
    assert.is_true(found.epoch > 0)
  end)

  it("elects a candidate, cancels its on_gained task when it resigns, and never reuses an epoch", function()
    local epochs = {}
    for round = 1, 2 do
      local cancelled = false
      local election = assert(node.nodosum:campaign("nightly", {
        on_gained = function(duty)
          epochs[round] = duty.epoch
          local _ <close> = setmetatable({}, { __close = function() cancelled = true end })
          task.sleep("1h")
        end,
      }))
      helper.wait_until("the duty", 20, function() return epochs[round] end)
      assert.is_true(election.state.held)
      election:resign()
      helper.wait_until("the end of the work", 20, function() return cancelled end)
      helper.wait_until("the release", 20, function()
        for _, leader in ipairs(node.nodosum:leaders()) do
          if leader.name == "nightly" and leader.leader then return false end
        end
        return true
      end)
    end
    assert.is_true(epochs[2] > epochs[1])
  end)

  it("notifies an observer of the leader and of every change", function()
    local seen = {}
    local observer <close> = assert(node.nodosum:observe("watch.*", function(leadership)
      seen[#seen + 1] = leadership
    end))
    assert.equal("observer of watch.*", tostring(observer))
    local election = assert(node.nodosum:campaign("watch.me"))
    helper.wait_until("a leader", 20, function() return seen[#seen] and seen[#seen].leader == "here" end)
    assert.equal("elected", seen[#seen].reason)
    local epoch = seen[#seen].epoch
    local done, message, code = node.nodosum:transfer_leader("watch.me", "nobody")
    assert.is_nil(done)
    assert.equal("nobody is not a candidate in election 'watch.me'", message)
    assert.equal("ENOTFOUND", code)
    assert(node.nodosum:transfer_leader("watch.me", "here"))
    election:resign()
    helper.wait_until("the end", 20, function() return seen[#seen].leader == "" end)
    assert.same({ "watch.me", epoch, "given up" }, { seen[#seen].name, seen[#seen].epoch, seen[#seen].reason })
  end)

  it("does not start an observer's handler after the observer was closed", function()
    local observers, calls = {}, 0
    for i = 1, 2 do -- Both learn of the leader in the same event-loop iteration.
      observers[i] = assert(node.nodosum:observe("closing", function(leadership)
        if leadership.leader ~= "here" then return end
        calls = calls + 1
        for _, observer in ipairs(observers) do observer:close() end
      end))
    end
    local _ <close> = assert(node.nodosum:campaign "closing")
    helper.wait_until("a handler", 20, function() return calls > 0 end)
    assert(node.nodosum:sync())
    assert.equal(1, calls)
  end)

  it("does not tell on_change of a leadership that the candidate has already resigned", function()
    local election, has_resigned, is_leader = nil, false, false
    election = assert(node.nodosum:campaign("resigning", {
      on_gained = function()
        election:resign()
        has_resigned = true
      end,
      on_change = function(state) is_leader = state.held end,
    }))
    helper.wait_until("the resignation", 20, function() return has_resigned end)
    assert(node.nodosum:sync())
    assert.is_false(is_leader)
  end)

  it("grants a lock to one holder at a time, in request order, with increasing epochs", function()
    local first = assert(node.nodosum:lock("import"))
    local busy, _, code = node.nodosum:lock("import", { wait = 0 })
    assert.is_nil(busy)
    assert.equal("EBUSY", code)
    local order, tasks = {}, {}
    for i = 1, 3 do
      tasks[i] = task.start(function()
        local lock <close> = assert(node.nodosum:lock("import"))
        order[#order + 1] = lock.epoch
      end)
      helper.wait_until("a waiter", 20, function() return #node.nodosum:locks()[1].waiters == i end)
    end
    assert.same({ "here" }, { node.nodosum:locks()[1].holders[1].node })
    first:unlock()
    for i = 1, 3 do tasks[i]:join() end
    assert.equal(3, #order)
    assert.is_true(first.epoch < order[1] and order[1] < order[2] and order[2] < order[3])
    helper.wait_until("nothing left", 20, function() return #node.nodosum:locks() == 0 end)
  end)

  -- Locks are not re-entrant. The holder must get an error instead of a deadlock, while other tasks wait as usual.
  it("fails with EBUSY if a task requests a lock that it already holds, but lets other tasks wait", function()
    local lock = assert(node.nodosum:lock("twice"))
    local none, message, code = node.nodosum:lock("twice")
    assert.is_nil(none)
    assert.equal("EBUSY", code)
    assert.equal("cannot acquire lock twice: this task already holds it, and locks are not re-entrant", message)
    local second
    local other = task.spawn(function() second = node.nodosum:lock("twice") end)
    task.sleep("20ms")
    lock:unlock()
    other:join()
    assert.is_true(second.held)
    second:unlock()
    assert(node.nodosum:lock("twice")):unlock()
  end)

  it("has committed the release of a lock when lock:release() returns", function()
    local lock <close> = assert(node.nodosum:lock("committed"))
    assert.is_true(lock:release { timeout = "20s" })
    assert.is_false(lock.held)
    for _, other in ipairs(node.nodosum:locks()) do assert.not_equal("committed", other.name) end
    assert.is_true(lock:release())
  end)

  it("rejects a campaign whose labels are invalid or too long", function()
    assert.has_error(function() node.nodosum:campaign("shown", {}, { labels = { ["a,b"] = 1 } }) end,
      "campaign: 'a,b=1' is not a valid label")
    local none, message, code = node.nodosum:campaign("shown", {}, { labels = { long = ("x"):rep(255) } })
    assert.is_nil(none)
    assert.equal("EINVAL", code)
    assert.matches("labels are longer than 255 bytes", message)
  end)

  it("makes a septum reject the fencing token of a lock's previous holder", function()
    local septum = assert(node.mycel:septum("guarded", { kind = "durable", hyphae = 1 }))
    local lock = assert(node.nodosum:lock("import"))
    assert(septum:put("k", 1, { fence = lock }))
    lock:unlock()
    helper.wait_until("its end", 20, function() return #node.nodosum:locks() == 0 end)
    local done, message, code = septum:put("k", 2, { fence = lock })
    assert.is_nil(done)
    assert.equal("EFENCED", code)
    assert.matches("epoch %d+ of 'lock/import' has ended", message)
  end)

  it("rejects a write that is fenced by a candidate who is a former leader or has never led", function()
    local septum <const> = assert(node.mycel:septum("ruled", { kind = "durable", hyphae = 1 }))
    local other_folder <const> = helper.new_folder()
    local other <const> = helper.open_node(other_folder, { name = "other", join = node.listen, lease = "10s" })
    finally(function()
      other:close()
      helper.remove(other_folder)
    end)
    local first <close> = assert(node.nodosum:campaign "ruler")
    helper.wait_until("the first leader", 20, function() return first.state.held end)
    local second <close> = assert(other.nodosum:campaign "ruler")
    helper.wait_until("a known leader", 20, function() return second.state.epoch == first.state.epoch end)
    assert(septum:put("k", "first", { fence = first }))
    local is_ok <const>, version <const> = pcall(septum.put, septum, "k", "never led", { fence = second })
    assert.is_falsy(is_ok and version)
    helper.wait_until("the transfer", 20, function() return node.nodosum:transfer_leader("ruler", "other") end)
    helper.wait_until("the second leader", 20, function()
      return second.state.held and first.state.epoch == second.state.epoch
    end)
    assert.equal("EFENCED", select(3, septum:put("k", "former", { fence = first })))
    assert(septum:put("k", "second", { fence = second }))
  end)

  it("admits as many holders as a semaphore has permits, and times out the others", function()
    local a <close> = assert(node.nodosum:semaphore("workers", 2))
    local b <close> = assert(node.nodosum:semaphore("workers", 2))
    assert.not_equal(a.fence, b.fence)
    local none, message, code = node.nodosum:semaphore("workers", 2, { wait = "50ms" })
    assert.is_nil(none)
    assert.equal("ETIMEDOUT", code)
    assert.equal("lock workers: timed out waiting for the lock to be released", message)
    none, message, code = node.nodosum:semaphore("workers", 3)
    assert.is_nil(none)
    assert.equal("ECONFLICT", code)
    assert.matches("a different number of permits", message)
  end)

  it("releases all tasks at a barrier once all have entered, and returns the same epoch to each", function()
    local barrier = node.nodosum:barrier("start", 2)
    local epoch
    local other = task.start(function() epoch = assert(barrier:enter()) end)
    local mine = assert(barrier:enter())
    other:join()
    assert.equal(mine, epoch)
    local none, _, code = barrier:leave { wait = "50ms" }
    assert.is_nil(none)
    assert.equal("ETIMEDOUT", code)
  end)

  it("completes sync(), and then lists the key-value store's leader in a linearizable read", function()
    assert(node.mycel:septum("synced", { kind = "cache" }))
    assert.is_true(node.nodosum:sync())
    local _, message, code = node.nodosum:sync({ timeout = "5s" })
    assert.is_nil(code, message)
    assert.equal("mycel", (function()
      for _, leader in ipairs(assert(node.nodosum:leaders({ linearizable = true }))) do
        if leader.name == "mycel" then return leader.name end
      end
    end)())
  end)

  it("refuses to remove an unknown or running member", function()
    local _, _, code = node.nodosum:remove("nobody")
    assert.equal("ENOTFOUND", code)
    local _, message, busy = node.nodosum:remove("here")
    assert.equal("EBUSY", busy)
    assert.is_truthy(message:find("stop it first", 1, true))
  end)

  it("applies, shows and rolls back a policy", function()
    local source = assert(declare.find_policy("persistence", "every-second"))
    local version = assert(node.nodosum:apply_policy("persistence", "every-second", source, { author = "spec" }))
    local policies = node.nodosum:policies()
    local last = policies[#policies]
    assert.same({ "persistence", "every-second", version, "spec", source },
      { last.kind, last.name, last.version, last.author, last.source })
    assert(node.nodosum:rollback_policy("persistence"))
  end)

  it("rejects a policy that lacks a required field, and names the field", function()
    local version, message, code = node.nodosum:apply_policy("persistence", "mine", "return {kind = 'persistence'}")
    assert.is_nil(version)
    assert.equal("policy persistence/mine: the field 'doc' is missing: add a description of the policy", message)
    assert.equal("EPOLICY", code)
  end)

  it("can call an exposed Lua function by name until it is closed", function()
    local before = #node.hypha:functions()
    local exposed <close> = assert(node.hypha:expose("shop.add", function(a, b) return { sum = a + b } end))
    assert.equal("table", type(exposed))
    assert.same({ sum = 5 }, node.hypha:call("shop.add", 2, 3))
    assert.equal(before + 1, #node.hypha:functions())
    exposed:close()
    local _, message, code = node.hypha:call("shop.add", 2, 3)
    assert.is_string(message)
    assert.equal("ENOTFOUND", code)
  end)

  it("returns ELUA if an exposed function raises an error", function()
    local _ <close> = assert(node.hypha:expose("shop.bad", function() error("as expected by a spec", 0) end))
    local _, _, code = node.hypha:call("shop.bad")
    assert.equal("ELUA", code)
  end)
end)
