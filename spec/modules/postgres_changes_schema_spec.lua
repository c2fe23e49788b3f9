-- A differential test of postgres-changes with a destination that `pg_dump --schema-only` has made. The schema has
-- unique values that move, cascades, self-referencing and cyclic foreign keys, and triggers. An application writes and
-- migrates tables while the workflow copies them and is killed. A reader checks that no table is ever seen partial.
--
-- With an even seed, the destination's user is not a superuser. CHANGES_SEEDS=1-100 runs more seeds.

local helper <const> = require "spec.support.helper"
local postgres <const> = require "spec.support.postgres"
local random_tables <const> = require "spec.support.postgres_random_tables"
local task <const> = require "mycorrizal.task"
local workflow <const> = require "spec.support.workflow_once"

local FIRST <const>, LAST <const> = (os.getenv("CHANGES_SEEDS") or "1-2"):match("^(%d+)-(%d+)$")
local KILL_POINTS <const> = { "shadow.created", "shadow.closing", "shadow.closed", "shadow.dropped", "changes.piece" }
local TABLES <const> = { "teams", "people", "seats", "lines", "events", "readings", "audit" }
local DEFINITION <const> = [[return {
  { "postgres-changes", url = %q, tables = "public.*", exclude = "scratch*", keyless = "alter", columns = "add" },
  { "postgres", url = %q, create = true },
}]]

-- The rows with the IDs 1 to 300 are never deleted, so a reader must always find them.
local SCHEMA <const> = [[
create sequence ids start 1000;
create table teams (id int primary key, leader int, name text unique);
create table people (id int primary key, team int references teams on delete cascade on update cascade,
  boss int references people on delete set null on update cascade, photo text, touched timestamptz,
  doubled int generated always as (2 * id) stored);
alter table people alter photo set storage external;
alter table teams add foreign key (leader) references people on delete set null on update cascade;
comment on constraint teams_leader_fkey on teams is 'cyclic';
create table seats (id int generated always as identity primary key, holder int unique, team int references teams);
create table lines (id int references people on delete cascade on update cascade, number int, primary key (id, number));
create table events (id int, seat int references seats on delete cascade);
alter table events replica identity full;
create table readings (id int primary key, team int references teams, value int) partition by hash (id);
create table readings_0 partition of readings for values with (modulus 2, remainder 0);
create table readings_1 partition of readings for values with (modulus 2, remainder 1);
create table audit (id serial primary key, person int);
create function touch() returns trigger language plpgsql as $$ begin
  new.touched = clock_timestamp(); insert into public.audit (person) values (new.id); return new; end $$;
create trigger touch before insert or update of photo on people for each row execute function touch();
create view leaders as select name, leader from teams;
grant select on teams to public;
insert into teams select n, null, 'team ' || n from generate_series(1, 300) n;
insert into people select n, n, null, repeat('x', n % 50 / 49 * 3000) from generate_series(1, 300) n;
update people set boss = 301 - id; update teams set leader = 301 - id;
insert into seats (holder, team) select n, n from generate_series(1, 300) n;
insert into lines select n, 1 from generate_series(1, 300) n;
insert into events select n, n from generate_series(1, 300) n;
insert into readings select n, n, n from generate_series(1, 300) n]]

-- The application's transactions. N is replaced by a random number from 1 to 300.
local CHANGES <const> = {
  "update seats set holder = -holder; update seats set holder = (N - holder) % 300 + 1 where id <= 300",
  "update teams set name = 'x' || name; update teams set name = 'team ' || (id + N) % 300 where id <= 300",
  [[insert into teams values (nextval('ids')); insert into people (id, team, boss, photo)
    values (currval('ids'), currval('ids'), N, repeat('y', 3000)); insert into lines values (currval('ids'), 1);
    update teams set leader = currval('ids') where id in (N, currval('ids'))]],
  "update people set id = nextval('ids') where id = (select min(id) from people where id > 300)",
  "update teams set id = nextval('ids') where id = (select min(id) from teams where id > 300)",
  "delete from teams where id = (select max(id) from teams where id > 300)",
  [[update people set team = N where team > 300; delete from teams where id > 300]],
  "update people set photo = photo || 'z', boss = N where id % 60 = N % 60",
  "insert into seats (team) values (N); insert into events select lastval(), lastval() from generate_series(1, 2)",
  "delete from seats where id > 300",
  "update readings set value = N where id % 10 = N % 10",
}

