-- MariaDB does not write the rows that ON DELETE and ON UPDATE actions change to its binary log. These tests check that
-- SQL destinations replay those actions, or that the source copies the affected tables again.

local changes <const> = require "spec.support.mysql_changes"
local cascade_sql <const> = require "mycorrizal.connector.cascade_sql"
local connector <const> = require "spec.support.connector"
local created <const> = require "spec.support.created_tables"
local helper <const> = require "spec.support.helper"
local json <const> = require "mycorrizal.json"
local postgres <const> = require "spec.support.postgres"
local workflow <const> = require "spec.support.workflow_once"

local BUSTED <const> = { describe = describe, pending = pending, setup = setup, teardown = teardown }
local BOTH <const> = "on delete cascade on update cascade"

changes.each_engine(BUSTED, "cascading deletes and updates that mysql-changes replicates", function(get_mysql)
  if postgres.why_not() then return pending(postgres.why_not()) end
  local server, source, copies

  setup(function() server = postgres.start() end)
  teardown(function() server:stop() end)
  before_each(function()
    source, copies = get_mysql():fresh "shop", created.new(server, get_mysql())
    copies.postgres:ask [[do $$ begin
      execute format('alter database %I set search_path = public, shop', current_database()); end $$]]
  end)
  after_each(function() copies:remove() end)

  local function source_step()
    return ('{ "mysql-changes", name = "source", url = %q, tables = "shop.*", exclude = "x*" }'):format(source.url)
  end

  local function copied_tables(log)
    local names <const> = {}
    for name in log:gmatch "copying shop%.(%S+), because" do names[#names + 1] = name end
    table.sort(names)
    return table.concat(names, " ")
  end

  -- Runs `sql` on the source, runs the workflow, and returns the names of the tables that it copied in full.
  local function sync(sql)
    source:ask(sql)
    return copied_tables(copies:sync(source_step()))
  end

  local function expect_equal(...)
    for _, sql in ipairs { ... } do assert.same(created.everywhere(source:ask(sql)), copies:ask(sql), sql) end
  end

  it("are replayed through several levels, composite keys and keyless tables, "
    .. "even if the top parent table is not replicated", function()
    sync(([[create table x (id bigint unsigned primary key);
      create table b (x bigint unsigned, n int, primary key (x, n), foreign key (x) references x (id) %s);
      create table c (id int primary key, x bigint unsigned, n int, foreign key (x, n) references b (x, n) %s);
      create table d (n int, c int, foreign key (c) references c (id) on delete set null on update set null);
      insert into x select seq from seq_1_to_5; insert into b select id, seq from x, seq_1_to_250;
      insert into c select x * 1000 + n, x, n from b; insert into d select id, id from c]]):format(BOTH, BOTH))
    assert.equal("", sync [[insert into c values (1, 1, 1); insert into d values (1, 1); delete from x where id = 1;
      insert into x values (1); insert into b values (1, 1); update x set id = id + 1 where id > 2 order by id desc;
      delete from b where n = 7; update c set id = 2 where id = 2002; delete from d where n = 1001;
      set foreign_key_checks = 0; delete from x where id = 2; update b set n = 0 where n = 9]])
    expect_equal("select x, n from b order by 1, 2", "select id, x, n from c order by 1",
      "select n, coalesce(c, 0) from d order by 1")
    assert.matches("mycorrizal_cascade_", copies.sqlite:ask "explain query plan delete from d where c = 1")
  end)

  it("are replayed in a self-referencing table, even if its rows form a cycle", function()
    sync [[create table t (id int primary key, up int, buddy int, foreign key (up) references t (id) on delete cascade,
        foreign key (buddy) references t (id) on delete set null);
      insert into t select seq, nullif(seq div 2, 0), nullif(seq div 3, 0) from seq_1_to_600;
      insert into t values (700, null, null), (701, 700, null); update t set up = 701 where id = 700]]
    assert.equal("", sync "delete from t where id in (2, 7, 700)")
    expect_equal "select id, coalesce(up, 0), coalesce(buddy, 0) from t order by 1"
  end)

  it("are replayed for binary, text, UUID, decimal, bigint and date keys", function()
    local sql <const>, changed <const>, queries <const> = {}, {}, {}
    for i, key in ipairs {
      { "binary(2)", "x'0027'", "x'ff'", "x'5c'" }, { "varchar(9) collate utf8mb4_bin", "'it''s\\\\'", "'é'", "'e'" },
      { "uuid", "uuid()", "uuid()", "uuid()" }, { "decimal(30, 2)", "1.5", "1e20 + 0", "-3" },
      { "bigint", "9007199254740993", "9007199254740992", "9007199254740994" },
      { "date", "'2026-01-01'", "'2026-01-02'", "'2026-01-03'" },
      { "datetime(3)", "'2026-01-01 10:00'", "'2026-01-01 10:00:00.5'", "'2026-01-01 10:00:00.25'" },
    } do
      sql[i] = ([[create table p# (n int, k %s primary key); insert into p# values (1, %s), (2, %s), (3, %s);
        create table c# (n int, k %s primary key, foreign key (k) references p# (k) %s);
        insert into c# select * from p#;
        create table g# (n int primary key, k %s, foreign key (k) references c# (k) on delete cascade);
        insert into g# select * from p# where n < 3]])
        :format(key[1], key[2], key[3], key[4], key[1], BOTH, key[1]):gsub("#", i)
      changed[i] = ("delete from p# where n = 1; update p# set k = %s where n = 3"):format(key[2]):gsub("#", i)
      queries[i] = ([[select c#.n, coalesce(p#.n, 0), (select sum(n) from g#) from c# left join p# using (k)
        order by 1]]):gsub("#", i)
    end
    sync(table.concat(sql, "; "))
    assert.equal("", sync(table.concat(changed, "; ")))
    expect_equal(table.unpack(queries))
  end)

  it("are replayed with the foreign keys that existed at the time of each change", function()
    sync [[create table p (id int primary key); create table c (id int primary key, p int, key (p));
      insert into p values (1), (2), (3), (4); insert into c select id, id from p]]
    assert.equal("", sync [[delete from p where id = 1; insert into p values (1);
      alter table c add constraint f foreign key (p) references p (id) on delete cascade; delete from p where id = 2;
      alter table c drop foreign key f; delete from p where id = 3; insert into p values (3);
      alter table c add constraint f foreign key (p) references p (id) on delete set null; delete from p where id = 4]])
    expect_equal "select id, coalesce(p, 0) from c order by 1"
  end)

  it("are replayed correctly if PostgreSQL has the same foreign keys, whether bypassed or enforced", function()
    local schema <const> = ([[create table p (id int primary key);
      create table c (id int primary key, p int, foreign key (p) references p (id) %s)]]):format(BOTH)
    source:ask(schema .. "; insert into p values (1), (2), (3); insert into c select id, id from p")
    copies.postgres:ask("create schema shop; set search_path = shop; " .. schema)
    local function run(triggers, sql)
      source:ask(sql)
      return copied_tables(select(2, workflow.succeed(copies.folder,
        ('%s, { "postgres", url = %q, triggers = %s }'):format(source_step(), copies.postgres.url, triggers))))
    end
    run(false, "do 0")
    for _, triggers in ipairs { false, true } do
      assert.equal("", run(triggers, "update p set id = id + 1 order by id desc; delete from p order by id limit 1"))
      assert.equal(source:ask "select * from c order by 1", copies.postgres:ask "select * from c order by 1")
    end
  end)

  local COLLATED <const> = ([[create table p (k varchar(9) collate utf8mb4_general_ci primary key);
    create table c (id int primary key, k varchar(9) collate utf8mb4_general_ci,
      at timestamp default '2026-01-01' on update current_timestamp, foreign key (k) references p (k) %s);
    insert into p values ('e'), ('f'); insert into c (id, k) values (1, 'É '), (2, 'e'), (3, 'F')]]):format(BOTH)
  local COLLATED_CHANGES <const> = "delete from p where k = 'e'; update p set k = 'g'"

  it("compare text keys by the source's collation in a MySQL destination, "
    .. "with or without a foreign key there", function()
    source:ask(COLLATED)
    local dumped <const> = get_mysql():fresh "dumped"
    dumped:ask(source:dump_schema())
    local steps <const> = ([[%s, { "mysql", url = %q, create = true, after = "source" },
      { "mysql", name = "dumped", url = %q, after = "source" }]]):format(source_step(), copies.mysql.url, dumped.url)
    workflow.succeed(copies.folder, steps)
    source:ask(COLLATED_CHANGES)
    assert.equal("", copied_tables(select(2, workflow.succeed(copies.folder, steps))))
    for _, copy in ipairs { copies.mysql, dumped } do
      assert.equal(source:ask "select * from c", copy:ask "select * from c")
    end
  end)

  it("get their supporting index on the temporary table, not on the user's table, "
    .. "while that table is copied again", function()
    copies.sqlite:ask "create table c (id integer primary key, p int)"
    local destination <const> = assert(connector.destination("sqlite", { path = copies.folder .. "/copy.db" }))
    finally(function() destination:close() end)
    assert(destination:positions())
    local actions <const> = { columns = { "id" }, keys = { {
      parent = "shop.p", referenced = { "id" }, child = "shop.c", columns = { { name = "p", type = "integer" } },
      on_delete = "cascade",
    } } }
    for i, lines in ipairs {
      '{"_op":"truncate","_table":"shop.c"}\n{"_op":"insert","_table":"shop.c","id":1,"p":1}\n',
      json.encode { _op = "cascade", _table = "shop.p", values = { "1" }, actions = actions } .. "\n",
    } do
      assert(destination.side.write(destination.handle, destination:batch(lines), {
        part = "log", from = { offset = i > 1 and i - 1 or nil }, to = { offset = i }, identity = "spec",
        copy_states = { ["shop.c"] = i == 1 and "new" or "begun" },
      }))
    end
    assert.matches("^mycorrizal_shadow_%w+$",
      copies.sqlite:ask "select tbl_name from sqlite_schema where name like 'mycorrizal_cascade%'")
  end)

  it("restart a table's copy only if an update moves rows into the range that is already copied", function()
    local function records_after(sql)
      local database <const> = get_mysql():fresh()
      database:ask(([[create table x (id int primary key); insert into x select seq from seq_1_to_99;
        create table c (x int primary key, foreign key (x) references x (id) %s); insert into c select * from x]])
        :format(BOTH))
      local reader <close> = changes.new(database, { tables = { "c" } })
      reader.context.linked = function() return { { kind = "sqlite", options = { changes = true }, after = {} } } end
      assert(reader:open())
      assert.equal(64, #reader:take())
      reader:close()
      database:ask(sql)
      return table.concat(assert(reader:run()))
    end
    assert.not_matches("truncate", records_after "delete from x where id = 1")
    assert.matches("truncate", records_after "update x set id = 0 where id = 99")
  end)

  it("restart a table's copy only once, even if cascading updates keep arriving", function()
    local database <const> = get_mysql():fresh()
    database:ask(([[create table x (id int primary key); insert into x select seq from seq_1_to_99;
      create table c (id int primary key, x int, foreign key (x) references x (id) %s);
      insert into c select id, id from x]]):format(BOTH))
    local reader <close> = changes.new(database, { tables = { "c" } })
    reader.context.linked = function() return { { kind = "sqlite", options = { changes = true }, after = {} } } end
    reader.replica = changes.replica()
    local copied_rows = 0
    for _ = 1, 4 do -- An update follows each batch of copied rows.
      assert(reader:open())
      for lines in function() return reader:take() end do
        local count <const> = select(2, table.concat(lines):gsub('"_op":"copy"', ""))
        copied_rows = copied_rows + count
        if count > 0 then database:ask "update x set id = id + 100 order by id limit 1" end
      end
      reader:close()
    end
    assert.equal(2 * 99, copied_rows)
    assert.equal("", reader.replica:differences(database, "c"))
  end)

  -- Runs the SQL `write` after each batch of copied rows, and returns the table name of each copy that began. If
  -- `migration` is given, the function first makes a copy without writes, and then runs the migration.
  local function copy_under_writes(database, migration, write, ...)
    local reader <close> = changes.new(database)
    reader.context.linked = function() return { { kind = "sqlite", options = { changes = true }, after = {} } } end
    reader.replica, reader.context.batch_size = changes.replica(), 4096
    if migration then
      assert(reader:run())
      database:ask(migration)
    end
    local count = 0
    for _ = 1, 3 do
      assert(reader:open())
      for lines in function() return reader:take() end do
        if table.concat(lines):find '"_op":"copy"' then
          count = count + 1
          database:ask((write:gsub("#", count)))
        end
      end
      reader:close()
    end
    for _, name in ipairs { ... } do assert.equal("", reader.replica:differences(database, name), name) end
    return copied_tables((table.concat(reader.log, "\n"):gsub("copying mycorrizal", "copying shop")))
  end

  for _, action in ipairs { "cascade", "set null" } do
    it(("restart the copy of a self-referencing table only once (on delete %s)"):format(action), function()
      local database <const> = get_mysql():fresh()
      database:ask(([[create table p (id int primary key); insert into p select seq from seq_1_to_99;
        create table t (id int primary key, up int, p int, foreign key (up) references t (id) on delete %s,
          foreign key (p) references p (id) on delete cascade);
        insert into t select seq, null, 1 + seq %% 99 from seq_1_to_400; update t set up = 401 - id where id < 200;
        create table u (id int primary key, t int, foreign key (t) references t (id) on delete cascade);
        insert into u select id, id from t]]):format(action))
      assert.equal("p t t u", copy_under_writes(database, nil, [[delete from p where id = 50 + #;
        delete from t where id = 401 - #; insert into t values (401 - #, null, 1)]], "p", "t", "u"))
    end)
  end

  it("do not keep the table copy that an ALTER TABLE triggers from finishing, even if deletes keep arriving", function()
    local database <const> = get_mysql():fresh()
    database:ask [[create table p (id int primary key); insert into p select seq from seq_1_to_300;
      create table t (id int primary key, p int, foreign key (p) references p (id) on delete set null);
      insert into t select id, id from p]]
    assert.equal("p t t t", copy_under_writes(database, "alter table t add n int default 4",
      "delete from p where id = #", "t"))
  end)

  it("do not restart the copy of any table in a chain of foreign keys", function()
    local database <const> = get_mysql():fresh()
    database:ask [[create table z (id int primary key); insert into z select seq from seq_1_to_200;
      create table y (id int primary key, z int, foreign key (z) references z (id) on delete cascade);
      create table w (id int primary key, y int, foreign key (y) references y (id) on delete cascade);
      insert into y select id, 201 - id from z; insert into w select id, 201 - id from y]]
    assert.equal("w y z",
      copy_under_writes(database, nil, "delete from z where id in (#, 201 - #)", "w", "y", "z"))
  end)

  it("compare keys with lower() only for collations that ignore the case of ASCII letters "
    .. "and no other ASCII difference", function()
    local checks <const> = {}
    for name in source:ask [[select full_collation_name from information_schema.collation_character_set_applicability
        ]]:gmatch "%S+" do
      local text <const> = ("convert(concat('a', char(seq), 'a') using %s) collate %s"):format(name:match "^%w+", name)
      checks[#checks + 1] = cascade_sql.folds_ascii(name) and ([[select count(distinct %s),
        count(distinct if(seq between 97 and 122, null, %s)), sum(%s = 'aa') from seq_32_to_126]])
        :format(text, text, text) or nil
    end
    assert.equal("69|69|0", source:ask(table.concat(checks, " union ")))
  end)

  local TEXT_KEYS <const> = ([[create table p (k char(32) primary key); insert into p values ('e'), ('f'), ('g'), ('h');
    create table c (k varchar(32) primary key, p char(32), note text, foreign key (p) references p (k) %s);
    create table d (id int primary key, c varchar(32), foreign key (c) references c (k) on delete set null);
    insert into c values ('i', 'E', 'é'), ('J', 'e', ''), ('k', 'F', ''), ('l', 'g', ''), ('m', 'h', '');
    insert into d values (1, 'I'), (2, 'j'), (3, 'k'), (4, 'l'), (5, 'm')]]):format(BOTH)
  local TEXT_QUERIES <const> = {
    "select k, p from c order by lower(k)", "select id, coalesce(c, '') from d order by 1",
  }

  it("are replayed through an index, without a new copy, for ASCII keys in the default collation", function()
    assert.equal("c d p", sync(TEXT_KEYS))
    assert.equal("", sync "insert into p values ('ü'); delete from p where k = 'e'; update p set k = 'X' where k = 'f'")
    expect_equal(table.unpack(TEXT_QUERIES))
    assert.matches("mycorrizal_cascade_", copies.sqlite:ask "explain query plan delete from c where lower(p) = 'a'")
    assert.matches("mycorrizal_cascade_", copies.postgres:ask [[set enable_seqscan = off;
      explain delete from c where lower(p collate "C") in (lower('a' collate "C"))]])
    assert.equal("", sync "delete from p where k = 'x'")
    expect_equal(table.unpack(TEXT_QUERIES))
  end)

  for title, sql in pairs {
    ["non-ASCII child key"] = "update c set p = 'É' where k = 'i'",
    ["trailing space"] = "update d set c = 'i ' where id = 1",
    ["non-ASCII middle key"] = "update d set c = null where id = 1; update c set k = 'í' where k = 'i'; "
      .. "update d set c = 'i' where id = 1",
    ["non-ASCII parent"] = "set foreign_key_checks = 0; update p set k = 'é' where k = 'e'; set foreign_key_checks = 1",
  } do
    for _, is_same_run in ipairs(title == "trailing space" and { true, false } or { true }) do
      it(("trigger a new table copy if a text key is unsafe to compare (%s, "
        .. "written in %s run)"):format(title, is_same_run and "the same" or "an earlier"),
        function()
          sync(TEXT_KEYS)
          if is_same_run then source:ask(sql) else assert.equal("", sync(sql)) end
          assert.matches("d$", sync "delete from p where k = 'e'")
          expect_equal(table.unpack(TEXT_QUERIES))
        end)
    end
  end

  it("do not prevent the copy and cutover of a self-referencing table with text keys", function()
    source:ask [[create table t (k char(32) primary key, n int, up char(32),
        foreign key (up) references t (k) on delete cascade);
      insert into t select md5(seq), seq, if(seq > 1000, md5(seq div 2), null) from seq_1_to_6000]]
    local definition <const> = helper.write(copies.folder .. "/flow.lua",
      ("return { %s }"):format(copies:steps(source_step())))
    local program <const>, deleted = helper.build .. "/bin/mycorrizal", 500
    local process <const> = helper.spawn { program, "workflow", "run", definition, "--once" }
    finally(function() if not process.status then process:kill "sigkill" end end)
    helper.wait_until("the end of the copy", 120, function()
      source:ask(("delete from t where k = md5(%d); do sleep(0.002); "):rep(20):gsub("%%d", function()
        deleted = deleted + 1
        return deleted
      end) .. "do 0")
      return process.status
    end)
    assert.equal(0, process:wait_end(), process.err)
    assert.matches("^t ?t?$", copied_tables(process.err .. copies:sync(source_step())))
    assert.equal("", sync "delete from t where n > 900 and up is null")
    expect_equal "select count(*), sum(n) from t"
    local finished <const> = helper.run_program { program, "workflow", "finish", definition }
    assert.equal(0, finished.status, finished.out .. finished.err)
    assert.matches("drop the workflow's index", finished.out .. finished.err)
  end)

  it("on text keys trigger a new table copy only if no earlier copy has checked that the keys are "
    .. "safe to compare", function()
    source:ask(TEXT_KEYS)
    local reader <close> = changes.new(source, { tables = { "c" } })
    reader.context.linked = function() return { { kind = "sqlite", options = { changes = true }, after = {} } } end
    local function is_copied_after(sql)
      source:ask(sql)
      return table.concat(assert(reader:run())):find "truncate" ~= nil
    end
    reader.context.start = "now"
    assert(reader:run())
    assert.is_true(is_copied_after "delete from p where k = 'e'")
    reader.context.resync = { "shop.c" }
    assert(reader:run())
    assert.is_false(is_copied_after "delete from p where k = 'f'")
  end)

  it("are replayed for a text key that the option `casts` converts to uuid", function()
    local steps <const> = ('%s, { "postgres", url = %q, create = true, casts = { ["char(32)"] = "uuid" } }'):format(
      source_step(), copies.postgres.url)
    source:ask(([[create table p (k char(32) collate utf8mb4_bin primary key); insert into p values (md5(1)), (md5(2));
      create table c (id int primary key, k char(32) collate utf8mb4_bin, foreign key (k) references p (k) %s);
      insert into c values (1, md5(1)), (2, md5(2))]]):format(BOTH))
    workflow.succeed(copies.folder, steps)
    source:ask "delete from p where k = md5(1); update p set k = md5(3)"
    assert.equal("", copied_tables(select(2, workflow.succeed(copies.folder, steps))))
    assert.equal("2|t", copies.postgres:ask "select id, k = md5('3')::uuid from c")
  end)

  it("trigger a new copy of each table for which a destination cannot replay the cascade", function()
    sync(COLLATED .. ([[; create table a (id int primary key); insert into a values (1), (2);
      create table x (id int primary key, foreign key (id) references a (id) %s); insert into x select * from a;
      create table y (id int primary key, foreign key (id) references x (id) %s); insert into y select * from a]])
      :format(BOTH, BOTH))
    assert.equal("c y", sync(COLLATED_CHANGES .. "; delete from a where id = 1"))
    expect_equal("select id, k from c", "select id from y")
  end)
end, { "mariadb" })
