-- Tests table_errors = "pause": replication pauses only the table that has an error, and `workflow resync` resumes it.
-- All databases are real.

require "spec.support.connector" -- Makes the modules of connectors available to require().
local cluster <const> = require "spec.support.cluster"
local helper <const> = require "spec.support.helper"
local http <const> = require "mycorrizal.io.http"
local json <const> = require "mycorrizal.json"
local mysql <const> = require "spec.support.mysql"
local postgres <const> = require "spec.support.postgres"
local sqlite_session <const> = require "connectors.sqlite.session"
local task <const> = require "mycorrizal.task"

local GOOD <const> = "create table good (id int primary key, n int);"
local BAD <const> = "create table bad (id int primary key, n int);"
local CHECKED <const> = "create table bad (id int primary key, n int check (n < 100));"
local ROWS <const> = "insert into good values (1, 1); insert into bad values (1, 1), (2, 2)"
local PAUSE <const> = 'table_errors = "pause",'
local METRICS_SCRIPT <const> = [[local metrics = assert(require("mycorrizal.modules.loader").load "metrics")
local options = { listen = %q, refresh = "0s", connections = 16, patience = "10s" }
return { start = function(node) return metrics.start(node, options) end }]]

describe("a replicated table with an error (table_errors = 'pause')", function()
  local server, maria, folder, file, processes
  local count = 0

  if postgres.why_not() or mysql.why_not() then return pending(postgres.why_not() or mysql.why_not()) end
  setup(function() server, maria = postgres.start_logical(), mysql.start_with_binlog "mariadb" end)
  teardown(function()
    server:stop()
    maria:stop()
  end)
  before_each(function() folder, processes = helper.new_folder(), {} end)
  after_each(function()
    for _, process in ipairs(processes) do
      if not process.status then process:kill "sigkill" end
      process:wait_end()
    end
    server:drop_slots()
    helper.remove(folder)
  end)

  local function ask_sqlite(self, sql)
    local session <const> = assert(sqlite_session.open(self.path, 30, "make"))
    local rows <const>, message = session:query(sql)
    session:close()
    return tostring((assert(rows, message)[1] or {})[1])
  end

  local function database(kind, sql)
    count = count + 1
    local name <const> = "db" .. count
    local db <const> = kind == "postgres" and server:database(name) or kind == "mysql" and maria:fresh(name)
      or { path = ("%s/%s.db"):format(folder, name), ask = ask_sqlite }
    db.kind, db.prefix = kind, kind == "postgres" and "public." or kind == "mysql" and name .. "." or ""
    if db.path then db:ask "pragma journal_mode = wal" end
    db:ask(sql)
    return db
  end

  local function address(db) return db.path and ("path = %q"):format(db.path) or ("url = %q"):format(db.url) end

  local function define(from, options, ...)
    local steps <const> = { ('{ "%s-changes", name = "from", %s, %s %s %s }'):format(from.kind, address(from),
      options:find "tables" and "" or 'tables = { "good", "bad" },', from.path and "triggers = true," or "", options) }
    for i, to in ipairs { ... } do
      local is_mapped <const> = to.kind == "postgres" and from.kind == "mysql"
      steps[i + 1] = ('{ %q, name = "to%d", after = "from", %s, %s }'):format(to.kind, i, address(to), is_mapped
        and ('tables = { ["%sgood"] = "good", ["%sbad"] = "bad" }'):format(from.prefix, from.prefix) or "")
    end
    file = helper.write(folder .. "/sync.lua", ("return { %s }"):format(table.concat(steps, ",\n")))
  end

  local function start(command, ...)
    processes[#processes + 1] = helper.spawn { helper.build .. "/bin/mycorrizal", "workflow", command, file, ... }
    return processes[#processes]
  end

  local function run(expected, ...)
    local process <const> = start(...)
    assert.equal(expected, task.deadline(120, function() return process:wait_end() end), process.out .. process.err)
    return process.out .. process.err
  end

  local function sum(db, name) return db:ask(("select coalesce(sum(n), 0) from %s"):format(name)) end

  local function await(process, what, condition)
    helper.wait_until(what, 60, function()
      assert.is_nil(process.status, process.err)
      return condition()
    end, 0.2)
  end

  -- Checks that the table `bad` is paused because of `cause` in two runs, while the table `good` is still replicated.
  local function assert_paused(from, to, cause)
    from:ask "update good set n = n + 1"
    for _ = 1, 2 do
      local log <const> = run(1, "run", "--once")
      assert.matches(from.prefix .. "bad is paused: [^\n]*" .. cause .. "[^\n]*resync", log)
    end
    assert.equal(sum(from, "good"), sum(to, "good"))
    if from.kind == "sqlite" then return end
    local report <const> = run(1, "verify")
    assert.matches("bad[ %w]*: paused: .*fix the cause, and then run:\n  mycorrizal workflow resync", report)
    assert.matches("good[ %w]*: equal", report)
  end

  local function assert_resync_repairs(from, ...)
    run(0, "resync", "bad")
    run(0, "run", "--once")
    from:ask "update bad set n = n - 1"
    run(0, "run", "--once")
    for _, to in ipairs { ... } do assert.equal(sum(from, "bad"), sum(to, "bad")) end
    if from.kind ~= "sqlite" then run(0, "verify") end
  end

  for i, source in ipairs { "postgres", "mysql", "sqlite" } do
    for n, destination in ipairs { "postgres", "mysql", "sqlite" } do
      local is_copy <const> = (i + n) % 2 == 0
      it(("is paused if the destination rejects a value (phase: %s, from %s to %s)"):format(
        is_copy and "copy" or "stream", source, destination), function()
        local from <const>, to <const> = database(source, GOOD .. BAD .. ROWS), database(destination, GOOD .. CHECKED)
        define(from, PAUSE, to)
        if not is_copy then run(0, "run", "--once") end
        from:ask "begin; update good set n = 5; insert into bad values (3, 100); insert into good values (2, 2); commit"
        assert_paused(from, to, "")
        if source == "sqlite" then
          assert.equal("0", from:ask "select count(*) from sqlite_schema where name like 'mycorrizal%bad%'")
        elseif source == "postgres" then
          assert.equal("good", from:ask "select tablename from pg_publication_tables")
        end
        run(0, "resync", "bad")
        -- The invalid row still exists, so the resync fails again.
        assert.matches("bad is paused", run(1, "run", "--once"), 1, true)
        from:ask "update bad set n = 99 where id = 3; delete from bad where id = 1"
        assert_resync_repairs(from, to)
      end)
    end

    it(("is paused in both destinations of %s-changes, and stays paused after kill -9"):format(source), function()
      local from <const> = database(source, GOOD .. BAD .. ROWS)
      local healthy <const>, to <const> = database("sqlite", GOOD .. BAD), database("postgres", GOOD .. CHECKED)
      define(from, PAUSE, healthy, to)
      local process <const> = start "run"
      await(process, "the copy", function() return sum(to, "bad") == "3" end)
      from:ask "begin; update good set n = 5; insert into bad values (3, 100); insert into good values (2, 2); commit"
      await(process, "the pause", function() return process.err:find "bad is paused" and sum(to, "good") == "7" end)
      process:kill "sigkill"
      process:wait_end()
      from:ask "delete from bad where id in (1, 3)"
      assert_paused(from, to, "bad_n_check")
      assert.equal(sum(from, "good"), sum(healthy, "good"))
      local stopped <const> = start "run"
      await(stopped, "the start", function() return stopped.err:find "bad is paused" end)
      stopped:kill "sigterm"
      assert.equal(1, stopped:wait_end())
      assert_resync_repairs(from, healthy, to)
    end)
  end

  for _, kind in ipairs { "postgres", "mysql", "sqlite" } do
    it(("is paused if the %s destination lacks the table, or one of its columns"):format(kind), function()
      local from <const>, to <const> = database("postgres", GOOD .. BAD .. ROWS), database(kind, GOOD)
      define(from, PAUSE, to)
      assert_paused(from, to, "no table")
      to:ask "create table bad (id int primary key)"
      run(0, "resync", "bad")
      assert_paused(from, to, "column")
      to:ask "alter table bad add n int"
      assert_resync_repairs(from, to)
    end)
  end

  it("is paused if the destination's user lacks a privilege", function()
    local from <const>, admin <const> = database("postgres", GOOD .. BAD .. ROWS), database("postgres", BAD)
    local to <const> = admin:as_owner()
    admin:ask(GOOD .. "alter table good owner to owner; grant select on bad to owner")
    define(from, PAUSE, to)
    assert_paused(from, admin, "permission denied")
    admin:ask "grant all on bad to owner"
    assert_resync_repairs(from, admin)
  end)

  it("does not block the tables that have foreign keys to it", function()
    local child <const> = "create table good (id int primary key, n int, bad int references bad);"
    local from <const> = database("postgres", BAD .. child .. ROWS)
    local admin <const> = database("postgres", CHECKED .. child)
    local to <const> = admin:as_owner()
    admin:ask "alter table good owner to owner; alter table bad owner to owner"
    define(from, PAUSE, to)
    run(0, "run", "--once")
    from:ask "insert into bad values (3, 100); insert into good values (2, 2, 3)"
    assert_paused(from, admin, "bad_n_check")
    admin:ask "alter table bad drop constraint bad_n_check"
    assert_resync_repairs(from, admin)
    assert.equal("t", admin:ask "select convalidated from pg_constraint where contype = 'f'")
  end)

  it("is paused if a MySQL cascade cannot be applied to it, and its child tables still receive cascades", function()
    local from <const> = database("mysql", [[create table top (id int primary key); insert into top values (1), (2);
      create table bad (id int primary key, n int, top int, foreign key (top) references top (id) on delete set null);
      create table good (id int primary key, n int, bad int, foreign key (bad) references bad (id) on delete cascade);
      insert into bad values (1, 1, 1), (2, 2, 2); insert into good values (1, 1, 1), (2, 20, 2)]])
    local to <const> = database("sqlite", [[create table good (id int primary key, n int, bad int);
      create table bad (id int primary key, n int, top int check (top is not null))]])
    define(from, PAUSE, to)
    run(0, "run", "--once")
    from:ask "delete from top where id = 1"
    assert_paused(from, to, "foreign key actions")
    from:ask "delete from bad where id = 1"
    assert_paused(from, to, "foreign key actions")
    assert_resync_repairs(from, to)
  end)

  it("can be excluded, as the error message suggests, if the source drops it while it is paused", function()
    local from <const>, to <const> = database("mysql", GOOD .. BAD .. ROWS), database("sqlite", GOOD)
    local options <const> = PAUSE .. ('tables = "%s*",'):format(from.prefix)
    define(from, options, to)
    assert_paused(from, to, "no table")
    from:ask "drop table bad"
    assert.matches("add it to the option `exclude`", run(2, "resync", "bad"))
    define(from, options .. 'exclude = { "bad" }', to)
    run(0, "run", "--once")
    run(0, "verify")
  end)

  it("is paused at a rejected row even if it has no primary key", function()
    local from <const> = database("postgres", GOOD .. "create table bad (id int, n int);" .. ROWS)
    local to <const> = database("postgres", GOOD .. "create table bad (id int, n int check (n < 2))")
    define(from, PAUSE .. 'keyless = "alter"', to)
    assert_paused(from, to, "bad_n_check")
    to:ask "alter table bad drop constraint bad_n_check"
    assert_resync_repairs(from, to)
  end)

  it("is paused if the source's user lacks the privilege to publish it, or to read it", function()
    local admin <const>, to <const> = database("postgres", GOOD .. BAD .. ROWS), database("sqlite", GOOD .. BAD)
    local from <const> = admin:as_owner()
    from.ask = function(_, sql) return admin:ask(sql) end
    admin:ask "alter role owner replication; alter table good owner to owner"
    define(from, PAUSE, to)
    assert_paused(from, to, "must be owner")
    admin:ask "alter table bad owner to owner; revoke select on bad from owner"
    run(0, "resync", "bad")
    assert_paused(from, to, "permission denied")
    admin:ask "grant select on bad to owner"
    assert_resync_repairs(from, to)
  end)

  for _, case in ipairs {
    { "postgres", "has no key", before = "alter table bad drop constraint bad_pkey", cause = "no primary key",
      fix = "alter table bad add primary key (id)" },
    { "postgres", "loses its key", after = "alter table bad drop constraint bad_pkey", cause = "key",
      fix = "alter table bad add primary key (id)" },
    { "postgres", "gains a column", after = "alter table bad add m int; update bad set n = 7", cause = "new column m",
      fix = "alter table bad drop m" },
    { "postgres", "is dropped", after = "drop table bad", cause = "bad", fix = BAD .. "insert into bad values (8, 8)" },
    { "postgres", "is replaced", after = "drop table bad; " .. BAD, cause = "bad",
      fix = "insert into bad values (8, 8)" },
    { "mysql", "has an unsupported engine", before = "alter table bad engine = memory", cause = "MEMORY",
      fix = "alter table bad engine = innodb" },
    { "mysql", "gets an unsupported column", after = "alter table bad add m text compressed; update bad set n = 7",
      cause = "COMPRESSED", fix = "alter table bad drop m" },
    { "mysql", "gets invalid characters", cause = "not a character", fix = "alter table bad drop m",
      after = "set sql_mode = ''; alter table bad add m varchar(9) character set cp1250; update bad set m = x'81'" },
    { "sqlite", "has no key", before = "drop table bad; create table bad (id int, n int)", cause = "no primary key",
      fix = "drop table bad; " .. BAD .. "insert into bad values (8, 8)" },
    { "sqlite", "is replaced", after = "drop table bad; " .. BAD, cause = "triggers",
      fix = "insert into bad values (8, 8)" },
  } do
    it(("is paused if it %s in %s"):format(case[2], case[1]), function()
      local from <const>, to <const> = database(case[1], GOOD .. BAD .. ROWS), database("sqlite", GOOD .. BAD)
      define(from, PAUSE, to)
      if case.after then run(0, "run", "--once") end
      from:ask(case.before or case.after)
      assert_paused(from, to, case.cause)
      if from.kind ~= "sqlite" then run(0, "resync", "good") end
      from:ask(case.fix)
      assert_resync_repairs(from, to)
    end)
  end

  it("is no longer paused once it is excluded, or after a run with --from start", function()
    local from <const>, to <const> = database("postgres", GOOD .. BAD .. ROWS), database("sqlite", GOOD)
    define(from, PAUSE .. 'tables = "public.*"', to)
    assert_paused(from, to, "no table")
    assert.matches("paused", run(3, "finish"), 1, true)
    define(from, PAUSE .. 'tables = "public.*", exclude = "bad"', to)
    run(0, "run", "--once")
    run(0, "verify")
    define(from, PAUSE .. 'tables = "public.*"', to)
    assert_paused(from, to, "no table")
    to:ask(BAD)
    run(0, "run", "--once", "--from", "start", "--yes")
    run(0, "verify")
  end)

  it("is not paused if the error is only that the destination is unreachable", function()
    local from <const>, to <const> = database("postgres", GOOD .. BAD .. ROWS), database("mysql", GOOD .. BAD)
    define(from, PAUSE, to)
    local process <const> = start "run"
    await(process, "the copy", function() return sum(to, "bad") == "3" end)
    maria:kill()
    from:ask "update bad set n = 9"
    await(process, "the error", function() return process.err:find "unreachable" end)
    maria:start()
    await(process, "the change", function() return sum(to, "bad") == "18" end)
    assert.not_matches("paused", process.err)
  end)

  it("stops the replication of all tables if table_errors is unset, and `workflow verify` names the cause", function()
    local from <const>, to <const> = database("postgres", GOOD .. BAD .. ROWS), database("postgres", GOOD .. CHECKED)
    define(from, "", to)
    run(0, "run", "--once")
    from:ask "insert into bad values (3, 100); update good set n = 5"
    assert.matches('set table_errors = "pause"', run(1, "run", "--once"), 1, true)
    local report <const> = run(1, "verify")
    assert.matches("cannot write to this table: [^\n]*bad_n_check", report)
    assert.not_matches("To copy a table again", report)
    to:ask "alter table bad drop constraint bad_n_check"
    run(0, "run", "--once")
    to:ask "delete from bad"
    assert.matches("To copy a table again", run(1, "verify"))
  end)

  for _, source in ipairs { "postgres", "mysql" } do
    it(("is paused while a 70 MB value from %s exceeds max_allowed_packet"):format(source), function()
      local wide <const> = "create table bad (id int primary key, n int, v %s);"
      local insert <const> = "insert into bad values (%d, 1, repeat('0123456789', 7000000))"
      local function limit_packets(bytes) maria:ask("set global max_allowed_packet = " .. bytes) end
      local from <const> = database(source, GOOD .. wide:format(source == "mysql" and "longtext" or "text"))
      local destinations <const> = {
        database("postgres", GOOD .. wide:format "text"), database("sqlite", GOOD .. wide:format "text"),
        database("mysql", GOOD .. wide:format "longtext"),
      }
      for id = 1, 2 do -- The first row arrives in the initial copy, and the second row in the change stream.
        limit_packets(1 << 27)
        from:ask(insert:format(id))
        limit_packets(1 << 24)
        define(from, PAUSE, table.unpack(destinations))
        assert.matches("bad is paused: to3: [^\n]*max_allowed_packet is 16777216[^\n]*raise", run(1, "run", "--once"))
        limit_packets(1 << 27)
        run(0, "resync", "bad")
        run(0, "run", "--once")
      end
      from:ask(insert:format(3))
      run(0, "run", "--once")
      for _, to in ipairs(destinations) do assert.equal("210000000", to:ask "select sum(length(v)) from bad") end
      run(0, "verify")
    end)
  end

  it("appears in the status, the metrics and `pulse doctor`, whose suggested command resumes it", function()
    local from <const>, to <const> = database("postgres", GOOD .. BAD .. ROWS), database("postgres", GOOD .. CHECKED)
    from:ask "insert into bad values (3, 100)"
    define(from, PAUSE, to)
    local metrics_address <const> = "127.0.0.1:" .. cluster.free_ports(1)[1]
    local node <const> = helper.start_node(folder, "--config", helper.write(folder .. "/node.lua",
      ("return { workflows = { %q } }"):format(file)),
      "--script", helper.write(folder .. "/metrics.lua", METRICS_SCRIPT:format(metrics_address)))
    processes[#processes + 1] = node.process
    local function status()
      local out <const> = helper.pulse(node, { "workflow", "show", "sync", "--json" }).out
      return out ~= "" and json.decode(out) or {}
    end
    local function metrics() return assert(http.request("GET", ("http://%s/metrics"):format(metrics_address))).body end
    await(node.process, "the pause", function() return status().paused_tables and sum(to, "good") == "1" end)
    assert.matches("public.bad is paused: to1: .*bad_n_check.*resync", status().message)
    await(node.process, "the metric", function() return metrics():find 'table_paused{[^}]*table="public.bad"' end)
    local remedy <const> = helper.pulse(node, { "doctor" }).out:gsub("%s+", " ")
      :match "paused the table public.bad: .*bad_n_check.* run: pulse (workflow restart %S+ %S+ %S+)"
    to:ask "alter table bad drop constraint bad_n_check"
    local words <const> = {}
    for word in assert(remedy):gmatch "%S+" do words[#words + 1] = word end
    assert.equal(0, helper.pulse(node, words).status)
    await(node.process, "the copy", function() return sum(to, "bad") == "103" and not status().paused_tables end)
    assert.not_matches("paused the table", helper.pulse(node, { "doctor" }).out)
    run(0, "verify")
  end)
end)
