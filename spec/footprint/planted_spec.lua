-- Checks that the checkers in this directory detect injected errors. Both sides of each comparison use this build.

local comparisons <const> = require "spec.footprint.comparison"
local helper <const> = require "spec.support.helper"
local leftovers <const> = require "spec.footprint.leftovers"
local subjects <const> = require "spec.footprint.subject"

local SEED <const>, STEPS <const> = 1, 30

describe("the check for leftovers of deleted data", function()
  it("detects leaked memory, leaked files, a deleted value in the backup, and a read that writes to disk", function()
    local subject <close> = subjects.open(helper.build, "leftovers")
    local found <const> = {}
    for _, finding in ipairs((leftovers.find(subject, SEED, STEPS))) do found[finding.name] = finding.text end
    for _, name in ipairs { "formula", "memory", "disk", "store", "journaled-read" } do
      assert.is_string(found[name], name)
    end
    assert.matches("the value v0~", found.backup) -- The septum compresses this value.
  end)
end)

describe("the comparison of two releases", function()
  -- Returns the text of all failures.
  local function compare(plant, listed, run)
    local old <close>, failures <const> = subjects.open(helper.build), {}
    local new <close> = subjects.open(helper.build, plant)
    listed = { results = listed.results or {}, costs = listed.costs or {} }
    local function report(is_ok, text) failures[#failures + 1] = not is_ok and text or nil end
    local comparison <const> = comparisons.new(old, new, listed, report)
    comparison.repetitions = 1 -- One run is enough, because this seed is deterministic on one node.
    run(comparison)
    return table.concat(failures, "\n")
  end

  local function compare_results(comparison)
    comparison:compare_results(SEED, { { condition = "none", nodes = 1 } })
    comparison:check_listed_results()
  end

  local OTHER_CODE <const> =
    { results = { { verbs = "get", before = "ENOTFOUND", after = "EINVAL", reason = "planted" } } }

  it("detects a changed error code", function()
    assert.matches("before:.*ENOTFOUND.*after:.*EINVAL", compare("other_code", {}, compare_results))
  end)

  it("accepts a difference that is listed as intended, and fails if that difference does not occur", function()
    assert.equal("", compare("other_code", OTHER_CODE, compare_results))
    assert.equal("a listed difference still applies: planted", compare(nil, OTHER_CODE, compare_results))
  end)

  it("detects an unlisted increase in resource use, and a listed change that did not happen", function()
    local costs <const> = { ["counters: memory at rest"] = { change = "lower", reason = "planted" } }
    local failures <const> = compare("extra_work", { costs = costs }, function(comparison)
      comparison:compare_costs "counters"
    end)
    for _, measure in ipairs { "instructions", "disk bytes", "store bytes" } do
      assert.matches(measure .. "[^\n]*NOT LISTED", failures)
    end
    assert.matches("memory at rest[^\n]*NO LONGER AS LISTED", failures)
  end)
end)
