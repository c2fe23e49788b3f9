-- Rollout of a new workflow version: all daemons receive it immediately, even if it fails.

return {
  kind = "rollout",
  doc = "Deploys a new version to all daemons immediately, and never rolls back automatically.",

  judge = function() return { next = "on" } end,

  examples = {
    {
      given = {
        workflow = "orders", version = 5, state = "trying", for_ms = 0,
        now = { daemons = 1, stopped = 1, records = 10, failed = 10 },
        before = { daemons = 3, stopped = 0, records = 90000, failed = 90 },
      },
      expect = { next = "on" },
    },
  },
}
