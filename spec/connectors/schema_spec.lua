-- Catches a column type that is lost between a source, or the workflow's `schema`, and a table or a Parquet file. The
-- values alone would give other types, because they are NULL or whole numbers.

local helper <const> = require "spec.support.helper"
local mysql <const> = require "spec.support.mysql"
local once <const> = require "spec.support.workflow_once"
local parquet <const> = require "spec.support.parquet"
local postgres <const> = require "spec.support.postgres"
local uv <const> = require "luv"

local DECLARED <const> = [[schema = { id = "integer", price = "decimal(9,2)", total = "number", day = "date" },
  { "file", path = "in.jsonl" }, function(record) record.note = "x" end]]

describe("column types", function()
  local why_not <const> = parquet.why_not() or postgres.why_not() or mysql.why_not()
  if why_not then return pending(why_not) end
  local folder, pg, my
  setup(function() pg, my = postgres.start_logical(), mysql.start() end)
  teardown(function()
    pg:stop()
    my:stop()
  end)
  before_each(function()
    folder = helper.new_folder()
    assert(uv.fs_utime(helper.write(folder .. "/in.jsonl", '{"id":"1","price":3,"total":4}\n'), 1e9, 1e9))
  end)
  after_each(function() helper.remove(folder) end)

  local function run(steps, ...)
    helper.remove(folder .. "/flow.myco")
    return once.succeed(folder, steps:format(...))
  end

  local function parquet_types()
    return parquet.python(folder,
      'print(", ".join(f"{c.name} {c.type}" for c in pq.read_schema("out.parquet")), end="")')
  end

  local function postgres_types(name)
    return pg:ask(([[select string_agg(attname || ' ' || format_type(atttypid, atttypmod), ', ' order by attnum)
      from pg_attribute where attrelid = '%s'::regclass and attnum > 0]]):format(name))
  end

  local function sqlite(sql)
    return parquet.python(folder,
      ('import sqlite3; print(*sqlite3.connect("a.db", isolation_level=None).execute(%q), end="")'):format(sql))
  end

  it("of a declaration become the columns of new tables", function()
    run(DECLARED .. [[, { "postgres", url = %q, table = "declared", create = true },
      { "mysql", url = %q, table = "declared", create = true },
      { "sqlite", path = "a.db", table = "declared", create = true }]], pg.url, my.url)
    assert.equal("id bigint, price numeric(9,2), total numeric, note text, day date", postgres_types "declared")
    assert.matches("^bigint.*,decimal%(9,2%),decimal%(38,10%),longtext,date$", my:ask [[select group_concat(column_type
      order by ordinal_position) from information_schema.columns where table_name = 'declared']])
    assert.equal("('integer,numeric,numeric,text,text',)",
      sqlite "select lower(group_concat(type)) from pragma_table_info('declared')")
  end)

  it("of a declaration apply to a column that is added", function()
    pg:ask "create table grown (id bigint)"
    run(DECLARED .. ', { "postgres", url = %q, table = "grown", columns = "add" }', pg.url)
    assert.equal("id bigint, price numeric(9,2), total numeric, note text", postgres_types "grown")
  end)

  it("of a PostgreSQL query survive steps, and a Parquet file passes them on", function()
    pg:ask [[create table a (id int2 primary key, price numeric(9,2), at timestamp, tags int[], secret int);
      insert into a (id) values (1)]]
    run([[{ "postgres", url = %q, query = "select *, 1::real as r from a", key = { "id" } },
      { "rename", fields = { price = "cost" } }, { "drop", fields = { "secret" } },
      { "compute", fields = { next = "id + 1" } }, { "file", path = "out.parquet" }]], pg.url)
    assert.equal("id int16, cost decimal128(9, 2), at timestamp[us], tags list<element: int32>, r float, next int64",
      parquet_types())
    run('{ "file", path = "out.parquet" }, { "postgres", url = %q, table = "b", create = true }', pg.url)
    assert.equal("id smallint, cost numeric(9,2), at timestamp(6) without time zone, tags jsonb, r real, next bigint",
      postgres_types "b")
  end)

  it("of a MySQL query reach a Parquet file and a table", function()
    my:ask [[create table m (id int unsigned primary key, price decimal(9,2), d double, at datetime(3), raw blob,
      name varchar(5), flags bit(9)); insert into m (id) values (1)]]
    run([[{ "mysql", url = %q, query = "select *, null as nothing from m", key = { "id" } },
      { "file", path = "out.parquet" }, { "postgres", url = %q, table = "m", create = true }]], my.url, pg.url)
    assert.equal("id uint32, price decimal128(9, 2), d double, at timestamp[us], raw binary, name string, "
      .. "flags uint16, nothing string", parquet_types())
    assert.equal("id bigint, price numeric(9,2), d double precision, at timestamp(3) without time zone, raw bytea, "
      .. "name text, flags integer", postgres_types "m")
  end)

  it("of a SQLite table reach a Parquet file, also from its changes", function()
    sqlite "create table s (id integer primary key, price decimal(9,2), n int, raw blob)"
    sqlite "insert into s (id, price) values (1, 3)"
    for _, source in ipairs { '"sqlite", table = "s"', '"sqlite-changes", tables = { "s" }, triggers = true' } do
      os.remove(folder .. "/out.parquet")
      run('{ %s, path = "a.db" }, { "file", path = "out.parquet" }', source)
      assert.matches("id int64, price double, n int64, raw binary", parquet_types())
    end
  end)

  it("and the key of a captured table survive steps", function()
    pg:ask "create table c (id int primary key, price numeric(9,2), mail varchar(9)); insert into c values (1)"
    finally(function() pg:drop_slots() end)
    run([[{ "postgres-changes", url = %q, tables = { "c" } }, { "rename", fields = { price = "cost" } },
      { "hash", fields = { "mail" } }, { "postgres", url = %q, table = "d", create = true }]], pg.url, pg.url)
    assert.equal("id integer, cost numeric(9,2), mail text", postgres_types "d")
  end)

  it("of a declaration give a workbook its columns, and keep text from becoming a date", function()
    helper.write(folder .. "/in.jsonl", '{"code":"2026-03-01","day":"2026-03-01"}\n')
    run [[schema = { code = "text", day = "date", late = "integer" },
      { "file", path = "in.jsonl" }, { "file", path = "out.xlsx" }]]
    local sheet <const> = parquet.python(folder, [[
      import re, zipfile
      print(re.sub("(<.*?>)+", " ", zipfile.ZipFile("out.xlsx").read("xl/worksheets/sheet1.xml").decode()))]])
    assert.matches("code day late 2026%-03%-01 46082", sheet)
  end)

  it("of a declaration keep a CSV source from guessing, unless a step overwrites the field", function()
    helper.write(folder .. "/in.csv", "code;ref;price\n1.250;25/12/2024;2,5\n")
    assert.equal('{"code":"1.250","name":"25/12/2024","price":"5.0"}\n', (run [[
      schema = { code = "text", name = "text", price = "text" }, { "file", path = "in.csv" }, function() end,
      { "rename", fields = { ref = "name" } }, { "compute", fields = { price = "price * 2" } }, { "stdout" }]]))
  end)

  it("of a declaration do not make a number of an ambiguous text cell", function()
    helper.write(folder .. "/in.jsonl", '{"kg":"1.250"}\n')
    run [[{ "file", path = "in.jsonl" }, { "file", path = "in.xlsx" }]]
    local steps <const> = [[schema = { kg = "number" }, { "file", path = "in.xlsx", %s }, { "stdout" }]]
    assert.matches("the text 1.250 is ambiguous", once.run(folder, steps:format "").err)
    assert.equal('{"kg":1250}\n', (run(steps, 'decimal = ","')))
  end)

  it("that do not exist are reported", function()
    assert.matches("schema: id: unknown type 'int'; valid types: integer",
      once.run(folder, 'schema = { id = "int" }, { "file", path = "in.jsonl" }, { "stdout" }').err)
  end)
end)
