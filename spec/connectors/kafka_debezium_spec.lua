-- Tests change records (CDC) that pass through Kafka topics, in Debezium's envelope and as plain records.
-- spec/interop/kafka.lua tests against Debezium itself.

local helper <const> = require "spec.support.helper"
local json <const> = require "mycorrizal.json"
local kafka <const> = require "spec.support.kafka"
local postgres <const> = require "spec.support.postgres"
local uv <const> = require "luv"

local TABLES <const> = [[
  create table kinds (id bigint, tag bytea, price numeric, day date, at timestamp, zoned timestamptz, clock time,
    doc jsonb, list int[], ratio float8, flag boolean, "_op" text, large text, primary key (id, tag));
  alter table kinds alter large set storage external;
  create table "no key" (n int, data bytea, price numeric); alter table "no key" replica identity full;
  create table emptied (id int primary key)]]

describe("change records (CDC) in Kafka topics", function()
  if kafka.why_not() then return pending(kafka.why_not()) end
  local broker, folder, topic

  before_each(function()
    broker, folder, topic = kafka.start(), helper.new_folder(), ("changes-%x"):format(uv.hrtime())
  end)
  after_each(function() helper.remove(folder) end)

  local function flow(definition) return broker:workflow((definition:gsub("TOPIC", topic)), folder) end

  local function produce(lines, options)
    helper.write(folder .. "/changes.jsonl", table.concat(lines, "\n") .. "\n")
    return flow(([[return { { "file", path = "changes.jsonl" },
      { "kafka", brokers = "BROKERS", home = "TOPIC", create = true, %s } }]]):format(options))()
  end

  local function consumer(options)
    return flow(([[return { { "kafka", brokers = "BROKERS", topic = "TOPIC*", as = "debezium", %s }, { "stdout" } }]])
      :format(options or ""))
  end

  it("replicate a PostgreSQL database through one topic per table", function()
    if postgres.why_not() then return pending(postgres.why_not()) end
    local source <const> = postgres.start_logical()
    finally(function() source:stop() end)
    local copy <const> = source:database "copy"
    source:ask(TABLES)
    copy:ask(TABLES)
    source:ask [[insert into kinds values (9007199254740993, '\x00ff', 1.10, '2026-12-24', '2026-12-24 18:30:00.123456',
        '2026-12-24 18:30:00+01', '18:30:00.5', '{"a":"é\n"}', '{1,null}', 'NaN', true, 'truncate', repeat('x', 9000)),
        (2, '', 'NaN', 'infinity', '-infinity', 'infinity', null, '"text"', '{}', 1e300, null, null, null);
      insert into "no key" values (1, '\x01', 1.5), (1, '\x01', 1.5); insert into emptied values (1)]]
    local send <const> = flow(([[return { { "postgres-changes", url = %q, tables = "public.*" }, { "kafka",
      brokers = "BROKERS", topic = "TOPIC.{_table}", as = "debezium", create = true } }]]):format(source.url))
    local apply <const> = flow(([[return { { "kafka", brokers = "BROKERS", topic = "TOPIC.*", as = "debezium" },
      { "postgres", url = %q } }]]):format(copy.url))
    local function compare()
      assert.equal("", send())
      for _, name in ipairs { "kinds", "no_20key", "emptied" } do
        broker:wait_for_markers(topic .. ".public." .. name)
      end
      assert.equal("", apply())
      local query <const> = [[select t::text from kinds t union all select t::text from "no key" t
        union all select t::text from emptied t order by 1]]
      assert.equal(source:ask(query), copy:ask(query))
    end
    compare()
    source:ask [[update kinds set price = -0.000001 where id > 2; update kinds set tag = '\x07' where id = 2;
      insert into kinds (id, tag, doc) values (4, '', 'null'), (5, '', '"1"'), (6, '', '1'), (7, '', '"null"');
      insert into kinds (id, tag, large) values (8, '__debezium_unavailable_value', '__debezium_unavailable_value');
      update kinds set large = '__debezium_unavailable_value' where id = 7;
      insert into kinds values (3, ''); delete from kinds where id = 3;
      update "no key" set data = null where ctid = '(0,1)'; delete from "no key" where data is not null;
      truncate emptied; insert into emptied values (2)]]
    compare()
  end)

  it("use Debezium's operation codes, with a tombstone after each delete and key change", function()
    assert.equal("", produce({
      '{"_op":"copy","_table":"shop.items","id":1,"n":1.50}',
      '{"_op":"update","_table":"shop.items","_time":"2026-01-01T00:00:00.5Z","id":1,"_unchanged":["n"]}',
      '{"_op":"update","_table":"shop.items","id":2,"n":3,"_old":{"id":1}}',
      '{"_op":"delete","_table":"shop.items","id":2}',
    }, 'topic = "TOPIC.{_table}", as = "debezium", key = "id", schema = false'))
    broker:wait_for_markers(topic .. ".shop.items")
    local found <const> = {}
    for key, headers, value in broker:read(topic .. ".shop.items", "-f", "%k|%h|%s\n"):gmatch "(.-)|(.-)|(.-)\n" do
      found[#found + 1] = ("%s %s %s"):format(key, headers, (value:gsub(',"source":%b{}(.*),"ts_ms":%d+', "%1")))
    end
    assert.same({
      '{"id":1}  {"before":null,"after":{"id":1,"n":1.50},"op":"r"}',
      '{"id":1}  {"before":null,"after":{"id":1,"n":"__debezium_unavailable_value"},"op":"u"}',
      '{"id":1} __debezium.newkey={"id":2} {"before":{"id":1},"after":null,"op":"d"}', '{"id":1} _table=shop.items ',
      '{"id":2} __debezium.oldkey={"id":1} {"before":null,"after":{"id":2,"n":3},"op":"c"}',
      '{"id":2}  {"before":{"id":2},"after":null,"op":"d"}', '{"id":2} _table=shop.items ',
    }, found)
    assert.equal([[
{"_op":"copy","_table":"shop.items","id":1,"n":1.50}
{"_op":"update","_table":"shop.items","_time":"2026-01-01T00:00:00.500Z","id":1,"_unchanged":["n"]}
{"_op":"delete","_table":"shop.items","id":1}
{"_op":"insert","_table":"shop.items","id":2,"n":3}
{"_op":"delete","_table":"shop.items","id":2}
]], consumer()())
  end)

  it("make a SQL destination fail if an update changes a row's key but omits an unchanged large column", function()
    assert.equal("", produce({
      '{"_op":"insert","_table":"items","id":1,"large":"x"}',
      '{"_op":"update","_table":"items","id":2,"_old":{"id":1},"_unchanged":["large"]}',
    }, 'topic = "TOPIC", as = "debezium", key = "id"'))
    broker:wait_for_markers(topic)
    helper.run_program { "sqlite3", folder .. "/copy.db", "create table items (id integer primary key, large text)" }
    assert.matches("^failed: .*lacks", flow [[return {
      { "kafka", brokers = "BROKERS", topic = "TOPIC", as = "debezium" }, { "sqlite", path = "copy.db" } }]] ())
  end)

  it("are rejected by the kafka destination if the primary key is unknown", function()
    assert.matches("the primary key is unknown.*set the option `key`",
      produce({ '{"_op":"insert","_table":"items","id":1}' }, 'topic = "TOPIC", as = "debezium"'))
  end)

  local function wrapped(columns)
    local fields <const>, row <const> = {}, {}
    for i, column in ipairs(columns) do
      fields[i] = ('{"field":"c%d",%s}'):format(i, column[1])
      row[i] = ('"c%d":%s'):format(i, column[2])
    end
    return ('{"schema":{"type":"struct","fields":[{"field":"after","fields":[%s]}]},'
      .. '"payload":{"op":"c","after":{%s}}}\n'):format(table.concat(fields, ","), table.concat(row, ","))
  end

  it("are decoded according to the Debezium types in their embedded schema", function()
    local decimal <const> = '"name":"org.apache.kafka.connect.data.Decimal","parameters":{"scale":"%d"}'
    local columns <const> = {
      { decimal:format(2), '"/w=="', "-0.01" }, { decimal:format(0), '"gAA="', "-32768" },
      { decimal:format(3), '"AA=="', "0.000" }, { decimal:format(-2), '"BQ=="', "500" },
      { '"name":"io.debezium.data.VariableScaleDecimal"', '{"scale":1,"value":"AQAAAAAAAAAA"}',
        "1844674407370955161.6" },
      { '"name":"io.debezium.time.Date"', "-1", '"1969-12-31"' },
      { '"name":"io.debezium.time.MicroTimestamp"', "-1", '"1969-12-31T23:59:59.999999"' },
      { '"name":"io.debezium.time.MicroTimestamp"', "9223372036825200000", '"infinity"' },
      { '"name":"io.debezium.time.MicroTimestamp"', "-9223372036832400000", '"-infinity"' },
      { '"name":"io.debezium.time.MicroTimestamp"', "9223372036854775807", '"infinity"' },
      { '"name":"io.debezium.time.MicroTimestamp"', "-9223372036854775808", '"-infinity"' },
      { '"name":"io.debezium.time.Timestamp"', "1500", '"1970-01-01T00:00:01.5"' },
      { '"name":"io.debezium.time.MicroTime"', "-90000000000", '"-25:00:00"' },
      { '"name":"io.debezium.data.Bits","parameters":{"length":"10"}', '"AQI="', "513" },
      { '"name":"io.debezium.data.Json"', [["[1,\n2]"]], "[1, 2]" },
      { '"type":"array","items":{"name":"io.debezium.data.Json"}', '["null",null,"1"]', '["null",null,"1"]' },
      { '"type":"array","items":{"name":"io.debezium.time.Date"}', "[0,null]", '["1970-01-01",null]' },
    }
    local expected <const> = {}
    for i, column in ipairs(columns) do expected[i] = ('"c%d":%s'):format(i, column[3]) end
    broker:send(broker:topic(topic), wrapped(columns))
    assert.equal(('{"_op":"insert",%s}\n'):format(table.concat(expected, ",")), consumer()())
  end)

  it("make the source fail if an insert has __debezium_unavailable_value, naming the table and column", function()
    broker:send(broker:topic(topic),
      '{"op":"c","source":{"schema":"shop","table":"items"},"after":{"s":"__debezium_unavailable_value"}}\n')
    assert.matches(topic .. "/0, offset 0: column s of a new row in table shop.items is __debezium_unavailable_value",
      consumer()(), 1, true)
  end)

  it("distinguish JSON null from SQL NULL in the previous values of a row without a primary key", function()
    broker:send(broker:topic(topic), '{"schema":{"type":"struct","fields":[{"field":"before","fields":[{"field":"a",'
      .. '"name":"io.debezium.data.Json"}]}]},"payload":{"op":"u","before":{"a":"null","b":null},"after":{"b":1}}}\n')
    assert.equal('{"_op":"update","b":1,"_old":{"a":null}}\n', consumer()())
  end)

  it("delete a row if compaction left only its tombstone", function()
    broker:send(broker:topic(topic .. ".shop.items"), '{"id":7}|\n', "-K", "|", "-Z")
    assert.same({ _op = "delete", _table = "shop.items", id = 7 }, json.decode(consumer()()))
  end)

  it("make the source fail if they are invalid, or become failed records with invalid = 'keep'", function()
    broker:topic(topic, 2)
    broker:send(topic, '{"op":"t","source":{"table":"items"}}\n{"op":"c"\n{"ts_ms":1}\n{"op":"c","after":null}\n'
      .. wrapped { { '"type":"bytes"', '"?"' } } .. '{"op":"c","after":{"id":1}}\n', "-p", "0")
    assert.matches('/0, offset 0: the table was truncated, but the topic has several partitions.*invalid = "keep"',
      consumer()())
    assert.matches("offset 0: the table was truncated.*offset 1: the message is not JSON.*offset 3: the change does "
      .. 'not contain a row.*offset 4: the value of column c1.*"failed":4,.*"written":1}',
      consumer 'invalid = "keep"' ())
  end)

  it("make the source fail if a topic has several partitions and a MySQL key changes only in case, "
    .. "accents or trailing spaces", function()
    local function move(old, new, source)
      broker:send(topic, ('{"id":%s}|{"op":"d","source":{%s},"before":{"id":%s}}\n{"id":%s}|\n')
        :format(old, source or '"db":"m"', old, old), "-K", "|", "-Z", "-p", "0", "-H",
        ('__debezium.newkey={"id":%s}'):format(new))
    end
    broker:topic(topic, 2)
    move('"k1"', '"K1"')
    move('"a"', '"a  "')
    move('"Straße 1"', '"strasse 1"')
    move('"é1"', '"e2"')
    move('"k1"', '"k12"')
    move("1", "2")
    move('"k1"', '"K1"', '"schema":"public"')
    assert.matches("offset 0: an update changed a key only in case.*one partition", consumer()())
    assert.matches('offset 0: .*offset 2: .*offset 4: .*"failed":3,.*"written":4}', consumer 'invalid = "keep"' ())
  end)

  local function change(id, partition, count)
    local line <const> = ('{"id":%d}|{"op":"u","after":{"id":%d,"pad":"%s"}}\n'):format(id, id, ("x"):rep(1000))
    broker:send(topic, line:rep(count or 1), "-K", "|", "-p", tostring(partition))
  end

  it("are read from newly added partitions only after the backlog of the older partitions", function()
    local run <const> = consumer()
    broker:topic(topic)
    assert.equal("", run())
    change(1, 0, 3000)
    broker:grow(topic, 2)
    change(2, 1, 3000)
    broker:grow(topic, 4)
    change(3, 3)
    for _, read in ipairs { run, consumer() } do
      local ids <const> = {}
      for id in read():gmatch '"id":(%d)' do
        if ids[#ids] ~= id then ids[#ids + 1] = id end
      end
      assert.same({ "1", "2", "3" }, ids)
    end
  end)

  it("make the source fail if a topic with unread messages grows from 2 to 3 partitions, "
    .. "which could reorder a key's changes", function()
    local run <const> = consumer()
    broker:topic(topic, 2)
    assert.equal("", run())
    change(1, 1)
    broker:grow(topic, 3)
    assert.matches("^failed: .*grew from 2 to 3 partitions.*new topic", run())
  end)

  it("make the source fail if compaction may have removed a delete that it has not read", function()
    local run <const> = consumer()
    broker:topic(topic, 1, { ["cleanup.policy"] = "compact", ["segment.ms"] = "1", ["delete.retention.ms"] = "1",
      ["min.cleanable.dirty.ratio"] = "0" })
    change(1, 0)
    assert.matches('"id":1', run())
    broker:send(topic, '{"id":1}|{"op":"d","before":{"id":1}}\n{"id":1}|\n', "-K", "|", "-Z")
    helper.wait_until("the removal of the tombstone", 60, function()
      change(2, 0)
      return not broker:read(topic, "-f", "%k"):find "1"
    end)
    assert.matches("^failed: .*delete.retention.ms.*compaction may have removed deletes", run())
    assert.matches('^{"_op":"update","id":2', run("--from", "start", "--yes"))
  end)

  it("leave no transaction open if the broker rejects a message", function()
    broker:topic(topic, 1, { ["max.message.bytes"] = "1000" })
    assert.matches("too large", produce({ ('{"id":1,"s":"%s"}'):format(("x"):rep(2000)) }, 'topic = "TOPIC"'))
    topic = topic .. "-other"
    assert.equal("", produce({ '{"id":1}' }, 'topic = "TOPIC", timeout = "10s"'))
  end)

  it("retain their table name, also in tombstones, "
    .. "if they are written as plain records instead of in Debezium's format", function()
    assert.equal("", produce({
      '{"_op":"insert","_table":"a","id":1}', '{"_op":"insert","_table":"b","id":1}',
      '{"_op":"delete","_table":"a","id":1}', '{"_op":"update","_table":"b","id":2,"_old":{"id":1}}',
    }, 'topic = "TOPIC", key = "id"'))
    broker:wait_for_markers(topic)
    assert.equal("1 36 \n1 36 \n1 -1 _table=a\n2 52 \n1 -1 _table=b\n", broker:read(topic, "-f", "%k %S %h\n"))
    local function ask(sql) return helper.run_program({ "sqlite3", folder .. "/copy.db", sql }).out end
    ask "create table a (id integer primary key); create table b (id integer primary key)"
    assert.equal("", flow [[return { { "kafka", brokers = "BROKERS", topic = "TOPIC", key = "id" },
      { "sqlite", path = "copy.db" } }]] ())
    assert.equal("b|2\n", ask "select 'a', id from a union all select 'b', id from b")
  end)
end)
