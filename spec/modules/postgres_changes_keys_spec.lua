-- Runs whole workflows from postgres-changes to tables that the destination creates, while the source's keys and types
-- change.

local helper <const> = require "spec.support.helper"
local postgres <const> = require "spec.support.postgres"
local workflow <const> = require "spec.support.workflow_once"

describe("a workflow from postgres-changes", function()
  if postgres.why_not() then return pending(postgres.why_not()) end
  local server, source, copy, folder
  local count = 0

  setup(function() server = postgres.start_logical() end)
  teardown(function() server:stop() end)
  before_each(function()
    count, folder = count + 1, helper.new_folder()
    source, copy = server:database("source" .. count), server:database("copy" .. count)
  end)
  after_each(function()
    source:drop_slots()
    helper.remove(folder)
  end)

  local function steps(keyless)
    return ([[{ "postgres-changes", url = %q, tables = "public.*", keyless = %q, columns = "add" },
      { "postgres", url = %q, create = true }]]):format(source.url, keyless or "alter", copy.url)
  end

  local function sync(sql, ...)
    source:ask(sql)
    local _, log = workflow.succeed(folder, steps())
    for _, name in ipairs { ... } do
      local rows <const> = ("select t::text from %s t order by 1"):format(name)
      assert.equal(source:ask(rows), copy:ask(rows), name)
    end
    return log
  end

  for _, keyless in ipairs { "alter", "stop" } do
    for what, case in pairs {
      ["its key is dropped"] = { "alter table a drop constraint a_pkey; insert into a values (3, 3)", false },
      ["its replica identity is removed"] = { "alter table a replica identity nothing", true },
    } do
      it(("does not block the application's updates of a table if %s, with keyless = %s"):format(
        what, keyless), function()
        source:ask "create table a (id int primary key, v int); insert into a values (1, 1)"
        local file <const> = helper.write(folder .. "/sync.lua", ("return { %s }"):format(steps(keyless)))
        local process <const> = helper.spawn { helper.build .. "/bin/mycorrizal", "workflow", "run", file }
        finally(function()
          if not process.status then process:kill("sigkill") end
          process:wait_end()
        end)
        helper.wait_until("the copy", 60, function() return process.err:find "all tables have been copied" end)
        source:ask(case[1])
        local continues <const> = keyless == "alter" and not case[2]
        if continues then
          helper.wait_until("the new copy", 60, function() return copy:ask "select count(*) from a" == "2" end)
        end
        if case[2] or continues then process:kill("sigterm") end
        helper.wait_until("the workflow's end", 60, function() return process.status end)
        source:ask "update a set v = v + 1"
        assert.equal(keyless == "alter" and "1" or "0", source:ask "select count(*) from pg_publication_tables")
        if case[2] then sync("alter table a replica identity default", "a") end
      end)
    end
  end

  it("continues when a table without a key gains a primary key", function()
    sync("create table a (id int, v int); insert into a values (1, 1), (2, 2), (2, 2)", "a")
    source:ask "update a set v = 5; delete from a where ctid = (select max(ctid) from a where id = 2)"
    source:ask "alter table a add primary key (id)"
    sync("update a set v = 7 where id = 1; update a set id = 9 where id = 2", "a")
    sync("update a set v = 8; delete from a where id = 1; insert into a values (4, 4)", "a")
  end)

  for what, statements in pairs {
    ["it is created, filled, and then gets its key"] = {
      "create table b (id int not null, v int); insert into b values (1, 1), (2, 2)",
      "alter table b add primary key (id); update b set v = 3 where id = 1", "delete from b where id = 2",
    },
    ["its key is replaced"] = {
      "update a set v = v + 10",
      "alter table a drop constraint a_pkey, add primary key (v); insert into a values (1, 3)",
      "update a set id = 7 where v = 3; delete from a where v = 11",
    },
    ["its key is replaced in two transactions"] = {
      "alter table a drop constraint a_pkey; insert into a values (1, 3)",
      "alter table a add primary key (v); update a set id = 7 where v = 3", "delete from a where v = 1",
    },
    ["its key is renamed"] = {
      "delete from a where id = 1", "alter table a rename id to k; update a set k = 3; alter table a add id int",
    },
    ["a bigint column takes the place of its key"] = {
      "alter table a add new_id bigint; update a set new_id = id; alter table a alter new_id set not null",
      "create unique index new_key on a (new_id); insert into a values (3, 3, 3)",
      [[alter table a drop constraint a_pkey, add constraint a_pkey primary key using index new_key;
        alter table a drop id; alter table a rename new_id to id; insert into a (id, v) values (5000000000, 4)]],
      "update a set v = v + 1; delete from a where id = 1",
    },
  } do
    for _, is_stepwise in ipairs { false, true } do
      it(("replicates a table if %s, and the workflow runs %s"):format(
        what, is_stepwise and "after each step" or "at the end"), function()
        sync "create table a (id int primary key, v int not null); insert into a values (1, 1), (2, 2)"
        for i, sql in ipairs(statements) do
          if is_stepwise or i == #statements then sync(sql) else source:ask(sql) end
        end
        local name <const> = statements[1]:match "^create table (b)" or "a"
        local rows <const> = ("select id, v from %s order by 1, 2"):format(name)
        assert.equal(source:ask(rows), copy:ask(rows))
      end)
    end
  end

  it("copies tables again after a change to an enum or composite type alters their values", function()
    sync([[create type mood as enum ('a', 'b'); create type pair as (x int, m mood); create domain moods as mood[];
      create type box1 as (x int); create table plain (id int primary key);
      create table keyed (m mood primary key); create table bare (m mood);
      create table nested (id int primary key, p pair); create table listed (id int primary key, l moods);
      create table boxes (id int primary key, b box1);
      insert into keyed values ('a'), ('b'); insert into bare values ('a'), ('a');
      insert into nested values (1, '(1,a)'); insert into listed values (1, '{a}');
      insert into boxes values (1, '(1)')]])
    assert.not_matches("copied again", sync "alter type mood add value 'c' before 'b'")
    local log <const> = sync([[alter type mood rename value 'a' to 'z'; alter type box1 add attribute y int;
      delete from bare where ctid = (select min(ctid) from bare)]], "keyed", "bare", "nested", "listed", "boxes")
    assert.not_matches("public.plain", log, 1, true)
    assert.not_matches("copied again", sync "select")
  end)
end)
