-- Compares the cost of each operation on a small and a large node: main.lua [INTERFACE [NAME…]]
--
-- Background work can only add to a sample, so the cost of an operation is its lowest sample. That also drops costs
-- that occur once, such as loading a Lua file or growing a table.

package.path = "./?.lua;scripts/bench/?.lua;scripts/bench/cost.d/?.lua;" .. package.path

local callgrind <const> = require "callgrind"
local interfaces <const> = require "interfaces"
local many <const> = require "many"
local nodes <const> = require "node"
local payload <const> = require "payload"
local tables <const> = require "tables"
local task <const> = require "mycorrizal.task"

local SMALL <const>, FACTOR <const> = 100, 100
local RATIO_MAX <const> = 2
local LOGARITHMIC_RATIO_MAX <const>, LISTED_RATIO_MAX <const> = 4, 4 * FACTOR -- No exception is worse than O(n log n).
local LISTED_RATIO_MIN <const> = 1.25 -- Below it, an exception is obsolete.
local SMALL_SAMPLES <const>, LARGE_SAMPLES_MAX <const> = 2, 10
local MARGIN <const> = 0.8 -- Above this share of the limit, sampling continues, so that the reported ratio is exact.
-- A smaller count is rounded up to these. They cover some idle iterations of the event loop, and longer numbers.
-- The bytes also cover Raft's periodic progress record (512 bytes), which is in every sample on a slow machine.
local INSTRUCTIONS_MIN <const>, BYTES_MIN <const> = 10000, 640
local SAMPLE_TIMEOUT <const> = "2m"

local exceptions <const> = tables.exceptions()
local covered <const> = {} -- The operations that stayed within the limit, including C functions that others called.
local tests, failures = 0, 0

local function report(is_ok, format, ...)
  tests, failures = tests + 1, failures + (is_ok and 0 or 1)
  print(("%s %d - %s"):format(is_ok and "ok" or "not ok", tests, format:format(...)))
end

local function fail(format, ...)
  io.stderr:write("cost: ", format:format(...), "\n")
  os.exit(2)
end

local function contains(list, wanted)
  for _, item in ipairs(list) do
    if item == wanted then return true end
  end
  return false
end

-- ── Measuring ──

local function names_of(interface, step) return { interface.name((step:gsub("%$%l", "1"))) } end

