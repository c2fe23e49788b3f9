-- Tests the matching of permissions (RBAC). Catches a permission that grants more than it names, an unlisted command
-- that everyone may use, and a subscription to * that receives other users' subjects.

local access <const> = require "mycorrizal.access"
local command <const> = require "mycorrizal.command"
local manifests <const> = require "mycorrizal.modules.manifests"
local rights <const> = require "mycorrizal.admin.required_rights"

local function covers(text, ...)
  return access.covers({ assert(access.parse(text)) }, ...)
end

describe("a permission", function()
  it("grants only the subsystem, action and resource that it names", function()
    assert.is_true(covers("mycel:read:carts", "mycel", "read", "carts"))
    assert.is_false(covers("mycel:read:carts", "mycel", "write", "carts"))
    assert.is_false(covers("mycel:read:carts", "mycel", "read", "carts2"))
    assert.is_false(covers("mycel:read:carts", "cytoplasm", "read", "carts"))
    assert.is_true(covers("*:*:carts", "cytoplasm", "manage", "carts"))
    assert.is_true(covers("cytoplasm:read:orders.>", "cytoplasm", "read", "orders.7"))
    assert.is_false(covers("cytoplasm:read:orders.>", "cytoplasm", "read", "orders"))
  end)

  it("grants a wildcard subject only if it grants every subject that the wildcard matches", function()
    assert.is_true(covers("cytoplasm:read:orders.>", "cytoplasm", "read", "orders.*.created"))
    assert.is_false(covers("cytoplasm:read:orders.new", "cytoplasm", "read", "orders.*"))
    assert.is_false(covers("cytoplasm:read:*", "cytoplasm", "read", ">")) -- The wildcard > also matches _admin.
    assert.is_false(covers("cytoplasm:read:*", "cytoplasm", "read", "*.secret"))
  end)

  it("does not cover names that begin with _, unless it names them explicitly", function()
    assert.is_false(covers("*:*:*", "mycel", "read", "_timed"))
    assert.is_true(covers("mycel:read:_timed", "mycel", "read", "_timed"))
    assert.is_false(covers("mycel:read:*", "mycel", "read", "definitions\0x"))
  end)

  it("is rejected if it is malformed", function()
    for _, text in ipairs({ "", "mycel", "mycel:read", "mycel:look:x", "sql:read:x", "mycel:read:a*b" }) do
      assert.is_nil((access.parse(text)), text)
    end
  end)
end)

