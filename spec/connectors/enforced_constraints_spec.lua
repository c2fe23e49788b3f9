-- Checks that changes which were valid in the source are applied to a PostgreSQL destination whose user cannot bypass
-- its constraints.

local helper <const> = require "spec.support.helper"
local postgres <const> = require "spec.support.postgres"
local workflow <const> = require "spec.support.workflow_once"

-- Inserts enough data that the enclosing transaction is split into several batches.
local FILLER <const> = "insert into filler select repeat('x', 1000) from generate_series(1, 1200);"
local CONSTRAINTS <const> = [[select conname, pg_get_constraintdef(oid), obj_description(oid, 'pg_constraint')
  from pg_constraint where conrelid in ('p'::regclass, 'c'::regclass) order by 1]]
local ROWS <const> = "select p::text from p order by 1; select c::text from c order by 1"

describe("a PostgreSQL destination whose user cannot bypass constraints", function()
  if postgres.why_not() then return pending(postgres.why_not()) end
  local server, from, to, folder, steps, constraints
  local count = 0

  setup(function() server = postgres.start_logical() end)
  teardown(function() server:stop() end)
  before_each(function()
    count, folder = count + 1, helper.new_folder()
    from, to = server:database("from" .. count), server:database("to" .. count):as_owner()
    steps = ('{ "postgres-changes", url = %q, tables = "public.*", keyless = "alter" }, { "postgres", url = %q }')
      :format(from.url, to.url)
  end)
  after_each(function()
    server:drop_slots()
    helper.remove(folder)
  end)

  local function sync(sql)
    from:ask(sql)
    local _, log = workflow.succeed(folder, steps)
    assert.equal(from:ask(ROWS), to:ask(ROWS))
    assert.equal(constraints, to:ask(CONSTRAINTS))
    return log
  end

  local function run_until(kill_point)
    assert.equal(137, helper.run_program({
      "env", "MYCO_DIE_AT=" .. kill_point, helper.build .. "/bin/mycorrizal", "workflow", "run", folder .. "/flow.lua",
      "--once",
    }).status)
  end

  local function start(schema, rows)
    for _, database in ipairs { from, to } do database:ask(schema .. "; create table filler (body text)") end
    constraints = to:ask(CONSTRAINTS)
    sync(rows)
  end

  it("applies a long transaction that needs deferred constraints, "
    .. "and restores the constraints if the workflow is killed partway", function()
    start([[create table p (id int primary key, n int unique deferrable initially deferred, r int4range,
        exclude using gist (r with &&) deferrable initially deferred);
      create table c (id int primary key, p int references p deferrable initially deferred);
      comment on constraint c_p_fkey on c is 'kept']], "insert into p values (1, 1, '[1,2)'), (2, 2, '[2,3)')")
    from:ask(([[begin; insert into c values (1, 3); update p set n = 2, r = '[2,3)' where id = 1; %s %s
      insert into p values (3); update p set n = 1, r = '[1,2)' where id = 2; commit]]):format(FILLER, FILLER))
    run_until "postgres.rows:12"
    assert.matches("restoring the constraint c_p_fkey", sync "select", 1, true)
  end)

  it("applies a statement that violates a constraint temporarily, between two of its rows", function()
    start([[create table p (id int primary key, r int4range, exclude using gist (r with &&) deferrable);
      create table c (id int primary key, p int references p)]], "insert into p values (1, '[1,2)'), (2, '[2,3)')")
    sync [[with new as (insert into p values (3)) insert into c values (1, 3), (2, 1);
      update p set r = int4range(3 - id, 4 - id) where id < 3;
      with old as (delete from c where id = 1) delete from p where id = 3]]
  end)

  it("applies cascading updates and deletes exactly once to a table without a primary key", function()
    start([[create table p (id int primary key);
      create table c (p int references p on update cascade on delete set null, body text)]],
      [[insert into p values (1), (2), (3);
        insert into c select n % 3 + 1, repeat('x', n % 3 / 2 * 1000) from generate_series(1, 1500) n]])
    sync "update p set id = 4 where id = 1; delete from p where id = 2"
    sync "update p set id = 5 where id = 3"
  end)

  it("accepts a table whose primary key is generated", function()
    start([[create table p (n int, id int generated always as (2 * n) stored primary key);
      create table c (a int, n int, b int generated always as (n + 1) stored, primary key (a, b))]],
      "insert into p values (1), (2), (3); insert into c values (1, 1), (1, 2)")
    sync "update p set n = n + 1 where n = 3; delete from p where n = 1; update c set n = 5 where n = 2"
    to:ask "delete from c"
    assert.equal(0, helper.run({ "workflow", "resync", folder .. "/flow.lua", "c" }).status)
    sync "select"
  end)

  it("rejects a change that violates a foreign key that exists only in the destination", function()
    start("create table p (id int primary key); create table c (id int primary key, p int)", "select")
    to:ask "alter table c add foreign key (p) references p"
    from:ask "insert into c values (1, 1)"
    assert.matches("violates foreign key constraint", workflow.run(folder, steps).err, 1, true)
    assert.equal("0|t", to:ask "select (select count(*) from c), convalidated from pg_constraint where contype = 'f'")
  end)

  it("is restored by the cleanup script of docs/table-copies.md after an interrupted resync", function()
    start("create table p (id int primary key); create table c (id int primary key, p int references p)",
      "insert into p values (1)")
    assert.equal(0, helper.run({ "workflow", "resync", folder .. "/flow.lua", "p" }).status)
    run_until "shadow.closing:1"
    assert.not_equal(constraints, to:ask(CONSTRAINTS))
    local script <const> = helper.read("docs/table-copies.md"):match "```text\n(\\set ON_ERROR_STOP.-)```"
    local ran <const> = helper.run_program {
      server.bin .. "/psql", "-Xv", "workflow=flow", "-f", helper.write(folder .. "/clean.sql", script), to.url,
    }
    assert.equal(0, ran.status, ran.err)
    assert.equal(constraints, to:ask(CONSTRAINTS))
    assert.equal("", to:ask "select relname from pg_class where relname like 'mycorrizal_shadow%'")
  end)

  it("applies changes from sqlite-changes, although they arrive table by table, not in foreign key order", function()
    local schema <const> = [[create table p (id int primary key);
      create table c (id int primary key, p int references p)]]
    to:ask(schema)
    constraints = to:ask(CONSTRAINTS)
    for i, sql in ipairs {
      schema, "insert into p values (1), (2); insert into c values (2, 2), (3, 1)",
      "insert into p values (3); update c set p = 3 where p = 1; delete from p where id = 1",
    } do
      assert.equal(0, helper.run_program({ "sqlite3", folder .. "/source.db", sql }).status)
      workflow.succeed(folder, ([[{ "sqlite-changes", path = "source.db", tables = { "c", "p" }, triggers = true },
        { "postgres", url = %q }]]):format(to.url))
      assert.equal(({ "", "3", "5" })[i], to:ask "select sum(p) from c")
      assert.equal(constraints, to:ask(CONSTRAINTS))
    end
  end)
end)
