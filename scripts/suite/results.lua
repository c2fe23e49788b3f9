-- Counts the results in the output of a job, and selects the part of the output that explains a failure.

local M <const> = {}

--- - tap: lines that start with "ok" or "not ok"
--- - ctest: the verbose output of CTest, whose tests print TAP
--- - go: the verbose output of `go test`
--- - report: a benchmark, which passes if its output matches the job's pattern, even if a goal is missed
---@alias suite.format "tap"|"ctest"|"go"|"report"

---@class suite.counts
---@field passed integer
---@field failed integer
---@field skipped integer

local EXCERPT_LINES <const>, LINE_MAX <const> = 60, 1000
local TIMED_OUT <const> = 124

---@type table<string, fun(line: string): string?> Each returns the name of the counter that a line increments.
local CLASSIFY <const> = {}

function CLASSIFY.tap(line)
  if line:find "^not ok " then return "failed" end
  if line:find "^ok " then return line:upper():find "# *SKIP" and "skipped" or "passed" end
end

function CLASSIFY.ctest(line) return CLASSIFY.tap(line:match "^%d+: (.*)" or "") end

function CLASSIFY.go(line)
  return ({ PASS = "passed", FAIL = "failed", SKIP = "skipped" })[line:match "^%-%-%- (%u+)"]
end

--- A job that exits with an error always counts as a failure, and so does a test run without any result.
---@param job suite.job
---@param output string
---@return suite.counts
function M.count(job, output)
  local counts <const>, classify <const> = { passed = 0, failed = 0, skipped = 0 }, CLASSIFY[job.format]
  local is_success = job.status == 0
  if job.format == "report" then is_success = (is_success or job.status == 1) and output:find(job.pattern) ~= nil end
  for line in output:gmatch "[^\n]+" do
    local counter <const> = classify and classify(line)
    if counter then counts[counter] = counts[counter] + 1 end
  end
  local is_empty <const> = counts.passed + counts.failed + counts.skipped == 0
  if is_empty and is_success and job.may_be_empty then return counts end
  if is_empty and (job.format == "tap" or job.format == "go") then is_success = false end
  if not is_success then counts.failed = math.max(counts.failed, 1) end
  if is_success and is_empty then counts.passed = 1 end
  return counts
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
  local excerpt <const> = table.concat(lines, "\n", first, math.min(#lines, first + EXCERPT_LINES - 1))
  return job.status == TIMED_OUT and excerpt .. "\n  (stopped by a timeout)" or excerpt
end

return M
