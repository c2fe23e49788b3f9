-- Commands, transactions and scripts whose writes need more than one log record: above 8 MiB or 65,536 keys.

local helper <const> = require "spec.support.helper"
local resp <const> = require "spec.support.resp"

local MIB <const> = 1024 * 1024

describe("an atomic Redis write that is too large for one replication log record", function()
  local folder, node, client

  local function start()
    local config <const> = 'return { modules = { { "redis", listen = "127.0.0.1:0", databases = "db" } } }'
    os.remove(folder .. "/api-1.log")
    node = helper.start_program(helper.build .. "/bin/mycorrizal", folder, "--script-time", "60s",
      "--lease", "10s", "--timeout", "100s", "--config", helper.write(folder .. "/config.lua", config))
    local address <const> = helper.wait_until("the module to listen", 20, function()
      local file <close> = assert(io.open(folder .. "/api-1.log"))
      return file:read("a"):match "listening on rediss?://(%S+)"
    end)
    client = resp.connect(address)
  end

  local function stop()
    client:close()
    assert.equal(0, helper.stop_node(node))
  end

  before_each(function()
    folder = helper.new_folder()
    start()
  end)

  after_each(function()
    stop()
    helper.remove(folder)
  end)

  it("can store a SUNIONSTORE result above 8 MiB, which survives a restart", function()
    local padding <const> = ("x"):rep(MIB // 16)
    for i = 1, 200 do assert.equal(":1", client:ask("sadd", "set" .. i % 2, i .. padding)) end
    assert.equal(":200", client:ask("sunionstore", "union", "set0", "set1"))
    stop()
    start()
    assert.equal(":200", client:ask("scard", "union"))
    for _, i in ipairs { 1, 100, 200 } do assert.equal(":1", client:ask("sismember", "union", i .. padding)) end
  end)

  it("can set or delete 200,000 keys in one script", function()
    local each <const> = [[
      for first = 0, 199999, 500 do
        local words = {}
        for i = first, first + 499 do
          words[#words + 1] = "key:" .. i
          words[#words + 1] = ARGV[2]
        end
        redis.call(ARGV[1], unpack(words))
      end
      return 1]]
    local function run(...) -- Retries the read, which can time out on a busy machine.
      client:send(resp.command { "eval", each, "0", ... })
      return helper.wait_until("the script's reply", 120, function()
        local ok <const>, reply <const> = pcall(client.read, client)
        assert(ok or reply:find "no reply", reply)
        return ok and reply
      end)
    end
    assert.equal(":1", run("mset", "value"))
    assert.equal(":200000", client:ask "dbsize")
    assert.equal(":1", run "del")
    assert.equal(":0", client:ask "dbsize")
  end)
end)
