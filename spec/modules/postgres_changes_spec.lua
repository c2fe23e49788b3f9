-- Tests the postgres-changes source against a real server: the record for each kind of change, and the errors when the
-- server no longer has all changes.

package.path = package.path:find("./modules/?.lua", 1, true) and package.path
  or "./modules/?.lua;./modules/?/init.lua;" .. package.path

local helper <const> = require "spec.support.helper"
local postgres <const> = require "spec.support.postgres"
local sources <const> = require "spec.support.postgres_changes"
local task <const> = require "mycorrizal.task"

describe("postgres-changes", function()
  local server, source, side, context, log

  if postgres.why_not() then return pending(postgres.why_not()) end
  setup(function() server = postgres.start_logical() end)
  teardown(function() server:stop() end)

  before_each(function()
    source = sources.new(server)
    side, context, log = source.side, source.context, source.log
  end)
  after_each(function() source:close() end)

  local function open(options) return source:open(options) end
  local function read(handle) return source:read(handle) end
  local function run(options) return source:run(options) end

  it("emits copy, insert, update, delete and truncate records with the table's key", function()
    server:ask [[insert into t values (1, 'a'), (2, 'b')]]
    assert.same({
      '{"_op":"copy","_table":"public.t","id":1,"name":"a"}', '{"_op":"copy","_table":"public.t","id":2,"name":"b"}',
    }, run())
    server:ask [[insert into t values (3, null); update t set name = 'c' where id = 3; update t set id = 4 where id = 3;
      delete from t where id = 1; truncate t]]
    assert.same({
      '{"_op":"insert","_table":"public.t","id":3,"name":null}',
      '{"_op":"update","_table":"public.t","id":3,"name":"c"}',
      '{"_op":"update","_table":"public.t","id":4,"name":"c","_old":{"id":3}}',
      '{"_op":"delete","_table":"public.t","id":1}', '{"_op":"truncate","_table":"public.t",}',
    }, run())
    server:ask "create table other (id int); insert into other select i from generate_series(1, 1000) i"
    local written = server:ask "select pg_current_wal_lsn()"
    assert.same({}, run())
    helper.wait_until("the slot to advance", 20, function()
      return server:ask(("select confirmed_flush_lsn >= '%s' from pg_replication_slots"):format(written)) == "t"
    end)
  end)

  it("lists an unchanged TOAST value in _unchanged, but includes it with REPLICA IDENTITY FULL", function()
    server:ask [[create table u (id int primary key, n int, big text);
      alter table u alter big set storage external; insert into u values (1, 1, repeat('x', 3000))]]
    assert.equal(1, #run { tables = { "u" } })
    server:ask "update u set n = 2; update u set id = 5"
    assert.same({
      '{"_op":"update","_table":"public.u","id":1,"n":2,"_unchanged":["big"]}',
      '{"_op":"update","_table":"public.u","id":5,"n":2,"_old":{"id":1},"_unchanged":["big"]}',
    }, run { tables = { "u" } })
    server:ask "alter table u replica identity full; update u set n = 3; delete from u"
    local lines = run { tables = { "u" } }
    assert.equal(('{"_op":"update","_table":"public.u","id":5,"n":3,"big":"%s"}'):format(("x"):rep(3000)), lines[1])
    assert.equal(('{"_op":"delete","_table":"public.u","id":5,"n":3,"big":"%s"}'):format(("x"):rep(3000)), lines[2])
  end)

  it("reads an existing publication, and reports a partitioned table as one table", function()
    server:ask [[create table parts (id int, day date, secret text, n int, primary key (id, day))
        partition by range (day);
      create table parts_1 partition of parts for values from ('2026-01-01') to ('2026-02-01');
      create table parts_2 partition of parts for values from ('2026-02-01') to ('2026-03-01');
      create publication told for table parts (id, day, n) where (id < 10) with (publish_via_partition_root = true);
      insert into parts values (1, '2026-01-05', 'x', 1), (2, '2026-02-05', 'x', 1), (20, '2026-02-05', 'x', 1)]]
    local options = { tables = false, publication = "told" }
    assert.same({
      '{"_op":"copy","_table":"public.parts","id":1,"day":"2026-01-05","n":1}',
      '{"_op":"copy","_table":"public.parts","id":2,"day":"2026-02-05","n":1}',
    }, run(options))
    server:ask "update parts set n = 2; update parts set day = '2026-02-07' where id = 1"
    assert.same({
      '{"_op":"update","_table":"public.parts","id":1,"day":"2026-01-05","n":2}',
      '{"_op":"update","_table":"public.parts","id":2,"day":"2026-02-05","n":2}',
      '{"_op":"delete","_table":"public.parts","id":1,"day":"2026-01-05"}',
      '{"_op":"insert","_table":"public.parts","id":1,"day":"2026-02-07","n":2}',
    }, run(options))
  end)

  it("encodes each column type identically in the initial copy and in changes", function()
    server:ask [[create domain cents as int; create type mood as enum ('sad', 'ok');
      create table u (id int primary key, b boolean, i2 int2, i8 int8, n numeric(5,2), nan numeric, f4 real, f8 float8,
      inf float8, raw bytea, day date, bc date, clock time, at timestamptz, local timestamp, ever timestamptz,
      span interval, uuid uuid, j json, js jsonb, jn jsonb, ints int[], texts text[], c cents, m mood,
      ms mood[], bools bool[])]]
    server:ask [==[insert into u values (1, true, 32767, 9223372036854775807, 1.10, 'NaN', 0.1, 1e20, 'infinity',
      '\x00ff', '2026-12-24', '0044-03-15 BC', '18:30:00.5', '2026-12-24 18:30:00.123456+01', '2026-12-24 18:30',
      'infinity', '1 day 02:00', 'a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11', E'{"a":\n [1]}', '"x"', 'null',
      '{{1,NULL},{2,3}}', '{"a \"b\"\\","",x,NULL,"NULL"}', 5, 'ok', '{sad}', '{t,f}')]==]
    local wanted = [["id":1,"b":true,"i2":32767,"i8":9223372036854775807,"n":1.10,"nan":"NaN","f4":0.1,"f8":1e+20,]]
      .. [["inf":"Infinity","raw":"AP8=","day":"2026-12-24","bc":"0044-03-15 BC","clock":"18:30:00.5",]]
      .. [["at":"2026-12-24T17:30:00.123456Z","local":"2026-12-24T18:30:00","ever":"infinity",]]
      .. [["span":"1 day 02:00:00",]]
      .. [["uuid":"a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11","j":{"a":  [1]},"js":"x","jn":null,]]
      .. [==["ints":[[1,null],[2,3]],]==]
      .. [["texts":["a \"b\"\\","","x",null,"NULL"],"c":5,"m":"ok","ms":["sad"],"bools":[true,false]}]]
    assert.same({ '{"_op":"copy","_table":"public.u",' .. wanted }, run { tables = { "u" } })
    server:ask "update u set id = 1"
    assert.same({ '{"_op":"update","_table":"public.u",' .. wanted }, run { tables = { "u" } })
  end)

  it("stops at a new column by default, and ignores or adds it as the columns option specifies", function()
    assert.same({}, run())
    server:ask [[insert into t values (1, 'a'); alter table t add note text; insert into t values (2, 'b', 'c')]]
    local handle = open()
    local _, message, code = read(handle)
    assert.matches("public.t has a new column note (text): set columns", message, 1, true)
    assert.equal("EINVAL", code)
    assert.same({ '{"_op":"insert","_table":"public.t","id":2,"name":"b"}' }, run { columns = "ignore" })
    server:ask [[insert into t values (3, 'd', 'e')]]
    assert.same({
      '{"_op":"insert","_table":"public.t","id":3,"name":"d","note":"e"}',
      '{"_op":"copy","_table":"public.t","id":1,"name":"a","note":null}',
      '{"_op":"copy","_table":"public.t","id":2,"name":"b","note":"c"}',
      '{"_op":"copy","_table":"public.t","id":3,"name":"d","note":"e"}',
    }, run { columns = "add" })
    server:ask [[alter table t drop note; insert into t values (4, 'f')]]
    assert.same({ '{"_op":"insert","_table":"public.t","id":4,"name":"f"}' }, run())
    server:ask [[alter table t alter name type int using 0; insert into t values (5, 6)]]
    assert.matches("public.t.name now has type integer instead of text", select(2, run()), 1, true)
  end)

  local function refused(pattern, ...)
    local lines, message, code = run(...)
    assert.is_nil(lines)
    assert.matches(pattern, message, 1, true)
    assert.equal("ENOTSUP", code)
    assert.matches("--from start to copy the tables again, or --from now to continue without", message, 1, true)
  end

  it("stops after the workflow's data directory is lost, and copies the table again with --from start", function()
    server:ask "insert into t values (1, 'a'), (2, 'b')"
    assert.equal(2, #run { slot = "named" })
    context.place = nil
    server:ask "delete from t where id = 2"
    refused("the workflow's data directory was lost", { slot = "named" })
    context.positions, context.start = {}, "start"
    assert.same({ '{"_op":"truncate","_table":"public.t"}', '{"_op":"copy","_table":"public.t","id":1,"name":"a"}' },
      run { slot = "named" })
  end)

  it("begins a --from start copy with a truncate only if the publication of an earlier run still exists", function()
    server:ask "insert into t values (1, 'a')"
    context.start = "start"
    assert.same({ '{"_op":"copy","_table":"public.t","id":1,"name":"a"}' }, run())
    server:drop_slots()
    context.place, context.positions, context.start, context.home = nil, {}, "start", "another"
    assert.equal('{"_op":"truncate","_table":"public.t"}', run()[1])
  end)

  it("resumes after the workflow's data directory is lost, but only if it has never copied a table", function()
    local options <const> = { slot = "named", copy = false }
    assert.same({}, run(options))
    for id = 1, 2 do
      server:ask(("insert into t values (%d, 'a')"):format(id))
      assert.same({ ('{"_op":"insert","_table":"public.t","id":%d,"name":"a"}'):format(id) }, run(options))
      context.place = nil
    end
    context.resync = { "public.t" }
    assert.equal(3, #run(options))
    context.place = nil
    refused("the workflow's data directory was lost", options)
  end)

  it("stops if it has missed changes, and continues with --from now or --from start", function()
    server:ask [[insert into t values (1, 'a')]]
    assert.equal(1, #run())
    local slot = server:ask "select slot_name from pg_replication_slots"
    assert.matches("^mycorrizal_shop_orders_%x+$", slot)
    server:drop_slots()
    refused(("the replication slot %s no longer exists, so the changes since 0/"):format(slot))
    server:ask [[insert into t values (2, 'b')]]
    context.positions, context.start = {}, "now"
    assert.same({}, run())
    context.start = nil
    server:ask("insert into t values (3, 'c')")
    server:ask(("select pg_replication_slot_advance('%s', pg_current_wal_lsn())"):format(slot))
    refused(("the replication slot %s no longer has the changes from 0/"):format(slot))
    refused("a destination was added or has lost its positions, or another consumer read from the slot")
    context.positions, context.start = {}, "start"
    assert.equal(4, #run()) -- One truncate record and three copied rows.
    context.positions.changes.system = "4711"
    context.start = nil
    refused "the server is not the database that the workflow read before"
    context.positions, context.start = {}, "now"
    assert.same({}, run())
    context.start = nil
    server:ask [[drop table t; create table t (id int primary key); insert into t values (1)]]
    refused "no longer contains public.t, possibly because the table was recreated"
  end)

  it("skips a table that is removed from its list, and copies the table when it is added again", function()
    server:ask "create table u (id int primary key); insert into u values (1); insert into t values (1, 'a')"
    assert.equal(2, #run { tables = { "t", "u" } })
    server:ask "insert into u values (2); insert into t values (2, 'b')"
    assert.equal(2, #run { tables = { "t", "u" } })
    server:ask "truncate u; insert into u values (1), (2)"
    assert.same({}, run())
    server:ask "insert into u values (3); insert into t values (3, 'c')"
    assert.same({ '{"_op":"insert","_table":"public.t","id":3,"name":"c"}' }, run())
    assert.same({
      '{"_op":"truncate","_table":"public.u"}',
      '{"_op":"copy","_table":"public.u","id":1}', '{"_op":"copy","_table":"public.u","id":2}',
      '{"_op":"copy","_table":"public.u","id":3}',
    }, run { tables = { "t", "u" } })
    server:ask "drop table u; insert into t values (4, 'd')"
    assert.same({ '{"_op":"insert","_table":"public.t","id":4,"name":"d"}' }, run())
  end)

  it("stops with an error if the server has discarded WAL that it still needs", function()
    assert.same({}, run())
    finally(function() server:ask "alter system reset max_slot_wal_keep_size; select pg_reload_conf()" end)
    server:ask "alter system set max_slot_wal_keep_size = '1MB'"
    server:ask "select pg_reload_conf()"
    for i = 1, 4 do server:ask(("insert into t values (%d); select pg_switch_wal()"):format(i)) end
    server:ask "checkpoint"
    refused "the server discarded the changes since 0/"
  end)

  it("recreates its replication slot after a crash "
    .. "between creating the slot and saving its WAL position", function()
    local remember = context.remember
    context.remember = function(place)
      if place.begin then error("killed", 0) end -- Crash after the slot is created, but before its position is stored.
      return remember(place)
    end
    assert.is_false(pcall(open))
    server:ask [[insert into t values (1, 'a')]]
    context.remember = remember
    assert.same({ '{"_op":"copy","_table":"public.t","id":1,"name":"a"}' }, run())
    assert.equal("1", server:ask "select count(*) from pg_replication_slots")
  end)

  it("fails with a clear error for a missing privilege, a view, an unknown table or a table without a key", function()
    server:ask [[create table plain (id int); create view v as select 1; drop role if exists reader;
      create role reader login password 'x' replication; grant usage on schema public to reader;
      grant select on t to reader]]
    local _, message = open { tables = { "plain" } }
    assert.matches("there is no primary key in public.plain", message, 1, true)
    assert.matches("alter table public.plain replica identity full;", message, 1, true)
    _, message = open { tables = { "v" } }
    assert.matches("public.v is not a table", message, 1, true)
    _, message = open { tables = { "tt" } }
    assert.matches("there is no table 'tt': did you mean 't'?", message, 1, true)
    _, message = open { url = server.url:gsub("mycorrizal@", "reader:x@") }
    assert.matches("ask a privileged user to run: grant create on database mycorrizal to reader$", message)
    server:ask "grant create on database mycorrizal to reader"
    _, message = open { url = server.url:gsub("mycorrizal@", "reader:x@") }
    server:ask "revoke create on database mycorrizal from reader"
    assert.matches("ask a privileged user to run: create publication", message, 1, true)
    server:ask "create publication ready for table t"
    assert.same({}, run { url = server.url:gsub("mycorrizal@", "reader:x@"), publication = "ready", tables = false })
  end)

  it("keeps its replication session open under backpressure for longer than wal_sender_timeout", function()
    server:ask "alter system set wal_sender_timeout = '3s'; select pg_reload_conf()"
    context.once = false
    local handle = open { copy = false }
    server:ask "insert into t select i, repeat('x', 100) from generate_series(1, 100000) i"
    local batch, part, to
    repeat batch, part, to = side.read(handle) until batch:count() > 0 -- An empty batch carries only the table schemas.
    local pid = server:ask "select active_pid from pg_replication_slots"
    task.sleep(5) -- Read nothing for a while, as if the destination were unreachable.
    assert.equal(pid, server:ask "select active_pid from pg_replication_slots")
    local count = batch:count()
    while count < 100000 do
      batch, part, to = side.read(handle)
      count = count + batch:count()
    end
    side.settled(handle, part, to)
    assert.equal(100000, count)
    server:ask "alter system reset wal_sender_timeout; select pg_reload_conf()"
  end)

  it("shows the current rows in a dry run, and creates no slot or publication", function()
    server:ask [[insert into t values (1, 'a')]]
    context.dry = true
    local batch = side.read(open())
    assert.equal('{"_op":"copy","_table":"public.t","id":1,"name":"a"}\n', batch:json())
    assert.equal("0|0", server:ask "select (select count(*) from pg_replication_slots), count(*) from pg_publication")
  end)

  it("warns if its slot retains more WAL than wal_max, and drops the slot with wal_full = drop", function()
    local watching = require "connectors.postgres-changes.wal_retention"
    local every = watching.check_interval
    watching.check_interval = "50ms"
    finally(function() watching.check_interval = every end)
    context.once = false
    local handle = open { copy = false, wal_max = 1 << 20 }
    server:ask "insert into t select i, repeat('x', 100) from generate_series(1, 20000) i"
    local function said(pattern)
      return function() return table.concat(log, "\n"):find(pattern, 1, true) end
    end
    helper.wait_until("alarm", 10, said "exceeds wal_max (1.0MB)")
    finally(function()
      watching.check_interval = every
      server:ask "alter system reset max_slot_wal_keep_size; select pg_reload_conf()"
    end)
    server:ask "alter system set max_slot_wal_keep_size = '64MB'"
    server:ask "select pg_reload_conf()"
    for i = 1, 4 do server:ask(("insert into t values (%d); select pg_switch_wal()"):format(-i)) end
    helper.wait_until("loss that is near", 10, said "will discard them after another")
    side.close(handle)
    handle = open { copy = false, wal_max = 1 << 20, wal_full = "drop" }
    helper.wait_until("dropped", 10, said "was dropped because it made the server retain")
    local _, message, code = side.read(handle)
    assert.same({ "ENOTSUP", true },
      { code, message:find("no longer exists (dropped because it made the server retain", 1, true) ~= nil })
    assert.equal("0", server:ask "select count(*) from pg_replication_slots")
  end)
end)
