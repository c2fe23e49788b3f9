-- The postgres destination rejects the values that the server would silently alter, also inside other values.

package.path = package.path:find("./modules/?.lua", 1, true) and package.path
  or "./modules/?.lua;./modules/?/init.lua;" .. package.path

local cascade_sql <const> = require "mycorrizal.connector.cascade_sql"
local connection_options <const> = require "connectors.postgres.connection_options"
local connector <const> = require "spec.support.connector"
local helper <const> = require "spec.support.helper"
local json <const> = require "mycorrizal.json"
local postgres <const> = require "spec.support.postgres"
local sessions <const> = require "connectors.postgres.session"
local target_table <const> = require "connectors.postgres.target_table"

describe("the postgres destination", function()
  if postgres.why_not() then return pending(postgres.why_not()) end
  local server, locales, has_locales
  local count = 0

  setup(function()
    locales = helper.new_folder()
    has_locales = os.execute(([[cd %s && for name in es_AR is_IS; do localedef -i $name -f ISO-8859-1 ./$name || exit
      done 2>/dev/null && chmod -R a+rX .]]):format(locales))
    server = postgres.start()
    server:kill()
    server:start { "env", "LOCPATH=" .. locales }
    server:ask "create domain price as numeric(5,2); create domain net_price as price"
  end)
  teardown(function()
    server:stop()
    helper.remove(locales)
  end)

  -- Writes JSON values to a new column. `stored` maps each value to what is stored, and `rejected` lists the others.
  local function check(type, stored, rejected, locale)
    count = count + 1
    server:ask(("create table t%d (n int, v %s); alter database mycorrizal set lc_monetary = '%s'")
      :format(count, type, locale or "C"))
    local destination <const> =
      assert(connector.destination("postgres", { url = server.url, table = "t" .. count }, { edge = "e" .. count }))
    local lines <const>, expected <const> = {}, {}
    for value, text in pairs(stored) do
      lines[#lines + 1], expected[#lines + 1] = ('{"n":%d,"v":%s}\n'):format(#lines, value), text
    end
    for _, value in ipairs(rejected) do lines[#lines + 1] = ('{"n":%d,"v":%s}\n'):format(#lines, value) end
    assert(destination:positions())
    local _, failures <const> = assert(destination:write(table.concat(lines), nil, 1))
    destination:close()
    local cast <const> = type == "money" and "::numeric" or ""
    assert.equal(table.concat(expected, "\n"), server:ask(("select v%s from t%d order by n"):format(cast, count)), type)
    assert.equal(#rejected, #failures)
  end

  it("rejects money that would be rounded, or that has the separators of another locale", function()
    check("money", {
      ["12.5"] = "12.50", ["1.500"] = "1.50", ['"12.5000"'] = "12.50", ['"-$1,234.56"'] = "-1234.56",
      ['"$1,234"'] = "1234.00", ['"($5)"'] = "-5.00",
    }, { "1.005", '"$ 5,00"', '"$1.235"', '"$1.000"', '"1,5"' })
  end)

  it("reads money as the locale of its database does", function()
    if not has_locales then return pending "the locales es_AR and is_IS cannot be built" end
    check("money", { ["1234"] = "1234.00", ['"$ 1.234,56"'] = "1234.56", ['"1.234"'] = "1234.00" },
      { "12.5", "1.234", '"$5.00"', '"$1,234.56"', '"1,005"' }, "es_AR")
    check("money", { ["1234"] = "1234", ['"1.000 kr"'] = "1000" }, { "12.0", '"5.00"', '"1,000"', '"5,5"' }, "is_IS")
  end)

  it("checks the elements of an array like single values", function()
    check("numeric(5,2)[]", { ['[[1.5, null], ["NaN",2]]'] = "{{1.50,NULL},{NaN,2.00}}", ["[]"] = "{}" },
      { "[1.005]", '[[1],["1.005"]]' })
    check("timestamp(3)[]", { ['["2026-12-24 18:30:00+00","infinity"]'] = '{"2026-12-24 18:30:00",infinity}' },
      { '["2026-12-24T18:30:00+02:00"]', '["2026-12-24T18:30:00.1234"]' })
    check("date[]", { ['["0044-03-15 BC"]'] = '{"0044-03-15 BC"}' }, { '["01/02/03"]', '["2026-12-24T18:30:00"]' })
    check("money[]", { ['["$1,000.50",2]'] = '{"$1,000.50",$2.00}' }, { "[1.005]", '["5,00"]' })
    check("bytea[]", { [ [=[["\\x00ff",null]]=] ] = [[{"\\x00ff",NULL}]] }, { '["AP8="]' })
    check("real[]", { ["[0.12345679,0.10000000149011612]"] = "{0.12345679,0.1}" }, { "[0.123456789012]", "[16777217]" })
    check("float8[]", { ['[0.1,"NaN"]'] = "{0.1,NaN}" }, { "[9007199254740993]" })
    check("net_price[]", { ["[1.5]"] = "{1.50}" }, { "[1.005]" })
    check("varchar(3)[]", { ['["äöü"]'] = "{äöü}" }, { '["ab  "]' })
  end)

  it("reads a string that holds a JSON list as an array, and checks its elements", function()
    check("numeric(5,2)[]", { ['"[[1.5, null],[2,3]]"'] = "{{1.50,NULL},{2.00,3.00}}", ['"[]"'] = "{}",
      ['"[0:0]={1}"'] = "[0:0]={1.00}" }, { '"[1.005]"', '"[1,]"', '"[1][2]"', '"[1"' })
    check("text[]", { [ [=["[\"a,b\",\"NULL\"]"]=] ] = [[{"a,b","NULL"}]] }, { '"[a]"' })
  end)

  -- Like check(), for strings. The values of `exact` must be stored as the server's own cast stores them.
  local function check_strings(type, exact, inexact)
    local stored <const>, rejected <const> = {}, {}
    for _, text in ipairs(exact) do
      stored[json.encode(text)] = server:ask(("select '%s'::%s"):format(text, type))
    end
    for i, text in ipairs(inexact) do
      server:ask(("select '%s'::%s"):format(text, type)) -- The server itself would accept it.
      rejected[i] = json.encode(text)
    end
    check(type, stored, rejected)
  end

  it("rejects an interval that would be rounded or truncated", function()
    check_strings("interval", {
      "1 year 2 mons -3 days +04:05:06.123456", "1.5 years", "0.25 months", "1.001 ms", "P1Y2M3W4DT5H6M7.5S", "1.5",
      "@ 1 decade 2 centuries 1.5 millennia ago", "-838:59:59.000000", "1-2 3 4:05:06", "P0001-02-03T04:05:06",
    }, { "0.0000001 seconds", "1.55 years", "00:00:00.1234567", "PT0.1234567S", "1.5 us" })
    check_strings("interval(1)", { "1.50 s", "100 milliseconds", "0.01 min", "05:06.7" }, { "1.55", "150 msec" })
    check_strings("interval minute", { "90", "1.5 hours", "120 s", "1 04:05:00", "PT1H1M" }, { "90 s", "04:05:06" })
    check_strings("interval day to hour", { "1.5 days", "2 3", "120 minutes", "04:00" }, { "04:30", "PT1M", "5:00.0" })
    check_strings("interval day", { "2", "1 week", "1 mon 1 day", "00:00:00", "P1M" }, { "48 hours", "1 day 05:00" })
    check_strings("interval month", { "1-2", "14", "1.5 YEARS" }, { "30 days", "1.5 months" })
    check_strings("interval year", { "2", "24 months", "1-0" }, { "1 year 3 months", "1-2" })
    check("interval(0)", { ["2"] = "00:00:02" }, { "1.5" })
  end)

  it("rejects a time with a zone that would be rounded or would lose its date", function()
    check_strings("timetz(1)", { "10:00:00.50+05:30:15", "4:05 PM PST" }, { "10:00:00.55+02", "2026-12-24 10:00Z" })
  end)

  it("checks the parts of arrays, ranges, composite values and shapes in their text format", function()
    server:ask [[create type price_range as range (subtype = net_price); create domain seconds as interval(0);
      create type line_item as (gone int, label text, cost price, due date, spans seconds[], during tsrange);
      alter type line_item drop attribute gone]]
    check_strings("numeric(5,2)[]", { '{ 1.5 , "2",null}', "[1000:1000]={1}" },
      { "{1.005}", '{{1},{"1.00\\5"}}' })
    check_strings("varchar(3)[]", { '{ "a,b" , abc ,NULL,"\\"\\"\\""}' }, { '{"ab  "}' })
    check_strings("price_range", { "[1.5,)", "empty", " (,2] " }, { "[1,2.005)" })
    check_strings("daterange", { "[2026-01-01, 2026-02-01)", "(-infinity,)" }, { "[01/02/03,)", "[2026-01-01 10:00,)" })
    check_strings("tsrange", { '["0044-03-15 10:00:00 BC",)' }, { '["2026-01-01 10:00+02",)' })
    check_strings("tstzrange[]", { '{"[2026-01-01 10:00:00 UTC,2027-01-01 10:00:00 +0200)"}' },
      { '{"[\\"2026-01-01 10:00:00.1234567Z\\",)"}' })
    check_strings("line_item", { '("1.005,"")",1.5,2026-01-01,"{1 s,2 s}","[2026-01-01,)")', "(,,,,)" },
      { "(a,1.005,,,)", "(,,01/02/03,,)", '(,,,"{1 s,1.5 s}",)', '(,,,,"[""2026-01-01 10:00+02"",)")' })
    check_strings("circle", { "<(0.1,1e300),3>" }, { "<(1,2),9007199254740993>" })
    check_strings("box[]", { "{(1,1),(0,0);(2,2),(1,1)}" }, { "{(9007199254740993,1),(0,0)}" })
    if tonumber(server:ask "show server_version_num") < 140000 then return end
    check_strings("datemultirange", { "{[2026-01-01,2026-02-01), empty}", "{}" }, { "{[2026-01-01,),[01/02/03,)}" })
  end)

  it("accepts other exact spellings of dates and times inside a value", function()
    check_strings("tstzrange", { '["1900-01-01 00:19:32+00:19:32",Infinity)', '["0044-03-15 10:00-04:56:02 BC",)' }, {})
    check_strings("daterange", { "[2026-01-01 00:00:00,2026-02-01T00:00:00.000)" }, { "[2026-01-01 00:00:01,)" })
    check_strings("tsrange", {}, { '["1900-01-01 00:00:00+00:00:32",)' })
  end)

  it("accepts both spellings of a float that lies halfway between them", function()
    for _, type in ipairs { "real[]", "float8[]" } do
      check_strings(type, { "{1.0000076293945312,-1.0000076293945313}" },
        { "{1.00000762939453126}", "{1.0000000000000001}" })
    end
  end)

  it("checks numbers that have spaces around them or very many digits", function()
    check_strings("numeric(70,2)", { " 1.5 ", "1." .. ("0"):rep(70) }, { " 1.005", "1.005 ", ("9"):rep(65) .. ".005" })
  end)

  it("accepts every power of two as the server prints it", function()
    for type, range in pairs { real = "-149, 127", float8 = "-1074, 1023" } do
      check_strings(type .. "[]",
        { server:ask(("select array_agg((2::float8 ^ n)::%s) from generate_series(%s) n"):format(type, range)) }, {})
    end
  end)

  it("checks the elements of an array after it has decoded their JSON escapes", function()
    check("time[]", { [ [=[["18:30:00\u002B00:00"]]=] ] = "{18:30:00}" }, { [=[["18:30:00\u002B02:00"]]=], '[""]' })
    check("money[]", {}, { [=[["5,00 \u0024"]]=] })
    check("bytea[]", { [ [=[["\u005cx00ff"]]=] ] = [[{"\\x00ff"}]] }, { [=[["AP\/+"]]=] })
  end)

  it("stores a string that cannot be base64 as the bytes of a bytea element", function()
    check("bytea[]", { ['["abc","a bc",""]'] = [[{"\\x616263","\\x61206263","\\x"}]] }, { '["abcd"]' })
  end)

  it("knows that a citext column is text, to which a cascade applies the collation of its source", function()
    server:ask "create extension citext; create table folded (v citext)"
    local parameters <const> = assert(connection_options.read({ url = server.url }, { name = "spec" }))
    local session <const> = assert(sessions.open(parameters, 60))
    local target <const> = assert(target_table.find(session, "folded"))
    session:close()
    assert.equal('rtrim("v")',
      cascade_sql.collated({ engine = "postgres" }, target, { name = "v", collation = "utf8mb4_bin" }))
  end)

  it("applies the limits of nested domains, negative scales and names", function()
    check("net_price", { ["1.5"] = "1.50" }, { "1.005" })
    check("name", { ['"ada"'] = "ada" }, { ('"%s"'):format(("x"):rep(64)), ('"%s"'):format(("é"):rep(32)) })
    check_strings('"char"', { "a", "\\101" }, { "abc" })
    if tonumber(server:ask "show server_version_num") < 150000 then return end
    check("numeric(5,-2)", { ["9999900"] = "9999900", ["0"] = "0", ['"NaN"'] = "NaN" }, { "1234", "0.5" })
  end)
end)
