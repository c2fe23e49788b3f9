-- Checks that an output file's format matches its name, that no record is written outside the output directory or
-- blocks later records, and that spreadsheet formulas can be escaped.

local connector <const> = require "spec.support.connector"
local helper <const> = require "spec.support.helper"
local json <const> = require "mycorrizal.json"

describe("a workflow's output file", function()
  local folder
  before_each(function()
    folder = helper.new_folder()
    assert(require("luv").fs_mkdir(folder .. "/own", 493))
  end)
  after_each(function() helper.remove(folder) end)

  local function shell(command)
    return helper.run_program({ "sh", "-c", 'cd "$1" && ' .. command, "sh", folder, helper.build }).out
  end

  local function open(options, place, start)
    return connector.destination("file", options, {
      folder = folder .. "/own", base = folder, place = place, start = start,
    })
  end

  local function commit(output, is_end)
    local place <const> = json.decode(json.encode(assert(output.side.flush(output.handle, is_end))))
    assert(output.side.stored(output.handle, place))
    return place
  end

  -- Returns the stored position and the rejected records.
  local function write(options, records, place, start)
    local output <const> = assert(open(options, place, start))
    local _, failures = assert(output:write(records))
    local stored <const> = commit(output, true)
    output:close()
    return stored, failures
  end

  local function forget() shell "rm own/*" end

  it("gets its format from its file extension, and is appended to in that format after a crash", function()
    for name, command in pairs { ["a.csv"] = "cat", ["a.CSV.gz"] = "gzip -dc", ["a.tsv.zst"] = "zstd -dc" } do
      local place <const> = write({ path = name }, '{"a":1,"b":2}\n')
      write({ path = name }, '{"a":0,"b":0}\n', place)
      write({ path = name }, '{"b":4,"a":3}\n', place)
      assert.equal(("a,b\n1,2\n3,4\n"):gsub(",", name:find "tsv" and "\t" or ","), shell(command .. " " .. name))
      forget()
    end
    assert.matches("cannot write the format", (select(2, open { path = "a.parquet.gz" })))
  end)

  it("is appended to in its existing format, even if its extension suggests another format", function()
    for name, case in pairs {
      ["a.csv"] = { '{"a":1}\n', '{"a":3,"b":4}\n' }, ["a.gz"] = { '{"a":1}\n', '{"a":3,"b":4}\n' },
      ["a.parquet"] = { '{"a":1}\n', '{"a":3,"b":4}\n' }, ["b.csv"] = { "b;a\n2;1", "\n4;3\n" },
      ["header.csv"] = { "b;a\n", "4;3\n" }, ["unclear.csv"] = { "a,b\né,23.824\n", "3,4\n" },
      ["a.log"] = { "[INFO] started\n", '{"a":3,"b":4}\n' },
    } do
      helper.write(folder .. "/" .. name, case[1])
      write({ path = name }, '{"a":3,"b":4}\n')
      assert.equal(case[1] .. case[2], shell("cat " .. name))
      forget()
    end
  end)

  it("is left unchanged, with an error, if appending would mix formats or encodings", function()
    for _, case in ipairs {
      { "a.csv", "a,b\n\xf6,1\n", "windows%-1252" }, { "a.csv", "\xf6,b\n", "windows%-1252" },
      { "a.csv", "a,b\n" .. ("x,1\n"):rep(50000) .. "\xf6,1\n", "not in UTF%-8" },
      { "a.json", '[{"a":0}]\n', "JSON document" }, { "a.json", "[]", "JSON document" },
      { "a.json", "[\n 1,\n 2\n]\n", "JSON document" }, { "a.json", '{\n "a": 0\n}\n', "JSON document" },
      { "a.csv", '[{"a":0}]\n', "JSON document" }, { "a.txt", "a;b\nx;1\n", "CSV table" },
      { "a.jsonl", "\xff\xfe{\0}\0\n\0", "utf%-16" }, { "a.txt", '{"a":0}\n', "JSON Lines", "csv" },
    } do
      local options <const> = { path = case[1], format = case[4] }
      helper.write(folder .. "/" .. case[1], case[2])
      local output <const> = assert(open(options))
      local _, message <const> = output:write { { a = "ü" } }
      assert.matches("cannot append to .*" .. case[3], message or "appended to " .. case[2])
      output:close()
      assert.equal(case[2], shell("cat " .. case[1]))
      helper.write(folder .. "/" .. case[1], case[2] .. "converted") -- A restart must not truncate the file.
      assert(open(options)):close()
      assert.equal(case[2] .. "converted", shell("cat " .. case[1]))
    end
  end)

  it("is still written as JSON Lines after a restart from an older checkpoint that does not "
    .. "record the format", function()
    local place <const> = write({ path = "a.csv", format = "jsonl", whole = true }, '{"a":1}\n')
    place.layout, place.path = nil, nil
    write({ path = "a.csv", whole = true }, '{"a":2}\n', place)
    assert.equal('{"a":2}\n', shell "cat a-*.csv")
  end)

  it("has spreadsheet formulas escaped if guard_formulas is set, but not negative numbers", function()
    local options <const> = { path = "a.csv", guard_formulas = true }
    local place <const> = write(options, '{"=a":"=1+1"}\n{"=a":"-5"}\n{"=a":-6}\n{"=a":" @x"}\n{"=a":"x;=1"}\n')
    write(options, '{"=a":"-1+\\"2"}\n', place)
    assert.equal('"\'=a"\n"\'=1+1"\n-5\n-6\n"\' @x"\n"x;=1"\n"\'-1+""2"\n', shell "cat a.csv")
  end)

  describe("whose path is a template with record fields", function()
    local OPTIONS <const> = { path = "{k}/x.csv", template = true, max_open = 2 }

    it("is never created outside its directory, and only the records without a valid path fail", function()
      shell "mkdir out elsewhere && ln -s ../elsewhere out/link && touch out/taken"
      local _, failures = write({ path = "out/{k}/x.jsonl", template = true, follow_links = false },
        { { k = "link" }, { k = "../up" }, { other = 1 }, { k = "taken" }, { k = "a*" } })
      assert.same({ 1, 3, 4 }, { failures[1].row, failures[2].row, failures[3].row })
      assert.equal("./out/%2E.%2Fup/x.jsonl\n./out/a*/x.jsonl\n", shell "find . -name x.jsonl | LC_ALL=C sort")
    end)

    it("gets its format from the template, "
      .. "and a record fails if its path names another format or an unusable file", function()
      shell "mkdir out && mkfifo out/pipe && echo '[{}]' > out/list"
      local records <const>, rows <const> = {}, {}
      for i, k in ipairs { "a", "c.parquet", "c.xlsx", "c.csv", "c.gz", "pipe", "list", "z.org" } do
        records[i] = { k = k }
      end
      local place <const>, failures = write({ path = "out/{k}", template = true }, records)
      for i, failure in ipairs(failures) do rows[i] = failure.row end
      assert.same({ 2, 3, 4, 5, 6, 7 }, rows)
      write({ path = "out/{k}", template = true }, { { k = "a" } }, place)
      assert.equal('{"k":"a"}\n{"k":"a"}\n[{}]\n{"k":"z.org"}\n', shell "cat out/a out/list out/z.org")
      forget()
      write({ path = "out/{k}", template = true, format = "csv" }, { { k = "d.tsv.gz", n = "" } })
      assert.matches("^[kn],[kn]\n", shell "cat out/d.tsv.gz")
      assert.matches("cannot write the format", (select(2, open { path = "{k}.orc", template = true })))
    end)

    it("is closed when max_open is exceeded, and is still rolled back to its last commit after a crash", function()
      local output <const> = assert(open(OPTIONS))
      assert(output:write { { k = "a" }, { k = "b" }, { k = "c" } })
      local place <const> = commit(output)
      assert.equal(2, #place.open)
      assert(output:write { { k = "a" }, { k = "b" }, { k = "c" }, { k = "d" } })
      assert(output:write { { k = "b" }, { k = "c" } })
      output:close()
      write(OPTIONS, { { k = "a" } }, place)
      assert.equal("k\na\na\nk\nb\nk\nc\n", shell "cat */x.csv")
    end)

    it("is not truncated when the workflow is restarted with --from start", function()
      write(OPTIONS, { { k = "a" } })
      write(OPTIONS, { { k = "a" } }, nil, "start")
      assert.equal("k\na\na\n", shell "cat a/x.csv")
    end)
  end)

  it("is rejected by the documents destination if its name is unusable, "
    .. "and the other files are still written", function()
    local output <const> = assert(connector.destination("documents", { path = "docs" }, { base = folder }))
    local records <const> = {}
    for i, name in ipairs { "a", "a/b", ("n"):rep(256), "d/e", "d", ("n"):rep(255) } do
      records[i] = { name = name, content = "x" }
    end
    local _, failures = assert(output:write(records))
    assert.same({ 3, 2, 3, 5 }, { #failures, failures[1].row, failures[2].row, failures[3].row })
    assert.equal("xxx", shell "cat docs/a docs/d/e docs/nn*")
  end)

  it("that is standard output ends the run with an error if the pipe is closed", function()
    helper.write(folder .. "/w.lua", 'return { { "generate", count = 200000 }, { "stdout" } }')
    assert.matches("standard output was closed", shell '"$2/bin/mycorrizal" workflow run w.lua 2>log | true; cat log')
  end)
end)
