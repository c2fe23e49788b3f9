-- Tests workflows on a file system that ignores case and reserves names. Catches a workflow that loses its read
-- positions or its output when its name is typed in another case, and a document that overwrites another whose name
-- differs only in case.

local helper <const> = require "spec.support.helper"
local port <const> = require "spec.support.port"

describe("on the case-insensitive Windows file system, the workflow runner", function()
  local folder

  before_each(function() folder = helper.new_folder() end)
  after_each(function() helper.remove(folder) end)

  local function write(name, content) helper.write(folder .. "/" .. name, content) end

  local function read(name)
    local file <close> = assert(io.open(folder .. "/" .. name, "rb"))
    return file:read "a"
  end

  local function run(name)
    local process <const> = helper.spawn {
      port.program "mycorrizal", "workflow", "run", port.path(folder .. "/" .. name), "--once", "--patience", "1ms",
    }
    helper.wait_until("the end of the workflow", 120, function() return process.status end)
    process:wait_end()
    return process
  end

  it("resumes orders.lua when it is run as Orders.lua, but rejects renaming the workflow to Orders", function()
    local steps <const> = '{ "file", path = "in.jsonl" }, { "stdout" }, { "file", path = "out.jsonl", after = "file" }'
    write("in.jsonl", '{"id":1}\n')
    write("orders.lua", ("return { %s }"):format(steps))
    local first <const> = run "orders.lua"
    assert.equal('{"id":1}\n', first.out, first.err)
    local again <const> = run "Orders.lua"
    assert.same({ 0, "" }, { again.status, again.out })
    write("orders.lua", ('return { name = "Orders", %s }'):format(steps))
    local renamed <const> = run "orders.lua"
    assert.same({ 1, "" }, { renamed.status, renamed.out })
    assert.matches("does not distinguish", renamed.err)
    assert.equal('{"id":1}\n', read "out.jsonl")
  end)

  it("fails a document whose path differs from another document's only in case", function()
    local lines <const> = {}
    for i, name in ipairs { "a/Readme.txt", "a/Readme.txt", "a/README.txt", "A/Readme.txt" } do
      lines[i] = ('{"name":"%s","content":"%d"}\n'):format(name, i)
    end
    write("in.jsonl", table.concat(lines))
    write("flow.lua", 'return { { "file", path = "in.jsonl" }, { "documents", path = "out" } }')
    local ran <const> = run "flow.lua"
    assert.equal(1, ran.status)
    assert.matches("does not distinguish 'README.txt'", ran.err)
    assert.equal("2", read "out/a/Readme.txt")
  end)

  it("rejects a reserved device name such as aux.jsonl as the output file", function()
    write("in.jsonl", '{"id":1}\n')
    write("flow.lua", 'return { { "file", path = "in.jsonl" }, { "file", path = "aux.jsonl" } }')
    assert.matches("aux.jsonl is not a valid file name", run "flow.lua".err)
  end)
end)