local function placeholders(node, row)
  local counters <const> = node.counters
  counters.n = counters.n + 1
  if table.concat(row.steps):find "%$k" then counters.k = counters.k + 1 end
  assert(counters.k < node.size // 2, "the measurements have used up the values of $k")
  return { s = node.size, m = node.size // 2, k = node.size // 2 + counters.k, n = counters.n, d = node.folder }
end

-- Runs a measurement once. A warm-up returns no cost, because reading the counters takes longer than most operations.
local function sample(node, interface, row, is_warm_up)
  local values <const> = placeholders(node, row)
  local connection <close> = interface.connect and interface.connect(node)
  local function run(steps)
    for _, step in ipairs(steps) do interface.run(node, step:gsub("%$(%l)", values), connection) end
  end
  run(row.setup)
  if not is_warm_up then return node:measure(function() run(row.steps) end) end
  run(row.steps)
  return true
end

-- Takes samples until is_enough(lowest cost, number of samples) is true, and returns the lowest cost.
local function lowest(node, interface, row, is_enough)
  local cost
  for count = 1, math.maxinteger do
    local found <const> = assert(task.deadline(SAMPLE_TIMEOUT, sample, node, interface, row))
    local bytes <const> = math.min(found.bytes, (cost or found).bytes)
    if not cost or found.instructions < cost.instructions then cost = found end
    cost.bytes = bytes
    if is_enough(cost, count) then return cost end
  end
end

local function ratio(small, large)
  return math.max(large.instructions / math.max(small.instructions, INSTRUCTIONS_MIN),
    large.bytes / math.max(small.bytes, BYTES_MIN))
end

local function most_grown(small, large)
  local before <const>, after <const> = callgrind.functions(small.dump), callgrind.functions(large.dump)
  local names <const> = {}
  for name in pairs(after) do names[#names + 1] = name end
  local function growth(name) return after[name] - (before[name] or 0) end
  table.sort(names, function(a, b) return growth(a) > growth(b) end)
  return table.concat(names, ", ", 1, math.min(#names, 4))
end

local function measure_small(node, it)
  node:lua "reset()"
  assert(task.deadline(SAMPLE_TIMEOUT, sample, node, it.interface, it.row, true))
  it.small = lowest(node, it.interface, it.row, function(_, count) return count == SMALL_SAMPLES end)
end

local function limit_of(exception)
  if not exception then return RATIO_MAX end
  return exception.group.complexity == "O(log n)" and LOGARITHMIC_RATIO_MAX or LISTED_RATIO_MAX
end

local function measure_large(node, it)
  local exception <const>, small <const> = exceptions[it.row.listed_as or it.name], it.small
  local limit <const> = limit_of(exception)
  node:lua "reset()"
  local large <const> = lowest(node, it.interface, it.row, function(cost, count)
    return ratio(small, cost) <= limit * MARGIN or count == LARGE_SAMPLES_MAX
  end)
  local found <const> = ratio(small, large)
  local note <const> = found > limit and ", mostly in " .. most_grown(small, large)
    or exception and ", listed as " .. exception.group.complexity or ""
  report(found <= limit, "%s: %.2f times (%d to %d instructions, %d to %d bytes)%s", it.name, found, small.instructions,
    large.instructions, small.bytes, large.bytes, note)
  if exception then
    exception.group.ratio = math.max(exception.group.ratio or 0, found)
    return
  end
  for _, step in ipairs(it.row.steps) do
    for _, operation in ipairs(names_of(it.interface, step)) do covered[operation] = true end
  end
  for line, called in large.dump:gmatch "(\nfn=(myco_[%w_]+)\n)" do
    covered[called] = covered[called] or small.dump:find(line, 1, true) ~= nil
  end
end

-- ── Completeness ──

local function check_complete(node, name, exempt, is_known)
  local missing <const>, is_used <const> = {}, {}
  local operations <const> = interfaces[name].operations(node)
  for _, operation in ipairs(operations) do
    local is_exempt = false
    for _, glob in ipairs(exempt) do
      if tables.matches(glob, operation) then is_exempt, is_used[glob] = true, true end
    end
    is_known[operation] = true
    if not (covered[operation] or is_exempt or exceptions[operation]) then missing[#missing + 1] = operation end
  end
  for _, glob in ipairs(exempt) do
    if not is_used[glob] then missing[#missing + 1] = glob .. " (exempt, but does not exist)" end
  end
  table.sort(missing)
  report(operations[1] and not missing[1], "%s.txt accounts for all %d operations%s", name, #operations,
    missing[1] and "; missing: " .. table.concat(missing, ", ") or "")
end

local function check_exceptions(is_known)
  local obsolete <const> = {}
  for name, exception in pairs(exceptions) do
    local is_cheap <const> = (exception.group.ratio or math.huge) < LISTED_RATIO_MIN
    if is_cheap or not is_known[exception.operation] then obsolete[#obsolete + 1] = name end
  end
  table.sort(obsolete)
  report(not obsolete[1], "docs/limits.md lists only operations that exist and whose cost grows%s",
    obsolete[1] and "; remove: " .. table.concat(obsolete, ", ") or "")
end

-- ── The run ──

-- Returns the measurements of the interfaces `names`, and the exemptions of each.
local function plan(names, wanted)
  local measurements <const>, exempt <const> = {}, {}
  for _, name in ipairs(names) do
    local interface <const>, rows <const>, globs <const> = interfaces[name], tables.read(name)
    exempt[name] = globs
    if interface.derive then interface.derive(rows, globs, exceptions) end
    for _, row in ipairs(rows) do
      local operation <const> = assert(names_of(interface, row.steps[1])[1], row.steps[1])
      if not wanted[1] or contains(wanted, operation) then
        measurements[#measurements + 1] = { interface = interface, row = row, name = operation .. row.variant }
      end
    end
  end
  return measurements, exempt
end

local function measure_all(node, measurements, measure)
  node:connect()
  interfaces.fill(node)
  node:instrument()
  for _, it in ipairs(measurements) do
    if not it.has_failed then
      local is_ok <const>, failure <const> = pcall(measure, node, it)
      if not is_ok then report(false, "%s: %s", it.name, (tostring(failure):gsub("%s+", " "))) end
      it.has_failed = not is_ok
      node:check_running()
    end
  end
end

local function run(only, ...)
  local names <const>, wanted <const>, is_known <const> = only and { only } or interfaces.ORDER, { ... }, {}
  local measurements <const>, exempt <const> = plan(names, wanted)
  if not measurements[1] then fail("no measurement in %s.txt starts with %s", only, table.concat(wanted, " or ")) end
  do
    local small <close> = nodes.start(SMALL)
    measure_all(small, measurements, measure_small)
  end
  local large <close> = nodes.start(SMALL * FACTOR)
  measure_all(large, measurements, measure_large)
  if not wanted[1] and only ~= "c" then -- The other interfaces measure most C functions.
    for _, name in ipairs(names) do check_complete(large, name, exempt[name], is_known) end
  end
  if not only then check_exceptions(is_known) end
end

io.stdout:setvbuf "line"
if many[arg[1]] then
  many[arg[1]](report, arg[2] or "")
elseif arg[1] == "payload" then
  payload(report, arg[2] or "")
elseif not arg[1] or contains(interfaces.ORDER, arg[1]) then
  run(table.unpack(arg))
  if not arg[1] then payload(report, "") end
else
  fail("unknown interface %s: use one of %s", arg[1], table.concat(interfaces.ORDER, ", "))
end
print("1.." .. tests)
os.exit(failures == 0)
