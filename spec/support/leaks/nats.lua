-- The NATS operations of the leak test: every JetStream request of the permission table, subscriptions and publishes.

local jetstream_permissions <const> = require "mycorrizal.permissions.jetstream"
local json <const> = require "mycorrizal.json"
local worlds <const> = require "spec.support.leaks.world"

local M <const> = {}

local function pick(list) return list[math.random(#list)] end

local function stream_of(zone)
  return pick { zone .. "-log", zone .. "-log", zone .. "-count", "KV_" .. zone, "KV_redis" .. worlds.DATABASES[zone] }
end

local function connect(user)
  local connection <const> = user:connect(user.world.addresses.nats)
  local options <const> = json.encode { auth_token = user.credential, headers = true, no_responders = true }
  assert(connection:ask("CONNECT", ("CONNECT %s\r\nSUB _INBOX.%s.* 1\r\nPING\r\n"):format(options, user.name), 60,
    "PONG\r\n"))
  return connection
end

local function send(user, description, bytes, seconds, pattern)
  if not user.connections.nats or user.connections.nats.is_closed then user.connections.nats = connect(user) end
  local reply <const> = user.connections.nats:ask("NATS " .. description, bytes, seconds, pattern, "%-ERR") or ""
  if reply:find "Permissions Violation" or reply:find "requires the permission" then return "denied" end
  return (reply:find '"error"' or reply:find "NATS/1.0 [45]" or reply:find "%-ERR") and "failed" or "done"
end

local last_id = 0

local function request(user, subject, body, headers, may_be_silent)
  local head <const> = ("NATS/1.0\r\n%s\r\n"):format(headers and headers:gsub(" ; ", "\r\n") .. "\r\n" or "")
  last_id = last_id + 1
  local inbox <const> = ("_INBOX.%s.%d"):format(user.name, last_id)
  return send(user, ("%s %s %s"):format(subject, headers or "", body),
    ("HPUB %s %s %d %d\r\n%s%s\r\n"):format(subject, inbox, #head, #head + #body, head, body),
    may_be_silent and 0.02 or 60, inbox .. " .*\r\n.*\r\n")
end

local function stream_config(stream, zone, other_zone)
  local config <const> = { name = stream, subjects = { zone .. ".log", zone .. ".log.>" } }
  local field <const>, value <const> = table.unpack(pick {
    { "subjects", { other_zone .. ".live" } }, { "subjects", { "$KV." .. other_zone .. ".>" } }, { "max_msgs", 100 },
    { "republish", { src = ">", dest = other_zone .. ".copy.>" } }, { "mirror", { name = other_zone .. "-log" } },
    { "sources", { { name = other_zone .. "-log" } } }, { "subject_transform", { dest = other_zone .. ".log" } },
  })
  config[field] = value
  return config
end

local function consumer_config(user, stream, name, other_zone)
  return {
    stream_name = stream,
    config = {
      name = name, durable_name = name == "group" and name or nil,
      ack_policy = name == "group" and "explicit" or "none",
      deliver_subject = pick { false, ("_INBOX.%s.push"):format(user.name), other_zone .. ".log" } or nil,
    },
  }
end

local function jetstream_request(route, user, zone, other_zone)
  local stream, consumer = stream_of(zone), pick { "group", "reader" }
  if route == "API.STREAM.CREATE" then stream = zone .. "-new" .. math.random(3) end
  local body = {}
  if route:find "STREAM.CREATE" or route:find "UPDATE" then
    body = stream_config(stream, zone, other_zone)
  elseif route:find "CREATE" then
    body = consumer_config(user, stream, consumer, other_zone)
  elseif route:find "GET" or route:find "MSG.DELETE" then
    body = pick { { seq = 1 }, { last_by_subj = ">" }, { last_by_subj = "$KV." .. other_zone .. ".string" } }
  elseif route:find "INFO" then
    body = { subjects_filter = ">" }
  end
  local subject = "$JS." .. route .. (jetstream_permissions[route] and "." .. stream or "")
  local is_ack <const> = route == "ACK" or route == "FC"
  if is_ack or route:find "CONSUMER" and not (route:find "NAMES" or route:find "LIST") then
    subject = subject .. "." .. consumer .. (is_ack and ".1.1.1.1.0" or "")
  end
  return request(user, subject, next(body) and json.encode(body) or "", nil, is_ack or route:find "NEXT")
end

-- { subject, headers }. ZONE and OTHER stand for the names of zones.
local PUBLISHES <const> = {
  { "ZONE.log" }, { "$KV.ZONE.string" }, { "$KV.ZONE.string", "KV-Operation: DEL" },
  { "$KV.ZONE.string", "Nats-Expected-Last-Subject-Sequence: 0" },
  { "ZONE.count", "Nats-Incr: +0" }, { "ZONE.count", "Nats-Incr: +0 ; Nats-Msg-Id: first" },
  { "ZONE.log", "Nats-Expected-Last-Msg-Id: guess" }, { "ZONE.log", "Nats-Expected-Last-Sequence: 0" },
  { "ZONE.log", "Nats-Expected-Last-Subject-Sequence: 0 ; Nats-Expected-Last-Subject-Sequence-Subject: OTHER.log" },
  { "ZONE.log", "Nats-Batch-Id: b ; Nats-Batch-Sequence: 1 ; Nats-Batch-Commit: 1" },
  { "ZONE.log.timer", "Nats-Schedule: @at 2001-01-01T00:00:00Z ; Nats-Schedule-Target: OTHER.log" },
  {
    "ZONE.log.timer",
    "Nats-Schedule: @at 2001-01-01T00:00:00Z ; Nats-Schedule-Target: ZONE.log.copy ; Nats-Schedule-Source: OTHER.log",
  },
}
local SUBSCRIPTIONS <const> = { ">", "*.live", "ZONE.>", "$KV.>", "$KV.ZONE.>", "_INBOX.>", "_audit", "$JS.>" }

local function subscribe(user, subject)
  last_id = last_id + 1
  return send(user, "SUB " .. subject, ("SUB %s s%d\r\nPING\r\n"):format(subject, last_id), 60, "PONG\r\n")
end

--- Adds the operations, by name.
---@param operations table<string, leaks.operation>
function M.add_operations(operations)
  for route in pairs(jetstream_permissions) do
    operations["nats " .. route] = route ~= "$KV" and function(...) return jetstream_request(route, ...) end or nil
  end
  for _, publish in ipairs(PUBLISHES) do
    operations["nats " .. table.concat(publish, " ")] = function(user, zone, other_zone)
      local function fill(text) return text and (text:gsub("%u+", { ZONE = zone, OTHER = other_zone })) end
      return request(user, fill(publish[1]), publish[1]:find "count" and "" or "1", fill(publish[2]), zone == "team")
    end
  end
  for _, subject in ipairs(SUBSCRIPTIONS) do
    operations["nats SUB " .. subject] = function(user, zone) return subscribe(user, (subject:gsub("ZONE", zone))) end
  end
end

--- Subscribes to a zone's subjects, and starts push consumers of its stream and its buckets.
---@param user leaks.user
---@param zone string
function M.open_handles(user, zone)
  subscribe(user, zone .. ".>")
  for _, stream in ipairs { zone .. "-log", "KV_" .. zone, "KV_redis" .. worlds.DATABASES[zone] } do
    request(user, "$JS.API.CONSUMER.CREATE." .. stream, json.encode {
      stream_name = stream,
      config = { ack_policy = "none", deliver_policy = "new", deliver_subject = ("_INBOX.%s.push"):format(user.name) },
    })
  end
end

return M
