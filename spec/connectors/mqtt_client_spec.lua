-- Tests the MQTT client on a mock connection, which controls where each read ends. mqtt_spec.lua uses a real broker.

package.path = package.path:find("./modules/?.lua", 1, true) and package.path
  or "./modules/?.lua;./modules/?/init.lua;" .. package.path

local client <const> = require "connectors.mqtt.client"
local helper <const> = require "spec.support.helper"
local host <const> = require "mycorrizal.io.connect"
local packets <const> = require "connectors.mqtt.packets"

describe("the MQTT client", function()
  local CONNACK <const> = "\x20\6\0\0\3\x13\0\1" -- This CONNACK packet sets the Server Keep Alive property to 1 second.
  local real_connect <const> = host.connect
  after_each(function() host.connect = real_connect end)

  local function connect(reads, version)
    local written <const>, warnings <const> = {}, {}
    host.connect = function()
      return {
        read = function() return table.remove(reads, 1), "closed", "ECLOSED" end,
        write = function(_, bytes)
          written[#written + 1] = bytes
          return true
        end,
        close = function() end,
      }
    end
    local options <const> = { host = "127.0.0.1", port = 0, session = 0 }
    local session <const> = {
      client = "a", version = version or 5, received = {}, log = function(_, text) table.insert(warnings, text) end,
    }
    return assert(client.connect(session, options)), written, warnings
  end

  it("reads the same messages when the input is split at any byte", function()
    local long <const> = ("x"):rep(200)
    local bytes <const> = CONNACK .. "\x32\x16\0\1a\0\7\x0e\x26\0\1k\0\1v\x26\0\1k\0\1won" .. "\xD0\0"
      .. "\x30\xCC\1\0\1b\0" .. long
    for cut = 0, #bytes do
      local connection <close>, found <const> = connect { bytes:sub(1, cut), bytes:sub(cut + 1) }, {}
      for messages in connection.receive, connection do table.move(messages, 1, #messages, #found + 1, found) end
      assert.same({
        {
          topic = "a", id = 7, qos = 1, payload = "on", properties = { k = { "v", "w" } }, retained = false,
          is_whole = true,
        },
        { topic = "b", qos = 0, payload = long, retained = false, is_whole = true },
      }, found)
    end
  end)

  it("keeps receiving after a rejected subscription, warns once, and retries only that topic", function()
    local connection <close>, written <const>, warnings <const> = connect {
      CONNACK, "\x90\5\0\1\0\1\x87" .. "\x31\6\0\1a\0on", "\x30\7\0\1a\0off",
      "\x90\4\0\2\0\x87" .. "\x30\5\0\1a\0x", "\x90\4\0\3\0\1",
    }
    assert(connection:renew({ "a", "b" }, 1))
    assert.equal("on", assert(connection:receive())[1].payload)
    assert.equal("off", assert(connection:receive())[1].payload)
    assert.same({ { "a" }, { "a" } }, { connection:subscribed_topics { "a", "b" } })
    assert.same({ { "a" }, { "a", "b" } }, { connection:subscribed_topics({ "a", "b" }, { "b" }) })
    for id = 2, 3 do
      assert.not_same({ "a", "b" }, connection:subscribed_topics { "a", "b" })
      helper.wait_until("a retry", 10, function()
        return table.concat(written):find(packets.encode_subscribe(id, { "b" }, 1, 5), 1, true)
      end)
      assert(connection:receive())
    end
    assert.same({ "a", "b" }, connection:subscribed_topics { "a", "b" })
    assert.equal(1, #warnings)
    assert.matches("rejected the subscription to b", warnings[1])
  end)

  it("keeps receiving after a rejected unsubscription, and retries it", function()
    local connection <close>, written <const> = connect { CONNACK, "\xB0\4\0\1\0\x87", "\x30\6\0\1a\0on" }
    assert(connection:unsubscribe { "b" })
    assert.same({}, connection:receive())
    assert.same({ "a", "b" }, connection:subscribed_topics { "a" })
    assert.equal("on", assert(connection:receive())[1].payload)
    helper.wait_until("a retry", 10, function()
      return table.concat(written):find(packets.encode_unsubscribe(2, { "b" }, 5), 1, true)
    end)
  end)

  it("marks late retained messages as repeated only for renewed topics (protocol level 4)", function()
    local PONG <const> = "\xD0\0"
    local reads <const> = { "\x20\2\1\0", "\x90\3\0\1\1", PONG, "\x90\6\0\2\1\1\1\1", PONG, PONG }
    local expected <const> = {
      a = true, ["a/b/c"] = true, ab = false, ["x/1/y"] = true, ["x//y"] = true, ["x/1/2/y"] = false,
      ["x/1/y/z"] = false, ["p-q.r$"] = true, ["p-qxr$"] = false, ["n/up"] = true, ["$SYS/up"] = false, new = false,
    }
    for topic in pairs(expected) do reads[#reads + 1] = string.pack("Bs1", 0x31, string.pack(">s2", topic)) end
    local connection <close>, found <const> = connect(reads, 4), {}
    assert(connection:subscribe({ "new" }, 1))
    assert(connection:renew({ "a/#", "x/+/y", "p-q.r$", "+/up" }, 1))
    for messages in connection.receive, connection do
      for _, message in ipairs(messages) do found[message.topic] = message.is_repeated or false end
    end
    assert.same(expected, found)
  end)

  it("delivers a new QoS 2 message with the packet ID of an unreleased one, as after a broker's rollback", function()
    local NEW <const>, REPEATED <const> = "\x34\7\0\1a\0\7\0", "\x3C\7\0\1a\0\7\0"
    local connection <close> = connect { CONNACK, NEW .. "x", REPEATED .. "x", NEW .. "y" }
    connection:acknowledge(assert(connection:receive()))
    assert.equal("y", assert(connection:receive())[1].payload)
  end)

  it("pings as often as the broker's Server Keep Alive requires", function()
    local _ <close>, written <const> = connect { CONNACK }
    -- Without the Server Keep Alive property, the client would ping only every 15 seconds.
    helper.wait_until("two pings", 25, function() return written[3] end)
    assert.same({ packets.PING, packets.PING }, { written[2], written[3] })
  end)
end)