describe("the permission that a request requires", function()
  it("is looked up in a table, and a request that is not in the table is denied to everyone", function()
    assert.is_nil(rights.of({ op = "command", name = "explode" }))
    assert.is_nil(rights.of({ op = "explode" }))
    assert.is_nil(rights.of({ op = "inspect", topic = "everything" }))
    local function of_get(args) return rights.of({ op = "command", name = "get", args = args }) end
    assert.same({ { "mycel", "read", "carts" } }, of_get({ septum = "carts" }))
    assert.same({ { "mycel", "read", "" } }, of_get({ septum = {} }))
    assert.same({ { "mycel", "read", "" } }, rights.of({ op = "command", name = "get" }))
    assert.same({ { "cytoplasm", "read", "bills" }, { "cytoplasm", "write", "bills" } },
      rights.of({ op = "command", name = "fetch", args = { stream = "bills" } }))
    assert.same({ { "hypha", "read", "backup" }, { "admin", "manage", "store" } },
      rights.of({ op = "command", name = "backup list", flags = { store = "file:/" } }))
  end)

  it("is computed in linear time for a workflow file name of a million characters", function()
    local path = ("a"):rep(1000000) .. "\nreturn {}"
    local needs = rights.of({ op = "command", name = "workflow apply", args = { path = path } })
    assert.equal(#"workflows/" + 1000000, #needs[1][3])
  end)

  it("to run a workflow command is satisfied by a grant for that workflow or for all workflows", function()
    local function needed(name, args)
      return table.unpack(rights.of({ op = "command", name = name, args = args })[1])
    end
    for text, expected in pairs {
      ["hypha:manage:workflows"] = { true, true }, ["hypha:manage:workflows/orders"] = { true, false },
      ["hypha:manage:workflows/*"] = { true, true }, ["hypha:manage:orders"] = { false, false },
    } do
      assert.same(expected, {
        covers(text, needed("workflow pause", { name = "orders" })),
        covers(text, needed("workflow apply", { path = "bills.lua\nreturn {}" })),
      }, text)
    end
    assert.is_true(covers("mycel:write:failed/orders", needed("failed retry", { key = "orders/app.log/7/1" })))
    assert.is_true(covers("mycel:write:failed/orders", needed("failed edit", { key = "orders@n1/app.log/7/1" })))
    assert.is_true(covers("mycel:read:failed/orders", needed("failed list", { workflow = "orders@n1" })))
    assert.is_false(covers("mycel:write:failed/orders", needed("failed edit", { key = "orders2@n1/app.log/7/1" })))
    assert.is_false(covers("mycel:write:failed/orders", needed("failed retry", {})))
  end)

  it("to retry a failed record is satisfied by a grant for its workflow, on its node or on all nodes", function()
    for text, expected in pairs {
      ["failed/orders@n1"] = { true, false, false }, ["failed/orders@*"] = { true, true, false },
      ["failed/orders"] = { true, true, true }, ["failed/order"] = { false, false, false },
    } do
      for i, key in ipairs { "orders@n1/app.log/7/1", "orders@n10/app.log/7/1", "orders" } do
        local need = rights.of({ op = "command", name = "failed retry", args = { key = key } })[1]
        assert.equal(expected[i], covers("mycel:write:" .. text, table.unpack(need)), text .. " " .. key)
      end
    end
  end)

  it("is defined for every command and every request type", function()
    for _, definition in ipairs(command.all()) do
      assert.truthy(not definition.run or rights.of { op = "command", name = definition.name }, definition.name)
    end
    for op in pairs(require "mycorrizal.admin.requests") do
      local is_named = op == "command" or op == "inspect"
      assert.truthy(is_named or rights.FREE[op] or rights.REQUESTS[op], op)
    end
    for _, manifest in ipairs(manifests.all()) do
      for op in pairs(manifest.requests or {}) do assert.truthy(rights.of { op = op }, op) end
    end
  end)

  it("cannot be overridden by a module, and a module's request without a valid rule is denied", function()
    table.insert(manifests.all(), 1, {
      permissions = { empty = "", misspelt = "mycel-read", put = "mycel:read septum" },
      requests = { without = {}, misspelt = { permission = "read" }, eval = { permission = "mycel:read" } },
    })
    finally(function() table.remove(manifests.all(), 1) end)
    for _, name in ipairs { "empty", "misspelt", "absent" } do
      assert.is_nil(rights.of { op = "command", name = name })
    end
    for _, op in ipairs { "without", "misspelt", "absent" } do assert.is_nil(rights.of { op = op }) end
    assert.same({ { "mycel", "write", "" } }, rights.of { op = "command", name = "put" })
    assert.same({ { "eval", "run", "" } }, rights.of { op = "eval" })
  end)

  it("refers only to arguments that the command has", function()
    local rules <const> = {}
    for name, rule in pairs(rights.COMMANDS) do rules[name] = rule end
    for _, manifest in ipairs(manifests.all()) do
      for name, row in pairs(manifest.permissions or {}) do rules[name] = row[1] or row end
    end
    for name, rule in pairs(rules) do
      local definition = assert(command.find(name), name)
      for wanted in rule:gmatch("%a+:%a+ (%w+)") do
        local found = false
        for _, argument in ipairs(definition.args) do found = found or argument[1] == wanted end
        assert.is_true(found, name .. " has no argument " .. wanted)
      end
    end
  end)
end)
