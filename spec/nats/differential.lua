-- Generates random JetStream requests, sends each to nats-server and to a node, and compares the responses.
-- A "run" holds the clients and the state of the comparison for one stream.

local assert <const> = require "luassert"
local helper <const> = require "spec.support.helper"
local json <const> = require "mycorrizal.json"
local task <const> = require "mycorrizal.task"

local SECOND <const>, UNAVAILABLE <const> = 1000000000, 10008
local KEYS <const>, FILTERS <const> = { "a.1", "a.2", "b.1", "b*.2", "c" }, { "a.1", "a.*", "*.2", "b.>", "c", ">" }
local VERDICTS <const> = { "+ACK", "+ACK", "+TERM", "-NAK" }
local STARTS <const> = { "all", "last", "new", "by_start_sequence", "last_per_subject", "last_per_subject" }
local TTLS <const> = { "1h", "3600", "1h2m3.5s", "never", "5ms", "soon", "-1s" }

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

-- A node reviews interest, and trims to a lowered limit or after a batch, in the background.
local function compare_state(run, may_lag)
  run.last = both(run, "state of " .. run.name, function(client)
    local info <const> = client:api("STREAM.INFO." .. run.name, { subjects_filter = ">", deleted_details = true })
    -- Before the first message, nats-server lists the sequence 0 as deleted, and its first_seq can be 0 or 1.
    if info.state and info.state.last_seq == 0 then info.state.deleted, info.state.first_seq = nil, nil end
    return outcome(info.state or info, "messages", "first_seq", "last_seq", "num_subjects", "subjects", "deleted")
  end, true, may_lag or run.config.retention == "interest").last_seq or 0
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

local function random_message(run)
  if run.config.allow_msg_counter then return { pick(run, KEYS), "", { "Nats-Incr: " .. roll(run, 200) - 100 } } end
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
  return { subject, "value " .. run.last, headers }
end

-- Only the last message is acknowledged. If a batch has several faults, the servers may report different ones.
local function send_all(run, messages, is_batch)
  if run.config.max_msgs and not run.config.discard then delete_workers(run) end
  both(run, json.encode(messages), function(client)
    for i = 1, #messages - 1 do
      client.talk:send((client:command(table.unpack(messages[i])):gsub(" _INBOX%S+", "", 1)))
    end
    local found <const> = outcome(client:publish(table.unpack(messages[#messages])), "seq", "duplicate", "count", "val")
    return is_batch and found.error and found.error ~= UNAVAILABLE and { error = "rejected" } or found
  end)
end

local function publish(run) send_all(run, { random_message(run) }) end

local function publish_batch(run)
  local messages <const>, count <const>, id <const> = {}, roll(run, 4), #run.log
  for i = 1, count do
    messages[i] = random_message(run)
    local headers <const> = messages[i][3]
    table.insert(headers, "Nats-Batch-Id: " .. id)
    table.insert(headers, "Nats-Batch-Sequence: " .. i)
    if i == count then table.insert(headers, "Nats-Batch-Commit: 1") end
  end
  send_all(run, messages, true)
  compare_state(run, true)
end

local function change_limit(run)
  local limit <const> = roll(run, 2) == 1 and "max_msgs" or "max_msgs_per_subject"
  if not run.config[limit] then return end
  delete_workers(run)
  run.config[limit] = roll(run, limit == "max_msgs" and 10 or 4)
  api(run, "STREAM.UPDATE", run.config)
  for _, client in ipairs(run.clients) do
    helper.wait_until("the new limit on each node", 60, function()
      return (client:api("STREAM.INFO." .. run.name).config or {})[limit] == run.config[limit]
    end)
  end
  compare_state(run, true)
end

local function get_batch(run)
  local seq <const>, batch <const>, filter <const> = roll(run, run.last + 1), roll(run, 5), pick(run, FILTERS)
  local queries <const> = {
    { seq = seq, batch = batch }, { seq = seq, batch = batch, next_by_subj = filter },
    { multi_last = { filter, pick(run, FILTERS) } }, { multi_last = { filter }, up_to_seq = seq, batch = batch },
  }
  local query <const> = queries[roll(run, #queries)]
  both(run, "direct get " .. json.encode(query), function(client) return client:get_direct(run.name, query) end)
end

local function get(run)
  local seq <const>, filter <const>, key <const> = roll(run, run.last + 1), pick(run, FILTERS), pick(run, KEYS)
  local queries <const> = { { seq = seq }, { last_by_subj = filter }, { seq = seq, next_by_subj = filter } }
  api(run, "STREAM.MSG.GET", queries[roll(run, 3)], "seq", "subject", "data")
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
  local acknowledged <const>, verdict <const> = roll(run, 256), VERDICTS[roll(run, #VERDICTS)]
  if not pending then return end
  both(run, ("fetch from %s with %s"):format(name, verdict), function(client)
    local found <const> = {}
    for i, msg in ipairs(client:fetch(run.name, name, math.min(pending, most))) do
      local acks <const> = run.consumers[name] and acknowledged >> i & 1 == 1
      found[i] = { msg.seq, msg.subject, msg.attempt, msg.pending, acks }
      if acks then client:request(msg.reply, verdict) end
      if acks and verdict == "-NAK" then
        local again <const> = client:fetch(run.name, name, 1)[1]
        found[i][6] = { again.seq, again.attempt }
      end
    end
    return found
  end)
end

-- Creates or updates a consumer, and returns its configuration if that succeeds.
local function add_consumer(run, config)
  config.filter_subjects = config.filter_subjects
    or roll(run, 4) == 1 and { run.prefix .. "a.*", run.prefix .. "c" } or { pick(run, FILTERS) }
  return not both(run, json.encode(config), function(client)
    return outcome(client:add_consumer(run.name, config), "num_pending")
  end).error and config
end

local function consume(run)
  local name <const> = "worker" .. roll(run, 2)
  if not run.consumers[name] then
    run.consumers[name] = add_consumer(run,
      { name = name, durable_name = name, ack_policy = "explicit", ack_wait = 3600 * SECOND })
  elseif roll(run, 6) == 1 then
    delete_consumer(run, name)
  elseif roll(run, 6) == 1 then
    run.consumers[name].max_deliver = 2 + roll(run, 10)
    add_consumer(run, run.consumers[name])
  elseif roll(run, 6) == 1 then
    local request <const> = { seq = roll(run, 2) == 1 and roll(run, run.last + 1) or nil }
    both(run, "reset " .. name .. json.encode(request), function(client)
      return outcome(client:api(("CONSUMER.RESET.%s.%s"):format(run.name, name), request), "num_pending")
    end)
  else
    fetch(run, name, roll(run, 4))
  end
end

local function watch(run)
  if run.config.retention then return consume(run) end
  local name <const>, start <const> = "watcher" .. #run.log, STARTS[roll(run, #STARTS)]
  add_consumer(run, {
    name = name, ack_policy = roll(run, 2) == 1 and "none" or "explicit", deliver_policy = start,
    opt_start_seq = start == "by_start_sequence" and roll(run, run.last + 2) or nil, inactive_threshold = 600 * SECOND,
  })
  fetch(run, name, 100)
  delete_consumer(run, name)
end

local ACTIONS <const> = {
  publish, publish, publish, publish, publish_batch, get, get_batch, remove, change_limit,
  consume, consume, consume, watch,
}

local function step(run)
  ACTIONS[roll(run, #ACTIONS)](run)
  compare_state(run)
end

return { api = api, both = both, compare_state = compare_state, fetch = fetch, outcome = outcome, step = step }
