-- Tests `mycorrizal workflow finish`, which adds the source's indexes, constraints and defaults to the destination at
-- the end of a migration, and the options `casts` and `nul`, on real PostgreSQL, MySQL and SQLite databases.

require "spec.support.connector" -- Makes the modules of connectors available to require().
local finish <const> = require "spec.support.finish"
local helper <const> = require "spec.support.helper"
local mysql <const> = require "spec.support.mysql"
local postgres <const> = require "spec.support.postgres"

local POSTGRES_SCHEMA <const> = [[
create sequence shared start 500 increment 5; create sequence tickets as integer increment -1 maxvalue 9 start 9;
create table users (id int generated always as identity (start 10) constraint users_key primary key,
  email text not null, name varchar(50) default 'it''s', code varchar(20) collate "C", is_active boolean default true,
  age int constraint adult check (age >= 18 and age <> -1), seen timestamptz default now(), doc jsonb default '{}',
  unique (name, age));
create unique index users_email on users (lower(email));
create unique index users_code on users (code) where is_active;
create index users_seen on users (seen desc, id) include (age);
create index users_doc on users using gin (doc);
create table orders (id bigserial primary key, user_id int not null references users on delete cascade,
  state varchar(9) not null default 'new' check (state in ('new', 'paid')), total numeric(8,2) default 0, n text);
create index on orders (user_id);
create table a (id bigint primary key default nextval('shared'));
create table b (id bigint primary key default nextval('shared'));
insert into users (email, name, code, age) values ('a@x', 'A', 'c1', 20), ('b@x', 'B', 'c2', 30);
insert into orders (user_id, n) values (10, '1'), (11, '2'), (11, '3'); delete from orders where id = 3;
insert into a default values; insert into b default values; select nextval('tickets')]]
local POSTGRES_EXTRAS <const> = [[create view adults as select id from users;
create function touch() returns trigger language plpgsql as 'begin return new; end';
create trigger touch before update on a for each row execute function touch()]]
local POSTGRES_MIGRATION <const> = [[alter table users alter name type varchar(10);
  alter table orders alter n type int using n::int; update orders set total = 1; update users set age = age + 1]]
local FROM_POSTGRES <const> = [[{ "postgres-changes", url = %q, tables = "public.*", columns = "add" }, ]]

local LONG_NAME <const> = ("n"):rep(64)
local MYSQL_SCHEMA <const> = ([[
create table users (id int auto_increment primary key, email varchar(100) not null, bio text,
  code char(4) default 'a\\b', kind enum('x', 'y') not null default 'x', is_active tinyint(1) not null default 1,
  age int unsigned comment 'in years',
  seen timestamp(3) not null default current_timestamp(3) on update current_timestamp(3), doc json,
  unique key name (email), unique key bio (bio(5)), key %s (age desc, email(10)), fulltext key words (bio),
  constraint adult check (age between 18 and 150 or is_active = 0));
create table orders (id bigint auto_increment primary key, user_id int not null, total decimal(8,2) default 0.5, n text,
  key name (total), constraint owner foreign key (user_id) references users (id) on delete cascade);
insert into users (email, bio, age) values ('a@x', 'hello world', 20), ('b@x', 'other', 30);
insert into orders (user_id, n) values (1, '1'), (2, '2'), (2, '3');
delete from orders where id = 3]]):format(LONG_NAME)
local MYSQL_EXTRAS <const> = [[create view adults as select id from users; create procedure nothing() do 0;
create trigger touch before update on orders for each row set @n = 1;
create event nightly on schedule every 1 day do do 0]]
local MYSQL_MIGRATION <const> = "alter table users modify email varchar(20) not null; alter table orders modify n int"
local FROM_MYSQL <const> = [[{ "mysql-changes", url = %q, tables = "shop.*" }, ]]

local function assert_rejected(ask, statements)
  for _, sql in ipairs(statements) do
    local ok <const>, message = pcall(ask, sql)
    assert.is_false(ok, sql)
    assert.truthy(tostring(message):lower():find "constraint" or tostring(message):find "Duplicate", message)
  end
end

local function assert_has(list, items)
  local text <const> = "\n" .. table.concat(list, "\n") .. "\n"
  for _, item in ipairs(items) do assert(text:find("\n" .. item .. "\n", 1, true), item .. " is not in" .. text) end
