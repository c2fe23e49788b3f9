-- The main program of scripts/test: selects jobs, runs them, and prints the results.

local GROUPS <const> = require "spec.groups"
local groups <const> = require "scripts.suite.groups"
local jobs <const> = require "scripts.suite.jobs"
local results <const> = require "scripts.suite.results"
local scheduler <const> = require "scripts.suite.scheduler"
local shell <const> = require "scripts.suite.shell"

local LOGS <const> = "build/test"
local FOREGROUND_JOBS_PER_CORE <const> = 2
local DURATIONS <const> = LOGS .. "/groups.txt"

local function print_groups()
  print(("%-20s %7s  %s"):format("GROUP", "MINUTES", "CONTENTS"))
  for _, group in ipairs(GROUPS) do print(("%-20s %7d  %s"):format(group.name, group.minutes, group.about)) end
end

--- Appends the durations of the groups that ran completely to DURATIONS. The elapsed time and the builds can be
--- attributed to a group only if it ran alone.
---@param all suite.test[]
---@param list suite.job[] The jobs that ran, including the builds.
---@param seconds integer The elapsed time, including the setup.
local function record_durations(all, list, seconds)
  local cpu_seconds <const>, is_partial <const>, group_count, all_cpu_seconds = {}, {}, 0, 0
  for _, job in ipairs(list) do all_cpu_seconds = all_cpu_seconds + job.cpu_seconds end
  for _, job in ipairs(all) do
    local name <const> = job.group or "default"
    if not job.status then
      is_partial[name] = true
    else
      if not cpu_seconds[name] then group_count = group_count + 1 end
      cpu_seconds[name] = (cpu_seconds[name] or 0) + job.cpu_seconds
    end
  end
  local file <close> = assert(io.open(DURATIONS, "a"))
  for _, group in ipairs(GROUPS) do
    if cpu_seconds[group.name] and not is_partial[group.name] then
      local measured <const> = group_count == 1
        and ("took %.1f, and %.1f of CPU time"):format(seconds / 60, all_cpu_seconds / 60)
        or ("took %.1f of CPU time without builds, beside other groups"):format(cpu_seconds[group.name] / 60)
      local line <const> = ("%s: listed at %d minutes, %s"):format(group.name, group.minutes, measured)
      print(line)
      assert(file:write(line, "\n"))
    end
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
    local is_in_tier <const> = is_all or not job.group
    local is_selected = #words == 0 and is_in_tier
    for _, word in ipairs(words) do
      if word == job.name or word == (job.group or "default") or is_in_tier and word == job.section then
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
  for _, job in ipairs(selected) do needed[job.group or "default"] = true end
  for _, group in ipairs(GROUPS) do
    if needed[group.name] and group.setup then shell.lines(("{ %s; } >&2"):format(group.setup)) end
  end
end

---@param list suite.job[]
---@return suite.counts
local function run(list)
  local sections <const>, total <const> = {}, { passed = 0, failed = 0, skipped = 0 }
  local times <close> = assert(io.open(LOGS .. "/times.txt", "w"))
  local skip_log <close> = assert(io.open(LOGS .. "/skips.txt", "w"))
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
    for _, skip in ipairs(skips) do skip_log:write(job.name, ": ", skip, "\n") end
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
    section.seconds, section.cpu_seconds = section.seconds + job.seconds, section.cpu_seconds + job.cpu_seconds
    times:write(("%7.1f %7.1f %5d %-12s %s\n"):format(
      job.seconds, job.cpu_seconds, os.time() - started, job.group or "default", job.name)):flush()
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
  return total
end

local function main(...)
  local words <const> = { ... }
  if words[1] == "--list" then return print_groups() or true end
  local started <const> = os.time()
  local is_all <const> = words[1] == "--all" and table.remove(words, 1) ~= nil
  local all <const> = jobs.list(GROUPS)
  groups.assign(GROUPS, all)
  local selected <const> = select_jobs(all, words, is_all)
  set_up(selected)
  local list <const> = jobs.with_builds(selected)
  local total <const> = run(list)
  if not os.getenv "TEST_PRESET" then record_durations(all, list, os.time() - started) end
  print(("%d skipped\n%d passed, %d failed"):format(total.skipped, total.passed, total.failed))
  return total.failed == 0 and total.passed > 0
end

io.stdout:setvbuf "line"
local ok <const>, result <const> = pcall(main, ...)
if not ok then io.stderr:write("test: ", tostring(result), "\n") end
os.exit(not ok and 2 or result and 0 or 1)
