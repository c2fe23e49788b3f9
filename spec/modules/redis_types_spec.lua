-- Tests Redis streams and other types beyond the single commands of spec/modules/redis_spec.lua. Replies must equal
-- those of Redis, a consumer group must not lose or duplicate entries, an empty read must not write, and a stream must
-- survive a restart and a transfer by pulse.

local helper <const> = require "spec.support.helper"
local redis <const> = require "spec.support.redis"
local resp <const> = require "spec.support.resp"

local PIPELINE <const> = 20 -- commands per pipeline
local FILES <const> = { "streams", "combined", "bits", "places" } -- spec/support/redis_NAME.txt, one command per line

--- Reduces an error to its code, and removes details of Redis' memory layout.
local function comparable(reply)
  reply = reply:gsub('("radix%-tree%-%a+") :%d+', "%1")
  return (reply:gsub("^%-(%u+).*", "-%1"):gsub("([ %[])%-(%u+)[^%]]*", "%1-%2"))
end

local function transcript(address, protocol, commands)
  local client <close> = resp.connect(address)
  local lines = {}
  if protocol == 3 then client:ask("hello", 3) end
  for first = 1, #commands, PIPELINE do
    local sent <const>, last <const> = {}, math.min(first + PIPELINE - 1, #commands)
    for i = first, last do sent[#sent + 1] = resp.command(resp.words(commands[i])) end
    client:send(table.concat(sent))
    for i = first, last do
      lines[i] = ("%-30s %s"):format(commands[i], comparable(resp.round_ttl(commands[i], client:read())))
    end
  end
  return lines
end

--- Fills in random templates: # is a small number, ! the next stream ID, and @ a recent stream ID.
local function random_commands(forms, count)
  local commands, added = { "flushall", "xgroup create s g0 0 mkstream" }, 0
  local fill <const> = {
    ["#"] = function() return math.random(0, 2) end,
    ["@"] = function() return math.random(math.max(added - 40, 1), added + 1) end,
    ["!"] = function()
      added = added + 1
      return added
    end,
  }
  for _ = 1, count do
    commands[#commands + 1] = forms[math.random(#forms)]:gsub("[#@!]", function(sign) return fill[sign]() end)
  end
  return commands
end

describe("the redis module's data type commands", function()
  local folder, node, address, real

  local function start()
    local config <const> = 'return { modules = { { "redis", listen = "127.0.0.1:0" } } }'
    os.remove(folder .. "/api-1.log")
    node = helper.start_node(folder, "--config", helper.write(folder .. "/config.lua", config))
    address = helper.wait_until("the module to listen", 20, function()
      local file <close> = assert(io.open(folder .. "/api-1.log"))
      return file:read("a"):match "listening on redis://(%S+)"
    end)
  end

  local function compare(commands, protocol)
    local theirs <const> = transcript("127.0.0.1:" .. real.port, protocol, commands)
    local ours <const> = transcript(address, protocol, commands)
    for i = 1, #theirs do assert.equal(theirs[i], ours[i]) end
  end

  setup(function()
    folder, real = helper.new_folder(), redis.start()
    start()
  end)

  teardown(function()
    real:stop()
    helper.stop_node(node)
    helper.remove(folder)
  end)

  for _, name in ipairs(FILES) do
    it("reply as Redis does: " .. name, function()
      local commands <const> = {}
      for line in io.lines(("spec/support/redis_%s.txt"):format(name)) do commands[#commands + 1] = line end
      for protocol = 2, 3 do compare(commands, protocol) end
    end)
  end

  it("match Redis under random stream and consumer group operations", function()
    compare(random_commands({
      "xadd s ! field value", "xadd s ! a # b #", "xadd s maxlen 30# ! long " .. ("x"):rep(300), "xdel s @",
      "xreadgroup group g# c# count 1# streams s >", "xreadgroup group g# c# count 5 streams s @", "xack s g# @ @ @",
      "xclaim s g# c# 0 @ @ @ justid", "xclaim s g# c# 0 @ force", "xautoclaim s g# c# 0 @ count 3", "xpending s g#",
      "xgroup create s g# @", "xgroup setid s g# @", "xgroup destroy s g2", "xrevrange s @ - count 2", "xlen s",
    }, 2000), 2)
  end)

  it("search and pop lists from either end as Redis does", function()
    compare(random_commands({
      "rpush l # # # # # # # #", "lpush l # # #", "lrem l -# #", "lrem l 1# #", "lrem l -1# #", "lpos l # rank -1#",
      "lpos l # rank -2 count # maxlen 1#", "lpos l # rank 2 count # maxlen #", "linsert l after # #", "rpop l #",
      "lmove l l left right", "lmpop 1 l right count 2", "lrange l 0 -1",
    }, 1000), 2)
  end)

  it("accept any expiry time that fits into 63 bits", function()
    compare({
      "set far 1", "pexpireat far 9223372036854775807", "pexpiretime far", "get far", "pexpire far 9223372036854775807",
      "expireat far 9223372036854775", "pexpiretime far", "expireat far 9223372036854776",
      "expireat far -9223372036854776", "set far 2 pxat 9223372036854775807", "pexpiretime far", "rpush farther a",
      "pexpireat farther 9223372036854775807", "rpush farther b", "pexpiretime farther",
      "pexpireat far -9223372036854775808", "exists far",
    }, 2)
  end)

  it("leave the destination set of SMOVE unmodified if it already contains the member", function()
    compare({
      "sadd source a b", "copy source target", "watch target", "smove source target a", "multi", "scard target", "exec",
      "smembers source", "smove source source b", "smembers source",
    }, 2)
  end)

  it("do not expire a key in the middle of a script", function()
    local client <close> = resp.connect(address)
    local script <const> = [[
      redis.call("del", "n", "h")
      redis.call("set", "n", 5, "px", 1)
      redis.call("hset", "h", "a", 1)
      redis.call("pexpire", "h", 1)
      local stop = os.clock() + ARGV[1]
      while os.clock() < stop do end
      return { redis.call("incr", "n"), redis.call("hset", "h", "b", 2), redis.call("persist", "h") }]]
    for _, seconds in ipairs { "0.003", "0.05" } do
      assert.equal("*[:6 :1 :1]", client:ask("eval", script, 0, seconds))
      assert.equal(":2", client:ask("hlen", "h"))
    end
    client:ask("set", "n", 5, "px", 500)
    assert.equal(":6", client:ask("eval", [[
      redis.call("set", "n", 5, "keepttl")
      local stop = os.clock() + 0.6
      while os.clock() < stop do end
      return redis.call("incr", "n")]], 0))
  end)

  it("omit the scores with ZSCAN NOSCORES", function() -- The installed Redis may be too old to compare with.
    local client <close> = resp.connect(address)
    client:ask("del", "board")
    client:ask("zadd", "board", 1, "a", 2, "b")
    assert.equal('*["0" *["a" "b"]]', client:ask("zscan", "board", 0, "noscores"))
  end)

  it("read the last entry with XREAD +", function() -- The installed Redis may be too old to compare with.
    local client <close> = resp.connect(address)
    assert.equal("*-1", client:ask("xread", "streams", "latest", "+"))
    for id = 1, 3 do client:ask("xadd", "latest", id, "n", id) end
    assert.equal('*[*["latest" *[*["3-0" *["n" "3"]]]]]', client:ask("xread", "count", 5, "streams", "latest", "+"))
    client:ask("xdel", "latest", 3)
    assert.equal("*-1", client:ask("xread", "streams", "latest", "+"))
    client:ask("xgroup", "create", "latest", "g", 0)
    assert.matches("^%-ERR The %+ ID", client:ask("xreadgroup", "group", "g", "c", "streams", "latest", "+"))
    client:ask("xtrim", "latest", "maxlen", 0)
    local reader <close> = resp.connect(address)
    reader:send(resp.command(resp.words "xread block 0 streams latest +"))
    client:ask("xadd", "latest", 4, "n", 4)
    assert.equal('*[*["latest" *[*["4-0" *["n" "4"]]]]]', reader:read())
  end)

  it("return distinct, uniformly distributed members from SPOP", function()
    local client <close> = resp.connect(address)
    local members <const>, popped, sum = {}, {}, 0
    for i = 1, 4000 do members[i] = i end
    client:ask("sadd", "urn", table.unpack(members))
    -- These counts make SPOP select members by position, singly, and in one pass over the set.
    for _, count in ipairs { 200, 1, 1799 } do
      for member in client:ask("spop", "urn", count):gmatch "%d+" do
        assert.is_nil(popped[member])
        popped[member], sum = true, sum + tonumber(member)
      end
    end
    assert.equal(":2000", client:ask("scard", "urn"))
    assert.near(2000, sum / 2000, 200) -- The tolerance is 11 standard deviations.
  end)

  it("exchange HyperLogLogs with Redis in both directions", function()
    local ours <close>, theirs = resp.connect(address), resp.connect("127.0.0.1:" .. real.port)
    finally(function() theirs:close() end)
    for _, count in ipairs { 10, 1000, 20000 } do -- sparse, nearly dense, dense
      local elements <const>, key <const> = {}, "counted " .. count
      for i = 1, count do elements[i] = ("element %d"):format(math.random(1 << 40)) end
      theirs:ask("pfadd", key, table.unpack(elements, 1, count // 2))
      ours:ask("set", key, theirs:ask("get", key):sub(2, -2))
      for _, client in ipairs { ours, theirs } do client:ask("pfadd", key, table.unpack(elements, count // 2)) end
      assert.equal(theirs:ask("pfcount", key), ours:ask("pfcount", key))
      theirs:ask("set", "back", ours:ask("get", key):sub(2, -2))
      assert.equal(theirs:ask("pfcount", key), theirs:ask("pfcount", "back"))
    end
  end)

  it("find every location within a radius, also at the poles and across the date line", function()
    local client <close> = resp.connect(address)
    local function point() return math.random() * 360 - 180, math.sin(math.random() * 7) * 85 end
    for i = 1, 300 do
      local east, north = point()
      client:ask("geoadd", "world", east, north, i)
    end
    for _ = 1, 100 do
      local radius <const>, east <const>, north <const> = 20000 ^ math.random(), point()
      client:ask("georadius", "world", east, north, 30000, "km", "storedist", "distances")
      assert.equal(client:ask("zrange", "distances", 0, radius, "byscore"),
        client:ask("georadius", "world", east, north, radius, "km", "asc"))
    end
    assert.equal(":300", client:ask("zcard", "distances"))
  end)

  it("format scores as Redis 7.2 and later do", function() -- The installed Redis may be too old to compare with.
    local client <close> = resp.connect(address)
    for given, shown in pairs {
      ["0.1"] = "0.1", ["-1e-6"] = "-0.000001", ["1.5e-7"] = "1.5e-7", ["1e17"] = "100000000000000000",
      ["1e22"] = "1e+22", ["12345678901234567e4"] = "123456789012345670000", ["5e-324"] = "5e-324",
    } do
      client:ask("zadd", "scores", given, "a")
      assert.equal(('"%s"'):format(shown), client:ask("zscore", "scores", "a"))
    end
  end)

  it("report a key's idle time if the septum tracks accesses", function()
    local client <close> = resp.connect(address)
    assert.equal(0, helper.pulse(node, { "septum", "create", "redis9", "--hyphae", "1", "--idle", "1h" }).status)
    client:ask("set", "used", 1)
    assert.matches("^%-ERR key access times are not tracked", client:ask("object", "idletime", "used"))
    client:ask("select", 9)
    assert.equal("$-1", client:ask("object", "idletime", "used"))
    client:ask("set", "used", 1)
    helper.wait_until("a second", 20, function() return client:ask("object", "idletime", "used"):match "^:[1-9]" end)
    local before <const> = client:ask("object", "freq", "used")
    assert.equal(before, client:ask("object", "freq", "used"))
    for _ = 1, 300 do client:ask("get", "used") end -- The counter increases with a probability of about 1 in 10.
    assert.is_true(tonumber(client:ask("object", "freq", "used"):sub(2)) > tonumber(before:sub(2)))
    helper.wait_until("two seconds", 20, function() return client:ask("object", "idletime", "used"):match "^:[2-9]" end)
    client:ask("setnx", "used", 2) -- A rejected conditional write also counts as an access.
    assert.matches("^:[01]$", client:ask("object", "idletime", "used"))
  end)

  it("trim a stream with MAXLEN ~ in batches of 100 entries, and by no more than LIMIT", function()
    local client <close> = resp.connect(address)
    for i = 1, 450 do client:ask("xadd", "rough", "maxlen", "~", 255, "*", "n", i) end
    assert.equal(":350", client:ask("xlen", "rough"))
    assert.equal(":0", client:ask("xtrim", "rough", "maxlen", "~", 1, "limit", 99))
    assert.equal(":100", client:ask("xtrim", "rough", "maxlen", "~", 1, "limit", 150))
    assert.equal(":200", client:ask("xtrim", "rough", "maxlen", "~", 1))
  end)

  it("create the consumer when XREADGROUP first finds no entries, and write nothing on later empty reads", function()
    local client <close> = resp.connect(address)
    client:ask("xgroup", "create", "calm", "g", "$", "mkstream")
    assert.equal("*-1", client:ask("xreadgroup", "group", "g", "ann", "streams", "calm", ">"))
    assert.matches('^%*%[%*%["name" "ann" "pending" :0 "idle" :%d+ "inactive" :%-1%]%]$',
      client:ask("xinfo", "consumers", "calm", "g"))
    client:ask("watch", "calm")
    assert.equal("*-1", client:ask("xreadgroup", "group", "g", "ann", "streams", "calm", ">"))
    assert.equal('*[*["calm" *[]]]', client:ask("xreadgroup", "group", "g", "ann", "streams", "calm", "0"))
    client:ask("multi")
    assert.equal("*[]", client:ask("exec"))
  end)

  it("report how often and how long ago a stream entry was delivered", function()
    local client <close> = resp.connect(address)
    client:ask("xgroup", "create", "jobs", "g", "$", "mkstream")
    client:ask("xadd", "jobs", "1-0", "n", 1)
    client:ask("xreadgroup", "group", "g", "ann", "streams", "jobs", ">")
    client:ask("xreadgroup", "group", "g", "ann", "streams", "jobs", "0")
    client:ask("xclaim", "jobs", "g", "bob", 0, "1-0", "idle", 7000000)
    assert.matches('^%*%[%*%["1%-0" "bob" :70%d%d%d%d%d :3%]%]$', client:ask("xpending", "jobs", "g", "-", "+", 9))
    client:ask("xclaim", "jobs", "g", "ann", 0, "1-0", "time", 5, "retrycount", 9)
    assert.matches('"pending" *[*["1-0" "ann" :5 :9]]', client:ask("xinfo", "stream", "jobs", "full"), 1, true)
  end)

  it("preserve a stream and its groups across a restart, and through pulse scan and load", function()
    local function full(database)
      local client <close> = resp.connect(address)
      client:ask("select", database)
      return client:ask("xinfo", "stream", "kept", "full", "count", 0)
    end
    transcript(address, 2, { "select 2", "set made 1", "select 1", "xadd kept 1-1 a 1 b " .. ("x"):rep(200),
      "xadd kept 18446744073709551615-7 c 3", "xgroup create kept g 0", "xreadgroup group g ann streams kept >" })
    local before <const> = full(1)
    assert.matches('"pel-count" :2', before, 1, true)
    helper.stop_node(node)
    start()
    assert.equal(before, full(1))
    local got <const> = helper.pulse(node, { "get", "redis1", "kept" }).out
    assert.matches('{"fields":["c","3"],"id":"18446744073709551615-7"}', got, 1, true)
    local lines <const> = helper.pulse(node, { "scan", "redis1", "--json" }).out
    assert.equal(0, helper.pulse(node, { "load", "redis2", "-" }, lines).status)
    assert.equal(before, full(2))
  end)
end)
