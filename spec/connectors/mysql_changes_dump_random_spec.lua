-- Replicates MySQL to SQLite and to a database created with `mysqldump --no-data`, and compares both with the source.
-- The workflow is killed at random during random writes and migrations. SPEC_SEED and SPEC_ROUNDS select the runs.

local changes <const> = require "spec.support.mysql_changes"
local addresses <const> = require "connectors.mysql.connection_options"
local helper <const> = require "spec.support.helper"
local sessions <const> = require "connectors.mysql.session"
local workflow <const> = require "spec.support.workflow_once"

local SEED <const> = tonumber(os.getenv "SPEC_SEED") or 65
local ROUNDS <const> = tonumber(os.getenv "SPEC_ROUNDS") or 1

local SCHEMA <const> = [[
  create table users (id int primary key, email varchar(20) not null unique, kind enum('a', 'b') not null,
    twice int as (id * 2) stored);
  create table orders (id int primary key, user int not null, code int unique,
    constraint to_user foreign key (user) references users (id) on delete cascade on update cascade);
  create table items (`order` int, n int, primary key (`order`, n),
    foreign key (`order`) references orders (id) on delete cascade on update cascade);
  create table notes (path text, user int, size int as (length(path)) virtual, primary key (path(12)),
    foreign key (user) references users (id) on delete set null on update set null);
  create table visits (user int, foreign key (user) references users (id) on delete cascade on update cascade);
  create table settings (id int primary key, n int); insert into settings values (1, 1)]]

local QUERIES <const> = {
  users = "select id, email, kind, twice from users order by id",
  orders = "select id, user, coalesce(code, 0) from orders order by id",
  items = "select `order`, n from items order by 1, 2", visits = "select user from visits order by 1",
  notes = "select path, coalesce(user, 0), size from notes order by 1",
  settings = "select id, n from settings order by 1",
}

