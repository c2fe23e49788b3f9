-- The JetStream data of a release fixture: a stream with a durable consumer, and a key-value bucket with history.
-- `create` writes what ends up in snapshots, and `edit` what stays in journal records.

local json <const> = require "mycorrizal.json"

local M <const> = {}

local MESSAGES <const> = 10 -- published by each of `create` and `edit`

-- Returns the payload, headers and reply subject of the response.
local function request(client, subject, payload, header)
  local headers <const> = header and ("NATS/1.0\r\n%s\r\n\r\n"):format(header) or ""
  local sizes <const> = header and ("%d %d"):format(#headers, #headers + #payload) or #payload
  client:send(("%s %s _INBOX.fixture %s\r\n%s%s\r\n"):format(header and "HPUB" or "PUB", subject, sizes, headers,
    payload))
  local line <const> = assert(client:line(), "no response to " .. subject)
  local header_size <const> = tonumber(line:match "^HMSG.* (%d+) %d+\r\n") or 0
  local body <const> = client:read("^" .. ("."):rep(assert(tonumber(line:match "(%d+)\r\n"), line) + 2))
  return body:sub(header_size + 1, -3), body:sub(1, header_size), line:match " (%$JS%.ACK%S+)"
end

local function call(client, subject, payload, header)
  local text <const> = request(client, subject, type(payload) == "table" and json.encode(payload) or payload, header)
  local response <const> = assert(json.decode(text))
  assert(not response.error, ("%s: %s"):format(subject, text))
  return response
end

local function add_messages(client, phase)
  for i = 1, MESSAGES do call(client, "events." .. i % 3, phase .. i, ("Nats-Msg-Id: %s%d"):format(phase, i)) end
  for _ = 1, 3 do
    local _, _, acknowledge = request(client, "$JS.API.CONSUMER.MSG.NEXT.EVENTS.worker", "")
    request(client, assert(acknowledge), "+ACK")
  end
  for i = 1, 2 do call(client, "$KV.settings.colour", phase .. i) end
  call(client, "$KV.settings." .. phase, "value")
end

--- Creates the stream and the bucket, with the messages that the fixture holds in snapshots.
---@param client table a connection of spec.nats.plain that subscribes to _INBOX.fixture
function M.create(client)
  call(client, "$JS.API.STREAM.CREATE.EVENTS", { subjects = { "events.>" }, description = "fixture", max_msgs = 500 })
  call(client, "$JS.API.CONSUMER.CREATE.EVENTS",
    { stream_name = "EVENTS", config = { durable_name = "worker", ack_policy = "explicit" } })
  call(client, "$JS.API.STREAM.CREATE.KV_settings",
    { subjects = { "$KV.settings.>" }, max_msgs_per_subject = 5, discard = "new" })
  call(client, "$KV.settings.deleted", "value")
  add_messages(client, "old")
end

--- Writes the messages and deletions that the fixture holds in journal records.
---@param client table
function M.edit(client)
  add_messages(client, "new")
  call(client, "$JS.API.STREAM.MSG.DELETE.EVENTS", { seq = 12 })
  call(client, "$KV.settings.deleted", "", "KV-Operation: DEL")
end

--- Creates the bucket "later", which is not part of the fixture.
---@param client table
function M.add_bucket(client)
  call(client, "$JS.API.STREAM.CREATE.KV_later", { subjects = { "$KV.later.>" }, max_msgs_per_subject = 1 })
  call(client, "$KV.later.key", "shared")
end

--- Returns the stream, its consumer and the bucket, in the shape of expected.json.
---@param client table
---@return table
function M.read(client)
  local stream <const> = call(client, "$JS.API.STREAM.INFO.EVENTS", "")
  local consumer <const> = call(client, "$JS.API.CONSUMER.INFO.EVENTS.worker", "")
  local found = {
    description = stream.config.description, max_msgs = stream.config.max_msgs, last_seq = stream.state.last_seq,
    acknowledged = consumer.ack_floor.stream_seq, messages = {}, bucket = {},
    bucket_messages = call(client, "$JS.API.STREAM.INFO.KV_settings", "").state.messages,
  }
  for seq = 1, 2 * MESSAGES do
    local response <const> = json.decode((request(client, "$JS.API.STREAM.MSG.GET.EVENTS", json.encode { seq = seq })))
    local message <const> = response.message
    found.messages[seq] = message and { message.subject, message.hdrs, message.data } or response.error.err_code
  end
  for _, key in ipairs { "colour", "old", "new", "deleted" } do
    local value <const>, headers <const> = request(client, "$JS.API.DIRECT.GET.KV_settings.$KV.settings." .. key, "")
    found.bucket[key] = headers:match "KV%-Operation: %u+" or value
  end
  return found
end

return M
