-- `mycorrizal workflow verify` and `resync`, from PostgreSQL into real PostgreSQL, MariaDB and SQLite databases.
-- The test under writes uses SQLite. With VERIFY_ENGINES=all, it runs for each destination.

require "spec.support.connector" -- Makes the modules of connectors available to require().
local helper <const> = require "spec.support.helper"
local json <const> = require "mycorrizal.json"
local mysql <const> = require "spec.support.mysql"
local postgres <const> = require "spec.support.postgres"
local task <const> = require "mycorrizal.task"

local IS_ALL <const> = os.getenv "VERIFY_ENGINES" == "all"

local SOURCE <const> = [[
create table typed (id int primary key, flag boolean, amount numeric(30,4), ratio real, wide double precision,
  name text, code char(4), raw bytea, day date, clock time, at timestamptz, uid uuid, doc jsonb, list int[]);
insert into typed select i, true, 12345678901234567890.5, 0.1, 1e100, 'Zoë', 'ab', '\x00ff', '2026-12-24', '18:30:00.5',
  '2026-12-24 18:30:00.25+01', 'a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11', '{"b": [1.50, "é"], "aa": null}', '{1,NULL}'
  from generate_series(1, 20) i;
insert into typed (id) values (21);
create table words (word text collate "C" primary key, n int);
insert into words select case i % 2 when 0 then upper(md5(i::text)) else md5(i::text) end, i
  from generate_series(1, 3000) i;
create table log (a int, b text);
alter table log replica identity full;
insert into log select i % 50, 'x' from generate_series(1, 500) i;
create table hot (id int primary key, n bigint, flag boolean, fixed text);
insert into hot select i, 0, false, 'f' from generate_series(1, 5) i]]

local COMMON <const> = [[create table log (a int, b text);
  create table hot (id int primary key, n bigint, flag boolean, fixed text);]]
local TABLES <const> = {
  postgres = COMMON .. [[create table words (word text collate "en-x-icu" primary key, n int);
    create table typed (id bigint primary key, flag boolean, amount numeric, ratio real, wide double precision,
    name text, code char(4), raw bytea, day date, clock time, at timestamptz, uid uuid, doc json, list int[])]],
  mysql = COMMON .. [[create table words (word varchar(40) collate utf8mb4_general_ci primary key, n int);
    create table typed (id int primary key, flag boolean, amount decimal(40,10), ratio float, wide double, name text,
    code char(4), raw blob, day date, clock time(6), at datetime(6), uid char(36), doc json, list json)]],
  sqlite = COMMON .. [[create table words (word text collate nocase primary key, n int) without rowid;
    create table typed (id integer primary key, flag boolean, amount text, ratio real, wide real, name text, code text,
    raw blob, day text, clock text, at text, uid text, doc text, list text)]],
}
-- Each assignment changes a value as little as its type allows. The verify command must detect all of them.
local WRONG_VALUES <const> = {
  "flag = false", "amount = '12345678901234567890.5001'", "ratio = 0.1000001", "wide = 1.0000000000000002e100",
  "name = 'zoë'", "name = 'Zoë '", "name = null", "code = 'abc'", "raw = ''", "day = '2026-12-25'",
  "clock = '18:30:00.500001'", "at = '2026-12-24 17:30:00.250001'", "uid = 'a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a12'",
  [[doc = '{"b": ["é", 1.50], "aa": null}']], [[doc = '{"b": ["1.50", "é"], "aa": null}']], "list = null",
}
local WRITES <const> = [[do $$ begin for i in 1..1000000 loop
  update hot set n = n + (id % 2), flag = not flag;
  update words set n = n + 1 where word = md5((1001 + 2 * (i % 900))::text);
  insert into words values ('0new' || i, i); delete from words where word = '0new' || i - 20;
  if i % 20 = 0 then insert into log values (1000 + i, 'new'); delete from log where a = 900 + i and a > 1000; end if;
  commit; perform pg_sleep(0.01);
end loop; end $$]]

