-- Placement by capacity: a node that is started with --labels weight=2 gets twice as many hyphae (shards) as a node
-- without the label.

--- A number above zero; "0" keeps a node free of hyphae while there is another.
local function weight(member, label)
  return math.max(tonumber(member.labels[label] or "") or member.weight or 1, 0)
end

local function lot(seed, id, weight_of, h)
  local fraction = ((hash(seed .. "/" .. id, h) >> 11) + 0.5) / (1 << 53)
  return weight_of > 0 and -weight_of / math.log(fraction) or fraction - 1
end

local function lots(world, h, label)
  local list = {}
  for i, member in ipairs(world.members) do list[i] = lot(world.septum, member.id, weight(member, label), h) end
  return list
end

local function member(id, weight_of)
  return { id = id, name = "node-" .. id, labels = { weight = weight_of }, weight = 1.0 }
end

return {
  kind = "placement",
  doc = "Distributes shards by rendezvous hashing, in proportion to each node's `weight` label.",
  options = { label = { type = "string", default = "weight", doc = "node label that holds the node's weight" } },

  place = function(world, options)
    if rendezvous then
      local weights = {}
      for i, one in ipairs(world.members) do weights[i] = weight(one, options.label) end
      return rendezvous(world, world.members, world.copies, world.spread, weights)
    end
    -- The same result, for nodes whose version has no rendezvous() during a rolling upgrade.
    local map = {}
    for h = 1, world.hyphae do
      map[h] = pick(world.members, world.copies, world.spread, lots(world, h, options.label))
    end
    return map
  end,

  examples = {
    {
      given = { septum = "carts", hyphae = 600, copies = 1, members = { member("a"), member("b", "2") }, current = {} },
      expect = function(map)
        local count = 0
        for _, ids in ipairs(map) do count = count + (ids[1] == "b" and 1 or 0) end
        assert(count > 350 and count < 450,
          "policy example failed: expected about 400 of the 600 shards on the heavier node, got " .. count)
      end,
    },
    {
      given = { septum = "carts", hyphae = 8, copies = 2, members = { member("a", "0"), member("b") }, current = {} },
      expect = function(map)
        for _, ids in ipairs(map) do
          assert(ids[1] == "b" and ids[2] == "a",
            "policy example failed: expected node b as the primary, because node a has weight 0")
        end
      end,
    },
  },
}
