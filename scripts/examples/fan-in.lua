-- A job of several steps with a fan-in: it counts the words of a text, with one step for each line. Run it on every
-- node, and push a job:
--
--     mycorrizal run --script fan-in.lua
--     pulse jobs push count-text "$(cat text.txt)"
--
--     count-text ──→ count-line, for each line ──→ count-total, after the last line
--
-- Any handler can run twice. Each therefore records its progress in the transaction that pushes the next jobs, and a
-- second run finds that record and pushes nothing. A transaction can push 1,000 jobs, which limits the number of steps.

-- The record of a finished run outlasts all repetitions of its first job. Do not reuse that job's ID in this time.
local FINISHED_TTL <const> = "30d"

local function finish(tx, run_id, counts)
  tx:push("count-total", { run_id = run_id, counts = counts })
  tx:put(run_id, { is_finished = true }, { ttl = FINISHED_TTL })
end

local function fan_out(runs, job)
  return runs:transaction(job.id, function(tx)
    if tx:get(job.id) then return true end
    local counts <const> = {}
    for line in job.data:gmatch "[^\n]+" do
      counts[#counts + 1] = false -- This step has no result yet.
      tx:push("count-line", { run_id = job.id, index = #counts, line = line })
    end
    if #counts == 0 then return finish(tx, job.id, counts) end
    tx:put(job.id, { counts = counts, remaining = #counts })
  end)
end

local function run_step(runs, step)
  local _, count <const> = step.line:gsub("%S+", "") -- Do the work outside the transaction, which may repeat.
  return runs:transaction(step.run_id, function(tx)
    local run <const> = tx:get(step.run_id)
    if not run or run.is_finished or run.counts[step.index] then return true end
    run.counts[step.index], run.remaining = count, run.remaining - 1
    if run.remaining == 0 then return finish(tx, step.run_id, run.counts) end
    tx:put(step.run_id, run)
  end)
end

local function print_total(job)
  local total = 0
  for _, count in ipairs(job.data.counts) do total = total + count end
  print(("%s has %d words"):format(job.data.run_id, total))
end

return {
  start = function(node)
    assert(node:ready())
    local runs <const> = assert(node.mycel:septum("count-runs", { kind = "durable" }))
    assert(node.jobs:work("count-text", function(job) return fan_out(runs, job) end))
    assert(node.jobs:work("count-line", { concurrency = 4 }, function(job) return run_step(runs, job.data) end))
    assert(node.jobs:work("count-total", print_total))
    return { stop = function() end }
  end,
}
