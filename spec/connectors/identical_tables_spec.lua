-- Tests replication into existing tables that have the same definition as their source tables, and resyncs (full
-- copies) of those tables.

local helper <const> = require "spec.support.helper"
local mysql_changes <const> = require "spec.support.mysql_changes"
local workflow <const> = require "spec.support.workflow_once"

local function run_until(folder, kill_point, ...)
  return helper.run_program {
    "env", "MYCO_DIE_AT=" .. kill_point, helper.build .. "/bin/mycorrizal", "workflow", "run", folder .. "/flow.lua",
    "--once", "--patience", "1ms", ...,
  }
end

mysql_changes.each_engine({ describe = describe, pending = pending, setup = setup, teardown = teardown },
  "a MySQL destination whose tables have the source's definitions", function(server)
    local source, copy, folder

    before_each(function() folder, source, copy = helper.new_folder(), server():fresh "app", server():fresh "copy" end)
    after_each(function() helper.remove(folder) end)

    local function steps(options)
      return ('{ "mysql-changes", url = %q, tables = "app.*" }, { "mysql", url = %q, %s }'):format(
        source.url, copy.url, options or "")
    end

    local function sync(sql, options)
      source:ask("set sql_mode = ''; " .. sql)
      workflow.succeed(folder, steps(options))
    end

    local function resync(name)
      assert.equal(0, helper.run({ "workflow", "resync", folder .. "/flow.lua", name }).status)
    end

    local function assert_equal(sql)
      assert.equal(source:ask(sql), copy:ask(sql))
      assert.equal("", copy:ask "show tables like 'mycorrizal_shadow%'")
    end

    it("accepts generated and invisible columns, prefix keys, empty enum values, zero dates and partitions", function()
      local query <const> = [[select name, n, twice, next, hidden, kind + 0, day from a order by 1;
        select kind + 0, n, twice from b order by 1, 2; select * from c order by 1]]
      for _, database in ipairs { source, copy } do
        database:ask [[create table a (name text, n int unique, twice int as (2 * n) stored,
            next int as (n + 1) virtual, hidden int invisible, kind enum('x', 'y') not null, day date,
            primary key (name(3)));
          create table b (kind enum('x', 'y'), n int, twice int as (2 * n));
          create table c (id int auto_increment primary key, n int) partition by hash (id) partitions 3]]
      end
      sync [[insert into a (name, n, hidden, kind, day)
          values ('abcd', 1, 5, 'no', 0), ('xyz', 2, 6, 'x', '2026-00-01');
        insert into b (kind, n) values ('no', 1), ('no', 1), ('x', 2), ('no', 3); insert into c (n) values (1), (2)]]
      assert_equal(query)
      sync [[update a set name = 'abce', n = 7 where n = 1; update a set kind = 'no'; update b set n = n + 1;
        delete from b where n = 4; update c set id = 9 where id = 1]]
      assert_equal(query)
      copy:ask "update a set n = -n; update a set n = 9 + n; delete from b; update c set n = 0"
      for _, name in ipairs { "a", "b", "c" } do resync(name) end
      sync "do 0"
      assert_equal(query)
    end)

    it("repairs changed values of any type in a resync (full copy), "
      .. "whatever indexes and checks the table has", function()
      for _, database in ipairs { source, copy } do
        database:ask [[create table t (id bigint auto_increment, name varchar(9), shape point not null, bits bit(9),
          tags set('a', 'b'), f float check (f > 0), doc json, body text, at timestamp default now() on update now(),
          primary key (name, id), unique (id), spatial (shape), fulltext (body))]]
      end
      sync [[insert into t values (1, 'a', point(1, 2), 5, 'a,b', 1.0000001, '[1]', 'text', '2020-01-01')]]
      for _, change in ipairs { "shape = point(1, 3)", "f = 1", "name = 'A', body = 'text '", "doc = '[1.0]'" } do
        copy:ask("update t set at = at, " .. change)
        resync "t"
        sync "do 0"
        assert_equal "select id, name, st_astext(shape), bits + 0, tags, f + 0e0, doc, hex(body), at from t"
      end
    end)

    it("retains the old rows until a resync is complete, even if the workflow is killed during it", function()
      for _, database in ipairs { source, copy } do
        database:ask "create table t (id int primary key, n int unique, note varchar(5))"
      end
      sync [[insert into t (id, n) with recursive s (i) as (select 1 union all select i + 1 from s where i < 200)
        select i, i from s]]
      copy:ask "insert into t values (0, 0, 'stale'); update t set n = -n; update t set n = 201 + n where id > 0"
      local old_rows <const> = copy:ask "select * from t order by id"
      resync "t"
      for _, point in ipairs { "shadow.created:1", "mysql.committed:1", "shadow.closing:1" } do
        assert.equal(137, run_until(folder, point).status)
        assert.equal(old_rows, copy:ask "select * from t order by id")
      end
      copy:ask "alter table t modify note text, add extra int"
      assert.equal(137, run_until(folder, "shadow.closed:1").status)
      sync "do 0"
      assert_equal "select id, n, note from t order by id"
      sync "truncate t"
      assert.equal("0", copy:ask "select count(*) from t")
    end)

    it("applies deletes and key changes during the initial copy, "
      .. "and preserves rows that the source never had", function()
      for _, database in ipairs { source, copy } do
        database:ask [[create table t (id int primary key, n int not null unique, body blob not null,
          at timestamp not null, doc json not null)]]
      end
      source:ask [[insert into t with recursive s (i) as (select 1 union all select i + 1 from s where i < 200)
        select i, i, 'x', now(), '[1]' from s]]
      copy:ask "insert into t values (0, 0, 'mine', now(), '1'); insert into t select * from app.t where id < 5"
      helper.write(folder .. "/flow.lua", ("return { %s }"):format(steps()))
      assert.equal(137, run_until(folder, "mysql.committed:2").status)
      sync [[delete from t where id = 1; update t set id = 300 where id = 2;
        update t set n = -n; update t set n = 201 + n]]
      assert_equal "select * from t where id > 0 order by id"
      assert.equal("mine", copy:ask "select concat(body) from t where id = 0")
    end)

    it("fails at the start if a trigger would change replicated rows, unless `triggers` is set", function()
      for _, database in ipairs { source, copy } do
        database:ask [[create table t (id int primary key, n int); create table log (id int)]]
      end
      copy:ask [[create table mine (id int); alter table t add extra int;
        create trigger doubles after insert on t for each row insert into `log` values (new.id);
        create trigger changes before update on t for each row set new.extra = 1, NEW.`n` = new.n + 1;
        create trigger audits after delete on t for each row insert into mine values (old.id);
        create trigger fills before insert on t for each row set new.extra = new.n]]
      source:ask "insert into t values (1, 1)"
      assert.matches("rows: changes (on t), doubles (on t). Drop", workflow.run(folder, steps()).err, 1, true)
      assert.equal("0", copy:ask "select count(*) from t")
      sync("do 0", "triggers = true")
      sync "insert into t values (2, 2)"
      assert.equal("2", copy:ask "select count(*) from log")
    end)

    it("changes the primary key of a table that the workflow created when the source's key changes", function()
      sync("create table t (id int auto_increment primary key, name varchar(20) not null)", "create = true")
      sync("insert into t values (1, 'a')", "create = true")
      copy:ask "create index mine on t (name(5))"
      sync("alter table t drop id, add primary key (name); insert into t values ('b')", "create = true")
      sync("update t set name = 'c' where name = 'a'", "create = true")
      assert_equal "select name from t order by 1"
      assert.equal("mine|name\nPRIMARY|name", copy:ask [[select index_name, column_name
        from information_schema.statistics where table_schema = 'copy' and table_name = 't'
        order by lower(index_name)]])
    end)
  end, mysql_changes.CHOSEN_ENGINES)

