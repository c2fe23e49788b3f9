-- Tests long scripts and large replies on three nodes. Would catch a command that makes the primary lose its lease,
-- times out, is interleaved with another write, or returns an incomplete reply through a node other than the primary.

local cluster_module <const> = require "spec.support.cluster"
local helper <const> = require "spec.support.helper"
local resp <const> = require "spec.support.resp"

local SLOW <const> = [[
local before, stop = redis.call("incr", "n"), os.clock() + ARGV[1]
while os.clock() < stop do end
return redis.call("incr", "n") - before]]

describe("long Redis commands", function()
  local cluster, addresses, primary, other
  -- Run the tests in order: on a slow machine, the large commits of later tests can cause an election, which would fail
  -- the first test's check of the epoch.
  randomize(false)

  local function placement()
    for _, hypha in ipairs(cluster:ask("a", "hyphae") or {}) do
      if hypha.septum == "redis0" and #hypha.in_sync >= 2 then return hypha end
    end
  end

  setup(function()
    cluster, addresses = cluster_module.new({ "a", "b", "c" }, { expect = 3 }), {}
    local ports <const> = cluster_module.free_ports(3)
    for i, name in ipairs(cluster.names) do
      addresses[name] = "127.0.0.1:" .. ports[i]
      local config <const> = helper.write(("%s/%s.lua"):format(cluster.folder, name),
        ('return { modules = { { "redis", listen = "%s", timeout = "2s" } } }'):format(addresses[name]))
      cluster:spawn(name, { args = { "--lease", "1s", "--config", config } })
    end
    for _, name in ipairs(cluster.names) do cluster:wait_ready(name) end
    for _, address in pairs(addresses) do
      helper.wait_until("the database", 30, function()
        local connected <const>, client = pcall(resp.connect, address)
        if not connected then return false end
        local reply <const> = client:ask("eval", SLOW, 0, 0)
        client:close()
        return reply == ":1"
      end)
    end
    primary = helper.wait_until("the replicas", 30, placement).primary
    other = primary == "a" and "b" or "a"
  end)

  teardown(function() cluster:close() end)

  it("can run longer than the primary's lease and the request timeout without causing a failover, "
    .. "while other writes wait", function()
    local epoch <const> = assert(placement().epoch)
    local runner <close> = resp.connect(addresses[other])
    local writer <close> = resp.connect(addresses[primary])
    runner:send(resp.command { "eval", SLOW, "0", "2.5" })
    for _ = 1, 200 do
      local sent <const>, reply <const> = os.time(), writer:ask("incr", "n")
      -- A write waits at most 10 s for a script. On a busy machine, the script can take longer, which gives BUSY.
      assert(reply:find "^:%d+$" or reply:find "^%-BUSY" and os.time() - sent >= 9, reply)
    end
    assert.equal(":1", runner:read())
    assert.same({ primary, epoch }, { placement().primary, placement().epoch })
  end)

  it("that remove a key's TTL do not let other clients see the key expire in the meantime", function()
    local runner <close> = resp.connect(addresses[other])
    local reader <close> = resp.connect(addresses[primary])
    local script <const> = [[
      local stop = os.clock() + 0.4
      while os.clock() < stop do end
      return redis.call("persist", "renewed")]]
    runner:ask("set", "renewed", 5, "px", 300)
    runner:send(resp.command { "eval", script, "0" })
    local absent
    repeat
      absent = reader:ask("exists", "renewed") == ":0"
    until absent or reader:ask("ttl", "renewed") == ":-1"
    -- On a slow machine the key may expire before the script begins.
    assert.equal(absent and ":0" or ":1", runner:read())
  end)

  it("return replies above 12 MiB through any node, in order", function()
    local value <const> = ("x"):rep(1000000)
    local wanted <const> = "*[" .. ('"' .. value .. '"'):rep(14, " ") .. "]"
    for _, name in ipairs { primary, other } do
      local client <close> = resp.connect(addresses[name])
      client:ask("del", "list")
      for _ = 1, 14 do client:ask("rpush", "list", value) end
      client:send(resp.command { "lrange", "list", "0", "-1" })
      client:send(resp.command { "llen", "list" })
      assert.is_true(wanted == client:read())
      assert.equal(":14", client:read())
      assert.is_true(wanted == client:ask("eval", "return redis.call('lrange', 'list', 0, -1)", 0))
    end
  end)

  it("that time out in a function are rolled back, and the next call runs the function's replaced code", function()
    local client <close> = resp.connect(addresses[other])
    local function load(body)
      return client:ask("function", "load", "replace",
        ("#!lua name=l\nredis.register_function('f', function() %s end)"):format(body))
    end
    load "redis.call('set', 'undone', 1) while true do end"
    assert.matches("^%-ERR the script took more than 5000 ms", client:ask("fcall", "f", 0))
    load "return redis.call('exists', 'undone')"
    assert.equal(":0", client:ask("fcall", "f", 0))
  end)

  it("can delete 50,000 keys in one script", function()
    local client <close> = resp.connect(addresses[other])
    assert.equal(":1", client:ask("eval", "for i = 1, 50000 do redis.call('set', 'job' .. i, i) end return 1", 0))
    assert.equal(":50000", client:ask("eval",
      "local n = 0 for _, key in ipairs(redis.call('keys', 'job*')) do n = n + redis.call('del', key) end return n", 0))
  end)
end)
