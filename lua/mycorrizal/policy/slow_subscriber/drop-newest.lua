-- Slow subscribers: drops the newest messages, so the messages that are already queued have no gaps.

return {
  kind = "slow_subscriber",
  doc = "If a subscriber's queue is full, drops new messages until the queue has space, and tells the subscriber how "
    .. "many were dropped.",

  react = function() return "drop_newest" end,

  examples = {
    { given = { subject = "trace.>", queue = "", waiting = 70000, bytes = 16777216 }, expect = "drop_newest" },
  },
}
