-- Placement by rendezvous hashing, with the replicas of each hypha (shard) in different zones where possible. This
-- policy applies to all septa. To get the same effect for one septum under any built-in policy, set its option
-- `spread`.

local function lot(seed, id, weight, h)
  local fraction = ((hash(seed .. "/" .. id, h) >> 11) + 0.5) / (1 << 53)
  return -weight / math.log(fraction)
end

local function lots(world, h)
  local list = {}
  for i, member in ipairs(world.members) do
    list[i] = lot(world.septum, member.id, math.max(member.weight or 1, 1e-9), h)
  end
  return list
end

local function member(id, zone)
  return { id = id, name = "node-" .. id, labels = { zone = zone }, weight = 1.0 }
end

return {
  kind = "placement",
  doc = "Rendezvous hashing that places the replicas of a shard in different zones where possible.",
  options = { spread = { type = "string", default = "zone", doc = "label that identifies a node's zone" } },

  place = function(world, options)
    if rendezvous then
      local weights = {}
      for i, one in ipairs(world.members) do weights[i] = math.max(one.weight or 1, 1e-9) end
      return rendezvous(world, world.members, world.copies, world.spread or options.spread, weights)
    end
    -- The same result, for nodes whose version has no rendezvous() during a rolling upgrade.
    local map = {}
    for h = 1, world.hyphae do
      map[h] = pick(world.members, world.copies, world.spread or options.spread, lots(world, h))
    end
    return map
  end,

  examples = {
    {
      given = {
        septum = "carts", hyphae = 64, copies = 2, current = {},
        members = { member("a", "x"), member("b", "x"), member("c", "y") },
      },
      expect = function(map)
        for _, ids in ipairs(map) do
          assert(#ids == 2, "expected two replicas")
          assert(ids[1] == "c" or ids[2] == "c", "policy example failed: expected one replica in zone y")
        end
      end,
    },
    {
      given = {
        septum = "carts", hyphae = 8, copies = 2, current = {}, members = { member("a", "x"), member("b", "x") },
      },
      expect = function(map)
        for _, ids in ipairs(map) do
          assert(#ids == 2, "policy example failed: expected two replicas even in a single zone")
        end
      end,
    },
  },
}
