-- Eviction: a full cache samples some entries, and evicts the least frequently used one.

return {
  kind = "eviction",
  doc = "Samples 12 cache entries, and evicts the least frequently used one (LFU). Each entry's use count decreases "
    .. "every minute.",
  options = {
    samples = {
      type = "integer", default = 12,
      doc = "entries to sample per eviction; larger samples are more accurate",
    },
    decay_s = {
      type = "integer", default = 60,
      doc = "seconds without access after which an entry's use count decreases; 0 means that counts never decrease",
    },
  },

  evict = function(_, options)
    return { algorithm = "lfu", samples = options.samples, decay_s = options.decay_s }
  end,

  examples = {
    {
      given = { septum = "pages", size = 1073741824, entries = 0, hyphae = 64, idle_ms = 0 },
      expect = { algorithm = "lfu", samples = 12, decay_s = 60 },
    },
  },
}
