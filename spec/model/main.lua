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
local WIDE_STEPS <const> = 400
local WIDE_PROGRAMS_MAX <const> = 50

local options <const> = { jobs = "2", shrink = "120", output = "build/model" }
local paths <const> = {}
for i, word in ipairs(arg) do
  local option <const> = i > 1 and arg[i - 1]:match "^%-%-(%l+)$"
  if option and option ~= "program" then
    options[option] = word
  elseif not word:find "^%-%-" then
    paths[#paths + 1] = word
  end
end
local chosen_bindings <const> = programs.split(options.bindings, ",")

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
  comment(
    ("%s: %s shrinks to %d lines, in %s.shrunk:\n%s"):format(
      case.name,
      rule,
      #shortest,
      stem,
      programs.format(shortest)
    )
  )
end

local function explain(case, run)
  local stem <const> = ("%s/%s-%s"):format(options.output, case.binding, case.seed)
  execute.write_file(stem .. ".program", programs.format(case.program))
  execute.write_file(stem .. ".history", run.text)
  execute.write_file(stem .. ".log", run.log)
  for i, violation in ipairs(run.violations) do
    if i > VIOLATIONS_SHOWN then break end
    comment(
      ("%s: %s\n  at %s"):format(
        violation.rule,
        violation.text:sub(1, 3000),
        programs.format_line(run.history.lines[violation.id])
      )
    )
  end
  comment(
    ("%d violations; see %s.history, and replay with: spec/model/run --bindings %s --program %s.program"):format(
      #run.violations,
      stem,
      case.binding,
      stem
    )
  )
  -- Each step would wait for the hang, and one shrunk failure is enough to start with.
  local rule <const> = run.violations[1].rule
  if options.shrink ~= "0" and rule ~= "hang" and totals.failed == 1 then print_shrunk(case, rule, stem) end
end

local function run_case(case)
  local run <const> = execute.run(case.program, case.binding, KNOWN_FAILURES)
  for name in pairs(run.history.used) do
    used[bindings.language(case.binding)][name] = true
  end
  totals.calls = totals.calls + #run.history.calls
  totals.stalled = totals.stalled + (run.history.first_stall and 1 or 0)
  totals.inconclusive = totals.inconclusive + (run.model.is_inconclusive and 1 or 0)
  verdict(#run.violations == 0, case.name)
  if #run.violations > 0 then explain(case, run) end
end

local function generated(binding, seed, is_wide)
  return {
    binding = binding,
    seed = seed,
    name = ("%s, %s %d"):format(binding, is_wide and "wide seed" or "seed", seed),
    program = generator.generate {
      seed = seed, binding = binding, is_wide = is_wide, steps = is_wide and WIDE_STEPS or nil,
      known_failures = KNOWN_FAILURES,
    },
  }
end

-- Runs the cases that `next_case` returns, several at a time.
local function run_all(next_case)
  local workers <const> = {}
  for i = 1, tonumber(options.jobs) do
    workers[i] = task.spawn(function()
      for case in next_case do
        run_case(case)
      end
    end)
  end
  for _, worker in ipairs(workers) do
    worker:join()
  end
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

-- A program can name its binding in a comment, such as "# binding: lua".
local function run_files()
  run_all(function()
    local path <const> = table.remove(paths, 1)
    local file <close> = path and assert(io.open(path))
    local text <const> = file and file:read "a"
    return text
      and {
        binding = text:match "# binding: (%S+)" or chosen_bindings[1], seed = "replay-" .. path:match "([^/.]+)[^/]*$",
        name = path, program = programs.parse(text),
      }
  end)
end

-- Short programs can miss a rare option by chance, so long ones follow until everything is used, or clearly will not
-- be.
local function check_coverage(language, variants, seed)
  local count = 0
  run_all(function()
    count = count + 1
    if count > WIDE_PROGRAMS_MAX or not coverage.check(language, used[language])[1] then return nil end
    return generated(variants[count % #variants + 1], seed + count, true)
  end)
  local unused <const>, stale <const> = coverage.check(language, used[language])
  verdict(not unused[1] and not stale[1], language .. ", all public names are used, or listed in spec/model/unused.txt")
  for _, problems in ipairs { unused, stale } do
    if problems[1] then comment(table.concat(problems, "\n")) end
  end
end

io.stdout:setvbuf "line"
if paths[1] then
  run_files()
elseif options.minutes then
  local first <const> = tonumber(options.from) or math.random(1000000, 1000000000)
  comment("the first seed is " .. first)
  run_seeds(first, math.maxinteger, os.time() + options.minutes * 60)
  local variants <const> = {}
  for _, binding in ipairs(chosen_bindings) do
    local language <const> = bindings.language(binding)
    variants[language] = variants[language] or {}
    table.insert(variants[language], binding)
  end
  for _, language in ipairs { "c", "lua", "go" } do
    if variants[language] then check_coverage(language, variants[language], first) end
  end
else
  local first <const>, last <const> = (options.wide or options.seeds):match "^(%d+)%-?(%d*)$"
  run_seeds(tonumber(first), tonumber(last) or tonumber(first), math.huge, options.wide ~= nil)
end
print("1.." .. totals.runs)
comment(
  ("%d of %d failed, with %d calls; the machine stalled in %d, and the search for an order gave up in %d"):format(
    totals.failed,
    totals.runs,
    totals.calls,
    totals.stalled,
    totals.inconclusive
  )
)
os.exit(totals.failed == 0)
