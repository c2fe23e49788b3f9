-- `mycorrizal workflow verify` and `resync` with the tables that destinations create, for each type of each source.
-- The sources are PostgreSQL and MariaDB. VERIFY_ENGINES=all adds MySQL.

local helper <const> = require "spec.support.helper"
local json <const> = require "mycorrizal.json"
local mysql <const> = require "spec.support.mysql"
local postgres <const> = require "spec.support.postgres"
local task <const> = require "mycorrizal.task"

-- Each type with two values that must not be considered equal.
local POSTGRES_TYPES <const> = {
  { "bigint", "9223372036854775807", "9223372036854775806" }, { "numeric", "1e-20", "2e-20" },
  { "numeric(40,5)", "123456789012345678901234.5", "123456789012345678901234.50001" }, { "numeric", "'NaN'", "1.5" },
  { "real", "0.1", "0.10000001" }, { "float8", "1e-300", "'-Infinity'" }, { "money", "1.5", "1.51" },
  { "boolean", "true", "false" }, { "date", "'0001-01-01'", "'infinity'" }, { "time", "'24:00'", "'00:00'" },
  { "timetz", "'10:00+02'", "'10:00+03'" }, { "timestamp", "'2020-01-01 10:00:00.123'", "'0044-03-15 10:00 BC'" },
  { "timestamptz", "'2020-01-01 10:00:00.1+05:30'", "'2020-01-01 10:00:00.1+05'" },
  { "interval", "'1 year 03:04:05.6'", "'-01:00'" }, { "char(5)", "'x'", "''" }, { "varchar(9)", "'y '", "'y'" },
  { "text", "'007'", "'7'" }, { "bytea", [['\x00ff']], [['\x00']] }, { "inet", "'10.0.0.1/8'", "'10.0.0.1'" },
  { "uuid", "'a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11'", "null" }, { "bit(3)", "'001'", "'010'" },
  { "int4range", "'[1,5)'", "'[1,5]'" }, { "json", [['{"a": 1,  "b":[1.0]}']], [['{"a": 1}']] },
  { "jsonb", [['"1"']], "'1'" }, { "jsonb", "'null'", "null" }, { "int[]", "'{{1,2},{3,4}}'", "'{1,2,3,4}'" },
  { "text[]", [['{"b c",NULL}']], [['{"b c","NULL"}']] }, { "timestamptz[]", "'{2020-01-01 10:00+02}'", "'{}'" },
}
local MYSQL_TYPES <const> = {
  { "bigint unsigned", "18446744073709551615", "18446744073709551614" }, { "tinyint(1)", "1", "2" },
  { "int(5) zerofill", "7", "70" }, { "decimal(40,5)", "123456789012345678901234.5", "123456789012345678901234.50001" },
  { "float", "0.1", "0.10000001" }, { "double", "1e-300", "0.1" }, { "year", "2006", "0" },
  { "bit(64)", "18446744073709551615", "1" }, { "bit(1)", "1", "0" }, { "date", "'0000-00-00'", "'1000-01-01'" },
  { "date", "'2026-00-00'", "'2026-01-01'" }, { "datetime(3)", "'2020-01-01 10:00:00.12'", "'0000-00-00 00:00:00'" },
  { "timestamp(6) null", "'2020-01-01 10:00:00'", "'2020-01-01 10:00:00.000001'" },
  { "time(3)", "'-838:59:58.5'", "'838:59:58.5'" }, { "time", "'00:00:00'", "'-00:00:01'" }, { "char(5)", "'x'", "''" },
  { "varchar(9)", "'y '", "'y'" }, { "text character set latin1", "_utf8mb4 x'c3a9'", "'e'" },
  { "binary(3)", "x'00ff'", "x'00'" }, { "blob", "'abc'", "x'ff'" }, { "enum('b','a')", "'a'", "'b'" },
  { "set('x','y')", "'x,y'", "''" }, { "json", [['{"b": 1,  "aa":[1.5]}']], [['{"b": 1}']] },
  { "json", [['"1"']], "'1'" }, { "point", "point(1, 2)", "point(2, 1)" },
}

