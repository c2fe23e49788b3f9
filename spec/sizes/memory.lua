-- Checks of docs/memory.md. The functions with a `node` run in the process of a node.

local clusters <const> = require "spec.sizes.cluster"
local helper <const> = require "spec.support.helper"
local task <const> = require "mycorrizal.task"

local FILE <const>, MIB <const> = "spec.sizes.memory", 1 << 20
local VALUE <const>, KEYS_PER_BATCH <const> = ("v"):rep(2000), 250
local ENTRY_SIZE <const> = 20 + #VALUE + 16

local held <const> = {}

local function data(node) return assert(node.mycel:septum("data", { kind = "durable" })) end

local function batch_of(number)
  local keys <const>, items <const> = {}, {}
  for i = 1, KEYS_PER_BATCH do
    keys[i] = ("%020d"):format(number * KEYS_PER_BATCH + i)
    items[keys[i]] = VALUE
  end
  return items, keys
end

local function metric(node, name)
  for _, entry in ipairs(assert(node.hypha:metrics())) do
    if entry.name == "mycorrizal_" .. name then return entry.value end
  end
end

local function wait_for_memory(cluster, what, is_right)
  return helper.wait_until(what, 30, function()
    local memory <const> = cluster:ask(1, "usage").memory
    return is_right(memory) and memory, ("%.1f MiB"):format(memory / MIB)
  end, "500ms")
end

local function wait_for_placement(cluster)
  helper.wait_until("the placement", 120, function() return cluster:ask(1, "is_balanced") end)
end

local function start(memory)
  local cluster <const> = clusters.new { memory = memory }
  cluster:start(1, 3)
  return cluster
end

local formula <const> = { name = "memory-formula" }

function formula.fill(node, batches, septa, watches)
  for i = 1, batches do assert(data(node):put_many((batch_of(i)))) end
  for i = 1, septa do assert(node.mycel:septum("x" .. i, { kind = "durable" })) end
  local septum <const>, tasks <const> = data(node), {}
  for i = 1, math.min(watches, 100) do
    tasks[i] = task.spawn(function()
      for _ = 1, watches // 100 do table.insert(held, (assert(septum:watch("w", print)))) end
    end)
  end
  for _, one in ipairs(tasks) do one:join() end
end

function formula.estimate(node, batches)
  collectgarbage()
  local shards = 0
  for _, member in ipairs(assert(node:inspect "holdings")) do
    if member.name == node.name then shards = member.copies end
  end
  local bytes <const> = metric(node, "data_bytes")
  local log_budget <const> = batches > 0 and 64 * 2 / 3 * (256 << 10) or 0 -- The written shards on this node.
  return 1.2 * bytes + 20 * bytes / ENTRY_SIZE + 5000 * shards + 4000 * #held + log_budget + 8 * MIB
end

function formula.run()
  local lines <const> = {}
  for _, mix in ipairs { { 200, 0, 0 }, { 0, 100, 0 }, { 0, 0, 10000 }, { 100, 50, 5000 } } do
    local cluster <close> = start "1GiB"
    cluster:ask(1, "call", FILE, formula.name, "fill", table.unpack(mix))
    wait_for_placement(cluster)
    local what <const> = ("%d keys, %d septa and %d watches"):format(mix[1] * KEYS_PER_BATCH, mix[2], mix[3])
    lines[#lines + 1] = helper.wait_until(what, 30, function() -- The metric of the data lags by up to a second.
      local estimate <const> = cluster:ask(1, "call", FILE, formula.name, "estimate", mix[1])
      local memory <const> = cluster:ask(1, "usage").memory
      local text <const> = ("an estimate of %.0f MiB, and %.0f MiB in use"):format(estimate / MIB, memory / MIB)
      return math.abs(memory - estimate) <= estimate / 4 and what .. ": " .. text, text
    end, "500ms")
  end
  return table.concat(lines, "\n")
end

local watches <const> = { name = "idle-watches" }

function watches.open(node, count)
  formula.fill(node, 0, 0, count)
  collectgarbage()
end

