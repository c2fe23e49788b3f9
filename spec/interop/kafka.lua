-- The kafka connector with Debezium and Kafka Connect, with a newer librdkafka, and through a crash of the broker.
-- Run it with `scripts/interop kafka`.

local helper <const> = require "spec.support.helper"
local kafka <const> = require "spec.support.kafka"
local postgres <const> = require "spec.support.postgres"
local uv <const> = require "luv"

local TABLES <const> = [[
  create table plain (id int primary key, name text, flag boolean, large text);
  alter table plain alter large set storage external;
  create table kinds (id numeric(6, 2) primary key, price numeric, data bytea, day date, at timestamp,
    short timestamp(3), zoned timestamptz, clock time, span interval, doc jsonb, list int[], days date[],
    bits bit(10), name uuid, ratio float8);
  create table loose (n int, day date); alter table loose replica identity full]]
local ROWS <const> = [[
  insert into plain values (1, 'é"', true, repeat('x', 9000)), (2, null, false, null), (3, 'c', null, null);
  insert into kinds values (-1.5, 123456789012345678901234567890.123, '\x00ff', '1969-12-31',
    '1960-02-29 18:30:00.123456', '2026-12-24 18:30:00.5', '2026-12-24 18:30:00.000001+01', '23:59:59.999999',
    '-30:00:01.5', '{"a": [1.10, "é"]}', '{1,null}', '{2026-01-01}', '1000000011', gen_random_uuid(), 0.1);
  insert into kinds (id, at, zoned) values (2, 'infinity', '-infinity');
  insert into loose values (1, '2026-01-01'), (1, '2026-01-01')]]
local CHANGES <const> = [[
  update plain set name = 'a' where id = 1; update plain set id = 4 where id = 2; delete from plain where id = 3;
  update kinds set id = 7.25 where id < 0; update loose set n = 2 where ctid = '(0,1)'; delete from loose where n = 1;
  insert into plain values (5, 'last')]]

