-- Rollout of a new workflow version: one canary daemon runs it first. If it succeeds there, the other daemons follow.

local function format_percent(part, total) return ("%.3g %%"):format(100 * part / math.max(total, 1)) end

local function fraction(part, total) return (part or 0) / math.max(total, 1) end

-- Returns why the rollout must wait, or nil. If the workflow has input, the new version must first deliver a record.
local function reason_to_wait(world, options)
  local stats_now, before = world.now, world.before
  local blocked_limit = world.state == "spreading" and fraction(before.blocked, before.daemons) + options.stopped or 0
  if fraction(stats_now.blocked, stats_now.daemons) > blocked_limit then
    return "waiting for the new version to recover: it is retrying, stalled, paused or failed"
  end
  local has_work = stats_now.failed > 0 or stats_now.records > 0 and (before.written or 0) > 0 or (before.busy or 0) > 0
  if stats_now.written == 0 and has_work then return "waiting for the new version to deliver its first record" end
end

return {
  kind = "rollout",
  doc = "Tests a new workflow version on one daemon for a minute. It is rolled back if a step stalls, or if its "
    .. "rate of failed records is higher than that of the previous version.",
  options = {
    hold_ms = {
      type = "integer", default = 60000,
      doc = "how long a new workflow version is monitored for failures, first on one daemon and then on all daemons",
    },
    records = { type = "integer", default = 100, doc = "minimum number of records needed to compare the failure rates "
      .. "of two versions" },
    more = { type = "number", default = 0.01, doc = "how much the fraction of failed records may rise before the new "
      .. "version is rolled back" },
    stopped = {
      type = "number", default = 0.2,
      doc = "how much the fraction of daemons on which the workflow fails or stalls may rise before the new version is "
        .. "rolled back",
    },
  },

  judge = function(world, options)
    local stats_now, before = world.now, world.before
    if fraction(stats_now.stopped, stats_now.daemons) > fraction(before.stopped, before.daemons) + options.stopped then
      return { next = "back", reason = ("the new version stopped with an error on %d of %d daemons")
        :format(stats_now.stopped, stats_now.daemons) }
    end
    if fraction(stats_now.stalled, stats_now.daemons) > fraction(before.stalled, before.daemons) + options.stopped then
      return { next = "back", reason = ("the new version stalled on %d of %d daemons: %s")
        :format(stats_now.stalled, stats_now.daemons, stats_now.stall_reason) }
    end
    if stats_now.records >= options.records
      and fraction(stats_now.failed, stats_now.records) > fraction(before.failed, before.records) + options.more then
      return { next = "back", reason = ("%s of the records failed, compared with %s in the previous version"):format(
        format_percent(stats_now.failed, stats_now.records), format_percent(before.failed, before.records)) }
    end
    if world.for_ms < options.hold_ms then return { next = "wait" } end
    local reason = reason_to_wait(world, options)
    return { next = reason and "wait" or "on", reason = reason }
  end,

  examples = {
    {
      given = {
        workflow = "orders", version = 5, state = "trying", for_ms = 9000,
        now = { daemons = 1, stopped = 0, records = 1000, failed = 120 },
        before = { daemons = 3, stopped = 0, records = 90000, failed = 90 },
      },
      expect = { next = "back", reason = "12 % of the records failed, compared with 0.1 % in the previous version" },
    },
    {
      given = {
        workflow = "orders", version = 5, state = "trying", for_ms = 61000,
        now = { daemons = 1, stopped = 0, records = 20, failed = 2 },
        before = { daemons = 3, stopped = 0, records = 90000, failed = 90 },
      },
      expect = { next = "on" },
    },
    {
      given = {
        workflow = "orders", version = 5, state = "spreading", for_ms = 9000,
        now = { daemons = 3, stopped = 1, records = 0, failed = 0 },
        before = { daemons = 3, stopped = 0, records = 0, failed = 0 },
      },
      expect = { next = "back", reason = "the new version stopped with an error on 1 of 3 daemons" },
    },
    {
      given = {
        workflow = "orders", version = 5, state = "trying", for_ms = 61000,
        now = { daemons = 1, stopped = 0, records = 20, written = 0, failed = 0 },
        before = { daemons = 3, stopped = 0, records = 90000, written = 89910, failed = 90 },
      },
      expect = { next = "wait", reason = "waiting for the new version to deliver its first record" },
    },
  },
}
