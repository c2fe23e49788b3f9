-- Injects faults that `pulse doctor` must diagnose in a node's process and resources, in policies and in workflows.

local helper <const> = require "spec.support.helper"
local matrix <const> = require "spec.support.fault_matrix"

local pulse <const> = matrix.pulse
local ONE_NODE <const> = { "a" }

-- A template for a persistence policy. The test inserts a statement that runs only for the septum `orders`.
local POLICY <const> = [[
return {
  kind = "persistence",
  doc = "A test.",
  plan = function(world)
    if world.septum == "orders" then %s end
    return { every_ms = 900, snapshot_segments = 4, retain_ms = 1000 }
  end,
  examples = { { given = { septum = "example", kind = "durable", level = "disk" }, expect = function() end } },
}
]]

local function apply_policy(cluster, statement)
  pulse(cluster, "a", "policy", "apply", helper.write(cluster.folder .. "/plan.lua", POLICY:format(statement)))
end

-- A template for a fail-closed placement policy. The test inserts a statement that runs only for the septum `orders`.
local PLACEMENT <const> = [[
return {
  kind = "placement", doc = "A test.", fail_closed = true,
  place = function(world)
    if world.septum == "orders" then %s end
    return rendezvous(world, world.members, world.copies)
  end,
  examples = { { given = { septum = "s", hyphae = 1, copies = 1, members = { { id = "a" } } }, expect = { { "a" } } } },
}
]]

local function apply_placement(cluster, statement)
  pulse(cluster, "a", "policy", "apply", helper.write(cluster.folder .. "/place.lua", PLACEMENT:format(statement)))
end

local function write_workflow(cluster, options)
  local source <const> = 'return { %s { "file", path = %q }, { "file", path = %q } }'
  return helper.write(cluster.folder .. "/copy.lua",
    source:format(options, cluster.folder .. "/in.jsonl", cluster.folder .. "/out.jsonl"))
end

local function start_with_workflow(cluster)
  helper.write(cluster.folder .. "/in.jsonl", '{"n":1}\n')
  local config = ("return { workflows = { %q } }"):format(write_workflow(cluster, 'failures = "stop",'))
  cluster:spawn("a", { args = { "--config", helper.write(cluster.folder .. "/node.lua", config) } })
  cluster:start { "b", "c" }
  cluster:wait_ready "a"
end

local function write_late_workflow(cluster, directory)
  return helper.write(cluster.folder .. "/late.lua",
    ('return { { "generate", rate = 5 }, { "file", path = "%s/out.jsonl" } }'):format(directory))
end

local function start_with_short_stall_limit(cluster)
  local config = ('return { workflows = { %q, stalled_after = "1s" } }'):format(
    write_late_workflow(cluster, cluster.folder))
  cluster:spawn("a", { args = { "--config", helper.write(cluster.folder .. "/node.lua", config) } })
  cluster:start { "b", "c" }
  cluster:wait_ready "a"
end

local function start_with_store(cluster)
  cluster:start(ONE_NODE, { args = { "--store", "file:" .. cluster.folder .. "/store" } })
end

-- Writes until the node stays full, because temporary buffers can cause ENOMEM before the data reaches the limit.
local function fill_memory(cluster)
  local FILL <const> = [[
    local carts = assert(node.mycel:septum "carts")
    local value = ("x"):rep(64 << 10)
    for i = carts:count() + 1, 1024 do
      local done, _, code = carts:put("k" .. i, value)
      if not done then return code end
    end
  ]]
  helper.wait_until("the data to fill the node", 60, function()
    assert.matches("ENOMEM", pulse(cluster, "a", "-e", FILL))
    for _, finding in ipairs(assert(matrix.findings(cluster, "a"))) do
      if finding.code == "memory_limit" then return true end
    end
  end)
end

