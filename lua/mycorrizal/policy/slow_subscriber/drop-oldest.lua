-- Slow subscribers: drops the oldest messages, because recent events are usually the most useful.

return {
  kind = "slow_subscriber",
  doc = "If a subscriber's queue is full, drops its oldest messages, and tells the subscriber how many were dropped.",

  react = function() return "drop_oldest" end,

  examples = {
    { given = { subject = "news.>", queue = "", waiting = 70000, bytes = 16777216 }, expect = "drop_oldest" },
  },
}
