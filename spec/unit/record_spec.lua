local record = require "mycorrizal.record"
local uv = require "luv"

-- Returns the records of `text` as a batch.
local function read(engine, text, format)
  local parser, batch = assert(engine:parser(format or "jsonl")), engine:batch()
  assert(batch:fill(text))
  assert(parser:parse(batch, true))
  return batch
end

-- Runs the records of `text` through the given steps. Returns the resulting JSON and the failures.
local function through(text, ...)
  local engine = record.engine()
  local batch = read(engine, text)
  assert(engine:steps { ... }):run(batch)
  return batch:json(), batch:failures()
end

describe("a batch of records", function()
  it("parses complete lines, and retains an incomplete last line for the next read", function()
    local engine = record.engine()
    local parser, batch = assert(engine:parser("jsonl")), engine:batch()
    batch:fill('{"id":1}\n{"id"')
    assert.equal(1, parser:parse(batch))
    assert.same({ 0, 9, 5 }, { batch:begin(), batch:used(), batch:left() })
    batch:turn()
    batch:fill(":2}")
    assert.equal(0, parser:parse(batch))
    assert.equal(1, parser:parse(batch, true))
    assert.equal('{"id":2}\n', batch:json())
    assert.equal(17, batch:begin() + batch:used())
  end)

  it("reports invalid lines with the reason", function()
    local batch = read(record.engine(), '{"id":1}\n{"id":2,}\n{"id":3}\n')
    assert.equal('{"id":1}\n{"id":3}\n', batch:json())
    assert.equal(2, batch:count())
    assert.same({ {
      line = '{"id":2,}', reason = "line 2, column 9: expected a quoted field name, found '}'", step = 0, row = 2,
      offset = 9, number = 2,
    } }, batch:failures())
  end)

  it("is converted from and to Lua tables", function()
    local batch = record.engine():rows { { id = 1, tags = { "a", "b" } }, { id = 2.5, at = {} } }
    assert.equal('{"id":1,"tags":["a","b"]}\n{"at":[],"id":2.5}\n', batch:json())
    local found = {}
    for fields, number in batch:rows() do found[number] = fields end
    assert.same({ { id = 1, tags = { "a", "b" } }, { id = 2.5, at = {} } }, found)
    assert.same({ "id", "tags", "at" }, batch:names())
  end)

  it("can merge or replace its records with the records of another batch", function()
    local engine = record.engine()
    local lines = '{"id":1,"price":1.10}\n{"id":2,"text":"a\\nb"}\n{"id":3}\n'
    local other = read(engine, '{"text":"\\u00e9\\"","large":7300000000000000123,"list":[1, 2]}\n{}\n')
    local batch = read(engine, lines)
    assert.same({ "1", "2", "3" }, batch:column "id")
    assert.same({ false, "a\nb", false }, batch:column "text")
    batch:take(other, { [2] = 1, [1] = 2 })
    batch:drop(3)
    assert.equal('{"id":1,"price":1.10}\n{"id":2,"text":"\\u00e9\\"","large":7300000000000000123,"list":[1, 2]}\n',
      batch:json())
    batch = read(engine, lines)
    batch:take(other, { [2] = 1, [1] = 2, [3] = 1 }, true)
    local whole = '{"text":"\\u00e9\\"","large":7300000000000000123,"list":[1, 2]}\n'
    assert.equal("{}\n" .. whole .. whole, batch:json())
  end)

  it("is read from a file, and written to one", function()
    local path = os.tmpname()
    local fd = assert(uv.fs_open(path, "w+", 384))
    local batch, got = record.engine():rows { { id = 1 }, { id = 2 } }, {}
    local function keep(...) got[#got + 1] = { ... } end
    local function wait(count)
      while #got < count do uv.run "once" end
    end
    assert(batch:write_fd(fd, nil, keep))
    wait(1)
    batch:turn()
    assert(batch:read(fd, 9, 100, keep))
    assert.has_error(function() batch:count() end)
    wait(2)
    assert(batch:read(-1, 0, 100, keep))
    wait(3)
    uv.fs_close(fd)
    os.remove(path)
    assert.same({ { 18 }, { 9 } }, { got[1], got[2] })
    assert.matches("bad file descriptor", got[3][2]:lower())
  end)
end)

describe("a batch that is written synchronously", function()
  it("is in the file when the call returns, or the call reports an error", function()
    local path = os.tmpname()
    local fd = assert(uv.fs_open(path, "a", 384))
    local batch = record.engine():rows { { id = 1 }, { id = 2 } }
    assert.equal(18, batch:write_now(fd))
    assert.equal(7, batch:write_now(fd, "csv"))
    uv.fs_close(fd)
    local content <close> = assert(io.open(path))
    os.remove(path)
    assert.equal('{"id":1}\n{"id":2}\nid\n1\n2\n', content:read("a"))
    assert.matches("bad file descriptor", select(2, batch:write_now(-1)):lower())
  end)
end)

describe("a full non-blocking pipe", function()
  it("receives all records once it has space", function()
    local ends, rows, size, got = uv.pipe({ nonblock = true }, { nonblock = true }), {}, 0, {}
    local written
    for i = 1, 20000 do rows[i] = { id = i } end
    local batch = record.engine():rows(rows)
    assert(batch:write_fd(ends.write, nil, function(...) written = { ... } end))
    local reader = uv.new_pipe(false)
    reader:open(ends.read)
    reader:read_start(function(_, bytes)
      got[#got + 1] = bytes
      size = size + #(bytes or "")
    end)
    while not written or size < #batch:json() do uv.run "once" end
    reader:close()
    uv.fs_close(ends.write)
    assert.same({ #batch:json() }, written)
    assert.equal(batch:json(), table.concat(got))
  end)
end)

describe("a Lua function as a workflow step", function()
  it("changes fields, and drops records", function()
    assert.equal('{"id":2,"name":"ADA"}\n', (through('{"id":1,"name":"ada","old":1}\n{"id":9,"name":"bo"}', function(r)
      if r.id == 9 then return false end
      r.id, r.name, r.old = r.id + 1, r.name:upper(), nil
    end)))
  end)

  it("may declare which fields it reads and writes", function()
    assert.equal('{"id":1,"p":1.10,"old":null,"q":1.10}\n{"p":2,"id":3,"q":2}\n', (through(
      '{"id":1,"p":1.10,"x":5,"old":null}\n{"p":2,"id":3}\n{"id":4}', { "apply",
        reads = { "p" }, writes = { "q", "x" }, call = function(p)
          if p then return p end
        end,
      })))
  end)

  it("fails only the record for which it raises an error", function()
    local json, failures = through('{"id":1}\n{"id":"x"}\n{"id":3}', function(r) r.id = r.id + 1 end)
    assert.equal('{"id":2}\n{"id":4}\n', json)
    assert.equal(1, #failures)
    assert.same({ 1, 2, '{"id":"x"}' }, { failures[1].step, failures[1].row, failures[1].line })
    assert.matches("attempt to add", failures[1].reason)
  end)
end)

describe("the key values of a batch's records", function()
  it("are equal if they differ only in case or number notation, such as 7, 7.0 and 007", function()
    local engine = record.engine()
    local batch = read(engine, [[{"id":7,"at":"B"}
{"at":"b","id":7.0}
{"id":"007","at":"b"}
{"id":1000,"at":"b"}
{"id":9007199254740993,"at":"b"}
{"id":9007199254740992,"at":"b"}
{"id":null,"at":"b"}
{"at":"b"}]])
    local big <const> = "9007199254740993, b"
    assert.same({ "7, b", "7, b", "7, b", "1000, b", big, "9007199254740992, b" }, batch:keyed { "id", "at" })
    assert.same({ [5] = big }, batch:keyed({ "id", "at" }, { [big] = true }))
  end)
end)

describe("a Lua function in a workflow", function()
  it("runs with a copy of its upvalues, including tables, functions and shared upvalues", function()
    local prefix, seen = "c", { count = 0 }
    local function name(id) return id > 1 and name(id - 1) .. "." .. id or prefix .. id end
    local json = through('{"id":1}\n{"id":3}', function(r)
      seen.count = seen.count + 1
      r.name = name(r.id)
    end, function(r) r.seen = seen.count end)
    assert.equal('{"id":1,"name":"c1","seen":2}\n{"id":3,"name":"c1.2.3","seen":2}\n', json)
    assert.equal(0, seen.count) -- The function changed only a copy.
  end)

  it("has no access to the operating system", function()
    local _, failures = through('{"id":1}\n{"id":2}', function(r)
      if r.id == 1 then return os.remove("x") end
      return uv.hrtime()
    end)
    assert.matches("os.remove is not available in a workflow's functions", failures[1].reason)
    assert.matches("hrtime is not available", failures[2].reason)
  end)

  it("fails a record that exceeds the memory limit or the time limit", function()
    local engine = record.engine { memory = 1 << 20, batch_ms = 100 }
    local batch = read(engine, '{"id":1}\n{"id":2}\n{"id":3}\n{"id":4}')
    assert(engine:steps { function(r)
      if r.id == 1 then r.long = ("x"):rep(2 << 20) end
      if r.id == 2 then while true do pcall(function() while true do end end) end end
      if r.id == 3 then while true do end end
    end }):run(batch)
    assert.equal('{"id":4}\n', batch:json())
    local failures = batch:failures()
    assert.matches("more than 1 MiB", failures[1].reason)
    assert.matches("the limit is 100 ms per batch", failures[2].reason)
    assert.matches("record_spec.lua:%d+: the function took too long: the limit is 100 ms per batch", failures[3].reason)
  end)
end)

describe("a record in a workflow's Lua function", function()
  it("preserves the exact digits of numbers that are moved between fields", function()
    local text = '{"a":9007199254740993,"b":1.10,"c":123456789012345678901234567890,"d":-0.0}\n'
    assert.equal('{"a":1.10,"b":123456789012345678901234567890,"c":9007199254740993,"d":-0.0}\n',
      (through(text, function(r) r.a, r.b, r.c, r.d = r.b, r.c, r.a, r.d end)))
  end)

  it("preserves the exact digits of 40 numbers that are moved between fields", function()
    local given, expect = {}, {}
    for i = 1, 40 do given[i], expect[i] = ('"n%d":%d.50'):format(i, i), ('"n%d":%d.50'):format(i, 41 - i) end
    assert.equal(("{%s}\n"):format(table.concat(expect, ",")),
      (through(("{%s}"):format(table.concat(given, ",")), function(r)
        local values = {}
        for i = 1, 40 do values[i] = r["n" .. i] end
        for i = 1, 40 do r["n" .. i] = values[41 - i] end
      end)))
  end)

  it("has iterable fields, including nested ones", function()
    local json = through('{"a":1,"b":null,"c":{"d":[1,null,3],"e":{}}}', function(r)
      local names = {}
      for name, value in pairs(r) do names[#names + 1] = name .. type(value) end
      r.names, r.last, r.c = table.concat(names, " "), r.c.d[3], r.c
      r.absent, r[7] = r.nothing, true
    end)
    assert.equal('{"a":1,"b":null,"c":{"d":[1,null,3],"e":{}},"last":3,"names":"anumber bnil ctable","7":true}\n', json)
  end)

  it("reflects changes to its maps and lists, and preserves their other content", function()
    local text = '{"to":{"zip": "0150","fee":1.10,"city":"Oslo","x":null},"tags":["a",9007199254740993,"c"],"n":{}}\n'
    assert.equal('{"to":{"zip": "0150","fee":1.10,"city":"Bergen","x":null,"land":"NO"},' ..
      '"tags":["a",9007199254740993,"c","d"],"n":{}}\n', (through(text, function(r)
        r.to.city, r.to.land = "Bergen", "NO"
        table.insert(r.tags, "d")
        return r.n
      end)))
    assert.equal('{"to":{"fee":1.10,"city":"Oslo","x":null},"tags":["a"],"n":{"a":[]},' ..
      '"too":{"zip": "0150","fee":1.10,"city":"Oslo","x":null}}\n', (through(text, function(r)
        r.too = r.to
        r.to.zip, r.tags[2], r.tags[3], r.n.a = nil, nil, nil, {}
      end)))
  end)

  it("has methods such as cast and rename that apply the workflow step of that name", function()
    local json, failures = through('{"id":"7","user":" Ada ","mail":"ada@example.com"}\n{"id":"x"}', function(r)
      r:cast("id", "integer")
      r:rename("user", "name", "mail", "email")
      r:trim("name")
      r:mask("email")
    end)
    assert.equal('{"id":7,"name":"Ada","email":"***"}\n', json)
    assert.equal(1, #failures)
    assert.matches("id", failures[1].reason)
    json, failures = through('{"n":5,"mail":"ada@example.com"}\n{"n":"x"}', function(r)
      r:compute("mail", "mask(mail, 'email')", "many", "n > 3")
    end)
    assert.equal('{"n":5,"mail":"a***@example.com","many":true}\n', json)
    assert.matches("cannot compare 'x' with 3", failures[1].reason)
    -- A field with the same name as a method hides the method.
    assert.equal('{"mask":"a","is":"a"}\n', (through('{"mask":"a"}', function(r) r.is = r.mask end)))
  end)

  it("is read and modified correctly after the function has accessed the same fields in many records", function()
    local engine, lines, expect = record.engine(), {}, {}
    for i = 1, 500 do
      lines[i] = ('{"id":%d,"a":"x%d","b":%d.10,"c":true,"d":null,"e":[1],"gone":1}\n'):format(i, i, i)
      local now = '{"id":%d,"a":"%s","b":%s,"c":%s,"d":%s,"e":[1,2],"seen":6,"back":"%s"}\n'
      now = now:format(i, (i % 2 == 0 and "X" or "x") .. i, i % 3 == 0 and "0.5" or i .. ".10",
        i % 5 == 0 and "null" or "true", i % 11 == 0 and '"d"' or "null", "x" .. i)
      expect[i] = i % 7 == 0 and "" or now:gsub('"c":null,', "")
    end
    local batches = 0
    local steps = assert(engine:steps { function(r)
      local id, a, b, c, gone = r.id, r.a, r.b, r.c, r.gone
      if id == 1 then batches = batches + 1 end
      if id % 7 == 0 then return false end
      if id % 2 == 0 then r.a = a:upper() end
      if id % 3 == 0 then r.b = 0.5 else r.b = b end
      if id % 5 == 0 then r.c = nil end
      if id % 11 == 0 then r.d = r.d or "d" end
      r.gone = nil
      assert(gone == 1 and r.gone == nil and (r.c or id % 5 == 0) and c)
      table.insert(r.e, 2)
      r.seen = 6
      if batches > 2 then -- iteration must also see the fields that the function has changed
        for name, value in pairs(r) do assert(name ~= "a" or value == (id % 2 == 0 and a:upper() or a)) end
      end
      r.back = a
    end })
    for _ = 1, 5 do
      local batch = read(engine, table.concat(lines))
      steps:run(batch)
      assert.same({}, batch:failures())
      assert.equal(table.concat(expect), batch:json())
    end
  end)

  it("returns the correct string values when other records have nearly identical strings", function()
    local lines, expect = {}, {}
    for i = 0, 2999 do -- Some strings repeat, and others differ only in the middle or at one end.
      local size, place = i % 30, i // 90 % 3
      local text = ("a"):rep(size * place // 2) .. i % 3 .. ("a"):rep(size - size * place // 2)
      if i % 31 == 0 then text = "" end
      lines[i + 1] = ('{"a":"%s"}\n'):format(text)
      expect[i + 1] = ('{"a":"%s","b":"%s.%d"}\n'):format(text, text, #text)
    end
    assert.equal(table.concat(expect), (through(table.concat(lines), function(r) r.b = r.a .. "." .. #r.a end)))
  end)

  it("accepts only field values that JSON can represent", function()
    local json, failures = through('{"i":1}\n{"i":2}\n{"i":3}\n{"i":4}', function(r)
      local values = { "\"\\\n\0ä", 0 / 0, print }
      r[r.i == 4 and {} or "v"] = values[r.i] or 1
    end)
    assert.equal('{"i":1,"v":"\\"\\\\\\n\\u0000ä"}\n', json)
    assert.matches("nan is not a valid field value", failures[1].reason)
    assert.matches("a function is not a valid field value", failures[2].reason)
    assert.matches("a field name must be a string, not a table", failures[3].reason)
  end)
end)
