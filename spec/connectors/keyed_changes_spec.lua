-- Change records in destinations that store one value under each key.

local helper <const> = require "spec.support.helper"
local json <const> = require "mycorrizal.json"

local CHANGES <const> = [[
{"_op":"insert","name":"a","content":"tea"}
{"_op":"insert","name":"b","content":"milk"}
{"_op":"update","name":"c","_old":{"name":"a"},"content":"green tea"}
{"_op":"delete","name":"b"}
{"_op":"delete","name":"never stored"}
]]

describe("a keyed destination", function()
  local folder
  before_each(function() folder = helper.new_folder() end)
  after_each(function() helper.remove(folder) end)

  local function run(steps, ...)
    local path <const> = helper.write(folder .. "/copy.lua", ("return { %s }"):format(steps))
    return helper.run { "workflow", "run", path, "--once", ... }
  end

  local function apply(lines, destination)
    local input <close> = assert(io.open(folder .. "/in.jsonl", "ab"))
    assert(input:write(lines):flush())
    return run('{ "file", path = "in.jsonl" }, ' .. destination)
  end

  it("documents removes the files of deleted rows and of old keys", function()
    local result <const> = apply(CHANGES, '{ "documents", path = "out" }')
    assert.equal(0, result.status, result.err)
    assert.equal(1, #helper.files_below(folder .. "/out"))
    assert.equal("green tea", helper.read(folder .. "/out/c"))
  end)

  it("septum removes the keys of deleted rows and old keys, also from earlier batches", function()
    local inserts <const>, others <const> = CHANGES:match "^(.-\n.-\n)(.*)$"
    for _, lines in ipairs { inserts, others } do
      local result <const> = apply(lines, '{ "septum", septum = "items", key = "name" }')
      assert.equal(0, result.status, result.err)
    end
    local result <const> = run('{ "septum", septum = "items" }, { "stdout" }', "--from", "start", "--yes")
    assert.equal("green tea", assert(json.decode(result.out), result.out .. result.err).content)
  end)

  for reason, line in pairs {
    ["cannot apply a truncate"] = '{"_op":"truncate","_table":"items"}\n',
    ["omits the unchanged columns"] = '{"_op":"update","name":"a","_unchanged":["content"]}\n',
    ["without the key field name"] = '{"_op":"delete","id":1}\n',
  } do
    it("stops with: " .. reason, function()
      for _, destination in ipairs {
        '{ "documents", path = "out" }', '{ "septum", septum = "items", key = "name" }',
        '{ "elasticsearch", url = "http://127.0.0.1:1", index = "items", id_field = "name" }',
      } do
        local result <const> = apply(line, destination)
        assert.equal(1, result.status)
        assert.matches("in.jsonl:1: .*" .. reason, result.err)
      end
    end)
  end
end)
