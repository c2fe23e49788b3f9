-- Sends the same seeded requests to nats-server and to three nodes, and compares the responses. Then a node is killed.
-- JETSTREAM_SEEDS sets the number of seeds for each kind of stream.

local Client <const> = require "spec.nats.requests"
local clusters <const> = require "spec.support.cluster"
local differential <const> = require "spec.nats.differential"
local helper <const> = require "spec.support.helper"
local json <const> = require "mycorrizal.json"

local api <const>, both <const>, outcome <const> = differential.api, differential.both, differential.outcome

local SEEDS <const>, STEPS <const> = tonumber(os.getenv "JETSTREAM_SEEDS") or 1, 120
local SECOND <const> = 1000000000
local KINDS <const> = {
  { "log", { allow_rollup_hdrs = true } },
  { "limited", { max_msgs_per_subject = 3, max_msgs = 8, discard = "new", discard_new_per_subject = true } },
  { "queue", { retention = "workqueue", max_age = 3600 * SECOND } },
  { "interest", { retention = "interest" } },
  { "KV_flags", { max_msgs_per_subject = 1, discard = "new", allow_rollup_hdrs = true } },
  { "KV_history", { max_msgs_per_subject = 3, discard = "new", allow_rollup_hdrs = true } },
  { "ring", { max_msgs = 6, max_msgs_per_subject = 3, first_seq = 5, allow_msg_ttl = true, compression = "s2" } },
  { "tight", { max_msgs = 3, max_msgs_per_subject = 1 } }, -- No roll-ups: nats-server evicts before it applies them.
  { "counters", { allow_msg_counter = true } },
}

