-- Tests the destination database as an application sees it after `mycorrizal workflow finish`, the last step of a
-- migration: its table names and check constraints, and the notes that the command prints.

local finish <const> = require "spec.support.finish"
local helper <const> = require "spec.support.helper"
local mysql <const> = require "spec.support.mysql"
local postgres <const> = require "spec.support.postgres"

local FROM_MYSQL <const> = [[{ "mysql-changes", url = %q, tables = %s }, ]]
local TO_POSTGRES <const> = [[{ "postgres", url = %q, create = true, %s }]]
local POSTS <const> = "create table posts (id int auto_increment primary key); insert into posts values (1)"

describe("the last step of a migration to PostgreSQL (workflow finish)", function()
  if postgres.why_not() or mysql.why_not() then return pending(postgres.why_not() or mysql.why_not()) end
  local server, maria, to
  local count = 0
  setup(function() server, maria = postgres.start_logical(), mysql.start_with_binlog "mariadb" end)
  before_each(function()
    count = count + 1
    to = server:database("db" .. count)
  end)
  after_each(function() server:drop_slots() end)
  teardown(function()
    server:stop()
    maria:stop()
  end)

  local function copy_blog(sql, options, tables, url)
    local from <const> = maria:fresh "blog"
    from:ask(sql)
    local sync <const> =
      finish.new(FROM_MYSQL .. TO_POSTGRES, from.url, tables or '"blog.*"', url or to.url, options or "")
    sync:run(0, "run", "--once")
    return sync, from
  end

  it("adds a MySQL database's schema to search_path, and replication can continue afterwards", function()
    to:ask(([[alter database db%d set search_path = "O'dd, ""x""", public]]):format(count))
    local sync <close>, from <const> = copy_blog(POSTS)
    assert.matches("alter database .* set search_path", (sync:run(0, "finish", "--dry-run")))
    assert.same({}, sync:finish(0).note)
    assert.equal([["O'dd, ""x""", public, blog]], to:ask "show search_path")
    from:ask "delete from posts; insert into posts values (2)"
    assert.same({}, sync:finish(0).statement)
    assert.equal("2", to:ask "table posts")
  end)

  it("sets search_path for a role that does not own the database, and prints the SQL for other roles", function()
    to:ask(([[create role guest login password 'secret'; grant create on database db%d to guest;
      grant all on schema public to guest; create role report login; alter role report set search_path = public]])
      :format(count))
    local url <const> = to.url:gsub("//mycorrizal@", "//guest:secret@")
    local sync <close> = copy_blog(POSTS, nil, nil, url)
    local out <const> = sync:run(0, "finish")
    assert.equal("1", setmetatable({ url = url }, { __index = to }):ask "table posts")
    assert.same({}, sync:finish(0).statement)
    for sql in out:gmatch ": (alter [^\n]*)" do to:ask(sql) end
    assert.matches('alter role "report"', out)
    assert.same({}, sync:finish(0).note)
    assert.equal("1", to:ask "table posts")
    to:ask "drop role report"
  end)

  it("warns if an unqualified table name would refer to another table, or needs quotes", function()
    to:ask "create table users (id int)"
    local others <const> = { a = "t", b = "t", c = "users", d = "Own" }
    for name, table_name in pairs(others) do maria:fresh(name):ask("create table " .. table_name .. " (id int key)") end
    local sync <close> = copy_blog(POSTS .. "; create table a.posts like posts", nil,
      '{ "a.*", "b.*", "blog.*", "c.*", "d.*" }')
    assert.same({ "search_path a", "search_path b", "search_path c", "upper case d.Own" }, sync:finish(0).note)
    assert.equal('"$user", public, blog, c, d', to:ask "show search_path")
  end)

  it("makes tables and sequences visible if their schema was in the source's search_path or is renamed", function()
    local from <const> = server:database "with_path"
    from:ask [[alter database with_path set search_path = app, public; create schema app; create schema hidden;
      create table app.a (id serial primary key); create table hidden.b (id int primary key);
      create sequence public.tickets start 7; create table public.c (id int primary key default nextval('tickets'))]]
    local sync <close> = finish.new([[{ "postgres-changes", url = %q, tables = "*.*" }, ]] .. TO_POSTGRES,
      from.url, to.url, 'tables = { ["public.*"] = "crm.*" }')
    sync:run(0, "run", "--once")
    assert.same({}, sync:finish(0).note)
    assert.same({}, sync:finish(0).statement)
    assert.equal('"$user", public, app, crm', to:ask "show search_path")
    assert.equal("7|8", to:ask "insert into c default values returning id, nextval('crm.tickets')":match "[^\n]*")
  end)

  it("makes the enum types of a renamed schema visible, and warns if a name refers to another type", function()
    local from <const> = server:database "with_enums"
    from:ask [[alter database with_enums set search_path = app, kinds; create schema app; create schema kinds;
      create schema hidden; create type app.st as enum ('new'); create type kinds.size as enum ('S');
      create type hidden.st as enum ('on');
      create table app.a (id int primary key, s app.st, z kinds.size[], h hidden.st)]]
    to:ask "create type size as (width int); create schema app; create table app.a (stale int)"
    local sync <close> = finish.new([[{ "postgres-changes", url = %q, tables = "app.*" }, ]] .. TO_POSTGRES,
      from.url, to.url, 'tables = { ["app.*"] = "crm.*" }')
    sync:run(0, "run", "--once")
    assert.same({ "search_path kinds" }, sync:finish(0).note)
    assert.same({}, sync:finish(0).statement)
    assert.equal('"$user", public, crm, app, kinds', to:ask "show search_path")
    assert.equal("new", to:ask "insert into a values (1, 'new'::st) returning s":match "[^\n]*")
  end)

  it("applies a wildcard table mapping, also to tables that are created later or copied again", function()
    local sync <close>, from <const> = copy_blog(POSTS .. [[; create table tags (id int primary key, post int,
      foreign key (post) references posts (id) on delete cascade); insert into tags values (1, 1)]],
      'tables = { ["blog.*"] = "public.*", ["blog.tags"] = "labels" }')
    from:ask "delete from posts; insert into posts values (5); create table later (id int key); insert later values (3)"
    sync:run(0, "resync", "posts")
    assert.same({}, sync:finish(0).note)
    assert.equal("5|3|0", to:ask "select posts.id, later.id, (select count(*) from labels) from posts, later")
    assert.equal('"$user", public', to:ask "show search_path")
  end)

  it("applies a wildcard table mapping that adds a prefix to the table names", function()
    local sync <close> = copy_blog(POSTS, 'tables = { ["blog.*"] = "app.x_*" }')
    sync:finish(0)
    assert.equal("1", to:ask "table x_posts")
  end)

  it("misses no rows if a wildcard table mapping is added later, "
    .. "because the workflow fails until the table is copied again", function()
    local sync <close>, from <const> = copy_blog(POSTS)
    from:ask "insert into posts values (2)"
    helper.write(sync.file, ("return { " .. FROM_MYSQL .. TO_POSTGRES .. " }"):format(from.url, '"blog.*"', to.url,
      'tables = { ["blog.*"] = "public.*" }'))
    assert.matches("earlier rows .* table blog.posts", select(2, sync:run(1, "run", "--once", "--patience", "1ms")))
    sync:run(0, "resync", "posts")
    sync:run(0, "run", "--once")
    assert.equal("1\n2", to:ask "select id from public.posts order by 1")
  end)

  it("translates checks on case-insensitive MySQL columns so that they accept the same values", function()
    local checks <const> = {
      "v in ('new', 'Paid')", "v <> 'admin'", "v not in ('NEW')", "v like 'n%'", "v not like 'A%'", "v = upper(v)",
      "'new' = trim(v)", "v between 'A' and 'o'", "v <> other", "nullif(v, 'new') is not null",
      "exact <> 'new' and char_length(v) > 3", "case v when 'new' then 1 else 0 end = 0",
      "coalesce(v, '') <> 'paid' or exact is null",
    }
    local statements <const> = {}
    for i, check in ipairs(checks) do
      statements[i] = ([[create table t%d (id int primary key, v varchar(9), other varchar(9) default 'NEW',
        exact varchar(9) collate utf8mb4_bin default 'NEW', constraint c check (%s)) charset utf8mb4]]):format(i, check)
    end
    local sync <close>, from <const> = copy_blog(table.concat(statements, "; ")
      .. "; create table u like t1; alter table u add constraint odd check (v <> exact)")
    assert.matches("blog.u: check constraint odd: .*ignores case", (sync:run(0, "finish")))
    assert.same({}, sync:finish(0).statement)
    local script <const> = sync:run(0, "finish", "--dry-run")
    assert.matches("but not accents", script)
    assert.not_matches("the source has", script)
    for i, check in ipairs(checks) do
      local into <const>, from_rows <const>, to_rows <const> = ("into t%d (id, v) values"):format(i), {}, {}
      for id, value in ipairs { "new", "NEW", "paid", "Admin" } do
        from_rows[id] = ("(%d, '%s')"):format(id, value)
        to_rows[id] = ("begin insert %s %s; exception when check_violation then end;"):format(into, from_rows[id])
      end
      local query <const> = ("select v from t%d order by id"):format(i)
      assert.equal(from:ask(("insert ignore %s %s; %s"):format(into, table.concat(from_rows, ", "), query)),
        to:ask(("do $$ begin %s end $$; %s"):format(table.concat(to_rows), query)), check)
    end
  end)

  it("applies or reports the defaults and check constraints that changed in the source since the last run", function()
    local sync <close>, from <const> = copy_blog [[create table t (id int primary key, a int default 1,
      b int default 1, c int default 1, constraint changed check (a > 0), constraint odd check (b > 0),
      constraint same check (c between 1 and 9 and id in (1)))]]
    assert.same({}, sync:finish(0).note)
    from:ask [[alter table t alter a drop default, alter b set default (unix_timestamp()), alter c set default 2,
      drop constraint changed, drop constraint odd;
      alter table t add constraint changed check (a > 10), add constraint odd check (b div 2 > 0)]]
    local events <const> = sync:finish(0)
    assert.same({ "set the default of c" }, events.statement)
    assert.same({ "check constraint changed", "check constraint odd", "default a", "default b" }, events.note)
    to:ask(sync:run(0, "finish"):match "check constraint changed: [^\n]*(alter table [^\n]*)")
    assert.same({ "create the check constraint changed" }, sync:finish(0).statement)
  end)

  it("makes the first value of a MySQL NOT NULL enum the column's default, and reports unsigned columns", function()
    local sync <close>, from <const> = copy_blog [[create table t (id int unsigned auto_increment primary key,
      e enum('it''s', 'y') not null, optional enum('not unsigned'), stock int unsigned, price decimal(5,2) zerofill);
      create table u (id int primary key, mood enum('?', 'x') not null) charset utf8mb4]]
    local notes <const> = table.concat(sync:finish(0).note, ", "):gsub("collation [^,]*, ", "")
    assert.equal("default mood, enum e, enum mood, enum optional, unsigned price, unsigned stock", notes)
    local sql <const> = "insert into t (id) values (1); select e from t where optional is null"
    assert.equal(from:ask(sql), to:ask(sql):match "[^\n]*$")
    assert.same({}, sync:finish(0).statement)
  end)

  it("suggests `workflow run` if the workflow has never run, and waits for it to start", function()
    local from <const> = maria:fresh "blog"
    from:ask(POSTS)
    local sync <close> = finish.new(FROM_MYSQL .. TO_POSTGRES, from.url, '"blog.*"', to.url, "")
    local finishing <const> = sync:start "finish"
    helper.wait_until("the remedy", 30, function() return (finishing.out .. finishing.err):find "`workflow run`" end)
    sync:start "run"
    assert.equal(0, finishing:wait_end(), finishing.err)
  end)

  it("prints the notes on changed behaviour first, and groups notes of the same kind in one line", function()
    local statements <const> = { "create view v as select 1" }
    for i = 1, 8 do
      statements[i + 1] = ([[create table t%d (id int primary key, a varchar(9), key name (id, a),
        at timestamp default current_timestamp on update current_timestamp)]]):format(i)
    end
    local sync <close> = copy_blog(table.concat(statements, "; ")
      .. "; create table z (id int primary key, mail varchar(9) unique, twice int as (id * 2) stored)")
    local notes <const> = {}
    for line in sync:run(0, "finish"):gmatch "[^\n]+" do
      notes[#notes + 1] = (line:find "^not translated" or line:find "^renamed") and line or nil
    end
    for i, pattern in ipairs {
      "generated column twice", "ON UPDATE.*blog.t1 at.*blog.t8 at", "unique key mail", "collation.*and 4 more",
      "view blog.v", "^renamed",
    } do
      assert.matches(pattern, notes[i])
    end
    assert.equal(6, #notes)
  end)
end)
