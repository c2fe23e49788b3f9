-- Tests the TTLs of hash fields on one node, and compares with Valkey where the behaviour should be the same.

local helper <const> = require "spec.support.helper"
local nodes <const> = require "spec.support.redis_nodes"
local redis <const> = require "spec.support.redis"
local resp <const> = require "spec.support.resp"
local task <const> = require "mycorrizal.task"

local FILL <const> = [[for i = 1, ARGV[1] do
  redis.call('hsetex', KEYS[1], 'px', ARGV[2], 'fields', 1, 'f' .. i, i)
end]]

local function ask(client, line) return client:ask(table.unpack(resp.words(line))) end

describe("hash field TTLs", function()
  local folder, node, address, valkey

  setup(function()
    folder = helper.new_folder()
    node, address = nodes.start(folder, 'septum = "kind=cache types=yes", timeout = "60s"')
    valkey = redis.start_valkey()
  end)

  teardown(function()
    if valkey then valkey:stop() end
    helper.stop_node(node)
    helper.remove(folder)
  end)

  -- Runs a scenario on both servers, and compares the replies and keyspace notifications. The scenario gets a function
  -- that runs a command, one that waits for a notification, and the client.
  local function compare(scenario)
    local transcripts <const> = {}
    for i, server in ipairs { "127.0.0.1:" .. valkey.port, address } do
      local client <close> = resp.connect(server)
      local listener <close> = resp.connect(server)
      local lines <const> = {}
      local function await(text)
        repeat lines[#lines + 1] = listener:read() until lines[#lines]:find(text, 1, true)
      end
      ask(client, "flushall")
      ask(client, "config set notify-keyspace-events KA")
      ask(listener, "psubscribe __keyspace@0__:*")
      scenario(function(line) lines[#lines + 1] = line .. ": " .. ask(client, line) end, await, client)
      ask(client, "set finished 1")
      await "finished"
      ask(client, "config set notify-keyspace-events ''")
      transcripts[i] = lines
    end
    for i, line in ipairs(transcripts[1]) do assert.equal(line, transcripts[2][i]) end
  end

  it("produce the same replies, errors and notifications as in Valkey", function()
    for protocol = 2, 3 do
      compare(function(run, _, client)
        client:ask("hello", protocol)
        for line in io.lines "spec/support/redis_hash_expiry.txt" do run(line) end
      end)
    end
  end)

  it("match Valkey in random commands, transactions and scripts", function()
    local templates <const> = {
      "hpexpireat K T C fields 3 F F F", "hpexpireat K T fields 1 F", "hpersist K fields 2 F F", "hdel K F", "hlen K",
      "hsetex K pxat T fields 3 F V F V F V", "hsetex K keepttl fields 1 F V", "hsetex K fnx pxat T fields 1 F V",
      "hgetex K pxat T fields 2 F F", "hgetdel K fields 1 F", "hset K F V", "hincrby K F 1", "copy K K replace",
      "hpexpiretime K fields 4 F F F F", "rename K K",
      [[eval "return redis.call('hgetex', 'K', 'persist', 'fields', 1, 'F')" 0]],
    }
    local choices <const> = {
      K = { "a", "b" }, C = { "nx", "xx", "gt", "lt" }, V = { 1, 2, ("v"):rep(400) }, F = { 1, 2, 3, 4, 5, 6, 7, 8 },
      T = { 1, 4000000000000, 4000000000001, 4100000000000 },
    }
    local function pick(list) return list[math.random(#list)] end
    compare(function(run)
      math.randomseed(26)
      for i = 1, 1500 do
        if i % 20 == 10 then run "multi" end
        run((pick(templates):gsub("%u", function(letter) return pick(choices[letter]) end)))
        if i % 20 == 0 then run "exec" end
      end
    end)
  end)

  it("remove expired fields in the background, and delete the key when its last field expires", function()
    compare(function(run, await)
      run "hset h a 1 b 2"
      run "pexpireat h 4000000000000"
      run "hpexpire h 20 fields 1 a"
      await "hexpired"
      run "hgetall h"
      run "pexpiretime h"
      run "hpexpire h 20 fields 1 b"
      await '"del"'
      run "dbsize"
    end)
  end)

  it("abort a WATCH and invalidate a tracked key when a field expires", function()
    compare(function(run, _, client)
      ask(client, "hello 3")
      run "hset h a 1 b 2"
      run "hpexpire h 3000 fields 1 a"
      run "client tracking on"
      run "watch h"
      run "hget h a"
      assert.matches('invalidate.*"h"', client:read())
      run "multi"
      run "hset h c 3"
      run "exec"
    end)
  end)

  it("hide expired fields from every command before the fields are deleted", function()
    local client <close> = resp.connect(address)
    ask(client, "select 1")
    -- With this many keys, the background expiry scan takes seconds to reach a hash.
    client:ask("eval", "for i = 1, 10000 do redis.call('set', i, i) end", 0)
    ask(client, "rpush list h")
    for line, expected in pairs {
      ["hget h old"] = "$-1", ["hexists h old"] = ":0", ["hstrlen h old"] = ":0", ["hlen h"] = ":1",
      ["hgetall h"] = '*["live" "1"]', ["hscan h 0"] = '*["0" *["live" "1"]]', ["httl h fields 1 old"] = "*[:-2]",
      ["hrandfield h 5"] = '*["live"]', ["hrandfield h -3"] = '*["live" "live" "live"]',
      ["sort list by nosort get *->old"] = "*[$-1]", ["hpersist h fields 1 old"] = "*[:-2]", ["hdel h old"] = ":0",
      ["hset h old 1"] = ":1", ["hsetnx h old 1"] = ":1", ["hsetex h fxx fields 1 old 1"] = ":0",
      ["hincrby h old 1; httl h fields 1 old"] = ":1 *[:-1]", ["hdel h live; exists h; lpush h x"] = ":1 :0 :1",
      ["exists gone"] = ":0", ["type gone"] = "+none", ["get gone"] = "$-1", ["keys gon*"] = "*[]",
      ["lpush gone x"] = ":1", ["hset gone a 1; ttl gone; hlen gone"] = ":1 :-1 :1",
    } do
      for command in ([[multi; del h gone; hset h live 1; hsetex h px 1 fields 1 old 5; hsetex gone px 1 fields 1 old 5;
        expire gone 1000; exec]]):gmatch "%a[^;]+" do ask(client, command) end
      task.sleep(0.005)
      ask(client, "multi")
      for command in line:gmatch "%a[^;]+" do ask(client, command) end
      assert.equal("*[" .. expected .. "]", ask(client, "exec"), line)
    end
  end)

  it("free the memory of 5,000 expired fields in the background", function()
    local client <close> = resp.connect(address)
    ask(client, "hset large live 1")
    assert.equal("$-1", client:ask("eval", FILL, 1, "large", 5000, 1))
    helper.wait_until("the memory to be freed", 60, function()
      return tonumber(ask(client, "memory usage large"):sub(2)) < 2000
    end)
    assert.equal('*["live" "1"]', ask(client, "hgetall large"))
  end)

  it("make a read of a hash with 12,000 expired fields return only the live field, and free memory first", function()
    local client <close> = resp.connect(address)
    ask(client, "hset crowded live 1")
    for _, line in ipairs { "hkeys crowded", [[eval "return redis.pcall('hkeys', 'crowded')" 0]] } do
      ask(client, "multi")
      client:ask("eval", FILL, 1, "crowded", 12000, 1)
      ask(client, "memory usage crowded")
      local full <const> = tonumber(ask(client, "exec"):match ":(%d+)]$")
      task.sleep(0.005)
      assert.equal('*["live"]', ask(client, line))
      assert.is_true(tonumber(ask(client, "memory usage crowded"):sub(2)) < full * 0.75)
    end
  end)

  it("omit expired fields from a very large reply that is sent in parts", function()
    local client <close> = resp.connect(address)
    local value <const> = ("v"):rep(1 << 19)
    ask(client, "select 1")
    for i = 1, 30 do client:ask("hset", "streamed", i, value) end
    assert.equal("$-1", client:ask("eval", FILL, 1, "streamed", 200, 1))
    task.sleep(0.005)
    client:send(resp.command { "hvals", "streamed" })
    assert.equal("*30", client:line())
    for _ = 1, 30 do assert.equal(#value + 2, #client:read()) end
    assert.equal("+PONG", ask(client, "ping"))
  end)
end)
