-- Applies the changes of one database to another. Both must be equal afterwards, however the changes are batched.

local changes <const> = require "spec.support.changes"
local connector <const> = require "spec.support.connector"
local helper <const> = require "spec.support.helper"
local postgres <const> = require "spec.support.postgres"

local TABLES <const> = { "orders", "lines" }
local STEPS <const> = 3000

-- Writes random changes in batches of random sizes. After each batch, the tables must equal those of the source.
local function follow(destination, ask)
  local source, offset = changes.new(TABLES), 0
  while offset < STEPS do
    local count = 2 ^ math.random(0, 8) // 1
    for _ = 1, count do source:step() end
    local lines = source:take()
    local done, message, code = destination:write(lines, offset > 0 and offset or nil, offset + count)
    assert.is_true(done, ("%s (%s):\n%s"):format(message, code, lines))
    assert.same({}, message)
    offset = offset + count
    for _, name in ipairs(TABLES) do
      assert.equal(source:text(name), ask(("select id, n, code, large from %s order by id"):format(name)), lines)
    end
  end
end

describe("change data capture records", function()
  describe("that are applied to PostgreSQL", function()
    local server, destination

    if postgres.why_not() then return pending(postgres.why_not()) end
    setup(function() server = postgres.start_logical() end)
    teardown(function() server:stop() end)
    before_each(function()
      server:ask [[drop schema public cascade; create schema public;
        create table orders (id int primary key, n int, code text unique, large text);
        create table lines (id int primary key, n int, code text unique, large text)]]
    end)
    after_each(function() destination:close() end)

    local function open(options, context)
      options.url = options.url or server.url
      destination = assert(connector.destination("postgres", options, context))
      assert(destination:positions())
    end

    it("reproduce the source's rows in batches of any size", function()
      open {}
      follow(destination, function(sql) return server:ask(sql) end)
    end)

    it("reproduce the source's rows if the user cannot disable foreign key checks and triggers", function()
      server:ask [[alter table lines add foreign key (id) references orders deferrable;
        drop role if exists worker; create role worker login; grant all on schema public to worker;
        grant all on all tables in schema public to worker]]
      open { url = server.url:gsub("mycorrizal@", "worker@"):gsub("127%.0%.0%.1", server.folder:gsub("/", "%%%%2F")) }
      assert(destination:write([[
{"_op":"insert","_table":"public.orders","id":2}
{"_op":"insert","_table":"public.orders","id":1}
{"_op":"insert","_table":"public.lines","id":1,"n":5}
{"_op":"delete","_table":"public.lines","id":1}
{"_op":"delete","_table":"public.orders","id":1}
{"_op":"insert","_table":"public.lines","id":2,"n":6}
]], nil, 1))
      assert.equal("2|6", server:ask("select id, n from lines"))
      assert(destination:write([[
{"_op":"insert","_table":"public.orders","id":3}
{"_op":"delete","_table":"public.lines","id":2}
{"_op":"delete","_table":"public.orders","id":2}
{"_op":"insert","_table":"public.lines","id":3}
]], 1, 2))
      assert.equal("3|3", server:ask("select l.id, o.id from lines l, orders o"))
      assert(destination:write([[
{"_op":"truncate","_table":"public.lines"}
{"_op":"truncate","_table":"public.orders"}
]], 2, 3))
      assert.equal("0|0", server:ask("select (select count(*) from lines), (select count(*) from orders)"))
      local said = table.concat(destination.log)
      assert.matches("grant set on parameter session_replication_role to worker", said, 1, true)
    end)

    it("fail with ERANGE if an update omits unchanged columns and its row is missing in the destination", function()
      open {}
      local lines = [[
{"_op":"insert","_table":"public.orders","id":1,"n":1,"large":"a"}
{"_op":"update","_table":"public.orders","id":7,"n":2,"_unchanged":["large"]}
]]
      local done, message, code = destination:write(lines, nil, 1)
      assert.is_nil(done)
      assert.equal("ERANGE", code)
      assert.matches("the row does not exist, and the change record lacks the columns", message, 1, true)
      server:ask("insert into orders values (7, 1, 'c', 'b')")
      assert(destination:write(lines, nil, 1))
      assert.equal("1|1||a\n7|2|c|b", server:ask("select * from orders order by id"))
      -- An update of a missing row is ignored if the initial copy has not reached that row yet.
      assert(destination:write([[
{"_op":"update","_table":"public.orders","id":8,"n":2,"_unchanged":["large"],"_copying":true}
{"_op":"update","_table":"public.orders","id":9,"_old":{"id":8},"n":2,"_unchanged":["large"],"_copying":true}
]], 1, 2))
      assert.equal("2", server:ask("select count(*) from orders"))
    end)

    it("can be mapped to other table names and keys", function()
      server:ask [[create schema sales; create table sales.orders (shop text, id int, n int, unique (shop, id))]]
      open { tables = { ["public.orders"] = "sales.orders" }, key = { "shop", "id" }, columns = "ignore" }
      assert(destination:write([[
{"_op":"insert","_table":"public.orders","shop":"a","id":1,"n":1,"more":1}
{"_op":"insert","_table":"public.orders","shop":"b","id":1,"n":2}
{"_op":"update","_table":"public.orders","shop":"a","id":1,"n":3}
]], nil, 1))
      assert(destination:write([[
{"_op":"update","_table":"public.orders","shop":"c","_old":{"shop":"b"},"id":1,"n":4}
]], 1, 2))
      assert.equal("a|1|3\nc|1|4", server:ask("select * from sales.orders order by shop"))
    end)

    it("are inserted as plain rows with changes = false, and can be applied to a table without a key", function()
      server:ask("create table log (_op text, n int)")
      open { table = "log", changes = false }
      assert(destination:write('{"_op":"delete","n":1}\n', nil, 1))
      assert.equal("delete|1", server:ask("select * from log"))
      destination:close()
      open({ columns = "ignore" }, { edge = "other" })
      assert(destination:write('{"_op":"insert","_table":"public.log","n":2}\n', nil, 1))
      local done, failures = destination:write('{"_op":"delete","_table":"public.log","n":2}\n{"n":3}\n', 1, 2)
      assert.is_nil(done)
      assert.matches("a record has no _table field", failures, 1, true)
      done, failures = destination:write('{"_op":"delete","_table":"public.log"}\n', 1, 2)
      assert.is_true(done)
      assert.matches("no primary key", failures[1].reason, 1, true)
      assert.equal("delete|1\n|2", server:ask("select * from log order by n"))
      assert(destination:write('{"_op":"delete","_table":"public.log","n":2}\n', 2, 3))
      assert.equal("delete|1", server:ask("select * from log order by n"))
    end)
  end)

  it("with random content are either applied or rejected with an error", function()
    local folder = helper.new_folder()
    helper.run_program({ "sqlite3", folder .. "/t.db", "create table t (a int, b text, c blob, primary key (a, b))" })
    local destination = assert(connector.destination("sqlite", { path = folder .. "/t.db", columns = "ignore" }))
    assert(destination:positions())
    local values = {
      '1', '1.0', '"1"', '"x\\u0041"', 'null', 'true', '{"a":2}', '{"a":1,"b":"1"}', '["a","c"]', '["\\u0063",5]', '[]',
    }
    local names = { "_op", "_old", "_unchanged", "_copying", "_table", "a", "b", "c", "\\u0061", "d" }
    local words = { '"insert"', '"update"', '"update"', '"delete"', '"truncate"', '"other"', 'null', '7' }
    local offset = 0
    for _ = 1, 1000 do
      local lines = {}
      for i = 1, math.random(math.random(8)) do
        local fields = { ('"_op":%s'):format(words[math.random(#words)]), '"_table":"t"', '"a":1', '"b":"x"' }
        for _ = 1, math.random(0, 6) do
          local name, value = names[math.random(#names)], values[math.random(#values)]
          table.insert(fields, math.random(#fields), ('"%s":%s'):format(name, value))
        end
        lines[i] = "{" .. table.concat(fields, ",") .. "}\n"
      end
      local done, message, code = destination:write(table.concat(lines), offset > 0 and offset or nil, offset + 1)
      if done then
        offset = offset + 1
      else
        assert.same({ "string", "string" }, { type(message), type(code) })
      end
    end
    assert.is_true(offset > 50, offset)
    destination:close()
    helper.remove(folder)
  end)

  it("that are applied to SQLite reproduce the source's rows", function()
    local folder = helper.new_folder()
    local function ask(sql)
      local result = helper.run_program({ "sqlite3", folder .. "/t.db", sql })
      assert.equal("", result.err)
      return (result.out:gsub("\n$", ""))
    end
    for _, name in ipairs(TABLES) do
      ask(("create table %s (id integer primary key, n int, code text unique, large text)"):format(name))
    end
    local destination = assert(connector.destination("sqlite", { path = folder .. "/t.db" }))
    assert(destination:positions())
    follow(destination, ask)
    destination:close()
    helper.remove(folder)
  end)
end)
