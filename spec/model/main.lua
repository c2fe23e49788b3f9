-- Generates programs, runs them, and prints the verdicts as TAP. spec/model/run has the usage.

local bindings <const> = require "spec.model.generator.bindings"
local coverage <const> = require "spec.model.coverage"
local execute <const> = require "spec.model.execute"
local generator <const> = require "spec.model.generator"
local programs <const> = require "spec.model.program"
local shrink <const> = require "spec.model.shrink"
local task <const> = require "mycorrizal.task"

local KNOWN_FAILURES <const> = os.getenv "MODEL_STRICT" and {} or require("spec.support.known_failures").of "model"
local VIOLATIONS_SHOWN <const> = 5
local WIDE_STEPS <const> = 600
local WIDE_PROGRAMS_MAX <const> = 8

local options <const> = { jobs = "2", shrink = "120", output = "build/model" }
for i = 1, #arg, 2 do options[arg[i]:sub(3)] = arg[i + 1] end
local chosen_bindings <const> = options.bindings and programs.split(options.bindings, ",") or bindings.NAMES

local totals <const> = { runs = 0, failed = 0, calls = 0, stalled = 0, inconclusive = 0 }
local used <const> = { c = {}, lua = {}, go = {} }

local function comment(text) print("# " .. text:gsub("\n+$", ""):gsub("\n", "\n# ")) end

local function verdict(is_ok, name)
  totals.runs, totals.failed = totals.runs + 1, totals.failed + (is_ok and 0 or 1)
  print(("%s %d - %s"):format(is_ok and "ok" or "not ok", totals.runs, name))
end

local function print_shrunk(case, rule, stem)
  local deadline <const> = os.time() + tonumber(options.shrink)
  local shortest <const> = shrink.shrink(case.program, function(candidate)
    for _, violation in ipairs(execute.run(candidate, case.binding, KNOWN_FAILURES).violations) do
      if violation.rule == rule then return true end
    end
  end, function() return os.time() < deadline end)
  if shortest == case.program then return comment(case.name .. ": the failure did not recur, so it was not shrunk") end
  execute.write_file(stem .. ".shrunk", programs.format(shortest))
  comment(("%s: %s shrinks to %d lines, in %s.shrunk:\n%s"):format(case.name, rule, #shortest, stem, programs.format(shortest)))
end

local function explain(case, run)
  local stem <const> = ("%s/%s-%s"):format(options.output, case.binding, case.seed or "replay")
  execute.write_file(stem .. ".program", programs.format(case.program))
  execute.write_file(stem .. ".history", run.text)
  execute.write_file(stem .. ".log", run.log)
  for i, violation in ipairs(run.violations) do
    if i > VIOLATIONS_SHOWN then break end
    comment(("%s: %s\n  at %s"):format(violation.rule, violation.text, programs.format_line(run.history.lines[violation.id])))
  end
  comment(("%d violations; see %s.history, and replay with: spec/model/run --bindings %s --program %s.program")
    :format(#run.violations, stem, case.binding, stem))
  -- Each step would wait for the hang, and one shrunk failure is enough to start with.
  local rule <const> = run.violations[1].rule
  if options.shrink ~= "0" and rule ~= "hang" and totals.failed == 1 then print_shrunk(case, rule, stem) end
end

local function run_case(case)
  local run <const> = execute.run(case.program, case.binding, KNOWN_FAILURES)
  for name in pairs(run.history.used) do used[bindings.language(case.binding)][name] = true end
  totals.calls = totals.calls + #run.history.calls
  totals.stalled = totals.stalled + (run.history.first_stall and 1 or 0)
  totals.inconclusive = totals.inconclusive + (run.model.is_inconclusive and 1 or 0)
  verdict(#run.violations == 0, case.name)
  if #run.violations > 0 then explain(case, run) end
end

local function generated(binding, seed, is_wide)
  return {
    binding = binding, seed = seed, name = ("%s, %s %d"):format(binding, is_wide and "wide seed" or "seed", seed),
    program = generator.generate {
      seed = seed, binding = binding, is_wide = is_wide, steps = is_wide and WIDE_STEPS or nil, known_failures = KNOWN_FAILURES,
    },
  }
end

-- Runs the cases that `next_case` returns, several at a time.
local function run_all(next_case)
  local workers <const> = {}
  for i = 1, tonumber(options.jobs) do
    workers[i] = task.spawn(function()
      for case in next_case do run_case(case) end
    end)
  end
  for _, worker in ipairs(workers) do worker:join() end
end

-- The bindings take turns, so that each gets other seeds.
local function run_seeds(first, last, deadline, is_wide)
  local seed = first - 1
  run_all(function()
    seed = seed + 1
    if seed > last or os.time() > deadline then return nil end
    return generated(chosen_bindings[seed % #chosen_bindings + 1], seed, is_wide)
  end)
end

-- Short programs can miss a rare option by chance, so long ones follow until everything is used, or clearly will not be.
local function check_coverage(seed)
  for _, binding in ipairs(chosen_bindings) do
    local language <const> = bindings.language(binding)
    local function unused() return coverage.unused(language, used[language]) end
    local variants <const> = language == "c" and { "c-blocking", "c-async", "c-queue" } or { binding }
    local count = 0
    run_all(function()
      count, seed = count + 1, seed + 1
      if count > WIDE_PROGRAMS_MAX * #variants or not unused()[1] then return nil end
      return generated(variants[count % #variants + 1], seed, true)
    end)
    if not used[language].is_checked then
      local problems <const> = unused()
      table.move(coverage.stale_entries(language, used[language]), 1, 1000, #problems + 1, problems)
      verdict(#problems == 0, language .. ", every public function and option is used or listed in spec/model/unused.txt")
      if problems[1] then comment(table.concat(problems, "\n")) end
    end
    used[language].is_checked = true
  end
end

io.stdout:setvbuf "line"
if options.program then
  local file <close> = assert(io.open(options.program))
  run_case { binding = chosen_bindings[1], name = options.program, program = programs.parse(file:read "a") }
elseif options.minutes then
  local first <const> = tonumber(options.from) or math.random(1000000, 1000000000)
  comment("the first seed is " .. first)
  run_seeds(first, math.maxinteger, os.time() + options.minutes * 60)
  check_coverage(first)
else
  local first <const>, last <const> = (options.wide or options.seeds):match "^(%d+)%-?(%d*)$"
  run_seeds(tonumber(first), tonumber(last) or tonumber(first), math.huge, options.wide ~= nil)
end
print("1.." .. totals.runs)
comment(("%d of %d failed, with %d calls; the machine stalled in %d, and the search for an order gave up in %d")
  :format(totals.failed, totals.runs, totals.calls, totals.stalled, totals.inconclusive))
os.exit(totals.failed == 0)
