-- Messages of an MQTT broker, by topics. The broker keeps them while nobody is here, and forgets one only when it is
-- told that it came, which it is once the record is durable (OASIS, "MQTT Version 5.0", 4.3 and 4.4).
--
-- The client is our own: libmosquitto and Paho's library acknowledge a message before they hand it over, so that one
-- that was not stored yet would be lost with the process.
--
--     broker ── PUBLISH ──→ buffer ── durable ──→ PUBACK (quality 1) or PUBREC (quality 2)
--
-- Quality 1 comes again when the connection broke before that word arrived. Quality 2 does not, as long as the workflow
-- runs: the numbers of what came are known. Killed in between, they are not, and what was under way comes again.

local backoff <const> = require "mycorrizal.backoff"
local clients <const> = require "connectors.mqtt.client"
local core <const> = require "mycorrizal.core"
local keepers <const> = require "mycorrizal.connector.durable_accept"
local loop <const> = require "mycorrizal.io.loop"
local records <const> = require "connectors.mqtt.records"
local settings <const> = require "connectors.mqtt.settings"
local task <const> = require "mycorrizal.task"

local FIRST <const>, MOST <const> = 0.1, 30 -- seconds until the next try
local STEADY_MS <const> = 10000             -- a connection that lasted so long was a good one

---@class connectors.mqtt.place what is remembered
---@field topics string[] of the broker's session
---@field qos integer

-- ── Topics ──

-- Those of one list that are not in the other.
local function without(list, others)
  local known, rest = {}, {}
  for _, item in ipairs(others) do known[item] = true end
  for _, item in ipairs(list) do
    if not known[item] then rest[#rest + 1] = item end
  end
  return rest
end

-- Has the broker's session follow the definition.
local function ask_for_topics(self, client)
  local wanted <const>, place = self.options.topics, self.context.place
  if place and not client.is_known then
    self.context.log("warn", "the MQTT broker no longer has this client's session: messages published while it was "
      .. "disconnected are lost")
    place, self.context.place = nil, nil
  end
  local has <const> = place and place.qos == self.options.qos and place.topics or {}
  local gone <const>, new <const> = without(place and place.topics or {}, wanted), without(wanted, has)
  local ok, message, code = true, nil, nil
  if gone[1] then ok, message, code = client:unsubscribe(gone) end
  if ok and new[1] then ok, message, code = client:subscribe(new, self.options.qos) end
  self.is_new = gone[1] ~= nil or new[1] ~= nil
  return ok, message, code
end

-- The broker knows all topics now.
local function begin(self)
  self.is_begun = true
  self.context.log("info", ("subscribed to %s at %s"):format(table.concat(self.options.topics, ", "), self.server.name))
  if not self.is_new or self.context.dry then return true end
  self.context.place = { topics = self.options.topics, qos = self.options.qos }
  return self.context.remember(self.context.place)
end

-- ── Messages ──

local function keep(self, messages)
  local whole <const> = {}
  for _, message in ipairs(messages) do
    if message.is_whole then
      whole[#whole + 1] = message
    else
      self.context.lost(1)
      self.context.log("warn", ("skipped a message on topic %s because it is too large"):format(message.topic))
    end
  end
  return not whole[1] or self.keeper:keep(self.read(whole))
end

-- As long as the connection lasts. Returns why it ended; nothing: the source is closed.
local function follow(self, client)
  local ok, message = ask_for_topics(self, client)
  self.is_begun = false
  while ok do
    if not self.is_begun and client:is_settled() then
      ok, message = begin(self)
      if not ok then return message end
    end
    local messages
    messages, message = client:receive()
    if not messages then return message end
    if messages[1] then
      if not keep(self, messages) then return nil end
      core.fault "mqtt.kept"
      client:acknowledge(messages)
    end
  end
  return message
end

-- ── Connections ──

local function connect_and_follow(self)
  local client <close>, message = clients.connect(self.session, self.server)
  if not client then return message end
  self.said = nil
  return follow(self, client)
end

-- Again and again, ever more slowly while it does not last.
local function run(self)
  local delays <const> = backoff.new(FIRST, MOST, 0.25)
  while not self.is_closed do
    local began_ms <const> = loop.now_ms()
    local message <const> = connect_and_follow(self)
    if self.is_closed then return end
    if message and message ~= self.said then
      self.context.log("warn", ("%s: %s; retrying"):format(self.server.name, message))
      self.said = message
    end
    if loop.now_ms() - began_ms > STEADY_MS then delays:reset() end
    task.sleep(delays:next())
  end
end

local function listen(options, context)
  local server, message, code = settings.read(options, context)
  if not server then return nil, message, code end
  local self = {
    options = options, context = context, server = server, keeper = keepers.new(context),
    read = records.reader(context.engine),
    session = { client = settings.name(options, context), version = 5, received = {} },
  }
  self.task = task.start(run, self)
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