-- Typical statements of schema migration tools, on a table that at first exists only in the source.
local MIGRATIONS <const> = {
  "create table m as select n as id, N as value from generate_series(1, 300) n; alter table m replica identity full",
  "alter table m add primary key (id)",
  [[create table scratch_m (id int primary key, value int, extra int default N);
    insert into scratch_m select id, value + 1 from m; drop table m; alter table scratch_m rename to m]],
  "alter table m alter value type bigint using value + N; create index on m (value)",
  [[create table scratch_new (like m including all); insert into scratch_new select * from m;
    alter table m rename to scratch_old; alter table scratch_new rename to m; drop table scratch_old]],
}

local function checksums_sql(names)
  local sql <const> = {}
  for i, name in ipairs(names) do
    sql[i] = ("select '%s', count(*), sum(hashtextextended(to_jsonb(t)::text, 0)) from %s t;"):format(name, name)
  end
  return table.concat(sql)
end

-- Polls the tables, and fails as soon as a table lacks one of the rows 1 to 300. Ends when reader.stop has a row.
local READER <const> = [[do $$ declare name text; found int; begin
  while not exists (select from reader.stop) loop
    foreach name in array '{%s}'::text[] loop
      execute format('select count(*) from %%I where id <= 300', name) into found;
      assert found >= 300, format('table %%s has %%s rows', name, found);
      commit;
    end loop;
    perform pg_sleep(0.005);
  end loop; end $$]]

