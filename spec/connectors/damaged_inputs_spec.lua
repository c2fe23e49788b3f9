-- Checks that a truncated, corrupt or unreadable input is not mistaken for a complete or an empty input, and that a
-- file is not reported as failed while it is still being copied.

package.path = "./modules/?.lua;./modules/?/init.lua;" .. package.path

local file <const> = require "mycorrizal.io.file"
local file_source <const> = require("connectors.file").source
local helper <const> = require "spec.support.helper"
local parquet <const> = require "spec.support.parquet"
local piped_text <const> = require "mycorrizal.connector.piped_text"
local record <const> = require "mycorrizal.record"
local s3_client <const> = require "connectors.s3.client"
local s3_server <const> = require "spec.support.s3"
local source_driver <const> = require "spec.support.source_driver"
local stdin <const> = require "mycorrizal.io.stdin"
local uv <const> = require "luv"

local ROWS <const> = 300

-- Writes the same rows in each format in which corruption is detectable. The xlsx files have only the required parts.
local WRITE_SAMPLES <const> = [[
  import bz2, gzip, json, lzma, zipfile
  rows = [{"id": i, "text": f"row {i * 7919}"} for i in range(1, 301)]
  csv = ("id,text\n" + "".join(f"{r['id']},{r['text']}\n" for r in rows)).encode()
  trail = json.dumps({"Records": rows}, separators=(",", ":")).encode()
  for name, data in {"csv.gz": gzip.compress(csv, mtime=0), "csv.bz2": bz2.compress(csv), "csv.xz": lzma.compress(csv),
      "csv.zst": pa.compress(csv, "zstd", asbytes=True), "json": trail,
      "json.gz": gzip.compress(trail, mtime=0)}.items():
    open("sample." + name, "wb").write(data)
  pq.write_table(pa.Table.from_pylist(rows), "sample.parquet", row_group_size=100)
  cells = lambda values: "<row>" + "".join(f'<c t="str"><v>{v}</v></c>' for v in values) + "</row>"
  methods = {"xlsx": zipfile.ZIP_DEFLATED, "stored.xlsx": zipfile.ZIP_STORED, "lzma": zipfile.ZIP_LZMA}
  for name, method in methods.items():
    with zipfile.ZipFile("sample." + name, "w", method) as book:
      book.writestr("xl/workbook.xml", '<workbook><sheets><sheet name="a" id="s"/></sheets></workbook>')
      book.writestr("xl/_rels/workbook.xml.rels", '<r><Relationship Id="s" Target="sheet.xml"/></r>')
      book.writestr("xl/sheet.xml", "<worksheet><sheetData>" + cells(["id", "text"])
        + "".join(cells(r.values()) for r in rows) + "</sheetData></worksheet>")]]
local FORMATS <const> = {
  "csv.gz", "csv.bz2", "csv.xz", "csv.zst", "json", "json.gz", "parquet", "xlsx", "stored.xlsx",
}
local HAS_NO_CHECKSUM <const> = { json = true, parquet = true, ["csv.zst"] = true }

local function are_rows_intact(rows)
  for i, row in ipairs(rows) do
    if tonumber(row.id) ~= i or row.text ~= "row " .. i * 7919 then return false end
  end
  return #rows == ROWS
end

-- Returns copies of `bytes` that are truncated or have one changed byte, in a table keyed by a description of the
-- change.
local function damaged_copies(bytes, count)
  local copies <const> = {}
  for i = 1, count do
    local at <const> = i == 1 and #bytes - 2 or math.random(10, #bytes - 2)
    copies["cut-" .. at] = bytes:sub(1, at)
    copies["changed-" .. at] = bytes:sub(1, at - 1) .. string.char(bytes:byte(at) ~ 1) .. bytes:sub(at + 1)
  end
  local _, record_end = bytes:find '"row 7919"}'
  copies["cut-after-record"] = record_end and bytes:sub(1, record_end)
  return copies
end

