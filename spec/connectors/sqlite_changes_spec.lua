-- Tests change capture (CDC) for SQLite. Applying all changes reproduces the table, even under concurrent writes. The
-- source creates its triggers only if `triggers = true` allows it.

package.path = package.path:find("./modules/?.lua", 1, true) and package.path
  or "./modules/?.lua;./modules/?/init.lua;" .. package.path

local conformance <const> = require "mycorrizal.workflow.conformance"
local helper <const> = require "spec.support.helper"

describe("the sqlite-changes source", function()
  local folder

  before_each(function() folder = helper.new_folder() end)
  after_each(function() helper.remove(folder) end)

  local function ask(sql, command)
    local result = helper.run_program { "sqlite3", "-cmd", command or ".timeout 10000", folder .. "/shop.db", sql }
    assert(result.status == 0, result.err)
    return (result.out:gsub("\n$", ""))
  end

  -- Runs a workflow to its end, and returns its output and its log.
  local function run(options, destination, ...)
    helper.write(folder .. "/it.lua", ([[return {
      { "sqlite-changes", path = "shop.db", %s }, { %s } }]]):format(options, destination or '"stdout"'))
    local ran <const> = helper.run { "workflow", "run", folder .. "/it.lua", "--once", ... }
    return ran.out, ran.err, ran.status
  end

  it("shows the existing rows in a dry run, without creating triggers", function()
    ask "create table t (id integer primary key); insert into t values (7)"
    helper.write(folder .. "/it.lua", 'return { { "sqlite-changes", path = "shop.db", tables = "t" }, { "stdout" } }')
    local ran <const> = helper.run { "workflow", "try", folder .. "/it.lua" }
    assert.matches('"id":7', ran.out .. ran.err)
    assert.equal("t", ask "select name from sqlite_schema")
  end)

  it("passes the connector conformance suite", function()
    local wrong = {}
    for _, each in ipairs(conformance.source(function()
      os.remove(folder .. "/shop.db")
      ask "create table t (id integer primary key, large int, text text)"
      return {
        side = require "connectors.sqlite-changes",
        options = { path = folder .. "/shop.db", tables = { "t" }, triggers = true, every = 0.02, patience = 20 },
        has = { '{"_op":"copy","_table":"t","id":1,"large":7300000000000000123' },
        feed = function(first, last)
          ask(([[with recursive n(i) as (select %d union all select i + 1 from n where i < %d)
            insert into t select i, 7300000000000000123, printf('%%060d', 7) from n]]):format(first, last))
        end,
      }
    end)) do
      if each.message then wrong[#wrong + 1] = ("%s: %s"):format(each.name, each.message) end
    end
    assert.same({}, wrong)
  end)

  it("delivers an initial copy, and then the current content of each changed row", function()
    ask [[create table "my items" (id text, at int, name text, primary key (id, at)) without rowid;
      create table t (id integer primary key, n int);
      insert into "my items" values ('a', 1, 'tea'), ('b', 1, 'milk'); insert into t values (1, 1), (2, 2), (3, 3)]]
    local options <const> = 'tables = { "my items", "t" }, triggers = true'
    assert.equal([[{"_op":"copy","_table":"my items","id":"a","at":1,"name":"tea"}
{"_op":"copy","_table":"my items","id":"b","at":1,"name":"milk"}
{"_op":"copy","_table":"t","id":1,"n":1}
{"_op":"copy","_table":"t","id":2,"n":2}
{"_op":"copy","_table":"t","id":3,"n":3}
]], (run(options)))
    assert.equal("", (run(options)))
    ask [[update "my items" set id = 'c' where id = 'b'; delete from t where id = 1;
      insert or replace into t values (2, 9);
      insert or ignore into t values (3, 7), (4, 4); update t set n = 5 where id = 4; alter table t add column x;
      update t set x = 'new' where id = 2]]
    assert.equal([[{"_op":"delete","_table":"my items","id":"b","at":1}
{"_op":"update","_table":"my items","id":"c","at":1,"name":"milk"}
{"_op":"delete","_table":"t","id":1}
{"_op":"update","_table":"t","id":4,"n":5,"x":null}
{"_op":"update","_table":"t","id":2,"n":9,"x":"new"}
]], (run(options)))
  end)

  it("fails without triggers = true, and fails after its triggers are removed until it is run with --from", function()
    ask "create table t (id integer primary key, n int); insert into t values (1, 1)"
    local _, said, status = run 'tables = { "t" }'
    assert.matches("modifies the database shop.db, so you must allow it with triggers = true. For each table, the "
      .. "connector adds triggers and a table named mycorrizal_changes_it.TABLE",
      said, 1, true)
    assert.equal("table t", ask "select type || ' ' || name from sqlite_schema")
    assert.not_equal(0, status)
    local options <const> = 'tables = { "t" }, triggers = true'
    assert.equal('{"_op":"copy","_table":"t","id":1,"n":1}\n', (run(options)))
    ask "drop table t; create table t (id integer primary key, n int); insert into t values (2, 2)"
    assert.matches("t: the triggers or the table that capture its changes were removed, so changes may be missing",
      select(2, run(options)), 1, true)
    assert.equal("", (run(options, nil, "--from", "now", "--yes")))
    assert.equal('{"_op":"truncate","_table":"t"}\n{"_op":"copy","_table":"t","id":2,"n":2}\n',
      (run(options, nil, "--from", "start", "--yes")))
    run('slot = "it_2", ' .. options, nil, "--from", "start", "--yes")
    local removal <const> = require("connectors.sqlite-changes.triggers").removal_command("it", folder .. "/shop.db")
    assert.equal(0, helper.run_program({ "sh", "-c", removal }).status)
    assert.equal("mycorrizal_changes_it_2.t\nmycorrizal_changes_it_2.t.digests", ask [[select name from sqlite_schema
      where type = 'table' and name like 'mycorrizal%']])
    ask "insert into t values (3, 3)"
  end)

  it("skips the pending deletes with --from now, also after a later change of the schema", function()
    ask "create table t (id integer primary key); insert into t values (1), (2)"
    local options <const> = 'tables = { "t" }, triggers = true'
    run(options)
    ask "delete from t where id = 1"
    assert.equal("", (run(options, nil, "--from", "now", "--yes")))
    ask "vacuum; delete from t where id = 2"
    assert.equal('{"_op":"delete","_table":"t","id":2}\n', (run(options)))
  end)

  it("records changes through an index, so that its triggers do not scan the change table", function()
    ask "create table t (id integer primary key, n int); create table u (id text, at int, primary key (id, at))"
    run 'tables = { "t", "u" }, triggers = true'
    for _, name in ipairs { "t", "u" } do
      local plan <const> = ask(("update %s set id = 7 where id = 9"):format(name), ".eqp trigger")
      assert.matches("SEARCH mycorrizal_changes_it." .. name, plan, 1, true)
      assert.is_nil(plan:find("SCAN mycorrizal_changes", 1, true), plan)
    end
  end)
end)
