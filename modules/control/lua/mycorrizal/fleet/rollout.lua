-- The state machine that rolls out a new workflow version to daemons. One daemon (the canary) runs it first. From the
-- daemons' reports, the `rollout` policy decides whether the version spreads to the others or is rolled back:
--
--     trying ──on──→ spreading ──on──→ done
--        └──────back─────┴──→ back: the previous version runs everywhere
--
-- No I/O is done here; coordinator.lua reads and stores the state. A rollout is stored before its version is published,
-- so that no daemon receives the version prematurely.

local deep_equal <const> = require "mycorrizal.util.deep_equal"
local merge_tables <const> = require "mycorrizal.connector.merge_tables"

local M <const> = {}

M.OFFLINE_AFTER_MS = 60000 -- Time without a report after which a daemon is offline. It reports every 15 s.

---@class myco.rollout
---@field version integer the version that is being rolled out
---@field before myco.workflow.publication the last good version
---@field state "trying"|"spreading"|"done"|"back"
---@field since_ms integer
---@field by string? the canary: the daemon that tries the new version first
---@field is_named boolean? the operator chose the canary, so the rollout waits for it even while it is offline
---@field began_ms integer? when the canary first reported the new version
---@field was myco.rollout.tally? the results of the previous version, for comparison with the new one
---@field reason string? why the version was rolled back
---@field waiting string? why the policy delays the rollout, if it gave a reason

---@class myco.rollout.tally The results of one version of a workflow, summed over the daemons.
---@field daemons integer daemons that run this version or have rejected it
---@field stopped integer daemons that rejected it, or on which it stopped with an error
---@field stalled integer daemons on which one of its steps is stalled
---@field blocked integer daemons on which it cannot deliver now: it is retrying, stalled, paused or failed
---@field busy integer daemons on which it has delivered records repeatedly in the last minute
---@field stall_reason string? the message of the stalled daemon whose name sorts first
---@field written integer
---@field records integer
---@field failed integer

---@class myco.fleet.daemon The coordinator's view of a daemon.
---@field name string
---@field labels table<string, string>
---@field seen_ms integer
---@field revoked boolean?
---@field workflows table<string, myco.fleet.daemon.workflow>

---@class myco.fleet.daemon.workflow
---@field version integer? the running version
---@field state string
---@field message string?
---@field records integer records processed since this version started
---@field written integer?
---@field stall { step: string? }?
---@field is_retrying boolean?
---@field is_busy boolean?
---@field failed integer
---@field refused { version: integer, message: string }? a newer version that the daemon cannot run
---@field given { epoch: integer, home: string }? the assignment, if the workflow may run on only one daemon

-- Returns a rollout's initial state, normally "trying" (on one daemon first). If a workflow runs on a single daemon and
-- its required labels change, it may have to move to another daemon, so it starts in "spreading" (to all).
local function initial_state(last_good, next_version, options)
  if options.at_once then return "done" end
  return not next_version.near and not deep_equal(last_good.on, next_version.on) and "spreading" or "trying"
end

--- Returns the rollout for the next version of a workflow.
---@param publication myco.workflow.publication The current version.
---@param rollout myco.rollout? The rollout of the current version.
---@param next_version { on: table<string, any>?, near: boolean? }
---@param options { to: string?, at_once: boolean?, now_ms: integer }
---@return myco.rollout
function M.new(publication, rollout, next_version, options)
  local is_current_version_good = rollout == nil or rollout.version ~= publication.version or rollout.state == "done"
  local last_good = is_current_version_good and publication or rollout.before
  return {
    version = publication.version + 1, before = last_good, state = initial_state(last_good, next_version, options),
    since_ms = options.now_ms, by = options.to or not is_current_version_good and rollout.by or nil,
    is_named = options.to ~= nil or nil,
  }
end

