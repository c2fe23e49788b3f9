-- The retry of a failed record never overwrites a later version of its row. Each test makes records fail, changes
-- their rows again, retries them, and compares the destination with the source.

local helper <const> = require "spec.support.helper"
local json <const> = require "mycorrizal.json"
local postgres <const> = require "spec.support.postgres"
local retry_failed_records <const> = require "mycorrizal.workflow.failures.retry_failed_records"
local state_store <const> = require "mycorrizal.workflow.engine.state_store"
local uv <const> = require "luv"
local workflow_once <const> = require "spec.support.workflow_once"

local BROKEN <const> = "function(row) if row.name == 'bad' then error 'a bad name' end end"
local REPAIRED <const> = "function() end"
local SOURCE <const> = "{ 'sqlite-changes', path = 'shop.db', tables = { 'users' }, triggers = true }"
local REPLICA <const> = "{ 'sqlite', path = 'copy.db', table = 'users', key = 'id', create = true }"
local ROWS <const> = "select id || '|' || name from users order by id"

describe("retrying a database row change that failed in a workflow", function()
  local folder

  before_each(function() folder = helper.new_folder() end)
  after_each(function() helper.remove(folder) end)

  local function sqlite(file, sql)
    local ran <const> = helper.run_program { "sqlite3", "-cmd", ".timeout 10000", folder .. "/" .. file, sql }
    assert.equal("", ran.err)
    return (ran.out:gsub("\n$", ""))
  end

  local function run(...) return workflow_once.run(folder, table.concat({ ... }, ", ")) end

  local function append(lines)
    local file <close> = assert(io.open(folder .. "/in.jsonl", "a"))
    file:write(lines, "\n")
  end

  -- Opens the stopped workflow's data directory, and calls `use` with its state store.
  local function with_store(use)
    local node <const> = helper.open_node(folder, { name = "workflow", data = folder .. "/flow.myco" })
    local _ <close> = setmetatable({}, { __close = function() node:close() end })
    return use(assert(state_store.open(node)))
  end

  local function failed()
    return with_store(function(store)
      local records <const> = {}
      for key, record in store.failed:scan "flow/" do records[#records + 1], record.key = record, key end
      table.sort(records, function(a, b) return a.time_ms < b.time_ms or a.time_ms == b.time_ms and a.key < b.key end)
      return records
    end)
  end

  -- Returns the state of each failed record ("failed", "held" or "outdated"), in order and separated by spaces.
  local function states()
    local words <const> = {}
    for i, record in ipairs(failed()) do
      words[i] = record.reason:match "outdated" or record.reason:match "held" or "failed"
    end
    return table.concat(words, " ")
  end

  -- Acts like `pulse failed retry` or `pulse failed discard` on the failed record at `index`, or on all of them.
  local function request(action, index)
    local keys <const> = {}
    for i, record in ipairs(failed()) do keys[#keys + 1] = (index or i) == i and record.key or nil end
    return with_store(function(store) return select(2, assert(retry_failed_records[action](store, keys))) end)
  end

  local function start_shop(...)
    sqlite("shop.db", "create table users (id integer primary key, name text); "
      .. "insert into users values (1, 'a'), (2, 'a'), (3, 'a')")
    assert.equal(0, run(...).status)
  end

  it("also delivers the later changes of that row, which had waited while other rows continued", function()
    start_shop(SOURCE, BROKEN, REPLICA)
    sqlite("shop.db", "update users set name = 'bad' where id < 3")
    run(SOURCE, BROKEN, REPLICA)
    sqlite("shop.db", "update users set name = 'b'; delete from users where id = 2")
    run(SOURCE, BROKEN, REPLICA)
    assert.equal("1|a\n2|a\n3|b", sqlite("copy.db", ROWS))
    assert.equal("failed failed held held", states())
    local later <const> = run(SOURCE, BROKEN, REPLICA)
    assert.equal(1, later.status)
    assert.matches("4 changes have failed or are held back", later.err)

    request("request_replay", 3) -- Retrying a held change must not let it overtake the failed change.
    run(SOURCE, REPAIRED, REPLICA)
    assert.equal("1|a\n2|a\n3|b", sqlite("copy.db", ROWS))
    request("request_replay", 1)
    run(SOURCE, REPAIRED, REPLICA)
    assert.equal("1|b\n2|a\n3|b", sqlite("copy.db", ROWS))
    assert.matches("can now differ.*resync", request("discard", 1))
    assert.equal(0, run(SOURCE, REPAIRED, REPLICA).status)
    assert.equal(sqlite("shop.db", ROWS), sqlite("copy.db", ROWS))
    assert.equal("", states())
  end)

  it("is suggested by pulse doctor, which reports that the destination differs from the source", function()
    start_shop(SOURCE, BROKEN, REPLICA)
    sqlite("shop.db", "update users set name = 'bad' where id = 1")
    local process <const> = helper.spawn { helper.build .. "/bin/mycorrizal", "workflow", "run", folder .. "/flow.lua" }
    local _ <close> = setmetatable({}, { __close = function() process:kill "sigkill" end })
    local doctor <const> = { helper.build .. "/bin/pulse", "--connect", folder .. "/flow.myco/pulse.sock", "doctor" }
    helper.wait_until("the finding", 60, function() return helper.run_program(doctor).out:find "flow differs from" end)
  end)

  it("is rejected as outdated after the table has been copied again with workflow resync", function()
    start_shop(SOURCE, BROKEN, REPLICA)
    sqlite("shop.db", "update users set name = 'bad' where id = 1")
    run(SOURCE, BROKEN, REPLICA)
    sqlite("shop.db", "delete from users where id = 1")
    assert.equal(0, helper.run { "workflow", "resync", folder .. "/flow.lua", "users" }.status)
    assert.matches("a truncate failed", run(SOURCE, "function(row) row.name:lower() end", REPLICA).err)
    run(SOURCE, REPAIRED, REPLICA)
    request "request_replay"
    assert.matches("is not retried", run(SOURCE, REPAIRED, REPLICA).err)
    assert.equal("2|a\n3|a", sqlite("copy.db", ROWS))
    assert.equal("outdated", states())
  end)

  it("is rejected as outdated if a later change of the row was applied because it was too large "
    .. "to be queued", function()
    local steps <const> = "function(row) if row.name and row.name:find '^bad' then error 'a bad name' end end"
    start_shop(SOURCE, steps, REPLICA)
    sqlite("shop.db", "update users set name = 'bad' where id = 1")
    run(SOURCE, steps, REPLICA)
    sqlite("shop.db", "update users set name = iif(id = 2, 'bad', '') || hex(zeroblob(200000)) where id < 3")
    assert.matches("a very large change failed", run(SOURCE, steps, REPLICA).err)
    run(SOURCE, REPAIRED, REPLICA)
    request "request_replay"
    run(SOURCE, REPAIRED, REPLICA)
    assert.equal("400000\n400003\n1", sqlite("copy.db", "select length(name) from users order by id"))
    assert.equal("outdated", states())
  end)

  for name, changes in pairs {
    ["its previous key"] = '{"_op":"update","id":9,"_old":{"id":1},"name":"bad"}\n{"_op":"update","id":9,"name":"%s"}',
    ["a column"] = '{"_op":"update","id":1,"name":"bad"}\n{"_op":"update","id":1,"name":"%s","_unchanged":["n"]}',
  } do
    it("remains possible if a later change of the row is too large to be queued, "
      .. "and depends on " .. name, function()
      local steps <const> = "{ 'file', path = 'in.jsonl' }, %s, " .. REPLICA
      append('{"_op":"insert","id":1,"name":"a"}\n' .. changes:format(("x"):rep(300000)))
      run(steps:format(BROKEN))
      assert.equal("failed held", states())
      request "request_replay"
      assert.equal(1, run(steps:format(REPAIRED)).status)
      assert.equal("bad", sqlite("copy.db", "select name from users"))
      assert.matches("only the beginning.*resync", failed()[1].reason)
    end)
  end

  it("fails again if the destination rejects the change, while other rows continue", function()
    local steps <const> = ("{ 'file', path = 'in.jsonl' }, %s, %s"):format(BROKEN, REPLICA)
    append '{"_op":"insert","id":1,"name":"a","n":1}\n{"_op":"insert","id":9,"name":"bad","n":1}'
    append '{"_op":"update","id":9,"name":"b","_unchanged":["n"]}'
    run(steps)
    request("discard", 1)
    append '{"_op":"update","id":1,"name":"c","n":1}'
    run(steps)
    assert.equal("1|c", sqlite("copy.db", ROWS))
    assert.matches("the row does not exist", failed()[1].reason)
  end)

  it("is rejected if an older release stored the change without ordering information", function()
    start_shop(SOURCE, BROKEN, REPLICA)
    with_store(function(store)
      assert(store.failed:put("flow/sqlite-changes.users/0000000000000003/000001", {
        workflow = "flow", source = "sqlite-changes", part = "users", step = "function", reason = "an error",
        record = json.encode { _op = "update", _table = "users", id = 1, name = "old" }, time_ms = 1,
      }))
    end)
    request "request_replay"
    run(SOURCE, REPAIRED, REPLICA)
    assert.equal(sqlite("shop.db", ROWS), sqlite("copy.db", ROWS))
    assert.matches("may be outdated.*resync", failed()[1].reason)
  end)

  it("delivers the change to each branch in which it failed, and to no other branch", function()
    local function branches(step)
      local steps <const> = { "{ 'sqlite-changes', name = 'in', path = 'shop.db', tables = 'users', triggers = true }" }
      for _, name in ipairs { "a", "b", "c" } do
        steps[#steps + 1] = ("{ 'trim', name = 'to_%s', after = 'in' }, %s, %s"):format(name,
          name == "c" and REPAIRED or step, (REPLICA:gsub("copy", name)))
      end
      return table.unpack(steps)
    end
    start_shop(branches(BROKEN))
    sqlite("shop.db", "update users set name = 'bad' where id = 1")
    run(branches(BROKEN))
    sqlite("shop.db", "update users set name = 'b'")
    run(branches(BROKEN))
    assert.equal("1|b\n2|b\n3|b", sqlite("c.db", ROWS))
    request "request_replay"
    run(branches(REPAIRED))
    for _, name in ipairs { "a", "b", "c" } do assert.equal("1|b\n2|b\n3|b", sqlite(name .. ".db", ROWS)) end
    assert.equal("", states())
  end)

  it("is rejected as outdated for an ordinary (non-CDC) record whose key was written again, "
    .. "even in the same batch", function()
    local steps <const> = "{ 'file', path = 'in.jsonl' }, %s, { 'rename', fields = { n = 'id' } }, " .. REPLICA
    append '{"n":1,"name":"bad"}\n{"n":1,"name":"b"}\n{"n":2,"name":"bad"}\n{"n":3,"name":"bad"}'
    run(steps:format(BROKEN))
    append '{"n":2,"name":"c"}'
    run(steps:format(BROKEN))
    request "request_replay"
    run(steps:format(REPAIRED))
    assert.equal("1|b\n2|c\n3|bad", sqlite("copy.db", ROWS))
    assert.equal("outdated outdated", states())
  end)

  it("also delivers the table's later changes, which all wait if the table's key is unknown, "
    .. "even across a crash", function()
    local steps <const> = "{ 'file', path = 'in.jsonl' }, %s, { 'sqlite', path = 'copy.db' }"
    local change <const> = '{"_op":"update","_table":"%s","id":1,"name":"%s"}'
    sqlite("copy.db", "create table users (id integer primary key, name); create table teams (id primary key, name)")
    for _, name in ipairs { "a", "bad", "b" } do append(change:format("users", name)) end
    append(change:format("teams", "a"))
    uv.os_setenv("MYCO_DIE_AT", "sqlite.begun:1")
    local status <const> = run(steps:format(BROKEN)).status
    uv.os_unsetenv "MYCO_DIE_AT"
    assert.equal(137, status)
    run(steps:format(BROKEN))
    assert.equal("1|a\n1", sqlite("copy.db", ROWS .. "; select count(*) from teams"))
    assert.equal("failed held", states())
    request "request_replay"
    run(steps:format(REPAIRED))
    assert.equal("1|b", sqlite("copy.db", ROWS))
  end)

  it("preserves the order of changes in a destination without transactions", function()
    local steps <const> = "{ 'file', path = 'in.jsonl' }, %s, "
      .. "{ 'documents', path = 'out', name = 'id', content = 'name' }"
    local change <const> = '{"_op":"update","id":"%s","name":%s}'
    append(table.concat({ change:format("x", "null"), change:format("y", "null"), change:format("y", '"b"') }, "\n"))
    run(steps:format(REPAIRED))
    append(change:format("x", '"c"'))
    run(steps:format(REPAIRED))
    assert.equal("failed outdated held", states())
    request "request_replay"
    run(steps:format "function(row) row.name = row.name or 'none' end")
    assert.same({ "c", "b" }, { helper.read(folder .. "/out/x"), helper.read(folder .. "/out/y") })
  end)

  it("gives an exact copy of PostgreSQL despite key changes, keyless tables and large transactions", function()
    if postgres.why_not() then return pending(postgres.why_not()) end
    local server <close> = postgres.start_logical()
    local tables <const> = "create table users (id int primary key, name text); create table notes (name text)"
    local source <const> = ("{ 'postgres-changes', url = %q, tables = 'public.*' }"):format(server.url)
    local replica <const> = "{ 'sqlite', path = 'copy.db' }"
    local contents <const> =
      "select id, substr(name, 1, 5) from users union all select 0, name from notes order by 1, 2"
    server:ask(tables .. "; alter table notes replica identity full")
    sqlite("copy.db", tables)
    assert.equal(0, run(source, BROKEN, replica).status)
    server:ask [[insert into users values (1, 'bad'); update users set id = 2, name = 'a';
      insert into users values (1, 'b'); update users set name = 'c' where id = 2;
      insert into notes values ('bad'), ('other'); update notes set name = 'good' where name = 'bad';
      insert into users select n, case when n % 100 = 0 then 'bad' else repeat('x', 9000) end
        from generate_series(10, 1500) n;
      update users set name = 'd' where id % 200 = 0]]
    run(source, BROKEN, replica)
    -- In a table without a key, an update is a delete and an insert. Only the delete is held behind the failed row.
    assert.equal("good\nother", sqlite("copy.db", "select name from users where id < 10 union select name from notes"))
    request "request_replay"
    run(source, REPAIRED, replica)
    assert.equal("", states())
    assert.equal(server:ask(contents), sqlite("copy.db", contents))
  end)
end)
