-- Checks that column types pass from a source, or from the workflow's `schema`, to a table or a Parquet file. The test
-- values are NULL or whole numbers, so types that are inferred from them would differ.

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

  it("that a workflow declares in `schema` are used for the columns of new tables", function()
    run(DECLARED .. [[, { "postgres", url = %q, table = "declared", create = true },
      { "mysql", url = %q, table = "declared", create = true },
      { "sqlite", path = "a.db", table = "declared", create = true }]], pg.url, my.url)
    assert.equal("id bigint, price numeric(9,2), total numeric, note text, day date", postgres_types "declared")
    assert.matches("^bigint.*,decimal%(9,2%),decimal%(38,10%),longtext,date$", my:ask [[select group_concat(column_type
      order by ordinal_position) from information_schema.columns where table_name = 'declared']])
    assert.equal("('integer,numeric,numeric,text,text',)",
      sqlite "select lower(group_concat(type)) from pragma_table_info('declared')")
  end)

  it("that a workflow declares in `schema` are used for columns that it adds to an existing table", function()
    pg:ask "create table grown (id bigint)"
    run(DECLARED .. ', { "postgres", url = %q, table = "grown", columns = "add" }', pg.url)
    assert.equal("id bigint, price numeric(9,2), total numeric, note text", postgres_types "grown")
  end)

  it("from a PostgreSQL query are preserved through transform steps and a Parquet round trip", function()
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

  for step, program in pairs { ["function(r) r.x = 1 end"] = "Lua", ['{ "exec", command = { "cat" } }'] = "exec" } do
    it("are preserved for the columns that a step does not modify, if the step uses " .. program, function()
      parquet.python(folder, [[
        import datetime, decimal
        pq.write_table(pa.table({"i": pa.array([1, 2], pa.int32()), "none": pa.array([None, None], pa.int16()),
          "price": pa.array([decimal.Decimal(3), None], pa.decimal128(12, 2)), "f": [float("nan"), 1.0],
          "nested": [{"day": datetime.date(2026, 1, 2), "raw": [b"\xff"]}, None]}), "in.parquet")]])
      run([[{ "file", path = "in.parquet" }, %s, { "drop", fields = { "x" } }, { "file", path = "out.parquet" },
        { "postgres", url = %q, table = "kept_%s", create = true }]], step, pg.url, program:lower())
      assert.equal("i int32, none int16, price decimal128(12, 2), f double, "
        .. "nested struct<day: date32[day], raw: list<element: binary>>", parquet_types())
      assert.equal("i integer, none smallint, price numeric(12,2), f double precision, nested jsonb",
        postgres_types("kept_" .. program))
    end)
  end

  it("are widened or replaced if a step writes values that do not fit them", function()
    pg:ask [[create table e (id int primary key, n int2, price numeric(4,2), big numeric(4,2), r real, ip inet,
      at timestamp, tags int[], same int[], share numeric(2,2) default 0);
      insert into e select i, 1, 1.5, 1.5, 0.1, '::1', '2026-01-02', '{1}', '{1,null}' from generate_series(1, 2) i]]
    local steps <const> = [[{ "postgres", url = %q, table = "e" }, function(r)
        r.n, r.tags = "n" .. r.n, { 1.5 }
        if r.id == 2 then r.price, r.big, r.r, r.ip = 1.005, 1000, 0.123456789, "hidden" end
      end, { "postgres", url = %q, table = "f", create = true }, { "file", path = "out.parquet" }]]
    run(steps, pg.url, pg.url)
    assert.equal("id integer, n text, price numeric, big numeric, r double precision, ip text, "
      .. "at timestamp(6) without time zone, tags jsonb, same integer[], share numeric(2,2)", postgres_types "f")
    assert.equal("1.50 1.50 0.1 ::1,1.005 1000 0.123456789 hidden",
      pg:ask "select string_agg(concat_ws(' ', price, big, r, ip), ',' order by id) from f")
    assert.matches("^id int32, n string, price decimal128%(38, 3%), big decimal128%(38, %d%), r double",
      parquet_types())
  end)

  it("in Parquet are wide enough for the long values of a PostgreSQL numeric column without a "
    .. "declared precision", function()
    local whole <const>, fraction <const> = ("9"):rep(25), "0." .. ("9"):rep(30)
    pg:ask(("create table g as select 1 id, %s::numeric a, %s::numeric b"):format(whole, fraction))
    run('{ "postgres", url = %q, table = "g", key = { "id" } }, { "file", path = "out.parquet" }', pg.url)
    assert.equal(("1 %s %s\n"):format(whole, fraction),
      parquet.python(folder, 'print(*pq.read_table("out.parquet").to_pylist()[0].values())'))
  end)

  it("that declare a CSV column as decimal make a Python step receive a Decimal", function()
    helper.write(folder .. "/in.csv", "name,price\ntea,0.10\n")
    helper.write(folder .. "/step.py",
      'import mycorrizal_exec\nmycorrizal_exec.run(lambda r: r.update(total=r["price"] * 3))\n')
    assert.equal('{"name":"tea","price":0.10,"total":0.30}\n', (run [[schema = { price = "decimal(9,2)" },
      { "file", path = "in.csv" }, { "exec", command = { "python3", "step.py" } }, { "stdout" }]]))
  end)

  it("are preserved for dates and timestamps in a round trip through an xlsx file", function()
    helper.write(folder .. "/in.jsonl", '{"day":"2026-03-01","at":"2026-03-01T00:00:00"}\n')
    run [[{ "file", path = "in.jsonl" }, { "file", path = "in.xlsx" }]]
    assert.equal('{"day":"2026-03-01","at":"2026-03-01T00:00:00"}\n',
      (run [[{ "file", path = "in.xlsx" }, { "stdout" }, { "file", path = "out.parquet" }]]))
    assert.equal("day date32[day], at timestamp[us]", parquet_types())
  end)

  it("that mark a column as binary make a step fail instead of formatting its bytes as invalid UTF-8 text", function()
    for _, step in ipairs { '"format", fields = { s = "{b}" }', [["compute", fields = { s = "concat(b, 'x')" }]] } do
      local steps <const> = [[{ "postgres", url = %q, query = "select 1 id, decode('ff', 'hex') b", key = { "id" } },
        { %s }, { "stdout" }]]
      helper.remove(folder .. "/flow.myco")
      assert.matches("bytes that are not UTF%-8 text", once.run(folder, steps:format(pg.url, step)).err)
    end
  end)

  it("from a MySQL query are used in a Parquet file and in a new PostgreSQL table", function()
    my:ask [[create table m (id int unsigned primary key, price decimal(9,2), d double, at datetime(3), raw blob,
      name varchar(5), flags bit(9)); insert into m (id) values (1)]]
    run([[{ "mysql", url = %q, query = "select *, null as nothing from m", key = { "id" } },
      { "file", path = "out.parquet" }, { "postgres", url = %q, table = "m", create = true }]], my.url, pg.url)
    assert.equal("id uint32, price decimal128(9, 2), d double, at timestamp[us], raw binary, name string, "
      .. "flags uint16, nothing string", parquet_types())
    assert.equal("id bigint, price numeric(9,2), d double precision, at timestamp(3) without time zone, raw bytea, "
      .. "name text, flags integer", postgres_types "m")
  end)

  it("from a SQLite table are used in a Parquet file, with both sqlite and sqlite-changes", function()
    sqlite "create table s (id integer primary key, price decimal(9,2), n int, raw blob)"
    sqlite "insert into s (id, price) values (1, 3)"
    for _, source in ipairs { '"sqlite", table = "s"', '"sqlite-changes", tables = { "s" }, triggers = true' } do
      os.remove(folder .. "/out.parquet")
      run('{ %s, path = "a.db" }, { "file", path = "out.parquet" }', source)
      assert.matches("id int64, price double, n int64, raw binary", parquet_types())
    end
  end)

  it("and the primary key from postgres-changes are preserved through transform steps", function()
    pg:ask "create table c (id int primary key, price numeric(9,2), mail varchar(9)); insert into c values (1)"
    finally(function() pg:drop_slots() end)
    run([[{ "postgres-changes", url = %q, tables = { "c" } }, { "rename", fields = { price = "cost" } },
      { "hash", fields = { "mail" } }, { "postgres", url = %q, table = "d", create = true }]], pg.url, pg.url)
    assert.equal("id integer, cost numeric(9,2), mail text", postgres_types "d")
  end)

  it("that a workflow declares define the columns of an xlsx file, and keep date-like text as text", function()
    helper.write(folder .. "/in.jsonl", '{"code":"2026-03-01","day":"2026-03-01"}\n')
    run [[schema = { code = "text", day = "date", late = "integer" },
      { "file", path = "in.jsonl" }, { "file", path = "out.xlsx" }]]
    local sheet <const> = parquet.python(folder, [[
      import re, zipfile
      print(re.sub("(<.*?>)+", " ", zipfile.ZipFile("out.xlsx").read("xl/worksheets/sheet1.xml").decode()))]])
    assert.matches("code day late 2026%-03%-01 46082", sheet)
  end)

  it("that declare a CSV column as text turn off its type inference, unless a step overwrites the field", function()
    helper.write(folder .. "/in.csv", "code;ref;price\n1.250;25/12/2024;2,5\n")
    assert.equal('{"code":"1.250","name":"25/12/2024","price":"5.0"}\n', (run [[
      schema = { code = "text", name = "text", price = "text" }, { "file", path = "in.csv" }, function() end,
      { "rename", fields = { ref = "name" } }, { "compute", fields = { price = "price * 2" } }, { "stdout" }]]))
  end)

  it("that declare a column as a number reject the ambiguous xlsx text 1.250, "
    .. "unless the separator (`decimal`) is set", function()
    helper.write(folder .. "/in.jsonl", '{"kg":"1.250"}\n')
    run [[{ "file", path = "in.jsonl" }, { "file", path = "in.xlsx" }]]
    local steps <const> = [[schema = { kg = "number" }, { "file", path = "in.xlsx", %s }, { "stdout" }]]
    assert.matches("the text 1.250 is ambiguous", once.run(folder, steps:format "").err)
    assert.equal('{"kg":1250}\n', (run(steps, 'decimal = ","')))
  end)

  it("that are unknown are rejected with a list of the valid types", function()
    assert.matches("schema: id: unknown type 'int'; valid types: integer",
      once.run(folder, 'schema = { id = "int" }, { "file", path = "in.jsonl" }, { "stdout" }').err)
  end)
end)
