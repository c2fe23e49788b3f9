-- Sharding: spreads keys evenly by their hash.

return {
  kind = "sharding",
  doc = "Chooses the shard by hashing the key. If the key contains a {tag}, only the tag is hashed, as in Redis "
    .. "Cluster.",

  shard = function() return { strategy = "hash" } end,

  examples = {
    { given = { septum = "carts", kind = "durable", hyphae = 64 }, expect = { strategy = "hash" } },
  },
}
