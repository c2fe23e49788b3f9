-- Tests how transform steps treat change records (CDC) if the source does not describe its tables, and cannot look up
-- the values that an update omits.

local helper <const> = require "spec.support.helper"
local workflow <const> = require "spec.support.workflow_once"

local INSERTS <const> = [[
{"_op":"insert","id":1,"status":"open","body":"one"}
{"_op":"insert","id":2,"status":"open","body":"two"}
]]
local DELETE <const> = '{"_op":"delete","id":1}\n'
local LEAVE <const> = '{"_op":"update","id":1,"status":"paid","body":"one"}\n'
local PARTIAL <const> = '{"_op":"update","id":1,"status":"open","_unchanged":["body"]}\n'
local REPLICA <const> = '{ "sqlite", path = "copy.db", table = "t", key = "id", create = true }'
local LUA_FILTER <const> = 'function(row) if row.status ~= "open" then return false end end'

describe("a transform step between a CDC source and a replica table", function()
  local folder
  before_each(function() folder = helper.new_folder() end)
  after_each(function() helper.remove(folder) end)

  local function ask(sql) return helper.run_program { "sqlite3", folder .. "/copy.db", sql }.out end

  -- Runs the workflow on INSERTS, appends `changes` to the input, and runs it again. Returns the second run's result.
  local function run(steps, changes, destination)
    steps = ('{ "file", path = "in.jsonl" }, %s, %s'):format(steps, destination or REPLICA)
    helper.write(folder .. "/in.jsonl", INSERTS)
    workflow.succeed(folder, steps)
    local input <close> = assert(io.open(folder .. "/in.jsonl", "ab"))
    assert(input:write(changes):flush())
    return workflow.run(folder, steps)
  end

  local function python(code)
    helper.write(folder .. "/step.py", ("import mycorrizal_exec\nmycorrizal_exec.run(lambda row: %s)\n"):format(code))
    return '{ "exec", command = { "python3", "step.py" } }'
  end

  for _, steps in ipairs {
    [[{ "filter", where = "status == 'open'" }]], [[{ "filter", where = "_op == 'delete' or `status` == 'open'" }]],
    [[{ "route", routes = { "open: status == 'open'" } }, { "filter", where = "route == 'open'" }]],
    [[{ "filter", where = "status != 'paid'" }, { "filter", where = "status == 'open'" }]],
    [[function(row) row.is_open = row.status == "open" end, { "filter", where = "is_open" }]],
    [[{ "enrich", by = "status", from = { "file", path = "statuses.csv" }, otherwise = "drop" }]],
  } do
    for name, change in pairs {
      deleted = DELETE, ["filtered out by an update"] = LEAVE,
      ["filtered out with a new key"] = '{"_op":"update","id":2000,"_old":{"id":1},"status":"paid","body":"one"}\n',
    } do
      it(("deletes the replica's row if the source row is %s, with the steps %s"):format(name, steps), function()
        helper.write(folder .. "/statuses.csv", "status,label\nopen,Open\n")
        local result <const> = run(steps, change)
        assert.equal(0, result.status, result.err)
        assert.equal("2\n", ask "select id from t")
      end)
    end
  end

  it("warns once that it uses the replica's key if the source does not report its primary key", function()
    local result <const> = run([[{ "filter", where = "status == 'open'" }]], LEAVE .. LEAVE)
    assert.equal(1, select(2, result.err:gsub("the source does not describe its key", "")), result.err)
  end)

  describe("whose key lacks one of the source's key columns", function()
    local DROP_VERSION <const> = '{ "drop", fields = { "version" } }'

    local function run_versions(steps, key)
      return workflow.run(folder, ([[{ "sqlite-changes", path = "shop.db", tables = { "t" }, triggers = true }, %s,
        { "sqlite", path = "copy.db", table = "t", key = %s, create = true }]]):format(steps, key))
    end

    local function add_version(steps, key)
      helper.run_program { "sqlite3", folder .. "/shop.db",
        "create table t (id int, version int, is_current int, primary key (id, version)); "
        .. "insert into t values (7, 1, 1)" }
      assert.equal(0, run_versions(steps, key).status)
      helper.run_program { "sqlite3", folder .. "/shop.db",
        "insert into t values (7, 2, 1); update t set is_current = 0 where version = 1" }
      return run_versions(steps, key)
    end

    it("fails instead of deleting the wrong row, and succeeds once the filter also drops deletes", function()
      local result <const> = add_version('{ "filter", where = "is_current == 1" }, ' .. DROP_VERSION, '"id"')
      assert.equal("1\n", ask "select count(*) from t")
      assert.matches("could delete another row, because the destination's key lacks version", result.err)
      local remedy <const> = [[{ "filter", where = "_op != 'delete' and is_current == 1" }, ]] .. DROP_VERSION
      assert.equal(0, run_versions(remedy, '"id"').status)
      assert.equal("7|1\n", ask "select id, is_current from t")
    end)

    it("does not delete the wrong row if the replica has that column as a non-key column", function()
      ask "create table t (id int primary key, version int, is_current int)"
      local result <const> = add_version('{ "filter", where = "is_current == 1" }', "nil")
      assert.equal(0, result.status, result.err)
      assert.equal("7|2\n", ask "select id, version from t")
    end)

    for steps, key in pairs {
      ['{ "rename", fields = { version = "v" } }, { "filter", where = "is_current == 1" }'] = '{ "id", "v" }',
      ['{ "filter", where = "is_current == 1" }, { "format", fields = { k = "{id}.{version}" } }'] = '"k"',
    } do
      it("succeeds if that column is renamed or combined into the replica's key, with the steps " .. steps, function()
        assert.equal(0, add_version(steps, key).status)
        assert.equal("7|1\n", ask "select id, is_current from t")
      end)
    end
  end)

  for _, where in ipairs { "_op != 'update'", "_op != 'update' or status == 'open'" } do
    it("skips an update without deleting its row if the filter is " .. where, function()
      assert.equal(0, run(('{ "filter", where = %q }'):format(where), LEAVE).status)
      assert.equal("1|open\n2|open\n", ask "select id, status from t")
    end)
  end

  it("does not turn a filtered-out update into a delete if the table is append-only", function()
    assert.equal(0, run([[{ "filter", where = "status == 'open'" }, { "keep", fields = { "id" } }]], LEAVE,
      '{ "sqlite", path = "copy.db", table = "t", create = true }').status)
    assert.equal("1\n2\n", ask "select id from t")
  end)

  for _, step in ipairs {
    '{ "compute", fields = { size = "length(body)" } }', '{ "format", fields = { text = "{id}: {body}" } }',
    '{ "filter", where = "body != null" }', '{ "route", routes = { "long: length(body) > 2" } }',
    '{ "sample", one_in = 1, by = "body" }', '{ "parse", field = "body", as = "logfmt", keep = true, into = "x" }',
    'function(row) row.size = #(row.body or "") end',
    '{ "apply", reads = { "body" }, writes = { "size" }, call = function(body) return #(body or "") end }',
    '{ "rename", fields = { body = "text" } }, { "compute", fields = { size = "length(text)" } }',
  } do
    it("fails if it reads a column that an update omits, instead of assuming null: " .. step, function()
      local result <const> = run(step, PARTIAL)
      assert.equal(1, result.status)
      assert.matches("in.jsonl:3: the update omits the unchanged column .*replica identity full", result.err)
    end)
  end

  it("preserves an omitted column that it does not read, even if the column and the row's key change", function()
    local result <const> = run([[{ "filter", where = "status != 'body'" }, function(row) row.n = 1 end,
      { "rename", fields = { body = "text" } }]], (PARTIAL:gsub('"id":1', '"id":3,"_old":{"id":1}')))
    assert.equal(0, result.status, result.err)
    assert.equal("2|two\n3|one\n", ask "select id, text from t order by id")
  end)

  it("logs one warning if a Lua function drops deletes or updates without checking the operation (_op)", function()
    local result <const> = run(LUA_FILTER, DELETE .. DELETE .. LEAVE)
    assert.equal(0, result.status)
    assert.equal(1, select(2, result.err:gsub("function: the step drops a delete", "")), result.err)
    assert.matches("function: the step drops an update", result.err)
  end)

  it("warns if a Lua function routes the changes of one table to different tables", function()
    local result <const> = run('function(row) row._table = row.status == "paid" and "u" or "t" end', LEAVE .. DELETE,
      '{ "sqlite", path = "copy.db", key = "id", create = true }')
    assert.matches("chooses `_table` by a column", result.err)
  end)

  it("logs no warning if a Lua function checks the operation (_op) and drops deletes on purpose", function()
    local result <const> = run('function(row) if row._op == "delete" then return false end end', DELETE)
    assert.not_matches("drops a", result.err)
    assert.equal("1\n2\n", ask "select id from t")
  end)

  for name, step in pairs {
    ["a new dict"] = function() return python '{"id": row["id"], "status": row.get("status")}' end,
    ["several new dicts"] = function() return python '[row, row] if row["id"] == 2 else [{"id": row["id"]}]' end,
    ["the method keep"] = function() return 'function(row) row:keep("id", "status") end' end,
  } do
    it("fails instead of storing a delete as a row if the operation field (_op) is lost through " .. name, function()
      local result <const> = run(step(), '{"_op":"delete","id":2}\n' .. DELETE)
      assert.equal(1, result.status)
      assert.matches("lacks the field _op, without which the destination cannot apply this delete", result.err)
      assert.equal("open\n", ask "select status from t where id = 2")
    end)
  end

  it("applies a delete if an external program returns it with all of its fields", function()
    assert.equal(0, run(python '{**row, "size": 1}', DELETE).status)
    assert.equal("2\n", ask "select id from t")
  end)

  describe("is checked by `workflow check`, which", function()
    local function check(steps, destination)
      return helper.run { "workflow", "check", helper.write(folder .. "/flow.lua", ([[return {
        { "sqlite-changes", path = "shop.db", tables = { "t" }, triggers = true },
        %s, %s }]]):format(steps, destination or REPLICA)) }
    end

    for step, warning in pairs {
      [LUA_FILTER] = "drops a delete", ["function(row) row.mail = row.mail:lower() end"] = "fails on a delete",
      ['{ "deduplicate", by = { "id" } }'] = "as duplicates", ['{ "sample", one_in = 2 }'] = "Set `by`",
      ['{ "split", field = "tags" }'] = "earlier list", ['{ "keep", fields = { "id" } }'] = "removes the field _op",
      ['{ "route", into = "_table", routes = { "a: n > 1" } }'] = "chooses `_table` by a column",
    } do
      it("warns if the step can make the replica differ from the source: " .. step, function()
        local result <const> = check(step)
        assert.equal(0, result.status)
        assert.matches("flow.lua:3: warning: .*" .. warning, result.err)
        assert.equal("", check(step, '{ "stdout" }').err)
      end)
    end

    it("does not warn if the step cannot make the replica differ from the source", function()
      local result <const> = check [[{ "filter", where = "n > 1" }, { "sample", one_in = 2, by = "id" },
        { "format", fields = { _table = "old_{_table}" } }, function(row) row.n = row.id + 1 end,
        function(row) if row._op == "delete" then return false end end]]
      assert.equal("", result.err)
      assert.matches("no problems found", result.out)
    end)
  end)
end)
