-- Tests that the command of `pulse lock` or `pulse campaign --exec` does not outlive the lock or leadership.

local clusters <const> = require "spec.support.cluster"
local helper <const> = require "spec.support.helper"
local task <const> = require "mycorrizal.task"
local uv <const> = require "luv"

describe("a command that pulse runs under a lock or leadership #unix_tools", function()
  local cluster, holder

  local function start(names, ...)
    cluster = clusters.new(names, { expect = #names, args = { "--lease", "2s" } })
    cluster:start(names)
    holder = helper.spawn { helper.build .. "/bin/pulse", "--connect", cluster.nodes.a.socket, ... }
    helper.wait_until("the command", 30, function() return holder.out:find "begun" end)
  end

  -- Also waits until every process of the command has closed its output.
  local function exit_status() return (task.deadline(30, holder.wait_end, holder)) end

  after_each(function()
    holder:kill "sigkill"
    cluster:close()
  end)

  for description, script in pairs {
    ["is a pipeline"] = "sh -c 'echo begun; sleep 60; true' | cat",
    ["has a child that ignores SIGTERM"] = [[sh -c 'trap "" TERM; echo begun; sleep 60; true'; true]],
  } do
    it("is terminated with all its processes if it " .. description, function()
      start({ "a" }, "lock", "l", "--", "sh", "-c", script)
      holder:kill "sigterm"
      assert.equal(143, exit_status())
    end)
  end

  it("is terminated with its background process if Ctrl-C has already ended its shell", function()
    start({ "a" }, "lock", "l", "--", "sh", "-c", "sleep 60 & sleep 3; echo $$ begun; wait")
    holder:kill "sigstop"
    holder:kill "sigint"
    assert(uv.kill(tonumber(holder.out:match "%d+"), "sigkill"))
    holder:kill "sigcont"
    assert.is_number(exit_status())
  end)

  it("ends, and pulse exits, while the node does not respond", function()
    start({ "a", "b", "c" }, "lock", "l", "--", "sh", "-c", "echo begun; sleep 2")
    local node <const> = cluster.nodes.a.process
    node:kill "sigstop"
    finally(function() node:kill "sigcont" end)
    assert.is_number(exit_status())
  end)

  for _, words in ipairs { { "lock", "l", "--", "sh", "-c" }, { "campaign", "e", "--exec" } } do
    it(("is terminated if the node of `pulse %s` stops responding"):format(words[1]), function()
      words[#words + 1] = "echo begun; exec sleep 60"
      start({ "a", "b", "c" }, table.unpack(words))
      local node <const> = cluster.nodes.a.process
      node:kill "sigstop"
      finally(function() node:kill "sigcont" end)
      assert.not_equal(0, assert(exit_status()))
      assert.matches("has not responded.*so the command was terminated", holder.err)
    end)
  end

  it("continues while the only node of a cluster is paused, because that node retains the lock", function()
    start({ "a" }, "lock", "l", "--", "sh", "-c", "echo begun; sleep 8")
    local node <const> = cluster.nodes.a.process
    node:kill "sigstop"
    task.sleep "7s"
    node:kill "sigcont"
    assert.equal(0, exit_status())
  end)
end)
