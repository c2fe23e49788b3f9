-- Injects faults that `pulse doctor` must diagnose: hung and slow disks, high network latency, a lease that is too
-- short, and a stalled control loop.

local helper = require "spec.support.helper"
local matrix = require "spec.support.fault_matrix"
local slow_network = require "spec.support.slow_network"
local task = require "mycorrizal.task"

local pulse = matrix.pulse

local HANG_MS <const> = 600000
local WRAPPER <const> = [[
#!/bin/sh
export LD_PRELOAD=%s SLOW_SYNC_FILE=%s ASAN_OPTIONS="$ASAN_OPTIONS:verify_asan_link_order=0"
exec %s/bin/mycorrizal "$@"
]]

local RESTLESS_POLICY <const> = [[
return {
  kind = "election",
  doc = "Always prefers a candidate that is not the leader.",
  elect = function(world)
    for _, candidate in ipairs(world.candidates) do
      if candidate.id ~= world.holder then return candidate.id end
    end
    return world.holder
  end,
  examples = { { given = { name = "e", candidates = {}, leaderships = {} }, expect = function() end } },
}
]]

local function run(...)
  local ran = helper.run_program { ... }
  assert.equal(0, ran.status, ran.err)
end

local function delay_file(cluster) return cluster.folder .. "/sync_delay" end

local function program_with_faulty_disk(cluster)
  local library = cluster.folder .. "/slow_sync.so"
  run("cc", "-shared", "-fPIC", "-o", library, "spec/support/slow_sync.c")
  local script = WRAPPER:format(library, delay_file(cluster), helper.build)
  local program = helper.write(cluster.folder .. "/slow_sync", script)
  run("chmod", "+x", program)
  return program
end

local function start_with_faulty_disk_on_c(cluster)
  cluster:spawn("c", { program = program_with_faulty_disk(cluster) })
  cluster:start { "a", "b" }
  cluster:wait_ready "c"
end

local function primaries_on(cluster, name)
  local count = 0
  for _, hypha in ipairs(assert(cluster:ask("a", "hyphae"))) do
    if hypha.septum == "carts" and hypha.primary == name then count = count + 1 end
  end
  return count
end

local function create_septum(cluster)
  pulse(cluster, "a", "septum", "create", "carts", "--hyphae", "32")
  matrix.fill(cluster, "a", "carts", 100)
end

local function serves_all_keys(cluster)
  assert.equal("100\n", pulse(cluster, "a", "count", "carts"))
  matrix.fill(cluster, "a", "carts", 100)
end

local function repair_disk(cluster, finding)
  assert.equal("c", finding.node)
  assert.matches("volume", finding.advice)
  assert(os.remove(delay_file(cluster)))
end

local function set_lease_as_advised(cluster, finding)
  local lease_ms = assert(tonumber(finding.advice:match "pulse lease set (%d+)ms$"))
  pulse(cluster, "a", "lease", "set", lease_ms .. "ms")
  helper.wait_until("b to apply the lease", 30, function()
    return assert(cluster:ask("b", "lease")).lease_minimum_ms == lease_ms
  end)
end

local network

local FAULTS = {
  {
    name = "a disk that hangs", start = start_with_faulty_disk_on_c, prepare = create_septum,
    inject = function(cluster) helper.write(delay_file(cluster), tostring(HANG_MS)) end,
    code = "disk_hung", finding = "has not completed a write", metric = { name = "mycorrizal_disk_hung", node = "c" },
    repair = function(cluster, finding)
      helper.wait_until("c to hand over its shards", 30, function() return primaries_on(cluster, "c") == 0 end)
      helper.wait_until("writes", 30, function() return pcall(serves_all_keys, cluster) end)
      repair_disk(cluster, finding)
    end,
    verify = serves_all_keys,
  },
  {
    name = "a slow disk", start = start_with_faulty_disk_on_c, prepare = create_septum,
    inject = function(cluster)
      helper.write(delay_file(cluster), "500")
      pulse(cluster, "a", "septum", "create", "users", "--hyphae", "1")
    end,
    code = "disk_slow", finding = "^an fsync takes %d+ ms",
    metric = { name = "mycorrizal_fsync_seconds", node = "c", shows = function(seconds) return seconds >= 0.5 end },
    repair = repair_disk, verify = serves_all_keys,
  },
  {
    name = "high network latency", prepare = create_septum,
    start = function(cluster)
      network = slow_network()
      local addresses = {}
      for i, name in ipairs(cluster.names) do addresses[i] = network:relay(cluster.nodes[name].listen) end
      cluster.join = table.concat(addresses, ",")
      for i, name in ipairs(cluster.names) do cluster:spawn(name, { args = { "--advertise", addresses[i] } }) end
      for _, name in ipairs(cluster.names) do cluster:wait_ready(name) end
    end,
    inject = function() network.round_trip_ms = 300 end,
    code = "network_slow", finding = "The longest round trip is now %d%d%d ms",
    metric = { name = "mycorrizal_round_trip_seconds", shows = function(seconds) return seconds >= 0.29 end },
    repair = set_lease_as_advised, verify = serves_all_keys, cleanup = function() network:close() end,
  },
  {
    name = "a pause that is longer than the lease", prepare = create_septum,
    options = { expect = 3, args = { "--lease", "3s", "--no-nap" } },
    inject = function(cluster)
      matrix.wait_primary(cluster, "c", "carts")
      helper.pause(cluster.nodes.c.process)
      task.sleep "4s" -- Pause for longer than the lease of 3 s.
      helper.wait_until("c to lose its shards", 60, function() return primaries_on(cluster, "c") == 0 end)
      cluster.nodes.c.process:kill "sigcont"
    end,
    code = "lease_lost", metric = { name = "mycorrizal_lease_lost_total", node = "c" },
    repair = set_lease_as_advised, verify = serves_all_keys,
  },
  {
    name = "an election policy that keeps changing the leader",
    prepare = create_septum,
    inject = function(cluster)
      pulse(cluster, "a", "policy", "apply", helper.write(cluster.folder .. "/restless.lua", RESTLESS_POLICY))
    end,
    code = "control_loop_stalled", finding = "^the control loop elections has repeated one action for %a+ %d+ times",
    metric = { name = "mycorrizal_control_loops_stalled", on_any_node = true }, -- Only the leader exports it.
    repair = function(cluster) pulse(cluster, "a", "policy", "rollback", "election") end, verify = serves_all_keys,
    -- The finding lasts for 45 s after the last handover, and a busy machine can cause another one meanwhile.
    recover_s = 100,
  },
}

