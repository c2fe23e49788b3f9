-- Sends the same seeded requests to nats-server and to three nodes, and compares the responses. Then a node is killed.
-- JETSTREAM_SEEDS sets the number of seeds for each kind of stream.

local Client <const> = require "spec.nats.requests"
local clusters <const> = require "spec.support.cluster"
local helper <const> = require "spec.support.helper"
local json <const> = require "mycorrizal.json"
local task <const> = require "mycorrizal.task"

local SEEDS <const>, STEPS <const> = tonumber(os.getenv "JETSTREAM_SEEDS") or 1, 120
local SECOND <const>, UNAVAILABLE <const> = 1000000000, 10008
local KEYS <const>, FILTERS <const> = { "a.1", "a.2", "b.1", "b*.2", "c" }, { "a.1", "a.*", "*.2", "b.>", "c", ">" }
local TTLS <const> = { "1h", "3600", "1h2m3.5s", "never", "5ms", "soon", "-1s" }
local KINDS <const> = {
  { "log", { allow_rollup_hdrs = true } },
  { "limited", { max_msgs_per_subject = 3, max_msgs = 8, discard = "new", discard_new_per_subject = true } },
  { "queue", { retention = "workqueue", max_age = 3600 * SECOND } },
  { "interest", { retention = "interest" } },
  { "KV_flags", { max_msgs_per_subject = 1, discard = "new", allow_rollup_hdrs = true, allow_direct = true } },
  { "KV_history", { max_msgs_per_subject = 3, discard = "new", allow_rollup_hdrs = true, allow_direct = true } },
  { "ring", { max_msgs = 6, max_msgs_per_subject = 3, first_seq = 5, allow_msg_ttl = true, compression = "s2" } },
}

-- A run has its own generator, because other code also uses math.random().
local function roll(run, sides)
  run.state = run.state * 6364136223846793005 + 1442695040888963407
  return (run.state >> 33) % sides + 1
end

