-- The main program of scripts/test: selects jobs, runs them, and prints the results.

local GATES <const> = require "spec.gates"
local GROUPS <const> = require "spec.groups"
local ci_plan <const> = require "scripts.suite.ci_plan"
local groups <const> = require "scripts.suite.groups"
local inputs <const> = require "scripts.suite.inputs"
local jobs <const> = require "scripts.suite.jobs"
local record <const> = require "scripts.suite.record"
local results <const> = require "scripts.suite.results"
local scheduler <const> = require "scripts.suite.scheduler"
local shell <const> = require "scripts.suite.shell"

local LOGS <const> = "build/test"
local FOREGROUND_JOBS_PER_CORE <const> = 2

---@type suite.counts
local total <const> = { passed = 0, failed = 0, skipped = 0 }

local function print_groups_and_gates()
  print(("%-20s %7s  %s"):format("GROUP", "MINUTES", "CONTENTS"))
  for _, group in ipairs(GROUPS) do
    local minutes <const> = group.minutes and ("%s%g"):format(group.is_estimated and "~" or "", group.minutes) or "-"
    print(("%-20s %7s  %s"):format(group.name, minutes, group.about))
  end
  print "\nA duration with ~ is an estimate. CI runs the default tier, and these groups for a change below these paths:"
  for _, gate in ipairs(GATES) do
    print(("\n%s\n  %g minutes: default %s"):format(gate.paths:gsub("%s+", " "), ci_plan.gate_minutes(GROUPS, gate),
      (gate.groups:gsub("%s+", " "))))
  end
end

