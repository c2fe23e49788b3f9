-- Tracks the calls that a run has in progress, and decides whether the run is stalled. The caller passes the time.
--
-- A call is one operation of a step, including all of its retries. It is stalled when it has been failing for a time
-- limit, or has not returned for four times as long. A read is exempt from the second rule, because a source may have
-- nothing to send.
--
-- A step is also stalled when its calls return, but it has rejected every record for the time limit.
--
-- If the previous run ended while stalled, the new run starts as stalled too. That lasts until the step accepts a
-- record, or until the run has had nothing to deliver for the time limit.

local text <const> = require "mycorrizal.text"

local M <const> = {}

local NO_RESPONSE_TIMEOUT_FACTOR <const> = 4
local READ_TIMEOUT_MS <const> = 60000 -- A read that fails this late was connected, and only waiting for input.
local READ_RECOVERY_MARGIN_MS <const> = 5000
local STALL_REJECTIONS <const> = 10 -- A step stalls only after this many rejections in a row; fewer may be bad data.

---@class myco.workflow.call
---@field step string
---@field is_read boolean?
---@field since_ms number When the call began or last made progress; for a failing read, when it first failed.
---@field reason string? The last error.
---@field failures integer The number of failed attempts since the last progress.
---@field attempt_ms number? When the current attempt began; nil between attempts.
---@field retry_took_ms number The duration of the last retry.
---@field owner myco.workflow.stall_detector
local ConnectorCall <const> = {}
ConnectorCall.__index = ConnectorCall

function ConnectorCall:__close() self.owner.calls[self] = nil end

--- Records the start of a retry.
---@param now_ms number
function ConnectorCall:record_retry(now_ms) self.attempt_ms = now_ms end

--- Records that the current attempt failed.
---@param reason string
---@param now_ms number
function ConnectorCall:record_failure(reason, now_ms)
  local took_ms <const> = now_ms - self.attempt_ms
  -- A read may wait long for input before it fails. That wait is not failure time, so time the failure from now.
  if self.is_read and (self.failures == 0 or took_ms > READ_TIMEOUT_MS) then
    self.since_ms, self.failures, self.retry_took_ms = now_ms, 0, 0
  elseif self.failures > 0 then
    self.retry_took_ms = took_ms
  end
  self.reason, self.failures, self.attempt_ms = reason, self.failures + 1, nil
end

-- Returns whether a call is still failing. A working read can block until input arrives, so a read counts as recovered
-- once its current attempt has lasted much longer than its last failed retry.
local function is_call_failing(call, now_ms)
  if not call.reason then return false end
  if not call.is_read or not call.attempt_ms then return true end
  return now_ms - call.attempt_ms < math.min(2 * call.retry_took_ms, READ_TIMEOUT_MS) + READ_RECOVERY_MARGIN_MS
end

---@class myco.workflow.stall_cause
---@field step string
---@field reason string
---@field for_ms number The time without progress.
---@field is_stalled boolean False while the step is only retrying.
---@field has_error boolean? The reason is an error that the step returned.
---@field is_rejecting boolean? The step rejects every record.

---@return myco.workflow.stall_cause?
local function stall_cause_of_call(call, now_ms, limit_ms)
  local for_ms <const>, no_response_ms <const> = now_ms - call.since_ms, NO_RESPONSE_TIMEOUT_FACTOR * limit_ms
  if is_call_failing(call, now_ms) then
    return {
      step = call.step, reason = call.reason, for_ms = for_ms, is_stalled = for_ms >= limit_ms, has_error = true,
    }
  end
  if call.is_read or for_ms < no_response_ms then return nil end
  local reason <const> = ("no response for more than %s"):format(text.show_duration(no_response_ms))
  return { step = call.step, reason = reason, for_ms = for_ms, is_stalled = true }
end

---@class myco.workflow.rejections the records that a step has rejected since it last accepted one
---@field accepted integer The step's total of accepted records.
---@field failed_before integer The step's total of rejected records when it last accepted one.
---@field count integer
---@field since_ms number? When the first of these rejections was seen.

---@class myco.workflow.stall_detector
---@field calls table<myco.workflow.call, true>
---@field rejections table<string, myco.workflow.rejections> By step name.
---@field reasons table<string, string> Why each step last rejected a record.
---@field inherited myco.workflow.stored_stall? why the previous run was stalled, until this run makes progress
---@field busy_ms number? while `inherited` is set: when this run last had something to deliver, or a failing call
local StallDetector <const> = {}
StallDetector.__index = StallDetector

