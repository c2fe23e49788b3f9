-- Tests the tools for authors of connectors: the template, the errors for common mistakes, and `workflow check`.

local helper <const> = require "spec.support.helper"
local json <const> = require "mycorrizal.json"
local uv <const> = require "luv"

describe("a custom connector", function()
  local folder
  before_each(function()
    folder = helper.new_folder()
    for _, name in ipairs { "connectors", "flows", "no-modules" } do assert(uv.fs_mkdir(folder .. "/" .. name, 448)) end
  end)
  after_each(function() helper.remove(folder) end)

  local PROGRAM <const> = assert(uv.fs_realpath(helper.build .. "/bin/mycorrizal"))

  local function mycorrizal(arguments, environment)
    return helper.run_program { "sh", "-c",
      ("cd '%s' && MYCORRIZAL_MODULE_PATH=. %s '%s' %s"):format(folder, environment or "", PROGRAM, arguments) }
  end

  local function write_connector(name, source)
    assert(uv.fs_mkdir(("%s/connectors/%s"):format(folder, name), 448))
    helper.write(("%s/connectors/%s/init.lua"):format(folder, name), source)
    helper.write(("%s/%s.lua"):format(folder, name), ('return { { %q }, { "stdout" } }'):format(name))
  end

  local function write_source(name, read)
    write_connector(name, ([[return { name = %q, kind = "source", doc = "A test.", options = {},
      open = function(_, context) return context end, read = function(context) %s end }]]):format(name, read))
  end

  local function assert_fails_with(message, ran)
    assert.not_equal(0, ran.status)
    assert.matches(message, ran.err, 1, true)
    helper.assert_no_traceback(ran.err)
  end

  it("gets a clear error if read() returns an invalid result", function()
    write_source("rows", 'return { { id = 1 } }, "all", { offset = 1 }')
    for _, command in ipairs { "run rows.lua --once", "try rows.lua" } do
      assert_fails_with("read() returned a Lua table instead of a batch", mycorrizal("workflow " .. command))
    end
    write_source("bare", "return context.engine:batch()")
    assert_fails_with("returned a batch without its part and position", mycorrizal "workflow run bare.lua --once")
  end)

  it("gets a clear error if init.lua returns an invalid declaration", function()
    for name, case in pairs {
      plain = { 'return { name = "plain" }', "must have a field 'source' or 'destination'" },
      empty = { "", "init.lua must return a table, but returned nothing" },
      partial = { "return { source = { open = print } }", "the connector's source has no function 'read'" },
    } do
      write_connector(name, case[1])
      assert_fails_with(case[2], mycorrizal(("workflow check %s.lua"):format(name)))
    end
  end)

  it("has its print() output sent to standard error, so that it does not mix with the records", function()
    write_source("talks", 'print("read", 1)')
    local ran <const> = mycorrizal "workflow run talks.lua --once"
    assert.same({ 0, "" }, { ran.status, ran.out })
    assert.matches("connectors.talks: read 1\n", ran.err, 1, true)
  end)

  it("generated from the template resolves paths relative to the workflow file", function()
    assert.equal(0, mycorrizal("new connector shop").status)
    helper.write(folder .. "/flows/in.jsonl", '{"id":1}\n')
    helper.write(folder .. "/flows/copy.lua",
      'return { { "shop", path = "in.jsonl" }, { "shop", name = "out", path = "out.jsonl" } }')
    local ran <const> = mycorrizal "workflow run flows/copy.lua --once"
    assert.equal(0, ran.status, ran.err)
    local written <close> = assert(io.open(folder .. "/flows/out.jsonl"))
    assert.equal('{"id":1}\n', written:read "a")
  end)

  it("or a built-in one makes `workflow check` fail if the connector's native library is not installed", function()
    local WITHOUT <const> = "MYCORRIZAL_MODULES=no-modules"
    local STEPS <const> = [[
      { "generate" },
      { "enrich", from = { "sqlite", path = "a.db", table = "a" }, key = "id", by = "id" },
      { "sqlite", path = "b.db", table = "b" } }]]
    helper.write(folder .. "/here.lua", "return {\n" .. STEPS)
    assert.equal(0, mycorrizal("workflow check here.lua").status)
    local ran <const> = mycorrizal("workflow check here.lua", WITHOUT)
    assert_fails_with("here.lua:3: enrich: the module sqlite.so is not installed", ran)
    assert_fails_with("here.lua:4: sqlite: the module sqlite.so is not installed", ran)
    assert.equal(2, #json.decode(mycorrizal("workflow check here.lua --json", WITHOUT).out))
    helper.write(folder .. "/elsewhere.lua", 'return { on = { site = "berlin" },\n' .. STEPS)
    assert.matches("no problems found", mycorrizal("workflow check elsewhere.lua", WITHOUT).out)
  end)
end)