describe("a node that gets SIGTERM", function()
  it("logs the cause and exits with status 1 if its disk hangs", function()
    local cluster = require("spec.support.cluster").new({ "a", "b", "c" }, { expect = 3 })
    finally(function() cluster:close() end)
    start_with_faulty_disk_on_c(cluster)
    create_septum(cluster)
    helper.write(delay_file(cluster), tostring(HANG_MS))
    local process = cluster.nodes.c.process
    process:kill "sigterm"
    assert.equal(1, (task.deadline(60, function() return process:wait_end() end)))
    assert.matches("cannot finish the shutdown: the disk has completed nothing for 10 s", cluster:log "c")
  end)

  it("logs that its last writes were not uploaded, and exits with status 1, if its object store hangs", function()
    local cluster = require("spec.support.cluster").new({ "a" }, { expect = 1 })
    finally(function() cluster:close() end)
    cluster:start({ "a" }, {
      program = program_with_faulty_disk(cluster), environment = { "SLOW_SYNC_MATCH=/bucket" },
      args = { "--store", ("file:%s/bucket"):format(cluster.folder), "--shutdown-upload", "1s" },
    })
    pulse(cluster, "a", "septum", "create", "orders", "--shards", "1")
    helper.write(delay_file(cluster), tostring(HANG_MS))
    pulse(cluster, "a", "put", "orders", "key", "value")
    assert.equal(1, cluster:stop "a")
    assert.matches("could not upload the last writes of 1 shards .*cannot finish the shutdown.* store=",
      cluster:log "a")
  end)
end)

describe("pulse policy apply", function()
  it("reports that a failing policy was rolled back, even if a slow disk delays the rollback", function()
    local cluster = require("spec.support.cluster").new({ "c" }, { expect = 1 })
    finally(function() cluster:close() end)
    cluster:start({ "c" }, { program = program_with_faulty_disk(cluster) })
    pulse(cluster, "c", "septum", "create", "carts", "--hyphae", "1")
    helper.wait_until("the features", 30, function() return cluster:log("c"):find "activated the features" end)
    helper.write(delay_file(cluster), "500")
    local ran = cluster:pulse("c", "policy", "apply", helper.write(cluster.folder .. "/picky.lua", [[return {
      kind = "placement", doc = "Fails except in its example.",
      place = function(world) return assert(world.septum == "s") and { { "a" } } end,
      examples = {
        { given = { septum = "s", hyphae = 1, copies = 1, members = { { id = "a" } } }, expect = { { "a" } } },
      },
    }]]))
    assert.matches("the previous policy is active again", ran.err)
  end)
end)

describe("pulse doctor, when it checks latency and timing,", function()
  for _, fault in ipairs(FAULTS) do
    it("diagnoses " .. fault.name, function() matrix.run(fault) end)
  end

  it("reports fsync and round-trip times of a healthy cluster", function()
    local cluster = require("spec.support.cluster").new({ "a", "b" }, { expect = 2 })
    finally(function() cluster:close() end)
    cluster:start(cluster.names)
    helper.wait_until("both times", 30, function()
      return cluster:pulse("a", "doctor").out:find "\nslowest fsync [%d.]+ ms %([ab]%), "
        and cluster:pulse("a", "doctor").out:find "slowest round trip [%d.]+ ms %([ab] to [ab]%), lease %d+ ms\n$"
    end)
    local rejected = cluster:pulse("a", "lease", "set", "10ms")
    assert.not_equal(0, rejected.status)
    assert.matches("from 50ms to 60s", rejected.err)
  end)
end)
