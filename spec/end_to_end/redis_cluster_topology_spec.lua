-- On the Redis Cluster listener, commands that concern several shards give a complete result or an error.

local cluster_module <const> = require "spec.support.cluster"
local helper <const> = require "spec.support.helper"
local resp <const> = require "spec.support.resp"

describe("the Redis Cluster listener", function()
  local cluster
  local opened <const> = {}

  local function start(name, timeout)
    local config <const> = ([[return { modules = {
      { "redis", listen = "127.0.0.1:0", cluster_listen = "127.0.0.1:0", timeout = %q },
    } }]]):format(timeout)
    cluster:spawn(name, { args = { "--config", helper.write(("%s/%s.lua"):format(cluster.folder, name), config) } })
  end

  local function connect(name)
    opened[#opened + 1] = resp.connect(helper.wait_until("the listener", 60, function()
      return cluster:log(name):match "listening as a cluster on redis://(%S+)"
    end))
    return opened[#opened]
  end

  local function start_alone(timeout)
    cluster = cluster_module.new({ "a", "b", "c" }, { expect = 1 })
    start("a", timeout or "60s")
    local client <const> = connect "a"
    helper.wait_until("all shards", 60, function() return client:ask "dbsize" == ":0" end)
    return client
  end

  after_each(function()
    while opened[1] do table.remove(opened):close() end
    cluster:close()
  end)

  it("does not report itself as the only node during startup, while it discovers the other listeners", function()
    cluster = cluster_module.new({ "a", "b", "c" }, { expect = 3 })
    for _, name in ipairs(cluster.names) do start(name, "60s") end
    for _, name in ipairs(cluster.names) do
      assert.matches("connected.*connected", connect(name):ask("cluster", "nodes"))
    end
  end)

  it("reports itself as the only node if the other members have no listener", function()
    cluster = cluster_module.new({ "a", "b" }, { expect = 2 })
    start("a", "60s")
    cluster:spawn("b", {})
    assert.equal(1, select(2, connect("a"):ask("cluster", "nodes"):gsub("connected", "")))
  end)

  it("rejects a script's access to keys outside the shard of its declared keys", function()
    local client <const> = start_alone()
    local script <const> = "return redis.call(unpack(ARGV))"
    for _, words in ipairs {
      { "keys", "*" }, { "keys", "{b}*" }, { "keys", "{*}" }, { "scan", 0 }, { "dbsize" }, { "randomkey" },
      { "flushdb" },
    } do
      assert.matches("only one shard", client:ask("eval", script, 0, table.unpack(words)))
      assert.matches("only one shard", client:ask("eval", script, 1, "a", table.unpack(words)))
    end
    assert.matches("non local key", client:ask("eval", script, 0, "set", "b", 1))
    assert.matches("non local key", client:ask("eval", script, 1, "a", "mset", "a", 1, "b", 1))
    assert.equal(":0", client:ask("eval", script, 0, "spublish", "b", 1))
    assert.equal("+OK", client:ask("eval", script, 1, "a", "set", "{a}1", 1))
    assert.equal('*["{a}1"]', client:ask("eval", script, 1, "a", "keys", "{a}*"))
    assert.matches("{a}1", client:ask("eval", script, 1, "a", "scan", 0, "count", 1000, "match", "{a}*"))
  end)

  it("accepts a repeated FUNCTION LOAD or DELETE, because clients send it to every master", function()
    local client <const> = start_alone()
    local code <const> = "#!lua name=l\nredis.register_function('f', function() return 1 end)"
    for _ = 1, 2 do assert.equal('"l"', client:ask("function", "load", code)) end
    assert.matches("already exists", client:ask("function", "load", code .. " -- changed"))
    assert.equal("+OK", client:ask("function", "restore", client:ask("function", "dump"):sub(2, -2)))
    for _ = 1, 2 do assert.equal("+OK", client:ask("function", "delete", "l")) end
    assert.equal("*[]", client:ask("function", "list"))
  end)

  it("runs DBSIZE and KEYS over all shards inside MULTI, and rejects a write that is queued after them", function()
    local client <const> = start_alone()
    client:send "set a 1\nmulti\nset b 1\ndbsize\nkeys *\n"
    for _ = 1, 5 do assert.matches("^%+", client:read()) end
    assert.equal('*[+OK :2 *["b" "a"]]', client:ask "exec")
    client:ask "multi"
    client:ask "dbsize"
    assert.matches("queue that one last", client:ask("del", "a"))
  end)

  it("replies CLUSTERDOWN to clients with an outdated slot map, and after the node loses its quorum", function()
    local client <const> = start_alone "2s"
    local function wait_for(pattern, ...)
      local words <const> = { ... }
      return helper.wait_until(pattern, 60, function()
        local reply <const> = client:ask(table.unpack(words))
        return reply:match(pattern), reply
      end)
    end
    local cursor, seen = "0", {}
    local function scan()
      local page <const> = wait_for("^%*.*", "scan", cursor, "count", 1)
      cursor = page:match "%d+"
      for number in page:gmatch "key(%d+)" do seen[tonumber(number)] = true end
    end

    for i = 1, 60 do wait_for("^%+OK", "set", "key" .. i, i) end
    scan()
    local stale <const> = {}
    for _, command in ipairs { "scan 0", "keys *", "dbsize", "flushdb", "flushall" } do stale[command] = connect "a" end
    local probe <const> = connect "a"
    probe:ask("client", "setinfo", "lib-name", "lazy")
    helper.wait_until("the topology", 60, function() return probe:ask("cluster", "slots"):find "^%*" end)
    probe:ask "quit"
    cluster.options.expect = nil
    start("b", "2s")
    start("c", "2s")
    wait_for("cluster_size:[23]", "cluster", "info")
    assert.not_equal(client:ask("cluster", "myid"):sub(1, 9), connect "b":ask("cluster", "myid"):sub(1, 9))
    stale["scan 0 count 5"] = connect "a"
    stale["scan 0 count 5"]:ask("client", "setinfo", "lib-name", "lazy")
    for command, connection in pairs(stale) do
      connection:send(command .. "\n")
      assert.matches("^%-CLUSTERDOWN", connection:read())
    end
    while cursor ~= "0" do scan() end
    for i = 1, 60 do assert.is_true(seen[i], i) end
    wait_for("^:", "dbsize")

    helper.wait_until("three voters", 60, function()
      local count = 0
      for _, server in ipairs((cluster:ask("a", "voters") or {}).servers or {}) do
        if server.role == "voter" then count = count + 1 end
      end
      return count == 3
    end)
    cluster.nodes.b.process:kill "sigkill"
    cluster:stop("c", "sigkill")
    wait_for("cluster_state:fail", "cluster", "info")
    for _, command in ipairs { "cluster slots", "cluster shards", "cluster nodes", "get a", "scan 0", "publish a b" } do
      client:send(command .. "\n")
      assert.matches("^%-CLUSTERDOWN this node cannot serve", client:read())
    end
  end)
end)
