-- Simulates two Windows behaviours that neither Linux nor Wine has: a byte-range lock makes reads fail, and a file's
-- creation time is unusable. Checks that a log is not read again from its start, retains its CSV columns, and is not
-- mistaken for a deleted file that had the same file ID.

local file <const> = require "mycorrizal.io.file"
local file_clock <const> = require "spec.support.file_clock"
local log_files <const> = require "spec.support.logs"
local windows_file_rules <const> = require "spec.support.windows_file_rules"

describe("the file source", function()
  it("does not restart from the beginning of a log that another program has locked at startup", function()
    local logs <const>, read <const> = log_files.new(), file.read
    finally(function()
      file.read = read
      logs:close()
    end)
    logs:append("app.log", log_files.lines(1, 200))
    local reader <const> = logs:reader("app.log"):once()
    logs:append("app.log", log_files.lines(201, 202))

    local successes = 1 -- The lock begins after the file was opened, and before its content is compared.
    file.read = function(...)
      successes = successes - 1
      if successes >= 0 then return read(...) end
      return nil, "read: another program has locked the file", "EIO", "EBUSY"
    end
    reader:open { once = true }
    file.read = read
    assert.same(log_files.numbers(1, 202), reader:to_end():close():field "n")
  end)

  it("does not read a rotated copy twice if its compressed version gets an earlier modification time", function()
    local logs <const>, revert_rules <const> = log_files.new(), windows_file_rules.apply "NTFS"
    logs:append("app.log", log_files.lines(1, 200))
    local reader <const> = logs:reader("app.log"):open()
    finally(function()
      revert_rules()
      reader:close()
      logs:close()
    end)
    file_clock.tick()
    logs:run "touch -r app.log written && cp app.log app.log.1 && : >app.log"
    reader:until_count(200):at_hand(100)
    logs:run "gzip -k app.log.1 && touch -r written app.log.1.gz && rm app.log.1"
    logs:append("app.log", log_files.lines(201, 201))
    reader.handle.finder:scan()
    assert.same(log_files.numbers(1, 201), reader:until_count(201):field "n")
  end)

  it("reads a log that grows during every scan, on a file system without creation times", function()
    local logs <const>, revert_rules <const> = log_files.new(), windows_file_rules.apply "FAT"
    logs:empty "app.log"
    local reader <const> = logs:reader("app.log"):open():at_hand(100)
    finally(function()
      revert_rules()
      reader:close()
      logs:close()
    end)
    for n = 1, 9, 2 do
      logs:append("app.log", log_files.lines(n, n))
      reader.handle.finder:scan()
      logs:append("app.log", log_files.lines(n + 1, n + 1))
      -- Disables further scans, so that no scan of an unchanged log can hide a stall.
      reader.handle.next_scan_ms, reader.handle.idle_scan_ms = math.huge, math.huge
      reader:at_hand(100)
    end
    assert.same(log_files.numbers(1, 10), reader:field "n")
    assert.not_matches("warn", table.concat(reader.said))
  end)

  it("reads lines in order if an empty log is rotated and then appended to, "
    .. "on a file system without creation times", function()
    local logs <const>, revert_rules <const> = log_files.new(), windows_file_rules.apply "FAT"
    finally(function()
      revert_rules()
      logs:close()
    end)
    logs:empty "app.log"
    local reader <const> = logs:reader("app.log"):once()
    logs:rename("app.log", "app.log.1")
    logs:append("app.log", log_files.lines(1, 1))
    reader:once()
    logs:append("app.log.1", log_files.lines(2, 2))
    file_clock.tick()
    logs:append("app.log", log_files.lines(3, 3))
    logs:run "mv app.log.1 app.log.2 && mv app.log app.log.1"
    logs:append("app.log", log_files.lines(4, 4))
    assert.same({ 1, 2, 3, 4 }, reader:once():field "n")
  end)

  it("retains the columns of a CSV log after copytruncate, on a file system without creation times", function()
    local logs <const>, revert_rules <const> = log_files.new(), windows_file_rules.apply "FAT"
    finally(function()
      revert_rules()
      logs:close()
    end)
    logs:append("app.log", "name,city\na,Rome\n")
    local reader <const> = logs:reader("app.log", { format = "csv" }):once()
    logs:run "cp app.log app.log.1 && : >app.log"
    logs:append("app.log", "b,Oslo\nc,Bern\n")
    assert.same({ "a", "b", "c" }, reader:once():field "name")
  end)
end)

