-- Tests nodes that register with a mock Consul agent, and find each other there.

local consul = require "spec.support.consul"
local helper = require "spec.support.helper"
local myco = require "mycorrizal"

describe("discovery by Consul", function()
  local agent, folder, open

  before_each(function() folder, open = helper.new_folder(), {} end)

  after_each(function()
    for node in pairs(open) do node:close() end
    agent:stop()
    helper.remove(folder)
  end)

  local function start(name, options)
    options.name, options.cluster, options.data = name, "shop", ("%s/%s.myco"):format(folder, name)
    local node = assert(myco.open(options))
    open[node] = true
    return node
  end

  it("registers a node, registers it again after the agent restarts, and deregisters it on close", function()
    agent = consul.start("s3cret")
    local token = helper.write(folder .. "/token", "s3cret\n")
    local place = {
      consul = { ("http://%s/shop"):format(agent.address), token_file = token, tag = "eu west" }, every = "300ms",
    }
    local nodes = {}
    for i = 1, 2 do nodes[i] = start("n" .. i, { join = place, expect = 2 }) end
    for _, node in ipairs(nodes) do assert(node:ready(10)) end
    assert.equal(2, agent:count())
    local service = agent.services["mycorrizal-" .. nodes[1].id]
    assert.equal("eu west", service.Tags[1])
    assert.equal("10s", service.Check.TTL)
    assert.equal(nodes[1].id, service.Meta.mycorrizal_id)
    agent.services = {} -- the agent has restarted
    helper.wait_until("both to register again", 20, function() return agent:count() == 2 end)
    open[nodes[2]] = nil
    nodes[2]:close()
    assert.equal(1, agent:count())
  end)

  it("replaces a registration that has the node's ID, but an earlier address, tag or TTL", function()
    agent = consul.start()
    local place = { consul = { ("http://%s/shop"):format(agent.address), tag = "eu" }, every = "200ms" }
    local id = "mycorrizal-" .. start("n1", { expect = 1, join = place }).id
    local current = helper.wait_until("the registration", 20, function() return agent.services[id] end)
    local outdated = { Address = "127.0.0.8", Port = 1, Tags = { "us" }, Meta = { mycorrizal_ttl = "1s" } }
    for field, earlier in pairs(outdated) do
      local expected = current[field]
      agent.services[id][field] = earlier
      helper.wait_until("a new registration", 20, function() return agent.services[id][field] ~= earlier end)
      current = agent.services[id]
      assert.same(expected, current[field])
    end
    agent.asked = {}
    helper.wait_until("three more runs", 20, function() return #agent.asked >= 6 end)
    assert.not_matches("register", table.concat(agent.asked))
  end)

  it("finds only the nodes whose health checks pass", function()
    agent = consul.start()
    agent.services.dead = { Name = "shop", Tags = {}, Address = "127.0.0.8", Port = 1, passing = false }
    agent.services.live = { Name = "shop", Tags = {}, Address = "127.0.0.9", Port = 2, passing = true }
    local node = start("n1", { expect = 1, join = ("consul:http://%s/shop?every=300ms"):format(agent.address) })
    helper.wait_until("the live one", 20, function() return node:inspect("discovery").candidates[1] end)
    assert.same({ "127.0.0.9:2" }, node:inspect("discovery").candidates)
  end)

  it("reports a missing ACL permission instead of an empty cluster", function()
    agent = consul.start()
    agent.hides = true
    local node = start("n1", { expect = 1, join = ("consul:http://%s/shop?every=200ms"):format(agent.address) })
    helper.wait_until("the reason", 20, function()
      return helper.pulse(node, { "discovery" }).out:find("grant service:read", 1, true)
    end)
  end)

  it("keeps running if the agent rejects requests or is unreachable", function()
    agent = consul.start("s3cret")
    local node = start("n1", { expect = 1, join = ("consul:http://%s/shop?every=200ms"):format(agent.address) })
    assert(node:ready(10))
    local out = helper.wait_until("the refusal", 20, function()
      local said = helper.pulse(node, { "discovery" }).out
      return said:find("403 Permission denied", 1, true) and said
    end)
    assert.matches("no addresses to contact", out)
    agent.token = nil
    helper.wait_until("the registration", 10, function() return agent:count() == 1 end)
  end)
end)