describe("JetStream, compared with nats-server,", function()
  local cluster, server, reference, ports
  local clients <const>, runs <const> = {}, {}

  local function connect(port)
    return helper.wait_until("a NATS server", 60, function()
      local is_connected <const>, client <const> = pcall(Client.connect, "127.0.0.1:" .. port)
      return is_connected and client
    end)
  end

  setup(function()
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

  teardown(function()
    for _, client in ipairs { reference, table.unpack(clients) } do client:close() end
    server:kill "sigkill"
    server:wait_end()
    cluster:close()
  end)

  local function compare_stream(name, settings, seed)
    local config <const> = { allow_direct = true, allow_atomic = true }
    for key, value in pairs(settings) do config[key] = value end
    local run <const> = {
      name = name, config = config, prefix = name:gsub("^KV_", "$KV.") .. ".", state = seed,
      reference = reference, clients = clients, log = {}, consumers = {}, last = 0,
    }
    config.name, config.subjects = name, { run.prefix .. ">" }
    assert.is_nil(api(run, "STREAM.CREATE", config).error)
    for _, client in ipairs(clients) do client:api("STREAM.INFO." .. name) end
    for _ = 1, STEPS do differential.step(run) end
    runs[#runs + 1] = run
  end

  -- Creates a stream, and returns a test context that uses only one node, so it never sees a stale configuration.
  local function create(name, config)
    local run <const> = {
      name = name, config = config, state = 1, reference = reference, clients = { clients[2] }, log = {},
    }
    config.name, config.subjects = name, { name .. ".>" }
    assert.is_nil(api(run, "STREAM.CREATE", config).error)
    return run
  end

  local function send(run, subject, ...)
    local headers <const> = { ... }
    return both(run, subject, function(client) return outcome(client:publish(subject, "data", headers), "seq") end)
  end

  local function await_last(run, subject, header)
    return both(run, "last of " .. subject, function(client)
      local msg <const> = helper.wait_until(header, 60, function()
        local found <const> = client:request(("$JS.API.DIRECT.GET.%s.%s"):format(run.name, subject))
        return found.headers:find(header, 1, true) and found
      end)
      return { msg.data, msg.headers:match "Nats%-Rollup: %a+" or "", msg.headers:match "Colour: %a+" }
    end)
  end

  local function compare_mappings_and_sealing()
    local run <const> = create("mapped", {
      subject_transform = { src = "mapped.*.*.>", dest = "kept.{{partition(7,1,2)}}.$2.{{ wildcard(1) }}.>" },
      republish = { src = ">", dest = "copy.>" },
    })
    local listeners <const> = { connect(ports[4]), connect(ports[2]) }
    finally(function() for _, listener in ipairs(listeners) do listener:close() end end)
    for _, listener in ipairs(listeners) do listener:subscribe "copy.>" end
    for _, subject in ipairs { "mapped.a.b.c", "mapped.tea.rum.x.y", "mapped.short" } do
      api(run, "STREAM.MSG.GET", send(run, subject, "Colour: red"), "subject")
      both(run, "copy", function(_, side)
        local msg <const> = listeners[side]:receive()
        local found <const> = { subject = msg.subject, data = msg.data }
        for _, name in ipairs { "Colour", "Nats.Stream", "Nats.Subject", "Nats.Sequence" } do
          found[name] = msg.headers:match(name .. ": (%S+)")
        end
        return found
      end)
    end
    run.config.sealed = true
    assert.is_nil(api(run, "STREAM.UPDATE", run.config).error)
    assert.equal(10109, send(run, "mapped.late").error)
    api(run, "STREAM.PURGE", {})
    api(run, "STREAM.MSG.DELETE", { seq = 1 })
    run.config.sealed = nil
    api(run, "STREAM.UPDATE", run.config)
  end

  local function compare_markers_and_schedules()
    local marked <const> = create("marked", {
      subject_delete_marker_ttl = 3600 * SECOND, max_msgs_per_subject = 1, allow_direct = true,
    })
    local timed <const> = create("timed", { allow_msg_schedules = true, allow_direct = true })
    send(marked, "marked.a", "Nats-TTL: 1s")
    send(marked, "marked.b", "Nats-Schedule: @hourly", "Nats-Schedule-Target: marked.c")
    send(create("untimed", {}), "untimed.a", "Nats-TTL: soon")
    send(timed, "timed.plan", "Nats-Schedule: @sometimes", "Nats-Schedule-Target: timed.out")
    send(timed, "timed.plan", "Nats-Schedule: @hourly", "Nats-Schedule-Target: elsewhere")
    send(timed, "timed.plan", "Nats-Schedule: @at 2020-01-01T00:00:00Z", "Nats-Schedule-Target: timed.a", "Colour: red")
    await_last(timed, "timed.a", "Nats-Schedule-Next: purge")
    await_last(timed, "timed.plan", "NATS/1.0 404")
    send(timed, "timed.plan", "Nats-Schedule: * * * * * *", "Nats-Schedule-Target: timed.b")
    await_last(timed, "timed.b", "Nats-Scheduler: timed.plan")
    api(timed, "STREAM.DELETE", {})
    await_last(marked, "marked.a", "Nats-Marker-Reason: MaxAge")
  end

  -- Pipelined publishes must be stored in order, although the fourth is retried internally: its expected sequence
  -- depends on a message that the roll-up in the third is still removing.
  local function check_pipelined_order()
    create("piped", { allow_rollup_hdrs = true })
    local messages <const> = {
      { "a" }, { "b" }, { "b", "Nats-Rollup: all" }, { "a", "Nats-Expected-Last-Subject-Sequence: 0" }, { "c" },
    }
    for round, client in ipairs(clients) do
      local commands <const> = {}
      for i, message in ipairs(messages) do commands[i] = client:command("piped." .. message[1], "", { message[2] }) end
      client:api "STREAM.INFO.piped"
      client.talk:send(table.concat(commands))
      for _ in ipairs(messages) do assert.is_nil(json.decode(client:receive().data).error) end
      assert.equal("piped.c", client:api("STREAM.MSG.GET.piped", { seq = round * #messages }).message.subject)
    end
    clients[1].talk:send(("PUB piped.a 0\r\n\r\n"):rep(2000))
    assert.equal(2015, clients[1]:api("STREAM.INFO.piped").state.last_seq)
  end

  -- Waits until the stream "placed" and its consumer report exactly these nodes as up to date.
  local function await_replicas(expected)
    for _, request in ipairs { "STREAM.INFO.placed", "CONSUMER.INFO.placed.worker" } do
      helper.wait_until(("the replicas %s in %s"):format(expected, request), 90, function()
        local reported <const> = clients[1]:api(request).cluster or {}
        local names <const> = { reported.leader }
        for _, peer in ipairs(reported.replicas or {}) do
          assert.is_number(peer.active) -- The official Python client requires it.
          names[#names + 1] = peer.current and peer.name or nil
        end
        table.sort(names)
        return reported.leader and table.concat(names, " ") == expected
      end)
    end
  end

  local function check_replicas()
    assert.is_nil(clients[1]:api("STREAM.CREATE.placed", { num_replicas = 3 }).error)
    clients[1]:add_consumer("placed", { name = "worker", durable_name = "worker", ack_policy = "explicit" })
    await_replicas "a b c"
    for _, request in ipairs { "STREAM.LEADER.STEPDOWN.placed", "CONSUMER.LEADER.STEPDOWN.placed.worker" } do
      assert.matches(request .. " is not supported", clients[1]:api(request).error.description)
    end
  end

  it("gives the same responses to random requests, even after a node is killed", function()
    check_replicas()
    check_pipelined_order()
    compare_mappings_and_sealing()
    compare_markers_and_schedules()
    for seed = 1, SEEDS do
      for number, kind in ipairs(KINDS) do compare_stream(kind[1] .. seed, kind[2], seed * 100 + number) end
    end
    for _, run in ipairs(runs) do -- A confirmed acknowledgement makes the consumer's earlier deliveries durable.
      for name, exists in pairs(run.consumers) do
        if exists then clients[1]:request(("$JS.ACK.%s.%s.1.1.1.0.0"):format(run.name, name), "+WPI") end
      end
    end
    table.remove(clients):close()
    cluster:stop("c", "sigkill")
    for _, run in ipairs(runs) do
      differential.compare_state(run)
      for i = 1, 2 do differential.fetch(run, "worker" .. i, 100) end
    end
    await_replicas "a b"
    helper.assert_no_traceback(cluster:log "a" .. cluster:log "b" .. cluster:log "c")
  end)
end)
