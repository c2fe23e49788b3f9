-- Checks that the file destination never loses or duplicates a record after a crash, truncates another program's file,
-- exposes a partial file to readers, or writes CSV rows whose columns differ from the header.

local books = require "mycorrizal.io.xlsx_writer"
local connector = require "spec.support.connector"
local file = require "mycorrizal.io.file"
local helper = require "spec.support.helper"
local json = require "mycorrizal.json"
local workbooks = require "mycorrizal.io.xlsx_reader"

describe("the file destination", function()
  local folder, handles

  before_each(function()
    folder, handles = helper.new_folder(), helper.open_handles()
    assert(require("luv").fs_mkdir(folder .. "/own", 493))
  end)
  after_each(function()
    assert.same({}, helper.new_handles(handles))
    helper.remove(folder)
  end)

  local function open(options, place)
    local given = { path = folder .. "/out.jsonl" }
    for name, value in pairs(options or {}) do given[name] = value end
    return assert(connector.destination("file", given, { folder = folder .. "/own", base = folder, place = place }))
  end

  -- Flushes as the workflow engine does. Returns the position after a JSON round trip, and a function that confirms
  -- that the position was stored.
  local function flush(output, is_end)
    local place = json.decode(json.encode(assert(output.side.flush(output.handle, is_end))))
    return place, function() assert(output.side.stored(output.handle, place)) end
  end

  local function read(name)
    local content <close> = io.open(folder .. "/" .. (name or "out.jsonl"), "rb")
    return content and content:read("a")
  end

  local function names()
    local found = {}
    for name in file.entries(folder) do
      if name ~= "own" then found[#found + 1] = name end
    end
    table.sort(found)
    return found
  end

  it("fails permanently after a failed sync, because the kernel reports lost writes only once", function()
    local output <const>, sync <const> = open(), file.sync
    finally(function() file.sync = sync end)
    assert(output:write { { id = 1 } })
    file.sync = function() return nil, "sync: i/o error", "EIO" end
    for _ = 1, 2 do
      local place <const>, message <const>, code <const> = output.side.flush(output.handle)
      file.sync = sync
      assert.same({ nil, "EINVAL" }, { place, code })
      assert.matches("out.jsonl: sync: i/o error.*restart the workflow", message)
    end
    output:close()
  end)

  it("writes one record per line", function()
    local output <const> = open()
    assert(output:write('{"id": 1, "price": 1.10}\n'))
    assert(output:write { { id = 2 } })
    flush(output)
    output:close()
    assert.equal('{"id": 1, "price": 1.10}\n{"id":2}\n', read())
  end)

  it("truncates the file to its last checkpoint (stored position) after a restart", function()
    local output = open()
    assert(output:write { { id = 1 } })
    local place <const> = flush(output)
    assert(output:write { { id = 2 } })
    flush(output) -- The record is on disk, but its position is never stored.
    output:close()
    output = open(nil, place)
    assert.equal('{"id":1}\n', read())
    assert(output:write { { id = 2 } })
    output:close()
    assert.equal('{"id":1}\n{"id":2}\n', read())
  end)

  it("does not delete an empty file or a symlink that the user created, when it recovers from a crash", function()
    local uv <const> = require "luv"
    assert(uv.fs_chmod(helper.write(folder .. "/private.jsonl", ""), tonumber("600", 8)))
    assert(uv.fs_symlink("target.jsonl", folder .. "/link.jsonl"))
    for _, name in ipairs { "private.jsonl", "link.jsonl" } do
      local output <const> = open { path = folder .. "/" .. name }
      assert(output:write { { id = 1 } })
      output:close()
      open { path = folder .. "/" .. name }:close()
      assert.equal("", read(name))
    end
    assert.equal(tonumber("600", 8), uv.fs_stat(folder .. "/private.jsonl").mode & tonumber("777", 8))
    assert.equal("target.jsonl", uv.fs_readlink(folder .. "/link.jsonl"))
  end)

  it("refuses a path that is not a regular file", function()
    assert.equal(0, helper.run_program { "mkfifo", folder .. "/pipe" }.status)
    local output <const>, message <const> =
      connector.destination("file", { path = folder .. "/pipe" }, { folder = folder .. "/own", base = folder })
    assert.is_nil(output)
    assert.matches("is a device, pipe or socket", message)
  end)

  -- Returns `count` JSON lines with consecutive IDs. Thousands of lines are enough to trigger a bulk write.
  local function lines(from, count)
    local made = {}
    for id = from, from + count - 1 do made[#made + 1] = ('{"id":%d,"text":"%s"}\n'):format(id, ("x"):rep(id % 97)) end
    return table.concat(made)
  end

  it("preserves the order of records in large and small batches", function()
    local output, given, place = open(), {}, nil
    for round, count in ipairs { 9000, 9001, 9002, 3, 9003, 1, 1, 9004, 9005 } do
      given[round] = lines(round * 10000, count)
      assert(output:write(given[round]))
      if round == 3 or round == 5 then place = flush(output) end
      if round == 5 then assert.equal(table.concat(given), read()) end
    end
    flush(output)
    assert.equal(table.concat(given), read())
    output:close()
    output = open(nil, place)
    assert.equal(table.concat(given, "", 1, 5), read())
    assert(output:write(given[6]))
    output:close()
    assert.equal(table.concat(given, "", 1, 6), read())
  end)

  it("resumes in order after the disk was full", function()
    local function run(...) return helper.spawn({ ... }):wait_end() end
    local disk <const> = folder .. "/disk"
    assert(require("luv").fs_mkdir(disk, 493))
    if run("/bin/mount", "-t", "tmpfs", "-o", "size=3m", "tmpfs", disk) ~= 0 then
      return pending "a tmpfs can't be mounted"
    end
    local _ <close> = setmetatable({}, { __close = function() run("/bin/umount", disk) end })
    helper.write(disk .. "/ballast", ("x"):rep(1 << 20))
    local output <const>, given, refused = open { path = disk .. "/out.jsonl" }, {}, 0
    for round = 1, 5 do
      given[round] = lines(round * 10000, 8000)
      repeat
        local ok, message = output:write(given[round])
        if not ok then
          assert.matches("the disk is full", message)
          refused = refused + 1
          os.remove(disk .. "/ballast")
        end
      until ok
    end
    flush(output)
    output:close()
    assert.equal(1, refused)
    assert.equal(table.concat(given), read "disk/out.jsonl")
  end)

  it("rolls the file back to its original content if it restarts before its first checkpoint", function()
    helper.write(folder .. "/out.jsonl", '{"by":"somebody"}\n')
    local output = open()
    assert(output:write { { id = 1 } })
    output:close()
    output = open()
    assert.equal('{"by":"somebody"}\n', read())
    output:close()
    helper.remove(folder .. "/out.jsonl")
    output = open()
    assert(output:write { { id = 1 } })
    output:close()
    open():close()
    assert.same({}, names())
  end)

  it("does not truncate a file that another program has rewritten", function()
    local output = open()
    assert(output:write { { id = 1 }, { id = 2 } })
    local place <const> = flush(output)
    output:close()
    local theirs <const> = '{"somebody":"wrote all of this into the same file"}\n'
    helper.write(folder .. "/out.jsonl", theirs)
    output = open(nil, place)
    assert.matches("modified by another program", output.log[1])
    assert(output:write { { id = 3 } })
    output:close()
    assert.equal(theirs .. '{"id":3}\n', read())
  end)

  describe("when the file reaches its rotation limit", function()
    it("renames the file with a timestamp, and starts a new file", function()
      local output <const> = open { size = 20 }
      for id = 1, 5 do assert(output:write { { id = id } }) end
      flush(output)
      output:close()
      local found <const> = names()
      assert.equal(2, #found)
      assert.matches("^out%-%d+T%d+%.jsonl$", found[1])
      assert.equal('{"id":1}\n{"id":2}\n{"id":3}\n', read(found[1]))
      assert.equal('{"id":4}\n{"id":5}\n', read())
    end)

    it("rolls back to the last checkpoint after a restart, and deletes the files written since", function()
      local output = open { size = 20 }
      assert(output:write { { id = 1 } })
      local place <const> = flush(output)
      for id = 2, 10 do assert(output:write { { id = id } }) end
      flush(output)
      output:close()
      assert.equal(4, #names())
      output = open({ size = 20 }, place)
      local found <const> = names()
      assert.equal(1, #found)
      assert.equal('{"id":1}\n', read(found[1]))
      assert(output:write { { id = 2 } })
      output:close()
      assert.equal('{"id":2}\n', read())
    end)

    it("rotates the file by age if `every` is set", function()
      local output <const> = open { every = 0.05 }
      assert(output:write { { id = 1 } })
      helper.wait_until("its time", 5, function() return output.side.due(output.handle) end)
      local _, stored <const> = flush(output)
      stored()
      assert.is_false(output.side.due(output.handle))
      output:close()
      assert.matches("^out%-%d+T%d+%.jsonl$", names()[1])
    end)
  end)

  describe("that gives a file its final name only when it is complete (whole = true)", function()
    it("does not create the final file before the checkpoint is stored", function()
      local output <const> = open { whole = true }
      assert(output:write { { id = 1 } })
      assert.is_nil(read())
      local _, stored <const> = flush(output, true)
      assert.is_nil(read())
      stored()
      assert.equal('{"id":1}\n', read())
      output:close()
      assert.same({ "out.jsonl" }, names())
    end)

    it("creates the final file at the next start if the workflow stopped right after the checkpoint", function()
      local output <const> = open { whole = true }
      assert(output:write { { id = 1 } })
      local place <const> = flush(output, true)
      output:close()
      open({ whole = true }, place):close()
      assert.equal('{"id":1}\n', read())
      open({ whole = true }, place):close() -- A second restart must not publish the file again.
      assert.same({ "out.jsonl" }, names())
    end)

    it("does not overwrite an earlier file with the same name", function()
      for id = 1, 2 do
        local output <const> = open { whole = true }
        assert(output:write { { id = id } })
        local _, stored <const> = flush(output, true)
        stored()
        output:close()
      end
      assert.equal('{"id":1}\n', read())
      assert.equal(2, #names())
      assert.equal('{"id":2}\n', read(names()[1]))
    end)

    -- In both cases, the workflow crashes while its stored position still refers to the previous file.
    for when, after_death in pairs {
      ["just after creating it"] = function() assert(os.remove(folder .. "/own/begun")) end,
      ["if it reuses a deleted file's inode"] = function(place)
        place.file.inode = assert(file.stat(folder .. "/" .. names()[1])).ino
        local begun <const> = read "own/begun"
        helper.write(folder .. "/own/begun", (begun:gsub('"inode":%d+', '"inode":' .. place.file.inode)))
      end,
    } do
      it("does not give an unfinished file its final name after a crash " .. when, function()
        local output <const> = open { whole = true }
        assert(output:write { { id = 1 } })
        local place <const>, stored <const> = flush(output, true)
        stored()
        assert(os.remove(folder .. "/out.jsonl"))
        assert(output:write { { id = 2 } })
        output:close()
        after_death(place)
        open({ whole = true }, place):close()
        assert.is_nil(read())
        assert.equal(when == "just after creating it" and 1 or 0, #names())
      end)
    end

    it("deletes a temporary file after a restart if its checkpoint was never stored", function()
      local output <const> = open { whole = true }
      assert(output:write { { id = 1 } })
      output:close()
      assert.equal(1, #names())
      open({ whole = true }):close()
      assert.same({}, names())
    end)
  end)

  describe("with CSV", function()
    it("writes the header once, also after a restart", function()
      local options <const> = { path = folder .. "/out.csv", format = "csv" }
      local output = open(options)
      assert(output:write '{"id":1,"name":"a, b"}\n')
      local place <const> = flush(output)
      output:close()
      output = open(options, place)
      assert(output:write '{"name":"c","id":2}\n')
      local ok <const>, failures <const> = output:write '{"id":3,"name":"d","more":1}\n{"id":4,"name":"e"}\n'
      output:close()
      assert.equal('id,name\n1,"a, b"\n2,c\n4,e\n', read("out.csv"))
      assert.is_true(ok)
      assert.equal(1, #failures)
      assert.matches("no column more", failures[1].reason)
    end)
  end)

  describe("with the xlsx format", function()
    local options <const> = { format = "xlsx" }
    local function rows(name)
      local descriptor <const> = assert(file.open(folder .. "/" .. name, "r"))
      local book, parts = assert(workbooks.new(descriptor)), {}
      repeat parts[#parts + 1] = assert(book:read(1 << 20)) until parts[#parts] == ""
      file.close(descriptor)
      return table.concat(parts)
    end

    it("resumes at the last checkpoint, and gives the workbook its final name once it is complete", function()
      local output = open(options)
      assert(output:write { { id = 1, name = "a" } })
      local place <const> = flush(output)
      assert(output:write { { id = 2, name = "b" } })
      flush(output, true) -- The workbook is complete, but its position is never stored.
      output:close()
      output = open(options, place)
      assert(output:write '{"name":"c","id":3}\n{"id":4,"name":"d","more":1}\n')
      local last <const>, stored <const> = flush(output, true)
      assert.is_nil(read())
      output:close()
      output = open(options, last)
      output:close()
      assert.equal('{"id":1,"name":"a"}\n{"id":3,"name":"c"}\n', rows "out.jsonl")
      assert.is_function(stored)
      assert.same({ "out.jsonl" }, names())
    end)

    it("starts a new workbook before it exceeds the row limit of a sheet", function()
      local pack <const> = books.new_compressor()
      local _, place = books.add_rows(pack, nil, "<row/>", 1048574)
      assert.is_false(books.is_full(place, 1))
      assert.is_true(books.is_full(place, 2))
    end)
  end)

  it("reports that the output directory does not exist", function()
    local none <const>, message <const>, code <const> = connector.destination(
      "file", { path = folder .. "/nowhere/out.jsonl" }, { folder = folder .. "/own", base = folder })
    assert.is_nil(none)
    assert.equal("ENOTFOUND", code)
    assert.equal(("the directory %s/nowhere does not exist: create it, or change `path`"):format(folder), message)
  end)
end)
