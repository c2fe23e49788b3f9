-- Lists all of a cluster's workflows, whether they run on nodes, daemons or nowhere. Daemons push their status, so
-- watchers see their changes at once. Nodes are polled, which adds a short delay. Concurrent callers share one poll.

local daemon_registry <const> = require "mycorrizal.fleet.daemon_registry"
local daemon_view <const> = require "mycorrizal.fleet.daemon_view"
local definition_published <const> = require "mycorrizal.workflow.definition.published"
local live_status <const> = require "mycorrizal.fleet.live_status"
local local_client <const> = require "mycorrizal.admin.local_client"
local loop <const> = require "mycorrizal.io.loop"
local prefix_follower <const> = require "mycorrizal.prefix_follower"
local task <const> = require "mycorrizal.task"
local waiting_reason <const> = require "mycorrizal.fleet.waiting_reason"
local workflow_location <const> = require "mycorrizal.command.workflow_location"

local M <const> = {}

-- To limit CPU use, a poll's result is reused for this multiple of the CPU time that it took, up to REUSE_MAX_MS.
local CACHE_TTL_CPU_FACTOR <const>, REUSE_MAX_MS <const> = 4, 900
local WATCH_RESULT_CACHE_MS <const> = 400 -- How long a poll's result is reused for a caller that keeps watching.
-- Rows are rebuilt at least this often, because a daemon goes offline by timing out, which triggers no change event.
local REBUILD_INTERVAL_MS <const> = 1000

-- Ranks the states by how urgently they need attention. A workflow with several runs shows its most urgent state.
local URGENCY_BY_STATE <const> = {}
for i, state in ipairs { "done", "stopped", "paused", "running", "starting", "waiting", "away", "wrong", "failed" } do
  URGENCY_BY_STATE[state] = i
end
URGENCY_BY_STATE.stalled = URGENCY_BY_STATE.away + 0.5 -- A fraction, so the other ranks in the API do not change.

---@class myco.workflow.listing_row One row of the listing.
---@field name string
---@field state string A run's state, or "waiting" (not running anywhere yet), or "away" (its daemon is offline).
---@field urgency number The rank of the state, from 1 (done) to 9 (failed).
---@field message string? The reason for the state.
---@field stall { step: string?, since_ms: integer }? Set while the workflow is stalled.
---@field waiting_for "schedule"|"daemon"|"node"|nil Set while the workflow is waiting.
---@field nodes string[] The nodes that run the workflow.
---@field daemons string[] The daemons that run the workflow.
---@field version integer? the newest version that runs, or the published version if none runs
---@field records integer
---@field written integer
---@field failed integer
---@field lag integer? The records that have not been delivered yet.
---@field rate number? Records per second.

---@class myco.workflow.listing The cached listing of one node.
---@field private node myco.node
---@field private fleet myco.fleet? Set once the listing follows the published workflows and the daemons.
---@field private published table<string, { version: integer, on: table? }> By workflow name.
---@field private daemons table<string, table> By the key of the daemon's registry entry.
---@field private names string[] The sorted workflow names of the last listing.
---@field private runs { item: table, member: table }[]? The runs on nodes, from the last poll.
---@field private rows myco.workflow.listing_row[]?
---@field private changes integer Increases with each poll and each watched change, which invalidates `rows`.
---@field private cache_key string? Identifies the state from which `rows` was built.
---@field private polled_ms number When the last poll started.
---@field private next_poll_ms number The earliest time for the next poll.
---@field private poll_task myco.task?
---@field private waiting fun()[] The callers that wait for the poll in flight.
---@field private failure { [1]: string, [2]: string? }? The error of the last poll.
local WorkflowListing <const> = {}
WorkflowListing.__index = WorkflowListing

local function urgency_of(state) return URGENCY_BY_STATE[state] or URGENCY_BY_STATE.running end

