-- The reference model. It judges a history against the manual, and needs nothing but the program and the history.
--
-- A rule must hold for every program, also for the fragments that shrinking produces, and for every schedule of a slow
-- machine. So rules compare positions in the history, and use times only with minutes of slack.

local timelines <const> = require "spec.model.judge.timeline"

local M <const> = {}

-- Later judges use what earlier ones have added to the model.
local JUDGES <const> = {
  "errors", "keys", "watches", "origins", "streams", "groups", "pubsub", "job_history", "jobs", "locks", "services",
  "doctor",
}

--- Returns the violations, each with its `rule`, the `id` of a line, and a `text`.
---@param known_failures table<string, string>? The rules that are not reported.
function M.judge(history, known_failures)
  local model <const>, violations <const> = timelines.new(history), {}
  function model.report(rule, call, format, ...)
    if known_failures and known_failures[rule] then return end
    violations[#violations + 1] = { rule = rule, id = call.id, text = format:format(...) }
  end
  model.violations = violations
  for _, name in ipairs(JUDGES) do
    require("spec.model.judge." .. name)(model)
  end
  return violations, model
end

return M
