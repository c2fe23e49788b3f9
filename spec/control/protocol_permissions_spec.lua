-- Tests every row of the permission table for Redis, NATS and HTTP, and also revocation, passwords and the auditing of
-- sign-ins.

local helper <const> = require "spec.support.helper"
local json <const> = require "mycorrizal.json"
local nats <const> = require "spec.nats.plain"
local native <const> = require "mycorrizal.modules.native"
local real_redis <const> = require "spec.support.redis"
local resp <const> = require "spec.support.resp"
local rows <const> = require "mycorrizal.access.protocol_rights"
local sites <const> = require "spec.support.access"

describe("the Redis, NATS and HTTP servers", function()
  local site, guest

  local function redis_client(credential)
    local client <const> = resp.connect(site.redis)
    assert.equal("+OK", client:ask("auth", credential:match "^([^:]*):(.*)$"))
    return client
  end

  local function nats_client(credential)
    local talk <const> = nats.talk(site.nats, json.encode { auth_token = credential, headers = true })
    talk:send "SUB _INBOX.a.* 1\r\nPING\r\n"
    assert.truthy(talk:read "PONG\r\n")
    return talk
  end

  -- Creates or updates a push consumer of the stream orders, and returns the response.
  local function push_to(talk, subject, name)
    local body <const> = json.encode {
      stream_name = "orders", config = { name = name or "pushed", deliver_subject = subject, ack_policy = "none" },
    }
    talk:send(("PUB $JS.API.CONSUMER.CREATE.orders _INBOX.a.1 %d\r\n%s\r\n"):format(#body, body))
    return talk:read "consumer_create_response[^\r]*\r\n"
  end

  setup(function()
    site = sites.start()
    site:pulse("septum", "create", "carts", "--hyphae", "1")
    site:pulse("stream", "create", "orders")
    guest = site:user("guest", "hypha:read:status")
  end)
  teardown(function() site:close() end)

  describe("enforce permissions", function()
    local commands <const> = assert(native.load "redis").names()

    it("for each Redis command", function()
      local ALL <const> = {
        ["mycel:read"] = "redis0", ["mycel:write"] = "redis0", ["cytoplasm:read"] = "_redis",
        ["cytoplasm:write"] = "_redis",
      }
      for lacking in pairs(ALL) do
        local others <const> = {}
        for permission, name in pairs(ALL) do
          if permission ~= lacking then others[#others + 1] = permission .. ":" .. name end
        end
        site:allow("guest", table.unpack(others))
        local client <close> = redis_client(guest.credential)
        for _, command in ipairs(commands) do
          local rule <const>, words = rows.REDIS[command.name], { command.name }
          local is_refused <const> = rule:find(lacking, 1, true) ~= nil
          for i = 2, math.abs(command.arity) do words[i] = "x" end
          if is_refused or rule:find "mycel" and command.name ~= "flushall" then
            assert.equal(is_refused, client:ask(table.unpack(words)):find "^%-NOPERM" ~= nil, command.name .. lacking)
          end
        end
      end
    end)

    it("by requiring `read` for each command that real Redis marks as reading the stored value", function()
      local server <const> = real_redis.start()
      finally(function() server:stop() end)
      local client <close> = resp.connect("127.0.0.1:" .. server.port)
      local count = 0
      for _, command in ipairs(commands) do
        local info <const> = client:ask("command", "info", command.name)
        local has_keys <const> = rows.REDIS[command.name]:find "mycel"
        if has_keys and info:find "%+access" and command.name ~= "set" then
          assert.matches("mycel:read", rows.REDIS[command.name], 1, true, command.name)
          count = count + 1
        end
      end
      assert.is_true(count > 100)
    end)

    it("for the Redis options that return a value (SET GET, ZADD INCR), also in a transaction", function()
      site:allow("guest", "mycel:write:redis0")
      local client <close> = redis_client(guest.credential)
      assert.equal("+OK", client:ask("set", "get", "get"))
      assert.equal(":1", client:ask("zadd", "scores", "1", "incr"))
      assert.matches("^%-NOPERM", client:ask("set", "get", "v", "ex", "9", "GET"))
      assert.matches("^%-NOPERM", client:ask("zadd", "scores", "xx", "INCR", "0", "incr"))
      client:ask "multi"
      assert.matches("^%-NOPERM", client:ask("set", "get", "v", "get"))
    end)

    it("for each kind of JetStream request", function()
      for _, lacking in ipairs { "read", "write", "manage" } do
        local others <const> = {}
        for _, method in ipairs { "read", "write", "manage" } do
          if method ~= lacking then others[#others + 1] = ("mycel:%s:*"):format(method) end
        end
        site:allow("guest", table.unpack(others))
        local talk <const> = nats_client(guest.credential)
        for name, method in pairs(rows.JETSTREAM) do
          if method then
            local body <const> = name == "API.STREAM.CREATE" and '{"subjects":["$KV.absent.>"]}' or "{}"
            talk:send(("PUB %s _INBOX.a.1 %d\r\n%s\r\n"):format(
              name == "$KV" and "$KV.absent.k" or ("$JS.%s.KV_absent.c"):format(name), #body, body))
            local size <const> = talk:read "MSG [^\r]*\r\n":match "(%d+)\r\n$"
            local reply <const> = talk:read(("."):rep(size + 2))
            assert.equal(method == lacking, reply:find "requires the permission" ~= nil, name .. reply)
          end
        end
        talk.connection:close()
      end
    end)

    it("for the reply subject of a NATS request", function()
      site:allow("guest", "cytoplasm:write:jobs.>", "cytoplasm:read:readable")
      local talk <const> = nats_client(guest.credential)
      for _, reply in ipairs { "_audit", "pay", "readable" } do
        assert.matches('Violation for Publish to "' .. reply, talk:ask("PUB jobs.a " .. reply .. " 0\r\n\r\n"))
      end
      assert.not_matches("Violation", talk:ask "PUB jobs.a jobs.b 0\r\n\r\nPUB jobs.a _INBOX.b 0\r\n\r\n")
      talk.connection:close()
    end)

    it("for the subject to which a push consumer delivers", function()
      site:allow("guest", "cytoplasm:*:orders", "cytoplasm:read:pay", "cytoplasm:write:mine")
      local talk <close> = nats_client(guest.credential)
      assert.matches('"deliver_subject":"mine"', push_to(talk, "mine"))
      -- This updates the existing consumer.
      assert.matches("requires the permission cytoplasm:write:pay", push_to(talk, "pay"))
      assert.matches("requires the permission cytoplasm:write:pay", push_to(talk, "pay", "other"))
      talk:ask "SUB pay 2\r\n"
      site:pulse("stream", "publish", "orders", "pay", "only stored")
      site:pulse("pub", "pay", "published")
      assert.not_matches("only stored", talk:read "published")
    end)

    it("so that a Redis user who may only read cannot run CONFIG SET", function()
      for permission, reply in pairs { ["mycel:read:*"] = "^%-NOPERM", ["mycel:*:*"] = "^%+OK" } do
        site:allow("guest", permission)
        local client <close> = redis_client(guest.credential)
        assert.matches(reply, client:ask("config", "set", "notify-keyspace-events", ""))
      end
    end)

    it("for each HTTP route", function()
      local NEEDS <const> = {
        ["GET /events"] = "hypha:read", ["GET /workflows/:name/tap"] = "hypha:read",
        ["GET /values/:septum"] = "mycel:read", ["GET /values/:septum/*key"] = "mycel:read",
        ["PUT /values/:septum/*key"] = "mycel:write", ["DELETE /values/:septum/*key"] = "mycel:write",
        ["GET /changes/:septum"] = "mycel:read", ["GET /subjects/*subject"] = "cytoplasm:read",
        ["POST /subjects/*subject"] = "cytoplasm:write", ["GET /streams/:stream/follow"] = "cytoplasm:read",
      }
      for _, method in ipairs { "read", "write" } do
        site:allow("guest", ("*:%s:*"):format(method))
        for route, command in pairs(rows.HTTP) do
          local verb <const>, path = route:match "^(%u+) (.*)$"
          local is_allowed <const> = command == "hello" or NEEDS[route]:find(method) ~= nil
          local status <const> = helper.run_program {
            "curl", "-s", "-o", "/dev/null", "-w", "%{http_code}", "-H", "Authorization: Bearer " .. guest.credential,
            verb == "GET" and "-I" or "-X" .. verb, guest.api .. path:gsub("[:*]%a+", "absent"),
          }.out
          assert.equal(is_allowed, status ~= "403", ("%s with %s: %s"):format(route, method, status))
        end
      end
    end)
  end)

  describe("end open event streams and blocked requests", function()
    local function curl(path, ...)
      return site:spawn { "curl", "-sN", guest.api .. path, ... }
    end

    local function wait_for_output(process)
      helper.wait_until("the first event", 20, function() return process.out:find "data:" end)
    end

    it("when a permission is revoked", function()
      site:pulse("workflow", "apply", helper.write(site.folder .. "/ticks.lua",
        "return { { 'generate', rate = 5 }, { 'stream', stream = 'ticks' } }"))
      site:wait_for("ticks", "running")
      site:allow("guest", "*:*:*", "cytoplasm:*:_redis")
      local bearer <const>, streams = "-HAuthorization: Bearer " .. guest.credential, {}
      local blocked <close> = redis_client(guest.credential)
      local queued <close> = redis_client(guest.credential)
      blocked:send(resp.command { "blpop", "nothing", "0" })
      queued:ask "multi"
      assert.equal("+QUEUED", queued:ask("get", "get"))
      local talk <const> = nats_client(guest.credential)
      talk:send "SUB news 2\r\nPING\r\n"
      talk:read "PONG\r\n"
      local pushed <close> = nats_client(guest.credential)
      pushed:ask "SUB _INBOX.pushed 2\r\n"
      push_to(pushed, "_INBOX.pushed", "revoked")
      site:pulse("stream", "publish", "orders", "orders", "first order")
      assert.truthy(pushed:read "first order")
      local poll <const> = curl("/values/carts/absent?wait=60s", bearer, '-HIf-None-Match: "0"')
      for _, path in ipairs {
        "/workflows/ticks/tap", "/changes/carts", "/subjects/news", "/streams/orders/follow", "/events",
        "/watch?calls=/nodes",
      } do
        streams[path] = curl(path, bearer)
      end
      local member <const> = curl("/subjects/kept?queue=q", bearer)
      local unaffected <const> = curl("/subjects/kept", bearer)
      for _, process in pairs(streams) do wait_for_output(process) end
      wait_for_output(member)
      wait_for_output(unaffected)

      site:allow("guest", "cytoplasm:read:kept")
      streams.member = member
      for path, process in pairs(streams) do
        helper.wait_until(path .. " to end", 12, function() return process.status end)
        assert.matches("event: end\ndata: [^\n]*EDENIED[^\n]*\n\n$", process.out)
      end
      helper.wait_until("the long poll to end", 12, function() return poll.status end)
      assert.equal(403, json.decode(poll.out).status)
      assert.matches("^%-NOPERM", blocked:read())
      assert.matches("^%-NOPERM", queued:ask "exec")
      assert.truthy(talk:read "Permissions Violation for Subscription")
      assert.truthy(pushed:read 'Permissions Violation for Subscription to "_INBOX.pushed"')
      talk.connection:close()
      site:pulse("pub", "kept", "still delivered")
      helper.wait_until("the message", 10, function() return unaffected.out:find "still delivered" end)
      site:pulse("workflow", "remove", "ticks")
    end)

    it("of `pulse events --follow` and `pulse log --follow` when the user loses the permission for them", function()
      site:allow("guest", "hypha:read:*")
      local token <const>, followers = helper.write(site.folder .. "/guest.token", guest.credential), {}
      for i, words in ipairs { { "events" }, { "log", "--all" } } do
        followers[i] = site:spawn {
          helper.build .. "/bin/pulse", "--connect", site:ask "members"[1].admin, "--token", token,
          words[1], "--follow", words[2],
        }
        helper.wait_until("the first line", 20, function() return followers[i].out ~= "" end)
      end
      site:allow("guest", "hypha:read:status")
      for _, process in ipairs(followers) do
        assert.equal(2, helper.wait_until("pulse to exit", 10, function() return process.status end))
      end
    end)

    it("when the user signs out, or is removed", function()
      local credential <const> = site:user("leaver", "*:read:*").credential
      local browser <const> = site:client()
      assert.equal(200, (browser:ask("POST", "/session", { token = credential })))
      local by_cookie <const> = curl("/changes/carts", "-b", browser.jar)
      local by_token <const> = curl("/changes/carts", "-HAuthorization: Bearer " .. credential)
      local client <close> = redis_client(credential)
      wait_for_output(by_cookie)
      wait_for_output(by_token)
      browser:ask("DELETE", "/session")
      helper.wait_until("the session's stream to end", 12, function() return by_cookie.status end)
      assert.is_nil(by_token.status)
      site:pulse("user", "remove", "leaver")
      helper.wait_until("the token's stream to end", 12, function() return by_token.status end)
      assert.is_true(client:is_over())
    end)
  end)

  it("accept a password that the user chose, and audit each sign-in", function()
    local function set(input, ...)
      return helper.pulse(site.node, { "user", "set", "default", "--role", "reader", "--password-stdin", ... }, input)
    end
    assert.matches("must be one line", set("\n").err)
    assert.matches("must be one line", set("a\nb\n").err)
    assert.matches("cannot be combined", set("a\n", "--secret").err)
    assert.same({ out = "", err = "", status = 0 }, set "old:pass\n")

    local client <close> = resp.connect(site.redis)
    assert.matches("WRONGPASS", client:ask("auth", "default", "typo1"))
    assert.equal("+OK", client:ask("auth", "old:pass"))
    assert.truthy(nats.talk(site.nats, '{"user":"default","pass":"typo2"}'):read "Authorization Violation")
    nats_client("old:pass").connection:close()
    assert.equal(401, (site:client("default:typo3"):ask("GET", "/status")))
    assert.equal(401, (site:client():ask("POST", "/session", { token = "typo4:typo5" })))
    assert.equal(200, (site:client():ask("POST", "/session", { token = "default:old:pass" })))

    local seen <const>, entries = {}, site:ask "audit"
    for _, entry in ipairs(entries) do
      if entry.what == "login" and (entry.who == "default" or entry.outcome == "refused") then
        seen[#seen + 1] = ("%s %s"):format(entry.from:match "^%a+" or "http", entry.outcome)
      end
    end
    assert.same({
      "redis refused", "redis done", "nats refused", "nats done", "http refused", "http refused", "http done",
    }, seen)
    assert.is_nil(json.encode(entries):find "typo" or json.encode(entries):find "old:pass")
  end)

  it("deny a sign-in with the old password that finishes after a concurrent password change", function()
    -- Passwords are hashed in order, so these sign-ins begin before the change, and finish after it is hashed.
    assert.matches("^0%s*$", site:pulse("-e", [[
      local task, access, admitted, pending = require "mycorrizal.task", node.access, 0, 5
      assert(access:set("user", "racer", { roles = { "reader" } }, "old"))
      local old = access:since "racer"
      task.spawn(function() assert(access:set("user", "racer", { roles = { "reader" } }, "new")) end)
      for _ = 1, pending do
        task.spawn(function()
          if access:login "racer:old" and access:since "racer" ~= old then admitted = admitted + 1 end
          pending = pending - 1
        end)
      end
      while pending > 0 do task.sleep "10ms" end
      return admitted]]))
  end)
end)