-- MariaDB allows no generated column in a primary key.
mysql_changes.each_engine({ describe = describe, pending = pending, setup = setup, teardown = teardown },
  "a MySQL destination whose primary key is a generated column", function(server)
    it("applies the initial copy, later changes and a resync", function()
      local folder <const>, source <const>, copy <const> =
        helper.new_folder(), server():fresh "app", server():fresh "copy"
      finally(function() helper.remove(folder) end)
      local function sync(sql)
        source:ask(sql)
        workflow.succeed(folder,
          ('{ "mysql-changes", url = %q, tables = "app.*" }, { "mysql", url = %q }'):format(source.url, copy.url))
        assert.equal(source:ask "select * from t order by id", copy:ask "select * from t order by id")
      end
      for _, database in ipairs { source, copy } do
        database:ask "create table t (id char(9) as (lower(name)) stored primary key, name char(9), n int unique)"
      end
      sync "insert into t (name, n) values ('A', 1), ('B', 2), ('C', 3)"
      sync [[update t set name = 'D' where n = 1; update t set name = 'b', n = 7 where n = 2; delete from t where n = 3;
        insert into t (name, n) values ('E', 5)]]
      copy:ask "update t set n = -n; update t set n = 8 + n; delete from t where id = 'e'"
      assert.equal(0, helper.run({ "workflow", "resync", folder .. "/flow.lua", "t" }).status)
      sync "do 0"
    end)
  end, { "mysql" })

