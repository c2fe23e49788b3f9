-- The value matrix sends every data type through every connector and transform. This file checks that the matrix omits
-- none of them, and runs the part that needs no server. workflow_value_matrix_spec.lua runs all of it.

local catalog <const> = require "mycorrizal.workflow.catalog"
local endpoints <const> = require "spec.support.value_matrix.endpoints"
local helper <const> = require "spec.support.helper"
local parquet <const> = require "spec.support.parquet"
local routes <const> = require "spec.support.value_matrix.routes"
local value_matrix <const> = require "spec.support.value_matrix.init"
local workflow <const> = require "spec.support.workflow_once"

describe("the test matrix of data types", function()
  local function covers(entries, name)
    for label in pairs(entries) do
      if label:match "^%S+" == name then return true end
    end
    return false
  end

  it("covers every connector and transform that is not explicitly exempt", function()
    local connectors <const>, transforms <const> = catalog.list_installed_names()
    for _, name in ipairs(connectors) do
      for role, entries in pairs { source = endpoints.sources, destination = endpoints.destinations } do
        local is_listed <const> = covers(entries, name) or endpoints.EXEMPT[role][name] ~= nil
        assert.equal(catalog.connector(name)[role] ~= nil, is_listed, ("the %s %s"):format(role, name))
      end
    end
    for _, name in ipairs(transforms) do assert.is_true(covers(routes, name), "the transform " .. name) end
  end)

  it("finds no silently changed value in a sample of its source and step combinations", function()
    if parquet.why_not() then return pending(parquet.why_not()) end
    local matrix <const> = value_matrix.start()
    finally(function() matrix:stop() end)
    for i, label in ipairs { "function in place", "exec python", "stream", "retry" } do
      local source <const> = endpoints.sources[(i + value_matrix.SEED) % 2 == 0 and "sqlite" or "file parquet"]
      assert.same({}, matrix:check(source, routes[label], endpoints.local_destinations), label)
    end
  end)
end)

describe("a workflow", function()
  local folder
  before_each(function() folder = helper.new_folder() end)
  after_each(function() helper.remove(folder) end)

  it("passes bytes, datetime and Decimal values to a Python step, "
    .. "which can also use a datetime as str and a Decimal as float", function()
    if parquet.why_not() then return pending(parquet.why_not()) end
    parquet.python(folder, [[
      import datetime, decimal, pyarrow, pyarrow.parquet
      pyarrow.parquet.write_table(pyarrow.table({"b": [b"a"], "price": [decimal.Decimal("1.10")],
        "at": pyarrow.array([1_000_000_001], pyarrow.timestamp("ns", "UTC"))}), "in.parquet")]])
    helper.write(folder .. "/step.py", [[
import copy, mycorrizal_exec, sys
from datetime import datetime, timedelta
from decimal import Decimal

def typed(row):
    assert isinstance(row["price"], Decimal) and isinstance(row["at"], datetime)
    assert row["at"][:4] == "1970" and row["at"] < "1971" and row["at"].startswith("19") and row["price"] == 1.1
    row.update(b=row["b"] + b"\xff", gross=row["price"] * 1.5, day=(row["at"] + timedelta(1)).date())
    row["at"] = copy.copy(copy.deepcopy(row)["at"])

def plain(row):
    row["seen"] = " ".join(type(value).__name__ for value in row.values())

mycorrizal_exec.run(typed) if sys.argv[1] == "typed" else mycorrizal_exec.run(plain, typed=False)
]])
    workflow.succeed(folder, [[{ "file", path = "in.parquet" }, { "exec", command = { "python3", "step.py", "typed" } },
      { "exec", command = { "python3", "step.py", "plain" } }, { "file", path = "out.parquet" }]])
    assert.equal("b'a\\xff' 1.10 1000000001 1.65 datetime.date(1970, 1, 2) str _Float str _Float str\n",
      parquet.python(folder, [[
        import glob, pyarrow.parquet
        table = pyarrow.parquet.read_table(glob.glob("out*.parquet")[0])
        row = table.drop_columns("at").to_pylist()[0]
        print(row["b"], row["price"], table["at"][0].value, float(row["gross"]), repr(row["day"]), row["seen"])]]))
  end)

  it("distinguishes empty bytes from null in CSV", function()
    helper.write(folder .. "/in.db", "")
    workflow.succeed(folder, [[{ "sqlite", path = "in.db", query = "select 1 as id, x'' as empty, null as none",
      key = "id" }, { "file", path = "out.csv" }]])
    assert.equal('id,empty,none\n1,"",\n', helper.read(folder .. "/out.csv"))
  end)

  it("delivers a record to the other destinations if one rejects it", function()
    helper.write(folder .. "/in.jsonl", '{"id":1}\n{"id":2,"extra":true}\n')
    local ran <const> = workflow.run(folder, [[{ "file", name = "in", path = "in.jsonl" },
      { "file", path = "out.csv", after = "in" }, { "stdout", after = "in" }]])
    assert.equal(helper.read(folder .. "/in.jsonl"), ran.out)
    assert.matches('"failed":1,', ran.err)
  end)
end)
