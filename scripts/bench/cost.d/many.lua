-- The parts of scripts/bench/cost that check many septa and streams. Unlike the others, they count background work.

local clusters <const> = require "cluster"
local interfaces <const> = require "interfaces"
local tables <const> = require "tables"
local task <const> = require "mycorrizal.task"

local M <const> = {}

---@alias cost.report fun(is_ok: boolean, format: string, ...: any)

local SETUPS <const> =
  { { nodes = 1 }, { nodes = 1, has_store = true }, { nodes = 3 }, { nodes = 3, has_store = true } }

local function describe(setup)
  return ("%s %s a store"):format(setup.nodes == 1 and "one node" or "three nodes",
    setup.has_store and "with" or "without")
end

-- Runs the steps for each of the numbers `first` to `last`. Steps that start with $ are requests of a NATS client.
local function run_steps(node, steps, first, last, width)
  if not steps[1]:find "^%$" then
    local body <const> = {}
    for i, step in ipairs(steps) do
      local target <const>, expression <const> = step:match "^([%w_]+ = )(.*)"
      body[i] = ("%scheck(%s)"):format(target and "local " .. target or "", expression or step)
    end
    return node:lua(("each(%d, %d, %d, function(n) %s end)"):format(first, last, width, table.concat(body, " ")))
  end
  local clients <const> = {}
  for start = first, math.min(last, first + width - 1) do
    clients[#clients + 1] = task.spawn(function()
      local connection <close> = interfaces.nats.connect(node, "inbox" .. start)
      for n = start, last, width do
        for _, step in ipairs(steps) do interfaces.nats.run(node, step:gsub("%$n", n), connection) end
      end
    end)
  end
  for _, client in ipairs(clients) do client:join() end
end

-- ── Creation ──

local FEW <const>, MANY <const>, BATCH <const>, RATIO_MAX <const> = 20, 1000, 20, 2
-- Each sample takes this long, which is the interval of the uploads. It starts halfway between two of them.
local SAMPLE_MS <const> = 5000
-- A smaller count is rounded up to this. Deleting a septum costs much less, but looks at each replica and handle.
local INSTRUCTIONS_MIN <const> = 2000000
-- The NATS module's periodic task has cycles that are longer than a sample, so it cannot be subtracted. This stops it.
local STOP_PERIODIC_TASKS <const> = [[
local task = require "mycorrizal.task"
local sleep = task.sleep
function task.sleep(duration) return sleep(duration == "1s" and "1d" or duration) end]]
local CREATE_SEPTUM <const> = 'mycel:septum("a" .. n, { kind = "durable", hyphae = 1 })'
local CREATE_STREAM <const> = '$JS.API.STREAM.CREATE.b$n {"name":"b$n","subjects":["b$n.>"]}'
-- Each operation continues with the objects of the one before it.
local LIFE_CYCLES <const> = {
  { "create a septum", CREATE_SEPTUM },
  { "alter a septum", 'mycel:alter("a" .. n, { ttl = "1d" })' },
  { "delete a septum", 'mycel:delete_septum("a" .. n)' },
  { "create a stream", CREATE_STREAM },
  { "delete a stream", "$JS.API.STREAM.DELETE.b$n" },
}

-- Returns the instructions of all nodes for `run`, the background work that follows it, and periodic work.
local function count_instructions(cluster, run)
  cluster:command "zero"
  cluster:run(SAMPLE_MS, run)
  local total = 0
  for _, node in ipairs(cluster) do total = total + node:instructions() end
  return total
end

