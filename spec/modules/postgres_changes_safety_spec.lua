-- The postgres-changes source must never make the application's statements fail, and must report any missed changes.

package.path = package.path:find("./modules/?.lua", 1, true) and package.path
  or "./modules/?.lua;./modules/?/init.lua;" .. package.path

local postgres <const> = require "spec.support.postgres"
local sources <const> = require "spec.support.postgres_changes"

describe("postgres-changes", function()
  local server, source

  if postgres.why_not() then return pending(postgres.why_not()) end
  setup(function() server = postgres.start_logical() end)
  teardown(function() server:stop() end)
  before_each(function() source = sources.new(server) end)
  after_each(function() source:close() end)

  local function assert_stops(text, options)
    local lines, message = source:run(options)
    assert.is_nil(lines)
    assert.matches(text, message, 1, true)
    return message
  end

  describe("before it adds a table to its publication", function()
    local PARTITIONED <const> = [[create table u (id int not null, v int not null) partition by range (id);
      create table u1 partition of u default;]]

    for name, case in pairs {
      ["an inheritance child without a key"] = {
        "create table u (id int primary key, v int); create table c () inherits (u); create table d () inherits (c)",
        "alter table public.c replica identity full; alter table public.d replica identity full;",
      },
      ["a deferrable key"] = { "create table u (id int primary key deferrable, v int)", "public.u is deferrable" },
      ["a partition without a replica identity"] = {
        PARTITIONED .. "alter table u replica identity full", "alter table public.u1 replica identity full;",
      },
      ["a partition with REPLICA IDENTITY NOTHING"] = {
        PARTITIONED .. "alter table u add primary key (id); alter table u1 replica identity nothing",
        "alter table public.u1 replica identity full;",
      },
      ["a partition whose replica identity lacks a key column"] = {
        PARTITIONED .. [[alter table u add primary key (id); create unique index i on u1 (v);
          alter table u1 replica identity using index i]], "public.u1 lacks the key column id",
      },
      ["an unlogged partition"] = {
        PARTITIONED .. "alter table u add primary key (id); alter table u1 set unlogged", "public.u1 set logged",
      },
      ["a generated primary key"] = {
        "create table u (id int, v int, k int generated always as (id * 2) stored primary key)", "no primary key",
      },
    } do
      it("rejects " .. name, function()
        server:ask(case[1])
        assert_stops(case[2], { tables = { "u" }, copy = false })
        assert.equal("0", server:ask "select count(*) from pg_publication")
        server:ask "insert into u values (1, 1); update u set v = 2; delete from u"
      end)
    end

    it("rejects REPLICA IDENTITY FULL with a generated column on PostgreSQL 18 or later", function()
      server:ask "alter table t replica identity full, add g int generated always as (id * 2) stored"
      local is_affected = tonumber(server:ask "show server_version_num") >= 180000
      assert.equal(is_affected, source:run() == nil)
      server:ask "insert into t values (1); update t set name = 'a'; delete from t"
    end)

    it("rejects a table list that names both a partition and its parent table", function()
      server:ask(PARTITIONED .. "alter table u add primary key (id)")
      assert_stops("public.u1 is a partition of public.u", { tables = { "u", "u1" } })
    end)

    it("rejects an inheritance child that is created later and has no primary key", function()
      assert.same({}, source:run())
      server:ask "create table c () inherits (t); insert into c values (1)"
      assert_stops "there is no primary key in public.c"
      server:ask "update t set name = 'a'"
    end)
  end)

  it("reads the rows of an inheritance child once, under the child's name", function()
    server:ask "create table c (primary key (id)) inherits (t); insert into t values (1); insert into c values (2)"
    assert.same({
      '{"_op":"copy","_table":"public.t","id":1,"name":null}', '{"_op":"copy","_table":"public.c","id":2,"name":null}',
    }, source:run())
    server:ask "delete from t where id = 2"
    assert.same({ '{"_op":"delete","_table":"public.c","id":2}' }, source:run { tables = { "t", "c" } })
  end)

  it("finishes the initial copy during inserts, "
    .. "and delivers a row whose key is raised above the copy's last key", function()
    server:ask [[create table u (id int primary key); insert into u values (1);
      alter table t alter name set storage external; insert into t select generate_series(1, 100);
      update t set name = repeat('x', 9000) where id = 99; insert into t values (1000000)]]
    local handle, lines, last = assert(source:open { tables = { "t", "u" } }), {}, 2000000
    local function take() table.insert(lines, assert(source:take(handle)):json()) end
    repeat take() until source.context.positions["copy public.t"]
    server:ask "update t set id = 1500000 where id = 99; delete from t where id = 1000000"
    for round = 1, 40 do
      if source.context.positions["copy public.u"] then break end
      last = last + 1
      server:ask(("insert into t values (%d), (%d)"):format(100 + round, last))
      take()
    end
    assert.is_table(source.context.positions["copy public.u"])
    local all <const> = table.concat(lines) .. table.concat(assert(source:read(handle)))
    assert.truthy(all:find('"id":1500000,"name":"' .. ("x"):rep(9000), 1, true))
    for id = 1, 100 do assert.truthy(id == 99 or all:find(('"id":%d,'):format(id), 1, true), id) end
  end)

  it("reads a table whose name contains a dot", function()
    server:ask 'create table "a.b" (id int primary key); insert into "a.b" values (1)'
    assert.same({ '{"_op":"copy","_table":"public.a.b","id":1}' }, source:run { tables = { "a.b" } })
  end)

  it("refuses to copy a table whose rows row-level security would hide", function()
    server:ask [[create role tenant login password 'x' replication; grant usage on schema public to tenant;
      grant select (id, name) on t to tenant; insert into t values (1, 'a'), (2, 'b');
      alter table t enable row level security; create policy own on t using (name = 'a');
      create publication p for table t]]
    local options = { url = server.url:gsub("mycorrizal@", "tenant:x@"), publication = "p", tables = false }
    assert.matches("bypassrls", assert_stops("row-level security", options))
    server:ask "alter role tenant bypassrls"
    assert.equal(2, #source:run(options))
  end)

  it("starts a new copy with a truncate after its replication slot is lost, "
    .. "even if that copy is interrupted", function()
    server:ask "insert into t values (1, 'a'), (2, 'b')"
    source.context.start = "start"
    assert.equal(2, #source:run())
    server:drop_slots()
    server:ask "delete from t where id = 1"
    source.context.positions = {}
    assert(source:open())
    source:leave()
    source.context.start = nil
    assert.equal('{"_op":"truncate","_table":"public.t"}\n', source:take(source:open()):json())
    source:leave()
    assert.same({ '{"_op":"copy","_table":"public.t","id":2,"name":"b"}' }, source:run())
  end)

  it("resumes from the state that version 0.1.0 stored", function()
    server:ask "insert into t select i, 'a' from generate_series(1, 3) i"
    assert.equal(3, #source:run())
    local place = source.context.place
    source.context.place = {
      slot = place.slot, publication = place.publication, begin = place.begin, tables = { "public.t" }, round = 2,
      known = { ["public.t"] = { id = "integer", name = "text" } }, copy = { ["public.t"] = 1 },
    }
    source.context.positions["copy public.t"] = { offset = 2, key = { "2" } }
    server:ask "delete from t where id = 1"
    assert.same({
      '{"_op":"delete","_table":"public.t","id":1}', '{"_op":"copy","_table":"public.t","id":3,"name":"a"}',
    }, source:run())
  end)

  describe("after the server is restored from a backup", function()
    local function back_up()
      assert(os.execute(("scripts/postgres-server stop %s && cp -a %s/data %s/backup"):format(
        server.folder, server.folder, server.folder)))
      server:start()
    end

    local function restore(is_standby)
      server:kill()
      assert(os.execute(("cd %s && rm -r data && mv backup data"):format(server.folder)))
      if is_standby then assert(io.open(server.folder .. "/data/standby.signal", "w")):close() end
      server:start()
      if is_standby then assert.equal("t", server:ask "select pg_promote()") end
    end

    it("continues on a new timeline, unless that timeline lacks changes that were already delivered", function()
      assert.same({}, source:run())
      server:ask "insert into t values (1, 'a')"
      back_up()
      restore(true)
      server:ask "insert into t values (2, 'b'); create table u (id int primary key)"
      assert.equal(2, #source:run())
      back_up()
      local before = source.context.positions.changes
      server:ask "insert into t values (3, 'lost'); insert into u values (1)"
      assert.equal(2, #source:run { tables = { "t", "u" } })
      restore(true)
      server:ask "insert into t select i, 'new' from generate_series(10, 1000) i"
      assert.matches("--from start", assert_stops "but the server switched to timeline 3 at", 1, true)
      -- Now only the initial copy of u has rows from after the timeline switch.
      source.context.positions.changes = before
      assert_stops "but the server switched to timeline 3 at"
    end)

    it("stops if the server's WAL ends before the stored position", function()
      assert.same({}, source:run())
      back_up()
      server:ask "insert into t select i, repeat('x', 100) from generate_series(1, 2000) i"
      assert.equal(2000, #source:run())
      restore(false)
      assert_stops "as after a restore from a backup"
    end)
  end)
end)
