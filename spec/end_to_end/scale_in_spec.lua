-- Tests the removal of nodes from a cluster. Would catch: data that remains on nodes that were stopped together, a
-- drain that returns early, the removal of a last replica, and an --expect that blocks a later restart.

local cluster_module = require "spec.support.cluster"
local matrix = require "spec.support.fault_matrix"

local pulse = matrix.pulse

describe("scaling in (removing nodes)", function()
  local cluster

  local function start(names)
    cluster = cluster_module.new(names, { expect = 3 })
    cluster:start(names)
    pulse(cluster, "a", "septum", "create", "carts", "--replicas", "0", "--hyphae", "32")
    matrix.fill(cluster, "a", "carts", 200)
    matrix.wait_primary(cluster, "c", "carts")
  end

  local function assert_all_keys() assert.equal("200\n", pulse(cluster, "a", "count", "carts")) end

  local function stop_together(names)
    for _, name in ipairs(names) do cluster.nodes[name].process:kill("sigterm") end
    for _, name in ipairs(names) do assert.equal(0, cluster:wait_end(name), cluster:log(name)) end
  end

  after_each(function() cluster:close() end)

  it("moves unreplicated data to the remaining nodes when two nodes stop at the same time", function()
    start { "a", "b", "c", "d" }
    stop_together { "c", "d" }
    assert_all_keys()
  end)

  it("loses no data when all nodes stop, and lets the cluster restart with fewer nodes than --expect", function()
    start { "a", "b", "c" }
    stop_together { "a", "b", "c" }
    cluster:start { "a", "b", "c" }
    assert_all_keys()
    assert.equal(0, cluster:stop("c"))
    assert.equal(0, cluster:stop("b"))
    cluster:start { "b" }
    assert_all_keys()
  end)

  it("with pulse drain moves all data off a node, so that killing the node loses nothing", function()
    start { "a", "b", "c" }
    local drained = cluster:pulse("a", "drain", "c")
    assert.equal("c is drained: it holds no data and is not a Raft voter\n", drained.out, drained.err)
    assert.matches("c still holds %d+ shard copies", drained.err)
    cluster:stop("c", "sigkill")
    assert_all_keys()
    assert.matches("there is no member 'x'", cluster:pulse("a", "drain", "x").err, 1, true)
  end)

  it("rejects draining the last node that accepts data, until the drain of another node is "
    .. "cancelled with --undo", function()
    start { "a", "b", "c" }
    assert.is_true(assert(cluster:ask("a", "drain", "b", "--no-wait")).draining)
    assert.is_true(assert(cluster:ask("a", "drain", "c", "--no-wait")).draining)
    assert.matches("no other node can take over", cluster:pulse("a", "drain", "a").err)
    assert.equal("b accepts data again\n", pulse(cluster, "a", "drain", "b", "--undo"))
    pulse(cluster, "a", "drain", "a")
    assert_all_keys()
  end)
end)
