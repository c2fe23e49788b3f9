-- Tests the API from which the web page builds its forms and diagrams. Each step type must describe its options, a
-- connection's secrets must stay hidden, and each validation error must have a line number.

local control = require "spec.support.control"
local helper = require "spec.support.helper"

describe("the HTTP API for workflow definitions", function()
  local node, api, stop
  setup(function()
    node, api, stop = control.start [[
      workflows = { published = "connections" },
      connections = { warehouse = { "postgres", host = "127.0.0.1", password = "hidden-word" } }]]
    api:sign_in()
  end)
  teardown(function() stop() end)

  it("lists all step types, with the options that a form needs", function()
    local _, found = api:ask("GET", "/connectors")
    local by_id = {}
    for _, part in ipairs(found.items) do
      by_id[part.id] = part
      assert.is_string(part.title)
      assert.is_string(part.doc)
      for _, option in ipairs(part.options) do
        assert.is_string(option.name .. option.type .. option.doc, part.id)
        assert.not_equal("function", type(option.default))
      end
    end
    assert.is_nil(found.next, "they come at once")
    assert.same({ "name", "where" }, { "name", by_id["step/filter"].options[1].name })
    assert.is_true(by_id["source/file"].options[1].required)
    assert.equal("postgres", by_id["source/postgres-changes"].connection)
    assert.is_nil(by_id["destination/stream"].connection)
  end)

  it("lists the configured connections by name, without their settings or passwords", function()
    local _, found = api:ask("GET", "/connections")
    assert.same({ { name = "warehouse", uses = { "postgres" }, nodes = { "api-1" }, daemons = {} } }, found.items)
    assert.matches("warehouse  postgres  api%-1", helper.pulse(node, { "workflow", "connections" }).out)
  end)

  it("reports all errors in a definition with their lines, and still returns its graph", function()
    local _, found = api:ask("POST", "/definitions/check", { path = [[
orders.lua
return {
  { "generate", cuont = 3 },
  { "filtre", where = "id > 1" },
  { "filter", where = "id >" },
  { "stream", stream = "orders" },
}]] })
    local lines = {}
    for i, problem in ipairs(found.problems) do lines[i] = problem.line end
    assert.same({ 2, 3, 4 }, lines)
    assert.matches("did you mean count%?", found.problems[1].message)
    assert.matches("did you mean filter%?", found.problems[2].message)
    assert.same({ "generate", "filter", "stream" }, { found.steps[1].name, found.steps[2].name, found.steps[3].name })
    assert.same({ { "filter" }, 5 }, { found.steps[3].after, found.steps[3].line })
  end)

  it("reports the location of a syntax error", function()
    local _, found = api:ask("POST", "/definitions/check", { path = "orders.lua\nreturn {\n  { 'generate'\n}}}" })
    assert.equal("orders.lua:3", found.problems[1].where)
    local file = helper.write(node.folder .. "/wrong.lua", "return {")
    local ran = helper.pulse(node, { "workflow", "check", file })
    assert.equal(1, ran.status, ran.err)
    assert.matches("^wrong.lua:1: ", ran.out)
  end)

  it("returns a diff between two versions of a workflow", function()
    for _, count in ipairs { 1, 2, 3 } do
      local text = ("made.lua\nreturn { { 'generate', count = %d }, { 'stream', stream = 'made' } }\n"):format(count)
      assert.equal(200, (api:ask("POST", "/definitions", { path = text })))
    end
    local _, found = api:ask("GET", "/definitions/made/diff")
    assert.same({ 2, 3, true }, { found.from, found.to, found.differs })
    assert.matches("\n%-return { { 'generate', count = 2 }.*\n%+return { { 'generate', count = 3 }", found.diff)
    local _, older = api:ask("GET", "/definitions/made/diff?from=1&to=2")
    assert.matches("count = 1.*count = 2", older.diff)
    assert.equal(404, (api:ask("GET", "/definitions/made/diff?from=7")))
    assert.equal(400, (api:ask("GET", "/definitions/made/diff?from=x")))
    local printed = helper.pulse(node, { "workflow", "diff", "made" })
    assert.same({ 1, found.diff }, { printed.status, printed.out })
  end)

  it("responds with status 400 to a request to check, try or apply a policy that omits the policy's code", function()
    for _, action in ipairs { "check", "try", "apply" } do
      local status, problem = api:ask("POST", "/policies/" .. action, { file = "placement/weighted" })
      assert.same({ 400, "EINVAL" }, { status, problem.code })
    end
  end)

  it("stores a definition byte for byte, as `pulse workflow source` shows", function()
    local source = "return {\r\n\t{ 'generate', count = 1 },\n  { 'stream', stream = 'exact' },\n}"
    assert.equal(200, (api:ask("POST", "/definitions", { path = "exact.lua\n" .. source })))
    assert.equal(source, helper.pulse(node, { "workflow", "source", "exact" }).out)
  end)
end)
