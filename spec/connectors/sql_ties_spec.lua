-- A SQL source that polls by a column with equal values stops if a new row sorts before those that it has read.

local helper <const> = require "spec.support.helper"
local mysql <const> = require "spec.support.mysql"
local postgres <const> = require "spec.support.postgres"
local workflow <const> = require "spec.support.workflow_once"

describe("polling by a column with ties", function()
  local folder

  before_each(function() folder = helper.new_folder() end)
  after_each(function() helper.remove(folder) end)

  local function check(step, ask)
    local function poll(by)
      local ran <const> = workflow.run(folder,
        ("{ %s, table = 'visits', by = %q, margin = '1ms' }, { 'stdout' }"):format(step, by))
      return ran, select(2, ran.out:gsub("\n", ""))
    end
    local function add(first, last, day)
      local rows <const> = {}
      for id = first, last do
        rows[#rows + 1] = ("(%d, %d, '2026-01-0%d', '%s')"):format(id, day, day, ("x"):rep(400))
      end
      ask("insert into visits values " .. table.concat(rows, ", "))
    end
    local function assert_reads(expected)
      local ran <const>, count <const> = poll "batch"
      assert.same({ 0, expected }, { ran.status, count }, ran.err)
    end
    ask "create table visits (id int primary key, batch int, day date, note text)"
    add(1000, 1199, 1) -- These need several pages.
    assert_reads(200)
    add(1200, 1209, 1)
    assert_reads(10)
    add(500, 509, 2)
    ask "delete from visits where id = 1000"
    assert_reads(10)
    assert_reads(0)
    add(1, 3, 2)
    add(4, 4, 3)
    for _ = 1, 2 do
      local ran <const>, count <const> = poll "batch"
      assert.same({ 1, 0 }, { ran.status, count })
      assert.matches("3 new rows have the same value in the column batch", ran.err)
    end
    helper.remove(folder .. "/flow.myco")
    assert.matches("the column day holds dates", poll("day").err)
  end

  it("stops in SQLite", function()
    check("'sqlite', path = 'shop.db'", function(sql)
      assert.equal(0, helper.run_program { "sqlite3", folder .. "/shop.db", sql }.status)
    end)
  end)

  it("stops in PostgreSQL", function()
    if postgres.why_not() then return pending(postgres.why_not()) end
    local server <close> = postgres.start()
    check(("'postgres', url = %q"):format(server.url), function(sql) server:ask(sql) end)
  end)

  it("stops in MySQL", function()
    if mysql.why_not() then return pending(mysql.why_not()) end
    local server <const> = mysql.start()
    finally(function() server:stop() end)
    check(("'mysql', url = %q"):format(server.url), function(sql) server:ask(sql) end)
  end)
end)
