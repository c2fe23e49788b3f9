-- Like `steady`, but the object store is at most about one second behind, at the cost of more requests and smaller
-- segments.

local MINUTE <const>, HOUR <const>, DAY <const> = 60000, 3600000, 86400000

return {
  kind = "persistence",
  doc = "Uploads changes to the object store every second. Retains restore points for seven days, with longer "
    .. "intervals between the older ones.",

  plan = function()
    return {
      every_ms = 1000,
      snapshot_segments = 64,
      retain_ms = 7 * DAY,
      thin = {
        { after_ms = HOUR, every_ms = 10 * MINUTE },
        { after_ms = 6 * HOUR, every_ms = HOUR },
        { after_ms = 2 * DAY, every_ms = 6 * HOUR },
      },
    }
  end,

  examples = {
    {
      given = { septum = "carts", kind = "durable", level = "disk", hyphae = 64 },
      expect = function(plan) return plan.every_ms == 1000 end,
    },
  },
}
