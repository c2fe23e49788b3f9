-- A gate is the list of test groups that CI runs for a changed directory. CI must run the same groups for every change
-- to a directory, within its time limit.

local GATES <const> = require "spec.gates"
local GROUPS <const> = require "spec.groups"
local ci_plan <const> = require "scripts.suite.ci_plan"
local groups <const> = require "scripts.suite.groups"
local helper <const> = require "spec.support.helper"
local json <const> = require "mycorrizal.json"
local shell <const> = require "scripts.suite.shell"

local SETUP_MINUTES <const> = 4

-- Runs CI on a simulated clock, on which each group takes `slowness` times as long as listed. Returns the names of the
-- groups that ran and of those that were omitted, each surrounded by spaces, and the total duration.
local function simulate(changed, slowness)
  local ran, omitted, elapsed = " ", " ", SETUP_MINUTES
  ci_plan.run(GROUPS, GATES, changed, {
    elapsed_minutes = function() return elapsed end,
    run = function(name)
      ran, elapsed = ran .. name .. " ", elapsed + groups.find(GROUPS, name).minutes * (slowness or 1)
    end,
    omit = function(name) omitted = omitted .. name .. " " end,
  })
  return ran, omitted, elapsed
end

local function assert_runs(path, names)
  local ran <const>, omitted <const> = simulate { path }
  for name in names:gmatch "%S+" do assert.matches(" " .. name .. " ", ran, 1, true) end
  assert.equal(" ", omitted)
end

describe("the test groups that CI selects for changed files", function()
  local files <const> = shell.lines "git ls-files"

  it("cover every file in the repository, and are configured only for paths that exist", function()
    for _, path in ipairs(files) do assert(ci_plan.gate_of(GATES, path), "no gate has " .. path) end
    local listing <const> = "\n" .. table.concat(files, "\n")
    for _, gate in ipairs(GATES) do
      for prefix in gate.paths:gmatch "%S+" do assert(listing:find("\n" .. prefix, 1, true), prefix) end
    end
  end)

  it("fit into their time limit", function()
    for _, gate in ipairs(GATES) do
      assert(ci_plan.gate_minutes(GROUPS, gate) <= ci_plan.GATE_MINUTES_MAX, "too long: " .. gate.paths)
    end
  end)

  it("include the simulator, sanitizer, cluster, consistency and backup tests if the core changes", function()
    for _, path in ipairs { "runtime/core/client/client.c", "lua/mycorrizal/task.lua" } do
      assert_runs(path, "default simulator sanitizers cluster consistency-short backup")
    end
  end)

  it("include a module's tests against the real external server if that module changes", function()
    assert_runs("modules/redis/engine/run.c", "redis")
    assert_runs("modules/nats/init.lua", "nats")
    assert_runs("modules/connectors/kafka/init.lua", "kafka")
    assert_runs("modules/connectors/mysql-changes/init.lua", "databases")
  end)

  it("include the SDK build if one of the SDK's scripts changes", function()
    assert_runs("scripts/ports.d/sources", "sdk windows")
    assert_runs("scripts/sdk.d/sbom", "sdk")
    assert_runs("scripts/tools/cyclonedx", "sdk")
  end)

  it("include no test of the core if only the manual changes", function()
    assert.equal(" default manual ", (simulate { "docs/c.md", "runtime/README.md" }))
  end)

  it("are only actionlint and the default tests if a GitHub Actions workflow changes", function()
    assert.equal(" default actions ", (simulate { ".github/workflows/gate.yml" }))
  end)

  it("include the group that contains a changed test", function()
    assert_runs("spec/control/leaks_spec.lua", "leaks")
    assert.matches(" core ", table.concat({ simulate { "runtime/test/route/test_route.c" } }, "", 1, 2))
  end)

  it("start with the core's groups, and those that do not fit into 65 minutes are listed as omitted", function()
    local changed <const> = { "modules/connectors/kafka/init.lua", "modules/nats/init.lua", "cmake/Sdk.cmake" }
    changed[#changed + 1] = "runtime/base/map.c"
    local core <const> = simulate { "runtime/base/map.c" }
    local ran <const>, omitted <const>, elapsed <const> = simulate(changed)
    assert.equal(core, ran:sub(1, #core))
    assert.is_true(elapsed <= 65)
    assert.not_equal(" ", omitted)
    for _, group in ipairs((ci_plan.needed(GROUPS, GATES, changed))) do
      assert.matches(" " .. group.name .. " ", ran .. omitted, 1, true)
    end
    assert.equal(core, (simulate(changed, 1.35)))
  end)
end)

describe("CI", function()
  -- Runs the main program of CI with a stub for scripts/test. Returns its exit status and its last two lines.
  local function run_ci(script, seconds_elapsed)
    local folder <const> = helper.new_folder()
    local ran <const> = helper.run_program { "bash", "-ec", [[
      mkdir "$0/scripts" && printf '#!/bin/sh\n%s\n' "$1" >"$0/scripts/test" && chmod +x "$0/scripts/test"
      top=$PWD && cd "$0" && LUA_PATH="$top/?.lua" lua5.4 "$top/scripts/suite/ci.lua" "$2" </dev/null]],
      folder, script, tostring(seconds_elapsed) }
    helper.remove(folder)
    return ("%d: %s"):format(ran.status, ran.out:match "[^\n]*\n[^\n]*\n$")
  end

  it("passes only if each run of scripts/test prints its totals before the deadline", function()
    assert.equal("0: 2 skipped\n3 passed, 0 failed\n", run_ci("echo 2 skipped; echo 3 passed, 0 failed", 0))
    assert.equal("1: 0 skipped\n3 passed, 2 failed\n", run_ci("echo 3 passed, 2 failed; exit 1", 0))
    assert.equal("1: 0 skipped\n0 passed, 1 failed\n", run_ci("true", 0))
    assert.equal("1: 0 skipped\n0 passed, 1 failed\n", run_ci("sleep 1000", 60 * ci_plan.DEADLINE_MINUTES - 1))
  end)

  -- Runs .ci/run on a branch that adds the files a and b to origin/main. Returns the files that it considers changed.
  -- The repository has no scripts/setup, so the run ends there.
  local function changed_since(base)
    local folder <const> = helper.new_folder()
    local ran <const> = helper.run_program { "bash", "-ec", [[
      exec </dev/null && cp --parents .ci/run scripts/lib.sh "$0" && cd "$0" && git init -q
      commit() { touch "$1" && git add "$1" && git -c user.name=test -c user.email=test@localhost commit -qm "$1"; }
      commit main && git update-ref refs/remotes/origin/main HEAD && commit a && commit b
      CI_BASE=$1 .ci/run >&2 || cat build/ci-changed.txt]], folder, base }
    helper.remove(folder)
    return ran.out
  end

  it("tests the changes since CI_BASE, or since origin/main if the clone has no such commit", function()
    assert.equal("b\n", changed_since "HEAD^1")
    for _, base in ipairs { "", ("0"):rep(40), ("1"):rep(40) } do assert.equal("a\nb\n", changed_since(base)) end
  end)

  it("has a nightly job for the default tests and for each long-running test group", function()
    local names <const> = { "default" }
    for _, group in ipairs(GROUPS) do
      if not group.is_default then names[#names + 1] = group.name end
    end
    assert.same(names, json.decode(shell.lines ".ci/groups"[1]:match "^groups=(.*)"))
  end)
end)
