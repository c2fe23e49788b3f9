-- Checks that no value or type changes when a Parquet file is read or written, and that a corrupt file is reported.
-- pyarrow writes the inputs and checks the outputs.

local connector <const> = require "spec.support.connector"
local dry_run <const> = require "spec.support.dry_run"
local helper <const> = require "spec.support.helper"
local json <const> = require "mycorrizal.json"
local once <const> = require "spec.support.workflow_once"
local parquet <const> = require "spec.support.parquet"
local postgres <const> = require "spec.support.postgres"
local uv <const> = require "luv"

local TO_STDOUT <const> = '{ "file", path = "*.parquet" }, { "stdout" }'
local FROM_JSON <const> = '{ "file", path = "in.jsonl" }, { "file", path = "out.parquet" }'

describe("the file connector with the Parquet format", function()
  if parquet.why_not() then return pending(parquet.why_not()) end
  local folder
  before_each(function() folder = helper.new_folder() end)
  after_each(function() helper.remove(folder) end)

  local function python(code) return parquet.python(folder, code) end
  local function input(name, text) assert(uv.fs_utime(helper.write(folder .. "/" .. name, text), 1e9, 1e9)) end
  local function count_lines(text) return select(2, text:gsub("\n", "")) end

  describe("as a source", function()
    it("reads every type exactly", function()
      python 'write(every_type(), "in.parquet")'
      assert.equal(table.concat {
        '{"yes":true,"i8":1,"i64":9223372036854775807,"u32":1,"u64":18446744073709551615,"f32":0.1,',
        '"f64":0.30000000000000004,"price":1.10,"wide":9999999999999999999999999999.9999999999,',
        '"text":"Zoë \\"🍄\\"\\n\\u0000","raw":"AP8=","day":"2024-02-29","clock":"23:59:59.999999",',
        '"clock_ns":"00:00:00.000000001","local":"2026-02-28T18:30:00.123456",',
        '"instant":"2026-02-28T18:30:00.123456Z","nanos":"2023-11-14T22:13:20.123456789Z",',
        '"id":"f81d4fae-7dec-11d0-a765-00a0c91e6bf6","list":[1,null],"point":{"x":1,"at":"2020-01-02","raw":"YQ=="},',
        '"map":{"7":["a"]}}',
      }, once.succeed(folder, TO_STDOUT):match "^[^\n]*")
    end)

    it("reads types that the destination never writes, NaN, and dates far in the past or future", function()
      python [[
        write(pa.table({name: pa.array([value], kind) for name, (kind, value) in {
          "ms": (pa.timestamp("ms", "Europe/Paris"), 1001), "t32": (pa.time32("ms"), 1001), "none": (pa.null(), None),
          "fixed": (pa.binary(2), b"ab"), "span": (pa.duration("ns"), 5), "nan": (pa.float64(), float("nan")),
          "bc": (pa.date32(), -735160), "far": (pa.timestamp("us"), 2**62), "times": (pa.list_(pa.time64("ns")), [7]),
          "code": (pa.dictionary(pa.int8(), pa.string()), "x"), "CODE": (pa.json_(), '{"a":\n1}'),
        }.items()}), "in.parquet")]]
      local wanted <const> = '{"ms":"1970-01-01T00:00:01.001Z","t32":"00:00:01.001","none":null,"fixed":"YWI=",'
        .. '"span":5,"nan":"NaN","bc":"0044-03-15 BC","far":"148108-07-06T14:00:27.387904",'
        .. '"times":["00:00:00.000000007"],"code":"x","CODE":{"a": 1}}\n'
      assert.equal(wanted, (once.succeed(folder, TO_STDOUT)))
      once.succeed(folder, '{ "file", path = "in.parquet" }, { "file", path = "out", format = "parquet" }')
      assert.equal(wanted:gsub("CODE", "CODE_2"), (once.succeed(folder, '{ "file", path = "out" }, { "stdout" }')))
    end)

    it("reads the INT96 timestamps that Spark writes", function()
      python 'write(pa.table({"at": pa.array([1001], pa.timestamp("ms"))}), "in.parquet", flavor="spark")'
      assert.equal('{"at":"1970-01-01T00:00:01.001"}\n', (once.succeed(folder, TO_STDOUT)))
    end)

    it("reads every codec and many row groups, even if the file name has special characters", function()
      python [[
        for i, codec in enumerate(["none", "snappy", "gzip", "zstd", "brotli", "lz4"]):
          write(numbered(5000, 1 + 5000 * i), f"{codec} '[*]\";.data", compression=codec, row_group_size=700,
            data_page_version=["1.0", "2.0"][i % 2], use_dictionary=i < 3)
        write(numbered(0), "empty.data")]]
      local out <const> = once.succeed(folder, '{ "file", path = "*.data" }, { "stdout" }')
      local seen <const> = {}
      for id, cents in out:gmatch '{"id":(%d+),"cents":(%d+)}' do
        seen[tonumber(id)] = tonumber(cents) == id * 7919 % 100003 or nil
      end
      assert.equal(30000, count_lines(out))
      for id = 1, 30000 do assert(seen[id], id) end
      assert.equal("", (once.succeed(folder, '{ "file", path = "*.data" }, { "stdout" }')))
    end)

    it("reports corrupt and unsupported files, and reads the valid files", function()
      python [[
        write(numbered(3), "good.parquet")
        write(pa.table({"n": pa.array([Decimal(1)], pa.decimal256(60, 0))}), "wide.parquet")
        write(numbered(3000, 10), "whole", row_group_size=1000)
        data = open("whole", "rb").read()
        page = pq.ParquetFile("whole").metadata.row_group(2).column(0).dictionary_page_offset
        for name, content in {"cut": data[:-100], "footer": data[:-8] + b"\xff\xff\xff\x7fPAR1",
            "text": b"a,b\n1,2\n" * 9, "page": data[:page] + b"\xff" * 40 + data[page + 40:]}.items():
          open(name + ".parquet", "wb").write(content)
          os.utime(name + ".parquet", (1e9, 1e9))]]
      local driver <const> = require "spec.support.source_driver"
      local reader <const> = driver.new(require("connectors.file").source,
        { path = { folder .. "/*.parquet" }, format = "parquet", record_max = 1 << 20 }, folder)
        :open { once = true }:to_end():close()
      local reasons <const>, good <const> = {}, {}
      for _, failure in ipairs(reader.failures) do reasons[failure.reason:match "(%w+)%.parquet"] = failure.reason end
      for _, row in ipairs(reader.rows) do good[#good + 1] = tonumber(row.id) < 10 or nil end
      assert.equal(5, #reader.failures)
      assert.equal(3, #good)
      for name, reason in pairs {
        cut = "no Parquet footer", text = "no Parquet footer", footer = "invalid footer size", page = "is corrupt",
        wide = "more than 38 digits",
      } do
        assert.matches(reason, reasons[name])
      end
    end)

    it("reports zero-filled and concatenated files", function()
      python [[
        write(numbered(9000), "a")
        write(numbered(9000, 5), "b", write_page_index=True, row_group_size=4000)
        a, b = open("a", "rb").read(), open("b", "rb").read()
        for name, content in {"zero.parquet": bytes(5000), "zero.gz": bytes(5000), "twice.parquet": a + a,
            "both.parquet": a + b}.items():
          open(name, "wb").write(content)
          os.utime(name, (1e9, 1e9))]]
      local ran <const> = once.run(folder, '{ "file", path = { "*.parquet", "*.gz" } }, { "stdout" }')
      assert.equal("", ran.out)
      assert.matches('"failed":4', ran.err)
      assert.matches("several concatenated Parquet files", ran.err)
    end)
  end)

  describe("as a destination", function()
    it("distinguishes JSON null from SQL NULL, also in lists and structs, and after a step", function()
      python [[
        texts = pa.array(["null", None, '"1"', "1", '"null"', '{"a": null}'], pa.json_())
        write(pa.table({"doc": texts, "list": pa.ListArray.from_arrays([0, 6, 6, 6, 6, 6, 6], texts),
          "struct": pa.StructArray.from_arrays([texts], ["doc"]),
          "objects": pa.array(["null", None] + ['{"a":1}'] * 4, pa.json_())}), "in.parquet")]]
      once.succeed(folder, [[{ "file", name = "in", path = "in.parquet" }, { "file", name = "a", path = "a.parquet" },
        { "keep", fields = { "doc", "objects" }, after = { "in" } }, { "file", name = "b", path = "b.parquet" }]])
      python [[
        expect(pq.read_table("in.parquet"), "a.parquet")
        expect(pq.read_table("in.parquet", columns=["doc", "objects"]), "b.parquet")]]
    end)

    it("stores numbers with 39 digits as JSON, because a decimal column holds only 38", function()
      local whole <const>, fraction <const> = ("1"):rep(39), ("1"):rep(37) .. ".25"
      input("in.jsonl", ('{"a":%s,"b":%s,"c":%s}\n'):format(whole, fraction, ("9"):rep(38)))
      once.succeed(folder, FROM_JSON)
      python [[
        expect(pa.table({"a": pa.array(["1" * 39], pa.json_()), "b": pa.array(["1" * 37 + ".25"], pa.json_()),
          "c": pa.array([Decimal("9" * 38)], pa.decimal128(38, 0))}), "out.parquet")]]
    end)

    it("removes a temporary .part file that was created just before a crash", function()
      assert(uv.fs_mkdir(folder .. "/own", 493))
      local context <const> = { folder = folder .. "/own", base = folder }
      local output <const> = assert(connector.destination("file", { path = "out.parquet" }, context))
      local file <const> = require "mycorrizal.io.file"
      local sync_directory <const> = file.sync_directory
      finally(function() file.sync_directory = sync_directory end)
      file.sync_directory = function() return nil, "interrupted", "EIO" end
      assert.is_nil((output:write { { a = 1 } }))
      file.sync_directory = sync_directory
      output:close()
      local function count_hidden() return #helper.run_program({ "find", folder, "-name", "*.part" }).out end
      assert.not_equal(0, count_hidden())
      assert(connector.destination("file", { path = "out.parquet" }, context)):close()
      assert.equal(0, count_hidden())
    end)

    it("preserves the types of a Parquet source, also through a path template", function()
      python 'write(every_type().append_column("k", pa.array(["a"] * 3)), "in.parquet")'
      local _, log <const> = once.succeed(folder, [[{ "file", name = "in", path = "in.parquet" },
        { "file", name = "one", path = "out.bin", format = "parquet" },
        { "file", name = "many", path = "to-{k}.parquet", template = true, after = { "in" } }]])
      assert.not_matches("warn", log)
      python [[
        for name in "out.bin", "to-a.parquet": expect(pq.read_table("in.parquet"), name)
        assert not glob.glob(".*.part*")]]
    end)

    it("infers column types that fit all records, even if the last record adds fields or changes types", function()
      input("in.jsonl", ('{"n":1,"big":1,"mixed":1,"deep":{"a":[1]},"exact":0.5}\n'):rep(20000) .. table.concat {
        '{"n":2.5,"big":18446744073709551615,"mixed":"1","deep":{"b":true},"exact":0.12345678901234567890123,',
        '"late":-9223372036854775808,"huge":1e999,"a\\"\'); --":"x","N":1}\n',
      })
      local _, log <const> = once.succeed(folder, FROM_JSON)
      assert.matches("'mixed' have no common Parquet type", log)
      assert.matches("'N' is stored in the column 'N_2'", log)
      python [[
        def column(kind, first, last): return pa.array([first] * 20000 + [last], kind)
        deep = pa.struct([("a", pa.list_(pa.int64())), ("b", pa.bool_())])
        expect(pa.table({
          "n": column(pa.float64(), 1, 2.5), "big": column(pa.uint64(), 1, 2**64 - 1),
          "mixed": column(pa.json_(), "1", '"1"'), "deep": column(deep, {"a": [1]}, {"b": True}),
          "exact": column(pa.decimal128(38, 23), Decimal("0.5"), Decimal("0.12345678901234567890123")),
          "late": column(pa.int64(), None, -2**63), "huge": column(pa.json_(), None, "1e999"),
          "a\"'); --": column(pa.string(), None, "x"), "N_2": column(pa.int64(), None, 1),
        }), "out.parquet")]]
    end)

    it("limits a file to 2,000 columns, and stores further fields as JSON in the column _other", function()
      local lines <const> = {}
      for i = 1, 2100 do lines[i] = ('{"c%d":"v%d"}\n'):format(i, i) end
      input("in.jsonl", table.concat(lines))
      assert.matches("more than 2000 different fields", (select(2, once.succeed(folder, FROM_JSON))))
      python [[
        found = pq.read_table("out.parquet")
        assert found.shape == (2100, 2001) and found["c2000"][1999].as_py() == "v2000"
        assert found["_other"][2099].as_py() == '{"c2100":"v2100"}']]
    end)

    it("creates nothing in a dry run", function()
      dry_run.expect(0, "", '{ "file", path = "out.parquet" }', folder)
      python 'assert not glob.glob("*.parquet") + glob.glob(".*.part")'
    end)

    it("writes only the fields in `columns`, in that order, and never overwrites a file", function()
      local steps <const> = FROM_JSON:gsub('"out.parquet"', '%0, columns = { "b", "none", "a" }')
      for id = 1, 2 do
        input("in.jsonl", ('{"a":%d,"b":"x","c":3}\n'):format(id))
        once.succeed(folder, steps)
      end
      python [[
        for a, name in enumerate(["out.parquet"] + glob.glob("out-*.parquet"), 1):
          expect(pa.table({"b": ["x"], "none": pa.array([None], pa.string()), "a": [a]}), name)
        assert a == 2]]
    end)

    it("uses the column types of a database table", function()
      if postgres.why_not() then return pending(postgres.why_not()) end
      local server <const> = postgres.start_logical()
      finally(function() server:stop() end)
      server:ask [[create table t (id int2 primary key, price numeric(9,2), free numeric, odd numeric(5,0), r float4,
          raw bytea, day date, clock time, local timestamp, instant timestamptz, u uuid, days date[], doc jsonb,
          unset int8, _op text, raws bytea[]);
        insert into t values (1, 1.1, 0.125, 'NaN', 0.1, '\x00ff', '2024-02-29', '23:59:59.999999',
          '2026-02-28 18:30:00.123456', '2026-02-28 19:30:00.123456+01', 'f81d4fae-7dec-11d0-a765-00a0c91e6bf6',
          '{2020-01-02,NULL}', '[1]', null, 'own', array['\x00ff'::bytea, ''])]]
      local _, log <const> = once.succeed(folder,
        ('{ "postgres-changes", url = %q, tables = { "t" } }, { "file", path = "out.parquet" }'):format(server.url))
      assert.matches("'odd' do not fit the Parquet type of their source column", log)
      python [[
        found = pq.read_table("out.parquet")
        for name, (kind, value) in {
          "id": (pa.int16(), 1), "price": (pa.decimal128(9, 2), Decimal("1.10")), "odd": (pa.string(), "NaN"),
          "free": (pa.decimal128(38, 18), Decimal("0.125")), "r": (pa.float32(), 0.1), "raw": (pa.binary(), b"\0\xff"),
          "day": (pa.date32(), date(2024, 2, 29)), "clock": (pa.time64("us"), time(23, 59, 59, 999999)),
          "local": (pa.timestamp("us"), MOMENT), "instant": (pa.timestamp("us", "UTC"), INSTANT),
          "u": (pa.uuid(), ID.bytes), "days": (pa.list_(pa.date32()), [date(2020, 1, 2), None]),
          "doc": (pa.json_(), "[1]"), "unset": (pa.int64(), None), "_op_": (pa.string(), "own"),
          "_op": (pa.string(), "copy"), "raws": (pa.list_(pa.binary()), [b"\0\xff", b""]),
          "_time": (pa.timestamp("us", "UTC"), None), "_unchanged": (pa.list_(pa.string()), None),
        }.items():
          assert found[name].combine_chunks().equals(pa.array([value], kind)), (name, found[name].type, found[name])]]
    end)

    it("refuses to resume an unfinished Parquet file if the format was changed to CSV", function()
      assert(uv.fs_mkdir(folder .. "/own", 493))
      local context <const> = { folder = folder .. "/own", base = folder }
      local output <const> = assert(connector.destination("file", { path = "out.parquet" }, context))
      assert(output:write { { a = 1 } })
      context.place = json.decode(json.encode(assert(output.side.flush(output.handle))))
      output:close()
      local _, message <const> = connector.destination("file", { path = "out.parquet", format = "csv" }, context)
      assert.matches("cannot continue .* in another format", message)
    end)
  end)

  it("explains how to install a missing libduckdb, and reads all rows once it is installed", function()
    python 'write(numbered(3), "in.parquet")'
    input("in.jsonl", '{"a":1}\n')
    uv.os_setenv("MYCORRIZAL_DUCKDB", folder .. "/missing.so")
    finally(function() uv.os_unsetenv "MYCORRIZAL_DUCKDB" end)
    for _, steps in ipairs { FROM_JSON, (TO_STDOUT:gsub('parquet"', '%0, format = "parquet"')), TO_STDOUT } do
      helper.remove(folder .. "/flow.myco")
      local ran <const> = once.run(folder, steps)
      assert.not_equal(0, ran.status)
      assert.matches("Parquet needs the library libduckdb .*micromamba create", ran.err)
    end
    dry_run.expect(1, "Parquet needs the library", '{ "file", path = "out.parquet" }')
    uv.os_unsetenv "MYCORRIZAL_DUCKDB"
    assert.equal(3, count_lines((once.succeed(folder, TO_STDOUT))))
  end)
end)
