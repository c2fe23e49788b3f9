-- Tests that format detection changes no value and drops no line without strong evidence.

local form = require "mycorrizal.connector.format_detection"
local json = require "mycorrizal.json"
local record = require "mycorrizal.record"

local function detect(name, text, options, is_growing)
  local function read(size, offset) return text:sub(offset + 1, offset + size) end
  return form.detect(name, read, options or {}, nil, not is_growing, not is_growing)
end

-- Parses the text in two pieces, and returns the records and the reasons of the failed ones.
local function parse(found, text, cut)
  local engine, rows, reasons = record.engine(), {}, {}
  local batch, parser = engine:batch(), assert(engine:parser(found.format, found.options))
  batch:encoding(found.encoding)
  batch:seek(found.begin, found.lines)
  for i, piece in ipairs { text:sub(found.begin + 1, cut), text:sub(cut + 1) } do
    batch:turn()
    assert(batch:fill(piece))
    assert(parser:parse(batch, i == 2))
    for row in batch:rows() do rows[#rows + 1] = row end
    for _, failure in ipairs(batch:failures()) do reasons[#reasons + 1] = failure.reason end
  end
  return rows, reasons
end

-- Detects the format of `text`, appends `later`, and parses the result. Checks that the rows do not depend on where the
-- input is split.
local function read(name, text, options, later)
  local found = assert(detect(name, text, options))
  text = text .. (later or "")
  local rows, reasons = parse(found, text, #text)
  for cut = found.begin, #text - 1 do assert.same(rows, (parse(found, text, cut))) end
  return rows, reasons
end

local function column(values, options)
  local out = {}
  for i, row in ipairs((read("a.csv", "id;v\nx;" .. table.concat(values, "\nx;") .. "\n", options))) do
    out[i] = row.v
  end
  return out
end

local function refusal(...) return (select(2, detect(...))) end

describe("format detection", function()
  it("does not convert values that only resemble numbers or dates, such as IP addresses", function()
    for _, values in ipairs {
      { "192.168.100.200", "192.168.100.201" }, { "612.345.678", "699.111.222" }, { "1.100.200", "2.101.300" },
      { "100,200,300", "101,201,301" }, { "20-10-12", "30-11-02" }, { "10.11.12", "10.12.01" },
      { "6/17/58", "12/24/65", "1/2/03" }, { "23/02/28", "23/03/01" },
      { "15.1.2507", "15.2.1118" }, { "13-01-0042", "14-02-0007" }, { "15.1.2044", "15.2.1118" }, { "1/2/3456" },
      { "10.2.4000", "20-10-12" }, { "13-01-0042", "01-14-0007" },
    } do
      assert.same(values, column(values))
    end
    assert.same({ "192.168.100.200" }, column({ "192.168.100.200" }, { decimal = "," }))
    assert.same({ "6/17/58" }, column({ "6/17/58" }, { dates = "mdy" }))
    assert.same({ { due = "2023-02-05", code = "20-10-12" } },
      (read("a.csv", "due,code\n05/02/2023,20-10-12\n", { dates = "dmy" })))
  end)

  it("converts localised numbers and dates if the data or an option determines their format", function()
    assert.same({ 3644826, 891234 }, column { "3.644.826", "891.234" })
    assert.same({ 1234567 }, column { "1,234,567" })
    assert.same({ "2023-12-24" }, column { "12/24/23" })
    assert.same({ "2013-01-01", "2013-02-02" }, column { "01/01/2013", "02/02/2013" })
    assert.same({ "2012-10-20" }, column({ "20-10-12" }, { dates = "dmy" }))
    assert.same({ "2023-02-28", "9999-12-31", "0001-01-01" }, column { "28.02.2023", "31.12.9999", "01.01.0001" })
    assert.same({ "1066-10-14" }, column({ "14/10/1066" }, { dates = "dmy" }))
    assert.same({ "1066-10-14" }, column({ "14/10/1066" }, { types = { v = "date" } }))
    local days = {}
    for day = 1, 14 do days[day] = ("%02d.02.23"):format(day) end
    assert.equal("2023-02-01", column(days)[1])
  end)

  it("infers a column's number or date format from other columns only if its own rows are all ambiguous", function()
    for _, case in ipairs {
      { "1,5;1.250", "1,5;0.75", "1.250" }, { "1,5;1.250", "1,5;2.500", 1250 }, { "1.5;1,250", "1.5;0,75", 1.25 },
      { "25/12/2024;03/04/2024", "25/12/2024;04/25/2024", "2024-03-04" },
    } do
      local found <const> = assert(detect("a.csv", "other;v\n" .. (case[1] .. "\n"):rep(15000) .. case[2] .. "\n"))
      local text <const> = ("other;v\n%s\n%s\n"):format(case[1], case[2])
      local rows <const>, reasons <const> = parse(found, text, #text)
      assert.same({ case[3], {} }, { rows[1].v, reasons })
    end
  end)

  it("gives the same values whether a column's unambiguous rows are first or last in the file", function()
    for _, case in ipairs {
      { "1,5;", "1,5;1.250\n1,5;0.75\n" }, { "1,5;3", "1,5;1.250\n1,5;0.75\n" }, { "x;2,5", "x;1.250\nx;0.75\n" },
      { "25/12/2024;", "25/12/2024;03/04/2024\n25/12/2024;12/25/2024\n" },
    } do
      local filler <const>, text <const> = (case[1] .. "\n"):rep(15000), "other;v\n" .. case[2]
      assert.same({ parse(assert(detect("a.csv", text .. filler)), text, #text) },
        { parse(assert(detect("a.csv", "other;v\n" .. filler .. case[2])), text, #text) })
    end
  end)

  it("warns that earlier values may be wrong if a later row contradicts the inferred number format", function()
    local _, reasons = read("a.csv", "other;v\n1,5;\n", nil, "1,5;1.250\n1,5;0.75\n")
    assert.matches("0.75 is not a number with a decimal comma.*earlier values may have been misread", reasons[1])
  end)

  it("converts a column only to its declared type", function()
    local declared <const> = { code = "text", day = "date", absent = "integer" }
    assert.same({ { code = "1.250", day = "1750-04-25", sum = 2.5 } },
      (read("a.csv", "code;day;sum\n1.250;25/04/1750;2,5\n", { declared = declared })))
    assert.same({ "03/04/2024" }, column({ "03/04/2024" }, { declared = { v = "text" } }))
    assert.same({ { code = 1 } }, (read("a", '{"code":1}\n', { declared = declared })))
    assert.equal("lines", detect("a.log", "one\ntwo\n", { declared = declared }).format)
  end)

  it("rejects UTF-32, and a text file that has a .parquet or .xlsx extension", function()
    for _, text in ipairs { "\xff\xfe\0\0a\0\0\0\n\0\0\0", "\0\0\xfe\xff\0\0\0a\0\0\0\n" } do
      assert.matches("UTF%-32 is not supported", refusal("a.csv", text))
    end
    for _, name in ipairs { "a.parquet", "A.XLSX" } do
      assert.matches("contains text, not the format", refusal(name, "<html>Not found</html>\n"))
      assert.equal("lines", detect(name, "<html>Not found</html>\n", { format = "lines" }).format)
      assert.equal("jsonl", detect(name, '{"id":1}\n').format)
    end
  end)

  it("fails an appended row whose two-digit year has an ambiguous century", function()
    local _, reasons = read("a.csv", "born\n12/24/99\n", nil, "6/17/58\n")
    assert.matches("the century of 6/17/58 is unclear", reasons[1])
  end)

  it("quotes a date whose day and month could be swapped when it reports an ambiguous date format", function()
    assert.matches("row 3: the date 02/01/13 could be 2 January or 1 February",
      refusal("a.csv", "due\n01/01/13\n02/01/13\n"))
  end)

  it("does not mistake a log with commas or semicolons for CSV", function()
    for _, line in ipairs {
      "2026/12/24 08:00:0N [error] 7#7: open() failed, client: 192.0.2.N, server: shop",
      "2026-12-24 08:00:0N,123 INFO started, pid N", "worker N failed;retrying;giving up",
    } do
      local text = ("123"):gsub(".", function(digit) return line:gsub("%f[%u]N", digit) .. "\n" end)
      for _, name in ipairs { "error_log", "server.out", "error.log-20261224" } do
        assert.equal("lines", detect(name, text).format, line)
      end
    end
    assert.equal("csv", detect("people", "name,city,land\nAda,Bonn,DE\nBo,Ulm,DE\n").format)
  end)

  it("decodes or fails a record with a non-UTF-8 byte without affecting the other records", function()
    local expected = { { line = "start" }, { line = "café" }, { line = "Zoë" }, { line = "Zoë café" } }
    assert.same(expected, (read("a.log", "start\n", nil, "caf\xe9\nZoë\nZoë caf\xe9\n")))
    assert.same(expected, (read("a.log", "start\ncaf\xe9\n", nil, "Zoë\nZoë caf\xe9\n")))
    expected = { { v = "café" }, { v = "Zoë" } }
    assert.same(expected, (read("a.csv", "v\ncaf\xe9\n", nil, "Zoë\n")))
    assert.same(expected, (read("a.jsonl", '{"v":"caf\xe9"}\n', nil, '{"v":"Zoë"}\n')))
    local rows, reasons = read("a.log", "start\nbad \x81\n", nil, "Zoë\n")
    assert.same({ { line = "start" }, { line = "Zoë" } }, rows)
    assert.matches("not valid UTF%-8", reasons[1])
  end)

  it("ignores a byte-order mark inside the first quoted column name, or alone on a line", function()
    for _, text in ipairs { '"\u{feff}id","v"\n"1","a"\n\u{feff}', '\u{feff}"\u{feff}id",v\n1,a\n\u{feff}\n' } do
      assert.same({ { { id = "1", v = "a" } }, {} }, { read("a.csv", text) })
    end
  end)

  it("reads CSV files whose lines end with a carriage return alone", function()
    local expected = { { id = "1", v = "a\rb" }, { id = "2", v = '5" x' }, { id = "3", v = "c" } }
    for _, last in ipairs { "", "\r", "\n", "\r\n" } do
      assert.same(expected, (read("a.csv", 'id,v\r1,"a\rb"\r2,5" x\r3,"c"' .. last)))
    end
    local rows, reasons = read("a.csv", 'id,v\r1,a\r2,"open\r3,c\r')
    assert.same({ 2, 1 }, { #rows, #reasons })
    assert.equal("csv", detect("a.csv", "id,v\r1,a\r", nil, true).format)
    assert.is_nil(detect("a.log", "10%\r20%\r", nil, true))
    assert.same({ { line = "10%\r20%\r30%" } }, (read("progress", "10%\r20%\r30%\n")))
  end)

  it("gives unique names to thousands of CSV columns that have the same header", function()
    local found = detect("a.csv", "a_3," .. ("a,"):rep(2998) .. "a\n" .. ("1,"):rep(2999) .. "1\n")
    assert.same({ "a_3", "a", "a_2", "a_4" }, { table.unpack(found.options.columns, 1, 4) })
    assert.matches("the limit is 4000", refusal("a.csv", ("a,"):rep(20000) .. "a\n"))
  end)

  it("recognises the header that pandas writes for unnamed columns", function()
    assert.same({ { column_1 = "0", ["0"] = "5", ["1"] = "6" } }, (read("a.csv", ",0,1\n0,5,6\n")))
    for text, count in pairs {
      [",0,1,2\n0,1.5,2,x\n1,2.5,3,y\n"] = 2, [",0\n0,7\n1,8\n"] = 2, [",0,1\na,1,2\nb,3,4\n"] = 2,
      [",0,1\n,5,6\n1,2,3\n"] = 3, [",0,2\n0,5,6\n"] = 2, ["0,1,2\n3,4,5\n"] = 2,
      [",0\nsales,3\nlegal,1\n"] = 3,
    } do
      assert.equal(count, #read("a.csv", text), text)
    end
  end)

  it("treats the only row of a CSV file as data if its numbers or dates do not look like a header", function()
    for _, text in ipairs {
      "1,2,3", "1,2,3\n", "1;2,5\r\n\r\n", "7\n", "Ada,1.5\n", "2024-05-01,Ada\n", '"1","2"\n', ",0\n", "2020,2021\n",
    } do
      assert.equal(1, #read("a.csv", text), text)
    end
    assert.equal("1", read("a.csv", "1,2,3\n,,\n")[1].column_1)
  end)

  it("logs a hint if it treats the only row of a complete file as the header", function()
    local function log_of(text, options, is_complete)
      local logged
      assert.is_nil(form.detect("a.csv", function(_, offset) return text:sub(offset + 1) end, options, nil, is_complete,
        true, function(_, line) logged = line end))
      return logged
    end
    for _, text in ipairs { "id,name\n", "id", "land,2024,2025\n", "question,1,2,3\n", ",0,1\n", "A B,,\na,b,c\n" } do
      assert.matches("^a.csv: .*no rows below it.*header = false", log_of(text, {}, true))
    end
    assert.is_nil(log_of("id,name\n", {}, false))
    assert.is_nil(log_of("1,2,3\n", { header = true }, true))
  end)

  it("takes the header from the specified row", function()
    assert.same({ { ["1"] = "x", ["2"] = "y" } }, (read("a", "a,b,c\n\n1;2\nx;y\n", { header = 3 })))
    assert.equal(3, #read("a.csv", "Title,,\na,b,c\n1,2,3\n", { header = false }))
    assert.matches("header = 2, but that row is empty", refusal("a.csv", "a\n\nb\n1\n", { header = 2 }))
    assert.matches("header = 9 names a row that does not exist: a.csv has fewer rows",
      refusal("a.csv", "a\n1\n", { header = 9 }))
    for _, header in ipairs { 0, 1.5, "first", { "a" } } do
      assert.matches("header must be a row number", refusal("a.csv", "a\n1\n", { header = header }))
    end
  end)

  it("does not mistake a data row for the header because it has values in unnamed columns", function()
    for _, text in ipairs {
      "name,city,,,\nAda,Bonn,called,no answer,retry\nBo,Rome,,,\nCy,Oslo,,,\n",
      "name,city,,,\nAda,Bonn,called,no answer,retry\nBo,Rome,a,b,c\nCy,Oslo,a,b,c\n",
      "name,city,,,\n\nAda,Bonn,called,no answer,retry\nBo,Rome,,,\nCy,Oslo,,,\n",
      "Our customers,,,,\nname,city,,,\nAda,Bonn,called,no answer,retry\nBo,Rome,,,\nCy,Oslo,,,\n",
      "name,city,\nAda,Bonn,called\nBo,Rome,5\nCy,Oslo,\n", "name,qty,\nAda,many,ask\nBo,3,\nCy,4,\n",
      "name,,\nAda,called,retry\nBo,,\nCy,,\n",
    } do
      for _, options in ipairs { {}, { header = true } } do
        local rows = read("a.csv", text, options)
        assert.same({ 3, "Ada" }, { #rows, rows[1].name }, text)
      end
    end
    assert.equal("Ada", read("a.csv", "name,city,,,\nAda,Bonn,called,no answer,retry\n")[1].name)
    assert.equal("Ada", read("a.csv", "By\u{ff1a},Bo,,,\nname,a,b,c,d\nAda,w,x,y,z\n")[1].name)
    assert.equal("Ada", read("a.csv", "Customers,,\nname,city,land\nAda,Bonn,DE\n")[1].name)
    assert.equal("Ada", read("a.csv", "Printed by,Bo,,,\nname,a,b,c,d\nAda,1,2,3,4\n")[1].name)
  end)

  it("reports the rows of a narrow table above the file's main table as failed records", function()
    local wide <const> = "sku,qty,price\nx,1,2\ny,3,4\nz,5,6\nw,7,8\n"
    for above, count in pairs {
      ["name,city\nAl,Bonn\nBo,Rome\n\n"] = 3, ["\u{feff}name,city\r\nAl,Bonn\r\n\r\n"] = 2, ["1,a\n2,b\n\n"] = 2,
      ['name,note,\nAl,"a\nb",\n,,\n'] = 2, ["name\nAl\nBo\n\n"] = 3, ["Al,,\nBo,,\n"] = 2,
      ["Sales in May\nAll regions\n\n"] = 0, ["From:,May\nTo:,June\n\n"] = 0, ["#a,b\n#c,d\n\n"] = 0,
    } do
      local rows, reasons = read("a.csv", above .. wide)
      assert.same({ 4, "x", count }, { #rows, rows[1].sku, #reasons }, above)
      assert.matches("above the table " .. (count > 0 and "rejected" or "skipped"), detect("a.csv", above .. wide).says)
    end
    local text <const> = "name,city\nAl,Bonn\n\n" .. wide
    assert.matches("set header = 4", select(2, read("a.csv", text))[1])
    assert.same({}, (select(2, read("a.csv", text, { header = 4 }))))
  end)

  it("applies the specified column types", function()
    local types = { n = "integer", sum = "number", ok = "boolean", code = "text", day = "date" }
    local rows, reasons = read("a.csv", 'n,sum,ok,code,day\n007,"1,5",yes,1.234,20-10-12\nx,2,no,1,21-10-12\n',
      { types = types })
    assert.same({ json.decode '{"n":7,"sum":1.5,"ok":true,"code":"1.234","day":"2012-10-20"}' }, rows)
    assert.matches("column n: 'x' is not a valid integer", reasons[1])
    assert.matches("no column 'b'; its columns include a", refusal("a.csv", "a\n1\n", { types = { b = "text" } }))
    assert.matches("unknown type 'int'", refusal("a.csv", "a\n1\n", { types = { a = "int" } }))
  end)

  it("rejects 1.000 in an integer column as ambiguous, instead of reading it as 1", function()
    assert.matches("ambiguous", refusal("a.csv", "n;a\nx;1.000\ny;5678\n", { types = { a = "integer" } }))
  end)

  it("rejects binary data, but not text with control characters", function()
    local noise = {}
    for i = 1, 500 do noise[i] = string.char(i * 37 % 256) end
    for _, bytes in ipairs { "PK\3\4abc\n", "%PDF-1.7\n", "PAR1\x15\n", table.concat(noise) } do
      assert.matches("the data is binary", refusal("a.log", bytes))
      assert.matches("the data is binary", refusal("a", bytes, { format = "lines" }))
    end
    for _, text in ipairs { "\27[31mred\27[0m\n", "a\1b\1c\2d\n", "before\n" .. ("\0"):rep(99) .. "after\n" } do
      assert.equal("lines", detect("a.log", text).format)
    end
  end)

  it("prefers a file's content to its extension", function()
    assert.equal("jsonl", detect("a.csv", '{"a":1,"b":2}\n{"a":3,"b":4}\n').format)
    assert.equal("json", detect("a.jsonl", '[{"a":1},\n{"a":3}]\n').format)
    assert.equal("xlsx", form.packing("PK\3\4\20\0\0\0\8\0", "a.csv"))
    assert.equal("zstd", form.packing("\x28\xb5\x2f\xfd\0\0\0\0\0\0"))
    assert.equal("gzip", form.packing("", "A.GZ"))
    assert.is_nil(form.packing("id,name\n1,", "a.gz"))
  end)
end)
