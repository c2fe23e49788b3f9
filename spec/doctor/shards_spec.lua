-- Injects faults that `pulse doctor` must diagnose: dead nodes, a lost quorum, and shards that cannot be read or
-- written.

local helper = require "spec.support.helper"
local matrix = require "spec.support.fault_matrix"

local pulse = matrix.pulse

local function septum(...)
  local options = { ... }
  return function(cluster)
    pulse(cluster, "a", "septum", "create", "carts", table.unpack(options))
    matrix.fill(cluster, "a", "carts", 100)
    matrix.wait_primary(cluster, cluster.names[#cluster.names], "carts")
  end
end

local function has_all_keys(cluster) assert.equal("100\n", pulse(cluster, "a", "count", "carts")) end

local function kill(...)
  local names = { ... }
  return function(cluster)
    for _, name in ipairs(names) do cluster:stop(name, "sigkill") end
  end
end

local function start_as_advised(...)
  local names = { ... }
  return function(cluster, finding)
    assert.matches("^start ", finding.advice)
    cluster:start(names)
  end
end

local UNAVAILABLE = { name = "mycorrizal_septum_hyphae_unavailable", labels = { septum = "carts" } }

local FAULTS = {
  {
    name = "a dead node", prepare = septum(), inject = kill "c", code = "node_dead",
    metric = { name = "mycorrizal_members_alive", shows = function(alive) return alive < 3 end },
    repair = start_as_advised "c", verify = has_all_keys,
  },
  {
    name = "a lost quorum", prepare = septum(), inject = kill("b", "c"), code = "no_leader", finding = "2 of 3 voters",
    metric = { name = "mycorrizal_leader_known", shows = function(known) return known == 0 end },
    repair = start_as_advised("b", "c"), verify = has_all_keys,
  },
  {
    name = "a dead node with the only copy of some shards", prepare = septum("--replicas", "0"), inject = kill "c",
    code = "shards_unavailable", finding = "^carts: %d+ of %d+ hyphae are not served", metric = UNAVAILABLE,
    repair = start_as_advised "c", verify = has_all_keys,
  },
  {
    name = "lost shards whose node was replaced under the same name", prepare = septum("--replicas", "0"),
    inject = function(cluster)
      cluster:stop("c", "sigkill")
      helper.remove(cluster.nodes.c.data)
      cluster:start { "c" }
    end,
    code = "shards_unavailable", finding = "c, was restarted with a new data directory", metric = UNAVAILABLE,
    repair = function(cluster, finding)
      assert.matches("pulse hypha accept%-loss carts %-%-all%-lost$", finding.advice)
      helper.wait_until("the lost node's lease to expire", 30, function()
        local ran = cluster:pulse("a", "hypha", "accept-loss", "carts", "--all-lost")
        assert(ran.status == 0 or ran.err:find "EBUSY", ran.err)
        return ran.status == 0
      end)
    end,
    verify = function(cluster) matrix.fill(cluster, "a", "carts", 100) end,
  },
  {
    name = "too few in-sync replicas for writes", prepare = septum("--replicas", "2", "--min-in-sync", "3"),
    inject = kill "c", code = "shards_unavailable", finding = "reject writes", metric = UNAVAILABLE,
    repair = start_as_advised "c", verify = function(cluster) pulse(cluster, "a", "put", "carts", "k1", "w") end,
  },
  {
    name = "a replica for which no node has enough memory", nodes = { "a", "b" }, options = { expect = 1 },
    start = function(cluster) cluster:start { "a" } end,
    prepare = function(cluster)
      local line = ('{"key":"k%%d","value":"%s"}\n'):format(("v"):rep(500000))
      local lines = {}
      for i = 1, 100 do lines[i] = line:format(i) end
      pulse(cluster, "a", "septum", "create", "carts", "--hyphae", "1")
      assert.equal(0, helper.pulse(cluster.nodes.a, { "load", "carts", "-" }, table.concat(lines)).status)
    end,
    inject = function(cluster)
      cluster:start({ "b" }, { expect = false, args = { "--memory", "64MiB" } })
      -- Wait until the leader knows the shard's size and b's free memory, because it would accept the drain before
      -- that.
      helper.wait_until("the reports", 60, function() return cluster:pulse("a", "doctor").out:find "b needs 47" end)
      assert.matches("b needs 47%.%d MiB of memory and has", cluster:pulse("a", "drain", "a", "--no-wait").err)
    end,
    code = "replica_no_space", finding = "^carts: 1 of 1 hyphae need .* b needs 47%.%d MiB of memory",
    metric = { name = "mycorrizal_members_alive", shows = function(alive) return alive == 2 end },
    repair = function(cluster, finding)
      assert.matches("raise %-%-memory", finding.advice)
      cluster:stop "b"
      cluster:start({ "b" }, { expect = false })
    end,
    verify = has_all_keys,
  },
  {
    name = "a septum at its size limit", nodes = { "a" },
    prepare = septum("--hyphae", "1", "--replicas", "0", "--entries", "100"),
    inject = function(cluster) assert.not_equal(0, cluster:pulse("a", "put", "carts", "k101", "v").status) end,
    code = "operations_failing", finding = "^a write to carts failed .*full",
    metric = { name = "mycorrizal_operations_failed_total" },
    repair = function(cluster, finding)
      assert.matches("pulse septum alter", finding.advice)
      pulse(cluster, "a", "septum", "alter", "carts", "entries=200")
    end,
    verify = function(cluster) pulse(cluster, "a", "put", "carts", "k101", "v") end,
  },
}

describe("pulse doctor, when shards have a fault,", function()
  for _, fault in ipairs(FAULTS) do
    it("diagnoses " .. fault.name, function() matrix.run(fault) end)
  end
end)
