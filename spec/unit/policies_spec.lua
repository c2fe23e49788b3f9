local policies = require "mycorrizal.policies"
local declare = require "mycorrizal.node.apply_config"

local FILES = {
  placement = { "rendezvous", "weighted", "zone-aware", "pinned", "range", "balanced" },
  balance = { "gentle", "careful", "hurried" },
  election = { "spread", "sticky", "preferred" }, voters = { "odd", "labelled", "three" },
  topology = { "mesh", "cohort-stars", "one-star" }, persistence = { "steady", "every-second", "scheduled", "sparing" },
  sharding = { "hash", "segment", "range", "pinned" },
  slow_subscriber = { "drop-oldest", "drop-newest", "work-waits" },
  eviction = { "least-often", "longest-ago", "refuse" }, topics = { "explicit", "by-area", "one-log" },
  queue = { "least-busy", "near", "by-weight" }, authz = { "as-given", "freeze", "own-names" },
  assignment = { "steady", "preferred", "by-hand" }, rollout = { "one-first", "no-worse", "at-once" },
}

local function member(id, zone)
  return { id = id, name = "n" .. id, labels = { zone = zone }, weight = 1.0 }
end

local function ask(kind, name, world)
  return assert(policies.ask(kind, name, assert(declare.find_policy(kind, name)), world))
end

