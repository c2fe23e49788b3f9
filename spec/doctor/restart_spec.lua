-- Injects faults that `pulse doctor` must diagnose: journals and data directories that lost writes while their node was
-- down.

local files = require "mycorrizal.io.directory"
local helper = require "spec.support.helper"
local matrix = require "spec.support.fault_matrix"

local pulse = matrix.pulse

local function run(...)
  local process = helper.spawn { ... }
  assert.equal(0, process:wait_end(), process.err)
end

local function read(path)
  local file <close> = assert(io.open(path, "rb"))
  return file:read("a")
end

local function journal_of(cluster, name) return cluster.nodes[name].data .. "/journal" end
local function backup_of(cluster, name) return cluster.nodes[name].data .. ".backup" end
local function back_up(cluster, name) run("/bin/cp", "-a", cluster.nodes[name].data, backup_of(cluster, name)) end

local function restore(cluster, name, part)
  run("/bin/rm", "-r", cluster.nodes[name].data .. part)
  run("/bin/cp", "-a", backup_of(cluster, name) .. part, cluster.nodes[name].data .. part)
end

local function truncate_journal(cluster, name)
  local segment = journal_of(cluster, name) .. "/0000000000000001.log"
  assert.is_true(files.exists(segment))
  local bytes = read(segment)
  local used = #bytes - #bytes:reverse():match("^\0*")
  helper.write(segment, bytes:sub(1, used // 4))
end

local function create(cluster, ...) pulse(cluster, "a", "septum", "create", "carts", ...) end

local function progress_of(cluster, name)
  local bytes = read(cluster.nodes[name].data .. "/progress")
  return #bytes >= 8 and string.unpack("<I8", bytes) or 0
end

-- Writes 100 keys, and waits until the progress file of each named node shows that its journal contains them.
local function fill(cluster, names)
  local before = {}
  for _, name in ipairs(names) do before[name] = progress_of(cluster, name) end
  matrix.fill(cluster, "a", "carts", 100)
  for _, name in ipairs(names) do
    helper.wait_until("the progress file", 30, function() return progress_of(cluster, name) >= before[name] + 100 end)
  end
end

local function kill_all(cluster)
  for _, name in ipairs(cluster.names) do helper.pause(cluster.nodes[name].process) end
  for _, name in ipairs(cluster.names) do cluster:stop(name, "sigkill") end
end

local function count(cluster) return tonumber(pulse(cluster, "a", "count", "carts")) end
local function has_all_keys(cluster) assert.equal(100, count(cluster)) end

local function accept_loss(cluster, finding)
  assert.matches("pulse hypha accept-loss carts --all-lost", finding.advice, 1, true)
  pulse(cluster, "a", "hypha", "accept-loss", "carts", "--all-lost")
end

local function serves_with_a_loss(cluster)
  assert.is_true(count(cluster) < 100)
  pulse(cluster, "a", "put", "carts", "new", "v")
end

-- The shard's two replicas and the third node. Doctor runs on a, so a is never `intact`, which is left stopped.
local damaged, intact, third

local function place(cluster, metric)
  create(cluster, "--hyphae", "1", "--replicas", "1")
  local holders = helper.wait_until("two in-sync replicas", 30, function()
    local shard = cluster:ask("a", "hyphae")[1]
    return #shard.in_sync == 2 and shard.in_sync
  end)
  table.sort(holders)
  damaged, intact, metric.node = holders[1], holders[2], holders[1]
  for _, name in ipairs(cluster.names) do third = name ~= damaged and name ~= intact and name or third end
end

local function only_copy(cluster)
  create(cluster, "--hyphae", "1", "--replicas", "0")
  fill(cluster, { "a" })
end

local COMPARING = { name = "mycorrizal_shards_comparing" }
local DIVERGED = { name = "mycorrizal_shards_incomplete" }
local INCOMPLETE = { name = "mycorrizal_shards_incomplete" }

local FAULTS = {
  {
    name = "a truncated journal while the intact replica is down",
    prepare = function(cluster)
      place(cluster, COMPARING)
      fill(cluster, { damaged, intact })
    end,
    inject = function(cluster)
      kill_all(cluster)
      truncate_journal(cluster, damaged)
      cluster:spawn(damaged)
      cluster:spawn(third)
    end,
    code = "replicas_not_compared", finding = "^carts: 1 hypha", metric = COMPARING,
    repair = function(cluster, finding)
      assert.matches("^start " .. intact, finding.advice)
      cluster:start { intact }
    end,
    verify = has_all_keys,
  },
  {
    name = "a deleted journal that held the only copy", nodes = { "a" }, prepare = only_copy,
    inject = function(cluster)
      kill_all(cluster)
      back_up(cluster, "a")
      run("/bin/rm", "-r", journal_of(cluster, "a"))
      cluster:start { "a" }
      assert.not_equal(0, cluster:pulse("a", "get", "carts", "k1").status)
    end,
    code = "journal_incomplete", finding = "journal on a,", metric = INCOMPLETE,
    repair = function(cluster, finding)
      assert.matches("^stop a and restore the complete data directory", finding.advice)
      cluster:stop "a"
      restore(cluster, "a", "")
      cluster:start { "a" }
    end,
    verify = has_all_keys,
  },
  {
    name = "a truncated journal that held the only copy", nodes = { "a" }, prepare = only_copy,
    inject = function(cluster)
      kill_all(cluster)
      truncate_journal(cluster, "a")
      cluster:start { "a" }
    end,
    code = "journal_incomplete", metric = INCOMPLETE, repair = accept_loss, verify = serves_with_a_loss,
  },
  {
    name = "a stale journal that replaced a shard's only copy", nodes = { "a" },
    prepare = function(cluster)
      create(cluster, "--hyphae", "1", "--replicas", "0")
      helper.pause(cluster.nodes.a.process)
      back_up(cluster, "a")
      cluster.nodes.a.process:kill("sigcont")
      fill(cluster, { "a" })
    end,
    inject = function(cluster)
      kill_all(cluster)
      restore(cluster, "a", "/journal")
      cluster:start { "a" }
    end,
    code = "journal_incomplete", metric = INCOMPLETE, repair = accept_loss, verify = serves_with_a_loss,
  },
  {
    name = "replicas that diverged because a rolled-back data directory served writes",
    prepare = function(cluster) place(cluster, DIVERGED) end,
    inject = function(cluster)
      helper.pause(cluster.nodes[damaged].process)
      back_up(cluster, damaged)
      cluster.nodes[damaged].process:kill("sigcont")
      fill(cluster, { intact })
      pulse(cluster, "a", "put", "carts", "k1", "w") -- This write's record marks the earlier writes as committed.
      kill_all(cluster)
      restore(cluster, damaged, "")
      cluster:spawn(damaged)
      cluster:spawn(third)
      helper.wait_until("the older copy to serve", 60, function()
        return cluster:pulse(third, "put", "carts", "late", "v").status == 0
      end)
      cluster:spawn(intact)
    end,
    code = "replicas_diverged", metric = DIVERGED, repair = accept_loss, verify = serves_with_a_loss,
  },
}

describe("pulse doctor, when a node restarts with damaged files,", function()
  for _, fault in ipairs(FAULTS) do
    it("diagnoses " .. fault.name, function() matrix.run(fault) end)
  end
end)
