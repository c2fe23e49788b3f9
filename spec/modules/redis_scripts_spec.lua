-- Tests Redis scripts and functions. Their replies and errors must equal those of Redis. An aborted script must not
-- block the event loop, hold memory or leave writes behind. A script must not affect the next script, or let a
-- read-only user write.

local helper <const> = require "spec.support.helper"
local redis <const> = require "spec.support.redis"
local resp <const> = require "spec.support.resp"
local uv <const> = require "luv"

local COMMANDS <const> = "spec/support/redis_scripts.txt"

-- A script that applies the `string` functions to seeded random patterns, and returns a hash of the results.
local PATTERNS <const> = [=[
local seed, said = tonumber(ARGV[1]), {}
local function any(list, most)
  local parts = {}
  for i = 0, most do
    seed = seed * 16807 % 2147483647
    parts[i] = i == 0 and seed % (most + 1) or i <= parts[0] and list[seed % #list + 1] or nil
  end
  return table.concat(parts)
end
local signs = { "a", "b", ".", "%a", "%D", "%z", "[ab]", "[^a]", "[%d-]", "[]a-c]", "*", "+", "-", "?", "(", ")",
  "(.-)", "(a*)", "()", "^", "$", "%1", "%b()", "%f[%w]", "%", "[", "%(" }
local function note(...) said[#said + 1] = cmsgpack.pack(...) end
for _ = 1, 150 do
  local text, pattern = any({ "a", "a", "b", "1", "(", ")", " ", "\0", "-" }, 9), any(signs, 5)
  note(pcall(string.find, text, pattern, seed % 7 - 3))
  note(pcall(string.match, text, pattern))
  note(pcall(string.gsub, text, pattern, "<%0%1%%>", seed % 4))
  note(pcall(string.gsub, text, pattern, { a = 1, b = false }))
  note(pcall(function() for a, b in text:gmatch(pattern) do note(a, b) end end))
end
return redis.sha1hex(table.concat(said))
]=]

-- A script that decodes corrupted JSON strings, and returns the values and the errors.
local JSON_TEXTS <const> = [=[
local seed, results = tonumber(ARGV[1]), {}
local function random(count)
  seed = seed * 16807 % 2147483647
  return seed % count
end
local pieces = { "{", "}", "[", "]", ",", ":", '"', "\\", "\\u", "\\ud83d", "\\ude00", "0", "0x", "-", "+", ".", "e",
  "inf", "nan", "null", "tru", " ", "\n", "\0", "\255", "" }
for i = 1, 300 do
  local text = '[-2.5e3,{"a":["x\\u00e9\\ud83d\\ude00\\n",true,{}]},false,null,10]'
  for _ = 0, random(2) do
    local at = random(#text + 1)
    text = text:sub(1, at) .. pieces[random(#pieces) + 1] .. text:sub(at + 1 + random(2))
  end
  local is_valid, value = pcall(cjson.decode, text)
  results[i] = is_valid and select(2, pcall(cjson.encode, value)) or value
end
return results
]=]

local function transcript(address, protocol)
  local client <close> = resp.connect(address)
  local lines = {}
  client:ask("hello", protocol)
  for line in io.lines(COMMANDS) do
    lines[#lines + 1] = ("%s → %s"):format(line, client:ask(table.unpack(resp.words(line))))
  end
  for seed = protocol * 10, protocol * 10 + 9 do lines[#lines + 1] = client:ask("eval", PATTERNS, 0, seed) end
  for seed = protocol * 10, protocol * 10 + 9 do lines[#lines + 1] = client:ask("eval", JSON_TEXTS, 0, seed) end
  return lines
end

local function start(folder, ...)
  local config <const> = 'return { modules = { { "redis", listen = "127.0.0.1:0", timeout = "9s" } } }'
  local node <const> = helper.start_node(folder, "--config", helper.write(folder .. "/config.lua", config), ...)
  return node, helper.wait_until("the module to listen", 20, function()
    local file <close> = assert(io.open(folder .. "/api-1.log"))
    return file:read("a"):match "listening on redis://(%S+)"
  end)
end

describe("Redis scripts", function()
  local folder, node, address

  setup(function()
    folder = helper.new_folder()
    node, address = start(folder, "--lease", "10s", "--script-time", "30s", "--script-memory", "16MiB")
  end)

  teardown(function()
    helper.stop_node(node)
    helper.remove(folder)
  end)

  it("reply exactly as in Redis, and FUNCTION DUMP payloads can be exchanged with Redis", function()
    local real <const> = redis.start()
    finally(function() real:stop() end)
    local differences = {}
    for protocol = 2, 3 do
      local theirs <const> = transcript("127.0.0.1:" .. real.port, protocol)
      local ours <const> = transcript(address, protocol)
      for i = 1, #theirs do
        theirs[i] = theirs[i]:gsub("Lua redis lib command", "Command") -- These errors have Valkey's wording.
          :gsub("Unknown Redis command", "Unknown command"):gsub("calling Redis command", "calling command")
          :gsub("(→ %-ERR.*)redis%.register_function", "%1server.register_function")
        if theirs[i] ~= ours[i] then differences[#differences + 1] = theirs[i] .. "\nours: " .. ours[i] end
      end
    end
    assert.equal("", table.concat(differences, "\n"))

    local there <close> = resp.connect("127.0.0.1:" .. real.port)
    local here <close> = resp.connect(address)
    local function move(from, to) return to:ask("function", "restore", from:ask("function", "dump"):sub(2, -2)) end
    local long <const> = ("much the same, "):rep(40) -- long enough for Redis to compress it
    there:ask("function", "load", "#!lua name=l\nredis.register_function('f', function() return '" .. long .. "' end)")
    assert.equal("+OK", move(there, here))
    assert.equal("-ERR Library l already exists", move(there, here))
    there:ask("function", "flush")
    assert.equal("+OK", move(here, there))
    for _, client in ipairs { here, there } do assert.equal('"' .. long .. '"', client:ask("fcall", "f", 0)) end
  end)

  it("are aborted and rolled back at the time limit, even inside pcall, coroutines or pattern matching", function()
    local own <const> = helper.new_folder()
    local strict <const>, at = start(own, "--lease", "10s", "--script-time", "50ms")
    finally(function()
      helper.stop_node(strict)
      helper.remove(own)
    end)
    local client <close> = resp.connect(at)
    local listener <close> = resp.connect(at)
    listener:ask("subscribe", "news")
    client:ask("rpush", "list", "a")
    for _, endless in ipairs {
      "while true do pcall(function() while true do end end) end",
      "while true do xpcall(function() while true do end end, function() while true do end end) end",
      "while true do coroutine.resume(coroutine.create(function() while true do end end)) end",
      "return ('a'):rep(5000):find('.-.-.-.-.-b')",
      "while true do redis.call('keys', '*') end",
    } do
      local script <const> = "redis.call('rpush', 'list', 'b'); redis.call('publish', 'news', 'no'); " .. endless
      assert.matches("^%-ERR the script took more than 50 ms", client:ask("eval", script, 0), endless)
    end
    assert.matches("took more than", client:ask("function", "load", "#!lua name=endless\nwhile true do end"))
    assert.equal('*["a"]', client:ask("lrange", "list", 0, -1))
    client:ask("eval", "redis.call('publish', 'news', 'yes')", 0)
    assert.equal('*["message" "news" "yes"]', listener:read())
  end)

  it("that outlast the node's leadership lease fail with the time limit error, and are not retried", function()
    local own <const> = helper.new_folder()
    local hasty <const>, at = start(own, "--lease", "200ms", "--script-time", "220ms")
    finally(function()
      helper.stop_node(hasty)
      helper.remove(own)
    end)
    local client <close> = resp.connect(at)
    assert.matches("^%-ERR the script took more", client:ask("eval", "redis.call('del', 'k') while true do end", 0))
  end)

  it("are aborted if they use too much memory", function()
    local client <close> = resp.connect(address)
    for _, greedy in ipairs {
      "local s = ('x'):rep(1e6); pcall(function() while true do s = s .. s end end); return 1",
      "return ('x'):rep(2^40)",
      "local s = ('x'):rep(1e6); while true do redis.call('set', 'large', s) end",
      "local t = { ('x'):rep(1e6) }; for _ = 1, 40 do t = { t, t } end; return t",
      "local t = { ('x'):rep(1e6) }; for _ = 1, 15 do t = { t, t } end; return #cmsgpack.pack(t)",
    } do
      local script <const> = "redis.call('set', 'm', 1); " .. greedy
      assert.matches("^%-OOM the script used more", client:ask("eval", script, 0), greedy)
    end
    assert.equal(":0", client:ask("exists", "m", "large"))
  end)

  it("get an error if they try to escape the sandbox or exceed Lua's limits", function()
    local client <close> = resp.connect(address)
    for script, error in pairs {
      ["return loadstring(string.dump(function() end))()"] = "attempt to call a nil value",
      ["local f = string.dump(function() end); return assert(load(function() "
        .. "local all = f; f = nil; return all end))"] = "binary chunk",
      ["\27Lua"] = "Error compiling script",
      ["return unpack({}, -2^31, 2^31 - 1)"] = "too many results",
      ["return ('a'):rep(9999):find(('a?'):rep(9999))"] = "pattern too complex",
      ["return cmsgpack.unpack(('\\145'):rep(1e5))"] = "nested too deeply",
      ["return struct.unpack('bc0', '\\255ab')"] = "data string too short",
      ["local function f() return 1 + f() end; return f()"] = "stack overflow",
      ["local function f() return (('a'):gsub('a', f)) end; return f()"] = "C stack overflow",
      ["getmetatable('').__index = {}"] = "readonly table",
      ["table.insert(redis, 1)"] = "readonly table",
      ["return redis.call('doubt')"] = "Unknown command",
    } do
      assert.matches("^%-ERR.*" .. error, client:ask("eval", script, 0), script)
    end
  end)

  it("leave no state behind for the next script", function()
    local client <close> = resp.connect(address)
    local script <const> = "local said = { cjson.encode(1 / 3), type(redis.call('get', 'none')) }; redis.setresp(3); "
      .. "cjson.encode_number_precision(2); local set = setfenv; set(0, {}); set(1, {}); return said"
    for _ = 1, 2 do assert.equal('*["0.33333333333333" "boolean"]', client:ask("eval", script, 0)) end
  end)

  it("get nil from BLPOP on an empty list instead of blocking", function()
    local client <close> = resp.connect(address)
    assert.equal("$-1", client:ask("eval", "return redis.call('blpop', 'empty', 0)", 0))
  end)

  it("can write and delete thousands of keys in one call", function()
    local client <close> = resp.connect(address)
    client:ask("select", 2)
    assert.equal("$-1", client:ask("eval", "for i = 1, 3000 do redis.call('set', 'k' .. i, i) end", 0))
    assert.equal(":3000", client:ask "dbsize")
    assert.equal(":3000", client:ask("eval", "return redis.call('del', unpack(redis.call('keys', '*')))", 0))
  end)

  it("run once each and in order when 200 different scripts are pipelined", function()
    local client <close> = resp.connect(address)
    local sent = {}
    for i = 1, 200 do sent[i] = resp.command { "eval", "return redis.call('incr', 'order') -- " .. i, "0" } end
    client:send(table.concat(sent))
    for i = 1, #sent do assert.equal(":" .. i, client:read()) end
  end)

  it("and other typical commands can be run with the hiredis client library", function()
    local program <const> = folder .. "/hiredis"
    local built <const> = helper.run_program { "cc", "-o", program, "spec/redis/hiredis.c", "-lhiredis" }
    assert.equal(0, built.status, built.err)
    local ran <const> = helper.run_program { program, address:match "%d+$" }
    assert.equal(0, ran.status, ran.err)
  end)

  it("are rejected with an explanation by a node that was built without Lua 5.1", function()
    local own <const> = helper.new_folder()
    assert.equal(0, helper.run_program({ "cp", helper.build .. "/lib/mycorrizal/redis.so", own }).status)
    assert(uv.os_setenv("MYCORRIZAL_MODULES", own))
    local is_started <const>, lacking, at = pcall(start, own)
    assert(uv.os_unsetenv "MYCORRIZAL_MODULES")
    assert(is_started, lacking)
    finally(function()
      helper.stop_node(lacking)
      helper.remove(own)
    end)
    local client <close> = resp.connect(at)
    assert.matches("^%-ERR node api%-1 cannot run scripts.*liblua5%.1%-0%-dev", client:ask("eval", "return 1", 0))
    assert.equal("+OK", client:ask("set", "k", "v"))
  end)

  it("can be run by a read-only user only through EVAL_RO, EVALSHA_RO and FCALL_RO", function()
    local own <const> = helper.new_folder()
    local secured <const>, at = start(own)
    finally(function()
      helper.stop_node(secured)
      helper.remove(own)
    end)
    local client <close> = resp.connect(at)
    client:ask("set", "k", "v")
    client:ask("function", "load", "#!lua name=l\nredis.register_function { function_name = 'f', "
      .. "flags = { 'no-writes' }, callback = function() return redis.call('get', 'k') end }")
    local secret <const> = helper.pulse(secured, { "user", "set", "alice", "--role", "reader" }).out:match "alice:(%S+)"
    helper.wait_until("alice to be known", 10, function() return client:ask("auth", "alice", secret) == "+OK" end)
    assert.equal('"v"', client:ask("eval_ro", "return redis.call('get', 'k')", 0))
    assert.equal('"v"', client:ask("evalsha_ro", client:ask("script", "load", "return 'v'"):sub(2, -2), 0))
    assert.equal('"v"', client:ask("fcall_ro", "f", 0))
    assert.matches("^%-ERR Write commands are not allowed", client:ask("eval_ro", "redis.call('del', 'k')", 0))
    for _, line in ipairs { "eval '' 0", "fcall f 0", "script flush", "function flush", "function delete l",
      "function load x", "function restore x" } do
      assert.matches("^%-NOPERM", client:ask(table.unpack(resp.words(line))), line)
    end
  end)
end)
