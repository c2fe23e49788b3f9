-- The Redis data of a release fixture: every value type in a small and a large form, TTLs and a function library.
-- `create` writes what ends up in snapshots. `edit` changes those values and adds more, which stay in journal records.

local resp <const> = require "spec.support.resp"

local M <const> = {}

local LARGE <const> = 1500 -- elements: enough for more than one level of inner nodes
local YEAR_2100_MS <const> = 4102444800000
local LITERAL_BYTES_MAX <const> = 300 -- longer replies are stored as a digest
local PREFIXES <const> = { "old:", "edited:", "new:" }

local LIBRARY <const> = [[#!lua name=shop
redis.register_function { function_name = "size", flags = { "no-writes" },
  callback = function(keys) return redis.call("hlen", keys[1]) end }]]

local function ask(client, ...)
  local reply <const> = client:ask(...)
  assert(not reply:find "^%-", ("%s: %s"):format(..., reply))
  return reply
end

-- Runs one command for each line. "@" in a line stands for the key prefix.
local function run(client, prefix, lines)
  for line in lines:gsub("@", prefix):gmatch "%S[^\n]*" do ask(client, table.unpack(resp.words(line))) end
end

-- Adds LARGE elements in batches of 100. `element` returns the arguments for one element.
local function fill(client, command, key, element)
  for first = 1, LARGE, 100 do
    local words = {}
    for i = first, first + 99 do
      for _, word in ipairs { element(i) } do words[#words + 1] = word end
    end
    ask(client, command, key, table.unpack(words))
  end
end

local function create_values(client, prefix)
  run(client, prefix, ([[
    hset @hash name Ada age 36 empty "" "\x00\xff" binary
    rpush @list a "" 7 a "\x00\xff"
    sadd @set red green "" "\x00\xff"
    sadd @integers 3 -1 70000 9223372036854775807
    zadd @zset -inf low 0 zero 0 tie 1.5 half inf high
    xadd @stream 1-1 a 1 b 2
    xadd @stream 1-2 c 3
    xadd @stream-empty maxlen 0 5-5 a 1
    geoadd @geo 13.361389 38.115556 Palermo 15.087269 37.502669 Catania
    pfadd @hll a b c
    setbit @bitmap 7 1
    setbit @bitmap-large 200000 1
    bitfield @bitmap-large set u16 800 4660
    append @string one
    append @string two
    setrange @string-large 40000 end
    incrby @counter 41
    set @expiring value pxat %d
    pexpireat @hash %d]]):format(YEAR_2100_MS, YEAR_2100_MS + 1))
  ask(client, "hset", prefix .. "hash-wide", "short", "v", "long", ("v"):rep(5000), ("f"):rep(2000), "long field")
  ask(client, "rpush", prefix .. "list-wide", "short", ("v"):rep(5000), "short")
  fill(client, "hset", prefix .. "hash-large", function(i) return "field:" .. i, ("v"):rep(i % 40) end)
  fill(client, "rpush", prefix .. "list-large", function(i) return ("e"):rep(i % 40) .. i end)
  fill(client, "sadd", prefix .. "set-large", function(i) return "member-of-a-large-set:" .. i end)
  fill(client, "zadd", prefix .. "zset-large", function(i) return i % 500 / 4, "player:" .. i end)
  fill(client, "pfadd", prefix .. "hll-large", function(i) return "a" .. i, "b" .. i, "c" .. i end)
  ask(client, "eval", "for i = 1, 350 do redis.call('xadd', KEYS[1], i .. '-1', 'n', i, 'kind', 'reading') end", 1,
    prefix .. "stream-large")
  run(client, prefix, [[
    xgroup create @stream-large billing 0
    xgroup create @stream-large audit $
    xgroup createconsumer @stream-large audit unused
    xreadgroup group billing ada count 20 streams @stream-large >
    xreadgroup group billing bob count 130 streams @stream-large >
    xack @stream-large billing 1-1 2-1 30-1
    xdel @stream-large 5-1 200-1
    xclaim @stream-large billing bob 0 7-1]])
end

local function edit_values(client, prefix)
  run(client, prefix, ([[
    hincrby @hash age 1
    hdel @hash empty
    persist @hash
    hset @hash-large field:700 changed field:new added
    hdel @hash-large field:1 field:900
    pexpireat @hash-large %d
    lpush @list first
    lset @list-large 700 changed
    linsert @list-large before changed inserted
    lrem @list-large 1 800
    ltrim @list-large 50 -50
    rpop @list-large 3
    smove @set @integers red
    srem @set-large member-of-a-large-set:9
    zincrby @zset 2 zero
    zadd @zset-large 1000 player:3
    zremrangebyscore @zset-large 10 30
    zpopmin @zset-large 2
    xadd @stream-large 400-1 other fields
    xtrim @stream-large minid 4
    xdel @stream-large 8-1 300-1
    xack @stream-large billing 9-1
    xreadgroup group billing eve count 5 streams @stream-large >
    xgroup setid @stream-large audit 100-1
    pfadd @hll d
    pfadd @hll-large x y z
    setbit @bitmap-large 9 1
    append @string three
    append @string-large more
    setrange @string-large 100 middle
    incr @counter
    copy @zset-large @zset-copy
    rename @list-wide @list-renamed
    del @geo]]):format(YEAR_2100_MS + 2))
end

--- Writes the values that the fixture holds in snapshots.
---@param client spec.resp
function M.create(client)
  create_values(client, "old:")
  create_values(client, "edited:")
  ask(client, "function", "load", LIBRARY)
end

--- Writes the edits and values that the fixture holds in journal records.
---@param client spec.resp
function M.edit(client)
  edit_values(client, "edited:")
  create_values(client, "new:")
  edit_values(client, "new:")
  ask(client, "function", "load", "#!lua name=later\nredis.register_function('answer', function() return 42 end)")
end

-- Returns a short reply in printable form, and a long one as its size and FNV-1a hash.
local function digest(reply)
  if #reply <= LITERAL_BYTES_MAX then
    return (reply:gsub("[^ -~]", function(byte) return ("\\x%02x"):format(byte:byte()) end))
  end
  local hash = 0xcbf29ce484222325
  for i = 1, #reply do hash = (hash ~ reply:byte(i)) * 0x100000001b3 end
  return ("%d bytes, hash %016x"):format(#reply, hash)
end

-- The order of hash fields, set members and keys is unspecified, so it must not be part of the fixture.
local function sorted(reply, pattern)
  local items = {}
  for item in reply:gmatch(pattern) do items[#items + 1] = item end
  table.sort(items)
  return items
end

-- Each reader returns the whole value first, then the results of lookups that use its indexes.
local readers <const> = {}

function readers.string(client, key)
  return { ask(client, "get", key), key:find "hll" and ask(client, "pfcount", key) or ask(client, "bitcount", key) }
end

function readers.hash(client, key)
  return {
    table.concat(sorted(ask(client, "hgetall", key), '".-" ".-"'), " "), ask(client, "hlen", key),
    ask(client, "hmget", key, "age", "field:1", "field:700"),
  }
end

function readers.list(client, key)
  return { ask(client, "lrange", key, 0, -1), ask(client, "llen", key), ask(client, "lindex", key, 651) }
end

function readers.set(client, key)
  return {
    table.concat(sorted(ask(client, "smembers", key), '".-"'), " "), ask(client, "scard", key),
    ask(client, "smismember", key, "red", 70000, "member-of-a-large-set:9", "member-of-a-large-set:1400"),
  }
end

function readers.zset(client, key)
  return {
    ask(client, "zrange", key, 0, -1, "withscores"), ask(client, "zcount", key, 0, 50),
    ask(client, "zmscore", key, "zero", "player:3"), ask(client, "zrank", key, "player:1400"),
  }
end

function readers.stream(client, key)
  local info <const>, groups <const> = ask(client, "xinfo", "stream", key), ask(client, "xinfo", "groups", key)
  local found = { ask(client, "xrange", key, "-", "+"), groups }
  for _, field in ipairs { "length", "last%-generated%-id", "max%-deleted%-entry%-id", "entries%-added" } do
    found[#found + 1] = assert(info:match(('"%s" %%S+'):format(field)), field)
  end
  for group in groups:gmatch '"name" "(.-)"' do
    -- The first number of a pending entry is its idle time, which depends on the clock.
    found[#found + 1] = ask(client, "xpending", key, group, "-", "+", 1000):gsub(":%d+ (:%d+)", "%1")
  end
  return found
end

--- Returns every key with its type, expiry time and contents, in the shape of expected.json.
---@param client spec.resp
---@return table<string, string[]>
function M.read(client)
  local found = { functions = { ask(client, "fcall_ro", "size", 1, "old:hash"), ask(client, "fcall", "answer", 0) } }
  for _, prefix in ipairs(PREFIXES) do
    for key in ask(client, "keys", prefix .. "*"):gmatch '"(.-)"' do
      local type <const> = ask(client, "type", key):sub(2)
      found[key] = { type, ask(client, "pexpiretime", key) }
      for _, reply in ipairs(readers[type](client, key)) do table.insert(found[key], digest(reply)) end
    end
  end
  return found
end

return M
