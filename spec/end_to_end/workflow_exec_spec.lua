-- Tests the `exec` step, which pipes records through a program that must reply with one line per record. Covers array
-- replies, extra or missing lines, and the Python helper module.

local helper <const> = require "spec.support.helper"
local subprocess <const> = require "mycorrizal.connector.subprocess"

describe("a workflow's exec step", function()
  local folder
  before_each(function()
    folder = helper.new_folder()
    helper.write(folder .. "/in.jsonl", '{"id":1}\n{"id":2}\n{"id":3}\n{"id":4}\n')
  end)
  after_each(function() helper.remove(folder) end)

  local function start(program, source, ...)
    helper.write(folder .. "/step", source)
    local workflow <const> = helper.write(folder .. "/it.lua", ([[return {
      { "file", path = "in.jsonl" }, { "exec", command = { %q, "step" }, timeout = "30s" }, { "stdout" },
    }]]):format(program))
    return helper.spawn { helper.build .. "/bin/mycorrizal", "workflow", "run", workflow, ... }
  end

  local function run(program, source)
    local process <const> = start(program, source, "--once")
    return process:wait_end(), process.out, process.err
  end

  -- Returns a shell script that echoes each line, except for lines that match the `case` branches in `cases`.
  local function echo_except(cases)
    return ('while read -r line; do case $line in %s ;; *) echo "$line" ;; esac; done'):format(cases)
  end

  local EXTRA <const> = [[*:1*) echo '{"id":100}'; echo "$line" ;; ]]

  local function partner(source, timeout)
    return subprocess.new {
      command = { "sh", "-c", source }, folder = folder, memory = 1 << 29, timeout = timeout or 30, confirms = true,
      log = function() end,
    }
  end

  it("turns an array reply into several records, and fails the record if an element is not an object", function()
    local status, out, err = run("sh", echo_except [[
      *:1*) echo '[{"a":1.10}, {"b":[2]}]' ;; *:2*) echo '[]' ;; *:3*) echo '[{"c":3},null]' ]])
    assert.same({ 1, '{"a":1.10}\n{"b":[2]}\n{"id":4}\n' }, { status, out })
    assert.matches("in.jsonl:3: in step exec, a record failed: sh: the reply is an array with an element", err, 1, true)
  end)

  it("fails if its program prints more lines than records, "
    .. "even if the extra line arrives after the batch was delivered", function()
    local status, _, err = run("sh", echo_except(EXTRA .. '*:4*) sleep 1.5; echo "$line"'))
    assert.equal(1, status)
    assert.matches("the replies of sh are out of step.*must be read again", err)
  end)

  it("fails if its program prints an extra output line while the workflow is stopping", function()
    local process <const> = start("sh", echo_except(EXTRA .. '*:4*) cat; echo "$line"'))
    helper.wait_until("the batch", 60, function() return process.out:find '"id":3' end)
    process:kill "sigterm"
    assert.equal(1, process:wait_end())
    assert.matches("out of step", process.err)
  end)

  it("detects an extra output line even if the program then crashes", function()
    local program <const> = partner(
      echo_except(EXTRA .. '*:3*) [ -e crashed ] || { : >crashed; exit 3; }; echo "$line"'))
    assert.matches("more lines than it received",
      select(2, program:request { '{"id":1}', '{"id":2}', '{"id":3}', "{}" }))
  end)

  it("detects an extra output line from the previous batch even if the program then crashes", function()
    local program <const> = partner [[
      [ -e crashed ] && exec cat
      read -r first; echo '{"id":100}'; read -r line; echo "$first"; echo "$line"; : >crashed; exit 3]]
    assert(program:request { '{"id":1}' })
    assert.matches("must be read again", select(2, program:request { '{"id":2}', '{"id":3}', '{"id":4}' }))
  end)

  it("fails if the program prints no reply for a record", function()
    local program <const> = partner("head -n 3 | grep -v 2")
    assert.matches("printed 1 lines for 2 records", select(2, program:request { '{"id":1}', '{"id":2}', '{"id":3}' }))
  end)

  it("parses the program's replies correctly wherever a read splits them", function()
    local replies <const> = '{"a":"ü"}\nnull\n"no"\n'
    for cut = 1, #replies - 1 do
      local program <const>, reads <const> = partner "cat >/dev/null", { replies:sub(1, cut), replies:sub(cut + 1) }
      assert(program:start())
      program.out.read = function() return table.remove(reads, 1) or "" end
      assert.same({ '{"a":"ü"}', "null", '"no"' }, program:request { "{}", "{}", "{}" })
      assert.is_true(program:finish())
    end
  end)

  it("runs a Python function through mycorrizal_exec, and does not mistake its prints for replies", function()
    helper.write(folder .. "/in.jsonl", '{"id":1,"n":0.1000000000000000001,"big":1e400,"s":"ü"}\n'
      .. '{"id":2}\n{"id":3}\n{"id":4}\n{"id":5}\n{"id":6}\n')
    local status, out, err = run("python3", [[
import mycorrizal_exec, os

def transform(record):
    print("debug", record["id"])
    os.system("echo child; cat")
    if record["id"] == 2: return ({"part": part} for part in (1, 2))
    if record["id"] == 3: return False
    if record["id"] == 4: return record["missing"]
    if record["id"] == 5: return "text"
    record["id"] *= 10

mycorrizal_exec.run(transform)
]])
    assert.equal('{"id":10,"n":0.1000000000000000001,"big":1e400,"s":"ü"}\n{"part":1}\n{"part":2}\n{"id":60}\n', out)
    assert.equal(1, status)
    assert.matches("in.jsonl:4: in step exec, a record failed: KeyError: 'missing' (step:8)", err, 1, true)
    assert.matches("in.jsonl:5: in step exec, a record failed: TypeError: a record must be a dict", err, 1, true)
    assert.matches("exec: debug 6", err, 1, true)
  end)
end)