-- Returns the SQL that creates the tables, and the SQL that exchanges the two values of each column.
local function statements(types)
  local columns <const>, first <const>, second <const>, swaps <const> = {}, {}, {}, {}
  for i, each in ipairs(types) do
    columns[i], first[i], second[i] = ("c%d %s"):format(i, each[1]), each[2], each[3]
    swaps[i] = ("update typed set c%d = %s where id = 1"):format(i, each[3])
  end
  return ([[create table typed (id int primary key, _op text, %s);
    insert into typed values (1, 'truncate', %s), (2, null, %s); insert into typed (id) values (3);
    create table pairs (a varchar(9), b decimal(5,2), n int, primary key (a, b));
    insert into pairs values ('a', 1.5, 0), ('b', 1.5, 0), ('b', 2, 0);
    create table unused (id int primary key)]]):format(
    table.concat(columns, ", "), table.concat(first, ", "), table.concat(second, ", ")), table.concat(swaps, "; ")
end

describe("`workflow verify`, on tables that the workflow's destinations have created,", function()
  local server, maria, folder, file, workflow

  if postgres.why_not() or mysql.why_not() then return pending(postgres.why_not() or mysql.why_not()) end
  setup(function() server, maria = postgres.start_logical(), mysql.start() end)
  teardown(function()
    server:stop()
    maria:stop()
  end)
  before_each(function() folder, workflow = helper.new_folder(), nil end)
  after_each(function()
    if workflow then
      workflow:kill("sigkill")
      workflow:wait_end()
    end
    helper.remove(folder)
  end)

  local function start(command, ...)
    return helper.spawn { helper.build .. "/bin/mycorrizal", "workflow", command, file, ... }
  end

  local function run(expected, ...)
    local process <const> = start(...)
    assert.equal(expected, task.deadline(120, function() return process:wait_end() end), process.out .. process.err)
    return process.out
  end

  local function check(name, source, from, types, mode)
    local create <const>, swap <const> = statements(types)
    local copy <const>, mysql_copy <const> = server:database("copy_" .. name), maria:fresh()
    from:ask(mode .. create)
    file = helper.write(folder .. "/sync.lua", ([[return { { %s, url = %q }, { "postgres", url = %q, create = true },
      { "mysql", url = %q, create = true }, { "sqlite", path = "copy.db", create = true } }]]):format(
      source, from.url, copy.url, mysql_copy.url))
    run(0, "run", "--once")
    assert.equal(9, select(2, run(0, "verify"):gsub(": equal", "")))

    from:ask(mode .. swap)
    local lines <const> = run(1, "verify", "typed", "--json")
    for line in lines:gmatch "[^\n]+" do assert.equal(#types, #json.decode(line).examples[1].columns, line) end
    assert.equal(3, select(2, lines:gsub("\n", "")))

    workflow = start "run"
    mysql_copy:ask "insert into pairs values ('c', 1, 0)"
    from:ask "update pairs set n = 1 where a = 'a'"
    assert.matches("pairs in mysql: different: 1 extra %(3 rows%)\n  extra    a = 'c', b = 1.00\n[^\n]*sqlite: equal",
      run(1, "verify", "pairs", "--data", folder .. "/elsewhere"))
    run(0, "resync", "pairs")
    helper.wait_until("the tables are equal", 90, function() return start("verify"):wait_end() == 0 end, 0.5)
  end

  it("detects a changed value of each PostgreSQL type", function()
    check("postgres", '"postgres-changes", tables = "public.*"', server:database "shop", POSTGRES_TYPES, "")
  end)

  for _, engine in ipairs { "mariadb", os.getenv "VERIFY_ENGINES" == "all" and "mysql" or nil } do
    it("detects a changed value of each column type of " .. engine, function()
      if mysql.why_not_engine(engine) then return pending(mysql.why_not_engine(engine)) end
      local source <close> = mysql.start_with_binlog(engine)
      check(engine, '"mysql-changes", tables = "shop.*"', source:fresh "shop", MYSQL_TYPES, "set sql_mode = ''; ")
    end)
  end
end)
