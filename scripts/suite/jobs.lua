-- Lists every job of the test suite, and the builds that a selection of jobs needs.

local pages <const> = require "spec.support.markdown_page"
local shell <const> = require "scripts.suite.shell"

local M <const> = {}

--- In the order in which their jobs start. Those that need the last builds come last.
M.SECTIONS = {
  "commands", "install", "specs", "page", "go", "docs", "c", "demo", "s3", "asan", "tsan", "cost", "check", "seeds",
}

local CHECKS <const> = {
  "tidy", "narrowing", "cppcheck", "types", "go", "musl", "page", "shell", "format", "lua", "requires", "actions",
  "house",
}
-- The C tests that use more than one thread.
local THREADED <const> = {
  "table_threads", "write_buffer", "net_calls", "api_reads", "api_direct", "api_threads", "api_events", "api_duties",
  "api_lua", "api_uv",
}
-- The tests of CTest that print no TAP. Their exit status is their result.
local WITHOUT_TAP <const> = {
  ["c/symbols"] = true, ["c/symbols_static"] = true, ["c/manual"] = true, ["c/install"] = true,
  ["c/module_options"] = true, sim_object = true,
}
local TSAN_OPTIONS <const> = "TSAN_OPTIONS=die_after_fork=0 "
-- scripts/testing/coverage sets TEST_PRESET, which replaces the build of the C tests, the specs and the simulator.
local PRESET <const> = os.getenv "TEST_PRESET" or "debug"
local DEBUG <const> = ("SPEC_BUILD=build/%s "):format(PRESET)
local TIMEOUT <const> = PRESET == "coverage" and 2400 or 1200 -- Counters make a test slower.

---@class suite.test: suite.job
---@field builds table<string, string>? The targets that the job needs, by the name of the build.

-- The build "programs" is the part of the debug build that most jobs need. They can start before "debug" has finished.
local BUILDS <const> = { "programs", PRESET, "release", "asan", "tsan" }
local PROGRAMS <const> = { programs = "installed mycorrizal-features" }
local RELEASE <const> = { release = "installed" }
local BOTH <const> = { programs = PROGRAMS.programs, release = RELEASE.release }

---@alias suite.add fun(name: string, command: string, format: suite.format?, builds: table?): suite.test

---@type table<string, fun(add: suite.add, groups: suite.group[])>
local LIST <const> = {}

function LIST.commands(add, groups)
  for _, group in ipairs(groups) do
    for _, command in ipairs(group.commands or {}) do
      local format <const> = command.tap and "tap" or command.report and "report" or nil
      local guard <const> = command.root and '[ "$(id -u)" = 0 ] || exec echo "1..0 # SKIP it needs root"; ' or ""
      local job <const> = add(command[1], guard .. command[1], format, BOTH)
      job.group, job.pattern, job.background = group, command.report, command.background
      job.timeout = 60 * math.max(60, 3 * math.ceil(group.minutes))
    end
  end
end

function LIST.install(add) add("install", "scripts/testing/install-test", "tap", RELEASE).timeout = 3600 end

function LIST.specs(add)
  for _, path in ipairs(shell.glob "spec/*/*_spec.lua") do
    -- scripts/testing/install-test runs the examples, scripts/ports runs spec/ports/, and each page is its own job.
    if not path:find "^spec/examples/" and not path:find "^spec/ports/" and path ~= "spec/docs/pages_spec.lua" then
      add(path, DEBUG .. "scripts/spec " .. path, "tap", path:find "/archive_spec" and BOTH or PROGRAMS)
    end
  end
  for _, path in ipairs(pages.all()) do
    if pages.has_tests(path) then add(path, DEBUG .. "scripts/spec " .. path, "tap", PROGRAMS) end
  end
end

function LIST.page(add)
  for _, path in ipairs(shell.glob "spec/page/*.spec.js") do
    add(path, DEBUG .. "scripts/testing/page " .. path, "tap", PROGRAMS)
  end
end

function LIST.go(add) add("go", DEBUG .. "scripts/testing/go-test -v", "go", PROGRAMS) end

function LIST.docs(add)
  add("docs:reference", DEBUG .. "scripts/reference --check", nil, PROGRAMS).background = true
  add("docs:site", "scripts/docs").background = true
end

-- Returns the build target of a CTest test. A test without a program of its own may use anything.
local function target_of(test, sources)
  local target <const> = test:gsub("^c/", "test_"):gsub("^fuzz/", "fuzz_")
  return sources[target] and target or "all installed"
