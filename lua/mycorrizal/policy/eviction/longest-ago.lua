-- Eviction: a full cache samples some entries, and evicts the least recently used one. This suits data that is used
-- in bursts and then no longer needed.

return {
  kind = "eviction",
  doc = "Samples 12 cache entries, and evicts the least recently used one (LRU).",
  options = {
    samples = {
      type = "integer", default = 12,
      doc = "entries to sample per eviction; larger samples are more accurate",
    },
  },

  evict = function(_, options)
    return { algorithm = "lru", samples = options.samples }
  end,

  examples = {
    {
      given = { septum = "pages", size = 0, entries = 100000, hyphae = 64, idle_ms = 0 },
      expect = { algorithm = "lru", samples = 12 },
    },
  },
}
