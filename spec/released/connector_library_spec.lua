-- Calls connector library functions as the connectors of version 0.2.0 did, because no built-in connector uses them any
-- more. Catches a function that still exists, but behaves differently.

local file <const> = require "mycorrizal.io.file"
local helper <const> = require "spec.support.helper"
local parquet <const> = require "mycorrizal.io.parquet"
local parquet_spool <const> = require "mycorrizal.connector.parquet_spool"
local parquet_support <const> = require "spec.support.parquet"
local plans <const> = require "mycorrizal.workflow.definition.plan"
local record <const> = require "mycorrizal.record"
local record_encoding <const> = require "mycorrizal.connector.record_encoding"
local table_schema <const> = require "mycorrizal.connector.table_schema"

local function batch_of(records) return record.engine():rows(records) end

describe("a connector written for version 0.2.0", function()
  local folder
  before_each(function() folder = helper.new_folder() end)
  after_each(function() helper.remove(folder) end)

  it("iterates over a batch with record_encoding.each()", function()
    local function collect(value_format)
      local batch <const>, steps <const> = batch_of { { id = 1 }, { id = 2 }, { id = 3 } }, {}
      batch:drop(2)
      for fields, row, value in record_encoding.each(batch, value_format) do
        steps[#steps + 1] = { fields.id, row, value }
      end
      return steps
    end
    assert.same({ { 1, 1, { id = 1 } }, { 3, 3, { id = 3 } } }, collect "table")
    assert.same({ { 1, 1, '{"id":1}' }, { 3, 3, '{"id":3}' } }, collect "json")
  end)

  it("reads a file without yielding, with file.peek()", function()
    local descriptor <const> = assert(file.open(helper.write(folder .. "/log", "first line"), "r"))
    assert.equal("line", coroutine.wrap(file.peek)(descriptor, 10, 6))
    assert.equal("", file.peek(descriptor, 10, 10))
    file.close(descriptor)
    assert.same({}, { file.peek(-1, 10, 0) })
  end)

  it("gets table schemas from table_schema.reaching() only if no earlier step changes the columns", function()
    local schemas <const> = { orders = { key = {}, columns = {} } }
    local function reaching(source, ...)
      local content <const> = { { "stdin" }, ... }
      content[#content + 1] = { "stdout" }
      local steps <const> = assert(plans.build { name = "a", directory = folder, file = "a", content = content }).steps
      return { table_schema.reaching(steps[#steps], source, schemas) }
    end
    assert.same({ schemas, false }, reaching "stdin")
    assert.same({ schemas, true }, reaching("stdin", { "sample", one_in = 2 }))
    assert.same({}, reaching("stdin", { "drop", fields = { "id" } }, { "sample", one_in = 2 }))
    assert.same({}, reaching "another")
  end)

  describe("with parquet_spool.encoder()", function()
    if parquet_support.why_not() then return pending(parquet_support.why_not()) end
    setup(function() assert(parquet.load()) end)

    -- Converts a spool file to Parquet, and returns the columns and rows that pyarrow reads from it.
    local function convert(bytes)
      local spool <const> = assert(file.open(helper.write(folder .. "/spool", bytes), "r"))
      local output <const> = assert(file.open(helper.write(folder .. "/out.parquet", ""), "r+"))
      assert(parquet.convert(spool, output, function(_, message) error(message) end))
      file.close(spool)
      file.close(output)
      return parquet_support.python(folder, [[
        import pyarrow.parquet
        rows = pyarrow.parquet.read_table("out.parquet")
        columns = [f"{field.name}:{field.type}" for field in rows.schema]
        print(*columns, *[list(row.values()) for row in rows.to_pylist()])]])
    end

    it("writes the selected columns with the types from the table's schema", function()
      local schemas <const> = { orders = { table = "orders", key = {}, columns = {
        { name = "id", type = "integer", bits = 16 }, { name = "secret", type = "text" },
      } } }
      local encoder <const> = parquet_spool.encoder { "paid", "id" }
      local first <const> = encoder:encode(batch_of { { id = 1, paid = true, secret = "a" } }, schemas, true)
      assert.equal("", encoder:encode(batch_of {}, schemas, false))
      local second <const> = encoder:encode(batch_of { { _table = "orders", id = 2, paid = false } }, schemas, false)
      assert.equal("paid:bool id:int16 [True, 1] [False, 2]\n", convert(first .. second))
    end)

    it("appends to another encoder's spool file, and fails a record that Parquet cannot represent", function()
      local first <const> = parquet_spool.encoder():encode(batch_of { { id = 1 } }, nil, true)
      local batch <const> = batch_of { { ["\xff"] = 1 }, { name = ("x"):rep(300) } }
      local second <const> = parquet_spool.encoder():encode(batch, nil, false)
      assert.equal(1, #batch:failures())
      assert.equal(("id:int64 name:string [1, None] [None, '%s']\n"):format(("x"):rep(300)), convert(first .. second))
    end)
  end)
end)
