-- The test runner must never report a failure as a success, or omit a test from every group.

local groups <const> = require "scripts.suite.groups"
local helper <const> = require "spec.support.helper"
local results <const> = require "scripts.suite.results"
local shell <const> = require "scripts.suite.shell"

describe("the test runner's results for a job", function()
  local getenv <const>, ci = os.getenv, nil
  before_each(function()
    ci = nil
    os.getenv = function(name) return name == "CI" and ci or name ~= "CI" and getenv(name) or nil end -- luacheck: ignore
  end)
  after_each(function() os.getenv = getenv end) -- luacheck: ignore

  local function count(job, output)
    local counts <const> = results.count(job, output)
    return ("%d %d %d"):format(counts.passed, counts.failed, counts.skipped)
  end

  it("are counted from TAP, CTest and Go output, or from the exit status", function()
    assert.equal("2 1 1", count({ format = "tap", status = 1 }, "ok 1\nnot ok 2\nok 3 # SKIP why\nok 4\n"))
    assert.equal("1 1 0", count({ format = "ctest", status = 8 }, "7: ok 1 - a\n7: not ok 2 - b\n"))
    assert.equal("1 1 0", count({ format = "go", status = 1 }, "--- PASS: A\n--- FAIL: B\n"))
    assert.equal("1 0 0", count({ status = 0 }, "not ok is only text here\n"))
  end)

  it("include a failure if the process fails without reporting one", function()
    assert.equal("1 1 0", count({ format = "tap", status = 139 }, "ok 1\n"))
    assert.equal("0 1 0", count({ status = 124 }, ""))
  end)

  it("include a failure if no test ran", function()
    assert.equal("0 1 0", count({ format = "tap", status = 0 }, "1..0\n"))
    assert.equal("0 1 0", count({ format = "ctest", status = 0 }, "100% tests passed\n"))
  end)

  it("include a failure if a test ends before it completes its TAP plan", function()
    assert.equal("2 0 0", count({ format = "tap", status = 0 }, "ok 1\nok 2\n1..2\n"))
    assert.equal("1 1 0", count({ format = "tap", status = 0 }, "ok 1\n"))
    assert.equal("1 1 0", count({ format = "tap", status = 0 }, "1..2\nok 1\n"))
    assert.equal("1 1 0", count({ format = "ctest", status = 0 }, "7: ok 1\n"))
    assert.equal("1 1 0", count({ format = "ctest", status = 0 }, "7: ok 1\n7: 1..2\n"))
  end)

  it("are checked against each program's own TAP plan if several programs share a log", function()
    assert.equal("3 0 0", count({ format = "mixed", status = 0 }, "7: ok 1\r\nok 1\n1..1\n7: 1..1\r\nok 1\n1..1\n"))
    assert.equal("2 1 0", count({ format = "mixed", status = 0 }, "7: ok 1\n8: ok 1\n8: 1..1\n"))
    assert.equal("2 1 0", count({ format = "mixed", status = 0 }, "ok 1\nok 1\n1..1\n"))
  end)

  it("include a failure for a skipped test in CI, unless its reason is on the allow list", function()
    for format, output in pairs {
      tap = "ok 1 - a # SKIP %s\n1..1\n", ctest = "7: ok 1 # SKIP %s\n7: 1..1\n", go = "    --- SKIP: %s\n",
      mixed = "    ok 1 - a subtest # skip %s\n", [false] = "1..0 # SKIP %s\n",
    } do
      local job <const> = { format = format or nil, status = 0 }
      ci = nil
      assert.equal("0 0 1", count(job, output:format "kcat is not installed"))
      ci = "true"
      assert.equal("0 1 0", count(job, output:format "kcat is not installed"))
      assert.equal("0 0 1", count(job, output:format "Windows has no fork()"))
    end
  end)

  it("count a benchmark that misses a goal as passed, but not one that fails or prints no report", function()
    assert.equal("1 0 0", count({ format = "report", pattern = "p99", status = 3 }, "p99: too slow\n"))
    assert.equal("0 1 0", count({ format = "report", pattern = "p99", status = 1 }, "p99: 1, failed requests: 7\n"))
    assert.equal("0 1 0", count({ format = "report", pattern = "p99", status = 0 }, "cannot start\n"))
    assert.equal("0 1 0", count({ format = "report", pattern = "p99", status = 134 }, "p99: 1\n"))
  end)
end)

