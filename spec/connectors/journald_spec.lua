-- Tests the journald source with the real journalctl, on journal files in a temporary directory.

package.path = package.path:find("./modules/?.lua", 1, true) and package.path
  or "./modules/?.lua;./modules/?/init.lua;" .. package.path

local driver <const> = require "spec.support.source_driver"
local entries <const> = require "connectors.journald.entries"
local helper <const> = require "spec.support.helper"
local journals <const> = require "spec.support.journal"
local record <const> = require "mycorrizal.record"
local side <const> = require "connectors.journald"
local task <const> = require "mycorrizal.task"
local unprivileged <const> = require "spec.support.unprivileged"
local uv <const> = require "luv"

local function ids(reader) return table.concat(reader:field "ID", " ") end

describe("the journald source", function()
  local journal, readers

  local function new_reader(options)
    options = options or {}
    options.directory = options.directory or journal.directory
    readers[#readers + 1] = driver.new(side, options, journal.folder)
    return readers[#readers]
  end

  before_each(function() journal, readers = journals.new(), {} end)
  after_each(function()
    for _, reader in ipairs(readers) do reader:close() end
    journal:close()
  end)

  it("returns each field, with a time, a severity and a message", function()
    local long <const>, tricky <const> = ("é"):rep(50000), ',"MESSAGE":[65],"PRIORITY":"0","__CURSOR":"s=1"'
    journal:write {
      { MESSAGE = "paid\n\ttwice", PRIORITY = 3, _PID = 7, TAG = { "a", "b" }, NOTE = tricky },
      { MESSAGE = "\27[31mred\27[0m é" }, { MESSAGE = long }, { MESSAGE = "\255\0" }, { OTHER_MESSAGE = "none" },
    }
    local rows <const> = new_reader():once().rows
    assert.same({ "2026-12-24T08:00:00.000000Z", "err", "paid\n\ttwice", "7", { "a", "b" }, tricky },
      { rows[1].time, rows[1].severity, rows[1].message, rows[1]._PID, rows[1].TAG, rows[1].NOTE })
    assert.same({ "2026-12-24T08:00:00.001000Z", "\27[31mred\27[0m é" }, { rows[2].time, rows[2].message })
    assert.equal(long, rows[3].message)
    assert.same({ 255, 0 }, rows[4].message)
    assert.same({ "none" }, { rows[5].OTHER_MESSAGE, rows[5].message, rows[5].severity })
  end)

  it("decodes the same entries wherever the output of journalctl is split", function()
    journal:write { { MESSAGE = "é\27" }, { MESSAGE = ("é"):rep(400) }, { MESSAGE = "last", PRIORITY = 6 } }
    local run <const> = helper.spawn { "journalctl", "--directory=" .. journal.directory, "--output=json", "--all" }
    assert.equal(0, run:wait_end())
    local engine <const>, text <const> = record.engine(), run.out
    local whole <const> = entries.new_decoder(engine, 700):feed(text)
    assert.equal(3, #whole)
    assert.truthy(whole[2].failure and whole[2].cursor)
    for at = 0, #text do
      local decoder <const> = entries.new_decoder(engine, 700)
      local found <const> = decoder:feed(text:sub(1, at))
      for _, entry in ipairs(decoder:feed(text:sub(at + 1))) do found[#found + 1] = entry end
      assert.same(whole, found)
    end
  end)

  it("reports an oversized entry as a failed record, once", function()
    journal:write { { ID = 1 }, { MESSAGE = ("x"):rep(300000) } }
    local reader <const> = new_reader { record_max = 2000 }:once()
    journal:write { { ID = 2 } }
    assert.equal("1 2", ids(reader:once()))
    assert.equal(1, #reader.failures)
    assert.matches("exceeds record_max", reader.failures[1].reason)
  end)

  it("reads earlier boots, and follows the journal across rotation", function()
    journal:write_numbered(1, 12)
    journal.boot = 2
    journal:write_numbered(13, 13)
    local reader <const> = new_reader():open():until_count(13)
    for id = 14, 16 do
      local writer <const> = task.spawn(function()
        if id == 15 then journal:rotate() end
        journal:write_numbered(id, id)
      end)
      reader:until_count(id)
      writer:join()
    end
    assert.equal("1 2 3 4 5 6 7 8 9 10 11 12 13 14 15 16", ids(reader))
    assert.same({}, reader.said)
  end)

  it("filters by unit, priority and field", function()
    journal:write {
      { ID = 1, _SYSTEMD_UNIT = "shop.service", PRIORITY = 6, ZONE = "a b" },
      { ID = 2, _SYSTEMD_UNIT = "mail.service", PRIORITY = 3, ZONE = "$(c)" },
      { ID = 3, _SYSTEMD_UNIT = "shop.service", PRIORITY = 2, ZONE = "d" },
    }
    assert.equal("1 3", ids(new_reader { units = { "shop" } }:once()))
    assert.equal("2 3", ids(new_reader { priority = "err" }:once()))
    assert.equal("1 2", ids(new_reader { match = { "ZONE=a b", "ZONE=$(c)" } }:once()))
    assert.equal("3", ids(new_reader { units = { "shop" }, priority = "err", match = { "ZONE=d" } }:once()))
  end)

  it("rejects a wildcard in `units`, and a command-line option or a lowercase field in `match`", function()
    assert.equal("units", (side.check { options = { units = { "shop*" } } }))
    assert.equal("match", (side.check { options = { match = { "--rotate" } } }))
    assert.equal("match", (side.check { options = { match = { "message=x" } } }))
  end)

  it("starts at the journal's end with --from now, even if the last entry does not match the unit filter", function()
    journal:write_numbered(1, 2, "shop.service")
    journal:write_numbered(3, 3, "mail.service")
    local reader <const> = new_reader { units = { "shop" } }:open { start = "now", once = true }:to_end():close()
    local following <const> = task.spawn(function() reader:open():until_count(2) end)
    helper.wait_until("the source follows", 20, function() return reader.handle and reader.handle.is_caught_up end)
    journal:write_numbered(4, 5, "shop.service")
    following:join()
    assert.equal("4 5", ids(reader))
    assert.same({}, reader.said)
  end)

  it("can start reading at a given time", function()
    journal:write_numbered(1, 4)
    for first, expected in pairs { [-5] = "1 2 3 4", [0] = "1 2 3 4", [2] = "3 4", [9] = "" } do
      local reader <const> = new_reader()
      local context <const> = { engine = record.engine(), base = journal.folder, log = error }
      reader.positions = assert(side.since(reader.options, context, journals.START_US // 1000 + first))
      assert.equal(expected, ids(reader:once()))
    end
  end)

  it("warns if the entry at its stored position was deleted, and reads all remaining entries", function()
    journal:write_numbered(1, 2)
    local reader <const> = new_reader():once()
    assert(uv.fs_unlink(journal:rotate()))
    journal:write_numbered(3, 4)
    assert.equal("1 2 3 4", ids(reader:once()))
    assert.matches("^warn: the journal no longer contains", reader.said[1])
  end)

  it("warns if the journal deletes entries while the source is behind", function()
    journal:write_numbered(1, 2)
    local reader <const> = new_reader():open { once = true }:until_count(2)
    assert(uv.fs_unlink(journal:rotate()))
    reader:to_end()
    assert.matches("^warn: the journal no longer contains", reader.said[1])
  end)

  it("returns an empty batch that ends at a destination's checkpoint, "
    .. "even if the journal entry there was deleted", function()
    journal:write_numbered(1, 2)
    local stop <const> = new_reader():once().positions.journal
    assert(uv.fs_unlink(journal:rotate()))
    journal:write_numbered(3, 4)
    local reader <const> = new_reader():open { once = true, stops = { journal = { stop } } }
    local batch <const>, _, position = side.read(reader.handle)
    assert.same({ 0, stop }, { batch:count(), position })
    assert.equal("3 4", ids(reader:to_end()))
    assert.equal(4, reader.positions.journal.offset)
  end)

  it("returns an error if journalctl is killed, and then resumes at its position", function()
    journal:write_numbered(1, 2)
    local reader <const> = new_reader():open():until_count(2)
    local reading <const> = task.spawn(side.read, reader.handle)
    local run <const> = helper.wait_until("the source follows", 20, function()
      return reader.handle.is_caught_up and reader.handle.journalctl.program
    end)
    run.process:kill "sigkill"
    assert.same({ nil, "journalctl exited on signal 9", "EIO" }, { reading:join() })
    journal:write_numbered(3, 3)
    assert.equal("1 2 3", ids(reader:until_count(3)))
  end)

  it("resolves a relative directory against the workflow file's directory, even if that is relative", function()
    journal:write_numbered(1, 2)
    local base <const> = "spec/../" .. uv.cwd():gsub("/[^/]+", "../") .. journal.folder:sub(2)
    assert.equal("1 2", ids(new_reader { directory = "journal" }:open { once = true, base = base }:to_end()))
  end)

  local function reboot_with_clock_behind() journal.boot, journal.clock_us = 2, -3600 * 1000000 end

  it("reports once that it skips the entries after a reboot that set the clock behind its read position", function()
    journal:write_numbered(1, 2)
    local reader <const> = new_reader():once()
    journal:rotate()
    reboot_with_clock_behind()
    journal:write_numbered(3, 4)
    assert.equal(1, #reader:once().failures)
    assert.equal("3 4", ids(new_reader { match = { reader.failures[1].reason:match "_BOOT_ID=%x+" } }:once()))
    journal.clock_us = 0
    journal:write_numbered(5, 5)
    assert.equal("1 2 5", ids(reader:once()))
    assert.equal(1, #reader.failures)
  end)

  it("reports a reboot that sets the clock back while it is following the journal", function()
    journal:write_numbered(1, 2)
    local reader <const> = new_reader():open()
    reader.handle.check_every_ms = 50
    reader:until_count(2)
    journal:rotate()
    reboot_with_clock_behind()
    journal:write_numbered(3, 4)
    assert.matches("new boot that starts before", reader:until_count(3).failures[1].reason)
  end)

  it("delivers the entries after reboots that set the clock back, "
    .. "if the first reboot stays in the same journal file", function()
    journal:write_numbered(1, 2)
    local reader <const> = new_reader():once()
    reboot_with_clock_behind()
    journal:write_numbered(3, 4)
    reader:once()
    journal:rotate()
    journal.boot, journal.clock_us = 3, 0
    journal:write_numbered(5, 5)
    assert.equal("1 2 3 4 5", ids(reader:once()))
    assert.same({}, reader.failures)
  end)

  for _, case in ipairs { "file", "subdirectory" } do
    it(("reports an unreadable journal %s by name, "
      .. "and delivers every entry once it is readable"):format(case), function()
      journal:write_numbered(1, 2)
      local machine <const> = journal.directory .. "/" .. ("a"):rep(32)
      assert(uv.fs_mkdir(machine, tonumber("755", 8)))
      assert(uv.fs_rename(journal:rotate(), machine .. "/system.journal"))
      journal:write_numbered(3, 4)
      local hidden <const> = case == "file" and machine .. "/system.journal" or machine
      assert(uv.fs_chmod(hidden, 0))
      local workflow <const> = helper.write(journal.folder .. "/copy.lua",
        'return { { "journald", directory = "journal" }, { "file", path = "out.jsonl" } }')
      local run <const> = helper.spawn(unprivileged { helper.build .. "/bin/mycorrizal", "workflow", "run", workflow,
        "--once" })
      finally(function() run:kill "sigkill" end)
      helper.wait_until("an error or the end", 30, function() return run.status or run.err:find "permission denied" end)
      assert(uv.fs_chmod(hidden, tonumber("755", 8)))
      assert.equal(0, run:wait_end())
      assert.matches(hidden, run.err, 1, true)
      local found <const> = {}
      for line in io.lines(journal.folder .. "/out.jsonl") do found[#found + 1] = line:match '"ID":"(%d)"' end
      assert.equal("1 2 3 4", table.concat(found, " "))
    end)
  end

  it("reports a missing directory", function()
    local reader <const> = new_reader { directory = "missing" }:open { once = true }
    local _, message, code = side.read(reader.handle)
    assert.matches("missing: No such file or directory", message)
    assert.equal("EIO", code)
  end)
end)
