-- A machine is cloned together with its data directory. Would catch: a clone that hangs without a message, or that
-- displaces the original node or repeats its nonces.

local helper = require "spec.support.helper"
local task = require "mycorrizal.task"
local udp = require "mycorrizal.io.udp"

describe("if two nodes use copies of one data directory,", function()
  local folder, node, copy

  local function start(name, seed)
    return helper.spawn({
      helper.build .. "/bin/mycorrizal", "run", "--name", name, "--cluster", "shop", "--admin", "127.0.0.1:0",
      "--listen", "127.0.0.1:0", "--join", seed, "--data", ("%s/%s.myco"):format(folder, name),
      "--key", folder .. "/gossip.key",
    }, { log = ("%s/%s.log"):format(folder, name) })
  end

  local function start_copy(seed) copy = start("api-2", seed or node.listen) end

  -- Returns the generation and the counter of the first datagram that a node sends.
  local function first_datagram_of(name)
    local seed = assert(udp.open { bind = "127.0.0.1:0" })
    local process = start(name, seed.address)
    local datagram = seed:receive(60)
    process:kill("sigkill")
    process:wait_end()
    seed:close()
    local generation, counter = string.unpack("<i8i8", assert(datagram), 22)
    return { generation = generation, counter = counter }
  end

  before_each(function()
    folder = helper.new_folder()
    -- With encrypted gossip, no node may take the datagrams of a restarted copy for replays.
    local key = folder .. "/gossip.key"
    assert.is_true(os.execute(("umask 077 && head -c 32 /dev/urandom | base64 >'%s'"):format(key)))
    node = helper.start_node(folder, "--key", key)
    assert.equal(0, helper.pulse(node, { "septum", "create", "carts" }).status)
    assert.equal(0, helper.pulse(node, { "put", "carts", "u:7", "apples" }).status)
    assert.equal(0, helper.stop_node(node))
    for _, name in ipairs { "api-2", "first", "second" } do
      assert.is_true(os.execute(("cp -a '%s/api-1.myco' '%s/%s.myco'"):format(folder, folder, name)))
    end
    node = helper.start_node(folder, "--key", key)
    start_copy()
  end)

  after_each(function()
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

  it("the copy does not tell other members that the original has left", function()
    assert(task.deadline(15, function() return copy:wait_end() end))
    local member = start("api-3", node.listen)
    finally(function() if not member.status then member:kill("sigkill") end end)
    local address = helper.wait_until("the second member", 60, function()
      return member.out:match '"listen":"(.-)"'
    end)
    start_copy(address)
    assert.not_equal(0, assert(task.deadline(15, function() return copy:wait_end() end)))
    member:kill("sigterm")
    assert.equal(0, task.deadline(60, function() return member:wait_end() end))
    assert.not_matches("api-1 left the cluster", helper.read(folder .. "/api-3.log"), 1, true)
  end)

  it("they encrypt their gossip with different nonces", function()
    local first, second = first_datagram_of "first", first_datagram_of "second"
    assert.equal(first.generation, second.generation)
    assert.is_true(math.abs(first.counter - second.counter) > 1000000)
  end)

  it("the nonces start at 1 while there may be older members, which cannot tell the copies apart", function()
    assert.is_true(first_datagram_of("new").counter < 1000)
  end)
end)
