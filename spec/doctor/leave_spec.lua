-- Injects faults that `pulse doctor` must diagnose: nodes that leave, are drained, are removed or are replaced.

local helper = require "spec.support.helper"
local matrix = require "spec.support.fault_matrix"

local pulse = matrix.pulse

local FOUR = { "a", "b", "c", "d" }
local STRANDED = { name = "mycorrizal_hyphae_stranded" }
local DEAD = { name = "mycorrizal_members_dead" }
local DRAINING = { name = "mycorrizal_members_draining" }

local function septum(replicas)
  return function(cluster)
    pulse(cluster, "a", "septum", "create", "carts", "--hyphae", "32", "--replicas", tostring(replicas))
    matrix.fill(cluster, "a", "carts", 100)
    matrix.wait_primary(cluster, "c", "carts")
  end
end

local function has_all_keys(cluster) assert.equal("100\n", pulse(cluster, "a", "count", "carts")) end

local function kill_c(cluster) cluster:stop("c", "sigkill") end

-- Runs the last pulse command in doctor's advice. Retries, because a lease may have to expire or a leader be elected.
local function follow_advice(cluster, finding)
  local words = {}
  for word in assert(finding.advice:match "^.*pulse (.*)$"):gmatch "%S+" do words[#words + 1] = word end
  helper.wait_until(finding.advice, 30, function() return cluster:pulse("a", table.unpack(words)).status == 0 end)
end

local function c_has_last_copy(cluster)
  for _, shard in ipairs(assert(cluster:ask("c", "hyphae"))) do
    if shard.septum == "carts" and shard.primary == "c" and #shard.in_sync == 1 and #shard.joining == 0 then
      return true
    end
  end
  return false
end

-- Pauses a and b while c has the only replica of a shard. On a loaded machine, c can be suspected and lose its shards
-- at any time, but not once the cluster has no quorum.
local function pause_while_c_has_last_copy(cluster)
  helper.wait_until("c to hold a last copy", 60, function()
    for _, name in ipairs { "a", "b" } do helper.pause(cluster.nodes[name].process) end
    if c_has_last_copy(cluster) then return true end
    for _, name in ipairs { "a", "b" } do cluster.nodes[name].process:kill("sigcont") end
    matrix.wait_primary(cluster, "c", "carts")
  end)
end

local FAULTS = {
  {
    name = "a node that stopped without handing over its data", prepare = septum(0),
    inject = function(cluster)
      pause_while_c_has_last_copy(cluster)
      local process = cluster.nodes.c.process
      process:kill("sigterm")
      helper.wait_until("c to give up", 60, function() return process.status end)
      for _, name in ipairs { "a", "b" } do cluster.nodes[name].process:kill("sigcont") end
      assert.equal(1, process.status, cluster:log("c"))
      assert.matches("could not hand over %d+ shards", cluster:log("c"))
    end,
    code = "data_stranded", finding = "last copy of %d+ hyphae", metric = STRANDED,
    repair = function(cluster, finding)
      helper.wait_until("the removal to be rejected", 30, function()
        local removed = cluster:pulse("a", "remove", "c")
        assert.not_equal(0, removed.status)
        return removed.err:find "holds the last copy"
      end)
      assert.matches("^start the node again", finding.advice)
      cluster:start { "c" }
    end,
    verify = has_all_keys,
  },
  {
    name = "the forced removal of a shard's only replica", nodes = FOUR, prepare = septum(0),
    inject = function(cluster)
      kill_c(cluster)
      follow_advice(cluster, { advice = "pulse remove c --force" })
    end,
    code = "shards_unavailable", finding = "c, was removed", metric = STRANDED, repair = follow_advice,
    verify = function(cluster) matrix.fill(cluster, "a", "carts", 100) end,
  },
  {
    name = "a dead node that never returns", nodes = FOUR, prepare = septum(1), inject = kill_c,
    code = "node_dead", finding = "^the node is dead$", metric = DEAD, repair = follow_advice, verify = has_all_keys,
  },
  {
    name = "a dead node, until a node with a new name replaces it", nodes = FOUR,
    start = function(cluster) cluster:start { "a", "b", "c" } end, prepare = septum(1), inject = kill_c,
    code = "node_dead", finding = "^the node is dead$", metric = DEAD,
    repair = function(cluster) cluster:start { "d" } end, verify = has_all_keys,
  },
  {
    name = "a drained node that was never removed", prepare = septum(1),
    inject = function(cluster) pulse(cluster, "a", "drain", "c") end,
    code = "node_draining", finding = "is drained", metric = DRAINING, repair = follow_advice, verify = has_all_keys,
  },
}

describe("pulse doctor, when a node stops or leaves the cluster,", function()
  for _, fault in ipairs(FAULTS) do
    it("diagnoses " .. fault.name, function() matrix.run(fault) end)
  end
end)
