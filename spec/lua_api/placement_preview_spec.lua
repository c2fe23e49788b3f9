require "mycorrizal"
local built_in = require("mycorrizal.node.apply_config").built_in_policy
local preview = require "mycorrizal.policy.placement_preview"
local testing = require "mycorrizal.testing"

describe("the preview of a placement policy", function()
  local PRIMARIES_ONLY = [[return { kind = "placement", doc = "d",
    place = function(world)
      local shards = {}
      for i = 1, world.hyphae do shards[i] = { world.members[1].id } end
      return shards
    end,
    examples = { { given = { hyphae = 1, members = { { id = "a" } } }, expect = { { "a" } } } } }]]

  it("warns only about shards that would lose a replica", function()
    local node = testing.cluster(2)[1]
    local function warning(source)
      return assert(preview.try({ node = node }, { kind = "placement", name = "mine", source = source })).warning
    end
    assert(node.mycel:septum("single", { kind = "durable", hyphae = 2, replicas = 0 }))
    testing.settle(node)
    assert.is_nil(warning(PRIMARIES_ONLY))
    assert(node.mycel:septum("carts", { kind = "durable", hyphae = 3, replicas = 2 }))
    testing.settle(node)
    assert.is_nil(warning((built_in "placement/rendezvous")))
    assert.matches("^3 shards would lose replicas", warning(PRIMARIES_ONLY))
  end)
end)
