-- Catches: a client that gets the reply of another one whose commands went to the primary with its own; one that is
-- left out, or served twice, when these were too much for one go; and writes of many clients that cost a record each.

local door <const> = require "spec.support.redis_door"
local helper <const> = require "spec.support.helper"
local resp <const> = require "spec.support.resp"

describe("what several clients of Redis say at once", function()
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

  -- The node stands still meanwhile, so all is there in one turn of its loop.
  local function say_at_once(lines_of, after)
    node.process:kill "sigstop"
    helper.wait_until("the node to stand still", 10, function()
      local stat <close> = assert(io.open(("/proc/%d/stat"):format(node.process.pid)))
      return stat:read("a"):find "%) T "
    end)
    for i, client in ipairs(clients) do
      local commands <const> = {}
      for at, line in ipairs(lines_of(i)) do commands[at] = resp.command(resp.words(line)) end
      client:send(table.concat(commands))
    end
    if after then after() end
    node.process:kill "sigcont"
  end

  it("is one record, and each has its own replies, in its version of the protocol", function()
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

  it("is done once where the replies are too much for one go, and though one has left", function()
    clients[1]:ask("set", "large", ("x"):rep(300000))
    say_at_once(function(i) return { "incr n" .. i, "get large", "incr n" .. i } end,
      function() table.remove(clients):close() end)
    for i, client in ipairs(clients) do
      assert.same({ ":1", 300002, ":2" }, { client:read(), #client:read(), client:read() })
      assert.equal('"2"', client:ask("get", "n" .. i))
    end
  end)
end)
