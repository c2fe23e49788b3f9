-- Tests how the redis module batches the commands of concurrent clients. Each client must get its own replies, an
-- oversized batch must serve each client exactly once, and a batch's writes must share one log record. The fast path
-- for pipelined GETs must reply like the general path.

local door <const> = require "spec.support.redis_nodes"
local helper <const> = require "spec.support.helper"
local resp <const> = require "spec.support.resp"

describe("a batch of concurrent commands from several Redis clients", function()
  local folder, node, address, clients

  before_each(function()
    folder, clients = helper.new_folder(), {}
    node, address = door.start(folder, 'databases = "db"')
    for i = 1, 12 do
      clients[i] = resp.connect(address)
      assert.equal(":0", clients[i]:ask("del", "nothing"))
    end
  end)

  after_each(function()
    for _, client in ipairs(clients) do client:close() end
    assert.equal(0, helper.stop_node(node))
    helper.remove(folder)
  end)

  -- Sends each client's commands while the node is paused, so that all arrive in one event-loop iteration.
  local function say_at_once(lines_of, after)
    helper.pause(node.process)
    for i, client in ipairs(clients) do
      local commands <const> = {}
      for at, line in ipairs(lines_of(i)) do commands[at] = resp.command(resp.words(line)) end
      client:send(table.concat(commands))
    end
    if after then after() end
    node.process:kill "sigcont"
  end

  it("is written as one log record, and each client gets its replies in its own RESP version", function()
    for i = 2, #clients, 2 do clients[i]:ask("hello", 3) end
    say_at_once(function(i)
      return {
        ("set k%d '$%d\\x0d\\x0a*2'"):format(i, i), "incr k" .. i, ("hset h%d f %d"):format(i, i), "hgetall h" .. i,
        "mget absent k" .. i, "lpop absent 2",
      }
    end)
    for i, client in ipairs(clients) do
      local is_3 <const> = i % 2 == 0
      assert.same({
        "+OK", "-ERR value is not an integer or out of range", ":1", ('%s["f" "%d"]'):format(is_3 and "%" or "*", i),
        ('*[%s "$%d\r\n*2"]'):format(is_3 and "_" or "$-1", i), is_3 and "_" or "*-1",
      }, { client:read(), client:read(), client:read(), client:read(), client:read(), client:read() })
    end
    local function version(key)
      return assert(helper.pulse(node, { "get", "db", key, "--version" }).out:match "^%d+")
    end
    assert.equal(version "k1", version "k11")
    assert.equal(version "k2", version "k12")
  end)

  it("is applied once, even if the replies are very large and a client has disconnected", function()
    clients[1]:ask("set", "large", ("x"):rep(300000))
    say_at_once(function(i) return { "incr n" .. i, "get large", "incr n" .. i } end,
      function() table.remove(clients):close() end)
    for i, client in ipairs(clients) do
      assert.same({ ":1", 300002, ":2" }, { client:read(), #client:read(), client:read() })
      assert.equal('"2"', client:ask("get", "n" .. i))
    end
  end)
end)

describe("a pipeline of Redis GET commands", function()
  it("gets the same replies as single GETs, also for missing keys, wrong types, in MULTI and without AUTH", function()
    local folder <const> = helper.new_folder()
    local node <const>, address = door.start(folder)
    local client <close> = resp.connect(address)
    finally(function()
      helper.stop_node(node)
      helper.remove(folder)
    end)
    local long <const> = ("k"):rep(10000)
    client:ask("mset", "a", "1", "empty", "", long, "long", "large", ("x"):rep(300000))
    client:ask("rpush", "list", "x")
    local keys <const> = {}
    for i = 1, 100 do keys[i] = ({ "a", "absent", "empty" })[i % 3 + 1] end
    keys[7], keys[40], keys[41], keys[60], keys[90] = "list", long, "", "large", "large"
    local function compare()
      local commands <const>, alone <const>, together <const> = {}, {}, {}
      for i, key in ipairs(keys) do
        commands[i], alone[i] = resp.command { i % 2 == 0 and "GET" or "get", key }, client:ask("get", key)
      end
      client:send(table.concat(commands))
      for i = 1, #keys do together[i] = client:read() end
      assert.same(alone, together)
      return together
    end
    assert.same({ "$-1", '""', '"1"' }, table.move(compare(), 1, 3, 1, {}))
    client:ask("hello", 3)
    assert.equal("_", compare()[1])
    client:ask "multi"
    assert.equal("+QUEUED", compare()[1])
    client:ask "discard"
    assert.equal(0, helper.pulse(node, { "user", "set", "ada", "--role", "reader" }).status)
    helper.wait_until("strangers to be refused", 10, function() return client:ask("get", "a"):find "NOAUTH" end)
    assert.matches("NOAUTH", compare()[3])
  end)
end)
