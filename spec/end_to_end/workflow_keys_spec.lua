-- With failures = "keep", records with the same key stay in order: later records wait behind a failed record, even
-- across SIGKILL, until all are retried. Would catch: an older record that overwrites a newer record.

local helper <const> = require "spec.support.helper"
local json <const> = require "mycorrizal.json"
local postgres <const> = require "spec.support.postgres"
local uv <const> = require "luv"

describe("a record that the destination table rejects", function()
  local folder, run

  before_each(function() folder = helper.new_folder() end)
  after_each(function()
    if run then
      run:kill("sigkill")
      run:wait_end()
    end
    run = nil
    helper.remove(folder)
  end)

  local function add(...)
    local file <close> = assert(io.open(folder .. "/in.jsonl", "a"))
    for _, line in ipairs { ... } do file:write(('{"id":%d,"name":"%s"}\n'):format(line[1], line[2])) end
  end

  local function start()
    run = helper.spawn({ helper.build .. "/bin/mycorrizal", "workflow", "run", folder .. "/orders.lua" },
      { log = folder .. "/log" })
  end

  local function pulse(...)
    return helper.pulse({ socket = folder .. "/orders.myco/pulse.sock" }, { ... }).out
  end

  -- Returns the failed records in order, each as { name, "held" or "refused", key in the failed-record queue }.
  local function failed()
    local list = {}
    for i, record in ipairs(json.decode(pulse("failed", "list", "--json")) or {}) do
      local held = record.reason
        == "this record was held back to preserve the order, because an earlier record with id 7 failed"
      list[i] = { json.decode(record.record).name, held and "held" or "refused", record.key }
    end
    return list
  end

  local function assert_failed(expected)
    helper.wait_until("the failed records", 30, function() return #failed() >= #expected end)
    local found = failed()
    for _, record in ipairs(found) do record[3] = nil end
    assert.same(expected, found)
  end

  -- Runs the scenario against `destination`. ask(sql) queries that destination's database.
  local function check(destination, type, ask)
    local function wait_for(rows)
      helper.wait_until(rows, 20, function()
        return ask("select id || '|' || name from orders order by id"):gsub("\n", " ") == rows
      end)
    end
    ask(("create table orders (id int primary key, name %s)"):format(type))
    helper.write(folder .. "/orders.lua", ([[return { { "file", path = "in.jsonl" },
      { %s, table = "orders", key = "id", failures = "keep" } }]]):format(destination))
    add({ 7, "a" }, { 8, "a" }, { 7, "too long" }, { 9, "a" }, { 7, "b" }, { 8, "c" })
    -- Crash after the failed records are stored, but before the source position is, so that they are read again.
    uv.os_setenv("MYCO_DIE_AT", "workflow.kept:1")
    start()
    uv.os_unsetenv("MYCO_DIE_AT")
    assert.equal(137, run:wait_end())
    start()
    wait_for "7|a 8|c 9|a"
    assert_failed { { "too long", "refused" }, { "b", "held" } }

    run:kill("sigkill")
    run:wait_end()
    add({ 7, "d" }, { 10, "a" })
    start()
    wait_for "7|a 8|c 9|a 10|a"
    assert_failed { { "too long", "refused" }, { "b", "held" }, { "d", "held" } }

    pulse("failed", "retry", failed()[3][3]) -- retrying this record must not let it overtake the earlier two
    helper.wait_until("another attempt", 10, function()
      return pulse("failed", "show", failed()[3][3]):find("attempts 1", 1, true)
    end)
    assert_failed { { "too long", "refused" }, { "b", "held" }, { "d", "held" } }

    pulse("failed", "edit", failed()[1][3], '{"id":7,"name":"long"}')
    pulse("failed", "retry", "orders", "--all")
    wait_for "7|d 8|c 9|a 10|a"
    helper.wait_until("no failed records", 10, function() return #failed() == 0 end)
    add({ 7, "too long" }, { 7, "e" }, { 11, "a" })
    wait_for "7|d 8|c 9|a 10|a 11|a"
    helper.wait_until("a new record with the released key", 20, function()
      pulse("failed", "discard", "orders", "--all")
      add { 7, "f" } -- may be held back until the workflow notices the discard
      return ask("select name from orders where id = 7"):find("f", 1, true)
    end)
  end

  it("blocks later records with the same key, if the destination is SQLite", function()
    check('"sqlite", path = "shop.db"', "text check (length(name) <= 5)", function(sql)
      local argv = { "sqlite3", "-cmd", ".timeout 10000", folder .. "/shop.db", sql }
      return (helper.run_program(argv).out:gsub("\n$", ""))
    end)
  end)

  it("is written once and in order if the workflow crashes while retrying 300 such records", function()
    local function ask(sql) return helper.run_program({ "sqlite3", folder .. "/shop.db", sql }).out end
    ask "create table orders (id int, name text check (name = 'none'))"
    helper.write(folder .. "/orders.lua", [[return { { "file", path = "in.jsonl" },
      { "sqlite", path = "shop.db", table = "orders", failures = "keep" } }]])
    local many = {}
    for id = 1, 300 do many[id] = { id, id % 2 == 0 and "even" or "odd" } end
    add(table.unpack(many))
    start()
    helper.wait_until("all 300 records to fail", 30, function() return #failed() == 300 end)
    run:kill "sigkill"
    run:wait_end()
    ask "drop table orders; create table orders (id int, name text check (name <> 'even' or id <> 10))"
    -- Crash after retried records are written to the database, but before they leave the failed-record queue.
    uv.os_setenv("MYCO_DIE_AT", "workflow.again:2")
    start()
    uv.os_unsetenv "MYCO_DIE_AT"
    helper.wait_until("a node", 20, function() -- The workflow may crash before pulse gets a reply.
      return run.status or pulse("failed", "retry", "--all", "orders") ~= ""
    end)
    assert.equal(137, run:wait_end())
    start()
    helper.wait_until("the last retry", 30, function() return #failed() == 1 end)
    assert_failed { { "even", "refused" } }
    local expected = {}
    for id = 1, 300 do expected[#expected + 1] = id ~= 10 and tostring(id) or nil end
    run:kill "sigkill" -- This releases its locks on the database.
    run:wait_end()
    assert.equal(table.concat(expected, "\n") .. "\n", ask "select id from orders order by rowid")
  end)

  it("stops blocking later records with the same key if the table accepts it when it is read again "
    .. "after a crash", function()
    local function ask(sql) return helper.run_program({ "sqlite3", folder .. "/shop.db", sql }).out end
    ask "create table orders (id int primary key, name text check (length(name) <= 5))"
    helper.write(folder .. "/orders.lua", [[return { { "file", path = "in.jsonl" },
      { "sqlite", path = "shop.db", table = "orders", key = "id", failures = "keep" } }]])
    add({ 7, "too long" }, { 7, "b" })
    uv.os_setenv("MYCO_DIE_AT", "workflow.kept:1")
    start()
    uv.os_unsetenv("MYCO_DIE_AT")
    assert.equal(137, run:wait_end())
    ask "drop table orders; create table orders (id int primary key, name text)"
    start()
    helper.wait_until("both records", 20, function() return ask "select name from orders" == "b\n" end)
    helper.wait_until("no failed records", 10, function() return #failed() == 0 end)
    add { 7, "c" }
    helper.wait_until("the next record", 20, function() return ask "select name from orders" == "c\n" end)
  end)

  it("blocks later records with the same key, if the destination is PostgreSQL", function()
    if postgres.why_not() then return pending(postgres.why_not()) end
    local server <close> = postgres.start()
    check(('"postgres", url = %q'):format(server.url), "varchar(5)", function(sql) return server:ask(sql) end)
  end)
end)
