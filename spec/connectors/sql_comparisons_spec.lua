-- Checks that a filter step selects the same rows as the same condition in the source's SQL, or else that the workflow
-- warns of the difference.

local created_tables <const> = require "spec.support.created_tables"
local helper <const> = require "spec.support.helper"
local mysql <const> = require "spec.support.mysql"
local postgres <const> = require "spec.support.postgres"
local retry_failed_records <const> = require "mycorrizal.workflow.failures.retry_failed_records"
local state_store <const> = require "mycorrizal.workflow.engine.state_store"
local workflow <const> = require "spec.support.workflow_once"

local UUID <const> = "a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11"
local COLUMNS <const> = "id int %s, b boolean not null, ch char(5) not null, v varchar(9), u %s, raw %s, "
  .. "at timestamp null, word %s, size %s"
local TYPES <const> = {
  postgres = { "uuid", "bytea", "text collate any_case", "sizes" },
  mysql = { "uuid", "varbinary(9)", "text", "enum('small', 'large')" },
  sqlite = { "text", "blob", "text collate nocase", "text" },
}
local VALUES <const> = {
  ("true, 'ab', 'Paid', '%s', 'ab', '2026-01-01 10:00:00', 'Paid', 'small'"):format(UUID),
  "false, 'abc', '12', null, 'cd', '2026-01-01 08:00:00', 'open', 'large'",
  "true, 'abcde', null, null, null, null, null, null",
}

-- Each condition is valid both in a filter and in the SQL of the listed engines (p: PostgreSQL, m: MySQL, s: SQLite).
-- `warns` lists the engines whose result may differ, and `of` is a part of the expected warning.
local CONDITIONS <const> = {
  { "b = true", "pms" }, { "b != true", "pms" }, { "not b", "pms" }, { "b in (false)", "pms" }, { "b = 't'", "p" },
  { "coalesce(b, false) = true", "pms" }, { "id = '1' or id > '4'", "pms" }, { "'2' <> id", "pms" },
  { "ch = 'ab'", "pms", warns = "m", of = "ignore case" }, { "ch in ('abc  ', 'x')", "p" }, { "length(ch) = 2", "pms" },
  { "upper(ch) != 'AB'", "pms" }, { "concat(ch, '-') = 'ab   -'", "p" }, { ("u = '%s'"):format(UUID:upper()), "pm" },
  { ("u = '%s'"):format((UUID:gsub("-", ""))), "pm" }, { "raw = 'ab'", "pm" },
  { "at >= '2026-01-01 09:00:00'", "pms" }, { "lower(v) = 'paid'", "pms" }, { "v is not null and v != '12'", "pms" },
  -- A polled query's result does not show that a column is an enum.
  { "size = 'small'", "pms", warns_if_polled = "m", of = "ignore case" },
  { "v = 'paid'", "pms", warns = "m", of = "ignore case" },
  { "word = 'paid'", "pms", warns = "pms", of = "ignore case" },
  { "size = 'SMALL'", "m", warns = "m", of = "ignore case" }, { "size > 'large'", "p", warns = "p", of = "order" },
  { "v < 'a'", "p", warns = "p", of = "order" }, { "v = 12", "ms", warns = "ms", of = "in quotes" },
  { "v != '12'", "pms", warns = "pms", of = "is not null" },
  { "not (id = 2 or at > '2026-01-01 09:00:00')", "pms", warns = "pms", of = "is not null" },
  { "ID = 1", "pms", warns = "pms", of = "spelled id" },
}