--- Starts to track a connector call. Close the result when the call ends.
---@param step string
---@param is_read boolean?
---@param now_ms number
---@return myco.workflow.call
function StallDetector:begin_call(step, is_read, now_ms)
  local call <const> = setmetatable({
    owner = self, step = step, is_read = is_read, since_ms = now_ms, attempt_ms = now_ms, failures = 0,
    retry_took_ms = 0,
  }, ConnectorCall)
  self.calls[call] = true
  return call
end

--- Records that a step has completed a part of its call, such as one request of a batch.
---@param step string
---@param now_ms number
function StallDetector:record_progress(step, now_ms)
  for call in pairs(self.calls) do
    if call.step == step then call.since_ms, call.reason, call.failures = now_ms, nil, 0 end
  end
  if self.inherited and self.inherited.step == step and not self.inherited.is_rejecting then self.inherited = nil end
end

--- Returns whether a call of a step is being retried.
---@param step string
---@param now_ms number
---@return boolean
function StallDetector:is_failing(step, now_ms)
  for call in pairs(self.calls) do
    if call.step == step and is_call_failing(call, now_ms) then return true end
  end
  return false
end

--- Marks this run as stalled from the start, because the previous run ended while stalled.
---@param stall myco.workflow.stored_stall
---@param now_ms number
function StallDetector:inherit_stall(stall, now_ms) self.inherited, self.busy_ms = stall, now_ms end

--- Records why a step rejected a record.
---@param step string
---@param reason string
function StallDetector:record_rejection(step, reason) self.reasons[step] = reason end

--- Records how many records a step has accepted and rejected in this run.
---@param step string
---@param accepted integer
---@param failed integer
---@param now_ms number
function StallDetector:record_counts(step, accepted, failed, now_ms)
  local streak = self.rejections[step] or { accepted = 0, failed_before = 0, count = 0 }
  if accepted > streak.accepted then streak = { accepted = accepted, failed_before = failed, count = 0 } end
  streak.count = failed - streak.failed_before
  streak.since_ms = streak.since_ms or streak.count > 0 and now_ms or nil
  self.rejections[step] = streak
end

-- Returns true if problem `a` is worse than `b`. An error outranks a call that hangs, as it may be the hang's cause.
local function is_worse_problem(a, b)
  if a.is_stalled ~= b.is_stalled then return a.is_stalled end
  if a.has_error ~= b.has_error then return a.has_error end
  return a.for_ms > b.for_ms
end

---@return myco.workflow.stall_cause?
local function previous_run_problem(self, now_ms, limit_ms)
  local stall <const> = self.inherited
  if not stall then return nil end
  for call in pairs(self.calls) do
    if is_call_failing(call, now_ms) or not call.is_read and call.step == stall.step then self.busy_ms = now_ms end
  end
  local rejection_streak <const> = self.rejections[stall.step]
  local is_idle <const> = not stall.is_rejecting and now_ms - self.busy_ms >= limit_ms
  if is_idle or rejection_streak and rejection_streak.accepted > 0 then
    self.inherited = nil
    return nil
  end
  return { step = stall.step, reason = stall.reason, for_ms = 0, is_stalled = true, is_rejecting = stall.is_rejecting }
end

--- Returns the run's most serious problem, such as a failing or overdue call, or nil if the run is making progress.
---@param now_ms number
---@param limit_ms number how long a call may fail before it is stalled
---@return myco.workflow.stall_cause?
function StallDetector:worst_problem(now_ms, limit_ms)
  local worst_problem
  for call in pairs(self.calls) do
    local problem <const> = stall_cause_of_call(call, now_ms, limit_ms)
    if problem and (not worst_problem or is_worse_problem(problem, worst_problem)) then worst_problem = problem end
  end
  for step, rejection_streak in pairs(self.rejections) do
    if rejection_streak.count >= STALL_REJECTIONS and now_ms - rejection_streak.since_ms >= limit_ms then
      local problem <const> = {
        step = step, reason = "every record fails: " .. (self.reasons[step] or "see `pulse failed reasons`"),
        for_ms = now_ms - rejection_streak.since_ms, is_stalled = true, has_error = true, is_rejecting = true,
      }
      if not worst_problem or is_worse_problem(problem, worst_problem) then worst_problem = problem end
    end
  end
  local inherited <const> = previous_run_problem(self, now_ms, limit_ms)
  if not inherited or worst_problem and worst_problem.is_stalled then return worst_problem end
  if worst_problem and worst_problem.step == inherited.step then inherited.reason = worst_problem.reason end
  return inherited
end

---@return myco.workflow.stall_detector
function M.new() return setmetatable({ calls = {}, rejections = {}, reasons = {} }, StallDetector) end

return M
