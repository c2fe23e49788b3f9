-- Tests replication that continues after `mycorrizal workflow finish` has added indexes and constraints to the
-- destination, while the schema of the PostgreSQL source changes or the source loses changes.

require "spec.support.connector" -- Makes the modules of connectors available to require().
local finish <const> = require "spec.support.finish"
local helper <const> = require "spec.support.helper"
local mysql <const> = require "spec.support.mysql"
local postgres <const> = require "spec.support.postgres"

local SCHEMA <const> = [[create table t (id serial primary key, email varchar(20) unique, n int not null default 0,
  age int constraint adult check (age >= 18)); insert into t (email, age) values ('a', 20)]]
local FAMILY <const> = [[create table p (id int primary key, u int not null default 0); insert into p values (1, 1);
  create table c (id int primary key, p int constraint parent references p constraint positive check (p > 0));
  insert into c values (1, 1);]]
local NEW_KEY <const> = [[alter table c drop constraint parent;
  alter table p drop constraint p_pkey, add primary key (u)]]

describe("replication that continues after `workflow finish` has added indexes and constraints", function()
  if postgres.why_not() or mysql.why_not() then return pending(postgres.why_not() or mysql.why_not()) end
  local server, mariadb, count = nil, nil, 0
  setup(function() server, mariadb = postgres.start_logical(), mysql.start_with_binlog "mariadb" end)
  after_each(function() server:drop_slots() end)
  teardown(function()
    server:stop()
    mariadb:stop()
  end)

  local function new_postgres()
    count = count + 1
    return server:database("db" .. count)
  end

  local function new_sync(kind, schema, is_owner)
    local from <const> = new_postgres()
    local to = kind == "postgres" and new_postgres() or kind == "mysql" and mariadb:fresh "copy" or nil
    if is_owner then to = to:as_owner() end
    from:ask(schema or SCHEMA)
    local sync <const> = finish.new([[{ "postgres-changes", url = %q, tables = "public.*", columns = "add" },
      { %q, %s = %q, create = true }]], from.url, kind, to and "url" or "path", to and to.url or "copy.db")
    sync:run(0, "run", "--once")
    sync:finish(0)
    return sync, from, to
  end

  for _, kind in ipairs { "postgres", "mysql", "sqlite" } do
    it("drops NOT NULL from a column with a default when the source does, in " .. kind, function()
      local sync <close>, from = new_sync(kind)
      from:ask "alter table t alter n drop not null; insert into t (n) values (null)"
      sync:finish(0)
      from:ask "update t set n = 1; alter table t alter n set not null"
      sync:finish(0)
      from:ask [[alter table t alter n drop not null; update t set n = null; update t set n = 2;
        alter table t alter n set not null]]
      assert.matches("dropping NOT NULL, because a change record", select(2, sync:run(0, "run", "--once")))
      sync:finish(0)
    end)

    it("applies or reports a dropped default and a changed check constraint in " .. kind, function()
      local sync <close>, from = new_sync(kind)
      from:ask "alter table t alter n drop default, drop constraint adult, add constraint adult check (age >= 16)"
      local notes <const> = table.concat(sync:finish(0).note, ", "):gsub("collation [^,]*, ", "")
      assert.equal(({ postgres = "", mysql = "check constraint adult, default n", sqlite = "default n" })[kind], notes)
    end)

    it("applies a new column type and primary key of a referenced table in " .. kind, function()
      local sync <close>, from = new_sync(kind, FAMILY)
      from:ask "alter table c alter p type bigint; alter table p alter id type bigint; insert into p values (3e9, 2)"
      sync:finish(0)
      from:ask(NEW_KEY .. "; update p set id = 1")
      sync:finish(0)
    end)

    it("continues after a table with replica identity full gets a primary key, in " .. kind, function()
      local sync <close>, from = new_sync(kind, [[create table t (id int, v text); alter table t replica identity full;
        insert into t values (1, 'a'), (2, null), (3, 'c')]])
      from:ask "alter table t add primary key (id)"
      sync:finish(0)
      from:ask [[update t set v = null where id = 1; update t set id = 4, v = 'b' where id = 2;
        delete from t where id = 3; insert into t values (2, 'd'), (3, null)]]
      sync:finish(0)
    end)

    it("moves indexes and checks to a renamed column in " .. kind, function()
      local sync <close>, from = new_sync(kind)
      from:ask "alter table t rename email to login; alter table t rename age to years"
      local actions <const> = table.concat(sync:finish(0).statement, "\n")
      assert.matches("create the index t_email_key", actions)
      assert.matches(kind == "sqlite" and "rebuild" or "create the check constraint adult", actions)
      assert.same({}, sync:finish(0).statement)
      from:ask "alter table t drop constraint t_email_key; create index t_email_key on t (login)"
      sync:finish(0)
      from:ask "insert into t (login) values ('a')"
      sync:finish(0)
      from:ask "alter table t drop constraint adult; update t set years = 1"
      assert.matches("dropped the constraint", select(2, sync:run(3, "finish", "--patience", "100ms")))
    end)
  end

  it("renames the indexes and constraints that the source has renamed", function()
    local sync <close>, from, to = new_sync("postgres", FAMILY .. [[create index one on c (p);
      create index two on c (id); alter table p add constraint single unique (u)]])
    from:ask [[alter index one rename to first; alter table p rename constraint single to alone;
      alter table c rename constraint parent to mother; alter table c rename constraint positive to plus;
      create index again on c (id)]]
    assert.same({}, sync:finish(0).note)
    local NAMES_SQL <const> = [[select string_agg(name, ' ' order by name) from (select conname from pg_constraint
      union select relname from pg_class) names (name) where name !~ '_']]
    assert.equal(from:ask(NAMES_SQL), to:ask(NAMES_SQL))
    assert.same({}, sync:finish(0).statement)
  end)

  it("applies changes to the MySQL indexes that a foreign key depends on", function()
    local from <const>, to <const> = mariadb:fresh "origin", mariadb:fresh "copy"
    from:ask [[create table p (id int primary key); create table c (id int primary key, p int, n int, key k (p),
      key one (n), constraint parent foreign key (p) references p (id))]]
    local sync <close> = finish.new([[{ "mysql-changes", url = %q, tables = { "p", "c" } },
      { "mysql", url = %q, create = true }]], from.url, to.url)
    sync:run(0, "run", "--once")
    sync:finish(0)
    from:ask "alter table c drop index k, add index k (p, n), rename index one to first"
    assert.matches("rename the index one to first", table.concat(sync:finish(0).statement))
    from:ask "alter table c rename column p to q"
    sync:finish(0)
    assert.same({}, sync:finish(0).statement)
  end)

  it("explains what to do if the source widens or drops a column of a table that the user created", function()
    local from <const>, to <const> = new_postgres(), new_postgres()
    for _, db in ipairs { from, to } do db:ask "create table t (id int primary key, v char(1), n int not null)" end
    local sync <close> = finish.new([[{ "postgres-changes", url = %q, tables = "public.*", columns = "add" },
      { "postgres", url = %q }]], from.url, to.url)
    sync:run(0, "run", "--once")
    from:ask "alter table t alter v type char(2); insert into t values (1, 'ab', 1)"
    assert.matches("change it in the destination too", select(2, sync:run(1, "run", "--once")))
    to:ask "alter table t alter v type char(2)"
    sync:finish(0)
    from:ask "alter table t drop n"
    assert.matches("column n: .*inserts fail", (sync:run(0, "finish")))
  end)

  it("names a remedy that works if a text column cannot be converted to the source's new type", function()
    local sync <close>, from, to = new_sync("postgres",
      "create table t (id int primary key, j text not null, a int unique); insert into t values (1, 'abc', 1)")
    from:ask "alter table t alter j type jsonb using to_jsonb(j), alter a type int[] using array[a]"
    for sql in sync:run(1, "finish"):gmatch "run `(alter table [^`]*)`" do to:ask(sql) end
    sync:run(0, "resync", "public.t")
    sync:finish(0)
    assert.equal('"abc"|{1}', to:ask "select j, a from t")
  end)

  it("does not duplicate rows in SQLite after a timestamp in the key gains a time zone", function()
    local sync <close>, from = new_sync("sqlite",
      "create table t (at timestamp primary key, n int); insert into t values ('2026-01-01 10:00', 1)")
    from:ask "set timezone = 'UTC'; alter table t alter at type timestamptz; update t set n = 2"
    sync:run(0, "run", "--once")
    assert.equal("2026-01-01T10:00:00Z|2\n",
      helper.run_program { "sqlite3", sync.folder .. "/copy.db", "select * from t" }.out)
  end)

  it("widens a primary key and its sequence from integer to bigint when the source does", function()
    local sync <close>, from, to = new_sync "postgres"
    from:ask [[alter table t alter id type bigint; alter sequence t_id_seq as bigint restart 5000000000;
      insert into t default values]]
    sync:finish(0)
    assert.equal("5000000001", to:ask "select nextval('t_id_seq')")
  end)

  it("suggests dropping a user's foreign key that blocks a column type change, "
    .. "and changes nothing if it is interrupted", function()
    local sync <close>, from, to = new_sync("mysql", FAMILY)
    to:ask "create table own (p int, constraint own foreign key (p) references p (id))"
    from:ask "alter table c alter p type bigint; alter table p alter id type bigint; insert into p values (1 << 30)"
    local process <const> = sync:start "finish"
    helper.wait_until("the remedy", 30, function() return process.err:find "drop it in the destination" end)
    process:kill "sigterm"
    assert.equal("", (finish.expect(3, process)))
    to:ask "alter table own drop foreign key own"
    assert.matches("create the foreign key parent", table.concat(sync:finish(0).statement))
  end)

  it("drops only the PostgreSQL constraints and indexes that block a change of a column's type", function()
    local sync <close>, from, to =
      new_sync("postgres", FAMILY .. "create index next on c ((p + 1)); create index on c (p)")
    from:ask [[alter table c drop constraint parent, drop constraint positive; drop index next;
      alter table c alter p type text; alter table p alter id type text; insert into p values ('x', 9);
      alter table c add constraint parent foreign key (p) references p]]
    assert.matches("the index next of table c was dropped", select(2, sync:run(0, "run", "--once")))
    assert.equal("c_p_idx", to:ask "select to_regclass('c_p_idx')")
    assert.matches("create the foreign key parent", table.concat(sync:finish(0).statement))
  end)

  it("does not restore a temporarily disabled foreign key that conflicts with the source's new schema", function()
    for _, sql in ipairs { NEW_KEY, [[alter table p rename to old; create table p (id int primary key)]] } do
      local sync <close>, from = new_sync("postgres", FAMILY, true)
      from:ask(sql)
      assert.matches("the constraint parent of table public.c was dropped", select(2, sync:run(0, "run", "--once")))
      sync:finish(0)
    end
  end)

  it("preserves constraints when it rebuilds a SQLite table, except checks on a column with a new type", function()
    local sync <close>, from = new_sync("sqlite", FAMILY .. "alter table c add n int not null default 0")
    from:ask "alter table c alter n drop not null; insert into c values (2, 1, null)"
    assert.matches("dropping NOT NULL", select(2, sync:run(0, "run", "--once")))
    assert.matches('constraint "positive" check .*, constraint "parent" foreign key',
      helper.run_program({ "sqlite3", sync.folder .. "/copy.db", ".schema c" }).out)
    from:ask "alter table c drop constraint positive, drop constraint parent, alter p type text; update c set p = ''"
    assert.matches("the constraint positive of table c was dropped", select(2, sync:run(0, "run", "--once")))
  end)

  it("does not let a cascading foreign key change rows that are unchanged in the source", function()
    for _, action in ipairs { "cascade", "set null" } do
      local sync <close>, from, to = new_sync("postgres", FAMILY:gsub("references p", "%0 on delete " .. action), true)
      local ID_SQL <const> = "select oid from pg_constraint where conname = 'parent'"
      local id <const> = to:ask(ID_SQL)
      from:ask "insert into p values (2, 2); insert into c values (2, 2); delete from p where id = 2"
      sync:finish(0)
      -- The source cascades the delete too, so the destination does not drop and recreate its constraint.
      assert.equal(id, to:ask(ID_SQL))
      from:ask [[alter table c drop constraint parent; delete from p; insert into p values (1, 5);
        alter table c add constraint parent foreign key (p) references p]]
      sync:run(0, "run", "--once")
      assert.equal("1", to:ask "select p from c where id = 1")
      from:ask "alter table c drop constraint parent; delete from p"
      assert.matches("%(parent%) would change rows", select(2, sync:run(1, "run", "--once", "--patience", "1ms")))
      to:ask "alter table c drop constraint parent"
      sync:finish(0)
    end
  end)

  it("loses its replication slot, so `workflow verify` recommends --from start instead of a resync", function()
    local sync <close>, from = new_sync "postgres"
    from:ask "insert into t default values"
    assert.matches("workflow resync", (sync:run(1, "verify")))
    server:drop_slots()
    local out <const> = sync:run(1, "verify")
    assert.matches("--from start", out, 1, true)
    assert.not_matches("resync", out)
  end)

  it("warns that --from now skips the table copy, and can still be verified, copied again and finished", function()
    local sync <close>, from = new_sync "postgres"
    server:drop_slots()
    from:ask "insert into t default values"
    assert.matches("abandons any unfinished copy", select(2, sync:run(0, "run", "--once", "--from", "now", "--yes")))
    assert.matches("1 missing", (sync:run(1, "verify")))
    sync:run(0, "resync", "t")
    sync:finish(0)
  end)

  it("reports the cause of a connection error without the hint that libpq appends", function()
    local message <const> = require("connectors.postgres.errors").explain_connect_error(
      'connection to server at "db", port 1 failed: Connection refused\n\tIs the server running on that host?\n')
    assert.matches("Connection refused$", message)
  end)

  it("reports lost changes if the replication slot exists but its WAL segment was removed", function()
    local sync <close>, from = new_sync "postgres"
    local segment <const> = from:ask "select pg_walfile_name(restart_lsn) from pg_replication_slots"
    from:ask "select pg_switch_wal()"
    from:ask "insert into t default values; checkpoint"
    assert(os.remove(("%s/data/pg_wal/%s"):format(server.folder, segment)))
    assert.matches("removed.*Use %-%-from start", select(2, sync:run(1, "run", "--once", "--patience", "100ms")))
    sync:run(0, "run", "--once", "--from", "start", "--yes")
    sync:finish(0)
  end)
end)
