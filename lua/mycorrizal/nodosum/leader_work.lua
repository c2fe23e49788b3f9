-- Runs the function on_gained of an election, and reports its failures.

local backoff <const> = require "mycorrizal.backoff"
local core <const> = require "mycorrizal.core"
local loop <const> = require "mycorrizal.io.loop"
local util_handler <const> = require "mycorrizal.util.handler"

local M <const> = {}

local RESTART_FIRST_MS <const>, RESTART_MAX_MS <const> = 250, 60000

local function lead(election, state, on_failure)
  local began_ms <const> = loop.now_ms()
  local ok <const>, reason <const>, code <const> = util_handler.notify(election, election.handlers.on_gained, state)
  if ok or code == "ECANCELED" or not election.work then return end
  core.module_event(election.node.handle, election.name, "election", reason:match "^[^\n]*")
  election.delays = loop.now_ms() - began_ms < RESTART_MAX_MS and election.delays
    or backoff.new(RESTART_FIRST_MS, RESTART_MAX_MS)
  on_failure(election, election.delays:next())
end

--- Starts the work. It lasts as long as the leadership, so it is a background task, and not a call with a grace period.
---@param election myco.election
---@param state myco.election_state
---@param on_failure fun(election: myco.election, delay_ms: number) Gets the time to wait before the next attempt.
---@return myco.task
function M.start(election, state, on_failure)
  local work <const> = util_handler.start(election, lead, election, state, on_failure)
  rawset(work, "opened_by", nil)
  return work
end

--- Returns the recent errors by election, for `pulse doctor`. The node's events also cover the host's own Lua state.
---@param node myco.node
---@return table<string, string>
function M.list_failing(node)
  local reasons <const> = {}
  for _, event in ipairs(node:inspect "events" or {}) do
    if event.kind == "election.failed" and loop.wall_ms() - event.time_ms < 2 * RESTART_MAX_MS then
      reasons[event.subject] = event.fields.reason or "unknown error"
    end
  end
  return reasons
end

return M
