-- Uploads a septum to the object store on a cron schedule, and earlier if many changes have accumulated.

return {
  kind = "persistence",
  doc = "Backs up on a cron schedule (nightly by default), or sooner if many bytes or writes are waiting to be backed "
    .. "up.",
  options = {
    cron = { type = "string", default = "0 3 * * *", doc = "cron expression; UTC unless it ends in a time zone" },
    bytes = {
      type = "integer", default = 67108864,
      doc = "back up before the scheduled time if a node has this many bytes that are not backed up yet",
    },
    writes = {
      type = "integer", default = 1000000,
      doc = "back up before the scheduled time if a node has this many writes that are not backed up yet",
    },
    snapshot_segments = { type = "integer", default = 16, doc = "number of incremental uploads after which a full "
      .. "snapshot is uploaded" },
    retain_ms = { type = "integer", default = 604800000, doc = "how long restore points are retained" },
  },

  plan = function(_, options)
    return {
      cron = options.cron,
      bytes = options.bytes,
      writes = options.writes,
      snapshot_segments = options.snapshot_segments,
      retain_ms = options.retain_ms,
    }
  end,

  examples = {
    {
      given = { septum = "carts", kind = "durable", level = "disk", hyphae = 64 },
      expect = function(plan) return plan.cron == "0 3 * * *" and plan.every_ms == nil end,
    },
  },
}
