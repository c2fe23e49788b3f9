-- Rules of `pulse doctor` for workflows, on nodes and on daemons.

local list_if_exists <const> = require "pulse.list_if_exists"
local platform <const> = require "mycorrizal.io.platform"
local workflow_location <const> = require "mycorrizal.command.workflow_location"

---@class pulse.facts
---@field workflows table[]?
---@field published table[]?
---@field failure_reasons table[]?

---@class pulse.finding
---@field workflow string?
---@field daemon string?
---@field outbox string? the stream or septum to which the daemon cannot forward records

---@type pulse.rules
local M <const> = { node = {}, cluster = {} }

function M.gather(facts, targets)
  local workflow_entries <const> = workflow_location.list_on_all_nodes(targets)
  if workflow_entries then
    facts.workflows = {}
    for i, entry in ipairs(workflow_entries) do facts.workflows[i] = entry.item end
  end
  facts.published = list_if_exists(targets.client, facts, "definitions", "workflow published")
  if facts.workflows and not facts.workflows[1] then -- The private node of `workflow run` lists no workflow.
    facts.failure_reasons = list_if_exists(targets.client, facts, "failed", "failed reasons")
  end
  return facts.workflows ~= nil and facts.published ~= nil
end

-- Calls visit(status, where) for each workflow on a node or on a connected daemon.
local function each_workflow(facts, visit)
  for _, status in ipairs(facts.workflows or {}) do
    visit(status, { node = status.node ~= "" and status.node or nil, workflow = status.name })
  end
  for _, daemon in ipairs(facts.daemons or {}) do
    if daemon.state == "connected" then
      for _, status in ipairs(daemon.workflows) do
        visit(status, { node = daemon.name, workflow = status.name, daemon = daemon.name })
      end
    end
  end
end

function M.cluster.workflow_failed(report, facts)
  each_workflow(facts, function(status, subject)
    if status.state ~= "failed" and status.state ~= "wrong" then return end
    report("problem", ("the workflow %s does not run: %s"):format(status.name, status.message or status.state),
      "see pulse workflow log " .. platform.quote(status.name), subject)
  end)
end

local function stalls_a_workflow(daemon, outbox)
  for _, status in ipairs(daemon.workflows) do
    if status.stall and status.stall.outbox == outbox.into then return true end
  end
  return false
end

-- Reports a daemon's forwarding buffers (outboxes) that are blocked, unless a stalled workflow already reports them.
local function report_outboxes(report, daemon)
  for _, outbox in ipairs(daemon.forwards or {}) do
    if outbox.is_blocked and not stalls_a_workflow(daemon, outbox) then
      report("problem", ("the daemon's outbox has %s that cannot be forwarded to %s: %s"):format(
        outbox.records == 1 and "1 record" or outbox.records .. " records", outbox.into, outbox.message),
        ("fix the cause, and the daemon forwards the records automatically. If access is denied, publish a workflow "
          .. "for this daemon that writes to %s. See pulse daemon show %s")
          :format(outbox.into, platform.quote(daemon.name)),
        { node = daemon.name, daemon = daemon.name, workflow = outbox.workflow, outbox = outbox.into })
    end
  end
end

function M.cluster.workflow_stalled(report, facts)
  each_workflow(facts, function(status, subject)
    if status.state ~= "stalled" then return end
    local advice = "fix the cause, and the workflow continues automatically; see pulse workflow log "
      .. platform.quote(status.name)
    if status.stall and not status.stall.step then -- A blocked thread cannot return the workflow's log.
      advice = "wait if the code is only slow; see the log of the node or daemon"
    end
    if (status.failed or 0) > 0 then
      advice = advice .. ". Records that already failed are not retried automatically: see pulse failed list"
    end
    subject.outbox = status.stall and status.stall.outbox
    report("problem", ("the workflow %s is stalled: %s"):format(status.name, status.message), advice, subject)
  end)
  for _, daemon in ipairs(facts.daemons or {}) do
    if daemon.state == "connected" then report_outboxes(report, daemon) end
  end
end

function M.cluster.workflow_table_paused(report, facts)
  each_workflow(facts, function(status, subject)
    for _, pause in ipairs(status.paused_tables or {}) do
      report("problem", ("the workflow %s has paused the table %s: %s: %s"):format(
        status.name, pause.table, pause.step, pause.cause),
        ("fix the cause, and then run: pulse workflow restart %s --resync %s")
          :format(platform.quote(status.name), platform.quote(pause.table)), subject)
    end
  end)
end

function M.cluster.workflow_changes_unapplied(report, facts)
  local function visit(status, subject)
    if not status.unapplied then return end
    report("problem", ("a destination of the workflow %s differs from its source, because %d changes have failed or "
      .. "are held back"):format(status.name, status.unapplied),
      "fix the cause, and then retry them: see pulse failed list " .. platform.quote(status.name), subject)
  end
  each_workflow(facts, visit)
  local counts <const> = {}
  for _, row in ipairs(facts.failure_reasons or {}) do
    counts[row.workflow] = row.unapplied and (counts[row.workflow] or 0) + row.unapplied or counts[row.workflow]
  end
  for name, count in pairs(counts) do visit({ name = name, unapplied = count }, { workflow = name }) end
end

local function has_unreadable_input(status)
  if status.missing_input then return status.missing_input == "unreadable" end
  -- Older nodes and daemons report only a message, as in "file: waiting for a file that cannot be read (REASON)".
  return (status.message or ""):find ": waiting for [%w ]+ that cannot be read"
end

-- Reports unreadable input. The workflow is not stalled, because its source continues with any other input.
function M.cluster.workflow_input_unreadable(report, facts)
  each_workflow(facts, function(status, subject)
    if status.state ~= "running" or not has_unreadable_input(status) then return end
    report("problem", ("the workflow %s cannot read some or all of its input: %s"):format(status.name, status.message),
      "fix the cause, for example the permissions, and the workflow continues automatically; see pulse workflow log "
        .. platform.quote(status.name), subject)
  end)
end

function M.cluster.workflow_permissions(report, facts)
  for _, publication in ipairs(facts.published or {}) do
    if publication.would_be_refused then
      report("warning", ("the workflow %s was published by an older version and still runs, but would be refused "
        .. "now: %s"):format(publication.name, publication.would_be_refused),
        ("review the workflow with `pulse workflow source %s`. Then remove it, or publish it again as a user who has "
          .. "the permissions that it needs"):format(platform.quote(publication.name)), { workflow = publication.name })
    end
  end
end

return M
