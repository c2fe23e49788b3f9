-- Tests DUMP and RESTORE by exchanging payloads with Valkey in both directions.

local codec <const> = assert(require("mycorrizal.modules.native").load "rdb")
local rdb = require "spec.support.rdb"
local servers = require "spec.support.redis"

local function payload(body, version)
  local bytes <const> = body .. ("<I2"):pack(version or 11)
  return bytes .. ("<i8"):pack(codec.crc(0, bytes))
end

describe("DUMP and RESTORE", function()
  local server, cluster, theirs, ours
  lazy_setup(function()
    server = servers.start_valkey("--sanitize-dump-payload", "yes")
    cluster = rdb.start_nodes({ "n1" }, 'septum = "kind=cache types=yes size=256MiB eviction=lfu"')
    theirs, ours = rdb.connect(server.port), rdb.connect(cluster.nodes.n1.port)
  end)
  lazy_teardown(function()
    theirs:close()
    ours:close()
    cluster:close()
    server:stop()
  end)
  before_each(function()
    theirs "FLUSHDB"
    ours "FLUSHDB"
  end)

  local function move_all(from, to)
    rdb.fill(from)
    for _, key in ipairs(from("KEYS", "*")) do
      to("RPUSH", key, "replaced")
      assert.same("OK",
        to:try("RESTORE", key, math.max(from("PEXPIRETIME", key), 0), from("DUMP", key), "REPLACE", "ABSTTL"), key)
    end
    rdb.assert_same(from, to)
  end

  it("accept Valkey's DUMP payload of every type", function() move_all(theirs, ours) end)

  it("produce payloads of every type that Valkey can restore", function()
    move_all(ours, theirs)
    assert.same(ours("XREVRANGE", "long stream", "+", "-"), theirs("XREVRANGE", "long stream", "+", "-"))
    assert.equal(2, theirs("PFCOUNT", "hll"))
  end)

  it("treat options and invalid payloads as Valkey does", function()
    local good <const> = payload "\0\1v"
    for i, words in ipairs {
      { 0, good }, { 0, good }, { -1, good }, { -1, good, "REPLACE" }, { "x", good, "REPLACE" }, { 0, good, "WHAT" },
      { 0, good, "IDLETIME", -1 }, { 0, good, "FREQ", 256 }, { 0, good, "FREQ", 1, "IDLETIME", 1 }, { 0, good, "FREQ" },
      { 0, "", "REPLACE" }, { 0, good:sub(1, -2) .. "?", "REPLACE" }, { 0, payload("\0\1w", 99), "REPLACE" },
      { 0, payload "\0\50w", "REPLACE" }, { 0, payload "\2\2\1a\1a", "REPLACE" }, { 0, payload "\1\0", "REPLACE" },
      { 0, payload("\5\1\1a" .. ("<d"):pack(0 / 0)), "REPLACE" },
      { 5, good, "REPLACE", "ABSTTL" }, { 5, good, "ABSTTL" }, { 600000, good }, { 0, good, "REPLACE" },
    } do
      local function outcome(client)
        return { client:try("RESTORE", "k", table.unpack(words)), client("GET", "k"), client("PTTL", "k") > 0 }
      end
      assert.same(outcome(theirs), outcome(ours), "case " .. i)
    end
    assert.is_false(ours("DUMP", "missing"))
    assert.matches("type 99 of RDB version 11", ours:try("RESTORE", "other", 0, payload "\99").err)
  end)

  it("do not crash on a stream payload with any one byte corrupted, and keep the old value on rejection", function()
    rdb.fill(theirs)
    local body <const> = theirs("DUMP", "stream"):sub(1, -11)
    for at = 1, #body do
      local changed <const> = body:sub(1, at - 1) .. string.char(body:byte(at) ~ 1 << at % 8) .. body:sub(at + 1)
      local replies <const> = assert(ours.connection:pipeline {
        { "SET", "k", "old" }, { "RESTORE", "k", 0, payload(changed), "REPLACE" }, { "TYPE", "k" }, { "DUMP", "k" },
      })
      assert.equal(replies[2] == "OK" and "stream" or "string", replies[3])
    end
  end)

  it("apply the IDLETIME and FREQ options", function()
    ours("RESTORE", "idle", 0, payload "\0\1v", "IDLETIME", 5000)
    assert.near(5030, ours("OBJECT", "IDLETIME", "idle"), 30)
    ours("RESTORE", "hot", 0, payload "\2\1\1v", "FREQ", 100)
    assert.near(100, ours("OBJECT", "FREQ", "hot"), 1)
  end)

  it("wake a client that is blocked on the restored key, even from a script", function()
    local blocked <close> = require("spec.support.resp").connect("127.0.0.1:" .. cluster.nodes.n1.port)
    blocked:send "BLPOP to 0\r\n"
    ours("RPUSH", "from", "a")
    ours("EVAL", "return redis.call('RESTORE', 'to', 0, redis.call('DUMP', 'from'))", 0)
    assert.equal('*["to" "a"]', blocked:read())
  end)
end)
