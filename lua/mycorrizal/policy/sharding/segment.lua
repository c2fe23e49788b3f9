-- Sharding: keys with the same segment, such as the tenant in "acme:cart:7", share a shard.

return {
  kind = "sharding",
  doc = "Chooses the shard by hashing one segment of the key, such as a tenant ID, so that all keys with that segment "
    .. "are in the same shard.",
  options = {
    segment = { type = "integer", default = 1, doc = "position of the key segment to hash; 1 is the first segment" },
    separator = { type = "string", default = ":", doc = "single-byte separator between the segments of a key" },
    septum = {
      type = "string", default = "",
      doc = "name of the septum (key-value bucket) to apply this policy to; empty means all of them",
    },
  },

  shard = function(world, options)
    if options.septum ~= "" and options.septum ~= world.septum then return { strategy = "hash" } end
    return { strategy = "segment", segment = options.segment, separator = options.separator }
  end,

  examples = {
    {
      given = { septum = "carts", kind = "durable", hyphae = 64 },
      expect = { strategy = "segment", segment = 1, separator = ":" },
    },
  },
}
