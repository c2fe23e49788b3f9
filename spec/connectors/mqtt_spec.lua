-- Tests the mqtt source with a real broker. Each acknowledged message must be stored, even if the source or the broker
-- restarts.

package.path = package.path:find("./modules/?.lua", 1, true) and package.path
  or "./modules/?.lua;./modules/?/init.lua;" .. package.path

local contract = require "spec.support.contract"
local helper = require "spec.support.helper"
local listening = require "spec.support.listening_workflow"
local mosquitto = require "spec.support.mosquitto"
local mqtt = require "connectors.mqtt"
local mqtt_client = require "connectors.mqtt.client"
local packets = require "connectors.mqtt.packets"
local record = require "mycorrizal.record"
local records = require "connectors.mqtt.records"

describe("MQTT packets", function()
  it("encode their length in up to four bytes", function()
    local function look(...) return { packets.read_header(string.char(...), 1) } end
    assert.same({ 3, 2, 3, 3 + 127 }, look(0x32, 127))
    assert.same({ 3, 0, 6, 6 + 268435455 }, look(0x30, 0xff, 0xff, 0xff, 0x7f))
    assert.same({ nil, 0, 0, 0 }, look(0x30, 0xff, 0xff))
    assert.has_error(function() look(0x30, 0xff, 0xff, 0xff, 0xff) end,
      "a length field in the MQTT packet is malformed")
  end)

  it("do not let a payload forge the metadata fields", function()
    local read = records.new_converter(record.engine())
    assert.equal('{"_topic":"a","id":1}\n', read {
      { topic = "a", payload = '{"id":1,"_topic":"b","_retained":true,"_properties":{}}', retained = false },
    })
  end)
end)

