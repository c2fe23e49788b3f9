-- Rebalancing speed: moves hyphae (shards) as slowly as possible, for clusters that are busy all day. Durable data
-- moves first.

return {
  kind = "balance",
  doc = "Rebalances slowly: each node copies one shard at a time, at 4 MiB per second. Shards of durable septa "
    .. "(key-value buckets) move before those of caches.",
  options = { mib_per_s = { type = "integer", default = 4, doc = "rebalancing rate per node, in MiB per second" } },

  moves = function(world, options)
    local order = {}
    for _, kind in ipairs { "durable", "cache" } do
      for _, septum in ipairs(world.septa) do
        if septum.kind == kind then order[#order + 1] = septum.name end
      end
    end
    return { at_once = 1, bytes_per_s = options.mib_per_s << 20, share = 1, order = order }
  end,

  examples = {
    {
      given = {
        septa = {
          { name = "pages", kind = "cache", hyphae = 64, copies = 1 },
          { name = "carts", kind = "durable", hyphae = 64, copies = 2 },
        },
      },
      expect = { at_once = 1, bytes_per_s = 4194304, share = 1, order = { "carts", "pages" } },
    },
  },
}
