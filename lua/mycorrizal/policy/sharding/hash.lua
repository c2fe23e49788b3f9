-- Sharding: spreads keys evenly by their hash.

return {
  kind = "sharding",
  doc = "Hashes the whole key, or only its {tag} if it has one.",

  shard = function() return { strategy = "hash" } end,

  examples = {
    { given = { septum = "carts", kind = "durable", hyphae = 64 }, expect = { strategy = "hash" } },
  },
}
