-- SQL destinations repeat the foreign key actions that MariaDB does not log.

local changes <const> = require "spec.support.mysql_changes"
local created <const> = require "spec.support.created_tables"
local postgres <const> = require "spec.support.postgres"
local workflow <const> = require "spec.support.workflow_once"

local BUSTED <const> = { describe = describe, pending = pending, setup = setup, teardown = teardown }
local BOTH <const> = "on delete cascade on update cascade"

changes.each_engine(BUSTED, "foreign key actions in mysql-changes", function(get_mysql)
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

  -- Runs SQL and the workflow, and returns the tables that were copied.
  local function sync(sql)
    source:ask(sql)
    return copied_tables(copies:sync(source_step()))
  end

  local function expect_equal(...)
    for _, sql in ipairs { ... } do assert.same(created.everywhere(source:ask(sql)), copies:ask(sql), sql) end
  end

  it("reach several levels, composite keys and tables without a key, from a parent that is not selected", function()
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

  it("follow a table that refers to itself, also in a cycle", function()
    sync [[create table t (id int primary key, up int, buddy int, foreign key (up) references t (id) on delete cascade,
        foreign key (buddy) references t (id) on delete set null);
      insert into t select seq, nullif(seq div 2, 0), nullif(seq div 3, 0) from seq_1_to_600;
      insert into t values (700, null, null), (701, 700, null); update t set up = 701 where id = 700]]
    assert.equal("", sync "delete from t where id in (2, 7, 700)")
    expect_equal "select id, coalesce(up, 0), coalesce(buddy, 0) from t order by 1"
  end)

  it("compare keys of other types", function()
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

  it("use the foreign keys that existed at the time", function()
    sync [[create table p (id int primary key); create table c (id int primary key, p int, key (p));
      insert into p values (1), (2), (3), (4); insert into c select id, id from p]]
    assert.equal("", sync [[delete from p where id = 1; insert into p values (1);
      alter table c add constraint f foreign key (p) references p (id) on delete cascade; delete from p where id = 2;
      alter table c drop foreign key f; delete from p where id = 3; insert into p values (3);
      alter table c add constraint f foreign key (p) references p (id) on delete set null; delete from p where id = 4]])
    expect_equal "select id, coalesce(p, 0) from c order by 1"
  end)

  it("work with PostgreSQL's own foreign keys, whether they are bypassed or enforced", function()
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

  it("compare text in the source's collation in MySQL, whether or not the table has the foreign key", function()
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

  it("continue a copy after a delete, and repeat it if an update moves rows behind it", function()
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

  it("end the copies of a table although updates keep reaching it", function()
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

  it("compare a text key that a cast has given another type", function()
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

  it("cause a copy where the destinations cannot repeat them", function()
    sync(COLLATED .. ([[; create table a (id int primary key); insert into a values (1), (2);
      create table x (id int primary key, foreign key (id) references a (id) %s); insert into x select * from a;
      create table y (id int primary key, foreign key (id) references x (id) %s); insert into y select * from a]])
      :format(BOTH, BOTH))
    assert.equal("c y", sync(COLLATED_CHANGES .. "; delete from a where id = 1"))
    expect_equal("select id, k from c", "select id from y")
  end)
end, { "mariadb" })