describe("kafka", function()
  local broker, folder, database, worker

  before_each(function() broker, folder = kafka.start(), helper.new_folder() end)
  after_each(function()
    if worker then
      worker:kill "sigkill"
      worker:wait_end()
    end
    if database then database:stop() end
    worker, database = nil, nil
    helper.remove(folder)
  end)

  -- Starts Kafka Connect with connectors, each of which is a list of properties.
  local function connect(connectors)
    local converter <const> = "converter=org.apache.kafka.connect.json.JsonConverter"
    local argv <const> = { "scripts/kafka-server", "tool", "org.apache.kafka.connect.cli.ConnectStandalone" }
    table.insert(connectors, 1, {
      "bootstrap.servers=" .. broker.brokers, "key." .. converter, "value." .. converter,
      "listeners=http://127.0.0.1:0",
      ("offset.storage.file.filename=%s/offsets"):format(folder), "plugin.discovery=service_load",
      ("plugin.path=%s/build/debezium"):format(uv.cwd()),
    })
    for i, lines in ipairs(connectors) do
      argv[#argv + 1] = helper.write(("%s/%d.properties"):format(folder, i), table.concat(lines, "\n"))
    end
    worker = helper.spawn(argv)
  end

  local function wait_until(what, condition)
    local done <const>, message = pcall(helper.wait_until, what, 180, condition)
    if not done then error(("%s\n%s"):format(message, worker.err)) end
  end

  local function wait_for_message(topic, text)
    wait_until(text .. " in " .. topic, function()
      local is_read <const>, messages = pcall(broker.read, broker, topic)
      return is_read and messages:find(text, 1, true)
    end)
  end

  local function debezium(name, tables, has_schemas)
    local converter <const> = "%s.converter=org.apache.kafka.connect.json.JsonConverter\n%s.converter.schemas.enable=%s"
    return {
      "name=" .. name, "topic.prefix=" .. name, "slot.name=" .. name, "table.include.list=" .. tables,
      "connector.class=io.debezium.connector.postgresql.PostgresConnector", "plugin.name=pgoutput",
      "publication.name=everything", "database.hostname=127.0.0.1", "database.port=" .. database.port,
      "database.user=" .. database:ask("select current_user"), "database.dbname=mycorrizal",
      "topic.creation.default.replication.factor=1", "topic.creation.default.partitions=3",
      converter:format("key", "key", has_schemas), converter:format("value", "value", has_schemas),
    }
  end

  local function rows(server, name) return server:ask(("select t::text from %s t order by 1"):format(name)) end

  it("applies what Debezium writes, with and without schemas", function()
    database = postgres.start_logical()
    database:ask(TABLES .. ";" .. ROWS .. "; create publication everything for all tables")
    broker:topic "wrapped.public.loose" -- The changes of a table without a key are in order only in one partition.
    connect { debezium("wrapped", "public.*", true), debezium("bare", "public.plain", false) }
    for _, prefix in ipairs { "wrapped", "bare" } do wait_for_message(prefix .. ".public.plain", '"op":"r"') end
    database:ask(CHANGES)
    for _, prefix in ipairs { "wrapped", "bare" } do wait_for_message(prefix .. ".public.plain", '"name":"last"') end
    wait_for_message("wrapped.public.kinds", '"op":"c"')
    wait_for_message("wrapped.public.loose", '"op":"d"')
    for prefix, names in pairs { wrapped = { "plain", "kinds", "loose" }, bare = { "plain" } } do
      local copy <const> = database:database(prefix)
      copy:ask(TABLES)
      assert.equal("", broker:workflow(([[return { { "kafka", brokers = "BROKERS", topic = "%s.*", as = "debezium" },
        { "postgres", url = %q } }]]):format(prefix, copy.url), folder)())
      for _, name in ipairs(names) do assert.equal(rows(database, name), rows(copy, name)) end
    end
  end)

  it("writes envelopes that Kafka Connect's JsonConverter reads", function()
    database = postgres.start_logical()
    database:ask(TABLES .. ";" .. ROWS)
    local send <const> = broker:workflow(([[return { { "postgres-changes", url = %q, tables = "public.*" }, { "kafka",
      brokers = "BROKERS", topic = "own.{_table}", as = "debezium", create = true } }]]):format(database.url), folder)
    assert.equal("", send())
    database:ask(CHANGES)
    assert.equal("", send())
    local count = 0
    for _, name in ipairs { "plain", "kinds", "loose" } do
      broker:wait_for_markers("own.public." .. name)
      count = count + #broker:read("own.public." .. name, "-f", ".")
    end
    local path <const> = helper.write(folder .. "/sink.txt", "")
    connect { {
      "name=sink", "connector.class=org.apache.kafka.connect.file.FileStreamSinkConnector", "topics.regex=own.*",
      "file=" .. path,
    } }
    local function received()
      local file <close> = assert(io.open(path))
      return file:read "a"
    end
    wait_until("all messages", function() return select(2, received():gsub("\n", "")) == count end)
    assert.matches("before=Struct{id=3},source=Struct{[^}]*table=plain[^}]*},op=d", received())
    assert.matches("price=123456789012345678901234567890.123", received(), 1, true)
  end)

  it("logs in with SCRAM if librdkafka is new enough", function()
    local topic <const> = broker:topic()
    broker:send(topic, '{"id":1}\n')
    local function read(mechanism, password)
      local name <const> = ("%s/%s-%s"):format(folder, mechanism, password)
      local process <const> = helper.spawn {
        "env", ("LD_LIBRARY_PATH=%s/build/librdkafka/lib"):format(uv.cwd()), helper.build .. "/bin/mycorrizal",
        "workflow", "run", "--once", "--patience", "100ms", helper.write(name .. ".lua", ([[return { { "kafka",
          brokers = %q, ca = %q, user = "ana", password_file = %q, mechanism = %q, topic = %q }, { "stdout" } }]])
          :format(broker.env.KAFKA_SASL, broker.env.KAFKA_CA, helper.write(name, password), mechanism, topic)),
      }
      return process:wait_end() == 0 and process.out or process.err
    end
    assert.equal('{"id":1}\n', read("SCRAM-SHA-256", "hush-hush"))
    assert.equal('{"id":1}\n', read("SCRAM-SHA-512", "hush-hush"))
    assert.matches("wrong user name or password", read("SCRAM-SHA-512", "wrong"))
  end)

  it("copies each message once through a crash of the broker and an added partition", function()
    local from <const>, to <const>, sent <const> = broker:topic(nil, 2), broker:topic(), {}
    worker = helper.spawn { helper.build .. "/bin/mycorrizal", "workflow", "run", helper.write(folder .. "/copy.lua",
      ('return { { "kafka", brokers = %q, topic = %q }, { "kafka", brokers = %q, topic = %q } }')
        :format(broker.brokers, from, broker.brokers, to)) }
    local function send(partition, count)
      local first <const> = #sent + 1
      for id = first, #sent + count do sent[id] = ('{"id":%d}'):format(id) end
      broker:send(from, table.concat(sent, "\n", first) .. "\n", "-p", tostring(partition))
    end
    send(0, 10)
    wait_for_message(to, sent[#sent])
    send(1, 200000)
    broker:kill()
    broker:start()
    broker:grow(from, 3)
    send(0, 10)
    send(2, 10)
    wait_until("all messages", function() return #broker:read(to, "-f", ".") >= #sent end)
    local found <const> = {}
    for line in broker:read(to):gmatch "[^\n]+" do found[#found + 1] = line end
    table.sort(found)
    table.sort(sent)
    assert.is_true(table.concat(sent) == table.concat(found))
  end)
end)
