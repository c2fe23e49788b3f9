-- A policy that an operator applied must stay active across restarts. Any conflict with the configuration file or with
-- the cluster's state must be reported.

local helper = require "spec.support.helper"

describe("a policy", function()
  local folder, node

  before_each(function() folder = helper.new_folder() end)

  after_each(function()
    assert.equal(0, helper.stop_node(node))
    node = nil
    helper.remove(folder)
  end)

  local function pulse(...) return helper.pulse(node, { ... }) end

  local function done(...)
    local ran = pulse(...)
    assert.equal(0, ran.status, ran.err)
    return ran.out
  end

  local function active(kind) return done("policy", "history", kind):match "\n%d+ +%S+ +(%S+)" end

  -- Each restart also changes the queue policy, as a marker. Policies are applied in alphabetical order of their kinds,
  -- so once the marker is active, the node has already processed the persistence policy.
  local starts = 0
  local function restart(persistence)
    if node then assert.equal(0, helper.stop_node(node)) end
    starts = starts + 1
    local marker = starts % 2 == 0 and "near" or "by-weight"
    local config = ("return { policies = { persistence = %s, queue = %q } }"):format(persistence, marker)
    node = helper.start_node(folder, "--config", helper.write(folder .. "/node.lua", config))
    helper.wait_until("the configuration", 20, function() return active "queue" == marker end)
  end

  it("applied with pulse stays active across restarts, until the policy in the configuration file changes", function()
    restart '"sparing"'
    assert.equal("sparing", active "persistence")
    assert.no.matches("policy", pulse("doctor").out)
    done("policy", "apply", "persistence/steady")
    restart '"sparing"'
    assert.equal("steady", active "persistence")
    assert.matches("sets the persistence policy to sparing, but another version is active", pulse("doctor").out)
    restart '{ "scheduled", cron = "0 4 * * *" }'
    assert.equal("scheduled", active "persistence")
    assert.no.matches("policy", pulse("doctor").out)
    done("policy", "rollback", "persistence")
    restart '{ "scheduled", cron = "0 4 * * *" }'
    assert.equal("steady", active "persistence")
    restart '{ "scheduled", cron = "0 5 * * *" }'
    assert.matches("0 5 * * *", done("policy", "show", "persistence"), 1, true)
  end)

  -- The history has no such entry after an upgrade or a restore.
  it("applied with pulse stays active when the node first restarts with a policy in its configuration file", function()
    node = helper.start_node(folder)
    done("policy", "apply", "persistence/steady", "retain_ms=99999999")
    restart '{ "steady", retain_ms = 60000 }'
    assert.matches("99999999", done("policy", "show", "persistence"))
    restart '"sparing"'
    assert.equal("sparing", active "persistence")
  end)

  it("set by a newer configuration file stays active when a node restarts with an older file", function()
    restart '"sparing"'
    local source = done("policy", "show", "persistence/scheduled")
    done("policy", "apply", helper.write(folder .. "/newer.lua", source), "--reason", "set by the configuration 0")
    restart '"sparing"'
    assert.equal("newer", active "persistence")
  end)

  it("applied with pulse stays active after a restart if the policy history has dropped the configuration "
    .. "file's entry", function()
    restart '"sparing"'
    done("-e", ([[for _ = 1, 16 do assert(nodosum:apply_policy("persistence", "live", %q)) end]])
      :format(done("policy", "show", "persistence/steady")))
    restart '"scheduled"'
    assert.equal("live", active "persistence")
  end)

  it("whose name is misspelled in the configuration file is reported by pulse doctor", function()
    restart '"stedy"'
    assert.matches("cannot be applied: there is no policy persistence/stedy", pulse("doctor").out)
  end)

  local function topics(body)
    return pulse("policy", "apply", helper.write(folder .. "/shop.lua", ([[return {
      kind = "topics", doc = "A test.", topic = function(world) %s end,
      examples = { { given = { streams = {} }, expect = function() end } },
    }]]):format(body)))
  end

  local function orders(options, subjects)
    return topics(("return { streams = { { name = 'orders', subjects = %q, options = %q } } }")
      :format(subjects or "orders.>", options))
  end

  local function await_match(is_match)
    helper.wait_until("doctor", 20, function() return not pulse("doctor").out:find "topics policy" == is_match end)
  end

  it("that declares streams is rejected if the existing streams cannot be changed to match it", function()
    node = helper.start_node(folder)
    assert.equal(0, orders("retain=3s partitions=2 messages=10").status)
    await_match(true)
    assert.matches("cannot be changed", orders("retain=30d partitions=4").err)
    assert.matches("require an object store", orders("memory=1MiB").err)
    done("-e", "assert(cytoplasm:stream('audit', { subjects = 'audit.>' }))")
    assert.matches("the stream audit already stores some of its subjects", orders("", "audit.x").err)
    done("septum", "create", "carts")
    assert.matches("a key%-value septum has this name", topics("return { streams = { { name = 'carts' } } }").err)
    assert.matches("no way", topics("assert(not world.streams[1], 'no way') return { streams = {} }").err)
    assert.equal(1, select(2, done("policy", "history", "topics"):gsub("\n%d", "")))
  end)

  it("that declares streams causes a doctor finding while a stream's options differ from it", function()
    node = helper.start_node(folder)
    assert.equal(0, orders("ttl=1h").status)
    await_match(true)
    done("septum", "alter", "orders", "ttl=2h")
    assert.matches("stream orders has other options than 'ttl=1h'", pulse("doctor").out)
    assert.matches("topics +shop +1 +false +stream orders has other options", done("policy", "status"))
    assert.equal(0, orders("ttl=1h").status)
    await_match(true)
  end)

  it("is shown as converged in pulse policy status once the cluster matches it", function()
    node = helper.start_node(folder)
    done("septum", "create", "carts", "--shards", "4", "--replicas", "0")
    local applied = { "placement/weighted", "election/sticky", "voters/three", "topology/one-star", "queue/near",
      "assignment/preferred", "sharding/segment" }
    for _, policy in ipairs(applied) do done("policy", "apply", policy) end
    local function converged() return select(2, done("policy", "status"):gsub(" true", "")) end
    helper.wait_until("all policies except sharding to converge", 20, function() return converged() == #applied - 1 end)
    assert.matches("sharding +segment +1 +false +1 septum", done("policy", "status"))
    done("septum", "reshard", "carts", "--shards", "2")
    helper.wait_until("sharding", 20, function() return converged() == #applied end)
    assert.no.matches("_fleet", done("-e", "node:inspect 'septum_names'"))
  end)

  it("that declares streams is not rolled back automatically after it raises an error", function()
    node = helper.start_node(folder)
    assert.equal(0, orders("ttl=1s").status)
    assert.equal(0, topics([[assert(#world.streams < 2, "too many")
      return { streams = { { name = "orders", subjects = "orders.>", options = "ttl=30d" } } }]]).status)
    await_match(true)
    done("-e", "assert(cytoplasm:stream('audit', {}))")
    assert.matches("too many", pulse("doctor").out)
    assert.matches("is not rolled back", done("events", "--all", "--kind", "policy"))
    assert.equal(2, select(2, done("policy", "history", "topics"):gsub("\n%d", "")))
  end)
end)
