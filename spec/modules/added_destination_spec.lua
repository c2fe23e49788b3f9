-- A destination that is added to a change data capture workflow gets the existing rows, or the workflow stops.

local helper <const> = require "spec.support.helper"
local mysql <const> = require "spec.support.mysql"
local postgres <const> = require "spec.support.postgres"

for kind, support in pairs { postgres = postgres, mysql = mysql } do
  describe(("a destination that is added to an existing %s-changes workflow"):format(kind), function()
    local server, folder

    if support.why_not() then return pending(support.why_not()) end
    setup(function()
      server = kind == "mysql" and mysql.start_with_binlog("mariadb"):fresh() or postgres.start_logical()
    end)
    teardown(function() server:stop() end)
    before_each(function()
      folder = helper.new_folder()
      server:ask "drop table if exists t; create table t (id int primary key); insert into t values (1), (2), (3)"
    end)
    after_each(function() helper.remove(folder) end)

    local function run(copy, names, ...)
      local steps <const> = { ("{ '%s-changes', url = %q, tables = 't', copy = %s }"):format(kind, server.url, copy) }
      for _, name in ipairs(names) do
        table.insert(steps, ("{ 'sqlite', name = %q, path = '%s.db', create = true }"):format(name, name))
      end
      local file <const> = helper.write(folder .. "/flow.lua", ("return { %s }"):format(table.concat(steps, ", ")))
      return helper.run { "workflow", "run", file, "--once", ... }
    end

    local function succeed(...)
      local ran <const> = run(...)
      assert.equal(0, ran.status, ran.err)
    end

    local function ids(name)
      local sql <const> = "select group_concat(id) from (select id from t order by id)"
      return helper.run_program { "sqlite3", ("%s/%s.db"):format(folder, name), sql }.out
    end

    it("stops the workflow with an error until it is run with --from start, which copies the tables", function()
      succeed(true, { "old" })
      server:ask "insert into t values (4)"
      succeed(true, { "old" })
      for _ = 1, 2 do
        local ran <const> = run(true, { "old", "new" })
        assert.not_equal(0, ran.status)
        assert.matches("a destination was added.*%-%-from start", ran.err)
      end
      succeed(true, { "old", "new" }, "--from", "start", "--yes")
      assert.same({ "1,2,3,4\n", "1,2,3,4\n" }, { ids "old", ids "new" })
    end)

    it("receives only the changes that the other destinations have not received yet, if copy = false", function()
      succeed(false, { "old" })
      server:ask "insert into t values (4)"
      succeed(false, { "old" })
      server:ask "insert into t values (5)"
      succeed(false, { "old", "new" })
      assert.same({ "4,5\n", "5\n" }, { ids "old", ids "new" })
    end)
  end)
end
