-- The rules of a Lua persistence policy decide when septa are uploaded to the object store. Cron rules take minutes, so
-- runtime/test/core/test_uploads.c tests them in virtual time.

local helper = require "spec.support.helper"
local json = require "mycorrizal.json"

local POLICY <const> = [[
return {
  kind = "persistence",
  doc = "Each septum by a rule of its own.",
  plan = function(world)
    local rules = { few = { writes = 3 }, large = { bytes = 1000 }, patient = { writes = 1000, bytes = 100000 } }
    local plan = rules[world.septum] or { writes = 1000000 }
    plan.snapshot_segments, plan.retain_ms = 16, 600000
    return plan
  end,
  examples = {
    {
      given = { septum = "few", kind = "durable", level = "disk", hyphae = 1 },
      expect = function(plan) return plan.writes == 3 end,
    },
  },
}
]]

-- A septum that has a rule must be uploaded when the rule is met, and not periodically.
describe("a persistence policy with write and byte thresholds", function()
  local folder, store, node

  setup(function()
    folder = helper.new_folder()
    store = "file:" .. folder .. "/store"
    node = helper.open_node(folder, { store = store })
    assert(node.nodosum:apply_policy("persistence", "rules", POLICY))
  end)

  teardown(function()
    node:close()
    helper.remove(folder)
  end)

  -- Returns the number of shards that have data in the newest manifest.
  local function stored()
    local last = helper.run({ "backup", "list", "--store", store, "--json" }).out:match("([^\n]+)\n$")
    return last and json.decode(last).hyphae
  end

  it("uploads a septum to the object store only once it has enough new writes or bytes", function()
    local septa = {}
    for _, name in ipairs { "few", "large", "patient" } do
      septa[name] = assert(node.mycel:septum(name, { kind = "durable", hyphae = 1 }))
      for i = 1, 2 do assert(septa[name]:put("k" .. i, "v")) end
    end
    assert(septa.large:put("k3", ("x"):rep(1000)))
    helper.wait_until("the one with many bytes", 20, function() return stored() == 1 end)
    assert(septa.few:put("k3", "v"))
    helper.wait_until("the one with enough writes", 20, function() return stored() == 2 end)
  end)
end)

describe("closing a node", function()
  it("fails if the final upload to the object store times out, and succeeds once the store is back", function()
    local folder = helper.new_folder()
    finally(function() helper.remove(folder) end)
    local options = { store = "file:" .. folder .. "/store", shutdown_upload = "200ms", log_level = "off" }
    local node = helper.open_node(folder, options)
    local orders = assert(node.mycel:septum("orders", { kind = "durable", shards = 1 }))
    assert(os.rename(folder .. "/store", folder .. "/away"))
    assert(orders:put("key", "value"))
    local closed, message, code = node:close()
    assert.same({ nil, "EUNAVAILABLE" }, { closed, code })
    assert.matches("could not upload the last writes of 1 shards %(including some of orders%)", message)

    assert(os.rename(folder .. "/away", folder .. "/store"))
    options.shutdown_upload = nil
    assert(helper.open_node(folder, options):close())
  end)
end)
