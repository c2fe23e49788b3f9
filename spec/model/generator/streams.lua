-- Generates calls on streams and consumer groups.

local names <const> = require "spec.model.generator.names"

local M <const> = {}

local STREAMS <const> = { "s1", "s2" }

function M.setup(g)
  g.streams, g.groups, g.producers = {}, {}, {}
  for i, name in ipairs(STREAMS) do
    local partitions <const> = g:pick { 1, 1, 2, 3 }
    -- The long programs must use every option, and roll-ups need this one.
    local retention <const> = g.is_wide and g:maybe(30, "rollup=yes") or g:option(
      i == 1 and 25 or 70,
      "entries=" .. 8 * partitions,
      "ttl=1h",
      "per_subject=3",
      "keep=queue",
      "keep=interest",
      "keep=unread",
      "rollup=yes",
      "rollup=yes"
    )
    local replicas <const> = g.nodes < 3 and "" or g:option(30, "replicas=2")
    g.streams[name] = { partitions = partitions, retention = retention }
    g:add("stream", {
      name = name, subjects = i == 1 and "a.>" or "b.*",
      spec = (("shards=%d %s %s"):format(partitions, retention, replicas):gsub("%s+", " "):gsub(" $", "")),
    })
  end
  g:add("stream", { name = "dead", spec = "shards=1" })
  g.inventory.streams = { "s1", "s2", "dead" }
end

--- Returns the payload of a message. Its letters make consumers fail, requeue, be slow, outlast their timeout or extend
--- it.
function M.payload(g)
  local actions <const> = g:maybe(30, "f", "ff", "fff", "p", "g", "pf") or g:maybe_racy(25, "s", "s", "s", "o")
  return g:value("m", actions, g:size())
end

local function publish_args(g, stream)
  return {
    stream = stream, subject = g:pick(names.SUBJECTS_BY_STREAM[stream]), key = g:maybe(30, "k1", "k2"),
    id = g:maybe(15, "i1", "i2"), if_next = g:maybe(8, 1, 2, 3, 5), fence = g:fence(), timeout = g:timeout(),
  }
end

local function publish(g)
  local stream <const> = g:pick(STREAMS)
  local args <const> = publish_args(g, stream)
  args.value, args.header, args.ttl = M.payload(g), g:maybe(20), g:maybe(8, 10 * names.MINUTE)
  args.rollup = g.streams[stream].retention == "rollup=yes" and g:maybe(25, "subject", "subject", "all")
  args.if_subject_last, args.if_last_id = g:maybe(6, 0, 1, 2), g:maybe(5, "i1")
  g:add("stream_publish", args)
end

-- A backlog of slow messages keeps the consumers busy while an operator acts.
local function pipeline(g)
  local stream <const> = g:pick(STREAMS)
  local subject <const> = g:pick(names.SUBJECTS_BY_STREAM[stream])
  for _ = 1, g:between(3, 8) do
    g:add("stream_publish", {
      stream = stream, subject = subject, value = g:value("m", g:maybe_racy(80, "s")), nowait = g:maybe_racy(100),
    })
  end
end

local function publish_batch(g)
  local args <const> = publish_args(g, g:pick(STREAMS))
  args.id, args.values, args.header = nil, M.payload(g) .. "," .. M.payload(g), g:maybe(30)
  g:add("stream_batch", args)
end

-- Each actor is a producer, and sometimes sends its messages twice.
local function publish_sequenced(g)
  g.inside = nil
  local stream <const>, producer <const> = g:pick(STREAMS), "p" .. g.actor
  local after <const> = g.producers[stream .. producer] or 0
  local args <const> = {
    stream = stream, producer = producer, after = after, upto = after + 2,
    values = M.payload(g) .. "," .. M.payload(g), subject = g:pick(names.SUBJECTS_BY_STREAM[stream]),
    key = g:maybe(30, "k1"), header = g:maybe(30), timeout = g:timeout(),
  }
  g.producers[stream .. producer] = args.upto
  for _ = 1, g:between(1, 2) do
    g:add("stream_sequenced", args)
  end
  if g:chance(50) then g:add("producer_info", { stream = stream, producer = producer }) end
end

local function partition_args(g)
  local stream <const> = g:pick(STREAMS)
  return { stream = stream, partition = g:between(0, g.streams[stream].partitions - 1), timeout = g:timeout() }
end

local function read(g)
  local args <const> = partition_args(g)
  args.from, args.count, args.timeout = g:pick { "start", "start", "end", "time", 2, 4 }, g:pick { 2, 100 }, nil
  args.wait = g:maybe(20, 5)
  g:add("read", args)
end

local function query(g)
  local verb <const> = g:pick { "select", "select", "stream_count", "subject_counts", "purge" }
  local args <const> = partition_args(g)
  args.filter = g:maybe(60, "*.x", "*.y")
  if verb ~= "subject_counts" then
    args.first, args.last, args.keep = g:maybe(30, 2, 3), g:maybe(30, 4, 9), g:maybe(verb == "purge" and 60 or 15, 1, 2)
  end
  if verb == "select" then
    args.count, args.reverse, args.latest_at = g:maybe(30, 2), g:maybe(30), g:maybe(15, 5)
    args.wait = not args.reverse and g:maybe(20, 5)
  end
  g:add(verb, args)
