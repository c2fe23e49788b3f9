-- A SQL source that polls by a column with duplicate values must not lose a row silently. It either reads the rows with
-- the last value again, or fails. Neither may it lose rows whose keys tie only when MySQL sorts them.

local changes <const> = require "spec.support.mysql_changes"
local helper <const> = require "spec.support.helper"
local mysql <const> = require "spec.support.mysql"
local postgres <const> = require "spec.support.postgres"
local source_driver <const> = require "spec.support.source_driver"
local workflow <const> = require "spec.support.workflow_once"

local ROUNDS <const> = 10

describe("a SQL source that polls by a column with duplicate values", function()
  local folder

  before_each(function() folder = helper.new_folder() end)
  after_each(function() helper.remove(folder) end)

  local function sqlite(file, sql)
    local ran <const> = helper.run_program { "sqlite3", ("%s/%s"):format(folder, file), sql }
    assert.equal(0, ran.status, ran.err)
    return (ran.out:gsub("\n$", ""))
  end

  local function add(ask, first, last, batch)
    local rows <const> = {}
    for id = first, last do
      rows[#rows + 1] = ("(%d, %d, '%s')"):format(id, batch, ("x"):rep(400))
    end
    ask("insert into visits values " .. table.concat(rows, ", "))
  end

  local function check_appending(step, ask)
    local function poll()
      local ran <const> = workflow.run(folder,
        ("{ %s, table = 'visits', by = 'batch', margin = '1ms' }, { 'stdout' }"):format(step))
      return ran, select(2, ran.out:gsub("\n", ""))
    end
    local function assert_reads(expected)
      local ran <const>, count <const> = poll()
      assert.same({ 0, expected }, { ran.status, count }, ran.err)
      return ran.err
    end
    local function assert_stops(message)
      for _ = 1, 2 do
        local ran <const>, count <const> = poll()
        assert.same({ 1, 0 }, { ran.status, count })
        assert.matches(message, ran.err)
      end
      helper.remove(folder .. "/flow.myco")
    end
    add(ask, 1000, 1199, 1) -- These rows need several pages.
    assert_reads(200)
    add(ask, 1200, 1209, 1)
    assert_reads(10)
    ask "update visits set batch = 2 where id = 1000"
    add(ask, 500, 509, 2)
    assert_reads(11)
    ask "delete from visits where id = 500"
    assert.not_matches("same value", assert_reads(0))
    ask "update visits set note = 'again' where id = 501"
    assert.matches("have changed, but still have the same value in the column batch", assert_reads(0))
    add(ask, 1, 3, 2)
    ask "update visits set batch = 3 where id between 502 and 504"
    assert_stops "3 new rows have the same value in the column batch"
    add(ask, 2000, 2299, 3) -- The source cannot track this many rows individually.
    assert_reads(522)
    ask "delete from visits where id between 2100 and 2149"
    assert.not_matches("same value", assert_reads(0))
    ask "delete from visits where id = 2150; update visits set note = 'again' where id = 2151"
    assert.matches("have changed, but still have the same value in the column batch", assert_reads(0))
    add(ask, 4, 4, 3)
    ask "delete from visits where id > 2290"
    assert_stops "1 new rows have the same value in the column batch"
    for first = 3000, 3400, 200 do add(ask, first, first + 199, 4) end
    assert_reads(1063)
    ask "update visits set batch = 5 where id = 3005"
    assert_reads(1)
    ask "update visits set batch = 6 where id >= 3000"
    assert_reads(600)
    ask "delete from visits where id between 3100 and 3499" -- The source cannot identify this many deleted rows.
    assert_stops "new rows may have the same value in the column batch"
    ask "delete from visits where batch > 3"
  end

  -- The second replica is sometimes restored from a backup, as if the workflow had crashed between the two commits.
  local function check_replicas(step, ask)
    local replica <const> = "{ 'sqlite', name = %q, after = 'source', path = %q, table = 'visits', key = 'id', "
      .. "create = true }"
    local steps <const> = ("{ %s, name = 'source', table = 'visits', by = 'batch', margin = '1ms' }, %s, %s"):format(
      step, replica:format("first", "first.db"), replica:format("second", "second.db"))
    local rows <const>, batch = "select id, batch, length(note) from visits order by id", 4
    math.randomseed(#step:match "%a+")
    helper.remove(folder .. "/flow.myco")
    for round = 1, ROUNDS do
      add(ask, 900 - round, 900 - round, batch - 1)
      ask(("update visits set note = '%s' where batch = %d and id %% 3 = %d"):format(
        ("y"):rep(round), batch - 1, math.random(0, 2)))
      if round % 3 == 0 then
        ask(("update visits set batch = %d where id %% 97 = %d"):format(batch, math.random(0, 96)))
        batch = batch + 1
      end
      local backup <const> = round % 4 == 0 and sqlite("second.db", ".backup " .. folder .. "/old.db")
      workflow.succeed(folder, steps)
      if backup then
        sqlite("second.db", ".restore " .. folder .. "/old.db")
        workflow.succeed(folder, steps)
      end
      local expected <const> = ask(rows):gsub("\t", "|")
      assert.same({ expected, expected }, { sqlite("first.db", rows), sqlite("second.db", rows) }, "round " .. round)
    end
  end

  local function check(step, ask)
    ask "create table visits (id int primary key, batch int, note text)"
    check_appending(step, ask)
    check_replicas(step, ask)
  end

  it("never skips a new row silently in SQLite", function()
    check("'sqlite', path = 'shop.db'", function(sql) return sqlite("shop.db", sql) end)
  end)

  it("never skips a new row silently in PostgreSQL", function()
    if postgres.why_not() then return pending(postgres.why_not()) end
    local server <close> = postgres.start()
    check(("'postgres', url = %q"):format(server.url), function(sql) return server:ask(sql) end)
  end)

  it("never skips a new row silently in MySQL", function()
    if mysql.why_not() then return pending(mysql.why_not()) end
    local server <const> = mysql.start()
    finally(function() server:stop() end)
    check(("'mysql', url = %q"):format(server.url), function(sql) return server:ask(sql) end)
  end)
end)

local busted <const> = { describe = describe, pending = pending, setup = setup, teardown = teardown }

changes.each_engine(busted, "paging by keys that MySQL sorts and compares differently", function(server)
  local ROWS <const> = 150
  local URL <const> = "concat(repeat('p', 540), sha2(n, 256))"
  local TABLES <const> = {
    plain = { "id varchar(700) collate utf8mb4_unicode_ci, primary key (id)", URL },
    kinds = { "id varchar(700) collate utf8mb4_bin, primary key (kind, id)", URL },
    prefix = { "id text collate utf8mb4_unicode_ci, primary key (id(700))", URL },
    longest = { "id varbinary(3000), primary key (kind, id)", "concat(repeat('p', 2900), sha2(n, 256))" },
    tails = { "id text character set latin1, primary key (id(64))", "concat(sha2(n, 256), repeat('é', 5000))" },
    bits = { "id bit(64), primary key (id)", "18446744073709551615 - n * 1000" },
    flags = { "id bit(1), primary key (id, n)", "n % 2" },
  }
  local folder

  local function create(name, definition, id)
    server():ask(([[create table %s (n int, kind enum('b', 'a'), at int, %s); insert into %s
      with recursive s(n) as (select 1 union all select n + 1 from s where n < %d) select n, n %% 2 + 1, 1, %s from s]])
      :format(name, definition, name, ROWS, id))
  end

  setup(function()
    folder = helper.new_folder()
    for name, parts in pairs(TABLES) do create(name, parts[1], parts[2]) end
  end)
  teardown(function() helper.remove(folder) end)

  local function assert_reads_all(options)
    options.url, options.margin = server().url, 0
    options.every, options.patience = 1, 60
    local reader <const> = source_driver.new(require("connectors.mysql").source, options, folder):open { once = true }
    local _ <close> = setmetatable({}, { __close = function() reader:close() end })
    local seen <const>, count = {}, 0
    repeat
      local batch <const>, message = reader.side.read(reader.handle)
      if not batch and message then error(message, 0) end
      for row in batch and batch:rows() or function() end do
        assert.is_nil(seen[row.n], options.table)
        seen[row.n], count = true, count + 1
      end
    until not batch
    assert.equal(ROWS, count, options.table)
  end

  it("reads each row once, with and without `by`", function()
    for name in pairs(TABLES) do
      assert_reads_all { table = name }
      assert_reads_all { table = name, by = "at" }
    end
  end)

  it("copies and verifies each row with mysql-changes", function()
    workflow.succeed(folder, ("{ 'mysql-changes', url = %q, tables = 'mycorrizal.*' }, "
      .. "{ 'sqlite', path = 'copy.db', create = true }"):format(server().url))
    local ran <const> =
      helper.run_program { helper.build .. "/bin/mycorrizal", "workflow", "verify", folder .. "/flow.lua" }
    for name in pairs(TABLES) do assert.matches(("%s: equal (%d rows)"):format(name, ROWS), ran.out, 1, true) end
  end)

  it("fails if keys are equal in more bytes than the server can sort", function()
    finally(function() server():ask "drop table huge" end)
    create("huge", "id mediumtext collate utf8mb4_unicode_ci", "concat(repeat('p', 40000), sha2(n, 256))")
    assert.error_matches(function() assert_reads_all { table = "huge", key = { "id" } } end, "max_sort_length")
  end)

  it("does not skip keys that differ only in case or accents under a collation with several levels", function()
    if not server():ask("select version()"):find "MariaDB" then return end
    finally(function() server():ask "drop table levels" end)
    local similar <const> = "concat(n div 7, repeat('p', 30), elt(n % 7 + 1, 'Áa', 'AA', 'Aa', 'áa', 'aA', 'aá', 'aa'))"
    local function check(column_type, id, collation)
      server():ask "drop table if exists levels"
      create("levels", ("id %s collate utf8mb4_%s"):format(column_type, collation or "uca1400_as_cs"), id)
      server():ask "alter table levels add note text default (repeat('x', 500))"
      assert_reads_all { table = "levels", key = { "id" } }
    end
    check("varchar(40)", similar)
    check("varchar(600)", similar)
    check("varchar(600)", "concat(n div 4, repeat('p', 30), elt(n % 4 + 1, 'aa', 'aá', 'áa', 'áá'))", "thai_520_w2")
    check("text", "n")
    assert.error_matches(function() check("text", similar) end, "max_sort_length")
  end)

  it("fails only for keys that it cannot sort if the server rejects a higher max_sort_length", function()
    local sessions <const> = require "connectors.mysql.session"
    local open <const> = sessions.open
    finally(function() sessions.open = open end)
    sessions.open = function(...)
      local session <const> = assert(open(...))
      local execute <const> = session.execute
      function session:execute(sql) return execute(self, (sql:gsub("^set max_sort_length", "set unknown"))) end
      return session
    end
    assert_reads_all { table = "plain" }
    assert_reads_all { table = "tails" }
    assert.error_matches(function() assert_reads_all { table = "prefix" } end, "max_sort_length")
  end)
end)
