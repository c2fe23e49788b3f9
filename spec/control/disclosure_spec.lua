-- Checks what replies, listings and logs reveal to users with and without permission for the data. leaks_spec.lua
-- searches for further disclosures. This spec also checks that authorized users still get the data.

local helper <const> = require "spec.support.helper"
local json <const> = require "mycorrizal.json"
local nats <const> = require "spec.nats.plain"
local resp <const> = require "spec.support.resp"
local sites <const> = require "spec.support.access"

describe("a user", function()
  local site, guest

  local function redis_as(api)
    local client <const> = resp.connect(site.redis)
    assert.equal("+OK", client:ask("auth", api.credential:match "^([^:]*):(.*)$"))
    return client
  end

  local function pulse_as(credential, ...)
    local token <const> = helper.write_private(site.folder .. "/token", credential)
    return helper.run_program { helper.build .. "/bin/pulse", "--connect", site.node.admin, "--token", token, ... }
  end

  local function nats_request(api, subject, header, body)
    local talk <close> = nats.talk(site.nats, json.encode { auth_token = api.credential, headers = true })
    local head <const> = ("NATS/1.0\r\n%s\r\n\r\n"):format(header)
    talk:send "SUB _INBOX.a 1\r\n"
    talk:send(("HPUB %s _INBOX.a %d %d\r\n%s%s\r\n"):format(subject, #head, #head + #body, head, body))
    return json.decode(talk:read "\n{.*}\r\n":match "\n({.*})")
  end

  setup(function()
    site = sites.start()
    guest = site:user("guest", "hypha:read:status")
  end)
  teardown(function() site:close() end)

  it("who increments a NATS counter sees its total only with permission to read the counter's stream", function()
    nats_request(site.admin, "$JS.API.STREAM.CREATE.totals", "A: b",
      json.encode { name = "totals", subjects = { "total" }, allow_msg_counter = true })
    site:allow("guest", "cytoplasm:write:total")
    assert.same({ stream = "totals", seq = 1 }, nats_request(guest, "total", "Nats-Incr: +5", ""))
    site:allow("guest", "cytoplasm:write:total", "cytoplasm:read:totals")
    assert.equal("7", nats_request(guest, "total", "Nats-Incr: +2", "").val)
  end)

  it("can enable Redis keyspace notifications, but needs the manage permission to disable any", function()
    site:allow("guest", "mycel:write:redis0")
    local client <close>, admin <const> = redis_as(guest), redis_as(site.admin)
    local function set(sender, classes) return sender:ask("config", "set", "notify-keyspace-events", classes) end
    local function current() return admin:ask("config", "get", "notify-keyspace-events"):match '"(%a*)"%]' end
    assert.same({ "+OK", "+OK", "+OK" }, { set(client, ""), set(client, "Ex"), set(client, "Kg") })
    for _, classes in ipairs { "", "KE", "A" } do assert.matches("^%-NOPERM", set(client, classes)) end
    assert.equal("gxKE", current())
    assert.equal("+OK", set(admin, ""))
    assert.equal("", current())
    admin:close()
  end)

  it("sees no password in the output of Redis SLOWLOG or MONITOR", function()
    local client <close>, monitor <const> = redis_as(site.admin), redis_as(site.admin)
    monitor:ask "monitor"
    client:ask("config", "set", "slowlog-log-slower-than", 0)
    for _, line in ipairs {
      "config set requirepass hunter2", "hello 3 ada hunter2", "sentinel set m auth-pass hunter2",
    } do
      assert.matches("^%-ERR", client:ask(table.unpack(resp.words(line))))
    end
    local entries <const> = client:ask("slowlog", "get")
    assert.matches('"requirepass" "(redacted)"', entries, 1, true)
    assert.not_matches("hunter2", entries .. monitor:read() .. monitor:read())
    monitor:close()
  end)

  it("needs specific permissions to read Redis functions, scripts and ACL user names", function()
    local admin <close> = redis_as(site.admin)
    admin:ask("function", "load", "#!lua name=lib\nredis.register_function('f', function() end)")
    local sha <const> = admin:ask("script", "load", "return 1"):match "%x+"
    site:allow("guest", "mycel:read:*")
    local client <const> = redis_as(guest)
    for line, permission in pairs {
      ["function dump"] = "mycel:read:_redis-functions", ["function list withcode"] = "mycel:read:_redis-functions",
      ["script show " .. sha] = "mycel:read:_redis-scripts", ["acl users"] = "admin:read:users",
    } do
      site:allow("guest", "mycel:read:*", "hypha:read:*")
      assert.equal(permission, client:ask(table.unpack(resp.words(line))):match "^%-NOPERM.* (%S+)$")
      site:allow("guest", "mycel:read:*", permission)
      assert.not_matches("^%-", client:ask(table.unpack(resp.words(line))))
    end
    assert.matches('"lib"', client:ask("function", "list"))
    client:close()
  end)

  it("with the role operator can export functions and drain a node", function()
    local admin <close> = redis_as(site.admin)
    admin:ask("function", "load", "#!lua name=exported\nredis.register_function('g', function() end)")
    admin:ask("set", "k", "v")
    local credential <const> = site:pulse("user", "set", "olga", "--role", "operator"):match "%S+"
    local export <const> = pulse_as(credential, "export", site.folder .. "/dump.rdb")
    assert.equal(0, export.status, export.err)
    assert.matches("name=exported", helper.read(site.folder .. "/dump.rdb"), 1, true)
    local reader <const> = site:user("guest", "mycel:read:*").credential
    assert.matches("_redis-functions", pulse_as(reader, "export", site.folder .. "/dump.rdb").err, 1, true)
    local drain <const> = pulse_as(credential, "drain", "api-1", "--undo")
    assert.equal(0, drain.status, drain.err)
    assert.matches("EDENIED", pulse_as(credential, "remove", "api-1").err)
  end)

  it("sees the data of delayed messages and schedules only with permission to read their subjects", function()
    for _, subject in ipairs { "mine", "theirs" } do
      site:pulse("pub", subject, "for-" .. subject, "--delay", "1d")
      site:pulse("cron", "add", subject, "@yearly", subject, "--data", "for-" .. subject)
    end
    site:allow("guest", "cytoplasm:read:delayed", "cytoplasm:read:cron", "cytoplasm:read:mine")
    for _, path in ipairs { "/delayed", "/schedules" } do
      local body <const> = select(4, guest:ask("GET", path))
      assert.same({ "for-mine", '"theirs"' }, { body:match "for%-mine", body:match '"theirs"' })
      assert.not_matches("for-theirs", body, 1, true)
    end
  end)

  it("sees why a record failed only with permission to read the failed records", function()
    site:pulse("stream", "create", "orders")
    site:pulse("stream", "publish", "orders", "order", '{"cents":"ten\\neuros"}')
    assert.equal(200, (site.admin:ask("POST", "/definitions", { path = [[orders.lua
      return { { "stream", stream = "orders" }, { "compute", fields = { n = "cents / 100" } },
        { "stream", stream = "out" } }]] })))
    local function log() return pulse_as(guest.credential, "workflow", "log", "orders").out end
    site:allow("guest", "hypha:read:*", "mycel:read:failed/orders")
    helper.wait_until("the reason", 30, function() return log():find "a record failed: .*euros" end)
    site:allow("guest", "hypha:read:*")
    for _, output in ipairs { log(), pulse_as(guest.credential, "log").out } do
      assert.matches("a record failed: (reason hidden", output, 1, true)
      assert.not_matches("euros", output)
    end
  end)

  it("with only write permission does not see the error of a function run by `pulse process`, "
    .. "which may contain the stored value", function()
    site:pulse("policy", "apply", helper.write(site.folder .. "/check.lua", [[return {
      kind = "processor", doc = "Rejects stored values.", examples = { { given = { name = "check" }, expect = {} } },
      process = { check = function(value) assert(not value, value) end },
    }]]))
    site:pulse("septum", "create", "carts", "--shards", "1")
    site:pulse("put", "carts", "k", "confidential")
    site:allow("guest", "mycel:*:carts")
    assert.matches("confidential", pulse_as(guest.credential, "process", "carts", "k", "check").err)
    site:allow("guest", "mycel:write:carts")
    assert.matches("mycel:read:carts %(EPOLICY", pulse_as(guest.credential, "process", "carts", "k", "check").err)
  end)
end)
