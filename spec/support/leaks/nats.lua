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

local function send(user, description, bytes, seconds, ...)
  if not user.connections.nats or user.connections.nats.is_closed then user.connections.nats = connect(user) end
  local reply <const> = user.connections.nats:ask("NATS " .. description, bytes, seconds, "%-ERR", ...)
  if not reply then return "failed" end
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
    may_be_silent and 0.02 or 60, ("MSG %s .*\r\n.*\r\n"):format(inbox),
    subject:find "NEXT" and "MSG %S+ 1 %$JS%.ACK.*\r\n.*\r\n" or nil) -- A fetched message keeps its own subject.
end

local function stream_config(stream, other_zone)
  local subject <const> = stream:gsub("%-", ".")
  local config <const> = { name = stream, subjects = { subject, subject .. ".>" } }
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

local function subject_of(route, stream, consumer)
  local subject <const> = "$JS." .. route .. (jetstream_permissions[route] and "." .. stream or "")
  if route == "ACK" or route == "FC" then return ("%s.%s.1.1.1.1.0"):format(subject, consumer) end
  local has_consumer <const> = route:find "CONSUMER" and not (route:find "NAMES" or route:find "LIST")
  return has_consumer and subject .. "." .. consumer or subject
end

local function random_request(route, user, zone, other_zone)
  local stream, consumer = stream_of(zone), pick { "group", "reader" }
  if route == "API.STREAM.CREATE" then stream = zone .. "-new" .. math.random(3) end
  local body = {}
  if route:find "STREAM.CREATE" or route:find "UPDATE" then
    body = stream_config(stream, other_zone)
  elseif route:find "CREATE" then
    body = consumer_config(user, stream, consumer, other_zone)
  elseif route:find "GET" or route:find "MSG.DELETE" then
    body = pick { { seq = 1 }, { last_by_subj = ">" }, { last_by_subj = "$KV." .. other_zone .. ".string" } }
  elseif route:find "INFO" then
    body = { subjects_filter = ">" }
  end
  return request(user, subject_of(route, stream, consumer), next(body) and json.encode(body) or "", nil,
    route == "ACK" or route == "FC" or route:find "NEXT")
end

local VALID_STREAM <const> = { name = "team-valid", subjects = { "team.valid" }, allow_direct = true }
local VALID_CONSUMER <const> = {
  stream_name = VALID_STREAM.name,
  config = {
    durable_name = "valid", ack_policy = "explicit", priority_policy = "pinned_client", priority_groups = { "first" },
  },
}
local VALID_BODIES <const> = {
  ["API.STREAM.CREATE"] = VALID_STREAM, ["API.STREAM.UPDATE"] = VALID_STREAM,
  ["API.CONSUMER.CREATE"] = VALID_CONSUMER, ["API.CONSUMER.DURABLE.CREATE"] = VALID_CONSUMER,
  ["API.STREAM.MSG.GET"] = { seq = 1 }, ["API.DIRECT.GET"] = { seq = 1 }, ["API.STREAM.MSG.DELETE"] = { seq = 1 },
  ["API.CONSUMER.UNPIN"] = { group = "first" }, ["API.CONSUMER.MSG.NEXT"] = { group = "first", batch = 1 },
}

local function send_valid(route, user)
  local body <const> = VALID_BODIES[route]
  return request(user, subject_of(route, VALID_STREAM.name, "valid"), body and json.encode(body) or "")
end

-- Sends a request with valid arguments, for a new stream that has one message and one consumer.
local function valid_request(route, user)
  send_valid("API.STREAM.DELETE", user)
  assert(send_valid("API.STREAM.CREATE", user) == "done", "cannot create the stream")
  assert(request(user, VALID_STREAM.subjects[1], "1") == "done", "cannot publish to the stream")
  assert(send_valid("API.CONSUMER.CREATE", user) == "done", "cannot create the consumer")
  return send_valid(route, user)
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

local function publish(subject, headers, user, zone, other_zone, must_be_valid)
  if must_be_valid then -- The member may have deleted or changed the stream.
    local stream <const> = subject:match "^ZONE%.(%a+)"
    if stream then request(user, "$JS.API.STREAM.DELETE.team-" .. stream, "") end
    user.world:repair_team()
    other_zone = zone
  end
  local function fill(text) return text and (text:gsub("%u+", { ZONE = zone, OTHER = other_zone })) end
  return request(user, fill(subject), subject:find "count" and "" or "1", fill(headers),
    zone == "team" and not must_be_valid)
end

local function subscribe(user, subject)
  last_id = last_id + 1
  return send(user, "SUB " .. subject, ("SUB %s s%d\r\nPING\r\n"):format(subject, last_id), 60, "PONG\r\n")
end

--- Adds the operations, by name.
---@param operations table<string, leaks.operation>
function M.add_operations(operations)
  for route in pairs(jetstream_permissions) do
    operations["nats " .. route] = route ~= "$KV" and function(user, zone, other_zone, must_be_valid)
      if must_be_valid and route ~= "FC" then return valid_request(route, user) end -- FC never gets a reply.
      return random_request(route, user, zone, other_zone)
    end or nil
  end
  for _, row in ipairs(PUBLISHES) do
    operations["nats " .. table.concat(row, " ")] = function(...) return publish(row[1], row[2], ...) end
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
