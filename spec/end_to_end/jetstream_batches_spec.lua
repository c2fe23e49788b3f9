-- Compares JetStream's counters and batches on three nodes with nats-server, and then kills a primary under load.

local Client <const> = require "spec.nats.requests"
local clusters <const> = require "spec.support.cluster"
local fast <const> = require "spec.nats.fast_batch"
local helper <const> = require "spec.support.helper"
local json <const> = require "mycorrizal.json"

local UNAVAILABLE <const> = 10008

-- Reduces a response to the fields to compare with nats-server. Error descriptions are left out.
local function outcome(msg)
  if msg.data == "" then return { status = msg.headers } end
  local response <const> = assert(json.decode(msg.data))
  return response.error and { error = response.error.err_code } or response.config and {} or response
end

-- Encodes an atomic batch. A message is { subject, header…, data?, sequence? }. Only the last one requests a reply.
local function batch_commands(client, id, messages, commit)
  local commands <const> = {}
  for i, message in ipairs(messages) do
    local headers <const> =
      { "Nats-Batch-Id: " .. id, "Nats-Batch-Sequence: " .. (message.sequence or i), table.unpack(message, 2) }
    if i == #messages and commit then headers[#headers + 1] = "Nats-Batch-Commit: " .. commit end
    commands[i] = client:command(message[1], message.data, headers)
    if i < #messages then commands[i] = commands[i]:gsub(" _INBOX%S+", "", 1) end
  end
  return table.concat(commands)
end

local function send_batch(client, ...)
  client.talk:send(batch_commands(client, ...))
  return outcome(client:receive())
end

