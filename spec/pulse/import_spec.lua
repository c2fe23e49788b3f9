-- Tests `pulse import` from a real Redis server. Catches a key, element, TTL or pending stream entry that is lost or
-- duplicated, a change that --follow misses (also during a failover), data that is omitted silently or with exit status
-- 0, and existing keys that are lost without --replace.

local changes = require "mycorrizal.import.changes"
local clusters = require "spec.support.cluster"
local helper = require "spec.support.helper"
local json = require "mycorrizal.json"
local redis = require "mycorrizal.io.redis"
local servers = require "spec.support.redis"
local sources = require "mycorrizal.import.redis_source"
local task = require "mycorrizal.task"

local function connect(port)
  return assert(redis.open { host = "127.0.0.1", port = tonumber(port), tls = false, timeout = 60 })
end

local function call(client, ...)
  local reply <const>, message = client:call(...)
  assert(reply ~= nil, message)
  return reply
end

-- Runs commands that are separated by ";", with spaces between their words.
local function tell(client, commands)
  for line in commands:gmatch "[^;\n]*%w[^;\n]*" do
    local words <const> = {}
    for word in line:gmatch "%S+" do words[#words + 1] = word end
    call(client, table.unpack(words))
  end
end

-- ── Reading a server's data for comparison ──

local function by_name(list, convert)
  local found <const> = {}
  for i = 1, #list, 2 do found[list[i]] = convert and convert(list[i + 1]) or list[i + 1] end
  return found
end

local READ <const> = {
  string = function(client, key) return call(client, "GET", key) end,
  list = function(client, key) return call(client, "LRANGE", key, 0, -1) end,
  hash = function(client, key) return by_name(call(client, "HGETALL", key)) end,
  zset = function(client, key)
    return by_name(call(client, "ZRANGE", key, 0, -1, "WITHSCORES"), tonumber)
  end,
  set = function(client, key)
    local members <const> = call(client, "SMEMBERS", key)
    table.sort(members)
    return members
  end,
  stream = function(client, key)
    local state <const> = by_name(call(client, "XINFO", "STREAM", key, "FULL", "COUNT", 0))
    for i, list in ipairs(state.groups) do
      local group <const> = by_name(list)
      for j, consumer in ipairs(group.consumers) do group.consumers[j] = by_name(consumer).name end
      group["pel-count"], group.lag, state.groups[i] = nil, nil, group
    end
    return { state.entries, state.groups, state["last-generated-id"], state["entries-added"] }
  end,
}

local function content(client, database)
  local found <const> = {}
  call(client, "SELECT", database)
  for _, key in ipairs(call(client, "KEYS", "*")) do
    local kind <const> = call(client, "TYPE", key)
    found[key] = { kind, READ[kind](client, key), expires = call(client, "PTTL", key) > 0 }
  end
  call(client, "SELECT", 0)
  return found
end

local function assert_same(there, here, ...)
  for _, database in ipairs { ... } do
    local wanted <const>, found <const> = content(there, database), content(here, database)
    for key, value in pairs(wanted) do assert.same(value, found[key], key) end
    for key in pairs(found) do assert.truthy(wanted[key], key) end
  end
end

-- ── Starting nodes and pulse ──

local function start_nodes(names)
  local cluster <const>, ports <const> = clusters.new(names, { expect = #names }), clusters.free_ports(#names)
  for i, name in ipairs(names) do
    local config <const> = helper.write(("%s/%s.lua"):format(cluster.folder, name),
      ('return { modules = { { "redis", listen = "127.0.0.1:%d", databases = "a,b,c" } } }'):format(ports[i]))
    cluster:spawn(name, { args = { "--config", config } })
    cluster.nodes[name].port = ports[i]
  end
  for _, name in ipairs(names) do
    cluster:wait_ready(name)
    helper.wait_until("its module", 20, function() return cluster:log(name):find "redis: listening" end)
  end
  return cluster
end

local function follow(node, url)
  local process <const> = helper.spawn {
    helper.build .. "/bin/pulse", "--connect", node.socket, "import", url, "--follow",
  }
  helper.wait_until("it has caught up", 60, function()
    assert.is_nil(process.status, process.err)
    return process.out:find "caught up"
  end)
  return process
end

local function finish(process, signal)
  process:kill(signal or "sigint")
  return task.deadline(60, process.wait_end, process)
end

describe("pulse import", function()
  local server, cluster, there, here, following
  before_each(function()
    server = servers.start()
    there = connect(server.port)
  end)
  after_each(function()
    if following then finish(following, "sigkill") end
    there:close()
    here:close()
    cluster:close()
    server:stop()
    following = nil
  end)

  local function start_node()
    cluster = start_nodes { "n1" }
    here = connect(cluster.nodes.n1.port)
  end

  local function import(...) return cluster:pulse("n1", "import", ...) end

  it("copies small and large keys of each Redis type, with TTLs, into the septum of their database", function()
    start_node()
    tell(there, [[
      SET plain tea; SET brief 7 EX 3600; HSET cart tea 1 milk 2; RPUSH jobs a b a; SADD tags 1 2 x; EXPIRE tags 500
      ZADD rank 0.1 a -inf b 1e300 c 3 d; SETBIT bits 77 1; SELECT 2; SET plain other; SELECT 0
    ]])
    call(there, "SET", "\0\xff\r\n", "\xC1M\0")
    call(there, "SET", "empty", "")
    call(there, "SET", "long", ("x"):rep(8 << 20))
    call(there, "EVAL", [[
      local pad = string.rep("x", 200)
      for i = 1, 2500 do
        redis.call("HSET", "hash", i, pad) redis.call("RPUSH", "list", i .. pad) redis.call("SADD", "set", i .. pad)
        redis.call("ZADD", "zset", i / 7, i .. pad)
        if i <= 1200 then redis.call("SET", "key" .. i, i) end
      end
      return redis.call("EXPIRE", "hash", 3600)
    ]], 0)
    local done <const> = import(server.url)
    assert.same({ 0, "imported database 0 into septum a: 1214 keys\nimported database 2 into septum c: 1 keys\n" },
      { done.status, done.out }, done.err)
    assert_same(there, here, 0, 2)
    assert.is_true(math.abs(call(here, "PEXPIRETIME", "tags") - call(there, "PEXPIRETIME", "tags")) < 20000)
    assert.equal("other", cluster:pulse("n1", "get", "c", "plain").out)
  end)

  it("writes a large key in parts, so that it does not block the primary's event loop", function()
    start_node()
    call(there, "EVAL", "for i = 1, 10000 do redis.call('RPUSH', 'list', i) end return 0", 0)
    assert.equal(0, import(server.url).status)
    local records
    for _, hypha in ipairs(cluster:ask("n1", "hyphae")) do records = hypha.septum == "a" and hypha.offset or records end
    assert.is_true(records >= 5, records)
  end)

  it("copies streams with their consumer groups, including pending and deleted entries", function()
    start_node()
    call(there, "EVAL", "for i = 1, 2100 do redis.call('XADD', 'long', i .. '-1', 'n', i) end return 0", 0)
    tell(there, [[
      XGROUP CREATE long all 0; XREADGROUP GROUP all ada COUNT 1100 STREAMS long >; XACK long all 5-1
      XADD s 1-1 a 1; XADD s 9-1 a 2 a 3; XADD s 10-1 b 3; XADD s 10-2 b 4; XADD s 11-0 b 5; XADD s 12-0 b 6
      XGROUP CREATE s g 0; XGROUP CREATE s late $; XGROUP CREATECONSUMER s g idle
      XREADGROUP GROUP g ada COUNT 5 STREAMS s >; XCLAIM s g bob 0 9-1; XTRIM s MINID 2; XDEL s 10-1 11-0 12-0
      XGROUP CREATE new g $ MKSTREAM; XADD emptied MAXLEN 0 5-5 a 1; EXPIRE s 3600
    ]])
    local done <const> = import(server.url)
    assert.equal(0, done.status, done.err)
    assert_same(there, here, 0)
  end)

  it("reports unsupported data, imports the rest, and exits with status 1", function()
    start_node()
    tell(there, "SET fine 1; SELECT 3; SET far 1; SELECT 0")
    call(there, "SET", "huge", ("x"):rep((8 << 20) + 1))
    call(there, "RPUSH", "half", "a", ("x"):rep((8 << 20) + 1))
    call(there, "SET", "", "no name")
    local done <const>, named <const> = import(server.url, "--json"), {}
    for i, item in ipairs(json.decode(done.out).not_taken) do named[i] = item.key or item.what end
    table.sort(named)
    assert.same({ 1, { "", "database 3", "half", "huge" } }, { done.status, named })
    assert.matches("skipped key 'huge' in database 0: the value exceeds the limit of 8 MiB", done.err, 1, true)
    assert.same({ "fine" }, call(here, "KEYS", "*"))
  end)

  it("does not change a septum that has keys, except with --replace", function()
    start_node()
    tell(there, "RPUSH jobs a b; SELECT 1; SET one 1; SELECT 0")
    tell(here, "SET mine 1; RPUSH jobs old")
    local done <const> = import(server.url)
    assert.same({ 2, 2 }, { done.status, call(here, "DBSIZE") })
    assert.matches("--replace", done.err, 1, true)
    assert.equal(0, import(server.url .. "/0", "--replace").status)
    assert_same(there, here, 0)
    assert.same({}, content(here, 1))
    assert.matches("pulse septum create own", import(server.url .. "/1", "--into", "own").err)
    assert.equal(0, cluster:pulse("n1", "septum", "create", "own", "--hyphae", "1", "--types", "yes").status)
    assert.equal(0, import(server.url .. "/1", "--into", "own").status)
    assert.equal("1", cluster:pulse("n1", "get", "own", "one").out)
    assert.matches("not a Redis server", import("redis://127.0.0.1:" .. cluster.nodes.n1.port, "--replace").err)
  end)

  it("authenticates over TLS with a password file, and needs only the documented permissions", function()
    start_node()
    local tls <const>, port <const> = cluster.folder, clusters.free_ports(1)[1]
    helper.run_program {
      "openssl", "req", "-x509", "-newkey", "ed25519", "-nodes", "-subj", "/CN=redis", "-addext",
      "subjectAltName=IP:127.0.0.1", "-keyout", tls .. "/node.key", "-out", tls .. "/node.pem",
    }
    call(there, "CONFIG", "SET", "tls-cert-file", tls .. "/node.pem", "tls-key-file", tls .. "/node.key",
      "tls-auth-clients", "no", "tls-port", port)
    tell(there, [[
      ACL SETUSER mover on >secret ~* &* +@read +@connection +info +subscribe; HSET cart tea 1; XADD s 1-1 a 1
    ]])
    local url <const> = "rediss://mover@127.0.0.1:" .. port
    local function with(password, ...)
      return import(url, "--password-file", helper.write(tls .. "/password", password), ...)
    end
    assert.matches("certificate.*%-%-ca", with "secret\n".err)
    assert.matches("use rediss://", import("redis://127.0.0.1:" .. port).err)
    assert.matches("WRONGPASS", with("guess\n", "--ca", tls .. "/node.pem").err)
    local done <const> = with("secret\n", "--ca", tls .. "/node.pem")
    assert.same({ 0, "2 keys read\n" }, { done.status, done.err })
    assert_same(there, here, 0)
    local refused <const> = import("redis://mover:secret/7@127.0.0.1:" .. server.port).err
    assert.same({ true, false }, { refused:find "password%-file" ~= nil, refused:find "secret" ~= nil })
  end)

  it("--follow copies changes that send no keyspace notification: flushes, swaps and consumer groups", function()
    start_node()
    tell(there, "SET a 1; XADD s 1-1 a 1; XADD s 2-1 a 2; XGROUP CREATE s g 0; SELECT 1; SET b 2; SELECT 0")
    following = follow(cluster.nodes.n1, server.url)
    for _, commands in ipairs {
      "XREADGROUP GROUP g ada STREAMS s >", "XACK s g 1-1", "XCLAIM s g bob 0 2-1", "SWAPDB 0 1", "FLUSHDB",
      "SET c 1; MOVE c 2",
    } do
      tell(there, commands)
      helper.wait_until(commands, 30, function() return pcall(assert_same, there, here, 0, 1, 2) end)
    end
    assert.equal(0, finish(following), following.err)
  end)

  it("reports that the source still receives writes, and retains imported keys if the source dies", function()
    start_node()
    local writer <const> = connect(server.port)
    local writing <const> = task.start(function()
      while writer:call("INCR", "count") do task.sleep "1ms" end
    end)
    local done <const> = import(server.url)
    writing:cancel()
    writer:close()
    assert.equal(1, done.status, done.err)
    assert.matches("still receiving writes", done.out)
    tell(here, "FLUSHALL")
    following = follow(cluster.nodes.n1, server.url)
    server:kill()
    assert.same({ 2, 1 }, { task.deadline(60, following.wait_end, following), call(here, "DBSIZE") })
  end)

  it("detects a changed key even if Redis replies before pulse's call that sends the request has returned", function()
    start_node()
    local settings <const> = { host = "127.0.0.1", port = tonumber(server.port), tls = false, timeout = 5 }
    local source <close> = sources.open(settings)
    local heard <close> = assert(changes.open(source, settings))
    local send <const> = heard.client.send
    function heard.client.send(...)
      local sent <const> = send(...)
      call(there, "PING") -- After two round trips, the reply on the other connection has been read.
      call(there, "PING")
      return sent
    end
    call(there, "SET", "k", 1)
    assert.same({ k = true }, heard:take_changed_keys().keys)
  end)

  it("--follow ends with identical data although the source is being written and a primary fails", function()
    cluster = start_nodes { "n1", "n2", "n3" }
    local writer <const>, count, is_switched = connect(server.port), 0, false
    call(there, "EVAL", "for i = 1, 3000 do redis.call('SET', 'k' .. i, i) end return 0", 0)
    local writing <const> = task.start(function()
      while not is_switched do
        count = count + 1
        tell(writer, ([[
          RPUSH log N; INCR count; HSET h:M fN N; ZADD z N m:M; SADD s:M N; RENAME kN moved:M; SET brief:N 1 PX 1
          XADD events * n N; DEL s:7; SET kind:M 1; DEL kind:M; LPUSH kind:M N; EXPIRE h:M 3600
        ]]):gsub("%f[%w]([kf]?)N%f[%W]", "%1" .. count):gsub(":M", ":" .. count % 10))
        task.sleep(count < 2000 and "5ms" or "250ms") -- There are only 3,000 keys to rename.
      end
    end)
    finally(function()
      writing:cancel()
      writer:close()
    end)
    assert.equal(0, cluster:pulse("n1", "septum", "create", "a", "--hyphae", "1", "--types", "yes").status)
    local primary <const> = helper.wait_until("a primary", 20, function()
      for _, hypha in ipairs(cluster:ask("n1", "hyphae") or {}) do
        if hypha.septum == "a" and #hypha.in_sync > 1 then return hypha.primary end
      end
    end)
    local other <const> = cluster.nodes[primary == "n1" and "n2" or "n1"]
    here = connect(other.port)
    following = follow(other, server.url)
    cluster:stop(primary, "sigkill")
    local killed_at <const> = count
    helper.wait_until("later writes", 60, function()
      assert.is_nil(following.status, following.err)
      return (tonumber((here:call("GET", "count"))) or 0) > killed_at + 20
    end)
    is_switched = true
    writing:join()
    assert.equal(0, finish(following), following.err .. following.out)
    assert_same(there, here, 0)
  end)
end)
