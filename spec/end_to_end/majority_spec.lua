-- All nodes were killed, and one is started again. Would catch: a node that waits for a majority of the voters, and
-- does not say for whom; after such an end its log does not know yet who they are.

local cluster_module = require "spec.support.cluster"
local helper = require "spec.support.helper"

local NAMES <const> = { "a", "b", "c" }

describe("a node that waits for a majority", function()
  local cluster

  setup(function()
    cluster = cluster_module.new(NAMES, { expect = 3 })
    cluster:start(NAMES)
    helper.wait_until("a to write down who they are", 20, function()
      local file <close> = io.open(cluster.nodes.a.data .. "/members")
      local known = file and file:read("a") or ""
      return known:find(" b\n", 1, true) and known:find(" c\n", 1, true)
    end)
    for _, name in ipairs(NAMES) do cluster:stop(name, "sigkill") end
    cluster:spawn("a")
  end)

  teardown(function() cluster:close() end)

  it("says for whom, in its log and to pulse doctor", function()
    local missing = {}
    for _, name in ipairs { "b", "c" } do
      missing[#missing + 1] = ("%s (%s)"):format(name, cluster.nodes[name].listen)
    end
    helper.wait_until("a says so", 20, function()
      return cluster:log("a"):find("1 of 3 voters is reachable, and a quorum needs 2", 1, true)
    end)
    local log, doctor = cluster:log("a"), cluster:pulse("a", "doctor")
    for _, one in ipairs(missing) do
      assert.matches(one, log, 1, true)
      assert.matches(one, doctor.out, 1, true)
    end
    cluster:spawn("b")
    cluster:wait_ready("a")
  end)
end)
