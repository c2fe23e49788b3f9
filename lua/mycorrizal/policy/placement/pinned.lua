-- Placement on dedicated nodes. A node that is started with --labels septa=carts+orders holds only those two septa.
-- All other septa are placed on the nodes without that label.

--- Whether the list "carts+orders" names it.
local function names(list, septum)
  return ("+" .. list .. "+"):find("+" .. septum .. "+", 1, true) ~= nil
end

--- Those that are pinned to it; else those that are pinned to nothing; else all.
local function fit(world, label)
  local own, free = {}, {}
  for _, member in ipairs(world.members) do
    local list = member.labels[label]
    if list and names(list, world.septum) then own[#own + 1] = member end
    if not list then free[#free + 1] = member end
  end
  return #own > 0 and own or #free > 0 and free or world.members
end

local function lots(world, members, h)
  local list = {}
  for i, member in ipairs(members) do list[i] = hash(world.septum .. "/" .. member.id, h) >> 11 end
  return list
end

local function member(id, septa)
  return { id = id, name = "node-" .. id, labels = { septa = septa }, weight = 1.0 }
end

return {
  kind = "placement",
  doc = "Places each septum (bucket) on the nodes that list it in their `septa` label. Septa that no node lists are "
    .. "placed on the nodes that have no `septa` label.",
  options = { label = { type = "string", default = "septa", doc = "name of the node label whose value lists the septa "
    .. "(key-value buckets) to place on that node" } },

  place = function(world, options)
    local members, map = fit(world, options.label), {}
    if rendezvous then return rendezvous(world, members, world.copies, world.spread) end
    -- The same result, for nodes whose version has no rendezvous() during a rolling upgrade.
    for h = 1, world.hyphae do map[h] = pick(members, world.copies, world.spread, lots(world, members, h)) end
    return map
  end,

  examples = {
    {
      given = {
        septum = "carts", hyphae = 2, copies = 1, current = {},
        members = { member("a"), member("b", "orders+carts"), member("c", "cart") },
      },
      expect = { { "b" }, { "b" } },
    },
    {
      given = {
        septum = "users", hyphae = 2, copies = 2, current = {}, members = { member("a"), member("b", "carts") },
      },
      expect = { { "a" }, { "a" } },
    },
    {
      given = { septum = "users", hyphae = 1, copies = 1, current = {}, members = { member("b", "carts") } },
      expect = { { "b" } },
    },
  },
}
