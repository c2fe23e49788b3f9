-- Tests blocking commands, pub/sub and client-side caching against a real Redis. An element must not be popped twice or
-- for a disconnected client, a subscriber that never reads must not fill the memory, and subscribing requires
-- authentication.

local door <const> = require "spec.support.redis_nodes"
local helper <const> = require "spec.support.helper"
local redis <const> = require "spec.support.redis"
local resp <const> = require "spec.support.resp"
local task <const> = require "mycorrizal.task"

local function read_talks()
  local talks = {}
  for line in io.lines "spec/support/redis_talks.txt" do
    if line:find "^## " then
      talks[#talks + 1] = { title = line:sub(4) }
    elseif line:find "^%l" then
      table.insert(talks[#talks], line)
    end
  end
  return talks
end

local function transcript(address, protocol, talk)
  local clients, lines = {}, {}
  for _, name in ipairs { "a", "b", "c", "other" } do
    clients[name] = resp.connect(address)
    clients[name]:ask("hello", name == "other" and 2 or protocol)
  end
  clients.other:ask "flushall"
  for _, line in ipairs(talk) do
    local words <const> = resp.words(line)
    local client <const> = clients[words[1]]
    if words[1] == "blocked" then
      door.until_blocked(clients.other, tonumber(words[2]))
    elseif words[2] == "hello3" then
      client:ask("hello", 3)
    elseif words[2] == ">" then
      client:send(resp.command { table.unpack(words, 3) })
    else
      local reply <const> = words[2] == "<" and client:read() or client:ask(table.unpack(words, 2))
      lines[#lines + 1] = ("%-30s %s"):format(line, reply:gsub("^%-(%u+).*", "-%1"))
    end
  end
  for _, client in pairs(clients) do
    client:ask "reset" -- unsubscribes before the next cases begin
    client:close()
  end
  return lines
end

describe("Redis clients that block, subscribe or cache", function()
  local folder, node, address, real

  setup(function()
    folder = helper.new_folder()
    node, address = door.start(folder, 'unread = "1MiB"')
    real = redis.start()
  end)

  teardown(function()
    if real then real:stop() end
    helper.stop_node(node)
    helper.remove(folder)
  end)

  for _, talk in ipairs(read_talks()) do
    it("receive the same replies as from Redis: " .. talk.title, function()
      for protocol = 2, 3 do
        local theirs <const> = transcript("127.0.0.1:" .. real.port, protocol, talk)
        local ours <const> = transcript(address, protocol, talk)
        for i = 1, #theirs do assert.equal(theirs[i], ours[i]) end
      end
    end)
  end

  it("get each list element exactly once from BLPOP, and a disconnected client gets none", function()
    local client <close> = resp.connect(address)
    local gone <const> = resp.connect(address)
    gone:send(resp.command { "blpop", "work", "0" })
    door.until_blocked(client, 1)
    gone:close()
    door.until_blocked(client, 0)
    local taken, workers = {}, {}
    for i = 1, 10 do
      workers[i] = task.start(function()
        local worker <close> = resp.connect(address)
        for _ = 1, 30 do table.insert(taken, tonumber(worker:ask("blpop", "work", 0):match '"(%d+)"')) end
      end)
    end
    for i = 1, 300, 3 do client:ask("rpush", "work", i, i + 1, i + 2) end
    for _, worker in ipairs(workers) do worker:join() end
    table.sort(taken)
    for i = 1, 300 do assert.equal(i, taken[i]) end
  end)

  it("can be unblocked with CLIENT UNBLOCK, with a timeout or an error", function()
    local client <close> = resp.connect(address)
    local waiting <close> = resp.connect(address)
    local id <const> = waiting:ask("client", "id"):sub(2)
    for how, reply in pairs { timeout = "^%*%-1", error = "^%-UNBLOCKED" } do
      waiting:send(resp.command { "blpop", "never", "0" })
      door.until_blocked(client, 1)
      assert.equal(":1", client:ask("client", "unblock", id, how))
      assert.matches(reply, waiting:read())
    end
    assert.equal(":0", client:ask("client", "unblock", id))
  end)

  it("receive an invalidation on their REDIRECT connection when pulse writes a tracked key", function()
    local client <close> = resp.connect(address)
    local ear <close> = resp.connect(address)
    local id <const> = ear:ask("client", "id"):sub(2)
    ear:ask("subscribe", "__redis__:invalidate")
    assert.equal("+OK", client:ask("client", "tracking", "on", "redirect", id))
    client:ask("get", "price")
    assert.equal(0, helper.pulse(node, { "put", "redis0", "price", "7" }).status)
    assert.equal('*["message" "__redis__:invalidate" *["price"]]', ear:read())
  end)

  it("are disconnected if they do not read their messages, without affecting others", function()
    local client <close> = resp.connect(address)
    local deaf <close> = resp.connect(address)
    local message <const> = ("m"):rep(256 * 1024)
    deaf:ask("subscribe", "loud")
    local sent = 0
    repeat sent = sent + 1 until client:ask("publish", "loud", message) == ":0" or sent == 2000
    assert.is_true(sent < 2000)
    assert.matches("client_output_buffer_limit_disconnections:1", client:ask("info", "stats"))
  end)

  it("can pipeline a write and an MGET of 3,000 keys", function()
    local client <close> = resp.connect(address)
    local words = { "mget" }
    for i = 1, 3000 do words[i + 1] = "absent" .. i end
    client:send(resp.command { "del", "absent" } .. resp.command(words))
    assert.equal(":0", client:read())
    assert.equal("*[" .. ("$-1 "):rep(2999) .. "$-1]", client:read())
  end)

  it("see an empty database after the septum that stores the database is deleted", function()
    local client <close> = resp.connect(address)
    client:ask("select", 9)
    assert.equal("+OK", client:ask("set", "k", 1))
    assert.equal(0, helper.pulse(node, { "septum", "delete", "redis9", "--yes" }).status)
    helper.wait_until("a new one", 20, function() return client:ask("get", "k") == "$-1" end)
  end)
end)

describe("pub/sub channels of the redis module", function()
  it("require permissions once users exist", function()
    local folder <const> = helper.new_folder()
    local node <const>, address = door.start(folder)
    finally(function()
      helper.stop_node(node)
      helper.remove(folder)
    end)
    local stranger <close> = resp.connect(address)
    stranger:ask("subscribe", "news")
    assert.equal(0, helper.pulse(node, { "role", "set", "keys", "--", "mycel:*:redis0" }).status)
    local made <const> = helper.pulse(node, { "user", "set", "ada", "--role", "keys" })
    assert.is_true(stranger:is_over())
    local ada <close> = resp.connect(address)
    assert.equal("+OK", ada:ask("auth", "ada", made.out:match "ada:(%S+)"))
    assert.matches("^%-NOPERM.*cytoplasm:read:_redis", ada:ask("subscribe", "news"))
    assert.matches("^%-NOPERM.*cytoplasm:write:_redis", ada:ask("publish", "news", "x"))

    -- BCAST invalidations reveal no keys of a database that the user may not read.
    ada:ask("hello", 3)
    assert.equal("+OK", ada:ask("client", "tracking", "on", "bcast"))
    local secret <const> = helper.pulse(node, { "user", "set", "bob", "--role", "reader,writer" }).out:match "bob:(%S+)"
    local bob <close> = resp.connect(address)
    for _, line in ipairs { "auth bob " .. secret, "select 1", "set a 1", "set b 1", "select 0", "set visible 1" } do
      assert.equal("+OK", bob:ask(table.unpack(resp.words(line))))
    end
    assert.equal('>["invalidate" *["visible"]]', ada:read())

    -- A connection pool sends more concurrent AUTH commands than the node's queue of password checks holds.
    local pool <const> = {}
    for i = 1, 40 do pool[i] = resp.connect(address) end
    for i, client in ipairs(pool) do client:send(resp.command { "auth", "bob", i % 10 == 0 and "wrong" or secret }) end
    for i, client in ipairs(pool) do
      assert.matches(i % 10 == 0 and "^%-WRONGPASS" or "^%+OK", client:read())
      client:close()
    end
  end)
end)