describe("the test runner's scheduler", function()
  -- The scheduler runs its own event loop, so it needs its own process.
  local function run(jobs)
    local folder <const> = helper.new_folder()
    finally(function() helper.remove(folder) end)
    return helper.run_program { "lua5.4", "-e", ([[
      local jobs = %s
      for i, job in ipairs(jobs) do
        job.log, job.needs, job.timeout = %q .. i, { jobs[job.after] }, job.timeout or 60
      end
      require("scripts.suite.scheduler").run(jobs, { foreground = 2, background = 1 }, function(job)
        io.write(job.name, "=", job.status, " ")
      end)]]):format(jobs, folder .. "/") }.out
  end

  it("runs a job only after its build has succeeded", function()
    assert.equal("a=0 b=3 c=-1 ", run [[{ { name = "a", command = "sleep 0.1" },
      { name = "b", command = "exit 3", after = 1 }, { name = "c", command = "true", after = 2 } }]])
  end)

  it("stops a job that hangs", function()
    assert.equal("a=124 ", run [[{ { name = "a", command = "sleep 1000", timeout = 1 } }]])
  end)
end)

describe("test groups", function()
  local function assign(list)
    local jobs <const> = { { name = "c/a" }, { name = "c/b" }, { name = "go" } }
    groups.assign(list, jobs)
    return ("%s %s %s"):format(jobs[1].group.name, jobs[2].group.name, jobs[3].group.name)
  end

  it("leave unlisted tests in the default group, and let an exact test name override a pattern", function()
    local list <const> = { { name = "default", tests = "c/a" }, { name = "long", tests = "c/*" } }
    assert.equal("default long default", assign(list))
  end)

  it("let a longer pattern override a shorter one", function()
    local list <const> = { { name = "default" }, { name = "long", tests = "c/*" }, { name = "short", tests = "c/b*" } }
    assert.equal("long short default", assign(list))
  end)

  it("reject a test that is in two groups, or that does not exist", function()
    local twice <const> = { { name = "x", tests = "go" }, { name = "y", tests = "go" } }
    assert.error_matches(function() assign(twice) end, "go twice")
    assert.error_matches(function() assign { { name = "x", tests = "c/gone" } } end, "no such test")
  end)
end)

describe("every script", function()
  it("is run by a test, directly or through another script", function()
    local code = ""
    local function add(path)
      for line in io.lines(path) do
        if not line:find "^%s*#" and not line:find "^%s*%-%-" and not line:find "run scripts/" then
          code = code .. (line:find("scripts/", 1, true) and line .. "\n" or "")
        end
      end
    end
    for _, path in ipairs(shell.lines [[find .ci/run scripts/suite spec -name node_modules -prune -o -type f \
      \( -name '*.lua' -o -name run \) -print]]) do add(path) end
    for _, path in ipairs(shell.glob "scripts/ports.d/*") do add(path) end -- scripts/ports loads all of them.
    -- scripts/setup runs `check` and `install` of each program in scripts/tools/.
    local unused <const> = shell.lines "find scripts -type f -perm -u+x -not -path 'scripts/tools/*' -not -path '*.d/*'"
    repeat
      local before <const> = #unused
      for i = #unused, 1, -1 do
        if code:find(unused[i]:gsub("%p", "%%%0") .. "%f[^%w_.-]") then add(table.remove(unused, i)) end
      end
    until #unused == before
    assert.same({}, unused)
  end)
end)
