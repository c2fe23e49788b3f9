-- Runs the same tests of stream and consumer settings against a node and against nats-server.

local Client <const> = require "spec.nats.requests"
local clusters <const> = require "spec.support.cluster"
local helper <const> = require "spec.support.helper"
local plain <const> = require "spec.nats.plain"
local text <const> = require "mycorrizal.text"

local SECOND <const> = 1000000000
local HOUR <const> = 3600 * SECOND

local function start_node(folder)
  local node <const>, address <const> = plain.start(folder)
  return address, function() assert.equal(0, helper.stop_node(node)) end
end

local function start_reference(folder)
  local port <const> = tostring(clusters.free_ports(1)[1])
  local server <const> =
    helper.spawn { "build/nats-server/bin/nats-server", "-js", "-a", "127.0.0.1", "-p", port, "-sd", folder }
  return "127.0.0.1:" .. port, function()
    server:kill "sigkill"
    server:wait_end()
  end
end

for server, start in pairs { ["a node"] = start_node, ["nats-server"] = start_reference } do
  describe("JetStream in " .. server, function()
    local folder, address, stop, client

    local function set(verb, config)
      config.name, config.subjects = "s", { "s.>" }
      return client:api(("STREAM.%s.s"):format(verb), config)
    end

    local function add(config)
      config.name, config.inactive_threshold = "c", config.inactive_threshold or HOUR
      return client:add_consumer("s", config)
    end

    local function code_of(response) return response.error and response.error.err_code end

    local function await_messages(count)
      helper.wait_until("the stream's size", 60, function()
        return client:api("STREAM.INFO.s").state.messages == count
      end)
    end

    setup(function()
      folder = helper.new_folder()
      address, stop = start(folder)
      client = helper.wait_until("the server listens", 60, function()
        local is_connected <const>, connected <const> = pcall(Client.connect, address)
        return is_connected and connected
      end)
    end)

    teardown(function()
      client:close()
      stop()
      helper.remove(folder)
    end)

    after_each(function() client:api "STREAM.DELETE.s" end)

    it("applies every subject mapping function", function()
      set("CREATE", {})
      for call, expected in pairs {
        ["left(1,3)"] = "abX", ["Right(1, 2)"] = "eX", ["right(1,99)"] = "abXXcdeX", ["left(1,0)"] = "abXXcdeX",
        ["splitFromLeft(1,3)"] = "abX.XcdeX", ["SplitFromRight(1,3)"] = "abXXc.deX",
        ["sliceFromLeft(1,3)"] = "abX.Xcd.eX", ["sliceFromRight(1,3)"] = "ab.XXc.deX",
        ["splitfromright(1,8)"] = "abXXcdeX", ["sliceFromRight(1,4)"] = "abXX.cdeX",
        [" split(1, X) "] = "ab.cde", ["split(1,ab)"] = "XXcdeX", ["random(1)"] = "0", ["partition(0,1)"] = "0",
      } do
        assert.is_nil(set("UPDATE", { subject_transform = { src = "s.*", dest = "t.{{" .. call .. "}}.z" } }).error)
        local stored <const> = client:api("STREAM.MSG.GET.s", { seq = client:publish("s.abXXcdeX").seq })
        assert.equal("t." .. expected .. ".z", stored.message.subject, call)
      end
      for _, call in ipairs { "left(1)", "left(2,1)", "left(1,x)", "split(1,a b)", "random()", "middle(1,1)", "" } do
        local transform <const> = { src = "s.*", dest = "t.{{ " .. call .. "}}" }
        assert.truthy(set("UPDATE", { subject_transform = transform }).error, call)
      end
    end)

    it("does not leave a stream behind if its creation reports an error", function()
      local subjects <const> = {}
      for i = 1, 300 do subjects[i] = "many.subjects." .. i end
      local created <const> = client:api("STREAM.CREATE.s", { name = "s", subjects = subjects })
      assert.equal(created.error == nil, client:api("STREAM.INFO.s").error == nil)
    end)

    it("spreads messages over several subjects with the random() subject mapping", function()
      set("CREATE", { subject_transform = { src = "s.*", dest = "t.{{random(2)}}" } })
      for _ = 1, 50 do client:publish "s.a" end
      assert.equal(2, client:api("STREAM.INFO.s").state.num_subjects)
    end)

    it("republishes a message with a Nats-Time-Stamp header", function()
      local listener <close> = Client.connect(address)
      listener:subscribe "copy.>"
      set("CREATE", { republish = { src = "s.*", dest = "copy.{{split(1,-)}}" } })
      client:publish "s.a-b"
      local copy <const> = listener:receive()
      assert.equal("copy.a.b", copy.subject)
      assert.near(os.time(), text.read_time(copy.headers:match "Nats%-Time%-Stamp: (%S+)") / 1000, 600)
    end)

    it("returns a stream's placement unchanged, and normalises negative or default limits", function()
      local placement <const> = { cluster = "east", tags = { "ssd" } }
      local config = set("CREATE", { placement = placement, max_msgs = -5, max_age = SECOND }).config
      assert.same({ placement, -1, SECOND }, { config.placement, config.max_msgs, config.duplicate_window })
      config =
        add { ack_policy = "all", max_deliver = 1 << 40, max_batch = -1, inactive_threshold = 9000 * HOUR }.config
      assert.same({ 1 << 40, 9000 * HOUR }, { config.max_deliver, config.inactive_threshold, config.max_batch })
    end)

    for _, policy in ipairs { "none", "explicit" } do
      it("changes between limits and interest retention, with ack_policy " .. policy, function()
        -- After the change, nats-server does not promptly delete messages that need no acknowledgement.
        local checks_size <const> = policy == "explicit" or start == start_node
        local function take(seq)
          local msg <const> = client:fetch("s", "c", 1)[1]
          assert.equal(seq, msg.seq)
          if policy == "explicit" then client:request(msg.reply, "+ACK") end
        end
        set("CREATE", {})
        add { ack_policy = policy }
        for _ = 1, 4 do client:publish "s.a" end
        take(1)
        assert.equal("interest", set("UPDATE", { retention = "interest" }).config.retention)
        take(2)
        if checks_size then await_messages(2) end
        assert.equal("limits", set("UPDATE", {}).config.retention)
        take(3)
        take(4)
        if checks_size then await_messages(2) end
        assert.equal(10052, code_of(set("UPDATE", { retention = "workqueue" })))
      end)

      it("limits the rate of a push consumer, with ack_policy " .. policy, function()
        local listener <close> = Client.connect(address)
        set("CREATE", { max_msg_size = 1000 })
        for _ = 1, 12 do client:publish("s.a", ("x"):rep(900)) end
        assert.equal(10086, code_of(add { ack_policy = policy, rate_limit_bps = 8 }))
        listener:subscribe "out"
        local began <const> = os.time()
        add { ack_policy = policy, ack_wait = HOUR, deliver_subject = "out", rate_limit_bps = 8 * 4000 }
        for seq = 1, 12 do
          local msg <const> = listener:receive()
          assert.same({ seq, 1 }, { msg.seq, msg.attempt })
        end
        assert.is_true(os.time() - began >= 2)
      end)
    end

    it("serves several priority groups", function()
      local function pull(group)
        return client:request("$JS.API.CONSUMER.MSG.NEXT.s.c", { batch = 1, group = group })
      end
      set("CREATE", {})
      for _ = 1, 2 do client:publish "s.a" end
      add { ack_policy = "explicit", ack_wait = HOUR, priority_policy = "overflow", priority_groups = { "a", "b" } }
      for _, group in ipairs { "c", "", "*", "a b" } do assert.matches("^NATS/1.0 400", pull(group).headers) end
      assert.same({ 1, 2 }, { pull("b").seq, pull("a").seq })
      assert.is_nil(client:api("CONSUMER.UNPIN.s.c", { group = "b" }).error)
    end)

    it("has a specific error code for each mistake in a consumer's configuration", function()
      set("CREATE", {})
      for code, config in pairs {
        [10079] = { deliver_subject = "out.*" },
        [10080] = { deliver_subject = "out", max_waiting = 1 },
        [10083] = { deliver_subject = "out", idle_heartbeat = 1 },
        [10088] = { idle_heartbeat = SECOND },
        [10089] = { flow_control = true },
        [10094] = { opt_start_seq = 1 },
        [10095] = { sample_freq = "often" },
        [10107] = { description = ("d"):rep(4097) },
        [10108] = { deliver_subject = "out", flow_control = true },
        [10159] = { priority_policy = "overflow" },
        [10162] = { priority_policy = "overflow", priority_groups = { "a b" } },
        [10178] = { deliver_subject = "out", priority_policy = "overflow", priority_groups = { "a" } },
        [10196] = { priority_groups = { "a" } },
        [10197] = { priority_timeout = SECOND },
      } do
        assert.equal(code, code_of(add(config)))
      end
    end)

    it("uses the error descriptions that client libraries match on", function()
      local function check(words, response) assert.matches(words, response.error.description, 1, true) end
      set("CREATE", { discard = "new", max_msgs = 1, max_bytes = 4096, allow_msg_ttl = true })
      check("max deliver is required", add { max_deliver = 1, backoff = { SECOND, HOUR } })
      check("invalid per-message TTL", client:publish("s.a", "", { "Nats-TTL: 1ms" }))
      check("wrong last msg ID", client:publish("s.a", "", { "Nats-Expected-Last-Msg-Id: 1" }))
      client:publish "s.a"
      check("maximum messages exceeded", client:publish "s.a")
      set("UPDATE", { discard = "new", max_msgs = 9, max_bytes = 4096, allow_msg_ttl = true })
      client:publish("s.a", ("x"):rep(5000)) -- A node accepts the message that crosses the limit.
      check("maximum bytes exceeded", client:publish("s.a", ("x"):rep(5000)))
    end)

    it("rejects a change of deliver_subject while a push consumer has a subscriber", function()
      local first <close> = Client.connect(address)
      set("CREATE", {})
      assert.is_nil(add { durable_name = "c", deliver_subject = first.inbox }.error)
      assert.equal(10013, code_of(add { durable_name = "c", deliver_subject = "second" }))
      first.talk:ask "UNSUB 1\r\n"
      assert.is_nil(add { durable_name = "c", deliver_subject = "second" }.error)
    end)

    -- Only a node is tested with a purge, because nats-server keeps the request waiting after it.
    for _, ending in ipairs { "acknowledged", start == start_node and "purged" or nil } do
      it("delays a no_wait pull at the max_ack_pending limit until the pending messages are " .. ending, function()
        local worker <close> = Client.connect(address)
        set("CREATE", {})
        for _ = 1, 3 do client:publish "s.a" end
        add { ack_policy = "explicit", ack_wait = HOUR, max_ack_pending = 1 }
        worker:send("$JS.API.CONSUMER.MSG.NEXT.s.c", { batch = 9, no_wait = true })
        for seq = 1, ending == "purged" and 1 or 3 do
          local msg <const> = worker:receive()
          assert.equal(seq, msg.seq)
          if ending == "purged" then client:api "STREAM.PURGE.s" else client:request(msg.reply, "+ACK") end
        end
        assert.matches("^NATS/1.0 404 No Messages", worker:receive().headers)
      end)
    end

    it("cancels a message schedule with Nats-Schedule-Next: purge, and rejects invalid cancellations", function()
      local function cancel(subject, ...)
        return code_of(client:publish("s.log", "", { "Nats-Schedule-Next: purge", "Nats-Scheduler: " .. subject, ... }))
      end
      set("CREATE", {})
      assert.equal(10188, cancel "s.plan")
      set("UPDATE", { allow_msg_schedules = true })
      client:publish("s.plan", "", { "Nats-Schedule: @every 24h", "Nats-Schedule-Target: s.out" })
      client:publish "s.data"
      for _, subject in ipairs { "s.data", "s.log", "s.*" } do assert.equal(10212, cancel(subject)) end
      for _, header in ipairs { "Nats-Scheduler: s.plan", "Nats-Schedule-Next: purge", "Nats-Schedule-Next: soon" } do
        assert.equal(10212, code_of(client:publish("s.log", "", { header })))
      end
      assert.equal(10071, cancel("s.plan", "Nats-Expected-Last-Sequence: 9"))
      await_messages(2)
      for _ = 1, 2 do assert.is_nil(cancel "s.plan") end
      local subjects <const> = client:api("STREAM.INFO.s", { subjects_filter = ">" }).state.subjects
      assert.same({ ["s.data"] = 1, ["s.log"] = 2 }, subjects)
    end)
  end)
end
