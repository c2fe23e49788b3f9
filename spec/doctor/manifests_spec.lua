-- Injects faults that `pulse doctor` must diagnose: backup objects that are lost or corrupt, and an object store that
-- is slow or rejects some requests.

local helper = require "spec.support.helper"
local matrix = require "spec.support.fault_matrix"
local s3_module = require "spec.support.s3"
local task = require "mycorrizal.task"

local pulse = matrix.pulse

local function start(...)
  local names = { ... }
  return function(cluster)
    cluster:start(names, { expect = #cluster.names, args = { "--store", ("file:%s/store"):format(cluster.folder) } })
  end
end

local function create_orders(cluster)
  pulse(cluster, "a", "septum", "create", "orders", "--replicas", "0", "--hyphae", "12")
  matrix.fill(cluster, "a", "orders", 100)
  pulse(cluster, "a", "backup", "now")
end

-- The paths of the objects under a prefix, sorted.
local function objects(cluster, prefix)
  local paths = {}
  local found = helper.run_program { "find", ("%s/store/%s"):format(cluster.folder, prefix), "-type", "f" }
  for path in found.out:gmatch("[^\n]+") do paths[#paths + 1] = path end
  table.sort(paths)
  return paths
end

local function delete(prefix)
  return function(cluster)
    for _, path in ipairs(objects(cluster, prefix)) do os.remove(path) end
  end
end

local function corrupt_data(cluster)
  for _, path in ipairs(objects(cluster, "d")) do
    local file <close> = assert(io.open(path, "r+b"))
    file:write(("\xff"):rep(16))
  end
end

local function full_backup_as_advised(cluster, finding)
  assert.matches("run pulse backup now %-%-full$", finding.advice)
  pulse(cluster, "a", "backup", "now", "--full")
end

local function restores_orders(cluster)
  pulse(cluster, "a", "restore", "--at", "0s", "--septum", "orders", "--as", "restored")
  assert.equal("100\n", pulse(cluster, "a", "count", "restored"))
end

local function lost_history(name, inject)
  return {
    name = name, nodes = { "a" }, start = start "a", prepare = create_orders, inject = inject,
    code = "backup_history_lost", metric = { name = "mycorrizal_backup_history_lost_objects" },
    repair = full_backup_as_advised, verify = restores_orders,
  }
end

-- Only the Mycel leader exports the metric. The test kills another node, but the leadership may still move.
local function damage_without_primary()
  local metric, victim = { name = "mycorrizal_backup_damaged_objects", on_any_node = true }, nil
  local row = {
    name = "lost backup objects of a shard that is offline", start = start("a", "b", "c"),
    code = "backup_damaged", finding = "^orders: ", metric = metric, verify = restores_orders,
  }
  function row.prepare(cluster)
    create_orders(cluster)
    victim = pulse(cluster, "b", "-e", 'return mycel.node:inspect("backup").leader') == "true\n" and "c" or "b"
  end
  function row.inject(cluster)
    cluster:stop(victim, "sigkill")
    delete "d" (cluster)
  end
  function row.repair(cluster, finding)
    assert.matches("^start the nodes", finding.advice)
    start(victim)(cluster)
    full_backup_as_advised(cluster, finding)
  end
  return row
end

local FAULTS = {
  lost_history("data objects that were deleted", delete "d"),
  lost_history("data objects that were corrupted", corrupt_data),
  lost_history("a bucket that was emptied under a running cluster", delete ""),
  damage_without_primary(),
  {
    name = "a lost segment of a stream", nodes = { "a" }, start = start "a",
    prepare = function(cluster)
      pulse(cluster, "a", "-e", [[
        local stream = assert(cytoplasm:stream("events", { memory = "64KiB", replicas = 0 }))
        for _ = 1, 200 do assert(stream:publish("events", ("x"):rep(1000))) end
        while stream:info()[1].segments < 2 do task.sleep("50ms") end]])
    end,
    inject = function(cluster) assert(os.remove(objects(cluster, "t")[1])) end,
    code = "stream_segments_lost", finding = "^stream events has lost messages",
    metric = { name = "mycorrizal_backup_lost_segments" },
    repair = function(cluster, finding)
      local read = pulse(cluster, "a", "-e", [[
        local stream = assert(cytoplasm:stream "events")
        local page, message, code = stream:read { from = "start" }
        while page and #page > 0 do page, message, code = stream:read { from = page.next } end
        return ("%s: %s"):format(code, message)]])
      assert.matches("ECORRUPT: .*the object store has lost or corrupted t/", read)
      pulse(cluster, "a", "stream", "trim", finding.advice:match("pulse stream trim (%S+) (%d+) (%S+) (%d+)$"))
    end,
    verify = function(cluster)
      pulse(cluster, "a", "backup", "now")
      assert.matches(" 0 damaged", pulse(cluster, "a", "backup", "verify"))
    end,
  },
}

describe("pulse doctor, when the backup is damaged,", function()
  for _, fault in ipairs(FAULTS) do
    it("diagnoses " .. fault.name, function() matrix.run(fault) end)
  end
end)

describe("pulse doctor, when a stream has lost several segments,", function()
  local function advice(count)
    local segments, found = {}, nil
    for i, last in ipairs { 19, 29, 9 } do
      segments[i] = { stream = "events", partition = 0, first = last - 9, last = last, object = "t/x", damage = "gone" }
    end
    if count > 3 then segments[4] = { stream = "events", partition = 1, first = 90, last = 99 } end
    local rule = require("pulse.findings.backup_upkeep").node.stream_segments_lost
    local backup = { lost_segments = segments, lost_segment_count = count }
    rule(function(_, _, text) found = text end, { checkup = { backup = backup } })
    return found
  end

  it("suggests one trim command that removes all lost segments of a partition", function()
    assert.matches("trim events 30 %-%-partition 0$", advice(3))
    assert.matches("trim events 30 %-%-partition 0$", advice(4))
  end)

  it("suggests a purge command for one segment, to be repeated until no more losses are reported", function()
    assert.matches("until `pulse doctor` reports no more losses.* first = 20, last = 29 }", advice(3))
  end)
end)

-- Uses synthetic data, because a real cluster needs days to write this many objects. test_chain_history.c tests the
-- pruning itself.
it("pulse doctor reports restore points that are pruned early because the backup has too many objects", function()
  local backup, found = { leader = true, history_objects = 300000, crowded_window_ms = 7200000 }, nil
  local rule = require("pulse.findings.backup_upkeep").cluster.backup_history_crowded
  rule(function(_, finding) found = finding end, { nodes = { { checkup = { backup = backup } } } })
  assert.matches("has 300000 objects, which is too many, so some restore points older than 2h", found)
end)

describe("pulse doctor, when an S3 store partly fails,", function()
  local why_not = s3_module.why_not()
  local s3

  setup(function() s3 = not why_not and s3_module.start() end)
  teardown(function() if s3 then s3:stop() end end)

  -- Runs a fault in which `fault.proxy` intercepts each S3 request until the repair. Doctor's advice must match
  -- `fault.advice`.
  local function row(prefix, fault)
    if why_not then return pending(why_not) end
    local function heal() s3.fault = function() end end
    fault.nodes, fault.options = { "a" }, { expect = 1, args = { "--store", s3:url(prefix) .. "&attempts=1" } }
    fault.prepare, fault.verify, fault.cleanup = fault.prepare or create_orders, restores_orders, heal
    function fault.inject(cluster)
      s3.fault = fault.proxy
      if fault.meanwhile then fault.meanwhile(cluster) end
    end
    function fault.repair(cluster, finding)
      assert.matches(fault.advice, finding.advice)
      heal()
      pulse(cluster, "a", "backup", "now")
    end
    matrix.run(fault)
  end

  it("diagnoses a store that takes 2 s for each request, and writes at level=object still succeed", function()
    row("slow", {
      prepare = function(cluster)
        pulse(cluster, "a", "septum", "create", "safe", "--level", "object", "--replicas", "0", "--hyphae", "1")
        create_orders(cluster)
      end,
      proxy = function() task.sleep("2s") end,
      meanwhile = function(cluster) pulse(cluster, "a", "put", "safe", "k", "v") end,
      code = "store_slow", advice = "^check the store's load",
      metric = { name = "mycorrizal_store_request_seconds", shows = function(seconds) return seconds >= 2 end },
    })
  end)

  it("diagnoses a store that rejects requests to list data objects", function()
    row("unlisted", {
      proxy = function(head) return head:match("^GET [^ ]*prefix=unlisted%%2Fd%%2F") and "unable" or nil end,
      code = "backup_check_failing", finding = "list the data objects", advice = "^allow the node to list",
      metric = { name = "mycorrizal_backup_check_failing" },
    })
  end)
end)
