-- Checks that the Parquet files of one destination agree on each column's type, because a query over all files would
-- otherwise be wrong.

-- This also makes the modules of connectors available to require().
local connector <const> = require "spec.support.connector"

local clients <const> = require "connectors.s3.client"
local helper <const> = require "spec.support.helper"
local json <const> = require "mycorrizal.json"
local once <const> = require "spec.support.workflow_once"
local parquet <const> = require "spec.support.parquet"
local parquet_output <const> = require "connectors.file.parquet_output"
local parquet_spool <const> = require "mycorrizal.connector.parquet_spool"
local record <const> = require "mycorrizal.record"
local s3 <const> = require "spec.support.s3"
local uv <const> = require "luv"

describe("the Parquet files of one destination", function()
  if parquet.why_not() then return pending(parquet.why_not()) end
  local folder, input_count
  before_each(function() folder, input_count = helper.new_folder(), 0 end)
  after_each(function() helper.remove(folder) end)

  local function input(text)
    input_count = input_count + 1
    assert(uv.fs_utime(helper.write(("%s/%d.in"):format(folder, input_count), text), 1e9, 1e9 + input_count))
  end

  local function steps(options, path)
    return ('{ "file", path = "*.in" }, { "file", path = %q, template = true, %s }'):format(path or "{k}.parquet",
      options or "")
  end

  -- Returns the types and the values of a column, such as "int64 1,2; int64 3" for two files.
  local function column(name, pattern)
    return parquet.python(folder, ([[
      name, tables = %q, [pq.read_table(path) for path in sorted(glob.glob(%q))]
      print("; ".join(f"{t[name].type} " + ",".join(map(str, t[name].to_pylist())) if name in t.column_names else "-"
        for t in tables), end="")]]):format(name, pattern or "*.parquet"))
  end

  it("use a column type that fits the values of all files that are still being written", function()
    input '{"k":"a","x":1,"y":null}\n{"k":"b","x":0.5,"y":2}\n'
    once.succeed(folder, steps())
    assert.equal("double 1.0; double 0.5", column "x")
    assert.equal("int64 None; int64 2", column "y")
  end)

  it("retain a column's type after a restart, even if later values would fit a narrower type", function()
    input '{"k":"a","x":0.5}\n'
    once.succeed(folder, steps())
    input '{"k":"b","x":1}\n{"k":"c","new":true}\n'
    once.succeed(folder, steps())
    assert.equal("double 0.5; double 1.0; double None", column "x")
    assert.equal("-; bool None; bool True", column "new")
  end)

  for first, types in pairs { ["1"] = "INT64 .* DOUBLE", null = "STRING .* DOUBLE" } do
    it(("make the workflow fail if a column that held only %s receives 0.5, "
      .. "until the user changes its type"):format(first), function()
      input(('{"k":"a","x":%s}\n'):format(first))
      once.succeed(folder, steps())
      input '{"k":"b","x":0.5}\n'
      local ran <const> = once.run(folder, steps())
      assert.not_equal(0, ran.status)
      assert.matches("column 'x' has the type " .. types, ran.err)
      assert.is_nil(uv.fs_stat(folder .. "/b.parquet"))
      once.succeed(folder, first == "1" and steps 'schema_changes = "widen"'
        or steps(nil, "b-{k}.parquet") .. ', schema = { x = "number" }')
      assert.equal("double 0.5", column("x", "b*.parquet"))
    end)
  end

  it("accept a new column or struct field unless schema_changes is 'stop'", function()
    input '{"k":"a","x":{"a":1}}\n'
    once.succeed(folder, steps())
    input '{"k":"b","x":{"b":1}}\n'
    assert.matches("'x' have a key that earlier", once.run(folder, steps 'schema_changes = "stop"').err)
    once.succeed(folder, steps())
    input '{"k":"c","y":1}\n'
    assert.matches("have no column 'y'", once.run(folder, steps 'schema_changes = "stop"').err)
    assert.matches("have no column 'y', so read the files with union_by_name", once.run(folder, steps()).err)
  end)

  it("store a CSV column that has numbers in one file and text in another as strings", function()
    input "k,code\na,12\na,13\n"
    input "k,code\nb,X1\nb,X2\n"
    local from_csv <const> = steps():gsub('"%*.in"', '%0, format = "csv"')
    once.succeed(folder, from_csv)
    input "k,code\nc,14\nc,15\n"
    once.succeed(folder, from_csv)
    assert.equal("string 12,13; string X1,X2; string 14,15", column "code")
  end)

  it("have the columns that `schema` declares, even after a Lua step, and reject values that do not fit", function()
    input '{"k":"a","x":"1"}\n{"k":"a","x":1.005}\n{"k":"a","x":"many"}\n'
    local ran <const> = once.run(folder, [[schema = { x = "decimal(5,2)", at = "timestamptz" },
      { "file", path = "*.in" }, function(record) record.k = "b" end, { "file", path = "out.parquet" }]])
    assert.matches('"failed":2', ran.err)
    assert.equal("decimal128(5, 2) 1.00", column "x")
    assert.equal("timestamp[us, tz=UTC] None", column "at")
  end)

  for value, stored in pairs { ["04:00:00+01:00"] = "03:00:00", ["05:00:00"] = "05:00:00" } do
    it(("accept the time %s in a column that is declared as a timestamp and has "
      .. "held only NULLs"):format(value), function()
      local workflow <const> = steps() .. ', schema = { at = "timestamp", ["o.at"] = "timestamp" }'
      input '{"k":"a","at":null,"o":{"at":null}}\n'
      once.succeed(folder, workflow)
      input(('{"k":"b","at":"2024-01-02T%s","o":{"at":"2024-01-02T%s"}}\n'):format(value, value))
      once.succeed(folder, workflow)
      assert.equal(("timestamp[us, tz=UTC] None; timestamp[us, tz=UTC] 2024-01-02 %s+00:00"):format(stored),
        column "at")
      assert.matches("^(struct<at: timestamp%[us, tz=UTC%]>) .*; %1 .*2024, 1, 2, " .. stored:sub(2, 2), column "o")
    end)
  end

  it("use the declared type of a nested field, which also resolves a conflict of types", function()
    local schema <const> = ', schema = { ["o.p"] = "number" }'
    input '{"k":"a","o":{"p":1,"q":true}}\n'
    once.succeed(folder, steps(nil, "new-{k}.parquet") .. schema)
    input '{"k":"b","o":{"p":1.5,"r":2}}\n'
    once.succeed(folder, steps(nil, "new-{k}.parquet") .. schema)
    assert.equal("struct<p: double, q: bool> {'p': 1.0, 'q': True}; "
      .. "struct<p: double, q: bool, r: int64> {'p': 1.5, 'q': None, 'r': 2}", column "o")
    input '{"k":"c","o":{"r":2.5}}\n'
    assert.matches("other types inside", once.run(folder, steps(nil, "new-{k}.parquet") .. schema).err)
    once.succeed(folder, steps(nil, "other-{k}.parquet") .. schema:gsub(" }", ', ["o.r"] = "decimal(5,2)" }'))
    assert.matches("struct<p: double, r: decimal128(5, 2), q: bool>", column("o", "other-*"), 1, true)
  end)

  it("retain the source's types for nested fields that transform steps pass on or extract", function()
    parquet.python(folder, [[
      import datetime, decimal, pyarrow
      s = {"b": b"\xff", "d": datetime.date(2024, 1, 2), "n": decimal.Decimal("1.10")}
      pq.write_table(pyarrow.Table.from_pylist([{"s": s, "bytes": [b"\xff"], "l": [s], "o": {"l": [b"\xff"]}}]), "in")
      os.utime("in", (1e9, 1e9))]])
    helper.write(folder .. "/step.py", 'import mycorrizal_exec\nmycorrizal_exec.run(lambda r: r["s"].update(k=1))\n')
    local B <const>, D <const>, N <const> = "b: binary", "d: date32[day]", "n: decimal128(3, 2)"
    local function struct(...) return ("struct<%s> {'b': b'\\xff'"):format(table.concat({ ... }, ", ")) end
    local BYTES <const>, DATE <const> = "binary b'\\xff'", "date32[day] 2024-01-02"
    for i, case in ipairs {
      { 'function(r) r.s.k = 1; r.s.d = "soon"; r.l[1].k = true end',
        s = struct(B, "d: string", N, "k: int64"), l = ("struct<%s, %s, %s, k: bool>"):format(B, D, N) },
      { '{ "set", fields = { ["s.b"] = 1 } }, { "split", field = "bytes" }, { "split", field = "l", into = "e" }, '
        .. '{ "split", field = "o.l" }, { "rename", fields = { e = "f" } }',
        s = struct(B, D, N), bytes = BYTES, f = struct(B, D, N), o = "struct<l: binary>" },
      { '{ "split", field = "l", spread = true }, { "drop", fields = { "s.n" } }, { "hash", fields = { "s.d" } }',
        b = BYTES, d = DATE, n = "decimal128(3, 2) 1.10", s = struct(B, "d: string") },
      { '{ "exec", command = { "python3", "step.py" } }', s = struct(B, D, N, "k: int64") },
      { '{ "rename", fields = { ["s.d"] = "day" } }', day = DATE, s = struct(B, N) },
    } do
      helper.remove(folder .. "/flow.myco")
      once.succeed(folder, ('{ "file", path = "in" }, %s, { "file", path = "%d.parquet" }'):format(case[1], i))
      for name, expected in pairs(case) do
        if name ~= 1 then assert.matches(expected, column(name, i .. ".parquet"), 1, true) end
      end
    end
  end)

  it("have a separate schema for each table if the path contains the table name", function()
    input '{"_table":"a","id":1}\n{"_table":"b","id":"x"}\n'
    once.succeed(folder, steps(nil, "{_table}.parquet"))
    assert.equal("int64 1; string x", column "id")
  end)

  it("have a separate schema for each directory, unless the directories differ only in a date", function()
    local to_lake <const> = steps(nil, "{k}/{at:%Y/%m}/part.parquet")
    local function event(k, month, x)
      return ('{"k":"%s","at":"2026-0%d-01T00:00:00Z",%s}\n'):format(k, month, x)
    end
    input(event("a", 1, '"x":0.5,"own":1') .. event("b", 1, '"x":"text"'))
    once.succeed(folder, to_lake)
    input(event("a", 2, '"x":1'))
    once.succeed(folder, to_lake)
    -- Without its stored state, the workflow must read the types from the files of earlier months.
    helper.remove(folder .. "/flow.myco")
    for i = 1, 2 do helper.remove(("%s/%d.in"):format(folder, i)) end
    input(event("b", 3, '"x":"more"') .. event("a", 3, '"x":2'))
    once.succeed(folder, to_lake)
    assert.equal("double 0.5; double 1.0; double 2.0; string text; string more", column("x", "*/*/*/*.parquet"))
    assert.equal("-; -", column("own", "b/*/*/*.parquet"))
  end)

  it("have a separate schema per directory if the directory is named by a date in a string field, "
    .. "with a warning if types differ", function()
    local logs <const> = {}
    for day, fields in ipairs { '"x":1,"own":1', '"x":2', '"x":0.5', '"x":"a"' } do
      input(('{"day":"2026-01-0%d",%s}\n'):format(day, fields))
      logs[day] = select(2, once.succeed(folder, steps(nil, "{day}/part.parquet")))
    end
    assert.equal("int64 1; int64 2; double 0.5; string a", column("x", "*/*.parquet"))
    assert.equal("int64 1; -; -; -", column("own", "*/*.parquet"))
    assert.not_matches("union_by_name", logs[2])
    assert.matches("'x' has different types for 2026%-01%-01 and 2026%-01%-03.*union_by_name", logs[3])
  end)

  for _, path in ipairs { "{k}.parquet", "{at:%Y}/part.parquet", "{same}/part.parquet" } do
    it("widen a column's type only with schema_changes = 'widen', in the path " .. path, function()
      input '{"k":"a","at":"2025-01-01T00:00:00Z","same":"s","x":1}\n'
      once.succeed(folder, steps(nil, path))
      input '{"k":"b","at":"2026-01-01T00:00:00Z","same":"s","x":0.5}\n'
      assert.matches("'x' has the type INT64 .* set schema_changes", once.run(folder, steps(nil, path)).err)
      local _, log <const> = once.succeed(folder, steps('schema_changes = "widen"', path))
      assert.matches("'x' has the type INT64 .* union_by_name", log)
      assert.matches("double 0.5", column("x", path:find "/" and "*/*.parquet" or nil), 1, true)
    end)
  end

  it("have their schemas cached for a limited number of directories, "
    .. "and the other schemas are read from disk", function()
    local series <const> = parquet_spool.series({ path = "{k}/x.parquet", template = true, schema_changes = "add" }, {})
    local batch <const>, encoders <const> = record.engine():rows { { x = 1 } }, {}
    for i = 1, 300 do
      encoders[i] = series:encoder(series:group_name(batch, "/" .. i))
      assert(encoders[i]:encode(batch, nil, true))
      if i > 1 then encoders[i]:finish() end
    end
    local columns <const> = series:state().columns
    assert.same({ "/1" }, { next(columns), (next(columns, "/1")) })
    local searches = 0
    assert(series:adopt_group_types("/2", function() searches = searches + 1 end))
    assert.equal(1, searches)
  end)

  it("use a column type that also fits the values that an unfinished file received before a crash", function()
    assert(uv.fs_mkdir(folder .. "/own", 493))
    local context <const> = { folder = folder .. "/own", base = folder }
    for _, value in ipairs { 0.5, 1 } do
      local output <const> = assert(connector.destination("file", { path = "out.parquet" }, context))
      assert(output:write { { x = value } })
      context.place = json.decode(json.encode(assert(output.side.flush(output.handle, value == 1))))
      assert(output.side.stored(output.handle, context.place))
      output:close()
    end
    assert.equal("double 0.5,1.0", column "x")
  end)

  it("are also created from an unfinished temporary (spool) file that an earlier release wrote", function()
    local declaration <const> = (">BBBBs4I4"):rep(2):pack(25, 0, 0, 0, "", 1, 3, 0, 0, 0, "x", 0)
    local path <const> = helper.write(folder .. "/old.parquet", ("<c1s4"):rep(3):pack(
      "H", "mycorrizal parquet spool 1", "D", declaration, "R", ("<s4Bs4"):rep(2):pack("x", 4, "7", "y", 6, "text")))
    assert(parquet_output.convert_spool(path, path, error))
    assert.equal("int16 7", column "x")
    assert.equal("string text", column "y")
  end)

  it("adopt the types of existing files, but not their extra columns, if the workflow's state is lost", function()
    local function to(path) return ('{ "file", path = "*.in" }, { "file", path = %q }'):format(path) end
    input '{"x":0.5,"n":1,"gone":true}\n'
    once.succeed(folder, to "out.parquet")
    helper.remove(folder .. "/flow.myco")
    helper.remove(folder .. "/1.in")
    input '{"x":1,"n":2}\n'
    once.succeed(folder, to "out.parquet")
    assert.equal("double 1.0; double 0.5", column "x")
    assert.equal("-; bool True", column "gone")
    input '{"x":1,"n":2.5}\n'
    assert.matches("column 'n' has the type INT64", once.run(folder, to "./out.parquet").err)
  end)

  it("are still written, with a warning, if an existing file in the directory is not valid Parquet", function()
    helper.write(folder .. "/a.parquet", "not Parquet at all")
    input '{"k":"a","x":1}\n'
    assert.matches("cannot check whether existing", select(2, once.succeed(folder, steps())))
  end)

  it("are not wrongly reported as missing after a restart without new records", function()
    assert(uv.fs_mkdir(folder .. "/own", 493))
    local context <const> = { folder = folder .. "/own", base = folder, log = function(_, text) error(text) end }
    for run = 1, 3 do
      local output <const> = assert(connector.destination("file", { path = "out.parquet" }, context))
      if run == 1 then assert(output:write { { x = 1 } }) end
      context.place = json.decode(json.encode(assert(output.side.flush(output.handle, true))))
      assert(output.side.stored(output.handle, context.place))
      output:close()
    end
  end)

  it("have consistent column types in S3 too, even after the workflow's state is lost", function()
    if s3.why_not() then return pending(s3.why_not()) end
    local server <const> = s3.start()
    finally(function() server:stop() end)
    local url <const> = ("s3://spec/?endpoint=http://%s&path_style=yes"):format(server.upstream)
    local to_s3 <const> =
      ([[{ "file", name = "odd", path = "[13].in" }, { "file", name = "even", path = "2.in", after = {} },
      { "s3", url = %q, path = "{k}-{part}.parquet", template = true, after = { "odd", "even" } }]]):format(url)
    input '{"k":"a","x":1}\n{"k":"b","x":0.5}\n'
    helper.write(folder .. "/2.in", "")
    once.succeed(folder, to_s3)
    input '{"k":"c","x":2}\n'
    once.succeed(folder, to_s3)
    input '{"k":"d","x":"many"}\n'
    assert.matches("column 'x' has the type DOUBLE", once.run(folder, to_s3).err)
    local client <close> = assert(clients.open({ bucket = "spec", url = url }, {}, function() end))
    parquet.download(client, "", folder .. "/objects")
    assert.equal("double 1.0; double 0.5; double 2.0", column("x", "objects/*"))
    helper.remove(folder .. "/flow.myco")
    helper.remove(folder .. "/1.in")
    assert.matches("column 'x' has the type DOUBLE", once.run(folder, to_s3).err)
    local by_table <const> = ([[{ "file", path = "[45].in" },
      { "s3", url = %q, path = "t/{_table}/{date}/{part}.parquet", template = true }]]):format(url)
    input '{"_table":"a","id":"x"}\n{"_table":"b","id":1}\n'
    helper.remove(folder .. "/flow.myco")
    once.succeed(folder, by_table)
    helper.remove(folder .. "/flow.myco")
    helper.write(folder .. "/4.in", '{"_table":"b","id":0.5}\n')
    assert.matches("column 'id' has the type INT64", once.run(folder, by_table).err)
    local by_field <const> = by_table:gsub("t/{_table}", "f/{k}")
    helper.write(folder .. "/4.in", '{"k":"a","id":"x"}\n')
    for _, line in ipairs { "", '{"k":"b","id":1}\n' } do
      helper.remove(folder .. "/flow.myco")
      helper.write(folder .. "/5.in", line)
      once.succeed(folder, by_field)
    end
    parquet.download(client, "f/b/", folder .. "/b")
    assert.equal("int64 1", column("id", "b/*"))
  end)
end)
