-- Checks that an unreadable directory is not mistaken for an empty directory, and that no record is repeated after a
-- permission problem.

local helper <const> = require "spec.support.helper"
local log_files <const> = require "spec.support.logs"
local uv <const> = require "luv"

local lines <const>, numbers <const> = log_files.lines, log_files.numbers

describe("a source that lacks file permissions", function()
  local logs, running

  before_each(function() logs, running = log_files.new(), nil end)
  after_each(function()
    if running then
      running:kill "sigkill"
      running:wait_end()
    end
    logs:run "chmod -R u+rwX ."
    logs:close()
  end)

  local function define(source)
    helper.write(logs:path "w.lua", ('return { %s, { "stdout" } }'):format(source))
  end

  -- Starts the workflow. As root, it first drops the capabilities that bypass file permissions.
  local function start(flag)
    local argv <const> = { helper.build .. "/bin/mycorrizal", "workflow", "run", logs:path "w.lua", flag }
    if uv.getuid() ~= 0 then return helper.spawn(argv) end
    local dropped <const> = "-dac_override,-dac_read_search"
    return helper.spawn { "setpriv", "--bounding-set=" .. dropped, "--inh-caps=" .. dropped, table.unpack(argv) }
  end

  local function delivered(process)
    local found <const> = {}
    for n in process.out:gmatch 'n\\?":(%d+)' do found[#found + 1] = tonumber(n) end
    table.sort(found)
    return found
  end

  -- Runs the workflow once, and checks the delivered numbers. `failure` is the text of the only expected failed record.
  local function once(expected, failure)
    local process <const> = start "--once"
    assert.equal(failure and 1 or 0, process:wait_end(), process.err)
    assert.same(expected, delivered(process), process.err)
    assert.matches(failure and '"failed":1,' or '"failed":0,', process.err, 1, true)
    if failure then assert.matches(failure, process.err, 1, true) end
    assert.is_nil(process.err:match "warn[^\n]*")
  end

  local function put(name, from, to, prefix)
    logs:run(("mkdir -p %s"):format(name:match "^(.*)/"))
    logs:append(name, (lines(from, to or from):gsub("[^\n]+", (prefix or "") .. "%0")))
    logs:age(name, 3600 - from)
  end

  local CRI <const> = "2026-12-24T08:00:00Z stdout F "
  for _, case in ipairs {
    { '{ "file", path = "in/**/*.log" }' },
    { '{ "file", path = "in/*/*/*.log", mode = "whole" }' },
    { '{ "file", path = { "in/a_a_1/c/0.log", "in/a_b_2/c/0.log" } }' },
    { '{ "kubelet", path = "in" }', CRI },
    { '{ "documents", path = "in" }' },
  } do
    it("reports an unreadable directory, reads the other files, and repeats nothing: " .. case[1], function()
      define(case[1])
      put("in/a_a_1/c/0.log", 1, 1, case[2])
      put("in/a_b_2/c/0.log", 2, 2, case[2])
      logs:run "chmod 0 in/a_b_2"
      once({ 1 }, "in/a_b_2: permission denied")
      logs:run "chmod 700 in/a_b_2"
      once { 2 }
      -- Without execute permission, the directory can be listed, but stat() fails for its files.
      logs:run "chmod 400 in/a_b_2/c"
      once({}, "in/a_b_2/c: permission denied")
      logs:run "chmod 700 in/a_b_2/c && chmod 0 in"
      once({}, "in: permission denied")
      logs:run "chmod 700 in"
      once {}
    end)
  end

  it("does not treat 70 files in an unreadable directory as deleted, and so does not read them again later", function()
    define '{ "file", path = "in/*/*.log" }'
    for n = 1, 70 do put(("in/a/%s.log"):format(("x"):rep(n)), n) end
    once(numbers(1, 70))
    logs:run "chmod 0 in/a"
    for n = 71, 75 do put(("in/b/%s.log"):format(("x"):rep(n)), n) end
    once(numbers(71, 75), "in/a: permission denied")
    logs:run "chmod 700 in/a"
    once {}
  end)

  it("does not report an unreadable directory that is excluded, or a symlink loop", function()
    put("in/a_a_1/c/0.log", 1, 1, CRI)
    logs:run "mkdir -m 0 in/lost+found && ln -s loop.log in/loop.log"
    define '{ "file", path = "in/**/*.log", format = "lines" }'
    once({ 1 }, "lost+found: permission denied")
    define '{ "file", path = "in/**/*.log", format = "lines", exclude = "in/lost+found/**" }'
    once {}
    logs:run "rm -r w.myco && mkdir -m 0 in/secret_b_2"
    define '{ "kubelet", path = "in", exclude = { "secret" } }'
    once { 1 }
  end)

  it("reports a link to a file in a directory that it cannot enter", function()
    define '{ "file", path = "in/*.log" }'
    put("private/a.log", 1)
    logs:run "mkdir in && ln -s ../private/a.log in/a.log && chmod 0 private"
    once({}, "in/a.log: permission denied")
  end)

  for _, source in ipairs { '{ "documents", path = "in" }', '{ "file", path = "in/*", mode = "whole" }' } do
    it("delivers no duplicates if a directory is temporarily unreadable: " .. source, function()
      define(source)
      put("in/a", 1)
      running = start()
      helper.wait_until("the workflow", 30, function() return delivered(running)[1] end)
      logs:run "chmod 0 in"
      helper.wait_until("the workflow", 30, function() return running.err:find "in: permission denied" end)
      logs:run "chmod 700 in"
      put("in/b", 2)
      helper.wait_until("the workflow", 30, function() return running.out:find 'n\\?":2' end)
      assert.same({ 1, 2 }, delivered(running))
    end)
  end

  it("reads an unreadable document exactly once after it becomes readable", function()
    define '{ "documents", path = "in" }'
    put("in/a", 1)
    for _, expected in ipairs { { 1 }, {} } do
      logs:run "chmod 0 in/a"
      once({}, "in/a: permission denied")
      once({}, "in/a: permission denied")
      logs:run "chmod 600 in/a"
      once(expected)
    end
  end)

  for _, case in ipairs {
    { "a compressed file", "", "mv in/app.log in/app.log.2 && gzip in/app.log.2", "in/app.log.2.gz" },
    { "a copy", "", "cp -p in/app.log in/app.log.2 && : >in/app.log", "in/app.log.2" },
    { "a file that matches the pattern", "*", "mv in/app.log in/app.log.2 && gzip in/app.log.2", "in/app.log.2.gz" },
    { "a directory", "", "mv in/app.log old/app.log.2 && gzip old/app.log.2", "old" },
  } do
    it("reads each line of a rotated log once after it temporarily cannot read " .. case[1], function()
      define(('{ "file", path = "in/app.log%s", rotated_to = "old" }'):format(case[2]))
      logs:run "mkdir old"
      put("in/app.log", 1, 3)
      once(numbers(1, 3))
      put("in/app.log", 4, 5)
      logs:run(case[3] .. " && chmod 0 " .. case[4])
      put("in/app.log.1", 6, 7) -- The source has never seen this rotated file.
      logs:run "chmod 0 in/app.log.1"
      put("in/app.log", 8, 9)
      local process = start "--once"
      assert.equal(1, process:wait_end(), process.err)
      assert.same({ 8, 9 }, delivered(process))
      logs:run "chmod 600 in/app.log.1"
      once({ 6, 7 }, "permission denied")
      logs:run("chmod 700 " .. case[4])
      for _, expected in ipairs { { 4, 5 }, {} } do
        process = start "--once"
        assert.equal(0, process:wait_end(), process.err)
        assert.same(expected, delivered(process), process.err)
      end
    end)
  end
end)
