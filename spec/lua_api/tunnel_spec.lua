-- pulse must be able to reach a node through another node. The tunnel must not lose or duplicate bytes, and must close
-- when either end stops.

local client = require "pulse.client"
local clusters = require "spec.support.cluster"
local helper = require "spec.support.helper"
local task = require "mycorrizal.task"

describe("a node that pulse reaches through a tunnel via another node", function()
  local cluster, here

  setup(function()
    cluster = clusters.new({ "a", "b" }, { expect = 2 })
    cluster:start { "a", "b" }
    here = assert(client.connect(cluster.nodes.a.socket))
  end)

  teardown(function()
    here:close()
    cluster:close()
  end)

  it("responds as it would over a direct connection", function()
    local there = assert(here:through(cluster.nodes.b.id))
    assert.equal("b", assert(there:request { op = "hello" }).name)
    local parts = {}
    assert.equal("3", assert(there:request({ op = "eval", code = "print('x') return 1 + 2" }, function(part)
      parts[#parts + 1] = part.out
    end)).text)
    assert.same({ "x\n" }, parts)
    there:close()
  end)

  it("transfers large messages in both directions", function()
    local there = assert(here:through(cluster.nodes.b.id))
    local size = (1 << 20) + 7 -- more than one tunnel chunk
    local code = ("local s = %q return #s, ('x'):rep(%d)"):format(("y"):rep(size), size)
    local reply = assert(there:request { op = "eval", code = code })
    assert.equal(("%d\t\"%s\""):format(size, ("x"):rep(size)), reply.text)
    there:close()
  end)

  it("can tunnel back to the first node", function()
    local there = assert(here:through(cluster.nodes.b.id))
    local back = assert(there:through(cluster.nodes.a.id))
    assert.equal("a", assert(back:request { op = "hello" }).name)
    there:close()
    assert.is_nil((task.deadline(20, function() return back:request { op = "hello" } end)))
  end)

  it("reuses the tunnel for later requests of the same user", function()
    local code = [[
      local inside = require "mycorrizal.admin.local_client"
      local first, words = node.tunnels.last, {}
      for i, from in ipairs { "ada", "ada", "ben", "ada" } do
        local there = assert(inside.new(node, { all = true, from = from }):reach { id = %q })
        words[i] = there:request({ op = "hello" }).name .. node.tunnels.last - first
        there:close()
      end
      return table.concat(words, " ")]]
    assert.equal('"b1 b1 b2 b2"', assert(here:request { op = "eval", code = code:format(cluster.nodes.b.id) }).text)
  end)

  it("causes an ENORESPONDERS error if the target node is unreachable", function()
    local there, message, code = here:through("00000000deadbeef")
    assert.same({ "cannot reach the node: it is offline, or its admin server is disabled", "ENORESPONDERS" },
      { message, code })
    assert.is_nil(there)
  end)
end)

describe("a tunnel", function()
  it("fails its pending requests and closes when the remote node is killed", function()
    local cluster = clusters.new({ "a", "b" }, { expect = 2 })
    local _ <close> = setmetatable({}, { __close = function() cluster:close() end })
    cluster:start { "a", "b" }
    local here = assert(client.connect(cluster.nodes.a.socket))
    local there = assert(here:through(cluster.nodes.b.id))
    local waiting = task.spawn(function() return there:request { op = "eval", code = "task.sleep('1m')" } end)
    assert(there:request { op = "hello" })
    cluster:stop("b", "sigkill")
    local reply, message, code = task.deadline(15, function() return waiting:join() end)
    assert.same({ "ENOTCONN" }, { code }, message)
    assert.is_nil(reply)
    helper.wait_until("the node to forget the tunnel", 10, function()
      return here:request({ op = "eval", code = "next(node.tunnels.open) == nil" }).text == "true"
    end)
    here:close()
  end)
end)
