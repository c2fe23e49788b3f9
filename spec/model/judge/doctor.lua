-- The rule for `pulse doctor`: whenever work stays stuck or an error persists, a problem or a warning names it.

local documents <const> = require("spec.model.history").document

local REPETITIONS <const> = 3
local POISON_FAILURES <const> = 20
local PERSISTENT <const> = { ENOSPC = true, ENOMEM = true, EUNAVAILABLE = true }
local STUCK_RULES <const> = {
  ["error-settle"] = true,
  ["error-advance"] = true,
  ["group-stuck"] = true,
  ["job-stuck"] = true,
  ["lock-stuck"] = true,
}

-- Each function adds the conditions that hold when doctor is called, as { rule, word of the finding, description }.
local CONDITIONS <const> = {}

function CONDITIONS.errors(model, doctor, found)
  local streaks <const> = {}
  for call in model:calls "put stream_publish" do
    local name <const> = call.args.septum or call.args.stream
    if call.finish < doctor.start then streaks[name] = PERSISTENT[call.status] and (streaks[name] or 0) + 1 or 0 end
  end
  for name, length in pairs(streaks) do
    if length >= REPETITIONS and model:is_calm(doctor.start) then
      found[#found + 1] = { "errors", name, "writes keep failing" }
    end
  end
end

function CONDITIONS.backlogs(model, doctor, found)
  for _, origin in ipairs(model.origins) do
    local is_blocked <const> = origin.is_certain
      and origin.start < doctor.start
      and model:find(
        "stream_publish",
        function(call)
          return call.status == "ENOSPC" and call.args.stream == origin.stream and call.finish < origin.start
        end
      )
    if is_blocked and origin.via == "outbox" then
      found[#found + 1] = { "outbox", origin.stream, "an outbox cannot deliver" }
    end
    if is_blocked and origin.via == "delay" then
      found[#found + 1] = { "delayed", "delayed", "a delayed message is rejected" }
    end
  end
end

function CONDITIONS.poison_messages(model, _, found)
  for _, group in ipairs(model.groups) do
    for _, deliveries in pairs(group.by_message) do
      if #deliveries >= POISON_FAILURES and deliveries[#deliveries].outcome == "fail" and not group.args.attempts then
        found[#found + 1] = { "poison-message", group.args.name, "a message keeps failing" }
      end
    end
  end
end

function CONDITIONS.dead_jobs(model, doctor, found)
  for _, job in ipairs(model.jobs) do
    local last <const> = job.attempts[#job.attempts]
    if
      last
      and last.outcome == "dead"
      and not job.args.id
      and model:is_calm(doctor.start)
      and not last.is_uncertain
      and model:settled(last.finish) < math.min(doctor.start, model:node_stopping(last.worker))
    then
      found[#found + 1] = { "dead-jobs", job.queue, "a job is dead" }
    end
  end
end

function CONDITIONS.nodes(_, doctor, found)
  if doctor.broken and doctor.broken.node then
    found[#found + 1] = { "node", "n" .. doctor.broken.node, "a node is unreachable" }
  end
end

-- Work that the other rules found stuck needs any finding at all.
function CONDITIONS.violations(model, _, found)
  for _, violation in ipairs(model.violations) do
    if STUCK_RULES[violation.rule] then found[#found + 1] = { "stuck-work", "", violation.text } end
  end
end

local function names(report, word)
  for _, finding in ipairs(report) do
    if finding.level ~= "note" and ("%s %s"):format(finding.node, finding.finding):find(word, 1, true) then
      return true
    end
  end
end

return function(model)
  for doctor in model:calls "doctor" do
    local report <const>, found <const> = doctor.status == "OK" and documents(doctor.result), {}
    for _, find in pairs(report and CONDITIONS or {}) do
      find(model, doctor, found)
    end
    if doctor.status == "OK" and not report then model.report("doctor-fails", doctor, "doctor printed no report") end
    for _, condition in ipairs(found) do
      if not names(report, condition[2]) then
        model.report(
          "doctor-misses-" .. condition[1],
          doctor,
          "%s, but no finding names '%s'",
          condition[3],
          condition[2]
        )
      end
    end
  end
end