local function pick(run, list) return run.prefix .. list[roll(run, #list)] end

local function outcome(response, ...)
  local found <const> = { error = response.error and response.error.err_code }
  for _, field in ipairs(response.error and {} or { ... }) do
    found[field] = response[field] ~= 0 and response[field] or nil
  end
  return found
end

-- Calls fn(client, side) for both servers. nats-server applies acknowledgements in the background, so its reads may be
-- repeated. A node's first response counts, unless it is unavailable or `may_lag` is set.
local function both(run, what, fn, is_read, may_lag)
  local client <const> = run.clients[roll(run, #run.clients)]
  local expected, actual = fn(run.reference, 1), fn(client, 2)
  for _ = 1, is_read and 400 or 0 do
    if json.encode(expected) == json.encode(actual) then break end
    task.sleep "50ms"
    expected = fn(run.reference, 1)
    if may_lag or actual.error == UNAVAILABLE then actual = fn(client, 2) end
  end
  run.log[#run.log + 1] = ("%s %s"):format(what, json.encode(expected))
  assert.same(expected, actual, table.concat(run.log, "\n", math.max(#run.log - 8, 1)))
  return expected
end

local function api(run, route, request, ...)
  local fields <const> = { ... }
  return both(run, route .. json.encode(request), function(client)
    local response <const> = client:api(route .. "." .. run.name, request)
    return outcome(response.message or response, table.unpack(fields))
  end)
end

local function compare_state(run)
  run.last = both(run, "state of " .. run.name, function(client)
    local info <const> = client:api("STREAM.INFO." .. run.name, { subjects_filter = ">", deleted_details = true })
    if info.state and info.state.last_seq == 0 then info.state.deleted = nil end -- nats-server lists the sequence 0.
    return outcome(info.state or info, "messages", "first_seq", "last_seq", "num_subjects", "subjects", "deleted")
  end, true, run.config.retention == "interest").last_seq or 0 -- Interest is reviewed in the background.
end

local function delete_consumer(run, name)
  run.consumers[name] = nil
  both(run, "delete " .. name, function(client)
    return outcome(client:api(("CONSUMER.DELETE.%s.%s"):format(run.name, name)), "success")
  end)
end

-- nats-server's consumers can go on counting messages that were purged, rolled up or evicted, so they are replaced.
local function delete_workers(run)
  for _, name in ipairs { "worker1", "worker2" } do
    if run.consumers[name] then delete_consumer(run, name) end
  end
end

local function publish(run)
  local subject <const>, headers <const>, kind <const> = pick(run, KEYS), {}, roll(run, 12)
  if kind <= 3 then
    local filter <const> = kind == 1 and pick(run, FILTERS) or nil
    local last <const> = api(run, "STREAM.MSG.GET", { last_by_subj = filter or subject }, "seq").seq or 0
    headers[1] = "Nats-Expected-Last-Subject-Sequence: " .. (roll(run, 3) > 1 and last or roll(run, 2) - 1)
    headers[2] = filter and "Nats-Expected-Last-Subject-Sequence-Subject: " .. filter
  end
  if kind == 4 then headers[1] = "Nats-Rollup: " .. (roll(run, 4) > 1 and "sub" or "all") end
  if kind == 4 and run.config.allow_rollup_hdrs then delete_workers(run) end
  if kind == 5 then headers[1] = "KV-Operation: DEL" end
  if kind == 6 and not run.config.max_msgs then headers[1] = "Nats-Msg-Id: " .. roll(run, 3) end
  -- nats-server does not validate the TTL of a message in which no consumer has interest.
  if kind == 7 and run.config.retention ~= "interest" then headers[1] = "Nats-TTL: " .. TTLS[roll(run, #TTLS)] end
  if kind == 8 then headers[1] = "Nats-Expected-Last-Msg-Id: " .. roll(run, 3) end
  if run.config.max_msgs and not run.config.discard then delete_workers(run) end
  both(run, subject .. json.encode(headers), function(client)
    return outcome(client:publish(subject, "value " .. run.last, headers), "seq", "duplicate")
  end)
end

local function get(run)
  local seq <const>, filter <const>, key <const> = roll(run, run.last + 1), pick(run, FILTERS), pick(run, KEYS)
  local queries <const> = { { seq = seq }, { last_by_subj = filter }, { seq = seq, next_by_subj = filter } }
  api(run, "STREAM.MSG.GET", queries[roll(run, 3)], "seq", "subject", "data")
  if not run.config.allow_direct then return end
  both(run, "direct get " .. key, function(client)
    local msg <const> = client:request(("$JS.API.DIRECT.GET.%s.%s"):format(run.name, key))
    return { data = msg.data, seq = msg.headers:match "Nats%-Sequence: %d+", marker = msg.headers:match "KV%-[^\r]*" }
  end)
end

local function remove(run)
  local kind <const>, seq <const>, filter <const> = roll(run, 4), roll(run, run.last + 1), pick(run, FILTERS)
  if kind <= 2 then
    delete_workers(run)
    compare_state(run)
  end
  if kind == 1 then return api(run, "STREAM.PURGE", { filter = pick(run, KEYS), keep = roll(run, 3) - 1 }, "purged") end
  if kind == 2 and seq > 1 then return api(run, "STREAM.PURGE", { filter = filter, seq = seq }, "purged") end
  local found <const> = api(run, "STREAM.MSG.GET", { seq = seq, next_by_subj = filter }, "seq")
  if found.seq then api(run, "STREAM.MSG.DELETE", found, "success") end
end

local function fetch(run, name, most)
  local pending <const> = both(run, "info of " .. name, function(client)
    local info <const> = client:api(("CONSUMER.INFO.%s.%s"):format(run.name, name))
    return outcome(info, "num_pending", "num_ack_pending")
  end, true).num_pending
  local acknowledged <const> = roll(run, 256)
  if not pending then return end
  both(run, "fetch from " .. name, function(client)
    local found <const> = {}
    for i, msg in ipairs(client:fetch(run.name, name, math.min(pending, most))) do
      local acks <const> = run.consumers[name] and acknowledged >> i & 1 == 1
      found[i] = { msg.seq, msg.subject, msg.attempt, msg.pending, acks }
      if acks then client:request(msg.reply, "+ACK") end
    end
    return found
  end)
end

local function add_consumer(run, config)
  config.filter_subjects = roll(run, 4) == 1 and { run.prefix .. "a.*", run.prefix .. "c" } or { pick(run, FILTERS) }
  return not both(run, json.encode(config), function(client)
    return outcome(client:add_consumer(run.name, config), "num_pending")
  end).error
end

local function consume(run)
  local name <const> = "worker" .. roll(run, 2)
  if not run.consumers[name] then
    run.consumers[name] = add_consumer(run,
      { name = name, durable_name = name, ack_policy = "explicit", ack_wait = 3600 * SECOND })
  elseif roll(run, 6) == 1 then
    delete_consumer(run, name)
  else
    fetch(run, name, roll(run, 4))
  end
end

local function watch(run)
  if run.config.retention then return consume(run) end
  local name <const> = "watcher" .. #run.log
  add_consumer(run, {
    name = name, ack_policy = roll(run, 2) == 1 and "none" or "explicit", deliver_policy = "last_per_subject",
    inactive_threshold = 600 * SECOND,
  })
  fetch(run, name, 100)
  delete_consumer(run, name)
end

local ACTIONS <const> = { publish, publish, publish, publish, publish, publish, get, remove, consume, consume, watch }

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

  local function compare_stream(name, config, seed)
    local run <const> = {
      name = name, config = config, prefix = name:gsub("^KV_", "$KV.") .. ".", state = seed,
      reference = reference, clients = clients, log = {}, consumers = {}, last = 0,
    }
    config.name, config.subjects = name, { run.prefix .. ">" }
    assert.is_nil(api(run, "STREAM.CREATE", config).error)
    for _, client in ipairs(clients) do client:api("STREAM.INFO." .. name) end
    for _ = 1, STEPS do
      ACTIONS[roll(run, #ACTIONS)](run)
      compare_state(run)
    end
    runs[#runs + 1] = run
  end

  -- Returns a run whose requests go through one node, which therefore knows each change of the configuration.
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

  -- The fourth append must be retried, because the third is still removing the message that it asks about.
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
        for _, peer in ipairs(reported.replicas or {}) do names[#names + 1] = peer.current and peer.name or nil end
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

  it("gives the same responses, also after a node is killed", function()
    check_replicas()
    check_pipelined_order()
    compare_mappings_and_sealing()
    compare_markers_and_schedules()
    for seed = 1, SEEDS do
      for number, kind in ipairs(KINDS) do compare_stream(kind[1] .. seed, kind[2], seed * 100 + number) end
    end
    for _, run in ipairs(runs) do -- A confirmed acknowledgement commits the deliveries before it.
      for name, exists in pairs(run.consumers) do
        if exists then clients[1]:request(("$JS.ACK.%s.%s.1.1.1.0.0"):format(run.name, name), "+WPI") end
      end
    end
    table.remove(clients):close()
    cluster:stop("c", "sigkill")
    for _, run in ipairs(runs) do
      compare_state(run)
      for i = 1, 2 do fetch(run, "worker" .. i, 100) end
    end
    await_replicas "a b"
    assert.not_matches("stack traceback", cluster:log "a" .. cluster:log "b" .. cluster:log "c")
  end)
end)
