local helper = require "spec.support.helper"
local json = require "mycorrizal.json"

describe("pulse", function()
  local folder, node

  setup(function()
    folder = helper.new_folder()
    node = helper.start_node(folder)
  end)

  teardown(function()
    assert.equal(0, helper.stop_node(node))
    helper.remove(folder)
  end)

  local function pulse(...)
    local ran = helper.pulse(node, { ... })
    assert.equal(0, ran.status, ran.err)
    return ran.out
  end

  local function ask(...)
    local words = { ... }
    words[#words + 1] = "--json"
    return json.decode(pulse(table.unpack(words)))
  end

  it("creates a stream that stores the messages of the subjects in --subjects", function()
    pulse("stream", "create", "bound", "--subjects", "bound.>,also.bound")
    for _, subject in ipairs { "bound.1", "also.bound", "not.bound" } do pulse("pub", subject, "x") end
    assert.equal("bound.1\tx\nalso.bound\tx\n", pulse("replay", "bound"))
    assert.not_equal(0, helper.pulse(node, { "stream", "create", "overlapping", "--subjects", "bound.1" }).status)
    pulse("stream", "delete", "bound", "--yes")
  end)

  it("creates, publishes to, shows and replays streams", function()
    pulse("stream", "create", "orders", "--retain", "7d", "--partitions", "1")
    assert.equal("1\n", pulse("stream", "publish", "orders", "orders.7", "seven", "--id", "a"))
    assert.equal("1\n", pulse("stream", "publish", "orders", "orders.7", "seven", "--id", "a"))
    assert.equal("2\n", pulse("stream", "publish", "orders", "orders.8", "eight"))
    local by_name = {}
    for _, row in ipairs(ask "streams") do by_name[row.name] = row end
    assert.same({ 1, 2 }, { by_name.orders.partitions, by_name.orders.messages })
    assert.equal("orders.7\tseven\norders.8\teight\n", pulse("replay", "orders"))
    assert.equal("orders.8\teight\n", pulse("replay", "orders", "--from", "2"))
    assert.equal("orders.7\tseven\n", pulse("replay", "orders", "--count", "1"))
    assert.equal("orders.7\tseven\n", pulse("fetch", "orders", "billing", "--keep"))
    assert.equal("orders.7\tseven\norders.8\teight\n", pulse("fetch", "orders", "billing", "--count", "9"))
    assert.equal(1, helper.pulse(node, { "fetch", "orders", "billing" }).status)
    assert.equal("orders.8\teight\n", pulse("fetch", "orders", "late", "--from", "2"))
  end)

  -- Runs pulse in a shell, so that `words` can redirect its output.
  local function in_shell(words)
    local line = ("%s/bin/pulse --connect %s %s"):format(helper.build, node.socket, words)
    return helper.run_program { "/bin/sh", "-c", line }
  end

  it("acknowledges fetched messages only if it has written them", function()
    pulse("-e", [[
      local stream = cytoplasm:stream("unwritten", {})
      for _, data in ipairs { "first", ("x"):rep(1 << 20), "last" } do assert(stream:publish("a", data)) end
    ]])
    assert.equal(2, in_shell("fetch unwritten readers --count 3 >/dev/full").status)
    assert.equal("a\tfirst\n", in_shell("fetch unwritten readers --count 3 --wait 10s | head -n 1").out)
    local all = pulse("fetch", "unwritten", "readers", "--count", "3", "--wait", "10s")
    assert.equal("a\tfirst\na\tx\na\tlast\n", (all:gsub("x+", "x")))
    assert.equal(1, helper.pulse(node, { "fetch", "unwritten", "readers" }).status)
  end)

  it("replays and fetches more than the node buffers for a client", function()
    pulse("-e", [[
      local stream = cytoplasm:stream("large", {})
      for _ = 1, 40 do assert(stream:publish("a", ("x"):rep(1 << 20))) end
    ]])
    assert.equal(40, tonumber(in_shell("replay large | wc -l").out))
    -- Without --wait, a fetch returns the messages that it has collected after a second.
    assert.equal(40, tonumber(in_shell("fetch large readers --count 40 --wait 20s | wc -l").out))
    pulse("stream", "delete", "large", "--yes")
  end)

  it("fetches with the filter of an existing consumer group, and leaves that filter unchanged", function()
    pulse("-e", [[
      local stream = cytoplasm:stream("shared", {})
      assert(stream:consume("mail", { filter = "shared.mail" })):close()
      assert(stream:publish("shared.pay", "payment"))
      assert(stream:publish("shared.mail", "mail"))
    ]])
    assert.equal("shared.mail\tmail\n", pulse("fetch", "shared", "mail", "--count", "9"))
    assert.truthy(pulse("-e", [[print(cytoplasm:stream("shared"):info()[1].groups[1].filter)]]):find "shared%.mail")
  end)

  -- Catches a consumer group that is not listed, a dead letter without its reason, and a dead letter that is retried
  -- twice or delivered to other groups.
  it("shows consumer group lag, and retries a dead letter only for the group that rejected it", function()
    pulse("septum", "create", "heard")
    pulse("-e", [[
      local stream, heard = cytoplasm:stream("hard", {}), mycel.heard
      keep(stream:consume("work", { retries = 0, dead_letters = "hard-dead" }, function(msg)
        heard:incr("work")
        if not msg.headers then error("no stock", 0) end
      end), stream:consume("others", {}, function() heard:incr("others") end))
    ]])
    pulse("stream", "publish", "hard", "hard.1", "x")
    helper.wait_until("a dead letter", 10, function()
      local ran = helper.pulse(node, { "dlq", "list", "hard-dead", "--json" })
      return ran.status == 0 and #json.decode(ran.out) == 1
    end)
    local letter = ask("dlq", "list", "hard-dead")[1]
    assert.same({ "hard", "work", "no stock", "x" }, { letter.stream, letter.group, letter.reason, letter.data })
    assert.equal(1, ask("dlq", "retry", "hard-dead").retried)
    helper.wait_until("everything settled", 10, function()
      local groups = ask("lag", "hard")
      return #groups == 2 and groups[1].lag == 0 and groups[2].lag == 0 and pulse("get", "heard", "work") == "2"
    end)
    assert.equal("1", pulse("get", "heard", "others"))
    assert.same({}, ask("dlq", "list", "hard-dead"))
    assert.equal("work", ask("consumers", "hard")[1].group)
  end)

  it("delivers a new message to other consumer groups even if it copies a retried dead letter's headers", function()
    pulse("-e", [[
      local first, second = assert(cytoplasm:stream("first", {})), assert(cytoplasm:stream("second", {}))
      assert(cytoplasm:stream("first-dead", {}))
      keep(first:consume("work", { filter = "in", retries = 0, dead_letters = "first-dead" }, function(msg)
        if msg.id then
          assert(first:publish("out", 1, { headers = msg.headers }))
          assert(second:publish("out", 1, { headers = msg.headers, id = msg.id }))
        end
        error "no stock"
      end))
      assert(first:publish("in", 1))
      assert(cytoplasm:stream("first-dead"):read { wait = "10s" })]])
    pulse("dlq", "retry", "first-dead")
    assert.equal("out\tout\tin\tno header\n", pulse("-e", [[
      local function fetch(name, options)
        local consumer <close> = assert(cytoplasm:stream(name):consume("other", options))
        return assert(consumer:fetch(1, { wait = "10s" })[1], name .. " delivers no message")
      end
      local letter = fetch("first-dead", { from = 2 })
      print(fetch("first", { from = 2 }).subject, fetch("second", {}).subject, letter.subject,
        letter.headers["For-Group"] or "no header")]]))
  end)

  -- Publishes a message that the group "work" rejects, and waits until the dead-letter stream has `count` messages.
  local function poison(name, options, count)
    pulse("-e", ([[
      local stream, dead = assert(cytoplasm:stream("%s", %s)), assert(cytoplasm:stream("%s-dead", {}))
      local _ <close> = stream:consume("work", { retries = 0, dead_letters = dead.name }, function(m) m:nack() end)
      assert(stream:publish("job", "old"))
      assert(task.deadline("20s", function()
        while dead:count() < %d or stream:info()[1].groups[1].lag > 0 do task.sleep "10ms" end
        return true
      end))]]):format(name, options, name, count))
  end

  local function count(name) return tonumber(pulse("-e", ('print(cytoplasm:stream("%s"):count())'):format(name))) end

  it("does not deduplicate dead letters of a recreated stream against those of the deleted stream", function()
    poison("again", '{ keep = "queue" }', 1)
    pulse("stream", "delete", "again", "--yes")
    poison("again", '{ keep = "queue" }', 2)
    pulse("dlq", "retry", "again-dead")
    pulse("stream", "delete", "again-dead", "--yes")
    poison("again", '{ keep = "queue" }', 3)
    pulse("dlq", "retry", "again-dead")
    assert.equal(3, count "again")
  end)

  it("does not retry a dead letter that would replace a newer message on its subject", function()
    poison("latest", "{ per_subject = 1 }", 1)
    pulse("dlq", "retry", "latest-dead")
    poison("latest", "{ per_subject = 1 }", 1)
    pulse("stream", "publish", "latest", "job", "new")
    assert.matches("would replace a newer message on job", helper.pulse(node, { "dlq", "retry", "latest-dead" }).err)
    assert.matches("new", pulse("-e", 'print(cytoplasm:stream("latest"):select()[1].data)'))
  end)

  it("does not retry a dead letter if its stream has interest retention and its consumer group was removed", function()
    poison("wanted", '{ keep = "interest" }', 1)
    pulse("stream", "forget", "wanted", "work")
    assert.matches("no longer has the group work", helper.pulse(node, { "dlq", "retry", "wanted-dead" }).err)
    assert.equal(1, count "wanted-dead")
  end)

  it("does not retry a dead letter that its consumer group's filter no longer matches", function()
    for _, keep in ipairs { "interest", "limits" } do
      poison(keep, keep == "limits" and "{}" or '{ keep = "interest" }', 1)
      local function retry_with(filter)
        pulse("-e", ('assert(cytoplasm:stream("%s"):consume("work", { filter = "%s" })):close()'):format(keep, filter))
        return helper.pulse(node, { "dlq", "retry", keep .. "-dead" })
      end
      for _, filter in ipairs { "other", "job.>", "*.*", "jo", "j.b", "jobs? jo%a" } do
        assert.matches("filter of the group work", retry_with(filter).err)
      end
      assert.equal(1, count(keep .. "-dead"))
      assert.equal(0, retry_with(keep == "limits" and "other *" or ">").status)
      assert.equal("job\told\n", pulse("fetch", keep, "work", "--wait", "10s"))
    end
  end)

  it("lists dead letters that exceed the size of a response", function()
    pulse("-e", [[
      local dead = assert(cytoplasm:stream("bulky-dead", {}))
      for _ = 1, 18 do assert(dead:publish("a", ("x"):rep(1 << 20), { headers = { ["Dead-Group"] = "work" } })) end]])
    assert.equal(18, select(2, pulse("dlq", "list", "bulky-dead"):gsub("work", "")))
    pulse("stream", "delete", "bulky-dead", "--yes")
  end)
end)
