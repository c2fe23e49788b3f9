-- Slow subscribers: queue groups process work that must not be lost, so publishers wait for them. All other
-- subscribers lose their oldest messages.

return {
  kind = "slow_subscriber",
  doc = "If a queue group is too slow, publishers wait until its queue has space. A slow subscriber that is not in a "
    .. "queue group loses its oldest queued messages.",

  react = function(world) return world.queue ~= "" and "block" or "drop_oldest" end,

  examples = {
    { given = { subject = "orders.>", queue = "billing", waiting = 70000, bytes = 16777216 }, expect = "block" },
    { given = { subject = "orders.>", queue = "", waiting = 70000, bytes = 16777216 }, expect = "drop_oldest" },
  },
}
