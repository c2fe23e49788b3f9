-- When binary values pass through an `exec` step, a destination column that already holds base64 still receives base64.
-- All other columns receive the decoded bytes.

local helper <const> = require "spec.support.helper"
local mysql <const> = require "spec.support.mysql"
local postgres <const> = require "spec.support.postgres"
local workflow <const> = require "spec.support.workflow_once"

local PROGRAM <const> = "{ 'exec', command = { 'cat' } }, "

describe("binary values that pass through an exec step", function()
  local folder

  before_each(function() folder = helper.new_folder() end)
  after_each(function() helper.remove(folder) end)

  -- `as_text` is a format string for the SQL expression that reads a binary column as text.
  local function check(step, ask, binary, as_text)
    assert.equal(0, helper.run_program { "sqlite3", folder .. "/app.db", [[
      create table files (id integer primary key, in_text blob, in_binary blob, raw blob, digest blob, unused blob);
      insert into files select 2, v, v, v, cast('00ff' as blob), v from (select cast('hello' as blob) v)]] }.status)
    local function copy(steps, rest)
      helper.remove(folder .. "/flow.myco")
      ask(([[drop table if exists files;
        create table files (id int primary key, in_text text, in_binary %s, raw %s, digest text, unused %s);
        insert into files values (1, 'aGk=', 'aGk=', 'hi', 'c0de', null)]]):format(binary, binary, binary))
      local _, log <const> = workflow.succeed(folder,
        ("{ 'sqlite', path = 'app.db', table = 'files' }, %s { %s, table = 'files' }, %s"):format(steps, step, rest))
      return ask(("select in_text, %s, %s, digest, %s from files where id = 2"):format(
        as_text:format "in_binary", as_text:format "raw", as_text:format "unused")), log
    end
    local row <const>, log <const> = copy(PROGRAM, "")
    assert.equal("aGVsbG8=|aGVsbG8=|hello|00ff|hello", row)
    assert.matches("column in_text of table %S*files holds base64", log)
    assert.matches("column digest of table %S*files receives raw bytes", log)
    assert.equal("aGVsbG8=|hello|hello|00ff|hello", (copy(PROGRAM, "schema = { in_binary = 'bytes' }")))
    assert.equal("hello|hello|hello|00ff|hello", (copy("", "")))
  end

  -- Two columns hold both base64 and raw bytes. `few` has one base64 value, and `many` has more base64 values than the
  -- destination samples.
  local function check_mixed(step, ask, binary, raw)
    assert.equal(0, helper.run_program { "sqlite3", folder .. "/app.db", [[
      create table mixed (id integer primary key, few blob, many blob, words blob);
      insert into mixed values (200, x'ff', x'ff', x'ff')]] }.status)
    local rows <const> = { "(1, 'aGk=', 'aGk=', 'none')" }
    for id = 2, 120 do rows[id] = ("(%d, null, 'aGk=', null)"):format(id) end
    rows[#rows + 1] = ("(199, %s, %s, %s)"):format(raw, raw, raw)
    ask(("create table mixed (id int primary key, few %s, many %s, words %s); insert into mixed values %s")
      :format(binary, binary, binary, table.concat(rows, ", ")))
    helper.remove(folder .. "/flow.myco")
    local _, log <const> = workflow.succeed(folder,
      ("{ 'sqlite', path = 'app.db', table = 'mixed' }, %s { %s, table = 'mixed' }"):format(PROGRAM, step))
    assert.equal("1|4|1", ask "select length(few), length(many), length(words) from mixed where id = 200")
    assert.matches("column few of table %S*mixed seems to hold both base64 and raw bytes, and receives raw bytes", log)
    assert.matches("column many of table %S*mixed seems to hold both base64 and raw bytes, and receives base64", log)
    assert.is_nil(log:find "column words")
  end

  it("cause a warning if a SQLite column already holds both base64 and raw bytes", function()
    check_mixed("'sqlite', path = 'copy.db'", function(sql)
      return (helper.run_program { "sqlite3", folder .. "/copy.db", sql }.out:gsub("\n$", ""))
    end, "blob", "x'ff'")
  end)

  it("are written in the encoding (base64 or raw) that a PostgreSQL column already holds", function()
    if postgres.why_not() then return pending(postgres.why_not()) end
    local server <close> = postgres.start()
    local step <const> = ("'postgres', url = %q"):format(server.url)
    local function ask(sql) return server:ask(sql) end
    check(step, ask, "bytea", "encode(%s, 'escape')")
    check_mixed(step, ask, "bytea", "'\\xff'")
  end)

  it("are written in the encoding (base64 or raw) that a MySQL column already holds", function()
    if mysql.why_not() then return pending(mysql.why_not()) end
    local server <const> = mysql.start()
    finally(function() server:stop() end)
    local step <const> = ("'mysql', url = %q"):format(server.url)
    local function ask(sql) return server:ask(sql) end
    check(step, ask, "blob", "%s")
    check_mixed(step, ask, "blob", "x'ff'")
  end)
end)

describe("text that is written to a binary column", function()
  local folder

  before_each(function() folder = helper.new_folder() end)
  after_each(function() helper.remove(folder) end)

  -- Loads a file, and returns the names of the columns that the workflow warns of.
  local function load(name, content, steps)
    helper.remove(folder .. "/flow.myco")
    helper.write(folder .. "/" .. name, content)
    local _, log <const> = workflow.succeed(folder, ("{ 'file', path = %q }, %s"):format(name, steps))
    local columns <const> = {}
    for column in log:gmatch "column (%S+) of table %S+ is binary" do columns[#columns + 1] = column end
    return table.concat(columns, " ")
  end

  local CSV <const> = "id,a,b,c\n1,\\x00fF,AP8=,\\xyz\n2,\\x,,\\x0\n"

  it("is decoded if it is PostgreSQL's hex format in a CSV file, and is otherwise stored as it is", function()
    if postgres.why_not() then return pending(postgres.why_not()) end
    local server <close> = postgres.start()
    local step <const> = ("{ 'postgres', url = %q, table = 't' }"):format(server.url)
    local function take_rows() return server:ask "select a, b, c from t order by id; truncate t" end
    server:ask "create table t (id int, a bytea, b bytea, c bytea)"
    assert.equal("b", load("t.csv", CSV, step))
    assert.equal("\\x00ff|\\x4150383d|\\x5c78797a\n\\x||\\x5c7830", take_rows())
    assert.equal("b", load("t.csv", CSV, "function(row) row.id = 1 return row end, " .. step))
    server:ask "truncate t"
    assert.equal("a b", load("t.jsonl", '{"id":1,"a":"\\\\x00","b":"AP8=","c":"a b"}\n', step))
    assert.equal("\\x5c783030|\\x4150383d|\\x612062", take_rows())
    helper.remove(folder .. "/flow.myco")
    workflow.succeed(folder, ("{ 'postgres', url = %q, key = 'id', query = %q }, %s"):format(server.url,
      [[select 1 id, '\x5c783030'::bytea a, '\x00'::text b]], step))
    assert.equal("\\x5c783030|\\x5c783030|", take_rows())
  end)

  it("causes a warning if it looks encoded, in a SQLite column that is declared as a blob", function()
    assert.equal(0,
      helper.run_program { "sqlite3", folder .. "/copy.db", "create table t (id, a blob, b blob, c)" }.status)
    assert.equal("a b",
      load("t.csv", "id,a,b,c\n1,\\x00ff,AP8=,AP8=\n", "{ 'sqlite', path = 'copy.db', table = 't' }"))
  end)
end)
