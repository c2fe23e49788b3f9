-- Compares the CSV files that a workflow exports from PostgreSQL with those of COPY, and loads them back.

local helper <const> = require "spec.support.helper"
local postgres <const> = require "spec.support.postgres"
local workflow <const> = require "spec.support.workflow_once"

describe("JSON columns that are exported to CSV", function()
  local server, folder, step

  setup(function()
    if postgres.why_not() then return end
    server = postgres.start()
    step = ("{ 'postgres', url = %q, table = '%%s', key = 'id' }"):format(server.url)
    server:ask [[create table t (id int primary key, j json, b jsonb, s text);
      insert into t select row_number() over (), v::json, v::jsonb, v::json #>> '{}' from unnest(array['"abc"', '"123"',
        '"true"', '""', '"a,\"b\"\n\\é"', '"null"', '123', 'null', '["x"]', null]) v;
      create table back (like t including all)]]
  end)
  teardown(function()
    if server then server:stop() end
  end)
  before_each(function() folder = helper.new_folder() end)
  after_each(function() helper.remove(folder) end)

  local function export(steps)
    workflow.succeed(folder, ("%s, %s { 'file', path = 't.csv' }"):format(step:format "t", steps))
    helper.remove(folder .. "/flow.myco")
    return helper.read(folder .. "/t.csv")
  end

  for name, steps in pairs {
    ["no step"] = "",
    ["the step keep"] = "{ 'keep', fields = { 'id', 'j', 'b', 's' } },",
    ["a Lua function"] = "function(row) if row.j then row.j, row.b = row.b, row.j end return row end,",
    ["a program"] = "{ 'exec', command = { 'cat' } },",
  } do
    it("are written as COPY writes them, and can be loaded back, after " .. name, function()
      if not server then return pending(postgres.why_not()) end
      assert.equal(server:ask "copy (table t order by id) to stdout csv header" .. "\n", export(steps))
      server:ask "truncate back"
      workflow.succeed(folder, "{ 'file', path = 't.csv' }, " .. step:format "back")
      local rows <const> = "select id, j, b, b is null from %s order by id"
      assert.equal(server:ask(rows:format "t"), server:ask(rows:format "back"))
    end)
  end

  it("lose the quotes of their strings if a step converts them to text", function()
    if not server then return pending(postgres.why_not()) end
    local steps <const> = "{ 'cast', fields = { j = 'text' } }, { 'compute', fields = { b = 'trim(b)' } },"
    assert.matches("\n1,abc,abc,abc\n", export("{ 'filter', where = 'id == 1' }," .. steps), 1, true)
  end)
end)
