-- Checks which SQL statements make the mysql-changes source copy a table again, both if it reads each statement
-- immediately and if it reads them all later.

local changes <const> = require "spec.support.mysql_changes"

local BUSTED <const> = { describe = describe, pending = pending, setup = setup, teardown = teardown }

local SCHEMA <const> = [[create table p (id int primary key, fax int);
  create table t (id int primary key, p int, s varchar(9), constraint to_p foreign key (p) references p (id)
    on delete cascade); insert into p values (1, 1), (2, 2); insert into t values (1, 1, 'a'), (2, 2, 'b')]]

local HARMLESS <const> = {
  "create table if not exists t (id int)", "create table if not exists p like t", "drop table if exists missing",
  "create index i on t (s)", "alter table t add unique u (s), drop index i", "drop index u on t",
  "alter table t drop foreign key to_p", "alter table t add foreign key (p) references p (id) on update cascade",
  "alter table t drop foreign key t_ibfk_1", "alter table t comment 'x', alter s set default 'y'",
  "alter table t modify s varchar(9) default 'z' comment 'y'", "alter table t change s s varchar(40) not null",
  "alter table p modify id int not null comment 'key'", "optimize table t", "analyze table t, p", "repair table t",
  "alter table p drop fax", "alter table p add nickname text", "alter table p modify nickname longtext",
  "alter table t add constraint positive check (id > 0)", "alter table t drop constraint positive",
}

-- Each entry has the table that the migration must make the source copy, followed by the migration's statements.
local MIGRATIONS <const> = {
  ["create, fill, then add the key"] = { "m", "create table m (a int not null)", "insert into m values (7), (7)",
    "alter table m add id int not null auto_increment primary key first" },
  ["a phpMyAdmin import"] = { "m", "create table m (id int not null, a text)",
    "insert into m values (0, 'a'), (1, 'b')", "alter table m add primary key (id)",
    "set sql_mode = 'NO_AUTO_VALUE_ON_ZERO'; alter table m modify id int not null auto_increment, auto_increment = 5" },
  ["a mysqldump import"] = { "t", "drop table if exists t; create table t (id int primary key, n int)",
    "lock tables t write; /*!40000 alter table t disable keys */; insert into t values (5, 5); unlock tables" },
  ["a Django migration"] = { "", "create table m (id bigint auto_increment not null primary key, p int not null)",
    "insert into m (p) values (1)", "alter table m add constraint m_p foreign key (p) references p (id)",
    "create index m_i on m (p, id)", "alter table m modify p integer null" },
  ["an online schema change"] = { "t", "create table _t_new like t; alter table _t_new add n int default 4",
    "insert into _t_new (id, p, s) select * from t", "rename table t to _t_old, _t_new to t; drop table _t_old",
    "create table if not exists t (id int)", "alter table t modify n int default 5" },
  ["an online schema change of a parent"] = { "p", "create table _p_new like p; insert into _p_new select * from p",
    "rename table p to _p_old, _p_new to p",
    "alter table t drop foreign key to_p, add constraint _to_p foreign key (p) references p (id) on delete cascade",
    "drop table _p_old" },
}

-- Successive ALTER TABLE statements for a latin1 table whose generated column reads `S`, but not `other`.
local GENERATED_INPUTS <const> = {
  { "convert to character set utf8mb4", is_copied = true },
  { "modify S varchar(20) charset utf8mb4", is_copied = true },
  { "modify S varchar(9) collate latin1_bin", is_copied = true },
  { "modify S varchar(20)", old = "character set utf8mb4", is_copied = true },
  { "default charset = utf8mb4", "modify S varchar(20)", is_copied = true },
  { "modify S varchar(20), charset utf8mb4", is_copied = true },
  { "modify other text charset utf8mb4", "add n int", "modify S varchar(20)" },
  { "modify S varchar(20) collate utf8mb4_bin", old = "character set utf8mb4 collate utf8mb4_bin" },
}

