-- Builds the status report that a daemon sends to its control plane.

local directory <const> = require "mycorrizal.io.directory"
local loop <const> = require "mycorrizal.io.loop"
local remote_permissions <const> = require "mycorrizal.daemon.remote_permissions"

local M <const> = { SIZE_MAX = "1MiB" } -- The control plane rejects a request with a larger report.

-- Returns the number of failed records on this daemon. The septum does not exist until the first one fails.
local function count_failed_records(node)
  local failed_septum = node.mycel:septum "failed"
  return failed_septum and failed_septum:count() or 0
end

local function redact_causes(node, paused_tables)
  local redacted <const> = {}
  for i, pause in ipairs(paused_tables) do
    redacted[i] = {
      table = pause.table, step = pause.step, since_ms = pause.since_ms,
      cause = remote_permissions.redact_records(node.remote, pause.cause),
    }
  end
  return redacted
end

-- Marks a workflow as retrying or stalled if the cluster rejects its records. The workflow cannot notice that itself,
-- because it only writes to a local outbox. A run that has ended can still have records in its outbox.
local function add_forwarding_errors(node, forwarder, status, row)
  local has_ended <const> = status.state == "done" or status.state == "waiting"
  if status.state ~= "running" and not (has_ended and status.written > 0) then return end
  for _, outbox in ipairs(status.outboxes or {}) do
    local reason <const>, since_ms <const> = forwarder:last_failure(outbox.into)
    if reason then
      local message <const> = ("%s: cannot forward records to %s in the cluster: %s"):format(
        outbox.step, outbox.into, reason)
      if loop.wall_ms() - since_ms >= node.workflows:stalled_after_ms() then
        row.state, row.message = "stalled", remote_permissions.redact_records(node.remote, message)
        row.stall = { step = outbox.step, since_ms = since_ms, outbox = outbox.into }
        row.is_retrying, row.waiting_for = nil, nil
        return
      end
      row.is_retrying = true
      if not has_ended then row.message = remote_permissions.redact_records(node.remote, message .. "; retrying") end
    end
  end
end

-- Returns the status of each outbox (records awaiting forwarding), and notes a blocked one in its workflow's status. An
-- outbox can outlive its destination, as after a rollback, so it can be blocked while the workflow runs normally.
local function outbox_statuses(node, forwarder, workflows)
  local outboxes <const> = forwarder:status()
  for _, outbox in ipairs(outboxes) do
    local _, since_ms = forwarder:last_failure(outbox.into)
    local stall_threshold_ms <const> = node.workflows and node.workflows:stalled_after_ms() or 0
    outbox.is_blocked = since_ms and outbox.records > 0 and loop.wall_ms() - since_ms >= stall_threshold_ms or nil
    for _, row in ipairs(outbox.is_blocked and workflows or {}) do
      if row.name == outbox.workflow and not row.message then
        row.message = ("earlier records for %s cannot be forwarded; run pulse doctor"):format(outbox.into)
      end
    end
  end
  return outboxes
end

--- Returns the status of the daemon and its workflows.
---@param node myco.node
---@param forwarder myco.daemon.forwarder?
---@return table
function M.build(node, forwarder)
  local workflows = {}
  for i, item in ipairs(node.workflows and node.workflows:list() or {}) do
    workflows[i] = {
      name = item.name, state = item.state, message = remote_permissions.redact_records(node.remote, item.message),
      version = item.version, records = item.records, written = item.written, failed = item.failed, lag = item.lag,
      of_version = item.of_version, refused = item.refused, given = item.given, rate = item.rate,
      stall = item.stall, is_retrying = item.is_retrying, is_busy = item.is_busy, waiting_for = item.waiting_for,
      is_opening = item.is_opening, failed_total = item.failed_total, missing_input = item.missing_input,
      paused_tables = item.paused_tables and redact_causes(node, item.paused_tables), unapplied = item.unapplied,
    }
    if forwarder then add_forwarding_errors(node, forwarder, item, workflows[i]) end
  end
  return {
    version = require("mycorrizal").version, workflows = workflows, memory = loop.memory(),
    connections = node.workflows and node.workflows:connection_types(),
    failed = count_failed_records(node), disk_free = (directory.space(node.data)),
    forwards = forwarder and outbox_statuses(node, forwarder, workflows) or nil, answers = true,
    takes_failed = true,
  }
end

return M
