-- Prometheus' text format, version 0.0.4:
--
--     # HELP mycorrizal_septum_keys Keys that …
--     # TYPE mycorrizal_septum_keys gauge
--     mycorrizal_septum_keys{septum="carts",role="primary"} 7913
--
-- A family is {name, kind, help, samples}, a sample {value, label, label value, …}.

local M <const> = {}

M.CONTENT_TYPE = "text/plain; version=0.0.4; charset=utf-8"

-- ── Writing ──

-- Names may hold any bytes where a host chose them; the format is UTF-8.
local function readable(value)
  if utf8.len(value) then return value end
  return (value:gsub("[\128-\255]", function(char) return ("\\x%02x"):format(char:byte()) end))
end

local ESCAPES <const> = { ["\\"] = "\\\\", ["\n"] = "\\n", ['"'] = '\\"' }

local function label_value(value)
  return (readable(value):gsub('[\\\n"]', ESCAPES))
end

local function number(value)
  if math.type(value) ~= "integer" then
    local short = ("%.15g"):format(value)
    return tonumber(short) == value and short or ("%.17g"):format(value)
  end
  return value >= 0 and ("%d"):format(value) or ("%.17g"):format(value + 2.0 ^ 64) -- unsigned in C
end

local function write_sample(out, name, sample)
  local labels = {}
  for i = 2, #sample, 2 do labels[#labels + 1] = ('%s="%s"'):format(sample[i], label_value(sample[i + 1])) end
  out[#out + 1] = ("%s%s %s"):format(
    name, #labels > 0 and "{" .. table.concat(labels, ",") .. "}" or "", number(sample[1]))
end

local function write_family(out, name, kind, help, samples)
  if #samples == 0 then return end
  out[#out + 1] = ("# HELP %s %s"):format(name, (readable(help):gsub("[\\\n]", ESCAPES)))
  out[#out + 1] = ("# TYPE %s %s"):format(name, kind)
  for _, sample in ipairs(samples) do write_sample(out, name, sample) end
end

-- ── Families ──

local function bit(value)
  return value and 1 or 0
end

local function write_node(out, facts)
  local status = facts.status
  write_family(out, "mycorrizal_info", "gauge", "Always 1. The labels give the node's name, cluster, ID and version.", {
    { 1, "name", status.name, "cluster", status.cluster, "id", status.id, "version", status.version } })
  write_family(out, "mycorrizal_ready", "gauge",
    "1 if this node has joined a cluster and is ready to serve, otherwise 0.", { { bit(status.ready) } })
  write_family(out, "mycorrizal_leader_known", "gauge", "1 if this node knows the current Raft leader, otherwise 0.",
    { { bit(status.leader) } })
  write_family(out, "mycorrizal_lease_valid", "gauge", "1 if this node holds a valid lease, otherwise 0.",
    { { bit(status.lease) } })
  write_family(out, "mycorrizal_uptime_seconds", "gauge", "Time since the node started, in seconds.",
    { { status.uptime_ms / 1000 } })
  write_family(out, "mycorrizal_lua_memory_bytes", "gauge", "Memory used by the node's Lua state, in bytes.",
    { { facts.lua_bytes } })
  write_family(out, "process_resident_memory_bytes", "gauge", "Resident memory of the process, in bytes.",
    { { facts.resident_bytes } })
end

local function write_leaderships(out, leaders)
  local held, epochs, count = {}, {}, 0
  for i, leader in ipairs(leaders) do
    held[i] = { bit(leader.held_here), "subsystem", leader.subsystem }
    epochs[i] = { leader.epoch, "subsystem", leader.subsystem }
    count = count + bit(leader.held_here)
  end
  write_family(out, "mycorrizal_leaderships", "gauge", "Number of elections in which this node is the leader.",
    { { count } })
  write_family(out, "mycorrizal_leadership_held", "gauge", "1 if this node is the subsystem's leader, otherwise 0.",
    held)
  write_family(out, "mycorrizal_leadership_epoch", "gauge", "Epoch of the most recent election, by subsystem.", epochs)
end

local function new_tally()
  local function roles() return { primary = 0, backup = 0 } end
  return { keys = roles(), hyphae = roles(), short = 0, without = 0, unavailable = 0, behind = 0 }
end

local function add_hypha(tally, hypha, copies, durable)
  if not hypha.primary then tally.without = tally.without + 1 end
  if #hypha.in_sync < copies then tally.short = tally.short + 1 end
  if not hypha.keys then return end -- no copy here
  local role = hypha.primary_here and "primary" or "backup"
  tally.hyphae[role] = tally.hyphae[role] + 1
  tally.keys[role] = tally.keys[role] + hypha.keys
  if durable and hypha.primary_here then tally.behind = tally.behind + math.max(0, hypha.offset - hypha.persisted) end
end

local function tally_septa(facts)
  local tallies, by_name = {}, {}
  for i, septum in ipairs(facts.septa) do
    tallies[i] = new_tally()
    tallies[i].septum, by_name[septum.name] = septum, tallies[i]
  end
  for _, hypha in ipairs(facts.hyphae) do
    local tally = by_name[hypha.septum]
    if tally then add_hypha(tally, hypha, tally.septum.replicas + 1, tally.septum.kind == "durable") end
  end
  for _, obstacle in ipairs(facts.health.unavailable) do
    local tally = by_name[obstacle.septum]
    if tally then tally.unavailable = tally.unavailable + obstacle.shards end
  end
  return tallies
end

local function by_role(tallies, field)
  local samples = {}
  for _, tally in ipairs(tallies) do
    for _, role in ipairs { "primary", "backup" } do
      samples[#samples + 1] = { tally[field][role], "septum", tally.septum.name, "role", role }
    end
  end
  return samples
end

local function by_septum(tallies, field, kind)
  local samples = {}
  for _, tally in ipairs(tallies) do
    if not kind or tally.septum.kind == kind then
      samples[#samples + 1] = { tally[field], "septum", tally.septum.name }
    end
  end
  return samples
end

local function write_septa(out, facts)
  local tallies = tally_septa(facts)
  write_family(out, "mycorrizal_septum_keys", "gauge", "Keys stored on this node, by septum (bucket) and role.",
    by_role(tallies, "keys"))
  write_family(out, "mycorrizal_septum_hyphae", "gauge", "Hyphae (shards) stored on this node, by septum and role.",
    by_role(tallies, "hyphae"))
  write_family(out, "mycorrizal_septum_hyphae_without_primary", "gauge",
    "Hyphae (shards) that have no primary, in the whole cluster.", by_septum(tallies, "without"))
  write_family(out, "mycorrizal_septum_hyphae_unavailable", "gauge",
    "Hyphae (shards) that this node cannot read or write now.", by_septum(tallies, "unavailable"))
  write_family(out, "mycorrizal_septum_hyphae_under_replicated", "gauge",
    "Hyphae (shards) with fewer in-sync replicas than configured, in the whole cluster.", by_septum(tallies, "short"))
  write_family(out, "mycorrizal_septum_unpersisted_records", "gauge",
    "Records in this node's primary shards that are not yet uploaded to the object store.",
    by_septum(tallies, "behind", "durable"))
end

local function write_workflows(out, workflows)
  local function by_workflow(value)
    local samples = {}
    for _, workflow in ipairs(workflows) do
      local found = value(workflow)
      if found then samples[#samples + 1] = { found, "workflow", workflow.name } end
    end
    return samples
  end
  write_family(out, "mycorrizal_workflow_running", "gauge", "1 if the workflow is running on this node, otherwise 0.",
    by_workflow(function(workflow) return bit(workflow.state == "running") end))
  write_family(out, "mycorrizal_workflow_broken", "gauge",
    "1 if the workflow has failed or its definition is invalid, otherwise 0.",
    by_workflow(function(workflow) return bit(workflow.state == "failed" or workflow.state == "wrong") end))
  for _, row in ipairs {
    { "read", "records", "Records read since the workflow started." },
    { "written", "written", "Records written to all destinations since the workflow started." },
    { "failed", "failed", "Records that failed since the workflow started." },
  } do
    write_family(out, ("mycorrizal_workflow_records_%s_total"):format(row[1]), "counter", row[3],
      by_workflow(function(workflow) return workflow[row[2]] end))
  end
  write_family(out, "mycorrizal_workflow_lag", "gauge",
    "Unread input of the workflow, in bytes or records, depending on the source.",
    by_workflow(function(workflow) return workflow.lag end))
  for _, row in ipairs {
    {
      "buffer_bytes", "gauge", "used",
      "Bytes of received records that the workflow has buffered and not yet delivered.",
    },
    {
      "buffer_limit_bytes", "gauge", "limit",
      "Size limit of the workflow's source buffers. When they are full, new input is rejected.",
    },
    {
      "lost_records_total", "counter", "lost",
      "Records that were lost before the workflow's sources could buffer them.",
    },
  } do
    write_family(out, "mycorrizal_workflow_" .. row[1], row[2], row[4],
      by_workflow(function(workflow) return workflow.buffer and workflow.buffer[row[3]] end))
  end
end

local function write_steps(out, workflows)
  local function by_step(value)
    local samples = {}
    for _, workflow in ipairs(workflows) do
      for _, step in ipairs(workflow.steps or {}) do
        samples[#samples + 1] = { value(step), "workflow", workflow.name, "step", step.name, "role", step.role }
      end
    end
    return samples
  end
  for _, row in ipairs {
    { "received", "Records that a step has received since its workflow started." },
    { "sent", "Records that a step has emitted, or a destination has written, since its workflow started." },
    { "failed", "Records that failed at a step since its workflow started." },
  } do
    write_family(out, ("mycorrizal_workflow_step_%s_total"):format(row[1]), "counter", row[2],
      by_step(function(step) return step[row[1]] end))
  end
  write_family(out, "mycorrizal_workflow_step_seconds_total", "counter",
    "Time spent in a workflow step, including time that it waited for input or output.",
    by_step(function(step) return step.took_ms / 1000 end))
end

local function write_spans(out, spans)
  local dropped <const> = spans.dropped
  write_family(out, "mycorrizal_spans_sent_total", "counter", "Trace spans that the collector accepted.",
    { { spans.sent } })
  write_family(out, "mycorrizal_spans_waiting", "gauge", "Trace spans that are queued for sending.",
    { { spans.waiting } })
  write_family(out, "mycorrizal_spans_dropped_total", "counter",
    "Trace spans dropped because the queue was full, or the collector rejected them or was unreachable.", {
      { dropped.full, "reason", "full" }, { dropped.refused, "reason", "refused" }, { dropped.late, "reason", "late" },
    })
end

local function write_server(out, server)
  local responses, statuses = {}, {}
  for status in pairs(server.answered) do statuses[#statuses + 1] = status end
  table.sort(statuses)
  for i, status in ipairs(statuses) do responses[i] = { server.answered[status], "code", tostring(status) } end
  write_family(out, "mycorrizal_metrics_connections", "gauge", "Open connections to the metrics module.",
    { { server.connections } })
  write_family(out, "mycorrizal_metrics_connections_refused_total", "counter",
    "Connections that the metrics module rejected at its connection limit.", { { server.refused } })
  write_family(out, "mycorrizal_metrics_responses_total", "counter",
    "HTTP responses sent by the metrics module, by status code.",
    responses)
end

--- The text of everything that is known.
---@param facts metrics.facts
---@return string
function M.text(facts)
  local out = {}
  for _, metric in ipairs(facts.metrics) do
    write_family(out, metric.name, metric.kind, metric.help, { { metric.value } })
  end
  write_node(out, facts)
  write_leaderships(out, facts.leaders)
  write_septa(out, facts)
  write_workflows(out, facts.workflows or {})
  write_steps(out, facts.workflows or {})
  if facts.spans then write_spans(out, facts.spans) end
  write_server(out, facts.server)
  return table.concat(out, "\n") .. "\n"
end

return M
