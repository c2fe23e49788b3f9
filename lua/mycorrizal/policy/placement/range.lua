-- Placement by contiguous ranges: adjacent hyphae (shards) are on the same node, so related data can be read from one
-- node. When a member joins or leaves, the range boundaries shift, which moves more data than rendezvous hashing.

--- The member whose run it is, then those of the runs that follow.
local function ranking(members, h, hyphae)
  local first, ranked = (h - 1) * #members // hyphae, {}
  for i = 1, #members do ranked[i] = members[(first + i - 1) % #members + 1] end
  return ranked
end

local function member(id)
  return { id = id, name = "node-" .. id, labels = {}, weight = 1.0 }
end

return {
  kind = "placement",
  doc = "Assigns each node a contiguous range of shards. Their replicas go to the next nodes in order.",

  place = function(world)
    local map = {}
    for h = 1, world.hyphae do
      map[h] = pick(ranking(world.members, h, world.hyphae), world.copies, world.spread)
    end
    return map
  end,

  examples = {
    {
      given = { septum = "s", hyphae = 4, copies = 2, members = { member("a"), member("b") }, current = {} },
      expect = { { "a", "b" }, { "a", "b" }, { "b", "a" }, { "b", "a" } },
    },
    {
      given = {
        septum = "s", hyphae = 5, copies = 1, members = { member("a"), member("b"), member("c") }, current = {},
      },
      expect = { { "a" }, { "a" }, { "b" }, { "b" }, { "c" } },
    },
  },
}
