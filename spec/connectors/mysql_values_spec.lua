-- Tests values that are easily lost or altered in MySQL. Set MYSQL_PROGRAMS to use MySQL instead of MariaDB.

local connector <const> = require "spec.support.connector"
local helper <const> = require "spec.support.helper"
local mysql <const> = require "spec.support.mysql"
local types <const> = require "spec.support.mysql_types"
local workflow <const> = require "spec.support.workflow_once"

local PARSE <const> = [[import json, sys
print(len([json.loads(line.decode()) for line in open(sys.argv[1], "rb")]))]]

describe("the mysql connector", function()
  local server, folder
  if mysql.why_not() then return pending(mysql.why_not()) end
  setup(function() server = mysql.start() end)
  teardown(function() server:stop() end)
  before_each(function()
    folder = helper.new_folder()
    server:fresh()
  end)
  after_each(function() helper.remove(folder) end)

  local function read()
    return (workflow.succeed(folder, ('{ "mysql", url = %q, table = "t" }, { "stdout" }'):format(server.url)))
  end

  local function load(lines, key)
    local file <close> = assert(io.open(folder .. "/in.jsonl", "a"))
    assert(file:write(table.concat(lines, "\n"), "\n")):flush()
    workflow.succeed(folder, ([[{ "file", path = "in.jsonl" }, { "cast", fields = { at = "timestamp" } },
      { "mysql", url = %q, table = "t", key = { %s }, create = true }]]):format(server.url, key))
  end

  it("reads invisible columns", function()
    server:ask "create table t (id int invisible primary key default 1, a int, note int invisible default 7)"
    server:ask "insert into t values (5)"
    assert.equal('{"id":1,"a":5,"note":7}\n', read())
  end)

  it("reads ZEROFILL columns as JSON numbers without leading zeros", function()
    server:ask [[create table t (id int(5) zerofill primary key, d decimal(6,2) zerofill, f double zerofill, y year);
      insert into t values (0, 0.5, 1.5, 0), (42, 10, 0, 2026)]]
    assert.equal('{"id":0,"d":0.50,"f":1.5,"y":0}\n{"id":42,"d":10.00,"f":0,"y":2026}\n', read())
  end)

  it("rejects the numbers that the server would round, also if they have spaces around them", function()
    server:ask "create table t (d decimal(5,2), i int, f float, e double, y year)"
    local destination <const> = assert(connector.destination("mysql", { url = server.url, table = "t" }, {}))
    local lines <const> = {
      '{"d":" 1.5","i":"2 ","f":" 0.5","y":0}', '{"d":" 1.005"}', '{"i":"1.5 "}', '{"f":" 16777217"}', '{"f":1e-50}',
      '{"e":1e-400}', '{"y":2026.4}', '{"y":26.0}',
    }
    assert(destination:positions())
    local _, failures <const> = assert(destination:write(table.concat(lines, "\n") .. "\n", nil, 1))
    destination:close()
    assert.equal("1.50 2 0.5 0000", server:ask "select concat_ws(' ', d, i, f, e, y) from t")
    assert.equal(#lines - 1, #failures)
  end)

  it("produces JSON that Python accepts, for every type", function()
    local cases <const> = {
      { "float zerofill", { "1.5" } }, { "double(8,2) zerofill", { "1.5" } }, { "bigint zerofill", { "7" } },
      { "text character set latin1", { "x'81e9'" } }, { "enum(x'ff') character set binary", { "1" } },
    }
    if server:ask "select version()":find "MariaDB" then
      cases[#cases + 1] = { "text character set utf8mb4", { "x'eda080'" } }
      cases[#cases + 1] = { "json", { "'1.'", "'[-]'", [['"\\q"']], "'{'", "'\"'", "'nope'", "''", "x'22eda08022'" } }
      cases[#cases + 1] = { "uuid", { "uuid()" } }
      cases[#cases + 1] = { "inet6", { "'::1'" } }
    end
    for _, group in ipairs(types) do table.move(group, 1, #group, #cases + 1, cases) end
    local columns <const>, inserts <const> = {}, {}
    for i, case in ipairs(cases) do
      columns[i] = ("c%d %s"):format(i, case[1])
      for _, value in ipairs(case[2]) do
        inserts[#inserts + 1] = ("insert into t (c%d) values (%s)"):format(i, value)
      end
    end
    server:ask(("set sql_mode = ''; /*M! set check_constraint_checks = 0 */;"
      .. "create table t (id serial primary key, %s); %s")
      :format(table.concat(columns, ", "), table.concat(inserts, "; ")))
    local parsed <const> = helper.run_program { "python3", "-c", PARSE, helper.write(folder .. "/out.jsonl", read()) }
    assert.equal(#inserts .. "\n", parsed.out, parsed.err)
  end)

  it("creates a table in which keys that differ only in case, accents or spaces remain distinct", function()
    local lines <const> = {}
    for i, key in ipairs { "a", "a ", "A", "á", "", " ", "a\\u0000", "🍄", "🍅", ("x"):rep(700) } do
      lines[i] = ('{"k":"%s","n":1}'):format(key)
    end
    load(lines, '"k", "n"')
    load({ '{"k":"a","n":18446744073709551615}' }, '"k", "n"')
    assert.equal(tostring(#lines + 1), server:ask "select count(*) from t")
  end)

  it("creates a table that can store the years 1901 and 2100, and very large and very small numbers", function()
    load({ '{"id":1,"at":"1901-02-03T04:05:06.000007Z","a":1.5,"b":1.5,"c":1}' }, '"id"')
    load({ ('{"id":2,"at":"2100-01-01T01:00:00+02:00","a":%s.5,"b":1e-40,"c":1e300}'):format(("9"):rep(30)) }, '"id"')
    assert.equal("1901-02-03 04:05:06.000007\n2099-12-31 23:00:00.000000", server:ask "select at from t order by id")
    assert.equal("1|1|1", server:ask "select a = 1.5, b = 1.5, c = 1 from t where id = 1")
    assert.equal(("9"):rep(30) .. ".5" .. ("0"):rep(29) .. "|1e-40|1e300",
      server:ask "select a, b, c from t where id = 2")
  end)
end)
