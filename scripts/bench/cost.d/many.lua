-- The parts of scripts/bench/cost that check many septa and streams. Unlike the others, they count background work.

local interfaces <const> = require "interfaces"
local nodes <const> = require "node"
local tables <const> = require "tables"
local task <const> = require "mycorrizal.task"

local M <const> = {}

---@alias cost.report fun(is_ok: boolean, format: string, ...: any)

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
-- A smaller count is rounded up to this. It covers an operation's share of the periodic work on all septa.
local INSTRUCTIONS_MIN <const> = 2000000
local SAMPLES_MAX <const>, MARGIN <const> = 5, 0.8
local BACKGROUND_WAIT <const> = "1200ms" -- The backup lists a new septum within this time.
local CREATION_SETUPS <const> = { { nodes = 1 }, { nodes = 1, has_store = true }, { nodes = 3, has_store = true } }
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

local function tell_all(cluster, command)
  for _, node in ipairs(cluster) do node:command(command) end
end

-- Returns the instructions of all nodes, including their background work.
local function count_instructions(cluster, run)
  tell_all(cluster, "zero")
  run()
  task.sleep(BACKGROUND_WAIT)
  local total = 0
  for _, node in ipairs(cluster) do total = total + node:instructions() end
  return total
end

-- Lowers each entry of `costs` to the cost of one operation, if a new sample of it is lower.
local function sample_life_cycles(cluster, costs)
  local counters <const> = cluster[1].counters
  for i, operation in ipairs(LIFE_CYCLES) do
    local total <const> = count_instructions(cluster, function()
      run_steps(cluster[1], { operation[2] }, MANY + counters.n, MANY + counters.n + BATCH - 1, BATCH)
    end)
    costs[i] = math.min(costs[i] or math.maxinteger, math.max(total // BATCH, INSTRUCTIONS_MIN))
  end
  counters.n = counters.n + BATCH
end

-- Adds septa and streams in equal parts, and returns the lowest costs among them once is_enough(costs) is true.
local function measure_among(cluster, before, after, is_enough)
  local costs <const> = {}
  for _, step in ipairs { CREATE_SEPTUM, CREATE_STREAM } do
    run_steps(cluster[1], { step }, before // 2, after // 2 - 1, 25)
  end
  for _, node in ipairs(cluster) do node:stop_collector() end
  task.sleep "6s" -- The new replicas are uploaded, and become inactive.
  tell_all(cluster, "start")
  for count = 1, SAMPLES_MAX do
    sample_life_cycles(cluster, costs)
    if count > 1 and is_enough(costs) then break end
  end
  tell_all(cluster, "stop")
  return costs
end

local function are_within(costs, bases, ratio)
  for i, base in ipairs(bases) do
    if costs[i] > base * ratio then return false end
  end
  return true
end

---@param report cost.report
---@param wanted string
function M.creation(report, wanted)
  local without_store <const> = {}
  for _, setup in ipairs(CREATION_SETUPS) do
    if describe(setup):find(wanted, 1, true) then
      local cluster <close> = nodes.start_cluster(setup)
      local plain <const> = setup.has_store and without_store[setup.nodes] or {}
      local few <const> = measure_among(cluster, 0, FEW, function() return true end)
      local many <const> = measure_among(cluster, FEW, MANY, function(costs)
        return are_within(costs, few, RATIO_MAX * MARGIN) and are_within(costs, plain, RATIO_MAX * MARGIN)
      end)
      for i, operation in ipairs(LIFE_CYCLES) do
        report(many[i] <= RATIO_MAX * few[i], "%s on %s: %.2f times (%d to %d instructions)", operation[1],
          describe(setup), many[i] / few[i], few[i], many[i])
        if plain[i] then
          report(many[i] <= RATIO_MAX * plain[i], "%s: %.2f times the cost without a store", operation[1],
            many[i] / plain[i])
        end
      end
      if not setup.has_store then without_store[setup.nodes] = many end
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
  local cluster <close> =
    nodes.start_cluster { nodes = 3, has_store = true, is_native = true, option = "events_max=16" }
  for _, node in ipairs(cluster) do -- Scripts have no collectgarbage().
    node:pulse { "-e", 'require("mycorrizal.task").collect = collectgarbage' }
  end
  for _, row in ipairs((tables.read "leftovers")) do
    if row.variant:find(wanted, 1, true) then
      if row.setup[1] then run_steps(cluster[1], row.setup, 0, 0, 1) end
      local limit <const> = ALLOWED_BYTES[row.variant:match "%a+"] or LEFTOVER_BYTES_MAX
      local bytes <const> = measure_leftovers(cluster, row, limit)
      report(bytes <= limit, "each%s leaves %d bytes (limit: %d)", row.variant, bytes, limit)
    end
  end
end

-- ── Memory ──

local MEMORY_MAX <const>, STREAMS <const>, STREAM_BYTES <const> = 128 << 20, 1000, 240000
local MEMORY_SETUPS <const> = {
  { nodes = 1, message_size = 40000 },
  { nodes = 1, has_store = true, message_size = 4000 },
  { nodes = 3, has_store = true, message_size = 20000 },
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
      local cluster <close> = nodes.start_cluster {
        nodes = setup.nodes, has_store = setup.has_store, is_native = true, option = "memory_max=" .. MEMORY_MAX,
      }
      if check_memory(report, cluster, "write " .. name, "write_in_turn" .. arguments) then
        for _, action in ipairs { "kill", "spawn", "connect" } do
          for _, node in ipairs(cluster) do node[action](node) end
        end
        tell_all(cluster, "heap")
        check_memory(report, cluster, "restart and read " .. name, "verify_streams" .. arguments)
      end
    end
  end
end

return M
