-- Tests the postgres destination against a real server: stored values, rejected records, and fencing of old writers.

local connector <const> = require "spec.support.connector"
local helper <const> = require "spec.support.helper"
local json <const> = require "mycorrizal.json"
local postgres <const> = require "spec.support.postgres"
local task <const> = require "mycorrizal.task"

describe("the postgres destination", function()
  local server, opened

  if postgres.why_not() then return pending(postgres.why_not()) end
  setup(function() server = postgres.start() end)
  teardown(function() server:stop() end)
  before_each(function()
    opened = {}
    server:ask("drop schema public cascade; create schema public")
  end)
  after_each(function()
    for _, destination in ipairs(opened) do destination:close() end
  end)

  local function open(options, context)
    options.url = options.url or server.url
    local destination, message, code = connector.destination("postgres", options, context)
    opened[#opened + 1] = destination
    if destination then assert(destination:positions()) end
    return destination, message, code
  end

  it("inserts new records, and updates those whose key exists", function()
    server:ask [[create table plain (id int, name text);
      create table keyed (id int primary key, name text, seen int default 7)]]
    local plain = assert(open { table = "plain" })
    local keyed = assert(open({ table = "keyed", key = "id" }, { edge = "keyed" }))
    for offset = 0, 1 do
      assert(plain:write({ { id = 1, name = "a" }, { id = 2, name = "b" } }, offset, offset + 1))
      assert(keyed:write({ { id = 1, name = "a" }, { id = 2 }, { id = 1, name = "last" .. offset } },
        offset, offset + 1))
    end
    assert.equal("1|a\n1|a\n2|b\n2|b", server:ask("select * from plain order by id"))
    assert.equal("1|last1|7\n2||7", server:ask("select * from keyed order by id"))
  end)

  it("does not overwrite a column for which the record has no field", function()
    server:ask("create table t (id int primary key, a int, b int default 5)")
    local destination = assert(open { table = "t", key = "id" })
    assert(destination:write([[
{"id":1,"a":1}
{"id":1,"b":2}
{"id":2,"a":null,"b":null}
{"id":1,"a":3}
{"id":3}
]], nil, 1))
    assert.equal("1|3|2\n2||\n3||5", server:ask("select * from t order by id"))
  end)

  it("stores a checkpoint with the rows, and skips a batch that it has already written", function()
    server:ask("create table t (id int)")
    local destination = assert(open { table = "t" })
    assert(destination:write({ { id = 1 } }, nil, 10))
    assert(destination:write({ { id = 1 } }, nil, 10)) -- a retry after a lost response
    assert.equal("1", server:ask("select count(*) from t"))
    assert.same({ log = { offset = 10 } }, destination:positions())
    local done, position = destination:write({ { id = 3 } }, 5, 15)
    assert.is_false(done)
    assert.same({ offset = 10 }, position)
    assert.equal("1", server:ask("select count(*) from t"))
  end)

  it("rejects a write with EFENCED after a writer with a newer epoch has taken over", function()
    server:ask("create table t (id int)")
    local old = assert(open { table = "t" })
    assert(old:write({ { id = 1 } }, nil, 1))
    local new = assert(open({ table = "t" }, { epoch = 2 }))
    local done, message, code = old:write({ { id = 2 } }, 1, 2)
    assert.is_nil(done)
    assert.equal("EFENCED", code)
    assert.matches("newer instance", message)
    assert(new:write({ { id = 3 } }, 1, 2))
    assert.equal("1\n3", server:ask("select id from t order by id"))
    local options = { table = "t", url = server.url }
    local anew = assert(connector.destination("postgres", options, { epoch = 3, start = "now" }))
    assert.same({}, anew:positions())
    anew:close()
  end)

  it("stores separate checkpoints for a workflow on two machines, unless both set the same `home` option", function()
    server:ask("create table t (id int)")
    local first, second = assert(open({ table = "t" }, { home = "a" })), assert(open({ table = "t" }, { home = "b" }))
    assert(first:write({ { id = 1 } }, nil, 10))
    assert(second:write({ { id = 2 } }, nil, 20))
    assert(first:write({ { id = 3 } }, 10, 11))
    assert.same({ { log = { offset = 11 } }, { log = { offset = 20 } } }, { first:positions(), second:positions() })
    local old = assert(open({ table = "t", home = "it's here" }, { home = "a", epoch = 7 }))
    assert(old:write({ { id = 4 } }, nil, 5))
    local new = assert(open({ table = "t", home = "it's here" }, { home = "c", epoch = 1 })) -- lost its data directory
    assert.same({ log = { offset = 5 } }, new:positions())
    assert.equal("EFENCED", select(3, old:write({ { id = 5 } }, 5, 6)))
    assert(new:write({ { id = 5 } }, 5, 6))
    assert.equal("5|5", server:ask("select count(*), count(distinct id) from t"))
  end)

  it("stores numbers, times, arrays and JSON without losing precision", function()
    server:ask [[create table t (big int8, amount numeric, price numeric(10,2), ratio float8, small float4, on_ date,
      at timestamptz, local_ timestamp, raw bytea, doc jsonb, tags text[], grid int[], id uuid, yes boolean,
      name text)]]
    local destination = assert(open { table = "t" })
    local line = ([==[{"big":9223372036854775807,"amount":123456789012345678901234567890.10,
"price":1.50,"ratio":0.30000000000000004,"small":0.1,"on_":"2026-12-24","at":"2026-12-24T18:30:00.123456+01:00",
"local_":"2026-12-24T18:30:00Z","raw":"a\\b","doc":{"a":[1,"\t"]},"tags":["a b","c\"d\\","",null,"N\u00e4"],
"grid":[[1,2],[3,4]],"id":"4E1f0a1e-0000-4000-8000-000000000001","yes":true,
"name":"tab\tline\nback\\slash 😀 \\N"}]==]):gsub("\n", "")
    assert.same({}, select(2, assert(destination:write(line .. "\n"))))
    assert.equal("9223372036854775807|123456789012345678901234567890.10|1.50|0.30000000000000004|0.1",
      server:ask("select big, amount, price, ratio, small from t"))
    assert.equal("2026-12-24|2026-12-24 17:30:00.123456+00|2026-12-24 18:30:00|\\x615c62",
      server:ask("set timezone = 'UTC'; select on_, at, local_, raw from t"))
    assert.equal([==[{"a": [1, "\t"]}|{"a b","c\"d\\","",NULL,Nä}|{{1,2},{3,4}}]==],
      server:ask("select doc, tags, grid from t"))
    assert.equal("4e1f0a1e-0000-4000-8000-000000000001|t", server:ask("select id, yes from t"))
    assert.equal("t", server:ask([[select name = E'tab\tline\nback\\slash 😀 \\N' from t]]))
  end)

  it("stores strings unchanged, whatever characters they contain", function()
    server:ask "create table t (id int, text text, list text[], deep text[][], doc jsonb, raw bytea)"
    local destination = assert(open { table = "t" })
    local parts = {
      '"', "\\", "\\\\", "\n", "\r", "\t", "\b", "\1", "\127", ",", "{", "}", "[", "]", " ", "'", "NULL", "\\N", "\\.",
      "$$", "é", "😀", "x", "", "\u{2028}", "%s", "0",
    }
    local function any()
      local out = {}
      for i = 1, math.random(0, 6) do out[i] = parts[math.random(#parts)] end
      return table.concat(out)
    end
    local lines, wanted = {}, {}
    for id = 1, 1000 do
      wanted[id] = {
        id = id, text = any(), list = { any(), any(), any() }, deep = { { any(), any() }, { any(), any() } },
        doc = { ["k" .. any()] = { any(), true, 1.5 } }, raw = any(),
      }
      lines[id] = json.encode(wanted[id])
    end
    assert.same({}, select(2, assert(destination:write(table.concat(lines, "\n") .. "\n", nil, 1))))
    local found = server:ask [[select json_build_object('id', id, 'text', text, 'list', list, 'deep', deep, 'doc', doc,
      'raw', convert_from(raw, 'UTF8')) from t order by id]]
    local id = 0
    for line in found:gmatch("[^\n]+") do
      id = id + 1
      assert.same(wanted[id], json.decode(line))
    end
    assert.equal(1000, id)
  end)

  it("rejects each row with a value that its column would round, truncate or not accept", function()
    server:ask [[create type mood as enum ('ok'); create table t (n int, small int2, big int8, amount numeric(5,2),
      ratio float8, thin float4, name varchar(3), on_ date, at timestamp, tz timestamptz(3), doc jsonb, feeling mood,
      even int check (even % 2 = 0), id uuid)]]
    local destination = assert(open { table = "t" })
    local cases = {
      { "small", "32768", "too large" }, { "n", "2147483648", "too large" },
      { "big", "9223372036854775808", "too large" }, { "n", "1.5", "not an integer" },
      { "n", '"x"', "invalid input syntax" }, { "amount", "1.005", "3 decimal places" },
      { "amount", "12345.5", "overflow" }, { "ratio", "9007199254740993", "more digits" },
      { "thin", "16777217", "more digits" }, { "ratio", "1e999", "out of range" },
      { "name", '"äöüß"', "4 characters" }, { "name", '"a\\u0000"', "NUL character" },
      { "on_", '"01/02/2026"', "not a date" }, { "on_", '"2026-02-30"', "out of range" },
      { "on_", '"2026-02-03T10:00"', "not a date" }, { "at", '"2026-12-24T18:30:00+01:00"', "has a time zone" },
      { "at", "1766600000", "not a time" }, { "at", '"now"', "not a time" },
      { "tz", '"2026-12-24T18:30:00.1234Z"', "more precise" }, { "doc", '"\\u0000"', "NUL character" },
      { "feeling", '"bad"', "enum" }, { "even", "3", "check constraint" }, { "id", '"x"', "uuid" },
    }
    local lines = { '{"n":1}' }
    for _, case in ipairs(cases) do
      lines[#lines + 1] = ('{"%s":%s}'):format(case[1], case[2])
      lines[#lines + 1] = '{"n":1}'
    end
    local done, failures = destination:write(table.concat(lines, "\n") .. "\n", nil, 9)
    assert.is_true(done, failures)
    assert.equal(tostring(#cases + 1), server:ask("select count(*) from t where n = 1"))
    assert.equal(tostring(#cases + 1), server:ask("select count(*) from t"))
    assert.same(failures, destination.kept)
    local reasons = {}
    for _, failure in ipairs(failures) do reasons[failure.row] = failure.reason end
    for i, case in ipairs(cases) do
      assert.matches(case[3], reasons[2 * i] or "it was taken: " .. lines[2 * i], 1, true)
      assert.matches(case[1], reasons[2 * i], 1, true)
    end
    assert.same({ log = { offset = 9 } }, destination:positions())
  end)

  it("accepts numbers and times in any notation if the column can store them exactly", function()
    server:ask("create table t (i int, f float8, n numeric(6,2), at timestamptz(0), d date)")
    local destination = assert(open { table = "t" })
    local done, failures = destination:write([[{"f":0.1,"n":1.500,"at":"2026-12-24T18:30:00.000Z","d":"infinity"}
{"f":1e300,"n":1.5e1,"at":"2026-12-24 18:30:00+0530"}
{"f":-0.0,"n":-0.10,"at":"2026-12-24"}
{"f":12345678901234567e4,"n":0,"at":null,"i":-2147483648}
{"i":1.0}
{"i":-2e3}
]])
    assert.is_true(done)
    assert.same({}, failures)
    assert.equal("0.1|1.50\n1e+300|15.00\n-0|-0.10\n1.2345678901234567e+20|0.00",
      server:ask("select f, n from t where f is not null"))
    assert.equal("-2147483648\n-2000\n1", server:ask("select i from t where i is not null order by i"))
  end)

  it("detects that a batch was committed although the response to COMMIT was lost", function()
    server:ask [[create table t (id int);
      create function slow() returns trigger language plpgsql as $$ begin
        for i in 1..300 loop exit when exists (select from pg_locks where not granted); perform pg_sleep(0.1); end loop;
        return null;
      end $$;
      create constraint trigger slow after insert on t deferrable initially deferred
      for each row execute function slow()]]
    local broken = 0
    local way = server:way(function(bytes)
      if broken > 0 or not bytes:find("now(); commit", 1, true) then return false end
      broken = broken + 1
      return true
    end)
    local destination = assert(open { table = "t", url = way.url })
    local done, message, code = destination:write({ { id = 1 } }, nil, 1)
    assert.is_nil(done)
    assert.equal("ENOTCONN", code, message)
    assert.equal(1, broken)
    assert.equal("0", server:ask("select count(*) from t")) -- The trigger delays the commit until a session waits.
    assert.is_true(destination:write({ { id = 1 } }, nil, 1))
    assert.equal("1", server:ask("select count(*) from t"))
    way.close()
  end)

  it("fails with ENOTCONN while the server is down, and resumes after its restart", function()
    server:ask("create table t (id int)")
    local destination = assert(open { table = "t" })
    assert(destination:write({ { id = 1 } }, nil, 1))
    server:kill()
    local done, message, code = destination:write({ { id = 2 } }, 1, 2)
    assert.same({ nil, "ENOTCONN" }, { done, code })
    assert.matches("^the server is unreachable: ", message)
    server:start()
    assert(destination:write({ { id = 2 } }, 1, 2))
    assert.equal("1\n2", server:ask("select id from t order by id"))
  end)

  it("reports configuration and schema errors with their cause, and resumes once they are fixed", function()
    local function refused(wanted_code, wanted, options)
      options.url = options.url or server.url
      local destination, message, code = connector.destination("postgres", options)
      assert.is_nil(destination)
      assert.matches(wanted, message, 1, true)
      assert.equal(wanted_code, code, message)
    end
    server:ask [[create table orders (id int primary key, name varchar(3));
      drop role if exists guest; create role guest login password 'x']]
    refused("ENOTFOUND", "there is no table 'order': did you mean 'orders'?", { table = "order" })
    refused("ENOTFOUND", "table orders has no column 'idd': did you mean 'id'?", { table = "orders", key = "idd" })
    refused("EDENIED", "password is wrong", { table = "orders", url = server.url:gsub("mycorrizal@", "guest:y@") })
    refused("EDENIED", "requires a password", { table = "orders", url = server.url:gsub("mycorrizal@", "guest@") })
    refused("ENOTFOUND", "the database does not exist", { table = "orders", url = server.url .. "2" })
    refused("ENOTCONN", "the server is unreachable", { table = "orders", url = "postgres://x@127.0.0.1:1/x" })
    local named = server.url:gsub("127%.0%.0%.1", "localhost")
    assert(connector.destination("postgres", { table = "orders", url = named })):close()
    local several = server.url:gsub("@", "@127.0.0.1:1,localhost:1,")
    assert(connector.destination("postgres", { table = "orders", url = several })):close()
    refused("EINVAL", 'url: invalid URI query parameter: "sslmod"',
      { table = "orders", url = "postgres://x@127.0.0.1:1/x?sslmod=require" })
    for _, url in ipairs {
      "postgres//x:hunter2@127.0.0.1:1/x", "postgres://x:hunter%2@127.0.0.1:1/x", "host=127.0.0.1 password=a hunter2",
    } do
      local _, message, code = connector.destination("postgres", { table = "orders", url = url })
      assert.equal("EINVAL", code)
      assert.matches("^url: .*%(value hidden%)", message)
      assert.is_nil(message:find("hunter", 1, true), message)
    end

    local destination = assert(open { table = "orders", key = "id" })
    local function fails(wanted_code, wanted, records)
      local done, message, code = destination:write(records, nil, 1)
      assert.is_nil(done)
      assert.matches(wanted, message, 1, true)
      assert.equal(wanted_code, code, message)
    end
    fails("ENOTFOUND", "table orders has no column 'nam': did you mean 'name'?", { { id = 1, nam = "a" } })
    fails("ERANGE", "name: the value has 4 characters, but the column allows at most 3",
      { { id = 1 }, { id = 2, name = "long" } })
    fails("ERANGE", "no value for the key column id", { { name = "a" } })
    assert.equal("", server:ask("select * from orders"))
    server:ask("drop table orders")
    fails("ENOTFOUND", "there is no table 'orders'", { { id = 1 } })
    server:ask("create table orders (id int, name text)")
    fails("ENOTFOUND", "the key columns have no unique index", { { id = 1 } })
    server:ask("alter table orders add primary key (id)")
    assert(destination:write({ { id = 1, name = "a" }, { id = 2, name = "long" } }, nil, 1))
    assert.equal("1|a\n2|long", server:ask("select * from orders order by id"))
  end)

  it("reports in a dry run what it would reject, and writes nothing", function()
    server:ask("create table orders (id int, name varchar(3))")
    local folder = helper.new_folder()
    helper.write(folder .. "/in.jsonl", '{"id":1,"name":"abc"}\n{"id":2,"name":"abcd"}\n')
    local function try(step)
      helper.write(folder .. "/orders.lua", ([[return { { "file", path = "in.jsonl" }, %s
        { "postgres", url = %q, table = "orders" } }]]):format(step, server.url))
      return helper.run { "workflow", "try", folder .. "/orders.lua", "--json" }
    end
    local result = try ""
    assert.equal(0, result.status)
    assert.matches('"failed":"name: the value has 4 characters, but the column allows at most 3","step":"postgres"',
      result.out, 1, true)
    assert.is_nil(result.out:match("^[^\n]*"):find("failed", 1, true))
    result = try '{ "rename", fields = { name = "nam" } },'
    assert.equal(1, result.status)
    assert.matches("postgres: table orders has no column 'nam': did you mean 'name'?", result.err, 1, true)
    assert.equal("0", server:ask("select count(*) from pg_class where relname = 'mycorrizal_positions'"))
    helper.remove(folder)
  end)

  it("checks constraints and privileges in dry runs", function() require "spec.support.postgres_dry_run"(server) end)

  it("creates its table, and adds columns and widens their types, with create = true", function()
    local destination = assert(open { table = "made", key = { "shop", "id" }, create = true })
    assert(destination:write('{"shop":"x","id":1,"cents":100,"paid":true,"more":{"a":1},"later":null}\n', nil, 1))
    assert(destination:write('{"shop":"x","id":2,"cents":1.5,"later":"y"}\n', 1, 2))
    assert(destination:write('{"shop":"x","id":9223372036854775808}\n', 2, 3))
    assert.equal("x|1|100|t|{\"a\": 1}|\nx|2|1.5|||y\nx|9223372036854775808||||",
      server:ask("select shop, id, cents, paid, more, later from made order by id"))
    local ignoring = assert(open({ table = "made", key = { "shop", "id" }, columns = "ignore" }, { edge = "second" }))
    assert(ignoring:write({ { shop = "z", id = 1, other = 1 } }, nil, 1))
    assert.equal("1", server:ask("select count(*) from made where shop = 'z'"))
  end)

  it("authenticates over TLS with a password from a file", function()
    server:ask [[drop role if exists guest; create role guest login password 'a:b c';
      grant all on schema public to guest; create table t (id int); alter table t owner to guest]]
    server:ask "alter system set ssl = on"
    server:ask "select pg_reload_conf()"
    finally(function()
      server:ask "alter system reset ssl"
      server:ask "select pg_reload_conf()"
    end)
    local folder = helper.new_folder()
    helper.write(folder .. "/password", "a:b c\n")
    local options = {
      table = "t", host = "localhost", port = server.port, database = "mycorrizal", user = "guest",
      password_file = "password", url = "postgres://?sslmode=verify-full&sslrootcert=" .. server.ca,
    }
    local destination = assert(open(options, { base = folder }))
    assert(destination:write({ { id = 1 } }, nil, 1))
    assert.equal("guest|t", server:ask [[select usename, ssl from pg_stat_ssl join pg_stat_activity using (pid)
      where application_name = 'mycorrizal orders']])
    options.url = "postgres://?sslmode=verify-full&sslrootcert=/dev/null"
    local _, message, code = connector.destination("postgres", options, { base = folder })
    assert.equal("ENOTCONN", code)
    assert.matches("certificate", message)
    helper.remove(folder)
  end)

  it("does not block the event loop while the server is slow", function()
    server:ask [[create table t (id int); create sequence released;
      create function slow() returns trigger language plpgsql as $$ begin
        for i in 1..300 loop exit when (select last_value from released) = 2; perform pg_sleep(0.1); end loop;
        return null;
      end $$;
      create trigger slow after insert on t for each statement execute function slow()]]
    local destination = assert(open { table = "t" })
    local writer = task.spawn(function() return destination:write({ { id = 1 } }, nil, 1) end)
    helper.wait_until("the trigger", 20, function()
      return server:ask "select count(*) from pg_stat_activity where wait_event = 'PgSleep'" == "1"
    end)
    server:ask "select setval('released', 2)"
    assert(writer:join())
  end)

  it("fails with ENOSPC while the server's disk is full, and succeeds once it has space again", function()
    local small = postgres.start_small("16M")
    if not small then return pending("no file system can be mounted here") end
    finally(function() small:stop() end)
    local function run(command) -- runs as the server, because only the server sees the small disk
      small:ask(("copy (select 1) to program 'cat >/dev/null; cd %s/small; %s'"):format(small.folder, command))
    end
    run "mkdir space"
    small:ask(("create tablespace small location '%s/small/space'"):format(small.folder))
    small:ask("create table t (id int, note text) tablespace small; alter table t alter note set storage external")
    local destination = assert(open { table = "t", url = small.url })
    assert(destination:write({ { id = 1 } }, nil, 1))
    run "head -c 12M /dev/zero >filler"
    local large = {}
    for i = 1, 60 do large[i] = { id = 2, note = ("x"):rep(100000) } end
    local done, message, code = destination:write(large, 1, 2)
    assert.same({ nil, "ENOSPC" }, { done, code })
    assert.matches("^the server's disk is full: ", message)
    assert.equal("1", small:ask("select count(*) from t"))
    run "rm filler"
    assert(destination:write(large, 1, 2))
    assert.equal("61", small:ask("select count(*) from t"))
  end)
end)