local function assert_intact_or_reported(format, damage, rows, is_reported)
  local is_undetectable <const> = HAS_NO_CHECKSUM[format] and damage:find "^changed" and #rows > 0
  assert(is_reported or are_rows_intact(rows) or is_undetectable, ("%s, %s: %d rows"):format(format, damage, #rows))
end

local function read_stdin(path, format_options)
  local descriptor <const>, rows <const> = assert(file.open(path, "r")), {}
  local reader <const> = assert(piped_text.open(record.engine(), assert(stdin.open(descriptor)),
    { name = "input", format_options = format_options, log = function() end, can_stop = true }))
  local batch, message
  repeat
    batch, message = reader:read()
    for row in batch and batch:rows() or next, {} do rows[#rows + 1] = row end
    message = message or batch and batch:failures()[1] and batch:failures()[1].reason
  until message or not batch
  file.close(descriptor)
  return rows, message
end

describe("a workflow's input file", function()
  if parquet.why_not() then return pending(parquet.why_not()) end
  local folder
  local samples <const> = {}
  setup(function()
    folder = helper.new_folder()
    parquet.python(folder, WRITE_SAMPLES)
    for _, format in ipairs(FORMATS) do samples[format] = helper.read(folder .. "/sample." .. format) end
  end)
  teardown(function() helper.remove(folder) end)
  before_each(function() math.randomseed(1) end)

  local function write(name, bytes, time)
    local path <const> = helper.write(folder .. "/" .. name, bytes)
    assert(uv.fs_utime(path, time or 1e9, time or 1e9))
    return path
  end
  local function new_reader(path, options)
    options = options or {}
    options.path, options.records = { path }, path:find "json" and "Records" or nil
    return source_driver.new(file_source, options, folder)
  end

  for _, format in ipairs(FORMATS) do
    it(("in the format %s is either read correctly or reported as failed if it is "
      .. "truncated or corrupt"):format(format), function()
      local whole <const> = new_reader(write("whole." .. format, samples[format])):once()
      assert.same({}, whole.failures)
      assert.is_true(are_rows_intact(whole.rows))
      for damage, bytes in pairs(damaged_copies(samples[format], 8)) do
        local path <const> = write(damage .. "." .. format, bytes)
        local reader <const> = new_reader(path):once()
        assert_intact_or_reported(format, damage, reader.rows, reader.failures[1])
        assert_intact_or_reported(format, damage, read_stdin(path, { path = "Records" }))
      end
    end)

    it(("in the format %s is not reported as failed while another program is "
      .. "still copying it"):format(format), function()
      local bytes <const> = samples[format]
      for _, mode in ipairs { "follow", "whole" } do
        local path <const> = write(mode .. "." .. format, bytes:sub(1, #bytes // 2), os.time() - 30)
        local reader <const> = new_reader(path, { mode = mode, min_age = 0 }):open():at_hand(10)
        -- Mode "whole" reads a changed file again from its start.
        local repeated <const> = mode == "whole" and #reader.rows or 0
        assert.same({}, reader.failures)
        assert(assert(assert(io.open(path, "ab")):write(bytes:sub(#bytes // 2 + 1))):close())
        reader:until_count(repeated + ROWS):close()
        assert.same({}, reader.failures)
        assert.is_true(are_rows_intact { table.unpack(reader.rows, repeated + 1) }, mode)
      end
    end)

    it(("in the format %s is reported as failed if any read from the disk fails"):format(format), function()
      local path <const>, real_read <const> = write("disk." .. format, samples[format]), file.read
      finally(function() file.read = real_read end)
      for good_reads = 0, 12 do
        local reads_left = good_reads
        function file.read(...)
          reads_left = reads_left - 1
          if reads_left < 0 then return nil, "input/output error", "EIO" end
          return real_read(...)
        end
        local reader <const> = new_reader(path):once()
        if not are_rows_intact(reader.rows) then assert.matches("input/output error", reader.failures[1].reason) end
      end
    end)
  end

  it("causes an error if it is a directory that is passed as standard input", function()
    assert.matches("directory", (select(2, read_stdin(folder, {}))))
  end)

  it("that uses an unsupported Parquet or ZIP feature fails with an error that names the feature", function()
    parquet.python(folder, [[
      table = pa.table({"n": pa.array([1, 2], pa.int32())})
      pq.write_table(table, "split.parquet", use_dictionary=False, use_byte_stream_split=True)
      pq.write_table(table, "raw.parquet", compression="lz4")
      data, codec = open("raw.parquet", "rb").read(), b"\x01n\x15\x0e"
      assert data.count(codec) == 1
      open("lz4.parquet", "wb").write(data.replace(codec, b"\x01n\x15\x0a"))
      open("lzo.parquet", "wb").write(data.replace(codec, b"\x01n\x15\x06"))
      pq.write_table(pa.table({"text": ["x" * (33 << 20)]}), "large.parquet")
      class Wkb(pa.ExtensionType):
        def __init__(self): super().__init__(pa.binary(), "geoarrow.wkb")
        def __arrow_ext_serialize__(self): return b"{}"
        @classmethod
        def __arrow_ext_deserialize__(cls, *_): return cls()
      point = pa.ExtensionArray.from_storage(Wkb(), pa.array([b"\1\1\0\0\0" + bytes(16)]))
      pq.write_table(pa.table({"at": point}), "geo.parquet")]])
    for name, feature in pairs {
      ["split.parquet"] = "BYTE_STREAM_SPLIT", ["lz4.parquet"] = "deprecated codec LZ4.*LZ4_RAW",
      ["lzo.parquet"] = "codec LZO", ["large.parquet"] = "larger than 32 MiB", ["geo.parquet"] = "GEOMETRY",
      ["sample.lzma"] = "compression method LZMA",
    } do
      assert.matches(feature, new_reader(folder .. "/" .. name):once().failures[1].reason)
    end
  end)

  it("in xlsx format fails on an ambiguous number such as the text 1.250, unless `decimal` is set", function()
    parquet.python(folder, [[
      import zipfile
      with zipfile.ZipFile("sample.xlsx") as old, zipfile.ZipFile("text.xlsx", "w") as new:
        for name in old.namelist():
          new.writestr(name, old.read(name).replace(b">1<", b">1.250<").replace(b">2<", b">1.002,5<"))
      os.utime("text.xlsx", (1e9, 1e9))]])
    local reader <const> = new_reader(folder .. "/text.xlsx", { types = { id = "number" } }):once()
    assert.matches("column id, row 2: the text 1.250 is ambiguous", reader.failures[1].reason)
    reader.options.decimal = ","
    assert.same({ 1250, 1002.5, 3 }, { table.unpack(reader:once():field "id", 1, 3) })
  end)

  it("with partly copied JSON is read once the copy finishes, at whichever byte the copy paused", function()
    local text <const> = '{"Records":[{"id":1},{"id":2}],"count":12}'
    for cut = 1, #text - 1 do
      local path <const> = write("paused.json", text:sub(1, cut), os.time())
      local reader <const> = new_reader(path):open({ once = true }):at_hand(10)
      assert(next(reader.handle.partial_lines), cut)
      assert(assert(assert(io.open(path, "ab")):write(text:sub(cut + 1))):close())
      assert.same({ { 1, 2 }, {} }, { reader:close():once():field "id", reader.failures }, cut)
    end
  end)

  local DOCUMENTS <const> = '{"Records":[{"id":1},{"id":2}]}{"Records":[]}\n{"v":1,"Records":[{"id":3}],"w":2}\n'

  it("with several JSON documents fails only the documents that lack a list at the `records` path, "
    .. "and treats null as an empty list", function()
    local text <const> = '{"Records":null}\n{"a":1}\n' .. DOCUMENTS .. '{"Records":"none"}{}{"Records":[{"id":4}]}\n'
    for _, size in ipairs { 20, 4096 } do
      local reader <const> = new_reader(write("mixed.json", text)):open({ once = true, batch_size = size })
      assert.same({ 1, 2, 3, 4 }, reader:to_end():close():field "id")
      assert.equal(3, #reader.failures)
      assert.matches("expected records at the configured path", reader.failures[3].reason)
    end
  end)

  it("with several JSON documents yields the records of every document, regardless of size and line breaks", function()
    local path <const> = write("several.json", DOCUMENTS)
    assert.same({ 1, 2, 3 }, new_reader(path):once():field "id")
    assert.same({ 1, 2, 3 }, new_reader(path, { format = "jsonl" }):once():field "id")
    assert.same({ { id = 1 }, { id = 2 }, { id = 3 } }, (read_stdin(path, { path = "Records" })))
    for _, format in ipairs { "json", "json.gz" } do
      local reader <const> = new_reader(write("twice." .. format, samples[format]:rep(2)), { record_max = 500 })
      reader:open({ once = true, batch_size = 100 }):at_hand(40):close():open({ once = true, batch_size = 100 })
      assert.same({ 2 * ROWS, 0 }, { #reader:to_end():close().rows, #reader.failures })
    end
  end)

  it("on S3 is either read correctly or reported as failed if it is truncated or corrupt", function()
    if s3_server.why_not() then return pending(s3_server.why_not()) end
    local server <const> = s3_server.start()
    local client <const> = assert(s3_client.open({ bucket = "spec", url = server:url "" }, {}, function() end))
    finally(function()
      client:close()
      server:stop()
    end)
    local function read_object(key, bytes)
      assert(client:request { method = "PUT", key = key, body = bytes })
      local reader <const> = source_driver.new(require("connectors.s3").source, {
        url = server:url(key), records = key:find "json" and "Records" or nil, record_max = 4096, every = 1, late = 60,
        partitions = true,
      }, folder):open { once = true, batch_size = 1024 }
      local _, message = pcall(reader.until_count, reader, math.maxinteger)
      reader:close()
      return reader.rows, reader.failures[1] or not message:find "the input ended"
    end
    assert.same({ { id = 1, day = "7" } }, (read_object("day=7/a", '{"id":1}\n')))
    for _, format in ipairs(FORMATS) do
      local rows <const>, is_reported = read_object(format .. "/whole", samples[format])
      assert.same({ true, false }, { are_rows_intact(rows), is_reported }, format)
      for damage, bytes in pairs(damaged_copies(samples[format], 2)) do
        assert_intact_or_reported(format, damage, read_object(("%s/%s/object"):format(format, damage), bytes))
      end
    end
  end)
end)
