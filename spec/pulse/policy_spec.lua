local files = require "mycorrizal.io.directory"
local helper = require "spec.support.helper"
local json = require "mycorrizal.json"
local terminals = require "spec.support.terminal"

-- Tests how pulse applies, shows, compares and rolls back policies.
describe("pulse policy", function()
  local folder, node

  setup(function()
    folder = helper.new_folder()
    node = helper.start_node(folder)
    assert.equal(0, helper.pulse(node, { "septum", "create", "carts", "--hyphae", "4" }).status)
  end)

  teardown(function()
    assert.equal(0, helper.stop_node(node))
    helper.remove(folder)
  end)

  local function pulse(...) return helper.pulse(node, { ... }) end

  local function ask(...)
    local words = { ... }
    words[#words + 1] = "--json"
    local ran = helper.pulse(node, words)
    assert.equal(0, ran.status, ran.err)
    return json.decode(ran.out)
  end

  it("lists the built-in policies, each with a description", function()
    local balance = {}
    for _, row in ipairs(ask("policy", "list", "--built-in")) do
      assert.is_string(row.doc)
      if row.kind == "balance" then balance[row.name] = row.default end
    end
    assert.same({ careful = false, gentle = true, hurried = false }, balance)
  end)

  it("shows a policy's option values, and its source code both with and without those values", function()
    local original = ask("policy", "show", "balance/careful")
    ask("policy", "apply", "balance/careful", "mib_per_s=9")
    local active = ask("policy", "show", "balance")
    local option = active.options[1]
    assert.same({ "mib_per_s", "integer", 4, 9 }, { option.name, option.type, option.default, option.value })
    assert.are_not.equal(original.source, active.source)
    assert.equal(original.source, active.template)
    ask("policy", "rollback", "balance", "--to", "0")
  end)

  it("checks, applies, shows and rolls back a policy", function()
    local path = "lua/mycorrizal/policy/persistence/every-second.lua"
    assert.matches("^persistence/every%-second: ", pulse("policy", "check", path).out)
    assert.matches("is active, version %d", pulse("policy", "apply", path).out)
    local file <close> = assert(io.open(path))
    local source = file:read("a")
    assert.equal(source, pulse("policy", "show", "persistence").out)
    assert.equal(source, pulse("policy", "show", "persistence/every-second").out)
    assert.equal(1, pulse("policy", "show", "persistence/none").status)
    assert.equal(0, pulse("policy", "rollback", "persistence", "--to", "0").status)
    for _, policy in ipairs(ask("policy", "list")) do
      if policy.kind == "persistence" and policy.in_force then assert.equal("steady", policy.name) end
    end
  end)

  it("stores a policy's options in a new version, and lists the active version", function()
    local function in_force()
      for _, policy in ipairs(ask("policy", "list")) do
        if policy.kind == "persistence" and policy.in_force then return policy end
      end
    end
    local ran = pulse("policy", "apply", "persistence/scheduled", "cron=0 4 * * *")
    assert.equal(0, ran.status, ran.err)
    local version = in_force().version
    assert.equal(("persistence/scheduled is active, version %d\n"):format(version), ran.out)
    assert.matches('"0 4 * * *"', pulse("policy", "show", "persistence").out, 1, true)
    ran = pulse("policy", "apply", "persistence/scheduled", "corn=x")
    assert.matches("no option corn: did you mean cron?", ran.err)
    local back = ask("policy", "rollback", "persistence", "--to", "0")
    assert.same({ "steady", back.version }, { in_force().name, in_force().version })
    assert.is_true(back.version > version)
    assert.matches('doc = "Uploads', pulse("policy", "show", "persistence", tostring(back.version)).out, 1, true)
    ran = pulse("policy", "apply", "persistence/steady", "--if-version", "0")
    assert.equal(0, ran.status, ran.err)
    ran = pulse("policy", "rollback", "persistence", "--to", "0", "--if-version", tostring(in_force().version))
    assert.equal(0, ran.status, ran.err)
  end)

  it("validates a policy without connecting to a node", function()
    local nowhere = { socket = folder .. "/no.sock" }
    local ran = helper.pulse(nowhere, { "policy", "check", "persistence/scheduled", "bytes=1000" })
    assert.same({ 0, "" }, { ran.status, ran.err })
    ran = helper.pulse(nowhere, { "policy", "check", helper.write(folder .. "/bad.lua", "return { kind = 'queue' }") })
    assert.equal(2, ran.status)
    assert.matches("the field 'doc' is missing", ran.err, 1, true)
    local list = "lua/mycorrizal/policy/discovery/static.lua"
    assert.equal(0, helper.pulse(nowhere, { "policy", "check", list }).status)
  end)

  it("previews the leader of each election under another election policy", function()
    local last = helper.write(folder .. "/last.lua", [[
return {
  kind = "election",
  doc = "The last leads.",
  elect = function(world) return world.candidates[#world.candidates].id end,
  examples = { { given = { name = "x", candidates = { { id = "a" } } }, expect = "a" } },
}
]])
    local found = {}
    for _, row in ipairs(ask("policy", "try", last)) do found[row.election] = { row.leader, row["would be"] } end
    assert.same({ "api-1", "api-1" }, found.mycel)
    assert.is_nil(found.nodosum)
  end)

  it("shows the history of a policy, compares versions, and rolls back to any version", function()
    local function write(every)
      return helper.write(folder .. "/often.lua", ([[
return {
  kind = "persistence",
  doc = "Often.",
  plan = function() return { every_ms = %d, snapshot_segments = 4, retain_ms = 1000 } end,
  examples = { { given = { septum = "s" }, expect = function(plan) return plan.retain_ms == 1000 end } },
}
]]):format(every))
    end
    assert.equal(0, pulse("policy", "apply", write(500), "--reason", "a demo").status)
    assert.equal(0, pulse("policy", "diff", folder .. "/often.lua").status)
    local changed = pulse("policy", "diff", write(800))
    assert.equal(1, changed.status)
    assert.matches("\n%-  plan = [^\n]+500[^\n]+\n%+  plan = [^\n]+800", changed.out)
    assert.equal(0, pulse("policy", "apply", folder .. "/often.lua", "--author", "bob").status)
    local newest, before = table.unpack(ask("policy", "history", "persistence"))
    assert.same({ "bob", "applied", true }, { newest.author, newest.event, newest.in_force })
    assert.same({ files.account(), "a demo", false }, { before.author, before.reason, before.in_force })
    local between = pulse("policy", "diff", "persistence", tostring(before.version)).out
    assert.equal(changed.out:match("@.*"), between:match("@.*"))
    local back = pulse("policy", "rollback", "persistence", "--to", tostring(before.version))
    assert.matches("often is active again", back.out)
    assert.matches("every_ms = 500", pulse("policy", "show", "persistence").out)
    assert.matches("every_ms = 800", pulse("policy", "show", "persistence", tostring(newest.version)).out)
    local default = pulse("policy", "rollback", "persistence", "--to", "0")
    assert.matches("steady is active again", default.out)
    assert.equal("back to the built-in policy", ask("policy", "history", "persistence")[1].event)
    assert.equal(2, pulse("policy", "rollback", "persistence", "--to", "999").status)
    assert.equal(1, pulse("policy", "history", "weather").status)
    assert.equal(2, pulse("policy", "diff", "persistence").status)
  end)

  it("reports that a policy was rolled back because it failed at its first evaluation", function()
    local ran = pulse("policy", "apply", helper.write(folder .. "/picky.lua", [[
return {
  kind = "placement",
  doc = "Fails for all septa but one.",
  place = function(world) return world.septum == "example" and { { "a" } } or error "who?" end,
  examples = {
    { given = { septum = "example", hyphae = 1, copies = 1, members = { { id = "a" } } }, expect = { { "a" } } },
  },
}
]]))
    assert.equal(2, ran.status)
    assert.matches("the previous policy is active again: policy placement/picky: picky:4: who?", ran.err, 1, true)
    assert.matches("failed, back to", ask("policy", "history", "placement")[1].event)
  end)

  it("previews how many shards a placement policy would move", function()
    local path = "lua/mycorrizal/policy/placement/rendezvous.lua"
    for _, change in ipairs(ask("policy", "try", path)) do
      assert.same({ 0, 0 }, { change.moved, change.primaries }) -- No shard moves, because there is only one node.
    end
    assert.equal(2, pulse("policy", "try", "lua/mycorrizal/policy/voters/odd.lua").status)
  end)

  it("warns if a topics policy shortens the retention of a stream", function()
    local function topics(retain)
      return helper.write(folder .. "/shop.lua", ([[return { kind = "topics", doc = "d",
        topic = function() return { streams = { { name = "log", options = "retain=%s" } } } end,
        examples = { { given = { streams = {} }, expect = type } } }]]):format(retain))
    end
    assert.same({ { stream = "log", exists = false, options = "retain=30d" } }, ask("policy", "try", topics "30d"))
    assert.equal("", pulse("policy", "apply", topics "30d").err)
    helper.wait_until("the stream", 10, function() return ask("policy", "try", topics "30d")[1].exists end)
    assert.equal("", pulse("policy", "try", topics "60d").err)
    assert.matches("stream log would reduce retain from 30d to 30s", pulse("policy", "try", topics "30").err, 1, true)
    local terminal = terminals.start("policy" .. node.pid,
      ("%s/bin/pulse --connect %s policy apply %s; echo status $?; cat"):format(helper.build, node.socket, topics "30"))
    finally(function() terminal:close() end)
    terminal:await("Continue?")
    terminal:type_line("n")
    terminal:await("status 2")
    assert.equal(1, #ask("policy", "history", "topics"))
    local ran = pulse("policy", "apply", topics "30")
    assert.same({ 0, true }, { ran.status, ran.err:find("warning: stream log", 1, true) ~= nil })
    assert.equal("", pulse("policy", "apply", topics "20", "--yes").err)
  end)

  it("previews the next backup times of a persistence policy", function()
    assert.equal(0, pulse("septum", "create", "orders", "--kind", "durable", "--hyphae", "1").status)
    local plans = {}
    for _, plan in ipairs(ask("policy", "try", "persistence/scheduled", "cron=30 4 * * *")) do
      plans[plan.septum] = plan
    end
    assert.equal(3, #plans.orders.runs)
    for _, run in ipairs(plans.orders.runs) do assert.matches("T04:30:00Z$", run) end
    assert.is_true(plans.orders.next < plans.orders.runs[2])
    assert.matches("orders%s+1000", pulse("policy", "try", "persistence/every-second").out)
    local ran = pulse("policy", "try", "persistence/scheduled", "cron=0 4 * * * No/Where")
    assert.matches("unknown time zone 'No/Where'", ran.err)
  end)

  it("rejects an invalid policy with the reason", function()
    local path = helper.write(folder .. "/wrong.lua", "return { kind = 'placement', doc = 'x', place = 7 }")
    local ran = pulse("policy", "apply", path)
    assert.equal(2, ran.status)
    assert.matches("policy placement/wrong: the policy has no function 'place'", ran.err)
  end)
end)
