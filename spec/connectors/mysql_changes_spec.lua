-- Tests the mysql-changes source: its records, table copies, schema changes and cascades, and the cases in which it
-- fails. Tests that behave alike on MySQL and MariaDB run on only one of them, unless SPEC_MYSQL_ENGINE=all is set.

local changes <const> = require "spec.support.mysql_changes"
local addresses <const> = require "connectors.mysql.connection_options"
local mysql <const> = require "spec.support.mysql"
local sessions <const> = require "connectors.mysql.session"
local task <const> = require "mycorrizal.task"

local BUSTED <const> = { describe = describe, pending = pending, setup = setup, teardown = teardown }

local function numbers(count)
  return ("with recursive n(i) as (select 1 union all select i + 1 from n where i < %d) select"):format(count)
end

changes.each_engine(BUSTED, "mysql-changes", function(get_server, engine)
  local it_on_one <const> = changes.alternating(it, engine)
  local server, source

  local function start(sql, options)
    server = get_server():fresh()
    server:ask(sql)
    source = changes.new(server, options)
    source.replica = changes.replica()
    return source
  end

  local function after(sql)
    server:ask(sql)
    return assert(source:run())
  end

  local function expect_equal(...)
    for _, name in ipairs { ... } do assert.equal("", source.replica:differences(server, name)) end
  end

  local function expect_stop(pattern)
    local lines, message, code = source:run()
    assert.is_nil(lines)
    assert.matches(pattern, message)
    assert.equal("EINVAL", code)
  end

  local function operations(lines)
    local list <const> = {}
    for _, line in ipairs(lines) do
      local entry <const> = table.concat({ line:match '"_op":"(%a+)","_table":"mycorrizal%.([^"]+)"' }, " ")
      if entry ~= list[#list] then list[#list + 1] = entry end
    end
    return table.concat(list, ", ")
  end

  local SIMPLE <const> = "create table t (id int primary key, n int); insert into t values (1, 1), (2, 2)"

  after_each(function() source:close() end)

  it_on_one("delivers the existing rows, and then each change once", function()
    start "create table t (id int primary key, _op text, n int); insert into t values (1, 'a', 1)"
    assert.same({ '{"_op":"copy","_table":"mycorrizal.t","id":1,"_op_":"a","n":1}' }, source:run())
    assert.same({
      '{"_op":"insert","_table":"mycorrizal.t","id":2,"_op_":null,"n":2}',
      '{"_op":"update","_table":"mycorrizal.t","id":1,"_op_":"a","n":5}',
      '{"_op":"update","_table":"mycorrizal.t","id":3,"_op_":null,"n":2,"_old":{"id":2}}',
      '{"_op":"delete","_table":"mycorrizal.t","id":1}',
      '{"_op":"truncate","_table":"mycorrizal.t"}',
    }, after [[insert into t values (2, null, 2); update t set n = 5 where id = 1; flush logs;
      begin; update t set id = 3 where id = 2; savepoint s; delete from t; rollback to s; commit;
      begin; delete from t; rollback; delete from t where id = 1; truncate t]])
    assert.same({}, source:run())
  end)

  it_on_one("includes the previous values in updates and deletes of a table without a primary key", function()
    start "create table t (a int not null unique, b text, c int as (a + 1) virtual); insert into t (a) values (1)"
    assert.same({ '{"_op":"copy","_table":"mycorrizal.t","a":1,"b":null,"c":2}' }, source:run())
    assert.same({
      '{"_op":"update","_table":"mycorrizal.t","a":1,"b":"x","c":2,"_old":{"a":1,"c":2}}',
      '{"_op":"delete","_table":"mycorrizal.t","a":1,"b":"x","c":2}',
    }, after "update t set b = 'x'; delete from t")
  end)

  it_on_one("resumes in the middle of a large transaction or of a table's initial copy", function()
    start(("create table t (id int primary key, n text); insert into t %s i, repeat('x', 99) from n"):format(
      numbers(900)))
    source.context.batch_size = 16 << 10
    for _, sql in ipairs { "select 1", "update t set n = repeat('y', 99)" } do
      server:ask(sql)
      local count, batches = 0, 0
      repeat
        assert(source:open())
        local lines <const> = assert(source:take())
        source:close()
        count, batches = count + #lines, batches + 1
      until count >= 900 or batches > 50
      assert.equal(900, count)
      assert.is_true(batches > 3)
      assert.same({}, source:run())
    end
    expect_equal "t"
  end)

  it_on_one("finishes a table's initial copy even if rows are inserted faster than it copies them", function()
    start(("create table t (id int auto_increment primary key); insert into t %s null from n"):format(numbers(100)))
    source.context.batch_size = 1000
    assert(source:open())
    for _ = 1, 40 do
      local lines <const> = assert(source:take())
      if not source.side.copies(source.handle)[1] then break end
      if operations(lines) == "copy t" then server:ask(("insert into t %s null from n"):format(numbers(100))) end
    end
    assert.same({}, source.side.copies(source.handle))
    assert(source:run())
    expect_equal "t"
  end)

  it_on_one("copies a table in chunks if its key has enum, bit, float, text and datetime columns", function()
    start(([[create table t (e enum('z', 'a'), b bit(3), f float, s varchar(9) character set latin1, d datetime(3),
      primary key (e, b, f, s, d)); insert into t %s 1 + i %% 2, i %% 3, i %% 5 / 10, concat('é', i %% 7),
      '2026-01-01' + interval i second from n]]):format(numbers(300)))
    source.replica, source.context.batch_size = nil, 700
    assert.equal(300, #assert(source:run()))
  end)

  it_on_one("restarts an interrupted copy of a table without a primary key", function()
    start(("create table t (n int); insert into t %s i %% 7 from n"):format(numbers(500)))
    source.context.batch_size = 1000
    assert(source:open())
    assert.is_true(#assert(source:take()) < 500)
    assert.equal("mycorrizal.t", source.side.copies(source.handle)[1].table)
    source:close()
    assert.equal("truncate t, copy t", operations(after "delete from t where n = 3; flush logs"))
    expect_equal "t"
  end)

  it("replicates a table without a primary key exactly if transactions change it during the copy", function()
    start(("create table t (n int); insert into t %s i from n"):format(numbers(100)))
    local session <const> = assert(sessions.open(assert(addresses.read(source.options, source.context))))
    finally(function() session:close() end)
    local is_done = false
    local writer <const> = task.spawn(function()
      while not is_done do
        assert(session:execute(("insert into t values (0); update t set n = n + 1 limit 3"):rep(10, "; ")))
      end
    end)
    for _ = 1, 5 do
      source.context.resync = { "mycorrizal.t" }
      assert(source:run())
    end
    is_done = true
    writer:join()
    assert(source:run())
    expect_equal "t"
  end)

  it("skips the changes from before a resync (full copy), even after a restart, and delivers later changes", function()
    start "create table t (id int primary key)"
    assert(source:run())
    server:ask "insert into t values (1), (2); delete from t where id = 1"
    source.context.resync = { "mycorrizal.t" }
    assert(source:open())
    source:close()
    assert.same({ '{"_op":"truncate","_table":"mycorrizal.t"}', '{"_op":"copy","_table":"mycorrizal.t","id":2}' },
      source:run())
    server:ask "insert into t values (3)"
    assert.same({ '{"_op":"insert","_table":"mycorrizal.t","id":3}' }, source:run())
  end)

  if engine == "mariadb" then -- MySQL with GTIDs rejects a transaction that mixes InnoDB and MyISAM tables.
    it("copies a table again if the binary log contains rows that were rolled back to a savepoint", function()
      start(SIMPLE .. "; create table m (id int primary key) engine = MyISAM")
      assert(source:run())
      after [[begin; insert into t values (3, 3); savepoint s; insert into t values (4, 4); insert into m values (1);
        rollback to s; commit]]
      expect_equal("t", "m")
    end)
  end

  it("starts on a server that has just restarted, and ignores views and sequences", function()
    start(SIMPLE .. "; create table k (n int); insert into k values (1); create view v as select 1")
    server:kill()
    server:start()
    assert.equal("copy k, copy t", operations(assert(source:run())))
    if engine == "mariadb" then assert.same({}, after "create sequence s; select nextval(s)") end
  end)

  it_on_one("tracks tables that are created, renamed and dropped during replication", function()
    start(SIMPLE, { exclude = { "tmp_*" } })
    assert(source:run())
    assert(source:open())
    source:close()
    assert.equal("insert u", operations(after [[create table u (id int primary key); insert into u values (1);
      create table if not exists t (id int); create table tmp_t like t; insert into tmp_t values (7, 7)]]))
    assert.equal("truncate t, copy t", operations(after "rename table t to tmp_old, tmp_t to t"))
    assert.equal("truncate u, copy u", operations(after "drop table u; create table u as select * from tmp_old"))
    after "alter table u rename to `v ``w`"
    assert.matches("mycorrizal.u was dropped or renamed", table.concat(source.log, "\n"))
    assert.equal(2, #source.replica:rows "v `w")
    expect_equal "t"
  end)

  it_on_one("copies a table again only if ALTER TABLE may have changed its rows", function()
    start(SIMPLE .. "; create table p (id int primary key) partition by range (id) (partition a values less than (5), "
      .. "partition b values less than (9)); insert into p values (1), (6)")
    assert(source:run())
    for _, step in ipairs {
      { "alter table t add index (n), add column a varchar(9) default null comment 'not null', algorithm = copy", "" },
      { "update t set a = 'x'; /* comment */ ALTER TABLE `mycorrizal`.`t` ADD b int NOT NULL DEFAULT 3",
        "update t, copy t" },
      { "alter table t drop column a", "" }, { "alter table t add a int", "copy t" },
      { "set sql_mode = 'ANSI_QUOTES'; alter table \"t\" change n m char(4)", "copy t" },
      { "alter table t modify id bigint", "" }, { "alter table t modify id char(4)", "truncate t, copy t" },
      { "alter table p truncate partition a", "truncate p, copy p" },
    } do
      assert.equal(step[2], operations(after(step[1])), step[1])
      expect_equal("t", "p")
    end
  end)

  it("copies a table again if the clauses of one ALTER TABLE together change its rows", function()
    start(SIMPLE .. "; create table u like t; insert into u select * from t")
    assert(source:run())
    assert.equal("copy t", operations(after "alter table t drop n, add n int"))
    if engine == "mariadb" then -- MySQL rejects an ALTER TABLE that both adds a column and changes its default.
      assert.equal("copy u", operations(after "alter table u add c int, alter c set default 4"))
    end
    expect_equal("t", "u")
  end)

  it("replicates cascading deletes and updates, even through tables that it does not replicate", function()
    start([[create table a (id int primary key, n int);
      create table b (id int primary key, a int, foreign key (a) references a (id) on delete cascade on update cascade);
      create table c (id int primary key, b int,
        foreign key (b) references b (id) on delete set null on update cascade);
      create table d (id int primary key, b int, foreign key (b) references b (id) on delete cascade);
      insert into a values (1, 0), (2, 0); insert into b values (1, 1), (2, 2), (3, 2);
      insert into c values (1, 1), (2, 2), (3, 3); insert into d values (1, 1), (2, 2)]], { tables = { "c", "d" } })
    assert(source:run())
    assert.same({}, after "update a set n = 1; update a set id = 5 where id = 2")
    assert.equal(engine == "mysql" and "update c" or "copy c", operations(after "update b set id = 9 where id = 3"))
    after "delete from a where id = 1"
    expect_equal("c", "d")
  end)

  it_on_one("reports table schemas, copies a table again on a resync, and supports `workflow verify`", function()
    start "create table t (id int auto_increment primary key); insert into t values (null); create table e (id int)"
    assert(source:run())
    local inspection <const> = assert(source.side.inspect(source.options, { dry = true, log = source.context.log }))
    finally(function() inspection.session:close() end)
    server:ask "insert into t values (41)"
    local mark <const> = assert(inspection.mark(inspection.session))
    assert.equal("id", inspection.tables[2].description.columns[1].name)
    inspection.tables[2].description = nil
    assert.same({ name = "mycorrizal.t", from = "`mycorrizal`.`t`", columns = { "id" }, keys = { "id" } },
      inspection.tables[2])
    assert.is_false(inspection.has_passed(source.context.positions, mark))
    source.context.resync = { "mycorrizal.t" }
    assert(source:open())
    assert.equal("41", source.side.schemas(source.handle)["mycorrizal.t"].columns[1].last_value)
    assert.same({}, source.side.schemas(source.handle)["mycorrizal.e"].key)
    source:close() -- The resync request must survive this restart.
    assert.equal("truncate t, copy t", operations(assert(source:run())))
    assert.is_true(inspection.has_passed(source.context.positions, mark))
    assert.is_false(inspection.is_copying(source.context.positions, "mycorrizal.t"))
  end)

  it_on_one("needs only the documented privileges", function()
    start [[create table a (id int primary key); insert into a values (1);
      create table t (id int primary key, a int, j json, foreign key (a) references a (id) on delete cascade);
      insert into t values (1, 1, '[]'); create table k (n int); drop user if exists reader@'127.0.0.1';
      create user reader@'127.0.0.1' identified by 'secret'; grant select on mycorrizal.* to reader@'127.0.0.1';
      grant replication slave, replication client on *.* to reader@'127.0.0.1']]
    source.options.url, source.options.tls = server.url:gsub("//mycorrizal", "//reader:secret"), "prefer"
    assert(source:run())
    assert.same({ '{"_op":"insert","_table":"mycorrizal.t","id":2,"a":null,"j":[1]}' },
      after "insert into t values (2, null, '[1]')")
    after "delete from a"
    assert.equal(1, #source.replica:rows "t")
  end)

  it("reads GTIDs with tags or from several domains", function()
    start(SIMPLE)
    assert(source:run())
    local other <const> = engine == "mysql" and "set gtid_next = 'automatic:my_tag'" or "set gtid_domain_id = 7"
    for id = 3, 4 do
      assert.equal(2, #after(("insert into t values (%d, 0); %s; insert into t values (-%d, 0)"):format(id, other, id)))
    end
  end)

  it("fails on changes that the binary log does not contain as complete rows", function()
    local cases <const> = {
      { "set binlog_format = 'STATEMENT'; update t set n = 9", "instead of the rows.*binlog_format" },
      { "set binlog_row_image = 'MINIMAL'; update t set n = 9", "mycorrizal.t that lack columns.*binlog_row_image" },
      { "xa start 'x'; update t set n = 9; xa end 'x'; xa prepare 'x'; xa rollback 'x'", "XA transaction changed" },
      { "set global binlog_row_metadata = 'MINIMAL'; update t set n = 9; set global binlog_row_metadata = 'FULL'",
        "without column names" },
      engine == "mysql" and { "set binlog_transaction_compression = on; update t set j = repeat('1', 200)",
        "compressed" }
        or { "set global log_bin_compress = on; update t set j = repeat('1', 900); set global log_bin_compress = off",
          "compressed" },
      engine == "mysql" and { "set binlog_row_value_options = 'PARTIAL_JSON'; update t set j = json_set(j, '$[0]', 2)",
        "partial JSON" } or nil,
    }
    for _, case in ipairs(cases) do
      start [[create table t (id int primary key, n int, j json);
        insert into t values (1, 1, json_array(1, repeat('x', 99)))]]
      assert(source:run())
      server:ask("insert into t values (2, 2, null); " .. case[1])
      expect_stop(case[2] .. ".*%-%-from start")
      assert.equal(2, #source.replica:rows "t", "the earlier change is delivered")
    end
  end)

  it_on_one("rejects a MEMORY table, because a server restart empties it without logging that", function()
    start "create table t (id int primary key) engine = MEMORY"
    expect_stop "every change of a MEMORY table.*exclude"
  end)

  it_on_one("ignores XA transactions that change only tables that it does not replicate", function()
    start(SIMPLE .. "; create table other (id int primary key)", { tables = { "t" } })
    assert(source:run())
    assert.equal("delete t", operations(after [[xa start 'x'; insert into other values (1); xa end 'x'; xa prepare 'x';
      xa commit 'x'; delete from t]]))
  end)

  it_on_one("rejects a missing table, an unsupported character set and binlog_row_image = MINIMAL", function()
    start(SIMPLE, { tables = { "t", "missing" } })
    expect_stop "there is no table 'missing'"
    start "create table t (id int primary key, s text character set ujis)"
    expect_stop "mycorrizal.t: the column s has the character set ujis.*exclude"
    server:ask "set global binlog_row_image = 'MINIMAL'"
    finally(function() server:ask "set global binlog_row_image = 'FULL'" end)
    expect_stop "Set binlog_row_image = 'FULL' %(it is 'MINIMAL'%)"
  end)

  it_on_one("fails if unread binary logs were purged, and --from start then repairs the destination", function()
    start(SIMPLE)
    assert(source:run())
    server:ask "delete from t where id = 1; flush logs"
    local current <const> = server:ask "show binary logs":match "([^|\n]+)[^\n]*$"
    repeat -- The purge is repeated, because the server does not delete a binary log that is still in use.
      server:ask(("purge binary logs to '%s'"):format(current))
    until not server:ask "show binary logs":find "\n"
    expect_stop "purged.*%-%-from start"
    source.context.start, source.context.positions = "start", {}
    assert.equal("truncate t, copy t", operations(assert(source:run())))
    expect_equal "t"
  end)

  it("fails if the binary log was reset, even if it has reached the same GTIDs again", function()
    local reset <const> = engine == "mysql" and "reset binary logs and gtids" or "reset master"
    start(reset .. "; flush logs; " .. SIMPLE)
    assert(source:run())
    server:ask(reset)
    expect_stop "lacks transactions"
    server:ask "update t set n = n + 1; update t set n = n + 1; update t set n = n + 1"
    expect_stop "was reset"
  end)

  local function replicate(replica)
    replica:ask(engine == "mysql" and ([[change replication source to source_host = '127.0.0.1', source_port = %s,
      source_user = 'mycorrizal', source_auto_position = 1; start replica;
      select wait_for_executed_gtid_set('%s'); stop replica]]):format(server.port, server:ask "select @@gtid_executed")
      or ([[change master to master_host = '127.0.0.1', master_port = %s, master_user = 'mycorrizal',
        master_use_gtid = slave_pos; start slave; select master_gtid_wait('%s'); stop slave]]):format(
        server.port, server:ask "select @@gtid_binlog_pos"))
  end

  it("continues on a replica after a failover, unless the replica was lagging", function()
    local reset <const> = engine == "mysql" and "reset binary logs and gtids" or "reset master"
    start(reset .. "; " .. SIMPLE)
    local replica <close> = mysql.start_with_binlog(engine, 2)
    replicate(replica)
    after "insert into t values (3, 3)"
    source.options.url = replica.url
    expect_stop "lacks transactions.*lagging"
    server:ask "insert into t values (4, 4)"
    replicate(replica)
    replica:ask "insert into t values (5, 5)"
    assert.equal(2, #assert(source:run()))
    assert.equal("", source.replica:differences(replica, "t"))
  end)

  for _, rotation in ipairs(engine == "mariadb" and { "do 0", "flush binary logs" } or {}) do
    it("reports lost changes after a failover to a replica that had its own writes and then "
      .. "ran the SQL: " .. rotation, function()
      start("reset master; " .. SIMPLE)
      local replica <close> = mysql.start_with_binlog(engine, 2)
      replicate(replica)
      replica:ask "insert into t values (7, 7)"
      after "insert into t values (3, 3); insert into t values (4, 4)"
      replicate(replica)
      replica:ask(rotation .. "; insert into t values (5, 5)")
      source.options.url = replica.url
      expect_stop "up to '0%-2%-%d+'.*directly on a replica.*from start"
    end)
  end
end)
