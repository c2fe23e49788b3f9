-- A machine is cloned together with its data directory. Would catch: a clone that hangs without a message, that
-- displaces the original node, or that repeats its nonces.

local clusters = require "spec.support.cluster"
local helper = require "spec.support.helper"
local task = require "mycorrizal.task"
local udp = require "mycorrizal.io.udp"

describe("if two nodes use copies of one data directory,", function()
  local cluster, keys, process

  local function copy_directory(from, to)
    assert.is_true(os.execute(("cd '%s' && cp -a %s.myco %s.myco"):format(cluster.folder, from, to)))
  end

  local function start(name, seed)
    process = helper.spawn({
      helper.build .. "/bin/mycorrizal", "run", "--name", name, "--cluster", "shop", "--listen", "127.0.0.1:0",
      "--join", seed, "--data", ("%s/%s.myco"):format(cluster.folder, name), "--key", keys .. "/gossip.key",
    }, { log = ("%s/%s.log"):format(cluster.folder, name) })
  end

  local function assert_copy_is_rejected(seed)
    start("copy", cluster.nodes[seed].listen)
    assert.not_equal(0, assert(task.deadline(60, function() return process:wait_end() end)))
    assert.equal("", process.out)
    assert.matches("the data directory was copied", helper.read(cluster.folder .. "/copy.log"), 1, true)
    assert.equal("apples", cluster:pulse("a", "get", "carts", "u:7").out)
  end

  -- Returns the sender's ID, generation and counter from the first datagram that a node sends.
  local function first_datagram_of(name)
    local seed = assert(udp.open { bind = "127.0.0.1:0" })
    start(name, seed.address)
    local datagram = seed:receive(60)
    process:kill("sigkill")
    process:wait_end()
    seed:close()
    local id, generation, counter = string.unpack("<i8i8i8", assert(datagram), 14)
    return { id = id, generation = generation, counter = counter }
  end

  before_each(function()
    keys = helper.new_folder()
    assert.is_true(os.execute(("umask 077 && head -c 32 /dev/urandom | base64 >'%s/gossip.key'"):format(keys)))
    cluster = clusters.new({ "a", "b", "c" }, { expect = 3, args = { "--key", keys .. "/gossip.key" } })
  end)

  after_each(function()
    if process and not process.status then process:kill("sigkill") end
    cluster:close()
    helper.remove(keys)
  end)

  it("their nonces differ even if their stored state does not rule out older members", function()
    local first = first_datagram_of "new"
    copy_directory("new", "copy")
    local original, copy = first_datagram_of "new", first_datagram_of "copy"
    assert.same({ first.id, original.generation }, { copy.id, copy.generation })
    assert.is_true(copy.counter - original.counter > 1000000)
  end)

  describe("in a cluster of three,", function()
    before_each(function()
      cluster:start { "a", "b", "c" }
      assert.equal(0, cluster:pulse("a", "septum", "create", "carts").status)
      assert.equal(0, cluster:pulse("a", "put", "carts", "u:7", "apples").status)
      assert.equal(0, cluster:stop "a")
      copy_directory("a", "copy")
    end)

    it("the node that starts second exits with an error at each start, and the first keeps running", function()
      cluster:start { "a" }
      for _ = 1, 3 do assert_copy_is_rejected "a" end
    end)

    it("a copy that was taken while the original was running exits, despite its higher generation", function()
      cluster:start { "a" }
      helper.remove(cluster.folder .. "/copy.myco")
      cluster.nodes.a.process:kill("sigstop")
      copy_directory("a", "copy")
      cluster.nodes.a.process:kill("sigcont")
      assert.equal("apples", cluster:pulse("a", "get", "carts", "u:7").out)
      for _ = 1, 3 do assert_copy_is_rejected "b" end
    end)

    it("the copy does not tell other members that the original has left", function()
      cluster:start { "a" }
      helper.wait_until("b to see the restart", 60, function()
        return cluster:log("b"):find "a joined.-generation 2"
      end)
      local size_before = #cluster:log "b"
      assert_copy_is_rejected "b"
      assert.not_matches("a left the cluster", cluster:log("b"):sub(size_before), 1, true)
    end)

    it("they encrypt their gossip with different nonces", function()
      copy_directory("a", "other")
      for _, name in ipairs { "b", "c" } do cluster:stop(name, "sigkill") end
      -- Without this file, a node sends under its own ID from the start.
      for _, name in ipairs { "copy", "other" } do
        assert(os.remove(("%s/%s.myco/address"):format(cluster.folder, name)))
      end
      local first, second = first_datagram_of "copy", first_datagram_of "other"
      assert.same({ first.id, first.generation }, { second.id, second.generation })
      assert.is_true(math.abs(first.counter - second.counter) > 1000000)
    end)
  end)
end)
