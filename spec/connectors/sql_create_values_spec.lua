-- Tests values and names that the tables which `create = true` creates could lose or reject. Set MYSQL_PROGRAMS to use
-- MySQL instead of MariaDB.

local created <const> = require "spec.support.created_tables"
local helper <const> = require "spec.support.helper"
local mysql <const> = require "spec.support.mysql"
local postgres <const> = require "spec.support.postgres"
local workflow <const> = require "spec.support.workflow_once"

local everywhere <const> = created.everywhere

describe("destination tables that a workflow creates (create = true)", function()
  if postgres.why_not() or mysql.why_not() then return pending(postgres.why_not() or mysql.why_not()) end
  local server, maria, source, copies
  local count = 0

  setup(function() server, maria = postgres.start_logical(), mysql.start() end)
  teardown(function()
    server:stop()
    maria:stop()
  end)
  before_each(function()
    count = count + 1
    source, copies = server:database("source" .. count), created.new(server, maria)
  end)
  after_each(function()
    source:drop_slots()
    copies:remove()
  end)

  local function changes()
    return ([[{ "postgres-changes", name = "source", url = %q, tables = "public.*", keyless = "alter",
      columns = "add" }]]):format(source.url)
  end

  local function sync(sql)
    source:ask(sql)
    return copies:sync(changes())
  end

  local function verify()
    local ran <const> = helper.run_program {
      helper.build .. "/bin/mycorrizal", "workflow", "verify", copies.folder .. "/flow.lua",
    }
    assert.equal(0, ran.status, ran.out .. ran.err)
  end

  local function step(name)
    return name == "sqlite" and '{ "sqlite", path = "copy.db", create = true }'
      or ("{ %q, url = %q, create = true }"):format(name, copies[name].url)
  end

  -- The workflow runs without a retry timeout, so it exits only if it treats the error as permanent.
  local function assert_stops(name, steps, text)
    local file <const> = helper.write(("%s/%s.lua"):format(copies.folder, name), ("return { %s }"):format(steps))
    local process <const> = helper.spawn { helper.build .. "/bin/mycorrizal", "workflow", "run", file, "--once" }
    local _ <close> = setmetatable({}, {
      __close = function() if not process.status then process:kill "sigkill" end end,
    })
    helper.wait_until("the end of the workflow", 30, function() return process.status end)
    assert.equal(1, process:wait_end(), process.err)
    assert.matches(text, process.err)
  end

  it("apply updates and deletes to rows with floating-point keys, "
    .. "and so do MySQL tables that the user created", function()
    copies.mysql:ask [[create table own (k float primary key, n int);
      create table fixed (k float(7,2), d double(9,2), n int, primary key (k, d))]]
    sync [[create table reals (k real primary key, n int); create table own (like reals including all);
      insert into reals values (0.1, 1), (21.7, 2), (1.2345678, 3), (3.4028235e38, 4), (-1e-45, 5), (0.3, 6);
      insert into own table reals;
      create table fixed (k real, d float8, n int, primary key (k, d));
      insert into fixed select n / 100.0, 1 + n / 100.0, n from generate_series(1, 40) n;
      create table hashed (k real, word text, n int, primary key (k, word));
      insert into hashed values (1.0000001, repeat('x', 900), 1), (1.0000002, repeat('x', 900), 2), (0.1, '', 3)]]
    sync [[delete from reals where n < 6; update reals set k = 0.7; delete from own where n < 6; update own set k = 0.7;
      delete from fixed where n <> 6; update fixed set k = 0.7; delete from hashed where n = 3]]
    assert.same(everywhere "1|1|1|2", copies:ask [[select (select count(*) from reals), (select count(*) from own),
      (select count(*) from fixed), (select count(*) from hashed)]])
    verify()
  end)

  it("retain their values when a column becomes text to store NaN, "
    .. "and rows without a key can still be updated and deleted", function()
    sync [[create table readings (n int, r real, d float8, exact numeric, at timestamptz, doc jsonb);
      insert into readings values (1, 1234567.9, 1e20, 1.50, '2020-01-01 10:00Z', '{"a": 1.0}'),
        (2, 51.507351, 0.1, 100, '2020-01-01 10:00:00.25Z', '"1"'), (3, 3.4028235e38, 1e-7, 0, null, '1'),
        (4, -0.1, null, -0.5, null, null), (5, 0, 0, null, null, null), (6, 1.0000001, 0, 0, null, null),
        (6, 1.0000002, 0, 0, null, null)]]
    sync [[insert into readings values (7, 'NaN', 'NaN', 'NaN', 'infinity', '0.12345678901234567890123'),
      (8, 0.1, 0.1, 1.0, '2020-01-01 10:00Z', '"2"')]]
    assert.equal("1234567.9\n51.50735\n3.4028235e38\n-0.1\n0",
      copies.mysql:ask "select r from readings where n < 6 order by n")
    assert.same(everywhere '"2"', copies:ask "select doc from readings where n = 8")
    verify()
    sync "delete from readings where r not in ('1.0000001', '-0.1'); update readings set n = 9"
    assert.same(everywhere "2", copies:ask "select count(*) from readings")
    verify()
  end)

  it("distinguish JSON strings from JSON numbers, and JSON null from SQL NULL", function()
    sync [[create table keyed (k jsonb primary key, doc jsonb);
      insert into keyed select v, v from unnest(array['1', '"1"', 'true', '"true"', 'null', '"null"', '""', '{}',
        '"{}"']::jsonb[]) v;
      insert into keyed values ('2', null), (to_jsonb(repeat('x', 767)), null);
      create table keyless as select doc, 0 as n from keyed]]
    assert.same(everywhere "11|9", copies:ask "select count(*), count(doc) from keyed")
    verify()
    sync [[delete from keyed where k in ('1', '"true"'); update keyed set k = '"2"' where k = '2';
      update keyed set k = '3' where k = 'null'; update keyless set n = 1 where doc in ('null', '"1"');
      delete from keyless where doc is null or doc = 'true']]
    verify()
  end)

  it("continue the source's sequence after the first run, and accept % in table and column names", function()
    sync [[create table "100%" ("id %1" serial primary key, "growth %" int, "%s" int);
      insert into "100%" ("growth %") select generate_series(1, 10); delete from "100%" where "id %1" > 5]]
    assert.equal("11", copies.mysql:ask "begin; insert into `100%` () values (); select last_insert_id(); rollback")
    sync [[update "100%" set "id %1" = 20, "%s" = 1 where "id %1" = 1; delete from "100%" where "id %1" = 2]]
    verify()
  end)

  it("receive the values of a column that is no longer generated", function()
    sync [[create table sums (id int primary key, twice int generated always as (id * 2) stored);
      insert into sums values (1), (2)]]
    sync [[insert into sums values (3); alter table sums alter twice drop expression;
      update sums set twice = 77 where id = 1]]
    assert.same(everywhere "77\n4\n6", copies:ask "select twice from sums order by id")
  end)

  it("retain all digits when a floating-point column of the source becomes text", function()
    sync [[create table t (id int primary key, r real, d float8);
      insert into t values (1, 1234567.9, 0.30000000000000004)]]
    source:ask "alter table t alter r type text, alter d type text"
    copies:sync((changes():gsub("columns", "copy = false, columns")))
    for name, row in pairs(copies:ask "select r, d from t") do
      assert.same({ 1234567.9, 0.1 + 0.2 }, { tonumber(row:match "^[^|]+"), tonumber(row:match "[^|]+$") }, name)
    end
  end)

  it("fail on column names that differ only in case, and on values for generated columns", function()
    source:ask [[create table t (id int primary key, a int); insert into t values (1, 1)]]
    helper.write(copies.folder .. "/in.jsonl", '{"id":1,"a":1,"A":2}\n')
    local function from_file(name, target)
      return ('{ "file", path = "in.jsonl" }, %s, table = %q, key = { "id" } }'):format(step(name):sub(1, -3), target)
    end
    for _, name in ipairs { "mysql", "sqlite" } do
      workflow.succeed(copies.folder, ("name = %q, %s, %s"):format(name, changes(), step(name)))
    end
    source:ask 'alter table t add "A" int; update t set "A" = 2'
    for _, name in ipairs { "mysql", "sqlite" } do
      local steps <const> = ("name = %q, %s, %s"):format(name, changes(), step(name))
      assert_stops(name, steps, "cannot alter the table t: .*differ only in case: rename")
      assert_stops(name, from_file(name, "t"), "cannot add the column A to table t")
      copies[name]:ask "drop table t"
      assert_stops(name, steps, "cannot create the table t: .*differ only in case: rename")
      assert_stops(name, from_file(name, "t"), "differ only in case: rename")
    end
    copies.postgres:ask "create table own (id int primary key, a int generated always as (id) stored)"
    assert_stops("postgres", from_file("postgres", "own"), "cannot add the column a to table own")
  end)

  it("are not created for a truncate record of an unknown table", function()
    helper.write(copies.folder .. "/in.jsonl", '{"_op":"truncate","_table":"gone"}\n')
    copies:sync '{ "file", name = "source", path = "in.jsonl" }'
    assert.equal("", copies.sqlite:ask "select name from sqlite_schema where name = 'gone'")
  end)

  it("reject a code such as 01234 in a column inferred as numeric, instead of dropping its zero", function()
    local input <const> = '{ "file", name = "source", path = "*.jsonl" }'
    for _, name in ipairs { "postgres", "mysql", "sqlite" } do
      local folder <const> = helper.new_folder()
      local steps <const> = ("%s, %s"):format(input, (step(name):gsub("create = true", '%0, table = "codes"')))
      helper.write(folder .. "/1.jsonl", '{"zip":12345,"n":1.5}\n')
      workflow.succeed(folder, steps)
      helper.write(folder .. "/2.jsonl", '{"zip":"01234"}\n{"n":"+49"}\n{"zip":"10","n":"0.5"}\n{"zip":"0"}\n')
      local ran <const> = workflow.run(folder, steps)
      assert.matches("'01234' would be altered.*'%+49' would be altered.*\"failed\":2", ran.err)
      helper.write(folder .. "/3.jsonl", '{"zip":"007"}\n')
      assert.matches('"written":1', workflow.run(folder, steps .. ', schema = { zip = "integer" }').err)
      helper.remove(folder)
    end
  end)

  it("store an invalid MySQL date, and report a NUL character with the name of its table", function()
    local origin <close> = mysql.start_with_binlog "mariadb"
    local shop <const> = origin:fresh "shop"
    local reader <const> = ('{ "mysql-changes", name = "source", url = %q, tables = "shop.*" }'):format(shop.url)
    shop:ask [[create table days (n int, at datetime(3), doc json); create table notes (id int primary key, body text);
      insert into days values (1, '2020-01-01 10:00:00.5', 'null'), (2, '2020-01-01 10:00:00', null)]]
    copies:sync(reader)
    shop:ask [[set sql_mode = 'ALLOW_INVALID_DATES'; insert into days values (3, '2020-02-31 10:00:00', '1');
      update days set n = n + 10]]
    copies:sync(reader)
    verify()
    shop:ask "insert into notes values (1, x'610062')"
    local ran <const> = workflow.run(copies.folder, copies:steps(reader))
    assert.matches("NUL character.*type to bytea %(source table shop.notes%)", ran.err)
    copies.postgres:ask "alter table shop.notes alter body type bytea using body::bytea"
    copies:sync(reader)
    assert.equal("610062", copies.postgres:ask "select encode(body, 'hex') from shop.notes")
  end)
end)