-- Merges the status of one run, on one node or daemon, into the workflow's row.
local function merge_run(row, run, hosts, host, is_offline)
  local state = run.state == "stopping" and "stopped" or run.state
  if is_offline and (state == "running" or state == "stalled") then state = "away" end
  if not (row.nodes[1] or row.daemons[1]) or urgency_of(state) > row.urgency then
    row.state, row.urgency, row.message = state, urgency_of(state), run.message
    row.stall, row.waiting_for = state == "stalled" and run.stall or nil, run.waiting_for
  end
  row.message = row.message or run.message
  if run.version then
    row.version = (row.nodes[1] or row.daemons[1]) and math.max(row.version or 0, run.version) or run.version
  end
  hosts[#hosts + 1] = host
  row.records, row.written = row.records + (run.records or 0), row.written + (run.written or 0)
  row.failed = row.failed + (run.failed or 0)
  if run.lag then row.lag = (row.lag or 0) + run.lag end
  if run.rate and state == "running" then row.rate = (row.rate or 0) + run.rate end
end

local function new_row(name, version)
  return {
    name = name, state = "waiting", urgency = URGENCY_BY_STATE.waiting, nodes = {}, daemons = {}, version = version,
    records = 0, written = 0, failed = 0,
  }
end

-- Returns the rows sorted by name. There may be thousands, so the order is reused unless the set of names has changed.
local function sorted_rows(self, by_name, count)
  local rows, names = {}, self.names
  for _, name in ipairs(names) do rows[#rows + 1] = by_name[name] end
  if #names == count and #rows == count then return rows end
  names, rows = {}, {}
  for name in pairs(by_name) do names[#names + 1] = name end
  table.sort(names)
  for i, name in ipairs(names) do rows[i] = by_name[name] end
  self.names = names
  return rows
end

-- Returns only the needed fields of a daemon's entry, because there may be thousands of daemons.
local function compact_daemon_entry(entry)
  if not entry or entry.revoked then return nil end
  return {
    name = entry.name, labels = entry.labels, seen_ms = entry.seen_ms,
    about = { workflows = (entry.about or {}).workflows },
  }
end

-- Starts to watch the published workflows and the daemons' status reports, and keeps a local copy of both.
local function start_watching(self)
  local registry, message, code = daemon_registry.open(self.node)
  if not registry then return nil, message, code end
  local published_store, ok
  published_store, message, code = definition_published.open(self.node)
  if not published_store then return nil, message, code end
  local function count_change() self.changes = self.changes + 1 end
  ok, message, code = published_store:watch_publications(function(name, publication)
    self.published[name] = publication and { version = publication.version, on = publication.on }
    count_change()
  end)
  if ok then
    ok, message, code = prefix_follower.start(registry.septum, "daemon ", function(key, entry)
      self.daemons[key] = compact_daemon_entry(entry)
      count_change()
    end)
  end
  if not ok then return nil, message, code end
  self.fleet = registry
  return true
end

local function poll_nodes(self)
  -- Watch only if `definitions` exists, as watching would create the septa for published workflows and daemons.
  if not self.fleet and self.node.mycel:septum "definitions" then
    local ok, message, code = start_watching(self)
    if not ok then return nil, message, code end
  end
  local node_targets <close> =
    require("pulse.node_targets").new(local_client.new(self.node, { all = true, from = "workflow list" }))
  return workflow_location.list_on_all_nodes(node_targets)
end

local function make_rows(self)
  local by_name, count = {}, 0
  for name, workflow in pairs(self.published) do by_name[name], count = new_row(name, workflow.version), count + 1 end
  local function find_or_add_row(name)
    if not by_name[name] then by_name[name], count = new_row(name), count + 1 end
    return by_name[name]
  end
  for _, workflow in ipairs(self.runs) do
    local row = find_or_add_row(workflow.item.name)
    merge_run(row, workflow.item, row.nodes, workflow.item.node ~= "" and workflow.item.node or workflow.member.name)
  end
  for _, entry in pairs(self.daemons) do
    local daemon_runs, state = daemon_view.workflows_and_state(self.fleet, entry)
    for _, run in ipairs(daemon_runs) do
      local row = find_or_add_row(run.name)
      merge_run(row, run, row.daemons, entry.name, state == "away")
    end
  end
  for name, publication in pairs(self.published) do
    local row = by_name[name]
    if not (row.nodes[1] or row.daemons[1]) then
      row.waiting_for, row.message = waiting_reason.explain(publication.on, self.daemons, loop.wall_ms())
    end
  end
  return sorted_rows(self, by_name, count)
end

-- Polls the nodes in a separate task, so that cancelling one caller does not end the poll for the others.
local function start_poll(self)
  local started_cpu_s <const> = os.clock()
  self.polled_ms = loop.now_ms()
  self.poll_task = task.start(function()
    local runs, message, code = poll_nodes(self)
    self.runs, self.failure, self.changes = runs, not runs and { message, code } or nil, self.changes + 1
  end)
  self.poll_task.on_end[1] = function()
    local waiters, cpu_ms = self.waiting, 1000 * (os.clock() - started_cpu_s)
    self.poll_task, self.waiting = nil, {}
    self.next_poll_ms = loop.now_ms() + math.min(CACHE_TTL_CPU_FACTOR * cpu_ms, REUSE_MAX_MS)
    for _, callback in ipairs(waiters) do callback() end
  end
end

--- Returns the rows sorted by name. They are shared between callers, so do not modify them. Call it in a task.
---@param is_watching boolean? The caller will keep polling, and accepts a recent result.
---@return myco.workflow.listing_row[]?
---@return string? message
---@return string? code
function WorkflowListing:current_rows(is_watching)
  local now_ms <const> = loop.now_ms()
  local is_fresh <const> = is_watching and self.runs and now_ms - self.polled_ms < WATCH_RESULT_CACHE_MS
  if not self.poll_task and not is_fresh and now_ms >= self.next_poll_ms then start_poll(self) end
  if self.poll_task and not is_fresh then
    task.await(function(callback)
      self.waiting[#self.waiting + 1] = callback
      return true
    end)
  end
  if not self.runs then
    local message, code = table.unpack(self.failure
      or { "cannot list the workflows of all nodes", "EUNAVAILABLE" })
    return nil, message, code
  end
  local cache_key <const> = ("%d %d %.0f"):format(
    self.changes, self.fleet and live_status.for_fleet(self.fleet).report_count or 0,
      loop.now_ms() // REBUILD_INTERVAL_MS)
  if cache_key ~= self.cache_key then self.rows, self.cache_key = make_rows(self), cache_key end
  return self.rows
end

--- Returns the listing of a node, and creates it on first use.
---@param node myco.node
---@return myco.workflow.listing
function M.for_node(node)
  node.workflow_listing = node.workflow_listing or setmetatable({
    node = node, published = {}, daemons = {}, names = {}, waiting = {}, changes = 0, polled_ms = -math.huge,
    next_poll_ms = -math.huge,
  }, WorkflowListing)
  return node.workflow_listing
end

return M
