-- Generates pub/sub, requests, delayed messages, schedules, channels, and transactions with an outbox.

local jobs <const> = require "spec.model.generator.jobs"
local names <const> = require "spec.model.generator.names"
local streams <const> = require "spec.model.generator.streams"

local M <const> = {}

function M.setup(g) g.delayed_ids = {} end

local function subscribe(g)
  local pattern <const> = g:pick(names.PATTERNS)
  local slow <const> = g:maybe_racy(50, "block", "block", "block", "drop_oldest", "drop_newest", "disconnect")
  local subject <const> = pattern:gsub("^%*", "c"):gsub("[*>]", "x")
  g:open("subscribe", {
    subject = pattern,
    queue = g:maybe_racy(20, "q" .. pattern:gsub("%W", { ["*"] = "s", [">"] = "t", ["."] = "-" })),
    slow = slow,
    waiting = slow and g:maybe(70, 50000),
    window = (slow or g:chance(30)) and g:between(1, 4),
    pause = slow and g:maybe(60, 300),
  }, function() g:add("publish", { subject = subject, value = g:value "m" }) end)
  if g:chance(50) then g:add("flush", { timeout = g:timeout() }) end
end

local function publish(g)
  local id <const> = g:maybe(15, "i1", "i2")
  g:add("publish", {
    subject = g:pick(names.SUBJECTS), value = streams.payload(g), id = id, fence = not id and g:fence(),
    header = g:maybe(25), reply = g:maybe(5, "replies.of.others"),
  })
end

-- The messages exceed the window of a blocking subscriber in each binding, and the 1 MiB that may wait for it.
local function flood(g, subject)
  local subjects <const> = g:maybe(50) and { "c.x", "c.y" } or { subject }
  local pattern <const> = #subjects > 1 and "c.>" or subject
  g.inside = nil
  g:open("subscribe", { subject = pattern, slow = "block", waiting = 50000, window = 1, pause = 300 })
  g:add("flush", {})
  for _ = 1, 80 do
    g:add("publish", { subject = g:pick(subjects), value = g:value("m", nil, 20000), nowait = true })
  end
end

-- A burst overflows the queues of slow subscribers.
local function burst(g)
  local subject <const>, size <const> = g:pick(names.SUBJECTS), g:maybe_racy(60, 30000)
  if not g.has_flooded and g:maybe_racy(20) then
    g.has_flooded = true
    return flood(g, subject)
  end
  for _ = 1, g:between(4, 12) do
    g:add("publish", { subject = subject, value = g:value("m", nil, size), nowait = g:maybe_racy(100) })
  end
end

-- A request that nobody answers waits until its timeout, so that is short.
local function request(g)
  local verb <const> = g:pick { "request", "request", "gather" }
  g:add(verb, {
    subject = g:pick { "c.x", "c.y" },
    value = g:value "q",
    timeout = g.is_sequential and g.timeout_ms or 300,
    count = verb == "gather" and (g.is_sequential and 1 or g:between(1, 2)),
    header = g:maybe(40),
  })
end

local function drain(g)
  g.inside = nil
  g:close(g:pick(g:open_handles "subscribe"), "sub_drain", { timeout = g:timeout() })
end

local function publish_later(g)
  local id <const> = "t" .. #g.program + 1
  local args <const> =
    { subject = g:pick(names.SUBJECTS), value = g:value "m", id = id, fence = g:fence(), timeout = g:timeout() }
  args[g:pick { "delay", "at" }] = g:maybe_racy(40, 30) or 10 * names.MINUTE
  g:add("publish_later", args)
  table.insert(g.delayed_ids, id)
end

local function manage_delayed(g)
  if g:chance(40) then return g:add("list", { what = g:pick { "delayed", "schedules" } }) end
  if g.delayed_ids[1] then g:add("cancel_later", { id = g:pick(g.delayed_ids) }) end
end

local function cron(g)
  local name <const> = "cron" .. #g.program + 1
  if g.is_sequential or #g.inventory.schedules >= 3 then return end
  local line <const> = g:add("cron_message", {
    name = name, subject = g:pick(names.SUBJECTS), value = g:value "m", missed = g:maybe(50, "once", "skip", "all"),
    fence = g:fence(), timeout = g:timeout(),
  })
  if line then table.insert(g.inventory.schedules, name) end
end

local function transact(g)
  local tag <const> = g:pick(names.TAGS)
  local args <const> = g:chance(60) and jobs.job_args(g) or {}
  args.septum, args.key, args.target, args.value = "d1", tag .. g:between(1, 2), tag .. g:between(1, 2), g:value "v"
  args.fence, args.timeout, args.drop = g:fence(), g:timeout(), g:maybe(15, tag .. "n")
  if not args.queue or g:chance(60) then
    args.subject, args.message = g:pick(names.STORED_SUBJECTS), streams.payload(g)
    args.message_delay = g:maybe(15, 10 * names.MINUTE)
    if not args.message_delay then
      args.header, args.message_key, args.message_id = g:maybe(30), g:maybe(30, "k1"), g:maybe(15, "o" .. #g.program)
    end
  end
  g:add("transact", args)
end

local function channel(g) g:open("channel", { name = g:pick(names.SHARED) }) end

local function send(g)
  local handle <const> = g:pick(g:open_handles "channel")
  if not handle then return channel(g) end
  g:use(handle, g:pick { "send", "send", "send", "channel_nodes" }, { value = g:value "m" })
end

function M.occupy(g)
  subscribe(g)
  g:direct "settle"
end

M.steps = {
  subscribe, subscribe, subscribe, publish, publish, publish, burst, burst, request, drain, publish_later,
  manage_delayed, cron, transact, transact, transact, channel, send,
}

return M