end

local function delete(g)
  local args <const> = partition_args(g)
  args.offset = g:between(1, 6)
  g:add(g:pick { "trim", "delete_message" }, args)
end

local function named_reader(g)
  local args <const> = partition_args(g)
  args.name, args.offset = "reader", 0
  g:add(g:pick { "commit_offset", "commit_offset", "delete_group", "stream_info" }, args)
end

-- All members of a group pass the same options.
local function new_group(g, stream, name)
  local order <const>, attempts <const> = g:maybe(55, "key", "key", "all"), g:maybe(30, 2, 3)
  local ack <const> = g:maybe_racy(20, 250) or g:maybe(30, 10 * names.MINUTE)
  return {
    stream = stream, name = name, order = order, attempts = attempts, dead_letters = attempts and g:maybe(70, "dead"),
    from = g:maybe(30, "end", "time", 2), filter = g:maybe(20, "*.x"), ack = ack,
    ack_steps = not ack and g:maybe(10, 10 * names.MINUTE), backoff = g:maybe_racy(60, 20) or 2 * names.MINUTE,
    backoff_max = g:maybe(30, 3 * names.MINUTE), pending = g:maybe(20, 2, 8), idle = g:maybe(10, 600 * names.MINUTE),
    latest_at = g:maybe(8, 3), relayed = not order and g:maybe_racy(15), owner = g:maybe(10, 7),
  }
end

local function join(g, group, is_pull)
  local args <const> = { pull = is_pull, in_flight = g:maybe(30, 4, 16), parallel = g:maybe_racy(40, 4) }
  for name, value in pairs(group) do
    args[name] = value
  end
  local subject <const> = names.SUBJECTS_BY_STREAM[group.stream][1]
  g:open(
    "consume",
    args,
    not is_pull
        and function() g:add("stream_publish", { stream = group.stream, subject = subject, value = g:value "m" }) end
      or nil
  )
end

local function consume(g, is_pull)
  local stream <const>, name <const> = g:pick(STREAMS), g:maybe(90, table.unpack(names.SHARED))
  if not name then return join(g, new_group(g, stream), is_pull) end
  if not g.groups[stream .. name] then
    g.groups[stream .. name] = new_group(g, stream, name)
    table.insert(g.groups, g.groups[stream .. name])
  end
  join(g, g.groups[stream .. name], is_pull)
end

-- A fetch that waits can meet a new message, and the closing of its consumer.
local function fetch(g)
  local pullers <const> = {}
  for _, handle in ipairs(g:open_handles "consume") do
    if handle.args.pull then pullers[#pullers + 1] = handle end
  end
  local handle = g:pick(pullers)
  if not handle then
    consume(g, true)
    handle = g.handles[#g.handles]
  end
  if not handle.args.pull then return end
  local nowait <const> = g:maybe_racy(50)
  g:use(handle, "fetch", { count = g:between(1, 5), wait = nowait and 200 or g:maybe_racy(50, 20), nowait = nowait })
  if not nowait then return end
  local stream <const> = handle.args.stream
  local subject <const> = names.SUBJECTS_BY_STREAM[stream][1]
  g:add("stream_publish", { stream = stream, subject = subject, value = g:value "m", nowait = g:maybe(70) })
  if g:chance(60) then g:close(handle) end
end

M.steps = {
  publish, publish, publish, publish, pipeline, pipeline, publish_batch, publish_sequenced, read, read, query, query,
  delete, named_reader, consume, consume, consume, fetch, fetch,
}

function M.occupy(g)
  for _ = 1, 2 do
    g.node = g:between(1, g.nodes)
    consume(g)
  end
  for _, stream in ipairs(STREAMS) do
    for _, actions in ipairs { "o", "s", "s" } do
      g:add(
        "stream_publish",
        { stream = stream, subject = names.SUBJECTS_BY_STREAM[stream][1], value = g:value("m", actions) }
      )
    end
  end
end

function M.restore(g)
  for _, handle in ipairs(g:open_handles "consume") do
    if handle.args.pull then g:close(handle) end
  end
  for _, group in ipairs(g.groups) do
    join(g, group)
  end
  -- These groups show what the streams hold, whichever feature has added it.
  for _, stream in ipairs(g.inventory.streams) do
    if not (g.streams[stream] and g.streams[stream].retention:find "keep") then
      g:open("consume", { stream = stream, name = "audit", plain = true, in_flight = 64 })
    end
  end
end

function M.audit(g)
  for _, stream in ipairs(STREAMS) do
    for partition = 0, g.streams[stream].partitions - 1 do
      g:add("read", { stream = stream, partition = partition, from = "start", count = 1000 })
    end
    g:add("stream_info", { stream = stream })
    g:add("delete_producer", { stream = stream, producer = "p1" })
  end
end

return M