end

local function sqlite_client(sync)
  return function(sql)
    local session <const> = assert(require("connectors.sqlite.session").open(sync.folder .. "/copy.db", 30, "write"))
    local rows <const>, message = session:query("pragma foreign_keys = on; " .. sql)
    session:close()
    return table.concat((rows or error(message))[1] or {}, "|")
  end
end

-- Copies the tables, runs `migration` on the source, and runs `workflow finish` twice. The second run must execute no
-- statement and print no new note.
local function migrate_and_finish(sync, from, migration)
  sync:run(0, "run", "--once")
  from:ask(migration)
  local events <const> = sync:finish(0)
  local again <const> = sync:finish(0)
  assert.same({}, again.statement)
  assert_has(events.note, again.note)
  return events
end

describe("the last step of a database migration (workflow finish)", function()
  if postgres.why_not() or mysql.why_not() then return pending(postgres.why_not() or mysql.why_not()) end
  local server, servers, count = nil, {}, 0
  setup(function() server = postgres.start_logical() end)
  after_each(function() server:drop_slots() end)
  teardown(function()
    server:stop()
    for _, started in pairs(servers) do started:stop() end
  end)

  local function new_postgres(sql)
    count = count + 1
    local database <const> = server:database("db" .. count)
    database:ask(sql or "select 1")
    return database
  end

  local function new_mysql(engine, name, sql)
    servers[engine] = servers[engine] or mysql.start_with_binlog(engine)
    local database <const> = servers[engine]:fresh(name)
    database:ask(sql or "do 0")
    return database
  end

  for _, made_by in ipairs { "the workflow", "a dump" } do
    it(("reproduces a PostgreSQL source's schema in tables that %s created"):format(made_by), function()
      local from <const> = new_postgres(POSTGRES_SCHEMA)
      local to <const> = new_postgres(made_by == "a dump" and from:dump_schema():gsub("\n\\[^\n]*", "") or nil)
      local sync <close> = finish.new(FROM_POSTGRES .. [[{ "postgres", url = %q, create = true }]], from.url, to.url)
      sync:run(0, "run", "--once")
      local interrupted <const> = sync:start "finish"
      helper.wait_until("the first statement", 60, function() return interrupted.out ~= "" end)
      if not interrupted.status then interrupted:kill "sigkill" end
      interrupted:wait_end()
      local events <const> = migrate_and_finish(sync, from, POSTGRES_MIGRATION
        .. "; drop index users_seen; create index users_seen on users (seen)")
      assert.same({}, events.note)
      assert.same(finish.schema_lines(from:dump_schema()), finish.schema_lines(to:dump_schema()))
      local next_values <const> = [[select nextval('shared'), nextval('tickets'), nextval('users_id_seq'),
        nextval('orders_id_seq')]]
      assert.equal("510|8|12|4", to:ask(next_values))
      sync:finish(0)
      assert.equal("515|7|13|5", to:ask(next_values))
    end)
  end

  it("uses the table names of the option `tables`, and only prints its SQL with --dry-run", function()
    local from <const>, to <const> = new_postgres(POSTGRES_SCHEMA .. ";" .. POSTGRES_EXTRAS), new_postgres()
    local sync <close> = finish.new(FROM_POSTGRES .. [[{ "postgres", url = %q, create = true,
      tables = { ["public.users"] = "crm.people", ["public.orders"] = "sales" } }]], from.url, to.url)
    sync:run(0, "run", "--once")
    local before <const> = to:dump_schema():gsub("\n\\[^\n]*", "")
    local script <const> = sync:run(0, "finish", "--dry-run")
    assert.equal(before, (to:dump_schema():gsub("\n\\[^\n]*", "")))
    to:ask(script)
    local events <const> = sync:finish(0)
    assert.same({}, events.statement)
    assert.same({ "function public.touch", "trigger public.a.touch", "view public.adults" }, events.note)
    assert.equal("4|new", to:ask "insert into sales (user_id) values (10) returning id, state":match "[^\n]*")
    assert_rejected(function(sql) to:ask(sql) end, { "insert into sales (user_id) values (99)" })
  end)

  it("fails if a statement is rejected, a row differs or replication stalls, and succeeds after the fix", function()
    local from <const>, to <const> = new_postgres(POSTGRES_SCHEMA), new_postgres()
    local sync <close> = finish.new(FROM_POSTGRES .. [[{ "postgres", url = %q, create = true }]], from.url, to.url)
    assert.matches("has not received anything", select(2, sync:run(3, "finish", "--patience", "100ms")))
    sync:run(0, "run", "--once")
    to:ask "update users set age = 1 where id = 10"
    assert.same({ "create the check constraint adult" }, sync:finish(1).failed)
    to:ask "update users set age = 21 where id = 10"
    assert.same({}, sync:finish(1).failed)
    to:ask "update users set age = 20 where id = 10; alter table orders add constraint small check (total < 5)"
    from:ask "update orders set total = 9"
    sync:run(3, "finish", "--patience", "100ms")
    local workflow <const> = sync:start "run"
    helper.wait_until("the stall", 30, function() return workflow.err:find "small" end)
    assert.matches("behind the source", select(2, sync:run(3, "finish", "--patience", "300ms")))
    to:ask "alter table orders drop constraint small"
    sync:finish(0, "--patience", "90s")
    from:ask "alter table orders alter n type int using n::int; alter table a add note text default 'x'"
    sync:finish(0)
    from:ask "update orders set n = 7"
    sync:finish(0)
    assert.equal("integer|7", to:ask "select distinct pg_typeof(n), n from orders")
  end)

  local function check_from_postgres(ask)
    ask "insert into users (email, age) values ('c@x', 40); insert into orders (user_id) values (12)"
    assert.equal("4|new|it's", ask "select o.id, state, name from orders o, users u where u.id = user_id and u.id = 12")
    assert_rejected(ask, {
      "update users set age = 17", "update orders set state = 'lost'", "update orders set user_id = 99",
      "update users set name = 'A', age = 50",
    })
  end
  local PARTIAL_AND_EXPRESSION <const> =
    { "update users set code = 'c1'", "update users set email = 'A@X' where id = 11" }

  it("translates PostgreSQL's indexes, constraints and defaults to SQLite", function()
    local from <const> = new_postgres(POSTGRES_SCHEMA)
    local sync <close> = finish.new(FROM_POSTGRES .. [[{ "sqlite", path = "copy.db", create = true }]], from.url)
    assert_has(migrate_and_finish(sync, from, POSTGRES_MIGRATION).note, { "index users_doc", "sequence public.shared" })
    local ask <const> = sqlite_client(sync)
    check_from_postgres(ask)
    assert_rejected(ask, PARTIAL_AND_EXPRESSION)
    assert.equal("integer", ask "select typeof(n) from orders")
  end)

  local function check_from_mysql(ask)
    ask "insert into users (email, age) values ('c@x', 40); insert into orders (user_id) values (3)"
    assert.equal("4|x|3", ask [[select o.id, kind, length(code) from orders o join users u on u.id = user_id
      where u.id = 3 and total = 0.5 and is_active and seen is not null]])
    assert_rejected(ask, {
      "update users set age = 17", "update users set email = 'a@x'", "update orders set user_id = 99",
      "update users set bio = 'hello there' where id = 2",
    })
    ask "update users set age = 17, is_active = false; delete from users"
    assert.equal("0", ask "select count(*) from orders")
  end

  for _, engine in ipairs { "mariadb", "mysql" } do
    local it <const> = mysql.why_not_engine(engine) and pending or it

    it(("preserves emoji, quotes and backslashes in the defaults and checks of %s"):format(engine), function()
      local from <const> = new_mysql(engine, "shop", [[set names utf8mb4; create table `t\` (id int primary key,
        a varchar(9) not null default 'é😀', b varbinary(3) default 0x00ff27, c text default ('it''s 😀'),
        d enum('😀', 'x') default '😀', e varchar(9) check (e <> '😀''\\'), n int check (n % 2 = 1));
        insert into `t\` (id, e) values (1, 'a\\''\\n'); flush tables]])
      local to_postgres <const>, to_mysql <const> = new_postgres(), new_mysql("mariadb", "copy")
      local sync <close> = finish.new(FROM_MYSQL .. [[{ "postgres", url = %q, create = true },
        { "mysql", url = %q, create = true, after = "mysql-changes" }]], from.url, to_postgres.url, to_mysql.url)
      assert_has(migrate_and_finish(sync, from, "flush tables").note, { "enum d" })
      local query <const> = "insert into # (id) values (2); select a, lower(%s), c, d from # where id = 2"
      local expected <const> = "é😀|00ff27|it's 😀|😀"
      assert.equal(expected, to_postgres:ask((query:format("encode(b, 'hex')"):gsub("#", 'shop."t\\"'))))
      assert.equal(expected, to_mysql:ask("set names utf8mb4; " .. query:format("hex(b)"):gsub("#", "`t\\`")))
      assert_rejected(function(sql) return to_postgres:ask([[update shop."t\" set ]] .. sql) end,
        { [[e = '😀''\']], "n = 2" })
    end)

    it("translates PostgreSQL's indexes, constraints and defaults to " .. engine, function()
      local from <const>, to <const> = new_postgres(POSTGRES_SCHEMA), new_mysql(engine, "copy")
      local sync <close> = finish.new(FROM_POSTGRES .. [[{ "mysql", url = %q, create = true }]], from.url, to.url)
      local notes <const> = migrate_and_finish(sync, from, POSTGRES_MIGRATION).note
      local function ask(sql) return to:ask(sql) end
      check_from_postgres(ask)
      assert.matches("`name` varchar%(10%).*", to:dump_schema())
      if engine == "mysql" then return assert_rejected(ask, PARTIAL_AND_EXPRESSION) end
      assert_has(notes, { "index users_code", "index users_email" })
      assert.equal("8", ask "select nextval(tickets)")
    end)

    for _, made_by in ipairs { "the workflow", "a dump" } do
      it(("reproduces the source's schema in tables that %s created in %s"):format(made_by, engine), function()
        local from <const> = new_mysql(engine, "shop", MYSQL_SCHEMA)
        local dump <const> = made_by == "a dump" and from:dump_schema():gsub("^/%*M![^\n]*", "") or nil
        local to <const> = new_mysql(engine, "copy", dump)
        local sync <close> = finish.new(FROM_MYSQL .. [[{ "mysql", url = %q, create = true }]], from.url, to.url)
        assert.same({}, migrate_and_finish(sync, from, MYSQL_MIGRATION).note)
        assert.same(finish.schema_lines(from:dump_schema()), finish.schema_lines(to:dump_schema()))
      end)
    end

    it(("translates a %s schema to PostgreSQL, and lists the untranslatable objects"):format(engine), function()
      local from <const>, to <const> = new_mysql(engine, "shop", MYSQL_SCHEMA .. ";" .. MYSQL_EXTRAS), new_postgres()
      local sync <close> = finish.new(FROM_MYSQL .. [[{ "postgres", url = %q, create = true,
        casts = { ["tinyint(1)"] = "boolean" } }]], from.url, to.url)
      local notes <const> = migrate_and_finish(sync, from, MYSQL_MIGRATION).note
      assert_has(notes, {
        "ON UPDATE seen", "event shop.nightly", "index words", "name " .. LONG_NAME, "name name", "enum kind",
        "procedure shop.nothing", "trigger shop.orders.touch", "view shop.adults",
      })
      assert.matches("collation utf8mb4_", table.concat(notes))
      assert.matches("n integer.*email character varying%(20%)", to:dump_schema())
      check_from_mysql(function(sql) return to:ask(sql) end)
    end)

    it(("translates the indexes, constraints and defaults of %s to SQLite"):format(engine), function()
      local from <const> = new_mysql(engine, "shop", MYSQL_SCHEMA)
      local sync <close> = finish.new(FROM_MYSQL .. [[{ "sqlite", path = "copy.db", create = true }]], from.url)
      migrate_and_finish(sync, from, MYSQL_MIGRATION)
      check_from_mysql(sqlite_client(sync))
    end)
  end

  local UNUSUAL_POSTGRES <const> = [[create type mood as enum ('sad', 'ok');
    create domain small as int check (value < 9);
    create table "We'ird %s" ("i d" serial primary key, "a""b" text default E'x\\y''%s' check ("a""b" like 'x%'),
      m mood default 'ok' check (m <> 'sad'), d small, list int[] default '{}', u uuid default gen_random_uuid(),
      raw bytea default '\x00ff', n numeric default -1.50, day date default current_date, span interval default '1 day',
      at timestamp default '2020-01-01', twice int generated always as ("i d" * 2) stored, c char(3) default 'a',
      r int4range, exclude using gist (r with &&), unique (day, at) deferrable, check (length(c) > 0 or n / 2 > 1));
    create index "by %s" on "We'ird %s" ("a""b" text_pattern_ops, (n + 1) desc nulls last) where m = 'ok';
    create unique index on "We'ird %s" ("a""b");
    create table names (name text primary key, up text references names, n int8, other int8 references "We'ird %s");
    alter table names add check (n > 0) not valid;
    create table parts (id int primary key, n int) partition by range (id); create index on parts (n);
    create table part1 partition of parts default;
    insert into "We'ird %s" default values; insert into names values ('a', 'a', 1, 1)]]
  local UNUSUAL_MYSQL <const> = [[create table `we'ird %s` (`i d` int unsigned auto_increment,
      k varchar(900) charset latin1,
      b bit(3) default b'101', raw varbinary(4) default 'ab', s set('a', 'b') default 'a,b', f double default -1.5,
      t text default ('x'), u char(36) default (uuid()), day date default '2020-01-01', span time default '01:00:00',
      y year default 2020, n int default -1 check (n <> 0), twice int as (n * 2) stored, j json default (json_array()),
      z int(4) zerofill, p point, primary key (`i d` desc), key (k), key (twice), check (k like 'a%' and n div 2 < 9));
    create table child (id int primary key, n int,
      constraint loose foreign key (n) references child (id) on update set null);
    insert into `we'ird %s` (k) values ('a')]]

  for _, route in ipairs {
    "postgres postgres", "postgres mysql", "postgres mariadb", "postgres sqlite", "mysql postgres", "mysql mariadb",
    "mariadb postgres", "mariadb mysql", "mariadb mariadb", "mariadb sqlite",
  } do
    local source <const>, destination <const> = route:match "(%a+) (%a+)"
    local it <const> = route:find "mysql" and mysql.why_not_engine "mysql" and pending or it
    it(("translates an unusual schema and lists what it cannot translate, "
      .. "from %s to %s"):format(source, destination), function()
      local from <const> = source == "postgres" and new_postgres(UNUSUAL_POSTGRES)
        or new_mysql(source, "shop", UNUSUAL_MYSQL)
      if source == "mariadb" then from:ask "create sequence s; alter table child alter id set default (nextval(s))" end
      local to <const> = destination == "postgres" and new_postgres()
        or destination ~= "sqlite" and new_mysql(destination, "copy")
      local sync <close> = finish.new((source == "postgres" and FROM_POSTGRES or FROM_MYSQL)
        .. "{ %q, %s = %q, create = true }", from.url, destination == "mariadb" and "mysql" or destination,
        to and "url" or "path", to and to.url or "copy.db")
      local notes <const> = migrate_and_finish(sync, from, "select 1").note
      if route == "postgres postgres" then
        assert.same({ "domain public.small", "partitioning public.parts", "type d" }, notes)
        to:ask "create domain small as int check (value < 9)"
        assert.same({ "change the type of d to public.small" }, sync:finish(0).statement)
        assert.same({}, sync:finish(0).statement)
      else
        assert_has(notes, { "generated column twice" })
      end
    end)
  end

  local VALUES <const> = [[create table t (id char(32) primary key, s text, doc json, span bigint, flag tinyint(1));
    insert into t values ('A0EEBC999C0B4EF8BB6D6BB9BD380A11', 'a\0b', '{"k": "x\\u0000\\\\u0000"}', -90000000001, 1)]]

  it("lets `workflow verify` accept values changed by the options `casts` and `nul`, but not a wrong value", function()
    local from <const>, to <const> = new_mysql("mariadb", "shop", VALUES), new_postgres()
    local sync <close> = finish.new(FROM_MYSQL .. [[{ "postgres", url = %q, create = true, nul = "remove", casts = {
      ["char(32)"] = "uuid", json = "json", ["t.span"] = "interval", tinyint = "boolean",
      ["shop.t.flag"] = false } }]],
      from.url, to.url)
    sync:run(0, "run", "--once")
    assert.equal([[a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11|ab|{"k": "x\\u0000"}|-25:00:00.000001|1]],
      to:ask "table shop.t")
    sync:run(0, "verify")
    to:ask "update shop.t set s = 'a', doc = '{}', span = '-25:00:00'"
    assert.matches("changed .*%(s, doc, span%)", (sync:run(1, "verify")))
  end)

  it("accepts JSON with an escaped NUL character, and warns that a long table name is shortened", function()
    local from <const>, to <const> = new_mysql("mariadb", "shop", VALUES .. "; update t set s = ''; create table "
      .. LONG_NAME .. " (id int primary key)"), new_postgres()
    local sync <close> = finish.new(FROM_MYSQL .. [[{ "postgres", url = %q, create = true,
      casts = { json = "json" } }]], from.url, to.url)
    assert.matches("shortens the name " .. LONG_NAME, select(2, sync:run(0, "run", "--once")))
    assert_has(sync:finish(0).note, { "type shop.t" })
    assert.equal([[{"k": "x\u0000\\u0000"}]], to:ask "select doc from shop.t")
  end)

  it("retries a statement that deadlocks with a concurrent write transaction", function()
    local from <const>, to <const> = new_mysql("mariadb", "shop", [[create table parent (id int primary key);
      create table child (id int primary key, foreign key (id) references parent (id))]]), new_postgres()
    local sync <close> = finish.new(FROM_MYSQL .. [[{ "postgres", url = %q, create = true }]], from.url, to.url)
    sync:run(0, "run", "--once")
    local batch <const> = sync:spawn { to.bin .. "/psql", to.url, "-c", [[set deadlock_timeout = '1min';
      delete from shop.parent;
      do 'begin while not exists (select from pg_locks where not granted) loop perform pg_sleep(0.01); end loop; end';
      delete from shop.child]] }
    helper.wait_until("the lock", 60, function()
      return to:ask "select count(*) from pg_locks where relation = 'shop.parent'::regclass" == "1"
    end)
    assert.equal("create the foreign key child_ibfk_1", sync:finish(0).statement[1])
    finish.expect(0, batch)
  end)

  it("lists the tables that only the destination has", function()
    local from <const> = new_mysql("mariadb", "shop", "create table t (id int primary key); create table _t_new like t")
    local sync <close> = finish.new(FROM_MYSQL .. [[{ "postgres", url = %q, create = true },
      { "mysql", after = "mysql-changes", url = %q, create = true },
      { "sqlite", after = "mysql-changes", path = "copy.db", create = true }]],
      from.url, new_postgres().url, new_mysql("mariadb", "copy").url)
    assert.same({ "table copy._t_new", "table main._t_new", "table shop._t_new" },
      migrate_and_finish(sync, from, "rename table t to _t_old, _t_new to t; drop table _t_old").note)
  end)

  it("changes nothing while the replication of a table is paused by an error", function()
    local from <const>, to <const> = new_mysql("mariadb", "shop", VALUES .. "; create index by_span on t (span)"),
      new_postgres()
    local sync <close> = finish.new([[{ "mysql-changes", url = %q, tables = "shop.*", table_errors = "pause" },
      { "postgres", url = %q, create = true }]], from.url, to.url)
    local workflow <const> = sync:start "run"
    helper.wait_until("the pause", 60, function() return workflow.err:find "paused" end)
    local out <const>, err <const> = sync:run(3, "finish")
    assert.matches("table shop.t is paused.*NUL", err)
    assert.is_nil(out:find "by_span")
  end)

  it("rejects a cast to an unknown type, and a workflow that does not replicate a database", function()
    local sync <close> = finish.new(FROM_MYSQL .. [[{ "sqlite", path = "a", casts = { int = "bool" } }]], "mysql://a/b")
    assert.matches("casts: int: unknown type 'bool'", select(2, sync:run(2, "finish")))
    local other <close> = finish.new [[{ "stdin" }, { "stdout" }]]
    other:run(2, "finish")
  end)
end)