describe("the commands `workflow verify` and `workflow resync`", function()
  local server, maria, from, folder, file, processes
  local count = 0

  if postgres.why_not() or mysql.why_not() then return pending(postgres.why_not() or mysql.why_not()) end
  setup(function() server, maria = postgres.start_logical(), IS_ALL and mysql.start() end)
  teardown(function()
    server:stop()
    if maria then maria:stop() end
  end)
  before_each(function()
    count, folder, processes = count + 1, helper.new_folder(), {}
    from = server:database("source" .. count)
    from:ask(SOURCE)
  end)
  after_each(function()
    for _, process in ipairs(processes) do
      if not process.status then process:kill("sigkill") end
      process:wait_end()
    end
    server:drop_slots() -- The slot of a killed workflow can still be active, which would prevent the drop.
    server:ask(("drop database source%d with (force)"):format(count))
    helper.remove(folder)
  end)

  local function ask_sqlite(sql)
    local session <const> = assert(require("connectors.sqlite.session").open(folder .. "/copy.db", 30, "make"))
    local rows <const>, message = session:query(sql)
    session:close()
    return tostring((assert(rows, message)[1] or {})[1])
  end

  -- Writes the workflow file and creates the destination's tables. Returns a function that runs SQL on the destination.
  local function define(kind, step)
    local to <const> = kind == "postgres" and server:database("copy" .. count) or kind == "mysql" and maria:fresh()
    file = helper.write(folder .. "/sync.lua", ([[return {
      { "postgres-changes", url = %q, tables = { "typed", "words", "log", "hot" } }, %s { %q, %s = %q } }]]):format(
      from.url, step or "", kind, to and "url" or "path", to and to.url or "copy.db"))
    local ask <const> = to and function(sql) return to:ask(sql) end or ask_sqlite
    ask("select 1")
    if not to then ask "pragma journal_mode = wal" end
    ask(TABLES[kind])
    return ask
  end

  local function spawn(argv)
    processes[#processes + 1] = helper.spawn(argv)
    return processes[#processes]
  end

  local function start(command, ...)
    return spawn { helper.build .. "/bin/mycorrizal", "workflow", command, file, ... }
  end

  local function finish(expected, process)
    local status <const> = task.deadline(120, function() return process:wait_end() end)
    assert.equal(expected, status, process.out .. process.err .. (process ~= processes[1] and processes[1].err or ""))
    return process.out, process.err
  end

  local function run(expected, ...) return finish(expected, start(...)) end

  local function await_log(process, line)
    helper.wait_until(line, 60, function()
      assert.is_nil(process.status, process.err)
      return process.err:find(line, 1, true)
    end)
  end

  local function verify(expected, ...)
    local results <const> = {}
    for line in run(expected, "verify", "--json", ...):gmatch "[^\n]+" do
      local result <const> = json.decode(line)
      results[result.table:match "[^.]*$"] = result
    end
    return results
  end

  local function await_equal()
    local last
    local is_equal <const>, message = pcall(helper.wait_until, "the tables are equal", 90, function()
      last = start "verify"
      return last:wait_end() == 0
    end, 0.5)
    assert(is_equal, ("%s\n%s%s%s"):format(message, last.out, last.err, processes[1].err))
  end

  local function counts(result) return { result.missing, result.extra, result.changed } end

  for _, kind in ipairs(IS_ALL and { "postgres", "mysql", "sqlite" } or { "sqlite" }) do
    it(("find exactly the differences injected into %s during writes, and repair them"):format(kind), function()
      local ask <const> = define(kind)
      local workflow <const> = start "run"
      await_log(workflow, "all tables have been copied")
      spawn { "psql", from.url, "-c", WRITES }
      helper.wait_until("changes arrive", 60, function()
        return (tonumber(ask "select max(n) from hot") or 0) > 30
      end)
      assert.matches("public.typed: equal (21 rows)\n", (run(0, "verify")), 1, true)

      local updates <const> = {}
      for id, assignment in ipairs(WRONG_VALUES) do
        updates[id] = ("update typed set %s where id = %d"):format(assignment, id)
      end
      ask(table.concat(updates, "; "))
      -- A scan of `words` would lock all of its rows in MySQL, and deadlock with the workflow.
      local words <const> = {}
      for n = 2, 4 do words[n] = from:ask(("select word from words where n = %d"):format(n)) end
      ask(([[delete from words where word in ('%s', '%s'); update words set n = 0 where word = '%s';
        insert into words values ('it''s', 0); insert into log values (7, 'x'), (7, 'x'); delete from log where a = 8]])
        :format(table.unpack(words, 2, 4)))
      local results <const> = verify(1)
      assert.same({ 0, 0, #WRONG_VALUES }, counts(results.typed))
      assert.same({ 2, 1, 1 }, counts(results.words))
      assert.same({ 10, 2, 0 }, counts(results.log))
      assert.equal("equal", results.hot.status)
      local out <const> = run(1, "verify", "words")
      assert.matches("  extra    word = 'it's'\n", out, 1, true)
      assert.matches(("  mycorrizal workflow resync %s public.words\n"):format(file), out, 1, true)

      for _, name in ipairs { "typed", "words", "public.log" } do run(0, "resync", name) end
      await_equal()
      assert.is_nil(workflow.status)
    end)
  end

  it("report missing tables and columns, and the undelivered changes of a stopped workflow", function()
    local ask <const> = define "sqlite"
    from:ask "analyze"
    local _, log = run(0, "run", "--once")
    assert.matches("copying public.words: 0 of about 3[.0]* ?k rows %(0%%%)", log)
    verify(0)
    ask "drop table log; alter table typed drop column doc"
    from:ask "delete from hot where id = 1"
    local out <const> = run(1, "verify")
    assert.matches("public.log: different: the table is missing in the destination", out, 1, true)
    assert.matches("public.typed: different: the destination lacks the columns doc", out, 1, true)
    assert.matches("public.hot: different: 1 extra (4 rows)\n  extra    id = 1\nThe workflow is not", out, 1, true)
    assert.matches("did you mean 'public.words'", select(2, run(2, "verify", "wrds")), 1, true)
    run(2, "resync", "wrds")
    run(2, "resync")
  end)

  it("do not compare tables if a step is a Lua function, or if the destination is stalled", function()
    local ask <const> = define("postgres", "function() end,")
    assert.matches("not compared: the step function is not a built-in step", (run(3, "verify")), 1, true)
    local source <close> = assert(io.open(file))
    helper.write(file, (source:read("a"):gsub("function%(%) end,", "")))
    local workflow <const> = start "run"
    await_log(workflow, "all tables have been copied")
    ask "alter table hot add check (n >= 0)"
    from:ask "update hot set n = -1"
    assert.matches("the destination is behind", (run(3, "verify", "hot", "--patience", "500ms")), 1, true)
  end)

  it("finish copying a table again although the workflow is killed three times during the resync", function()
    local ask <const> = define "sqlite"
    run(0, "run", "--once")
    ask "insert into words values ('extra', 0); delete from words where n < 100"
    assert.matches("when the workflow next runs", (run(0, "resync", "words")), 1, true)
    for _, point in ipairs { "resync.scheduled:1", "changes.piece:1", "changes.piece:2" } do
      finish(137, spawn {
        "env", "MYCO_DIE_AT=" .. point, helper.build .. "/bin/mycorrizal", "workflow", "run", file, "--once",
      })
    end
    assert.equal("its copy has not finished", verify(3, "words").words.message)
    run(0, "run", "--once")
    verify(0)
    assert.not_matches("copying", select(2, run(0, "run", "--once")))
  end)

  it("reject a resync that would delete the rows of another source table", function()
    define "sqlite"
    helper.write(file, ([[return { { "postgres-changes", url = %q, tables = { "log", "hot" } },
      { "sqlite", path = "copy.db", table = "log" } }]]):format(from.url))
    assert.matches("remove or change the rows of public.hot", select(2, run(1, "resync", "log")), 1, true)
  end)

  it("report an unfinished table copy if the workflow runs in a node, and copy a table again through pulse", function()
    local ask <const> = define "postgres"
    ask "alter table words add constraint blocks check (n <> 2000)"
    local node <const> = helper.start_node(folder, "--config",
      helper.write(folder .. "/node.lua", ("return { workflows = { %q } }"):format(file)))
    processes[#processes + 1] = node.process
    helper.wait_until("the status shows the copy", 60, function()
      local out <const> = helper.pulse(node, { "workflow", "show", "sync", "--json" }).out
      local copy <const> = out ~= "" and json.decode(out).copy
      return copy and copy.table == "public.words" and copy.rows > 0
    end, 0.2)
    assert.equal("its copy has not finished", verify(3, "words").words.message)
    ask "alter table words drop constraint blocks; insert into typed (id) values (99)"
    assert.matches("pulse workflow restart sync --resync public.typed", select(2, run(1, "resync", "typed")), 1, true)
    assert.not_equal(0, helper.pulse(node, { "workflow", "restart", "sync", "--resync", "nothing" }).status)
    assert.equal(0, helper.pulse(node, { "workflow", "restart", "sync", "--resync", "typed" }).status)
    await_equal()
  end)
end)
