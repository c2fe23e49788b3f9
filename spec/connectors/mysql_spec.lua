-- Tests the mysql source and destination, with MariaDB's own client as an independent reader.

local by_key <const> = require "spec.support.sql_lookup"
local certificates <const> = require "spec.support.certificates"
local conformance <const> = require "mycorrizal.workflow.conformance"
local connector <const> = require "spec.support.connector"
local dry_run <const> = require "spec.support.dry_run"
local helper <const> = require "spec.support.helper"
local json <const> = require "mycorrizal.json"
local lag <const> = require "spec.support.lag"
local kinds <const> = require "spec.support.mysql_types"
local mysql <const> = require "spec.support.mysql"
local record <const> = require "mycorrizal.record"
local task <const> = require "mycorrizal.task"

describe("the mysql connector", function()
  local server, opened

  if mysql.why_not() then return pending(mysql.why_not()) end
  setup(function() server = mysql.start() end)
  teardown(function() server:stop() end)
  before_each(function()
    opened = {}
    server:fresh()
  end)
  after_each(function()
    for _, destination in ipairs(opened) do destination:close() end
  end)

  local function open(options, context)
    options.url = options.url or server.url
    local destination, message, code = connector.destination("mysql", options, context)
    opened[#opened + 1] = destination
    if destination then assert(destination:positions()) end
    return destination, message, code
  end

  it("stores the name of the workflow's checkpoint (the option `home`) unchanged if it has "
    .. "backslashes and quotes", function()
    server:fresh():ask "create table t (id int)"
    assert(open { table = "t", home = [[C:\new's\]] })
    assert.equal("433A5C6E657727735C", server:ask "select distinct hex(home) from mycorrizal_positions")
  end)

  it("passes the connector conformance suite", function()
    local wrong = {}
    for _, each in ipairs(conformance.destination(function()
      server:fresh()
      server:ask [[create table t (id int, name text, large bigint, price decimal(20,2), text text, small decimal(20,6),
        yes varchar(5))]]
      return {
        side = require("connectors.mysql").destination, options = { url = server.url, table = "t", patience = 20 },
        read = function()
          return connector.rows_of(server:ask "select id, name, large, price, text, small, yes from t")
        end,
        refused = ',"large":9223372036854775808',
        away = function() server:kill() end, back = function() server:start() end,
      }
    end)) do
      if each.message then wrong[#wrong + 1] = ("%s: %s"):format(each.name, each.message) end
    end
    assert.same({}, wrong)
  end)

  it("inserts new records, and updates those whose key exists", function()
    server:ask [[create table plain (id int, name text);
      create table keyed (id int primary key, name text, seen int default 7)]]
    local plain = assert(open { table = "plain" })
    local keyed = assert(open({ table = "keyed", key = "id" }, { edge = "keyed" }))
    for offset = 0, 1 do
      assert(plain:write({ { id = 1, name = "a" }, { id = 2, name = "b" } }, offset, offset + 1))
      assert(keyed:write({ { id = 1, name = "a" }, { id = 2 }, { id = 1, name = "last" .. offset } },
        offset, offset + 1))
    end
    assert.equal("1|a\n1|a\n2|b\n2|b", server:ask "select * from plain order by id")
    assert.equal("1|last1|7\n2|NULL|7", server:ask "select * from keyed order by id")
  end)

  it("reports constraint violations and missing privileges in a dry run, and changes nothing", function()
    server:ask [[create table required (id int, x text not null); create table never (id int check (id > 9));
      create table good (n int auto_increment primary key, id int unique); create table fired (id int) engine = MyISAM;
      create trigger note after insert on good for each row insert into fired values (1);
      create user narrow@'127.0.0.1'; grant select on mycorrizal.* to narrow@'127.0.0.1';
      grant insert on good to narrow@'127.0.0.1'; grant insert on required to narrow@'127.0.0.1']]
    local url = server.url
    local function expect(status, text, options)
      dry_run.expect(status, text, ('{ "mysql", url = %q, %s }'):format(url, options))
    end
    expect(1, "every record: Field 'x'", 'table = "required"')
    expect(1, "every record: CONSTRAINT", 'table = "never"')
    expect(0, "does not check triggers", 'table = "good", key = "id"')
    expect(0, "record 2", 'table = "new", create = true')
    url = url:gsub("//[^@]*@", "//narrow@")
    expect(1, "INSERT command denied", 'table = "never"')
    expect(1, "CREATE command denied", 'table = "new", create = true')
    expect(1, "mycorrizal_positions", 'table = "good"')
    server:ask "grant create, insert, update on mycorrizal.* to narrow@'127.0.0.1'"
    expect(0, "cannot use a temporary copy", 'table = "good"')
    expect(1, "the column x is NOT NULL", 'table = "required"')
    server:ask "set global read_only = 1"
    finally(function() server:ask "set global read_only = 0" end)
    expect(1, "the server is read-only", 'table = "good"')
    assert.equal("4|1|0", server:ask [[select count(*), max(auto_increment), (select count(*) from fired)
      from information_schema.tables where table_schema = database()]])
  end)

  it("rejects an upsert that conflicts on another unique column, instead of overwriting that row", function()
    server:ask [[create table t (id int primary key, mail varchar(20) unique, name text);
      insert into t values (1, 'ana@x', 'Ana'), (2, 'bo@x', 'Bo')]]
    local destination = assert(open { table = "t", key = "id", failures = "keep" })
    local done, failures = destination:write({
      { id = 3, mail = "ana@x", name = "thief" }, { id = 2, mail = "bo@x", name = "Bob" },
      { id = 4, mail = "c", name = "C" },
    }, nil, 1)
    assert.is_true(done, failures)
    assert.equal("another row has the same value in a unique column", failures[1].reason)
    assert.equal("1|ana@x|Ana\n2|bo@x|Bob\n4|c|C", server:ask "select * from t order by id")
  end)

  it("commits the source position with the rows, and rejects a writer with a stale fencing token", function()
    server:ask "create table t (id int)"
    local old = assert(open { table = "t" })
    assert(old:write({ { id = 1 } }, nil, 10))
    assert(old:write({ { id = 1 } }, nil, 10))
    assert.same({ log = { offset = 10 } }, old:positions())
    local done, position = old:write({ { id = 3 } }, 5, 15)
    assert.is_false(done)
    assert.same({ offset = 10 }, position)
    local new = assert(open({ table = "t" }, { epoch = 2 }))
    assert.same({ log = { offset = 10 } }, new:positions())
    local _, _, code = old:write({ { id = 2 } }, 10, 20)
    assert.equal("EFENCED", code)
    assert(new:write({ { id = 4 } }, 10, 20))
    assert.equal("1\n4", server:ask "select id from t")
  end)

  it("applies the change records of another database", function()
    server:ask [[create table items (id int primary key, name text, note text);
      create table parts (id int primary key, item int references items (id));
      insert into items values (1, 'a', 'kept'), (2, 'b', 'kept')]]
    local destination = assert(open {})
    assert(destination:write([[
{"_op":"insert","_table":"public.parts","id":1,"item":9}
{"_op":"update","_table":"public.items","id":1,"name":"A","_unchanged":["note"]}
{"_op":"update","_table":"public.items","id":7,"_old":{"id":2},"name":"B","_unchanged":["note"]}
{"_op":"insert","_table":"public.items","id":3,"name":"c","note":null}
{"_op":"insert","_table":"public.items","id":9,"name":"n","note":"n"}
{"_op":"delete","_table":"public.items","id":3}
]], nil, 1))
    assert.equal("1|A|kept\n7|B|kept\n9|n|n", server:ask "select * from items order by id")
    local done, message, code = destination:write(
      '{"_op":"update","_table":"items","id":5,"name":"x","_unchanged":["note"]}\n', 1, 2)
    assert.same({ nil, "ERANGE" }, { done, code })
    assert.matches("the row does not exist", message, 1, true)
    assert(destination:write('{"_op":"truncate","_table":"parts"}\n', 1, 2))
    assert.equal("0", server:ask "select count(*) from parts")
  end)

  it("verifies the server's TLS certificate and host name, and explains each connection failure", function()
    server:ask [[create table t (id int); create user if not exists ana@'%' identified by 'hush hush' require ssl;
      grant all on *.* to ana@'%']]
    local secret = helper.write(server.folder .. "/password", "hush hush\n")
    local function try(options)
      local given = {
        host = "localhost", port = tonumber(server.port), database = "mycorrizal", user = "ana", password_file = secret,
        table = "t",
      }
      for name, value in pairs(options) do given[name] = value end
      local destination, message, code = connector.destination("mysql", given)
      if destination then destination:close() end
      return not destination and ("%s (%s)"):format(message, code) or "ok"
    end
    assert.equal("ok", try { ca = server.ca })
    assert.equal("ok", try {})
    assert.matches("wrong user name or password.*EDENIED", try { tls = "off" })
    assert.matches("wrong user name or password.*EDENIED",
      try { password_file = helper.write(server.folder .. "/wrong", "hunter2") })
    assert.matches("certificate does not match the host name", try { ca = server.ca, host = "127.0.0.1" })
    assert.matches("is not signed by a trusted CA", try { tls = "require" })
    certificates.expire((server.ca:gsub("/ca.pem$", "")), "localhost")
    server:ask "flush ssl"
    assert.matches("the server's certificate has expired", try { ca = server.ca })
    assert.matches("password_file: .*No such file", try { password_file = "none" })
  end)

  it("returns a transient error while the server's disk is full, and writes the batch once afterwards", function()
    local folder = server.folder .. "/small"
    os.execute("mkdir -p " .. folder)
    if not os.execute(("mount -t tmpfs -o size=6m none %s 2>/dev/null"):format(folder)) then
      return pending "a file system of its own needs root"
    end
    finally(function()
      server:ask "drop table if exists t"
      assert(os.execute("umount -l " .. folder))
    end)
    server:ask(("create table t (id int primary key, note text) data directory = '%s'"):format(folder))
    local destination = assert(open { table = "t" })
    helper.write(folder .. "/ballast", ("x"):rep(5300000))
    local rows = {}
    for i = 1, 40 do rows[i] = { id = i, note = ("x"):rep(50000) } end
    local done, message, code = destination:write(rows, nil, 1)
    -- Some server versions crash here, because they have no space to roll back.
    assert.is_true(not done and (code == "ENOSPC" or code == "ENOTCONN"), message)
    assert(os.remove(folder .. "/ballast"))
    server:kill()
    server:start()
    assert(destination:write(rows, nil, 1))
    assert.equal("40|40", server:ask "select count(*), count(distinct id) from t")
  end)

  it("returns a transient error for a lock timeout or a read-only server, and succeeds on a retry", function()
    server:ask "create table t (id int primary key, n int); insert into t values (1, 0), (2, 0)"
    local destination = assert(open { table = "t", key = "id" })
    assert(destination.handle.session:execute "set innodb_lock_wait_timeout = 1")
    local other = helper.spawn({ "scripts/servers/mysql-server", "talk", server.folder }, { talk = true })
    other:write "use mycorrizal; begin; update t set n = 1 where id = 2; select 'ready';\n"
    helper.wait_until("the other one", 10, function() return other.out:find "ready" end)
    local records = { { id = 1, n = 5 }, { id = 2, n = 5 } }
    local done, message, code = destination:write(records, nil, 1)
    assert.same({ nil, "EBUSY" }, { done, code }, message)
    other:write "commit;\n"
    other:hang_up()
    other:wait_end()
    server:ask "set global read_only = on; revoke super on *.* from mycorrizal@'127.0.0.1'"
    server:ask "revoke read_only admin on *.* from mycorrizal@'127.0.0.1'"
    destination:close()
    destination = assert(connector.destination("mysql", { url = server.url, table = "t", key = "id" }))
    opened[#opened + 1] = destination
    done, message, code = destination:write(records, nil, 1)
    server:ask "set global read_only = off; grant all on *.* to mycorrizal@'127.0.0.1'"
    assert.same({ nil, "EUNAVAILABLE" }, { done, code }, message)
    assert(destination:write(records, nil, 1))
    assert.equal("1|5\n2|5", server:ask "select * from t")
  end)

  -- ── As a source ──

  local function open_source(options, more)
    local side = require("connectors.mysql").source
    local settled, context = { url = server.url, patience = 20, margin = 0, every = 0.05 }, {
      engine = record.engine(), name = "rows", once = true, base = ".", batch_size = 1 << 16,
      positions = {}, stops = {}, log = function() end,
    }
    for name, value in pairs(options) do settled[name] = value end
    for name, value in pairs(more or {}) do context[name] = value end
    local handle, message, code = side.open(settled, context)
    if handle then opened[#opened + 1] = { close = function() side.close(handle) end } end
    return handle, message, code
  end

  -- Reads to the end, and returns the lines and the final position.
  local function read(handle)
    local lines, at = {}, nil
    while true do
      local batch, part, to = require("connectors.mysql").source.read(handle)
      if not batch then
        assert.is_nil(part)
        return lines, at and { rows = json.decode(json.encode(at)) }
      end
      for line in batch:json():gmatch("[^\n]+") do lines[#lines + 1] = line end
      at = to
    end
  end

  it("passes the source conformance suite", function()
    local wrong = {}
    for _, each in ipairs(conformance.source(function()
      server:fresh()
      server:ask "create table t (id int primary key, large bigint, price decimal(10,2), text text)"
      return {
        side = require("connectors.mysql").source,
        options = { url = server.url, table = "t", by = "id", margin = 0, every = 0.05, patience = 20 },
        has = { '"large":7300000000000000123', '"price":1.10' },
        feed = function(first, last)
          server:ask(("insert into t select seq, 7300000000000000123, 1.10, repeat('x', 60) from seq_%d_to_%d")
            :format(first, last))
        end,
        away = function() server:kill() end, back = function() server:start() end,
      }
    end)) do
      if each.message then wrong[#wrong + 1] = ("%s: %s"):format(each.name, each.message) end
    end
    assert.same({}, wrong)
  end)

  it("reports how many rows remain, for a numeric or a time column", function()
    for _, by in ipairs { "id", "at" } do
      server:ask "drop table if exists t; create table t (id int primary key, at datetime)"
      lag {
        side = require("connectors.mysql").source,
        options = { url = server.url, table = "t", by = by, margin = 0, patience = 20 },
        feed = function(first, last)
          server:ask(("insert into t select seq, now() + interval seq second from seq_%d_to_%d"):format(first, last))
        end,
      }
    end
  end)

  it("returns each row once when it pages through a table with a composite primary key", function()
    server:ask [[create table t (kind enum('z', 'a'), name varchar(9), f float, primary key (kind, name));
      insert into t select if(seq % 2, 'z', 'a'), concat('n', seq), 0.1 from seq_1_to_1000]]
    local lines, positions = read(open_source({ table = "t" }, { batch_size = 999 }))
    assert.equal(1000, #lines)
    assert.equal('{"kind":"z","name":"n1","f":0.1}', lines[1])
    local seen = {}
    for _, line in ipairs(lines) do
      assert.is_nil(seen[line], line)
      seen[line] = true
    end
    assert.equal(1000, #read(open_source({ table = "t" }, { positions = positions })))
  end)

  it("does not skip a row that is committed after a row with a higher ID", function()
    server:ask "create table t (id int auto_increment primary key, name text); insert into t (name) values ('a')"
    local late = helper.spawn({ "scripts/servers/mysql-server", "talk", server.folder }, { talk = true })
    late:write "use mycorrizal; begin; insert into t (name) values ('late'); select 'ready';\n"
    helper.wait_until("the transaction", 10, function() return late.out:find "ready" end)
    server:ask "insert into t (name) values ('c')"
    local handle = open_source { table = "t", by = "id" }
    local lines
    local reading = task.spawn(function() lines = read(handle) end)
    helper.wait_until("a look at what is held back", 10, function() return handle.watermark.pending[1] and
      handle.watermark.pending[1].wait_for_id end)
    late:write "commit;\n"
    late:hang_up()
    reading:join()
    assert.same({ '{"id":1,"name":"a"}', '{"id":2,"name":"late"}', '{"id":3,"name":"c"}' }, lines)
  end)

  it("reports invalid source options, and writes nothing", function()
    server:ask "create table t (id int, at datetime); insert into t values (1, null)"
    local function why(options) return select(2, open_source(options)) end
    assert.matches("exactly one of the options `table` and `query`", why {}, 1, true)
    assert.matches("cannot identify rows", why { table = "t" }, 1, true)
    assert.matches("the column 'att' does not exist: did you mean 'at'?",
      why { table = "t", by = "att", key = { "id" } }, 1, true)
    assert.matches("some rows have NULL in the column at", why { table = "t", key = { "at" } }, 1, true)
    assert.matches("there is no table 'tt': did you mean 't'?", why { table = "tt" }, 1, true)
    server:ask("\ndelimiter //\n"
      .. "create function w() returns int modifies sql data begin delete from t; return 1; end //")
    assert.matches("the server is read-only", why { query = "select w() as id", key = { "id" } }, 1, true)
  end)

  it("preserves all types, and represents them in records as documented", function()
    local parts, list = { "id int primary key" }, {}
    for _, kind in ipairs(kinds) do
      for _, type in ipairs(kind) do
        list[#list + 1] = { name = "c" .. #list + 1, type = type[1], values = type[2], kind = kind }
        parts[#parts + 1] = ("%s %s"):format(list[#list].name, type[1])
      end
    end
    for _, name in ipairs { "t", "copy" } do
      server:ask(("set sql_mode = ''; create table %s (%s)"):format(name, table.concat(parts, ", ")))
    end
    for row = 1, 5 do
      local columns, values = { "id" }, { tostring(row) }
      for _, column in ipairs(list) do
        if column.values[row] then columns[#columns + 1], values[#values + 1] = column.name, column.values[row] end
      end
      server:ask(("set sql_mode = '', time_zone = '+00:00'; insert into t (%s) values (%s)"):format(
        table.concat(columns, ", "), table.concat(values, ", ")))
    end
    local lines = read(open_source { table = "t" })
    local copy = assert(open { table = "copy" })
    assert(copy.side.positions(copy.handle))
    -- Passes on the batch object, as a workflow does, instead of its JSON encoding.
    local handle, side = open_source { table = "t" }, require("connectors.mysql").source
    local done, failures = copy.side.write(copy.handle, (side.read(handle)), { part = "t", to = { n = 1 },
      keep = function() return true end })
    assert.is_true(done, failures)
    assert.same({}, failures)
    for _, column in ipairs(list) do
      local sql = ("select id, hex(%s), %s from %%s where %s is not null order by id"):format(
        column.name, column.name, column.name)
      assert.equal(server:ask(sql:format "t"), server:ask(sql:format "copy"), column.type)
      for row = 1, #column.values do
        local value = lines[row]:match(('"%s":(.*)$'):format(column.name))
        local looks = false
        for _, pattern in ipairs(column.kind.looks) do looks = looks or value:find(pattern) ~= nil end
        assert.is_true(looks, ("%s: %s"):format(column.type, value:sub(1, 60)))
      end
    end
  end)

  it("looks up rows by a key", function()
    by_key("mysql", { url = server.url }, function(sql) server:ask(sql) end)
  end)

  it("documents the same type mapping in docs/connectors/mysql.md as this test checks", function()
    local rows = { "| MySQL type | Value in a record |\n|---|---|" }
    for i, kind in ipairs(kinds) do rows[i + 1] = ("| %s | %s |"):format(kind.types, kind.says) end
    local page <close> = assert(io.open "docs/connectors/mysql.md")
    local wanted = table.concat(rows, "\n")
    assert.is_truthy(page:read("a"):find(wanted, 1, true), "it has to have:\n" .. wanted)
  end)
end)
