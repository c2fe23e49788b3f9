-- Without users, the redis module serves only clients that are known to be on the same machine.

local helper <const> = require "spec.support.helper"
local redis_nodes <const> = require "spec.support.redis_nodes"
local resp <const> = require "spec.support.resp"
local task <const> = require "mycorrizal.task"
local uv <const> = require "luv"

local function has_stopped(pid)
  for thread in uv.fs_scandir_next, assert(uv.fs_scandir(("/proc/%d/task"):format(pid))) do
    if not helper.read(("/proc/%d/task/%s/stat"):format(pid, thread)):find "%) T " then return false end
  end
  return true
end

describe("the redis module, which serves only local clients while no users exist,", function()
  it("rejects a client that hides its address by resetting the connection before it is accepted", function()
    local folder <const> = helper.new_folder()
    local node <const>, address <const> = redis_nodes.start(folder)
    finally(function()
      uv.kill(node.pid, "sigcont")
      helper.stop_node(node)
      helper.remove(folder)
    end)
    local observer <const> = resp.connect(address)
    assert.equal("+OK", observer:ask("set", "key", "local"):match "^%S+")

    uv.kill(node.pid, "sigstop")
    helper.wait_until("the node to stop", 30, function() return has_stopped(node.pid) end)
    local tcp <const> = uv.new_tcp()
    task.await(tcp.connect, tcp, "127.0.0.1", tonumber(address:match "%d+$"))
    assert(tcp:try_write(resp.command { "set", "key", "unknown" }))
    task.await(tcp.close_reset, tcp)
    uv.kill(node.pid, "sigcont")

    helper.wait_until("the end of the second connection", 30, function()
      local info <const> = observer:ask "info"
      return tonumber(info:match "total_connections_received:(%d+)") >= 2 and info:find "connected_clients:1%D"
    end)
    assert.matches("local", observer:ask("get", "key"))
    observer:close()
  end)
end)