changes.each_engine(BUSTED, "SQL statements in the binary log that mysql-changes reads", function(get_server, engine)
  local server, source

  local function start(sql, options)
    server = get_server():fresh()
    server:ask(sql)
    source = changes.new(server, options or { exclude = { "_*" } })
    source.replica = changes.replica()
    assert(source:run())
    source.log = {}
  end

  local function copied_tables()
    local names <const> = {}
    for name in table.concat(source.log, "\n"):gmatch "copying mycorrizal%.(%S+), because" do
      names[#names + 1] = name
    end
    return table.concat(names, " ")
  end

  after_each(function() source:close() end)

  for _, is_late in ipairs { false, true } do
    local timing <const> = is_late and "much later" or "one by one"

    it("produce no records if they change no row, when they are read " .. timing, function()
      start(SCHEMA)
      for _, sql in ipairs(is_late and { table.concat(HARMLESS, "; ") } or HARMLESS) do
        server:ask(sql)
        assert.same({}, assert(source:run()), sql)
      end
    end)

    it("trigger a copy only if they change how a generated column reads its input, read " .. timing, function()
      local tables <const>, expected <const> = {}, {}
      for i, case in ipairs(GENERATED_INPUTS) do
        tables[i] = ([[create table g%d (id int primary key, S varchar(9) %s, other varchar(9),
          g varchar(99) as (concat(hex(S), S = 'A')) stored) charset latin1;
          insert into g%d (id, S) values (1, _utf8mb4 x'c3a9'), (2, 'a')]]):format(i, case.old or "", i)
      end
      start(table.concat(tables, "; "))
      for i, case in ipairs(GENERATED_INPUTS) do
        for _, clauses in ipairs(case) do
          if not is_late then assert(source:run()) end
          server:ask(("alter table g%d %s"):format(i, clauses))
        end
        expected[#expected + 1] = case.is_copied and "g" .. i or nil
      end
      assert(source:run())
      for i in ipairs(GENERATED_INPUTS) do assert.equal("", source.replica:differences(server, "g" .. i)) end
      assert.equal(table.concat(expected, " "), copied_tables())
    end)

    for title, migration in pairs(MIGRATIONS) do
      it(("trigger only the necessary table copies (%s, read %s)"):format(title, timing), function()
        start(SCHEMA)
        for i = 2, #migration do
          server:ask(migration[i])
          if not is_late then assert(source:run()) end
        end
        assert(source:run())
        assert.equal(migration[1], copied_tables())
        for name in server:ask "show tables":gmatch "%S+" do
          assert.equal("", source.replica:differences(server, name))
        end
      end)
    end
  end

  it("make a copy replace all rows if they change the input of a generated key", function()
    start(SCHEMA)
    if engine == "mariadb" then return end -- It has no generated primary keys.
    server:ask [[create table g (s varchar(9) charset latin1, id varchar(40) as (hex(s)) stored primary key);
      insert into g (s) values (_utf8mb4 x'c3a9'); alter table g modify s varchar(9) charset utf8mb4]]
    assert(source:run())
    assert.equal("", source.replica:differences(server, "g"))
  end)

  it("trigger a new table copy if they add a primary key, and the table's earlier changes are skipped", function()
    start "create table t (a int); insert into t values (1)"
    server:ask "insert into t values (2); alter table t add id int auto_increment primary key"
    assert(source:open())
    assert.matches('"truncate"', assert(source:take())[1])
    assert.same({ ["mycorrizal.t"] = "new" }, source.side.copy_states(source.handle))
    while source:take() do end
    assert.same({ ["mycorrizal.t"] = "done" }, source.side.copy_states(source.handle))
    assert.equal("", source.replica:differences(server, "t"))
  end)

  it("do not cancel a requested resync (full copy) of a table if they create or recreate that table", function()
    local create <const> = "create table u (id int primary key)"
    for _, is_recreated in ipairs { false, true } do
      start(is_recreated and create or SCHEMA)
      server:ask((is_recreated and "drop table u; " or "") .. create
        .. "; set sql_log_bin = 0; insert into u values (1), (2)")
      source.context.resync = { "mycorrizal.u" }
      assert(source:run())
      assert.equal("", source.replica:differences(server, "u"))
      assert.same({ "info: copying mycorrizal.u, because a resync was requested" }, source.log)
    end
  end)

  it("are accepted with binlog_format = STATEMENT if they only read a replicated table", function()
    start(SCHEMA .. [[; create table _sums (n int, crc text); create table _audited (n int);
      create trigger audit after insert on _audited for each row delete from t;
      drop database if exists percona; create database percona; create table percona.checksums like _sums]])
    for _, target in ipairs { "`percona`.`checksums` (n, crc)", "_sums" } do
      server:ask(([[set binlog_format = 'STATEMENT'; replace into %s select count(*), coalesce(lower(conv(bit_xor(
        cast(crc32(concat_ws('#', id, s, concat(isnull(s)))) as unsigned)), 10, 16)), 0) from mycorrizal.t
        force index (`PRIMARY`) where ((id >= 1)); update percona.checksums set n = 0]]):format(target))
      assert.same({}, assert(source:run()))
    end
    server:ask "set binlog_format = 'STATEMENT'; insert into _audited values (1)"
    assert.matches("instead of the rows themselves", (select(2, source:run())))
  end)

  it("make the source fail if they store invalid characters, until the value is corrected", function()
    start "create table t (id int primary key, s text character set cp1251); insert into t values (1, '?')"
    server:ask "insert into t values (2, _cp1251 x'4198')"
    assert.matches("column s of mycorrizal.t has bytes that are not a character", (select(2, source:run())))
    source.context.resync = { "mycorrizal.t" }
    assert.matches("column s of mycorrizal.t .* in the row %(2%)", (select(2, source:run())))
    server:ask "update t set s = 'A' where id = 2"
    assert(source:run())
    assert.equal("", source.replica:differences(server, "t"))
  end)
end, changes.CHOSEN_ENGINES)
