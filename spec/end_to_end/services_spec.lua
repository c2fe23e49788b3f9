-- Tests service discovery. Would catch: a service that other nodes do not find, that is still listed after its node
-- dies or its health check fails, or that is not load-balanced, and a watch that misses or invents a change.

local clusters = require "spec.support.cluster"
local helper = require "spec.support.helper"
local json = require "mycorrizal.json"

describe("a service registered for discovery", function()
  local cluster

  setup(function()
    cluster = clusters.new({ "a", "b", "c" }, { expect = 3 })
    cluster:start { "a", "b", "c" }
  end)

  teardown(function() cluster:close() end)

  local function eval(name, code)
    local ran = helper.pulse(cluster.nodes[name], { "-e", code, "--json" })
    assert.equal(0, ran.status, ran.err)
    return (json.decode(ran.out))
  end

  local function await(name, expression)
    helper.wait_until(expression, 15, function() return eval(name, expression) == true end)
  end

  it("is found round-robin by name and tag from other nodes, until it is unhealthy or closed, "
    .. "or its node dies", function()
    eval("c", "rawset(node, 'seen', {}) "
      .. "rawset(node, 'watch', keep(hypha:watch_services('http', function(offers) "
      .. "local names = {} for i, offer in ipairs(offers) do names[i] = offer.node end "
      .. "node.seen[#node.seen + 1] = table.concat(names, ' ') end))) return 1")
    await("c", "#node.seen == 1")
    eval("a", "rawset(node, 'offer', "
      .. "keep(hypha:advertise('http', {port = 8080, tags = {'eu'}, version = '1.2'}))) return 1")
    await("c", "#node.seen == 2")
    eval("b", "keep(hypha:advertise('http', {address = 'b.example:80'})) return 1")
    await("c", "#hypha:services('http') == 2 and #node.seen == 3")
    local found = eval("c", "hypha:lookup('http', {tag = 'eu'})")
    assert.same({ "a", "127.0.0.1", 8080, "1.2", { "eu" } },
      { found.node, found.host, found.port, found.version, found.tags })
    assert.not_equal(eval("c", "hypha:lookup('http').node"), eval("c", "hypha:lookup('http').node"))
    assert.is_nil(eval("c", "hypha:lookup('http', {tag = 'us'})"))
    assert.is_nil(eval("c", "hypha:lookup('htt')"))

    eval("a", "node.offer:health(false) return 1")
    await("c", "#hypha:services('http') == 1 and #node.seen == 4")
    eval("a", "node.offer:health(true) return 1")
    await("c", "#hypha:services('http') == 2 and #node.seen == 5")
    assert.matches("^NAME +NODE +ADDRESS +VERSION +TAGS\nhttp +a +127.0.0.1:8080 +1.2 +eu\nhttp +b",
      helper.pulse(cluster.nodes.c, { "services", "http" }).out)
    eval("a", "node.offer:close() return 1")
    await("c", "#hypha:services('http') == 1 and #node.seen == 6")

    cluster:stop("b", "sigkill")
    await("c", "#hypha:services('http') == 0")
    assert.equal(1, helper.pulse(cluster.nodes.c, { "services", "http" }).status)
    await("c", "#node.seen == 7")
    local seen = eval("c", "node.seen")
    for _, names in ipairs { seen[3], seen[5] } do assert.truthy(names == "a b" or names == "b a", names) end
    seen[3], seen[5] = "both", "both"
    assert.same({ "", "a", "both", "b", "both", "b", "" }, seen)
    eval("c", "node.watch:close() return 1")
    eval("a", "rawset(node, 'offer', keep(hypha:advertise('http'))) return 1")
    await("c", "#hypha:services('http') == 1")
    eval("a", "node.offer:close() return 1")
    assert.equal(7, eval("c", "#node.seen"))
  end)

  it("is returned by lookups in proportion to the weight that the queue policy gives its node", function()
    local path = cluster.folder .. "/paid.lua"
    helper.write(path, "return { kind = 'queue', doc = 'a is three times as fast at what is paid', "
      .. "weights = function(world) local weights = {} for _, member in ipairs(world.members) do "
      .. "weights[member.id] = world.queue == 'paid' and member.name == 'a' and 3 or 1 end return weights end, "
      .. "examples = { { given = { queue = 'paid', members = {} }, expect = {} } } }")
    for _, name in ipairs { "a", "c" } do
      eval(name, "keep(hypha:advertise('paid')) keep(hypha:advertise('free')) return 1")
    end
    await("c", "#hypha:services('paid') == 2 and #hypha:services('free') == 2")
    local applied = cluster:pulse("a", "policy", "apply", path)
    assert.equal(0, applied.status, applied.err)
    local function share(service)
      return ("(function() local found = 0 for _ = 1, 40 do "
        .. "if hypha:lookup('%s').node == 'a' then found = found + 1 end end return found end)()"):format(service)
    end
    await("c", share "paid" .. " == 30")
    assert.equal(20, eval("c", share "free"))
  end)

  it("is returned by lookups only once its health check passes", function()
    eval("a", "rawset(node, 'is_well', false) "
      .. "keep(hypha:advertise('db', {check = function() return node.is_well end, every = '20ms'})) return 1")
    assert.is_nil(eval("a", "hypha:lookup('db')"))
    eval("a", "rawset(node, 'is_well', true) return 1")
    await("c", "#hypha:services('db') == 1")
  end)

  it("is rejected with an explanation if its name is invalid", function()
    assert.matches("must be 1 to 63 printable characters", eval("a", "(select(2, hypha:advertise('a/b')))"))
  end)
end)