function watches.run()
  local cluster <close> = start()
  cluster:ask(1, "call", FILE, watches.name, "open", 100)
  local before <const> = cluster:ask(1, "usage").memory
  cluster:ask(1, "call", FILE, watches.name, "open", 10000)
  local after <const> = wait_for_memory(cluster, "4 kB per watch", function(bytes) return bytes - before <= 4e7 end)
  return ("%.1f kB per watch"):format((after - before) / 1e7)
end

local full <const> = { name = "memory-limit" }

--- Returns how many batches were written, the last of which failed at least in part.
function full.fill(node)
  for i = 1, math.maxinteger do
    local is_ok <const>, message <const>, code <const> = data(node):put_many((batch_of(i)))
    if code == "ENOMEM" then return i end
    assert(is_ok, message)
  end
end

function full.count(node) return assert(data(node):count()) end

function full.delete(node, batches)
  for i = 1, batches do assert(data(node):del_many(select(2, batch_of(i)))) end
end

function full.accepts_writes(node) return data(node):put_many((batch_of(0))) ~= nil end

function full.run()
  local cluster <close> = start "96MiB"
  local function call(...) return cluster:ask(1, "call", FILE, full.name, ...) end
  cluster:ask(1, "call", FILE, formula.name, "fill", 0, 10, 0)
  local batches <const>, count <const> = call "fill", call "count"
  for i = 1, 3 do
    cluster:stop(i)
    cluster:start(i)
    wait_for_placement(cluster) -- Two full nodes have no room for the last copies of a third.
  end
  assert(call "count" == count, "keys were lost")
  cluster:measure()
  assert(cluster.peak_memory <= 96 * MIB, ("a node used %d MiB"):format(cluster.peak_memory // MIB))
  call("delete", batches)
  helper.wait_until("writes to be accepted", 30, function() return call "accepts_writes" end)
  local refilled <const> = call "fill"
  assert(refilled >= batches * 0.75, ("%d batches fitted at first, and later %d"):format(batches, refilled))
  return ("%d keys fitted, with a peak of %d MiB; after their deletion, %d"):format(
    count, cluster.peak_memory // MIB, call "count")
end

local slow_clients <const> = { name = "stalled-clients" }

function slow_clients.overwrite(node)
  for _ = 1, 80 do
    assert(data(node):put_many((batch_of(1))))
    task.sleep "20ms"
  end
end

function slow_clients.run()
  local cluster <close> = start "128MiB"
  cluster:ask(1, "call", FILE, formula.name, "fill", 1, 0, 0)
  local clients <close> = setmetatable({}, { __close = function(list)
    for _, client in ipairs(list) do client:kill "sigkill" end
  end })
  for i = 1, 8 do
    local client <const> = helper.spawn {
      helper.build .. "/bin/pulse", "--connect", cluster.options[1].data .. "/pulse.sock", "watch", "data",
    }
    clients[i] = client
    helper.wait_until("the watch", 30, function() return client.err ~= "" end)
    helper.pause(client)
  end
  cluster:ask(1, "call", FILE, slow_clients.name, "overwrite")
  cluster:measure()
  local text <const> = ("a peak of %d MiB"):format(cluster.peak_memory // MIB)
  assert(cluster.peak_memory <= 0.75 * 128 * MIB, text)
  return text
end

local sign_ins <const> = { name = "sign-ins" }

function sign_ins.add_users(node)
  for i = 1, 12 do assert(node.access:set("user", "u" .. i, { roles = { "admin" } }, "a long secret " .. i)) end
  for i = 1, 12 do assert(node.access:login(("u%d:a long secret %d"):format(i, i), "127.0.0.1")) end
end

function sign_ins.run()
  local cluster <close> = start "4GiB"
  local before <const> = cluster:ask(1, "usage").memory
  cluster:ask(1, "call", FILE, sign_ins.name, "add_users")
  local after <const> = wait_for_memory(cluster, "its return", function(bytes) return bytes - before < 8 * MIB end)
  return ("%.1f MiB remain"):format((after - before) / MIB)
end

return { formula, watches, full, slow_clients, sign_ins }
