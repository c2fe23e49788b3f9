-- Tests the core NATS protocol of the nats module. A client that sends invalid, partial or oversized input, or that
-- does not read, must not affect other clients. Unauthenticated clients get no messages, and revoked permissions end.

local certificates <const> = require "spec.support.certificates"
local helper <const> = require "spec.support.helper"
local plain <const> = require "spec.nats.plain"
local secured <const> = require "mycorrizal.io.tls"
local task <const> = require "mycorrizal.task"

local start <const>, talk <const> = plain.start, plain.talk

local UNREAD_BYTES <const> = 3 << 20

describe("the nats module", function()
  local folder, node, address

  setup(function()
    folder = helper.new_folder()
    node, address = start(folder, ('unread = "%d"'):format(UNREAD_BYTES))
  end)

  teardown(function()
    assert.equal(0, helper.stop_node(node))
    helper.remove(folder)
  end)

  it("supports INFO, SUB, PUB, HPUB, UNSUB, queue groups and no-responders replies", function()
    local one <close> = talk(address, '{"verbose":true,"headers":true,"no_responders":true}')
    assert.matches('^INFO {.*"max_payload":1048576.*"client_id":%d+,"client_ip":"127.0.0.1"}\r\n$', one.info)
    for field in ("server_id server_name version proto go host port headers"):gmatch "%S+" do -- Clients require these.
      assert.matches(('"%s":'):format(field), one.info, 1, true)
    end
    assert.equal("+OK\r\nPONG\r\n", one:ask "")
    assert.equal("+OK\r\n+OK\r\n+OK\r\nPONG\r\n", one:ask "SUB a.* 1\r\nsub  _INBOX.q.>\t2\r\nSUB b workers 3\r\n")
    local two <close> = talk(address, '{"verbose":false}')
    assert.equal("PONG\r\n", two:ask "PUB a.b 5\r\nhe\r\no\r\nPUB a.c _INBOX.w 0\r\n\r\nPUB b 1\r\n!\r\n")
    two:ask "HPUB a.d 18 19\r\nNATS/1.0\r\nA: b\r\n\r\n?\r\n"
    assert.equal("MSG a.b 1 5\r\nhe\r\no\r\nMSG a.c 1 _INBOX.w 0\r\n\r\nMSG b 3 1\r\n!\r\n"
      .. "HMSG a.d 1 18 19\r\nNATS/1.0\r\nA: b\r\n\r\n?\r\nPONG\r\n", one:ask "")
    local nobody <const> = one:ask "PUB nobody _INBOX.q.7 0\r\n\r\n"
    assert.equal("+OK\r\nHMSG _INBOX.q.7 2 16 16\r\nNATS/1.0 503\r\n\r\n\r\nPONG\r\n", nobody)
    assert.equal("+OK\r\nPONG\r\n", one:ask "UNSUB 1\r\n")
    two:ask "PUB a.b 1\r\nx\r\n"
    assert.equal("PONG\r\n", one:ask "")
  end)

  it("announces a new server to a client that was still in its handshake when the server appeared", function()
    local connecting <close> = talk(address)
    local connected <close> = talk(address, "{}")
    connected:ask ""
    local repl <const> = assert(require("pulse.client").connect(node.socket))
    finally(function() repl:close() end)
    assert(repl:request { op = "eval", code = 'offer = node.hypha:advertise("nats", { address = "127.0.0.1:1" })' })
    assert(connected:read '"127.0.0.1:1"')
    assert.equal("PONG\r\n", connecting:ask 'CONNECT {"verbose":false}\r\n')
    assert(connecting:read '"127.0.0.1:1"')
    assert(repl:request { op = "eval", code = "offer:close()" })
    assert(connected:read '"connect_urls":[%[{][%]}]')
  end)

  it("ends a subscription after the requested number of messages", function()
    local one <close> = talk(address, "{}")
    one:ask "SUB n 1\r\nUNSUB 1 2\r\n"
    local heard <const> = one:ask "PUB n 1\r\n1\r\nPUB n 1\r\n2\r\nPUB n 1\r\n3\r\n"
    assert.equal("MSG n 1 1\r\n1\r\nMSG n 1 1\r\n2\r\nPONG\r\n", heard)
  end)

  it("parses a message that is split across packets at any byte", function()
    local one <close> = talk(address, "{}")
    one:ask "SUB cut 1\r\n"
    local message <const> = "PUB cut 12\r\nhello\r\nworld\r\n"
    for at = 1, #message - 1 do
      one:send(message:sub(1, at))
      assert.equal("MSG cut 1 12\r\nhello\r\nworld\r\nPONG\r\n", one:ask(message:sub(at + 1)))
    end
    local long <const> = ("x"):rep(1 << 20)
    one:send("PUB cut 1048576\r\n" .. long .. "\r\n")
    assert.is_true("MSG cut 1 1048576\r\n" .. long .. "\r\n" == one:read "x\r\n")
  end)

  it("reports protocol errors without affecting other clients", function()
    local other <close> = talk(address, "{}")
    local half <close> = talk(address, "{}")
    half:send "PUB half 10\r\nhel"
    for bytes, error in pairs {
      ["GET / HTTP/1.1\r\n"] = "Unknown Protocol Operation", [("x"):rep(5000)] = "Maximum Control Line Exceeded",
      ["PUB a 1048577\r\n"] = "Maximum Payload Violation", ["PUB a 1\r\nxyz\r\n"] = "Parser Error",
      ["PUB a x\r\n"] = "Parser Error", ["PUB\r\n"] = "Parser Error", ["PUB a b c 1\r\n"] = "Parser Error",
      ["HPUB a 9 8\r\n"] = "Parser Error", ["SUB a\r\n"] = "Parser Error", ["UNSUB\r\n"] = "Parser Error",
      ["CONNECT {\r\n"] = "Parser Error", ["PUB a 99999999999999999999\r\n"] = "Parser Error",
    } do
      local bad <close> = talk(address, "{}")
      bad:send(bytes)
      assert.equal(("-ERR '%s'\r\n"):format(error), bad:line(), bytes:sub(1, 20))
      assert.is_nil(bad:line())
      assert.equal("PONG\r\n", other:ask "")
    end
    assert.matches("^%-ERR 'Invalid Subject.*PONG", other:ask "SUB a..b 1\r\n")
    assert.equal("-ERR 'Invalid Publish Subject'\r\nPONG\r\n", other:ask "PUB a.* 0\r\n\r\n")
    other:ask "SUB half 9\r\n"
    half:ask "lo, all\r\n"
    assert.equal("MSG half 9 10\r\nhello, all\r\nPONG\r\n", other:ask "")
  end)

  it("disconnects a slow consumer, and serves the other clients", function()
    local script <const> = [[exec 3<>"/dev/tcp/$1/$2"; printf 'SUB much 1\r\nPING\r\n' >&3
      while [ "${line:0:4}" != PONG ]; do read -r line <&3; done; echo asked; read -r _]]
    local slow <const> = helper.spawn({ "bash", "-c", script, "-", address:match "^(.*):(%d+)$" }, { talk = true })
    helper.wait_until("a slow one", 20, function() return slow.out == "asked\n" end)
    local other <close> = talk(address, "{}")
    other:ask "SUB much.last 1\r\n"
    local message <const> = "PUB much 1000000\r\n" .. ("x"):rep(1000000) .. "\r\n"
    helper.wait_until("the slow one to be closed", 30, function()
      other:ask(message)
      local shown = helper.pulse(node, { "-e", "return node.modules.nats.handle.counts().slow" }).out
      return shown:match "%d+" == "1"
    end)
    assert.equal("MSG much.last 1 2\r\nhi\r\nPONG\r\n", other:ask "PUB much.last 2\r\nhi\r\n")
    slow:hang_up()
    slow:wait_end()
  end)
end)

