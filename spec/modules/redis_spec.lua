-- Tests the redis module on one node: replies that equal those of Redis in RESP2 and RESP3, the order of pipelines,
-- isolation from clients that send invalid input, WATCH, scans and authentication.

local certificates <const> = require "spec.support.certificates"
local door <const> = require "spec.support.redis_nodes"
local helper <const> = require "spec.support.helper"
local redis <const> = require "spec.support.redis"
local resp <const> = require "spec.support.resp"
local task <const> = require "mycorrizal.task"

-- One command per line. Commands that return random values or times are left out.
local COMMANDS <const> = "spec/support/redis_commands.txt"

-- Reduces each error to its code, because programs compare only that first word, and merely display the rest.
local function comparable(reply)
  return (reply:gsub("^%-(%u+).*", "-%1"):gsub("([ %[])%-(%u+)[^%]]*", "%1-%2"))
end

local function transcript(address, protocol)
  local client <close> = resp.connect(address)
  local lines = {}
  if protocol == 3 then client:ask("hello", 3) end
  for line in io.lines(COMMANDS) do
    local reply <const> = resp.round_ttl(line, client:ask(table.unpack(resp.words(line))))
    lines[#lines + 1] = ("%-30s %s"):format(line, comparable(reply))
  end
  return lines
end

describe("the redis module", function()
  local folder, node, address

  setup(function()
    folder = helper.new_folder()
    node, address = door.start(folder, 'databases = "redis*"')
  end)

  teardown(function()
    helper.stop_node(node)
    helper.remove(folder)
  end)

  it("replies as Redis does, in both versions of the protocol", function()
    local real <const> = redis.start()
    for protocol = 2, 3 do
      local theirs <const> = transcript("127.0.0.1:" .. real.port, protocol)
      local ours <const> = transcript(address, protocol)
      for i = 1, #theirs do assert.equal(theirs[i], ours[i]) end
    end
    real:stop()
  end)

  it("replies to a pipeline in order if its commands are split across packets", function()
    local client <close> = resp.connect(address)
    local sent, wanted = {}, {}
    for i = 1, 3000 do
      sent[#sent + 1] = resp.command { "set", "p" .. i % 7, tostring(i) }
      sent[#sent + 1] = i % 3 == 0 and "PING\r\n" or resp.command { "get", "p" .. i % 7 }
      wanted[#wanted + 1], wanted[#wanted + 2] = "+OK", i % 3 == 0 and "+PONG" or ('"%d"'):format(i)
    end
    local bytes <const> = table.concat(sent)
    local writer <const> = task.start(function()
      for at = 1, #bytes, 7919 do client:send(bytes:sub(at, at + 7918)) end
    end)
    for i = 1, #wanted do assert.equal(wanted[i], client:read()) end
    writer:join()
  end)

  it("reports invalid input without affecting other clients", function()
    local other <close> = resp.connect(address)
    local half <close> = resp.connect(address)
    half:send "*2\r\n$3\r\nGET\r\n$5\r\nca"
    for _, bad in ipairs { "*x\r\n", "*2\r\n:1\r\n", "*1\r\n$x\r\n", ("x"):rep(70000), "*2000000\r\n", 'get "a\r\n' } do
      local client <close> = resp.connect(address)
      client:send(bad)
      assert.matches("^%-ERR Protocol error", client:read(), bad:sub(1, 10))
      assert.is_true(client:is_over())
      assert.equal("+PONG", other:ask "ping")
    end
    local client <close> = resp.connect(address)
    local too_long <const> = ("y"):rep(8 * 1024 * 1024 + 1)
    assert.matches("^%-ERR too large", client:ask("set", "long", too_long))
    assert.equal(":0", client:ask("exists", "long"))
    assert.equal("+OK", client:ask("set", "long", too_long:sub(2)))
    assert.equal(":8388608", client:ask("strlen", "long"))
    assert.matches("^%-ERR", client:ask("append", "long", "z"))
    half:send "rts\r\n"
    assert.equal("$-1", half:read())
  end)

  it("processes a large pipeline in parts, so that it does not block the event loop", function()
    local client <close> = resp.connect(address)
    local function offset()
      local code <const> = 'return node:inspect("key/redis0/many").offset'
      return tonumber(helper.pulse(node, { "-e", code }).out:match "%d+")
    end
    local words = { "rpush", "many" }
    for i = 3, 1024 do words[i] = "" end
    client:ask("del", "many")
    local before <const> = offset()
    client:send(resp.command(words):rep(10))
    for i = 1, 10 do assert.equal(":" .. i * 1022, client:read()) end
    assert.is_true(offset() - before >= 5)
  end)

  it("replies to all commands that a client sent before it closed its sending side", function()
    local script <const> = [[import socket, sys
host, port = sys.argv[1].split(":")
client = socket.create_connection((host, int(port)))
client.sendall(b"SET last 1\r\nTIME\r\nINCR last\r\nPUBLISH none x\r\nGET last\r\n")
client.shutdown(socket.SHUT_WR)
sys.stdout.buffer.write(client.makefile("rb").read())]]
    assert.matches("^%+OK\r\n.*:2\r\n:0\r\n%$1\r\n2\r\n$", helper.run_program { "python3", "-c", script, address }.out)
  end)

  it("creates a database on the first write, even while another client is reading that database", function()
    for database = 6, 9 do
      local looking <close> = resp.connect(address)
      local writing <close> = resp.connect(address)
      looking:ask("select", database)
      writing:ask("select", database)
      looking:send(resp.command { "keys", "none" }:rep(20))
      assert.equal("+OK", writing:ask("set", "k", 1))
    end
  end)

  it("aborts a transaction if a watched key has changed", function()
    local client <close> = resp.connect(address)
    local other <close> = resp.connect(address)
    client:ask("set", "w", 1)
    client:ask("watch", "w", "absent")
    other:ask("set", "absent", 1)
    client:ask "multi"
    assert.equal("+QUEUED", client:ask("incr", "w"))
    assert.equal("*-1", client:ask "exec")
    assert.equal('"1"', client:ask("get", "w"))
    client:ask("watch", "w")
    client:ask "multi"
    client:ask("incr", "w")
    assert.equal("*[:2]", client:ask "exec")
  end)

  it("stores a key that is watched repeatedly only once, with its first version", function()
    local client <close> = resp.connect(address)
    client:ask("watch", "again", "other", "again")
    client:ask("set", "again", 1)
    client:ask("watch", "again")
    assert.matches(" watch=2 ", client:ask("client", "info"))
    client:ask "multi"
    assert.equal("*-1", client:ask "exec")
  end)

  it("returns every key with SCAN and KEYS, every field with HSCAN, and deletes all keys with FLUSHDB", function()
    local client <close> = resp.connect(address)
    client:ask("select", 5)
    local wanted = {}
    for from = 1, 3000, 100 do
      local words = { "mset" }
      for i = from, from + 99 do
        words[#words + 1], words[#words + 2] = "key:" .. i, "v"
        wanted["key:" .. i] = true
      end
      assert.equal("+OK", client:ask(table.unpack(words)))
    end
    local cursor, found = "0", 0
    repeat
      local reply <const> = client:ask("scan", cursor, "match", "key:*", "count", 100)
      cursor = reply:match '^%*%["(%d+)"'
      for key in reply:gmatch '"(key:%d+)"' do
        found, wanted[key] = found + (wanted[key] and 1 or 0), nil
      end
    until cursor == "0"
    assert.equal(3000, found)
    local _, count = client:ask("keys", "key:*"):gsub('"key:%d+"', "")
    assert.equal(3000, count)
    for from = 1, 3000, 100 do
      local words = { "hset", "large" }
      for i = from, from + 99 do
        words[#words + 1], words[#words + 2] = "field:" .. i, "v"
        wanted["field:" .. i] = true
      end
      assert.equal(":100", client:ask(table.unpack(words)))
    end
    repeat
      local reply <const> = client:ask("hscan", "large", cursor, "count", 100)
      cursor = reply:match '^%*%["(%d+)"'
      for field in reply:gmatch '"(field:%d+)"' do wanted[field] = nil end
    until cursor == "0"
    assert.is_nil(next(wanted))
    assert.equal("+OK", client:ask "flushdb")
    assert.equal(":0", client:ask "dbsize")
  end)

  it("implements exactly the commands that the manual lists", function()
    local client <close> = resp.connect(address)
    local file <close> = assert(io.open "docs/redis.md")
    local there <const>, missing <const> = file:read("a"):match "| Commands |(.-)\n\n.*| Unsupported |(.-)\n\n"
    local listed, known = {}, {}
    for name in there:gmatch "`([%u_]+)`" do listed[name:lower()] = true end
    for name in client:ask("command", "list"):gmatch '"([%l_]+)"' do known[name] = true end
    assert.same(known, listed)
    for name in missing:gsub("(\n|.-|)[^\n]*", "%1"):gmatch "`([%u_]+)`" do -- only the first column
      assert.matches("unknown command '" .. name, client:ask(name))
    end
  end)

  it("serves SET, INFO, COMMAND DOCS and RESP3 requests from redis-cli", function()
    local cli <const> = redis.cli(address:match "%d+$")
    assert.equal("OK", cli:ask("set", "cli", "1"))
    assert.matches("redis_version:7", cli:ask("info", "server"))
    assert.matches("db0:keys=%d+", cli:ask "info")
    assert.matches("get", cli:ask("command", "docs", "get"))
    assert.equal("PONG", cli:ask("-3", "ping"))
  end)
end)

describe("clients of the redis module", function()
  it("authenticate over TLS once users exist", function()
    local folder <const> = helper.new_folder()
    local tls <const> = folder .. "/tls"
    certificates.make(tls, "server")
    local files <const> = ('certificate = "%s/server/node.pem", key = "%s/server/node.key"'):format(tls, tls)
    local node <const>, address = door.start(folder, files)
    finally(function()
      helper.stop_node(node)
      helper.remove(folder)
    end)
    local cli <const> = redis.cli(address:match "%d+$")
    local function ask(...) return cli:ask("--tls", "--cacert", tls .. "/ca.pem", "--no-auth-warning", ...) end
    assert.equal("OK", ask("set", "k", "1"))
    local made <const> = helper.pulse(node, { "user", "set", "alice", "--role", "reader" })
    local secret <const> = made.out:match "alice:(%S+)"
    helper.wait_until("strangers to be refused", 10, function() return ask("get", "k"):find "NOAUTH" end)
    assert.equal("1", ask("--user", "alice", "--pass", secret, "get", "k"))
    assert.matches("NOPERM", ask("--user", "alice", "--pass", secret, "set", "k", "2"))
    assert.matches("WRONGPASS", ask("auth", "alice", "wrong"))
  end)
end)

describe("a Redis listener", function()
  local folder, node

  local function connect(options)
    local address
    node, address = door.start(folder, options)
    return resp.connect(address)
  end

  before_each(function() folder = helper.new_folder() end)
  after_each(function()
    if node then helper.stop_node(node) end
    node = nil
    helper.remove(folder)
  end)

  it("rejects SMOVE and LMOVE to an empty or oversized key, and leaves the element in the source", function()
    local client <close> = connect()
    client:ask("rpush", "list", "a", "b")
    client:ask("sadd", "set", "a")
    for _, key in ipairs { "", ("k"):rep(65537) } do
      assert.matches("^%-ERR a key must be", client:ask("smove", "set", key, "a"))
      assert.equal(":1", client:ask("scard", "set"))
      assert.matches("^%-ERR a key must be", client:ask("lmove", "list", key, "left", "left"))
      assert.equal(":2", client:ask("llen", "list"))
    end
    client:ask "multi"
    client:ask("rpush", "list", "c")
    client:ask("rpoplpush", "list", "")
    client:ask("llen", "list")
    assert.matches(":3.*%-ERR a key must be.*:3", client:ask "exec")
  end)

  it("commits a script's other writes if redis.pcall catches an SMOVE to an invalid key", function()
    local client <close> = connect()
    local script <const> = [[
      redis.call("sadd", "set", "a", "b")
      local refusal = redis.pcall("smove", "set", "", "a")
      redis.call("sadd", "set", "c")
      return { refusal.err, redis.call("scard", "set") }]]
    assert.matches("ERR a key must be.*:3", client:ask("eval", script, "0"))
    assert.equal(":3", client:ask("scard", "set"))
  end)

  it("accepts a command timeout of 365 days", function()
    local client <close> = connect 'timeout = "365d"'
    assert.equal("+OK", client:ask("set", "key", "value"))
    assert.equal(":1", client:ask("move", "key", "1"))
  end)

  it("accepts math.maxinteger as its connection limit", function()
    local client <close> = connect "connections = math.maxinteger"
    assert.equal("+PONG", client:ask "ping")
  end)

  it("accepts a duration that is not a whole number of milliseconds", function()
    local client <close> = connect 'patience = "1.1s", timeout = "4.0005s"'
    assert.equal("+PONG", client:ask "ping")
  end)
end)
