-- Tests the kafka source and destination, with kcat as an independent client.

local backfill <const> = require "spec.support.backfill"
local conformance <const> = require "mycorrizal.workflow.conformance"
local connector <const> = require "spec.support.connector"
local helper <const> = require "spec.support.helper"
local json <const> = require "mycorrizal.json"
local kafka <const> = require "spec.support.kafka"
local task <const> = require "mycorrizal.task"

local UNREACHABLE <const> = "the connector waits while the external system is unreachable"

local function check(found)
  assert.is_true(#found > 0)
  local wrong = {}
  for _, each in ipairs(found) do
    if each.message then wrong[#wrong + 1] = ("%s: %s"):format(each.name, each.message) end
  end
  assert.same({}, wrong)
end

-- Returns each value as the string that Kafka stores.
local function texts_of(line)
  local row <const> = json.decode(line)
  for name, value in pairs(row) do
    row[name] = type(value) == "string" and value or line:match(('"%s":([^,}]*)'):format(name))
  end
  return row
end

describe("the kafka connector", function()
  local broker
  if kafka.why_not() then return pending(kafka.why_not()) end
  local slow <const> = kafka.slow(it, pending)

  local function new_topic(partitions) return broker:topic(nil, partitions) end

  local function open(options, context)
    options.timeout, options.brokers = options.timeout or 10, options.brokers or broker.brokers
    return connector.destination("kafka", options, context)
  end

  -- A new broker creates its transaction log at the first use, which can take longer than a test's timeout.
  setup(function()
    broker = kafka.start()
    local topic <const> = new_topic()
    helper.wait_until("the transaction coordinator", 120, function()
      local destination <const>, message <const>, code <const> = open { topic = topic, home = topic }
      assert(destination or code == "EUNAVAILABLE" or code == "ETIMEDOUT", message)
      return destination
    end):close()
  end)

  local function run(definition, ...)
    local folder <const> = helper.new_folder()
    finally(function() helper.remove(folder) end)
    local file <const> = helper.write(folder .. "/flow.lua", definition:gsub("BROKERS", broker.brokers))
    local started <const> = helper.spawn {
      helper.build .. "/bin/mycorrizal", "workflow", "run", file, "--once", "--patience", "100ms", ...,
    }
    return started:wait_end(), started.out, started.err
  end

  it("fails a dry run if the broker cannot be reached", function()
    local folder <const>, topic <const> = helper.new_folder(), new_topic()
    finally(function() helper.remove(folder) end)
    local function try(brokers)
      return helper.run { "workflow", "try", helper.write(folder .. "/flow.lua",
        ('return { { "generate", count = 2 }, { "kafka", brokers = %q, topic = %q } }'):format(brokers, topic)) }
    end
    local ran <const> = try(broker.brokers)
    assert.equal(0, ran.status, ran.err)
    assert.equal(1, try("127.0.0.1:" .. require("spec.support.cluster").free_ports(1)[1]).status)
  end)

  it("creates no topic without create = true, even if the broker allows automatic topic creation", function()
    local folder <const>, topic <const> = helper.new_folder(), new_topic() .. "-mistyped"
    finally(function() helper.remove(folder) end)
    local definition <const> = 'return { { "generate", count = 2 }, { "kafka", brokers = %q, topic = %q, %s } }'
    for _, more in ipairs { "", 'settings = { ["allow.auto.create.topics"] = "true" }' } do
      local file <const> = helper.write(folder .. "/flow.lua", definition:format(broker.brokers, topic, more))
      local tried <const> = helper.run { "workflow", "try", file }
      assert.equal(1, tried.status)
      assert.matches("does not exist: create it", tried.out .. tried.err, 1, true)
    end
    assert.equal("ENOTFOUND", select(3, open { topic = topic, home = topic }))
    -- The controller processes requests in order, so any topic that was requested earlier exists after this call.
    new_topic()
    assert.not_matches(topic, helper.run_program { "kcat", "-b", broker.brokers, "-L" }.out, 1, true)
  end)

  it("reads two topics with overlapping timestamps in parallel, "
    .. "so that each aggregation window includes both", function()
    local first <const>, second <const> = new_topic(1), new_topic(1)
    for _, topic in ipairs { first, second } do broker:send(topic, backfill.lines()) end
    backfill.check(('{ "kafka", brokers = %q, topic = { %q, %q } }'):format(broker.brokers, first, second), 2)
  end)

  it("writes a delete as a tombstone, and rejects an update that omits the message's value", function()
    local topic <const> = new_topic(1)
    local destination <const> = assert(open { topic = topic, home = topic, key = { "id" }, value = "text" })
    finally(function() destination:close() end)
    assert(destination:write('{"_op":"delete","id":1,"text":"old"}\n', nil, 1))
    local _, message <const> = destination:write('{"_op":"update","id":2,"_unchanged":["text"]}\n', 1, 2)
    assert.matches("omits the unchanged columns", message)
    assert.equal("1 -1\n",
      helper.run_program { "kcat", "-b", broker.brokers, "-C", "-e", "-t", topic, "-f", "%k %S\n" }.out)
  end)

  -- Only the outage check connects through a TCP proxy, because the other checks count this process's handles.
  local function conforms(run_checks, new_place)
    check(run_checks(new_place))
    local relay <close> = broker:relay()
    check(run_checks(function()
      local place <const> = new_place()
      place.options.brokers = relay.brokers
      place.away, place.back = function() relay:cut() end, function() relay:join() end
      return place
    end, UNREACHABLE))
  end

  it("passes the source conformance suite", function()
    conforms(conformance.source, function()
      local topic <const> = new_topic()
      return {
        side = require("connectors.kafka").source, options = { brokers = broker.brokers, topic = { topic } },
        many = 200000, has = { '"large":7300000000000000123', '"price":1.10' },
        feed = function(first, last)
          local lines = {}
          for id = first, last do
            lines[#lines + 1] = ('{"id":%d,"large":7300000000000000123,"price":1.10}\n'):format(id)
          end
          broker:send(topic, table.concat(lines))
        end,
      }
    end)
  end)

  it("passes the destination conformance suite", function()
    conforms(conformance.destination, function()
      local topic <const> = new_topic()
      return {
        side = require("connectors.kafka").destination,
        options = { brokers = broker.brokers, topic = topic, home = topic, largest = 2000 },
        read = function()
          local rows = {}
          broker:wait_for_markers(topic)
          for line in broker:read(topic):gmatch "[^\n]+" do rows[#rows + 1] = texts_of(line) end
          return rows
        end,
        refused = (',"text":"%s"'):format(("x"):rep(2000)),
      }
    end)
  end)

  it("reads the messages that kcat wrote, with all their metadata", function()
    local topic <const> = new_topic(3)
    broker:send(topic, 'a:{"n":1.50}\n', "-K", ":", "-H", "trace=7f", "-p", "2")
    broker:send(topic, "a:\n", "-K", ":", "-Z", "-p", "2")
    broker:send(topic, "no JSON\n", "-p", "1")
    local status, out, err = run(([[return {
      { "kafka", brokers = "BROKERS", topic = "%s", key = "id", headers = "with", partition = "part", offset = "at",
        time = "when", from = "from" }, { "stdout" } }]]):format(topic))
    assert.equal(0, status, err)
    local lines = {}
    for line in out:gmatch "[^\n]+" do
      local row <const> = json.decode(line)
      assert.truthy(row.when:find "^%d%d%d%d%-%d%d%-%d%dT%d%d:%d%d:%d%d%.%d%d%dZ$", line)
      row.when = nil
      lines[row.part + row.at] = row
    end
    assert.same({
      [1] = { value = "no JSON", part = 1, at = 0, from = topic },
      [2] = { id = "a", n = 1.5, part = 2, at = 0, from = topic, with = { trace = "7f" } },
      [3] = { id = "a", _op = "delete", part = 2, at = 1, from = topic },
    }, lines)
  end)

  it("writes keys, headers and tombstones that kcat can read", function()
    local topic <const> = new_topic(2)
    local destination <const> = assert(open { topic = topic, key = "id", headers = "with", home = topic })
    assert.same({}, destination:positions())
    assert(destination:write('{"id":7,"n":1.50,"with":{"trace":"7f"}}\n{"id":7,"_op":"delete"}\n', nil, 1))
    assert.same({ log = { offset = 1 } }, destination:positions())
    destination:close()
    broker:wait_for_markers(topic, 2)
    assert.equal('7|39|trace=7f|{"id":7,"n":1.50,"with":{"trace":"7f"}}\n7|-1||\n',
      broker:read(topic, "-f", "%k|%S|%h|%s\n"))
  end)

  it("writes a batch exactly once if the response to its commit is lost", function()
    local topic <const>, relay <close> = new_topic(), broker:relay()
    local destination <const> = assert(open { brokers = relay.brokers, topic = topic, home = topic })
    assert(destination:positions())
    for i = 1, 3 do
      relay.on_commit = "lose"
      helper.wait_until("the commit", 60, function()
        return (destination:write({ { id = i } }, i > 1 and i - 1 or nil, i))
      end)
      assert.is_nil(relay.on_commit)
    end
    destination:close()
    broker:wait_for_markers(topic)
    assert.equal('{"id":1}\n{"id":2}\n{"id":3}\n', broker:read(topic))
  end)

  slow("names the timeout when the broker aborts a slow transaction, and writes the batch again", function()
    -- By default, a broker looks for expired transactions only every 10 s.
    local broker <const> = -- luacheck: ignore 431
      kafka.start_with "transaction.abort.timed.out.transaction.cleanup.interval.ms=500"
    finally(function() broker:kill() end)
    local topic <const>, relay <close> = broker:topic(), broker:relay()
    -- librdkafka limits its own timeout to the transaction's, so it must not know how short that is.
    relay.transaction_timeout_ms = 2000
    local destination <const> = assert(open { brokers = relay.brokers, topic = topic, home = topic, timeout = 60 })
    helper.wait_until("the first transaction", 60, function() return (destination:positions()) end)
    local held <const> = {}
    -- Holds back every commit request, because librdkafka retries.
    local function hold(forward) held[#held + 1], relay.on_commit = forward, hold end
    relay.on_commit = hold
    local writing <const> = task.spawn(destination.write, destination, { { id = 1 } }, nil, 1)
    helper.wait_until("the commit", 60, function() return held[1] end)
    broker:wait_for_markers(topic)
    relay.on_commit = nil
    for _, forward in ipairs(held) do forward() end
    local done <const>, message = writing:join()
    assert.is_nil(done)
    assert.matches("transaction.timeout.ms", message, 1, true)
    assert.equal("", broker:read(topic))
    helper.wait_until("the retry", 60, function() return (destination:write({ { id = 1 } }, nil, 1)) end)
    destination:close()
    broker:wait_for_markers(topic)
    assert.equal('{"id":1}\n', broker:read(topic))
  end)

  it("reads from a broker with a latency of 400 ms", function()
    local topic <const>, relay <close> = new_topic(), broker:relay()
    broker:send(topic, '{"id":1}\n')
    relay.network.round_trip_ms = 400
    local status, out, err = run(
      ('return { { "kafka", brokers = %q, topic = %q }, { "stdout" } }'):format(relay.brokers, topic))
    assert.equal(0, status, err)
    assert.equal('{"id":1}\n', out)
  end)

  slow("compresses with each codec, and reads compressed messages", function()
    local line <const> = ('{"text":"%s"}\n'):format(("x"):rep(2000))
    for number, codec in ipairs { "gzip", "snappy", "lz4", "zstd" } do
      local topic <const> = new_topic()
      local destination <const> = assert(open { topic = topic, home = topic, compression = codec })
      assert(destination:positions())
      assert(destination:write(line, nil, 1))
      destination:close()
      broker:wait_for_markers(topic)
      assert.equal(line, broker:read(topic))
      local segment <close> = assert(io.open(("%s/storage/%s-0/%020d.log"):format(broker.folder, topic, 0), "rb"))
      -- The low three bits of the first batch's attributes identify the codec.
      assert.equal(number, string.unpack(">i2", segment:read(23), 22) & 7, codec)
      local _, out, err = run(('return { { "kafka", brokers = "BROKERS", topic = %q }, { "stdout" } }'):format(topic))
      assert.equal(line, out, err)
    end
  end)

  it("preserves the order of each key's messages when it copies to a topic with more partitions", function()
    local topic <const>, copy <const> = new_topic(2), new_topic(3)
    local lines = {}
    for i = 1, 30000 do lines[i] = ('%d:{"key":%d,"n":%d}\n'):format(i % 7, i % 7, i) end
    broker:send(topic, table.concat(lines), "-K", ":")
    local status, _, err = run(([[return { { "kafka", brokers = "BROKERS", topic = "%s" },
      { "kafka", brokers = "BROKERS", topic = "%s", key = "key" } }]]):format(topic, copy))
    assert.equal(0, status, err)
    local last, count = {}, 0
    broker:wait_for_markers(copy, 3)
    for line in broker:read(copy):gmatch "[^\n]+" do
      local row <const> = json.decode(line)
      assert.is_true(row.n > (last[row.key] or 0), line)
      last[row.key], count = row.n, count + 1
    end
    assert.equal(30000, count)
  end)

  -- Returns a function that runs the workflow once and returns its output or errors, and the workflow's directory.
  local function new_flow(definition)
    local folder <const> = helper.new_folder()
    finally(function() helper.remove(folder) end)
    local file <const> = helper.write(folder .. "/flow.lua", (definition:gsub("BROKERS", broker.brokers)))
    return function(...)
      local ran <const> = helper.run { "workflow", "run", file, "--once", "--patience", "100ms", ... }
      return ran.status == 0 and ran.out or ran.err
    end, folder
  end

  it("commits its offsets to a consumer group", function()
    local topic <const> = new_topic()
    local go_on <const> = new_flow(([[return {
      { "kafka", brokers = "BROKERS", topic = "%s", group = "%s" }, { "stdout" } }]]):format(topic, topic))
    broker:send(topic, '{"id":1}\n{"id":2}\n')
    assert.equal('{"id":1}\n{"id":2}\n', go_on())
    broker:send(topic, '{"id":3}\n{"id":4}\n')
    assert.equal('{"id":3}\n{"id":4}\n', broker:read(topic, "-o", "stored", "-X", "group.id=" .. topic))
  end)

  it("retries the commit of a consumer group's offset if the first attempt fails", function()
    local topic <const>, relay <close>, warning = new_topic(), broker:relay(), nil
    broker:send(topic, "1\n2\n")
    local server <const> = { settings = { ["bootstrap.servers"] = relay.brokers }, timeout_ms = 30000 }
    local offsets <const> = require "connectors.kafka.consumer_group_offsets"
    local group <const> = offsets.new(server, topic, function(_, text) warning = text end)
    relay:cut()
    group:schedule_commit(topic .. "/0", 1)
    helper.wait_until("the failure", 60, function() return warning end)
    relay:join()
    helper.wait_until("the commit", 60, function() return not group.commit_task end)
    assert.equal("2\n", broker:read(topic, "-o", "stored", "-X", "group.id=" .. topic))
    group:close()
  end)

  it("can start at the end of a topic or at a given time, and discovers new partitions", function()
    local topic <const> = new_topic()
    local go_on <const>, folder <const> = new_flow(
      ([[return { { "kafka", brokers = "BROKERS", topic = "%s" }, { "stdout" } }]]):format(topic))
    broker:send(topic, '{"id":1}\n')
    assert.equal("", go_on("--from", "now", "--yes"))
    broker:grow(topic, 2)
    broker:send(topic, '{"id":2}\n', "-p", "1")
    assert.equal('{"id":2}\n', go_on())
    broker:send(topic, '{"id":3}\n', "-p", "0")
    assert.equal('{"id":3}\n', go_on())
    for time, wanted in pairs { ["1ms"] = 0, ["1h"] = 3 } do
      -- Deletes the stored position, so that only the messages' timestamps determine the start.
      helper.remove(folder .. "/flow.myco")
      local _, count = go_on("--from", time, "--yes"):gsub("\n", "")
      assert.equal(wanted, count)
    end
  end)

  it("mirrors a compacted topic into a table, including tombstones", function()
    local topic <const> = new_topic()
    local go_on <const>, folder <const> = new_flow(([[return {
      { "kafka", brokers = "BROKERS", topic = "%s", key = "id" },
      { "sqlite", path = "copy.db", table = "items" } }]]):format(topic))
    local function ask(sql) return helper.run_program({ "sqlite3", folder .. "/copy.db", sql }).out end
    ask "create table items (id integer primary key, name text)"
    broker:send(topic, '1:{"id":1,"name":"a"}\n2:{"name":"b"}\n', "-K", ":")
    go_on()
    assert.equal("1|a\n2|b\n", ask "select * from items")
    broker:send(topic, "1:\n", "-K", ":", "-Z")
    go_on()
    assert.equal("2|b\n", ask "select * from items")
  end)

  it("supports TLS and authentication, and reports their failures", function()
    local folder <const>, topic <const>, env <const> = helper.new_folder(), new_topic(), broker.env
    finally(function() helper.remove(folder) end)
    local right <const> = helper.write(folder .. "/password", "hush-hush\n")
    local function try(options)
      local given = {
        brokers = env.KAFKA_SASL, ca = env.KAFKA_CA, user = "ana", password_file = right, mechanism = "PLAIN",
        topic = topic, home = topic,
      }
      for name, value in pairs(options) do given[name] = value or nil end
      local destination, message, code = open(given)
      if destination then destination:close() end
      return not destination and ("%s (%s)"):format(message, code) or "ok"
    end
    local has_scram <const> = require("mycorrizal.modules.native").load("kafka").version >= 0x020601ff
    local scram <const> = has_scram and "^ok$" or "librdkafka [%d.]+ cannot use SCRAM with Kafka 4.*EDENIED"
    local expiring <const> = broker:topic(nil, 1, { ["cleanup.policy"] = "compact,delete" })
    local cases <const> = {
      { "^ok$", {} },
      { "^ok$", { brokers = env.KAFKA_MTLS, user = false, certificate = broker.folder .. "/localhost/both.pem" } },
      { scram, { mechanism = "SCRAM-SHA-512" } },
      { scram, { mechanism = "SCRAM-SHA-256" } },
      { "wrong user name or password.*EDENIED", { password_file = helper.write(folder .. "/wrong", "hunter2") } },
      { "certificate does not match the host name", { brokers = env.KAFKA_SASL:gsub("localhost", "127.0.0.1") } },
      { "is not signed by a trusted CA", { ca = false, tls = true } },
      { "the server's certificate has expired", { brokers = env.KAFKA_EXPIRED, user = false } },
      { "the topic none does not exist: create it, or set create = true.*ENOTFOUND", { topic = "none" } },
      { "^ok$", { topic = topic .. "-new", create = true } },
      { "is not compacted", { positions = topic } },
      { "has cleanup.policy=compact,delete", { positions = expiring } },
      { "password_file: .*No such file", { password_file = "none" } },
      { "settings: .*no.such.thing", { settings = { ["no.such.thing"] = "1" } } },
      { "OAUTHBEARER is not supported.*EINVAL", { settings = { ["sasl.mechanisms"] = "OAUTHBEARER" } } },
    }
    for i, case in ipairs(cases) do -- The cases run concurrently, because each rejection takes two seconds.
      case[2].home = ("%s-%d"):format(topic, i)
      case.running = task.spawn(try, case[2])
    end
    for _, case in ipairs(cases) do assert.matches(case[1], case.running:join()) end
  end)
end)
