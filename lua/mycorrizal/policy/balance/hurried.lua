-- Rebalancing speed: moves hyphae (shards) quickly, for example in a maintenance window in which machines are
-- replaced.

return {
  kind = "balance",
  doc = "Rebalances quickly: each node copies sixteen shards at a time, at 256 MiB per second. Copying at this speed "
    .. "slows down the application's reads and writes.",

  moves = function() return { at_once = 16, bytes_per_s = 256 << 20, share = 60 } end,

  examples = {
    {
      given = { septa = { { name = "carts", kind = "durable", hyphae = 64, copies = 2 } } },
      expect = { at_once = 16, bytes_per_s = 268435456, share = 60 },
    },
  },
}
