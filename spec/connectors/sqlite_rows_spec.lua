-- Reads SQLite rows while other programs write. No row is skipped, and the reader does not make the WAL grow.

package.path = package.path:find("./modules/?.lua", 1, true) and package.path
  or "./modules/?.lua;./modules/?/init.lua;" .. package.path

local by_key <const> = require "spec.support.sql_lookup"
local conformance <const> = require "mycorrizal.workflow.conformance"
local helper <const> = require "spec.support.helper"
local json <const> = require "mycorrizal.json"
local lag <const> = require "spec.support.lag"
local record <const> = require "mycorrizal.record"
local sessions <const> = require "connectors.sqlite.session"
local uv <const> = require "luv"

describe("the sqlite source", function()
  local folder, opened, side

  before_each(function()
    folder, opened, side = helper.new_folder(), {}, require("connectors.sqlite").source
  end)
  after_each(function()
    for _, each in ipairs(opened) do each.side.close(each.handle) end
    helper.remove(folder)
  end)

  local function ask(sql)
    local result = helper.run_program { "sqlite3", "-cmd", ".timeout 10000", folder .. "/shop.db", sql }
    assert(result.status == 0, result.err)
    return (result.out:gsub("\n$", ""))
  end

  local function open(options, more)
    local settled, context = { path = folder .. "/shop.db", patience = 20, margin = 0, every = 0.02 }, {
      engine = record.engine(), name = "rows", once = true, base = ".", batch_size = 1 << 16,
      positions = {}, stops = {}, log = function(_, sentence) opened.said = sentence end,
    }
    for name, value in pairs(options) do settled[name] = value end
    for name, value in pairs(more or {}) do context[name] = value end
    local handle, message, code = side.open(settled, context)
    if handle then opened[#opened + 1] = { side = side, handle = handle } end
    return handle, message, code
  end

  -- Reads to the end, and returns the lines and the final position.
  local function read(handle)
    local lines, at = {}, nil
    while true do
      local batch, part, to = side.read(handle)
      if not batch then return lines, at and { rows = json.decode(json.encode(at)) }, part end
      for line in batch:json():gmatch("[^\n]+") do lines[#lines + 1] = line end
      at = to
    end
  end

  it("looks up rows by a key", function() by_key("sqlite", { path = folder .. "/shop.db" }, ask) end)

  it("passes the connector conformance suite", function()
    local wrong = {}
    for _, each in ipairs(conformance.source(function()
      os.remove(folder .. "/shop.db")
      ask "create table t (id integer primary key, large int, price text, text text)"
      return {
        side = side,
        options = { path = folder .. "/shop.db", table = "t", by = "id", every = 0.02, margin = 0, patience = 20 },
        has = { '"large":7300000000000000123', '"price":"1.10"' },
        feed = function(first, last)
          ask(([[with recursive n(i) as (select %d union all select i + 1 from n where i < %d)
            insert into t select i, 7300000000000000123, '1.10', printf('%%060d', 7) from n]]):format(first, last))
        end,
      }
    end)) do
      if each.message then wrong[#wrong + 1] = ("%s: %s"):format(each.name, each.message) end
    end
    assert.same({}, wrong)
  end)

  it("reports the number of unread rows as its lag", function()
    ask "create table t (id integer primary key, note text)"
    lag {
      side = side, options = { path = folder .. "/shop.db", table = "t", by = "id", patience = 20 },
      feed = function(first, last)
        ask(("insert into t select value, 'a note of some length' from generate_series(%d, %d)"):format(first, last))
      end,
    }
  end)

  it("preserves the values of every type, also when they are written back to SQLite", function()
    ask [[create table t (id integer primary key, n int, f real, x numeric, name text, raw blob, yes boolean, any_);
      insert into t values (1, -9223372036854775808, 0.1, 1e300, 'it''s "ü"' || char(10), x'00ff', true, 1.5),
        (2, 9223372036854775807, 5.0, 12, '007', zeroblob(0), false, '12'),
        (3, null, -9e999, 'x', '', null, 7, x'31'),
        (4, 0, 1e-300, 0.30000000000000004, 'a' || char(0) || 'b', 1, null, 9e999),
        (5, 0, 0, 0, cast(x'ff61' as text), 0, 0, 0)]]
    local lines = read(open { table = "t" })
    assert.same({
      '{"id":1,"n":-9223372036854775808,"f":0.1,"x":1e+300,"name":"it\'s \\"ü\\"\\n","raw":"AP8=",'
        .. '"yes":true,"any_":1.5}',
      '{"id":2,"n":9223372036854775807,"f":5.0,"x":12,"name":"007","raw":"","yes":false,"any_":"12"}',
      '{"id":3,"n":null,"f":"-Infinity","x":"x","name":"","raw":null,"yes":7,"any_":"MQ=="}',
      '{"id":4,"n":0,"f":1e-300,"x":0.30000000000000004,"name":"a\\u0000b","raw":1,"yes":null,"any_":"Infinity"}',
      '{"id":5,"n":0,"f":0.0,"x":0,"name":"/2E=","raw":0,"yes":false,"any_":0}',
    }, lines)
    ask(ask("select sql from sqlite_schema where name = 't'"):gsub("TABLE t", "TABLE copy"))
    helper.write(folder .. "/there.lua", [[return {
      { "sqlite", path = "shop.db", table = "t" }, { "sqlite", path = "shop.db", table = "copy" } }]])
    local ran = helper.run { "workflow", "run", folder .. "/there.lua", "--once" }
    assert.equal(0, ran.status, ran.err)
    assert.equal("", ask "select * from t where id < 3 except select * from copy")
  end)

  it("reads new rows in the order of an increasing column, or of the rowid", function()
    ask [[create table t (at text, name text); insert into t values (null, 'never'), ('08:00', 'a'), ('09:00', 'b')]]
    local lines, positions = read(open { table = "t", by = "at" })
    assert.same({ '{"at":"08:00","name":"a"}', '{"at":"09:00","name":"b"}' }, lines)
    ask "insert into t values ('09:00', 'c'), ('10:00', 'd')"
    assert.same({ '{"at":"09:00","name":"c"}', '{"at":"10:00","name":"d"}' },
      (read(open({ table = "t", by = "at" }, { positions = positions }))))
    lines, positions = read(open { table = "t", by = "rowid" })
    assert.equal(5, #lines)
    ask "insert into t values (null, 'e')"
    assert.same({ '{"at":null,"name":"e"}' }, (read(open({ table = "t", by = "rowid" }, { positions = positions }))))
    assert.same({}, (read(open({ table = "t", by = "rowid" }, { start = "now" }))))
  end)

  it("reads the result of a custom query, and rejects a query that writes", function()
    ask "create table t (id integer primary key, cents int); insert into t values (1, 5), (2, 7), (3, 9)"
    assert.same({ '{"id":2,"euros":0.07}', '{"id":3,"euros":0.09}' }, (read(open {
      query = "select id, cents / 100.0 as euros from t where cents > 5 -- all", key = { "id" },
    })))
    assert.matches("syntax error", select(2, open { query = "delete from t returning id", key = { "id" } }))
  end)

  it("continues after the table is altered or the database file is replaced", function()
    ask "create table t (id integer primary key autoincrement, name text); insert into t (name) values ('a'), ('b')"
    local handle = open({ table = "t", by = "id" }, { once = false })
    local function next_line()
      while true do
        local batch, message, code = side.read(handle)
        if not batch then assert.equal("ENOTCONN", code, message) end
        if batch and batch:count() > 0 then return batch:json() end
      end
    end
    assert.equal('{"id":1,"name":"a"}\n{"id":2,"name":"b"}\n', next_line())
    ask [[alter table t add column cents int; insert into t (name, cents) values ('c', 5);
      delete from t where id < 3; vacuum]]
    assert.equal('{"id":3,"name":"c","cents":5}\n', next_line())
    ask(("vacuum into '%s/new.db'"):format(folder))
    assert.equal(0, helper.run_program({ "sqlite3", folder .. "/new.db", "insert into t (name) values ('d')" }).status)
    assert(uv.fs_rename(folder .. "/new.db", folder .. "/shop.db"))
    assert.equal('{"id":4,"name":"d","cents":null}\n', next_line())
  end)

  it("does not block WAL checkpoints while it reads a large table", function()
    ask [[pragma journal_mode = wal; create table t (id integer primary key, text text);
      with recursive n(i) as (select 1 union all select i + 1 from n where i < 20000)
      insert into t select i, printf('%0500d', i) from n]]
    local writer <const> = assert(sessions.open(folder .. "/shop.db", 20))
    local handle, seen, largest = open { table = "t" }, 0, 0
    assert(writer:query "pragma wal_autocheckpoint = 10")
    while true do
      local batch = side.read(handle)
      if not batch then break end
      seen = seen + batch:count()
      assert(writer:query "insert into t (text) values (printf('%020000d', 1)); delete from t where id > 20000")
      largest = math.max(largest, assert(uv.fs_stat(folder .. "/shop.db-wal")).size)
    end
    writer:close()
    assert.is_true(seen >= 20000 and #tostring(seen) < 7, seen)
    -- Without checkpoints, the 150 rounds would write 6 MB.
    assert.is_true(largest < 1 << 20, "the log has " .. largest .. " bytes")
  end)

  it("reports invalid options, rowids that may be reused and a locked database, instead of losing rows", function()
    local function why(options, more) return select(2, open(options, more)) end
    assert.matches("cannot open the database file", why { table = "t" }, 1, true)
    ask [[create table t (id integer primary key, at text); insert into t values (1, 'a'), (2, null), (3, 'c');
      create table loose (at text); insert into loose values ('a'), ('b'), ('c'); create view v as select * from t]]
    assert.matches("exactly one of the options `table` and `query`", why {}, 1, true)
    assert.matches("there is no table 'tt': did you mean 't'?", why { table = "tt" }, 1, true)
    assert.matches("the column 'att' does not exist: did you mean 'at'?", why { table = "t", by = "att" }, 1, true)
    assert.matches("cannot identify rows", why { table = "v" }, 1, true)
    assert.matches("some rows have NULL in the column at", why { table = "v", key = { "at" } }, 1, true)
    helper.write(folder .. "/text", ("no database, but a text\n"):rep(100))
    assert.matches("the file is not an SQLite database", why { table = "t", path = folder .. "/text" }, 1, true)
    assert(open { table = "t", by = "at" })
    assert.matches("create index NAME on t (\"at\", \"id\")", opened.said, 1, true)

    local _, positions = read(open { table = "t", by = "id" })
    local _, loose = read(open { table = "loose", by = "rowid" })
    ask "delete from t where id = 3; delete from loose where at = 'a'; vacuum"
    assert.matches("rows up to rowid 3 were read, but the highest rowid is now 2", select(3,
      read(open({ table = "t", by = "id" }, { positions = positions }))), 1, true)
    assert.matches("loose has no `integer primary key`, so a VACUUM", select(3,
      read(open({ table = "loose", by = "rowid" }, { positions = loose }))), 1, true)
    ask "delete from t"
    _, positions = read(open({ table = "t", by = "id" }, { positions = positions }))
    ask "insert into t (at) values ('new')"
    assert.same({ '{"id":1,"at":"new"}' }, (read(open({ table = "t", by = "id" }, { positions = positions }))))

    local writer <const> = assert(sessions.open(folder .. "/shop.db", 20))
    local handle = open { table = "t", patience = 0.05 }
    assert(writer:query "begin exclusive")
    assert.same({ nil, "another writer has locked the database: database is locked", "EBUSY" }, { side.read(handle) })
    assert(writer:query "rollback")
    writer:close()
    assert.same({ '{"id":1,"at":"new"}' }, (read(handle)))
  end)

  it("caps SQLite's busy timeout at 24 days if the `patience` (timeout) option is longer", function()
    local session <const> = assert(sessions.open(folder .. "/shop.db", 30 * 86400, "make"))
    finally(function() session:close() end)
    assert.equal(24 * 86400 * 1000, tonumber(assert(session:query "pragma busy_timeout")[1][1]))
  end)
end)
