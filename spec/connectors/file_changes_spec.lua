-- Checks that sources detect a file's changes even if its size and modification time are misleading.

local file <const> = require "mycorrizal.io.file"
local log_files <const> = require "spec.support.logs"
local readers <const> = require "spec.support.source_driver"
local task <const> = require "mycorrizal.task"

describe("a source that reads files", function()
  local logs

  before_each(function() logs = log_files.new() end)
  after_each(function() logs:close() end)

  local function documents(options)
    options.path, options.size_max = { "." }, options.size_max or 1024
    return readers.new(require "connectors.documents.source", options, logs.folder)
  end

  local function put(name, text) logs:run(("printf %s >%s && touch -d 2020-01-01 %s"):format(text, name, name)) end

  it("reads a document whose modification time is in the future", function()
    logs:append("a", "one")
    logs:age("a", -3600)
    local reader <const> = documents {}
    finally(function() reader:close() end)
    assert.truthy(task.deadline("30s", reader.once, reader))
    assert.same({ "one" }, reader:once():field "content")
  end)

  it("reads a file again if its content changes but its size and modification time do not", function()
    put("a", "one")
    local reader <const> = documents({}):once()
    put("a", "two")
    reader:once()
    put(".new", "six")
    logs:rename(".new", "a")
    reader:once()
    logs:run "chmod 600 a && cp -p a .new && mv .new a"
    assert.same({ "one", "two", "six" }, reader:once():field "content")
  end)

  it("does not read an unchanged file again if its read position was stored by an earlier release", function()
    put("a", "one")
    local reader <const> = documents({}):once()
    for path, position in pairs(reader.positions) do
      reader.positions[path] = { offset = position.offset, size = position.size, changed = position.changed }
    end
    assert.same({ "one" }, reader:once():field "content")
    put("a", "two")
    assert.same({ "one", "two" }, reader:once():field "content")
  end)

  it("reports a file above size_max once, and reads it after size_max is raised", function()
    put("a", "one")
    local reader <const> = documents({ size_max = 2 }):once():once()
    assert.equal(1, #reader.failures)
    reader.options.size_max = 3
    assert.same({ "one" }, reader:once():once():field "content")
  end)

  -- Makes the latest change to a file look as if it had happened in the same clock tick as the previous one.
  local function equalize_times(reader, name)
    local stat <const>, position <const> = file.stat(logs:path(name)), select(2, next(reader.positions))
    position.changed, position.touched = stat.changed, position.touched and stat.touched
  end

  for mode, expected in pairs { follow = { "one", "two" }, whole = { "one", "one", "two" } } do
    for _, filter in ipairs { "cat", "gzip" } do
      it(("reads data that `%s` appends without changing the file's "
        .. "timestamps, in mode %s"):format(filter, mode), function()
        logs:run(("echo one | %s >a"):format(filter))
        local reader <const> = logs:reader("a", { mode = mode, min_age = 0, format = "lines" }):once()
        logs:run(("echo two | %s >>a"):format(filter))
        equalize_times(reader, "a")
        assert.same(expected, reader:once():once():field "line")
      end)
    end
  end

  it("reads a compressed log that is replaced by one with the same modification time", function()
    local reader <const> = logs:reader("a.gz", { format = "lines" })
    for _, text in ipairs { "one", "three" } do
      logs:run(("echo %s | gzip >a.gz && touch -d 2020-01-01 a.gz"):format(text))
      reader:once():once()
    end
    assert.same({ "one", "three" }, reader:field "line")
  end)

  for _, mode in ipairs { "follow", "whole" } do
    it("reads new content although inode, size and times are unchanged, in mode " .. mode, function()
      put("a", "one")
      local reader <const> = logs:reader("a", { mode = mode, min_age = 0, format = "lines" }):once()
      put("a", "two")
      equalize_times(reader, "a")
      finally(function() reader:close() end)
      assert.truthy(task.deadline("30s", reader.once, reader))
      assert.same({ "one", "two" }, reader:once():field "line")
    end)

    it("has no lag and reports no loss for a CSV file with only a header, in mode " .. mode, function()
      logs:append("a.csv", "id,v\n")
      logs:age "a.csv"
      local reader <const> = logs:reader("*.csv", { mode = mode, min_age = 0 }):open({ once = true }):to_end()
      finally(function() reader:close() end)
      assert.equal(1, select(2, table.concat(reader.said):gsub("a.csv: the header has no rows", "")))
      assert.equal(0, reader.side.lag(reader.handle))
      reader:close()
      logs:run "rm a.csv"
      assert.is_nil(table.concat(reader:once().said):match "warn.*")
    end)
  end
end)