-- Adds septa and streams in equal parts, and returns the cost of each operation among them.
local function measure_among(cluster, before, after)
  local node <const>, costs <const> = cluster[1], {}
  for _, step in ipairs { CREATE_SEPTUM, CREATE_STREAM } do
    cluster:run(0, function() run_steps(node, { step }, before // 2, after // 2 - 1, 100) end)
  end
  cluster:run(SAMPLE_MS * 5 // 2 - cluster.time_ms % SAMPLE_MS) -- The new replicas are uploaded, and become inactive.
  for _, member in ipairs(cluster) do member:stop_collector() end
  cluster:command "start"
  local periodic <const> = count_instructions(cluster)
  for i, operation in ipairs(LIFE_CYCLES) do
    local total <const> = count_instructions(cluster, function()
      run_steps(node, { operation[2] }, MANY + after, MANY + after + BATCH - 1, 1)
    end)
    costs[i] = math.max((total - periodic) // BATCH, INSTRUCTIONS_MIN)
  end
  cluster:command "stop"
  return costs
end

local function measure_creation(setup)
  local cluster <close> = clusters.start(setup)
  for _, node in ipairs(cluster) do node:pulse { "-e", STOP_PERIODIC_TASKS } end
  return measure_among(cluster, 0, FEW), measure_among(cluster, FEW, MANY)
end

---@param report cost.report
---@param wanted string
function M.creation(report, wanted)
  local without_store <const> = {}
  for _, setup in ipairs(SETUPS) do
    if describe(setup):find(wanted, 1, true) then
      local few <const>, many <const> = measure_creation(setup)
      local plain <const> = without_store[setup.nodes]
      for i, operation in ipairs(LIFE_CYCLES) do
        report(many[i] <= RATIO_MAX * few[i], "%s on %s: %.2f times (%d to %d instructions)", operation[1],
          describe(setup), many[i] / few[i], few[i], many[i])
        if plain and operation[1]:find "^create" then
          report(many[i] <= RATIO_MAX * plain[i], "%s: %.2f times the cost without a store", operation[1],
            many[i] / plain[i])
        end
      end
      without_store[setup.nodes] = many
    end
  end
end

-- ── Leftovers ──
--
-- Buffers of a bounded size grow at first, and the Raft log shrinks only after 1,024 entries. So a round lasts longer
-- than that, its result is its lowest heap size, and rounds are repeated until one has grown by little enough.

local ROUND <const>, STEP <const>, ROUNDS_MAX <const> = 512, 32, 16
local LEFTOVER_BYTES_MAX <const> = 24 -- Less than the smallest allocation.
-- docs/limits.md lists what these leave.
local ALLOWED_BYTES <const> = { septum = 512, stream = 512, election = 512 }

local function lowest_heaps(cluster, row)
  local counters <const>, lowest <const> = cluster[1].counters, {}
  for _ = 1, ROUND // STEP do
    run_steps(cluster[1], row.steps, counters.n, counters.n + STEP - 1, STEP)
    counters.n = counters.n + STEP
    task.sleep "150ms" -- Memory that other threads may use is freed a few ticks later.
    for i, node in ipairs(cluster) do
      node:lua "task.collect() and task.collect()" -- The second cycle frees what has a finalizer.
      lowest[i] = math.min(lowest[i] or math.maxinteger, math.tointeger(node:command "heap"))
    end
  end
  return lowest
end

local function measure_leftovers(cluster, row, limit)
  local before, least = lowest_heaps(cluster, row), math.maxinteger
  for _ = 1, ROUNDS_MAX do
    local after <const>, growth = lowest_heaps(cluster, row), 0
    for i = 1, #cluster do growth = math.max(growth, (after[i] - before[i]) // ROUND) end
    before, least = after, math.min(least, growth)
    if least <= limit then break end
  end
  return least
end

---@param report cost.report
---@param wanted string
function M.leftovers(report, wanted)
  for _, setup in ipairs(SETUPS) do
    local cluster <close> = clusters.start(setup, "events_max=16")
    for _, node in ipairs(cluster) do -- Scripts have no collectgarbage().
      node:pulse { "-e", 'require("mycorrizal.task").collect = collectgarbage' }
    end
    for _, row in ipairs((tables.read "leftovers")) do
      local kind <const>, name <const> = row.variant:match "%a+", ("each%s on %s"):format(row.variant, describe(setup))
      -- The last setup runs all code that the others run, so they check only a durable septum.
      local is_planned <const> = setup == SETUPS[#SETUPS] or row.variant:find "durable"
      if is_planned and name:find(wanted, 1, true) then
        if row.setup[1] then run_steps(cluster[1], row.setup, 0, 0, 1) end
        local limit <const> = ALLOWED_BYTES[kind] or LEFTOVER_BYTES_MAX
        local bytes <const> = measure_leftovers(cluster, row, limit)
        report(bytes <= limit, "%s leaves %d bytes (limit: %d)", name, bytes, limit)
      end
    end
  end
end

-- ── Memory ──

local MEMORY_MAX <const>, STREAMS <const>, STREAM_BYTES <const> = 128 << 20, 1000, 240000
local MEMORY_SETUPS <const> = {
  { nodes = 1, message_size = 40000 },
  { nodes = 1, has_store = true, message_size = 4000 },
  { nodes = 3, message_size = 40000 },
  { nodes = 3, has_store = true, message_size = 40000 },
}

local function check_memory(report, cluster, name, step)
  local is_ok <const>, failure <const> = pcall(cluster[1].lua, cluster[1], step)
  local peak = 0
  for _, node in ipairs(cluster) do peak = math.max(peak, node:peak_memory()) end
  report(is_ok and peak <= MEMORY_MAX, "%s: at most %d MiB%s", name, peak >> 20, is_ok and "" or "; " .. failure)
  return is_ok
end

---@param report cost.report
---@param wanted string
function M.memory(report, wanted)
  for _, setup in ipairs(MEMORY_SETUPS) do
    local name <const> = ("messages of %d bytes on %s"):format(setup.message_size, describe(setup))
    if name:find(wanted, 1, true) then
      local arguments <const> = ("(%d, %d, %d)"):format(STREAMS, STREAM_BYTES // setup.message_size, setup.message_size)
      local cluster <close> = clusters.start(setup, "memory_max=" .. MEMORY_MAX)
      if check_memory(report, cluster, "write " .. name, "write_in_turn" .. arguments) then
        cluster:restart()
        check_memory(report, cluster, "restart and read " .. name, "verify_streams" .. arguments)
      end
    end
  end
end

return M
