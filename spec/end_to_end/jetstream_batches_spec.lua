-- Compares JetStream's counters and batches on three nodes with nats-server, and then kills a primary under load.

local Client <const> = require "spec.nats.requests"
local clusters <const> = require "spec.support.cluster"
local helper <const> = require "spec.support.helper"
local json <const> = require "mycorrizal.json"

local UNAVAILABLE <const> = 10008

-- Error descriptions are not compared.
local function outcome(msg)
  if msg.data == "" then return { status = msg.headers } end
  local response <const> = assert(json.decode(msg.data))
  return response.error and { error = response.error.err_code } or response.config and {} or response
end

describe("JetStream", function()
  local cluster, server, reference, ports
  local clients <const>, turn = {}, 0

  local function connect(port)
    return helper.wait_until("a NATS server", 60, function()
      local is_connected <const>, client <const> = pcall(Client.connect, "127.0.0.1:" .. port)
      return is_connected and client
    end)
  end

  before_each(function()
    ports = clusters.free_ports(4)
    cluster = clusters.new({ "a", "b", "c" }, { expect = 3 })
    server = helper.spawn {
      "build/nats-server/bin/nats-server", "-js", "-a", "127.0.0.1", "-p", tostring(ports[4]), "-sd", cluster.folder,
    }
    for i, name in ipairs(cluster.names) do
      local config <const> = helper.write(("%s/%s.lua"):format(cluster.folder, name),
        ('return { modules = { { "nats", listen = "127.0.0.1:%d" } } }'):format(ports[i]))
      cluster:spawn(name, { args = { "--config", config, "--lease", "3s", "--timeout", "15s" } })
    end
    for i, name in ipairs(cluster.names) do
      cluster:wait_ready(name)
      clients[i] = connect(ports[i])
    end
    reference = connect(ports[4])
  end)

  after_each(function()
    for _, client in ipairs { reference, table.unpack(clients) } do client:close() end
    server:kill "sigkill"
    server:wait_end()
    cluster:close()
  end)

  local function both(what, fn)
    turn = turn % #clients + 1
    local expected <const> = fn(reference)
    assert.same(expected, fn(clients[turn]), json.encode(what):sub(1, 400))
    return expected
  end

  local function send(subject, data, ...)
    local headers <const> = { ... }
    return both({ subject, data, ... }, function(client) return outcome(client:request(subject, data, headers)) end)
  end

  local function configure(verb, name, config)
    config.name, config.subjects, config.allow_direct = name, { name:gsub("^KV_", "$KV.") .. ".>" }, true
    local response <const> = send(("$JS.API.STREAM.%s.%s"):format(verb, name), config)
    for _, client in ipairs(clients) do client:api("STREAM.INFO." .. name) end
    return response.error
  end

  local function create(name, config) assert.is_nil(configure("CREATE", name, config)) end

  local function last(client, subject)
    return client:request(("$JS.API.DIRECT.GET.%s.%s"):format(subject:match "^%w+", subject))
  end

  it("counts as nats-server does", function()
    for _, config in ipairs { { discard = "new" }, { allow_msg_ttl = true }, { retention = "interest" } } do
      config.allow_msg_counter = true
      assert.equal(10052, configure("CREATE", "invalid", config))
    end
    create("plain", {})
    create("sums", { allow_msg_counter = true, max_msgs_per_subject = 1 })
    assert.equal(10052, configure("UPDATE", "plain", { allow_msg_counter = true }))
    assert.equal(10052, configure("UPDATE", "sums", {}))
    local huge <const> = ("9"):rep(60)
    for step in ("-0 +5 007 -12 -1 -999 1001 H -1 -H -H -H 1 H x 1.5 + --1 0x10 1_0"):gsub("H", huge):gmatch "%S+" do
      send("sums.a", "", "Nats-Incr: " .. step)
    end
    send("plain.a", "", "Nats-Incr: 1")
    send("sums.a", "")
    send("sums.a", "data", "Nats-Incr: 1")
    for _, header in ipairs { "Msg-Id: 1", "Msg-Id: 1", "Expected-Stream: sums", "Expected-Last-Sequence: 1" } do
      send("sums.b", "", "Nats-Incr: 2", "Nats-" .. header)
    end
    both("stored", function(client)
      local msg <const> = last(client, "sums.a")
      return { msg.data, msg.headers:match "Nats%-Incr: %S+" }
    end)
    send("$JS.API.STREAM.PURGE.sums", "")
    assert.equal("3", send("sums.a", "", "Nats-Incr: 3").val)
    local overflow <const> = clients[1]:publish("sums.a", "", { "Nats-Incr: " .. ("9"):rep(256) })
    assert.matches("256 digits", overflow.error.description)
    assert.equal(0, cluster:pulse("a", "pub", "sums.a", "7 apples").status)
    assert.equal(10172, clients[2]:publish("sums.a", "", { "Nats-Incr: 1" }).error.err_code)
  end)

  it("republishes the total of a counter, and gives subscribers the increment", function()
    create("mapped", {
      allow_msg_counter = true, subject_transform = { src = "mapped.*", dest = "mapped.all" },
      republish = { src = ">", dest = "copy.>" },
    })
    both("copies", function(client)
      local listener <close> = Client.connect(client.talk.address)
      local found <const> = {}
      listener:subscribe "copy.>"
      listener:subscribe "mapped.>"
      for i = 1, 2 do client:publish("mapped." .. i, "", { "Nats-Incr: 4" }) end
      for _ = 1, 4 do
        local msg <const> = listener:receive()
        found[msg.subject .. msg.data] = true
      end
      return found
    end)
  end)

  -- Creates a stream on all nodes, and returns the index of its primary.
  local function replicate(name, config)
    config.subjects, config.num_replicas, config.allow_direct = { name .. ".>" }, 3, true
    config.duplicate_window = 3600 * 1000000000
    assert.is_nil(clients[1]:api("STREAM.CREATE." .. name, config).error)
    for _, client in ipairs(clients) do client:api("STREAM.INFO." .. name) end
    return helper.wait_until("three replicas", 90, function()
      local placed <const> = clients[1]:api("STREAM.INFO." .. name).cluster or {}
      local peers <const> = placed.replicas or {}
      return #peers == 2 and peers[1].current and peers[2].current and ("abc"):find(placed.leader)
    end)
  end

  it("counts exactly through all nodes while the primary is killed", function()
    local COUNT <const>, seen <const> = 100, {}
    local primary <const> = replicate("bank", { allow_msg_counter = true })
    local function transfer(client, id)
      return client:command("bank.hits", "", { "Nats-Incr: 1", "Nats-Msg-Id: " .. id })
    end
    local function start(client, group)
      local commands <const> = {}
      for i = 1, COUNT do commands[i] = transfer(client, group * COUNT + i) end
      client.talk:send(table.concat(commands))
    end
    local function finish(client)
      local is_complete = true
      for _ = 1, COUNT do
        local ack <const> = outcome(client:receive())
        if ack.error == UNAVAILABLE then
          is_complete = false
        elseif not ack.duplicate then
          assert.is_nil(seen[assert(ack.val, ack.error)])
          seen[ack.val] = true
        end
      end
      return is_complete
    end
    for i, client in ipairs(clients) do start(client, i) end
    for _, client in ipairs(clients) do finish(client) end
    for i, client in ipairs(clients) do start(client, 3 + i) end
    clients[primary]:receive()
    cluster:stop(cluster.names[primary], "sigkill")
    table.remove(clients, primary):close()
    for _, client in ipairs(clients) do finish(client) end
    for group = 1, 6 do
      helper.wait_until("the repeated increments", 120, function()
        start(clients[1], group)
        return finish(clients[1])
      end)
    end
    assert.equal('{"val":"600"}', last(clients[2], "bank.hits").data)
    assert.not_matches("stack traceback", cluster:log "a" .. cluster:log "b" .. cluster:log "c")
  end)
end)
