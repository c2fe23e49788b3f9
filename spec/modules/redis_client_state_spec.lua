-- Tracking, pauses, limits and statistics of the redis module's clients. Each scenario also runs on Valkey.

local helper <const> = require "spec.support.helper"
local nodes <const> = require "spec.support.redis_nodes"
local redis <const> = require "spec.support.redis"
local resp <const> = require "spec.support.resp"

local function ask(client, line) return client:ask(table.unpack(resp.words(line))) end

local function send(client, ...)
  local commands = {}
  for i, line in ipairs { ... } do commands[i] = resp.command(resp.words(line)) end
  client:send(table.concat(commands))
end

local function invalidation(key) return ('>["invalidate" *["%s"]]'):format(key) end

describe("a Redis client", function()
  local folder, node, address, valkey

  setup(function()
    folder = helper.new_folder()
    node, address = nodes.start(folder, 'timeout = "30s"')
    -- Use a long lease, because an expired lease can delay an invalidation.
    assert.equal(0, helper.pulse(node, { "-e", 'assert(nodosum:set_lease "10s")' }).status)
    valkey = redis.start_valkey("--appendonly", "yes") -- WAITAOF requires the append-only file.
  end)

  teardown(function()
    if valkey then valkey:stop() end
    helper.stop_node(node)
    helper.remove(folder)
  end)

  local function on_both(name, scenario)
    for _, server in ipairs { "Valkey", "Mycorrizal" } do
      it(("%s (%s)"):format(name, server), function()
        local target <const> = server == "Valkey" and "127.0.0.1:" .. valkey.port or address
        local client <close> = resp.connect(target)
        local other <close> = resp.connect(target)
        finally(function()
          local admin <close> = resp.connect(target)
          ask(admin, "client unpause")
          ask(admin, "config set timeout 0 busy-reply-threshold 0 tracking-table-max-keys 0 notify-keyspace-events ''")
        end)
        scenario(client, other)
      end)
    end
  end

  on_both("gets one BCAST invalidation for all the keys of an MSET", function(client, other)
    ask(client, "hello 3")
    ask(client, "client tracking on bcast prefix user:")
    ask(other, "mset user:1 a unrelated b user:2 c")
    assert.equal('>["invalidate" *["user:1" "user:2"]]', client:read())
  end)

  for _, mode in ipairs { "", "bcast prefix loop:" } do
    on_both("gets invalidations only for other clients' writes with NOLOOP " .. mode, function(client, other)
      ask(client, "hello 3")
      ask(client, "client tracking on noloop " .. mode)
      assert.matches('"noloop"', ask(client, "client trackinginfo"))
      for round = 1, 20 do
        ask(client, "mget loop:own loop:shared")
        assert.equal("+OK", client:ask("set", "loop:own", round))
        -- PERSIST writes nothing here, so NOLOOP must not suppress the invalidation for the concurrent INCR.
        send(other, "incr loop:shared")
        send(client, "persist loop:shared")
        local received <const> = { client:read(), client:read() }
        table.sort(received)
        assert.same({ ":0", invalidation "loop:shared" }, received)
        other:read()
      end
    end)
  end

  on_both("tracks the keys that a script reads, not those it declares", function(client, other)
    ask(client, "hello 3")
    ask(client, "client tracking on")
    ask(client, "get cached")
    ask(client, "eval 'return 1' 2 unread cached")
    client:ask("eval", "return redis.call('get', 'read')", 1, "unread")
    for _, key in ipairs { "unread", "read", "cached" } do other:ask("set", key, 1) end
    assert.same({ invalidation "read", invalidation "cached" }, { client:read(), client:read() })
  end)

  on_both("gets no invalidation for a write that completed before its read", function(client, other)
    ask(client, "hello 3")
    ask(client, "client tracking on")
    for i = 1, 200 do
      other:ask("set", "fresh" .. i, "v")
      assert.equal('"v"', client:ask("get", "fresh" .. i))
    end
  end)

  on_both("gets invalidations for tracked keys beyond tracking-table-max-keys", function(client, other)
    ask(client, "hello 3")
    ask(client, "client tracking on")
    assert.equal("+OK", ask(client, "client tracking on optin"))
    ask(client, "client caching yes")
    assert.matches('"caching%-yes"', ask(client, "client trackinginfo"))
    ask(client, "mget limit1 limit2")
    ask(other, "config set tracking-table-max-keys 1")
    assert.matches('^>%["invalidate" %*%["limit', client:read())
  end)

  on_both("can run scripts with the no-writes flag during CLIENT PAUSE WRITE", function(client, other)
    local script <const> = "#!lua flags=no-writes\nreturn 7"
    local sha <const> = client:ask("script", "load", script):sub(2, -2)
    client:ask("function", "load", "#!lua name=l\nredis.register_function { function_name = 'seven', "
      .. "flags = { 'no-writes' }, callback = function() return 7 end }")
    ask(other, "client pause 600000 write")
    assert.equal(":7", client:ask("evalsha", sha, 0))
    assert.equal(":7", ask(client, "fcall seven 0"))
    assert.matches("wrong number of arguments", ask(client, "incr"))
    ask(client, "multi")
    client:ask("eval", script, 0)
    assert.equal("*[:7]", ask(client, "exec"))
    send(client, "fcall seven 0", [[eval "return redis.call('incr', 'paused')" 0]])
    nodes.until_blocked(other, 1)
    assert.equal("$-1", ask(other, "get paused"))
    ask(other, "client unpause")
    assert.same({ ":7", ":1" }, { client:read(), client:read() })
  end)

  on_both("gets BUSY once a script has run longer than busy-reply-threshold", function(client, other)
    ask(other, "config set lua-time-limit 20")
    send(client, "eval 'while true do end' 0")
    helper.wait_until("BUSY", 30, function() return ask(other, "get any"):find "^%-BUSY" end)
    assert.equal("+OK", ask(other, "multi"))
    assert.matches("^%-EXECABORT.*BUSY", ask(other, "exec"))
    helper.wait_until("the kill", 30, function() return ask(other, "script kill") == "+OK" end)
    assert.matches("killed by user", client:read())
    assert.equal("$-1", ask(other, "get any"))
  end)

  on_both("is disconnected after the idle timeout, unless it is a subscriber", function(client, other)
    ask(other, "subscribe news")
    ask(client, "config set timeout 1")
    assert.is_true(client:is_over())
    assert.equal('*["pong" ""]', ask(other, "ping"))
  end)

  on_both("has its errors counted in INFO, by command and by error code", function(client)
    ask(client, "config resetstat")
    send(client, "set text -", "llen text", "get text", "incr text", "get", "select 99", "blpop text 0", "hello 9")
    for _ = 1, 8 do client:read() end
    local info <const> = ask(client, "info all")
    for name, counts in pairs { set = "00", llen = "01", get = "10", incr = "01", select = "01", blpop = "01" } do
      assert.equal(counts, table.concat { info:match("cmdstat_" .. name .. ":%S+_calls=(%d),failed_calls=(%d)") }, name)
    end
    assert.matches("errorstat_ERR:count=3%s+errorstat_NOPROTO:count=1%s+errorstat_WRONGTYPE:count=2", info)
    assert.matches("total_error_replies:6", info)
  end)

  on_both("appears in INFO while blocked, and in LATENCY HISTOGRAM once served", function(client, other)
    ask(other, "config resetstat")
    ask(other, "xgroup create orders packers $ mkstream")
    send(client, "xreadgroup group packers ada block 0 streams orders >")
    nodes.until_blocked(other, 1)
    assert.matches("total_blocking_keys:1%s+total_blocking_keys_on_nokey:1", ask(other, "info clients"))
    ask(other, "xadd orders * item tea")
    client:read()
    assert.matches('"calls" :1', ask(other, "latency histogram xreadgroup"))
  end)

  on_both("is notified when XREADGROUP or XAUTOCLAIM creates a consumer", function(client, other)
    ask(other, "xgroup create parcels couriers $ mkstream")
    ask(other, "config set notify-keyspace-events Kt")
    ask(client, "subscribe __keyspace@0__:parcels")
    for _ = 1, 2 do
      ask(other, "xreadgroup group couriers ada streams parcels >")
      ask(other, "xautoclaim parcels couriers bob 0 0")
    end
    ask(other, "xadd parcels * to london")
    for _, event in ipairs { "xgroup-createconsumer", "xgroup-createconsumer", "xadd" } do
      assert.equal(event, client:read():match '"([^"]+)"%]$')
    end
  end)

  on_both("sees the commands of scripts in MONITOR", function(client, other)
    ask(other, "monitor")
    assert.equal(":1", client:ask("eval", "return redis.call('incr', 'monitored')", 0))
    assert.matches('"eval"', other:read())
    assert.matches('[0 lua] "incr" "monitored"', other:read(), 1, true)
  end)

  on_both("can be disconnected with CLIENT KILL LADDR", function(client, other)
    local local_address <const> = assert(ask(client, "client info"):match "laddr=(%S+).* cmd=client|info ")
    assert.equal(":0", other:ask("client", "kill", "laddr", local_address .. "0"))
    assert.equal(":0", other:ask("client", "kill", "laddr", local_address, "maxage", 3600))
    other:ask("client", "kill", "laddr", local_address)
    assert.is_true(client:is_over())
  end)

  on_both("runs no further pipelined command after it kills its own connection", function(client, other)
    send(client, "client kill skipme no id " .. ask(client, "client id"):sub(2), "echo late", "set posthumous 1")
    assert.equal(":1", client:read())
    assert.has_error(function() client:read() end)
    assert.equal(":0", ask(other, "exists posthumous"))
  end)

  on_both("gets HELP texts, ACL GENPASS passwords and protocol error messages", function(client)
    for name in ("ACL CLIENT COMMAND MODULE PUBSUB"):gmatch "%u+" do
      assert.matches(name .. " <subcommand>", client:ask(name, "help"))
    end
    assert.equal('*["client|unpause"]', ask(client, "command list filterby pattern *|unp*"))
    assert.matches('^"%x%x%x"$', ask(client, "acl genpass 9"))
    assert.not_equal(ask(client, "acl genpass"), ask(client, "acl genpass"))
    client:send "*1\r\n:1\r\n"
    assert.equal("-ERR Protocol error: expected '$', got ':'", client:read())
  end)

  on_both("can call WAIT in a script, and WAITAOF", function(client)
    assert.equal(":0", client:ask("eval", "return redis.call('wait', 2, 0)", 0))
    assert.equal("*[:1 :0]", ask(client, "waitaof 1 0 0"))
    assert.equal("-ERR timeout is negative", ask(client, "waitaof 1 0 -1"))
  end)

  it("cannot write to the wrong database by ignoring the result of SELECT in a script", function()
    local client <close> = resp.connect(address)
    assert.matches("another database", client:ask("eval", "redis.pcall('select', 1) redis.call('incr', 'stray')", 0))
    assert.equal(":1",
      client:ask("eval", "redis.call('select', 1) redis.call('select', 0) return redis.call('incr', 'stray')", 0))
  end)

  it("gets the same replies to COMMAND GETKEYSANDFLAGS as from Valkey", function()
    local ours <close> = resp.connect(address)
    local theirs <close> = resp.connect("127.0.0.1:" .. valkey.port)
    local lines <const> = { "eval x 0", "eval_ro x 1 a", "set a b get", "sort a store b", "zunionstore a 2 b c" }
    for name, arity in ask(ours, "command"):gmatch '%["([%l_]+)" :%-?(%d+) %*%b[] :1 ' do
      lines[#lines + 1] = name .. (" 1"):rep(name == "pfmerge" and 2 or tonumber(arity) - 1)
    end
    assert.is_true(#lines > 100)
    local differences = {}
    for _, line in ipairs(lines) do
      local expected <const> = ask(theirs, "command getkeysandflags " .. line)
      if expected ~= ask(ours, "command getkeysandflags " .. line) then differences[line] = expected end
    end
    assert.same({}, differences)
  end)
end)
