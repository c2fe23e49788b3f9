-- Tests the `config` option of an embedded node. A key that has no effect there must cause a warning.

local helper <const> = require "spec.support.helper"
local myco <const> = require "mycorrizal"

local HOST <const> = [[
local config, data, no_lua = ...
local node <close> = assert(require("mycorrizal").open {
  name = "host", data = data, config = config, no_lua = no_lua, log = "text",
})
]]

describe("the configuration of an embedded node", function()
  local directory

  before_each(function() directory = helper.new_folder() end)
  after_each(function() helper.remove(directory) end)

  local function log_of(config, no_lua)
    local host <const> = helper.write(directory .. "/host.lua", HOST)
    local result <const> = helper.run { "lua", host, config, directory .. "/data", no_lua }
    assert.equal(0, result.status, result.err)
    return result.err
  end

  it("causes a warning with a remedy for each key that has no effect #modules", function()
    local log <const> = log_of(([[
      return { "metrics", store = "file:%s/backup", stroe = 1, septums = {}, control = "", timeout = "invalid" }
    ]]):format(directory))
    for key, remedy in pairs {
      store = "pass the node option 'store'", stroe = "pass the node option 'store'",
      timeout = "pass the node option 'timeout'", septums = "remove or correct it",
      control = "remove or correct it", ["1"] = "remove or correct it",
    } do
      assert.matches(("the key '%s' has no effect[^\n]*%s"):format(key, remedy), log)
    end
    assert.is_nil(io.open(directory .. "/backup"))
  end)

  it("causes a warning if it returns no table, or if no_lua is set", function()
    assert.matches("has no effect, because it returns no table", log_of "septa = {}")
    assert.matches("have no effect, because no_lua is set", log_of("return { septa = {} }", "no_lua"))
  end)

  it("causes no warning if it is valid, even if it checks whether env() exists or redefines table.concat", function()
    assert.not_matches("no effect", log_of [[
      function table.concat() return "carts" end
      return { septa = { [env and env "NO_SUCH_VARIABLE" or table.concat()] = {} } }
    ]])
  end)

  it("warns that `memory` must be passed as a node option instead #modules", function()
    assert.matches("pass the node option 'memory'", log_of "return { memory = '1GiB' }")
  end)

  it("does not break `mycorrizal check` by redefining table.concat() or building a very long list", function()
    local file <const> = helper.write(directory .. "/node.lua", [[
      function table.concat() error "only for this file" end
      local list = {}
      for i = 1, 250000 do list[i] = i end
      return { labels = { zone = "a" }, septa = { carts = { kind = "cache" } }, connections = { list = { list } } }
    ]])
    local result <const> = helper.run { "check", file }
    assert.not_matches("only for this file", result.err)
    assert.not_matches("instructions", result.err)
  end)

  it("lets the node open despite invalid declarations, but not with a syntax error", function()
    local node <close> = helper.open_node(directory, {
      config = "return { policies = false, septa = { carts = { kind = 'brick' } } }",
    })
    helper.wait_until("the septum to fail", 30, function() return node:failure "configuration" end)
    assert.equal("ELUA", select(3, myco.open { data = directory .. "/other", config = "return {" }))
  end)
end)
