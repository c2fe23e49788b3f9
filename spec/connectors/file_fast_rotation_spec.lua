-- Checks that the file source does not stall if a log is rotated faster than the source can scan the directory or store
-- its positions.

local file <const> = require "mycorrizal.io.file"
local file_clock <const> = require "spec.support.file_clock"
local log_files <const> = require "spec.support.logs"
local windows_file_rules <const> = require "spec.support.windows_file_rules"

local GENERATIONS <const> = 12

local function define_tests(file_system)
  local logs, reader, revert_rules, originals, written

  local function rotate_and_write()
    for number = written, 1, -1 do os.rename(logs:path("app.log." .. number), logs:path("app.log." .. number + 1)) end
    logs:rename("app.log", "app.log.1")
    file_clock.tick()
    written = written + 1
    logs:append("app.log", log_files.lines(written, written))
  end

  local function scan() reader.handle.finder:scan() end

  before_each(function()
    revert_rules, logs, written = file_system and windows_file_rules.apply(file_system), log_files.new(), 1
    originals = { read = file.read, stat = file.stat }
    logs:append("app.log", log_files.lines(1, 1))
    reader = logs:reader("app.log"):once()
    for _ = 1, GENERATIONS do rotate_and_write() end
    reader:open():at_hand(100)
  end)
  after_each(function()
    file.read, file.stat = originals.read, originals.stat
    if revert_rules then revert_rules() end
    reader:close()
    logs:close()
  end)

  local function assert_exact()
    assert.same(log_files.numbers(1, written), reader:close():once():field "n")
  end

  it("is read without loss if it is rotated while each directory scan is comparing file contents", function()
    for _ = 1, 3 do
      rotate_and_write()
      rotate_and_write()
      local listed <const> = written
      for _ = 1, 3 do
        file.read = function(...)
          file.read = originals.read
          rotate_and_write()
          return originals.read(...)
        end
        scan()
        file.read = originals.read
        -- Disables further scans, so that no scan without a rotation can hide a stall.
        reader.handle.next_scan_ms, reader.handle.idle_scan_ms = math.huge, math.huge
        reader:at_hand(100)
      end
      assert.is_true(#reader.rows >= listed, ("%d of %d lines"):format(#reader.rows, listed))
    end
    assert_exact()
  end)

  it("is read without loss if the file source can read only three batches between rotations", function()
    for _ = 1, 5 do
      rotate_and_write()
      scan()
      assert.equal(written, #reader:at_hand(3).rows)
    end
    local files <const> = {}
    for _, position in pairs(reader:at_hand(100).positions) do files[position.file or position.path] = true end
    for number = 1, written - 1 do assert.is_true(files[logs:path("app.log." .. number)]) end
    assert_exact()
  end)

  -- Scans the directory, and calls `rotate` after every `period` calls of stat() on a rotated file.
  local function scan_slowly(period, rotate)
    local calls = 0
    file.stat = function(path)
      local results <const> = table.pack(originals.stat(path))
      if path:find "app%.log%.%d" then
        calls = calls + 1
        if calls % period == 0 then rotate() end
      end
      return table.unpack(results, 1, results.n)
    end
    scan()
    file.stat = originals.stat
    -- Disables further scans, so that no scan without a rotation can hide a stall.
    reader.handle.next_scan_ms, reader.handle.idle_scan_ms = math.huge, math.huge
    reader:at_hand(200)
  end

  for _, period in ipairs { 5, 11 } do
    it(("is read without loss if it is rotated each time that a directory scan has "
      .. "examined %d files"):format(period), function()
      rotate_and_write()
      scan_slowly(period, rotate_and_write)
      for _ = 1, 3 do
        local listed <const> = written
        scan_slowly(period, rotate_and_write)
        assert.same(log_files.numbers(1, listed), reader:field "n")
      end
      assert_exact()
    end)
  end

  it("is read without loss if its rotated files are renamed to lower numbers during a directory scan", function()
    local function rotate_downwards()
      for number = 1, GENERATIONS + 40 do
        os.rename(logs:path("app.log." .. number + 1), logs:path("app.log." .. number))
      end
      logs:rename("app.log", "app.log." .. GENERATIONS + 40)
      file_clock.tick()
      written = written + 1
      logs:append("app.log", log_files.lines(written, written))
    end
    logs:run "rm app.log.*"
    for _ = 1, 6 do rotate_downwards() end
    for _ = 1, 3 do scan_slowly(GENERATIONS + 37, rotate_downwards) end
    assert_exact()
  end)

  it("causes a warning if it has compressed rotated files and is rotated during 20 directory scans in a row", function()
    logs:empty "app.log.99.gz"
    rotate_and_write()
    for _ = 1, 20 do
      local is_rotated = false
      scan_slowly(1, function()
        if not is_rotated then rotate_and_write() end
        is_rotated = true
      end)
    end
    assert.matches("a log was rotated during each of the last 20 scans", table.concat(reader.said, "\n"))
    assert_exact()
  end)
end

describe("a frequently rotated log", function() define_tests() end)
describe("a frequently rotated log on Windows", function() define_tests "FAT" end)
