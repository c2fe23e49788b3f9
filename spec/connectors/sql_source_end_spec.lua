-- Without a polling column (`by`), a run of a SQL source ends at the highest key that existed when the run began.
-- It reads every row up to that key, or fails.

local common <const> = require "mycorrizal.workflow.conformance.common"
local created <const> = require "spec.support.created_tables"
local module <const> = require "mycorrizal.modules.loader"
local mysql <const> = require "spec.support.mysql"
local postgres <const> = require "spec.support.postgres"

describe("a SQL source without a polling column (`by`)", function()
  if postgres.why_not() or mysql.why_not() then return pending(postgres.why_not() or mysql.why_not()) end
  local server, maria, databases, warnings
  local sources <const> = {}

  local function source_of(kind)
    sources[kind] = sources[kind] or assert(module.declaration("connectors", kind)).source
    return sources[kind]
  end

  setup(function()
    server, maria = postgres.start(), mysql.start()
    databases = created.new(server, maria)
  end)
  teardown(function()
    databases:remove()
    server:stop()
    maria:stop()
  end)

  -- Returns the values of the column n, and the last position. Calls `between` after each batch.
  local function run(kind, options, position, between)
    options.url, options.path = databases[kind].url, kind == "sqlite" and databases.folder .. "/copy.db" or nil
    local place <const> = { side = source_of(kind), options = options }
    local context <const> =
      common.new_context(place, { once = true, batch_size = 16384, positions = { rows = position } })
    warnings = {}
    context.log = function(level, text) warnings[#warnings + 1] = level == "warn" and text or nil end
    local handle <const> = assert(place.side.open(common.options(place), context))
    local _ <close> = setmetatable({}, { __close = function() place.side.close(handle) end })
    local values <const> = {}
    for _ = 1, 200 do
      local batch <const>, message, at = place.side.read(handle)
      if not batch then
        if message then error(message, 0) end
        return values, position
      end
      for row in batch:rows() do values[#values + 1] = row.n end
      position = at
      if between then between() end
    end
    error "the run does not end"
  end

  for _, kind in ipairs { "postgres", "mysql", "sqlite" } do
    for _, form in ipairs { "table", "query" } do
      it(("finishes while rows are appended to a %s %s, and the next run reads them"):format(kind, form), function()
        local database <const>, name <const> = databases[kind], "appended_" .. form
        local options <const> = form == "table" and { table = name }
          or { query = "select * from " .. name, key = { "word", "n" } }
        database:ask(("create table %s (n int, word varchar(9), primary key (word, n))"):format(name))
        local values, position = run(kind, options)
        assert.same({}, values)

        local rows <const>, expected <const> = {}, {}
        for n = 1, 100 do rows[n], expected[n] = ("(%d, '%s')"):format(n, n < 50 and "a" or "it''s"), n end
        database:ask(("insert into %s values %s"):format(name, table.concat(rows, ", ")))
        local last = 100
        values, position = run(kind, options, position, function()
          last = last + 1
          database:ask(("insert into %s values (%d, 'it''s')"):format(name, last))
          if form == "query" then database:ask(("delete from %s where n = 100"):format(name)) end
        end)
        -- The last row may have been deleted before the source read it.
        if form == "query" and not values[100] then expected[100] = nil end
        assert.same(expected, values)
        assert.is_true(position.done)
        values = run(kind, options, position)
        assert.equal(last, values[#values])
      end)
    end
  end

  -- Creates a table of 600 rows that need several pages. `id` is an expression of the row's number n.
  local function fill(kind, name, constraint, id)
    databases[kind]:ask(([[create table %s (id int, n int, note text%s); insert into %s
      with recursive s(n) as (select 1 union all select n + 1 from s where n < 600) select %s, n, '%s' from s]])
      :format(name, constraint, name, id, ("x"):rep(100)))
  end

  -- Calls `fn` while a function of a source's driver is replaced by `wrapper`, which also receives the original.
  local function with_driver(kind, name, wrapper, fn)
    local driver <const> = source_of(kind).driver
    local original <const> = driver[name]
    local _ <close> = setmetatable({}, { __close = function() driver[name] = original end })
    driver[name] = function(...) return wrapper(original, ...) end
    fn()
  end

  for _, kind in ipairs { "postgres", "mysql", "sqlite" } do
    it(("does not skip rows that share a key in %s"):format(kind), function()
      fill(kind, "shared", ", unique (id, n)", "case when n < 10 then n else 10 end")
      for _, options in ipairs { { table = "shared" }, { query = "select * from shared" } } do
        options.key = { "id" }
        if kind == "postgres" then
          assert.equal(600, #run(kind, options))
        else
          assert.error_matches(function() run(kind, options) end, "several rows have the same value in id")
        end
      end
      assert.equal(3, #run(kind, { query = "select 1 as id, n from shared where n <= 3", key = { "id" } }))
    end)

    it(("does not count the rows of a key in %s if an index makes it unique"):format(kind), function()
      fill(kind, "indexed", ", primary key (n), unique (id)", "-n")
      with_driver(kind, "rows_with", function() error "the source counts rows" end, function()
        for _, key in ipairs { false, { "id" }, { "note", "id" } } do
          assert.equal(600, #run(kind, { table = "indexed", key = key or nil }))
        end
      end)
    end)

    it(("fails if %s compares a key differently than it sorts it"):format(kind), function()
      fill(kind, "misread", ", primary key (id)", "n")
      for _, misread in ipairs { "0", "1000" } do
        with_driver(kind, "page", function(page, handle, after, ...)
          return page(handle, after and { misread }, ...)
        end, function()
          assert.error_matches(function() run(kind, { query = "select * from misread", key = { "id" } }) end,
            "cannot read the rows in the order of id")
        end)
      end
    end)
  end

  for kind, expression in pairs { postgres = "now()", mysql = "uuid()", sqlite = "random()" } do
    it(("fails if a key in %s changes with each query"):format(kind), function()
      fill(kind, "volatile", "", "n")
      local options <const> = { query = ("select %s as t, n from volatile"):format(expression), key = { "t", "n" } }
      assert.error_matches(function() run(kind, options) end, "the values of t, n change between queries")
      options.key = { "n" }
      assert.equal(600, #run(kind, options))
    end)
  end

  for _, kind in ipairs { "postgres", "mysql", "sqlite" } do
    it(("fails if a key in %s changes with a clock that advances during the scan"):format(kind), function()
      fill(kind, "ticking", "", "n")
      databases[kind]:ask "create table clock (t int); insert into clock values (0)"
      for _, step in ipairs { 1, -1 } do
        local options <const> = { query = "select null as x, ticking.*, t from ticking, clock", key = { "t", "n" } }
        local function advance() databases[kind]:ask("update clock set t = t + " .. step) end
        assert.error_matches(function() run(kind, options, nil, advance) end, "the values of t, n change between")
      end
    end)
  end

  it("warns if a scan resumes after a key that no longer exists", function()
    fill("sqlite", "restarted", "", "n")
    local options <const> = { query = "select * from restarted", key = { "id" } }
    local _, position <const> = run("sqlite", options)
    position.done = nil
    run("sqlite", options, position)
    assert.same({}, warnings)
    databases.sqlite:ask "update restarted set id = -id"
    run("sqlite", options, position)
    assert.matches("the values of id change between queries", table.concat(warnings))
  end)

  it("does not fail if the last rows are replaced during a scan, and other columns than the key change", function()
    fill("sqlite", "sessions", "", "n")
    run("sqlite", { query = "select *, random() as age from sessions", key = { "id" } }, nil, function()
      databases.sqlite:ask "update sessions set id = id + 1000 where n > 3"
    end)
  end)

  it("warns if all rows are replaced during a scan, or if `by` changes with each query", function()
    fill("sqlite", "shifting", "", "1")
    run("sqlite", { query = "select * from shifting", key = { "id", "n" } }, nil, function()
      databases.sqlite:ask "delete from shifting; insert into shifting (id, n) values (701, 1), (702, 1), (703, 1)"
    end)
    assert.matches("the values of id, n change between queries", table.concat(warnings))
    run("postgres", { query = "select now() as t, 1 as n", key = { "n" }, by = "t", margin = 0 })
    assert.matches("the values of t, n change between queries", table.concat(warnings))
  end)

  it("reads a query whose last row is replaced several times at the start", function()
    fill("sqlite", "replaced", "", "n")
    local remaining = 3
    with_driver("sqlite", "highest", function(highest, handle)
      if remaining > 0 then databases.sqlite:ask "update replaced set id = id + 1 where n = 600" end
      remaining = remaining - 1
      return highest(handle)
    end, function()
      assert.equal(600, #run("sqlite", { query = "select * from replaced", key = { "id" } }))
    end)
    assert.same({}, warnings)
  end)

  for _, kind in ipairs { "postgres", "mysql", "sqlite" } do
    it(("reads a %s query whose last row is always short-lived"):format(kind), function()
      fill(kind, "queue", "", "n")
      with_driver(kind, "highest", function(highest, handle)
        local key <const> = highest(handle)
        databases[kind]:ask "update queue set id = id + 1 where n = 600"
        return key
      end, function()
        assert.equal(599, #run(kind, { query = "select * from queue", key = { "id" } }))
      end)
      assert.matches("the values of id change between queries", table.concat(warnings))
    end)
  end

  it("does not look for the highest key of a polled query when it resumes", function()
    fill("sqlite", "resumed", "", "n")
    local options <const> = { query = "select * from resumed", key = { "id" }, by = "n", margin = 0 }
    local _, position <const> = run("sqlite", options)
    with_driver("sqlite", "highest", function() error "the query was sorted" end, function()
      assert.same({}, (run("sqlite", options, assert(position))))
    end)
  end)

  it("reads all rows of a PostgreSQL table whose child tables have the same keys", function()
    fill("postgres", "parent", ", primary key (id)", "n")
    for child = 1, 6 do
      databases.postgres:ask(([[create table child%d (primary key (id)) inherits (parent);
        insert into child%d select id, n + 600 * %d, note from only parent]]):format(child, child, child))
    end
    local values <const> = run("postgres", { table = "parent" })
    table.sort(values)
    for n = 1, 4200 do assert.equal(n, values[n]) end
    assert.equal(4200, #values)
  end)

  it("fails if more PostgreSQL rows share a key than fit into a page", function()
    local options <const> = { query = "select 1 as id, n from generate_series(1, 50001) n", key = { "id" } }
    assert.error_matches(function() run("postgres", options) end, "several rows have the same value in id")
  end)

  it("finishes if the spelling of the highest key differs between queries", function()
    databases.sqlite:ask "create table words (w text collate nocase primary key, n); insert into words values ('a', 1)"
    with_driver("sqlite", "highest", function() return { "'A'" } end, function()
      assert.same({ 1 }, (run("sqlite", { table = "words" })))
    end)
  end)

  it("fails if it cannot check a scan that ends before the highest key", function()
    databases.sqlite:ask "create table unchecked (n integer primary key); insert into unchecked values (1)"
    local results <const> = { { { "0" } }, { nil, "the disk failed", "EIO" } }
    with_driver("sqlite", "highest", function() return table.unpack(table.remove(results, 1), 1, 3) end, function()
      assert.error_matches(function() run("sqlite", { table = "unchecked" }) end, "the disk failed")
    end)
  end)

  it("runs a PostgreSQL query twice to find its highest key, and then twice per page", function()
    -- Advisory locks count the evaluations, because a read-only session cannot write.
    databases.postgres:ask [[create function counted() returns table (n int) language plpgsql as $$ begin
      perform set_config('spec.count', (coalesce(current_setting('spec.count', true), '0')::int + 1)::text, false);
      perform pg_advisory_lock(current_setting('spec.count')::int);
      return query select generate_series(1, 10); end $$]]
    local count
    run("postgres", { query = "select * from counted()", key = { "n" } }, nil, function()
      count = databases.postgres:ask "select count(*) from pg_locks where locktype = 'advisory'"
    end)
    assert.equal("6", count) -- Two more evaluations check the key for NULL and read the first rows.
  end)
end)