--- Returns the jobs that the words name. A section stands for its jobs in the default tier, unless `is_all` is true.
---@param all suite.test[]
---@param words string[]
---@param is_all boolean
---@return suite.test[]
local function select_jobs(all, words, is_all)
  local selected <const>, used <const> = {}, {}
  for _, job in ipairs(all) do
    local is_in_tier <const> = is_all or job.group.is_default
    local is_selected = #words == 0 and is_in_tier
    for _, word in ipairs(words) do
      local is_of_group <const> = word == job.group.name or word == GROUPS[1].name and job.group.is_default
      if word == job.name or is_of_group or is_in_tier and word == job.section then
        is_selected, used[word] = true, true
      end
    end
    if is_selected then selected[#selected + 1] = job end
  end
  for _, word in ipairs(words) do
    if not used[word] then error(("'%s' is not a group, test or section of the tier; see --help"):format(word), 0) end
  end
  return selected
end

---@param selected suite.test[]
local function set_up(selected)
  local needed <const> = {}
  for _, job in ipairs(selected) do needed[job.group] = true end
  for _, group in ipairs(GROUPS) do
    if needed[group] and group.setup then shell.lines(("{ %s; } >&2"):format(group.setup)) end
  end
end

--- Runs the jobs, and adds their results to `total`.
---@param list suite.job[]
---@return table<suite.group, suite.verdict> verdicts Only of the groups that did not pass.
local function run(list)
  local sections <const>, verdicts <const> = {}, {}
  local times <close> = assert(io.open(LOGS .. "/times.txt", "a"))
  local skip_log <close> = assert(io.open(LOGS .. "/skips.txt", "a"))
  for i, job in ipairs(list) do
    local name <const> = job.name:gsub("[^%w.-]+", "_"):sub(1, 100)
    job.log = ("%s/%s/%s.log"):format(LOGS, job.section, job.section == "commands" and i .. "-" .. name or name)
    if not sections[job.section] then
      shell.lines(("mkdir -p %s/%s"):format(LOGS, job.section))
      sections[job.section] = { left = 0, passed = 0, failed = 0, skipped = 0, seconds = 0, cpu_seconds = 0 }
    end
    sections[job.section].left = sections[job.section].left + 1
  end

  local function count(job)
    if job.status == scheduler.NOT_RUN then return { failed = 1 } end -- Its build has failed.
    local log <close> = assert(io.open(job.log))
    local output <const> = log:read "a"
    local counts <const>, problems <const>, skips <const> = results.count(job, output)
    for _, skip in ipairs(skips) do
      skip_log:write(job.name, ": ", skip, "\n")
      if job.group and not results.is_expected_skip(skip) then
        verdicts[job.group] = verdicts[job.group] or "incomplete"
      end
    end
    if counts.failed > 0 then
      print(("FAILED: %s (see %s)\n%s"):format(job.name, job.log, results.excerpt(job, output)))
      for _, problem in ipairs(problems) do print(("  (%s)"):format(problem)) end
    end
    if job.section == "build" then counts.passed = 0 end -- A successful build is not a passed test.
    return counts
  end

  local started <const> = os.time()
  local function on_finish(job)
    local section <const>, counts <const> = sections[job.section], count(job)
    for name, value in pairs(counts) do section[name], total[name] = section[name] + value, total[name] + value end
    if job.group and counts.failed > 0 then verdicts[job.group] = "failed" end
    section.seconds, section.cpu_seconds = section.seconds + job.seconds, section.cpu_seconds + job.cpu_seconds
    times:write(("%7.1f %7.1f %5d %-12s %s\n"):format(
      job.seconds, job.cpu_seconds, os.time() - started, job.group and job.group.name or "-", job.name)):flush()
    section.left = section.left - 1
    if section.left > 0 then return end
    print(("[%4d s] %s: %d passed, %d failed, %d skipped; its jobs took %.0f s, and %.0f s of CPU time"):format(
      os.time() - started, job.section, section.passed, section.failed, section.skipped, section.seconds,
      section.cpu_seconds))
  end

  local cores <const> = math.tointeger(shell.lines "nproc"[1]) --[[@as integer]]
  local foreground <const> = math.tointeger(os.getenv "TEST_JOBS") or FOREGROUND_JOBS_PER_CORE * cores
  print(("test: running %d jobs, with logs in %s"):format(#list, LOGS))
  local slots <const> = { foreground = foreground, background = cores }
  if not scheduler.run(list, slots, on_finish) then error("interrupted", 0) end
  return verdicts
end

--- Runs the jobs that the words name.
---@param words string[]
---@param is_all boolean
---@return table<suite.group, suite.verdict> verdicts Of each group that had a job in the run.
---@return number minutes
local function run_selection(words, is_all)
  local started <const>, cpu_seconds = os.time(), 0
  local all <const> = jobs.list(GROUPS)
  groups.assign(GROUPS, all)
  local selected <const> = select_jobs(all, words, is_all)
  set_up(selected)
  local list <const> = jobs.with_builds(selected)
  local verdicts <const> = run(list)
  for _, job in ipairs(selected) do verdicts[job.group] = verdicts[job.group] or "passed" end
  for _, job in ipairs(list) do cpu_seconds = cpu_seconds + job.cpu_seconds end
  local minutes <const> = (os.time() - started) / 60
  print(("test: this run took %.1f minutes, and %.1f of CPU time"):format(minutes, cpu_seconds / 60))
  return verdicts, minutes
end

--- Runs the groups that have no recorded pass, one at a time, and records each result.
---@param wanted suite.group[]
local function run_missing(wanted)
  local has_run <const> = {}
  for _, group in ipairs(wanted) do
    local before <const> = inputs.list_files()
    local reason <const> = not has_run[group] and record.why_missing(GROUPS, group, before)
    if reason then
      print(("test: running the group %s, because %s"):format(group.name, reason))
      local verdicts <const>, minutes <const> = run_selection({ group.name }, false)
      local files <const> = { before = before, after = inputs.list_files() }
      for part, verdict in pairs(verdicts) do -- The default tier has several parts.
        has_run[part] = true
        if not record.add(GROUPS, part, files, verdict, part == group and minutes or nil) then
          print(("test: the result of %s is not recorded, because its inputs changed during the run"):format(part.name))
        end
      end
    end
  end
end

--- Prints the groups that have no recorded pass, and returns whether there are none.
---@param wanted suite.group[]
---@return boolean
local function print_missing(wanted)
  local files <const>, missing_count = inputs.list_files(), 0
  for _, group in ipairs(wanted) do
    local reason <const> = record.why_missing(GROUPS, group, files)
    if reason then
      print(("%-20s %s"):format(group.name, reason))
      missing_count = missing_count + 1
    end
  end
  print(("test: %d of %d groups have a recorded pass for these files"):format(#wanted - missing_count, #wanted))
  return missing_count == 0
end

--- Returns the groups with these names, or all that test the product. A group precedes those that it includes.
---@param names string[]
---@return suite.group[]
local function groups_to_record(names)
  local is_wanted <const>, first <const>, last <const> = {}, {}, {}
  for _, name in ipairs(names) do is_wanted[groups.find(GROUPS, name)] = true end
  for _, group in ipairs(GROUPS) do
    if is_wanted[group] or not names[1] and not group.is_gate_only then
      table.insert((group.is_default or group.includes) and first or last, group)
    end
  end
  return table.move(last, 1, #last, #first + 1, first)
end

local function main(...)
  local words <const> = { ... }
  local option <const> = (words[1] or ""):find "^%-%-" and table.remove(words, 1)
  if option == "--list" then return print_groups_and_gates() or true end
  if option == "--missing" then return print_missing(groups_to_record(words)) end
  if option and option ~= "--all" and option ~= "--record" then
    error(("unknown option %s; see --help"):format(option), 0)
  end
  shell.lines((": >%s/times.txt >%s/skips.txt"):format(LOGS, LOGS))
  local is_complete
  if option == "--record" or option and not words[1] then
    for _, name in ipairs { "TEST_PRESET", "SPEC_RELEASE", "SPEC_MYSQL_ENGINE" } do
      if os.getenv(name) then error(("%s changes what a group tests, so unset it first"):format(name), 0) end
    end
    local wanted <const> = groups_to_record(words)
    run_missing(wanted)
    is_complete = os.getenv "CI" == "true" or print_missing(wanted)
  else
    run_selection(words, option == "--all")
    is_complete = total.passed > 0
  end
  print(("%d skipped\n%d passed, %d failed"):format(total.skipped, total.passed, total.failed))
  return total.failed == 0 and is_complete
end

io.stdout:setvbuf "line"
local ok <const>, result <const> = pcall(main, ...)
if not ok then io.stderr:write("test: ", tostring(result), "\n") end
os.exit(not ok and 2 or result and 0 or 1)
