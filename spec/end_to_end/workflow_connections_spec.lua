-- Named connections from a node's configuration. Would catch: a workflow that accesses something that the machine's
-- owner has not configured, and a password that must be written into a workflow.

local helper <const> = require "spec.support.helper"

local PROGRAM <const> = helper.build .. "/bin/mycorrizal"

describe("a named connection in a node's configuration", function()
  local folder
  before_each(function()
    folder = helper.new_folder()
    helper.write(folder .. "/in.jsonl", '{"id":1}\n{"id":2}\n')
    helper.write(folder .. "/path", folder .. "/shop.db\n")
  end)
  after_each(function() helper.remove(folder) end)

  local function call(command, connection, more)
    local workflow = helper.write(folder .. "/orders.lua", ([[return {
      { "file", path = "in.jsonl" },
      { "sqlite", connection = "%s", table = "orders", create = true %s},
    }]]):format(connection, more or ""))
    local config = helper.write(folder .. "/node.lua", ([[return {
      name = "n1", workflows = { "%s" },
      connections = { warehouse = { "sqlite", path = secret "path" }, other = { "postgres", host = "db1" } },
    }]]):format(workflow))
    local process = helper.spawn { PROGRAM, "workflow", command, workflow, "--config", config,
      command == "run" and "--once" or nil }
    return process:wait_end(), process.out .. process.err, config
  end

  local function rows()
    local process = helper.spawn { "sqlite3", folder .. "/shop.db", "select count(*) from orders" }
    process:wait_end()
    return process.out
  end

  it("supplies the database path to a workflow step that refers to it", function()
    local status, said = call("run", "warehouse")
    assert.equal(0, status, said)
    assert.equal("2\n", rows())
  end)

  it("is available to the workflows that the node runs", function()
    local _, _, config = call("check", "warehouse")
    local node = helper.start_node(folder, "--config", config)
    helper.wait_until("the rows", 15, function() return rows() == "2\n" end)
    assert.equal(0, helper.stop_node(node))
  end)

  it("is rejected if its name is unknown, it is for another connector, or the step overrides its settings", function()
    local function refuses(sentence, ...)
      local status, said = call("check", ...)
      assert.equal(2, status)
      assert.equal(("%s/orders.lua:3: sqlite: %s\n"):format(folder, sentence), said)
    end
    refuses("unknown connection 'warehose': did you mean warehouse?", "warehose")
    refuses("the connection 'other' is for the postgres connector, but this step needs a sqlite connection", "other")
    refuses("path cannot be set in a step that uses a named connection: set it in the connection 'warehouse'",
      "warehouse", ', path = "mine.db"')
  end)
end)
