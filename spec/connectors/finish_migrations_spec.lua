-- A sync that continues after `mycorrizal workflow finish`, while its PostgreSQL source is migrated or loses changes.

require "spec.support.connector" -- Makes the modules of connectors available to require().
local finish <const> = require "spec.support.finish"
local helper <const> = require "spec.support.helper"
local mysql <const> = require "spec.support.mysql"
local postgres <const> = require "spec.support.postgres"

local SCHEMA <const> = [[create table t (id serial primary key, email varchar(20) unique, n int not null default 0,
  age int constraint adult check (age >= 18)); insert into t (email, age) values ('a', 20)]]

describe("a sync after workflow finish", function()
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

  local function new_sync(kind, schema)
    local from <const> = new_postgres()
    local to <const> = kind == "postgres" and new_postgres() or kind == "mysql" and mariadb:fresh "copy" or nil
    from:ask(schema or SCHEMA)
    local sync <const> = finish.new([[{ "postgres-changes", url = %q, tables = "public.*", columns = "add" },
      { %q, %s = %q, create = true }]], from.url, kind, to and "url" or "path", to and to.url or "copy.db")
    sync:run(0, "run", "--once")
    sync:finish(0)
    return sync, from, to
  end

  for _, kind in ipairs { "postgres", "mysql", "sqlite" } do
    it("drops NOT NULL from a column with a default in " .. kind, function()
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

  it("follows a key and its sequence from integer to bigint", function()
    local sync <close>, from, to = new_sync "postgres"
    from:ask [[alter table t alter id type bigint; alter sequence t_id_seq as bigint restart 5000000000;
      insert into t default values]]
    sync:finish(0)
    assert.equal("5000000001", to:ask "select nextval('t_id_seq')")
  end)

  it("names the remedy if a foreign key prevents a new type, and changes nothing after an interruption", function()
    local sync <close>, from, to = new_sync("mysql", [[create table p (id int primary key);
      create table c (id int primary key, p int constraint parent references p)]])
    from:ask "alter table c alter p type bigint; alter table p alter id type bigint; insert into p values (1 << 30)"
    local process <const> = sync:start "finish"
    helper.wait_until("the remedy", 30, function() return process.err:find "drop it in the destination" end)
    process:kill "sigterm"
    assert.equal("", (finish.expect(3, process)))
    to:ask "alter table c drop foreign key parent"
    assert.matches("create the foreign key parent", table.concat(sync:finish(0).statement))
  end)

  it("can be verified and finished after --from now, which warns that it copies nothing", function()
    local sync <close>, from = new_sync "postgres"
    server:drop_slots()
    from:ask "insert into t default values"
    assert.matches("abandons any unfinished copy", select(2, sync:run(0, "run", "--once", "--from", "now", "--yes")))
    assert.matches("1 missing", (sync:run(1, "verify")))
    sync:run(0, "resync", "t")
    sync:finish(0)
  end)

  it("reports why a server is unreachable, and not the hint that follows", function()
    local message <const> = require("connectors.postgres.errors").explain_connect_error(
      'connection to server at "db", port 1 failed: Connection refused\n\tIs the server running on that host?\n')
    assert.matches("Connection refused$", message)
  end)

  it("reports a gap if the server has the slot but not its WAL", function()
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
