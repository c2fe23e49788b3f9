-- How a workflow definition is interpreted and validated. All errors are reported together, each with its line.

local definitions <const> = require "mycorrizal.workflow.definition.load"
local helper <const> = require "spec.support.helper"
local plans <const> = require "mycorrizal.workflow.definition.plan"

describe("a workflow's definition", function()
  local folder
  before_each(function() folder = helper.new_folder() end)
  after_each(function() helper.remove(folder) end)

  local function read(source, connections, reach)
    local definition = assert(definitions.read(helper.write(folder .. "/orders.lua", source)))
    local plan, problems = plans.build(definition, connections, reach)
    for i, problem in ipairs(problems or {}) do
      problems[i] = ("%s: %s"):format(problem.where:match("[^/]+$"), problem.message)
    end
    return plan, problems
  end

  local function ways(plan)
    local found = {}
    for _, step in ipairs(plan.steps) do
      for _, after in ipairs(step.next) do found[#found + 1] = step.name .. " " .. after.name end
    end
    return found
  end

  it("that loops forever is aborted while it loads, even if it catches errors with pcall or xpcall", function()
    for _, call in ipairs { "pcall(spin)", "xpcall(spin, spin)" } do
      local source <const> = "local function spin() while true do end end while true do " .. call .. " end"
      assert.matches("takes too long", (select(2, definitions.read(helper.write(folder .. "/orders.lua", source)))))
    end
  end)

  it("connects its steps in order, and sends the same records to adjacent destinations", function()
    local plan = assert(read [[
      return {
        { "file", path = "in.jsonl" },
        { "filter", where = "a == 1" },
        function() end,
        { "stdout" },
        { "file", path = "out.jsonl" },
      }]])
    assert.same({ "file filter", "filter function", "function stdout", "function file-2" }, ways(plan))
    assert.same({ "source", "transform", "transform", "destination", "destination" },
      { plan.steps[1].role, plan.steps[2].role, plan.steps[3].role, plan.steps[4].role, plan.steps[5].role })
  end)

  it("reports an unknown option named `line` at the correct line", function()
    local _, problems = read 'return {\n{ "generate" },\n{ "tag",\nline = 5 },\n{ "stdout" } }'
    assert.matches("orders.lua:4: [^\n]*line", table.concat(problems, "\n"))
  end)

  it("can be restricted to the node's preconfigured connections, also in exec and enrich steps", function()
    local connections <const> = { geo = { "exec", command = { "./geo" } }, users = { "file", path = "users.csv" } }
    local plan = assert(read([[
      return {
        { "generate" },
        { "enrich", by = "id", from = { "file", connection = "users" } },
        { "exec", connection = "geo" },
        { "septum", septum = "out", key = "id" },
      }]], connections, "connections"))
    assert.same({ "users.csv" }, plan.steps[2].options.from.options.path)
    assert.same({ "./geo" }, plan.steps[3].options.command)
    local _, problems = read([[
      return {
        { "generate" },
        { "enrich", by = "id", from = { "file", path = "/etc/passwd" } },
        { "exec", command = "id" },
        { "enrich", by = "id", from = { "http", port = 1 } },
        { "septum", septum = "out", key = "id" },
      }]], connections, "connections")
    local wanted <const> = 'this node allows published workflows to access external systems only through a connection: '
      .. 'set connection = "NAME"'
    assert.same({
      "orders.lua:3: enrich: from: " .. wanted, "orders.lua:4: exec: " .. wanted,
      "orders.lua:5: enrich-2: from: http cannot be used for lookups, because it only receives records that senders "
        .. "push to it",
    }, problems)
  end)

  it("branches and merges according to the `after` option of its steps", function()
    local plan = assert(read [[
      return {
        { "file", name = "web", path = "web.jsonl" },
        { "file", name = "app", path = "app.jsonl", after = {} },
        { "filter", name = "late", after = { "web", "app" }, where = "ms > 100" },
        { "stdout" },
        { "file", path = "all.jsonl", after = "web" },
      }]])
    assert.same({ "web late", "web file", "app late", "late stdout" }, ways(plan))
  end)

  it("rejects two consecutive file steps as ambiguous, instead of overwriting an input", function()
    local definition <const> = [[return {
      { "file", path = "web.jsonl" }, { "file", path = "app.jsonl"%s }, { "stdout" } }]]
    local _, problems = read(definition:format "")
    assert.same({ "orders.lua:2: cannot tell whether 'file-2' is a source or a destination: set after = {} for a "
      .. "source, or after = "
      .. "\"file\" for a destination" }, problems)
    assert.same({ "file file-2", "file stdout" }, ways(assert(read(definition:format ', after = "file"'))))
    assert(read [[return { { "file", path = "in.jsonl" }, { "file", path = "out.jsonl" } }]])
  end)

  it("treats a second file or sqlite step as a destination only if its options make that clear", function()
    for steps, expected in pairs {
      ['{ "file", path = "in.csv" }, { "file", path = "out.jsonl" }'] = { "file file-2", "file stdout" },
      ['{ "sqlite", path = "a.db", table = "t" }, { "sqlite", path = "b.db", table = "t", create = true }'] =
        { "sqlite sqlite-2", "sqlite stdout" },
      ['{ "sqlite", path = "a.db", table = "t" }, { "sqlite", path = "b.sqlite", table = "t" }'] = false,
      ['{ "file", path = "a.log" }, { "file", path = "b.log.1" }'] = false,
      ['{ "file", path = "a.csv" }, { "file", path = "*.jsonl" }'] = false,
      ['{ "file", path = "a.csv" }, { "file", path = "B.CSV" }'] = false,
      ['{ "file", path = "a.csv.gz" }, { "file", path = "b.csv" }'] = false,
      ['{ "file", path = "a.json" }, { "file", path = "b.jsonl" }'] = false,
      ['{ "file", path = "a.log" }, { "file", path = "a.log.old" }'] = false,
      ['{ "file", path = "a.log" }, { "file", path = "b.csv.gz" }'] = { "file file-2", "file stdout" },
    } do
      local plan <const> = read(('return { %s, { "stdout" } }'):format(steps))
      assert.same(expected, plan and ways(plan) or false, steps)
    end
  end)

  it("lets a sqlite-changes source use a sqlite or sqlite-changes connection, but no other kind", function()
    local source <const> = 'return { { "sqlite-changes", connection = "db", tables = { "t" } }, { "stdout" } }'
    for _, kind in ipairs { "sqlite", "sqlite-changes" } do
      assert.same({}, select(2, read(source, { db = { kind, path = "a.db" } })) or {})
    end
    assert.matches("is for the file connector, but this step needs a sqlite connection",
      select(2, read(source, { db = { "file", path = "a.db" } }))[1])
  end)

  it("reports all errors together, each with its line", function()
    local _, problems = read [[
return {
  shedule = "x",
  { "file", pth = "in.jsonl" },
  { "filtr", where = "a == 1" },
  -- a comment, with { braces },
  { "filter",
    wher = "a == 1" },
  { "stdout", name = "out", format = 5 },
}]]
    assert.same({
      "orders.lua:2: unknown option 'shedule': did you mean schedule?",
      "orders.lua:3: file: unknown option 'pth': did you mean path?",
      "orders.lua:3: file: path is missing: file path or glob pattern (* ? [a-z] ** {a,b}) to read, or a list of these",
      "orders.lua:4: unknown connector or transform 'filtr': did you mean filter?",
      "orders.lua:6: filter: where is missing: condition that a record must match",
      "orders.lua:7: filter: unknown option 'wher': did you mean where?",
    }, table.move(problems, 1, 6, 1, {}))
    assert.matches("orders.lua:8: out: format must be", problems[#problems])
  end)

  it("rejects the `failures` option on a destination of CDC records", function()
    local _, problems = read [[
      return {
        { "sqlite-changes", path = "shop.db", tables = "orders" },
        { "sqlite", path = "copy.db", failures = "keep" },
        { "filter", where = "_op != 'truncate'" },
        { "sqlite", path = "less.db", failures = "keep" },
        { "drop", fields = { "_op" } },
        { "sqlite", path = "log.db", table = "log", failures = "keep" },
      }]]
    local why <const> = "%s produces change records (CDC), which must be applied in order and cannot be skipped: "
      .. "remove the `failures` option"
    assert.same({
      "orders.lua:3: sqlite: " .. why:format "sqlite-changes", "orders.lua:5: sqlite-2: " .. why:format "filter",
    }, problems)
  end)

  it("requires a source at the start, and a destination at the end", function()
    local _, problems = read 'return { { "filter", where = "a == 1" } }'
    assert.matches("orders.lua:1: step 'filter' has no input", problems[1])
    _, problems = read 'return { { "file", path = "a" }, { "filter", where = "a == 1" } }'
    assert.matches("orders.lua:1: the output of step 'filter' is not used", problems[1])
    _, problems = read "return {}"
    assert.matches("the workflow has no steps", problems[1])
    _, problems = read [[return {
      { "file", path = "a" }, { "filter", name = "f", after = "g", where = "a" }, { "stdout" } }]]
    assert.matches("`after` refers to 'g', which is not a step: did you mean f?", problems[1], 1, true)
  end)

  it("can also be written in JSON", function()
    local definition = assert(definitions.read(helper.write(folder .. "/orders.json",
      '{"doc": "x", "steps": [{"use": "file", "path": "in.jsonl"}, {"use": "stdout"}]}')))
    assert.same({ "file stdout" }, ways(assert(plans.build(definition))))
  end)

  it("has no access to files, and reports an unset environment variable", function()
    local found, message = definitions.read(helper.write(folder .. "/bad.lua", 'return { io.open("/etc/passwd") }'))
    assert.is_nil(found)
    assert.matches("bad.lua:1: attempt to index a nil value %(global 'io'%)", message)
    found, message = definitions.read(helper.write(folder .. "/bad.lua", "return { { 'file', path = env 'NO_SUCH' } }"))
    assert.is_nil(found)
    assert.matches("the environment variable NO_SUCH is not set", message)
  end)
end)
