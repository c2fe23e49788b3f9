-- The MQTT source. The broker retains messages while the client is disconnected, and discards one only when it is
-- acknowledged, which happens once the record is durable (OASIS, "MQTT Version 5.0", 4.3 and 4.4).
--
-- The connector has its own client, because libmosquitto and Paho acknowledge a message before they deliver it, so a
-- crash would lose the messages that were not yet stored.
--
--     broker ── PUBLISH ──→ buffer ── durable ──→ PUBACK (QoS 1) or PUBREC (QoS 2)
--
-- A QoS 1 message is repeated if the connection breaks before its acknowledgement arrives. A QoS 2 message is not,
-- because the client remembers its packet ID. A crash loses those IDs, and in-flight messages are then repeated.

local backoff <const> = require "mycorrizal.backoff"
local core <const> = require "mycorrizal.core"
local durable_accept <const> = require "mycorrizal.connector.durable_accept"
local deep_equal <const> = require "mycorrizal.util.deep_equal"
local loop <const> = require "mycorrizal.io.loop"
local mqtt_client <const> = require "connectors.mqtt.client"
local records <const> = require "connectors.mqtt.records"
local settings <const> = require "connectors.mqtt.settings"
local task <const> = require "mycorrizal.task"

local RETRY_SECONDS_MIN <const>, RETRY_SECONDS_MAX <const> = 0.1, 30
local STABLE_CONNECTION_MS <const> = 10000 -- a connection that lasts this long resets the backoff

---@class connectors.mqtt.subscriptions The state that the workflow stores for this source (`context.place`).
---@field topics string[] the topics to which the broker's session is subscribed
---@field qos integer

local function list_difference(list, others)
  local is_excluded, result = {}, {}
  for _, item in ipairs(others) do is_excluded[item] = true end
  for _, item in ipairs(list) do
    if not is_excluded[item] then result[#result + 1] = item end
  end
  return result
end

-- Subscribes and unsubscribes so that the broker's session matches the workflow's definition. The stored topics are
-- renewed, because the broker may have restored the session from an older snapshot.
local function update_subscriptions(self, client)
  local wanted_topics <const>, stored = self.options.topics, self.context.place
  if stored and not client.is_session_present then
    self.context.log("warn", "the MQTT broker no longer has this client's session: messages published while it was "
      .. "disconnected are lost")
    stored, self.context.place = nil, nil
  end
  local subscribed_topics <const> = stored and stored.qos == self.options.qos and stored.topics or {}
  local removed_topics <const> = list_difference(stored and stored.topics or {}, wanted_topics)
  local added_topics <const> = list_difference(wanted_topics, subscribed_topics)
  local kept_topics <const> = list_difference(wanted_topics, added_topics)
  local ok, message, code = true, nil, nil
  if removed_topics[1] then ok, message, code = client:unsubscribe(removed_topics) end
  if ok and added_topics[1] then ok, message, code = client:subscribe(added_topics, self.options.qos) end
  if ok and kept_topics[1] then ok, message, code = client:renew(kept_topics, self.options.qos) end
  return ok, message, code
end

-- Logs the topics that the broker has accepted, and stores those that the session may have, if they have changed.
local function on_subscribed(self, topics, possible_topics)
  local place <const> = { topics = possible_topics, qos = self.options.qos }
  if topics[1] then
    self.context.log("info", ("subscribed to %s at %s"):format(table.concat(topics, ", "), self.server.name))
  end
  if self.context.dry or deep_equal(place, self.context.place) then return true end
  self.context.place = place
  return self.context.remember(place)
end

local function store_messages(self, messages)
  local complete_messages <const> = {}
  for _, message in ipairs(messages) do
    if message.is_whole and not message.is_repeated then
      complete_messages[#complete_messages + 1] = message
    elseif not message.is_repeated then
      self.context.lost(1)
      self.context.log("warn", ("skipped a message on topic %s because it is too large"):format(message.topic))
    end
  end
  return not complete_messages[1] or self.acceptor:keep(self.read(complete_messages))
end

-- Receives and stores messages until the connection ends. Returns the reason, or nil if the source was closed.
local function receive_messages(self, client)
  local ok, message = update_subscriptions(self, client)
  local announced
  while ok do
    local topics, possible_topics = client:subscribed_topics(self.options.topics, (self.context.place or {}).topics)
    if topics and not deep_equal(topics, announced) then
      announced, ok, message = topics, on_subscribed(self, topics, possible_topics)
      if not ok then return message end
    end
    local messages
    messages, message = client:receive()
    if not messages then return message end
    if messages[1] then
      if not store_messages(self, messages) then return nil end
      core.fault "mqtt.kept"
      client:acknowledge(messages)
    end
  end
  return message
end

local function connect_and_receive(self)
  local client <close>, message = mqtt_client.connect(self.session, self.server)
  if not client then return message end
  self.last_logged_error = nil
  return receive_messages(self, client)
end

local function reconnect_loop(self)
  local retry_backoff <const> = backoff.new(RETRY_SECONDS_MIN, RETRY_SECONDS_MAX, 0.25)
  while not self.is_closed do
    local started_ms <const> = loop.now_ms()
    local message <const> = connect_and_receive(self)
    if self.is_closed then return end
    if message and message ~= self.last_logged_error then
      self.context.log("warn", ("%s: %s; retrying"):format(self.server.name, message))
      self.last_logged_error = message
    end
    if loop.now_ms() - started_ms > STABLE_CONNECTION_MS then retry_backoff:reset() end
    task.sleep(retry_backoff:next())
  end
end

local function listen(options, context)
  local server, message, code = settings.parse(options, context)
  if not server then return nil, message, code end
  local self = {
    options = options, context = context, server = server, acceptor = durable_accept.new(context),
    read = records.new_converter(context.engine),
    session = { client = settings.client_id(options, context), version = 5, received = {}, log = context.log },
  }
  self.task = task.start(reconnect_loop, self)
  return self
end

return {
  name = "mqtt", title = "MQTT", kind = "source", remembers = true,
  doc = "Subscribes to topics on an MQTT broker and reads their messages.",
  options = settings.OPTIONS,
  listen = listen,
  close = function(self)
    self.is_closed = true
    self.task:cancel()
  end,
}
