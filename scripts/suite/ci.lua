-- The main program of .ci/run: lua5.4 ci.lua SECONDS_ELAPSED, with the changed paths on standard input.

local GATES <const> = require "spec.gates"
local GROUPS <const> = require "spec.groups"
local ci_plan <const> = require "scripts.suite.ci_plan"

local TIMED_OUT <const> = 124

local started <const> = os.time() - assert(math.tointeger(arg[1]))
local total <const>, omitted <const> = { passed = 0, failed = 0, skipped = 0 }, {}

local function elapsed_minutes() return (os.time() - started) / 60 end

-- The deadline covers the group's setup too. When it expires, scripts/test stops all of its jobs.
local function run(name)
  print(("ci: starting %s after %.1f minutes"):format(name, elapsed_minutes()))
  local seconds_left <const> = math.max(1, started + 60 * ci_plan.DEADLINE_MINUTES - os.time())
  local pipe <const> = assert(io.popen(("exec timeout -k 30 %d scripts/test %s </dev/null"):format(seconds_left, name)))
  local passed, failed
  for line in pipe:lines() do
    print(line)
    passed, failed = line:match "^(%d+) passed, (%d+) failed$" -- Only the last line counts.
    total.skipped = total.skipped + tonumber(line:match "^(%d+) skipped$" or 0)
  end
  local _, _, status <const> = pipe:close()
  total.passed, failed = total.passed + tonumber(passed or 0), tonumber(failed)
  if not failed or status ~= 0 and failed == 0 then
    print(("FAILED: %s %s"):format(name, status == TIMED_OUT and "missed the deadline" or "ended without a verdict"))
    failed = 1
  end
  total.failed = total.failed + failed
end

local function omit(name) omitted[#omitted + 1] = name end

local changed <const> = {}
for path in io.lines() do changed[#changed + 1] = path end
io.stdout:setvbuf "line"
ci_plan.run(GROUPS, GATES, changed, { elapsed_minutes = elapsed_minutes, run = run, omit = omit })
print(("ci: %.1f minutes in total"):format(elapsed_minutes()))
if omitted[1] then print("ci: there was no time for these groups; run scripts/test " .. table.concat(omitted, " ")) end
print(("%d skipped\n%d passed, %d failed"):format(total.skipped, total.passed, total.failed))
os.exit(total.failed == 0)
