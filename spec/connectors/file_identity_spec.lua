-- Checks that the file source never mistakes one file for another, that an unreadable or busy file does not delay the
-- others, and that a file placed in the directory is read completely and exactly once.

local file_clock = require "spec.support.file_clock"
local helper = require "spec.support.helper"
local log_files = require "spec.support.logs"
local source = require "connectors.file.source"
local task = require "mycorrizal.task"
local uv = require "luv"

local lines, numbers = log_files.lines, log_files.numbers

describe("the file source", function()
  local logs, handles

  before_each(function() logs, handles = log_files.new(), helper.open_handles() end)
  after_each(function()
    assert.same({}, helper.new_handles(handles))
    logs:close()
  end)

  local function export(name, middle)
    helper.write(logs:path(name), lines(1000, 1200) .. lines(middle, middle) .. lines(1202, 1400))
    file_clock.tick()
  end

  it("does not mistake a similarly named log for a rotated file of the log that it follows", function()
    logs:append("worker.log", lines(1, 1))
    local reader <const> = logs:reader("worker.log"):once()
    logs:run "mkdir other"
    for _, name in ipairs { "worker2.log", "worker-2.log", "worker.2.log", "worker.log.lock", "other/worker.log.1" } do
      logs:append(name, lines(90, 90))
    end
    logs:rename("worker.log", "worker.log.1")
    logs:append("worker.log", lines(2, 2))
    assert.same({ 1, 2 }, reader:once():once():field "n")
  end)

  it("does not mistake CSV files with the same header for copies of each other", function()
    logs:append("a.csv", "n,name\n1,Ada\n")
    local reader <const> = logs:reader("*.csv"):once()
    logs:run "rm a.csv"
    logs:append("b.csv", "n,name\n1,Ada\n2,Bo\n")
    logs:append("b-1.csv", "n,name\n3,Cy\n")
    assert.equal(4, #reader:once():once().rows)
  end)

  it("does not repeat lines if logrotate's copytruncate makes a copy that lacks the last line already read", function()
    for _, count in ipairs { 3, 3000 } do
      logs:append("app.log", lines(1, count))
      logs:copy("app.log", "app.log.1")
      logs:append("app.log", lines(count + 1, count + 1))
      local reader <const> = logs:reader("app.log*"):once()
      helper.write(logs:path "app.log", lines(count + 2, count + 2))
      reader:once()
      logs:run "gzip app.log.1"
      assert.same(numbers(1, count + 2), reader:once():field "n")
      logs:run "rm app.log*"
    end
  end)

  it("reads the rotated files of a log that was empty when the workflow stopped", function()
    logs:empty "app.log"
    local reader <const> = logs:reader("app.log"):once()
    logs:append("app.log", lines(1, 2))
    logs:run "mv app.log app.log.1 && gzip app.log.1"
    logs:append("app.log", lines(3, 3))
    assert.same({ 1, 2, 3 }, reader:once():once():field "n")
  end)

  it("reads lines from the rotated copy if the log was written and truncated before the first read", function()
    logs:run "mkdir old"
    logs:empty "app.log"
    local reader <const> = logs:reader("app.log"):open():at_hand(9)
    file_clock.tick()
    logs:append("app.log", lines(1, 2))
    logs:copy("app.log", "old/app.log.1")
    file_clock.tick()
    helper.write(logs:path "app.log", lines(3, 3))
    assert.same({ 1, 2, 3 }, reader:until_count(3):close():once():field "n")
  end)

  it("reads a rotated file that it discovers only after it has already read newer lines from the "
    .. "current log", function()
    logs:append("app.log", lines(0, 0))
    local reader <const> = logs:reader("app.log", { rotated_to = { "old" } }):open():until_count(1):at_hand(9)
    file_clock.tick()
    logs:run "mkdir old"
    logs:append("old/app.log.1", lines(2, 2))
    file_clock.tick()
    logs:append("app.log", lines(1, 1))
    local tail <const> = select(2, next(reader.handle.tracked.tails))
    reader.handle.tracked:enqueue(tail) -- Makes the source read the log before it scans the directory.
    local numbers_read <const> = reader:at_hand(1):close():once():field "n"
    table.sort(numbers_read)
    assert.same({ 0, 1, 2 }, numbers_read)
  end)

  it("reads lines appended to a rotated file before those of the new log, even if that log is busy", function()
    logs:run "mkdir old"
    logs:append("app.log", lines(1, 1))
    local reader <const> = logs:reader("app.log"):open():until_count(1):close()
    logs:run "mv app.log old/app.log.1 && touch app.log"
    local handle <const> = reader:open():at_hand(9).handle
    -- Disables directory scans while the lines are written.
    handle.next_scan_ms, handle.idle_scan_ms = math.huge, math.huge
    file_clock.tick()
    logs:append("old/app.log.1", lines(2, 2))
    for n = 3, 9 do
      logs:append("app.log", lines(n, n))
      handle.tracked:enqueue_path(logs:path "app.log")
      reader:at_hand(9)
    end
    handle.next_scan_ms, handle.idle_scan_ms = 0, 0
    assert.same(numbers(1, 9), reader:until_count(9):close():field "n")
  end)

  it("does not skip app.log.1 if the older app.log.2 was compressed after app.log.1 was created", function()
    logs:append("app.log", lines(1, 2))
    local reader <const> = logs:reader("app.log"):once()
    logs:rename("app.log", "app.log.2")
    logs:append("app.log.1", lines(3, 4))
    file_clock.tick()
    logs:run "gzip app.log.2"
    logs:append("app.log", lines(5, 5))
    reader:open():at_hand(1):close() -- Reads one batch, so that only the position of the compressed file is stored.
    assert.same(numbers(1, 5), reader:once():field "n")
  end)

  it("stops watching directories that no longer contain its files", function()
    logs:run "mkdir a b"
    logs:append("a/app.log", lines(1, 1))
    local reader <const> = logs:reader("*/app.log"):open():until_count(1)
    logs:run "rm -r a"
    logs:append("b/app.log", lines(2, 2))
    reader:until_count(2)
    helper.wait_until("the watch to close", 20, function()
      return select(2, table.concat(helper.new_handles(handles)):gsub("fs_event", "")) == 2
    end)
    reader:close()
  end)

  it("rejects only the line that exceeds record_max in a compressed file, and reads the other lines", function()
    logs:append("a", lines(1, 2) .. ('{"n":"%s"}\n'):format(("x"):rep(500000)) .. lines(3, 4) .. ("y"):rep(300000))
    logs:run "gzip a"
    local reader <const> = logs:reader("a.gz", { record_max = 100000, format = "jsonl" }):open():until_count(3):close()
    assert.same(numbers(1, 4), reader:once():once():field "n")
    assert.equal(2, #reader.failures)
    assert.matches("line 3 of .* has 500008 bytes", reader.failures[1].reason)
  end)

  it("returns an empty first batch if a destination's checkpoint is at offset 0, "
    .. "from when the file was empty", function()
    logs:empty "app.log"
    local part <const>, stop = next(logs:reader("app.log"):once().positions)
    logs:append("app.log", lines(1, 2))
    local reader <const> = logs:reader("app.log"):open { stops = { [part] = { stop } } }
    assert.same({}, reader:at_hand(1).rows)
    assert.same({ 1, 2 }, reader:until_count(2):close():field "n")
  end)

  it("resumes from read positions in the format of the first release", function()
    for _, pattern in ipairs { "app.log", "app.log*" } do
      logs:append("app.log", lines(1, 2))
      local reader <const> = logs:reader(pattern):once()
      logs:rename("app.log", "app.log.1")
      logs:append("app.log", lines(3, 4))
      for _, position in pairs(reader:once().positions) do
        position.path, position.file, position.origin = position.file or position.path, nil, nil
        position.born, position.since, position.digest = nil, nil, nil
      end
      logs:append("app.log", lines(5, 5))
      logs:run "mv app.log.1 app.log.2 && gzip app.log.2 && mv app.log app.log.1"
      logs:append("app.log", lines(6, 6))
      assert.same(numbers(1, 6), reader:once():once():field "n")
      logs:run "rm app.log*"
    end
  end)

  it("resumes at its stored position after the log directory is copied and the original is deleted", function()
    logs:run "mkdir a"
    logs:append("a/app.log", lines(1, 2))
    local reader <const> = logs:reader("*/app.log"):once()
    logs:run "cp -r a b && rm -r a"
    logs:append("b/app.log", lines(3, 3))
    assert.same({ 1, 2, 3 }, reader:once():field "n")
  end)

  it("ignores a rotated file that is a symlink out of the directory if follow_links is false", function()
    logs:run "mkdir in"
    logs:append("in/app.log", lines(1, 1))
    local reader <const> = logs:reader("in/app.log", { follow_links = false }):once()
    logs:append("outside", lines(90, 90))
    logs:run "mv in/app.log in/app.log.2 && ln -s ../outside in/app.log.1"
    logs:append("in/app.log", lines(2, 2))
    assert.same({ 1, 2 }, reader:once():field "n")
  end)

  it("reads a replaced file again even if only bytes in its middle differ", function()
    for _, command in ipairs { "mv new stock", "cp new stock", "gzip <new >stock" } do
      export("new", 1201)
      logs:run(command)
      local reader <const> = logs:reader("stock"):once()
      export("new", 7777)
      logs:run(command)
      assert.equal(802, #reader:once():once().rows, command)
      logs:run "rm stock"
    end
  end)

  it("detects compression by a file's content, not by its name", function()
    logs:append("a", lines(1, 2))
    logs:run "gzip <a >packed.log"
    logs:append("plain.gz", lines(3, 4))
    assert.same(numbers(1, 4), logs:reader("p*"):once():once():field "n")
  end)

  it("skips the files that match `exclude`", function()
    logs:run "mkdir -p in/old/deep"
    for n, name in ipairs { "in/a.log", "in/b.tmp", "in/old/c.log", "in/old/deep/d.log" } do
      logs:append(name, lines(n, n))
    end
    assert.same({ 1 }, logs:reader("in/**/*", { exclude = { "*.tmp", "./in/old/**" } }):once():field "n")
  end)

  it("reads an old file's unterminated last line, but waits for the newline in a log that has grown", function()
    logs:append("log.jsonl", lines(1, 1))
    logs:age("log.jsonl", 7200)
    local reader <const> = logs:reader("*.jsonl"):once()
    logs:append("log.jsonl", '{"n":')
    logs:age("log.jsonl", 3600)
    logs:append("old.jsonl", '{"n":2}')
    logs:age("old.jsonl", 1800)
    reader:open():until_count(2)
    logs:append("log.jsonl", "3}\n")
    assert.same({ 1, 2, 3 }, reader:until_count(3):close():field "n")
  end)

  it("reports an unparsable file in each run, reads the other files, and reads it once it is replaced", function()
    logs:append("a.jsonl", ("\0\1\2\3\255"):rep(100) .. "\n")
    logs:append("b.jsonl", lines(1, 1))
    logs:run "touch -d '1 hour ago' *"
    local workflow <const> = helper.write(logs:path "w.lua", 'return { { "file", path = "*.jsonl" }, { "stdout" } }')
    for _, expected in ipairs { lines(1, 1), "" } do
      local ran <const> = helper.run { "workflow", "run", workflow, "--once", "--data", logs:path "data" }
      assert.same({ 1, expected }, { ran.status, ran.out }, ran.err)
      assert.matches("a.jsonl", ran.err)
    end
    local reader <const> = logs:reader("*.jsonl"):open():until_count(2)
    assert.matches("a file that cannot be read .*a%.jsonl", (source.waits_for(reader.handle)))
    helper.write(logs:path "a.jsonl", lines(2, 2))
    assert.same({ 1, 2 }, reader:until_count(3):field "n")
    assert.is_nil(source.waits_for(reader.handle))
    reader:close()
  end)

  it("reads a quiet file while another one always has a backlog", function()
    logs:append("busy.jsonl", lines(1, 1000))
    local reader <const> = logs:reader("*.jsonl"):open({ batch_size = 64 }):until_count(1)
    logs:append("quiet.jsonl", '{"quiet":true}\n')
    helper.wait_until("the quiet file", 20, function()
      logs:append("busy.jsonl", lines(1, 20))
      return reader:at_hand(1).rows[#reader.rows].quiet
    end)
    reader:close()
  end)

  it("executes a number of Lua instructions that grows only linearly with the number of files", function()
    -- Half of the files are unrelated, and half are rotated files of one log.
    local function fill(count, first)
      for n = first, first + count - 1 do
        logs:append((n % 2 == 0 and "%d/part-%d.jsonl" or "%d/events.log.%d"):format(count, 9999 - n), lines(n, n))
      end
    end
    local function cost(count)
      logs:run(("mkdir %d"):format(count))
      fill(count, count + 1)
      local reader <const>, thousands = logs:reader(count .. "/*"), 0
      task.spawn(function()
        debug.sethook(function() thousands = thousands + 1 end, "", 1000)
        reader:once():once()
        logs:run(("rm %d/*"):format(count))
        fill(count, 1)
        reader:once()
        debug.sethook()
      end):join()
      assert.equal(2 * count, #reader.rows)
      return thousands
    end
    assert.is_true(cost(900) < 1.6 * 3 * cost(300))
  end)

  describe("with mode = whole", function()
    it("waits until a file has stopped changing, and needs no final newline", function()
      logs:append("a.csv", "n,name\n1,Ada\n2,B")
      local reader <const> = logs:reader("*.csv", { mode = "whole", min_age = 600 }):open():at_hand(9)
      assert.same({}, reader.rows)
      logs:append("a.csv", "o")
      logs:age "a.csv"
      assert.same({ "Ada", "Bo" }, reader:until_count(2):close():once():field "name")
    end)

    it("reads a file again after its content changes, but not after a rename or a touch", function()
      export("a.jsonl", 1201)
      logs:age "a.jsonl"
      local reader <const>, time <const> = logs:reader("*.jsonl", { mode = "whole", min_age = 0 }):once(),
        uv.fs_stat(logs:path "a.jsonl").mtime.sec
      export("a.jsonl", 7777)
      assert(uv.fs_utime(logs:path "a.jsonl", time, time))
      assert.equal(802, #reader:once().rows)
      logs:run "cp a.jsonl new && mv new a.jsonl"
      reader:once()
      logs:run "mv a.jsonl b.jsonl && touch b.jsonl"
      assert.equal(802, #reader:once().rows)
      reader:open()
      logs:append("b.jsonl", lines(1, 1))
      assert.equal(1204, #reader:until_count(1204):close():once().rows)
    end)

    it("resumes in the middle of a file, and reads a copy with another name as a new file", function()
      logs:append("a.jsonl", lines(1, 20000))
      logs:run "gzip a.jsonl"
      local reader <const> = logs:reader("*.gz", { mode = "whole", min_age = 0 }):open():until_count(1):close()
      assert.same(numbers(1, 20000), reader:once():once():field "n")
      logs:copy("a.jsonl.gz", "b.jsonl.gz")
      assert.equal(40000, #reader:once().rows)
    end)
  end)
end)
