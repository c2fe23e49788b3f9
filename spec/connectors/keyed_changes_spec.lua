-- Tests change records (CDC) in destinations that store one value per key: documents, septum, SQLite and Elasticsearch.

local helper <const> = require "spec.support.helper"
local json <const> = require "mycorrizal.json"

local CHANGES <const> = [[
{"_op":"insert","name":"a","content":"tea"}
{"_op":"insert","name":"b","content":"milk"}
{"_op":"update","name":"c","_old":{"name":"a"},"content":"green tea"}
{"_op":"delete","name":"b"}
{"_op":"delete","name":"never stored"}
]]

describe("a workflow", function()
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

  it("deletes the output file of a row that is deleted or whose key changes (documents destination)", function()
    local result <const> = apply(CHANGES, '{ "documents", path = "out" }')
    assert.equal(0, result.status, result.err)
    assert.equal(1, #helper.files_below(folder .. "/out"))
    assert.equal("green tea", helper.read(folder .. "/out/c"))
  end)

  it("deletes the septum entry of a row that is deleted or whose key changes, "
    .. "even if an earlier batch wrote it", function()
    local inserts <const>, others <const> = CHANGES:match "^(.-\n.-\n)(.*)$"
    for _, lines in ipairs { inserts, others } do
      local result <const> = apply(lines, '{ "septum", septum = "items", key = "name" }')
      assert.equal(0, result.status, result.err)
    end
    local result <const> = run('{ "septum", septum = "items" }, { "stdout" }', "--from", "start", "--yes")
    assert.equal("green tea", assert(json.decode(result.out), result.out .. result.err).content)
  end)

  for step, key in pairs {
    ['{ "rename", fields = { name = "k" } }'] = "k", ['{ "hash", fields = { "name" } }'] = "name",
    ['{ "rename", fields = { name = "other", other = "name" } }'] = "other",
    ['{ "hash", fields = { "name", "_old.name" } }'] = "name",
    ['{ "keep", fields = { "name", "content", "_op", "_old" } }'] = "name",
    ['function(r) r.k = "x" .. r.name; if r._old then r._old.k = "x" .. r._old.name end end'] = "k",
    ['function(r) r.size = 1 end'] = "name", ['{ "filter", where = "content != \'coffee\'" }'] = "name",
    ['{ "filter", where = "_op == \'delete\' or content != null" }'] = "name",
    ['{ "filter", where = "not starts_with(name, \'never stored\') and length(name) < 1e2" }'] = "name",
  } do
    it("deletes a row's old key from a septum if the key change passes through the step " .. step, function()
      local result = apply(CHANGES, ('%s, { "septum", septum = "items", key = %q }'):format(step, key))
      assert.equal(0, result.status, result.err)
      result = run('{ "septum", septum = "items" }, { "stdout" }', "--from", "start", "--yes")
      assert.equal("green tea", assert(json.decode(result.out), result.out .. result.err).content)
    end)
  end

  it("applies a key change to SQLite without rounding the old 64-bit key, if a step renames the key column", function()
    local result = apply('{"_op":"insert","id":7300000000000000123}\n'
      .. '{"_op":"update","id":2,"_old":{"id":7300000000000000123}}\n',
      '{ "rename", fields = { id = "k" } }, { "sqlite", path = "o.db", table = "t", key = "k", create = true }')
    assert.equal(0, result.status, result.err)
    assert.equal("2\n", helper.run_program { "sqlite3", folder .. "/o.db", "select k from t" }.out)
  end)

  for step, reason in pairs {
    ['{ "keep", fields = { "name", "content" } }'] = "in.jsonl:3: .*removes the field _op",
    ['function(r) r.size = 1 end, { "drop", fields = { "_op" } }'] = "in.jsonl:3: .*removes the field _op",
    ['{ "keep", fields = { "name", "_op" } }'] = "in.jsonl:3: .*removes the field _old",
    ['{ "filter", where = "name != \'c\'" }, { "drop", fields = { "_op" } }'] = "in.jsonl:3: .*this delete",
    ['{ "keep", fields = { "name", "content", "_op", "_old" } }'] = "in.jsonl:6: .*removes the field _unchanged",
    ['{ "format", fields = { name = "item-{name}" } }'] = "in.jsonl:3: .*cannot derive the previous key",
    ['function(r) r.name = "item-" .. r.name end'] = "in.jsonl:3: .*not the previous key",
  } do
    it("fails instead of losing a change record (CDC) if its metadata is lost in the step " .. step, function()
      local destination <const> = step .. ', { "septum", septum = "items", key = "name"%s }'
      local result = apply(CHANGES .. '{"_op":"update","name":"c","_unchanged":["content"]}\n', destination:format "")
      assert.equal(1, result.status)
      assert.matches(reason, result.err)
      result = apply("", destination:format ", changes = false")
      assert.equal(0, result.status, result.err)
    end)
  end

  local KEEP <const> = '{ "keep", fields = { "id", "v" } }, '
  for name, case in pairs {
    ["a filter before the step"] = { '{ "filter", where = "_op != \'delete\'" }, ' .. KEEP, "1|a\n2|c\n" },
    ["a filter after the step"] = { KEEP .. '{ "filter", where = "v != \'gone\'" }, ', "1|a\n2|c\n" },
    ["a table without a key"] = { KEEP, "1|a\n1|gone\n2|b\n2|c\n", key = "" },
    ["a field that stores _op"] = { '{ "format", fields = { v = "{_op}" } }, ' .. KEEP, "1|delete\n2|update\n" },
    ["a function that reads _op"] = { "function(r) r.v = r._op end, " .. KEEP, "1|delete\n2|update\n" },
  } do
    it("accepts change records (CDC) after a step removes their operation field (_op), given " .. name, function()
      local result <const> = apply('{"_op":"insert","id":1,"v":"a"}\n{"_op":"insert","id":2,"v":"b"}\n'
        .. '{"_op":"update","id":2,"v":"c","_old":{"id":2,"v":"b"}}\n{"_op":"delete","id":1,"v":"gone"}\n',
        ('%s{ "sqlite", path = "o.db", table = "t", create = true, %s }'):format(case[1], case.key or 'key = "id"'))
      assert.equal(0, result.status, result.err)
      assert.equal(case[2], helper.run_program { "sqlite3", folder .. "/o.db", "select * from t order by 1, 2" }.out)
    end)
  end

  -- Each filter maps to the IDs that remain after a delete of row 1, and after a truncate. The delete and truncate
  -- records lack the column v.
  for where, expected in pairs {
    ["v == 'on'"] = { "2\n", "" }, ["length(`v`) > 0 and not v is null"] = { "2\n", "" },
    ["_table == 'a' and v in ('on', 'up')"] = { "2\n", "" }, ["id < 3 and v == 'on'"] = { "2\n", "" },
    ["if(_table == 'a', v == 'on', false)"] = { "2\n", "" }, ["_op != 'truncate' and v == 'on'"] = { "2\n", "2\n" },
    ["not (_op in ('delete', 'truncate') or v != 'on')"] = { "1\n2\n", "1\n2\n" },
    ["_op == 'insert'"] = { "1\n2\n", "1\n2\n" },
  } do
    it("applies a delete or truncate that lacks the filtered column only if it could match "
      .. "the filter " .. where, function()
      local steps <const> = ('{ "trim" }, { "filter", where = %q }, '):format(where)
        .. '{ "sqlite", path = "o.db", table = "t", key = "id", create = true }'
      for i, lines in ipairs {
        '{"_op":"insert","_table":"a","id":1,"v":"on"}\n{"_op":"insert","_table":"a","id":2,"v":"on"}\n'
          .. '{"_op":"delete","_table":"a","id":1}\n',
        '{"_op":"truncate","_table":"a"}\n',
      } do
        local result <const> = apply(lines, steps)
        assert.equal(0, result.status, result.err)
        assert.equal(expected[i], helper.run_program { "sqlite3", folder .. "/o.db", "select id from t" }.out)
      end
    end)
  end

  for _, where in ipairs {
    "_table == 'a' and v == 1", "if(_table == 'a', v == 1, false)", "v == 1 and tenant == 1",
  } do
    it("does not apply the delete of another table's or tenant's row with the same ID, "
      .. "given the filter " .. where, function()
      local result <const> = apply('{"_op":"insert","_table":"a","tenant":1,"id":1,"v":1}\n'
        .. '{"_op":"delete","_table":"b","tenant":2,"id":1}\n',
        ('{ "filter", where = %q }, { "sqlite", path = "o.db", table = "t", key = "id", create = true }'):format(where))
      assert.equal(0, result.status, result.err)
      assert.equal("1\n", helper.run_program { "sqlite3", folder .. "/o.db", "select id from t" }.out)
    end)
  end

  it("filters out a delete that lacks the filtered column if the destination, such as stdout, has no key", function()
    local result <const> = apply('{"_op":"delete","id":1}\n', '{ "filter", where = "v == 1" }, { "stdout" }')
    assert.same({ 0, "" }, { result.status, result.out })
  end)

  it("does not repeat records if a step in one of a destination's two inputs is changed from trim to hash", function()
    for _, kind in ipairs { "trim", "hash" } do
      local result <const> = apply('{"a":"1"}\n', ([[{ "trim" }, { %q, name = "x", fields = { "a" } },
        { "stdout", after = { "x", "file" } }]]):format(kind))
      assert.equal(2, select(2, result.out:gsub("\n", "")), result.out .. result.err)
    end
  end)

  it("with a mask step also masks the previous key (_old) of a change record", function()
    local result <const> = apply(CHANGES, '{ "mask", fields = { "name" } }, { "stdout" }')
    assert.matches('"_old":{"name":"%*+"}', result.out)
  end)

  for reason, line in pairs {
    ["cannot apply a truncate"] = '{"_op":"truncate","_table":"items"}\n',
    ["omits the unchanged columns"] = '{"_op":"update","name":"a","_unchanged":["content"]}\n',
    ["without the key field name"] = '{"_op":"delete","id":1}\n',
  } do
    it("fails on a change record that a key-value destination cannot apply, with the error: " .. reason, function()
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
