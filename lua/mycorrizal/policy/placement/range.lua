-- Placement by contiguous ranges: adjacent hyphae (shards) are on the same node, so related data can be read from one
-- node. When a member joins or leaves, the range boundaries shift, which moves more data than rendezvous hashing.

--- Returns `list` with `first` in front. If that exceeds `count`, the member that pick() would take last is left out.
local function prepend(first, list, count, label)
  local longer, seen, worst, worst_rank = { first, table.unpack(list) }, {}, 1, 0
  if #longer <= count then return longer end
  for n = 1, #longer do
    local value = label and longer[n].labels[label] or ""
    local rank = (seen[value] or 0) + 1
    seen[value] = rank
    if rank >= worst_rank then worst, worst_rank = n, rank end
  end
  table.remove(longer, worst)
  return longer
end

--- For each member, the holders of its range: itself and the next members in the ring. Each list follows from the
--- next member's, so two backward turns around the ring find them all.
local function successors(world)
  local members, lists, list = world.members, {}, {}
  for i = #members, 1, -1 do list = prepend(members[i], list, world.copies, world.spread) end
  for i = #members, 1, -1 do
    for n = #list, 1, -1 do
      if list[n] == members[i] then
        list = { table.unpack(list) }
        table.remove(list, n)
      end
    end
    list = prepend(members[i], list, world.copies, world.spread)
    lists[i] = list
  end
  return lists
end

local function member(id)
  return { id = id, name = "node-" .. id, labels = {}, weight = 1.0 }
end

return {
  kind = "placement",
  doc = "Makes each node the primary of a contiguous range of shards. The replicas of those shards are placed on the "
    .. "next nodes in the list of nodes.",

  place = function(world)
    local map, lists = {}, successors(world)
    for h = 1, world.hyphae do
      map[h] = pick(lists[(h - 1) * #lists // world.hyphae + 1] or {}, world.copies, world.spread)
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
