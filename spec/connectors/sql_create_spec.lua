-- Tests the tables that `create = true` creates from the schema of a PostgreSQL source. Set MYSQL_PROGRAMS to use MySQL
-- instead of MariaDB.

local created <const> = require "spec.support.created_tables"
local helper <const> = require "spec.support.helper"
local mysql <const> = require "spec.support.mysql"
local pgbouncer <const> = require "spec.support.pgbouncer"
local postgres <const> = require "spec.support.postgres"
local workflow <const> = require "spec.support.workflow_once"

local everywhere <const> = created.everywhere

describe("destination tables that are created from a PostgreSQL source", function()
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

  local function changes(tables)
    return ('{ "postgres-changes", name = "source", url = %q, tables = %s, columns = "add" }'):format(
      source.url, tables or '"public.*"')
  end

  local function sync(sql)
    source:ask(sql)
    return copies:sync(changes())
  end

  local function assert_copied(sql) assert.equal(source:ask(sql), copies.postgres:ask(sql)) end

  local DEFINITION <const> = [[select attname, format_type(atttypid, atttypmod), attnotnull, attgenerated
    from pg_attribute where attrelid = 'things'::regclass and attnum > 0 order by attnum]]

  it("have the source's types, keys and NOT NULL constraints, and store its values without loss", function()
    local log <const> = sync [[create type mood as enum ('1', 'ok ', 'ok');
      create table things (id bigint primary key, flag boolean not null, small int2, price numeric(8,2),
        exact numeric, huge numeric(80,40), f4 real, f8 float8, code char(3), name varchar(20) not null, body text,
        data bytea, day date, clock time, at timestamp(3), instant timestamptz, span interval, uid uuid, doc jsonb,
        mood mood, moods mood[], grid int[], address inet, twice bigint generated always as (small * 2) stored);
      insert into things values (-9223372036854775808, true, 7, 999999.99, 0.000000000000000000012345,
        1234567890123456789012345678901234567890.5, 0.1, 1e300, 'a', '007', 'ü😀', '\x00ff', '0001-01-01', '24:00',
        '9999-12-31 23:59:59.999', '2100-01-01 01:00+01', '1 mon', 'a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11', '"1"',
        'ok ', '{1,ok}', '{{1,null},{3,4}}', '10.0.0.0/8');
      insert into things (id, flag, name, doc) values (2, false, '', 'null');
      create table vacant (a int, b text, primary key (b, a))]]
    assert_copied(DEFINITION)
    assert_copied "table things order by id"
    assert.same(everywhere "0", copies:ask "select count(*) from vacant")
    assert.matches("lacks the generated column twice", log, 1, true)
    local values <const> = [[select id, flag, price, huge, code, name, body, hex(data), day, mood, doc, address
      from things where id < 0]]
    local expected <const> = "-9223372036854775808|1|999999.99|1234567890123456789012345678901234567890.5"
      .. ("0"):rep(39) .. '|a  |007|ü😀|00FF|0001-01-01|ok |"1"|10.0.0.0/8'
    assert.equal(expected, copies.mysql:ask(values))
    assert.equal(expected, copies.sqlite:ask(values))
    assert.equal("0.000000000000000000012345000000|2100-01-01 00:00:00.000000|24:00:00.000000|4",
      copies.mysql:ask "select exact, instant, clock, json_extract(grid, '$[1][1]') from things where id < 0")
    assert.equal("b|1\na|2", copies.sqlite:ask "select name, pk from pragma_table_info('vacant') order by pk")
    for _, name in ipairs { "postgres", "mysql", "sqlite" } do
      assert.error_matches(function() copies[name]:ask "insert into things (id, flag, name) values (3, true, null)" end,
        "[Nn][Uu][Ll][Ll]")
    end

    sync [[insert into things (id, flag, name, price, exact, f8, day, instant, doc) values
      (3, true, '', 'NaN', 1e70, '-Infinity', '0044-03-15 BC', 'infinity', '[0.12345678901234567890123]')]]
    assert_copied "table things order by id"
    local unusual <const> = "select price, exact, f8, day, instant, doc from things where id = 3"
    assert.equal(source:ask(unusual), copies.mysql:ask(unusual))
    assert.equal(source:ask(unusual), copies.sqlite:ask(unusual))
  end)

  it("do not merge similar or very long keys, and preserve duplicate rows of a table without a key", function()
    local function check()
      for _, name in ipairs { "words", "amounts", "visits" } do
        local sql <const> = ("select count(*), sum(n) from %s"):format(name)
        assert.same(everywhere(source:ask(sql)), copies:ask(sql), name)
      end
    end
    sync [[create table words (word text, data bytea, n int, primary key (word, data));
      insert into words select w, d, 1 from unnest('{a,A,"a ",á,"",1,01}'::text[]) w,
        unnest(array['', '\x00', '\x0000']::bytea[]) d;
      create table amounts (amount numeric primary key, n int);
      insert into amounts values (1e40, 1), (1e40 + 1, 2), (1e-40, 3), (2e-40, 4);
      create table visits (n int, page text); alter table visits replica identity full;
      insert into visits values (1, 'a'), (1, 'a'), (1, 'a'), (1, 'A'), (null, null)]]
    check()
    sync [[insert into words values (repeat('x', 5000) || 'a', '', 10), (repeat('x', 5000) || 'b', '', 20),
        ('a', repeat('y', 5000)::bytea, 40);
      delete from amounts where n in (1, 3);
      delete from visits where ctid = (select min(ctid) from visits); update visits set n = 5 where page = 'A']]
    check()
    sync [[update words set n = n + 100 where n <> 20; delete from words where n = 20 or word = 'A';
      update words set word = word || 'c' where n = 110]]
    check()
  end)

  it("are altered when a source column is added, widened or made nullable, "
    .. "and new source tables are created too", function()
    sync [[create type size as enum ('s', 'l');
      create table items (id int primary key, name varchar(3) not null, n int2, price numeric(4,1), size size,
        code int);
      insert into items values (1, 'abc', 1, 1.5, 's', 7)]]
    copies.sqlite:ask "create index by_name on items (name)"
    source:ask "alter type size add value 'm' before 'l'"
    sync [[alter table items alter name type varchar(9), alter name drop not null, add day date, add unused int;
      insert into items values (2, null, 2, 2.5, 'm', 8, '2026-01-02'), (3, 'abcdefghi', 3, 3.5, 'l', 9, null);
      create table later (id int primary key)]]
    assert.same(everywhere "0", copies:ask "select count(unused) + (select count(*) from later) from items")
    sync [[alter table items alter id type bigint, alter n type int, alter price type numeric(22,3),
        alter code type text;
      insert into items values (5000000000, 'x', 70000, 1234567890123456789.125, 's', '007')]]
    local all <const> = "select id, coalesce(name, '-'), n, price, size, code from items order by id"
    assert.same(everywhere(source:ask(all)), copies:ask(all))
    assert_copied "select enum_range(null::size), pg_typeof(n), pg_typeof(price), day from items order by id"
    assert.equal("by_name",
      copies.sqlite:ask "select name from sqlite_schema where tbl_name = 'items' and type = 'index'")
  end)

  it("drop a NOT NULL constraint if they receive NULLs from before the source had that constraint", function()
    source:ask [[create table notes (id int primary key, body text, author text not null);
      create table events (n int); alter table events replica identity full]]
    local steps <const> = copies:steps(changes())
    workflow.succeed(copies.folder, steps)
    for _, name in ipairs { "postgres", "mysql", "sqlite" } do
      copies[name]:ask "drop table notes; drop table events"
    end
    source:ask "insert into notes values (1, null, 'a'), (2, null, 'b'); insert into events values (null)"
    sync [[delete from notes where id = 1; update notes set body = 'x'; update events set n = 1;
      alter table notes alter body set not null; alter table events alter n set not null]]
    assert.same(everywhere "2|x|1", copies:ask "select id, body, n from notes, events")
    for _, name in ipairs { "postgres", "mysql", "sqlite" } do
      assert.error_matches(function() copies[name]:ask "insert into notes values (3, '', null)" end, "[Nn][Uu][Ll][Ll]")
      copies[name]:ask "drop table notes"
    end
    source:ask "insert into notes values (4, 'y', 'c')"
    sync "alter table notes add stars int; update notes set stars = 1; alter table notes alter stars set not null"
    assert.same(everywhere "4|1", copies:ask "select id, stars from notes where id = 4")
  end)

  it("continue the source's sequences when an application inserts into them after a cutover", function()
    sync [[create table orders (id serial primary key, v int);
      create table log (number bigint generated always as identity, v int); alter table log replica identity full;
      insert into orders (v) values (1), (2); insert into log (v) values (1)]]
    sync [[insert into orders (v) values (3), (4); delete from orders where v = 4;
      select setval(pg_get_serial_sequence('log', 'number'), 50)]]
    for _, name in ipairs { "postgres", "mysql" } do
      assert.equal("5|51", copies[name]:ask [[insert into orders (v) values (9); insert into log (v) values (9);
        select id, number from orders, log where orders.v = 9 and log.v = 9]], name)
    end
  end)

  it("can have 40 varchar(1000) columns in MySQL, despite its row size limit", function()
    local columns <const> = {}
    for i = 1, 40 do columns[i] = ("c%d varchar(1000)"):format(i) end
    sync(("create table wide (id int primary key, %s); insert into wide (id, c40) values (1, 'x')"):format(
      table.concat(columns, ", ")))
    assert.same(everywhere "x", copies:ask "select c40 from wide")
  end)

  it("reject a second source table that has the same name in another schema", function()
    source:ask [[create schema eu; create schema us; create table eu.users (id int primary key);
      create table us.users (id int primary key); insert into eu.users values (1); insert into us.users values (2);
      create table eu."v1.users" (id int primary key); insert into eu."v1.users" values (3)]]
    copies:sync(changes '"eu.*"')
    assert.equal("1|3", copies.postgres:ask 'select * from eu.users, eu."v1.users"')
    assert.equal("1|3", copies.mysql:ask "select * from users, `v1.users`")
    assert.equal("1|3", copies.sqlite:ask 'select * from users, "v1.users"')
    local other <const> = helper.new_folder()
    finally(function() helper.remove(other) end)
    local ran <const> = workflow.run(other,
      ('name = "other", %s, { "mysql", url = %q, create = true }'):format(changes '"us.*"', copies.mysql.url))
    assert.equal(1, ran.status, ran.err)
    assert.matches("table users was created for the source table eu.users", ran.err, 1, true)
    assert.equal("1", copies.mysql:ask "select * from users")
  end)

  it("make the workflow fail if their primary key differs from the source's", function()
    sync "create table pairs (a int, b int, primary key (a, b)); insert into pairs values (1, 1)"
    copies.postgres:ask "alter table pairs drop constraint pairs_pkey, add primary key (a)"
    source:ask "insert into pairs values (1, 2)"
    local ran <const> = workflow.run(copies.folder, copies:steps(changes()))
    assert.equal(1, ran.status, ran.err)
    assert.matches("has the key (a), but its source table public.pairs has the key (a, b)", ran.err, 1, true)
    copies.postgres:ask "alter table pairs drop constraint pairs_pkey"
    assert.matches("table public.pairs: adding the key (a, b)", copies:sync(changes()), 1, true)
  end)

  it("get the source's new primary key when the table is copied again", function()
    sync "create table t (id int primary key); insert into t values (1), (2)"
    source:ask [[alter table t drop constraint t_pkey, add name text, add primary key (id);
      update t set name = 'n' || id; update t set id = 5 - id where id = 1;
      alter table t drop constraint t_pkey, add primary key (name); update t set id = 1]]
    assert.matches("table public.t: adding the key (name)", copies:sync(changes()), 1, true)
    sync "update t set id = 3 where name = 'n1'; delete from t where name = 'n2'"
    assert.same(everywhere "3|n1", copies:ask "select id, name from t")
  end)

  it("can be created through PgBouncer, and an existing table of the user is not altered", function()
    source:ask [[create type state as enum ('new'); create table a (id serial primary key, state state);
      create table own (id int primary key, v text); insert into a (state) values ('new');
      insert into own values (1, 'x')]]
    copies.postgres:ask "create table own (id int primary key, v varchar(2) not null)"
    local pool <close> = pgbouncer.start(copies.postgres)
    workflow.succeed(copies.folder, ('%s, { "postgres", url = %q, create = true }'):format(changes(), pool.url))
    assert_copied "select * from a, own"
    assert.equal("character varying(2)|t", copies.postgres:ask [[select format_type(atttypid, atttypmod), attnotnull
      from pg_attribute where attrelid = 'own'::regclass and attname = 'v']])
  end)

  it("are not created by a dry run, or if a filter removes all of their records", function()
    source:ask [[create schema shop; create table shop.a (id int primary key); create table shop.b (id int primary key);
      insert into shop.a values (1); insert into shop.b values (2)]]
    local definition <const> = helper.write(copies.folder .. "/try.lua",
      ("return { %s }"):format(copies:steps(changes '"shop.*"')))
    local tried <const> = helper.run_program { helper.build .. "/bin/mycorrizal", "workflow", "try", definition }
    assert.equal(0, tried.status, tried.err)
    assert.equal("", copies.postgres:ask "select to_regnamespace('shop')")
    workflow.succeed(copies.folder, ([[%s, { "filter", where = "_table == 'shop.b'" },
      { "sqlite", path = "copy.db", create = true }]]):format(changes '"shop.*"'))
    assert.equal("b", copies.sqlite:ask "select name from sqlite_schema where name in ('a', 'b')")
  end)
end)
