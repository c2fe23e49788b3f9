-- Sharding: each shard holds a range of keys, so that a scan returns keys in order.

return {
  kind = "sharding",
  doc = "Divides the keys into ordered ranges at the given split keys.",
  options = {
    splits = { type = "string", default = "g,n,t", doc = "sorted, comma-separated list of keys; each key starts a new "
      .. "range" },
    septum = { type = "string", default = "", doc = "name of the septum to apply this policy to; empty means all "
      .. "septa" },
  },

  shard = function(world, options)
    if options.septum ~= "" and options.septum ~= world.septum then return { strategy = "hash" } end
    local splits = {}
    for key in options.splits:gmatch("[^,]+") do splits[#splits + 1] = key end
    return { strategy = "range", splits = splits }
  end,

  examples = {
    {
      given = { septum = "words", kind = "durable", hyphae = 4 },
      expect = { strategy = "range", splits = { "g", "n", "t" } },
    },
  },
}