describe("postgres-changes, with a destination that already has the source's schema,", function()
  local server

  if postgres.why_not() then return pending(postgres.why_not()) end
  setup(function() server = postgres.start_logical() end)
  teardown(function() server:stop() end)

  describe("run as a non-superuser there,", function()
    local from, to, user, folder

    local function run(...)
      helper.write(folder .. "/flow.lua", ([[return { { "postgres-changes", url = %q, tables = "public.*" },
        { "postgres", url = %q } }]]):format(from.url, user.url))
      return helper.run { "workflow", "run", folder .. "/flow.lua", "--once", "--patience", "1ms", ... }
    end

    before_each(function()
      from, to, folder = server:database "small_from", server:database "small_to", helper.new_folder()
      user = to:as_owner()
      from:ask [[create table a (id int primary key); create table b (id int primary key, a int);
        insert into a values (1), (2); insert into b values (1, 1)]]
    end)
    after_each(function()
      server:drop_slots()
      server:ask "drop database small_from with (force); drop database small_to with (force)"
      helper.remove(folder)
    end)

    local CONSTRAINED <const> = [[create table a (id int primary key);
      create table b (id int primary key, a int references a on delete cascade);]]

    it("fails while the copied rows violate a foreign key, and succeeds once they satisfy it", function()
      user:ask(CONSTRAINED)
      from:ask "insert into b values (2, 7)"
      assert.matches("cannot restore the constraint b_a_fkey of table public.b", run().err, 1, true)
      user:ask "insert into a values (7)"
      assert.equal(0, run().status)
      assert.equal("t", to:ask "select convalidated from pg_constraint where conname = 'b_a_fkey'")
    end)

    it("copies without a staging table if it cannot drop a foreign key, and fails if deletes would cascade", function()
      to:ask(CONSTRAINED .. "grant all on a, b to owner")
      from:ask "alter table b add foreign key (a) references a"
      assert.equal(0, run().status)
      assert.equal(0, helper.run({ "workflow", "resync", folder .. "/flow.lua", "a" }).status)
      assert.matches("copying table public.a again would change other tables", run().err, 1, true)
      assert.matches("table public.a is copied in place", run("--from", "start", "--yes").err, 1, true)
      assert.equal("2|1", to:ask "select (select count(*) from a), count(*) from b")
    end)

    it("copies directly into the table if it may not create a staging table", function()
      to:ask "create table a (id int primary key); create table b (id int primary key, a int unique)"
      to:ask "grant all on a, b to owner"
      assert.equal(0, run().status)
      to:ask "alter schema public owner to mycorrizal; revoke create on schema public from public, owner"
      from:ask "delete from a where id = 2"
      assert.matches("cannot create its shadow table", run("--from", "start", "--yes").err, 1, true)
      assert.equal("1|1", to:ask "select (select count(*) from a), count(*) from b")
    end)

    it("copies directly into a table that several sources write to, without a staging table", function()
      local other <const> = server:database "small_other"
      finally(function() other:drop_slots() end)
      other:ask "create table a (id int primary key); insert into a values (3)"
      user:ask "create table a (id int primary key)"
      workflow.succeed(folder, ([[{ "postgres-changes", name = "x", url = %q, tables = { "a" }, slot = "x" },
        { "postgres-changes", name = "y", url = %q, tables = { "a" }, slot = "y" },
        { "postgres", url = %q, after = { "x", "y" } }]]):format(from.url, other.url, user.url))
      local ran <const> = helper.run { "workflow", "run", folder .. "/flow.lua", "--once", "--from", "start", "--yes" }
      assert.matches("table public.a is copied in place", ran.err, 1, true)
    end)
  end)

  for seed = tonumber(FIRST), tonumber(LAST) do
    it(("copies tables during writes, and readers never see a partial table (seed %d)"):format(seed), function()
      local from, to = server:database("from" .. seed), server:database("to" .. seed)
      if seed % 2 == 0 then to = to:as_owner() end
      local random <const>, folder <const>, history <const> = random_tables.new(seed, false), helper.new_folder(), {}
      local file <const>, process = helper.write(folder .. "/copy.lua", DEFINITION:format(from.url, to.url)), nil
      finally(function()
        if process then process:kill("sigkill") end
        server:drop_slots()
        server:ask(("drop database from%d with (force); drop database to%d with (force)"):format(seed, seed))
        helper.remove(folder)
      end)

      local function transaction(sql)
        return ("begin; %s; commit;"):format(sql:gsub("%f[%w]N%f[%W]", random:random(300)))
      end

      local function change(count)
        local sql <const> = {}
        for i = 1, count do sql[i] = transaction(random:pick(CHANGES)) end
        from:ask(table.concat(sql, "select pg_sleep(0.01);"))
      end

      local function run(kill_point, ...)
        process = helper.spawn {
          "env", "MYCO_DIE_AT=" .. (kill_point or "nowhere:1"), helper.build .. "/bin/mycorrizal", "workflow", "run",
          file, "--once", "--patience", "5s", ...,
        }
        if kill_point then change(30) end
        local status <const> = task.deadline(120, function() return process:wait_end() end)
        table.insert(history, ("-- exit status %s\n%s"):format(status, process.err))
        process = not status and process or nil
        assert(status == 0 or status == 137 and kill_point, table.concat(history, "\n"))
      end

      local function run_with_kill(...) run(("%s:%d"):format(random:pick(KILL_POINTS), random:random(3)), ...) end

      local function assert_equal(names)
        run "nowhere:1"
        run()
        assert.equal(from:ask(checksums_sql(names)), to:ask(checksums_sql(names)), table.concat(history, "\n"))
        assert.equal("", to:ask "select relname from pg_class where relname like 'mycorrizal_shadow%'")
      end

      local function start_reader(names)
        return helper.spawn { server.bin .. "/psql", "-Xc", READER:format(table.concat(names, ",")), to.url }
      end

      from:ask(SCHEMA)
      to:ask(from:dump_schema() .. "create schema reader; create table reader.stop ()")
      local schema <const> = to:dump_schema()
      run_with_kill()
      assert_equal(TABLES)

      local readers <const> = { start_reader(TABLES) }
      for _ = 1, 2 do
        assert.equal(0, helper.run({ "workflow", "resync", file, random:pick(TABLES) }).status)
        run_with_kill()
      end
      assert_equal(TABLES)
      server:drop_slots()
      change(10)
      run_with_kill("--from", "start", "--yes")
      assert_equal(TABLES)
      assert.equal(schema, (to:dump_schema():gsub("%-%-\n%-%- Name: mycorrizal_positions.-;\n\n\n", "")))

      from:ask [[create table if not exists teams (); create index on seats (team); vacuum full people;
        alter table lines alter number set default 1; comment on table audit is ''; delete from events where false]]
      run()
      assert.not_matches("copied", history[#history])

      for i, migration in ipairs(MIGRATIONS) do
        from:ask(transaction(migration))
        run()
        if i == 1 then readers[2] = start_reader { "m" } end
      end
      assert_equal { "m", table.unpack(TABLES) }
      to:ask "insert into reader.stop default values"
      for _, reader in ipairs(readers) do assert.equal(0, reader:wait_end(), reader.err) end
    end)
  end
end)
