-- Checks that the file source does not silently lose or repeat lines when a file's name and content barely indicate
-- which log it was rotated from.

local file_clock = require "spec.support.file_clock"
local helper = require "spec.support.helper"
local log_files = require "spec.support.logs"
local logrotate = require "spec.support.logrotate"

local lines, numbers = log_files.lines, log_files.numbers

describe("the file source", function()
  local logs

  before_each(function()
    logs = log_files.new()
    logs:run "mkdir -m 755 logs logs/old"
  end)
  after_each(function() logs:close() end)

  local function rotate(mode) logrotate.rotate(logs.folder, mode) end

  local function warnings(reader)
    local found <const> = {}
    for _, sentence in ipairs(reader.said) do found[#found + 1] = sentence:match "^warn: (.*)" end
    return table.concat(found, "\n")
  end

  for _, mode in ipairs { "create", "olddir and compress", "copytruncate" } do
    it("reads the rotated files of a log that was created after the first run, "
      .. "with the rotation mode " .. mode, function()
      logs:append("logs/other.log", lines(1, 1))
      logs:append("logs/app.log.7", lines(90, 90))
      logs:age "logs/app.log.7"
      local reader <const> = logs:reader("logs/*.log"):once()
      for n = 2, 3 do
        logs:append("logs/app.log", lines(n, n))
        rotate(mode)
      end
      logs:append("logs/app.log", lines(4, 4))
      assert.same(numbers(1, 4), reader:once():once():field "n")
      assert.equal("", warnings(reader))
    end)
  end

  it("waits for a rotated file to be fully compressed, and reads it before the current log", function()
    logs:append("logs/app.log.1", lines(1, 20000))
    logs:run "cd logs && gzip -c app.log.1 >../whole && rm app.log.1 && head -c 20000 ../whole >app.log.1.gz"
    file_clock.tick()
    logs:append("logs/app.log", lines(20001, 20001))
    local reader <const> = logs:reader("logs/app.log*"):open():at_hand(1000)
    finally(function() reader:close() end)
    logs:run "tail -c +20001 whole >>logs/app.log.1.gz"
    assert.same(numbers(1, 20001), reader:until_count(20001):field "n")
  end)

  it("loses no line if a log is rotated again with copytruncate while the previous copy is being compressed", function()
    logs:append("logs/app.log", lines(1, 200))
    local reader <const> = logs:reader("logs/app.log"):open():until_count(200)
    finally(function() reader:close() end)
    logs:run "cd logs && cp app.log app.log.1 && gzip -k app.log.1 && truncate -s 0 app.log"
    helper.wait_until("the source to see the emptied log", 20, function()
      for _, tail in pairs(reader:at_hand(1).handle.tracked.tails) do
        if tail.file:find "app%.log$" and tail.offset == 0 then return true end
      end
    end, "1ms")
    file_clock.tick()
    assert(os.execute(([[cd %s/logs && rm app.log.1 && mv app.log.1.gz app.log.2.gz && echo '{"n":201}' >app.log &&
      cp app.log app.log.1 && : >app.log && sleep 0.02 && echo '{"n":202}' >>app.log]]):format(logs.folder)))
    assert.same(numbers(1, 202), reader:until_count(202):field "n")
  end)

  it("warns that it skips the rotated files that already exist on its first run", function()
    logs:append("app.log.1", lines(1, 1))
    logs:append("app.log", lines(2, 2))
    local reader <const> = logs:reader("app.log"):once()
    assert.same({ 2 }, reader:field "n")
    assert.matches("app.log.1 are not read", warnings(reader), 1, true)
  end)

  for _, mode in ipairs { "dateformat without a separator", "dateformat with text", "addextension" } do
    for _, pattern in ipairs { "logs/app.log", "logs/app.log*" } do
      it(("reads all rotated files of %s with logrotate's %s"):format(pattern, mode), function()
        logs:append("logs/app.log", lines(1, 1))
        local reader <const> = logs:reader(pattern):once()
        for n = 2, 3 do
          logs:append("logs/app.log", lines(n, n))
          rotate(mode)
        end
        logs:append("logs/app.log", lines(4, 4))
        assert.same(numbers(1, 4), reader:once():once():field "n")
        assert.equal("", warnings(reader))
      end)
    end
  end

  it("skips, with a warning, a file that is named like a rotated file but cannot be traced to the log", function()
    logs:empty "logs/app.log"
    local reader <const> = logs:reader("logs/app.log"):once()
    logs:append("logs/app.log", lines(1, 1))
    rotate "addextension"
    assert.matches("app.log.1.old.gz is not read", warnings(reader:once()), 1, true)
  end)

  for _, form in ipairs { "logs/app-202612%02d.log", "logs/%d/app.log" } do
    it("reads all files that a symlink pointed to while the source was stopped: " .. form, function()
      local function write(day)
        logs:run("mkdir -p " .. form:format(day):match "^(.*)/")
        logs:append(form:format(day), lines(day, day))
        logs:run(("ln -sfn %s current"):format(form:format(day)))
        file_clock.tick()
      end
      write(7)
      write(8)
      local reader <const> = logs:reader("current"):once()
      for day = 9, 11 do write(day) end
      logs:run("gzip " .. form:format(9))
      reader:open():until_count(2):close()
      assert.same(numbers(8, 11), reader:once():once():field "n")
    end)
  end

  it("warns of possible loss if a symlink moved to an unrelated name while the source was stopped", function()
    logs:append("monday.log", lines(1, 1))
    logs:append("friday.log", lines(2, 2))
    logs:run "ln -s monday.log current"
    local reader <const> = logs:reader("current"):once()
    logs:run "ln -sfn friday.log current"
    assert.matches("If it led to other files", warnings(reader:once()))
  end)

  for _, mode in ipairs { "copytruncate", "copytruncate and compress", "copytruncate and delaycompress" } do
    it("does not mistake an identical new line for one already read, after each rotation by " .. mode, function()
      logs:append("logs/app.log", lines(1, 1))
      local reader <const> = logs:reader("logs/app.log"):once()
      for count = 2, 4 do
        rotate(mode)
        logs:append("logs/app.log", lines(1, 1))
        assert.equal(count, #reader:once():once().rows)
      end
    end)
  end

  it("warns of possible loss if, after copytruncate, the log's new content starts with its old content", function()
    logs:append("logs/app.log", lines(1, 1))
    local reader <const> = logs:reader("logs/app.log"):once()
    rotate "copytruncate"
    logs:append("logs/app.log", lines(1, 1):rep(2))
    assert.matches("these lines are missing", warnings(reader:once()))
  end)

  it("reads numbered files such as node-1.log separately, even if their content is identical", function()
    for _, name in ipairs { "node.log", "node-1.log", "node-2.log" } do logs:append(name, lines(1, 1)) end
    local reader <const> = logs:reader("*.log"):once():once()
    assert.equal(3, #reader.rows)
    logs:run "rm node-1.log"
    logs:append("node-3.log", lines(1, 1))
    assert.equal(4, #reader:once().rows)
    logs:append("node.4.log", lines(1, 1))
    assert.matches("node.4.log is not read", warnings(reader:once()), 1, true)
  end)

  it("still parses a log as JSON Lines after it is truncated in the middle of a line", function()
    logs:append("logs/app.log", lines(1, 1))
    local reader <const> = logs:reader("logs/app.log"):once()
    logs:append("logs/app.log", '{"n":2,"m"')
    rotate "copytruncate"
    logs:append("logs/app.log", ':"x"}\n' .. lines(3, 4))
    assert.same({ 1, 3, 4 }, reader:once():field "n")
    assert.equal(2, #reader.failures)
  end)

  it("retains the columns of a truncated CSV log, whether or not the header is written again", function()
    logs:append("logs/app.log", "name,city\na,Rome\n")
    local reader <const> = logs:reader("logs/app.log", { format = "csv" }):once()
    rotate "copytruncate"
    reader:once()
    logs:append("logs/app.log", "b,Oslo\n")
    rotate "copytruncate"
    logs:append("logs/app.log", "c,Bern\n")
    reader:once()
    rotate "copytruncate"
    logs:append("logs/app.log", "name,city\nd,Riga\n")
    assert.same({ "a", "b", "c", "d" }, reader:once():field "name")
    rotate "create"
    logs:append("logs/app.log", "id,price\n7,2\n")
    assert.equal(5, #reader:once().rows)
    assert.is_not_nil(reader.rows[5].price)
  end)

  it("does not mistake the repeated header of a truncated CSV log for a row", function()
    logs:append("logs/app.log", "name,city\na,Rome\n")
    local reader <const> = logs:reader("logs/app.log", { format = "csv" }):once()
    rotate "copytruncate"
    logs:append("logs/app.log", "name,city\n")
    reader:open():at_hand(9):close()
    logs:append("logs/app.log", "b,Oslo\n")
    assert.same({ "a", "b" }, reader:once():field "name")
  end)

  it("rejects only the first line of a JSON Lines file if that line is incomplete", function()
    logs:append("a.log", '{"m":"torn\n' .. lines(1, 2))
    logs:append("b.log", '{"m":"torn\n')
    local reader <const> = logs:reader("*.log"):open():at_hand(9)
    logs:append("b.log", lines(3, 4))
    helper.wait_until("all lines", 20, function() return #reader:at_hand(9).rows == 4 end)
    assert.same(numbers(1, 4), reader:close():field "n")
  end)

  it("delivers a half-written last line in full if it starts reading at the end of the file", function()
    logs:append("app.log", "old\nhalf a ")
    logs:age "app.log"
    local reader <const> = logs:reader("app.log"):open { start = "now", once = true }:to_end():close():once()
    logs:append("app.log", "line\n")
    assert.same({ "half a line" }, reader:once():field "line")
  end)

  it("with mode = whole reads a file again if it is deleted before one run and recreated before the next", function()
    local reader <const> = logs:reader("logs/*", { mode = "whole", min_age = 0 })
    for count = 1, 3 do
      logs:append("logs/a.jsonl", lines(1, 1))
      assert.equal(count, #reader:once():once().rows)
      logs:run "rm logs/a.jsonl"
      reader:once()
    end
  end)

  it("reads the last lines of 300 followed files that are deleted right after a write", function()
    for n = 1, 300 do logs:append(("logs/%d.log"):format(n), lines(n, n)) end
    local reader <const> = logs:reader("logs/*.log"):open()
    helper.wait_until("the first lines", 60, function() return #reader:at_hand(1000).rows == 300 end)
    for n = 1, 300 do logs:append(("logs/%d.log"):format(n), lines(n, n)) end
    logs:run "rm logs/*.log"
    helper.wait_until("the last lines", 60, function() return #reader:at_hand(1000).rows == 600 end)
    reader:close()
  end)
end)
