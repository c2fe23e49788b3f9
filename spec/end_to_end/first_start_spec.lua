-- Checks the log of a node's first start. Would catch: a separate info line for each default policy or feature, and the
-- loss of feature events or of log lines for later policy changes.

local cluster_module = require "spec.support.cluster"
local helper = require "spec.support.helper"

describe("a node that starts for the first time", function()
  local cluster

  ---@return string[] lines the log lines that mention a policy or a feature
  local function logged()
    local lines = {}
    for line in cluster:log("a"):gmatch "[^\n]+" do
      if line:find "policy" or line:find "feature" then lines[#lines + 1] = line end
    end
    return lines
  end

  before_each(function()
    cluster = cluster_module.new({ "a" }, { expect = 1 })
    cluster:start { "a" }
    helper.wait_until("the features to be logged", 10, function() return logged()[1] end)
  end)

  after_each(function() cluster:close() end)

  it("logs one summary line for all default policies and features, "
    .. "and still records an event for each feature", function()
    local listed = cluster:pulse("a", "events", "--kind", "feature.activated").out
    local _, events = listed:gsub("feature%.activated", "")
    local lines = logged()
    assert.equal(1, #lines, table.concat(lines, "\n"))
    assert.is_true(events > 1)
    assert.equal(events, tonumber(lines[1]:match "activated the features .* count=(%d+)"))
  end)

  it("still logs a policy that is applied later", function()
    local applied = cluster:pulse("a", "policy", "apply", "lua/mycorrizal/policy/eviction/longest-ago.lua")
    assert.equal(0, applied.status, applied.err)
    helper.wait_until("the policy to be logged", 10, function()
      return cluster:log("a"):find("policy is active kind=eviction name=longest-ago", 1, true)
    end)
  end)
end)
