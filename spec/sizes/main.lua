-- The program of scripts/sizes.

package.path = "./?.lua;" .. package.path

local MEMORY_CHECKS <const> = require "spec.sizes.memory"
local ROWS <const> = require "spec.sizes.rows"
local scenario <const> = require "spec.sizes.scenario"
local task <const> = require "mycorrizal.task"

local GROWTH_MAX <const> = 12

local function describe(size, run)
  return ("%d: %.1f s of CPU, %d MiB; a restart takes %.2f s of CPU, with stalls of up to %.0f ms"):format(
    size, run.cpu_s, run.peak_memory >> 20, run.restart_cpu_s, run.stall_ms)
end

--- Returns the mean of the row's runs at the small size.
local function run_small(row, size)
  local count <const>, sums <const> = row.small_runs or 1, {}
  for _ = 1, count do
    for name, value in pairs(scenario.run(row, size)) do sums[name] = (sums[name] or 0) + value end
  end
  return {
    cpu_s = sums.cpu_s / count, peak_memory = sums.peak_memory // count, restart_cpu_s = sums.restart_cpu_s / count,
    stall_ms = sums.stall_ms / count,
  }
end

local function compare_sizes(row)
  local small_size <const> = row.small_size or (row.size + 9) // 10
  local small_run <const> = task.spawn(run_small, row, small_size)
  local large <const> = scenario.run(row, row.size)
  local small <const> = assert(small_run:join())
  local text <const> = describe(small_size, small) .. "\n" .. describe(row.size, large)
  for _, cost in ipairs { "cpu_s", "peak_memory", row.stall_ms_max and "restart_cpu_s" } do
    assert(large[cost] <= GROWTH_MAX * small[cost], ("%s grows more than twelvefold\n%s"):format(cost, text))
  end
  assert(large.stall_ms <= (row.stall_ms_max or math.huge), "a stall is too long\n" .. text)
  return text
end

local checks <const>, all_names <const> = {}, {}
for _, row in ipairs(ROWS) do
  all_names[#all_names + 1] = row.name
  checks[row.name] = function(size) return size and describe(size, scenario.run(row, size)) or compare_sizes(row) end
end
for _, check in ipairs(MEMORY_CHECKS) do
  all_names[#all_names + 1] = check.name
  checks[check.name] = check.run
end

local names <const>, failures = arg[1] and { table.unpack(arg) } or all_names, 0
for i, word in ipairs(names) do
  local name <const>, size <const> = word:match "^([^=]*)=?(%d*)$"
  local check <const> = checks[name] or error(("unknown row %s: use %s"):format(word, table.concat(all_names, ", ")), 0)
  local started_s <const> = os.time()
  local run <const> = task.try(check, tonumber(size))
  local is_ok <const>, text <const> = pcall(run.result, run)
  failures = failures + (is_ok and 0 or 1)
  io.stdout:write(("%s %d - %s (%d s)\n#   %s\n"):format(is_ok and "ok" or "not ok", i, name, os.time() - started_s,
    (tostring(text):gsub("\n", "\n#   ")))):flush()
end
print("1.." .. #names)
return failures == 0 and 0 or 1
