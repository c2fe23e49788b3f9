-- Compares edits of strings, bitmaps and HyperLogLogs with a real Redis. A string of 2 KiB or more is stored in pages
-- of 1,005 bytes, so the sizes and offsets are close to these boundaries.

local helper <const> = require "spec.support.helper"
local redis <const> = require "spec.support.redis"
local resp <const> = require "spec.support.resp"

local EDGES <const> = { 0, 1005, 2010, 2048, 3015, 4096, 8192, 12060 }
local RUN_ALL <const> = [[
  local replies = {}
  for i, command in ipairs(cjson.decode(ARGV[1])) do replies[i] = redis.pcall(unpack(command)) end
  return replies]]

local function pick(list) return list[math.random(#list)] end
local function key() return pick { "a", "b", "c" } end
local function offset() return math.max(0, pick(EDGES) + math.random(-9, 9)) end
local function bit_offset() return offset() * 8 + math.random(0, 7) end
local function field() return pick { "u1", "u8", "i13", "u63", "i64" } end

local function text(size)
  local bytes <const> = {}
  for i = 1, size do bytes[i] = string.char(math.random(97, 122)) end
  return table.concat(bytes)
end

local function part() return text(pick { 0, 1, 2, 17, 17, 1005, 2500 }) end

local FORMS <const> = {
  function() return { "append", key(), part() } end,
  function() return { "setrange", key(), offset(), part() } end,
  function() return { "setrange", key(), offset(), text(3) } end,
  function() return { "setbit", key(), bit_offset(), math.random(0, 1) } end,
  function()
    return { "bitfield", key(), "set", "u8", bit_offset(), 65, "overflow", pick { "wrap", "sat", "fail" },
      "incrby", pick { "u4", "i13", "u31" }, bit_offset(), math.random(-99, 99), "get", "u16", bit_offset() }
  end,
  function() return { "bitfield", key(), "set", field(), bit_offset(), 1 } end,
  function() return { "getrange", key(), offset(), pick { -1, offset() } } end,
  function() return { "getbit", key(), bit_offset() } end,
  function() return { "bitcount", key(), bit_offset(), bit_offset(), "bit" } end,
  function() return { "bitpos", key(), math.random(0, 1), offset() } end,
  function() return { pick { "get", "strlen", "bitcount", "type", "incr", "llen", "persist" }, key() } end,
  function()
    return pick {
      { "set", key(), text(offset()) }, { "set", key(), text(offset()), "get" }, { "getdel", key() },
      { "getset", key(), text(offset()) }, { "getex", key(), "exat", 4000000000 }, { "expireat", key(), 4000000001 },
      { "expiretime", key() }, { "mget", "a", "b", "c" }, { "rename", key(), key() }, { "copy", "a", "b", "replace" },
      { "bitop", pick { "and", "or", "xor" }, key(), key(), key() }, { "bitop", "not", key(), key() },
      { "lcs", key(), "short", "len" }, { "sort", "names", "by", "nosort", "get", "*" }, { "incrbyfloat", key(), 1 },
    }
  end,
}

local function random_commands(count)
  local commands <const> = {}
  for i = 1, count do
    commands[i] = pick(FORMS)()
    for j, word in ipairs(commands[i]) do commands[i][j] = tostring(word) end
  end
  return commands
end

--- Sends the commands as one pipeline. Errors are reduced to their code.
local function replies_to(client, commands)
  local sent <const>, replies <const> = {}, {}
  for i, command in ipairs(commands) do sent[i] = resp.command(command) end
  client:send(table.concat(sent))
  for i = 1, #commands do
    replies[i] = client:read():gsub("%-ERR [%a ]*%l", "-ERR"):gsub("%-WRONGTYPE [%a ]*%l", "-WRONGTYPE")
  end
  return replies
end

describe("the redis module's strings", function()
  local folder, node, real, ours, theirs

  local function start()
    local config <const> = 'return { modules = { { "redis", listen = "127.0.0.1:0" } } }'
    os.remove(folder .. "/api-1.log")
    node = helper.start_node(folder, "--config", helper.write(folder .. "/config.lua", config))
    ours = resp.connect(helper.wait_until("the module to listen", 20, function()
      local file <close> = assert(io.open(folder .. "/api-1.log"))
      return file:read("a"):match "listening on redis://(%S+)"
    end))
  end

  local function compare(commands)
    local expected <const>, actual <const> = replies_to(theirs, commands), replies_to(ours, commands)
    for i, command in ipairs(commands) do
      if expected[i] ~= actual[i] then
        error(("%s\nexpected %q\ngot %q"):format(table.concat(command, " "):sub(1, 200), expected[i]:sub(1, 300),
          actual[i]:sub(1, 300)))
      end
    end
  end

  setup(function()
    folder, real = helper.new_folder(), redis.start()
    theirs = resp.connect("127.0.0.1:" .. real.port)
    start()
  end)

  teardown(function()
    ours:close()
    theirs:close()
    real:stop()
    helper.stop_node(node)
    helper.remove(folder)
  end)

  before_each(function()
    compare { { "flushall" }, { "set", "short", "hello" }, { "rpush", "names", "a", "b", "c" } }
  end)

  it("match Redis under random edits in pipelines", function()
    for _ = 1, 200 do compare(random_commands(pick { 1, 3, 20 })) end
    compare { { "mget", "a", "b", "c" } }
  end)

  it("match Redis in INCRBYFLOAT on a number with hundreds of digits", function()
    compare { { "incrbyfloat", "a", "1e256" }, { "incrbyfloat", "a", "1" } }
  end)

  it("match Redis under random edits in transactions", function()
    for _ = 1, 100 do
      local commands <const> = random_commands(12)
      table.insert(commands, 1, { "multi" })
      table.insert(commands, { "exec" })
      compare(commands)
    end
    compare { { "mget", "a", "b", "c" } }
  end)

  it("match Redis under random edits in scripts", function()
    local json <const> = require "mycorrizal.json"
    for _ = 1, 100 do compare { { "eval", RUN_ALL, "0", json.encode(random_commands(12)) } } end
    compare { { "mget", "a", "b", "c" } }
  end)

  it("keep their edits and TTL over a restart", function()
    compare { { "set", "a", text(5000), "exat", "4000000000" }, { "append", "a", "x" } }
    compare { { "setbit", "a", "49999", "1" } }
    ours:close()
    helper.stop_node(node)
    start()
    compare { { "get", "a" }, { "expiretime", "a" }, { "setrange", "a", "1004", "xyz" }, { "get", "a" } }
  end)

  it("support BITCOUNT with a start but no end", function() -- The installed Redis may be too old to compare with.
    ours:ask("set", "a", "foobar")
    for first, count in pairs { [0] = ":26", [1] = ":22", [-1] = ":4", [-99] = ":26", [6] = ":0" } do
      assert.equal(count, ours:ask("bitcount", "a", first))
    end
  end)

  it("are compared in full by SET IFEQ after an APPEND", function()
    local value <const> = text(5000)
    ours:ask("set", "a", value)
    ours:ask("append", "a", "!")
    assert.equal("$-1", ours:ask("set", "a", "new", "ifeq", ""))
    assert.equal("+OK", ours:ask("set", "a", "new", "ifeq", value .. "!"))
  end)

  it("cannot grow beyond 8 MiB through APPEND or BITFIELD", function()
    ours:ask("set", "a", text(5000))
    assert.equal(":8388608", ours:ask("setrange", "a", 8388607, "x"))
    assert.equal(":8388608", ours:ask("setrange", "a", 7, "x"))
    assert.matches("^%-ERR string exceeds", ours:ask("append", "a", "x"))
    assert.matches("^%-ERR string exceeds", ours:ask("bitfield", "a", "set", "u8", 0, 1, "set", "u8", "#8388608", 1))
    assert.equal(":8388608", ours:ask("strlen", "a"))
  end)

  it("hold the same HyperLogLog registers as in Redis, in the sparse and the dense encoding", function()
    for round = 1, 30 do
      local commands <const> = {}
      for i = 1, 100 do
        commands[i] = { "pfadd", "h" }
        for j = 1, pick { 1, 1, 1, 5, round % 5 == 0 and 40 or 2 } do commands[i][j + 2] = text(3) end
      end
      table.insert(commands, { "pfcount", "h" })
      compare(commands)
      -- Redis caches the count in the value. PFADD on the node must invalidate that cache when it changes a register.
      if round % 4 == 0 then ours:ask("set", "h", theirs:ask("get", "h"):sub(2, -2)) end
      theirs:ask("set", "back", ours:ask("get", "h"):sub(2, -2))
      assert.equal(theirs:ask("pfcount", "h"), theirs:ask("pfcount", "back"))
    end
    compare { { "getrange", "h", "16", "-1" }, { "pfmerge", "m", "h" }, { "pfcount", "m" } }
  end)

  it("are rejected by PFADD with INVALIDOBJ if they contain a truncated sparse HyperLogLog", function()
    for _, runs in ipairs { "", "\x00", "\x7f" } do
      compare { { "set", "h", "HYLL\1" .. ("\0"):rep(11) .. runs } }
      assert.matches("^%-INVALIDOBJ", ours:ask("pfadd", "h", "a"))
    end
  end)
end)
