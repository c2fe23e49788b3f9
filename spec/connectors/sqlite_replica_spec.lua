-- A replica must equal its SQLite source after statements that change rows without firing triggers: ALTER TABLE, and
-- the deletes of REPLACE. REPLICA_SEEDS=1-50 selects other seeds.

local helper <const> = require "spec.support.helper"
local workflow <const> = require "spec.support.workflow_once"

local FIRST_SEED <const>, LAST_SEED <const> = (os.getenv "REPLICA_SEEDS" or "1-1"):match "^(%d+)%-(%d+)$"
local STEPS <const> = [[{ "sqlite-changes", path = "shop.db", tables = { "t" }, triggers = true, %s },
  { "sqlite", path = "copy.db", key = "id", create = true }]]
local TABLE <const> = "create table t (id integer primary key, a text, b int%s);"
local ROWS <const> = "insert into t (id, a, b) values (1, 'x', 1), (2, 'y', 2), (3, 'z', 3);"

local UNIQUE_SCHEMAS <const> = {
  ["a column"] = TABLE:format ", unique (a)",
  ["each column"] = TABLE:format ", unique (a collate nocase), unique (b)",
  ["two columns"] = TABLE:format ", unique (a, b)":gsub(";", " without rowid;"),
  ["a default"] = "create table t (id integer primary key, a text not null default 'x' unique, b int);",
  ["a generated column"] = TABLE:format ", g as (lower(a) || (b % 2)), unique (g)",
  ["an expression"] = TABLE:format "" .. [[create unique index "i (" on t (replace(lower([a]), ',', ')') desc, -- (,
    b % 2 /* ' */) where t.b > 1 -- end]],
}

local MIGRATIONS <const> = {
  "alter table t add c text not null default 'free'",
  "alter table t add d as (id * 2)",
  "alter table t rename a to e",
  "alter table t rename e to x; alter table t rename c to e; alter table t rename x to c",
  "alter table t drop b",
  "alter table t add b int",
  "alter table t add f",
  "alter table t drop c; alter table t rename e to c",
}

local function rebuild(columns, rows)
  return TABLE:format(columns):gsub(" t ", " new ")
    .. ("insert into new select %s; drop table t; alter table new rename to t; $triggers;"):format(rows)
end

describe("a replica of a SQLite table", function()
  local folder

  before_each(function() folder = helper.new_folder() end)
  after_each(function() helper.remove(folder) end)

  local function ask(sql, file, command)
    local ran <const> = helper.run_program {
      "sqlite3", "-cmd", command or ".timeout 60000", ("%s/%s"):format(folder, file or "shop.db"), sql,
    }
    assert.equal(0, ran.status, ran.err)
    return (ran.out:gsub("\n$", ""))
  end

  local function command(name, ...) return helper.run { "workflow", name, folder .. "/flow.lua", ... } end

  local function with_triggers(sql)
    return (sql:gsub("%$triggers", ask "select group_concat(sql, ';') from sqlite_schema where type = 'trigger'"))
  end

  local function sync(sql, options)
    ask(sql)
    return (select(2, workflow.succeed(folder, STEPS:format(options or ""))))
  end

  -- Compares the replica with the source. A column that has only NULLs may be missing from the replica.
  local function assert_equal(what)
    for column in ask "select name from pragma_table_xinfo('t')":gmatch "[^\n]+" do
      local sql <const> = ("select id, %s from t where %s is not null order by id"):format(column, column)
      local has_column <const> = ask(("select 1 from pragma_table_info('t') where name = '%s'"):format(column),
        "copy.db") == "1"
      assert.equal(ask(sql), has_column and ask(sql, "copy.db") or "", ("%s after %s"):format(column, what))
    end
    assert.matches("^t: equal", command "verify".out)
  end

  local function random_replacements()
    local statements <const> = {}
    for i = 1, 6 do
      local a <const>, b <const> = ({ "'x'", "'X'", "'y'", "'z'", "null" })[math.random(5)], math.random(4)
      statements[i] = ({
        ("insert or replace into t (a, b, id) values (%s, '%d', %d)"):format(a, b, math.random(20)),
        ("insert or ignore into t (a, b, id) values (%s, %d, %d)"):format(a, b, math.random(20)),
        ("update or replace t set a = %s where id %% 3 = %d"):format(a, math.random(0, 2)),
        ("update or replace t set b = %d where id %% 3 = %d"):format(b, math.random(0, 2)),
      })[math.random(4)]
    end
    return table.concat(statements, ";")
  end

  for seed = tonumber(FIRST_SEED), tonumber(LAST_SEED) do
    for name, schema in pairs(UNIQUE_SCHEMAS) do
      it(("drops the rows that REPLACE deletes (unique constraint on %s, seed %d)"):format(name, seed), function()
        math.randomseed(seed, #name)
        ask(schema)
        sync(ROWS)
        local rows <const> = "select id, a, b from t order by id"
        for round = 1, 7 do
          local sql <const> = ({
            "update or replace t set a = 'x' where id = 3", "insert or replace into t (id, a, b) values (4, null, 3)",
            "insert or replace into t (id, a, b) values (5, 'y', 2)",
          })[round] or random_replacements()
          sync(sql)
          assert.equal(ask(rows), ask(rows, "copy.db"), sql)
        end
        local plan <const> = ask("insert or ignore into t (id, a, b) values (99, 'q', 9)", nil, ".eqp trigger")
        assert.not_matches("SCAN [tm]", plan)
      end)
    end

    it("equals the source after columns are added, renamed and dropped, seed " .. seed, function()
      math.randomseed(seed)
      sync(TABLE:format "" .. ROWS .. "insert into t values (4, 'w', 4)")
      for _, migration in ipairs(MIGRATIONS) do
        sync(("delete from t where id = %d; %s; insert into t (id) select max(id) + 1 from t"):format(
          math.random(3, 9), migration))
        assert_equal(migration)
      end
    end)
  end

  for _, index in ipairs { "(a)", "(b, a)", "(lower(a))", "(b) where a is not null", "(a) where rowid > 1" } do
    it("allows one migration to drop a column together with its unique index on " .. index, function()
      sync(TABLE:format "" .. ROWS .. "create unique index i on t " .. index)
      sync "insert or replace into t values (4, 'y', 2)"
      assert_equal "a replacement"
      sync "drop index i; alter table t drop a; insert into t values (5, 1); update t set b = 3 where id = 4"
      assert_equal "the migration"
    end)
  end

  it("has triggers that do not scan the source table after a unique index is dropped", function()
    sync(TABLE:format "" .. [[create unique index i on t (a);
      with recursive n(i) as (select 1 union all select i + 1 from n where i < 1000)
      insert into t select i, i, i from n]])
    ask "drop index i"
    for _, sql in ipairs { "insert into t values (0, 'x', 0)", "update t set a = 'y' where id = 0" } do
      assert.is_true(tonumber(ask(sql, nil, ".stats vmstep"):match "VM%-steps: (%d+)") < 1000, sql)
    end
  end)

  for name, case in pairs {
    ["the last column is added again with a default"] = {
      "", "alter table t drop b; alter table t add b int default 2",
    },
    ["the last column is added again with the same definition"] = {
      "", "alter table t drop b; alter table t add b int",
    },
    ["a rebuild changes and omits rows, and a VACUUM follows"] = {
      "", rebuild("", "id, upper(a), b from t where id > 1") .. "vacuum",
    },
    ["a rebuild restores a row whose delete has not been delivered"] = {
      "", "delete from t where id = 2;" .. rebuild("", "* from t union all select 2, 'again', 2"),
    },
    ["REPLACE deletes a row through a new unique index"] = {
      "", "create unique index i on t (a); replace into t values (4, 'y', 4)",
    },
    ["REPLACE deletes a row through a unique index that is dropped again"] = {
      "", "create unique index i on t (a); replace into t values (4, 'y', 4); drop index i",
    },
    ["a generated column gets another expression"] = {
      ", c as (b + 1)", "alter table t drop c; alter table t add c as (b + 2)",
    },
    ["a rebuild fills a column that becomes NOT NULL"] = {
      ", c", rebuild(", c not null", "id, a, b, coalesce(c, 0) from t"),
    },
  } do
    it("equals the source after " .. name, function()
      sync(TABLE:format(case[1]) .. ROWS)
      sync(with_triggers(case[2]))
      assert_equal(case[2])
    end)
  end

  for _, case in ipairs {
    { "text default 'open'", "text default 'OPEN'" },
    { "references p default 1", "references p default 2" },
    { "as (a || ' x')", "as (a || 'x')" },
  } do
    it(("equals the source after the last column is redefined from %s to %s"):format(case[1], case[2]), function()
      sync("create table p (id integer primary key);" .. TABLE:format(", c " .. case[1]) .. ROWS)
      sync("alter table t drop c; alter table t add c " .. case[2])
      assert_equal(case[2])
    end)
  end

  it("is not copied again after the source table is rebuilt with changes only to its constraints", function()
    sync(TABLE:format ", c check (c > 0), d not null default 1" .. ROWS)
    local sql <const> = rebuild(", c default NULL check (c > 1), d default 1 not null, primary key (id)", "* from t")
    assert.matches('"records":0', sync(with_triggers((sql:gsub(" primary key,", ",")))))
  end)

  it("is not copied again after migrations that change only the text of the CREATE TABLE statement", function()
    sync("create table p (id integer primary key, x);"
      .. TABLE:format [[, c check (c <> "no") references p (id) /* , */, unique (a, b)]] .. ROWS)
    assert.matches('"records":0', sync [[alter table p rename to q; alter table q rename id to n; alter table q drop x;
      alter table t add d; alter table t rename to u; alter table u rename to t; vacuum]])
  end)

  it("gets only the pending changes and the rows that differ after the source is rebuilt with its triggers", function()
    sync(TABLE:format "" .. ROWS)
    sync "update t set b = 7; insert into t values (4, 'w', 4)"
    assert.matches('"records":1,', sync(with_triggers("delete from t where id = 1;" .. rebuild("", "* from t"))))
    assert_equal "a rebuild that copies the rows"
    assert.matches('"records":2,', sync(with_triggers(rebuild("", "id, replace(a, 'y', 'Y'), b from t where id < 4"))))
    assert_equal "a rebuild that changes rows"
    assert.matches('"records":0', sync "vacuum")
  end)

  it("keeps the rows of other writers, and loses the omitted rows, after a rebuild with copy = false", function()
    sync(TABLE:format "", "copy = false")
    sync(ROWS, "copy = false")
    ask("insert into t (id) values (9)", "copy.db")
    sync(with_triggers(rebuild(", c", "*, 1 from t where id > 1")), "copy = false")
    assert.equal("2\n3\n9", ask("select id from t", "copy.db"))
  end)

  for name, sql in pairs {
    ["the hidden rowid"] = "replace into t (rowid, id) values (1, 'm'); update or replace t set oid = 1 where id = 'l'",
    ["another case of the key"] = "replace into t (id) values ('K'); update or replace t set id = 'L' where id = 'k'",
  } do
    it("drops the rows that REPLACE deletes through " .. name, function()
      sync "create table t (id text collate nocase primary key, _rowid_); insert into t (id) values ('k'), ('l')"
      sync(sql)
      assert.equal(ask "select id from t", ask("select id from t", "copy.db"))
    end)
  end

  it("follows a source that is rebuilt WITHOUT ROWID and written to before the workflow runs", function()
    sync("create table t (id text primary key, a text, b int);" .. ROWS)
    sync(with_triggers [[create table new (id text primary key, a text, b int) without rowid;
      insert into new select * from t; drop table t; alter table new rename to t; $triggers;
      replace into t values (1, 'w', 4); update t set b = 5; alter table t drop a]])
    assert_equal "the rebuild"
  end)

  it("misses no REPLACE if a migration drops the BEFORE triggers to rename and drop an indexed column", function()
    sync(TABLE:format "" .. ROWS .. "create unique index i on t (a)")
    sync(ask "select 'drop trigger ' || quote(name) || ';' from sqlite_schema where name glob '*.before_*'"
      .. "alter table t rename a to c; replace into t values (4, 'y', 4); drop index i; alter table t drop c")
    assert_equal "the migration"
  end)

  it("needs no new copy after the source is restored from a dump that reorders its tables", function()
    sync(TABLE:format ", unique (a)" .. ROWS)
    ask "delete from t where id = 1"
    local dump <const> = ask ".dump mycorrizal_changes_flow.t" .. ask ".dump mycorrizal_changes_flow.t.digests"
      .. ask ".dump t" .. ask ".dump sqlite_sequence" .. with_triggers "$triggers"
    assert(os.remove(folder .. "/shop.db"))
    local log <const> = sync(dump)
    assert.equal("t", ask "select name from sqlite_schema where type = 'table' order by rowid desc limit 1")
    assert.matches('"records":1', log)
    assert_equal "a restore"
  end)

  it("keeps the keys 'k' and 'K' apart if the column ignores case but the primary key does not", function()
    sync [[create table t (id text collate nocase, a text, b int unique, primary key (id collate binary));
      insert into t select column1, hex(zeroblob(600000)), unicode(column1) from (values ('k'), ('K'), ('l'), ('L'))]]
    local rows <const> = "select id, b from t order by id collate binary"
    assert.equal(ask(rows), ask(rows, "copy.db"))
    sync "update or replace t set b = unicode('K') where b = unicode('k'); update t set b = 0 where b = unicode('l')"
    assert.equal(ask(rows), ask(rows, "copy.db"))
  end)

  it("gets an update that changes only the letter case of a key, even with triggers from release 0.4.0", function()
    sync "create table t (id text collate nocase primary key, a text); insert into t (id) values ('k'), ('l')"
    sync "update t set id = 'K' where id = 'k'"
    local update <const> = " from sqlite_schema where name like '%.update'"
    assert.matches('"records":0', sync(
      ask("select 'drop trigger ' || quote(name) || ';' || replace(sql, ' collate binary', '')" .. update)))
    sync "update t set id = 'L' where id = 'l'"
    assert.equal("K\nL", ask("select id from t order by id", "copy.db"))
  end)

  it("keeps a row whose case-insensitive key is converted to lower case by an application's trigger", function()
    local create <const> = "create table t (id text collate nocase primary key, a text)"
    ask(create, "copy.db")
    sync(create)
    sync [[create trigger mine after insert on t begin update t set id = lower(id) where id = new.id; end;
      insert into t values ('K', 'x')]]
    assert.equal("k|x", ask("select * from t", "copy.db"))
  end)

  it("drops the rows that REPLACE deletes after a VACUUM, without a warning", function()
    sync(TABLE:format "" .. ROWS)
    sync "create unique index i on t (a)"
    assert.not_matches("REPLACE", sync "vacuum; insert or replace into t values (4, 'y', 4)")
    assert_equal "a VACUUM"
  end)

  it("drops the rows that REPLACE deletes after a unique column is renamed, without a warning", function()
    sync(TABLE:format ", unique (a)" .. ROWS)
    assert.not_matches("REPLACE", sync "alter table t rename a to c; insert or replace into t values (4, 'y', 4)")
    assert_equal "the migration"
  end)

  it("applies a column rename while the workflow runs, and `workflow verify` can check it meanwhile", function()
    sync(TABLE:format ", unique (a)" .. ROWS, "every = '20ms'")
    local process <const> = helper.spawn { helper.build .. "/bin/mycorrizal", "workflow", "run", folder .. "/flow.lua" }
    finally(function()
      process:kill "sigkill"
      process:wait_end()
    end)
    ask "update t set b = 7"
    helper.wait_until("the update", 60, function() return ask("select min(b) from t", "copy.db") == "7" end)
    ask "begin immediate; alter table t rename a to c; insert or replace into t values (4, 'y', 4); commit"
    helper.wait_until("the renamed column", 60, function()
      return ask("select * from t where id = 1", "copy.db") == "1|x|7|x"
    end)
    ask "create unique index i on t (b) where id > 2; insert or replace into t values (5, 'w', 4)"
    helper.wait_until("the delete", 60, function() return ask("select sum(id) from t", "copy.db") == "9" end)
    ask "update t set b = id"
    assert.equal("t: equal (3 rows)\n", command "verify".out)
    ask("update t set b = 0 where id = 1", "copy.db")
    assert.matches("different: 1 changed", command "verify".out)
  end)

  it("receives all 50,001 rows after a column with a default is added, and only the deletes of a rebuild", function()
    sync(TABLE:format "" .. [[with recursive n(i) as (select 1 union all select i + 1 from n where i < 50001)
      insert into t (id) select i from n]])
    sync "alter table t add c default 1"
    assert.equal("50001", ask("select sum(c) from t", "copy.db"))
    assert.matches('"records":2,', sync(with_triggers(rebuild(", c", "* from t where id not in (1, 50001)"))))
  end)

  it("stays unchanged, and the workflow fails, if the key column is renamed", function()
    sync(TABLE:format "" .. ROWS)
    ask "alter table t rename id to number"
    local ran <const> = workflow.run(folder, STEPS:format "")
    assert.equal(1, ran.status, ran.err)
    assert.equal("1\n2\n3", ask("select id from t", "copy.db"))
    assert.matches("no value for the key column id", ran.err)
  end)

  it("is not copied again after a column is added if copy = false, and the workflow warns", function()
    sync(TABLE:format "" .. ROWS, "copy = false")
    local log <const> = sync("alter table t add c default 1; insert into t (id) values (4)", "copy = false")
    assert.matches("t: its columns have changed", log)
    assert.equal("4", ask("select id from t", "copy.db"))
  end)

  it("can start again if an older release has left a table of digests with another key", function()
    sync(TABLE:format "" .. ROWS)
    ask 'alter table "mycorrizal_changes_flow.t.digests" rename k1 to other'
    local ran <const> = command("run", "--once", "--from", "start", "--yes")
    assert.equal(0, ran.status, ran.err)
    sync "update t set b = 9"
    assert_equal "the new start"
  end)

  it("makes the workflow fail if the table of digests is dropped", function()
    sync(TABLE:format "" .. ROWS)
    ask 'drop table "mycorrizal_changes_flow.t.digests"'
    assert.matches("changes may be missing. Use --from start", workflow.run(folder, STEPS:format "").err, 1, true)
  end)

  for name, sql in pairs {
    ["stay on the old, renamed table"] = "alter table t rename to old;" .. TABLE:format "" .. ROWS,
    ["use the old key"] = [[drop table t; create table t (id int, a text, b int, primary key (id, b)); $triggers;
      insert into t values (1, 'new', 1)]],
  } do
    it("makes the workflow fail if the triggers of a rebuilt table " .. name, function()
      sync(TABLE:format "" .. ROWS)
      ask(with_triggers(sql))
      local ran <const> = workflow.run(folder, STEPS:format "")
      assert.equal(1, ran.status)
      assert.matches("changes may be missing. Use --from start", ran.err, 1, true)
      assert.equal(0, command("run", "--once", "--from", "start", "--yes").status)
      sync "update t set a = 'later'"
      assert_equal "a new copy"
    end)
  end
end)