end

local function add_ctest(add, preset, prefix, tests, environment)
  local sources <const> = {}
  for _, path in ipairs(shell.glob "runtime/test/*/test_*.c runtime/fuzz/fuzz_*.c") do
    sources[path:match "([^/]+)%.c$"] = true
  end
  for _, test in ipairs(tests) do
    local command <const> = ("ctest --test-dir build/%s -V --no-tests=error -R '^%s$'"):format(preset, test)
    local format <const> = not WITHOUT_TAP[test] and "ctest" or nil
    add(prefix .. test, (environment or "") .. command, format, { [preset] = target_of(test, sources) })
  end
end

local function ctest_names(preset)
  shell.lines((". scripts/lib.sh && build %s build.ninja"):format(preset))
  return shell.lines(("ctest --test-dir build/%s -N | sed -n 's/.*#[0-9]*: //p'"):format(preset))
end

function LIST.c(add) add_ctest(add, PRESET, "", ctest_names(PRESET)) end

function LIST.asan(add) add_ctest(add, "asan", "asan:", ctest_names "asan") end

function LIST.tsan(add)
  for _, name in ipairs(THREADED) do add_ctest(add, "tsan", "tsan:", { "c/" .. name }, TSAN_OPTIONS) end
end

function LIST.s3(add)
  for _, name in ipairs { "test_s3_server", "test_s3_libs3" } do
    for prefix, preset in pairs { ["s3:"] = "debug", ["asan:s3:"] = "asan" } do
      local command <const> = ("scripts/s3-server run build/%s/runtime/%s"):format(preset, name)
      add(prefix .. name, command, "tap", { [preset] = name })
    end
  end
end

function LIST.demo(add)
  add("demo:cluster", "scripts/demo && cmake --install build/release --prefix build/test/release", nil, RELEASE)
  add("demo:workflow", "scripts/demo workflow", nil, RELEASE)
  add("demo:control", "scripts/demo control", nil, RELEASE)
end

function LIST.cost(add)
  for _, name in ipairs { "embedded", "records", "redis" } do
    add("cost:" .. name, ("scripts/bench/%s --check"):format(name), "tap", RELEASE)
  end
end

function LIST.check(add)
  for _, tool in ipairs(CHECKS) do add("check:" .. tool, "scripts/check --quick " .. tool).background = true end
end

-- Assertions are enabled in the release build too, but its limits are constants.
function LIST.seeds(add)
  for line in io.lines "spec/seeds.txt" do
    local options <const> = line:match "^([^#]*[^#%s])"
    if options then
      local name <const> = "sim:" .. options:gsub(" +", ",")
      local preset, builds = PRESET, PROGRAMS
      if PRESET == "debug" and not options:find "%-%-with %S*small%-limits" then preset, builds = "release", RELEASE end
      add(name, ("build/%s/bin/mycorrizal sim %s"):format(preset, options), nil, builds).background = true
    end
  end
end

--- Returns all jobs. Configures the debug and asan builds, because CMake has the list of C tests.
---@param groups suite.group[]
---@return suite.test[]
function M.list(groups)
  local jobs <const> = {}
  for _, section in ipairs(M.SECTIONS) do
    LIST[section](function(name, command, format, builds)
      jobs[#jobs + 1] = {
        name = name, section = section, command = command, format = format, builds = builds, timeout = TIMEOUT,
      }
      return jobs[#jobs]
    end, groups)
  end
  return jobs
end

--- Returns the builds that the tests need, followed by the tests. Each build compiles only what these tests use.
---@param tests suite.test[]
---@return suite.job[]
function M.with_builds(tests)
  local jobs <const> = {}
  for _, name in ipairs(BUILDS) do
    local build <const>, targets <const> = { name = "build:" .. name, section = "build", background = true }, {}
    for _, test in ipairs(tests) do
      local wanted <const> = test.builds and test.builds[name]
      if wanted then
        if not targets[wanted] then targets[#targets + 1], targets[wanted] = wanted, true end
        test.needs = test.needs or {}
        table.insert(test.needs, build)
      end
    end
    build.command = (". scripts/lib.sh && build %s %s"):format(name == "programs" and PRESET or name,
      table.concat(targets, " "))
    build.timeout = 3600
    if targets[1] then jobs[#jobs + 1] = build end
  end
  return table.move(tests, 1, #tests, #jobs + 1, jobs)
end

return M
