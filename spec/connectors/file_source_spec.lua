-- Checks that no record is lost or duplicated if a file is renamed, copied, truncated or deleted, or its inode is
-- reused, both while the source is running and while it is stopped.

local log_files = require "spec.support.logs"
local file = require "connectors.file"
local helper = require "spec.support.helper"
local lanes = require "connectors.file.position_slots"
local task = require "mycorrizal.task"
local uv = require "luv"

local lines, numbers = log_files.lines, log_files.numbers

describe("a file that the file source reads", function()
  local logs, handles

  before_each(function()
    logs, handles = log_files.new(), helper.open_handles()
  end)
  after_each(function()
    assert.same({}, helper.new_handles(handles))
    logs:close()
  end)

  local function sorted(values)
    table.sort(values)
    return values
  end
  it("yields its existing lines, and lines that are appended later", function()
    logs:append("app.jsonl", lines(1, 3))
    local tail <const> = logs:reader("*.jsonl"):open():until_count(3)
    logs:append("app.jsonl", lines(4, 4))
    tail:until_count(4)
    logs:append("app.jsonl", '{"n":')
    logs:append("app.jsonl", "5}\n")
    tail:until_count(5)
    logs:append("new.jsonl", lines(6, 6))
    tail:until_count(6):close()
    assert.same(numbers(1, 6), tail:field("n"))
  end)

  it("is resumed at that file's stored read position after a restart", function()
    logs:append("a.jsonl", lines(1, 2))
    logs:append("b.jsonl", lines(3, 4))
    local tail <const> = logs:reader("*.jsonl"):once()
    logs:append("a.jsonl", lines(5, 5))
    logs:append("b.jsonl", lines(6, 6))
    logs:append("c.jsonl", lines(7, 7))
    tail:once():once()
    assert.same(numbers(1, 7), sorted(tail:field("n")))
  end)

  it("is read again after a restart if its read position was not stored", function()
    logs:append("a.jsonl", lines(1, 2))
    local tail <const> = logs:reader("*.jsonl"):open()
    tail:lose()
    tail:close():once()
    assert.same({ 1, 2 }, tail:field("n"))
  end)

  it("yields only new lines with start = 'now', including those written while the source is stopped", function()
    logs:append("a.jsonl", lines(1, 2))
    local tail <const> = logs:reader("*.jsonl"):open { start = "now", once = true }
    tail:to_end():close()
    logs:append("a.jsonl", lines(3, 3))
    tail:once()
    assert.same({ 3 }, tail:field("n"))
  end)

  describe("and that is rotated by renaming", function()
    it("during reading still yields the lines that are appended to the renamed file", function()
      logs:append("app.jsonl", lines(1, 2))
      local tail <const> = logs:reader("app.jsonl"):open():until_count(2)
      logs:rename("app.jsonl", "app.jsonl.1")
      logs:append("app.jsonl.1", lines(3, 3))
      logs:append("app.jsonl", lines(4, 4))
      tail:until_count(4)
      logs:append("app.jsonl.1", lines(5, 5))
      tail:until_count(5):close():once()
      assert.same(numbers(1, 5), tail:field("n"))
    end)

    it("while the source is stopped loses no line, even if the new name does not match the path pattern", function()
      for _, pattern in ipairs { "app.jsonl*", "app.jsonl" } do
        logs:append("app.jsonl", lines(1, 2))
        local tail <const> = logs:reader(pattern):once()
        logs:append("app.jsonl", lines(3, 3))
        logs:rename("app.jsonl", "app.jsonl.1")
        logs:append("app.jsonl", lines(4, 4))
        tail:once():once()
        assert.same(numbers(1, 4), tail:field("n"), pattern)
        logs:run "rm app.jsonl*"
      end
    end)

    it("several times while the source is stopped yields all lines in order", function()
      logs:append("app.jsonl", lines(1, 2))
      logs:age("app.jsonl", 300)
      local tail <const> = logs:reader("app.jsonl"):once()
      logs:append("app.jsonl", lines(3, 3))
      logs:age("app.jsonl", 200)
      logs:rename("app.jsonl", "app.jsonl.2")
      logs:append("app.jsonl.1", lines(4, 4))
      logs:age("app.jsonl.1", 100)
      logs:append("app.jsonl", lines(5, 5))
      tail:once():once()
      assert.same(numbers(1, 5), tail:field("n"))
    end)

    it("after it was read completely is not delivered again", function()
      logs:append("app.jsonl", lines(1, 2))
      local tail <const> = logs:reader("app.jsonl*"):open():until_count(2)
      logs:rename("app.jsonl", "app.jsonl.1")
      logs:append("app.jsonl", lines(3, 3))
      tail:until_count(3):close()
      tail:open():close()
      tail:once()
      assert.same({ 1, 2, 3 }, tail:field("n"))
    end)
  end)

  describe("and that is rotated by copying and truncating", function()
    it("during reading yields each line once", function()
      for _, pattern in ipairs { "app.jsonl*", "app.jsonl" } do
        logs:append("app.jsonl", lines(1, 3))
        local tail <const> = logs:reader(pattern):open():until_count(3)
        logs:copy("app.jsonl", "app.jsonl.1")
        logs:empty("app.jsonl")
        logs:append("app.jsonl", lines(4, 4))
        tail:until_count(4):close():once()
        assert.same(numbers(1, 4), tail:field("n"), pattern)
        logs:run "rm app.jsonl*"
      end
    end)

    it("while the source is stopped yields its remaining lines from the copy", function()
      for _, pattern in ipairs { "app.jsonl*", "app.jsonl" } do
        logs:append("app.jsonl", lines(1, 3))
        local tail <const> = logs:reader(pattern):once()
        logs:append("app.jsonl", lines(4, 5))
        logs:copy("app.jsonl", "app.jsonl.1")
        logs:empty("app.jsonl")
        logs:append("app.jsonl", lines(6, 6))
        tail:once():once()
        assert.same(numbers(1, 6), tail:field("n"), pattern)
        logs:run "rm app.jsonl*"
      end
    end)

    it("is read again from its start, even if it outgrows its old size before the source notices", function()
      logs:append("app.jsonl", lines(1, 3))
      local tail <const> = logs:reader("app.jsonl"):once()
      logs:empty("app.jsonl")
      logs:append("app.jsonl", lines(4, 20))
      tail:once()
      assert.same(numbers(1, 20), tail:field("n"))
    end)

    it("yields each line once, even if the source sees the copy while the copy is incomplete", function()
      logs:append("app.jsonl", lines(1, 3))
      local tail <const> = logs:reader("app.jsonl*"):open():until_count(3)
      logs:append("app.jsonl.1", '{"n":1}\n{"n"') -- The copy is still incomplete.
      logs:append("app.jsonl", lines(4, 4))
      tail:until_count(4)
      logs:copy("app.jsonl", "app.jsonl.1")
      logs:empty("app.jsonl")
      logs:append("app.jsonl", lines(5, 5))
      tail:until_count(5):close():once()
      assert.same(numbers(1, 5), tail:field("n"))
    end)

    it("yields no record for the NUL bytes that a writer without O_APPEND leaves at its start", function()
      local out <close> = assert(io.open(logs:path "app.jsonl", "wb"))
      out:setvbuf("no")
      out:write(lines(1, 3000))
      local tail <const> = logs:reader("app.jsonl"):open():until_count(3000)
      logs:empty("app.jsonl")
      out:write(lines(3001, 3002))
      tail:until_count(3002)
      out:write(lines(3003, 3003))
      tail:until_count(3003):close():once()
      assert.same(numbers(1, 3003), tail:field("n"))
      assert.same({}, tail.failures)
    end)
  end)

  it("is read to its end if it is deleted while it is open", function()
    logs:append("app.jsonl", lines(1, 20000))
    local tail <const> = logs:reader("app.jsonl"):open()
    assert(uv.fs_unlink(logs:path "app.jsonl"))
    logs:append("app.jsonl", lines(20001, 20001))
    tail:until_count(20001):close()
    assert.same(numbers(1, 20001), tail:field("n"))
  end)

  it("causes a warning if it is deleted with unread data while the source is stopped", function()
    logs:append("app.jsonl", lines(1, 20000))
    local tail <const> = logs:reader("app.jsonl"):open():until_count(1):close()
    assert(uv.fs_unlink(logs:path "app.jsonl"))
    logs:append("app.jsonl", lines(1, 1))
    tail:once()
    local unread <const> = #lines(1, 20000) - #lines(1, #tail.rows - 1)
    local sentence <const> = "warn: %s no longer exists, and at least %d bytes of it were never read"
    assert.same({ sentence:format(logs:path "app.jsonl", unread) }, { tail.said[2] })
  end)

  it("is treated as a new file if its inode is reused", function()
    logs:append("app.jsonl", lines(1, 3))
    local tail <const> = logs:reader("*.jsonl"):once()
    local inode <const> = uv.fs_stat(logs:path "app.jsonl").ino
    for _, position in pairs(tail.positions) do assert.equal(inode, position.inode) end
    -- Simulates a reused inode with another name and content, because inode reuse depends on the file system.
    logs:rename("app.jsonl", "other.jsonl")
    helper.write(logs:path "other.jsonl", lines(11, 16))
    tail:once()
    assert.same({ 1, 2, 3, 11, 12, 13, 14, 15, 16 }, tail:field("n"))
  end)

  it("is treated as the same file if a program replaces it with a longer version", function()
    logs:append("app.jsonl", lines(1, 3))
    local tail <const> = logs:reader("app.jsonl"):open():until_count(3)
    helper.write(logs:path "fresh", lines(1, 5))
    logs:rename("fresh", "app.jsonl")
    tail:until_count(5):close()
    helper.write(logs:path "fresh", lines(1, 7))
    logs:rename("fresh", "app.jsonl")
    tail:once()
    assert.same(numbers(1, 7), tail:field("n"))
  end)

  describe("and that has an unterminated or very long line", function()
    it("yields that line without its newline if the file is old, and also the lines appended later", function()
      logs:append("a.jsonl", '{"n":1}\n{"n":2}')
      logs:age("a.jsonl")
      local tail <const> = logs:reader("*.jsonl"):once()
      logs:append("a.jsonl", "\n" .. lines(3, 3))
      tail:once()
      assert.same({ 1, 2, 3 }, tail:field("n"))
    end)

    it("does not yield half of a line that is still being written", function()
      logs:append("a.jsonl", lines(1, 1))
      logs:age("a.jsonl")
      local tail <const> = logs:reader("*.jsonl"):open { once = true }
      logs:append("a.jsonl", '{"n":')
      logs:age("a.jsonl", -3600) -- A time in the future makes the file recent, however slow the test is.
      tail:until_count(1)
      local reading <const> = task.spawn(tail.to_end, tail)
      for _ = 1, 20 do task.yield() end
      logs:append("a.jsonl", "2}\n")
      reading:join()
      tail:close()
      assert.same({ 1, 2 }, tail:field("n"))
      assert.same({}, tail.failures)
    end)

    it("yields a line of 3 MB as one record", function()
      logs:append("a.jsonl", ('{"n":1,"text":"%s"}\n{"n":2}\n'):format(("x"):rep(3000000)))
      local tail <const> = logs:reader("*.jsonl"):once()
      assert.same({ 1, 2 }, tail:field("n"))
      assert.equal(3000000, #tail.rows[1].text)
    end)

    it("has only the line above record_max rejected, with an error that gives the line's start, "
      .. "length and offset", function()
      logs:append("a.jsonl", lines(1, 1) .. ("y"):rep(300000) .. "\n" .. lines(2, 2))
      local tail <const> = logs:reader("*.jsonl", { record_max = 100000 }):once():once()
      assert.same({ 1, 2 }, tail:field("n"))
      assert.equal(1, #tail.failures)
      assert.equal(("line 2 of %s/a.jsonl has 300000 bytes, which exceeds record_max (100000 bytes)")
        :format(logs.folder),
        tail.failures[1].reason)
      assert.matches('"begin":"yyy', tail.failures[1].line)
      assert.matches('"offset":8', tail.failures[1].line)
    end)
  end)

  it("through a dangling symlink is read once the symlink's target exists", function()
    logs:append("a.jsonl", lines(1, 1))
    logs:run "ln -s nowhere.jsonl b.jsonl"
    local tail <const> = logs:reader("*.jsonl"):open():until_count(1)
    logs:append("nowhere.jsonl", lines(2, 2))
    tail:until_count(2):close()
    assert.same({ 1, 2 }, tail:field("n"))
  end)

  it("is read completely if only a part of it is in the page cache", function()
    logs:append("a.jsonl", lines(1, 200000))
    logs:run "sync a.jsonl && dd if=a.jsonl iflag=nocache count=0 2>/dev/null && head -c 50000 a.jsonl >/dev/null"
    logs:age "a.jsonl"
    assert.same(numbers(1, 200000), logs:reader("*.jsonl"):once():field("n"))
  end)

  it("has a lag that equals the number of its unread bytes", function()
    logs:append("a.jsonl", lines(1, 9))
    local tail <const> = logs:reader("*.jsonl"):open()
    assert.equal(72, file.source.lag(tail.handle))
    tail:until_count(9)
    assert.equal(0, file.source.lag(tail.handle))
    tail:close()
  end)

  it("is found each time if it is repeatedly created and deleted", function()
    local tail <const> = logs:reader("app.jsonl"):open()
    for n = 1, 20 do
      logs:append("app.jsonl", lines(n, n))
      tail:until_count(n)
      assert(uv.fs_unlink(logs:path "app.jsonl"))
    end
    tail:close()
    assert.same(numbers(1, 20), tail:field("n"))
  end)

  it("reuses the stored position entry of a deleted file, so 1,000 successive files need only 65 entries", function()
    local kept <const> = lanes.new({}, {})
    local parts, count = {}, 0
    for n = 1, 1000 do
      local part, turn = kept:allocate()
      count = count + (parts[part] and 0 or 1)
      parts[part] = true
      local position <const> = {
        path = "/log/app", device = 1, inode = n, turn = turn, offset = n, head = "", tail = "",
      }
      kept:acknowledge(part, position)
      kept:mark_reusable(kept:release(part, position))
    end
    assert.equal(65, count)
    assert.equal(1000, kept:find_by_file("1:1000").position.inode)
    assert.is_nil(kept:find_by_file "1:900")
  end)
end)