describe("a SQLite destination whose tables have the source's definitions", function()
  local folder

  local function ask(name, sql)
    local result <const> = helper.run_program { "sqlite3", ("%s/%s.db"):format(folder, name), sql }
    assert(result.status == 0, result.err)
    return result.out
  end

  local function sync(sql)
    ask("source", sql)
    return select(2, workflow.succeed(folder, [[{ "sqlite-changes", path = "source.db", tables = { "t" },
      triggers = true }, { "sqlite", path = "copy.db" }]]))
  end

  local function assert_equal()
    local sql <const> = "select id, n, twice, length(filler) from t order by id"
    assert.equal(ask("source", sql), ask("copy", sql))
    assert.equal("", ask("copy", "select name from sqlite_schema where name like 'mycorrizal_shadow%'"))
  end

  before_each(function()
    folder = helper.new_folder()
    for _, name in ipairs { "source", "copy" } do
      ask(name, "create table t (id integer primary key, n int unique, twice as (2 * n), filler text)")
    end
    ask("source", [[insert into t (id, n, filler)
      select value, value, printf('%.9999c', 'x') from generate_series(1, 300)]])
  end)
  after_each(function() helper.remove(folder) end)

  it("applies updates that swap unique values between rows, during and after the initial copy", function()
    local reverse <const> = "update t set n = -n where id <= N; update t set n = N + 1 + n where id <= N"
    helper.write(folder .. "/flow.lua", [[return { { "sqlite-changes", path = "source.db", tables = { "t" },
      triggers = true }, { "sqlite", path = "copy.db" } }]])
    assert.equal(137, run_until(folder, "sqlite.committed:1").status)
    for _, count in ipairs { "300", "300", "2" } do
      sync((reverse:gsub("N", count)))
      assert_equal()
    end
  end)

  it("retains the old rows until a --from start copy is complete, and then removes the deleted rows", function()
    assert.matches("t is copied, because the workflow has not read it before", sync "select 1", 1, true)
    ask("source", "delete from t where id % 2 = 0")
    local killed <const> = run_until(folder, "sqlite.committed:2", "--from", "start", "--yes")
    assert.matches("t is copied again, because the workflow starts from the beginning", killed.err, 1, true)
    assert.equal("300\n", ask("copy", "select count(*) from t"))
    sync "select 1"
    assert_equal()
  end)

  it("discards an unfinished table copy when the workflow is restarted with --from now", function()
    sync "select 1"
    assert.equal(137, run_until(folder, "sqlite.committed:2", "--from", "start", "--yes").status)
    assert.equal(0, run_until(folder, "nowhere:1", "--from", "now", "--yes").status)
    assert_equal()
  end)
end)
