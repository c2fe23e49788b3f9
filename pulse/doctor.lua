-- pulse doctor: asks every node how it is, and says what is wrong.

local diagnosis <const> = require "pulse.diagnosis"
local loop <const> = require "mycorrizal.io.loop"
local targets <const> = require "pulse.node_targets"
local task <const> = require "mycorrizal.task"
local text <const> = require "mycorrizal.text"

local M <const> = {}

local ASK_LIMIT <const> = "5s"
local CONFIRM_AFTER <const> = "500ms"
local TELL_AFTER_MS <const> = 1000
local INDENT <const> = 9 -- of what is said of a finding, below its level

local function ask(client, request)
  return task.deadline(ASK_LIMIT, function() return client:request(request) end)
end

-- A primary that moves as planned is unavailable for milliseconds, and a dial may fail once, so both are checked twice.
local function health_of(client)
  local request <const> = { op = "inspect", topic = "health" }
  local reply, message, code = ask(client, request)
  if reply and (reply.document.unavailable[1] or (reply.document.broken_links or {})[1]) then
    task.sleep(CONFIRM_AFTER)
    reply, message, code = ask(client, request)
  end
  if reply or code == "ENOTSUP" then return reply and reply.document end -- older nodes lack the topic
  return nil, message
end

-- Its clock as it was in the middle of the request, by this machine's; in doubt by half of what that took.
local function examine(to, member)
  local node = { member = member }
  local client, message, code = task.deadline(ASK_LIMIT, function() return to:connect(member) end)
  if not client then
    node.failed, node.is_denied = message, code == "EDENIED"
    return node
  end
  local began_ms = loop.wall_ms()
  local said
  said, message, code = ask(client, { op = "checkup" })
  local took_ms = loop.wall_ms() - began_ms
  node.checkup, node.failed, node.is_denied = said, message, code == "EDENIED"
  if not said then return node end
  node.offset_ms, node.doubt_ms = said.time_ms - began_ms - took_ms / 2, took_ms / 2
  node.health, node.health_failed = health_of(client)
  return node
end

