-- Tests mycorrizal.testing from a sample project outside the checkout. busted runs that project once under each
-- interpreter, and the tests here check the outcome of each sample test.

local helper = require "spec.support.helper"
local json = require "mycorrizal.json"
local uv = require "luv"

local HEADER <const> = [[
require "mycorrizal"
local task = require "mycorrizal.task"
local testing = require "mycorrizal.testing"
]]

local FILES <const> = {}

FILES.handlers = [[
local node
setup(function() node = testing.node() end)
local function wrong() assert.equal("right", "wrong") end

it("an assertion fails in a subscription handler", function()
  assert(node.cytoplasm:subscribe("a", wrong))
  assert(node.cytoplasm:publish("a", 1))
  task.sleep "1h"
end)
it("an assertion fails in a watch handler", function()
  local septum = assert(node.mycel:septum("watched", { kind = "cache" }))
  assert(septum:watch("", wrong))
  assert(septum:put("k", 1))
  task.sleep "1h"
end)
it("an assertion fails in a background task", function()
  task.start(wrong)
  task.sleep "1h"
end)
it("an assertion fails in a child task", function() task.spawn(wrong) end)
it("an assertion fails in a workflow step", function()
  testing.workflow(node, { { "generate", count = 1 }, function() assert(false, "bad record") end, { "stdout" } })
end)
it("an assertion fails in a job handler", function()
  assert(node.jobs:work("queue", wrong))
  assert(node.jobs:push("queue", 1))
  task.sleep "1h"
end)
it("an expected error occurs", function()
  testing.expect_error "on purpose"
  local function fail() error "on purpose" end
  local counts = testing.workflow(node, { { "generate", count = 2 }, fail, { "stdout" } })
  assert.same({ read = 2, written = 0, failed = 2 }, counts)
end)
it("an expected error occurs after the test body", function()
  local sleep = task.sleep
  finally(function() task.sleep = sleep end)
  testing.expect_error "after the test"
  task.start(function()
    sleep "1ms"
    error "after the test"
  end)
  task.sleep = function() error "the helper polls" end
end)
it("an earlier test has left a subscription open", function()
  assert.is_nil((node.cytoplasm:request("a", 1)))
end)
it("a workflow is invalid", function() testing.workflow(node, { { "generat" }, { "stdout" } }) end)
it("an awaited condition never becomes true", function()
  testing.eventually(function() return nil, "the reason" end, "30ms")
end)
it("the test cancels itself", function()
  task.current():cancel()
  task.yield()
end)
it("the test is skipped", function() pending "later" end)
describe("a slow test", function()
  testing.timeout "20ms"
  it("exceeds its timeout", function() task.sleep "1h" end)
end)
describe("an expected error", function()
  testing.timeout "20ms"
  it("never occurs", function() testing.expect_error "never raised" end)
end)
]]

FILES.scopes = [[
local own, shared, checks
local function exists(path) return os.rename(path, path) == true end
after_each(function()
  task.sleep "1ms"
  if own then checks = exists(own) and checks + 1 end
end)
describe("a describe block", function()
  lazy_setup(function() shared, checks = testing.directory(), 0 end)
  describe("has a nested test", function()
    before_each(function() own = testing.directory() end)
    it("whose finally() sleeps", function()
      finally(function()
        task.sleep "1ms"
        checks = checks + 1
      end)
    end)
  end)
  it("shares a directory among its tests", function()
    assert.same({ 2, false, true }, { checks, exists(own), exists(shared) })
    own = nil
  end)
end)
it("an earlier block has created a directory", function() assert.is_false(exists(shared)) end)
it("a second spec file opens a node", function() assert.is_true(testing.node():is_ready()) end)
local _, outside = pcall(testing.node)
it("a node is opened outside a test", function() error(outside) end)
]]

FILES.scripts = [[
local function load(body)
  local script = ("return { start = function(node) assert(node:ready()) %s return { stop = print } end }"):format(body)
  local path = testing.directory { ["app.lua"] = script } .. "/app.lua"
  return testing.node { config = ("return { modules = { %q } }"):format(path) }
end
local HANDLER = 'node.cytoplasm:subscribe("a", function() error "in the handler" end)'
it("a node's script cannot start", function() load 'error "in start"' end)
it("a script's handler raises an error", function() load(HANDLER).cytoplasm:request("a", 1) end)
it("a script raises an expected error", function()
  testing.expect_error "in the handler"
  assert(load(HANDLER).cytoplasm:publish("a", 1))
end)
it("a script's task raises an error", function()
  load 'local task = require "mycorrizal.task" task.spawn(function() task.sleep "50ms" error "in a task" end)'
  task.sleep "1h"
end)
]]

