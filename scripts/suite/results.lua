-- Counts the results in the output of a job, and selects the part of the output that explains a failure.

local M <const> = {}

--- - tap: lines that start with "ok" or "not ok", and a plan such as "1..7"
--- - ctest: the verbose output of CTest, whose tests print TAP
--- - go: the verbose output of `go test`
--- - mixed: any text, which may contain TAP and the verbose output of CTest
--- - report: a benchmark, whose output must match the job's pattern
---@alias suite.format "tap"|"ctest"|"go"|"mixed"|"report"

---@class suite.counts
---@field passed integer
---@field failed integer
---@field skipped integer

local EXCERPT_LINES <const>, LINE_MAX <const> = 60, 1000
local TIMED_OUT <const> = 124
-- The status of a benchmark whose results are correct, but too slow or too large. A short run cannot judge that.
local MISSED_GOAL <const> = 3
local NEEDS_RESULTS <const> = { tap = true, ctest = true, go = true }

local ACCEPTED_SKIPS <const> = dofile(debug.getinfo(1, "S").source:match "^@(.-)[^/]*$" .. "skips.lua")

--- Each returns the name of the counter that a line increments, or the number of results that it plans. The second
--- value identifies the program that printed the line.
---@type table<string, fun(line: string): string|integer|nil, string?>
local CLASSIFY <const> = {}

function CLASSIFY.tap(line)
  if line:find "^not ok%f[%W]" or line:find "^Bail out!" then return "failed" end
  return line:find "^ok " and "passed" or math.tointeger(line:match "^1%.%.(%d+)%s*$")
end

function CLASSIFY.ctest(line)
  local test <const>, text <const> = line:match "^(%d+): (.*)"
  return CLASSIFY.tap(text or ""), test
end

function CLASSIFY.mixed(line) return CLASSIFY[line:find "^%d+: " and "ctest" or "tap"](line) end

function CLASSIFY.go(line) return ({ PASS = "passed", FAIL = "failed" })[line:match "^%-%-%- (%u+)"] end

-- Returns the text of a line that reports a skip. Any job can skip, whatever its format, and so can a subtest.
local function skip_text(line)
  local text <const> = line:match "^%d+: (.*)" or line
  return text:match "^1%.%.0 # SKIP%s*(.*)" or text:match "^%s*%-%-%- SKIP: (.*)"
    or text:upper():find "^%s*OK .*# *SKIP" and text:match "^%s*ok [%d%s-]*(.*)"
end

--- Returns whether skips.lua gives the reason for a skip.
---@param skip string
---@return boolean
function M.is_expected_skip(skip)
  for text in pairs(ACCEPTED_SKIPS) do
    if skip:find(text, 1, true) then return true end
  end
  return false
end

-- Most programs print their plan last, so one that ends early has results but no plan.
local function check_plans(programs, problems)
  for _, program in pairs(programs) do
    if program.results ~= program.planned then
      problems[#problems + 1] = ("%d results, but a plan for %d: did a test end early?"):format(
        program.results, program.planned)
    end
  end
end

-- Returns the numbers of passed and failed tests, the skips, and the progress of each program that printed results.
local function read_results(format, output)
  local counts <const>, skips <const>, programs <const> = { passed = 0, failed = 0, skipped = 0 }, {}, {}
  for line in output:gmatch "[^\n]+" do
    local skip <const>, kind, name = skip_text(line), nil, nil
    if CLASSIFY[format] then kind, name = CLASSIFY[format](line) end
    skips[#skips + 1] = skip or nil
    if kind then
      local program <const> = programs[name or ""] or { results = 0, planned = 0 }
      programs[name or ""] = program
      if math.type(kind) then
        program.planned = program.planned + kind
      else
        program.results = program.results + 1
        if kind == "failed" or not skip then counts[kind] = counts[kind] + 1 end
      end
    end
  end
  return counts, skips, programs
end

--- A job passes only if it exits with status 0, and its output is complete. In CI, a skip is a failure unless
--- skips.lua accepts it.
---@param job { format: suite.format?, pattern: string?, status: integer? }
---@param output string
---@return suite.counts
---@return string[] problems The reasons for failures that the output does not report itself.
---@return string[] skips
function M.count(job, output)
  local counts <const>, skips <const>, programs <const> = read_results(job.format, output)
  local problems <const>, is_empty <const> = {}, counts.passed + counts.failed + #skips == 0
  if job.status ~= 0 and not (job.format == "report" and job.status == MISSED_GOAL) then
    problems[1] = job.status == TIMED_OUT and "stopped by a timeout" or ("exit status %d"):format(job.status)
  elseif job.format == "report" and not output:find(job.pattern) then
    problems[1] = "the benchmark's report is missing"
  elseif is_empty and NEEDS_RESULTS[job.format] then
    problems[1] = "no test ran"
  elseif job.format ~= "go" then
    check_plans(programs, problems)
  end
  if problems[1] then counts.failed = math.max(counts.failed, 1) elseif is_empty then counts.passed = 1 end
  for _, skip in ipairs(skips) do
    local counter <const> = (M.is_expected_skip(skip) or os.getenv "CI" ~= "true") and "skipped" or "failed"
    counts[counter] = counts[counter] + 1
    if counter == "failed" then problems[#problems + 1] = "scripts/suite/skips.lua does not accept: " .. skip end
  end
  return counts, problems, skips
end

--- Returns the lines from the first failed test on, or else the last lines. Lines of passed tests are omitted.
---@param job suite.job
---@param output string
---@return string
function M.excerpt(job, output)
  local lines <const>, classify <const>, first = {}, CLASSIFY[job.format], nil
  for line in output:gmatch "[^\n]+" do
    local counter <const> = classify and classify(line)
    if counter == nil or counter == "failed" then lines[#lines + 1] = "  " .. line:sub(1, LINE_MAX) end
    if counter == "failed" and job.format ~= "go" then first = first or #lines end -- Go prints the reason first.
  end
  first = first or math.max(1, #lines - EXCERPT_LINES + 1)
  return table.concat(lines, "\n", first, math.min(#lines, first + EXCERPT_LINES - 1))
end

return M
