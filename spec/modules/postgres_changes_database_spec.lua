-- Tests postgres-changes on a whole database: table name patterns, created and dropped tables, and keyless tables.

package.path = package.path:find("./modules/?.lua", 1, true) and package.path
  or "./modules/?.lua;./modules/?/init.lua;" .. package.path

local json <const> = require "mycorrizal.json"
local postgres <const> = require "spec.support.postgres"
local schema_changes <const> = require "connectors.postgres-changes.schema_changes"
local sessions <const> = require "connectors.postgres.session"
local sources <const> = require "spec.support.postgres_changes"
local task <const> = require "mycorrizal.task"

describe("the postgres-changes source", function()
  local ALL <const> = { tables = { "public.*" }, keyless = "alter" }
  local INTERVAL_MS <const> = schema_changes.interval_ms
  local server, source, replica

  if postgres.why_not() then return pending(postgres.why_not()) end
  setup(function() server = postgres.start_logical() end)
  teardown(function() server:stop() end)
  before_each(function() source, replica = sources.new(server), {} end)
  after_each(function()
    schema_changes.interval_ms = INTERVAL_MS
    source:close()
  end)

  -- Applies change records to `replica`, which counts each table's rows by `id`. A duplicated or lost change makes a
  -- count wrong.
  local function apply(text)
    for line in text:gmatch "[^\n]+" do
      local change = json.decode((line:gsub(",}$", "}")))
      local counts = change._op ~= "truncate" and replica[change._table] or {}
      local old = change._op == "delete" and change or change._old
      replica[change._table] = counts
      if old then counts[old.id] = (counts[old.id] or 0) - 1 end
      if change.id and change._op ~= "delete" then counts[change.id] = (counts[change.id] or 0) + 1 end
    end
  end

  local function run(options)
    local lines = assert(source:run(options or ALL))
    apply(table.concat(lines, "\n"))
    return lines
  end

  local function take(handle)
    local batch = assert(source:take(handle))
    apply(batch:json())
    return batch:count()
  end

  local function finish(handle)
    apply(table.concat(assert(source:read(handle)), "\n"))
    source:leave()
  end

  local function assert_equal(name)
    local expected, actual = {}, {}
    for id, count in server:ask(("select id, count(*) from %s group by 1"):format(name)):gmatch "(%d+)|(%d+)" do
      expected[tonumber(id)] = tonumber(count)
    end
    for id, count in pairs(replica["public." .. name] or {}) do actual[id] = count ~= 0 and count or nil end
    assert.same(expected, actual)
  end

  local function assert_stops(text, options)
    local lines, message = source:run(options)
    assert.is_nil(lines)
    assert.matches(text, message, 1, true)
  end

  local function assert_logged(text) assert.matches(text, table.concat(source.log, "\n"), 1, true) end

  describe("with a table name pattern", function()
    it("reads the matching tables that are not excluded, with referenced tables first", function()
      server:ask [[create table a (id int primary key references t); create table log_1 (id int);
        create view v as table t; insert into t values (1); insert into a values (1); insert into log_1 values (1)]]
      assert.same({
        '{"_op":"copy","_table":"public.t","id":1,"name":null}', '{"_op":"copy","_table":"public.a","id":1}',
      }, run { tables = { "public.*" }, exclude = { "log_*" } })
    end)

    it("rejects a pattern that matches nothing", function()
      assert_stops("no table matches 'pubilc.*'", { tables = { "pubilc.*" } })
    end)

    it("copies a table that was created while the source was stopped, even with copy = false", function()
      local options <const> = { tables = { "public.*" }, copy = false }
      run(options)
      server:ask "create table u (id int primary key); insert into u values (1)"
      run(options)
      server:ask "insert into u values (2)"
      run(options)
      assert_equal "u"
    end)

    it("does not bring back rows that were deleted while their table was briefly excluded", function()
      server:ask "create table u (id int primary key)"
      run()
      server:ask "insert into u values (1), (2)"
      assert(source:open { tables = { "public.*" }, exclude = { "u" } })
      source:leave()
      server:ask "delete from u where id = 1"
      run()
      assert_equal "u"
      assert_logged "public.u was not published for a while"
    end)

    it("discovers and copies a table that is created while the source runs", function()
      schema_changes.interval_ms, source.context.once = 10, false
      local handle = assert(source:open(ALL))
      take(handle)
      server:ask "create table u (id int); insert into u values (1), (1)"
      task.deadline(60, function() repeat take(handle) until replica["public.u"] end)
      assert_equal "u"
    end)

    it("does not add a new table without a replica identity to its publication", function()
      run { tables = { "public.*" } }
      server:ask "create table u (id int); insert into u values (1); update u set id = 2"
      assert_stops('keyless = "alter"', { tables = { "public.*" } })
      assert_stops("add it to `exclude`", { tables = { "public.*" } })
      server:ask "update u set id = 3; delete from u"
    end)

    it("tracks tables by name when they are swapped, recreated, renamed and dropped", function()
      server:ask "create table u (id int primary key); insert into t values (1); insert into u values (2)"
      run()
      server:ask [[alter table t rename to x; alter table u rename to t; alter table x rename to u;
        insert into t values (3)]]
      run()
      assert_equal "t"
      assert_equal "u"
      server:ask "drop table u; create table u (id int); insert into u values (4); alter table t rename to w"
      run()
      assert_equal "u"
      assert_equal "w"
      assert_logged "warn: public.t was dropped, renamed or excluded"
      server:ask "drop table u, w"
      assert.same({}, run())
      server:ask "create table t (id int primary key); insert into t values (5)"
      run()
      assert_equal "t"
    end)

    it("copies a table again that was recreated just before the stream started", function()
      server:ask "create table u (id int primary key); insert into u values (1)"
      run()
      local handle = assert(source:open(ALL))
      server:ask "drop table u; create table u (id int primary key); insert into u values (2); insert into t values (3)"
      finish(handle)
      assert_equal "t"
      assert_equal "u"
    end)

    it("stops if a table that is also listed by name was recreated just before the stream started", function()
      local options <const> = { tables = { "t", "public.*" } }
      run(options)
      local handle = assert(source:open(options))
      server:ask "drop table t; create table t (id int primary key); insert into t values (2)"
      assert.matches("public.t.*Use %-%-from start", (select(2, source:read(handle))))
    end)
  end)

  describe("with a table that has no primary key", function()
    local PARTITIONED <const> = [[create table p (id int, n int) partition by range (id);
      create table p1 (n int primary key, id int); alter table p attach partition p1 for values from (0) to (10);
      create table p2 partition of p for values from (10) to (20); insert into p values (1, 1), (11, 1), (11, 1);]]

    before_each(function()
      server:ask "create table k (id int); insert into k select i / 2 from generate_series(1, 200) i"
    end)

    local function start_copy()
      local handle = assert(source:open(ALL))
      repeat until take(handle) > 0
      assert.same({ table = "public.k", rows = 16 }, source.side.copies(handle)[1])
      return handle
    end

    it("delivers each change once, whether it was committed before or during the copy", function()
      local handle = assert(source:open(ALL))
      server:ask "insert into k values (500); delete from k where id = 1"
      repeat until take(handle) > 0
      server:ask "update k set id = id + 1000 where id % 10 = 0; insert into k values (500)"
      finish(handle)
      run()
      assert_equal "k"
    end)

    it("skips changes that the initial copy already contains, even after a restart", function()
      local handle = assert(source:open(ALL))
      server:ask "insert into k values (500)"
      repeat take(handle) until source.side.copies(handle)[1].table ~= "public.k"
      source:leave()
      run()
      assert_equal "k"
    end)

    it("restarts an interrupted initial copy, even if no position was stored", function()
      start_copy()
      source:leave()
      source.context.positions = {}
      server:ask "delete from k where id < 3"
      run()
      assert_equal "k"
    end)

    it("restarts the initial copy after it has lost its connection", function()
      local handle = start_copy()
      server:ask "select pg_terminate_backend(pid, 10000) from pg_stat_activity where state = 'idle in transaction'"
      assert.is_nil((source:take(handle)))
      finish(handle)
      assert_equal "k"
    end)

    it("fails with EBUSY instead of waiting for a table lock to set the replica identity", function()
      local handle = assert(source:open())
      local reader = assert(sessions.open(handle.parameters, 20))
      finally(function() reader:close() end)
      source:leave()
      assert(reader:execute "begin; select from k")
      assert.equal("EBUSY", select(3, source:open(ALL)))
    end)

    it("reports a partition's changes under its parent, "
      .. "and publishes no partition that lacks a replica identity", function()
      server:ask(PARTITIONED)
      run()
      server:ask "update p set id = id + 1; update p set id = 15 where id = 2; create table p3 partition of p default"
      assert.equal(5, #run()) -- The row that moves to another partition is deleted and inserted.
      server:ask [[insert into p values (99); drop table k; create table p4 partition of p for values from (20) to (30);
        insert into p values (21), (22); update p set n = 2; delete from p where id = 22]]
      run()
      assert_equal "p"
      assert_logged "the new partition public.p4 of public.p received rows"
      server:ask "truncate p; insert into p values (3, 3)"
      run()
      assert_equal "p"
      server:ask "truncate p2"
      assert_stops("the partition public.p2 of public.p was truncated", ALL)
    end)
  end)

  describe("with a published table whose primary key is dropped", function()
    local DROP <const> = "insert into t values (1), (2); alter table t drop constraint t_pkey"
    local CHANGE <const> = "update t set id = 3 where id = 1; delete from t where id = 2"

    it("unpublishes the table and fails at startup, but copies the table once it has a key again", function()
      run {}
      server:ask(DROP)
      assert_stops("there is no primary key in public.t")
      assert_logged "public.t has lost its replica identity"
      server:ask(CHANGE .. "; alter table t add primary key (id)")
      run {}
      server:ask "insert into t values (4)"
      run {}
      assert_equal "t"
    end)

    it("unpublishes the table and stops if the key is dropped while the source runs", function()
      schema_changes.interval_ms, source.context.once = 10, false
      local handle = assert(source:open())
      take(handle)
      server:ask(DROP)
      task.deadline(60, function() repeat until not source:take(handle) end)
      source:leave()
      server:ask(CHANGE)
      source.context.once = true
      run { keyless = "alter", columns = "add" }
      assert_equal "t"
    end)

    it("reports missed changes after the key is restored, if copy = false", function()
      run { copy = false }
      server:ask(DROP)
      assert_stops("there is no primary key in public.t", { copy = false })
      server:ask(CHANGE .. "; alter table t add primary key (id)")
      assert_stops("no longer contains public.t", { copy = false })
    end)
  end)

  it("reports table schemas and sequence values, even if no row changes", function()
    server:ask "create table s (id serial primary key, n int not null, g int generated always as (n + 1) stored)"
    run()
    local handle = assert(source:open(ALL))
    take(handle)
    server:ask "select setval('s_id_seq', 41)"
    local described
    while source:take(handle) do described = source.side.schemas(handle)["public.s"] end
    assert.same({ "id" }, described.key)
    assert.equal("41", described.columns[1].last_value)
    assert.is_true(described.columns[2].not_null)
    assert.equal("(n + 1)", described.columns[3].generated)
  end)

  it("truncates and copies a table again when a resync is requested", function()
    server:ask "insert into t values (1)"
    run { copy = false }
    source.context.resync = { "public.t", "public.other" }
    assert(source:open { copy = false })
    source:leave()
    source.context.resync = nil
    assert.same({ '{"_op":"truncate","_table":"public.t"}', '{"_op":"copy","_table":"public.t","id":1,"name":null}' },
      run { copy = false })
    assert_logged "cannot copy public.other again"
  end)

  it("skips changes from before a table was copied again (resync), even for a destination that lags", function()
    run()
    local behind <const> = json.encode(source.context.positions)
    server:ask "insert into t values (1), (2); delete from t where id = 1"
    source.context.resync = { "public.t" }
    take(assert(source:open(ALL)))
    source:leave()
    source.context.resync = nil
    server:ask "delete from t where id = 2"
    source.context.positions = json.decode(behind)
    assert.same({ '{"_op":"truncate","_table":"public.t"}', '{"_op":"delete","_table":"public.t","id":2}' }, run())
  end)

  it("delivers a delete from a new table whose inserts were streamed before the table was copied", function()
    local options <const> = { tables = false, publication = "everything" }
    server:ask "create publication everything for all tables"
    run(options)
    local handle <const> = assert(source:open(options))
    server:ask "create table u (id int primary key); insert into u values (1), (2)"
    handle.end_lsn = schema_changes.emit_wal_marker(handle.control)
    finish(handle)
    server:ask "delete from u where id = 1"
    assert.equal('{"_op":"delete","_table":"public.u","id":1}', run(options)[1])
  end)

  it("describes its tables for workflow verify, without changing anything on the server", function()
    server:ask "create table k (id int)"
    local options = { tables = { "public.*" }, url = server.url, patience = 20, copy = true }
    local inspection = assert(source.side.inspect(options, source.context))
    finally(function() inspection.session:close() end)
    for _, found in ipairs(inspection.tables) do
      assert.equal(#found.columns, #found.description.columns)
      found.description = nil
    end
    assert.same({
      { name = "public.k", from = "only public.k", columns = { "id" }, keys = {} },
      { name = "public.t", from = "only public.t", columns = { "id", "name" }, keys = { "id" } },
    }, inspection.tables)
    assert.equal("0", server:ask "select count(*) from pg_publication")
    local mark, positions = assert(inspection.mark(inspection.session)), source.context.positions
    assert.is_false(inspection.has_passed(positions, mark))
    assert.is_true(inspection.is_copying(positions, "public.k"))
    run()
    assert.is_true(inspection.has_passed(positions, mark))
    assert.is_false(inspection.is_copying(positions, "public.k"))
  end)
end)
