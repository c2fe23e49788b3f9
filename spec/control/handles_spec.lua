-- Permissions apply to the names of septa. After SWAPDB gives a septum another name, watches, workflows and cached
-- handles must not continue to access its data, which the user may no longer read.

local cluster_module <const> = require "spec.support.cluster"
local helper <const> = require "spec.support.helper"
local json <const> = require "mycorrizal.json"
local nats <const> = require "spec.nats.plain"
local redis_nodes <const> = require "spec.support.redis_nodes"
local resp <const> = require "spec.support.resp"
local sites <const> = require "spec.support.access"
local task <const> = require "mycorrizal.task"

local function wait_for_output(process, text)
  helper.wait_until(text, 30, function() return process.out:find(text, 1, true) end)
end

describe("when Redis SWAPDB or a similar operation makes a septum name refer to other data,", function()
  local site, zero

  local function redis(database, ...)
    local client <const> = resp.connect(site.redis)
    assert.equal("+OK", client:ask("auth", site.admin.credential:match "^([^:]*):(.*)$"))
    assert.equal("+OK", client:ask("select", database))
    local reply <const> = client:ask(...)
    client:close()
    return reply
  end

  local function swap_and_write(label)
    assert.equal("+OK", redis(0, "swapdb", 0, 1))
    assert.equal("+OK", redis(1, "set", "k", json.encode { v = "secret-" .. label }))
    assert.equal("+OK", redis(0, "set", "k", json.encode { v = "own-" .. label }))
  end

  local function follow(query)
    return site:spawn { "curl", "-sN", "-H", "Authorization: Bearer " .. zero.credential,
      zero.api .. "/changes/redis0" .. (query or "") }
  end

  local function publish(name, steps)
    local status <const>, result = zero:ask("POST", "/definitions",
      { path = ("%s.lua\nreturn { %s }"):format(name, steps) })
    assert.equal(200, status, result.detail)
    site:wait_for(name, "running")
  end

  local function wait_for_value(septum, key, text)
    return helper.wait_until(("%s in %s"):format(text, septum), 30, function()
      return helper.pulse(site.node, { "get", septum, key }).out:find(text, 1, true)
    end, "100ms")
  end

  setup(function()
    site = sites.start()
    for database = 0, 1 do assert.equal("+OK", redis(database, "set", "k", "{}")) end
    zero = site:user("zero", "mycel:read:redis0", "mycel:write:redis0", "mycel:*:copy*", "cytoplasm:*:in*",
      "cytoplasm:*:_INBOX.*", "hypha:*:workflows")
  end)
  teardown(function() site:close() end)

  it("an HTTP change stream and `pulse watch` end with an error, without delivering the other data", function()
    local feed <const> = follow()
    local watch <const> = site:spawn { helper.build .. "/bin/pulse", "--connect", site.node.admin, "--token",
      helper.write(site.folder .. "/zero.token", zero.credential), "watch", "redis0", "--tokens" }
    wait_for_output(feed, "event: ready")
    wait_for_output(watch, "token")
    swap_and_write "feed"
    for _, process in ipairs { feed, watch } do
      wait_for_output(process, "renamed by SWAPDB")
      process:wait_end()
      assert.not_matches("secret", process.out)
    end
  end)

  it("an open handle reads local memory directly before the swap, and fails with ECLOSED afterwards", function()
    local reader <const> = site:spawn { helper.build .. "/bin/pulse", "--connect", site.node.socket, "-e", [[
      local septum, get_now = mycel.redis0, require("mycorrizal.core").get_now
      assert(septum:get "k")
      print((get_now(septum.handle, "k")))
      repeat task.sleep "10ms" until (mycel.redis1:get "k" or ""):find "secret%-direct"
      print((get_now(septum.handle, "k")), select(3, septum:get "k"))]]
    }
    wait_for_output(reader, "\n")
    swap_and_write "direct"
    assert(task.deadline(60, reader.wait_end, reader))
    assert.equal("true\nfalse\tECLOSED\n", reader.out, reader.err)
  end)

  it("a resumed HTTP change stream does not replay writes that were made while its septum had another name", function()
    local first <const> = follow()
    wait_for_output(first, "event: ready")
    swap_and_write "away"
    assert.equal(":1", redis(1, "del", "k"))
    assert.equal("+OK", redis(0, "swapdb", 0, 1))
    local resumed <const> = follow("?after=" .. first.out:match "id: (%S+)")
    wait_for_output(resumed, "event: resync")
    assert.equal("+OK", redis(0, "set", "k", '{"v":"back"}'))
    wait_for_output(resumed, "back")
    assert.not_matches("secret", resumed.out)
  end)

  it("NATS key-value requests and watches do not reach the other database", function()
    local talk <const> = nats.talk(site.nats, json.encode { auth_token = zero.credential, headers = true })
    finally(function() talk:close() end)
    local function request(subject, body, pattern)
      talk:send(("PUB %s _INBOX.a.1 %d\r\n%s\r\n"):format(subject, #body, body))
      return (assert(talk:read(pattern), talk.said))
    end
    talk:send "SUB _INBOX.a.1 1\r\nSUB _INBOX.a.2 2\r\n"
    request("$KV.redis0.n", "before", '"seq"')
    request("$JS.API.CONSUMER.CREATE.KV_redis0", json.encode { stream_name = "KV_redis0",
      config = { deliver_subject = "_INBOX.a.2", ack_policy = "none", deliver_policy = "new" } }, "create_response")
    request("$JS.API.CONSUMER.CREATE.KV_redis0.pull", json.encode { stream_name = "KV_redis0",
      config = { name = "pull", ack_policy = "none", deliver_policy = "new" } }, "create_response")
    assert.equal("+OK", redis(0, "set", "k", '{"v":"watched"}'))
    assert(talk:read "watched", talk.said)
    request("$JS.API.CONSUMER.MSG.NEXT.KV_redis0.pull", '{"batch":9}', "watched")
    swap_and_write "nats"
    assert.not_matches("secret", (assert(talk:read "409 Consumer Deleted", talk.said)))
    assert.not_matches("secret", request("$JS.API.DIRECT.GET.KV_redis0.$KV.redis0.k", "", '"v":"%a+%-nats'))
    request("$KV.redis0.n", "after", '"seq"')
    assert.same({ '"after"', '"before"' }, { redis(0, "get", "n"), redis(1, "getdel", "n") })
    redis(0, "del", "n")
  end)

  it("a workflow's source switches to the septum that now has the configured name", function()
    assert.equal("+OK", redis(0, "flushall"))
    publish("reads", "{ 'septum', septum = 'redis0' }, { 'septum', septum = 'copy', key = 'v' }")
    assert.equal("+OK", redis(0, "set", "k", '{"v":"first"}'))
    wait_for_value("copy", "first", "first")
    for _, label in ipairs { "a", "b" } do
      swap_and_write(label)
      wait_for_value("copy", "own-" .. label, "own")
      assert.equal("+OK", redis(1, "set", "k", '{"v":"public"}'))
    end
    assert.not_matches("secret", site:pulse("scan", "copy"))
    site:pulse("workflow", "remove", "reads")
  end)

  for _, where in ipairs { "doc = 'on the node'", "on = { site = 'a' }" } do
    it("a workflow's lookups and writes switch to the septum that now has the name, "
      .. "if the workflow sets " .. where, function()
      local name <const> = where:match "%a+"
      if name == "on" then site:start_daemon() end
      site:pulse("stream", "create", "in-" .. name)
      publish(name, ("%s, { 'stream', stream = 'in-%s' }, "):format(where, name)
        .. "{ 'enrich', by = 'by', fresh = '1ms', from = { 'septum', septum = 'redis0' } }, "
        .. "{ 'septum', septum = 'redis0', key = 'id', as = 'json' }")
      for round = 1, 2 do
        local id <const> = name .. round
        swap_and_write(id)
        site:pulse("stream", "publish", "in-" .. name, "in", json.encode { id = id, by = "k" })
        wait_for_value("redis0", id, "own-" .. id)
        assert.equal(":0", redis(1, "exists", id))
      end
    end)
  end

  it("a workflow cannot read a NATS KV_ stream that does not exist yet without permission to read the "
    .. "septum behind it", function()
    local reader <const> = site:user("reader", "cytoplasm:*:*", "hypha:*:workflows")
    local status <const>, problem = reader:ask("POST", "/definitions",
      { path = "waits.lua\nreturn { { 'stream', stream = 'KV_later' }, { 'stream', stream = 'out' } }" })
    assert.equal(403, status)
    assert.matches("mycel:read:later", problem.detail)
  end)

  it("a workflow continues after its septa are deleted and recreated", function()
    site:pulse("septum", "create", "copy-from")
    publish("again", "{ 'septum', septum = 'copy-from' }, { 'septum', septum = 'copy-to', key = 'v' }")
    for _, value in ipairs { "old", "new" } do
      site:pulse("put", "copy-from", "k", json.encode { v = value })
      wait_for_value("copy-to", value, value)
      site:pulse("septum", "delete", "copy-to", "--yes")
      site:pulse("septum", "delete", "copy-from", "--yes")
      site:pulse("septum", "create", "copy-from")
    end
  end)
end)

describe("a node that was suspended (SIGSTOP) during SWAPDB", function()
  it("does not read or write the other database through its open handles", function()
    local cluster <const> = cluster_module.new({ "a", "b", "c" }, { expect = 3 })
    finally(function() cluster:close() end)
    local addresses <const> = redis_nodes.start_all(cluster, 'timeout = "30s"')
    local client = resp.connect(addresses.a)
    for database = 0, 1 do
      assert.equal("+OK", client:ask("select", database))
      assert.equal("+OK", client:ask("set", "k", "public"))
    end
    client:close()
    local primaries <const> = { [redis_nodes.primary(cluster, "a", "redis0")] = true }
    primaries[redis_nodes.primary(cluster, "a", "redis1")] = true
    local paused <const> = not primaries.c and "c" or not primaries.b and "b" or "a"
    local socket <const> = cluster.nodes[paused].socket
    local reader <const> = helper.spawn { helper.build .. "/bin/pulse", "--connect", socket, "-e", [[
      local septum, seen = mycel.redis0, {}
      local watch <close> = septum:watch("", function(event) seen[#seen + 1] = event.value end)
      print "ready"
      repeat
        local value, message, code = septum:get "k"
        if value ~= "public" then seen[#seen + 1] = value end
        task.yield()
      until code == "ECLOSED"
      print(table.concat(seen), select(3, septum:put("late", "x")), select(3, septum:count()))]] }
    wait_for_output(reader, "ready")
    cluster.nodes[paused].process:kill "sigstop"
    client = resp.connect(addresses[paused == "a" and "b" or "a"])
    assert.equal("+OK", client:ask("swapdb", 0, 1))
    assert.equal("+OK", client:ask("select", 1))
    assert.equal("+OK", client:ask("set", "k", "secret"))
    client:close()
    cluster.nodes[paused].process:kill "sigcont"
    assert(task.deadline(60, reader.wait_end, reader))
    assert.equal("ready\n\tECLOSED\tECLOSED\n", reader.out, reader.err)
  end)
end)
