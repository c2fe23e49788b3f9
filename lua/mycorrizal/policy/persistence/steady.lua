-- The default: uploads every few seconds, and keeps a week of restore points that are thinned with age.

local MINUTE <const>, HOUR <const>, DAY <const> = 60000, 3600000, 86400000

return {
  kind = "persistence",
  doc = "Uploads changes to the object store every five seconds. Retains restore points for seven days, with longer "
    .. "intervals between the older ones.",
  options = {
    every_ms = { type = "integer", default = 5000, doc = "time between uploads" },
    snapshot_segments = { type = "integer", default = 16, doc = "number of incremental uploads after which a full "
      .. "snapshot is uploaded" },
    retain_ms = { type = "integer", default = 604800000, doc = "how long restore points are retained" },
  },

  plan = function(_, options)
    return {
      every_ms = options.every_ms,
      snapshot_segments = options.snapshot_segments,
      retain_ms = options.retain_ms,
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
      expect = function(plan) return plan.every_ms == 5000 and plan.retain_ms == 7 * DAY and #plan.thin == 3 end,
    },
  },
}