describe("a burst of messages to a slow NATS subscriber", function()
  local SIZE <const>, COUNT <const> = 100000, 400 -- far more than the socket buffers and the `unread` limit hold
  local folder, node, subscriber, publisher

  local function count(name)
    return tonumber(helper.pulse(node, { "-e", "return node.modules.nats.handle.counts()." .. name }).out:match "%d+")
  end

  -- Starts a node with this stall timeout and publishes the burst. Returns the publisher's task.
  local function burst(stall)
    local address
    node, address = start(folder, ('unread = "%d", stall = "%s"'):format(UNREAD_BYTES, stall))
    subscriber, publisher = talk(address, "{}"), talk(address, "{}")
    subscriber:ask "SUB burst 1\r\n"
    return task.spawn(function()
      for i = 1, COUNT do publisher:send(("PUB burst %d\r\n%s\r\n"):format(SIZE, ("%04d"):format(i):rep(SIZE // 4))) end
      return publisher:ask ""
    end)
  end

  before_each(function() folder = helper.new_folder() end)

  after_each(function()
    subscriber:close()
    publisher:close()
    assert.equal(0, helper.stop_node(node))
    helper.remove(folder)
  end)

  it("is delivered completely, and stalls the publisher but no other client", function()
    local publishing <const> = burst "1m"
    helper.wait_until("the publisher to wait", 20, function() return count "stalls" > 0 end)
    local other <close> = talk(subscriber.address, "{}")
    assert.equal("MSG else 1 2\r\nhi\r\nPONG\r\n", other:ask "SUB else 1\r\nPUB else 2\r\nhi\r\n")
    for i = 1, COUNT do
      assert.equal(("MSG burst 1 %d\r\n"):format(SIZE), subscriber:line())
      assert.is_true(subscriber:line() == ("%04d"):format(i):rep(SIZE // 4) .. "\r\n")
    end
    assert.equal("PONG\r\n", publishing:join())
    assert.equal(0, count "slow")
  end)

  it("includes the last messages of a publisher that disconnects while it is stalled", function()
    burst "1m"
    helper.wait_until("the publisher to wait", 20, function() return count "stalls" > 0 end)
    local hasty <const>, before <const> = talk(subscriber.address, "{}"), count "stalls"
    hasty:ask ""
    -- While the first publisher is stalled, the backlog can be up to `unread` / 64 below the threshold for a stall.
    local filler <const> = ("a"):rep(UNREAD_BYTES // 64 + 1)
    hasty:send(("PUB burst %d\r\n%s\r\nPUB burst 4\r\nlast\r\n"):format(#filler, filler))
    helper.wait_until("the other one to wait", 20, function() return count "stalls" > before end)
    hasty:close()
    -- After this round trip, the node has seen the disconnect, normally while the publisher is still stalled.
    count "open"
    local has_last = false
    for _ = 1, 2 * (COUNT + 2) do has_last = subscriber:line() == "last\r\n" or has_last end
    assert.is_true(has_last)
    helper.wait_until("it to be closed", 20, function() return count "open" == 2 end)
  end)

  it("stops stalling the publisher when the subscriber disconnects", function()
    local publishing <const> = burst "1m"
    helper.wait_until("the publisher to wait", 20, function() return count "stalls" > 0 end)
    subscriber:close()
    assert.equal("PONG\r\n", publishing:join())
  end)

  it("causes a subscriber that never reads to be disconnected, instead of stalling the publisher repeatedly", function()
    assert.equal("PONG\r\n", burst("100ms"):join())
    assert.equal(1, count "slow")
    assert.is_true(count "stalls" < 10) -- A few stalls are expected, because the socket buffers grow.
  end)

  it("causes the subscriber to be disconnected, and never stalls the publisher, if stall = 0", function()
    assert.equal("PONG\r\n", burst("0s"):join())
    assert.same({ 1, 0 }, { count "slow", count "stalls" })
  end)
end)

describe("clients of the nats module", function()
  it("can open 10,000 idle connections with little server memory, and connection 10,001 is rejected", function()
    local folder <const> = helper.new_folder()
    local node <const>, address = start(folder)
    local function ask(code) return tonumber(helper.pulse(node, { "-e", "return " .. code }).out:match "%d+") end
    local MEMORY <const> = "require('mycorrizal.io.loop').memory()"
    local before <const>, busy <close> = ask(MEMORY), talk(address, "{}")
    local script <const> = [[ulimit -n 10100 || exit; for _ in {1..9999}; do exec {one}<>"/dev/tcp/$1/$2" || exit; done
      echo open; read -r _]]
    local idle <const> = helper.spawn({ "bash", "-c", script, "-", address:match "^(.*):(%d+)$" }, { talk = true })
    finally(function()
      idle:hang_up()
      idle:wait_end()
      helper.stop_node(node)
      helper.remove(folder)
    end)
    helper.wait_until("all to be there", 60, function()
      assert.is_nil(idle.status, idle.err)
      return idle.out == "open\n" and ask "node.modules.nats.handle.counts().open" == 10000
    end)
    assert.equal("MSG a 1 2\r\nhi\r\nPONG\r\n", busy:ask "SUB a 1\r\nPUB a 2\r\nhi\r\n")
    local one_more <close> = talk(address)
    assert.equal("-ERR 'maximum connections exceeded'\r\n", one_more:line())
    assert.equal(1, ask "node.modules.nats.handle.counts().refused")
    assert.is_true(ask(MEMORY) - before < 10000 * 16 * 1024)
  end)

  it("lose no message that they publish just before they close a TLS connection", function()
    local folder <const> = helper.new_folder()
    local ca <const> = folder .. "/tls/ca.pem"
    certificates.make(folder .. "/tls", "localhost")
    local node <const>, address = start(folder,
      (('certificate = "@.pem", key = "@.key"'):gsub("@", folder .. "/tls/localhost/node")))
    finally(function()
      helper.stop_node(node)
      helper.remove(folder)
    end)
    local subscriber <close> = talk(address)
    subscriber.connection = assert(secured.connect(subscriber.connection, "localhost", { ca = ca }))
    subscriber:ask "SUB last 1\r\n"
    local ran <const> = helper.run_program { "python3", "spec/nats/publish_and_close.py", address:match "%d+$", ca }
    assert.equal(0, ran.status, ran.err)
    assert.equal("MSG last 1 3\r\n", subscriber:line())
  end)

  it("authenticate over TLS, and get their user's permissions", function()
    local folder <const> = helper.new_folder()
    local tls <const> = folder .. "/tls"
    certificates.make(tls, "localhost")
    local node <const>, address = start(folder,
      ('certificate = "%s/localhost/node.pem", key = "%s/localhost/node.key"'):format(tls, tls))
    finally(function()
      helper.stop_node(node)
      helper.remove(folder)
    end)
    helper.pulse(node, { "role", "set", "shop", "--", "cytoplasm:read:shop.>", "cytoplasm:write:shop.orders" })
    local secret <const> = helper.pulse(node, { "user", "set", "alice", "--role", "shop" }).out:match "alice:(%S+)"

    helper.pulse(node, { "user", "set", "bob", "--role", "reader" })

    local function login(options)
      local one <const> = talk(address)
      assert.matches('"tls_required":true', one.info)
      one.connection = assert(secured.connect(one.connection, "localhost", { ca = tls .. "/ca.pem" }))
      one:send(("CONNECT %s\r\n"):format(options))
      return one
    end
    helper.wait_until("strangers to be refused", 20, function()
      local stranger <close> = login "{}"
      return stranger:ask "" == nil
    end)
    local wrong <close> = login '{"user":"alice","pass":"no"}'
    assert.equal("-ERR 'Authorization Violation'\r\n", wrong:line())
    local alice <close> = login(('{"user":"alice","pass":"%s"}'):format(secret))
    assert.equal("MSG shop.orders 1 1\r\n1\r\nPONG\r\n", alice:ask "SUB shop.* 1\r\nPUB shop.orders 1\r\n1\r\n")
    -- The server repeats INFO after the TLS handshake, for nats-py.
    assert.matches("^INFO .*connect_urls", alice:read "\r\n")
    local function refused(asked, what)
      assert.equal(("-ERR 'Permissions Violation for %s'\r\nPONG\r\n"):format(what), alice:ask(asked))
    end
    refused("PUB shop.other 0\r\n\r\n", 'Publish to "shop.other"')
    refused("SUB > 2\r\n", 'Subscription to ">"')
    refused("SUB _INBOX.> 2\r\n", 'Subscription to "_INBOX.>"')
    assert.equal("PONG\r\n", alice:ask "SUB _INBOX.mine.* 3\r\n")
    helper.pulse(node, { "role", "set", "shop", "--", "cytoplasm:write:shop.orders" })
    assert.matches('Permissions Violation for Subscription to "shop.%*"', alice:read "-ERR.-\r\n")
    helper.pulse(node, { "user", "remove", "alice", "--yes" })
    assert.matches("User Authentication Revoked", alice:read "Revoked'\r\n")
  end)
end)
