-- Tests `pulse scrub`, and what `pulse doctor` reports about a node's files and its free disk space.

local helper <const> = require "spec.support.helper"
local json <const> = require "mycorrizal.json"

local function corrupt_first_file(directory, pattern)
  local path <const> = helper.run_program { "find", directory, "-name", pattern }.out:match "[^\n]+"
  local file <close> = assert(io.open(path, "r+b"))
  assert(file:seek("set", 60))
  assert(file:write "damage")
end

describe("pulse scrub", function()
  it("repairs a corrupt journal and Raft log, but fails for a corrupt stream file that has no replica", function()
    local cluster <const> = require("spec.support.cluster").new({ "a" }, { expect = 1 })
    finally(function() cluster:close() end)
    cluster:start { "a" }
    local data <const> = cluster.nodes.a.data
    assert.equal(0, cluster:pulse("a", "-e", [[
      local stream = assert(cytoplasm:stream("events", { replicas = 0 }))
      for _ = 1, 60 do assert(stream:publish("events", ("x"):rep(100000))) end
      while stream:info()[1].files < 1 do task.sleep("50ms") end]]).status)
    assert.matches("^verified %d+ files %([%d.]+MB%), and repaired 0\n$", cluster:pulse("a", "scrub").out)
    assert.matches("longest time without a complete scrub %w+ %(a%)", cluster:pulse("a", "doctor").out)

    corrupt_first_file(data .. "/journal", "*.log")
    corrupt_first_file(data .. "/consensus", "log-*")
    assert.equal(2, json.decode(cluster:pulse("a", "scrub", "--json").out).repaired)
    assert.equal(0, cluster:stop "a")
    cluster:start { "a" }
    assert.equal(60, json.decode(cluster:pulse("a", "streams", "--json").out)[1].messages)

    corrupt_first_file(data .. "/streams", "*-*-*")
    local ran <const> = cluster:pulse("a", "scrub")
    assert.not_equal(0, ran.status)
    assert.matches("could not repair 1 damaged", ran.err)
    assert.matches("1 damaged files found", ran.err)
  end)
end)

describe("pulse doctor", function()
  it("reports a node whose free disk space is below --disk-reserve", function()
    local cluster <const> = require("spec.support.cluster").new({ "a" }, { expect = 1 })
    finally(function() cluster:close() end)
    cluster:start({ "a" }, { args = { "--disk-reserve", "1000TiB" } })
    helper.wait_until("the finding", 10, function()
      return cluster:pulse("a", "doctor", "--json").out:find "disk_below_reserve"
    end)
  end)
end)
