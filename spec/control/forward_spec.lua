-- A remote daemon forwards records to the streams and septa of its cluster. Each record must arrive exactly once, even
-- if a response is lost or a node dies. An older value must not replace a newer value, data from an unauthorized daemon
-- must be rejected, and the backlog must be reported.

local clusters = require "spec.support.cluster"
local helper = require "spec.support.helper"
local json = require "mycorrizal.json"
local relays = require "scripts.support.tcp_relay"
local task = require "mycorrizal.task"

local NODES <const> = { "n1", "n2", "n3" }

describe("a remote daemon that forwards records to its cluster", function()
  local cluster, ports, wires, daemon, daemons, written

  local function start_node(i)
    -- Daemons must not learn an address that bypasses the test's TCP proxies (`wires`).
    local config = ('return { modules = { { "control", listen = "127.0.0.1:%d", advertise = "none" } } }')
      :format(ports[i])
    local file = helper.write(("%s/c%d.lua"):format(cluster.folder, i), config)
    cluster:spawn(NODES[i], { args = { "--config", file, "--store", "file:" .. cluster.folder .. "/store" } })
  end

  before_each(function()
    cluster, wires, daemons, written = clusters.new(NODES, { expect = 3 }), {}, {}, 0
    ports = clusters.free_ports(3)
    for i in ipairs(NODES) do
      start_node(i)
      wires[i] = relays.new("127.0.0.1:" .. ports[i])
    end
    for _, name in ipairs(NODES) do cluster:wait_ready(name) end
  end)
  after_each(function()
    for _, process in ipairs(daemons) do
      if not process.status then process:kill "sigkill" end
      process:wait_end()
    end
    for _, wire in ipairs(wires) do wire:cut() end
    cluster:close()
  end)

  local function start_daemon(token, name)
    name = name or "berlin"
    local urls = {}
    for i, wire in ipairs(wires) do urls[i] = "http://" .. wire.address end
    local config = helper.write(cluster.folder .. "/daemon.lua",
      ('return { connections = { log = { "file", path = "%s/log.jsonl" } } }'):format(cluster.folder))
    daemon = helper.spawn({
      helper.build .. "/bin/mycorrizal", "daemon", "--name", name, "--config", config,
      "--data", ("%s/%s.myco"):format(cluster.folder, name), "--control", table.concat(urls, ","),
      "--token", token or "none",
    }, { log = ("%s/%s.log"):format(cluster.folder, name) })
    daemons[#daemons + 1] = daemon
  end

  local function write_log(count)
    local file <close> = assert(io.open(cluster.folder .. "/log.jsonl", "a"))
    for _ = 1, count do
      written = written + 1
      file:write(('{"id":%d,"key":"k%d"}\n'):format(written, written % 7))
    end
  end

  local function apply(text)
    local file = helper.write(cluster.folder .. "/orders.lua", text)
    local ended = cluster:pulse("n1", "workflow", "apply", file)
    assert.equal(0, ended.status, ended.err)
  end

  local function invite()
    return cluster:pulse("n1", "daemon", "invite", "--labels", "site=berlin").out:match "%x+"
  end

  -- Returns the IDs of all messages in stream order, and the count for each daemon.
  local function kept()
    local ids, counts, from = {}, {}, 1
    repeat
      local before = #ids
      local ended = cluster:pulse("n1", "replay", "orders", "--json", "--from", tostring(from), "--count", "2000")
      for line in ended.out:gmatch "[^\n]+" do
        local msg = json.decode(line)
        local name = msg.headers.Daemon
        ids[#ids + 1], counts[name], from = msg.data.id, (counts[name] or 0) + 1, msg.offset + 1
      end
    until #ids == before
    return ids, counts
  end

  local function wait_for_messages(count)
    helper.wait_until(count .. " messages", 60, function()
      local found = cluster:ask("n1", "streams")
      return found and found[1] and found[1].messages >= count
    end)
  end

  local function wait_for_newest()
    helper.wait_until("the newest of each key", 30, function()
      for i = written - 6, written do
        local last = cluster:ask("n1", "get", "last", "k" .. i % 7)
        if not last or last.id ~= i then return false end
      end
      return true
    end)
  end

  -- Each of these functions injects one fault, and repairs it before it returns.
  local function kill_daemon()
    daemon:kill "sigkill"
    daemon:wait_end()
    start_daemon()
  end

  local function kill_node()
    local i = math.random(2, 3) -- n1 is never killed, because the test queries it.
    cluster:stop(NODES[i], "sigkill")
    task.sleep(math.random() * 0.5)
    start_node(i)
    cluster:wait_ready(NODES[i])
  end

  local function cut()
    for _, wire in ipairs(wires) do wire:cut() end
    task.sleep(math.random())
    for _, wire in ipairs(wires) do wire:join() end
  end

  it("delivers them to streams and septa exactly once, despite killed processes and broken connections", function()
    apply [[return { on = { site = "berlin" },
      { "file", connection = "log" }, { "stream", stream = "orders" }, { "septum", septum = "last", key = "key" },
    }]]
    write_log(1000)
    start_daemon(invite())
    wait_for_messages(1)
    local writing = task.start(function()
      while true do
        write_log(10)
        task.sleep "10ms"
      end
    end)
    for _ = 1, 3 do
      for _, harm in ipairs { kill_daemon, cut, kill_node } do
        task.sleep(math.random() * 0.5)
        harm()
      end
    end
    writing:cancel()
    wait_for_messages(written)
    local ids = kept()
    for i, id in ipairs(ids) do assert.equal(i, id) end
    assert.equal(written, #ids)
    wait_for_newest()
  end)

  it("deletes a key from the destination septum when the source row is deleted or gets another key", function()
    apply [[return { on = { site = "berlin" }, { "generate", count = 4, fields = { id = "number" } },
      function(r)
        if r.id == 3 then r._op, r.id = "delete", 1 elseif r.id == 4 then r._op, r._old = "update", { id = 2 } end
      end,
      { "septum", septum = "rows", key = "id" },
    }]]
    start_daemon(invite())
    local function has(key) return cluster:pulse("n1", "get", "rows", key).status == 0 end
    helper.wait_until("the last row", 60, function() return has "4" end)
    assert.same({ false, false }, { has "1", has "2" })
  end)

  -- Runs pulse against the daemon itself.
  local function ask_daemon(...)
    local ended = helper.pulse({ socket = cluster.folder .. "/berlin.myco/pulse.sock" }, { ... })
    return ended.status == 0 and json.decode(ended.out) or nil
  end

  it("reports the records that it buffered during a network outage as a backlog in its status", function()
    assert.equal(0, cluster:pulse("n1", "stream", "create", "orders", "--partitions", "3").status)
    apply [[return { on = { site = "berlin" },
      { "file", connection = "log" }, { "stream", stream = "orders", key = "key" },
    }]]
    write_log(10)
    start_daemon(invite())
    wait_for_messages(10)
    helper.wait_until("an empty outbox", 20, function()
      local found = ask_daemon("streams", "--json")
      return found and found[1] and found[1].messages == 0
    end)
    for _, wire in ipairs(wires) do wire:cut() end
    write_log(90)
    kill_daemon() -- The restarted daemon must continue to read without the network.
    helper.wait_until("the outbox", 20, function()
      local found = ask_daemon("streams", "--json")
      return found and found[1] and found[1].messages >= 90
    end)
    for _, wire in ipairs(wires) do wire:join() end
    local way = helper.wait_until("a report from after the restart", 60, function()
      local reported = cluster:ask("n1", "daemon", "show", "berlin").forwards[1]
      return reported and reported.records > 10 and reported
    end)
    assert.same({ "streams/orders", 90 }, { way.into, way.records })
    assert.is_true(way.bytes > 0 and way.room > 0 and way.oldest_ms > 0)
    local listing = cluster:pulse("n1", "daemon", "list").out
    -- Reads the backlog again, because a newer status report may have arrived.
    local latest = cluster:ask("n1", "daemon", "show", "berlin").forwards[1]
    if latest and latest.records == 90 then assert.matches("90, %d+m?s .*\n", listing) end
    wait_for_messages(100)
    assert.equal(100, cluster:ask("n1", "streams")[1].messages, "over all partitions")
  end)

  it("stops reading its source while its send buffer is full, "
    .. "and delivers the records after the network recovers", function()
    apply [[return { on = { site = "berlin" },
      { "file", connection = "log" }, { "stream", stream = "orders", buffer = "1MiB" },
    }]]
    start_daemon(invite())
    helper.wait_until("the workflow", 20, function()
      local found = ask_daemon("streams", "--json")
      return found and found[1]
    end)
    for _, wire in ipairs(wires) do wire:cut() end
    write_log(20000)
    helper.wait_until("a full outbox", 20, function()
      for _, line in ipairs(ask_daemon("workflow", "log", "orders", "--json") or {}) do
        if line.text:find("is full and rejects", 1, true) then return true end
      end
    end)
    assert.is_true(ask_daemon("streams", "--json")[1].messages < 20000)
    for _, wire in ipairs(wires) do wire:join() end
    wait_for_messages(20000)
    assert.equal(20000, cluster:ask("n1", "streams")[1].messages)
  end)

  it("can read the cluster's streams and look up keys in its septa, but cannot watch a septum", function()
    assert.equal(0, cluster:pulse("n1", "septum", "create", "users", "--kind", "durable").status)
    assert.equal(0, cluster:pulse("n1", "put", "users", "k3", '{"name":"Ada"}').status)
    apply [[return { on = { site = "berlin" }, { "file", connection = "log" }, { "stream", stream = "raw" } }]]
    write_log(10)
    start_daemon(invite())
    helper.wait_until("a stream", 60, function() return cluster:ask("n1", "streams")[1] end)
    local file <const> = helper.write(cluster.folder .. "/known.lua", [[return { on = { site = "berlin" },
      { "stream", stream = "raw" },
      { "enrich", by = "key", from = { "septum", septum = "users" }, otherwise = "drop" },
      { "stream", stream = "orders" },
    }]])
    assert.equal(0, cluster:pulse("n1", "workflow", "apply", file).status)
    helper.wait_until("what is known", 60, function()
      return cluster:pulse("n1", "replay", "orders", "--json").out:find('"name":"Ada"', 1, true)
    end)
    helper.write(file, [[return { on = { site = "berlin" },
      { "septum", septum = "users" }, { "stream", stream = "orders" },
    }]])
    local refused <const> = cluster:pulse("n1", "workflow", "apply", file)
    assert.truthy(refused.err:find("a daemon cannot watch a septum (bucket) in the cluster", 1, true),
      refused.err)
  end)

  it("has its progress tracked separately from that of a clone that enrols under another name", function()
    apply 'return { on = { site = "berlin" }, { "file", connection = "log" }, { "stream", stream = "orders" } }'
    write_log(100)
    start_daemon(invite())
    wait_for_messages(100)
    daemon:kill "sigkill"
    daemon:wait_end()
    helper.run_program { "cp", "-r", cluster.folder .. "/berlin.myco", cluster.folder .. "/porto.myco" }
    write_log(50)
    start_daemon()
    wait_for_messages(150)
    daemon:kill "sigkill"
    daemon:wait_end()
    start_daemon(invite(), "porto")
    wait_for_messages(300) -- The clone reads its log from the start.
    assert.same({ berlin = 150, porto = 150 }, select(2, kept()))
  end)

  it("delivers them in order when the workflow moves to another daemon", function()
    apply [[return { on = { site = "berlin" },
      { "generate", rate = 1000, fields = { id = "number" } }, { "stream", stream = "orders" },
    }]]
    start_daemon(invite())
    wait_for_messages(1000)
    start_daemon(invite(), "porto")
    helper.wait_until("porto", 20, function() return #cluster:ask("n1", "daemon", "list") == 2 end)
    assert.equal(0, cluster:pulse("n1", "workflow", "move", "orders", "porto").status)
    helper.wait_until("records of porto", 30, function()
      local last = cluster:pulse("n1", "replay", "orders", "--json", "--since", "1s").out
      return last:find('"Daemon":"porto"', 1, true)
    end)
    daemon:kill "sigkill"
    local ids = kept()
    for i = 2, #ids do assert.is_true(ids[i] > ids[i - 1], "an older one came later") end
  end)

  it("needs a valid credential, and can write only to the streams that its workflows write to", function()
    apply 'return { on = { site = "berlin" }, { "file", connection = "log" }, { "stream", stream = "orders" } }'
    start_daemon(invite())
    local function bring(into, shown)
      local answer = helper.run_program { "curl", "-sS", "-m", "20", "-H", "Authorization: Bearer " .. shown, "-H",
        "Content-Type: application/msgpack", "--data-binary", "\x80",
        ("http://%s/api/v1/daemons/berlin/%s"):format(wires[1].address, into) }
      return assert(json.decode(answer.out), answer.err)
    end
    local ticket -- The daemon's credential is rotated during its first connections.
    local mark = helper.wait_until("an answer", 20, function()
      local identity = ask_daemon("get", "_daemon", "identity", "--json")
      ticket = identity and identity.ticket
      return ticket and bring("streams/orders", ticket).mark
    end)
    assert.equal(0, mark)
    assert.equal("EDENIED", bring("streams/orders", "0123").code)
    assert.equal("access denied: no workflow assigned to daemon berlin writes to streams/others",
      bring("streams/others", ticket).detail)
    assert.equal("EDENIED", bring("septa/orders", ticket).code)
  end)

  -- The object store is made unreachable, so the later writes are lost when all disks of the cluster are deleted.
  it("sends them again if the cluster lost them in a restore from its object store", function()
    apply [[return { on = { site = "berlin" },
      { "file", connection = "log" }, { "stream", stream = "orders" }, { "septum", septum = "last", key = "key" },
    }]]
    write_log(100)
    start_daemon(invite())
    wait_for_messages(100)
    helper.wait_until("all in the store", 30, function()
      for _, hypha in ipairs(cluster:ask("n1", "hyphae")) do
        if hypha.offset and hypha.offset > hypha.persisted then return false end
      end
      return true
    end)
    local store = cluster.folder .. "/store"
    assert(os.rename(store, store .. ".away"))
    helper.write(store, "")
    apply [[return { on = { site = "berlin" }, -- a version that only the daemon will remember
      { "file", connection = "log" }, { "stream", stream = "orders" }, { "septum", septum = "last", key = "key" },
    }]]
    helper.wait_until("the second version", 20, function()
      local item = ask_daemon("workflow", "list", "--json")[1]
      return item and item.version == 2 and item.state == "running"
    end)
    kill_daemon() -- The restart gives the daemon a new credential.
    write_log(100)
    wait_for_messages(200)
    for _, name in ipairs(NODES) do cluster:stop(name, "sigkill") end
    os.remove(store)
    assert(os.rename(store .. ".away", store))
    for i, name in ipairs(NODES) do
      helper.remove(cluster.nodes[name].data)
      start_node(i)
    end
    for _, wire in ipairs(wires) do wire:cut() end
    local found = helper.wait_until("the cluster", 60, function()
      local streams = cluster:ask("n1", "streams")
      return streams and streams[1]
    end)
    assert.is_true(found.messages < 200, "some were lost")
    for _, wire in ipairs(wires) do wire:join() end
    write_log(50)
    wait_for_messages(250)
    local ids = kept()
    for i, id in ipairs(ids) do assert.equal(i, id) end
    wait_for_newest()
    local source = cluster:pulse("n1", "workflow", "source", "orders").out
    assert.matches("only the daemon will remember", source, 1, true)
    -- The daemon discards records once the object store has them.
    helper.wait_until("the outboxes to be empty", 30, function()
      for _, outbox in ipairs(ask_daemon("streams", "--json")) do
        if outbox.messages > 0 then return false end
      end
      return true
    end)
  end)
end)