local function repeated(count, message)
  local messages <const> = {}
  for i = 1, count do messages[i] = message end
  return messages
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

  -- The tests share the servers, which are restarted only after a test has killed a node.
  before_each(function()
    if cluster then return end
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

  local function stop()
    if not cluster then return end
    for _, client in ipairs { reference, table.unpack(clients) } do client:close() end
    server:kill "sigkill"
    server:wait_end()
    cluster:close()
    cluster = nil
  end

  teardown(stop)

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

  it("increments counters and rejects invalid increments as nats-server does", function()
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

  it("republishes a counter's total, while subscribers of the original subject get the increment", function()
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

  local function batch(messages, commit)
    return both(messages, function(client) return send_batch(client, "id", messages, commit or "1") end)
  end

  local function compare_state(name)
    return both(name, function(client)
      local state <const> = client:api("STREAM.INFO." .. name, { subjects_filter = ">" }).state
      return { state.messages, state.last_seq, state.subjects }
    end)
  end

  it("stores or rejects an atomic batch as a whole, as nats-server does", function()
    local LAST <const>, OF_SUBJECT <const> = "Nats-Expected-Last-Sequence: ", "Nats-Expected-Last-Subject-Sequence: "
    local a <const>, b <const> = { "log.a", data = "one" }, { "log.b" }
    assert.equal(10052, configure("CREATE", "log", { allow_atomic = true, persist_mode = "async" }))
    create("log", {})
    assert.equal(10174, batch { a }.error)
    configure("UPDATE", "log", { allow_atomic = true, allow_rollup_hdrs = true, allow_msg_ttl = true })
    assert.equal(3, batch { a, b, a }.count)
    for _, messages in ipairs {
      { a, { "log.b", sequence = 3 } }, { { "log.a", sequence = 2 } }, { a, { "log.b", LAST .. 3 } },
      { { "log.a", LAST .. 3 }, { "log.b", LAST .. 4 } }, { { "log.a", LAST .. 3 }, { "log.b", LAST .. 3 } },
      { { "log.a", LAST .. 2 }, b }, { a, { "log.b", OF_SUBJECT .. 1 }, a }, { b, { "log.b", OF_SUBJECT .. 2 } },
      { { "log.a", LAST .. 3 }, { "log.b", OF_SUBJECT .. 2 }, { "log.c", OF_SUBJECT .. 0 } },
      repeated(2, { "log.a", "Nats-Msg-Id: 1" }), { a, { "log.b", "Nats-Msg-Id: 1" } },
      { b, { "log.a", "Nats-Msg-Id: 1" } }, { { "log.a", "Nats-Expected-Last-Msg-Id: 1" }, b },
      { a, { "log.b", "Nats-Expected-Stream: other" }, a }, { { "log.a", "Nats-TTL: soon" }, b },
      { a, { "log.a", "Nats-Rollup: sub" } }, { a, { "log.b", "Nats-Rollup: all" } }, { { "log.a", "Nats-Incr: 1" } },
      { a, { "log.b", "Nats-Rollup: sub" }, { "log.c", "Nats-Rollup: sub" }, b },
      repeated(1000, { "log.a", "Nats-TTL: 1h" }), repeated(1002, a), { { "log.a", "Nats-Rollup: all" }, b },
    } do
      batch(messages)
      compare_state "log"
    end
    send("log.a", "", "Nats-Batch-Id: id")
    send("log.a", "", "Nats-Batch-Id: " .. ("x"):rep(65), "Nats-Batch-Sequence: 1")
    batch({ a, b }, "yes")
    batch({ a }, "eob")
    assert.equal(2, batch({ b, a, b }, "eob").count)
    both("the end", function(client) return (assert(last(client, "log.a").headers:match "Commit: 1")) end)
    batch { a, { "log.brief", "Nats-TTL: 1s" }, b }
    both("expiry", function(client)
      return helper.wait_until("expiry", 60, function() return last(client, "log.brief").headers:match "^%S+ 404" end)
    end)
    compare_state "log"

    create("KV_few", { allow_atomic = true, max_msgs = 3, discard = "new", max_msgs_per_subject = 9 })
    for _, count in ipairs { 4, 2, 2, 1 } do batch(repeated(count, { "$KV.few.a" })) end
    assert.equal(3, compare_state("KV_few")[1])
    create("paid", { allow_atomic = true, allow_msg_counter = true, max_msgs_per_subject = 1 })
    batch { { "paid.a", "Nats-Incr: 2" }, { "paid.b", "Nats-Incr: 5" }, { "paid.a", "Nats-Incr: 2" } }
    batch { { "paid.a", "Nats-Incr: 2" }, { "paid.b" } }
    assert.equal("5", send("paid.a", "", "Nats-Incr: 1").val)
  end)

  it("limits the size and number of uncommitted atomic batches, and abandons them after a timeout", function()
    local client <const>, large <const> = clients[1], { "open.a", data = ("x"):rep(1000000) }
    local listener <close> = connect(ports[1])
    create("open", { allow_atomic = true })
    assert.equal(10199, send_batch(client, "large", repeated(9, large), "1").error)
    listener:subscribe "$JS.EVENT.ADVISORY.STREAM.BATCH_ABANDONED.open"
    local commands <const> = {}
    for id = 1, 51 do commands[id] = batch_commands(client, id, { { "open.a" } }) end
    client.talk:send(table.concat(commands))
    for id = 1, 51 do assert.equal(id == 51 and 10210 or nil, outcome(client:receive()).error) end
    for _ = 1, 50 do assert.equal("timeout", json.decode(listener:receive().data).reason) end
    assert.equal(10176, send_batch(client, 1, { { "open.a", sequence = 2 } }, "1").error)
    assert.equal(8, send_batch(client, 1, repeated(8, large), "1").seq)
  end)

  it("acknowledges fast-ingest batches as nats-server does", function()
    local function run(subject, mode, script)
      return both({ mode, script }, function(client) return fast.run(client, subject, mode, script) end)
    end
    create("fast", {})
    assert.equal(10205, run("fast.a", "id.2.fail", "start1")[1].error)
    configure("UPDATE", "fast", { allow_batched = true, max_msg_size = 100 })
    for _, script in ipairs(fast.SCRIPTS) do run("fast.a", "id.2.fail", script) end
    for _, mode in ipairs { "id.0.ok", "id.1.ok", "id.70000.fail", "id.2.other", ("x"):rep(65) .. ".2.ok" } do
      run("fast.a", mode, "start1 add2 commit3")
    end
    create("KV_full", { allow_batched = true, max_msgs = 3, discard = "new", max_msgs_per_subject = 9 })
    run("$KV.full.a", "id.2.fail", fast.script(8))
    create("tally", { allow_batched = true, allow_msg_counter = true })
    run("tally.a", "id.2.fail", "start1incr add2incr add3 last4incr")
    assert.equal("5", send("tally.a", "", "Nats-Incr: 1").val)

    local before <const> = compare_state("fast")[1]
    assert.equal(1, fast.run(clients[1], "fast.a", "id.2.fail", "start1 add2large last3")[3].count)
    assert.equal(10208, fast.run(clients[2], "fast.a", "id.2.ok", "start1 last3")[3].error)
    assert.equal(10071, fast.run(clients[3], "fast.a", "id.2.ok", "start1 add2conflict last3")[3].error)
    assert.equal(before + 3, clients[1]:api("STREAM.INFO.fast").state.messages)

    create("holes", { allow_batched = true, discard = "new", discard_new_per_subject = true, max_msgs_per_subject = 1 })
    local final <const> = fast.run(clients[1], "holes.a", "id.2.fail", "start1 add2 last3elsewhere")[3]
    local is_exact <const> = clients[1]:api("STREAM.INFO.holes").state.messages == 1
    assert.same(is_exact and { count = 1 } or { error = 10077 }, { count = final.count, error = final.error })
  end)

  it("allows at most 1,000 unfinished fast-ingest batches", function()
    local client <close> = connect(ports[1])
    create("many", { allow_batched = true })
    for id = 1, 1001 do fast.send(client, "many.a", id .. ".2.fail", "start1empty") end
    for _ = 1, 1000 do assert.equal("ack", fast.receive(client).type) end
    if fast.receive(client).error == 10211 then return end
    fast.send(client, "many.a", "1.2.fail", "ping1") -- On a slow machine, the oldest batch has expired instead.
    assert.equal(10208, fast.receive(client).error)
  end)

  it("serves batched direct gets as nats-server does", function()
    local PAST <const>, FUTURE <const>, ALL <const> = "2001-01-01T00:00:00Z", "2200-01-01T00:00:00Z", { "got.*" }
    local function get(query) return both(query, function(client) return client:get_direct("got", query) end) end
    create("got", { allow_atomic = true })
    get { multi_last = ALL }
    for key in ("abacbdab"):gmatch "." do send("got." .. key, key, key == "c" and "Colour: red" or nil) end
    send("$JS.API.STREAM.MSG.DELETE.got", { seq = 3 })
    for _, query in ipairs {
      {}, { batch = 2 }, { seq = 1, batch = 3 }, { seq = 3, batch = 99 }, { seq = 9, batch = 2 }, { seq = 3 },
      { next_by_subj = "got.b", batch = 2 }, { next_by_subj = "got.x", batch = 2 }, { seq = 4, no_hdr = true },
      { seq = 1, batch = 9, max_bytes = 12 }, { start_time = PAST },
      { start_time = FUTURE }, { start_time = PAST, batch = 2, next_by_subj = "got.a" }, { seq = 1, start_time = PAST },
      { last_by_subj = "got.a", batch = 1 }, { multi_last = ALL }, { multi_last = { "got.d", "got.a", "got.x" } },
      { multi_last = { "got.x" } }, { multi_last = ALL, up_to_seq = 4 }, { multi_last = ALL, up_to_seq = 99 },
      { multi_last = ALL, batch = 2 }, { multi_last = ALL, seq = 7 }, { multi_last = ALL, max_bytes = 1 },
      { multi_last = ALL, up_to_time = PAST }, { multi_last = ALL, up_to_time = FUTURE }, { multi_last = ALL, seq = 9 },
    } do
      get(query)
    end
    for _, query in ipairs { {}, { seq = 1 }, { last_by_subj = "got.a" }, { next_by_subj = "got.c" } } do
      for _, time in ipairs { PAST, FUTURE } do
        query.start_time = time
        both(query, function(client)
          local response <const> = client:api("STREAM.MSG.GET.got", query)
          return response.error and response.error.err_code or response.message.seq
        end)
      end
    end
    for group = 1, 2 do -- Each group of messages needs more than one internal read.
      local messages <const> = {}
      for i = 1, 520 do messages[i] = { ("got.%d.%d"):format(group, i), data = ("x"):rep(500) } end
      batch(messages)
    end
    assert.equal(521, #get { multi_last = { "got.1.*" } })
    assert.equal(601, #get { seq = 1, batch = 600 })
    assert.matches("^413", get({ multi_last = { "got.>" } })[1].status)
  end)

  it("returns a consistent snapshot from a multi_last get while atomic batches update the counters", function()
    local transfer <const> = { { "busy.from", "Nats-Incr: -1" }, { "busy.to", "Nats-Incr: 1" } }
    create("busy", { allow_atomic = true, allow_msg_counter = true, max_msgs_per_subject = 1 })
    send_batch(clients[1], "id", transfer, "1")
    for _ = 1, 30 do
      clients[1].talk:send(batch_commands(clients[1], "id", transfer, "1"))
      for i = 2, 3 do
        local found <const> = clients[i]:get_direct("busy", { multi_last = { "busy.*" } })
        assert.equal(3, #found)
        assert.equal(0, json.decode(found[1].data).val + json.decode(found[2].data).val)
      end
      assert.equal(2, outcome(clients[1]:receive()).count)
    end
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

  it("loses no acknowledged message of a fast-ingest batch when the primary is killed", function()
    finally(stop)
    local primary <const> = replicate("feed", { allow_batched = true })
    local client <const> = clients[primary % 3 + 1]
    local early <const>, late <const> = fast.script(5000):match "(.*)(add4000.*)"
    fast.send(client, "feed.a", "id.10.fail", early)
    repeat until fast.receive(client).seq == 1000
    cluster:stop(cluster.names[primary], "sigkill")
    local count = 1000
    for _, response in ipairs(fast.run(client, "feed.a", "id.10.fail", late)) do
      count = response.count or response.type == "ack" and response.seq or count
    end
    helper.wait_until("a new primary", 120, function() return not client:publish("feed.b").error end)
    local found <const> = client:get_direct("feed", { seq = 1, batch = count })
    for i = 1, count do assert.equal(tostring(i), found[i].data) end
  end)

  it("applies each counter increment once, and each batch atomically, when the primary is killed", function()
    finally(stop)
    local COUNT <const>, seen <const> = 100, {}
    local primary <const> = replicate("bank", { allow_msg_counter = true, allow_atomic = true })
    local function transfer(client, id)
      local hit <const> = { "bank.hits", "Nats-Incr: 1", "Nats-Msg-Id: " .. id }
      if id % 2 == 0 then return client:command(hit[1], "", { hit[2], hit[3] }) end
      return batch_commands(client, id, { { "bank.from", "Nats-Incr: -3" }, hit, { "bank.to", "Nats-Incr: 3" } }, "1")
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
        elseif not ack.duplicate and ack.error ~= 10201 and ack.count ~= 3 then
          assert.is_nil(seen[assert(ack.val, ack.error)])
          seen[ack.val] = true
        end
      end
      return is_complete
    end
    for i, client in ipairs(clients) do start(client, i) end
    for _, client in ipairs(clients) do finish(client) end
    for _, client in ipairs(clients) do send_batch(client, "open", { { "bank.to", "Nats-Incr: 1" } }) end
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
    for name, total in pairs { hits = 600, from = -900, to = 900 } do
      assert.equal(('{"val":"%d"}'):format(total), last(clients[2], "bank." .. name).data)
    end
    helper.assert_no_traceback(cluster:log "a" .. cluster:log "b" .. cluster:log "c")
  end)
end)
