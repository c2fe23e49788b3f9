-- The server and connection commands of the redis module, compared with Valkey.

local door <const> = require "spec.support.redis_nodes"
local helper <const> = require "spec.support.helper"
local modules <const> = require "mycorrizal.modules"
local redis <const> = require "spec.support.redis"
local resp <const> = require "spec.support.resp"

local function pipeline(client, lines)
  local commands = {}
  for i, line in ipairs(lines) do commands[i] = resp.command(resp.words(line)) end
  client:send(table.concat(commands))
end

describe("server commands of the redis module", function()
  local folder, node, address, valkey

  setup(function()
    folder = helper.new_folder()
    node, address = door.start(folder, 'septum = "kind=durable types=yes idle=1h"')
    valkey = redis.start_valkey()
  end)

  teardown(function()
    if valkey then valkey:stop() end
    helper.stop_node(node)
    helper.remove(folder)
  end)

  -- Runs scenario(note, client, other) on Valkey and on the node, and compares the values that it passes to note().
  local function compare(scenario)
    local transcripts = {}
    for i, server in ipairs { "127.0.0.1:" .. valkey.port, address } do
      local client <close> = resp.connect(server)
      local other <close> = resp.connect(server)
      local lines = {}
      client:ask "flushall"
      scenario(function(line) lines[#lines + 1] = line end, client, other)
      transcripts[i] = lines
    end
    assert.is_true(#transcripts[1] > 0)
    for i, line in ipairs(transcripts[1]) do assert.equal(line, transcripts[2][i]) end
    assert.equal(#transcripts[1], #transcripts[2])
  end

  it("reply as Valkey does, also in transactions and scripts", function()
    for protocol = 2, 3 do
      compare(function(note, client)
        client:ask("hello", protocol)
        for line in io.lines "spec/support/redis_server_commands.txt" do
          -- In RESP3, Valkey sends INFO as a verbatim string, and the module as a bulk string.
          if protocol == 2 or line ~= "info cluster" then
            note(("%s: %s"):format(line, client:ask(table.unpack(resp.words(line)))))
          end
        end
      end)
    end
  end)

  it("abort a MULTI in which a write is followed by SELECT, by SUBSCRIBE, or by SCRIPT FLUSH and EVALSHA", function()
    local client <close> = resp.connect(address)
    client:ask "flushall"
    for _, lines in ipairs {
      { "set a 1", "select 1", "set a 2" }, { "set a 1", "script flush", "evalsha x 0" },
      { "set a 1", "ping", "subscribe news" },
    } do
      pipeline(client, { "multi", lines[1], lines[2], lines[3], "exec", "exists a" })
      for _ = 1, 3 do client:read() end
      assert.matches("^%-ERR '%l+' is not allowed", client:read())
      assert.matches("^%-EXECABORT", client:read())
      assert.equal(":0", client:read())
    end
  end)

  it("accept a 5,000-byte client name, and SCRIPT EXISTS with thousands of arguments", function()
    compare(function(note, client)
      local name <const> = ("n"):rep(5000)
      note(client:ask("client", "setname", name))
      note(client:ask("client", "setinfo", "lib-name", name))
      note(client:ask("client", "getname"))
      note(client:ask("client", "info"):match "lib%-name=%S*")
      local words = { "script", "exists" }
      for i = 3, 5000 do words[i] = "x" end
      note(client:ask(table.unpack(words)))
    end)
  end)

  it("suppress replies after CLIENT REPLY OFF or SKIP, but still deliver pub/sub messages", function()
    compare(function(note, client, other)
      client:ask("hello", 3)
      client:ask("subscribe", "news")
      pipeline(client, {
        "incr n", "client reply skip", "incr n", "incr n", "client reply skip", "unknown", "get n",
        "client reply off", "incr n", "get n", "get n", "get n", "get n", "client id", "client reply skip", "incr n",
        "multi", "incr n", "client getname", "exec",
      })
      for _ = 1, 3 do note(client:read()) end
      helper.wait_until("the commands to run", 20, function() return other:ask("get", "n") == '"6"' end)
      other:ask("publish", "news", "x")
      note(client:read())
      note(client:ask("client", "reply", "on"))
      note(client:ask("get", "n"))
    end)
  end)

  it("delay writes during CLIENT PAUSE WRITE, and all commands during CLIENT PAUSE", function()
    compare(function(note, client, other)
      local id <const> = other:ask("client", "id"):sub(2)
      note(client:ask("client", "pause", 600000, "write"))
      pipeline(other, { "get k", "set k 1", "get k" })
      note(other:read())
      helper.wait_until("the write to be held", 20, function()
        return client:ask("client", "list", "id", id):find "flags=b"
      end)
      note(client:ask("get", "k"))
      note(client:ask("client", "unpause"))
      note(other:read())
      note(other:read())
      local before <const> = { client:ask("time"):match '"(%d+)" "(%d+)"' }
      client:ask("client", "pause", 100)
      local after <const> = { other:ask("time"):match '"(%d+)" "(%d+)"' }
      assert.is_true((after[1] - before[1]) * 1e6 + after[2] - before[2] >= 90000)
    end)
  end)

  it("stream commands to MONITOR, without passwords", function()
    compare(function(note, client, other)
      note(client:ask "monitor")
      other:ask("set", "k", 'a"\\\n\0\255 b')
      other:ask("config", "get", "port")
      other:ask("auth", "ada", "secret")
      other:ask("hello", 2, "auth", "ada", "secret")
      pipeline(other, { "get k", "get k", "get k", "get k" })
      for _ = 1, 7 do note((client:read():gsub("^%+%d+%.%d+ %[0 127.0.0.1:%d+%]", ""))) end
      note(client:ask "reset")
    end)
  end)

  it("record commands in the slow log", function()
    compare(function(note, client)
      local words = { "sadd", ("k"):rep(200) }
      for i = 3, 40 do words[i] = tostring(i) end
      client:ask("client", "setname", "slow")
      client:ask("config", "set", "slowlog-log-slower-than", 0, "slowlog-max-len", 3)
      client:ask("slowlog", "reset")
      client:ask(table.unpack(words))
      client:ask("auth", "secret")
      note((client:ask("slowlog", "get"):gsub(":%d+", ":N")))
      note(client:ask("slowlog", "len"))
      client:ask("config", "set", "slowlog-log-slower-than", -1, "slowlog-max-len", 128)
      client:ask("slowlog", "reset")
      client:ask("get", "k")
      note(client:ask("slowlog", "len"))
    end)
  end)

  it("record a slow script in the slow log and as a latency spike", function()
    compare(function(note, client)
      client:ask("config", "set", "slowlog-log-slower-than", 1000, "latency-monitor-threshold", 1)
      client:ask("eval", "for i = 1, 1000000 do end", 0)
      client:ask("config", "set", "slowlog-log-slower-than", 10000, "latency-monitor-threshold", 0)
      note(client:ask("slowlog", "get"):match '%["eval".-%]')
      note(client:ask("latency", "latest"):match '"command" :')
      note(client:ask("latency", "history", "command"):gsub("%d+", "N"):sub(1, 10))
      note((client:ask("latency", "histogram", "eval"):gsub("%[:.*", ""):gsub("%d+", "N")))
      note(client:ask("latency", "reset", "command"))
    end)
  end)

  it("report keys and statistics in INFO", function()
    compare(function(note, client)
      client:ask("config", "resetstat")
      pipeline(client, { "set a 1", "set b 2 ex 1000" })
      client:read()
      client:read()
      for _, key in ipairs { "a", "a", "missing" } do client:ask("get", key) end
      local info <const> = client:ask("info", "all")
      for _, pattern in ipairs {
        "db0:keys=%d+,expires=%d+,avg_ttl=", "keyspace_hits:%d+", "keyspace_misses:%d+", "expired_keys:%d+",
        "evicted_keys:%d+", "cmdstat_get:calls=%d+,usec=", "uptime_in_days:%d+", "loading:%d", "role:%l+",
      } do
        note(assert(info:match("\n" .. pattern), pattern))
      end
      for _, pattern in ipairs {
        "used_memory_human:[%d.]+[KM]", "used_cpu_user:[%d.]+", "total_net_input_bytes:[1-9]", "run_id:%x+",
      } do
        assert.matches("\n" .. pattern, info)
      end
    end)
  end)

  it("do not reset a key's idle time on reads after CLIENT NO-TOUCH", function()
    local client <close> = resp.connect(address)
    local function is_idle() return client:ask("object", "idletime", "cold") ~= ":0" end
    client:ask("set", "cold", 1)
    client:ask("client", "no-touch", "on")
    helper.wait_until("the key to be idle despite reads", 30, function()
      pipeline(client, { "get cold", "get cold", "get cold", "get cold" })
      for _ = 1, 4 do client:read() end
      return is_idle()
    end)
    helper.wait_until("TOUCH to count", 30, function() return client:ask("touch", "cold") and not is_idle() end)
  end)

  it("give a pushed element to a blocked client before the next pipelined command runs", function()
    compare(function(note, client, other)
      for _, case in ipairs {
        { "blpop q 0", "rpush q a", "llen q" }, { "blpop q 0", "rpush q a b", "lpop q" },
        { "bzpopmin z 0", "zadd z 1 a", "zcard z" }, { "blmove q r left left 0", "rpush q a", "exists q r" },
      } do
        pipeline(other, { case[1] })
        door.until_blocked(client, 1)
        pipeline(client, { case[2], case[3] })
        for _, reader in ipairs { client, client, other } do note(reader:read()) end
      end
    end)
  end)

  it("require permissions to observe or pause other clients", function()
    local own_folder <const> = helper.new_folder()
    local secured <const>, own_address <const> = door.start(own_folder)
    finally(function()
      helper.stop_node(secured)
      helper.remove(own_folder)
    end)
    local function add_user(name, ...)
      assert.equal(0, helper.pulse(secured, { "role", "set", name, "--", ... }).status)
      local client <const> = resp.connect(own_address)
      local secret <const> = helper.pulse(secured, { "user", "set", name, "--role", name }).out:match(name .. ":(%S+)")
      assert.equal("+OK", client:ask("auth", name, secret))
      return client
    end
    local anonymous <close> = resp.connect(own_address)
    assert.equal("+OK", anonymous:ask "monitor")
    local app <close> = add_user("app", "mycel:*:redis*")
    assert.is_true(anonymous:is_over())
    for _, line in ipairs {
      "monitor", "slowlog get", "slowlog reset", "latency reset", "client pause 1", "config resetstat",
      "script kill", "function kill", "config set timeout 1",
      "config set slowlog-max-len 1", [[eval "return redis.call('pubsub','numpat')" 0]],
    } do
      assert.matches("^%-NOPERM", app:ask(table.unpack(resp.words(line))), line)
    end
    local manager <close> = add_user("manager", "hypha:*:clients")
    assert.equal("+OK", manager:ask("slowlog", "reset"))
    assert.matches("^%-NOPERM", manager:ask "monitor")
    local auditor <close> = add_user("auditor", "hypha:*:clients", "mycel:read:redis*", "cytoplasm:read:_redis")
    assert.equal("+OK", auditor:ask "monitor")
  end)
end)

describe("options of the redis module", function()
  it("are validated before the node starts", function()
    for expected, options in pairs {
      replica = { septum = "kind=durable replica=1" }, ["hyphae=1"] = { septum = "hyphae=4" },
      ["option timeout"] = { timeout = "soon" }, ["HOST:PORT"] = { listen = "6379" },
      ["option events"] = { events = "?" }, ["63 printable"] = { databases = ("d"):rep(64) },
    } do
      options[1] = "redis"
      local entries <const>, message = modules.resolve { options }
      assert.is_nil(entries)
      assert.matches(expected, message, 1, true)
    end
  end)
end)

describe("the septum that stores a Redis database", function()
  local function start(options)
    local folder <const> = helper.new_folder()
    local node <const>, address = door.start(folder, ("septum = %q"):format(options))
    finally(function()
      helper.stop_node(node)
      helper.remove(folder)
    end)
    return node, address
  end

  local function kind_after_write(node, address)
    local client <close> = resp.connect(address)
    assert.equal("+OK", client:ask("set", "key", "value"))
    return helper.pulse(node, { "septa" }).out:match "redis0%s+(%a+)"
  end

  for options, kind in pairs {
    ["min_in_sync=1 types=yes"] = "durable", ["kind=cache"] = "cache", ["eviction=lru size=1MB"] = "cache",
    ["level=memory"] = "cache", ["size=1MB"] = "cache",
  } do
    it(("is of kind %s if the module's septum option is '%s'"):format(kind, options), function()
      assert.equal(kind, kind_after_write(start(options)))
    end)
  end

  it("keeps its kind, whatever the module's options are, if it already exists", function()
    local node <const>, address = start "types=yes"
    assert.equal(0, helper.pulse(node, { "septum", "create", "redis0", "--kind", "cache", "--shards", "1" }).status)
    assert.equal("cache", kind_after_write(node, address))
  end)
end)

describe("a Redis database of strings", function()
  it("is unavailable after it is resharded to two shards, and available again with one shard", function()
    local folder <const> = helper.new_folder()
    local node <const>, address = door.start(folder, 'septum = "kind=durable"')
    finally(function()
      helper.stop_node(node)
      helper.remove(folder)
    end)
    local client <close> = resp.connect(address)
    assert.equal("+OK", client:ask("set", "key", "value"))
    local value <const> = client:ask("get", "key")
    assert.equal(0, helper.pulse(node, { "septum", "reshard", "redis0", "--hyphae", "2" }).status)
    assert.matches("needs one shard", client:ask("get", "key"))
    assert.equal(0, helper.pulse(node, { "septum", "reshard", "redis0", "--hyphae", "1" }).status)
    assert.equal(value, client:ask("get", "key"))
  end)
end)
