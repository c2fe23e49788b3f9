-- Tests unusual table and column names, and tables without a key, in the SQL sources and destinations. The servers are
-- real.

local helper <const> = require "spec.support.helper"
local mysql <const> = require "spec.support.mysql"
local postgres <const> = require "spec.support.postgres"
local workflow <const> = require "spec.support.workflow_once"

local function sorted_lines(text)
  local lines <const> = {}
  for line in text:gmatch "[^\n]+" do lines[#lines + 1] = line end
  table.sort(lines)
  return lines
end

describe("the SQL connectors", function()
  if postgres.why_not() or mysql.why_not() then return pending(postgres.why_not() or mysql.why_not()) end
  local source, copy, maria, folder
  local databases <const> = {}

  local function sqlite(file, sql)
    local ran <const> = helper.run_program { "sqlite3", ("%s/%s"):format(folder, file), sql }
    assert.equal(0, ran.status, ran.err)
    return (ran.out:gsub("\n$", ""))
  end

  setup(function()
    source, maria = postgres.start_logical(), mysql.start()
    copy = source:database "copy"
    databases.postgres = {
      step = ('"postgres", url = %q'):format(copy.url), ask = function(sql) return copy:ask(sql) end,
    }
    databases.mysql = {
      step = ('"mysql", url = %q'):format(maria.url), ask = function(sql) return maria:ask((sql:gsub('"', "`"))) end,
    }
    databases.sqlite = { step = '"sqlite", path = "copy.db"', ask = function(sql) return sqlite("copy.db", sql) end }
  end)
  teardown(function()
    source:stop()
    maria:stop()
  end)
  before_each(function() folder = helper.new_folder() end)
  after_each(function() helper.remove(folder) end)

  local function changes(tables, options)
    return ('{ "postgres-changes", url = %q, tables = { %s }, %s }'):format(source.url, tables, options or "")
  end

  local function load(lines, destination)
    local file <close> = assert(io.open(folder .. "/in.jsonl", "a"))
    assert(file:write(lines)):flush()
    return workflow.run(folder, ('{ "file", path = "in.jsonl" }, { %s }'):format(destination))
  end

  local function assert_stops(ran, text)
    assert.equal(1, ran.status, ran.err)
    assert.matches(text, ran.err, 1, true)
  end

  it("replicate columns that are named like the metadata fields of change records, such as _op", function()
    local columns <const> = [[(_old int primary key, _op text, _op_ text, _table text, _time text, _unchanged text,
      _copying text, _other text)]]
    local steps <const> = { changes '"history"' }
    for name, database in pairs(databases) do
      database.ask("create table history " .. columns)
      steps[#steps + 1] = ('{ %s, name = %q, after = "postgres-changes" }'):format(database.step, name)
    end
    local function replicate(sql)
      source:ask(sql)
      workflow.succeed(folder, table.concat(steps, ", "))
      local all <const> = "select * from history order by 1"
      for name, database in pairs(databases) do assert.equal(source:ask(all), database.ask(all), name) end
    end
    replicate(([[create table history %s; alter table history alter _unchanged set storage external;
      insert into history values (1, 'insert', 'a', 'b', 'c', repeat('d', 9000), 'e', 'f'),
        (2, 'delete', 'a', 'b', 'c', 'd', 'e', 'f')]]):format(columns))
    replicate [[insert into history values (3, 'truncate', 'g', 'h', 'i', 'j', 'k', 'l');
      update history set _old = 4, _op = 'moved' where _old = 1; delete from history where _old = 2]]
  end)

  it("replicate and create SQLite columns that are named like metadata fields, such as _op", function()
    sqlite("in.db", "create table log (id integer primary key, _op text); insert into log values (1, 'truncate')")
    local steps <const> = ([[{ "sqlite-changes", path = "in.db", tables = { "log" }, triggers = true },
      { %s, key = "id", create = true }]]):format(databases.sqlite.step)
    workflow.succeed(folder, steps)
    sqlite("in.db", "alter table log add _table text; insert into log values (2, 'delete', 'other')")
    workflow.succeed(folder, steps)
    assert.equal("1|truncate|\n2|delete|other", sqlite("copy.db", "select id, _op, _table from log"))
  end)

  it("do not mistake an ordinary row for a change record if the table has a column named _op", function()
    local create <const> = "create table log (id integer primary key, _op text); insert into log values "
    sqlite("in.db", create .. "(2, 'truncate')")
    sqlite("copy.db", create .. "(1, 'insert')")
    local steps <const> = '{ "sqlite", path = "in.db", table = "log" }, '
      .. '{ "sqlite", path = "copy.db", table = "log", %s }'
    assert_stops(workflow.run(folder, steps:format ""), "set changes = false")
    workflow.succeed(folder, steps:format "changes = false")
    assert.equal("1|insert\n2|truncate", sqlite("copy.db", "select * from log"))
  end)

  for _, name in ipairs { "mysql", "sqlite" } do
    it("refuse to merge same-named tables of two schemas, even after a restart, in " .. name, function()
      local database <const> = databases[name]
      database.ask "create table orders (id int primary key, v text); create table us (id int primary key, v text)"
      assert.equal(0, load('{"_op":"insert","_table":"eu.orders","id":1,"v":"eu"}\n', database.step).status)
      assert_stops(load('{"_op":"insert","_table":"us.orders","id":1,"v":"us"}\n', database.step),
        "eu.orders and us.orders would both be written to table orders")
      assert.equal(0, load("", database.step .. ', tables = { ["us.orders"] = "us" }').status)
      assert.equal("eu|us", database.ask "select orders.v, us.v from orders, us")
    end)
  end

  for _, name in ipairs { "postgres", "mysql", "sqlite" } do
    it("write and read a table with a dot in its name, in " .. name, function()
      local database <const> = databases[name]
      database.ask 'create table "v1.items" (id int primary key); create table items (id int primary key)'
      local ran <const> = load('{"_op":"insert","_table":"public.v1.items","id":1}\n', database.step)
      assert.equal(0, ran.status, ran.err)
      assert.equal('{"id":1}\n',
        (workflow.succeed(folder, ('{ %s, table = "v1.items" }, { "stdout" }'):format(database.step))))
    end)

    it("warn that they skip rows whose polling column (`by`) is NULL, in " .. name, function()
      local database <const> = databases[name]
      database.ask "create table events (id int primary key, at int); insert into events values (1, 5)"
      local steps <const> = ('{ %s, table = "events", by = "at", margin = "0s" }, { "stdout" }'):format(database.step)
      assert.not_matches("null", select(2, workflow.succeed(folder, steps)))
      database.ask "insert into events values (2, null), (3, 6)"
      local out <const>, log <const> = workflow.succeed(folder, steps)
      assert.equal('{"id":3,"at":6}\n', out)
      assert.matches("rows in which the column at is null are not read", log, 1, true)
    end)
  end

  it("apply updates and deletes to a table without a key", function()
    local steps <const> = { changes('"visits"', "copy = false") }
    local of_bytes <const> = { postgres = "bytea", mysql = "blob", sqlite = "blob" }
    for name, database in pairs(databases) do
      database.ask(("create table visits (n int, name text, f float4, j json, data %s)"):format(of_bytes[name]))
      steps[#steps + 1] = ('{ %s, name = %q, after = "postgres-changes" }'):format(database.step, name)
    end
    local function replicate(sql)
      source:ask(sql)
      workflow.succeed(folder, table.concat(steps, ", "))
      local all <const> = "select n, coalesce(name, '-'), coalesce(length(data), -1) from visits"
      for name, database in pairs(databases) do
        assert.same(sorted_lines(source:ask(all)), sorted_lines(database.ask(all)), name)
      end
    end
    replicate [[create table visits (n int, name text, f float4, j json, data bytea);
      alter table visits replica identity full]]
    replicate [[insert into visits select n, name, 0.1, '{"a": [1]}', '\x00ff'
      from unnest('{1,2,2,2}'::int[]) n, unnest('{a,A,"a ",null}'::text[]) name]]
    replicate [[delete from visits where n = 1 and name in ('A', 'a ');
      delete from visits where ctid in (select ctid from visits where n = 2 and name = 'a' limit 2);
      update visits set n = 3, data = null where name is null; update visits set n = n + 1;
      insert into visits (n) values (9); delete from visits where n = 9; insert into visits (n) values (9)]]
    replicate [[update visits set n = n; update visits set name = 'z' where name is null;
      insert into visits default values; update visits set n = 0 where n is null]]
  end)

  it("do not scan a MySQL table without a key for each delete", function()
    maria:ask [[create table sales (n int, f float, name varchar(9), data blob, j json, flags bit(8), place geometry,
      at datetime(6), price decimal(6,2))]]
    local ROW <const> = '{"_op":"%s","_table":"sales","n":%d,"f":%s,"name":%s,"data":"x","j":{"a":1},"flags":44,'
      .. '"place":null,"at":"2026-01-02 03:04:05.678","price":1.5}\n'
    local inserts <const>, deletes <const> = {}, {}
    for n = 1, 1000 do inserts[n] = ROW:format("insert", n, "1", '"a"') end
    for n = 1, 200 do deletes[n] = ROW:format("delete", 800 + n, "1", '"a"') end
    for _, values in ipairs { { "1.0000001", '"a"' }, { "1", '"A"' }, { "1", '"a "' }, { "1", "null" } } do
      table.insert(inserts, ROW:format("insert", 900, values[1], values[2]))
    end
    for _, n in ipairs { 1, 1, 2 } do
      table.insert(inserts, ROW:format("insert", n, "1", '"a"'))
      table.insert(deletes, ROW:format("delete", n, "1", '"a"'))
    end
    table.insert(deletes, ROW:format("delete", 2, "1", '"a"'))
    local function rows_read_by(lines)
      local STATUS <const> = "show global status like 'Handler_read_rnd_next'"
      local before <const> = maria:ask(STATUS):match "%d+"
      local ran <const> = load(table.concat(lines), databases.mysql.step)
      assert.equal(0, ran.status, ran.err)
      return maria:ask(STATUS):match "%d+" - before
    end
    rows_read_by(inserts)
    local count <const> = rows_read_by(deletes)
    assert.is_true(count < 20000, count)
    assert.equal("803|1|0|4", maria:ask "select count(*), sum(n = 1), sum(n = 2), sum(n = 900) from sales")
    for n = 1, 5 do deletes[n] = ROW:format("delete", n + 1, "1", '"a"') end
    assert_stops(load(table.concat(deletes, "", 1, 5), databases.mysql.step), "no row has the record's previous values")
    assert.equal("803", maria:ask "select count(*) from sales")
  end)

  for _, name in ipairs { "postgres", "mysql", "sqlite" } do
    it("fail if a table without a key lacks the row to update, in " .. name, function()
      local database <const> = databases[name]
      database.ask "create table pairs (a int, b int unique); insert into pairs values (1, 1)"
      local update <const> = '{"_op":"update","_table":"pairs","a":%d,"b":1,"_old":{"a":%d,"b":1}}\n'
      assert.equal(0, load(update:format(2, 1), database.step).status)
      assert_stops(load('{"_op":"update","_table":"pairs","a":5,"b":5,"_old":{"a":2}}\n', database.step),
        "no row has the record's previous values")
      assert.equal("2|1", database.ask "select * from pairs")
    end)

    it("delete a batch of keyless rows atomically, and fail if a row is missing, in " .. name, function()
      local database <const>, rows <const>, deletes <const> = databases[name], {}, {}
      for n = 1, 40 do
        rows[n] = ("(%d, 'a'), (%d, 'A'), (%d, null)"):format(n // 2, n // 2, n // 2)
        deletes[n] = ('{"_op":"delete","_table":"tallies","n":%d,"v":%s}\n'):format(n // 2, n < 10 and "null" or '"a"')
      end
      database.ask("create table tallies (n int, v text); insert into tallies values " .. table.concat(rows, ", "))
      local COUNTS <const> = "select count(*), count(v), sum(n) from tallies"
      assert.equal(0, load(table.concat(deletes, "", 1, 38), database.step).status)
      assert.equal("82|51|839", database.ask(COUNTS))
      local others <const> = table.concat(deletes, "", 10, 40):gsub('"a"', '"A"')
      assert_stops(load(others .. deletes[20], database.step), "no row has the record's previous values")
      assert.equal("82|51|839", database.ask(COUNTS))
    end)

    it("delete a keyless row by the columns that the record has, "
      .. "and ignore a missing row during a table copy, in " .. name, function()
      local database <const> = databases[name]
      database.ask "create table marks (a int, dropped int); insert into marks values (1, 1), (2, 2)"
      local ran <const> = load('{"_op":"delete","_table":"marks","a":1}\n'
        .. '{"_op":"delete","_table":"marks","a":9,"_copying":true}\n', database.step)
      assert.equal(0, ran.status, ran.err)
      assert.equal("2|2", database.ask "select * from marks")
    end)
  end

  it("replicate GENERATED ALWAYS identity columns, and fail if an update changes their value", function()
    local create <const> = [[create table tickets (code text primary key, number bigint generated always as identity,
      body text); alter table tickets alter body set storage external;]]
    local steps <const> = ("%s, { %s }"):format(changes '"tickets"', databases.postgres.step)
    local function replicate(sql)
      source:ask(sql)
      workflow.succeed(folder, steps)
      assert.equal(source:ask "table tickets order by 1", copy:ask "table tickets order by 1")
    end
    copy:ask(create)
    replicate(create .. [[alter table tickets alter number restart 70;
      insert into tickets (code, body)
      values ('a', repeat('x', 9000)), ('b', repeat('y', 9000)), ('c', ''), ('d', '')]])
    replicate [[update tickets set code = 'e' where code = 'a'; update tickets set code = code where code = 'b';
      update tickets set body = 'new' where code = 'c'; delete from tickets where code = 'd';
      insert into tickets (code) values ('d')]]
    source:ask "update tickets set number = default where code = 'c'"
    assert_stops(workflow.run(folder, steps), "set generated by default")
    copy:ask "alter table tickets alter number set generated by default"
    replicate ""
  end)

  it("create a missing table when the changes begin with a truncate", function()
    local destination <const> = databases.postgres.step .. ', table = "fresh", key = "id", create = true'
    for _, line in ipairs { '{"_op":"truncate"}\n', '{"_op":"insert","id":1}\n' } do
      local ran <const> = load(line, destination)
      assert.equal(0, ran.status, ran.err)
    end
    assert.equal("1", copy:ask "select id from fresh")
  end)

  it("do not delete or truncate the rows of child tables that inherit from a PostgreSQL table", function()
    copy:ask [[create table parent (id int primary key); create table child () inherits (parent);
      insert into parent values (1), (2); insert into child values (1), (3)]]
    local ran = load('{"_op":"delete","id":1}\n{"_op":"insert","id":4}\n',
      databases.postgres.step .. ', table = "parent", key = "id"')
    assert.equal(0, ran.status, ran.err)
    assert.equal("1\n2\n3\n4", copy:ask "select id from parent order by id")
    ran = load('{"_op":"truncate"}\n', databases.postgres.step .. ', table = "parent", key = "id"')
    assert.equal(0, ran.status, ran.err)
    assert.equal("1\n3", copy:ask "select id from parent order by id")
  end)

  for _, name in ipairs { "postgres", "mysql", "sqlite" } do
    it(("create a table in %s if the source table is empty in the first run"):format(name), function()
      source:ask "drop table if exists at_first_empty; create table at_first_empty (id int primary key)"
      local steps <const> = ([[{ "postgres", name = "in", url = %q, table = "at_first_empty" },
        { %s, table = "filled_later", create = true }]]):format(source.url, databases[name].step)
      workflow.succeed(folder, steps)
      source:ask "insert into at_first_empty values (7)"
      workflow.succeed(folder, steps)
      assert.equal("7", databases[name].ask "select id from filled_later")
    end)
  end
end)