local BUILD <const> = assert(uv.fs_realpath(helper.build))

local function run(project, command)
  return helper.run_program { "sh", "-c", ("cd '%s' && TMPDIR=$PWD/tmp %s"):format(project, command) }
end

for name, interpreter in pairs { ["mycorrizal lua"] = BUILD .. "/bin/mycorrizal lua", ["lua5.4"] = "lua5.4" } do
  describe("mycorrizal.testing under " .. name, function()
    local project, status, outcomes

    setup(function()
      project, outcomes = helper.new_folder(), {}
      assert(uv.fs_mkdir(project .. "/tmp", 448))
      for file, source in pairs(FILES) do helper.write(("%s/%s_spec.lua"):format(project, file), HEADER .. source) end
      helper.write(project .. "/.busted", ("return { _all = { lua = %q } }"):format(interpreter))
      local ran = run(project, ("LUA_CPATH='%s/lib/lua/5.4/?.so;;' busted -o json ."):format(BUILD))
      local report = assert(json.decode(ran.out), ran.out .. ran.err)
      for _, kind in ipairs { "successes", "failures", "errors", "pendings" } do
        for _, test in ipairs(report[kind]) do outcomes[test.name] = kind .. ": " .. (test.message or "") end
      end
      status = ran.status
    end)

    teardown(function() helper.remove(project) end)

    local WRONG <const> = "^failures: .*handlers_spec.lua:6: Expected objects to be equal"
    for test, pattern in pairs {
      ["an assertion fails in a subscription handler"] = WRONG,
      ["an assertion fails in a watch handler"] = WRONG,
      ["an assertion fails in a background task"] = WRONG,
      ["an assertion fails in a child task"] = WRONG,
      ["an assertion fails in a job handler"] = WRONG,
      ["an assertion fails in a workflow step"] = "^failures: .*a record failed.*bad record",
      ["an expected error occurs"] = "^successes",
      ["an earlier test has left a subscription open"] = "^successes",
      ["the test is skipped"] = "^pendings",
      ["a workflow is invalid"] = "^errors: .*cannot run the workflow.*generat",
      ["an awaited condition never becomes true"] = "^errors: .*handlers_spec.lua.*within 0.03 s.*the reason",
      ["the test cancels itself"] = "^failures: .*was cancelled",
      ["an expected error occurs after the test body"] = "^successes",
      ["a slow test exceeds its timeout"] = "^failures: .*did not finish within 0.02 s",
      ["an expected error never occurs"] = "^failures: .*never raised",
      ["a describe block has a nested test whose finally() sleeps"] = "^successes",
      ["a describe block shares a directory among its tests"] = "^successes",
      ["an earlier block has created a directory"] = "^successes",
      ["a second spec file opens a node"] = "^successes",
      ["a node's script cannot start"] = "^failures: .*module app on the node test: .*in start",
      ["a script's handler raises an error"] = "^failures: .*in the handler",
      ["a script's task raises an error"] = "^failures: .*in a task",
      ["a script raises an expected error"] = "^successes",
      ["a node is opened outside a test"] = "cannot call testing.node%(%) here",
    } do
      it("reports the right outcome if " .. test, function() assert.matches(pattern, outcomes[test]) end)
    end

    it("exits with status 1 because sample tests fail, and leaves no temporary files", function()
      assert.equal(1, status)
      assert.same({}, require("mycorrizal.io.directory").list(project .. "/tmp"))
    end)
  end)
end

describe("mycorrizal.testing under another Lua version", function()
  it("fails with an error that asks for Lua 5.4", function()
    local version = run(".", "lua -e 'io.write(_VERSION)'").out:match "%d%.%d"
    if version == "5.4" then return pending "busted uses Lua 5.4 here" end
    local project = helper.new_folder()
    finally(function() helper.remove(project) end)
    helper.write(project .. "/a_spec.lua", HEADER)
    local ran = run(project, ("LUA_CPATH='%s/lib/lua/%s/?.so;;' busted ."):format(BUILD, version))
    assert.equal(1, ran.status)
    assert.matches("mycorrizal needs Lua 5.4", ran.out, 1, true)
  end)
end)