local function median(nodes)
  local offsets = {}
  for _, node in ipairs(nodes) do offsets[#offsets + 1] = node.offset_ms end
  table.sort(offsets)
  return offsets[(#offsets + 1) // 2] or 0
end

-- A document that cannot be read is added to `unread`, so that doctor does not report health without it.
local function inspect(client, topic, unread)
  local reply, message, code = client:request { op = "inspect", topic = topic }
  -- A role may be allowed to run doctor without the permission to read the source of policies.
  if not reply and not (topic == "policies" and code == "EDENIED") then unread[topic] = message end
  return reply and reply.document
end

-- A follower forgets its leader for a moment when a heartbeat is late, so a missing leader is checked twice.
local function voters_of(client, unread)
  local voters <const> = inspect(client, "voters", unread)
  if not voters or voters.leader then return voters end
  task.sleep(CONFIRM_AFTER)
  return inspect(client, "voters", unread)
end

-- Says whom it waits for, when that takes long.
local function tell_waiting(context, members, running)
  return loop.after(TELL_AFTER_MS, function()
    local names = {}
    for i, member in ipairs(members) do
      if running[i] and running[i].status == "running" then names[#names + 1] = member.name end
    end
    if names[1] then context.note("waiting for " .. table.concat(names, ", ")) end
  end)
end

local function gather(context)
  local client = context.client
  local reply, message, code = client:request { op = "inspect", topic = "members" }
  if not reply then return nil, message, code end
  local to <close>, running, nodes = targets.new(client), {}, {}
  for i, member in ipairs(reply.document) do
    running[i] = member.state == "alive" or member.state == "suspect" or nil
    if running[i] then running[i] = task.spawn(examine, to, member) end
  end
  local stop = tell_waiting(context, reply.document, running)
  for i, member in ipairs(reply.document) do nodes[i] = running[i] and running[i]:join() or { member = member } end
  stop()
  local unread = {}
  local septa = inspect(client, "septa", unread) or {}
  local now_ms, offset_ms = loop.wall_ms(), median(nodes)
  for _, node in ipairs(nodes) do node.clock_ms = node.offset_ms and now_ms + node.offset_ms end
  local facts <const> = {
    nodes = nodes, clock_ms = now_ms + offset_ms, voters = voters_of(client, unread),
    hyphae = inspect(client, "hyphae", unread) or {}, septa = septa,
    policies = inspect(client, "policies", unread) or {}, holdings = inspect(client, "holdings", unread),
    clients = inspect(client, "clients", {}) or {}, -- Older nodes have no such document.
    unread = unread, is_incomplete = unread.septa ~= nil,
  }
  for _, rules in ipairs(diagnosis.rule_sets()) do
    if rules.gather and not rules.gather(facts, to) then facts.is_incomplete = true end
  end
  return facts
end

-- Returns the line with the slowest fsync and round trip, or nil if all nodes are too old to measure them.
local function latency_line(nodes)
  local fsync, trip, lease_ms = { us = 0 }, { us = 0 }, nil
  for _, node in ipairs(nodes) do
    local timing, name = node.checkup and node.checkup.timing, node.member.name
    if timing then
      lease_ms = math.max(lease_ms or 0, timing.lease_ms)
      if timing.fsync_us > fsync.us then fsync = { us = timing.fsync_us, where = name } end
      for _, peer in ipairs(timing.peers) do
        if peer.round_trip_us > trip.us then trip = { us = peer.round_trip_us, where = name .. " to " .. peer.name } end
      end
    end
  end
  local function show(time) return time.where and ("%.1f ms (%s)"):format(time.us / 1000, time.where) or "unknown" end
  if not lease_ms then return nil end
  return ("slowest fsync %s, slowest round trip %s, lease %d ms\n"):format(show(fsync), show(trip), lease_ms)
end

-- Returns the line with the oldest complete scrub, or nil if all nodes are too old to report it.
local function scrub_line(nodes)
  local oldest_s, name
  for _, node in ipairs(nodes) do
    local age_s <const> = node.checkup and node.checkup.metrics and node.checkup.metrics.mycorrizal_scrub_age_seconds
    if age_s and age_s > (oldest_s or -1) then oldest_s, name = age_s, node.member.name end
  end
  return name and ("longest time without a complete scrub %s (%s)\n"):format(text.show_duration(oldest_s * 1000), name)
end

local function healthy_line(nodes)
  local count = 0
  for _, node in ipairs(nodes) do count = count + (node.checkup and 1 or 0) end
  return ("%d node%s, no problems found\n"):format(count, count == 1 and "" or "s")
end

--- Runs it for a command of pulse; exit status 1 when it finds a problem or a warning.
---@param context table
---@return table?
---@return string? message
---@return string? code
function M.run(context)
  local facts, message, code = gather(context)
  if not facts then return nil, message, code end
  local findings = diagnosis.findings(facts)
  local width, lines = context.width or math.huge, {}
  for _, one in ipairs(findings) do
    local finding = (one.node and one.node .. ": " or "") .. one.finding
    lines[#lines + 1] = ("%-8s %s\n         %s\n"):format(
      one.level, text.wrap(finding, INDENT, width), text.wrap(one.advice, INDENT, width))
  end
  local is_healthy <const> = not findings[1] or findings[1].level == "note"
  if is_healthy then table.insert(lines, 1, healthy_line(facts.nodes)) end
  if facts.clients[1] then
    lines[#lines + 1] = ("%d client node%s\n"):format(#facts.clients, #facts.clients == 1 and "" or "s")
  end
  lines[#lines + 1] = scrub_line(facts.nodes)
  lines[#lines + 1] = latency_line(facts.nodes)
  return { value = findings, text = table.concat(lines), status = is_healthy and 0 or 1, facts = facts }
end

return M
