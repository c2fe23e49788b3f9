-- An MQTT client connection that receives messages, and acknowledges them only when the caller requests it.

local connect <const> = require "mycorrizal.io.connect"
local loop <const> = require "mycorrizal.io.loop"
local packets <const> = require "connectors.mqtt.packets"
local task <const> = require "mycorrizal.task"

local M <const> = {}

local CONNECT_TIMEOUT <const> = "10s"
local DISCONNECT_TIMEOUT <const> = "1s"
local KEEP_ALIVE_SECONDS <const> = 30
local RECEIVE_MAXIMUM <const> = 1000 -- unacknowledged messages that the broker may have in flight
local DUP_FLAG <const> = 8
local DRAIN_PINGS_MAX <const> = 1000 -- round trips after which a queue that is never empty counts as drained
local PACKET_SIZE_MAX <const> = 4 << 20
local OVERSIZED_PREFIX_BYTES <const> = 128 * 1024 -- bytes of an oversized packet to read, for its topic and properties

---@class connectors.mqtt.session State that outlives a connection.
---@field client string the MQTT client ID
---@field version integer
---@field received table<integer, true> packet IDs of stored QoS 2 messages that the broker has not yet released
---@field log fun(level: string, message: string)

---@class connectors.mqtt.client
---@field is_session_present boolean the broker resumed an existing session
---@field private qos integer? the requested QoS
---@field private disconnect { message: string, code: string }? why the broker disconnected
---@field private rejected table<string, function> the method that retries the rejected request, by topic
---@field private renewal { topics: string[], pings_left: integer }? a renewal that waits for the queue to drain
---@field private renewed_patterns string[] Lua patterns for the renewed topic filters; see renew()
---@field private pending_pings integer
---@field private is_quiet boolean? only ping responses have arrived since the renewal's last ping
---@field private connection myco.io.stream|myco.io.tls
---@field private session connectors.mqtt.session
---@field private buffer string received bytes that have not been parsed yet
---@field private skip_bytes integer bytes of an oversized packet that remain to be discarded
---@field private pending_topics table<integer, string[]> unacknowledged (un)subscribe requests, by packet ID
---@field private last_packet_id integer
---@field private is_reading boolean? a read is waiting for data from the broker
---@field private received_ms number
---@field private keep_alive integer Seconds within which the broker must receive a packet.
---@field private ping_task myco.task?
local Client <const> = {}
Client.__index = Client