--- Restarts the rollout of the same version, to try it again or, with `at_once`, to release it to all daemons.
---@param rollout myco.rollout
---@param publication myco.workflow.publication The version that is being rolled out.
---@param options { to: string?, at_once: boolean?, now_ms: integer }
---@return myco.rollout
function M.retry(rollout, publication, options)
  return {
    version = rollout.version, before = rollout.before, state = initial_state(rollout.before, publication, options),
    since_ms = options.now_ms, by = options.to or rollout.by, is_named = options.to ~= nil or nil,
  }
end

--- Returns the version of a published workflow that a daemon should run.
---@param publication myco.workflow.publication
---@param rollout myco.rollout?
---@param daemon string
---@return myco.workflow.publication
function M.version_for_daemon(publication, rollout, daemon)
  if not rollout or rollout.version < publication.version then return publication end
  if rollout.version > publication.version then return rollout.before end -- The new version is not published yet.
  if rollout.state == "back" or rollout.state == "trying" and rollout.by ~= daemon then return rollout.before end
  return publication
end

--- Returns whether a daemon exists, is not revoked, and has reported recently.
---@param daemon myco.fleet.daemon?
---@param now_ms integer
---@return boolean
function M.is_online(daemon, now_ms)
  return daemon ~= nil and not daemon.revoked and now_ms - daemon.seen_ms < M.OFFLINE_AFTER_MS
end

local FAILED_STATES <const> = { failed = true, wrong = true }
local BLOCKED_STATES <const> = { failed = true, wrong = true, stalled = true, paused = true, stopped = true }

local function new_tally()
  return { daemons = 0, stopped = 0, stalled = 0, blocked = 0, busy = 0, records = 0, written = 0, failed = 0 }
end

-- A stall without a step is a blocked thread. That only delays a rollout, because the code may merely be slow, or
-- belong to another workflow.
local function has_stalled_step(status)
  return status.state == "stalled" and (not status.stall or status.stall.step ~= nil)
end

local function add_to_tally(tally, status)
  tally.records, tally.failed = tally.records + status.records, tally.failed + status.failed
  tally.written = tally.written + (status.written or status.records - status.failed)
  if has_stalled_step(status) then tally.stalled = tally.stalled + 1 end
  if BLOCKED_STATES[status.state] or status.is_retrying then tally.blocked = tally.blocked + 1 end
  if status.is_busy then tally.busy = tally.busy + 1 end
end

--- Totals the status reports of the daemons that run one version of a workflow.
---@param daemons table<string, myco.fleet.daemon>
---@param workflow string
---@param version integer
---@return myco.rollout.tally
function M.tally(daemons, workflow, version)
  local tally, first_stalled = new_tally(), nil
  for _, daemon in pairs(daemons) do
    local status = not daemon.revoked and daemon.workflows[workflow] or nil
    local has_refused_version = status ~= nil and status.refused ~= nil and status.refused.version == version
    if status and (has_refused_version or status.version == version) then
      tally.daemons = tally.daemons + 1
      tally.stopped = tally.stopped + ((has_refused_version or FAILED_STATES[status.state]) and 1 or 0)
    end
    if status and status.version == version then
      add_to_tally(tally, status)
      if has_stalled_step(status) and (not first_stalled or daemon.name < first_stalled) then
        first_stalled, tally.stall_reason = daemon.name, status.message
      end
    end
  end
  return tally
end

-- Chooses the online daemon that tries a new version first. Prefers one that runs the workflow, then the lowest name.
local function choose_canary(context)
  local best, best_is_running
  for name, daemon in pairs(context.daemons) do
    local status = daemon.workflows[context.publication.name]
    local is_running = status ~= nil and status.state == "running"
    local is_better = not best or is_running and not best_is_running or is_running == best_is_running and name < best
    if context.may_run(daemon) and M.is_online(daemon, context.now_ms) and is_better then
      best, best_is_running = name, is_running
    end
  end
  return best
end

local function ask_rollout_policy(world, rollout, tally, for_ms)
  return world.judge {
    workflow = world.publication.name, version = rollout.version, state = rollout.state, for_ms = for_ms, now = tally,
    before = merge_tables(new_tally(), rollout.was or {}), -- Counters that older versions did not store become 0.
  }
