-- After a DDL statement, the records of postgres-changes must still reproduce the table, or the source must stop with
-- an error that names the cause.

package.path = package.path:find("./modules/?.lua", 1, true) and package.path
  or "./modules/?.lua;./modules/?/init.lua;" .. package.path

local connection_options <const> = require "connectors.postgres.connection_options"
local postgres <const> = require "spec.support.postgres"
local publication <const> = require "connectors.postgres-changes.publication"
local replicas <const> = require "spec.support.postgres_replica"
local schema_changes <const> = require "connectors.postgres-changes.schema_changes"
local sessions <const> = require "connectors.postgres.session"
local sources <const> = require "spec.support.postgres_changes"
local task <const> = require "mycorrizal.task"

describe("postgres-changes after DDL", function()
  local server, source, rows

  if postgres.why_not() then return pending(postgres.why_not()) end
  setup(function() server = postgres.start_logical() end)
  teardown(function() server:stop() end)
  before_each(function() source, rows = sources.new(server), {} end)
  after_each(function() source:close() end)

  local function assert_equal_after_run(options, name)
    local lines = assert(source:run(options))
    assert.same(replicas.read(server, name or "t"), replicas.apply(rows, lines))
    return lines
  end

  local function assert_stops(text, options)
    local handle, message, code = source:open(options)
    local batch = handle
    while batch do
      batch, message, code = source:take(handle)
      for line in (batch and batch:json() or ""):gmatch("[^\n]+") do replicas.apply(rows, { line }) end
    end
    if handle then source:leave() end
    assert.matches(text, message, 1, true)
    assert.is_true(code == "EINVAL" or code == "ENOTSUP", code)
  end

  -- Runs `sql` while the source is running, and returns the next records or the error.
  local function while_running(sql)
    local interval_ms = schema_changes.interval_ms
    finally(function() schema_changes.interval_ms = interval_ms end)
    schema_changes.interval_ms, source.context.once = 10, false
    local handle = assert(source:open())
    server:ask "insert into t values (100)"
    repeat until assert(source:take(handle)):count() > 0
    server:ask(sql)
    return task.deadline(60, function()
      while true do
        local batch, message = source:take(handle)
        if not batch or batch:count() > 0 then return batch and batch:json() or message end
      end
    end)
  end

  describe("on a table", function()
    before_each(function()
      server:ask "alter table t add n numeric(5, 2); insert into t values (1, 'a', 1.25), (2, 'b', 2.5)"
      assert_equal_after_run()
    end)

    it("reports a column added to an idle table with columns = add, but not with columns = ignore", function()
      local function last_column(policy)
        local handle, schemas = assert(source:open { columns = policy }), nil
        while source:take(handle) do schemas = source.side.schemas(handle) end
        source:leave()
        local columns <const> = schemas["public.t"].columns
        return columns[#columns].name
      end
      server:ask "alter table t add c int"
      assert.equal("c", last_column "add")
      server:ask "alter table t add d int"
      assert.not_equal("d", last_column "ignore")
    end)

    it("reports the changes of a renamed table under its original name", function()
      server:ask "alter table t rename to w; insert into w values (3); alter table w rename to t; delete from t"
      assert_equal_after_run()
      server:ask "alter table t rename to w; create view t as select * from w; insert into w values (4)"
      assert.same({ '{"_op":"insert","_table":"public.t","id":4,"name":null,"n":null}' }, source:run())
      server:ask "drop view t; delete from w"
      assert.same({ '{"_op":"delete","_table":"public.t","id":4}' }, source:run())
    end)

    it("stops with an error if another table takes the table's name while the source runs", function()
      assert.matches("public.t was replaced by another table",
        while_running "begin; alter table t rename to w; create table t (like w including all); commit", 1, true)
    end)

    it("stops with an error if the table is dropped while the source runs", function()
      assert.matches("the table public.t was dropped", while_running "drop table t", 1, true)
    end)

    it("copies an inheritance child that is created while it runs", function()
      assert.equal('{"_op":"copy","_table":"public.c","id":7,"name":null,"n":null}\n',
        while_running "begin; create table c (primary key (id)) inherits (t); insert into c values (7); commit")
    end)

    for name, case in pairs {
      ["adding a column with a default"] = { "alter table t add s text default 'open'", "new column s" },
      ["adding a column and dropping its default"] = {
        "alter table t add s float8 default random(); alter table t alter s drop default", "new column s",
      },
      ["dropping and re-adding a column"] = {
        "alter table t drop name, add name text", "public.t.name was dropped and added again",
      },
      ["rewriting values"] = { "alter table t alter name type text using name || 'x'", "was rewritten" },
      ["a type change that rounds values"] = { "alter table t alter n type numeric(5, 0)", "public.t.n was altered" },
      ["rewriting the key's values"] = { "alter table t alter id type int using id + 10", "public.t.id was altered" },
      ["swapping two column names"] = {
        "alter table t rename n to x; alter table t rename name to n; alter table t rename x to name", "was renamed to",
      },
    } do
      it("stops by default, but copies the table again with columns = add, after " .. name, function()
        server:ask(case[1])
        assert_stops(case[2])
        assert_equal_after_run { columns = "add" }
        assert.same({}, source:run())
      end)
    end

    it("stops if a column is renamed and renamed back, even with columns = ignore", function()
      server:ask "alter table t rename name to x; update t set x = 'new'; alter table t rename x to name"
      assert_stops("column public.t.name was renamed temporarily", { columns = "ignore" })
      replicas.apply(rows, assert(source:run { columns = "add" }))
      assert.same({ "new", "new" }, { rows[1].name, rows[2].name })
    end)

    it("copies the table again if a new type prints the same stored bytes as another value", function()
      server:ask "alter table t add i int, add c cidr; update t set i = -1, c = '10.0.0.1/32'"
      assert_equal_after_run { columns = "add" }
      for _, change in ipairs { "i type oid", "c type inet" } do
        server:ask("alter table t alter " .. change)
        assert_stops "was altered"
        assert.equal(2, #assert(source:run { columns = "add" }))
      end
    end)

    it("does not copy the table again after type changes that preserve all values", function()
      server:ask "create extension if not exists citext"
      server:ask "create domain label as text; alter table t add v varchar(5), add b bit(2), add at timestamp"
      assert(source:run { columns = "add" })
      for _, change in ipairs {
        "v type varchar(9)", "v type text", "v type label", "v type varchar", "n type numeric(9, 2)", "b type varbit",
        "at type timestamptz", "v type citext",
      } do
        server:ask("set timezone = 'UTC'; alter table t alter " .. change)
        assert.same({}, source:run { columns = "add" }, change)
      end
    end)

    it("does not copy the table again after statements that change no rows", function()
      server:ask "alter table t add s text; alter table t alter name set not null; create index on t (n)"
      assert.same({}, source:run { columns = "add" })
      server:ask "alter table t add d int default 1"
      assert_equal_after_run { columns = "add" }
      server:ask "vacuum full t; alter table t drop s"
      assert.same({}, source:run())
    end)
  end)

  describe("on partitions", function()
    before_each(function()
      server:ask [[drop table t; create table t (id int primary key, name text) partition by range (id);
        create table t0 partition of t for values from (0) to (10);
        create table t1 partition of t for values from (10) to (20) partition by range (id);
        create table t1a partition of t1 default; insert into t values (1, 'a'), (11, 'b')]]
      assert_equal_after_run()
    end)

    local CREATE <const> = "create table t2 partition of t for values from (20) to (30); insert into t values (21);"
    local ATTACH <const> = "alter table t attach partition t2 for values from (20) to (30);"

    for name, case in pairs {
      ["is truncated"] = { "truncate t1a", "public.t1a of public.t was truncated" },
      ["is truncated after its table"] = { "truncate t; insert into t values (2); truncate t0", "was truncated" },
      ["is dropped"] = { "drop table t0", "public.t0 of public.t was detached or dropped" },
      ["is attached with rows"] = {
        "create table t2 (like t); insert into t2 values (21);" .. ATTACH, "public.t2 of public.t was attached",
      },
      ["is attached with partitions"] = {
        [[create table t2 (like t) partition by range (id); create table t2a partition of t2 default;
          insert into t2 values (21);]] .. ATTACH, "public.t2a of public.t was attached",
      },
      ["changes while it is detached"] = {
        [[alter table t detach partition t0; delete from t0;
          alter table t attach partition t0 for values from (0) to (10)]], "public.t0 of public.t was attached",
      },
      ["is created, filled and truncated"] = { CREATE .. "truncate t2", "public.t2 of public.t was truncated" },
      ["is created, filled and dropped"] = { CREATE .. "drop table t2", "public.t2 of public.t was detached" },
    } do
      it("stops by default, but copies the table again with partitions = copy, if a partition " .. name, function()
        server:ask(case[1])
        assert_stops(case[2])
        assert_equal_after_run { partitions = "copy" }
        assert.same({}, source:run())
      end)
    end

    it("flags updates that omit TOAST values as _copying until a newly attached partition has been copied", function()
      server:ask([[create table t2 (like t); alter table t2 alter name set storage external;
        insert into t2 values (21, repeat('x', 3000));]] .. ATTACH .. "update t set id = 22 where id = 21")
      assert.matches('"_copying":true', assert_equal_after_run({ partitions = "copy" })[1], 1, true)
      server:ask "update t set id = 23 where id = 22"
      assert.not_matches('"_copying"', assert_equal_after_run()[1], 1, true)
    end)

    it("continues streaming after empty partitions are added, or the whole table is truncated", function()
      server:ask("begin;" .. CREATE .. [[commit; create table t3 (like t);
        alter table t attach partition t3 for values from (30) to (40)]])
      assert.equal(1, #assert_equal_after_run())
      server:ask "truncate t; insert into t values (31)"
      assert.equal(2, #assert_equal_after_run())
    end)

    it("only logs a warning about a dropped partition with partitions = ignore", function()
      server:ask "drop table t0"
      assert.same({}, source:run { partitions = "ignore" })
      assert.matches("warn: the partition public.t0", table.concat(source.log, "\n"), 1, true)
    end)
  end)

  it("ignores a partition that is dropped between listing the partitions and reading the publication", function()
    local database <const> = server:database "dropped_leaf"
    local oid <const> = database:ask [[create table leaf (id int); create publication p;
      select 'leaf'::regclass::oid]]
    local root_oid <const> = tonumber(database:ask [[create table root (id int) partition by range (id);
      alter table root attach partition leaf default; select 'root'::regclass::oid]])
    local parameters <const> = assert(connection_options.read({ url = database.url }, { name = "spec" }))
    local session <const> = assert(sessions.open(parameters, 60))
    finally(function() session:close() end)
    local state <const> = { publication = "p", schemas = { root = { partitions = { [oid] = {} } } } }
    local leaves <const> = { { oid = tonumber(oid) } }
    local wanted <const> = { { name = "root", oid = root_oid, is_partitioned = true, leaves = leaves } }
    assert.equal("root", publication.find_unpublished(session, state, wanted))
    database:ask "drop table leaf"
    assert.is_false(publication.find_unpublished(session, state, wanted))
  end)
end)
