-- scripts/test records each test group's result under a hash of its input files. A recorded pass must be valid only
-- while those files are unchanged.

local GROUPS <const> = require "spec.groups"
local groups <const> = require "scripts.suite.groups"
local helper <const> = require "spec.support.helper"
local inputs <const> = require "scripts.suite.inputs"
local shell <const> = require "scripts.suite.shell"

describe("the input files of a test group", function()
  local function invalidated_by(path)
    local names <const> = {}
    for _, group in ipairs(GROUPS) do
      if inputs.is_input(GROUPS, group, path) then names[#names + 1] = group.name end
    end
    return names
  end

  it("include all source files, but not spec/results.txt", function()
    assert.equal(#GROUPS, #invalidated_by "runtime/base/map.c")
    assert.equal(#GROUPS, #invalidated_by "spec/support/helper.lua")
    assert.same({}, invalidated_by("spec/results.txt"))
  end)

  it("include a page of the manual only if the group tests the manual", function()
    assert.same({ "default-manual", "manual" }, invalidated_by "docs/jobs.md")
    assert.is_true(inputs.is_input(GROUPS, groups.find(GROUPS, "manual"), "spec/docs/pages_spec.lua"))
  end)

  it("include a GitHub Actions workflow only if the group checks it", function()
    assert.same({ "default-manual", "actions" }, invalidated_by ".github/workflows/gate.yml")
  end)

  it("include a spec file only if the group runs or checks that spec", function()
    local names <const> = " " .. table.concat(invalidated_by "spec/control/leaks_spec.lua", " ") .. " "
    for name in ("leaks default-checks coverage"):gmatch "%S+" do assert.matches(" " .. name .. " ", names, 1, true) end
    for name in ("default simulator redis"):gmatch "%S+" do assert.not_matches(" " .. name .. " ", names, 1, true) end
  end)

  it("include each page of the manual that one of the group's specs opens", function()
    local lines <const> = shell.lines [[grep -HoE '"docs/[a-z/-]*[.]md"' spec/*/*_spec.lua | grep -v ^spec/unit/]]
    for _, line in ipairs(lines) do
      local spec <const>, page <const> = line:match '^(.-):"(.*)"$'
      assert(inputs.is_input(GROUPS, groups.owner(GROUPS, spec), page), "`reads` lacks " .. line)
    end
  end)

  it("are also inputs of every group that includes that group", function()
    local files <const> = shell.lines "git ls-files spec docs runtime/test"
    for _, group in ipairs(GROUPS) do
      for name in (group.includes or ""):gmatch "%S+" do
        local included <const> = groups.find(GROUPS, name)
        for _, path in ipairs(files) do
          assert(inputs.is_input(GROUPS, group, path) or not inputs.is_input(GROUPS, included, path), path)
        end
      end
    end
    local coverage_tests <const> = helper.read "spec/coverage/tests.txt":gsub("#[^\n]*", "")
    for name in groups.find(GROUPS, "coverage").includes:gmatch "%S+" do
      assert.matches("%s" .. name:gsub("%-", "%%-") .. "%s", coverage_tests)
    end
  end)
end)

-- Runs the real main program in a small repository, whose groups each run one shell script.
describe("scripts/test --all", function()
  local folder

  before_each(function()
    folder = helper.new_folder()
    assert.equal(0, helper.run_program { "bash", "-ec", [[
      mkdir -p "$0"/{scripts,spec,docs,build/test} && cp -r scripts/suite "$0/scripts" && cd "$0" && git init -q
      echo build >.gitignore && echo 1 >source.c && echo 1 >docs/page.md && echo 'return {}' >spec/gates.lua
      for name in default a b long short; do echo true >"build/$name"; done]], folder }.status)
    helper.write(folder .. "/spec/groups.lua", [[return {
      { name = "default", is_default = true }, { name = "a", reads = "docs/" }, { name = "b" }, { name = "short" },
      { name = "long", includes = "short" }, { name = "benchmarks", is_gate_only = true } }]])
    helper.write(folder .. "/scripts/suite/jobs.lua", [[return {
      with_builds = function(jobs) return jobs end,
      list = function(groups)
        local jobs = {}
        for i, group in ipairs(groups) do
          jobs[i] = { name = "job" .. i, section = "s", group = group, command = ". build/" .. group.name }
          jobs[i].timeout = 600
        end
        return jobs
      end }]])
  end)

  after_each(function() helper.remove(folder) end)

  -- Returns a summary of the exit status and the groups that ran, and the whole output. Standard input is /dev/null,
  -- because bash reads ~/.bashrc if its input is a socket.
  local function run(option, environment)
    local command <const> = 'cd "$0" && exec env -u CI -u TEST_PRESET -u TEST_RECORD -u LUA_PATH '
      .. (environment or "") .. " lua5.4 scripts/suite/main.lua </dev/null " .. option
    local ended <const> = helper.run_program { "sh", "-c", command, folder }
    local summary = ended.status .. ":"
    for name in ended.out:gmatch "running the group (%S+)," do summary = summary .. " " .. name end
    return summary, ended.out
  end

  local function set_job(name, script) helper.write(("%s/build/%s"):format(folder, name), script) end

  it("runs each group once, and again only when its inputs have changed", function()
    assert.equal("1:", (run "--missing"))
    assert.equal("0: default long a b", (run "--all"))
    assert.equal("0:", (run "--all"))
    assert.equal("0:", (run "--missing"))
    helper.write(folder .. "/docs/page.md", "2")
    assert.matches("^a +its inputs have changed\ntest: 4 of 5 groups", select(2, run "--missing"))
    assert.equal("0: a", (run "--all"))
    helper.write(folder .. "/new_source.c", "2")
    assert.equal("0: default long a b", (run "--all"))
  end)

  it("repeats a group that failed, or that skipped a test", function()
    set_job("a", "exit 1")
    set_job("b", "echo '1..0 # SKIP a tool is missing'")
    set_job("long", "exit 1")
    assert.equal("1: default long a b short", (run "--all"))
    for _, name in ipairs { "a", "b", "long" } do set_job(name, "true") end
    assert.equal("0: long a b", (run "--all"))
  end)

  it("resumes after an interruption", function()
    set_job("a", 'kill -TERM "$(ps -o ppid= -p "$PPID" | tr -d " ")"; sleep 60')
    assert.equal("2: default long a", (run "--all"))
    set_job("a", "true")
    assert.equal("0: a b", (run "--all"))
  end)

  it("does not record a group whose inputs change while it runs", function()
    set_job("b", "echo 2 >source.c")
    assert.equal("1: b", (run "--record b"))
    assert.equal("0: b", (run "--record b"))
  end)

  it("skips groups that passed in a copied results file, except in CI", function()
    assert.equal("0: default long a b", (run "--all"))
    assert(os.rename(folder .. "/spec/results.txt", folder .. "/build/copy.txt"))
    assert.equal("0:", (run("--all", "TEST_RECORD=build/copy.txt")))
    assert.equal("0: default long a b short", (run("--all", "TEST_RECORD=build/copy.txt CI=true")))
  end)
end)