for kind, names in pairs(FILES) do
  for _, name in ipairs(names) do
    describe(("the policy %s/%s"):format(kind, name), function()
      it("is a valid policy, and its examples pass", function()
        local source = assert(declare.find_policy(kind, name))
        assert.is_true(assert(policies.check(kind, name, source)))
        local about = policies.describe(name, source)
        assert.equal(kind, about.kind)
        assert.is_true(#about.doc > 20)
      end)
    end)
  end
end

describe("the rendezvous placement policy", function()
  it("changes only the primaries that were on a lost member", function()
    local world = {
      septum = "s", hyphae = 64, copies = 2, current = {}, members = { member("a"), member("b"), member("c") },
    }
    local before = ask("placement", "rendezvous", world)
    table.remove(world.members, 2)
    world.current = before
    local after = ask("placement", "rendezvous", world)
    for h = 1, 64 do
      if before[h][1] ~= "b" then assert.equal(before[h][1], after[h][1]) end
    end
  end)

  -- Would catch: a new member that gets much more or less than its share, a shard that moves between two other members,
  -- and a result that is not deterministic.
  it("gives a new member its share of replicas, and moves no other replica", function()
    local function count(world, map, before, joined)
      local copies, leads, others = 0, 0, 0
      for h, holders in ipairs(map) do
        local held = {}
        for _, id in ipairs(before[h] or {}) do held[id] = true end
        leads = leads + (holders[1] == joined and 1 or 0)
        for _, id in ipairs(holders) do
          if id == joined then copies = copies + 1 elseif not held[id] then others = others + 1 end
        end
      end
      local share = world.hyphae / #world.members
      assert.is_true(math.abs(copies - world.copies * share) <= 2, ("%d copies"):format(copies))
      assert.is_true(math.abs(leads - share) <= share / 5 + 1, ("leads %d"):format(leads))
      return others
    end
    for _, spread in ipairs { false, "zone" } do
      local world = { septum = "s", hyphae = 64, copies = 2, current = {}, members = {}, spread = spread or nil }
      for i = 1, 9 do
        world.members[i] = member("n" .. i, "z" .. i % 3)
        local before = world.current
        world.current = ask("placement", "rendezvous", world)
        if i > 2 then assert.equal(0, count(world, world.current, before, "n" .. i)) end
        assert.same(world.current, ask("placement", "rendezvous", world))
      end
    end
  end)

  -- Would catch: primaries of small septa that accumulate on the node that was never offline.
  it("moves the primary of a one-shard septum back to a member that rejoins", function()
    local leads = { a = 0, b = 0, c = 0 }
    for i = 1, 60 do
      local world = { septum = "s" .. i, hyphae = 1, copies = 3, current = {} }
      local function place(...)
        world.members = { ... }
        world.current = ask("placement", "rendezvous", world)
      end
      local a, b, c = member("a"), member("b"), member("c")
      place(a, b, c)
      local first = world.current[1][1]
      place(b, c)
      place(a, b, c)
      place(a, b)
      place(a, b, c)
      assert.equal(first, world.current[1][1])
      leads[first] = leads[first] + 1
    end
    for id, count in pairs(leads) do assert.is_true(count > 8, id .. " leads " .. count) end
  end)

  -- Catches a policy timeout in a large cluster, after which the built-in fallback would move all shards.
  it("places shards on up to 1,000 members, and moves few shards when another member joins", function()
    for _, count in ipairs { 60, 300, 1000 } do
      local world = { septum = "s", hyphae = 64, copies = 2, current = {}, members = {} }
      for i = 1, count do world.members[i] = member(("%04d"):format(i)) end
      local before = ask("placement", "rendezvous", world)
      world.current = before
      world.members[count + 1] = member("late")
      local moved = 0
      for h, holders in ipairs(ask("placement", "rendezvous", world)) do
        for n, id in ipairs(holders) do moved = moved + (id ~= before[h][n] and 1 or 0) end
      end
      assert.is_true(moved <= 8, ("%d members: %d moved"):format(count, moved))
    end
  end)

  it("gives a member with twice the weight about twice as many shards", function()
    local world = { septum = "s", hyphae = 900, copies = 1, current = {}, members = { member("a"), member("b") } }
    world.members[2].weight = 2.0
    local count = 0
    for _, holders in ipairs(ask("placement", "rendezvous", world)) do
      if holders[1] == "b" then count = count + 1 end
    end
    assert.is_true(count > 540 and count < 660, count)
  end)
end)

-- Catches an election policy that changes the leader unnecessarily, or fails to change it when it should.
describe("among the leader election policies,", function()
  local function candidate(id, more)
    local made = { id = id, name = "n" .. id, labels = {}, leads = 0, priority = 0, slow = false }
    for key, item in pairs(more or {}) do made[key] = item end
    return made
  end

  local function elect(name, holder, ...)
    return ask("election", name, { name = "job", holder = holder, leaderships = {}, candidates = { ... } })
  end

  it("`spread` and `sticky` do not replace the current leader", function()
    for _, name in ipairs { "spread", "sticky" } do
      assert.equal("b", elect(name, "b", candidate("a", { priority = 5 }), candidate("b", { leads = 9 })))
      assert.equal("a", elect(name, nil, candidate("a", { priority = 5, leads = 9 }), candidate("b")))
    end
  end)

  it("`sticky` elects the same node however many other elections that node leads", function()
    local before = elect("sticky", nil, candidate("a"), candidate("b"), candidate("c"))
    for leads = 1, 5 do
      local list = { candidate("a"), candidate("b"), candidate("c") }
      for _, one in ipairs(list) do
        if one.id == before then one.leads = leads end
      end
      assert.equal(before, elect("sticky", nil, table.unpack(list)))
    end
  end)

  it("`preferred` replaces the leader only with a better node, such as one with a higher priority", function()
    assert.equal("a", elect("preferred", "b", candidate("a", { priority = 1 }), candidate("b", { leads = 1 })))
    assert.equal("a", elect("preferred", "b", candidate("a", { labels = { preferred = "true" } }), candidate("b")))
    assert.equal("b", elect("preferred", "b", candidate("a"), candidate("b", { leads = 9 })))
    assert.equal("b", elect("preferred", "a", candidate("a", { priority = -1 }), candidate("b")))
    assert.equal("b", elect("preferred", "a", candidate("a", { priority = 9, slow = true }), candidate("b")))
  end)
end)

describe("placement of a septum with spread=zone", function()
  it("puts a shard's replicas in different zones with every built-in policy", function()
    local world = {
      septum = "s", hyphae = 64, copies = 2, current = {}, spread = "zone",
      members = { member("a", "x"), member("b", "x"), member("c", "y"), member("d", "x") },
    }
    for _, name in ipairs(FILES.placement) do
      for h, holders in ipairs(ask("placement", name, world)) do
        assert.equal(2, #holders)
        assert.is_true(holders[1] == "c" or holders[2] == "c", ("%s: hypha %d"):format(name, h))
      end
    end
    world.copies = 3 -- There are now more replicas than zones.
    for _, name in ipairs(FILES.placement) do
      for _, holders in ipairs(ask("placement", name, world)) do assert.equal(3, #holders) end
    end
  end)
end)

describe("a member that joins", function()
  it("takes over only its share of shards under the rendezvous, weighted, zone-aware and pinned policies", function()
    local world = { septum = "s", hyphae = 4096, copies = 1, current = {}, members = {} }
    for i = 1, 4 do world.members[i] = member("n" .. i) end
    for _, name in ipairs { "rendezvous", "weighted", "zone-aware", "pinned" } do
      local before = ask("placement", name, world)
      world.members[5] = member("n5")
      world.current = before
      local moved = 0
      for h, holders in ipairs(ask("placement", name, world)) do
        if holders[1] ~= before[h][1] then moved = moved + 1 end
      end
      world.members[5], world.current = nil, {}
      assert.is_true(moved <= 4096 * (1 / 5 + 0.02), ("%s: %d of 4096"):format(name, moved))
      assert.is_true(moved > 4096 / 7, ("%s: %d of 4096"):format(name, moved))
    end
  end)
end)

describe("the zone-aware placement policy", function()
  it("never puts two replicas into the same zone if there are two zones", function()
    local world = {
      septum = "s", hyphae = 64, copies = 2, current = {},
      members = { member("a", "x"), member("b", "x"), member("c", "y"), member("d", "y") },
    }
    local zone = { a = "x", b = "x", c = "y", d = "y" }
    for _, holders in ipairs(ask("placement", "zone-aware", world)) do
      assert.not_equal(zone[holders[1]], zone[holders[2]])
    end
  end)
end)

describe("the Raft voters that a policy chooses", function()
  it("are an odd number, span as many zones as possible, and include the current voter", function()
    local world = {
      voters_max = 3, standbys_max = 2, current = { { id = "b", role = "voter" } },
      members = { member("a", "x"), member("b", "x"), member("c", "y"), member("d", "z"), member("e", "z") },
    }
    local chosen = ask("voters", "odd", world)
    assert.same({ "b", "c", "d" }, chosen.voters)
    assert.same(2, #chosen.standbys)
  end)

  local function group(voters, standbys)
    local current = {}
    for _, id in ipairs(voters) do current[#current + 1] = { id = id, role = "voter" } end
    for _, id in ipairs(standbys or {}) do current[#current + 1] = { id = id, role = "standby" } end
    return current
  end

  local function sorted(list)
    table.sort(list)
    return list
  end

  it("are the three labelled nodes with the policy `labelled`, even if other nodes were voters", function()
    local world = { voters_max = 5, standbys_max = 2, current = group { "n1", "n2", "n3", "n6" }, members = {} }
    for i = 1, 6 do
      world.members[i] = { id = "n" .. i, name = "n" .. i, labels = { voter = i > 3 and "true" or nil } }
    end
    assert.same({ "n4", "n5", "n6" }, sorted(ask("voters", "labelled", world).voters))
    table.remove(world.members) -- Only two labelled nodes remain, so an unlabelled node is added.
    assert.same({ "n1", "n4", "n5" }, sorted(ask("voters", "labelled", world).voters))
  end)

  it("are reduced from five to three by the policy `three`, and include the leader", function()
    local world = {
      voters_max = 5, standbys_max = 2, current = group { "a", "b", "c", "d", "e" }, leader = "d",
      members = { member "a", member "b", member "c", member "d", member "e" },
    }
    assert.same({ "a", "b", "d" }, sorted(ask("voters", "three", world).voters))
  end)

  it("number three in a cluster of four members, and two in a cluster of two", function()
    local world = {
      voters_max = 5, standbys_max = 2, current = group { "a", "b", "c", "d" }, leader = "d",
      members = { member "a", member "b", member "c", member "d" },
    }
    assert.same({ "a", "b", "d" }, sorted(ask("voters", "odd", world).voters))
    world.members = { member "a", member "b" }
    assert.same({ "a", "b" }, sorted(ask("voters", "odd", world).voters))
  end)

  --- Returns the largest number of `ids` in one zone.
  local function fullest(world, ids)
    local zone, count, most = {}, {}, 0
    for _, one in ipairs(world.members) do zone[one.id] = one.labels.zone end
    for _, id in ipairs(ids) do
      count[zone[id]] = (count[zone[id]] or 0) + 1
      most = math.max(most, count[zone[id]])
    end
    return most
  end

  -- Would catch: a group that never converges because each result causes another change, and a needless change of
  -- voters.
  it("do not change when only the load changes, and are spread evenly over zones", function()
    for seed = 1, 200 do
      math.randomseed(seed)
      local world = { voters_max = 5, standbys_max = 2, members = {} }
      for i = 1, math.random(12) do
        world.members[i] = {
          id = ("n%02d"):format(i), name = "n" .. i, load = math.random(0, 20), slow = math.random(5) == 1,
          labels = { zone = "z" .. math.random(3), voter = math.random(2) == 1 and "true" or nil },
        }
      end
      local ids = {}
      for i = 1, math.min(#world.members, math.random(6)) do ids[i] = world.members[i].id end
      for _, name in ipairs(FILES.voters) do
        world.current, world.leader = group(ids), ids[1]
        local first = ask("voters", name, world)
        world.current = group(first.voters, first.standbys)
        for _, one in ipairs(world.members) do one.load = math.random(0, 20) end
        assert.same(sorted(first.voters), sorted(ask("voters", name, world).voters), ("%s, seed %d"):format(name, seed))
      end
    end
    local world = { voters_max = 5, standbys_max = 2, members = {}, leader = "n1" }
    for i = 1, 9 do world.members[i] = member("n" .. i, "z" .. (i + 2) // 3) end
    world.current = group { "n1", "n2", "n3", "n4", "n7" }
    local voters = ask("voters", "odd", world).voters
    assert.equal(2, fullest(world, voters))
    assert.same({ "n1", "n2", "n4", "n5", "n7" }, sorted(voters)) -- exactly one voter was replaced
  end)
end)

-- Would catch: a kind of policy for which users have no built-in alternatives.
describe("each kind of policy that has a default", function()
  it("has at least two other built-in policies", function()
    for _, kind in ipairs(policies.kinds()) do
      if kind.default then
        assert.equal(kind.default, FILES[kind.kind][1])
        assert.is_true(#FILES[kind.kind] >= 3, kind.kind)
      end
    end
  end)
end)

describe("policies that are loaded from source code", function()
  it("are rejected with a reason if they are invalid", function()
    local ok, message, code = policies.check("placement", "mine", "return {}")
    assert.is_nil(ok)
    assert.equal("policy placement/mine: the policy has no field 'kind'", message)
    assert.equal("EPOLICY", code)
  end)

  it("raise an error for an unknown kind", function()
    assert.has_error(function() policies.check("weather", "x", "") end)
  end)
end)