describe("the mqtt source", function()
  local broker, source

  setup(function() broker = mosquitto.start() end)
  teardown(function() broker:close() end)
  after_each(function()
    if source then source:close() end
    source = nil
  end)

  local function start(options, url)
    source = listening.start(("{ 'mqtt', url = %q, %s }"):format(url or broker.url, options))
  end

  it("receives published messages with their topic and properties", function()
    broker:publish("house/attic/light", "on", "-r")
    start 'topics = { "house/+/light", "house/cellar/#" }'
    source:wait(1)
    broker:publish("house/attic/light", '{"on":false,"watt":1.50}')
    broker:publish("house/attic/door", "open")
    broker:publish("house/cellar/a/b", "21.5", "-V", "5", "-D", "publish", "user-property", "site", "berlin",
      "-D", "publish", "user-property", "site", "paris", "-D", "publish", "content-type", "text/plain")
    assert.same({
      { _topic = "house/attic/light", _retained = true, payload = "on" },
      { _topic = "house/attic/light", on = false, watt = 1.5 },
      {
        _topic = "house/cellar/a/b", payload = 21.5,
        _properties = { site = { "berlin", "paris" }, ["content-type"] = "text/plain" },
      },
    }, source:wait(3))
  end)

  for qos = 1, 2 do
    it(("receives QoS %d messages after an outage of the source or the broker"):format(qos), function()
      start(('topics = "away%d/#", qos = %d'):format(qos, qos))
      source:stop()
      broker:publish(("away%d/a"):format(qos), '{"n":1}')
      broker:stop()
      source:launch()
      helper.wait_until("a broker that is away", 60, function()
        return source:said():find("connection refused; retrying", 1, true)
      end)
      broker:go_on()
      broker:publish(("away%d/b"):format(qos), '{"n":2}')
      broker:stop()
      broker:go_on()
      broker:publish(("away%d/b"):format(qos), '{"n":3}')
      local found = {}
      helper.wait_until("the last one", 60, function()
        local seen = {}
        found = {}
        for _, each in ipairs(source:records()) do
          -- With QoS 1, the broker repeats all messages whose acknowledgement it missed, such as 1, 2, 1, 2.
          if qos == 2 or not seen[each.n] then found[#found + 1] = each.n end
          seen[each.n] = true
        end
        return found[#found] == 3
      end)
      assert.same({ 1, 2, 3 }, found)
    end)
  end

  it("unsubscribes from a topic that is removed from the workflow's definition", function()
    start 'topics = { "old/#", "same/#" }'
    source:stop()
    source:say_otherwise("old/#", "new/#")
    source:restart()
    helper.wait_until("the new topic", 60, function()
      broker:publish("new/a", "1")
      return #source:records() > 0
    end)
    broker:publish("old/a", "2")
    broker:publish("same/a", "3")
    helper.wait_until("the topic that stays", 60, function()
      local all = source:records()
      return all[#all]._topic == "same/a"
    end)
    for _, each in ipairs(source:records()) do assert.not_equal("old/a", each._topic) end
  end)

  -- The source uses 3.1.1 only if the broker rejects version 5, so this runs it in the test's process and sets that.
  local function listen(url, version, topics, place)
    local heard <const> = { lines = "", log = "" }
    heard.context = {
      engine = record.engine(), place = place, remember = function() return true end,
      log = function(_, text) heard.log = heard.log .. text .. "\n" end,
      keep = function(lines)
        heard.lines = heard.lines .. lines
        return true
      end,
    }
    local connect <const> = mqtt_client.connect
    mqtt_client.connect = function(session, options)
      session.version = version
      return connect(session, options)
    end
    local handle <const> =
      assert(mqtt.listen({ url = url, topics = topics, qos = 1, session = 600, client = "c" }, heard.context))
    return setmetatable(heard, { __close = function()
      mqtt_client.connect = connect
      mqtt.close(handle)
    end })
  end

  for _, version in ipairs { 5, 4 } do
    it(("restores a subscription that the broker has lost, and repeats no retained message (protocol level %d)")
      :format(version), function()
      local own <close> = mosquitto.start()
      own:publish("a", "retained", "-r")
      do
        local heard <close> = listen(own.url, version, { "a" })
        helper.wait_until("the retained message", 20, function() return heard.lines:find "retained" end)
      end
      own:publish("c", "first", "-r")
      -- The stored state lists b, which the session lacks, as after the broker has loaded an older snapshot.
      local heard <close> = listen(own.url, version, { "a", "b", "c" }, { topics = { "a", "b" }, qos = 1 })
      helper.wait_until("a message on b", 20, function()
        own:publish("b", "new")
        return heard.lines:find "new"
      end)
      own:publish("a", "last")
      helper.wait_until("the last message", 20, function() return heard.lines:find "last" end)
      assert.matches("first", heard.lines)
      assert.equal(1, select(2, heard.lines:gsub("_retained", "")))
    end)
  end

  it("delivers a new topic's retained message behind a backlog, but no repeated one (protocol level 4)", function()
    local own <close> = mosquitto.start()
    own:publish("a", "old", "-r")
    own:publish("b", "new", "-r")
    do
      local heard <close> = listen(own.url, 4, { "a" })
      helper.wait_until("the retained message", 20, function() return heard.lines:find "old" end)
    end
    assert.equal(0, own:publish_lines("a", ("queued\n"):rep(200), 1):wait_end())
    local heard <close> = listen(own.url, 4, { "a", "b" }, { topics = { "a" }, qos = 1 })
    helper.wait_until("the new topic's retained message", 20, function() return heard.lines:find "new" end)
    own:publish("a", "last")
    helper.wait_until("the last message", 20, function() return heard.lines:find "last" end)
    assert.equal(202, select(2, heard.lines:gsub("\n", "")))
  end)

  it("warns if the broker grants a lower QoS", function()
    local own <close> = mosquitto.start()
    own:stop()
    local settings <close> = assert(io.open(own.folder .. "/mosquitto.conf", "r+"))
    local text <const> = settings:read "a":gsub("allow_anonymous true", "%0\nmax_qos 0")
    assert(settings:seek "set" and settings:write(text) and settings:flush())
    own:go_on()
    local limited <close> = listening.start(("{ 'mqtt', url = %q, topics = 'a' }"):format(own.url))
    assert.matches("granted only QoS 0 for a", limited:said())
  end)

  it("passes the connector conformance suite", function()
    -- The conformance checks stall the source, and a broker with the default queue limit would then drop messages.
    local broker <close> = mosquitto.start(mosquitto.UNLIMITED_QUEUE) -- luacheck: ignore 431
    local line <const> = ('{"id":%%d,"large":7300000000000000123,"text":"%s"}\n'):format(("x"):rep(800))
    local topic, places = nil, 0
    local function new_place()
      places = places + 1
      -- Each check needs a new topic, because the broker queues messages for earlier sessions.
      topic = "contract/" .. places
      return {
        options = { url = broker.url, topics = { topic } },
        has = { '"large":7300000000000000123' }, many = 40000,
        away = function() broker:stop() end, back = function() broker:go_on() end,
      }
    end
    assert.same({}, contract.wrong(mqtt, new_place, function(heard, first, last)
      helper.wait_until("a broker that knows it", 20, function() return heard.said:find "subscribed to" end)
      local wanted <const> = heard.kept + last - first + 1
      contract.say(first, last, line, function(lines)
        assert.equal(0, broker:publish_lines(topic, lines, 1):wait_end())
      end, 50000)
      helper.wait_until("all records", 60, function() return heard.kept == wanted end)
    end))
  end)

  it("authenticates over TLS with a password from a file", function()
    local ca = ('ca = %q'):format(broker.ca)
    local user = ('user = "ana", password = secret %q, %s'):format(broker.password_file, ca)
    start('topics = "shop/#", ' .. user, broker.tls_url)
    broker:publish("shop/a", "here")
    assert.same({ { _topic = "shop/a", payload = "here" } }, source:wait(1))
  end)

  it("reports why it cannot connect, without revealing secrets", function()
    local user <const> = 'user = "ana", password = "wrong word"'
    for reason, what in pairs {
      ["the broker rejected the connection: the user is not authorized, or the password is wrong"] = {
        user, ca = broker.ca,
      },
      ["TLS: the certificate is not signed by a trusted CA"] = { user },
      ["TLS: the certificate is for another name"] = { user, ca = broker.ca, host = "127.0.0.1" },
      ["topics: 'a/#/b' is not a valid topic filter"] = { 'topics = "a/#/b"' },
      ["url: expected mqtt://HOST:PORT"] = { user, host = "ana:wrong word@localhost" },
    } do
      local url <const> = broker.tls_url:gsub("localhost", what.host or "localhost")
      local folder <const> = helper.new_folder()
      local more <const> = what.ca and ("ca = %q"):format(what.ca) or ""
      helper.write(folder .. "/in.lua", ('return { { "mqtt", url = %q, %s, %s %s }, { "stdout" } }'):format(
        url, what[1], what[1]:find "topics" and "" or 'topics = "shop/#",', more))
      local ran = helper.spawn { helper.build .. "/bin/mycorrizal", "workflow", "run", folder .. "/in.lua" }
      helper.wait_until(reason, 60, function() return ran.err:find(reason, 1, true) end)
      ran:kill "sigkill"
      ran:wait_end()
      assert.is_nil(ran.err:find("wrong word", 1, true))
      helper.remove(folder)
    end
  end)
end)
