-- Runs the built-in policies at the maximum sizes in docs/limits.md, because a cluster rolls back a policy that exceeds
-- its time or memory limit.

local declare = require "mycorrizal.node.apply_config"
local kit = require "mycorrizal.policy.kit"

local function builtin(kind, name, prefix)
  return assert(kit.from(name, (prefix or "") .. assert(declare.find_policy(kind, name))))
end

local function placement_world(nodes, hyphae, copies, zones)
  return kit.world("placement", {
    nodes = nodes, hyphae = hyphae, copies = copies, zones = zones, spread = zones and "zone",
  })
end

describe("built-in placement policies", function()
  for _, name in ipairs { "rendezvous", "weighted", "zone-aware", "pinned", "range", "balanced" } do
    it("can place 4,096 shards on up to 4,096 nodes: " .. name, function()
      local policy = builtin("placement", name)
      for _, size in ipairs { { 10, 4096, 2 }, { 4096, 4096, 8, 3 }, { 4096, 64, 2 }, { 32, 256, 8, 3 } } do
        local world = placement_world(table.unpack(size))
        local map = assert(policy:evaluate(world))
        assert.equal(world.copies, #map[world.hyphae])
        if #world.members < 4096 then -- Half of the nodes join at once.
          world.current = assert(policy:evaluate(placement_world(size[1] // 2, table.unpack(size, 2))))
          assert(policy:evaluate(world))
        end
      end
    end)
  end

  it("give the same result on nodes that lack the native rendezvous() function", function()
    for _, name in ipairs { "weighted", "zone-aware", "pinned" } do
      local new, old = builtin("placement", name), builtin("placement", name, "local rendezvous ")
      for _, size in ipairs { { 1, 8, 2 }, { 9, 64, 3 }, { 20, 64, 2, 5 }, { 20, 64, 8, 3 } } do
        local world = placement_world(table.unpack(size))
        for i, member in ipairs(world.members) do member.labels.weight = tostring(i % 4) end
        assert.same(assert(old:evaluate(world)), assert(new:evaluate(world)))
      end
    end
  end)

  it("include `range`, which places replicas on consecutive nodes of the ring in different zones", function()
    local ring = assert(kit.from("ring", [[return { kind = "placement", place = function(world)
      local map, members = {}, world.members
      for h = 1, world.hyphae do
        local first, order = (h - 1) * #members // world.hyphae, {}
        for i = 1, #members do order[i] = members[(first + i - 1) % #members + 1] end
        map[h] = pick(order, world.copies, world.spread)
      end
      return map
    end }]]))
    for nodes = 1, 12 do
      for copies = 1, 5 do
        local world = placement_world(nodes, 16, copies, 1)
        for i, member in ipairs(world.members) do member.labels.zone = tostring(i * i * copies % 7 % 3) end
        assert.same(assert(ring:evaluate(world)), assert(builtin("placement", "range"):evaluate(world)))
      end
    end
  end)

  it("include `rendezvous`, which spreads 4,096 shards evenly and moves only a new node's share", function()
    local policy = builtin("placement", "rendezvous")
    for _, zones in ipairs { false, 4 } do
      local world = placement_world(40, 4096, 2, zones or nil)
      world.current = assert(policy:evaluate(kit.without(world, "n7")))
      local map = assert(policy:evaluate(world))
      local moved, share = kit.moves(world.current, map).copies, 4096 * 2 / 40
      assert.is_true(moved > share * 0.9 and moved < share * 1.1, moved)
      assert.is_true(kit.spread(world, map) < 1.1, kit.spread(world, map))
      if zones then assert.equal(0, kit.colocated(world, map, "zone")) end
      world.current = map
      assert.same({ hyphae = 0, copies = 0, primaries = 0 }, kit.moves(map, assert(policy:evaluate(world))))
    end
  end)
end)

describe("the built-in policies other than placement", function()
  it("return a result for 4,096 members, 5,000 daemons and 1,024 septa", function()
    local daemons, septa = {}, {}
    for i = 1, 5000 do daemons[i] = { id = "d" .. i, labels = {}, runs = i % 3, away_ms = 0 } end
    for i = 1, 1024 do septa[i] = { name = "s" .. i, kind = "durable", hyphae = 64, copies = 2 } end
    local large = { assignment = { daemons = daemons }, balance = { septa = septa } }
    for kind, names in pairs {
      voters = { "odd", "labelled", "three" }, topology = { "mesh", "cohort-stars", "one-star" },
      election = { "spread", "sticky", "preferred" }, queue = { "least-busy", "near", "by-weight" },
      assignment = { "steady", "preferred", "by-hand" }, balance = { "gentle", "careful", "hurried" },
    } do
      local world = kit.world(kind, large[kind] or { nodes = 4096, zones = 3 })
      for _, name in ipairs(names) do assert.is_nil((select(2, builtin(kind, name):evaluate(world)))) end
    end
  end)
end)
