-- A replica that is filled through random transform steps must equal the equivalent SQL query on its source, in every
-- database. Half of the replicas have a step that fails until the last round. REPLICA_SEEDS=1-50 selects other seeds.

local created_tables <const> = require "spec.support.created_tables"
local helper <const> = require "spec.support.helper"
local mysql <const> = require "spec.support.mysql"
local postgres <const> = require "spec.support.postgres"
local random_replica <const> = require "spec.support.random_replica"
local replica_cases <const> = require "spec.support.replica_cases"
local retry_failed_records <const> = require "mycorrizal.workflow.failures.retry_failed_records"
local state_store <const> = require "mycorrizal.workflow.engine.state_store"
local workflow <const> = require "spec.support.workflow_once"

local FIRST_SEED <const>, LAST_SEED <const> = (os.getenv "REPLICA_SEEDS" or "1-1"):match "^(%d+)%-(%d+)$"
local ENGINES <const> = { "postgres", "mysql", "sqlite" }
local BRANCHES <const>, ROUNDS <const>, CHANGES_PER_ROUND <const> = 6, 4, 25

describe("a replica table that is filled through transform steps", function()
  local why_not <const> = postgres.why_not() or mysql.why_not_engine "mariadb"
  if why_not then return pending(why_not) end
  local postgres_server, mysql_server, from, to
  setup(function() postgres_server, mysql_server = postgres.start_logical(), mysql.start_with_binlog "mariadb" end)
  teardown(function()
    postgres_server:stop()
    mysql_server:stop()
  end)
  before_each(function()
    from, to = created_tables.new(postgres_server, mysql_server), created_tables.new(postgres_server, mysql_server)
  end)
  after_each(function()
    postgres_server:drop_slots()
    from:remove()
    to:remove()
  end)

  local function address(databases, engine)
    if engine == "sqlite" then return ("path = %q"):format(databases.folder .. "/copy.db") end
    return ("url = %q"):format(databases[engine].url)
  end

  local function source_step(engine, tables, options)
    return ("{ '%s-changes', name = 'source', %s, tables = { %s }, %s }"):format(
      engine, address(from, engine), tables or "'items'", options or engine == "sqlite" and "triggers = true" or "")
  end

  local function verify(...) return helper.run { "workflow", "verify", to.folder .. "/flow.lua", ... } end

  -- Returns a workflow's branches, each with its own steps and its own table in one of the databases.
  local function new_branches(engine, has_key, seed)
    local branches <const> = {}
    for i = 1, BRANCHES do
      local name <const>, target <const>, can_fail <const> = "replica" .. i, ENGINES[i % 3 + 1], i % 2 == 0
      local query <const> = random_replica.query(engine, can_fail, i + seed + #engine)
      to[target]:ask(random_replica.create_replica(query, name, has_key))
      branches[i] = {
        query = query, name = name, target = target, can_fail = can_fail,
        steps = ("{ 'drop', fields = { 'none' }, after = 'source' }, %s,\n  { %q, name = %q, table = %q, %s }"):format(
          table.concat(query.steps, ", "), target, name, name, address(to, target)),
      }
    end
    return branches
  end

  local function assert_equal_rows(engine, branch)
    local source_sql <const>, replica_sql <const> = random_replica.selects(branch.query, branch.name)
    local function shorten(rows) return (rows:gsub("\t", "|"):gsub("(%a%a%a%a%a%a%a%a)(%a+)", function(head, rest)
      return ("%s+%d"):format(head, #rest)
    end)) end
    local expected <const>, actual <const> = from[engine]:ask(source_sql), to[branch.target]:ask(replica_sql)
    assert.equal(shorten(expected), shorten(actual), branch.steps)
    assert.is_true(expected:gsub("\t", "|") == actual:gsub("\t", "|"), branch.steps)
  end

  -- Does what `pulse failed retry --all` does. Returns the number of failed records.
  local function retry_all()
    local node <const> = helper.open_node(to.folder, { name = "workflow", data = to.folder .. "/flow.myco" })
    local _ <close> = setmetatable({}, { __close = function() node:close() end })
    local store <const>, keys <const> = assert(state_store.open(node)), {}
    for key in store.failed:scan "flow/" do keys[#keys + 1] = key end
    if keys[1] then assert(retry_failed_records.request_replay(store, keys)) end
    return #keys
  end

  local function run_seed(engine, seed, has_key)
    math.randomseed(seed, #engine + (has_key and 0 or 100))
    local ids <const>, steps <const> = {}, { source_step(engine) }
    from[engine]:ask(has_key and random_replica.TABLE or (random_replica.TABLE:gsub(" primary key", "")))
    if engine == "postgres" and not has_key then from.postgres:ask "alter table items replica identity full" end
    if engine == "sqlite" then from.sqlite:ask(random_replica.SQLITE_INDEX) end
    local branches <const> = new_branches(engine, has_key, seed)
    helper.write(to.folder .. "/labels.csv", random_replica.LABELS)
    for i, branch in ipairs(branches) do steps[i + 1] = branch.steps end
    local function definition(fault) return (table.concat(steps, ",\n"):gsub(random_replica.FAULT, fault)) end
    for round = 1, ROUNDS do
      -- REPLACE runs before the other changes, because the triggers would notice the deletion of a just-updated row
      -- anyway.
      if engine == "sqlite" then from.sqlite:ask(random_replica.replacements()) end
      from[engine]:ask(random_replica.changes(ids, CHANGES_PER_ROUND))
      -- The retried records fail again, because the fault is still active in this round.
      if round == ROUNDS - 1 then retry_all() end
      if round == ROUNDS then assert.is_true(retry_all() > 0, "no record has failed") end
      local result <const> = workflow.run(to.folder, definition(round == ROUNDS and "1" or "0"))
      assert.is_true(result.status == 0 or result.err:find '"failed":[1-9]' ~= nil, result.err)
      for _, branch in ipairs(branches) do
        if not branch.can_fail then assert_equal_rows(engine, branch) end
      end
    end
    -- This run delivers the changes that were held back behind failed records.
    workflow.succeed(to.folder, definition "1")
    for _, branch in ipairs(branches) do assert_equal_rows(engine, branch) end
    assert.equal(0, retry_all())
    local report <const> = verify().out
    for _, branch in ipairs(branches) do
      local verdict <const> = branch.query.is_built_in and "equal" or "not compared"
      assert.matches(("items in %s: %s"):format(branch.name, verdict), report)
    end
  end

  for seed = tonumber(FIRST_SEED), tonumber(LAST_SEED) do
    for _, engine in ipairs(ENGINES) do
      it(("equals the result of the equivalent SQL query in "
        .. "%s, seed %d"):format(engine, seed), function() run_seed(engine, seed, true) end)
    end
    local engine <const> = ENGINES[seed % 2 + 1]
    it(("equals the result of the equivalent SQL query in %s, "
      .. "on a table without a key, seed %d"):format(engine, seed), function()
      run_seed(engine, seed, false)
    end)
  end

  for number, case in ipairs(replica_cases) do
    local engine <const>, target <const> = case.source or ENGINES[number % 2 + 1], ENGINES[number % 3 + 1]
    it(("%s, from %s to %s"):format(case.name, engine, target), function()
      from[engine]:ask(replica_cases.SOURCE)
      if case.table then to[target]:ask(("create table replica (%s)"):format(case.table)) end
      helper.write(to.folder .. "/flags.csv", "status,flag\nopen,1\n")
      local source <const> = source_step(engine, case.tables, case.source_options)
      local steps <const> = ("%s, %s, { %q, table = 'replica', %s, %s }"):format(
        source, case.steps or "{ 'trim' }", target, address(to, target), case.options or "")
      workflow.succeed(to.folder, steps)
      if case.prepare then to[target]:ask(case.prepare) end
      local actual_sql <const> = case.actual or case.query:gsub(" from .*", " from replica order by 1")
      local before <const> = to[target]:ask(actual_sql)
      from[engine]:ask(case.changes)
      local result <const> = workflow.run(to.folder, steps)
      assert.equal(case.stops and 1 or 0, result.status, result.err)
      assert.matches(case.stops or case.warns or "", result.err)
      local expected <const> = case.stops and before or case.rows or from[engine]:ask(case.query)
      assert.equal(expected:gsub("\t", "|"), (to[target]:ask(actual_sql):gsub("\t", "|")))
    end)
  end

  it("deletes rows that stop matching a filter, unless another branch writes to the same table", function()
    from.postgres:ask(replica_cases.SOURCE)
    local steps <const> = source_step("postgres", "'items', 'more'") .. [[,
      { "filter", name = "a", where = "_table == 'public.items' and status == 'open'" },
      { "filter", name = "b", after = "source", where = "_table == 'public.more' or n == 9" },
      { "sqlite", after = { "a", "b" }, path = "copy.db", create = true }]]
    workflow.succeed(to.folder, (steps:gsub(" or n == 9", "")))
    from.postgres:ask "update items set status = 'paid' where id = 1"
    workflow.succeed(to.folder, (steps:gsub(" or n == 9", "")))
    assert.equal("3", to.sqlite:ask "select id from items")
    from.postgres:ask "update items set n = 9 where id = 2"
    workflow.run(to.folder, steps) -- The delete of one branch must not remove the row that the other writes.
    assert.equal("2\n3", to.sqlite:ask "select id from items order by 1")
    from.postgres:ask "update items set mail = 'new' where id = 2"
    assert.matches("several tables or branches", workflow.run(to.folder, steps).err)
    assert.equal("2\n3", to.sqlite:ask "select id from items order by 1")
  end)

  local ONE_FILTER <const> = "{ 'filter', where = 'n > 0' }, { %q, "
  local TWO_BRANCHES <const> = [[{ "filter", name = "a", where = "_table == 'extra' and n > 0" },
    { "filter", name = "b", after = "source", where = "_table == 'items'" }, { %q, after = { "a", "b" }, ]]
  for _, engine in ipairs(ENGINES) do
    for _, case in ipairs {
      { "two branches use two of its names", TWO_BRANCHES, "{ extra = 'items', items = %q }" },
      { "two source tables use two of its names", ONE_FILTER, "{ extra = 'items', items = %q }" },
      { "one source table is mapped to the default name of another", ONE_FILTER, "{ extra = %q }" },
    } do
      it(("refuses a filter's delete from a %s table if %s"):format(engine, case[1]), function()
        local other_name <const> = engine == "mysql" and to.mysql:ask "select database()" .. ".items"
          or engine == "postgres" and "public.items" or "Items"
        from.sqlite:ask [[create table items (id integer primary key, n int); insert into items values (1, 7);
          create table extra (id integer primary key, n int); insert into extra values (2, 1)]]
        to[engine]:ask "create table items (id integer primary key, n int)"
        local steps <const> = ("%s, %s %s, tables = %s }"):format(source_step("sqlite", "'items', 'extra'"),
          case[2]:format(engine), address(to, engine), case[3]:format(other_name))
        workflow.succeed(to.folder, steps)
        from.sqlite:ask "insert into extra values (1, 0); update extra set n = -1 where id = 1"
        local result <const> = workflow.run(to.folder, steps)
        assert.equal("1\n2", to[engine]:ask "select id from items order by 1")
        assert.matches("several tables or branches", result.err)
      end)
    end
  end

  for _, engine in ipairs(ENGINES) do
    it(("refuses a filter's delete from a %s table that another destination step writes to"):format(engine), function()
      from.sqlite:ask [[create table items (id integer primary key, n int); insert into items values (1, 7);
        create table extra (id integer primary key, n int); insert into extra values (2, 1)]]
      to[engine]:ask "create table items (id integer primary key, n int)"
      local steps <const> = ([[%s, { "filter", where = "_table == 'extra' and n > 0" },
        { %q, name = "a", %s, table = "items" },
        { "filter", name = "rest", after = "source", where = "_table == 'items'" },
        { %q, name = "b", %s, table = %q }]]):format(source_step("sqlite", "'items', 'extra'"), engine,
        address(to, engine), engine, address(to, engine), engine == "sqlite" and "Items" or "items")
      workflow.succeed(to.folder, steps)
      from.sqlite:ask "insert into extra values (1, 0); update extra set n = -1 where id = 1"
      local result <const> = workflow.run(to.folder, steps)
      assert.equal("1\n2", to[engine]:ask "select id from items order by 1")
      assert.matches("several tables or branches", result.err)
    end)
  end

  it("receives a filter's delete while another source retries a write that needs a row of the same batch", function()
    local tables <const> = [[create table customers (id int primary key, status text);
      create table orders (id int primary key, customer int)]]
    local owner <const> = to.postgres:as_owner() -- The writes of a superuser skip foreign key checks.
    owner:ask(tables)
    from.postgres:ask(tables .. "; insert into customers values (2, 'open')")
    workflow.succeed(to.folder, ([[{ "postgres-changes", name = "a", url = %q, tables = { "orders" } },
      { "postgres-changes", name = "b", url = %q, tables = { "customers" } },
      { "filter", name = "open", after = "b", where = "status == 'open'" },
      { "postgres", after = { "a", "open" }, url = %q }]]):format(from.postgres.url, from.postgres.url, owner.url))
    owner:ask "alter table orders add foreign key (customer) references customers"
    local process <const> =
      helper.spawn { helper.build .. "/bin/mycorrizal", "workflow", "run", to.folder .. "/flow.lua" }
    finally(function()
      process:kill "sigkill"
      process:wait_end()
    end)
    from.postgres:ask "insert into orders values (1, 3)"
    helper.wait_until("the failed write", 60, function() return process.err:find "violates foreign key" end)
    from.postgres:ask "begin; update customers set status = 'closed'; insert into customers values (3, 'open'); commit"
    helper.wait_until("the order", 30, function() return owner:ask "select customer from orders" == "3" end)
    assert.equal("3", owner:ask "select id from customers")
  end)

  for number, engine in ipairs(ENGINES) do
    local target <const> = ENGINES[number % 3 + 1]
    it(("deletes a row that a route step moves to another table, from %s to %s"):format(engine, target), function()
      local steps <const> = ([[%s, { "route", into = "_table", routes = { "low: id < 9 and n < 3", "high: n < 99" } },
        { %q, %s }]]):format(source_step(engine), target, address(to, target))
      from[engine]:ask(random_replica.TABLE)
      for _, name in ipairs { "low", "high" } do to[target]:ask((random_replica.TABLE:gsub("items", name))) end
      local body <const> = engine == "postgres"
        and "(select string_agg(md5(g::text), '') from generate_series(1, 200) g)"
      for _, changes in ipairs {
        ("insert into items values (1, 'a', 1, %s), (2, 'b', 2, 'x'), (3, 'c', 3, 'y'), (4, 'd', 4, 'z')")
          :format(body or "'w'"),
        "update items set n = 5 - n", "update items set id = 10 where id = 4; delete from items where id in (2, 3)",
        "update items set status = 'new'", engine == "sqlite" and "delete from items" or "truncate items",
      } do
        from[engine]:ask(changes)
        local result <const> = workflow.run(to.folder, steps)
        assert.equal(0, result.status, result.err)
        assert.not_matches("chooses `_table`", result.err)
        for name, condition in pairs { low = "id < 9 and n < 3", high = "not (id < 9 and n < 3)" } do
          local select <const> = "select id, status, n, length(body) from %s order by 1"
          assert.equal(from[engine]:ask(select:format("items where " .. condition)):gsub("\t", "|"),
            (to[target]:ask(select:format(name)):gsub("\t", "|")))
        end
      end
    end)
  end

  it("is truncated with its source, even if a step changes the table name in `_table`", function()
    from.postgres:ask(replica_cases.SOURCE)
    local steps <const> = source_step "postgres" .. [[, { "set", fields = { _table = "other" } },
      { "sqlite", path = "copy.db", key = "id", create = true }]]
    workflow.succeed(to.folder, steps)
    from.postgres:ask "truncate items; insert into items (id) values (7)"
    workflow.succeed(to.folder, steps)
    assert.equal("7", to.sqlite:ask "select id from other")
  end)

  it("fails `workflow verify` if it has a stale value for a JSON field that no longer occurs in the source", function()
    from.postgres:ask [[create table items (id int primary key, doc text); insert into items values (1, '{"y":2}')]]
    local steps <const> = source_step "postgres" .. [[, { "parse", field = "doc", as = "json" },
      { "sqlite", path = "copy.db", key = "id", create = true }]]
    workflow.succeed(to.folder, steps)
    from.postgres:ask [[update items set doc = '{"x":5}']]
    workflow.succeed(to.folder, steps)
    assert.equal("public.items: equal (1 row)\n", verify().out)
    to.sqlite:ask "update items set y = 2"
    assert.matches("different: 1 changed", verify().out)
  end)

  it("does not lose a row to an update of another table or tenant with the same ID", function()
    from.postgres:ask [[create table a (tenant int, id int, v int, primary key (tenant, id));
      create table b (like a including all);
      insert into a values (1, 1, 1), (1, 2, 1), (2, 1, 1); insert into b values (1, 1, 1)]]
    local steps <const> = source_step("postgres", "'a', 'b'") .. [[,
      { "route", routes = { "ours: _table == 'public.a' and tenant == 1" } },
      { "filter", where = "route == 'ours' and v == 1" },
      { "sqlite", path = "copy.db", table = "a", key = "id", create = true }]]
    workflow.succeed(to.folder, steps)
    from.postgres:ask "update b set v = 2; update a set v = 2 where tenant = 2 or id = 2; delete from b"
    workflow.succeed(to.folder, steps)
    assert.equal("1|1", to.sqlite:ask "select id, v from a")
    assert.equal("public.a: equal (1 row)\npublic.b: equal (0 rows)\n", verify().out)
  end)

  it("is compared with a SQLite source by `workflow verify`, using the destination's column types", function()
    from.sqlite:ask [[create table items (id integer primary key, done boolean, at datetime, price decimal(10, 2),
      ratio real, code text, data blob); insert into items values
      (1, 1, '2026-01-02 10:00:00', 1.5, 0.1, '007', x'00ff'), (2, 0, null, 10, 1e20, '8', null)]]
    for _, engine in ipairs(ENGINES) do
      to[engine]:ask(([[create table items (id int primary key, done boolean, at %s, price decimal(10, 2),
        ratio double precision, code text, data %s)]]):format(
        engine == "postgres" and "timestamp" or "datetime(3)", engine == "postgres" and "bytea" or "blob"))
      helper.remove(to.folder .. "/flow.myco")
      workflow.succeed(to.folder, ("%s, { %q, %s }"):format(source_step "sqlite", engine, address(to, engine)))
      assert.equal("items: equal (2 rows)\n", verify().out, engine)
      to[engine]:ask "update items set code = '7' where id = 1; delete from items where id = 2"
      assert.matches("different: 1 missing, 1 changed (2 rows)", verify().out, 1, true)
    end
  end)

  for engine, change in pairs {
    postgres = "alter table items alter owner type bigint using nullif(owner, 1)",
    mysql = "delete from owners where id = 1",
  } do
    it(("deletes the rows that no longer match a filter when %s copies a table again"):format(engine), function()
      from[engine]:ask [[create table owners (id int primary key); insert into owners values (1), (2);
        create table items (id int primary key, owner int,
          foreign key (owner) references owners (id) on delete set null);
        insert into items values (1, 1), (2, 2)]]
      local steps <const> = source_step(engine):gsub("}$", engine == "postgres" and "columns = 'add' }" or "}") .. [[,
        { "filter", where = "owner is not null" }, { "sqlite", path = "copy.db", create = true }]]
      workflow.succeed(to.folder, steps)
      from[engine]:ask(change)
      workflow.succeed(to.folder, steps)
      assert.equal("2|2", to.sqlite:ask "select id, owner from items")
    end)
  end

  it("is checked by `workflow verify` through steps that change types, keys and nested values", function()
    from.postgres:ask [[create table items (id int primary key, cents int, mail text, at text, doc jsonb, line text);
      insert into items select i, i * 125, i || '@example.com', '2026-12-24 18:30:00+01',
        jsonb_build_object('kind', 'news', 'secret', i), 'level=warn' from generate_series(1, 9) i]]
    for _, engine in ipairs(ENGINES) do
      local steps <const> = source_step "postgres" .. ([[,
        { "compute", fields = { euros = "cents / 100", large = "cents > 500", kind = "doc.kind", none = "doc.none" } },
        { "cast", fields = { at = "timestamp" } }, { "drop", fields = { "doc.secret" } }, { "trim" },
        { "parse", field = "line", as = "logfmt" }, { "hash", fields = { "id" } }, { "mask", fields = { "mail" } },
        { "filter", where = "_op != 'truncate' and cents > 125" },
        { %q, %s, table = "items", key = "id", create = true }]]):format(engine, address(to, engine))
      helper.remove(to.folder .. "/flow.myco")
      workflow.succeed(to.folder, steps)
      assert.equal("public.items: equal (8 rows)\n", verify().out, engine)
      to[engine]:ask "update items set euros = 3 where cents = 250; update items set level = 'info' where cents = 375"
      to[engine]:ask "delete from items where cents = 500"
      local result <const> = verify()
      assert.equal(1, result.status)
      assert.matches("different: 1 missing, 2 changed (8 rows)", result.out, 1, true)
    end
  end)
end)