describe("a workflow with a SQL source", function()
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

  local function source_step(engine, is_polled)
    local address <const> = engine == "sqlite" and ("path = %q"):format(from.folder .. "/copy.db")
      or ("url = %q"):format(from[engine].url)
    if is_polled then return ("{ %q, name = 'source', %s, table = 'items' }"):format(engine, address) end
    return ("{ '%s-changes', name = 'source', %s, tables = 'items', %s }"):format(
      engine, address, engine == "sqlite" and "triggers = true" or "")
  end

  local function command(name) return helper.run { "workflow", name, to.folder .. "/flow.lua" } end

  local function create_source(engine, kind)
    if engine == "postgres" then
      from.postgres:ask [[create type sizes as enum ('small', 'large');
        create collation any_case (provider = icu, locale = 'und-u-ks-level2', deterministic = false)]]
    end
    from[engine]:ask(("create table items (%s)"):format(
      COLUMNS:format(kind == "without a key" and "not null" or "primary key", table.unpack(TYPES[engine]))))
    if kind == "without a key" then from.postgres:ask "alter table items replica identity full" end
  end

  local function compare(engine, kind)
    create_source(engine, kind)
    local steps <const>, initial <const> = { source_step(engine, kind == "polled") }, engine:sub(1, 1)
    local tables <const>, conditions <const> = {}, {}
    for i, condition in ipairs(CONDITIONS) do
      if condition[2]:find(initial) then
        conditions[i] = condition
        tables[#tables + 1] = ("create table r%d (id int %s);"):format(
          i, kind ~= "without a key" and "primary key" or "")
        steps[#steps + 1] = ([[{ "filter", name = "f%d", after = "source", where = %q },
          { "sqlite", name = "r%d", path = "copy.db", table = "r%d", columns = "ignore", key = %s }]]):format(
          i, condition[1], i, i, kind == "polled" and "'id'" or "nil")
      end
    end
    to.sqlite:ask(table.concat(tables))
    for round = 0, 1 do
      for i, row in ipairs(VALUES) do
        from[engine]:ask(("insert into items values (%d, %s)"):format(3 * round + i, row))
      end
      if round == 1 and kind ~= "polled" then
        from[engine]:ask "update items set b = not b, ch = 'abc' where id < 3; update items set id = 9 where id = 4"
      end
      local _, log <const> = workflow.succeed(to.folder, table.concat(steps, ",\n"))
      for i, condition in pairs(conditions) do
        local warning <const> = log:match(("f%d: (the condition[^\n]*)"):format(i))
        if (condition.warns or kind == "polled" and condition.warns_if_polled or ""):find(initial) then
          assert.matches(condition.of, warning or condition[1], 1, true)
        else
          assert.same({ from[engine]:ask(("select id from items where %s order by id"):format(condition[1])) },
            { to.sqlite:ask(("select id from r%d order by id"):format(i)), warning }, condition[1])
        end
      end
    end
    if engine == "sqlite" or kind == "polled" then return end
    local verified <const> = command "verify"
    assert.equal(0, verified.status, verified.out)
    assert.matches("ignore case", verified.err)
  end

  for _, engine in ipairs { "postgres", "mysql", "sqlite" } do
    for _, kind in ipairs { "with changes", "polled", engine == "postgres" and "without a key" or nil } do
      it(("filters the same rows as a WHERE clause in %s, "
        .. "or warns of the difference (source: %s)"):format(engine, kind), function() compare(engine, kind) end)
    end
  end

  it("deletes the replica's row if its space-padded char(n) key no longer matches the filter", function()
    from.postgres:ask "create table items (code char(5) primary key); insert into items values ('ab'), ('cd')"
    local steps <const> = source_step "postgres" .. [[, { "rename", fields = { code = "id" } },
      { "filter", where = "id in ('ab', 'cd')" }, { "sqlite", path = "copy.db", key = "id", create = true }]]
    workflow.succeed(to.folder, steps)
    from.postgres:ask "update items set code = 'x' where code = 'ab'"
    workflow.succeed(to.folder, steps)
    assert.equal("cd", to.sqlite:ask "select trim(id) from items")
  end)

  it("ignores the padding of a char(n) value in a filter when a failed record is retried", function()
    from.postgres:ask "create table items (id int primary key, code char(5)); insert into items values (1, 'ab')"
    local steps <const> = source_step("postgres", true):gsub("}$", ", by = 'id', margin = '1ms' }")
      .. [[, { "compute", fields = { n = "1 / %d" } }, { "filter", where = "code = 'ab'" }, { "stdout" }]]
    assert.matches('"failed":1', workflow.run(to.folder, steps:format(0)).err)
    local node <const> = helper.open_node(to.folder, { name = "workflow", data = to.folder .. "/flow.myco" })
    local store <const> = assert(state_store.open(node))
    for key in store.failed:scan "flow/" do assert(retry_failed_records.request_replay(store, { key })) end
    node:close()
    assert.matches('"id":1', (workflow.succeed(to.folder, steps:format(1))))
  end)

  it("passes `workflow verify` if the destination ignores a source column, "
    .. "but not if another column differs", function()
    from.postgres:ask "create table items (id int primary key, n int, more text); insert into items values (1, 1, 'x')"
    to.sqlite:ask "create table items (id int primary key, n int)"
    workflow.succeed(to.folder, source_step "postgres" .. ", { 'sqlite', path = 'copy.db', columns = 'ignore' }")
    assert.equal("public.items: equal (1 row)\n", command("verify").out)
    to.sqlite:ask "update items set n = 2"
    assert.matches("1 changed", command("verify").out)
  end)

  it("gets a warning from `workflow check` if a filter compares text that MySQL would compare "
    .. "case-insensitively", function()
    for where, warns in pairs { ["v = 'paid'"] = true, ["lower(v) = 'paid' and _op != 'delete'"] = false } do
      helper.write(to.folder .. "/flow.lua", ("return { %s, { 'filter', where = %q }, { 'stdout' } }"):format(
        source_step "mysql", where))
      assert.equal(warns, command("check").err:find "ignore case" ~= nil, where)
    end
  end)

  for _, engine in ipairs { "postgres", "mysql", "sqlite" } do
    it(("can filter by a generated column of %s, "
      .. "or fails if the source does not send that column"):format(engine), function()
      from[engine]:ask [[create table items (id int primary key, n int, g int generated always as (n * 2) stored);
        insert into items (id, n) values (1, 1), (2, 20)]]
      to.sqlite:ask "create table items (id int primary key)"
      local function definition(step)
        return source_step(engine) .. (", %s, { 'sqlite', path = 'copy.db', columns = 'ignore' }"):format(step)
      end
      local step = "{ 'filter', where = 'g > 10' }"
      for _, reader in ipairs(engine ~= "postgres" and {} or {
        step, "{ 'format', fields = { x = '{g}' } }",
        "{ 'rename', fields = { g = 'x' } }, { 'sample', by = 'x', one_in = 2 }",
      }) do
        local ran <const> = workflow.run(to.folder, definition(reader))
        assert.equal(1, ran.status)
        assert.matches("does not send the generated column g.*`compute`", ran.err)
        step = "{ 'compute', fields = { g = 'n * 2' } }, { 'filter', where = 'g > 10' }"
      end
      workflow.succeed(to.folder, definition(step))
      from[engine]:ask "update items set n = 21 - n"
      workflow.succeed(to.folder, definition(step))
      assert.equal("1", to.sqlite:ask "select id from items")
      if engine ~= "postgres" then return end
      assert.equal("public.items: equal (1 row)\n", command("verify").out)
      helper.write(to.folder .. "/flow.lua", ("return { %s }"):format(definition "{ 'filter', where = 'g > 10' }"))
      assert.matches("not compared: .*generated column g", command("verify").out)
    end)
  end
end)
