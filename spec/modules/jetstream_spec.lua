-- Tests the JetStream API of one node. Streams and buckets must be the same as those of pulse and Lua, invalid requests
-- must get an error message, pulls must end with the status that clients expect, watches must report deletions, and
-- users must be limited to their permissions.

local Client <const> = require "spec.nats.requests"
local helper <const> = require "spec.support.helper"
local json <const> = require "mycorrizal.json"
local plain <const> = require "spec.nats.plain"

local function connect(address, login)
  local one <const> = plain.talk(address, ('{"headers":true%s}'):format(login or ""))
  one:ask "SUB _INBOX.mine 1\r\n"
  return one
end

local function publish(one, subject, data, reply)
  one:send(("PUB %s %s %d\r\n%s\r\n"):format(subject, reply or "", #(data or ""), data or ""))
end

-- Reads the next message, and returns its data, headers, subject and reply subject.
local function receive(one)
  local line <const> = assert(one:line())
  local subject <const>, reply <const> = line:match "^H?MSG (%S+) %d+ (%$?%S*)"
  local header_size <const> = tonumber(line:match "^HMSG.* (%d+) %d+\r\n") or 0
  local all <const> = one:read("^" .. ("."):rep(assert(tonumber(line:match "(%d+)\r\n"), line) + 2))
  return all:sub(header_size + 1, -3), all:sub(1, header_size), subject, reply
end

local function ask(one, subject, data)
  publish(one, subject, type(data) == "table" and json.encode(data) or data, "_INBOX.mine")
  return receive(one)
end

local function api(one, subject, data) return json.decode((ask(one, "$JS.API." .. subject, data))) end

local function add_consumer(one, stream, config)
  return api(one, "CONSUMER.CREATE." .. stream, { stream_name = stream, config = config })
end

describe("JetStream", function()
  local folder, node, address

  local function pulse(...)
    local done <const> = helper.pulse(node, { ... })
    assert.equal(0, done.status, done.err)
    return done.out
  end

  setup(function()
    folder = helper.new_folder()
    node, address = plain.start(folder)
  end)

  teardown(function()
    assert.equal(0, helper.stop_node(node))
    helper.remove(folder)
  end)

  it("rejects an invalid subject or queue name without closing the connection", function()
    local one <close> = connect(address, ',"no_responders":true,"pedantic":false')
    local command <const> = ("SUB a %s 2\r\n"):format(("x"):rep(256))
    assert.matches("^%-ERR 'Permissions Violation .* 255 bytes'\r\nPONG", one:ask(command))
    publish(one, "a..b", "", "_INBOX.mine")
    assert.matches('Publish to "a..b"', one:line())
    assert.matches("^NATS/1.0 503", (select(2, receive(one))))
  end)

  it("exposes streams created with the Lua API, and maps JetStream consumers to their consumer groups", function()
    local one <close> = connect(address)
    pulse("-e", "cytoplasm:stream('orders', { subjects = 'orders.>', retain = '1h' }):publish('orders.1', 'tea')")
    local config <const> = api(one, "STREAM.INFO.orders").config
    assert.same({ { "orders.>" }, 3600 * 10 ^ 9, 1 << 30 }, { config.subjects, config.max_age, config.max_bytes })
    assert.equal('{"stream":"orders","seq":2}', (ask(one, "orders.2", "milk")))
    assert.equal("orders.1\ttea\norders.2\tmilk\n", pulse("replay", "orders"))

    assert.equal(2, add_consumer(one, "orders", { durable_name = "billing", ack_policy = "explicit" }).num_pending)
    local data <const>, _, subject <const>, reply <const> = ask(one, "$JS.API.CONSUMER.MSG.NEXT.orders.billing")
    assert.same({ "tea", "orders.1" }, { data, subject })
    assert.matches("^%$JS%.ACK%.orders%.billing%.1%.1%.1%.%d+%.1$", reply)
    assert.equal("", (ask(one, reply, "+ACK")))
    assert.matches("orders +billing +1", pulse("lag", "orders"))
    assert.equal("orders.2\tmilk\n", pulse("fetch", "orders", "billing"))
    assert.equal(0, api(one, "CONSUMER.INFO.orders.billing").num_pending)
    assert.is_true(api(one, "CONSUMER.DELETE.orders.billing").success)
    assert.not_matches("billing", pulse("lag", "orders"))

    pulse("septum", "alter", "orders", "entries=5")
    assert.equal(5, api(one, "STREAM.INFO.orders").config.max_msgs)
  end)

  it("exposes septa as key-value buckets, and resumes a watch after a given revision", function()
    local one <close> = connect(address)
    pulse("septum", "create", "carts", "--hyphae", "1")
    pulse("put", "carts", "u.7", "tea")
    assert.equal("tea", (ask(one, "$JS.API.DIRECT.GET.KV_carts.$KV.carts.u.7")))
    local revision <const> = json.decode((ask(one, "$KV.carts.u.8", "milk"))).seq
    assert.equal(("%d\tmilk"):format(revision), pulse("get", "carts", "u.8", "--version"))
    pulse("del", "carts", "u.7")
    pulse("put", "carts", "no subject", "is not shown")
    pulse("put", "carts", "u.9", "rum")

    local watcher <close> = connect(address)
    add_consumer(one, "KV_carts", {
      deliver_subject = "_INBOX.watch", deliver_policy = "by_start_sequence", opt_start_seq = revision + 1,
    })
    watcher:send "SUB _INBOX.watch 2\r\n"
    local _, headers <const>, subject <const> = receive(watcher)
    assert.same({ "NATS/1.0\r\nKV-Operation: DEL\r\n\r\n", "$KV.carts.u.7" }, { headers, subject })
    assert.equal("rum", (receive(watcher)))

    pulse("septum", "delete", "carts", "--yes")
    pulse("septum", "create", "carts", "--hyphae", "1")
    assert.is_number(json.decode((ask(one, "$KV.carts.u.1", "new"))).seq)
    assert.equal("u.1\tnew\n", pulse("scan", "carts"))
  end)

  local function check_fast_path(is_septum)
    local one <close> = connect(address)
    local function with(header, subject, data)
      local block <const> = ("NATS/1.0\r\n%s\r\n\r\n"):format(header)
      return ("HPUB %s _INBOX.mine %d %d\r\n%s%s\r\n"):format(subject, #block, #block + #data, block, data)
    end
    local function put_if(revision, key, data)
      one:send(with("Nats-Expected-Last-Subject-Sequence: " .. revision, "$KV.quick." .. key, data))
      return json.decode((receive(one)))
    end
    local function get(key) return ask(one, "$JS.API.DIRECT.GET.KV_quick.$KV.quick." .. key) end
    local function by_lua(key)
      return ask(one, "$JS.API.DIRECT.GET.KV_quick", { last_by_subj = "$KV.quick." .. key })
    end
    local function requests() return api(one, "INFO").api.total end
    if is_septum then pulse("septum", "create", "quick", "--hyphae", "1") end
    assert.is_nil(api(one, "STREAM.CREATE.KV_quick",
      { subjects = { "$KV.quick.>" }, max_msgs_per_subject = 1, max_msg_size = 8, discard = "new" }).error)
    if is_septum then pulse("put", "quick", "b", "by pulse") else pulse("pub", "$KV.quick.b", "by pulse") end
    assert.equal("by pulse", (get "b"))
    assert.same({ by_lua "b" }, { get "b" })
    assert.same({ by_lua "absent" }, { get "absent" })

    local before <const> = requests()
    local first <const> = put_if(0, "a", "tea")
    assert.equal("KV_quick", first.stream)
    assert.equal(("wrong last sequence: %d"):format(first.seq), put_if(0, "a", "rum").error.description)
    assert.equal(10071, put_if(first.seq + 1, "a", "rum").error.err_code)
    assert.equal("wrong last sequence: 0", put_if(first.seq, "absent", "rum").error.description)
    assert.is_true(put_if(first.seq, "a", "milk").seq > first.seq)
    assert.equal("milk", (get "a"))
    assert.is_number(json.decode((ask(one, "$KV.quick.a", ""))).seq)
    assert.equal(before + 1, requests())
    assert.equal(10054, json.decode((ask(one, "$KV.quick.a", "too large"))).error.err_code)

    -- Pipelined requests stay in order, even if some run in Lua and others on the C fast path.
    one:send("PUB $JS.API.STREAM.NAMES _INBOX.mine 0\r\n\r\nPUB $JS.API.STREAM.INFO.absent _INBOX.mine 0\r\n\r\n"
      .. with("KV-Operation: DEL", "$KV.quick.a", "") .. "PUB $KV.quick.a _INBOX.mine 4\r\nlast\r\n")
    for _ = 1, 4 do receive(one) end
    assert.equal("last", (get "a"))
    assert.is_true(api(one, "STREAM.DELETE.KV_quick").success)
    assert.matches('"streams":null', (ask(one, "$JS.API.STREAM.NAMES", '{"subject":"$KV.quick.a"}')))
  end

  it("replies the same on its C fast path as in Lua, for a bucket stored as a septum", function()
    check_fast_path(true)
  end)
  it("replies the same on its C fast path as in Lua, for a bucket stored as a stream", function()
    check_fast_path(false)
  end)

  it("resumes a watch with the entries newer than its revision if the change history was discarded", function()
    local one <close> = connect(address)
    pulse("-e", [[local busy = mycel:septum("busy", { kind = "durable", hyphae = 1 })
      busy:put("old", "1") for _ = 1, 40 do busy:put("large", ("x"):rep(500000)) end busy:put("new", "2")]])
    local old <const> = api(one, "STREAM.MSG.GET.KV_busy", { last_by_subj = "$KV.busy.old" }).message.seq
    add_consumer(one, "KV_busy", {
      name = "late", deliver_policy = "by_start_sequence", opt_start_seq = old + 1, headers_only = true,
    })
    assert.matches("Nats%-Msg%-Size: 500000", (select(2, ask(one, "$JS.API.CONSUMER.MSG.NEXT.KV_busy.late", "2"))))
    assert.equal("$KV.busy.new", (select(3, receive(one))))
  end)

  it("ends a pull request with a status that gives the reason", function()
    local one <close> = connect(address)
    api(one, "STREAM.CREATE.quiet")
    add_consumer(one, "quiet", { durable_name = "d", ack_policy = "explicit", max_waiting = 1 })
    local function status(asked) return (select(2, ask(one, "$JS.API.CONSUMER.MSG.NEXT.quiet.d", asked))) end
    assert.equal("NATS/1.0 404 No Messages\r\n\r\n", status { no_wait = true })
    assert.matches("408 Request Timeout\r\nNats%-Pending%-Messages: 3", status { batch = 3, expires = 1000000 })
    assert.matches("^NATS/1.0 400 bad request: the field colour is not supported", status { colour = 1 })
    ask(one, "quiet", ("x"):rep(200))
    assert.matches("^NATS/1.0 409 Message Size Exceeds MaxBytes", status { max_bytes = 100 })
    assert.matches("^%$JS%.ACK%.quiet%.d%.1%.1%.", (select(4, ask(one, "$JS.API.CONSUMER.MSG.NEXT.quiet.d"))))
    assert.matches("^NATS/1.0 100 Idle Heartbeat\r\nNats%-Last%-Consumer: 1", status { idle_heartbeat = 100000000 })
    local other <close> = Client.connect(address)
    assert.matches("409 Exceeded MaxWaiting", other:request("$JS.API.CONSUMER.MSG.NEXT.quiet.d").headers)
    other:api "STREAM.DELETE.quiet"
    assert.is_string(one:read "409 Consumer Deleted")
  end)

  it("rejects each invalid API request with an error that names the cause", function()
    local one <close> = connect(address)
    api(one, "STREAM.CREATE.there")
    pulse("septum", "create", "wide")
    for _, case in ipairs {
      { "STREAM.CREATE.a", "{", "invalid JSON" }, { "STREAM.CREATE.a", '{"name":"b"}', "does not match" },
      { "STREAM.CREATE.a", '{"max_msgs":"many"}', "max_msgs must be an integer" },
      { "STREAM.CREATE.a", '{"subjects":["a..b"]}', "subjects must be" },
      { "STREAM.CREATE.a", '{"subjects":[">"]}', "reserved for JetStream or the cluster" },
      { "STREAM.CREATE._nats", "", "must not begin with _" }, { "STREAM.CREATE.wide", "", "already in use" },
      { "STREAM.CREATE.KV_b", '{"subjects":["$KV.c.>"]}', "single subject $KV.b.>" },
      { "STREAM.INFO.KV__nats", "", "stream not found" },
      { "STREAM.INFO.KV_wide", "", "64 shards" }, { "STREAM.INFO.\xff", "", "stream not found" },
      { "STREAM.SNAPSHOT.there", "", "STREAM.SNAPSHOT.there is not supported" },
      { "STREAM.MSG.GET.there", "", "with last_by_subj" }, { "STREAM.MSG.DELETE.there", '{"seq":9}', "no message" },
      { "STREAM.UPDATE.there", '{"retention":"workqueue"}', "(to or from workqueue) cannot be updated" },
      { "CONSUMER.INFO.there", "", "consumer not found" },
      { "CONSUMER.CREATE.there", '{"stream_name":"there","config":{"opt_start_seq":1}}', "must be used together" },
      { "CONSUMER.CREATE.there.a", '{"stream_name":"there","config":{"name":"b"}}', "does not match" },
    } do
      assert.matches(case[3], api(one, case[1], case[2]).error.description, 1, true)
    end
    assert.matches("invalid acknowledgement", (select(2, ask(one, ("$JS.ACK.there.%s.1.x"):format(
      add_consumer(one, "there", { ack_policy = "explicit" }).name)))))
  end)

  it("stores and acknowledges 3,000 pipelined messages in order", function()
    local one <close> = connect(address)
    api(one, "STREAM.CREATE.many")
    one:send(("PUB many _INBOX.mine 1\r\nx\r\n"):rep(3000))
    for seq = 1, 3000 do assert.equal(('{"stream":"many","seq":%d}'):format(seq), (receive(one))) end
  end)
end)

describe("a batched JetStream direct get", function()
  it("accepts a start_time in the distant past or future", function()
    local folder <const> = helper.new_folder()
    local node <const>, address = plain.start(folder, "")
    finally(function()
      helper.stop_node(node)
      helper.remove(folder)
    end)
    local client <close> = Client.connect(address)
    assert.is_nil(client:api("STREAM.CREATE.s", { subjects = { "s.*" }, allow_direct = true }).error)
    assert.is_nil(client:publish("s.a", "x").error)
    for year, has_message in pairs { [1971] = true, [2001] = true, [9999] = false } do
      local found <const> = client:get_direct("s", { start_time = year .. "-01-01T00:00:00Z", batch = 1 })
      assert.equal(has_message, found[1].data == "x", year)
    end
  end)

  it("ends its batch before it exceeds the client's output buffer limit, and can be continued", function()
    local folder <const> = helper.new_folder()
    local node <const>, address = plain.start(folder, 'payload = "4KiB", unread = "8KiB"')
    finally(function()
      helper.stop_node(node)
      helper.remove(folder)
    end)
    local client <close> = Client.connect(address)
    assert.is_nil(client:api("STREAM.CREATE.s", { subjects = { "s.*" }, allow_direct = true }).error)
    for i = 1, 80 do client:request("s." .. i, tostring(i)) end -- Most of a response is headers.
    for _, query in ipairs { { seq = 1, batch = 80 }, { seq = 1, multi_last = { "s.*" } } } do
      while query.seq <= 80 do
        local found <const> = client:get_direct("s", query)
        local final <const> = table.remove(found)
        assert.is_true(#found > 0 and #found < 80)
        for i, msg in ipairs(found) do assert.equal(query.seq + i - 1, tonumber(msg.data)) end
        query.seq, query.up_to_seq = query.seq + #found, tonumber(final["Nats-UpTo-Sequence"])
        assert.same({ "204 EOB", query.seq - 1, 81 - query.seq },
          { final.status, tonumber(final["Nats-Last-Sequence"]), tonumber(final["Nats-Num-Pending"]) })
      end
    end
  end)
end)

describe("JetStream users", function()
  it("are limited to their current permissions on streams and septa", function()
    local folder <const> = helper.new_folder()
    local node <const>, address = plain.start(folder)
    finally(function()
      helper.stop_node(node)
      helper.remove(folder)
    end)
    helper.pulse(node, { "-e", [[cytoplasm:stream("open", { subjects = "open" }):publish("open", "1")
      cytoplasm:stream("secret", { subjects = "secret" }):publish("secret", "2")
      mycel:septum("carts", { hyphae = 1 }):put("u", "3")]] })
    local function allow(...) assert.equal(0, helper.pulse(node, { "role", "set", "own", "--", ... }).status) end
    allow("cytoplasm:read:open", "cytoplasm:manage:mine", "mycel:read:carts")
    local function login(name, role)
      local secret <const> = helper.pulse(node, { "user", "set", name, "--role", role }).out:match(name .. ":(%S+)")
      return connect(address, (',"user":"%s","pass":"%s"'):format(name, secret))
    end
    local root <close>, ada <const> = login("root", "admin"), login("ada", "own")
    local function lacks(right, answer) assert.matches("permission " .. right, answer.error.description, 1, true) end

    assert.same({ "KV_carts", "open" }, api(ada, "STREAM.NAMES").streams)
    lacks("cytoplasm:read:secret", api(ada, "STREAM.MSG.GET.secret", { seq = 1 }))
    lacks("cytoplasm:read:absent", api(ada, "STREAM.INFO.absent"))
    lacks("cytoplasm:manage:open", api(ada, "STREAM.PURGE.open"))
    lacks("cytoplasm:read:theirs.>", api(ada, "STREAM.CREATE.mine", { subjects = { "theirs.>" } }))
    lacks("cytoplasm:write:open", add_consumer(ada, "open", { durable_name = "d" }))
    lacks("mycel:write:carts", json.decode((ask(ada, "$KV.carts.u", "4"))))
    assert.equal("3", (ask(ada, "$JS.API.DIRECT.GET.KV_carts.$KV.carts.u")))
    assert.matches('Permissions Violation for Publish to "open"', ada:ask "PUB open _INBOX.mine 0\r\n\r\n")

    local writer <close> = login("bob", "reader,writer")
    api(root, "STREAM.CREATE.OBJ_o", { subjects = { "$O.o.>" } })
    for _, subject in ipairs { "$O.o.C.a", "$O.o.C.a", "$O.o.C.b" } do ask(writer, subject, "chunk") end
    lacks("cytoplasm:write:", api(ada, "STREAM.PURGE.OBJ_o", { filter = "$O.o.C.a" }))
    assert.equal(2, api(writer, "STREAM.PURGE.OBJ_o", { filter = "$O.o.C.a" }).purged)
    for _, filter in ipairs { "", "$O.o.C.*", "$O.o.C.>", "$O.*.C.b", "$O.o.M.b", "$O.other.C.b" } do
      lacks("cytoplasm:manage:OBJ_o", api(writer, "STREAM.PURGE.OBJ_o", { filter = filter }))
    end

    -- Under interest retention, a consumer needs a consumer group, and thus write permission, which eve lacks.
    local reader <close> = login("eve", "reader")
    api(root, "STREAM.CREATE.kept")
    ask(root, "kept", "1")
    add_consumer(reader, "kept", { name = "r", inactive_threshold = 3600 * 1000000000 })
    assert.equal("1", (ask(reader, "$JS.API.CONSUMER.MSG.NEXT.kept.r", "2")))
    assert.is_nil(api(root, "STREAM.UPDATE.kept", { retention = "interest" }).error)
    assert.equal(0, api(root, "CONSUMER.INFO.kept.r").num_waiting)
    assert.matches("403 Permissions Violation", (select(2, receive(reader))))

    add_consumer(root, "open", { durable_name = "work", ack_policy = "explicit" })
    assert.matches("cytoplasm:write:open", (select(2, ask(ada, "$JS.API.CONSUMER.MSG.NEXT.open.work"))))
    publish(ada, "$JS.ACK.open.work.1.1.1.0.0", "+ACK")
    assert.matches('Permissions Violation for Publish to "%$JS.ACK', ada:line())
    lacks("cytoplasm:manage:open", api(ada, "CONSUMER.DELETE.open.work"))

    -- Knowing a consumer's delivery subject does not give access to its messages.
    ada:ask "SUB _INBOX.known 2\r\n"
    add_consumer(root, "secret", { deliver_subject = "_INBOX.known" })
    root:send "SUB _INBOX.known 2\r\n"
    assert.equal("2", (receive(root)))

    allow("cytoplasm:read:open", "cytoplasm:write:open")
    assert.equal(0, helper.pulse(node, { "fetch", "open", "theirs" }).status)
    helper.wait_until("the right to read carts has ended", 10, function()
      return select(2, ask(ada, "$JS.API.DIRECT.GET.KV_carts.$KV.carts.u")):find "mycel:read:carts"
    end)
    lacks("cytoplasm:manage:open", add_consumer(ada, "open", { name = "theirs", ack_policy = "explicit" }))

    add_consumer(ada, "open", { name = "own", inactive_threshold = 60 * 1000000000 })
    assert.equal("1", (ask(ada, "$JS.API.CONSUMER.MSG.NEXT.open.own", "2")))
    allow "mycel:read:carts"
    ask(root, "open", "5")
    assert.matches("403 Permissions Violation", (select(2, receive(ada))))
    ada:close()
  end)
end)
