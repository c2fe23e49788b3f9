-- The sqlite destination, checked with the sqlite3 program.

local connector <const> = require "spec.support.connector"
local helper <const> = require "spec.support.helper"

describe("the sqlite destination", function()
  local folder, opened

  before_each(function()
    folder, opened = helper.new_folder(), {}
  end)
  after_each(function()
    for _, destination in ipairs(opened) do destination:close() end
    helper.remove(folder)
  end)

  local function ask(sql)
    local result = helper.run_program { "sqlite3", folder .. "/shop.db", sql }
    assert(result.status == 0, result.err)
    return (result.out:gsub("\n$", ""))
  end

  local function open(options, context)
    options.path = options.path or folder .. "/shop.db"
    local destination, message, code = connector.destination("sqlite", options, context)
    opened[#opened + 1] = destination
    if destination then assert(destination:positions()) end
    return destination, message, code
  end

  it("inserts new records, and updates those whose key exists", function()
    ask [[create table plain (id int, name text);
      create table keyed (id int primary key, name text, seen int default 7)]]
    local plain = assert(open { table = "plain" })
    local keyed = assert(open({ table = "keyed", key = "id" }, { edge = "keyed" }))
    for offset = 0, 1 do
      assert(plain:write({ { id = 1, name = "a" }, { id = 2, name = "b" } }, offset, offset + 1))
      assert(keyed:write({ { id = 1, name = "a" }, { id = 2 }, { id = 1, name = "last" .. offset } },
        offset, offset + 1))
    end
    assert.equal("1|a\n1|a\n2|b\n2|b", ask("select * from plain order by id"))
    assert.equal("1|last1|7\n2||7", ask("select * from keyed order by id"))
  end)

  it("stores a checkpoint with the rows, and rejects a writer that has been replaced with EFENCED", function()
    ask("create table t (id int)")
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
    assert.equal("1\n4", ask("select id from t"))
    assert.same({}, assert(connector.destination("sqlite", { path = folder .. "/shop.db", table = "t" },
      { epoch = 3, start = "start" })):positions())
  end)

  it("stores each value without losing precision, or rejects the row", function()
    ask [[create table t (n integer, f real, x numeric, name text, raw blob, any_, even int check (even % 2 = 0))]]
    local destination = assert(open { table = "t" })
    local kept = {
      '{"n":9223372036854775807}', '{"n":1.0}', '{"f":0.1}', '{"x":1.5}', '{"name":"007"}', '{"name":1.10}',
      '{"any_":"007"}', '{"any_":123456789012345678901234567890}', '{"name":true,"n":true}',
      '{"name":{"a":[1,2]}}', '{"name":null,"n":"12"}',
    }
    local refused = {
      { '{"n":9223372036854775808}', "n: 9223372036854775808 has more digits" }, { '{"f":9007199254740993}', "f: " },
      { '{"x":0.123456789012345678901}', "x: " }, { '{"n":"007"}', "n: '007' would be altered" },
      { '{"even":3}', "CHECK constraint failed" }, { '{"x":1e999}', "x: " },
    }
    local lines = {}
    for i, line in ipairs(kept) do lines[i] = line end
    for _, case in ipairs(refused) do lines[#lines + 1] = case[1] end
    local done, failures = destination:write(table.concat(lines, "\n") .. "\n", nil, 1)
    assert.is_true(done, failures)
    assert.equal(#refused, #failures)
    assert.same(failures, destination.kept)
    for i, failure in ipairs(failures) do
      assert.equal(#kept + i, failure.row)
      assert.matches(refused[i][2], failure.reason, 1, true)
    end
    assert.equal([[9223372036854775807|||||
1|||||
|0.1||||
||1.5|||
|||007||
|||1.10||
|||||007
|||||123456789012345678901234567890
1|||true||
|||{"a":[1,2]}||
12|||||]], ask("select n, f, x, name, raw, any_ from t"))
  end)

  it("reports file, schema and locking errors with their cause, and resumes once they are fixed", function()
    local function refused(wanted_code, wanted, options)
      options.path = options.path or folder .. "/shop.db"
      local destination, message, code = connector.destination("sqlite", options)
      assert.is_nil(destination)
      assert.matches(wanted, message, 1, true)
      assert.equal(wanted_code, code, message)
    end
    refused("ENOTFOUND", "cannot open the database file", { table = "orders" })
    ask("create table orders (id integer primary key, name text)")
    refused("ENOTFOUND", "there is no table 'order': did you mean 'orders'?", { table = "order" })
    helper.write(folder .. "/text", ("no database, but a text\n"):rep(100))
    refused("EINVAL", "the file is not an SQLite database", { table = "orders", path = folder .. "/text" })

    local destination = assert(open { table = "orders", key = "name", patience = 0.1 })
    local function fails(wanted_code, wanted, records)
      local done, message, code = destination:write(records, nil, 1)
      assert.is_nil(done)
      assert.matches(wanted, message, 1, true)
      assert.equal(wanted_code, code, message)
    end
    fails("ENOTFOUND", "the key columns have no unique index", { { name = "a" } })
    ask("create unique index names on orders (name)")
    fails("ENOTFOUND", "table orders has no column 'idd': did you mean 'id'?", { { name = "a", idd = 1 } })
    fails("ERANGE", "datatype mismatch", { { name = "b" }, { name = "a", id = "x" } })
    local other = assert(open({ table = "orders" }, { edge = "other" }))
    assert(other.handle.session:query("begin immediate"))
    fails("EBUSY", "another writer has locked the database", { { name = "a" } })
    assert(other.handle.session:query("rollback"))
    assert.equal("", ask("select * from orders"))
    assert(destination:write({ { name = "a" } }, nil, 1))
    assert.equal("1|a", ask("select * from orders"))
  end)

  it("does not crash if its Lua state closes while queries are still running", function()
    helper.write(folder .. "/ends.lua", ([[
      package.path = "./modules/?.lua;" .. package.path
      local sessions = require "connectors.sqlite.session"
      for i = 1, 50 do
        local session = assert(sessions.open(("%s/%%d.db"):format(i), 1, "make"))
        session.database:query(
          "with recursive c(x) as (select 1 union select x + 1 from c limit 300000) select x from c")
      end]]):format(folder))
    local result = helper.run { "lua", folder .. "/ends.lua" }
    assert.same({ 0, "" }, { result.status, result.err })
  end)

  it("creates the file, the table and new columns with create = true", function()
    local destination = assert(open { table = "made", key = "id", create = true, path = folder .. "/shop.db" })
    assert(destination:write({ { id = 1, paid = true } }, nil, 1))
    assert(destination:write({ { id = 1, cents = 1.5 } }, 1, 2))
    assert.equal("1|1|1.5", ask("select id, paid, cents from made"))
  end)
end)