local function pick(list) return list[math.random(#list)] end

-- Replaces each # in a statement with a random number.
local function randomise(sql) return (sql:gsub("#", function() return math.random(400) end)) end

local function insert(name, row)
  return ("insert ignore into %s values %s"):format(name, (row .. ", "):rep(29) .. row)
end

local INSERTS <const> = {
  insert("users (id, email, kind)", "(#, 'u#', elt(1 + # % 3, 'a', 'b', 'invalid'))"), insert("orders", "(#, #, #)"),
  insert("items", "(#, #)"), insert("notes (path, user)", "('n#', #)"), insert("visits", "(#)"),
}
local CHANGES <const> = {
  "delete from users where id % 97 = # % 97", "delete from orders where id = #",
  "update ignore users set id = # where id >= # limit 1", "update ignore orders set id = # where id >= # limit 1",
  "update ignore users set email = 'u#' where id >= # limit 1",
  "update ignore orders set code = # where id >= # limit 1",
  "update ignore orders set user = # where id >= # limit 3", "delete from visits where user >= # limit 1",
  "replace into users (id, email, kind) values (#, 'u#', 'a')", table.unpack(INSERTS),
}
local HARMLESS <const> = {
  "create table if not exists settings (id int)", "optimize table items", "alter table users comment '#'",
  "alter table orders modify code int default # comment 'x'", "create index i on items (n); drop index i on items",
  [[alter table orders drop foreign key to_user; alter table orders add constraint to_user foreign key (user)
    references users (id) on delete cascade on update cascade]],
}

-- Each migration must trigger exactly one table copy: of the table whose name replaces @, or else of `settings`.
local MIGRATIONS <const> = {
  [[create table @ (n int not null); insert into @ values (#), (#);
    alter table @ add id int not null auto_increment primary key first]],
  [[create table @ (id int not null, n int); insert into @ values (1, #), (2, #); alter table @ add primary key (id);
    alter table @ modify id int not null comment 'key']],
  [[create table @ (id int, n int primary key); insert into @ values (1, 1), (2, 2);
    alter table @ drop primary key, add primary key (id); update @ set n = #]],
  [[create table _new like settings; insert into _new values (#, #); rename table settings to _old, _new to settings;
    drop table _old]],
  [[drop table if exists settings; create table settings (id int primary key, n int);
    insert into settings values (#, #)]],
}

local BUSTED <const> = { describe = describe, pending = pending, setup = setup, teardown = teardown }

changes.each_engine(BUSTED, "replication to SQLite and to a mysqldump schema, "
  .. "with random changes and kills", function(get_server)
  for seed = SEED, SEED + ROUNDS - 1 do
    it(("makes both destinations equal the source, "
      .. "and copies tables again only if necessary (seed %d)"):format(seed), function()
      math.randomseed(seed)
      local source <const>, dumped <const> = get_server():fresh(), get_server():fresh "dumped"
      local folder <const>, queries <const>, client <const> = helper.new_folder(), {}, changes.new(source)
      local session <const> = assert(sessions.open(assert(addresses.read(client.options, client.context)), true))
      local process
      finally(function()
        if process and not process.status then process:kill "sigkill" end
        session:close()
        helper.remove(folder)
      end)
      local function execute(sql) assert(session:query(randomise(sql))) end
      execute("set wait_timeout = 3600; " .. SCHEMA)
      for _ = 1, 15 do execute(table.concat(INSERTS, "; ")) end
      dumped:ask(source:dump_schema())
      for name, sql in pairs(QUERIES) do queries[name] = sql end
      local steps <const> = ([[{ "mysql-changes", name = "source", url = %q, tables = "mycorrizal.*", exclude = "_*" },
        { "mysql", url = %q, create = true, after = "source" },
        { "sqlite", path = "copy.db", create = true, after = "source" }]]):format(source.url, dumped.url)
      local definition <const> = helper.write(folder .. "/flow.lua", ("return { %s }"):format(steps))

      local function write_and_kill(statements)
        process = helper.spawn { helper.build .. "/bin/mycorrizal", "workflow", "run", definition }
        local function position() return dumped:ask "checksum table mycorrizal_positions" end
        for _ = 1, math.random(2, 6) do
          local before <const> = position()
          for _ = 1, 15 do execute(pick(math.random(8) == 1 and statements or CHANGES)) end
          execute "update settings set n = n + 1"
          local has_progressed <const> = pcall(helper.wait_until, "the workflow's progress", 60,
            function() return process.status or position() ~= before end)
          assert(has_progressed and not process.status, process.err)
        end
        process:kill "sigkill"
        process:wait_end()
        return process.err
      end

      -- Lets the workflow catch up, compares the tables, and returns the workflow's log.
      local function compare()
        local log = ""
        repeat -- If a run with --once finds at its end that a table needs a copy, only the next run makes that copy.
          local run_log <const> = select(2, workflow.succeed(folder, steps))
          log = log .. run_log
        until not run_log:find "copying"
        for _, sql in pairs(queries) do
          local expected <const> = source:ask(sql)
          assert.equal(expected, dumped:ask(sql), sql)
          assert.equal(expected, (helper.run_program { "sqlite3", folder .. "/copy.db", sql }.out:gsub("\n$", "")), sql)
        end
        return log
      end

      for _ = 1, 3 do write_and_kill(CHANGES) end
      compare()
      assert.is_nil((write_and_kill(CHANGES) .. compare()):match "copying[^\n]*")
      for _ = 1, 10 do execute(pick(HARMLESS) .. "; " .. pick(CHANGES) .. "; " .. pick(CHANGES)) end
      assert.is_nil(compare():match "copying[^\n]*")
      for i, migration in ipairs(MIGRATIONS) do
        local name <const> = migration:find "@" and "new" .. i or "settings"
        execute(migration:gsub("@", name) .. "; " .. pick(CHANGES))
        queries[name] = ("select id, n from %s order by 1"):format(name)
        local copied <const> = {}
        for table_name in compare():gmatch "copying mycorrizal%.(%w+), because" do table.insert(copied, table_name) end
        assert.same({ name }, copied)
      end
      for _ = 1, 2 do write_and_kill(HARMLESS) end
      compare()
    end)
  end
end, changes.CHOSEN_ENGINES)