---@type spec.fault[]
local FAULTS <const> = {
  {
    name = "a paused node",
    inject = function(cluster) cluster.nodes.c.process:kill "sigstop" end,
    code = "node_dead",
    metric = { name = "mycorrizal_members_alive", shows = function(alive) return alive < 3 end },
    repair = function(cluster, finding)
      assert.equal("c", finding.node)
      cluster.nodes.c.process:kill "sigcont"
    end,
  },
  {
    name = "shards with too few replicas", nodes = { "a", "b", "c", "d" },
    start = function(cluster) cluster:start { "a", "b", "c" } end,
    prepare = function(cluster) pulse(cluster, "a", "septum", "create", "carts", "--hyphae", "4") end,
    inject = function(cluster) pulse(cluster, "a", "septum", "alter", "carts", "replicas=3") end,
    code = "under_replicated", finding = "^carts: 4 of 4 hyphae",
    metric = { name = "mycorrizal_septum_hyphae_under_replicated", labels = { septum = "carts" } },
    repair = function(cluster, finding)
      assert.matches("add", finding.advice)
      cluster:start { "d" }
    end,
  },
  {
    name = "a policy that was rolled back", nodes = ONE_NODE, start = start_with_store,
    prepare = function(cluster) apply_policy(cluster, "error 'no plan'") end,
    inject = function(cluster) pulse(cluster, "a", "septum", "create", "orders", "--replicas", "0") end,
    code = "policy_rolled_back", finding = "persistence policy failed and was rolled back: .*no plan",
    metric = { name = "mycorrizal_policy_failed_total" },
    repair = function(cluster, finding)
      local version = finding.advice:match "(%d+)$"
      assert.matches("no plan", pulse(cluster, "a", "policy", "show", "persistence", version))
      apply_policy(cluster, "")
    end,
  },
  {
    name = "a placement policy whose error blocks the placement of shards", nodes = ONE_NODE,
    prepare = function(cluster)
      pulse(cluster, "a", "septum", "create", "orders", "--replicas", "0", "--hyphae", "4")
    end,
    inject = function(cluster) apply_placement(cluster, "error 'no region'") end,
    code = "placement_blocked", finding = "for 4 shards",
    metric = { name = "mycorrizal_placement_blocked_shards" },
    repair = function(cluster)
      assert.matches("no region", pulse(cluster, "a", "events", "--all", "--kind", "policy"))
      apply_placement(cluster, "")
    end,
  },
  {
    name = "a workflow that stopped at an invalid record", start = start_with_workflow,
    inject = function(cluster)
      local input <close> = assert(io.open(cluster.folder .. "/in.jsonl", "a"))
      assert(input:write "{oops\n")
    end,
    code = "workflow_failed", finding = "copy does not run",
    metric = { name = "mycorrizal_workflow_broken", labels = { workflow = "copy" } },
    repair = function(cluster)
      assert.matches("in.jsonl", pulse(cluster, "a", "workflow", "log", "copy"), 1, true)
      write_workflow(cluster, "")
      pulse(cluster, "a", "workflow", "restart", "copy")
    end,
  },
  {
    name = "a workflow whose destination is missing", start = start_with_short_stall_limit,
    inject = function(cluster) write_late_workflow(cluster, cluster.folder .. "/missing") end,
    code = "workflow_stalled", finding = "late is stalled: file: the directory .*/missing does not exist",
    metric = { name = "mycorrizal_workflow_stalled", labels = { workflow = "late" } },
    repair = function(cluster) helper.run_program { "mkdir", cluster.folder .. "/missing" } end,
  },
}

-- A sanitizer's own memory counts toward the limit.
if not helper.build:find "[at]san" then
  FAULTS[#FAULTS + 1] = {
    name = "a node at its memory limit", nodes = ONE_NODE,
    options = { expect = 1, args = { "--memory", "64MiB" } },
    prepare = function(cluster) pulse(cluster, "a", "septum", "create", "carts", "--replicas", "0") end,
    inject = fill_memory, code = "memory_limit", finding = "of its memory limit of 64",
    metric = { name = "mycorrizal_memory_rejected_total" },
    repair = function(cluster, finding)
      assert.matches("^delete data", finding.advice)
      pulse(cluster, "a", "septum", "delete", "carts", "--yes")
    end,
  }
end

describe("pulse doctor, when a node has a fault,", function()
  it("reports a node that has not joined its cluster as not ready", function()
    local cluster <const> = require("spec.support.cluster").new({ "a", "b" }, { expect = 2 })
    finally(function() cluster:close() end)
    cluster:spawn "a"
    local findings = helper.wait_until("doctor to connect", 30, function() return matrix.findings(cluster, "a") end)
    assert.same({ "node_not_ready", "problem" }, { findings[1].code, findings[1].level })
    assert.matches("has not joined a cluster", findings[1].finding)
  end)

  for _, fault in ipairs(FAULTS) do
    it("diagnoses " .. fault.name, function() matrix.run(fault) end)
  end
end)

describe("pulse doctor, for nodes with the same version number,", function()
  local function finding(features_of_b)
    local function node(name, features)
      return { member = { name = name, features = features }, checkup = { status = { version = "0.1.0" } } }
    end
    local facts, found = { nodes = { node("a", { "tail", "drain" }), node("b", features_of_b) } }, nil
    require("pulse.findings.members").cluster.mixed_versions(function(_, text) found = text end, facts)
    return found
  end

  it("reports mixed versions only if the nodes support different features", function()
    assert.is_nil(finding { "tail", "drain" })
    assert.matches("0.1.0 with 1 features (b), 0.1.0 with 2 features (a)", finding { "tail" }, 1, true)
  end)
end)