local function read_into_buffer(self)
  self.is_reading = true
  local bytes, message, code = self.connection:read()
  self.is_reading, self.received_ms = false, loop.now_ms()
  if not bytes then return nil, self.timeout_message or message, code end
  local skipped_bytes <const> = math.min(self.skip_bytes, #bytes)
  self.skip_bytes, self.buffer = self.skip_bytes - skipped_bytes, self.buffer .. bytes:sub(skipped_bytes + 1)
  return true
end

-- Returns the packet at `offset` and the offset of the next one, or nil if more bytes are needed. For an oversized
-- packet, only the start is available and `is_whole` is false.
local function next_packet(self, offset)
  local kind, flags, from, to = packets.read_header(self.buffer, offset)
  if not kind then return nil end
  local is_whole <const> = to <= #self.buffer + 1
  if not is_whole and (to - from <= PACKET_SIZE_MAX or #self.buffer - from < OVERSIZED_PREFIX_BYTES) then return nil end
  if not is_whole then self.skip_bytes = to - #self.buffer - 1 end
  return { kind = kind, flags = flags, from = from, to = to, is_whole = is_whole and to - from <= PACKET_SIZE_MAX }, to
end

-- Reads the CONNACK, which must be the broker's first packet.
local function read_connack(self)
  local packet, next_offset
  repeat
    local ok, message, code = read_into_buffer(self)
    if not ok then return nil, message, code end
    packet, next_offset = next_packet(self, 1)
  until packet
  if packet.kind ~= packets.CONNACK then
    return nil, "MQTT protocol error: the broker sent another packet before acknowledging the connection", "EPROTO"
  end
  local is_session_present, reason_code, reason, keep_alive = packets.read_connack(self.buffer, packet.from, packet.to)
  self.buffer = self.buffer:sub(next_offset)
  self.is_session_present = is_session_present
  if keep_alive and keep_alive > 0 then self.keep_alive = math.min(keep_alive, KEEP_ALIVE_SECONDS) end
  if reason_code == 0 then return true end
  local message, code = packets.describe_reason_code(reason_code, packet.to - packet.from == 2)
  return nil, ("the broker rejected the connection: %s%s"):format(message, reason and (" (%s)"):format(reason) or ""),
    code
end

local function handshake(self, options)
  local session <const> = self.session
  local ok, message, code = self.connection:write(packets.encode_connect {
    client = session.client, user = options.user, password = options.password, alive = KEEP_ALIVE_SECONDS,
    session = options.session, window = RECEIVE_MAXIMUM, version = session.version,
  })
  if ok then ok, message, code = read_connack(self) end
  if ok and not self.is_session_present then session.received = {} end
  return ok, message, code
end

local function open_connection(session, options)
  local connection, message, code = connect.connect(options.host, options.port, options.files)
  if not connection then return nil, message, code end
  local self, is_open = setmetatable({
    connection = connection, session = session, buffer = "", skip_bytes = 0, last_packet_id = 0, pending_topics = {},
    received_ms = loop.now_ms(), keep_alive = KEEP_ALIVE_SECONDS, pending_pings = 0, rejected = {},
    renewed_patterns = {},
  }, Client), false
  local _ <close> = setmetatable({}, { __close = function() -- also runs on a timeout
    if not is_open then connection:close() end
  end })
  is_open, message, code = handshake(self, options)
  if not is_open then return nil, message, code end
  return self
end

local function ping(self)
  self.pending_pings = self.pending_pings + 1
  return self.connection:write(packets.PING)
end

local function keep_alive_loop(self)
  while true do
    task.sleep(self.keep_alive / 2)
    if self.is_reading and loop.now_ms() - self.received_ms > 1500 * KEEP_ALIVE_SECONDS then
      self.timeout_message = "the broker stopped responding"
      return self.connection:close()
    end
    if not ping(self) then return end
    if not self.renewal and not next(self.pending_topics) then -- No topic can be added while a retry yields.
      for topic, retry in pairs(self.rejected) do retry(self, { topic }, self.qos) end
    end
  end
end

--- Connects to the broker. If the broker does not support MQTT 5, the session falls back to 3.1.1.
---@param session connectors.mqtt.session
---@param options { host: string, port: integer, files: myco.io.tls.files?, user: string?, password: string?,
---  session: integer }
---@return connectors.mqtt.client?
---@return string? message
---@return string? code
function M.connect(session, options)
  local self, message, code = task.deadline(CONNECT_TIMEOUT, open_connection, session, options)
  if not self and code == "ENOTSUP" and session.version == 5 then
    session.version = 4
    self, message, code = task.deadline(CONNECT_TIMEOUT, open_connection, session, options)
  end
  if not self then return nil, message, code end
  self.ping_task = task.start(keep_alive_loop, self)
  return self
end

--- Sends a SUBSCRIBE. If the broker rejects a topic, the client warns, and retries it after each keep-alive ping.
---@param topics string[]
---@param qos integer
---@return true?
---@return string? message
---@return string? code
function Client:subscribe(topics, qos)
  self.last_packet_id, self.qos = self.last_packet_id % 0xFFFF + 1, qos
  self.pending_topics[self.last_packet_id] = topics
  return self.connection:write(packets.encode_subscribe(self.last_packet_id, topics, qos, self.session.version))
end

---@param topics string[]
---@return true?
---@return string? message
---@return string? code
function Client:unsubscribe(topics)
  self.last_packet_id = self.last_packet_id % 0xFFFF + 1
  self.pending_topics[self.last_packet_id] = topics
  return self.connection:write(packets.encode_unsubscribe(self.last_packet_id, topics, self.session.version))
end

--- Subscribes again to topics that the session should have. Version 3.1.1 then repeats their retained messages, which
--- look like undelivered ones in the broker's queue. So receive() drains the queue, subscribes, and from then on marks
--- the retained messages of these topics with `is_repeated`. Newly published messages never have the retain flag.
---@param topics string[]
---@param qos integer
---@return true?
---@return string? message
---@return string? code
function Client:renew(topics, qos)
  if self.session.version == 5 then return self:subscribe(topics, qos) end
  self.renewal, self.qos = { topics = topics, pings_left = DRAIN_PINGS_MAX }, qos
  return true
end

-- Converts a topic filter to a Lua pattern for a topic followed by "/". A wildcard does not match a leading "$".
local function filter_to_pattern(filter)
  local levels <const> = filter:gsub("[^%w/+#]", "%%%0"):gsub("%+", "[^/]*") .. "/$"
  return (filter:find "^[+#]" and "^%f[^\0$]" or "^") .. levels:gsub("#/%$$", "")
end

-- The queue is drained if everything was acknowledged before a ping, and only the response has arrived since.
local function continue_renewal(self, renewal)
  if self.is_quiet or renewal.pings_left == 0 then
    self.renewal = nil
    for i, filter in ipairs(renewal.topics) do self.renewed_patterns[i] = filter_to_pattern(filter) end
    return self:subscribe(renewal.topics, self.qos)
  end
  self.is_quiet, renewal.pings_left = true, renewal.pings_left - 1
  return ping(self)
end

---@class connectors.mqtt.incoming The result of parsing the buffered packets.
---@field messages connectors.mqtt.message[]
---@field acks string[] acknowledgement packets to send immediately

local function on_suback(self, packet)
  local id, codes = packets.read_suback(self.buffer, packet.from, packet.to, self.session.version)
  local is_subscription <const> = packet.kind == packets.SUBACK
  for i, topic in ipairs(self.pending_topics[id] or {}) do
    local is_rejected <const> = codes[i] and codes[i] >= 0x80
    if is_subscription and assert(codes[i], "a reason code is missing") < self.qos then
      self.session.log("warn", ("the MQTT broker granted only QoS %d for %s, so messages may be %s")
        :format(codes[i], topic, codes[i] == 0 and "lost" or "duplicated"))
    elseif is_rejected and not self.rejected[topic] then
      self.session.log("warn", ("the MQTT broker rejected the %s %s: %s; retrying"):format(
        is_subscription and "subscription to" or "unsubscription from", topic, packets.describe_reason_code(codes[i])))
    end
    self.rejected[topic] = is_rejected and (is_subscription and Client.subscribe or Client.unsubscribe) or nil
  end
  self.pending_topics[id] = nil
end

local function on_disconnect(self, packet)
  self.disconnect = { message = "the broker closed the connection", code = "ENOTCONN" }
  if packet.to == packet.from then return end
  local message <const>, code <const> = packets.describe_reason_code(self.buffer:byte(packet.from))
  self.disconnect = { message = ("%s: %s"):format(self.disconnect.message, message), code = code }
end

-- Collects a message. A redelivered QoS 2 message that is already stored is only acknowledged again. Only the DUP
-- flag proves a redelivery, because a broker that has lost its latest state assigns packet IDs again.
local function on_publish(self, packet, incoming)
  local packet_end <const> = math.min(packet.to, #self.buffer + 1)
  local message <const> = packets.read_publish(self.buffer, packet.flags, packet.from, packet_end, self.session.version)
  message.is_whole = packet.is_whole
  for _, pattern in ipairs(message.retained and self.renewed_patterns or {}) do
    message.is_repeated = message.is_repeated or (message.topic .. "/"):find(pattern) ~= nil
  end
  if message.qos == 2 and packet.flags & DUP_FLAG ~= 0 and self.session.received[message.id] then
    table.insert(incoming.acks, packets.encode_ack(packets.PUBREC, message.id))
  else
    table.insert(incoming.messages, message)
  end
end

local function on_pubrel(self, packet, incoming)
  local id <const> = string.unpack(">I2", self.buffer, packet.from)
  self.session.received[id] = nil
  table.insert(incoming.acks, packets.encode_ack(packets.PUBCOMP, id))
end

local PACKET_HANDLERS <const> = {
  [packets.PUBLISH] = on_publish, [packets.PUBREL] = on_pubrel, [packets.SUBACK] = on_suback,
  [packets.UNSUBACK] = on_suback, [packets.DISCONNECTED] = on_disconnect,
  [packets.PINGRESP] = function(self) self.pending_pings = math.max(0, self.pending_pings - 1) end,
}

-- Handles all complete packets in the buffer. Raises an error if they are not valid MQTT.
local function handle_packets(self, incoming)
  local offset = 1
  local packet, next_offset = next_packet(self, offset)
  while packet do
    local handler <const> = PACKET_HANDLERS[packet.kind]
    if handler then handler(self, packet, incoming) end
    offset, self.is_quiet = next_offset, self.is_quiet and packet.kind == packets.PINGRESP
    packet, next_offset = next_packet(self, offset)
  end
  self.buffer = self.buffer:sub(offset)
end

--- Waits for messages and returns them. Also returns, possibly with none, when the last subscription is accepted.
---@return connectors.mqtt.message[]?
---@return string? message
---@return string? code
function Client:receive()
  while true do
    local received <const>, had_pending <const> = { messages = {}, acks = {} }, next(self.pending_topics) ~= nil
    local is_valid, parse_error = pcall(handle_packets, self, received)
    if not is_valid then return nil, "the broker sent an invalid MQTT packet: " .. tostring(parse_error), "EPROTO" end
    if received.acks[1] then self.connection:write(table.concat(received.acks)) end
    if received.messages[1] or had_pending and not next(self.pending_topics) then return received.messages end
    if self.disconnect then return nil, self.disconnect.message, self.disconnect.code end
    local is_idle <const> = self.pending_pings == 0 and not next(self.pending_topics)
    if self.renewal and is_idle then continue_renewal(self, self.renewal) end
    local ok, message, code = read_into_buffer(self)
    if not ok then return nil, message, code end
  end
end

--- Returns the topics that the session has instead of the wanted ones, or nil while the broker's responses are pending.
---@param wanted string[]
---@param previous string[]? the topics that the session had before
---@return string[]?
---@return string[]? possible also has the topics whose renewal was rejected, because the broker may still deliver them
function Client:subscribed_topics(wanted, previous)
  if next(self.pending_topics) then return nil end
  local topics <const> = {}
  for _, topic in ipairs(wanted) do topics[#topics + 1] = not self.rejected[topic] and topic or nil end
  for topic, retry in pairs(self.rejected) do topics[#topics + 1] = retry == Client.unsubscribe and topic or nil end
  local possible <const> = table.move(topics, 1, #topics, 1, {})
  for _, topic in ipairs(previous or {}) do
    possible[#possible + 1] = self.rejected[topic] == Client.subscribe and topic or nil
  end
  return topics, possible
end

--- Acknowledges stored messages. If the connection breaks before the broker receives this, it sends them again.
---@param messages connectors.mqtt.message[]
function Client:acknowledge(messages)
  local acks <const> = {}
  for _, message in ipairs(messages) do
    if message.qos == 2 then self.session.received[message.id] = true end
    if message.qos > 0 then
      acks[#acks + 1] = packets.encode_ack(message.qos == 2 and packets.PUBREC or packets.PUBACK, message.id)
    end
  end
  if acks[1] then self.connection:write(table.concat(acks)) end
end

--- Sends DISCONNECT, even if the task is cancelled, and closes the connection. The broker retains the session.
function Client:close()
  self.ping_task:cancel()
  task.shield(task.deadline, DISCONNECT_TIMEOUT, self.connection.write, self.connection, packets.DISCONNECT)
  self.connection:close()
end
Client.__close = Client.close

return M