describe("the file source, when Windows reuses a file ID (inode number),", function()
  local HEADER <const> = '{"header":true}\n'
  local logs, reader, revert_rules

  before_each(function() logs, revert_rules = log_files.new(), windows_file_rules.apply "FAT" end)
  after_each(function()
    revert_rules()
    reader:close()
    logs:close()
  end)

  local function write(name, text)
    file_clock.tick()
    logs:append(name, text)
  end

  -- Deletes the file `former`, and creates the empty file `name` with its ID.
  local function reuse_id(former, name)
    logs:rename(former, name)
    logs:empty(name)
  end

  local function scan_and_read()
    reader.handle.finder:scan()
    reader:at_hand(100)
  end

  local function numbers()
    local found <const> = {}
    for _, row in ipairs(reader:close():once().rows) do found[#found + 1] = row.n or "header" end
    return found
  end

  it("does not read lines twice if a compressed file gets the ID of a deleted empty log", function()
    write("app.log", log_files.lines(1, 2))
    reader = logs:reader("app.log"):open():at_hand(100)
    logs:run "mv app.log app.log.1 && touch app.log"
    scan_and_read()
    reuse_id("app.log", "app.log.2.gz")
    logs:run "gzip <app.log.1 >app.log.2.gz && touch -r app.log.1 app.log.2.gz && rm app.log.1"
    write("app.log", log_files.lines(3, 4))
    scan_and_read()
    assert.same({ 1, 2, 3, 4 }, numbers())
  end)

  it("reads rotated files in order if the newer rotated file has the same ID and header line as the "
    .. "deleted log", function()
    write("app.log", HEADER)
    reader = logs:reader("app.log"):once()
    write("app.log", log_files.lines(1, 2))
    logs:run "gzip <app.log >app.log.2.gz"
    reuse_id("app.log", "app.log.1")
    write("app.log.1", HEADER .. log_files.lines(3, 4))
    write("app.log", HEADER .. log_files.lines(5, 6))
    assert.same({ "header", 1, 2, "header", 3, 4, "header", 5, 6 }, numbers())
  end)

  it("reads a new rotated file that has the ID and the name of a file that was already read", function()
    write("app.log", log_files.lines(1, 2))
    reader = logs:reader("app.log"):open():at_hand(100)
    logs:rename("app.log", "app.log.1")
    write("app.log", log_files.lines(3, 4))
    scan_and_read()
    logs:run "gzip <app.log.1 >app.log.3.gz && touch -r app.log.1 app.log.3.gz && mv app.log app.log.2"
    reuse_id("app.log.1", "app.log.1")
    write("app.log.1", log_files.lines(5, 9))
    write("app.log", log_files.lines(10, 11))
    scan_and_read()
    assert.same(log_files.numbers(1, 11), numbers())
  end)

  it("does not repeat a rotated file's lines after it is compressed and a new file gets its ID and name", function()
    write("app.log", "")
    reader = logs:reader("app.log"):open():at_hand(100)
    write("app.log.1", log_files.lines(1, 2))
    scan_and_read()
    logs:run "gzip <app.log.1 >app.log.2.gz && touch -r app.log.1 app.log.2.gz"
    reuse_id("app.log.1", "app.log.1")
    scan_and_read()
    assert.same({ 1, 2 }, numbers())
  end)
end)
