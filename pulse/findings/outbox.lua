-- Rules of `pulse doctor` for items that are stuck: in outboxes, as delayed messages, or in a consumer group.

local platform <const> = require "mycorrizal.io.platform"
local text <const> = require "mycorrizal.text"

-- A backlog is reported once it is this old. That is longer than a failover of the target stream or queue takes.
local BACKLOG_AGE_WARNING_MS <const> = 10 * 1000

---@type pulse.rules
local M <const> = { node = {}, cluster = {} }

-- Sums the undelivered outbox items per septum and target over all primaries. Older releases do not report them.
local function collect_backlogs(facts)
  local backlogs <const>, by_id <const> = {}, {}
  for _, node in ipairs(facts.nodes) do
    for _, entry in ipairs(node.health and node.health.outbox or {}) do
      local id <const> = table.concat({ entry.septum, entry.kind, entry.target }, "/")
      if not by_id[id] then
        by_id[id] = { septum = entry.septum, kind = entry.kind, target = entry.target, items = 0, age_ms = 0 }
        backlogs[#backlogs + 1] = by_id[id]
      end
      local backlog <const> = by_id[id]
      backlog.items, backlog.age_ms = backlog.items + entry.items, math.max(backlog.age_ms, entry.age_ms)
      backlog.full, backlog.deleted = backlog.full or entry.full, backlog.deleted or entry.deleted
      backlog.error = backlog.error or entry.error ~= "" and entry.error or nil
    end
  end
  return backlogs
end

local function describe_backlog(backlog)
  local target_label <const> = backlog.target == "" and "_timed" or ("the %s %s"):format(backlog.kind, backlog.target)
  local cause <const> = backlog.deleted and "the stream was deleted" or backlog.error or "the target does not respond"
  return ("%s: %d %s%s in the outbox for %s, and the oldest is %s old%s: %s"):format(
    backlog.septum, backlog.items, backlog.kind == "queue" and "job" or "message",
    backlog.items == 1 and " waits" or "s wait", target_label, text.show_duration(backlog.age_ms),
    backlog.full and "; the outbox is full, so transactions fail" or "", cause)
end

local function backlog_advice(backlog)
  local remedy <const> = backlog.deleted and ("create a stream named %s to receive the backlog"):format(backlog.target)
    or "remove that cause, and delivery continues automatically"
  if backlog.target == "" then return remedy end
  return remedy .. "; or discard the backlog with: pulse -e " .. platform.quote(
    ("node.mycel:septum(%q):discard_outbox { %s = %q }"):format(backlog.septum, backlog.kind, backlog.target))
end

function M.cluster.outbox_backlog(report, facts)
  for _, backlog in ipairs(collect_backlogs(facts)) do
    if backlog.full or backlog.deleted or backlog.age_ms >= BACKLOG_AGE_WARNING_MS then
      report((backlog.full or backlog.deleted) and "problem" or "warning", describe_backlog(backlog),
        backlog_advice(backlog))
    end
  end
end

function M.node.delayed_rejected(report, node)
  if not node.checkup or node.checkup.metrics.mycorrizal_timed_rejected ~= 1 then return end
  report("problem", "delayed or scheduled items are overdue, because they are too large, their stream or queue is "
    .. "full, or a subscriber with slow=block is stuck", "the node's log names the cause: raise that limit, or fix or "
    .. "stop the subscriber, which `pulse trace SUBJECT` lists; or cancel the overdue items in `pulse delayed`")
end

function M.node.message_failing(report, node)
  for _, entry in ipairs(node.health and node.health.failing_messages or {}) do
    local group <const> = ("the consumer group %s of the stream %s"):format(entry.group, entry.stream)
    local position <const> = ("offset %d of partition %d"):format(entry.offset, entry.partition)
    if entry.error then
      report("warning", ("%s cannot move %s to its dead-letter stream: %s"):format(group, position, entry.error),
        "correct the cause that the node's log names, or delete the message")
    else
      report("warning", ("%s has failed %d times on %s"):format(group, entry.failures, position),
        "fix the handler, whose error is in its node's log, or set the consumer options `retries` and `dead_letters`")
    end
  end
end

return M
