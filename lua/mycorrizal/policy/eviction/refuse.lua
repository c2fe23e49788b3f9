-- Eviction: a full cache evicts nothing. Use this when writers should get an error and decide what to delete.

return {
  kind = "eviction",
  doc = "A full cache rejects new entries (ENOSPC), and removes only expired entries.",

  evict = function() return { algorithm = "none" } end,

  examples = {
    {
      given = { septum = "pages", size = 1073741824, entries = 0, hyphae = 64, idle_ms = 0 },
      expect = { algorithm = "none" },
    },
  },
}
