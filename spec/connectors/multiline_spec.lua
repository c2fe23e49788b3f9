-- Tests how the file source joins multi-line events, such as stack traces, also in container logs. An event is pending
-- while the source waits for further lines of it.

package.path = package.path:find("./modules/?.lua", 1, true) and package.path
  or "./modules/?.lua;./modules/?/init.lua;" .. package.path

local dead_letter_queue <const> = require "mycorrizal.workflow.failures.dead_letter_queue"
local driver <const> = require "spec.support.source_driver"
local helper <const> = require "spec.support.helper"
local json <const> = require "mycorrizal.json"
local pods <const> = require "spec.support.pod_logs"
local side <const> = require("connectors.file").source
local task <const> = require "mycorrizal.task"
local uv <const> = require "luv"

local TRACES <const> = "spec/connectors/stack_traces/"
local ALL <const> = { "java", "python", "go" }

describe("the file source", function()
  local folder, path, readers

  local function append(text, other)
    local file <close> = assert(io.open(other or path, "ab"))
    assert(file:write(text))
  end

  local function new_reader(options)
    local settled <const> = { path = { path }, multiline_timeout = 3600 }
    for name, value in pairs(options) do settled[name] = value end
    readers[#readers + 1] = driver.new(side, settled, folder)
    return readers[#readers]
  end

  -- Reads to the end of the file, and returns each batch's messages and its position after a JSON round trip.
  local function batches(options, context)
    local reader <const>, found <const> = new_reader(options), {}
    context.once = true
    for batch, part, to in side.read, reader:open(context).handle do
      found[#found + 1] = { part = part, to = json.decode(json.encode(to)), texts = batch:column "message" }
    end
    reader:close()
    return found
  end

  before_each(function()
    folder, readers = helper.new_folder(), {}
    path = helper.write(folder .. "/app.log", "")
  end)
  after_each(function()
    for _, reader in ipairs(readers) do reader:close() end
    helper.remove(folder)
  end)

  describe("joins the lines of each stack trace into one record for", function()
    local function check(preset, command)
      local run <const>, events <const> = helper.spawn(command), {}
      run:wait_end()
      for event in (run.err .. "@@\n"):gmatch "(.-)\n+@@\n" do events[#events + 1] = event end
      assert(#events > 3, run.err)
      events[#events + 1] = "INFO restarted"
      helper.write(path, run.err:gsub("@@\n", "") .. "INFO restarted\n")
      assert.same(events, new_reader { multiline = { preset } }:once():field "line")
      assert.same(events, new_reader { multiline = ALL }:open { once = true, batch_size = 50 }:to_end():field "line")
    end

    it("Java", function()
      if helper.spawn { "sh", "-c", "command -v javac" }:wait_end() ~= 0 then return pending "no JDK is installed" end
      check("java", { "java", TRACES .. "Traces.java" })
    end)

    it("Python", function() check("python", { "python3", TRACES .. "traces.py" }) end)

    it("Go", function()
      local build <const> = helper.spawn { "go", "build", "-o", folder .. "/traces", TRACES .. "traces.go" }
      assert(build:wait_end() == 0, build.err)
      for _, crash in ipairs { "nil", "twice", "deadlock", "overflow" } do
        check("go", { folder .. "/traces", crash })
      end
    end)
  end)

  it("joins a log message of several lines to its stack trace", function()
    local events <const> = {
      "08:00:01 ERROR failed\norder 7\njava.lang.IllegalStateException: no card\n\tat shop.Till.pay(Till.java:14)",
      "08:00:02 INFO no trace follows", "a plain line",
      'ERROR:root:first\nsecond\nTraceback (most recent call last):\n  File "a.py", line 1, in f\nKeyError: 1',
      "08:00:03 INFO done",
    }
    append(table.concat(events, "\n") .. "\n")
    assert.same(events, new_reader { multiline = ALL }:once():field "line")
  end)

  it("joins lines by a regular expression that matches either first lines or continuation lines", function()
    append "orphan\r\n1 a\r\n b\r\n\r\nc\r\n\r\n2 d\r\n"
    assert.same({ "orphan", "1 a\n b\n\nc", "2 d" }, new_reader { multiline_start = "^\\d" }:once():field "line")
    assert.same({ "orphan", "1 a\n b", "c", "2 d" }, new_reader { multiline_continue = "^\\s" }:once():field "line")
  end)

  it("rejects an unknown multiline preset, an invalid regular expression, and container logs as CSV", function()
    for option, options in pairs {
      multiline = { multiline = { "cobol" } }, multiline_start = { multiline_start = "(" },
      format = { container = true, format = "csv" },
    } do
      assert.equal(option, (side.check { options = options }))
    end
  end)

  it("splits an event that exceeds multiline_max into several records, and marks them as partial", function()
    local event <const> = "1" .. ("\n " .. ("x"):rep(99)):rep(25)
    append(event .. "\n2\n")
    local reader <const> = new_reader { multiline_start = "^\\d", multiline_max = 1024 }:once()
    assert.equal(event .. "\n2", table.concat(reader:field "line", "\n"))
    assert.same({ true, true }, reader:field "partial")
  end)

  it("converts an invalid UTF-8 byte, and rejects an overlong line, also when it joins lines", function()
    append("1 a\n caf\233 noir\n" .. ("x"):rep(200000) .. "\n2 b\n c\n")
    local reader <const> = new_reader { multiline_start = "^\\d", record_max = 2000 }:once()
    assert.same({ "1 a\n café noir", "2 b\n c" }, reader:field "line")
    assert.equal(1, #reader.failures)
  end)

  for name, case in pairs {
    ["plain lines"] = { "é\n\tat a.b(C)\n\nnext\r\n", { "é\n\tat a.b(C)", "next" } },
    CRI = { pods.cri("stdout", "aé", 2) .. pods.cri("stdout", "\tat a.b(C)"), { "aé\n\tat a.b(C)" } },
    Docker = { pods.docker("stderr", 'é"b', 2) .. pods.docker("stderr", "\tat a.b(C)\r"), { 'é"b\n\tat a.b(C)' } },
  } do
    it(("joins a multi-line event (%s) whose write pauses at any byte, also across a restart"):format(name), function()
      local text <const>, is_plain <const> = case[1], name == "plain lines"
      for at = 1, #text do
        helper.write(path, text:sub(1, at))
        local reader <const> = new_reader { multiline = ALL, container = not is_plain }:open():at_hand(9)
        append(text:sub(at + 1))
        if at % 2 == 0 then reader:at_hand(9) end
        assert.same(case[2], reader:close():once():field(is_plain and "line" or "message"))
        assert.same({}, reader.failures)
      end
    end)
  end

  it("delivers the last multi-line event after multiline_timeout, and not again after a restart", function()
    append "1\n a\n"
    local reader <const> = new_reader { multiline_start = "^\\d", multiline_timeout = 0.05 }:open():until_count(1)
    append "2\n b\n3 without a newline"
    reader:close():open():until_count(2)
    assert.same({ "1\n a", "2\n b" }, reader:field "line")
  end)

  it("does not split a multi-line event on a timeout while its remaining lines are still unread", function()
    append("1\n" .. (" a\n"):rep(6))
    local reader <const> = new_reader { multiline_start = "^\\d", multiline_timeout = 0 }:open { batch_size = 3 }
    while not reader.rows[1] do
      reader:at_hand(1)
      task.sleep "60ms" -- Simulates a slow destination.
    end
    assert.same({ "1" .. ("\n a"):rep(6) }, reader:field "line")
  end)

  it("gives each multi-line event its own key in the dead-letter queue, "
    .. "and the line number of its first line", function()
    append "1\n a\n2\n"
    local reader <const> = new_reader { multiline_start = "^\\d", multiline_timeout = 0.05 }:open()
    local keys <const>, numbers <const>, from = {}, {}, {}
    while #numbers < 4 do
      local batch <const>, part, to = side.read(reader.handle)
      for _, row in batch:rows() do
        local key <const> =
          dead_letter_queue.failed_record_key("w", { source = "in", part = part, from = from, to = to }, row)
        assert.is_true(key > (keys[#keys] or ""))
        keys[#keys + 1], numbers[#numbers + 1] = key, batch:origin(row).number
        if #numbers == 2 then append "3\n\n b\n4\n5\n" end
      end
      assert.is_nil(to.found)
      from = to
    end
    assert.same({ 1, 3, 4, 7 }, numbers)
  end)

  it("delivers interleaved stdout and stderr events once, after a restart from any stored positions", function()
    local options <const> = { container = true, multiline_start = "^\\d" }
    append(pods.cri("stderr", "1") .. pods.cri("stdout", "2 long", 3):gsub("\n", "\n" .. pods.cri("stderr", " a"), 1)
      .. pods.cri("stdout", "3") .. pods.cri("stdout", "4") .. pods.cri("stderr", " b") .. "garbage\n"
      .. pods.cri("stderr", "5") .. pods.cri("stdout", " c") .. pods.cri("stdout", "6"))
    local function texts(list, first, last)
      local found <const> = {}
      for i = first, last do
        for _, text in pairs(list[i].texts) do found[#found + 1] = text end
      end
      table.sort(found)
      return found
    end
    local marks <const> = batches(options, { batch_size = 50 })
    assert.same({ "1\n a\n b", "2 long", "3", "4\n c", "5", "6" }, texts(marks, 1, #marks))
    for behind = 0, #marks - 1 do
      for ahead = behind + 1, #marks do
        local stop <const>, part <const> = marks[ahead].to, marks[ahead].part
        local again <const> = batches(options, {
          positions = { [part] = marks[behind] and marks[behind].to }, stops = { [part] = { stop } },
        })
        local reached = 1
        while side.before(again[reached].to, stop) do reached = reached + 1 end
        assert.same(texts(marks, behind + 1, ahead), texts(again, 1, reached))
        assert.same(texts(marks, ahead + 1, #marks), texts(again, reached + 1, #again))
      end
    end
  end)

  it("completes an unfinished event from a file that was rotated and compressed during downtime", function()
    local reader <const> = new_reader { multiline_start = "^\\d" }:open():at_hand(9)
    append "1\n a\n2\n b\n"
    reader:until_count(1):close()
    append " c\n"
    assert.equal(0, helper.spawn { "sh", "-c", 'mv "$0" "$0.1" && gzip "$0.1"', path }:wait_end())
    append "3\n d\n"
    assert.same({ "1\n a", "2\n b\n c", "3\n d" }, reader:once():field "line")
  end)

  it("delivers the last event of a rotated file before the events of the new file", function()
    append "1\n2\n a\n"
    local reader <const> = new_reader { multiline_start = "^\\d" }:open():until_count(1)
    assert(uv.fs_rename(path, path .. ".1"))
    append "3\n4\n"
    assert.same({ "1", "2\n a", "3" }, reader:until_count(3):field "line")
  end)

  it("delivers the unfinished last event of a file that is deleted while the source is running", function()
    append "1\n2\n a\n"
    local reader <const> = new_reader { multiline_start = "^\\d", multiline_timeout = 0.2 }:open():until_count(1)
    assert(uv.fs_unlink(path))
    assert.same({ "1", "2\n a" }, reader:until_count(2):field "line")
  end)

  it("warns once if the file with an unfinished event was deleted while the source was stopped", function()
    append "1\n2\n"
    local reader <const> = new_reader { multiline_start = "^\\d" }:open():until_count(1):close()
    assert(uv.fs_unlink(path))
    reader:once():once()
    assert.equal(1, select(2, table.concat(reader.said):gsub("warn: cannot read the last event of", "")))
  end)

  it("allows multi-line joining to be turned on or off between runs, unless an event is unfinished", function()
    append "0\n"
    local reader <const> = new_reader { format = "lines" }:once()
    append "1\n a\n2\n"
    reader.options.multiline_start = "^\\d"
    reader:open():until_count(2):close()
    reader.options.multiline_start = nil
    assert.error_matches(function() reader:open() end, "a multi%-line event was pending")
    reader.options.multiline_start = "^\\d"
    reader:once().options.multiline_start = nil
    append "3\n b\n"
    assert.same({ "0", "1\n a", "2", "3", " b" }, reader:once():field "line")
  end)
end)
