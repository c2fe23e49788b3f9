-- The elected coordinator of the control plane. From the daemons' reports, it decides which daemon owns each singleton
-- workflow (one that may run on only one daemon), and how each rollout advances. It stores its decisions in the septum
-- `_fleet`, from which desired_state.lua passes them to the daemons.

local assignment <const> = require "mycorrizal.fleet.assignment"
local core <const> = require "mycorrizal.core"
local deep_equal <const> = require "mycorrizal.util.deep_equal"
local desired_state <const> = require "mycorrizal.fleet.desired_state"
local fleet_rollout <const> = require "mycorrizal.fleet.rollout"
local loop <const> = require "mycorrizal.io.loop"
local task <const> = require "mycorrizal.task"
local wait_for_wake <const> = require "mycorrizal.util.wait_for_wake"

local M <const> = {}

-- The pause between the coordinator's reviews of all workflows, for each result of work_urgency().
local PAUSE_MS_BY_URGENCY <const> = { urgent = 1000, routine = 10000 }
-- To limit CPU usage, the pause is at least REVIEW_PAUSE_FACTOR times the last review's duration, up to PAUSE_MAX_MS.
local REVIEW_PAUSE_FACTOR <const>, PAUSE_MAX_MS <const> = 20, 10000

---@class myco.fleet.coordinator
---@field private septum myco.septum
---@field private desired_state myco.fleet.desired_state
---@field private call_policy fun(kind: string, world: table): any, string?, string?
---@field private notify_workflow fun(workflow: string, event: string, reason: string)
---@field private wake fun()? ends the current wait
---@field private is_woken boolean?
local Coordinator <const> = {}
Coordinator.__index = Coordinator

---@return myco.fleet.daemon
local function summarize_daemon(record)
  local workflows = {}
  for _, item in ipairs(record.about and record.about.workflows or {}) do
    local record_counts = item.of_version or item -- An older daemon reports counts per run, not per version.
    workflows[item.name] = {
      version = item.version, state = item.state, message = item.message, records = record_counts.records or 0,
      failed = record_counts.failed or 0, refused = item.refused, given = item.given,
      written = record_counts.written or item.written, is_retrying = item.is_retrying, is_busy = item.is_busy,
      stall = item.stall,
    }
  end
  return {
    name = record.name, labels = record.labels, seen_ms = record.seen_ms, revoked = record.revoked,
    workflows = workflows,
  }
end

-- Counts, for each daemon, the single-daemon workflows that are assigned to it.
local function count_owned_workflows(owners, publications)
  local owned_counts = {}
  for name, owner in pairs(owners) do
    if publications[name] then owned_counts[owner.daemon] = (owned_counts[owner.daemon] or 0) + 1 end
  end
  return owned_counts
end

--- Returns the changes to store, as { { key =, before =, after =, notice = { workflow, event, reason }? }, … }.
---@param desired myco.fleet.desired_state
---@param septum myco.septum `_fleet`
---@param call_policy fun(kind: string, world: table): any
---@return table[]
function M.plan_changes(desired, septum, call_policy)
  -- Scans the daemons' entries instead of watching them, as a watch would fire for each of their frequent reports.
  local daemons = {}
  for _, record in septum:scan "daemon " do daemons[record.name] = summarize_daemon(record) end
  local now_ms <const> = math.floor(loop.wall_ms())
  local changes, owned_counts = {}, count_owned_workflows(desired.owners, desired.publications)
  local function decide_owner(name, owner)
    local new_owner = assignment.next_assignment(owner, {
      workflow = name, daemons = daemons, now_ms = now_ms, runs = owned_counts,
      may_run = function(daemon) return desired:version_for(name, daemon) ~= nil end,
      assign = function(policy_input) return call_policy("assignment", policy_input) end,
    })
    if not new_owner then return end
    local has_new_owner = owner ~= nil and new_owner.daemon ~= owner.daemon
    if not new_owner.to then owned_counts[new_owner.daemon] = (owned_counts[new_owner.daemon] or 0) + 1 end
    changes[#changes + 1] = { key = "workflow " .. name, before = owner, after = new_owner, notice = has_new_owner and {
      name, "moved", ("from %s to %s"):format(owner.daemon, new_owner.daemon),
    } or nil }
  end
  local function decide_rollout(name, rollout)
    local publication, owner = desired.publications[name], desired.owners[name]
    local after = fleet_rollout.next_state(rollout, {
      publication = publication, daemons = daemons, now_ms = now_ms, is_alone = not publication.near,
      may_run = function(daemon)
        local is_eligible = publication.near or owner ~= nil and owner.daemon == daemon.name
        return is_eligible and desired_state.labels_match(publication.on, daemon.labels)
      end,
      judge = function(policy_input) return call_policy("rollout", policy_input) end,
    })
    if not after then return end
    local is_rolled_back = after.state == "back"
    changes[#changes + 1] = { key = "rollout " .. name, before = rollout, after = after, notice = is_rolled_back and {
      name, "returned", ("from version %d to %d: %s"):format(after.version, after.before.version, after.reason),
    } or nil }
  end
  for name, publication in pairs(desired.publications) do
    if publication.on and desired:is_singleton(name) then decide_owner(name, desired.owners[name]) end
    if fleet_rollout.is_in_progress(desired.rollouts[name], publication) then
      decide_rollout(name, desired.rollouts[name])
    end
  end
  return changes