end

local function enter_state(context, rollout, state, reason)
  local new_rollout = merge_tables(rollout, { state = state, since_ms = context.now_ms, reason = reason })
  new_rollout.waiting = nil
  return new_rollout
end

local function roll_back(context, rollout, reason) return enter_state(context, rollout, "back", reason) end

-- Returns the rollout that results from the policy's decision, or nil if nothing changes.
local function apply_policy_decision(context, rollout, decision, next_state)
  if not decision then return nil end
  if decision.next == "back" then return roll_back(context, rollout, decision.reason) end
  if decision.next == "on" then return enter_state(context, rollout, next_state) end
  if decision.reason == rollout.waiting then return nil end
  local new_rollout = merge_tables(rollout)
  new_rollout.waiting = decision.reason
  return new_rollout
end

local TRANSITION_BY_STATE <const> = {}

function TRANSITION_BY_STATE.trying(world, rollout)
  local name, canary = world.publication.name, world.daemons[rollout.by]
  local needs_new_canary = not canary or canary.revoked or not world.may_run(canary)
    or not rollout.is_named and not M.is_online(canary, world.now_ms)
  if needs_new_canary then
    local best_daemon = choose_canary(world)
    if not best_daemon or best_daemon == rollout.by then return nil end
    return merge_tables(rollout, { by = best_daemon, was = M.tally(world.daemons, name, rollout.before.version) })
  end
  if not rollout.was then
    return merge_tables(rollout, { was = M.tally(world.daemons, name, rollout.before.version) })
  end
  local tally = M.tally({ canary }, name, rollout.version)
  if tally.daemons == 0 then return nil end -- The trial daemon has not received the version yet.
  local refusal = canary.workflows[name].refused
  if refusal and refusal.version == rollout.version then
    return roll_back(world, rollout, ("the daemon %s cannot run this version: %s"):format(canary.name, refusal.message))
  end
  if not rollout.began_ms then return merge_tables(rollout, { began_ms = canary.seen_ms }) end
  local decision = ask_rollout_policy(world, rollout, tally, canary.seen_ms - rollout.began_ms)
  return apply_policy_decision(world, rollout, decision, world.is_alone and "done" or "spreading")
end

function TRANSITION_BY_STATE.spreading(context, rollout)
  if not rollout.was then
    return merge_tables(rollout, { was = M.tally(context.daemons, context.publication.name, rollout.before.version) })
  end
  local last_seen_ms = rollout.since_ms -- Measure up to the latest report, so that time without reports does not count.
  for _, daemon in pairs(context.daemons) do
    if daemon.workflows[context.publication.name] then last_seen_ms = math.max(last_seen_ms, daemon.seen_ms) end
  end
  local tally = M.tally(context.daemons, context.publication.name, rollout.version)
  if context.is_alone and tally.daemons == 0 then return nil end -- The workflow is still moving to its new daemon.
  local decision = ask_rollout_policy(context, rollout, tally, last_seen_ms - rollout.since_ms)
  return apply_policy_decision(context, rollout, decision, "done")
end

--- Returns the rollout's next state, or nil if nothing changes.
---@param rollout myco.rollout
---@param context { publication: myco.workflow.publication, daemons: table<string, myco.fleet.daemon>, now_ms: integer,
--- is_alone: boolean, may_run: (fun(daemon: myco.fleet.daemon): boolean), judge: (fun(world: table): table?) }
---@return myco.rollout?
function M.next_state(rollout, context)
  local transition = TRANSITION_BY_STATE[rollout.state]
  if not transition or rollout.version ~= context.publication.version then return nil end
  return transition(context, rollout)
end

--- Returns whether the rollout of the published version is still in progress.
---@param rollout myco.rollout?
---@param publication myco.workflow.publication?
---@return boolean
function M.is_in_progress(rollout, publication)
  return rollout ~= nil and publication ~= nil and rollout.version == publication.version
    and TRANSITION_BY_STATE[rollout.state] ~= nil
end

return M
