-- A machine is cloned together with its data directory. Would catch: a clone that hangs without a message, or that
-- displaces the original node.

local helper = require "spec.support.helper"
local task = require "mycorrizal.task"

describe("if two nodes use copies of one data directory,", function()
  local folder, node, copy

  local function start_copy()
    copy = helper.spawn({
      helper.build .. "/bin/mycorrizal", "run", "--name", "api-2", "--cluster", "shop", "--admin", "127.0.0.1:0",
      "--listen", "127.0.0.1:0", "--join", node.listen, "--data", folder .. "/api-2.myco",
      "--key", folder .. "/gossip.key",
    }, { log = folder .. "/api-2.log" })
  end

  setup(function()
    folder = helper.new_folder()
    -- With encrypted gossip, the original must not take the datagrams of a restarted copy for replays.
    local key = folder .. "/gossip.key"
    assert.is_true(os.execute(("umask 077 && head -c 32 /dev/urandom | base64 >'%s'"):format(key)))
    node = helper.start_node(folder, "--key", key)
    assert.equal(0, helper.pulse(node, { "septum", "create", "carts" }).status)
    assert.equal(0, helper.pulse(node, { "put", "carts", "u:7", "apples" }).status)
    assert.equal(0, helper.stop_node(node))
    assert.is_true(os.execute(("cp -a '%s/api-1.myco' '%s/api-2.myco'"):format(folder, folder)))
    node = helper.start_node(folder, "--key", key)
    start_copy()
  end)

  teardown(function()
    if not copy.status then copy:kill("sigkill") end
    assert.equal(0, helper.stop_node(node))
    helper.remove(folder)
  end)

  it("the node that starts second exits with an error that names the cause, and the first keeps running", function()
    assert.not_equal(0, assert(task.deadline(15, function() return copy:wait_end() end)))
    assert.equal("", copy.out)
    local log <close> = assert(io.open(folder .. "/api-2.log"))
    assert.matches("the data directory was copied", log:read("a"), 1, true)
    assert.equal("apples", helper.pulse(node, { "get", "carts", "u:7" }).out)
  end)

  it("the copy does not displace the original when a service manager restarts it", function()
    assert(task.deadline(15, function() return copy:wait_end() end))
    for _ = 1, 3 do
      start_copy()
      assert.not_equal(0, assert(task.deadline(15, function() return copy:wait_end() end)))
      assert.equal("", copy.out)
    end
    assert.equal("apples", helper.pulse(node, { "get", "carts", "u:7" }).out)
  end)
end)
