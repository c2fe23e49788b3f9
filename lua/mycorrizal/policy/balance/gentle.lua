-- Rebalancing speed: moves hyphae (shards) in the background, with little effect on reads and writes.

return {
  kind = "balance",
  doc = "During rebalancing, each node copies four shards at a time, and spends 2 % of its time on copying. Shards "
    .. "that have too few replicas are copied before other shards, and at a higher speed.",
  options = {
    at_once = { type = "integer", default = 4, doc = "number of shards that a node copies concurrently" },
    mib_per_s = { type = "integer", default = 32, doc = "rebalancing rate per node, in MiB per second" },
    share = { type = "integer", default = 2, doc = "percentage of a node's time to spend on rebalancing" },
    first = {
      type = "string", default = "",
      doc = "name of a septum (key-value bucket) whose shards are moved first during rebalancing",
    },
  },

  moves = function(world, options)
    local order = {}
    for _, septum in ipairs(world.septa) do
      if septum.name == options.first then order[1] = septum.name end
    end
    return { at_once = options.at_once, bytes_per_s = options.mib_per_s << 20, share = options.share, order = order }
  end,

  examples = {
    {
      given = { septa = { { name = "carts", kind = "durable", hyphae = 64, copies = 2 } } },
      expect = { at_once = 4, bytes_per_s = 33554432, share = 2, order = {} },
    },
  },
}