end

-- Stores a change by compare-and-set. If the entry has changed meanwhile, the coordinator decides again later.
local function store_change(self, change)
  local is_unchanged = false
  local _, message, code = self.septum:update(change.key, function(current)
    is_unchanged = deep_equal(current, change.before)
    return is_unchanged and change.after or nil
  end)
  if code then return core.warned("control", ("%s: %s; retrying"):format(change.key, message)) end
  if is_unchanged and change.notice then self.notify_workflow(table.unpack(change.notice)) end
end

-- Returns "urgent" if a workflow needs a new daemon or is in a rollout, else "routine" if any is a singleton, or nil.
local function work_urgency(self)
  local desired, urgency = self.desired_state, nil
  for name, publication in pairs(desired.publications) do
    local owner, is_singleton = desired.owners[name], publication.on ~= nil and desired:is_singleton(name)
    local needs_new_owner = is_singleton and (not owner or owner.to ~= nil or owner.has_left == true)
    if needs_new_owner or fleet_rollout.is_in_progress(desired.rollouts[name], publication) then return "urgent" end
    if is_singleton then urgency = "routine" end
  end
  return urgency
end

function Coordinator:request_run()
  self.is_woken = true
  if self.wake then self.wake() end
end

local function decide_and_store(self)
  local changes = M.plan_changes(self.desired_state, self.septum, function(kind, policy_input)
    local decision, message = self.call_policy(kind, policy_input)
    if decision == nil and message then core.warned("control", message) end
    return decision
  end)
  for _, change in ipairs(changes) do store_change(self, change) end
end

local function coordinate_fleet(self)
  while true do
    local urgency, started_ms = work_urgency(self), loop.now_ms()
    local ok, error_message = true, nil
    if urgency then ok, error_message = pcall(decide_and_store, self) end
    if not ok then
      task.yield() -- If the election was lost, the cancelled task ends here without a warning.
      core.warned("control", ("%s; retrying"):format(error_message))
    end
    local pause_ms = math.max(PAUSE_MS_BY_URGENCY[urgency] or 0,
      math.min(REVIEW_PAUSE_FACTOR * (loop.now_ms() - started_ms), PAUSE_MAX_MS))
    if not self.is_woken then wait_for_wake(self, urgency and pause_ms) end
    self.is_woken = false
  end
end

--- Joins the coordinator election, and runs the coordinator while this node is the leader.
---@param node myco.node
---@param septum myco.septum `_fleet`
---@param desired myco.fleet.desired_state
---@return myco.fleet.coordinator?
---@return string? message
---@return string? code
function M.start(node, septum, desired)
  local self = setmetatable({ septum = septum, desired_state = desired, call_policy = node.ask_policy }, Coordinator)
  self.notify_workflow = node.tell_workflow
  local election, message, code = node.nodosum:campaign("fleet", { on_gained = function() coordinate_fleet(self) end })
  if not election then return nil, message, code end
  return self
end

return M
